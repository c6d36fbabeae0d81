//! Tests that no route takes a peer far beyond its `memory_limit`, or keeps other clients out.
//!
//! By default, only [`SHORT_FORM`] and [`COLLECTING`] run. With `MEMORY_SECONDS`, all routes do, and
//! a burst ends once the heap has not grown for that long. That needs a release build in
//! `IPFS_CLUSTER_SERVICE`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::proxy::ROOTS_BOUNDARY;
use cluster_compat::testing::wait::within;
use test_support::{cid, setting};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::scopes::route_patterns;
use super::*;

const LIMIT_BYTES: u64 = 128_000_000;
const MAX_HEAP_BYTES: u64 = LIMIT_BYTES * 3 / 2;
const N_PARALLEL: usize = 100;

/// The first pins are as large as a pin may be, and the others are ordinary.
const N_LARGE_PINS: usize = 3;
const N_PINS: usize = 67;

/// One route for each way in which memory is charged.
const SHORT_FORM: [(&str, &str, &str); 4] = [
    ("rest", "POST", "/add"),
    ("rest", "GET", "/pins"),
    ("rest", "GET", "/allocations/{hash}"),
    ("pinsvc", "GET", "/pins"),
];

/// One route for each place that collects a body. The node gets what the proxy passes on.
const COLLECTING: [(&str, &str); 9] = [
    ("rest", "POST /names/nothing/changes"),
    ("rest", "POST /trash/restore"),
    ("rest", "POST /restore"),
    ("pinsvc", "POST /pins"),
    ("proxy", "POST /api/v0/pin/add"),
    ("proxy", "POST /api/v0/refs"),
    ("proxy", "POST /api/v0/dag/import"),
    ("proxy", FALSE_GC_LOCK),
    ("node-socket", "POST /api/v0/block/put"),
];

/// This request gets the marker of an upper cluster's GC lock.
const FALSE_GC_LOCK: &str = "POST /api/v0/dag/import?stats=false";

/// So many bodies of [`UNFINISHED_BYTES`] exceed [`LIMIT_BYTES`] if nothing holds them back.
const N_UNFINISHED: usize = 250;
const UNFINISHED_BYTES: usize = 1_040_000;

const MULTIPART: &str = "Content-Type: multipart/form-data; boundary=B\r\n";

/// A request, apart from its credentials.
#[derive(Clone, Default)]
struct Form {
    line: String,
    headers: String,
    body: Vec<u8>,
}

impl Form {
    fn with_query(&self, query: &str) -> Self {
        Self {
            line: format!("{}?{query}", self.line),
            ..self.clone()
        }
    }

    fn with_files(mut self, files: impl Iterator<Item = (String, Vec<u8>)>) -> Self {
        for (path, content) in files {
            let head =
                format!("--B\r\nContent-Disposition: form-data; filename=\"{path}\"\r\n\r\n");
            self.body
                .extend([head.as_bytes(), &content, b"\r\n"].concat());
        }
        self.body.extend(b"--B--\r\n");
        self.headers.push_str(MULTIPART);
        self
    }

    fn to_bytes(&self, authorization: &str) -> Vec<u8> {
        let Self {
            line,
            headers,
            body,
        } = self;
        let head = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {authorization}\r\n{headers}\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        [head.as_bytes(), body].concat()
    }
}

/// Returns a request of the pinning service whose metadata is six times as long in a response.
fn large_pin(n: usize) -> String {
    json!({ "cid": cid(n).to_string(), "meta": { "k": "<".repeat(1_000_000) } }).to_string()
}

/// Returns the request line of a route. Its path names a large pin, or else a stored file.
fn request_line(method: &str, pattern: &str, file: &str) -> String {
    let large = cid(0).to_string();
    let fill = |segment| match segment {
        "{keyType:ipfs|ipns|ipld}" => "ipfs",
        "{hash}" | "{requestID}" | "{path:.*}" => large.as_str(),
        "{path:(?s).*}" => file,
        _ if segment.starts_with('{') => "nothing",
        _ => segment,
    };
    let path: Vec<&str> = pattern.split('/').map(fill).collect();
    format!("{method} {}", path.join("/"))
}

