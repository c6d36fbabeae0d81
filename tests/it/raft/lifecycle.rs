//! A Raft cluster whose peers are always started with the same command lines, as a supervisor or a
//! Helm chart does.

mod procedures;
mod seeded;
mod starts;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Members, Peer, SECRET, cid, eventually, send};

/// How the members find each other at their first start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The first peer has no flags, and the others have `--bootstrap` with the first peer's
    /// address.
    Bootstrap,
    /// All peers have the same `init_peerset`.
    InitPeerset,
}

const ALL: [usize; 3] = [0, 1, 2];

/// Three Raft peers and the command lines with which they are always started.
struct Deployment {
    members: Members,
    lines: Vec<Vec<String>>,
    /// The CIDs of all pins that any peer acknowledged.
    acknowledged: BTreeSet<String>,
    n_pins: usize,
}

impl Deployment {
    /// Initialises the peers without starting them.
    async fn init(style: Style) -> Self {
        let init = |_: usize, daemon: &FakeKubo| {
            Peer::init_raft(daemon, SECRET, |config| {
                config["consensus"]["raft"]["wait_for_leader_timeout"] = "10s".into();
                config["cluster"]["peer_watch_interval"] = "500ms".into();
            })
        };
        let members = Members::init(ALL.len(), init).await;
        let mut lines = vec![Vec::new(); ALL.len()];
        match style {
            Style::Bootstrap => {
                lines[1..].fill(vec!["--bootstrap".to_owned(), members.peers[0].addr()]);
            }
            Style::InitPeerset => {
                members.exchange_addresses();
                for peer in &members.peers {
                    peer.reconfigure(|config| {
                        config["consensus"]["raft"]["init_peerset"] = members.ids.clone().into();
                    });
                }
            }
        }
        Self {
            members,
            lines,
            acknowledged: BTreeSet::new(),
            n_pins: 0,
        }
    }

    /// Starts a cluster and pins a CID through each peer.
    async fn start(style: Style) -> Self {
        let mut deployment = Self::init(style).await;
        deployment.heal(&ALL).await;
        deployment
    }

    fn peer(&mut self, n: usize) -> &mut Peer {
        &mut self.members.peers[n]
    }

    /// Starts a peer with its usual command line, unless it is already running.
    fn spawn(&mut self, n: usize) {
        if !self.members.peers[n].is_running() {
            let line: Vec<&str> = self.lines[n].iter().map(String::as_str).collect();
            self.members.peers[n].spawn(&line);
        }
    }

    async fn stop(&mut self, which: &[usize]) {
        for n in which {
            if self.peer(*n).is_running() {
                self.peer(*n).stop().await;
            }
        }
    }

    /// Starts a peer that must refuse to run. Returns the last line of its log.
    async fn refusal(&mut self, n: usize) -> String {
        self.spawn(n);
        let status = self.peer(n).wait_for_exit().await;
        let log = self.peer(n).log();
        assert_eq!(status.code(), Some(1), "{log}");
        log.lines().last().unwrap().to_owned()
    }

    /// Runs a `state` command that must succeed.
    fn state(&self, n: usize, args: &[&str]) {
        let output = self.members.peers[n].service(&[&["state"], args].concat());
        assert!(
            output.status.success(),
            "state {args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Pins a new CID through a peer and returns whether the pin was acknowledged.
    async fn pin(&mut self, n: usize) -> bool {
        self.n_pins += 1;
        let client = self.peer(n).client("rest");
        let cid = cid(self.n_pins);
        let is_done = send(&client, "POST", &format!("/pins/{cid}"))
            .await
            .is_ok_and(|reply| reply.status == 200);
        self.acknowledged.extend(is_done.then(|| cid.to_string()));
        is_done
    }

    /// Returns whether peer `n` is ready, has a leader and has exactly the given peers as voters.
    async fn has_voters(&self, n: usize, voters: &[usize]) -> bool {
        let peer = &self.members.peers[n];
        let log = peer.log();
        let is_ready = log.rfind("IPFS Cluster is READY") > log.rfind("Initializing.");
        let Ok(reply) = send(&peer.client("rest"), "GET", "/health/raft").await else {
            return false;
        };
        let health = reply.documents().remove(0);
        let listed = health["members"].as_array().cloned().unwrap_or_default();
        let is_voter = |id: &String| {
            listed
                .iter()
                .any(|member| member["peer"] == **id && member["voter"] == true)
        };
        let remembered = std::fs::read_to_string(peer.path("raft-member.json")).unwrap_or_default();
        let is_remembered =
            |id: &String| remembered.contains(id) || !self.members.peers[n].runs_tested_program();
        is_ready
            && health["leader"] != Value::Null
            && listed.len() == voters.len()
            && voters
                .iter()
                .map(|voter| &self.members.ids[*voter])
                .all(|id| is_voter(id) && is_remembered(id))
    }

    /// Restarts the given peers whenever they exit, until they form one cluster and each accepts a
    /// write. Then checks that each has every acknowledged pin.
    async fn heal(&mut self, which: &[usize]) {
        let is_healthy = async || {
            for n in which {
                self.spawn(*n);
            }
            // Pause between health checks, because frequent polling would take CPU time from the
            // peers.
            tokio::time::sleep(Duration::from_millis(200)).await;
            for n in which {
                if !self.has_voters(*n, which).await {
                    return false;
                }
            }
            for n in which {
                if !self.pin(*n).await {
                    return false;
                }
            }
            true
        };
        let healed = eventually("the peers are one cluster", is_healthy).await;
        healed.unwrap_or_else(|missing| panic!("{missing}\n{}", self.members.logs()));
        for n in which {
            let peer = &self.members.peers[*n];
            let has_all = async || {
                let pins = peer.pins().await;
                self.acknowledged.iter().all(|cid| pins.contains_key(cid))
            };
            let complete = eventually("no acknowledged pin is lost", has_all).await;
            complete
                .unwrap_or_else(|missing| panic!("peer {n}: {missing}\n{}", self.members.logs()));
        }
    }

    /// Removes member `n` through another member. If `n` is running, waits until it has stopped.
    async fn remove(&mut self, n: usize, through: usize) {
        let target = format!("/peers/{}", self.members.ids[n]);
        let is_removed = async || {
            self.members.peers[through]
                .rest("DELETE", &target)
                .await
                .status
                == 204
        };
        eventually("the member is removed", is_removed)
            .await
            .unwrap();
        if self.peer(n).is_running() {
            self.peer(n).wait_for_exit().await;
        }
    }
}

/// Replaces the directory `to` by a copy of `from`.
fn copy_directory(from: &Path, to: &Path) {
    remove_directory(to);
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from)
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().is_file())
    {
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

fn remove_directory(path: &Path) {
    if path.exists() {
        std::fs::remove_dir_all(path).unwrap();
    }
}

/// Extracts the address from the `--bootstrap` command that an error message suggests.
fn suggested_address(message: &str) -> Option<&str> {
    let (_, command) = message.rsplit_once("daemon --bootstrap /ip4/")?;
    let start = message.len() - command.len() - "/ip4/".len();
    message[start..].split('`').next()
}
