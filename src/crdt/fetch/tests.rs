//! Tests the fetcher against fake peers that serve blocks, hang or have nothing.

use std::collections::HashSet;

use base::task::{GRACE, Tasks};

use super::*;

/// A fake network that serves single blocks, and streams one chain of DAG nodes.
#[derive(Default)]
struct FakeExchange {
    blocks: HashMap<Cid, Vec<u8>>,
    /// The peer that streams DAG nodes, the blocks that it sends (newest first), and the number of
    /// blocks after which it hangs.
    chain: Option<(PeerId, Vec<Vec<u8>>, usize)>,
    requested: Mutex<Vec<Cid>>,
    streams: Mutex<Vec<Request>>,
}

struct Chain {
    left: VecDeque<Vec<u8>>,
    hangs: bool,
}

#[async_trait]
impl NodeStream for Chain {
    async fn next(&mut self) -> Result<Option<Vec<u8>>, TransferError> {
        match self.left.pop_front() {
            None if self.hangs => std::future::pending().await,
            block => Ok(block),
        }
    }
}

#[async_trait]
impl Exchange for FakeExchange {
    async fn block(&self, cid: Cid, _likely: &[PeerId]) -> Result<Vec<u8>, TransferError> {
        self.requested.lock().push(cid);
        match self.blocks.get(&cid) {
            Some(block) => Ok(block.clone()),
            None => std::future::pending().await,
        }
    }

    fn streamers(&self, _likely: &[PeerId]) -> Vec<PeerId> {
        self.chain.iter().map(|(peer, ..)| *peer).collect()
    }

    async fn stream(
        &self,
        _peer: PeerId,
        request: Request,
    ) -> Result<Box<dyn NodeStream>, TransferError> {
        let (_, chain, n) = self
            .chain
            .as_ref()
            .ok_or_else(|| TransferError::Refused("no streams here".into()))?;
        let mut bytes = 0;
        let left = chain
            .iter()
            .skip_while(|block| node_cid(block) != request.want)
            .take(*n);
        let left = left.take_while(|block| {
            bytes += block.len() as u64;
            bytes <= request.max_bytes
        });
        let left: VecDeque<_> = left.cloned().collect();
        let hangs = left.len() == *n;
        self.streams.lock().push(request);
        Ok(Box::new(Chain { left, hangs }))
    }
}

/// The timeouts of the tests, which run in simulated time.
const SHORT: Limits = Limits {
    fetch: Duration::from_millis(1500),
    stream: Duration::from_millis(200),
    grace: Duration::from_millis(20),
    prefetched: Duration::from_millis(20),
};

struct EmptyDag;

impl LocalDag for EmptyDag {
    fn have(&self, _heights: Range<u64>) -> Vec<Cid> {
        Vec::new()
    }

    fn is_processed(&self, _cid: &Cid) -> bool {
        false
    }
}

struct Fixture {
    fetcher: Arc<Fetcher>,
    fake: Arc<FakeExchange>,
    arrivals: mpsc::Receiver<Arrival>,
    tasks: Tasks,
}

fn fixture(fake: FakeExchange) -> Fixture {
    let fetcher = Arc::new(Fetcher {
        limits: SHORT,
        ..Fetcher::default()
    });
    let fake = Arc::new(fake);
    let tasks = Tasks::new();
    let (arrivals_tx, arrivals) = mpsc::channel(64);
    let exchange: Arc<dyn Exchange> = fake.clone();
    tasks.spawn(
        "fetcher",
        fetcher
            .clone()
            .run(exchange, Arc::new(EmptyDag), arrivals_tx, tasks.token()),
    );
    Fixture {
        fetcher,
        fake,
        arrivals,
        tasks,
    }
}

impl Fixture {
    fn want(&self, cid: Cid) {
        self.fetcher.want(Want {
            cid,
            likely: Vec::new(),
            heights: 0..u64::MAX,
        });
    }

    async fn stop(self) {
        self.tasks.stop();
        self.tasks.join(GRACE).await;
    }
}

