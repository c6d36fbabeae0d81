//! The `cluster` section: the peer's name, network settings, intervals and replication factors.

use std::path::{Path, PathBuf};

use cluster_types::Multiaddr;
use cluster_types::go::size::exact_bytes;
use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{
    AddrList, Addrs, Bytes, Codec, IfSet, KeyLocation, NonEmpty, Plain, Subsection, section,
};
use super::section::{Component, default_addr, require, require_valid};

/// Default listen addresses for connections from other cluster peers.
const LISTEN: [&str; 2] = ["/ip4/0.0.0.0/tcp/9096", "/ip4/0.0.0.0/udp/9096/quic"];

/// Smallest non-zero `memory_limit`. With less, even a few uploads would have to wait for each
/// other.
const MIN_MEMORY_LIMIT: u64 = 64 << 20;

section! {
    /// Configuration of the peer itself: its name, network settings, intervals and replication
    /// factors.
    Cluster, ClusterTable = "ipfscluster.configJSON" {
        - id = "ID" omit_empty;
        /// Display name of the peer. Default: the machine's host name.
        pub peername: String = gethostname::gethostname().to_string_lossy().into_owned() => "Peername" NonEmpty;
        - private_key = "PrivateKey" omit_empty hidden;
        /// Pre-shared key of the cluster's private network. With `None`, the network is
        /// unprotected.
        pub secret: Option<[u8; 32]> = None => "Secret" Secret hidden;
        /// Whether the peer leaves the peerset at shutdown. Default false. CRDT mode has no peerset
        /// to leave, but the local copy of the pinset is still deleted, as in the Go
        /// implementation.
        pub leave_on_shutdown: bool = false => "LeaveOnShutdown" Plain;
        /// Listen addresses for connections from other cluster peers. Never empty. QUIC addresses
        /// are accepted but not used.
        pub listen_multiaddress: Vec<Multiaddr> = LISTEN.map(default_addr).to_vec()
            => "ListenMultiaddress" Addrs("error parsing listen_multiaddress");
        /// Addresses to announce to other peers. If empty, the detected addresses are announced.
        pub announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "AnnounceMultiaddress" Addrs("error parsing announce");
        /// Addresses, or masks ending in `/ipcidr/n`, that are never announced.
        pub no_announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "NoAnnounceMultiaddress" Addrs("error parsing no_announce");
        /// Whether the peer acts as a libp2p relay for others. Default true, but false if the file
        /// omits the key.
        pub enable_relay_hop: bool = true => "EnableRelayHop" Plain;
        /// Thresholds for closing excess libp2p connections.
        pub connection_manager: ConnectionManager = ConnectionManager::default() => "ConnectionManager" Subsection;
        /// Limits on the memory and file descriptors that libp2p connections may use.
        pub resource_manager: ResourceManager = ResourceManager::default() => "ResourceManager" Subsection;
        /// Settings of gossipsub, the libp2p protocol with which peers broadcast messages.
        pub pubsub: Pubsub = Pubsub::default() => "PubSub" Subsection;
        /// Timeout for dialling a peer. Default 3 s. Must be positive.
        pub dial_peer_timeout: Duration = Duration::from_secs(3) => "DialPeerTimeout" NonEmpty;
        /// Interval between searches for expired pins. Default 5 min. Must be positive.
        pub state_sync_interval: Duration = Duration::from_mins(5) => "StateSyncInterval" NonEmpty;
        /// Interval between attempts to recover failed pins. Default 12 min. Must be positive.
        pub pin_recover_interval: Duration = Duration::from_mins(12) => "PinRecoverInterval" NonEmpty;
        /// Default minimum number of replicas of a pin. -1, the default, pins on every peer. Must
        /// not be 0.
        pub replication_factor_min: i64 = -1 => "ReplicationFactorMin" NonEmpty;
        /// Default maximum number of replicas of a pin. -1, the default, pins on every peer. Must
        /// not be 0.
        pub replication_factor_max: i64 = -1 => "ReplicationFactorMax" NonEmpty;
        /// Interval between ping metrics, each of which is valid for two intervals. Default 15 s.
        /// Must be positive.
        pub monitor_ping_interval: Duration = Duration::from_secs(15) => "MonitorPingInterval" NonEmpty;
        /// Interval between checks of the peerset for changes. Default 5 s. Must be positive.
        pub peer_watch_interval: Duration = Duration::from_secs(5) => "PeerWatchInterval" NonEmpty;
        /// Switch for mDNS discovery: zero disables it, and any other duration enables it. Default
        /// 10 s.
        pub mdns_interval: Duration = Duration::from_secs(10) => "MDNSInterval" NonEmpty;
        /// Whether pins are allocated only to trusted peers. Default false.
        pub pin_only_on_trusted_peers: bool = false => "PinOnlyOnTrustedPeers" Plain;
        /// Whether pins are allocated only to untrusted peers. Default false.
        pub pin_only_on_untrusted_peers: bool = false => "PinOnlyOnUntrustedPeers" Plain;
        /// Whether to skip re-allocating the pins of offline peers. Default false. The Go
        /// implementation writes true into a new file.
        pub disable_repinning: bool = false => "DisableRepinning" Plain;
        /// Settings for re-allocating the pins of offline peers. Omitted from the file if all are
        /// at their defaults.
        pub repair: Repair = Repair::default() => "Repair" Subsection unless_default;
        /// Memory budget in bytes shared by uploads, listings and queued pins. Work that does not
        /// fit waits. Default 0, which means no limit. Any other value must be at least 64 MiB.
        pub memory_limit: u64 = 0 => "MemoryLimit" Bytes unless_default;
        /// Whether this peer refuses requests that change the pinset. Default false.
        pub follower_mode: bool = false => "FollowerMode" Plain omit_empty;
        /// Whether the members refuse a peer that was removed through this one, until it is admitted
        /// again. Without a value, they do if `up` has started this peer.
        pub bar_removed_peers: Option<bool> = None => "BarRemovedPeers" IfSet omit_empty;
        /// Name of the peerstore file in the configuration directory. If empty, the name is
        /// `peerstore`.
        pub peerstore_file: String = String::new() => "PeerstoreFile" NonEmpty omit_empty;
        /// Addresses of peers to dial first at startup.
        pub peer_addresses: Vec<Multiaddr> = Vec::new()
            => "PeerAddresses" AddrList("error parsing peer_addresses");
    }
}

