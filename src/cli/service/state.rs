//! The `state` commands: export, import and cleanup of a stopped peer's pinset, and inspection of
//! its CRDT.

mod replacement;

use std::fs::File;
use std::io::{BufRead, BufWriter, Read, Write};
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use cluster_compat::backup::may_hold_pins;
use cluster_compat::config::{Config, Consensus, go_error};
use cluster_compat::file::open_private;
use cluster_compat::types::{PeerId, parse_peer_id};
use raft::offline::UnappliedPins;
use state::consensus::Overrides;

use self::replacement::Replacement;
use super::owner::as_caller;
use super::{Context, is_forced, prompt, release_lock};
use crate::cli::exit::{Failure, failed, print};
use crate::cli::table::Run;
use crate::daemon::database_marker;
use crate::daemon::offline::{self, Offline};
use crate::daemon::salvage::DamagedPinset;
use crate::daemon::takeover::{self, GoDatastore, GoPins};

const OUTPUT_BUFFER_BYTES: usize = 256 << 10;

const EXPORTING: &str = "exporting state";

const DAMAGED: &str = "the database has damaged pins";

const MISSING: &str =
    "this peer has run before, but its database is missing or its disk is not mounted";

const LOST: &str = "a database was missing or incomplete at a start";

const STALE: &str = "the database is missing, and the files of the Go peer are older";

const NEVER_SYNCED: &str =
    "this peer has not received the pinset since its state was created or cleaned";

pub(super) async fn export(context: &Context, run: &Run) -> Result<(), Failure> {
    let lock = context.lock()?;
    let result = write_export(context, run).await;
    release_lock(lock, result)
}

async fn write_export(context: &Context, run: &Run) -> Result<(), Failure> {
    let (config, _) = load(context).await?;
    check_datastore(&config, EXPORTING)?;

    // The pins are opened before the output file, so that unreadable ones do not truncate an
    // earlier export.
    let mut source = Exported::open(&config)?;
    let file = run.flags.string("file");
    protect_earlier_export(&config, &mut source, run)?;

    let is_damaged = matches!(source, Exported::Damaged(..));
    let n_pins = write_file(source, file)?;

    if is_damaged {
        let cause = format!(
            "{DAMAGED}. The export has the intact ones ({n_pins}), and the log names any others. \
             After `state import`, pin those again"
        );
        return Err(Failure::new(EXPORTING, cause));
    }
    tracing::info!(target: "service", n_pins, "state successfully exported");
    Ok(())
}

/// Writes the pins to `file`, or to standard output if that is empty. Returns their number.
fn write_file(source: Exported, file: &str) -> Result<u64, Failure> {
    let path = Path::new(file);
    let replacement =
        as_caller(|| Replacement::begin(path)).map_err(|cause| uncreatable(path, &cause))?;

    let Some(mut replacement) = replacement else {
        let create = |path: &Path| open_private(File::options().write(true).truncate(true), path);
        let n_pins = source
            .write(output(file, create)?)
            .map_err(failed(EXPORTING))?;
        as_caller(|| sync_output(path)).map_err(failed(EXPORTING))?;
        return Ok(n_pins);
    };

    // Removing the unfinished file needs the caller's rights too.
    let written = source.write(&mut replacement.file);
    let finished = as_caller(move || {
        let n_pins = written.map_err(std::io::Error::other)?;
        replacement.commit().map(|()| n_pins)
    });
    finished.map_err(failed(EXPORTING))
}

