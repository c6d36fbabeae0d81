//! Every health problem that a peer can find, and all that people read about it.
//!
//! The name of a variant is its code, which is released like a field. The words are not: nothing
//! decides on them. A new code gets its metric by itself, and needs a row in
//! `docs/reference/health.md`.

use cluster_api::SpaceRemedy;
use cluster_types::api::phrases::OTHER_CLUSTER_NAME;
use cluster_types::api::space::MAKE_ROOM;
use cluster_types::go::size;
use cluster_types::go::time::{self, Time};
use cluster_types::text::counted;
use cluster_types::{Cid, PeerId, ProblemKind as Kind, Severity};
use strum::{EnumString, IntoStaticStr, VariantNames};

use super::headlines::files_have;
use super::problem::{Step, Subject, Words, enumerate};
use crate::ipfs::daemon_connection::REMEDY;
use crate::ipfs::download_watch::NO_BLOCKS_REMEDY;

/// The cause of a problem. The problem itself has the peer and the affected pins.
#[derive(Debug, Clone, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Diagnosis {
    /// The text says what is wrong with the allocated peers.
    PinsUnavailable(String),
    ShardsMissing,
    PinsNeverStored,
    PinsMaybeLost,
    PinsUnderReplicated(String),
    PinsInOneZone,
    PinsFetching,

    NoLeader,
    /// This peer has the addresses of these peers, and has met nobody.
    NoMemberMet(Vec<String>),
    RepairSuspended {
        n_failed: usize,
        n_members: usize,
    },
    RepairDisabled,
    DaemonShared {
        peers: Vec<String>,
        daemon: PeerId,
    },
    OtherClusterName(Vec<String>),
    ReplicasMoving,
    LinkBroken {
        others: Vec<String>,
        failures: Vec<ConnectionFailure>,
    },

    PeerOffline,
    PeerInMaintenance,
    PeerDrainedAndOffline,
    PeerLongGone(Time),
    /// The peer is long gone, and the cluster cannot do without it.
    PeerMissed(Time, PeerId),
    /// The text is the error, if it is known.
    DaemonDown(String),
    DiskFailed(String),
    DaemonPublic,
    DaemonPrivate,
    /// The text is the last error.
    PinsFailing(String),
    MfsFilesLost(Cid),
    AdoptedPinsMissing {
        n_pins: u64,
        list: String,
    },
    PinsDamaged {
        n_pins: u64,
        n_corrupt: u64,
    },
    BlocksCorrupt {
        n_corrupt: u64,
        n_repaired: u64,
    },
    BlockStoreFault(String),
    RepositoryWithoutSpace,
    RepositoryFull {
        used: u64,
        total: u64,
        remedy: SpaceRemedy,
    },
    DatabaseFull,
    ClockSkew(time::Duration),
    ReleaseTooOld,
    DrainRunning,
    DrainStuck {
        n_pins: u64,
        reason: String,
    },
    /// A fault that the peer has reported, with its detail. It has the code of the fault.
    Reported(Fault, String),
}

/// A problem that only the affected peer can find, and that one text describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Fault {
    MfsIncomplete,
    MfsUnpinned,
    NodeCutOff,
    IpnsFailing,
    FollowFailing,
    DenylistFailing,
    JobsWaiting,
    MemoryExhausted,
    /// A fault that only a newer peer knows.
    Unknown,
}

/// Why one direction of a connection between two daemons fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ConnectionFailure {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) cause: String,
    pub(super) is_connected: bool,
}

/// Returns the codes of all problems.
pub fn problem_codes() -> impl Iterator<Item = &'static str> {
    let codes = Diagnosis::VARIANTS.iter().chain(Fault::VARIANTS).copied();
    codes.filter(|code| *code != "reported")
}

