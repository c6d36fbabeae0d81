//! Applies requests to the pinset.

use std::sync::{Arc, OnceLock};

use cluster_api::{Error, Existing, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    CLAIM_PREFIX, Cid, Claim, ClaimSize, Party, PartyKind, PeerId, Pin, PinType, Purpose, Threshold,
};
use futures::future::BoxFuture;
use placement::Placement;
use state::Stored;
use state::consensus::{self, Consensus, Replacement, operation};
use tokio::sync::Notify;
use tracing::info;
use tracker::Tracker;
use wire::edit::{Edited, PinVersion};
use wire::pin_pb;

use super::coordinator::Coordinators;
use super::decide::{Action, Facts, ShardState, decide};
use super::pending::PendingWrites;
use super::protection::{Protection, Protector};
use super::rate_limit::{RateLimit, Write};
use super::request::{Change, Guests, Request, Source};
use super::slow_clock::ClockCheck;
use crate::acknowledgement::Acknowledger;
use crate::handles::Handles;
use crate::hooks::WeakHooks;
use crate::membership::members::MemberClient;
use crate::pins::allocate::PinAllocator;
use crate::pins::claim_placement::Wish;
use crate::pins::parts;
use crate::pins::reader::PinReader;
use crate::pins::replicas::ReplicaCounter;
use crate::pins::sharded::ShardedPins;
use crate::quotas::Quotas;
use crate::refuse_follower;
use crate::tokens::Tokens;

/// Maximum number of attempts of a request that keeps losing to concurrent writes of the same pin.
const MAX_ATTEMPTS: usize = 64;

/// The only component that changes the claims and options of pins.
pub struct PinWriter {
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    tracker: Tracker,
    placement: Placement,
    clock: ClockCheck,
    pending: Arc<PendingWrites>,
    connect_daemons: Arc<Notify>,
    coordinators: Coordinators,
    allocator: Arc<PinAllocator>,
    tokens: Arc<OnceLock<Tokens>>,
    rate_limit: RateLimit,
    quotas: Arc<Quotas>,
    hooks: WeakHooks,
    pub reader: Arc<PinReader>,
    pub shards: Arc<ShardedPins>,
    pub replicas: Arc<ReplicaCounter>,
    pub protector: Arc<Protector>,
    pub acknowledger: Arc<Acknowledger>,
}

