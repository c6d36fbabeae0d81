//! Publishes the content of an IPNS or DNSLink source as the versions of a name.
//!
//! The follower only adds versions. The switcher activates each one once it has its replicas, and
//! releases old ones, so a source that vanishes costs nothing. Content is measured before it is
//! claimed, which protects the disks of all members, including Go peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_config as config;
use cluster_types::backoff::Policy;
use cluster_types::go::size;
use cluster_types::{
    Cid, FileKind, FollowState, NameVersion, Party, PeerId, Pin, PinOptions, PublishedName,
    VersionState, parse_peer_id,
};
use kubo::DagSize;
use placement::{Placement, n_closer};
use state::consensus::operation;
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use super::draft::Draft;
use super::followed::{FollowedNames, Outcome, Subscription};
use super::publisher::Publisher;
use super::switcher::TURN;
use crate::Cluster;
use crate::ipfs::ipns::describe;
use crate::writes::{Options, Request};

/// The first pause after a failed check. It grows to the interval, and a success resets it.
const FIRST_RETRY: Duration = Duration::from_secs(5);

/// A version is refused if the current one is more than this many times as large.
const MAX_SHRINK_FACTOR: u64 = 10;

/// Why a check could not be completed.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the source does not resolve: {0}")]
    Unresolved(String),
    #[error("{0} cannot be fetched: {1}")]
    Unavailable(Cid, String),
    #[error("{}", .0.message)]
    Cluster(#[from] cluster_api::Error),
}

impl Error {
    fn unresolved(cause: kubo::Error) -> Self {
        Self::Unresolved(explain(cause))
    }

    fn unavailable(cid: Cid, cause: kubo::Error) -> Self {
        Self::Unavailable(cid, explain(cause))
    }
}

/// Describes a failed call. A daemon searches for missing content until the call times out.
fn explain(cause: kubo::Error) -> String {
    if cause.is_late() || cause.is_stall() {
        "no IPFS node that this peer can reach has sent it".to_owned()
    } else {
        describe(cause)
    }
}

/// What reading a DAG has shown.
#[derive(Clone, Copy)]
enum Measurement {
    Whole(DagSize),
    /// The read was stopped at this number of bytes.
    Above(u64),
}

impl Cluster {
    /// Follows the sources in `ipfs_connector.names.follow`, and stops following all others.
    pub fn follow_names(&self, config: &config::Names) {
        let subscriptions = config.follow.iter().map(|(name, source)| Subscription {
            name: name.clone(),
            source: config::source_path(source),
            interval: config.follow_interval.to_std(),
            max_bytes: config.follow_limit(name),
        });

        let inner = &self.inner;
        for (subscription, stop) in inner.followed.replace(subscriptions.collect()) {
            let follower = Follower {
                subscription,
                peer: inner.peer,
                ipfs: inner.ipfs.clone(),
                placement: inner.placement.clone(),
                publisher: Arc::clone(&inner.names),
                followed: Arc::clone(&inner.followed),
                measured: BTreeMap::new(),
            };
            inner
                .names
                .tasks
                .spawn_until_stopped("following a name", async move {
                    stop.run_until_cancelled(follower.run()).await;
                });
        }
    }
}

struct Follower {
    subscription: Subscription,
    peer: PeerId,
    ipfs: kubo::Client,
    placement: Placement,
    publisher: Arc<Publisher>,
    followed: Arc<FollowedNames>,
    /// What is known about the content of the source and of the current version.
    measured: BTreeMap<Cid, Measurement>,
}

