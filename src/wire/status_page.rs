//! Several statuses in one call of `PinTracker.Status`, whose argument is then a map instead of a
//! CID. Go peers reject such an argument.

use cluster_types::{Cid, Multiaddr, PeerId, PinInfo, PinInfoShort, TrackerStatus};

use super::msgpack::{Reader, Writer};
use super::replicas::{MAX_ASKED, read_cids, write_cids};
use super::{Error, status};

/// Maximum number of pins that one page covers.
pub const MAX_PAGE_PINS: usize = 512;

/// The statuses that a peer is asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Those of up to [`MAX_ASKED`] CIDs, in order.
    Cids(Vec<Cid>),
    /// Those of a part of its pinset.
    Range(Range),
}

/// A part of a pinset, in the order of its [keys](crate::key).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The range begins after this CID, which need not be pinned.
    pub after: Option<Cid>,
    pub n_pins: usize,
    /// Only the statuses that match are sent.
    pub filter: TrackerStatus,
}

/// The response to a [`Request`].
#[derive(Debug, Default)]
pub struct Page {
    pub rows: Vec<PinInfo>,
    /// The last CID that the page covers, unless the pinset ends with the page.
    pub last: Option<Cid>,
}

/// The fields that are the same in all statuses of a peer.
#[derive(Clone)]
pub struct Identity {
    peername: String,
    ipfs_peer_id: Option<PeerId>,
    ipfs_peer_addresses: Vec<Multiaddr>,
}

impl Identity {
    /// Moves the fields out of a status.
    pub fn take(short: &mut PinInfoShort) -> Self {
        Self {
            peername: std::mem::take(&mut short.peername),
            ipfs_peer_id: short.ipfs_peer_id.take(),
            ipfs_peer_addresses: std::mem::take(&mut short.ipfs_peer_addresses),
        }
    }

    pub fn restore(&self, short: &mut PinInfoShort) {
        short.peername.clone_from(&self.peername);
        short.ipfs_peer_id = self.ipfs_peer_id;
        short
            .ipfs_peer_addresses
            .clone_from(&self.ipfs_peer_addresses);
    }

    /// Returns about how many bytes each status grows by when the fields are restored.
    pub fn n_bytes(&self) -> usize {
        let addresses = self.ipfs_peer_addresses.iter();
        self.peername.len() + addresses.map(size_of_val).sum::<usize>()
    }
}

/// Maximum of [`Identity::n_bytes`] in a page, which repeats it for each row.
const MAX_IDENTITY_BYTES: usize = 16 << 10;

pub fn encode_request(request: &Request) -> Vec<u8> {
    Writer::one(|out| {
        let mut record = out.record();
        match request {
            Request::Cids(cids) => write_cids(record.field("c"), cids),
            Request::Range(range) => {
                record.cid("a", range.after.as_ref());
                record.uint("n", range.n_pins as u64);
                record.uint("f", range.filter.0);
            }
        }
        record.end();
    })
}

/// Decodes the argument of `PinTracker.Status`. Returns `None` if it is not a [`Request`].
pub fn decode_request(data: &[u8]) -> Option<Request> {
    const KEYS: [&str; 4] = ["c", "a", "n", "f"];

    let mut cids = Vec::new();
    let mut range = Range {
        after: None,
        n_pins: 0,
        filter: TrackerStatus::UNDEFINED,
    };
    let read = Reader::new(data).record(&KEYS, |r, index| {
        match KEYS[index] {
            "c" => cids = read_cids(r, MAX_ASKED)?,
            "a" => range.after = r.cid()?,
            "n" => range.n_pins = r.uint()?.min(MAX_PAGE_PINS as u64) as usize,
            _ => range.filter = TrackerStatus(r.uint()?),
        }
        Ok(())
    });
    read.ok()?;

    if range.n_pins > 0 {
        return Some(Request::Range(range));
    }
    (!cids.is_empty()).then_some(Request::Cids(cids))
}

/// Encodes a page. Only its first row has the peer's [`Identity`].
pub fn encode(mut page: Page) -> Vec<u8> {
    for row in page.rows.iter_mut().skip(1) {
        Identity::take(&mut row.short);
    }

    Writer::one(|out| {
        let mut record = out.record();
        let rows = record.field("r");
        rows.list(page.rows.len());
        for row in &page.rows {
            status::write(rows, row);
        }
        record.cid("l", page.last.as_ref());
        record.end();
    })
}

/// Decodes a page of at most `max_rows`, and attributes them to the sender `from`.
pub fn decode(data: &[u8], from: PeerId, max_rows: usize) -> Result<Page, Error> {
    const KEYS: [&str; 2] = ["r", "l"];

    let mut reader = Reader::new(data);
    let mut rows = None;
    let mut last = None;
    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "r" => rows = Some(read_rows(r, from, max_rows)?),
            _ => last = r.cid()?,
        }
        Ok(())
    })?;

    // Any other record must not pass for the end of an empty pinset.
    let rows = rows.ok_or_else(|| reader.invalid("a page without a list of rows".to_owned()))?;
    Ok(Page { rows, last })
}

fn read_rows(reader: &mut Reader<'_>, from: PeerId, max: usize) -> Result<Vec<PinInfo>, Error> {
    let mut rows = Vec::new();
    let mut identity = None;
    reader.list(|r| {
        let mut row = status::read(r, from)?;
        let identity = identity.get_or_insert_with(|| Identity::take(&mut row.short));
        if rows.len() == max || identity.n_bytes() > MAX_IDENTITY_BYTES {
            return Err(r.invalid(format!("a page that is too large for {max} rows")));
        }

        identity.restore(&mut row.short);
        rows.push(row);
        Ok(())
    })?;
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt_pb::node_cid;

    #[test]
    fn requests_survive_a_round_trip_and_are_never_taken_for_a_cid() {
        let cid = node_cid(b"a");
        let range = Range {
            after: Some(cid),
            n_pins: 7,
            filter: TrackerStatus::PINNED,
        };

        for request in [Request::Cids(vec![cid]), Request::Range(range)] {
            let encoded = encode_request(&request);
            assert!(Reader::new(&encoded).cid().is_err());
            assert_eq!(decode_request(&encoded), Some(request));
        }
        assert_eq!(decode_request(&Writer::one(|out| out.cid(&cid))), None);
    }

    #[test]
    fn other_record_is_not_an_empty_page() {
        assert!(decode(b"\x80", PeerId::random(), 1).is_err());
        assert!(decode(&encode(Page::default()), PeerId::random(), 1).is_ok());
    }
}
