//! IPNS names: the keystore, and publishing and resolving records.
//!
//! The node's own key is called `self`, and the others are in the [`keystore`]. The repository
//! holds the last published record of each key, and a background task republishes it before it
//! expires. Resolved records are kept in `cache`, and `replicas` shares records with the other
//! members.

mod cache;
pub(crate) mod dnslink;
pub(crate) mod ipns;
pub mod keystore;
mod lookup;
pub(crate) mod published;
mod replicas;
pub(crate) mod resolvers;

use std::collections::{HashMap, HashSet};
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base::task::Tasks;
use blockstore::Repo;
use cluster_types::go::time::Time;
use cluster_types::{PeerId, parse_cid};
use ipld::LIBP2P_KEY;
use ipld::read::path;
use libp2p::identity::Keypair;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::cache::{Outcome, RecordCache};
use self::dnslink::{DnsLinks, Resolution};
use self::ipns::{Record, SignedRecord};
use self::keystore::{Keystore, MAX_KEY_NAME, PrivateKey};
use self::lookup::Lookup;
pub(super) use self::replicas::Replicas;
use super::blocking;
use crate::error::Error;
use crate::network::swarm::Swarm;

/// Name of the node's own key.
pub(super) const SELF: &str = "self";
/// Default lifetime of an IPNS record. Go: boxo `ipns`, `DefaultRecordLifetime` (and
/// `DefaultRecordTTL` for the TTL).
pub(super) const LIFETIME: Duration = Duration::from_secs(48 * 3600);
pub(super) const TTL: Duration = Duration::from_secs(5 * 60);
/// Maximum interval between two publications of an IPNS record. Go: Kubo `Ipns.RepublishPeriod`.
const REPUBLISH_EVERY: Duration = Duration::from_secs(4 * 3600);
/// Minimum interval between two publications of an IPNS record with a short lifetime.
const MIN_REPUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a failed republication of an IPNS record is retried.
const RETRY_EVERY: Duration = Duration::from_secs(30);
/// Maximum length of a chain of names that resolve to other names. Go: boxo `namesys`,
/// `DefaultDepthLimit`.
const MAX_DEPTH: usize = 32;
/// Timeout of a DHT search for the records of a name. Go: boxo `namesys`,
/// `DefaultResolverDhtTimeout`.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of records after which a DHT search stops. Go: boxo `namesys`,
/// `DefaultResolverDhtRecordCount`.
const SEARCH_RECORDS: u64 = 16;

/// The keystore, and the publisher and resolver of names. Clones share their state.
#[derive(Clone)]
pub(super) struct Names {
    keystore: Keystore,
    keypair: Keypair,
    repo: Repo,
    swarm: Swarm,
    links: DnsLinks,
    cache: RecordCache,
    /// Runs the lookups that requests share.
    tasks: Tasks,
    /// When each name was last published to the DHTs. The lock is never held across an await.
    published: Arc<Mutex<HashMap<PeerId, Instant>>>,
    /// Names whose keys were imported since the node started. The lock is never held across an
    /// await.
    imported: Arc<Mutex<HashSet<PeerId>>>,
    /// Wakes the republish task after a publication, because the new record may need republishing
    /// sooner than the others.
    changed: Arc<Notify>,
    search: Search,
    replicas: Replicas,
    /// Whether names are resolved only from the records of this node and the other members.
    is_within_cluster: bool,
}

/// How names are looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Search {
    /// Timeout of a DHT search.
    pub(super) timeout: Duration,
    /// Number of valid records after which a DHT search stops.
    pub(super) max_records: u64,
    /// Whether cached results are ignored.
    pub(super) skips_cache: bool,
}

impl Default for Search {
    fn default() -> Self {
        Self {
            timeout: SEARCH_TIMEOUT,
            max_records: SEARCH_RECORDS,
            skips_cache: false,
        }
    }
}

/// Contents of an IPNS record that is about to be signed.
struct RecordContent {
    value: String,
    sequence: u64,
    ttl: Duration,
    lifetime: Duration,
}