impl Diagnosis {
    pub(super) fn code(&self) -> &'static str {
        match self {
            Self::Reported(fault, _) => fault.into(),
            _ => self.into(),
        }
    }

    /// Returns whether two peers with these diagnoses share a headline.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::PinsFailing(_), Self::PinsFailing(_)) => true,
            (Self::RepositoryFull { remedy: a, .. }, Self::RepositoryFull { remedy: b, .. }) => {
                a.command() == b.command()
            }
            _ => self == other,
        }
    }

    /// Returns the kind, the usual severity and the next step.
    pub(super) fn classify(&self) -> (Kind, Severity, Step) {
        use Severity::{Critical, Info, Warning};

        match self {
            Self::PinsUnavailable(_) => (Kind::PinsUnavailable, Critical, Step::Why),
            Self::ShardsMissing => (Kind::PinsUnavailable, Critical, Step::Audit),
            Self::PinsNeverStored | Self::PinsMaybeLost => (Kind::PinsFetching, Warning, Step::Why),
            Self::PinsUnderReplicated(_) => (Kind::PinsUnderReplicated, Warning, Step::Audit),
            Self::PinsInOneZone => (Kind::PinsInOneZone, Warning, Step::Rebalance),
            Self::PinsFetching => (Kind::PinsFetching, Info, Step::Activity),

            Self::NoLeader => (Kind::QuorumLost, Critical, Step::Raft),
            Self::NoMemberMet(_) => (Kind::PeerOffline, Warning, Step::AssumeSynced),
            Self::RepairSuspended { .. } => (Kind::RepairPaused, Warning, Step::Peers),
            Self::RepairDisabled => (Kind::RepairPaused, Info, Step::Audit),
            Self::DaemonShared { .. } | Self::DaemonPublic | Self::DaemonPrivate => {
                (Kind::Other, Warning, Step::Peers)
            }
            Self::OtherClusterName(_) | Self::LinkBroken { .. } => {
                (Kind::Other, Warning, Step::Doctor)
            }
            Self::ReplicasMoving => (Kind::RebalanceRunning, Info, Step::Moves),

            Self::PeerOffline | Self::PeerMissed(..) => (Kind::PeerOffline, Warning, Step::Audit),
            Self::PeerInMaintenance | Self::PeerDrainedAndOffline => {
                (Kind::PeerOffline, Info, Step::Audit)
            }
            Self::PeerLongGone(_) => (Kind::PeerOffline, Warning, Step::RemovePeer),
            Self::DaemonDown(_) | Self::DiskFailed(_) => (Kind::DaemonDown, Warning, Step::Peers),
            Self::PinsFailing(_) => (Kind::PinsFailing, Warning, Step::Why),
            Self::MfsFilesLost(root) => (Kind::Other, Warning, Step::RestoreMfs(*root)),
            Self::AdoptedPinsMissing { list, .. } => {
                (Kind::Other, Warning, Step::Import(list.clone()))
            }
            Self::PinsDamaged { .. } => (Kind::PinsFailing, Warning, Step::Errors),
            // `Kind` cannot get new variants, so `DiskFull` stands for any problem of a disk.
            Self::BlocksCorrupt { .. } => (Kind::DiskFull, Info, Step::Peers),
            Self::BlockStoreFault(_) | Self::RepositoryWithoutSpace | Self::DatabaseFull => {
                (Kind::DiskFull, Warning, Step::Peers)
            }
            Self::RepositoryFull { remedy, .. } => match remedy {
                SpaceRemedy::Rebalance => (Kind::DiskFull, Warning, Step::Rebalance),
                SpaceRemedy::Collect | SpaceRemedy::Grow => (Kind::DiskFull, Warning, Step::Gc),
            },
            Self::ClockSkew(_) => (Kind::ClockSkew, Warning, Step::Pings),
            Self::ReleaseTooOld => (Kind::Other, Warning, Step::Peers),
            Self::DrainRunning => (Kind::DrainRunning, Info, Step::Peers),
            Self::DrainStuck { .. } => (Kind::DrainRunning, Warning, Step::Peers),
            Self::Reported(fault, _) => fault.classify(),
        }
    }

    /// Returns the words for `subject`, which is one problem or all that share a headline.
    pub(super) fn words(&self, subject: &Subject<'_>) -> Words {
        let name = subject.names;
        let n_pins = subject.n_pins.unwrap_or(0);
        let offline = subject.are("offline");

        match self {
            Self::PinsUnavailable(cause) => {
                pins_have(n_pins, |copy, _| format!("no available {copy} ({cause})"))
            }
            Self::ShardsMissing => pins_have(n_pins, |_, _| {
                "shards that are missing or incomplete; add the content again, or remove the pin"
                    .into()
            }),
            Self::PinsNeverStored => pins_have(n_pins, |_, _| {
                "never been stored, because no peer could fetch the content".into()
            }),
            Self::PinsMaybeLost => pins_have(n_pins, |copy, _| {
                format!("no {copy}, because the content was lost or has never arrived")
            }),
            Self::PinsUnderReplicated(cause) => pins_have(n_pins, |_, copies| {
                format!("too few {copies} because {cause}")
            }),
            Self::PinsInOneZone => pins_have(n_pins, |_, copies| {
                format!(
                    "{copies} in the same failure domain, although another domain could hold one"
                )
            }),
            Self::PinsFetching => pins_have(n_pins, |copy, _| {
                format!("no {copy} yet, because the content is still being fetched")
            }),

            Self::NoLeader => Words::new(
                "This peer knows no Raft leader, so pins cannot be changed.",
                "A majority of the members must be online and connected.",
            ),
            Self::NoMemberMet(peers) => Words::with_command(
                format!(
                    "This peer has the address of {}, but has met no member.",
                    enumerate(peers)
                ),
                "It may be cut off, so it repairs nothing and confirms no backup. Start a member, \
                 or check the network. Use \"health assume-synced\" only if this peer runs alone.",
            )
            .headline(offline),
            Self::RepairSuspended {
                n_failed: 1,
                n_members,
            } => Words::new(
                format!(
                    "Repair is paused because 1 of {n_members} members has failed, which leaves no \
                     majority."
                ),
                "Start it again, or remove it if it is lost.",
            ),
            Self::RepairSuspended {
                n_failed,
                n_members,
            } => Words::new(
                format!(
                    "Repair is paused because {n_failed} of {n_members} members failed at once, \
                     which suggests a network partition."
                ),
                "Start them again, or remove those that are lost.",
            ),
            Self::RepairDisabled => Words::new(
                "This peer does not replace lost replicas.",
                "To enable repair, set disable_repinning and repair.dry_run to false in its \
                 configuration.",
            ),
            Self::DaemonShared { peers, daemon } => Words::new(
                format!(
                    "The peers {} use the same IPFS daemon, {daemon}, so they have one replica \
                     between them.",
                    enumerate(peers)
                ),
                "Give each a daemon with its own identity, or drain all but one.",
            ),
            Self::OtherClusterName(peers) => {
                let each = if peers.len() > 1 { "Each of" } else { "Peer" };
                Words::only(format!(
                    "{each} {} {OTHER_CLUSTER_NAME}, so it is no member and shares no pins.",
                    enumerate(peers)
                ))
            }
            Self::ReplicasMoving => {
                let replicas = counted(n_pins, "replica is", "replicas are");
                Words::only(format!("{replicas} moving to other peers."))
            }
            Self::LinkBroken { others, failures } => connection_words(name, others, failures),

            Self::PeerOffline => Words::with_command(
                format!("Peer {name} is offline."),
                "Start it again, or use \"peers replace\" if it is lost.",
            )
            .headline(offline)
            .headline_advice(
                "Start it again. If it is lost, use \"peers rm\" or \"peers replace OLD NEW\".",
            ),
            Self::PeerInMaintenance => {
                Words::only(format!("Peer {name} is offline for maintenance."))
            }
            Self::PeerDrainedAndOffline => Words::with_command(
                format!("Peer {name} is drained and offline."),
                "Remove it with \"peers rm\" if it will not return.",
            ),
            Self::PeerLongGone(since) => Words::new(
                format!("Peer {name} has been silent since {since}."),
                "Remove it if it will not return.",
            )
            .headline(offline),
            // This peer may be the one that is cut off.
            Self::PeerMissed(since, id) => Words::with_command(
                format!("Peer {name} has been silent since {since}."),
                format!(
                    "Check that it runs, and that this machine can reach it. Use \"peers rm {id}\" \
                     only if it will never return."
                ),
            )
            .headline(offline),
            Self::DaemonDown(error) => Words::only(format!(
                "The IPFS daemon of {name} does not respond{}.",
                in_brackets(error)
            )),
            Self::DiskFailed(error) => Words::with_command(
                format!(
                    "Peer {name} cannot store content, so it counts as offline{}.",
                    in_brackets(error)
                ),
                "Repair the disk, or use \"peers replace\".",
            ),
            Self::DaemonPublic => Words::new(
                format!("The IPFS daemon of {name} is public, but the cluster is private."),
                "It gets no content, and anyone can fetch what it has already. Give it the \
                 cluster's swarm.key and restart it, or remove the peer. If it has the key, \
                 connect it to the other daemons.",
            ),
            Self::DaemonPrivate => Words::new(
                format!(
                    "The IPFS daemon of {name} is private, but most members are public, and anyone \
                     can fetch what is added through them."
                ),
                "Give all members the same swarm.key, or none.",
            ),
            Self::PinsFailing(error) => failing_words(name, n_pins, error),
            Self::MfsFilesLost(root) => Words::new(
                format!(
                    "The MFS of {name} lacks files of its replicated root {root}, as after a \
                     return to a disk snapshot."
                ),
                format!("Restore them on {name}, or remove that pin if they are not needed."),
            ),
            Self::AdoptedPinsMissing { n_pins, .. } => Words::new(
                format!(
                    "The pinset lacks {} that {name} has adopted from Kubo, so no other peer has a \
                     replica.",
                    counted(*n_pins, "pin", "pins")
                ),
                "Import the list on that machine, or delete it to keep the content only there.",
            ),
            Self::PinsDamaged { n_pins, n_corrupt } => damage_words(name, *n_pins, *n_corrupt),
            Self::BlocksCorrupt {
                n_corrupt,
                n_repaired,
            } => corruption_words(name, *n_corrupt, *n_repaired),
            Self::BlockStoreFault(text) => {
                Words::new(format!("The block store of {name} has a fault."), text)
            }
            Self::RepositoryWithoutSpace => Words::new(
                format!(
                    "The IPFS repository of {name} is empty but has no space, so it gets no pins."
                ),
                "Free space on its disk, or enlarge the disk.",
            ),
            Self::RepositoryFull {
                used,
                total,
                remedy,
            } => space_words(subject, *used, *total, *remedy),
            Self::DatabaseFull => Words::new(
                format!("The database of {name} is full, so the peer cannot record new pins."),
                "Free space on its disk, or raise datastore.lmdb.map_size_bytes.",
            ),
            Self::ClockSkew(skew) => clock_words(name, *skew),
            Self::ReleaseTooOld => Words::new(
                format!("The release of {name} is older than 0.4.0."),
                "Upgrade it. Until then, its replicas replace no others, and it may ignore quotas \
                 and undo changes of folders.",
            ),
            Self::DrainRunning => Words::only(format!("Peer {name} is being drained.")),
            Self::DrainStuck { n_pins, reason } => Words::new(
                format!("Peer {name} is being drained."),
                format!(
                    "{} cannot move at present: {reason}.",
                    counted(*n_pins, "pin", "pins")
                ),
            ),
            Self::Reported(fault, detail) => fault.words(name, detail),
        }
    }
}

