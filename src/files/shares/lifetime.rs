//! Decides whether a share works, ends it with its content, and brings it back with that.
//!
//! A peer that removes something ends its shares before it responds. The [`review`] covers the
//! removals through Go peers, and the changes whose peer has not got that far.

mod deletion;
mod follow;
mod review;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, ListedToken, NameVersion, PartyKind, Pin, PublishedName, ShareRequest};
use parking_lot::Mutex;
use peer::Peer;
use peer::ipfs::content::Content;
use peer::pins::reader::PinReader;
use peer::tokens::Tokens;
use peer::tokens::share::{OpenShare, Root, Share, mark_of};
use tokio::sync::Notify;
use tracing::debug;
use wire::tokens::{ShareEnding, ShareSource};

use self::follow::{Checked, in_version, shown_version};
use super::holds::Holds;
use crate::folders::ClusterHost;
use crate::names::directory::NameDirectory;

/// How often a visitor's request starts again because the folder has changed meanwhile.
const MAX_OPENINGS: usize = 3;

/// The lifetimes of shares.
pub struct Shares {
    tokens: Arc<OnceLock<Tokens>>,
    is_follower: bool,
    reader: Arc<PinReader>,
    content: Arc<Content>,
    pub(crate) names: Arc<NameDirectory>,
    host: Arc<ClusterHost>,
    pub(super) holds: Holds,
    /// For the ID of each share's token, how far its folder is known to have nothing for it. The
    /// lock is never held across an await.
    checked: Mutex<HashMap<String, Checked>>,
    changed: Notify,
}

impl Shares {
    pub(crate) fn start(
        peer: &Peer,
        names: &Arc<NameDirectory>,
        host: &Arc<ClusterHost>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            tokens: Arc::clone(&peer.tokens),
            is_follower: peer.config.follower_mode,
            reader: Arc::clone(&peer.reader),
            content: Arc::clone(&peer.content),
            names: Arc::clone(names),
            host: Arc::clone(host),
            holds: Holds::new(peer),
            checked: Mutex::default(),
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
        for mut share in tokens.active_shares() {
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
            share.set_ending(Some(ending));
            changes.push(share);
        }
        tokens.update_shares(changes).await
    }

    /// Returns the ID of the folder that a request names, if it names one. `pin` must be a version.
    pub(super) async fn id_of(&self, request: &ShareRequest, pin: &Pin) -> Result<Option<String>> {
        let wanted = request.published_name.as_str();
        if wanted.is_empty() {
            return Ok(None);
        }

        match self.names.find(wanted).await? {
            Some(found) if pin.version_claims().any(|claim| claim.name == found.id()) => {
                Ok(Some(found.id().to_owned()))
            }
            _ => Err(Error::bad_request(format!(
                "{} is not a version of the name {wanted:?}",
                pin.cid
            ))),
        }
    }

    /// Returns what a new share belongs to. `content` is the CID at its path in `pin`, which is a
    /// version of the folder `id`, if that is given.
    pub(super) async fn source_for(
        &self,
        id: Option<&str>,
        is_latest: bool,
        pin: &Pin,
        content: Cid,
    ) -> Result<ShareSource> {
        let mut claims = pin.claims();
        claims.retain(|claim| claim.party.kind() != PartyKind::Name && !claim.is_given_up());
        let owner = claims.first().map(|claim| claim.party.clone());
        let has_owner = claims.iter().any(|claim| !claim.party.is_internal());

        let versions = pin.version_claims();
        let versions = versions.filter(|version| id.is_none_or(|id| version.name == id));
        let latest = versions.max_by_key(|version| version.stamp);
        let needs_name = is_latest || id.is_some();

        match (latest, owner) {
            (Some(version), _) if needs_name || !has_owner => {
                let name = version.name;
                let found = self.names.get(&name).await?;
                let since = mark_of(found.as_ref());
                if is_latest {
                    return Ok(ShareSource::Latest { name, since });
                }

                let shown = found.as_ref().and_then(shown_version);
                Ok(ShareSource::Version {
                    name,
                    content: content.to_string(),
                    stamp: shown.map_or(0, |shown| shown.stamp),
                    since,
                })
            }
            (_, Some(owner)) if !needs_name => Ok(ShareSource::Pin { owner }),
            _ => Err(Error::bad_request(format!(
                "{} belongs to no published name, so it has no latest version",
                pin.cid
            ))),
        }
    }

    /// Returns what a share's visitor may read. Fails with the status 404 if it has ended.
    pub async fn open(&self, mut share: Share) -> Result<OpenShare> {
        for _ in 0..MAX_OPENINGS {
            let name = self.name_of(&share).await?;
            if let Some(name) = &name {
                match Box::pin(self.follow(name, Some(&share.token.id))).await {
                    // The review tries again, and meanwhile the share gives what was shared.
                    Err(cause) if matches!(share.root, Root::Cid(_)) => {
                        debug!(target: "cluster", "a link cannot follow its file: {cause}");
                    }
                    followed => followed?,
                }
            }

            share = self.stored(&share).unwrap_or(share);
            if is_ahead_of(&share, name.as_ref()) {
                continue;
            }
            if !self.works(&share, name.as_ref()).await? {
                break;
            }

            let path = match &share.root {
                Root::Cid(root) => share.path_in(*root),
                Root::Name(_) => {
                    let shown = name.as_ref().and_then(shown_version);
                    in_version(shown.ok_or_else(Error::not_found)?.cid, &share.path)
                }
            };
            let content = share.content();
            return Ok(OpenShare { path, content });
        }
        Err(Error::not_found())
    }

    /// Marks the shares of a list that do not work although their tokens are active, and gives
    /// the others their present name and path.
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

