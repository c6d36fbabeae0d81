//! For simulations: makes the order in which tasks run depend on a seed alone.
//!
//! Tokio's single-threaded scheduler runs tasks in the order in which they were woken. But a `watch` channel wakes its
//! receivers in a random order, from a generator that only unstable builds of Tokio can seed. So the wake-ups that a task
//! causes are held back until its poll ends, and are then passed on in an order that the seed decides.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

thread_local! {
    /// Decides the order, while a simulation runs on this thread.
    static ORDER: RefCell<Option<StdRng>> = const { RefCell::new(None) };
    /// During a poll: the tasks that it has woken, by their number.
    static WOKEN: RefCell<Option<BTreeMap<u64, Waker>>> = const { RefCell::new(None) };
}

/// Wake-ups on this thread follow the seed until this is dropped.
pub(crate) struct SeededWakeOrder(());

impl SeededWakeOrder {
    pub(crate) fn new(seed: u64) -> Self {
        ORDER.set(Some(StdRng::seed_from_u64(seed)));
        Self(())
    }
}

impl Drop for SeededWakeOrder {
    fn drop(&mut self) {
        ORDER.set(None);
    }
}

/// A task whose wake-ups are ordered. Without a [`SeededWakeOrder`] it is the plain future.
pub(crate) struct Ordered<F> {
    future: Pin<Box<F>>,
    number: u64,
    /// Made at the first ordered poll. The waker of a Tokio task never changes.
    waker: Option<Waker>,
}

impl<F> Ordered<F> {
    pub(crate) fn new(future: F) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self { future: Box::pin(future), number: NEXT.fetch_add(1, Ordering::Relaxed), waker: None }
    }
}

impl<F: Future> Future for Ordered<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Self { future, number, waker } = &mut *self;
        if ORDER.with_borrow(Option::is_none) {
            return future.as_mut().poll(cx);
        }
        let waker = waker
            .get_or_insert_with(|| Arc::new(HeldWaker { number: *number, task: cx.waker().clone() }).into());
        WOKEN.set(Some(BTreeMap::new()));
        let _release = Release;
        future.as_mut().poll(&mut Context::from_waker(waker))
    }
}

/// Passes on the wake-ups of a poll, even if it panics.
struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        let mut woken: Vec<Waker> = WOKEN.take().unwrap_or_default().into_values().collect();
        ORDER.with_borrow_mut(|order| order.iter_mut().for_each(|rng| woken.shuffle(rng)));
        woken.into_iter().for_each(Waker::wake);
    }
}

struct HeldWaker {
    number: u64,
    task: Waker,
}

impl Wake for HeldWaker {
    fn wake(self: Arc<Self>) {
        let held = WOKEN.with_borrow_mut(|woken| {
            woken.as_mut().map(|woken| woken.insert(self.number, self.task.clone()))
        });
        if held.is_none() {
            self.task.wake_by_ref();
        }
    }
}
