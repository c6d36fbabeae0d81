//! Merges the status rows of several members into one `GlobalPinInfo` per CID. Go: `cluster.go`,
//! `globalPinInfoStream`.
//!
//! The entry for a CID is emitted as soon as every member that is still sending has sent its row.
//! Members usually list their pins in the same order, so few entries are incomplete at a time.
//! After a member has failed, it gets an error row in every entry that lacks its own row.

use std::collections::{HashMap, VecDeque};
use std::task::{Context, Poll};

use cluster_types::{Cid, GlobalPinInfo, PeerId, PinInfo, PinInfoShort};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tracing::error;

/// The reason why a member's rows ended early.
#[derive(Debug)]
pub(crate) enum RowError {
    /// The member does not authorize the call. It has no rows, and this is not reported as a
    /// failure.
    Refused,
    /// The request to a member failed with this error message.
    Failed(String),
}

/// The stream of status rows from one member.
pub(crate) type Rows = BoxStream<'static, Result<PinInfo, RowError>>;

/// Backpressure threshold: if more CIDs than this still lack some member's status row, only the
/// members whose row is missing for the oldest CID are polled.
const MAX_UNFINISHED: usize = 65_536;

/// The same threshold for the [excess bytes](GlobalPinInfo::excess_bytes) of those CIDs. A member's
/// turn also ends after rows with this many.
const MAX_EXCESS_BYTES: usize = 512 << 10;

/// Maximum number of rows read from one member before the next member is polled.
const ROWS_PER_TURN: usize = 64;

/// Maximum number of status rows from one member, which stops an endless list. The limit is raised
/// to twice this peer's own number of rows if that is larger. It is high because a Go peer can
/// queue a million operations.
const MAX_ROWS: usize = if cfg!(test) { 1024 } else { 1 << 24 };

/// Maximum number of members that fit into the bit sets which record who has sent a status row.
/// With more members, no merged status is emitted until all lists have ended.
const MAX_TRACKED_MEMBERS: usize = 128;

/// Merges the rows of `members`. The pin's fields are taken from the row of `own` if it has one.
/// `row_of` builds the error row for a member that failed.
pub(crate) fn merge_rows(
    own: PeerId,
    members: Vec<(PeerId, Rows)>,
    row_of: impl Fn(&PeerId, String) -> PinInfoShort + Send + 'static,
) -> BoxStream<'static, GlobalPinInfo> {
    if members.len() == 1 {
        // A single member's list needs no merging. If it fails, it just ends, because there are no
        // other rows to attach the error to.
        let rows = members
            .into_iter()
            .map(|(_, rows)| rows)
            .next()
            .unwrap_or_else(|| stream::empty().boxed());
        let rows = rows.scan((), |(), row| std::future::ready(row.ok()));
        return rows.map(PinInfo::into_global).boxed();
    }

    let emits_early = members.len() <= MAX_TRACKED_MEMBERS;
    let active = if emits_early {
        (0..members.len()).fold(0, |bits, index| bits | 1 << index)
    } else {
        0
    };

    let merge = Merge {
        own,
        active,
        n_active: members.len(),
        n_own_rows: 0,
        n_excess_bytes: 0,
        emits_early,
        members: members
            .into_iter()
            .map(|(peer, rows)| Member {
                peer,
                rows: Some(rows),
                n_rows: 0,
            })
            .collect(),
        failed: Vec::new(),
        unfinished: HashMap::new(),
        oldest: VecDeque::new(),
        finished: VecDeque::new(),
        row_of,
    };

    stream::unfold(merge, |mut merge| async move {
        Some((merge.next().await?, merge))
    })
    .boxed()
}

struct Member {
    peer: PeerId,
    /// The member's remaining rows, or `None` once its list has ended.
    rows: Option<Rows>,
    n_rows: usize,
}

struct Merge<F> {
    own: PeerId,
    members: Vec<Member>,
    /// Bit set of the members whose lists have not ended.
    active: u128,
    n_active: usize,
    n_own_rows: usize,
    /// The excess bytes of the `unfinished` entries.
    n_excess_bytes: usize,
    emits_early: bool,
    failed: Vec<(usize, PeerId, String)>,
    unfinished: HashMap<Cid, Entry>,
    /// The CIDs that still lack some member's row, oldest first. It may also contain CIDs that were
    /// already emitted.
    oldest: VecDeque<Cid>,
    finished: VecDeque<GlobalPinInfo>,
    row_of: F,
}

#[derive(Default)]
struct Entry {
    info: GlobalPinInfo,
    /// Bit set of the members that have sent their row for this CID.
    sent_by: u128,
    has_own: bool,
    n_excess_bytes: usize,
}

