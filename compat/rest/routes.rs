//! The routes of the REST API, each with its permission and its handler.

use cluster_api::access::Permission;
use cluster_api::auth;
use cluster_http::respond;
use cluster_types::Scope;
use futures::future::{BoxFuture, FutureExt as _};
use http::StatusCode;

use super::error::Failure;
use super::{
    Answer, Call, add, allocations, archive, content, events, file_info, folders, health, moves,
    names, openapi, peers, pins, plain_files, removed, restore, sign_in, status, tokens, trash,
    tree, usage,
};

const PUBLIC: Permission = Permission::Public;
const READ: Permission = Permission::Needs(Scope::Read);
const ADD: Permission = Permission::Needs(Scope::Add);
const WRITE: Permission = Permission::Needs(Scope::Write);
const ADMIN: Permission = Permission::Needs(Scope::Admin);

/// What a route needs and does.
#[derive(Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) permission: Permission,
    pub(super) answer: fn(Call) -> BoxFuture<'static, Answer>,
    /// `None` if the response has a row for each member that it is about, or fails.
    offline: Option<Offline>,
}

/// When a response lacks the offline members, as in Go.
#[derive(Clone, Copy)]
enum Offline {
    OmittedAlways,
    OmittedUnlessLocal,
}

impl Endpoint {
    pub(super) fn omits_offline_members(self, call: &Call) -> bool {
        match self.offline {
            Some(Offline::OmittedAlways) => true,
            Some(Offline::OmittedUnlessLocal) => !call.is_local(),
            None => false,
        }
    }
}

/// Builds the table. A row does not compile without a permission.
macro_rules! routes {
    (@offline) => { None };
    (@offline $offline:ident) => { Some(Offline::$offline) };
    ($($method:ident $pattern:literal: $permission:ident => $handler:path $(, $offline:ident)?;)*) => {
        &[$((stringify!($method), $pattern, Endpoint {
            permission: $permission,
            answer: |call| $handler(call).boxed(),
            offline: routes!(@offline $($offline)?),
        })),*]
    };
}

