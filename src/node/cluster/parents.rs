//! A reverse index of the node's recursive pins: for each block, the DAG nodes that link to it.
//!
//! A link is part of a block's content, so a row never becomes wrong. Unpinning changes nothing
//! here: a search follows the parents upwards and asks the pinset about each. DAGs that share
//! blocks share their rows.
//!
//! The index is a temporary table that spills to disk. It is built at each start, extended with
//! each new pin, and built again if unpinned DAGs may have doubled its size.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use blockstore::blocks::Coverage;
use blockstore::local_walk::{LocalWalk, scratch_failed};
use blockstore::lsm::Lsm;
use blockstore::{PinKind, Repo};
use cluster_types::Cid;
use parking_lot::Mutex;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{Notify, broadcast, watch};
use tracing::warn;

use crate::blocking;
use crate::error::Error;

/// Maximum number of links that one search follows.
const MAX_STEPS: usize = 20_000;

/// Minimum number of unpins, or of new links, after which the index is built again.
const MIN_STALE_UNPINS: u64 = 1024;
const MIN_STALE_LINKS: u64 = 1 << 20;

/// How long a search waits for the newest pins to be indexed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before a failed build is retried.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Key prefix of a block's newest parent. The block's CID follows. The value is the parent's number
/// and CID.
const NEWEST: u8 = b'n';
/// Key prefix of a block's other parents. The block's CID and the parent's number follow. The value
/// is as for `NEWEST`.
const OLDER: u8 = b'o';

/// The rows of the index. All CIDs are stored as CIDv1.
pub(super) struct Table {
    rows: Lsm,
    /// The DAG nodes whose links are in `rows`.
    expanded: Arc<Lsm>,
}

/// Returns the CIDv1 with the same codec and hash.
pub(super) fn to_v1(cid: &Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}

fn key(prefix: u8, cid: &Cid, suffix: &[u8]) -> Vec<u8> {
    [&[prefix], &to_v1(cid).to_bytes()[..], suffix].concat()
}

impl Table {
    fn new(repo: &Repo) -> Self {
        let dir = repo.scratch_dir();
        Self {
            rows: Lsm::temporary(&dir),
            expanded: Arc::new(Lsm::temporary(&dir)),
        }
    }

    /// Returns a parent of a block with its number. Parents are numbered from 0, and `None` selects
    /// the newest.
    fn parent(&self, cid: &Cid, number: Option<u64>) -> Result<Option<(u64, Cid)>, Error> {
        let key = match number {
            Some(number) => key(OLDER, cid, &number.to_be_bytes()),
            None => key(NEWEST, cid, &[]),
        };
        let Some(row) = self.rows.get(&key).map_err(scratch_failed)? else {
            return Ok(None);
        };

        let decoded = row.split_first_chunk().and_then(|(number, parent)| {
            Some((u64::from_be_bytes(*number), Cid::try_from(parent).ok()?))
        });
        decoded
            .map(Some)
            .ok_or_else(|| Error::message("a row of the index of pinned blocks is damaged"))
    }

    fn add_link(&self, parent: &Cid, child: &Cid) -> Result<(), Error> {
        let row = |number: u64, parent: &Cid| {
            Some([&number.to_be_bytes()[..], &parent.to_bytes()].concat())
        };

        let parent = to_v1(parent);
        let number = match self.parent(child, None)? {
            Some((_, newest)) if newest == parent => return Ok(()),
            Some((number, newest)) => {
                self.rows.set_and_spill(
                    key(OLDER, child, &number.to_be_bytes()),
                    row(number, &newest),
                );
                number + 1
            }
            None => 0,
        };

        self.rows
            .set_and_spill(key(NEWEST, child, &[]), row(number, &parent));
        Ok(())
    }

    /// Adds the links of a stored DAG without reading its leaves, and returns their number.
    /// Performs blocking I/O.
    fn add_dag(&self, repo: &Repo, root: Cid) -> Result<u64, Error> {
        let mut n_links = Ok(0);
        let add = |cid: &Cid, parent: &Option<Cid>, _| {
            if let (Ok(n), Some(parent)) = (&n_links, parent) {
                n_links = self.add_link(parent, cid).map(|()| n + 1);
            }
        };

        let walk = LocalWalk::new(repo, false, add).following(|parent, _, _| Some(Some(*parent)));
        let mut walk = walk.continuing(Arc::clone(&self.expanded));
        walk.add(root, None).and_then(|()| walk.finish())?;
        drop(walk);

        n_links
    }