/// Keeps a copy of a file that may hold pins, before an empty or incomplete pinset replaces it. The
/// export of a damaged database replaces no such file.
fn protect_earlier_export(
    config: &Config,
    source: &mut Exported,
    run: &Run,
) -> Result<(), Failure> {
    let file = run.flags.string("file");
    let is_empty = source.is_empty().map_err(failed(EXPORTING))?;
    let doubt = source.doubt(config, is_empty).map_err(failed(EXPORTING))?;

    let is_wanted = is_forced(run) || is_empty && run.flags.bool("allow-empty");
    let may_lose_pins = (is_empty || doubt.is_some()) && !is_wanted;
    let holds_pins = || as_caller(|| Ok(may_hold_pins(Path::new(file)))).map_err(failed(EXPORTING));
    if may_lose_pins && holds_pins()? {
        if doubt == Some(DAMAGED) {
            let cause = format!("{DAMAGED}, so {file} was not replaced; choose another file");
            return Err(Failure::new(EXPORTING, cause));
        }

        let copy = as_caller(|| replacement::keep_copy(Path::new(file)))
            .map_err(failed("keeping the earlier export"))?;
        let reason = doubt.unwrap_or("the pinset is empty");
        tracing::warn!(target: "service", "{reason}, so the earlier {file} is kept as {}", copy.display());
    }

    if let Some(doubt) = doubt {
        let export = if is_empty { "empty export" } else { "export" };
        tracing::warn!(target: "service", "{doubt}, so the {export} may be incomplete");
    }
    Ok(())
}

/// Where an export takes its pins from.
enum Exported {
    Own(Box<Offline>, UnappliedPins),
    Damaged(DamagedPinset, UnappliedPins),
    /// The files of a Go peer that have not been taken over.
    Go(Box<Peekable<GoPins>>),
    /// The files of a Go peer that a database had replaced, before that was lost.
    StaleGo(Box<Peekable<GoPins>>),
}

impl Exported {
    fn open(config: &Config) -> Result<Self, Failure> {
        if let Some(pins) = takeover::pending_pins(config).map_err(failed("opening datastore"))? {
            let pins = Box::new(pins.peekable());
            if takeover::are_pending_pins_stale(config).map_err(failed("opening datastore"))? {
                return Ok(Self::StaleGo(pins));
            }
            return Ok(Self::Go(pins));
        }

        let unapplied = offline::unapplied_pins(config);
        if let Some(pins) = DamagedPinset::open(config).map_err(failed("opening datastore"))? {
            return Ok(Self::Damaged(pins, unapplied));
        }

        take_over(config)?;
        Ok(Self::Own(Box::new(open(config)?), unapplied))
    }

    /// Says why the pins may be incomplete, if they may.
    fn doubt(&self, config: &Config, is_empty: bool) -> Result<Option<&'static str>, store::Error> {
        Ok(match self {
            Self::Own(..) if database_marker::is_database_lost(config) => Some(MISSING),
            Self::Own(peer, _) if is_empty && peer.awaits_pinset()? => Some(NEVER_SYNCED),
            Self::Own(peer, _) if !is_empty && !peer.is_synced()? => Some(NEVER_SYNCED),
            Self::Own(peer, _) if peer.has_loss()? => Some(LOST),
            Self::Damaged(..) => Some(DAMAGED),
            Self::StaleGo(_) => Some(STALE),
            Self::Own(..) | Self::Go(_) => None,
        })
    }

    fn is_empty(&mut self) -> Result<bool, state::Error> {
        match self {
            Self::Own(peer, unapplied) => Ok(peer.is_empty()? && unapplied.is_empty()),
            Self::Damaged(..) => Ok(false),
            Self::Go(pins) | Self::StaleGo(pins) => Ok(pins.peek().is_none()),
        }
    }

    fn write(self, out: impl Write) -> Result<u64, state::Error> {
        match self {
            Self::Own(peer, unapplied) => peer.export_with(&unapplied, out),
            Self::Damaged(pins, unapplied) => pins.export(&unapplied, out),
            Self::Go(pins) | Self::StaleGo(pins) => state::export_pins(
                pins.map(|pin| pin.map_err(|e| state::Error::Export(e.to_string()))),
                out,
            ),
        }
    }
}