section! {
    /// Thresholds for closing excess libp2p connections.
    ConnectionManager, ConnectionManagerTable = "ipfscluster.connMgrConfigJSON" {
        /// Number of connections above which some are closed. Default 400. Must be positive.
        pub high_water: i64 = 400 => "HighWater" Plain;
        /// Number of connections that remain after closing excess ones. Default 100. Must be
        /// between 1 and `high_water`.
        pub low_water: i64 = 100 => "LowWater" Plain;
        /// Age below which a connection is not closed as excess. Default 2 min. Must not be zero.
        pub grace_period: Duration = Duration::from_mins(2) => "GracePeriod" Plain;
    }
}

section! {
    /// Settings for repair, which re-allocates the pins of offline peers.
    Repair, RepairTable = "ipfscluster.repairConfigJSON" {
        /// How long a peer may be offline before its pins with too few replicas are re-allocated.
        /// Its other pins follow after twice this time. Default 0, which means four times
        /// `monitor_ping_interval`.
        pub grace_period: Duration = Duration::ZERO => "GracePeriod" NonEmpty unless_default;
        /// Maximum number of pins re-allocated per second. Default 100. Must be positive.
        pub max_pins_per_second: u64 = 100 => "MaxPinsPerSecond" NonEmpty omit_empty;
        /// Maximum bytes of content re-allocated per second. Default 0, which means no limit.
        pub max_bytes_per_second: u64 = 0 => "MaxBytesPerSecond" Plain omit_empty;
        /// Whether repair only logs what it would re-allocate. Default false.
        pub dry_run: bool = false => "DryRun" Plain omit_empty;
        /// Whether replicas on untrusted peers may replace replicas on trusted peers. Default
        /// false.
        pub count_untrusted_replicas: bool = false => "CountUntrustedReplicas" Plain omit_empty;
    }
}