/// Arguments of [`Names::publish`].
pub(super) struct PublishArgs {
    /// The content path that the name will resolve to.
    pub(super) value: String,
    pub(super) lifetime: Duration,
    pub(super) ttl: Duration,
    /// Explicit sequence number, which must be higher than that of the current record.
    pub(super) sequence: Option<u64>,
    /// Whether publishing succeeds without DHT peers, in which case the record is only stored
    /// locally.
    pub(super) allow_offline: bool,
    /// Whether the call must not use the network. The record is then left for the next
    /// republication.
    pub(super) is_offline: bool,
}

impl Names {
    /// Creates the name service for the node whose data is in the given directory.
    pub(super) fn new(
        dir: &FilePath,
        keypair: Keypair,
        repo: Repo,
        swarm: Swarm,
        links: DnsLinks,
        replicas: Replicas,
        tasks: &Tasks,
    ) -> Self {
        Self {
            keystore: Keystore::new(dir),
            keypair,
            repo,
            swarm,
            links,
            cache: RecordCache::default(),
            tasks: tasks.clone(),
            published: Arc::default(),
            imported: Arc::default(),
            changed: Arc::default(),
            search: Search::default(),
            replicas,
            is_within_cluster: false,
        }
    }

    /// Returns a clone that looks names up as `search` says.
    pub(super) fn with_search(&self, search: Search) -> Self {
        Self {
            search,
            ..self.clone()
        }
    }

    /// Returns the DNSLink resolver.
    pub(super) fn links(&self) -> &DnsLinks {
        &self.links
    }

    /// Records that a key was imported, so the DHTs may have a record for its name that another
    /// node published.
    pub(super) fn mark_imported(&self, key: &Keypair) {
        self.imported.lock().insert(key.public().to_peer_id());
    }

    /// Loads a key by its name in the keystore.
    pub(super) async fn key(&self, name: &str) -> Result<Option<Keypair>, Error> {
        if name == SELF {
            return Ok(Some(self.keypair.clone()));
        }

        let keystore = self.keystore.clone();
        let name = name.to_owned();
        let key = blocking(move || keystore.get(&name)).await?;
        Ok(key.map(|key| key.keypair))
    }

    /// Loads a key by its name or by its peer ID. Go: Kubo `keylookup`.
    pub(super) async fn key_of(&self, text: &str) -> Result<Keypair, Error> {
        if let Some(key) = self.key(text).await? {
            return Ok(key);
        }

        if let Some(peer) = parse_ipns_name(text) {
            for (_, key) in self.all().await? {
                if key.public().to_peer_id() == peer {
                    return Ok(key);
                }
            }
        }

        Err(Error::message("no key by the given name was found"))
    }

    /// Lists all keys: `self` first, and then the others sorted by name.
    pub(super) async fn all(&self) -> Result<Vec<(String, Keypair)>, Error> {
        let keystore = self.keystore.clone();
        let others = blocking(move || keystore.list()).await?;

        let mut keys = vec![(SELF.to_owned(), self.keypair.clone())];
        keys.extend(others.into_iter().map(|(name, key)| (name, key.keypair)));
        Ok(keys)
    }

    /// Stores a key durably under a name that is not in use.
    pub(super) async fn store(&self, name: &str, key: PrivateKey) -> Result<(), Error> {
        let keystore = self.keystore.clone();
        let name = name.to_owned();
        blocking(move || keystore.insert(&name, &key)).await
    }

    /// Renames a key. Returns the key and whether it replaced an existing key.
    pub(super) async fn rename(
        &self,
        from: &str,
        to: &str,
        may_replace: bool,
    ) -> Result<(Keypair, bool), Error> {
        if from == SELF {
            return Err(Error::message("cannot rename key with name 'self'"));
        }
        if to == SELF {
            return Err(Error::message("cannot overwrite key with name 'self'"));
        }

        let none = || Error::message(format!("no key named {from} was found"));
        let key = self.key(from).await?.ok_or_else(none)?;
        if from == to {
            return Ok((key, false));
        }

        if to.is_empty() || to.len() > MAX_KEY_NAME {
            return Err(Error::message(format!(
                "key name must have 1 to {MAX_KEY_NAME} bytes"
            )));
        }

        let keystore = self.keystore.clone();
        let from = from.to_owned();
        let to = to.to_owned();
        let replaces = blocking(move || keystore.rename(&from, &to, may_replace)).await?;
        Ok((key, replaces))
    }