impl Fault {
    /// Returns the fault as a peer reports it.
    pub(super) fn with(self, detail: String) -> wire::health::Fault {
        let code = <&str>::from(self).to_owned();
        wire::health::Fault { code, detail }
    }

    const fn classify(self) -> (Kind, Severity, Step) {
        use Severity::{Info, Warning};

        match self {
            Self::MfsIncomplete => (Kind::PinsFetching, Warning, Step::Activity),
            Self::MfsUnpinned | Self::Unknown => (Kind::Other, Warning, Step::Peers),
            // The cluster still stores and replicates its pins.
            Self::NodeCutOff => (Kind::Other, Info, Step::Doctor),
            Self::IpnsFailing | Self::FollowFailing => (Kind::Other, Warning, Step::Names),
            Self::DenylistFailing => (Kind::Other, Warning, Step::Doctor),
            // What they wait for is a problem of its own.
            Self::JobsWaiting => (Kind::Other, Info, Step::Peers),
            Self::MemoryExhausted => (Kind::Other, Warning, Step::Tokens),
        }
    }

    fn words(self, name: &str, detail: &str) -> Words {
        let clause = detail.trim_end_matches('.');

        match self {
            Self::MfsIncomplete => Words::with_command(
                format!(
                    "The MFS of {name} is replicated without {detail}, because no online daemon \
                     has all of their blocks."
                ),
                "Provide the content, or remove it with \"ipfs files rm\".",
            ),
            Self::MfsUnpinned => Words::only(format!(
                "The latest files in the MFS of {name} have no replica, because its root cannot be \
                 pinned: {detail}"
            )),
            Self::NodeCutOff => Words::new(
                format!("The IPFS node of {name} is cut off from the IPFS network."),
                detail,
            ),
            Self::IpnsFailing => Words::only(format!(
                "{name} cannot publish the IPNS record of {clause}."
            )),
            Self::FollowFailing => Words::only(format!("{name} cannot update {clause}.")),
            Self::DenylistFailing => {
                Words::only(format!("The denylists of {name} need attention: {detail}."))
            }
            Self::JobsWaiting => Words::only(format!("On {name}, {detail}.")),
            Self::MemoryExhausted => Words::new(
                format!("Requests to {name} wait for memory, of which {detail} uses the most."),
                "If that persists, raise cluster.memory_limit.",
            ),
            Self::Unknown => Words::new(
                format!("{name} has a fault that only its newer version knows: {clause}."),
                "Ask that peer for its health summary.",
            ),
        }
    }
}

