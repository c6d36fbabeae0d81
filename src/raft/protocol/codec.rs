//! Protobuf encoding of log ids, votes, memberships and log entries. The wire and the disk use the
//! same encoding.

use std::collections::BTreeSet;

use bytes::Bytes;
use cluster_types::PeerId;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_number_if_any};

use super::{Batch, Entry, LogId, Member, Membership, Payload, Vote, log_id};

/// Encodes a log entry.
pub fn encode_entry(entry: &Entry) -> Vec<u8> {
    let mut out = Vec::new();
    put_log_id(&mut out, 1, Some(&entry.log_id));
    match &entry.payload {
        Payload::Blank => {}
        Payload::Normal(batch) => put_bytes(&mut out, 2, &batch.0),
        Payload::Membership(membership) => put_bytes(&mut out, 3, &encode_membership(membership)),
    }
    out
}

/// Decodes a log entry. A batch payload shares the buffer of `message` instead of copying it.
pub fn decode_entry(message: &Bytes) -> Result<Entry, Error> {
    let mut log_id = None;
    let mut payload = Payload::Blank;
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => log_id = Some(decode_log_id(bytes)?),
            (2, Value::Bytes(bytes)) => payload = Payload::Normal(Batch(message.slice_ref(bytes))),
            (3, Value::Bytes(bytes)) => payload = Payload::Membership(decode_membership(bytes)?),
            _ => {}
        }
    }

    Ok(Entry {
        log_id: log_id.ok_or_else(|| malformed("an entry without a place".into()))?,
        payload,
    })
}

/// Encodes a vote.
pub fn encode_vote(vote: &Vote) -> Vec<u8> {
    let mut out = Vec::new();
    put_leader(&mut out, vote.leader_id.term, &vote.leader_id.node_id);
    put_number_if_any(&mut out, 3, u64::from(vote.committed));
    out
}

/// Decodes a vote.
pub fn decode_vote(message: &[u8]) -> Result<Vote, Error> {
    let (term, member, is_committed) = decode_leader_and_number(message)?;
    Ok(if is_committed != 0 {
        Vote::new_committed(term, member)
    } else {
        Vote::new(term, member)
    })
}

/// Encodes a log id.
pub fn encode_log_id(log_id: &LogId) -> Vec<u8> {
    let mut out = Vec::new();
    put_leader(&mut out, log_id.leader_id.term, &log_id.leader_id.node_id);
    put_number_if_any(&mut out, 3, log_id.index);
    out
}

/// Decodes a log id.
pub fn decode_log_id(message: &[u8]) -> Result<LogId, Error> {
    let (term, member, index) = decode_leader_and_number(message)?;
    Ok(log_id(term, member, index))
}

/// Encodes a membership.
pub fn encode_membership(membership: &Membership) -> Vec<u8> {
    let mut out = Vec::new();
    for config in membership.get_joint_config() {
        let mut voters = Vec::new();
        for member in config {
            put_bytes(&mut voters, 1, &member.0.to_bytes());
        }
        put_bytes(&mut out, 1, &voters);
    }

    for (member, _) in membership.nodes() {
        put_bytes(&mut out, 2, &member.0.to_bytes());
    }
    out
}

/// Decodes a membership.
pub fn decode_membership(message: &[u8]) -> Result<Membership, Error> {
    let mut configs = Vec::new();
    let mut nodes = Vec::new();
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => configs.push(decode_voters(bytes)?),
            (2, Value::Bytes(peer)) => nodes.push(decode_member(peer)?),
            _ => {}
        }
    }

    Ok(Membership::new_with_defaults(configs, nodes))
}

fn decode_voters(message: &[u8]) -> Result<BTreeSet<Member>, Error> {
    let mut voters = BTreeSet::new();
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        if let (1, Value::Bytes(peer)) = field {
            voters.insert(decode_member(peer)?);
        }
    }
    Ok(voters)
}

pub(super) fn decode_member(bytes: &[u8]) -> Result<Member, Error> {
    let peer = PeerId::from_bytes(bytes);
    peer.map(Member)
        .map_err(|cause| malformed(format!("{} is no peer id: {cause}", hex::encode(bytes))))
}

fn put_leader(out: &mut Vec<u8>, term: u64, member: &Member) {
    put_number_if_any(out, 1, term);
    put_bytes(out, 2, &member.0.to_bytes());
}

pub(super) fn put_vote(out: &mut Vec<u8>, field: u8, vote: &Vote) {
    put_bytes(out, field, &encode_vote(vote));
}

pub(super) fn put_log_id(out: &mut Vec<u8>, field: u8, log_id: Option<&LogId>) {
    if let Some(log_id) = log_id {
        put_bytes(out, field, &encode_log_id(log_id));
    }
}

/// Decodes the layout that votes and log ids share: the term, the leader, and the committed flag or
/// the index.
fn decode_leader_and_number(message: &[u8]) -> Result<(u64, Member, u64), Error> {
    let mut term = 0;
    let mut member = Member::default();
    let mut third = 0;
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Varint(number)) => term = number,
            (2, Value::Bytes(bytes)) => member = decode_member(bytes)?,
            (3, Value::Varint(number)) => third = number,
            _ => {}
        }
    }

    Ok((term, member, third))
}
