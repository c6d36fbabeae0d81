//! The REST API server (port 9094), a superset of the Go implementation's API. Go:
//! `api/rest/restapi.go`.
//!
//! ```text
//!  http::server ── ROUTES ── a handler ── ClusterApi
//!                     └──── error: maps errors to HTTP statuses
//! ```
//!
//! - Handlers validate all parameters before they call the cluster, so a rejected request has no
//!   side effects.
//! - Long responses are streamed from the cluster to the socket. Only pages and non-streamed adds
//!   are buffered.
//! - Handlers keep no state between requests.

mod add;
mod allocations;
mod archive;
mod content;
pub mod download;
mod error;
mod events;
mod file_info;
mod folders;
mod health;
mod moves;
mod names;
pub mod openapi;
mod peers;
mod pins;
mod query;
mod removed;
mod restore;
pub mod shares;
mod sign_in;
mod status;
mod tokens;
mod usage;

use std::path::Path;
use std::sync::Arc;

use cluster_api::access::{Caller, Permission};
use cluster_api::auth;
use cluster_api::omissions::OmissionMarker;
pub use cluster_api::server::Error;
use cluster_api::server::{self, Server, Site};
use cluster_api::{ClusterApi, NameApi, PublicHosts};
use cluster_config::HttpApi;
use cluster_http::conn::{Layer, Request};
use cluster_http::log::Facility;
use cluster_http::mux::Params;
use cluster_http::respond::{self, Response};
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::{Cid, Scope, parse_cid};
use futures::future::{BoxFuture, FutureExt};
use http::StatusCode;

use self::error::Failure;

/// The result of a request handler.
type Answer = Result<Response, Failure>;

/// What the responses say about the peer's other servers.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct OtherServers {
    /// Whether other machines come through a server that requires credentials, and through no
    /// other. A new token then has no warning that it can be omitted.
    pub is_remote_guarded: bool,
    /// The port on which other machines get the published sites without a reverse proxy.
    pub site_port: Option<u16>,
}

/// A request that has been matched to a route.
struct Call {
    api: Arc<dyn ClusterApi>,
    params: Params,
    query: Query,
    request: Request,
    others: OtherServers,
}

/// The API of the cluster itself, which the session of a token may hide. It is an extension of
/// every request.
#[derive(Clone)]
struct WholeCluster(Arc<dyn ClusterApi>);

impl Call {
    /// Returns the API from which to read facts that every caller may know.
    fn cluster(&self) -> Arc<dyn ClusterApi> {
        match self.request.extensions().get::<WholeCluster>() {
            Some(whole) => Arc::clone(&whole.0),
            None => Arc::clone(&self.api),
        }
    }

    fn names(&self) -> cluster_api::Result<Arc<dyn NameApi>> {
        self.api.files()?.names()
    }

    /// Returns the host names under which the peer serves content, which every caller may know.
    fn public_hosts(&self) -> PublicHosts {
        let files = self.cluster().files();
        files.map(|files| files.public_hosts()).unwrap_or_default()
    }

    /// Returns the CID in the URL path, if the request is about one pin.
    fn named_pin(&self) -> Option<Cid> {
        match (self.params.get("hash"), self.params.get("keyType")) {
            ("", "") => None,
            ("", _) => parse_cid(self.params.get("path")).ok(),
            (hash, _) => parse_cid(hash).ok(),
        }
    }

    /// Returns whether only this peer is queried. As in Go, this requires exactly `local=true`.
    fn is_local(&self) -> bool {
        self.query.get("local") == "true"
    }

    /// Returns a boolean parameter, which is false if it is missing.
    fn flag(&self, name: &str) -> Result<bool, Failure> {
        match self.query.get(name) {
            "" | "false" => Ok(false),
            "true" => Ok(true),
            other => Err(Failure::bad_request(format!(
                "parameter {name} is neither true nor false: {}",
                quote(other)
            ))),
        }
    }
}

