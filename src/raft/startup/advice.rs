//! Tells the operator why a peer cannot start and which command helps.

use std::path::{Path, PathBuf};

use cluster_types::PeerId;
use net::Network;

use super::super::GO_PEER_ADVICE;
use super::decision::{Obsolete, Obstacle};
use super::succession::Standing;

/// Builds error messages for the operator, with commands that use this peer's real paths and
/// addresses.
pub(super) struct Advisor {
    pub(super) config_directory: PathBuf,
    pub(super) peerstore_file: PathBuf,
    pub(super) member_file: PathBuf,
    pub(super) network: Network,
}

impl Advisor {
    pub(super) fn explain(&self, obstacle: &Obstacle) -> String {
        let service = self.service_command();
        let bootstrap = |via| self.bootstrap_command(via);
        let peerstore = quote(&self.peerstore_file);
        let member_file = quote(&self.member_file);

        match obstacle {
            Obstacle::DuplicateIdentity { witness } => format!(
                "a second peer runs with the same identity.json, and {witness} is in contact \
                 with it. Stop one of the two. To make this one a new member, run \
                 `ipfs-cluster-service --config NEW_DIRECTORY init`, replace this peer's \
                 identity.json by the new one, and run `{service} state cleanup` and {}",
                bootstrap(witness)
            ),
            Obstacle::GoCluster { via } => format!("{via} {GO_PEER_ADVICE}"),
            Obstacle::Unsupported { via } => format!(
                "this peer has no Raft state, and cannot read that of {via}, which runs \
                 ipfs-cluster-rs 0.1.0. Upgrade that peer first"
            ),
            Obstacle::NotAMember { via } => format!(
                "this peer has no Raft state, and it will not found a second cluster beside that \
                 of {via}. To join that cluster, run {}. To found a separate one, remove its \
                 peers from {peerstore}, peer_addresses and init_peerset",
                bootstrap(via)
            ),
            Obstacle::TwoClusters { via: [one, other] } => format!(
                "this peer has no Raft state, and {one} and {other} belong to different clusters \
                 that both list it. Choose one with {} or {}",
                bootstrap(one),
                bootstrap(other)
            ),
            Obstacle::Removed { via } => format!(
                "this peer was removed from its cluster while it was offline. To join again, run \
                 {}, or `{service} up --join INVITATION` with an invitation from \
                 `ipfs-cluster-service invite` on a member",
                bootstrap(via)
            ),
            Obstacle::OtherCluster { via } => format!(
                "{via} belongs to another Raft cluster than the state of this peer, which was \
                 left unchanged. To keep this peer's pinset, stop the other peers, run \
                 `ipfs-cluster-service state cleanup` on each of them, and start this peer \
                 first. If it has had other members, it must begin a new cluster for that: see \
                 \"Recover from a lost quorum\" in the manual. To discard this peer's pinset and \
                 join that cluster, run `{service} state cleanup` and then {}",
                bootstrap(via)
            ),
            Obstacle::MayHaveCluster { silent } => format!(
                "this peer has no Raft state, and it will not found a cluster while peers that \
                 may belong to one do not answer: {}. Start them, or join through another member \
                 with `{service} daemon --bootstrap ADDRESS`. If they are gone for good and you \
                 want a new, empty cluster, stop all peers, run `rm -f {peerstore} \
                 {member_file}` and start this peer first",
                list(silent)
            ),
            Obstacle::OtherFounder { peer } => format!(
                "this peer has no Raft state, and {peer} is about to found a cluster. To join \
                 it, run {}",
                bootstrap(peer)
            ),
            Obstacle::NoClusterToJoin => format!(
                "no peer of --bootstrap answers as a member of a cluster, so this peer keeps the \
                 pins of its own cluster. Start a bootstrap peer, or continue alone with \
                 `{service} daemon`"
            ),
            Obstacle::NoReplacement => format!(
                "the Raft state of this peer is damaged, and was left unchanged, because no \
                 cluster with a leader offers its pins. Start a majority of the members. If they \
                 are gone for good, save the intact pins with `{service} state export -f \
                 pins.json`. To discard the state, run `{service} state cleanup`"
            ),
            Obstacle::Restored { silent } => format!(
                "the Raft directory is an older copy or has lost its write-ahead log, so this \
                 peer must hear from the leader or from all members before it may vote. These do \
                 not answer: {}. Start them. If they are gone for good and you accept the loss of \
                 their latest pins, run `rm {member_file}` and start this peer again",
                list(silent)
            ),
            Obstacle::Diverged { leader } => format!(
                "this peer has acknowledged changes that the leader {leader} lacks, because \
                 another member has returned to an older disk image. Its state was left \
                 unchanged. Save its pins with `{service} state export -f pins.json`. Then run \
                 `{service} state cleanup` and {}. Finally, add the missing pins with \
                 `ipfs-cluster-ctl pin import --restore pins.json`. That removes nothing and \
                 brings back pins that were removed since, so repeat every removal made after \
                 that disk image",
                bootstrap(leader)
            ),
            Obstacle::Succession(standing) => explain_succession(standing, &peerstore),
            Obstacle::UnreadableGoLog(cause) => {
                format!(
                    "this directory holds the raft log of a Go peer, which cannot be taken over: \
                     {cause}"
                )
            }
            Obstacle::MembershipUnconfirmed => format!(
                "this peer was joining or leaving its cluster when it stopped, and no member of \
                 that cluster answers. Start the other members. To discard this peer's state, \
                 run `{service} state cleanup`"
            ),
        }
    }

