//! The `pin import` command: pins everything that a pinning service, a Kubo daemon, a file or CAR
//! files list.
//!
//! ```text
//! file | service | kubo | cars ──► Listing ──► submit (pinset, content) ──► arrival (replicas) ──► Report
//! ```
//!
//! - With `--restore`, `saved` reads whole pins, and `restore` takes the place of `submit`.
//! - The source is only read. An existing pin keeps its name, metadata, replication and expiry, so
//!   a run can be repeated.
//! - The exit code is 0 only if the whole source was read and every pin has arrived. A CID that
//!   needs no pin is listed as skipped.

mod arrival;
mod cars;
mod content;
mod field;
mod file;
mod json;
mod kubo;
mod labels;
mod lines;
mod listing;
mod pages;
mod progress;
mod remote;
mod restore;
mod saved;
mod scan;
mod service;
mod sign;
mod state;
mod submit;
#[cfg(test)]
mod tests;
mod unlisted;

use args::declare::command;
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_types::go::time::{Duration, Time};
use cluster_types::{PinOptions, parse_multiaddr};
use serde::Serialize;

use self::content::Content;
use self::listing::{Account, Entry, Listing, Missing};
use self::progress::Progress;
use self::remote::Remote;
use self::saved::SavedPins;
use super::cluster::tokens;
use super::lookup::peer_names;
use super::output::format::{Lines, Text, put_line};
use super::output::{Failure, Output};
use super::request::{Request, factors};

/// Exit code if pins did not arrive. `audit` uses the same code for missing replicas.
const INCOMPLETE: u8 = 4;

/// The environment variable with the token of the source.
const TOKEN_VARIABLE: &str = "CLUSTER_SOURCE_TOKEN";

/// The flags that describe another source or other options than `--restore` has.
const EXCLUDED_BY_RESTORE: [&str; 8] = [
    "source-token-file",
    "kubo",
    "no-mfs",
    "gateway",
    "replication",
    "replication-min",
    "replication-max",
    "allocations",
];

/// Declares the `import` subcommand of `pin`.
pub(super) fn pin_subcommands() -> Vec<Command> {
    vec![
        command(
            "import",
            "<file|URL|multiaddress>...",
            "Pin everything from a pinning service, a Kubo daemon, a list or CAR files",
            "
Pins what the source lists, waits for the content, and ends with the pins that did
not arrive. It can be repeated: existing pins keep their names and options.

A URL is the endpoint of a Pinning Service API. Its token is read from
--source-token-file or CLUSTER_SOURCE_TOKEN. A multiaddress is Kubo's RPC API,
whose MFS is imported too. A file is plain text, CSV or JSON, and every CID in it
is pinned or reported. The file - means standard input. CAR files, or directories
of them, also supply the content.

Records that an export marks as removed are skipped.
Standard error names each field that supplied or excluded pins.

With --restore, the file comes from \"backup\", \"state export\" or \"--enc json pin ls\".
Its pins get their options, claims and published versions back. Expired pins are
skipped. An existing pin fails if it expires sooner or has lower replication
factors than in the file.

The exit code is 4 if a pin did not arrive, part of the source was unreadable, or
an export shows that pages are missing.
",
            vec![
                Flag::string(
                    "source-token-file",
                    "`FILE` that holds the bearer token of the source",
                    "",
                ),
                Flag::bool("kubo", "The URL is Kubo's RPC API, not a pinning service"),
                Flag::bool("no-mfs", "Leave out Kubo's MFS"),
                Flag::string(
                    "gateway",
                    "Download the content from the HTTP gateway at `URL`, and verify it",
                    "",
                ),
                Flag::int(
                    "replication, r",
                    "Replication factor of new pins (overrides -rmax and -rmin)",
                    0,
                ),
                Flag::int(
                    "replication-min, rmin",
                    "Minimum replication factor of new pins",
                    0,
                ),
                Flag::int(
                    "replication-max, rmax",
                    "Maximum replication factor of new pins",
                    0,
                ),
                Flag::string(
                    "allocations, allocs",
                    "Comma-separated IDs or names of the preferred peers",
                    "",
                ),
                Flag::bool(
                    "restore",
                    "Keep the options and claims of a backup, a state export or pin ls",
                ),
                Flag::bool("no-wait", "Add the pins, but do not wait for their content"),
                Flag::duration(
                    "wait-timeout, wt",
                    "How long to wait for content. Default: forever",
                    Duration::ZERO,
                ),
                Flag::bool("dry-run", "List what the source has, and pin nothing"),
            ],
        )
        .taking(&[Argument::Local]),
    ]
}

