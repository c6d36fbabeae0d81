//! Published names: `publish`, `names ls`, `names rollback` and `names rm`.

mod address;
mod check;
mod follow;

use std::sync::Arc;
use std::time::Duration;

use args::declare::{command, group};
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_types::byte_text::printable;
use cluster_types::go::path::from_uri;
use cluster_types::go::query::Query;
use cluster_types::go::size;
use cluster_types::go::time::{self, Time};
use cluster_types::{AddParams, NameVersion, PublishedName, VersionState};
use tokio::time::{Instant, sleep};

use super::add::{parameters, progress_bar, sources};
use super::tally::Tally;
use crate::answer::{Cell, Rows};
use crate::folders::path::Place;
use crate::folders::trash;
use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

/// The flags of `add` that describe how files are imported.
const IMPORT_FLAGS: [&str; 11] = [
    "wrap-with-directory",
    "format",
    "layout",
    "hidden",
    "chunker",
    "raw-leaves",
    "cid-version",
    "hash",
    "exclude",
    "preserve-mode",
    "preserve-mtime",
];

/// The other flags of `add` that `publish` has too.
const PIN_FLAGS: [&str; 6] = [
    "quieter",
    "replication",
    "replication-min",
    "replication-max",
    "allocations",
    "metadata",
];

/// The pause between two requests for a pending version grows to this limit.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a version may be missing from its name, because the peer that responds lags behind.
const MAX_LAG: Duration = Duration::from_secs(10);

fn wait_flags() -> Vec<Flag> {
    vec![
        Flag::bool("no-wait", "Do not wait until the name has switched"),
        Flag::duration(
            "wait-timeout, wt",
            "How long to wait for the switch. 0 means forever",
            time::Duration::from_mins(10),
        ),
    ]
}

/// Declares the `publish` command, which shares some flags with `add`.
pub(crate) fn publish_command(add: Command) -> Command {
    let mut flags = vec![
        Flag::int(
            "keep",
            "Versions to keep, including the current one. Default: as before, or 5",
            0,
        ),
        Flag::string(
            "cid",
            "Publish content that the cluster has or can fetch, in place of a path",
            "",
        ),
        Flag::bool(
            "force",
            "Publish even if the build is empty or its _redirects is unusable",
        ),
    ];

    flags.extend(wait_flags());
    let is_shared =
        |flag: &Flag| IMPORT_FLAGS.contains(&flag.name()) || PIN_FLAGS.contains(&flag.name());
    flags.extend(add.flags.into_iter().filter(is_shared));

    command(
        "publish",
        "<name> <path>...",
        "Upload a new version of a name, and switch to it",
        "
Uploads a file or directory as \"add -r\" does. The name switches to the new version
when that has its minimum of replicas, even if this command has ended by then.
Versions beyond --keep are released afterwards. Exit code 62 means that the wait
timed out.

A path that is a symbolic link is followed. /ipfs/CID and ipfs://CID stand for
--cid, and /ipns/NAME for its present content. An empty build is refused, and so
is a _redirects file that the gateway cannot use. Hidden files need --hidden,
except for .well-known.

To follow somebody else's name, and get each new version, run on a member:
ipfs-cluster-service config set ipfs_connector.names.follow.NAME /ipns/SOURCE
",
        flags,
    )
    .taking(&[Argument::Published, Argument::Locals])
}

/// Declares the `names` command and its subcommands.
pub(crate) fn names_command() -> Command {
    let ls = command(
        "ls",
        "[name]",
        "List the names, or the versions of one",
        "
The state of a version is current, pending (it waits for replicas), previous,
superseded (a later request took effect first) or releasing (beyond --keep).
",
        vec![],
    )
    .taking(&[Argument::Published, Argument::Text]);

    let rollback = command(
        "rollback",
        "<name> [version]",
        "Switch a name back to an earlier version",
        "
A version is a number, an ID or a CID. By default the name returns to the version
that was current before, and each further rollback goes one version further back.
",
        wait_flags(),
    )
    .taking(&[Argument::Published, Argument::Text]);

    let rm = command(
        "rm",
        "<name> [version]",
        "Remove a name with all its versions, or one version",
        "
A whole folder or site stays in the trash for 30 days, and \"trash restore NAME\" brings
it back. One version is unpinned, unless another name or party needs its content.
",
        vec![],
    )
    .taking(&[Argument::Published, Argument::Text]);

    group(
        "names",
        "List, roll back and remove published names",
        vec![ls, rollback, rm],
    )
}

