//! Restarts, wipes, restores and removes Raft members in a seeded random order, while clients pin
//! through every peer.
//!
//! Only one member at a time loses its disk, so a quorum always keeps its data. If a second cluster
//! ever formed, the pins that it acknowledged would be missing at the end. `LIFECYCLE_SEED` sets
//! the seed and `LIFECYCLE_STEPS` the number of faults. The seed does not determine the timing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use test_support::{cid, send};
use tokio::time::sleep;

use super::{ALL, Deployment, Style, copy_directory, remove_directory, suggested_address};

/// A fault that is injected into one member.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Restart,
    LoseDirectory,
    Cleanup,
    /// The member loses all files except its configuration and identity.
    ReplaceMachine,
    /// The member's Raft directory is replaced with the most recent backup copy of it.
    Restore,
    Remove,
    RemoveWhileOffline,
}

const FAULTS: [Fault; 7] = [
    Fault::Restart,
    Fault::LoseDirectory,
    Fault::Cleanup,
    Fault::ReplaceMachine,
    Fault::Restore,
    Fault::Remove,
    Fault::RemoveWhileOffline,
];

fn shuffled<T, const N: usize>(mut items: [T; N], rng: &mut Chance) -> [T; N] {
    (1..N).for_each(|i| items.swap(i, rng.below(i + 1)));
    items
}

async fn halt(deployment: &mut Deployment, n: usize, rng: &mut Chance) {
    if rng.one_in(2) {
        deployment.stop(&[n]).await;
    } else if deployment.peer(n).is_running() {
        deployment.peer(n).kill();
    }
}

/// Brings a removed member back. Without `--bootstrap`, the member exits with a suggested command,
/// which this function runs.
async fn readmit(deployment: &mut Deployment, n: usize) {
    if !deployment.lines[n].is_empty() {
        return;
    }
    let refusal = deployment.refusal(n).await;
    let address =
        suggested_address(&refusal).unwrap_or_else(|| panic!("no command in {refusal:?}"));
    let usual = std::mem::replace(
        &mut deployment.lines[n],
        vec!["--bootstrap".to_owned(), address.to_owned()],
    );
    deployment.heal(&ALL).await;
    deployment.lines[n] = usual;
}

async fn inject(deployment: &mut Deployment, fault: Fault, rng: &mut Chance) {
    let [victim, second, third] = shuffled(ALL, rng);
    let [directory, copy] = ["raft", "raft-copy"].map(|name| deployment.peer(victim).path(name));
    if !matches!(fault, Fault::Remove) {
        halt(deployment, victim, rng).await;
    }
    match fault {
        Fault::Restart => copy_directory(&directory, &copy),
        Fault::LoseDirectory => remove_directory(&directory),
        Fault::Cleanup => deployment.state(victim, &["cleanup", "--force"]),
        Fault::Restore => copy_directory(&copy, &directory),
        Fault::ReplaceMachine => {
            remove_directory(&directory);
            for file in ["peerstore", "raft-member.json"] {
                std::fs::remove_file(deployment.peer(victim).path(file)).unwrap();
            }
            // Keep the other members running, because a peer that lost all its data can only learn
            // from another member that this is not its first start.
            return;
        }
        Fault::Remove | Fault::RemoveWhileOffline => {
            deployment.remove(victim, second).await;
            return readmit(deployment, victim).await;
        }
    }
    // The hardest case is that the damaged member starts while one or both of the others are
    // offline.
    for other in [second, third].into_iter().take(rng.below(3)) {
        halt(deployment, other, rng).await;
    }
    for n in [victim, third, second] {
        deployment.spawn(n);
        sleep(Duration::from_millis(rng.below(2500) as u64)).await;
    }
}

async fn run(style: Style, default_seed: u64) {
    let seed = test_support::setting("LIFECYCLE_SEED").unwrap_or(default_seed);
    let n_steps = test_support::setting("LIFECYCLE_STEPS")
        .map_or(FAULTS.len(), |n| usize::try_from(n).unwrap());
    let mut rng = Chance::new(seed);
    let mut deployment = Deployment::init(style).await;
    deployment.members.exchange_addresses();
    deployment.heal(&ALL).await;
    for n in ALL {
        deployment.stop(&[n]).await;
        copy_directory(
            &deployment.peer(n).path("raft"),
            &deployment.peer(n).path("raft-copy"),
        );
    }
    deployment.heal(&ALL).await;

    let acknowledged = RefCell::new(BTreeSet::<String>::new());
    let is_over = Cell::new(false);
    let clients = ALL.map(|n| (n, deployment.peer(n).client("rest")));
    let writers = clients.iter().map(async |(n, client)| {
        for cid in (1..)
            .map(|i| cid(1_000_000 * (n + 1) + i))
            .take_while(|_| !is_over.get())
        {
            if send(client, "POST", &format!("/pins/{cid}"))
                .await
                .is_ok_and(|reply| reply.status == 200)
            {
                acknowledged.borrow_mut().insert(cid.to_string());
            }
            sleep(Duration::from_millis(200)).await;
        }
    });
    let faults = async {
        let mut deck: Vec<Fault> = Vec::new();
        for step in 0..n_steps {
            if deck.is_empty() {
                deck.extend(shuffled(FAULTS, &mut rng));
            }
            let fault = deck.pop().unwrap();
            eprintln!("LIFECYCLE_SEED={seed}, {style:?}, step {step}: {fault:?}");
            inject(&mut deployment, fault, &mut rng).await;
            deployment.acknowledged.extend(acknowledged.take());
            deployment.heal(&ALL).await;
        }
        is_over.set(true);
    };
    tokio::join!(faults, futures::future::join_all(writers));
    deployment.acknowledged.extend(acknowledged.take());
    deployment.heal(&ALL).await;

    let logs = deployment.members.logs();
    let announced = logs
        .lines()
        .filter_map(|line| line.split_once("\tthis peer belongs to cluster "));
    let clusters: BTreeSet<&str> = announced.map(|(_, id)| id).collect();
    assert_eq!(
        clusters.len(),
        1,
        "there was never a second cluster: {clusters:?}\n{logs}"
    );
    assert!(!logs.contains("panicked"), "{logs}");
    eprintln!(
        "seed {seed}, {style:?}: {} pins acknowledged",
        deployment.acknowledged.len()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_with_bootstrap_command_lines() {
    run(Style::Bootstrap, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_with_init_peerset() {
    run(Style::InitPeerset, 2).await;
}
