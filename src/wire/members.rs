//! The records by which Rust peers tell each other of all members, including offline and removed
//! ones.
//!
//! They travel in the messages of `Cluster.Directives`.

use cluster_types::PeerId;

use super::Error;
use super::msgpack::{Reader, Writer};

const KEYS: [&str; 8] = ["p", "c", "r", "f", "l", "n", "t", "g"];

/// What is known about the membership of one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRecord {
    pub peer: PeerId,
    /// How often the member has returned after a removal.
    pub n_returns: u64,
    /// Whether the operator has removed the member since its last return.
    pub is_removed: bool,
    /// Whether the member runs in follower mode, and so never changes the pinset.
    pub is_follower: bool,
    /// Whether the sender has tried to reach the member, and takes it for long gone. Not stored.
    pub is_long_gone: bool,
    /// The name that the member has announced last.
    pub name: String,
    /// When the member was last seen, in Unix nanoseconds.
    pub seen_at: i64,
    /// The highest known value of a number that grows whenever the member confirms replicas. By it,
    /// the member notices that its database has come back from a snapshot.
    pub progress: u64,
}

pub(crate) fn write(out: &mut Writer, member: &MemberRecord) {
    let mut record = out.record();
    record.peer("p", Some(&member.peer));
    record.uint("c", member.n_returns);
    record.bool("r", member.is_removed);
    record.bool("f", member.is_follower);
    record.bool("l", member.is_long_gone);
    record.text("n", &member.name);
    record.int("t", member.seen_at);
    record.uint("g", member.progress);
    record.end();
}

pub(crate) fn read(reader: &mut Reader<'_>) -> Result<MemberRecord, Error> {
    let mut peer = None;
    let mut n_returns = 0;
    let mut is_removed = false;
    let mut is_follower = false;
    let mut is_long_gone = false;
    let mut name = String::new();
    let mut seen_at = 0;
    let mut progress = 0;

    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "p" => peer = r.peer()?,
            "c" => n_returns = r.uint()?,
            "r" => is_removed = r.bool()?,
            "f" => is_follower = r.bool()?,
            "l" => is_long_gone = r.bool()?,
            "n" => name = r.text()?,
            "t" => seen_at = r.int()?,
            _ => progress = r.uint()?,
        }
        Ok(())
    })?;

    Ok(MemberRecord {
        peer: peer.ok_or_else(|| reader.invalid("a member's record lacks its peer".into()))?,
        n_returns,
        is_removed,
        is_follower,
        is_long_gone,
        name,
        seen_at,
        progress,
    })
}
