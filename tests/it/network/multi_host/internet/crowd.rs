//! Adds hundreds of DHT servers to the simulated network. They also offer AutoNAT and relaying.

use std::time::Duration;

use super::daemon::unix_client;
use super::simulator::Simulator;
use super::{Internet, add_ipv6};

/// The lifetime of a relay reservation, which is an hour in Kubo. It cannot be much shorter,
/// because Go clients check their reservations once a minute.
pub(crate) const RESERVATION_LIFETIME: Duration = Duration::from_secs(120);

/// The servers, which all run in one process.
pub(crate) struct Crowd {
    _simulator: Simulator,
    client: reqwest::Client,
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

        let socket = internet.lab.dir().join("crowd-socket");
        let flags = [
            format!("-live={n_live}"),
            format!("-dead={n_dead}"),
            format!("-reservation={}s", RESERVATION_LIFETIME.as_secs()),
            format!("-socket={}", socket.display()),
        ];
        let simulator = Simulator::start(internet, &host, "crowd", &flags).await?;
        internet.bootstrap.clone_from(&simulator.output);

        Some(Self {
            _simulator: simulator,
            client: unix_client(&socket),
        })
    }

    /// Waits, without a timeout, until five of the ten closest live servers have a provider record.
    pub(crate) async fn wait_until_announced(&self, cid: &str) {
        let request = self.client.get(format!("http://crowd/announced/{cid}"));
        request.send().await.unwrap().error_for_status().unwrap();
    }
}
