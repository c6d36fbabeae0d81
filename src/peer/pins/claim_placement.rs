//! Allocates a pin that several parties share. Each claim has its own peers, and the pin is
//! allocated to all of them.
//!
//! - A new claim uses the peers of the others, unless it names its own or those cannot serve it.
//! - A request never changes the peers of another party's claim.
//! - Peers that no claim needs any longer leave when the release rule lets them. Until then they
//!   belong to a handover claim, so that the placement controller cannot drop another peer instead.

use cluster_api::Result;
use cluster_types::{Claim, Party, PeerId, Pin, PinMode, handover_claim, peers_of};
use placement::{DepthChange, Holders};

use super::allocate::PinAllocator;

/// Where a request wants the replicas of its party's claim.
pub(crate) struct Wish {
    pub(crate) party: Party,
    /// Whether the request fails if the claim cannot get its minimum.
    pub(crate) is_required: bool,
    pub(crate) named: Vec<PeerId>,
    /// The peers that have just received the blocks, if the request is an upload.
    pub(crate) uploaded_to: Option<Vec<PeerId>>,
}

impl Wish {
    pub(crate) const fn new(party: Party, is_required: bool) -> Self {
        Self {
            party,
            is_required,
            named: Vec::new(),
            uploaded_to: None,
        }
    }
}

/// One allocation of a shared pin.
struct Placing<'a> {
    allocator: &'a PinAllocator,
    existing: &'a Pin,
    /// The claims of the existing pin.
    before: Vec<Claim>,
    /// The peers that the existing pin is allocated to.
    current: Vec<PeerId>,
    /// What those peers report, once that has been needed.
    holders: Option<Holders>,
}

impl PinAllocator {
    /// Chooses the peers for the claims of `pin`, which replaces `existing`, and derives its
    /// allocations from them.
    pub(crate) async fn place_claims(
        &self,
        pin: &mut Pin,
        existing: &Pin,
        wish: Option<&Wish>,
    ) -> Result<()> {
        let mut placing = Placing {
            allocator: self,
            existing,
            before: existing.claims(),
            current: self.possible_holders(existing),
            holders: None,
        };

        let mut claims = pin.claims();
        claims.retain(|claim| !claim.party.is_handover());
        for claim in claims.iter_mut().filter(|claim| claim.max_replicas() > 0) {
            match wish.filter(|wish| wish.party == claim.party) {
                Some(wish) => placing.place_wished(claim, wish).await?,
                None => placing.place_other(claim).await,
            }
        }

        pin.options.set_factors(existing.options.factors());
        pin.set_claims(claims.clone());
        let (allocations, retained) = placing.allocations(pin, &claims).await;
        pin.allocations = Some(allocations);

        placing.keep_surplus(pin, claims, retained).await;
        Ok(())
    }
}