/// The result of an import.
#[derive(Default, Serialize)]
struct Report {
    /// Number of distinct CIDs that the source lists.
    listed: usize,
    added: usize,
    /// Number of CIDs that were in the pinset already.
    existing: usize,
    /// Number of pins that have their replicas, or `None` if the command did not wait.
    arrived: Option<usize>,
    not_arrived: Vec<Missing>,
    /// The CIDs of the source that need no pin.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<Missing>,
}

impl Report {
    const fn on_submitted(&mut self, existed: bool) {
        if existed {
            self.existing += 1;
        } else {
            self.added += 1;
        }
    }

    fn on_refused(&mut self, entry: &Entry, error: &cluster_client::Error) {
        let reason = format!("refused: {}", error.message.trim());
        self.not_arrived.push(entry.missing(reason));
    }
}

impl Text for Report {
    fn text(&self, now: Time, out: &mut Lines) {
        let Self {
            listed,
            added,
            existing,
            ..
        } = self;
        let arrived = self
            .arrived
            .map_or("not checked".to_owned(), |n| n.to_string());
        put_line!(
            out,
            "Listed: {listed} | Added: {added} | Already in the pinset: {existing} | Arrived: \
             {arrived}"
        );

        if !self.skipped.is_empty() {
            put_line!(out, "Skipped: {}", self.skipped.len());
        }
        for skipped in &self.skipped {
            skipped.text(now, out);
        }

        if !self.not_arrived.is_empty() {
            out.line("Did not arrive:");
        }
        for missing in &self.not_arrived {
            missing.text(now, out);
        }
    }
}

/// Runs the `pin import` command.
pub(super) async fn import(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flags = request.flags;
    let defaults = new_pin_options(request)?;
    let timeout = wait_timeout(request)?;
    let has_cars = has_car_sources(request)?;
    let mut content = gateway(request, has_cars)?;

    let mut progress = Progress::new(output);
    let mut listing = Listing::default();
    let saved = read_saved(request, &mut listing, &mut progress).await?;
    if saved.is_none()
        && let Err(cause) = read(request, has_cars, &mut listing, &mut content, &mut progress).await
    {
        if listing.entries().is_empty() {
            return Err(Failure::new("reading the source", cause));
        }
        listing.reject("the rest of the source", cause);
    }

    let Account {
        entries,
        rejected: not_arrived,
        skipped,
    } = listing.into_account();
    let mut report = Report {
        listed: entries.len(),
        not_arrived,
        skipped,
        ..Report::default()
    };

    if flags.bool("dry-run") {
        drop(progress);
        for entry in &entries {
            output.show(entry)?;
        }
        for missing in report.skipped.iter().chain(&report.not_arrived) {
            output.show(missing)?;
        }
    } else {
        let client = &request.client;
        let content = content.as_ref();
        let pending = match &saved {
            Some(saved) => {
                restore::all(client, &entries, saved, &mut report, &mut progress).await?
            }
            None => {
                submit::all(
                    client,
                    &entries,
                    &defaults,
                    content,
                    &mut report,
                    &mut progress,
                )
                .await?
            }
        };

        if !flags.bool("no-wait") {
            arrival::wait(
                client,
                pending,
                timeout.to_std(),
                &mut report,
                &mut progress,
            )
            .await;
        }

        drop(progress);
        output.show(&report)?;
    }

    match report.not_arrived.len() {
        0 => Ok(()),
        n => {
            let cause = format!(
                "{n} of the entries failed; keep the source, and repeat the command to retry"
            );
            Err(Failure::Line(
                exit::Failure::new("importing pins", cause).with_code(INCOMPLETE),
            ))
        }
    }
}

fn wait_timeout(request: &Request<'_>) -> Result<Duration, Failure> {
    let timeout = request.flags.duration("wait-timeout");
    let is_contradictory = timeout > Duration::ZERO && request.flags.bool("no-wait");
    if timeout < Duration::ZERO || is_contradictory {
        return Err(Failure::new(
            "reading the arguments",
            format!("--wait-timeout {timeout} must be positive, and excludes --no-wait"),
        ));
    }
    Ok(timeout)
}

