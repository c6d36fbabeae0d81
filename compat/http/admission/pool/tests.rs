//! Tests the fairness of a pool and its eviction of stalled clients, on a paused clock.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt as _;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::*;

/// Requests that each take a share of one pool and never end.
struct Requests {
    pool: Pool,
    tasks: JoinSet<()>,
}

/// The states of a request.
const WAITING: usize = 0;
const ADMITTED: usize = 1;

struct Request {
    client: Client,
    state: Arc<AtomicUsize>,
}

impl Request {
    fn is_admitted(&self) -> bool {
        self.state.load(Ordering::SeqCst) == ADMITTED
    }
}

impl Requests {
    fn new(capacity: u64) -> Self {
        Self {
            pool: Pool::new("memory", capacity),
            tasks: JoinSet::new(),
        }
    }

    async fn start(
        &mut self,
        principal: &str,
        n_requests: usize,
        is_stalled: bool,
    ) -> Vec<Request> {
        let mut requests = Vec::new();
        for _ in 0..n_requests {
            let client = Client(Arc::default());
            let state = Arc::new(AtomicUsize::new(WAITING));
            client.begin_request(Principal(Some(principal.into())), None, None);
            client.0.admission.set_paused(is_stalled);
            let pool = self.pool.clone();
            let seen = Arc::clone(&state);
            self.tasks.spawn(client.clone().serve(Box::pin(async move {
                let _share = pool.take(1).await;
                seen.store(ADMITTED, Ordering::SeqCst);
                std::future::pending::<()>().await;
            })));
            requests.push(Request { client, state });
            sleep(Duration::from_millis(1)).await;
        }
        requests
    }
}

fn n_admitted(requests: &[Request]) -> usize {
    requests
        .iter()
        .filter(|request| request.is_admitted())
        .count()
}

fn n_closed(requests: &[Request]) -> usize {
    requests
        .iter()
        .filter(|request| request.client.is_closed())
        .count()
}

#[tokio::test(start_paused = true)]
async fn greedy_principal_leaves_headroom_and_is_served_last() {
    let mut requests = Requests::new(8);
    let greedy = requests.start("greedy", 100, false).await;
    assert_eq!(n_admitted(&greedy), 6);
    assert_eq!(n_admitted(&requests.start("modest", 2, false).await), 2);
    let late = requests.start("late", 1, false).await;
    sleep(MAX_STALL * 10).await;
    assert_eq!(
        (n_admitted(&late), n_closed(&greedy)),
        (0, 0),
        "clients that make progress are never closed"
    );
    greedy[0].client.close();
    sleep(CHECK_EVERY).await;
    assert_eq!((n_admitted(&late), n_admitted(&greedy)), (1, 6));

    requests.tasks.shutdown().await;
    let state = requests.pool.0.lock();
    assert!(state.used == 0 && state.accounts.is_empty() && state.waiting.is_empty());
}

