//! Messages of `Cluster.Drain` and `Cluster.Moves`. Only Rust peers have these calls.

use cluster_types::{Cid, MoveProgress, PeerId};

use super::Error;
use super::msgpack::{Reader, Writer};

const DRAIN_KEYS: [&str; 4] = ["p", "t", "e", "s"];

/// The argument of `Cluster.Drain`, which starts or ends the drain of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainOrder {
    /// The peer to drain, which may be the receiver or another peer.
    pub peer: PeerId,
    /// The peer that takes over the pins. `None` allows any eligible peer.
    pub to: Option<PeerId>,
    /// Whether the drain is ended instead of started.
    pub is_end: bool,
    /// The start time of the drain in Unix nanoseconds, or 0 for the current time.
    pub since: i64,
}

/// Encodes the argument of `Cluster.Drain`.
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

/// Decodes the argument of `Cluster.Drain`.
pub fn decode_order(data: &[u8]) -> Result<DrainOrder, Error> {
    let mut peer = None;
    let mut to = None;
    let mut is_end = false;
    let mut since = 0;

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
    Ok(DrainOrder {
        peer,
        to,
        is_end,
        since,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_survive_a_round_trip() {
        let peer = PeerId::random();
        let to = PeerId::random();
        for (to, is_end, since) in [
            (Some(to), false, 0),
            (None, true, 1_700_000_000_000_000_000),
        ] {
            let order = DrainOrder {
                peer,
                to,
                is_end,
                since,
            };
            assert_eq!(decode_order(&encode_order(&order)).unwrap(), order);
        }
        assert!(decode_order(b"\x80").is_err());
    }
}

/// The argument of `Cluster.Moves`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MovesRequest {
    /// Whether to cancel moves instead of only listing them.
    pub cancels: bool,
    /// The pin whose move is cancelled. `None` selects all pins.
    pub cid: Option<Cid>,
}

/// Encodes the argument of `Cluster.Moves`.
pub fn encode_request(request: &MovesRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bool("x", request.cancels);
        record.cid("c", request.cid.as_ref());
        record.end();
    })
}

/// Decodes the argument of `Cluster.Moves`.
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

/// Encodes the reply of `Cluster.Moves`: a msgpack string that holds the JSON document of the REST
/// API.
pub fn encode_progress(progress: &MoveProgress) -> Vec<u8> {
    Writer::one(|out| out.raw(&cluster_types::go::json::to_vec(progress)))
}

/// Decodes the reply of `Cluster.Moves`. Its peer id is set to the sender `from`, so that no peer
/// can report for another.
pub fn decode_progress(data: &[u8], from: PeerId) -> Result<MoveProgress, Error> {
    let mut reader = Reader::new(data);
    let progress = serde_json::from_slice(&reader.bytes()?)
        .map_err(|cause| reader.invalid(cause.to_string()))?;
    Ok(MoveProgress {
        peer: from,
        ..progress
    })
}
