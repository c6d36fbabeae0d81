//! Sends truncated, corrupt and malicious uploads to a peer process through the REST API and the
//! proxy. Each must be rejected with a reason, nothing may be pinned, and the peer must keep
//! working in bounded memory.

use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Peer, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use crate::drivers::raw_http::{self, Body, RawResponse, exchange};
use crate::uploads::car_attacks;
use crate::uploads::multipart_attacks::{self, Attack, Expect, form, named, part};

/// Maximum growth of the peer's memory during malicious uploads. Allows for a debug build and
/// several copies of a 32 MiB section of a CAR file.
const MAX_GROWTH_KIB: u64 = 384 << 10;

/// Maximum CPU time that the peer may spend on one malicious upload; a small input must not cause
/// excessive work.
const MAX_CPU_TIME: Duration = Duration::from_secs(40);

/// The socket and path of both add endpoints, each with a streamed and a buffered response.
const ENDPOINTS: [(&str, &str); 4] = [
    ("rest", "/add?stream-channels=true"),
    ("rest", "/add?stream-channels=false"),
    ("proxy", "/api/v0/add?stream-channels=true"),
    ("proxy", "/api/v0/add?stream-channels=false"),
];

/// Returns a field of the peer's `/proc/<pid>/status`, in KiB.
fn memory(peer: &Peer, line: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).unwrap();
    let value = status
        .lines()
        .find_map(|text| text.strip_prefix(line))
        .unwrap();
    value
        .trim_start_matches(':')
        .split_whitespace()
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

/// Returns the CPU time that the peer has used. Unlike elapsed time, it does not grow with the load
/// of the machine.
fn cpu_time(peer: &Peer) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", peer.pid())).unwrap();
    // The user and system times are the 12th and 13th fields after the program's name, in
    // hundredths of a second.
    let times = stat
        .rsplit_once(')')
        .unwrap()
        .1
        .split_whitespace()
        .skip(11)
        .take(2);
    Duration::from_millis(times.map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum())
}

/// Waits until the daemon has no pins. An upload that takes several seconds protects its blocks
/// with temporary pins, which are released in the background.
pub(crate) async fn wait_until_unpinned(daemon: &FakeKubo) -> Result<(), String> {
    let released = eventually("the daemon has no pins", async || daemon.pins().is_empty()).await;
    released.map_err(|missing| format!("{missing}: {:?}", daemon.pins()))
}

fn open_files(peer: &Peer) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", peer.pid()))
        .unwrap()
        .count()
}

async fn started(daemon: &FakeKubo, change: impl FnOnce(&mut serde_json::Value)) -> Peer {
    let mut peer = Peer::init(daemon, change);
    peer.start().await;
    peer
}

/// Checks a response against the expected outcome and describes any mismatch.
fn check_response(expect: Expect, response: &RawResponse) -> Result<(), String> {
    let wrong = |why: &str| Err(format!("{why}: {response:.2000?}"));
    match expect {
        Expect::Broken if response.status == 0 || response.status == 400 => Ok(()),
        Expect::Broken => wrong("no refusal"),
        Expect::Refused(text) => match response.failure() {
            Some(failure) if !failure.trim().is_empty() && failure.contains(text) => Ok(()),
            Some(_) => wrong(&format!("refused without {text:?}")),
            None => wrong(&format!("not refused with {text:?}")),
        },
        Expect::Accepted(text) => {
            if response.status != 200 || response.failure().is_some() || !response.is_complete {
                return wrong("refused");
            }
            if response.body.contains(text) {
                Ok(())
            } else {
                wrong(&format!("accepted without {text:?}"))
            }
        }
    }
}

