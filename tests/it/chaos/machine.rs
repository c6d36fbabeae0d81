//! One machine: its peer, its IPFS daemon and the addresses of their APIs.

pub(super) mod configuration;

use std::cell::{Cell, RefCell};
use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use reqwest::RequestBuilder;
use rustix::process::{Pid, Signal, kill_process};
use test_support::hosts::{Host, Lab};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;

use super::clock::Clock;
use super::cluster::Cluster;
use super::disk::Disk;
use super::journal::Journal;
use super::network;
use super::plan::{Build, Software};
use super::requests::fetch;

/// Timeout of a request, unless it sets its own.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A program under a service manager.
pub(super) struct Service {
    child: RefCell<Option<Child>>,
    is_enabled: Cell<bool>,
    log: File,
}

impl Service {
    fn new(log: File) -> Self {
        Self {
            child: RefCell::default(),
            is_enabled: Cell::new(true),
            log,
        }
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.borrow().as_ref()?.id()
    }

    /// Ends the program with a signal. It stays down until [`Machine::resume`].
    pub(super) async fn stop(&self, signal: Signal) {
        self.is_enabled.set(false);
        self.signal(signal);
        if let Some(mut child) = self.child.take() {
            child.wait().await.unwrap();
        }
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), signal).unwrap();
        }
    }

    fn needs_start(&self) -> bool {
        let is_running = match self.child.borrow_mut().as_mut() {
            Some(child) => child.try_wait().unwrap().is_none(),
            None => false,
        };
        self.is_enabled.get() && !is_running
    }

    fn start(&self, command: &mut Command) {
        command.stdin(Stdio::null()).kill_on_drop(true);
        command.stdout(self.log.try_clone().unwrap());
        command.stderr(self.log.try_clone().unwrap());
        self.child.replace(Some(command.spawn().unwrap()));
    }
}

pub(super) struct Machine {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) software: RefCell<Software>,
    pub(super) peer: Service,
    pub(super) kubo: Service,
    pub(super) host: Host,
    pub(super) disk: Disk,
    /// The address on the clients' network, which no fault affects.
    pub(super) api_ip: String,
    /// Whether clients may use the machine. A client holds the lock during its operation.
    pub(super) takes_requests: RwLock<bool>,
    /// Held during a garbage collection. A client takes it to protect blocks that have no pin yet.
    pub(super) gc_lock: Mutex<()>,
    /// The clock that the peer gets at its next start, instead of the right one.
    pub(super) clock: RefCell<Option<Clock>>,
    /// Counts the faults of the machine's programs and disk.
    n_faults: Cell<u64>,
    is_faulty: Cell<bool>,
    /// When the machine was set up, or its last fault has ended.
    works_since: Cell<Instant>,
    /// The command with which the peer is started, and its flags.
    pub(super) arguments: Vec<String>,
    /// The environment variables of the machine's programs.
    pub(super) environment: Vec<(&'static str, String)>,
    /// A Go peer that was killed during a merge never finishes it, unless it is marked as dirty.
    is_marked_dirty: bool,
    http: reqwest::Client,
}

impl Machine {
    /// Returns a machine with an empty disk. Its peer has no id yet.
    pub(super) async fn new(
        lab: &Lab,
        journal: &Journal,
        number: usize,
        software: Software,
    ) -> Self {
        let name = format!("n{number}");
        let (host, api_ip) = network::create_host(lab, number);
        let http = reqwest::Client::builder().tls_certs_only([]).no_proxy();

        Self {
            id: String::new(),
            software: software.into(),
            peer: Service::new(journal.open_log(&name)),
            kubo: Service::new(journal.open_log(&format!("{name}-kubo"))),
            name,
            host,
            disk: Disk::new().await.unwrap(),
            api_ip,
            takes_requests: RwLock::new(false),
            gc_lock: Mutex::default(),
            clock: RefCell::default(),
            n_faults: Cell::new(0),
            is_faulty: Cell::new(false),
            works_since: Cell::new(Instant::now()),
            arguments: Vec::new(),
            environment: Vec::new(),
            is_marked_dirty: false,
            http: http.timeout(REQUEST_TIMEOUT).build().unwrap(),
        }
    }

    /// Configures the machine for the chaos test, but does not start its programs.
    pub(super) async fn initialize(&mut self, cluster: &Cluster) {
        configuration::initialize(self, &cluster.plan).await;
        self.id = configuration::read_id(self);
        self.is_marked_dirty = self.build() == Build::Go;

        let levels = std::env::var("CHAOS_LOG_LEVEL").unwrap_or("info".to_owned());
        let levels = format!("{levels},service:debug");
        self.arguments = vec!["--loglevel".into(), levels, "daemon".into()];
        if let Some(first) = cluster.machines().first() {
            self.arguments.push("--bootstrap".into());
            self.arguments.push(first.address());
        }
    }

    pub(super) fn build(&self) -> Build {
        self.software.borrow().build
    }

    pub(super) fn has_kubo(&self) -> bool {
        self.software.borrow().kubo.is_some()
    }

    /// Starts the programs that should run and do not. A Raft peer exits if it finds no leader.
    pub(super) fn supervise(&self) {
        let software = self.software.borrow();
        if let Some(kubo) = &software.kubo
            && self.kubo.needs_start()
        {
            self.kubo.start(self.command(kubo).arg("daemon"));
        }

        if self.peer.needs_start() {
            let mut command = self.service_command(&software);
            command.args(&self.arguments);
            if let Some(clock) = &*self.clock.borrow() {
                clock.attach(&mut command);
            }
            self.peer.start(&mut command);
        }
    }

