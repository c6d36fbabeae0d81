//! Protobuf encoding of requests, replies and snapshot headers, and MessagePack encoding of
//! snapshot rows.

use bytes::Bytes;
use cluster_types::PeerId;
use wire::Error;
use wire::msgpack::{Reader, Writer};
use wire::pb::{Fields, Value, malformed, put_bytes, put_number_if_any};

use super::codec::{
    decode_entry, decode_log_id, decode_member, decode_membership, decode_vote, encode_entry,
    encode_membership, put_log_id, put_vote,
};
use super::{Batch, LogId, Reply, Request, SnapshotHeader, StoredMembership, Vote};

/// Encodes a request frame. The reply will carry the same `number`.
pub fn encode_request(number: u64, request: &Request) -> Vec<u8> {
    let mut out = Vec::new();
    put_number_if_any(&mut out, 1, number);

    let mut body = Vec::new();
    let field = match request {
        Request::Append {
            vote,
            previous,
            committed,
            entries,
        } => {
            put_vote(&mut body, 1, vote);
            put_log_id(&mut body, 2, previous.as_ref());
            put_log_id(&mut body, 3, committed.as_ref());
            for entry in entries {
                put_bytes(&mut body, 4, &encode_entry(entry));
            }
            2
        }
        Request::Vote { vote, last } => {
            put_vote(&mut body, 1, vote);
            put_log_id(&mut body, 2, last.as_ref());
            3
        }
        Request::Probe { last } => {
            put_log_id(&mut body, 2, last.as_ref());
            4
        }
        Request::Propose(batch) => {
            put_bytes(&mut out, 5, &batch.0);
            return out;
        }
        Request::Members { peer, is_removal } => {
            put_bytes(&mut body, 1, &peer.to_bytes());
            put_number_if_any(&mut body, 2, u64::from(*is_removal));
            6
        }
        Request::ReadIndex => 7,
        Request::Lags => 8,
        Request::Replace { read, pins } => {
            put_bytes(&mut body, 1, &pins.0);
            for bytes in read {
                put_bytes(&mut body, 4, bytes);
            }
            9
        }
    };

    put_bytes(&mut out, field, &body);
    out
}

/// Decodes a request frame into its request number and the request.
pub fn decode_request(frame: &Bytes) -> Result<(u64, Request), Error> {
    let (number, kind, body) = decode_frame(frame)?;
    let body_fields = BodyFields::read(&body)?;

    let request = match kind {
        2 => {
            let entries = body_fields
                .repeated
                .iter()
                .map(|bytes| decode_entry(&body.slice_ref(bytes)));
            Request::Append {
                vote: body_fields.vote()?,
                previous: body_fields.log_id(2)?,
                committed: body_fields.log_id(3)?,
                entries: entries.collect::<Result<_, _>>()?,
            }
        }
        3 => Request::Vote {
            vote: body_fields.vote()?,
            last: body_fields.log_id(2)?,
        },
        4 => Request::Probe {
            last: body_fields.log_id(2)?,
        },
        5 => Request::Propose(Batch(body.clone())),
        6 => Request::Members {
            peer: body_fields.peer()?,
            is_removal: body_fields.number(2) != 0,
        },
        7 => Request::ReadIndex,
        8 => Request::Lags,
        9 => Request::Replace {
            read: body_fields
                .repeated
                .iter()
                .map(|bytes| bytes.to_vec())
                .collect(),
            pins: Batch(
                body_fields
                    .bytes(1)
                    .map(|pins| body.slice_ref(pins))
                    .unwrap_or_default(),
            ),
        },
        other => return Err(malformed(format!("unknown request {other}"))),
    };
    Ok((number, request))
}

