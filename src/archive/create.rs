//! `archive create`: adds a run.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::time::Duration;

use cluster_client::RestClient;
use cluster_types::{Cid, Pin, PinType};
use futures::{TryStreamExt as _, stream};
use tokio::sync::Semaphore;

use crate::catalog::{Catalog, LOST};
use crate::fetch::Fetcher;
use crate::lineage::{Lines, in_line};
use crate::load::{Purpose, doomed_packs, load};
use crate::lock::{Access, Context, Lock};
use crate::manifest::{self, COPIES, MAX_MEMORY_BYTES, Manifest, Notes, Run};
use crate::scratch::Scratch;
use crate::settings;
use crate::source::{Source, record};
use crate::storage::{Archive, CAR};
use crate::table::Table;
use crate::walk::{Walk, find_gap, is_recursive};
use crate::{Error, Progress, PruneOptions, Result, clock, heal, pack, prune, writer};

/// Maximum number of never stored pins that a run names in warnings.
const MAX_NAMED_PINS: u64 = 20;

/// Maximum number of lists of pins that one run works through.
const MAX_PASSES: u32 = 4;

/// The options of [`create`].
#[derive(Debug, Clone, Copy)]
pub struct CreateOptions {
    /// The number of concurrent requests to the peer.
    pub parallel: usize,
    /// Whether an empty pinset may follow a run with pins.
    pub allows_empty: bool,
    /// Whether to fail if the archive has no finished run.
    pub requires_existing: bool,
    /// If the storage is full, the runs that are older than this are pruned, and the run is tried
    /// once more.
    pub prune_if_full: Option<Duration>,
}

/// Archives the pins of a cluster. A pin that cannot be read is reported, and counted in the
/// result.
pub async fn create(
    context: &Context<'_>,
    client: &RestClient,
    options: CreateOptions,
) -> Result<Run> {
    create_from(context, client, options).await
}

pub(crate) async fn create_from(
    context: &Context<'_>,
    source: &impl Source,
    options: CreateOptions,
) -> Result<Run> {
    let progress = context.progress;
    match manifest::ids(context.archive).await {
        Err(Error::NoArchive(location)) if !options.requires_existing => {
            progress.warn(&format!(
                "beginning a new archive in {location}, because there is none yet"
            ));
        }
        Err(Error::Unfinished(location)) if !options.requires_existing => {
            progress.warn(&format!(
                "beginning a new archive in {location}, with the files of an unfinished run"
            ));
        }
        // A run whose disk was unmounted leaves such files below the mount point.
        Err(Error::Unfinished(location)) => return Err(Error::NoArchive(location)),
        ids => drop(ids?),
    }

    let attempt = async || {
        context
            .locked(Access::Add, async |lock| {
                run(context, lock, source, options).await
            })
            .await
    };
    let full = match attempt().await {
        Err(full)
            if options.prune_if_full.is_some()
                && full.is_full_storage(context.archive.location()) =>
        {
            full
        }
        run => return run,
    };

    progress.warn(&format!("pruning, because the storage is full: {full}"));
    let old = PruneOptions {
        keep_within: options.prune_if_full,
        peer_now: Some(clock::peer_now(source).await?),
        ..PruneOptions::default()
    };
    match prune(context, &old).await {
        Ok(pruned) => {
            for id in &pruned.removed_runs {
                progress.warn(&format!("removed run {id}"));
            }
        }
        Err(Error::Interrupted) => return Err(Error::Interrupted),
        Err(cause) => {
            progress.warn(&format!("cannot prune: {cause}"));
            return Err(full);
        }
    }

    attempt().await
}

async fn run(
    context: &Context<'_>,
    lock: &Lock<'_>,
    source: &impl Source,
    options: CreateOptions,
) -> Result<Run> {
    let mut earlier = EarlierPasses::default();
    loop {
        match pass(context, lock, source, options, earlier).await? {
            ControlFlow::Break(run) => return Ok(run),
            ControlFlow::Continue(passes) => earlier = passes,
        }

        let reason = "listing the pins again, because some were removed before they could be read";
        context.progress.warn(reason);
    }
}

