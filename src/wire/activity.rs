//! The reply of `PinTracker.Activity`, which describes a peer's current pinning work. Only Rust
//! peers have this call.

use cluster_types::go::time::Time;
use cluster_types::{Activity, FetchedPin, PeerId, Waiting};

use super::Error;
use super::msgpack::{Reader, Writer};

const KEYS: [&str; 6] = ["f", "w", "r", "u", "x", "n"];
const PIN_KEYS: [&str; 6] = ["c", "n", "s", "a", "b", "v"];

/// Maximum number of in-progress pins in a reply. It exceeds what any IPFS daemon fetches
/// concurrently.
pub const MAX_FETCHING: usize = 1024;

/// Encodes the reply of `PinTracker.Activity`.
pub fn encode(activity: &Activity) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();

        let shown = &activity.fetching[..activity.fetching.len().min(MAX_FETCHING)];
        let list = record.field("f");
        list.list(shown.len());
        for pin in shown {
            let mut one = list.record();
            one.cid("c", Some(&pin.cid));
            one.text("n", &pin.name);
            one.time("s", pin.since);
            one.uint("a", pin.attempt);
            one.uint("b", pin.blocks);
            one.field("v").float(pin.blocks_per_second);
            one.end();
        }

        let Waiting {
            new,
            retries,
            unpins,
            failed,
        } = activity.waiting;
        record.uint("w", new);
        record.uint("r", retries);
        record.uint("u", unpins);
        record.uint("x", failed);
        record.time("n", activity.next_retry.unwrap_or(Time::ZERO));
        record.end();
    })
}

/// Decodes the reply of the peer `from`, whose name is `peername`.
pub fn decode(data: &[u8], from: PeerId, peername: String) -> Result<Activity, Error> {
    let mut activity = Activity::silent(from, peername, String::new());
    Reader::new(data).record(&KEYS, |r, index| {
        match KEYS[index] {
            "f" => activity.fetching = r.list(read_pin)?.unwrap_or_default(),
            "w" => activity.waiting.new = r.uint()?,
            "r" => activity.waiting.retries = r.uint()?,
            "u" => activity.waiting.unpins = r.uint()?,
            "x" => activity.waiting.failed = r.uint()?,
            _ => activity.next_retry = Some(r.time()?).filter(|at| !at.is_zero()),
        }
        Ok(())
    })?;

    activity.fetching.truncate(MAX_FETCHING);
    Ok(activity)
}

fn read_pin(reader: &mut Reader<'_>) -> Result<FetchedPin, Error> {
    let mut cid = None;
    let mut name = String::new();
    let mut since = Time::ZERO;
    let mut attempt = 0;
    let mut blocks = 0;
    let mut rate = 0.0;

    reader.record(&PIN_KEYS, |r, index| {
        match PIN_KEYS[index] {
            "c" => cid = r.cid()?,
            "n" => name = r.text()?,
            "s" => since = r.time()?,
            "a" => attempt = r.uint()?,
            "b" => blocks = r.uint()?,
            _ => rate = r.float()?,
        }
        Ok(())
    })?;

    let cid = cid.ok_or(Error::RowWithoutCid)?;
    Ok(FetchedPin {
        cid,
        name,
        since,
        attempt,
        blocks,
        blocks_per_second: rate,
    })
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;

    #[test]
    fn replies_survive_a_round_trip() {
        let peer = PeerId::random();
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        let pin = FetchedPin {
            cid,
            name: "docs".into(),
            since: Time::from_unix(5, 0),
            attempt: 2,
            blocks: 70,
            blocks_per_second: 3.5,
        };
        let idle = Activity::silent(peer, "a".into(), String::new());
        let busy = Activity {
            fetching: vec![pin; 3],
            waiting: Waiting {
                new: 1,
                retries: 2,
                unpins: 3,
                failed: 4,
            },
            next_retry: Some(Time::from_unix(9, 0)),
            ..idle.clone()
        };
        for activity in [idle, busy] {
            assert_eq!(
                decode(&encode(&activity), peer, "a".into()).unwrap(),
                activity
            );
        }
    }
}
