//! The reply of `Cluster.Health`, a peer's report about itself for the health summary. Only Rust
//! peers have this call.

use cluster_types::{Cid, IpfsRepoStat, PeerId, Replica};

use super::Error;
use super::msgpack::{Reader, Writer};
use super::replicas::{number_of, read_cids, read_replica, write_cids};
use super::text::shorten;

const KEYS: [&str; 17] = [
    "n", "b", "d", "u", "t", "tr", "x", "f", "e", "c", "g", "s", "v", "a", "r", "k", "z",
];

/// Maximum number of failing operations in a report.
pub const MAX_LISTED: usize = 1000;
/// Maximum number of unconfirmed replicas in a report.
pub const MAX_UNCONFIRMED: usize = 10_000;
/// Maximum number of unreachable daemons in a decoded report.
const MAX_UNREACHABLE: usize = 1000;

/// Maximum number of characters in each text of a decoded report.
pub const MAX_TEXT_CHARS: usize = 300;

/// Maximum number of faults in each list of a decoded report.
const MAX_FAULTS: usize = 16;
/// Maximum number of characters in each fault of a decoded report. A fault names a path and ends
/// with its remedy.
const MAX_FAULT_CHARS: usize = 1000;

/// What only a peer itself knows about its health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Name of the peer.
    pub name: String,
    /// The peer's program, version and commit.
    pub build: String,
    /// The reason why the IPFS daemon did not report its size. Empty if it did.
    pub daemon_error: String,
    /// The size of the IPFS repository without `trash_bytes`, unless `daemon_error` is set.
    pub repo: IpfsRepoStat,
    /// The size of the trash and the garbage, if they count as free space.
    pub trash_bytes: u64,
    /// Number of pins and unpins that have failed and have not succeeded since.
    pub n_failing: u64,
    /// The CIDs of up to [`MAX_LISTED`] failing operations.
    pub failing: Vec<Cid>,
    /// The error of the most recent of the listed failures.
    pub last_error: String,
    /// Up to [`MAX_UNCONFIRMED`] pins that are allocated to the peer and that it has not confirmed.
    pub unconfirmed: Vec<Unconfirmed>,
    /// The reason why the peer does not confirm its other pins either. Empty if it confirms them.
    pub gap: String,
    /// Whether the peer's own database has no space left.
    pub is_database_full: bool,
    /// The faults that need no more than a code and a text.
    pub faults: Vec<Fault>,
    /// A pinned root with files that the daemon's MFS may have lost.
    pub lost_mfs_root: Option<Cid>,
    /// The state of the embedded IPFS node's block store. It has the default value if the peer uses
    /// another daemon.
    pub store: StoreReport,
    pub adopted: Adopted,
    /// The members whose IPFS daemons run, but do not respond to the peer's daemon.
    pub unreachable: Vec<UnreachableDaemon>,
}

/// A fault of a peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fault {
    /// The code of the health problem. A newer peer may send an unknown one.
    pub code: String,
    /// What the message of that problem quotes.
    pub detail: String,
}

/// Another member's IPFS daemon that a peer's daemon cannot reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreachableDaemon {
    /// The ID of the member, not that of its daemon.
    pub member: PeerId,
    /// How the last attempt failed, as a clause for the operator.
    pub cause: String,
    /// Whether pings pass, and only downloads stall.
    pub is_connected: bool,
}

/// The pins that a peer has adopted from a Kubo, and that are not in the pinset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Adopted {
    pub n_pins: u64,
    /// Up to [`MAX_LISTED`] of them.
    pub examples: Vec<Cid>,
    /// The path of the file that lists them, on the peer's machine.
    pub list: String,
}

/// Damage and faults in the block store of an embedded IPFS node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreReport {
    /// Number of corrupt blocks that were found and dropped since the peer started.
    pub n_corrupt_blocks: u64,
    /// Number of pins that lack blocks now.
    pub n_damaged_pins: u64,
    /// Number of damaged pins that became complete again since the peer started.
    pub n_repaired_pins: u64,
    /// Current faults.
    pub faults: Vec<StoreFault>,
}

/// A fault of a block store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreFault {
    pub kind: FaultKind,
    /// Complete sentences for the operator, with a remedy.
    pub text: String,
}

/// What a [`StoreFault`] means for writes. The numbers are those on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// Any other fault, including a kind that only a newer peer knows.
    Other = 0,
    /// A block directory cannot be listed.
    Offline = 1,
    /// A write has failed for another reason than a lack of space.
    WriteFailed = 2,
    /// A write has failed because its file system is full.
    DiskFull = 3,
}