/// The passes of a run that have stored blocks, but no manifest.
#[derive(Clone, Copy, Default)]
struct EarlierPasses {
    n_passes: u32,
    added_bytes: u64,
}

/// Archives one list of pins. If one of them was removed before it could be read, another pass must
/// follow. Leaving it out would not do, because the list lacks whatever has replaced it.
async fn pass(
    context: &Context<'_>,
    lock: &Lock<'_>,
    source: &impl Source,
    options: CreateOptions,
    earlier_passes: EarlierPasses,
) -> Result<ControlFlow<Run, EarlierPasses>> {
    let Context {
        archive, progress, ..
    } = *context;
    let catalog = load(context, Purpose::Add).await?;
    let lines = Lines::list(archive).await?;

    let newest = lines.runs.keys().next_back().cloned().unwrap_or_default();
    if manifest::time_of(&newest).is_some_and(|time| time > jiff::Timestamp::now()) {
        progress.warn(&format!(
            "run {newest} is dated in the future, so this run is too; check the clock"
        ));
    }
    let id = manifest::new_id(&newest);

    // In the other order, a peer that catches up in between would vouch for runs whose pins the
    // backup lacks.
    let state = source.state().await?;
    let asked_at = jiff::Timestamp::now();
    let backup = read_pinset(source).await?;
    if let Some(peer_time) = clock::peer_time(&backup.header) {
        clock::warn_of_skew(progress, asked_at, peer_time);
    }

    for warning in [&backup.header.warning, &backup.header.note] {
        if !warning.is_empty() {
            progress.warn(warning);
        }
    }

    let place = lines.place(context, &state, &backup).await?;
    if backup.n_pins == 0 && !options.allows_empty && !newest.is_empty() {
        refuse_after_pins(archive, &lines, place.parent.as_ref().unwrap_or(&newest)).await?;
    }
    if place.parent.is_none() && !newest.is_empty() {
        progress.warn(&format!(
            "this run begins the new line {}, because this peer is not known to have had all \
             pins of run {newest}; \"archive restore --run {newest}\" brings the rest",
            place.line
        ));
    }

    let earlier = lines
        .header(archive, place.parent.as_ref().unwrap_or(&newest))
        .await?;
    let earlier_settings = earlier.and_then(|header| header.settings);

    let mut never_stored: HashSet<Cid> = state.never_stored.iter().copied().collect();
    let file_names = read_file_names(source).await?;

    progress.begin("Archiving pins", backup.n_pins);
    let failures = RefCell::new(Texts::new());
    let ((), added_bytes) = writer::write(archive, &catalog, async |writer| {
        let fetcher = Fetcher {
            source,
            catalog: &catalog,
            writer,
            progress,
            requests: Semaphore::new(options.parallel),
        };
        let copier = PinCopier {
            fetcher: &fetcher,
            backup: &backup,
            failures: &failures,
            parallel: options.parallel,
        };
        copier.copy_all(&mut never_stored).await
    })
    .await?;

    let failures = failures.into_inner();
    let n_passes = earlier_passes.n_passes + 1;
    let added_bytes = earlier_passes.added_bytes + added_bytes;
    if n_passes < MAX_PASSES && is_any_removed(source, &failures).await? {
        return Ok(ControlFlow::Continue(EarlierPasses {
            n_passes,
            added_bytes,
        }));
    }

    let excusable = excusable(&catalog, &backup, &never_stored).await?;
    let findings = Findings {
        file_names,
        failures,
        never_stored: lines.never_saved(archive, excusable).await?,
    };
    let mut run = Run {
        id: in_line(&id, &place.line),
        pins: backup.n_pins,
        added_bytes,
        unconfirmed: !backup.header.warning.is_empty(),
        ..Run::default()
    };
    let pins = annotate_pins(progress, &catalog, &backup, &findings, &mut run).await?;

    heal::heal(context, lock, &catalog).await?;

    // The record comes first, so that the cluster knows its run even if this process is killed
    // after the commit.
    let recorded = record(source, progress, &run.id, false).await;
    let mut header = backup.header;
    header.recorded = recorded;
    header.includes = place.includes;
    header.settings = Some(settings::inherit_privacy(state.settings, earlier_settings));
    let text = Manifest::encode(header, run.clone(), &pins)?;
    commit(archive, lock, &catalog, &run.id, &text).await?;

    if recorded && run.is_good() {
        record(source, progress, &run.id, true).await;
    }
    Ok(ControlFlow::Break(run))
}

