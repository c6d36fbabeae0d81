//! Differential tests against a real Kubo. They are skipped unless `KUBO_BIN` is set.
//!
//! An offline daemon receives the same request bodies as the importer through `add`, and both must
//! report the same events in the same order. `ADD_CASES=10000` sets the number of random uploads,
//! `ADD_FROM=n` sets the first seed, and `ADD_SEED=n` reruns the single upload that a failure
//! names.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_types::AddParams;
use cluster_types::api::{Entry, EntryKind};
use cluster_types::testing::program_of;
use futures::{StreamExt as _, stream};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::options::{kubo_add, profile_2025};
use super::random_uploads::{self, BOUNDARY, Case};
use super::{FakeHost, MemoryUpload, add, entry, params};

/// Default number of random uploads. The environment variable `ADD_CASES` overrides it.
const N_CASES: u64 = 20;

/// Number of concurrent uploads, so that the daemon and the importer can hash at the same time.
const N_CONCURRENT: usize = 3;

/// Maximum time to wait for the daemon to start.
const TIMEOUT: Duration = Duration::from_secs(60);

fn program() -> Option<OsString> {
    program_of("KUBO_BIN")
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|value| value.parse().unwrap_or_else(|_| panic!("{name}={value}")))
}

/// An offline Kubo daemon that listens on an ephemeral port.
struct Kubo {
    _child: Child,
    port: u16,
    _repo: TempDir,
}

impl Kubo {
    async fn start(program: OsString, import: &Value) -> Self {
        let repo = tempfile::tempdir().unwrap();
        let run = |args: &[&str]| {
            let mut command = Command::new(&program);
            command
                .env("IPFS_PATH", repo.path())
                .env("IPFS_TELEMETRY", "off")
                .args(args);
            command
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .kill_on_drop(true);
            command
        };
        assert!(
            run(&["init", "--empty-repo", "--profile=test"])
                .output()
                .await
                .unwrap()
                .status
                .success()
        );
        let path = repo.path().join("config");
        let text = fs::read_to_string(&path)
            .unwrap()
            .replace(r#""sync": true"#, r#""sync": false"#);
        let mut config: Value = serde_json::from_str(&text).unwrap();
        if !import.is_null() {
            config["Import"] = import.clone();
        }
        fs::write(path, config.to_string()).unwrap();
        let mut child = run(&["daemon", "--offline"]).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let ready = async {
            while !lines
                .next_line()
                .await
                .unwrap()
                .expect("the daemon runs")
                .contains("Daemon is ready")
            {}
        };
        tokio::time::timeout(TIMEOUT, ready)
            .await
            .expect("a daemon that is ready");
        // The `api` file contains `/ip4/127.0.0.1/tcp/<port>`.
        let addr = fs::read_to_string(repo.path().join("api")).unwrap();
        let port = addr.trim().rsplit('/').next().unwrap().parse().unwrap();
        Self {
            _child: child,
            port,
            _repo: repo,
        }
    }

    /// Uploads a case to Kubo and returns one line per event, in the format of [`importer_events`].
    async fn add(&self, case: &Case) -> Vec<String> {
        let response = self.post(&query_of(case), &case.body).await;
        let (head, text) = response.split_once("\r\n\r\n").expect("a response");
        if !head.starts_with("HTTP/1.0 200 ") {
            let error: Value = serde_json::from_str(text).unwrap();
            return vec![format!("! {}", error["Message"].as_str().unwrap())];
        }
        text.lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap().to_string())
            .collect()
    }

