//! The messages of `PinTracker.Replicas` and `Cluster.Heads`. Only Rust peers have these calls.

use cluster_types::api::failure::UNOBSERVED;
use cluster_types::{Cid, PeerId, Pin, PinInfoShort, Replica, TrackerStatus};

use super::Error;
use super::msgpack::{Reader, Writer};
use super::text::shorten;

/// Maximum number of CIDs in one `PinTracker.Replicas` call.
pub const MAX_ASKED: usize = 64;
/// Maximum number of heads, and of peers, that are read from one message.
pub(crate) const MAX_HEADS: usize = 4096;
/// Maximum number of characters of an error that are sent.
const MAX_ERROR_CHARS: usize = 1024;
/// The states of a replica, by their number on the wire. New states go last.
const REPLICAS: [Replica; 7] = [
    Replica::Unknown,
    Replica::Confirmed,
    Replica::Retained,
    Replica::Pending,
    Replica::Missing,
    Replica::Lost,
    Replica::Unallocated,
];

/// The reasons, by their number on the wire. New reasons go last.
const REASONS: [Reason; 6] = [
    Reason::Other,
    Reason::LostBelow,
    Reason::Unobserved,
    Reason::BeingFetched,
    Reason::NotAuthorized,
    Reason::TimedOut,
];

/// The words of [`Reason::LostBelow`] in stored rows and in statuses. They must never change.
pub const LOST_BELOW: &str = "the lower cluster has no available replica";
/// The words of [`Reason::BeingFetched`] in stored rows and in statuses. They must never change.
pub const BEING_FETCHED: &str = "the node is fetching them again";

/// Why a replica is not confirmed, as far as decisions depend on it. A message gives the details.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Nothing has failed, or the failure needs no special treatment.
    Other,
    /// The peer's daemon is a lower cluster, which has lost the pin and has tried to repair it.
    LostBelow,
    /// The peer's daemon is a lower Go cluster, which lists the pin but has not shown its content.
    Unobserved,
    /// The peer's embedded IPFS node lacks blocks of the pin, and is fetching them again.
    BeingFetched,
    /// The peer does not trust the one that asks, and tells it only whether it holds a pin.
    NotAuthorized,
    /// The peer has not responded in time. It may only be busy.
    TimedOut,
}

impl Reason {
    /// Classifies a message that comes without a reason: from a pin's status, a daemon or an outbox
    /// row. Only the code that decodes such a message may call this.
    pub fn from_message(message: &str) -> Self {
        if message == UNOBSERVED {
            Self::Unobserved
        } else if message.contains(LOST_BELOW) {
            Self::LostBelow
        } else if message.contains(BEING_FETCHED) {
            Self::BeingFetched
        } else {
            Self::Other
        }
    }

    fn number(self) -> u64 {
        REASONS.iter().position(|known| *known == self).unwrap_or(0) as u64
    }

    /// Reads a reason. One that only a newer peer knows becomes [`Reason::Other`].
    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let number = usize::try_from(reader.uint()?).unwrap_or(usize::MAX);
        Ok(REASONS.get(number).copied().unwrap_or(Self::Other))
    }
}

/// What a peer says about its replica of one pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    pub replica: Replica,
    /// The status of the pin on that peer.
    pub status: TrackerStatus,
    /// Number of attempts to fetch the content, including a running one.
    pub n_attempts: u64,
    /// Whether the peer has tried to fetch the content and has got nowhere.
    pub is_stalled: bool,
    /// Why the last attempt failed, or why the state of the replica is unknown.
    pub error: String,
    /// The class of `error`. Decisions read this field, and never the message.
    pub reason: Reason,
    /// The ID of the peer's IPFS daemon.
    pub daemon: Option<PeerId>,
    /// Whether the confirmed replica is that of a direct pin.
    pub is_direct: bool,
}

impl Evidence {
    pub const fn new(replica: Replica, status: TrackerStatus) -> Self {
        Self {
            replica,
            status,
            n_attempts: 0,
            is_stalled: false,
            error: String::new(),
            reason: Reason::Other,
            daemon: None,
            is_direct: false,
        }
    }

    /// Returns what the evidence says about the asking peer's version of a pin. A write that has made
    /// a direct pin recursive may not have reached the other peer, which then has only the root.
    pub fn about(&self, pin: &Pin) -> Self {
        if self.is_direct && pin.max_depth != 0 {
            return Self {
                daemon: self.daemon,
                ..Self::new(Replica::Pending, TrackerStatus::PIN_QUEUED)
            };
        }
        self.clone()
    }

    /// Stands in for the response of a peer that gave none.
    pub fn unknown(cause: impl ToString) -> Self {
        Self {
            error: cause.to_string(),
            ..Self::new(Replica::Unknown, TrackerStatus::CLUSTER_ERROR)
        }
    }
}