/// Encodes the reply to the request with this `number`.
pub fn encode_reply(number: u64, reply: &Reply) -> Vec<u8> {
    let mut out = Vec::new();
    put_number_if_any(&mut out, 1, number);

    let mut body = Vec::new();
    let field = match reply {
        Reply::Appended => 2,
        Reply::Conflict => 3,
        Reply::HigherVote(vote) => {
            put_vote(&mut body, 1, vote);
            4
        }
        Reply::Voted {
            vote,
            is_granted,
            last,
        } => {
            put_vote(&mut body, 1, vote);
            put_log_id(&mut body, 2, last.as_ref());
            put_number_if_any(&mut body, 3, u64::from(*is_granted));
            5
        }
        Reply::Probed {
            is_welcome,
            is_member,
            known_by,
        } => {
            put_number_if_any(&mut body, 1, u64::from(*is_welcome));
            put_number_if_any(&mut body, 2, u64::from(*is_member));
            put_number_if_any(&mut body, 3, *known_by);
            6
        }
        Reply::Index(index) => {
            put_number_if_any(&mut body, 1, *index);
            7
        }
        Reply::Done => 8,
        Reply::NotLeader(leader) => {
            if let Some(leader) = leader {
                put_bytes(&mut body, 1, &leader.to_bytes());
            }
            9
        }
        Reply::Failed(text) => {
            put_bytes(&mut body, 1, text.as_bytes());
            10
        }
        Reply::Lags(lags) => {
            for (peer, lag) in lags {
                put_bytes(
                    &mut body,
                    4,
                    &[&lag.to_be_bytes()[..], &peer.to_bytes()].concat(),
                );
            }
            11
        }
        Reply::Replaced(replaced) => {
            let replaced: Vec<u8> = replaced.iter().copied().map(u8::from).collect();
            put_bytes(&mut body, 1, &replaced);
            12
        }
    };

    put_bytes(&mut out, field, &body);
    out
}

/// Decodes a reply frame into the number of its request and the reply.
pub fn decode_reply(frame: &Bytes) -> Result<(u64, Reply), Error> {
    let (number, kind, body) = decode_frame(frame)?;
    let body_fields = BodyFields::read(&body)?;

    let reply = match kind {
        2 => Reply::Appended,
        3 => Reply::Conflict,
        4 => Reply::HigherVote(body_fields.vote()?),
        5 => Reply::Voted {
            vote: body_fields.vote()?,
            is_granted: body_fields.number(3) != 0,
            last: body_fields.log_id(2)?,
        },
        6 => Reply::Probed {
            is_welcome: body_fields.number(1) != 0,
            is_member: body_fields.number(2) != 0,
            known_by: body_fields.number(3),
        },
        7 => Reply::Index(body_fields.number(1)),
        8 => Reply::Done,
        9 if body_fields.bytes(1).is_some() => Reply::NotLeader(Some(body_fields.peer()?)),
        9 => Reply::NotLeader(None),
        10 => Reply::Failed(
            String::from_utf8_lossy(body_fields.bytes(1).unwrap_or_default()).into_owned(),
        ),
        11 => {
            let lags = body_fields.repeated.iter().map(|row| {
                let (lag, peer) = row
                    .split_first_chunk::<8>()
                    .ok_or_else(|| malformed("a cut lag".into()))?;
                Ok((decode_member(peer)?.0, u64::from_be_bytes(*lag)))
            });
            Reply::Lags(lags.collect::<Result<_, Error>>()?)
        }
        12 => Reply::Replaced(
            body_fields
                .bytes(1)
                .unwrap_or_default()
                .iter()
                .map(|byte| *byte != 0)
                .collect(),
        ),
        other => return Err(malformed(format!("unknown reply {other}"))),
    };
    Ok((number, reply))
}

/// Encodes a snapshot header.
pub fn encode_snapshot_header(header: &SnapshotHeader) -> Vec<u8> {
    let mut out = Vec::new();
    put_vote(&mut out, 1, &header.vote);
    put_log_id(&mut out, 2, Some(&header.last));
    put_log_id(&mut out, 3, header.membership.log_id().as_ref());
    put_bytes(
        &mut out,
        5,
        &encode_membership(header.membership.membership()),
    );

    let mut recent = Vec::with_capacity(header.recent.len() * 24);
    for (index, id) in &header.recent {
        recent.extend_from_slice(&index.to_be_bytes());
        recent.extend_from_slice(id);
    }
    put_bytes(&mut out, 6, &recent);

    if let Some(first) = &header.first {
        put_bytes(&mut out, 7, first);
    }
    out
}

