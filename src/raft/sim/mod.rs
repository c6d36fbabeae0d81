//! Deterministic simulation of Raft clusters: a seed decides every fault, and the client history
//! must be linearizable.
//!
//! Each history runs five nodes in simulated time. Messages are delayed, lost and duplicated, the
//! network is partitioned, disks are slow, and the clock jumps. Nodes crash between a write and its
//! fsync, singly or all at once, and they leave and rejoin the cluster. Clients pin, unpin and read
//! throughout. At the end the faults stop, and all members must converge.
//!
//! The default run is short. `RAFT_HISTORIES=n` runs `n` histories (use 1000 or more after a change
//! to the Raft code), and `RAFT_SEED=n` sets the first seed. A failure prints the command that
//! replays it. `RAFT_LOG=raft=debug,sim=debug` prints the log with starts and crashes, and
//! `sim=trace` adds every message.
//!
//! A seed replays exactly, which [`replay`] checks. For that, the code under test must take its
//! random numbers from [`rng`] and its time from Tokio, spawn through `Tasks`, mark each `select!`
//! as `biased`, and not depend on the order of a hash map. [`base::task::wake_order`] seeds the
//! order of tasks.

mod linearizability;
mod replay;
mod rollback;
mod runtime;
mod scenarios;
mod slow_disks;
mod world;
mod write_errors;

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use base::task::wake_order::Ordered;
use cluster_types::api::NOT_APPLIED;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin};
use consensus_suite::{cid, pin};
use state::consensus::Consensus as _;
use tokio::time::{Instant, sleep, timeout};

use self::linearizability::{Action, Call, MAX_CALLS, Value, is_linearizable};
use self::replay::record;
pub(crate) use self::runtime::Runtime;
use self::world::{Handles, World, random_below, random_duration, with_probability};
use super::{Raft, rng};

/// Default number of simulated histories in a test run. `RAFT_HISTORIES` overrides it.
const N_HISTORIES: u64 = 20;

const N_NODES: usize = 5;
const N_CLIENTS: usize = 6;
const N_PINS: u64 = 4;

/// The simulated time during which faults are injected.
const FAULT_DURATION: Duration = Duration::from_secs(10);

/// Timeout after which a simulated client abandons a call.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest simulated wait for the members to converge after the faults have stopped.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// A deliberately injected bug, which proves that the simulation can detect such bugs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A write is acknowledged before it is synced to disk.
    NoSync,
    /// A member loses its vote when it crashes.
    ForgottenVote,
    /// A member that believes itself the leader serves reads without a read barrier.
    StaleRead,
}

/// The calls that clients have made, grouped by pin, with a logical clock.
struct History {
    clock: AtomicU64,
    calls: Mutex<Vec<Vec<Call>>>,
}

impl History {
    fn now(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::Relaxed)
    }

    fn add(&self, key: u64, call: Call) {
        record(format_args!("pin {key}: {call:?}"));
        self.calls.lock().unwrap()[key as usize].push(call);
    }
}

fn value_of(raft: &Raft, cid: &Cid) -> Value {
    raft.pinset()
        .get(cid)
        .unwrap()
        .map(|pin| pin.options.name.parse().unwrap())
}

