//! Keepers in the daemon: pinned nodes above blocks whose own pins have yet to come.
//!
//! Each is written down before it is pinned, so that a peer that was killed finds it again. It is used while its
//! [`Kept`] lives; after that its owner looks at it, and dismisses it once nothing waits for its blocks.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_compat::types::{Block, Cid};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use super::hold::Hold;
use super::{Client, Error};
use crate::store::{self, Kv, Table};

/// Rows of [`Table::Meta`]: this, then the root of a keeper; the value is the pins that it stands in for.
const ROW: &[u8] = b"keeper/";

/// How long submitted pins may take to get into the pinset, which takes them in batches.
const SUBMITTED_FOR: Duration = Duration::from_secs(3600);

/// Most pins that a keeper waits for: the last ones, where there are more.
const MAX_PINS: usize = 4096;

/// All keepers, by their roots.
#[derive(Default)]
pub(super) struct Keepers {
    /// Never held over an await.
    by_root: Mutex<HashMap<Cid, Keeper>>,
    journal: OnceLock<Arc<dyn Kv>>,
    /// Some are to be looked at.
    due: Notify,
}

struct Keeper {
    /// What the daemon has yet to pin.
    pins: Vec<Cid>,
    state: State,
    /// When its pins were submitted; a moment later they are in the pinset.
    submitted_at: Option<Instant>,
    /// The daemon got the request to pin it and has not answered, so it may do so after the unpin.
    may_come: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Used,
    /// To be looked at now.
    Due,
    /// To be looked at when the daemon has one of its pins, or now and then.
    Waiting,
}

/// A keeper to look at.
pub struct DueKeeper {
    /// What is pinned.
    pub root: Cid,
    /// What it stands in for.
    pub pins: Vec<Cid>,
    /// Whether its pins may be on their way to the pinset.
    pub is_submitted: bool,
}

/// Keeps a keeper in use.
pub struct Kept {
    client: Client,
    root: Cid,
}

impl Kept {
    /// The root of the keeper.
    pub fn root(&self) -> &Cid {
        &self.root
    }

    /// Its pins were submitted; the pinset may have them later.
    pub fn submitted(self) {
        if let Some(keeper) = self.client.inner.keepers.lock().get_mut(&self.root) {
            keeper.submitted_at = Some(Instant::now());
        }
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        let keepers = &self.client.inner.keepers;
        if let Some(keeper) = keepers.lock().get_mut(&self.root) {
            keeper.state = State::Due;
        }
        keepers.due.notify_one();
    }
}

impl Keepers {
    fn lock(&self) -> MutexGuard<'_, HashMap<Cid, Keeper>> {
        self.by_root.lock()
    }

    /// The daemon has `pin` now.
    pub(super) fn on_pinned(&self, pin: &Cid) {
        self.change(pin, |keeper| keeper.pins.retain(|awaited| awaited != pin));
    }

    fn change(&self, pin: &Cid, change: impl Fn(&mut Keeper)) {
        for keeper in self.lock().values_mut().filter(|keeper| keeper.pins.contains(pin)) {
            change(keeper);
            if keeper.state == State::Waiting {
                keeper.state = State::Due;
                self.due.notify_one();
            }
        }
    }

    /// Writes the row of a keeper, or removes it.
    async fn write(&self, root: Cid, pins: Option<&[Cid]>) -> Result<(), Error> {
        let Some(journal) = self.journal.get().cloned() else { return Ok(()) };
        let key = [ROW, &root.to_bytes()].concat();
        let value = pins.map(|pins| pins.iter().flat_map(Cid::to_bytes).collect::<Vec<u8>>());
        let written = tokio::task::spawn_blocking(move || {
            store::kv::write(&*journal, |rows| match value {
                Some(pins) => rows.put(Table::Meta, &key, &pins),
                None => rows.delete(Table::Meta, &key).map(drop),
            })
        });
        let written = written.await.map_err(|cause| Error::Journal(cause.to_string()))?;
        written.map_err(|cause: store::Error| Error::Journal(cause.to_string()))
    }
}

/// Key and value.
type Row = (Vec<u8>, Vec<u8>);

