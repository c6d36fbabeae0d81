//! The `cluster` section: the peer itself, its addresses and periods.

use std::path::{Path, PathBuf};

use super::declare::{AddrList, Addrs, At, Bytes, Form, Inner, Kept, Plain, section};
use super::section::{Component, default_addr, require};
use crate::go::quote::quote_char;
use crate::go::size::exact_bytes;
use crate::go::time::Duration;
use crate::types::Multiaddr;

/// Where the swarm listens.
const LISTEN: [&str; 2] = ["/ip4/0.0.0.0/tcp/9096", "/ip4/0.0.0.0/udp/9096/quic"];

/// The least `memory_limit`: with less a few uploads would wait for each other.
const MIN_MEMORY_LIMIT: u64 = 64 << 20;

section! {
    /// The peer: identity towards people, network, periods, replication.
    Cluster, ClusterTable = "ipfscluster.configJSON" {
        - id = "ID" omit_empty;
        /// Name shown beside the peer id. Default: the host's name.
        pub peername: String = gethostname::gethostname().to_string_lossy().into_owned() => "Peername" Kept;
        - private_key = "PrivateKey" omit_empty hidden;
        /// Key of the private network. `None`: an unprotected network.
        pub secret: Option<[u8; 32]> = None => "Secret" Secret hidden;
        /// Leave the peerset at shutdown. Default false. In CRDT mode there is none to leave, and the pinset is removed from
        /// this peer's disk all the same, as by the reference.
        pub leave_on_shutdown: bool = false => "LeaveOnShutdown" Plain;
        /// Where the swarm listens; never empty. QUIC addresses are kept and inert.
        pub listen_multiaddress: Vec<Multiaddr> = LISTEN.map(default_addr).to_vec()
            => "ListenMultiaddress" Addrs("error parsing listen_multiaddress");
        /// Announced instead of the detected addresses, if any.
        pub announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "AnnounceMultiaddress" Addrs("error parsing announce");
        /// Addresses, or masks ending in `/ipcidr/n`, that are never announced.
        pub no_announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "NoAnnounceMultiaddress" Addrs("error parsing no_announce");
        /// Relay for others. Default true, missing false.
        pub enable_relay_hop: bool = true => "EnableRelayHop" Plain;
        /// When connections are trimmed.
        pub connection_manager: ConnectionManager = ConnectionManager::default() => "ConnectionManager" Inner;
        /// Limits on what connections may use.
        pub resource_manager: ResourceManager = ResourceManager::default() => "ResourceManager" Inner;
        /// Gossip.
        pub pubsub: Pubsub = Pubsub::default() => "PubSub" Inner;
        /// Longest dial to one peer. Default 3 s, above zero.
        pub dial_peer_timeout: Duration = Duration::from_secs(3) => "DialPeerTimeout" Kept;
        /// Period of the state sync (expired pins, untracked pins). Default 5 min, above zero.
        pub state_sync_interval: Duration = Duration::from_mins(5) => "StateSyncInterval" Kept;
        /// Period of recovering failed pins. Default 12 min, above zero.
        pub pin_recover_interval: Duration = Duration::from_mins(12) => "PinRecoverInterval" Kept;
        /// Fewest copies of a pin; -1: everywhere. Never 0.
        pub replication_factor_min: i64 = -1 => "ReplicationFactorMin" Kept;
        /// Most copies of a pin; -1: everywhere. Never 0.
        pub replication_factor_max: i64 = -1 => "ReplicationFactorMax" Kept;
        /// Period of the ping metric, which lives twice as long. Default 15 s, above zero.
        pub monitor_ping_interval: Duration = Duration::from_secs(15) => "MonitorPingInterval" Kept;
        /// Period of watching the peerset. Default 5 s, above zero.
        pub peer_watch_interval: Duration = Duration::from_secs(5) => "PeerWatchInterval" Kept;
        /// Zero disables mDNS, anything else enables it. Default 10 s.
        pub mdns_interval: Duration = Duration::from_secs(10) => "MDNSInterval" Kept;
        /// Allocate only to trusted peers.
        pub pin_only_on_trusted_peers: bool = false => "PinOnlyOnTrustedPeers" Plain;
        /// Allocate only to peers that are not trusted.
        pub pin_only_on_untrusted_peers: bool = false => "PinOnlyOnUntrustedPeers" Plain;
        /// Do not re-allocate pins of lost peers. Default true, missing false.
        pub disable_repinning: bool = true => "DisableRepinning" Plain;
        /// How pins of lost peers are re-allocated, where that is not disabled. Left out of files while it is the default.
        pub repair: Repair = Repair::default() => "Repair" Inner unless_default;
        /// Bytes of memory that uploads, lists and waiting pins may take together; what does not fit waits. Default 0: no
        /// limit. At least 64 MiB.
        pub memory_limit: u64 = 0 => "MemoryLimit" Bytes unless_default;
        /// Refuse to change the pinset from here.
        pub follower_mode: bool = false => "FollowerMode" Plain omit_empty;
        /// Name of the peerstore file. Empty: `peerstore`.
        pub peerstore_file: String = String::new() => "PeerstoreFile" Kept omit_empty;
        /// Addresses to dial first at the start.
        pub peer_addresses: Vec<Multiaddr> = Vec::new()
            => "PeerAddresses" AddrList("error parsing peer_addresses");
    }
}