/// Returns whether the cluster confirms that it no longer has one of the pins that have failed.
async fn is_any_removed(source: &impl Source, failures: &Texts) -> Result<bool> {
    if failures.n_pins == 0 {
        return Ok(false);
    }

    // Without a better list, the run reports its failures.
    let current = match read_pinset(source).await {
        Ok(current) if current.header.warning.is_empty() && current.n_pins > 0 => current,
        Ok(_) | Err(Error::Cluster(_)) => return Ok(false),
        Err(cause) => return Err(cause),
    };

    let mut n_listed = 0;
    for pin in current.pins() {
        let (pin, _) = pin?;
        n_listed += u64::from(failures.get(&pin.cid)?.is_some());
        tokio::task::coop::consume_budget().await;
    }
    Ok(n_listed < failures.n_pins)
}

/// Returns the [`Notes`] of each pin that has a file name, as JSON.
async fn read_file_names(source: &impl Source) -> Result<Texts> {
    let mut file_names = Texts::new();
    let mut files = source.file_names();
    while let Some((cid, file)) = files.try_next().await? {
        let notes = Notes {
            file_name: file.name,
            other_file_names: file.other_names,
            ..Notes::default()
        };
        if !notes.file_name.is_empty() {
            file_names.insert(&cid, &cluster_types::go::json::to_string(&notes))?;
        }
    }
    Ok(file_names)
}

/// Fetches what the archive lacks of the pins of a backup.
struct PinCopier<'a, S> {
    fetcher: &'a Fetcher<'a, S>,
    backup: &'a Manifest,
    /// Receives why a pin cannot be read.
    failures: &'a RefCell<Texts>,
    parallel: usize,
}

impl<S: Source> PinCopier<'_, S> {
    /// Tries every pin. Leaves in `never_stored` the pins that the cluster still reports as such.
    async fn copy_all(&self, never_stored: &mut HashSet<Cid>) -> Result<()> {
        let source = self.fetcher.source;
        self.copy(|cid| !never_stored.contains(cid), true).await?;
        if never_stored.is_empty() {
            return Ok(());
        }

        // The only member with such content may be offline for a part of the run. So the search
        // comes right between two reports, each of which needs a response from all members.
        let mut arrived = take_arrived(source, never_stored).await?;
        self.copy(|cid| never_stored.contains(cid), false).await?;
        arrived.extend(take_arrived(source, never_stored).await?);
        self.fetcher.progress.advance(never_stored.len() as u64, 0);

        self.copy(|cid| arrived.contains(cid), true).await
    }

    /// Tries the pins that `is_wanted` selects. See [`Fetcher::fetch`] for `has_arrived`.
    async fn copy(&self, is_wanted: impl Fn(&Cid) -> bool, has_arrived: bool) -> Result<()> {
        let fetcher = self.fetcher;
        let fetch = async |pin: Pin| {
            if !is_wanted(&pin.cid) {
                tokio::task::coop::consume_budget().await;
                return Ok(());
            }

            if find_gap(fetcher.catalog, &pin).await?.is_some()
                && let Err(cause) = fetcher.fetch(&pin, has_arrived).await?
            {
                self.failures
                    .borrow_mut()
                    .insert(&pin.cid, &cause.to_string())?;
            }
            if has_arrived {
                fetcher.progress.advance(1, 0);
            }
            Ok::<_, Error>(())
        };

        // The shards of a sharded pin have its content, so its other pins need little once they are
        // archived.
        let mut sharded = Vec::new();
        let pins = self.backup.lines().filter_map(|line| {
            let pin = line
                .map_err(Error::from)
                .and_then(|line| manifest::parse::<Pin>(&line));
            match pin {
                Ok(pin) if matches!(pin.pin_type, PinType::Meta | PinType::ClusterDag) => {
                    sharded.push(Ok(pin));
                    None
                }
                pin => Some(pin),
            }
        });
        stream::iter(pins)
            .try_for_each_concurrent(self.parallel * 2, &fetch)
            .await?;

        stream::iter(sharded)
            .try_for_each_concurrent(self.parallel, &fetch)
            .await
    }
}