/// Returns whether the sources are CAR files. Otherwise there must be exactly one source.
fn has_car_sources(request: &Request<'_>) -> Result<bool, Failure> {
    let sources = request.args;
    let has_cars = !sources.is_empty() && sources.iter().all(|path| cars::is_source(path.as_ref()));
    if sources.len() != 1 && !has_cars {
        return Err(Failure::new(
            "reading the arguments",
            "pin import takes one source: a file, a URL or a multiaddress; only CAR files may be \
             several",
        ));
    }
    Ok(has_cars)
}

/// Returns the gateway that supplies the content, if `--gateway` names one.
fn gateway(request: &Request<'_>, has_cars: bool) -> Result<Option<Content>, Failure> {
    let url = request.flags.string("gateway");
    if url.is_empty() {
        return Ok(None);
    }
    if has_cars {
        return Err(Failure::new(
            "reading the arguments",
            "--gateway excludes CAR files",
        ));
    }

    let gateway = Remote::new(url, String::new())
        .map_err(|cause| Failure::new("reading --gateway", cause))?;
    Ok(Some(Content::Gateway(gateway)))
}

/// Returns the options that the flags give to every new pin.
fn new_pin_options(request: &Request<'_>) -> Result<PinOptions, Failure> {
    let flags = request.flags;
    let user_allocations = peer_names::ids(flags.string("allocations"))?;
    let mut options = PinOptions {
        user_allocations,
        ..PinOptions::default()
    };
    let (min, max) = factors(flags);

    options.set_factors((min, max));
    // The peer supplies a factor of 0, so only it can check such a pair.
    if min != 0 && max != 0 {
        options
            .check_factors()
            .map_err(|cause| Failure::new(&format!("using the factors {min} and {max}"), cause))?;
    }
    Ok(options)
}

/// With `--restore`, reads the file into `listing`, and returns its whole pins.
async fn read_saved(
    request: &Request<'_>,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<Option<SavedPins>, Failure> {
    let flags = request.flags;
    if !flags.bool("restore") {
        return Ok(None);
    }

    let misused = |cause: &str| Err(Failure::new("reading the arguments", cause));
    if let Some(flag) = EXCLUDED_BY_RESTORE.iter().find(|flag| flags.is_set(flag)) {
        return misused(&format!("--restore excludes --{flag}"));
    }
    let [path] = request.args else {
        return misused("--restore takes one file");
    };

    let saved = file::read_saved(path, listing, progress).await;
    saved
        .map(Some)
        .map_err(|cause| Failure::new("reading the source", cause))
}

/// Reads the source into `listing`. After an error, `listing` has what was read until then. CAR
/// files become the `content`.
async fn read(
    request: &Request<'_>,
    has_cars: bool,
    listing: &mut Listing,
    content: &mut Option<Content>,
    progress: &mut Progress<'_, '_>,
) -> Result<(), String> {
    let source = request.arg(0);
    let flags = request.flags;
    let token_file = flags.string("source-token-file");

    let (url, is_kubo) = match parse_multiaddr(&source) {
        Ok(_) if !source.starts_with("/ipfs/") => (kubo::url(&source)?, true),
        _ if source.contains("://") => (source, flags.bool("kubo")),
        _ if flags.bool("kubo") || flags.bool("no-mfs") || !token_file.is_empty() => {
            return Err(
                "--kubo, --no-mfs and --source-token-file need a URL or a multiaddress as the \
                 source"
                    .into(),
            );
        }
        _ if has_cars => {
            let (index, roots) = cars::read(request.args, listing, progress).await?;
            *content = Some(Content::Cars(index.into()));
            let added = roots.into_iter().try_for_each(|root| listing.add(root));
            return added.map_err(|full| full.to_string());
        }
        _ => return file::read(&request.args[0], listing, progress).await,
    };

    if flags.bool("no-mfs") && !is_kubo {
        return Err("--no-mfs needs Kubo as the source; add --kubo".into());
    }

    let token = match token_file {
        "" => std::env::var(TOKEN_VARIABLE)
            .unwrap_or_default()
            .trim()
            .to_owned(),
        path => tokens::read_file(path).map_err(|error| error.to_string())?,
    };
    let remote = Remote::new(&url, token)?;

    progress.start("Listed", 0);
    let listed = if is_kubo {
        kubo::read(&remote, !flags.bool("no-mfs"), listing, progress).await
    } else {
        service::read(&remote, listing, progress).await
    };
    listed.map_err(|error| error.to_string())?;

    if let Some(doubt) = remote.pinset_state().doubt() {
        let reason = format!("the source peer {doubt}; import from another peer of its cluster");
        listing.reject("the unlisted pins", reason);
    }
    Ok(())
}
