//! What an RPC method is, and the table of Go's methods. Ours are declared where they are served,
//! each by a [`Request`](super::Request).
//!
//! Go: `rpc_api.go`, `rpc_policy.go`.

/// The access policy of an RPC method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    /// Any connected peer may call the method.
    Open,
    /// Only trusted peers may call the method.
    Trusted,
}

/// Whether an RPC method is unary or streaming.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The method takes one argument and returns one reply.
    Unary {
        /// The msgpack encoding of the reply's zero value, which is sent if the method fails.
        zero: &'static [u8],
    },
    /// The method takes any number of arguments and returns any number of replies.
    Streaming,
}

/// Which of the arguments of a method belong to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// Those that no other request takes.
    Ordinary,
    /// Those that its encoding recognises. A method has at most one variant.
    Variant,
    /// The commands of `IPFSConnector.Query` with this name.
    Command(&'static str),
}

/// Which methods a peer refuses even to trusted peers. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Closed {
    /// None.
    Nothing,
    /// Those that use the IPFS daemon. A follower's daemon also holds its owner's own content.
    InFollowerMode,
    /// Also those that collect the daemon's garbage, or write the pinset.
    InFollowProgram,
}

impl Closed {
    /// Returns whether `method` is refused.
    pub fn includes(self, method: &Method) -> bool {
        method.closed_from.is_some_and(|level| self >= level)
    }
}

/// Returns what this peer refuses. `follows` is true for `ipfs-cluster-follow`.
pub const fn closed_calls(follows: bool, follower_mode: bool) -> Closed {
    if follows {
        Closed::InFollowProgram
    } else if follower_mode {
        Closed::InFollowerMode
    } else {
        Closed::Nothing
    }
}

/// Identifies one of the methods that Go peers have too.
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
}

/// The description of one RPC method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Method {
    /// Identifies a method of Go. It is `None` for an *extension*, which only Rust peers have.
    pub(super) call: Option<Call>,
    /// The service name on the wire.
    pub service: &'static str,
    /// The method name on the wire.
    pub name: &'static str,
    pub(super) policy: Policy,
    pub(super) kind: Kind,
    /// Maximum size of one argument or reply, in bytes.
    pub(super) max_bytes: usize,
    closed_from: Option<Closed>,
    /// Whether a call lasts as long as a client of the caller wants. Such a method has its own
    /// quota of concurrent calls.
    pub(super) is_transfer: bool,
    /// Whether the caller of a streaming method leaves its side open until the last reply.
    pub(super) stays_open: bool,
    pub(super) form: Form,
    /// Whether a private cluster refuses the request to a member whose daemon is public.
    pub(super) is_private: bool,
    /// The caller stops reading the output of a command once it exceeds this size.
    pub(super) max_output_bytes: usize,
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

/// Default limit of the output of a command. The longest is a page of a few hundred CIDs.
const MAX_OUTPUT_BYTES: usize = 128 << 10;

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