impl Follower {
    async fn run(mut self) {
        let interval = self.subscription.interval;
        let mut backoff = Policy::new(FIRST_RETRY.min(interval), interval).start();
        let mut changes = self.publisher.directory.all.subscribe();
        self.publisher.sync.synced().await;

        loop {
            let name = self.subscription.name.clone();
            let before = changes.borrow_and_update().get(&name).cloned();

            let pause = match self.check().await {
                Ok(outcome) => {
                    let is_up_to_date = outcome.state == FollowState::UpToDate;
                    self.followed.record(&self.subscription, outcome);
                    if is_up_to_date {
                        self.republish_record().await;
                    }

                    backoff.reset();
                    interval
                }
                Err(cause) => {
                    let outcome = Outcome::new(FollowState::Failed, cause.to_string());
                    self.followed.record(&self.subscription, outcome);
                    backoff.next_delay()
                }
            };

            // A switch or a rollback changes the outcome, even if the source stays the same.
            let changed = async {
                let changed = changes.wait_for(|all| all.get(&name) != before.as_ref());
                changed.await.is_ok()
            };
            if timeout(pause, changed).await == Ok(false) {
                return;
            }
        }
    }

    async fn check(&mut self) -> Result<Outcome, Error> {
        let resolved = self.ipfs.resolve_afresh(&self.subscription.source).await;
        let cid = resolved.map_err(Error::unresolved)?;

        let found = self.read_name().await?;
        match outcome_without_publishing(&found, cid) {
            Some(outcome) => Ok(outcome),
            None => self.take_over(cid, &found).await,
        }
    }

    async fn read_name(&self) -> Result<PublishedName, Error> {
        let name = &self.subscription.name;
        let found = operation(self.publisher.read(name)).await?;
        Ok(found.unwrap_or_else(|| PublishedName::without_versions(name)))
    }

    /// Measures new content, and publishes it unless it is refused.
    async fn take_over(&mut self, cid: Cid, found: &PublishedName) -> Result<Outcome, Error> {
        let mut options = PinOptions::default();
        if let Some(current) = &found.current {
            options.replication_factor_min = current.replication_factor_min;
            options.replication_factor_max = current.replication_factor_max;
        }

        // The draft takes its stamp now, so that a slow download overrides no later version.
        let name = self.subscription.name.clone();
        let draft = Draft::begin(&self.publisher, &name, None, &options).await?;

        let activity = format!("fetching {cid}");
        self.followed.set_activity(&self.subscription, activity);
        if let Some(reason) = self.refusal(cid, found.current.as_ref()).await? {
            let detail = format!("{reason}; to accept it, run \"publish {name} --cid {cid}\"");
            return Ok(Outcome::new(FollowState::Refused, detail));
        }

        let members = self.placement.membership().live_members();
        sleep(TURN * n_closer(&cid, &self.peer, &members)).await;
        let now = self.read_name().await?;
        if latest_stamp(&now) != latest_stamp(found) {
            // Another member or the operator was quicker. That change causes the next check.
            return Ok(Outcome::new(FollowState::Checking, ""));
        }

        let pin = Pin::with_options(cid, options);
        let request = Request::claim(Party::users(), pin, Options::Replace);
        draft.write(request).await?;

        let source = &self.subscription.source;
        info!(target: "cluster", "published {cid} from {source} as a version of {name}");
        let detail = format!("{cid} waits for its replicas");
        Ok(Outcome::new(FollowState::Pending, detail))
    }

    /// Returns why content must not become a version, if it must not.
    async fn refusal(
        &mut self,
        cid: Cid,
        current: Option<&NameVersion>,
    ) -> Result<Option<String>, Error> {
        let current_cid = current.map(|current| current.cid);
        self.measured
            .retain(|known, _| *known == cid || Some(*known) == current_cid);

        let max_bytes = self.subscription.max_bytes;
        let is_stated_above =
            !self.measured.contains_key(&cid) && self.stated_bytes(cid).await? > max_bytes;
        if is_stated_above {
            self.measured.insert(cid, Measurement::Above(max_bytes));
        }

        let Some(size) = self.measure(cid, max_bytes).await? else {
            let limit = size::bytes(max_bytes);
            return Ok(Some(format!(
                "the source is larger than the limit of {limit} (follow_max_size)"
            )));
        };
        if self.is_empty(cid, size).await? {
            return Ok(Some("the source is empty".to_owned()));
        }

        let Some(current) = current else {
            return Ok(None);
        };
        let bound = size.n_bytes.saturating_mul(MAX_SHRINK_FACTOR);
        if self.measure(current.cid, bound).await?.is_some() {
            return Ok(None);
        }
        Ok(Some(format!(
            "the source has shrunk to {}, less than a tenth of version {}",
            size::bytes(size.n_bytes),
            current.version
        )))
    }

