//! The intercepted `add` command, which adds files to the cluster instead of the IPFS daemon.
//!
//! Progress is streamed, but CIDs are held back until the content is stored and pinned. Many
//! clients cannot read HTTP trailers, and would take a CID as proof of success.

use bytes::Bytes;
use cluster_api::access::Caller;
use cluster_api::held_lines::{HeldLines, MAX_HELD_BYTES};
use cluster_api::rpc::add::{AddRequest, ImportDefaults, Output};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::commands::ADD;
use cluster_api::rpc::reply::{self, Reply};
use cluster_api::rpc::signature::{Kind, Signature};
use cluster_api::{self as api, Error, Existing, Import, Items, LocalBlocks};
use cluster_http::collected::CollectedArray;
use cluster_http::conn::Request;
use cluster_http::multipart::Multipart;
use cluster_http::respond::{self, Body, BodyError, Response, X_STREAM_ERROR};
use cluster_types::go::query::Query;
use cluster_types::rpc::Failure;
use cluster_types::{AddParams, Cid, ImportEvent, OptionsError, PinOptions};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{CACHE_CONTROL, CONNECTION, HeaderMap, HeaderName, HeaderValue, TRAILER};
use http::{StatusCode, Uri};
use http_body::Frame;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::dispatch::Context;
use super::provide::Provide;
use super::{error, options, to_files};

const X_CHUNKED_OUTPUT: HeaderName = HeaderName::from_static("x-chunked-output");

/// Handles Kubo's `add` command by adding the uploaded files to the cluster.
pub(super) async fn add(context: Context, request: Request) -> Response {
    let is_kubo_mode = context.shared.is_kubo_mode;
    let may_write = Caller::may_write(&request);
    let (head, body) = request.into_parts();
    let upload = match Multipart::new(&head.headers, body) {
        Ok((upload, _)) => upload,
        Err(_) if is_kubo_mode => {
            return reply::plain(StatusCode::BAD_REQUEST, "file argument 'path' is required");
        }
        Err(message) => return error::internal(&format!("error reading request: {message}")),
    };

    let parsed = if is_kubo_mode {
        parse_like_kubo(&context).await
    } else {
        parse_like_go(&context.query)
    };
    let (parsed, deadline) = match parsed {
        Ok(parsed) => parsed,
        Err(refusal) => return refusal,
    };
    let AddRequest {
        mut params,
        import,
        to_files,
        output,
        ..
    } = parsed;
    if to_files.is_some() && !may_write {
        return error::from_api(&Error::forbidden(
            "to-files changes MFS, which needs a token with the scope write",
        ));
    }

    let cluster = &*context.api;
    if let Err(cause) =
        cluster_api::resolve_allocations(cluster, &context.query, &mut params.options).await
    {
        return error::from_api(&cause);
    }

    let provide = Provide::of(&context.query);
    let Some(local) = local_blocks(&context, params.no_pin, to_files.is_some(), provide).await
    else {
        return error::daemon_is_down(&"no connection", ", and to-files needs it");
    };

    let is_streamed = params.stream_channels;
    let pins = !params.no_pin && !import.only_hash;
    let provide = (!import.only_hash).then_some(provide);
    let can_be_pinned = PinOptions::can_be_stored(&context.query)
        && !context.query.is_altered(|key| key == "pin-name");
    let mut import = Import {
        options: import,
        ..Import::new(params)
    };
    let events = if can_be_pinned {
        import.existing = Existing::Merge;
        import.local = local;
        context.api.add(import, Box::new(upload))
    } else {
        api::import_unpinnable(&*context.api, import, Box::new(upload))
    };
    let events = api::space::explained_items(std::sync::Arc::clone(&context.api), events);

    let errors = output.clone();
    let upload = Upload {
        context,
        events,
        output,
        deadline,
        pins,
        to_files,
        provide,
        roots: Vec::new(),
        held: HeldLines::default(),
    };
    let lines = upload.lines();

    if is_kubo_mode {
        let lines = lines.map_err(move |cause| kubo_failure(&errors, cause));
        Reply::Many(lines.boxed()).into_response(None).await
    } else if is_streamed {
        streamed(lines).await
    } else {
        collected(lines).await
    }
}