impl Placing<'_> {
    async fn holders(&mut self) -> &Holders {
        let holders = match self.holders.take() {
            Some(holders) => holders,
            None => {
                let placement = &self.allocator.placement;
                placement.holders_among(self.existing, &self.current).await
            }
        };
        self.holders.insert(holders)
    }

    fn earlier(&self, party: &Party) -> Option<&Claim> {
        self.before.iter().find(|claim| claim.party == *party)
    }

    /// Returns those of `peers` that can take a replica, or that have one already.
    async fn working(&mut self, mut peers: Vec<PeerId>) -> Vec<PeerId> {
        let allocator = self.allocator;
        if peers.iter().all(|peer| allocator.is_usable(peer)) {
            return peers;
        }

        let view = allocator.placement.view();
        let holders = self.holders().await;
        peers.retain(|peer| {
            // A peer in maintenance cannot report its replica.
            let is_maintained = view.is_in_maintenance(peer) && holders.unknown.contains(peer);
            allocator.is_usable(peer) || holders.pinned.contains(peer) || is_maintained
        });
        peers
    }

    /// Returns the peers that a claim can share with the others, the best first.
    async fn shared_peers(&mut self, needs_content: bool) -> Vec<PeerId> {
        let mut peers = peers_of(&self.before);
        extend(&mut peers, &self.current);

        if needs_content {
            let pinned = &self.holders().await.pinned;
            peers.retain(|peer| pinned.contains(peer));
            return peers;
        }
        self.working(peers).await
    }

    /// Allocates the claim that the request makes. As in Go, a claim that has its minimum stays.
    async fn place_wished(&mut self, claim: &mut Claim, wish: &Wish) -> Result<()> {
        let earlier = self.earlier(&claim.party);
        let mut own = earlier.map(|own| own.peers.clone()).unwrap_or_default();
        let mut chosen = self.working(own.clone()).await;
        own.sort_by_key(|peer| (!chosen.contains(peer), !wish.named.contains(peer)));
        own.truncate(claim.max_replicas());

        let named = self.working(wish.named.clone()).await;
        let is_redirected = wish.uploaded_to.is_some() && !named.is_empty();
        if chosen.len() >= min_replicas(claim) && !is_redirected {
            claim.peers = own;
            return Ok(());
        }

        if is_redirected {
            chosen.retain(|peer| !named.contains(peer));
            chosen.splice(0..0, named);
        } else {
            extend(&mut chosen, &named);
        }
        if chosen.len() < claim.max_replicas() {
            // An upload must not depend on a peer that has failed to get the content before.
            let mut offered = self.shared_peers(wish.uploaded_to.is_some()).await;
            extend(
                &mut offered,
                wish.uploaded_to.as_deref().unwrap_or_default(),
            );
            self.extend_if_spread(&mut chosen, &offered);
        }

        match self.complete(claim, chosen) {
            Err(cause) if wish.is_required => Err(cause),
            Err(_) => {
                // The peers that are offline may return.
                extend(&mut claim.peers, &own);
                extend(&mut claim.peers, &self.current);
                claim.peers.truncate(claim.max_replicas());
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Appends those of the `offered` peers for which no peer in another failure domain would be
    /// better. Another party may have named peers that fail together.
    fn extend_if_spread(&self, chosen: &mut Vec<PeerId>, offered: &[PeerId]) {
        let view = self.allocator.placement.view();
        let is_spread = |peers: &[PeerId]| view.better_spread(&self.existing.cid, peers).is_none();

        for peer in offered {
            let mut more = chosen.clone();
            extend(&mut more, &[*peer]);
            if is_spread(&more) || !is_spread(chosen) {
                *chosen = more;
            }
        }
    }

    /// Leaves a claim on its peers, even on those that are offline. It gets further ones only if it
    /// is new, or has too few that are still members.
    async fn place_other(&mut self, claim: &mut Claim) {
        let placement = &self.allocator.placement;
        let was_everywhere = self.existing.is_pin_everywhere();
        claim.peers.retain(|peer| {
            let is_drained = was_everywhere && placement.peers().is_drained(peer);
            self.current.contains(peer) && !is_drained || self.allocator.is_usable(peer)
        });

        let earlier = self.earlier(&claim.party);
        let is_unchanged = earlier.is_some_and(|earlier| earlier.factors() == claim.factors());
        let n_needed = if is_unchanged {
            min_replicas(claim)
        } else {
            claim.max_replicas()
        };
        if claim.peers.len() >= n_needed {
            return;
        }

        let mut chosen = claim.peers.clone();
        extend(&mut chosen, &self.shared_peers(was_everywhere).await);
        if self.complete(claim, chosen).is_err() {
            // Repair replaces these peers if they do not return.
            extend(&mut claim.peers, &self.current);
            claim.peers.truncate(claim.max_replicas());
        }
    }

    /// Gives a claim the first of the `chosen` peers, and lets the allocator add what is missing.
    /// Fails if the claim stays below its minimum.
    fn complete(&self, claim: &mut Claim, mut chosen: Vec<PeerId>) -> Result<()> {
        let twins = self.allocator.placement.view().later_twins(&chosen);
        chosen.retain(|peer| !twins.contains(peer));
        chosen.truncate(claim.max_replicas());
        claim.peers = chosen;
        if claim.peers.len() == claim.max_replicas() {
            return Ok(());
        }

        // The allocator adds peers only to a pin that is below its minimum.
        let n_chosen = claim.peers.len();
        let mut options = claim.options.clone();
        let one_more = i64::try_from(n_chosen + 1).unwrap_or(i64::MAX);
        options.replication_factor_min = options.replication_factor_min.max(one_more);

        let cid = &self.existing.cid;
        match self
            .allocator
            .allocate(cid, &claim.peers, &options, &claim.peers)
        {
            Ok(peers) => extend(&mut claim.peers, &peers),
            Err(cause) if n_chosen < min_replicas(claim) => return Err(cause),
            Err(_) => {}
        }
        claim.peers.truncate(claim.max_replicas());
        Ok(())
    }

    /// Returns the allocations of a pin with these claims, and those among them that no claim needs
    /// but that cannot leave yet.
    async fn allocations(&mut self, pin: &Pin, claims: &[Claim]) -> (Vec<PeerId>, Vec<PeerId>) {
        let needed = peers_of(claims);
        if pin.is_pin_everywhere() {
            return (Vec::new(), Vec::new());
        }
        if needed.is_empty() {
            return (self.current.clone(), Vec::new());
        }

        // Allocations that belong to no claim are the targets of running moves.
        let mut leaving = self.current.clone();
        let listed = peers_of(&self.before);
        let was_everywhere = self.existing.is_pin_everywhere();
        leaving.retain(|peer| !needed.contains(peer) && (was_everywhere || listed.contains(peer)));
        let mut staying = self.current.clone();
        staying.retain(|peer| !leaving.contains(peer));
        extend(&mut staying, &needed);
        staying.sort_by_key(|peer| !needed.contains(peer));
        if leaving.is_empty() {
            return (staying, Vec::new());
        }

        let existing = self.existing;
        let kept = self
            .holders()
            .await
            .kept_after(existing, staying.clone())
            .await;
        leaving.retain(|peer| kept.contains(peer));
        extend(&mut staying, &leaving);
        staying.sort_by_key(|peer| !needed.contains(peer) && !leaving.contains(peer));
        (staying, leaving)
    }

    /// Adds a handover claim if the pin must keep the `retained` peers or its depth for now.
    async fn keep_surplus(&self, pin: &mut Pin, mut claims: Vec<Claim>, retained: Vec<PeerId>) {
        let mut mode = PinMode::from_depth(pin.max_depth);
        let mut must_wait = !retained.is_empty();

        if mode == PinMode::Direct && self.existing.max_depth != 0 {
            let mut peers = self.allocator.possible_holders(pin);
            peers.retain(|peer| self.current.contains(peer));

            match self.allocator.placement.depth_change(pin, &peers).await {
                DepthChange::Possible => {}
                DepthChange::Unknown => {
                    mode = PinMode::Recursive;
                    must_wait = true;
                }
                DepthChange::Impossible => {
                    for claim in &mut claims {
                        claim.options.mode = PinMode::Recursive;
                    }
                }
            }
        }

        if must_wait {
            claims.push(handover_claim(&claims, retained, mode));
        }
        pin.set_claims(claims);
    }
}

fn min_replicas(claim: &Claim) -> usize {
    usize::try_from(claim.options.replication_factor_min).unwrap_or(0)
}

/// Appends those of `more` that `peers` lacks.
fn extend(peers: &mut Vec<PeerId>, more: &[PeerId]) {
    for peer in more {
        if !peers.contains(peer) {
            peers.push(*peer);
        }
    }
}
