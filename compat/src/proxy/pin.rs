//! The intercepted commands `pin/add`, `pin/rm` and `pin/ls`.
//!
//! Like Kubo, the proxy supports multiple `arg` values, paths, `type`, `name`, `names`, and
//! `recursive=false` for a direct pin. The Go implementation reads only the first `arg`.

use bytes::Bytes;
use cluster_api::{ClusterApi, Error, Items, PinRequest, Requester};
use cluster_http::conn::Request;
use cluster_http::respond::{BodyError, Response};
use cluster_types::go::json;
use cluster_types::go::query::Query;
use cluster_types::rpc::NOT_PINNED;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::sort::{self, Sorted, Sorter};
use cluster_types::{Cid, NOT_UTF8, Pin, PinMode, PinOptions, PinType, PinTypes, parse_cid};
use futures::{StreamExt, TryStreamExt as _, future, stream};
use http::StatusCode;
use http_body::Frame;
use serde::Serialize;
use tracing::warn;

use super::dispatch::Context;
use super::holders::resolve;
use super::lines::{listing, streamed};
use super::provide::Provide;
use super::{args, claims, error, ok, options, path, pin_ls_status};

/// Number of keys of a `pin/ls` response that are sorted in memory.
const MAX_SORTED_KEYS: usize = 25_000;

/// The memory for sorting a longer response.
const RUN_BYTES: usize = 2 << 20;

/// Size of one piece of such a response.
const PIECE_BYTES: usize = 64 << 10;

#[derive(Serialize)]
struct Pins {
    #[serde(rename = "Pins")]
    pins: Vec<String>,
}

/// Builds a 200 response that lists `cids` as `{"Pins":["…"]}`.
pub(super) fn pins(cids: &[Cid], encoder: Encoder) -> Response {
    ok(json::to_vec(&Pins {
        pins: cids.iter().map(|cid| encoder.text(cid)).collect(),
    }))
}

/// Parses the path arguments and the optional `recursive` flag of a request.
async fn arguments(
    query: &Query,
    request: Request,
) -> Result<(Vec<String>, Option<bool>), Response> {
    let paths = args::paths(query, request).await?;
    let recursive = options::switch(query, &["recursive", "r"])
        .map_err(|cause| error::with_status(StatusCode::BAD_REQUEST, &cause.to_string()))?;
    Ok((paths, recursive))
}

/// Handles `pin/add` by pinning each argument in turn.
pub(super) async fn add(context: &Context, query: &Query, request: Request) -> Response {
    let api = &*context.api;
    let (paths, recursive) = match arguments(query, request).await {
        Ok(arguments) => arguments,
        Err(refusal) => return refusal,
    };
    if query.is_altered(|key| matches!(key, "name" | "n")) {
        return error::internal(NOT_UTF8);
    }

    let is_direct = query.get("type") == "direct" || recursive == Some(false);
    let mode = if is_direct {
        PinMode::Direct
    } else {
        PinMode::Recursive
    };

    let mut cids = Vec::with_capacity(paths.len());
    for path in &paths {
        let name = options::text(query, &["name", "n"]).to_string();
        let mut options = PinOptions {
            mode,
            name,
            ..PinOptions::default()
        };
        let pinned = async {
            let cid = resolve(api, path).await?;

            // The Go implementation knows only the option `type`, and refuses what it cannot do.
            if query.get("type") != "direct" {
                cluster_api::keep_recursive(api, cid, &mut options).await?;
            }

            let pin = Pin::with_options(cid, options);
            api.merge_pin(PinRequest::new(pin, context.requester)).await
        };
        match cluster_api::space::explained(&*context.api, pinned.await).await {
            Ok(pin) => cids.push(pin.cid),
            Err(e) => return failure(e, &cids),
        }
    }

    Provide::of(query).announce(context, &cids).await;
    pins(&cids, context.encoder)
}

/// Handles `pin/rm` by unpinning each argument in turn.
pub(super) async fn rm(context: &Context, query: &Query, request: Request) -> Response {
    let (paths, recursive) = match arguments(query, request).await {
        Ok(arguments) => arguments,
        Err(refusal) => return refusal,
    };

    let mut cids = Vec::with_capacity(paths.len());
    for path in &paths {
        match remove(context, path, recursive).await {
            Ok(cid) => cids.push(cid),
            Err(e) => return failure(e, &cids),
        }
    }
    pins(&cids, context.encoder)
}

