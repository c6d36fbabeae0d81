//! The manual's nightly commands. They are silent without a fault, and not on a cut-off machine.

use std::process::{Output, Stdio};

use tokio::time::timeout;

use crate::chaos::machine::Machine;
use crate::chaos::year::calendar::Failure;
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::world::{REQUEST_TIMEOUT, World};

/// The archive's directory, as an argument of ctl.
pub(in crate::chaos::year) const ARCHIVE: &str = "./archive";

/// The archive of a machine that is cut off.
const OFFSITE_ARCHIVE: &str = "./offsite";

/// Such a run is slow, so it is made only every few days, and on the last day of the fault.
const DAYS_PER_OFFSITE_RUN: u32 = 4;

pub(super) async fn run(world: &World) {
    let via = world.any_working();
    let archive = format!("archive create {ARCHIVE}");

    // The first run says that it begins an archive.
    let is_first_run = !world.work_dir().join(ARCHIVE).exists();
    if world.fault().is_some() || is_first_run {
        let result = world.while_time_passes(world.ctl(&via, &archive)).await;
        world.journal.count("archive that may warn", &result);
    } else {
        for command in ["health summary", "status --filter error", &archive] {
            let check = async || run_quietly(world, &via, command).await;
            if world.expect(check).await.is_some() {
                world.journal.count("quiet command", &Ok(()));
            }
        }
    }

    if let Some(fault) = world.fault()
        && fault.incident.failure == Failure::CutOff
        && (fault.incident.last_day - world.day()) % DAYS_PER_OFFSITE_RUN == 1
    {
        archive_while_cut_off(world, &fault.victim).await;
    }
}

/// Runs ctl, which must succeed and print nothing on standard error.
pub(in crate::chaos::year) async fn run_quietly(
    world: &World,
    via: &Machine,
    arguments: &str,
) -> Result<(), Violation> {
    let output = run_ctl(world, via, arguments).await?;
    if output.status.success() && output.stderr.is_empty() {
        return Ok(());
    }

    let complaint = format!(
        "ctl {arguments} on {}: {}: {} {}",
        via.name,
        output.status,
        String::from_utf8_lossy(&output.stderr),
        String::from_utf8_lossy(&output.stdout),
    );
    if world.names_stranger(&complaint) {
        return Err(Finding::StrangerCountsAsMember.because(complaint));
    }
    Err(Finding::CronIsNoisy.because(complaint))
}

/// The machine lacks the newer pins, so its archive must not pass for a complete one.
async fn archive_while_cut_off(world: &World, machine: &Machine) {
    let command = format!("archive create {OFFSITE_ARCHIVE}");
    let result = world.while_time_passes(world.ctl(machine, &command)).await;
    world.journal.count("archive of a cut-off machine", &result);

    if result.is_ok() {
        let detail = format!("the archive of {} exits with 0", machine.name);
        world.report(Finding::CutOffMachineDoesNotWarn.because(detail));
    }
}

async fn run_ctl(world: &World, via: &Machine, arguments: &str) -> Result<Output, String> {
    let mut command = via.ctl(world.work_dir(), arguments);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    match timeout(REQUEST_TIMEOUT, output).await {
        Ok(output) => Ok(output.unwrap()),
        Err(_elapsed) => Err(format!("ctl {arguments} on {} does not end", via.name)),
    }
}
