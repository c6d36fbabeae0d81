//! Keeps each guest within her quota. `docs/design/space.md` explains the design.
//!
//! ```text
//!   upload ─────► Reservation ─► Hold ─► PinWriter ─► pinset ─► Account
//!   pin by CID ─► pending claim ─► Measurer ─► Reservation ─► Hold ─► PinWriter
//! ```
//!
//! Invariants:
//! - A byte is counted before it is stored: by a `Reservation` while it arrives, by a [`Hold`]
//!   while its claim is written, and then by that claim.
//! - A byte that stops counting is counted as `garbage`, until a collection.
//! - The accounts are derived from the pinset, and are kept only for guests with a quota.

mod account;
mod garbage;
mod measurer;
mod reservation;
pub(crate) mod trash;
mod walk;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::backoff::Policy;
use cluster_types::{
    CLAIM_PREFIX, Cid, Claim, ClaimSize, Party, PeerId, Pin, PinOptions, PinQuery, REVIEW_KEY,
    REVIEW_SUCCESSOR,
};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use state::Pinset;
use state::consensus::Consensus;
use tokio::sync::{Notify, OnceCell};
use tokio::time::Instant;
use tracing::warn;

pub use self::account::PLACEHOLDER_BYTES;
use self::account::{Account, Charge};
use self::garbage::Collections;
pub(crate) use self::garbage::GarbageCounts;
pub(crate) use self::measurer::Measurer;
pub use self::reservation::Hold;
pub(crate) use self::reservation::Reservation;
pub(crate) use self::walk::{DagWalk, Reading};
use crate::jobs::turns::Turns;
use crate::tokens::Tokens;

/// The pauses between the attempts to measure a claim.
const BACKOFF: Policy = Policy::new(Duration::from_secs(5), Duration::from_mins(10));

/// What this peer knows about one guest.
#[derive(Default)]
struct Guest {
    account: Account,
    unmeasured: Turns<Cid, ()>,
    /// Set once a scan of the pinset has found all her pins.
    scanned: Arc<OnceCell<()>>,
}

/// The usage of the guests who have a quota.
pub struct Quotas {
    peer: PeerId,
    default_factors: (i64, i64),
    consensus: Arc<dyn Consensus>,
    pinset: Pinset,
    ipfs: kubo::Client,
    tokens: Arc<OnceLock<Tokens>>,
    tasks: Tasks,
    /// The lock is never held across an await. It is held while a pin is read, so that an older
    /// version cannot replace a newer one.
    guests: Mutex<HashMap<Party, Guest>>,
    /// Notified when a claim waits to be measured by this peer.
    has_pending: Notify,
    pub(crate) collections: Collections,
}