/// Runs the `publish` command.
pub(crate) async fn publish(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flags = request.flags;
    let paths = request.args.get(1..).unwrap_or_default();
    if request.args.is_empty() || paths.is_empty() != flags.is_set("cid") {
        return Err(Failure::new(
            "",
            "usage: publish NAME PATH, or publish NAME --cid CID",
        ));
    }

    let name = name(request)?;

    let upload = Request {
        client: request.client.clone(),
        flags,
        args: paths,
    };
    let (mut params, mut query) = parameters(&upload)?;
    params.recursive = true;
    if flags.is_set("keep") {
        query.set("keep", flags.int("keep").to_string());
    }

    let given_cid = match paths {
        [] => Some(flags.string("cid")),
        [path] => path
            .to_str()
            .filter(|text| without_scheme(text).is_some() || ipns_path(text).is_some()),
        _ => None,
    };
    let (version, summary) = match given_cid {
        Some(text) => publish_cid(request, output, &name, query, text).await?,
        None => publish_files(&upload, output, &name, &query, &params).await?,
    };

    let version = wait_for_switch(request, output, version).await?;
    if flags.bool("quieter") {
        return output.show(&OnlyCid(version));
    }
    output.show(&version)?;
    if let Some(summary) = summary {
        output.inform(&summary);
    }

    // The version is published, so a failure here must not fail the command.
    match address::of(&request.client, &name).await {
        Ok(addresses) if addresses.is_empty() => {}
        Ok(addresses) => output.inform(&format!("Address: {}", addresses.join(" and "))),
        Err(cause) => output.note(&format!("The address of {name} is unknown: {cause}")),
    }
    Ok(())
}

/// Returns what follows `/ipfs/` or `ipfs://`, unless the text names a local file, as on a mounted
/// `/ipfs`.
fn without_scheme(text: &str) -> Option<&str> {
    let rest = text
        .strip_prefix("/ipfs/")
        .or_else(|| text.strip_prefix("ipfs://"))?;
    std::fs::symlink_metadata(text)
        .is_err()
        .then(|| rest.trim_end_matches('/'))
}

/// Returns `/ipns/NAME` for that text or `ipns://NAME`, unless it names a local file.
fn ipns_path(text: &str) -> Option<String> {
    let path = from_uri(text);
    let is_remote = path.starts_with("/ipns/") && std::fs::symlink_metadata(text).is_err();
    is_remote.then(|| path.into_owned())
}

/// Creates a version of content that needs no upload. Returns it with a sentence about its size, if
/// that is known.
async fn publish_cid(
    request: &Request<'_>,
    output: &mut Output<'_>,
    name: &str,
    mut query: Query,
    text: &str,
) -> Result<(NameVersion, Option<String>), Failure> {
    if let Some(flag) = IMPORT_FLAGS
        .into_iter()
        .find(|flag| request.flags.is_set(flag))
    {
        return Err(Failure::new(
            "",
            format!("--{flag} applies to an upload, not to --cid"),
        ));
    }

    if let Some(path) = ipns_path(text) {
        query.set("cid", &path);
        let version = request.client.publish_version(name, &query, None).await?;
        return Ok((version, Some(follow::advice(name, &path))));
    }

    let root = without_scheme(text).unwrap_or(text);
    if root.contains('/') {
        return Err(Failure::new(
            "",
            format!("{text:?} has a path; give the CID of that file or directory"),
        ));
    }
    let root = cid(root)?;

    let checked = check::stored(&request.client, root).await;
    if let Ok((_, fault)) = &checked {
        refuse_unless_forced(request, output, fault.as_deref())?;
    }

    query.set("cid", root.to_string());
    let version = request.client.publish_version(name, &query, None).await?;
    if let Err(cause) = &checked {
        output.note(&format!("The content of {root} was not checked: {cause}"));
    }

    let summary = checked
        .ok()
        .map(|(n_bytes, _)| format!("Published {}.", size::bytes(n_bytes)));
    Ok((version, summary))
}

