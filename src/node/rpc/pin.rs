//! The `pin/*` endpoints, which add, remove, update, list and verify pins.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use blockstore::{Pin, PinKind, Repo};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::{Reply, enclosed};
use cluster_types::Cid;
use cluster_types::go::json;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use ipld::read::path;
use serde::Serialize;
use tokio::sync::mpsc;

use super::options::Announcement;
use super::refs::async_rows;
use crate::content::pins::{self, IndirectPins, Progress};
use crate::content::source::Source;
use crate::error::Error;
use crate::{Core, blocking};

/// Interval between two progress lines of `pin/add`.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// Maximum length of a pin's name. Go: Kubo `cmdutils.MaxPinNameBytes`.
const MAX_NAME_BYTES: usize = 255;
/// Number of output rows buffered before a slow client applies backpressure.
const MAX_QUEUED: usize = 256;
/// Maximum number of keys sorted together in non-streaming `pin/ls`. Longer output consists of
/// several sorted runs.
const MAX_SORTED_KEYS: usize = 100_000;

#[derive(Serialize, Default)]
struct Added {
    #[serde(rename = "Pins", skip_serializing_if = "Vec::is_empty")]
    pins: Vec<String>,
    #[serde(rename = "Progress", skip_serializing_if = "is_zero")]
    progress: u64,
    #[serde(rename = "Bytes", skip_serializing_if = "is_zero")]
    bytes: u64,
}

#[derive(Serialize)]
struct Pins {
    #[serde(rename = "Pins")]
    pins: Vec<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Resolves a path argument to the CID of its last block.
pub(super) async fn root_of(source: &Source, text: &str) -> Result<Cid, Error> {
    Ok(source.resolve(&path::parse_arg(text)?).await?.cid)
}

fn check_name(name: &str) -> Result<(), Failure> {
    if name.len() > MAX_NAME_BYTES {
        let message = format!(
            "pin name is {} bytes (max {MAX_NAME_BYTES} bytes)",
            name.len()
        );
        return Err(Failure::new(message));
    }
    Ok(())
}

/// Handles the `pin/add` endpoint.
pub(super) async fn add(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    check_name(call.text("name"))?;
    let args = call.take_args().await?;
    let source = core.source(call.is_offline());
    let kind = if call.flag("recursive") {
        PinKind::Recursive
    } else {
        PinKind::Direct
    };
    let pin = Pin {
        kind,
        name: call.text("name").to_owned(),
    };
    let encoder = call.encoder()?;
    let announcement = Announcement::of(&call)?;

    let progress = Arc::new(Progress::default());
    let shown = Arc::clone(&progress);
    let work = async move {
        let mut pins = Vec::with_capacity(args.len());
        for arg in &args {
            let cid = root_of(&source, arg).await?;
            pins::pin(&source, cid, pin.clone(), Arc::clone(&progress)).await?;
            announcement.announce(&core, cid).await?;
            pins.push(encoder.text(&cid));
        }
        Ok::<_, Failure>(pins)
    };

    if !call.flag("progress") {
        return Ok(Reply::one(&Added {
            pins: work.await?,
            ..Added::default()
        }));
    }
    Ok(Reply::many(with_progress(Box::pin(work), shown)))
}

/// Runs the `work` of `pin/add`, and yields a progress line at each interval. The last line has the
/// pinned CIDs.
fn with_progress(
    work: BoxFuture<'static, Result<Vec<String>, Failure>>,
    progress: Arc<Progress>,
) -> impl Stream<Item = Result<Added, Failure>> + Send + 'static {
    // The work is `None` once it has ended.
    let lines = stream::unfold(Some(work), move |work| {
        let progress = Arc::clone(&progress);
        async move {
            let mut work = work?;
            let outcome = tokio::time::timeout(PROGRESS_EVERY, &mut work).await;

            let (n_nodes, bytes) = progress.get();
            let progress_line = Added {
                pins: Vec::new(),
                progress: n_nodes,
                bytes,
            };
            match outcome {
                Err(_elapsed) => Some((vec![Ok(progress_line)], Some(work))),
                Ok(Err(cause)) => Some((vec![Err(cause)], None)),
                Ok(Ok(pins)) => {
                    let mut lines = Vec::new();
                    if n_nodes > 0 {
                        lines.push(Ok(progress_line));
                    }
                    lines.push(Ok(Added {
                        pins,
                        ..Added::default()
                    }));
                    Some((lines, None))
                }
            }
        }
    });
    lines.flat_map(stream::iter)
}