impl Quotas {
    pub(crate) fn new(
        peer: PeerId,
        config: &config::Cluster,
        consensus: &Arc<dyn Consensus>,
        ipfs: &kubo::Client,
        tokens: &Arc<OnceLock<Tokens>>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer,
            default_factors: (config.replication_factor_min, config.replication_factor_max),
            consensus: Arc::clone(consensus),
            pinset: consensus.pinset(),
            ipfs: ipfs.clone(),
            tokens: Arc::clone(tokens),
            tasks: tasks.clone(),
            guests: Mutex::default(),
            has_pending: Notify::new(),
            collections: Collections::default(),
        })
    }

    /// Returns a guest's quota, if she has one.
    pub fn limit_of(&self, guest: &Party) -> Option<u64> {
        self.tokens.get()?.quota_of(guest)
    }

    /// Begins a request of a guest for content with these options. Returns `None` if she has no
    /// quota.
    pub async fn open(
        self: &Arc<Self>,
        guest: &Party,
        options: &PinOptions,
    ) -> Result<Option<Reservation>> {
        if self.limit_of(guest).is_none() {
            return Ok(None);
        }

        self.check_factors(options)?;
        self.load(guest).await?;
        Ok(Some(Reservation::new(self, guest.clone())))
    }

    /// Returns what counts against a guest's quota, or `None` if she has none.
    pub async fn usage_of(&self, guest: &Party) -> Result<Option<u64>> {
        if self.limit_of(guest).is_none() {
            return Ok(None);
        }

        self.load(guest).await?;
        Ok(Some(self.with(guest, |it| it.account.n_pinned_bytes())))
    }

    /// Refuses more replicas than the default, because the quota counts only one.
    fn check_factors(&self, options: &PinOptions) -> Result<()> {
        let (_, allowed) = self.default_factors;
        let (min, max) = options.factors();
        let is_more = |factor: i64| factor < 0 || factor > allowed;
        if allowed < 0 || !is_more(min) && !is_more(max) {
            return Ok(());
        }

        Err(Error::forbidden(format!(
            "a token with a quota cannot ask for more replicas than the cluster's default of \
             {allowed}; leave the replication factors out"
        )))
    }

    /// Records that the pin of a CID may have changed.
    pub fn on_change(&self, cid: &Cid) {
        let mut guests = self.guests.lock();
        if guests.is_empty() {
            return;
        }

        let claims = match self.claims_on(cid) {
            Ok(claims) => claims,
            Err(cause) => return warn!(target: "cluster", "cannot count {cid}: {cause}"),
        };
        for (party, guest) in guests.iter_mut() {
            let is_named = claims.iter().any(|claim| payer_of(claim) == party);
            if is_named || guest.account.has(cid) {
                self.count(party, guest, cid, &claims);
            }
        }
    }

    /// Records that many pins have changed without an event for each.
    pub fn on_bulk_load(&self) {
        for guest in self.guests.lock().values_mut() {
            guest.scanned = Arc::default();
        }
    }

    fn with<T>(&self, guest: &Party, job: impl FnOnce(&mut Guest) -> T) -> T {
        job(self.guests.lock().entry(guest.clone()).or_default())
    }

    /// Waits until a guest's account has all her pins.
    async fn load(&self, guest: &Party) -> Result<()> {
        let scanned = self.with(guest, |it| Arc::clone(&it.scanned));
        scanned.get_or_try_init(|| self.scan(guest)).await?;
        Ok(())
    }

    async fn scan(&self, guest: &Party) -> Result<()> {
        self.with(guest, |it| it.account.begin_scan());

        let key = format!("{CLAIM_PREFIX}{guest}");
        let replaced = PinQuery {
            metadata: [(REVIEW_KEY.to_owned(), REVIEW_SUCCESSOR.to_owned())].into(),
            ..PinQuery::default()
        };
        let own = self.pinset.pages_with_key(key, None);
        let mut pages = own.chain(self.pinset.pages_of(replaced));
        while let Some(page) = pages.try_next().await.map_err(Error::internal)? {
            for pin in page.iter().filter(|pin| pin.options.has_marks()) {
                self.recount(guest, &pin.cid)?;
            }
        }

        self.with(guest, |it| it.account.end_scan());
        Ok(())
    }

    fn recount(&self, party: &Party, cid: &Cid) -> Result<()> {
        self.with(party, |guest| {
            let claims = self.claims_on(cid)?;
            self.count(party, guest, cid, &claims);
            Ok(())
        })
    }

    /// Returns the claims on a CID that are not given up.
    fn claims_on(&self, cid: &Cid) -> Result<Vec<Claim>> {
        let pin = self.pinset.get(cid).map_err(Error::internal)?;
        let marked = pin.filter(|pin| pin.options.has_marks());
        let mut claims = marked.as_ref().map(Pin::claims).unwrap_or_default();
        claims.retain(|claim| !claim.is_given_up());
        Ok(claims)
    }

    /// Brings a guest's account and schedule in line with the claims on one CID.
    fn count(&self, party: &Party, guest: &mut Guest, cid: &Cid, claims: &[Claim]) {
        let own = claims.iter().find(|claim| claim.party == *party);
        let paid = own.or_else(|| claims.iter().find(|claim| payer_of(claim) == party));
        let charge = paid.map_or(Charge::Nothing, |claim| self.charge_of(cid, claim));
        let successor = paid.and_then(|claim| claim.party.successor_cid());
        guest.account.set(cid, charge, successor.as_ref());

        let is_measured = |claim: &&Claim| match claim.size {
            ClaimSize::Measured(_) => true,
            // This peer's importer has stated the size of an upload.
            _ => claim.has_uploaded && charge != Charge::Unknown,
        };
        match own.filter(|claim| !is_measured(claim)) {
            Some(claim) if claim.size == ClaimSize::Pending(self.peer) => {
                guest.unmeasured.insert(*cid, (), None);
                self.has_pending.notify_one();
            }
            Some(_) => guest
                .unmeasured
                .insert(*cid, (), Some(Instant::now() + BACKOFF.first())),
            None => guest.unmeasured.remove(cid),
        }
    }

    /// Returns what a claim counts. Until it is measured, that is the size which its DAG states.
    fn charge_of(&self, cid: &Cid, claim: &Claim) -> Charge {
        match claim.size {
            ClaimSize::Measured(n_bytes) => Charge::Known(n_bytes),
            _ if claim.is_direct() || claim.is_pending() => Charge::Unknown,
            _ => match self.pinset.stated_size(cid) {
                Ok(Some(n_bytes)) => Charge::Known(n_bytes),
                Ok(None) | Err(_) => Charge::Unknown,
            },
        }
    }

    /// Returns what a claim of any guest counts.
    pub fn n_bytes_of(&self, cid: &Cid, claim: &Claim) -> u64 {
        match self.charge_of(cid, claim) {
            Charge::Known(n_bytes) => n_bytes,
            Charge::Nothing | Charge::Unknown => PLACEHOLDER_BYTES,
        }
    }
}

/// Returns the party against whose quota a claim counts.
fn payer_of(claim: &Claim) -> &Party {
    claim.payer.as_ref().unwrap_or(&claim.party)
}
