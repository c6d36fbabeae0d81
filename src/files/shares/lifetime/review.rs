//! Brings the states of shares and their claims in line with the pinset.
//!
//! Each step can be repeated, so any member takes it. Those that write pins are left to the member
//! that is closest to the CID at first. The others act after a delay in which nothing has changed.
//! That is one delay for all steps, so the review has rounds, and no queue of turns.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_api::acknowledgement::Notice;
use cluster_types::{Cid, PeerId};
use members::{PinsetSync, PinsetUse};
use peer::Peer;
use peer::tokens::Tokens;
use peer::tokens::share::{Hold, Root, Share, mark_of};
use placement::{Placement, n_closer};
use tokio::time::sleep;
use tracing::{debug, info};
use wire::tokens::{ShareEnding, ShareSource, ShareState};

use super::{Shares, has_lost_name};
use crate::names::publisher::now_micros;

/// Changes within this time are reviewed together.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Delay after a step has failed, or was left to another member.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The ID of a share's token, and its claim. A share that moves gets another claim, which can
/// arrive after its state.
type Sighting = (String, Option<Hold>);

fn sighting_of(share: &Share) -> Sighting {
    (share.token.id.clone(), share.hold())
}

pub(super) struct Review {
    peer: PeerId,
    placement: Placement,
    sync: Arc<PinsetSync>,
    shares: Arc<Shares>,
    /// The IDs of the shares whose steps were left to another member before the last delay.
    overdue: HashSet<String>,
    /// The IDs of those whose steps the present round has left.
    left: HashSet<String>,
    /// The shares whose pin or name this peer has had since its start.
    seen: HashSet<Sighting>,
}

