//! Request coalescing: questions that tasks ask at about the same time share one request.
//!
//! - A request begins after all of its questions were asked, so no answer is older than its
//!   question.
//! - No task is spawned. Any caller drives the request, which is dropped with the last of them.
//! - Batches do not wait for each other, so a slow request delays only its own callers.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// How long a batch waits for more questions, ordinarily and while many are being asked.
const SHORT_LINGER: Duration = Duration::from_millis(4);
const LONG_LINGER: Duration = Duration::from_millis(100);

/// A batch of this size selects [`LONG_LINGER`] for the next [`BUSY_FOR`].
const BUSY_QUESTIONS: usize = 8;
const BUSY_FOR: Duration = Duration::from_secs(2);

type Request<A> = BoxFuture<'static, Arc<[A]>>;

/// The questions of a batch, or `None` once its request has begun.
type Questions<Q> = Arc<Mutex<Option<Vec<Q>>>>;

/// Collects questions of type `Q` into batches. No lock is held across an await.
pub struct Batcher<Q, A> {
    max_questions: usize,
    state: Mutex<State<Q, A>>,
}

struct State<Q, A> {
    open: Option<OpenBatch<Q, A>>,
    busy_until: Option<Instant>,
}

/// The batch that new questions join. Dropping it starts the request.
struct OpenBatch<Q, A> {
    questions: Questions<Q>,
    request: WeakShared<Request<A>>,
    _lingering: oneshot::Sender<()>,
}

impl<Q: Clone + Send + 'static, A: Clone + Send + Sync + 'static> Batcher<Q, A> {
    /// Creates a batcher whose requests have at most `max_questions`, which must be at least two.
    pub const fn new(max_questions: usize) -> Self {
        Self {
            max_questions,
            state: Mutex::new(State {
                open: None,
                busy_until: None,
            }),
        }
    }

    /// Returns the answer to `question`, or `None` if the request has given none.
    ///
    /// The `send` of a batch's first caller makes the request, and returns the answers in order.
    pub async fn ask<F>(
        &self,
        question: Q,
        send: impl FnOnce(Vec<Q>) -> F + Send + 'static,
    ) -> Option<A>
    where
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        let (request, index) = {
            let mut state = self.state.lock();
            match state.join(&question, self.max_questions) {
                Some(joined) => joined,
                None => (state.begin(question, send), 0),
            }
        };

        request.await.get(index).cloned()
    }
}

impl<Q: Clone + Send + 'static, A: Send + Sync + 'static> State<Q, A> {
    /// Adds a question to the open batch, if there is one. Returns the request and the position.
    fn join(&mut self, question: &Q, max_questions: usize) -> Option<(Shared<Request<A>>, usize)> {
        let open = self.open.as_ref()?;
        let request = open.request.upgrade()?;
        let n_questions = {
            let mut questions = open.questions.lock();
            let questions = questions.as_mut()?;
            questions.push(question.clone());
            questions.len()
        };

        if n_questions == BUSY_QUESTIONS {
            self.busy_until = Some(Instant::now() + BUSY_FOR);
        }
        if n_questions >= max_questions {
            self.open = None;
        }
        Some((request, n_questions - 1))
    }

    fn begin<F>(
        &mut self,
        question: Q,
        send: impl FnOnce(Vec<Q>) -> F + Send + 'static,
    ) -> Shared<Request<A>>
    where
        F: Future<Output = Vec<A>> + Send + 'static,
    {
        let is_busy = self.busy_until.is_some_and(|until| Instant::now() < until);
        let linger = if is_busy { LONG_LINGER } else { SHORT_LINGER };

        let questions = Arc::new(Mutex::new(Some(vec![question])));
        let collected = Arc::clone(&questions);
        let (lingering, is_full) = oneshot::channel();
        let request = async move {
            let _ = timeout(linger, is_full).await;
            let questions = collected.lock().take().unwrap_or_default();
            Arc::from(send(questions).await)
        };
        let request = request.boxed().shared();

        self.open = request.downgrade().map(|request| OpenBatch {
            questions,
            request,
            _lingering: lingering,
        });
        request
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join_all, pending};

    use super::*;

    /// Answers each question with itself and the size of its batch.
    async fn echo(questions: Vec<usize>) -> Vec<(usize, usize)> {
        questions.iter().map(|n| (*n, questions.len())).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_requests_and_get_their_own_answers() {
        let batcher = Batcher::new(10);

        let answers = join_all((0..25).map(|n| batcher.ask(n, echo))).await;

        for (n, answer) in answers.into_iter().enumerate() {
            assert_eq!(answer, Some((n, if n < 20 { 10 } else { 5 })));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn request_outlives_its_first_caller() {
        let batcher = Batcher::new(10);
        let first = timeout(SHORT_LINGER / 4, batcher.ask(0, echo));

        let (first, second) = tokio::join!(first, batcher.ask(1, echo));

        assert!(first.is_err());
        assert_eq!(second, Some((1, 2)));
    }

    #[tokio::test(start_paused = true)]
    async fn question_neither_joins_nor_waits_for_a_running_request() {
        let batcher = Batcher::new(10);
        let mut hanging = Box::pin(batcher.ask(0, |_| pending()));
        assert!(timeout(LONG_LINGER, &mut hanging).await.is_err());

        assert_eq!(batcher.ask(1, echo).await, Some((1, 1)));
    }
}
