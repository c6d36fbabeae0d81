//! Shares that grow with what their request holds.
//!
//! Requests that all hold a share and all wait for more would never end. So one share of each
//! principal at a time has an *overdraft*: it grows without waiting. The overdraft passes to the
//! share that has waited longest.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Claim, Client, MAX_STALL, MIN_STALL, Share, State};

/// Interval at which a share that cannot grow tries again.
const RETRY_EVERY: Duration = Duration::from_millis(25);

/// The right of one share to grow although the pool is full.
#[derive(Clone, Copy)]
pub(super) struct Overdraft {
    pub(super) ticket: u64,
    used_at: Instant,
}

/// The wait of a share that cannot grow.
#[derive(Clone, Copy)]
pub(super) struct Growing {
    pub(super) since: Instant,
    asked_at: Instant,
}

impl Share {
    /// Changes the share to `amount` units, and waits if it must grow and the pool is full.
    ///
    /// A request should call this at least once a second while it works, because an overdraft that
    /// is not used passes to another request.
    pub async fn grow(&self, amount: u64) {
        let Some((pool, ticket)) = &self.held else {
            return;
        };

        loop {
            let has_grown = pool.0.lock().grow(*ticket, amount);
            if has_grown {
                return;
            }
            sleep(RETRY_EVERY).await;
        }
    }

    /// Changes the share to `amount` units if a new request would get the difference. Returns
    /// whether it has changed.
    pub(in crate::admission) fn try_grow(&self, amount: u64) -> bool {
        self.held
            .as_ref()
            .is_none_or(|(pool, ticket)| pool.0.lock().resize_if_it_fits(*ticket, amount))
    }
}

impl State {
    fn grow(&mut self, ticket: u64, amount: u64) -> bool {
        let has_grown = self.resize_if_it_fits(ticket, amount) || self.overdraw(ticket, amount);

        if let Some(claim) = self.holders.get_mut(&ticket) {
            let asked_at = Instant::now();
            let since = claim.growing.map_or(asked_at, |growing| growing.since);
            claim.growing = (!has_grown).then_some(Growing { since, asked_at });
        }
        self.renew_overdraft(ticket);
        has_grown
    }

    fn resize_if_it_fits(&mut self, ticket: u64, amount: u64) -> bool {
        let Some(claim) = self.holders.get(&ticket) else {
            return true;
        };

        let more = amount.saturating_sub(claim.amount);
        let fits = more == 0 || self.fits(self.used_by(&claim.principal), more);
        if fits {
            self.resize(ticket, amount);
        }
        fits
    }

    /// Grows a share by its principal's overdraft, unless another share has that or is next.
    fn overdraw(&mut self, ticket: u64, amount: u64) -> bool {
        let Some(claim) = self.holders.get(&ticket) else {
            return true;
        };
        let principal = claim.principal.clone();
        let before = claim.amount;

        let account = self.accounts.get(&principal);
        let overdraft = account.and_then(|account| account.overdraft);
        if let Some(other) = overdraft.filter(|overdraft| overdraft.ticket != ticket) {
            self.evict_if_stalled(other.ticket);
            if self.keeps(other) {
                return false;
            }
        }

        let has_overdraft = overdraft.is_some_and(|overdraft| overdraft.ticket == ticket);
        if !has_overdraft && self.has_earlier_waiter(ticket) {
            return false;
        }

        // The excess is not recorded, or it would use up the headroom of the other principals.
        let left = self.max_share().saturating_sub(self.used_by(&principal));
        self.resize(ticket, amount.min(before + left));
        self.accounts.entry(principal).or_default().overdraft = Some(Overdraft {
            ticket,
            used_at: Instant::now(),
        });
        true
    }

    /// Returns whether another share of the same principal has been waiting to grow for longer.
    fn has_earlier_waiter(&self, ticket: u64) -> bool {
        let Some(own) = self.holders.get(&ticket) else {
            return false;
        };
        let own_since = own.growing.map(|growing| growing.since);

        // A request stops asking while its client does not read, and must not hold up the others.
        let is_earlier = |other: &Claim| {
            other.growing.is_some_and(|growing| {
                let is_asking = growing.asked_at.elapsed() < MIN_STALL;
                is_asking && own_since.is_none_or(|since| growing.since < since)
            })
        };
        self.holders
            .values()
            .any(|other| other.principal == own.principal && is_earlier(other))
    }

    fn renew_overdraft(&mut self, ticket: u64) {
        let claim = self.holders.get(&ticket);
        let account = claim.and_then(|claim| self.accounts.get_mut(&claim.principal));
        if let Some(overdraft) = account.and_then(|account| account.overdraft.as_mut())
            && overdraft.ticket == ticket
        {
            overdraft.used_at = Instant::now();
        }
    }

    /// Closes the connection of a share's client if that has stalled.
    fn evict_if_stalled(&mut self, ticket: u64) {
        if let Some(holder) = self.holders.get(&ticket)
            && let Some(client) = &holder.client
            && !client.is_closed()
            && client.stalled_for() >= MAX_STALL
        {
            client.close();
            self.log_eviction(&holder.principal, 1);
            self.evicted_at = Some(Instant::now());
        }
    }

    /// Returns whether an overdraft stays with its share although another one needs it.
    fn keeps(&self, overdraft: Overdraft) -> bool {
        let Some(holder) = self.holders.get(&overdraft.ticket) else {
            return false;
        };

        // A request that waits for neither memory nor its client may need what a waiting one holds,
        // such as a stream to another peer.
        let client = holder.client.as_ref();
        overdraft.used_at.elapsed() < MAX_STALL || client.is_some_and(Client::is_awaited)
    }
}