/// Unpins one argument of `pin/rm`.
async fn remove(context: &Context, path: &str, recursive: Option<bool>) -> Result<Cid, Error> {
    let api = &*context.api;
    let cid = resolve(api, path).await?;
    if recursive == Some(false) {
        check_direct(api, cid).await?;
    }

    match claims::release(context, cid).await {
        // An upper cluster unpins every CID on all of its peers, and tolerates only Kubo's message
        // for a missing pin.
        Err(cause) if cause.is_not_found() && context.requester == Requester::UpperCluster => {
            Err(Error::internal(NOT_PINNED))
        }
        released => released.map(|()| cid),
    }
}

/// Returns the error response for a request that failed after it had written the pins in `done`.
fn failure(cause: Error, done: &[Cid]) -> Response {
    if done.is_empty() {
        error::from_api(&cause)
    } else {
        error::from_api(&cause.after_other_writes())
    }
}

/// Fails with Kubo's message if `cid` is pinned recursively. A missing pin is left for the unpin
/// call to report.
async fn check_direct(api: &dyn ClusterApi, cid: Cid) -> Result<(), Error> {
    match api.allocation_for_write(cid).await {
        Ok(pin) if mode(&pin) == PinMode::Recursive => {
            Err(Error::internal(format!("{cid} is pinned recursively")))
        }
        Err(cause) if !cause.is_not_found() => Err(cause),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The options of `pin/ls`: which pins are listed, and in which format.
#[derive(Debug, Clone)]
struct Filter {
    kind: Kind,
    name: Option<String>,
    shows_names: bool,
    streams: bool,
    encoder: Encoder,
}

/// Returns whether `pin/ls` asks for indirect pins. The cluster has none, so such a request is
/// forwarded.
pub(super) fn lists_indirect_pins(query: &Query) -> bool {
    options::text(query, &["type", "t"]) == "indirect"
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    All,
    Recursive,
    Direct,
}

impl Filter {
    fn parse(query: &Query, encoder: Encoder) -> Result<Self, Error> {
        let kind = match options::text(query, &["type", "t"]) {
            "" | "all" => Kind::All,
            "recursive" => Kind::Recursive,
            "direct" => Kind::Direct,
            other => {
                return Err(Error::bad_request(format!(
                    "invalid type '{other}', must be one of {{direct, indirect, recursive, all}}"
                )));
            }
        };

        let name =
            Some(options::text(query, &["name", "n"]).to_string()).filter(|name| !name.is_empty());
        Ok(Self {
            kind,
            shows_names: name.is_some() || options::is_on(query, &["names"]),
            name,
            streams: options::is_on_strict(query, &["stream", "s"]),
            encoder,
        })
    }

    fn matches(&self, pin: &Pin) -> bool {
        let mode = mode(pin);
        let is_kind = match self.kind {
            Kind::All => true,
            // A non-streamed list reports every pin as recursive.
            Kind::Recursive => !self.streams || mode == PinMode::Recursive,
            Kind::Direct => mode == PinMode::Direct,
        };
        let has_name = self
            .name
            .as_ref()
            .is_none_or(|name| pin.options.name.contains(name.as_str()));

        is_kind && has_name
    }

    /// Returns the type (`recursive` or `direct`) that the `pin/ls` response shows for `pin`.
    fn reported_type(&self, pin: &Pin) -> &'static str {
        if self.streams || self.kind == Kind::Direct {
            mode(pin).as_str()
        } else {
            PinMode::Recursive.as_str()
        }
    }

    fn line(&self, pin: &Pin) -> Line {
        let name = Some(&pin.options.name)
            .filter(|name| self.shows_names && !name.is_empty())
            .cloned();
        Line {
            cid: self.encoder.text(&pin.cid),
            name,
            kind: self.reported_type(pin),
        }
    }
}

/// Derives the mode of a stored pin from its `max_depth`. The root of a sharded pin has the depth
/// 0, but stands for its whole DAG.
fn mode(pin: &Pin) -> PinMode {
    match pin.pin_type {
        PinType::Meta => PinMode::Recursive,
        _ => PinMode::from_depth(pin.max_depth),
    }
}

/// One line of a streamed `pin/ls` response.
#[derive(Serialize)]
struct Line {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Name", skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(rename = "Type")]
    kind: &'static str,
}

/// One entry of the `Keys` map in a non-streamed `pin/ls` response.
#[derive(Serialize)]
struct Key {
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(rename = "Name", skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

/// Handles `pin/ls`. Lists the pins named in the arguments, or all pins if there are none.
pub(super) async fn ls(context: &Context, query: &Query) -> Response {
    let api = &*context.api;
    let args: Vec<&str> = query.get_all("arg").filter(|arg| !arg.is_empty()).collect();
    let filter = match Filter::parse(query, context.encoder) {
        Ok(filter) => filter,
        Err(cause) => return error::internal(&cause.message),
    };

    let shows_statuses = pin_ls_status::is_requested(query) && filter.streams;
    if args.is_empty() && shows_statuses {
        return pin_ls_status::all(
            std::sync::Arc::clone(&context.api),
            filter.kind == Kind::Direct,
        );
    }
    if args.is_empty() {
        let pins = api.allocations(PinTypes::ALL);
        return if filter.streams {
            listing(pins, move |pin| {
                filter.matches(&pin).then(|| filter.line(&pin))
            })
        } else {
            list_all(pins, filter).await
        };
    }

    let mut found = Vec::with_capacity(args.len());
    for arg in args {
        match find(api, arg, &filter).await {
            Ok(pin) => found.push(pin),
            Err(cause) => return error::internal(&cause.message),
        }
    }
    if !filter.streams {
        let keys = found.iter().map(|pin| key(&filter, pin)).collect();
        return ok(document(keys));
    }

    let mut lines: Vec<Vec<u8>> = Vec::with_capacity(found.len());
    for pin in &found {
        let line = if shows_statuses {
            pin_ls_status::one(api, pin.cid, filter.reported_type(pin), query).await
        } else {
            Ok(json::to_vec(&filter.line(pin)))
        };
        match line {
            Ok(line) => lines.push(line),
            Err(cause) => return error::internal(&cause.message),
        }
    }

    // A response with a single line has no trailing line feed, as in the Go implementation.
    let end: &[u8] = if lines.len() > 1 { b"\n" } else { b"" };
    ok([lines.join(&b'\n'), end.to_vec()].concat())
}

/// Looks up the pin for one argument, which is a CID or a path.
async fn find(api: &dyn ClusterApi, arg: &str, filter: &Filter) -> Result<Pin, Error> {
    let cid = match (parse_cid(arg), path::parse(arg)) {
        (Ok(cid), _) => cid,
        (Err(_), Ok(path)) => resolve(api, &path)
            .await
            .map_err(|error| error.daemon_message().map(Error::internal).unwrap_or(error))?,
        // If the argument is neither a CID nor a path, report the CID parser's error, because the
        // Go implementation accepts only CIDs here.
        (Err(error), Err(_)) => return Err(Error::bad_request(error)),
    };

    match api.allocation(cid).await {
        Ok(pin) if filter.matches(&pin) => Ok(pin),
        _ => Err(Error::absent(format!("Error: path '{arg}' is not pinned"))),
    }
}

fn key(filter: &Filter, pin: &Pin) -> (String, Key) {
    let name = filter.shows_names.then(|| pin.options.name.clone());
    let key = Key {
        kind: filter.reported_type(pin),
        name,
    };
    (filter.encoder.text(&pin.cid), key)
}

/// Encodes `{"Keys":{…}}` with the keys sorted and deduplicated.
fn document(mut keys: Vec<(String, Key)>) -> Vec<u8> {
    keys.sort_by(|one, other| one.0.cmp(&other.0));
    keys.dedup_by(|one, other| one.0 == other.0);

    let mut text = Vec::with_capacity(32 + keys.len() * 84);
    text.extend_from_slice(b"{\"Keys\":{");
    for (i, (cid, key)) in keys.iter().enumerate() {
        if i > 0 {
            text.push(b',');
        }
        json::write_into(&mut text, cid);
        text.push(b':');
        json::write_into(&mut text, key);
    }
    text.extend_from_slice(b"}}");
    text
}

async fn list_all(mut pins: Items<Pin>, filter: Filter) -> Response {
    let mut keys = Vec::new();
    while let Some(pin) = pins.next().await {
        match pin {
            Ok(pin) if filter.matches(&pin) => keys.push(key(&filter, &pin)),
            Ok(_) => {}
            Err(e) => return error::from_api(&e),
        }
        if keys.len() == MAX_SORTED_KEYS {
            let sorted = sort_on_disk(keys, pins, &filter).await;
            return sorted.map_or_else(|e| error::from_api(&e), stream_document);
        }
    }
    ok(document(keys))
}

/// Sorts a long `Keys` map, which begins with `first`, in a temporary file.
async fn sort_on_disk(
    first: Vec<(String, Key)>,
    rest: Items<Pin>,
    filter: &Filter,
) -> Result<Sorted, Error> {
    let rest = rest
        .try_filter(|pin| future::ready(filter.matches(pin)))
        .map_ok(|pin| key(filter, &pin));
    let mut chunks = stream::iter(first)
        .map(Ok)
        .chain(rest)
        .try_chunks(MAX_SORTED_KEYS);

    let mut sorter = on_disk(|| Ok(new_sorter())).await?;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|failure| failure.1)?;
        let push = move || {
            for (cid, key) in &chunk {
                sorter.push(&json::to_vec(cid), &json::to_vec(key))?;
            }
            Ok(sorter)
        };
        sorter = on_disk(push).await?;
    }
    on_disk(|| sorter.finish()).await
}

/// Performs blocking I/O.
fn new_sorter() -> Sorter {
    let dir = std::env::temp_dir();
    // A container may have no writable directory. Go always sorts in memory.
    if let Err(cause) = tempfile::tempfile() {
        let shown = dir.display();
        warn!(target: "ipfsproxy", "sorting the pins in {shown}: {cause}; they are sorted in memory");
        return Sorter::with_runs(&dir, u32::MAX as usize);
    }
    Sorter::with_runs(&dir, RUN_BYTES)
}

/// Returns the next members of a `Keys` map, each after a comma. The piece is empty at the end.
fn next_piece(sorted: &mut Sorted) -> Result<Vec<u8>, sort::Error> {
    let mut piece = Vec::new();
    while piece.len() < PIECE_BYTES
        && let Some((cid, key)) = sorted.next()?
    {
        for part in [b",", cid, b":", key] {
            piece.extend_from_slice(part);
        }
    }
    Ok(piece)
}

async fn on_disk<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, sort::Error> + Send + 'static,
) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(job).await;
    let done = done.map_err(|cause| Error::internal(cause.to_string()))?;
    done.map_err(|cause| Error::internal(cause.to_string()))
}

