//! Decides whether a share works, ends it with its content, and brings it back with that.
//!
//! A peer that removes something ends its shares before it responds. The [`review`] covers the
//! removals through Go peers.

mod review;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, OnceLock};

use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{
    ChangedFolder, Cid, ContentPath, ListedToken, NameVersion, PartyKind, Pin, PublishedName,
    ShareRequest, VersionClaim,
};
use parking_lot::Mutex;
use peer::Peer;
use peer::ipfs::content::Content;
use peer::pins::reader::PinReader;
use peer::tokens::Tokens;
use peer::tokens::share::{OpenShare, Root, Share, mark_of};
use tokio::sync::Notify;
use tracing::debug;
use wire::tokens::{ShareEnding, ShareSource, ShareState};

use super::holds::{Hold, Holds};
use crate::names::directory::NameDirectory;

/// The lifetimes of shares.
pub struct Shares {
    tokens: Arc<OnceLock<Tokens>>,
    is_follower: bool,
    reader: Arc<PinReader>,
    content: Arc<Content>,
    pub(crate) names: Arc<NameDirectory>,
    pub(super) holds: Holds,
    /// For each name, the stamp of the last rollback that has been applied to its shares. The lock is
    /// never held across an await.
    applied_rollbacks: Mutex<HashMap<String, u64>>,
    changed: Notify,
}

impl Shares {
    pub(crate) fn start(peer: &Peer, names: &Arc<NameDirectory>) -> Arc<Self> {
        let this = Arc::new(Self {
            tokens: Arc::clone(&peer.tokens),
            is_follower: peer.config.follower_mode,
            reader: Arc::clone(&peer.reader),
            content: Arc::clone(&peer.content),
            names: Arc::clone(names),
            holds: Holds::new(peer),
            applied_rollbacks: Mutex::default(),
            changed: Notify::new(),
        });

        if !this.is_follower {
            let review = review::Review::new(peer, &this);
            peer.tasks.spawn_until_stopped("links", review.run());
        }
        this
    }

    /// Records that a pin has changed. `None` means that anything may have.
    pub fn on_change(&self, cid: Option<&Cid>) {
        let tokens = self.tokens.get();
        if tokens.is_some_and(|tokens| cid.is_none_or(|cid| tokens.has_shares_to(cid))) {
            self.changed.notify_one();
        }
    }

    /// Ends the shares that a change of a pin has left without their content.
    pub(crate) async fn end_with_pin(&self, before: &Pin, after: Option<&Pin>) -> Result<()> {
        let tokens = self.tokens.get();
        let Some(tokens) = tokens.filter(|tokens| tokens.has_shares_to(&before.cid)) else {
            return Ok(());
        };

        let mut changes = Vec::new();
        for share in tokens.active_shares() {
            let is_lost = share.anchor() == Some(before.cid)
                && share.is_kept_by(before)
                && !after.is_some_and(|after| share.is_kept_by(after));
            if !is_lost {
                continue;
            }

            // Only the latest removal of a pin can be undone.
            let ending = match share.ending() {
                None => ShareEnding::Pin,
                Some(ShareEnding::Pin) => ShareEnding::Final,
                Some(_) => continue,
            };
            changes.push(share.with_ending(Some(ending)));
        }
        tokens.set_share_states(changes).await
    }

