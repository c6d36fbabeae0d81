//! Tests `ipfs-cluster-ctl archive` with clusters of embedded nodes, a directory and S3 servers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use cluster_compat::go::time::Time;
use cluster_compat::testing::program_of;
use serde_json::{Value, json};
use test_support::{
    Members, Peer, eventually, eventually_within, free_port, send, spawn_quiet, with_file,
};

use crate::node::cluster::{add, call_node, content, start_with, statuses};
use crate::storage::backup::succeeded;

const KEY_ID: &str = "key-id-of-the-test";
const SECRET_KEY: &str = "secret-key-of-the-test";

/// An archive, and the variables that lead to it.
pub(crate) struct Target {
    dir: tempfile::TempDir,
    location: String,
    variables: Vec<(&'static str, String)>,
    /// The S3 server, and its URL.
    server: Option<(Child, String)>,
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some((server, _)) = &mut self.server {
            let _ = server.kill().and_then(|()| server.wait());
        }
    }
}

impl Target {
    pub(crate) fn at(dir: &Path) -> Self {
        let mut this = Self::directory();
        this.location = dir.display().to_string();
        this
    }

    pub(crate) fn directory() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let location = dir.path().join("archive").display().to_string();
        Self {
            dir,
            location,
            variables: Vec::new(),
            server: None,
        }
    }

    /// Starts SeaweedFS on the loopback interface.
    async fn seaweedfs() -> Option<Self> {
        let mut weed = Command::new(program_of("WEED_BIN")?);
        let mut this = Self::directory();
        let credentials = json!([{ "accessKey": KEY_ID, "secretKey": SECRET_KEY }]);
        let identity = json!({ "name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"] });
        fs::write(
            this.dir.path().join("s3.json"),
            json!({ "identities": [identity] }).to_string(),
        )
        .unwrap();
        let s3 = free_port();
        let filer = free_port();
        weed.current_dir(this.dir.path())
            .env("HOME", this.dir.path());
        weed.args(
            "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3 -s3.config=s3.json -s3.port.iceberg=0"
                .split(' '),
        );
        weed.args([
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=50",
            "-volume.minFreeSpace=0",
        ]);
        for (part, port) in [
            ("master", free_port()),
            ("volume", free_port()),
            ("filer", filer),
            ("s3", s3),
        ] {
            weed.args([
                format!("-{part}.port={port}"),
                format!("-{part}.port.grpc={}", free_port()),
            ]);
        }
        let bucket = format!("http://127.0.0.1:{filer}/buckets/cold");
        let endpoint = this.start_server(&mut weed, s3);
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let is_up = async || {
            let written = client
                .put(format!("{bucket}/probe"))
                .body(vec![0; 4096])
                .send()
                .await;
            written.is_ok_and(|reply| reply.status().is_success())
                && client.get(&endpoint).send().await.is_ok()
        };
        eventually_within(
            std::time::Duration::from_secs(120),
            "SeaweedFS stores files",
            is_up,
        )
        .await
        .unwrap();
        Some(this)
    }

    /// Starts MinIO on the loopback interface. Its bucket has Object Lock with a default retention.
    async fn minio() -> Option<Self> {
        let mut minio = Command::new(program_of("MINIO_BIN")?);
        let mut this = Self::directory();
        let port = free_port();
        minio
            .args(["server", "--address", &format!("127.0.0.1:{port}")])
            .arg(this.dir.path().join("data"))
            .env("HOME", this.dir.path())
            .env("MINIO_ROOT_USER", KEY_ID)
            .env("MINIO_ROOT_PASSWORD", SECRET_KEY)
            .env("MINIO_BROWSER", "off")
            .env("MINIO_UPDATE", "off");
        this.start_server(&mut minio, port);

        let create = ["-XPUT", "-H", "x-amz-bucket-object-lock-enabled: true"];
        let is_created = async || this.call_bucket("", &create).status.success();
        eventually_within(
            std::time::Duration::from_secs(120),
            "MinIO has a bucket",
            is_created,
        )
        .await
        .unwrap();

        let retention = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                         <Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days>\
                         </DefaultRetention></Rule></ObjectLockConfiguration>";
        succeeded(this.call_bucket("?object-lock=", &["-XPUT", "-d", retention]));
        Some(this)
    }

    /// Starts an S3 server, places the archive in its bucket `cold`, and returns the server's URL.
    fn start_server(&mut self, server: &mut Command, port: u16) -> String {
        let endpoint = format!("http://127.0.0.1:{port}");
        self.server = Some((spawn_quiet(server), endpoint.clone()));
        self.location = "s3://cold/pins".into();
        self.variables = vec![
            ("AWS_ACCESS_KEY_ID", KEY_ID.into()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.into()),
            ("AWS_ENDPOINT_URL", endpoint.clone()),
        ];
        endpoint
    }

    /// Sends a signed request to the bucket with curl.
    fn call_bucket(&self, query: &str, args: &[&str]) -> Output {
        let (_, endpoint) = self.server.as_ref().unwrap();
        Command::new("curl")
            .args(["-sSf", "--noproxy", "*", "--max-time", "30"])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3"])
            .args(["--user", &format!("{KEY_ID}:{SECRET_KEY}")])
            .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(args)
            .arg(format!("{endpoint}/cold{query}"))
            .output()
            .unwrap()
    }

    /// Returns an `archive` command. `words` are its name and its arguments.
    pub(crate) fn command(&self, socket: &Path, words: &str) -> Command {
        let (name, args) = words.split_once(' ').unwrap_or((words, ""));
        let mut ctl = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
        ctl.env_clear()
            .envs(self.variables.clone())
            .stdin(Stdio::null());
        ctl.args([
            "--enc=json",
            "--host",
            &format!("/unix{}", socket.display()),
            "archive",
            name,
            &self.location,
        ]);
        ctl.args(args.split_whitespace());
        ctl
    }

    pub(crate) fn run(&self, peer: &Peer, words: &str) -> Output {
        self.command(&peer.path("rest"), words).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its summary.
    #[track_caller]
    pub(crate) fn summary(&self, peer: &Peer, words: &str) -> Value {
        serde_json::from_str(&succeeded(self.run(peer, words))).unwrap()
    }

    fn cars(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(Path::new(&self.location).join("cars"))
            .into_iter()
            .flatten();
        files
            .map(|file| file.unwrap().path())
            .filter(|file| file.extension().is_some_and(|end| end == "car"))
            .collect()
    }

    fn has_a_car(&self) -> bool {
        if self.server.is_none() {
            return !self.cars().is_empty();
        }
        succeeded(self.call_bucket("?list-type=2", &[])).contains(".car<")
    }

    /// Kills a run that has written one CAR file. A relay keeps it from finishing, because it
    /// passes only 20 MiB.
    async fn kill_a_run(&self, peer: &Peer) {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let socket = self.dir.path().join("relay");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let budget = tokio::sync::Semaphore::new(20 << 20);
        let relay = async |client: tokio::net::UnixStream| {
            let (mut requests, mut to_client) = client.into_split();
            let (mut responses, mut to_peer) = tokio::net::UnixStream::connect(peer.path("rest"))
                .await
                .unwrap()
                .into_split();
            let back = async {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(n @ 1..) = responses.read(&mut buffer).await {
                    budget.acquire_many(n as u32).await.unwrap().forget();
                    let _ = to_client.write_all(&buffer[..n]).await;
                }
            };
            tokio::select! { _ = tokio::io::copy(&mut requests, &mut to_peer) => {}, () = back => {} }
        };
        let clients = futures::stream::poll_fn(|cx| {
            listener
                .poll_accept(cx)
                .map(|client| Some(client.unwrap().0))
        });
        let mut run = spawn_quiet(&mut self.command(&socket, "create"));
        let written = tokio::select! {
            () = futures::StreamExt::for_each_concurrent(clients, None, &relay) => unreachable!(),
            written = eventually("a CAR file is written", async || self.has_a_car()) => written,
        };
        run.kill().and_then(|()| run.wait()).unwrap();
        written.unwrap();
    }
}