/// Uploads the arguments as a version. Returns it with a sentence about its files.
async fn publish_files(
    request: &Request<'_>,
    output: &mut Output<'_>,
    name: &str,
    query: &Query,
    params: &AddParams,
) -> Result<(NameVersion, Option<String>), Failure> {
    if let [_, second, ..] = request.args
        && request.flags.string("format") == "car"
    {
        let refusal = format!(
            "a version has one CAR file, so {second:?} would be left out; upload all with \"add \
             --format car\", and publish the root with --cid"
        );
        return Err(Failure::new("", refusal));
    }

    let mut files = sources(request, params).await?;
    files.include_well_known();
    files
        .check_names()
        .map_err(|error| Failure::new("", error))?;
    files
        .follow_links()
        // A link has become a directory, which other patterns match.
        .and_then(|()| files.exclude(request.flags.list("exclude")))
        .map_err(|error| Failure::new("", error))?;

    refuse_unless_forced(
        request,
        output,
        check::upload(&files, params.wrap_with_directory).as_deref(),
    )?;

    let tally = Arc::clone(&files.tally);
    let shows_progress = output.wants_progress() && !request.flags.bool("quieter");
    let bar = shows_progress.then(|| progress_bar(files.local_bytes()));
    if let Some(bar) = &bar {
        output.show_progress(bar);
        files = files.with_progress(bar.clone());
    }

    let version = request
        .client
        .publish_version(name, query, Some(Box::new(files)))
        .await;
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let version = version?;

    let tally = std::mem::take(&mut *tally.lock());
    note_unpublished(request, name, &tally, output).await;

    let size = size::bytes(tally.n_bytes);
    let summary = if request.flags.string("format") == "car" {
        format!("Published a CAR file of {size}, unchecked.")
    } else if tally.n_files == 1 {
        format!("Published 1 file, {size}.")
    } else {
        format!("Published {} files, {size}.", tally.n_files)
    };
    Ok((version, Some(summary)))
}

/// Says which files were skipped, and for a site that the gateway will not serve symbolic links.
async fn note_unpublished(
    request: &Request<'_>,
    name: &str,
    tally: &Tally,
    output: &mut Output<'_>,
) {
    for note in tally.notes() {
        output.note(&note);
    }

    let is_site = async || {
        let addresses = address::of(&request.client, name).await;
        !addresses.is_ok_and(|addresses| addresses.is_empty())
    };
    if tally.n_links > 0 && is_site().await {
        output.note(&format!(
            "Warning: the gateway does not follow symbolic links, and the build has {}. `cp -rL` \
             makes a copy without them.",
            tally.n_links
        ));
    }
}

fn refuse_unless_forced(
    request: &Request<'_>,
    output: &mut Output<'_>,
    fault: Option<&str>,
) -> Result<(), Failure> {
    let Some(fault) = fault else { return Ok(()) };
    if !request.flags.bool("force") {
        return Err(Failure::new(
            "",
            format!("{fault}. Nothing was published; --force publishes it anyway"),
        ));
    }

    output.note(&format!("Warning: {fault}."));
    Ok(())
}

/// Runs the `names ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    match request.args {
        [] => {
            let names = request.client.published_names().await?;
            output.list(Some(&names))?;
            follow::note_beside_table(&names, output);
            Ok(())
        }
        [_] => {
            let published = request.client.published_name(&name(request)?).await?;
            output.list(Some(&published.versions))?;
            match &published.follows {
                Some(status) => output.print_summary(&follow::line(status, Time::now())),
                None => Ok(()),
            }
        }
        _ => Err(Failure::new("", "usage: names ls [NAME]")),
    }
}

/// Runs the `names rollback` command.
pub(crate) async fn rollback(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let (name, version) = name_and_version(request, "rollback")?;
    let version = request
        .client
        .rollback_name(&name, version.as_deref())
        .await?;
    let version = wait_for_switch(request, output, version).await?;
    output.show(&version)
}

/// Runs the `names rm` command.
pub(crate) async fn rm(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let (name, version) = name_and_version(request, "rm")?;
    let mut removed = request
        .client
        .remove_name(&name, version.as_deref())
        .await?;
    for version in &mut removed {
        version.state = VersionState::Releasing;
    }
    output.list(Some(&removed))?;

    if version.is_none() {
        trash::advise_on_folder(&name, output);
    }
    Ok(())
}

/// Returns the first argument, which is the name of a folder or a site. The peer checks it.
fn name(request: &Request<'_>) -> Result<String, Failure> {
    let argument = request.args.first().cloned().unwrap_or_default();
    match Place::parse(&argument) {
        Ok(place) if place.is_folder() && !argument.as_encoded_bytes().starts_with(b"/") => {
            Ok(place.folder().to_owned())
        }
        _ => {
            let cause = format!("{argument:?} is not a valid name; give one without a path");
            Err(Failure::new("", cause))
        }
    }
}

fn name_and_version(
    request: &Request<'_>,
    verb: &str,
) -> Result<(String, Option<String>), Failure> {
    match request.args.len() {
        n @ 1..=2 => Ok((name(request)?, (n == 2).then(|| request.arg(1)))),
        _ => Err(Failure::new(
            "",
            format!("usage: names {verb} NAME [VERSION]"),
        )),
    }
}

