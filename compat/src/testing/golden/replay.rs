//! Sends the steps of a recording to the APIs of a server and reports the differences.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_http::testing::kubo::{FakeKubo, Part, Rule, Seen};
use tokio::time::Instant;

use super::compare::{Difference, difference};
use super::ports::{Ports, expand_ports, mask_ports};
use super::wire::{parse, request, send, send_raw};
use super::{Answer, Api, Data, Recording, Step};

/// Timeout of one HTTP exchange. It also limits how long a step is retried until its response
/// matches.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Interval between attempts of a step that is retried until its response matches.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Listen address of each HTTP API of the server under test.
pub type Apis = BTreeMap<Api, SocketAddr>;

/// A recording together with the server that it will be replayed against.
#[derive(Debug)]
pub struct Replay {
    path: PathBuf,
    recording: Recording,
    apis: Apis,
    ports: Ports,
    is_real_peer: bool,
}

/// The result of replaying a recording.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Number of steps that were replayed.
    pub n_compared: usize,
    /// Mismatches between expected and actual behaviour.
    pub differences: Vec<Difference>,
}

/// Sends the request of a step and reads the response.
pub async fn exchange(server: SocketAddr, step: &Step) -> io::Result<Answer> {
    if let Some(raw) = &step.raw {
        let (bytes, closed) = send_raw(server, &raw.bytes()).await?;
        return Ok(Answer {
            bytes: Some(Data::from_bytes(bytes)),
            closed: Some(closed),
            ..Answer::default()
        });
    }
    let reply = send(server, &request(step)).await?;
    parse(&reply, &step.method).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("no whole answer: {}", String::from_utf8_lossy(&reply)),
        )
    })
}

impl Replay {
    /// Loads a recording for replay against the given APIs.
    pub fn load(path: &Path, apis: Apis) -> io::Result<Self> {
        let recording = Recording::load(path)?;
        let ports = Ports::new();
        Ok(Self {
            path: path.to_owned(),
            recording,
            apis,
            ports,
            is_real_peer: false,
        })
    }

    /// Declares that the server is a real peer, so that the steps that a fake cluster cannot serve
    /// are replayed too.
    pub fn whole(mut self) -> Self {
        self.is_real_peer = true;
        self
    }

    /// Sets the server's port numbers for the placeholders in the recording.
    pub fn with_ports(mut self, ports: Ports) -> Self {
        self.ports = ports;
        self
    }

    /// Returns the loaded recording.
    pub fn recording(&self) -> &Recording {
        &self.recording
    }

    /// Replays every step that the server supports. With `BLESS=1`, steps that deviate from Go on
    /// purpose (those with a `ruling`) are not compared; their responses are saved in the recording
    /// instead.
    pub async fn run(mut self, daemon: Option<&FakeKubo>) -> Outcome {
        let blesses = std::env::var_os("BLESS").is_some_and(|value| value == "1");
        let mut outcome = Outcome::default();
        for i in 0..self.recording.steps.len() {
            let step = self.recording.steps[i].clone();
            let Some(addr) = self.apis.get(&step.to).copied() else {
                continue;
            };
            if !step.whole.is_empty() && !self.is_real_peer {
                continue;
            }
            let before = daemon.map_or(0, |daemon| daemon.requests().len());
            if let Some(daemon) = daemon.filter(|_| !step.daemon.is_empty()) {
                daemon.set_recorded_rules(rules(&step));
            }
            outcome.n_compared += 1;
            let (response, found) = run_step(addr, &step, &self.ports, self.is_real_peer).await;
            if blesses && !step.ruling.is_empty() {
                let is_same = difference(&step, &step.answer, &response).is_none();
                self.recording.steps[i].ours = (!is_same).then(|| response.clone());
            } else {
                outcome.differences.extend(found);
            }
            if let Some(daemon) = daemon.filter(|_| !step.daemon.is_empty()) {
                daemon.set_recorded_rules(Vec::new());
                outcome.differences.extend(daemon_request_difference(
                    &step,
                    &daemon.requests()[before..],
                ));
            }
        }
        if blesses && let Err(error) = self.recording.save(&self.path) {
            eprintln!("{}: {error}", self.path.display());
        }
        outcome
    }