/// The rows of all keepers in a database.
pub fn keeper_rows(journal: &dyn Kv) -> Result<Vec<Row>, store::Error> {
    let mut rows = Vec::new();
    store::kv::read(journal, |view| {
        view.scan(Table::Meta, ROW, None, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
    })?;
    Ok(rows)
}

/// Reads the row of a keeper.
fn read_row(key: &[u8], mut pins: &[u8]) -> Result<(Cid, Vec<Cid>), cid::Error> {
    let root = Cid::try_from(key.strip_prefix(ROW).unwrap_or(key))?;
    let mut found = Vec::new();
    while !pins.is_empty() {
        found.push(Cid::read_bytes(&mut pins)?);
    }
    Ok((root, found))
}

impl Client {
    /// Writes keepers down in `journal` from now on, and takes over those that are there. Blocks; called once.
    pub fn open_keepers(&self, journal: Arc<dyn Kv>) -> Result<(), store::Error> {
        let keepers = &self.inner.keepers;
        for (key, value) in keeper_rows(&*journal)? {
            let (root, pins) = read_row(&key, &value).map_err(|cause| store::Error::Damaged {
                table: Table::Meta.name(),
                message: format!("a keeper: {cause}"),
            })?;
            keepers
                .lock()
                .insert(root, Keeper { pins, state: State::Due, submitted_at: None, may_come: false });
        }
        let _ = keepers.journal.set(journal);
        keepers.due.notify_one();
        Ok(())
    }

    /// Resolves when a keeper is to be looked at.
    pub async fn keeper_due(&self) {
        self.inner.keepers.due.notified().await;
    }

    /// Keepers to look at; with those that wait, if `all`.
    pub fn take_due_keepers(&self, all: bool) -> Vec<DueKeeper> {
        let mut due = Vec::new();
        for (root, keeper) in self.inner.keepers.lock().iter_mut() {
            if keeper.state == State::Due || all && keeper.state == State::Waiting {
                keeper.state = State::Waiting;
                let is_submitted = keeper.submitted_at.is_some_and(|at| at.elapsed() < SUBMITTED_FOR);
                due.push(DueKeeper { root: *root, pins: keeper.pins.clone(), is_submitted });
            }
        }
        due
    }

    /// Whether a pin of the daemon only keeps blocks until their own pins have come.
    pub fn is_keeper(&self, cid: &Cid) -> bool {
        self.inner.keepers.lock().contains_key(cid)
    }

    /// `pin` is not wanted any more, or never will be: the pinset decides whether keepers wait for it.
    pub fn on_unpinned(&self, pin: &Cid) {
        self.inner.keepers.change(pin, |keeper| keeper.submitted_at = None);
    }

    /// Unpins a keeper. One that stays is looked at again.
    pub async fn dismiss_keeper(&self, root: &Cid) {
        let keepers = &self.inner.keepers;
        let mut gone = self.remove_pin(root).await;
        if gone.is_ok() {
            if let Some(keeper) = keepers.lock().get_mut(root)
                && std::mem::take(&mut keeper.may_come)
            {
                return;
            }
            gone = keepers.write(*root, None).await;
        }
        match gone {
            Ok(()) => drop(keepers.lock().remove(root)),
            Err(cause) => {
                warn!(target: "ipfshttp", "{root}, which kept added blocks, stays pinned for now: {cause}")
            }
        }
    }
}

impl Hold {
    /// Pins a keeper, given as its nodes with the root first, and lets the daemon go. The keeper stands in for `pins`. An
    /// error if something below it is missing.
    pub async fn keep_until(self, keeper: Vec<Block>, pins: &[Cid], n_bytes: u64) -> Result<Kept, Error> {
        let root = keeper.first().ok_or(Error::NoBlocks)?.cid;
        let client = self.client.clone();
        let keepers = &client.inner.keepers;
        let pins = &pins[pins.len().saturating_sub(MAX_PINS)..];
        keepers.write(root, Some(pins)).await?;
        let keeper_of =
            Keeper { pins: pins.to_vec(), state: State::Used, submitted_at: None, may_come: true };
        keepers.lock().insert(root, keeper_of);
        let kept = Kept { client: client.clone(), root };
        self.finish(&[root], &keeper, n_bytes).await?;
        if let Some(keeper) = keepers.lock().get_mut(&root) {
            keeper.may_come = false;
        }
        Ok(kept)
    }
}
