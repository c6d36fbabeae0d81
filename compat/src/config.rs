//! `service.json`, `identity.json` and the peerstore file.

pub use cluster_config::{
    ApiAuth, Authorizations, Badger, Badger3, Balanced, Batching, BlockDirectory, Blockstore,
    Cluster, Compaction, Config, ConnectionManager, Consensus, Crdt, Datastore, Disk, DiskMetric,
    Embedded, Engine, Env, Error, HttpApi, Identity, Import, IpfsHttp, Leveldb, Limits, Lmdb,
    LocalApi, Metrics, Names, NodeNetwork, Pebble, PinQueue, ProvideStrategy, Proxy, PublicGateway,
    PublicGateways, Pubsub, Pubsubmon, Raft, RemoteApi, Repair, ResourceManager, Section, Setting,
    SettingKind, Stateless, StrategyError, Tags, TokenLimits, Tracing, Undo, Verify, Writes,
    display_source, go_error, is_domain, make_folder, parse_secret, read_text, suggest_key,
    with_connector_value, with_storage_limit, with_value, write_private,
};
pub use cluster_config::{flat, peerstore};
