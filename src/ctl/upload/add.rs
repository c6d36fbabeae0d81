//! The `add` command: uploads files to a peer and optionally waits until they are pinned.

use std::collections::HashMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use args::table::{Flag, Values};
use cluster_api::Upload;
use cluster_client::{self as client, Wait};
use cluster_types::go::query::Query;
use cluster_types::go::time::Time;
use cluster_types::{AddParams, AddedOutput, Cid, Pin, PinOptions, TrackerStatus};
use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use tokio::io::BufReader;

use super::files::{FileOptions, Files, Stdin};
use super::tally::Skipped;
use super::{car_check, car_files, closing};
use crate::answer::Rows;
use crate::lookup::peer_names;
use crate::output::format::{Lines, Text};
use crate::output::{Failure, Output};
use crate::pinset::pin::{POLL_INTERVAL, expire_at};
use crate::pinset::{pin, wait};
use crate::request::{Request, factors, metadata};

/// Default value of the `--hash` flag.
const DEFAULT_HASH: &str = "sha2-256";

/// The flags that store modes and times. The REST API's parameters have the same names.
const PRESERVE_FLAGS: [&str; 2] = ["preserve-mode", "preserve-mtime"];

/// Maximum number of pins that `--wait` polls concurrently.
const MAX_CONCURRENT_WAITS: usize = 8;

/// Redraw interval of the progress bar, which must keep updating while the upload is stalled.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// Multicodec code of DAG-CBOR, the codec of shards and cluster DAGs.
pub(crate) const DAG_CBOR: u64 = 0x71;

/// An added file or directory. With `quiet`, its text output is only the CID; the JSON output is
/// unaffected.
#[derive(Serialize)]
#[serde(transparent)]
struct Added {
    output: AddedOutput,
    #[serde(skip)]
    quiet: bool,
}

impl Text for Added {
    fn text(&self, now: Time, out: &mut Lines) {
        match self.output.cid {
            Some(cid) if self.quiet => out.line(cid),
            _ => self.output.text(now, out),
        }
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        self.output.rows(is_alone)
    }

    fn table(&self, _: bool) -> Option<Rows> {
        None
    }
}

/// Declares flags of `add` that the Go implementation lacks, and that `publish` has too.
pub(crate) fn extension_flags() -> Vec<Flag> {
    vec![
        Flag::int(
            "replication",
            "`NUMBER` of replicas, in place of --rmin and --rmax",
            0,
        ),
        Flag::list(
            "exclude",
            "Leave out a `PATTERN`, such as '*.tmp' or /build. Can be repeated",
        ),
        Flag::bool("preserve-mode", "Store permissions, which changes the CID"),
        Flag::bool(
            "preserve-mtime",
            "Store modification times, which changes the CID",
        ),
    ]
}