impl<F: Fn(&PeerId, String) -> PinInfoShort> Merge<F> {
    async fn next(&mut self) -> Option<GlobalPinInfo> {
        loop {
            if let Some(info) = self.finished.pop_front() {
                return Some(info);
            }
            if self.n_active == 0 {
                return None;
            }
            std::future::poll_fn(|cx| self.poll_members(cx)).await;
        }
    }

    /// Reads the rows that are available without waiting. Returns `Ready` if any member made
    /// progress.
    fn poll_members(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_full =
            self.unfinished.len() > MAX_UNFINISHED || self.n_excess_bytes > MAX_EXCESS_BYTES;
        let lagging = if is_full { self.lagging() } else { u128::MAX };

        let mut progress = Poll::Pending;
        for index in 0..self.members.len() {
            if lagging >> (index % MAX_TRACKED_MEMBERS) & 1 == 0 {
                continue;
            }

            let mut n_excess_bytes = 0;
            for _ in 0..ROWS_PER_TURN {
                let Some(rows) = &mut self.members[index].rows else {
                    break;
                };
                match rows.poll_next_unpin(cx) {
                    Poll::Pending => break,
                    Poll::Ready(Some(Ok(row))) => n_excess_bytes += self.on_row(index, row),
                    Poll::Ready(Some(Err(ended))) => self.on_end(index, Some(ended)),
                    Poll::Ready(None) => self.on_end(index, None),
                }

                progress = Poll::Ready(());
                if n_excess_bytes > MAX_EXCESS_BYTES {
                    break;
                }
            }
        }
        progress
    }

    /// Finds the oldest CID whose merged status is incomplete, and returns the members that have
    /// not reported on it yet, as a bit set.
    fn lagging(&mut self) -> u128 {
        while let Some(cid) = self.oldest.front() {
            if let Some(entry) = self.unfinished.get(cid) {
                let lagging = self.active & !entry.sent_by;
                return if self.emits_early { lagging } else { u128::MAX };
            }
            self.oldest.pop_front();
        }
        u128::MAX
    }

    /// Adds a row to its entry, and returns the excess bytes of that entry.
    fn on_row(&mut self, index: usize, row: PinInfo) -> usize {
        self.members[index].n_rows += 1;
        if self.members[index].peer == self.own {
            self.n_own_rows += 1;
        }

        let max = MAX_ROWS.max(self.n_own_rows.saturating_mul(2));
        if self.members[index].n_rows > max {
            let error = format!("a list of more than {max} rows");
            error!(
                target: "cluster",
                "{}: error in broadcast response from {}: {error}",
                self.own,
                self.members[index].peer
            );
            self.on_end(index, Some(RowError::Failed(error)));
            return 0;
        }

        let cid = row.cid;
        let entry = self.unfinished.entry(cid).or_insert_with(|| {
            self.oldest.push_back(cid);
            Entry::default()
        });
        if self.emits_early {
            entry.sent_by |= 1 << index;
        }

        if entry.has_own {
            entry.info.add_view(&row.peer, row.short);
        } else {
            entry.has_own = row.peer == self.own;
            entry.info.add(row);
            self.n_excess_bytes -= entry.n_excess_bytes;
            entry.n_excess_bytes = entry.info.excess_bytes();
            self.n_excess_bytes += entry.n_excess_bytes;
        }

        let n_excess_bytes = entry.n_excess_bytes;
        if self.emits_early && entry.sent_by & self.active == self.active {
            self.finish(&cid);
        }
        n_excess_bytes
    }

    fn on_end(&mut self, index: usize, ended: Option<RowError>) {
        self.members[index].rows = None;
        self.n_active -= 1;
        if self.emits_early {
            self.active &= !(1 << index);
        }
        if let Some(RowError::Failed(error)) = ended {
            self.failed.push((index, self.members[index].peer, error));
        }

        if !self.emits_early && self.n_active > 0 {
            return;
        }

        let complete = self
            .unfinished
            .iter()
            .filter(|(_, entry)| entry.sent_by & self.active == self.active);
        let complete: Vec<Cid> = complete.map(|(cid, _)| *cid).collect();
        for cid in complete {
            self.finish(&cid);
        }
    }

