//! `pin/add`, `pin/rm` and `pin/update` in `kubo` mode.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_api::{ClusterApi, DaemonResponse, FetchLimits, FetchProgress, PinRequest, Requester};
use cluster_types::api::phrases::ON_ONE_MACHINE;
use cluster_types::rpc::{Failure, NOT_PINNED};
use cluster_types::{Cid, PeerId, Pin, PinMode, PinOptions};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use super::super::claims;
use super::super::dispatch::Context;
use super::super::provide::Provide;
use super::super::update::{Replication, is_shortcut, wait};
use super::{Format, is_recursive, pin_name, resolve, visible_pin, within};

/// Interval between the progress lines of `pin/add`, as in Kubo.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// How long `pin/rm` waits until the daemons have dropped a pin.
const UNPIN_TIMEOUT: Duration = Duration::from_secs(3);
const UNPIN_POLL_EVERY: Duration = Duration::from_millis(20);

/// How long `pin/update` waits for all replicas of the new pin. After that, the old pin is only
/// hidden from clients.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// One line of the output of the commands.
#[derive(Serialize, Default)]
#[serde(rename_all = "PascalCase")]
struct Line {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pins: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    progress: u64,
    #[serde(skip_serializing_if = "is_zero")]
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Encodes the result of a command. `text` formats the CIDs for `encoding=text`.
fn pins_line(
    context: &Context,
    format: Format,
    cids: &[Cid],
    text: impl FnOnce(&[String]) -> String,
) -> Bytes {
    let pins = cids.iter().map(|cid| format.encoder.text(cid)).collect();
    let line = Line {
        pins,
        warning: context.notice.is_set().then_some(ON_ONE_MACHINE),
        ..Line::default()
    };
    format.encode(&line, |line| text(&line.pins))
}

fn progress_line(format: Format, progress: FetchProgress) -> Bytes {
    let line = Line {
        progress: progress.n_blocks,
        bytes: progress.n_bytes,
        ..Line::default()
    };
    format.encode(&line, |_| String::new())
}

/// The limits of one request, and its progress so far.
struct Fetch {
    is_offline: bool,
    deadline: Option<Instant>,
    /// The progress summed over all arguments. The lock is never held across an await.
    progress: Mutex<FetchProgress>,
}

impl Fetch {
    fn new(call: &Call) -> Self {
        Self {
            is_offline: call.is_offline(),
            deadline: call.deadline,
            progress: Mutex::default(),
        }
    }

    async fn resolve(&self, context: &Context, arg: &str) -> Result<Cid, Failure> {
        within(self.deadline, resolve(&*context.api, arg, self.is_offline)).await
    }

