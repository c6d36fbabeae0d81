//! Tests uploads and pins against IPFS daemons that collect garbage, wait for unavailable content,
//! or reject an upload before reading it. Runs with the embedded node, and also with Kubo if
//! `KUBO_BIN` is set.

use std::time::Duration;

use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use serde_json::{Value, json};
use test_support::kubo::{self, Kubo, Rpc};
use test_support::{Peer, SECRET, cid, eventually, with_file};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::task::JoinSet;

use crate::drivers::raw_http::RawResponse;
use crate::uploads::multipart_attacks::named;
use crate::uploads::sharded;

/// Timeout for operations that must not hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster peer and its IPFS daemon.
struct Fixture {
    peer: Peer,
    daemon: Rpc,
    /// Number of pins that the daemon has before the test adds any.
    n_own_pins: usize,
    _kubo: Option<Kubo>,
}

/// Starts a peer with the embedded node and, if Kubo is available, a second peer with Kubo.
async fn peers(change: impl Fn(&mut Value)) -> Vec<Fixture> {
    let unused_daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = Peer::init(&unused_daemon, |config| {
        config["ipfs_connector"]["embedded"] =
            json!({ "swarm_listen_multiaddress": [], "bootstrap": [], "mdns": false });
        change(config);
    });
    let daemon = Rpc::with_client(peer.client("node-socket"));
    let mut fixture = vec![Fixture {
        peer,
        daemon,
        n_own_pins: 0,
        _kubo: None,
    }];
    if let Some(program) = kubo::program() {
        let kubo = Kubo::start(&program, "127.0.0.1", |_| {}).await;
        let peer = Peer::init(&unused_daemon, |config| {
            config["api"]["ipfsproxy"]["node_multiaddress"] = kubo.rpc.addr().into();
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = kubo.rpc.addr().into();
            change(config);
        });
        let daemon = Rpc::new(&kubo.rpc.addr().parse().unwrap());
        fixture.push(Fixture {
            peer,
            daemon,
            n_own_pins: 0,
            _kubo: Some(kubo),
        });
    }
    for fixture in &mut fixture {
        fixture.peer.start().await;
        fixture.n_own_pins = fixture.pins().await.len();
    }
    fixture
}

impl Fixture {
    /// Reads a file from the daemon's local blocks only.
    async fn cat(&self, root: &str) -> Result<Vec<u8>, String> {
        let args = [("arg", root), ("offline", "true")];
        tokio::time::timeout(TIMEOUT, self.daemon.call_raw("cat", &args))
            .await
            .expect("the file ends")
    }

    /// Waits until the daemon has more than `n` blocks.
    async fn wait_for_blocks(&self, n: usize) {
        let has_some = async || {
            let refs = self.daemon.call_raw("refs/local", &[]).await.unwrap();
            refs.iter().filter(|byte| **byte == b'\n').count() > n
        };
        eventually("the daemon has the first blocks", has_some)
            .await
            .unwrap();
    }

    /// Returns the daemon's recursive pins.
    async fn pins(&self) -> Vec<String> {
        let pins = self.daemon.call("pin/ls", &[("type", "recursive")]).await;
        pins["Keys"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(root, _)| root.clone())
            .collect()
    }

    /// Waits until the daemon has exactly `n` recursive pins besides its initial ones.
    async fn wait_for_pins(&self, n: usize) {
        let wait_for_pins = async || self.pins().await.len() == self.n_own_pins + n;
        let found = eventually("the daemon has the expected number of pins", wait_for_pins).await;
        assert!(
            found.is_ok(),
            "{n} pins expected: {:?}\n{}",
            self.pins().await,
            self.peer.log()
        );
    }

    /// Runs garbage collection through the cluster's REST API.
    async fn collect(&self) {
        let collected = tokio::time::timeout(TIMEOUT, self.peer.rest("POST", "/ipfs/gc")).await;
        let collected = collected.expect("the collection ends");
        assert_eq!(collected.status, 200, "{}", collected.text());
        let all: Value = serde_json::from_slice(&collected.body).unwrap();
        let mut peers = all["peer_map"].as_object().unwrap().values();
        assert!(
            peers.all(|peer| peer["error"].as_str().is_none_or(str::is_empty)),
            "{all}"
        );
    }
}

/// An upload of one file whose content the test sends piece by piece.
struct Upload(UnixStream);

