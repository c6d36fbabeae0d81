//! Temporary pins ("keepers") in the daemon, which protect blocks until their cluster pins take over.
//!
//! Each is recorded in the database before it is pinned, so that a peer that was killed finds it again. It is in use
//! while its [`Kept`] lives. After that it is checked from time to time, and removed once nothing depends on its blocks.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_compat::types::{Block, Cid};
use parking_lot::{Mutex, MutexGuard};
use store::{Kv, Table};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use super::hold::Hold;
use super::{Client, Error};

/// Key prefix in [`Table::Meta`], followed by the root of a keeper. The value lists the CIDs that it waits for: cluster
/// pins, or another keeper. If the list starts with the keeper's own root, another peer submits those pins.
const ROW: &[u8] = store::meta::TEMP_PIN_PREFIX;

/// How long submitted pins may take to get into the pinset, which takes them in batches.
const SUBMITTED_FOR: Duration = Duration::from_secs(3600);

/// How long the pins of blocks from another peer may take to arrive.
const REMOTE_PINS_TIMEOUT: Duration = Duration::from_secs(600);

/// How long the other pins of an upload may take to arrive after one of them has.
const NEXT_PIN_TIMEOUT: Duration = Duration::from_secs(1);

/// First and longest pause between two checks of a keeper without an event.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The response of a cluster's proxy to an unpin of something that only its daemon pins.
const NOT_IN_PINSET: &str = cluster_compat::api::PIN_NOT_FOUND;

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
    /// Until when its pins may be on their way to the pinset.
    expected_until: Option<Instant>,
    /// When it is checked next without an event, and the pause after that.
    check_at: Instant,
    pause: Duration,
    /// The daemon got the request to pin it and has not answered, so it may do so after the unpin.
    may_come: bool,
}

impl Keeper {
    fn new(pins: Vec<Cid>, state: State, is_remote: bool) -> Self {
        let now = Instant::now();
        let expected_until = is_remote.then(|| now + REMOTE_PINS_TIMEOUT);
        Self {
            pins,
            state,
            expected_until,
            check_at: now,
            pause: FIRST_PAUSE,
            may_come: state == State::Used,
        }
    }
}

/// The cluster pins that a keeper waits for.
#[derive(Debug, Clone, Copy, Default)]
pub struct AwaitedPins<'a> {
    /// Their CIDs.
    pub cids: &'a [Cid],
    /// Whether another peer submits them. They are then expected for ten minutes, also after a restart.
    pub is_remote: bool,
}