    /// Removes keys. If any name is `self` or unknown, no key is removed.
    pub(super) async fn remove(&self, names: &[String]) -> Result<Vec<(String, Keypair)>, Error> {
        let mut keys = Vec::with_capacity(names.len());
        for name in names {
            if name == SELF {
                return Err(Error::message("cannot remove key with name 'self'"));
            }
            let key = self.key(name).await?;
            let key =
                key.ok_or_else(|| Error::message(format!("no key named {name} was found")))?;
            keys.push((name.clone(), key));
        }

        let keystore = self.keystore.clone();
        let names = names.to_vec();
        blocking(move || names.iter().try_for_each(|name| keystore.remove(name))).await?;
        Ok(keys)
    }

    /// Signs a new IPNS record with `key`, stores it, and publishes it to the DHTs.
    pub(super) async fn publish(&self, key: &Keypair, args: PublishArgs) -> Result<(), Error> {
        let PublishArgs {
            value,
            lifetime,
            ttl,
            sequence,
            allow_offline,
            is_offline,
        } = args;

        let name = key.public().to_peer_id();
        let before = self.latest(&name, is_offline).await?;
        let sequence = match (sequence, &before) {
            (Some(wanted), Some(before)) if wanted <= before.sequence => {
                let current = before.sequence;
                return Err(Error::message(format!(
                    "cannot publish with sequence {wanted}: it must be higher than {current}, \
                     the current one"
                )));
            }
            (Some(wanted), _) => wanted,
            (None, None) => 0,
            // The sequence number is incremented only if the value changes.
            (None, Some(before)) => before
                .sequence
                .saturating_add(u64::from(before.value != value)),
        };

        let content = RecordContent {
            value,
            sequence,
            ttl,
            lifetime,
        };
        if is_offline {
            return self.sign_and_store(key, content).await.map(drop);
        }

        let published = self.sign_and_publish(key, content).await?;
        self.changed.notify_one();
        match published {
            Err(net::Error::NoDhtPeers) if allow_offline => Ok(()),
            published => published.map_err(Error::message),
        }
    }

    /// Signs, stores and publishes a record. The inner result is the outcome of publishing to the
    /// DHTs.
    async fn sign_and_publish(
        &self,
        key: &Keypair,
        publication: RecordContent,
    ) -> Result<Result<(), net::Error>, Error> {
        let name = key.public().to_peer_id();
        let bytes = self.sign_and_store(key, publication).await?;
        let published = self.distribute(name, bytes).await;
        if published.is_ok() {
            self.published.lock().insert(name, Instant::now());
        }

        Ok(published)
    }

    /// Sends a record to the members and the DHTs, and returns the outcome for the DHTs.
    async fn distribute(&self, name: PeerId, bytes: Vec<u8>) -> Result<(), net::Error> {
        let to_dhts = self
            .swarm
            .put_value(ipns::routing_key(&name), bytes.clone());
        tokio::join!(to_dhts, self.replicas.send(name, bytes, false)).0
    }

    /// Signs and stores a record, and returns its bytes.
    async fn sign_and_store(
        &self,
        key: &Keypair,
        publication: RecordContent,
    ) -> Result<Vec<u8>, Error> {
        let RecordContent {
            value,
            sequence,
            ttl,
            lifetime,
        } = publication;
        let name = key.public().to_peer_id();
        let end = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .saturating_add(lifetime);
        let expires_at = Time::from_unix(
            i64::try_from(end.as_secs()).unwrap_or(i64::MAX),
            end.subsec_nanos(),
        );

        let record = Record {
            value,
            sequence,
            expires_at: expires_at.to_string(),
            ttl,
        };
        let bytes = ipns::sign(&record, key)?;

        let signed = SignedRecord {
            record,
            bytes: bytes.clone(),
        };
        self.store_record(name, signed, lifetime).await?;
        Ok(bytes)
    }

