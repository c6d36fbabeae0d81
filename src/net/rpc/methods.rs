//! The table of RPC methods and their access policies, shared by the server and the client.
//!
//! Go: `rpc_api.go`, `rpc_policy.go`. `docs/protocols/README.md` describes the methods that only
//! Rust peers have.

/// The access policy of an RPC method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Any connected peer may call the method.
    Open,
    /// Only trusted peers may call the method.
    Trusted,
}

/// Whether an RPC method is unary or streaming.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The method takes one argument and returns one reply.
    Unary {
        /// The msgpack encoding of the reply's zero value, which is sent if the method fails.
        zero: &'static [u8],
    },
    /// The method takes any number of arguments and returns any number of replies.
    Streaming,
}

/// Identifies an RPC method that peers can call on each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the variants are named after the RPC methods")]
pub enum Call {
    Id,
    IdStream,
    Version,
    PeerAdd,
    PeerRemove,
    Peers,
    RecoverAllLocal,
    RecoverLocal,
    RepoGcLocal,
    Status,
    StatusAll,
    Recover,
    BlockStream,
    RepoStat,
    SwarmPeers,
    LogPin,
    LogUnpin,
    AddPeer,
    RmPeer,
    Why,
    Activity,
    Orphans,
    Drain,
    Directives,
    Moves,
    Edit,
    Holds,
    Query,
    FetchAndPin,
    PinForUpper,
    Health,
    Replicas,
    Heads,
    Forget,
    Files,
    Archive,
}

impl Call {
    /// Whether only Rust peers have the method. Those follow the methods of Go in this enum.
    pub(super) const fn is_extension(self) -> bool {
        self as usize >= Self::Why as usize
    }
}

/// The description of one RPC method.
#[derive(Debug, Clone, Copy)]
pub struct Method {
    /// The enum value that identifies the method within this process.
    pub call: Call,
    /// The service name on the wire.
    pub service: &'static str,
    /// The method name on the wire.
    pub name: &'static str,
    /// The peers that may call the method.
    pub policy: Policy,
    /// Whether the method is unary or streaming.
    pub kind: Kind,
    /// Maximum size of one argument or reply, in bytes.
    pub max_bytes: usize,
}

/// Default size limit of an RPC message.
const MAX_BYTES: usize = 4 << 20;

/// Size limit of an RPC message that carries a block: the largest block that Bitswap can transfer,
/// and its CID.
const MAX_PUT_BYTES: usize = wire::bitswap_pb::MAX_BLOCK_BYTES + 1024;

/// Size limit of an RPC message that carries a pin's name or metadata. It is far above our size
/// limit for new pins, because Go peers accept pins of any size.
const MAX_PIN_BYTES: usize = 128 << 20;

/// Size limit of a garbage collection report, which lists every removed block in about 50 bytes.
const MAX_GC_BYTES: usize = 256 << 20;

/// A unary method that sends an empty map as its reply if it fails.
const EMPTY: Kind = Kind::Unary { zero: b"\x80" };
/// A unary method that returns a list, whose zero value is `nil`.
const NIL: Kind = Kind::Unary { zero: b"\xc0" };
/// A unary method that returns a pin status, whose zero value has a `nil` CID.
const ROW: Kind = Kind::Unary {
    zero: b"\x81\xa1c\xc0",
};
/// A unary method that returns a garbage collection report, whose zero value has `nil` keys.
const GC: Kind = Kind::Unary {
    zero: b"\x81\xa1k\xc0",
};
/// A unary method that returns repository statistics, whose zero value has a `StorageMax` of 0.
const STAT: Kind = Kind::Unary {
    zero: b"\x81\xa1s\x00",
};

use Kind::Streaming;
use Policy::{Open, Trusted};