    /// Returns what a new share belongs to. `content` is the CID at its path in `pin`.
    pub(super) async fn source_for(
        &self,
        request: &ShareRequest,
        pin: &Pin,
        content: Cid,
    ) -> Result<ShareSource> {
        let wanted = request.published_name.as_str();
        let mut claims = pin.claims();
        claims.retain(|claim| claim.party.kind() != PartyKind::Name && !claim.is_given_up());
        let owner = claims.first().map(|claim| claim.party.clone());
        let has_owner = claims.iter().any(|claim| !claim.party.is_internal());

        let mut versions: Vec<VersionClaim> = pin.version_claims().collect();
        versions.retain(|version| wanted.is_empty() || version.name == wanted);
        let latest = versions.into_iter().max_by_key(|version| version.stamp);
        let needs_name = request.is_latest || !wanted.is_empty();

        match (latest, owner) {
            (Some(VersionClaim { name, .. }), _) if needs_name || !has_owner => {
                let found = self.names.get(&name).await?;
                let since = mark_of(found.as_ref());
                if request.is_latest {
                    return Ok(ShareSource::Latest { name, since });
                }

                let current = found.and_then(|found| found.current);
                Ok(ShareSource::Version {
                    name,
                    content: content.to_string(),
                    stamp: current.map_or(0, |current| current.stamp),
                    since,
                })
            }
            (_, Some(owner)) if !needs_name => Ok(ShareSource::Pin { owner }),
            _ if wanted.is_empty() => Err(Error::bad_request(format!(
                "{} belongs to no published name, so it has no latest version",
                pin.cid
            ))),
            _ => Err(Error::bad_request(format!(
                "{} is not a version of the name {wanted:?}",
                pin.cid
            ))),
        }
    }

    /// Returns what a share's visitor may read. Fails with the status 404 if it has ended.
    pub async fn open(&self, share: Share) -> Result<OpenShare> {
        let name = self.name_of(&share).await?;
        let share = match (&name, self.tokens.get()) {
            (Some(name), Some(tokens)) => {
                // The review tries again, and meanwhile the share gives what was shared.
                if let Err(cause) = self.apply_rollback(name).await {
                    debug!(target: "cluster", "cannot apply a rollback to links: {cause}");
                }
                tokens.share(&share.token.id).unwrap_or(share)
            }
            _ => share,
        };
        if !self.works(&share, name.as_ref()).await? {
            return Err(Error::not_found());
        }

        let root = match &share.root {
            Root::Cid(root) => *root,
            Root::Name(_) => {
                // Whoever has changed a folder expects to see that at once.
                let shown = name.and_then(|name| name.latest.or(name.current));
                shown.ok_or_else(Error::not_found)?.cid
            }
        };
        Ok(OpenShare {
            path: share.path_in(root),
            content: share.content(),
        })
    }

    /// Marks the shares of a list that do not work although their tokens are active.
    pub async fn mark_ended(&self, listed: &mut [ListedToken]) -> Result<()> {
        let Some(tokens) = self.tokens.get() else {
            return Ok(());
        };

        let now = Time::now();
        let mut names: HashMap<Option<String>, Option<PublishedName>> = HashMap::new();
        for token in listed.iter_mut().filter(|one| one.details.is_active(now)) {
            let Some(share) = tokens.share(&token.details.id) else {
                continue;
            };
            token.ended = share.ending().is_some();
            // A peer that does not know the pinset cannot tell whether the content is there.
            if token.ended || !self.names.is_known() {
                continue;
            }

            if let Entry::Vacant(entry) = names.entry(share.name()) {
                entry.insert(self.name_of(&share).await?);
            }
            let name = names.get(&share.name()).and_then(Option::as_ref);
            token.ended = !self.works(&share, name).await?;
        }
        Ok(())
    }

    async fn name_of(&self, share: &Share) -> Result<Option<PublishedName>> {
        match share.name() {
            Some(name) => self.names.get(&name).await,
            None => Ok(None),
        }
    }

    /// Returns whether a share works. `name` is its published name, if that exists.
    async fn works(&self, share: &Share, name: Option<&PublishedName>) -> Result<bool> {
        if share.ending().is_some() || has_lost_name(share, name) {
            return Ok(false);
        }
        let Some(anchor) = share.anchor() else {
            return Ok(true);
        };

        let now = Time::now();
        let pin = self.reader.get_submitted(&anchor).await?;
        let claims = pin.map(|pin| share.claims_on(&pin)).unwrap_or_default();
        Ok(claims.iter().any(|claim| !claim.is_expired_at(now)))
    }