    /// Stores a record in the repository and in the cache, unless a valid one with a higher
    /// sequence number is stored.
    async fn store_record(
        &self,
        name: PeerId,
        signed: SignedRecord,
        lifetime: Duration,
    ) -> Result<(), Error> {
        let Self {
            repo,
            cache,
            replicas,
            ..
        } = self.clone();

        // Both happen in the blocking task, which completes even if the request is dropped.
        blocking(move || {
            // A republication must not overwrite a record that was published since it read the old
            // one.
            let _writing = replicas.writing.lock();
            let row = name.to_bytes();
            let stored = repo.name_record(&row)?;
            if let Some(bytes) = stored
                && let Ok(stored) = ipns::verify(&name, &bytes, SystemTime::now())
                && stored.sequence > signed.record.sequence
            {
                return Ok(());
            }

            repo.set_name_record(&row, signed.bytes.clone(), lifetime)?;
            cache.insert(name, signed);
            Ok(())
        })
        .await
    }

    /// Returns the locally stored record of a name, even if it has expired.
    async fn local_record(&self, name: &PeerId) -> Result<Option<Record>, Error> {
        let repo = self.repo.clone();
        let row = name.to_bytes();
        let bytes = blocking(move || Ok(repo.name_record(&row)?)).await?;
        // Verifying at the Unix epoch accepts an expired record, whose sequence number still
        // matters.
        Ok(bytes.and_then(|bytes| ipns::verify(name, &bytes, UNIX_EPOCH).ok()))
    }

    /// Returns the latest record, expired or not, that the next publication of a local key must
    /// supersede. The DHTs are searched too if the key was imported or has no local record.
    async fn latest(&self, name: &PeerId, is_offline: bool) -> Result<Option<Record>, Error> {
        let stored = self.local_record(name).await?;
        let may_have_another = stored.is_none() || self.imported.lock().contains(name);
        let found = if may_have_another && !is_offline && !self.swarm.connections().is_empty() {
            self.start_lookup(name, UNIX_EPOCH).await?.finish().await
        } else {
            None
        };

        let others = found
            .into_iter()
            .chain(self.cache.last_known(name))
            .map(|signed| signed.record);
        Ok(others.chain(stored).max_by_key(|record| record.sequence))
    }

    /// Resolves an IPNS name or a DNSLink domain by one step. The result may be another name.
    pub(super) async fn resolve_once(
        &self,
        name: &str,
        is_offline: bool,
    ) -> Result<Resolution, Error> {
        if let Some(peer) = parse_ipns_name(name) {
            return self.lookup(&peer, is_offline).await;
        }

        if self.search.skips_cache {
            self.links.forget(name);
        }
        self.links.resolve(name).await.map_err(|cause| match cause {
            Error::Message(message) if self.is_within_cluster => Error::no_such_name(message),
            cause => cause,
        })
    }

    /// Resolves a name recursively, through at most [`MAX_DEPTH`] names. The result has the
    /// shortest TTL of the chain.
    pub(super) async fn resolve(&self, name: &str, is_offline: bool) -> Result<Resolution, Error> {
        self.resolve_checked(name, is_offline, |_, _| Ok(())).await
    }

    /// Like [`Self::resolve`], but first calls `check` with each name of the chain and the path
    /// below that name.
    pub(super) async fn resolve_checked(
        &self,
        name: &str,
        is_offline: bool,
        check: impl Fn(&str, &str) -> Result<(), Error>,
    ) -> Result<Resolution, Error> {
        let mut name = name.to_owned();
        let mut rest = String::new();
        let mut max_age = Duration::MAX;

        for _ in 0..MAX_DEPTH {
            check(&name, &rest)?;
            let step = self.resolve_once(&name, is_offline).await?;
            max_age = max_age.min(step.max_age);

            let Some(next) = step.path.strip_prefix("/ipns/") else {
                return Ok(Resolution {
                    path: step.path + &rest,
                    max_age,
                });
            };
            let (next, below) = next.split_at(next.find('/').unwrap_or(next.len()));
            name = next.to_owned();
            rest.insert_str(0, below);
        }

        Err(Error::message(
            "could not resolve name (recursion limit exceeded)",
        ))
    }