static METHODS: [Method; 36] = [
    row(Call::Id, "Cluster", "ID", Open, EMPTY),
    row(Call::IdStream, "Cluster", "IDStream", Open, Streaming),
    row(Call::Version, "Cluster", "Version", Open, EMPTY),
    row(Call::PeerAdd, "Cluster", "PeerAdd", Open, EMPTY),
    row(Call::PeerRemove, "Cluster", "PeerRemove", Trusted, EMPTY),
    row(Call::Peers, "Cluster", "Peers", Trusted, Streaming),
    with_pins(row(
        Call::RecoverAllLocal,
        "Cluster",
        "RecoverAllLocal",
        Trusted,
        Streaming,
    )),
    with_pins(row(
        Call::RecoverLocal,
        "Cluster",
        "RecoverLocal",
        Trusted,
        ROW,
    )),
    Method {
        max_bytes: MAX_GC_BYTES,
        ..row(Call::RepoGcLocal, "Cluster", "RepoGCLocal", Trusted, GC)
    },
    with_pins(row(Call::Status, "PinTracker", "Status", Trusted, ROW)),
    with_pins(row(
        Call::StatusAll,
        "PinTracker",
        "StatusAll",
        Trusted,
        Streaming,
    )),
    with_pins(row(Call::Recover, "PinTracker", "Recover", Trusted, ROW)),
    Method {
        max_bytes: MAX_PUT_BYTES,
        ..row(
            Call::BlockStream,
            "IPFSConnector",
            "BlockStream",
            Trusted,
            Streaming,
        )
    },
    row(Call::RepoStat, "IPFSConnector", "RepoStat", Trusted, STAT),
    row(
        Call::SwarmPeers,
        "IPFSConnector",
        "SwarmPeers",
        Trusted,
        NIL,
    ),
    row(Call::LogPin, "Consensus", "LogPin", Trusted, EMPTY),
    row(Call::LogUnpin, "Consensus", "LogUnpin", Trusted, EMPTY),
    row(Call::AddPeer, "Consensus", "AddPeer", Trusted, EMPTY),
    row(Call::RmPeer, "Consensus", "RmPeer", Trusted, EMPTY),
    // Only Rust peers have the remaining methods. Go peers respond that they cannot find the
    // method.
    with_pins(row(Call::Why, "PinTracker", "Why", Trusted, EMPTY)),
    with_pins(row(
        Call::Activity,
        "PinTracker",
        "Activity",
        Trusted,
        EMPTY,
    )),
    with_pins(row(
        Call::Orphans,
        "PinTracker",
        "Orphans",
        Trusted,
        Streaming,
    )),
    row(Call::Drain, "Cluster", "Drain", Trusted, EMPTY),
    row(Call::Directives, "Cluster", "Directives", Trusted, EMPTY),
    with_pins(row(Call::Moves, "Cluster", "Moves", Trusted, EMPTY)),
    with_pins(row(Call::Edit, "Cluster", "Edit", Trusted, EMPTY)),
    // Any peer may call this method, because an untrusted peer must confirm that others hold a pin
    // before it drops its own replica. The reply reveals only whether the CID is pinned.
    row(Call::Holds, "PinTracker", "Holds", Open, EMPTY),
    row(Call::Query, "IPFSConnector", "Query", Trusted, Streaming),
    row(
        Call::FetchAndPin,
        "Cluster",
        "FetchAndPin",
        Trusted,
        Streaming,
    ),
    with_pins(row(
        Call::PinForUpper,
        "Cluster",
        "PinForUpper",
        Trusted,
        EMPTY,
    )),
    row(Call::Health, "Cluster", "Health", Trusted, EMPTY),
    row(Call::Replicas, "PinTracker", "Replicas", Trusted, NIL),
    // A follower needs the heads too, and gossip shows them to every peer anyway.
    row(Call::Heads, "Cluster", "Heads", Open, EMPTY),
    row(Call::Forget, "Cluster", "Forget", Trusted, EMPTY),
    row(Call::Files, "Cluster", "Files", Trusted, NIL),
    row(Call::Archive, "Cluster", "Archive", Trusted, NIL),
];

