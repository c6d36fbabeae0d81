//! The pin and repository commands in `kubo` mode, in which options, output and errors are Kubo's.

mod indirect;
mod kept;
mod ls;
mod pin;
mod repo;
mod verify;

use bytes::Bytes;
use cluster_api::ClusterApi;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::{self, Reply};
use cluster_http::conn::Request;
use cluster_http::respond::Response;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::rpc::{Failure, MAX_PIN_NAME_BYTES};
use cluster_types::{Cid, Pin, PinType};
use http::StatusCode;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::dispatch::{Command, Context};
use super::holders::resolve_like_kubo;
use super::path;

/// How the output of a command is written.
#[derive(Clone, Copy)]
struct Format {
    encoder: Encoder,
    /// Whether the client asked for `encoding=text`.
    is_text: bool,
}

impl Format {
    fn of(call: &Call) -> Result<Self, Failure> {
        let is_text = call.text("encoding") == "text";
        if !is_text {
            call.require_json()?;
        }
        Ok(Self {
            encoder: call.encoder()?,
            is_text,
        })
    }

    /// Encodes one output value as a line of JSON, or as its `text`.
    fn encode<T: Serialize>(self, value: &T, text: impl FnOnce(&T) -> String) -> Bytes {
        if self.is_text {
            text(value).into()
        } else {
            reply::line(value)
        }
    }
}

/// Handles a command. `arg` is an argument that was sent as the last segment of the path.
pub(super) async fn handle(
    context: Context,
    command: Command,
    arg: Option<&str>,
    request: Request,
) -> Response {
    let mut call = match Call::parse(command.signature(), arg, request) {
        Ok(call) => call,
        Err(cause) => return reply::plain(StatusCode::BAD_REQUEST, &cause.to_string()),
    };

    let Ok(timeout) = call.timeout() else {
        return reply::empty();
    };
    call.deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    // These commands apply the deadline only to fetching, so that a failure never leaves a new pin
    // behind.
    let deadline = match command {
        Command::PinAdd | Command::PinUpdate => None,
        _ => call.deadline,
    };

    let is_text = call.text("encoding") == "text";
    let reply = within(deadline, run(context, command, call))
        .await
        .unwrap_or_else(Reply::Failure);
    if is_text {
        reply.into_text_response(deadline).await
    } else {
        reply.into_response(deadline).await
    }
}

async fn run(context: Context, command: Command, call: Call) -> Result<Reply, Failure> {
    let format = Format::of(&call)?;
    match command {
        Command::PinAdd => pin::add(context, call, format).await,
        Command::PinRm => pin::rm(&context, call, format).await,
        Command::PinUpdate => pin::update(&context, &call, format).await,
        Command::PinLs => ls::ls(context, &call, format).await,
        Command::PinVerify => verify::verify(context, &call, format),
        Command::RepoStat => repo::stat(&context, &call, format).await,
        Command::RepoGc => repo::gc(&context, &call, format).await,
    }
}

/// Runs `work`, and fails if it has not finished by the deadline.
pub(super) async fn within<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match deadline {
        Some(deadline) => timeout_at(deadline, work)
            .await
            .unwrap_or_else(|_| Err(Failure::deadline())),
        None => work.await,
    }
}

/// Resolves an argument, which is a CID or a content path.
async fn resolve(api: &dyn ClusterApi, arg: &str, is_offline: bool) -> Result<Cid, Failure> {
    let path = path::parse(arg).map_err(|cause| Failure::new(cause.to_string()))?;
    Ok(resolve_like_kubo(api, &path, is_offline).await?)
}

/// Returns whether Kubo's clients see a pin. They do not see MFS roots, replaced pins or the parts
/// of a sharded pin.
fn is_visible(pin: &Pin) -> bool {
    !pin.is_internal()
}

/// Returns whether a pin covers the whole DAG. A sharded pin does so through its shards.
fn is_recursive(pin: &Pin) -> bool {
    pin.max_depth != 0 || pin.pin_type == PinType::Meta
}

/// Returns the pin of a CID if Kubo's clients see it. The result includes all acknowledged writes.
async fn visible_pin(api: &dyn ClusterApi, cid: Cid) -> Result<Option<Pin>, Failure> {
    found(api.allocation_for_write(cid).await)
}

/// Commits a pin that waits in a CRDT batch, so that the client's next command sees it.
pub(super) async fn commit_batch(api: &dyn ClusterApi, cid: Cid) {
    // The pin has been accepted, so the command succeeds whatever this read returns.
    let _ = api.allocation_for_write(cid).await;
}

/// Converts the result of a lookup to the pin that Kubo's clients see, if there is one.
fn found(lookup: cluster_api::Result<Pin>) -> Result<Option<Pin>, Failure> {
    match lookup {
        Ok(pin) => Ok(Some(pin).filter(is_visible)),
        Err(cause) if cause.is_not_found() => Ok(None),
        Err(cause) => Err(cause.into()),
    }
}

/// Returns the value of the option `name`, which is a pin name.
fn pin_name(call: &Call) -> Result<String, Failure> {
    match call.text("name") {
        name if name.len() > MAX_PIN_NAME_BYTES => Err(Failure::new(format!(
            "pin name is {} bytes (max {MAX_PIN_NAME_BYTES} bytes)",
            name.len()
        ))),
        name => Ok(name.to_owned()),
    }
}
