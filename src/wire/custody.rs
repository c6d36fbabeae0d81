//! The options and the JSON output of the commands `custody/*`, with which a Rust peer asks another
//! what it possesses, and has it verify a replica.

use ::custody::Possession;
use cluster_types::{Cid, parse_cid};
use serde::{Deserialize, Serialize};

use super::replicas::MAX_ASKED;
use super::text::shorten;

const FIRST_ARGUMENT: &str = "?arg=";
const NEXT_ARGUMENT: &str = "&arg=";
const AFTER: &str = "?after=";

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

/// What follows the name of a command.
pub trait Options: Sized {
    fn write(&self) -> String;

    /// Returns `None` for any text that [`Options::write`] cannot make.
    fn read(text: &str) -> Option<Self>;
}

impl Options for Cid {
    fn write(&self) -> String {
        format!("{FIRST_ARGUMENT}{self}")
    }

    fn read(text: &str) -> Option<Self> {
        parse_cid(text.strip_prefix(FIRST_ARGUMENT)?).ok()
    }
}

/// Up to [`MAX_ASKED`] CIDs.
impl Options for Vec<Cid> {
    fn write(&self) -> String {
        let cids: Vec<String> = self.iter().map(Cid::to_string).collect();
        format!("{FIRST_ARGUMENT}{}", cids.join(NEXT_ARGUMENT))
    }

    fn read(text: &str) -> Option<Self> {
        let cids = text.strip_prefix(FIRST_ARGUMENT)?.split(NEXT_ARGUMENT);
        let cids = cids.take(MAX_ASKED + 1).map(|cid| parse_cid(cid).ok());
        let cids: Self = cids.collect::<Option<_>>()?;
        (cids.len() <= MAX_ASKED).then_some(cids)
    }
}

/// The number of events that the caller knows already.
impl Options for u64 {
    fn write(&self) -> String {
        format!("{AFTER}{self}")
    }

    fn read(text: &str) -> Option<Self> {
        text.strip_prefix(AFTER)?.parse().ok()
    }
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

/// The output of `custody/possession`.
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

/// The output of `custody/verify`.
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
    fn options_survive_a_round_trip_and_admit_no_others() {
        let cid = node_cid(b"a");
        let cids = vec![cid; MAX_ASKED];
        assert_eq!(Options::read(&Options::write(&cid)), Some(cid));
        assert_eq!(Options::read(&7_u64.write()), Some(7_u64));
        assert_eq!(Options::read(&cids.write()), Some(cids));

        let too_many = vec![cid; MAX_ASKED + 1].write();
        let with_option = format!("?arg={cid}&offline=false");
        for text in [&too_many, &with_option, "?arg=", ""] {
            assert_eq!(<Vec<Cid>>::read(text), None, "{text}");
            assert_eq!(<Cid as Options>::read(text), None, "{text}");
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