/// Runs the `add` command.
pub(crate) async fn add(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flags = request.flags;
    if request.args.is_empty() {
        return Err(Failure::new("", "need at least one path"));
    }

    let (params, query) = parameters(request)?;
    let is_car = flags.string("format") == "car";
    if params.wrap_with_directory && is_car {
        let cause = "only a single CAR file can be added and wrap-with-directory is not supported";
        return Err(Failure::new("", cause));
    }

    let joins_cars = is_car && request.args.len() > 1;
    let mut files = sources(request, &params).await?;
    if let Some(flag) = preserve_flag(flags)
        && !request.client.can_preserve_metadata().await?
    {
        let cause = format!(
            "this peer cannot store permissions or times; choose a current Rust peer with --host, \
             or leave out --{flag}"
        );
        return Err(Failure::new("", cause));
    }

    if !joins_cars {
        files
            .check_names()
            .map_err(|error| Failure::new("", error))?;
        let warnings = files
            .link_warnings()
            .map_err(|error| Failure::new("", error))?;
        for warning in warnings {
            output.note(&warning);
        }
    }

    let bar = shows_progress(flags, output).then(|| progress_bar(files.local_bytes()));
    if let Some(bar) = &bar {
        files = files.with_progress(bar.clone());
        output.show_progress(bar);
    }

    let tally = std::sync::Arc::clone(&files.tally);
    let (upload, car_names) = if joins_cars {
        car_files::join(request.args, bar.clone())
            .await
            .map_err(|error| Failure::new("", error))?
    } else {
        (Box::new(files) as Box<dyn Upload>, HashMap::new())
    };
    let send = |upload| {
        let items = request.client.add(&query, upload);
        Response::read(items, flags, &params, &car_names)
    };
    let response = if is_car && !params.no_pin && !params.shard {
        let (upload, warning) = car_check::watch(upload);
        future::try_join(send(upload), warning.map(Ok)).await
    } else {
        send(upload).await.map(|response| (response, None))
    };
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }

    // Nothing is printed before the upload has succeeded, because scripts take a CID as proof that
    // it is pinned.
    let (Response { printed, awaited }, car_warning) = match response {
        Err(Failure::Call(error)) if output.is_for_person() => {
            return Err(closing::explain_failure(error));
        }
        response => response?,
    };
    let is_quiet = is_quiet(flags, output);
    if is_quiet || !std::io::stderr().is_terminal() {
        // Go skips hidden files silently, and scripts compare standard error.
        tally.lock().hidden = Skipped::default();
    }
    for note in tally.lock().notes().into_iter().chain(car_warning) {
        output.note(&note);
    }
    if let Some(root) = printed.last() {
        warn_about_pin(request, &params, &root.output, output).await;
    }
    if flags.bool("no-stream") {
        output.list(Some(&printed[..]))?;
    } else {
        for added in &printed {
            output.show(added)?;
        }
    }

    let root = printed.last().and_then(|root| root.output.cid);
    if flags.bool("wait") {
        let content = printed
            .iter()
            .rfind(|added| !is_shard_metadata(&added.output, &params.options.name));
        let awaited = match content.and_then(|root| root.output.cid) {
            Some(root) if params.shard => stored_form(request, root, awaited).await,
            _ => awaited,
        };
        wait_until_pinned(request, &params, awaited, output).await?;
    }

    if output.is_for_person() && !output.is_shell() && !is_car && !params.no_pin {
        let awaited = root.filter(|_| flags.bool("wait") && !params.shard);
        let mut line = closing::line(&request.client, &tally, awaited).await;
        let is_unnamed = request.args.len() > 1 && params.options.name.is_empty();
        if let Some(root) = root.filter(|_| is_unnamed && !params.shard) {
            line = format!("{line} {}", closing::unnamed_directory(root));
        }
        output.note(&line);
    }
    Ok(())
}

/// Validates the paths and URLs to upload.
pub(super) async fn sources(request: &Request<'_>, params: &AddParams) -> Result<Files, Failure> {
    let options = FileOptions {
        recursive: params.recursive,
        hidden: params.hidden,
        well_known: false,
        no_copy: params.no_copy,
        sends_metadata: preserve_flag(request.flags).is_some(),
    };
    let name = Some(request.flags.string("stdin-name"))
        .filter(|name| !name.is_empty())
        .map(Into::into);
    let stdin = Stdin {
        name,
        reader: Box::new(BufReader::new(tokio::io::stdin())),
    };

    let files = Files::new(request.args, options, stdin).await;
    let mut files = files.map_err(|error| Failure::new("", error))?;
    files
        .exclude(request.flags.list("exclude"))
        .map_err(|error| Failure::new("", error))?;
    Ok(files)
}

/// Returns the first of the [`PRESERVE_FLAGS`] that is on.
fn preserve_flag(flags: &Values) -> Option<&'static str> {
    PRESERVE_FLAGS.into_iter().find(|flag| flags.bool(flag))
}

/// Fails if one flag would take away the effect of another.
fn check_conflicts(flags: &Values) -> Result<(), String> {
    let has_factor = flags.is_set("replication-min") || flags.is_set("replication-max");
    if flags.is_set("replication") && has_factor {
        return Err("--replication sets both factors; leave out --rmin and --rmax".into());
    }

    let exclude = flags.is_set("exclude").then_some("exclude");
    if flags.string("format") == "car"
        && let Some(flag) = preserve_flag(flags).or(exclude)
    {
        return Err(format!(
            "--format car imports blocks unchanged; leave out --{flag}"
        ));
    }

    if flags.bool("raw-leaves")
        && let Some(flag) = preserve_flag(flags)
    {
        return Err(format!(
            "a raw block cannot store permissions or times; leave out --raw-leaves or --{flag}"
        ));
    }
    Ok(())
}

