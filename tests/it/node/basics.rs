//! Tests the embedded IPFS node: standalone, killed at arbitrary moments, and as the daemon of a
//! cluster peer.

use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{ON_LOOPBACK, Peer, eventually, service, spawn_quiet, with_file};
use tokio::sync::{Mutex, Notify};

/// Default number of times that the crash test kills and restarts the node.
const DEFAULT_ROUNDS: usize = 3;
/// Environment variable that overrides how many times the crash test kills the node.
const ROUNDS: &str = "NODE_KILL_ROUNDS";

/// A standalone embedded node in its own process.
struct NodeProcess {
    dir: TempDir,
    child: Option<Child>,
}

impl NodeProcess {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            child: None,
        }
    }

    async fn start(&mut self) -> reqwest::Client {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.path().join("log"));
        let child = service(self.dir.path(), &["node"])
            .envs(ON_LOOPBACK)
            .stdout(Stdio::null())
            .stderr(log.unwrap())
            .spawn();
        self.child = Some(child.unwrap());
        let socket = self.dir.path().join("node-socket");
        let client = reqwest::Client::builder()
            .unix_socket(socket)
            .build()
            .unwrap();
        let polled = client.clone();
        eventually("the node responds", async || {
            call(&polled, "id", None).await.is_some()
        })
        .await
        .unwrap();
        client
    }

    fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Calls the node's RPC API and returns the JSON values of the response, or `None` on any failure.
async fn call(client: &reqwest::Client, path: &str, file: Option<Vec<u8>>) -> Option<Vec<Value>> {
    let mut request = client.post(format!("http://node/api/v0/{path}"));
    if let Some(file) = file {
        request = with_file(request, &file);
    }
    let response = request.send().await.ok()?;
    if !response.status().is_success() {
        return None;
    }
    let text = response.text().await.ok()?;
    text.lines()
        .map(|line| serde_json::from_str(line).ok())
        .collect()
}

