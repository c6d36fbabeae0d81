//! The messages in which followers send their metrics to a trusted peer, their hub, and in which
//! the hub forwards them. `docs/protocols/metrics.md` describes the protocol.

use cluster_types::{Metric, PeerId};

use super::msgpack::{Reader, Writer};
use super::{Error, metric};

/// The id of the protocol.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/metrics/1.0.0";

const BATCH_KEYS: [&str; 3] = ["m", "f", "t"];
const REPLY_KEYS: [&str; 2] = ["d", "n"];

/// Some metrics. An empty batch only asks for a reply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    pub metrics: Vec<Metric>,
    /// Whether a hub sends the metrics of its followers. Otherwise they are the sender's own.
    pub is_forwarded: bool,
    /// The online peers that a follower trusts, and that must therefore get its metrics.
    pub trusted: Vec<PeerId>,
}

/// The reply to a [`Batch`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reply {
    /// Whether the receiver has taken the batch. Otherwise its metrics must be gossiped.
    pub is_accepted: bool,
    /// Number of online followers, in the reply of a hub that has accepted a batch.
    pub n_followers: u64,
}

/// Encodes a batch.
pub fn encode_batch(batch: &Batch) -> Vec<u8> {
    let mut out = Writer::new();
    let mut record = out.record();

    if !batch.metrics.is_empty() {
        let list = record.field("m");
        list.list(batch.metrics.len());
        for sample in &batch.metrics {
            metric::write(list, sample);
        }
    }
    record.bool("f", batch.is_forwarded);
    if !batch.trusted.is_empty() {
        record.peers("t", Some(&batch.trusted));
    }

    record.end();
    out.into_bytes()
}

/// Decodes a batch.
pub fn decode_batch(data: &[u8]) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    Reader::new(data).record(&BATCH_KEYS, |r, index| {
        match BATCH_KEYS[index] {
            "m" => batch.metrics = r.list(read_metric)?.unwrap_or_default(),
            "f" => batch.is_forwarded = r.bool()?,
            _ => batch.trusted = r.peers()?.unwrap_or_default(),
        }
        Ok(())
    })?;
    Ok(batch)
}

/// Requires the peer, so that a list of empty records cannot take much more memory than bytes.
fn read_metric(reader: &mut Reader<'_>) -> Result<Metric, Error> {
    let sample = metric::read(reader)?;
    if sample.peer.is_none() {
        return Err(reader.invalid("a metric lacks its peer".into()));
    }
    Ok(sample)
}

/// Encodes a reply.
pub fn encode_reply(reply: Reply) -> Vec<u8> {
    let mut out = Writer::new();
    let mut record = out.record();
    record.bool("d", reply.is_accepted);
    record.uint("n", reply.n_followers);
    record.end();
    out.into_bytes()
}

/// Decodes a reply.
pub fn decode_reply(data: &[u8]) -> Result<Reply, Error> {
    let mut reply = Reply::default();
    Reader::new(data).record(&REPLY_KEYS, |r, index| {
        match REPLY_KEYS[index] {
            "d" => reply.is_accepted = r.bool()?,
            _ => reply.n_followers = r.uint()?,
        }
        Ok(())
    })?;
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use cluster_types::testing::samples::peer;

    use super::*;

    #[test]
    fn messages_are_read_as_they_were_written() {
        let ping = Metric {
            name: "ping".into(),
            peer: Some(peer(1)),
            expire: 7,
            valid: true,
            ..Metric::default()
        };
        let batch = Batch {
            metrics: vec![ping],
            is_forwarded: true,
            trusted: vec![peer(2), peer(3)],
        };
        for batch in [batch, Batch::default()] {
            assert_eq!(decode_batch(&encode_batch(&batch)), Ok(batch));
        }

        let reply = Reply {
            is_accepted: true,
            n_followers: 60,
        };
        assert_eq!(encode_reply(reply), b"\x82\xa1d\xc3\xa1n\x3c");
        assert_eq!(decode_reply(&encode_reply(reply)), Ok(reply));
    }

    #[test]
    fn metric_without_a_peer_is_an_error() {
        assert!(decode_batch(b"\x81\xa1m\x91\x80").is_err());
    }
}
