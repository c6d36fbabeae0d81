//! A pin edit that a Rust peer forwards to the pin's coordinator, the one peer that serializes edits of that pin. Go
//! peers do not know this call.

use cluster_compat::go::query::Query;
use cluster_compat::types::{Cid, Pin, PinEdit};

use super::msgpack::{Reader, Writer};
use super::{Error, pin};

const REQUEST_KEYS: [&str; 3] = ["c", "q", "v"];
const RESPONSE_KEYS: [&str; 2] = ["p", "v"];

/// The argument of `Cluster.Edit`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EditRequest {
    /// The CID of the pin to edit.
    pub cid: Cid,
    /// The change to apply to the pin.
    pub edit: PinEdit,
    /// The version of the pin at the sender. The receiver must have this version or a newer one to apply the edit.
    pub version: u64,
}

/// The pin after an edit, and its version at the peer that applied the edit.
pub type Edited = (Pin, u64);

/// Encodes the argument of `Cluster.Edit`.
pub fn encode_request(request: &EditRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.cid("c", Some(&request.cid));
        record.text("q", &request.edit.to_query().encode());
        record.uint("v", request.version);
        record.end();
    })
}

/// Decodes the argument of `Cluster.Edit`.
pub fn decode_request(data: &[u8]) -> Result<EditRequest, Error> {
    let (mut cid, mut query, mut version) = (None, String::new(), 0);
    let mut reader = Reader::new(data);
    reader.record(&REQUEST_KEYS, |r, index| {
        match REQUEST_KEYS[index] {
            "c" => cid = r.cid()?,
            "q" => query = r.text()?,
            _ => version = r.uint()?,
        }
        Ok(())
    })?;
    let cid = cid.ok_or_else(|| reader.invalid("an edit lacks its CID".into()))?;
    let edit = PinEdit::from_query(&Query::parse(&query)).map_err(|cause| reader.invalid(cause))?;
    Ok(EditRequest { cid, edit, version })
}

/// Encodes the reply of `Cluster.Edit`. `None` means that this peer declines to apply the forwarded edit.
pub fn encode_response(edited: Option<&Edited>) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        if let Some((edited, version)) = edited {
            record.bytes("p", &pin::encode(edited));
            record.uint("v", *version);
        }
        record.end();
    })
}

/// Decodes the reply of `Cluster.Edit`.
pub fn decode_response(data: &[u8]) -> Result<Option<Edited>, Error> {
    let (mut edited, mut version) = (None, 0);
    Reader::new(data).record(&RESPONSE_KEYS, |r, index| {
        match RESPONSE_KEYS[index] {
            "p" => edited = Some(pin::decode(&r.bytes()?)?),
            _ => version = r.uint()?,
        }
        Ok(())
    })?;
    Ok(edited.map(|edited| (edited, version)))
}