/// Returns the most costly forms of a route.
fn costly_forms(socket: &str, method: &str, pattern: &str, file: &str) -> Vec<Form> {
    let large = cid(0).to_string();
    let plain = Form {
        line: request_line(method, pattern, file),
        ..Form::default()
    };

    let cids = |first: usize| {
        let cids: Vec<String> = (first..first + 64).map(|n| cid(n).to_string()).collect();
        plain.with_query(&format!("cids={}", cids.join(",")))
    };
    let page = || plain.with_query("limit=1000");
    match (socket, method, pattern.trim_start_matches("/api/v0")) {
        (_, "POST", "/add" | "/names/{name}") => uploads(&plain),
        (_, "POST", "/names/{name}/changes") => uploads(&plain.with_query("to=/")),
        (_, "POST", "/tree/changes") => uploads(&plain.with_query("to=nothing/")),
        (_, "PUT", "/folders/{path:(?s).*}") => vec![Form {
            line: "PUT /folders/nothing/film".to_owned(),
            body: vec![7; 12 << 20],
            ..plain
        }],
        ("rest", "GET", "/pins" | "/files") => vec![cids(0), cids(N_LARGE_PINS), page(), plain],
        ("rest", "GET", "/replicas") => vec![cids(0), cids(N_LARGE_PINS)],
        ("rest", "GET", "/allocations") => vec![page(), plain],
        ("pinsvc", "GET", "/pins") => {
            let cids: Vec<String> = (0..10).map(|n| cid(n).to_string()).collect();
            vec![page(), plain.with_query(&format!("cid={}", cids.join(",")))]
        }
        ("rest", "PATCH" | "PUT", _) => vec![plain.with_query("name=other")],
        ("pinsvc", "POST", "/pins" | "/pins/{requestID}") => {
            let body = large_pin(0).into_bytes();
            vec![Form { body, ..plain }]
        }
        ("proxy", _, "/pin/add" | "/pin/rm" | "/pin/ls") => {
            vec![plain.with_query(&format!("arg={large}")), plain]
        }
        ("proxy", _, "/block/put" | "/dag/put" | "/dag/import" | "/files/write") => {
            let block = (String::new(), vec![b'1'; 1 << 20]);
            vec![plain.with_query("pin=true").with_files([block].into_iter())]
        }
        ("proxy", ..) => vec![plain.with_query(&format!("arg={file}"))],
        _ => vec![plain],
    }
}

/// Returns uploads with the largest chunks, and ones whose output is 150 times as long as they are.
fn uploads(plain: &Form) -> Vec<Form> {
    let deep = |query: &str| {
        let path = |n| format!("top/{n}/{}file", "dd/".repeat(600));
        let files = (0..150).map(|n| (path(n), b"x".to_vec()));
        plain.with_query(query).with_files(files)
    };
    let mut behind_a_proxy = deep("progress=true");
    behind_a_proxy
        .headers
        .push_str("X-Forwarded-Proto: https\r\n");

    let film = ("film".to_owned(), vec![7; 12 << 20]);
    let large_chunks = plain.with_query("chunker=size-2000000");
    vec![
        deep("stream-channels=false"),
        behind_a_proxy,
        large_chunks.with_files([film].into_iter()),
    ]
}

/// Returns a request whose body lacks its end. The body is a form, whose one file begins like a CAR
/// file with a long header.
fn unfinished(line: &str, authorization: &str) -> Vec<u8> {
    let mut content = vec![b' '; UNFINISHED_BYTES];
    content[..3].copy_from_slice(&[0xff, 0xff, 0x3f]);
    let form = Form {
        line: line.to_owned(),
        ..Form::default()
    };

    let mut form = form.with_files([("file".to_owned(), content)].into_iter());
    if line == FALSE_GC_LOCK {
        form.headers = MULTIPART.replace("\r\n", &format!("; note={ROOTS_BOUNDARY}\r\n"));
    }

    let mut bytes = form.to_bytes(authorization);
    bytes.truncate(bytes.len() - 100);
    bytes
}

fn heap_bytes(peer: &Peer) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).unwrap();
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = kib.expect("the peer runs").trim_end_matches("kB").trim();
    kib.parse::<u64>().unwrap() << 10
}

/// Waits until the allocator has returned the pages of the previous burst, which takes it up to two
/// seconds.
async fn wait_for_freed_pages(peer: &Peer) {
    let began = Instant::now();
    while heap_bytes(peer) > LIMIT_BYTES / 2 && began.elapsed() < Duration::from_secs(3) {
        sleep(Duration::from_millis(50)).await;
    }
}

/// Sends a request, and returns its connection when the response begins. The rest stays unread.
async fn begin(socket: PathBuf, request: Arc<[u8]>) -> UnixStream {
    let mut connection = UnixStream::connect(socket).await.unwrap();
    // The peer may respond early, or close the connection of a stalled client.
    let _ = connection.write_all(&request).await;
    let _ = connection.read_u8().await;
    connection
}

/// Sends parallel requests, and then those of a second client. Returns the largest heap meanwhile.
async fn burst(peer: &Peer, socket: &str, request: Vec<u8>, n_parallel: usize) -> u64 {
    let calm_for =
        setting("MEMORY_SECONDS").map_or(Duration::from_millis(400), Duration::from_secs);
    let request: Arc<[u8]> = request.into();
    let mut waiting = JoinSet::new();
    for _ in 0..n_parallel {
        waiting.spawn(begin(peer.path(socket), Arc::clone(&request)));
    }

    let mut answered = Vec::new();
    let mut peak = heap_bytes(peer);
    let mut grown_at = Instant::now();
    while !waiting.is_empty() && grown_at.elapsed() < calm_for && peak <= MAX_HEAP_BYTES {
        sleep(Duration::from_millis(5)).await;
        answered.extend(std::iter::from_fn(|| waiting.try_join_next()));

        let heap = heap_bytes(peer);
        if heap > peak + (1 << 20) {
            peak = heap;
            grown_at = Instant::now();
        }
    }

    within("a second client is served", use_as_operator(peer)).await;
    peak.max(heap_bytes(peer))
}