impl Upload {
    async fn begin(peer: &Peer, query: &str, n_bytes: usize) -> Self {
        let head = format!("--b\r\n{}\r\n\r\n", named("a"));
        let length = head.len() + n_bytes + "\r\n--b--\r\n".len();
        let mut socket = UnixStream::connect(peer.path("rest")).await.unwrap();
        let request = format!(
            "POST /add?raw-leaves=true{query} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
             Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {length}\r\n\r\n{head}"
        );
        socket.write_all(request.as_bytes()).await.unwrap();
        Self(socket)
    }

    async fn send(&mut self, content: &[u8]) {
        self.0.write_all(content).await.unwrap();
    }

    /// Completes the upload and returns the root CID from the response.
    async fn end(mut self, peer: &Peer) -> String {
        self.send(b"\r\n--b--\r\n").await;
        let mut response = Vec::new();
        tokio::time::timeout(TIMEOUT, self.0.read_to_end(&mut response))
            .await
            .expect("an answer")
            .unwrap();
        let response = RawResponse::parse(&response);
        assert!(
            response.status == 200 && response.failure().is_none(),
            "{response:?}\n{}",
            peer.log()
        );
        let mut added = response
            .body
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        let root = added.rfind(|added| added["name"] == "a").expect("the file");
        root["cid"].as_str().unwrap().to_owned()
    }
}

/// Returns 6 MB of content in which all chunks differ.
fn content() -> Vec<u8> {
    (0..1_500_000_u32).flat_map(u32::to_le_bytes).collect()
}

/// The query parameters for an unsharded and for a sharded upload, each with the number of pins
/// that the upload leaves on the IPFS daemon.
const UPLOAD_MODES: [(&str, usize); 2] = [("", 1), ("&shard=true&shard-size=2500000", 3)];