/// Removes and returns the pins that the cluster no longer reports as never stored. A run can take
/// hours, so the list from its beginning excuses nothing.
async fn take_arrived(
    source: &impl Source,
    never_stored: &mut HashSet<Cid>,
) -> Result<HashSet<Cid>> {
    if never_stored.is_empty() {
        return Ok(HashSet::new());
    }

    let state = source.state().await?;
    let still_reported: HashSet<Cid> = state.never_stored.into_iter().collect();
    Ok(never_stored
        .extract_if(|cid| !still_reported.contains(cid))
        .collect())
}

/// What a run has learned about its pins, from which their [`Notes`] are made.
struct Findings {
    /// See [`read_file_names`].
    file_names: Texts,
    /// Why a pin could not be fetched.
    failures: Texts,
    /// The pins whose content neither the cluster nor an earlier run has had.
    never_stored: HashSet<Cid>,
}

/// Returns the pins of `backup` with their [`Notes`], one in each line. Those that are incomplete
/// are counted in `run`.
async fn annotate_pins(
    progress: &dyn Progress,
    catalog: &Catalog,
    backup: &Manifest,
    findings: &Findings,
    run: &mut Run,
) -> Result<Scratch> {
    let mut lines = Scratch::new(MAX_MEMORY_BYTES);
    for line in backup.lines() {
        let mut line = line?;
        let pin: Pin = manifest::parse(&line)?;
        let mut notes: Notes = match findings.file_names.get(&pin.cid)? {
            Some(json) => manifest::parse(json.as_bytes())?,
            None => Notes::default(),
        };

        // Only this check decides whether a pin is complete, whatever the transfers have reported.
        if let Some(gap) = find_gap(catalog, &pin).await? {
            notes.never_stored = findings.never_stored.contains(&pin.cid);
            if notes.never_stored {
                notes.archive_error = "the cluster has never had its content".into();
                run.never_stored_pins += 1;
                if run.never_stored_pins <= MAX_NAMED_PINS {
                    progress.warn(&format!(
                        "{} {:?} is not archived, because {}",
                        pin.cid,
                        notes.label(&pin),
                        notes.archive_error
                    ));
                }
            } else {
                notes.archive_error = findings.failures.get(&pin.cid)?.unwrap_or(gap);
                progress.on_failed_pin(&pin, notes.label(&pin), &notes.archive_error);
                run.failed_pins += 1;
            }
        }

        notes.add_to(&mut line);
        line.push(b'\n');
        lines.append(&line)?;
    }
    Ok(lines)
}

