//! Decides for each request whether the cluster, this peer's daemon or another daemon handles it.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_api::access::{Caller, Refusal, is_cross_origin, rpc_refusal};
use cluster_api::acknowledgement::{self, Notice};
use cluster_api::omissions::OmissionMarker;
use cluster_api::rpc::commands;
use cluster_api::rpc::signature::Signature;
use cluster_api::{ClusterApi, Requester, UNTRUSTED_HEADER};
use cluster_http::conn::{PeerAddr, Request, boxed};
use cluster_http::mux::{self, Found, Mux, Route};
use cluster_http::respond::Response;
use cluster_http::{admission, long_query};
use cluster_types::go::query::Query;
use cluster_types::headers::{CLUSTER_ID, MERGES_PINS};
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::{Cid, Party, parse_cid};
use futures::future::BoxFuture;
use http::header::ORIGIN;
use http::{HeaderValue, Method, StatusCode};
use parking_lot::Mutex;
use tracing::{error, warn};

use super::authorization::AccessRequest;
use super::mfs;
use super::put::{self, Put};
use super::upper::{identity, requester};
use super::{
    Shared, add, claims, error as reply, headers, kubo_mode, options, pin, pin_ls_status, privacy,
    provide, reads, repo, update, uri_args, with_headers,
};

/// What the proxy does with a command that it does not simply forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Command(Command),
    Add,
    Put(Put),
}

impl Target {
    /// Returns whether a request pins or unpins something.
    fn changes_pins(self, query: &Query) -> bool {
        let is_off = |name| options::switch(query, &[name]) == Ok(Some(false));
        match self {
            Self::Add => !is_off("pin") && !options::is_on(query, &["only-hash", "n"]),
            Self::Put(Put::Import) => !is_off("pin-roots"),
            Self::Put(put) => put.may_pin(query),
            Self::Command(command) => matches!(
                command,
                Command::PinAdd | Command::PinRm | Command::PinUpdate
            ),
        }
    }
}

/// The commands that act on the pinset or on all repositories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    PinAdd,
    PinRm,
    PinLs,
    PinUpdate,
    PinVerify,
    RepoStat,
    RepoGc,
}

impl Command {
    pub(super) const fn signature(self) -> &'static Signature {
        match self {
            Self::PinAdd => &commands::PIN_ADD,
            Self::PinRm => &commands::PIN_RM,
            Self::PinLs => &commands::PIN_LS,
            Self::PinUpdate => &commands::PIN_UPDATE,
            Self::PinVerify => &commands::PIN_VERIFY,
            Self::RepoStat => &commands::REPO_STAT,
            Self::RepoGc => &commands::REPO_GC,
        }
    }
}

/// The HTTP methods that are intercepted for each path. Like Kubo, `kubo` mode runs commands only
/// for `POST`.
const METHODS: [&str; 3] = ["POST", "GET", "PUT"];
const PATHS: [(&str, Target); 14] = [
    ("/api/v0/pin/add/{arg}", Target::Command(Command::PinAdd)),
    ("/api/v0/pin/add", Target::Command(Command::PinAdd)),
    ("/api/v0/pin/rm/{arg}", Target::Command(Command::PinRm)),
    ("/api/v0/pin/rm", Target::Command(Command::PinRm)),
    ("/api/v0/pin/ls/{arg}", Target::Command(Command::PinLs)),
    ("/api/v0/pin/ls", Target::Command(Command::PinLs)),
    ("/api/v0/pin/update", Target::Command(Command::PinUpdate)),
    ("/api/v0/pin/verify", Target::Command(Command::PinVerify)),
    ("/api/v0/add", Target::Add),
    ("/api/v0/repo/stat", Target::Command(Command::RepoStat)),
    ("/api/v0/repo/gc", Target::Command(Command::RepoGc)),
    ("/api/v0/block/put", Target::Put(Put::Block)),
    ("/api/v0/dag/put", Target::Put(Put::Dag)),
    ("/api/v0/dag/import", Target::Put(Put::Import)),
];

