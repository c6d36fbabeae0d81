//! Creates the configuration files of a machine.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use test_support::{SECRET, kubo};

use super::Machine;
use crate::chaos::jobs::SITE_NAME;
use crate::chaos::plan::{Build, Plan};
use crate::chaos::requests::output;

pub(in crate::chaos) const SITE_HOST: &str = "site.test";

/// An embedded node needs a token to serve its API to other hosts. Kubo ignores it.
pub(in crate::chaos) const NODE_TOKEN: &str = "token-of-the-embedded-node";

/// Initialises the peer and its Kubo.
pub(super) async fn initialize(machine: &Machine, plan: &Plan) {
    let software = machine.software.borrow().clone();
    if let Some(kubo) = &software.kubo {
        initialize_kubo(machine, kubo).await;
    }

    let mut init = machine.command(&software.service);
    init.args(["init", "--consensus", plan.consensus.name()]);
    if software.build == Build::Go {
        // With Pebble, Go's `state crdt mark-dirty` exits before its mark is written.
        init.args(["--datastore", "leveldb"]);
    }
    output(&mut init).await.unwrap();

    edit(&machine.disk.outside_path("peer/service.json"), |config| {
        configure_peer(machine, config);
        if !plan.has_default_timers {
            shorten_timers(config);
        }
    });

    let disk = fs::File::open(machine.disk.outside_path("")).unwrap();
    rustix::fs::syncfs(disk).unwrap();
}

pub(in crate::chaos) async fn initialize_kubo(machine: &Machine, kubo: &Path) {
    output(machine.command(kubo).arg("init")).await.unwrap();
    edit(&machine.disk.outside_path("kubo/config"), |config| {
        configure_kubo(machine, config);
    });

    // Kubo does not sync its new repository, and cannot start if an early fault loses that.
    machine.disk.sync().await;
}

/// Returns the id of a peer that has been initialised.
pub(in crate::chaos) fn read_id(machine: &Machine) -> String {
    let identity = read(&machine.disk.outside_path("peer/identity.json"));
    identity["id"].as_str().unwrap().to_owned()
}

fn configure_kubo(machine: &Machine, config: &mut Value) {
    kubo::isolate(config, machine.host.ip());
    config["Addresses"]["Swarm"] = swarm_addresses(machine);
    config["Addresses"]["API"] = api_address(machine, 5001);
    config["Addresses"]["Gateway"] = api_address(machine, 9098);

    // This is Kubo's default. It connects daemons that start together before they can use the link.
    config["Discovery"]["MDNS"]["Enabled"] = true.into();

    // `doctor` asks for this, because Kubo otherwise loses its newest blocks in a power cut.
    config["Datastore"]["Spec"]["mounts"][0]["sync"] = true.into();
}

fn configure_peer(machine: &Machine, config: &mut Value) {
    let cluster = &mut config["cluster"];
    cluster["peername"] = machine.name.as_str().into();
    cluster["secret"] = SECRET.into();
    cluster["listen_multiaddress"] = format!("/ip4/{}/tcp/9096", machine.host.ip()).into();
    cluster["mdns_interval"] = "0s".into();
    cluster["replication_factor_min"] = 2.into();
    cluster["replication_factor_max"] = 2.into();

    let api = &mut config["api"];
    api["restapi"]["http_listen_multiaddress"] = api_address(machine, 9094);
    api["ipfsproxy"]["listen_multiaddress"] = api_address(machine, 9095);
    api["pinsvcapi"]["http_listen_multiaddress"] = api_address(machine, 9097);

    // These are the choices of `up`.
    if machine.build() != Build::Go {
        config["cluster"]["disable_repinning"] = false.into();
        config["api"]["ipfsproxy"]["mode"] = "kubo".into();
        config["pin_tracker"]["writes"] = json!({ "acknowledgement": "two_machines" });
    }

    if machine.has_kubo() {
        config["api"]["ipfsproxy"]["node_multiaddress"] = api_address(machine, 5001);
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = api_address(machine, 5001);
    } else {
        configure_embedded_node(machine, &mut config["ipfs_connector"]);
    }
}

fn configure_embedded_node(machine: &Machine, connector: &mut Value) {
    let node = &mut connector["embedded"];
    node["swarm_listen_multiaddress"] = swarm_addresses(machine);
    node["api_listen_multiaddress"] = api_address(machine, 5001);
    node["api_token"] = NODE_TOKEN.into();
    node["gateway_listen_multiaddress"] = api_address(machine, 9098);
    node["bootstrap"] = json!([]);
    node["mdns"] = false.into();

    connector["names"] = json!({
        "hosts": { SITE_HOST: SITE_NAME },
        "listen_multiaddress": [api_address(machine, 9099)],
    });
}

fn shorten_timers(config: &mut Value) {
    let cluster = &mut config["cluster"];
    cluster["pubsub"]["heartbeat_interval"] = "500ms".into();
    cluster["monitor_ping_interval"] = "2s".into();
    cluster["repair"] = json!({ "grace_period": "2s" });
    cluster["pin_recover_interval"] = "2s".into();

    for informer in ["disk", "tags", "pinqueue"] {
        config["informer"][informer]["metric_ttl"] = "4s".into();
    }
    config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "3s".into();
    if let Some(crdt) = config["consensus"].get_mut("crdt") {
        crdt["rebroadcast_interval"] = "2s".into();
    }
}

fn api_address(machine: &Machine, port: u16) -> Value {
    format!("/ip4/{}/tcp/{port}", machine.api_ip).into()
}

fn swarm_addresses(machine: &Machine) -> Value {
    let ip = machine.host.ip();
    json!([
        format!("/ip4/{ip}/tcp/4001"),
        format!("/ip4/{ip}/udp/4001/quic-v1")
    ])
}

fn read(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

fn edit(path: &Path, change: impl FnOnce(&mut Value)) {
    let mut config = read(path);
    change(&mut config);
    fs::write(path, config.to_string()).unwrap();
}