pub(super) async fn import(context: &Context, run: &Run) -> Result<(), Failure> {
    let lock = context.lock()?;
    let mut input = std::io::stdin().lock();
    let question = "The pinset (state) of this peer will be replaced. Continue?";
    let result = match is_confirmed(run, question, &mut input) {
        Ok(true) => replace(context, run, input).await,
        declined => declined.map(drop),
    };
    release_lock(lock, result)
}

fn is_confirmed(run: &Run, question: &str, input: &mut impl BufRead) -> Result<bool, Failure> {
    Ok(run.flags.bool("force") || prompt::confirm(question, input)?)
}

async fn replace(context: &Context, run: &Run, input: impl BufRead) -> Result<(), Failure> {
    let operation = "importing state";
    let (config, peer) = load(context).await?;

    let path = run
        .args
        .first()
        .filter(|path| !path.is_empty())
        .map(PathBuf::from);
    let reader: Box<dyn Read + '_> = match path {
        Some(path) => Box::new(open_import(&path)?),
        None => {
            print("reading from stdin, Ctrl-D to finish\n");
            Box::new(input)
        }
    };

    check_datastore(&config, operation)?;
    let allocations = allocations(run.flags.string("allocations")).map_err(failed(operation))?;
    let overrides = Overrides {
        replication_factor_min: run.flags.int("replication-min"),
        replication_factor_max: run.flags.int("replication-max"),
        allocations,
    };

    let n_pins = offline::import(&config, peer, reader, &overrides).map_err(failed(operation))?;
    if n_pins == 0 {
        tracing::warn!(target: "service", "the input has no pins, so the pinset is empty now");
    }

    let message = "state successfully imported.  Make sure all peers have consistent states";
    tracing::info!(target: "service", n_pins, "{message}");
    Ok(())
}

/// Parses `--allocations`. A stopped peer cannot look up names. As in Go, a list with some valid
/// IDs is accepted.
fn allocations(list: &str) -> Result<Vec<PeerId>, String> {
    let entries = list
        .split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty());
    let peers: Vec<PeerId> = entries
        .clone()
        .filter_map(|text| parse_peer_id(text).ok())
        .collect();

    for text in entries.filter(|text| parse_peer_id(text).is_err()) {
        if peers.is_empty() {
            return Err(format!(
                "{text:?} is not a peer ID; --allocations takes no names here"
            ));
        }
        tracing::warn!(
            target: "service",
            "ignoring {text:?} in --allocations, because it is not a peer ID"
        );
    }
    Ok(peers)
}

pub(super) async fn cleanup(context: &Context, run: &Run) -> Result<(), Failure> {
    let lock = context.lock()?;
    let question = "The peer state will be removed.  Existing pins may be lost. Continue?";
    let answer = is_confirmed(run, question, &mut std::io::stdin().lock());
    let result = match answer {
        Ok(true) => clean(context).await,
        declined => declined.map(drop),
    };
    release_lock(lock, result)
}

async fn clean(context: &Context) -> Result<(), Failure> {
    let operation = "cleaning state";
    let (config, _) = load(context).await?;
    check_datastore(&config, operation)?;

    offline::clean(&config).map_err(failed(operation))?;
    tracing::info!(target: "service", "data correctly cleaned up");
    Ok(())
}

/// Runs `state crdt info`, `dot`, `mark-dirty` or `mark-clean`.
pub(super) async fn crdt(context: &Context, run: &Run, command: &str) -> Result<(), Failure> {
    let (config, _) = context.load().await?;
    if config.consensus() != Some(Consensus::Crdt) {
        let cause = "crdt subcommands can only be run on peers initialized with crdt consensus";
        return Err(Failure::new("", cause));
    }

    let lock = context.lock()?;
    let result = run_crdt_command(&config, run, command);
    release_lock(lock, result)
}

