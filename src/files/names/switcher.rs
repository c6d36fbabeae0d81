//! Activates a pending version once it has its replicas, and releases the versions that a name no
//! longer keeps.
//!
//! Both steps follow from the pinset and can be repeated, so any member takes them. The peer that
//! received a request acts first, and the others follow in the order of their distance to the CID.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::{NameVersion, Party, PeerId, PublishedName, VersionClaim, VersionState};
use custody::Intent;
use futures::stream::{FuturesUnordered, StreamExt as _};
use peer::jobs::turns::Turns;
use peer::writes::{Change, Request};
use peer::{Caller, Peer};
use placement::{Placement, n_closer};
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use super::publisher::Publisher;

/// How long a version stays pinned after its name has stopped keeping it, so that its readers can
/// finish.
const GRACE: Duration = Duration::from_secs(10);

/// How long a member waits for the contacted peer, and for each member that is closer to the CID.
pub(super) const TURN: Duration = Duration::from_secs(2);

/// The delay between two checks of a version is a quarter of the time that it has waited, within
/// these limits.
const MIN_DELAY: Duration = Duration::from_millis(25);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Maximum number of steps that run concurrently.
const MAX_RUNNING: usize = 16;

/// What a step does to its version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Activate,
    Release,
}

/// Identifies a step by a version's latest claim and by what must happen to the version.
type Key = (Party, Action);

#[derive(Clone)]
struct Step {
    version: NameVersion,
    since: Instant,
}

impl Step {
    /// A small version switches within milliseconds, and a long download is not asked about often.
    fn pause(&self) -> Duration {
        (self.since.elapsed() / 4).clamp(MIN_DELAY, MAX_DELAY)
    }
}

pub(super) struct Switcher {
    peer: PeerId,
    placement: Placement,
    publisher: Arc<Publisher>,
}

impl Switcher {
    pub(super) fn new(peer: &Peer, publisher: &Arc<Publisher>) -> Self {
        Self {
            peer: peer.id,
            placement: peer.placement.clone(),
            publisher: Arc::clone(publisher),
        }
    }

    pub(super) async fn run(self) {
        let mut changes = self.publisher.directory.all.subscribe();
        changes.mark_changed();
        let mut turns = Turns::<Key, Step>::default();
        let mut running = FuturesUnordered::new();

        loop {
            let due_at = turns.next_due_at().filter(|_| running.len() < MAX_RUNNING);
            tokio::select! {
                // A change can make a due step needless, so it is read first.
                biased;
                Some(key) = running.next() => turns.postpone(&key, |step, _| step.pause()),
                Ok(()) = changes.changed() => self.plan(&changes.borrow_and_update(), &mut turns),
                () = sleep_until(due_at.unwrap_or_else(Instant::now)), if due_at.is_some() => {
                    if let Some((key, step, _)) = turns.take_due(Instant::now()) {
                        running.push(self.take(key, step.version));
                    }
                }
                else => return,
            }
        }
    }

    /// Queues the steps that the names need, and drops all others. A step that has succeeded ends
    /// only here, once the pinset shows its effect.
    fn plan(&self, names: &BTreeMap<String, PublishedName>, turns: &mut Turns<Key, Step>) {
        let members = self.placement.membership().live_members();
        let now = Instant::now();
        let mut needed = BTreeSet::new();

        let mut own = self.publisher.own.lock();
        for version in names.values().flat_map(|name| &name.versions) {
            let n_requests = own
                .extract_if(.., |claim| version.claims.contains(claim))
                .count();
            let Some(key) = key_of(version) else { continue };
            let (_, action) = key;
            // A folder is thinned by its own rules.
            let is_folder = |name: &PublishedName| name.latest.is_some();
            if action == Action::Release && names.get(&version.name).is_some_and(is_folder) {
                continue;
            }

            let first = match action {
                Action::Activate => TURN,
                Action::Release => GRACE,
            };
            let delay = first + TURN * n_closer(&version.cid, &self.peer, &members);
            let step = Step {
                version: version.clone(),
                since: now,
            };
            turns.insert(key.clone(), step, Some(now + delay));

            // The peer that has received the request does not wait for its turn.
            if n_requests > 0 && action == Action::Activate {
                turns.hurry(&key);
            }
            needed.insert(key);
        }
        turns.retain(|key| needed.contains(key));

        // A claim that another member has already changed never appears.
        let n_stale = own.len().saturating_sub(MAX_RUNNING);
        own.drain(..n_stale);
    }

