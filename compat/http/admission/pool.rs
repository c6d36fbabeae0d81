//! A resource, such as bytes of memory or streams to a peer, that principals share fairly.
//!
//! - A quarter of the pool is headroom, which only principals that use little may take. So no
//!   single principal can make the others wait.
//! - A principal that uses nothing needs only one free unit. The pool can thus exceed its capacity
//!   by one request.
//! - The waiting principal that uses the least is served first (max-min fairness).
//! - A waiting request closes the connections of stalled clients: those of its own principal, and
//!   those of principals that use more. A client is stalled if it does not read its response, or
//!   does not send its request body.
//! - A principal's requests are served in arrival order. While connections are being closed, the
//!   newest is served first (adaptive LIFO), because the older ones are probably stalled too.

mod growth;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::warn;

use self::growth::{Growing, Overdraft};
use super::Principal;
use super::client::Client;

/// The headroom is the capacity divided by this number.
const HEADROOM_DIVISOR: u64 = 4;

/// How long a client may stall while requests wait.
const MAX_STALL: Duration = Duration::from_secs(10);

/// For a new request, [`MAX_STALL`] is divided by the length of its principal's queue, down to this
/// value. Clients that share credentials then get past many stalled ones quickly.
const MIN_STALL: Duration = Duration::from_secs(1);

/// How long a waiting request counts as new.
const NEW_FOR: Duration = Duration::from_secs(3);

/// Interval between searches for stalled clients.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// Waiting requests take turns to search. Each waits one more interval for this many others in the
/// queues.
const WAITERS_PER_CHECK: u32 = 16;

/// A fairly shared resource. Clones refer to the same resource.
#[derive(Clone)]
pub struct Pool(Arc<Mutex<State>>);

/// A part of a [`Pool`], which is released on drop. The default is a share of nothing.
#[derive(Default)]
#[must_use = "the capacity is released when the share is dropped"]
pub struct Share {
    /// The pool, and the ticket of the share in it.
    held: Option<(Pool, u64)>,
    /// Whether the share belongs to a client's request, so that dropping it releases nothing.
    is_borrowed: bool,
}

/// The request that has waited longest.
#[derive(Debug)]
#[doc(hidden)]
pub struct LongestWait {
    /// How long it has waited.
    pub duration: Duration,
    /// The name of the principal that uses the most.
    pub largest_user: String,
}

/// The lock around this state is never held across an await.
struct State {
    /// What the pool contains, for the log.
    resource: &'static str,
    capacity: u64,
    used: u64,
    next_ticket: u64,
    /// The admitted requests, by ticket.
    holders: BTreeMap<u64, Claim>,
    /// The principals that hold or wait for a share.
    accounts: BTreeMap<Principal, Account>,
    /// The principal of each waiting request, by ticket.
    waiting: BTreeMap<u64, Principal>,
    checked_at: Option<Instant>,
    evicted_at: Option<Instant>,
}

#[derive(Default)]
struct Account {
    used: u64,
    /// The waiting requests, by ticket.
    queue: BTreeMap<u64, (Claim, oneshot::Sender<()>)>,
    overdraft: Option<Overdraft>,
}

struct Claim {
    principal: Principal,
    client: Option<Client>,
    amount: u64,
    /// When the request arrived, or when it was admitted.
    since: Instant,
    /// Set while an admitted request waits to grow.
    growing: Option<Growing>,
}

/// An admitted request whose client makes no progress.
struct StalledHolder<'a> {
    duration: Duration,
    claim: &'a Claim,
    client: &'a Client,
}

/// Marks a client as queued until it is dropped.
struct Queued<'a>(&'a Client);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.set_queued(false);
    }
}