    /// Returns once a replica of `pin` is complete and the pin is in the pinset.
    async fn pin(&self, context: &Context, pin: Pin) -> Result<(), Failure> {
        let timeout = self
            .deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let limits = FetchLimits {
            is_offline: self.is_offline,
            timeout,
        };

        let before = *self.progress.lock();
        let reports = context
            .api
            .fetch_and_pin(PinRequest::new(pin, context.requester), limits);
        let mut reports = cluster_api::space::explained_items(Arc::clone(&context.api), reports);
        while let Some(report) = reports.try_next().await? {
            *self.progress.lock() = FetchProgress {
                n_blocks: before.n_blocks.saturating_add(report.n_blocks),
                n_bytes: before.n_bytes.saturating_add(report.n_bytes),
            };
        }
        Ok(())
    }
}

/// Handles `pin/add`.
pub(super) async fn add(
    context: Context,
    mut call: Call,
    format: Format,
) -> Result<Reply, Failure> {
    let (mode, adverb) = if call.flag("recursive") {
        (PinMode::Recursive, "recursively")
    } else {
        (PinMode::Direct, "directly")
    };
    let options = PinOptions {
        mode,
        name: pin_name(&call)?,
        ..PinOptions::default()
    };
    let args = call.take_args().await?;
    let provide = Provide::of(&context.query);

    let fetch = Arc::new(Fetch::new(&call));
    let state = Arc::clone(&fetch);
    let pin_all = async move {
        let mut cids = Vec::with_capacity(args.len());
        for arg in &args {
            let cid = fetch.resolve(&context, arg).await?;
            let must_not_be_recursive =
                mode == PinMode::Direct && context.requester == Requester::User;
            if must_not_be_recursive && is_pinned_recursively(&*context.api, cid).await? {
                return Err(Failure::new(format!(
                    "pin: {cid} already pinned recursively"
                )));
            }

            fetch
                .pin(&context, Pin::with_options(cid, options.clone()))
                .await?;
            cids.push(cid);
        }

        provide.announce(&context, &cids).await;
        Ok(pins_line(&context, format, &cids, |pins| {
            pins.iter()
                .map(|cid| format!("pinned {cid} {adverb}\n"))
                .collect()
        }))
    };

    if !call.flag("progress") {
        return Ok(Reply::One(pin_all.await?));
    }
    Ok(with_progress(pin_all.boxed(), state, format))
}

/// Returns whether Kubo's clients see a recursive pin of `cid`.
async fn is_pinned_recursively(api: &dyn ClusterApi, cid: Cid) -> Result<bool, Failure> {
    let pin = visible_pin(api, cid).await?;
    Ok(pin.is_some_and(|pin| is_recursive(&pin)))
}

/// Streams progress lines while `pin_all` runs, and then its output.
fn with_progress(
    pin_all: BoxFuture<'static, Result<Bytes, Failure>>,
    state: Arc<Fetch>,
    format: Format,
) -> Reply {
    let lines = stream::try_unfold(Some(pin_all), move |running| {
        let state = Arc::clone(&state);
        async move {
            let Some(mut running) = running else {
                return Ok(None);
            };

            let ended = match timeout(PROGRESS_EVERY, &mut running).await {
                Ok(result) => Some(result?),
                Err(_elapsed) => None,
            };

            let progress = *state.progress.lock();
            Ok(Some(match ended {
                None => (progress_line(format, progress), Some(running)),
                Some(pins) if progress.n_blocks == 0 => (pins, None),
                Some(pins) => (
                    [progress_line(format, progress), pins].concat().into(),
                    None,
                ),
            }))
        }
    });
    Reply::Many(lines.boxed())
}

/// Handles `pin/rm`.
pub(super) async fn rm(
    context: &Context,
    mut call: Call,
    format: Format,
) -> Result<Reply, Failure> {
    let mut cids = Vec::new();
    for arg in call.take_args().await? {
        let cid = resolve(&*context.api, &arg, call.is_offline()).await?;
        let pin = visible_pin(&*context.api, cid)
            .await?
            .ok_or_else(|| Failure::new(NOT_PINNED))?;
        if is_recursive(&pin) && !call.flag("recursive") {
            return Err(Failure::new(format!("{cid} is pinned recursively")));
        }

        release(context, &pin).await?;
        cids.push(cid);
    }

    Ok(Reply::One(pins_line(context, format, &cids, |pins| {
        pins.iter().map(|cid| format!("unpinned {cid}\n")).collect()
    })))
}

/// Ends the client's claims. If that removes the pin, waits briefly until no daemon pins the CID,
/// so that a garbage collection that follows frees the blocks.
async fn release(context: &Context, pin: &Pin) -> Result<(), Failure> {
    let api = &*context.api;
    match claims::release(context, pin.cid).await {
        Err(cause) if cause.is_not_found() => return Err(Failure::new(NOT_PINNED)),
        released => released?,
    }

    if context.requester == Requester::User && api.allocation_for_write(pin.cid).await.is_err() {
        let command = format!(
            "pin/ls?arg={}&type={}",
            pin.cid,
            PinMode::from_depth(pin.max_depth).as_str()
        );
        let wait = async |peer: PeerId| {
            while let Ok(DaemonResponse::Output { .. }) = api.query_daemon(peer, &command).await {
                sleep(UNPIN_POLL_EVERY).await;
            }
        };
        // A daemon that is slower drops the pin later, so a timeout is not an error.
        let waits = future::join_all(api.daemon_peers().into_iter().map(wait));
        let _ = timeout(UNPIN_TIMEOUT, waits).await;
    }
    Ok(())
}

/// Handles `pin/update`. The new pin gets the options of the old one.
pub(super) async fn update(
    context: &Context,
    call: &Call,
    format: Format,
) -> Result<Reply, Failure> {
    let [from, to] = &call.args[..] else {
        return Err(Failure::request(format!(
            "expected 2 argument(s), got {}",
            call.args.len()
        )));
    };

    let api = &*context.api;
    let fetch = Fetch::new(call);
    let from = fetch.resolve(context, from).await?;
    let to = fetch.resolve(context, to).await?;

    let old = visible_pin(api, from).await?.filter(is_recursive);
    let is_shortcut = is_shortcut(context, !call.flag("unpin"));
    if old.is_none() && !is_shortcut {
        return Err(Failure::new(
            "'from' cid was not recursively pinned already",
        ));
    }

    if from != to || old.is_none() {
        if is_pinned_recursively(api, to).await? {
            return Err(Failure::new("'to' cid was already recursively pinned"));
        }

        let options = PinOptions {
            pin_update: old.as_ref().map(|old| old.cid),
            ..PinOptions::default()
        };
        // The daemon may have used `pin/add`, whose errors have another prefix.
        let reword = |failure: Failure| match failure.to_string().strip_prefix("pin: ") {
            Some(cause) => Failure::new(format!("get {to}: {cause}")),
            None => failure,
        };
        fetch
            .pin(context, Pin::with_options(to, options))
            .await
            .map_err(reword)?;

        if let Some(old) = old.filter(|_| call.flag("unpin")) {
            match wait(api, to, REPLICATION_TIMEOUT).await {
                // A restricted secret may give up its claim only for a successor.
                Replication::Reached if release(context, &old).await.is_ok() => {}
                _ => api.release_pin_for(from, to, context.requester).await?,
            }
        }
    }

    Provide::of(&context.query).announce(context, &[to]).await;
    Ok(Reply::One(pins_line(
        context,
        format,
        &[from, to],
        |pins| format!("updated {}\n", pins.join(" to ")),
    )))
}
