//! Replaces three peers one by one, in their existing directories, while clients pin and unpin.
//! The old peers run `IPFS_CLUSTER_GO` or `IPFS_CLUSTER_RELEASED`. A test is skipped without its
//! variable.
//!
//! ```text
//! IPFS_CLUSTER_GO=/path/to/ipfs-cluster-service cargo test --test it rolling_migration -- --nocapture
//! ```
//!
//! The test follows the operator's procedure for each peer: stop sending requests to it, wait until
//! the others have its writes, stop it, start the new peer in its place, and wait until that has
//! caught up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::program_of;
use futures::future::join_all;
use serde_json::Value;
use test_support::{
    Members, Peer, SECRET, cid, eventually_within, keep_requesting, send, set_member,
    tolerate_stalls,
};
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;

use crate::go::cluster::{go_service, tail};

const N_PEERS: usize = 3;

/// Number of concurrent clients; each sends its requests sequentially.
const N_CLIENTS: usize = 3;

/// Pause between a client's requests. This gives about 25 requests per second in total, which Go
/// peers can sustain.
const PAUSE: Duration = Duration::from_millis(100);

/// Number of requests that each peer must acknowledge before the next peer is replaced.
const N_BETWEEN: usize = 60;

/// Rebroadcast interval of the Go peers. A new peer learns a Go peer's heads only by rebroadcast.
const REBROADCAST_EVERY: Duration = Duration::from_secs(5);

/// Timeout for every wait in this module.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A record of the pin and unpin requests that the peers acknowledged, and of those that failed.
#[derive(Default)]
struct Ledger {
    /// Pins that are never unpinned, as a map from CID to name.
    permanent: BTreeMap<String, String>,
    /// CIDs and names of the pins that will be unpinned, oldest first.
    temporary: VecDeque<(String, String)>,
    unpinned: BTreeSet<String>,
    /// Number of acknowledged requests per peer.
    n_by_peer: [usize; N_PEERS],
    /// The error of each unacknowledged request, by CID. Such a request may or may not have taken
    /// effect.
    refused: BTreeMap<String, String>,
}

/// The clients that generate the load, and their shared state.
struct Load {
    clients: Vec<reqwest::Client>,
    /// Whether each peer receives requests. Requests hold the read lock, so a writer waits for
    /// those in flight.
    in_rotation: [RwLock<bool>; N_PEERS],
    ledger: Mutex<Ledger>,
    next: AtomicUsize,
    is_over: AtomicBool,
}

impl Load {
    fn new(peers: &[Peer]) -> Self {
        Self {
            clients: peers.iter().map(|peer| peer.client("rest")).collect(),
            in_rotation: std::array::from_fn(|_| RwLock::new(true)),
            ledger: Mutex::default(),
            next: AtomicUsize::new(0),
            is_over: AtomicBool::new(false),
        }
    }

    async fn run(&self) {
        keep_requesting(N_CLIENTS, PAUSE, &self.is_over, async || {
            self.request().await;
        })
        .await;
    }

    /// Sends one request: a pin (alternately on all peers or on two) or, every fourth time, the
    /// unpin of an older pin.
    async fn request(&self) {
        let n = self.next.fetch_add(1, Ordering::Relaxed);
        if n % 4 == 3 {
            let oldest = self.ledger.lock().await.temporary.pop_front();
            let Some((cid, name)) = oldest else { return };
            if self.send_to_available_peer(n / 4, "DELETE", &cid, "").await {
                self.ledger.lock().await.unpinned.insert(cid);
            } else {
                // A peer that has not yet received the pin rejects the unpin, so it is retried
                // later.
                self.ledger.lock().await.temporary.push_back((cid, name));
            }
            return;
        }
        let cid = cid(n).to_string();
        let name = format!("n{n}");
        let factors = if n.is_multiple_of(2) {
            ""
        } else {
            "&replication-min=2&replication-max=2"
        };
        if self
            .send_to_available_peer(n, "POST", &cid, &format!("?name={name}{factors}"))
            .await
        {
            let mut ledger = self.ledger.lock().await;
            if n % 4 == 2 || n % 8 == 1 {
                ledger.temporary.push_back((cid, name));
            } else {
                ledger.permanent.insert(cid, name);
            }
        }
    }