/// Runs one client, which reads, pins, unpins and claims on random members until the time `until`.
async fn client(handles: Handles, history: Arc<History>, until: Instant, bug: Option<Bug>) {
    while Instant::now() < until {
        sleep(Duration::from_millis(20) + random_duration(Duration::from_millis(500))).await;
        let Some(raft) = handles.lock().unwrap()[random_below(N_NODES)].clone() else {
            continue;
        };
        let key = random_below(N_PINS as usize) as u64;
        if history.calls.lock().unwrap()[key as usize].len() + N_NODES + N_CLIENTS >= MAX_CALLS {
            continue;
        }
        let begin = history.now();
        if with_probability(0.4) {
            let is_confirmed = if bug == Some(Bug::StaleRead) {
                raft.local.metrics().state.is_leader()
            } else {
                matches!(
                    timeout(CLIENT_TIMEOUT, raft.read_barrier()).await,
                    Ok(Ok(()))
                )
            };
            if is_confirmed {
                let action = Action::Read(value_of(&raft, &cid(key)));
                history.add(
                    key,
                    Call {
                        begin,
                        end: Some(history.now()),
                        action,
                    },
                );
            }
            continue;
        }
        let value = with_probability(0.7).then_some(begin as u32);
        let name = value.map(|value| value.to_string()).unwrap_or_default();
        let changed = Pin {
            timestamp: Time::ZERO,
            ..pin(key, &name)
        };
        // A claim is added to the pin that this member has, which may be stale.
        let is_claim = with_probability(0.5);
        let read = raft.pinset().stored(&cid(key)).unwrap();
        let from = value_of(&raft, &cid(key));
        let action = if is_claim {
            Action::Swap { from, to: value }
        } else {
            Action::Write(value)
        };
        let written = async {
            match value {
                _ if is_claim => raft.log_if(read.as_ref(), changed, value.is_none()).await,
                Some(_) => raft.log_pin(changed).await.map(|()| true),
                None => raft.log_unpin(changed).await.map(|()| true),
            }
        };
        // Some clients wait long enough to receive the member's own error instead of timing out
        // first.
        let end = match timeout(
            if with_probability(0.2) {
                CONVERGENCE_TIMEOUT
            } else {
                CLIENT_TIMEOUT
            },
            written,
        )
        .await
        {
            Ok(Ok(true)) => Some(history.now()),
            // A write reported as not applied is left out of the history, so any read of its value
            // is a violation.
            Ok(Ok(false)) => continue,
            Ok(Err(error)) if error.to_string().ends_with(NOT_APPLIED) => continue,
            Ok(Err(_)) | Err(_) => None,
        };
        history.add(key, Call { begin, end, action });
    }
}

/// Injects or repairs one random fault. The leader is targeted more often than other nodes.
async fn inject_fault(world: &mut World) {
    let n = match world.leader() {
        Some(leader) if with_probability(0.4) => leader,
        _ => random_below(N_NODES),
    };
    let fault = random_below(13);
    record(format_args!("fault {fault} at node {n}"));
    match fault {
        0 | 1 => world.crash(n).await,
        2..=4 if !world.nodes[n].is_blank => world.launch(n, !world.has_log(n)).await,
        5 | 6 => {
            // Isolate one node, in one direction or in both.
            let drops_incoming = with_probability(0.7);
            let drops_outgoing = with_probability(0.7);
            for other in (0..N_NODES).filter(|other| *other != n) {
                world.cut(other, n, drops_incoming);
                world.cut(n, other, drops_outgoing);
            }
            sleep(random_duration(Duration::from_secs(4))).await;
        }
        7 => world.net.heal(),
        8 => tokio::time::advance(Duration::from_millis(random_below(3000) as u64)).await,
        9 => {
            world
                .net
                .is_lossy
                .store(with_probability(0.7), Ordering::Relaxed);
            world
                .net
                .is_silent
                .store(with_probability(0.5), Ordering::Relaxed);
        }
        10 => flip_partition(world, n).await,
        11 => lose_power(world).await,
        _ => change_members(world, n).await,
    }
}

/// Simulates a power failure: crashes all nodes at once and restarts them.
async fn lose_power(world: &mut World) {
    for n in 0..N_NODES {
        world.crash(n).await;
    }
    start_all(world).await;
}

async fn start_all(world: &mut World) {
    for n in 0..N_NODES {
        if !world.nodes[n].is_blank {
            world.launch(n, !world.has_log(n)).await;
        }
    }
}

/// Partitions the cluster into two halves, and moves one node back and forth between them. The node
/// crashes before each move.
async fn flip_partition(world: &mut World, mover: usize) {
    let others: Vec<usize> = (1..N_NODES).map(|i| (mover + i) % N_NODES).collect();
    let halves = others.split_at(N_NODES / 2);
    for round in 0..4 {
        world.net.heal();
        let unreachable_half = if round % 2 == 0 { halves.1 } else { halves.0 };
        for (one, other) in halves
            .0
            .iter()
            .flat_map(|one| halves.1.iter().map(move |other| (*one, *other)))
        {
            world.cut(one, other, true);
            world.cut(other, one, true);
        }
        for other in unreachable_half {
            world.cut(mover, *other, true);
            world.cut(*other, mover, true);
        }
        if !world.nodes[mover].is_blank {
            world.launch(mover, !world.has_log(mover)).await;
        }
        sleep(random_duration(Duration::from_millis(1500))).await;
        world.crash(mover).await;
    }
    world.net.heal();
}