/// Handles the `pin/rm` endpoint.
pub(super) async fn rm(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let encoder = call.encoder()?;
    let recursive = call.flag("recursive");

    let mut pins = Vec::new();
    for arg in call.take_args().await? {
        let cid = root_of(&source, &arg).await?;
        pins.push(encoder.text(&cid));
        let repo = source.repo().clone();
        blocking(move || Ok(repo.pins().remove(cid, recursive)?)).await?;
    }

    Ok(Reply::one(&Pins { pins }))
}

/// Handles the `pin/update` endpoint.
pub(super) async fn update(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let encoder = call.encoder()?;
    let announcement = Announcement::of(&call)?;

    let from = root_of(&source, &call.args[0]).await?;
    let to = root_of(&source, &call.args[1]).await?;
    pins::update(&source, from, to, call.flag("unpin")).await?;
    announcement.announce(&core, to).await?;

    Ok(Reply::one(&Pins {
        pins: vec![encoder.text(&from), encoder.text(&to)],
    }))
}

/// The pin types that `pin/ls` lists, from its `type` option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PinFilter {
    Direct,
    Indirect,
    Recursive,
    All,
}

impl PinFilter {
    fn parse(text: &str) -> Result<Self, Failure> {
        match text {
            "direct" => Ok(Self::Direct),
            "indirect" => Ok(Self::Indirect),
            "recursive" => Ok(Self::Recursive),
            "all" => Ok(Self::All),
            other => Err(Failure::new(format!(
                "invalid type '{other}', must be one of {{direct, indirect, recursive, all}}"
            ))),
        }
    }

    fn includes(self, kind: PinKind) -> bool {
        match kind {
            PinKind::Direct => matches!(self, Self::Direct | Self::All),
            PinKind::Recursive => matches!(self, Self::Recursive | Self::All),
        }
    }
}

/// One pin in the streaming output of `pin/ls`.
#[derive(Serialize)]
struct Row {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Name", skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "Type")]
    kind: String,
}

/// One pin in the non-streaming output of `pin/ls`, which is a JSON object keyed by CID.
#[derive(Serialize)]
struct Typed {
    #[serde(rename = "Type")]
    kind: String,
    #[serde(rename = "Name")]
    name: String,
}

/// Handles the `pin/ls` endpoint.
pub(super) async fn ls(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    check_name(call.text("name"))?;
    let wanted = PinFilter::parse(call.text("type"))?;
    let source = core.source(call.is_offline());
    let encoder = call.encoder()?;
    let filter = call.text("name").to_owned();
    let shows_names = call.flag("names") || !filter.is_empty();

    let rows = if call.args.is_empty() {
        // Indirect pins have no names.
        let lists_indirect =
            matches!(wanted, PinFilter::Indirect | PinFilter::All) && filter.is_empty();
        let indirect = lists_indirect.then(|| list_indirect(source.clone(), encoder));
        list(source.repo().clone(), wanted, shows_names, filter, encoder)
            .chain(stream::iter(indirect).flatten())
            .boxed()
    } else {
        let rows = of_args(&source, &call.args, wanted, shows_names, encoder).await?;
        stream::iter(rows.into_iter().map(Ok)).boxed()
    };

    if call.flag("stream") {
        return Ok(Reply::many(rows));
    }

    let members = rows
        .chunks(MAX_SORTED_KEYS)
        .flat_map(|rows| match sorted_members(rows) {
            Ok(members) => stream::iter(members).map(Ok).boxed(),
            Err(failure) => stream::iter([Err(failure)]).boxed(),
        });

    let mut members = members.boxed();
    let Some(first) = members.next().await else {
        return Ok(Reply::One("{}\n".into()));
    };
    Reply::document(enclosed(
        r#"{"Keys":{"#,
        stream::iter([first]).chain(members),
        "}}\n",
    ))
    .await
}