fn run_crdt_command(config: &Config, run: &Run, command: &str) -> Result<(), Failure> {
    check_datastore(config, "creating datastore")?;
    take_over(config)?;

    let operation = "creating crdt node";
    match command {
        "info" => {
            let info = open(config)?.info().map_err(failed(operation))?;
            let heads: Vec<String> = info.heads.iter().map(ToString::to_string).collect();
            print(&format!(
                "Number of heads: {}. Current max-height: {}. Dirty: {}\nHeads: [{}]",
                heads.len(),
                info.max_height,
                info.is_dirty,
                heads.join(" ")
            ));
        }
        "dot" => {
            let out = output(run.flags.string("file"), |path| File::create(path))?;
            open(config)?.dot(out).map_err(failed("generating graph"))?;
        }
        "mark-dirty" => {
            open_to_write(config)?
                .mark_dirty(true)
                .map_err(failed(operation))?;
            print("Datastore marked 'dirty'\n");
        }
        _ => {
            open_to_write(config)?
                .mark_dirty(false)
                .map_err(failed(operation))?;
            print("Datastore marked 'clean'\n");
        }
    }

    Ok(())
}

/// Loads the configuration and the peer id. Fails if the configuration does not select a consensus.
async fn load(context: &Context) -> Result<(Config, PeerId), Failure> {
    let (config, identity) = context.load().await?;
    match config.consensus() {
        Some(_) => Ok((config, identity.id)),
        None => Err(Failure::new(
            "creating state manager",
            "could not determine the consensus component",
        )),
    }
}

/// Checks that a CRDT configuration selects exactly one datastore. Raft needs none.
fn check_datastore(config: &Config, operation: &str) -> Result<(), Failure> {
    if config.consensus() == Some(Consensus::Crdt) {
        config.datastore.chosen().map_err(failed(operation))?;
    }
    Ok(())
}

/// Takes over a Go peer's datastore as a start would, so that a command sees the same pinset.
fn take_over(config: &Config) -> Result<(), Failure> {
    let operation = "opening datastore";
    let Some(found) = GoDatastore::find(config).map_err(failed(operation))? else {
        return Ok(());
    };

    found
        .take_over(offline::knows_peers(config), &drop)
        .map_err(failed(operation))
}

fn open(config: &Config) -> Result<Offline, Failure> {
    Offline::open_to_read(config).map_err(failed("opening datastore"))
}

fn open_to_write(config: &Config) -> Result<Offline, Failure> {
    Offline::open_checked(config).map_err(failed("opening datastore"))
}

fn open_import(path: &Path) -> Result<File, Failure> {
    let file = as_caller(|| File::open(path))
        .map_err(|reason| Failure::new("reading import file", go_error("open", path, &reason)))?;

    if file.metadata().is_ok_and(|file| file.is_dir()) {
        return Err(Failure::new(
            "importing state",
            format!("read {}: is a directory", path.display()),
        ));
    }
    Ok(file)
}

/// Creates the output file with `create`, or returns standard output if `path` is empty.
fn output(
    path: &str,
    create: fn(&Path) -> std::io::Result<File>,
) -> Result<Box<dyn Write>, Failure> {
    if path.is_empty() {
        return Ok(Box::new(BufWriter::with_capacity(
            OUTPUT_BUFFER_BYTES,
            std::io::stdout(),
        )));
    }

    let created = as_caller(|| create(Path::new(path)));
    let file = created.map_err(|cause| uncreatable(Path::new(path), &cause))?;
    Ok(Box::new(BufWriter::with_capacity(
        OUTPUT_BUFFER_BYTES,
        file,
    )))
}

fn uncreatable(path: &Path, cause: &std::io::Error) -> Failure {
    Failure::new("creating output file", go_error("open", path, cause))
}

/// Syncs an output file to disk, because the user's next command may delete the state. Pipes and
/// devices are skipped.
fn sync_output(path: &Path) -> std::io::Result<()> {
    let Some(path) = path.canonicalize().ok().filter(|path| path.is_file()) else {
        return Ok(());
    };

    File::options().write(true).open(&path)?.sync_all()?;
    path.parent()
        .map_or(Ok(()), cluster_compat::file::sync_directory)
}
