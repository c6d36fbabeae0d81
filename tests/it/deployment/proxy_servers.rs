//! Runs the configurations in `packaging/proxy` with nginx and Caddy. Only host names, ports and
//! certificates are replaced.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cluster_compat::api::{ClusterApi as _, Error};
use cluster_compat::config::HttpApi;
use cluster_compat::testing::cluster::FakeCluster;
use cluster_compat::testing::skip;
use cluster_compat::types::Pin;
use test_support::{ON_LOOPBACK, cid, eventually_within, free_port, service};

use crate::web_ui::basics::served;

const LIMIT: Duration = Duration::from_secs(120);

/// The peer's ports as the configurations name them: REST API, IPFS proxy, Pinning Service API,
/// gateway and WebSocket.
const PORTS: [u16; 5] = [9094, 9095, 9097, 9098, 4002];

/// A child process that is killed on drop.
struct Running(Child);

impl Running {
    fn start(command: &mut Command, log: &Path) -> Self {
        let log = fs::File::create(log).unwrap();
        Self(
            command
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A reverse proxy on a loopback port. It serves the REST API as `localhost`, and the other sites
/// below that name.
pub(crate) struct Proxy {
    _process: Running,
    port: u16,
    pub(crate) dir: tempfile::TempDir,
}

impl Proxy {
    /// Starts `program` in front of `ports`, which replace [`PORTS`], and waits until the REST API
    /// responds.
    pub(crate) async fn start(program: &str, ports: [u16; 5]) -> Self {
        let proxy = Self::launch(
            program,
            if program == "nginx" {
                "nginx.conf"
            } else {
                "Caddyfile"
            },
            ports,
        );
        let is_ready = async || {
            proxy.curl("localhost", "/health", &["--fail"]).0
                && ["rpc", "pins", "ipfs", "ws"]
                    .iter()
                    .all(|site| proxy.curl(&format!("{site}.localhost"), "/", &[]).0)
        };
        if let Err(missing) = eventually_within(LIMIT, "every site responds", is_ready).await {
            panic!(
                "{missing}\n{}",
                fs::read_to_string(proxy.dir.path().join("log")).unwrap()
            );
        }
        proxy
    }

    /// Starts `program` with the file `name` of `packaging/proxy`.
    pub(crate) fn launch(program: &str, name: &str, ports: [u16; 5]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let port = free_port();
        let root = env!("CARGO_MANIFEST_DIR");
        let temp = dir.path().display();
        let mut sites = fs::read_to_string(format!("{root}/packaging/proxy/{name}")).unwrap();
        // The listener for sites takes the place of the gateway.
        sites = sites.replace("127.0.0.1:9099", "127.0.0.1:9098");
        for (usual, port) in PORTS.into_iter().zip(ports) {
            for end in [';', '\n'] {
                sites = sites.replace(
                    &format!("127.0.0.1:{usual}{end}"),
                    &format!("127.0.0.1:{port}{end}"),
                );
            }
        }
        let sites = sites
            .replace(
                "/etc/ssl/example.org/fullchain.pem",
                &format!("{root}/fixtures/tls/p256.crt"),
            )
            .replace(
                "/etc/ssl/example.org/privkey.pem",
                &format!("{root}/fixtures/tls/p256.key"),
            )
            .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
            .replace("listen [::]:443 ssl;", "")
            .replace("cluster.example.org", "localhost")
            .replace("example.org", "localhost");
        let mut command = Command::new(program);
        let path = dir.path().join(name);
        let config = if program == "nginx" {
            command.args(["-e", "stderr", "-c"]).arg(&path);
            let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
                .map(|kind| format!("{kind}_temp_path {temp}/{kind};"))
                .concat();
            format!(
                "daemon off; master_process off; pid {temp}/pid; events {{}} http {{ access_log off; {paths}\n{sites}}}"
            )
        } else {
            command.args(["run", "--config"]).arg(&path);
            command
                .envs(["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, dir.path())));
            let options = format!(
                "\n{{\nadmin off\nlocal_certs\nskip_install_trust\nauto_https disable_redirects\n\
                 default_bind 127.0.0.1\nhttps_port {port}\n"
            );
            // A file has one block of global options.
            sites.replacen("\n{\n", &options, 1)
        };
        fs::write(&path, config).unwrap();
        Self {
            _process: Running::start(&mut command, &dir.path().join("log")),
            port,
            dir,
        }
    }

    pub(crate) fn curl(&self, host: &str, path: &str, args: &[&str]) -> (bool, String) {
        let mut command = Command::new("curl");
        command.args(["-qsSk", "--noproxy", "*", "--max-time", "100", "--resolve"]);
        command.args([
            format!("{host}:{}:127.0.0.1", self.port),
            format!("https://{host}:{}{path}", self.port),
        ]);
        run(command.args(args).current_dir(self.dir.path()))
    }

    pub(crate) fn ctl(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
        command.args([
            "--host",
            &format!("https://localhost:{}", self.port),
            "--no-check-certificate",
        ]);
        command
            .args(["--timeout", "100"])
            .env_remove("CLUSTER_CREDENTIALS")
            .env_remove("CLUSTER_TOKEN");
        run(command.args(args).current_dir(self.dir.path()))
    }
}

/// Returns whether a command succeeded, and all that it printed.
fn run(command: &mut Command) -> (bool, String) {
    let output = command.stdin(Stdio::null()).output().unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

#[track_caller]
pub(crate) fn succeeded((is_success, output): (bool, String)) -> String {
    assert!(is_success, "{output}");
    output
}

pub(crate) fn is_installed(program: &str) -> bool {
    let missing = [program, "curl"]
        .into_iter()
        .find(|name| Command::new(name).arg("-h").output().is_err());
    missing
        .inspect(|name| skip(format_args!("there is no {name}")))
        .is_none()
}

async fn serves_every_port(program: &str) {
    if !is_installed(program) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let ports = PORTS.map(|_| free_port());
    let [rest, rpc, pins, gateway, swarm] = ports.map(|port| format!("/ip4/127.0.0.1/tcp/{port}"));
    let mut up = service(dir.path(), &["up", "--private"]);
    up.envs(ON_LOOPBACK).envs([
        ("CLUSTER_MDNSINTERVAL", "0s"),
        ("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", &rest),
        ("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS", &rpc),
        ("CLUSTER_IPFSPROXY_ALLOWEDHOSTS", "rpc.localhost"),
        ("CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS", &pins),
        ("CLUSTER_PINSVCAPI_ALLOWEDHOSTS", "pins.localhost"),
        ("CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS", &gateway),
        (
            "CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS",
            &format!("{swarm}/ws"),
        ),
    ]);
    let _peer = Running::start(&mut up, &dir.path().join("log"));
    let proxy = Proxy::start(program, ports).await;
    let is_ready = async || proxy.curl("localhost", "/health/ready", &["--fail"]).0;
    eventually_within(LIMIT, "the peer is ready", is_ready)
        .await
        .unwrap();

    // The first results are ready long before the last file has been sent.
    let site = proxy.dir.path().join("site");
    fs::create_dir(&site).unwrap();
    fs::write(site.join("a"), "first").unwrap();
    fs::write(site.join("b"), vec![1; 24 << 20]).unwrap();
    let root = succeeded(proxy.ctl(&["add", "-r", "-Q", "site"]))
        .trim()
        .to_owned();
    assert!(succeeded(proxy.ctl(&["pin", "ls"])).contains(&root));
    for (host, path) in [
        ("localhost", "/add"),
        ("rpc.localhost", "/api/v0/add?progress=true"),
    ] {
        let added = succeeded(proxy.curl(host, path, &["--http1.1", "-Fa=@site/a", "-Fb=@site/b"]));
        assert!(
            added
                .lines()
                .any(|line| line.contains("\"b\"") && line.contains("\"Qm")),
            "{added}"
        );
    }
    let (is_success, refusal) = proxy.ctl(&["add", "--rmin", "2", "--rmax", "2", "site/a"]);
    assert!(
        !is_success && refusal.contains("not enough peers"),
        "{refusal}"
    );

    let listed = succeeded(proxy.curl("pins.localhost", "/pins?status=queued,pinning,pinned", &[]));
    assert!(listed.contains(&root), "{listed}");
    assert_eq!(
        succeeded(proxy.curl("ipfs.localhost", &format!("/ipfs/{root}/a"), &[])),
        "first"
    );
    // curl keeps an upgraded connection open until its timeout.
    let mut handshake = vec!["--http1.1", "--include", "--max-time", "3"];
    for header in [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
    ] {
        handshake.extend(["--header", header]);
    }
    let upgrades = async || {
        proxy
            .curl("ws.localhost", "/", &handshake)
            .1
            .starts_with("HTTP/1.1 101")
    };
    eventually_within(LIMIT, "the WebSocket opens", upgrades)
        .await
        .unwrap();
}

async fn late_errors_arrive(program: &str) {
    if !is_installed(program) {
        return;
    }
    let fake = FakeCluster::new();
    fake.pin(Pin::new(cid(1))).await.unwrap();
    for method in ["add", "allocations"] {
        fake.fail_late(method, Error::internal("failed late"));
    }
    let (address, _serving) = served(&fake, HttpApi::rest()).await;
    let proxy = Proxy::start(
        program,
        [address.rsplit_once(':').unwrap().1.parse().unwrap(); 5],
    )
    .await;
    fs::write(proxy.dir.path().join("file"), "content").unwrap();
    for args in [
        &["add", "file"][..],
        &["add", "-Q", "file"],
        &["shell", "-c", "add file"],
        &["pin", "ls"],
    ] {
        let (is_success, output) = proxy.ctl(args);
        assert!(
            !is_success && output.contains("failed late"),
            "{args:?}: {output}"
        );
        assert!(
            args[0] == "pin" || !output.contains("bafk"),
            "{args:?}: {output}"
        );
    }
    // Other clients get the trailer or a failed transfer.
    let (is_success, output) = proxy.curl(
        "localhost",
        "/allocations",
        &["--fail", "--raw", "--http1.1"],
    );
    assert!(!is_success || output.contains("failed late"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_serves_every_port() {
    serves_every_port("nginx").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn caddy_serves_every_port() {
    serves_every_port("caddy").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_errors_arrive_through_nginx() {
    late_errors_arrive("nginx").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_errors_arrive_through_caddy() {
    late_errors_arrive("caddy").await;
}