/// The commands whose body goes straight to this peer's daemon, which stores it.
const UPLOADS: [&str; 4] = ["block/put", "dag/import", "dag/put", "files/write"];

/// The commands under `files/` that do not change MFS.
const MFS_READS: [&str; 3] = ["ls", "read", "stat"];

/// What the handler of an intercepted command needs besides the request.
pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    /// The cluster, with the permissions of the client.
    pub(super) api: Arc<dyn ClusterApi>,
    /// The notice to which the writes of `api` report.
    pub(super) notice: Notice,
    pub(super) query: Query,
    pub(super) requester: Requester,
    /// The ID of the upper peer that has sent the request, if it identifies itself.
    pub(super) upper_peer: Option<cluster_types::PeerId>,
    /// The party that asks with `pin/ls` in `kubo` mode whether it has pinned some CIDs.
    pub(super) asking_party: Option<Party>,
    /// The format of CIDs in the responses of the default mode.
    pub(super) encoder: Encoder,
    pub(super) is_daemon_up: bool,
}

/// A request for one of the [`PATHS`].
struct Matched {
    target: Target,
    /// The path of the command, without an argument.
    path: &'static str,
    /// The path segment that follows the command, or an empty string.
    arg: String,
}

/// How the proxy handles a request.
enum Handling {
    Intercept(Matched),
    /// A command that reads content, with its path.
    Read(&'static str),
    /// A command that announces content, with its path.
    Provide(&'static str),
    Version,
    WriteMfs,
    Forward,
}

/// The proxy's request handler.
pub(super) struct Dispatcher {
    shared: Arc<Shared>,
    mux: Mux<(Target, &'static str)>,
    /// The commands and options that have been logged as needing `kubo` mode. The lock is never
    /// held across an await.
    logged: Mutex<HashSet<(&'static str, &'static str)>>,
}

impl Dispatcher {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let methods = if shared.is_kubo_mode {
            &METHODS[..1]
        } else {
            &METHODS[..]
        };
        let routes = PATHS.into_iter().flat_map(|(pattern, target)| {
            let target = (target, pattern.trim_end_matches("/{arg}"));
            methods.iter().map(move |method| Route {
                method,
                pattern,
                target,
            })
        });

        Self {
            mux: Mux::new(routes),
            shared,
            logged: Mutex::default(),
        }
    }

    /// Each kind of request has its own boxed future, so that the common case, forwarding, needs a
    /// small allocation.
    pub(super) fn handle(
        &self,
        mut request: Request,
        peer: PeerAddr,
    ) -> BoxFuture<'static, Response> {
        if let Some(redirect) = mux::clean_redirect_of(&request) {
            return boxed(async { redirect });
        }
        uri_args::rewrite(&mut request);

        let shared = Arc::clone(&self.shared);
        let is_upload = is_upload_to_daemon(&request);
        let marker = OmissionMarker::new(&shared.api, request.headers());
        let handled = match self.route(&request) {
            Handling::Intercept(matched) if shared.api.is_untrusted() => {
                self.intercept_untrusted(matched, request, peer)
            }
            Handling::Intercept(matched) => {
                let intercept = |request| self.intercept(matched, request, peer);
                acknowledgement::around(notice_of(&request), request, intercept)
            }
            Handling::Read(path) => {
                admission::download(boxed(reads::read(shared, path, request, peer)))
            }
            Handling::Provide(path) => boxed(provide::forward(shared, path, request, peer)),
            Handling::Version => boxed(reads::version(shared, request, peer)),
            Handling::WriteMfs => {
                let write = |request| boxed(mfs::write(shared, request, peer));
                acknowledgement::around(notice_of(&request), request, write)
            }
            Handling::Forward => forward(shared, request, peer),
        };
        let handled = marker.around(handled);
        if !is_upload {
            return handled;
        }

        let shared = Arc::clone(&self.shared);
        boxed(async move {
            match privacy::check_upload(&*shared.api, shared.other_address.as_ref()).await {
                Ok(()) => handled.await,
                Err(refusal) => super::error::from_api(&refusal),
            }
        })
    }

    /// Decides how to handle a request, and tells the cluster if the request uses content or MFS.
    fn route(&self, request: &Request) -> Handling {
        let path = mux::decoded_path(request.uri());
        let posted_path = if request.method() == Method::POST {
            std::str::from_utf8(&path).unwrap_or_default()
        } else {
            ""
        };

        let read = reads::PATHS.into_iter().find(|read| *read == posted_path);
        let mfs_command = posted_path.strip_prefix("/api/v0/files/");
        if read.is_some() || mfs_command.is_some() {
            self.shared.api.on_read();
        }

        let matched = match self.mux.find(request.method(), &path) {
            Found::Route(&(target, path), params) => Some(Matched {
                target,
                path,
                arg: params.get("arg").to_owned(),
            }),
            Found::NotFound | Found::MethodNotAllowed => with_extra_segment(posted_path),
        };
        let writes_mfs = mfs_command.is_some_and(|command| !MFS_READS.contains(&command));

        if let Some(matched) = matched {
            Handling::Intercept(matched)
        } else if let Some(path) = read {
            Handling::Read(path)
        } else if let Some(path) = provide::PATHS.into_iter().find(|path| *path == posted_path) {
            Handling::Provide(path)
        } else if posted_path == "/api/v0/version" {
            Handling::Version
        } else if writes_mfs && self.shared.is_kubo_mode {
            Handling::WriteMfs
        } else {
            Handling::Forward
        }
    }

    /// Like [`Self::intercept`] while the members ignore this peer's writes. The default mode
    /// accepts a write as Go does, but in `kubo` mode a success means that it has taken effect.
    fn intercept_untrusted(
        &self,
        matched: Matched,
        mut request: Request,
        peer: PeerAddr,
    ) -> BoxFuture<'static, Response> {
        // The response has no header for one machine, but an upload's warning must be its own.
        request.extensions_mut().insert(Notice::default());

        let query = Query::parse(&long_query::of(&request));
        if !matched.target.changes_pins(&query) {
            return self.intercept(matched, request, peer);
        }

        if self.shared.is_kubo_mode {
            let refusal = reply::internal(
                "no connected member trusts this peer, so they ignore its changes; use a trusted \
                 peer, or add this one's ID to their consensus.crdt.trusted_peers",
            );
            return boxed(async { refusal });
        }

        let handled = self.intercept(matched, request, peer);
        boxed(async move {
            let mut response = handled.await;
            let value = HeaderValue::from_static("true");
            response.headers_mut().insert(UNTRUSTED_HEADER, value);
            response
        })
    }