    /// Returns a number that stays the same while the machine works, or `None` during a fault.
    pub(super) fn working_period(&self) -> Option<u64> {
        if self.is_faulty.get() {
            return None;
        }
        Some(self.n_faults.get())
    }

    pub(super) fn had_fault_since(&self, time: Instant) -> bool {
        self.is_faulty.get() || self.works_since.get() > time
    }

    pub(super) fn begin_fault(&self) {
        self.is_faulty.set(true);
        self.n_faults.update(|n| n + 1);
    }

    pub(super) async fn kill(&self) {
        self.begin_fault();
        tokio::join!(self.kill_peer(), self.kubo.stop(Signal::KILL));
    }

    /// A Go peer first ends its clients' requests. If it is killed during a write, it can keep that
    /// change without ever announcing it.
    pub(super) async fn kill_peer(&self) {
        self.begin_fault();
        let _no_requests = match self.build() {
            Build::Go => Some(self.takes_requests.write().await),
            Build::Tested | Build::Released => None,
        };
        self.peer.stop(Signal::KILL).await;
    }

    pub(super) fn freeze(&self) {
        self.begin_fault();
        self.peer.signal(Signal::STOP);
    }

    /// Freezes the peer and Kubo at once. To the other machines, this one is as good as destroyed.
    pub(super) fn halt(&self) {
        self.freeze();
        self.kubo.signal(Signal::STOP);
    }

    /// Lets the programs that were stopped or frozen run again.
    pub(super) fn resume(&self) {
        self.is_faulty.set(false);
        self.works_since.set(Instant::now());
        self.peer.signal(Signal::CONT);
        self.kubo.signal(Signal::CONT);
        self.peer.is_enabled.set(true);
        self.kubo.is_enabled.set(true);
        self.supervise();
    }

    /// Starts the stopped Kubo, if the machine has one, and waits until it responds.
    pub(super) async fn start_kubo_alone(&self) -> Result<(), String> {
        if !self.has_kubo() {
            return Ok(());
        }

        self.kubo.is_enabled.set(true);
        let responds = async || {
            self.supervise();
            fetch(self.daemon("id")).await.is_ok()
        };
        test_support::eventually("Kubo responds", responds).await
    }

    pub(super) async fn collect_garbage(&self, timeout: Duration) -> Result<(), String> {
        let _lock = self.gc_lock.lock().await;
        fetch(self.daemon("repo/gc").timeout(timeout)).await?;
        Ok(())
    }

    /// Returns a command that runs ctl in `dir` against this machine, and with its clock.
    /// The arguments are separated by spaces.
    pub(super) fn ctl(&self, dir: &Path, arguments: &str) -> Command {
        let service = std::path::absolute(test_support::program()).unwrap();
        let mut command = Command::new(service.with_file_name("ipfs-cluster-ctl"));
        command.current_dir(dir);
        command.env_clear().env("HOME", dir);
        if let Some(clock) = &*self.clock.borrow() {
            clock.attach(&mut command);
        }

        command.args(["--host", &format!("/ip4/{}/tcp/9094", self.api_ip)]);
        command.args(arguments.split(' '));
        command
    }

    pub(super) fn rest(&self, method: &str, target: &str) -> RequestBuilder {
        self.request(method, 9094, target)
    }

    pub(super) fn pinsvc(&self, method: &str, target: &str) -> RequestBuilder {
        self.request(method, 9097, target)
    }

    pub(super) fn proxy(&self, command: &str) -> RequestBuilder {
        let request = self.request("POST", 9095, &format!("/api/v0/{command}"));
        request.bearer_auth(configuration::NODE_TOKEN)
    }

    pub(super) fn daemon(&self, command: &str) -> RequestBuilder {
        let request = self.request("POST", 5001, &format!("/api/v0/{command}"));
        request.bearer_auth(configuration::NODE_TOKEN)
    }

    pub(super) fn gateway(&self, cid: &str) -> RequestBuilder {
        self.request("GET", 9098, &format!("/ipfs/{cid}"))
    }

    pub(super) fn site(&self) -> RequestBuilder {
        let request = self.request("GET", 9099, "/");
        request.header("host", configuration::SITE_HOST)
    }

    fn request(&self, method: &str, port: u16, target: &str) -> RequestBuilder {
        let url = format!("http://{}:{port}{target}", self.api_ip);
        self.http.request(method.parse().unwrap(), url)
    }

    pub(super) fn address(&self) -> String {
        format!("/ip4/{}/tcp/9096/p2p/{}", self.host.ip(), self.id)
    }

    fn service_command(&self, software: &Software) -> Command {
        if !self.is_marked_dirty {
            return self.command(&software.service);
        }

        let mut command = self.command("/bin/sh");
        command.args(["-c", r#""$0" state crdt mark-dirty && exec "$0" "$@""#]);
        command.arg(std::path::absolute(&software.service).unwrap());
        command
    }

    /// Returns a command that runs on this machine.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        // Entering a mount namespace changes the working directory.
        let program = std::path::absolute(program.as_ref()).unwrap();
        let mut command = self.disk.attach(&self.host.command(program));
        command.env("IPFS_CLUSTER_PATH", self.disk.path("peer"));
        command.env("IPFS_PATH", self.disk.path("kubo"));
        command.env("IPFS_TELEMETRY", "off");
        command.envs(self.environment.iter().cloned());
        command
    }
}