async fn attack(peer: &Peer, daemon: &FakeKubo, attacks: &[Attack]) {
    let wanted = std::env::var("ADD_ATTACK").ok();
    let before = memory(peer, "VmRSS");
    let mut failures = Vec::new();
    let mut growth = Vec::new();
    for attack in attacks {
        let peak = memory(peer, "VmHWM");
        if wanted
            .as_ref()
            .is_some_and(|wanted| !attack.name.contains(wanted.as_str()))
        {
            continue;
        }
        for (api, path) in ENDPOINTS {
            // Valid uploads are sent with `no-pin`, so that any pin indicates a bug.
            let pin = if matches!(attack.expect, Expect::Accepted(_)) {
                "&no-pin=true"
            } else {
                ""
            };
            let target = format!("{path}{}{pin}", attack.options);
            let used_before = cpu_time(peer);
            let response =
                exchange(&peer.path(api), &target, &attack.content_type, &attack.body).await;
            let took = cpu_time(peer) - used_before;
            let mut fails =
                |why: String| failures.push(format!("{}, {api} {target}: {why}", attack.name));
            if let Err(why) = check_response(attack.expect, &response) {
                fails(why);
            }
            if took > MAX_CPU_TIME {
                fails(format!("took {took:.1?} of CPU time"));
            }
            let pins = peer.rest("GET", "/allocations").await;
            if pins.status != 200 && pins.status != 204 || !pins.body.is_empty() {
                fails(format!("pinned: {} {}", pins.status, pins.text()));
                // Remove the unexpected pins, so that they do not also fail the checks of the
                // following uploads.
                for cid in peer.pins().await.into_keys() {
                    peer.rest("DELETE", &format!("/pins/{cid}")).await;
                }
            }
            wait_until_unpinned(daemon)
                .await
                .unwrap_or_else(|why| panic!("{}, {api} {target}: {why}", attack.name));
        }
        growth.push((memory(peer, "VmHWM").saturating_sub(peak), &attack.name));
    }
    growth.sort_unstable();
    growth.reverse();
    growth.truncate(5);
    let peak = memory(peer, "VmHWM");
    let n_failures = failures.len();
    assert!(
        failures.is_empty(),
        "{n_failures} failures\n{}",
        failures.join("\n")
    );
    assert!(
        peak < before + MAX_GROWTH_KIB,
        "from {before} to {peak} KiB, most by {growth:?}"
    );
    assert_eq!(peer.logged("panicked"), Vec::<String>::new());
    eprintln!(
        "{} attacks in {} ways; from {before} to {peak} KiB",
        attacks.len(),
        ENDPOINTS.len()
    );
}

/// Asserts that a valid upload still succeeds on every endpoint.
async fn assert_uploads_work(peer: &Peer, daemon: &FakeKubo) {
    for (api, path) in ENDPOINTS {
        let body = Body::Fixed(form(&[part(&named("fine"), api)]));
        let response = exchange(
            &peer.path(api),
            path,
            "multipart/form-data; boundary=b",
            &body,
        )
        .await;
        assert!(
            response.status == 200 && response.failure().is_none(),
            "{response:?}"
        );
    }
    eventually("the daemon pins", async || daemon.pins().len() == 2)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn malicious_forms_are_rejected_with_a_message() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = started(&daemon, |_| {}).await;
    attack(&peer, &daemon, &multipart_attacks::all()).await;
    assert_uploads_work(&peer, &daemon).await;
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn malicious_cars_are_rejected_with_a_message() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = started(&daemon, |_| {}).await;
    attack(&peer, &daemon, &car_attacks::all()).await;
    assert_uploads_work(&peer, &daemon).await;
    assert!(peer.stop().await.success());
}

#[test]
fn attack_corpus_is_large_and_has_unique_names() {
    let mut names: Vec<_> = multipart_attacks::all()
        .into_iter()
        .chain(car_attacks::all())
        .map(|attack| attack.name)
        .collect();
    let n = names.len();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), n, "attack names are unique");
    assert!(n > 200, "{n}");
}

/// Builds a multipart body of several files with incompressible content, some of them large.
fn long_form() -> Vec<u8> {
    let mut state = 1u64;
    let mut noise = |n: usize| -> Vec<u8> {
        let word = std::iter::repeat_with(|| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 32) as u32
        });
        word.take(n / 4).flat_map(u32::to_le_bytes).collect()
    };
    let files = [
        ("a", 10_000),
        ("d%2Fb", 700_000),
        ("d%2Fc", 100),
        ("e", 1_500_000),
    ];
    form(&files.map(|(name, n)| part(&named(name), noise(n))))
}

