//! The queries with which a Rust peer asks another what it possesses, and has it verify a replica.
//!
//! They are commands of `IPFSConnector.Query` with JSON responses.

use ::custody::Possession;
use cluster_types::{Cid, parse_cid};
use serde::{Deserialize, Serialize};

use super::replicas::MAX_ASKED;
use super::text::shorten;

const POSSESSION_PREFIX: &str = "custody/possession?arg=";
const VERIFY_PREFIX: &str = "custody/verify?arg=";
const VERIFY_ALL_PREFIX: &str = "custody/verify-all?arg=";
const SIZES_PREFIX: &str = "custody/sizes?arg=";
const FINISHED_PREFIX: &str = "custody/finished?after=";
const FAILURES_PREFIX: &str = "custody/failures?after=";
const LOST_PREFIX: &str = "custody/lost?arg=";
const EXPEDITE_PREFIX: &str = "custody/expedite?arg=";
const NEXT_ARGUMENT: &str = "&arg=";

/// Maximum number of characters of a message that are sent.
const MAX_MESSAGE_CHARS: usize = 512;

/// The possessions by their names on the wire.
const POSSESSIONS: [(Possession, &str); 5] = [
    (Possession::Verified, "verified"),
    (Possession::Pinned, "pinned"),
    (Possession::Blocks, "blocks"),
    (Possession::Nothing, "nothing"),
    (Possession::Unknown, "unknown"),
];

/// A question about a peer's copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Query {
    /// What the peer possesses of up to [`MAX_ASKED`] CIDs.
    Possession(Vec<Cid>),
    /// Whether the peer can read all blocks of its replica.
    Verify(Cid),
    /// Like [`Query::Verify`] for up to [`MAX_ASKED`] CIDs. The response is a list.
    VerifyAll(Vec<Cid>),
    /// The sizes that up to [`MAX_ASKED`] root blocks state. The response is a list, with `null`
    /// for a size that the peer does not know.
    Sizes(Vec<Cid>),
    /// Which attempts to pin have ended after this many? The peer waits briefly for one. The
    /// response is [`Finished`].
    Finished(u64),
    /// Which pins has the peer given up on, after this many of its failures? The response is
    /// [`Failures`].
    Failures(u64),
    /// Says that the sender, which is no longer allocated, has lost its copy. The response is
    /// `null`.
    Lost(Cid),
    /// Says that a client waits for the peer's replica. The response is whether the pin was queued.
    Expedite(Cid),
}

impl Query {
    /// Returns the command that asks this question.
    pub fn to_command(&self) -> String {
        match self {
            Self::Possession(cids) => with_cids(POSSESSION_PREFIX, cids),
            Self::VerifyAll(cids) => with_cids(VERIFY_ALL_PREFIX, cids),
            Self::Sizes(cids) => with_cids(SIZES_PREFIX, cids),
            Self::Finished(after) => format!("{FINISHED_PREFIX}{after}"),
            Self::Verify(cid) => format!("{VERIFY_PREFIX}{cid}"),
            Self::Failures(after) => format!("{FAILURES_PREFIX}{after}"),
            Self::Expedite(cid) => format!("{EXPEDITE_PREFIX}{cid}"),
            Self::Lost(cid) => format!("{LOST_PREFIX}{cid}"),
        }
    }

    /// Reads a command. Returns `None` if it is not one that [`Query::to_command`] can make.
    pub fn parse(command: &str) -> Option<Self> {
        if let Some(cid) = command.strip_prefix(VERIFY_PREFIX) {
            return parse_cid(cid).ok().map(Self::Verify);
        }

        if let Some(cid) = command.strip_prefix(LOST_PREFIX) {
            return parse_cid(cid).ok().map(Self::Lost);
        }

        if let Some(cid) = command.strip_prefix(EXPEDITE_PREFIX) {
            return parse_cid(cid).ok().map(Self::Expedite);
        }

        if let Some(after) = command.strip_prefix(FAILURES_PREFIX) {
            return after.parse().ok().map(Self::Failures);
        }
        if let Some(after) = command.strip_prefix(FINISHED_PREFIX) {
            return after.parse().ok().map(Self::Finished);
        }
        if let Some(cids) = command.strip_prefix(VERIFY_ALL_PREFIX) {
            return parse_cids(cids).map(Self::VerifyAll);
        }
        if let Some(cids) = command.strip_prefix(SIZES_PREFIX) {
            return parse_cids(cids).map(Self::Sizes);
        }

        parse_cids(command.strip_prefix(POSSESSION_PREFIX)?).map(Self::Possession)
    }
}