            // A fixed share names its version, for as long as its path there is the present one.
            let shows_name = share.is_moved || matches!(share.root, Root::Name(_));
            if let Some(name) = name.filter(|_| shows_name && !token.ended) {
                token.share = share.text_in(&self.names.name_of(&name.name).await?);
            }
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

    /// Ends the shares of the versions that a client has removed from the folder with the ID `name`.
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

        if left.is_none() {
            self.release_all(name).await?;
        }
        Ok(())
    }

    /// Ends the shares of a folder that goes to the trash at `stamp`, and returns their names.
    pub(crate) async fn on_folder_removed(&self, id: &str, stamp: u64) -> Result<Vec<String>> {
        let mut shares = self.shares_of(id);
        shares.retain(|share| share.ending().is_none());
        let names = shares.iter().map(|it| it.token.name.clone()).collect();

        let ending = ShareEnding::Versions {
            first: stamp,
            last: stamp,
        };
        self.end(shares, &ending).await?;
        self.release_all(id).await?;
        Ok(names)
    }

    /// Gives a folder that is back as `new_id` the shares that it had when it was removed at `stamp`.
    pub(crate) async fn on_folder_restored(
        &self,
        old_id: &str,
        stamp: u64,
        new_id: &str,
        notice: &Notice,
    ) -> Result<()> {
        let mut shares = self.shares_of(old_id);
        let Some(folder) = self.names.get(new_id).await? else {
            return Ok(());
        };
        shares.retain(|share| share.since().1 <= stamp && share.belongs_to(&folder));

        let mut undone = Vec::new();
        let mut waiting = Vec::new();
        for mut share in shares {
            let is_undone = is_ended_with_folder(&share, stamp);
            let ending = share.ending().cloned();
            let is_in_trash = matches!(ending, Some(ShareEnding::Path { .. }));
            share.move_to(new_id, share.since(), share.path.clone());

            // One that still works has missed the removal, whose peer must have died.
            if is_undone || ending.is_none() && old_id != new_id {
                undone.push(share);
            } else if is_in_trash && old_id != new_id {
                share.set_ending(ending);
                waiting.push(share);
            }
        }

        self.store(waiting).await?;
        self.revive(undone, notice).await
    }

    /// Ends the claims of all shares into a folder. A claim outlives the token of its share if the
    /// pinset was imported.
    async fn release_all(&self, id: &str) -> Result<()> {
        for hold in self.holds.list().await?.iter().filter(|it| it.name == id) {
            self.holds.release(hold).await?;
        }
        Ok(())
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

    /// Reads a share again.
    fn stored(&self, share: &Share) -> Option<Share> {
        self.tokens.get()?.share(&share.token.id)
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
        for share in &mut shares {
            share.set_ending(Some(ending.clone()));
        }
        self.store(shares).await
    }

    /// Makes shares work again, unless their content or their name is gone.
    async fn revive(&self, shares: Vec<Share>, notice: &Notice) -> Result<()> {
        let mut revived = Vec::new();
        for mut share in shares {
            if self.keep_content(&share, notice).await? {
                share.set_ending(None);
                revived.push(share);
            }
        }
        self.store(revived).await
    }

    /// Makes the claim of a share, if it needs one. Returns false if its content or its name is gone.
    async fn keep_content(&self, share: &Share, notice: &Notice) -> Result<bool> {
        let Some(hold) = share.hold() else {
            return Ok(true);
        };
        let Some((pin, _)) = self.latest_version(&hold.name).await? else {
            return Ok(false);
        };
        match self.content.find(&hold.cid.into()).await {
            Err(cause) if cause.is_not_found() => return Ok(false),
            found => found?,
        };

        self.holds.make(&share.token, &hold, &pin, notice).await?;
        Ok(true)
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

    /// Stores changed shares, and ends the claims that they no longer need.
    async fn store(&self, shares: Vec<Share>) -> Result<()> {
        let Some(tokens) = self.tokens.get() else {
            return Ok(());
        };

        let mut holds = HashSet::new();
        for before in shares.iter().filter_map(|share| self.stored(share)) {
            let own = [before.hold(), before.first_hold()].into_iter().flatten();
            holds.extend(own.filter(|hold| before.needs(hold)));
        }

        // The ending is written before the claims go. A share without its claim would be taken for
        // one whose pin was removed, and only a restore of that pin would bring it back.
        tokens.update_shares(shares).await?;
        for hold in holds {
            let share = tokens.share(&hold.token_id);
            if share.is_some_and(|share| !share.needs(&hold)) {
                self.holds.release(&hold).await?;
            }
        }
        Ok(())
    }
}

/// Returns whether a share has got further than the versions that were read for it. Its path may
/// be that of another file there.
fn is_ahead_of(share: &Share, name: Option<&PublishedName>) -> bool {
    let Some(name) = name else {
        return false;
    };

    let latest = name.latest.as_ref().map(|latest| latest.stamp);
    let is_later = latest.is_some_and(|latest| share.placed_at() > Some(latest));
    share.name().as_ref() != Some(&name.name) || is_later && matches!(share.root, Root::Name(_))
}

/// Returns whether a share has ended because its folder was removed at `stamp`. If the review has
/// noticed that first, it has recorded only its own time.
fn is_ended_with_folder(share: &Share, stamp: u64) -> bool {
    match share.ending() {
        Some(ShareEnding::Versions { first: 0, last }) => *last >= stamp,
        Some(ShareEnding::Versions { first, last }) => (*first, *last) == (stamp, stamp),
        _ => false,
    }
}

/// Returns whether a share needs a name, and `found` is not that.
fn has_lost_name(share: &Share, found: Option<&PublishedName>) -> bool {
    share.name().is_some() && !found.is_some_and(|name| share.belongs_to(name))
}
