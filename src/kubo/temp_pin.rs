//! Temporary pins in the daemon, which protect added blocks from garbage collection until their
//! cluster pins exist.
//!
//! Each temporary pin is recorded in the database before it is created, so that a peer finds it
//! again after a crash. It is in use while its [`TempPinGuard`] is alive. After that it is checked
//! periodically, and removed once nothing depends on its blocks.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_types::backoff::{Backoff, Policy};
use cluster_types::{Block, Cid, PeerId, Pin};
use parking_lot::{Mutex, MutexGuard};
use store::{Kv, Table};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use super::gc_lock::GcLock;
use super::{Client, Error, LocalContent};

/// Key prefix in [`Table::Meta`], followed by the root of a temporary pin. The value lists the CIDs
/// that the temporary pin waits for: cluster pins, or another temporary pin. If the list starts
/// with the root itself, another peer submits those cluster pins. The ID of that peer follows, as a
/// CID. The rows of earlier releases lack it.
const KEY_PREFIX: &[u8] = store::meta::TEMP_PIN_PREFIX;

/// How long submitted pins may take to appear in the pinset, whose writes can be batched.
const SUBMITTED_PINS_TIMEOUT: Duration = Duration::from_secs(3600);

/// How long to wait for the cluster pins of blocks that another peer has sent.
const REMOTE_PINS_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a temporary pin waits for an upload's remaining cluster pins after one of them has
/// appeared.
const NEXT_PIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The pauses between periodic checks of a temporary pin.
const CHECK_BACKOFF: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(30));

/// The error with which a cluster's IPFS proxy rejects an unpin of a CID that is not in its pinset.
const NOT_IN_PINSET: &str = cluster_types::api::PIN_NOT_FOUND;

/// Maximum number of cluster pins that one temporary pin waits for. If more are given, only the
/// last ones are used.
const MAX_PINS: usize = 4096;

/// The registry of all temporary pins.
#[derive(Default)]
pub(super) struct TempPins {
    /// The temporary pins by root CID. The lock is never held across an await.
    by_root: Mutex<HashMap<Cid, TempPin>>,
    db: OnceLock<Arc<dyn Kv>>,
    /// Notified when a temporary pin needs to be checked.
    due: Notify,
}

struct TempPin {
    /// The CIDs that this temporary pin protects and that are not pinned yet.
    pins: Vec<Cid>,
    state: State,
    /// How long this temporary pin keeps waiting for its cluster pins to appear in the pinset, as a
    /// deadline.
    expected_until: Option<Instant>,
    /// Whether it waits for cluster pins that only another peer may know.
    awaits_other_peer: bool,
    /// That peer, if it is known.
    sender: Option<PeerId>,
    /// When to check next whether this temporary pin can be removed.
    check_at: Instant,
    backoff: Backoff,
    /// Whether the request to create the temporary pin got no response. The daemon may then create
    /// the pin late, so the pin must be removed twice.
    is_unconfirmed: bool,
    /// Whether its removal from the daemon has begun.
    is_released: bool,
}

impl TempPin {
    fn new(pins: Vec<Cid>, state: State, is_remote: bool) -> Self {
        let now = Instant::now();
        let expected_until = is_remote.then(|| now + REMOTE_PINS_TIMEOUT);
        Self {
            pins,
            state,
            expected_until,
            awaits_other_peer: is_remote,
            sender: None,
            check_at: now,
            backoff: CHECK_BACKOFF.start(),
            is_unconfirmed: state == State::InUse,
            is_released: false,
        }
    }

    fn in_use(pins: AwaitedPins<'_>) -> Self {
        Self {
            sender: pins.sender,
            ..Self::new(pins.last().to_vec(), State::InUse, pins.sender.is_some())
        }
    }
}