/// Encodes `pin/ls` rows as members of a JSON object, sorted by CID.
fn sorted_members(
    rows: Vec<Result<Row, Failure>>,
) -> Result<impl Iterator<Item = Vec<u8>>, Failure> {
    let mut keyed = BTreeMap::new();
    for row in rows {
        let Row { cid, name, kind } = row?;
        keyed.insert(cid, Typed { kind, name });
    }

    Ok(keyed
        .into_iter()
        .map(|(cid, typed)| [json::to_vec(&cid), json::to_vec(&typed)].join(&b':')))
}

/// Returns the `pin/ls` rows for the given paths. Fails if a path has no pin of the requested type.
async fn of_args(
    source: &Source,
    args: &[String],
    wanted: PinFilter,
    shows_names: bool,
    encoder: Encoder,
) -> Result<Vec<Row>, Failure> {
    let mut cids = Vec::with_capacity(args.len());
    for arg in args {
        cids.push(root_of(source, arg).await?);
    }

    let repo = source.repo().clone();
    let requested = cids.clone();
    let found = blocking(move || {
        // The type and the name of each pin.
        let mut found: Vec<Option<(String, String)>> = Vec::with_capacity(requested.len());
        for cid in &requested {
            let pin = repo
                .pins()
                .get(cid)?
                .filter(|pin| wanted.includes(pin.kind));
            found.push(pin.map(|pin| (kind_word(pin.kind).to_owned(), pin.name)));
        }
        Ok(found)
    });
    let mut found = found.await?;

    if matches!(wanted, PinFilter::Indirect | PinFilter::All) {
        let missing = cids.iter().zip(&found).filter(|(_, found)| found.is_none());
        let missing: HashSet<Cid> = missing.map(|(cid, _)| *cid).collect();
        let roots = IndirectPins::new(source).find(&missing).await?;
        for (cid, found) in cids.iter().zip(&mut found) {
            if let Some(root) = roots.get(cid) {
                let kind = format!("indirect through {}", encoder.text(root));
                *found = Some((kind, String::new()));
            }
        }
    }

    let mut rows = Vec::with_capacity(cids.len());
    for ((cid, found), arg) in cids.iter().zip(found).zip(args) {
        let (kind, name) =
            found.ok_or_else(|| Failure::new(format!("path '{arg}' is not pinned")))?;
        let name = if shows_names { name } else { String::new() };
        rows.push(Row {
            cid: encoder.text(cid),
            name,
            kind,
        });
    }
    Ok(rows)
}

fn kind_word(kind: PinKind) -> &'static str {
    match kind {
        PinKind::Direct => "direct",
        PinKind::Recursive => "recursive",
    }
}

/// Streams the recursive and direct pins of the requested type whose names contain `filter`.
fn list(
    repo: Repo,
    wanted: PinFilter,
    shows_names: bool,
    filter: String,
    encoder: Encoder,
) -> impl Stream<Item = Result<Row, Failure>> + Send + 'static {
    let (rows, received) = mpsc::channel(MAX_QUEUED);
    let work = tokio::task::spawn_blocking(move || {
        let send = |cid: String, pin: &Pin| {
            if !filter.is_empty() && !pin.name.contains(&filter) {
                return true;
            }

            let name = if shows_names {
                pin.name.clone()
            } else {
                String::new()
            };
            let row = Row {
                cid,
                name,
                kind: kind_word(pin.kind).to_owned(),
            };
            rows.blocking_send(Ok(row)).is_ok()
        };

        if let Err(cause) = visit(&repo, wanted, encoder, &send) {
            let _ = rows.blocking_send(Err(Failure::from(cause)));
        }
    });

    // The listing task is detached. It stops when the receiver is dropped.
    drop(work);
    stream::unfold(received, |mut received| async move {
        received.recv().await.map(|row| (row, received))
    })
}