    /// Replays the recording and asserts that there are no differences.
    ///
    /// # Panics
    /// Panics if any step differs, or if no step was compared.
    pub async fn check(self, daemon: Option<&FakeKubo>) {
        let name = self.path.display().to_string();
        let outcome = self.run(daemon).await;
        let texts: Vec<String> = outcome
            .differences
            .iter()
            .map(ToString::to_string)
            .collect();
        let n = texts.len();
        let n_compared = outcome.n_compared;
        assert!(n_compared > 0, "{name}: no step was compared");
        assert!(
            n == 0,
            "{name}: {n} differences in {n_compared} steps\n{}",
            texts.join("\n")
        );
    }
}

/// Sends a step's request and compares the response. Against a real peer, a step that has `until`
/// set is retried until the response matches or the timeout expires.
async fn run_step(
    addr: SocketAddr,
    step: &Step,
    ports: &Ports,
    is_real_peer: bool,
) -> (Answer, Option<Difference>) {
    let deadline = Instant::now() + TIMEOUT;
    let request = expand_ports(step, ports);
    loop {
        let response = match tokio::time::timeout(TIMEOUT, exchange(addr, &request)).await {
            Ok(Ok(response)) => mask_ports(response, ports, false),
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                no_response("refused")
            }
            Ok(Err(_)) => no_response("closed"),
            Err(_) => no_response(&format!("none within {TIMEOUT:?}")),
        };
        let found = difference(step, step.expected(), &response);
        if found.is_none() || !step.until || !is_real_peer || Instant::now() > deadline {
            return (response, found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn no_response(reason: &str) -> Answer {
    Answer {
        no_reply: Some(reason.to_owned()),
        ..Answer::default()
    }
}

/// Converts the daemon responses recorded in a step into rules for the fake daemon.
fn rules(step: &Step) -> Vec<Rule> {
    step.daemon
        .iter()
        .map(|exchange| {
            let method_and_path = exchange.request.split('?').next().unwrap_or_default();
            let rule = Rule::new(method_and_path, vec![Part::Bytes(exchange.reply())]);
            // The proxy may ask the daemon any number of times for the response headers that it
            // copies.
            if is_header_probe(&exchange.request, step) {
                rule
            } else {
                rule.times(1)
            }
        })
        .collect()
}

/// Compares the requests that the daemon received with those that the Go implementation sent.
/// Requests that only fetch headers for the proxy to copy are ignored.
fn daemon_request_difference(step: &Step, seen: &[Seen]) -> Option<Difference> {
    if !step.ruling.is_empty() {
        return None;
    }
    let mut expected = Vec::new();
    for exchange in step
        .daemon
        .iter()
        .filter(|exchange| !is_header_probe(&exchange.request, step))
    {
        expected.push(exchange.request.clone());
        let mut sent: Vec<String> = exchange.sent.iter().map(|line| canonical(line)).collect();
        sent.sort();
        expected.extend(sent);
        expected.extend(exchange.body_sent.as_ref().map(body_line));
    }
    let mut actual = Vec::new();
    for seen in seen
        .iter()
        .filter(|seen| !is_header_probe(&seen.line, step))
    {
        actual.push(seen.line.clone());
        let skipped = ["host", "content-length"];
        let lines = seen.head.lines().skip(1);
        let mut sent: Vec<String> = lines
            .map(canonical)
            .filter(|line| !skipped.contains(&line.split(':').next().unwrap_or_default()))
            .collect();
        sent.sort();
        actual.extend(sent);
        if !seen.body.is_empty() {
            actual.push(body_line(&Data::from_bytes(seen.body.clone())));
        }
    }
    let title = format!("{}: what the daemon was asked", step.title());
    (expected != actual).then_some(Difference {
        no: step.no,
        title,
        expected,
        actual,
    })
}

/// Returns whether the proxy sent a daemon request only to copy the response headers, rather than
/// to forward the step's request.
fn is_header_probe(line: &str, step: &Step) -> bool {
    let own = format!("{} {}", step.method, step.target);
    (line.starts_with("OPTIONS ") || line == "POST /api/v0/version") && !own.starts_with(line)
}

/// Normalises a header line by lowercasing the name and trimming the value.
fn canonical(line: &str) -> String {
    let (name, value) = line.split_once(':').unwrap_or((line, ""));
    format!("{}: {}", name.to_ascii_lowercase(), value.trim())
}

fn body_line(data: &Data) -> String {
    format!("body: {:?}", data.digest())
}
