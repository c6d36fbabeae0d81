//! A cluster of real programs under real work and faults. The judge is what the daemons store.
//!
//! Each machine has its own network namespace, a limited link and an ext4 file system. Clients and
//! garbage collections run all the time. One incident follows another, and the cluster must recover
//! from each. In the end all machines are erased, and a new cluster is restored from the archive.
//!
//! By default the run is short, with small content and short timers. `CHAOS_MINUTES` asks for the
//! long run, which `docs/design/chaos.md` describes. `CHAOS_SEED` determines the random choices,
//! but not the timing.
//!
//! The module `year` uses the same machines for a test that lets months pass.

mod clients;
pub(crate) mod clock;
mod cluster;
mod disk;
mod incidents;
mod jobs;
mod journal;
mod judge;
mod ledger;
mod machine;
mod network;
mod operator;
mod plan;
mod requests;
mod resources;
mod survey;
mod warnings;
mod writes;
mod year;

use std::sync::{Mutex, PoisonError};

use futures::future::join_all;
use test_support::hosts::Lab;

use self::clients::Client;
use self::cluster::Cluster;
use self::disk::Disk;
use self::incidents::Incidents;
use self::judge::Judge;
use self::plan::{Consensus, Plan};

/// Held during a run. Two runs at once overload a small machine, so that peers seem to be offline.
/// Under nextest, the test group in `.config/nextest.toml` has this job.
static TURN: Mutex<()> = Mutex::new(());

#[test]
fn crdt_cluster_keeps_its_promises() {
    run_with(Consensus::Crdt);
}

#[test]
fn raft_cluster_keeps_its_promises() {
    run_with(Consensus::Raft);
}

fn run_with(consensus: Consensus) {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(plan) = Plan::from_environment(consensus) else {
        return;
    };
    run_in_lab(async |lab| run(&Cluster::new(lab, plan)).await);
}

/// Runs a test on a thread that, like every program that it starts, can reach only the lab.
fn run_in_lab(test: impl AsyncFnOnce(Lab) + Send) {
    let Some(lab) = Lab::new() else { return };

    network::create(&lab).enter(|| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(async {
            if Disk::is_supported().await {
                Box::pin(test(lab)).await;
            }
        });
    });
}

async fn run(cluster: &Cluster) {
    let result = tokio::select! {
        result = run_phases(cluster) => result,
        never = cluster.supervise() => match never {},
    };
    if let Err(violation) = result {
        cluster.journal.violation(violation);
    }
    cluster.report_warnings_without_fault();
    cluster.journal.conclude();
}

/// Returns an error for a violation after which the run cannot continue.
async fn run_phases(cluster: &Cluster) -> Result<(), String> {
    let mut judge = Judge::new(cluster);
    cluster.form(&cluster.plan.machines).await?;
    let token = operator::create_guest_token(cluster).await?;

    tokio::try_join!(inject_incidents(cluster, &mut judge, &token), async {
        work(cluster, &token).await;
        Ok(())
    })?;

    cluster.journal.note("the work has ended");
    judge.wait_for_recovery().await?;
    judge.wait_for_convergence().await?;
    judge.read_everything().await?;

    operator::rebuild_from_archive(cluster).await?;
    judge.read_everything().await?;
    judge.wait_for_recovery().await
}

async fn inject_incidents(
    cluster: &Cluster,
    judge: &mut Judge<'_>,
    guest_token: &str,
) -> Result<(), String> {
    let has_content = async || cluster.ledger.kept().len() >= cluster.plan.n_pins / 10;
    cluster
        .wait_until("the clients store content", has_content)
        .await?;

    Incidents::new(cluster, judge, guest_token).run().await?;

    // A kind of work that never succeeds would test nothing.
    let operations = clients::ROUND.map(|operation| format!("{operation:?}"));
    for kind in operations.iter().map(String::as_str).chain(jobs::KINDS) {
        let has_succeeded = async || cluster.journal.has_succeeded(kind);
        let what = format!("the operation {kind:?} succeeds");
        cluster.wait_until(&what, has_succeeded).await?;
    }

    cluster.end_of_work.cancel();
    Ok(())
}

async fn work(cluster: &Cluster, guest_token: &str) {
    let clients = (0..cluster.plan.n_clients).map(|n| Client::new(cluster, n, guest_token).run());
    tokio::join!(
        join_all(clients),
        jobs::run_all(cluster),
        resources::watch(cluster)
    );
}