    /// Ends the shares of the versions that a client has removed from a name.
    pub(crate) async fn on_removed(&self, name: &str, removed: &[NameVersion]) -> Result<()> {
        let mut shares = self.shares_of(name);
        let left = self.names.get(name).await?;
        if let Some(left) = &left {
            let has = |versions: &[NameVersion], cid: &Cid| versions.iter().any(|v| v.cid == *cid);
            shares.retain(|share| match &share.root {
                Root::Cid(root) => has(removed, root) && !has(&left.versions, root),
                Root::Name(_) => false,
            });
        }

        let claims = removed.iter().flat_map(|version| &version.claims);
        let ids = claims.map(|claim| claim.id);
        let ending = ShareEnding::Versions {
            first: ids.clone().min().unwrap_or(0),
            last: ids.max().unwrap_or(0),
        };
        self.end(shares, &ending).await?;

        // A claim outlives the token of its share if the pinset was imported.
        if left.is_none() {
            for hold in self.holds.list().await?.iter().filter(|it| it.name == name) {
                self.holds.release(hold).await?;
            }
        }
        Ok(())
    }

    /// Ends the shares to paths that a change has removed from the version `parent` of a folder.
    /// Adds their names to the result, and those of the shares that still show such a path.
    pub(crate) async fn on_paths_removed(
        &self,
        paths: &[Vec<Vec<u8>>],
        parent: &str,
        changed: &mut ChangedFolder,
    ) -> Result<()> {
        let mut shares = self.shares_of(&changed.version.name);
        shares.retain(|share| share.ending().is_none());
        let is_removed = |share: &mut Share| paths.iter().any(|it| share.segments.starts_with(it));
        let ended: Vec<Share> = shares.extract_if(.., is_removed).collect();

        for share in shares {
            if self.shows_any(&share, paths).await {
                changed.remaining_links.push(share.token.name);
            }
        }

        changed.ended_links = ended.iter().map(|share| share.token.name.clone()).collect();
        let ending = ShareEnding::Path {
            from: parent.to_owned(),
            stamp: changed.version.stamp,
        };
        self.end(ended, &ending).await
    }

    /// Returns whether a share into a version may show one of these paths of its name.
    async fn shows_any(&self, share: &Share, paths: &[Vec<Vec<u8>>]) -> bool {
        let below = paths
            .iter()
            .filter_map(|it| it.strip_prefix(&share.segments[..]));
        let Some(root) = share.content() else {
            return false;
        };

        for segments in below.map(<[_]>::to_vec).collect::<Vec<_>>() {
            // A path that cannot be looked up counts as shown, so the user is warned.
            let found = self.content.find(&ContentPath { root, segments }).await;
            if !matches!(found, Ok(None)) {
                return true;
            }
        }
        false
    }

    /// Brings back the shares that the removal of a pin had ended. `restored` has only the claims
    /// that were removed.
    pub(crate) async fn on_restored(&self, restored: &Pin, notice: &Notice) -> Result<()> {
        let is_undone = |share: &Share| match share.ending() {
            Some(ShareEnding::Pin) => {
                share.anchor() == Some(restored.cid)
                    && (share.content().is_some() || share.is_kept_by(restored))
            }
            Some(ShareEnding::Versions { first, last }) => restored.version_claims().any(|claim| {
                (*first..=*last).contains(&claim.id) && share.name() == Some(claim.name)
            }),
            _ => false,
        };

        let shares = self.tokens.get().map(Tokens::active_shares);
        let shares = shares.into_iter().flatten().filter(is_undone);
        self.revive(shares.collect(), notice).await
    }

    /// If the current version of a name is the result of a rollback, ends the shares whose path that
    /// has dropped, and brings back those whose version it has returned to.
    async fn apply_rollback(&self, name: &PublishedName) -> Result<()> {
        let Some(current) = name.current.as_ref().filter(|it| it.is_rolled_back_to()) else {
            return Ok(());
        };
        let applied = self.applied_rollbacks.lock().get(&name.name).copied();
        if self.is_follower || applied == Some(current.stamp) {
            return Ok(());
        }

        let mut shares = self.shares_of(&name.name);
        let is_undone = |share: &mut Share| {
            matches!(share.ending(), Some(ShareEnding::Path { from, stamp })
                if *from == current.id && *stamp < current.stamp)
        };
        let undone = shares.extract_if(.., is_undone).collect();
        // This runs in the review or for a visitor, and neither waits for a write of its own.
        Box::pin(self.revive(undone, &Notice::default())).await?;

        let earlier = name.versions.iter().filter(|it| it.was_current());
        let earlier = earlier.filter(|version| version.stamp < current.stamp);
        if let Some(left) = earlier.max_by_key(|version| version.stamp) {
            shares.retain(|share| {
                matches!(share.source(), ShareSource::Version { stamp, .. } if stamp < current.stamp)
            });
            Box::pin(self.end_dropped(shares, left, current)).await?;
        }

        let mut applied = self.applied_rollbacks.lock();
        applied.insert(name.name.clone(), current.stamp);
        Ok(())
    }

