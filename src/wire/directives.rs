//! Drain and maintenance directives, as Rust peers exchange and store them. Go peers do not know
//! this message.

use cluster_types::PeerId;

use super::Error;
use super::members::{self, MemberRecord};
use super::msgpack::{Reader, Writer};
use super::statements::{self, Statement};

const KEYS: [&str; 8] = ["p", "k", "v", "a", "t", "u", "m", "s"];
const EXCHANGE_KEYS: [&str; 7] = ["d", "w", "s", "m", "p", "b", "l"];

/// The kind of an operator's instruction about a peer: drain or maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DirectiveKind {
    /// The peer's pins move to other peers.
    Drain = 0,
    /// The peer's pins are not reallocated, even if the peer is offline.
    Maintenance = 1,
}

/// An operator's instruction about one peer: the value of a last-writer-wins register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directive {
    /// The peer that the directive applies to.
    pub peer: PeerId,
    /// Whether the peer is drained or in maintenance.
    pub kind: DirectiveKind,
    /// The Lamport timestamp that orders writes to the register.
    pub version: u64,
    /// False once the drain or maintenance instruction has been revoked.
    pub is_active: bool,
    /// For a drain, the peer that takes over all pins of the drained peer.
    pub successor: Option<PeerId>,
    /// The member to which the operator sent the drain or maintenance command.
    pub author: PeerId,
    /// For a drain, the member that is responsible for moving the drained peer's pins, as long as
    /// that member is online.
    pub mover: PeerId,
    /// When the command was given, in Unix nanoseconds. It is only displayed.
    pub since: i64,
}

/// The argument and the response of `Cluster.Directives`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exchange {
    /// All drain and maintenance instructions that the sender knows.
    pub directives: Vec<Directive>,
    /// Whether the sender may change the pinset.
    pub can_write: bool,
    /// All statements that the sender knows.
    pub statements: Vec<Statement>,
    /// All present and former members that the sender knows.
    pub members: Vec<MemberRecord>,
    /// The sender.
    pub sender: Option<PeerId>,
    /// Identifies the sender's database. Zero if that is unknown.
    pub database_id: i64,
    /// When a member's database was last found to be lost, in Unix seconds. Zero if none was.
    pub database_lost_at: i64,
}

/// Encodes one drain or maintenance instruction.
pub fn encode(directive: &Directive) -> Vec<u8> {
    Writer::one(|out| write(out, directive))
}

/// Decodes one drain or maintenance instruction.
pub fn decode(data: &[u8]) -> Result<Directive, Error> {
    read(&mut Reader::new(data))
}

/// Encodes the argument or reply of `Cluster.Directives`.
pub fn encode_exchange(exchange: &Exchange) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        let list = record.field("d");
        list.list(exchange.directives.len());
        for directive in &exchange.directives {
            write(list, directive);
        }
        record.bool("w", exchange.can_write);

        let list = record.field("s");
        list.list(exchange.statements.len());
        for statement in &exchange.statements {
            statements::write(list, statement);
        }

        let list = record.field("m");
        list.list(exchange.members.len());
        for member in &exchange.members {
            members::write(list, member);
        }

        record.peer("p", exchange.sender.as_ref());
        record.int("b", exchange.database_id);
        record.int("l", exchange.database_lost_at);
        record.end();
    })
}

/// Decodes the argument or reply of `Cluster.Directives`.
pub fn decode_exchange(data: &[u8]) -> Result<Exchange, Error> {
    let mut exchange = Exchange::default();
    Reader::new(data).record(&EXCHANGE_KEYS, |r, index| {
        match EXCHANGE_KEYS[index] {
            "d" => exchange.directives = r.list(read)?.unwrap_or_default(),
            "w" => exchange.can_write = r.bool()?,
            "s" => exchange.statements = r.list(statements::read)?.unwrap_or_default(),
            "p" => exchange.sender = r.peer()?,
            "b" => exchange.database_id = r.int()?,
            "l" => exchange.database_lost_at = r.int()?,
            _ => exchange.members = r.list(members::read)?.unwrap_or_default(),
        }
        Ok(())
    })?;
    Ok(exchange)
}

fn write(out: &mut Writer, directive: &Directive) {
    let mut record = out.record();
    record.peer("p", Some(&directive.peer));
    record.uint("k", directive.kind as u64);
    record.uint("v", directive.version);
    record.bool("a", directive.is_active);
    record.peer("t", directive.successor.as_ref());
    record.peer("u", Some(&directive.author));
    record.peer("m", Some(&directive.mover));
    record.int("s", directive.since);
    record.end();
}

fn read(reader: &mut Reader<'_>) -> Result<Directive, Error> {
    let mut peer = None;
    let mut successor = None;
    let mut author = None;
    let mut mover = None;
    let mut kind = 0;
    let mut version = 0;
    let mut is_active = false;
    let mut since = 0;

    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "p" => peer = r.peer()?,
            "k" => kind = r.uint()?,
            "v" => version = r.uint()?,
            "a" => is_active = r.bool()?,
            "t" => successor = r.peer()?,
            "u" => author = r.peer()?,
            "m" => mover = r.peer()?,
            _ => since = r.int()?,
        }
        Ok(())
    })?;

    let kind = match kind {
        0 => DirectiveKind::Drain,
        1 => DirectiveKind::Maintenance,
        other => return Err(reader.invalid(format!("{other} is not a kind of directive"))),
    };
    let (Some(peer), Some(author), Some(mover)) = (peer, author, mover) else {
        return Err(reader.invalid("a directive lacks a peer".into()));
    };

    Ok(Directive {
        peer,
        kind,
        version,
        is_active,
        successor,
        author,
        mover,
        since,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exchange_survives_encoding_and_every_truncation_is_an_error() {
        let directive = |kind, successor| Directive {
            peer: PeerId::random(),
            kind,
            version: u64::MAX,
            is_active: true,
            successor,
            author: PeerId::random(),
            mover: PeerId::random(),
            since: -1,
        };
        let directives = vec![
            directive(DirectiveKind::Drain, Some(PeerId::random())),
            directive(DirectiveKind::Maintenance, None),
        ];
        let exchange = Exchange {
            directives,
            can_write: true,
            statements: vec![Statement {
                peer: PeerId::random(),
                version: 1,
                has_mfs: true,
                ipns_names: Vec::new(),
                clearance: None,
            }],
            members: vec![MemberRecord {
                peer: PeerId::random(),
                n_returns: 2,
                is_removed: true,
                is_follower: true,
                is_long_gone: true,
                name: "zwei ü".into(),
                seen_at: 7,
                progress: 9,
            }],
            sender: Some(PeerId::random()),
            database_id: 11,
            database_lost_at: 13,
        };
        let bytes = encode_exchange(&exchange);
        assert_eq!(decode_exchange(&bytes).unwrap(), exchange);
        assert!((0..bytes.len()).all(|n| decode_exchange(&bytes[..n]).is_err()));
    }
}