/// Waits until a version that was just published or rolled back to is no longer pending, and
/// returns its new state.
async fn wait_for_switch(
    request: &Request<'_>,
    output: &mut Output<'_>,
    wanted: NameVersion,
) -> Result<NameVersion, Failure> {
    if request.flags.bool("no-wait") {
        return Ok(wanted);
    }

    let name = &wanted.name;
    let number = wanted.version;
    let limit = request.flags.duration("wait-timeout");
    let start = Instant::now();
    let mut seen_at = Instant::now();
    loop {
        let versions = match request.client.published_name(name).await {
            Ok(found) => found.versions,
            Err(error) if error.code == 404 => Vec::new(),
            Err(error) => {
                output.note(&format!(
                    "Version {number} of {name} is stored. The cluster switches \
                    to it when it has its replicas."
                ));
                return Err(error.into());
            }
        };

        let found = versions
            .into_iter()
            .find(|version| version.is_same(&wanted));
        match found {
            Some(version)
                if version.state != VersionState::Pending && version.stamp >= wanted.stamp =>
            {
                if version.state != VersionState::Current {
                    output.note(&format!(
                        "A later publish or rollback of {name} has replaced version {number}."
                    ));
                }
                return Ok(version);
            }
            Some(_) => seen_at = Instant::now(),
            None if seen_at.elapsed() < MAX_LAG => {}
            None => {
                return Err(Failure::new(
                    "",
                    format!("version {number} of {name} has been removed"),
                ));
            }
        }

        if limit.0 > 0 && start.elapsed() >= limit.to_std() {
            let cause = format!(
                "version {number} of {name} lacks its minimum of replicas after {limit}; the \
                 name switches when it has them, and `why {}` explains the delay",
                wanted.cid
            );
            return Err(Failure::Line(
                exit::Failure::new("waiting for the switch", cause).with_code(62),
            ));
        }

        sleep((start.elapsed() / 4).clamp(Duration::from_millis(25), MAX_POLL_INTERVAL)).await;
    }
}

/// A version whose text output is only its CID.
#[derive(serde::Serialize)]
#[serde(transparent)]
struct OnlyCid(NameVersion);

impl Text for OnlyCid {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(self.0.cid);
    }
}

impl Text for NameVersion {
    fn text(&self, _: Time, out: &mut Lines) {
        let Self {
            name,
            version,
            cid,
            state,
            published_at,
            id,
            ..
        } = self;
        let name = printable(name);
        put_line!(
            out,
            "{name} | Version {version} | {} | {cid} | {published_at} | ID: {id}",
            state.as_str()
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = vec![
            Cell::text(printable(&self.name)),
            Cell::number(self.version),
            Cell::text(self.state.as_str()),
            Cell::Cid(self.cid),
            Cell::local_time(self.published_at),
            Cell::text(&self.id),
        ];
        Some(Rows::one(
            &["name", "version", "state", "cid", "published", "id"],
            cells,
        ))
    }
}

impl Text for PublishedName {
    fn text(&self, now: Time, out: &mut Lines) {
        let Self {
            name,
            keep,
            versions,
            ..
        } = self;
        let name = printable(name);
        let current = self
            .current
            .as_ref()
            .map(|current| format!("Version {} | {}", current.version, current.cid));
        let current = current.as_deref().unwrap_or("No current version");

        put_line!(
            out,
            "{name} | {current} | Versions: {} | Keep: {keep}",
            versions.len()
        );

        if let Some(status) = &self.follows {
            out.line(follow::line(status, now));
        }

        let Some(ipns) = &self.ipns else { return };
        let state = match ipns.cid {
            _ if !ipns.error.is_empty() => format!("ERROR: {}", ipns.error),
            Some(cid) => cid.to_string(),
            None => "Not published yet".to_owned(),
        };
        let path = if ipns.name.is_empty() {
            "-".to_owned()
        } else {
            format!("/ipns/{}", ipns.name)
        };
        put_line!(out, "  > IPNS: {path} | Key: {} | {state}", ipns.key);
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let (version, cid) = match &self.current {
            Some(current) => (Cell::number(current.version), Cell::Cid(current.cid)),
            None => (Cell::Empty, Cell::Empty),
        };
        let cells = vec![
            Cell::text(printable(&self.name)),
            version,
            cid,
            Cell::number(self.versions.len()),
            Cell::number(self.keep),
        ];

        Some(Rows::one(
            &["name", "current", "cid", "versions", "keep"],
            cells,
        ))
    }
}