    fn intercept(
        &self,
        matched: Matched,
        request: Request,
        peer: PeerAddr,
    ) -> BoxFuture<'static, Response> {
        let shared = Arc::clone(&self.shared);
        let is_kubo_mode = self.shared.is_kubo_mode;
        let query = Query::parse(&long_query::of(&request));

        match matched.target {
            Target::Put(put) if !put.may_pin(&query) => forward(shared, request, peer),
            // A follower cannot pin in the cluster, and its daemon holds its owner's own content.
            Target::Put(Put::Import) if shared.is_follower => forward(shared, request, peer),
            // Requests that the Go implementation does not intercept keep the daemon's response
            // headers.
            Target::Put(put)
                if is_kubo_mode
                    || put == Put::Import
                    || request.uri().path() != matched.path
                    || !options::is_on_strict(&query, &["pin"]) =>
            {
                boxed(put::forwarded(shared, put, query, request, peer))
            }
            Target::Command(Command::PinUpdate)
                if !matched.arg.is_empty() && !query.contains("arg") =>
            {
                forward(shared, request, peer)
            }
            Target::Command(Command::PinVerify) if !is_kubo_mode => forward(shared, request, peer),
            Target::Command(Command::PinLs)
                if !is_kubo_mode && pin::lists_indirect_pins(&query) =>
            {
                forward(shared, request, peer)
            }
            Target::Command(command) if !is_kubo_mode => {
                self.log_kubo_options(command, &query, requester(request.headers()));
                boxed(run(shared, matched, query, request))
            }
            _ => boxed(run(shared, matched, query, request)),
        }
    }

    /// Logs, once for each command, the options that have an effect only in `kubo` mode.
    fn log_kubo_options(&self, command: Command, query: &Query, requester: Requester) {
        if requester != Requester::User {
            return;
        }

        let is_on = |name: &str| options::is_on(query, &[name]);
        let ignored = [
            (
                "offline",
                (is_on("offline") || is_on("local"))
                    && matches!(command, Command::PinAdd | Command::PinUpdate),
            ),
            (
                "encoding",
                !matches!(options::text(query, &["encoding", "enc"]), "" | "json"),
            ),
            ("silent", is_on("silent") && command == Command::RepoGc),
        ];

        let path = command.signature().path;
        for (name, is_set) in ignored {
            if is_set && self.logged.lock().insert((path, name)) {
                warn!(
                    target: "ipfsproxy",
                    "a client sent {path} with the option {name}, which has an effect only if \
                     api.ipfsproxy.mode is \"kubo\""
                );
            }
        }
    }
}