/// Returns the pins that the cluster reports as never stored, and of which the archive's blocks do
/// not say otherwise. Each comes with whether it is recursive.
async fn excusable(
    catalog: &Catalog,
    backup: &Manifest,
    reported: &HashSet<Cid>,
) -> Result<HashMap<Cid, bool>> {
    let mut pins = HashMap::new();
    if reported.is_empty() {
        return Ok(pins);
    }

    for pin in backup.pins() {
        let (pin, _) = pin?;
        if reported.contains(&pin.cid)
            && find_gap(catalog, &pin).await?.is_some()
            && !has_lost_block(catalog, &pin).await?
        {
            pins.insert(pin.cid, is_recursive(&pin));
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(pins)
}

/// Returns whether the archive once had all blocks of a pin, and has lost some.
async fn has_lost_block(catalog: &Catalog, pin: &Pin) -> Result<bool> {
    let mut walk = Walk::new(catalog, pin.cid, is_recursive(pin), 0);
    let mut has_lost = false;
    while let Some((_, entry)) = walk.next().await? {
        // The archive never had all of a DAG with an unknown block.
        let Some(entry) = entry else { return Ok(false) };
        has_lost |= entry.has(LOST);
    }
    Ok(has_lost)
}

async fn read_pinset(source: &impl Source) -> Result<Manifest> {
    let mut text = Scratch::new(MAX_MEMORY_BYTES);
    let mut lines = source.pinset();
    while let Some(line) = lines.try_next().await? {
        text.append(&[line.as_bytes(), b"\n"].concat())?;
    }
    Manifest::verify(text)?.map_err(Error::bad_response)
}

/// Keeps a cluster that has lost its pinset from adding a run that looks like the latest.
async fn refuse_after_pins(archive: &Archive, lines: &Lines, id: &str) -> Result<()> {
    let header = lines.header(archive, id).await?;
    if header.is_some_and(|header| header.run.pins == 0) {
        return Ok(());
    }

    Err(Error::Invalid(format!(
        "the pinset is empty, but run {id} has pins; restore them, or use --allow-empty"
    )))
}

/// Writes the manifest, and takes it back if a prune may have run since the catalog was read.
async fn commit(
    archive: &Archive,
    lock: &Lock<'_>,
    catalog: &Catalog,
    id: &str,
    text: &Scratch,
) -> Result<()> {
    lock.check().await?;

    for kind in COPIES {
        archive.upload(kind, id, text).await?;
    }

    let checked = lock.check().await.and(check_packs(archive, catalog).await);
    if matches!(checked, Err(Error::LockLost | Error::Invalid(_))) {
        for kind in COPIES {
            archive.delete(kind, id).await?;
        }
    }
    checked
}

/// Fails if a pack that the run may rely on is gone or doomed. A prune on full storage has no lock,
/// and a stalled one may have one that could not be deleted.
async fn check_packs(archive: &Archive, catalog: &Catalog) -> Result<()> {
    let doomed = doomed_packs(archive).await?;
    let cars = archive.list(CAR, pack::is_name).await?;

    let is_gone = |name: &String| doomed.contains(name) || !cars.contains_key(name);
    for pack in catalog.packs() {
        if !pack.is_retiring() && is_gone(&pack.name) {
            return Err(Error::Invalid(format!(
                "{} was removed during this run; run the command again",
                CAR.file(&pack.name)
            )));
        }
    }
    Ok(())
}

/// A text for some pins.
struct Texts {
    places: Table<16>,
    texts: Scratch,
    n_pins: u64,
}

impl Texts {
    fn new() -> Self {
        Self {
            places: Table::new(MAX_MEMORY_BYTES),
            texts: Scratch::new(MAX_MEMORY_BYTES),
            n_pins: 0,
        }
    }

    fn insert(&mut self, cid: &Cid, text: &str) -> Result<()> {
        if !text.is_empty() {
            let at = self.texts.append(text.as_bytes())?;
            let place = (u128::from(at) << 64) | text.len() as u128;
            let is_new = self.places.insert(cid, place.to_be_bytes())?;
            self.n_pins += u64::from(is_new);
        }
        Ok(())
    }

    fn get(&self, cid: &Cid) -> Result<Option<String>> {
        let Some(place) = self.places.get(cid)?.map(u128::from_be_bytes) else {
            return Ok(None);
        };

        let mut text = vec![0; place as u64 as usize];
        self.texts.read_at((place >> 64) as u64, &mut text)?;
        Ok(Some(String::from_utf8_lossy(&text).into_owned()))
    }
}