/// Streams a long `Keys` map. A late error aborts the connection.
fn stream_document(sorted: Sorted) -> Response {
    let members = stream::try_unfold((sorted, true), async |(mut sorted, is_first)| {
        let next = on_disk(|| Ok((next_piece(&mut sorted)?, sorted))).await;
        let (mut piece, sorted) = next.map_err(|cause| Box::new(cause) as BodyError)?;
        if piece.is_empty() {
            return Ok::<_, BodyError>(None);
        }

        if is_first {
            piece.remove(0);
        }
        Ok(Some((piece, (sorted, false))))
    });

    let pieces = stream::iter([Ok(br#"{"Keys":{"#.to_vec())])
        .chain(members)
        .chain(stream::iter([Ok(b"}}".to_vec())]));
    streamed(pieces.map(|piece| piece.map(|text| Frame::data(Bytes::from(text)))))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn list_that_is_sorted_on_disk_equals_one_that_is_sorted_in_memory() {
        let keys = || {
            let key = |n: usize| Key {
                kind: "recursive",
                name: Some(format!("a: \"{n}\"")),
            };
            let numbers = (0..60_000).map(|n| n * 7919 % 50_000);
            numbers.map(|n| (format!("Qm{n:044}"), key(n))).collect()
        };
        let filter = Filter {
            kind: Kind::All,
            name: None,
            shows_names: true,
            streams: false,
            encoder: Encoder::default(),
        };

        let sorted = sort_on_disk(keys(), stream::empty().boxed(), &filter).await;
        let body = stream_document(sorted.unwrap()).into_body().collect().await;
        assert!(body.unwrap().to_bytes() == document(keys()));
    }
}
