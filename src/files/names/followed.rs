//! The names that this peer follows, with the outcome of the last check of each.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{FollowState, FollowStatus, PublishedName, VersionState};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// How long a version may be pending, or a source may fail, before the health summary says so.
const WARN_AFTER_SECS: i64 = 86_400;

/// How one name is followed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) name: String,
    pub(super) source: String,
    pub(super) interval: Duration,
    pub(super) max_bytes: u64,
}

/// What a check has found.
pub(super) struct Outcome {
    pub(super) state: FollowState,
    pub(super) detail: String,
    /// When the state began, if the pinset tells.
    pub(super) since: Option<Time>,
}

impl Outcome {
    pub(super) fn new(state: FollowState, detail: impl Into<String>) -> Self {
        Self {
            state,
            detail: detail.into(),
            since: None,
        }
    }
}

struct Entry {
    subscription: Subscription,
    stop: CancellationToken,
    /// The outcome of the last complete check.
    last: Outcome,
    checked_at: Option<Time>,
    /// What the running check does, if that may take long.
    activity: Option<String>,
}

impl Entry {
    fn status(&self) -> FollowStatus {
        let mut status = FollowStatus::default();
        status.source.clone_from(&self.subscription.source);
        status.checked_at = self.checked_at;

        // A retry does not hide the failure before it.
        match &self.activity {
            Some(activity) if self.last.state != FollowState::Failed => {
                status.detail.clone_from(activity);
            }
            _ => {
                status.state = self.last.state;
                status.detail.clone_from(&self.last.detail);
            }
        }
        status
    }

    fn needs_attention(&self, now: Time) -> bool {
        let is_old = |since: Time| now.unix() - since.unix() >= WARN_AFTER_SECS;
        match self.last.state {
            FollowState::Refused => true,
            FollowState::Pending | FollowState::Failed => self.last.since.is_some_and(is_old),
            _ => false,
        }
    }
}

/// The followed names. The lock is never held across an await.
#[derive(Default)]
pub(crate) struct FollowedNames(Mutex<BTreeMap<String, Entry>>);

impl FollowedNames {
    /// Replaces the subscriptions, and stops those that have ended or changed. Returns the ones
    /// that must be started, each with the token that will stop it.
    pub(super) fn replace(
        &self,
        wanted: Vec<Subscription>,
    ) -> Vec<(Subscription, CancellationToken)> {
        let mut entries = self.0.lock();
        for (_, ended) in entries.extract_if(.., |_, entry| !wanted.contains(&entry.subscription)) {
            ended.stop.cancel();
        }

        let mut started = Vec::new();
        for subscription in wanted {
            if entries.contains_key(&subscription.name) {
                continue;
            }

            let stop = CancellationToken::new();
            started.push((subscription.clone(), stop.clone()));
            let name = subscription.name.clone();
            let entry = Entry {
                subscription,
                stop,
                last: Outcome::new(FollowState::Checking, ""),
                checked_at: None,
                activity: None,
            };
            entries.insert(name, entry);
        }
        started
    }

    pub(super) fn set_activity(&self, subscription: &Subscription, activity: String) {
        self.update(subscription, |entry| entry.activity = Some(activity));
    }

    /// Stores the outcome of a check, and logs the beginning and the end of a fault.
    pub(super) fn record(&self, subscription: &Subscription, mut outcome: Outcome) {
        let Subscription { name, source, .. } = subscription;
        let is_fault = |state| matches!(state, FollowState::Refused | FollowState::Failed);
        let now = Time::now().truncate_to_secs();

        self.update(subscription, |entry| {
            if outcome.state == entry.last.state {
                outcome.since = outcome.since.or(entry.last.since);
            } else if is_fault(outcome.state) {
                warn!(target: "cluster", "{name} cannot follow {source}: {}", outcome.detail);
            } else if is_fault(entry.last.state) {
                info!(target: "cluster", "{name} follows {source} again");
            }

            outcome.since.get_or_insert(now);
            entry.last = outcome;
            entry.checked_at = Some(now);
            entry.activity = None;
        });
    }

    /// Changes the entry of a subscription, unless that has been replaced.
    fn update(&self, subscription: &Subscription, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.0.lock().get_mut(&subscription.name)
            && entry.subscription == *subscription
        {
            change(entry);
        }
    }

    pub(super) fn source_of(&self, name: &str) -> Option<String> {
        let entries = self.0.lock();
        Some(entries.get(name)?.subscription.source.clone())
    }

    /// Adds the status of a name's source, if this peer follows one.
    pub(super) fn annotate(&self, name: &mut PublishedName) {
        name.follows = self.0.lock().get(&name.name).map(Entry::status);

        // The check that a switch starts may take a minute.
        let mut states = name.versions.iter().map(|version| version.state);
        if let Some(status) = &mut name.follows
            && status.state == FollowState::Pending
            && !states.any(|state| state == VersionState::Pending)
        {
            status.state = FollowState::Checking;
            status.detail.clear();
        }
    }

    /// Adds the followed names that have no version yet to an alphabetical list.
    pub(super) fn complete(&self, names: &mut Vec<PublishedName>) {
        for name in self.0.lock().keys() {
            if let Err(at) = names.binary_search_by(|listed| listed.name.cmp(name)) {
                names.insert(at, PublishedName::without_versions(name));
            }
        }
    }

    /// Describes the names that need the operator, for the health summary. Empty if there are none.
    pub(crate) fn fault(&self) -> String {
        let now = Time::now();
        let entries = self.0.lock();
        let faulty = entries.iter().filter(|(_, one)| one.needs_attention(now));
        let described = faulty.map(|(name, entry)| format!("{name}: {}", entry.last.detail));
        described.collect::<Vec<_>>().join("; ")
    }
}