impl Pool {
    /// Creates a pool of `capacity` units. `resource` names them in the log.
    pub fn new(resource: &'static str, capacity: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            resource,
            capacity: capacity.max(1),
            used: 0,
            next_ticket: 0,
            holders: BTreeMap::new(),
            accounts: BTreeMap::new(),
            waiting: BTreeMap::new(),
            checked_at: None,
            evicted_at: None,
        })))
    }

    /// Returns the number of units in the pool.
    pub fn capacity(&self) -> u64 {
        self.0.lock().capacity
    }

    /// Returns the longest wait for a new or a larger share, or `None` if no request waits.
    #[doc(hidden)]
    pub fn longest_wait(&self) -> Option<LongestWait> {
        let state = self.0.lock();
        let queues = state.accounts.values().map(|account| &account.queue);
        let queued = queues.filter_map(|queue| Some(queue.values().next()?.0.since));
        let holders = state.holders.values();
        let growing = holders.filter_map(|own| Some(own.growing?.since));

        let since = queued.chain(growing).min()?;
        let (largest_user, _) = state.accounts.iter().max_by_key(|(_, own)| own.used)?;
        Some(LongestWait {
            duration: since.elapsed(),
            largest_user: largest_user.name().to_owned(),
        })
    }

    /// Returns a share of one unit at once, which may then grow.
    pub(super) fn empty_share(&self) -> Share {
        let claim = Claim::of_current_request(1);

        let mut state = self.0.lock();
        let ticket = state.new_ticket();
        state.admit(ticket, claim);
        self.share(ticket)
    }

    fn share(&self, ticket: u64) -> Share {
        Share {
            held: Some((self.clone(), ticket)),
            is_borrowed: false,
        }
    }

    /// Waits for `amount` units. A request for more than one principal may use gets as much as it
    /// may use.
    ///
    /// The caller must not hold another share of this pool, or it may wait forever.
    pub async fn take(&self, amount: u64) -> Share {
        let claim = Claim::of_current_request(amount);
        let client = claim.client.clone();

        let (admit, mut admitted) = oneshot::channel();
        let ticket = self.0.lock().enqueue(claim, admit);
        // Dropping the share also leaves the queue.
        let share = self.share(ticket);
        if admitted.try_recv().is_ok() {
            return share;
        }

        if let Some(client) = &client {
            client.set_queued(true);
        }
        let _queued = client.as_ref().map(Queued);

        loop {
            let pause = self.0.lock().check();
            if timeout(pause, &mut admitted).await.is_ok() {
                return share;
            }

            // A stalled response has filled its buffers, so it must not keep them while it waits.
            if let Some(client) = &client
                && client
                    .unread_since()
                    .is_some_and(|at| at.elapsed() >= MAX_STALL)
            {
                client.close();
            }
        }
    }

    /// Like [`Self::take`], but a client's request keeps the units until its response is complete,
    /// because the response may still use them. A request has one such reservation, which later
    /// calls raise to `amount`. The returned share can change its size too.
    pub async fn reserve(&self, amount: u64) -> Share {
        let Some(client) = Client::current() else {
            return self.take(amount).await;
        };

        if client.reservation_in(self).is_none() {
            client.keep(self.take(amount).await);
        }

        let ticket = client.reservation_in(self);
        let share = Share {
            held: ticket.map(|ticket| (self.clone(), ticket)),
            is_borrowed: true,
        };
        let is_short = ticket.is_some_and(|ticket| self.0.lock().is_short_of(ticket, amount));
        if is_short {
            share.grow(amount).await;
        }
        share
    }
}

impl Claim {
    fn of_current_request(amount: u64) -> Self {
        let client = Client::current();
        // A request that has already waited in another pool is not new here.
        let began_at = client.as_ref().and_then(Client::began_at);

        Self {
            principal: client.as_ref().map(Client::principal).unwrap_or_default(),
            client,
            amount,
            since: began_at.unwrap_or_else(Instant::now),
            growing: None,
        }
    }
}

impl Share {
    /// Changes the share to `amount` units at once, even if the pool then holds more than its
    /// capacity.
    pub fn resize(&self, amount: u64) {
        if let Some((pool, ticket)) = &self.held {
            pool.0.lock().resize(*ticket, amount);
        }
    }

    /// Like [`Self::resize`], but only if half of the pool then stays free. Returns whether the
    /// share has grown.
    pub fn grow_if_spare(&self, amount: u64) -> bool {
        let Some((pool, ticket)) = &self.held else {
            return false;
        };

        let mut state = pool.0.lock();
        let has_spare = state.used.saturating_add(amount) <= state.capacity / 2;
        if has_spare {
            state.resize(*ticket, amount);
        }
        has_spare
    }

