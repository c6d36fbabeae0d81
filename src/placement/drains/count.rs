//! Counts the pins that still need a drained peer, and ends the drain with a clearance.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_api as api;
use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, Pin};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::monitor::PING;
use parking_lot::Mutex;
use tokio::sync::Notify;
use wire::statements::{Clearance, MAX_LACKING, fingerprint};

use crate::context::Context;
use crate::coverage::{self, Goal};
use crate::inquiry::{Explanation, Inquiry};
use crate::statements::Ticket;
use crate::{exchange, ipns_keys, mfs_root, verification};

/// Maximum number of refused pins that are remembered. With more, all pins are judged again.
const MAX_REMEMBERED: usize = 10_000;

/// Why the pins that need a drained peer could not be counted or verified.
#[derive(Debug, thiserror::Error)]
pub(super) enum CountError {
    /// This peer could not catch up with the pinset of the other members.
    #[error("{}", .0.message)]
    Behind(api::Error),
    #[error("{0}")]
    Pinset(#[from] state::Error),
}

/// Some pins that wait, and the reason for one of them.
#[derive(Debug, Clone, Default)]
pub(super) struct Waiting {
    pub(super) n_pins: u64,
    /// Number of those that need the operator.
    pub(super) n_stuck: u64,
    pub(super) reason: String,
}

impl Waiting {
    /// Counts one more pin. The reason of a stuck pin is preferred.
    fn add(&mut self, explanation: Explanation) {
        if self.reason.is_empty() || explanation.is_stuck && self.n_stuck == 0 {
            self.reason = explanation.text;
        }
        self.n_pins += 1;
        self.n_stuck += u64::from(explanation.is_stuck);
    }
}

/// The result of one count.
#[derive(Debug, Default)]
pub(super) struct Count {
    /// Number of pins that are explicitly allocated to the drained peer.
    pub(super) n_allocated: u64,
    /// Number of pins that are allocated to every peer.
    pub(super) n_everywhere: u64,
    /// The other pins that are not safe without the peer.
    pub(super) others: Waiting,
    /// Whether the replicas to verify are still being looked for.
    is_provisional: bool,
    /// The fingerprints of the pins that are not safe, and of which the peer has nothing.
    lacking: Vec<u64>,
}

impl Count {
    /// Returns the number of pins that need the peer, unless a zero would be premature.
    pub(super) fn left(&self) -> Option<u64> {
        Some(self.n_allocated + self.others.n_pins).filter(|n| *n > 0 || !self.is_provisional)
    }
}

/// The pins that were not safe when a peer had gone silent. It can have got nothing since, so later
/// pins must not keep its drain from ending.
#[derive(Clone)]
struct Silence {
    /// When the peer last pinged, or `None` if only its daemon is silent.
    last_ping: Option<i64>,
    /// When the pins were judged, in Unix seconds.
    at: i64,
    refused: Arc<HashSet<Cid>>,
}

impl Silence {
    fn excuses(&self, pin: &Pin) -> bool {
        pin.timestamp.unix() > self.at && !self.refused.contains(&pin.cid)
    }
}

/// Whether the copies that do not move must be verified once more. A pin that is changed to every
/// peer before it has moved is missed by both the moves and the first pass.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum SecondPass {
    #[default]
    NotNeeded,
    /// Needed if the moves end with more pins for every peer than this.
    IfMoreThan(u64),
    Due,
}

/// Counts what is left of one drain. No lock is held across an await.
pub(super) struct Counter {
    context: Arc<Context>,
    peer: PeerId,
    /// The pins of which no remaining replica has been read. `None` until they are counted.
    unverified: Arc<Mutex<Option<Waiting>>>,
    silence: Mutex<Option<Silence>>,
    second_pass: Mutex<SecondPass>,
    /// Notified when [`Self::verify`] must look at all pins again.
    pub(super) pass_due: Notify,
}

impl Counter {
    pub(super) fn new(context: Arc<Context>, peer: PeerId) -> Self {
        Self {
            context,
            peer,
            unverified: Arc::default(),
            silence: Mutex::default(),
            second_pass: Mutex::default(),
            pass_due: Notify::new(),
        }
    }

    /// Counts, and then issues or withdraws the peer's clearance.
    pub(super) async fn count_and_clear(&self) -> Result<Count, CountError> {
        let context = &self.context;
        let ticket = context.statements.ticket();
        let began = Time::now().unix();
        let counted = self.count().await;

        match &counted {
            Ok(count) if count.left() == Some(0) && context.n_retained_by(&self.peer) == 0 => {
                self.clear(count, began, ticket).await;
            }
            _ if self.peer == context.peer => exchange::withdraw_clearance(context).await,
            _ => {}
        }
        counted
    }

