//! The pinning service API (9097): the published interface that Kubo and others pin remotely with.
//!
//! ```text
//!  http::server ── ROUTES ─┬─ pins   one pin: add, look, replace, remove
//!                        └─ list   many: filters, order, pages
//! ```
//!
//! - A request to pin is named by its CID: there is one for each CID, whichever client sent it.
//! - A handler reads all its parameters before it calls the cluster; a refused request has executed nothing.
//! - Answers are whole documents; one longer than a page is written while it is made.
//! - What is remembered between requests only spares work: see [`newest`].

mod convert;
mod error;
mod list;
mod newest;
mod pins;
mod types;

use std::path::Path;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use http::StatusCode;

use self::error::Failure;
use self::newest::Lists;
use crate::access::{Caller, Permission};
use crate::api::ClusterApi;
use crate::config::HttpApi;
use crate::go::query::Query;
use crate::http::auth;
use crate::http::conn::Request;
use crate::http::log::Facility;
use crate::http::mux::Params;
use crate::http::openapi;
use crate::http::respond::{self, Response};
pub use crate::http::server::Error;
use crate::http::server::{self, Server, Site};
use crate::types::Scope;

/// What a handler gives.
type Answer = Result<Response, Failure>;

/// What all requests share.
struct Shared {
    api: Arc<dyn ClusterApi>,
    lists: Lists,
}

/// A request that has found its route.
struct Call {
    shared: Arc<Shared>,
    /// The peer, acting for the caller.
    api: Arc<dyn ClusterApi>,
    params: Params,
    query: Query,
    request: Request,
}

/// The handlers, by what they do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    List,
    Add,
    Get,
    Replace,
    Remove,
    Token,
    Health,
    OpenApi,
}

/// Every route, in the order that decides between 404 and 405.
const ROUTES: [(&str, &str, Endpoint); 8] = [
    ("GET", "/pins", Endpoint::List),
    ("POST", "/pins", Endpoint::Add),
    ("GET", "/pins/{requestID}", Endpoint::Get),
    ("POST", "/pins/{requestID}", Endpoint::Replace),
    ("DELETE", "/pins/{requestID}", Endpoint::Remove),
    ("POST", "/token", Endpoint::Token),
    ("GET", "/health", Endpoint::Health),
    // last, so that every other path is answered as before
    ("GET", "/openapi.json", Endpoint::OpenApi),
];

impl Endpoint {
    /// What a caller needs. The match has no default, so a new endpoint does not compile without a permission.
    const fn permission(self) -> Permission {
        Permission::Needs(match self {
            Self::Health => return Permission::Public,
            Self::List | Self::Get | Self::OpenApi => Scope::Read,
            Self::Add => Scope::Add,
            Self::Replace | Self::Remove => Scope::Write,
            Self::Token => Scope::Admin,
        })
    }

    fn answer(self, call: Call) -> BoxFuture<'static, Answer> {
        match self {
            Self::List => list::list(call).boxed(),
            Self::Add => pins::add(call).boxed(),
            Self::Get => pins::get(call).boxed(),
            Self::Replace => pins::replace(call).boxed(),
            Self::Remove => pins::remove(call).boxed(),
            Self::Token => {
                async move { auth::token(&call.request).ok_or_else(Failure::no_credentials) }.boxed()
            }
            Self::Health => async { Ok(respond::empty_json(StatusCode::NO_CONTENT)) }.boxed(),
            Self::OpenApi => async { Ok(respond::document(StatusCode::OK, openapi::PINSVC.json())) }.boxed(),
        }
    }
}

/// The API, ready to serve.
#[derive(Clone)]
pub struct PinSvc(Server);

impl PinSvc {
    /// An API over `api`. `folder` is where relative files of `config` lie.
    pub fn new(config: &HttpApi, folder: &Path, api: Arc<dyn ClusterApi>) -> Result<Self, Error> {
        let cluster = Some(Arc::clone(&api));
        let shared = Arc::new(Shared { api, lists: Lists::default() });
        let answer: server::Answer<Endpoint> = Arc::new(move |endpoint, call| {
            let server::Call { params, query, request } = call;
            let api = Caller::api_for(&request, &shared.api);
            let answer = endpoint.answer(Call { shared: Arc::clone(&shared), api, params, query, request });
            async move { answer.await.unwrap_or_else(Failure::into_response) }.boxed()
        });
        let site = Site {
            facility: Facility::PinSvc,
            routes: &ROUTES,
            answer,
            document: error::document,
            front: None,
        };
        Ok(Self(Server::with_permissions(config, folder, site, cluster, Self::permissions())?))
    }
}

server::api!(PinSvc, ROUTES);
