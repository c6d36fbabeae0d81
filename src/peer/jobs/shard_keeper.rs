//! Makes the parts of sharded pins follow from their roots, after partitions, kills and the writes
//! of other implementations. A root gets its missing parts back, its shards get its replication
//! factors, and parts without a root are released.
//!
//! A root and its parts are separate writes, which arrive one by one and in any order. So the
//! keeper acts only on what it has found in two consecutive passes, and only while its pinset is
//! current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Party, PartyKind, Pin, PinType, PinTypes};
use custody::Intent;
use futures::TryStreamExt as _;
use ipld::adder::leaf_pin;
use members::{PinsetSync, PinsetUse};
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use store::{Kv, kv};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::handles::Handles;
use crate::pins::parts;
use crate::pins::sharded::{Layout, is_leaf_pin};
use crate::uploads::running::RunningUploads;
use crate::writes::{Change, PinWriter, Request, UPLOAD_LIFETIME};

/// The shortest pause between two passes.
const MIN_PAUSE: Duration = Duration::from_secs(3);

/// The pauses between passes while nothing changes.
const PASS_BACKOFF: Policy = Policy::new(MIN_PAUSE, Duration::from_secs(600));

/// A pass is followed by a pause of at least this multiple of the time that it took.
const IDLE_FACTOR: u32 = 10;

/// How long a part must look too old for a running upload before it is released. By then the pings
/// have shown whether a clock is wrong.
const CLOCK_CHECK_TIME: Duration = Duration::from_mins(10);

/// How long the number of a root's weak shards must stay the same before they are raised. An edit
/// that lowers the factors writes the shards first, and must not be undone.
const EDIT_SETTLE_TIME: Duration = Duration::from_secs(30);

/// What one pass has found.
#[derive(Default)]
struct Findings {
    /// The parts that a root needs and the pinset lacks.
    missing: BTreeSet<Cid>,
    /// The parts that no root needs any more.
    abandoned: BTreeSet<Cid>,
    /// The parts without a root that look too old for a running upload, and since when they do.
    old_since: BTreeMap<Cid, Instant>,
    /// The roots whose list of shards cannot be read.
    unreadable: BTreeSet<Cid>,
    /// For each root, how many shards ask for fewer replicas than it does, and since when.
    weak: BTreeMap<Cid, (usize, Instant)>,
    /// The leaves of the roots' cluster DAGs, which earlier releases have pinned as shards.
    leaves: BTreeSet<Cid>,
    /// Whether anything may change without a write, such as a root that cannot be read yet.
    is_waiting: bool,
}

impl Findings {
    /// Returns whether another pass is needed even if the pinset does not change.
    fn needs_another_pass(&self) -> bool {
        self.is_waiting || !self.missing.is_empty() || !self.abandoned.is_empty()
    }
}

/// Restores and releases the parts of sharded pins, and knows which roots are broken.
pub(crate) struct ShardKeeper {
    may_write: bool,
    consensus: Arc<dyn Consensus>,
    sync: Arc<PinsetSync>,
    placement: Placement,
    db: Arc<dyn Kv>,
    writer: Arc<PinWriter>,
    uploads: Arc<RunningUploads>,
    /// Whether the pinset may have sharded pins. If not, an unpin needs no pass.
    has_sharded_pins: AtomicBool,
    /// The roots whose shards are not known to contain their DAG. The lock is never held across an
    /// await.
    broken: Mutex<BTreeSet<Cid>>,
    /// The sharded pins of the last pass. The lock is never held across an await.
    roots: Mutex<BTreeSet<Cid>>,
    changed: Notify,
}

