//! Publishes the content of an IPNS or DNSLink source as the versions of a name.
//!
//! The follower acts once on each change of the source: it adds a version, or claims a kept one
//! again. The switcher activates a version once it has its replicas, and releases old ones, so a
//! source that vanishes costs nothing. Content is measured before it is claimed, which protects the
//! disks of all members, including Go peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Existing;
use cluster_config as config;
use cluster_types::backoff::Policy;
use cluster_types::go::size;
use cluster_types::{
    Cid, FileKind, FollowState, NameVersion, Party, PeerId, Pin, PinOptions, Privacy,
    PublishedName, VersionState,
};
use kubo::DagSize;
use peer::Caller;
use peer::writes::Request;
use placement::{Placement, n_closer};
use state::consensus::operation;
use store::Storage;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::draft::Draft;
use super::followed::{FollowedNames, Outcome, Subscription};
use super::publisher::Publisher;
use super::source::{LastSeen, SourceMemory, Unresolved};
use super::switcher::TURN;
use crate::FileLayer;
use crate::names::ipns::describe;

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
    #[error(transparent)]
    Cluster(#[from] cluster_api::Error),
    #[error("cannot store what the source points to: {0}")]
    Database(#[from] store::Error),
}

impl Error {
    fn unresolved(cause: Unresolved, privacy: Privacy) -> Self {
        Self::Unresolved(match cause {
            Unresolved::Daemon(cause) if privacy == Privacy::Private => format!(
                "{}; this cluster is private, so it cannot reach public sources",
                explain(cause)
            ),
            Unresolved::Daemon(cause) => explain(cause),
            Unresolved::Outdated { key, found, seen } => format!(
                "the record of {key} has the sequence number {found}, but this peer has seen \
                 {seen}; if the publisher has started anew, stop following and follow again"
            ),
            Unresolved::TooDeep => "its names point to each other in a loop".to_owned(),
        })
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
        describe(&cause)
    }
}

/// What reading a DAG has shown.
#[derive(Clone, Copy)]
enum Measurement {
    Whole(DagSize),
    /// The read was stopped at this number of bytes.
    Above(u64),
}

impl FileLayer {
    /// Follows the sources in `ipfs_connector.names.follow`, and stops following all others.
    pub fn follow_names(&self, config: &config::Names) {
        let subscriptions = config.follow.iter().map(|(name, source)| Subscription {
            name: name.clone(),
            source: config::source_path(source),
            interval: config.follow_interval.to_std(),
            max_bytes: config.follow_limit(name),
        });

        let peer = &self.peer;
        for (subscription, stop) in self.followed.replace(subscriptions.collect()) {
            let mut follower = Follower {
                subscription,
                peer: peer.id,
                db: Arc::clone(&peer.db),
                ipfs: peer.ipfs.clone(),
                placement: peer.placement.clone(),
                publisher: Arc::clone(&self.names),
                followed: Arc::clone(&self.followed),
                measured: BTreeMap::new(),
            };
            let job = async move {
                stop.run_until_cancelled(follower.run()).await;
                follower.forget_unless_followed().await;
            };
            peer.tasks.spawn_until_stopped("following a name", job);
        }
    }
}

struct Follower {
    subscription: Subscription,
    peer: PeerId,
    db: Arc<dyn Storage>,
    ipfs: kubo::Client,
    placement: Placement,
    publisher: Arc<Publisher>,
    followed: Arc<FollowedNames>,
    /// What is known about the content of the source and of the current version.
    measured: BTreeMap<Cid, Measurement>,
}

impl Follower {
    async fn run(&mut self) {
        let interval = self.subscription.interval;
        let mut backoff = Policy::new(FIRST_RETRY.min(interval), interval).start();
        let directory = Arc::clone(&self.publisher.directory);
        let mut changes = directory.all.subscribe();
        self.publisher.sync.synced().await;

        loop {
            let name = self.subscription.name.clone();
            let before = directory.pick(&changes.borrow_and_update(), &name).cloned();

            let pause = match self.check().await {
                Ok((outcome, records)) => {
                    let is_up_to_date = outcome.state == FollowState::UpToDate;
                    self.followed.record(&self.subscription, outcome);
                    if is_up_to_date {
                        self.republish(records).await;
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
                let changed = changes.wait_for(|all| directory.pick(all, &name) != before.as_ref());
                changed.await.is_ok()
            };
            if timeout(pause, changed).await == Ok(false) {
                return;
            }
        }
    }

    async fn forget_unless_followed(&self) {
        let name = &self.subscription.name;
        if self.followed.source_of(name).is_none()
            && let Err(cause) = SourceMemory::delete(&self.db, name).await
        {
            warn!(target: "cluster", "cannot forget the source of {name}: {cause}");
        }
    }

    /// Returns the outcome, and the IPNS records that lead to the source's content.
    async fn check(&mut self) -> Result<(Outcome, Vec<(String, Vec<u8>)>), Error> {
        let Subscription { name, source, .. } = self.subscription.clone();
        let stored = SourceMemory::load(&*self.db, &name, &source)?;
        let mut memory = stored.clone();

        let resolved = memory.resolve(&self.ipfs).await;
        let privacy = self.placement.privacy().of(&self.peer);
        let resolved = resolved.map_err(|cause| Error::unresolved(cause, privacy))?;
        let outcome = self.follow(resolved.cid, &mut memory.last).await;

        // The sequence numbers are saved even if acting on them has failed, so that an older record
        // is never taken for a new one.
        if memory != stored {
            memory.save(&self.db, &name).await?;
        }
        Ok((outcome?, resolved.records))
    }

    /// Acts on a source that points to `cid`, and updates `last` if that deals with its change.
    async fn follow(&mut self, cid: Cid, last: &mut Option<LastSeen>) -> Result<Outcome, Error> {
        let found = self.read_name().await?;
        if let Some(outcome) = pending_outcome(&found) {
            return Ok(outcome);
        }

        let outcome = match decide(&found, cid, last.as_ref()) {
            Action::Nothing => Outcome::new(FollowState::UpToDate, ""),
            Action::Respect => Outcome::new(FollowState::Differs, how_to_switch(&found, cid)),
            Action::SwitchBack(version) => self.switch_back(version, &found).await?,
            Action::Publish => self.take_over(cid, &found).await?,
        };
        // A change that was refused, or left to another member, must count as new at the next
        // check.
        if !matches!(outcome.state, FollowState::Refused | FollowState::Checking) {
            *last = Some(LastSeen {
                cid: cid.to_string(),
                stamp: latest_stamp(&found).unwrap_or(0),
            });
        }
        Ok(outcome)
    }

    /// Waits for this member's turn. Returns false if another member or the operator has changed
    /// the name meanwhile, which causes the next check.
    async fn take_turn(&self, cid: Cid, found: &PublishedName) -> Result<bool, Error> {
        let members = self.placement.membership().live_members();
        sleep(TURN * n_closer(&cid, &self.peer, &members)).await;
        Ok(latest_stamp(&self.read_name().await?) == latest_stamp(found))
    }

    async fn switch_back(&self, to: &NameVersion, found: &PublishedName) -> Result<Outcome, Error> {
        if !self.take_turn(to.cid, found).await? {
            return Ok(Outcome::new(FollowState::Checking, ""));
        }

        let Subscription { name, source, .. } = &self.subscription;
        operation(self.publisher.claim_again(found, to, &Caller::users())).await?;
        info!(target: "cluster", "{source} has gone back to version {} of {name}", to.version);
        let detail = format!("{} waits for its replicas", to.cid);
        Ok(Outcome::new(FollowState::Pending, detail))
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
        let draft = Draft::begin(&self.publisher, &name, None, &options, &Caller::users()).await?;

        let activity = format!("fetching {cid}");
        self.followed.set_activity(&self.subscription, activity);
        if let Some(reason) = self.refusal(cid, found.current.as_ref()).await? {
            let detail = format!("{reason}; to accept it, run \"publish {name} --cid {cid}\"");
            return Ok(Outcome::new(FollowState::Refused, detail));
        }

        if !self.take_turn(cid, found).await? {
            return Ok(Outcome::new(FollowState::Checking, ""));
        }

        draft.prefer_holders(&mut options);
        let pin = Pin::with_options(cid, options);
        let request = Request::claim(Party::users(), pin, Existing::Replace);
        draft.claim(request).await?;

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

        // The stated size can lie, so it only spares the download of content that admits to being
        // too large.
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
        // Reading the current version stops at the bound, so a large one costs little.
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

    /// Keeps the records findable until they expire, even if their publisher is offline. A gateway
    /// that serves only the cluster's names needs them too.
    async fn republish(&self, records: Vec<(String, Vec<u8>)>) {
        for (key, record) in records {
            if let Err(cause) = self.ipfs.put_ipns_record(&key, &record).await {
                debug!(target: "cluster", "cannot republish the record of {key}: {cause}");
            }
        }
    }
}

/// What a follower does about the content of its source.
enum Action<'a> {
    /// It is the current version.
    Nothing,
    /// The operator has chosen another version since the source last changed.
    Respect,
    /// The source has gone back to a kept version.
    SwitchBack(&'a NameVersion),
    Publish,
}

fn decide<'a>(found: &'a PublishedName, cid: Cid, last: Option<&LastSeen>) -> Action<'a> {
    let Some(current) = &found.current else {
        return Action::Publish;
    };
    let kept = found.versions.iter().find(|version| version.cid == cid);

    match (last, kept) {
        _ if current.cid == cid => Action::Nothing,
        (Some(last), _) if last.cid == cid.to_string() => Action::Respect,
        (_, None) => Action::Publish,
        (Some(last), Some(kept)) if kept.stamp <= last.stamp => Action::SwitchBack(kept),
        // Another follower has dealt with this change, or nothing shows that there was one.
        (_, Some(_)) => Action::Respect,
    }
}

/// Returns the outcome of a check while a version waits for its replicas.
fn pending_outcome(found: &PublishedName) -> Option<Outcome> {
    let mut versions = found.versions.iter();
    let pending = versions.find(|version| version.state == VersionState::Pending)?;

    let name = &found.name;
    let number = pending.version;
    let detail = format!(
        "version {number} waits for its replicas; \"why {}\" explains the delay, and \"names rm \
         {name} {number}\" gives it up",
        pending.cid
    );
    Some(Outcome {
        since: Some(pending.published_at),
        ..Outcome::new(FollowState::Pending, detail)
    })
}

fn how_to_switch(found: &PublishedName, cid: Cid) -> String {
    let name = &found.name;
    match found.versions.iter().find(|version| version.cid == cid) {
        Some(NameVersion { version, .. }) => format!(
            "the source points to version {version}; to switch to it, run \"names rollback {name} \
             {version}\""
        ),
        None => format!(
            "the source points to {cid}; to switch to it, run \"publish {name} --cid {cid}\""
        ),
    }
}

fn latest_stamp(name: &PublishedName) -> Option<u64> {
    name.versions.iter().map(|version| version.stamp).max()
}
