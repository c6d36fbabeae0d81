//! The operator's procedures, as the manual describes them. The operator believes the product.

use rustix::process::Signal;
use serde_json::Value;

use super::cluster::Cluster;
use super::jobs::ARCHIVE;
use super::judge::Judge;
use super::machine::Machine;
use super::plan::{Build, Software};
use super::requests::{documents, last_document, output};

pub(super) const RESTORE_MFS: &str = "ipfs restore-mfs";

pub(super) async fn create_guest_token(cluster: &Cluster) -> Result<String, String> {
    insist(cluster, "token create guest --scope own").await
}

pub(super) async fn upgrade(cluster: &Cluster, machine: &Machine) -> Result<(), String> {
    insist(cluster, &format!("peers maintenance on {}", machine.id)).await?;
    machine.begin_fault();
    machine.peer.stop(Signal::TERM).await;

    let kubo = machine.software.borrow().kubo.clone();
    machine.software.replace(Software::tested(kubo));
    machine.resume();
    insist(cluster, &format!("peers maintenance off {}", machine.id)).await?;
    Ok(())
}

/// Drains a machine, and erases it as soon as the drain or `safe-to-stop` calls it dispensable.
pub(super) async fn drain_and_erase(cluster: &Cluster, machine: &Machine) -> Result<(), String> {
    *machine.takes_requests.write().await = false;
    insist(cluster, &format!("peers drain {}", machine.id)).await?;

    let safe_to_stop = format!("peers safe-to-stop {}", machine.id);
    let is_dispensable = async || {
        if cluster.ctl(&safe_to_stop).await.is_ok() {
            return Ok("safe-to-stop");
        }
        check_drain(cluster, machine, 0).await.and(Ok("the drain"))
    };
    let witness = cluster.retry("the drain ends", is_dispensable).await?;

    let name = &machine.name;
    cluster
        .journal
        .note(format_args!("{witness} releases {name}"));
    cluster.erase(machine).await;
    Ok(())
}

/// Hands the pins of an erased machine to a new one.
pub(super) async fn replace(
    cluster: &Cluster,
    judge: &Judge<'_>,
    dead: &Machine,
) -> Result<(), String> {
    let software = dead.software.borrow().clone();
    let new = cluster.join(software).await?;
    insist(cluster, &format!("peers replace {} {}", dead.id, new.id)).await?;

    let has_moved = async || {
        judge.remove_lost_pins().await?;

        // The pins of the dead peer's MFS stay in the count.
        let pins = documents(cluster.first().rest("GET", "/allocations")).await?;
        let mfs_name = format!("mfs/{}", dead.name);
        let n_trees = pins.iter().filter(|pin| pin["name"] == *mfs_name).count();
        check_drain(cluster, dead, n_trees as u64).await
    };
    cluster.retry("the replacement ends", has_moved).await?;
    remove(cluster, dead).await
}

/// Removes an erased machine from the members.
pub(super) async fn remove(cluster: &Cluster, machine: &Machine) -> Result<(), String> {
    insist(cluster, &format!("peers rm {}", machine.id)).await?;
    Ok(())
}

/// Returns the arguments of ctl that a health summary names, if they start with `prefix`.
/// Each comes with the id of the peer that it concerns.
pub(super) fn named_commands<'a>(summary: &'a Value, prefix: &str) -> Vec<(&'a str, &'a str)> {
    let mut commands = Vec::new();
    for problem in summary["problems"].as_array().into_iter().flatten() {
        let command = problem["command"].as_str().unwrap();
        let arguments = command.trim_start_matches("ipfs-cluster-ctl ");
        if arguments.starts_with(prefix) {
            commands.push((arguments, problem["peer"].as_str().unwrap_or_default()));
        }
    }
    commands
}

/// Brings back the MFS files that a machine has lost with its disk, if the summary asks for that.
pub(super) async fn restore_mfs_if_asked(cluster: &Cluster, summary: &Value) {
    for (arguments, peer) in named_commands(summary, RESTORE_MFS) {
        for machine in cluster.machines().iter().filter(|it| it.id == peer) {
            let result = output(&mut machine.ctl(cluster.work_dir(), arguments)).await;
            cluster.journal.count(RESTORE_MFS, &result);
        }
    }
}

/// Ends all drains and moves.
pub(super) async fn cancel_moves(cluster: &Cluster) -> Result<(), String> {
    let cancel = async || {
        for via in cluster.machines() {
            if via.build() == Build::Go {
                continue;
            }
            for drain in drains(&via).await? {
                let id = drain["id"].as_str().unwrap();
                documents(via.rest("DELETE", &format!("/peers/{id}/drain"))).await?;
            }
        }
        cluster.ctl("moves cancel").await.map(drop)
    };
    cluster.retry("all moves are cancelled", cancel).await
}

/// Makes a last archive run, erases every machine, and restores the archive into a new cluster.
pub(super) async fn rebuild_from_archive(cluster: &Cluster) -> Result<(), String> {
    insist(cluster, &format!("archive create {ARCHIVE}")).await?;
    cluster.ctl(&format!("archive verify {ARCHIVE}")).await?;
    for machine in cluster.machines() {
        cluster.erase(&machine).await;
    }

    cluster.form(&vec![Software::tested(None); 2]).await?;
    let report = insist(
        cluster,
        &format!("archive restore --allow-public {ARCHIVE}"),
    )
    .await?;
    cluster.journal.note(report);
    Ok(())
}

/// Repeats a command of ctl until it succeeds.
async fn insist(cluster: &Cluster, command: &str) -> Result<String, String> {
    let attempt = async || {
        let result = cluster.ctl(command).await;
        cluster.journal.count("operator's command", &result);
        result
    };
    cluster
        .retry("the operator's command succeeds", attempt)
        .await
}

async fn check_drain(cluster: &Cluster, machine: &Machine, max_left: u64) -> Result<(), String> {
    let drains = drains(&cluster.first()).await?;
    let drain = drains.iter().find(|drain| drain["id"] == *machine.id);
    let drain = drain.ok_or("the drain is not listed")?;
    match drain["left"].as_u64() {
        Some(n_left) if n_left <= max_left => Ok(()),
        _ => Err(drain.to_string()),
    }
}

async fn drains(via: &Machine) -> Result<Vec<Value>, String> {
    let list = last_document(via.rest("GET", "/peers/drained")).await?;
    Ok(serde_json::from_value(list).unwrap())
}