section! {
    /// Limits on the memory and file descriptors that libp2p connections may use.
    ResourceManager, ResourceManagerTable = "ipfscluster.resourceMgrConfigJSON" {
        /// Whether the resource limits are enforced. Default true, but false if the object omits
        /// the key.
        pub enabled: bool = true => "Enabled" Plain;
        /// Memory limit in bytes. Default 0, which means a quarter of the machine's memory.
        pub memory_limit_bytes: u64 = 0 => "MemoryLimitBytes" Plain;
        /// Limit on file descriptors. Default 0, which means half of the process's limit.
        pub file_descriptors_limit: u64 = 0 => "FileDescriptorsLimit" Plain;
    }
}

section! {
    /// Settings of gossipsub, the libp2p protocol with which peers broadcast messages.
    Pubsub, PubsubTable = "ipfscluster.pubSubConfigJSON" {
        /// How long a message is remembered in order to drop duplicates. Default 30 min. Must be
        /// positive.
        pub seen_messages_ttl: Duration = Duration::from_mins(30) => "SeenMessagesTTL" NonEmpty;
        /// Interval between gossipsub heartbeats. Default 10 s. Must be positive.
        pub heartbeat_interval: Duration = Duration::from_secs(10) => "HeartbeatInterval" NonEmpty;
        /// Multiplier for the mesh degrees (D 6, Dlo 5, Dhi 12, Dscore 4, Dout 2, Dlazy 6).
        /// Default 4. Must be positive.
        pub d_factor: i64 = 4 => "DFactor" Plain;
        /// Number of past heartbeats whose messages are advertised in gossip. Default 2. Must be
        /// positive.
        pub history_gossip: i64 = 2 => "HistoryGossip" Plain;
        /// Number of past heartbeats whose messages stay in the cache. Default 6. Must be positive.
        pub history_length: i64 = 6 => "HistoryLength" Plain;
        /// Whether the peer sends its own messages to all peers of a topic, not only to its mesh.
        /// Default false.
        pub flood_publish: bool = false => "FloodPublish" Plain;
    }
}

impl Cluster {
    /// Returns the defaults with a new random secret, as `init` writes them.
    pub fn with_new_secret() -> Self {
        Self {
            secret: Some(rand::random()),
            ..Self::default()
        }
    }

    /// Returns the value for a file without a `cluster` section. It has no listen address, so
    /// validation rejects it.
    pub(super) fn undefined() -> Self {
        Self {
            listen_multiaddress: Vec::new(),
            ..Self::default()
        }
    }

    /// Returns the path of the peerstore file. `config_dir` is the configuration directory.
    pub fn peerstore_path(&self, config_dir: &Path) -> PathBuf {
        let name = if self.peerstore_file.is_empty() {
            "peerstore"
        } else {
            &self.peerstore_file
        };
        // Go's `filepath.Join` puts even an absolute name below the directory.
        config_dir.join(name.trim_start_matches('/'))
    }
}

/// Parses a cluster secret of 64 hexadecimal digits. An empty string gives `None` (an unprotected
/// network) and logs a warning.
pub fn parse_secret(text: &str) -> Result<Option<[u8; 32]>, Error> {
    let Ok(secret) = hex::decode(text) else {
        return Err(bad_hex(text));
    };
    if secret.is_empty() {
        tracing::warn!(
            target: "cluster",
            "Cluster secret is empty, cluster will start on unprotected network."
        );
        return Ok(None);
    }

    let n_bytes = secret.len();
    let secret = <[u8; 32]>::try_from(secret).map_err(|_| Error::SecretLength(n_bytes))?;
    Ok(Some(secret))
}

