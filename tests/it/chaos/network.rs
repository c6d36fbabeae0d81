//! The two networks of a run: one for the peers and daemons, and one for the clients.

use std::rc::Rc;

use test_support::hosts::{Host, Lab};

use super::machine::Machine;

/// The address of the test process on the clients' network.
pub(super) const CLIENTS_IP: &str = "10.2.0.254";

/// At this rate, a copy of a gigabyte takes a minute and a half.
pub(super) const LINK_RATE: &str = "100mbit";

/// Creates the networks, and returns the clients' host.
pub(super) fn create(lab: &Lab) -> Host {
    lab.bridge("peers");
    lab.bridge("clients");
    lab.host("clients", &format!("{CLIENTS_IP}/24"))
}

/// Returns a host on both networks, and its address for clients.
pub(super) fn create_host(lab: &Lab, number: usize) -> (Host, String) {
    let host = lab.host("peers", &format!("10.1.0.{number}/24"));
    limit_link(&host, LINK_RATE);

    let api_ip = format!("10.2.0.{number}");
    host.add_interface("eth1", "clients", &format!("{api_ip}/24"));
    (host, api_ip)
}

/// Sets the rate at which a host sends to the other machines.
pub(super) fn limit_link(host: &Host, rate: &str) {
    host.run(&format!(
        "tc qdisc replace dev eth0 root tbf rate {rate} burst 256kb latency 50ms"
    ));
}

/// Drops all packets between `side` and the other machines.
pub(super) fn partition(side: &[Rc<Machine>], all: &[Rc<Machine>]) {
    let ips: Vec<&str> = side.iter().map(|machine| machine.host.ip()).collect();
    let ips = ips.join(", ");
    for machine in side {
        drop_packets(machine, &format!("ip saddr != {{ {ips} }}"));
    }
    for other in all {
        if side.iter().all(|machine| machine.id != other.id) {
            drop_packets(other, &format!("ip saddr {{ {ips} }}"));
        }
    }
}

pub(super) fn end_partition(all: &[Rc<Machine>]) {
    for machine in all {
        machine.host.run("nft flush ruleset");
    }
}

/// Drops packets as they arrive, so that their sender gets no error.
fn drop_packets(machine: &Machine, condition: &str) {
    machine.host.run(&format!(
        "nft 'add table ip cut; add chain ip cut in {{ type filter hook input priority 0; }}; \
         add rule ip cut in iifname eth0 {condition} drop'"
    ));
}
