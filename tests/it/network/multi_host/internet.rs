//! Simulates the public IPFS network: public hosts, homes, DHT servers and relays.
//!
//! ```text
//! public hosts ---------+
//! homes -- NAT routers -+- backbone router (delay, dead addresses)
//! crowd of DHT servers -+
//! ```
//!
//! The backbone router has no default route, so no packet leaves the lab. The addresses look
//! public, because Go does not dial the ranges for documentation. Each machine has a prefix of its
//! own, because a DHT routing table admits only a few servers from each.

pub(super) mod crowd;
pub(super) mod daemon;
pub(super) mod home;
pub(super) mod meter;
mod simulator;
#[cfg(target_os = "linux")]
pub(super) mod upnp;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use cluster_compat::testing::skip;
use serde_json::json;
use tempfile::TempDir;
use test_support::hosts::{Host, Lab};
use test_support::kubo;

use self::daemon::{Daemon, Program};
use self::simulator::Simulator;

const BRIDGE: &str = "backbone";
const LOCAL_BRIDGE: &str = "lan";

/// The addresses of the backbone router.
const GATEWAY_V4: &str = "11.0.0.1";
const GATEWAY_V6: &str = "2e11::1";

/// Makes a machine a router.
const FORWARD: &str = "echo 1 > /proc/sys/net/ipv4/ip_forward && \
    echo 1 > /proc/sys/net/ipv6/conf/all/forwarding";

/// A simulated public network. If the test fails, the logs of its daemons are kept.
pub(super) struct Internet {
    lab: Lab,
    backbone: Host,
    delay: Option<Simulator>,
    next_prefix: AtomicU8,
    /// The bootstrap addresses of the daemons that are created from now on.
    bootstrap: Vec<String>,
    logs: TempDir,
}

impl Internet {
    /// Creates an empty network without delay. Like the other functions that return an `Option`,
    /// it records the test as skipped if this machine lacks something.
    pub(super) fn new() -> Option<Self> {
        let lab = Lab::new()?;
        if !Path::new("/proc/sys/net/ipv6").exists() {
            skip("the kernel has no IPv6");
            return None;
        }

        lab.bridge(BRIDGE);
        lab.bridge(LOCAL_BRIDGE);
        let backbone = lab.host(BRIDGE, &format!("{GATEWAY_V4}/8"));
        backbone.run(FORWARD);
        backbone.run(&format!("ip address add {GATEWAY_V6}/16 dev eth0 nodad"));

        Some(Self {
            lab,
            backbone,
            delay: None,
            next_prefix: AtomicU8::new(1),
            bootstrap: Vec::new(),
            logs: TempDir::with_prefix("internet-logs-").unwrap(),
        })
    }

    /// Creates a network for a test that needs `KUBO_BIN`.
    pub(super) fn with_kubo() -> Option<Self> {
        kubo::program()?;
        Self::new()
    }

    /// Creates a network for a test that also needs `KUBO_TESTS=all`.
    pub(super) fn on_request() -> Option<Self> {
        kubo::program_on_request()?;
        Self::new()
    }

    /// Delays every packet between two machines. Hole punching needs that, or one side's packet
    /// arrives before the other side has sent its own.
    pub(super) async fn add_delay(&mut self, one_way: Duration) -> Option<()> {
        if let Err(cause) = fs::File::open("/dev/net/tun") {
            skip(format_args!("the delay needs /dev/net/tun ({cause})"));
            return None;
        }

        let flags = [format!("-by={}ms", one_way.as_millis())];
        self.delay = Some(Simulator::start(self, &self.backbone, "delay", &flags).await?);

        // A packet that returns from the device would fail the check of its reverse path.
        self.backbone.run(
            "for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $filter; done && \
             ip link set dev delay txqueuelen 10000 up",
        );
        for ip in ["ip -4", "ip -6"] {
            self.backbone.run(&format!(
                "{ip} route add default dev delay table 100 && {ip} rule add iif eth0 lookup 100"
            ));
        }
        Some(())
    }

    /// Creates a host with a public IPv4 address.
    pub(super) fn public_host(&self) -> Host {
        let ip = self.new_ipv4();
        let host = self.lab.host(BRIDGE, &format!("{ip}/32"));
        host.run(&set_ipv4(&ip));
        host
    }

    /// Creates the host 192.168.1.`n`, in a local network that has no link to the backbone.
    pub(super) fn local_host(&self, n: u8) -> Host {
        let host = self.lab.host(LOCAL_BRIDGE, &format!("192.168.1.{n}/24"));
        host.run("ip route add default dev eth0");
        host
    }

    /// Creates a host with a public address of each IP version.
    pub(super) fn dual_stack_host(&self) -> Host {
        let host = self.public_host();
        host.run(&add_ipv6(&self.new_ipv6()));
        host
    }

    /// Creates a host that has only a public IPv6 address.
    pub(super) fn ipv6_host(&self) -> Host {
        let host = self.dual_stack_host();
        host.run("ip -4 address flush dev eth0");
        host
    }

    /// Starts Kubo as a DHT server on a new host.
    pub(super) async fn dht_server(&self, name: &str) -> Daemon {
        Daemon::init(self, Program::Kubo, name, &self.public_host())
            .with("Routing.Type", "dhtserver")
            .with("Internal.Libp2pForceReachability", "public")
            .with("Swarm.RelayService.Enabled", false)
            .started()
            .await
    }

    /// Starts Kubo as a relay. It stays out of the DHT, so nobody is connected to it by chance.
    pub(super) async fn relay(&self) -> Daemon {
        Daemon::init(self, Program::Kubo, "relay", &self.dual_stack_host())
            .with("Routing.Type", "none")
            .with("Bootstrap", json!([]))
            .with("Internal.Libp2pForceReachability", "public")
            .with("Swarm.RelayService.MaxCircuits", 256)
            .with("Swarm.ResourceMgr.Enabled", false)
            .started()
            .await
    }

    /// Makes a DNS name resolve to a host, in place of any earlier name.
    pub(super) fn set_name(&self, name: &str, host: &Host) {
        self.lab.set_names(&[(name, host.ip())]);
    }

    pub(super) fn log_dir(&self) -> &Path {
        self.logs.path()
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.log_dir().join(format!("{name}.log"))
    }

    fn new_prefix(&self) -> u8 {
        self.next_prefix.fetch_add(1, Ordering::Relaxed)
    }

    fn new_ipv4(&self) -> String {
        format!("11.{}.0.1", self.new_prefix())
    }

    fn new_ipv6(&self) -> String {
        format!("2e11:{}::1", self.new_prefix())
    }
}

impl Drop for Internet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.logs.disable_cleanup(true);
            println!("The logs are in {}.", self.log_dir().display());
        }
    }
}

/// Returns a script that replaces the IPv4 address of a machine at the backbone.
fn set_ipv4(ip: &str) -> String {
    format!(
        "ip -4 address flush dev eth0 && ip address add {ip}/32 dev eth0 && \
         ip route replace default via {GATEWAY_V4} dev eth0 onlink"
    )
}

/// Returns a script that gives a machine at the backbone an IPv6 address.
fn add_ipv6(ip: &str) -> String {
    format!(
        "ip address add {ip}/128 dev eth0 nodad && \
         ip -6 route add default via {GATEWAY_V6} dev eth0 onlink"
    )
}