/// Methods that a Go peer calls only on itself. Remote calls to them get an authorization error.
const CLOSED: [(&str, &[&str]); 5] = [
    (
        "Cluster",
        &[
            "Alerts",
            "BandwidthByProtocol",
            "BlockAllocate",
            "ConnectGraph",
            "IPFSID",
            "Join",
            "PeersWithFilter",
            "Pin",
            "PinGet",
            "PinPath",
            "Pins",
            "Recover",
            "RecoverAll",
            "RepoGC",
            "SendInformerMetrics",
            "SendInformersMetrics",
            "Status",
            "StatusAll",
            "StatusAllLocal",
            "StatusLocal",
            "Unpin",
            "UnpinPath",
        ],
    ),
    (
        "PinTracker",
        &["PinQueueSize", "RecoverAll", "Track", "Untrack"],
    ),
    (
        "IPFSConnector",
        &[
            "BlockGet",
            "ConfigKey",
            "Pin",
            "PinLs",
            "PinLsCid",
            "Resolve",
            "Unpin",
        ],
    ),
    ("Consensus", &["Peers"]),
    ("PeerMonitor", &["LatestMetrics", "MetricNames"]),
];

const fn row(
    call: Call,
    service: &'static str,
    name: &'static str,
    policy: Policy,
    kind: Kind,
) -> Method {
    Method {
        call,
        service,
        name,
        policy,
        kind,
        max_bytes: MAX_BYTES,
    }
}

const fn with_pins(method: Method) -> Method {
    Method {
        max_bytes: MAX_PIN_BYTES,
        ..method
    }
}

/// Returns the methods that this peer refuses even to trusted peers. A follower's IPFS daemon also
/// holds its owner's own content, which the cluster must neither list nor garbage-collect.
/// `follows` is true for `ipfs-cluster-follow`.
pub const fn closed_calls(follows: bool, follower_mode: bool) -> &'static [Call] {
    if follows {
        &[
            Call::Orphans,
            Call::Query,
            Call::FetchAndPin,
            Call::RepoGcLocal,
            Call::LogPin,
            Call::LogUnpin,
        ]
    } else if follower_mode {
        &[Call::Orphans, Call::Query, Call::FetchAndPin]
    } else {
        &[]
    }
}

/// The result of looking up a method by name.
#[derive(Debug)]
pub(super) enum Lookup {
    Method(&'static Method),
    Closed,
    NoMethod,
    NoService,
}

/// Looks up a method by its service and method names on the wire.
pub(super) fn find(service: &str, name: &str) -> Lookup {
    if let Some(method) = METHODS
        .iter()
        .find(|row| row.service == service && row.name == name)
    {
        return Lookup::Method(method);
    }

    match CLOSED.iter().find(|(known, _)| *known == service) {
        None => Lookup::NoService,
        Some((_, names)) if names.contains(&name) => Lookup::Closed,
        Some(_) => Lookup::NoMethod,
    }
}

impl Method {
    /// Returns a copy of the method whose size limit is at most `max_bytes`.
    pub(super) fn limited_to(&self, max_bytes: usize) -> Self {
        Self {
            max_bytes: self.max_bytes.min(max_bytes),
            ..*self
        }
    }

    /// Returns the name in the form `Service.Method`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.service, self.name)
    }
}

impl Call {
    /// The calls that last as long as a client of the caller wants. Each has its own quota of
    /// concurrent calls.
    pub(super) const TRANSFERS: [Self; 6] = [
        Self::BlockStream,
        Self::Query,
        Self::FetchAndPin,
        Self::StatusAll,
        Self::RecoverAllLocal,
        Self::Orphans,
    ];

    /// Returns the description of the method.
    pub fn method(self) -> &'static Method {
        // A test checks that the table is in the order of the enum variants.
        &METHODS[self as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn method_table_is_in_variant_order() {
        for (index, row) in METHODS.iter().enumerate() {
            assert_eq!(row.call as usize, index);
            assert!(
                matches!(find(row.service, row.name), Lookup::Method(found) if found.call == row.call)
            );
        }
        assert!(matches!(find("Cluster", "Pin"), Lookup::Closed));
        assert!(matches!(find("Cluster", "y"), Lookup::NoMethod));
        assert!(matches!(find("X", "Y"), Lookup::NoService));
    }
}
