//! Tests which users of its machine a peer from `up` serves without credentials.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use cluster_compat::testing::skip;
use test_support::free_port;

use super::machine::{Machine, client, on_loopback};

const OWNER: u32 = 4242;
const LISTED_MEMBER: u32 = 4243;
const PRIMARY_MEMBER: u32 = 4244;
const STRANGER: u32 = 4245;
const NAMELESS: u32 = 4246;

const PASSWD: &str = "root:x:0:0::/:\npeer:x:4242:4242::/:\nann:x:4243:100::/:\n\
    ben:x:4244:4242::/:\neve:x:4245:100::/:\n";
const GROUP: &str = "root:x:0:\npeers:x:4242:zoe,ann\n";

/// Runs the program in the arguments as [`OWNER`], with the accounts of the peer's directory. The
/// program is opened first, because that user may not enter the build directory.
const AS_OWNER: &str = r#"set -e
    mount --bind passwd /etc/passwd
    mount --bind group /etc/group
    chown -R 4242:4242 .
    exec 3<"$1"
    shift
    exec setpriv --reuid 4242 --regid 4242 --clear-groups /proc/self/fd/3 "$@""#;

/// Sends a request as the user `uid`, and returns the body followed by the status.
fn curl(uid: u32, port: u16, line: &str, token: &str) -> String {
    let (method, path) = line.split_once(' ').unwrap();
    let mut command = Command::new("curl");
    command
        .env_clear()
        .current_dir("/")
        .uid(uid)
        .args(["-s", "-m", "20", "-w", " %{http_code}", "-X", method])
        .arg(format!("http://127.0.0.1:{port}{path}"));
    if !token.is_empty() {
        command.args(["-H", &format!("Authorization: Bearer {token}")]);
    }
    String::from_utf8_lossy(&command.output().unwrap().stdout).into_owned()
}

#[track_caller]
fn assert_served(uid: u32, port: u16, line: &str, token: &str) {
    let response = curl(uid, port, line, token);
    let is_success = response.ends_with(" 200") || response.ends_with(" 204");
    assert!(is_success, "user {uid}, {line}: {response}");
}

#[track_caller]
fn assert_refused(uid: u32, port: u16, line: &str, token: &str, advice: &str) {
    let response = curl(uid, port, line, token);
    let is_refused = response.ends_with(" 403") && response.contains(advice);
    assert!(is_refused, "user {uid}, {line}: {response}");
}

async fn up_as_owner(machine: &mut Machine, env: &[(&str, String)]) {
    let dir = machine.dir.path();
    fs::write(dir.join("passwd"), PASSWD).unwrap();
    fs::write(dir.join("group"), GROUP).unwrap();

    let up = machine.command(&["up", "--private"]);
    let variables = up
        .get_envs()
        .filter_map(|(name, value)| Some((name, value?)));
    let log = fs::File::create(dir.join("log")).unwrap();
    let child = Command::new("unshare")
        .args(["--mount", "sh", "-c", AS_OWNER, "sh"])
        .arg(up.get_program())
        .args(up.get_args())
        .envs(variables)
        .envs(env.iter().cloned())
        .current_dir(dir)
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn();
    machine.child = Some(child.unwrap());

    let is_ready = async || machine.read("log").contains("Open the web UI");
    machine.wait_until("the peer is ready", is_ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_peers_user_its_group_and_root_need_no_credentials() {
    let can_mount = Command::new("unshare").args(["--mount", "true"]).output();
    if !can_mount.is_ok_and(|output| output.status.success()) {
        return skip("the test needs root and mount namespaces");
    }

    let mut machine = Machine::new();
    let rest = machine.rest_port;
    let [proxy, pinsvc, opened] = [free_port(), free_port(), free_port()];
    let rest_addrs = format!("{},/ip4/0.0.0.0/tcp/{opened}", on_loopback(rest));
    let env = [
        ("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", rest_addrs),
        ("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS", on_loopback(proxy)),
        (
            "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS",
            on_loopback(pinsvc),
        ),
    ];
    up_as_owner(&mut machine, &env).await;

    let cid = machine.add("my tax return").await;
    let url = format!("http://127.0.0.1:{rest}/tokens?name=eve&scope=read");
    let created = client().post(url).send().await.unwrap();
    let created: serde_json::Value = serde_json::from_str(&created.text().await.unwrap()).unwrap();
    let token = created["token"].as_str().unwrap();

    let content = format!("GET /content/{cid}");
    let cat = format!("POST /api/v0/cat?arg={cid}");
    for (port, line) in [(rest, &*content), (proxy, &*cat), (pinsvc, "GET /pins")] {
        for uid in [0, OWNER, LISTED_MEMBER, PRIMARY_MEMBER] {
            assert_served(uid, port, line, "");
        }

        for ignored in ["", "no-token"] {
            assert_refused(STRANGER, port, line, ignored, "usermod -aG peers eve");
        }
        assert_refused(NAMELESS, port, line, "", "api.local.group_only");
        assert_served(STRANGER, port, line, token);
    }

    assert_served(STRANGER, rest, "GET /health", "");
    assert_served(STRANGER, rest, "GET /ui/", "");
    assert_served(STRANGER, opened, &content, "");
    let gateway = machine.gateway_port;
    assert_served(STRANGER, gateway, &format!("GET /ipfs/{cid}"), "");

    // A new member is admitted without a restart.
    let group = GROUP.replace("ann", "ann,eve");
    fs::write(machine.dir.path().join("group"), group).unwrap();
    assert_served(STRANGER, rest, &content, "");
}