/// Returns the notice of a request. Its handler reports an invalid `timeout`.
fn notice_of(request: &Request) -> Notice {
    let query = long_query::of(request);
    if !query.contains("timeout") {
        return Notice::default();
    }
    Notice::before(options::deadline(&Query::parse(&query)).ok().flatten())
}

fn is_upload_to_daemon(request: &Request) -> bool {
    let path = mux::decoded_path(request.uri());
    let command = path.strip_prefix(b"/api/v0/").unwrap_or_default();
    UPLOADS
        .iter()
        .any(|upload| command.starts_with(upload.as_bytes()))
}

/// Matches a command that pins and has one more path segment. Kubo runs such a request, so it must
/// not be forwarded.
fn with_extra_segment(path: &str) -> Option<Matched> {
    let (parent, arg) = path.rsplit_once('/')?;
    let (path, target) = PATHS.into_iter().find(|(pattern, _)| *pattern == parent)?;

    let pins = matches!(target, Target::Add | Target::Put(_))
        || (target == Target::Command(Command::PinUpdate) && !arg.is_empty());
    pins.then(|| Matched {
        target,
        path,
        arg: arg.to_owned(),
    })
}

fn forward(shared: Arc<Shared>, request: Request, peer: PeerAddr) -> BoxFuture<'static, Response> {
    boxed(async move { shared.forward.send(request, &peer).await })
}