/// Returns content that is unique to `n`. The size varies with `n`, from below one chunk to several
/// chunks.
fn content(n: usize) -> Vec<u8> {
    let size = [40, 5_000, 70_000, 600_000][n % 4];
    let seed = n.to_be_bytes();
    (0..size).map(|at| seed[at % 8] ^ (at / 8) as u8).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_node_loses_no_acknowledged_write() {
    let rounds = std::env::var(ROUNDS)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(DEFAULT_ROUNDS);
    let mut node = NodeProcess::new();
    let acknowledged: Arc<Mutex<Vec<String>>> = Arc::default();
    let next = Arc::new(AtomicUsize::new(0));
    for round in 0..rounds {
        let client = node.start().await;
        let before = acknowledged.lock().await.len();
        // Kill the node after a different number of acknowledged writes each time.
        let wanted = before + 1 + round * 7 % 23;
        let progress = Arc::new(Notify::new());
        let mut work = tokio::task::JoinSet::new();
        for writer in 0..4 {
            let client = client.clone();
            let acknowledged = Arc::clone(&acknowledged);
            let next = Arc::clone(&next);
            let progress = Arc::clone(&progress);
            work.spawn(async move {
                loop {
                    let file = Some(content(next.fetch_add(1, Ordering::Relaxed)));
                    let path = if writer % 2 == 0 {
                        "add?raw-leaves=true"
                    } else {
                        "block/put?pin=true"
                    };
                    let Some(rows) = call(&client, path, file).await else {
                        return;
                    };
                    let last = rows.last().expect("the response has a row");
                    let cid = last["Hash"]
                        .as_str()
                        .or(last["Key"].as_str())
                        .expect("a row has a CID");
                    acknowledged.lock().await.push(cid.to_owned());
                    progress.notify_one();
                }
            });
        }
        let collector = client.clone();
        work.spawn(async move { while call(&collector, "repo/gc", None).await.is_some() {} });
        while acknowledged.lock().await.len() < wanted {
            progress.notified().await;
        }
        node.kill();
        while work.join_next().await.is_some() {}

        let client = node.start().await;
        let rows = call(&client, "repo/verify", None)
            .await
            .expect("every block matches its CID");
        assert_eq!(
            rows.last().unwrap()["Msg"],
            "verify complete, all blocks validated."
        );
        let rows = call(&client, "pin/verify?verbose=true", None)
            .await
            .unwrap();
        assert!(
            rows.iter().all(|row| row["Ok"] == json!(true)),
            "round {round}: {rows:?}"
        );
        let pins = call(&client, "pin/ls?type=recursive&stream=true", None)
            .await
            .unwrap();
        let pins: std::collections::HashSet<&str> = pins
            .iter()
            .map(|pin| pin["Cid"].as_str().unwrap())
            .collect();
        for cid in acknowledged.lock().await.iter() {
            assert!(
                pins.contains(cid.as_str()),
                "round {round}: {cid} was acknowledged but is not pinned"
            );
        }
        node.kill();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mfs_and_keys_survive_gc_and_a_kill() {
    let mut node = NodeProcess::new();
    let client = node.start().await;
    let call_ok = async |client: &reqwest::Client, path: &str| {
        call(client, path, None)
            .await
            .unwrap_or_else(|| panic!("{path} failed"))
    };
    let write = async |path: &str, bytes: &[u8]| {
        let path = format!("files/write?arg={path}&create=true&parents=true");
        call(&client, &path, Some(bytes.to_vec())).await.unwrap();
    };
    write("/a/b/file", b"first content").await;
    write("/a/b/file&offset=6", b"CONTENT!").await;
    write("/a/large", &content(7)).await;
    let added = call(
        &client,
        "add?to-files=/added",
        Some(b"hello world\n".to_vec()),
    )
    .await
    .unwrap();
    assert_eq!(
        added[0]["Hash"],
        "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o"
    );
    call(
        &client,
        "pin/rm?arg=QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o",
        None,
    )
    .await
    .unwrap();
    call_ok(&client, "files/cp?arg=/a/b&arg=/copy").await;
    call_ok(&client, "files/mv?arg=/a/b/file&arg=/a/moved").await;
    // Content that is no longer reachable in MFS must be garbage-collected.
    write("/gone", b"nobody wants this").await;
    let removed = call_ok(&client, "files/stat?arg=/gone").await.remove(0);
    call_ok(&client, "files/rm?arg=/gone").await;
    let key = call_ok(&client, "key/gen?arg=k").await.remove(0);
    let root = call_ok(&client, "files/stat?arg=/").await;
    call_ok(&client, "repo/gc").await;
    node.kill();
    let client = node.start().await;
    assert_eq!(call_ok(&client, "files/stat?arg=/").await, root);
    let read = async |path: &str| {
        let reply = client
            .post(format!("http://node/api/v0/files/read?arg={path}"))
            .send()
            .await
            .unwrap();
        reply.bytes().await.unwrap().to_vec()
    };
    assert_eq!(read("/copy/file").await, b"first CONTENT!");
    assert_eq!(read("/a/moved").await, b"first CONTENT!");
    assert_eq!(read("/added").await, b"hello world\n");
    assert_eq!(read("/a/large").await, content(7));
    let names = call_ok(&client, "files/ls?arg=/").await.remove(0);
    let names: Vec<&str> = names["Entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["Name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["a", "added", "copy"]);
    let lost = format!(
        "block/stat?arg={}&offline=true",
        removed["Hash"].as_str().unwrap()
    );
    assert!(
        call(&client, &lost, None).await.is_none(),
        "it was collected"
    );
    assert_eq!(call_ok(&client, "key/list").await[0]["Keys"][1], key);
    node.kill();
}

#[tokio::test(flavor = "multi_thread")]
async fn sharded_mfs_directory_keeps_its_cid_after_add_and_remove() {
    let mut node = NodeProcess::new();
    let client = node.start().await;
    let call_ok = async |path: &str| {
        call(&client, path, None)
            .await
            .unwrap_or_else(|| panic!("{path} failed"))
    };
    // Create 4,000 files with 100-byte names, far more than fit in a directory without HAMT
    // sharding.
    let name = |n: usize| format!("{n:0>100}");
    let form: String = (0..4000)
        .map(|n| {
            format!(
                "--limit\r\nContent-Disposition: form-data; name=\"file\"; filename=\"dir%2F{}\"\r\n\
                 Content-Type: application/octet-stream\r\n\r\nx\r\n",
                name(n)
            )
        })
        .collect();
    let request = client
        .post("http://node/api/v0/add?to-files=/dir&pin=false&quieter=true")
        .header("Content-Type", "multipart/form-data; boundary=limit")
        .body(form + "--limit--\r\n");
    let reply = request.send().await.unwrap().text().await.unwrap();
    let root = reply
        .lines()
        .last()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .unwrap();
    assert_eq!(
        call_ok("files/stat?arg=/dir").await[0]["Hash"],
        root["Hash"]
    );
    // Adding an entry and removing it again must restore the directory's CID.
    call_ok(&format!("files/cp?arg=/dir/{}&arg=/dir/more", name(7))).await;
    assert_ne!(
        call_ok("files/stat?arg=/dir").await[0]["Hash"],
        root["Hash"]
    );
    assert_eq!(
        call_ok("files/ls?arg=/dir").await[0]["Entries"]
            .as_array()
            .unwrap()
            .len(),
        4001
    );
    call_ok("files/rm?arg=/dir/more").await;
    assert_eq!(
        call_ok("files/stat?arg=/dir").await[0]["Hash"],
        root["Hash"]
    );
    node.kill();
}

/// Starts a cluster peer that uses its embedded node as its IPFS daemon.
async fn embedded() -> Peer {
    // The fake daemon must receive no requests, because the embedded node replaces it.
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["embedded"] = json!({
            "swarm_listen_multiaddress": [],
            "bootstrap": [],
            "mdns": false,
            // A limit above the free space of the disk is not the one that the node reports.
            "storage_max_bytes": 50_000_000,
        });
    });
    peer.start().await;
    assert!(daemon.requests().is_empty());
    peer
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_embedded_node_adds_serves_and_unpins() {
    let mut peer = embedded().await;
    let rest = peer.client("rest");
    let proxy = peer.client("proxy");
    let request = with_file(rest.post("http://peer/add"), b"hello world\n");
    let added = request.send().await.unwrap().text().await.unwrap();
    let cid = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";
    assert!(added.contains(cid), "{added}");
    let pinned = async || {
        let status = peer.rest("GET", &format!("/pins/{cid}")).await.text();
        status.contains("\"status\":\"pinned\"")
    };
    eventually("the file is pinned", pinned).await.unwrap();
    let call_ok = async |path: &str| {
        let reply = proxy
            .post(format!("http://peer/api/v0/{path}"))
            .send()
            .await
            .unwrap();
        reply.text().await.unwrap()
    };
    assert_eq!(call_ok(&format!("cat?arg={cid}")).await, "hello world\n");
    assert_eq!(
        call_ok(&format!("cat?arg={cid}&offset=6&length=3")).await,
        "wor"
    );
    assert!(
        call_ok("repo/stat")
            .await
            .contains("\"StorageMax\":50000000")
    );
    let unpinned = peer.rest("DELETE", &format!("/pins/{cid}")).await;
    assert_eq!(unpinned.status, 200);
    let removed = async || {
        call_ok(&format!("pin/ls?arg={cid}"))
            .await
            .contains("not pinned")
    };
    eventually("the node unpins it", removed).await.unwrap();
    assert!(
        call_ok("repo/gc").await.contains("bafkrei"),
        "what is not pinned is collected"
    );
    assert!(peer.stop().await.success());
    assert!(!peer.path("node-socket").exists(), "nothing is left behind");
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_init_keeps_an_existing_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let socket = format!("/unix{}", dir.path().join("rest").display());
    let mut files = Vec::new();
    for _ in 0..2 {
        let mut child = spawn_quiet(
            service(dir.path(), &["daemon", "--init", "--embedded"])
                .envs(ON_LOOPBACK)
                .env("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", &socket),
        );
        let client = reqwest::Client::builder()
            .unix_socket(dir.path().join("rest"))
            .build()
            .unwrap();
        let up = eventually("the peer responds", async || {
            client.get("http://peer/id").send().await.is_ok()
        })
        .await;
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        let status = child.wait().unwrap();
        up.unwrap();
        assert!(status.success());
        files.push(std::fs::read_to_string(dir.path().join("service.json")).unwrap());
    }
    assert_eq!(files[0], files[1]);
    let config: Value = serde_json::from_str(&files[0]).unwrap();
    assert!(
        config["ipfs_connector"]["embedded"].is_object()
            && config["ipfs_connector"]["ipfshttp"].is_null()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_move_of_a_directory_loses_a_file() {
    const PATHS: [&str; 8] = ["a", "a/", "a/x", "a/x/", "b", "b/", "b/x", "b/x/"];
    let mut node = NodeProcess::new();
    let client = node.start().await;
    let hash_of = async |path: &str| {
        let stat = call(&client, &format!("files/stat?arg={path}"), None).await;
        stat.unwrap()[0]["Hash"].as_str().unwrap().to_owned()
    };

    let mut files = Vec::new();
    for path in ["/tree/a/x/one", "/tree/b/x/two"] {
        let write = format!("files/write?arg={path}&create=true&parents=true");
        call(&client, &write, Some(path.into())).await.unwrap();
        files.push(hash_of(path).await);
    }

    let pairs = PATHS.iter().flat_map(|from| PATHS.map(|to| (from, to)));
    for (n, (from, to)) in pairs.enumerate() {
        let copy = format!("files/cp?arg=/tree&arg=/{n}");
        call(&client, &copy, None).await.unwrap();
        let command = format!("files/mv?arg=/{n}/{from}&arg=/{n}/{to}");
        call(&client, &command, None).await;

        let root = hash_of(&format!("/{n}")).await;
        let refs = format!("refs?recursive=true&arg={root}");
        let left = call(&client, &refs, None).await.unwrap();
        for file in &files {
            assert!(left.iter().any(|line| line["Ref"] == *file), "{command}");
        }
    }
}