fn shows_progress(flags: &Values, output: &Output<'_>) -> bool {
    if flags.is_set("progress") {
        flags.bool("progress")
    } else {
        output.wants_progress() && !flags.bool("quiet") && !flags.bool("quieter")
    }
}

/// What the peer has reported about an upload.
#[derive(Default)]
struct Response {
    printed: Vec<Added>,
    /// What `--wait` waits for: the last root, all roots of a CAR file, or all shards and the
    /// cluster DAG of a sharded add.
    awaited: Vec<Cid>,
}

impl Response {
    /// Reads the response to its end, and fails with its last error. `car_names` has the file name
    /// to show for each root of joined CAR files.
    async fn read(
        mut items: client::Items<AddedOutput>,
        flags: &Values,
        params: &AddParams,
        car_names: &HashMap<Cid, String>,
    ) -> Result<Self, Failure> {
        let is_car = flags.string("format") == "car";
        let is_last_only = flags.bool("quieter");
        let quiet = flags.bool("quiet") || is_last_only;

        let mut response = Self::default();
        let mut result = Ok(());
        while let Some(item) = items.next().await {
            let mut output = match item {
                Ok(output) => output,
                Err(error) => {
                    result = Err(Failure::from(error));
                    continue;
                }
            };
            let Some(cid) = output.cid else { continue };
            if let Some(name) = car_names.get(&cid) {
                output.name.clone_from(name);
            }

            let is_shard_metadata =
                params.shard && is_shard_metadata(&output, &params.options.name);
            if is_shard_metadata || (is_car && !params.shard) {
                response.awaited.push(cid);
            } else if !params.shard {
                response.awaited = vec![cid];
            }

            let added = Added { output, quiet };
            if !is_last_only {
                response.printed.push(added);
            } else if !is_shard_metadata {
                // Only the root of the added content is to be printed, so ignore shards, which
                // the peer may still report after the root.
                response.printed = vec![added];
            }
        }
        result.map(|()| response)
    }
}

fn is_quiet(flags: &Values, output: &Output<'_>) -> bool {
    flags.bool("quiet") || flags.bool("quieter") || output.is_json()
}

/// Warns if the pin of an upload differs from what the flags ask for.
async fn warn_about_pin(
    request: &Request<'_>,
    params: &AddParams,
    root: &AddedOutput,
    output: &mut Output<'_>,
) {
    if !params.shard && !params.local {
        let wanted = params.options.user_allocations.as_deref();
        peer_names::warn_unallocated(wanted, &root.allocations, output);
    }

    let expire_at = params.options.expire_at;
    let (min, max) = params.options.factors();
    let may_be_overruled = !expire_at.is_zero() || min > 0 || max > 0;
    if may_be_overruled
        && let Some(cid) = root.cid
        && let Ok(found) = request.client.file(cid).await
    {
        pin::warn_overruled(&found.pin, expire_at, (min, max), output);
        note_later_expiry(&found.pin, expire_at, output);
    }
}

/// Tells a person that the content outlasts the requested expiry, because it was stored before.
fn note_later_expiry(pin: &Pin, expire_at: Time, output: &mut Output<'_>) {
    let kept_until = pin.options.expire_at;
    let lasts_longer = kept_until.is_zero() || kept_until.unix() > expire_at.unix();
    if !expire_at.is_zero() && lasts_longer && !pin.options.has_marks() && output.is_for_person() {
        output.note(&format!(
            "This content was already stored for longer. To shorten that, run \"pin edit \
             --expire-in DURATION {}\".",
            pin.cid
        ));
    }
}

/// Returns the pins that hold a sharded upload. If its root stays pinned whole or in other shards,
/// the peer discards the uploaded `parts`.
async fn stored_form(request: &Request<'_>, root: Cid, parts: Vec<Cid>) -> Vec<Cid> {
    match request.client.allocation(root).await {
        Ok(pin) if pin.reference.is_none_or(|index| !parts.contains(&index)) => vec![root],
        // A token with the scope `own` sees only the root, whose replicas are those of its shards.
        Ok(pin) => match request
            .client
            .allocation(pin.reference.unwrap_or(root))
            .await
        {
            Err(error) if error.code == 404 => vec![root],
            _ => parts,
        },
        // A new root may still wait in a batch.
        Err(_) => parts,
    }
}