    fn service_command(&self) -> String {
        format!(
            "ipfs-cluster-service --config {}",
            quote(&self.config_directory)
        )
    }

    /// Returns, in backquotes, the command with which this peer joins the cluster of `via`.
    fn bootstrap_command(&self, via: &PeerId) -> String {
        // An outdated address of the other peer may now belong to this one.
        let own = self.network.listen_addrs();
        let known = self.network.addrs_of(&[*via]);
        let addr = known.iter().find(|addr| {
            !own.iter()
                .any(|own| addr.iter().take(2).eq(own.iter().take(2)))
        });

        let addr = addr.map_or_else(|| format!("/p2p/{via}"), ToString::to_string);
        format!("`{} daemon --bootstrap {addr}`", self.service_command())
    }
}

/// Explains what the members of a Go cluster are waiting for before they found its successor.
fn explain_succession(standing: &Standing, peerstore: &str) -> String {
    let Standing {
        offering,
        running_go,
        absent,
    } = standing;
    let n_members = offering.len() + running_go.len() + absent.len();
    let n_offering = offering.len();
    let n_needed = n_members / 2 + 1;
    if n_offering >= n_needed {
        return "the members of the Go cluster are choosing the one with the latest log".to_owned();
    }

    let mut text = format!(
        "the Go cluster restarts once {n_needed} of its {n_members} members run ipfs-cluster-rs \
         with their logs. This peer reaches {n_offering}, counting itself."
    );
    if !running_go.is_empty() {
        text += &format!(
            " Swap the program of those that still run Go: {}.",
            list(running_go)
        );
    }
    if !absent.is_empty() {
        text += &format!(
            " These offer no log: {}. Start them with ipfs-cluster-rs, or add their addresses to \
             {peerstore} and restart this peer. If they are gone for good, see \
             docs/how-to/migrate.md",
            list(absent)
        );
    }
    text
}

/// Returns the text that explains why a Raft state is obsolete and is moved to a backup.
pub(super) const fn describe(reason: Obsolete) -> &'static str {
    match reason {
        Obsolete::Unusable => "this peer cannot use the state in its Raft directory",
        Obsolete::Removed => "the cluster has removed this peer",
        Obsolete::Superseded => {
            "the cluster has continued with a later Raft directory of this peer"
        }
        Obsolete::NeverShared => {
            "this peer belongs in another cluster than the one that it founded"
        }
        Obsolete::NeverJoined => "the Go peer that wrote it was not a member of any cluster",
    }
}

fn list(peers: &[PeerId]) -> String {
    peers
        .iter()
        .map(PeerId::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Quotes a path as one word of a shell command.
fn quote(path: &Path) -> String {
    let text = path.display().to_string();
    if text
        .chars()
        .all(|c| c.is_alphanumeric() || "/._-".contains(c))
    {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