    /// Sends a request to peer `n` or, if that peer is being replaced, to the next one. Returns
    /// whether the request was acknowledged.
    async fn send_to_available_peer(&self, n: usize, method: &str, cid: &str, query: &str) -> bool {
        for at in (n..n + N_PEERS).map(|n| n % N_PEERS) {
            // Skip a peer that is being replaced; its `in_rotation` flag is then write-locked or
            // false.
            let Ok(in_rotation) = self.in_rotation[at].try_read() else {
                continue;
            };
            if !*in_rotation {
                continue;
            }
            let reply = send(&self.clients[at], method, &format!("/pins/{cid}{query}")).await;
            let mut ledger = self.ledger.lock().await;
            let why = match reply {
                Ok(reply) if reply.status == 200 => {
                    ledger.n_by_peer[at] += 1;
                    return true;
                }
                Ok(reply) => format!("peer {at}: {} {}", reply.status, reply.text()),
                Err(failure) => format!("peer {at}: {failure:?}"),
            };
            let is_early = method == "DELETE" && why.contains("404");
            if !is_early {
                eprintln!("not acknowledged: {method} {cid}{query}: {why}");
                ledger.refused.insert(cid.to_owned(), why);
            }
            return false;
        }
        false
    }
}

/// Starts CRDT peers that know each other's addresses.
async fn start_crdt_peers(program: &OsString) -> Members {
    let make = |_, daemon: &_| {
        Peer::init_program(program.clone(), daemon, |config| {
            set_member(config, SECRET);
            config["consensus"]["crdt"]["rebroadcast_interval"] =
                format!("{}s", REBROADCAST_EVERY.as_secs()).into();
        })
    };
    let mut members = Members::init(N_PEERS, make).await;
    members.exchange_addresses();
    members.start().await;
    members
}

/// Starts the founders of a Raft cluster.
async fn start_raft_peers(program: &OsString) -> Members {
    let make =
        |_, daemon: &_| Peer::init_raft_program(program.clone(), daemon, SECRET, tolerate_stalls);
    let mut members = Members::init(N_PEERS, make).await;
    members.exchange_addresses();
    for peer in &members.peers {
        peer.reconfigure(|config| {
            config["consensus"]["raft"]["init_peerset"] = members.ids.clone().into();
        });
    }

    join_all(members.peers.iter_mut().map(Peer::start)).await;
    members
}

/// Waits until `holds` succeeds and returns the time taken. On timeout, panics with the last error
/// and the peer's log.
async fn wait(
    what: &str,
    peer: &Peer,
    mut holds: impl AsyncFnMut() -> Result<(), String>,
) -> Duration {
    let started = Instant::now();
    let mut missing = String::new();
    let outcome = eventually_within(TIMEOUT, what, async || match holds().await {
        Ok(()) => true,
        Err(found) => {
            missing = found;
            false
        }
    });
    if let Err(never) = outcome.await {
        panic!("{never}: {missing}\n{}", tail(&peer.log()));
    }
    started.elapsed()
}

/// Checks that the peer's pinset contains all permanent pins and none of the unpinned CIDs.
async fn has_all(
    peer: &Peer,
    permanent: &BTreeMap<String, String>,
    unpinned: &BTreeSet<String>,
) -> Result<(), String> {
    let listed = peer.pins().await;
    let n_missing = permanent
        .iter()
        .filter(|(cid, name)| listed.get(*cid) != Some(*name))
        .count();
    let n_stale = unpinned
        .iter()
        .filter(|cid| listed.contains_key(*cid))
        .count();
    let counts = format!(
        "{n_missing} of {} pins missing, {n_stale} unpinned ones there",
        permanent.len()
    );
    if n_missing + n_stale == 0 {
        Ok(())
    } else {
        Err(counts)
    }
}

/// Waits until a peer has the `ping` and `freespace` metrics of every peer, which it needs to
/// allocate pins.
async fn wait_for_metrics(peer: &Peer, ids: &[String]) {
    for metric in ["ping", "freespace"] {
        wait(
            &format!("the peer has the {metric} metric of every peer"),
            peer,
            async || {
                let metrics = peer
                    .rest("GET", &format!("/monitor/metrics/{metric}"))
                    .await
                    .text();
                let n_missing = ids.iter().filter(|id| !metrics.contains(*id)).count();
                if n_missing == 0 {
                    Ok(())
                } else {
                    Err(format!("{n_missing} missing"))
                }
            },
        )
        .await;
    }
}