/// Passes the recursive and then the direct pins of the requested type to `send`, until it returns
/// false.
fn visit(
    repo: &Repo,
    wanted: PinFilter,
    encoder: Encoder,
    send: &dyn Fn(String, &Pin) -> bool,
) -> Result<(), Error> {
    // Kubo lists recursive pins first.
    for kind in [PinKind::Recursive, PinKind::Direct] {
        if !wanted.includes(kind) {
            continue;
        }

        for pin in repo.pins().all() {
            let (cid, pin) = pin?;
            if pin.kind == kind && !send(encoder.text(&cid), &pin) {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn list_indirect(
    source: Source,
    encoder: Encoder,
) -> impl Stream<Item = Result<Row, Failure>> + Send + 'static {
    async_rows(move |rows| async move {
        let mut indirect = IndirectPins::without_own_pins(&source).await?;
        while let Some((link, _)) = indirect.next().await? {
            let cid = encoder.link(&link.cid, link.long_cid.as_deref());
            let row = Row {
                cid,
                name: String::new(),
                kind: "indirect".to_owned(),
            };
            rows.send(Ok(row)).await.map_err(|_| Error::Stopped)?;
        }
        Ok(())
    })
}

#[derive(Serialize)]
struct Verified {
    #[serde(rename = "Cid", skip_serializing_if = "String::is_empty")]
    cid: String,
    #[serde(rename = "Err", skip_serializing_if = "String::is_empty")]
    err: String,
    #[serde(rename = "Ok")]
    ok: bool,
    #[serde(rename = "BadNodes", skip_serializing_if = "Vec::is_empty")]
    bad_nodes: Vec<BadNode>,
}

#[derive(Serialize)]
struct BadNode {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Err")]
    err: String,
}

/// Handles `pin/verify`, which traverses the local blocks of every recursive pin.
pub(super) async fn verify(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let is_verbose = call.flag("verbose");
    let is_quiet = call.flag("quiet");
    if is_verbose && is_quiet {
        return Err(Failure::new(
            "the --verbose and --quiet options can not be used at the same time",
        ));
    }

    let encoder = call.encoder()?;
    let source = core.source(true);
    let rows = async_rows(move |rows| async move {
        let mut all = pins::all(source.repo().clone());
        while let Some((root, pin)) = all.try_next().await? {
            if pin.kind != PinKind::Recursive {
                continue;
            }

            let checked = pins::verify(&source, root).await;
            let bad_nodes: Vec<BadNode> = match &checked {
                Err(Error::NotFound(cid)) => {
                    vec![BadNode {
                        cid: encoder.text(cid),
                        err: format!("ipld: could not find {cid}"),
                    }]
                }
                Err(cause) => vec![BadNode {
                    cid: encoder.text(&root),
                    err: cause.to_string(),
                }],
                Ok(()) => Vec::new(),
            };

            let ok = bad_nodes.is_empty();
            if ok && !is_verbose {
                continue;
            }

            let bad_nodes = if is_quiet { Vec::new() } else { bad_nodes };
            let row = Verified {
                cid: encoder.text(&root),
                err: String::new(),
                ok,
                bad_nodes,
            };
            rows.send(Ok(row)).await.map_err(|_| Error::Stopped)?;
        }
        Ok(())
    });
    Ok(Reply::many(rows))
}