    async fn lookup(&self, name: &PeerId, is_offline: bool) -> Result<Resolution, Error> {
        let found = self.record(name, is_offline).await?.record;
        if !found.value.starts_with('/') || path::parse(&found.value).is_err() {
            return Err(Error::message(format!(
                "the record of {name} holds no valid path: {:?}",
                found.value
            )));
        }

        Ok(Resolution {
            max_age: found.cache_ttl(SystemTime::now()),
            path: found.value,
        })
    }

    /// Returns the newest unexpired record of a name. If `is_offline` is set, the DHTs are not
    /// searched.
    pub(super) async fn record(
        &self,
        name: &PeerId,
        is_offline: bool,
    ) -> Result<SignedRecord, Error> {
        if self.is_within_cluster {
            return self.cluster_record(name, is_offline).await;
        }
        if !self.search.skips_cache
            && let Some(cached) = self.cache.get(name)
        {
            return Ok(cached);
        }

        if is_offline {
            return self
                .valid_local_record(name)
                .await?
                .ok_or(Error::Unresolved);
        }

        if self.search == Search::default() {
            let start = |outcome| {
                self.tasks.spawn_until_stopped(
                    "name lookup",
                    self.clone().run_shared_lookup(*name, outcome),
                );
            };
            return self.cache.share_lookup(*name, start).await;
        }

        let lookup = self.start_lookup(name, SystemTime::now()).await?;
        let found = lookup.finish().await;
        self.conclude_lookup(name, found).await
    }

    /// Sends the provisional result of a lookup to the waiting requests. A newer record that
    /// arrives later is cached.
    async fn run_shared_lookup(self, name: PeerId, outcome: watch::Sender<Outcome>) {
        if let Some(known) = self.refresh_from_members(&name).await.transpose() {
            outcome.send_replace(Some(known.clone()));
            if let Ok(known) = known {
                self.revalidate(name, &known).await;
            }
            return;
        }

        let mut lookup = match self.start_lookup(&name, SystemTime::now()).await {
            Ok(lookup) => lookup,
            Err(cause) => {
                outcome.send_replace(Some(Err(cause)));
                return;
            }
        };

        let provisional = lookup.provisional().await;
        let result = self.conclude_lookup(&name, provisional.clone()).await;
        outcome.send_replace(Some(result));

        if let Some(last) = lookup.finish().await
            && provisional.as_ref() != Some(&last)
        {
            self.cache.insert(name, last);
        }
    }

    /// Starts a DHT search for the records of a name that are valid at the given time.
    async fn start_lookup(&self, name: &PeerId, valid_at: SystemTime) -> Result<Lookup, Error> {
        let found = self.swarm.get_values(ipns::routing_key(name)).await;
        let found = found.map_err(Error::message)?;
        Ok(Lookup::new(*name, found, valid_at, self.search))
    }

    /// Caches and returns the newer of a lookup's result and the local record.
    async fn conclude_lookup(
        &self,
        name: &PeerId,
        found: Option<SignedRecord>,
    ) -> Result<SignedRecord, Error> {
        let best = match (found, self.valid_local_record(name).await?) {
            (Some(found), Some(local)) if local.supersedes(&found) => local,
            (Some(found), _) => found,
            (None, Some(local)) => local,
            (None, None) => return Err(Error::Unresolved),
        };

        Ok(if self.search.skips_cache {
            best
        } else {
            self.cache.insert(*name, best)
        })
    }

    /// Returns the locally stored record of a name, unless it has expired.
    async fn valid_local_record(&self, name: &PeerId) -> Result<Option<SignedRecord>, Error> {
        let repo = self.repo.clone();
        let row = name.to_bytes();
        let bytes = blocking(move || Ok(repo.name_record(&row)?)).await?;
        let stored =
            bytes.and_then(|bytes| SignedRecord::read(name, bytes, SystemTime::now()).ok());
        Ok(stored.or_else(|| self.replicas.guest(name)))
    }