fn with_cids(prefix: &str, cids: &[Cid]) -> String {
    let cids: Vec<String> = cids.iter().map(Cid::to_string).collect();
    format!("{prefix}{}", cids.join(NEXT_ARGUMENT))
}

fn parse_cids(arguments: &str) -> Option<Vec<Cid>> {
    let cids = arguments.split(NEXT_ARGUMENT).take(MAX_ASKED + 1);
    let cids: Vec<Cid> = cids.map(|cid| parse_cid(cid).ok()).collect::<Option<_>>()?;
    (cids.len() <= MAX_ASKED).then_some(cids)
}

/// The pins for which a peer has lately ended an attempt. It is a hint to ask about them, and no
/// evidence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Finished {
    /// The [fingerprints](crate::statements::fingerprint) of the CIDs.
    pub pins: Vec<u64>,
    /// The number of attempts that the peer has ended since it started.
    pub last: u64,
}

/// A page of the pins that a peer keeps failing to get, and that another peer could hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failures {
    /// The CIDs as text.
    pub cids: Vec<String>,
    /// The number of the last failure that the page covers.
    pub last: u64,
}

/// The response to [`Query::Possession`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Possessions {
    possessions: Vec<String>,
}

impl Possessions {
    pub fn new(possessions: &[Possession]) -> Self {
        let names = possessions.iter().flat_map(|possession| {
            let found = POSSESSIONS.iter().find(|(known, _)| known == possession);
            found.map(|(_, name)| (*name).to_owned())
        });
        Self {
            possessions: names.collect(),
        }
    }

    /// Returns one entry for each of the `n_asked` CIDs. Whatever cannot be understood is unknown.
    pub fn to_vec(&self, n_asked: usize) -> Vec<Possession> {
        if self.possessions.len() != n_asked {
            return vec![Possession::Unknown; n_asked];
        }

        let parse = |name: &String| {
            let found = POSSESSIONS.iter().find(|(_, known)| known == name);
            found.map_or(Possession::Unknown, |(possession, _)| *possession)
        };
        self.possessions.iter().map(parse).collect()
    }
}

/// The response to [`Query::Verify`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", content = "message", rename_all = "snake_case")]
pub enum Verification {
    /// The daemon has read all blocks, as far as it can.
    Whole,
    /// The daemon is still reading. The result is kept until it is asked for.
    StillReading,
    /// The peer has no confirmed replica, or has just found it damaged.
    NotStored,
    /// The peer's lower cluster is not ready to vouch for the replica.
    Waiting(String),
    /// The check could not run, or the peer did not respond.
    Failed(String),
}

impl Verification {
    pub fn waiting(cause: impl ToString) -> Self {
        Self::Waiting(shortened(&cause.to_string()))
    }

    pub fn failed(cause: impl ToString) -> Self {
        Self::Failed(shortened(&cause.to_string()))
    }
}

fn shortened(message: &str) -> String {
    shorten(message, MAX_MESSAGE_CHARS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt_pb::node_cid;

    #[test]
    fn queries_survive_a_round_trip_and_admit_no_other_command() {
        let cid = node_cid(b"a");
        for query in [
            Query::Lost(cid),
            Query::Verify(cid),
            Query::Failures(7),
            Query::Possession(vec![cid; MAX_ASKED]),
        ] {
            assert_eq!(Query::parse(&query.to_command()), Some(query));
        }

        let too_many = Query::Possession(vec![cid; MAX_ASKED + 1]).to_command();
        let with_option = format!("{VERIFY_PREFIX}{cid}&offline=false");
        for command in [&too_many, &with_option, POSSESSION_PREFIX, "pin/ls"] {
            assert_eq!(Query::parse(command), None, "{command}");
        }
    }

    #[test]
    fn response_that_cannot_be_understood_means_unknown() {
        let all = POSSESSIONS.map(|(possession, _)| possession);
        assert_eq!(Possessions::new(&all).to_vec(all.len()), all);
        assert_eq!(Possessions::new(&all).to_vec(1), [Possession::Unknown]);

        let newer: Possessions = serde_json::from_str(r#"{"possessions":["lent"]}"#).unwrap();
        assert_eq!(newer.to_vec(1), [Possession::Unknown]);
    }
}