/// The cluster pins that a temporary pin waits for.
#[derive(Debug, Clone, Copy, Default)]
pub struct AwaitedPins<'a> {
    /// The CIDs of the cluster pins that the temporary pin waits for.
    pub cids: &'a [Cid],
    /// The peer that submits the cluster pins, if it is another. The temporary pin then waits at
    /// least ten minutes for them, even across a restart.
    pub sender: Option<PeerId>,
}

impl AwaitedPins<'_> {
    fn last(&self) -> &[Cid] {
        &self.cids[self.cids.len().saturating_sub(MAX_PINS)..]
    }

    fn to_row(self, root: &Cid) -> Vec<u8> {
        let mut row = Vec::new();
        if let Some(sender) = self.sender {
            row.extend(root.to_bytes());
            row.extend(Cid::new_v1(ipld::LIBP2P_KEY, sender.into()).to_bytes());
        }
        for cid in self.last() {
            row.extend(cid.to_bytes());
        }
        row
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    InUse,
    /// The temporary pin needs to be checked now.
    Due,
    /// The temporary pin is checked periodically, and when one of the cluster pins that it waits
    /// for changes.
    Waiting,
}

/// A temporary pin that is due for a check of whether it is still needed.
pub struct DueTempPin {
    /// The CID that is pinned in the daemon.
    pub root: Cid,
    /// The CIDs that the temporary pin still waits for.
    pub pins: Vec<Cid>,
    /// Whether this temporary pin is still waiting for its cluster pins to appear in the pinset.
    pub is_submitted: bool,
}

/// A guard that marks a temporary pin as in use. The pin is not considered for removal until the
/// guard is dropped.
pub struct TempPinGuard {
    client: Client,
    root: Cid,
}

impl TempPinGuard {
    /// Returns the root CID of the temporary pin.
    pub fn root(&self) -> &Cid {
        &self.root
    }

    /// Drops the guard and records that the cluster pins for the protected content were submitted,
    /// so they may appear in the pinset later.
    pub fn submitted(self) {
        if let Some(temp_pin) = self.client.inner.temp_pins.lock().get_mut(&self.root) {
            temp_pin.expected_until = Some(Instant::now() + SUBMITTED_PINS_TIMEOUT);
        }
    }
}

impl Drop for TempPinGuard {
    fn drop(&mut self) {
        let temp_pins = &self.client.inner.temp_pins;
        if let Some(temp_pin) = temp_pins.lock().get_mut(&self.root) {
            temp_pin.state = State::Due;
        }
        temp_pins.due.notify_one();
    }
}

impl TempPins {
    fn lock(&self) -> MutexGuard<'_, HashMap<Cid, TempPin>> {
        self.by_root.lock()
    }

    /// Returns whether the daemon has created a temporary pin, and should still have it.
    fn is_established(&self, root: &Cid) -> bool {
        self.lock()
            .get(root)
            .is_some_and(|temp_pin| !temp_pin.is_unconfirmed && !temp_pin.is_released)
    }

    fn is_released(&self, root: &Cid) -> bool {
        self.lock()
            .get(root)
            .is_none_or(|temp_pin| temp_pin.is_released)
    }

    /// Makes all temporary pins stop waiting for `pin`, whose content no longer needs their
    /// protection.
    pub(super) fn on_pinned(&self, pin: &Cid) {
        self.change(pin, |temp_pin| {
            temp_pin.pins.retain(|awaited| awaited != pin);
            // The sender may be cut off between two roots of its upload.
            temp_pin.awaits_other_peer &= temp_pin.sender.is_some() && !temp_pin.pins.is_empty();
        });
    }

    fn change(&self, pin: &Cid, change: impl Fn(&mut TempPin)) {
        let mut by_root = self.lock();
        let waiting = by_root
            .values_mut()
            .filter(|temp_pin| temp_pin.pins.contains(pin));

        for temp_pin in waiting {
            change(temp_pin);
            if temp_pin.expected_until.is_some() {
                temp_pin.expected_until = Some(Instant::now() + NEXT_PIN_TIMEOUT);
            }

            temp_pin.backoff.reset();
            if temp_pin.state == State::Waiting {
                temp_pin.state = State::Due;
                self.due.notify_one();
            }
        }
    }

    /// Writes the database rows of several temporary pins in one transaction. `None` deletes a row.
    async fn write(&self, values: Vec<(Cid, Option<Vec<u8>>)>) -> Result<(), Error> {
        let Some(db) = self.db.get().cloned() else {
            return Ok(());
        };

        let written = base::task::spawn_blocking(move || {
            store::kv::write(&*db, |rows| {
                values.iter().try_for_each(|(root, value)| {
                    let key = [KEY_PREFIX, &root.to_bytes()].concat();
                    match value {
                        Some(value) => rows.put(Table::Meta, &key, value),
                        None => rows.delete(Table::Meta, &key).map(drop),
                    }
                })
            })
        });

        let written = written
            .await
            .map_err(|cause| Error::Journal(cause.to_string()))?;
        written.map_err(|cause: store::Error| Error::Journal(cause.to_string()))
    }
}

