//! The calls with which a Rust peer uses the IPFS daemon of another Rust peer. Go peers do not know
//! them.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::api::{FetchLimits, FetchProgress};
use cluster_types::{Party, Pin};

use super::msgpack::{Reader, Writer};
use super::{Error, pin};

const HEAD_KEYS: [&str; 2] = ["h", "f"];
const FETCH_KEYS: [&str; 4] = ["p", "c", "o", "t"];
const PROGRESS_KEYS: [&str; 2] = ["n", "b"];

/// The first reply of `IPFSConnector.Query`: the response headers, or the daemon's error message.
pub type Head = Result<BTreeMap<String, String>, String>;

/// The argument of `Cluster.FetchAndPin`.
#[derive(Debug, Clone)]
pub struct FetchRequest {
    /// The pin, with the options that the client has set.
    pub pin: Pin,
    /// The party that needs the pin.
    pub party: Party,
    /// The limits on fetching the content.
    pub limits: FetchLimits,
}

/// Encodes the argument of `IPFSConnector.Query`, or a reply after the first.
pub fn encode_bytes(bytes: &[u8]) -> Vec<u8> {
    Writer::one(|out| out.raw(bytes))
}

/// Decodes the argument of `IPFSConnector.Query`, or a reply after the first.
pub fn decode_bytes(data: &[u8]) -> Result<Vec<u8>, Error> {
    Reader::new(data).bytes()
}

/// Encodes the first reply of `IPFSConnector.Query`.
pub fn encode_head(head: &Head) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        match head {
            Ok(headers) => record.texts("h", Some(headers)),
            Err(message) => record.field("f").raw(message.as_bytes()),
        }
        record.end();
    })
}

/// Decodes the first reply of `IPFSConnector.Query`.
pub fn decode_head(data: &[u8]) -> Result<Head, Error> {
    let mut head = Ok(BTreeMap::new());
    Reader::new(data).record(&HEAD_KEYS, |r, index| {
        head = match HEAD_KEYS[index] {
            "h" => Ok(r.texts()?.unwrap_or_default()),
            _ => Err(r.text()?),
        };
        Ok(())
    })?;
    Ok(head)
}

/// Encodes the argument of `Cluster.FetchAndPin`.
pub fn encode_fetch(request: &FetchRequest) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bytes("p", &pin::encode(&request.pin));
        record.text("c", &request.party.to_string());
        record.bool("o", request.limits.is_offline);
        if let Some(timeout) = request.limits.timeout {
            record
                .field("t")
                .uint(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        }
        record.end();
    })
}

/// Decodes the argument of `Cluster.FetchAndPin`.
pub fn decode_fetch(data: &[u8]) -> Result<FetchRequest, Error> {
    let mut wanted = None;
    let mut party = Party::users();
    let mut limits = FetchLimits::default();

    let mut reader = Reader::new(data);
    reader.record(&FETCH_KEYS, |r, index| {
        match FETCH_KEYS[index] {
            "p" => wanted = Some(pin::decode(&r.bytes()?)?),
            "c" => party = Party::from(r.text()?),
            "o" => limits.is_offline = r.bool()?,
            _ => limits.timeout = Some(Duration::from_millis(r.uint()?)),
        }
        Ok(())
    })?;

    let pin = wanted.ok_or_else(|| reader.invalid("a fetch request lacks its pin".into()))?;
    Ok(FetchRequest { pin, party, limits })
}

/// Encodes a reply of `Cluster.FetchAndPin`.
pub fn encode_progress(progress: FetchProgress) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.uint("n", progress.n_blocks);
        record.uint("b", progress.n_bytes);
        record.end();
    })
}

/// Decodes a reply of `Cluster.FetchAndPin`.
pub fn decode_progress(data: &[u8]) -> Result<FetchProgress, Error> {
    let mut progress = FetchProgress::default();
    Reader::new(data).record(&PROGRESS_KEYS, |r, index| {
        match PROGRESS_KEYS[index] {
            "n" => progress.n_blocks = r.uint()?,
            _ => progress.n_bytes = r.uint()?,
        }
        Ok(())
    })?;
    Ok(progress)
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;

    #[test]
    fn messages_survive_a_round_trip() {
        let headers = BTreeMap::from([("content-type".to_owned(), "text/plain".to_owned())]);
        for head in [
            Ok(headers),
            Ok(BTreeMap::new()),
            Err("no link".to_owned()),
            Err(String::new()),
        ] {
            assert_eq!(decode_head(&encode_head(&head)).unwrap(), head);
        }
        let cid = parse_cid("QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP").unwrap();
        for timeout in [None, Some(Duration::ZERO), Some(Duration::from_secs(3))] {
            let limits = FetchLimits {
                is_offline: true,
                timeout,
            };
            let sent = FetchRequest {
                pin: Pin::new(cid),
                party: Party::secret("ci"),
                limits,
            };
            let read = decode_fetch(&encode_fetch(&sent)).unwrap();
            assert_eq!(
                (read.pin.cid, read.party, read.limits),
                (cid, sent.party, limits)
            );
        }
    }
}
