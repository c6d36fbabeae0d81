//! How machines become members, and how they get the tested build, as the manual describes it.

use std::fs;
use std::rc::Rc;

use rustix::process::Signal;
use test_support::SECRET;
use tokio::time::{Duration, sleep};

use super::growth::database::compaction_settings;
use super::jobs;
use super::plan::Origin;
use super::world::World;
use crate::chaos::machine::Machine;
use crate::chaos::machine::configuration::{NODE_TOKEN, initialize_kubo, read_id};
use crate::chaos::plan::{Build, Software};
use crate::chaos::requests::{fetch, output};

const N_FOUNDERS: usize = 3;

/// The secret of another cluster in the same network.
const STRANGERS_SECRET: &str = "5555555555555555555555555555555555555555555555555555555555555555";

pub(super) async fn found(world: &World) -> Result<(), String> {
    for _ in 0..N_FOUNDERS {
        let machine = install(world, world.plan.first_software.clone()).await?;
        admit(world, machine).await?;
    }
    if world.plan.origin == Origin::Go {
        meet_stranger(world).await?;
    }
    Ok(())
}

/// Adds a machine with the tested build.
pub(super) async fn join(world: &World) -> Result<Rc<Machine>, String> {
    admit(world, install_tested(world).await?).await
}

/// Starts the loner with `up` and these flags.
pub(super) async fn start_loner(world: &World, flags: &[&str]) -> Result<Rc<Machine>, String> {
    let mut machine = world.buy_machine(tested_software(world)).await;
    set_addresses(&mut machine);
    machine.arguments = vec!["up".into()];
    machine
        .arguments
        .extend(flags.iter().map(ToString::to_string));

    machine.supervise();
    wait_until_ready(world, &machine).await?;

    let machine = Rc::new(machine);
    world.loner.replace(Some(Rc::clone(&machine)));
    Ok(machine)
}

/// Swaps or upgrades one peer after the other.
pub(super) async fn replace_old_programs(world: &World) -> Result<(), String> {
    for machine in world.machines() {
        if machine.build() == Build::Tested {
            continue;
        }

        world.note(format_args!("{} gets the tested build", machine.name));
        machine.peer.stop(Signal::TERM).await;
        let software = tested_software(world);

        // The manual's page on upgrades asks for this, because `up` did not always set it.
        if world.plan.has_settings_of_up() {
            let mut set = machine.command(&software.service);
            set.args(["config", "set", "pin_tracker.writes.acknowledgement"]);
            output(set.arg("two_machines")).await?;
        }

        machine.software.replace(software);
        machine.resume();
        wait_until_ready(world, &machine).await?;
    }
    Ok(())
}

/// Prepares a machine with the tested build, but does not start it.
pub(super) async fn install_tested(world: &World) -> Result<Machine, String> {
    install(world, tested_software(world)).await
}

/// Starts a prepared machine, and waits until all working members can allocate pins to it.
pub(super) async fn admit(world: &World, mut machine: Machine) -> Result<Rc<Machine>, String> {
    machine.supervise();
    wait_until_ready(world, &machine).await?;
    machine.id = read_id(&machine);
    world.note(format_args!("{} joins as {}", machine.name, machine.id));

    let machine = Rc::new(machine);
    world.machines.borrow_mut().push(Rc::clone(&machine));
    let are_acquainted = async || check_metrics(&world.working()).await;
    world.insist("the members meet", are_acquainted).await?;
    Ok(machine)
}

/// Takes only short steps, because a peer that is starting has short deadlines.
pub(super) async fn wait_until_ready(world: &World, machine: &Machine) -> Result<(), String> {
    let is_ready = async {
        let target = match machine.build() {
            Build::Go => "/allocations",
            Build::Released | Build::Tested => "/health/ready",
        };
        while fetch(machine.rest("GET", target)).await.is_err() {
            machine.supervise();
            sleep(Duration::from_millis(20)).await;
            world.step_with(machine, Duration::from_millis(200)).await;
        }
    };

    let result = tokio::time::timeout(Duration::from_secs(120), is_ready).await;
    result.map_err(|_elapsed| format!("day {}: {} does not start", world.day(), machine.name))
}

/// Fails unless each machine has the current metrics of all.
pub(super) async fn check_metrics(machines: &[Rc<Machine>]) -> Result<(), String> {
    for via in machines {
        for metric in ["ping", "freespace", "tag:group"] {
            let metrics = fetch(via.rest("GET", &format!("/monitor/metrics/{metric}"))).await?;
            let metrics = String::from_utf8_lossy(&metrics);
            if let Some(other) = machines.iter().find(|it| !metrics.contains(&it.id)) {
                return Err(format!("{} lacks {metric} of {}", via.name, other.name));
            }
        }
    }
    Ok(())
}