    async fn take(&self, key: Key, version: NameVersion) -> Key {
        if let Err(cause) = self.try_take(&key, &version).await {
            warn!(
                target: "cluster",
                "version {} of {} stays as it is for now: {cause}",
                version.version,
                version.name
            );
        }
        key
    }

    async fn try_take(&self, key: &Key, planned: &NameVersion) -> Result<()> {
        let (party, action) = key;
        if *action == Action::Activate && !self.is_replicated(planned).await? {
            return Ok(());
        }

        // Another member may have taken the step, or a client may have rolled back or removed the
        // name.
        self.publisher.catch_up().await?;
        let name = self.publisher.directory.get(&planned.name).await?;
        let versions = name.map(|name| name.versions).unwrap_or_default();
        let Some(version) = versions
            .iter()
            .find(|version| key_of(version).as_ref() == Some(key))
        else {
            return Ok(());
        };

        if *action == Action::Release {
            let NameVersion {
                name,
                version: number,
                cid,
                ..
            } = version;
            info!(target: "cluster", "releasing version {number} of {name}, which is {cid}");
            return self.publisher.release(version, &Caller::users()).await;
        }

        let later = self.latest_replicated_after(version, &versions).await?;
        let (version, party) = later.unwrap_or_else(|| (version, party.clone()));
        let NameVersion {
            name,
            version: number,
            cid,
            ..
        } = version;
        info!(target: "cluster", "switching {name} to version {number}, which is {cid}");
        self.publisher
            .change(Request::new(*cid, party, Change::Activate))
            .await
    }

    /// Returns the last version that was requested after `version` and has its replicas, with the
    /// party to activate. A restore makes all versions of a name pending at once, and the older
    /// ones must not be served on the way.
    async fn latest_replicated_after<'a>(
        &self,
        version: &NameVersion,
        versions: &'a [NameVersion],
    ) -> Result<Option<(&'a NameVersion, Party)>> {
        let own = version.awaited().map_or(0, |claim| claim.stamp);
        let mut later: Vec<(&NameVersion, &VersionClaim)> = versions
            .iter()
            .filter_map(|other| Some((other, other.awaited().filter(|claim| claim.stamp > own)?)))
            .collect();
        later.sort_unstable_by_key(|(_, claim)| Reverse(claim.stamp));

        for (other, claim) in later {
            if self.is_replicated(other).await? {
                return Ok(Some((other, claim.party(&other.cid))));
            }
        }
        Ok(None)
    }

    /// Returns whether a version has its own minimum of replicas.
    async fn is_replicated(&self, version: &NameVersion) -> Result<bool> {
        let writer = &self.publisher.writer;
        let Some(pin) = writer.reader.get_local(&version.cid)? else {
            return Ok(false);
        };

        let min = usize::try_from(version.replication_factor_min).ok();
        let min = min.filter(|min| *min > 0);
        let intent = if version.is_change() {
            Intent::Advance
        } else {
            Intent::Supersede
        };
        Ok(writer.replicas.suffice(&pin, intent, min).await)
    }
}

/// Returns the step that a version needs, if any.
fn key_of(version: &NameVersion) -> Option<Key> {
    let (claim, action) = if version.state == VersionState::Releasing {
        (version.claims.first()?, Action::Release)
    } else {
        (version.awaited()?, Action::Activate)
    };
    Some((claim.party(&version.cid), action))
}
