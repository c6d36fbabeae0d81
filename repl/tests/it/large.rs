//! Checks that the shell streams a large pinset: its memory use is bounded and the first rows
//! appear immediately.
//!
//! `PINS=1000000 cargo test --release -p cluster_repl --test it large -- --nocapture` prints the
//! measurements.

use std::io::{BufRead as _, BufReader, Read as _, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cluster_client::Dialer;

/// Environment variable that makes the test process act as the shell. Its value is the API address.
const SHELL_HOST_VAR: &str = "CLUSTER_REPL_TEST_HOST";

/// Number of pins to list, unless the `PINS` environment variable is set.
const N_PINS: u64 = 50_000;

/// Limit on the shell's peak resident memory, regardless of the number of pins.
const MAX_KIB: u64 = 50 * 1024;

/// In the child process, runs the shell and exits. In the parent process, returns immediately.
fn run_shell_if_child() {
    let Ok(host) = std::env::var(SHELL_HOST_VAR) else {
        return;
    };
    let env = |name: &str| std::env::var(name).ok();
    let dialer = |_| Dialer::new(|_| Box::pin(async { Err("nobody".into()) }));
    let line = "pins where status=error; !grep VmHWM /proc/$PPID/status";
    std::process::exit(cluster_repl::main(
        ["--host", &host, "-c", line].map(Into::into).to_vec(),
        &env,
        dialer,
    ) as i32);
}

/// Serves one request: `/pins` returns `n_pins` failed pins, and every other path returns an empty
/// list.
fn serve_request(stream: TcpStream, n_pins: u64) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let first = lines.next().unwrap_or_else(|| Ok(String::new()))?;
    while lines
        .next()
        .is_some_and(|line| line.is_ok_and(|line| !line.is_empty()))
    {}
    let mut out = std::io::BufWriter::with_capacity(1 << 16, stream);
    out.write_all(
        b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n",
    )?;
    if !first.starts_with("GET /pins?") {
        return out.write_all(b"[]\n");
    }
    let peer = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";
    for n in 0..n_pins {
        let cid = cluster_types::Cid::new_v1(
            0x55,
            multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap(),
        );
        writeln!(
            out,
            r#"{{"cid":"{cid}","name":"pin {n}","allocations":["{peer}"],"created":"2026-05-01T10:00:00Z","peer_map":{{"{peer}":{{"peername":"alpha","status":"pin_error","timestamp":"2026-05-01T10:00:00Z","error":"context deadline exceeded","attempt_count":3}}}}}}"#
        )?;
    }
    out.flush()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn large_list_is_streamed_in_bounded_memory() {
    run_shell_if_child();
    let n_pins = std::env::var("PINS").map_or(N_PINS, |n| n.parse().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || serve_request(stream, n_pins));
        }
    });
    let started_at = Instant::now();
    let mut shell = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "large::large_list_is_streamed_in_bounded_memory",
            "--nocapture",
            "--quiet",
        ])
        .env(SHELL_HOST_VAR, format!("/ip4/127.0.0.1/tcp/{port}"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(shell.stdout.take().unwrap());
    let mut line = String::new();
    while !line.contains("pin_error") {
        line.clear();
        assert_ne!(
            output.read_line(&mut line).unwrap(),
            0,
            "nothing was listed"
        );
    }
    let first = started_at.elapsed();
    let mut n_rows = 1;
    let mut memory = 0;
    let mut rest = output.by_ref().lines();
    while let Some(Ok(line)) = rest.next() {
        n_rows += u64::from(line.contains("pin_error"));
        if let Some(text) = line.strip_prefix("VmHWM:") {
            memory = text.trim().trim_end_matches(" kB").parse().unwrap();
        }
    }
    assert!(shell.wait().unwrap().success());
    println!(
        "{n_rows} pins: the first after {first:?}, all after {:?}, {memory} KiB",
        started_at.elapsed()
    );
    assert_eq!(n_rows, n_pins);
    assert!(memory > 0 && memory < MAX_KIB, "{memory} KiB");
    // The first row must not wait for the whole list. On a busy machine, starting the process can
    // take seconds, but the list then takes longer too.
    assert!(
        first < Duration::from_secs(5).max(started_at.elapsed() / 2),
        "{first:?}"
    );
}