#[tokio::test(start_paused = true)]
async fn stalled_client_is_closed_only_if_another_request_needs_its_share() {
    let mut requests = Requests::new(4);
    let stalled = [
        requests.start("a", 3, true).await,
        requests.start("b", 1, true).await,
    ];
    sleep(MAX_STALL * 10).await;
    assert_eq!(
        stalled.each_ref().map(|requests| n_closed(requests)),
        [0, 0]
    );
    assert_eq!(n_admitted(&requests.start("c", 1, false).await), 1);
    assert_eq!(
        stalled.each_ref().map(|requests| n_closed(requests)),
        [1, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn greedy_principal_cannot_close_the_connections_of_a_modest_one() {
    let mut requests = Requests::new(8);
    let modest = requests.start("modest", 1, true).await;
    requests.start("greedy", 100, false).await;
    sleep(MAX_STALL * 10).await;
    assert_eq!(n_closed(&modest), 0);
}

#[tokio::test(start_paused = true)]
async fn new_request_passes_the_stalled_requests_of_its_own_principal() {
    let mut requests = Requests::new(8);
    requests.start("shared", 400, true).await;
    sleep(NEW_FOR * 2).await;
    let new = requests.start("shared", 1, false).await;
    sleep(MIN_STALL * 2).await;
    assert_eq!((n_admitted(&new), n_closed(&new)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn request_has_one_reservation_until_it_ends() {
    let pool = Pool::new("memory", 8);
    let client = Client(Arc::default());
    let reserve = async {
        for amount in [2, u64::MAX, 1] {
            drop(pool.reserve(amount).await);
        }
    };
    client.clone().serve(Box::pin(reserve)).await;
    assert_eq!(pool.0.lock().used, 6);
    client.0.admission.end_request();
    assert_eq!(pool.0.lock().used, 0);
}

async fn take_as(pool: &Pool, principal: &str, amount: u64) -> Option<Share> {
    let client = Client(Arc::default());
    client.begin_request(Principal(Some(principal.into())), None, None);

    let mut share = None;
    let take = async { share = timeout(MIN_STALL, pool.take(amount)).await.ok() };
    client.serve(Box::pin(take)).await;
    share
}

#[tokio::test(start_paused = true)]
async fn other_principals_cannot_keep_out_a_large_first_request() {
    let pool = Pool::new("memory", 100);
    let _greedy = take_as(&pool, "greedy", 75).await.unwrap();
    let _second = take_as(&pool, "second", 20).await.unwrap();

    let _first = take_as(&pool, "operator", 32).await.unwrap();
    assert!(take_as(&pool, "operator", 32).await.is_none());
    assert!(take_as(&pool, "late", 1).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn shares_that_all_need_more_grow_one_after_another() {
    let pool = Pool::new("memory", 100);
    let first = take_as(&pool, "a", 35).await.unwrap();
    let second = take_as(&pool, "a", 35).await.unwrap();

    first.grow(60).await;
    timeout(MIN_STALL, second.grow(60)).await.unwrap_err();
    let wait = pool.longest_wait().unwrap();
    assert_eq!((wait.duration, &*wait.largest_user), (MIN_STALL, "a"));
    drop(take_as(&pool, "b", 25).await.expect("the headroom is free"));

    drop(first);
    timeout(MIN_STALL, second.grow(60)).await.unwrap();
    assert!(pool.longest_wait().is_none());
}

#[tokio::test(start_paused = true)]
async fn unused_overdraft_passes_to_a_waiting_share() {
    let pool = Pool::new("memory", 100);
    let blocked = take_as(&pool, "a", 35).await.unwrap();
    let waiting = take_as(&pool, "a", 35).await.unwrap();

    blocked.grow(60).await;
    timeout(MAX_STALL * 2, waiting.grow(60)).await.unwrap();
}

/// Starts a list whose share must grow, and whose client then reads nothing.
fn start_unread_list(requests: &mut Requests) {
    let client = Client(Arc::default());
    client.begin_request(Principal(Some("shared".into())), None, None);

    let pool = requests.pool.clone();
    let reader = client.clone();
    requests.tasks.spawn(client.serve(Box::pin(async move {
        let share = pool.take(25).await;
        share.grow(60).await;
        sleep(NEW_FOR + Duration::from_millis(10)).await;
        reader.0.admission.set_paused(true);
        std::future::pending::<()>().await;
    })));
}

#[tokio::test(start_paused = true)]
async fn request_passes_a_queue_of_lists_that_stall_in_their_overdraft() {
    let mut requests = Requests::new(100);
    let earlier = take_as(&requests.pool, "shared", 75).await;
    for _ in 0..40 {
        start_unread_list(&mut requests);
    }
    sleep(Duration::from_millis(1)).await;
    drop(earlier);

    let upload = requests.start("shared", 1, false).await;
    sleep(MAX_STALL * 2).await;
    assert_eq!((n_admitted(&upload), n_closed(&upload)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn overdraft_passes_to_the_share_that_has_waited_longest() {
    let pool = Pool::new("memory", 100);
    let first = take_as(&pool, "a", 25).await.unwrap();
    let early = take_as(&pool, "a", 25).await.unwrap();
    let late = take_as(&pool, "a", 25).await.unwrap();
    first.grow(60).await;
    timeout(MIN_STALL, early.grow(60)).await.unwrap_err();

    drop(first);
    assert!(late.grow(60).now_or_never().is_none());
    assert!(early.grow(60).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn share_that_has_stopped_asking_keeps_nobody_from_the_overdraft() {
    let pool = Pool::new("memory", 100);
    let first = take_as(&pool, "a", 25).await.unwrap();
    let abandoned = take_as(&pool, "a", 25).await.unwrap();
    let late = take_as(&pool, "a", 25).await.unwrap();
    first.grow(60).await;
    timeout(MIN_STALL, abandoned.grow(60)).await.unwrap_err();

    drop(first);
    timeout(MIN_STALL * 2, late.grow(60)).await.unwrap();
}