/// Identifies the handler of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Id,
    Version,
    Peers,
    PeerAdd,
    PeerRemove,
    Add,
    Allocations,
    Allocation,
    StatusAll,
    Recover,
    RecoverAll,
    Status,
    Pin,
    PinPath,
    Unpin,
    UnpinPath,
    RepoGc,
    Graph,
    Alerts,
    Bandwidth,
    Metrics,
    MetricNames,
    Token,
    Health,
    OpenApi,
    Raft,
    Why,
    Summary,
    Fetching,
    MissingPeers,
    Audit,
    Edit,
    Activity,
    Orphans,
    RemoveOrphans,
    Drain,
    Undrain,
    Drained,
    Move,
    Rebalance,
    Events,
    About,
    Moves,
    CancelMoves,
    BeginMaintenance,
    EndMaintenance,
    Maintenance,
    SafeToStop,
    Tokens,
    CreateToken,
    RevokeToken,
    Backup,
    RestoreMfs,
    Ready,
    AssumeSynced,
    Claims,
    Removed,
    Restore,
    RestoreRecent,
    RestoreArchived,
    Archive,
    RecordRun,
    Forget,
    Names,
    Name,
    Publish,
    Rollback,
    ChangeFolder,
    PathVersions,
    PurgePath,
    RemoveName,
    Content,
    Files,
    File,
    RenameFile,
    Capacity,
    Replicas,
    EndClaim,
    RemovePinName,
    Space,
    SetQuota,
    RemovedPaths,
    CreateSignIn,
    SignIn,
    AdmitPeer,
}

/// All routes. Their order determines whether an unmatched request gets 404 or 405.
const ROUTES: [(&str, &str, Endpoint); 88] = [
    ("GET", "/id", Endpoint::Id),
    ("GET", "/version", Endpoint::Version),
    ("GET", "/peers", Endpoint::Peers),
    ("POST", "/peers", Endpoint::PeerAdd),
    ("DELETE", "/peers/{peer}", Endpoint::PeerRemove),
    ("POST", "/add", Endpoint::Add),
    ("GET", "/allocations", Endpoint::Allocations),
    ("GET", "/allocations/{hash}", Endpoint::Allocation),
    ("GET", "/pins", Endpoint::StatusAll),
    ("POST", "/pins/{hash}/recover", Endpoint::Recover),
    ("POST", "/pins/recover", Endpoint::RecoverAll),
    ("GET", "/pins/{hash}", Endpoint::Status),
    ("POST", "/pins/{hash}", Endpoint::Pin),
    (
        "POST",
        "/pins/{keyType:ipfs|ipns|ipld}/{path:.*}",
        Endpoint::PinPath,
    ),
    ("DELETE", "/pins/{hash}", Endpoint::Unpin),
    (
        "DELETE",
        "/pins/{keyType:ipfs|ipns|ipld}/{path:.*}",
        Endpoint::UnpinPath,
    ),
    ("POST", "/ipfs/gc", Endpoint::RepoGc),
    ("GET", "/health/graph", Endpoint::Graph),
    ("GET", "/health/alerts", Endpoint::Alerts),
    ("GET", "/health/bandwidth", Endpoint::Bandwidth),
    ("GET", "/monitor/metrics/{name}", Endpoint::Metrics),
    ("GET", "/monitor/metrics", Endpoint::MetricNames),
    ("POST", "/token", Endpoint::Token),
    ("GET", "/health", Endpoint::Health),
    // The Go implementation lacks the routes below. They come last, so that they do not affect any
    // other request.
    ("GET", "/openapi.json", Endpoint::OpenApi),
    ("GET", "/health/raft", Endpoint::Raft),
    ("GET", "/pins/{hash}/why", Endpoint::Why),
    ("GET", "/health/summary", Endpoint::Summary),
    ("GET", "/pins/{hash}/fetching", Endpoint::Fetching),
    ("GET", "/peers/missing", Endpoint::MissingPeers),
    ("GET", "/health/audit", Endpoint::Audit),
    ("PATCH", "/pins/{hash}", Endpoint::Edit),
    ("GET", "/health/activity", Endpoint::Activity),
    ("GET", "/ipfs/orphans", Endpoint::Orphans),
    ("DELETE", "/ipfs/orphans", Endpoint::RemoveOrphans),
    ("DELETE", "/ipfs/orphans/{hash}", Endpoint::RemoveOrphans),
    ("POST", "/peers/{peer}/drain", Endpoint::Drain),
    ("DELETE", "/peers/{peer}/drain", Endpoint::Undrain),
    ("GET", "/peers/drained", Endpoint::Drained),
    ("POST", "/pins/{hash}/move", Endpoint::Move),
    ("POST", "/peers/rebalance", Endpoint::Rebalance),
    ("GET", "/events", Endpoint::Events),
    ("GET", "/about", Endpoint::About),
    ("GET", "/moves", Endpoint::Moves),
    ("DELETE", "/moves", Endpoint::CancelMoves),
    ("DELETE", "/moves/{hash}", Endpoint::CancelMoves),
    (
        "POST",
        "/peers/{peer}/maintenance",
        Endpoint::BeginMaintenance,
    ),
    (
        "DELETE",
        "/peers/{peer}/maintenance",
        Endpoint::EndMaintenance,
    ),
    ("GET", "/peers/maintenance", Endpoint::Maintenance),
    ("GET", "/peers/{peer}/safe-to-stop", Endpoint::SafeToStop),
    ("GET", "/tokens", Endpoint::Tokens),
    ("POST", "/tokens", Endpoint::CreateToken),
    ("DELETE", "/tokens/{token}", Endpoint::RevokeToken),
    ("GET", "/backup", Endpoint::Backup),
    ("POST", "/ipfs/mfs/restore", Endpoint::RestoreMfs),
    ("GET", "/health/ready", Endpoint::Ready),
    ("POST", "/health/assume-synced", Endpoint::AssumeSynced),
    ("GET", "/pins/{hash}/claims", Endpoint::Claims),
    ("GET", "/removed", Endpoint::Removed),
    ("POST", "/removed/restore", Endpoint::RestoreRecent),
    ("POST", "/removed/{hash}/restore", Endpoint::Restore),
    ("DELETE", "/removed/{hash}", Endpoint::Forget),
    ("POST", "/restore", Endpoint::RestoreArchived),
    ("GET", "/names", Endpoint::Names),
    ("GET", "/names/{name}", Endpoint::Name),
    ("POST", "/names/{name}", Endpoint::Publish),
    ("DELETE", "/names/{name}", Endpoint::RemoveName),
    ("POST", "/names/{name}/rollback", Endpoint::Rollback),
    ("POST", "/names/{name}/changes", Endpoint::ChangeFolder),
    ("GET", "/names/{name}/history", Endpoint::PathVersions),
    ("DELETE", "/names/{name}/history", Endpoint::PurgePath),
    ("GET", "/content/{path:(?s).*}", Endpoint::Content),
    ("HEAD", "/content/{path:(?s).*}", Endpoint::Content),
    ("GET", "/files", Endpoint::Files),
    ("GET", "/files/{hash}", Endpoint::File),
    ("PUT", "/files/{hash}", Endpoint::RenameFile),
    ("GET", "/health/capacity", Endpoint::Capacity),
    ("GET", "/replicas", Endpoint::Replicas),
    ("GET", "/archive", Endpoint::Archive),
    ("PUT", "/archive/runs/{run}", Endpoint::RecordRun),
    ("DELETE", "/pins/{hash}/claims", Endpoint::EndClaim),
    ("GET", "/space", Endpoint::Space),
    ("PUT", "/tokens/{token}/quota", Endpoint::SetQuota),
    ("GET", "/names/{name}/removed", Endpoint::RemovedPaths),
    ("POST", "/tokens/{token}/sign-in", Endpoint::CreateSignIn),
    ("POST", "/sign-in", Endpoint::SignIn),
    ("DELETE", "/pins/{hash}/names", Endpoint::RemovePinName),
    ("POST", "/peers/{peer}/admit", Endpoint::AdmitPeer),
];