    /// Issues a clearance. A peer that works issues its own, because only it can withdraw that
    /// before it accepts content.
    async fn clear(&self, count: &Count, at: i64, ticket: Ticket) {
        let context = &self.context;
        if self.peer != context.peer && context.membership.is_online(&self.peer) {
            return;
        }

        let mut clearance = Clearance {
            issuer: context.peer,
            at,
            lacking: count.lacking.clone(),
        };
        clearance.lacking.sort_unstable();
        if let Some(silence) = &*self.silence.lock() {
            clearance.at = silence.at;
        }

        if context.statements.clear(self.peer, clearance, ticket).await {
            exchange::with_all(context).await;
        }
    }

    /// Counts before anything has been verified.
    pub(super) async fn first_count(&self) -> Result<Count, CountError> {
        self.count_unverified().await?;
        self.count().await
    }

    /// Counts the pins that need the peer. Judging the whole pinset is expensive, so that waits
    /// until no pin is allocated to the peer.
    async fn count(&self) -> Result<Count, CountError> {
        let context = &self.context;
        let mut n_allocated = coverage::count(coverage::pins_on(context, self.peer)).await?;
        if n_allocated == 0 {
            let freshness = context.sync.require_pins_of(self.peer);
            freshness.await.map_err(CountError::Behind)?;

            context.sync.catch_up().await.map_err(CountError::Behind)?;
            context.consensus.refresh().await;
            n_allocated = coverage::count(coverage::pins_on(context, self.peer)).await?;
        }

        let mut count = Count {
            n_allocated,
            n_everywhere: coverage::count(coverage::everywhere(context)).await?,
            ..Count::default()
        };
        if n_allocated > 0 {
            self.judge(coverage::everywhere(context), &mut count)
                .await?;
        } else {
            self.judge_everything(&mut count).await?;
            self.on_moves_ended(count.n_everywhere);
        }

        self.add_unverified(&mut count);
        Ok(count)
    }

    fn on_moves_ended(&self, n_everywhere: u64) {
        let mut second_pass = self.second_pass.lock();
        match *second_pass {
            SecondPass::IfMoreThan(n_before) if n_everywhere > n_before => {
                *second_pass = SecondPass::Due;
                self.pass_due.notify_one();
            }
            SecondPass::IfMoreThan(_) => *second_pass = SecondPass::NotNeeded,
            SecondPass::NotNeeded | SecondPass::Due => {}
        }
    }

    async fn judge_everything(&self, count: &mut Count) -> Result<(), state::Error> {
        let context = &self.context;
        let began = Time::now().unix();
        let last_ping = self.silent_since();
        let silence = self.silence.lock().clone();
        let silence = silence.filter(|silence| Some(silence.last_ping) == last_ping);

        // The root is read first, so that the pins that are judged include it.
        let mfs = mfs_root::unprotected(context, self.peer).await?;
        let excused = silence.clone();
        let pages = context.consensus.pinset().pages().map_ok(move |mut page| {
            page.retain(|pin| !excused.as_ref().is_some_and(|silence| silence.excuses(pin)));
            page
        });
        let refused = self.judge(pages.boxed(), count).await?;

        if let Some(mfs) = mfs
            && !mfs.root().is_some_and(|root| refused.contains(&root))
        {
            count
                .others
                .add(mfs.explain(&context.membership, &self.peer));
        }

        for key in Box::pin(ipns_keys::last_keys(context, self.peer, &[self.peer])).await {
            count
                .others
                .add(key.explain(&context.membership, &self.peer));
        }

        let is_complete = refused.len() < MAX_REMEMBERED;
        let begun = last_ping.filter(|_| is_complete).map(|last_ping| Silence {
            last_ping,
            at: began,
            refused: Arc::new(refused),
        });
        *self.silence.lock() = silence.or(begun);
        Ok(())
    }

    /// Returns `None` if the peer works, and otherwise [`Silence::last_ping`].
    #[expect(clippy::option_option, reason = "the inner value is only compared")]
    fn silent_since(&self) -> Option<Option<i64>> {
        let context = &self.context;
        if context.membership.is_online(&self.peer) {
            return None;
        }

        let ping = context.monitor.latest_of(PING, &self.peer);
        let ping = ping.filter(|_| context.membership.is_missing(&self.peer));
        Some(ping.map(|ping| ping.received_at))
    }