#[rustfmt::skip]
static METHODS: [Method; 19] = [
    row(Call::Id, "Cluster", "ID", EMPTY).open(),
    row(Call::IdStream, "Cluster", "IDStream", Streaming).open(),
    row(Call::Version, "Cluster", "Version", EMPTY).open(),
    row(Call::PeerAdd, "Cluster", "PeerAdd", EMPTY).open(),
    row(Call::PeerRemove, "Cluster", "PeerRemove", EMPTY),
    row(Call::Peers, "Cluster", "Peers", Streaming),
    row(Call::RecoverAllLocal, "Cluster", "RecoverAllLocal", Streaming).transfer().with_pins(),
    row(Call::RecoverLocal, "Cluster", "RecoverLocal", ROW).with_pins(),
    row(Call::RepoGcLocal, "Cluster", "RepoGCLocal", GC)
        .with_limit(MAX_GC_BYTES)
        .closed(Closed::InFollowProgram),
    row(Call::Status, "PinTracker", "Status", ROW).with_pins(),
    row(Call::StatusAll, "PinTracker", "StatusAll", Streaming).transfer().with_pins(),
    row(Call::Recover, "PinTracker", "Recover", ROW).with_pins(),
    row(Call::BlockStream, "IPFSConnector", "BlockStream", Streaming)
        .transfer()
        .with_limit(MAX_PUT_BYTES),
    row(Call::RepoStat, "IPFSConnector", "RepoStat", STAT),
    row(Call::SwarmPeers, "IPFSConnector", "SwarmPeers", NIL),
    row(Call::LogPin, "Consensus", "LogPin", EMPTY).closed(Closed::InFollowProgram),
    row(Call::LogUnpin, "Consensus", "LogUnpin", EMPTY).closed(Closed::InFollowProgram),
    row(Call::AddPeer, "Consensus", "AddPeer", EMPTY),
    row(Call::RmPeer, "Consensus", "RmPeer", EMPTY),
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

const fn row(call: Call, service: &'static str, name: &'static str, kind: Kind) -> Method {
    Method {
        call: Some(call),
        kind,
        ..Method::new(service, name)
    }
}

/// The result of looking up a method by name.
#[derive(Debug)]
pub(super) enum Lookup {
    Method(Method),
    Closed,
    NoMethod,
    NoService,
}

/// Looks up a method of Go by its service and method names on the wire.
pub(super) fn find(service: &str, name: &str) -> Lookup {
    if let Some(method) = METHODS
        .iter()
        .find(|row| row.service == service && row.name == name)
    {
        return Lookup::Method(*method);
    }

    match CLOSED.iter().find(|(known, _)| *known == service) {
        None => Lookup::NoService,
        Some((_, names)) if names.contains(&name) => Lookup::Closed,
        Some(_) => Lookup::NoMethod,
    }
}

impl Method {
    /// Runs a read-only command of the IPFS daemon. It also carries every [`Method::command`].
    pub const QUERY: Self = Self {
        is_private: true,
        ..Self::new("IPFSConnector", "Query")
            .transfer()
            .cancellable()
            .closed(Closed::InFollowerMode)
    };

    /// Declares a unary method for trusted peers, whose messages have at most 4 MiB.
    pub const fn new(service: &'static str, name: &'static str) -> Self {
        Self {
            call: None,
            service,
            name,
            policy: Policy::Trusted,
            kind: EMPTY,
            max_bytes: MAX_BYTES,
            closed_from: None,
            is_transfer: false,
            stays_open: false,
            form: Form::Ordinary,
            is_private: false,
            max_output_bytes: MAX_OUTPUT_BYTES,
        }
    }

    /// Declares a request that travels as a command of [`Method::QUERY`], because peers of 0.4.0
    /// expect it there. A new call gets a method of its own.
    pub const fn command(name: &'static str) -> Self {
        Self {
            form: Form::Command(name),
            ..Self::QUERY
        }
    }

    /// Declares a second request of this unary method, which its encoding tells from the first. As
    /// with [`Method::command`], this is only for calls that 0.4.0 makes so.
    pub const fn variant(mut self) -> Self {
        assert!(matches!(self.kind, Kind::Unary { .. }));
        self.form = Form::Variant;
        self
    }

    /// Lets untrusted peers call the method.
    pub const fn open(mut self) -> Self {
        self.policy = Policy::Open;
        self
    }

    /// Refuses the method to all peers from `level` on.
    pub const fn closed(mut self, level: Closed) -> Self {
        self.closed_from = Some(level);
        self
    }

    /// Lets the public members of a private cluster send this command.
    pub const fn also_for_public_members(mut self) -> Self {
        self.is_private = false;
        self
    }

    /// Raises the size limit for messages that carry a pin's name or metadata.
    pub const fn with_pins(self) -> Self {
        self.with_limit(MAX_PIN_BYTES)
    }

    /// Sets the size limit of one argument or reply.
    pub const fn with_limit(mut self, max_bytes: usize) -> Self {
        self.max_bytes = max_bytes;
        self
    }

    /// Sets the size limit of a command's output.
    pub const fn with_output_limit(mut self, max_bytes: usize) -> Self {
        self.max_output_bytes = max_bytes;
        self
    }

    /// Says that the reply is a bare list, so that a failure comes with `nil`.
    pub const fn returning_list(mut self) -> Self {
        self.kind = NIL;
        self
    }

    /// Makes the method stream its replies, within its own quota of concurrent calls.
    pub const fn transfer(mut self) -> Self {
        self.kind = Streaming;
        self.is_transfer = true;
        self
    }

    /// Lets the caller cancel a streaming call. Only a stream that is open in both directions can
    /// be reset.
    pub const fn cancellable(mut self) -> Self {
        self.stays_open = true;
        self
    }

    /// Whether a request has any number of replies. A command has one, although it is streamed.
    pub const fn has_many_replies(&self) -> bool {
        matches!((self.kind, self.form), (Streaming, Form::Ordinary))
    }

    pub(super) fn has_name_of(&self, other: &Self) -> bool {
        self.service == other.service && self.name == other.name
    }

    /// Returns the method without what may differ among its requests.
    pub(super) const fn common_part(mut self) -> Self {
        self.form = Form::Ordinary;
        self.is_private = false;
        self.max_output_bytes = 0;
        self
    }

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

/// Returns the methods of Go.
pub(super) fn all() -> &'static [Method] {
    &METHODS
}

impl Call {
    /// Returns the description of the method.
    pub const fn method(self) -> &'static Method {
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
            assert_eq!(row.call.unwrap() as usize, index);
            assert!(
                matches!(find(row.service, row.name), Lookup::Method(found) if found.call == row.call)
            );
        }
        assert!(matches!(find("Cluster", "Pin"), Lookup::Closed));
        assert!(matches!(find("Cluster", "y"), Lookup::NoMethod));
        assert!(matches!(find("X", "Y"), Lookup::NoService));
    }
}
