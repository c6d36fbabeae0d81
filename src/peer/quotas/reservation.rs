//! The parts of a quota that running requests use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_api::{Error, Result};
use cluster_types::{Cid, ClaimSize, Excess, Party};

use super::Quotas;
use super::account::{Account, PLACEHOLDER_BYTES, Unknowns};

/// The bytes that one upload or measurement has brought so far. Dropping it releases them, and
/// those that no [`Hold`] has taken count as garbage.
pub struct Reservation {
    quotas: Arc<Quotas>,
    guest: Party,
    unknowns: Unknowns,
    /// The bytes that will stop counting if the request succeeds.
    n_credit_bytes: u64,
    /// The pending claim that it measures.
    measured: Option<Cid>,
    /// Changed only under the lock of the accounts.
    n_bytes: AtomicU64,
}

/// Counts one CID while its claim is written. Dropping it leaves the count to the pinset.
pub struct Hold {
    quotas: Arc<Quotas>,
    guest: Party,
    cid: Cid,
    /// The size that the claim must have.
    pub size: ClaimSize,
}

impl Reservation {
    pub(super) fn new(quotas: &Arc<Quotas>, guest: Party) -> Self {
        Self {
            quotas: Arc::clone(quotas),
            guest,
            unknowns: Unknowns::Counted,
            n_credit_bytes: 0,
            measured: None,
            n_bytes: AtomicU64::new(0),
        }
    }

    /// Begins the measurement of a pending claim.
    pub(super) fn for_pending(quotas: &Arc<Quotas>, guest: Party, cid: &Cid) -> Self {
        let mut reservation = Self::new(quotas, guest);
        reservation.unknowns = Unknowns::Ignored;
        reservation.measured = Some(*cid);
        reservation.update_credit(cid);
        reservation
    }

    /// Discounts what a measured CID replaces by now.
    pub(super) fn update_credit(&mut self, cid: &Cid) {
        self.n_credit_bytes = self.with_account(|account| account.credit_for(cid));
    }

    /// Returns the bytes that have been reserved.
    pub(crate) fn n_bytes(&self) -> u64 {
        self.n_bytes.load(Ordering::Relaxed)
    }

    /// Returns the guest's present quota. One that has been lifted is unlimited.
    pub(crate) fn limit(&self) -> u64 {
        self.quotas.limit_of(&self.guest).unwrap_or(u64::MAX)
    }

    /// Returns how many more bytes fit.
    pub(super) fn room(&self) -> u64 {
        let limit = self.limit().saturating_add(self.n_credit_bytes);
        limit.saturating_sub(self.with_account(|account| account.n_used_bytes(self.unknowns)))
    }

    /// Reserves more bytes, if they fit.
    pub(crate) fn grow(&self, n_bytes: u64) -> Result<(), Excess> {
        self.with_account(|account| {
            self.check(account, n_bytes, self.n_credit_bytes)?;
            account.reserve(n_bytes);
            self.n_bytes.fetch_add(n_bytes, Ordering::Relaxed);
            Ok(())
        })
    }

    /// Counts a CID with its true size. The reserved bytes are used first.
    pub fn hold(&self, cid: Cid, n_bytes: u64) -> Result<Hold, Excess> {
        self.with_account(|account| {
            let n_covered_bytes = n_bytes.min(self.n_bytes());
            if n_covered_bytes < n_bytes {
                self.check(account, n_bytes - n_covered_bytes, account.credit_for(&cid))?;
            }

            account.release(n_covered_bytes);
            self.n_bytes.fetch_sub(n_covered_bytes, Ordering::Relaxed);
            account.hold(&cid, n_bytes);
            Ok(())
        })?;
        Ok(self.new_hold(cid, ClaimSize::Measured(n_bytes)))
    }

    /// Counts a CID that this peer will measure. A new one needs only some room.
    pub fn hold_pending(&self, cid: Cid) -> Result<Hold, Excess> {
        self.with_account(|account| {
            let is_known = account.has(&cid);
            if !is_known {
                self.check(account, 1, self.n_bytes())?;
            }
            account.hold(&cid, if is_known { 0 } else { PLACEHOLDER_BYTES });
            Ok(())
        })?;
        Ok(self.new_hold(cid, ClaimSize::Pending(self.quotas.peer)))
    }

    /// Returns the error for the client.
    pub fn refusal(&self, excess: Excess) -> Error {
        Error::over_quota(excess.describe(self.guest.id()))
    }

    fn check(&self, account: &Account, n_bytes: u64, n_credit_bytes: u64) -> Result<(), Excess> {
        let limit = self.limit();
        let n_used_bytes = account.n_used_bytes(self.unknowns);
        if n_used_bytes.saturating_add(n_bytes) > limit.saturating_add(n_credit_bytes) {
            return Err(Excess {
                used_bytes: n_used_bytes.saturating_sub(self.n_bytes()),
                quota_bytes: limit,
            });
        }
        Ok(())
    }

    fn with_account<T>(&self, job: impl FnOnce(&mut Account) -> T) -> T {
        self.quotas.with(&self.guest, |it| job(&mut it.account))
    }

    fn new_hold(&self, cid: Cid, size: ClaimSize) -> Hold {
        Hold {
            quotas: Arc::clone(&self.quotas),
            guest: self.guest.clone(),
            cid,
            size,
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.with_account(|account| {
            account.release(self.n_bytes());
            account.waste(self.n_bytes(), self.measured.as_ref());
        });
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let quotas = Arc::clone(&self.quotas);
        let guest = self.guest.clone();
        let cid = self.cid;
        let is_written = quotas.claims_on(&cid).is_ok_and(|claims| {
            let mut own = claims.iter().filter(|claim| claim.party == guest);
            own.any(|claim| claim.size == self.size)
        });

        let end = move |quotas: &Quotas| {
            quotas.on_change(&cid);
            quotas.with(&guest, |it| it.account.end_hold(&cid));
        };
        if is_written {
            return end(&quotas);
        }

        // The write may wait in a batch, or take effect although it has failed.
        let tasks = &self.quotas.tasks;
        tasks.spawn_until_stopped("counting a guest's pin", async move {
            quotas.consensus.wait_for_pending_writes().await;
            end(&quotas);
        });
    }
}