    /// Sends an upload and returns the raw response, which HTTP/1.0 does not split into chunks.
    ///
    /// Kubo resets the connection if it refuses the options of a large upload. An HTTP library can
    /// then report the failed write instead of the refusal.
    async fn post(&self, query: &str, body: &[u8]) -> String {
        let head = format!(
            "POST /api/v0/add?{query} HTTP/1.0\r\n\
             Content-Type: multipart/form-data; boundary={BOUNDARY}\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).await.unwrap();
        socket.write_all(head.as_bytes()).await.unwrap();

        let (mut reader, mut writer) = socket.split();
        let mut response = Vec::new();
        let (sent, received) =
            tokio::join!(writer.write_all(body), reader.read_to_end(&mut response));
        assert!(!response.is_empty(), "{query}: {sent:?}, {received:?}");
        String::from_utf8(response).unwrap()
    }
}

/// Returns the query of a case. Kubo stores nothing unless the case asks for it.
fn query_of(case: &Case) -> String {
    let pairs: Vec<_> = case
        .query
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let only_hash = if case.query.iter().any(|(name, _)| *name == "only-hash") {
        ""
    } else {
        "only-hash&"
    };
    format!("{only_hash}{}", pairs.join("&"))
}

/// Imports a case as the embedded node does, and returns one line per event.
async fn importer_events(case: &Case, import: &Value) -> Vec<String> {
    let host = Arc::new(FakeHost::new());
    let lines = kubo_add(&query_of(case), import, case.body.clone(), &host).await;
    let pins: Vec<_> = host.recorded().pins.iter().map(|pin| pin.cid).collect();
    for root in pins {
        host.assert_complete(root);
    }
    lines
}

/// Describes the first event that differs from Kubo's and how to reproduce it. Returns `None` if
/// all events match.
fn difference(
    seed: u64,
    case: &Case,
    importer_events: &[String],
    kubo: &[String],
) -> Option<String> {
    // Kubo 0.42 ignores what follows "buzhash", as the importer does. Kubo 0.40 refuses it.
    if importer_events == kubo || kubo == ["! unrecognized chunker option: buzhash-anything"] {
        return None;
    }
    let mut importer_events = importer_events.to_vec();
    let mut kubo = kubo.to_vec();
    if case.has_wide {
        importer_events.sort();
        kubo.sort();
        if importer_events == kubo {
            return None;
        }
    }
    let at = importer_events
        .iter()
        .zip(&kubo)
        .take_while(|(a, b)| a == b)
        .count();
    let missing = "nothing".to_owned();
    let a = importer_events.get(at).unwrap_or(&missing);
    let b = kubo.get(at).unwrap_or(&missing);
    Some(format!(
        "ADD_SEED={seed} {:?}\n  event {at} of {} is {a}\n  Kubo has {b}\n  {}",
        case.query,
        importer_events.len(),
        case.parts.join("\n  ")
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_uploads_produce_the_same_events_as_kubo() {
    compare_random_uploads(&Value::Null, false, N_CASES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_options_produce_the_same_events_as_kubo() {
    compare_random_uploads(&Value::Null, true, N_CASES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_settings_produce_the_same_events_as_kubo() {
    let by_count = json!({
        "UnixFSDirectoryMaxLinks": 2,
        "UnixFSHAMTDirectoryMaxFanout": 16,
        "UnixFSHAMTDirectorySizeEstimation": "disabled",
        "UnixFSDAGLayout": "trickle",
        "HashFunction": "blake3",
    });
    let by_size = json!({"UnixFSHAMTDirectorySizeThreshold": "100 kB", "CidVersion": 1, "UnixFSFileMaxLinks": 5});
    for import in [profile_2025(), by_count, by_size] {
        compare_random_uploads(&import, true, N_CASES / 4).await;
    }
}

#[tokio::test]
async fn refusal_of_a_large_upload_is_received_despite_the_reset() {
    let Some(program) = program() else { return };
    let kubo = Kubo::start(program, &Value::Null).await;

    let query = "raw-leaves=true&preserve-mtime=true";
    let response = kubo.post(query, &vec![0; 32 << 20]).await;
    assert!(response.contains("raw-leaves can't be used"), "{response}");
}

/// Compares random uploads with a Kubo whose `Import` section is `import`.
async fn compare_random_uploads(import: &Value, has_options: bool, n_cases: u64) {
    let Some(program) = program() else { return };
    let kubo = Kubo::start(program, import).await;
    let from = setting("ADD_SEED").or(setting("ADD_FROM")).unwrap_or(1);
    let n_cases = if setting("ADD_SEED").is_some() {
        1
    } else {
        setting("ADD_CASES").unwrap_or(n_cases)
    };
    let mut n_events = 0;
    let mut n_bytes = 0;
    let started = Instant::now();
    let mut differences = Vec::new();
    let kubo = &kubo;
    let mut compared = stream::iter(from..from + n_cases)
        .map(|seed| async move {
            let case = random_uploads::case(seed, has_options);
            let (importer_events, kubo) =
                tokio::join!(importer_events(&case, import), kubo.add(&case));
            (
                difference(seed, &case, &importer_events, &kubo),
                importer_events.len(),
                case.body.len(),
            )
        })
        .buffer_unordered(N_CONCURRENT);
    while let Some((difference, n, bytes)) = compared.next().await {
        n_events += n;
        n_bytes += bytes;
        differences.extend(difference);
        assert!(differences.len() < 10, "{}", differences.join("\n\n"));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    eprintln!(
        "{n_cases} uploads from seed {from} on, {n_events} events, {} MiB, in {:.1?}",
        n_bytes >> 20,
        started.elapsed()
    );
}

/// The uploads from the Go implementation's tests produce the same events as in Kubo. Covers test
/// vector D10.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go_test_cases_produce_the_same_events_as_kubo() {
    let Some(program) = program() else { return };
    let kubo = Kubo::start(program, &Value::Null).await;
    for case in random_uploads::fixed() {
        let (importer_events, kubo) =
            tokio::join!(importer_events(&case, &Value::Null), kubo.add(&case));
        assert_eq!(difference(0, &case, &importer_events, &kubo), None);
    }
}

/// Fills a directory with random symlinks, subdirectories and files whose lengths are near chunk
/// boundaries.
fn fill_directory(directory: &Path, depth: usize, random: &mut StdRng) {
    let lens = [
        0usize, 1, 255, 256, 999, 1000, 1001, 65_536, 262_143, 262_144, 262_145, 800_000,
    ];
    for n in 0..random.random_range(0..6) {
        let stem = [
            "a", "été", "a b", "%2F", "<&>", ".hidden", "Z", "\"", "日本",
        ]
        .choose(random)
        .unwrap();
        let path = directory.join(format!("{stem}{n}"));
        match random.random_range(0..10) {
            0 => symlink(format!("../target-{n}"), path).unwrap(),
            1..=3 if depth < 4 => {
                fs::create_dir(&path).unwrap();
                fill_directory(&path, depth + 1, random);
            }
            _ => {
                let mut content = vec![0; *lens.choose(random).unwrap()];
                random.fill(&mut content[..]);
                fs::write(path, content).unwrap();
            }
        }
    }
}

/// Lists a directory tree in the order in which a client uploads it: parents first, and siblings by
/// name.
fn list_entries(root: &Path, below: &Path, hidden: bool, out: &mut Vec<(Entry, Bytes)>) {
    let path = below.as_os_str().as_bytes();
    let full = root.join(below);
    let kind = fs::symlink_metadata(&full).unwrap().file_type();
    if kind.is_symlink() {
        let target = fs::read_link(&full)
            .unwrap()
            .as_os_str()
            .as_bytes()
            .to_vec();
        out.push((entry(path, EntryKind::Symlink(target)), Bytes::new()));
    } else if kind.is_dir() {
        out.push((entry(path, EntryKind::Directory), Bytes::new()));
        let names: BTreeMap<_, _> = fs::read_dir(&full)
            .unwrap()
            .map(|item| (item.unwrap().file_name(), ()))
            .collect();
        for name in names
            .keys()
            .filter(|name| hidden || !name.as_bytes().starts_with(b"."))
        {
            list_entries(root, &below.join(name), hidden, out);
        }
    } else {
        out.push((
            entry(path, EntryKind::File),
            fs::read(&full).unwrap().into(),
        ));
    }
}

#[tokio::test]
async fn directories_on_disk_have_the_same_root_as_in_kubo() {
    let Some(kubo) = program() else { return };
    let repo = tempfile::tempdir().unwrap();
    let run = |arguments: &[String]| {
        let output = std::process::Command::new(&kubo)
            .env("IPFS_PATH", repo.path())
            .args(arguments)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    };
    run(&["init".into()]);
    for seed in 0..12 {
        let mut random = StdRng::seed_from_u64(seed);
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().join("top");
        fs::create_dir(&top).unwrap();
        fill_directory(&top, 0, &mut random);
        let params = AddParams {
            cid_version: random.random_range(0..2),
            raw_leaves: random.random_bool(0.5),
            wrap_with_directory: random.random_bool(0.3),
            ..params()
        };
        let hidden = random.random_bool(0.5);
        let mut arguments = ["add", "--only-hash", "-r", "-Q"]
            .map(String::from)
            .to_vec();
        arguments.push(format!("--hidden={hidden}"));
        arguments.push(format!("--cid-version={}", params.cid_version));
        arguments.push(format!("--raw-leaves={}", params.raw_leaves));
        arguments.push(format!(
            "--wrap-with-directory={}",
            params.wrap_with_directory
        ));
        arguments.push(top.to_string_lossy().into_owned());
        let mut entries = Vec::new();
        list_entries(directory.path(), Path::new("top"), hidden, &mut entries);
        let host = Arc::new(FakeHost::new());
        let (events, error) = add(params, MemoryUpload::new(entries), &host).await;
        assert_eq!(error, None, "seed {seed}");
        let root = events.last().unwrap().cid.unwrap();
        assert_eq!(
            root.to_string(),
            run(&arguments).trim(),
            "seed {seed}, {arguments:?}"
        );
        host.assert_complete(root);
    }
}
