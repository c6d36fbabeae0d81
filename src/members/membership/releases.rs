//! Finds the members that run a release older than 0.4.0. This peer relies on them for nothing.
//!
//! The ping of such a member lacks keys that every ping of 0.4.0 has. So does that of a Go peer.
//! A member is therefore too old only if its ping is known to come from a Rust peer.

use std::collections::BTreeMap;

use cluster_types::PeerId;
use net::monitor::PING;
use net::rpc;
use tracing::warn;

use super::{Membership, Ping};

/// What the protocols of a peer show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Program {
    Rust,
    Go,
    /// The peer is not connected, or has not identified itself yet.
    Unknown,
}

/// What is known against a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// The ping that has arrived at this time lacks the keys, and the peer runs Rust now. The ping
    /// may be left from a Go peer that has just been migrated, so the next one decides.
    Suspected(i64),
    TooOld,
}

pub(super) type Findings = BTreeMap<PeerId, Finding>;

impl Ping {
    /// Returns whether the sender runs 0.4.0 or a newer release. With Raft, the ping of a follower
    /// is the same in older ones.
    const fn is_of_current_release(&self, is_crdt: bool) -> bool {
        self.folders || self.snapshots || (self.follower && !is_crdt)
    }

    /// Returns whether the ping has a key that Go peers never send.
    fn is_of_rust_peer(&self) -> bool {
        self.follower || !self.privacy.is_unknown()
    }
}

impl Membership {
    /// Returns whether a member is known to run a release older than 0.4.0.
    pub fn is_too_old(&self, peer: &PeerId) -> bool {
        self.releases.lock().get(peer) == Some(&Finding::TooOld)
    }

    /// Judges the release of each other member by its latest ping.
    pub(super) fn note_releases(&self) {
        let is_crdt = self.consensus.kind() == "crdt";
        let peers: Vec<PeerId> = self.detector().peers().copied().collect();
        self.releases.lock().retain(|peer, _| peers.contains(peer));

        for peer in peers.into_iter().filter(|peer| *peer != self.peer) {
            let Some(metric) = self.monitor.latest_of(PING, &peer) else {
                continue;
            };
            let Ok(ping) = serde_json::from_str::<Ping>(&metric.value) else {
                continue;
            };
            if ping.is_of_current_release(is_crdt) {
                self.releases.lock().remove(&peer);
                continue;
            }

            let before = self.releases.lock().get(&peer).copied();
            let Some(finding) = judge(before, &ping, metric.received_at, self.program_of(&peer))
            else {
                self.releases.lock().remove(&peer);
                continue;
            };
            self.releases.lock().insert(peer, finding);

            let is_new = finding == Finding::TooOld && before != Some(finding);
            if is_new && self.consensus.is_trusted(&peer) {
                let name = self.label_of(&peer);
                warn!(target: "cluster", "{name} runs a release older than 0.4.0; upgrade it");
            }
        }
    }

    fn program_of(&self, peer: &PeerId) -> Program {
        if self.network.speaks(peer, wire::tokens::PROTOCOL) {
            Program::Rust
        } else if self.network.speaks(peer, rpc::PROTOCOL) {
            Program::Go
        } else {
            Program::Unknown
        }
    }
}

/// Judges a member whose latest ping lacks the keys of 0.4.0.
fn judge(
    before: Option<Finding>,
    ping: &Ping,
    received_at: i64,
    program: Program,
) -> Option<Finding> {
    if ping.is_of_rust_peer() {
        return Some(Finding::TooOld);
    }

    let suspicion = Finding::Suspected(received_at);
    match program {
        Program::Go => None,
        Program::Unknown => before.filter(|finding| *finding == Finding::TooOld),
        Program::Rust if before.is_none_or(|finding| finding == suspicion) => Some(suspicion),
        Program::Rust => Some(Finding::TooOld),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ping(json: &str) -> Ping {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn every_ping_of_0_4_0_shows_a_current_release() {
        let rows = [
            ("CRDT", r#"{"snapshots":true,"folders":true}"#, true, true),
            (
                "CRDT follower",
                r#"{"follower":true,"snapshots":true}"#,
                true,
                true,
            ),
            ("Raft", r#"{"folders":true}"#, false, true),
            ("Raft follower", r#"{"follower":true}"#, false, true),
            ("follower of 0.3.0", r#"{"follower":true}"#, true, false),
            ("0.3.0", r#"{"privacy":"private"}"#, true, false),
        ];

        for (sender, json, is_crdt, expected) in rows {
            assert_eq!(
                ping(json).is_of_current_release(is_crdt),
                expected,
                "{sender}"
            );
        }
    }

    #[test]
    fn ping_like_that_of_a_go_peer_counts_only_if_a_rust_peer_repeats_it() {
        let suspected = Some(Finding::Suspected(1));
        let too_old = Some(Finding::TooOld);
        let rows = [
            ("a Go peer", None, 1, Program::Go, None),
            ("not connected", None, 1, Program::Unknown, None),
            ("just migrated", None, 1, Program::Rust, suspected),
            ("no new ping yet", suspected, 1, Program::Rust, suspected),
            (
                "stopped before its ping",
                suspected,
                2,
                Program::Unknown,
                None,
            ),
            ("a second ping", suspected, 2, Program::Rust, too_old),
            ("disconnected", too_old, 3, Program::Unknown, too_old),
            ("returned to Go", too_old, 3, Program::Go, None),
        ];

        let ping = ping(r#"{"peer_name":"a"}"#);
        for (situation, before, at, program, expected) in rows {
            assert_eq!(judge(before, &ping, at, program), expected, "{situation}");
        }
    }

    #[test]
    fn ping_with_a_key_of_rust_peers_decides_at_once() {
        for json in [r#"{"privacy":"public"}"#, r#"{"follower":true}"#] {
            let finding = judge(None, &ping(json), 1, Program::Unknown);
            assert_eq!(finding, Some(Finding::TooOld), "{json}");
        }
    }
}