/// Stops sending requests to an old peer and replaces it with the tested program.
async fn replace(load: &Load, peers: &mut [Peer], ids: &[String], at: usize) {
    // Taking the write lock waits for the requests in flight to this peer.
    *load.in_rotation[at].write().await = false;
    let (permanent, unpinned) = {
        let ledger = load.ledger.lock().await;
        (ledger.permanent.clone(), ledger.unpinned.clone())
    };
    for (other, peer) in peers.iter().enumerate().filter(|(other, _)| *other != at) {
        let what = format!("{other} has what {at} acknowledged");
        let took = wait(&what, peer, async || {
            has_all(peer, &permanent, &unpinned).await
        })
        .await;
        eprintln!("{what}: after {took:.2?}");
    }
    let started = Instant::now();
    let peer = &mut peers[at];
    let status = peer.stop().await;
    eprintln!(
        "the old peer {at} stopped after {:.2?}: {status}",
        started.elapsed()
    );

    let (permanent, unpinned) = {
        let ledger = load.ledger.lock().await;
        (ledger.permanent.clone(), ledger.unpinned.clone())
    };
    let started = Instant::now();
    peer.use_tested_program();
    peer.start().await;
    eprintln!("the new peer {at} responds after {:.2?}", started.elapsed());
    wait("the new peer has caught up", peer, async || {
        has_all(peer, &permanent, &unpinned).await
    })
    .await;
    eprintln!(
        "the new peer {at} has {} pins after {:.2?}",
        permanent.len(),
        started.elapsed()
    );
    for peer in peers.iter() {
        wait_for_metrics(peer, ids).await;
    }
    eprintln!("all peers see each other after {:.2?}", started.elapsed());
    *load.in_rotation[at].write().await = true;
}

/// Waits until peer `at` has acknowledged [`N_BETWEEN`] more requests.
async fn use_peer(load: &Load, peer: &Peer, at: usize) {
    let before = load.ledger.lock().await.n_by_peer[at];
    wait(
        &format!("{at} acknowledges {N_BETWEEN} requests"),
        peer,
        async || {
            let n = load.ledger.lock().await.n_by_peer[at] - before;
            if n >= N_BETWEEN {
                Ok(())
            } else {
                Err(format!("{n} of them"))
            }
        },
    )
    .await;
}

/// Returns the peer's pins with all their fields, by CID.
async fn full_pinset(peer: &Peer) -> BTreeMap<String, Value> {
    let pins = peer.rest("GET", "/allocations").await.documents();
    pins.into_iter()
        .map(|pin| (pin["cid"].as_str().unwrap().to_owned(), pin))
        .collect()
}