/// Waits until each of `cids` has its minimum of replicas. Only a single pin gets a progress line.
async fn wait_until_pinned(
    request: &Request<'_>,
    params: &AddParams,
    cids: Vec<Cid>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let timeout = request.flags.duration("wait-timeout").to_std();
    let client = &request.client;
    let requested = params.options.replication_factor_min;
    let wait_for = |cid| async move {
        let limit = match client.allocation(cid).await {
            Ok(stored) => pin::own_minimum(client, &stored).await,
            Err(_) => requested,
        };
        Wait {
            cid,
            target: TrackerStatus::PINNED,
            limit,
            every: POLL_INTERVAL,
            timeout,
        }
    };

    if let [cid] = cids[..] {
        wait::wait(request, output, wait_for(cid).await).await?;
        return Ok(());
    }

    stream::iter(cids)
        .map(Ok)
        .try_for_each_concurrent(MAX_CONCURRENT_WAITS, |cid| async move {
            wait::wait_quietly(client, wait_for(cid).await)
                .await
                .map(|_| ())
        })
        .await
}

/// Returns whether an item in the `add` response describes a shard or a cluster DAG (the node that
/// links all shards).
pub(crate) fn is_shard_metadata(output: &AddedOutput, name: &str) -> bool {
    let is_numbered = output
        .name
        .strip_prefix("shard-")
        .is_some_and(|n| n.parse::<u64>().is_ok());
    output.cid.is_some_and(|cid| cid.codec() == DAG_CBOR)
        && (is_numbered || output.name.strip_suffix("-clusterDAG") == Some(name))
}

/// Converts the flags into add parameters and the URL query to send. Layout and format are sent
/// unchecked, because the peer validates them.
pub(crate) fn parameters(request: &Request<'_>) -> Result<(AddParams, Query), Failure> {
    let flags = request.flags;
    check_conflicts(flags).map_err(|cause| Failure::new("", cause))?;

    let (replication_factor_min, replication_factor_max) = factors(flags);
    let user_allocations = peer_names::ids(flags.string("allocations"))?;
    let defaults = AddParams::default();
    let no_copy = flags.bool("nocopy");
    let shard_size = flags.size("shard-size");
    let cid_version = if flags.string("hash") == DEFAULT_HASH {
        flags.int("cid-version")
    } else {
        1
    };
    let implies_raw_leaves = (cid_version > 0 || no_copy) && preserve_flag(flags).is_none();

    let params = AddParams {
        options: PinOptions {
            replication_factor_min,
            replication_factor_max,
            name: flags.string("name").into(),
            expire_at: expire_at(flags.string("expire-in"))?,
            metadata: Some(metadata(flags.list("metadata"))?),
            user_allocations,
            shard_size,
            ..defaults.options.clone()
        },
        shard: flags.bool("shard"),
        no_pin: flags.bool("no-pin"),
        recursive: flags.bool("recursive"),
        local: flags.bool("local"),
        chunker: flags.string("chunker").into(),
        raw_leaves: flags.bool("raw-leaves") || implies_raw_leaves,
        hidden: flags.bool("hidden"),
        wrap_with_directory: flags.bool("wrap-with-directory")
            || request.args.len() > 1 && flags.string("format") != "car",
        cid_version,
        hash: flags.string("hash").into(),
        no_copy,
        ..defaults
    };

    let mut query = params.to_query();
    query.set("format", flags.string("format"));
    query.set("layout", flags.string("layout"));
    for flag in PRESERVE_FLAGS {
        if flags.bool(flag) {
            query.set(flag, "true");
        }
    }
    Ok((params, query))
}

/// Creates the progress bar of a transfer on standard error. It shows the remaining time if `total`
/// is known.
pub(crate) fn progress_bar(total: Option<u64>) -> ProgressBar {
    let template = match total {
        Some(_) => {
            "{bar:30} {decimal_bytes} of {decimal_total_bytes}, {decimal_bytes_per_sec}, {eta} left"
        }
        None => "{spinner} {decimal_bytes} sent, {decimal_bytes_per_sec}",
    };
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_spinner());

    let bar = total
        .map_or_else(ProgressBar::no_length, ProgressBar::new)
        .with_style(style);
    bar.enable_steady_tick(REDRAW_INTERVAL);
    bar
}
