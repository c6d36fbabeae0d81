//! Begins and ends the failures of the calendar.
//!
//! A failure strikes in the evening, right after its machine has acknowledged a last write.

use std::rc::Rc;

use cluster_compat::testing::chance::Chance;
use futures::future::join_all;
use rustix::process::Signal;

use super::calendar::{Calendar, Failure, Incident};
use super::jobs::Jobs;
use super::time::MINUTE;
use super::world::{Fault, World};
use super::{founding, judge, operator};
use crate::chaos::incidents::CLOCK_ERRORS;
use crate::chaos::machine::Machine;
use crate::chaos::network;

/// With an empty battery, a clock starts this many seconds off.
const ERROR_AT_BOOT: i64 = -365 * 86_400;

/// Ends the fault if its time is over, and prepares the failure of this evening.
pub(super) async fn begin_day(
    world: &World,
    calendar: &Calendar,
    jobs: &mut Jobs,
) -> Result<(), String> {
    if let Some(fault) = world.fault() {
        let incident = fault.incident;
        if incident.failure == Failure::Destroyed && world.day() == incident.first_day + 2 {
            founding::join(world).await?;
        }
        if world.day() == incident.last_day {
            end(world, &fault, jobs).await?;
        }
    }

    if let Some(incident) = calendar.incident_beginning_on(world.day())
        && incident.failure == Failure::RestoredDisk
    {
        victim_of(world, incident).disk.take_snapshot().await;
    }
    Ok(())
}

/// Begins the failure of this evening, if there is one.
pub(super) async fn end_day(
    world: &World,
    calendar: &Calendar,
    jobs: &mut Jobs,
) -> Result<(), String> {
    let Some(incident) = calendar.incident_beginning_on(world.day()) else {
        return Ok(());
    };
    let fault = Fault {
        incident,
        victim: victim_of(world, incident),
    };
    world.note(format_args!("== {incident:?} of {}", fault.victim.name));

    jobs.write_before_failure(world, &fault.victim).await;
    begin(world, &fault, jobs).await?;
    if fault.victim_responds() {
        jobs.work_on_victim(world, &fault.victim).await;
    }

    // That is enough for the others to notice the failure, and to repair it.
    world.pass(MINUTE * 5 / 2).await;
    if incident.last_day == incident.first_day {
        end(world, &fault, jobs).await?;
        judge::wait_for_health(world).await;
    }
    Ok(())
}

fn victim_of(world: &World, incident: Incident) -> Rc<Machine> {
    chance_of(world, incident).pick(&world.machines()[1..])
}

/// Returns random numbers that do not depend on the timing of the run.
fn chance_of(world: &World, incident: Incident) -> Chance {
    world.plan.chance(2 + u64::from(incident.first_day))
}

async fn begin(world: &World, fault: &Fault, jobs: &mut Jobs) -> Result<(), String> {
    let victim = &fault.victim;
    world.fault.replace(Some(fault.clone()));

    match fault.incident.failure {
        // Only the settings of `up` promise anything for that upload.
        Failure::CutOff if world.plan.has_settings_of_up() => {
            jobs.cut_off_during_upload(world, victim).await;
        }
        Failure::CutOff => {
            victim.halt();
            network::partition(std::slice::from_ref(victim), &world.machines());
            victim.resume();
        }
        Failure::Crash | Failure::RestoredDisk => victim.kill().await,
        Failure::Destroyed => {
            victim.halt();
            victim.host.unplug();
            victim.kill().await;
        }
        Failure::FailedDisk => victim.disk.fail().await,
        Failure::FullDisk => victim.disk.fill().await,
        Failure::WrongClock => {
            victim.kill_peer().await;
            set_clock_error(world, victim, ERROR_AT_BOOT);
            victim.resume();
            founding::wait_until_ready(world, victim).await?;

            jobs.work_on_victim(world, victim).await;
            let mut chance = chance_of(world, fault.incident);
            let error = chance.pick(&CLOCK_ERRORS) * chance.pick(&[1, -1]);
            set_clock_error(world, victim, error);
        }
        Failure::PowerCut => cut_power(world).await,
        Failure::DaemonCrash => victim.kubo.stop(Signal::KILL).await,
    }
    Ok(())
}

async fn end(world: &World, fault: &Fault, jobs: &mut Jobs) -> Result<(), String> {
    let victim = &fault.victim;
    match fault.incident.failure {
        Failure::CutOff => network::end_partition(&world.machines()),
        Failure::Crash | Failure::DaemonCrash | Failure::PowerCut => {}
        Failure::Destroyed => operator::remove_destroyed(world, victim).await?,
        Failure::FailedDisk => {
            victim.kill().await;
            victim.disk.remount().await;
        }
        Failure::FullDisk => {
            victim.disk.remove_filler().await;

            // Kubo's database refuses all writes after a failed one.
            victim.kubo.stop(Signal::KILL).await;
        }
        Failure::RestoredDisk => victim.disk.restore_snapshot().await,
        Failure::WrongClock => set_clock_error(world, victim, 0),
    }

    for machine in world.machines() {
        machine.resume();
        world.reader.distrust(&machine);
    }
    for machine in world.machines() {
        founding::wait_until_ready(world, &machine).await?;
    }

    world.fault.take();
    world.stranded.take();
    let kind = format!("failure: {:?}", fault.incident.failure);
    world.journal.count(&kind, &Ok(()));
    world.note("the failure has ended");

    jobs.recover(world, fault).await;
    Ok(())
}

fn set_clock_error(world: &World, machine: &Machine, seconds: i64) {
    world.note(format_args!("the clock is off by {seconds} s"));
    machine.clock.borrow().as_ref().unwrap().set_error(seconds);
}

async fn cut_power(world: &World) {
    world.starts_of_first.borrow_mut().push(world.day());
    let machines = world.machines();
    for machine in &machines {
        machine.halt();
    }

    join_all(machines.iter().map(async |machine| {
        machine.disk.fail().await;
        machine.kill().await;
        machine.disk.remount().await;
    }))
    .await;
}
