//! What a connection and the service behind it know of the requests under way.
//!
//! [`Shared`] belongs to both, and [`Exchange`] to one request until its response is complete.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The name under which a `Trailer` line travels through hyper where hyper would drop it.
pub(super) const KEPT_TRAILER: &str = "x-kept-trailer";
/// The header by which hyper sends trailers that the head does not announce.
pub(super) const HIDDEN_TRAILER: &str = "X-Stream-Error";

/// What is replaced in the head of an answer on its way out.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Rewrite {
    /// A kept `Trailer` line gets its name back.
    KeptTrailer = 1,
    /// The `Trailer` line goes.
    HiddenTrailer = 2,
}

impl Rewrite {
    /// What is replaced, and by what, as [`Shared::rewrite`] has it.
    pub(super) fn from_bits(bits: u8) -> Option<(&'static [u8], &'static [u8])> {
        match bits {
            1 => Some((b"X-Kept-Trailer: ", b"Trailer: ")),
            2 => Some((b"Trailer: X-Stream-Error\r\n", b"")),
            _ => None,
        }
    }
}

/// Heads and bodies, as ever.
pub(super) const MODE_HTTP: u8 = 0;
/// A request wants another protocol and is not answered yet: no head is read.
pub(super) const MODE_UNDECIDED: u8 = 1;
/// The protocol was changed: bytes pass as they are.
pub(super) const MODE_RAW: u8 = 2;

/// The state that connection and service share.
#[derive(Default)]
pub(super) struct Shared {
    /// One of the modes above.
    pub(super) mode: AtomicU8,
    /// Heads handed over and not answered in full.
    pub(super) in_flight: AtomicUsize,
    /// The [`Rewrite`] that the head on its way out needs; 0 is none.
    pub(super) rewrite: AtomicU8,
    /// Raw targets of heads handed over and not yet seen by the service, in order. Never held over an await.
    pub(super) targets: Mutex<VecDeque<Option<Bytes>>>,
    /// Who waits for input.
    pub(super) reader: AtomicWaker,
    /// Since when the socket has not taken any output. Never held over an await.
    pub(super) blocked_since: Mutex<Option<Instant>>,
    /// Whether the current response is a [`Subscription`](super::respond::Subscription).
    pub(super) is_subscribed: AtomicBool,
    /// Whether a response has been completed.
    pub(super) has_been_served: AtomicBool,
}

impl Shared {
    /// The next request as the service sees it.
    pub(super) fn exchange(self: &Arc<Self>) -> Exchange {
        let raw_target = self.targets.lock().pop_front().flatten();
        Exchange { shared: Arc::clone(self), raw_target }
    }
}

/// One request and its answer; dropped when the answer is complete.
pub(super) struct Exchange {
    shared: Arc<Shared>,
    /// The target as sent, where hyper was given another.
    pub raw_target: Option<Bytes>,
}

impl Exchange {
    /// The answer about to be sent changes the protocol, or does not.
    pub(super) fn switches_protocol(&self, switches: bool) {
        let mode = if switches { MODE_RAW } else { MODE_HTTP };
        if self.shared.mode.swap(mode, Ordering::AcqRel) != mode {
            self.shared.reader.wake();
        }
    }

    /// Notes whether the response about to be sent is a subscription.
    pub(super) fn subscribes(&self, is_subscribed: bool) {
        self.shared.is_subscribed.store(is_subscribed, Ordering::Release);
    }

    /// The head of the answer about to be sent is rewritten.
    pub(super) fn rewrites(&self, rewrite: Rewrite) {
        self.shared.rewrite.store(rewrite as u8, Ordering::Release);
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.shared.has_been_served.store(true, Ordering::Release);
        self.shared.in_flight.fetch_sub(1, Ordering::AcqRel);
        self.shared.reader.wake();
    }
}