    /// Ends those of `shares` whose path the version `left` has, and `current` has not.
    async fn end_dropped(
        &self,
        shares: Vec<Share>,
        left: &NameVersion,
        current: &NameVersion,
    ) -> Result<()> {
        let mut dropped = Vec::new();
        for share in shares.into_iter().filter(|share| share.ending().is_none()) {
            let has_path = self.content.find(&share.path_in(current.cid)).await?;
            if has_path.is_none() && self.content.find(&share.path_in(left.cid)).await?.is_some() {
                dropped.push(share);
            }
        }

        let ending = ShareEnding::Path {
            from: left.id.clone(),
            stamp: current.stamp,
        };
        self.end(dropped, &ending).await
    }

    fn shares_of(&self, name: &str) -> Vec<Share> {
        let mut shares = self
            .tokens
            .get()
            .map(Tokens::active_shares)
            .unwrap_or_default();
        shares.retain(|share| share.name().as_deref() == Some(name));
        shares
    }

    /// Ends those of `shares` that have not ended yet, and lets their content go.
    async fn end(&self, mut shares: Vec<Share>, ending: &ShareEnding) -> Result<()> {
        shares.retain(|share| share.ending().is_none());
        let ended = shares.iter().cloned();
        let ended = ended.map(|share| share.with_ending(Some(ending.clone())));
        // The ending is written before the claims go. A share without its claim would be taken for
        // one whose pin was removed, and only a restore of that pin would bring it back.
        self.set_states(ended.collect()).await?;

        for hold in shares.iter().filter_map(Hold::of) {
            self.holds.release(&hold).await?;
        }
        Ok(())
    }

    /// Makes shares work again, unless their content or their name is gone.
    async fn revive(&self, shares: Vec<Share>, notice: &Notice) -> Result<()> {
        let mut revived = Vec::new();
        for share in shares {
            let (share, mut state) = share.with_ending(None);
            if let (Some(hold), ShareSource::Version { stamp, .. }) =
                (Hold::of(&share), &mut state.source)
            {
                let Some((pin, latest_stamp)) = self.latest_version(&hold.name).await? else {
                    continue;
                };
                match self.content.find(&hold.cid.into()).await {
                    Err(cause) if cause.is_not_found() => continue,
                    found => found?,
                };

                let token = &share.token;
                let held = self.holds.make(token, &hold.name, hold.cid, &pin, notice);
                held.await?;
                *stamp = latest_stamp;
            }
            revived.push((share, state));
        }
        self.set_states(revived).await
    }

    /// Returns the pin and the stamp of the version that was requested last.
    async fn latest_version(&self, name: &str) -> Result<Option<(Pin, u64)>> {
        let versions = self.names.get(name).await?.map(|name| name.versions);
        let latest = versions.into_iter().flatten().max_by_key(|it| it.stamp);
        let Some(latest) = latest else {
            return Ok(None);
        };

        let pin = self.reader.get_local(&latest.cid)?;
        Ok(pin.map(|pin| (pin, latest.stamp)))
    }

    async fn set_states(&self, changes: Vec<(Share, ShareState)>) -> Result<()> {
        match self.tokens.get() {
            Some(tokens) => tokens.set_share_states(changes).await,
            None => Ok(()),
        }
    }
}

/// Returns whether a share needs a name, and `found` is not that.
fn has_lost_name(share: &Share, found: Option<&PublishedName>) -> bool {
    share.name().is_some() && !found.is_some_and(|name| share.belongs_to(name))
}