pub(crate) async fn start_cluster() -> Members {
    start_cluster_with(|_| {}).await
}

/// Gives the peers the default ping interval. On a busy machine, a large upload can delay their
/// pings by many seconds, and a destination whose ping has expired is given up.
fn tolerate_large_uploads(config: &mut Value) {
    config["cluster"]["monitor_ping_interval"] = "15s".into();
}

async fn start_cluster_with(change: fn(&mut Value)) -> Members {
    let members = start_with(|at, config| {
        change(config);
        config["cluster"]["peername"] = format!("peer{at}").into();
        config["api"]["ipfsproxy"]["mode"] = "kubo".into();
        config["api"]["restapi"]["max_header_bytes"] = (1 << 16).into();
    })
    .await;
    for at in 0..3 {
        members.wait_for_metrics(at, &[0, 1, 2]).await;
    }
    members
}

/// Returns the pins by CID, with their file names, and with the number of their peers in place of
/// those.
async fn pinset(peer: &Peer) -> BTreeMap<String, Value> {
    let describe = |mut pin: Value| {
        pin["allocations"] = pin["allocations"].as_array().map(Vec::len).into();
        // A restored part gets the present time, so that it does not look abandoned before its root
        // is restored.
        if pin["type"] == "shard-pin" || pin["type"] == "clusterdag-pin" {
            pin["timestamp"] = Value::Null;
        }
        pin["file"] = json!([pin["file"]["name"], pin["file"]["other_names"]]);
        (pin["cid"].as_str().unwrap().to_owned(), pin)
    };
    peer.rest("GET", "/files?filter=all")
        .await
        .documents()
        .into_iter()
        .map(describe)
        .collect()
}

