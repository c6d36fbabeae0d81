//! Every key of Kubo's configuration, and what `adopt` does with a value that is not the default.

use std::collections::BTreeMap;

use serde_json::Value;

use self::Handling::{Harmless, Named, Restriction, Translated};

/// What becomes of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handling {
    /// `translate` gives it to the peer, or says why it cannot.
    Translated,
    /// It tunes Kubo's internals, or configures a service that the node does not offer.
    Harmless,
    /// It is dropped, with this effect.
    Named(&'static str),
    /// It is dropped, and the node then does this, which Kubo was not allowed to.
    Restriction(&'static str),
}

const ANNOUNCES: Handling = Restriction("the node announces its content to the DHT");
const USES_RELAYS: Handling =
    Restriction("behind NAT, the node lets others reach it through relays and by hole punching");

/// The keys, separated by spaces, with Kubo's default in JSON. Without a default, any empty value
/// is one. A key covers those below it.
const KEYS: &[(&str, &str, Handling)] = &[
    (
        "API.Authorizations Addresses Bootstrap Datastore.StorageMax Discovery.MDNS.Enabled \
         Gateway.ExposeRoutingAPI Gateway.HTTPHeaders Gateway.NoDNSLink Gateway.NoFetch \
         Gateway.PublicGateways HTTPRetrieval.Allowlist HTTPRetrieval.Denylist \
         HTTPRetrieval.Enabled Identity Import.CidVersion Import.HashFunction Import.UnixFSChunker \
         Import.UnixFSDAGLayout Import.UnixFSDirectoryMaxLinks Import.UnixFSFileMaxLinks \
         Import.UnixFSHAMTDirectoryMaxFanout Import.UnixFSHAMTDirectorySizeEstimation \
         Import.UnixFSHAMTDirectorySizeThreshold Import.UnixFSRawLeaves \
         Internal.UnixFSShardingSizeThreshold Peering.Peers Provide.DHT.Interval Provide.Strategy \
         Provider.Strategy Reprovider.Interval Reprovider.Strategy Routing.DelegatedRouters \
         Routing.Type Swarm.AddrFilters Swarm.DisableNatPortMap",
        "",
        Translated,
    ),
    ("Provide.Enabled Provider.Enabled", "true", ANNOUNCES),
    ("Experimental.StrategicProviding", "", ANNOUNCES),
    (
        "Bitswap.ServerEnabled Bitswap.Libp2pEnabled",
        "true",
        Restriction("the node sends its blocks to every IPFS node that asks"),
    ),
    (
        "Gateway.DeserializedResponses",
        "true",
        Restriction("the gateway serves files and websites, and not only verifiable blocks"),
    ),
    (
        "Routing.IgnoreProviders",
        "",
        Restriction("the node fetches from these providers too"),
    ),
    (
        "Swarm.RelayClient.Enabled Swarm.Transports.Network.Relay Swarm.EnableHolePunching",
        "true",
        USES_RELAYS,
    ),
    ("Swarm.DisableRelay", "", USES_RELAYS),
    (
        "Internal.NonPublicAddrPublishing",
        "true",
        Restriction(
            "the node tells other nodes its private addresses too; list their ranges in \
             network.no_announce_multiaddress",
        ),
    ),
    (
        "Swarm.RelayClient.StaticRelays",
        "",
        Named("the node chooses its relays itself"),
    ),
    (
        "Swarm.RelayService.Enabled",
        "false",
        Named("the node is no relay for others"),
    ),
    (
        "Swarm.Transports.Network.TCP Swarm.Transports.Network.QUIC \
         Swarm.Transports.Network.Websocket",
        "true",
        Named("the node dials with this transport too"),
    ),
    (
        "Swarm.Transports.Security",
        "null",
        Named("the node chooses its encryption itself"),
    ),
    (
        "Swarm.ConnMgr Swarm.ResourceMgr",
        "null",
        Named("the node has its own limits on connections"),
    ),
    (
        "AutoNAT",
        "null",
        Named("the node helps others to find out whether they are reachable"),
    ),
    (
        "Internal.Libp2pForceReachability",
        "",
        Named("the node finds out whether it is reachable"),
    ),
    (
        "AutoTLS.Enabled",
        "false",
        Named("the node gets no certificate; see network.ssl_cert_file"),
    ),
    (
        "AutoConf.URL",
        "",
        Named("\"auto\" in Bootstrap is dropped; list the nodes in embedded.bootstrap"),
    ),
    (
        "API.HTTPHeaders",
        "",
        Named("web pages need api.ipfsproxy.cors_allowed_origins"),
    ),
    ("DNS.Resolvers", "", Translated),
    (
        "Datastore.StorageGCWatermark",
        "90",
        Named("the node has blockstore.gc_watermark"),
    ),
    (
        "Datastore.GCPeriod",
        r#""1h""#,
        Named("the node collects garbage when it gets full"),
    ),
    (
        "Experimental.FilestoreEnabled Experimental.UrlstoreEnabled",
        "",
        Named("the node stores copies, and refuses add --nocopy"),
    ),
    (
        "Experimental.Libp2pStreamMounting Experimental.P2pHttpProxy \
         Experimental.GatewayOverLibp2p Pubsub.Enabled Ipns.UsePubsub",
        "",
        Named("the node lacks this feature"),
    ),
    (
        "Gateway.RootRedirect",
        "",
        Named("the gateway does not redirect its root"),
    ),
    (
        "Gateway.AllowCodecConversion",
        "",
        Named("the gateway does not convert between codecs"),
    ),
    (
        "Gateway.DisableHTMLErrors",
        "",
        Named("browsers get the gateway's errors as HTML"),
    ),
    (
        "Gateway.RetrievalTimeout Gateway.MaxRequestDuration Gateway.MaxConcurrentRequests \
         Gateway.MaxRangeRequestFileSize",
        "null",
        Named("the gateway has its own limits"),
    ),
    (
        "HTTPRetrieval.TLSInsecureSkipVerify",
        "",
        Named("the node verifies certificates"),
    ),
    (
        "Import.FastProvideWait",
        "",
        Named("add waits for the announcement only with --fast-provide-wait"),
    ),
    (
        "Import.UnixFSPBNodeFieldOrder",
        r#""links-first""#,
        Named("the node writes links first, so new directories and large files get other CIDs"),
    ),
    (
        "Ipns.RepublishPeriod Ipns.RecordLifetime Ipns.MaxCacheTTL",
        "",
        Named("the node has its own times for IPNS records"),
    ),
    (
        "Ipns.DelegatedPublishers",
        r#"["auto"]"#,
        Named("the node publishes IPNS records to the DHT"),
    ),
    (
        "Pinning.RemoteServices",
        "",
        Named("the node pins nothing to remote services, not the MFS either"),
    ),
    ("Plugins.Plugins", "", Named("the node has no plugins")),
    (
        "Routing.Routers Routing.Methods",
        "",
        Named("the node has embedded.delegated_routers"),
    ),
    (
        "Version.AgentSuffix",
        "",
        Named("the node does not send this suffix"),
    ),
    (
        "AutoConf.Enabled AutoConf.RefreshInterval AutoConf.TLSInsecureSkipVerify AutoTLS \
         DNS.MaxCacheTTL Datastore Discovery.MDNS.Interval Experimental.AcceleratedDHTClient \
         Experimental.GraphsyncEnabled Experimental.OptimisticProvide \
         Experimental.OptimisticProvideJobsPoolSize Experimental.ShardingEnabled \
         Gateway.DeprecatedXIpfsPath Gateway.DiagnosticServiceURL HTTPRetrieval.MaxBlockSize \
         HTTPRetrieval.NumWorkers Import.BatchMaxNodes Import.BatchMaxSize Import.FastProvideDAG \
         Import.FastProvideRoot Internal.BackupBootstrapInterval Internal.Bitswap \
         Internal.CGNATCheck Internal.DeadListenerCheck Internal.MFSNoFlushLimit \
         Internal.ShutdownTimeout Ipns.ResolveCacheSize Migration Mounts Provide.BloomFPRate \
         Provide.DHT Provider.WorkerCount Pubsub Routing.AcceleratedDHTClient \
         Routing.LoopbackAddressesOnLanDHT Swarm.DisableBandwidthMetrics Swarm.RelayService \
         Swarm.Transports.Multiplexers Swarm.Transports.Network.WebRTCDirect \
         Swarm.Transports.Network.WebTransport Version",
        "",
        Harmless,
    ),
];

/// The entries of [`KEYS`] with one key each.
fn rows() -> impl Iterator<Item = (&'static str, &'static str, Handling)> {
    KEYS.iter()
        .flat_map(|(keys, default, handling)| keys.split(' ').map(|key| (key, *default, *handling)))
}

/// Returns the most specific row that covers a key in lower case.
fn row_of(key: &str) -> Option<(&'static str, &'static str, Handling)> {
    rows()
        .filter(|(known, ..)| is_within(key, &known.to_ascii_lowercase()))
        .max_by_key(|(known, ..)| known.len())
}

#[cfg(test)]
pub(super) fn handling_of(key: &str) -> Option<Handling> {
    row_of(&key.to_ascii_lowercase()).map(|(_, _, handling)| handling)
}

fn is_within(key: &str, section: &str) -> bool {
    key.strip_prefix(section)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
        Value::Bool(true) => false,
    }
}