fn block(n: usize) -> Vec<u8> {
    format!("block {n}").into_bytes()
}

#[tokio::test(start_paused = true)]
async fn unserved_node_times_out_without_blocking_other_fetches() {
    let missing = node_cid(b"missing");
    let there = node_cid(&block(1));
    let mut fixture = fixture(FakeExchange {
        blocks: [(there, block(1))].into(),
        ..FakeExchange::default()
    });
    let started = Instant::now();
    fixture.want(missing);
    fixture.want(missing);
    fixture.want(there);
    assert_eq!(
        fixture.arrivals.recv().await,
        Some(Arrival::Block {
            cid: there,
            data: block(1)
        })
    );
    assert!(started.elapsed() < SHORT.fetch);
    assert_eq!(
        fixture.arrivals.recv().await,
        Some(Arrival::Unavailable(missing))
    );
    assert!(started.elapsed() >= SHORT.fetch);
    assert_eq!(*fixture.fake.requested.lock(), [missing, there]);
    // A DAG node whose fetch timed out can be requested again.
    fixture.want(missing);
    assert_eq!(
        fixture.arrivals.recv().await,
        Some(Arrival::Unavailable(missing))
    );
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn cancelled_fetches_free_their_slots() {
    let there = node_cid(&block(1));
    let mut fixture = fixture(FakeExchange {
        blocks: [(there, block(1))].into(),
        ..FakeExchange::default()
    });
    let compacted: Vec<Cid> = (0..MAX_FETCHES_PER_PEER * 2)
        .map(|n| node_cid(&n.to_be_bytes()))
        .collect();
    for cid in compacted.iter().chain([&there]) {
        fixture.want(*cid);
    }
    sleep(SHORT.grace).await;

    let started = Instant::now();
    for cid in &compacted {
        fixture.fetcher.cancel(cid);
    }

    let arrival = fixture.arrivals.recv().await;
    assert!(matches!(arrival, Some(Arrival::Block { cid, .. }) if cid == there));
    assert!(started.elapsed() < SHORT.grace);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn chain_is_fetched_with_one_stream() {
    let chain: Vec<_> = (0..100).map(block).collect();
    let cids: Vec<_> = chain.iter().map(|block| node_cid(block)).collect();
    let mut fixture = fixture(FakeExchange {
        chain: Some((PeerId::random(), chain, 1000)),
        ..FakeExchange::default()
    });
    for cid in cids {
        let data = match fixture.fetcher.take_prefetched(&cid) {
            Some(data) => data,
            None => {
                fixture.want(cid);
                match fixture.arrivals.recv().await {
                    Some(Arrival::Block { data, .. }) => data,
                    other => panic!("{other:?}"),
                }
            }
        };
        assert_eq!(node_cid(&data), cid);
    }
    assert_eq!(fixture.fake.streams.lock().len(), 1);
    assert!(fixture.fake.requested.lock().is_empty());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stream_that_hangs_does_not_keep_others_waiting() {
    let chain: Vec<_> = (0..3).map(block).collect();
    let cids: Vec<_> = chain.iter().map(|block| node_cid(block)).collect();
    let elsewhere = node_cid(b"elsewhere");
    let mut fixture = fixture(FakeExchange {
        chain: Some((PeerId::random(), chain, 2)),
        blocks: [(elsewhere, b"elsewhere".to_vec())].into(),
        ..FakeExchange::default()
    });
    let started = Instant::now();
    fixture.want(cids[0]);
    assert!(
        matches!(fixture.arrivals.recv().await, Some(Arrival::Block { cid, .. }) if cid == cids[0])
    );
    fixture.want(elsewhere);
    assert!(
        matches!(fixture.arrivals.recv().await, Some(Arrival::Block { cid, .. }) if cid == elsewhere)
    );
    assert!(started.elapsed() < SHORT.fetch, "{:?}", started.elapsed());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn prefetch_buffer_is_bounded_and_expires() {
    let chain: Vec<_> = (0..40usize).map(|n| vec![n as u8; 1 << 20]).collect();
    let first = node_cid(&chain[0]);
    let mut fixture = fixture(FakeExchange {
        chain: Some((PeerId::random(), chain, 1000)),
        ..FakeExchange::default()
    });
    fixture.fetcher.lock().stream_bytes = MAX_STREAM_BYTES;
    fixture.want(first);
    assert!(matches!(
        fixture.arrivals.recv().await,
        Some(Arrival::Block { .. })
    ));
    let wait_for = async |n_bytes: usize| {
        let deadline = Instant::now() + Duration::from_secs(30);
        while fixture.fetcher.lock().prefetched_bytes != n_bytes {
            assert!(
                Instant::now() < deadline,
                "{} bytes are kept",
                fixture.fetcher.lock().prefetched_bytes
            );
            sleep(Duration::from_millis(1)).await;
        }
    };
    wait_for(MAX_PREFETCHED_BYTES).await;
    wait_for(0).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn bogus_heads_delay_only_their_announcer() {
    let there = node_cid(&block(1));
    let mut fixture = fixture(FakeExchange {
        blocks: [(there, block(1))].into(),
        ..FakeExchange::default()
    });
    let liar = PeerId::random();
    let honest = PeerId::random();
    let lies: HashSet<Cid> = (0..MAX_FETCHES_PER_PEER * 2)
        .map(|n| node_cid(&n.to_be_bytes()))
        .collect();
    for cid in &lies {
        fixture.fetcher.want(Want {
            cid: *cid,
            likely: vec![liar],
            heights: 0..u64::MAX,
        });
    }
    let started = Instant::now();
    fixture.fetcher.want(Want {
        cid: there,
        likely: vec![honest, liar],
        heights: 0..u64::MAX,
    });
    assert_eq!(
        fixture.arrivals.recv().await,
        Some(Arrival::Block {
            cid: there,
            data: block(1)
        })
    );
    assert!(started.elapsed() < SHORT.fetch);
    let mut unavailable = HashSet::new();
    while unavailable.len() < lies.len() {
        match fixture.arrivals.recv().await {
            Some(Arrival::Unavailable(cid)) => unavailable.insert(cid),
            other => panic!("{other:?}"),
        };
    }
    assert_eq!(unavailable, lies);
    assert!(started.elapsed() >= SHORT.fetch * 2);
    assert!(
        fixture.fetcher.lock().queue.by_peer.is_empty()
            && fixture.fetcher.lock().requested.is_empty()
    );
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stream_size_grows_only_while_streams_deliver_new_nodes() {
    let chain: Vec<Vec<u8>> = (0..1000)
        .map(|n| [block(n), vec![0; 2048]].concat())
        .collect();
    let cids: Vec<Cid> = chain.iter().map(|block| node_cid(block)).collect();
    let peer = PeerId::random();
    let mut fixture = fixture(FakeExchange {
        chain: Some((peer, chain, usize::MAX)),
        ..FakeExchange::default()
    });
    for cid in &cids {
        if fixture.fetcher.take_prefetched(cid).is_none() {
            fixture.want(*cid);
            let arrival = timeout(Duration::from_secs(30), fixture.arrivals.recv())
                .await
                .unwrap();
            assert!(
                matches!(arrival, Some(Arrival::Block { cid: came, .. }) if came == *cid),
                "{arrival:?}"
            );
        }
    }
    // The last download of DAG nodes used less than half of its byte limit, so the next download
    // starts with the minimum limit again.
    let requested = |fixture: &Fixture| {
        fixture
            .fake
            .streams
            .lock()
            .iter()
            .map(|r| r.max_bytes)
            .collect::<Vec<_>>()
    };
    let mut expected = vec![64 << 10, 512 << 10, 4 << 20];
    assert_eq!(requested(&fixture), expected);
    fixture.want(cids[999]);
    fixture.arrivals.recv().await.unwrap();
    expected.push(64 << 10);
    assert_eq!(requested(&fixture), expected);
    fixture.stop().await;
}