/// Reads the status of a peer that lacks `PinTracker.Replicas`.
impl From<PinInfoShort> for Evidence {
    fn from(short: PinInfoShort) -> Self {
        let evidence = Self::new(Replica::of(&short), short.status);
        Self {
            n_attempts: short.attempt_count,
            reason: Reason::from_message(&short.error),
            error: short.error,
            daemon: short.ipfs_peer_id,
            ..evidence
        }
    }
}

/// A peer's position in the history of a CRDT pinset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Position {
    /// Whether the peer knows the pinset.
    pub is_synced: bool,
    /// Whether its pinset may lack the pins of a lost database.
    pub has_loss: bool,
    /// Whether it has yet to compare its pinset with another member's since it started.
    pub may_be_outdated: bool,
    /// The heads of the peer's DAG.
    pub heads: Vec<Cid>,
    /// Until the peer knows the pinset, the peers that it has been told of.
    pub awaited: Vec<PeerId>,
}

pub(crate) fn number_of(replica: Replica) -> u64 {
    REPLICAS
        .iter()
        .position(|known| *known == replica)
        .unwrap_or(0) as u64
}

/// Reads the state of a replica. A state that only a newer peer knows is unknown.
pub(crate) fn read_replica(reader: &mut Reader<'_>) -> Result<Replica, Error> {
    let known = usize::try_from(reader.uint()?)
        .ok()
        .and_then(|number| REPLICAS.get(number));
    Ok(known.copied().unwrap_or(Replica::Unknown))
}

pub(crate) fn write_cids(out: &mut Writer, cids: &[Cid]) {
    out.list(cids.len());
    for cid in cids {
        out.cid(cid);
    }
}

/// Reads a list of CIDs, and keeps the first `max`.
pub(crate) fn read_cids(reader: &mut Reader<'_>, max: usize) -> Result<Vec<Cid>, Error> {
    let mut cids = Vec::new();
    reader.list(|r| {
        let cid = r.cid()?.ok_or(Error::RowWithoutCid)?;
        if cids.len() < max {
            cids.push(cid);
        }
        Ok(())
    })?;
    Ok(cids)
}

/// Encodes the argument of `PinTracker.Replicas`.
pub fn encode_request(cids: &[Cid]) -> Vec<u8> {
    Writer::one(|out| write_cids(out, cids))
}

/// Decodes the argument of `PinTracker.Replicas`.
pub fn decode_request(data: &[u8]) -> Result<Vec<Cid>, Error> {
    let mut reader = Reader::new(data);
    let cids = read_cids(&mut reader, MAX_ASKED + 1)?;
    if cids.len() > MAX_ASKED {
        return Err(reader.invalid(format!("a list of more than {MAX_ASKED} CIDs")));
    }
    Ok(cids)
}

/// Encodes the reply of `PinTracker.Replicas`.
pub fn encode(replicas: &[Evidence]) -> Vec<u8> {
    Writer::one(|out| {
        out.list(replicas.len());
        for evidence in replicas {
            write_evidence(out, evidence);
        }
    })
}

fn write_evidence(out: &mut Writer, evidence: &Evidence) {
    let error = shorten(&evidence.error, MAX_ERROR_CHARS);

    let mut record = out.record();
    record.uint("r", number_of(evidence.replica));
    record.uint("s", evidence.status.0);
    record.uint("a", evidence.n_attempts);
    record.bool("x", evidence.is_stalled);
    record.text("e", &error);
    // Even 0 is written beside a message, because 0.4.0 would classify the message otherwise.
    if !error.is_empty() || evidence.reason != Reason::Other {
        record.field("c").uint(evidence.reason.number());
    }
    record.peer("d", evidence.daemon.as_ref());
    record.bool("t", evidence.is_direct);
    record.end();
}

fn read_evidence(reader: &mut Reader<'_>) -> Result<Evidence, Error> {
    const KEYS: [&str; 8] = ["r", "s", "a", "x", "e", "c", "d", "t"];

    let mut evidence = Evidence::new(Replica::Unknown, TrackerStatus::UNDEFINED);
    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "r" => evidence.replica = read_replica(r)?,
            "s" => evidence.status = TrackerStatus(r.uint()?),
            "a" => evidence.n_attempts = r.uint()?,
            "x" => evidence.is_stalled = r.bool()?,
            "e" => evidence.error = r.text()?,
            "c" => evidence.reason = Reason::read(r)?,
            "t" => evidence.is_direct = r.bool()?,
            _ => evidence.daemon = r.peer()?,
        }
        Ok(())
    })?;
    Ok(evidence)
}