    /// Returns the first result of `select` for the ancestors of a block. Newer parents are tried
    /// first, because they are more likely to be pinned still. Performs blocking I/O.
    pub(super) fn find_ancestor<R>(
        &self,
        cid: &Cid,
        mut select: impl FnMut(&Cid) -> Result<Option<R>, Error>,
    ) -> Result<Option<R>, Error> {
        let mut pending = vec![(*cid, None)];
        let mut seen = HashSet::new();
        for _ in 0..MAX_STEPS {
            let Some((child, number)) = pending.pop() else {
                break;
            };
            let Some((number, parent)) = self.parent(&child, number)? else {
                continue;
            };

            pending.extend(number.checked_sub(1).map(|older| (child, Some(older))));
            if seen.insert(parent) {
                if let Some(found) = select(&parent)? {
                    return Ok(Some(found));
                }
                pending.push((parent, None));
            }
        }

        Ok(None)
    }
}

/// The index, and the means to wait until it is current.
#[derive(Default)]
pub(super) struct ParentIndex {
    /// The table, once it has been built.
    table: Mutex<Option<Arc<Table>>>,
    /// The number of the last request to catch up, and that of the last request that was fulfilled.
    requested: Mutex<u64>,
    fulfilled: watch::Sender<u64>,
    wake: Notify,
}

impl ParentIndex {
    /// Returns the table, after waiting briefly for the pins made so far. Returns `None` during the
    /// first build.
    pub(super) async fn current(&self) -> Option<Arc<Table>> {
        let number = {
            let mut requested = self.requested.lock();
            *requested += 1;
            *requested
        };
        self.wake.notify_one();

        let mut fulfilled = self.fulfilled.subscribe();
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, fulfilled.wait_for(|last| *last >= number))
            .await;