#[tokio::test(flavor = "multi_thread")]
async fn gc_keeps_the_blocks_of_a_running_upload() {
    for mut fixture in peers(|_| {}).await {
        let content = content();
        for (query, n_pins) in UPLOAD_MODES {
            let (first, second) = content.split_at(content.len() / 2);
            let mut upload = Upload::begin(&fixture.peer, query, content.len()).await;
            upload.send(first).await;
            fixture.wait_for_blocks(2).await;
            let client = fixture.peer.client("rest");
            let mut collection = JoinSet::new();
            collection.spawn(client.post("http://peer/ipfs/gc").send());
            // The garbage collection either finishes now or waits for the upload.
            let ended =
                tokio::time::timeout(Duration::from_millis(300), collection.join_next()).await;
            upload.send(second).await;
            let root = upload.end(&fixture.peer).await;
            // Run garbage collection again before any client has queried the new pin.
            fixture.collect().await;
            if ended.is_err() {
                let ended = tokio::time::timeout(TIMEOUT, collection.join_next()).await;
                assert_eq!(
                    ended
                        .expect("the collection ends")
                        .unwrap()
                        .unwrap()
                        .unwrap()
                        .status(),
                    200
                );
            }
            assert!(fixture.cat(&root).await.unwrap() == content, "{query}");
            fixture.wait_for_pins(n_pins).await;
            fixture.collect().await;
            assert!(
                fixture.cat(&root).await.unwrap() == content,
                "{query}, pinned"
            );
            assert_eq!(
                fixture
                    .peer
                    .rest("DELETE", &format!("/pins/{root}"))
                    .await
                    .status,
                200
            );
            fixture.wait_for_pins(0).await;
            fixture.collect().await;
        }
        assert!(fixture.peer.stop().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_upload_does_not_block_gc_or_lose_blocks() {
    for mut fixture in peers(|_| {}).await {
        let content = content();
        for (query, n_pins) in UPLOAD_MODES {
            let (first, second) = content.split_at(content.len() / 3);
            let mut upload = Upload::begin(&fixture.peer, query, content.len()).await;
            upload.send(first).await;
            fixture.wait_for_blocks(2).await;
            fixture.collect().await;
            fixture.collect().await;
            upload.send(second).await;
            let root = upload.end(&fixture.peer).await;
            fixture.collect().await;
            assert!(fixture.cat(&root).await.unwrap() == content, "{query}");
            fixture.wait_for_pins(n_pins).await;
            assert_eq!(
                fixture
                    .peer
                    .rest("DELETE", &format!("/pins/{root}"))
                    .await
                    .status,
                200
            );
            fixture.wait_for_pins(0).await;
            fixture.collect().await;
        }
        let mut upload = Upload::begin(&fixture.peer, "", content.len()).await;
        upload.send(&content[..content.len() / 2]).await;
        fixture.wait_for_blocks(2).await;
        fixture.collect().await;
        drop(upload);
        fixture.wait_for_pins(0).await;
        assert!(fixture.peer.stop().await.success());
    }
}

/// Uploads a small file and returns its CID.
async fn add_small(peer: &Peer, content: &[u8]) -> String {
    let request = with_file(peer.client("rest").post("http://peer/add"), content);
    let added: Value =
        serde_json::from_str(&request.send().await.unwrap().text().await.unwrap()).unwrap();
    added["cid"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn small_uploads_survive_continuous_garbage_collection() {
    for mut fixture in peers(|_| {}).await {
        let uploads = async {
            for n in 0..60 {
                let content = format!("small file {n}").into_bytes();
                let root = add_small(&fixture.peer, &content).await;
                assert_eq!(fixture.cat(&root).await.unwrap(), content);
            }
        };
        let collections = async {
            loop {
                fixture.collect().await;
            }
        };
        tokio::select! {
            () = uploads => {}
            () = collections => {}
        }
        fixture.wait_for_pins(60).await;
        assert!(fixture.peer.stop().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_takes_two_requests_as_in_go() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;

    for root in (0..20).map(cid) {
        let response = peer.rest("POST", &format!("/pins/{root}")).await;
        assert_eq!(response.status, 200);
        daemon.wait_for(&format!("pin/add?arg={root}"), 1).await;

        // These two are sent only after a second, to learn the size and to protect a slow pin.
        let mut requests = daemon.saw(&root.to_string());
        requests.retain(|line| !line.contains("files/stat") && !line.contains("block/stat"));
        assert_eq!(requests.len(), 2, "{requests:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_upload_takes_four_requests_and_is_written_again_if_it_was_collected() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let root = add_small(&peer, b"first").await;
    let is_pinned = async || {
        !peer
            .rest("GET", "/pins?filter=pinned")
            .await
            .body
            .is_empty()
    };
    eventually("the tracker has processed the pin", is_pinned)
        .await
        .unwrap();
    let n_requests = |texts: [&str; 3]| texts.map(|text| daemon.n_requests(text));
    assert_eq!(
        n_requests(["block/put", &format!("arg={root}"), "dag/import"]),
        [1, 2, 1]
    );

    let collected = "{\"Root\":{\"PinErrorMsg\":\"block was not found locally\"}}\n";
    daemon.set_rules(vec![
        Rule::stream("dag/import", &[collected], None).times(1),
    ]);
    let root = add_small(&peer, b"second").await;
    assert!(daemon.is_pinned(&root));
    assert_eq!(
        n_requests(["block/put", "pin/add", "dag/import"]),
        [3, 0, 3]
    );
    assert!(peer.stop().await.success());
}

/// Sends more `pin-update` requests than the peer has pin workers. Each request updates a pin to a
/// CID whose content is unavailable.
async fn update_to_unavailable_content(peer: &Peer) {
    let old = add_small(peer, b"old").await;
    for n in 0..12 {
        let reply = peer
            .rest("POST", &format!("/pins/{}?pin-update={old}", cid(n)))
            .await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_update_to_unavailable_content_times_out_and_frees_the_daemon() {
    let change = |config: &mut Value| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "1s".into();
    };
    for Fixture { peer, .. } in &mut peers(change).await {
        update_to_unavailable_content(peer).await;
        for n in 0..12 {
            let failed = async || {
                peer.rest("GET", &format!("/pins/{}", cid(n)))
                    .await
                    .text()
                    .contains("\"status\":\"pin_error\"")
            };
            eventually("the update has failed", failed).await.unwrap();
        }
        let collected = tokio::time::timeout(TIMEOUT, peer.rest("POST", "/ipfs/gc")).await;
        assert_eq!(collected.expect("the daemon is free").status, 200);
        assert!(peer.stop().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_stays_usable_while_pin_updates_wait_for_content() {
    let change = |config: &mut Value| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "1h".into();
    };
    for mut fixture in peers(change).await {
        update_to_unavailable_content(&fixture.peer).await;
        let waits = async || {
            fixture
                .peer
                .rest("GET", "/pins?filter=pinning")
                .await
                .documents()
                .len()
                > 1
        };
        eventually("the updates have reached the daemon", waits)
            .await
            .unwrap();
        fixture.collect().await;
        let added = fixture.daemon.send("add", &[], vec![b"new".to_vec()]);
        let added = tokio::time::timeout(TIMEOUT, added)
            .await
            .expect("the daemon adds");
        assert_eq!(
            fixture
                .cat(added[0]["Hash"].as_str().unwrap())
                .await
                .unwrap(),
            b"new"
        );
        fixture.collect().await;
        assert!(fixture.peer.stop().await.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_relays_the_error_of_an_upload_rejected_before_it_is_read() {
    for Fixture { peer, .. } in &mut peers(|_| {}).await {
        for _ in 0..10 {
            let body = vec![7; 8 << 20];
            let request = peer
                .client("proxy")
                .post("http://peer/api/v0/files/write?arg=no-slash&create=true");
            let request = request.header("content-type", "multipart/form-data; boundary=b");
            let form = [
                b"--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n",
                &body[..],
            ];
            let response = request.body(form.concat()).send().await.unwrap();
            let status = response.status().as_u16();
            let text = response.text().await.unwrap();
            assert!(
                status == 500 && text.contains("paths must start with a leading slash"),
                "{status}: {text}"
            );
        }
        assert!(peer.stop().await.success());
    }
}

/// Starts two members and waits until the first has the metrics of both.
async fn pair(here: &FakeKubo, there: &FakeKubo) -> [Peer; 2] {
    // The wait for a second machine would send further blocks.
    let mut one = Peer::init_member(here, SECRET, |config| {
        config["pin_tracker"]["writes"]["acknowledgement"] = "one_machine".into();
    });
    one.start().await;
    let addr = one.id_and_addr().await.1;
    let mut other = Peer::init_member(there, SECRET, |config| {
        config["cluster"]["peer_addresses"] = json!([addr]);
    });
    other.start().await;
    for metric in ["ping", "freespace"] {
        let known = async || {
            let metrics = one
                .rest("GET", &format!("/monitor/metrics/{metric}"))
                .await
                .text();
            metrics.matches("\"peer\"").count() == 2
        };
        eventually("both are known", known).await.unwrap();
    }
    [one, other]
}

#[tokio::test(flavor = "multi_thread")]
async fn received_blocks_are_temporarily_pinned_until_their_pin_completes() {
    let here = FakeKubo::start_distinct().await.unwrap();
    let there = FakeKubo::start_distinct().await.unwrap();
    let [mut one, mut other] = pair(&here, &there).await;
    // Make every `pin/add` request to the second peer's IPFS daemon hang.
    there.set_rules(vec![Rule::new("pin/add", vec![Part::Hang])]);
    let request = with_file(one.client("rest").post("http://peer/add"), b"new");
    let added: Value =
        serde_json::from_str(&request.send().await.unwrap().text().await.unwrap()).unwrap();
    let root = added["cid"].as_str().unwrap();
    assert_eq!(
        here.pins().get(root),
        Some(&"recursive"),
        "pinned before the response"
    );
    let temporary: Vec<String> = there.pins().into_keys().collect();
    assert!(
        temporary.len() == 1 && temporary[0] != root,
        "a temporary pin before the response: {temporary:?}"
    );
    there.wait_for(&format!("pin/add?arg={root}"), 1).await;
    assert!(there.pins().contains_key(&temporary[0]));
    there.set_pinned(root, "recursive");
    eventually("the temporary pin is removed", async || {
        there.pins().len() == 1
    })
    .await
    .unwrap();
    assert!(one.stop().await.success() && other.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_pins_of_shards_survive_a_crash() {
    let daemons = [
        FakeKubo::start_distinct().await.unwrap(),
        FakeKubo::start_distinct().await.unwrap(),
    ];
    let mut peers = pair(&daemons[0], &daemons[1]).await;
    for daemon in &daemons {
        daemon.set_rules(vec![Rule::new("pin/add", vec![Part::Hang])]);
    }
    sharded::add(&peers[0], "shard-size=4000&name=x", "f", 12_000).await;
    let mut pins = sharded::types(&peers[0]).await;
    pins.retain(|_, kind| kind != "meta-pin");
    let knows_all = async || sharded::types(&peers[1]).await.len() == pins.len() + 1;
    eventually("the other peer knows all pins", knows_all)
        .await
        .unwrap();
    // The root block that links all shards is not sent to the second peer, so that peer's daemon
    // has one temporary pin fewer.
    for (daemon, n_temp_pins) in daemons.iter().zip([pins.len(), pins.len() - 1]) {
        let has_temp_pins = async || daemon.pins().len() == n_temp_pins;
        eventually(
            "the daemon has a temporary pin for each pending pin",
            has_temp_pins,
        )
        .await
        .unwrap();
        assert!(daemon.pins().keys().all(|root| !pins.contains_key(root)));
    }
    for (peer, daemon) in peers.iter_mut().zip(&daemons) {
        peer.kill();
        daemon.set_rules(Vec::new());
        peer.start().await;
        let pinned = async || daemon.pins().keys().eq(pins.keys());
        let found = eventually("the real pins have replaced the temporary pins", pinned).await;
        assert!(
            found.is_ok(),
            "{:?}\n{pins:?}\n{}",
            daemon.pins(),
            peer.log()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn add_is_not_blocked_by_a_stuck_pin_and_a_waiting_gc() {
    for fixture in peers(|_| {}).await {
        // The daemon blocks garbage collection while it waits for the DAG's missing child block.
        let node = json!({ "child": { "/": cid(7).to_string() } })
            .to_string()
            .into_bytes();
        let stuck = fixture.daemon.send("dag/put", &[], vec![node]).await[0]["Cid"]["/"]
            .as_str()
            .unwrap()
            .to_owned();
        let pinned = tokio::time::timeout(
            TIMEOUT,
            fixture.peer.rest("POST", &format!("/pins/{stuck}")),
        )
        .await;
        assert_eq!(
            pinned
                .expect("the response does not wait for the missing block")
                .status,
            200
        );
        let is_fetching = async || {
            fixture
                .peer
                .rest("GET", &format!("/pins/{stuck}/fetching"))
                .await
                .text()
                .contains(r#""blocks":1"#)
        };
        eventually("the pin is stuck", is_fetching).await.unwrap();
        let add = async {
            let mut upload = Upload::begin(&fixture.peer, "", 5).await;
            // Give the concurrent garbage collection time to start. Kubo has no signal for this
            // that the test could wait for.
            tokio::time::sleep(Duration::from_secs(1)).await;
            upload.send(b"hello").await;
            upload.end(&fixture.peer).await
        };
        let (root, ()) = tokio::join!(add, fixture.collect());
        assert_eq!(fixture.cat(&root).await.unwrap(), b"hello");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn re_adding_pinned_content_keeps_its_daemon_pin() {
    for fixture in peers(|_| {}).await {
        let added = fixture
            .daemon
            .send(
                "add",
                &[("raw-leaves", "true"), ("pin", "false")],
                vec![b"hello".to_vec()],
            )
            .await;
        let root = added[0]["Hash"].as_str().unwrap();
        fixture
            .daemon
            .call("pin/add", &[("arg", root), ("name", "mine")])
            .await;
        let mut upload = Upload::begin(&fixture.peer, "", 5).await;
        upload.send(b"hello").await;
        assert_eq!(upload.end(&fixture.peer).await, root);
        fixture.wait_for_pins(1).await;
        let pins = fixture
            .daemon
            .call("pin/ls", &[("type", "recursive"), ("names", "true")])
            .await;
        assert_eq!(pins["Keys"][root]["Name"], "mine");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn local_content_survives_a_collection_while_its_pin_waits_for_a_worker() {
    for mut fixture in
        peers(|config| config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into()).await
    {
        let mut roots = Vec::new();
        for n in 0..3_u8 {
            let added = fixture
                .daemon
                .send("add", &[("pin", "false")], vec![vec![n; 300_000]])
                .await;
            roots.push(added[0]["Hash"].as_str().unwrap().to_owned());
        }
        // Unavailable content occupies the only worker.
        for root in (0..20).map(|n| cid(n).to_string()).chain(roots.clone()) {
            assert_eq!(
                fixture
                    .peer
                    .rest("POST", &format!("/pins/{root}"))
                    .await
                    .status,
                200
            );
        }
        fixture.daemon.call_raw("repo/gc", &[]).await.unwrap();
        for root in &roots {
            assert_eq!(fixture.cat(root).await.unwrap().len(), 300_000);
        }
        for n in 0..20 {
            assert_eq!(
                fixture
                    .peer
                    .rest("DELETE", &format!("/pins/{}", cid(n)))
                    .await
                    .status,
                200
            );
        }
        let is_replaced = async || {
            let pins = fixture.pins().await;
            pins.len() == fixture.n_own_pins + roots.len()
                && roots.iter().all(|root| pins.contains(root))
        };
        eventually("the pins have replaced the temporary pin", is_replaced)
            .await
            .unwrap();
        assert!(fixture.peer.stop().await.success());
    }
}
