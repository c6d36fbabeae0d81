//! The client of a connection: who it is, what its current request holds, and whether it makes
//! progress.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Principal;
use super::limits::Running;
use super::pool::{Pool, Share};
use super::spool::SpillArea;
use crate::exchange::Shared;

tokio::task_local! {
    static CURRENT: Client;
}

/// A handle to the client of a connection.
#[derive(Clone)]
pub(crate) struct Client(pub(crate) Arc<Shared>);

/// The admission state of a connection. No lock is held across an await, or while a pool is locked
/// by the same call.
#[derive(Default)]
pub(crate) struct ClientState {
    request: Mutex<RequestState>,
    /// The time since which the server has been waiting for more of the request body, if it is.
    paused_since: Mutex<Option<Instant>>,
    /// The time since which the request has been waiting in the queue of a pool, if it is.
    queued_since: Mutex<Option<Instant>>,
    closed: CancellationToken,
}

#[derive(Default)]
struct RequestState {
    principal: Principal,
    began_at: Option<Instant>,
    memory: Option<Pool>,
    body_memory: Option<Pool>,
    spill_area: Option<SpillArea>,
    /// The shares that last until the response is complete, at most one of each pool.
    reservations: Vec<Share>,
    _running: Option<Running>,
}

impl ClientState {
    /// Records whether the last read of the request body found no data.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        let mut since = self.paused_since.lock();
        *since = is_paused.then(|| since.unwrap_or_else(Instant::now));
    }

    /// Returns the time since which the request has been waiting for its body or for capacity.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        let paused_since = *self.paused_since.lock();
        paused_since.or_else(|| *self.queued_since.lock())
    }

    /// Releases everything that the current request holds.
    pub(crate) fn end_request(&self) {
        let request = std::mem::take(&mut *self.request.lock());
        drop(request);
        self.set_paused(false);
    }
}

impl Client {
    /// Returns the client whose connection the current task serves.
    pub(super) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Runs the future that serves this client. It is dropped if a pool closes the connection.
    pub(crate) async fn serve(self, connection: impl Future<Output = ()> + Unpin) {
        let closed = self.0.admission.closed.clone();
        closed
            .run_until_cancelled(CURRENT.scope(self, connection))
            .await;
    }

    /// Runs work of another task as part of this client's request.
    pub(super) async fn scope<T>(self, work: impl Future<Output = T>) -> T {
        CURRENT.scope(self, work).await
    }

    pub(super) fn begin_request(
        &self,
        principal: Principal,
        memory: Option<Pool>,
        running: Option<Running>,
    ) {
        let request = RequestState {
            principal,
            began_at: Some(Instant::now()),
            memory,
            body_memory: None,
            spill_area: None,
            reservations: Vec::new(),
            _running: running,
        };

        let earlier = std::mem::replace(&mut *self.0.admission.request.lock(), request);
        drop(earlier);
    }

    pub(super) fn principal(&self) -> Principal {
        self.0.admission.request.lock().principal.clone()
    }

    /// Charges what the request takes from now on to another principal. Returns the earlier one.
    pub(super) fn replace_principal(&self, principal: Principal) -> Principal {
        std::mem::replace(&mut self.0.admission.request.lock().principal, principal)
    }

    /// Returns when the current request arrived.
    pub(super) fn began_at(&self) -> Option<Instant> {
        self.0.admission.request.lock().began_at
    }

    /// Returns the pool of `memory_limit`, if there is a limit.
    pub(super) fn memory(&self) -> Option<Pool> {
        self.0.admission.request.lock().memory.clone()
    }

    pub(super) fn set_body_memory(&self, pool: Option<Pool>) {
        self.0.admission.request.lock().body_memory = pool;
    }

    /// Returns the pool to which the body of the request is charged, if there is a limit.
    pub(super) fn body_memory(&self) -> Option<Pool> {
        self.0.admission.request.lock().body_memory.clone()
    }

    pub(super) fn set_spill_area(&self, area: Option<SpillArea>) {
        self.0.admission.request.lock().spill_area = area;
    }

    pub(super) fn spill_area(&self) -> Option<SpillArea> {
        self.0.admission.request.lock().spill_area.clone()
    }

    /// Returns the ticket of the request's reservation in `pool`.
    pub(super) fn reservation_in(&self, pool: &Pool) -> Option<u64> {
        self.0
            .admission
            .request
            .lock()
            .reservations
            .iter()
            .find_map(|share| share.ticket_in(pool))
    }

    pub(super) fn keep(&self, share: Share) {
        self.0.admission.request.lock().reservations.push(share);
    }

    /// Ends the request's reservation in `pool` early.
    pub(super) fn release(&self, pool: &Pool) {
        let mut request = self.0.admission.request.lock();
        let at = request
            .reservations
            .iter()
            .position(|share| share.ticket_in(pool).is_some());
        let share = at.map(|at| request.reservations.swap_remove(at));

        drop(request);
        drop(share);
    }

    pub(super) fn set_queued(&self, is_queued: bool) {
        *self.0.admission.queued_since.lock() = is_queued.then(Instant::now);
    }

    /// Returns the time since which the client has left its response unread.
    pub(super) fn unread_since(&self) -> Option<Instant> {
        self.0.progress.stalled_since()
    }

    /// Returns how long the client has not read its response, or has not sent its request body.
    pub(super) fn stalled_for(&self) -> Duration {
        let paused_since = *self.0.admission.paused_since.lock();
        paused_since
            .into_iter()
            .chain(self.unread_since())
            .map(|at| at.elapsed())
            .max()
            .unwrap_or_default()
    }

    /// Returns whether the request is waiting for its client to send or to read.
    pub(super) fn is_awaited(&self) -> bool {
        let is_paused = self.0.admission.paused_since.lock().is_some();
        is_paused || self.unread_since().is_some()
    }

    pub(super) fn close(&self) {
        self.0.admission.closed.cancel();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.admission.closed.is_cancelled()
    }
}