impl PinWriter {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        shards: &Arc<ShardedPins>,
        acknowledger: &Arc<Acknowledger>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            clock: ClockCheck::new(handles, members),
            pending: Arc::clone(&handles.pending),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            coordinators: Coordinators::new(handles, members, acknowledger),
            allocator: Arc::clone(allocator),
            tokens: Arc::clone(&handles.tokens),
            rate_limit: RateLimit::default(),
            quotas: Arc::clone(&handles.quotas),
            hooks: handles.hooks.clone(),
            reader: Arc::clone(reader),
            shards: Arc::clone(shards),
            replicas: ReplicaCounter::new(&handles.placement, reader, shards),
            protector: Protector::new(handles),
            acknowledger: Arc::clone(acknowledger),
        });

        super::coordinator::serve(&handles.calls, &this);
        this
    }

    /// Applies a request. Returns the pin as it was written, or as it was before a removal.
    pub fn apply(&self, request: Request) -> BoxFuture<'_, Result<Pin>> {
        Box::pin(self.run(request))
    }

    async fn run(&self, mut request: Request) -> Result<Pin> {
        refuse_follower(&self.config)?;
        self.authorise(&mut request)?;
        self.clock.check(&request).await?;

        let cid = request.cid;
        let is_claim = request.wanted().is_some();
        let may_bring_content = is_claim || matches!(request.change, Change::Restore(_));
        let _acceptance = if may_bring_content {
            Some(self.placement.accept_content().await)
        } else {
            None
        };
        let mut guard = request
            .protection
            .take()
            .or_else(|| is_claim.then(|| self.protector.guard(cid)));

        let coordinators = self.coordinators.of(&request).await;
        if !coordinators.is_empty()
            && let Some(pin) = self
                .forward(&request, &coordinators, guard.as_mut())
                .await?
        {
            if let Some(guard) = guard {
                self.connect_daemons.notify_one();
                self.tracker.resync(cid).await;
                guard.commit(&pin);
            }
            return Ok(pin);
        }

        self.apply_here(&request, guard).await
    }

    /// Protects the content of a request, and sends the request to the first of `coordinators` that
    /// accepts it. Returns `None` if none does.
    async fn forward(
        &self,
        request: &Request,
        coordinators: &[PeerId],
        guard: Option<&mut Protection>,
    ) -> Result<Option<Pin>> {
        // The coordinator's refusal would reach the client as a server error.
        if let Err(cause) = Box::pin(self.plan(request)).await
            && cause.is_bad_request()
        {
            return Err(cause);
        }

        if let Some((pin, guard)) = request.wanted().zip(guard) {
            self.protector.protect(pin, request, guard).await?;
        }
        Box::pin(self.coordinators.forward(request, coordinators)).await
    }

    /// Applies a request under the lock of its CID. It starts again whenever the pin has changed
    /// between the read and the commit.
    async fn apply_here(&self, request: &Request, mut guard: Option<Protection>) -> Result<Pin> {
        let cid = request.cid;
        if self.protector.locks.is_held(&cid) {
            // Without a quorum, the requests for one CID must time out together, and not one after
            // the other.
            self.consensus
                .refresh_pin(&cid)
                .await
                .map_err(Error::internal)?;
        }
        let _lock = self.protector.locks.lock(cid).await;
        let hooks = self.hooks.get()?;

        for _ in 0..MAX_ATTEMPTS {
            let (read, mut pin, action) = self.plan(request).await?;
            let existing = read.as_ref().map(|read| &read.pin);
            self.allocate(request, &mut pin, existing, action).await?;
            Box::pin(self.charge(request, &pin, existing, action)).await?;
            if let (Change::Restore(removed), None, Action::Allocate { .. }) =
                (&request.change, existing, action)
            {
                self.keep_former_holders(&mut pin, removed);
            }

            // A Go peer that lags would wait without a timeout for an update to a root that is gone.
            // With a garbage collection queued behind that, it stops merging the pinset.
            let is_new_root = existing.is_none() && request.party.kind() == PartyKind::Mfs;
            if is_new_root && self.placement.may_be_on_go_peer(&pin) {
                pin.options.pin_update = None;
            }

            if let Some(guard) = &mut guard {
                self.protector.protect(&pin, request, guard).await?;
            }
            let is_removal = action == Action::Delete;
            let sharded_root = existing
                .filter(|existing| existing.pin_type == PinType::Meta)
                .cloned();
            let is_repeated = action == Action::None && request.party.is_restricted();
            if let Some(root) = sharded_root
                .as_ref()
                .filter(|_| !is_removal && !is_repeated)
            {
                Box::pin(parts::prepare(self, root, &pin, request)).await?;
            }

            let before = existing.cloned();
            if !self.commit(request, read, &pin, action).await? {
                continue;
            }
            self.quotas.on_change(&cid);
            if let Some(before) = &before {
                let after = (!is_removal).then_some(&pin);
                hooks.on_rewritten(before, after).await?;
            }

            // A guest's claim is marked as given up first, and ends in the next round.
            if !is_removal && has_given_up(request, &pin) {
                continue;
            }

            if let Some(guard) = guard {
                self.connect_daemons.notify_one();
                guard.commit(&pin);
            }
            if let Some(root) = sharded_root {
                let is_resharded = pin.pin_type == PinType::Meta && pin.reference != root.reference;
                if is_removal || is_resharded {
                    Box::pin(parts::release(self, &root)).await;
                }
            } else if pin.pin_type == PinType::Meta && matches!(request.change, Change::Restore(_))
            {
                Box::pin(parts::complete_restored(self, &pin)).await?;
            }
            return Ok(match request.change {
                Change::Remove(_) | Change::RemoveClaim(_) | Change::RemoveName(_) => {
                    before.unwrap_or(pin)
                }
                _ => pin,
            });
        }

        Err(Error::internal(format!(
            "the pin of {cid} kept changing during the write; try again"
        )))
    }

    /// Applies a request that another peer has forwarded together with its version of the pin.
    /// Returns `None` if this peer is a follower, or does not receive that version in time.
    pub(crate) async fn coordinate(
        &self,
        request: Request,
        version: PinVersion,
    ) -> Result<Option<Edited>> {
        let cid = request.cid;
        if self.config.follower_mode
            || !self
                .coordinators
                .catch_up_with_sender(&request, &version)
                .await
        {
            return Ok(None);
        }

        let pin = operation(self.apply(Request {
            is_forwarded: true,
            ..request
        }))
        .await?;
        // A batched write has no version until it is committed.
        self.reader.get_submitted(&cid).await?;
        Ok(Some((pin, self.coordinators.version_of(&cid)?)))
    }

    /// Returns the existing pin, or the reason why [`Self::apply`] would refuse a request. Changes
    /// nothing.
    pub async fn check(&self, request: &mut Request) -> Result<Option<Pin>> {
        refuse_follower(&self.config)?;
        self.authorise(request)?;
        self.clock.check(request).await?;
        let (read, pin, action) = self.plan(request).await?;
        if read.is_none() && matches!(action, Action::Allocate { .. }) {
            self.allocator.allocate_blocks(&pin.options, &[]).await?;
        }
        Ok(read.map(|read| read.pin))
    }

    /// Returns whether a pin of this CID has been written, and is not in the pinset yet.
    pub fn is_pending(&self, cid: &Cid) -> bool {
        self.pending.is_written(cid)
    }

    fn authorise(&self, request: &mut Request) -> Result<()> {
        let existing = if request.names_marks() {
            self.reader.get_local(&request.cid)?
        } else {
            None
        };
        request.authorise(existing.as_ref())
    }

    /// Reads the pin, and decides what the request does to it.
    async fn plan(&self, request: &Request) -> Result<(Option<Stored>, Pin, Action)> {
        let cid = &request.cid;
        let pinset = self.consensus.pinset();
        let mut read = pinset.stored(cid).map_err(Error::internal)?;

        // The users' new pin does not depend on what it replaces, so it need not wait for a quorum
        // or a batch. But an upload must not weaken a pin that is still in a batch.
        let is_independent = matches!(request.change, Change::Claim(_, Existing::Replace))
            && request.party.kind() == PartyKind::Users
            && !(request.is_upload() && self.pending.is_written(cid));
        if read.is_some() || !is_independent || self.pending.has_marks(cid) {
            self.consensus
                .refresh_pin(cid)
                .await
                .map_err(Error::internal)?;
            self.consensus.settle(cid).await.map_err(Error::internal)?;
            read = pinset.stored(cid).map_err(Error::internal)?;
        }

        let from: Option<Cid> = match &request.change {
            Change::Claim(pin, _) => pin.options.pin_update.filter(|from| from != cid),
            _ => None,
        };
        let updated = match from {
            Some(from) => {
                let found = Box::pin(self.reader.get_fresh(&from)).await?;
                let mut old = found.ok_or_else(Error::not_found)?;
                self.mark_guests(&mut old);

                let mut template = as_asked_by(&request.party, old.clone());
                template.outlast_claims(&old, &request.party);
                Some(template)
            }
            None => None,
        };

        let shards = match (&request.change, &read) {
            (Change::Claim(..), Some(read)) if read.pin.pin_type == PinType::Meta => {
                self.shard_state(&read.pin).await
            }
            _ => ShardState::Stored,
        };

        let existing = read.as_ref().map(|read| &read.pin);
        let mut guests = self.guests_of(existing);
        if request.may_remove {
            guests.push(request.party.clone());
        }

        let facts = Facts {
            shards,
            existing,
            may_be_removed: existing.is_some() && self.may_miss_writes(cid),
            guests: &guests,
            updated: updated.as_ref(),
            default_factors: (
                self.config.replication_factor_min,
                self.config.replication_factor_max,
            ),
            peername: &self.config.peername,
            now: Time::now(),
        };

        let (pin, action) = decide(request, facts)?;
        request.check_round_trip()?;
        Ok((read, pin, action))
    }

    /// Returns whether a CRDT member may have written a pin without this peer's knowledge. One that
    /// seems to be online may have too, because a partition is noticed only after a while.
    fn may_miss_writes(&self, cid: &Cid) -> bool {
        self.consensus.version_of(cid).is_some() && self.placement.membership().listed().len() > 1
    }

    /// Returns the tokens with the scope `own` that have a claim on a pin, because the claims that
    /// earlier releases have written do not say so.
    fn guests_of(&self, pin: Option<&Pin>) -> Vec<Party> {
        let marks = pin.iter().flat_map(|pin| pin.options.owners());
        let parties: Vec<Party> = marks
            .map(|(key, _)| Party::from(key[CLAIM_PREFIX.len()..].to_owned()))
            .filter(|party| party.kind() == PartyKind::Token)
            .collect();

        let tokens = self.tokens.get().filter(|_| !parties.is_empty());
        tokens
            .map(|tokens| tokens.guests_among(&parties))
            .unwrap_or_default()
    }

    /// Records in a copy of a pin which claims of an earlier release are those of guests.
    pub fn mark_guests(&self, pin: &mut Pin) {
        let guests = self.guests_of(Some(pin));
        if guests.is_empty() {
            return;
        }

        let mut claims = pin.claims();
        let is_unmarked = |claim: &Claim| !claim.is_guest && guests.contains(&claim.party);
        if claims.iter().any(is_unmarked) {
            for claim in &mut claims {
                claim.is_guest |= guests.contains(&claim.party);
            }
            pin.set_claims(claims);
        }
    }

    /// Counts the write of a token or a secret against its rate limit.
    async fn charge(
        &self,
        request: &Request,
        pin: &Pin,
        existing: Option<&Pin>,
        action: Action,
    ) -> Result<()> {
        if !request.party.is_restricted() || matches!(action, Action::None | Action::Delete) {
            return Ok(());
        }

        let write = match (request.wanted(), existing) {
            (None, _) => Write::Release,
            (Some(_), None) => Write::NewPin,
            (Some(_), Some(existing)) if is_repetition(&request.party, pin, existing) => {
                Write::Repetition
            }
            (Some(_), Some(_)) => Write::Rewrite,
        };
        let mut n_bytes = pin_pb::encode(pin).len() as u64;
        // A change of a root writes its parts too, which are about as large.
        if let Some(root) = existing.filter(|existing| existing.pin_type == PinType::Meta) {
            let n_parts = self.shards.parts_of(root).await.map_or(0, |all| all.len());
            let n_root_bytes = n_bytes.max(pin_pb::encode(root).len() as u64);
            n_bytes += n_root_bytes.saturating_mul(2 * n_parts as u64);
        }

        self.rate_limit
            .charge(&request.party, write, n_bytes, tokio::time::Instant::now())
    }

    async fn shard_state(&self, root: &Pin) -> ShardState {
        let count = self.replicas.count(root, Purpose::Report).await;
        if count.has(Threshold::One) {
            ShardState::Stored
        } else if count.lost && !count.error.is_empty() {
            ShardState::Incomplete
        } else {
            ShardState::Unavailable
        }
    }

    async fn allocate(
        &self,
        request: &Request,
        pin: &mut Pin,
        existing: Option<&Pin>,
        action: Action,
    ) -> Result<()> {
        match (action, existing) {
            (Action::AllocateClaims { is_required }, Some(existing)) => {
                let wish = self.wish_of(request, pin, is_required)?;
                // A pin that replaces shards has no replicas yet.
                let empty = Pin::new(pin.cid);
                let existing = if existing.pin_type == pin.pin_type {
                    existing
                } else {
                    &empty
                };
                Box::pin(self.allocator.place_claims(pin, existing, wish.as_ref())).await?;
            }
            (Action::Allocate { is_required }, _) => {
                let existing = existing.filter(|existing| existing.pin_type == pin.pin_type);
                let chosen = self
                    .allocator
                    .reallocate(&pin.cid, existing, &pin.options)
                    .await;
                match (chosen, existing) {
                    (Ok(peers), _) => pin.allocations = Some(peers),
                    (Err(cause), _) if is_required => return Err(cause),
                    (Err(_), Some(existing)) => keep_placement(pin, existing),
                    (Err(_), None) => {}
                }
            }
            (Action::Write | Action::WriteCopy, Some(existing)) => {
                Box::pin(self.keep_holders(pin, existing)).await;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns where a request wants the replicas of its claim on `pin`, if it is about them.
    fn wish_of(&self, request: &Request, pin: &Pin, is_required: bool) -> Result<Option<Wish>> {
        let (wanted, party) = match &request.change {
            Change::Claim(wanted, _) => (wanted, request.party.clone()),
            Change::ClaimPart(wanted, _) if request.party.is_restricted() => {
                (wanted, Party::sharded_root(wanted.options.factors()))
            }
            Change::ClaimPart(wanted, _) => (wanted, Party::users()),
            Change::Restore(uploaded) if request.needs_new_peers => {
                let peers = uploaded.allocations.clone().unwrap_or_default();
                let mut claims = pin.claims();
                claims.retain(|claim| claim.max_replicas() > 0 && !claim.party.is_handover());
                return Ok(claims.into_iter().next().map(|lead| Wish {
                    named: peers.clone(),
                    uploaded_to: Some(peers),
                    ..Wish::new(lead.party, is_required)
                }));
            }
            Change::EditPart { required, .. } if is_required => {
                return Ok(required.clone().map(|party| Wish::new(party, is_required)));
            }
            Change::Edit(_) if is_required => {
                let lead = pin.claims().into_iter().next();
                return Ok(lead.map(|lead| Wish::new(lead.party, is_required)));
            }
            _ => return Ok(None),
        };

        let mut named = wanted.options.user_allocations.clone().unwrap_or_default();
        // The peers of an updated pin have the blocks that both DAGs share.
        if let Some(from) = &wanted.options.pin_update
            && let Some(from) = self.reader.get_local(from)?
        {
            named.extend(
                as_asked_by(&request.party, from)
                    .allocations
                    .unwrap_or_default(),
            );
        }

        let is_upload = request.source == Source::Upload;
        Ok(Some(Wish {
            named,
            uploaded_to: is_upload.then(|| wanted.allocations.clone().unwrap_or_default()),
            ..Wish::new(party, is_required)
        }))
    }

    /// Appends the peers of `existing` whose copies may not go yet to the allocations that a
    /// request has given.
    async fn keep_holders(&self, pin: &mut Pin, existing: &Pin) {
        let has_replicas = pin.pin_type != PinType::Meta && existing.pin_type != PinType::Meta;
        let Some(chosen) = pin.allocations.clone().filter(|chosen| !chosen.is_empty()) else {
            return;
        };
        let peers = self.allocator.possible_holders(existing);
        if !has_replicas || peers.iter().all(|peer| chosen.contains(peer)) {
            return;
        }

        let holders = self.placement.holders_among(existing, &peers).await;
        pin.allocations = Some(holders.kept_after(existing, chosen).await);
    }

    /// Appends the members that had a removed pin to its new allocations, even if they are drained
    /// or full. They may have the only replica, which must not stay garbage. The placement
    /// controller removes them once the others have it.
    fn keep_former_holders(&self, pin: &mut Pin, removed: &Pin) {
        let members = self.placement.membership().listed();
        let peers = pin.allocations.get_or_insert_default();
        for peer in removed.allocations.iter().flatten() {
            if members.contains(peer) && !peers.contains(peer) {
                peers.push(*peer);
            }
        }
    }

    /// Writes or removes the pin. Returns `false` if it has changed since it was read.
    async fn commit(
        &self,
        request: &Request,
        read: Option<Stored>,
        pin: &Pin,
        action: Action,
    ) -> Result<bool> {
        let cid = pin.cid;
        let is_claim = request.wanted().is_some();
        let is_removal = action == Action::Delete;

        let must_write = is_claim || is_removal || action == Action::Renew;
        let is_unchanged =
            |read: &Stored| !must_write && pin_pb::encode(&read.pin) == pin_pb::encode(pin);
        if action == Action::None || read.as_ref().is_some_and(is_unchanged) {
            if is_claim {
                // The daemon may have just received the content, but there will be no event.
                Box::pin(self.tracker.resync(cid)).await;
            }
            return Ok(true);
        }

        let is_edit =
            |read: &Stored| !is_claim || read.pin.options.has_marks() || pin.options.has_marks();
        let written = match read {
            Some(read) if !is_removal && is_edit(&read) => {
                info!(target: "cluster", routine = true, "changing the pin of {cid} for {}", request.party);
                self.pending.insert(cid, Some(pin), &request.author, None);
                let pin = pin.clone();
                self.consensus.edit(Replacement { read, pin }).await
            }
            read => self.overwrite(request, read, pin, is_removal).await,
        };

        let may_have_event = match &written {
            Ok(is_written) => *is_written,
            Err(cause) => cause.may_take_effect(),
        };
        if !may_have_event {
            self.pending.remove(&cid);
        }

        let is_written = written.map_err(Error::internal)?;
        if is_written && is_claim && action == Action::Renew {
            // The daemon may have just received the content, although the pin is as before.
            Box::pin(self.tracker.resync(cid)).await;
        }
        if is_written && !is_removal {
            self.placement.finish_handover(pin);
            // An upload has chosen the peers of its pin as the destinations of its blocks.
            let has_chosen_peers = request.source == Source::Upload && action == Action::Write;
            if has_chosen_peers && !pin.is_pin_everywhere() {
                self.allocator.record_choice(&cid);
            }
        }
        Ok(is_written)
    }

    /// Writes or removes the whole pin, and records which claims the writer has seen. Returns
    /// `false` if the pin is no longer as it was `read`.
    async fn overwrite(
        &self,
        request: &Request,
        read: Option<Stored>,
        pin: &Pin,
        is_removal: bool,
    ) -> Result<bool, consensus::Error> {
        let claims = read.iter().flat_map(|read| read.pin.claims());
        let seen: Option<Vec<Party>> = match request.change {
            Change::Remove(Guests::Ended) => None,
            _ => Some(claims.map(|claim| claim.party).collect()),
        };
        let value = if is_removal { None } else { Some(pin) };
        self.pending.insert(pin.cid, value, &request.author, seen);

        // A write that has arrived since the read has no event left by which `pending` could
        // notice it.
        if let Ok(now) = self.consensus.pinset().stored(&pin.cid)
            && now.as_ref().map(|now| &now.bytes) != read.as_ref().map(|read| &read.bytes)
        {
            return Ok(false);
        }

        log_write(pin, is_removal);
        self.consensus
            .log_if(read.as_ref(), pin.clone(), is_removal)
            .await
    }
}

/// Returns a pin without the claims of other parties, if `party` has one of its own.
fn as_asked_by(party: &Party, pin: Pin) -> Pin {
    let claims = pin.claims();
    let is_shared = claims.len() > 1;
    match claims.into_iter().find(|claim| claim.party == *party) {
        Some(own) if is_shared => pin.as_asked_by(own),
        _ => pin,
    }
}

/// Returns whether `party` asks for the same on `pin` as on the `existing` one.
fn is_repetition(party: &Party, pin: &Pin, existing: &Pin) -> bool {
    let own_claim = |pin: &Pin| {
        let mut own = pin.claims().into_iter().find(|own| own.party == *party)?;
        own.renewed_at = None;
        Some(own)
    };
    own_claim(pin)
        .zip(own_claim(existing))
        .is_some_and(|(now, before)| now.is_same(&before))
}

/// Returns whether a request has marked a guest's claim on `pin` as given up.
fn has_given_up(request: &Request, pin: &Pin) -> bool {
    let guest = match &request.change {
        Change::SetSize {
            guest,
            size: ClaimSize::Refused(_),
            ..
        } => guest,
        _ => &request.party,
    };

    let is_given_up = |claim: &Claim| claim.party == *guest && claim.is_given_up();
    request.wanted().is_none() && guest.is_restricted() && pin.claims().iter().any(is_given_up)
}

/// Leaves a pin where it is, because no peers could be chosen for its new replication factors.
fn keep_placement(pin: &mut Pin, existing: &Pin) {
    pin.allocations.clone_from(&existing.allocations);
    if existing.is_pin_everywhere() {
        pin.options.set_factors(existing.options.factors());
    }
}

fn log_write(pin: &Pin, is_removal: bool) {
    match pin.allocations.as_deref() {
        _ if is_removal => info!(target: "cluster", routine = true, "unpinning {}", pin.cid),
        None | Some([]) => {
            info!(target: "cluster", routine = true, "pinning {} everywhere:", pin.cid);
        }
        Some(peers) => {
            let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
            info!(target: "cluster", routine = true, "pinning {} on [{}]:", pin.cid, peers.join(" "));
        }
    }
}