impl Endpoint {
    /// Returns the permission that the endpoint requires. The `match` is exhaustive, so a new
    /// endpoint cannot be added without choosing its permission.
    const fn permission(self) -> Permission {
        use Endpoint::*;
        Permission::Needs(match self {
            Health | Ready | SignIn => return Permission::Public,
            Files | File | Capacity | Replicas | Space => Scope::Read,
            SetQuota | CreateSignIn | AdmitPeer => Scope::Admin,
            RenameFile | EndClaim | RemovePinName => Scope::Write,
            Id | Version | Peers | Allocations | Allocation | StatusAll | Status | Graph
            | Alerts | Bandwidth | Metrics | MetricNames | OpenApi | Raft | Why | Summary
            | Fetching | MissingPeers | Audit | Activity | Orphans | Drained | Events | About
            | Moves | Maintenance | SafeToStop | Backup | Content | Claims | Removed => Scope::Read,
            Archive => Scope::Read,
            RecordRun => Scope::Write,
            Names | Name | PathVersions | RemovedPaths => Scope::Read,
            Publish | Rollback | RemoveName | ChangeFolder | PurgePath => Scope::Write,
            Add | Pin | PinPath => Scope::Add,
            Unpin | UnpinPath | Edit | Recover | RecoverAll | Move | Restore | RestoreRecent => {
                Scope::Write
            }
            PeerAdd | PeerRemove | RepoGc | RemoveOrphans | Drain | Undrain | Rebalance
            | CancelMoves | BeginMaintenance | EndMaintenance | Token | Tokens | CreateToken
            | RevokeToken | RestoreMfs | AssumeSynced | Forget | RestoreArchived => Scope::Admin,
        })
    }