async fn use_as_operator(peer: &Peer) {
    let added = upload(peer, "rest", "/add", ADMIN, b"mine").await;
    assert_eq!(added.documents().len(), 1, "{}", added.text());

    let listed = call(peer, "rest", "GET /allocations?name=absent", ADMIN).await;
    assert_eq!(listed.status, 204, "{}", listed.text());
}

async fn pin_large(peer: &Peer, n: usize) {
    let pinned = reply(request(peer, "pinsvc", "POST /pins", ADMIN).body(large_pin(n))).await;
    assert_eq!(pinned.status, 202);
}

async fn limited_peer(daemon: &FakeKubo) -> Peer {
    let mut peer = protected_peer(daemon, |config| {
        config["cluster"]["memory_limit"] = LIMIT_BYTES.to_string().into();
    });
    start(&mut peer).await;
    peer
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn every_route_stays_within_the_memory_limit() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = limited_peer(&daemon).await;
    let greedy = bearer(&peer, "name=greedy&scope=admin").await;

    for n in 0..N_LARGE_PINS {
        pin_large(&peer, n).await;
    }
    for n in N_LARGE_PINS..N_PINS {
        call(&peer, "rest", &format!("POST /pins/{}", cid(n)), ADMIN).await;
    }
    let content: Vec<u8> = (0..4_u32 << 20).map(|n| (n % 251) as u8).collect();
    let added = upload(&peer, "rest", "/add", ADMIN, &content).await;
    let file = added.documents()[0]["cid"].as_str().unwrap().to_owned();

    let mut routes = route_patterns();
    if setting("MEMORY_SECONDS").is_none() {
        routes.retain(|(socket, method, path, _)| SHORT_FORM.contains(&(socket, method, path)));
        assert_eq!(routes.len(), SHORT_FORM.len());
    }

    for (socket, method, pattern, _) in routes {
        for form in costly_forms(socket, method, &pattern, &file) {
            let line = cluster_compat::types::excerpt(&form.line);
            wait_for_freed_pages(&peer).await;
            let began = Instant::now();
            let heap = burst(&peer, socket, form.to_bytes(&greedy), N_PARALLEL).await;
            println!(
                "{:>4} MB {:>7.1?} {socket} {line}",
                heap / 1_000_000,
                began.elapsed()
            );
            assert!(heap <= MAX_HEAP_BYTES, "{socket} {line} takes {heap} bytes");

            if method != "GET" && form.line.contains(&cid(0).to_string()) {
                pin_large(&peer, 0).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn unfinished_bodies_on_every_route_stay_within_the_memory_limit() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut routes = Vec::from_iter(COLLECTING.map(|(socket, line)| (socket, line.to_owned())));
    if setting("MEMORY_SECONDS").is_some() {
        for (socket, method, pattern, _) in route_patterns() {
            if !pattern.ends_with("/shutdown") {
                routes.push((socket, request_line(method, &pattern, "nothing")));
            }
        }
    }

    for (socket, line) in routes {
        // A used peer would still be busy with the requests that waited.
        let mut peer = protected_peer(&daemon, |config| {
            config["cluster"]["memory_limit"] = LIMIT_BYTES.to_string().into();
            embed(config);
        });
        start(&mut peer).await;
        let greedy = bearer(&peer, "name=greedy&scope=admin").await;

        let heap = burst(&peer, socket, unfinished(&line, &greedy), N_UNFINISHED).await;
        println!("{:>4} MB {socket} {line}", heap / 1_000_000);
        assert!(heap <= LIMIT_BYTES, "{socket} {line} takes {heap} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_that_outgrow_the_limit_together_all_end() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["cluster"]["memory_limit"] = "64MiB".into();
    });
    start(&mut peer).await;

    let add = async |n: u8| upload(&peer, "rest", "/add", ADMIN, &vec![n; 2 << 20]).await;
    let uploads = futures::future::join_all((0..40).map(add));
    for added in within("all uploads end", uploads).await {
        assert_eq!(added.documents().len(), 1, "{}", added.text());
    }
}

#[tokio::test]
async fn slow_uploads_hold_little_and_keep_nobody_out() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = limited_peer(&daemon).await;
    let anna = bearer(&peer, "name=anna&scope=own").await;

    let film = ("film".to_owned(), vec![7; 1 << 20]);
    let form = Form {
        line: "POST /add".to_owned(),
        ..Form::default()
    };
    let bytes = form.with_files([film].into_iter()).to_bytes(&anna);
    let mut slow = Vec::new();
    for _ in 0..20 {
        let mut connection = UnixStream::connect(peer.path("rest")).await.unwrap();
        connection.write_all(&bytes[..4000]).await.unwrap();
        slow.push(connection);
    }

    let backup = within("the backup", call(&peer, "rest", "GET /backup", ADMIN)).await;
    assert_eq!(backup.status, 200);
    let own = within("her upload", upload(&peer, "rest", "/add", &anna, b"note")).await;
    assert_eq!(own.documents().len(), 1, "{}", own.text());
    assert_eq!(peer.logged("stalled connections"), [""; 0]);
}