impl FaultKind {
    fn from_number(number: u64) -> Self {
        match number {
            1 => Self::Offline,
            2 => Self::WriteFailed,
            3 => Self::DiskFull,
            _ => Self::Other,
        }
    }
}

/// An allocated pin whose replica a peer has not confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unconfirmed {
    pub cid: Cid,
    pub replica: Replica,
    /// Whether an attempt to fetch the content has failed.
    pub has_failed: bool,
}

/// Encodes the reply of `Cluster.Health`.
pub fn encode(report: &Report) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        record.text("n", &report.name);
        record.text("b", &report.build);
        record.text("d", &report.daemon_error);
        record.uint("u", report.repo.repo_size);
        record.uint("t", report.repo.storage_max);
        record.uint("tr", report.trash_bytes);
        // Without this key, 0.4.0 reports that the peer ignores quotas.
        record.bool("q", true);
        record.uint("x", report.n_failing);
        record.text("e", &report.last_error);
        record.text("g", &report.gap);
        record.bool("s", report.is_database_full);
        record.cid("v", report.lost_mfs_root.as_ref());

        if !report.faults.is_empty() {
            write_faults(record.field("z"), &report.faults);
        }
        if report.store != StoreReport::default() {
            write_store(record.field("k"), &report.store);
        }
        if report.adopted.n_pins > 0 {
            write_adopted(record.field("a"), &report.adopted);
        }
        if !report.unreachable.is_empty() {
            write_unreachable(record.field("r"), &report.unreachable);
        }
        write_cids(record.field("f"), &report.failing);
        write_unconfirmed(record.field("c"), &report.unconfirmed);
        record.end();
    })
}

/// Decodes the reply of `Cluster.Health`. Long lists and texts are truncated.
pub fn decode(data: &[u8]) -> Result<Report, Error> {
    let mut report = Report::default();
    let mut unconfirmed = None;
    let mut reader = Reader::new(data);
    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "n" => report.name = read_text(r)?,
            "b" => report.build = read_text(r)?,
            "d" => report.daemon_error = read_text(r)?,
            "u" => report.repo.repo_size = r.uint()?,
            "t" => report.repo.storage_max = r.uint()?,
            "tr" => report.trash_bytes = r.uint()?,
            "x" => report.n_failing = r.uint()?,
            "f" => report.failing = read_cids(r, MAX_LISTED)?,
            "e" => report.last_error = read_text(r)?,
            "c" => unconfirmed = Some(read_unconfirmed(r)?),
            "g" => report.gap = read_text(r)?,
            "s" => report.is_database_full = r.bool()?,
            "v" => report.lost_mfs_root = r.cid()?,
            "a" => report.adopted = read_adopted(r)?,
            "r" => report.unreachable = read_unreachable(r)?,
            "k" => report.store = read_store(r)?,
            _ => report.faults = read_faults(r)?,
        }
        Ok(())
    })?;

    // An empty list would confirm every replica.
    report.unconfirmed =
        unconfirmed.ok_or_else(|| reader.invalid("a report lacks its unconfirmed pins".into()))?;
    if report.unconfirmed.len() > MAX_UNCONFIRMED {
        report.unconfirmed.truncate(MAX_UNCONFIRMED);
        report.gap = format!("it lists more than {MAX_UNCONFIRMED} unconfirmed pins");
    }
    Ok(report)
}

fn write_unconfirmed(out: &mut Writer, unconfirmed: &[Unconfirmed]) {
    out.list(unconfirmed.len());
    for pin in unconfirmed {
        out.list(3);
        out.cid(&pin.cid);
        out.uint(number_of(pin.replica));
        out.bool(pin.has_failed);
    }
}

fn write_faults(out: &mut Writer, faults: &[Fault]) {
    out.list(faults.len());
    for fault in faults {
        let mut record = out.record();
        record.text("c", &fault.code);
        record.text("d", &fault.detail);
        record.end();
    }
}

fn read_faults(reader: &mut Reader<'_>) -> Result<Vec<Fault>, Error> {
    let mut faults = Vec::new();
    reader.list(|r| {
        let mut fault = Fault::default();
        r.record(&["c", "d"], |r, index| {
            match index {
                0 => fault.code = read_text(r)?,
                _ => fault.detail = read_fault_text(r)?,
            }
            Ok(())
        })?;

        if faults.len() < MAX_FAULTS {
            faults.push(fault);
        }
        Ok(())
    })?;
    Ok(faults)
}

