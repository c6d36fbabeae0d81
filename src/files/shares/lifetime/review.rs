//! Brings the states of links and their claims in line with the pinset.
//!
//! Each step can be repeated, so any member takes it. Those that write pins are left to the member
//! that is closest to the CID at first.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::{Cid, PeerId, ShareRequest};
use members::{PinsetSync, PinsetUse};
use placement::{Placement, n_closer};
use tokio::time::sleep;
use tracing::{debug, info};
use wire::tokens::{ShareEnding, ShareSource, ShareState};

use super::super::holds::Hold;
use super::{Shares, has_lost_name};
use crate::names::publisher::now_micros;
use peer::Peer;
use peer::tokens::Tokens;
use peer::tokens::share::{Root, Share, mark_of};

/// Changes within this time are reviewed together.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Delay after a step has failed, or was left to another member.
const RETRY_DELAY: Duration = Duration::from_secs(3);

pub(super) struct Review {
    peer: PeerId,
    placement: Placement,
    sync: Arc<PinsetSync>,
    links: Arc<Shares>,
    /// The IDs of the links whose steps were left to another member before the last delay.
    overdue: HashSet<String>,
    /// The IDs of those whose steps the present round has left.
    left: HashSet<String>,
    /// The IDs of the links whose pin or name this peer has had since its start.
    seen: HashSet<String>,
}