/// Checks that all pinsets equal each other and the acknowledged writes, that each daemon has its
/// allocated pins, and that every peer reports them as pinned.
async fn check_all(ledger: &Ledger, daemons: &[FakeKubo], peers: &[Peer], ids: &[String]) {
    let mut expected = ledger.permanent.clone();
    expected.extend(ledger.temporary.iter().cloned());
    for (at, peer) in peers.iter().enumerate() {
        let what = format!("the set of {at}");
        let took = wait(&what, peer, async || {
            let listed = peer.pins().await;
            let is_open = |cid: &String| ledger.refused.contains_key(cid);
            let missing = expected.iter().filter(|(cid, name)| {
                let is_unsure = is_open(cid) && !listed.contains_key(*cid);
                listed.get(*cid) != Some(*name) && !is_unsure
            });
            let more = listed
                .keys()
                .filter(|cid| !expected.contains_key(*cid) && !is_open(cid));
            let n_missing = missing.count();
            let n_more = more.count();
            let counts = format!(
                "{n_missing} of {} missing, {n_more} too many",
                expected.len()
            );
            if n_missing + n_more == 0 {
                Ok(())
            } else {
                Err(counts)
            }
        });
        eprintln!(
            "the set of {at} is what was acknowledged after {:.2?}",
            took.await
        );
    }
    let first = full_pinset(&peers[0]).await;
    for peer in &peers[1..] {
        let set = full_pinset(peer).await;
        let differ = first.iter().find(|(cid, pin)| set.get(*cid) != Some(*pin));
        assert_eq!(
            (set.len(), differ.map(|(cid, pin)| (pin, set.get(cid)))),
            (first.len(), None)
        );
    }
    let mut n_on_two = 0;
    for (at, (daemon, id)) in daemons.iter().zip(ids).enumerate() {
        let is_for = |pin: &Value| {
            let allocations = pin["allocations"]
                .as_array()
                .map(Vec::as_slice)
                .unwrap_or_default();
            allocations.is_empty() || allocations.iter().any(|peer| peer == id.as_str())
        };
        let due: Vec<&String> = first
            .iter()
            .filter(|(_, pin)| is_for(pin))
            .map(|(cid, _)| cid)
            .collect();
        n_on_two += first.len() - due.len();
        let what = format!("the daemon of {at}");
        let took = wait(&what, &peers[at], async || {
            let pinned = daemon.pins();
            let n_missing = due.iter().filter(|cid| !pinned.contains_key(**cid)).count();
            // A CID that was unpinned while the peer was being replaced must also be removed from
            // its daemon.
            let n_stale = pinned
                .keys()
                .filter(|cid| !first.contains_key(*cid))
                .count();
            let counts = format!(
                "{n_missing} of {} missing, {n_stale} unpinned ones there",
                due.len()
            );
            if n_missing + n_stale == 0 {
                Ok(())
            } else {
                Err(counts)
            }
        });
        eprintln!(
            "the daemon of {at} holds its {} after {:.2?}",
            due.len(),
            took.await
        );
    }
    assert!(n_on_two > 0, "no pin was on two peers only");
    for (at, peer) in peers.iter().enumerate() {
        wait(&format!("the states that {at} reports"), peer, async || {
            let rows = peer.rest("GET", "/pins").await.documents();
            let is_healthy = |row: &Value| {
                ["pinned", "remote"]
                    .iter()
                    .any(|state| row["status"] == *state)
            };
            let bad = rows.iter().find_map(|row| {
                let states = row["peer_map"].as_object().unwrap();
                (states.len() != N_PEERS || !states.values().all(is_healthy))
                    .then(|| row.to_string())
            });
            match bad {
                None if rows.len() == first.len() => Ok(()),
                bad => Err(format!("{} of {} rows, {bad:?}", rows.len(), first.len())),
            }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_migration_under_load_loses_no_acknowledged_write() {
    let Some(go) = go_service() else { return };
    replace_all(start_crdt_peers(&go).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_crdt_upgrade_under_load_loses_no_acknowledged_write() {
    let Some(released) = program_of("IPFS_CLUSTER_RELEASED") else {
        return;
    };
    replace_all(start_crdt_peers(&released).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_raft_upgrade_under_load_loses_no_acknowledged_write() {
    let Some(released) = program_of("IPFS_CLUSTER_RELEASED") else {
        return;
    };
    replace_all(start_raft_peers(&released).await).await;
}

async fn replace_all(members: Members) {
    let Members {
        daemons,
        mut peers,
        ids,
    } = members;
    for peer in &peers {
        wait_for_metrics(peer, &ids).await;
    }
    let load = Load::new(&peers);
    let replaced = async {
        for (at, peer) in peers.iter().enumerate() {
            use_peer(&load, peer, at).await;
        }
        for at in 0..N_PEERS {
            replace(&load, &mut peers, &ids, at).await;
            use_peer(&load, &peers[at], at).await;
        }
        load.is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(load.run(), replaced);
    let ledger = load.ledger.into_inner();
    eprintln!(
        "acknowledged: {} pins that stay, {} that would have gone, {} unpins; by peer {:?}; {} refused",
        ledger.permanent.len(),
        ledger.temporary.len(),
        ledger.unpinned.len(),
        ledger.n_by_peer,
        ledger.refused.len()
    );
    check_all(&ledger, &daemons, &peers, &ids).await;
    for peer in &mut peers {
        assert!(peer.stop().await.success(), "{}", peer.log());
    }
    // On an overloaded machine, metrics expire and allocation fails. No other failure is
    // acceptable.
    let unexpected = ledger
        .refused
        .values()
        .find(|why| !why.contains("not enough peers to allocate CID"));
    assert_eq!(unexpected, None);
}