section! {
    /// When connections are trimmed.
    ConnectionManager, ConnectionManagerTable = "ipfscluster.connMgrConfigJSON" {
        /// More connections than this are trimmed. Default 400, above zero.
        pub high_water: i64 = 400 => "HighWater" Plain;
        /// Down to this many. Default 100, above zero, at most `high_water`.
        pub low_water: i64 = 100 => "LowWater" Plain;
        /// New connections are spared for this long. Default 2 min, not zero.
        pub grace_period: Duration = Duration::from_mins(2) => "GracePeriod" Plain;
    }
}

section! {
    /// How pins get new peers in place of lost ones.
    Repair, RepairTable = "ipfscluster.repairConfigJSON" {
        /// How long a peer may be away before its pins with too few copies move; twice as long for those with enough. Default
        /// 0: four times `monitor_ping_interval`.
        pub grace_period: Duration = Duration::ZERO => "GracePeriod" Kept unless_default;
        /// Default 100, above zero.
        pub max_pins_per_second: u64 = 100 => "MaxPinsPerSecond" Kept omit_empty;
        /// Bytes of content; default 0: no limit.
        pub max_bytes_per_second: u64 = 0 => "MaxBytesPerSecond" Plain omit_empty;
        /// Log what would move, and move nothing. Default false.
        pub dry_run: bool = false => "DryRun" Plain omit_empty;
        /// Let replicas on untrusted peers replace replicas on trusted ones. Default false.
        pub count_untrusted_replicas: bool = false => "CountUntrustedReplicas" Plain omit_empty;
    }
}

section! {
    /// Limits on what connections may use.
    ResourceManager, ResourceManagerTable = "ipfscluster.resourceMgrConfigJSON" {
        /// Whether there are limits. Default true, missing false.
        pub enabled: bool = true => "Enabled" Plain;
        /// Bytes; 0: a quarter of the memory.
        pub memory_limit_bytes: u64 = 0 => "MemoryLimitBytes" Plain;
        /// File descriptors; 0: half of what the process may open.
        pub file_descriptors_limit: u64 = 0 => "FileDescriptorsLimit" Plain;
    }
}

section! {
    /// Gossip.
    Pubsub, PubsubTable = "ipfscluster.pubSubConfigJSON" {
        /// How long a message is known as seen. Default 30 min, above zero.
        pub seen_messages_ttl: Duration = Duration::from_mins(30) => "SeenMessagesTTL" Kept;
        /// Default 10 s, above zero.
        pub heartbeat_interval: Duration = Duration::from_secs(10) => "HeartbeatInterval" Kept;
        /// Factor of the mesh's degrees (D 6, Dlo 5, Dhi 12, Dscore 4, Dout 2, Dlazy 6). Default 4, at least 1.
        pub d_factor: i64 = 4 => "DFactor" Plain;
        /// Heartbeats whose messages are gossiped. Default 2, above zero.
        pub history_gossip: i64 = 2 => "HistoryGossip" Plain;
        /// Heartbeats whose messages are kept. Default 6, above zero.
        pub history_length: i64 = 6 => "HistoryLength" Plain;
        /// Send own messages to all peers of the topic. Default false.
        pub flood_publish: bool = false => "FloodPublish" Plain;
    }
}

impl Cluster {
    /// The defaults with a new random secret, as `init` writes them.
    pub fn with_new_secret() -> Self {
        Self { secret: Some(rand::random()), ..Self::default() }
    }

    /// What a file without this section gives: nothing, so that validation refuses it.
    pub(super) fn undefined() -> Self {
        Self { listen_multiaddress: Vec::new(), ..Self::default() }
    }