/// Says what pins have, and in the headline what files have. `what` gets the singular and the
/// plural of the word for a replica.
fn pins_have(n_pins: u64, what: impl Fn(&str, &str) -> String) -> Words {
    let pins = counted(n_pins, "pin has", "pins have");
    let headline = files_have(Some(n_pins), &what("copy", "copies"));
    Words::only(format!("{pins} {}.", what("replica", "replicas"))).headline(Some(headline))
}

fn in_brackets(error: &str) -> String {
    if error.is_empty() {
        String::new()
    } else {
        format!(" ({error})")
    }
}

fn connection_words(name: &str, others: &[String], failures: &[ConnectionFailure]) -> Words {
    let pronoun = if others.len() == 1 { "that" } else { "those" };
    let statement = format!(
        "The IPFS daemon of {name} cannot exchange content with {pronoun} of {}.",
        enumerate(others)
    );

    let mut advice = String::new();
    for ConnectionFailure {
        from, to, cause, ..
    } in failures
    {
        advice += &format!("From {from} to {to}, {cause}. ");
    }
    advice += if failures.iter().all(|failure| failure.is_connected) {
        NO_BLOCKS_REMEDY
    } else {
        REMEDY
    };
    Words::new(statement, advice)
}

fn failing_words(name: &str, n_pins: u64, error: &str) -> Words {
    let pins = counted(n_pins, "pin is", "pins are");
    let last_error = match error.trim_end_matches(['.', '\n']) {
        "" => String::new(),
        error => format!("The last error was: {error}."),
    };

    // The headline leaves the daemon's error to `why`, which explains it.
    Words::new(format!("{pins} failing on {name}."), last_error)
        .headline(Some(format!("Some files cannot be stored on {name}.")))
        .headline_advice("")
}

