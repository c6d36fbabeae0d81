//! Tests the embedded node with Helia, the JavaScript implementation of IPFS, in Node.js and in
//! Chromium. `HELIA` names a directory in which the packages of `tests/helia/package.json` are
//! installed.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use cluster_compat::testing::{program_of, skip};
use multihash_codetable::{Code, MultihashDigest as _};
use serde_json::{Value, json};
use test_support::{Members, eventually, free_port};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::drivers::local_node::{LocalNode, within};
use crate::node::cluster::{add, call_node, content, start_with, statuses};
use crate::node::dialing::{listen_securely, node_id, tls_fixture};

/// A Helia node that runs the commands of `tests/helia/driver.mjs`.
struct Helia {
    commands: ChildStdin,
    results: Lines<BufReader<ChildStdout>>,
    _process: Child,
    _dir: tempfile::TempDir,
}

impl Helia {
    /// Starts Helia in a browser if one is given, and otherwise in Node.js.
    fn start(browser: Option<PathBuf>) -> Option<Self> {
        let packages = std::fs::canonicalize(program_of("HELIA")?).unwrap();
        // Node.js looks for packages next to the scripts.
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(
            packages.join("node_modules"),
            dir.path().join("node_modules"),
        )
        .unwrap();
        for name in ["driver.mjs", "commands.mjs", "page.mjs"] {
            let script = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("tests/helia")
                .join(name);
            std::fs::copy(script, dir.path().join(name)).unwrap();
        }
        let mut command = Command::new("node");
        command.arg("driver.mjs").args(browser).current_dir(&dir);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let commands = process.stdin.take().unwrap();
        let results = process.stdout.take().unwrap();
        Some(Self {
            commands,
            results: BufReader::new(results).lines(),
            _process: process,
            _dir: dir,
        })
    }

    fn start_in_chromium() -> Option<Self> {
        let Some(browser) = crate::drivers::browser::program() else {
            skip("there is no Chromium");
            return None;
        };
        Self::start(Some(browser))
    }

    async fn call(&mut self, command: Value) -> Value {
        self.commands
            .write_all(format!("{command}\n").as_bytes())
            .await
            .unwrap();
        let line = within(&command.to_string(), self.results.next_line())
            .await
            .unwrap();
        let mut response: Value = serde_json::from_str(&line.expect("Helia has exited")).unwrap();
        assert!(
            response["error"].is_null(),
            "{command}: {}",
            response["error"].as_str().unwrap()
        );
        response["result"].take()
    }
}

fn sha256(bytes: &[u8]) -> String {
    multibase::Base::Base16Lower.encode(Code::Sha2_256.digest(bytes).digest())
}

