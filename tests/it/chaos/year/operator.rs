//! What the operator does: the routine of each week, and the commands that health names.

use rustix::process::Signal;

use super::findings::Finding;
use super::founding::wait_until_ready;
use super::growth::Growth;
use super::judge::{self, ARCHIVE, summary};
use super::time::MINUTE;
use super::world::World;
use crate::chaos::machine::Machine;
use crate::chaos::operator::{RESTORE_MFS, named_commands};

/// Lets the slow timers run, collects garbage, prunes the archive and reboots a machine.
pub(super) async fn keep_house(world: &World, growth: &mut Growth) -> Result<(), String> {
    // The search for expired pins runs every five minutes.
    world.pass(5 * MINUTE).await;

    collect_garbage(world).await;
    let prune = format!("archive prune --keep-within 7d {ARCHIVE}");
    let first = world.first();
    let prune = async || world.ctl(&first, &prune).await;
    world.perform(&first, prune).await;

    if world.fault().is_some() {
        return Ok(());
    }
    let machine = world.pick(&world.machines()[1..]);
    tokio::join!(
        machine.peer.stop(Signal::TERM),
        machine.kubo.stop(Signal::TERM)
    );

    // Kubo runs in real time, so the clocks would skip many times the duration of its start.
    machine.start_kubo_alone().await?;
    let started_at = world.now();
    machine.resume();
    wait_until_ready(world, &machine).await?;
    growth.note_start_time(world.now() - started_at);
    world.reader.distrust(&machine);
    world.journal.count("reboot", &Ok(()));

    judge::wait_for_health(world).await;
    Ok(())
}

/// Removes a destroyed machine, with the command that health names.
pub(super) async fn remove_destroyed(world: &World, dead: &Machine) -> Result<(), String> {
    let first = world.first();
    let find_remedy = async || {
        let summary = summary(&first).await?;
        let commands = named_commands(&summary, "peers rm");
        match commands.into_iter().find(|(_, peer)| *peer == dead.id) {
            Some((arguments, _)) => Ok(arguments.to_owned()),
            None => Err(Finding::HealthNamesNoRemedy.because(format!("{} is gone", dead.name))),
        }
    };
    let command = world.expect(find_remedy).await;
    let command = command.ok_or("nothing removes the destroyed machine")?;

    let remove = async || world.ctl(&first, &command).await;
    world.insist("the member is removed", remove).await?;
    world.journal.count("chore: peers rm", &Ok(()));
    world.machines.borrow_mut().retain(|it| it.id != dead.id);
    Ok(())
}

/// Brings back the MFS of a machine that has returned to a snapshot, if health asks for that.
pub(super) async fn restore_mfs_if_asked(world: &World, machine: &Machine) -> Result<(), String> {
    let summary = summary(machine).await?;
    for (arguments, _) in named_commands(&summary, RESTORE_MFS) {
        world.ctl(machine, arguments).await?;
        world.journal.count("chore: ipfs restore-mfs", &Ok(()));
    }
    Ok(())
}

/// During a fault, a collection may refuse to run, but it must lose nothing.
async fn collect_garbage(world: &World) {
    let first = world.first();
    if world.fault().is_some() {
        let result = world.while_time_passes(world.ctl(&first, "gc")).await;
        return world.journal.count("gc during a fault", &result);
    }

    let collect = async || judge::run_quietly(world, &first, "gc").await;
    if world.expect(collect).await.is_some() {
        world.journal.count("gc", &Ok(()));
    }
}