    /// Verifies and stores an already signed IPNS record, and publishes it to the DHTs unless
    /// `is_offline` is set.
    pub(super) async fn put_record(
        &self,
        name: &PeerId,
        bytes: Vec<u8>,
        allow_offline: bool,
        is_offline: bool,
    ) -> Result<(), Error> {
        let now = SystemTime::now();
        let signed = SignedRecord::read(name, bytes, now).map_err(Error::message)?;
        let stored = self.valid_local_record(name).await?;
        if stored.is_some_and(|stored| stored.supersedes(&signed)) {
            return Err(Error::message(
                "can't replace a newer value with an older value",
            ));
        }

        // If this node has the key, it renews the record with the lifetime that it was published with.
        let repo = self.repo.clone();
        let row = name.to_bytes();
        let published_with = blocking(move || Ok(repo.name_lifetime(&row)?)).await?;
        let remaining = signed.record.remaining_lifetime(now);
        let lifetime = remaining.max(published_with.unwrap_or_default());

        self.store_record(*name, signed.clone(), lifetime).await?;
        if is_offline {
            return Ok(());
        }

        match self.distribute(*name, signed.bytes).await {
            Err(net::Error::NoDhtPeers) if allow_offline => Ok(()),
            published => published.map_err(Error::message),
        }
    }

    /// Republishes the records of all local keys at startup and before they expire, until `stop` is
    /// cancelled.
    pub(super) async fn republish(self, stop: CancellationToken) {
        loop {
            let delay = self.republish_due().await.unwrap_or_else(|cause| {
                warn!(target: "node", "cannot publish names again: {cause}");
                RETRY_EVERY
            });
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.changed.notified() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    /// Republishes the records that are due, and returns the time until the next record is due.
    async fn republish_due(&self) -> Result<Duration, Error> {
        let mut next = REPUBLISH_EVERY;
        for (key_name, key) in self.all().await? {
            let name = key.public().to_peer_id();
            let Some(record) = self.local_record(&name).await? else {
                continue;
            };

            let repo = self.repo.clone();
            let row = name.to_bytes();
            let remaining = record.remaining_lifetime(SystemTime::now());
            let lifetime = blocking(move || Ok(repo.name_lifetime(&row)?)).await?;
            // A record without a stored lifetime gets the default lifetime, or its remaining
            // lifetime if that is longer.
            let lifetime = lifetime.unwrap_or_else(|| LIFETIME.max(remaining));
            let every = REPUBLISH_EVERY
                .min(lifetime / 3)
                .max(MIN_REPUBLISH_INTERVAL);

            let published = self.published.lock().get(&name).copied();
            let due = published.map_or(Duration::ZERO, |at| every.saturating_sub(at.elapsed()));

            // Without connected peers, a record is renewed only after half of its lifetime has
            // passed.
            if self.swarm.connections().is_empty() && remaining > lifetime / 2 {
                next = next.min(RETRY_EVERY).min(every);
                continue;
            }
            if !due.is_zero() {
                next = next.min(due);
                continue;
            }

            let content = RecordContent {
                value: record.value,
                sequence: record.sequence,
                ttl: record.ttl,
                lifetime,
            };
            match self.sign_and_publish(&key, content).await? {
                Ok(()) => info!(target: "namesys", key = key_name, "published again"),
                Err(cause) => {
                    debug!(target: "namesys", key = key_name, "nobody took the record: {cause}");
                    next = next.min(RETRY_EVERY);
                }
            }
            next = next.min(every);
        }

        Ok(next)
    }
}

/// Parses an IPNS name, which is either a peer ID or a CID with the `libp2p-key` codec.
pub(super) fn parse_ipns_name(text: &str) -> Option<PeerId> {
    cluster_types::check_id_length(text).ok()?;
    let of_cid = || {
        let cid = parse_cid(text)
            .ok()
            .filter(|cid| cid.codec() == LIBP2P_KEY)?;
        PeerId::from_multihash(*cid.hash()).ok()
    };
    text.parse().ok().or_else(of_cid)
}
