//! Uses every public item of the release 4c24e76d with its signature.
//!
//! `generator/generate.py` wrote this file. Do not edit it.

use crate::{Complete, Minimal, any, require_send};
use bytes::{Bytes};
use cid::{Cid, CidGeneric};
use cluster_compat::access::{Permission, Refusal, Secret};
use cluster_compat::api::{ArchiveApi, ClusterApi, EventFeed, Items, NameApi, PinRequest, PublicHosts, Publication, Requester, Session, Upload};
use cluster_compat::backup::{Line};
use cluster_compat::client::{Dialer, Options, RestClient, WaitError};
use cluster_compat::config::{ApiAuth, Authorizations, Cluster, Config, Consensus, Crdt, Disk, Embedded, Engine, Env, HttpApi, Identity, IpfsHttp, Limits, Names, PinQueue, Proxy, PublicGateway, Pubsubmon, Raft, Section, Stateless, Tags, Verify};
use cluster_compat::go::duration::{Duration};
use cluster_compat::go::query::{Query};
use cluster_compat::go::time::{Time};
use cluster_compat::http::admission::{Admission, Pool, Share};
use cluster_compat::http::auth::{User};
use cluster_compat::http::client::{AnyBody, ClientBody, Outgoing, Reply};
use cluster_compat::http::conn::{ConnOptions, Handler, Layer, PeerAddr, Request, RequestBody};
use cluster_compat::http::dial::{Endpoint};
use cluster_compat::http::face::{Face, Site};
use cluster_compat::http::listen::{Duplex, Listener};
use cluster_compat::http::log::{Facility};
use cluster_compat::http::mux::{Params};
use cluster_compat::http::respond::{BodyError, Response};
use cluster_compat::rpc::call::{Files};
use cluster_compat::rpc::encoder::{Encoder};
use cluster_compat::rpc::reply::{Failure, Lines};
use cluster_compat::rpc::signature::{Arg, Kind, Opt, Signature};
use cluster_compat::testing::golden::{Answer, Api, Apis, DaemonRequest, Data, Difference, Recording, Step};
use cluster_compat::testing::golden::record::{Ports};
use cluster_compat::testing::kubo::{FakeKubo, Rule};
use cluster_compat::types::{About, Activity, AddParams, AddedOutput, Alert, ArchiveState, AuditPeer, AuditRow, Bandwidths, Block, Capacity, Choice, Claim, ClusterSettings, ConnectGraph, ContentEntry, ContentFormat, ContentPath, ContentState, CreatedToken, DirectoryLimits, Document, Drain, Event, EventFilter, EventForm, EventKind, FetchPercentage, Fetching, FileInfo, FileKind, FileMetadata, FilePin, FileQuery, GcReport, GlobalPinInfo, GlobalRepoGc, Headline, HealthPeer, HealthSummary, Id, ImportEvent, ImportOptions, Imported, IpfsId, IpfsRepoStat, ListedToken, Maintenance, Metric, MissingPeer, MoveProgress, NameVersion, Orphan, Overruled, Page, Party, Pin, PinAtRisk, PinDepth, PinEdit, PinInfo, PinInfoShort, PinMode, PinMove, PinOptions, PinQuery, PinSort, PinType, PinTypes, PinsetState, Privacy, ProblemKind, PublishedName, Purpose, RaftHealth, RemovedPin, Replica, ReplicaCount, RepoGc, RepoGcKey, RestoredPin, Retention, Revocation, Scope, Severity, Summary, Threshold, Token, TokenRequest, TrackerStatus, Version, VersionClaim, Why};
use cluster_repl::{Address};
use cluster_repl::answer::{Cell, Wants};
use cluster_repl::cli::complete::{Level};
use cluster_repl::cli::ctl::{DialerOf};
use cluster_repl::cli::ctl::output::{Output};
use cluster_repl::cli::table::{App, Command, Done, Flag, Run, Stop, Values};
use futures::future::{BoxFuture};
use futures::stream::{BoxStream, Stream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use hyper::body::{Body, Frame};
use indicatif::{ProgressBar};
use ipfs_cluster::adder::{Guard, Host};
use ipfs_cluster::allocator::{AllocateArgs};
use ipfs_cluster::cluster::{End};
use ipfs_cluster::consensus::{Overrides, PinsetEvent, Replacement};
use ipfs_cluster::consensus::crdt::core::{Fetch};
use ipfs_cluster::consensus::crdt::offline::{Info};
use ipfs_cluster::consensus::raft::{RaftArgs};
use ipfs_cluster::consensus::raft::offline::{Folder};
use ipfs_cluster::daemon::{Ended, RunArgs};
use ipfs_cluster::daemon::demo::{Doing};
use ipfs_cluster::daemon::signals::{Signals};
use ipfs_cluster::informer::{QueueSize};
use ipfs_cluster::ipfs::{Cause, Client, DueKeeper, Hold, IpfsPinStatus, Kept, Progress, Verified};
use ipfs_cluster::monitor::{MonitorArgs};
use ipfs_cluster::net::{Blocks, Contact, Fetched, Members, Network, OpenArgs, Stats};
use ipfs_cluster::net::host::{HostArgs};
use ipfs_cluster::node::{Node, NodeArgs};
use ipfs_cluster::observe::metrics::{Counter, Gauge, Latencies, Sizes};
use ipfs_cluster::observe::trace::{Context};
use ipfs_cluster::rpc::{Arguments, Call, Outcome, Outcomes};
use ipfs_cluster::state::{Cursor, Pinset, Stored};
use ipfs_cluster::state::index::{ValueOf};
use ipfs_cluster::store::{Db, Error, Kv, KvRead, KvWrite, Reads, Table, Visit};
use ipfs_cluster::store::events::{Chunk};
use ipfs_cluster::store::orders::{DrainEnd, Move};
use ipfs_cluster::store::pending::{Row};
use ipfs_cluster::store::wal::{Epoch};
use ipfs_cluster::task::{Tasks};
use ipfs_cluster::tracker::{Failing, Mark};
use ipfs_cluster::wire::crdt_pb::{Delta, Element};
use ipfs_cluster::wire::moves::{DrainOrder};
use ipfs_cluster::wire::msgpack::{Reader, Writer};
use ipfs_cluster::wire::orphan::{Wanted};
use ipfs_cluster::wire::raft::{Batch, BatchId, LogId, Member, Membership, SnapshotHead, StoredMembership, Vote};
use ipfs_cluster::wire::set_pb::{Entry, Extent};
use ipfs_cluster::wire::why::{Known};
use libp2p::identity::{Keypair, PeerId};
use libp2p::multiaddr::{Multiaddr};
use multihash::{Multihash};
use openraft::{EmptyNode};
use parking_lot::{Mutex};
use reqwest::{Url};
use serde::de::{DeserializeOwned};
use serde::ser::{Serialize};
use serde_json::{Value};
use std::borrow::{Cow};
use std::boxed::{Box};
use std::clone::{Clone};
use std::cmp::{Eq, Ord, PartialEq, PartialOrd};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::convert::{AsRef, From, Into};
use std::default::{Default};
use std::ffi::{OsString};
use std::fmt::{Debug, Display};
use std::future::{Future};
use std::hash::{Hash};
use std::io::{Read, Write};
use std::iter::{IntoIterator, Iterator};
use std::marker::{Copy, Send, Sized, Sync, Unpin};
use std::net::{IpAddr, SocketAddr};
use std::ops::{AsyncFnMut, ControlFlow, Deref, DerefMut, Fn, FnMut, FnOnce};
use std::option::{Option};
use std::path::{Path, PathBuf};
use std::process::{ExitCode};
use std::result::{Result};
use std::string::{String};
use std::sync::{Arc};
use std::sync::atomic::{AtomicBool};
use std::vec::{Vec};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream};
use tokio::sync::{Notify};
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::{Instant};
use tokio_rustls::client::{TlsStream};
use tokio_util::sync::{CancellationToken};

fn cluster_compat() {
    use cluster_compat as _;
    let _: fn() -> &'static str = cluster_compat::build;
    let _: fn(&str) = cluster_compat::set_build_commit;
}

fn cluster_compat__access() {
    use cluster_compat::access as _;
    let _: fn(&str) -> Option<Scope> = cluster_compat::access::command_scope;
    let _: fn(&str, &[String]) -> bool = cluster_compat::access::is_host_allowed;
    let _: fn(&str) -> bool = cluster_compat::access::is_host_well_formed;
    let _: fn(&str) -> Cow<'_, str> = cluster_compat::access::redact;
    let _: fn(&Request) -> String = cluster_compat::access::requested_host;
    { fn rpc_commands() -> impl Iterator<Item = (&'static str, Scope)> { cluster_compat::access::rpc_commands() } }
    let _: fn(&Request) -> Permission = cluster_compat::access::rpc_permission;
    let _: fn(&Refusal) -> Response = cluster_compat::access::rpc_refusal;
}

fn cluster_compat__access__Caller() {
    use cluster_compat::access::Caller as This;
    variants!(This: This::Anonymous | This::User { .. } | This::Secret { .. } | This::Token { .. });
    let _: fn(User) -> This = This::User;
    let _: fn(Arc<Secret>) -> This = This::Secret;
    let _: fn(Session) -> This = This::Token;
    let _: fn(&Request) -> Option<&This> = This::of;
    let _: fn(&Request, &Arc<dyn ClusterApi>) -> Arc<dyn ClusterApi> = This::api_for;
    let _: fn(&Request) -> bool = This::may_write;
    let _: fn(&Request) = This::record_write;
    let _: fn(&Request) -> String = This::creator;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__access__Guard() {
    use cluster_compat::access::Guard as This;
    let _: fn(This, Option<cluster_compat::http::auth::Credentials>) -> This = This::with_passwords;
    { fn with_secrets(this: This, secrets: impl IntoIterator<Item = Secret>) -> This { This::with_secrets(this, secrets) } }
    let _: fn(This, Option<Arc<dyn ClusterApi>>, bool) -> This = This::with_tokens;
    let _: fn(&This) -> bool = This::is_open;
    { fn layer(this: This, handler: Handler, permission_of: impl Fn(&Request) -> Permission + Send + Sync + 'static, reject: cluster_compat::access::Reject) -> Handler { This::layer(this, handler, permission_of, reject) } }
    implements!(This: Default + Send + Sync + Unpin);
}

fn cluster_compat__access__Permission() {
    use cluster_compat::access::Permission as This;
    variants!(This: This::Public | This::Needs { .. });
    let _: fn(Scope) -> This = This::Needs;
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__access__Refusal() {
    use cluster_compat::access::Refusal as This;
    variants!(This: This::Missing | This::WrongPassword | This::BadToken | This::BadScopedToken { .. } | This::WrongPath | This::Forbidden { .. });
    let _: fn(String) -> This = This::BadScopedToken;
    let _: fn(String) -> This = This::Forbidden;
    let _: fn(&This) -> (StatusCode, String) = This::status_and_message;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__access__Reject() {
    use cluster_compat::access::Reject as This;
    same!(This, Arc<dyn Fn(Refusal) -> Response + Send + Sync>);
}

fn cluster_compat__access__Secret() {
    use cluster_compat::access::Secret as This;
    let _: fn(&str, &str, Vec<String>) -> This = This::new;
    { fn from_authorizations(authorizations: &Authorizations) -> impl Iterator<Item = This> { This::from_authorizations(authorizations) } }
    let _: fn(&str) -> Vec<This> = This::of_api_token;
    let _: for<'this> fn(&'this This) -> &'this str = This::name;
    let _: fn(&This, &str) -> Option<Party> = This::party_unless_allowed;
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__api() {
    use cluster_compat::api as _;
    constant!(cluster_compat::api::CONTENT_DENIED: &str);
    constant!(cluster_compat::api::NOT_APPLIED: &str);
    constant!(cluster_compat::api::NO_DESTINATION: &str);
    constant!(cluster_compat::api::NO_LEADER: &str);
    constant!(cluster_compat::api::NO_SPACE: &str);
    constant!(cluster_compat::api::PARTLY_APPLIED: &str);
    constant!(cluster_compat::api::PIN_NOT_FOUND: &str);
    constant!(cluster_compat::api::PREFERS_REASONS: &str);
    let _: fn(&str) -> bool = cluster_compat::api::is_no_space;
    let _: fn(Option<&HealthSummary>) -> String = cluster_compat::api::no_space_message;
    { async fn page_among(pins: Items<Pin>, query: &PinQuery) -> cluster_compat::api::Result<Page<Pin>> { require_send(cluster_compat::api::page_among(pins, query)).await } }
    let _: fn(&str) -> (&str, &str) = cluster_compat::api::split_reason;
    let _: fn(&str, &str) -> String = cluster_compat::api::with_reason;
    { fn without_reasons<T: Send + 'static>(items: Items<T>) -> Items<T> { cluster_compat::api::without_reasons::<T>(items) } }
}

fn cluster_compat__api__ArchiveApi() {
    use cluster_compat::api::ArchiveApi as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync {
        async fn state(&self) -> cluster_compat::api::Result<ArchiveState> { any() }
        async fn record_run(&self, _: &str, _: bool) -> cluster_compat::api::Result<()> { any() }
        async fn archived_at(&self) -> Option<Time> { any() }
    }
}

fn cluster_compat__api__ClusterApi() {
    use cluster_compat::api::ClusterApi as This;
    implements!([T: This] T: Send + Sync + 'static);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync + 'static {
        async fn id(&self) -> cluster_compat::api::Result<Id> { any() }
        async fn version(&self) -> cluster_compat::api::Result<Version> { any() }
        fn peers(&self) -> Items<Id> { any() }
        async fn peer_add(&self, _: PeerId) -> cluster_compat::api::Result<Id> { any() }
        async fn peer_rm(&self, _: PeerId) -> cluster_compat::api::Result<()> { any() }
        async fn pin(&self, _: Pin) -> cluster_compat::api::Result<Pin> { any() }
        async fn unpin(&self, _: Cid) -> cluster_compat::api::Result<Pin> { any() }
        async fn pin_path(&self, _: &str, _: PinOptions) -> cluster_compat::api::Result<Pin> { any() }
        async fn unpin_path(&self, _: &str) -> cluster_compat::api::Result<Pin> { any() }
        async fn resolve(&self, _: &str) -> cluster_compat::api::Result<Cid> { any() }
        fn allocations(&self, _: PinTypes) -> Items<Pin> { any() }
        async fn allocation(&self, _: Cid) -> cluster_compat::api::Result<Pin> { any() }
        async fn status(&self, _: Cid, _: bool) -> cluster_compat::api::Result<GlobalPinInfo> { any() }
        fn status_all(&self, _: TrackerStatus, _: bool) -> Items<GlobalPinInfo> { any() }
        async fn recover(&self, _: Cid, _: bool) -> cluster_compat::api::Result<GlobalPinInfo> { any() }
        fn recover_all(&self, _: bool) -> Items<GlobalPinInfo> { any() }
        async fn repo_gc(&self, _: bool) -> cluster_compat::api::Result<GlobalRepoGc> { any() }
        async fn repo_stat(&self) -> cluster_compat::api::Result<IpfsRepoStat> { any() }
        async fn connect_graph(&self) -> cluster_compat::api::Result<ConnectGraph> { any() }
        async fn alerts(&self) -> cluster_compat::api::Result<Vec<Alert>> { any() }
        async fn bandwidth(&self) -> cluster_compat::api::Result<Bandwidths> { any() }
        async fn metrics(&self, _: &str) -> cluster_compat::api::Result<Vec<Metric>> { any() }
        async fn metric_names(&self) -> cluster_compat::api::Result<Vec<String>> { any() }
        fn add(&self, _: AddParams, _: Box<dyn Upload>) -> Items<AddedOutput> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync + 'static {
        async fn id(&self) -> cluster_compat::api::Result<Id> { any() }
        async fn version(&self) -> cluster_compat::api::Result<Version> { any() }
        fn peers(&self) -> Items<Id> { any() }
        async fn peer_add(&self, _: PeerId) -> cluster_compat::api::Result<Id> { any() }
        async fn peer_rm(&self, _: PeerId) -> cluster_compat::api::Result<()> { any() }
        async fn force_peer_rm(&self, _: PeerId) -> cluster_compat::api::Result<()> { any() }
        async fn pin(&self, _: Pin) -> cluster_compat::api::Result<Pin> { any() }
        async fn unpin(&self, _: Cid) -> cluster_compat::api::Result<Pin> { any() }
        async fn end_claim(&self, _: Cid, _: Party) -> cluster_compat::api::Result<Pin> { any() }
        async fn pin_path(&self, _: &str, _: PinOptions) -> cluster_compat::api::Result<Pin> { any() }
        async fn pin_stored_block(&self, _: Pin) -> cluster_compat::api::Result<Pin> { any() }
        async fn merge_pin(&self, _: PinRequest) -> cluster_compat::api::Result<Pin> { any() }
        fn fetch_and_pin(&self, _: PinRequest, _: cluster_compat::api::FetchLimits) -> Items<cluster_compat::api::FetchProgress> { any() }
        async fn release_pin(&self, _: Cid, _: Requester) -> cluster_compat::api::Result<()> { any() }
        async fn release_pin_for(&self, _: Cid, _: Cid, _: Requester) -> cluster_compat::api::Result<()> { any() }
        async fn release_pin_after(&self, _: Cid, _: Cid, _: Requester) -> cluster_compat::api::Result<()> { any() }
        fn acting_for(&self, _: Party) -> Option<Arc<dyn This>> { any() }
        fn removed_pins(&self, _: Option<Duration>) -> Items<RemovedPin> { any() }
        async fn restore_pin(&self, _: Cid) -> cluster_compat::api::Result<RestoredPin> { any() }
        fn restore_pins(&self, _: Duration) -> Items<RestoredPin> { any() }
        async fn restore_archived(&self, _: Pin, _: Option<Box<dyn Upload>>) -> cluster_compat::api::Result<Pin> { any() }
        async fn report_lost_content(&self, _: Cid) -> () { any() }
        fn archive(&self) -> Option<Arc<dyn ArchiveApi>> { any() }
        async fn forget_pin(&self, _: Cid) -> cluster_compat::api::Result<()> { any() }
        async fn unpin_path(&self, _: &str) -> cluster_compat::api::Result<Pin> { any() }
        async fn resolve(&self, _: &str) -> cluster_compat::api::Result<Cid> { any() }
        fn allocations(&self, _: PinTypes) -> Items<Pin> { any() }
        async fn find_pins(&self, _: PinQuery) -> cluster_compat::api::Result<Page<Pin>> { any() }
        fn file_info(&self) -> Option<Arc<dyn cluster_compat::api::FileInfoApi>> { any() }
        async fn allocation(&self, _: Cid) -> cluster_compat::api::Result<Pin> { any() }
        async fn allocation_for_write(&self, _: Cid) -> cluster_compat::api::Result<Pin> { any() }
        async fn submitted_allocation(&self, _: Cid) -> cluster_compat::api::Result<Pin> { any() }
        async fn status(&self, _: Cid, _: bool) -> cluster_compat::api::Result<GlobalPinInfo> { any() }
        async fn statuses(&self, _: &[Cid], _: bool) -> Vec<cluster_compat::api::Result<GlobalPinInfo>> { any() }
        async fn replica_counts(&self, _: &[Cid], _: Purpose) -> cluster_compat::api::Result<Vec<ReplicaCount>> { any() }
        async fn listed_replica_count(&self, _: &Pin, _: &GlobalPinInfo) -> ReplicaCount { any() }
        fn status_all(&self, _: TrackerStatus, _: bool) -> Items<GlobalPinInfo> { any() }
        fn differing(&self, _: PeerId) -> Items<GlobalPinInfo> { any() }
        async fn recover(&self, _: Cid, _: bool) -> cluster_compat::api::Result<GlobalPinInfo> { any() }
        fn recover_all(&self, _: bool) -> Items<GlobalPinInfo> { any() }
        async fn repo_gc(&self, _: bool) -> cluster_compat::api::Result<GlobalRepoGc> { any() }
        async fn collect_garbage(&self, _: bool) -> cluster_compat::api::Result<GcReport> { any() }
        async fn repo_stat(&self) -> cluster_compat::api::Result<IpfsRepoStat> { any() }
        async fn connect_graph(&self) -> cluster_compat::api::Result<ConnectGraph> { any() }
        async fn alerts(&self) -> cluster_compat::api::Result<Vec<Alert>> { any() }
        async fn bandwidth(&self) -> cluster_compat::api::Result<Bandwidths> { any() }
        async fn metrics(&self, _: &str) -> cluster_compat::api::Result<Vec<Metric>> { any() }
        async fn metric_names(&self) -> cluster_compat::api::Result<Vec<String>> { any() }
        async fn check_ready(&self) -> cluster_compat::api::Result<()> { any() }
        async fn assume_synced(&self) -> cluster_compat::api::Result<()> { any() }
        async fn raft_health(&self) -> cluster_compat::api::Result<RaftHealth> { any() }
        async fn why(&self, _: Cid) -> cluster_compat::api::Result<Why> { any() }
        async fn edit(&self, _: Cid, _: PinEdit) -> cluster_compat::api::Result<Pin> { any() }
        async fn fetching(&self, _: Cid) -> cluster_compat::api::Result<Vec<Fetching>> { any() }
        async fn missing_peers(&self) -> cluster_compat::api::Result<Vec<MissingPeer>> { any() }
        async fn omitted_members(&self) -> Vec<String> { any() }
        async fn pinset_state(&self) -> PinsetState { any() }
        async fn summary(&self) -> cluster_compat::api::Result<Summary> { any() }
        async fn health_summary(&self) -> cluster_compat::api::Result<HealthSummary> { any() }
        fn audit(&self, _: bool) -> Items<AuditRow> { any() }
        fn activity(&self, _: String) -> Items<Activity> { any() }
        fn orphans(&self, _: bool) -> Items<Orphan> { any() }
        fn remove_orphans(&self, _: Option<Cid>, _: bool) -> Items<Orphan> { any() }
        async fn drain(&self, _: &str, _: Option<&str>) -> cluster_compat::api::Result<Drain> { any() }
        async fn undrain(&self, _: &str) -> cluster_compat::api::Result<()> { any() }
        async fn drains(&self) -> cluster_compat::api::Result<Vec<Drain>> { any() }
        async fn move_pin(&self, _: Cid, _: &str, _: Option<&str>) -> cluster_compat::api::Result<PinMove> { any() }
        fn rebalance(&self, _: bool, _: Option<u64>) -> Items<PinMove> { any() }
        async fn moves(&self) -> cluster_compat::api::Result<Vec<MoveProgress>> { any() }
        async fn cancel_moves(&self, _: Option<Cid>) -> cluster_compat::api::Result<Vec<MoveProgress>> { any() }
        async fn set_maintenance(&self, _: &str, _: bool) -> cluster_compat::api::Result<Maintenance> { any() }
        async fn maintenance(&self) -> cluster_compat::api::Result<Vec<Maintenance>> { any() }
        fn safe_to_stop(&self, _: String) -> Items<PinAtRisk> { any() }
        fn last_replicas(&self, _: String) -> Items<PinAtRisk> { any() }
        fn cluster_id(&self) -> Option<PeerId> { any() }
        fn backup(&self) -> Items<Line> { any() }
        async fn events(&self, _: Option<u64>) -> cluster_compat::api::Result<EventFeed> { any() }
        async fn about(&self) -> cluster_compat::api::Result<About> { any() }
        fn privacy(&self) -> Privacy { any() }
        fn is_untrusted(&self) -> bool { any() }
        async fn check_privacy(&self) -> cluster_compat::api::Result<Option<PeerId>> { any() }
        fn daemon_peers(&self) -> Vec<PeerId> { any() }
        async fn query_daemon(&self, _: PeerId, _: &str) -> cluster_compat::api::Result<cluster_compat::api::DaemonResponse> { any() }
        async fn content_stat(&self, _: &ContentPath) -> cluster_compat::api::Result<ContentEntry> { any() }
        async fn content_list(&self, _: &ContentPath) -> cluster_compat::api::Result<Items<ContentEntry>> { any() }
        async fn content_read(&self, _: &ContentPath, _: ContentFormat) -> cluster_compat::api::Result<Items<Bytes>> { any() }
        async fn content_tree(&self, _: &ContentPath, _: &[u32]) -> cluster_compat::api::Result<Items<Bytes>> { any() }
        fn on_read(&self) { any() }
        async fn on_mfs_write(&self, _: cluster_compat::api::MfsWrite) -> () { any() }
        async fn on_mfs_flush(&self) -> () { any() }
        async fn on_mfs_link(&self, _: Cid) -> () { any() }
        async fn restore_mfs(&self, _: &str) -> cluster_compat::api::Result<Pin> { any() }
        fn names(&self) -> cluster_compat::api::Result<Arc<dyn NameApi>> { any() }
        async fn create_own_token(&self, _: TokenRequest, _: &str) -> cluster_compat::api::Result<CreatedToken> { any() }
        fn is_limited_to_own_pins(&self) -> bool { any() }
        fn publishable_names(&self) -> &[String] { any() }
        async fn create_token(&self, _: TokenRequest) -> cluster_compat::api::Result<CreatedToken> { any() }
        async fn tokens(&self) -> cluster_compat::api::Result<Vec<Token>> { any() }
        async fn create_token_as(&self, _: TokenRequest, _: &str) -> cluster_compat::api::Result<CreatedToken> { any() }
        async fn listed_tokens(&self) -> cluster_compat::api::Result<Vec<ListedToken>> { any() }
        async fn revoke_token(&self, _: &str) -> cluster_compat::api::Result<Revocation> { any() }
        async fn authenticate(&self, _: &str) -> cluster_compat::api::Result<Session> { any() }
        fn session_ended(&self) -> BoxFuture<'static, String> { any() }
        fn record_write(&self, _: &str) { any() }
        fn add(&self, _: AddParams, _: Box<dyn Upload>) -> Items<AddedOutput> { any() }
        fn merge_import(&self, _: AddParams, _: ImportOptions, _: cluster_compat::api::LocalBlocks, _: Box<dyn Upload>) -> Items<ImportEvent> { any() }
        fn import_keeping_options(&self, _: AddParams, _: ImportOptions, _: Box<dyn Upload>) -> Items<ImportEvent> { any() }
        fn admission(&self) -> Option<Arc<Admission>> { any() }
        async fn admit_pins(&self, _: &[Cid]) -> usize { any() }
        fn import(&self, _: AddParams, _: ImportOptions, _: Box<dyn Upload>) -> Items<ImportEvent> { any() }
    }
}

fn cluster_compat__api__DaemonResponse() {
    use cluster_compat::api::DaemonResponse as This;
    variants!(This: This::Output { .. } | This::Failure { .. });
    all_fields!(This, This::Output { headers: HeaderMap, body: Items<Bytes> });
    let _: fn(String) -> This = This::Failure;
    implements!(This: Send + Unpin);
}

fn cluster_compat__api__Entry() {
    use cluster_compat::api::Entry as This;
    all_fields!(This, This { path: Vec<u8>, kind: cluster_compat::api::EntryKind, abspath: Option<String> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__EntryKind() {
    use cluster_compat::api::EntryKind as This;
    variants!(This: This::File | This::Directory | This::Symlink { .. });
    let _: fn(Vec<u8>) -> This = This::Symlink;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__Error() {
    use cluster_compat::api::Error as This;
    all_fields!(This, This { kind: cluster_compat::api::ErrorKind, message: String });
    { fn class(this: &This) { let _: _ = This::class(this); } }
    { fn bad_request(message: impl Into<String>) -> This { This::bad_request(message) } }
    { fn forbidden(reason: impl Display) -> This { This::forbidden(reason) } }
    { fn too_many_requests(reason: impl Display) -> This { This::too_many_requests(reason) } }
    let _: fn(&This) -> StatusCode = This::status;
    let _: fn() -> This = This::not_found;
    let _: fn() -> This = This::not_raft;
    let _: fn() -> This = This::no_health_summary;
    { fn internal(message: impl Into<String>) -> This { This::internal(message) } }
    let _: fn(This) -> This = This::after_other_writes;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + From<cluster_compat::client::Error> + From<ipfs_cluster::adder::Error> + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__ErrorKind() {
    use cluster_compat::api::ErrorKind as This;
    variants!(This: This::BadRequest | This::Unauthorized | This::NotFound | This::Internal);
    { const fn status(this: This) -> StatusCode { This::status(this) } }
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__EventFeed() {
    use cluster_compat::api::EventFeed as This;
    all_fields!(This, This { after: u64, is_gone: bool, batches: BoxStream<'static, Arc<cluster_compat::types::EventBatch>> });
    implements!(This: Send + Unpin);
}

fn cluster_compat__api__FetchLimits() {
    use cluster_compat::api::FetchLimits as This;
    all_fields!(This, This { is_offline: bool, timeout: Option<std::time::Duration> });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__FetchProgress() {
    use cluster_compat::api::FetchProgress as This;
    all_fields!(This, This { n_blocks: u64, n_bytes: u64 });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__FileInfoApi() {
    use cluster_compat::api::FileInfoApi as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync {
        async fn find_files(&self, _: FileQuery) -> cluster_compat::api::Result<Page<FilePin>> { any() }
        async fn files_of(&self, _: Vec<Cid>) -> cluster_compat::api::Result<Vec<FilePin>> { any() }
        async fn file(&self, _: Cid) -> cluster_compat::api::Result<FilePin> { any() }
        async fn set_file_names(&self, _: Cid, _: &[&str]) -> cluster_compat::api::Result<FilePin> { any() }
        async fn fetch_percentages(&self, _: Cid) -> cluster_compat::api::Result<Vec<FetchPercentage>> { any() }
        async fn capacity(&self, _: Option<u64>) -> cluster_compat::api::Result<Capacity> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync {
        async fn find_files(&self, _: FileQuery) -> cluster_compat::api::Result<Page<FilePin>> { any() }
        fn every_page(&self, _: &FileQuery) -> Option<Items<Vec<FilePin>>> { any() }
        async fn files_of(&self, _: Vec<Cid>) -> cluster_compat::api::Result<Vec<FilePin>> { any() }
        async fn file(&self, _: Cid) -> cluster_compat::api::Result<FilePin> { any() }
        async fn set_file_names(&self, _: Cid, _: &[&str]) -> cluster_compat::api::Result<FilePin> { any() }
        async fn fetch_percentages(&self, _: Cid) -> cluster_compat::api::Result<Vec<FetchPercentage>> { any() }
        async fn capacity(&self, _: Option<u64>) -> cluster_compat::api::Result<Capacity> { any() }
        fn public_hosts(&self) -> PublicHosts { any() }
    }
}

fn cluster_compat__api__Items() {
    use cluster_compat::api::Items as This;
    fn shape<T>(_: &This<T>) {
        same!(This<T>, BoxStream<'static, cluster_compat::api::Result<T>>);
    }
}

fn cluster_compat__api__LocalBlocks() {
    use cluster_compat::api::LocalBlocks as This;
    variants!(This: This::IfAllocated | This::Always | This::Only | This::Never);
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__MfsWrite() {
    use cluster_compat::api::MfsWrite as This;
    variants!(This: This::Starting | This::Finished);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__NameApi() {
    use cluster_compat::api::NameApi as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync {
        async fn list(&self) -> cluster_compat::api::Result<Vec<PublishedName>> { any() }
        async fn get(&self, _: &str) -> cluster_compat::api::Result<PublishedName> { any() }
        async fn publish(&self, _: &str, _: Option<u32>, _: Publication) -> cluster_compat::api::Result<NameVersion> { any() }
        async fn rollback(&self, _: &str, _: Option<&str>) -> cluster_compat::api::Result<NameVersion> { any() }
        async fn remove(&self, _: &str, _: Option<&str>) -> cluster_compat::api::Result<Vec<NameVersion>> { any() }
        async fn create_publish_token(&self, _: &str, _: &[String], _: Option<Duration>, _: &str) -> cluster_compat::api::Result<CreatedToken> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync {
        async fn list(&self) -> cluster_compat::api::Result<Vec<PublishedName>> { any() }
        async fn get(&self, _: &str) -> cluster_compat::api::Result<PublishedName> { any() }
        async fn current(&self, _: &str) -> cluster_compat::api::Result<Option<Cid>> { any() }
        async fn publish(&self, _: &str, _: Option<u32>, _: Publication) -> cluster_compat::api::Result<NameVersion> { any() }
        async fn rollback(&self, _: &str, _: Option<&str>) -> cluster_compat::api::Result<NameVersion> { any() }
        async fn remove(&self, _: &str, _: Option<&str>) -> cluster_compat::api::Result<Vec<NameVersion>> { any() }
        async fn create_publish_token(&self, _: &str, _: &[String], _: Option<Duration>, _: &str) -> cluster_compat::api::Result<CreatedToken> { any() }
    }
}

fn cluster_compat__api__PinRequest() {
    use cluster_compat::api::PinRequest as This;
    some_fields!(This, This { pin: Pin, requester: Requester, is_stored: bool });
    { const fn new(pin: Pin, requester: Requester) -> This { This::new(pin, requester) } }
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__api__PublicHosts() {
    use cluster_compat::api::PublicHosts as This;
    all_fields!(This, This { public_gateways: Vec<String>, sites: BTreeMap<String, String> });
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__api__Publication() {
    use cluster_compat::api::Publication as This;
    variants!(This: This::Cid { .. } | This::Upload { .. } | _);
    let _: fn(Box<Pin>) -> This = This::Cid;
    let _: fn(Box<AddParams>, ImportOptions, Box<dyn Upload>) -> This = This::Upload;
    implements!(This: Send + Unpin);
}

fn cluster_compat__api__Requester() {
    use cluster_compat::api::Requester as This;
    variants!(This: This::User | This::UpperCluster);
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__Result() {
    use cluster_compat::api::Result as This;
    fn shape<T, E>(_: &This<T, E>) {
        same!(This<T>, This<T, cluster_compat::api::Error>);
        same!(This<T, E>, Result<T, E>);
    }
}

fn cluster_compat__api__Session() {
    use cluster_compat::api::Session as This;
    all_fields!(This, This { token: Token, api: Arc<dyn ClusterApi> });
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__api__SpaceRemedy() {
    use cluster_compat::api::SpaceRemedy as This;
    variants!(This: This::Collect | This::Rebalance | This::Grow);
    let _: fn(&HealthPeer, &[HealthPeer]) -> Option<This> = This::of;
    { const fn advice(this: This) -> &'static str { This::advice(this) } }
    { const fn command(this: This) -> &'static str { This::command(this) } }
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__api__Upload() {
    use cluster_compat::api::Upload as This;
    implements!([T: This] T: Send);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send {
        async fn next_entry(&mut self) -> cluster_compat::api::Result<Option<cluster_compat::api::Entry>> { any() }
        async fn read(&mut self) -> cluster_compat::api::Result<Option<Bytes>> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send {
        async fn next_entry(&mut self) -> cluster_compat::api::Result<Option<cluster_compat::api::Entry>> { any() }
        async fn read(&mut self) -> cluster_compat::api::Result<Option<Bytes>> { any() }
        fn metadata(&self) -> FileMetadata { any() }
    }
}

fn cluster_compat__api__acknowledgement() {
    use cluster_compat::api::acknowledgement as _;
    let _: fn(cluster_compat::api::acknowledgement::Notice, BoxFuture<'static, Response>) -> BoxFuture<'static, Response> = cluster_compat::api::acknowledgement::around;
}

fn cluster_compat__api__acknowledgement__Notice() {
    use cluster_compat::api::acknowledgement::Notice as This;
    let _: fn(Option<Instant>) -> This = This::before;
    let _: fn() -> This = This::current;
    { fn scope<F: Future>(this: &This, request: F) -> impl Future<Output = F::Output> + use<F> { This::scope::<F>(this, request) } }
    { fn scope<F: Future>(this: &This, request: F) where F: Send + Sync { require_send(This::scope::<F>(this, request)); } }
    { const fn wait_until(this: &This) -> Option<Instant> { This::wait_until(this) } }
    let _: fn(&This) = This::set;
    let _: fn(&This) -> bool = This::is_set;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__backup() {
    use cluster_compat::backup as _;
    constant!(cluster_compat::backup::MAGIC: &[u8]);
    let _: fn(&Path) -> bool = cluster_compat::backup::may_hold_pins;
}

fn cluster_compat__backup__Encoder() {
    use cluster_compat::backup::Encoder as This;
    let _: fn(PeerId, Time, String) -> serde_json::Result<(This, Line)> = This::begin;
    let _: fn(PeerId, Time, String, String) -> serde_json::Result<(This, Line)> = This::begin_with_note;
    let _: fn(&[u8]) -> This = This::after_header;
    let _: fn(&mut This, &[u8]) = This::count_pin;
    let _: fn(&mut This, &Pin) -> serde_json::Result<Line> = This::pin;
    let _: fn(This) -> serde_json::Result<Line> = This::finish;
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__backup__Error() {
    use cluster_compat::backup::Error as This;
    variants!(This: This::Incomplete { .. } | This::Damaged { .. } | This::Version { .. } | _);
    let _: fn(u64) -> This = This::Incomplete;
    let _: fn(String) -> This = This::Damaged;
    let _: fn(u64) -> This = This::Version;
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn cluster_compat__backup__Line() {
    use cluster_compat::backup::Line as This;
    let _: for<'this> fn(&'this This) -> &'this [u8] = This::as_bytes;
    implements!(This: Debug + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__backup__Summary() {
    use cluster_compat::backup::Summary as This;
    some_fields!(This, This { n_pins: u64, warning: String, note: String });
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__backup__Verifier() {
    use cluster_compat::backup::Verifier as This;
    let _: fn(&mut This, &[u8]) -> Result<bool, cluster_compat::backup::Error> = This::check;
    let _: fn(&This) -> Result<cluster_compat::backup::Summary, cluster_compat::backup::Error> = This::finish;
    implements!(This: Default + Send + Sync + Unpin);
}

fn cluster_compat__byte_text() {
    use cluster_compat::byte_text as _;
    let _: fn(&[u8]) -> String = cluster_compat::byte_text::from_bytes;
    let _: fn(&str) -> String = cluster_compat::byte_text::printable;
    let _: fn(&str) -> String = cluster_compat::byte_text::query_escape;
    let _: fn(&str) -> Vec<u8> = cluster_compat::byte_text::to_bytes;
}

fn cluster_compat__client() {
    use cluster_compat::client as _;
    let _: fn(&str) -> Result<String, String> = cluster_compat::client::parse_path;
    let _: fn(TrackerStatus) -> String = cluster_compat::client::status_filter;
    let _: fn(&str) -> String = cluster_compat::client::without_credentials;
}

fn cluster_compat__client__ApiUrl() {
    use cluster_compat::client::ApiUrl as This;
    let _: fn(&str) -> Result<This, String> = This::parse;
    let _: fn(&This) -> Option<bool> = This::is_https;
    let _: fn(&This) -> bool = This::has_credentials;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__client__Dialer() {
    use cluster_compat::client::Dialer as This;
    { fn new(dial: impl Fn(Multiaddr) -> BoxFuture<'static, Result<Box<dyn Duplex>, String>> + Send + Sync + 'static) -> This { This::new(dial) } }
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__client__Error() {
    use cluster_compat::client::Error as This;
    all_fields!(This, This { code: u16, message: String });
    let _: fn(&This) -> bool = This::is_files_unsupported;
    let _: fn(&This) -> bool = This::is_undo_unsupported;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__client__Host() {
    use cluster_compat::client::Host as This;
    variants!(This: This::Multiaddr { .. } | This::Url { .. } | _);
    let _: fn(Multiaddr) -> This = This::Multiaddr;
    let _: fn(Box<cluster_compat::client::ApiUrl>, Option<cluster_compat::http::tls::Client>) -> This = This::Url;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__client__Items() {
    use cluster_compat::client::Items as This;
    fn shape<T>(_: &This<T>) {
        same!(This<T>, BoxStream<'static, cluster_compat::client::Result<T>>);
    }
}

fn cluster_compat__client__Options() {
    use cluster_compat::client::Options as This;
    all_fields!(This, This { hosts: Vec<Multiaddr>, username: String, password: String, tls: Option<cluster_compat::http::tls::Client>, dialer: Option<Dialer>, timeout: Option<std::time::Duration> });
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__client__Rehearsal() {
    use cluster_compat::client::Rehearsal as This;
    let _: fn(&This) -> Vec<String> = This::take;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__client__RestClient() {
    use cluster_compat::client::RestClient as This;
    let _: fn(&This, &Query, Box<dyn Upload>) -> cluster_compat::client::Items<AddedOutput> = This::add;
    { async fn can_preserve_metadata(this: &This) -> cluster_compat::client::Result<bool> { require_send(This::can_preserve_metadata(this)).await } }
    { async fn id(this: &This) -> cluster_compat::client::Result<Id> { require_send(This::id(this)).await } }
    { async fn version(this: &This) -> cluster_compat::client::Result<Version> { require_send(This::version(this)).await } }
    let _: fn(&This) -> cluster_compat::client::Items<Id> = This::peers;
    { async fn peer_add(this: &This, peer: PeerId) -> cluster_compat::client::Result<Id> { require_send(This::peer_add(this, peer)).await } }
    { async fn peer_rm(this: &This, peer: PeerId) -> cluster_compat::client::Result<()> { require_send(This::peer_rm(this, peer)).await } }
    { async fn force_peer_rm(this: &This, peer: PeerId) -> cluster_compat::client::Result<()> { require_send(This::force_peer_rm(this, peer)).await } }
    { async fn pin(this: &This, cid: Cid, options: &PinOptions) -> cluster_compat::client::Result<Pin> { require_send(This::pin(this, cid, options)).await } }
    { async fn edit(this: &This, cid: Cid, edit: &PinEdit) -> cluster_compat::client::Result<Pin> { require_send(This::edit(this, cid, edit)).await } }
    { async fn unpin(this: &This, cid: Cid) -> cluster_compat::client::Result<Pin> { require_send(This::unpin(this, cid)).await } }
    { async fn pin_path(this: &This, path: &str, options: &PinOptions) -> cluster_compat::client::Result<Pin> { require_send(This::pin_path(this, path, options)).await } }
    { async fn unpin_path(this: &This, path: &str) -> cluster_compat::client::Result<Pin> { require_send(This::unpin_path(this, path)).await } }
    { async fn unpin_path_sparing_guests(this: &This, path: &str) -> cluster_compat::client::Result<Pin> { require_send(This::unpin_path_sparing_guests(this, path)).await } }
    { async fn end_claim(this: &This, cid: Cid, party: &Party) -> cluster_compat::client::Result<Option<Pin>> { require_send(This::end_claim(this, cid, party)).await } }
    { async fn party(this: &This) -> cluster_compat::client::Result<Party> { require_send(This::party(this)).await } }
    { async fn sees_only_own_pins(this: &This) -> cluster_compat::client::Result<bool> { require_send(This::sees_only_own_pins(this)).await } }
    { async fn is_private(this: &This) -> cluster_compat::client::Result<bool> { require_send(This::is_private(this)).await } }
    let _: fn(&This, &str) -> cluster_compat::client::Items<Pin> = This::allocations;
    { async fn find_pins(this: &This, query: &PinQuery) -> cluster_compat::client::Result<Page<Pin>> { require_send(This::find_pins(this, query)).await } }
    let _: fn(&This, &PinQuery) -> cluster_compat::client::Items<Pin> = This::every_pin;
    { async fn find_statuses(this: &This, query: &PinQuery, filter: &str, local: bool) -> cluster_compat::client::Result<Page<GlobalPinInfo>> { require_send(This::find_statuses(this, query, filter, local)).await } }
    let _: fn(&This, &PinQuery, &str, bool) -> cluster_compat::client::Items<GlobalPinInfo> = This::every_status;
    { async fn allocation(this: &This, cid: Cid) -> cluster_compat::client::Result<Pin> { require_send(This::allocation(this, cid)).await } }
    { async fn status(this: &This, cid: Cid, local: bool) -> cluster_compat::client::Result<GlobalPinInfo> { require_send(This::status(this, cid, local)).await } }
    let _: fn(&This, &str, bool) -> cluster_compat::client::Items<GlobalPinInfo> = This::status_all;
    let _: fn(&This, PeerId) -> cluster_compat::client::Items<GlobalPinInfo> = This::differing;
    let _: fn(&This, &[Cid], bool) -> cluster_compat::client::Items<GlobalPinInfo> = This::status_cids;
    { async fn why(this: &This, cid: Cid) -> cluster_compat::client::Result<Why> { require_send(This::why(this, cid)).await } }
    { async fn fetching(this: &This, cid: Cid) -> cluster_compat::client::Result<Vec<Fetching>> { require_send(This::fetching(this, cid)).await } }
    { async fn missing_peers(this: &This) -> cluster_compat::client::Result<Vec<MissingPeer>> { require_send(This::missing_peers(this)).await } }
    { async fn summary(this: &This) -> cluster_compat::client::Result<Summary> { require_send(This::summary(this)).await } }
    { async fn health_summary(this: &This) -> cluster_compat::client::Result<HealthSummary> { require_send(This::health_summary(this)).await } }
    { async fn health_report(this: &This) -> cluster_compat::client::Result<cluster_compat::types::HealthReport> { require_send(This::health_report(this)).await } }
    { async fn recover(this: &This, cid: Cid, local: bool) -> cluster_compat::client::Result<GlobalPinInfo> { require_send(This::recover(this, cid, local)).await } }
    let _: fn(&This, bool) -> cluster_compat::client::Items<GlobalPinInfo> = This::recover_all;
    { async fn repo_gc(this: &This, local: bool) -> cluster_compat::client::Result<GlobalRepoGc> { require_send(This::repo_gc(this, local)).await } }
    { async fn collect_garbage(this: &This, local: bool) -> cluster_compat::client::Result<GcReport> { require_send(This::collect_garbage(this, local)).await } }
    { async fn connect_graph(this: &This) -> cluster_compat::client::Result<ConnectGraph> { require_send(This::connect_graph(this)).await } }
    { async fn alerts(this: &This) -> cluster_compat::client::Result<Option<Vec<Alert>>> { require_send(This::alerts(this)).await } }
    { async fn bandwidth(this: &This) -> cluster_compat::client::Result<Option<Bandwidths>> { require_send(This::bandwidth(this)).await } }
    { async fn check_ready(this: &This) -> cluster_compat::client::Result<()> { require_send(This::check_ready(this)).await } }
    { async fn assume_synced(this: &This) -> cluster_compat::client::Result<()> { require_send(This::assume_synced(this)).await } }
    { async fn raft_health(this: &This) -> cluster_compat::client::Result<RaftHealth> { require_send(This::raft_health(this)).await } }
    let _: fn(&This, bool) -> cluster_compat::client::Items<AuditRow> = This::audit;
    let _: fn(&This, &str) -> cluster_compat::client::Items<Activity> = This::activity;
    let _: fn(&This, bool) -> cluster_compat::client::Items<Orphan> = This::orphans;
    let _: fn(&This, Option<Cid>, bool) -> cluster_compat::client::Items<Orphan> = This::remove_orphans;
    { async fn drain(this: &This, peer: &str, to: Option<&str>) -> cluster_compat::client::Result<Drain> { require_send(This::drain(this, peer, to)).await } }
    { async fn undrain(this: &This, peer: &str) -> cluster_compat::client::Result<()> { require_send(This::undrain(this, peer)).await } }
    { async fn drains(this: &This) -> cluster_compat::client::Result<Vec<Drain>> { require_send(This::drains(this)).await } }
    { async fn move_pin(this: &This, cid: Cid, to: &str, from: Option<&str>) -> cluster_compat::client::Result<PinMove> { require_send(This::move_pin(this, cid, to, from)).await } }
    let _: fn(&This, bool, Option<u64>) -> cluster_compat::client::Items<PinMove> = This::rebalance;
    { async fn moves(this: &This) -> cluster_compat::client::Result<Vec<MoveProgress>> { require_send(This::moves(this)).await } }
    { async fn cancel_moves(this: &This, cid: Option<Cid>) -> cluster_compat::client::Result<Vec<MoveProgress>> { require_send(This::cancel_moves(this, cid)).await } }
    { async fn set_maintenance(this: &This, peer: &str, is_on: bool) -> cluster_compat::client::Result<Maintenance> { require_send(This::set_maintenance(this, peer, is_on)).await } }
    { async fn restore_mfs(this: &This, peer: &str) -> cluster_compat::client::Result<Pin> { require_send(This::restore_mfs(this, peer)).await } }
    { async fn create_token(this: &This, request: &TokenRequest) -> cluster_compat::client::Result<CreatedToken> { require_send(This::create_token(this, request)).await } }
    { async fn tokens(this: &This) -> cluster_compat::client::Result<Vec<Token>> { require_send(This::tokens(this)).await } }
    { async fn listed_tokens(this: &This) -> cluster_compat::client::Result<Vec<ListedToken>> { require_send(This::listed_tokens(this)).await } }
    { async fn revoke_token(this: &This, name_or_id: &str) -> cluster_compat::client::Result<Revocation> { require_send(This::revoke_token(this, name_or_id)).await } }
    { async fn maintenance(this: &This) -> cluster_compat::client::Result<Vec<Maintenance>> { require_send(This::maintenance(this)).await } }
    let _: fn(&This, &str) -> cluster_compat::client::Items<PinAtRisk> = This::safe_to_stop;
    let _: fn(&This, &str) -> cluster_compat::client::Items<PinAtRisk> = This::last_replicas;
    let _: fn(&This) -> cluster_compat::client::Items<Line> = This::backup;
    let _: fn(&This, Option<u64>, &EventFilter) -> cluster_compat::client::Items<Event> = This::events;
    { async fn about(this: &This) -> cluster_compat::client::Result<About> { require_send(This::about(this)).await } }
    { async fn metrics(this: &This, name: &str) -> cluster_compat::client::Result<Option<Vec<Metric>>> { require_send(This::metrics(this, name)).await } }
    { async fn metric_names(this: &This) -> cluster_compat::client::Result<Option<Vec<String>>> { require_send(This::metric_names(this)).await } }
    { async fn content_stat(this: &This, path: &ContentPath) -> cluster_compat::client::Result<ContentEntry> { require_send(This::content_stat(this, path)).await } }
    { async fn content_list(this: &This, path: &ContentPath) -> cluster_compat::client::Result<cluster_compat::client::Items<ContentEntry>> { require_send(This::content_list(this, path)).await } }
    { async fn content_read(this: &This, path: &ContentPath, format: ContentFormat) -> cluster_compat::client::Result<cluster_compat::client::Items<Bytes>> { require_send(This::content_read(this, path, format)).await } }
    { async fn content_tree(this: &This, path: &ContentPath, from: &[u32]) -> cluster_compat::client::Result<cluster_compat::client::Items<Bytes>> { require_send(This::content_tree(this, path, from)).await } }
    let _: fn(&This) -> (This, cluster_compat::client::Rehearsal) = This::rehearsing;
    { async fn find_files(this: &This, query: &FileQuery) -> cluster_compat::client::Result<Page<FilePin>> { require_send(This::find_files(this, query)).await } }
    let _: fn(&This, &FileQuery) -> cluster_compat::client::Items<FilePin> = This::every_file;
    let _: fn(&This, &[Cid]) -> cluster_compat::client::Items<FilePin> = This::files_of;
    { async fn file(this: &This, cid: Cid) -> cluster_compat::client::Result<FilePin> { require_send(This::file(this, cid)).await } }
    { async fn set_file_names(this: &This, cid: Cid, names: &[&str]) -> cluster_compat::client::Result<FilePin> { require_send(This::set_file_names(this, cid, names)).await } }
    { async fn fetch_percentages(this: &This, cid: Cid) -> cluster_compat::client::Result<Vec<FetchPercentage>> { require_send(This::fetch_percentages(this, cid)).await } }
    { async fn capacity(this: &This, replicas: Option<u64>) -> cluster_compat::client::Result<Capacity> { require_send(This::capacity(this, replicas)).await } }
    { async fn new(options: Options) -> Result<This, String> { require_send(This::new(options)).await } }
    { async fn with_hosts(options: Options, hosts: Vec<cluster_compat::client::Host>) -> Result<This, String> { require_send(This::with_hosts(options, hosts)).await } }
    let _: fn(This, &str) -> Result<This, String> = This::with_token;
    let _: fn(This) -> This = This::for_console;
    let _: fn(&This) -> bool = This::has_untrusted_writes;
    let _: fn(&This) -> bool = This::has_unconfirmed_writes;
    let _: fn(This) -> This = This::without_earlier_writes;
    let _: fn(&This) -> cluster_compat::types::Omissions = This::omissions;
    let _: fn(This) -> This = This::without_earlier_omissions;
    let _: fn(This, Option<std::time::Duration>) -> This = This::with_timeout;
    { async fn create_link(this: &This, request: &cluster_compat::types::LinkRequest) -> cluster_compat::client::Result<cluster_compat::types::CreatedLink> { require_send(This::create_link(this, request)).await } }
    let _: fn(Arc<dyn ClusterApi>) -> Result<This, cluster_compat::client::Error> = This::over;
    { async fn published_names(this: &This) -> cluster_compat::client::Result<Vec<PublishedName>> { require_send(This::published_names(this)).await } }
    { async fn published_name(this: &This, name: &str) -> cluster_compat::client::Result<PublishedName> { require_send(This::published_name(this, name)).await } }
    { async fn site_hosts(this: &This, name: &str) -> cluster_compat::client::Result<Option<Vec<String>>> { require_send(This::site_hosts(this, name)).await } }
    { async fn publish_version(this: &This, name: &str, query: &Query, upload: Option<Box<dyn Upload>>) -> cluster_compat::client::Result<NameVersion> { require_send(This::publish_version(this, name, query, upload)).await } }
    { async fn rollback_name(this: &This, name: &str, version: Option<&str>) -> cluster_compat::client::Result<NameVersion> { require_send(This::rollback_name(this, name, version)).await } }
    { async fn remove_name(this: &This, name: &str, version: Option<&str>) -> cluster_compat::client::Result<Vec<NameVersion>> { require_send(This::remove_name(this, name, version)).await } }
    { async fn create_token_for_names(this: &This, token_name: &str, names: &[String], expire_in: Option<Duration>) -> cluster_compat::client::Result<CreatedToken> { require_send(This::create_token_for_names(this, token_name, names, expire_in)).await } }
    { async fn create_own_token(this: &This, token_name: &str, expire_in: Option<Duration>) -> cluster_compat::client::Result<CreatedToken> { require_send(This::create_own_token(this, token_name, expire_in)).await } }
    let _: fn(&This, Option<Duration>) -> cluster_compat::client::Items<RemovedPin> = This::removed_pins;
    let _: fn(&This, Option<Duration>) -> cluster_compat::client::Items<RemovedPin> = This::removed_files;
    { async fn restore_pin(this: &This, cid: Cid) -> cluster_compat::client::Result<RestoredPin> { require_send(This::restore_pin(this, cid)).await } }
    let _: fn(&This, Duration) -> cluster_compat::client::Items<RestoredPin> = This::restore_pins;
    { async fn forget_pin(this: &This, cid: Cid) -> cluster_compat::client::Result<()> { require_send(This::forget_pin(this, cid)).await } }
    { async fn replica_counts(this: &This, cids: &[Cid], purpose: Purpose) -> cluster_compat::client::Result<Option<Vec<ReplicaCount>>> { require_send(This::replica_counts(this, cids, purpose)).await } }
    { async fn count_replicas(this: &This, pins: &[&Pin], purpose: Purpose) -> cluster_compat::client::Result<Vec<ReplicaCount>> { require_send(This::count_replicas(this, pins, purpose)).await } }
    { async fn archive_state(this: &This) -> cluster_compat::client::Result<Option<ArchiveState>> { require_send(This::archive_state(this)).await } }
    { async fn record_archive_run(this: &This, id: &str, is_good: bool) -> cluster_compat::client::Result<()> { require_send(This::record_archive_run(this, id, is_good)).await } }
    { async fn restore_archived(this: &This, pin: &Pin, car: Items<Bytes>) -> cluster_compat::client::Result<Pin> { require_send(This::restore_archived(this, pin, car)).await } }
    { async fn restore_as_lost(this: &This, pin: &Pin) -> cluster_compat::client::Result<Pin> { require_send(This::restore_as_lost(this, pin)).await } }
    { async fn wait(this: &This, wait: cluster_compat::client::Wait) -> Result<GlobalPinInfo, WaitError> { require_send(This::wait(this, wait)).await } }
    implements!(This: Clone + ClusterApi + Debug + NameApi + Send + Sync + Unpin);
}

fn cluster_compat__client__Result() {
    use cluster_compat::client::Result as This;
    fn shape<T>(_: &This<T>) {
        same!(This<T>, Result<T, cluster_compat::client::Error>);
    }
}

fn cluster_compat__client__Wait() {
    use cluster_compat::client::Wait as This;
    all_fields!(This, This { cid: Cid, target: TrackerStatus, limit: i64, every: std::time::Duration, timeout: std::time::Duration });
    implements!(This: Clone + Copy + Debug + Send + Sync + Unpin);
}

fn cluster_compat__client__WaitError() {
    use cluster_compat::client::WaitError as This;
    variants!(This: This::Call { .. } | This::Failed { .. } | This::DeadlineExceeded);
    let _: fn(cluster_compat::client::Error) -> This = This::Call;
    let _: fn(TrackerStatus) -> This = This::Failed;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + From<cluster_compat::client::Error> + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config() {
    use cluster_compat::config as _;
    let _: fn(&str) -> String = cluster_compat::config::display_source;
    let _: fn(&str, &Path, &std::io::Error) -> String = cluster_compat::config::go_error;
    let _: fn(&str, &Path, &std::io::Error) -> String = cluster_compat::go::system::go_error;
    let _: fn(&str) -> bool = cluster_compat::config::is_domain;
    let _: fn(&Path) -> Result<(), String> = cluster_compat::config::make_folder;
    let _: fn(&str) -> Result<Option<[u8; 32]>, String> = cluster_compat::config::parse_secret;
    let _: fn(&Path) -> Result<String, String> = cluster_compat::config::read_text;
    let _: fn(&str) -> Option<String> = cluster_compat::config::suggest_key;
    let _: fn(&str, &str, &str, &str) -> Option<String> = cluster_compat::config::with_connector_value;
    let _: fn(&str, u64) -> Option<String> = cluster_compat::config::with_storage_limit;
    let _: fn(&str, &[&str], &str) -> Option<String> = cluster_compat::config::with_value;
    let _: fn(&Path, &str) -> Result<(), String> = cluster_compat::config::write_private;
}

fn cluster_compat__config__ApiAuth() {
    use cluster_compat::config::ApiAuth as This;
    { fn new(text: impl Into<String>) -> This { This::new(text) } }
    let _: fn(&This) -> Option<String> = This::header;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Authorizations() {
    use cluster_compat::config::Authorizations as This;
    { fn names<'this>(this: &'this This) -> impl Iterator<Item = &'this String> { This::names(this) } }
    { fn entries<'this>(this: &'this This) -> impl Iterator<Item = (&'this str, String, &'this [String])> { This::entries(this) } }
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Badger() {
    use cluster_compat::config::Badger as This;
    some_fields!(This, This { folder: String });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Badger3() {
    use cluster_compat::config::Badger3 as This;
    some_fields!(This, This { folder: String });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Balanced() {
    use cluster_compat::config::Balanced as This;
    all_fields!(This, This { allocate_by: Vec<String> });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Batching() {
    use cluster_compat::config::Batching as This;
    all_fields!(This, This { max_batch_size: i64, max_batch_age: Duration, max_queue_size: i64 });
    let _: fn(&This) -> bool = This::is_enabled;
    implements!(This: Clone + Debug + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__BlockDirectory() {
    use cluster_compat::config::BlockDirectory as This;
    all_fields!(This, This { path: PathBuf, max_bytes: u64 });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Blockstore() {
    use cluster_compat::config::Blockstore as This;
    some_fields!(This, This { directories: Vec<cluster_compat::config::BlockDirectory>, auto_gc: bool, gc_watermark: u64, gc_grace: Duration, scrub_interval: Duration });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Cluster() {
    use cluster_compat::config::Cluster as This;
    some_fields!(This, This { peername: String, secret: Option<[u8; 32]>, leave_on_shutdown: bool, listen_multiaddress: Vec<Multiaddr>, announce_multiaddress: Vec<Multiaddr>, no_announce_multiaddress: Vec<Multiaddr>, enable_relay_hop: bool, connection_manager: cluster_compat::config::ConnectionManager, resource_manager: cluster_compat::config::ResourceManager, pubsub: cluster_compat::config::Pubsub, dial_peer_timeout: Duration, state_sync_interval: Duration, pin_recover_interval: Duration, replication_factor_min: i64, replication_factor_max: i64, monitor_ping_interval: Duration, peer_watch_interval: Duration, mdns_interval: Duration, pin_only_on_trusted_peers: bool, pin_only_on_untrusted_peers: bool, disable_repinning: bool, repair: cluster_compat::config::Repair, memory_limit: u64, follower_mode: bool, peerstore_file: String, peer_addresses: Vec<Multiaddr> });
    let _: fn() -> This = This::with_new_secret;
    let _: fn(&This, &Path) -> PathBuf = This::peerstore_path;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Compaction() {
    use cluster_compat::config::Compaction as This;
    all_fields!(This, This { check_interval: Duration, delay: Duration, min_history_bytes: u64, history_ratio: u64 });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Config() {
    use cluster_compat::config::Config as This;
    some_fields!(This, This { folder: PathBuf, source: Option<String>, cluster: Cluster, crdt: Section<Crdt>, raft: Section<Raft>, restapi: Section<HttpApi>, remote: Section<cluster_compat::config::RemoteApi>, pinsvcapi: Section<HttpApi>, ipfsproxy: Section<Proxy>, limits: Section<Limits>, embedded: Section<Embedded>, blockstore: Section<cluster_compat::config::Blockstore>, network: Section<cluster_compat::config::NodeNetwork>, import: Section<cluster_compat::config::Import>, names: Section<Names>, ipfshttp: Section<IpfsHttp>, stateless: Section<Stateless>, verify: Section<Verify>, undo: Section<cluster_compat::config::Undo>, writes: Section<cluster_compat::config::Writes>, pubsubmon: Section<Pubsubmon>, balanced: Section<cluster_compat::config::Balanced>, disk: Section<Disk>, tags: Section<Tags>, pinqueue: Section<PinQueue>, log: Section<_>, metrics: Section<cluster_compat::config::Metrics>, tracing: Section<cluster_compat::config::Tracing>, datastore: cluster_compat::config::Datastore });
    { async fn load(path: &Path, env: &Env) -> Result<This, cluster_compat::config::Error> { require_send(This::load(path, env)).await } }
    let _: fn(&str, &Path, &Env) -> Result<This, cluster_compat::config::Error> = This::parse;
    let _: fn(Consensus, Engine, &Path, &Env) -> Result<This, cluster_compat::config::Error> = This::init;
    let _: fn(Consensus, Engine, &Path) -> This = This::defaults;
    let _: fn(&mut This, &Env, bool) -> Result<(), cluster_compat::config::Error> = This::apply_env;
    let _: fn(&mut This) -> Result<(), cluster_compat::config::Error> = This::validate;
    let _: fn(&This) -> Option<Consensus> = This::consensus;
    let _: fn(&This) -> String = This::to_json;
    let _: fn(&This) -> String = This::to_display_json;
    let _: fn(&This, &Path) -> Result<(), cluster_compat::config::Error> = This::save;
    let _: fn(&This) -> PathBuf = This::peerstore_path;
    let _: fn(&This) -> Vec<cluster_compat::config::Setting> = This::settings;
    { async fn load_to_run(path: &Path, env: &Env) -> Result<This, cluster_compat::config::Error> { require_send(This::load_to_run(path, env)).await } }
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__config__ConnectionManager() {
    use cluster_compat::config::ConnectionManager as This;
    all_fields!(This, This { high_water: i64, low_water: i64, grace_period: Duration });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Consensus() {
    use cluster_compat::config::Consensus as This;
    variants!(This: This::Crdt | This::Raft);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Crdt() {
    use cluster_compat::config::Crdt as This;
    all_fields!(This, This { cluster_name: String, trust_all: bool, trusted_peers: Vec<PeerId>, batching: cluster_compat::config::Batching, repair_interval: Duration, rebroadcast_interval: Duration, peerset_metric: String, datastore_namespace: String, compaction: cluster_compat::config::Compaction });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Datastore() {
    use cluster_compat::config::Datastore as This;
    all_fields!(This, This { badger: Section<cluster_compat::config::Badger>, badger3: Section<cluster_compat::config::Badger3>, leveldb: Section<cluster_compat::config::Leveldb>, lmdb: Section<cluster_compat::config::Lmdb>, pebble: Section<cluster_compat::config::Pebble> });
    let _: fn(&This) -> Option<&'static str> = This::present;
    let _: fn(&This) -> Result<&'static str, String> = This::chosen;
    let _: fn(&This, &Path) -> Vec<(&'static str, PathBuf)> = This::reference_folders;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Disk() {
    use cluster_compat::config::Disk as This;
    all_fields!(This, This { metric_ttl: Duration, metric_type: cluster_compat::config::DiskMetric });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__DiskMetric() {
    use cluster_compat::config::DiskMetric as This;
    variants!(This: This::Freespace | This::Reposize);
    let _: fn(This) -> &'static str = This::name;
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Embedded() {
    use cluster_compat::config::Embedded as This;
    all_fields!(This, This { folder: PathBuf, storage_max_bytes: u64, swarm_listen_multiaddress: Vec<Multiaddr>, announce_multiaddress: Vec<Multiaddr>, bootstrap: Vec<Multiaddr>, api_listen_multiaddress: Vec<Multiaddr>, api_token: String, gateway_listen_multiaddress: Vec<Multiaddr>, mdns: bool, delegated_routers: Vec<String>, http_retrieval: bool, provide_strategy: cluster_compat::config::ProvideStrategy, no_fetch: bool, no_dnslink: bool, public_gateways: cluster_compat::config::PublicGateways, dnslinks: BTreeMap<String, String> });
    let _: fn(&This, &Path) -> PathBuf = This::path;
    let _: fn(&This) -> Result<Vec<Url>, String> = This::router_urls;
    let _: fn(&This) -> BTreeMap<String, PublicGateway> = This::known_gateways;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Engine() {
    use cluster_compat::config::Engine as This;
    variants!(This: This::Badger | This::Badger3 | This::Leveldb | This::Lmdb | This::Pebble);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Env() {
    use cluster_compat::config::Env as This;
    let _: fn() -> This = This::process;
    let _: for<'this> fn(&'this This, &str) -> Option<&'this str> = This::get;
    implements!(This: Clone + Debug + Default + std::iter::FromIterator<(String, String)> + Send + Sync + Unpin);
}

fn cluster_compat__config__Error() {
    use cluster_compat::config::Error as This;
    variants!(This: This::File { .. } | This::Json { .. } | This::Value { .. } | This::Invalid { .. } | This::FlatLayout { .. } | This::Fetch { .. } | This::FetchStatus { .. } | This::NestedSource);
    let _: fn(String) -> This = This::File;
    let _: fn(String) -> This = This::Json;
    let _: fn(String) -> This = This::Value;
    all_fields!(This, This::Invalid { component: String, reason: String });
    let _: fn(&'static str) -> This = This::FlatLayout;
    let _: fn(String) -> This = This::Fetch;
    all_fields!(This, This::FetchStatus { status: u16, body: String });
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn cluster_compat__config__HttpApi() {
    use cluster_compat::config::HttpApi as This;
    all_fields!(This, This { key: &'static str, http_listen_multiaddress: Vec<Multiaddr>, ssl_cert_file: String, ssl_key_file: String, read_timeout: Duration, read_header_timeout: Duration, write_timeout: Duration, idle_timeout: Duration, max_header_bytes: i64, libp2p_listen_multiaddress: Vec<Multiaddr>, id: Option<PeerId>, private_key: Option<Keypair>, basic_auth_credentials: Option<BTreeMap<String, String>>, http_log_file: String, headers: BTreeMap<String, Vec<String>>, cors_allowed_origins: Vec<String>, cors_allowed_methods: Vec<String>, cors_allowed_headers: Vec<String>, cors_exposed_headers: Vec<String>, cors_allow_credentials: bool, cors_max_age: Duration, ui: bool, require_token: bool, allowed_hosts: Vec<String> });
    let _: fn() -> This = This::rest;
    let _: fn() -> This = This::pinsvc;
    let _: fn(This, &Env, &Path) -> Result<This, cluster_compat::config::Error> = This::with_env;
    let _: fn(&This, &Path) -> Option<PathBuf> = This::http_log_path;
    let _: fn(&This, &Path) -> Option<(PathBuf, PathBuf)> = This::tls_paths;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__config__Identity() {
    use cluster_compat::config::Identity as This;
    some_fields!(This, This { id: PeerId, keypair: Keypair });
    let _: fn() -> Result<This, cluster_compat::config::Error> = This::generate;
    let _: fn(Keypair) -> Result<This, cluster_compat::config::Error> = This::new;
    let _: fn(&str) -> Result<This, String> = This::parse;
    let _: fn(This, &Env) -> Result<This, cluster_compat::config::Error> = This::with_env;
    let _: fn(&This) -> String = This::to_json;
    let _: fn(&This, &Path) -> Result<(), cluster_compat::config::Error> = This::save;
    let _: fn(&Path, &Path, &Env) -> Result<(This, bool), cluster_compat::config::Error> = This::load;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__config__Import() {
    use cluster_compat::config::Import as This;
    some_fields!(This, This { profile: Option<String>, cid_version: Option<i64>, raw_leaves: Option<bool>, chunker: Option<String>, hash_function: Option<String>, file_max_links: Option<i64>, directory_max_links: Option<i64>, hamt_max_fanout: Option<i64>, hamt_size_threshold: Option<String>, hamt_size_estimation: Option<String>, dag_layout: Option<String> });
    let _: fn(&This) -> [(&'static str, &'static str, Value); 10] = This::settings;
    let _: fn(&This) -> Result<Value, String> = This::to_kubo_section;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__IpfsHttp() {
    use cluster_compat::config::IpfsHttp as This;
    all_fields!(This, This { node_multiaddress: Multiaddr, connect_swarms_delay: Duration, ipfs_request_timeout: Duration, pin_timeout: Duration, unpin_timeout: Duration, repogc_timeout: Duration, informer_trigger_interval: i64, unpin_disable: bool, api_auth: ApiAuth, api_auth_file: PathBuf });
    let _: fn(&Env) -> Result<This, cluster_compat::config::Error> = This::from_env;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Leveldb() {
    use cluster_compat::config::Leveldb as This;
    some_fields!(This, This { folder: String });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Limits() {
    use cluster_compat::config::Limits as This;
    some_fields!(This, This { requests_per_second: u64, max_concurrent_requests: u64, tokens: cluster_compat::config::TokenLimits });
    let _: fn(&This, &str) -> (u64, u64) = This::of_token;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Lmdb() {
    use cluster_compat::config::Lmdb as This;
    all_fields!(This, This { folder: String, map_size_bytes: u64 });
    let _: fn(&This, &Path) -> PathBuf = This::path;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Metrics() {
    use cluster_compat::config::Metrics as This;
    all_fields!(This, This { enable_stats: bool, prometheus_endpoint: Multiaddr, reporting_interval: Duration });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Names() {
    use cluster_compat::config::Names as This;
    some_fields!(This, This { hosts: BTreeMap<String, String>, listen_multiaddress: Vec<Multiaddr>, ipns_keys: BTreeMap<String, String>, ipns_ttl: Duration, follow: BTreeMap<String, String>, follow_interval: Duration, follow_max_size: u64, follow_max_sizes: BTreeMap<String, String> });
    let _: fn(&This, &str) -> u64 = This::follow_limit;
    let _: fn(&This) -> Result<(), String> = This::check_followed_are_not_served;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__NodeNetwork() {
    use cluster_compat::config::NodeNetwork as This;
    some_fields!(This, This { private: bool, address_filters: Vec<String>, append_announce_multiaddress: Vec<Multiaddr>, no_announce_multiaddress: Vec<Multiaddr>, port_mapping: bool, ssl_cert_file: String, ssl_key_file: String, cluster_only_gateway: bool, routing_api: bool, denylists: Vec<String>, gateway_allowed_origins: Vec<String>, gateway_allowed_hosts: Vec<String>, dns_resolvers: BTreeMap<String, String> });
    let _: fn(&This) -> Result<Vec<Multiaddr>, String> = This::filtered_ranges;
    let _: fn(&This, &Embedded) -> Result<BTreeMap<String, Option<Url>>, String> = This::resolver_urls;
    let _: fn(&This, &Path) -> Option<(PathBuf, PathBuf)> = This::tls_paths;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Pebble() {
    use cluster_compat::config::Pebble as This;
    some_fields!(This, This { folder: String });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__PinQueue() {
    use cluster_compat::config::PinQueue as This;
    all_fields!(This, This { metric_ttl: Duration, weight_bucket_size: i64 });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__ProvideStrategy() {
    use cluster_compat::config::ProvideStrategy as This;
    all_fields!(This, This { has_all: bool, has_pinned: bool, has_roots: bool, has_files: bool, is_by_entity: bool, is_unique: bool });
    implements!(This: Clone + Copy + Debug + Default + Display + Eq + std::str::FromStr<Err = String> + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Proxy() {
    use cluster_compat::config::Proxy as This;
    all_fields!(This, This { listen_multiaddress: Vec<Multiaddr>, node_multiaddress: Multiaddr, node_https: bool, log_file: String, read_timeout: Duration, read_header_timeout: Duration, write_timeout: Duration, idle_timeout: Duration, max_header_bytes: i64, extract_headers_extra: Vec<String>, extract_headers_path: String, extract_headers_ttl: Duration, ssl_cert_file: String, ssl_key_file: String, basic_auth_credentials: BTreeMap<String, String>, authorizations: Authorizations, require_token: bool, cors_allowed_origins: Vec<String>, allowed_hosts: Vec<String>, mode: String });
    let _: fn(&This, &Multiaddr) -> bool = This::lacks_address_of;
    let _: fn(&This) -> bool = This::is_kubo_mode;
    let _: fn(&This, &Path) -> Option<(PathBuf, PathBuf)> = This::tls_paths;
    let _: fn(&This, &Path) -> Option<PathBuf> = This::log_path;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__PublicGateway() {
    use cluster_compat::config::PublicGateway as This;
    all_fields!(This, This { paths: Vec<String>, use_subdomains: bool, no_dnslink: bool, inline_dnslink: bool, deserialized_responses: bool });
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__PublicGateways() {
    use cluster_compat::config::PublicGateways as This;
    same!(This, BTreeMap<String, Option<PublicGateway>>);
}

fn cluster_compat__config__Pubsub() {
    use cluster_compat::config::Pubsub as This;
    all_fields!(This, This { seen_messages_ttl: Duration, heartbeat_interval: Duration, d_factor: i64, history_gossip: i64, history_length: i64, flood_publish: bool });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Pubsubmon() {
    use cluster_compat::config::Pubsubmon as This;
    all_fields!(This, This { check_interval: Duration });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Raft() {
    use cluster_compat::config::Raft as This;
    all_fields!(This, This { data_folder: String, init_peerset: Vec<PeerId>, wait_for_leader_timeout: Duration, network_timeout: Duration, commit_retries: i64, commit_retry_delay: Duration, backups_rotate: i64, datastore_namespace: String, heartbeat_timeout: Duration, election_timeout: Duration, commit_timeout: Duration, max_append_entries: i64, trailing_logs: u64, snapshot_interval: Duration, snapshot_threshold: u64, leader_lease_timeout: Duration });
    let _: fn(&This, &Path) -> PathBuf = This::data_path;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__RemoteApi() {
    use cluster_compat::config::RemoteApi as This;
    some_fields!(This, This { listen_multiaddress: Vec<Multiaddr>, ssl_cert_file: String, ssl_key_file: String });
    let _: fn(&This, &Path) -> Option<(PathBuf, PathBuf)> = This::tls_paths;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Repair() {
    use cluster_compat::config::Repair as This;
    all_fields!(This, This { grace_period: Duration, max_pins_per_second: u64, max_bytes_per_second: u64, dry_run: bool, count_untrusted_replicas: bool });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__ResourceManager() {
    use cluster_compat::config::ResourceManager as This;
    all_fields!(This, This { enabled: bool, memory_limit_bytes: u64, file_descriptors_limit: u64 });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Section() {
    use cluster_compat::config::Section as This;
    fn shape<T>(_: &This<T>) {
        all_fields!(This<T>, This { present: bool, value: T });
    }
    implements!([T: Clone] This<T>: Clone);
    implements!([T: PartialEq] This<T>: PartialEq);
    implements!([T: Default] This<T>: Default);
    implements!([T: Debug] This<T>: Debug);
    implements!([T] This<T>: DerefMut + Deref<Target = T>);
    implements!([T] where [T: Send] This<T>: Send);
    implements!([T] where [T: Sync] This<T>: Sync);
    implements!([T] where [T: Unpin] This<T>: Unpin);
}

fn cluster_compat__config__Setting() {
    use cluster_compat::config::Setting as This;
    some_fields!(This, This { section: String, name: String, variable: String, kind: cluster_compat::config::SettingKind, is_secret: bool, value: Value });
    let _: fn(&This) -> String = This::key;
    implements!(This: Clone + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__SettingKind() {
    use cluster_compat::config::SettingKind as This;
    variants!(This: This::Text | This::Bool | This::Number | This::List | This::Map | This::Json | _);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Stateless() {
    use cluster_compat::config::Stateless as This;
    all_fields!(This, This { max_pin_queue_size: i64, concurrent_pins: i64, priority_pin_max_age: Duration, priority_pin_max_retries: i64 });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Tags() {
    use cluster_compat::config::Tags as This;
    all_fields!(This, This { metric_ttl: Duration, tags: BTreeMap<String, String> });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__TokenLimits() {
    use cluster_compat::config::TokenLimits as This;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Tracing() {
    use cluster_compat::config::Tracing as This;
    all_fields!(This, This { enable_tracing: bool, jaeger_agent_endpoint: Multiaddr, sampling_prob: f64, service_name: String });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Undo() {
    use cluster_compat::config::Undo as This;
    some_fields!(This, This { retention: Duration, max_pins: u64 });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Verify() {
    use cluster_compat::config::Verify as This;
    some_fields!(This, This { interval: Duration, daily_budget: Duration, trust_go_cluster: bool });
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__Writes() {
    use cluster_compat::config::Writes as This;
    some_fields!(This, This { acknowledgement: String });
    let _: fn() -> This = This::with_two_machines;
    let _: fn(&This) -> bool = This::waits_for_second_machine;
    implements!(This: Clone + Debug + Default + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__config__flat() {
    use cluster_compat::config::flat as _;
    let _: fn(&str, (Consensus, Engine), &Path) -> Result<cluster_compat::config::flat::Converted, cluster_compat::config::Error> = cluster_compat::config::flat::convert;
    let _: fn(&str) -> bool = cluster_compat::config::flat::is_flat;
}

fn cluster_compat__config__flat__Converted() {
    use cluster_compat::config::flat::Converted as This;
    all_fields!(This, This { config: Config, identity: Option<Identity>, peers: Vec<Multiaddr>, dropped: Vec<String> });
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__config__peerstore() {
    use cluster_compat::config::peerstore as _;
    let _: fn(&str) -> Vec<Multiaddr> = cluster_compat::config::peerstore::parse;
    let _: fn(&Path) -> std::io::Result<Vec<Multiaddr>> = cluster_compat::config::peerstore::read;
    let _: fn(&Path, &[String]) -> std::io::Result<()> = cluster_compat::config::peerstore::write;
}

fn cluster_compat__file() {
    use cluster_compat::file as _;
    let _: fn(&Path) -> std::io::Result<()> = cluster_compat::file::close_to_others;
    let _: fn(&mut std::fs::OpenOptions, &Path) -> std::io::Result<std::fs::File> = cluster_compat::file::open_private;
    let _: fn(&Path) -> std::io::Result<()> = cluster_compat::file::sync_directory;
    let _: fn(&Path) -> std::io::Result<()> = cluster_compat::file::sync_parent;
}

fn cluster_compat__file__AtomicFile() {
    use cluster_compat::file::AtomicFile as This;
    let _: fn(&Path) -> std::io::Result<This> = This::create;
    let _: fn(&Path) -> std::io::Result<This> = This::create_private;
    let _: fn(This) -> std::io::Result<()> = This::commit;
    implements!(This: Send + Sync + Unpin + Write);
}

fn cluster_compat__go() {
    use cluster_compat::go as _;
}

fn cluster_compat__go__duration() {
    use cluster_compat::go::duration as _;
}

fn cluster_compat__go__duration__Duration() {
    use cluster_compat::go::duration::Duration as This;
    same!(This, cluster_compat::go::time::Duration);
    let _: fn(i64) -> This = This;
    constant!(This::ZERO: This);
    { const fn from_secs(secs: i64) -> This { This::from_secs(secs) } }
    { const fn from_millis(millis: i64) -> This { This::from_millis(millis) } }
    { const fn from_mins(mins: i64) -> This { This::from_mins(mins) } }
    { const fn from_hours(hours: i64) -> This { This::from_hours(hours) } }
    let _: fn(This) -> std::time::Duration = This::to_std;
    let _: fn(&str) -> Result<This, String> = This::parse;
    implements!(This: Clone + Copy + Debug + Default + Display + Eq + Hash + Ord + PartialEq + PartialOrd + Send + Sync + Unpin);
}

fn cluster_compat__go__json() {
    use cluster_compat::go::json as _;
    { fn to_string<T: Serialize + ?Sized>(value: &T) -> String { cluster_compat::go::json::to_string::<T>(value) } }
    { fn to_vec<T: Serialize + ?Sized>(value: &T) -> Vec<u8> { cluster_compat::go::json::to_vec::<T>(value) } }
    { fn to_vec_indent<T: Serialize + ?Sized>(value: &T, indent: &str) -> Vec<u8> { cluster_compat::go::json::to_vec_indent::<T>(value, indent) } }
    { fn write_into<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) { cluster_compat::go::json::write_into::<T>(out, value) } }
    let _: fn(&mut Vec<u8>, &str) = cluster_compat::go::json::write_str;
}

fn cluster_compat__go__number() {
    use cluster_compat::go::number as _;
    { fn parse_integer<T: std::convert::TryFrom<i128>>(text: &str, is_signed: bool) -> Result<T, cluster_compat::go::number::NumberError> { cluster_compat::go::number::parse_integer::<T>(text, is_signed) } }
}

fn cluster_compat__go__number__NumberError() {
    use cluster_compat::go::number::NumberError as This;
    variants!(This: This::Syntax | This::Range);
    implements!(This: Clone + Copy + Debug + Display + Eq + std::error::Error + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__go__path() {
    use cluster_compat::go::path as _;
    let _: fn(&str) -> Cow<'_, str> = cluster_compat::go::path::from_uri;
    { fn parse_below_ipfs<R>(text: &str, is_first: bool, read: impl Fn(&str) -> Result<R, String>) -> Result<String, String> { cluster_compat::go::path::parse_below_ipfs::<R>(text, is_first, read) } }
}

fn cluster_compat__go__path__ContentPath() {
    use cluster_compat::go::path::ContentPath as This;
    fn shape<'a, R>(_: &This<'a, R>) {
        some_fields!(This<'a, R>, This { segments: Vec<&'a str>, root: Option<R> });
    }
    { fn parse<'a, R>(text: &'a str, read: impl FnOnce(&str) -> Result<R, String>) -> Result<This<'a, R>, String> { <This<'a, R>>::parse(text, read) } }
    implements!(['a, R: Clone] This<'a, R>: Clone);
    implements!(['a, R: Eq] This<'a, R>: Eq);
    implements!(['a, R: PartialEq] This<'a, R>: PartialEq);
    implements!(['a, R: Debug] This<'a, R>: Debug);
    implements!(['a, R] where [R: Send] This<'a, R>: Send);
    implements!(['a, R] where [R: Sync] This<'a, R>: Sync);
    implements!(['a, R] where [R: Unpin] This<'a, R>: Unpin);
    implements!(['any, R] This<'any, R>: Display);
}

fn cluster_compat__go__query() {
    use cluster_compat::go::query as _;
    let _: fn(&str) -> String = cluster_compat::go::query::escape;
    let _: fn(&[u8]) -> String = cluster_compat::go::query::escape_path;
    let _: fn(&[u8]) -> String = cluster_compat::http::mux::escape_path;
    let _: fn(&[u8]) -> String = cluster_compat::go::query::escape_raw;
    let _: fn(&[u8]) -> String = cluster_compat::go::query::lossy;
    let _: fn(&str) -> Option<bool> = cluster_compat::go::query::parse_switch;
    let _: fn(&str) -> String = cluster_compat::go::query::path_escape;
    let _: fn(&[u8]) -> String = cluster_compat::go::query::path_escape_raw;
    let _: fn(&[u8]) -> Result<Vec<u8>, String> = cluster_compat::go::query::try_unescape;
    let _: fn(&str) -> Option<String> = cluster_compat::go::query::unescape;
    let _: fn(&[u8]) -> Option<Vec<u8>> = cluster_compat::go::query::unescape_bytes;
}

fn cluster_compat__go__query__Query() {
    use cluster_compat::go::query::Query as This;
    let _: fn(&str) -> This = This::parse;
    let _: fn(&str) -> This = This::parse_paths;
    { fn is_altered(this: &This, wanted: impl Fn(&str) -> bool) -> bool { This::is_altered(this, wanted) } }
    let _: for<'this> fn(&'this This, &str) -> &'this str = This::get;
    { fn get_all<'a>(this: &'a This, key: &'a str) -> impl Iterator<Item = &'a str> { This::get_all(this, key) } }
    let _: fn(&This, &str) -> bool = This::contains;
    { fn iter<'this>(this: &'this This) -> impl Iterator<Item = (&'this str, &'this str)> { This::iter(this) } }
    { fn set(this: &mut This, key: impl Into<String>, value: impl Into<String>) { This::set(this, key, value) } }
    { fn add(this: &mut This, key: impl Into<String>, value: impl Into<String>) { This::add(this, key, value) } }
    let _: fn(&mut This, &str) = This::remove;
    let _: fn(&This) -> String = This::encode;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__go__quote() {
    use cluster_compat::go::quote as _;
    let _: fn(&str) -> String = cluster_compat::go::quote::quote;
    let _: fn(char) -> String = cluster_compat::go::quote::quote_char;
    let _: fn(&str) -> String = cluster_compat::go::quote::quote_name;
}

fn cluster_compat__go__size() {
    use cluster_compat::go::size as _;
    let _: fn(u64) -> String = cluster_compat::go::size::bytes;
    let _: fn(u64) -> String = cluster_compat::go::size::exact_bytes;
    let _: fn(u64) -> String = cluster_compat::go::size::ibytes;
    let _: fn(&str) -> Option<u64> = cluster_compat::go::size::parse_bytes;
}

fn cluster_compat__go__syntax() {
    use cluster_compat::go::syntax as _;
    let _: fn(&[u8], bool) -> Option<String> = cluster_compat::go::syntax::error_of;
}

fn cluster_compat__go__system() {
    use cluster_compat::go::system as _;
}

fn cluster_compat__go__time() {
    use cluster_compat::go::time as _;
}

fn cluster_compat__go__time__Time() {
    use cluster_compat::go::time::Time as This;
    constant!(This::ZERO: This);
    let _: fn() -> This = This::now;
    { const fn from_unix(secs: i64, nanos: u32) -> This { This::from_unix(secs, nanos) } }
    { const fn from_unix_nanos(nanos: i64) -> This { This::from_unix_nanos(nanos) } }
    { const fn unix(this: This) -> i64 { This::unix(this) } }
    let _: fn(This) -> i64 = This::unix_nanos;
    { const fn subsec_nanos(this: This) -> u32 { This::subsec_nanos(this) } }
    { const fn is_zero(this: This) -> bool { This::is_zero(this) } }
    { const fn with_offset(this: This, offset_secs: i32) -> This { This::with_offset(this, offset_secs) } }
    { const fn offset_secs(this: This) -> i32 { This::offset_secs(this) } }
    { const fn truncate_to_secs(this: This) -> This { This::truncate_to_secs(this) } }
    let _: fn(This, Duration) -> This = This::add;
    let _: fn(This) -> This = This::local;
    let _: fn(&str) -> Result<This, String> = This::parse_rfc3339;
    let _: fn(This) -> bool = This::fits_json;
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + Ord + PartialEq + PartialOrd + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__http() {
    use cluster_compat::http as _;
    let _: fn(&std::io::Error) -> String = cluster_compat::http::system_words;
    let _: fn(&std::io::Error) -> String = cluster_compat::go::system::error_text;
    let _: fn(&std::io::Error) -> String = cluster_compat::go::system::words;
}

fn cluster_compat__http__Error() {
    use cluster_compat::http::Error as This;
    variants!(This: This::NotListenable { .. } | This::NoAddress { .. } | This::Bind { .. });
    let _: fn(Multiaddr) -> This = This::NotListenable;
    let _: fn(Multiaddr) -> This = This::NoAddress;
    all_fields!(This, This::Bind { address: Multiaddr, source: std::io::Error });
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn cluster_compat__http__admission() {
    use cluster_compat::http::admission as _;
    constant!(cluster_compat::http::admission::TRANSFER_BYTES: u64);
    { fn layer(handler: Handler, admission: Option<Arc<Admission>>, error: impl Fn(StatusCode, &str) -> Response + Send + Sync + 'static) -> Handler { cluster_compat::http::admission::layer(handler, admission, error) } }
}

fn cluster_compat__http__admission__Admission() {
    use cluster_compat::http::admission::Admission as This;
    let _: fn(Option<Pool>, Limits) -> This = This::new;
    let _: fn(This, &Path) -> This = This::spilling_to;
    { fn admit(this: &This, principal: String, token: Option<&str>) { let _: Result<_, String> = This::admit(this, principal, token); } }
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__http__admission__Pool() {
    use cluster_compat::http::admission::Pool as This;
    let _: fn(&'static str, u64) -> This = This::new;
    let _: fn(&This) -> u64 = This::capacity;
    { fn longest_wait(this: &This) { let _: Option<_> = This::longest_wait(this); } }
    { async fn take(this: &This, amount: u64) -> Share { require_send(This::take(this, amount)).await } }
    { async fn reserve(this: &This, amount: u64) -> Share { require_send(This::reserve(this, amount)).await } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__http__admission__Share() {
    use cluster_compat::http::admission::Share as This;
    same!(This, ipfs_cluster::memory::Share);
    let _: fn(&This, u64) = This::resize;
    let _: fn(&This, u64) -> bool = This::grow_if_spare;
    { async fn grow(this: &This, amount: u64) { require_send(This::grow(this, amount)).await } }
    implements!(This: Default + Send + Sync + Unpin);
}

fn cluster_compat__http__attentive() {
    use cluster_compat::http::attentive as _;
}

fn cluster_compat__http__attentive__Attentive() {
    use cluster_compat::http::attentive::Attentive as This;
    { fn new<S>(stream: S) -> This<S> { <This<S>>::new(stream) } }
    implements!([S: Debug] This<S>: Debug);
    implements!([S: AsyncRead + Unpin] This<S>: AsyncRead);
    implements!([S: AsyncWrite + Unpin] This<S>: AsyncWrite);
    implements!([S] where [S: Send] This<S>: Send);
    implements!([S] where [S: Sync] This<S>: Sync);
    implements!([S] where [S: Unpin] This<S>: Unpin);
}

fn cluster_compat__http__auth() {
    use cluster_compat::http::auth as _;
    let _: fn(&Request) -> Option<Response> = cluster_compat::http::auth::token;
}

fn cluster_compat__http__auth__Credentials() {
    use cluster_compat::http::auth::Credentials as This;
    let _: fn(This, Handler, Arc<[(HeaderName, HeaderValue)]>, cluster_compat::http::auth::Document) -> Handler = This::layer;
    let _: fn(BTreeMap<String, String>) -> This = This::new;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__auth__Document() {
    use cluster_compat::http::auth::Document as This;
    same!(This, fn(StatusCode, &str) -> Bytes);
}

fn cluster_compat__http__auth__User() {
    use cluster_compat::http::auth::User as This;
    let _: for<'this> fn(&'this This) -> &'this str = This::name;
    let _: fn(&This) -> String = This::token;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__client() {
    use cluster_compat::http::client as _;
    let _: fn() -> ClientBody = cluster_compat::http::client::no_body;
}

fn cluster_compat__http__client__AnyBody() {
    use cluster_compat::http::client::AnyBody as This;
    implements!(This: Body<Data = Bytes, Error = Box<dyn std::error::Error + Sync + Send>> + Debug + Send + Unpin);
}

fn cluster_compat__http__client__Client() {
    use cluster_compat::http::client::Client as This;
    fn shape<B: Outgoing>(_: &This<B>) {
        same!(This, This<AnyBody>);
    }
    let _: fn(Endpoint) -> This = This::new;
    { async fn send(this: &This, request: http::Request<ClientBody>) -> Result<http::Response<Reply>, cluster_compat::http::client::Error> { require_send(This::send(this, request)).await } }
    { async fn send_upgradable(this: &This, request: http::Request<ClientBody>, tasks: &tokio_util::task::TaskTracker) -> Result<http::Response<Reply>, cluster_compat::http::client::Error> { require_send(This::send_upgradable(this, request, tasks)).await } }
    { fn with_bodies<B: Outgoing>(endpoint: Endpoint) -> This<B> { <This<B>>::with_bodies(endpoint) } }
    { fn host<'this, B: Outgoing>(this: &'this This<B>) -> &'this str { <This<B>>::host(this) } }
    { fn uri<B: Outgoing>(this: &This<B>, path_and_query: &str) -> Result<Uri, http::Error> { <This<B>>::uri(this, path_and_query) } }
    { async fn send_as_is<B: Outgoing>(this: &This<B>, request: http::Request<B>) -> Result<http::Response<Reply<B>>, cluster_compat::http::client::Error> { <This<B>>::send_as_is(this, request).await } }
    { fn send_as_is<B: Outgoing>(this: &This<B>, request: http::Request<B>) where B: Send + Sync { require_send(<This<B>>::send_as_is(this, request)); } }
    { async fn connect<B: Outgoing>(this: &This<B>) -> Result<cluster_compat::http::client::Link<B>, cluster_compat::http::client::Error> { <This<B>>::connect(this).await } }
    { fn connect<B: Outgoing>(this: &This<B>) where B: Send + Sync { require_send(<This<B>>::connect(this)); } }
    implements!([B: Outgoing] This<B>: Clone);
    implements!([B: Debug + Outgoing] This<B>: Debug);
    implements!([B] where [<B as Body>::Error: Sized, B: Outgoing] This<B>: Send + Sync + Unpin);
}

fn cluster_compat__http__client__ClientBody() {
    use cluster_compat::http::client::ClientBody as This;
    same!(This, http_body_util::combinators::UnsyncBoxBody<Bytes, BodyError>);
}

fn cluster_compat__http__client__Error() {
    use cluster_compat::http::client::Error as This;
    variants!(This: This::Tls { .. } | This::Dial { .. } | This::Broken { .. } | This::Ended);
    let _: fn(String) -> This = This::Tls;
    all_fields!(This, This::Dial { network: &'static str, address: String, cause: String });
    let _: fn(hyper::Error) -> This = This::Broken;
    implements!(This: Debug + Display + std::error::Error + From<cluster_compat::http::dial::Error> + Send + Sync + Unpin);
}

fn cluster_compat__http__client__Link() {
    use cluster_compat::http::client::Link as This;
    fn shape<B: Outgoing>(_: &This<B>) {
        same!(This, This<AnyBody>);
    }
    { async fn over<B: Outgoing>(stream: cluster_compat::http::listen::Stream) -> Result<This<B>, cluster_compat::http::client::Error> { <This<B>>::over(stream).await } }
    { fn over<B: Outgoing>(stream: cluster_compat::http::listen::Stream) where B: Send + Sync { require_send(<This<B>>::over(stream)); } }
    { fn has_received<B: Outgoing>(this: &This<B>) -> Arc<AtomicBool> { <This<B>>::has_received(this) } }
    { async fn send<B: Outgoing>(this: This<B>, request: http::Request<B>) -> Result<http::Response<Reply<B>>, cluster_compat::http::client::Error> { <This<B>>::send(this, request).await } }
    { fn send<B: Outgoing>(this: This<B>, request: http::Request<B>) where B: Send + Sync { require_send(<This<B>>::send(this, request)); } }
    implements!([B: Debug + Outgoing] This<B>: Debug);
    implements!([B] where [<B as Body>::Error: Sized, B: Outgoing] This<B>: Send + Unpin);
}

fn cluster_compat__http__client__Outgoing() {
    use cluster_compat::http::client::Outgoing as This;
    implements!([T: This] T: Body<Data = Bytes, Error: Into<BodyError>> + Debug + Send + Unpin + 'static);
    implements!([B] where [B: Body<Data = Bytes, Error: Into<BodyError>> + Debug + Send + Unpin + 'static] B: This);
}

fn cluster_compat__http__client__Reply() {
    use cluster_compat::http::client::Reply as This;
    fn shape<B: Outgoing>(_: &This<B>) {
        same!(This, This<AnyBody>);
    }
    implements!([B: Outgoing] This<B>: Body<Data = Bytes, Error = Box<dyn std::error::Error + Sync + Send>>);
    implements!([B: Debug + Outgoing] This<B>: Debug);
    implements!([B] where [<B as Body>::Error: Sized, B: Outgoing] This<B>: Send + Unpin);
}

fn cluster_compat__http__conn() {
    use cluster_compat::http::conn as _;
    let _: fn(&(dyn std::error::Error + 'static)) -> String = cluster_compat::http::conn::body_error;
    { fn boxed(future: impl Future<Output = Response> + Send + 'static) -> BoxFuture<'static, Response> { cluster_compat::http::conn::boxed(future) } }
    let _: fn(usize) = cluster_compat::http::conn::limit_connections;
    { async fn serve(listener: Listener, handler: Handler, options: ConnOptions, stop: CancellationToken) { require_send(cluster_compat::http::conn::serve(listener, handler, options, stop)).await } }
    { async fn serve_stream<S>(stream: S, peer: PeerAddr, handler: Handler, options: ConnOptions, stop: CancellationToken) where S: AsyncRead + AsyncWrite + Unpin + Send + 'static { cluster_compat::http::conn::serve_stream::<S>(stream, peer, handler, options, stop).await } }
    { fn serve_stream<S>(stream: S, peer: PeerAddr, handler: Handler, options: ConnOptions, stop: CancellationToken) where S: AsyncRead + AsyncWrite + Unpin + Send + 'static, S: Send + Sync { require_send(cluster_compat::http::conn::serve_stream::<S>(stream, peer, handler, options, stop)); } }
    { async fn serve_with_tls(listener: Listener, tls: Option<cluster_compat::http::tls::Server>, handler: Handler, options: ConnOptions, stop: CancellationToken) { require_send(cluster_compat::http::conn::serve_with_tls(listener, tls, handler, options, stop)).await } }
}

fn cluster_compat__http__conn__ConnOptions() {
    use cluster_compat::http::conn::ConnOptions as This;
    all_fields!(This, This { read_header_timeout: std::time::Duration, read_timeout: std::time::Duration, write_timeout: std::time::Duration, idle_timeout: std::time::Duration, max_header_bytes: usize, half_closed_grace: std::time::Duration, large_bodies: bool, max_connections: usize, ends: Option<(SocketAddr, SocketAddr)> });
    implements!(This: Clone + Copy + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__http__conn__Handler() {
    use cluster_compat::http::conn::Handler as This;
    same!(This, Arc<dyn Fn(Request, PeerAddr) -> BoxFuture<'static, Response> + Send + Sync>);
}

fn cluster_compat__http__conn__Layer() {
    use cluster_compat::http::conn::Layer as This;
    same!(This, fn(Handler) -> Handler);
}

fn cluster_compat__http__conn__PeerAddr() {
    use cluster_compat::http::conn::PeerAddr as This;
    variants!(This: This::Ip { .. } | This::Unix | This::Libp2p { .. });
    let _: fn(IpAddr) -> This = This::Ip;
    let _: fn(String) -> This = This::Libp2p;
    implements!(This: Clone + Debug + Display + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__http__conn__RawTarget() {
    use cluster_compat::http::conn::RawTarget as This;
    let _: fn(Bytes) -> This = This;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__conn__Request() {
    use cluster_compat::http::conn::Request as This;
    same!(This, http::Request<RequestBody>);
}

fn cluster_compat__http__conn__RequestBody() {
    use cluster_compat::http::conn::RequestBody as This;
    let _: fn(&This) -> bool = This::is_empty;
    implements!(This: Body<Data = Bytes, Error = hyper::Error> + From<Bytes> + Send + Sync + Unpin);
}

fn cluster_compat__http__cors() {
    use cluster_compat::http::cors as _;
    constant!(cluster_compat::http::cors::NO_ORIGIN: &str);
    let _: fn(&str) -> String = cluster_compat::http::cors::canonical_name;
}

fn cluster_compat__http__cors__Cors() {
    use cluster_compat::http::cors::Cors as This;
    let _: fn(&cluster_compat::http::cors::CorsOptions) -> This = This::new;
    let _: fn(This, Handler) -> Handler = This::layer;
    let _: fn(Arc<This>, Handler) -> Handler = This::shared_layer;
    let _: fn(&This, &HeaderValue, &Method) -> bool = This::allows_write;
    let _: fn(&This) -> bool = This::allows_all_origins;
    let _: fn(&This, &HeaderValue) -> bool = This::allows_origin;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__cors__CorsOptions() {
    use cluster_compat::http::cors::CorsOptions as This;
    all_fields!(This, This { allowed_origins: Vec<String>, allowed_methods: Vec<String>, allowed_headers: Vec<String>, exposed_headers: Vec<String>, allow_credentials: bool, max_age: std::time::Duration });
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__http__dial() {
    use cluster_compat::http::dial as _;
    { async fn addresses(name: &str, port: u16, wants_v6: Option<bool>) -> Result<Vec<SocketAddr>, cluster_compat::http::dial::Error> { require_send(cluster_compat::http::dial::addresses(name, port, wants_v6)).await } }
    { async fn any(addresses: &[SocketAddr]) -> Result<TcpStream, cluster_compat::http::dial::Error> { require_send(cluster_compat::http::dial::any(addresses)).await } }
    { async fn connect(endpoint: &Endpoint) -> Result<cluster_compat::http::listen::Stream, cluster_compat::http::dial::Error> { require_send(cluster_compat::http::dial::connect(endpoint)).await } }
    let _: fn(&Multiaddr) -> Result<Endpoint, cluster_compat::http::Error> = cluster_compat::http::dial::endpoint;
    let _: fn(&Multiaddr) -> Result<Endpoint, cluster_compat::http::Error> = cluster_compat::http::listen::endpoint;
    { async fn tcp(host: &str, port: u16, wants_v6: Option<bool>) -> Result<TcpStream, cluster_compat::http::dial::Error> { require_send(cluster_compat::http::dial::tcp(host, port, wants_v6)).await } }
}

fn cluster_compat__http__dial__Endpoint() {
    use cluster_compat::http::dial::Endpoint as This;
    same!(This, cluster_compat::http::listen::Endpoint);
    variants!(This: This::Ip { .. } | This::Name { .. } | This::Unix { .. } | This::Tls { .. });
    let _: fn(IpAddr, u16) -> This = This::Ip;
    let _: fn(String, u16, Option<bool>) -> This = This::Name;
    let _: fn(PathBuf) -> This = This::Unix;
    let _: fn(Box<This>, cluster_compat::http::tls::Client) -> This = This::Tls;
    let _: fn(This, cluster_compat::http::tls::Client) -> This = This::over;
    let _: fn(&http::uri::Authority) -> This = This::of_authority;
    let _: fn(&This) -> String = This::authority;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__http__dial__Error() {
    use cluster_compat::http::dial::Error as This;
    let _: fn(This) -> std::io::Error = This::into_cause;
    let _: fn(&This) -> String = This::reason;
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn cluster_compat__http__face() {
    use cluster_compat::http::face as _;
}

fn cluster_compat__http__face__Answer() {
    use cluster_compat::http::face::Answer as This;
    fn shape<E>(_: &This<E>) {
        same!(This<E>, cluster_compat::http::server::Answer<E>);
        same!(This<E>, Arc<dyn Fn(E, cluster_compat::http::face::Call) -> BoxFuture<'static, Response> + Send + Sync>);
    }
}

fn cluster_compat__http__face__Call() {
    use cluster_compat::http::face::Call as This;
    same!(This, cluster_compat::http::server::Call);
    all_fields!(This, This { params: Params, query: Query, request: Request });
    let _: for<'this> fn(&'this This) -> Option<&'this User> = This::user;
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__http__face__Face() {
    use cluster_compat::http::face::Face as This;
    same!(This, cluster_compat::http::server::Server);
    { fn new<E: Copy + Send + Sync>(config: &HttpApi, config_dir: &Path, site: Site<E>) -> Result<This, cluster_compat::pinsvc::Error> { This::new::<E>(config, config_dir, site) } }
    { fn with_permissions<E: Copy + Send + Sync>(config: &HttpApi, config_dir: &Path, site: Site<E>, cluster: Option<Arc<dyn ClusterApi>>, permissions: impl Iterator<Item = (&'static str, &'static str, Permission)>) -> Result<This, cluster_compat::pinsvc::Error> { This::with_permissions::<E>(config, config_dir, site, cluster, permissions) } }
    { fn with_links<E: Copy + Send + Sync>(config: &HttpApi, config_dir: &Path, site: Site<E>, cluster: Option<Arc<dyn ClusterApi>>, permissions: impl Iterator<Item = (&'static str, &'static str, Permission)>, links: Option<Handler>) -> Result<This, cluster_compat::pinsvc::Error> { This::with_links::<E>(config, config_dir, site, cluster, permissions, links) } }
    let _: fn(This, Layer) -> This = This::layered;
    let _: fn(&This) -> Handler = This::handler;
    { async fn serve(this: This, listeners: Vec<Listener>, stop: CancellationToken) { require_send(This::serve(this, listeners, stop)).await } }
    { async fn serve_stream<S>(this: &This, stream: S, peer: PeerAddr, stop: CancellationToken) where S: AsyncRead + AsyncWrite + Unpin + Send + 'static { This::serve_stream::<S>(this, stream, peer, stop).await } }
    { fn serve_stream<S>(this: &This, stream: S, peer: PeerAddr, stop: CancellationToken) where S: AsyncRead + AsyncWrite + Unpin + Send + 'static, S: Send + Sync { require_send(This::serve_stream::<S>(this, stream, peer, stop)); } }
    { async fn serve_streams<S>(this: &This, streams: impl Stream<Item = (S, PeerAddr)>, max_connections: usize, stop: CancellationToken) where S: AsyncRead + AsyncWrite + Unpin + Send + 'static { This::serve_streams::<S>(this, streams, max_connections, stop).await } }
    { fn serve_streams<S>(this: &This, streams: impl Send + Sync + Stream<Item = (S, PeerAddr)>, max_connections: usize, stop: CancellationToken) where S: AsyncRead + AsyncWrite + Unpin + Send + 'static, S: Send + Sync { require_send(This::serve_streams::<S>(this, streams, max_connections, stop)); } }
    let _: fn(&This, &Multiaddr) = This::warn_of_open_access;
    let _: fn(&This, &str) = This::tell;
    let _: fn(&This, &str) = This::log_listening;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__http__face__ReplacesConfigured() {
    use cluster_compat::http::face::ReplacesConfigured as This;
    same!(This, cluster_compat::http::server::ReplacesConfigured);
    let _: This = This;
    implements!(This: Clone + Copy + Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__face__Site() {
    use cluster_compat::http::face::Site as This;
    fn shape<E: 'static>(_: &This<E>) {
        same!(This<E>, cluster_compat::http::server::Site<E>);
        all_fields!(This<E>, This { facility: Facility, routes: &'static [(&'static str, &'static str, E)], answer: cluster_compat::http::face::Answer<E>, document: cluster_compat::http::auth::Document, front: Option<Layer> });
    }
    implements!([E] where [E: 'static] This<E>: Unpin);
    implements!([E] where [E: Sync, E: 'static] This<E>: Send + Sync);
}

fn cluster_compat__http__inflate() {
    use cluster_compat::http::inflate as _;
}

fn cluster_compat__http__inflate__Inflate() {
    use cluster_compat::http::inflate::Inflate as This;
    let _: fn(&mut This, Bytes) = This::feed;
    let _: fn(&mut This) -> Result<Bytes, String> = This::decode;
    let _: fn(&mut This) -> Result<Bytes, String> = This::finish;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__http__listen() {
    use cluster_compat::http::listen as _;
    let _: fn(&Multiaddr) -> bool = cluster_compat::http::listen::is_local;
}

fn cluster_compat__http__listen__Duplex() {
    use cluster_compat::http::listen::Duplex as This;
    implements!([T: This] T: AsyncRead + AsyncWrite + Unpin + Send);
    implements!([S: AsyncRead + AsyncWrite + Unpin + Send] S: This);
}

fn cluster_compat__http__listen__Given() {
    use cluster_compat::http::listen::Given as This;
    let _: fn(Box<dyn Duplex>) -> This = This;
    implements!(This: Debug + Send + Unpin);
}

fn cluster_compat__http__listen__Listener() {
    use cluster_compat::http::listen::Listener as This;
    { async fn bind(address: &Multiaddr) -> Result<This, cluster_compat::http::Error> { require_send(This::bind(address)).await } }
    let _: fn(&This) -> Multiaddr = This::local_addr;
    { async fn accept(this: &This) -> std::io::Result<(cluster_compat::http::listen::Stream, PeerAddr)> { require_send(This::accept(this)).await } }
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__listen__Stream() {
    use cluster_compat::http::listen::Stream as This;
    variants!(This: This::Tcp { .. } | This::Unix { .. } | This::Tls { .. } | This::Given { .. });
    let _: fn(TcpStream) -> This = This::Tcp;
    let _: fn(tokio::net::UnixStream) -> This = This::Unix;
    let _: fn(Box<TlsStream<This>>) -> This = This::Tls;
    let _: fn(cluster_compat::http::listen::Given) -> This = This::Given;
    { async fn connect(endpoint: &Endpoint) -> std::io::Result<This> { require_send(This::connect(endpoint)).await } }
    let _: fn(&This) -> Option<(SocketAddr, SocketAddr)> = This::ends;
    let _: fn(IpAddr) -> IpAddr = This::reachable;
    implements!(This: AsyncRead + AsyncWrite + Debug + Send + Unpin);
}

fn cluster_compat__http__log() {
    use cluster_compat::http::log as _;
}

fn cluster_compat__http__log__AccessLog() {
    use cluster_compat::http::log::AccessLog as This;
    let _: fn(Option<&Path>, Facility) -> std::io::Result<This> = This::open;
    let _: fn(This, Handler) -> Handler = This::layer;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__log__Facility() {
    use cluster_compat::http::log::Facility as This;
    variants!(This: This::RestApi | This::PinSvc | This::Proxy);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__http__multipart() {
    use cluster_compat::http::multipart as _;
    constant!(cluster_compat::http::multipart::NOT_MULTIPART: &str);
    constant!(cluster_compat::http::multipart::NO_BOUNDARY: &str);
}

fn cluster_compat__http__multipart__Multipart() {
    use cluster_compat::http::multipart::Multipart as This;
    { fn new<B>(headers: &HeaderMap, body: B) -> Result<(This<B>, cluster_compat::http::multipart::Started), &'static str> where B: Body<Data = Bytes> + Unpin + Send { <This<B>>::new(headers, body) } }
    implements!([B] where [B: Body<Data = Bytes> + Unpin + Send] This<B>: Upload);
    implements!([B] where [B: Send] This<B>: Send);
    implements!([B] where [B: Sync] This<B>: Sync);
    implements!([B] where [B: Unpin] This<B>: Unpin);
}

fn cluster_compat__http__multipart__Started() {
    use cluster_compat::http::multipart::Started as This;
    same!(This, tokio::sync::oneshot::Receiver<()>);
}

fn cluster_compat__http__mux() {
    use cluster_compat::http::mux as _;
    let _: fn(&Uri) -> Option<Response> = cluster_compat::http::mux::clean_redirect;
    { fn clean_redirect_of<B>(request: &http::Request<B>) -> Option<Response> { cluster_compat::http::mux::clean_redirect_of::<B>(request) } }
    let _: fn(&Uri) -> Cow<'_, [u8]> = cluster_compat::http::mux::decoded_path;
    let _: fn(&[u8]) -> String = cluster_compat::http::mux::lossy;
    let _: fn() -> Response = cluster_compat::http::mux::method_not_allowed;
    { fn redirect_of<B>(request: &http::Request<B>) -> Option<Response> { cluster_compat::http::mux::redirect_of::<B>(request) } }
    let _: fn(&Method, &Uri) -> Option<Response> = cluster_compat::http::mux::slash_redirect;
}

fn cluster_compat__http__mux__Found() {
    use cluster_compat::http::mux::Found as This;
    fn shape<'a, T>(_: &This<'a, T>) {
        variants!(This<'a, T>: This::Route { .. } | This::NotFound | This::MethodNotAllowed);
        let _: fn(&'a T, Params) -> This<'a, T> = This::Route;
    }
    implements!(['a, T: Eq] This<'a, T>: Eq);
    implements!(['a, T: PartialEq] This<'a, T>: PartialEq);
    implements!(['a, T: Debug] This<'a, T>: Debug);
    implements!(['a, T] This<'a, T>: Unpin);
    implements!(['a, T] where [T: Sync] This<'a, T>: Send + Sync);
}

fn cluster_compat__http__mux__Mux() {
    use cluster_compat::http::mux::Mux as This;
    { fn new<T>(routes: impl IntoIterator<Item = cluster_compat::http::mux::Route<T>>) -> This<T> { <This<T>>::new(routes) } }
    { fn with_additions_from<T>(this: This<T>, first: usize) -> This<T> { <This<T>>::with_additions_from(this, first) } }
    { fn find<'this, T>(this: &'this This<T>, method: &Method, path: &[u8]) -> cluster_compat::http::mux::Found<'this, T> { <This<T>>::find(this, method, path) } }
    implements!([T: Debug] This<T>: Debug);
    implements!([T] where [T: Send] This<T>: Send);
    implements!([T] where [T: Sync] This<T>: Sync);
    implements!([T] where [T: Unpin] This<T>: Unpin);
}

fn cluster_compat__http__mux__Params() {
    use cluster_compat::http::mux::Params as This;
    let _: for<'this> fn(&'this This, &str) -> &'this str = This::get;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__http__mux__Route() {
    use cluster_compat::http::mux::Route as This;
    fn shape<T>(_: &This<T>) {
        all_fields!(This<T>, This { method: &'static str, pattern: &'static str, target: T });
    }
    implements!([T: Clone] This<T>: Clone);
    implements!([T: Debug] This<T>: Debug);
    implements!([T: Copy] This<T>: Copy);
    implements!([T] where [T: Send] This<T>: Send);
    implements!([T] where [T: Sync] This<T>: Sync);
    implements!([T] where [T: Unpin] This<T>: Unpin);
}

fn cluster_compat__http__openapi() {
    use cluster_compat::http::openapi as _;
    constant!(cluster_compat::http::openapi::PINSVC: cluster_compat::http::openapi::Document);
    constant!(cluster_compat::http::openapi::REST: cluster_compat::http::openapi::Document);
}

fn cluster_compat__http__openapi__Document() {
    use cluster_compat::http::openapi::Document as This;
    let _: fn(&This) -> Bytes = This::json;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__range() {
    use cluster_compat::http::range as _;
    { fn not_satisfiable(size: u64, refusal: impl FnOnce(&str) -> Response) -> Response { cluster_compat::http::range::not_satisfiable(size, refusal) } }
}

fn cluster_compat__http__range__ByteRange() {
    use cluster_compat::http::range::ByteRange as This;
    some_fields!(This, This { range: std::ops::Range<u64> });
    let _: fn(&HeaderMap, &str, u64) -> Option<This> = This::of;
    let _: fn(This, cluster_compat::http::respond::Body) -> Response = This::into_response;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__http__respond() {
    use cluster_compat::http::respond as _;
    constant!(cluster_compat::http::respond::X_FILTERED: HeaderName);
    constant!(cluster_compat::http::respond::X_NEXT_CURSOR: HeaderName);
    constant!(cluster_compat::http::respond::X_STREAM_ERROR: HeaderName);
    let _: fn(&mut Response, &[(HeaderName, HeaderValue)]) = cluster_compat::http::respond::add_custom;
    { fn document(status: StatusCode, document: impl Into<Bytes>) -> Response { cluster_compat::http::respond::document(status, document) } }
    let _: fn(StatusCode) -> Response = cluster_compat::http::respond::empty;
    let _: fn(StatusCode) -> Response = cluster_compat::http::respond::empty_json;
    let _: fn(&str) -> HeaderValue = cluster_compat::http::respond::header_safe;
    { fn json<T: Serialize>(status: StatusCode, value: &T) -> Response { cluster_compat::http::respond::json::<T>(status, value) } }
    { async fn stream<T>(items: Items<T>, error_document: impl FnOnce(StatusCode, &str) -> Bytes) -> Response where T: Document + Send + 'static { cluster_compat::http::respond::stream::<T>(items, error_document).await } }
    { fn stream<T>(items: Items<T>, error_document: impl Send + Sync + FnOnce(StatusCode, &str) -> Bytes) where T: Document + Send + 'static, T: Send + Sync { require_send(cluster_compat::http::respond::stream::<T>(items, error_document)); } }
}

fn cluster_compat__http__respond__Body() {
    use cluster_compat::http::respond::Body as This;
    let _: fn() -> This = This::empty;
    { fn whole(bytes: impl Into<Bytes>) -> This { This::whole(bytes) } }
    { fn frames(frames: impl Stream<Item = Result<Frame<Bytes>, BodyError>> + Send + 'static) -> This { This::frames(frames) } }
    let _: fn(Reply) -> This = This::upstream;
    let _: fn(&Bytes, Reply) -> This = This::upstream_behind;
    { fn on_finish(this: This, finish: impl FnOnce(u64) + Send + 'static) -> This { This::on_finish(this, finish) } }
    implements!(This: Body<Data = Bytes, Error = Box<dyn std::error::Error + Sync + Send>> + Debug + Default + Send + Unpin);
}

fn cluster_compat__http__respond__BodyError() {
    use cluster_compat::http::respond::BodyError as This;
    same!(This, Box<dyn std::error::Error + Send + Sync>);
}

fn cluster_compat__http__respond__Coalesce() {
    use cluster_compat::http::respond::Coalesce as This;
    { fn new<S>(frames: S) -> This<S> { <This<S>>::new(frames) } }
    implements!([S] where [S: Stream<Item = Result<Frame<Bytes>, BodyError>> + Unpin] This<S>: Stream<Item = Result<Frame<Bytes>, Box<dyn std::error::Error + Sync + Send>>>);
    implements!([S] where [S: Send] This<S>: Send);
    implements!([S] where [S: Sync] This<S>: Sync);
    implements!([S] where [S: Unpin] This<S>: Unpin);
}

fn cluster_compat__http__respond__Lines() {
    use cluster_compat::http::respond::Lines as This;
    { fn line<T: Serialize>(this: &mut This, item: &T) -> Bytes { This::line::<T>(this, item) } }
    { fn document<T: Document>(this: &mut This, item: &T) -> Bytes { This::document::<T>(this, item) } }
    implements!(This: Default + Send + Sync + Unpin);
}

fn cluster_compat__http__respond__Response() {
    use cluster_compat::http::respond::Response as This;
    same!(This, http::Response<cluster_compat::http::respond::Body>);
}

fn cluster_compat__http__respond__UnannouncedTrailers() {
    use cluster_compat::http::respond::UnannouncedTrailers as This;
    let _: This = This;
    implements!(This: Clone + Copy + Debug + Send + Sync + Unpin);
}

fn cluster_compat__http__server() {
    use cluster_compat::http::server as _;
}

fn cluster_compat__http__tls() {
    use cluster_compat::http::tls as _;
    let _: fn(&std::io::Error) -> String = cluster_compat::http::tls::error_text;
    let _: fn(&std::io::Error) -> String = cluster_compat::http::tls::words;
    let _: fn(&[u8], &[u8]) -> Result<tokio_rustls::rustls::sign::CertifiedKey, String> = cluster_compat::http::tls::key_pair;
}

fn cluster_compat__http__tls__Client() {
    use cluster_compat::http::tls::Client as This;
    let _: fn() -> Result<This, cluster_compat::http::tls::Error> = This::checking;
    let _: fn() -> Result<This, cluster_compat::http::tls::Error> = This::unchecking;
    { async fn connect<S>(this: &This, host: &str, stream: S) -> std::io::Result<TlsStream<S>> where S: AsyncRead + AsyncWrite + Unpin { This::connect::<S>(this, host, stream).await } }
    { fn connect<S>(this: &This, host: &str, stream: S) where S: AsyncRead + AsyncWrite + Unpin, S: Send + Sync { require_send(This::connect::<S>(this, host, stream)); } }
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__http__tls__Error() {
    use cluster_compat::http::tls::Error as This;
    variants!(This: This::Keys { .. } | This::Library { .. });
    let _: fn(String) -> This = This::Keys;
    let _: fn(tokio_rustls::rustls::Error) -> This = This::Library;
    implements!(This: Debug + Display + std::error::Error + From<tokio_rustls::rustls::Error> + Send + Sync + Unpin);
}

fn cluster_compat__http__tls__Rewound() {
    use cluster_compat::http::tls::Rewound as This;
    implements!([S: Debug] This<S>: Debug);
    implements!([S: AsyncRead + Unpin] This<S>: AsyncRead);
    implements!([S: AsyncWrite + Unpin] This<S>: AsyncWrite);
    implements!([S] where [S: Send] This<S>: Send);
    implements!([S] where [S: Sync] This<S>: Sync);
    implements!([S] where [S: Unpin] This<S>: Unpin);
}

fn cluster_compat__http__tls__Server() {
    use cluster_compat::http::tls::Server as This;
    let _: fn(&Path, &Path) -> Result<This, cluster_compat::http::tls::Error> = This::load;
    { async fn accept<S>(this: &This, stream: S, options: &ConnOptions) -> Option<tokio_rustls::server::TlsStream<cluster_compat::http::tls::Rewound<S>>> where S: AsyncRead + AsyncWrite + Unpin { This::accept::<S>(this, stream, options).await } }
    { fn accept<S>(this: &This, stream: S, options: &ConnOptions) where S: AsyncRead + AsyncWrite + Unpin, S: Send + Sync { require_send(This::accept::<S>(this, stream, options)); } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__pinsvc() {
    use cluster_compat::pinsvc as _;
    constant!(cluster_compat::pinsvc::PREFERS_SHARDED: &str);
}

fn cluster_compat__pinsvc__Error() {
    use cluster_compat::pinsvc::Error as This;
    same!(This, cluster_compat::rest::Error);
    same!(This, cluster_compat::http::face::Error);
    same!(This, cluster_compat::http::server::Error);
    variants!(This: This::Tls { .. } | This::Log { .. });
    let _: fn(cluster_compat::http::tls::Error) -> This = This::Tls;
    all_fields!(This, This::Log { path: PathBuf, source: std::io::Error });
    implements!(This: Debug + Display + std::error::Error + From<cluster_compat::http::tls::Error> + Send + Sync + Unpin);
}

fn cluster_compat__pinsvc__PinSvc() {
    use cluster_compat::pinsvc::PinSvc as This;
    let _: fn(&HttpApi, &Path, Arc<dyn ClusterApi>) -> Result<This, cluster_compat::pinsvc::Error> = This::new;
    { fn routes() -> impl Iterator<Item = (&'static str, &'static str)> { This::routes() } }
    { fn permissions() -> impl Iterator<Item = (&'static str, &'static str, Permission)> { This::permissions() } }
    let _: fn(This, Layer) -> This = This::layered;
    let _: for<'this> fn(&'this This) -> &'this Face = This::server;
    let _: for<'this> fn(&'this This) -> &'this Face = This::face;
    { async fn serve(this: This, listeners: Vec<Listener>, stop: CancellationToken) { require_send(This::serve(this, listeners, stop)).await } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__proxy() {
    use cluster_compat::proxy as _;
    constant!(cluster_compat::proxy::CLUSTER_ID: HeaderName);
    constant!(cluster_compat::proxy::FROM_CLUSTER: HeaderName);
    constant!(cluster_compat::proxy::MERGES_PINS: HeaderName);
    constant!(cluster_compat::proxy::ROOTS_BOUNDARY: &str);
}

fn cluster_compat__proxy__Daemon() {
    use cluster_compat::proxy::Daemon as This;
    some_fields!(This, This { secret: Option<HeaderValue>, api_token: String, is_private: bool, is_cluster: Option<cluster_compat::proxy::IsCluster>, connector_multiaddress: Option<Multiaddr> });
    implements!(This: Clone + Default + Send + Sync + Unpin);
}

fn cluster_compat__proxy__Error() {
    use cluster_compat::proxy::Error as This;
    variants!(This: This::Node { .. } | This::Https { .. } | This::HeaderName { .. } | This::Log { .. });
    let _: fn(Multiaddr) -> This = This::Node;
    let _: fn(cluster_compat::http::tls::Error) -> This = This::Https;
    let _: fn(String) -> This = This::HeaderName;
    all_fields!(This, This::Log { path: PathBuf, source: std::io::Error });
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn cluster_compat__proxy__IsCluster() {
    use cluster_compat::proxy::IsCluster as This;
    same!(This, Arc<dyn Fn() -> bool + Send + Sync>);
}

fn cluster_compat__proxy__Proxy() {
    use cluster_compat::proxy::Proxy as This;
    let _: fn(&Proxy, &Path, Arc<dyn ClusterApi>) -> Result<This, cluster_compat::proxy::Error> = This::new;
    let _: fn(&Proxy, &Path, Arc<dyn ClusterApi>, &cluster_compat::proxy::Daemon) -> Result<This, cluster_compat::proxy::Error> = This::with_daemon;
    { async fn learn_daemon_rules(this: This) { require_send(This::learn_daemon_rules(this)).await } }
    let _: fn(This, Layer) -> This = This::layered;
    let _: fn(&This) -> Handler = This::handler;
    { async fn serve(this: This, listeners: Vec<Listener>, stop: CancellationToken) { require_send(This::serve(this, listeners, stop)).await } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__rest() {
    use cluster_compat::rest as _;
}

fn cluster_compat__rest__OtherServers() {
    use cluster_compat::rest::OtherServers as This;
    some_fields!(This, This { is_remote_guarded: bool, site_port: Option<u16> });
    implements!(This: Clone + Copy + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__rest__Rest() {
    use cluster_compat::rest::Rest as This;
    let _: fn(&HttpApi, &Path, Arc<dyn ClusterApi>) -> Result<This, cluster_compat::pinsvc::Error> = This::new;
    let _: fn(cluster_compat::rest::OtherServers, &HttpApi, &Path, Arc<dyn ClusterApi>) -> Result<This, cluster_compat::pinsvc::Error> = This::beside;
    { fn routes() -> impl Iterator<Item = (&'static str, &'static str)> { This::routes() } }
    { fn permissions() -> impl Iterator<Item = (&'static str, &'static str, Permission)> { This::permissions() } }
    let _: fn(This, Layer) -> This = This::layered;
    let _: for<'this> fn(&'this This) -> &'this Face = This::server;
    let _: for<'this> fn(&'this This) -> &'this Face = This::face;
    { async fn serve(this: This, listeners: Vec<Listener>, stop: CancellationToken) { require_send(This::serve(this, listeners, stop)).await } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_compat__rest__links() {
    use cluster_compat::rest::links as _;
    let _: fn(Arc<dyn ClusterApi>) -> Handler = cluster_compat::rest::links::handler;
}

fn cluster_compat__rpc() {
    use cluster_compat::rpc as _;
    constant!(cluster_compat::rpc::KUBO_VERSION: &str);
    constant!(cluster_compat::rpc::MAX_PIN_NAME_BYTES: usize);
    constant!(cluster_compat::rpc::NOT_PINNED: &str);
}

fn cluster_compat__rpc__add() {
    use cluster_compat::rpc::add as _;
    constant!(cluster_compat::rpc::add::REST_OPTIONS: [&str; 13]);
    let _: fn(&Query, &mut AddParams) -> Result<ImportOptions, String> = cluster_compat::rpc::add::rest_options;
}

fn cluster_compat__rpc__add__AddEvent() {
    use cluster_compat::rpc::add::AddEvent as This;
    let _: fn(&This) -> bool = This::is_progress;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__rpc__add__AddRequest() {
    use cluster_compat::rpc::add::AddRequest as This;
    all_fields!(This, This { params: AddParams, import: ImportOptions, pin_name: Option<String>, to_files: Option<String>, output: cluster_compat::rpc::add::Output });
    let _: fn(&cluster_compat::rpc::call::Call, &cluster_compat::rpc::add::ImportDefaults, AddParams) -> Result<This, Failure> = This::parse;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__rpc__add__ImportDefaults() {
    use cluster_compat::rpc::add::ImportDefaults as This;
    let _: fn(&Value) -> Result<This, String> = This::parse;
    let _: fn(&This) -> Vec<&'static str> = This::changed_keys;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__rpc__add__Output() {
    use cluster_compat::rpc::add::Output as This;
    some_fields!(This, This { encoder: Encoder, is_silent: bool });
    let _: fn(&ImportEvent) -> Option<(String, Cid)> = This::root;
    let _: fn(&This, ImportEvent) -> Option<cluster_compat::rpc::add::AddEvent> = This::event;
    let _: fn(&This, &cluster_compat::api::Error) -> Failure = This::failure;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__rpc__call() {
    use cluster_compat::rpc::call as _;
    constant!(cluster_compat::rpc::call::MAX_BODY_ARG_BYTES: usize);
    { async fn body_args(headers: &HeaderMap, body: RequestBody) -> Result<Vec<String>, Failure> { require_send(cluster_compat::rpc::call::body_args(headers, body)).await } }
    { async fn content(files: &mut Files, limit: usize, error_message: impl FnOnce() -> String) -> Result<Bytes, Failure> { cluster_compat::rpc::call::content(files, limit, error_message).await } }
    { fn content(files: &mut Files, limit: usize, error_message: impl Send + Sync + FnOnce() -> String) { require_send(cluster_compat::rpc::call::content(files, limit, error_message)); } }
    let _: fn(cluster_compat::api::Error) -> Failure = cluster_compat::rpc::call::failed;
}

fn cluster_compat__rpc__call__Call() {
    use cluster_compat::rpc::call::Call as This;
    some_fields!(This, This { args: Vec<String>, headers: HeaderMap, body: RequestBody, deadline: Option<Instant> });
    let _: fn(&Signature, Option<&str>, Request) -> Result<This, String> = This::parse;
    let _: for<'this> fn(&'this This, &str) -> &'this str = This::text;
    let _: fn(&This, &str) -> bool = This::has;
    let _: fn(&This, &str) -> Option<bool> = This::optional_flag;
    let _: fn(&This, &str) -> bool = This::flag;
    let _: fn(&This, &str) -> Option<i64> = This::number;
    let _: fn(&This) -> bool = This::expects_continue;
    let _: fn(&This) -> bool = This::is_offline;
    let _: fn(&This) -> Result<(), Failure> = This::require_json;
    let _: fn(&This) -> Result<Option<std::time::Duration>, Failure> = This::timeout;
    let _: fn(&This) -> Result<Encoder, Failure> = This::encoder;
    let _: fn(This) -> Result<Files, Failure> = This::files;
    { async fn file(this: This, what: &str, limit: usize) -> Result<Bytes, Failure> { require_send(This::file(this, what, limit)).await } }
    { async fn take_args(this: &mut This) -> Result<Vec<String>, Failure> { require_send(This::take_args(this)).await } }
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__rpc__call__Files() {
    use cluster_compat::rpc::call::Files as This;
    same!(This, cluster_compat::http::multipart::Multipart<RequestBody>);
}

fn cluster_compat__rpc__commands() {
    use cluster_compat::rpc::commands as _;
    constant!(cluster_compat::rpc::commands::ADD: Signature);
    constant!(cluster_compat::rpc::commands::BLOCK_PUT: Signature);
    constant!(cluster_compat::rpc::commands::DAG_IMPORT: Signature);
    constant!(cluster_compat::rpc::commands::DAG_PUT: Signature);
    constant!(cluster_compat::rpc::commands::PIN_ADD: Signature);
    constant!(cluster_compat::rpc::commands::PIN_LS: Signature);
    constant!(cluster_compat::rpc::commands::PIN_RM: Signature);
    constant!(cluster_compat::rpc::commands::PIN_UPDATE: Signature);
    constant!(cluster_compat::rpc::commands::PIN_VERIFY: Signature);
    constant!(cluster_compat::rpc::commands::REPO_GC: Signature);
    constant!(cluster_compat::rpc::commands::REPO_STAT: Signature);
}

fn cluster_compat__rpc__encoder() {
    use cluster_compat::rpc::encoder as _;
    let _: fn(&str) -> Option<multibase::Base> = cluster_compat::rpc::encoder::base;
}

fn cluster_compat__rpc__encoder__Encoder() {
    use cluster_compat::rpc::encoder::Encoder as This;
    let _: fn(&str) -> This = This::like;
    let _: fn(&str, Option<bool>) -> Result<This, Failure> = This::new;
    let _: fn(This, &Cid, Option<&[u8]>) -> String = This::link;
    let _: fn(This, &Cid) -> String = This::text;
    implements!(This: Clone + Copy + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__rpc__lines() {
    use cluster_compat::rpc::lines as _;
    { fn documents<T: DeserializeOwned + Send + 'static>(body: Items<Bytes>) -> Items<T> { cluster_compat::rpc::lines::documents::<T>(body) } }
    let _: fn(Items<Bytes>) -> Items<Bytes> = cluster_compat::rpc::lines::lines;
    { fn parse_line<T: DeserializeOwned>(line: &[u8]) -> Result<T, cluster_compat::api::Error> { cluster_compat::rpc::lines::parse_line::<T>(line) } }
}

fn cluster_compat__rpc__reply() {
    use cluster_compat::rpc::reply as _;
    let _: fn() -> Response = cluster_compat::rpc::reply::empty;
    { fn enclosed(opening: impl Into<Bytes>, members: impl Stream<Item = Result<Vec<u8>, Failure>> + Send + 'static, closing: &'static str) -> Lines { cluster_compat::rpc::reply::enclosed(opening, members, closing) } }
    { fn line<T: Serialize + ?Sized>(value: &T) -> Bytes { cluster_compat::rpc::reply::line::<T>(value) } }
    let _: fn(&mut Response, bool) = cluster_compat::rpc::reply::options;
    let _: fn(StatusCode, &str) -> Response = cluster_compat::rpc::reply::plain;
}

fn cluster_compat__rpc__reply__Failure() {
    use cluster_compat::rpc::reply::Failure as This;
    { fn new(message: impl Into<String>) -> This { This::new(message) } }
    { fn request(message: impl Into<String>) -> This { This::request(message) } }
    { fn client(message: impl Into<String>) -> This { This::client(message) } }
    let _: fn() -> This = This::deadline;
    { fn kind(this: &This) { let _: _ = This::kind(this); } }
    implements!(This: Clone + Debug + Display + Eq + From<cluster_compat::api::Error> + From<ipfs_cluster::node::Error> + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__rpc__reply__Lines() {
    use cluster_compat::rpc::reply::Lines as This;
    same!(This, BoxStream<'static, Result<Bytes, Failure>>);
}

fn cluster_compat__rpc__reply__Reply() {
    use cluster_compat::rpc::reply::Reply as This;
    variants!(This: This::One { .. } | This::Long { .. } | This::Text { .. } | This::Many { .. } | This::Bytes { .. } | This::Failure { .. });
    let _: fn(Bytes) -> This = This::One;
    let _: fn(Lines) -> This = This::Long;
    let _: fn(&'static str, String) -> This = This::Text;
    let _: fn(Lines) -> This = This::Many;
    let _: fn(&'static str, Option<u64>, Lines) -> This = This::Bytes;
    let _: fn(Failure) -> This = This::Failure;
    { fn one<T: Serialize + ?Sized>(value: &T) -> This { This::one::<T>(value) } }
    { async fn document(pieces: Lines) -> Result<This, Failure> { require_send(This::document(pieces)).await } }
    { fn many<T: Serialize>(items: impl Stream<Item = Result<T, Failure>> + Send + 'static) -> This { This::many::<T>(items) } }
    { async fn into_text_response(this: This, deadline: Option<Instant>) -> Response { require_send(This::into_text_response(this, deadline)).await } }
    { async fn into_response(this: This, deadline: Option<Instant>) -> Response { require_send(This::into_response(this, deadline)).await } }
    implements!(This: Send + Unpin);
}

fn cluster_compat__rpc__signature() {
    use cluster_compat::rpc::signature as _;
    constant!(cluster_compat::rpc::signature::GLOBAL: &[Opt]);
    { const fn arg(name: &'static str) -> Arg { cluster_compat::rpc::signature::arg(name) } }
    { const fn arg_or_body(name: &'static str) -> Arg { cluster_compat::rpc::signature::arg_or_body(name) } }
    { const fn bool(names: &'static [&'static str]) -> Opt { cluster_compat::rpc::signature::bool(names) } }
    { const fn default_true(names: &'static [&'static str]) -> Opt { cluster_compat::rpc::signature::default_true(names) } }
    { const fn file(name: &'static str) -> Arg { cluster_compat::rpc::signature::file(name) } }
    { const fn int(names: &'static [&'static str], default: &'static str) -> Opt { cluster_compat::rpc::signature::int(names, default) } }
    { const fn int64(names: &'static [&'static str]) -> Opt { cluster_compat::rpc::signature::int64(names) } }
    { const fn optional_arg(name: &'static str) -> Arg { cluster_compat::rpc::signature::optional_arg(name) } }
    { const fn text(names: &'static [&'static str], default: &'static str) -> Opt { cluster_compat::rpc::signature::text(names, default) } }
    { const fn uint(names: &'static [&'static str]) -> Opt { cluster_compat::rpc::signature::uint(names) } }
}

fn cluster_compat__rpc__signature__Arg() {
    use cluster_compat::rpc::signature::Arg as This;
    all_fields!(This, This { name: &'static str, required: bool, kind: cluster_compat::rpc::signature::ArgKind });
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__rpc__signature__ArgKind() {
    use cluster_compat::rpc::signature::ArgKind as This;
    variants!(This: This::Text | This::TextOrBody | This::File);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__rpc__signature__Kind() {
    use cluster_compat::rpc::signature::Kind as This;
    variants!(This: This::Bool | This::Int | This::Int64 | This::Uint | This::Text | This::Texts);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__rpc__signature__Opt() {
    use cluster_compat::rpc::signature::Opt as This;
    all_fields!(This, This { names: &'static [&'static str], kind: Kind, default: &'static str, treatment: cluster_compat::rpc::signature::Treatment });
    { const fn new(names: &'static [&'static str], kind: Kind, default: &'static str) -> This { This::new(names, kind, default) } }
    { const fn client_side(this: This) -> This { This::client_side(this) } }
    { const fn satisfied(this: This) -> This { This::satisfied(this) } }
    { const fn unsupported(this: This) -> This { This::unsupported(this) } }
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__rpc__signature__Signature() {
    use cluster_compat::rpc::signature::Signature as This;
    all_fields!(This, This { path: &'static str, args: &'static [Arg], options: &'static [Opt] });
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__rpc__signature__Treatment() {
    use cluster_compat::rpc::signature::Treatment as This;
    variants!(This: This::Handled | This::ClientSide | This::Satisfied | This::Unsupported);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__testing() {
    use cluster_compat::testing as _;
    let _: fn() -> Vec<cluster_compat::testing::KuboCommand> = cluster_compat::testing::kubo_commands;
    let _: fn(&str) -> Option<OsString> = cluster_compat::testing::program_of;
    { fn skip(why: impl Display) { cluster_compat::testing::skip(why) } }
    let _: fn() -> std::io::Result<BTreeMap<String, BTreeSet<String>>> = cluster_compat::testing::take_skipped;
}

fn cluster_compat__testing__KuboCommand() {
    use cluster_compat::testing::KuboCommand as This;
    all_fields!(This, This { path: &'static str, options: Vec<Vec<&'static str>> });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__chance() {
    use cluster_compat::testing::chance as _;
    { fn histories(name: &str, n: u64, run: impl Fn(u64) + Sync) { cluster_compat::testing::chance::histories(name, n, run) } }
}

fn cluster_compat__testing__chance__Chance() {
    use cluster_compat::testing::chance::Chance as This;
    let _: fn(u64) -> This = This::new;
    let _: fn(&mut This, usize) -> usize = This::below;
    let _: fn(&mut This, usize) -> bool = This::one_in;
    { fn pick<T: Clone>(this: &mut This, items: &[T]) -> T { This::pick::<T>(this, items) } }
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__clock() {
    use cluster_compat::testing::clock as _;
}

fn cluster_compat__testing__clock__SimulatedClock() {
    use cluster_compat::testing::clock::SimulatedClock as This;
    let _: fn() -> This = This::start;
    let _: fn(&This, fn() -> i64) = This::set_skew;
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__testing__cluster() {
    use cluster_compat::testing::cluster as _;
    constant!(cluster_compat::testing::cluster::IPFS: &str);
    constant!(cluster_compat::testing::cluster::PEER: &str);
}

fn cluster_compat__testing__cluster__FakeCluster() {
    use cluster_compat::testing::cluster::FakeCluster as This;
    let _: fn() -> This = This::new;
    let _: for<'this> fn(&'this This) -> &'this cluster_compat::testing::events::EventLog = This::event_log;
    let _: fn(&This, Pin) = This::insert_pin;
    let _: fn(&This, Orphan) = This::insert_orphan;
    let _: fn(&This, GlobalPinInfo) = This::insert_info;
    let _: fn(&This, Id) = This::insert_member;
    let _: fn(&This, Why) = This::insert_why;
    let _: fn(&This, Summary) = This::set_summary;
    let _: fn(&This, HealthSummary) = This::set_health_summary;
    let _: fn(&This, Vec<PinMove>) = This::set_moves;
    let _: fn(&This, Vec<PinAtRisk>) = This::set_pins_at_risk;
    let _: fn(&This, &str, Cid) = This::insert_path;
    let _: fn(&This, Metric) = This::insert_metric;
    let _: fn(&This, Alert) = This::insert_alert;
    let _: fn(&This, IpfsRepoStat) = This::set_repo_stat;
    let _: fn(&This, Bandwidths) = This::set_bandwidth;
    let _: fn(&This, &str, cluster_compat::api::Error) = This::fail;
    let _: fn(&This, &str, cluster_compat::api::Error) = This::fail_late;
    let _: fn(&This) = This::set_follower;
    let _: fn(&This) -> Vec<String> = This::calls;
    let _: fn(&This) -> Vec<Pin> = This::pins;
    implements!(This: Clone + ClusterApi + Default + Send + Sync + Unpin);
}

fn cluster_compat__testing__events() {
    use cluster_compat::testing::events as _;
}

fn cluster_compat__testing__events__EventLog() {
    use cluster_compat::testing::events::EventLog as This;
    let _: fn(&This, Vec<Event>) = This::add;
    let _: fn(&This) = This::forget;
    let _: fn(&This) -> usize = This::n_readers;
    let _: fn(&This, Option<u64>) -> EventFeed = This::feed;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__testing__golden() {
    use cluster_compat::testing::golden as _;
    let _: fn(&Answer, bool) -> Vec<String> = cluster_compat::testing::golden::comparable;
    let _: fn(&Answer, bool) -> Vec<String> = cluster_compat::testing::golden::compare::comparable;
    let _: fn(&Step, &Answer, &Answer) -> Option<Difference> = cluster_compat::testing::golden::difference;
    let _: fn(&Step, &Answer, &Answer) -> Option<Difference> = cluster_compat::testing::golden::compare::difference;
    { async fn exchange(server: SocketAddr, step: &Step) -> std::io::Result<Answer> { require_send(cluster_compat::testing::golden::exchange(server, step)).await } }
    { async fn exchange(server: SocketAddr, step: &Step) -> std::io::Result<Answer> { require_send(cluster_compat::testing::golden::replay::exchange(server, step)).await } }
    let _: fn(&[u8], &str) -> Option<Answer> = cluster_compat::testing::golden::parse;
    let _: fn(&[u8], &str) -> Option<Answer> = cluster_compat::testing::golden::wire::parse;
    { async fn send(server: SocketAddr, request: &[u8]) -> std::io::Result<Vec<u8>> { require_send(cluster_compat::testing::golden::send(server, request)).await } }
    { async fn send(server: SocketAddr, request: &[u8]) -> std::io::Result<Vec<u8>> { require_send(cluster_compat::testing::golden::wire::send(server, request)).await } }
}

fn cluster_compat__testing__golden__Answer() {
    use cluster_compat::testing::golden::Answer as This;
    all_fields!(This, This { version: String, status: u16, reason: String, headers: Vec<(String, String)>, framing: String, chunks: Vec<Data>, body: Data, trailers: Vec<(String, String)>, bytes: Option<Data>, closed: Option<bool>, no_reply: Option<String> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__testing__golden__Api() {
    use cluster_compat::testing::golden::Api as This;
    same!(This, cluster_compat::testing::golden::Face);
    variants!(This: This::Rest | This::Proxy | This::Pinsvc);
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Eq + Ord + PartialEq + PartialOrd + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__testing__golden__Apis() {
    use cluster_compat::testing::golden::Apis as This;
    same!(This, cluster_compat::testing::golden::replay::Apis);
    same!(This, BTreeMap<Api, SocketAddr>);
}

fn cluster_compat__testing__golden__Asked() {
    use cluster_compat::testing::golden::Asked as This;
    same!(This, DaemonRequest);
}

fn cluster_compat__testing__golden__DaemonRequest() {
    use cluster_compat::testing::golden::DaemonRequest as This;
    all_fields!(This, This { request: String, sent: Vec<String>, body_sent: Option<Data>, status: String, headers: Vec<String>, chunks: Vec<Data>, body: Data, trailers: Vec<String> });
    let _: fn(&This) -> Vec<u8> = This::reply;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__testing__golden__Data() {
    use cluster_compat::testing::golden::Data as This;
    variants!(This: This::Text { .. } | This::Base64 { .. } | This::Digest { .. } | This::Random { .. });
    let _: fn(String) -> This = This::Text;
    let _: fn(String) -> This = This::Base64;
    all_fields!(This, This::Digest { bytes: usize, sha256: String });
    all_fields!(This, This::Random { seed: String, size: usize });
    let _: fn(&This) -> Vec<u8> = This::bytes;
    let _: fn(Vec<u8>) -> This = This::from_bytes;
    let _: for<'this> fn(&'this This) -> &'this str = This::text;
    let _: fn(&This) -> This = This::digest;
    let _: fn(This) -> This = This::kept;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__testing__golden__Difference() {
    use cluster_compat::testing::golden::Difference as This;
    same!(This, cluster_compat::testing::golden::compare::Difference);
    all_fields!(This, This { no: usize, title: String, expected: Vec<String>, actual: Vec<String> });
    implements!(This: Clone + Debug + Display + Send + Sync + Unpin);
}

fn cluster_compat__testing__golden__Faces() {
    use cluster_compat::testing::golden::Faces as This;
    same!(This, cluster_compat::testing::golden::replay::Faces);
    same!(This, Apis);
}

fn cluster_compat__testing__golden__Outcome() {
    use cluster_compat::testing::golden::Outcome as This;
    same!(This, cluster_compat::testing::golden::replay::Outcome);
    all_fields!(This, This { n_compared: usize, differences: Vec<Difference> });
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__testing__golden__Recording() {
    use cluster_compat::testing::golden::Recording as This;
    all_fields!(This, This { recorded: String, about: String, configuration: BTreeMap<String, Value>, steps: Vec<Step> });
    let _: fn(&Path) -> std::io::Result<This> = This::load;
    let _: fn(&This) -> String = This::to_text;
    let _: fn(&This, &Path) -> std::io::Result<()> = This::save;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__testing__golden__Replay() {
    use cluster_compat::testing::golden::Replay as This;
    same!(This, cluster_compat::testing::golden::replay::Replay);
    let _: fn(&Path, Apis) -> std::io::Result<This> = This::load;
    let _: fn(This) -> This = This::whole;
    let _: fn(This, Ports) -> This = This::with_ports;
    let _: for<'this> fn(&'this This) -> &'this Recording = This::recording;
    { async fn run(this: This, daemon: Option<&FakeKubo>) -> cluster_compat::testing::golden::Outcome { require_send(This::run(this, daemon)).await } }
    { async fn check(this: This, daemon: Option<&FakeKubo>) { require_send(This::check(this, daemon)).await } }
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__golden__Step() {
    use cluster_compat::testing::golden::Step as This;
    all_fields!(This, This { no: usize, to: Api, whole: String, method: String, target: String, headers: Vec<(String, String)>, host: Option<String>, body: Option<Data>, chunked_body: Option<Vec<Data>>, raw: Option<Data>, until: bool, any_order: bool, any_list_order: bool, any_chunks: bool, any_header: Vec<String>, mask: Vec<String>, mask_body: bool, ruling: String, answer: Answer, ours: Option<Answer>, daemon: Vec<DaemonRequest> });
    let _: fn(&str, &str) -> This = This::request;
    let _: for<'this> fn(&'this This) -> &'this Answer = This::expected;
    let _: fn(&This) -> String = This::title;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__testing__golden__compare() {
    use cluster_compat::testing::golden::compare as _;
}

fn cluster_compat__testing__golden__record() {
    use cluster_compat::testing::golden::record as _;
    { async fn record(requests: Recording, apis: &Apis, ports: &Ports, command: &str) -> std::io::Result<Recording> { require_send(cluster_compat::testing::golden::record::record(requests, apis, ports, command)).await } }
}

fn cluster_compat__testing__golden__record__Ports() {
    use cluster_compat::testing::golden::record::Ports as This;
    same!(This, BTreeMap<u16, String>);
}

fn cluster_compat__testing__golden__replay() {
    use cluster_compat::testing::golden::replay as _;
}

fn cluster_compat__testing__golden__wire() {
    use cluster_compat::testing::golden::wire as _;
    let _: fn(&Step) -> Vec<u8> = cluster_compat::testing::golden::wire::request;
    { async fn send_raw(server: SocketAddr, request: &[u8]) -> std::io::Result<(Vec<u8>, bool)> { require_send(cluster_compat::testing::golden::wire::send_raw(server, request)).await } }
}

fn cluster_compat__testing__kubo() {
    use cluster_compat::testing::kubo as _;
    constant!(cluster_compat::testing::kubo::PEER_ID: &str);
    let _: fn() -> Vec<Rule> = cluster_compat::testing::kubo::header_rules;
}

fn cluster_compat__testing__kubo__FakeKubo() {
    use cluster_compat::testing::kubo::FakeKubo as This;
    { async fn start() -> std::io::Result<This> { require_send(This::start()).await } }
    { async fn start_distinct() -> std::io::Result<This> { require_send(This::start_distinct()).await } }
    { async fn start_unix(path: &Path) -> std::io::Result<This> { require_send(This::start_unix(path)).await } }
    { async fn stop(this: This) { require_send(This::stop(this)).await } }
    { async fn go_offline(this: &mut This) { require_send(This::go_offline(this)).await } }
    { async fn go_online(this: &mut This) -> std::io::Result<()> { require_send(This::go_online(this)).await } }
    let _: for<'this> fn(&'this This) -> &'this str = This::multiaddr;
    let _: fn(&This) -> String = This::authority;
    let _: fn(&This, Vec<Rule>) = This::set_rules;
    let _: fn(&This, Vec<Rule>) = This::set_recorded_rules;
    let _: fn(&This, &str, &'static str) = This::set_pinned;
    let _: fn(&This, &str) = This::set_unpinned;
    let _: fn(&This, &str) -> bool = This::is_pinned;
    let _: fn(&This) -> BTreeMap<String, &'static str> = This::pins;
    let _: fn(&This) -> BTreeMap<String, Vec<u8>> = This::blocks;
    let _: fn(&This, &str, &str) = This::set_path;
    let _: fn(&This, u64, u64) = This::set_repo;
    let _: fn(&This) -> Vec<cluster_compat::testing::kubo::Seen> = This::requests;
    let _: fn(&This, &str) -> Vec<String> = This::saw;
    let _: fn(&This, &str) -> usize = This::n_requests;
    { async fn wait_for(this: &This, text: &str, n: usize) -> Vec<String> { require_send(This::wait_for(this, text, n)).await } }
    { fn faults<'this>(this: &'this This) -> impl DerefMut<Target = cluster_compat::testing::kubo::Faults> + 'this { This::faults(this) } }
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__kubo__Faults() {
    use cluster_compat::testing::kubo::Faults as This;
    some_fields!(This, This { stalled: BTreeSet<String>, failing: BTreeMap<String, String>, list_error: Option<String>, list_stalls_after: Option<usize>, damaged: Option<BTreeSet<String>>, cluster_statuses: Option<BTreeMap<String, (&'static str, &'static str)>>, aborted: Vec<String>, n_running: BTreeMap<String, (usize, usize)> });
    let _: fn(&mut This) = This::release;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__testing__kubo__Part() {
    use cluster_compat::testing::kubo::Part as This;
    variants!(This: This::Bytes { .. } | This::Pause { .. } | This::Hang);
    let _: fn(Vec<u8>) -> This = This::Bytes;
    let _: fn(std::time::Duration) -> This = This::Pause;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__kubo__Rule() {
    use cluster_compat::testing::kubo::Rule as This;
    let _: fn(&str, Vec<cluster_compat::testing::kubo::Part>) -> This = This::new;
    let _: fn(&str, &str, &str) -> This = This::reply;
    let _: fn(&str, &[&str], Option<&str>) -> This = This::stream;
    let _: fn(&Value) -> Option<This> = This::recorded;
    let _: fn(&This) -> Vec<u8> = This::bytes;
    let _: fn(This, usize) -> This = This::times;
    let _: fn(&Value) -> Option<This> = This::from_json;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__kubo__Seen() {
    use cluster_compat::testing::kubo::Seen as This;
    all_fields!(This, This { line: String, head: String, body: Vec<u8> });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__testing__samples() {
    use cluster_compat::testing::samples as _;
    let _: fn(u8) -> PeerId = cluster_compat::testing::samples::peer;
    let _: fn(i64, i64, &[PeerId]) -> Pin = cluster_compat::testing::samples::pin;
}

fn cluster_compat__testing__served() {
    use cluster_compat::testing::served as _;
    constant!(cluster_compat::testing::served::LIMIT: std::time::Duration);
    { async fn listen() -> (Listener, SocketAddr) { require_send(cluster_compat::testing::served::listen()).await } }
}

fn cluster_compat__testing__served__Served() {
    use cluster_compat::testing::served::Served as This;
    some_fields!(This, This { addr: SocketAddr, fake: cluster_compat::testing::cluster::FakeCluster });
    { async fn rest(config: &HttpApi) -> This { require_send(This::rest(config)).await } }
    { async fn pinsvc(config: &HttpApi) -> This { require_send(This::pinsvc(config)).await } }
    { async fn proxy(config: &Proxy) -> This { require_send(This::proxy(config)).await } }
    { async fn exchange(this: &This, step: &Step) -> Answer { require_send(This::exchange(this, step)).await } }
    { async fn client(this: &This) -> RestClient { require_send(This::client(this)).await } }
    implements!(This: Send + Sync + Unpin);
}

fn cluster_compat__testing__wait() {
    use cluster_compat::testing::wait as _;
    constant!(cluster_compat::testing::wait::LIMIT: std::time::Duration);
    { async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) -> Result<(), String> { cluster_compat::testing::wait::eventually(what, holds).await } }
    { async fn eventually_within(limit: std::time::Duration, what: &str, holds: impl AsyncFnMut() -> bool) -> Result<(), String> { cluster_compat::testing::wait::eventually_within(limit, what, holds).await } }
    { async fn within<T>(what: &str, future: impl Future<Output = T>) -> T { cluster_compat::testing::wait::within::<T>(what, future).await } }
    { fn within<T>(what: &str, future: impl Send + Sync + Future<Output = T>) where T: Send + Sync { require_send(cluster_compat::testing::wait::within::<T>(what, future)); } }
}

fn cluster_compat__text() {
    use cluster_compat::text as _;
    let _: fn(Vec<u8>, &str) -> String = cluster_compat::text::decode;
    let _: fn(&str, fn(char) -> bool) -> Cow<'_, str> = cluster_compat::text::escaped;
    let _: fn(char) -> bool = cluster_compat::text::is_control;
    let _: fn(&str) -> Cow<'_, str> = cluster_compat::text::multiline;
    let _: fn(&str) -> Cow<'_, str> = cluster_compat::text::one_line;
    let _: fn(Vec<u8>) -> Vec<u8> = cluster_compat::text::to_utf8;
}

fn cluster_compat__text__Utf8Reader() {
    use cluster_compat::text::Utf8Reader as This;
    { fn new<R: Read>(reader: R) -> This<R> { <This<R>>::new(reader) } }
    implements!([R: Debug] This<R>: Debug);
    implements!([R: Read] This<R>: Read);
    implements!([R] where [R: Send] This<R>: Send);
    implements!([R] where [R: Sync] This<R>: Sync);
    implements!([R] where [R: Unpin] This<R>: Unpin);
}

fn cluster_compat__types() {
    use cluster_compat::types as _;
    constant!(cluster_compat::types::CLAIM_PREFIX: &str);
    constant!(cluster_compat::types::DEFAULT_KEEP: u32);
    constant!(cluster_compat::types::DEFAULT_LINK_LIFETIME: Duration);
    constant!(cluster_compat::types::DEFAULT_SHARD_SIZE: u64);
    constant!(cluster_compat::types::LINK_PREFIX: &str);
    constant!(cluster_compat::types::LONG_GONE_AFTER: std::time::Duration);
    constant!(cluster_compat::types::MAX_BLOCKS_PER_REQUEST: usize);
    constant!(cluster_compat::types::MAX_COUNTED_PINS: usize);
    constant!(cluster_compat::types::MAX_FILE_NAMES: usize);
    constant!(cluster_compat::types::MAX_FILE_NAME_BYTES: usize);
    constant!(cluster_compat::types::MAX_FURTHER_ORIGINS: usize);
    constant!(cluster_compat::types::MAX_HEALTH_EXAMPLES: usize);
    constant!(cluster_compat::types::MAX_ID_BYTES: usize);
    constant!(cluster_compat::types::MAX_KEEP: u32);
    constant!(cluster_compat::types::MAX_PAGE_EXCESS_BYTES: usize);
    constant!(cluster_compat::types::MAX_PAGE_PINS: usize);
    constant!(cluster_compat::types::NOT_UTF8: &str);
    constant!(cluster_compat::types::OWN_SCOPE: &str);
    constant!(cluster_compat::types::REVIEW_EXPIRY: &str);
    constant!(cluster_compat::types::REVIEW_KEY: &str);
    constant!(cluster_compat::types::REVIEW_SUCCESSOR: &str);
    constant!(cluster_compat::types::TOKEN_PREFIX: &str);
    constant!(cluster_compat::types::USUAL_PIN_BYTES: usize);
    { fn check_id_length(text: impl AsRef<[u8]>) -> Result<(), String> { cluster_compat::types::check_id_length(text) } }
    let _: fn(&[String]) -> Result<(), String> = cluster_compat::types::check_publishable_names;
    let _: fn(&str) -> Result<(), String> = cluster_compat::types::check_published_name;
    let _: fn(&str) -> Result<(), String> = cluster_compat::types::check_token_name;
    let _: fn(&Cid, &str) -> bool = cluster_compat::types::cid_begins;
    let _: fn(&Cid) -> cluster_compat::types::Text = cluster_compat::types::cid_text;
    let _: fn(&str) -> Cow<'_, str> = cluster_compat::types::excerpt;
    let _: fn(&Pin) -> bool = cluster_compat::types::expires;
    let _: fn(&[Claim], Vec<PeerId>, PinMode) -> Claim = cluster_compat::types::handover_claim;
    { const fn is_cut(sorted: &[u8]) -> bool { cluster_compat::types::is_cut(sorted) } }
    let _: fn(&str) -> bool = cluster_compat::types::is_link_path;
    let _: fn(&str) -> bool = cluster_compat::types::is_mark;
    let _: fn(&str, &str) -> bool = cluster_compat::types::is_reserved;
    let _: fn((i64, i64), (i64, i64)) -> (i64, i64) = cluster_compat::types::larger_factors;
    let _: fn(Time, Time) -> Time = cluster_compat::types::later_expiry;
    let _: fn(&[u8]) -> String = cluster_compat::types::link_segment;
    let _: fn(&Cid) -> usize = cluster_compat::types::max_block_bytes;
    let _: fn(&str) -> String = cluster_compat::types::mfs_pin_name;
    let _: fn(&Multiaddr) -> Option<PeerId> = cluster_compat::types::multiaddr_peer;
    let _: fn(&Multiaddr) -> String = cluster_compat::types::multiaddr_text;
    let _: fn(&str) -> Result<Cid, String> = cluster_compat::types::parse_cid;
    let _: fn(&[u8]) -> Result<Cid, String> = cluster_compat::types::parse_cid_bytes;
    let _: fn(&str) -> Result<ContentPath, String> = cluster_compat::types::parse_content_path;
    let _: fn(&str) -> Result<Option<Duration>, String> = cluster_compat::types::parse_lifetime;
    let _: fn(&str) -> Result<Multiaddr, String> = cluster_compat::types::parse_multiaddr;
    let _: fn(&str) -> Result<PeerId, String> = cluster_compat::types::parse_peer_id;
    let _: fn(&str) -> Option<Duration> = cluster_compat::types::parse_span;
    let _: fn(&[Claim]) -> Vec<PeerId> = cluster_compat::types::peers_of;
    let _: fn(Vec<u8>, &Cid) -> Vec<u8> = cluster_compat::types::place;
    let _: fn(&str) -> Vec<u8> = cluster_compat::types::sorted_text;
    let _: fn(Time) -> [u8; 5] = cluster_compat::types::sorted_time;
    let _: fn(&str) -> Option<&str> = cluster_compat::types::token_id_of;
    same!(cluster_compat::types::Cid, Cid);
    same!(cluster_compat::types::Multiaddr, Multiaddr);
    same!(cluster_compat::types::PeerId, PeerId);
}

fn cluster_compat__types__About() {
    use cluster_compat::types::About as This;
    all_fields!(This, This { peername: String, read_only: bool, gateways: Vec<String> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Activity() {
    use cluster_compat::types::Activity as This;
    all_fields!(This, This { peer: PeerId, peername: String, error: String, fetching: Vec<cluster_compat::types::FetchedPin>, waiting: cluster_compat::types::Waiting, next_retry: Option<Time> });
    let _: fn(PeerId, String, String) -> This = This::silent;
    implements!(This: Clone + Debug + DeserializeOwned + Document + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__AddParams() {
    use cluster_compat::types::AddParams as This;
    all_fields!(This, This { options: PinOptions, local: bool, recursive: bool, hidden: bool, wrap_with_directory: bool, shard: bool, stream_channels: bool, no_pin: bool, format: cluster_compat::types::Format, layout: cluster_compat::types::Layout, chunker: String, raw_leaves: bool, progress: bool, cid_version: i64, hash: String, no_copy: bool });
    let _: fn(&Query) -> Result<This, String> = This::from_query;
    let _: fn(&This) -> Query = This::to_query;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__types__AddedOutput() {
    use cluster_compat::types::AddedOutput as This;
    all_fields!(This, This { name: String, cid: Option<Cid>, bytes: u64, size: u64, allocations: Vec<PeerId> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Document + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Alert() {
    use cluster_compat::types::Alert as This;
    all_fields!(This, This { metric: Metric, triggered_at: Time });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ArchiveState() {
    use cluster_compat::types::ArchiveState as This;
    some_fields!(This, This { runs: BTreeSet<String>, archived_at: Option<Time>, state_created_at: Option<Time>, cluster_created_at: Option<Time>, members: Vec<String>, never_stored: Vec<Cid>, settings: ClusterSettings });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__AuditPeer() {
    use cluster_compat::types::AuditPeer as This;
    all_fields!(This, This { peer: PeerId, peername: String, status: TrackerStatus, error: String, missing_since: Option<Time>, retained: Option<Box<Retention>> });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__AuditRow() {
    use cluster_compat::types::AuditRow as This;
    all_fields!(This, This { cid: Cid, name: String, min: u64, max: u64, held: u64, missing: u64, surplus: u64, peers: Vec<AuditPeer>, shared_zone: bool });
    let _: fn(&Pin, &GlobalPinInfo, &[MissingPeer], Time) -> This = This::compose;
    { fn combine<'a>(this: &mut This, shards: impl Iterator<Item = &'a This>) { This::combine(this, shards) } }
    let _: fn(&This) -> bool = This::is_sound;
    implements!(This: Clone + Debug + DeserializeOwned + Document + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Bandwidth() {
    use cluster_compat::types::Bandwidth as This;
    all_fields!(This, This { total_in: i64, total_out: i64, rate_in: f64, rate_out: f64 });
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Bandwidths() {
    use cluster_compat::types::Bandwidths as This;
    same!(This, BTreeMap<String, cluster_compat::types::Bandwidth>);
}

fn cluster_compat__types__Block() {
    use cluster_compat::types::Block as This;
    all_fields!(This, This { cid: Cid, data: Bytes, is_spare: bool });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Capacity() {
    use cluster_compat::types::Capacity as This;
    all_fields!(This, This { peers: u64, replicas: u64, raw_total_bytes: u64, raw_free_bytes: u64, usable_total_bytes: u64, usable_free_bytes: u64 });
    let _: fn(&[(u64, u64)], u64) -> This = This::new;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Choice() {
    use cluster_compat::types::Choice as This;
    all_fields!(This, This { at: Time, by: PeerId, preferred: Vec<PeerId>, metrics: Vec<Metric> });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Claim() {
    use cluster_compat::types::Claim as This;
    some_fields!(This, This { party: Party, options: PinOptions, peername: String, supersedes: Vec<Party>, peers: Vec<PeerId>, since: Option<Time>, renewed_at: Option<Time>, is_guest: bool, has_uploaded: bool, file_names: Vec<String> });
    { const fn new(party: Party, options: PinOptions) -> This { This::new(party, options) } }
    { const fn factors(this: &This) -> (i64, i64) { This::factors(this) } }
    let _: fn(&This, Time) -> bool = This::is_expired_at;
    { const fn give_up(this: &mut This) { This::give_up(this) } }
    { const fn is_given_up(this: &This) -> bool { This::is_given_up(this) } }
    let _: fn(&This, &Party) -> bool = This::is_released_by;
    let _: fn(&This, &This) -> bool = This::is_same;
    let _: fn(&This) -> usize = This::encoded_len;
    let _: fn(&This) -> usize = This::max_replicas;
    let _: fn(&This) -> bool = This::is_direct;
    let _: fn(&This) -> String = This::describe;
    implements!(This: Clone + Debug + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ClusterSettings() {
    use cluster_compat::types::ClusterSettings as This;
    some_fields!(This, This { private: Option<bool>, tokens: BTreeSet<String>, host_names: BTreeSet<String>, access_rules: BTreeSet<String>, ipns_keys: BTreeSet<String>, partial: bool });
    let _: for<'this> fn(&'this mut This) -> [(&'static str, &'this mut BTreeSet<String>); 4] = This::lists;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ConnectGraph() {
    use cluster_compat::types::ConnectGraph as This;
    all_fields!(This, This { cluster_id: PeerId, id_to_peername: BTreeMap<String, String>, ipfs_links: BTreeMap<String, Vec<PeerId>>, cluster_links: BTreeMap<String, Vec<PeerId>>, cluster_trust_links: BTreeMap<String, bool>, cluster_to_ipfs: BTreeMap<String, PeerId> });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ContentEntry() {
    use cluster_compat::types::ContentEntry as This;
    all_fields!(This, This { name: String, segment: String, cid: Cid, kind: FileKind, size: u64, target: Option<String>, mode: Option<u32>, mtime: Option<i64> });
    let _: fn(&[u8], Cid, FileKind, u64) -> This = This::new;
    let _: fn(&This) -> Vec<u8> = This::name_bytes;
    let _: fn(&This) -> Option<Vec<u8>> = This::target_bytes;
    let _: fn(&This) -> Result<(), String> = This::require_file;
    implements!(This: Clone + Debug + DeserializeOwned + Document + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ContentFormat() {
    use cluster_compat::types::ContentFormat as This;
    variants!(This: This::File { .. } | This::Tar { .. } | This::Car | This::Blocks { .. } | This::Raw);
    all_fields!(This, This::File { offset: u64, length: Option<u64> });
    all_fields!(This, This::Tar { name: Vec<u8> });
    let _: fn(Vec<Cid>) -> This = This::Blocks;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__ContentPath() {
    use cluster_compat::types::ContentPath as This;
    all_fields!(This, This { root: Cid, segments: Vec<Vec<u8>> });
    let _: fn(Cid, &[u8]) -> This = This::below;
    let _: fn(&This, &[u8]) -> This = This::join;
    let _: fn(&This) -> Vec<u8> = This::name;
    implements!(This: Clone + Debug + Display + Eq + From<CidGeneric<64>> + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__ContentState() {
    use cluster_compat::types::ContentState as This;
    variants!(This: This::Present | This::Missing | This::Unknown | _);
    implements!(This: Clone + Copy + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__CreatedLink() {
    use cluster_compat::types::CreatedLink as This;
    some_fields!(This, This { link: String, token: String, details: Token, warning: String });
    { const fn new(link: String, token: String, details: Token, warning: String) -> This { This::new(link, token, details, warning) } }
    implements!(This: Clone + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__CreatedToken() {
    use cluster_compat::types::CreatedToken as This;
    all_fields!(This, This { token: String, details: Token, warning: String });
    implements!(This: Clone + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__DirectoryLimits() {
    use cluster_compat::types::DirectoryLimits as This;
    some_fields!(This, This { max_links: Option<usize>, hamt_fanout: usize, hamt_threshold: u64, size_estimation: cluster_compat::types::SizeEstimation });
    let _: fn(i64) -> Result<usize, String> = This::check_fanout;
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Document() {
    use cluster_compat::types::Document as This;
    implements!([T: This] T: Serialize);
    impl<T> This for Minimal<T> where Self: Serialize {
    }
    impl<T> This for Complete<T> where Self: Serialize {
        fn write_json(&self, _: &mut Vec<u8>) { any() }
    }
    implements!(u32: This);
}

fn cluster_compat__types__Drain() {
    use cluster_compat::types::Drain as This;
    all_fields!(This, This { id: PeerId, peername: String, to: Option<PeerId>, moved_by: PeerId, since: Time, left: Option<u64>, stuck: u64, everywhere: u64, reason: String });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Event() {
    use cluster_compat::types::Event as This;
    all_fields!(This, This { id: u64, kind: EventKind, at: Time, cid: Option<Cid>, name: String, peer: Option<PeerId>, peername: String, status: Option<TrackerStatus>, error: String, allocations: Option<Vec<PeerId>>, before: Option<Vec<PeerId>>, metric: String, token: String });
    let _: fn(EventKind) -> This = This::new;
    let _: fn(EventKind, u64) -> This = This::mark;
    let _: fn(&Pin) -> This = This::pinned;
    let _: fn(Cid) -> This = This::unpinned;
    let _: fn(Cid, Vec<PeerId>, Vec<PeerId>) -> This = This::reallocated;
    let _: fn(&Pin, TrackerStatus, &str) -> This = This::state;
    let _: fn(&Metric) -> This = This::alert;
    let _: fn(&str, &str) -> This = This::write;
    let _: fn(This, PeerId, &str) -> This = This::of;
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__EventBatch() {
    use cluster_compat::types::EventBatch as This;
    let _: fn(Vec<Event>) -> This = This::new;
    let _: fn(Bytes) -> Result<This, serde_json::Error> = This::from_lines;
    let _: for<'this> fn(&'this This) -> &'this [Event] = This::events;
    let _: for<'this> fn(&'this This) -> &'this Bytes = This::lines;
    let _: fn(&This) -> Option<u64> = This::last_id;
    let _: fn(&This, EventForm, &EventFilter, u64) -> Bytes = This::encode;
    let _: fn(&This, EventForm) -> Bytes = This::whole;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_compat__types__EventFilter() {
    use cluster_compat::types::EventFilter as This;
    all_fields!(This, This { kinds: Vec<EventKind>, cids: Vec<Cid>, peers: Vec<PeerId> });
    let _: fn(&str, &str, &str) -> Result<This, String> = This::parse;
    let _: fn(&This) -> bool = This::is_empty;
    let _: fn(&This, &Event) -> bool = This::matches;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__EventForm() {
    use cluster_compat::types::EventForm as This;
    variants!(This: This::Lines | This::Sse);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__EventKind() {
    use cluster_compat::types::EventKind as This;
    variants!(This: This::Alive | This::Started | This::Missed | This::Pinned | This::Unpinned | This::Reallocated | This::State | This::Error | This::PeerUp | This::PeerDown | This::Alert | This::Write | This::Unknown | _);
    let _: fn(This) -> &'static str = This::name;
    { fn names() -> impl Iterator<Item = &'static str> { This::names() } }
    let _: fn(This) -> bool = This::is_about_events;
    implements!(This: Clone + Copy + Debug + DeserializeOwned + Display + Eq + Hash + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FetchPercentage() {
    use cluster_compat::types::FetchPercentage as This;
    all_fields!(This, This { peer: PeerId, blocks: u64, bytes: Option<u64>, total_bytes: Option<u64>, percent: Option<u8> });
    let _: fn(PeerId, u64, Option<u64>, Option<u64>) -> This = This::new;
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FetchedPin() {
    use cluster_compat::types::FetchedPin as This;
    all_fields!(This, This { cid: Cid, name: String, since: Time, attempt: u64, blocks: u64, blocks_per_second: f64 });
    implements!(This: Clone + Debug + DeserializeOwned + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Fetching() {
    use cluster_compat::types::Fetching as This;
    all_fields!(This, This { peer: PeerId, blocks: u64 });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FileInfo() {
    use cluster_compat::types::FileInfo as This;
    all_fields!(This, This { name: String, other_names: Vec<String>, kind: Option<FileKind>, size: Option<u64>, dag_size: Option<u64> });
    { fn names<'this>(this: &'this This) -> impl Iterator<Item = &'this str> { This::names(this) } }
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FileKind() {
    use cluster_compat::types::FileKind as This;
    variants!(This: This::File | This::Directory | This::Symlink | This::Unknown | This::Other);
    constant!(This::ALL: [This; 4]);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    let _: fn(&str) -> Result<This, String> = This::parse;
    implements!(This: Clone + Copy + Debug + DeserializeOwned + Display + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FileMetadata() {
    use cluster_compat::types::FileMetadata as This;
    all_fields!(This, This { mode: u32, mtime: Option<(i64, u32)> });
    let _: fn(This) -> bool = This::is_empty;
    let _: fn(This) -> u32 = This::permissions;
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__FilePin() {
    use cluster_compat::types::FilePin as This;
    all_fields!(This, This { pin: Pin, file: FileInfo });
    let _: for<'this> fn(&'this This) -> &'this str = This::label;
    implements!(This: Clone + Debug + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FileQuery() {
    use cluster_compat::types::FileQuery as This;
    all_fields!(This, This { pins: PinQuery, file_name: String, kind: Option<FileKind>, min_size: Option<u64>, max_size: Option<u64>, sort: Option<cluster_compat::types::FileSort> });
    let _: fn(&Query) -> Result<This, String> = This::from_query;
    let _: fn(&This) -> Query = This::to_query;
    { const fn has_file_conditions(this: &This) -> bool { This::has_file_conditions(this) } }
    let _: fn(&This, &Pin, &FileInfo) -> bool = This::matches;
    implements!(This: Clone + Debug + Default + Eq + From<PinQuery> + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__FileSort() {
    use cluster_compat::types::FileSort as This;
    variants!(This: This::Size | This::Kind | This::FileName);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__FollowState() {
    use cluster_compat::types::FollowState as This;
    variants!(This: This::Checking | This::UpToDate | This::Pending | This::Differs | This::Refused | This::Failed | _);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__FollowStatus() {
    use cluster_compat::types::FollowStatus as This;
    some_fields!(This, This { source: String, checked_at: Option<Time>, state: cluster_compat::types::FollowState, detail: String });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Format() {
    use cluster_compat::types::Format as This;
    variants!(This: This::UnixFs | This::Car);
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__GcReport() {
    use cluster_compat::types::GcReport as This;
    some_fields!(This, This { peer_map: BTreeMap<String, RepoGc>, kept: BTreeMap<String, cluster_compat::types::KeptBlocks> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + From<GlobalRepoGc> + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__GlobalPinInfo() {
    use cluster_compat::types::GlobalPinInfo as This;
    all_fields!(This, This { cid: Option<Cid>, name: String, allocations: Option<Vec<PeerId>>, origins: Option<Vec<Multiaddr>>, created: Time, metadata: Option<BTreeMap<String, String>>, peer_map: cluster_compat::types::PeerMap });
    let _: fn(&This, &str, &str) -> bool = This::agree;
    let _: fn(&mut This, PinInfo) = This::add;
    let _: fn(&mut This, &PeerId, PinInfoShort) = This::add_view;
    let _: fn(&This, TrackerStatus) -> bool = This::matches;
    let _: fn(&This) -> usize = This::excess_bytes;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__GlobalRepoGc() {
    use cluster_compat::types::GlobalRepoGc as This;
    all_fields!(This, This { peer_map: BTreeMap<String, RepoGc> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + From<GcReport> + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Headline() {
    use cluster_compat::types::Headline as This;
    some_fields!(This, This { kind: ProblemKind, severity: Severity, text: String, advice: String, peers: Vec<String>, examples: Vec<Cid>, command: String, details: Vec<String> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__HealthPeer() {
    use cluster_compat::types::HealthPeer as This;
    all_fields!(This, This { id: PeerId, name: String, online: bool, daemon_up: Option<bool>, drained: bool, build: Option<String>, pins: Option<u64>, used_bytes: Option<u64>, total_bytes: Option<u64> });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__HealthProblem() {
    use cluster_compat::types::HealthProblem as This;
    all_fields!(This, This { kind: ProblemKind, severity: Severity, message: String, peer: Option<PeerId>, peer_name: Option<String>, pins: Option<u64>, examples: Vec<Cid>, command: String });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__HealthReport() {
    use cluster_compat::types::HealthReport as This;
    some_fields!(This, This { health: HealthSummary, headlines: Vec<Headline>, archived_at: Option<Time> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__HealthState() {
    use cluster_compat::types::HealthState as This;
    variants!(This: This::Healthy | This::Degraded | This::DataUnavailable | This::Unknown);
    constant!(This::ALL: [This; 4]);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + Hash + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__HealthSummary() {
    use cluster_compat::types::HealthSummary as This;
    all_fields!(This, This { state: cluster_compat::types::HealthState, problems: Vec<cluster_compat::types::HealthProblem>, peers: Vec<HealthPeer>, pins: Option<u64>, used_bytes: Option<u64>, total_bytes: Option<u64>, complete: bool, notes: Vec<String>, checked_at: Time });
    let _: fn(&This) -> Vec<Headline> = This::headlines;
    let _: fn(&This, ProblemKind) -> u64 = This::n_pins_with;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Id() {
    use cluster_compat::types::Id as This;
    all_fields!(This, This { id: Option<PeerId>, addresses: Option<Vec<Multiaddr>>, cluster_peers: Option<Vec<PeerId>>, cluster_peers_addresses: Option<Vec<Multiaddr>>, version: String, commit: String, rpc_protocol_version: String, error: String, ipfs: IpfsId, peername: String });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ImportEvent() {
    use cluster_compat::types::ImportEvent as This;
    some_fields!(This, This { output: AddedOutput, subject: Imported, is_root: bool, root_metadata: FileMetadata, warning: Option<&'static str> });
    let _: fn(AddedOutput, Imported, bool) -> This = This::new;
    let _: fn(AddedOutput, bool) -> This = This::of_add;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__ImportOptions() {
    use cluster_compat::types::ImportOptions as This;
    some_fields!(This, This { inline_limit: Option<usize>, max_file_links: usize, directories: DirectoryLimits, root_directory: Option<DirectoryLimits>, empty_dirs: bool, preserve_mode: bool, preserve_mtime: bool, metadata: FileMetadata, only_hash: bool, full_progress_paths: bool, unique_names: bool });
    let _: fn(&This, FileMetadata) -> FileMetadata = This::stored_metadata;
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Imported() {
    use cluster_compat::types::Imported as This;
    variants!(This: This::File | This::Directory | This::Other | _);
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__ImportedPin() {
    use cluster_compat::types::ImportedPin as This;
    let _: fn(Pin) -> This = This;
    implements!(This: Debug + DeserializeOwned + Send + Sync + Unpin);
}

fn cluster_compat__types__IpfsId() {
    use cluster_compat::types::IpfsId as This;
    all_fields!(This, This { id: Option<PeerId>, addresses: Option<Vec<Multiaddr>>, error: String });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__IpfsRepoStat() {
    use cluster_compat::types::IpfsRepoStat as This;
    all_fields!(This, This { repo_size: u64, storage_max: u64 });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__IpnsStatus() {
    use cluster_compat::types::IpnsStatus as This;
    some_fields!(This, This { key: String, name: String, cid: Option<Cid>, error: String });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__KeptBlocks() {
    use cluster_compat::types::KeptBlocks as This;
    some_fields!(This, This { pins: u64, blocks: u64, bytes: u64 });
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Layout() {
    use cluster_compat::types::Layout as This;
    variants!(This: This::Balanced | This::Trickle);
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__LinkRequest() {
    use cluster_compat::types::LinkRequest as This;
    some_fields!(This, This { path: ContentPath, file_name: String, token_name: String, expire_in: Duration, address: String, reached_at: String });
    { const fn new(path: ContentPath) -> This { This::new(path) } }
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__ListedToken() {
    use cluster_compat::types::ListedToken as This;
    some_fields!(This, This { details: Token, created_by: String, publish: Vec<String>, own: bool, share: String });
    let _: fn(Token, String) -> This = This::new;
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Maintenance() {
    use cluster_compat::types::Maintenance as This;
    all_fields!(This, This { id: PeerId, peername: String, on: bool, since: Time });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Metric() {
    use cluster_compat::types::Metric as This;
    all_fields!(This, This { name: String, peer: Option<PeerId>, value: String, expire: i64, valid: bool, weight: i64, partitionable: bool, received_at: i64 });
    let _: fn(&mut This, Time, Duration) = This::set_ttl;
    let _: fn(&This, Time) -> bool = This::is_expired_at;
    let _: fn(&This, Time) -> bool = This::is_discarded_at;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__MissingPeer() {
    use cluster_compat::types::MissingPeer as This;
    all_fields!(This, This { id: PeerId, peername: String, missing_since: Time });
    let _: fn(&This) -> bool = This::is_long_gone;
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__MoveProgress() {
    use cluster_compat::types::MoveProgress as This;
    all_fields!(This, This { peer: PeerId, peername: String, left: u64, done: u64, failed: u64, cancelled: u64, reason: String, moves: Vec<PinMove> });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__NameMatch() {
    use cluster_compat::types::NameMatch as This;
    variants!(This: This::Exact | This::Iexact | This::Partial | This::Ipartial | This::Prefix | This::Iprefix);
    let _: fn(This, &str, &str) -> bool = This::holds;
    { const fn is_partial(this: This) -> bool { This::is_partial(this) } }
    { const fn is_prefix(this: This) -> bool { This::is_prefix(this) } }
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__NameVersion() {
    use cluster_compat::types::NameVersion as This;
    some_fields!(This, This { name: String, version: u64, id: String, cid: Cid, state: cluster_compat::types::VersionState, published_at: Time, stamp: u64, replication_factor_min: i64, replication_factor_max: i64, claims: Vec<VersionClaim> });
    let _: fn(VersionClaim, Cid, (i64, i64)) -> This = This::new;
    let _: fn(&This, &This) -> bool = This::is_same;
    let _: for<'this> fn(&'this This) -> Option<&'this VersionClaim> = This::awaited;
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Omissions() {
    use cluster_compat::types::Omissions as This;
    some_fields!(This, This { n_offline: usize, offline: Vec<String>, pinset: PinsetState });
    let _: fn(&[String], PinsetState) -> This = This::new;
    let _: fn(&This) -> bool = This::is_empty;
    let _: fn(&mut This, This) = This::merge;
    let _: fn(&This) -> String = This::offline_names;
    let _: fn(&This) -> String = This::to_header;
    let _: fn(&HeaderMap) -> This = This::from_headers;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Orphan() {
    use cluster_compat::types::Orphan as This;
    all_fields!(This, This { cid: Option<Cid>, name: String, peer: PeerId, peername: String, from_cluster: bool, error: String });
    implements!(This: Clone + Debug + DeserializeOwned + Document + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Overruled() {
    use cluster_compat::types::Overruled as This;
    some_fields!(This, This { option: &'static str, party: Party, message: String });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Owner() {
    use cluster_compat::types::Owner as This;
    variants!(This: This::User | This::UpperCluster { .. } | This::Mfs { .. } | _);
    let _: fn(PeerId) -> This = This::UpperCluster;
    all_fields!(This, This::Mfs { daemon: PeerId, incarnation: u32, peername: String });
    let _: fn(&This) -> (String, String) = This::entry;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Page() {
    use cluster_compat::types::Page as This;
    fn shape<T>(_: &This<T>) {
        all_fields!(This<T>, This { items: Vec<T>, next: Option<String> });
    }
    implements!([T: Clone] This<T>: Clone);
    implements!([T: Eq] This<T>: Eq);
    implements!([T: PartialEq] This<T>: PartialEq);
    implements!([T: Debug] This<T>: Debug);
    implements!([T] where [T: Send] This<T>: Send);
    implements!([T] where [T: Sync] This<T>: Sync);
    implements!([T] where [T: Unpin] This<T>: Unpin);
}

fn cluster_compat__types__Party() {
    use cluster_compat::types::Party as This;
    let _: fn() -> This = This::users;
    let _: fn(&Token) -> This = This::of_token;
    let _: fn(&str) -> This = This::secret;
    let _: fn(PeerId) -> This = This::upper_cluster;
    let _: fn(PeerId, u32) -> This = This::mfs;
    let _: fn(PeerId) -> This = This::mfs_link;
    let _: fn(Cid) -> This = This::successor;
    let _: fn() -> This = This::handover;
    let _: fn(&This) -> bool = This::is_handover;
    let _: fn((i64, i64)) -> This = This::sharded_root;
    let _: fn(&This) -> bool = This::is_sharded_root;
    let _: fn(u64) -> This = This::upload;
    let _: fn(&This) -> cluster_compat::types::PartyKind = This::kind;
    { fn internal_key_prefixes() -> impl Iterator<Item = String> { This::internal_key_prefixes() } }
    let _: for<'this> fn(&'this This) -> &'this str = This::id;
    let _: fn(&This) -> Option<Cid> = This::successor_cid;
    let _: fn(&This) -> Option<PeerId> = This::upper_peer;
    let _: fn(&This) -> bool = This::is_restricted;
    let _: fn(&This) -> bool = This::is_client;
    let _: fn(&This) -> bool = This::can_leave;
    let _: fn(&This) -> bool = This::is_internal;
    let _: fn(&This, &This) -> bool = This::is_equivalent;
    implements!(This: Clone + Debug + DeserializeOwned + Display + Eq + From<String> + Hash + Ord + PartialEq + PartialOrd + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PartyKind() {
    use cluster_compat::types::PartyKind as This;
    variants!(This: This::Users | This::Token | This::Secret | This::UpperCluster | This::Mfs | This::MfsLink | This::Successor | This::Upload | This::Other | This::Name | _);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PeerMap() {
    use cluster_compat::types::PeerMap as This;
    let _: for<'this> fn(&'this This, &str) -> Option<&'this PinInfoShort> = This::get;
    let _: fn(&This, &str) -> bool = This::contains_key;
    let _: fn(&mut This, String, PinInfoShort) = This::insert;
    { fn iter<'this>(this: &'this This) -> impl Iterator<Item = (&'this String, &'this PinInfoShort)> { This::iter(this) } }
    { fn values<'this>(this: &'this This) -> impl Iterator<Item = &'this PinInfoShort> { This::values(this) } }
    { fn into_values(this: This) -> impl Iterator<Item = PinInfoShort> { This::into_values(this) } }
    { fn retain(this: &mut This, wanted: impl FnMut(&str, &PinInfoShort) -> bool) { This::retain(this, wanted) } }
    let _: fn(&This) -> usize = This::len;
    let _: fn(&This) -> bool = This::is_empty;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Pin() {
    use cluster_compat::types::Pin as This;
    all_fields!(This, This { options: PinOptions, cid: Cid, pin_type: PinType, allocations: Option<Vec<PeerId>>, max_depth: PinDepth, reference: Option<Cid>, timestamp: Time });
    let _: fn(&This) -> Vec<Claim> = This::claims;
    let _: fn(&mut This, Vec<Claim>) = This::set_claims;
    let _: fn(&This, Vec<Claim>) -> This = This::with_only;
    let _: fn(&This, Claim) -> This = This::as_asked_by;
    let _: fn(&mut This, &This, &Party) = This::outlast_claims;
    let _: fn(&This) -> Option<usize> = This::min_replicas;
    let _: fn(&This) -> bool = This::is_internal;
    let _: fn(&This, Time, (i64, i64)) -> Vec<Overruled> = This::overruled;
    let _: fn(&This, PinMode) -> Option<Overruled> = This::overruled_mode;
    let _: fn(&This) -> bool = This::belongs_to_user;
    let _: fn(&This) -> bool = This::is_only_mfs_root;
    let _: fn(&This) -> usize = This::excess_bytes;
    let _: fn(Cid) -> This = This::new;
    let _: fn(Cid, PinOptions) -> This = This::with_options;
    let _: fn(&This) -> bool = This::is_pin_everywhere;
    let _: fn(&This, &PeerId) -> bool = This::is_remote;
    let _: fn(&This, Time) -> bool = This::is_expired_at;
    let _: fn(&This, Time) -> bool = This::awaits_removal_at;
    let _: fn(&This, &This) -> bool = This::equals;
    let _: fn(&This) -> bool = This::has_versions;
    { fn version_claims(this: &This) -> impl Iterator<Item = VersionClaim> { This::version_claims(this) } }
    let _: fn(&mut This) = This::deactivate_versions;
    implements!(This: Clone + Debug + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PinAtRisk() {
    use cluster_compat::types::PinAtRisk as This;
    all_fields!(This, This { cid: Cid, name: String, min: u64, remaining: u64 });
    let _: fn(&This) -> bool = This::is_tolerable_shortfall;
    implements!(This: Clone + Debug + DeserializeOwned + Document + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PinDepth() {
    use cluster_compat::types::PinDepth as This;
    same!(This, i64);
}

fn cluster_compat__types__PinEdit() {
    use cluster_compat::types::PinEdit as This;
    all_fields!(This, This { name: Option<String>, replication_factor_min: Option<i64>, replication_factor_max: Option<i64>, expire_at: Option<Time>, metadata: BTreeMap<String, Option<String>>, origins: Option<Vec<Multiaddr>> });
    let _: fn(&This) -> (Time, (i64, i64)) = This::requested;
    let _: fn(&Query) -> Result<This, String> = This::from_query;
    let _: fn(&This) -> Query = This::to_query;
    let _: fn(&This) -> bool = This::is_empty;
    let _: fn(&This, &mut PinOptions) = This::apply;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__PinInfo() {
    use cluster_compat::types::PinInfo as This;
    all_fields!(This, This { cid: Cid, name: String, peer: PeerId, allocations: Option<Vec<PeerId>>, origins: Option<Vec<Multiaddr>>, created: Time, metadata: Option<BTreeMap<String, String>>, short: PinInfoShort });
    let _: fn(This) -> GlobalPinInfo = This::into_global;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_compat__types__PinInfoShort() {
    use cluster_compat::types::PinInfoShort as This;
    all_fields!(This, This { peername: String, ipfs_peer_id: Option<PeerId>, ipfs_peer_addresses: Vec<Multiaddr>, status: TrackerStatus, timestamp: Time, error: String, attempt_count: u64, priority_pin: bool, retained: Option<Box<Retention>> });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PinMode() {
    use cluster_compat::types::PinMode as This;
    variants!(This: This::Recursive | This::Direct);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    let _: fn(&str) -> This = This::parse;
    { const fn to_depth(this: This) -> PinDepth { This::to_depth(this) } }
    { const fn from_depth(depth: PinDepth) -> This { This::from_depth(depth) } }
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Eq + Hash + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PinMove() {
    use cluster_compat::types::PinMove as This;
    all_fields!(This, This { cid: Cid, name: String, from: PeerId, to: PeerId, bytes: Option<u64> });
    implements!(This: Clone + Debug + DeserializeOwned + Document + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PinOptions() {
    use cluster_compat::types::PinOptions as This;
    all_fields!(This, This { replication_factor_min: i64, replication_factor_max: i64, name: String, mode: PinMode, shard_size: u64, user_allocations: Option<Vec<PeerId>>, expire_at: Time, metadata: Option<BTreeMap<String, String>>, pin_update: Option<Cid>, origins: Option<Vec<Multiaddr>> });
    { const fn factors(this: &This) -> (i64, i64) { This::factors(this) } }
    { const fn set_factors(this: &mut This, argument_1: (i64, i64)) { This::set_factors(this, argument_1) } }
    let _: fn(&This) -> bool = This::has_marks;
    let _: fn(&Query) -> Result<This, String> = This::from_query;
    let _: fn(&Query) -> bool = This::can_be_stored;
    { const fn check_factors(this: &This) -> Result<(), &'static str> { This::check_factors(this) } }
    let _: fn(&This) -> Result<(), &'static str> = This::check_expiry;
    let _: fn(&This) -> Query = This::to_query;
    let _: fn(&This, &This) -> bool = This::equals;
    { fn owners<'this>(this: &'this This) -> impl Iterator<Item = (&'this str, &'this str)> { This::owners(this) } }
    { fn mfs_owners<'this>(this: &'this This) -> impl Iterator<Item = (&'this str, &'this str)> { This::mfs_owners(this) } }
    let _: fn(&mut This) = This::clear_owners;
    let _: fn(&mut This, &This) = This::inherit;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_compat__types__PinQuery() {
    use cluster_compat::types::PinQuery as This;
    all_fields!(This, This { types: PinTypes, name: String, matching: cluster_compat::types::NameMatch, text: String, metadata: BTreeMap<String, String>, peer: Option<PeerId>, is_everywhere: bool, after: Time, before: Time, sort: Option<PinSort>, is_descending: bool, limit: Option<usize>, cursor: String });
    let _: fn(&Query) -> Result<Option<This>, String> = This::from_query;
    let _: fn(&This) -> Query = This::to_query;
    let _: fn(&This) -> PinSort = This::order;
    let _: fn(&This) -> bool = This::finds_by_value;
    let _: fn(&This, &Pin) -> bool = This::matches;
    let _: fn(&This, &GlobalPinInfo) -> bool = This::matches_info;
    let _: fn(&str, &str) -> bool = This::has_part;
    let _: fn(&This, &[u8]) -> String = This::cursor_at;
    let _: fn(&This) -> Result<Option<Vec<u8>>, String> = This::position;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__PinSort() {
    use cluster_compat::types::PinSort as This;
    variants!(This: This::Cid | This::Name | This::Created | This::Expires);
    let _: fn(This, &Pin) -> Option<Vec<u8>> = This::value;
    let _: fn(This, &Pin) -> Option<Vec<u8>> = This::place;
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__PinType() {
    use cluster_compat::types::PinType as This;
    variants!(This: This::Bad | This::Data | This::Meta | This::ClusterDag | This::Shard);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    { const fn bit(this: This) -> u64 { This::bit(this) } }
    { const fn from_bit(bit: u64) -> This { This::from_bit(bit) } }
    let _: fn(&str) -> This = This::parse;
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + Hash + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PinTypes() {
    use cluster_compat::types::PinTypes as This;
    let _: fn(u64) -> This = This;
    constant!(This::ALL: This);
    { const fn matches(this: This, pin_type: PinType) -> bool { This::matches(this, pin_type) } }
    let _: fn(&str) -> Option<This> = This::parse;
    implements!(This: Clone + Copy + Debug + Default + Display + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__PinsetState() {
    use cluster_compat::types::PinsetState as This;
    variants!(This: This::Known | This::Outdated | This::Incomplete | This::Unknown | _);
    { const fn doubt(this: This) -> Option<&'static str> { This::doubt(this) } }
    implements!(This: Clone + Copy + Debug + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin);
}

fn cluster_compat__types__Privacy() {
    use cluster_compat::types::Privacy as This;
    variants!(This: This::Public | This::Private | This::Unknown | _);
    { fn of_addresses<A: AsRef<str>>(addrs: impl IntoIterator<Item = A>) -> This { This::of_addresses::<A>(addrs) } }
    let _: fn(&This) -> bool = This::is_unknown;
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ProblemKind() {
    use cluster_compat::types::ProblemKind as This;
    variants!(This: This::PinsUnavailable | This::PinsUnderReplicated | This::PinsFailing | This::PinsInOneZone | This::PeerOffline | This::DaemonDown | This::DiskFull | This::QuorumLost | This::RepairPaused | This::ClockSkew | This::DrainRunning | This::RebalanceRunning | This::PinsFetching | This::Other);
    constant!(This::ALL: [This; 13]);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + Hash + Ord + PartialEq + PartialOrd + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__PublishedName() {
    use cluster_compat::types::PublishedName as This;
    some_fields!(This, This { name: String, keep: u32, current: Option<NameVersion>, versions: Vec<NameVersion>, ipns: Option<cluster_compat::types::IpnsStatus>, follows: Option<cluster_compat::types::FollowStatus> });
    let _: fn(&[Pin]) -> Vec<This> = This::from_pins;
    let _: fn(&str) -> This = This::without_versions;
    let _: for<'this> fn(&'this This, &str) -> Result<&'this NameVersion, String> = This::version;
    let _: for<'this> fn(&'this This) -> Option<&'this NameVersion> = This::previous;
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Purpose() {
    use cluster_compat::types::Purpose as This;
    variants!(This: This::Report | This::Release);
    { const fn counts_untrusted(this: This, n_trusted: usize) -> bool { This::counts_untrusted(this, n_trusted) } }
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__RaftHealth() {
    use cluster_compat::types::RaftHealth as This;
    all_fields!(This, This { peer: PeerId, state: String, leader: Option<PeerId>, term: u64, last_index: u64, applied_index: u64, members: Vec<cluster_compat::types::RaftMember> });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__RaftMember() {
    use cluster_compat::types::RaftMember as This;
    all_fields!(This, This { peer: PeerId, peername: String, voter: bool, lag: Option<u64> });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__RemovedPin() {
    use cluster_compat::types::RemovedPin as This;
    some_fields!(This, This { pin: Pin, removed_at: Time, file: Option<FileInfo> });
    { const fn new(pin: Pin, removed_at: Time) -> This { This::new(pin, removed_at) } }
    implements!(This: Clone + Debug + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Replica() {
    use cluster_compat::types::Replica as This;
    variants!(This: This::Confirmed | This::Retained | This::Pending | This::Missing | This::Lost | This::Unallocated | This::Unknown | _);
    let _: fn(&PinInfoShort) -> This = This::of;
    { const fn counts(this: This) -> bool { This::counts(this) } }
    { const fn is_lacking(this: This) -> bool { This::is_lacking(this) } }
    { fn n_needed<N: Ord>(n_allocated: N, min: N, max: N) -> N { This::n_needed::<N>(n_allocated, min, max) } }
    implements!(This: Clone + Copy + Debug + Eq + Hash + Ord + PartialEq + PartialOrd + Send + Sync + Unpin);
}

fn cluster_compat__types__ReplicaCount() {
    use cluster_compat::types::ReplicaCount as This;
    some_fields!(This, This { cid: Cid, confirmed: u64, unobserved: u64, minimum: u64, wanted: u64, lost: bool, lacking: Vec<AuditPeer>, error: String });
    let _: fn(&Pin, Vec<cluster_compat::types::ReplicaReport>, Purpose) -> This = This::of;
    let _: fn(&Pin, &GlobalPinInfo) -> This = This::of_statuses;
    let _: fn(&Pin, String) -> This = This::uncounted;
    let _: fn(&mut This, This) = This::include;
    { const fn has(this: &This, threshold: Threshold) -> bool { This::has(this, threshold) } }
    { const fn n_pinned(this: &This) -> u64 { This::n_pinned(this) } }
    { const fn n_needed(this: &This, threshold: Threshold) -> u64 { This::n_needed(this, threshold) } }
    let _: fn(&This, TrackerStatus) -> bool = This::has_status;
    let _: fn(&This) -> u64 = This::n_trying;
    { const fn is_undecided(this: &This) -> bool { This::is_undecided(this) } }
    let _: fn(&This) -> bool = This::is_unsupported;
    let _: fn(&This) -> String = This::reason;
    let _: fn(&This) -> TrackerStatus = This::verdict;
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__ReplicaReport() {
    use cluster_compat::types::ReplicaReport as This;
    all_fields!(This, This { peer: AuditPeer, replica: Replica, is_trusted: bool });
    { const fn new(peer: PeerId, replica: Replica, status: TrackerStatus, error: String) -> This { This::new(peer, replica, status, error) } }
    let _: fn(PeerId, &GlobalPinInfo) -> Option<This> = This::listed;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__RepoGc() {
    use cluster_compat::types::RepoGc as This;
    all_fields!(This, This { peer: PeerId, peername: String, keys: Option<Vec<RepoGcKey>>, error: String });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__RepoGcKey() {
    use cluster_compat::types::RepoGcKey as This;
    all_fields!(This, This { key: Option<Cid>, error: String });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__RestoredPin() {
    use cluster_compat::types::RestoredPin as This;
    some_fields!(This, This { pin: Pin, content: ContentState, was_expired: bool, error: String });
    { const fn new(pin: Pin, content: ContentState, was_expired: bool) -> This { This::new(pin, content, was_expired) } }
    { const fn failed(pin: Pin, error: String) -> This { This::failed(pin, error) } }
    implements!(This: Clone + Debug + DeserializeOwned + Document + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Retention() {
    use cluster_compat::types::Retention as This;
    all_fields!(This, This { needed: u64, confirmed: u64, waiting_for: Vec<PeerId> });
    { fn describe(this: &This, name_of: impl Fn(&PeerId) -> String) -> String { This::describe(this, name_of) } }
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Revocation() {
    use cluster_compat::types::Revocation as This;
    all_fields!(This, This { revoked: Vec<Token>, warning: String });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Scope() {
    use cluster_compat::types::Scope as This;
    variants!(This: This::Read | This::Add | This::Write | This::Admin);
    constant!(This::ALL: [This; 4]);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    let _: fn(&str) -> Result<This, String> = This::parse;
    implements!(This: Clone + Copy + Debug + DeserializeOwned + Display + Eq + Ord + PartialEq + PartialOrd + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Severity() {
    use cluster_compat::types::Severity as This;
    variants!(This: This::Critical | This::Warning | This::Info);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + Hash + Ord + PartialEq + PartialOrd + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Shortlist() {
    use cluster_compat::types::Shortlist as This;
    { fn new<'q>(query: &'q PinQuery) -> Result<This<'q>, String> { <This<'q>>::new(query) } }
    { fn push<'q>(this: &mut This<'q>, pin: Pin) { <This<'q>>::push(this, pin) } }
    { fn push_matching<'q>(this: &mut This<'q>, pin: Pin) { <This<'q>>::push_matching(this, pin) } }
    { fn finish<'q>(this: This<'q>) -> Page<Pin> { <This<'q>>::finish(this) } }
    implements!(['q] This<'q>: Send + Sync + Unpin);
}

fn cluster_compat__types__SizeEstimation() {
    use cluster_compat::types::SizeEstimation as This;
    variants!(This: This::Links | This::Block | This::Disabled);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Summary() {
    use cluster_compat::types::Summary as This;
    all_fields!(This, This { consensus: String, members: u64, pins: u64, queued: u64, pinning: u64, errors: u64, next_recover: Option<Time> });
    implements!(This: Clone + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Text() {
    use cluster_compat::types::Text as This;
    implements!(This: Deref<Target = str> + Send + Sync + Unpin);
}

fn cluster_compat__types__Threshold() {
    use cluster_compat::types::Threshold as This;
    variants!(This: This::One | This::Minimum | This::All);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__Token() {
    use cluster_compat::types::Token as This;
    all_fields!(This, This { id: String, name: String, scope: Scope, created_at: Time, expires_at: Option<Time>, revoked_at: Option<Time> });
    let _: fn(&This, Time) -> &'static str = This::state;
    let _: fn(&This, Time) -> bool = This::is_active;
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__TokenRequest() {
    use cluster_compat::types::TokenRequest as This;
    all_fields!(This, This { name: String, scope: Scope, expire_in: Option<Duration> });
    let _: fn(&str, &str, &str) -> Result<This, String> = This::parse;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__TrackerStatus() {
    use cluster_compat::types::TrackerStatus as This;
    let _: fn(u64) -> This = This;
    constant!(This::UNDEFINED: This);
    constant!(This::CLUSTER_ERROR: This);
    constant!(This::PIN_ERROR: This);
    constant!(This::UNPIN_ERROR: This);
    constant!(This::ERROR: This);
    constant!(This::PINNED: This);
    constant!(This::PINNING: This);
    constant!(This::UNPINNING: This);
    constant!(This::UNPINNED: This);
    constant!(This::REMOTE: This);
    constant!(This::PIN_QUEUED: This);
    constant!(This::UNPIN_QUEUED: This);
    constant!(This::QUEUED: This);
    constant!(This::SHARDED: This);
    constant!(This::UNEXPECTEDLY_UNPINNED: This);
    { const fn matches(this: This, filter: This) -> bool { This::matches(this, filter) } }
    { const fn union(this: This, other: This) -> This { This::union(this, other) } }
    let _: fn(This) -> Option<&'static str> = This::name;
    { fn all() -> impl Iterator<Item = This> { This::all() } }
    let _: fn(&str) -> This = This::parse_filter;
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Display + Eq + Hash + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Version() {
    use cluster_compat::types::Version as This;
    all_fields!(This, This { version: String });
    implements!(This: Clone + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__VersionClaim() {
    use cluster_compat::types::VersionClaim as This;
    some_fields!(This, This { name: String, number: u64, id: u64, keep: u32, stamp: u64, is_active: bool });
    let _: fn(Option<&str>) -> String = This::key_prefix;
    let _: fn(&This, &Cid) -> Party = This::party;
    let _: fn(&Party, &Cid) -> Option<This> = This::of;
    let _: fn(&This, &This) -> bool = This::is_same_version;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_compat__types__VersionState() {
    use cluster_compat::types::VersionState as This;
    variants!(This: This::Current | This::Pending | This::Previous | This::Superseded | This::Releasing | _);
    { const fn as_str(this: This) -> &'static str { This::as_str(this) } }
    implements!(This: Clone + Copy + Debug + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Waiting() {
    use cluster_compat::types::Waiting as This;
    all_fields!(This, This { new: u64, retries: u64, unpins: u64, failed: u64 });
    implements!(This: Clone + Copy + Debug + Default + DeserializeOwned + Eq + PartialEq + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__Why() {
    use cluster_compat::types::Why as This;
    all_fields!(This, This { cid: Cid, pin: Option<Pin>, peers: Vec<cluster_compat::types::WhyPeer>, choice: Option<Choice>, metrics: Vec<Metric> });
    let _: fn(Cid, Option<Pin>, &GlobalPinInfo, &[Id], Vec<Metric>) -> This = This::compose;
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__WhyPeer() {
    use cluster_compat::types::WhyPeer as This;
    all_fields!(This, This { peer: PeerId, peername: String, allocated: bool, member: bool, status: TrackerStatus, timestamp: Time, error: String, attempt_count: u64, held: Option<bool>, next_try: Option<Time>, last_seen: Option<Time>, retained: Option<Box<Retention>> });
    implements!(This: Clone + Debug + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__kubo() {
    use cluster_compat::types::kubo as _;
}

fn cluster_compat__types__kubo__KuboError() {
    use cluster_compat::types::kubo::KuboError as This;
    { const fn new<'a>(message: &'a str, code: u8) -> This<'a> { <This<'a>>::new(message, code) } }
    implements!(['a] This<'a>: Debug + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__kubo__Link() {
    use cluster_compat::types::kubo::Link as This;
    all_fields!(This, This { cid: String });
    implements!(This: Clone + Debug + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__kubo__RemovedBlock() {
    use cluster_compat::types::kubo::RemovedBlock as This;
    all_fields!(This, This { key: Option<cluster_compat::types::kubo::Link>, error: String });
    implements!(This: Debug + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__kubo__RepoDetails() {
    use cluster_compat::types::kubo::RepoDetails as This;
    all_fields!(This, This { num_objects: u64, repo_path: String, version: String });
    implements!(This: Debug + Default + DeserializeOwned + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__types__kubo__RepoStat() {
    use cluster_compat::types::kubo::RepoStat as This;
    all_fields!(This, This { repo_size: u64, storage_max: u64, details: cluster_compat::types::kubo::RepoDetails });
    implements!(This: Debug + Send + Serialize + Sync + Unpin);
}

fn cluster_compat__values() {
    use cluster_compat::values as _;
    let _: fn(&str, &HashMap<PeerId, String>) -> Result<PeerId, cluster_compat::values::PeerError> = cluster_compat::values::find_peer;
    let _: fn(u64) -> String = cluster_compat::values::format_duration;
    let _: fn(u64) -> String = cluster_compat::values::format_size;
    { fn names_in_pings(pings: &[Metric]) -> impl Iterator<Item = (PeerId, String)> { cluster_compat::values::names_in_pings(pings) } }
    let _: fn(&str) -> Result<Duration, String> = cluster_compat::values::parse_duration;
    let _: fn(&str) -> Result<u64, String> = cluster_compat::values::parse_size;
}

fn cluster_compat__values__PeerError() {
    use cluster_compat::values::PeerError as This;
    variants!(This: This::Unknown { .. } | This::Ambiguous { .. } | _);
    all_fields!(This, This::Unknown { text: String, advice: String });
    all_fields!(This, This::Ambiguous { text: String, ids: Vec<String> });
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl() {
    use cluster_repl as _;
    { async fn client_of(address: Address, dialer: cluster_repl::DialerOf) -> Result<RestClient, String> { require_send(cluster_repl::client_of(address, dialer)).await } }
    let _: fn(&Mutex<Vec<u8>>) -> String = cluster_repl::contents;
    let _: fn(&dyn Fn(&str) -> Option<String>) -> Option<PathBuf> = cluster_repl::history_file;
    let _: fn(Vec<OsString>, cluster_repl::Env<'_>, cluster_repl::DialerOf) -> u8 = cluster_repl::main;
    let _: fn(&tokio::runtime::Handle, cluster_repl::Session, cluster_repl::Way, bool, &[String], Option<PathBuf>) -> u8 = cluster_repl::run;
    let _: fn(&Values, &Values, Vec<OsString>, cluster_repl::Env<'_>, cluster_repl::DialerOf) -> u8 = cluster_repl::shell;
}

fn cluster_repl__Address() {
    use cluster_repl::Address as This;
    all_fields!(This, This { multiaddress: String, https: Option<bool>, credentials: Option<String>, token_file: Option<String> });
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__Connector() {
    use cluster_repl::Connector as This;
    same!(This, Arc<dyn Fn(Address) -> BoxFuture<'static, Result<RestClient, String>> + Send + Sync>);
}

fn cluster_repl__DialerOf() {
    use cluster_repl::DialerOf as This;
    same!(This, fn(Option<[u8; 32]>) -> Dialer);
}

fn cluster_repl__Env() {
    use cluster_repl::Env as This;
    fn shape<'a>(_: &This<'a>) {
        same!(This<'a>, &'a dyn Fn(&str) -> Option<String>);
    }
}

fn cluster_repl__Screen() {
    use cluster_repl::Screen as This;
    let _: fn(&dyn Fn(&str) -> Option<String>) -> This = This::stdout;
    let _: fn(Option<usize>) -> (This, Arc<Mutex<Vec<u8>>>) = This::memory;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn cluster_repl__Session() {
    use cluster_repl::Session as This;
    let _: fn(cluster_repl::SessionArgs) -> This = This::new;
    { async fn run(this: &mut This, text: &str) -> Option<u8> { This::run(this, text).await } }
    let _: fn(&mut This, &[String]) = This::set_arguments;
    implements!(This: Send + Sync + Unpin);
}

fn cluster_repl__SessionArgs() {
    use cluster_repl::SessionArgs as This;
    all_fields!(This, This { client: RestClient, address: String, connector: cluster_repl::Connector, screen: cluster_repl::Screen, asks: Option<bool>, clock: fn() -> Time });
    implements!(This: Send + Sync + Unpin);
}

fn cluster_repl__Way() {
    use cluster_repl::Way as This;
    variants!(This: This::Interactive | This::Script { .. });
    let _: fn(String) -> This = This::Script;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__answer() {
    use cluster_repl::answer as _;
    constant!(cluster_repl::answer::CARD: [&str; 2]);
    let _: fn(&str) -> String = cluster_repl::answer::essence;
}

fn cluster_repl__answer__Answer() {
    use cluster_repl::answer::Answer as This;
    all_fields!(This, This { rows: Option<cluster_repl::answer::Rows>, text: String, json: String });
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_repl__answer__Cell() {
    use cluster_repl::answer::Cell as This;
    variants!(This: This::Empty | This::Text { .. } | This::Cid { .. } | This::Peer { .. } | This::Peers { .. } | This::Id { .. } | This::Time { .. } | This::Bytes { .. } | This::Number { .. } | This::State { .. });
    let _: fn(String) -> This = This::Text;
    let _: fn(Cid) -> This = This::Cid;
    let _: fn(PeerId) -> This = This::Peer;
    let _: fn(Vec<PeerId>) -> This = This::Peers;
    let _: fn(PeerId) -> This = This::Id;
    let _: fn(Time) -> This = This::Time;
    let _: fn(u64) -> This = This::Bytes;
    let _: fn(i64) -> This = This::Number;
    let _: fn(TrackerStatus) -> This = This::State;
    { fn text(text: impl Into<String>) -> This { This::text(text) } }
    let _: fn(&str) -> This = This::error;
    let _: fn(Time) -> This = This::time;
    { fn number(number: impl std::convert::TryInto<i64>) -> This { This::number(number) } }
    let _: fn(&This, &This) -> std::cmp::Ordering = This::order;
    let _: fn(&This) -> String = This::plain;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__answer__Rows() {
    use cluster_repl::answer::Rows as This;
    all_fields!(This, This { columns: &'static [&'static str], rows: Vec<Vec<Cell>>, n_shared: usize });
    let _: fn(&'static [&'static str], Vec<Vec<Cell>>) -> This = This::new;
    let _: fn(&'static [&'static str], Vec<Cell>) -> This = This::one;
    let _: fn(Vec<(&'static str, Cell)>) -> This = This::card;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__answer__Sink() {
    use cluster_repl::answer::Sink as This;
    implements!([T: This] T: Send);
    let _: &dyn This;
    impl<T> This for Minimal<T> where Self: Send {
        fn wants(&self) -> Wants { any() }
        fn take(&mut self, _: cluster_repl::answer::Answer) -> bool { any() }
        fn idle(&mut self) -> bool { any() }
        fn wants_progress(&self) -> bool { any() }
        fn show_progress(&mut self, _: &ProgressBar) { any() }
    }
    impl<T> This for Complete<T> where Self: Send {
        fn wants(&self) -> Wants { any() }
        fn shows_labels(&self) -> bool { any() }
        fn take(&mut self, _: cluster_repl::answer::Answer) -> bool { any() }
        fn take_bytes(&mut self, _: &[u8]) -> Option<bool> { any() }
        fn idle(&mut self) -> bool { any() }
        fn wants_progress(&self) -> bool { any() }
        fn show_progress(&mut self, _: &ProgressBar) { any() }
        fn note(&mut self, _: &str) { any() }
    }
}

fn cluster_repl__answer__Wants() {
    use cluster_repl::answer::Wants as This;
    all_fields!(This, This { text: bool, json: bool, cards: bool });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__cli() {
    use cluster_repl::cli as _;
}

fn cluster_repl__cli__arity() {
    use cluster_repl::cli::arity as _;
    let _: fn(&App, &Run, bool) -> Result<(), cluster_repl::cli::exit::Failure> = cluster_repl::cli::arity::check;
}

fn cluster_repl__cli__complete() {
    use cluster_repl::cli::complete as _;
    let _: fn(&App, &Run, bool) -> Option<Result<String, cluster_repl::cli::exit::Failure>> = cluster_repl::cli::complete::answer;
    let _: fn() -> [Command; 2] = cluster_repl::cli::complete::commands;
    let _: fn(&App) -> Vec<Level> = cluster_repl::cli::complete::levels;
    let _: fn(&App, &App, &str) -> Vec<Level> = cluster_repl::cli::complete::levels_of_named;
    let _: fn(&App) -> Vec<Level> = cluster_repl::cli::complete::levels_with_values;
    let _: fn(&Run) -> Option<String> = cluster_repl::cli::complete::line;
    let _: fn(&str, &[Level], &str) -> Result<String, cluster_repl::cli::exit::Failure> = cluster_repl::cli::complete::script;
}

fn cluster_repl__cli__complete__Level() {
    use cluster_repl::cli::complete::Level as This;
    implements!(This: Send + Sync + Unpin);
}

fn cluster_repl__cli__ctl() {
    use cluster_repl::cli::ctl as _;
    let _: fn() -> App = cluster_repl::cli::ctl::app;
    { async fn blame_host_variable(globals: &Values, dialer: DialerOf<'_>) { require_send(cluster_repl::cli::ctl::blame_host_variable(globals, dialer)).await } }
    { async fn connect(globals: &Values, dialer: DialerOf<'_>) -> Result<RestClient, cluster_repl::cli::ctl::output::Failure> { require_send(cluster_repl::cli::ctl::connect(globals, dialer)).await } }
    { async fn run_archive(run: &Run, dialer: DialerOf<'_>, output: &mut Output<'_>) -> Result<(), cluster_repl::cli::ctl::output::Failure> { cluster_repl::cli::ctl::run_archive(run, dialer, output).await } }
    { async fn run_command(client: RestClient, run: &Run, output: &mut Output<'_>) -> Result<(), cluster_repl::cli::ctl::output::Failure> { cluster_repl::cli::ctl::run_command(client, run, output).await } }
    let _: fn() -> Result<String, String> = cluster_repl::cli::ctl::token_from_env;
}

fn cluster_repl__cli__ctl__DialerOf() {
    use cluster_repl::cli::ctl::DialerOf as This;
    fn shape<'a>(_: &This<'a>) {
        same!(This<'a>, &'a (dyn Fn(Option<[u8; 32]>) -> Dialer + Sync));
    }
}

fn cluster_repl__cli__ctl__output() {
    use cluster_repl::cli::ctl::output as _;
    let _: fn(&Run, &cluster_repl::cli::ctl::output::Failure) -> Option<&'static str> = cluster_repl::cli::ctl::output::advice;
}

fn cluster_repl__cli__ctl__output__Failure() {
    use cluster_repl::cli::ctl::output::Failure as This;
    variants!(This: This::Line { .. } | This::Call { .. } | This::Gone);
    let _: fn(cluster_repl::cli::exit::Failure) -> This = This::Line;
    let _: fn(cluster_compat::client::Error) -> This = This::Call;
    { fn new(doing: &str, cause: impl Display) -> This { This::new(doing, cause) } }
    implements!(This: Debug + From<cluster_compat::client::Error> + From<WaitError> + Send + Sync + Unpin);
}

fn cluster_repl__cli__ctl__output__Output() {
    use cluster_repl::cli::ctl::output::Output as This;
    { fn new<'a>(is_json: bool, writer: &'a mut dyn Write) -> This<'a> { <This<'a>>::new(is_json, writer) } }
    { fn to<'a>(sink: &'a mut dyn cluster_repl::answer::Sink) -> This<'a> { <This<'a>>::to(sink) } }
    { fn adapt_to<'a>(this: &mut This<'a>, run: &Run) { <This<'a>>::adapt_to(this, run) } }
    { fn raw<'a>(this: &mut This<'a>, text: &str) -> Result<(), cluster_repl::cli::ctl::output::Failure> { <This<'a>>::raw(this, text) } }
    { fn finish<'a>(this: &mut This<'a>, result: Result<(), cluster_repl::cli::ctl::output::Failure>) -> u8 { <This<'a>>::finish(this, result) } }
    implements!(['a] This<'a>: Unpin);
}

fn cluster_repl__cli__exit() {
    use cluster_repl::cli::exit as _;
    use ipfs_cluster::cli::exit as _;
    let _: fn(&Done) -> ExitCode = cluster_repl::cli::exit::done;
    let _: fn(&Done) -> ExitCode = ipfs_cluster::cli::exit::done;
    { fn failed<E: Display>(doing: &str) -> impl FnOnce(E) -> cluster_repl::cli::exit::Failure { cluster_repl::cli::exit::failed::<E>(doing) } }
    { fn failed<E: Display>(doing: &str) -> impl FnOnce(E) -> cluster_repl::cli::exit::Failure { ipfs_cluster::cli::exit::failed::<E>(doing) } }
    let _: fn(Result<(), cluster_repl::cli::exit::Failure>) -> ExitCode = cluster_repl::cli::exit::finish;
    let _: fn(Result<(), cluster_repl::cli::exit::Failure>) -> ExitCode = ipfs_cluster::cli::exit::finish;
    let _: fn(&str) = cluster_repl::cli::exit::print;
    let _: fn(&str) = ipfs_cluster::cli::exit::print;
    let _: fn(&str) = cluster_repl::cli::exit::print_error;
    let _: fn(&str) = ipfs_cluster::cli::exit::print_error;
}

fn cluster_repl__cli__exit__Failure() {
    use cluster_repl::cli::exit::Failure as This;
    same!(This, ipfs_cluster::cli::exit::Failure);
    all_fields!(This, This { line: String, code: u8 });
    { fn new(doing: &str, cause: impl Display) -> This { This::new(doing, cause) } }
    let _: fn(This, u8) -> This = This::with_code;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__cli__help() {
    use cluster_repl::cli::help as _;
    let _: fn(&[(String, String)]) -> String = cluster_repl::cli::help::aligned;
    let _: fn(&App) -> String = cluster_repl::cli::help::app;
    let _: fn(&[Command], bool) -> Vec<(String, String)> = cluster_repl::cli::help::commands;
    let _: fn(&str, &[&Command]) -> String = cluster_repl::cli::help::group;
    let _: fn(&str, &[&Command]) -> String = cluster_repl::cli::help::leaf;
    { fn options<'a>(flags: impl Iterator<Item = &'a Flag>) -> Vec<(String, String)> { cluster_repl::cli::help::options(flags) } }
}

fn cluster_repl__cli__man() {
    use cluster_repl::cli::man as _;
    let _: fn(&App) -> String = cluster_repl::cli::man::page;
    let _: fn(&App, &App) -> String = cluster_repl::cli::man::page_of_named;
}

fn cluster_repl__cli__offers() {
    use cluster_repl::cli::offers as _;
    let _: fn(&App, &str, &dyn Fn(&str) -> Option<String>, DialerOf<'_>) -> Result<(), cluster_repl::cli::exit::Failure> = cluster_repl::cli::offers::print;
}

fn cluster_repl__cli__overwrite() {
    use cluster_repl::cli::overwrite as _;
    let _: fn(&Path, cluster_repl::cli::overwrite::Format, bool) -> Result<(), String> = cluster_repl::cli::overwrite::check;
}

fn cluster_repl__cli__overwrite__Format() {
    use cluster_repl::cli::overwrite::Format as This;
    variants!(This: This::Pinset | This::PeerGraph | This::CrdtGraph | _);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__cli__table() {
    use cluster_repl::cli::table as _;
    use ipfs_cluster::cli::table as _;
    let _: fn(&[Flag], &mut Values, &dyn Fn(&str) -> Option<String>) -> Result<(), Stop> = cluster_repl::cli::table::apply_env;
    let _: fn(&[Flag], &mut Values, &dyn Fn(&str) -> Option<String>) -> Result<(), Stop> = ipfs_cluster::cli::table::apply_env;
    let _: fn(&str) -> Done = cluster_repl::cli::table::no_topic;
    let _: fn(&str) -> Done = ipfs_cluster::cli::table::no_topic;
    let _: fn(&[Flag], &mut Values, Vec<OsString>, bool) -> Result<Vec<OsString>, Stop> = cluster_repl::cli::table::parse_flags;
    let _: fn(&[Flag], &mut Values, Vec<OsString>, bool) -> Result<Vec<OsString>, Stop> = ipfs_cluster::cli::table::parse_flags;
    let _: fn(String) -> Done = cluster_repl::cli::table::printed;
    let _: fn(String) -> Done = ipfs_cluster::cli::table::printed;
}

fn cluster_repl__cli__table__App() {
    use cluster_repl::cli::table::App as This;
    same!(This, ipfs_cluster::cli::table::App);
    all_fields!(This, This { name: String, usage: String, version: String, description: &'static str, flags: Vec<Flag>, commands: Vec<Command>, needs_command: bool });
    let _: fn(&This, Vec<OsString>, &dyn Fn(&str) -> Option<String>) -> cluster_repl::cli::table::Parsed = This::parse;
    let _: fn(&This, Vec<OsString>, &dyn Fn(&str) -> Option<String>) -> Result<(Values, Vec<OsString>), Done> = This::globals;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Command() {
    use cluster_repl::cli::table::Command as This;
    same!(This, ipfs_cluster::cli::table::Command);
    all_fields!(This, This { name: &'static str, usage: &'static str, args_usage: &'static str, description: &'static str, flags: Vec<Flag>, commands: Vec<This>, hidden: bool, accepts_empty: bool });
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Done() {
    use cluster_repl::cli::table::Done as This;
    same!(This, ipfs_cluster::cli::table::Done);
    all_fields!(This, This { stdout: String, stderr: String, code: u8 });
    implements!(This: Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Flag() {
    use cluster_repl::cli::table::Flag as This;
    same!(This, ipfs_cluster::cli::table::Flag);
    all_fields!(This, This { names: Vec<&'static str>, usage: &'static str, kind: cluster_repl::cli::table::Kind, env: Option<&'static str>, hidden: bool, accepts_empty: bool });
    let _: fn(&'static str, &'static str) -> This = This::bool;
    { fn string(names: &'static str, usage: &'static str, default: impl Into<String>) -> This { This::string(names, usage, default) } }
    let _: fn(&'static str, &'static str, i64) -> This = This::int;
    let _: fn(&'static str, &'static str, Duration) -> This = This::duration;
    let _: fn(&'static str, &'static str, u64) -> This = This::size;
    let _: fn(&'static str, &'static str) -> This = This::list;
    let _: fn(This, &'static str) -> This = This::env;
    let _: fn(This) -> This = This::hidden;
    let _: fn(&This) -> &'static str = This::name;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Kind() {
    use cluster_repl::cli::table::Kind as This;
    same!(This, ipfs_cluster::cli::table::Kind);
    variants!(This: This::Bool | This::String { .. } | This::Int { .. } | This::Duration { .. } | This::List);
    let _: fn(String) -> This = This::String;
    let _: fn(i64) -> This = This::Int;
    let _: fn(Duration) -> This = This::Duration;
    implements!(This: Clone + Debug + PartialEq + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Parsed() {
    use cluster_repl::cli::table::Parsed as This;
    same!(This, ipfs_cluster::cli::table::Parsed);
    variants!(This: This::Done { .. } | This::Run { .. });
    let _: fn(Done) -> This = This::Done;
    let _: fn(Run) -> This = This::Run;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Run() {
    use cluster_repl::cli::table::Run as This;
    same!(This, ipfs_cluster::cli::table::Run);
    all_fields!(This, This { path: Vec<&'static str>, globals: Values, flags: Values, args: Vec<OsString> });
    implements!(This: Debug + Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Stop() {
    use cluster_repl::cli::table::Stop as This;
    same!(This, ipfs_cluster::cli::table::Stop);
    variants!(This: This::Help | This::Usage { .. } | This::TwoForms { .. } | This::Empty { .. } | This::Value { .. });
    let _: fn(String) -> This = This::Usage;
    let _: fn(String) -> This = This::TwoForms;
    all_fields!(This, This::Value { reason: String, advice: String });
    implements!(This: Send + Sync + Unpin);
}

fn cluster_repl__cli__table__Values() {
    use cluster_repl::cli::table::Values as This;
    same!(This, ipfs_cluster::cli::table::Values);
    let _: fn(&[Flag]) -> This = This::defaults;
    let _: fn(&mut This, &'static str) = This::declare;
    let _: fn(&This, &str) -> bool = This::is_set;
    let _: fn(&This, &str) -> bool = This::bool;
    let _: for<'this> fn(&'this This, &str) -> &'this str = This::string;
    let _: fn(&This, &str) -> i64 = This::int;
    let _: fn(&This, &str) -> u64 = This::size;
    let _: fn(&This, &str) -> Duration = This::duration;
    let _: for<'this> fn(&'this This, &str) -> &'this [String] = This::list;
    let _: fn(&mut This, &'static str, String) = This::put;
    let _: fn(&mut This, &'static str, bool) = This::put_bool;
    let _: fn(&mut This, &Flag, &str, &str) -> Result<(), String> = This::set;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster() {
    use ipfs_cluster as _;
}

fn ipfs_cluster__adder() {
    use ipfs_cluster::adder as _;
    let _: fn(u64, u8, &[u8]) -> Option<Multihash<64>> = ipfs_cluster::adder::digest;
    let _: fn(Vec<ipfs_cluster::adder::DirectoryEntry>, i64, &str) -> Result<Vec<(Block, u64)>, ipfs_cluster::adder::Error> = ipfs_cluster::adder::directory_of;
    let _: fn(&[u8]) -> u64 = ipfs_cluster::adder::hamt_hash;
    let _: fn(AddParams, Box<dyn Upload>, Arc<dyn Host>) -> BoxStream<'static, Result<AddedOutput, ipfs_cluster::adder::Error>> = ipfs_cluster::adder::import;
    let _: fn(AddParams, ipfs_cluster::adder::Shape, Box<dyn Upload>, Arc<dyn Host>) -> BoxStream<'static, Result<AddedOutput, ipfs_cluster::adder::Error>> = ipfs_cluster::adder::import_shaped;
    let _: fn(&AddParams) -> u64 = ipfs_cluster::adder::memory_of;
    let _: fn(&[u8]) -> Result<Vec<Cid>, String> = ipfs_cluster::adder::shard_links;
}

fn ipfs_cluster__adder__Batch() {
    use ipfs_cluster::adder::Batch as This;
    same!(This, Vec<Block>);
}

fn ipfs_cluster__adder__DirectoryEntry() {
    use ipfs_cluster::adder::DirectoryEntry as This;
    all_fields!(This, This { name: Vec<u8>, cid: Cid, tsize: u64 });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__adder__Error() {
    use ipfs_cluster::adder::Error as This;
    variants!(This: This::Api { .. } | This::AllDestinationsFailed { .. } | This::Chunker { .. } | This::Cids { .. } | This::NotSupported { .. } | This::MissingPath | This::NoParts | This::Car { .. } | This::NoBlocks | This::EntryExists | This::NotADirectory { .. } | This::TooDeep { .. } | This::TooManyEntries | This::Hamt { .. } | This::BlockTooLarge | This::Incomplete { .. } | This::NoShard | This::PartedDirectory { .. } | This::Interrupted);
    let _: fn(cluster_compat::api::Error) -> This = This::Api;
    let _: fn(String) -> This = This::AllDestinationsFailed;
    let _: fn(String) -> This = This::Chunker;
    let _: fn(_) -> This = This::Cids;
    let _: fn(String) -> This = This::NotSupported;
    let _: fn(String) -> This = This::Car;
    let _: fn(String) -> This = This::NotADirectory;
    let _: fn(String) -> This = This::TooDeep;
    let _: fn(_) -> This = This::Hamt;
    all_fields!(This, This::Incomplete { root: Cid, n_missing: usize });
    let _: fn(String) -> This = This::PartedDirectory;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + From<cluster_compat::api::Error> + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__adder__Guard() {
    use ipfs_cluster::adder::Guard as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    impl<T> This for Minimal<T> where Self: Send + Sync {
        fn submitted(self: Box<Self>) { any() }
    }
}

fn ipfs_cluster__adder__Hold() {
    use ipfs_cluster::adder::Hold as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync {
        async fn store(&self, _: Receiver<ipfs_cluster::adder::Batch>) -> Result<(), String> { any() }
        async fn keep(&self, _: &[Cid], _: bool) -> Result<Vec<Cid>, ipfs_cluster::adder::Error> { any() }
        async fn keep_until(&self, _: Cid) -> Result<Box<dyn Guard>, ipfs_cluster::adder::Error> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync {
        async fn store(&self, _: Receiver<ipfs_cluster::adder::Batch>) -> Result<(), String> { any() }
        fn on_only_replica(&self) { any() }
        async fn keep(&self, _: &[Cid], _: bool) -> Result<Vec<Cid>, ipfs_cluster::adder::Error> { any() }
        async fn keep_until(&self, _: Cid) -> Result<Box<dyn Guard>, ipfs_cluster::adder::Error> { any() }
    }
}

fn ipfs_cluster__adder__Host() {
    use ipfs_cluster::adder::Host as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync {
        fn local_peer(&self) -> PeerId { any() }
        async fn allocate(&self, _: &PinOptions) -> Result<Vec<PeerId>, ipfs_cluster::adder::Error> { any() }
        async fn put_blocks(&self, _: &[PeerId], _: Option<Arc<dyn ipfs_cluster::adder::Hold>>, _: Receiver<ipfs_cluster::adder::Batch>) -> Result<(), ipfs_cluster::adder::Error> { any() }
        async fn pin(&self, _: Pin) -> Result<Pin, ipfs_cluster::adder::Error> { any() }
        async fn is_pinned(&self, _: &Cid) -> Result<bool, ipfs_cluster::adder::Error> { any() }
        fn take_back(&self, _: Vec<Cid>) -> tokio::sync::oneshot::Receiver<()> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync {
        fn local_peer(&self) -> PeerId { any() }
        async fn allocate(&self, _: &PinOptions) -> Result<Vec<PeerId>, ipfs_cluster::adder::Error> { any() }
        async fn put_blocks(&self, _: &[PeerId], _: Option<Arc<dyn ipfs_cluster::adder::Hold>>, _: Receiver<ipfs_cluster::adder::Batch>) -> Result<(), ipfs_cluster::adder::Error> { any() }
        fn hold(&self, _: &[PeerId]) -> Option<Arc<dyn ipfs_cluster::adder::Hold>> { any() }
        fn let_go(&self, _: Vec<Cid>) { any() }
        fn isolates_shards(&self) -> bool { any() }
        fn limits_memory(&self) -> bool { any() }
        fn check_roots(&self, _: &[Cid]) -> Result<(), ipfs_cluster::adder::Error> { any() }
        fn describe(&self, _: Cid, _: FileInfo) { any() }
        async fn pin(&self, _: Pin) -> Result<Pin, ipfs_cluster::adder::Error> { any() }
        async fn is_pinned(&self, _: &Cid) -> Result<bool, ipfs_cluster::adder::Error> { any() }
        fn take_back(&self, _: Vec<Cid>) -> tokio::sync::oneshot::Receiver<()> { any() }
    }
}

fn ipfs_cluster__adder__Keeper() {
    use ipfs_cluster::adder::Keeper as This;
    let _: fn(&mut This, &Cid) = This::push;
    let _: fn(&mut This, &Cid) = This::push_keeper;
    let _: fn(&This) -> usize = This::len;
    let _: fn(&This) -> bool = This::is_empty;
    let _: fn(This) -> Vec<Block> = This::into_nodes;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__adder__Shape() {
    use ipfs_cluster::adder::Shape as This;
    all_fields!(This, This { inline_limit: Option<usize>, max_file_links: usize });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__adder__Tops() {
    use ipfs_cluster::adder::Tops as This;
    let _: fn(&mut This, &Block) = This::see;
    let _: fn(This) -> Vec<Cid> = This::into_roots;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__allocator() {
    use ipfs_cluster::allocator as _;
    let _: fn(&AllocateArgs<'_>) -> Result<Vec<PeerId>, ipfs_cluster::allocator::Error> = ipfs_cluster::allocator::allocate;
    let _: fn(&AllocateArgs<'_>) -> Vec<PeerId> = ipfs_cluster::allocator::candidates;
}

fn ipfs_cluster__allocator__AllocateArgs() {
    use ipfs_cluster::allocator::AllocateArgs as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { cid: &'a Cid, min: i64, max: i64, current: &'a [PeerId], complete: &'a [PeerId], blacklist: &'a [PeerId], preferred: &'a [PeerId], metrics: &'a [(String, Vec<Metric>)], is_eligible: &'a dyn Fn(&PeerId) -> bool });
    }
    implements!(['a] This<'a>: Unpin);
}

fn ipfs_cluster__allocator__Error() {
    use ipfs_cluster::allocator::Error as This;
    variants!(This: This::BadFactors { .. } | This::NotEnough { .. });
    all_fields!(This, This::BadFactors { min: i64, max: i64 });
    all_fields!(This, This::NotEnough { needed: i64, wanted: i64, available: usize });
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__cli() {
    use ipfs_cluster::cli as _;
    let _: fn() -> ExitCode = ipfs_cluster::cli::main;
}

fn ipfs_cluster__cli__ctl() {
    use ipfs_cluster::cli::ctl as _;
    let _: fn() -> ExitCode = ipfs_cluster::cli::ctl::main;
}

fn ipfs_cluster__cli__follow() {
    use ipfs_cluster::cli::follow as _;
    let _: fn() -> ExitCode = ipfs_cluster::cli::follow::main;
}

fn ipfs_cluster__cli__repl() {
    use ipfs_cluster::cli::repl as _;
    let _: fn() -> ExitCode = ipfs_cluster::cli::repl::main;
}

fn ipfs_cluster__cli__service() {
    use ipfs_cluster::cli::service as _;
    constant!(ipfs_cluster::cli::service::VERSION: &str);
    let _: fn() -> ExitCode = ipfs_cluster::cli::service::main;
}

fn ipfs_cluster__cluster() {
    use ipfs_cluster::cluster as _;
    constant!(ipfs_cluster::cluster::VERSION: &str);
}

fn ipfs_cluster__cluster__Cluster() {
    use ipfs_cluster::cluster::Cluster as This;
    let _: fn(ipfs_cluster::cluster::ClusterArgs) -> This = This::start;
    let _: fn(&This, Vec<Multiaddr>) = This::join_in_background;
    { fn membership<'this>(this: &'this This) { let _: &'this Arc<_> = This::membership(this); } }
    let _: fn(&This) = This::end_feeds;
    { async fn ready(this: &This) { require_send(This::ready(this)).await } }
    let _: fn(&This) -> bool = This::is_ready;
    let _: fn(&This) -> ipfs_cluster::cluster::Stage = This::stage;
    { async fn ended(this: &This) -> End { require_send(This::ended(this)).await } }
    let _: fn(&This) -> Option<End> = This::end;
    { fn set_trust_monitor(this: &This) { This::set_trust_monitor(this, any::<Arc<_>>()) } }
    let _: fn(&This, Admission) = This::set_admission;
    { fn set_embedded_content(this: &This) { This::set_embedded_content(this, any::<Box<_>>(), any::<Option<Box<dyn Fn() -> Arc<_> + Send + Sync>>>()) } }
    { fn relay_reads_through(this: &This, node: Client) { let _: Box<dyn Fn() -> Option<Arc<_>> + Send + Sync> = This::relay_reads_through(this, node); } }
    let _: fn(&This, PathBuf) = This::watch_adopted_pins;
    let _: fn(&This, ClusterSettings) = This::set_settings;
    let _: fn(&This, PublicHosts) = This::set_public_hosts;
    let _: fn(&This, &[Multiaddr]) = This::set_gateways;
    { fn set_store_probe(this: &This, probe: impl Fn() -> Result<(), String> + Send + Sync + 'static) { This::set_store_probe(this, probe) } }
    { fn set_network_fault(this: &This, fault: impl Fn() -> String + Send + Sync + 'static) { This::set_network_fault(this, fault) } }
    { fn set_denylist_fault(this: &This, fault: impl Fn() -> String + Send + Sync + 'static) { This::set_denylist_fault(this, fault) } }
    { fn holders(this: &This) -> impl Fn(&Cid) -> Vec<PeerId> + Send + Sync + use<> { This::holders(this) } }
    { fn daemons_by_member(this: &This) -> impl Fn() -> Vec<(PeerId, Contact, bool)> + Send + Sync + use<> { This::daemons_by_member(this) } }
    { fn pin_lookup(this: &This) -> impl Fn(&Cid) -> Result<Option<Pin>, String> + Send + Sync + use<> { This::pin_lookup(this) } }
    { fn collection_gate(this: &This) -> impl Fn(std::time::Duration) -> BoxFuture<'static, Result<Vec<Cid>, String>> + Send + Sync + use<> { This::collection_gate(this) } }
    { fn set_tokens(this: &This) { This::set_tokens(this, any::<_>()) } }
    let _: fn(&This) = This::wait_for_second_machine;
    let _: fn(&This) = This::replicate_mfs;
    let _: fn(&This, &Names) = This::publish_ipns;
    let _: fn(&This) -> PeerId = This::peer;
    { fn weak_api(this: &This) -> impl Fn() -> Option<Arc<dyn ClusterApi>> + Send + Sync + use<> { This::weak_api(this) } }
    let _: fn(&This, &Names) = This::follow_names;
    { fn published_names(this: &This) { let _: _ = This::published_names(this); } }
    let _: fn(&This, Party) -> Arc<dyn ClusterApi> = This::limited_to_own_pins;
    { fn collection_check(this: &This) -> impl Fn(std::time::Duration) -> BoxFuture<'static, Result<(), String>> + Send + Sync + use<> { This::collection_check(this) } }
    implements!(This: ArchiveApi + Clone + ClusterApi + NameApi + Send + Sync + Unpin);
}

fn ipfs_cluster__cluster__ClusterArgs() {
    use ipfs_cluster::cluster::ClusterArgs as This;
    fn shape<D, N, S>(_: &This<D, N, S>) {
        same!(This, This<Db, Network, ipfs_cluster::net::Stream>);
        all_fields!(This<D, N, S>, This { config: Cluster, allocate_by: Vec<String>, connect_swarms_delay: std::time::Duration, db: D, consensus: Arc<dyn ipfs_cluster::consensus::Consensus>, events: Receiver<PinsetEvent>, network: N, ipfs: Client, tracker: ipfs_cluster::tracker::Tracker, monitor: ipfs_cluster::monitor::Monitor, alerts: Receiver<Alert>, informers: Vec<ipfs_cluster::informer::Informer>, daemon_seen: ipfs_cluster::cluster::DaemonSeen, memory: ipfs_cluster::memory::Memory, calls: Receiver<(PeerId, S)>, closed: &'static [Call], tasks: Tasks });
    }
    implements!([D, N, S] where [D: Send, N: Send, S: Send] This<D, N, S>: Send);
    implements!([D, N, S] where [D: Sync, N: Sync, S: Send] This<D, N, S>: Sync);
    implements!([D, N, S] where [D: Unpin, N: Unpin] This<D, N, S>: Unpin);
}

fn ipfs_cluster__cluster__DaemonSeen() {
    use ipfs_cluster::cluster::DaemonSeen as This;
    let _: fn(Privacy) -> This = This::with_privacy;
    let _: fn(&This) -> (Option<PeerId>, Vec<Multiaddr>) = This::get;
    implements!(This: Clone + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__cluster__End() {
    use ipfs_cluster::cluster::End as This;
    variants!(This: This::NotReady | This::Removed);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__cluster__Stage() {
    use ipfs_cluster::cluster::Stage as This;
    variants!(This: This::Joining | This::Daemon | This::Ready);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus() {
    use ipfs_cluster::consensus as _;
}

fn ipfs_cluster__consensus__Consensus() {
    use ipfs_cluster::consensus::Consensus as This;
    implements!([T: This] T: Send + Sync + 'static);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync + 'static {
        async fn log_pin(&self, _: Pin) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn log_unpin(&self, _: Pin) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn replace(&self, _: Vec<Replacement>) -> Result<Vec<bool>, ipfs_cluster::consensus::Error> { any() }
        fn pinset(&self) -> Pinset { any() }
        async fn peers(&self) -> Result<Vec<PeerId>, ipfs_cluster::consensus::Error> { any() }
        fn kind(&self) -> &'static str { any() }
        fn is_trusted(&self, _: &PeerId) -> bool { any() }
        async fn add_peer(&self, _: PeerId) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn rm_peer(&self, _: PeerId) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn stop(&self) -> Result<(), ipfs_cluster::consensus::Error> { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync + 'static {
        async fn log_pin(&self, _: Pin) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn log_unpin(&self, _: Pin) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn log_if(&self, _: Option<&Stored>, _: Pin, _: bool) -> Result<bool, ipfs_cluster::consensus::Error> { any() }
        async fn replace(&self, _: Vec<Replacement>) -> Result<Vec<bool>, ipfs_cluster::consensus::Error> { any() }
        async fn edit(&self, _: Replacement) -> Result<bool, ipfs_cluster::consensus::Error> { any() }
        fn version_of(&self, _: &Cid) -> Option<u64> { any() }
        fn has_merged(&self, _: &[Cid]) -> bool { any() }
        async fn is_caught_up(&self) -> bool { any() }
        fn dag_heads(&self) -> Option<Vec<Cid>> { any() }
        async fn merge_heads(&self, _: Option<PeerId>, _: &[Cid]) -> () { any() }
        async fn wait_for_initial_sync(&self) -> () { any() }
        async fn is_keeping_up(&self) -> bool { any() }
        async fn settle(&self, _: &Cid) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        fn may_replace(&self) -> Option<bool> { any() }
        fn pinset(&self) -> Pinset { any() }
        async fn peers(&self) -> Result<Vec<PeerId>, ipfs_cluster::consensus::Error> { any() }
        fn kind(&self) -> &'static str { any() }
        fn is_trusted(&self, _: &PeerId) -> bool { any() }
        fn would_trust(&self, _: &PeerId) -> bool { any() }
        fn set_long_gone(&self, _: &[PeerId]) { any() }
        async fn differing(&self, _: PeerId) -> Result<Option<Vec<Cid>>, ipfs_cluster::consensus::Error> { any() }
        async fn add_peer(&self, _: PeerId) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn rm_peer(&self, _: PeerId) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        fn can_remove(&self) -> bool { any() }
        async fn ready(&self) -> bool { any() }
        async fn why_not_ready(&self) -> Option<String> { any() }
        async fn refresh(&self) -> () { any() }
        async fn read_barrier(&self) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn refresh_pin(&self, _: &Cid) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn wait_for_pending_writes(&self) -> () { any() }
        async fn health(&self, _: bool) -> Option<RaftHealth> { any() }
        async fn prepare_backup(&self) -> Result<(), ipfs_cluster::consensus::Error> { any() }
        async fn stop(&self) -> Result<(), ipfs_cluster::consensus::Error> { any() }
    }
}

fn ipfs_cluster__consensus__Error() {
    use ipfs_cluster::consensus::Error as This;
    variants!(This: This::Message { .. } | This::Store { .. });
    let _: fn(String) -> This = This::Message;
    let _: fn(Error) -> This = This::Store;
    let _: fn(&str) -> This = This::not_applied;
    let _: fn(&str) -> This = This::in_doubt;
    let _: fn(&str) -> This = This::not_visible;
    { fn write_outcome(this: &This) { let _: _ = This::write_outcome(this); } }
    let _: fn(&This) -> bool = This::may_take_effect;
    implements!(This: Debug + Display + std::error::Error + From<Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__Overrides() {
    use ipfs_cluster::consensus::Overrides as This;
    same!(This, ipfs_cluster::consensus::crdt::offline::Overrides);
    all_fields!(This, This { replication_factor_min: i64, replication_factor_max: i64, allocations: Vec<PeerId> });
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__PinsetEvent() {
    use ipfs_cluster::consensus::PinsetEvent as This;
    variants!(This: This::Pinned { .. } | This::Reallocated { .. } | This::ManyPinned { .. } | This::Unpinned { .. } | This::Unsettled { .. });
    let _: fn(Box<Pin>) -> This = This::Pinned;
    all_fields!(This, This::Reallocated { cid: Cid, before: Vec<PeerId>, now: Vec<PeerId> });
    all_fields!(This, This::ManyPinned { is_over: bool });
    let _: fn(Cid) -> This = This::Unpinned;
    let _: fn(Cid) -> This = This::Unsettled;
    let _: fn(&Pin, &Pin) -> Option<This> = This::of_peers;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__Replacement() {
    use ipfs_cluster::consensus::Replacement as This;
    all_fields!(This, This { read: Stored, pin: Pin });
    let _: fn(&This) -> bool = This::survives_deletes;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt() {
    use ipfs_cluster::consensus::crdt as _;
    let _: fn(&str) -> String = ipfs_cluster::consensus::crdt::topic;
}

fn ipfs_cluster__consensus__crdt__Crdt() {
    use ipfs_cluster::consensus::crdt::Crdt as This;
    let _: fn(ipfs_cluster::consensus::crdt::CrdtArgs) -> Result<Arc<This>, ipfs_cluster::consensus::Error> = This::start;
    let _: fn(&This) -> Vec<Cid> = This::heads;
    let _: fn(&This, PeerId) = This::trust;
    let _: fn(&This, &PeerId) = This::distrust;
    implements!(This: ipfs_cluster::consensus::Consensus + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__CrdtArgs() {
    use ipfs_cluster::consensus::crdt::CrdtArgs as This;
    all_fields!(This, This { config: Crdt, peer: PeerId, db: Db, network: Option<Network>, members: Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>, events: Sender<PinsetEvent>, tasks: Tasks, trusted: Vec<PeerId> });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__SetReads() {
    use ipfs_cluster::consensus::crdt::SetReads as This;
    fn shape<K>(_: &This<K>) {
        let _: fn(K) -> This<K> = This;
    }
    implements!([K: Reads] This<K>: Reads);
    implements!([K] where [K: Send] This<K>: Send);
    implements!([K] where [K: Sync] This<K>: Sync);
    implements!([K] where [K: Unpin] This<K>: Unpin);
}

fn ipfs_cluster__consensus__crdt__core() {
    use ipfs_cluster::consensus::crdt::core as _;
    let _: fn(&mut dyn KvWrite) -> Result<(), Error> = ipfs_cluster::consensus::crdt::core::clean;
    let _: fn(&dyn KvRead) -> Result<bool, Error> = ipfs_cluster::consensus::crdt::core::is_dirty;
    let _: fn(&dyn KvRead) -> Result<bool, Error> = ipfs_cluster::consensus::crdt::core::is_lean;
    let _: fn(&[u8], &dyn KvRead) -> Result<bool, Error> = ipfs_cluster::consensus::crdt::core::is_merged;
    let _: fn(&dyn KvRead) -> Result<bool, Error> = ipfs_cluster::consensus::crdt::core::needs_root;
    let _: fn(&dyn KvRead) -> Result<Vec<String>, Error> = ipfs_cluster::consensus::crdt::core::unsettled;
}

fn ipfs_cluster__consensus__crdt__core__Change() {
    use ipfs_cluster::consensus::crdt::core::Change as This;
    variants!(This: This::Put { .. } | This::Deleted { .. });
    all_fields!(This, This::Put { key: String, value: Vec<u8>, before: Option<Vec<u8>> });
    all_fields!(This, This::Deleted { key: String });
    let _: for<'this> fn(&'this This) -> &'this str = This::key;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Effects() {
    use ipfs_cluster::consensus::crdt::core::Effects as This;
    all_fields!(This, This { writes: Vec<ipfs_cluster::consensus::crdt::core::Write>, changes: Vec<ipfs_cluster::consensus::crdt::core::Change>, fetch: Vec<Fetch>, made: Option<Cid>, more: bool, skipped: Vec<(Cid, ipfs_cluster::consensus::crdt::core::Error)>, given_up: Vec<Fetch>, merged: Option<Cid>, replaced: Vec<bool>, unsettled: Vec<String>, joined: Option<String>, is_taken: bool, n_compacted: usize, n_pruned: usize, n_reconciled: usize });
    { fn touched(this: &This) -> impl Iterator<Item = String> { This::touched(this) } }
    let _: fn(&This, &mut dyn KvWrite) -> Result<(), Error> = This::apply;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Error() {
    use ipfs_cluster::consensus::crdt::core::Error as This;
    variants!(This: This::Store { .. } | This::Damaged { .. } | This::MissingBlock { .. } | This::Node { .. });
    let _: fn(Error) -> This = This::Store;
    let _: fn(String) -> This = This::Damaged;
    let _: fn(String) -> This = This::MissingBlock;
    let _: fn(String) -> This = This::Node;
    implements!(This: Debug + Display + std::error::Error + From<Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Event() {
    use ipfs_cluster::consensus::crdt::core::Event as This;
    fn shape<'a>(_: &This<'a>) {
        variants!(This<'a>: This::Put { .. } | This::Delete { .. } | This::Queue { .. } | This::Replace { .. } | This::Edit { .. } | This::Settle { .. } | This::Commit | This::Announced { .. } | This::Block { .. } | This::Unavailable { .. } | This::Continue | This::Repair | This::MarkDirty { .. } | This::Take { .. } | This::Lean { .. } | This::Compact { .. } | This::Root | This::Prune { .. } | This::Reconcile { .. });
        all_fields!(This<'a>, This::Put { key: &'a str, value: &'a [u8] });
        all_fields!(This<'a>, This::Delete { key: &'a str });
        all_fields!(This<'a>, This::Queue { key: &'a str, value: Option<&'a [u8]>, is_journalled: bool });
        let _: fn(&'a [ipfs_cluster::consensus::crdt::core::Replacement<'a>]) -> This<'a> = This::Replace;
        all_fields!(This<'a>, This::Edit { item: ipfs_cluster::consensus::crdt::core::Replacement<'a>, survives_deletes: bool });
        all_fields!(This<'a>, This::Settle { key: &'a str });
        let _: fn(&'a [Cid]) -> This<'a> = This::Announced;
        all_fields!(This<'a>, This::Block { cid: Cid, data: Vec<u8> });
        let _: fn(Cid) -> This<'a> = This::Unavailable;
        let _: fn(bool) -> This<'a> = This::MarkDirty;
        let _: fn(ipfs_cluster::consensus::crdt::core::take::Step<'a>) -> This<'a> = This::Take;
        let _: fn(bool) -> This<'a> = This::Lean;
        let _: fn(usize) -> This<'a> = This::Compact;
        let _: fn(&'a _) -> This<'a> = This::Prune;
        let _: fn(&'a [Cid]) -> This<'a> = This::Reconcile;
    }
    implements!(['a] This<'a>: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Fetch() {
    use ipfs_cluster::consensus::crdt::core::Fetch as This;
    all_fields!(This, This { cid: Cid, tip: Cid });
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Heads() {
    use ipfs_cluster::consensus::crdt::core::Heads as This;
    let _: fn(&This) -> Vec<Cid> = This::list;
    { fn heights(this: &This) -> impl Iterator<Item = (Cid, u64)> { This::heights(this) } }
    let _: fn(&This) -> u64 = This::max_height;
    let _: fn(&This) -> bool = This::is_empty;
    implements!(This: Clone + Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Replacement() {
    use ipfs_cluster::consensus::crdt::core::Replacement as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { key: &'a str, read: &'a [u8], value: &'a [u8] });
    }
    implements!(['a] This<'a>: Clone + Copy + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Row() {
    use ipfs_cluster::consensus::crdt::core::Row as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { priority: u64, add: &'a [u8], value: &'a [u8] });
    }
    { fn parse<'a>(row: &'a [u8]) -> Result<This<'a>, Error> { <This<'a>>::parse(row) } }
    implements!(['a] This<'a>: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__State() {
    use ipfs_cluster::consensus::crdt::core::State as This;
    let _: fn(&This) -> bool = This::is_compacted;
    let _: fn(&dyn KvRead) -> Result<This, ipfs_cluster::consensus::crdt::core::Error> = This::load;
    let _: for<'this> fn(&'this This) -> &'this ipfs_cluster::consensus::crdt::core::Heads = This::heads;
    let _: fn(&This) -> usize = This::n_pending;
    let _: fn(&This) -> usize = This::n_stalled;
    let _: fn(&This) -> usize = This::n_unfinished;
    let _: fn(&This) -> bool = This::is_walking;
    let _: fn(&This) -> bool = This::has_more;
    let _: fn(&mut This, ipfs_cluster::consensus::crdt::core::Event<'_>, &dyn KvRead) -> Result<ipfs_cluster::consensus::crdt::core::Effects, ipfs_cluster::consensus::crdt::core::Error> = This::handle;
    let _: fn(&This) -> bool = This::is_merging_snapshot;
    let _: fn(&This, bool, &dyn KvRead) -> Result<bool, ipfs_cluster::consensus::crdt::core::Error> = This::is_snapshot_useful;
    let _: fn(&This) -> bool = This::can_merge_snapshot;
    let _: fn(&This) -> bool = This::is_lean;
    let _: fn(&This) -> bool = This::is_taking;
    let _: fn(&This) -> bool = This::can_take;
    let _: fn(&This, bool, &dyn KvRead) -> Result<bool, ipfs_cluster::consensus::crdt::core::Error> = This::gains;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__Write() {
    use ipfs_cluster::consensus::crdt::core::Write as This;
    variants!(This: This::Put { .. } | This::Delete { .. });
    let _: fn(Table, Vec<u8>, Vec<u8>) -> This = This::Put;
    let _: fn(Table, Vec<u8>) -> This = This::Delete;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__core__keys() {
    use ipfs_cluster::consensus::crdt::core::keys as _;
    let _: fn(&str) -> Cow<'_, str> = ipfs_cluster::consensus::crdt::core::keys::clean;
    let _: fn(&[u8]) -> Option<String> = ipfs_cluster::consensus::crdt::core::keys::id_of_pair;
    let _: fn(&[u8]) -> Option<&[u8]> = ipfs_cluster::consensus::crdt::core::keys::node_of_pair;
    let _: fn(&[u8], &str) -> Vec<u8> = ipfs_cluster::consensus::crdt::core::keys::pair;
    let _: fn(Vec<u8>, &[u8]) -> Vec<u8> = ipfs_cluster::consensus::crdt::core::keys::pair_of_node;
    let _: fn(&str) -> Vec<u8> = ipfs_cluster::consensus::crdt::core::keys::pair_prefix;
}

fn ipfs_cluster__consensus__crdt__core__share() {
    use ipfs_cluster::consensus::crdt::core::share as _;
    let _: fn(&dyn KvRead, &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> Result<(), Error> = ipfs_cluster::consensus::crdt::core::share::deletes_ahead;
    let _: fn(&dyn KvRead, &str, &str, &mut dyn FnMut(Entry) -> ControlFlow<()>) -> Result<(), ipfs_cluster::consensus::crdt::core::Error> = ipfs_cluster::consensus::crdt::core::share::each;
    let _: fn(&dyn KvRead) -> Result<Option<Extent>, ipfs_cluster::consensus::crdt::core::Error> = ipfs_cluster::consensus::crdt::core::share::extent;
    let _: fn(&dyn KvRead, &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> Result<(), Error> = ipfs_cluster::consensus::crdt::core::share::nodes;
    let _: fn(&dyn KvRead, &str, &str, usize) -> Result<Vec<Entry>, ipfs_cluster::consensus::crdt::core::Error> = ipfs_cluster::consensus::crdt::core::share::rows;
}

fn ipfs_cluster__consensus__crdt__core__take() {
    use ipfs_cluster::consensus::crdt::core::take as _;
}

fn ipfs_cluster__consensus__crdt__core__take__Step() {
    use ipfs_cluster::consensus::crdt::core::take::Step as This;
    fn shape<'a>(_: &This<'a>) {
        variants!(This<'a>: This::Begin | This::Nodes { .. } | This::Deletes { .. } | This::Rows { .. } | This::Adds { .. } | This::End { .. } | This::Abort);
        let _: fn(&'a [Vec<u8>]) -> This<'a> = This::Nodes;
        let _: fn(&'a [Vec<u8>]) -> This<'a> = This::Deletes;
        all_fields!(This<'a>, This::Rows { range: &'a str, after: &'a str, to: Option<&'a str>, rows: &'a [Entry] });
        let _: fn(&'a Entry) -> This<'a> = This::Adds;
        let _: fn(&'a Extent) -> This<'a> = This::End;
    }
    implements!(['a] This<'a>: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__crdt__offline() {
    use ipfs_cluster::consensus::crdt::offline as _;
    { fn clean(kv: &(impl Kv + ?Sized)) -> Result<(), ipfs_cluster::consensus::Error> { ipfs_cluster::consensus::crdt::offline::clean(kv) } }
    { fn dot(kv: &(impl Reads + ?Sized), out: impl Write) -> Result<(), ipfs_cluster::consensus::Error> { ipfs_cluster::consensus::crdt::offline::dot(kv, out) } }
    { fn import<E: Display>(kv: &(impl Kv + ?Sized), pins: impl IntoIterator<Item = Result<Pin, E>>, overrides: &Overrides, scratch: &Path) -> Result<u64, ipfs_cluster::consensus::Error> { ipfs_cluster::consensus::crdt::offline::import::<E>(kv, pins, overrides, scratch) } }
    { fn info(kv: &(impl Reads + ?Sized)) -> Result<Info, ipfs_cluster::consensus::Error> { ipfs_cluster::consensus::crdt::offline::info(kv) } }
    { fn mark_dirty(kv: &(impl Kv + ?Sized), is_dirty: bool) -> Result<(), ipfs_cluster::consensus::Error> { ipfs_cluster::consensus::crdt::offline::mark_dirty(kv, is_dirty) } }
}

fn ipfs_cluster__consensus__crdt__offline__Info() {
    use ipfs_cluster::consensus::crdt::offline::Info as This;
    all_fields!(This, This { heads: Vec<Cid>, max_height: u64, is_dirty: bool });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__raft() {
    use ipfs_cluster::consensus::raft as _;
}

fn ipfs_cluster__consensus__raft__Raft() {
    use ipfs_cluster::consensus::raft::Raft as This;
    { async fn start(args: RaftArgs) -> Result<Arc<This>, ipfs_cluster::consensus::Error> { require_send(This::start(args)).await } }
    { fn launch(args: RaftArgs) -> BoxFuture<'static, Result<Arc<This>, ipfs_cluster::consensus::Error>> { This::launch(args, any::<_>()) } }
    { async fn supervise(this: &This, join: impl Fn(Vec<Multiaddr>)) -> String { This::supervise(this, join).await } }
    { fn supervise(this: &This, join: impl Send + Sync + Fn(Vec<Multiaddr>)) { require_send(This::supervise(this, join)); } }
    { async fn is_removal_confirmed(this: &This) -> bool { require_send(This::is_removal_confirmed(this)).await } }
    let _: fn(&This) -> Vec<PeerId> = This::members;
    implements!(This: ipfs_cluster::consensus::Consensus + Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__raft__RaftArgs() {
    use ipfs_cluster::consensus::raft::RaftArgs as This;
    all_fields!(This, This { config: Raft, peer: PeerId, db: Db, network: Network, is_staging: bool, events: Sender<PinsetEvent>, tasks: Tasks });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__consensus__raft__offline() {
    use ipfs_cluster::consensus::raft::offline as _;
    let _: fn(&Folder) -> Result<(), ipfs_cluster::consensus::Error> = ipfs_cluster::consensus::raft::offline::clean;
    let _: fn(&Folder, PeerId) -> Vec<PeerId> = ipfs_cluster::consensus::raft::offline::fellows;
}

fn ipfs_cluster__consensus__raft__offline__Folder() {
    use ipfs_cluster::consensus::raft::offline::Folder as This;
    all_fields!(This, This { path: PathBuf, map_size_bytes: u64, n_backups: usize });
    { fn require_only_go_state(this: &This) { let _: Result<(), _> = This::require_only_go_state(this); } }
    let _: fn(&Path, u64) -> Result<Db, Error> = This::open;
    let _: fn(&This) -> Option<Error> = This::damage;
    let _: fn(&This, ipfs_cluster::store::pages::Scope) -> Result<(), Error> = This::check;
    let _: fn(&This) -> Result<Option<StoredMembership>, ipfs_cluster::consensus::Error> = This::members;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__daemon() {
    use ipfs_cluster::daemon as _;
    { async fn run(args: RunArgs) -> Result<Ended, ipfs_cluster::daemon::Error> { require_send(ipfs_cluster::daemon::run(args)).await } }
    { async fn run_beside<F: Future<Output = ()>>(args: RunArgs, signals: Signals, foreground: impl FnOnce(Arc<dyn ClusterApi>) -> F) -> Result<Ended, ipfs_cluster::daemon::Error> { ipfs_cluster::daemon::run_beside::<F>(args, signals, foreground).await } }
    { fn run_beside<F: Future<Output = ()>>(args: RunArgs, signals: Signals, foreground: impl Send + Sync + FnOnce(Arc<dyn ClusterApi>) -> F) where F: Send + Sync { require_send(ipfs_cluster::daemon::run_beside::<F>(args, signals, foreground)); } }
    { async fn run_node(args: NodeArgs, announce: impl FnOnce(&Node)) -> Result<(), ipfs_cluster::daemon::Error> { ipfs_cluster::daemon::run_node(args, announce).await } }
    { fn run_node(args: NodeArgs, announce: impl Send + Sync + FnOnce(&Node)) { require_send(ipfs_cluster::daemon::run_node(args, announce)); } }
    { async fn run_until(args: RunArgs, signals: Signals) -> Result<Ended, ipfs_cluster::daemon::Error> { require_send(ipfs_cluster::daemon::run_until(args, signals)).await } }
}

fn ipfs_cluster__daemon__Ended() {
    use ipfs_cluster::daemon::Ended as This;
    variants!(This: This::BeforeStart | This::Stopped);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__Error() {
    use ipfs_cluster::daemon::Error as This;
    variants!(This: This::Step { .. } | This::NotReady | This::Panicked { .. });
    all_fields!(This, This::Step { step: &'static str, cause: String });
    let _: fn(String) -> This = This::Panicked;
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__RunArgs() {
    use ipfs_cluster::daemon::RunArgs as This;
    all_fields!(This, This { config: Config, identity: Identity, folder: PathBuf, bootstrap: Vec<Multiaddr>, leave: bool, no_trust: bool, start_empty: bool, embedded: bool, follows: bool });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__demo() {
    use ipfs_cluster::daemon::demo as _;
    constant!(ipfs_cluster::daemon::demo::MAX_PEERS: usize);
}

fn ipfs_cluster__daemon__demo__Demo() {
    use ipfs_cluster::daemon::demo::Demo as This;
    { async fn start(folder: PathBuf, n_peers: usize) -> Result<This, ipfs_cluster::daemon::Error> { require_send(This::start(folder, n_peers)).await } }
    { async fn start_with(consensus: Consensus, folder: PathBuf, n_peers: usize) -> Result<This, ipfs_cluster::daemon::Error> { require_send(This::start_with(consensus, folder, n_peers)).await } }
    let _: for<'this> fn(&'this This) -> &'this [ipfs_cluster::daemon::demo::DemoPeer] = This::peers;
    { async fn doing(this: &This) -> Vec<Doing> { require_send(This::doing(this)).await } }
    { async fn run<F: Future<Output = ()>>(this: This, show: impl FnMut(Vec<Doing>) -> F) -> Result<(), ipfs_cluster::daemon::Error> { This::run::<F>(this, show).await } }
    { fn run<F: Future<Output = ()>>(this: This, show: impl Send + Sync + FnMut(Vec<Doing>) -> F) where F: Send + Sync { require_send(This::run::<F>(this, show)); } }
    { async fn stop(this: This) { require_send(This::stop(this)).await } }
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__demo__DemoPeer() {
    use ipfs_cluster::daemon::demo::DemoPeer as This;
    some_fields!(This, This { name: String, id: PeerId, rest: Multiaddr, proxy: Multiaddr, pinsvc: Multiaddr, gateway: Multiaddr });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__demo__Doing() {
    use ipfs_cluster::daemon::demo::Doing as This;
    all_fields!(This, This { n_peers: usize, n_pinned: usize, n_others: usize, n_blocks: u64, n_bytes: u64 });
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__lock() {
    use ipfs_cluster::daemon::lock as _;
}

fn ipfs_cluster__daemon__lock__Lock() {
    use ipfs_cluster::daemon::lock::Lock as This;
    let _: fn(&Path) -> Result<This, String> = This::take;
    let _: fn(&Path) -> Result<(), String> = This::check;
    let _: fn(This) -> Result<(), String> = This::release;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__notify() {
    use ipfs_cluster::daemon::notify as _;
    let _: fn(&str) -> std::io::Result<()> = ipfs_cluster::daemon::notify::ready;
}

fn ipfs_cluster__daemon__offline() {
    use ipfs_cluster::daemon::offline as _;
    let _: fn(&Config) -> Result<(), ipfs_cluster::consensus::Error> = ipfs_cluster::daemon::offline::clean;
    { fn import(config: &Config, peer: PeerId, reader: impl Read, overrides: &Overrides) -> Result<u64, ipfs_cluster::consensus::Error> { ipfs_cluster::daemon::offline::import(config, peer, reader, overrides) } }
}

fn ipfs_cluster__daemon__offline__Offline() {
    use ipfs_cluster::daemon::offline::Offline as This;
    let _: fn(&Config) -> Result<This, Error> = This::open;
    let _: fn(&Config) -> Result<This, Error> = This::open_checked;
    let _: fn(&This) -> Pinset = This::pinset;
    { fn export(this: &This, out: impl Write) -> Result<u64, ipfs_cluster::state::Error> { This::export(this, out) } }
    let _: fn(&This) -> Result<Info, ipfs_cluster::consensus::Error> = This::info;
    let _: fn(&This, bool) -> Result<(), ipfs_cluster::consensus::Error> = This::mark_dirty;
    { fn dot(this: &This, out: impl Write) -> Result<(), ipfs_cluster::consensus::Error> { This::dot(this, out) } }
    { fn import(this: This, reader: impl Read, overrides: &Overrides) -> Result<u64, ipfs_cluster::consensus::Error> { This::import(this, reader, overrides) } }
    let _: fn(This) -> Result<(), ipfs_cluster::consensus::Error> = This::clean;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__daemon__signals() {
    use ipfs_cluster::daemon::signals as _;
}

fn ipfs_cluster__daemon__signals__Signals() {
    use ipfs_cluster::daemon::signals::Signals as This;
    let _: fn() -> std::io::Result<This> = This::listen;
    let _: fn() -> std::io::Result<This> = This::listen_beside_a_shell;
    { async fn first(this: &mut This) { require_send(This::first(this)).await } }
    { async fn escalate(this: This) { require_send(This::escalate(this)).await } }
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__informer() {
    use ipfs_cluster::informer as _;
}

fn ipfs_cluster__informer__Disk() {
    use ipfs_cluster::informer::Disk as This;
    let _: fn(&Disk, Client) -> This = This::new;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__informer__Informer() {
    use ipfs_cluster::informer::Informer as This;
    variants!(This: This::Disk { .. } | This::Tags { .. } | This::PinQueue { .. });
    let _: fn(ipfs_cluster::informer::Disk) -> This = This::Disk;
    let _: fn(ipfs_cluster::informer::Tags) -> This = This::Tags;
    let _: fn(ipfs_cluster::informer::PinQueue) -> This = This::PinQueue;
    let _: fn(&Config, &Client, &QueueSize) -> Vec<This> = This::configured;
    { async fn metrics(this: &This) -> Vec<Metric> { require_send(This::metrics(this)).await } }
    let _: fn(&This) -> Duration = This::metric_ttl;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__informer__PinQueue() {
    use ipfs_cluster::informer::PinQueue as This;
    let _: fn(&PinQueue, QueueSize) -> This = This::new;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__informer__QueueSize() {
    use ipfs_cluster::informer::QueueSize as This;
    same!(This, Arc<dyn Fn() -> u64 + Send + Sync>);
}

fn ipfs_cluster__informer__Tags() {
    use ipfs_cluster::informer::Tags as This;
    let _: fn(&Tags) -> This = This::new;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs() {
    use ipfs_cluster::ipfs as _;
    let _: fn(&dyn Kv) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Error> = ipfs_cluster::ipfs::keeper_rows;
}

fn ipfs_cluster__ipfs__Cause() {
    use ipfs_cluster::ipfs::Cause as This;
    variants!(This: This::DeadlineExceeded | This::Canceled);
    implements!(This: Clone + Copy + Debug + Display + Eq + std::error::Error + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__Client() {
    use ipfs_cluster::ipfs::Client as This;
    { async fn downloads(this: &This) { let _: Result<_, ipfs_cluster::ipfs::Error> = require_send(This::downloads(this)).await; } }
    { async fn traffic_with(this: &This, other: &PeerId) { let _: Result<_, ipfs_cluster::ipfs::Error> = require_send(This::traffic_with(this, other)).await; } }
    { async fn block_stream(this: &This, blocks: Receiver<Vec<Block>>) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::block_stream(this, blocks)).await } }
    { async fn put_blocks(this: &This, blocks: Vec<Block>) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::put_blocks(this, blocks)).await } }
    let _: fn(&This) -> bool = This::continues_burst;
    { async fn wait_for_gc_lock(this: &This) -> Result<Hold, ipfs_cluster::ipfs::Error> { require_send(This::wait_for_gc_lock(this)).await } }
    { async fn outlast_collection(this: &This) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::outlast_collection(this)).await } }
    { async fn carry_through_collection(this: &This, cid: Cid) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::carry_through_collection(this, cid)).await } }
    let _: fn(&This) -> bool = This::is_collecting;
    { async fn run(this: &This, command: &str) { let _: Result<_, ipfs_cluster::ipfs::Error> = require_send(This::run(this, command)).await; } }
    { async fn call<T: DeserializeOwned>(this: &This, command: &str) -> Result<T, ipfs_cluster::ipfs::Error> { This::call::<T>(this, command).await } }
    { fn call<T: DeserializeOwned>(this: &This, command: &str) where T: Send + Sync { require_send(This::call::<T>(this, command)); } }
    { async fn resolve(this: &This, path: &str) -> Result<Cid, ipfs_cluster::ipfs::Error> { require_send(This::resolve(this, path)).await } }
    { async fn config_key(this: &This, key: &str) -> Result<Value, ipfs_cluster::ipfs::Error> { require_send(This::config_key(this, key)).await } }
    let _: fn(&This, &Cid) -> Option<u64> = This::fetched_bytes;
    { async fn describe(this: &This, cid: &Cid) -> Result<FileInfo, ipfs_cluster::ipfs::Error> { require_send(This::describe(this, cid)).await } }
    { async fn put_empty_block(this: &This) { require_send(This::put_empty_block(this)).await } }
    { async fn lock_gc(this: &This, timeout: std::time::Duration) -> Hold { require_send(This::lock_gc(this, timeout)).await } }
    let _: fn(&This, Vec<Block>, std::time::Duration) -> Hold = This::lock_gc_later;
    { async fn lock_contended(this: &This) { require_send(This::lock_contended(this)).await } }
    { async fn has_all(this: &This, root: &Cid, n_bytes: u64) -> bool { require_send(This::has_all(this, root, n_bytes)).await } }
    { async fn read_block<const SIZE: usize>(this: &This, cid: &CidGeneric<SIZE>) -> Result<Bytes, ipfs_cluster::ipfs::Error> { This::read_block::<SIZE>(this, cid).await } }
    { fn read_block<const SIZE: usize>(this: &This, cid: &CidGeneric<SIZE>) { require_send(This::read_block::<SIZE>(this, cid)); } }
    { async fn has_whole_leaf(this: &This, cid: Cid) -> bool { require_send(This::has_whole_leaf(this, cid)).await } }
    { fn in_process(options: ipfs_cluster::ipfs::Options) -> Result<This, ipfs_cluster::ipfs::Error> { This::in_process(options, any::<Arc<_>>()) } }
    let _: fn(&IpfsHttp) -> Result<This, ipfs_cluster::ipfs::Error> = This::new;
    let _: fn(ipfs_cluster::ipfs::Options) -> Result<This, ipfs_cluster::ipfs::Error> = This::with_options;
    let _: fn(&This) -> Option<HeaderValue> = This::authorization;
    let _: fn(&This, PeerId) = This::identify_as;
    let _: fn(&This, &str) = This::set_peer_key;
    { async fn wait_ready(this: &This, stop: &CancellationToken) -> bool { require_send(This::wait_ready(this, stop)).await } }
    let _: fn(&This) -> Arc<Notify> = This::informer_trigger;
    let _: fn(&This) -> std::time::Duration = This::pin_timeout;
    let _: fn(&This) -> bool = This::is_cluster;
    let _: fn(&This) = This::set_embedded;
    let _: fn(&This) -> bool = This::is_embedded;
    { async fn test_link(this: &This, daemon: &PeerId, addresses: &[Multiaddr]) { let _: _ = require_send(This::test_link(this, daemon, addresses)).await; } }
    { async fn renew_link(this: &This, daemon: &PeerId, addresses: &[Multiaddr]) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::renew_link(this, daemon, addresses)).await } }
    { async fn fetch_block(this: &This, block: &Cid, timeout: std::time::Duration) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::fetch_block(this, block, timeout)).await } }
    { async fn ping(this: &This, daemon: &PeerId) { let _: _ = require_send(This::ping(this, daemon)).await; } }
    { async fn route_to(this: &This, daemon: &PeerId) { let _: Option<_> = require_send(This::route_to(this, daemon)).await; } }
    { async fn pin_local(this: &This, pin: &Pin) { let _: Result<_, ipfs_cluster::ipfs::Error> = require_send(This::pin_local(this, pin)).await; } }
    { async fn pin_offline(this: &This, cid: &Cid, depth: i64) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::pin_offline(this, cid, depth)).await } }
    { async fn has_pin(this: &This, cid: &Cid) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::has_pin(this, cid)).await } }
    { async fn has_direct_pin(this: &This, cid: &Cid) -> bool { require_send(This::has_direct_pin(this, cid)).await } }
    let _: fn(&This) -> bool = This::is_responding;
    { async fn has_block(this: &This, cid: &Cid) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::has_block(this, cid)).await } }
    { async fn may_have_block(this: &This, cid: &Cid) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::may_have_block(this, cid)).await } }
    let _: fn(&This, Arc<dyn Kv>, bool) = This::expect_go_cluster;
    let _: fn(&This) -> bool = This::is_go_cluster;
    let _: fn(&This) -> Option<PeerId> = This::lower_cluster_id;
    let _: fn(&This) -> bool = This::trusts_go_cluster;
    { async fn kind_changed(this: &This) { require_send(This::kind_changed(this)).await } }
    let _: fn(&This, &Cid) -> bool = This::is_unobserved;
    { async fn retain_pinned_behind_proxy(this: &This, pins: &mut Vec<Pin>) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::retain_pinned_behind_proxy(this, pins)).await } }
    { async fn recheck_root(this: &This, cid: &Cid) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::recheck_root(this, cid)).await } }
    { async fn before_pin(this: &This, cid: &Cid) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::before_pin(this, cid)).await } }
    { async fn ensure_marker(this: &This, me: &PeerId) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::ensure_marker(this, me)).await } }
    { async fn is_shared_pin(this: &This, pin: &Pin) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::is_shared_pin(this, pin)).await } }
    { async fn has_marker_of(this: &This, peer: &PeerId) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::has_marker_of(this, peer)).await } }
    { async fn adopt_pins(this: &This, cids: Vec<Cid>) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::adopt_pins(this, cids)).await } }
    let _: fn(&This, &Cid) -> Result<bool, ipfs_cluster::ipfs::Error> = This::is_foreign_pin;
    { async fn pin_ls_cid(this: &This, cid: &Cid, depth: i64) -> Result<IpfsPinStatus, ipfs_cluster::ipfs::Error> { require_send(This::pin_ls_cid(this, cid, depth)).await } }
    { async fn pin_state(this: &This, cid: &Cid, depth: i64) -> Result<(IpfsPinStatus, String), ipfs_cluster::ipfs::Error> { require_send(This::pin_state(this, cid, depth)).await } }
    { async fn look_up_pin(this: &This, cid: &Cid, depth: i64) { let _: Result<_, ipfs_cluster::ipfs::Error> = require_send(This::look_up_pin(this, cid, depth)).await; } }
    { async fn holds_all(this: &This, cids: &[Cid], depth: i64) -> Result<bool, ipfs_cluster::ipfs::Error> { require_send(This::holds_all(this, cids, depth)).await } }
    { async fn unpinned_among(this: &This, cids: Vec<Cid>, n_pins: usize) -> Vec<Cid> { require_send(This::unpinned_among(this, cids, n_pins)).await } }
    { async fn has_pins(this: &This, cids: &[Cid]) -> Vec<Option<bool>> { require_send(This::has_pins(this, cids)).await } }
    let _: fn(&This, &'static [&'static str]) -> BoxStream<'static, Result<(Cid, IpfsPinStatus), ipfs_cluster::ipfs::Error>> = This::pin_ls;
    { async fn measure(this: &This, root: &Cid, max_bytes: u64) { let _: Result<Option<_>, ipfs_cluster::ipfs::Error> = require_send(This::measure(this, root, max_bytes)).await; } }
    { async fn resolve_afresh(this: &This, path: &str) -> Result<Cid, ipfs_cluster::ipfs::Error> { require_send(This::resolve_afresh(this, path)).await } }
    { async fn ipns_record(this: &This, name: &str, is_offline: bool) -> Result<Vec<u8>, ipfs_cluster::ipfs::Error> { require_send(This::ipns_record(this, name, is_offline)).await } }
    { async fn put_ipns_record(this: &This, name: &str, record: &[u8]) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::put_ipns_record(this, name, record)).await } }
    { async fn pin(this: &This, pin: &Pin) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::pin(this, pin)).await } }
    { async fn pin_counting(this: &This, pin: &Pin, progress: &Progress) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::pin_counting(this, pin, progress)).await } }
    { async fn pin_after_lookup(this: &This, pin: &Pin, progress: &Progress) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::pin_after_lookup(this, pin, any::<Option<_>>(), progress)).await } }
    let _: fn(&This) -> bool = This::merges_pins;
    { async fn unpin(this: &This, cid: &Cid) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::unpin(this, cid)).await } }
    { async fn probe_read(this: &This, cid: &Cid) { let _: _ = require_send(This::probe_read(this, cid)).await; } }
    { async fn probe_write(this: &This) { let _: _ = require_send(This::probe_write(this)).await; } }
    let _: fn(&This) -> bool = This::is_disk_full;
    let _: fn(&This) -> u64 = This::n_failed_uploads;
    { async fn hold(this: &This, timeout: std::time::Duration) -> Hold { require_send(This::hold(this, timeout)).await } }
    let _: fn(&This, Arc<dyn Kv>) -> Result<(), Error> = This::open_keepers;
    { async fn keeper_due(this: &This) { require_send(This::keeper_due(this)).await } }
    let _: fn(&This, bool) -> Vec<DueKeeper> = This::take_due_keepers;
    let _: fn(&This, &Cid) -> bool = This::is_keeper;
    { async fn dismiss_keeper(this: &This, root: &Cid) { require_send(This::dismiss_keeper(this, root)).await } }
    { async fn swarm_reconnect(this: &This, peer: &PeerId) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::swarm_reconnect(this, peer)).await } }
    { async fn repo_stat(this: &This) -> Result<IpfsRepoStat, ipfs_cluster::ipfs::Error> { require_send(This::repo_stat(this)).await } }
    { async fn size_of(this: &This, cid: &Cid) -> Result<u64, ipfs_cluster::ipfs::Error> { require_send(This::size_of(this, cid)).await } }
    { async fn stored_size_of(this: &This, cid: &Cid) -> Result<u64, ipfs_cluster::ipfs::Error> { require_send(This::stored_size_of(this, cid)).await } }
    { async fn stored_sizes_of(this: &This, cids: Vec<Cid>) -> Vec<Option<u64>> { require_send(This::stored_sizes_of(this, cids)).await } }
    { async fn repo_gc(this: &This) -> (Vec<RepoGcKey>, Option<ipfs_cluster::ipfs::Error>) { require_send(This::repo_gc(this)).await } }
    { async fn block_get(this: &This, cid: &Cid) -> Result<Bytes, ipfs_cluster::ipfs::Error> { require_send(This::block_get(this, cid)).await } }
    { async fn find_corrupt_blocks(this: &This) { let _: Result<Option<_>, ipfs_cluster::ipfs::Error> = require_send(This::find_corrupt_blocks(this)).await; } }
    { async fn id(this: &This) -> Result<IpfsId, ipfs_cluster::ipfs::Error> { require_send(This::id(this)).await } }
    { async fn swarm_peers(this: &This) -> Result<Vec<PeerId>, ipfs_cluster::ipfs::Error> { require_send(This::swarm_peers(this)).await } }
    { async fn swarm_routes(this: &This) { let _: Result<HashMap<PeerId, _>, ipfs_cluster::ipfs::Error> = require_send(This::swarm_routes(this)).await; } }
    { async fn swarm_connect(this: &This, address: &Multiaddr) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::swarm_connect(this, address)).await } }
    let _: fn(&This, Arc<dyn Kv>) -> Result<(), Error> = This::load_temp_pins;
    { async fn temp_pin_due(this: &This) { require_send(This::temp_pin_due(this)).await } }
    let _: fn(&This, bool) -> Vec<DueKeeper> = This::take_due_temp_pins;
    let _: fn(&This, &Cid) -> bool = This::awaits_other_peer;
    let _: fn(&This, &Cid) -> bool = This::is_temp_pin;
    let _: fn(&This, &Cid) -> bool = This::is_awaited;
    let _: fn(&This) -> HashSet<Cid> = This::awaited_pins;
    let _: fn(&This, &Cid) = This::on_replicated;
    let _: fn(&This, &Cid) = This::on_unpinned;
    { async fn assign_temp_pins(this: &This, earlier: &[Kept], last: &Kept) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::assign_temp_pins(this, earlier, last, any::<_>())).await } }
    { async fn restore_temp_pins(this: &This) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::restore_temp_pins(this)).await } }
    { async fn release_temp_pin(this: &This, root: &Cid) { require_send(This::release_temp_pin(this, root)).await } }
    { async fn verify(this: &This, pin: &Pin) -> Result<Verified, ipfs_cluster::ipfs::Error> { require_send(This::verify(this, pin)).await } }
    { async fn verify_hashes(this: &This, pin: &Pin) -> Result<Verified, ipfs_cluster::ipfs::Error> { require_send(This::verify_hashes(this, pin)).await } }
    { async fn repair(this: &This, pin: &Pin, progress: &Progress) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::repair(this, pin, progress)).await } }
    { async fn refetch(this: &This, pin: &Pin, progress: &Progress) -> Result<Verified, ipfs_cluster::ipfs::Error> { require_send(This::refetch(this, pin, progress)).await } }
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__DueKeeper() {
    use ipfs_cluster::ipfs::DueKeeper as This;
    all_fields!(This, This { root: Cid, pins: Vec<Cid>, is_submitted: bool });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__Error() {
    use ipfs_cluster::ipfs::Error as This;
    variants!(This: This::Daemon { .. } | This::Refused { .. } | This::Unreachable { .. } | This::Limit { .. } | This::Reply { .. } | This::UnpinDisabled | This::NoBlocks | This::Argument { .. } | This::Journal { .. });
    all_fields!(This, This::Daemon { path: String, status: u16, message: String });
    all_fields!(This, This::Refused { path: String, status: u16, body: String });
    all_fields!(This, This::Unreachable { method: &'static str, url: String, cause: String });
    let _: fn(Cause) -> This = This::Limit;
    let _: fn(String) -> This = This::Reply;
    let _: fn(String) -> This = This::Argument;
    let _: fn(String) -> This = This::Journal;
    let _: fn(&This) -> bool = This::is_stall;
    let _: fn(&This) -> bool = This::is_late;
    let _: fn(&This) -> bool = This::is_busy;
    let _: fn(&This) -> bool = This::is_unverifiable;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + From<Cause> + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__Hold() {
    use ipfs_cluster::ipfs::Hold as This;
    { const fn is_held(this: &This) -> bool { This::is_held(this) } }
    { const fn is_unsupported(this: &This) -> bool { This::is_unsupported(this) } }
    { async fn pin_roots(this: This, roots: &[Cid], n_bytes: u64) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::pin_roots(this, roots, n_bytes)).await } }
    { async fn keep(this: This, roots: &[Cid], n_bytes: u64) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::keep(this, roots, n_bytes)).await } }
    { async fn keep_until(this: This, nodes: Vec<Block>, pins: &[Cid], n_bytes: u64) -> Result<Kept, ipfs_cluster::ipfs::Error> { require_send(This::keep_until(this, nodes, pins, n_bytes)).await } }
    { async fn pin_temporarily(this: This, nodes: Vec<Block>, pins: &[Cid], n_bytes: u64) -> Result<Kept, ipfs_cluster::ipfs::Error> { require_send(This::pin_temporarily(this, nodes, pins, n_bytes)).await } }
    { async fn pin_temporarily_for(this: This, nodes: Vec<Block>, n_bytes: u64) -> Result<Kept, ipfs_cluster::ipfs::Error> { require_send(This::pin_temporarily_for(this, nodes, any::<_>(), n_bytes)).await } }
    implements!(This: Send + Unpin);
}

fn ipfs_cluster__ipfs__IpfsPinStatus() {
    use ipfs_cluster::ipfs::IpfsPinStatus as This;
    variants!(This: This::Bug | This::Error | This::Direct | This::Recursive | This::Indirect | This::Unpinned | This::Below { .. });
    let _: fn(TrackerStatus) -> This = This::Below;
    let _: fn(&str) -> This = This::parse;
    let _: fn(This, i64) -> bool = This::is_pinned;
    let _: fn(This) -> TrackerStatus = This::to_tracker_status;
    implements!(This: Clone + Copy + Debug + Eq + Hash + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__Kept() {
    use ipfs_cluster::ipfs::Kept as This;
    let _: for<'this> fn(&'this This) -> &'this Cid = This::root;
    let _: fn(This) = This::submitted;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__Options() {
    use ipfs_cluster::ipfs::Options as This;
    all_fields!(This, This { node_multiaddress: String, ipfs_request_timeout: std::time::Duration, pin_timeout: std::time::Duration, unpin_timeout: std::time::Duration, repogc_timeout: std::time::Duration, informer_trigger_interval: u64, unpin_disable: bool, api_auth: ApiAuth });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
    implements!(['any] This: From<&'any IpfsHttp>);
}

fn ipfs_cluster__ipfs__Progress() {
    use ipfs_cluster::ipfs::Progress as This;
    all_fields!(This, This { n_blocks: std::sync::atomic::AtomicU64, has_begun: AtomicBool });
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__ipfs__Verified() {
    use ipfs_cluster::ipfs::Verified as This;
    variants!(This: This::Whole | This::NotPinned | This::Damaged { .. });
    let _: fn(String) -> This = This::Damaged;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__memory() {
    use ipfs_cluster::memory as _;
}

fn ipfs_cluster__memory__Memory() {
    use ipfs_cluster::memory::Memory as This;
    let _: fn(u64) -> This = This::new;
    let _: fn(&This, u64) -> This = This::or_limit;
    { const fn is_limited(this: &This) -> bool { This::is_limited(this) } }
    let _: fn(&This) -> Option<Pool> = This::pool;
    { async fn take(this: &This, n_bytes: u64) -> Share { require_send(This::take(this, n_bytes)).await } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__monitor() {
    use ipfs_cluster::monitor as _;
    constant!(ipfs_cluster::monitor::ALERTS_CAPACITY: usize);
    constant!(ipfs_cluster::monitor::PING: &str);
}

fn ipfs_cluster__monitor__Error() {
    use ipfs_cluster::monitor::Error as This;
    variants!(This: This::Network { .. });
    let _: fn(ipfs_cluster::net::Error) -> This = This::Network;
    implements!(This: Debug + Display + std::error::Error + From<ipfs_cluster::net::Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__monitor__Members() {
    use ipfs_cluster::monitor::Members as This;
    same!(This, Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>);
}

fn ipfs_cluster__monitor__Monitor() {
    use ipfs_cluster::monitor::Monitor as This;
    let _: fn(MonitorArgs) -> Result<This, ipfs_cluster::monitor::Error> = This::start;
    { fn start_on(args: MonitorArgs) -> Result<This, ipfs_cluster::monitor::Error> { This::start_on(any::<Option<Arc<_>>>(), args) } }
    let _: fn(&This, &str) -> Vec<Metric> = This::latest_valid;
    let _: fn(&This, &str, &PeerId) -> Option<Metric> = This::latest_of;
    let _: fn(&This, &str) -> Vec<(PeerId, i64)> = This::last_received;
    let _: fn(&This, &PeerId) -> Option<Duration> = This::clock_skew;
    let _: fn(&This) -> Vec<String> = This::names;
    let _: fn(&This, PeerId, std::time::Duration) = This::assume_alive;
    let _: fn(&This, &PeerId) = This::forget_peer;
    let _: fn(&This, Metric) = This::publish;
    let _: fn(&This) -> Option<tokio::sync::watch::Receiver<usize>> = This::subscribers;
    let _: fn(&This, &str, PeerId) = This::withdraw;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__monitor__MonitorArgs() {
    use ipfs_cluster::monitor::MonitorArgs as This;
    all_fields!(This, This { config: Pubsubmon, peer: PeerId, network: Option<Network>, alerts: Sender<Alert>, members: Option<ipfs_cluster::monitor::Members>, tasks: Tasks });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__net() {
    use ipfs_cluster::net as _;
    { async fn resolve(name: &Multiaddr) -> Vec<Multiaddr> { require_send(ipfs_cluster::net::resolve(name)).await } }
}

fn ipfs_cluster__net__Blocks() {
    use ipfs_cluster::net::Blocks as This;
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    impl<T> This for Minimal<T> where Self: Send + Sync {
        fn block(&self, _: &Cid) -> Option<Vec<u8>> { any() }
    }
    impl<T> This for Complete<T> where Self: Send + Sync {
        fn block(&self, _: &Cid) -> Option<Vec<u8>> { any() }
        fn size(&self, _: &Cid) -> Option<usize> { any() }
        fn is_withheld(&self, _: &Cid, _: &PeerId) -> bool { any() }
    }
}

fn ipfs_cluster__net__Connection() {
    use ipfs_cluster::net::Connection as This;
    all_fields!(This, This { peer: PeerId, addr: Multiaddr, is_outbound: bool, latency: Option<std::time::Duration>, identity: Option<Arc<ipfs_cluster::net::Identity>> });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Contact() {
    use ipfs_cluster::net::Contact as This;
    all_fields!(This, This { peer: PeerId, addrs: Vec<Multiaddr> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Digest() {
    use ipfs_cluster::net::Digest as This;
    same!(This, fn(u64, u8, &[u8]) -> Option<Multihash<64>>);
}

fn ipfs_cluster__net__Error() {
    use ipfs_cluster::net::Error as This;
    variants!(This: This::AddressInUse { .. } | This::Listen { .. } | This::UnsupportedListenAddress { .. } | This::NoListenAddress { .. } | This::Dns { .. } | This::Keypair { .. } | This::NotPrivate | This::GossipSettings { .. } | This::NoPeerId { .. } | This::Unresolved { .. } | This::Dial { .. } | This::OpenToSelf | This::Open { .. } | This::OpenTimeout { .. } | This::Unsupported { .. } | This::AlreadyAccepted { .. } | This::Unverifiable { .. } | This::AlreadySubscribed { .. } | This::NoDhtPeers | This::NotProvided | This::Busy | This::Stopped);
    all_fields!(This, This::AddressInUse { addr: Multiaddr });
    all_fields!(This, This::Listen { addr: Multiaddr, reason: String });
    all_fields!(This, This::UnsupportedListenAddress { addr: Multiaddr });
    all_fields!(This, This::NoListenAddress { addrs: String });
    all_fields!(This, This::Dns { source: std::io::Error });
    all_fields!(This, This::Keypair { reason: String });
    all_fields!(This, This::GossipSettings { reason: String });
    all_fields!(This, This::NoPeerId { addr: Multiaddr });
    all_fields!(This, This::Unresolved { addr: Multiaddr });
    all_fields!(This, This::Dial { peer: PeerId, reason: String });
    all_fields!(This, This::Open { peer: PeerId, reason: String });
    all_fields!(This, This::OpenTimeout { peer: PeerId, protocols: String, limit: std::time::Duration });
    all_fields!(This, This::Unsupported { peer: PeerId, protocols: String });
    all_fields!(This, This::AlreadyAccepted { protocol: &'static str });
    all_fields!(This, This::Unverifiable { cid: Cid, code: u64 });
    all_fields!(This, This::AlreadySubscribed { topic: String });
    { fn dial_failure(this: &This) { let _: Option<_> = This::dial_failure(this); } }
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Fetched() {
    use ipfs_cluster::net::Fetched as This;
    all_fields!(This, This { block: Bytes, from: Option<PeerId> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Figures() {
    use ipfs_cluster::net::Figures as This;
    same!(This, Stats);
}

fn ipfs_cluster__net__Identity() {
    use ipfs_cluster::net::Identity as This;
    all_fields!(This, This { public_key: Vec<u8>, agent: String, protocols: Vec<String>, addrs: Vec<Multiaddr> });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Judge() {
    use ipfs_cluster::net::Judge as This;
    same!(This, fn(&[u8], &[u8], Option<&[u8]>) -> bool);
}

fn ipfs_cluster__net__Limits() {
    use ipfs_cluster::net::Limits as This;
    all_fields!(This, This { max_connections: Option<u32>, max_incoming: Option<u32> });
    implements!(This: Clone + Copy + Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Members() {
    use ipfs_cluster::net::Members as This;
    same!(This, Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>);
}

fn ipfs_cluster__net__Message() {
    use ipfs_cluster::net::Message as This;
    all_fields!(This, This { source: PeerId, from: PeerId, data: Vec<u8> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Network() {
    use ipfs_cluster::net::Network as This;
    let _: fn(&This, Arc<dyn Fn(&PeerId) -> bool + Send + Sync>, Vec<PeerId>) = This::reserve_for;
    let _: fn(&This, &PeerId) -> bool = This::has_trusted_quota;
    let _: fn(&This, Arc<dyn Blocks>) = This::serve_blocks;
    let _: fn(&This, &[Cid]) = This::blocks_stored;
    let _: fn(&This, &Cid) -> Result<(), ipfs_cluster::net::Error> = This::check_verifiable;
    { async fn fetch_block(this: &This, cid: Cid, likely: &[PeerId]) -> Result<Bytes, ipfs_cluster::net::Error> { require_send(This::fetch_block(this, cid, likely)).await } }
    { async fn fetch_block_from(this: &This, cid: Cid, likely: &[PeerId], missing: Option<Arc<Notify>>) -> Result<Fetched, ipfs_cluster::net::Error> { require_send(This::fetch_block_from(this, cid, likely, missing)).await } }
    { async fn fetch_block_in(this: &This, cid: Cid, likely: &[PeerId], missing: Arc<Notify>) -> Result<Fetched, ipfs_cluster::net::Error> { require_send(This::fetch_block_in(this, any::<_>(), cid, likely, missing)).await } }
    { async fn ask_provider(this: &This, peer: PeerId, cid: Cid) { require_send(This::ask_provider(this, peer, cid)).await } }
    { async fn fetch_block_only_from(this: &This, cid: Cid, likely: &[PeerId], only: Arc<[PeerId]>) -> Result<Fetched, ipfs_cluster::net::Error> { require_send(This::fetch_block_only_from(this, cid, likely, only)).await } }
    let _: fn(&This, &PeerId) -> bool = This::is_member;
    let _: fn(&This, &PeerId) -> Vec<Cid> = This::wantlist_of;
    { async fn bitswap_stat(this: &This) -> Result<ipfs_cluster::net::Stat, ipfs_cluster::net::Error> { require_send(This::bitswap_stat(this)).await } }
    let _: fn(&This) -> Vec<ipfs_cluster::net::Connection> = This::connections;
    let _: fn(&This, &PeerId) -> Option<Arc<ipfs_cluster::net::Identity>> = This::identity_of;
    let _: fn(&This) -> Vec<Contact> = This::known_peers;
    let _: fn(&This) -> Vec<Multiaddr> = This::sockets;
    { async fn connect(this: &This, addr: &Multiaddr) -> Result<PeerId, ipfs_cluster::net::Error> { require_send(This::connect(this, addr)).await } }
    { async fn dial_at(this: &This, contact: &Contact) -> Result<(), ipfs_cluster::net::Error> { require_send(This::dial_at(this, contact)).await } }
    { async fn disconnect(this: &This, peer: PeerId, addr: Option<Multiaddr>) -> Result<usize, ipfs_cluster::net::Error> { require_send(This::disconnect(this, peer, addr)).await } }
    { async fn providers_at(this: &This, server: &Contact, key: &[u8]) -> std::io::Result<Vec<Contact>> { require_send(This::providers_at(this, any::<_>(), server, key)).await } }
    { async fn closest_at(this: &This, server: &Contact, key: &[u8]) -> std::io::Result<Vec<Contact>> { require_send(This::closest_at(this, any::<_>(), server, key)).await } }
    { async fn provide(this: &This, cid: &Cid) -> Result<(), ipfs_cluster::net::Error> { require_send(This::provide(this, cid)).await } }
    { async fn put_value(this: &This, key: Vec<u8>, value: Vec<u8>) -> Result<(), ipfs_cluster::net::Error> { require_send(This::put_value(this, key, value)).await } }
    { async fn add_provider<'a>(this: &This, server: &Contact, multihashes: impl Iterator<Item = &'a [u8]>) -> std::io::Result<()> { This::add_provider(this, any::<_>(), server, multihashes).await } }
    { fn add_provider<'a>(this: &This, server: &Contact, multihashes: impl Send + Sync + Iterator<Item = &'a [u8]>) { require_send(This::add_provider(this, any::<_>(), server, multihashes)); } }
    { async fn closest_servers(this: &This, key: &[u8]) -> Result<Vec<Contact>, ipfs_cluster::net::Error> { require_send(This::closest_servers(this, any::<_>(), key)).await } }
    { async fn find_providers(this: &This, cid: &Cid) -> Result<Receiver<Contact>, ipfs_cluster::net::Error> { require_send(This::find_providers(this, cid)).await } }
    { async fn get_values(this: &This, key: Vec<u8>) -> Result<Receiver<Vec<u8>>, ipfs_cluster::net::Error> { require_send(This::get_values(this, key)).await } }
    { async fn import_addr(this: &This, addr: &Multiaddr) -> Result<PeerId, ipfs_cluster::net::Error> { require_send(This::import_addr(this, addr)).await } }
    { async fn start(args: ipfs_cluster::net::NetworkArgs<'_>) -> Result<This, ipfs_cluster::net::Error> { require_send(This::start(args)).await } }
    { async fn start_open(args: OpenArgs) -> Result<This, ipfs_cluster::net::Error> { require_send(This::start_open(args)).await } }
    { async fn start_open_announcing(args: OpenArgs, announce: Vec<Multiaddr>) -> Result<This, ipfs_cluster::net::Error> { require_send(This::start_open_announcing(args, announce)).await } }
    { async fn start_open_with(args: OpenArgs) -> Result<This, ipfs_cluster::net::Error> { require_send(This::start_open_with(args, any::<_>())).await } }
    { const fn local_peer(this: &This) -> PeerId { This::local_peer(this) } }
    let _: fn(&This) -> Vec<Multiaddr> = This::listen_addrs;
    let _: fn(&This, &[PeerId]) -> Vec<Multiaddr> = This::addrs_of;
    let _: fn(&This) -> Vec<PeerId> = This::connected_peers;
    let _: fn(&This, &Multiaddr) -> Result<PeerId, ipfs_cluster::net::Error> = This::add_addr;
    let _: fn(&This, &Multiaddr) -> Result<PeerId, ipfs_cluster::net::Error> = This::learn_addr;
    let _: fn(&This, &PeerId) -> BTreeSet<IpAddr> = This::ips_of;
    let _: fn(&This, &[PeerId]) = This::keep_addrs_of;
    { fn foreign_peers<'this>(this: &'this This) { let _: &'this _ = This::foreign_peers(this); } }
    let _: fn(&This, &PeerId) = This::forget;
    { fn protect(this: &This, peers: impl IntoIterator<Item = PeerId>) { This::protect(this, peers) } }
    let _: fn(&This, Members) = This::protect_members;
    let _: fn(&This, Members) = This::never_ban;
    let _: fn(&This) -> Vec<String> = This::peerstore_lines;
    { async fn bootstrap(this: &This, wanted: usize) -> Result<Vec<PeerId>, ipfs_cluster::net::Error> { require_send(This::bootstrap(this, wanted)).await } }
    { async fn dial(this: &This, peer: PeerId) -> Result<(), ipfs_cluster::net::Error> { require_send(This::dial(this, peer)).await } }
    let _: fn(&This, &str, ipfs_cluster::net::Validator) -> Result<Receiver<ipfs_cluster::net::Message>, ipfs_cluster::net::Error> = This::subscribe;
    let _: fn(&This, &str, Vec<u8>) = This::publish;
    let _: fn(&This, &str) -> Option<tokio::sync::watch::Receiver<usize>> = This::subscribers;
    let _: fn(&This) -> Bandwidths = This::bandwidth;
    let _: fn(&This) -> Stats = This::figures;
    let _: fn(&This) -> Stats = This::stats;
    { async fn open(this: &This, peer: PeerId, protocols: &[&'static str]) -> Result<(ipfs_cluster::net::Stream, &'static str), ipfs_cluster::net::Error> { require_send(This::open(this, peer, protocols)).await } }
    let _: fn(&This, &[&'static str], usize) -> Result<Receiver<(PeerId, ipfs_cluster::net::Stream)>, ipfs_cluster::net::Error> = This::accept;
    let _: fn(&This, &PeerId, &str) -> bool = This::speaks;
    let _: fn(&This) -> (usize, usize) = This::n_streams;
    let _: fn(&This) -> tokio::sync::broadcast::Receiver<ipfs_cluster::net::PeerEvent> = This::peer_events;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__net__NetworkArgs() {
    use ipfs_cluster::net::NetworkArgs as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { keypair: Keypair, secret: Option<[u8; 32]>, config: &'a Cluster, peerstore: Vec<Multiaddr>, tasks: Tasks });
    }
    implements!(['a] This<'a>: Send + Sync + Unpin);
}

fn ipfs_cluster__net__OpenArgs() {
    use ipfs_cluster::net::OpenArgs as This;
    all_fields!(This, This { keypair: Keypair, secret: Option<[u8; 32]>, judge: ipfs_cluster::net::Judge, listen: Vec<Multiaddr>, bootstrap: Vec<Multiaddr>, mdns: bool, blocks: Arc<dyn Blocks>, digest: ipfs_cluster::net::Digest, tasks: Tasks });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__net__Opened() {
    use ipfs_cluster::net::Opened as This;
    same!(This, ([(&'static str, &'static str); 6], u64));
}

fn ipfs_cluster__net__PeerEvent() {
    use ipfs_cluster::net::PeerEvent as This;
    variants!(This: This::Connected { .. } | This::Disconnected { .. } | This::Identified { .. });
    let _: fn(PeerId) -> This = This::Connected;
    let _: fn(PeerId) -> This = This::Disconnected;
    let _: fn(PeerId) -> This = This::Identified;
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Stat() {
    use ipfs_cluster::net::Stat as This;
    all_fields!(This, This { wantlist: Vec<Cid>, peers: Vec<PeerId>, messages_received: u64, blocks_received: u64, data_received: u64, dup_blocks_received: u64, dup_data_received: u64, blocks_sent: u64, data_sent: u64 });
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Stats() {
    use ipfs_cluster::net::Stats as This;
    all_fields!(This, This { connections: [(&'static str, i64); 2], opened: Vec<ipfs_cluster::net::Opened>, key_types: Vec<(&'static str, &'static str, u64)>, identified: [(&'static str, u64); 2], streams: BTreeMap<String, [i64; 2]>, traffic: Bandwidths, limits: ipfs_cluster::net::Limits });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__net__Stream() {
    use ipfs_cluster::net::Stream as This;
    { async fn is_cut(this: &mut This) -> bool { require_send(This::is_cut(this)).await } }
    implements!(This: futures::io::AsyncRead + futures::io::AsyncWrite + Debug + Send + Unpin);
}

fn ipfs_cluster__net__Validator() {
    use ipfs_cluster::net::Validator as This;
    same!(This, Arc<dyn Fn(&PeerId, &[u8]) -> bool + Send + Sync>);
}

fn ipfs_cluster__net__host() {
    use ipfs_cluster::net::host as _;
    constant!(ipfs_cluster::net::host::HTTP: &str);
}

fn ipfs_cluster__net__host__Host() {
    use ipfs_cluster::net::host::Host as This;
    { async fn start(args: HostArgs) -> Result<This, ipfs_cluster::net::Error> { require_send(This::start(args)).await } }
    { async fn serve(args: HostArgs, protocol: &'static str, capacity: usize) -> Result<(This, Receiver<(PeerId, ipfs_cluster::net::Stream)>), ipfs_cluster::net::Error> { require_send(This::serve(args, protocol, capacity)).await } }
    { const fn local_peer(this: &This) -> PeerId { This::local_peer(this) } }
    let _: fn(&This) -> Vec<Multiaddr> = This::listen_addrs;
    { async fn open(this: &This, peer: PeerId, addrs: &[Multiaddr], protocol: &'static str) -> Result<ipfs_cluster::net::Stream, ipfs_cluster::net::Error> { require_send(This::open(this, peer, addrs, protocol)).await } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__net__host__HostArgs() {
    use ipfs_cluster::net::host::HostArgs as This;
    all_fields!(This, This { keypair: Keypair, secret: Option<[u8; 32]>, listen: Vec<Multiaddr>, tasks: Tasks });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__net__ports() {
    use ipfs_cluster::net::ports as _;
    let _: fn(&Multiaddr) -> Result<(), ipfs_cluster::net::Error> = ipfs_cluster::net::ports::check_free;
    let _: fn(&[Multiaddr]) -> Option<Vec<Multiaddr>> = ipfs_cluster::net::ports::moved;
    let _: fn(&Multiaddr) -> Option<u16> = ipfs_cluster::net::ports::port;
}

fn ipfs_cluster__node() {
    use ipfs_cluster::node as _;
    let _: fn(&Path) -> Option<Multiaddr> = ipfs_cluster::node::socket_address;
}

fn ipfs_cluster__node__Error() {
    use ipfs_cluster::node::Error as This;
    variants!(This: This::Start { .. } | This::Stopped | This::Store { .. } | This::Write { .. } | This::Full | This::NotPinned | This::PinnedRecursively { .. } | This::IsPinnedRecursively { .. } | This::UpdateFrom | This::UpdateTo | This::NotFound { .. } | This::BadPath { .. } | This::NoPath { .. } | This::Collecting | This::Message { .. });
    let _: fn(String) -> This = This::Start;
    let _: fn(Arc<Error>) -> This = This::Store;
    let _: fn(String) -> This = This::Write;
    let _: fn(Cid) -> This = This::PinnedRecursively;
    let _: fn(Cid) -> This = This::IsPinnedRecursively;
    let _: fn(Cid) -> This = This::NotFound;
    let _: fn(String) -> This = This::BadPath;
    let _: fn(String) -> This = This::NoPath;
    let _: fn(String) -> This = This::Message;
    implements!(This: Clone + Debug + Display + std::error::Error + From<Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__node__Node() {
    use ipfs_cluster::node::Node as This;
    { async fn start(args: NodeArgs) -> Result<This, ipfs_cluster::node::Error> { require_send(This::start(args)).await } }
    { fn start_with(args: NodeArgs) -> BoxFuture<'static, Result<This, ipfs_cluster::node::Error>> { This::start_with(args, any::<_>()) } }
    { fn store(this: &This) { let _: _ = This::store(this); } }
    { fn stored_blocks(this: &This) { let _: Box<_> = This::stored_blocks(this); } }
    { fn peer_keys<'this>(this: &'this This) { let _: &'this _ = This::peer_keys(this); } }
    { fn set_member_blocks(this: &This) { This::set_member_blocks(this, any::<Box<dyn Fn() -> Option<Arc<_>> + Send + Sync>>()) } }
    let _: fn(&This, Handler) = This::set_link_handler;
    let _: fn(&This) -> bool = This::has_swarm_key;
    { fn denylist(this: &This) { let _: Option<Box<dyn Fn() -> Arc<_> + Send + Sync>> = This::denylist(this); } }
    { fn denylist_fault(this: &This) -> impl Fn() -> String + Send + Sync + use<> { This::denylist_fault(this) } }
    { fn connectivity(this: &This) { let _: _ = This::connectivity(this); } }
    let _: for<'this> fn(&'this This) -> &'this Multiaddr = This::socket;
    let _: for<'this> fn(&'this This) -> &'this [Multiaddr] = This::apis;
    let _: fn(&This) -> Vec<Multiaddr> = This::addrs;
    let _: for<'this> fn(&'this This) -> &'this [Multiaddr] = This::gateways;
    let _: fn(&This) -> PeerId = This::peer;
    let _: fn(&This, Box<dyn Fn(&Cid) -> Vec<PeerId> + Send + Sync>) = This::set_holders;
    { fn set_cluster(this: &This) { This::set_cluster(this, any::<_>()) } }
    let _: fn(&This, Box<dyn Fn(std::time::Duration) -> BoxFuture<'static, Result<Vec<Cid>, String>> + Send + Sync>) = This::set_collection_gate;
    let _: fn(&This) -> (u64, u64) = This::stat;
    let _: fn(&This) = This::begin_shutdown;
    { async fn asked_to_stop(this: &This) { require_send(This::asked_to_stop(this)).await } }
    { async fn panicked(this: &This) -> String { require_send(This::panicked(this)).await } }
    { async fn stop(this: This) { require_send(This::stop(this)).await } }
    let _: fn(&This, Box<dyn Fn(std::time::Duration) -> BoxFuture<'static, Result<(), String>> + Send + Sync>) = This::set_collection_check;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__node__NodeArgs() {
    use ipfs_cluster::node::NodeArgs as This;
    all_fields!(This, This { config: Embedded, folder: PathBuf, keypair: Option<Keypair>, is_alone: bool });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__observe() {
    use ipfs_cluster::observe as _;
}

fn ipfs_cluster__observe__Error() {
    use ipfs_cluster::observe::Error as This;
    variants!(This: This::LevelFormat | This::File { .. } | This::AlreadySet);
    all_fields!(This, This::File { path: String, source: std::io::Error });
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__http() {
    use ipfs_cluster::observe::http as _;
    constant!(ipfs_cluster::observe::http::TRACEPARENT: &str);
    let _: fn(Handler) -> Handler = ipfs_cluster::observe::http::layer;
}

fn ipfs_cluster__observe__log() {
    use ipfs_cluster::observe::log as _;
    constant!(ipfs_cluster::observe::log::FACILITIES: [&str; 23]);
    let _: fn(&ipfs_cluster::observe::log::LogArgs<'_>) -> Result<Vec<String>, ipfs_cluster::observe::Error> = ipfs_cluster::observe::log::init;
}

fn ipfs_cluster__observe__log__LogArgs() {
    use ipfs_cluster::observe::log::LogArgs as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { program: ipfs_cluster::observe::log::Program, levels: &'a str, debug: bool, env: &'a dyn Fn(&str) -> Option<String> });
    }
    implements!(['a] This<'a>: Unpin);
}

fn ipfs_cluster__observe__log__Program() {
    use ipfs_cluster::observe::log::Program as This;
    variants!(This: This::Service | This::Client);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics() {
    use ipfs_cluster::observe::metrics as _;
    constant!(ipfs_cluster::observe::metrics::ADD_FAILED_DESTINATIONS: Counter);
    constant!(ipfs_cluster::observe::metrics::BLOCKS_ADDED: Counter);
    constant!(ipfs_cluster::observe::metrics::BLOCKS_ADDED_SIZE: Counter);
    constant!(ipfs_cluster::observe::metrics::BLOCKS_PUT: Counter);
    constant!(ipfs_cluster::observe::metrics::BLOCKS_PUT_ERRORS: Counter);
    constant!(ipfs_cluster::observe::metrics::BYTES: [u64; 13]);
    constant!(ipfs_cluster::observe::metrics::CRDT_BATCH_ITEMS: Gauge);
    constant!(ipfs_cluster::observe::metrics::CRDT_HEADS: Gauge);
    constant!(ipfs_cluster::observe::metrics::CRDT_MAX_HEIGHT: Gauge);
    constant!(ipfs_cluster::observe::metrics::CRDT_NODES_MADE: Counter);
    constant!(ipfs_cluster::observe::metrics::CRDT_NODES_MERGED: Counter);
    constant!(ipfs_cluster::observe::metrics::CRDT_STALLED: Gauge);
    constant!(ipfs_cluster::observe::metrics::CRDT_UNFINISHED: Gauge);
    constant!(ipfs_cluster::observe::metrics::GOSSIP_LOST: Counter);
    constant!(ipfs_cluster::observe::metrics::GOSSIP_PUBLISHED: Counter);
    constant!(ipfs_cluster::observe::metrics::GOSSIP_RECEIVED: Counter);
    constant!(ipfs_cluster::observe::metrics::GOSSIP_REFUSED: Counter);
    constant!(ipfs_cluster::observe::metrics::HTTP_CLIENT: [ipfs_cluster::observe::metrics::HttpClient; 26]);
    constant!(ipfs_cluster::observe::metrics::HTTP_SERVER: ipfs_cluster::observe::metrics::HttpServer);
    constant!(ipfs_cluster::observe::metrics::INFORMER_DISK: Gauge);
    constant!(ipfs_cluster::observe::metrics::IPFS_PINS: Gauge);
    constant!(ipfs_cluster::observe::metrics::LATENCIES: [u64; 39]);
    constant!(ipfs_cluster::observe::metrics::N_RPC_ONLY: usize);
    constant!(ipfs_cluster::observe::metrics::PINS_REPAIRED: Counter);
    constant!(ipfs_cluster::observe::metrics::PINS_TO_REFILL: Gauge);
    constant!(ipfs_cluster::observe::metrics::PINS_UNDER_REPLICATED: Gauge);
    constant!(ipfs_cluster::observe::metrics::PIN_ADD: Counter);
    constant!(ipfs_cluster::observe::metrics::PIN_ADD_ERRORS: Counter);
    constant!(ipfs_cluster::observe::metrics::RPC: [ipfs_cluster::observe::metrics::RpcCounts; 48]);
    constant!(ipfs_cluster::observe::metrics::TRACE_SPANS_DROPPED: Counter);
    constant!(ipfs_cluster::observe::metrics::TRACE_SPANS_SENT: Counter);
    let _: fn(u16, u64, u64, std::time::Duration) = ipfs_cluster::observe::metrics::daemon_request;
}

fn ipfs_cluster__observe__metrics__Counter() {
    use ipfs_cluster::observe::metrics::Counter as This;
    { const fn new() -> This { This::new() } }
    let _: fn(&This) = This::inc;
    let _: fn(&This, u64) = This::add;
    let _: fn(&This) -> u64 = This::get;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics__Gauge() {
    use ipfs_cluster::observe::metrics::Gauge as This;
    { const fn new() -> This { This::new() } }
    let _: fn(&This, i64) = This::add;
    let _: fn(&This, i64) = This::set;
    let _: fn(&This) -> i64 = This::get;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics__HttpClient() {
    use ipfs_cluster::observe::metrics::HttpClient as This;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics__HttpServer() {
    use ipfs_cluster::observe::metrics::HttpServer as This;
    let _: fn(&This, &str) = This::begin;
    let _: fn(&This, u16, u64, u64, std::time::Duration) = This::end;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics__Latencies() {
    use ipfs_cluster::observe::metrics::Latencies as This;
    let _: fn(&This, std::time::Duration) = This::observe;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics__RpcCounts() {
    use ipfs_cluster::observe::metrics::RpcCounts as This;
    all_fields!(This, This { received: Sizes, sent: Sizes, latency: Latencies });
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__metrics__Sizes() {
    use ipfs_cluster::observe::metrics::Sizes as This;
    let _: fn(&This, u64) = This::observe;
    implements!(This: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__page() {
    use ipfs_cluster::observe::page as _;
}

fn ipfs_cluster__observe__page__Kind() {
    use ipfs_cluster::observe::page::Kind as This;
    variants!(This: This::Counter | This::Gauge | This::Histogram);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__page__Page() {
    use ipfs_cluster::observe::page::Page as This;
    let _: fn(&mut This, &str, ipfs_cluster::observe::page::Kind, &str) = This::family;
    { fn sample(this: &mut This, labels: &[(&str, &str)], value: impl Display) { This::sample(this, labels, value) } }
    { fn single(this: &mut This, name: &str, kind: ipfs_cluster::observe::page::Kind, help: &str, value: impl Display) { This::single(this, name, kind, help, value) } }
    let _: fn(&mut This, &[(&str, &str)], &Sizes) = This::sizes;
    let _: fn(&mut This, &[(&str, &str)], &Latencies, usize) = This::latencies;
    let _: fn(This) -> String = This::into_text;
    let _: fn(&mut This) = This::counted;
    let _: fn(&mut This, &[String]) = This::traced;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__trace() {
    use ipfs_cluster::observe::trace as _;
    let _: fn() -> Option<Context> = ipfs_cluster::observe::trace::current;
    let _: fn() -> bool = ipfs_cluster::observe::trace::is_on;
    { fn span(kind: ipfs_cluster::observe::trace::Kind, name: impl Into<Cow<'static, str>>, remote: Option<Context>) -> ipfs_cluster::observe::trace::Span { ipfs_cluster::observe::trace::span(kind, name, remote) } }
    let _: fn(&ipfs_cluster::observe::trace::TraceArgs<'_>) -> Result<(), ipfs_cluster::observe::trace::Error> = ipfs_cluster::observe::trace::start;
}

fn ipfs_cluster__observe__trace__Context() {
    use ipfs_cluster::observe::trace::Context as This;
    all_fields!(This, This { trace_id: u128, span_id: u64, is_sampled: bool });
    let _: fn(&str) -> Option<This> = This::parse;
    let _: fn(This) -> String = This::to_traceparent;
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__trace__Error() {
    use ipfs_cluster::observe::trace::Error as This;
    variants!(This: This::Endpoint { .. } | This::AlreadySet);
    all_fields!(This, This::Endpoint { key: &'static str, value: String, cause: String });
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__trace__Kind() {
    use ipfs_cluster::observe::trace::Kind as This;
    variants!(This: This::Server | This::Client);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__trace__Span() {
    use ipfs_cluster::observe::trace::Span as This;
    let _: fn(&This) -> Option<Context> = This::context;
    { fn set(this: &mut This, key: &'static str, value: impl FnOnce() -> ipfs_cluster::observe::trace::Value) { This::set(this, key, value) } }
    { fn fail(this: &mut This, why: impl FnOnce() -> String) { This::fail(this, why) } }
    { async fn scope<T>(this: &This, work: impl Future<Output = T>) -> T { This::scope::<T>(this, work).await } }
    { fn scope<T>(this: &This, work: impl Send + Sync + Future<Output = T>) where T: Send + Sync { require_send(This::scope::<T>(this, work)); } }
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__observe__trace__TraceArgs() {
    use ipfs_cluster::observe::trace::TraceArgs as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { jaeger_agent_endpoint: &'a Multiaddr, sampling_prob: f64, service: String, env: &'a dyn Fn(&str) -> Option<String>, tasks: &'a Tasks });
    }
    implements!(['a] This<'a>: Unpin);
}

fn ipfs_cluster__observe__trace__Value() {
    use ipfs_cluster::observe::trace::Value as This;
    variants!(This: This::Text { .. } | This::Number { .. });
    let _: fn(String) -> This = This::Text;
    let _: fn(u64) -> This = This::Number;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc() {
    use ipfs_cluster::rpc as _;
    constant!(ipfs_cluster::rpc::MAX_WAITING: usize);
    constant!(ipfs_cluster::rpc::NOTHING: &[u8]);
    constant!(ipfs_cluster::rpc::PROTOCOL: &str);
    let _: fn() -> Vec<String> = ipfs_cluster::rpc::method_names;
    let _: fn() -> Vec<String> = ipfs_cluster::rpc::methods::method_names;
}

fn ipfs_cluster__rpc__Arguments() {
    use ipfs_cluster::rpc::Arguments as This;
    same!(This, BoxStream<'static, Result<Bytes, ipfs_cluster::rpc::Failure>>);
}

fn ipfs_cluster__rpc__Call() {
    use ipfs_cluster::rpc::Call as This;
    same!(This, ipfs_cluster::rpc::methods::Call);
    variants!(This: This::Id | This::IdStream | This::Version | This::PeerAdd | This::PeerRemove | This::Peers | This::RecoverAllLocal | This::RecoverLocal | This::RepoGcLocal | This::Status | This::StatusAll | This::Recover | This::BlockStream | This::RepoStat | This::SwarmPeers | This::LogPin | This::LogUnpin | This::AddPeer | This::RmPeer | This::Why | This::Activity | This::Orphans | This::Drain | This::Directives | This::Moves | This::Edit | This::Holds | This::Query | This::FetchAndPin | This::PinForUpper | This::Health | This::Replicas | This::Heads | This::Forget | This::Files | This::Archive);
    let _: fn(This) -> &'static ipfs_cluster::rpc::methods::Method = This::method;
    implements!(This: Clone + Copy + Debug + Eq + Hash + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__Client() {
    use ipfs_cluster::rpc::Client as This;
    let _: fn(Network) -> This = This::new;
    { const fn on() -> This { This::on(any::<Arc<_>>()) } }
    let _: fn(&This, &PeerId) -> bool = This::is_connected;
    { async fn call(this: &This, peer: PeerId, call: Call, argument: Vec<u8>, limit: Option<std::time::Duration>) -> Result<Bytes, ipfs_cluster::rpc::Error> { require_send(This::call(this, peer, call, argument, limit)).await } }
    let _: fn(&This, PeerId, Call, BoxStream<'static, Bytes>) -> ipfs_cluster::rpc::Replies = This::stream;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__Error() {
    use ipfs_cluster::rpc::Error as This;
    variants!(This: This::Method { .. } | This::Server { .. } | This::Authorization { .. } | This::Dial { .. } | This::Unknown | This::Open { .. } | This::Deadline { .. } | This::Gone | This::Broken { .. } | This::Reply { .. } | This::TooMuch { .. } | This::NoAnswer);
    let _: fn(String) -> This = This::Method;
    let _: fn(String) -> This = This::Server;
    let _: fn(String) -> This = This::Authorization;
    let _: fn(ipfs_cluster::net::Error) -> This = This::Dial;
    let _: fn(ipfs_cluster::net::Error) -> This = This::Open;
    let _: fn(std::time::Duration) -> This = This::Deadline;
    let _: fn(_) -> This = This::Broken;
    let _: fn(ipfs_cluster::wire::Error) -> This = This::Reply;
    let _: fn(&'static str, usize) -> This = This::TooMuch;
    let _: fn(&This) -> bool = This::is_refusal;
    let _: fn(&This) -> bool = This::is_unknown_method;
    implements!(This: Debug + Display + std::error::Error + From<ipfs_cluster::wire::Error> + From<ipfs_cluster::net::Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__Failure() {
    use ipfs_cluster::rpc::Failure as This;
    variants!(This: This::Method { .. } | This::Argument { .. });
    let _: fn(String) -> This = This::Method;
    let _: fn(String) -> This = This::Argument;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + From<ipfs_cluster::wire::Error> + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__Handler() {
    use ipfs_cluster::rpc::Handler as This;
    implements!([T: This] T: Send + Sync + 'static);
    let _: &dyn This;
    #[async_trait::async_trait]
    impl<T> This for Minimal<T> where Self: Send + Sync + 'static {
        fn is_trusted(&self, _: &PeerId) -> bool { any() }
        fn is_closed(&self, _: Call) -> bool { any() }
        async fn call(&self, _: Call, _: Bytes) -> Outcome { any() }
        fn stream(&self, _: Call, _: Arguments) -> Outcomes { any() }
    }
    #[async_trait::async_trait]
    impl<T> This for Complete<T> where Self: Send + Sync + 'static {
        fn is_trusted(&self, _: &PeerId) -> bool { any() }
        fn is_closed(&self, _: Call) -> bool { any() }
        async fn call(&self, _: Call, _: Bytes) -> Outcome { any() }
        fn stream(&self, _: Call, _: Arguments) -> Outcomes { any() }
        fn stream_for(&self, _: PeerId, _: Call, _: Arguments) -> Outcomes { any() }
    }
}

fn ipfs_cluster__rpc__Outcome() {
    use ipfs_cluster::rpc::Outcome as This;
    same!(This, Result<Vec<u8>, ipfs_cluster::rpc::Failure>);
}

fn ipfs_cluster__rpc__Outcomes() {
    use ipfs_cluster::rpc::Outcomes as This;
    same!(This, BoxStream<'static, Outcome>);
}

fn ipfs_cluster__rpc__Replies() {
    use ipfs_cluster::rpc::Replies as This;
    same!(This, BoxStream<'static, Result<Bytes, ipfs_cluster::rpc::Error>>);
}

fn ipfs_cluster__rpc__Server() {
    use ipfs_cluster::rpc::Server as This;
    let _: fn(Arc<dyn ipfs_cluster::rpc::Handler>) -> This = This::new;
    { async fn run(this: This, streams: Receiver<(PeerId, ipfs_cluster::net::Stream)>, stop: CancellationToken) { require_send(This::run(this, streams, stop)).await } }
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__methods() {
    use ipfs_cluster::rpc::methods as _;
}

fn ipfs_cluster__rpc__methods__Kind() {
    use ipfs_cluster::rpc::methods::Kind as This;
    variants!(This: This::Unary { .. } | This::Streaming);
    all_fields!(This, This::Unary { zero: &'static [u8] });
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__methods__Method() {
    use ipfs_cluster::rpc::methods::Method as This;
    all_fields!(This, This { call: Call, service: &'static str, name: &'static str, policy: ipfs_cluster::rpc::methods::Policy, kind: ipfs_cluster::rpc::methods::Kind, max_bytes: usize });
    let _: fn(&This) -> String = This::full_name;
    implements!(This: Clone + Copy + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__rpc__methods__Policy() {
    use ipfs_cluster::rpc::methods::Policy as This;
    variants!(This: This::Open | This::Trusted);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__state() {
    use ipfs_cluster::state as _;
    { fn export(pinset: &Pinset, out: impl Write) -> Result<u64, ipfs_cluster::state::Error> { ipfs_cluster::state::export(pinset, out) } }
    { fn import<R: Read>(reader: R) -> ipfs_cluster::state::Import<R> { ipfs_cluster::state::import::<R>(reader) } }
}

fn ipfs_cluster__state__Cursor() {
    use ipfs_cluster::state::Cursor as This;
    let _: fn(Vec<u8>) -> This = This::from_bytes;
    let _: fn(&[u8]) -> This = This::at_position;
    let _: for<'this> fn(&'this This) -> &'this [u8] = This::as_bytes;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__state__Entry() {
    use ipfs_cluster::state::Entry as This;
    fn shape<'a>(_: &This<'a>) {
        same!(This<'a>, (&'a [u8], &'a [u8]));
    }
}

fn ipfs_cluster__state__Error() {
    use ipfs_cluster::state::Error as This;
    variants!(This: This::Store { .. } | This::Pin { .. } | This::Query { .. } | This::Aborted { .. } | This::Export { .. } | This::Sort { .. } | This::Import { .. });
    let _: fn(Error) -> This = This::Store;
    all_fields!(This, This::Pin { cid: Box<Cid>, cause: ipfs_cluster::wire::Error });
    let _: fn(String) -> This = This::Query;
    let _: fn(String) -> This = This::Aborted;
    let _: fn(String) -> This = This::Export;
    all_fields!(This, This::Sort { folder: PathBuf, cause: std::io::Error });
    all_fields!(This, This::Import { number: u64, cause: String });
    implements!(This: Debug + Display + std::error::Error + From<Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__state__Import() {
    use ipfs_cluster::state::Import as This;
    implements!([R: Read] This<R>: Iterator<Item = Result<Pin, ipfs_cluster::state::Error>>);
    implements!([R] where [R: Send] This<R>: Send);
    implements!([R] where [R: Sync] This<R>: Sync);
    implements!([R] where [R: Unpin] This<R>: Unpin);
}

fn ipfs_cluster__state__Pinset() {
    use ipfs_cluster::state::Pinset as This;
    let _: fn(Arc<dyn Reads>) -> This = This::new;
    let _: fn(&This, &Cid) -> Result<Option<Pin>, ipfs_cluster::state::Error> = This::get;
    let _: fn(&This, &Cid) -> Result<Option<Stored>, ipfs_cluster::state::Error> = This::stored;
    let _: fn(&This, &Cid) -> Result<bool, ipfs_cluster::state::Error> = This::is_known;
    let _: fn(&This, &Cid) -> Result<usize, ipfs_cluster::state::Error> = This::stored_len;
    let _: fn(&This, &Cid) -> Result<bool, ipfs_cluster::state::Error> = This::contains;
    let _: fn(&This) -> Result<u64, ipfs_cluster::state::Error> = This::len;
    let _: fn(&This) -> Result<bool, ipfs_cluster::state::Error> = This::is_empty;
    let _: fn(&This, Option<Cursor>, usize) -> Result<(Vec<Pin>, Option<Cursor>), ipfs_cluster::state::Error> = This::page;
    { fn snapshot(this: &This, scratch: &Path, is_cancelled: impl Fn() -> bool) { let _: Result<_, ipfs_cluster::state::Error> = This::snapshot(this, scratch, is_cancelled); } }
    let _: fn(&This, &PinQuery) -> Result<Option<Page<Pin>>, ipfs_cluster::state::Error> = This::find;
    let _: fn(&This, FileQuery) -> Result<Option<Page<Pin>>, ipfs_cluster::state::Error> = This::find_files;
    let _: fn(&This, FileQuery, &CancellationToken) -> Result<Option<Page<Pin>>, ipfs_cluster::state::Error> = This::find_files_until;
    let _: fn(&This, &str) -> Result<Option<Vec<Pin>>, ipfs_cluster::state::Error> = This::with_key_prefix;
    let _: fn(&This, String, Option<Cursor>) -> BoxStream<'static, Result<Vec<Pin>, ipfs_cluster::state::Error>> = This::pages_with_key;
    { async fn count_user_pins(this: &This) -> Result<Option<u64>, ipfs_cluster::state::Error> { require_send(This::count_user_pins(this)).await } }
    let _: fn(&This, &FileQuery, &mut Vec<Pin>) -> Result<(), ipfs_cluster::state::Error> = This::retain_matching;
    let _: fn(&This) -> BoxStream<'static, Result<Pin, ipfs_cluster::state::Error>> = This::stream;
    let _: fn(&This, PinTypes) -> BoxStream<'static, Result<Pin, ipfs_cluster::state::Error>> = This::of_types;
    let _: fn(&This) -> BoxStream<'static, Result<Vec<Pin>, ipfs_cluster::state::Error>> = This::pages;
    let _: fn(&This, PinQuery) -> BoxStream<'static, Result<Vec<Pin>, ipfs_cluster::state::Error>> = This::pages_of;
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__state__Sorted() {
    use ipfs_cluster::state::Sorted as This;
    let _: for<'this> fn(&'this mut This) -> Result<Option<ipfs_cluster::state::Entry<'this>>, ipfs_cluster::state::Error> = This::next;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__state__Sorter() {
    use ipfs_cluster::state::Sorter as This;
    let _: fn(&Path) -> This = This::new;
    let _: fn(&Path, usize) -> This = This::with_runs;
    let _: fn(&mut This, &[u8], &[u8]) -> Result<(), ipfs_cluster::state::Error> = This::push;
    let _: fn(This) -> Result<ipfs_cluster::state::Sorted, ipfs_cluster::state::Error> = This::finish;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__state__Stored() {
    use ipfs_cluster::state::Stored as This;
    all_fields!(This, This { pin: Pin, bytes: Vec<u8> });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__state__index() {
    use ipfs_cluster::state::index as _;
    let _: fn(&mut dyn KvWrite, &[u8], Option<&[u8]>, Option<&[u8]>) -> Result<(), Error> = ipfs_cluster::state::index::changed;
    let _: fn(&mut dyn KvWrite) -> Result<(), Error> = ipfs_cluster::state::index::clear;
}

fn ipfs_cluster__state__index__Build() {
    use ipfs_cluster::state::index::Build as This;
    all_fields!(This, This { kv: Arc<dyn Kv>, value_of: ValueOf, scratch: PathBuf, stop: CancellationToken });
    let _: fn(&This) -> Result<bool, ipfs_cluster::state::Error> = This::run;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__state__index__Indexer() {
    use ipfs_cluster::state::index::Indexer as This;
    let _: fn(&Tasks, &Db, ValueOf) -> This = This::start;
    let _: fn(&This, &mut dyn KvWrite) -> Result<Option<ipfs_cluster::state::index::Suspension>, Error> = This::suspend;
    implements!(This: Clone + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__state__index__Suspension() {
    use ipfs_cluster::state::index::Suspension as This;
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__state__index__ValueOf() {
    use ipfs_cluster::state::index::ValueOf as This;
    same!(This, for<'a> fn(&'a [u8]) -> Result<&'a [u8], Error>);
}

fn ipfs_cluster__store() {
    use ipfs_cluster::store as _;
    constant!(ipfs_cluster::store::FORMAT: &str);
}

fn ipfs_cluster__store__Db() {
    use ipfs_cluster::store::Db as This;
    let _: fn(&Path, u64) -> Result<This, Error> = This::open;
    let _: fn(&Path, u64) -> Result<This, Error> = This::open_direct;
    { fn rebuild<R, E: From<Error>>(this: This, job: impl FnOnce(&This, &This, &Path) -> Result<R, E>) -> Result<R, E> { This::rebuild::<R, E>(this, job) } }
    { fn stage_replacement<R, E: From<Error>>(this: This, job: impl FnOnce(&This, &This, &Path) -> Result<R, E>) { let _: Result<(_, R), E> = This::stage_replacement::<R, E>(this, job); } }
    let _: fn(This, std::time::Duration) -> bool = This::close;
    let _: fn(&This) = This::make_damage_fatal;
    let _: for<'this> fn(&'this This) -> &'this Path = This::folder;
    let _: fn(&This) -> Result<u64, Error> = This::size_bytes;
    let _: fn(&This, Table) -> Result<u64, Error> = This::bytes_of;
    let _: fn(&This, Table) -> Result<u64, Error> = This::len;
    let _: fn(&This) -> Result<bool, Error> = This::is_full;
    let _: fn(&This, ipfs_cluster::store::pages::Scope) -> Result<(), Error> = This::verify;
    let _: fn(&This) -> Result<(), Error> = This::add_missing_checksums;
    let _: fn(&This) = This::checkpoint;
    let _: fn(&This) -> Result<u64, Error> = This::free_bytes;
    let _: fn(&This) -> Result<u64, Error> = This::punch_holes;
    let _: fn(&This) -> Result<u64, Error> = This::give_back;
    implements!(This: Clone + Kv + Reads + Send + Sync + Unpin);
}

fn ipfs_cluster__store__Error() {
    use ipfs_cluster::store::Error as This;
    variants!(This: This::Open { .. } | This::Unsuitable { .. } | This::Format { .. } | This::Original { .. } | This::Log { .. } | This::Page { .. } | This::Full { .. } | This::DiskFull { .. } | This::Database { .. } | This::Damaged { .. });
    all_fields!(This, This::Open { folder: PathBuf, message: String });
    all_fields!(This, This::Unsuitable { folder: PathBuf, message: String, file_system: String, setting: String });
    all_fields!(This, This::Format { folder: PathBuf, found: String });
    all_fields!(This, This::Original { folder: PathBuf });
    all_fields!(This, This::Log { path: PathBuf, message: String });
    all_fields!(This, This::Page { path: PathBuf, table: String, page: u64 });
    all_fields!(This, This::Full { map_size_bytes: u64 });
    let _: fn(String) -> This = This::DiskFull;
    let _: fn(String) -> This = This::Database;
    all_fields!(This, This::Damaged { table: &'static str, message: String });
    { const fn is_damage(this: &This) -> bool { This::is_damage(this) } }
    { fn damaged_row(dir: &Path, table: &'static str, cause: impl Display) -> This { This::damaged_row(dir, table, cause) } }
    let _: fn(This, &str, &str) -> This = This::set_by;
    implements!(This: Debug + Display + std::error::Error + Send + Sync + Unpin);
}

fn ipfs_cluster__store__Kv() {
    use ipfs_cluster::store::Kv as This;
    implements!([T: This] T: ipfs_cluster::store::kv::Kv);
    implements!([T: ipfs_cluster::store::kv::Kv] T: This);
    implements!([T: This] T: Reads);
    let _: &dyn This;
    impl<T> This for Minimal<T> where Self: Reads {
        fn with_transaction(&self, _: &mut dyn FnMut(&mut dyn KvWrite) -> ipfs_cluster::store::Outcome) -> Result<(), Error> { any() }
    }
}

fn ipfs_cluster__store__KvRead() {
    use ipfs_cluster::store::KvRead as This;
    implements!([T: This] T: ipfs_cluster::store::kv::KvRead);
    implements!([T: ipfs_cluster::store::kv::KvRead] T: This);
    let _: &dyn This;
    impl<T> This for Minimal<T> {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<&[u8]>, Error> { any() }
        fn scan(&self, _: Table, _: &[u8], _: Option<&[u8]>, _: &mut Visit<'_>) -> Result<(), Error> { any() }
        fn scan_back(&self, _: Table, _: &[u8], _: Option<&[u8]>, _: &mut Visit<'_>) -> Result<(), Error> { any() }
        fn len(&self, _: Table) -> Result<u64, Error> { any() }
    }
    impl<T> This for Complete<T> {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<&[u8]>, Error> { any() }
        fn scan(&self, _: Table, _: &[u8], _: Option<&[u8]>, _: &mut Visit<'_>) -> Result<(), Error> { any() }
        fn scan_back(&self, _: Table, _: &[u8], _: Option<&[u8]>, _: &mut Visit<'_>) -> Result<(), Error> { any() }
        fn len(&self, _: Table) -> Result<u64, Error> { any() }
        fn has(&self, _: Table, _: &[u8]) -> Result<bool, Error> { any() }
    }
}

fn ipfs_cluster__store__KvWrite() {
    use ipfs_cluster::store::KvWrite as This;
    implements!([T: This] T: ipfs_cluster::store::kv::KvWrite);
    implements!([T: ipfs_cluster::store::kv::KvWrite] T: This);
    implements!([T: This] T: KvRead);
    let _: &dyn This;
    impl<T> This for Minimal<T> where Self: KvRead {
        fn put(&mut self, _: Table, _: &[u8], _: &[u8]) -> Result<(), Error> { any() }
        fn delete(&mut self, _: Table, _: &[u8]) -> Result<bool, Error> { any() }
        fn clear(&mut self, _: Table) -> Result<(), Error> { any() }
        fn as_read(&self) -> &dyn KvRead { any() }
        fn number(&self) -> u64 { any() }
    }
}

fn ipfs_cluster__store__Mem() {
    use ipfs_cluster::store::Mem as This;
    let _: fn() -> This = This::new;
    implements!(This: Clone + Default + Kv + Reads + Send + Sync + Unpin);
}

fn ipfs_cluster__store__Outcome() {
    use ipfs_cluster::store::Outcome as This;
    same!(This, ipfs_cluster::store::kv::Outcome);
    variants!(This: This::Commit | This::Abort);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__Reads() {
    use ipfs_cluster::store::Reads as This;
    implements!([T: This] T: ipfs_cluster::store::kv::Reads);
    implements!([T: ipfs_cluster::store::kv::Reads] T: This);
    implements!([T: This] T: Send + Sync);
    let _: &dyn This;
    impl<T> This for Minimal<T> where Self: Send + Sync {
        fn with_snapshot(&self, _: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> { any() }
    }
}

fn ipfs_cluster__store__Table() {
    use ipfs_cluster::store::Table as This;
    same!(This, ipfs_cluster::store::kv::Table);
    variants!(This: This::Meta | This::Blocks | This::Heads | This::Adds | This::Tombs | This::Values | This::Journal | This::Unfinished | This::Sizes | This::Pins | This::RaftLog | This::RaftState | This::RaftRecent | This::Pending | This::Former | This::Events | This::Index | This::IndexState | This::Merged);
    constant!(This::ALL: [This; 19]);
    { const fn name(this: This) -> &'static str { This::name(this) } }
    implements!(This: Clone + Copy + Debug + Eq + Hash + Ord + PartialEq + PartialOrd + Send + Sync + Unpin);
}

fn ipfs_cluster__store__Visit() {
    use ipfs_cluster::store::Visit as This;
    fn shape<'a>(_: &This<'a>) {
        same!(This<'a>, ipfs_cluster::store::kv::Visit<'a>);
        same!(This<'a>, dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a);
    }
}

fn ipfs_cluster__store__backups() {
    use ipfs_cluster::store::backups as _;
    let _: fn(&Path) -> bool = ipfs_cluster::store::backups::is_original;
    let _: fn(&Path, usize) -> std::io::Result<Option<PathBuf>> = ipfs_cluster::store::backups::set_aside;
}

fn ipfs_cluster__store__blocks() {
    use ipfs_cluster::store::blocks as _;
    let _: for<'v> fn(&'v dyn KvRead, &[u8]) -> Result<Option<ipfs_cluster::store::blocks::Block<'v>>, Error> = ipfs_cluster::store::blocks::get;
    let _: fn(&[u8]) -> bool = ipfs_cluster::store::blocks::is_processed;
    let _: fn(&Cid) -> Vec<u8> = ipfs_cluster::store::blocks::key;
    { fn load(kv: &(impl Reads + ?Sized), cid: &Cid) -> Result<Option<Vec<u8>>, Error> { ipfs_cluster::store::blocks::load(kv, cid) } }
    let _: fn(&[u8], bool) -> Vec<u8> = ipfs_cluster::store::blocks::row;
}

fn ipfs_cluster__store__blocks__Block() {
    use ipfs_cluster::store::blocks::Block as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { is_processed: bool, data: &'a [u8] });
    }
    implements!(['a] This<'a>: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__events() {
    use ipfs_cluster::store::events as _;
    let _: fn(&mut dyn KvWrite, &Chunk, u64, u64) -> Result<u64, Error> = ipfs_cluster::store::events::append;
    let _: fn(&dyn KvRead) -> Result<ipfs_cluster::store::events::Extent, Error> = ipfs_cluster::store::events::extent;
    let _: fn(&dyn KvRead, u64) -> Result<Option<Chunk>, Error> = ipfs_cluster::store::events::next;
}

fn ipfs_cluster__store__events__Chunk() {
    use ipfs_cluster::store::events::Chunk as This;
    all_fields!(This, This { after: u64, last: u64, lines: Vec<u8> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__events__Extent() {
    use ipfs_cluster::store::events::Extent as This;
    all_fields!(This, This { last: u64, n_bytes: u64 });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__former() {
    use ipfs_cluster::store::former as _;
    { fn carry_over(old: &dyn Reads, pinset: &dyn Reads, next: &(impl Kv + ?Sized)) -> Result<(), Error> { ipfs_cluster::store::former::carry(old, pinset, next) } }
    let _: fn(&mut dyn KvWrite, &[u8]) -> Result<(), Error> = ipfs_cluster::store::former::forget;
    let _: for<'a> fn(&'a dyn KvRead, &[u8]) -> Result<Option<&'a [u8]>, Error> = ipfs_cluster::store::former::get;
}

fn ipfs_cluster__store__kv() {
    use ipfs_cluster::store::kv as _;
    let _: fn(&[u8]) -> Cow<'_, [u8]> = ipfs_cluster::store::kv::physical;
    { fn read<R, E: From<Error>>(kv: &(impl Reads + ?Sized), job: impl FnOnce(&dyn KvRead) -> Result<R, E>) -> Result<R, E> { ipfs_cluster::store::kv::read::<R, E>(kv, job) } }
    { fn write<R, E: From<Error>>(kv: &(impl Kv + ?Sized), job: impl FnOnce(&mut dyn KvWrite) -> Result<R, E>) -> Result<R, E> { ipfs_cluster::store::kv::write::<R, E>(kv, job) } }
}

fn ipfs_cluster__store__members() {
    use ipfs_cluster::store::members as _;
    let _: fn(&dyn KvRead) -> Result<Vec<ipfs_cluster::store::members::Member>, Error> = ipfs_cluster::store::members::all;
    let _: fn(&mut dyn KvWrite) -> Result<(), Error> = ipfs_cluster::store::members::clean;
    let _: fn(&mut dyn KvWrite, &ipfs_cluster::store::members::Member) -> Result<(), Error> = ipfs_cluster::store::members::put;
    let _: fn(&mut dyn KvWrite, &PeerId) -> Result<(), Error> = ipfs_cluster::store::members::remove;
}

fn ipfs_cluster__store__members__Member() {
    use ipfs_cluster::store::members::Member as This;
    all_fields!(This, This { peer: PeerId, name: String, seen_at: i64 });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__orders() {
    use ipfs_cluster::store::orders as _;
    let _: fn(&mut dyn KvWrite) -> Result<(), Error> = ipfs_cluster::store::orders::clean;
    let _: fn(&dyn KvRead) -> Result<Vec<DrainEnd>, Error> = ipfs_cluster::store::orders::drain_ends;
    let _: fn(&dyn KvRead) -> Result<Vec<ipfs_cluster::store::orders::Drain>, Error> = ipfs_cluster::store::orders::drains;
    let _: fn(&dyn KvRead, &Cid) -> Result<Option<Move>, Error> = ipfs_cluster::store::orders::move_of;
    let _: fn(&dyn KvRead, Option<&Cid>, usize) -> Result<Vec<Move>, Error> = ipfs_cluster::store::orders::moves;
    let _: fn(&dyn KvRead) -> Result<u64, Error> = ipfs_cluster::store::orders::n_moves;
    let _: fn(&mut dyn KvWrite, &PeerId, bool) -> Result<(), Error> = ipfs_cluster::store::orders::note_surplus;
    let _: fn(&mut dyn KvWrite, &ipfs_cluster::store::orders::Drain) -> Result<(), Error> = ipfs_cluster::store::orders::put_drain;
    let _: fn(&mut dyn KvWrite, &DrainEnd) -> Result<(), Error> = ipfs_cluster::store::orders::put_drain_end;
    let _: fn(&mut dyn KvWrite, &Move) -> Result<bool, Error> = ipfs_cluster::store::orders::put_move;
    let _: fn(&mut dyn KvWrite, &PeerId) -> Result<(), Error> = ipfs_cluster::store::orders::remove_drain;
    let _: fn(&mut dyn KvWrite, &Move) -> Result<bool, Error> = ipfs_cluster::store::orders::remove_move;
    let _: fn(&dyn KvRead) -> Result<Vec<PeerId>, Error> = ipfs_cluster::store::orders::surplus;
}

fn ipfs_cluster__store__orders__Drain() {
    use ipfs_cluster::store::orders::Drain as This;
    all_fields!(This, This { peer: PeerId, to: Option<PeerId>, since: i64 });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__orders__DrainEnd() {
    use ipfs_cluster::store::orders::DrainEnd as This;
    all_fields!(This, This { peer: PeerId, at: i64, unaware: Vec<PeerId> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__orders__Move() {
    use ipfs_cluster::store::orders::Move as This;
    all_fields!(This, This { cid: Cid, from: PeerId, to: PeerId, n_peers: u32, max: Option<i64> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__pages() {
    use ipfs_cluster::store::pages as _;
    let _: fn(&Path, ipfs_cluster::store::pages::Scope) -> Result<(), Error> = ipfs_cluster::store::pages::check;
}

fn ipfs_cluster__store__pages__Scope() {
    use ipfs_cluster::store::pages::Scope as This;
    variants!(This: This::Start | This::Pins | This::All);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__pending() {
    use ipfs_cluster::store::pending as _;
    let _: fn(&[u8]) -> Result<Row, Error> = ipfs_cluster::store::pending::decode;
    let _: fn(&dyn KvRead, &[u8]) -> Result<Option<Row>, Error> = ipfs_cluster::store::pending::get;
    let _: fn(&mut dyn KvWrite, &[u8], &Row) -> Result<(), Error> = ipfs_cluster::store::pending::keep;
    let _: fn(&mut dyn KvWrite, &[u8]) -> Result<(), Error> = ipfs_cluster::store::pending::note;
    { fn enqueue_unpins(kv: &(impl Kv + ?Sized), keys: &[Vec<u8>]) -> Result<(), Error> { ipfs_cluster::store::pending::note_unpins(kv, keys) } }
    let _: fn(&mut dyn KvWrite, &[u8], u64) -> Result<(), Error> = ipfs_cluster::store::pending::settle;
    { fn unpins(kv: &(impl Reads + ?Sized)) -> Result<Vec<Vec<u8>>, Error> { ipfs_cluster::store::pending::unpins(kv) } }
}

fn ipfs_cluster__store__pending__Failure() {
    use ipfs_cluster::store::pending::Failure as This;
    all_fields!(This, This { kind: u8, cause: u8, is_damaged: bool, n_attempts: u64, n_failures: u64, since: i64, failed_at: i64, next_at: i64, reason: String });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__pending__Row() {
    use ipfs_cluster::store::pending::Row as This;
    all_fields!(This, This { noted_by: u64, failure: Option<ipfs_cluster::store::pending::Failure> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__wal() {
    use ipfs_cluster::store::wal as _;
    let _: fn(Epoch, &[u8]) -> Result<Vec<ipfs_cluster::store::wal::Change<'_>>, usize> = ipfs_cluster::store::wal::decode;
    let _: fn(Epoch, &[u8]) -> Vec<u8> = ipfs_cluster::store::wal::encode_record;
}

fn ipfs_cluster__store__wal__Change() {
    use ipfs_cluster::store::wal::Change as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { table: Table, key: &'a [u8], row: Option<&'a [u8]> });
    }
    { fn encode<'a>(this: &This<'a>, out: &mut Vec<u8>) { <This<'a>>::encode(this, out) } }
    { fn decode<'a>(changes: &'a [u8]) -> Option<(This<'a>, &'a [u8])> { <This<'a>>::decode(changes) } }
    implements!(['a] This<'a>: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__store__wal__Epoch() {
    use ipfs_cluster::store::wal::Epoch as This;
    same!(This, [u8; 8]);
}

fn ipfs_cluster__task() {
    use ipfs_cluster::task as _;
    constant!(ipfs_cluster::task::GRACE: std::time::Duration);
}

fn ipfs_cluster__task__Tasks() {
    use ipfs_cluster::task::Tasks as This;
    let _: fn() -> This = This::new;
    let _: fn(&This) -> This = This::child;
    let _: fn(&This) -> CancellationToken = This::token;
    let _: fn(&This) = This::stop;
    { fn spawn(this: &This, name: impl Into<String>, future: impl Future<Output = ()> + Send + 'static) { This::spawn(this, name, future) } }
    { fn spawn_until_stopped(this: &This, name: impl Into<String>, future: impl Future<Output = ()> + Send + 'static) { This::spawn_until_stopped(this, name, future) } }
    { fn read_ahead<T: Send + 'static>(this: &This, name: &str, items: BoxStream<'static, T>, n_ahead: usize) -> BoxStream<'static, T> { This::read_ahead::<T>(this, name, items, n_ahead) } }
    { fn every<F, R>(this: &This, name: impl Into<String>, every: std::time::Duration, at_once: bool, job: F) where F: FnMut() -> R + Send + 'static, R: Future<Output = ()> + Send + 'static { This::every::<F, R>(this, name, every, at_once, job) } }
    { fn panic_guard(this: &This, name: &'static str) { let _: _ = This::panic_guard(this, name); } }
    { async fn panicked(this: &This) -> String { require_send(This::panicked(this)).await } }
    { async fn join(this: &This, grace: std::time::Duration) { require_send(This::join(this, grace)).await } }
    implements!(This: Clone + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker() {
    use ipfs_cluster::tracker as _;
}

fn ipfs_cluster__tracker__Cause() {
    use ipfs_cluster::tracker::Cause as This;
    variants!(This: This::Stalled | This::Unanswered | This::NotTried | This::Forbidden | This::Refused | This::Damaged);
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker__Counts() {
    use ipfs_cluster::tracker::Counts as This;
    all_fields!(This, This { queued: u64, pinning: u64, errors: u64 });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker__Error() {
    use ipfs_cluster::tracker::Error as This;
    variants!(This: This::QueueFull | This::Listing { .. } | This::State { .. } | This::RecoverAll { .. });
    let _: fn(ipfs_cluster::ipfs::Error) -> This = This::Listing;
    let _: fn(ipfs_cluster::state::Error) -> This = This::State;
    let _: fn(Box<This>) -> This = This::RecoverAll;
    implements!(This: Debug + Display + std::error::Error + From<ipfs_cluster::ipfs::Error> + From<ipfs_cluster::state::Error> + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker__Failing() {
    use ipfs_cluster::tracker::Failing as This;
    all_fields!(This, This { mark: Mark, cid: Cid, status: TrackerStatus, n_attempts: u64, n_failures: u64, since: Time, failed_at: Time, next_at: Option<Time>, cause: ipfs_cluster::tracker::Cause, reason: String, could_move: bool });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker__IpfsIdOf() {
    use ipfs_cluster::tracker::IpfsIdOf as This;
    same!(This, Arc<dyn Fn() -> (Option<PeerId>, Vec<Multiaddr>) + Send + Sync>);
}

fn ipfs_cluster__tracker__Mark() {
    use ipfs_cluster::tracker::Mark as This;
    { const fn after(n_failures: u64) -> This { This::after(n_failures) } }
    { const fn n_failures(this: This) -> u64 { This::n_failures(this) } }
    implements!(This: Clone + Copy + Debug + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker__Reports() {
    use ipfs_cluster::tracker::Reports as This;
    same!(This, Arc<dyn Fn(&Pin, TrackerStatus, &str) + Send + Sync>);
}

fn ipfs_cluster__tracker__Tracker() {
    use ipfs_cluster::tracker::Tracker as This;
    let _: fn(&This) -> Vec<Cid> = This::running_pins;
    { async fn activity(this: &This) -> Activity { require_send(This::activity(this)).await } }
    let _: fn(&This) -> u64 = This::n_loss_signs;
    { async fn pin_needed(this: &This) { let _: Result<Vec<_>, _> = require_send(This::pin_needed(this, any::<&_>())).await; } }
    { async fn pin_missed(this: &This, cids: HashSet<Cid>) { let _: Result<Vec<_>, _> = require_send(This::pin_missed(this, cids)).await; } }
    { async fn finished_after(this: &This, n_known: u64) { let _: _ = require_send(This::finished_after(this, n_known)).await; } }
    let _: fn(&This, Option<PeerId>) = This::on_daemon_id;
    { async fn identify_daemon(this: &This) -> Result<Option<PeerId>, ipfs_cluster::ipfs::Error> { require_send(This::identify_daemon(this)).await } }
    { async fn daemon_id(this: &This) -> Option<PeerId> { require_send(This::daemon_id(this)).await } }
    let _: fn(&This, tokio::sync::watch::Receiver<Arc<[Cid]>>) = This::follow_damaged_pins;
    let _: fn(&This, Mark, usize) -> Vec<Failing> = This::failing_after;
    { fn failing_with_reasons(this: &This, mark: Mark, limit: usize) { let _: Vec<(Failing, _)> = This::failing_with_reasons(this, mark, limit); } }
    let _: fn(&This, Mark) -> BoxStream<'static, Failing> = This::failures_after;
    let _: fn(&This) -> usize = This::n_failing;
    let _: fn(&This) -> Mark = This::last_failure;
    let _: fn(&This, &Cid) -> Option<Failing> = This::failure_of;
    { fn confirm_replicas_with(this: &This) { This::confirm_replicas_with(this, any::<Arc<_>>()) } }
    { async fn retention_of(this: &This, pin: &Pin) -> Option<Retention> { require_send(This::retention_of(this, pin)).await } }
    let _: fn(&This, &Cid) -> Option<Box<Retention>> = This::retained;
    let _: fn(&This) -> u64 = This::n_retained;
    let _: fn(&This) -> Option<Cid> = This::any_retained;
    let _: fn(&This, &Cid) -> bool = This::on_lost_elsewhere;
    let _: fn(&This, usize) -> Vec<Arc<Pin>> = This::awaited_downloads;
    { async fn on_initial_sync(this: &This) { require_send(This::on_initial_sync(this)).await } }
    let _: fn(&This) -> Time = This::history_start;
    let _: fn(&This) -> u64 = This::progress;
    { async fn on_remembered_progress(this: &This, remembered: u64) { require_send(This::on_remembered_progress(this, remembered)).await } }
    { async fn possessions(this: &This, cids: &[Cid]) { let _: Vec<_> = require_send(This::possessions(this, cids)).await; } }
    let _: fn(ipfs_cluster::tracker::TrackerArgs) -> This = This::start;
    let _: fn(&This, &Cid) = This::sync;
    let _: fn(&This, Pin) = This::sync_written;
    let _: fn(&This, ipfs_cluster::tracker::Reports) = This::report_to;
    let _: fn(&This) -> ipfs_cluster::tracker::Counts = This::counts;
    let _: fn(&This, &Cid) -> Option<u64> = This::n_blocks;
    let _: fn(&This) -> u64 = This::pin_queue_size;
    let _: fn(&This, Wanted) -> BoxStream<'static, Result<Orphan, ipfs_cluster::tracker::Error>> = This::orphans;
    { async fn record_daemon_pin(this: &This, cid: Cid, was_direct: bool) -> Result<(), ipfs_cluster::state::Error> { require_send(This::record_daemon_pin(this, cid, was_direct)).await } }
    { async fn protect(this: &This, pin: &Pin) { let _: Option<_> = require_send(This::protect(this, pin)).await; } }
    let _: fn(&This, &Pin) = This::protect_later;
    let _: fn(&This, &Pin) -> bool = This::has_pinned;
    { async fn protect_with<E>(this: &This, roots: &[Cid], pinning: impl Future<Output = Result<bool, E>>) -> Result<(), E> { This::protect_with::<E>(this, roots, pinning).await } }
    { fn protect_with<E>(this: &This, roots: &[Cid], pinning: impl Send + Sync + Future<Output = Result<bool, E>>) where E: Send + Sync { require_send(This::protect_with::<E>(this, roots, pinning)); } }
    { async fn resync(this: &This, cid: Cid) { require_send(This::resync(this, cid)).await } }
    { async fn unprotect(this: &This, cid: &Cid, was_direct: bool) { require_send(This::unprotect(this, cid, was_direct)).await } }
    { async fn recover(this: &This, cid: &Cid) -> Result<PinInfo, ipfs_cluster::tracker::Error> { require_send(This::recover(this, cid)).await } }
    let _: fn(&This) -> BoxStream<'static, Result<PinInfo, ipfs_cluster::tracker::Error>> = This::recover_all;
    let _: fn(&This) -> BoxStream<'static, Result<PinInfo, ipfs_cluster::tracker::Error>> = This::recover_lost;
    { async fn prepare_collection(this: &This) { let _: Result<(), _> = require_send(This::prepare_collection(this, any::<&_>())).await; } }
    { async fn protect_all(this: &This) { let _: Result<Vec<Pin>, _> = require_send(This::protect_all(this, any::<&_>())).await; } }
    { async fn protect_missed(this: &This, cids: HashSet<Cid>) { let _: Result<Vec<Pin>, _> = require_send(This::protect_missed(this, cids)).await; } }
    { async fn track(this: &This, pin: Pin) { require_send(This::track(this, pin)).await } }
    { async fn untrack(this: &This, cid: Cid) { require_send(This::untrack(this, cid)).await } }
    let _: fn(&This, &Cid, &[PeerId]) = This::on_reallocated;
    { async fn replicas(this: &This, cids: &[Cid]) { let _: Vec<_> = require_send(This::replicas(this, cids)).await; } }
    { async fn unconfirmed(this: &This) { let _: Result<_, ipfs_cluster::tracker::Error> = require_send(This::unconfirmed(this)).await; } }
    let _: fn(&This) = This::expect_pending;
    let _: fn(&This) = This::sync_pending;
    { async fn status(this: &This, cid: &Cid) -> PinInfo { require_send(This::status(this, cid)).await } }
    let _: fn(&This, TrackerStatus) -> BoxStream<'static, Result<PinInfo, ipfs_cluster::tracker::Error>> = This::status_all;
    let _: fn(&This) -> BoxStream<'static, Result<PinInfo, ipfs_cluster::tracker::Error>> = This::status_of_pinset;
    { async fn statuses(this: &This, cids: &[Cid]) -> Vec<PinInfo> { require_send(This::statuses(this, cids)).await } }
    let _: fn(&This) -> bool = This::offers_pages;
    { async fn status_page(this: &This, daemon_failure: Option<&str>) { let _: Result<_, ipfs_cluster::tracker::Error> = require_send(This::status_page(this, any::<_>(), daemon_failure)).await; } }
    { fn set_storage_fault(this: &This) { This::set_storage_fault(this, any::<Option<_>>()) } }
    { fn storage_fault(this: &This) { let _: Option<_> = This::storage_fault(this); } }
    { async fn probe_read(this: &This) { let _: _ = require_send(This::probe_read(this)).await; } }
    { async fn corrupt_replicas(this: &This) { let _: Result<Vec<Pin>, _> = require_send(This::corrupt_replicas(this)).await; } }
    { async fn require_repaired(this: &This, pin: &Pin, is_offline: bool) -> Result<(), ipfs_cluster::ipfs::Error> { require_send(This::require_repaired(this, pin, is_offline)).await } }
    let _: fn(&This) -> bool = This::has_embedded_node;
    { async fn vouches_for(this: &This, cid: &Cid) -> bool { require_send(This::vouches_for(this, cid)).await } }
    { async fn verify_replica(this: &This, cid: &Cid) { let _: _ = require_send(This::verify_replica(this, cid)).await; } }
    { async fn verify_replicas(this: &This, cids: &[Cid]) { let _: Vec<_> = require_send(This::verify_replicas(this, cids)).await; } }
    implements!(This: Clone + Send + Sync + Unpin);
}

fn ipfs_cluster__tracker__TrackerArgs() {
    use ipfs_cluster::tracker::TrackerArgs as This;
    all_fields!(This, This { config: Stateless, verify: Verify, max_retry_pause: Duration, memory_bytes: u64, peer: PeerId, peername: String, ipfs: Client, pinset: Pinset, kv: Arc<dyn Kv>, ipfs_id: ipfs_cluster::tracker::IpfsIdOf, tasks: Tasks });
    implements!(This: Send + Sync + Unpin);
}

fn ipfs_cluster__wire() {
    use ipfs_cluster::wire as _;
}

fn ipfs_cluster__wire__Error() {
    use ipfs_cluster::wire::Error as This;
    variants!(This: This::Cut { .. } | This::Mismatch { .. } | This::Invalid { .. } | This::PinWithoutCid | This::RowWithoutCid | This::BlockWithoutCid | This::Protobuf { .. });
    all_fields!(This, This::Cut { at: usize });
    all_fields!(This, This::Mismatch { at: usize, found: &'static str, expected: &'static str });
    all_fields!(This, This::Invalid { at: usize, reason: String });
    let _: fn(String) -> This = This::Protobuf;
    implements!(This: Clone + Debug + Display + Eq + std::error::Error + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__activity() {
    use ipfs_cluster::wire::activity as _;
    constant!(ipfs_cluster::wire::activity::MAX_FETCHING: usize);
    let _: fn(&[u8], PeerId, String) -> Result<Activity, ipfs_cluster::wire::Error> = ipfs_cluster::wire::activity::decode;
    let _: fn(&Activity) -> Vec<u8> = ipfs_cluster::wire::activity::encode;
}

fn ipfs_cluster__wire__add() {
    use ipfs_cluster::wire::add as _;
    let _: fn(&Bytes) -> Result<Block, ipfs_cluster::wire::Error> = ipfs_cluster::wire::add::decode;
    let _: fn(&Block) -> Vec<u8> = ipfs_cluster::wire::add::encode;
}

fn ipfs_cluster__wire__bitswap_pb() {
    use ipfs_cluster::wire::bitswap_pb as _;
    constant!(ipfs_cluster::wire::bitswap_pb::MAX_CID_BYTES: usize);
    constant!(ipfs_cluster::wire::bitswap_pb::MAX_MESSAGE_BYTES: usize);
}

fn ipfs_cluster__wire__bitswap_pb__Builder() {
    use ipfs_cluster::wire::bitswap_pb::Builder as This;
    let _: fn(&mut This, &ipfs_cluster::wire::bitswap_pb::Entry<'_>) = This::entry;
    { const fn full(this: &mut This) { This::full(this) } }
    let _: fn(&mut This, &[u8], &[u8]) = This::block;
    let _: fn(&mut This, &[u8]) = This::old_block;
    let _: fn(&mut This, &[u8], bool) = This::presence;
    { const fn pending_bytes(this: &mut This, n_bytes: i32) { This::pending_bytes(this, n_bytes) } }
    { const fn is_empty(this: &This) -> bool { This::is_empty(this) } }
    let _: fn(This) -> Vec<u8> = This::build;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
    implements!(['any] This: From<&'any ipfs_cluster::wire::bitswap_pb::Message<'any>>);
}

fn ipfs_cluster__wire__bitswap_pb__Entry() {
    use ipfs_cluster::wire::bitswap_pb::Entry as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { cid: &'a [u8], priority: i32, is_cancelled: bool, want: ipfs_cluster::wire::bitswap_pb::Want, wants_dont_have: bool });
    }
    implements!(['a] This<'a>: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__bitswap_pb__Message() {
    use ipfs_cluster::wire::bitswap_pb::Message as This;
    fn shape<'a>(_: &This<'a>) {
        some_fields!(This<'a>, This { is_full: bool, pending_bytes: i32 });
    }
    { fn decode<'a>(bytes: &'a [u8]) -> Result<This<'a>, ipfs_cluster::wire::Error> { <This<'a>>::decode(bytes) } }
    { fn parts<'a>(this: &This<'a>) -> impl Iterator<Item = ipfs_cluster::wire::bitswap_pb::Part<'a>> + use<'a> { <This<'a>>::parts(this) } }
    implements!(['a] This<'a>: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__bitswap_pb__Part() {
    use ipfs_cluster::wire::bitswap_pb::Part as This;
    fn shape<'a>(_: &This<'a>) {
        variants!(This<'a>: This::Entry { .. } | This::OldBlock { .. } | This::Block { .. } | This::Presence { .. });
        let _: fn(ipfs_cluster::wire::bitswap_pb::Entry<'a>) -> This<'a> = This::Entry;
        let _: fn(&'a [u8]) -> This<'a> = This::OldBlock;
        all_fields!(This<'a>, This::Block { prefix: &'a [u8], data: &'a [u8] });
        all_fields!(This<'a>, This::Presence { cid: &'a [u8], has: bool });
    }
    implements!(['a] This<'a>: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__bitswap_pb__Want() {
    use ipfs_cluster::wire::bitswap_pb::Want as This;
    variants!(This: This::Block | This::Have);
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__call() {
    use ipfs_cluster::wire::call as _;
}

fn ipfs_cluster__wire__call__Response() {
    use ipfs_cluster::wire::call::Response as This;
    all_fields!(This, This { service: ipfs_cluster::wire::call::ServiceId, error: String, error_type: i64 });
    let _: fn(&This) -> Vec<u8> = This::encode;
    let _: fn(&[u8]) -> Result<This, ipfs_cluster::wire::Error> = This::decode;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__call__ServiceId() {
    use ipfs_cluster::wire::call::ServiceId as This;
    all_fields!(This, This { service: String, method: String });
    let _: fn(&This) -> Vec<u8> = This::encode;
    let _: fn(&This, Option<&str>) -> Vec<u8> = This::encode_with_topic;
    let _: fn(&[u8]) -> Option<String> = This::topic_in;
    let _: fn(&[u8]) -> Result<This, ipfs_cluster::wire::Error> = This::decode;
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__crdt_pb() {
    use ipfs_cluster::wire::crdt_pb as _;
    let _: fn(&[u8]) -> Option<Cid> = ipfs_cluster::wire::crdt_pb::cid_of_multihash;
    let _: fn(&[u8]) -> Result<Vec<Cid>, ipfs_cluster::wire::Error> = ipfs_cluster::wire::crdt_pb::decode_heads;
    let _: fn(&[u8]) -> Result<ipfs_cluster::wire::crdt_pb::Node<'_>, ipfs_cluster::wire::Error> = ipfs_cluster::wire::crdt_pb::decode_node;
    let _: fn(&[Cid]) -> Vec<u8> = ipfs_cluster::wire::crdt_pb::encode_heads;
    let _: fn(&[Cid], &Delta<'_>) -> Vec<u8> = ipfs_cluster::wire::crdt_pb::encode_node;
    let _: fn(&[u8]) -> Cid = ipfs_cluster::wire::crdt_pb::node_cid;
}

fn ipfs_cluster__wire__crdt_pb__Delta() {
    use ipfs_cluster::wire::crdt_pb::Delta as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { elements: Vec<Element<'a>>, tombstones: Vec<Element<'a>>, priority: u64 });
    }
    { fn encoded_len<'a>(this: &This<'a>) -> usize { <This<'a>>::encoded_len(this) } }
    implements!(['a] This<'a>: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__crdt_pb__Element() {
    use ipfs_cluster::wire::crdt_pb::Element as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { key: &'a str, id: &'a str, value: &'a [u8] });
    }
    { fn encoded_len<'a>(this: &This<'a>) -> usize { <This<'a>>::encoded_len(this) } }
    implements!(['a] This<'a>: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__crdt_pb__Node() {
    use ipfs_cluster::wire::crdt_pb::Node as This;
    fn shape<'a>(_: &This<'a>) {
        all_fields!(This<'a>, This { links: Vec<Cid>, delta: Delta<'a> });
    }
    implements!(['a] This<'a>: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__gc() {
    use ipfs_cluster::wire::gc as _;
    let _: fn(&[u8], PeerId) -> Result<RepoGc, ipfs_cluster::wire::Error> = ipfs_cluster::wire::gc::decode;
    let _: fn(&[u8]) -> Result<IpfsRepoStat, ipfs_cluster::wire::Error> = ipfs_cluster::wire::gc::decode_stat;
    let _: fn(&RepoGc) -> Vec<u8> = ipfs_cluster::wire::gc::encode;
    let _: fn(&IpfsRepoStat) -> Vec<u8> = ipfs_cluster::wire::gc::encode_stat;
}

fn ipfs_cluster__wire__id() {
    use ipfs_cluster::wire::id as _;
    let _: fn(&[u8]) -> Result<Id, ipfs_cluster::wire::Error> = ipfs_cluster::wire::id::decode;
    let _: fn(&[u8]) -> Result<Version, ipfs_cluster::wire::Error> = ipfs_cluster::wire::id::decode_version;
    let _: fn(&Id) -> Vec<u8> = ipfs_cluster::wire::id::encode;
    let _: fn(&Version) -> Vec<u8> = ipfs_cluster::wire::id::encode_version;
}

fn ipfs_cluster__wire__key() {
    use ipfs_cluster::wire::key as _;
    let _: fn(&Cid) -> String = ipfs_cluster::wire::key::of_cid;
    let _: fn(&[u8]) -> String = ipfs_cluster::wire::key::spell;
    let _: fn(&[u8]) -> Option<Cid> = ipfs_cluster::wire::key::to_cid;
    let _: fn(&[u8]) -> Option<Vec<u8>> = ipfs_cluster::wire::key::unspell;
}

fn ipfs_cluster__wire__metric() {
    use ipfs_cluster::wire::metric as _;
    let _: fn(&[u8]) -> Result<Metric, ipfs_cluster::wire::Error> = ipfs_cluster::wire::metric::decode;
    let _: fn(&Metric) -> Vec<u8> = ipfs_cluster::wire::metric::encode;
    let _: fn(&mut Reader<'_>) -> Result<Metric, ipfs_cluster::wire::Error> = ipfs_cluster::wire::metric::read;
    let _: fn(&mut Writer, &Metric) = ipfs_cluster::wire::metric::write;
}

fn ipfs_cluster__wire__moves() {
    use ipfs_cluster::wire::moves as _;
    let _: fn(&[u8]) -> Result<DrainOrder, ipfs_cluster::wire::Error> = ipfs_cluster::wire::moves::decode_order;
    let _: fn(&DrainOrder) -> Vec<u8> = ipfs_cluster::wire::moves::encode_order;
}

fn ipfs_cluster__wire__moves__DrainOrder() {
    use ipfs_cluster::wire::moves::DrainOrder as This;
    all_fields!(This, This { peer: PeerId, to: Option<PeerId>, is_end: bool, since: i64 });
    implements!(This: Clone + Copy + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__msgpack() {
    use ipfs_cluster::wire::msgpack as _;
}

fn ipfs_cluster__wire__msgpack__Reader() {
    use ipfs_cluster::wire::msgpack::Reader as This;
    { const fn new<'a>(data: &'a [u8]) -> This<'a> { <This<'a>>::new(data) } }
    { const fn at<'a>(this: &This<'a>) -> usize { <This<'a>>::at(this) } }
    { fn nil<'a>(this: &mut This<'a>) -> bool { <This<'a>>::nil(this) } }
    { fn bool<'a>(this: &mut This<'a>) -> Result<bool, ipfs_cluster::wire::Error> { <This<'a>>::bool(this) } }
    { fn int<'a>(this: &mut This<'a>) -> Result<i64, ipfs_cluster::wire::Error> { <This<'a>>::int(this) } }
    { fn uint<'a>(this: &mut This<'a>) -> Result<u64, ipfs_cluster::wire::Error> { <This<'a>>::uint(this) } }
    { fn float<'a>(this: &mut This<'a>) -> Result<f64, ipfs_cluster::wire::Error> { <This<'a>>::float(this) } }
    { fn raw<'a>(this: &mut This<'a>) -> Result<Option<Cow<'a, [u8]>>, ipfs_cluster::wire::Error> { <This<'a>>::raw(this) } }
    { fn bytes<'a>(this: &mut This<'a>) -> Result<Vec<u8>, ipfs_cluster::wire::Error> { <This<'a>>::bytes(this) } }
    { fn text<'a>(this: &mut This<'a>) -> Result<String, ipfs_cluster::wire::Error> { <This<'a>>::text(this) } }
    { fn time<'a>(this: &mut This<'a>) -> Result<Time, ipfs_cluster::wire::Error> { <This<'a>>::time(this) } }
    { fn peer<'a>(this: &mut This<'a>) -> Result<Option<PeerId>, ipfs_cluster::wire::Error> { <This<'a>>::peer(this) } }
    { fn cid<'a>(this: &mut This<'a>) -> Result<Option<Cid>, ipfs_cluster::wire::Error> { <This<'a>>::cid(this) } }
    { fn addr<'a>(this: &mut This<'a>) -> Result<Option<Multiaddr>, ipfs_cluster::wire::Error> { <This<'a>>::addr(this) } }
    { fn list<'a, T>(this: &mut This<'a>, item: impl FnMut(&mut This<'a>) -> Result<T, ipfs_cluster::wire::Error>) -> Result<Option<Vec<T>>, ipfs_cluster::wire::Error> { <This<'a>>::list::<T>(this, item) } }
    { fn peers<'a>(this: &mut This<'a>) -> Result<Option<Vec<PeerId>>, ipfs_cluster::wire::Error> { <This<'a>>::peers(this) } }
    { fn addrs<'a>(this: &mut This<'a>) -> Result<Option<Vec<Multiaddr>>, ipfs_cluster::wire::Error> { <This<'a>>::addrs(this) } }
    { fn map<'a, T>(this: &mut This<'a>, value: impl FnMut(&mut This<'a>) -> Result<T, ipfs_cluster::wire::Error>) -> Result<Option<BTreeMap<String, T>>, ipfs_cluster::wire::Error> { <This<'a>>::map::<T>(this, value) } }
    { fn texts<'a>(this: &mut This<'a>) -> Result<Option<BTreeMap<String, String>>, ipfs_cluster::wire::Error> { <This<'a>>::texts(this) } }
    { fn record<'a>(this: &mut This<'a>, keys: &[&str], field: impl FnMut(&mut This<'a>, usize) -> Result<(), ipfs_cluster::wire::Error>) -> Result<(), ipfs_cluster::wire::Error> { <This<'a>>::record(this, keys, field) } }
    { fn skip<'a>(this: &mut This<'a>) -> Result<(), ipfs_cluster::wire::Error> { <This<'a>>::skip(this) } }
    { fn invalid<'a>(this: &This<'a>, reason: String) -> ipfs_cluster::wire::Error { <This<'a>>::invalid(this, reason) } }
    implements!(['a] This<'a>: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__msgpack__Record() {
    use ipfs_cluster::wire::msgpack::Record as This;
    { fn field<'this, 'impl_>(this: &'this mut This<'impl_>, key: &str) -> &'this mut Writer { <This<'impl_>>::field(this, key) } }
    { fn int<'impl_>(this: &mut This<'impl_>, key: &str, value: i64) { <This<'impl_>>::int(this, key, value) } }
    { fn uint<'impl_>(this: &mut This<'impl_>, key: &str, value: u64) { <This<'impl_>>::uint(this, key, value) } }
    { fn bool<'impl_>(this: &mut This<'impl_>, key: &str, value: bool) { <This<'impl_>>::bool(this, key, value) } }
    { fn text<'impl_>(this: &mut This<'impl_>, key: &str, value: &str) { <This<'impl_>>::text(this, key, value) } }
    { fn bytes<'impl_>(this: &mut This<'impl_>, key: &str, value: &[u8]) { <This<'impl_>>::bytes(this, key, value) } }
    { fn time<'impl_>(this: &mut This<'impl_>, key: &str, value: Time) { <This<'impl_>>::time(this, key, value) } }
    { fn peer<'impl_>(this: &mut This<'impl_>, key: &str, value: Option<&PeerId>) { <This<'impl_>>::peer(this, key, value) } }
    { fn cid<'impl_>(this: &mut This<'impl_>, key: &str, value: Option<&Cid>) { <This<'impl_>>::cid(this, key, value) } }
    { fn peers<'impl_>(this: &mut This<'impl_>, key: &str, value: Option<&[PeerId]>) { <This<'impl_>>::peers(this, key, value) } }
    { fn addrs<'impl_>(this: &mut This<'impl_>, key: &str, value: Option<&[Multiaddr]>) { <This<'impl_>>::addrs(this, key, value) } }
    { fn texts<'impl_>(this: &mut This<'impl_>, key: &str, value: Option<&BTreeMap<String, String>>) { <This<'impl_>>::texts(this, key, value) } }
    { fn end<'impl_>(this: This<'impl_>) { <This<'impl_>>::end(this) } }
    implements!(['a] This<'a>: Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__msgpack__Scanner() {
    use ipfs_cluster::wire::msgpack::Scanner as This;
    { const fn new() -> This { This::new() } }
    let _: fn(&mut This, &[u8]) -> Result<Option<usize>, ipfs_cluster::wire::Error> = This::scan;
    let _: fn(&This, &[u8]) -> usize = This::min_len;
    implements!(This: Clone + Copy + Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__msgpack__Writer() {
    use ipfs_cluster::wire::msgpack::Writer as This;
    let _: fn() -> This = This::new;
    let _: fn(This) -> Vec<u8> = This::into_bytes;
    let _: fn(&mut This) = This::nil;
    let _: fn(&mut This, bool) = This::bool;
    let _: fn(&mut This, i64) = This::int;
    let _: fn(&mut This, u64) = This::uint;
    let _: fn(&mut This, f64) = This::float;
    let _: fn(&mut This, &[u8]) = This::raw;
    let _: fn(&mut This, Time) = This::time;
    let _: fn(&mut This, usize) = This::list;
    let _: fn(&mut This, usize) = This::map;
    let _: fn(&mut This, &PeerId) = This::peer;
    let _: fn(&mut This, &Cid) = This::cid;
    { fn one(write: impl FnOnce(&mut This)) -> Vec<u8> { This::one(write) } }
    let _: fn(&mut This, &[PeerId]) = This::peers;
    let _: fn(&mut This, &[Multiaddr]) = This::addrs;
    let _: for<'this> fn(&'this mut This) -> ipfs_cluster::wire::msgpack::Record<'this> = This::record;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__nodes_pb() {
    use ipfs_cluster::wire::nodes_pb as _;
    constant!(ipfs_cluster::wire::nodes_pb::MAX_HAVE: usize);
    constant!(ipfs_cluster::wire::nodes_pb::MAX_REQUEST_BYTES: usize);
    constant!(ipfs_cluster::wire::nodes_pb::PROTOCOL: &str);
}

fn ipfs_cluster__wire__nodes_pb__Request() {
    use ipfs_cluster::wire::nodes_pb::Request as This;
    all_fields!(This, This { want: Cid, have: Vec<Cid>, max_bytes: u64 });
    let _: fn(&This) -> Vec<u8> = This::encode;
    let _: fn(&[u8]) -> Result<This, ipfs_cluster::wire::Error> = This::decode;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__orphan() {
    use ipfs_cluster::wire::orphan as _;
    let _: fn(&[u8], PeerId, &str) -> Result<Orphan, ipfs_cluster::wire::Error> = ipfs_cluster::wire::orphan::decode;
    let _: fn(&[u8]) -> Result<Wanted, ipfs_cluster::wire::Error> = ipfs_cluster::wire::orphan::decode_wanted;
    let _: fn(&Orphan) -> Vec<u8> = ipfs_cluster::wire::orphan::encode;
    let _: fn(&Wanted) -> Vec<u8> = ipfs_cluster::wire::orphan::encode_wanted;
}

fn ipfs_cluster__wire__orphan__Wanted() {
    use ipfs_cluster::wire::orphan::Wanted as This;
    all_fields!(This, This { removes: bool, cid: Option<Cid> });
    implements!(This: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__pin() {
    use ipfs_cluster::wire::pin as _;
    let _: fn(&[u8]) -> Result<Pin, ipfs_cluster::wire::Error> = ipfs_cluster::wire::pin::decode;
    let _: fn(&Pin) -> Vec<u8> = ipfs_cluster::wire::pin::encode;
    let _: fn(&mut Reader<'_>) -> Result<Pin, ipfs_cluster::wire::Error> = ipfs_cluster::wire::pin::read;
    let _: fn(&mut Writer, &Pin) = ipfs_cluster::wire::pin::write;
}

fn ipfs_cluster__wire__pin_pb() {
    use ipfs_cluster::wire::pin_pb as _;
    let _: fn(&[u8]) -> Result<Pin, ipfs_cluster::wire::Error> = ipfs_cluster::wire::pin_pb::decode;
    let _: fn(Cid, &[u8]) -> Result<Pin, ipfs_cluster::wire::Error> = ipfs_cluster::wire::pin_pb::decode_as;
    let _: fn(&Pin) -> Vec<u8> = ipfs_cluster::wire::pin_pb::encode;
}

fn ipfs_cluster__wire__raft() {
    use ipfs_cluster::wire::raft as _;
    constant!(ipfs_cluster::wire::raft::MAX_FRAME_BYTES: usize);
    constant!(ipfs_cluster::wire::raft::ORIGINAL_PROTOCOL: &str);
    constant!(ipfs_cluster::wire::raft::PROTOCOL: &str);
    constant!(ipfs_cluster::wire::raft::SNAPSHOT_PROTOCOL: &str);
    let _: fn(&Bytes) -> Result<ipfs_cluster::wire::raft::Entry, ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_entry;
    let _: fn(&[u8]) -> Result<SnapshotHead, ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_head;
    let _: fn(&[u8]) -> Result<LogId, ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_log_id;
    let _: fn(&[u8]) -> Result<Membership, ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_membership;
    let _: fn(&Bytes) -> Result<(u64, ipfs_cluster::wire::raft::Reply), ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_reply;
    let _: fn(&Bytes) -> Result<(u64, ipfs_cluster::wire::raft::Request), ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_request;
    let _: fn(&[u8]) -> Result<(Vec<u8>, Vec<u8>), ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_row;
    let _: fn(&[u8]) -> Result<Vote, ipfs_cluster::wire::Error> = ipfs_cluster::wire::raft::decode_vote;
    let _: fn(&ipfs_cluster::wire::raft::Entry) -> Vec<u8> = ipfs_cluster::wire::raft::encode_entry;
    let _: fn(&SnapshotHead) -> Vec<u8> = ipfs_cluster::wire::raft::encode_head;
    let _: fn(&LogId) -> Vec<u8> = ipfs_cluster::wire::raft::encode_log_id;
    let _: fn(&Membership) -> Vec<u8> = ipfs_cluster::wire::raft::encode_membership;
    let _: fn(u64, &ipfs_cluster::wire::raft::Reply) -> Vec<u8> = ipfs_cluster::wire::raft::encode_reply;
    let _: fn(u64, &ipfs_cluster::wire::raft::Request) -> Vec<u8> = ipfs_cluster::wire::raft::encode_request;
    let _: fn(&[u8], &[u8]) -> Vec<u8> = ipfs_cluster::wire::raft::encode_row;
    let _: fn(&Vote) -> Vec<u8> = ipfs_cluster::wire::raft::encode_vote;
}

fn ipfs_cluster__wire__raft__Batch() {
    use ipfs_cluster::wire::raft::Batch as This;
    { fn conditions(this: &This) { let _: Result<Vec<Option<_>>, ipfs_cluster::wire::Error> = This::conditions(this); } }
    let _: fn(&This) -> Result<(BatchId, u64, Vec<ipfs_cluster::wire::raft::Change>), ipfs_cluster::wire::Error> = This::read;
    let _: fn(&This) -> usize = This::len;
    let _: fn(&This) -> bool = This::is_empty;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__BatchId() {
    use ipfs_cluster::wire::raft::BatchId as This;
    same!(This, [u8; 16]);
}

fn ipfs_cluster__wire__raft__BatchWriter() {
    use ipfs_cluster::wire::raft::BatchWriter as This;
    let _: fn(&mut This, &ipfs_cluster::wire::raft::EncodedChange) = This::push;
    { const fn len(this: &This) -> usize { This::len(this) } }
    { const fn is_empty(this: &This) -> bool { This::is_empty(this) } }
    let _: fn(This, &BatchId, u64) -> Batch = This::finish;
    implements!(This: Debug + Default + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__Change() {
    use ipfs_cluster::wire::raft::Change as This;
    variants!(This: This::Pin { .. } | This::Unpin { .. } | This::Forget { .. });
    let _: fn(Box<Pin>) -> This = This::Pin;
    let _: fn(Cid) -> This = This::Unpin;
    let _: fn(PeerId) -> This = This::Forget;
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__EncodedChange() {
    use ipfs_cluster::wire::raft::EncodedChange as This;
    let _: fn(&Pin) -> This = This::pin;
    let _: fn(&Cid) -> This = This::unpin;
    let _: fn(&PeerId) -> This = This::forget;
    { const fn len(this: &This) -> usize { This::len(this) } }
    { const fn is_empty(this: &This) -> bool { This::is_empty(this) } }
    { fn on(this: This) -> This { This::on(this, any::<&_>()) } }
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__Entry() {
    use ipfs_cluster::wire::raft::Entry as This;
    all_fields!(This, This { log_id: LogId, payload: ipfs_cluster::wire::raft::Payload });
    implements!(This: Clone + Debug + Display + Eq + openraft::entry::FromAppData<Batch> + PartialEq + openraft::entry::RaftEntry<Member, EmptyNode> + openraft::RaftLogId<Member> + openraft::entry::RaftPayload<Member, EmptyNode> + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__LogId() {
    use ipfs_cluster::wire::raft::LogId as This;
    same!(This, openraft::LogId<Member>);
}

fn ipfs_cluster__wire__raft__Member() {
    use ipfs_cluster::wire::raft::Member as This;
    let _: fn(PeerId) -> This = This;
    implements!(This: Clone + Copy + Debug + Default + Display + Eq + Hash + Ord + PartialEq + PartialOrd + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__Membership() {
    use ipfs_cluster::wire::raft::Membership as This;
    same!(This, openraft::Membership<Member, EmptyNode>);
}

fn ipfs_cluster__wire__raft__Payload() {
    use ipfs_cluster::wire::raft::Payload as This;
    variants!(This: This::Blank | This::Batch { .. } | This::Membership { .. });
    let _: fn(Batch) -> This = This::Batch;
    let _: fn(Membership) -> This = This::Membership;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__Reply() {
    use ipfs_cluster::wire::raft::Reply as This;
    variants!(This: This::Appended | This::Conflict | This::HigherVote { .. } | This::Voted { .. } | This::Probed { .. } | This::Index { .. } | This::Done | This::NotLeader { .. } | This::Failed { .. } | This::Lags { .. } | This::Replaced { .. });
    let _: fn(Vote) -> This = This::HigherVote;
    all_fields!(This, This::Voted { vote: Vote, is_granted: bool, last: Option<LogId> });
    all_fields!(This, This::Probed { is_welcome: bool, is_member: bool, known_by: u64 });
    let _: fn(u64) -> This = This::Index;
    let _: fn(Option<PeerId>) -> This = This::NotLeader;
    let _: fn(String) -> This = This::Failed;
    let _: fn(Vec<(PeerId, u64)>) -> This = This::Lags;
    let _: fn(Vec<bool>) -> This = This::Replaced;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__Request() {
    use ipfs_cluster::wire::raft::Request as This;
    variants!(This: This::Append { .. } | This::Vote { .. } | This::Probe { .. } | This::Propose { .. } | This::Members { .. } | This::ReadIndex | This::Lags | This::Replace { .. });
    all_fields!(This, This::Append { vote: Vote, previous: Option<LogId>, committed: Option<LogId>, entries: Vec<ipfs_cluster::wire::raft::Entry> });
    all_fields!(This, This::Vote { vote: Vote, last: Option<LogId> });
    all_fields!(This, This::Probe { last: Option<LogId> });
    let _: fn(Batch) -> This = This::Propose;
    all_fields!(This, This::Members { peer: PeerId, is_removal: bool });
    all_fields!(This, This::Replace { read: Vec<Vec<u8>>, pins: Batch });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__SnapshotHead() {
    use ipfs_cluster::wire::raft::SnapshotHead as This;
    all_fields!(This, This { vote: Vote, last: LogId, membership: StoredMembership, recent: Vec<(u64, BatchId)>, first: Option<BatchId> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__raft__StoredMembership() {
    use ipfs_cluster::wire::raft::StoredMembership as This;
    same!(This, openraft::StoredMembership<Member, EmptyNode>);
}

fn ipfs_cluster__wire__raft__Vote() {
    use ipfs_cluster::wire::raft::Vote as This;
    same!(This, openraft::Vote<Member>);
}

fn ipfs_cluster__wire__set_pb() {
    use ipfs_cluster::wire::set_pb as _;
    constant!(ipfs_cluster::wire::set_pb::MAX_FRAME_BYTES: usize);
    constant!(ipfs_cluster::wire::set_pb::MAX_REQUEST_BYTES: usize);
    constant!(ipfs_cluster::wire::set_pb::PROTOCOL: &str);
}

fn ipfs_cluster__wire__set_pb__Add() {
    use ipfs_cluster::wire::set_pb::Add as This;
    same!(This, ipfs_cluster::consensus::crdt::core::Add);
    all_fields!(This, This { node: Vec<u8>, priority: u64, value: Vec<u8>, stands_for: Option<String> });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__set_pb__Digest() {
    use ipfs_cluster::wire::set_pb::Digest as This;
    all_fields!(This, This { range: String, digest: [u8; 16] });
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__set_pb__Entry() {
    use ipfs_cluster::wire::set_pb::Entry as This;
    all_fields!(This, This { key: String, adds: Vec<ipfs_cluster::wire::set_pb::Add> });
    let _: fn(&This) -> usize = This::size;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__set_pb__Extent() {
    use ipfs_cluster::wire::set_pb::Extent as This;
    all_fields!(This, This { heads: Vec<(Cid, u64)>, unfinished: Vec<(Vec<u8>, Vec<u8>)>, roots: Vec<(Vec<u8>, Vec<u8>)>, n_keys: u64 });
    implements!(This: Clone + Debug + Default + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__set_pb__Frame() {
    use ipfs_cluster::wire::set_pb::Frame as This;
    variants!(This: This::Extent { .. } | This::Nodes { .. } | This::Deletes { .. } | This::Digests { .. } | This::Rows { .. } | This::End | This::Refused { .. });
    let _: fn(Extent) -> This = This::Extent;
    let _: fn(Vec<Vec<u8>>) -> This = This::Nodes;
    let _: fn(Vec<Vec<u8>>) -> This = This::Deletes;
    let _: fn(Vec<ipfs_cluster::wire::set_pb::Digest>) -> This = This::Digests;
    let _: fn(Vec<Entry>) -> This = This::Rows;
    let _: fn(String) -> This = This::Refused;
    let _: fn(&This) -> Vec<u8> = This::encode;
    let _: fn(&[u8]) -> Result<This, ipfs_cluster::wire::Error> = This::decode;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__set_pb__Request() {
    use ipfs_cluster::wire::set_pb::Request as This;
    variants!(This: This::Extent | This::Digests | This::Rows { .. });
    all_fields!(This, This::Rows { ranges: Vec<String>, after: String });
    let _: fn(&This) -> Vec<u8> = This::encode;
    let _: fn(&[u8]) -> Result<This, ipfs_cluster::wire::Error> = This::decode;
    implements!(This: Clone + Debug + Eq + PartialEq + Send + Sync + Unpin);
}

fn ipfs_cluster__wire__status() {
    use ipfs_cluster::wire::status as _;
    let _: fn(&[u8], PeerId) -> Result<PinInfo, ipfs_cluster::wire::Error> = ipfs_cluster::wire::status::decode;
    let _: fn(&[u8]) -> Result<TrackerStatus, ipfs_cluster::wire::Error> = ipfs_cluster::wire::status::decode_filter;
    let _: fn(&PinInfo) -> Vec<u8> = ipfs_cluster::wire::status::encode;
    let _: fn(TrackerStatus) -> Vec<u8> = ipfs_cluster::wire::status::encode_filter;
    let _: fn(&mut Writer, &PinInfo) = ipfs_cluster::wire::status::write;
}

fn ipfs_cluster__wire__why() {
    use ipfs_cluster::wire::why as _;
    constant!(ipfs_cluster::wire::why::MAX_METRICS: usize);
    let _: fn(&[u8], PeerId) -> Result<Known, ipfs_cluster::wire::Error> = ipfs_cluster::wire::why::decode;
    let _: fn(&Known) -> Vec<u8> = ipfs_cluster::wire::why::encode;
}

fn ipfs_cluster__wire__why__Known() {
    use ipfs_cluster::wire::why::Known as This;
    all_fields!(This, This { row: PinInfo, next_try: Option<Time>, held: Option<bool>, blocks: Option<u64>, choice: Option<Choice> });
    implements!(This: Clone + Debug + Send + Sync + Unpin);
}

// What this file cannot check:
//
// an impl of ipfs_cluster::store::KvRead: not checked, because cluster_store::Rows has no released path
// cluster_compat::api::ClusterApi::confirmations: not checked, because cluster_api::listing::Confirmations has no released path
// cluster_compat::api::ClusterApi::links: not checked, because cluster_api::links::LinkApi has no released path
// cluster_compat::api::ClusterApi::pinset_outline: not checked, because cluster_api::listing::PinsetOutline has no released path
// cluster_compat::api::Error::class: any type passes for cluster_types::api::class::Class
// cluster_compat::config::Config.log: any type passes for cluster_config::log::Log
// cluster_compat::http::admission::Admission::admit: any type passes for cluster_http::admission::Admitted
// cluster_compat::http::admission::Pool::longest_wait: any type passes for cluster_http::admission::pool::LongestWait
// cluster_compat::rpc::reply::Failure::kind: any type passes for cluster_types::rpc::failure::FailureKind
// cluster_repl::cli::ctl::output::Output::list: not checked, because cluster_repl::cli::ctl::output::format::Text has no released path
// cluster_repl::cli::ctl::output::Output::show: not checked, because cluster_repl::cli::ctl::output::format::Text has no released path
// cluster_repl::cli::ctl::output::Output::stream: not checked, because cluster_repl::cli::ctl::output::format::Text has no released path
// ipfs_cluster::adder::Error::Cids.0: any type passes for cluster_ipld::cids::Error
// ipfs_cluster::adder::Error::Hamt.0: any type passes for cluster_ipld::hamt::TooDeep
// ipfs_cluster::adder::Host::charge: not checked, because cluster_ipld::adder::host::MemoryUse has no released path
// ipfs_cluster::cluster::Cluster::membership: any type passes for cluster_members::membership::Membership
// ipfs_cluster::cluster::Cluster::published_names: any type passes for cluster_peer::names::handle::PublishedNames
// ipfs_cluster::cluster::Cluster::relay_reads_through: any type passes for cluster_ipld::read::source::BlockSource
// ipfs_cluster::cluster::Cluster::set_embedded_content: any type passes for cluster_ipld::read::source::BlockSource
// ipfs_cluster::cluster::Cluster::set_embedded_content: any type passes for cluster_ipld::read::source::Filter
// ipfs_cluster::cluster::Cluster::set_link_addresses: not checked, because cluster_peer::links::LinkAddresses has no released path
// ipfs_cluster::cluster::Cluster::set_store_report: not checked, because cluster_wire::health::StoreReport has no released path
// ipfs_cluster::cluster::Cluster::set_tokens: any type passes for cluster_peer::tokens::Tokens
// ipfs_cluster::cluster::Cluster::set_trust_monitor: any type passes for cluster_members::trust::TrustMonitor
// ipfs_cluster::cluster::Cluster::start_with: not checked, because cluster_net::rpc::client::RpcStream has no released path
// ipfs_cluster::consensus::Consensus::pin_version: not checked, because cluster_wire::edit::PinVersion has no released path
// ipfs_cluster::consensus::Error::write_outcome: any type passes for cluster_state::consensus::operation::WriteOutcome
// ipfs_cluster::consensus::crdt::core::Event::Prune.0: any type passes for cluster_crdt::core::prune::Plan
// ipfs_cluster::consensus::raft::Raft::launch: any type passes for cluster_raft::startup::Startup
// ipfs_cluster::consensus::raft::offline::Folder::require_only_go_state: any type passes for cluster_raft::offline::TwoStates
// ipfs_cluster::ipfs::Client::assign_temp_pins: any type passes for cluster_kubo::temp_pin::AwaitedPins
// ipfs_cluster::ipfs::Client::downloads: any type passes for cluster_kubo::bitswap::Downloads
// ipfs_cluster::ipfs::Client::find_corrupt_blocks: any type passes for cluster_kubo::repo_verify::CorruptBlocks
// ipfs_cluster::ipfs::Client::in_process: any type passes for cluster_kubo::in_process::InProcessDaemon
// ipfs_cluster::ipfs::Client::look_up_pin: any type passes for cluster_kubo::ls::PinState
// ipfs_cluster::ipfs::Client::measure: any type passes for cluster_kubo::measure::DagSize
// ipfs_cluster::ipfs::Client::pin_after_lookup: any type passes for cluster_kubo::local::LocalContent
// ipfs_cluster::ipfs::Client::pin_local: any type passes for cluster_kubo::local::LocalContent
// ipfs_cluster::ipfs::Client::ping: any type passes for cluster_kubo::link::Link
// ipfs_cluster::ipfs::Client::probe_read: any type passes for cluster_kubo::probe::Probed
// ipfs_cluster::ipfs::Client::probe_write: any type passes for cluster_kubo::probe::Probed
// ipfs_cluster::ipfs::Client::route_to: any type passes for cluster_kubo::swarm::Route
// ipfs_cluster::ipfs::Client::run: any type passes for cluster_kubo::command::Output
// ipfs_cluster::ipfs::Client::swarm_routes: any type passes for cluster_kubo::swarm::Route
// ipfs_cluster::ipfs::Client::test_link: any type passes for cluster_kubo::link::Link
// ipfs_cluster::ipfs::Client::traffic_with: any type passes for cluster_kubo::bitswap::Traffic
// ipfs_cluster::ipfs::Hold::pin_temporarily_for: any type passes for cluster_kubo::temp_pin::AwaitedPins
// ipfs_cluster::monitor::Monitor::start_on: any type passes for cluster_net::cluster_network::ClusterNetwork
// ipfs_cluster::net::Error::dial_failure: any type passes for cluster_net::worker::dial::DialFailure
// ipfs_cluster::net::Network::add_provider: any type passes for cluster_net::dht::Scope
// ipfs_cluster::net::Network::closest_at: any type passes for cluster_net::dht::Scope
// ipfs_cluster::net::Network::closest_servers: any type passes for cluster_net::dht::Scope
// ipfs_cluster::net::Network::fetch_block_in: any type passes for cluster_net::bitswap::SessionId
// ipfs_cluster::net::Network::foreign_peers: any type passes for cluster_net::foreign::ForeignPeers
// ipfs_cluster::net::Network::providers_at: any type passes for cluster_net::dht::Scope
// ipfs_cluster::net::Network::start_open_with: any type passes for cluster_net::plan::OpenOptions
// ipfs_cluster::node::Node::connectivity: any type passes for cluster_node::network::connectivity::status::ConnectivityMonitor
// ipfs_cluster::node::Node::denylist: any type passes for cluster_ipld::read::source::Filter
// ipfs_cluster::node::Node::peer_keys: any type passes for cluster_node::rpc::reads::PeerKeys
// ipfs_cluster::node::Node::set_cluster: any type passes for cluster_node::cluster::ClusterView
// ipfs_cluster::node::Node::set_member_blocks: any type passes for cluster_ipld::read::source::BlockSource
// ipfs_cluster::node::Node::set_versions: not checked, because cluster_node::names::published::CurrentVersions has no released path
// ipfs_cluster::node::Node::start_with: any type passes for cluster_node::NodeOptions
// ipfs_cluster::node::Node::store: any type passes for cluster_node::content::monitor::StoreMonitor
// ipfs_cluster::node::Node::stored_blocks: any type passes for cluster_ipld::read::source::BlockSource
// ipfs_cluster::rpc::Client::on: any type passes for cluster_net::cluster_network::ClusterNetwork
// ipfs_cluster::rpc::Error::Broken.0: any type passes for cluster_net::rpc::codec::Error
// ipfs_cluster::rpc::Handler::foreign_peers: not checked, because cluster_net::foreign::ForeignPeers has no released path
// ipfs_cluster::rpc::Server::run_on: not checked, because cluster_net::rpc::client::RpcStream has no released path
// ipfs_cluster::state::Pinset::snapshot: any type passes for cluster_state::pinset::Snapshot
// ipfs_cluster::store::Db::stage_replacement: any type passes for cluster_store::disk::staged::Staged
// ipfs_cluster::task::Tasks::panic_guard: any type passes for cluster_base::task::PanicGuard
// ipfs_cluster::tracker::Tracker::confirm_replicas_with: any type passes for cluster_tracker::handover::ReplicaCheck
// ipfs_cluster::tracker::Tracker::corrupt_replicas: any type passes for cluster_tracker::collection::Unprotected
// ipfs_cluster::tracker::Tracker::failing_with_reasons: any type passes for cluster_wire::replicas::Reason
// ipfs_cluster::tracker::Tracker::finished_after: any type passes for cluster_wire::custody::Finished
// ipfs_cluster::tracker::Tracker::pin_missed: any type passes for cluster_tracker::collection::UnpinnedDag
// ipfs_cluster::tracker::Tracker::pin_missed: any type passes for cluster_tracker::collection::Unprotected
// ipfs_cluster::tracker::Tracker::pin_needed: any type passes for cluster_tracker::collection::ReportedReplicas
// ipfs_cluster::tracker::Tracker::pin_needed: any type passes for cluster_tracker::collection::UnpinnedDag
// ipfs_cluster::tracker::Tracker::pin_needed: any type passes for cluster_tracker::collection::Unprotected
// ipfs_cluster::tracker::Tracker::possessions: any type passes for cluster_custody::witness::Possession
// ipfs_cluster::tracker::Tracker::prepare_collection: any type passes for cluster_tracker::collection::ReportedReplicas
// ipfs_cluster::tracker::Tracker::prepare_collection: any type passes for cluster_tracker::collection::Unprotected
// ipfs_cluster::tracker::Tracker::probe_read: any type passes for cluster_kubo::probe::Probed
// ipfs_cluster::tracker::Tracker::protect: any type passes for cluster_kubo::local::LocalContent
// ipfs_cluster::tracker::Tracker::protect_all: any type passes for cluster_tracker::collection::ReportedReplicas
// ipfs_cluster::tracker::Tracker::protect_all: any type passes for cluster_tracker::collection::Unprotected
// ipfs_cluster::tracker::Tracker::protect_missed: any type passes for cluster_tracker::collection::Unprotected
// ipfs_cluster::tracker::Tracker::replicas: any type passes for cluster_wire::replicas::Evidence
// ipfs_cluster::tracker::Tracker::set_storage_fault: any type passes for cluster_tracker::storage::StorageFault
// ipfs_cluster::tracker::Tracker::status_page: any type passes for cluster_wire::status_page::Page
// ipfs_cluster::tracker::Tracker::status_page: any type passes for cluster_wire::status_page::Range
// ipfs_cluster::tracker::Tracker::storage_fault: any type passes for cluster_tracker::storage::StorageFault
// ipfs_cluster::tracker::Tracker::unconfirmed: any type passes for cluster_tracker::replicas::UnconfirmedPins
// ipfs_cluster::tracker::Tracker::verify_replica: any type passes for cluster_wire::custody::Verification
// ipfs_cluster::tracker::Tracker::verify_replicas: any type passes for cluster_wire::custody::Verification
// ipfs_cluster::wire::raft::Batch::conditions: any type passes for cluster_raft::protocol::Condition
// ipfs_cluster::wire::raft::EncodedChange::on: any type passes for cluster_raft::protocol::Condition