fn write_adopted(out: &mut Writer, adopted: &Adopted) {
    let mut record = out.record();
    record.uint("n", adopted.n_pins);
    record.text("l", &adopted.list);
    write_cids(record.field("c"), &adopted.examples);
    record.end();
}

fn read_adopted(reader: &mut Reader<'_>) -> Result<Adopted, Error> {
    let mut adopted = Adopted::default();
    reader.record(&["n", "l", "c"], |r, index| {
        match index {
            0 => adopted.n_pins = r.uint()?,
            1 => adopted.list = read_fault_text(r)?,
            _ => adopted.examples = read_cids(r, MAX_LISTED)?,
        }
        Ok(())
    })?;
    Ok(adopted)
}

fn write_unreachable(out: &mut Writer, daemons: &[UnreachableDaemon]) {
    out.list(daemons.len());
    for daemon in daemons {
        let mut record = out.record();
        record.peer("p", Some(&daemon.member));
        record.text("c", &daemon.cause);
        record.bool("k", daemon.is_connected);
        record.end();
    }
}

fn read_unreachable(reader: &mut Reader<'_>) -> Result<Vec<UnreachableDaemon>, Error> {
    let mut daemons = Vec::new();
    reader.list(|r| {
        let mut member = None;
        let mut cause = String::new();
        let mut is_connected = false;
        r.record(&["p", "c", "k"], |r, index| {
            match index {
                0 => member = r.peer()?,
                1 => cause = read_text(r)?,
                _ => is_connected = r.bool()?,
            }
            Ok(())
        })?;

        if let Some(member) = member
            && daemons.len() < MAX_UNREACHABLE
        {
            daemons.push(UnreachableDaemon {
                member,
                cause,
                is_connected,
            });
        }
        Ok(())
    })?;
    Ok(daemons)
}

fn write_store(out: &mut Writer, store: &StoreReport) {
    let mut record = out.record();
    record.uint("c", store.n_corrupt_blocks);
    record.uint("d", store.n_damaged_pins);
    record.uint("r", store.n_repaired_pins);

    let list = record.field("f");
    list.list(store.faults.len());
    for fault in &store.faults {
        list.raw(fault.text.as_bytes());
    }

    if !store.faults.is_empty() {
        let list = record.field("k");
        list.list(store.faults.len());
        for fault in &store.faults {
            list.uint(fault.kind as u64);
        }
    }
    record.end();
}

fn read_store(reader: &mut Reader<'_>) -> Result<StoreReport, Error> {
    let mut store = StoreReport::default();
    let mut texts = Vec::new();
    let mut kinds = Vec::new();
    reader.record(&["c", "d", "r", "f", "k"], |r, index| {
        match index {
            0 => store.n_corrupt_blocks = r.uint()?,
            1 => store.n_damaged_pins = r.uint()?,
            2 => store.n_repaired_pins = r.uint()?,
            3 => read_fault_texts(r, &mut texts)?,
            _ => read_fault_kinds(r, &mut kinds)?,
        }
        Ok(())
    })?;

    let mut kinds = kinds.into_iter();
    for text in texts {
        let kind = kinds.next().unwrap_or(FaultKind::Other);
        store.faults.push(StoreFault { kind, text });
    }
    Ok(store)
}

fn read_fault_texts(reader: &mut Reader<'_>, texts: &mut Vec<String>) -> Result<(), Error> {
    reader.list(|r| {
        let text = read_fault_text(r)?;
        if texts.len() < MAX_FAULTS {
            texts.push(text);
        }
        Ok(())
    })?;
    Ok(())
}

fn read_fault_kinds(reader: &mut Reader<'_>, kinds: &mut Vec<FaultKind>) -> Result<(), Error> {
    reader.list(|r| {
        let kind = FaultKind::from_number(r.uint()?);
        if kinds.len() < MAX_FAULTS {
            kinds.push(kind);
        }
        Ok(())
    })?;
    Ok(())
}