    /// Returns the size that the root of a DAG states, or zero if it states none.
    async fn stated_bytes(&self, cid: Cid) -> Result<u64, Error> {
        match self.ipfs.size_of(&cid).await {
            Ok(n_bytes) => Ok(n_bytes),
            // Only UnixFS has sizes. Any other fault recurs when the DAG is read.
            Err(kubo::Error::Daemon { .. }) => Ok(0),
            Err(cause) => Err(Error::unavailable(cid, cause)),
        }
    }

    /// Returns the size of a DAG, or `None` if it is above `max_bytes`.
    async fn measure(&mut self, cid: Cid, max_bytes: u64) -> Result<Option<DagSize>, Error> {
        match self.measured.get(&cid) {
            Some(Measurement::Whole(size)) => {
                return Ok((size.n_bytes <= max_bytes).then_some(*size));
            }
            Some(Measurement::Above(n_bytes)) if *n_bytes >= max_bytes => return Ok(None),
            _ => {}
        }

        let read = self.ipfs.measure(&cid, max_bytes).await;
        let size = read.map_err(|cause| Error::unavailable(cid, cause))?;
        let measurement = size.map_or(Measurement::Above(max_bytes), Measurement::Whole);
        self.measured.insert(cid, measurement);
        Ok(size)
    }

    /// Returns whether measured content is a directory without entries or a file without bytes.
    async fn is_empty(&self, cid: Cid, size: DagSize) -> Result<bool, Error> {
        if size.n_blocks > 1 {
            return Ok(false);
        }

        match self.ipfs.describe(&cid).await {
            Ok(info) => Ok(info.kind == Some(FileKind::Directory) || info.size == Some(0)),
            // The block is no UnixFS, or a garbage collection has taken it.
            Err(kubo::Error::Daemon { .. }) => Ok(size.n_bytes == 0),
            Err(cause) => Err(Error::unavailable(cid, cause)),
        }
    }

    /// Keeps the record of an IPNS key findable until it expires, even if its publisher is offline.
    async fn republish_record(&self) {
        let source = &self.subscription.source;
        let key = source.split('/').nth(2).unwrap_or_default();
        if parse_peer_id(key).is_err() {
            return;
        }

        let sent = match self.ipfs.ipns_record(key, false).await {
            Ok(record) => self.ipfs.put_ipns_record(key, &record).await,
            Err(cause) => Err(cause),
        };
        if let Err(cause) = sent {
            debug!(target: "cluster", "cannot republish the record of {source}: {cause}");
        }
    }
}

/// Returns the outcome of a check if the name takes no new version for a source that points to
/// `cid`. A kept version is never published again, so a rollback lasts until the source changes,
/// and stale DNS caches cannot switch the name back and forth.
fn outcome_without_publishing(found: &PublishedName, cid: Cid) -> Option<Outcome> {
    let name = &found.name;
    let mut versions = found.versions.iter();
    if let Some(pending) = versions.find(|version| version.state == VersionState::Pending) {
        let number = pending.version;
        let detail = format!(
            "version {number} waits for its replicas; \"why {}\" explains the delay, and \"names \
             rm {name} {number}\" gives it up",
            pending.cid
        );
        return Some(Outcome {
            since: Some(pending.published_at),
            ..Outcome::new(FollowState::Pending, detail)
        });
    }

    if found.current.as_ref().is_some_and(|one| one.cid == cid) {
        return Some(Outcome::new(FollowState::UpToDate, ""));
    }

    let kept = found.versions.iter().find(|version| version.cid == cid)?;
    let number = kept.version;
    let detail = format!(
        "the source points to version {number}; to switch to it, run \"names rollback {name} \
         {number}\""
    );
    Some(Outcome::new(FollowState::Differs, detail))
}

fn latest_stamp(name: &PublishedName) -> Option<u64> {
    name.versions.iter().map(|version| version.stamp).max()
}
