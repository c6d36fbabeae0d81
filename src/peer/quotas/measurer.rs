//! Measures the claims that guests have made by CID, and then completes or refuses them.
//!
//! The peer that has accepted a claim measures it, so that one account sees all of a client's
//! requests. It has an allocated peer fetch the blocks. Others take over while it is offline.
//!
//! A claim from before the quota is measured where it is stored, and is never refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::{Cid, Claim, ClaimSize, Excess, Party, PeerId, Pin, PinType};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, future};
use placement::{Placement, n_closer};
use tokio::time::Instant;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::{DagWalk, Quotas, Reading, Reservation};
use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::writes::{Change, PinWriter, Request};

/// Interval at which new quotas and due claims are looked for.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Maximum number of claims that are measured at a time, for one guest and for all.
const MAX_PER_GUEST: usize = 4;
const MAX_RUNNING: usize = 32;

/// The largest block that IPFS nodes exchange.
const MAX_BLOCK_BYTES: u64 = 2 << 20;

/// How long a claim that does not fit waits for a removal that belongs to the same request, or for
/// another measurement to end.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// How long this peer's daemon may take to connect to the origins of a pin.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The job that measures claims.
pub(crate) struct Measurer {
    peer: PeerId,
    ipfs: kubo::Client,
    placement: Placement,
    quotas: Arc<Quotas>,
    daemons: Arc<Daemons>,
    writer: Arc<PinWriter>,
}

impl Measurer {
    pub(crate) fn start(handles: &Handles, daemons: &Arc<Daemons>, writer: &Arc<PinWriter>) {
        if handles.config.follower_mode {
            return;
        }

        let this = Self {
            peer: handles.peer,
            ipfs: handles.ipfs.clone(),
            placement: handles.placement.clone(),
            quotas: Arc::clone(&handles.quotas),
            daemons: Arc::clone(daemons),
            writer: Arc::clone(writer),
        };
        let job = async move { Arc::new(this).run().await };
        handles.tasks.spawn_until_stopped("measuring claims", job);
    }

    async fn run(self: Arc<Self>) {
        let mut running = FuturesUnordered::new();
        let mut n_running = HashMap::<Party, usize>::new();

        loop {
            tokio::select! {
                Some(guest) = running.next() => *n_running.entry(guest).or_insert(1) -= 1,
                () = self.quotas.has_pending.notified() => {}
                () = sleep(LOOK_EVERY) => {}
            }

            for guest in self.loaded_guests().await {
                let n_own = n_running.entry(guest.clone()).or_default();
                while *n_own < MAX_PER_GUEST
                    && running.len() < MAX_RUNNING
                    && let Some(due) = self
                        .quotas
                        .with(&guest, |it| it.unmeasured.take_due(Instant::now()))
                {
                    *n_own += 1;
                    running.push(Box::pin(self.attempt(guest.clone(), due)));
                }
            }
        }
    }

    /// Returns the guests who have or have had a quota, once their pins are counted.
    async fn loaded_guests(&self) -> Vec<Party> {
        let Some(tokens) = self.quotas.tokens.get() else {
            return Vec::new();
        };

        let guests = tokens.guests_with_quota();
        for guest in &guests {
            if let Err(cause) = self.quotas.load(guest).await {
                warn!(target: "cluster", "cannot count the pins of {guest}: {cause}");
            }
        }
        guests
    }

    /// Measures a claim if it is this peer's turn, and otherwise postpones it. Returns its guest.
    async fn attempt(&self, guest: Party, (cid, (), n_attempts): (Cid, (), u32)) -> Party {
        if let Err(cause) = self.measure(&guest, cid, n_attempts).await
            && !cause.is_not_found()
        {
            debug!(target: "cluster", "cannot measure {cid} for {guest} yet: {cause}");
        }

        self.quotas.with(&guest, |it| {
            it.unmeasured
                .postpone(&cid, |(), n| super::BACKOFF.delay(n));
        });
        guest
    }

