//! Simulates several machines with Linux network namespaces: bridges, hosts, NAT routers and host
//! names.
//!
//! The bridges of a lab are in a namespace of their own, so no address has a route out of the lab,
//! and labs can run in parallel. Each namespace is held by a `cat` process that reads a pipe, and
//! so exits with the test process.

use std::ffi::OsStr;
use std::io::Read as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use cluster_compat::testing::skip;
use tempfile::TempDir;

/// Covers the resolver's files with those in the directory `$0`, and then replaces the shell with
/// the program.
const MOUNT_AND_EXEC: &str = r#"(PATH=/usr/bin:/bin; mount --bind "$0/hosts" /etc/hosts &&
    mount --bind "$0/resolv.conf" /etc/resolv.conf) && exec "$@""#;

/// Uses every kernel feature that a lab needs.
const PROBE: &str = "ip link add probe type bridge && ip link add left type veth peer name right && \
    nft 'add table ip probe; add chain ip probe out { type nat hook postrouting priority 100; }; \
    add rule ip probe out masquerade'";

/// A network namespace and the process that holds it.
struct Namespace(Child);

impl Namespace {
    fn new() -> Result<Self, String> {
        let holder = Command::new("unshare")
            .args(["--net", "sh", "-c", "ip link set lo up && echo && exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut namespace = Self(holder.map_err(|cause| format!("cannot run unshare: {cause}"))?);
        // Until the holder has printed its line, its process id may still stand for the machine's
        // own namespace.
        if namespace
            .0
            .stdout
            .take()
            .unwrap()
            .read_exact(&mut [0])
            .is_ok()
        {
            return Ok(namespace);
        }
        let mut message = String::new();
        namespace
            .0
            .stderr
            .take()
            .unwrap()
            .read_to_string(&mut message)
            .unwrap();
        Err(message)
    }

    fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A set of simulated networks and hosts. It exists until the lab and all of its hosts are dropped.
#[derive(Clone)]
pub struct Lab(Arc<Resources>);

struct Resources {
    dir: TempDir,
    /// The namespace that contains the bridges.
    switch: Namespace,
    hosts: Mutex<Vec<Namespace>>,
}

impl Lab {
    /// Creates an empty lab. If this machine cannot run one, records the current test as skipped
    /// and returns `None`.
    pub fn new() -> Option<Self> {
        let lab = Namespace::new().and_then(|switch| {
            let dir = tempfile::tempdir().unwrap();
            let lab = Self(Arc::new(Resources {
                dir,
                switch,
                hosts: Mutex::default(),
            }));
            lab.set_names(&[]);
            lab.set_resolv_conf("nameserver 127.0.0.1\n");
            // The probe needs a namespace of its own, because its NAT rule would apply to bridged
            // packets too.
            let probed = Namespace::new()?;
            lab.try_run(probed.pid(), PROBE)?;
            Ok(lab)
        });
        if let Err(cause) = &lab {
            let cause = cause.lines().next().unwrap_or_default();
            skip(format_args!(
                "network namespaces need root, util-linux, ip and nft ({cause})"
            ));
        }
        lab.ok()
    }

    /// Returns a temporary directory that all hosts share. The names `hosts` and `resolv.conf` are
    /// taken.
    pub fn dir(&self) -> &Path {
        self.0.dir.path()
    }

    /// Creates a network. Its name has at most 15 characters.
    pub fn bridge(&self, name: &str) {
        self.run(
            self.0.switch.pid(),
            &format!("ip link add name {name} up type bridge"),
        );
    }

    /// Creates a host on a bridge, with an address such as `10.1.0.1/24` and no default route.
    pub fn host(&self, bridge: &str, address: &str) -> Host {
        let namespace = Namespace::new().unwrap();
        let pid = namespace.pid();
        self.0.hosts.lock().unwrap().push(namespace);
        self.plug(pid, "eth0", bridge, address);
        Host {
            lab: self.clone(),
            pid,
            router_pid: None,
            ip: address.split('/').next().unwrap().to_owned(),
        }
    }

    /// Creates a host behind a NAT router of its own, which has the address `outer` on `bridge`.
    ///
    /// Every such host has the address 172.17.0.2, like the first container on a machine. The
    /// router forwards the TCP and UDP ports in `published`, and drops other inbound connections.
    /// It gives each outbound connection a random source port, so hole punching fails.
    pub fn host_behind_nat(&self, bridge: &str, outer: &str, published: &[u16]) -> Host {
        let router = self.host(bridge, outer);
        let inner_bridge = format!("nat{}", router.pid);
        self.bridge(&inner_bridge);
        self.plug(router.pid, "eth1", &inner_bridge, "172.17.0.1/24");
        let mut rules = "add table ip nat; \
            add chain ip nat inbound { type nat hook prerouting priority -100; }; \
            add chain ip nat outbound { type nat hook postrouting priority 100; }; \
            add chain ip nat firewall { type filter hook input priority 0; policy drop; }; \
            add rule ip nat outbound oifname eth0 masquerade random"
            .to_owned();
        for port in published {
            for protocol in ["tcp", "udp"] {
                rules += &format!(
                    "; add rule ip nat inbound iifname eth0 {protocol} dport {port} dnat to 172.17.0.2"
                );
            }
        }
        self.run(
            router.pid,
            &format!("echo 1 > /proc/sys/net/ipv4/ip_forward && nft '{rules}'"),
        );
        let host = self.host(&inner_bridge, "172.17.0.2/24");
        self.run(host.pid, "ip route add default via 172.17.0.1");
        Host {
            router_pid: Some(router.pid),
            ..host
        }
    }

    /// Replaces the `/etc/hosts` of all hosts with pairs of a name and an IP address. Running
    /// programs see the change.
    pub fn set_names(&self, names: &[(&str, &str)]) {
        let lines: Vec<String> = names
            .iter()
            .map(|(name, ip)| format!("{ip} {name}\n"))
            .collect();
        // The file is written in place, because a bind mount would keep showing a file that was
        // renamed over.
        std::fs::write(
            self.dir().join("hosts"),
            format!("127.0.0.1 localhost\n{}", lines.concat()),
        )
        .unwrap();
    }

    /// Replaces the `/etc/resolv.conf` of all hosts. At first it names a server on loopback that
    /// does not exist.
    pub fn set_resolv_conf(&self, text: &str) {
        std::fs::write(self.dir().join("resolv.conf"), text).unwrap();
    }

    /// Connects a new interface in the namespace of the process `pid` to a bridge.
    fn plug(&self, pid: u32, interface: &str, bridge: &str, address: &str) {
        let port = format!("{interface}-{pid}");
        let connect = format!(
            "ip link add name {port} type veth peer name {interface} netns {pid} && \
             ip link set {port} master {bridge} up"
        );
        self.run(self.0.switch.pid(), &connect);
        self.run(
            pid,
            &format!("ip address add {address} dev {interface} && ip link set {interface} up"),
        );
    }

    /// Builds a command that runs in the network namespace of the process `pid`.
    fn command(&self, pid: u32, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{pid}/ns/net"));
        command.args([
            "unshare",
            "--mount",
            "--propagation",
            "private",
            "/bin/sh",
            "-c",
            MOUNT_AND_EXEC,
        ]);
        command.arg(self.dir()).arg(program);
        command
    }

    fn try_run(&self, pid: u32, script: &str) -> Result<(), String> {
        let output = self.command(pid, "sh").args(["-c", script]).output();
        let output = output.map_err(|cause| format!("cannot run nsenter: {cause}"))?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    fn run(&self, pid: u32, script: &str) {
        self.try_run(pid, script)
            .unwrap_or_else(|cause| panic!("{script}: {cause}"));
    }
}

/// A simulated machine. It has its own network interfaces and ports, and shares the file system
/// with the test.
#[derive(Clone)]
pub struct Host {
    lab: Lab,
    /// The process that holds the host's namespace.
    pid: u32,
    /// The process that holds the namespace of its NAT router, if it has one.
    router_pid: Option<u32>,
    ip: String,
}

impl Host {
    /// Returns the host's first IP address.
    pub fn ip(&self) -> &str {
        &self.ip
    }

    /// Builds a command that runs `program` on this host, with the lab's `/etc/hosts` and
    /// `/etc/resolv.conf`.
    ///
    /// The child process becomes the program, so signals reach it. The caller must stop it.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        self.lab.command(self.pid, program)
    }

    /// Runs a shell script on this host, and panics if it fails.
    pub fn run(&self, script: &str) {
        self.lab.run(self.pid, script);
    }

    /// Like [`Host::run`], on the host's NAT router. There, `eth0` leads out and `eth1` to the
    /// host.
    pub fn run_on_router(&self, script: &str) {
        self.lab.run(self.router_pid.unwrap(), script);
    }

    /// Opens a TCP port of this host, for a server that runs in the test process.
    #[cfg(target_os = "linux")]
    pub fn listen(&self) -> std::net::TcpListener {
        // A socket stays in the namespace of the thread that has created it.
        self.enter(|| std::net::TcpListener::bind((self.ip(), 0)).unwrap())
    }

    /// Runs `work` on a thread that uses this host's network, as do its threads and child processes.
    #[cfg(target_os = "linux")]
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        use std::os::fd::AsFd as _;
        use std::thread;

        let namespace = std::fs::File::open(format!("/proc/{}/ns/net", self.pid)).unwrap();
        let work = || {
            rustix::thread::move_into_link_name_space(namespace.as_fd(), None).unwrap();
            work()
        };

        // The name of the thread says which test has failed or was skipped.
        let name = thread::current().name().unwrap_or_default().to_owned();
        let builder = thread::Builder::new().name(name);
        let result = thread::scope(|scope| builder.spawn_scoped(scope, work).unwrap().join());
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Connects the host to a further bridge.
    pub fn add_interface(&self, interface: &str, bridge: &str, address: &str) {
        self.lab.plug(self.pid, interface, bridge, address);
    }

    /// Gives the host another address, such as `10.1.0.2/24`.
    pub fn add_address(&self, address: &str) {
        self.lab
            .run(self.pid, &format!("ip address add {address} dev eth0"));
    }

    /// Replaces the public address of the host's NAT router, as an internet provider may do at any
    /// time.
    pub fn renumber_router(&self, outer: &str) {
        // Neighbours still have the old address in their ARP caches, and the forwarding rules would
        // accept it.
        let ip = outer.split('/').next().unwrap();
        let script = format!(
            "ip address flush dev eth0 && ip address add {outer} dev eth0 && \
             nft insert rule ip nat inbound iifname eth0 ip daddr != {ip} drop"
        );
        self.lab.run(self.router_pid.unwrap(), &script);
    }

    /// Disconnects the host permanently. Other hosts are not notified, so their connections to it
    /// stay open.
    pub fn unplug(&self) {
        self.lab.run(self.pid, "ip link delete eth0");
    }
}