        self.table.lock().clone()
    }

    /// Maintains the index. Unless `is_eager` is set, it does nothing until the index is first
    /// used.
    pub(super) async fn run(self: Arc<Self>, repo: Repo, is_eager: bool) {
        if !is_eager {
            self.wake.notified().await;
        }

        loop {
            match self.build_and_extend(&repo).await {
                Ok(()) => {}
                Err(Error::Stopped) => return,
                Err(cause) => {
                    warn!(
                        target: "node",
                        "cannot index the blocks of the pins, and will try again: {cause}"
                    );
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Builds a table and adds new pins to it. Returns when the table should be built again.
    async fn build_and_extend(&self, repo: &Repo) -> Result<(), Error> {
        let mut new_pins = repo.pins().subscribe();
        let n_unpins_before = repo.pins().n_unpins();
        let table = Arc::new(Table::new(repo));
        let (n_pins, n_links) = add_pins(&table, repo, NewPins::Unknown).await?;
        *self.table.lock() = Some(Arc::clone(&table));

        let mut n_new_links = 0;
        let mut batch = NewPins::Known(Vec::new());
        loop {
            let requested = *self.requested.lock();
            batch.append_queued(&mut new_pins);
            if !batch.is_empty() {
                let (_, n_added) = add_pins(&table, repo, batch).await?;
                n_new_links += n_added;
            }
            self.fulfilled.send_replace(requested);

            let n_unpins = repo.pins().n_unpins() - n_unpins_before;
            let has_many_unpins = n_unpins > n_pins.max(MIN_STALE_UNPINS);
            let has_doubled = n_new_links > n_links.max(MIN_STALE_LINKS);
            if has_many_unpins || (n_unpins > 0 && has_doubled) {
                return Ok(());
            }

            batch = tokio::select! {
                () = self.wake.notified() => NewPins::Known(Vec::new()),
                root = new_pins.recv() => match root {
                    Ok(root) => NewPins::Known(vec![root]),
                    Err(RecvError::Lagged(_)) => NewPins::Unknown,
                    Err(RecvError::Closed) => return Err(Error::Stopped),
                },
            };
        }
    }
}

/// The pins that a table may lack.
#[derive(Debug, PartialEq, Eq)]
enum NewPins {
    Known(Vec<Cid>),
    /// Any recursive pin may be new, because the table is empty or notifications were missed.
    Unknown,
}

impl NewPins {
    const fn is_empty(&self) -> bool {
        matches!(self, Self::Known(roots) if roots.is_empty())
    }

    /// Adds the pins whose notifications are waiting in `queue`.
    fn append_queued(&mut self, queue: &mut broadcast::Receiver<Cid>) {
        for _ in 0..queue.len() {
            match queue.try_recv() {
                Ok(root) => {
                    if let Self::Known(roots) = self {
                        roots.push(root);
                    }
                }
                Err(TryRecvError::Lagged(_)) => *self = Self::Unknown,
                Err(_) => break,
            }
        }
    }
}

/// Adds the DAGs of new pins. Returns the numbers of DAGs and of new links.
async fn add_pins(table: &Arc<Table>, repo: &Repo, pins: NewPins) -> Result<(u64, u64), Error> {
    let table = Arc::clone(table);
    let repo = repo.clone();
    blocking(move || {
        repo.blocks().wait_for(Coverage::Complete)?;

        let mut n_dags = 0;
        let mut n_links = 0;
        match pins {
            NewPins::Known(roots) => {
                for root in roots {
                    n_dags += 1;
                    n_links += table.add_dag(&repo, root)?;
                }
            }
            NewPins::Unknown => {
                for pin in repo.pins().all() {
                    let (root, pin) = pin?;
                    if pin.kind == PinKind::Recursive {
                        n_dags += 1;
                        n_links += table.add_dag(&repo, root)?;
                    }
                }
            }
        }

        Ok((n_dags, n_links))
    })
    .await
}

#[cfg(test)]
mod tests {
    use blockstore::Pin;

    use super::*;
    use crate::testing::{block, node, repo};

    fn is_below(table: &Table, cid: &Cid, root: &Cid) -> bool {
        table
            .find_ancestor(cid, |parent| Ok((parent == root).then_some(())))
            .unwrap()
            .is_some()
    }

    #[test]
    fn shared_block_is_found_below_each_of_its_roots() {
        let (_dir, repo) = repo();
        let leaf = block(b"leaf");
        let cached = block(b"cached");
        let shared = node(&[leaf.cid, leaf.cid]);
        let roots: Vec<_> = (0..100u8)
            .map(|n| node(&[shared.cid, block(&[n]).cid]))
            .collect();
        repo.put(&[&roots[..], &[leaf.clone(), cached.clone(), shared]].concat())
            .unwrap();
        let table = Table::new(&repo);
        let n_links: u64 = roots
            .iter()
            .map(|root| table.add_dag(&repo, root.cid).unwrap())
            .sum();
        assert_eq!(n_links, 2 + 2 * 100, "the shared node is read once");
        assert!(
            roots
                .iter()
                .all(|root| is_below(&table, &leaf.cid, &root.cid))
        );
        assert!(is_below(&table, &block(&[1]).cid, &roots[1].cid));
        assert!(!is_below(&table, &block(&[1]).cid, &roots[0].cid));
        assert!(!is_below(&table, &cached.cid, &roots[0].cid));
    }

    #[tokio::test]
    async fn index_covers_earlier_and_later_recursive_pins() {
        let (_dir, repo) = repo();
        let index = Arc::<ParentIndex>::default();
        let pin = |data: &[u8], kind| {
            let leaf = block(data);
            let root = node(&[block(data).cid]);
            repo.put(&[leaf.clone(), root.clone()]).unwrap();
            repo.pins()
                .set(
                    root.cid,
                    Pin {
                        kind,
                        name: String::new(),
                    },
                )
                .unwrap();
            (leaf.cid, root.cid)
        };
        let has = async |(leaf, root)| {
            index
                .current()
                .await
                .is_some_and(|table| is_below(&table, &leaf, &root))
        };
        let earlier = pin(b"earlier", PinKind::Recursive);
        let direct = pin(b"direct", PinKind::Direct);
        let tasks = base::task::Tasks::new();
        tasks.spawn_until_stopped("index", Arc::clone(&index).run(repo.clone(), false));
        let indexed = async {
            while !has(earlier).await {}
            let later = pin(b"later", PinKind::Recursive);
            while !has(later).await {}
        };
        tokio::time::timeout(Duration::from_secs(60), indexed)
            .await
            .unwrap();
        assert!(!has(direct).await);
    }

    fn queued(queue: &mut broadcast::Receiver<Cid>) -> NewPins {
        let mut pins = NewPins::Known(Vec::new());
        pins.append_queued(queue);
        pins
    }

    #[test]
    fn missed_pins_cause_a_full_scan() {
        let (sender, mut receiver) = broadcast::channel(2);
        let cid = block(b"a").cid;
        sender.send(cid).unwrap();
        assert_eq!(queued(&mut receiver), NewPins::Known(vec![cid]));
        (0..3).for_each(|_| assert!(sender.send(cid).is_ok()));
        assert_eq!(queued(&mut receiver), NewPins::Unknown);
    }
}