/// Removes node `n` from the cluster and erases its state. If the node has already been erased,
/// adds it to the cluster again.
async fn change_members(world: &mut World, n: usize) {
    let peer = world.nodes[n].peer;
    let other = (n + 1 + random_below(N_NODES - 1)) % N_NODES;
    let Some(raft) = world.handles.lock().unwrap()[other].clone() else {
        return;
    };
    if world.nodes[n].is_blank {
        world.nodes[n].is_blank = false;
        world.launch(n, true).await;
        let _ = timeout(Duration::from_secs(6), raft.add_peer(peer)).await;
    } else if matches!(
        timeout(Duration::from_secs(4), raft.rm_peer(peer)).await,
        Ok(Ok(()))
    ) {
        world.wipe(n).await;
    }
}

/// Runs one history. The error describes the violation.
async fn run(bug: Option<Bug>) -> Result<(), String> {
    let mut world = World::start(N_NODES, 3 + random_below(3), bug).await;
    let history = Arc::new(History {
        clock: AtomicU64::new(1),
        calls: Mutex::new(vec![Vec::new(); N_PINS as usize]),
    });
    if random_below(4) == 0 {
        *world.net.latency.lock().unwrap() = random_duration(Duration::from_millis(150));
    }

    let until = Instant::now() + FAULT_DURATION;
    let clients = base::task::Tasks::new();
    for _ in 0..N_CLIENTS {
        clients.spawn(
            "client",
            client(Arc::clone(&world.handles), Arc::clone(&history), until, bug),
        );
    }
    while Instant::now() < until {
        sleep(random_duration(Duration::from_millis(900))).await;
        inject_fault(&mut world).await;
    }
    world.net.heal();
    world.net.is_lossy.store(false, Ordering::Relaxed);
    clients.join(CONVERGENCE_TIMEOUT).await;
    start_all(&mut world).await;
    await_convergence(&world, &history).await?;
    world.net.lost_entry.get().cloned().map_or(Ok(()), Err)?;
    for (key, calls) in history.calls.lock().unwrap().iter().enumerate() {
        if !is_linearizable(calls) {
            return Err(format!(
                "pin {key} has a history that is not linearizable: {calls:#?}"
            ));
        }
    }
    world.stop().await;
    Ok(())
}

/// Waits until all members have the same pinset, and adds that pinset to the history as a final
/// read.
async fn await_convergence(world: &World, history: &History) -> Result<(), String> {
    let rafts: Vec<Arc<Raft>> = world
        .handles
        .lock()
        .unwrap()
        .iter()
        .flatten()
        .cloned()
        .collect();
    let agreed = async {
        loop {
            sleep(Duration::from_millis(200)).await;
            let Some(leader) = rafts
                .iter()
                .find(|raft| raft.local.leader() == Some(raft.local.peer))
            else {
                continue;
            };
            let members = leader.members();
            let members = rafts
                .iter()
                .filter(|raft| members.contains(&raft.local.peer));
            let mut is_agreed = leader
                .local
                .metrics()
                .membership_config
                .membership()
                .get_joint_config()
                .len()
                == 1;
            for raft in members.clone() {
                is_agreed &= raft.read_barrier().await.is_ok();
            }
            // An abandoned write may still commit and reach the members one by one, so compare
            // until all agree.
            let mut held = members.map(|raft| values_of(raft));
            if let Some(first) = held
                .next()
                .filter(|first| is_agreed && held.all(|other| other == *first))
            {
                return first;
            }
        }
    };
    let values = timeout(CONVERGENCE_TIMEOUT, agreed).await.map_err(|_| {
        let states = rafts
            .iter()
            .map(|raft| format!("\n{:?} {}", values_of(raft), raft.local.metrics()));
        format!(
            "the members did not converge:{}",
            states.collect::<String>()
        )
    })?;
    for (key, value) in (0..).zip(values) {
        let begin = history.now();
        history.add(
            key,
            Call {
                begin,
                end: Some(history.now()),
                action: Action::Read(value),
            },
        );
    }
    Ok(())
}

