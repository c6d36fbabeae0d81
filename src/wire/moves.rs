//! What peers of this program send each other to move pins; original peers do not know these calls.

use cluster_compat::types::{Cid, MoveProgress, PeerId};

use super::Error;
use super::msgpack::{Reader, Writer};

const DRAIN_KEYS: [&str; 4] = ["p", "t", "e", "s"];

/// Asks a peer to drain a peer, itself or another one, or to end that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainOrder {
    /// The drained peer.
    pub peer: PeerId,
    /// The peer that takes its pins; `None` is every peer that can.
    pub to: Option<PeerId>,
    /// Whether it is drained no more.
    pub is_end: bool,
    /// Since when, in Unix nanoseconds; 0 is now.
    pub since: i64,
}

/// The bytes of an order.
pub fn encode_order(order: &DrainOrder) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.peer(DRAIN_KEYS[0], Some(&order.peer));
        record.peer(DRAIN_KEYS[1], order.to.as_ref());
        record.bool(DRAIN_KEYS[2], order.is_end);
        record.int(DRAIN_KEYS[3], order.since);
        record.end();
    })
}

/// Reads an order.
pub fn decode_order(data: &[u8]) -> Result<DrainOrder, Error> {
    let (mut peer, mut to, mut is_end, mut since) = (None, None, false, 0);
    let mut reader = Reader::new(data);
    reader.record(&DRAIN_KEYS, |r, index| {
        match index {
            0 => peer = r.peer()?,
            1 => to = r.peer()?,
            2 => is_end = r.bool()?,
            _ => since = r.int()?,
        }
        Ok(())
    })?;
    let peer = peer.ok_or_else(|| reader.invalid("an order to drain without a peer".into()))?;
    Ok(DrainOrder { peer, to, is_end, since })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_survive_a_round_trip() {
        let (peer, to) = (PeerId::random(), PeerId::random());
        for (to, is_end, since) in [(Some(to), false, 0), (None, true, 1_700_000_000_000_000_000)] {
            let order = DrainOrder { peer, to, is_end, since };
            assert_eq!(decode_order(&encode_order(&order)).unwrap(), order);
        }
        assert!(decode_order(b"\x80").is_err());
    }
}

/// The argument of `Cluster.Moves`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MovesRequest {
    /// Whether moves are cancelled, and not only listed.
    pub cancels: bool,
    /// The pin whose move is cancelled. `None` means all.
    pub cid: Option<Cid>,
}

/// The bytes of a request.
pub fn encode_request(request: &MovesRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bool("x", request.cancels);
        record.cid("c", request.cid.as_ref());
        record.end();
    })
}

/// Reads a request.
pub fn decode_request(data: &[u8]) -> Result<MovesRequest, Error> {
    let mut request = MovesRequest::default();
    Reader::new(data).record(&["x", "c"], |r, index| {
        match index {
            0 => request.cancels = r.bool()?,
            _ => request.cid = r.cid()?,
        }
        Ok(())
    })?;
    Ok(request)
}

/// The bytes of a response: the JSON document of the REST API in a string.
pub fn encode_progress(progress: &MoveProgress) -> Vec<u8> {
    Writer::one(|out| out.raw(&cluster_compat::go::json::to_vec(progress)))
}

/// Reads a response. It is about `from`, whichever peer it names.
pub fn decode_progress(data: &[u8], from: PeerId) -> Result<MoveProgress, Error> {
    let mut reader = Reader::new(data);
    let progress =
        serde_json::from_slice(&reader.bytes()?).map_err(|cause| reader.invalid(cause.to_string()))?;
    Ok(MoveProgress { peer: from, ..progress })
}
