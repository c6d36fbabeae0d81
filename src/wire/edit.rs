//! The changes that a Rust peer forwards to a pin's coordinator, the one peer that serializes them.
//! Go peers do not know these calls.

use cluster_types::go::query::Query;
use cluster_types::{Cid, PeerId, Pin, PinEdit};

use super::msgpack::{Reader, Record, Writer};
use super::replicas::{read_cids, write_cids};
use super::{Error, pin};

const REQUEST_KEYS: [&str; 4] = ["c", "q", "v", "n"];
const UPPER_KEYS: [&str; 5] = ["p", "u", "r", "v", "n"];
const RESPONSE_KEYS: [&str; 3] = ["p", "v", "n"];

/// Maximum number of DAG nodes that are read from a version.
const MAX_NODES: usize = 4096;

/// What a CRDT replica has seen of a pin. It is empty in Raft mode.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PinVersion {
    /// The DAG height of the pin's value, or 0 if the pin is absent.
    pub height: u64,
    /// The DAG nodes that have written the pin or, if it is absent, the replica's heads.
    pub nodes: Vec<Cid>,
}

impl PinVersion {
    fn write(&self, record: &mut Record<'_>) {
        record.uint("v", self.height);
        if !self.nodes.is_empty() {
            write_cids(record.field("n"), &self.nodes);
        }
    }

    fn read_field(&mut self, key: &str, reader: &mut Reader<'_>) -> Result<(), Error> {
        match key {
            "v" => self.height = reader.uint()?,
            _ => self.nodes = read_cids(reader, MAX_NODES)?,
        }
        Ok(())
    }
}

/// The argument of `Cluster.Edit`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EditRequest {
    /// The CID of the pin to edit.
    pub cid: Cid,
    /// The change to apply to the pin.
    pub edit: PinEdit,
    /// The version of the pin at the sender. The receiver must have this version or a newer one to
    /// apply the edit.
    pub version: PinVersion,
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
    pub version: PinVersion,
}

/// The pin after an edit, and its version at the peer that applied the edit.
pub type Edited = (Pin, PinVersion);

/// Encodes the argument of `Cluster.Edit`.
pub fn encode_request(request: &EditRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.cid("c", Some(&request.cid));
        record.text("q", &request.edit.to_query().encode());
        request.version.write(&mut record);
        record.end();
    })
}

/// Decodes the argument of `Cluster.Edit`.
pub fn decode_request(data: &[u8]) -> Result<EditRequest, Error> {
    let mut cid = None;
    let mut query = String::new();
    let mut version = PinVersion::default();

    let mut reader = Reader::new(data);
    reader.record(&REQUEST_KEYS, |r, index| {
        match REQUEST_KEYS[index] {
            "c" => cid = r.cid()?,
            "q" => query = r.text()?,
            key => version.read_field(key, r)?,
        }
        Ok(())
    })?;

    let cid = cid.ok_or_else(|| reader.invalid("an edit lacks its CID".into()))?;
    let edit = PinEdit::from_query(&Query::parse(&query))
        .map_err(|cause| reader.invalid(cause.to_string()))?;
    Ok(EditRequest { cid, edit, version })
}

/// Encodes the argument of `Cluster.PinForUpper`.
pub fn encode_upper(request: &UpperRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bytes("p", &pin::encode(&request.pin));
        record.peer("u", Some(&request.through));
        record.bool("r", request.is_release);
        request.version.write(&mut record);
        record.end();
    })
}

/// Decodes the argument of `Cluster.PinForUpper`.
pub fn decode_upper(data: &[u8]) -> Result<UpperRequest, Error> {
    let mut wanted = None;
    let mut through = None;
    let mut is_release = false;
    let mut version = PinVersion::default();

    let mut reader = Reader::new(data);
    reader.record(&UPPER_KEYS, |r, index| {
        match UPPER_KEYS[index] {
            "p" => wanted = Some(pin::decode(&r.bytes()?)?),
            "u" => through = r.peer()?,
            "r" => is_release = r.bool()?,
            key => version.read_field(key, r)?,
        }
        Ok(())
    })?;

    let (pin, through) = wanted
        .zip(through)
        .ok_or_else(|| reader.invalid("an upper cluster's request lacks its pin or peer".into()))?;
    Ok(UpperRequest {
        pin,
        through,
        is_release,
        version,
    })
}

/// Encodes the reply of `Cluster.Edit`. `None` means that this peer declines to apply the forwarded
/// edit.
pub fn encode_response(edited: Option<&Edited>) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        if let Some((edited, version)) = edited {
            record.bytes("p", &pin::encode(edited));
            version.write(&mut record);
        }
        record.end();
    })
}

/// Decodes the reply of `Cluster.Edit`.
pub fn decode_response(data: &[u8]) -> Result<Option<Edited>, Error> {
    let mut edited = None;
    let mut version = PinVersion::default();

    Reader::new(data).record(&RESPONSE_KEYS, |r, index| {
        match RESPONSE_KEYS[index] {
            "p" => edited = Some(pin::decode(&r.bytes()?)?),
            key => version.read_field(key, r)?,
        }
        Ok(())
    })?;

    Ok(edited.map(|edited| (edited, version)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt_pb::node_cid;

    #[test]
    fn version_survives_a_round_trip_with_and_without_nodes() {
        let cid = node_cid(b"pin");
        let through = cluster_types::testing::samples::peer(1);
        for nodes in [Vec::new(), vec![node_cid(b"a"), node_cid(b"b")]] {
            let version = PinVersion { height: 7, nodes };
            let edit = EditRequest {
                cid,
                edit: PinEdit::default(),
                version: version.clone(),
            };
            assert_eq!(decode_request(&encode_request(&edit)).unwrap(), edit);
            let upper = UpperRequest {
                pin: Pin::new(cid),
                through,
                is_release: true,
                version: edit.version,
            };
            assert_eq!(
                decode_upper(&encode_upper(&upper)).unwrap().version,
                version
            );
            let reply = encode_response(Some(&(upper.pin, upper.version)));
            assert_eq!(decode_response(&reply).unwrap().unwrap().1, version);
        }
    }
}
