//! Tests the choice of a daemon for each block, with scripted daemons and a paused clock.

use tokio::time::Instant;

use super::*;

/// What a scripted daemon does with every request.
#[derive(Clone, Copy)]
enum Behaviour {
    Serves,
    Fails,
    Hangs,
    Corrupts,
}

struct Scripted {
    behaviours: Mutex<Vec<(Location, Behaviour)>>,
    asked: Mutex<Vec<Location>>,
    checked: Mutex<Vec<(Location, Cid)>>,
}

#[async_trait]
impl BlockReader for Scripted {
    async fn request_check(&self, location: Location, root: Cid) {
        self.checked.lock().push((location, root));
    }

    async fn read_block(&self, location: Location, cid: Cid) -> api::Result<Bytes> {
        self.asked.lock().push(location);
        let behaviour = self
            .behaviours
            .lock()
            .iter()
            .find(|(known, _)| *known == location)
            .unwrap()
            .1;
        match behaviour {
            Behaviour::Serves => Ok(vec![(0..=u8::MAX).find(|n| block(*n) == cid).unwrap()].into()),
            Behaviour::Fails => Err(api::Error::internal("down")),
            Behaviour::Hangs => std::future::pending().await,
            Behaviour::Corrupts => Ok(Bytes::from_static(b"damaged")),
        }
    }
}

/// Returns the CID of the block that consists of the byte `n`.
fn block(n: u8) -> Cid {
    Cid::new_v1(
        ipld::RAW,
        ipld::hash::digest(ipld::names::SHA2_256, 32, &[n]).unwrap(),
    )
}

/// Creates a source over one daemon for each behaviour, and a network that has every block.
fn holders(behaviours: &[Behaviour], fetchable: Fetchable) -> (Holders, Arc<Scripted>) {
    let peers: Vec<PeerId> = behaviours.iter().map(|_| PeerId::random()).collect();
    let stored = peers
        .iter()
        .copied()
        .map(Location::Stored)
        .zip(behaviours.iter().copied());
    let behaviours = Mutex::new(
        stored
            .chain([(Location::Network, Behaviour::Serves)])
            .collect(),
    );
    let daemons = Arc::new(Scripted {
        behaviours,
        asked: Mutex::default(),
        checked: Mutex::default(),
    });
    (
        Holders::new(Arc::clone(&daemons) as _, peers, fetchable, Tasks::new()),
        daemons,
    )
}

#[tokio::test(start_paused = true)]
async fn failed_hung_and_corrupt_holders_are_passed_over_once() {
    use Behaviour::*;
    let (holders, daemons) = holders(&[Fails, Hangs, Corrupts, Serves], Fetchable::Dag(block(0)));
    let began = Instant::now();
    for n in 0..3 {
        assert_eq!(holders.block(block(n)).await.unwrap(), vec![n]);
    }
    assert_eq!(began.elapsed(), HEDGE_AFTER);
    assert_eq!(daemons.asked.lock().len(), 4 + 1 + 1);
    assert!(!daemons.asked.lock().contains(&Location::Network));
}

#[tokio::test(start_paused = true)]
async fn download_continues_when_its_holder_fails() {
    let (holders, daemons) = holders(&[Behaviour::Serves; 2], Fetchable::Nothing);
    assert_eq!(holders.block(block(0)).await.unwrap(), vec![0]);
    daemons.behaviours.lock()[0].1 = Behaviour::Fails;
    assert_eq!(holders.block(block(1)).await.unwrap(), vec![1]);
}

#[tokio::test(start_paused = true)]
async fn only_pinned_blocks_are_fetched() {
    for (fetchable, is_fetched) in [
        (Fetchable::Nothing, false),
        (Fetchable::Block(block(1)), false),
        (Fetchable::Block(block(0)), true),
        (Fetchable::Dag(block(0)), true),
    ] {
        let (holders, daemons) = holders(&[Behaviour::Fails, Behaviour::Hangs], fetchable);
        let is_absent = holders
            .block(block(0))
            .await
            .err()
            .map(|cause| matches!(cause, read::Error::NotFound(_)));
        assert_eq!(is_absent, (!is_fetched).then_some(true), "{fetchable:?}");
        assert_eq!(
            daemons.asked.lock().contains(&Location::Network),
            is_fetched,
            "{fetchable:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn prefetched_block_is_read_once() {
    let (holders, daemons) = holders(&[Behaviour::Serves], Fetchable::Nothing);
    holders.prefetch(&mut [block(7)].into_iter());
    assert_eq!(holders.block(block(7)).await.unwrap(), vec![7]);
    assert_eq!(daemons.asked.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn corrupt_block_has_the_replica_of_its_pin_checked() {
    let behaviours = [Behaviour::Fails, Behaviour::Corrupts, Behaviour::Serves];
    let (source, daemons) = holders(&behaviours, Fetchable::Dag(block(0)));

    source.block(block(1)).await.unwrap();

    let corrupt = daemons.behaviours.lock()[1].0;
    assert_eq!(*daemons.checked.lock(), [(corrupt, block(0))]);
}
