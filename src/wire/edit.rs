//! The changes that a Rust peer forwards to a pin's coordinator, the one peer that serializes them. Go peers do not know
//! these calls.

use cluster_compat::go::query::Query;
use cluster_compat::types::{Cid, PeerId, Pin, PinEdit};

use super::msgpack::{Reader, Writer};
use super::{Error, pin};

const REQUEST_KEYS: [&str; 3] = ["c", "q", "v"];
const UPPER_KEYS: [&str; 4] = ["p", "u", "r", "v"];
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

/// The argument of `Cluster.PinForUpper`, whose reply is that of `Cluster.Edit`.
#[derive(Debug, Clone)]
pub struct UpperRequest {
    /// The pin that an upper cluster asks for. Only its CID matters for a release.
    pub pin: Pin,
    /// The ID in the party of the upper cluster.
    pub through: PeerId,
    /// Whether the upper cluster no longer needs the pin.
    pub is_release: bool,
    /// The version of the pin at the sender.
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

/// Encodes the argument of `Cluster.PinForUpper`.
pub fn encode_upper(request: &UpperRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bytes("p", &pin::encode(&request.pin));
        record.peer("u", Some(&request.through));
        record.bool("r", request.is_release);
        record.uint("v", request.version);
        record.end();
    })
}

/// Decodes the argument of `Cluster.PinForUpper`.
pub fn decode_upper(data: &[u8]) -> Result<UpperRequest, Error> {
    let (mut wanted, mut through, mut is_release, mut version) = (None, None, false, 0);
    let mut reader = Reader::new(data);
    reader.record(&UPPER_KEYS, |r, index| {
        match UPPER_KEYS[index] {
            "p" => wanted = Some(pin::decode(&r.bytes()?)?),
            "u" => through = r.peer()?,
            "r" => is_release = r.bool()?,
            _ => version = r.uint()?,
        }
        Ok(())
    })?;
    let (pin, through) = wanted
        .zip(through)
        .ok_or_else(|| reader.invalid("an upper cluster's request lacks its pin or peer".into()))?;
    Ok(UpperRequest { pin, through, is_release, version })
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