    /// Where the peerstore file lies, given the configuration folder.
    pub fn peerstore_path(&self, folder: &Path) -> PathBuf {
        let name = if self.peerstore_file.is_empty() { "peerstore" } else { &self.peerstore_file };
        // Go joins even an absolute name below the folder.
        folder.join(name.trim_start_matches('/'))
    }
}

/// Parses the secret of a private network: 64 hexadecimal digits, or nothing for an unprotected one.
pub fn parse_secret(text: &str) -> Result<Option<[u8; 32]>, String> {
    let secret = match hex::decode(text) {
        Ok(secret) => secret,
        Err(_) => return Err(bad_hex(text)),
    };
    if secret.is_empty() {
        tracing::warn!(target: "cluster", "Cluster secret is empty, cluster will start on unprotected network.");
        return Ok(None);
    }
    let n_bytes = secret.len();
    let secret = secret.try_into();
    secret.map(Some).map_err(|_| format!("input secret is {n_bytes} bytes, cluster secret should be 32"))
}

/// Go reads digits before it counts them, so a bad one comes first; it names bytes, not characters.
fn bad_hex(text: &str) -> String {
    match text.bytes().find(|byte| !byte.is_ascii_hexdigit()) {
        Some(byte) => format!("encoding/hex: invalid byte: U+{byte:04X} {}", quote_char(char::from(byte))),
        None => "encoding/hex: odd length hex string".to_owned(),
    }
}

/// 64 hexadecimal digits, or nothing.
pub(super) struct Secret;

impl Form<Option<[u8; 32]>> for Secret {
    type Stored = String;

    fn store(&self, value: &Option<[u8; 32]>, _is_whole: bool) -> String {
        value.map(hex::encode).unwrap_or_default()
    }

    fn take(&self, stored: String, value: &mut Option<[u8; 32]>, _at: At<'_>) -> Result<(), String> {
        let secret = parse_secret(&stored);
        *value = secret.map_err(|reason| format!("error loading cluster secret from config: {reason}"))?;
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

    fn validate(&self) -> Result<(), String> {
        let manager = &self.connection_manager;
        require(!self.listen_multiaddress.is_empty(), "cluster.listen_multiaddress is undefined")?;
        require(manager.low_water > 0, "cluster.connection_manager.low_water is invalid")?;
        require(manager.high_water > 0, "cluster.connection_manager.high_water is invalid")?;
        let in_order = manager.low_water <= manager.high_water;
        require(in_order, "cluster.connection_manager.low_water is greater than high_water")?;
        let grace_period = manager.grace_period;
        require(grace_period != Duration::ZERO, "cluster.connection_manager.grace_period is invalid")?;
        for (name, span) in [
            ("pubsub.seen_message_ttl", self.pubsub.seen_messages_ttl),
            ("pubsub.heartbeat_interval", self.pubsub.heartbeat_interval),
            ("pubsub.d_factor", Duration(self.pubsub.d_factor)),
            ("pubsub.history_gossip", Duration(self.pubsub.history_gossip)),
            ("pubsub.history_length", Duration(self.pubsub.history_length)),
            ("dial_peer_timeout", self.dial_peer_timeout),
            ("state_sync_interval", self.state_sync_interval),
            ("pin_recover_interval", self.pin_recover_interval),
            ("monitoring_interval", self.monitor_ping_interval),
            ("peer_watch_interval", self.peer_watch_interval),
        ] {
            require(span > Duration::ZERO, &format!("cluster.{name} is invalid"))?;
        }
        let has_room = self.memory_limit == 0 || self.memory_limit >= MIN_MEMORY_LIMIT;
        let least = exact_bytes(MIN_MEMORY_LIMIT);
        require(has_room, &format!("cluster.memory_limit is invalid: it is 0 or at least {least}"))?;
        require(self.repair.grace_period >= Duration::ZERO, "cluster.repair.grace_period is invalid")?;
        require(
            !(self.pin_only_on_trusted_peers && self.pin_only_on_untrusted_peers),
            "cluster.pin_only_on_trusted_peers and pin_only_on_untrusted_peers cannot both be true",
        )?;
        let (min, max) = (self.replication_factor_min, self.replication_factor_max);
        require(min != 0 && max != 0, "cluster.replication_factor_min and max must be set")?;
        require(min <= max, "cluster.replication_factor_min is larger than max")?;
        require(min >= -1, "cluster.replication_factor_min is wrong")?;
        require(
            (min == -1) == (max == -1),
            "cluster.replication_factor_min and max must be -1 when one of them is",
        )
    }
}