fn damage_words(name: &str, n_pins: u64, n_corrupt: u64) -> Words {
    let pins = counted(n_pins, "pin lacks", "pins lack");
    let mut advice = "If no other IPFS node has them, add the content again.".to_owned();
    if n_corrupt > 0 {
        let blocks = counted(n_corrupt, "corrupt block was", "corrupt blocks were");
        advice += &format!(" {blocks} found since the peer started, so check its disk.");
    }

    let statement = format!("{pins} blocks on {name}, which is fetching them again.");
    Words::new(statement, advice)
}

fn corruption_words(name: &str, n_corrupt: u64, n_repaired: u64) -> Words {
    let blocks = counted(n_corrupt, "corrupt block was", "corrupt blocks were");
    let outcome = match n_repaired {
        0 => "no pin lacks blocks now".to_owned(),
        n => format!("{} repaired", counted(n, "pin was", "pins were")),
    };

    let statement = format!("{blocks} found on {name} since it started, and {outcome}.");
    Words::new(statement, "Check its disk.")
}

fn space_words(subject: &Subject<'_>, used: u64, total: u64, remedy: SpaceRemedy) -> Words {
    let state = if used < total {
        "nearly full"
    } else {
        "full, so it gets no new pins"
    };
    let statement = format!(
        "The IPFS repository of {} is {state}: {} of {} are used.",
        subject.names,
        size::bytes(used),
        size::bytes(total)
    );

    let has_space = |one: &&Diagnosis| matches!(one, Diagnosis::RepositoryFull { used, total, .. } if used < total);
    let state_of_all = if subject.diagnoses.iter().any(has_space) {
        "nearly full"
    } else {
        "full"
    };
    let words = Words::with_command(statement, remedy.advice()).headline(subject.are(state_of_all));
    match remedy {
        SpaceRemedy::Grow => words.headline_advice(MAKE_ROOM),
        SpaceRemedy::Collect | SpaceRemedy::Rebalance => words,
    }
}

fn clock_words(name: &str, skew: time::Duration) -> Words {
    let direction = if skew.0 < 0 { "behind" } else { "ahead of" };
    let seconds = skew.0.unsigned_abs() / 1_000_000_000;
    Words::new(
        format!("The clock of {name} is about {seconds} s {direction} this peer's clock."),
        "Synchronize both with NTP.",
    )
}
