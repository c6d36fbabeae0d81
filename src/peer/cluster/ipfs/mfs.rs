//! Replicates the MFS of this peer's daemon by pinning its root in the cluster, and restores it on another peer.
//!
//! The previous root stays pinned until the new one is replicated. If the MFS becomes empty without a client's write,
//! the daemon is assumed to have lost its data. The peer then takes a new incarnation number, so that it never releases
//! the root that was pinned before.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::api::{Error, MfsWrite, Result};
use cluster_compat::config;
use cluster_compat::go::query::escape;
use cluster_compat::types::{Cid, Owner, Pin, PinOptions, PinQuery, parse_cid};
use serde::Deserialize;
use store::{Kv, Table, meta};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::daemons::daemon_error;
use crate::cluster::handles::Handles;
use crate::cluster::internal_error;
use crate::cluster::pins::allocate::PinAllocator;
use crate::cluster::pins::reader::PinReader;
use crate::cluster::writes::owners::{PinOwners, mfs_pin_name};
use crate::cluster::writes::writer::Source;
use crate::placement::Placement;

/// The root is pinned once there has been no write for this long, but at the latest after [`MAX_DEBOUNCE`].
const DEBOUNCE: Duration = Duration::from_secs(1);
const MAX_DEBOUNCE: Duration = Duration::from_secs(10);

/// Interval between checks for writes that bypassed the proxy, and the longest backoff while a root is not replicated.
const CHECK_EVERY: Duration = Duration::from_secs(60);
const FIRST_BACKOFF: Duration = Duration::from_millis(50);

/// How long a garbage collection waits for all replicas of the current root, and how long for its first replica.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_REPLICA_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps the MFS root pinned in the cluster.
pub(crate) struct MfsReplicator {
    config: Arc<config::Cluster>,
    db: Arc<dyn Kv>,
    ipfs: kubo::Client,
    placement: Placement,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    owners: Arc<PinOwners>,
    is_started: AtomicBool,
    /// Whether a client has written to MFS since the root was last read.
    has_writes: AtomicBool,
    written: Notify,
    /// Allows one synchronisation at a time.
    turn: Semaphore,
}

/// A link in the output of `files/stat`, `files/ls` or `ls`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    #[serde(default)]
    name: String,
    hash: String,
    /// The number of links of a directory's root block. Only `files/stat` reports it.
    #[serde(default)]
    blocks: u64,
}