    /// Returns whether a response lacks the offline members, as in Go. All other routes that ask
    /// the members have a row for such a member, or fail.
    fn omits_offline_members(self, call: &Call) -> bool {
        match self {
            Self::Peers => true,
            Self::Status | Self::StatusAll | Self::Recover | Self::RecoverAll | Self::RepoGc => {
                !call.is_local()
            }
            _ => false,
        }
    }

    fn answer(self, call: Call) -> BoxFuture<'static, Answer> {
        match self {
            Self::Id => peers::id(call).boxed(),
            Self::Version => peers::version(call).boxed(),
            Self::Peers => peers::list(call).boxed(),
            Self::PeerAdd => peers::add(call).boxed(),
            Self::PeerRemove => peers::remove(call).boxed(),
            Self::AdmitPeer => peers::admit(call).boxed(),
            Self::Add => add::add(call).boxed(),
            Self::Allocations => allocations::allocations(call).boxed(),
            Self::Allocation => allocations::allocation(call).boxed(),
            Self::StatusAll => status::status_all(call).boxed(),
            Self::Recover => status::recover(call).boxed(),
            Self::RecoverAll => status::recover_all(call).boxed(),
            Self::Status => status::status(call).boxed(),
            Self::Pin => pins::pin(call).boxed(),
            Self::PinPath => pins::pin_path(call).boxed(),
            Self::Unpin => pins::unpin(call).boxed(),
            Self::UnpinPath => pins::unpin_path(call).boxed(),
            Self::RepoGc => health::repo_gc(call).boxed(),
            Self::Graph => health::graph(call).boxed(),
            Self::Alerts => health::alerts(call).boxed(),
            Self::Bandwidth => health::bandwidth(call).boxed(),
            Self::Metrics => health::metrics(call).boxed(),
            Self::MetricNames => health::metric_names(call).boxed(),
            Self::Token => {
                async move { auth::token(&call.request).ok_or_else(Failure::no_credentials) }
                    .boxed()
            }
            Self::Health => health::alive(call).boxed(),
            Self::Ready => health::ready(call).boxed(),
            Self::AssumeSynced => health::assume_synced(call).boxed(),
            Self::Raft => health::raft(call).boxed(),
            Self::Claims => pins::claims(call).boxed(),
            Self::EndClaim => pins::end_claim(call).boxed(),
            Self::RemovePinName => pins::remove_name(call).boxed(),
            Self::Removed => removed::list(call).boxed(),
            Self::Restore => removed::restore(call).boxed(),
            Self::RestoreRecent => removed::restore_recent(call).boxed(),
            Self::RestoreArchived => restore::restore(call).boxed(),
            Self::Archive => archive::state(call).boxed(),
            Self::RecordRun => archive::record_run(call).boxed(),
            Self::Forget => removed::forget(call).boxed(),
            Self::Files => file_info::list(call).boxed(),
            Self::File => file_info::one(call).boxed(),
            Self::RenameFile => file_info::rename(call).boxed(),
            Self::Capacity => file_info::capacity(call).boxed(),
            Self::Space => usage::space(call).boxed(),
            Self::SetQuota => usage::set_quota(call).boxed(),
            Self::Content => content::content(call).boxed(),
            Self::Names => names::list(call).boxed(),
            Self::Name => names::get(call).boxed(),
            Self::Publish => names::publish(call).boxed(),
            Self::Rollback => names::rollback(call).boxed(),
            Self::RemoveName => names::remove(call).boxed(),
            Self::ChangeFolder => folders::change(call).boxed(),
            Self::PathVersions => folders::versions(call).boxed(),
            Self::RemovedPaths => folders::removed(call).boxed(),
            Self::CreateSignIn => sign_in::create(call).boxed(),
            Self::SignIn => sign_in::redeem(call).boxed(),
            Self::PurgePath => folders::purge(call).boxed(),
            Self::Replicas => status::replicas(call).boxed(),
            Self::Why => status::why(call).boxed(),
            Self::Fetching => status::fetching(call).boxed(),
            Self::Summary => health::summary(call).boxed(),
            Self::MissingPeers => peers::missing(call).boxed(),
            Self::Audit => health::audit(call).boxed(),
            Self::Edit => pins::edit(call).boxed(),
            Self::Activity => health::activity(call).boxed(),
            Self::Orphans => pins::orphans(call).boxed(),
            Self::RemoveOrphans => pins::remove_orphans(call).boxed(),
            Self::Drain => moves::drain(call).boxed(),
            Self::Undrain => moves::undrain(call).boxed(),
            Self::Drained => moves::drained(call).boxed(),
            Self::Move => moves::move_pin(call).boxed(),
            Self::Rebalance => moves::rebalance(call).boxed(),
            Self::Moves => moves::progress(call).boxed(),
            Self::CancelMoves => moves::cancel(call).boxed(),
            Self::BeginMaintenance => moves::set_maintenance(call, true).boxed(),
            Self::EndMaintenance => moves::set_maintenance(call, false).boxed(),
            Self::Maintenance => moves::maintenance(call).boxed(),
            Self::RestoreMfs => peers::restore_mfs(call).boxed(),
            Self::SafeToStop => moves::safe_to_stop(call).boxed(),
            Self::Tokens => tokens::list(call).boxed(),
            Self::CreateToken => tokens::create(call).boxed(),
            Self::RevokeToken => tokens::revoke(call).boxed(),
            Self::Backup => allocations::backup(call).boxed(),
            Self::Events => events::events(call).boxed(),
            Self::About => events::about(call).boxed(),
            Self::OpenApi => {
                async { Ok(respond::document(StatusCode::OK, openapi::REST.json())) }.boxed()
            }
        }
    }
}