/// The client disconnects at twenty offsets of its upload, both before and during the response.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn client_disconnect_leaks_no_pins_or_descriptors() {
    const N_OFFSETS: usize = 20;
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = started(&daemon, |_| {}).await;
    let form = long_form();
    let disconnect_at = async |api: &str, path: &str, at: usize| {
        let mut stream = UnixStream::connect(peer.path(api)).await.unwrap();
        let head = format!(
            "POST {path}&progress=true&wrap-with-directory=true HTTP/1.1\r\nHost: x\r\n\
             Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {}\r\n\r\n",
            form.len()
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&form[..at]).await.unwrap();
        if at > 0 && at.is_multiple_of(2) && path.ends_with("true") {
            // Wait for the first bytes of the response, so that the client disconnects in the
            // middle of it.
            let _ = tokio::time::timeout(raw_http::TIMEOUT, stream.read(&mut [0; 64]))
                .await
                .unwrap();
        }
    };
    // Connections to the daemon are pooled, so run the uploads once before measuring the baseline
    // number of open files.
    for (api, path) in ENDPOINTS {
        disconnect_at(api, path, form.len() / 2).await;
    }
    let base = open_files(&peer) + 4;
    for n in 0..N_OFFSETS {
        // Stop at least 20 bytes before the end of the multipart body, so that the upload never
        // completes.
        let at = (form.len() - 20) * n / (N_OFFSETS - 1);
        for (api, path) in ENDPOINTS {
            disconnect_at(api, path, at).await;
        }
    }
    let mut n_open = 0;
    let closed = eventually("the clients' file descriptors are closed", async || {
        n_open = open_files(&peer);
        n_open <= base
    });
    closed
        .await
        .unwrap_or_else(|missing| panic!("{missing}: {n_open} of {base}"));
    let pins = peer.rest("GET", "/allocations").await;
    assert!(pins.body.is_empty(), "{}", pins.text());
    wait_until_unpinned(&daemon).await.unwrap();
    let puts = daemon.saw("block/put").len();
    assert_eq!(peer.logged("panicked"), Vec::<String>::new());
    assert_uploads_work(&peer, &daemon).await;
    eprintln!(
        "{} clients left, {puts} block/put ended, {n_open} files open, {base} at first",
        N_OFFSETS * ENDPOINTS.len()
    );
    assert!(peer.stop().await.success());
}

/// A stalled client is cut off by the configured timeout, but a client that is merely slow is not.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_upload_times_out_but_slow_upload_succeeds() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let set_read_timeout = |config: &mut serde_json::Value, timeout: &str| {
        config["api"]["restapi"]["read_timeout"] = timeout.into();
        config["api"]["ipfsproxy"]["read_timeout"] = timeout.into();
    };
    let mut peer = started(&daemon, |config| set_read_timeout(config, "3s")).await;
    let form = long_form();
    let send = async |peer: &Peer, api: &str, path: &str, pause: Option<Duration>| {
        let stream = UnixStream::connect(peer.path(api)).await.unwrap();
        let (mut read, mut write) = stream.into_split();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
             Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {}\r\n\r\n",
            form.len()
        );
        write.write_all(head.as_bytes()).await.unwrap();
        write.write_all(&form[..form.len() / 2]).await.unwrap();
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
            write.write_all(&form[form.len() / 2..]).await.unwrap();
        }
        let mut bytes = Vec::new();
        let ended = tokio::time::timeout(raw_http::TIMEOUT, read.read_to_end(&mut bytes)).await;
        let _ = ended.unwrap_or_else(|_| panic!("{api} {path} never times out"));
        RawResponse::parse(&bytes)
    };
    for (api, path) in ENDPOINTS {
        let response = send(&peer, api, path, None).await;
        assert!(
            response.failure().is_some() || !response.is_complete,
            "{api} {path}: {response:?}"
        );
    }
    let pins = peer.rest("GET", "/allocations").await;
    assert!(pins.body.is_empty(), "{}", pins.text());
    wait_until_unpinned(&daemon).await.unwrap();
    assert!(peer.stop().await.success());
    peer.reconfigure(|config| {
        set_read_timeout(config, "2m");
        config["ipfs_connector"]["ipfshttp"]["ipfs_request_timeout"] = "2s".into();
    });
    peer.start().await;
    // This pause is longer than `ipfs_request_timeout` but shorter than `read_timeout`.
    for (api, path) in ENDPOINTS {
        let response = send(&peer, api, path, Some(Duration::from_millis(2800))).await;
        assert!(
            response.status == 200 && response.failure().is_none(),
            "{api} {path}: {response:?}"
        );
    }
    assert!(peer.stop().await.success());
}