/// Decides whether this peer's daemon stores the blocks. Returns `None` if the upload is to be
/// linked into MFS, but the daemon is down.
async fn local_blocks(
    context: &Context,
    no_pin: bool,
    links_into_mfs: bool,
    provide: Provide,
) -> Option<LocalBlocks> {
    // Unpinned blocks and MFS depend on this daemon, so it is used for them even if it was too slow
    // for the access check.
    let needs_daemon = no_pin || links_into_mfs;
    let is_down =
        !context.is_daemon_up && (!needs_daemon || context.shared.daemon.connect().await.is_err());
    if is_down && links_into_mfs {
        return None;
    }

    let local = if is_down {
        LocalBlocks::Never
    } else if no_pin {
        LocalBlocks::Only
    } else if links_into_mfs || provide.is_wanted() {
        LocalBlocks::Always
    } else {
        LocalBlocks::IfAllocated
    };
    Some(local)
}

fn kubo_failure(output: &Output, cause: Error) -> Failure {
    if cause.status() == StatusCode::FORBIDDEN {
        cause.into()
    } else {
        output.failure(&cause)
    }
}

/// Checks Kubo's options of `add` against their types.
fn parse_options(query: &Query) -> Result<Call, Error> {
    let mut request = Request::new(Bytes::new().into());
    *request.uri_mut() =
        Uri::try_from(format!("/?{}", query.encode())).map_err(Error::bad_request)?;
    Call::parse(&Signature { args: &[], ..ADD }, None, request).map_err(Error::bad_request)
}

/// Reads the options that only a cluster has, such as `replication`.
fn cluster_options(query: &Query) -> Result<AddParams, OptionsError> {
    let mut query = query.clone();
    for option in ADD.options.iter() {
        if option.kind == Kind::Bool {
            options::normalize_bool(&mut query, option.names);
        }
    }
    options::normalize_bool(&mut query, &["stream-channels"]);
    AddParams::from_query(&query)
}

/// Parses a request in `kubo` mode, in which the daemon's settings are the defaults.
async fn parse_like_kubo(context: &Context) -> Result<(AddRequest, Option<Instant>), Response> {
    let call = parse_options(&context.query)
        .map_err(|cause| reply::plain(StatusCode::BAD_REQUEST, &cause.message))?;
    let deadline = options::deadline(&context.query).map_err(|_| reply::empty())?;

    match add_request(context, call).await {
        Ok(request) => Ok((request, deadline)),
        Err(failure) => Err(Reply::Failure(failure).into_response(None).await),
    }
}

/// Combines Kubo's options with the daemon's settings and the cluster's options.
async fn add_request(context: &Context, call: Call) -> Result<AddRequest, Failure> {
    // Kubo has no text output for `add`, and responds with JSON.
    if call.text("encoding") != "text" {
        call.require_json()?;
    }

    let settings = context
        .shared
        .import_settings
        .current(&*context.api, context.is_daemon_up)
        .await?;
    let params =
        cluster_options(&context.query).map_err(|cause| Failure::new(cause.to_string()))?;
    AddRequest::parse(&call, &settings, params)
}

/// Parses a request in the default mode, which also accepts what only the Go implementation
/// accepts.
fn parse_like_go(query: &Query) -> Result<(AddRequest, Option<Instant>), Response> {
    let bad_request = |message: &str| error::with_status(StatusCode::BAD_REQUEST, message);
    for names in [&["only-hash", "n"][..], &["trickle", "t"], &["pin"]] {
        options::switch(query, names).map_err(|cause| bad_request(&cause.to_string()))?;
    }

    let mut base = cluster_options(query)
        .map_err(|message| error::internal(&format!("error parsing options:{message}")))?;
    if base.options.name.is_empty() {
        query.get("pin-name").clone_into(&mut base.options.name);
    }

    let is_sha256 = base.hash.eq_ignore_ascii_case("sha2-256");
    let call = parse_options(&lenient_query(query, is_sha256))
        .map_err(|cause| bad_request(&cause.message))?;

    let internal = |failure: Failure| error::internal(&failure.to_string());
    let request = AddRequest::parse(&call, &ImportDefaults::default(), base).map_err(internal)?;

    let deadline = options::deadline(query).map_err(internal)?;
    Ok((request, deadline))
}

/// Returns the query without repeated keys, and without the values that the Go implementation
/// accepts but Kubo's parser would reject.
fn lenient_query(query: &Query, is_sha256: bool) -> Query {
    let mut lenient = Query::default();
    for (key, value) in query.iter() {
        let is_bool = ADD
            .options
            .iter()
            .any(|option| option.kind == Kind::Bool && option.names.contains(&key));
        let is_skipped = match key {
            "pin-name" => true,
            // The Go implementation reads `mode` as the pin mode.
            "mode" => !value.starts_with(|first: char| first.is_ascii_digit()),
            // Another hash function upgrades the CID version.
            "cid-version" if !is_sha256 && value == "0" => true,
            _ => value.is_empty() && !is_bool && key != "to-files",
        };

        if !is_skipped && !lenient.contains(key) {
            lenient.set(key, value);
        }
    }
    lenient
}

