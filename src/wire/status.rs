//! The msgpack encoding of a pin's status on one peer. Go: `api/types.go`, `PinInfo`.

use cluster_types::go::time::Time;
use cluster_types::{PeerId, PinInfo, PinInfoShort, Retention, TrackerStatus};

use super::Error;
use super::msgpack::{Reader, Writer};

/// The field keys of a pin status. The last three describe a replica that a peer keeps until the
/// pin's new peers have pinned it; Go peers ignore them.
const KEYS: [&str; 18] = [
    "c", "m", "p", "o", "g", "t", "md", "pn", "i", "ia", "st", "ts", "e", "a", "y", "rn", "rc",
    "rw",
];

/// Appends a pin status to a msgpack writer.
pub fn write(out: &mut Writer, info: &PinInfo) {
    let short = &info.short;
    let mut record = out.record();
    record.cid("c", Some(&info.cid));
    record.text("m", &info.name);
    record.peer("p", Some(&info.peer));
    record.peers("o", info.allocations.as_deref());
    record.addrs("g", info.origins.as_deref());
    record.time("t", info.created);
    record.texts("md", info.metadata.as_ref());

    record.text("pn", &short.peername);
    record.peer("i", short.ipfs_peer_id.as_ref());
    record.addrs(
        "ia",
        Some(&*short.ipfs_peer_addresses).filter(|addrs| !addrs.is_empty()),
    );
    record.int("st", i64::try_from(short.status.0).unwrap_or(i64::MAX));
    record.time("ts", short.timestamp);
    record.text("e", &short.error);
    record.int("a", i64::try_from(short.attempt_count).unwrap_or(i64::MAX));
    record.bool("y", short.priority_pin);

    if let Some(retained) = &short.retained {
        record.uint("rn", retained.needed);
        record.uint("rc", retained.confirmed);
        record.peers("rw", Some(&retained.waiting_for));
    }
    record.end();
}

/// Encodes a pin status.
pub fn encode(info: &PinInfo) -> Vec<u8> {
    Writer::one(|out| write(out, info))
}

/// Decodes a pin status and attributes it to the sender `from`, so that no peer can report for
/// another.
pub fn decode(data: &[u8], from: PeerId) -> Result<PinInfo, Error> {
    read(&mut Reader::new(data), from)
}

pub(crate) fn read(reader: &mut Reader<'_>, from: PeerId) -> Result<PinInfo, Error> {
    let mut cid = None;
    let mut info = Row::default();
    let mut retained = Retention::default();
    let mut short = PinInfoShort {
        peername: String::new(),
        ipfs_peer_id: None,
        ipfs_peer_addresses: Vec::new(),
        status: TrackerStatus::UNDEFINED,
        timestamp: Time::ZERO,
        error: String::new(),
        attempt_count: 0,
        priority_pin: false,
        retained: None,
    };

    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "c" => cid = r.cid()?,
            "m" => info.name = r.text()?,
            "p" => drop(r.peer()?),
            "o" => info.allocations = r.peers()?,
            "g" => info.origins = r.addrs()?,
            "t" => info.created = r.time()?,
            "md" => info.metadata = r.texts()?,
            "pn" => short.peername = r.text()?,
            "i" => short.ipfs_peer_id = r.peer()?,
            "ia" => short.ipfs_peer_addresses = r.addrs()?.unwrap_or_default(),
            "st" => short.status = TrackerStatus(u64::try_from(r.int()?).unwrap_or(0)),
            "ts" => short.timestamp = r.time()?,
            "e" => short.error = r.text()?,
            "a" => short.attempt_count = u64::try_from(r.int()?).unwrap_or(0),
            "y" => short.priority_pin = r.bool()?,
            "rn" => retained.needed = r.uint()?,
            "rc" => retained.confirmed = r.uint()?,
            _ => retained.waiting_for = r.peers()?.unwrap_or_default(),
        }
        Ok(())
    })?;

    short.retained = (retained.needed > 0).then(|| Box::new(retained));
    let cid = cid.ok_or(Error::RowWithoutCid)?;

    Ok(PinInfo {
        cid,
        name: info.name,
        peer: from,
        allocations: info.allocations,
        origins: info.origins,
        created: info.created,
        metadata: info.metadata,
        short,
    })
}

/// The fields of a pin status that are copied from the pin.
#[derive(Default)]
struct Row {
    name: String,
    allocations: Option<Vec<PeerId>>,
    origins: Option<Vec<cluster_types::Multiaddr>>,
    created: Time,
    metadata: Option<std::collections::BTreeMap<String, String>>,
}

/// Encodes a status filter, which is a bitmask of statuses.
pub fn encode_filter(filter: TrackerStatus) -> Vec<u8> {
    let mut out = Writer::new();
    out.int(i64::try_from(filter.0).unwrap_or(i64::MAX));
    out.into_bytes()
}

/// Decodes a status filter and ignores trailing bytes.
pub fn decode_filter(data: &[u8]) -> Result<TrackerStatus, Error> {
    let mut reader = Reader::new(data);
    let bits = reader.int()?;
    u64::try_from(bits)
        .map(TrackerStatus)
        .map_err(|_| reader.invalid(format!("{bits} is no filter of statuses")))
}