impl Review {
    pub(super) fn new(peer: &Peer, shares: &Arc<Shares>) -> Self {
        Self {
            peer: peer.id,
            placement: peer.placement.clone(),
            sync: Arc::clone(&peer.sync),
            shares: Arc::clone(shares),
            overdue: HashSet::new(),
            left: HashSet::new(),
            seen: HashSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let shares = Arc::clone(&self.shares);
        // The program attaches the tokens after the start, and then reports a change.
        let tokens = loop {
            match shares.tokens.get() {
                Some(tokens) => break tokens,
                None => shares.changed.notified().await,
            }
        };
        let mut token_changes = tokens.subscribe();
        let mut name_changes = shares.names.all.subscribe();
        self.sync.synced().await;

        loop {
            self.left.clear();
            let reviewed = self.review(tokens).await;
            if let Err(cause) = &reviewed {
                debug!(target: "cluster", "the links are reviewed again later: {cause}");
            }
            let is_unfinished = reviewed.is_err() || !self.left.is_empty();

            self.overdue.clear();
            tokio::select! {
                () = sleep(RETRY_DELAY), if is_unfinished => self.overdue.clone_from(&self.left),
                () = shares.changed.notified() => {}
                () = token_changes.changed() => {}
                _ = name_changes.changed() => {}
            }
            sleep(DEBOUNCE).await;
        }
    }

    async fn review(&mut self, tokens: &Tokens) -> Result<()> {
        if !tokens.has_shares() {
            return Ok(());
        }

        let holds = self.shares.holds.list().await?;
        // A step that fails does not hold up the others.
        let mut result = self.adopt_all(tokens, &holds).await;
        result = result.and(self.end_orphans(tokens).await);
        result = result.and(self.follow_all(tokens).await);
        result.and(self.release_unneeded(tokens, &holds).await)
    }

    /// Returns whether this peer should now write the pin of `cid` for a share.
    fn has_turn(&mut self, cid: &Cid, token_id: &str) -> bool {
        let members = self.placement.membership().live_members();
        let has_turn = n_closer(cid, &self.peer, &members) == 0 || self.overdue.contains(token_id);
        if !has_turn {
            self.left.insert(token_id.to_owned());
        }
        has_turn
    }

    /// Gives a state to the shares that an earlier release has stored.
    async fn adopt_all(&mut self, tokens: &Tokens, holds: &[Hold]) -> Result<()> {
        let mut result = Ok(());
        let mut adopted = Vec::new();
        for mut share in tokens.active_shares() {
            if share.state.is_some() {
                continue;
            }

            match self.derive_source(&share, holds).await {
                Ok(Some(source)) => {
                    share.state = Some(ShareState {
                        revision: 0,
                        ending: None,
                        source,
                    });
                    adopted.push(share);
                }
                Ok(None) => {}
                Err(cause) => result = Err(cause),
            }
        }
        result.and(tokens.update_shares(adopted).await)
    }

    /// Finds out what a share was shared from, and makes its claim if it needs one.
    async fn derive_source(
        &mut self,
        share: &Share,
        holds: &[Hold],
    ) -> Result<Option<ShareSource>> {
        let Root::Cid(root) = share.root else {
            return Ok(Some(share.source()));
        };
        if let Some(hold) = holds.iter().find(|hold| hold.token_id == share.token.id) {
            let latest = self.shares.latest_version(&hold.name).await?;
            return Ok(Some(ShareSource::Version {
                name: hold.name.clone(),
                content: hold.cid.to_string(),
                stamp: latest.map_or(0, |(_, stamp)| stamp),
                since: mark_of(self.shares.names.get(&hold.name).await?.as_ref()),
            }));
        }

        let Some(pin) = self.shares.reader.get_submitted(&root).await? else {
            return Ok(None);
        };
        let path = share.path_in(root);
        let mut content = root;
        if pin.has_versions() {
            if !self.has_turn(&root, &share.token.id) {
                return Ok(None);
            }
            content = self.shares.content.find(&path).await?.unwrap_or(root);
        }

        // A name outlasts a pin that somebody has added to keep one of its versions.
        let latest = pin.version_claims().max_by_key(|claim| claim.stamp);
        let id = latest.as_ref().map(|claim| claim.name.as_str());

        let shares = &self.shares;
        let source = shares.source_for(id, false, &pin, content).await?;
        if let ShareSource::Version { name, .. } = &source {
            let hold = Hold::new(content, name, &share.token);
            let notice = Notice::default();
            shares
                .holds
                .make(&share.token, &hold, &pin, &notice)
                .await?;
        }
        Ok(Some(source))
    }

    /// Ends the shares whose pin or name is gone.
    async fn end_orphans(&mut self, tokens: &Tokens) -> Result<()> {
        let mut shares = tokens.active_shares();
        shares.retain(|share| share.ending().is_none());
        let working: HashSet<Sighting> = shares.iter().map(sighting_of).collect();
        self.seen.retain(|sighting| working.contains(sighting));

        let mut orphans = Vec::new();
        for share in shares {
            if self.find_loss(&share).await?.is_some() {
                orphans.push(share);
            } else {
                self.seen.insert(sighting_of(&share));
            }
        }

        // A share can arrive before its pin, which any member may have.
        let is_unseen = |share: &Share| !self.seen.contains(&sighting_of(share));
        if orphans.iter().any(is_unseen) && !self.has_changes_of_all().await {
            for share in orphans.extract_if(.., |share| is_unseen(share)) {
                debug!(target: "cluster", "the link {} waits for its pin", share.token.name);
                self.left.insert(share.token.id);
            }
        }
        if orphans.is_empty() {
            return Ok(());
        }

        // An ending is replicated to all members, so the loss is confirmed on a current pinset.
        self.sync.require(PinsetUse::Judge).await?;
        self.shares.reader.read_barrier().await?;
        let holds = self.shares.holds.list().await?;

        let mut ended = Vec::new();
        for mut share in orphans {
            let awaits_adoption =
                share.state.is_none() && holds.iter().any(|hold| hold.token_id == share.token.id);
            if let Some(ending) = self
                .confirm_loss(&share)
                .await?
                .filter(|_| !awaits_adoption)
            {
                let name = &share.token.name;
                info!(target: "cluster", "the link {name} ends, because its content was removed");
                share.set_ending(Some(ending));
                ended.push(share);
            }
        }
        tokens.update_shares(ended).await
    }

    /// Returns whether every member that can write has confirmed that this peer has its changes.
    async fn has_changes_of_all(&self) -> bool {
        let membership = self.placement.membership();
        let writers = membership.possible_writers();
        if writers.iter().any(|peer| membership.is_missing(peer)) {
            return false;
        }
        self.sync.require_changes_of(&writers).await.is_ok()
    }

    /// Returns the removal that a share has lost its content to, by the names that were announced.
    async fn find_loss(&self, share: &Share) -> Result<Option<ShareEnding>> {
        let is_announced = |name: &String| {
            let names = self.shares.names.all.borrow();
            !has_lost_name(share, names.get(name))
        };
        if share.name().is_none_or(|name| is_announced(&name)) {
            return self.find_lost_pin(share).await;
        }
        self.confirm_loss(share).await
    }

    /// Like [`Self::find_loss`], by the pinset itself.
    async fn confirm_loss(&self, share: &Share) -> Result<Option<ShareEnding>> {
        if has_lost_name(share, self.shares.name_of(share).await?.as_ref()) {
            return Ok(Some(ShareEnding::Versions {
                first: 0,
                last: now_micros(),
            }));
        }
        self.find_lost_pin(share).await
    }

    async fn find_lost_pin(&self, share: &Share) -> Result<Option<ShareEnding>> {
        let Some(anchor) = share.anchor() else {
            return Ok(None);
        };

        let pin = self.shares.reader.get_submitted(&anchor).await?;
        let is_kept = pin.is_some_and(|pin| share.is_kept_by(&pin));
        Ok((!is_kept).then_some(ShareEnding::Pin))
    }

    /// Applies the events and rollbacks that the shares have missed.
    async fn follow_all(&self, tokens: &Tokens) -> Result<()> {
        let shares = tokens.active_shares();
        let shared_names: HashSet<String> = shares.iter().filter_map(Share::name).collect();
        let ids: HashSet<&String> = shares.iter().map(|share| &share.token.id).collect();
        self.shares.checked.lock().retain(|id, _| ids.contains(id));

        let mut result = Ok(());
        for name in &shared_names {
            let found = self.shares.names.all.borrow().get(name).cloned();
            if let Some(found) = found {
                result = result.and(Box::pin(self.shares.follow(&found, None)).await);
            }
        }
        result
    }

    /// Releases the claims of shares that have ended, have moved or were revoked. One whose share
    /// is unknown expires by itself.
    async fn release_unneeded(&mut self, tokens: &Tokens, holds: &[Hold]) -> Result<()> {
        for hold in holds {
            let Some(share) = tokens.share(&hold.token_id) else {
                continue;
            };

            let is_due = if share.token.revoked_at.is_some() {
                self.has_turn(&hold.cid, &hold.token_id)
            } else if is_unneeded(hold, &share) {
                // A share that moves or is brought back gets its claim first, so all members wait.
                self.left.insert(hold.token_id.clone());
                self.overdue.contains(&hold.token_id)
            } else {
                false
            };
            if is_due {
                self.shares.holds.release(hold).await?;
            }
        }
        Ok(())
    }
}

fn is_unneeded(hold: &Hold, share: &Share) -> bool {
    // A record that has come through a peer of release 0.4.0 lacks the state of a moved share.
    let may_lack_move = hold.is_moved && !share.is_moved;
    match share.ending() {
        None => share.is_moved && !share.needs(hold),
        Some(ShareEnding::Final) => !may_lack_move,
        Some(_) => true,
    }
}