/// A running upload.
struct Upload {
    context: Context,
    events: Items<ImportEvent>,
    output: Output,
    deadline: Option<Instant>,
    /// Whether the roots are pinned.
    pins: bool,
    to_files: Option<String>,
    provide: Option<Provide>,
    roots: Vec<(String, Cid)>,
    held: HeldLines,
}

impl Upload {
    /// Returns the lines for the client.
    fn lines(self) -> Items<Bytes> {
        let parts = stream::try_unfold(Some(self), |upload| async move {
            let Some(mut upload) = upload else {
                return Ok(None);
            };

            if let Some(line) = upload.next_early_line().await? {
                let part: Items<Bytes> = stream::iter([Ok(line)]).boxed();
                return Ok::<_, Error>(Some((part, Some(upload))));
            }

            let held = upload.finish().await?;
            Ok(Some((held.into_lines(), None)))
        });
        parts.try_flatten().boxed()
    }

    /// Runs the import until there is a line that need not wait for its end.
    async fn next_early_line(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(line) = self.held.pop_excess(MAX_HELD_BYTES).await? {
                return Ok(Some(line));
            }

            let Some(event) = self.next_event().await? else {
                return Ok(None);
            };

            let root = Output::root(&event);
            match self.output.event(event) {
                Some(event) if event.is_progress() => return Ok(Some(reply::line(&event))),
                Some(event) => self.held.push(reply::line(&event), root.is_some()).await?,
                None => {}
            }
            self.roots.extend(root);
        }
    }

    async fn next_event(&mut self) -> Result<Option<ImportEvent>, Error> {
        let event = self
            .context
            .shared
            .stop
            .run_until_cancelled(self.events.try_next());
        let event = match self.deadline {
            Some(deadline) => timeout_at(deadline, event)
                .await
                .map_err(|_| Error::internal(Failure::deadline()))?,
            None => event.await,
        };

        event.unwrap_or_else(|| {
            Err(Error::internal(
                "the upload was aborted, because the peer is shutting down",
            ))
        })
    }

    /// Runs the steps that follow a successful import.
    async fn finish(self) -> Result<HeldLines, Error> {
        let Self {
            context,
            pins,
            to_files,
            provide,
            roots,
            held,
            ..
        } = self;

        if context.shared.is_kubo_mode && pins {
            for (_, root) in &roots {
                super::kubo_mode::commit_batch(&*context.api, *root).await;
            }
        }

        if let Some(path) = to_files {
            to_files::link(&context, &path, &roots).await?;
        }

        if let Some(provide) = provide {
            let cids: Vec<Cid> = roots.iter().map(|(_, cid)| *cid).collect();
            provide.announce(&context, &cids).await;
        }

        Ok(held)
    }
}

fn no_cache(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

fn status_of(cause: &Error) -> StatusCode {
    match cause.status() {
        status @ (StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN) => status,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Responds with one line per event. An error after the first line goes into the trailer.
async fn streamed(lines: Items<Bytes>) -> Response {
    let mut lines = lines.fuse();
    let first = match lines.try_next().await {
        Ok(first) => first,
        Err(cause) => return error::with_status(status_of(&cause), &cause.message),
    };

    let frames = stream::iter(first.map(Ok)).chain(lines).map(|line| {
        Ok::<_, BodyError>(match line {
            Ok(line) => Frame::data(line),
            Err(cause) => Frame::trailers(HeaderMap::from_iter([(
                X_STREAM_ERROR,
                respond::header_safe(&cause.message),
            )])),
        })
    });

    let mut response = no_cache(Response::new(Body::frames(frames)));
    let headers = response.headers_mut();
    headers.insert(X_CHUNKED_OUTPUT, HeaderValue::from_static("1"));
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// Responds with all events in one JSON array, or with an error in the REST API's format.
async fn collected(lines: Items<Bytes>) -> Response {
    let array = lines.try_fold(CollectedArray::default(), |mut array, line| async move {
        array.push(line.trim_ascii_end()).await?;
        Ok(array)
    });

    no_cache(match array.await {
        Err(cause) => {
            let status = status_of(&cause);
            let body = ErrorBody {
                code: status.as_u16(),
                message: api::split_reason(&cause.message).0,
            };
            respond::json(status, &body)
        }
        Ok(array) => array.into_response(),
    })
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: u16,
    message: &'a str,
}
