//! Health is `healthy` without a fault, and never while a fault leaves content with one copy.

use serde_json::Value;

use super::kept::pin_with_one_copy;
use crate::chaos::judge::describe;
use crate::chaos::machine::Machine;
use crate::chaos::plan::Consensus;
use crate::chaos::requests::last_document;
use crate::chaos::year::calendar::Failure;
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::founding::check_metrics;
use crate::chaos::year::time::STEP;
use crate::chaos::year::world::World;

/// After this many days, a member whose content has been repaired no longer degrades the others.
const DAYS_UNTIL_LONG_GONE: u32 = 8;

pub(in crate::chaos::year) async fn summary(machine: &Machine) -> Result<Value, String> {
    last_document(machine.rest("GET", "/health/summary")).await
}

/// Waits until the working machines know each other again, after a night or a restart. Without a
/// fault, each must then say `healthy`.
pub(in crate::chaos::year) async fn wait_for_health(world: &World) {
    let check = async || {
        check_metrics(&world.working()).await?;
        if world.fault().is_some() {
            return Ok(());
        }

        for machine in world.machines() {
            expect_healthy(world, &machine, Finding::UnhealthyWithoutFault).await?;
        }
        Ok(())
    };
    world.expect(check).await;
}

/// Checks what the machines say during a fault.
pub(super) async fn check_truth(world: &World) {
    let Some(fault) = world.fault() else { return };
    if fault.victim_has_replicas() {
        return;
    }

    if fault.incident.failure == Failure::CutOff {
        let check = async || {
            let summary = settled_summary(world, &fault.victim).await?;
            if summary["state"] != "healthy" {
                return Ok(());
            }
            let text = format!("{}: {}", fault.victim.name, describe(&summary));
            Err(Finding::HealthyInMinority.because(text))
        };
        world.expect(check).await;
    }

    // Repair only adds copies, so a pin that lacks one now has also lacked it before.
    let via = world.any_working();
    let check = async || {
        if settled_summary(world, &via).await?["state"] != "healthy" {
            return Ok(());
        }
        let Some(cid) = pin_with_one_copy(world).await? else {
            return Ok(());
        };
        let fact = format!("has one copy, but {} is healthy", via.name);
        Err(world.violation_about(Finding::HealthyWithOneCopy, &cid, &fact))
    };
    world.expect(check).await;

    let is_away = matches!(
        fault.incident.failure,
        Failure::CutOff | Failure::Crash | Failure::Destroyed
    );
    let is_long_gone = is_away && world.day() >= fault.incident.first_day + DAYS_UNTIL_LONG_GONE;

    // A Raft member counts in the quorum until it is removed.
    if is_long_gone && world.plan.consensus == Consensus::Crdt {
        let check = async || expect_healthy(world, &via, Finding::UnhealthyAfterRepair).await;
        world.expect(check).await;
    }
}

async fn expect_healthy(
    world: &World,
    machine: &Machine,
    finding: Finding,
) -> Result<(), Violation> {
    let summary = summary(machine).await?;
    if summary["state"] == "healthy" {
        return Ok(());
    }

    let problems = summary["problems"].as_array().cloned().unwrap_or_default();
    let mut complaints = problems.iter().filter(|it| it["severity"] != "info");
    let is_about_stranger = summary["state"] == "degraded"
        && complaints.all(|problem| world.names_stranger(&problem.to_string()));

    let text = format!("{}: {}", machine.name, describe(&summary));
    if is_about_stranger {
        return Err(Finding::StrangerCountsAsMember.because(text));
    }
    Err(finding.because(text))
}

/// The first summary after a night can be `unknown`, which would hide what the machine then says.
async fn settled_summary(world: &World, machine: &Machine) -> Result<Value, String> {
    let first = summary(machine).await?;
    if first["state"] != "unknown" {
        return Ok(first);
    }

    world.pass(STEP).await;
    summary(machine).await
}
