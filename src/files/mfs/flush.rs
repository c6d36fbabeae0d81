//! Holds back the response to a command that flushes MFS until a second machine has the new root.
//!
//! The flushes are confirmed in rounds, as in a group commit. A round covers every command that has
//! ended before it began, and sends only what has changed since the round before.

use std::time::Duration;

use cluster_api::Result;
use cluster_api::acknowledgement::Notice;
use cluster_types::{Cid, Party, Pin};
use parking_lot::Mutex;
use peer::acknowledgement::{Brought, Content, Write};
use peer::writes::Change;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::MfsReplicator;
use super::order::ordinal_of;

/// For this long after its start, a peer may lack the metrics with which it allocates a root.
const METRICS_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The rounds of flushes.
pub(super) struct Flushes {
    /// Allows one round at a time. The command that holds it runs the round.
    turn: Semaphore,
    /// The lock is never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    n_begun: u64,
    /// The number of the last round that has ended, and whether it needed no warning.
    last_outcome: (u64, bool),
    /// The root of the running round.
    awaited: Option<Cid>,
    /// The root of the last round that has ended.
    acknowledged: Option<Cid>,
    /// The last root that a second machine has confirmed.
    confirmed: Option<Cid>,
}

/// Marks a root as awaited until it is dropped.
struct Awaited<'a>(&'a Flushes);

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.0.state.lock().awaited = None;
    }
}

impl Flushes {
    pub(super) fn new() -> Self {
        Self {
            turn: Semaphore::new(1),
            state: Mutex::default(),
        }
    }

    /// Returns the root that must stay pinned, because a client waits for it.
    pub(super) fn awaited(&self) -> Option<Cid> {
        self.state.lock().awaited
    }

    /// Returns the root that must stay pinned until a newer one is replicated or confirmed.
    pub(super) fn confirmed(&self) -> Option<Cid> {
        self.state.lock().confirmed
    }

    fn await_root(&self, root: Cid) -> Awaited<'_> {
        self.state.lock().awaited = Some(root);
        Awaited(self)
    }

    /// Returns the root whose blocks the round for `root` need not send, if any round has ended.
    fn earlier_than(&self, root: Cid) -> Option<Cid> {
        let state = self.state.lock();
        // A flush that is repeated after a warning asks for what that warning was about.
        if state.acknowledged == Some(root) {
            state.confirmed
        } else {
            state.acknowledged
        }
    }

    fn on_acknowledged(&self, root: Option<Cid>, is_confirmed: bool) {
        let mut state = self.state.lock();
        state.acknowledged = root;
        if is_confirmed {
            state.confirmed = root;
        }
    }
}

impl MfsReplicator {
    /// Waits until the blocks of the current root are on disk, and on a second machine.
    pub async fn acknowledge_flush(&self, notice: &Notice) {
        let replicated = self.wait_for_second_machine(notice);
        let (synced, ()) = tokio::join!(self.ipfs.sync_blocks(), replicated);
        if let Err(cause) = synced {
            warn!(target: "cluster", "the flushed MFS root may not be on disk: {cause}");
            self.writer.acknowledger.report_unconfirmed(notice);
        }
    }

    /// Waits until a second machine has the current root, if writes wait for one.
    async fn wait_for_second_machine(&self, notice: &Notice) {
        let acknowledger = &self.writer.acknowledger;
        if !acknowledger.requires_second_machine() || !self.is_started() {
            return;
        }

        // A round that has begun by now may have read the root before this command wrote it. Any
        // later round covers the command, whoever runs it.
        let n_before = self.flushes.state.lock().n_begun;
        if !acknowledger.has_other_member().await {
            return;
        }

        let _turn = self.flushes.turn.acquire().await;
        let (last_round, mut is_confirmed) = self.flushes.state.lock().last_outcome;
        if last_round <= n_before {
            is_confirmed = self.run_round().await;
        }
        if !is_confirmed {
            acknowledger.report_unconfirmed(notice);
        }
    }

    async fn run_round(&self) -> bool {
        let number = {
            let mut state = self.flushes.state.lock();
            state.n_begun += 1;
            state.n_begun
        };

        let mut confirmed = self.confirm_root().await;
        while confirmed.is_err() && self.placement.membership().uptime() < METRICS_TIMEOUT {
            sleep(RETRY_AFTER).await;
            confirmed = self.confirm_root().await;
        }

        let is_confirmed = confirmed.unwrap_or_else(|cause| {
            debug!(target: "cluster", "cannot pin the flushed MFS root: {cause}");
            false
        });
        self.flushes.state.lock().last_outcome = (number, is_confirmed);
        // A round leaves most releases to the next synchronisation.
        self.written.notify_one();
        is_confirmed
    }

