//! Messages of `PinTracker.Orphans`, which lists orphans: pins on a peer's IPFS daemon that the
//! pinset does not allocate to that peer. Only Rust peers have this call.

use cluster_types::{Cid, Orphan, PeerId};

use super::Error;
use super::msgpack::{Reader, Writer};

const KEYS: [&str; 4] = ["c", "n", "f", "e"];

/// The argument of `PinTracker.Orphans`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Wanted {
    /// Whether to unpin, and not only list, the pins that the cluster created on the daemon but no
    /// longer allocates to it.
    pub removes: bool,
    /// If set, restricts the request to this CID.
    pub cid: Option<Cid>,
}

/// Encodes the argument of `PinTracker.Orphans`.
pub fn encode_wanted(wanted: &Wanted) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bool("r", wanted.removes);
        record.cid("c", wanted.cid.as_ref());
        record.end();
    })
}

/// Decodes the argument of `PinTracker.Orphans`.
pub fn decode_wanted(data: &[u8]) -> Result<Wanted, Error> {
    let mut wanted = Wanted::default();
    Reader::new(data).record(&["r", "c"], |r, index| {
        match index {
            0 => wanted.removes = r.bool()?,
            _ => wanted.cid = r.cid()?,
        }
        Ok(())
    })?;
    Ok(wanted)
}

/// Encodes one reply of `PinTracker.Orphans`.
pub fn encode(orphan: &Orphan) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.cid("c", orphan.cid.as_ref());
        record.text("n", &orphan.name);
        record.bool("f", orphan.from_cluster);
        record.text("e", &orphan.error);
        record.end();
    })
}

/// Decodes one reply of the peer `from`, whose name is `peername`.
pub fn decode(data: &[u8], from: PeerId, peername: &str) -> Result<Orphan, Error> {
    let mut orphan = Orphan {
        cid: None,
        name: String::new(),
        peer: from,
        peername: peername.to_owned(),
        from_cluster: false,
        error: String::new(),
    };

    Reader::new(data).record(&KEYS, |r, index| {
        match index {
            0 => orphan.cid = r.cid()?,
            1 => orphan.name = r.text()?,
            2 => orphan.from_cluster = r.bool()?,
            _ => orphan.error = r.text()?,
        }
        Ok(())
    })?;

    if orphan.cid.is_none() {
        return Err(Error::RowWithoutCid);
    }
    Ok(orphan)
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;

    #[test]
    fn requests_and_replies_survive_a_round_trip() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        for wanted in [
            Wanted::default(),
            Wanted {
                removes: true,
                cid: Some(cid),
            },
        ] {
            assert_eq!(decode_wanted(&encode_wanted(&wanted)).unwrap(), wanted);
        }
        let peer = PeerId::random();
        for (name, from_cluster, error) in [("", false, ""), ("docs", true, "no")] {
            let name = name.to_owned();
            let error = error.to_owned();
            let orphan = Orphan {
                cid: Some(cid),
                name,
                peer,
                peername: "a".into(),
                from_cluster,
                error,
            };
            assert_eq!(decode(&encode(&orphan), peer, "a").unwrap(), orphan);
        }
        assert!(decode(b"\x80", peer, "a").is_err());
    }
}