fn values_of(raft: &Raft) -> Vec<Value> {
    (0..N_PINS).map(|key| value_of(raft, &cid(key))).collect()
}

thread_local! {
    /// Whether this thread is running a simulated history, as opposed to another test.
    static RUNS_HISTORIES: Cell<bool> = const { Cell::new(false) };
    /// The first panic in the history on this thread. Tokio keeps the other tasks running, so the
    /// panic is reported later.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a panic hook that records panics in a history. Otherwise a panicked task would look
/// like a crashed node.
fn record_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if RUNS_HISTORIES.get() {
                PANIC.with_borrow_mut(|noted| {
                    *noted = noted.take().or_else(|| Some(panic.to_string()));
                });
            } else {
                before(panic);
            }
        }));
    });
}

/// Wall-clock time after which a history is assumed to be in a livelock. A normal history takes
/// less than a second.
const LIVELOCK_TIMEOUT: Duration = Duration::from_secs(120);

/// Aborts the process if a history does not end. Simulated time stops in a livelock, so the
/// watchdog is a real thread.
fn start_watchdog(seed: u64) -> std::sync::mpsc::Sender<()> {
    let (is_over, over) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        if over.recv_timeout(LIVELOCK_TIMEOUT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            eprintln!(
                "the history did not end within {LIVELOCK_TIMEOUT:?}\n{}",
                replay_command(seed)
            );
            std::process::abort();
        }
    });
    is_over
}

/// Runs the history of one seed in a new Tokio runtime.
fn run_seed(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    record_panics();
    let _log = std::env::var("RAFT_LOG").map(|filter| {
        tracing::subscriber::set_default(
            tracing_subscriber::fmt()
                .with_env_filter(filter)
                .with_ansi(false)
                .without_time()
                .finish(),
        )
    });
    let _is_over = start_watchdog(seed);
    rng::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    RUNS_HISTORIES.set(true);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        runtime.unwrap().block_on(Ordered::new(run(bug)))
    }));
    RUNS_HISTORIES.set(false);
    match PANIC.take() {
        Some(panic) => Err(panic),
        None => outcome.unwrap(),
    }
}

fn replay_command(seed: u64) -> String {
    format!(
        "to replay: RAFT_SEED={seed} RAFT_HISTORIES=1 cargo test -p cluster_raft sim::histories_are_linearizable"
    )
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn histories_are_linearizable_under_random_faults() {
    let first = env_number("RAFT_SEED").unwrap_or(1);
    let end = first + env_number("RAFT_HISTORIES").unwrap_or(N_HISTORIES);
    let next = AtomicU64::new(first);
    let n_threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..n_threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    if let Err(cause) = run_seed(seed, None) {
                        panic!("{cause}\n{}", replay_command(seed));
                    }
                }
            });
        }
    });
}

/// Maximum number of histories within which an injected bug must be detected.
const MAX_HISTORIES_TO_DETECT: u64 = 1000;

/// Runs histories with an injected bug, from `first_seed` onwards, until one of them fails. To keep
/// a test short, set `first_seed` to the seed that this function prints.
fn assert_detected(bug: Bug, first_seed: u64) {
    let mut seeds = first_seed..first_seed + MAX_HISTORIES_TO_DETECT;
    let detected = seeds.find_map(|seed| Some((seed, run_seed(seed, Some(bug)).err()?)));
    eprintln!("{bug:?} was detected in history {detected:?}");
    assert!(
        detected.is_some(),
        "{bug:?} was not detected in {MAX_HISTORIES_TO_DETECT} histories"
    );
}

#[test]
fn simulation_detects_a_missing_fsync() {
    assert_detected(Bug::NoSync, 17);
}

#[test]
fn simulation_detects_a_lost_vote() {
    assert_detected(Bug::ForgottenVote, 1);
}

#[test]
fn simulation_detects_a_stale_read() {
    assert_detected(Bug::StaleRead, 18);
}