pub(crate) async fn wait_until_pinned(members: &Members) {
    let is_done = async || {
        members.peers[0]
            .rest("GET", "/pins?filter=queued,pinning,error")
            .await
            .documents()
            .is_empty()
    };
    eventually("all pins are pinned", is_done)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
}

async fn read(peer: &Peer, cid: &str, format: &str) -> Vec<u8> {
    let reply = peer
        .client("rest")
        .get(format!("http://peer/content/{cid}?format={format}"))
        .send()
        .await
        .unwrap();
    assert_eq!(reply.status(), 200, "{cid}");
    reply.bytes().await.unwrap().to_vec()
}

/// Makes a pin of each kind, and returns the CID of the sharded one.
async fn fill(members: &Members) -> String {
    let peer = &members.peers[0];
    let bytes = content(26 << 20);
    let two = "replication-min=2&replication-max=2";
    add(
        peer,
        &format!("name=large&meta-owner=ann&expire-in=1000h&{two}"),
        &bytes[..24 << 20],
    )
    .await;
    let sharded = add(
        peer,
        &format!("name=sharded&shard=true&shard-size=600000&{two}"),
        &bytes[24 << 20..],
    )
    .await;
    let tiny = add(peer, "name=inlined&inline=true&cid-version=1", b"tiny").await;
    let named = peer
        .rest("PUT", &format!("/files/{tiny}?name=first&name=second"))
        .await;
    assert_eq!(
        named.documents()[0]["file"]["other_names"],
        json!(["second"])
    );
    let direct = add(peer, "no-pin=true", &bytes[7..600_000]).await;
    assert_eq!(
        peer.rest("POST", &format!("/pins/{direct}?mode=direct&name=direct"))
            .await
            .status,
        200
    );
    let token = peer
        .rest("POST", "/tokens?name=ci&scope=add")
        .await
        .documents()
        .remove(0);
    for query in ["name=shared", "name=of-ci&expire-in=500h"] {
        let mut request = peer.client("rest").post(format!("http://peer/add?{query}"));
        if query != "name=shared" {
            request = request.bearer_auth(token["token"].as_str().unwrap());
        }
        assert!(
            with_file(request, b"two claims")
                .send()
                .await
                .unwrap()
                .text()
                .await
                .unwrap()
                .contains("cid")
        );
    }
    for (version, text) in [(1, b"one"), (2, b"two")] {
        let publish = with_file(peer.client("rest").post("http://peer/names/site"), text);
        assert_eq!(publish.send().await.unwrap().status(), 200);
        let is_current = async || {
            peer.rest("GET", "/names/site").await.documents()[0]["current"]["version"] == version
        };
        eventually("the version is current", is_current)
            .await
            .unwrap();
    }
    let write = peer
        .client("proxy")
        .post("http://peer/api/v0/files/write?arg=/note&create=true");
    assert_eq!(
        with_file(write, b"in MFS").send().await.unwrap().status(),
        200
    );
    let has_root = async || peer.pins().await.values().any(|name| name == "mfs/peer0");
    eventually("the MFS root is pinned", has_root)
        .await
        .unwrap();
    wait_until_pinned(members).await;
    sharded
}