    async fn measure(&self, guest: &Party, cid: Cid, n_attempts: u32) -> Result<()> {
        // The size of an upload may have arrived by now.
        self.quotas.recount(guest, &cid)?;
        let Some((pin, claim)) = self.claim_of(guest, &cid)? else {
            return Ok(());
        };

        let membership = self.placement.membership();
        let has_turn = |peers: &[PeerId]| n_attempts >= n_closer(&cid, &self.peer, peers);
        match claim.size {
            ClaimSize::Pending(measurer) => {
                let members = membership.live_members();
                let is_gone = membership.is_missing(&measurer) || !members.contains(&measurer);
                if measurer == self.peer || is_gone && has_turn(&members) {
                    self.measure_pending(&pin, &claim).await?;
                }
            }
            ClaimSize::Unknown => {
                let is_holder = pin.pin_type == PinType::Data && !pin.is_remote(&self.peer);
                let mut holders = membership.live_members();
                holders.retain(|peer| !pin.is_remote(peer));
                if is_holder && has_turn(&holders) && self.quotas.limit_of(guest).is_some() {
                    self.measure_stored(&pin, &claim).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn claim_of(&self, guest: &Party, cid: &Cid) -> Result<Option<(Pin, Claim)>> {
        let Some(pin) = self.writer.reader.get_local(cid)? else {
            return Ok(None);
        };

        let mut claims = pin.claims().into_iter();
        let own = claims.find(|claim| claim.party == *guest && !claim.is_given_up());
        Ok(own.map(|claim| (pin, claim)))
    }

    async fn measure_stored(&self, pin: &Pin, claim: &Claim) -> Result<()> {
        let max_bytes = if claim.is_direct() { 0 } else { u64::MAX };
        let walk = DagWalk::new(&self.daemons, Reading::Stored(self.peer), pin.cid);
        let n_bytes = walk.total(max_bytes).await?;
        self.set_size(pin.cid, claim, ClaimSize::Measured(n_bytes))
            .await
    }

    async fn measure_pending(&self, pin: &Pin, claim: &Claim) -> Result<()> {
        let cid = pin.cid;
        let guest = &claim.party;
        if self.quotas.limit_of(guest).is_none() {
            return self.set_size(cid, claim, ClaimSize::Unknown).await;
        }

        self.quotas.wait_for_collection(guest).await?;
        let mut reservation = Reservation::for_pending(&self.quotas, guest.clone(), &cid);
        let fetched = self.fetch(pin, guest, &mut reservation).await?;
        match fetched.and_then(|()| reservation.hold(cid, reservation.n_bytes())) {
            Ok(hold) => self.set_size(cid, claim, hold.size).await,
            Err(excess) => {
                drop(reservation);
                let reason = excess.describe(guest.id());
                info!(target: "cluster", routine = true, "refusing the pin of {cid}: {reason}");
                self.set_size(cid, claim, ClaimSize::Refused(excess)).await
            }
        }
    }

    /// Has a daemon fetch the DAG of a pin, and reserves each block until one does not fit.
    async fn fetch(
        &self,
        pin: &Pin,
        guest: &Party,
        reservation: &mut Reservation,
    ) -> Result<Result<(), Excess>> {
        let cid = pin.cid;
        let reading = Reading::Fetched(self.choose_daemon(pin, guest).await);
        let mut walk = DagWalk::new(&self.daemons, reading, cid);

        // Whatever is in flight arrives, so all her measurements together stay within the room.
        let n_in_flight = |room: u64| room / (MAX_BLOCK_BYTES * MAX_PER_GUEST as u64);
        while let Some(n_bytes) = walk
            .next_size(usize::try_from(n_in_flight(reservation.room())).unwrap_or(usize::MAX))
            .await?
        {
            if !self.quotas.with(guest, |it| it.account.has(&cid)) {
                return Err(cluster_api::Error::not_found());
            }
            if reservation.n_bytes() == 0 {
                // The claim keeps the root block, even if the rest never arrives.
                self.quotas
                    .with(guest, |it| it.account.set_seen(&cid, n_bytes));
                reservation.update_credit(&cid);
            }

            if reservation.grow(n_bytes).is_err() {
                sleep(REFUSAL_DELAY).await;
                reservation.update_credit(&cid);
                if let Err(excess) = reservation.grow(n_bytes) {
                    return Ok(Err(excess));
                }
            }
        }
        Ok(Ok(()))
    }

    /// Returns the peer whose daemon fetches a pin. An allocated one needs the blocks anyway, and
    /// has been connected to the origins.
    async fn choose_daemon(&self, pin: &Pin, guest: &Party) -> PeerId {
        let mut peers = self.daemons.peers().into_iter();
        if !self.quotas.has_excess_elsewhere(guest)
            && let Some(holder) =
                peers.find(|peer| !pin.is_remote(peer) && !self.daemons.is_go_peer(peer))
        {
            return holder;
        }

        let origins = kubo::origins_to_try(pin).into_iter();
        let connected = future::join_all(origins.map(|origin| self.ipfs.swarm_connect(origin)));
        // The content may be found without its origins.
        let _ = timeout(CONNECT_TIMEOUT, connected).await;
        self.peer
    }

    async fn set_size(&self, cid: Cid, claim: &Claim, size: ClaimSize) -> Result<()> {
        let change = Change::SetSize {
            guest: claim.party.clone(),
            was: claim.size,
            size,
        };
        let request = Request::new(cid, Party::users(), change);
        self.writer.apply(request).await.map(drop)
    }
}
