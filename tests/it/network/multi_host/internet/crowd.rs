//! Adds hundreds of DHT servers to the simulated network. They have DNS names, and also offer
//! Bitswap, AutoNAT and relaying.

use std::time::Duration;

use super::simulator::Simulator;
use super::{Internet, add_ipv6};

/// The lifetime of a relay reservation, which is an hour in Kubo. It cannot be much shorter,
/// because Go clients check their reservations once a minute.
pub(crate) const RESERVATION_LIFETIME: Duration = Duration::from_secs(120);

/// The servers, which all run in one process.
pub(crate) struct Crowd {
    simulator: Simulator,
}

/// How a server provides a DAG.
#[derive(Clone, Copy)]
pub(crate) enum Provider {
    Fast,
    /// It sends one leaf every two seconds.
    Slow,
    RootOnly,
}

impl Crowd {
    /// Starts the servers, and makes later daemons bootstrap from them. A dead server is listed in
    /// routing tables, but packets to it are dropped.
    pub(crate) async fn start(internet: &mut Internet, n_live: u32, n_dead: u32) -> Option<Self> {
        let host = internet.public_host();
        let ipv4 = host.ip();
        let ipv6 = internet.new_ipv6();
        host.run(&add_ipv6(&ipv6));

        // The ranges are those of tests/interop/internet/crowd.go.
        host.run(
            "ip route add local 14.0.0.0/8 dev lo && ip route add local 2a02::/16 dev lo && \
             echo 1 > /proc/sys/net/ipv6/ip_nonlocal_bind",
        );
        internet.backbone.run(&format!(
            "ip route add 14.0.0.0/8 via {ipv4} && ip route add 2a02::/16 via {ipv6} && \
             ip route add blackhole 15.0.0.0/8 && ip route add blackhole 2a03::/16"
        ));

        internet.lab.set_resolv_conf("nameserver 14.255.255.53\n");

        let flags = [
            format!("-live={n_live}"),
            format!("-dead={n_dead}"),
            format!("-reservation={}s", RESERVATION_LIFETIME.as_secs()),
        ];
        let simulator = Simulator::start(internet, &host, "crowd", &flags).await?;
        internet.bootstrap.clone_from(&simulator.output);

        Some(Self { simulator })
    }

    /// Waits, without a timeout, until five of the ten closest live servers have a provider record.
    pub(crate) async fn wait_until_announced(&self, cid: &str) {
        self.simulator.post(&format!("announced/{cid}")).await;
    }

    /// Has the next server provide a new DAG with leaves of 16 KiB, and returns its root.
    pub(crate) async fn provide(&self, provider: Provider, n_leaves: u32) -> String {
        let kind = match provider {
            Provider::Fast => "fast",
            Provider::Slow => "slow",
            Provider::RootOnly => "root-only",
        };
        self.simulator
            .post(&format!("provide/{kind}/{n_leaves}"))
            .await
    }

    /// Returns the number of Bitswap messages that a peer has sent since the last call.
    pub(crate) async fn take_message_count(&self, peer: &str) -> u64 {
        let count = self.simulator.post(&format!("take/{peer}")).await;
        count.parse().unwrap()
    }
}
