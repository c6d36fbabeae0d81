//! The short form of `Cluster.Health`, which asks a member only to merge some heads.

use cluster_types::{Cid, PeerId};

use super::Error;
use super::msgpack::{Reader, Writer};
use super::replicas::{MAX_HEADS, read_cids, write_cids};

/// The key of the reply, which no health report has.
const MERGED: &str = "merged";

/// Asks a member to reply once it has some changes of the pinset on its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MergeRequest {
    /// The caller, which has the changes.
    pub source: PeerId,
    /// The heads of the caller's DAG.
    pub heads: Vec<Cid>,
}

/// Encodes the argument.
pub fn encode_request(request: &MergeRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        write_cids(record.field("h"), &request.heads);
        record.peer("m", Some(&request.source));
        record.end();
    })
}

/// Decodes an argument of `Cluster.Health`. Returns `None` if it asks for a health report.
pub fn decode_request(data: &[u8]) -> Result<Option<MergeRequest>, Error> {
    const KEYS: [&str; 2] = ["h", "m"];

    let mut heads = Vec::new();
    let mut source = None;
    Reader::new(data).record(&KEYS, |r, index| {
        match KEYS[index] {
            "h" => heads = read_cids(r, MAX_HEADS)?,
            _ => source = r.peer()?,
        }
        Ok(())
    })?;

    Ok(source.map(|source| MergeRequest { source, heads }))
}

/// Encodes the reply that confirms the merge.
pub fn encode_confirmation() -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bool(MERGED, true);
        record.end();
    })
}

/// Returns whether a reply confirms the merge. A health report does not.
pub fn is_confirmation(data: &[u8]) -> Result<bool, Error> {
    let mut is_merged = false;
    Reader::new(data).record(&[MERGED], |r, _| {
        is_merged = r.bool()?;
        Ok(())
    })?;
    Ok(is_merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt_pb::node_cid;
    use crate::health::{self, Report};
    use crate::replicas::{Position, decode_position, encode_position};

    #[test]
    fn both_forms_of_the_call_are_told_apart() {
        let request = MergeRequest {
            source: PeerId::random(),
            heads: vec![node_cid(b"a"), node_cid(b"b")],
        };
        let encoded = encode_request(&request);
        let position = Position {
            heads: request.heads.clone(),
            ..Position::default()
        };

        assert_eq!(decode_request(&encoded), Ok(Some(request)));
        assert_eq!(decode_request(&encode_position(&position)), Ok(None));
        assert_eq!(decode_position(&encoded), Ok(position));

        let report = health::encode(&Report::default());
        assert_eq!(is_confirmation(&encode_confirmation()), Ok(true));
        assert_eq!(is_confirmation(&report), Ok(false));
    }
}