/// Decodes the reply of `PinTracker.Replicas` to a question about `n_asked` CIDs.
pub fn decode(data: &[u8], n_asked: usize) -> Result<Vec<Evidence>, Error> {
    let mut reader = Reader::new(data);
    let mut replicas = Vec::new();
    reader.list(|r| {
        let evidence = read_evidence(r)?;
        if replicas.len() <= n_asked {
            replicas.push(evidence);
        }
        Ok(())
    })?;

    if replicas.len() != n_asked {
        return Err(reader.invalid(format!("the reply does not have {n_asked} replicas")));
    }
    Ok(replicas)
}

/// Encodes the reply of `Cluster.Heads`, which is also the argument of `Cluster.Health`.
pub fn encode_position(position: &Position) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.bool("s", position.is_synced);
        record.bool("l", position.has_loss);
        record.bool("o", position.may_be_outdated);
        write_cids(record.field("h"), &position.heads);
        record.field("w").peers(&position.awaited);
        record.end();
    })
}

/// Decodes a position. Long lists are truncated.
pub fn decode_position(data: &[u8]) -> Result<Position, Error> {
    const KEYS: [&str; 5] = ["s", "l", "o", "h", "w"];
    let mut position = Position::default();
    Reader::new(data).record(&KEYS, |r, index| {
        match KEYS[index] {
            "s" => position.is_synced = r.bool()?,
            "l" => position.has_loss = r.bool()?,
            "o" => position.may_be_outdated = r.bool()?,
            "h" => position.heads = read_cids(r, MAX_HEADS)?,
            _ => position.awaited = r.peers()?.into_iter().flatten().take(MAX_HEADS).collect(),
        }
        Ok(())
    })?;
    Ok(position)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt_pb::node_cid;

    #[test]
    fn every_state_survives_a_round_trip() {
        let evidence = |replica| Evidence {
            n_attempts: 2,
            is_stalled: true,
            is_direct: true,
            error: "no".into(),
            daemon: Some(PeerId::random()),
            ..Evidence::new(replica, TrackerStatus::PIN_ERROR)
        };
        let replicas = REPLICAS.map(evidence);
        assert_eq!(
            decode(&encode(&replicas), replicas.len()).unwrap(),
            replicas
        );
        let position = Position {
            is_synced: true,
            has_loss: true,
            may_be_outdated: true,
            heads: vec![node_cid(b"a")],
            awaited: vec![PeerId::random()],
        };
        assert_eq!(
            decode_position(&encode_position(&position)).unwrap(),
            position
        );
    }

    #[test]
    fn lists_of_the_wrong_length_are_errors() {
        let two = encode(&[Evidence::unknown("a"), Evidence::unknown("b")]);
        assert!(decode(&two, 1).is_err() && decode(&two, 3).is_err());
        assert!(decode_request(&encode_request(&[node_cid(b"a"); MAX_ASKED])).is_ok());
        assert!(decode_request(&encode_request(&[node_cid(b"a"); MAX_ASKED + 1])).is_err());
    }

    /// Decodes a reply with one message, and with the reason's number.
    fn reason_of(message: &str, number: u64) -> Reason {
        let reply = Writer::one(|out| {
            out.list(1);
            let mut record = out.record();
            record.text("e", message);
            record.field("c").uint(number);
            record.end();
        });
        decode(&reply, 1).unwrap()[0].reason
    }

    #[test]
    fn every_reason_survives_a_round_trip_whatever_the_message_says() {
        for message in ["", "no", LOST_BELOW] {
            let replicas = REASONS.map(|reason| Evidence {
                reason,
                ..Evidence::unknown(message)
            });

            assert_eq!(
                decode(&encode(&replicas), replicas.len()).unwrap(),
                replicas
            );
        }
    }

    #[test]
    fn messages_without_a_reason_are_classified() {
        let damage =
            |text| format!("blocks are missing or damaged in the IPFS daemon: {text}, attempt 2");

        assert_eq!(Reason::from_message(&damage(LOST_BELOW)), Reason::LostBelow);
        assert_eq!(
            Reason::from_message(&damage(BEING_FETCHED)),
            Reason::BeingFetched
        );
        assert_eq!(Reason::from_message(UNOBSERVED), Reason::Unobserved);
        assert_eq!(Reason::from_message("merkledag: not found"), Reason::Other);
    }

    #[test]
    fn reasons_keep_their_numbers_and_unknown_ones_are_tolerated() {
        let reasons = [0, 1, 2, 3, 99].map(|number| reason_of("no", number));

        let expected = [
            Reason::Other,
            Reason::LostBelow,
            Reason::Unobserved,
            Reason::BeingFetched,
            Reason::Other,
        ];
        assert_eq!(reasons, expected);
    }
}