fn read_fault_text(reader: &mut Reader<'_>) -> Result<String, Error> {
    Ok(shorten(&reader.text()?, MAX_FAULT_CHARS))
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, Error> {
    Ok(shorten(&reader.text()?, MAX_TEXT_CHARS))
}

/// Reads the unconfirmed replicas, and keeps one more than a report may have.
fn read_unconfirmed(reader: &mut Reader<'_>) -> Result<Vec<Unconfirmed>, Error> {
    let mut pins = Vec::new();
    reader.list(|r| {
        let mut cid = None;
        let mut replica = Replica::Unknown;
        let mut has_failed = false;
        r.record(&["c", "r", "f"], |r, index| {
            match index {
                0 => cid = r.cid()?,
                1 => replica = read_replica(r)?,
                _ => has_failed = r.bool()?,
            }
            Ok(())
        })?;

        let cid = cid.ok_or(Error::RowWithoutCid)?;
        if pins.len() <= MAX_UNCONFIRMED {
            pins.push(Unconfirmed {
                cid,
                replica,
                has_failed,
            });
        }
        Ok(())
    })?;
    Ok(pins)
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;

    fn fault(code: &str) -> Fault {
        Fault {
            code: code.into(),
            detail: format!("detail of {code}"),
        }
    }

    #[test]
    fn report_without_its_unconfirmed_pins_is_refused() {
        assert!(decode(b"\x80").is_err());
    }

    #[test]
    fn every_report_says_that_quotas_are_enforced() {
        let sent = encode(&Report::default());
        let mut is_enforced = false;
        let read = Reader::new(&sent).record(&["q"], |r, _| {
            is_enforced = r.bool()?;
            Ok(())
        });
        read.unwrap();
        assert!(is_enforced);
    }

    #[test]
    fn reports_survive_a_round_trip_and_long_lists_are_truncated() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        let lost = Unconfirmed {
            cid,
            replica: Replica::Lost,
            has_failed: true,
        };
        let offline = StoreFault {
            kind: FaultKind::Offline,
            text: "A disk is offline.".into(),
        };
        let report = Report {
            name: "a".into(),
            build: "b".into(),
            daemon_error: "refused".into(),
            repo: IpfsRepoStat {
                repo_size: 1,
                storage_max: u64::MAX,
            },
            trash_bytes: 3,
            n_failing: 7,
            failing: vec![cid],
            last_error: "no space".into(),
            unconfirmed: vec![lost; MAX_UNCONFIRMED],
            gap: String::new(),
            is_database_full: true,
            faults: vec![fault("mfs_incomplete"), fault("of_a_newer_peer")],
            lost_mfs_root: Some(crate::crdt_pb::node_cid(b"root")),
            adopted: Adopted {
                n_pins: 2,
                examples: vec![cid],
                list: "/a/kubo-pins.json".into(),
            },
            unreachable: vec![UnreachableDaemon {
                member: PeerId::from_multihash(*cid.hash()).unwrap(),
                cause: "the connection is refused".into(),
                is_connected: true,
            }],
            store: StoreReport {
                n_corrupt_blocks: 1,
                n_damaged_pins: 2,
                n_repaired_pins: 3,
                faults: vec![offline.clone(); MAX_FAULTS],
            },
        };
        assert_eq!(
            decode(&encode(&Report::default())).unwrap(),
            Report::default()
        );
        assert_eq!(decode(&encode(&report)).unwrap(), report);
        let mut long = Report {
            unconfirmed: vec![lost; MAX_UNCONFIRMED + 5],
            ..report.clone()
        };
        long.store.faults.push(offline);
        let cut = decode(&encode(&long)).unwrap();
        assert_eq!(cut.store, report.store);
        assert!(cut.unconfirmed == report.unconfirmed && !cut.gap.is_empty());
    }

    /// Decodes a store's report with one fault, and returns the kind of the fault.
    fn decoded_kind(number: u64) -> FaultKind {
        let data = Writer::one(|out| {
            let mut record = out.record();
            let kinds = record.field("k");
            kinds.list(1);
            kinds.uint(number);
            let texts = record.field("f");
            texts.list(1);
            texts.raw(b"Writing failed.");
            record.end();
        });
        read_store(&mut Reader::new(&data)).unwrap().faults[0].kind
    }

    #[test]
    fn kinds_keep_their_numbers_and_unknown_ones_are_tolerated() {
        for (number, kind) in [
            (0, FaultKind::Other),
            (1, FaultKind::Offline),
            (2, FaultKind::WriteFailed),
            (3, FaultKind::DiskFull),
            (99, FaultKind::Other),
        ] {
            assert_eq!(decoded_kind(number), kind);
        }
    }
}