    /// Adds the pins that the rule refuses to `count`, and returns the first of them.
    async fn judge(
        &self,
        pages: coverage::Pages,
        count: &mut Count,
    ) -> Result<HashSet<Cid>, state::Error> {
        let context = &self.context;
        let mut inquiries = coverage::survey(Arc::clone(context), self.peer, Goal::Drain, pages);
        let mut refused = HashSet::new();

        while let Some(inquiry) = inquiries.try_next().await? {
            if let Some(explanation) = inquiry.explain(&context.membership) {
                count.others.add(explanation);
                if refused.len() < MAX_REMEMBERED {
                    refused.insert(inquiry.pin.cid);
                }
            } else if inquiry.has_nothing_to_lose() && count.lacking.len() < MAX_LACKING {
                count.lacking.push(fingerprint(&inquiry.pin.cid));
            }
        }
        Ok(refused)
    }

    /// Counts the unverified pins instead, if they are more. Most refused pins are among them.
    fn add_unverified(&self, count: &mut Count) {
        if self.context.statements.is_cleared(&self.peer) {
            return;
        }

        let is_pass_due = *self.second_pass.lock() == SecondPass::Due;
        let unverified = self.unverified.lock().clone().filter(|_| !is_pass_due);
        count.is_provisional = unverified.is_none();
        let unverified = unverified.unwrap_or(Waiting {
            n_pins: count.n_everywhere,
            ..Waiting::default()
        });
        if unverified.n_pins <= count.others.n_pins {
            return;
        }

        let others = &mut count.others;
        others.n_pins = unverified.n_pins;
        if others.reason.is_empty() || others.n_stuck == 0 && unverified.n_stuck > 0 {
            others.reason = unverified.reason;
        }
        others.n_stuck = others.n_stuck.max(unverified.n_stuck);
        if others.reason.is_empty() {
            others.reason = format!(
                "the remaining replicas of {} pins for every peer are being verified",
                others.n_pins
            );
        }
    }

    /// Has a remaining replica read of each pin whose copy on the peer does not move. `only` limits
    /// the pass to some pins. Content that a remaining peer fetches later is verified as it
    /// arrives.
    ///
    /// Returns the pins that are not verified yet, or `None` if those are too many to remember.
    pub(super) async fn verify(
        &self,
        only: Option<&[Cid]>,
    ) -> Result<Option<Vec<Cid>>, CountError> {
        let context = &self.context;
        let pages = self.pins_to_verify(only).await?;

        let shared = Arc::clone(&self.unverified);
        let explaining = Arc::clone(context);
        let on_reading = move |inquiry: &Inquiry| {
            if let Some(explanation) = inquiry.explain(&explaining.membership)
                && let Some(unverified) = &mut *shared.lock()
                && unverified.n_stuck == 0
            {
                unverified.reason = explanation.text;
            }
        };
        let mut inquiries = verification::verify(Arc::clone(context), self.peer, pages, on_reading);

        let mut waiting = Waiting::default();
        let mut left = Vec::new();
        while let Some(inquiry) = inquiries.try_next().await? {
            if let Some(explanation) = inquiry.explain(&context.membership) {
                waiting.add(explanation);
                if left.len() < MAX_REMEMBERED {
                    left.push(inquiry.pin.cid);
                }
            } else if let Some(unverified) = &mut *self.unverified.lock() {
                // The count stays above zero until the pass has ended.
                unverified.n_pins = unverified.n_pins.saturating_sub(1).max(1);
            }
        }

        *self.unverified.lock() = Some(waiting);
        Ok((left.len() < MAX_REMEMBERED).then_some(left))
    }

    async fn pins_to_verify(&self, only: Option<&[Cid]>) -> Result<coverage::Pages, CountError> {
        let context = &self.context;
        if let Some(cids) = only {
            // A pin that has been allocated to the peer since is verified when it moves.
            let mut pins = Vec::new();
            for cid in cids {
                let pin = context.consensus.pinset().get(cid)?;
                pins.extend(pin.filter(|pin| !coverage::is_on(pin, &self.peer)));
            }
            return Ok(stream::iter([Ok(pins)]).boxed());
        }

        context.sync.catch_up().await.map_err(CountError::Behind)?;
        if self.count_unverified().await? == 0 {
            return Ok(stream::empty().boxed());
        }
        Ok(verification::unmoved(context, self.peer))
    }

    /// Takes all copies that do not move for unverified, and returns their number.
    async fn count_unverified(&self) -> Result<u64, state::Error> {
        let context = &self.context;
        let second_pass = match coverage::count(coverage::pins_on(context, self.peer)).await? {
            0 => SecondPass::NotNeeded,
            _ => SecondPass::IfMoreThan(coverage::count(coverage::everywhere(context)).await?),
        };

        let n_pins = coverage::count(verification::unmoved(context, self.peer)).await?;
        *self.unverified.lock() = Some(Waiting {
            n_pins,
            ..Waiting::default()
        });
        *self.second_pass.lock() = second_pass;
        Ok(n_pins)
    }
}