/// The output of `files/ls`, or one directory in the output of `ls`.
#[derive(Deserialize)]
struct Directory {
    #[serde(rename = "Entries", alias = "Links")]
    entries: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
struct Listing {
    #[serde(rename = "Objects")]
    directories: Vec<Directory>,
}

impl MfsReplicator {
    pub(crate) fn new(
        handles: &Handles,
        db: Arc<dyn Kv>,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        owners: &Arc<PinOwners>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: Arc::clone(&handles.config),
            db,
            ipfs: handles.ipfs.clone(),
            placement: handles.placement.clone(),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            owners: Arc::clone(owners),
            is_started: AtomicBool::new(false),
            has_writes: AtomicBool::new(false),
            written: Notify::new(),
            turn: Semaphore::new(1),
        })
    }

    /// Starts the replication once `ready` has resolved. A follower cannot pin, so its MFS is not replicated.
    pub(crate) fn start(self: &Arc<Self>, ready: impl Future<Output = ()> + Send + 'static) {
        if self.config.follower_mode || self.is_started.swap(true, Ordering::Relaxed) {
            return;
        }
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("mfs replication", async move {
            ready.await;
            this.run().await;
        });
    }

    async fn run(&self) {
        let mut backoff = FIRST_BACKOFF;
        loop {
            let pause = match self.sync().await {
                Ok(None) => {
                    backoff = FIRST_BACKOFF;
                    CHECK_EVERY
                }
                Ok(Some(_)) => backoff,
                Err(cause) => {
                    warn!(target: "cluster", "the MFS root is not replicated yet: {cause}");
                    backoff = backoff.max(DEBOUNCE);
                    backoff
                }
            };
            backoff = CHECK_EVERY.min(backoff * 2);
            if timeout(pause, self.written.notified()).await.is_ok() {
                let until = Instant::now() + MAX_DEBOUNCE;
                while Instant::now() < until && timeout(DEBOUNCE, self.written.notified()).await.is_ok() {}
                backoff = FIRST_BACKOFF;
            }
        }
    }

    /// Handles a client's write to MFS.
    pub(crate) async fn on_write(&self, write: MfsWrite) {
        match write {
            _ if !self.is_started.load(Ordering::Relaxed) => {}
            // The write would hide that the daemon has lost its data, so check for that first.
            MfsWrite::Starting => {
                if !self.has_writes.load(Ordering::Relaxed)
                    && self.root().await == Ok(None)
                    && let Err(cause) = self.sync().await
                {
                    debug!(target: "cluster", "cannot check the MFS root: {cause}");
                }
            }
            MfsWrite::Finished => {
                self.has_writes.store(true, Ordering::Relaxed);
                self.written.notify_one();
            }
        }
    }

    /// Asks for a check soon, because a user may have removed the pin of the root.
    pub(crate) fn on_unpinned(&self, pin: &Pin) {
        if pin.options.mfs_owners().next().is_some() {
            self.written.notify_one();
        }
    }

    /// Gives recent writes a moment to be replicated before a pin is removed, because MFS may link to its content.
    pub(crate) async fn before_unpin(&self) {
        let until = Instant::now() + REPLICATION_TIMEOUT;
        if self.has_writes.load(Ordering::Relaxed) {
            while matches!(self.sync().await, Ok(Some(_))) && Instant::now() < until {
                sleep(FIRST_BACKOFF).await;
            }
        }
    }

    /// Waits until the current root is replicated. A daemon protects only those blocks of its MFS that it has itself, so
    /// a garbage collection on the other daemons could otherwise remove the rest.
    pub(crate) async fn flush(&self) -> Result<()> {
        let started_at = Instant::now();
        while self.is_started.load(Ordering::Relaxed) {
            match self.sync().await {
                Ok(None) => break,
                Ok(Some(_)) if started_at.elapsed() < REPLICATION_TIMEOUT => sleep(FIRST_BACKOFF).await,
                Ok(Some(pin))
                    if self.n_replicas(&pin).await > 0 || self.ipfs.has_pin(&pin.cid).await == Ok(true) =>
                {
                    break;
                }
                Ok(Some(_)) if started_at.elapsed() < FIRST_REPLICA_TIMEOUT => sleep(DEBOUNCE).await,
                Ok(Some(pin)) => {
                    return Err(Error::internal(format!(
                        "no daemon has all of the MFS root {} yet, so a garbage collection could remove files from \
                         MFS; try again later, or remove unavailable files from MFS",
                        pin.cid
                    )));
                }
                // Pinning also fails if the disks are full, and then a garbage collection is the remedy.
                Err(cause) => {
                    warn!(target: "cluster", "collecting garbage although the MFS root is not replicated: {cause}");
                    break;
                }
            }
        }
        Ok(())
    }

    /// Pins the current root and releases older ones. Returns the root's pin while it has too few replicas.
    async fn sync(&self) -> Result<Option<Pin>> {
        let _turn = self.turn.acquire().await;
        let has_writes = self.has_writes.swap(false, Ordering::Relaxed);
        // If the daemon is down, it may return without its data, so earlier writes no longer explain an empty MFS.
        let root = self.root().await?;
        let synced = self.sync_root(root, has_writes).await;
        self.has_writes.fetch_or(has_writes && synced.is_err(), Ordering::Relaxed);
        synced
    }

    async fn sync_root(&self, root: Option<Cid>, has_writes: bool) -> Result<Option<Pin>> {
        let owner = self.owner(false).await?;
        let query = PinQuery { metadata: [owner.entry()].into(), ..PinQuery::default() };
        let mut older = self.reader.find_pins(query).await?.items;
        older.sort_by_key(|pin| Reverse(pin.timestamp));
        let peername = &self.config.peername;
        if let (None, Some(last)) = (root, older.first())
            && !has_writes
            && !self.is_written_soon().await
        {
            self.owner(true).await?;
            warn!(
                target: "cluster",
                "the daemon's MFS has become empty, so its last root {} stays pinned; to get the files back, run \
                 `ipfs-cluster-ctl ipfs restore-mfs {peername}`",
                last.cid
            );
            return Ok(None);
        }
        let mut current = older.iter().position(|pin| Some(pin.cid) == root).map(|at| older.remove(at));
        let fallback = self.newest_with_replica(&older).await;
        if let (None, Some(root)) = (&current, root) {
            let pin_update = fallback.filter(|pin| pin.is_only_mfs_root()).map(|pin| pin.cid);
            let options = PinOptions { name: mfs_pin_name(peername), pin_update, ..PinOptions::default() };
            current =
                Some(self.owners.pin(Pin::with_options(root, options), &owner, Source::Network, None).await?);
            self.reader.get_fresh(&root).await?;
        }
        let (mut pending, mut kept) = (None, Vec::new());
        if let Some(pin) = current
            && !self.is_replicated(&pin).await
        {
            pending = Some(pin);
            // The newest root with a replica may be only on this peer, so the newest replicated one is kept too.
            kept.extend(fallback.or(older.last()).map(|pin| pin.cid));
            for pin in &older {
                if self.is_replicated(pin).await {
                    kept.push(pin.cid);
                    break;
                }
            }
            kept.extend(older.last().filter(|_| kept.len() < 2).map(|pin| pin.cid));
        }
        for pin in older.iter().filter(|pin| !kept.contains(&pin.cid)) {
            self.owners.release(pin.cid, &owner, None).await?;
        }
        Ok(pending)
    }

    /// Returns whether a client's write is reported now or within a moment. The report follows the daemon's response,
    /// so the effect of a write can be seen before it.
    async fn is_written_soon(&self) -> bool {
        if !self.has_writes.load(Ordering::Relaxed) {
            sleep(DEBOUNCE).await;
        }
        self.has_writes.load(Ordering::Relaxed)
    }

    /// Returns the root of the daemon's MFS, or `None` if it is empty.
    async fn root(&self) -> Result<Option<Cid>> {
        let root: Entry = self.ipfs.call("files/stat?arg=/").await.map_err(internal_error)?;
        (root.blocks > 0).then(|| parse_cid(&root.hash).map_err(Error::internal)).transpose()
    }

    /// Returns the owner of this MFS's pins. With `renews`, it first takes a new incarnation number.
    async fn owner(&self, renews: bool) -> Result<Owner> {
        let daemon = self.ipfs.id().await.map_err(internal_error)?.id;
        let daemon = daemon.ok_or_else(|| Error::internal("the IPFS daemon reports no ID"))?;
        let db = self.db.clone();
        let incarnation = base::task::spawn_blocking(move || {
            let stored = store::kv::read(&*db, |view| {
                let bytes = view.get(Table::Meta, meta::MFS_INCARNATION)?;
                Ok::<_, store::Error>(bytes.and_then(|bytes| bytes.try_into().ok()).map(u32::from_be_bytes))
            })?;
            let number = stored.filter(|_| !renews).unwrap_or_else(rand::random);
            if stored != Some(number) {
                store::kv::write(&*db, |rows| {
                    rows.put(Table::Meta, meta::MFS_INCARNATION, &number.to_be_bytes())
                })?;
            }
            Ok::<_, store::Error>(number)
        });
        let incarnation = incarnation.await.map_err(internal_error)?.map_err(internal_error)?;
        Ok(Owner::Mfs { daemon, incarnation, peername: self.config.peername.clone() })
    }

    async fn n_replicas(&self, pin: &Pin) -> usize {
        self.placement.holders_among(&pin.cid, &self.allocator.possible_holders(pin)).await.pinned.len()
    }

    async fn is_replicated(&self, pin: &Pin) -> bool {
        // For a pin on all peers two replicas suffice, so that one failed daemon does not keep old roots pinned for ever.
        let n_members = self.placement.membership().members().len();
        self.n_replicas(pin).await
            >= usize::try_from(pin.options.replication_factor_min).unwrap_or(n_members.min(2))
    }

    /// Returns the first of `pins` that some peer has pinned completely.
    async fn newest_with_replica<'a>(&self, pins: &'a [Pin]) -> Option<&'a Pin> {
        for pin in pins {
            if self.n_replicas(pin).await > 0 {
                return Some(pin);
            }
        }
        None
    }

    /// Copies the entries of a peer's newest replicated root into the local MFS, and returns the pin of that root.
    pub(crate) async fn restore(&self, peer: &str) -> Result<Pin> {
        let (own_key, _) = self.owner(false).await?.entry();
        let is_wanted = |(key, name): (&str, &str)| {
            key != own_key && (name == peer || key.split('/').nth(1) == Some(peer))
        };
        let query = PinQuery { text: "pinned-for:mfs/".into(), ..PinQuery::default() };
        let mut pins = self.reader.find_pins(query).await?.items;
        pins.retain(|pin| pin.options.mfs_owners().any(is_wanted));
        pins.sort_by_key(|pin| Reverse(pin.timestamp));
        let Some(pin) = self.newest_with_replica(&pins).await else {
            return Err(match pins.first() {
                Some(pin) => Error::internal(format!(
                    "no online peer has all of {}, the MFS root of {peer:?}",
                    pin.cid
                )),
                None => Error::bad_request(format!(
                    "the pinset has no MFS root of another daemon for the peer {peer:?}; MFS roots are the pins whose \
                     names start with mfs/"
                )),
            });
        };
        self.connect_daemons.notify_one();
        let command = format!("ls?arg={}&resolve-type=false&size=false", pin.cid);
        let listing: Listing = self.ipfs.call(&command).await.map_err(daemon_error)?;
        let mut entries: Vec<Entry> =
            listing.directories.into_iter().flat_map(|dir| dir.entries).flatten().collect();
        let local: Directory = self.ipfs.call("files/ls?arg=/&long=true").await.map_err(daemon_error)?;
        let local: HashMap<String, String> =
            local.entries.into_iter().flatten().map(|entry| (entry.name, entry.hash)).collect();
        entries.retain(|entry| local.get(&entry.name) != Some(&entry.hash));
        if let Some(Entry { name, .. }) = entries.iter().find(|entry| local.contains_key(&entry.name)) {
            return Err(Error::bad_request(format!(
                "/{name} exists in MFS with other content, so nothing was restored; rename or remove it first"
            )));
        }
        for Entry { name, hash, .. } in entries {
            let command = format!("files/cp?arg=/ipfs/{hash}&arg=/{}", escape(&name));
            let copied = self.ipfs.call::<serde::de::IgnoredAny>(&command).await;
            copied.map_err(|cause| {
                Error::internal(format!("cannot restore /{name}: {}", daemon_error(cause)))
            })?;
            self.on_write(MfsWrite::Finished).await;
        }
        Ok(pin.clone())
    }
}