/// Runs a command in the cluster if the daemon would allow it.
async fn run(shared: Arc<Shared>, matched: Matched, query: Query, request: Request) -> Response {
    // Refuse a cross-site GET without `Origin`, which an image or link on another site can trigger.
    // Kubo would not run a command for such a request either.
    let is_cross_site_get = request.method() == Method::GET
        && !request.headers().contains_key(ORIGIN)
        && is_cross_origin(request.headers());
    if is_cross_site_get {
        return rpc_refusal(&Refusal::Forbidden(
            "a web page of another origin may not call this command by GET".into(),
        ));
    }

    let access = AccessRequest::new(matched.path, &request);
    let mut permit = match shared.verdicts.check(access).await {
        Ok(permit) => permit,
        Err(refusal) => return *refusal,
    };

    headers::match_go_for_path_argument(&mut permit.headers, &matched.arg);
    let asks_for_statuses =
        matched.target == Target::Command(Command::PinLs) && pin_ls_status::is_requested(&query);
    if asks_for_statuses {
        permit
            .headers
            .insert(MERGES_PINS, HeaderValue::from_static("true"));
        if let Some(id) = shared.api.cluster_id()
            && let Ok(id) = HeaderValue::try_from(id.to_string())
        {
            permit.headers.insert(CLUSTER_ID, id);
        }
    }

    let is_anonymous_upper = shared.anonymous_upper.observe(request.headers());
    let api = claims::api_for(&shared, &request).await;
    let lists_pins = matched.target == Target::Command(Command::PinLs) && !asks_for_statuses;
    let asking_party = if lists_pins && shared.is_kubo_mode {
        claims::asking_party(&shared, &request).await
    } else {
        None
    };
    let context = Context {
        api,
        notice: request.extensions().get().cloned().unwrap_or_default(),
        asking_party,
        requester: requester(request.headers()),
        upper_peer: identity(request.headers()),
        encoder: Encoder::default(),
        is_daemon_up: permit.is_daemon_up,
        shared,
        query,
    };

    let claims_by_listing = is_anonymous_upper
        && lists_pins
        && Caller::may_write(&request)
        && !context.shared.is_follower;
    if claims_by_listing && let Err(cause) = claims::claim_listed(&context).await {
        return with_headers(permit.headers, reply::from_api(&cause));
    }

    let arg = Some(matched.arg.as_str()).filter(|arg| !arg.is_empty());
    if matches!(matched.target, Target::Command(_)) {
        for cid in named_cids(arg, &context.query) {
            context.shared.api.admit_pins(&[cid]).await;
        }
    }

    let response = match matched.target {
        Target::Add => add::add(context, request).await,
        Target::Put(put) => {
            put::like_go(&context.shared, context.api, put, context.query, request).await
        }
        Target::Command(command) if context.shared.is_kubo_mode && !asks_for_statuses => {
            kubo_mode::handle(context, command, arg, request).await
        }
        Target::Command(command) => like_go(context, command, arg, request)
            .await
            .unwrap_or_else(|failure| {
                reply::with_status(StatusCode::INTERNAL_SERVER_ERROR, &failure.to_string())
            }),
    };
    with_headers(permit.headers, response)
}

/// Returns the arguments of a command that are CIDs.
fn named_cids(arg: Option<&str>, query: &Query) -> Vec<Cid> {
    let args = arg.into_iter().chain(query.get_all("arg"));
    args.filter_map(|arg| parse_cid(arg.trim_start_matches("/ipfs/")).ok())
        .collect()
}

/// Handles a command in the default mode.
async fn like_go(
    mut context: Context,
    command: Command,
    arg: Option<&str>,
    request: Request,
) -> Result<Response, Failure> {
    let query = &mut context.query;
    if let Some(arg) = arg {
        error!(
            target: "ipfsproxy",
            path = %request.uri().path(),
            "an undocumented form of the API was used: the argument belongs into the query"
        );
        let others: Vec<String> = if command == Command::PinUpdate {
            query.get_all("arg").map(str::to_owned).collect()
        } else {
            Vec::new()
        };
        query.set("arg", arg);
        for other in others {
            query.add("arg", other);
        }
    }

    let upgrades = options::switch(query, &["upgrade-cidv0-in-output"])
        .map_err(|cause| Failure::new(cause.to_string()))?;
    context.encoder = Encoder::new(query.get("cid-base"), upgrades)?;

    let context = &context;
    let query = &context.query;
    kubo_mode::within(options::deadline(query)?, async {
        Ok(match command {
            Command::PinAdd => pin::add(context, query, request).await,
            Command::PinRm => pin::rm(context, query, request).await,
            Command::PinLs => pin::ls(context, query).await,
            Command::PinUpdate => update::update(context, query).await,
            Command::RepoStat => repo::stat(&context.shared, query, request).await,
            Command::RepoGc => repo::gc(&*context.api, query).await,
            Command::PinVerify => {
                return Err(Failure::new("pin/verify is intercepted only in kubo mode"));
            }
        })
    })
    .await
}