    /// Pins the current root, and returns whether a second machine has it.
    async fn confirm_root(&self) -> Result<bool> {
        let turn = self.turn.acquire().await;
        let Some((party, pin)) = Box::pin(self.pin_current_root()).await? else {
            drop(turn);
            return Ok(self.confirm_removal().await);
        };
        // The wait for the second machine must not hold up the synchronisations. The mark is set
        // first, so that none of them releases this root.
        let _awaited = self.flushes.await_root(pin.cid);
        drop(turn);

        let replicated = self.progress.lock().replicated;
        let content = Content {
            earlier: self.flushes.earlier_than(pin.cid).or(replicated),
            ..Content::new(&pin, vec![self.peer], Brought::NewBlocks)
        };
        let write = Write {
            content: Some(content),
            ..Write::of_record(pin.cid)
        };

        let confirmed = self.writer.acknowledger.confirm(write);
        let (is_confirmed, released) = tokio::join!(confirmed, self.release_flushed(&party, &pin));
        if let Err(cause) = released {
            debug!(target: "cluster", "older MFS roots stay pinned for now: {cause}");
        }

        self.flushes.on_acknowledged(Some(pin.cid), is_confirmed);
        Ok(is_confirmed && self.release_superseded(&party, &pin).await?)
    }

    /// Returns the pin that replicates the current root, or `None` if MFS is empty. The caller has
    /// the turn.
    async fn pin_current_root(&self) -> Result<Option<(Party, Pin)>> {
        let (party, _) = self.parties().await?;
        let has_gaps = !self.gaps().is_empty();
        if !has_gaps && let Some(pin) = self.pin_without_release(&party).await? {
            return Ok(Some((party, pin)));
        }

        let mut pin = self.sync_in_turn().await?;
        if pin.is_none()
            && let Some(root) = self.last_root()
        {
            pin = self.writer.reader.get_local(&root)?;
        }
        Ok(pin.map(|pin| (party, pin)))
    }

    /// Waits until a second machine knows that MFS has become empty.
    async fn confirm_removal(&self) -> bool {
        let Some(root) = self.flushes.state.lock().acknowledged else {
            return true;
        };

        let write = Write::of_record(root);
        let is_confirmed = self.writer.acknowledger.confirm(write).await;
        if is_confirmed {
            self.flushes.on_acknowledged(None, true);
        }
        is_confirmed
    }

    /// Releases the roots before the last confirmed one, if that is replicated. Otherwise each flush
    /// of a series would leave its root until the next synchronisation. The base of `current` stays,
    /// because the daemons are updating its pin.
    async fn release_flushed(&self, party: &Party, current: &Pin) -> Result<()> {
        let Some(confirmed) = self.flushes.confirmed() else {
            return Ok(());
        };
        match self.writer.reader.get_local(&confirmed)? {
            Some(pin) if self.is_replicated(&pin).await => {}
            _ => return Ok(()),
        }

        let _turn = self.turn.acquire().await;
        let history = self.history()?.unwrap_or_default();
        let older = history.before(confirmed);
        let replicated = {
            let replicated = &mut self.progress.lock().replicated;
            if replicated.is_none_or(|root| older.contains(&root)) {
                *replicated = Some(confirmed);
            }
            *replicated
        };
        let kept = [history.complete(), replicated, current.options.pin_update];

        // The next reading removes them from the history.
        for root in older {
            if !kept.contains(&Some(root)) {
                self.apply(root, party, Change::Release).await?;
            }
        }
        Ok(())
    }

    /// Releases the roots that a restore would take for newer than `current`. There are some if MFS
    /// has returned to a root that was still pinned. Returns whether a second machine knows that.
    async fn release_superseded(&self, party: &Party, current: &Pin) -> Result<bool> {
        let ordinal = ordinal_of(current);
        if ordinal >= self.progress.lock().last_ordinal {
            return Ok(true);
        }

        let mut last_released = None;
        let turn = self.turn.acquire().await;
        for root in self.history()?.unwrap_or_default().before(current.cid) {
            let pin = self.writer.reader.get_local(&root)?;
            if pin.is_some_and(|pin| ordinal_of(&pin) > ordinal) && Some(root) != self.last_root() {
                self.apply(root, party, Change::Release).await?;
                last_released = Some(root);
            }
        }
        drop(turn);

        Ok(match last_released {
            Some(root) => {
                self.writer
                    .acknowledger
                    .confirm(Write::of_record(root))
                    .await
            }
            None => true,
        })
    }
}