/// Returns Go's error for invalid hexadecimal text. Go reports an invalid byte before an odd
/// length.
fn bad_hex(text: &str) -> Error {
    let invalid = text.bytes().find(|byte| !byte.is_ascii_hexdigit());
    invalid.map_or(Error::HexLength, Error::HexByte)
}

/// The codec of the cluster secret: 64 hexadecimal digits, or an empty string for none.
pub(super) struct Secret;

impl Codec<Option<[u8; 32]>> for Secret {
    type Stored = String;

    fn store(&self, value: &Option<[u8; 32]>, _include_defaults: bool) -> String {
        value.map(hex::encode).unwrap_or_default()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut Option<[u8; 32]>,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = parse_secret(&stored)
            .map_err(|reason| Error::within("error loading cluster secret from config", reason))?;
        Ok(())
    }
}

impl Component for Cluster {
    fn key(&self) -> &'static str {
        "cluster"
    }

    fn env_prefix(&self) -> String {
        "CLUSTER".to_owned()
    }

    fn validate(&self) -> Result<(), Error> {
        require(
            !self.listen_multiaddress.is_empty(),
            "cluster.listen_multiaddress",
            "is undefined",
        )?;
        check_connection_manager(&self.connection_manager)?;

        let pubsub = &self.pubsub;
        for (name, number) in [
            ("pubsub.seen_message_ttl", pubsub.seen_messages_ttl.0),
            ("pubsub.heartbeat_interval", pubsub.heartbeat_interval.0),
            ("pubsub.d_factor", pubsub.d_factor),
            ("pubsub.history_gossip", pubsub.history_gossip),
            ("pubsub.history_length", pubsub.history_length),
            ("dial_peer_timeout", self.dial_peer_timeout.0),
            ("state_sync_interval", self.state_sync_interval.0),
            ("pin_recover_interval", self.pin_recover_interval.0),
            ("monitoring_interval", self.monitor_ping_interval.0),
            ("peer_watch_interval", self.peer_watch_interval.0),
        ] {
            require_valid(number > 0, &format!("cluster.{name}"))?;
        }

        let is_limit_valid = self.memory_limit == 0 || self.memory_limit >= MIN_MEMORY_LIMIT;
        let rule = format!(
            "is invalid: it is 0 or at least {}",
            exact_bytes(MIN_MEMORY_LIMIT)
        );
        require(is_limit_valid, "cluster.memory_limit", &rule)?;

        require_valid(
            self.repair.grace_period >= Duration::ZERO,
            "cluster.repair.grace_period",
        )?;
        require(
            !(self.pin_only_on_trusted_peers && self.pin_only_on_untrusted_peers),
            "cluster.pin_only_on_trusted_peers",
            "and pin_only_on_untrusted_peers cannot both be true",
        )?;

        check_replication_factors(self.replication_factor_min, self.replication_factor_max)
    }
}

fn check_connection_manager(manager: &ConnectionManager) -> Result<(), Error> {
    let key = |name: &str| format!("cluster.connection_manager.{name}");
    require_valid(manager.low_water > 0, &key("low_water"))?;
    require_valid(manager.high_water > 0, &key("high_water"))?;

    let is_ordered = manager.low_water <= manager.high_water;
    require(is_ordered, &key("low_water"), "is greater than high_water")?;
    require_valid(manager.grace_period != Duration::ZERO, &key("grace_period"))
}

fn check_replication_factors(min: i64, max: i64) -> Result<(), Error> {
    const KEY: &str = "cluster.replication_factor_min";
    require(min != 0 && max != 0, KEY, "and max must be set")?;
    require(min <= max, KEY, "is larger than max")?;
    require(min >= -1, KEY, "is wrong")?;

    let agree = (min == -1) == (max == -1);
    require(agree, KEY, "and max must be -1 when one of them is")
}
