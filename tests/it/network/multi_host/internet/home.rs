//! Simulates a machine behind a home router, and the changes of its internet access.

use test_support::hosts::Host;

use super::{BRIDGE, FORWARD, Internet, add_ipv6, set_ipv4};

/// Replaces the router's rules. It drops an unsolicited packet before its connection is tracked.
/// Otherwise that connection would occupy the port, and no hole could be punched.
const RULES: &str = "flush ruleset; add table ip nat; add table inet filter; \
    add chain ip nat inbound { type nat hook prerouting priority -100; }; \
    add chain ip nat outbound { type nat hook postrouting priority 100; }; \
    add chain inet filter loss { type filter hook forward priority -1; }; \
    add chain inet filter to_router { type filter hook input priority 0; }; \
    add chain inet filter to_host { type filter hook forward priority 0; }; \
    add rule inet filter to_router iifname eth0 ct state new drop; \
    add rule inet filter to_host ct status dnat accept; \
    add rule inet filter to_host iifname eth0 ct state new drop";

/// Makes the router forget an idle UDP mapping after 20 s, which QUIC's keep-alives still prevent.
/// With Linux's two minutes, a transfer could use the hole that the previous one has punched.
const EXPIRE_MAPPINGS: &str = "for name in udp_timeout udp_timeout_stream; do \
    echo 20 >/proc/sys/net/netfilter/nf_conntrack_$name; done";

/// How a router chooses the public port of an outbound connection.
#[derive(Clone, Copy)]
pub(crate) enum Nat {
    /// It keeps the host's port, so hole punching works. This is a port-restricted cone NAT.
    Cone,
    /// It takes a random port for each destination.
    Symmetric,
}

/// A host and its router. At first, the host has no IPv6 address.
pub(crate) struct Home {
    pub(crate) host: Host,
    pub(crate) public_ip: String,
    ipv6_prefix: String,
}

impl Home {
    pub(crate) fn new(internet: &Internet, nat: Nat) -> Self {
        let public_ip = internet.new_ipv4();
        let host = internet
            .lab
            .host_behind_nat(BRIDGE, &format!("{public_ip}/32"), &[]);
        host.run_on_router(&set_ipv4(&public_ip));
        host.run_on_router(&format!("{FORWARD} && nft '{RULES}'"));
        host.run_on_router(EXPIRE_MAPPINGS);

        let router_ipv6 = internet.new_ipv6();
        let ipv6_prefix = format!("2e10:{}::", internet.new_prefix());
        host.run_on_router(&add_ipv6(&router_ipv6));
        host.run_on_router(&format!("ip address add {ipv6_prefix}1/64 dev eth1 nodad"));
        internet
            .backbone
            .run(&format!("ip route add {ipv6_prefix}/64 via {router_ipv6}"));

        let home = Self {
            host,
            public_ip,
            ipv6_prefix,
        };
        home.set_nat(nat);
        home
    }

    /// Gives the router a new IPv4 address and a kind of NAT. Open connections break without
    /// notice.
    pub(crate) fn renumber(&mut self, internet: &Internet, nat: Nat) {
        internet
            .backbone
            .run(&format!("ip route add blackhole {}", self.public_ip));

        self.set_nat(nat);
        self.public_ip = internet.new_ipv4();
        self.host.run_on_router(&set_ipv4(&self.public_ip));
    }

    /// Forwards these TCP and UDP ports to the host, and no others.
    pub(crate) fn forward_ports(&self, ports: &[u16]) {
        let ip = self.host.ip();
        let rules = ports.iter().map(|port| {
            format!("iifname eth0 meta l4proto {{ tcp, udp }} th dport {port} dnat to {ip}")
        });
        self.replace_rules("ip nat inbound", rules);
    }

    /// Drops this share of the packets in each direction.
    pub(crate) fn set_loss(&self, percent: u8) {
        let rule = format!("numgen random mod 100 < {percent} drop");
        self.replace_rules("inet filter loss", [rule]);
    }

    /// Gives the host a public IPv6 address. The router still drops unsolicited packets.
    pub(crate) fn enable_ipv6(&self) {
        let prefix = &self.ipv6_prefix;
        self.host.run(&format!(
            "ip address add {prefix}2/64 dev eth0 nodad && ip -6 route add default via {prefix}1"
        ));
    }

    pub(crate) fn disable_ipv6(&self) {
        self.host
            .run("ip -6 route delete default && ip -6 address flush dev eth0 scope global");
    }

    fn set_nat(&self, nat: Nat) {
        let rule = match nat {
            Nat::Cone => "oifname eth0 masquerade",
            Nat::Symmetric => "oifname eth0 masquerade fully-random",
        };
        self.replace_rules("ip nat outbound", [rule.to_owned()]);
    }

    fn replace_rules(&self, chain: &str, rules: impl IntoIterator<Item = String>) {
        let mut commands = format!("flush chain {chain}");
        for rule in rules {
            commands += &format!("; add rule {chain} {rule}");
        }
        self.host.run_on_router(&format!("nft '{commands}'"));
    }
}
