//! Drives the Go peer in `tests/interop` through line commands. The peer is built on first use,
//! without network access.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, OnceLock};

use cluster_compat::testing::skip;
use cluster_compat::types::{Multiaddr, PeerId};
use parking_lot::Mutex;
use serde_json::Value;
use test_support::{SECRET, eventually};

/// Returns the path of the Go peer's binary, or the reason why it is unavailable.
fn program() -> Result<&'static Path, &'static str> {
    static PROGRAM: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    PROGRAM
        .get_or_init(find_program)
        .as_deref()
        .map_err(String::as_str)
}

fn find_program() -> Result<PathBuf, String> {
    if let Some(path) = std::env::var_os("INTEROP_PEER") {
        return Ok(path.into());
    }
    super::go_build::build(".", "interop-peer")
}

/// A scripted Go peer process. Dropping it kills the process.
pub(crate) struct ScriptedPeer {
    child: Child,
    input: ChildStdin,
    events: Arc<Mutex<Vec<Value>>>,
    pub(crate) id: PeerId,
    pub(crate) addr: Multiaddr,
    topic: String,
}

impl Drop for ScriptedPeer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ScriptedPeer {
    /// Starts a peer with extra flags. If it cannot be built, records the test as skipped and
    /// returns `None`.
    pub(crate) async fn start(flags: &[&str]) -> Option<Self> {
        Self::start_on("/ip4/127.0.0.1/tcp/0", SECRET, flags).await
    }

    /// Like [`ScriptedPeer::start`], with a given listen address and secret.
    pub(crate) async fn start_on(listen: &str, secret: &str, flags: &[&str]) -> Option<Self> {
        let program = program().map_err(skip).ok()?;
        let mut child = Command::new(program)
            .args([
                "--secret",
                secret,
                "--listen",
                listen,
                "--heartbeat",
                "500ms",
            ])
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let input = child.stdin.take().unwrap();
        let output = child.stdout.take().unwrap();
        let events = Arc::new(Mutex::new(Vec::new()));
        let sink = Arc::clone(&events);
        // This reader thread ends when the Go peer closes its standard output.
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let event = serde_json::from_str(&line).unwrap_or_else(|e| panic!("{line}: {e}"));
                sink.lock().push(event);
            }
        });
        let no_id = PeerId::random();
        let mut peer = Self {
            child,
            input,
            events,
            id: no_id,
            addr: Multiaddr::empty(),
            topic: String::new(),
        };
        let started = peer
            .event("the Go peer starts", |event| event["event"] == "started")
            .await;
        peer.id = started["id"].as_str().unwrap().parse().unwrap();
        peer.addr = started["addresses"][0].as_str().unwrap().parse().unwrap();
        peer.topic = started["crdt_topic"].as_str().unwrap().to_owned();
        Some(peer)
    }

    /// Returns the number of events that the peer has reported so far.
    pub(crate) fn n_events(&self) -> usize {
        self.events.lock().len()
    }

    fn find(&self, from: usize, matches: impl Fn(&Value) -> bool) -> Option<Value> {
        let events = self.events.lock();
        events
            .get(from..)?
            .iter()
            .find(|event| matches(event))
            .cloned()
    }

    /// Returns the first event that matches the predicate, waiting for it if necessary.
    pub(crate) async fn event(&self, what: &str, matches: impl Fn(&Value) -> bool) -> Value {
        self.event_after(0, what, matches).await
    }

    /// Like [`ScriptedPeer::event`], but ignores the first `n_events` events.
    pub(crate) async fn event_after(
        &self,
        n_events: usize,
        what: &str,
        matches: impl Fn(&Value) -> bool,
    ) -> Value {
        let mut found = None;
        let ended = eventually(what, async || {
            found = self.find(n_events, &matches);
            found.is_some()
        })
        .await;
        ended.unwrap_or_else(|missing| panic!("{missing}\n{}", self.last_events()));
        found.unwrap()
    }

    /// Returns the last 40 events, for failure messages.
    pub(crate) fn last_events(&self) -> String {
        let events = self.events.lock();
        let last = events.iter().skip(events.len().saturating_sub(40));
        last.map(|event| format!("{event}\n")).collect()
    }

    /// Waits until `peer` is in the Go peer's gossip mesh for the CRDT topic, so that their
    /// announcements reach each other.
    pub(crate) async fn grafted(&self, peer: &str) {
        self.event(&format!("its mesh holds {peer}"), |event| {
            event["event"] == "graft"
                && event["topic"] == self.topic.as_str()
                && event["peer"] == peer
        })
        .await;
    }

    /// Runs a command and returns its `done` event, which may report an error.
    pub(crate) async fn try_run(&mut self, line: &str) -> Value {
        let n_events = self.n_events();
        writeln!(self.input, "{line}").unwrap();
        self.event_after(n_events, line, |event| event["event"] == "done")
            .await
    }

    /// Runs a command, asserts that it succeeds, and returns its `done` event.
    pub(crate) async fn run(&mut self, line: &str) -> Value {
        let response = self.try_run(line).await;
        assert_eq!(response["error"], "", "{line}");
        response
    }

    /// Returns the peer's CRDT set as a map from key to value.
    pub(crate) async fn set(&mut self) -> serde_json::Map<String, Value> {
        self.run("set").await["set"].as_object().unwrap().clone()
    }

    /// Returns the CIDs of the peer's DAG heads, sorted.
    pub(crate) async fn heads(&mut self) -> Vec<String> {
        let response = self.run("heads").await;
        let heads = response["heads"].as_array().unwrap().iter();
        let mut heads: Vec<_> = heads
            .map(|head| head.as_str().unwrap().to_owned())
            .collect();
        heads.sort();
        heads
    }

    /// Kills the Go peer's process.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
    }
}