    fn finish(&mut self, cid: &Cid) {
        let Some(Entry {
            mut info,
            sent_by,
            n_excess_bytes,
            ..
        }) = self.unfinished.remove(cid)
        else {
            return;
        };

        self.n_excess_bytes -= n_excess_bytes;
        if self.oldest.front() == Some(cid) {
            self.oldest.pop_front();
        }

        for (index, peer, error) in &self.failed {
            let has_sent = if self.emits_early {
                sent_by >> index & 1 == 1
            } else {
                info.peer_map.contains_key(&peer.to_string())
            };
            if !has_sent {
                info.add_view(peer, (self.row_of)(peer, error.clone()));
            }
        }
        self.finished.push_back(info);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster_types::go::time::Time;
    use cluster_types::{TrackerStatus, parse_cid, parse_peer_id};
    use futures::channel::mpsc;
    use futures::{FutureExt as _, Stream};

    use super::*;

    const CIDS: [&str; 3] = [
        "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq",
        "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m",
        "bafkqab3uoj2xg5dfmq",
    ];

    fn peer(n: usize) -> PeerId {
        parse_peer_id(
            [
                "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M",
                "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM",
                "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
            ][n],
        )
        .unwrap()
    }

    fn short(status: TrackerStatus, error: String) -> PinInfoShort {
        PinInfoShort {
            peername: String::new(),
            ipfs_peer_id: None,
            ipfs_peer_addresses: vec![],
            status,
            timestamp: Time::ZERO,
            error,
            attempt_count: 0,
            priority_pin: false,
            retained: None,
        }
    }

    fn row(who: usize, cid: usize, name: &str) -> Result<PinInfo, RowError> {
        Ok(PinInfo {
            cid: parse_cid(CIDS[cid]).unwrap(),
            name: name.into(),
            peer: peer(who),
            allocations: None,
            origins: None,
            created: Time::ZERO,
            metadata: None,
            short: short(TrackerStatus::PINNED, String::new()),
        })
    }

    fn merge(members: Vec<Rows>) -> impl Stream<Item = GlobalPinInfo> {
        let members = members
            .into_iter()
            .enumerate()
            .map(|(n, rows)| (peer(n), rows))
            .collect();
        merge_rows(peer(0), members, |_, error| {
            short(TrackerStatus::CLUSTER_ERROR, error)
        })
    }

    /// Formats an entry as `name:` and one character per peer: `.` for no row, `p` for pinned, `e`
    /// for an error.
    fn format_entry(info: &GlobalPinInfo) -> String {
        let rows = (0..3).map(|n| match info.peer_map.get(&peer(n).to_string()) {
            None => '.',
            Some(short) if short.status == TrackerStatus::PINNED => 'p',
            Some(_) => 'e',
        });
        format!("{}:{}", info.name, rows.collect::<String>())
    }

    async fn all(members: Vec<Rows>) -> Vec<String> {
        let mut entries: Vec<String> = merge(members)
            .map(|info| format_entry(&info))
            .collect()
            .await;
        entries.sort();
        entries
    }

    fn list(rows: Vec<Result<PinInfo, RowError>>) -> Rows {
        stream::iter(rows).boxed()
    }

    #[tokio::test]
    async fn rows_merge_by_cid_and_the_local_row_supplies_the_pin() {
        let entries = all(vec![
            list(vec![row(0, 0, "ours"), row(0, 1, "one")]),
            list(vec![row(1, 1, "one"), row(1, 0, "theirs")]),
            list(vec![row(2, 2, "two")]),
        ]);
        assert_eq!(entries.await, ["one:pp.", "ours:pp.", "two:..p"]);
    }

    #[tokio::test]
    async fn failed_member_gets_error_rows_and_refusing_member_gets_none() {
        let entries = all(vec![
            list(vec![row(0, 0, "zero"), row(0, 1, "one")]),
            list(vec![Err(RowError::Failed("gone".into()))]),
            list(vec![Err(RowError::Refused)]),
        ]);
        assert_eq!(entries.await, ["one:pe.", "zero:pe."]);
        assert!(
            all(vec![
                list(vec![Err(RowError::Failed("gone".into()))]),
                list(vec![])
            ])
            .await
            .is_empty()
        );
    }

    #[tokio::test]
    async fn endless_list_becomes_an_error() {
        let endless = stream::repeat_with(|| row(1, 1, "one")).boxed();
        let entries = all(vec![list(vec![row(0, 0, "zero")]), endless]).await;
        assert_eq!(entries[entries.len() - 1], "zero:pe.");
        assert!(entries.len() <= MAX_ROWS + 1);
    }

    #[tokio::test]
    async fn entry_is_emitted_once_all_members_have_sent_a_row() {
        let (mut slow, rows) = mpsc::channel(8);
        let mut entries = Box::pin(merge(vec![
            list(vec![row(0, 0, "zero"), row(0, 1, "one")]),
            rows.boxed(),
        ]));
        assert!(entries.next().now_or_never().is_none());
        slow.try_send(row(1, 0, "zero")).unwrap();
        let first = tokio::time::timeout(Duration::from_secs(20), entries.next())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(format_entry(&first), "zero:pp.");
        assert!(entries.next().now_or_never().is_none());
        slow.try_send(Err(RowError::Failed("broken".into())))
            .unwrap();
        let rest: Vec<String> = entries.map(|info| format_entry(&info)).collect().await;
        assert_eq!(rest, ["one:pe."]);
    }
}