    pub(super) fn ticket_in(&self, pool: &Pool) -> Option<u64> {
        self.held
            .as_ref()
            .filter(|(own, _)| Arc::ptr_eq(&own.0, &pool.0))
            .map(|(_, ticket)| *ticket)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some((pool, ticket)) = &self.held
            && !self.is_borrowed
        {
            // The claim refers to its connection, which may own other shares, so it is dropped
            // outside the lock.
            let claim = pool.0.lock().release(*ticket);
            drop(claim);
        }
    }
}

impl State {
    const fn headroom(&self) -> u64 {
        self.capacity / HEADROOM_DIVISOR
    }

    /// Returns the most that one principal may use.
    const fn max_share(&self) -> u64 {
        self.capacity - self.headroom()
    }

    const fn new_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    fn enqueue(&mut self, mut claim: Claim, admit: oneshot::Sender<()>) -> u64 {
        claim.amount = claim.amount.clamp(1, self.max_share());
        let ticket = self.new_ticket();

        self.waiting.insert(ticket, claim.principal.clone());
        self.accounts
            .entry(claim.principal.clone())
            .or_default()
            .queue
            .insert(ticket, (claim, admit));
        self.admit_waiting();
        ticket
    }

    fn is_short_of(&self, ticket: u64, amount: u64) -> bool {
        let claim = self.holders.get(&ticket);
        claim.is_some_and(|claim| claim.amount < amount.min(self.max_share()))
    }

    fn resize(&mut self, ticket: u64, amount: u64) {
        let amount = amount.clamp(1, self.max_share());
        let Some(claim) = self.holders.get_mut(&ticket) else {
            return;
        };

        let before = std::mem::replace(&mut claim.amount, amount);
        let account = self.accounts.entry(claim.principal.clone()).or_default();
        account.used = account.used - before + amount;
        self.used = self.used - before + amount;
        self.admit_waiting();
    }

    /// Removes a request, whether it is admitted or still waits.
    fn release(&mut self, ticket: u64) -> Option<Claim> {
        let claim = match self.waiting.remove(&ticket) {
            Some(principal) => self.accounts.get_mut(&principal)?.queue.remove(&ticket)?.0,
            None => {
                let claim = self.holders.remove(&ticket)?;
                self.used -= claim.amount;
                self.accounts.get_mut(&claim.principal)?.used -= claim.amount;
                claim
            }
        };

        let is_account_unused = self
            .accounts
            .get(&claim.principal)
            .is_some_and(|own| own.used == 0 && own.queue.is_empty());
        if is_account_unused {
            self.accounts.remove(&claim.principal);
        }

        self.admit_waiting();
        Some(claim)
    }

    fn admit_waiting(&mut self) {
        while let Some(ticket) = self.next_to_admit() {
            let Some(principal) = self.waiting.remove(&ticket) else {
                return;
            };
            let account = self.accounts.entry(principal).or_default();
            let Some((claim, admit)) = account.queue.remove(&ticket) else {
                return;
            };

            self.admit(ticket, claim);
            // If the request is gone, its share is about to be dropped.
            let _ = admit.send(());
        }
    }

    fn admit(&mut self, ticket: u64, mut claim: Claim) {
        let account = self.accounts.entry(claim.principal.clone()).or_default();
        account.used += claim.amount;
        self.used += claim.amount;

        claim.since = Instant::now();
        self.holders.insert(ticket, claim);
    }

    /// Returns the oldest request that fits, among the next requests of the waiting principals that
    /// use the least.
    fn next_to_admit(&self) -> Option<u64> {
        let waiting = || {
            self.accounts
                .values()
                .filter(|account| !account.queue.is_empty())
        };
        let least = waiting().map(|account| account.used).min()?;
        let is_evicting = self.evicted_at.is_some_and(|at| at.elapsed() < MAX_STALL);

        waiting()
            .filter(|account| account.used == least)
            .filter_map(|account| self.next_if_it_fits(account, is_evicting))
            .min()
    }

    /// Returns the ticket of the next request of `account`, if the pool has capacity for it.
    fn next_if_it_fits(&self, account: &Account, is_evicting: bool) -> Option<u64> {
        let (ticket, (claim, _)) = if is_evicting {
            account.queue.last_key_value()?
        } else {
            account.queue.first_key_value()?
        };

        self.fits(account.used, claim.amount).then_some(*ticket)
    }