fn tested_software(world: &World) -> Software {
    Software::tested(world.plan.first_software.kubo.clone())
}

async fn install(world: &World, software: Software) -> Result<Machine, String> {
    let mut machine = world.buy_machine(software).await;
    set_addresses(&mut machine);
    machine.environment.extend(compaction_settings());

    let first = world.machines().first().cloned();
    if first.is_none() {
        let settings = jobs::settings_of_first_machine(&machine);
        machine.environment.extend(settings);
    }

    match world.plan.origin {
        Origin::Up => prepare_up(world, &mut machine, first.as_deref()).await?,
        Origin::Go => prepare_daemon(&mut machine, SECRET, first.as_deref()).await?,
    }
    Ok(machine)
}

async fn prepare_up(
    world: &World,
    machine: &mut Machine,
    first: Option<&Machine>,
) -> Result<(), String> {
    let Some(first) = first else {
        let consensus = world.plan.consensus.name();
        machine.arguments = vec!["up".into(), "--consensus".into(), consensus.into()];
        return Ok(());
    };

    let service = first.software.borrow().service.clone();
    let command = output(first.command(service).arg("invite")).await?;
    let invitation = command.split(' ').next_back().unwrap();
    machine.arguments = vec!["up".into(), "--join".into(), invitation.into()];
    Ok(())
}

async fn prepare_daemon(
    machine: &mut Machine,
    secret: &str,
    first: Option<&Machine>,
) -> Result<(), String> {
    let software = machine.software.borrow().clone();
    if let Some(kubo) = &software.kubo {
        initialize_kubo(machine, kubo).await;
    }

    machine.environment.push(("CLUSTER_SECRET", secret.into()));
    output(machine.command(&software.service).arg("init")).await?;

    machine.arguments = vec!["daemon".into()];
    if let Some(first) = first {
        machine.arguments.push("--bootstrap".into());
        machine.arguments.push(first.address());
    }
    Ok(())
}

/// Runs a Go peer of another cluster for a while. Go's mDNS adds it to the members' peerstores.
async fn meet_stranger(world: &World) -> Result<(), String> {
    let mut stranger = world.buy_machine(world.plan.first_software.clone()).await;
    set_addresses(&mut stranger);
    prepare_daemon(&mut stranger, STRANGERS_SECRET, None).await?;
    stranger.supervise();
    wait_until_ready(world, &stranger).await?;

    // A Go peer writes its peerstore when it stops.
    let id = read_id(&stranger);
    let first = world.first();
    let is_saved = async || {
        sleep(Duration::from_secs(1)).await;
        first.peer.stop(Signal::TERM).await;
        first.resume();
        wait_until_ready(world, &first).await?;

        let peerstore = fs::read_to_string(first.disk.outside_path("peer/peerstore")).unwrap();
        if !peerstore.contains(&id) {
            return Err(format!("the peerstore is {peerstore:?}"));
        }
        Ok(())
    };
    world.insist("Go saves the stranger", is_saved).await?;

    stranger.kill().await;
    world.stranger.replace(Some(id));
    Ok(())
}

/// Gives the peer its name, and keeps the traffic of the peers apart from that of the clients.
fn set_addresses(machine: &mut Machine) {
    let ip = machine.host.ip();
    let api = |port: u16| format!("/ip4/{}/tcp/{port}", machine.api_ip);
    let mut variables = vec![
        ("HOME", machine.disk.path("").display().to_string()),
        ("CLUSTER_PEERNAME", machine.name.clone()),
        ("CLUSTER_LISTENMULTIADDRESS", format!("/ip4/{ip}/tcp/9096")),
        ("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", api(9094)),
        ("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS", api(9095)),
        ("CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS", api(9097)),
    ];

    if machine.has_kubo() {
        variables.extend([
            ("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", api(5001)),
            ("CLUSTER_IPFSPROXY_NODEMULTIADDRESS", api(5001)),
        ]);
    } else {
        let swarm = format!("/ip4/{ip}/tcp/4001,/ip4/{ip}/udp/4001/quic-v1");
        variables.extend([
            ("CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS", swarm),
            ("CLUSTER_EMBEDDED_APILISTENMULTIADDRESS", api(5001)),
            ("CLUSTER_EMBEDDED_APITOKEN", NODE_TOKEN.into()),
            ("CLUSTER_EMBEDDED_BOOTSTRAP", String::new()),
        ]);
    }
    machine.environment = variables;
}
