//! A list of statuses agrees with the status of each pin, or ends with an error.

use std::collections::BTreeMap;

use cluster_compat::api::{ClusterApi as _, Items};
use cluster_compat::types::{Cid, GlobalPinInfo, Party, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep};

use crate::harness::{Sim, mins, on, secs, simulate};

/// More pins than fit into a page.
const N_PINS: usize = 600;

/// The status of each pin on each peer.
type Statuses = BTreeMap<(Cid, String), TrackerStatus>;

fn record(statuses: &mut Statuses, info: &GlobalPinInfo) {
    for (peer, row) in info.peer_map.iter() {
        let earlier = statuses.insert((info.cid.unwrap(), peer.clone()), row.status);
        assert_eq!(earlier, None, "{:?} is listed twice", info.cid);
    }
}

/// Reads a list, and returns the number of its pins and whether it has ended with an error.
async fn read(list: Items<GlobalPinInfo>) -> (usize, bool) {
    let items: Vec<_> = list.collect().await;
    (
        items.iter().flatten().count(),
        items.iter().any(Result::is_err),
    )
}

#[test]
fn lists_of_rust_and_go_peers_agree_with_single_statuses() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.make_go(2);
        sim.start_all(&[0, 1, 2]).await;
        let mut contents = sim.store(0, 0..N_PINS / 2, on(&[0, 1])).await;
        contents.extend(sim.store(1, N_PINS / 2..N_PINS, on(&[1, 2])).await);
        sleep(mins(1)).await;

        let mut singles = Statuses::new();
        for content in &contents {
            record(
                &mut singles,
                &sim.peer(0).status(content.cid, false).await.unwrap(),
            );
        }

        for filter in [
            TrackerStatus::UNDEFINED,
            TrackerStatus::PINNED,
            TrackerStatus::REMOTE,
        ] {
            let mut listed = Statuses::new();
            let mut list = sim.peer(0).status_all(filter, false);
            while let Some(info) = list.try_next().await.unwrap() {
                record(&mut listed, &info);
            }

            let mut expected = singles.clone();
            expected.retain(|_, status| status.matches(filter));
            assert!(listed == expected, "{filter}: {} rows", listed.len());
        }
    });
}

#[test]
fn list_outlasts_any_pause_of_its_reader() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.store(0, 0..N_PINS, on(&[0, 1])).await;
        sleep(mins(1)).await;

        let mut list = sim.peer(0).status_all(TrackerStatus::PINNED, false);
        list.next().await.unwrap().unwrap();
        sleep(mins(11)).await;

        assert_eq!(read(list).await, (N_PINS - 1, false));
    });
}

#[test]
fn list_that_may_lack_pins_ends_with_an_error() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.store(0, 0..N_PINS, on(&[0, 1])).await;
        let list = |filter| sim.peer(0).status_all(filter, false);
        let mut begun = list(TrackerStatus::UNDEFINED);
        begun.next().await.unwrap().unwrap();

        // The other peer still lists every pin, but cannot tell which ones this peer has lost.
        sim.ipfs.stop(0);
        assert_eq!(read(list(TrackerStatus::UNDEFINED)).await, (N_PINS, false));
        assert_eq!(
            read(list(TrackerStatus::UNEXPECTEDLY_UNPINNED)).await,
            (0, true)
        );

        sim.ipfs.stop(1);
        assert!(read(begun).await.1);
        assert_eq!(read(list(TrackerStatus::UNDEFINED)).await, (0, true));
        assert_eq!(sim.audit(0).await.len(), N_PINS);
    });
}

#[test]
fn token_without_pins_asks_no_peer() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.store(0, 0..10, on(&[0, 1])).await;
        let guest = sim
            .peer(0)
            .limited_to_own_pins(Party::from("token/guest".to_owned()));
        let n_calls = sim.n_calls();

        let list = guest.status_all(TrackerStatus::UNDEFINED, false);

        assert_eq!(read(list).await, (0, false));
        assert_eq!(sim.n_calls(), n_calls);
    });
}

#[test]
fn unreachable_member_gets_error_rows_and_is_waited_for_once() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let contents = sim.store(0, 0..100, on(&[0, 1])).await;
        let cids: Vec<Cid> = contents.iter().map(|content| content.cid).collect();
        sim.partition(&[1]);

        let list = sim.peer(0).status_all(TrackerStatus::UNDEFINED, false);
        let mut infos: Vec<_> = list.collect().await;
        let began = Instant::now();
        for batch in cids.chunks(5) {
            infos.extend(sim.peer(0).statuses(batch, false).await);
        }

        assert!(began.elapsed() < secs(16), "{:?}", began.elapsed());
        assert_eq!(infos.len(), 2 * cids.len());
        for info in infos {
            assert!(info.unwrap().matches(TrackerStatus::CLUSTER_ERROR));
        }
    });
}