    /// Returns whether a principal that has `used` units may take `amount` more.
    fn fits(&self, used: u64, amount: u64) -> bool {
        // A first request is admitted unless the pool is full, so that others cannot keep it out.
        if used == 0 {
            return self.used < self.capacity;
        }

        let uses_little = used.saturating_add(amount) <= self.headroom();
        let limit = if uses_little {
            self.capacity
        } else {
            self.max_share()
        };
        self.used.saturating_add(amount) <= limit
    }

    /// Evicts stalled clients unless that was just tried. Returns how long the caller should wait
    /// before its next call.
    fn check(&mut self) -> Duration {
        let is_due = self
            .checked_at
            .is_none_or(|at| at.elapsed() >= CHECK_EVERY / 2);
        if is_due {
            self.checked_at = Some(Instant::now());
            let n_closed = self.evict();
            if n_closed > 0 {
                self.evicted_at = Some(Instant::now());
            }
        }

        let n_waiting = u32::try_from(self.waiting.len()).unwrap_or(u32::MAX);
        (CHECK_EVERY * (1 + n_waiting / WAITERS_PER_CHECK)).min(MIN_STALL)
    }

    /// Closes as many stalled connections as the waiting requests need, and returns their number.
    fn evict(&self) -> usize {
        let (mut stalled, mut freed) = self.stalled_holders();
        let mut closed: BTreeMap<&Principal, usize> = BTreeMap::new();

        for (principal, account) in &self.accounts {
            let n_queued = u32::try_from(account.queue.len()).unwrap_or(u32::MAX);
            'queue: for (waiter, _) in account.queue.values().rev() {
                let own_limit = if waiter.since.elapsed() < NEW_FOR {
                    MAX_STALL / n_queued
                } else {
                    MAX_STALL
                };

                while freed < waiter.amount {
                    let found = stalled
                        .iter()
                        .position(|holder| self.may_close(holder, principal, own_limit));
                    let Some(at) = found else { break 'queue };

                    let victim = stalled.remove(at);
                    victim.client.close();
                    freed += victim.claim.amount;
                    *closed.entry(&victim.claim.principal).or_default() += 1;
                }
                freed -= waiter.amount;
            }
        }

        for (principal, n_closed) in &closed {
            self.log_eviction(principal, *n_closed);
        }
        closed.values().sum()
    }

    fn log_eviction(&self, principal: &Principal, n_closed: usize) {
        let name = principal.name();
        let resource = self.resource;
        warn!(
            target: "cluster",
            "closing {n_closed} stalled connections of {name}, because other requests wait for \
             {resource}"
        );
    }

    /// Returns the stalled holders, longest stall first, and the amount that connections which are
    /// already closed are about to release.
    fn stalled_holders(&self) -> (Vec<StalledHolder<'_>>, u64) {
        let mut stalled = Vec::new();
        let mut freed = 0;
        for claim in self.holders.values() {
            let Some(client) = &claim.client else {
                continue;
            };

            // A client may have waited for its admission before it sends more.
            let duration = client.stalled_for().min(claim.since.elapsed());
            if client.is_closed() {
                freed += claim.amount;
            } else if duration >= MIN_STALL {
                stalled.push(StalledHolder {
                    duration,
                    claim,
                    client,
                });
            }
        }

        stalled.sort_by_key(|holder| Reverse(holder.duration));
        (stalled, freed)
    }

    /// Returns whether a waiting request of `waiter` may close the connection of `holder`.
    /// `own_limit` is how long the other requests of the same principal may stall.
    fn may_close(
        &self,
        holder: &StalledHolder<'_>,
        waiter: &Principal,
        own_limit: Duration,
    ) -> bool {
        let owner = &holder.claim.principal;
        if owner == waiter {
            return holder.duration >= own_limit;
        }

        holder.duration >= MAX_STALL && self.used_by(owner) > self.used_by(waiter)
    }

    fn used_by(&self, principal: &Principal) -> u64 {
        self.accounts
            .get(principal)
            .map_or(0, |account| account.used)
    }
}

#[cfg(test)]
mod tests;