fn is_default(value: &Value, default: &str) -> bool {
    match value {
        Value::Null => true,
        Value::Object(entries) if default == "null" => {
            entries.values().all(|value| is_default(value, default))
        }
        Value::Array(_) | Value::Object(_) if is_empty(value) => true,
        _ if default.is_empty() => is_empty(value),
        _ => serde_json::from_str::<Value>(default).is_ok_and(|default| default == *value),
    }
}

/// Returns an entry of a JSON object. Like Kubo, it ignores the case of keys.
pub(super) fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut entries = object.as_object().into_iter().flatten();
    let found = entries.rfind(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

/// Kubo's configuration.
pub(super) struct KuboConfig(pub(super) Value);

impl KuboConfig {
    /// Returns the value of a key such as `Gateway.NoFetch`, which is null if it is not set.
    pub(super) fn get(&self, key: &str) -> &Value {
        let value = key.split('.').fold(&self.0, field);
        if *value == "default" {
            &Value::Null
        } else {
            value
        }
    }

    /// Returns the strings of a list, or a single string as a list.
    pub(super) fn strings(&self, key: &str) -> Vec<&str> {
        match self.get(key) {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            Value::String(text) if !text.is_empty() => vec![text],
            _ => Vec::new(),
        }
    }

    /// Returns the settings that are neither translated nor harmless, and do not have their
    /// default.
    pub(super) fn dropped(&self) -> BTreeMap<String, Handling> {
        let mut dropped = BTreeMap::new();
        let mut pending = vec![(String::new(), &self.0)];

        while let Some((section, value)) = pending.pop() {
            for (name, value) in value.as_object().into_iter().flatten() {
                let key = format!("{section}{name}");
                let lower = key.to_ascii_lowercase();
                let has_rows_below = rows().any(|(known, ..)| {
                    known.len() > key.len() && is_within(&known.to_ascii_lowercase(), &lower)
                });

                match row_of(&lower) {
                    _ if has_rows_below => pending.push((format!("{key}."), value)),
                    Some((_, _, Translated | Harmless)) => {}
                    Some((_, default, _)) if is_default(value, default) => {}
                    Some((known, _, handling)) => drop(dropped.insert(known.to_owned(), handling)),
                    None if is_empty(value) => {}
                    None => drop(dropped.insert(key, Named("Kubo 0.43 has no such key"))),
                }
            }
        }
        dropped
    }
}
