//! For simulations: makes the order in which tasks run depend on a seed alone.
//!
//! Tokio's single-threaded scheduler runs tasks in the order in which they were woken. But a
//! `watch` channel wakes its receivers in a random order, from a generator that only unstable
//! builds of Tokio can seed. The wake-ups that a task causes are therefore deferred until its poll
//! ends, and then delivered in an order that the seed determines.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

thread_local! {
    /// The random generator that shuffles task wake-ups. It is set only while a simulation runs on
    /// this thread.
    static ORDER: RefCell<Option<StdRng>> = const { RefCell::new(None) };
    /// Whether this thread is polling a task whose wake-ups must be deferred and delivered in
    /// seeded order.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// The simulated machine on which the current task runs.
    static MACHINE: Cell<Option<usize>> = const { Cell::new(None) };
    /// The tasks that the current poll has woken.
    static WOKEN: RefCell<Vec<Arc<HeldWaker>>> = const { RefCell::new(Vec::new()) };
}

/// While this guard exists, the seed determines the order of task wake-ups on this thread.
pub struct SeededWakeOrder(());

impl SeededWakeOrder {
    pub fn new(seed: u64) -> Self {
        ORDER.set(Some(StdRng::seed_from_u64(seed)));
        Self(())
    }
}

impl Drop for SeededWakeOrder {
    fn drop(&mut self) {
        ORDER.set(None);
    }
}

/// Returns whether a simulation runs on this thread.
pub(super) fn is_seeded() -> bool {
    ORDER.with_borrow(Option::is_some)
}

/// Moves the current task to a simulated machine, or to none. The tasks that it spawns inherit
/// that.
pub fn set_machine(machine: Option<usize>) {
    MACHINE.set(machine);
}

/// Returns the simulated machine on which the current task runs.
pub fn machine() -> Option<usize> {
    MACHINE.get()
}

/// Draws a number below 1 from the seeded generator, if a simulation runs on this thread.
pub(super) fn seeded_fraction() -> Option<f64> {
    ORDER.with_borrow_mut(|order| order.as_mut().map(|rng| rng.random()))
}

/// Orders the wake-ups of a task if a simulation runs on this thread. Otherwise returns the task
/// unchanged.
pub fn apply(future: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
    if ORDER.with_borrow(Option::is_none) {
        future
    } else {
        Box::pin(Ordered::new(future))
    }
}

/// Wraps a task so that a seed determines the order of its wake-ups. Has no effect without a
/// [`SeededWakeOrder`].
pub struct Ordered<F> {
    future: Pin<Box<F>>,
    number: u64,
    machine: Option<usize>,
    /// A wrapper around the task's waker, created at the first poll in a simulation. Caching it is
    /// safe because a Tokio task's waker never changes.
    waker: Option<Waker>,
}

impl<F> Ordered<F> {
    pub fn new(future: F) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self {
            future: Box::pin(future),
            number: NEXT.fetch_add(1, Ordering::Relaxed),
            machine: MACHINE.get(),
            waker: None,
        }
    }
}

impl<F: Future> Future for Ordered<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Self {
            future,
            number,
            machine,
            waker,
        } = &mut *self;
        if waker.is_none() && ORDER.with_borrow(Option::is_none) {
            return future.as_mut().poll(cx);
        }

        let waker = waker.get_or_insert_with(|| {
            Arc::new(HeldWaker {
                number: *number,
                task: cx.waker().clone(),
            })
            .into()
        });

        IS_POLLING.set(true);
        let _release = Release;
        MACHINE.set(*machine);
        let poll = future.as_mut().poll(&mut Context::from_waker(waker));
        *machine = MACHINE.take();
        poll
    }
}

/// A guard that delivers the deferred wake-ups at the end of a poll, even if the poll panics.
struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        IS_POLLING.set(false);
        WOKEN.with_borrow_mut(|woken| {
            if woken.len() > 1 {
                woken.sort_unstable_by_key(|held| held.number);
                woken.dedup_by_key(|held| held.number);
                ORDER.with_borrow_mut(|order| {
                    if let Some(rng) = order {
                        woken.shuffle(rng);
                    }
                });
            }

            while let Some(held) = woken.pop() {
                held.task.wake_by_ref();
            }
        });
    }
}

struct HeldWaker {
    number: u64,
    task: Waker,
}

impl Wake for HeldWaker {
    fn wake(self: Arc<Self>) {
        if IS_POLLING.get() {
            WOKEN.with_borrow_mut(|woken| woken.push(self));
        } else {
            self.task.wake_by_ref();
        }
    }
}