/// Decodes a snapshot header.
pub fn decode_snapshot_header(message: &[u8]) -> Result<SnapshotHeader, Error> {
    let body_fields = BodyFields::read(message)?;
    let last = body_fields
        .log_id(2)?
        .ok_or_else(|| malformed("a snapshot of nothing".into()))?;
    let membership = decode_membership(body_fields.bytes(5).unwrap_or_default())?;

    let (rows, _) = body_fields.bytes(6).unwrap_or_default().as_chunks::<24>();
    let recent = rows.iter().filter_map(|row| {
        let (index, id) = row.split_first_chunk::<8>()?;
        Some((u64::from_be_bytes(*index), id.try_into().ok()?))
    });

    Ok(SnapshotHeader {
        vote: body_fields.vote()?,
        last,
        membership: StoredMembership::new(body_fields.log_id(3)?, membership),
        recent: recent.collect(),
        first: body_fields.bytes(7).and_then(|id| id.try_into().ok()),
    })
}

/// Encodes a snapshot row as the Go implementation does: the key without its leading slash, and the
/// stored pin.
pub fn encode_row(key: &[u8], value: &[u8]) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bytes("k", key.strip_prefix(b"/").unwrap_or(key));
        record.bytes("v", value);
        record.end();
    })
}

/// Decodes a snapshot row into its key, with the leading slash, and the stored pin.
pub fn decode_row(row: &[u8]) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let mut key = vec![b'/'];
    let mut value = Vec::new();
    Reader::new(row).record(&["k", "v"], |reader, index| {
        match index {
            0 => key.extend_from_slice(&reader.bytes()?),
            _ => value = reader.bytes()?,
        }
        Ok(())
    })?;
    Ok((key, value))
}

/// Splits a frame into its request number, the field number that identifies the message type, and
/// the message body.
fn decode_frame(frame: &Bytes) -> Result<(u64, u32, Bytes), Error> {
    let mut number = 0;
    let mut found = None;
    let mut fields = Fields::new(frame);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Varint(n)) => number = n,
            (kind, Value::Bytes(body)) => found = Some((kind, frame.slice_ref(body))),
            _ => {}
        }
    }

    let (kind, body) = found.ok_or_else(|| malformed("a frame that says nothing".into()))?;
    Ok((number, kind, body))
}

/// The highest protobuf field number that a message body uses.
const MAX_FIELD: usize = 7;

/// The protobuf fields of a message body. Field 4 is the only field that may repeat.
struct BodyFields<'a> {
    values: [Option<Value<'a>>; MAX_FIELD + 1],
    repeated: Vec<&'a [u8]>,
}

impl<'a> BodyFields<'a> {
    fn read(body: &'a [u8]) -> Result<Self, Error> {
        let mut body_fields = Self {
            values: [None; MAX_FIELD + 1],
            repeated: Vec::new(),
        };

        let mut fields = Fields::new(body);
        while let Some((field, value)) = fields.next()? {
            match value {
                Value::Bytes(bytes) if field == 4 => body_fields.repeated.push(bytes),
                value => {
                    if let Some(slot) = body_fields.values.get_mut(field as usize) {
                        *slot = Some(value);
                    }
                }
            }
        }
        Ok(body_fields)
    }

    fn bytes(&self, field: usize) -> Option<&'a [u8]> {
        match self.values[field] {
            Some(Value::Bytes(bytes)) => Some(bytes),
            _ => None,
        }
    }

    fn number(&self, field: usize) -> u64 {
        match self.values[field] {
            Some(Value::Varint(number)) => number,
            _ => 0,
        }
    }

    fn vote(&self) -> Result<Vote, Error> {
        decode_vote(
            self.bytes(1)
                .ok_or_else(|| malformed("a message without a vote".into()))?,
        )
    }

    fn log_id(&self, field: usize) -> Result<Option<LogId>, Error> {
        self.bytes(field).map(decode_log_id).transpose()
    }

    fn peer(&self) -> Result<PeerId, Error> {
        Ok(decode_member(self.bytes(1).unwrap_or_default())?.0)
    }
}