impl AwaitedPins<'_> {
    fn last(&self) -> &[Cid] {
        &self.cids[self.cids.len().saturating_sub(MAX_PINS)..]
    }

    fn to_row(self, root: &Cid) -> Vec<u8> {
        self.is_remote.then_some(root).into_iter().chain(self.last()).flat_map(Cid::to_bytes).collect()
    }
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
            keeper.expected_until = Some(Instant::now() + SUBMITTED_FOR);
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
            keeper.expected_until = keeper.expected_until.map(|_| Instant::now() + NEXT_PIN_TIMEOUT);
            keeper.pause = FIRST_PAUSE;
            if keeper.state == State::Waiting {
                keeper.state = State::Due;
                self.due.notify_one();
            }
        }
    }

    /// Writes the rows of some keepers in one transaction. `None` removes a row.
    async fn write(&self, values: Vec<(Cid, Option<Vec<u8>>)>) -> Result<(), Error> {
        let Some(journal) = self.journal.get().cloned() else { return Ok(()) };
        let written = tokio::task::spawn_blocking(move || {
            store::kv::write(&*journal, |rows| {
                values.iter().try_for_each(|(root, value)| {
                    let key = [ROW, &root.to_bytes()].concat();
                    match value {
                        Some(value) => rows.put(Table::Meta, &key, value),
                        None => rows.delete(Table::Meta, &key).map(drop),
                    }
                })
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
            let (root, mut pins) = read_row(&key, &value).map_err(|cause| store::Error::Damaged {
                table: Table::Meta.name(),
                message: format!("a keeper: {cause}"),
            })?;
            let is_remote = pins.first() == Some(&root);
            pins.retain(|pin| *pin != root);
            keepers.lock().insert(root, Keeper::new(pins, State::Due, is_remote));
        }
        let _ = keepers.journal.set(journal);
        keepers.due.notify_one();
        Ok(())
    }

    /// Resolves when a keeper is to be checked.
    pub async fn keeper_due(&self) {
        let keepers = &self.inner.keepers;
        let check_at = |keeper: &Keeper| (keeper.state == State::Waiting).then_some(keeper.check_at);
        let next_at = keepers.lock().values().filter_map(check_at).min();
        match next_at {
            Some(at) => drop(tokio::time::timeout_at(at, keepers.due.notified()).await),
            None => keepers.due.notified().await,
        }
    }

    /// The keepers that are to be checked now. With `all`, every keeper that is not in use.
    pub fn take_due_keepers(&self, all: bool) -> Vec<DueKeeper> {
        let (mut due, now) = (Vec::new(), Instant::now());
        for (root, keeper) in self.inner.keepers.lock().iter_mut() {
            if keeper.state == State::Due || keeper.state == State::Waiting && (all || keeper.check_at <= now)
            {
                keeper.state = State::Waiting;
                keeper.check_at = now + keeper.pause;
                keeper.pause = MAX_PAUSE.min(keeper.pause * 2);
                let is_submitted = keeper.expected_until.is_some_and(|until| now < until);
                due.push(DueKeeper { root: *root, pins: keeper.pins.clone(), is_submitted });
            }
        }
        due
    }

    /// Whether a pin of the daemon only keeps blocks until their own pins have come.
    pub fn is_keeper(&self, cid: &Cid) -> bool {
        self.inner.keepers.lock().contains_key(cid)
    }

    /// The content of `pin` is safe without a keeper.
    pub fn on_replicated(&self, pin: &Cid) {
        self.inner.keepers.on_pinned(pin);
    }

    /// `pin` is not wanted any more, or never will be: the pinset decides whether keepers wait for it.
    pub fn on_unpinned(&self, pin: &Cid) {
        self.inner.keepers.change(pin, |_| {});
    }

    /// Makes the keepers of one upload wait for its pins. The last keeper waits for the pins, and the earlier ones for
    /// that keeper, so that a long list of pins is stored once.
    pub async fn assign_keepers(
        &self,
        earlier: &[Kept],
        last: &Kept,
        pins: AwaitedPins<'_>,
    ) -> Result<(), Error> {
        let keepers = &self.inner.keepers;
        let mut rows: Vec<_> = earlier.iter().map(|kept| (kept.root, Some(last.root.to_bytes()))).collect();
        rows.push((last.root, Some(pins.to_row(&last.root))));
        keepers.write(rows).await?;
        let mut by_root = keepers.lock();
        for kept in earlier {
            by_root.entry(kept.root).and_modify(|keeper| keeper.pins = vec![last.root]);
        }
        let assigned = Keeper::new(pins.last().to_vec(), State::Used, pins.is_remote);
        by_root.insert(last.root, Keeper { may_come: false, ..assigned });
        Ok(())
    }

    /// Unpins a keeper. One that stays is looked at again.
    pub async fn dismiss_keeper(&self, root: &Cid) {
        let keepers = &self.inner.keepers;
        let mut gone = self.remove_pin(root).await;
        if matches!(&gone, Err(Error::Daemon { message, .. }) if message == NOT_IN_PINSET) {
            // The daemon is another cluster, which passed `dag/import` through and unpins only its own pins.
            gone = async { self.pin_offline(root, -1).await.and(self.remove_pin(root).await) }.await;
        }
        if gone.is_ok() {
            if let Some(keeper) = keepers.lock().get_mut(root)
                && std::mem::take(&mut keeper.may_come)
            {
                return;
            }
            gone = keepers.write(vec![(*root, None)]).await;
        }
        match gone {
            Ok(()) => {
                keepers.lock().remove(root);
                keepers.change(root, |_| {});
            }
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
        self.keep_for(keeper, AwaitedPins { cids: pins, is_remote: false }, n_bytes).await
    }

    /// As [`Hold::keep_until`], for pins that another peer may submit.
    pub async fn keep_for(
        self,
        keeper: Vec<Block>,
        pins: AwaitedPins<'_>,
        n_bytes: u64,
    ) -> Result<Kept, Error> {
        let root = keeper.first().ok_or(Error::NoBlocks)?.cid;
        let client = self.client.clone();
        let keepers = &client.inner.keepers;
        keepers.write(vec![(root, Some(pins.to_row(&root)))]).await?;
        keepers.lock().insert(root, Keeper::new(pins.last().to_vec(), State::Used, pins.is_remote));
        let kept = Kept { client: client.clone(), root };
        self.finish(&[root], &keeper, n_bytes).await?;
        if let Some(keeper) = keepers.lock().get_mut(&root) {
            keeper.may_come = false;
        }
        Ok(kept)
    }
}