/// Adds 11 MB of metadata to the pinset, so that its manifest needs a multipart upload.
async fn archive_a_manifest_of_two_parts(target: &Target, peer: &Peer) {
    // JSON has six bytes for this character.
    let query = format!("meta-filler={}", "%01".repeat(20_000));
    for n in 0..92 {
        add(peer, &query, &[n]).await;
    }

    target.summary(peer, "create");
    target.summary(peer, "verify");

    let listing = succeeded(target.call_bucket("?list-type=2&prefix=pins%2Fruns", &[]));
    let largest = listing
        .split("<Size>")
        .filter_map(|rest| rest.split_once('<')?.0.parse::<u64>().ok())
        .max();
    assert!(largest > Some(10 << 20), "{listing}");
}

async fn cluster_survives_the_loss_of_every_peer(target: Target) {
    let old = start_cluster_with(tolerate_large_uploads).await;
    let sharded = fill(&old).await;
    let peer = &old.peers[0];
    let pins = pinset(peer).await;
    let mut cars = BTreeMap::new();
    for cid in pins.keys() {
        cars.insert(cid, read(peer, cid, "car").await);
    }
    assert!(
        pins.values()
            .any(|pin| pin["metadata"]["pinned-for:token/ci"].is_string()),
        "{pins:#?}"
    );

    target.kill_a_run(peer).await;
    assert_eq!(target.run(peer, "ls").status.code(), Some(10));
    let run = target.summary(peer, "create");
    assert!(
        run["pins"] == pins.len() && run["added_bytes"].as_u64().unwrap() < 11 << 20,
        "{run}"
    );
    assert_eq!(target.summary(peer, "create")["added_bytes"], 0);
    assert_eq!(
        target.summary(peer, "prune --keep-last 1")["removed_runs"],
        json!([run["id"]])
    );
    assert_eq!(target.summary(peer, "verify")["runs"], 1);
    drop(old);

    let new = start_cluster_with(tolerate_large_uploads).await;
    let peer = &new.peers[0];
    target.summary(peer, "restore sharded");
    let is_sharded = |pin: &&Value| pin["name"].as_str().unwrap().starts_with("sharded");
    assert_eq!(
        peer.pins().await.len(),
        pins.values().filter(is_sharded).count()
    );
    assert!(peer.pins().await.contains_key(&sharded));
    target.summary(peer, "restore");
    assert_eq!(peer.rest("POST", "/ipfs/gc").await.status, 200);
    wait_until_pinned(&new).await;
    if eventually("the pinset is as before", async || {
        pinset(peer).await == pins
    })
    .await
    .is_err()
    {
        let restored = pinset(peer).await;
        for (cid, pin) in &pins {
            assert_eq!(restored.get(cid), Some(pin));
        }
        assert_eq!(restored.len(), pins.len());
    }
    for (cid, car) in cars {
        assert!(read(peer, cid, "car").await == car, "{}", pins[cid]);
    }
    assert_eq!(
        peer.rest("GET", "/names/site").await.documents()[0]["current"]["version"],
        2
    );
    assert_eq!(
        peer.rest("POST", "/ipfs/mfs/restore?peer=peer0")
            .await
            .status,
        200
    );
    assert_eq!(
        call_node(&new, 0, "files/read?arg=/note").await,
        (200, b"in MFS".to_vec())
    );

    if target.server.is_some() {
        archive_a_manifest_of_two_parts(&target, peer).await;

        let mut command = target.command(&peer.path("rest"), "verify");
        let refused = command
            .env("AWS_SECRET_ACCESS_KEY", "wrong-secret")
            .env("GOLOG_LOG_LEVEL", "debug")
            .output()
            .unwrap();
        let text = format!("{refused:?}");
        assert!(
            text.contains("403") && !text.contains("wrong-secret") && !text.contains("key-id"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_restored_from_a_directory() {
    cluster_survives_the_loss_of_every_peer(Target::directory()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_restored_from_minio_with_object_lock() {
    let Some(target) = Target::minio().await else {
        return;
    };
    cluster_survives_the_loss_of_every_peer(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_is_restored_from_seaweedfs() {
    let Some(target) = Target::seaweedfs().await else {
        return;
    };
    cluster_survives_the_loss_of_every_peer(target).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_recovers_what_damage_does_not_touch_and_shortens_no_pin() {
    let members = start_cluster().await;
    let target = Target::directory();
    let peer = &members.peers[0];
    let mut cids = Vec::new();
    let mut cars = Vec::<PathBuf>::new();
    // Each run writes one CAR file with two pins.
    for n in 0..8 {
        cids.push(
            add(
                peer,
                &format!("name=pin{n}&expire-in=100h"),
                format!("content {n}").repeat(50).as_bytes(),
            )
            .await,
        );
        if n % 2 == 1 {
            target.summary(peer, "create --parallel 1");
            cars.push(
                target
                    .cars()
                    .into_iter()
                    .find(|car| !cars.contains(car))
                    .unwrap(),
            );
        }
    }
    let mut bytes = fs::read(&cars[0]).unwrap();
    bytes[200] ^= 1;
    fs::write(&cars[0], bytes).unwrap();
    let bytes = fs::read(&cars[1]).unwrap();
    fs::write(&cars[1], &bytes[..bytes.len() - 1]).unwrap();
    fs::remove_file(&cars[2]).unwrap();

    assert_eq!(
        peer.rest("POST", &format!("/pins/{}?name=renamed", cids[7]))
            .await
            .status,
        200
    );
    for cid in &cids[..7] {
        assert_eq!(
            peer.rest("DELETE", &format!("/pins/{cid}")).await.status,
            200
        );
    }
    for at in 0..3 {
        for cid in &cids[..7] {
            let is_collected = async || {
                call_node(&members, at, "repo/gc").await;
                call_node(&members, at, &format!("block/stat?arg={cid}&offline=true"))
                    .await
                    .0
                    == 500
            };
            eventually("the content is gone", is_collected)
                .await
                .unwrap();
        }
    }
    let restored = target.run(peer, "restore");
    let text = String::from_utf8_lossy(&restored.stdout);
    let failed: Vec<bool> = cids.iter().map(|cid| text.contains(cid)).collect();
    let n_failed: Vec<usize> = failed
        .chunks(2)
        .map(|pair| pair.iter().filter(|is| **is).count())
        .collect();
    assert_eq!(
        (restored.status.code(), n_failed),
        (Some(3), vec![1, 1, 2, 0]),
        "{restored:?}"
    );
    for (cid, _) in cids
        .iter()
        .zip(failed)
        .filter(|(_, has_failed)| !has_failed)
    {
        eventually("it is pinned", async || {
            statuses(&members, cid).await == ["pinned"; 3]
        })
        .await
        .unwrap();
    }
    let kept = &pinset(peer).await[&cids[7]];
    assert!(
        kept["name"] == "renamed" && kept["expire_at"] == "0001-01-01T00:00:00Z",
        "{kept}"
    );

    let verified = target.run(peer, "verify");
    let names = cars.iter().map(|car| {
        String::from_utf8_lossy(&verified.stdout)
            .contains(car.file_name().unwrap().to_str().unwrap())
    });
    assert_eq!(
        (verified.status.code(), names.collect()),
        (Some(3), vec![true, true, true, false]),
        "{verified:?}"
    );

    assert_eq!(
        peer.rest("POST", &format!("/pins/{}?expire-in=1h", cids[7]))
            .await
            .status,
        200
    );
    let expires = async || pinset(peer).await[&cids[7]]["expire_at"] != "0001-01-01T00:00:00Z";
    eventually("the pin has an expiry time", expires)
        .await
        .unwrap();
    let warned = target.run(peer, "restore pin7");
    assert!(
        String::from_utf8_lossy(&warned.stderr).contains("earlier than in the archive"),
        "{warned:?}"
    );

    let unknown = target.run(peer, "restore pin9");
    assert_eq!(unknown.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&unknown.stderr).contains("error using the archive: "),
        "{unknown:?}"
    );
    assert_eq!(
        send(&peer.client("rest"), "POST", "/restore")
            .await
            .unwrap()
            .status,
        400
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_version_that_its_name_no_longer_keeps_stays_pinned() {
    let members = start_cluster().await;
    let target = Target::directory();
    let peer = &members.peers[0];
    let current =
        async || peer.rest("GET", "/names/site").await.documents().remove(0)["current"].take();
    let publish = async |version: u64, text: &[u8; 3]| {
        let request = with_file(
            peer.client("rest").post("http://peer/names/site?keep=1"),
            text,
        );
        assert_eq!(request.send().await.unwrap().status(), 200);
        eventually("the version is current", async || {
            current().await["version"] == version
        })
        .await
        .unwrap();
    };
    publish(1, b"one").await;
    let first = current().await["cid"].as_str().unwrap().to_owned();
    target.summary(peer, "create");
    publish(2, b"two").await;
    let is_released = async || !pinset(peer).await.contains_key(&first);
    eventually_within(
        std::time::Duration::from_secs(60),
        "it is released",
        is_released,
    )
    .await
    .unwrap();

    target.summary(peer, "restore");
    eventually("it is restored", async || {
        pinset(peer).await.contains_key(&first)
    })
    .await
    .unwrap();
    let restored = pinset(peer).await[&first].to_string();
    assert!(!restored.contains("pinned-for:name/"), "{restored}");
    assert_eq!(current().await["version"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn named_pin_that_has_expired_but_is_not_removed_yet_is_kept() {
    let members = start_cluster().await;
    let target = Target::directory();
    let peer = &members.peers[0];
    let cid = add(peer, "name=brief&expire-in=100h", b"brief").await;
    wait_until_pinned(&members).await;
    // The next run then needs no content, and is quick.
    target.summary(peer, "create");
    let expiry = async || {
        pinset(peer)
            .await
            .get(&cid)
            .map(|pin| pin["expire_at"].as_str().unwrap().to_owned())
    };
    let first = expiry().await;
    assert_eq!(
        peer.rest("POST", &format!("/pins/{cid}?name=brief&expire-in=15s"))
            .await
            .status,
        200
    );
    let is_brief = async || expiry().await != first;
    eventually("the expiry time is shortened", is_brief)
        .await
        .unwrap();
    target.summary(peer, "create");
    let has_expired = async || {
        expiry()
            .await
            .is_none_or(|at| Time::parse_rfc3339(&at).unwrap() < Time::now())
    };
    eventually_within(
        std::time::Duration::from_secs(60),
        "it expires",
        has_expired,
    )
    .await
    .unwrap();

    let restored = target.run(peer, "restore brief");
    assert!(
        String::from_utf8_lossy(&restored.stderr).contains("now has no expiry time"),
        "{restored:?}"
    );
    let is_kept = async || {
        expiry()
            .await
            .is_some_and(|at| at == "0001-01-01T00:00:00Z")
    };
    eventually("it is kept", is_kept).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn import_from_a_pinning_service_includes_sharded_pins() {
    let address = format!("127.0.0.1:{}", free_port());
    let listen = format!("/ip4/{}", address.replace(':', "/tcp/"));
    let members = start_with(|at, config| {
        if at == 0 {
            config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": listen });
        }
    })
    .await;
    let peer = &members.peers[0];
    add(
        peer,
        "name=film&shard=true&shard-size=600000",
        &content(1 << 20),
    )
    .await;
    wait_until_pinned(&members).await;
    let root = peer
        .rest("GET", "/allocations?filter=meta-pin")
        .await
        .documents()
        .remove(0);
    let sharded = root["cid"].as_str().unwrap();
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let plain = client
        .get(format!("http://{address}/pins"))
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    let plain: Value = serde_json::from_str(&plain).unwrap();
    assert_eq!(
        (&plain["count"], &plain["results"][0]["pin"]["cid"]),
        (&json!(1), &root["cid"])
    );

    let mut import = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    import
        .env_clear()
        .args(["--host", &format!("/unix{}", peer.path("rest").display())]);
    let listed = import
        .args(["pin", "import", "--dry-run", &format!("http://{address}")])
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&listed.stdout),
        format!("{sharded} | film | recursive\n"),
        "{listed:?}"
    );
}
