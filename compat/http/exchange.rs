//! State of in-flight requests, shared between a connection's I/O layer (`wire`) and its hyper
//! service (`conn`).
//!
//! There is one [`Shared`] per connection, and one [`Exchange`] per request until its response is
//! complete.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;

use super::admission::{ClientState, HeadBudget};
use super::long_query::MoreArgs;
use super::progress::Progress;

use super::cutoff::Cutoff;

/// Temporary name for a `Trailer` header that hyper would drop. `wire` restores the real name.
pub(super) const RENAMED_TRAILER: &str = "x-kept-trailer";
/// Name in a placeholder `Trailer` header that is added because hyper only sends announced
/// trailers. The `wire` module removes that header before the response reaches the client.
pub(super) const HIDDEN_TRAILER: &str = "X-Stream-Error";

/// An edit that `wire` applies to the response headers that hyper has serialised.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Rewrite {
    /// Renames the `X-Kept-Trailer` header back to `Trailer`.
    RestoreTrailer = 1,
    /// Removes the placeholder `Trailer` header, which was added only to make hyper send trailers.
    RemoveTrailer = 2,
}

impl Rewrite {
    /// Decodes a stored [`Shared::rewrite`] value into the bytes to find in the serialised response
    /// headers and the bytes to replace them with.
    pub(super) fn from_bits(bits: u8) -> Option<(&'static [u8], &'static [u8])> {
        match bits {
            1 => Some((b"X-Kept-Trailer: ", b"Trailer: ")),
            2 => Some((b"Trailer: X-Stream-Error\r\n", b"")),
            _ => None,
        }
    }
}

/// Connection mode in which input is parsed as HTTP requests.
pub(super) const MODE_HTTP: u8 = 0;
/// Connection mode while an upgrade request awaits its response. No further request is parsed.
pub(super) const MODE_UPGRADE_PENDING: u8 = 1;
/// Connection mode after a protocol upgrade. Bytes pass through unchanged.
pub(super) const MODE_RAW: u8 = 2;

/// Per-connection state shared between the I/O layer and the hyper service.
#[derive(Default)]
pub(super) struct Shared {
    /// How the connection's input is treated: `MODE_HTTP`, `MODE_UPGRADE_PENDING` or `MODE_RAW`.
    pub(super) mode: AtomicU8,
    /// Number of requests passed to hyper whose responses are not complete.
    pub(super) in_flight: AtomicUsize,
    /// The [`Rewrite`] to apply to the next response headers, or 0 for none.
    pub(super) rewrite: AtomicU8,
    /// What hyper does not get of the targets of the requests that are queued for its service, in
    /// order: the unescaped form, and the further arguments.
    pub(super) targets: Mutex<VecDeque<(Option<Bytes>, Option<MoreArgs>)>>,
    /// Waker of the task that waits for input.
    pub(super) reader: AtomicWaker,
    /// Whether the client reads its response.
    pub(super) progress: Progress,
    /// Whether the current response is an endless stream that the client can resume
    /// ([`Subscription`](super::respond::Subscription)).
    pub(super) is_subscribed: AtomicBool,
    /// Whether at least one response has been completed on this connection.
    pub(super) has_been_served: AtomicBool,
    /// Who the client is, and the capacity that its current request holds.
    pub(super) admission: ClientState,
    /// The budget that the connection shares with the others of its listener.
    pub(super) head_budget: Arc<HeadBudget>,
    /// The cutoff of the latest request. It outlives the [`Exchange`], because a request body or an
    /// upgraded connection can outlive the response. The lock is never held across an await.
    cutoff: Mutex<Option<Cutoff>>,
}

impl Shared {
    pub(super) fn new(head_budget: Arc<HeadBudget>) -> Self {
        Self {
            head_budget,
            ..Self::default()
        }
    }

    /// Fails if the latest request has lost its authorisation. Otherwise the task is woken when
    /// that happens.
    pub(super) fn check_cutoff(&self, cx: &mut Context<'_>) -> io::Result<()> {
        let latest = self.cutoff.lock();
        let Some(cutoff) = latest.as_ref() else {
            return Ok(());
        };

        match cutoff.poll_due(cx) {
            Poll::Ready(reason) => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
            Poll::Pending => Ok(()),
        }
    }

    /// Starts the [`Exchange`] for the next request that the service receives.
    pub(super) fn exchange(self: &Arc<Self>) -> Exchange {
        *self.cutoff.lock() = None;
        let (raw_target, more_args) = self.targets.lock().pop_front().unwrap_or_default();
        Exchange {
            shared: Arc::clone(self),
            raw_target,
            more_args,
        }
    }
}

/// A guard for one in-flight request. It is dropped when the response is complete.
pub(super) struct Exchange {
    shared: Arc<Shared>,
    /// The request target as the client sent it. Set only if it had to be percent-encoded for
    /// hyper.
    pub raw_target: Option<Bytes>,
    /// The arguments that did not fit into the URI.
    pub more_args: Option<MoreArgs>,
}

impl Exchange {
    /// Makes the connection enforce the request's cutoff from now on.
    pub(super) fn set_cutoff(&self, cutoff: Cutoff) {
        *self.shared.cutoff.lock() = Some(cutoff);
        self.shared.reader.wake();
    }

    /// Returns the end of a streaming response whose cutoff is due: an error, so that the client
    /// does not take the response for complete, or `Ok` for a subscription, which never is.
    pub(super) fn poll_cutoff(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.shared.check_cutoff(cx) {
            Ok(()) => Poll::Pending,
            Err(_) if self.shared.is_subscribed.load(Ordering::Acquire) => Poll::Ready(Ok(())),
            Err(cause) => Poll::Ready(Err(cause)),
        }
    }

    /// Records whether the response about to be sent upgrades the connection to another protocol.
    pub(super) fn set_upgraded(&self, switches: bool) {
        let mode = if switches { MODE_RAW } else { MODE_HTTP };
        if self.shared.mode.swap(mode, Ordering::AcqRel) != mode {
            self.shared.reader.wake();
        }
    }

    /// Records whether the response about to be sent is an endless stream that the client can
    /// resume. The connection of such a response may be closed to admit another client.
    pub(super) fn set_subscribed(&self, is_subscribed: bool) {
        self.shared
            .is_subscribed
            .store(is_subscribed, Ordering::Release);
    }

    /// Requests an edit of the headers of the response about to be sent.
    pub(super) fn set_rewrite(&self, rewrite: Rewrite) {
        self.shared.rewrite.store(rewrite as u8, Ordering::Release);
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.shared.admission.end_request();
        self.shared.has_been_served.store(true, Ordering::Release);
        self.shared.in_flight.fetch_sub(1, Ordering::AcqRel);
        self.shared.reader.wake();
    }
}