/// The key and value of a database row.
type Row = (Vec<u8>, Vec<u8>);

/// Returns the database rows of all temporary pins.
pub fn temp_pin_rows(db: &dyn Kv) -> Result<Vec<Row>, store::Error> {
    let mut rows = Vec::new();
    store::kv::read(db, |view| {
        view.scan(Table::Meta, KEY_PREFIX, None, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
    })?;
    Ok(rows)
}

/// Decodes a database row into the root of a temporary pin and the CIDs that it waits for.
fn decode_row(key: &[u8], mut pins: &[u8]) -> Result<(Cid, Vec<Cid>), cid::Error> {
    let root = Cid::try_from(key.strip_prefix(KEY_PREFIX).unwrap_or(key))?;
    let mut found = Vec::new();
    while !pins.is_empty() {
        found.push(Cid::read_bytes(&mut pins)?);
    }
    Ok((root, found))
}

/// Removes the ID of the sender from the start of a row's list, if it is there.
fn take_sender(cids: &mut Vec<Cid>) -> Option<PeerId> {
    let first = cids.first().filter(|cid| cid.codec() == ipld::LIBP2P_KEY)?;
    let sender = PeerId::from_multihash(*first.hash()).ok()?;
    cids.remove(0);
    Some(sender)
}

impl Client {
    /// Loads the temporary pins that are recorded in `db`, and records new ones there. Call this
    /// once. Performs blocking I/O.
    pub fn load_temp_pins(&self, db: Arc<dyn Kv>) -> Result<(), store::Error> {
        let temp_pins = &self.inner.temp_pins;
        for (key, value) in temp_pin_rows(&*db)? {
            let (root, mut pins) =
                decode_row(&key, &value).map_err(|cause| store::Error::Damaged {
                    table: Table::Meta.name(),
                    message: format!("a keeper: {cause}"),
                })?;
            let is_remote = pins.first() == Some(&root);
            pins.retain(|pin| *pin != root);

            let mut temp_pin = TempPin::new(pins, State::Due, is_remote);
            if is_remote {
                temp_pin.sender = take_sender(&mut temp_pin.pins);
            }
            temp_pins.lock().insert(root, temp_pin);
        }

        let _ = temp_pins.db.set(db);
        temp_pins.due.notify_one();
        Ok(())
    }

    /// Resolves when a temporary pin is due for a check.
    pub async fn temp_pin_due(&self) {
        let temp_pins = &self.inner.temp_pins;
        let check_at =
            |temp_pin: &TempPin| (temp_pin.state == State::Waiting).then_some(temp_pin.check_at);
        let next_at = temp_pins.lock().values().filter_map(check_at).min();

        match next_at {
            Some(at) => drop(tokio::time::timeout_at(at, temp_pins.due.notified()).await),
            None => temp_pins.due.notified().await,
        }
    }

    /// Returns the temporary pins that are due, and schedules their next check. With `all`, returns
    /// every temporary pin that is not in use.
    pub fn take_due_temp_pins(&self, all: bool) -> Vec<DueTempPin> {
        let mut due = Vec::new();
        let now = Instant::now();

        for (root, temp_pin) in self.inner.temp_pins.lock().iter_mut() {
            let is_due = match temp_pin.state {
                State::InUse => false,
                State::Due => true,
                State::Waiting => all || temp_pin.check_at <= now,
            };
            if !is_due {
                continue;
            }

            temp_pin.state = State::Waiting;
            temp_pin.check_at = now + temp_pin.backoff.next_delay();

            due.push(DueTempPin {
                root: *root,
                pins: temp_pin.pins.clone(),
                is_submitted: temp_pin.expected_until.is_some_and(|until| now < until),
            });
        }

        due
    }

    /// Returns whether a temporary pin has the blocks of another peer's upload, and waits for
    /// cluster pins that only that peer may know.
    pub fn awaits_other_peer(&self, root: &Cid) -> bool {
        let by_root = self.inner.temp_pins.lock();
        by_root.get(root).is_some_and(|it| it.awaits_other_peer)
    }

    /// Returns the peer that has sent the blocks of a temporary pin, if that is recorded.
    #[doc(hidden)]
    pub fn sender_of(&self, root: &Cid) -> Option<PeerId> {
        self.inner.temp_pins.lock().get(root)?.sender
    }

    /// Returns whether `cid` is the root of a temporary pin.
    pub fn is_temp_pin(&self, cid: &Cid) -> bool {
        self.inner.temp_pins.lock().contains_key(cid)
    }

    /// Returns whether a temporary pin protects the content of the cluster pin `cid`.
    pub fn is_awaited(&self, cid: &Cid) -> bool {
        self.inner
            .temp_pins
            .lock()
            .values()
            .any(|temp_pin| temp_pin.pins.contains(cid))
    }

    /// Returns the CIDs that temporary pins wait for.
    pub fn awaited_pins(&self) -> HashSet<Cid> {
        self.inner
            .temp_pins
            .lock()
            .values()
            .flat_map(|temp_pin| temp_pin.pins.iter().copied())
            .collect()
    }

    /// Records that the content of `pin` is replicated, so that temporary pins stop waiting for it.
    pub fn on_replicated(&self, pin: &Cid) {
        self.inner.temp_pins.on_pinned(pin);
    }

    /// Makes the temporary pins that wait for `root` wait for `pin` instead, which has taken its
    /// content.
    #[doc(hidden)]
    pub fn on_absorbed(&self, root: &Cid, pin: Cid) {
        self.inner.temp_pins.change(root, |temp_pin| {
            temp_pin
                .pins
                .retain(|awaited| awaited != root && *awaited != pin);
            temp_pin.pins.push(pin);
        });
    }

    /// Triggers a check of the temporary pins that wait for `pin`, which was unpinned or refused.
    /// The check reads the pinset to decide whether they are still needed.
    pub fn on_unpinned(&self, pin: &Cid) {
        let temp_pins = &self.inner.temp_pins;
        temp_pins.change(pin, |temp_pin| temp_pin.awaits_other_peer = false);
    }

    /// Makes the temporary pins of one upload wait for its cluster pins. The last temporary pin
    /// waits for the cluster pins, and the earlier ones wait for the last, so that a long list of
    /// pins is stored only once.
    pub async fn assign_temp_pins(
        &self,
        earlier: &[TempPinGuard],
        last: &TempPinGuard,
        pins: AwaitedPins<'_>,
    ) -> Result<(), Error> {
        let temp_pins = &self.inner.temp_pins;
        let mut rows: Vec<_> = earlier
            .iter()
            .map(|guard| (guard.root, Some(last.root.to_bytes())))
            .collect();
        rows.push((last.root, Some(pins.to_row(&last.root))));
        temp_pins.write(rows).await?;

        let mut by_root = temp_pins.lock();
        for guard in earlier {
            by_root
                .entry(guard.root)
                .and_modify(|temp_pin| temp_pin.pins = vec![last.root]);
        }
        by_root.insert(
            last.root,
            TempPin {
                is_unconfirmed: false,
                ..TempPin::in_use(pins)
            },
        );
        Ok(())
    }

    /// Pins the temporary pins again that the daemon has lost, if it still has their blocks.
    pub async fn restore_temp_pins(&self) -> Result<(), Error> {
        let temp_pins = &self.inner.temp_pins;
        let roots: Vec<Cid> = temp_pins.lock().keys().copied().collect();

        for root in roots {
            if !temp_pins.is_established(&root) {
                continue;
            }

            let content = self.pin_local(&Pin::new(root)).await?;
            // A concurrent release may have come before the new pin, which would then stay forever.
            if content == LocalContent::Pinned && temp_pins.is_released(&root) {
                self.remove_pin(&root).await?;
            }
        }
        Ok(())
    }

    /// Removes a temporary pin from the daemon and the database. If that fails, the pin is checked
    /// again later.
    pub async fn release_temp_pin(&self, root: &Cid) {
        let temp_pins = &self.inner.temp_pins;
        if let Some(temp_pin) = temp_pins.lock().get_mut(root) {
            temp_pin.is_released = true;
        }

        let mut result = self.remove_pin(root).await;
        if matches!(&result, Err(Error::Daemon { message, .. }) if message == NOT_IN_PINSET) {
            // The daemon is the IPFS proxy of another cluster, which unpins only CIDs in its own
            // pinset. A pin from `dag/import` is not in that pinset, so pin the root there first
            // and then unpin it.
            let pinned = self.pin_offline(root, -1).await;
            let removed = self.remove_pin(root).await;
            result = pinned.and(removed).and(self.after_unpin(root).await);
        }

        if result.is_ok() {
            if let Some(temp_pin) = temp_pins.lock().get_mut(root)
                && std::mem::take(&mut temp_pin.is_unconfirmed)
            {
                return;
            }
            result = temp_pins.write(vec![(*root, None)]).await;
        }

        match result {
            Ok(()) => {
                temp_pins.lock().remove(root);
                temp_pins.change(root, |_| {});
            }
            Err(cause) => {
                warn!(
                    target: "ipfshttp",
                    "{root}, which kept added blocks, stays pinned for now: {cause}"
                );
            }
        }
    }
}

impl GcLock {
    /// Creates a temporary pin that waits for `pins`, and releases the GC lock. `nodes` are the DAG
    /// nodes of the temporary pin, root first. Fails if a linked block is missing.
    pub async fn pin_temporarily(
        self,
        nodes: Vec<Block>,
        pins: &[Cid],
        n_bytes: u64,
    ) -> Result<TempPinGuard, Error> {
        let pins = AwaitedPins {
            cids: pins,
            sender: None,
        };
        self.pin_temporarily_for(nodes, pins, n_bytes).await
    }

    /// Like [`GcLock::pin_temporarily`], but the temporary pin waits for cluster pins that another
    /// peer may submit.
    pub async fn pin_temporarily_for(
        self,
        nodes: Vec<Block>,
        pins: AwaitedPins<'_>,
        n_bytes: u64,
    ) -> Result<TempPinGuard, Error> {
        let root = nodes.first().ok_or(Error::NoBlocks)?.cid;
        let client = self.client.clone();
        let temp_pins = &client.inner.temp_pins;

        temp_pins
            .write(vec![(root, Some(pins.to_row(&root)))])
            .await?;
        temp_pins.lock().insert(root, TempPin::in_use(pins));
        let guard = TempPinGuard {
            client: client.clone(),
            root,
        };

        self.finish(&[root], &nodes, n_bytes).await?;
        if let Some(temp_pin) = temp_pins.lock().get_mut(&root) {
            temp_pin.is_unconfirmed = false;
        }
        Ok(guard)
    }
}