/// All routes. Their order determines whether an unmatched request gets 404 or 405.
pub(super) const ROUTES: &[(&str, &str, Endpoint)] = routes! {
    GET "/id": READ => peers::id;
    GET "/version": READ => peers::version;
    GET "/peers": READ => peers::list, OmittedAlways;
    POST "/peers": ADMIN => peers::add;
    DELETE "/peers/{peer}": ADMIN => peers::remove;
    POST "/add": ADD => add::add;
    GET "/allocations": READ => allocations::allocations;
    GET "/allocations/{hash}": READ => allocations::allocation;
    GET "/pins": READ => status::status_all, OmittedUnlessLocal;
    POST "/pins/{hash}/recover": WRITE => status::recover, OmittedUnlessLocal;
    POST "/pins/recover": WRITE => status::recover_all, OmittedUnlessLocal;
    GET "/pins/{hash}": READ => status::status, OmittedUnlessLocal;
    POST "/pins/{hash}": ADD => pins::pin;
    POST "/pins/{keyType:ipfs|ipns|ipld}/{path:.*}": ADD => pins::pin_path;
    DELETE "/pins/{hash}": WRITE => pins::unpin;
    DELETE "/pins/{keyType:ipfs|ipns|ipld}/{path:.*}": WRITE => pins::unpin_path;
    POST "/ipfs/gc": ADMIN => health::repo_gc, OmittedUnlessLocal;
    GET "/health/graph": READ => health::graph;
    GET "/health/alerts": READ => health::alerts;
    GET "/health/bandwidth": READ => health::bandwidth;
    GET "/monitor/metrics/{name}": READ => health::metrics;
    GET "/monitor/metrics": READ => health::metric_names;
    POST "/token": ADMIN => token;
    GET "/health": PUBLIC => health::alive;

    // The Go implementation lacks the routes below. They come last, so that they do not affect any
    // other request.
    GET "/openapi.json": READ => openapi_document;
    GET "/health/raft": READ => health::raft;
    GET "/pins/{hash}/why": READ => status::why;
    GET "/health/summary": READ => health::summary;
    GET "/pins/{hash}/fetching": READ => status::fetching;
    GET "/peers/missing": READ => peers::missing;
    GET "/health/audit": READ => health::audit;
    PATCH "/pins/{hash}": WRITE => pins::edit;
    GET "/health/activity": READ => health::activity;
    GET "/ipfs/orphans": READ => pins::orphans;
    DELETE "/ipfs/orphans": ADMIN => pins::remove_orphans;
    DELETE "/ipfs/orphans/{hash}": ADMIN => pins::remove_orphans;
    POST "/peers/{peer}/drain": ADMIN => moves::drain;
    DELETE "/peers/{peer}/drain": ADMIN => moves::undrain;
    GET "/peers/drained": READ => moves::drained;
    POST "/pins/{hash}/move": WRITE => moves::move_pin;
    POST "/peers/rebalance": ADMIN => moves::rebalance;
    GET "/events": READ => events::events;
    GET "/about": READ => events::about;
    GET "/moves": READ => moves::progress;
    DELETE "/moves": ADMIN => moves::cancel;
    DELETE "/moves/{hash}": ADMIN => moves::cancel;
    POST "/peers/{peer}/maintenance": ADMIN => moves::begin_maintenance;
    DELETE "/peers/{peer}/maintenance": ADMIN => moves::end_maintenance;
    GET "/peers/maintenance": READ => moves::maintenance;
    GET "/peers/{peer}/safe-to-stop": READ => moves::safe_to_stop;
    GET "/tokens": ADMIN => tokens::list;
    POST "/tokens": ADMIN => tokens::create;
    DELETE "/tokens/{token}": ADMIN => tokens::revoke;
    GET "/backup": READ => allocations::backup;
    POST "/ipfs/mfs/restore": ADMIN => peers::restore_mfs;
    GET "/health/ready": PUBLIC => health::ready;
    POST "/health/assume-synced": ADMIN => health::assume_synced;
    GET "/pins/{hash}/claims": READ => pins::claims;
    GET "/removed": READ => removed::list;
    POST "/removed/restore": WRITE => removed::restore_recent;
    POST "/removed/{hash}/restore": WRITE => removed::restore;
    DELETE "/removed/{hash}": ADMIN => removed::forget;
    POST "/restore": ADMIN => restore::restore;
    GET "/names": READ => names::list;
    GET "/names/{name}": READ => names::get;
    POST "/names/{name}": WRITE => names::publish;
    DELETE "/names/{name}": WRITE => names::remove;
    POST "/names/{name}/rollback": WRITE => names::rollback;
    POST "/names/{name}/changes": WRITE => folders::change;
    GET "/names/{name}/history": READ => folders::versions;
    DELETE "/names/{name}/history": WRITE => folders::purge;
    GET "/content/{path:(?s).*}": READ => content::content;
    HEAD "/content/{path:(?s).*}": READ => content::content;
    GET "/files": READ => file_info::list;
    GET "/files/{hash}": READ => file_info::one;
    PUT "/files/{hash}": WRITE => file_info::rename;
    GET "/health/capacity": READ => file_info::capacity;
    GET "/replicas": READ => status::replicas;
    GET "/archive": READ => archive::state;
    PUT "/archive/runs/{run}": WRITE => archive::record_run;
    DELETE "/pins/{hash}/claims": WRITE => pins::end_claim;
    GET "/space": READ => usage::space;
    PUT "/tokens/{token}/quota": ADMIN => usage::set_quota;
    GET "/names/{name}/removed": READ => folders::removed;
    POST "/tokens/{token}/sign-in": ADMIN => sign_in::create;
    POST "/sign-in": PUBLIC => sign_in::redeem;
    DELETE "/pins/{hash}/names": WRITE => pins::remove_name;
    POST "/peers/{peer}/admit": ADMIN => peers::admit;
    GET "/tree": READ => tree::list;
    GET "/tree/item": READ => tree::item;
    POST "/tree/changes": WRITE => tree::change;
    GET "/tree/versions": READ => tree::versions;
    DELETE "/tree/versions": WRITE => tree::drop_older_versions;
    GET "/trash": READ => trash::list;
    POST "/trash/restore": WRITE => trash::restore;
    POST "/trash/delete": WRITE => trash::delete;
    GET "/folders": READ => plain_files::get;
    GET "/folders/{path:(?s).*}": READ => plain_files::get;
    HEAD "/folders/{path:(?s).*}": READ => plain_files::get;
    PUT "/folders/{path:(?s).*}": WRITE => plain_files::put;
    DELETE "/folders/{path:(?s).*}": WRITE => plain_files::delete;
};

async fn token(call: Call) -> Answer {
    auth::token(&call.request).ok_or_else(Failure::no_credentials)
}

async fn openapi_document(_: Call) -> Answer {
    Ok(respond::document(StatusCode::OK, openapi::REST.json()))
}
