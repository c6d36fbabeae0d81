//! The reply of `PinTracker.Why`, which explains the status of a pin on one peer. Only Rust peers
//! have this call.

use cluster_types::go::time::Time;
use cluster_types::{Choice, PeerId, PinInfo};

use super::msgpack::{Reader, Writer};
use super::{Error, metric, status};

const KEYS: [&str; 7] = ["s", "n", "h", "t", "r", "m", "b"];

/// Maximum number of allocation metrics in a reply.
pub const MAX_METRICS: usize = 256;

/// A peer's status of a pin, with the details that explain it.
#[derive(Debug, Clone)]
pub struct Known {
    /// The status of the pin on the peer.
    pub row: PinInfo,
    /// The time of the next retry of a failed operation.
    pub next_try: Option<Time>,
    /// Whether the peer's IPFS daemon has pinned the content, or `None` if that is unknown.
    pub held: Option<bool>,
    /// Number of blocks that the IPFS daemon has fetched so far, while it is pinning.
    pub blocks: Option<u64>,
    /// How the pin's peers were chosen, if this peer chose them.
    pub choice: Option<Choice>,
}

/// Encodes the reply of `PinTracker.Why`, with the number of bytes that the IPFS daemon has fetched
/// so far.
pub fn encode(known: &Known, n_bytes: Option<u64>) -> Vec<u8> {
    let held = match known.held {
        None => 0,
        Some(true) => 1,
        Some(false) => -1,
    };
    // Send the block count plus one, because a field with the value 0 is omitted and then means
    // "unknown".
    let blocks = match known.blocks {
        None => 0,
        Some(n_blocks) => i64::try_from(n_blocks)
            .unwrap_or(i64::MAX)
            .saturating_add(1),
    };

    Writer::one(|out| {
        let mut record = out.record();
        record.uint("y", n_bytes.unwrap_or(0));
        record.bytes("s", &status::encode(&known.row));
        record.time("n", known.next_try.unwrap_or(Time::ZERO));
        record.int("h", held);
        record.int("b", blocks);

        if let Some(Choice {
            at,
            preferred,
            metrics,
            ..
        }) = &known.choice
        {
            record.time("t", *at);
            record.peers("r", Some(&**preferred).filter(|peers| !peers.is_empty()));

            let shown = &metrics[..metrics.len().min(MAX_METRICS)];
            let list = record.field("m");
            list.list(shown.len());
            for metric in shown {
                metric::write(list, metric);
            }
        }
        record.end();
    })
}

/// Decodes the reply of the peer `from` and ignores trailing bytes.
pub fn decode(data: &[u8], from: PeerId) -> Result<Known, Error> {
    let mut row = Vec::new();
    let mut next_try = Time::ZERO;
    let mut held = 0;
    let mut blocks = 0;
    let mut at = Time::ZERO;
    let mut preferred = Vec::new();
    let mut metrics = Vec::new();

    Reader::new(data).record(&KEYS, |r, index| {
        match KEYS[index] {
            "s" => row = r.bytes()?,
            "n" => next_try = r.time()?,
            "h" => held = r.int()?,
            "t" => at = r.time()?,
            "b" => blocks = r.int()?,
            "r" => preferred = r.peers()?.unwrap_or_default(),
            _ => metrics = r.list(metric::read)?.unwrap_or_default(),
        }
        Ok(())
    })?;

    metrics.truncate(MAX_METRICS);
    Ok(Known {
        row: status::decode(&row, from)?,
        next_try: Some(next_try).filter(|time| !time.is_zero()),
        held: (held != 0).then_some(held > 0),
        blocks: u64::try_from(blocks).ok().and_then(|n| n.checked_sub(1)),
        choice: (!at.is_zero()).then_some(Choice {
            at,
            by: from,
            preferred,
            metrics,
        }),
    })
}

/// Returns the number of fetched bytes in a reply, if it has one.
pub fn decode_bytes(data: &[u8]) -> Result<Option<u64>, Error> {
    let mut n_bytes = None;
    Reader::new(data).record(&["y"], |r, _| r.uint().map(|n| n_bytes = Some(n)))?;
    Ok(n_bytes)
}

#[cfg(test)]
mod tests {
    use cluster_types::{Metric, PinInfoShort, TrackerStatus, parse_cid};

    use super::*;

    #[test]
    fn replies_survive_a_round_trip() {
        let peer = PeerId::random();
        let row = PinInfo {
            cid: parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap(),
            name: "n".into(),
            peer,
            allocations: None,
            origins: None,
            created: Time::ZERO,
            metadata: None,
            short: PinInfoShort {
                peername: "p".into(),
                ipfs_peer_id: None,
                ipfs_peer_addresses: Vec::new(),
                status: TrackerStatus::PIN_ERROR,
                timestamp: Time::from_unix(5, 0),
                error: "e".into(),
                attempt_count: 2,
                priority_pin: false,
                retained: None,
            },
        };
        let metric = Metric {
            name: "freespace".into(),
            weight: 7,
            ..Metric::default()
        };
        let known = Known {
            row,
            next_try: Some(Time::from_unix(9, 0)),
            held: Some(false),
            blocks: Some(0),
            choice: Some(Choice {
                at: Time::from_unix(1, 0),
                by: peer,
                preferred: vec![peer],
                metrics: vec![metric; 3],
            }),
        };
        let with_bytes = encode(&known, Some(7));
        assert_eq!(
            (
                decode_bytes(&with_bytes).unwrap(),
                decode_bytes(&encode(&known, None)).unwrap()
            ),
            (Some(7), None)
        );
        let read = decode(&with_bytes, peer).unwrap();
        assert_eq!(
            (read.next_try, read.held, read.blocks),
            (known.next_try, Some(false), Some(0))
        );
        let choice = read.choice.unwrap();
        assert_eq!(
            (choice.at.unix(), choice.preferred, choice.metrics.len()),
            (1, vec![peer], 3)
        );
        assert_eq!(
            (read.row.short.error.as_str(), read.row.short.attempt_count),
            ("e", 2)
        );
        let bare = Known {
            next_try: None,
            held: None,
            blocks: None,
            choice: None,
            ..known
        };
        let read = decode(&encode(&bare, None), peer).unwrap();
        assert!(
            read.next_try.is_none()
                && read.held.is_none()
                && read.blocks.is_none()
                && read.choice.is_none()
        );
        assert!(decode(b"\x80", peer).is_err());
    }
}