async fn wait_for_replicas(members: &Members, cid: &str, n_replicas: usize) {
    let has_them = async || {
        statuses(members, cid)
            .await
            .iter()
            .filter(|status| *status == "pinned")
            .count()
            == n_replicas
    };
    eventually("the pin has its replicas", has_them)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_exchanged_in_both_directions_over_one_connection() {
    let Some(mut helia) = Helia::start(None) else {
        return;
    };
    let node = LocalNode::start().await;
    let bytes = content(30_000_000);
    let cid = node
        .rpc
        .send("add", &[], vec![bytes.clone()])
        .await
        .remove(0)["Hash"]
        .take();
    let connection = helia.call(json!(["dial", node.addr()])).await;
    assert_eq!(helia.call(json!(["cat", cid])).await, sha256(&bytes));
    for n_bytes in [1000, 3_000_000, 30_000_000] {
        let added = helia.call(json!(["add", n_bytes])).await;
        let fetched = node
            .rpc
            .call_raw("cat", &[("arg", added["cid"].as_str().unwrap())])
            .await
            .unwrap();
        assert_eq!(added["hash"], sha256(&fetched));
    }
    assert_eq!(helia.call(json!(["pings", 3])).await, connection);
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_pinning_library_pins_lists_and_unpins_its_content() {
    let Some(mut helia) = Helia::start(None) else {
        return;
    };
    let port = free_port();
    let members = start_with(|at, config| {
        if at == 0 {
            config["api"]["pinsvcapi"] =
                json!({"http_listen_multiaddress": format!("/ip4/127.0.0.1/tcp/{port}")});
        }
    })
    .await;
    let url = format!("http://127.0.0.1:{port}");
    let added = helia.call(json!(["add", 5_000_000])).await;
    let cid = added["cid"].as_str().unwrap();
    assert_eq!(
        helia
            .call(json!(["pinRemotely", url, cid, "from Helia"]))
            .await,
        json!([cid])
    );
    wait_for_replicas(&members, cid, 3).await;
    assert_eq!(
        added["hash"],
        sha256(
            &call_node(&members, 2, &format!("cat?arg={cid}&offline=true"))
                .await
                .1
        )
    );
    assert_eq!(
        helia.call(json!(["remotePins", url])).await,
        json!([[cid, "from Helia"]])
    );
    helia.call(json!(["unpinRemotely", url, cid])).await;
    assert_eq!(helia.call(json!(["remotePins", url])).await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn browser_exchanges_files_over_a_secure_websocket() {
    let Some(mut browser) = Helia::start_in_chromium() else {
        return;
    };
    let port = free_port();
    let bytes = content(5_000_000);
    let members = start_with(|at, config| {
        if at == 0 {
            listen_securely(config, port, &tls_fixture("p256"));
        }
    })
    .await;
    let cid = add(&members.peers[0], "local=true", &bytes).await;
    let id = node_id(&members, 0).await["ID"].take();
    browser
        .call(json!([
            "dial",
            format!(
                "/dns4/localhost/tcp/{port}/tls/ws/p2p/{}",
                id.as_str().unwrap()
            )
        ]))
        .await;
    assert_eq!(browser.call(json!(["cat", cid])).await, sha256(&bytes));
    let added = browser.call(json!(["add", 10_000_000])).await;
    let cat = format!("cat?arg={}", added["cid"].as_str().unwrap());
    assert_eq!(
        added["hash"],
        sha256(
            &within("the browser's file", call_node(&members, 0, &cat))
                .await
                .1
        )
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn verified_fetch_loads_a_site_by_cid_and_name_from_the_cluster_alone_while_a_holder_is_dead()
{
    let Some(mut browser) = Helia::start_in_chromium() else {
        return;
    };
    let ports = [free_port(), free_port(), free_port()];
    let mut members = start_with(|at, config| {
        let gateway = format!("/ip4/127.0.0.1/tcp/{}", ports[at]);
        config["ipfs_connector"]["network"] = json!({
            "cluster_only_gateway": true,
            "routing_api": true,
            "append_announce_multiaddress": [format!("{gateway}/http")],
        });
        config["ipfs_connector"]["embedded"]["gateway_listen_multiaddress"] = json!(gateway);
    })
    .await;
    let page = b"<h1>Our site</h1>".to_vec();
    let video = content(3_000_000);
    let mut body = Vec::new();
    for (name, bytes) in [("index.html", &page), ("video", &video)] {
        body.extend(
            format!("--part\r\nContent-Disposition: form-data; name=file; filename={name}\r\n")
                .bytes(),
        );
        body.extend(
            [
                b"Content-Type: application/octet-stream\r\n\r\n",
                &bytes[..],
                b"\r\n",
            ]
            .concat(),
        );
    }
    body.extend(b"--part--\r\n");
    let holders = format!("{},{}", members.peers[0].id(), members.peers[1].id());
    let options = format!(
        "wrap-with-directory=true&replication-min=2&replication-max=2&user-allocations={holders}"
    );
    let request = members.peers[0]
        .client("rest")
        .post(format!("http://peer/add?{options}"))
        .body(body);
    let added = request
        .header("content-type", "multipart/form-data; boundary=part")
        .send()
        .await
        .unwrap();
    let root: Value =
        serde_json::from_str(added.text().await.unwrap().lines().last().unwrap()).unwrap();
    let cid = root["cid"].as_str().unwrap();
    wait_for_replicas(&members, cid, 2).await;
    let published = call_node(&members, 0, &format!("name/publish?arg={cid}"))
        .await
        .1;
    let name = serde_json::from_slice::<Value>(&published).unwrap()["Name"].take();

    // The client asks the member that has no replica.
    let urls = [format!("http://127.0.0.1:{}", ports[2])];
    for is_killed in [false, true] {
        if is_killed {
            members.peers[0].kill();
        }
        for site in [
            format!("ipfs://{cid}"),
            format!("ipns://{}", name.as_str().unwrap()),
        ] {
            for (path, bytes) in [("/", &page), ("/video", &video)] {
                let loaded = browser
                    .call(json!([
                        "verifiedFetch",
                        format!("{site}{path}"),
                        urls,
                        urls
                    ]))
                    .await;
                assert_eq!(loaded, sha256(bytes), "{site}{path}");
            }
        }
    }
}