/// Returns the method, path pattern and required permission of every route.
pub fn permissions() -> impl Iterator<Item = (&'static str, &'static str, Permission)> {
    ROUTES
        .iter()
        .map(|(method, pattern, endpoint)| (*method, *pattern, endpoint.permission()))
}

/// Creates the server on top of `api`. Relative paths in `config` are resolved against `base_dir`.
/// The middleware `front` runs before authentication.
pub fn server(
    config: &HttpApi,
    base_dir: &Path,
    api: Arc<dyn ClusterApi>,
    front: Option<Layer>,
    others: OtherServers,
) -> Result<Server, Error> {
    let cluster = Some(Arc::clone(&api));
    let shares = Some(shares::handler(Arc::clone(&api)));
    let site = Site {
        facility: Facility::RestApi,
        routes: &ROUTES,
        answer: Arc::new(move |endpoint, call| handle(&api, others, endpoint, call)),
        document: error::document,
        front,
    };

    let server = Server::new(config, base_dir, site, cluster, permissions(), shares)?;
    Ok(server.layered(error::code_layer))
}

/// Runs the handler of `endpoint` with the view of the cluster that the caller is allowed.
fn handle(
    api: &Arc<dyn ClusterApi>,
    others: OtherServers,
    endpoint: Endpoint,
    call: server::Call,
) -> BoxFuture<'static, Response> {
    let mut request = call.request;
    if let Some(refusal) = error::refuse_pinning_client(&request) {
        return std::future::ready(refusal).boxed();
    }

    request
        .extensions_mut()
        .insert(WholeCluster(Arc::clone(api)));
    let is_write = request.method() == http::Method::POST;
    let is_ignored = !request.method().is_safe() && api.is_untrusted();

    let call = Call {
        api: Caller::api_for(&request, api),
        params: call.params,
        query: call.query,
        request,
        others,
    };
    let marker = OmissionMarker::new(api, call.request.headers())
        .omitting_offline_members(endpoint.omits_offline_members(&call));
    let named_pin = call.named_pin();
    let answer = endpoint.answer(call);

    let cluster = Arc::clone(api);
    let handler = async move {
        if let Some(cid) = named_pin {
            cluster.admit_pins(&[cid]).await;
        }

        match answer.await {
            Ok(mut response) if is_ignored => {
                let value = http::HeaderValue::from_static("true");
                response
                    .headers_mut()
                    .insert(cluster_api::UNTRUSTED_HEADER, value);
                response
            }
            Ok(response) => response,
            Err(failure) if is_write => failure.explained(&*cluster).await.into_response(),
            Err(failure) => failure.into_response(),
        }
    };
    marker.around(handler.boxed())
}