impl Review {
    pub(super) fn new(peer: &Peer, links: &Arc<Shares>) -> Self {
        Self {
            peer: peer.id,
            placement: peer.placement.clone(),
            sync: Arc::clone(&peer.sync),
            links: Arc::clone(links),
            overdue: HashSet::new(),
            left: HashSet::new(),
            seen: HashSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let links = Arc::clone(&self.links);
        let tokens = loop {
            match links.tokens.get() {
                Some(tokens) => break tokens,
                None => links.changed.notified().await,
            }
        };
        let mut token_changes = tokens.subscribe();
        let mut name_changes = links.names.all.subscribe();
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
                () = links.changed.notified() => {}
                () = token_changes.changed() => {}
                _ = name_changes.changed() => {}
            }
            sleep(DEBOUNCE).await;
        }
    }

    async fn review(&mut self, tokens: &Tokens) -> Result<()> {
        if !tokens.has_links() {
            return Ok(());
        }

        let holds = self.links.holds.list().await?;
        let mut result = self.adopt_all(tokens, &holds).await;
        result = result.and(self.end_orphans(tokens).await);
        result = result.and(self.apply_rollbacks(tokens).await);
        result.and(self.release_unneeded(tokens, &holds).await)
    }

    /// Returns whether this peer should now write the pin of `cid` for a link.
    fn has_turn(&mut self, cid: &Cid, token_id: &str) -> bool {
        let members = self.placement.membership().live_members();
        let has_turn = n_closer(cid, &self.peer, &members) == 0 || self.overdue.contains(token_id);
        if !has_turn {
            self.left.insert(token_id.to_owned());
        }
        has_turn
    }

    /// Gives a state to the links that an earlier release has stored.
    async fn adopt_all(&mut self, tokens: &Tokens, holds: &[Hold]) -> Result<()> {
        let mut result = Ok(());
        let mut adopted = Vec::new();
        for link in tokens.active_shares() {
            if link.state.is_some() {
                continue;
            }

            match self.derive_source(&link, holds).await {
                Ok(Some(source)) => {
                    let state = ShareState {
                        revision: 0,
                        ending: None,
                        source,
                    };
                    adopted.push((link, state));
                }
                Ok(None) => {}
                Err(cause) => result = Err(cause),
            }
        }
        result.and(tokens.set_share_states(adopted).await)
    }

    /// Finds out what a link was shared from, and makes its claim if it needs one.
    async fn derive_source(&mut self, link: &Share, holds: &[Hold]) -> Result<Option<ShareSource>> {
        let Root::Cid(root) = link.root else {
            return Ok(Some(link.source()));
        };
        if let Some(hold) = holds.iter().find(|hold| hold.token_id == link.token.id) {
            let latest = self.links.latest_version(&hold.name).await?;
            return Ok(Some(ShareSource::Version {
                name: hold.name.clone(),
                content: hold.cid.to_string(),
                stamp: latest.map_or(0, |(_, stamp)| stamp),
                since: mark_of(self.links.names.get(&hold.name).await?.as_ref()),
            }));
        }

        let Some(pin) = self.links.reader.get_submitted(&root).await? else {
            return Ok(None);
        };
        let path = link.path_in(root);
        let mut content = root;
        if pin.has_versions() {
            if !self.has_turn(&root, &link.token.id) {
                return Ok(None);
            }
            content = self.links.content.find(&path).await?.unwrap_or(root);
        }

        // A name outlasts a pin that somebody has added to keep one of its versions.
        let mut request = ShareRequest::new(path);
        let latest = pin.version_claims().max_by_key(|claim| claim.stamp);
        request.published_name = latest.map(|claim| claim.name).unwrap_or_default();

        let links = &self.links;
        let source = links.source_for(&request, &pin, content).await?;
        if let ShareSource::Version { name, .. } = &source {
            links.holds.make(&link.token, name, content, &pin).await?;
        }
        Ok(Some(source))
    }

    /// Ends the links whose pin or name is gone.
    async fn end_orphans(&mut self, tokens: &Tokens) -> Result<()> {
        let mut links = tokens.active_shares();
        links.retain(|link| link.ending().is_none());
        let ids: HashSet<&String> = links.iter().map(|link| &link.token.id).collect();
        self.seen.retain(|id| ids.contains(id));

        let mut orphans = Vec::new();
        for link in links {
            if self.find_loss(&link).await?.is_some() {
                orphans.push(link);
            } else {
                self.seen.insert(link.token.id);
            }
        }

        // A link can arrive before its pin, which any member may have.
        let is_unseen = |link: &Share| !self.seen.contains(&link.token.id);
        if orphans.iter().any(is_unseen) && !self.has_changes_of_all().await {
            for link in orphans.extract_if(.., |link| is_unseen(link)) {
                debug!(target: "cluster", "the link {} waits for its pin", link.token.name);
                self.left.insert(link.token.id);
            }
        }
        if orphans.is_empty() {
            return Ok(());
        }

        self.sync.require(PinsetUse::Judge).await?;
        self.links.reader.read_barrier().await?;
        let holds = self.links.holds.list().await?;

        let mut ended = Vec::new();
        for link in orphans {
            let awaits_adoption =
                link.state.is_none() && holds.iter().any(|hold| hold.token_id == link.token.id);
            if let Some(ending) = self.confirm_loss(&link).await?.filter(|_| !awaits_adoption) {
                let name = &link.token.name;
                info!(target: "cluster", "the link {name} ends, because its content was removed");
                ended.push(link.with_ending(Some(ending)));
            }
        }
        tokens.set_share_states(ended).await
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

    /// Returns the removal that a link has lost its content to, by the names that were announced.
    async fn find_loss(&self, link: &Share) -> Result<Option<ShareEnding>> {
        let is_announced = |name: &String| {
            let names = self.links.names.all.borrow();
            !has_lost_name(link, names.get(name))
        };
        if link.name().is_none_or(|name| is_announced(&name)) {
            return self.find_lost_pin(link).await;
        }
        self.confirm_loss(link).await
    }

    /// Like [`Self::find_loss`], by the pinset itself.
    async fn confirm_loss(&self, link: &Share) -> Result<Option<ShareEnding>> {
        if has_lost_name(link, self.links.name_of(link).await?.as_ref()) {
            return Ok(Some(ShareEnding::Versions {
                first: 0,
                last: now_micros(),
            }));
        }
        self.find_lost_pin(link).await
    }

    async fn find_lost_pin(&self, link: &Share) -> Result<Option<ShareEnding>> {
        let Some(anchor) = link.anchor() else {
            return Ok(None);
        };

        let pin = self.links.reader.get_submitted(&anchor).await?;
        let is_kept = pin.is_some_and(|pin| link.is_kept_by(&pin));
        Ok((!is_kept).then_some(ShareEnding::Pin))
    }

    async fn apply_rollbacks(&self, tokens: &Tokens) -> Result<()> {
        let linked: HashSet<String> = tokens
            .active_shares()
            .iter()
            .filter_map(Share::name)
            .collect();
        self.links
            .applied_rollbacks
            .lock()
            .retain(|name, _| linked.contains(name));

        let mut result = Ok(());
        for name in &linked {
            let found = self.links.names.all.borrow().get(name).cloned();
            if let Some(found) = found {
                result = result.and(self.links.apply_rollback(&found).await);
            }
        }
        result
    }

    /// Releases the claims of links that have ended or were revoked. One whose link is unknown
    /// expires by itself.
    async fn release_unneeded(&mut self, tokens: &Tokens, holds: &[Hold]) -> Result<()> {
        for hold in holds {
            let Some(link) = tokens.link(&hold.token_id) else {
                continue;
            };

            let is_due = if link.token.revoked_at.is_some() {
                self.has_turn(&hold.cid, &hold.token_id)
            } else if link.ending().is_some() {
                // A link that is being brought back gets its claim first, so all members wait.
                self.left.insert(hold.token_id.clone());
                self.overdue.contains(&hold.token_id)
            } else {
                false
            };
            if is_due {
                self.links.holds.release(hold).await?;
            }
        }
        Ok(())
    }
}