impl ShardKeeper {
    pub(crate) fn start(
        handles: &Handles,
        db: Arc<dyn Kv>,
        writer: &Arc<PinWriter>,
        uploads: &Arc<RunningUploads>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            may_write: !handles.config.follower_mode,
            consensus: Arc::clone(&handles.consensus),
            sync: Arc::clone(&handles.sync),
            placement: handles.placement.clone(),
            db,
            writer: Arc::clone(writer),
            uploads: Arc::clone(uploads),
            has_sharded_pins: AtomicBool::new(true),
            broken: Mutex::default(),
            roots: Mutex::default(),
            changed: Notify::new(),
        });

        handles
            .tasks
            .spawn_until_stopped("shard keeper", Arc::clone(&this).run());
        this
    }

    /// Records that any member has written a pin. `None` means that many pins may have changed.
    pub(crate) fn on_pinned(&self, pin: Option<&Pin>) {
        let is_relevant = pin.is_none_or(|pin| {
            pin.pin_type != PinType::Data || self.roots.lock().contains(&pin.cid)
        });
        if is_relevant {
            self.has_sharded_pins.store(true, Ordering::SeqCst);
            self.changed.notify_one();
        }
    }

    /// Records that any member has removed a pin.
    pub(crate) fn on_unpinned(&self, cid: &Cid) {
        self.broken.lock().remove(cid);
        if self.has_sharded_pins.load(Ordering::SeqCst) {
            self.changed.notify_one();
        }
    }

    /// Returns the sharded pins that lack a part or their root block, or have lacked a part and
    /// have no replica yet.
    pub(crate) fn broken_roots(&self) -> Vec<Cid> {
        self.broken.lock().iter().copied().collect()
    }

    async fn run(self: Arc<Self>) {
        let mut before = Findings::default();
        let mut backoff = PASS_BACKOFF.start();
        sleep(MIN_PAUSE).await;

        loop {
            let began = Instant::now();
            before = self.pass(&before).await.unwrap_or_else(|cause| {
                warn!(target: "cluster", "checking the parts of sharded pins: {cause}");
                Findings {
                    is_waiting: true,
                    ..Findings::default()
                }
            });

            // Most of a slow pass is spent waiting for daemons, so the pause has a limit.
            sleep((began.elapsed() * IDLE_FACTOR).clamp(MIN_PAUSE, MIN_PAUSE * IDLE_FACTOR)).await;

            if before.needs_another_pass() {
                let rest_of_pause = backoff.next_delay() - MIN_PAUSE;
                if timeout(rest_of_pause, self.changed.notified())
                    .await
                    .is_ok()
                {
                    backoff.reset();
                }
            } else {
                self.changed.notified().await;
                backoff.reset();
            }
        }
    }

    async fn pass(&self, before: &Findings) -> Result<Findings> {
        self.has_sharded_pins.store(false, Ordering::SeqCst);
        let types =
            PinTypes(PinType::Meta.bit() | PinType::ClusterDag.bit() | PinType::Shard.bit());
        let mut pins = self
            .consensus
            .pinset()
            .of_types(types)
            .map_err(Error::internal);

        let mut roots = Vec::new();
        let mut unused = BTreeSet::new();
        while let Some(pin) = pins.try_next().await? {
            self.has_sharded_pins.store(true, Ordering::SeqCst);
            if pin.pin_type == PinType::Meta {
                roots.push(pin.cid);
            } else {
                unused.insert(pin.cid);
            }
        }
        self.broken.lock().retain(|cid| roots.contains(cid));
        *self.roots.lock() = roots.iter().copied().collect();

        let mut found = Findings::default();
        for root in roots {
            let Some(root) = self.writer.reader.get_local(&root)? else {
                continue;
            };

            let Ok(layout) = self.writer.shards.layout_of(&root).await else {
                found.unreadable.insert(root.cid);
                let index = root.reference.into_iter().collect();
                self.complete(&root, index, before, &mut found).await?;
                continue;
            };

            let parts = layout.parts();
            for cid in &parts {
                unused.remove(cid);
            }
            self.store_leaves(&layout, &mut found).await?;
            self.complete(&root, parts, before, &mut found).await?;
            self.raise_factors(&root, before, &mut found).await?;
        }

        // A root that cannot be read may need any shard.
        let are_all_read = found.unreadable.is_empty();
        found.is_waiting |= !are_all_read;
        if are_all_read && self.may_write {
            self.release(&unused, before, &mut found).await?;
        }
        Ok(found)
    }

    async fn may_act(&self) -> bool {
        self.may_write && self.sync.require(PinsetUse::Maintain).await.is_ok()
    }

    /// Gives the local daemon the leaves of a cluster DAG, unless each has a replica.
    async fn store_leaves(&self, layout: &Layout, found: &mut Findings) -> Result<()> {
        found.leaves.extend(&layout.leaves);
        for leaf in &layout.leaves {
            if self.is_stored(&leaf_pin(leaf).cid).await? {
                continue;
            }

            found.is_waiting = true;
            if let Err(cause) = self.writer.shards.store_nodes(layout).await {
                warn!(target: "cluster", "storing the list of shards {leaf}: {cause}");
            }
            break;
        }
        Ok(())
    }

    async fn is_stored(&self, cid: &Cid) -> Result<bool> {
        match self.writer.reader.get_local(cid)? {
            Some(pin) => Ok(self.writer.replicas.is_stored(&pin).await),
            None => Ok(false),
        }
    }

    /// Raises the factors of the shards that ask for fewer replicas than their root.
    async fn raise_factors(
        &self,
        root: &Pin,
        before: &Findings,
        found: &mut Findings,
    ) -> Result<()> {
        let n_weak = parts::count_weak(&self.writer, root).await?;
        if n_weak == 0 {
            return Ok(());
        }

        let since = match before.weak.get(&root.cid) {
            Some((n_before, since)) if *n_before == n_weak => *since,
            _ => Instant::now(),
        };
        found.weak.insert(root.cid, (n_weak, since));
        found.is_waiting = true;
        if since.elapsed() < EDIT_SETTLE_TIME || !self.may_act().await {
            return Ok(());
        }

        if let Some(root) = self.writer.reader.get_fresh(&root.cid).await?
            && root.pin_type == PinType::Meta
        {
            info!(target: "cluster", "raising the factors of {n_weak} shards of {}", root.cid);
            parts::raise(&self.writer, &root).await?;
        }
        Ok(())
    }

    /// Returns whether the shards of a root stay unknown although its cluster DAG has a replica, so
    /// that no other pin may show the fault.
    async fn lacks_list(&self, root: &Pin, before: &Findings, found: &Findings) -> Result<bool> {
        let stays_unreadable =
            before.unreadable.contains(&root.cid) && found.unreadable.contains(&root.cid);
        match root.reference {
            Some(index) if stays_unreadable => self.is_stored(&index).await,
            _ => Ok(false),
        }
    }

    /// Gives a root its missing parts back, and records whether it is broken.
    async fn complete(
        &self,
        root: &Pin,
        mut parts: Vec<Cid>,
        before: &Findings,
        found: &mut Findings,
    ) -> Result<()> {
        let PinWriter {
            reader,
            shards,
            replicas,
            ..
        } = &*self.writer;
        parts.retain(|cid| matches!(reader.get_local(cid), Ok(None)));
        found.missing.extend(&parts);

        let was_broken = self.broken.lock().contains(&root.cid);
        // The leaves can be made again from the list of shards.
        let has_all_parts = parts.iter().all(is_leaf_pin);
        let has_root = if has_all_parts && !found.unreadable.contains(&root.cid) {
            shards.contain_root(root).await.ok()
        } else {
            None
        };

        let is_broken = !has_all_parts
            || self.lacks_list(root, before, found).await?
            || has_root == Some(false)
            || was_broken && !replicas.is_stored(root).await;
        found.is_waiting |= has_root.is_none() || is_broken && has_root == Some(true);
        if is_broken {
            self.broken.lock().insert(root.cid);
        } else {
            self.broken.lock().remove(&root.cid);
        }

        parts.retain(|cid| before.missing.contains(cid));
        if parts.is_empty() || !self.may_act().await || reader.get_fresh(&root.cid).await?.is_none()
        {
            return Ok(());
        }

        info!(
            target: "cluster",
            "restoring {} parts of the sharded pin {}",
            parts.len(),
            root.cid
        );
        parts::keep(&self.writer, root, parts).await?;
        Ok(())
    }

    /// Releases those of the `unused` parts that are known to be abandoned. Any other may belong to
    /// an upload of a Go peer or to a restore, which write the root last and make no claims.
    async fn release(
        &self,
        unused: &BTreeSet<Cid>,
        before: &Findings,
        found: &mut Findings,
    ) -> Result<()> {
        let reader = &self.writer.reader;
        let now = self.placement.slowest_clock();
        let ended_at = self.roots_ended_at(unused).await?;
        let mut has_all_roots = None;

        for cid in unused {
            let Some(part) = reader.get_local(cid)? else {
                continue;
            };

            let killed = self.killed_uploads(&part);
            let ended_at = match ended_at.get(cid) {
                Some(at) => Some(*at),
                None => self.removed_at(*cid).await?,
            };
            let mut is_abandoned = !killed.is_empty() || found.leaves.contains(cid);
            if now >= part.timestamp.add(UPLOAD_LIFETIME) {
                let since = before.old_since.get(cid).copied();
                let since = since.unwrap_or_else(Instant::now);
                found.old_since.insert(*cid, since);
                if since.elapsed() >= CLOCK_CHECK_TIME && has_all_roots.is_none() {
                    has_all_roots = Some(self.has_all_roots().await);
                }
                is_abandoned |= since.elapsed() >= CLOCK_CHECK_TIME && has_all_roots == Some(true);
            }
            is_abandoned |= ended_at.is_some_and(|at| at >= part.timestamp);
            if !is_abandoned {
                found.is_waiting = true;
                continue;
            }

            found.abandoned.insert(*cid);
            if before.abandoned.contains(cid) && self.may_act().await {
                for party in killed {
                    self.writer
                        .apply(Request::new(*cid, party, Change::Release))
                        .await?;
                }
            }
        }

        let due = found.abandoned.intersection(&before.abandoned);
        self.remove_parts(due.copied().collect()).await
    }

    /// Returns whether no member has a root that this peer lacks. One that was cut off just before
    /// the end of an upload may have acknowledged it.
    async fn has_all_roots(&self) -> bool {
        let membership = self.placement.membership();
        let writers = membership.possible_writers();
        !membership.is_isolated() && self.sync.require_changes_of(&writers).await.is_ok()
    }

    /// Returns the uploads that claim a part and were killed before they ended.
    fn killed_uploads(&self, part: &Pin) -> Vec<Party> {
        let parties = part.claims().into_iter().map(|claim| claim.party);
        parties
            .filter(|party| party.kind() == PartyKind::Upload && self.uploads.was_killed(party))
            .collect()
    }

    /// Unpins abandoned parts, if this peer may act now.
    async fn remove_parts(&self, mut due: Vec<Cid>) -> Result<()> {
        if due.is_empty() || !self.may_act().await {
            return Ok(());
        }

        // A cluster DAG goes last, because it tells whose parts the others are.
        let reader = &self.writer.reader;
        due.sort_by_cached_key(
            |cid| matches!(reader.get_local(cid), Ok(Some(pin)) if pin.max_depth == 0),
        );
        info!(
            target: "cluster",
            "releasing up to {} parts that no sharded pin lists",
            due.len()
        );
        parts::remove_unused(&self.writer, due).await
    }

    /// Maps the cluster DAGs among `unused`, and their shards, to the time at which their root
    /// stopped needing them, if that is known.
    async fn roots_ended_at(&self, unused: &BTreeSet<Cid>) -> Result<BTreeMap<Cid, Time>> {
        let mut ended_at = BTreeMap::new();
        for cid in unused {
            let index = match self.writer.reader.get_local(cid)? {
                Some(pin) if pin.pin_type == PinType::ClusterDag => pin,
                _ => continue,
            };

            let Some(at) = self.root_ended_at(&index).await? else {
                continue;
            };
            let parts = match self.writer.shards.layout(*cid).await {
                Ok(layout) => layout.parts(),
                Err(_) if !self.has_shard_among(unused)? => vec![*cid],
                Err(_) => self.lost_shards_of(&index, unused).await?,
            };
            ended_at.extend(parts.into_iter().map(|part| (part, at)));
        }
        Ok(ended_at)
    }

    fn has_shard_among(&self, parts: &BTreeSet<Cid>) -> Result<bool> {
        for cid in parts {
            let part = self.writer.reader.get_local(cid)?;
            if part.is_some_and(|part| part.pin_type == PinType::Shard) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns those of the `unused` shards that have no replica, and are not newer than a
    /// cluster DAG that cannot be read. Nobody could unpin them, and a drain would wait for them.
    /// A shard with a replica stays, because it may belong to another upload.
    async fn lost_shards_of(&self, index: &Pin, unused: &BTreeSet<Cid>) -> Result<Vec<Cid>> {
        let mut lost = Vec::new();
        for cid in unused {
            if let Some(shard) = self.writer.reader.get_local(cid)?
                && shard.pin_type == PinType::Shard
                && shard.timestamp <= index.timestamp
                && !self.writer.replicas.is_stored(&shard).await
            {
                lost.push(*cid);
            }
        }
        Ok(lost)
    }

    /// Returns when the root of a cluster DAG stopped needing it, if that is known. A pin that has
    /// replaced a sharded one needs its shards as a source until it is stored.
    async fn root_ended_at(&self, index: &Pin) -> Result<Option<Time>> {
        let Some(cid) = index.reference else {
            return Ok(None);
        };
        let Some(root) = self.writer.reader.get_local(&cid)? else {
            return self.removed_at(cid).await;
        };

        let is_stored = root.timestamp >= index.timestamp
            && self
                .writer
                .replicas
                .suffice(&root, Intent::Supersede, None)
                .await;
        Ok(is_stored.then_some(root.timestamp))
    }

    async fn removed_at(&self, cid: Cid) -> Result<Option<Time>> {
        let db = Arc::clone(&self.db);
        let record = base::task::spawn_blocking(move || {
            kv::read(&*db, |view| state::removed::get(view, &cid))
        });
        let record = record
            .await
            .map_err(Error::internal)?
            .map_err(Error::internal)?;
        Ok(record.map(|record| record.removed_at))
    }
}
