//! Lets a machine join and leave, to count what a new member has to fetch.

use rustix::process::Signal;

use crate::chaos::judge::read_pinset;
use crate::chaos::machine::Machine;
use crate::chaos::requests::output;
use crate::chaos::resources::number_after;
use crate::chaos::year::world::World;
use crate::chaos::year::{founding, judge};

/// Counts what arrives on the connections between peers. Content has another port.
const COUNT_BYTES: &str = "nft 'add table ip tally; add chain ip tally peers; \
    add rule ip tally peers counter accept; \
    add chain ip tally in { type filter hook input priority 0; }; \
    add rule ip tally in tcp sport 9096 jump peers; \
    add rule ip tally in tcp dport 9096 jump peers'";

pub(super) async fn kib_to_join(world: &World) -> Result<u64, String> {
    let machine = founding::install_tested(world).await?;
    machine.host.run(COUNT_BYTES);
    let machine = founding::admit(world, machine).await?;

    let first = world.first();
    let has_pinset = async || {
        let expected = read_pinset(&first).await?;
        let found = read_pinset(&machine).await?;
        if !found.keys().eq(expected.keys()) {
            return Err(format!("it has {} of {}", found.len(), expected.len()));
        }
        Ok(())
    };
    world
        .insist("a new member gets the pins", has_pinset)
        .await?;
    let n_bytes = read_counter(&machine).await?;

    leave(world, &machine).await?;
    Ok(n_bytes / 1024)
}

async fn read_counter(machine: &Machine) -> Result<u64, String> {
    let mut list = machine.command("/bin/sh");
    let counter = output(list.args(["-c", "nft list chain ip tally peers"])).await?;
    Ok(number_after("bytes", &counter).unwrap() as u64)
}

/// Retires the machine as the manual says.
async fn leave(world: &World, machine: &Machine) -> Result<(), String> {
    let first = world.first();
    for command in ["peers drain", "peers safe-to-stop", "peers rm"] {
        if command == "peers rm" {
            machine.peer.stop(Signal::TERM).await;
            machine.kill().await;
            world.machines.borrow_mut().retain(|it| it.id != machine.id);
            world.pass(judge::TIME_TO_NOTICE).await;
        }

        let command = format!("{command} {}", machine.id);
        let attempt = async || world.while_time_passes(world.ctl(&first, &command)).await;
        world.insist("the new member leaves", attempt).await?;
    }

    judge::wait_for_health(world).await;
    Ok(())
}
