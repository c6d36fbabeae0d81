//! `archive prune`: removes old runs, and the blocks that only they need.
//!
//! It frees space before it writes anything, because it is needed most when the storage is full.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use crate::catalog::{ALL_NEEDED, Catalog, LOST, NEEDED, Pack};
use crate::lineage::Lines;
use crate::load::{Purpose, load};
use crate::lock::{Access, Context, Lock};
use crate::manifest::{self, COPIES, Manifest};
use crate::storage::{Archive, CAR, DAMAGE_MARK, DELETION_LIST};
use crate::walk::{Walk, is_recursive};
use crate::writer::{self, PACK_BYTES, delete_pack};
use crate::{Error, Result, clock, pack};

/// A pack is rewritten if at least one in this many of its bytes is no longer needed.
const REWRITE_RATIO: u64 = 10;

/// Number of packs that are deleted concurrently.
const MAX_DELETING: usize = 8;

/// Maximum size of the blocks that are copied before their old packs are deleted.
const MAX_REWRITTEN_BYTES: u64 = 4 * PACK_BYTES as u64;

/// The options of [`prune`]. They apply to each line. A run is kept if either rule keeps it, and
/// the last always is.
#[derive(Debug, Clone, Default)]
pub struct PruneOptions {
    /// The number of newest runs to keep.
    pub keep_last: usize,
    /// Keeps the runs that are at most this much older than the newest, so that none ages while no
    /// new ones are made.
    pub keep_within: Option<Duration>,
    /// The peer's time. If it is given, `keep_within` counts from now instead, because full storage
    /// accepts no newer run.
    pub peer_now: Option<jiff::Timestamp>,
    /// The name of a line whose runs are all removed.
    pub dropped_line: Option<String>,
    /// Whether to change nothing.
    pub is_dry_run: bool,
}

/// The result of [`prune`], or what it would be.
#[derive(Debug, Default, Serialize)]
pub struct Pruned {
    /// The IDs of the runs that stay.
    pub kept_runs: Vec<String>,
    /// The IDs of the runs that were removed.
    pub removed_runs: Vec<String>,
    /// The number of CAR files of which nothing was needed.
    pub deleted_files: u64,
    /// The number of CAR files whose needed blocks were copied to new ones.
    pub rewritten_files: u64,
    /// By how much the CAR files have shrunk.
    pub freed_bytes: u64,
}

/// Removes the runs that the options do not keep, and frees their space.
pub async fn prune(context: &Context<'_>, options: &PruneOptions) -> Result<Pruned> {
    manifest::ids(context.archive).await?;
    let access = if options.is_dry_run {
        Access::Read
    } else {
        Access::Delete
    };
    context
        .locked(access, async |lock| run(context, lock, options).await)
        .await
}

/// Returns the ages of a line's runs in milliseconds, as their sorted IDs state them.
fn ages(ids: &[&String], options: &PruneOptions) -> Vec<i64> {
    let millis = |id: &str| manifest::time_of(id).map_or(0, |time| time.as_millisecond());
    // A run that a wrong clock has dated in the future must not make all others old.
    let now = jiff::Timestamp::now().as_millisecond();
    let newest = if options.peer_now.is_some() {
        now
    } else {
        ids.last().map_or(0, |id| millis(id)).min(now)
    };

    ids.iter().map(|id| (newest - millis(id)).max(0)).collect()
}

/// Returns how many runs of a line the options remove. The oldest come first, and are removed.
fn n_removed(ages: &[i64], options: &PruneOptions) -> usize {
    let has_rule = options.keep_last > 0 || options.keep_within.is_some();
    if !has_rule && options.dropped_line.is_some() {
        return 0;
    }

    let is_old = |age: i64| {
        let age = u128::try_from(age).unwrap_or(0);
        options
            .keep_within
            .is_none_or(|span| age > span.as_millis())
    };
    let n_old = ages.iter().take_while(|age| is_old(**age)).count();
    let n_removable = ages.len().saturating_sub(options.keep_last.max(1));
    n_old.min(n_removable)
}

/// Lowers [`n_removed`] to the runs that are old even if the clock has jumped after a run.
fn n_removed_despite_jumps(
    context: &Context<'_>,
    ids: &[&String],
    options: &PruneOptions,
) -> usize {
    let ages = ages(ids, options);
    let n_old = n_removed(&clock::without_jumps(&ages), options);
    if n_old < n_removed(&ages, options) {
        context.progress.warn(&format!(
            "run {} and later ones are kept, because an unusually long pause after a run \
             may be a jump of the clock; check the clock, or prune with --keep-last alone",
            ids[n_old]
        ));
    }
    n_old
}

/// Lowers that number to the runs that are also old by the peer's clock. The IDs have only the
/// time of the machine that made the runs.
async fn n_removed_by_both_clocks(
    context: &Context<'_>,
    lines: &Lines,
    ids: &[&String],
    options: &PruneOptions,
) -> Result<usize> {
    let n_old = n_removed_despite_jumps(context, ids, options);
    let (Some(span), Some(newest), 1..) = (options.keep_within, ids.last(), n_old) else {
        return Ok(n_old);
    };
    let end = match options.peer_now {
        Some(now) => Some(now),
        None => peer_time(context.archive, lines, newest).await?,
    };

    for (n, id) in ids.iter().enumerate().take(n_old) {
        // A run with a damaged manifest has no such time, and must not stay forever.
        let Some(start) = peer_time(context.archive, lines, id).await? else {
            continue;
        };

        let age = end.unwrap_or(start).duration_since(start) + clock::MAX_SKEW;
        // A run from the future shows that the peer's clock was the wrong one.
        if Duration::try_from(age).is_ok_and(|age| age < span) {
            context.progress.warn(&format!(
                "run {id} and later ones are kept, because they are not old by the peer's clock; \
                 check the clocks, or prune with --keep-last alone"
            ));
            return Ok(n);
        }
    }
    Ok(n_old)
}

async fn peer_time(archive: &Archive, lines: &Lines, id: &str) -> Result<Option<jiff::Timestamp>> {
    let header = lines.header(archive, id).await?;
    Ok(header.and_then(|header| clock::peer_time(&header)))
}

/// Sorts the runs into those to keep and those to remove.
async fn choose(context: &Context<'_>, lines: &Lines, options: &PruneOptions) -> Result<Pruned> {
    let mut pruned = Pruned::default();
    let by_name = lines.by_name();
    if let Some(name) = options.dropped_line.as_deref()
        && (!by_name.contains_key(name) || by_name.len() == 1)
    {
        let names: Vec<&str> = by_name.into_keys().collect();
        return Err(Error::Invalid(format!(
            "the line {name:?} cannot be dropped: it must be one of several, and the archive has \
             {}",
            names.join(", ")
        )));
    }

    for (name, ids) in &by_name {
        if options.dropped_line.as_deref() == Some(*name) {
            pruned.removed_runs.extend(ids.iter().copied().cloned());
            continue;
        }

        let n_removed = n_removed_by_both_clocks(context, lines, ids, options).await?;

        // An unconfirmed run may lack pins, so it does not replace the last confirmed one.
        let mut has_confirmed = false;
        for (n, id) in ids.iter().copied().enumerate().rev() {
            let mut is_kept = n >= n_removed;
            if !has_confirmed && n_removed > 0 {
                let is_confirmed = lines
                    .header(context.archive, id)
                    .await?
                    .map(|header| !header.run.unconfirmed);
                has_confirmed = is_confirmed == Some(true);
                is_kept = is_kept || is_confirmed != Some(false);
            }

            if is_kept {
                pruned.kept_runs.push(id.clone());
            } else {
                pruned.removed_runs.push(id.clone());
            }
        }
    }

    if by_name.len() > 1 && options.dropped_line.is_none() {
        let names: Vec<&str> = by_name.into_keys().collect();
        context.progress.warn(&format!(
            "each of the lines {} keeps its own runs; --drop-line removes one that is no longer \
             needed",
            names.join(", ")
        ));
    }

    pruned.kept_runs.sort();
    pruned.removed_runs.sort();
    Ok(pruned)
}

async fn run(context: &Context<'_>, lock: &Lock<'_>, options: &PruneOptions) -> Result<Pruned> {
    let Context {
        archive, progress, ..
    } = *context;
    let lines = Lines::list(archive).await?;
    let mut pruned = choose(context, &lines, options).await?;
    let earlier_lists = archive.list(DELETION_LIST, pack::is_name).await?;
    let catalog = load(context, Purpose::Read).await?;

    let mut needed_bytes = vec![0; catalog.packs().len()];
    let mut lacks_blocks = false;
    progress.begin("Checking runs", pruned.kept_runs.len() as u64);
    for id in &pruned.kept_runs {
        lacks_blocks |= mark(archive, &catalog, id, &mut needed_bytes).await?;
        progress.advance(1, 0);
    }

    let mut doomed = Vec::new();
    let mut stays_doomed = false;
    let packs = catalog.packs();
    for (n, (pack, needed)) in packs.into_iter().zip(needed_bytes).enumerate() {
        let n_bytes = pack.n_bytes.unwrap_or_default();
        // A file that cannot be read today may still have the last copy of a block.
        if pack.is_missed || (pack.is_unreadable && lacks_blocks) {
            progress.warn(&format!(
                "{} lacks blocks that a run needs; see \"archive verify\"",
                CAR.file(&pack.name)
            ));
            stays_doomed |= pack.is_doomed;
            continue;
        }

        let unused = n_bytes.saturating_sub(needed + pack::header().len() as u64);
        let is_wasteful = unused * REWRITE_RATIO >= n_bytes;
        if needed == 0 || pack.is_retiring() || is_wasteful {
            doomed.push(Doomed { n, pack, needed });
        }
    }
    doomed.sort_by_key(|doomed| doomed.needed);

    if options.is_dry_run {
        for pack in &doomed {
            pruned.count(pack);
        }
        return Ok(pruned);
    }

    let sweeper = Sweeper {
        context,
        lock,
        lines: &lines,
        catalog: &catalog,
    };
    sweeper.check().await?;
    archive.delete_unfinished()?;
    for id in &pruned.removed_runs {
        for kind in COPIES.into_iter().chain([DAMAGE_MARK]) {
            archive.delete(kind, id).await?;
        }
    }

    stays_doomed |= !sweeper.sweep(&doomed, &mut pruned).await?;
    if !stays_doomed {
        for list in earlier_lists.keys() {
            archive.delete(DELETION_LIST, list).await?;
        }
    }
    Ok(pruned)
}

/// Flags the blocks that a run needs, and adds their sizes to those of their packs. Returns whether
/// the archive lacks one that the cluster once had.
async fn mark(
    archive: &Archive,
    catalog: &Catalog,
    id: &str,
    needed_bytes: &mut [u64],
) -> Result<bool> {
    let mut lacks_blocks = false;
    for pin in Manifest::read(archive, id).await?.pins() {
        let (pin, notes) = pin?;
        let flags = if is_recursive(&pin) {
            NEEDED | ALL_NEEDED
        } else {
            NEEDED
        };

        // A pin that was never complete must not hide a gap from a pin that shares its blocks and
        // should be.
        let mut walk = Walk::new(catalog, pin.cid, is_recursive(&pin), ALL_NEEDED);
        let mut has_gap = false;
        while let Some((cid, entry)) = walk.next().await? {
            let Some(entry) = entry else {
                if notes.archive_error.is_empty() {
                    return Err(Error::Invalid(format!(
                        "nothing was removed, because the archive lacks block {cid} of pin {} in \
                         run {id}, and what that block links to is unknown; run \"archive \
                         create\" to fetch it again, or keep fewer runs",
                        pin.cid
                    )));
                }
                has_gap = true;
                lacks_blocks = lacks_blocks || !notes.never_stored;
                continue;
            };

            if entry.has(LOST) {
                catalog.on_missed(&entry);
                lacks_blocks = true;
            } else if !entry.has(NEEDED) {
                needed_bytes[entry.pack] += u64::from(entry.len);
            }
            catalog.set_flags(&cid, &entry, if has_gap { NEEDED } else { flags })?;
        }
    }
    Ok(lacks_blocks)
}

/// A pack that is to be deleted.
struct Doomed {
    n: usize,
    pack: Pack,
    /// The size of its needed blocks.
    needed: u64,
}

impl Pruned {
    fn count(&mut self, Doomed { pack, needed, .. }: &Doomed) {
        let Some(n_bytes) = pack.n_bytes else { return };

        if *needed == 0 {
            self.deleted_files += 1;
        } else {
            self.rewritten_files += 1;
        }
        self.freed_bytes += n_bytes.saturating_sub(*needed);
    }
}

/// Deletes and rewrites packs.
struct Sweeper<'a> {
    context: &'a Context<'a>,
    lock: &'a Lock<'a>,
    /// The runs from which the needed blocks were computed.
    lines: &'a Lines,
    catalog: &'a Catalog,
}

impl Sweeper<'_> {
    /// Fails if another command is running, or has added a run whose needs are unknown.
    async fn check(&self) -> Result<()> {
        self.lock.check().await?;
        let runs = manifest::list(self.context.archive).await?;
        if runs.keys().all(|id| self.lines.runs.contains_key(id)) {
            Ok(())
        } else {
            Err(Error::LockLost)
        }
    }

    /// Deletes the unneeded packs, and then rewrites the others, a few at a time. `packs` are
    /// sorted by their needed bytes. Returns whether all of them are gone.
    async fn sweep(&self, packs: &[Doomed], pruned: &mut Pruned) -> Result<bool> {
        let Context {
            archive, progress, ..
        } = *self.context;
        if !packs.is_empty() {
            // Credentials that cannot delete would leave a deletion list, and later runs would
            // store its packs again.
            archive.delete(CAR, &pack::new_name()).await?;
        }

        let (unneeded, mut rest) = packs.split_at(packs.partition_point(|pack| pack.needed == 0));
        progress.begin("Deleting and rewriting CAR files", packs.len() as u64);
        self.delete(&unneeded.iter().collect::<Vec<_>>(), pruned)
            .await?;

        let mut is_complete = true;
        while !rest.is_empty() {
            // What has been freed is the only space that is known to exist.
            let budget = pruned.freed_bytes.min(MAX_REWRITTEN_BYTES);
            let mut n_bytes = 0;
            let fits = |pack: &&Doomed| {
                n_bytes += pack.needed;
                n_bytes <= budget
            };
            let n_fitting = rest.iter().take_while(fits).count();
            let (batch, later) = rest.split_at(n_fitting.max(1));

            let copied = match self.copy_needed(batch).await {
                Err(Error::Storage(cause)) => {
                    progress.warn(&format!(
                        "{} partly used CAR files stay until a later prune can rewrite them: \
                         {cause}",
                        rest.len()
                    ));
                    return Ok(false);
                }
                copied => copied?,
            };

            self.delete(&copied, pruned).await?;
            is_complete = is_complete && copied.len() == batch.len();
            rest = later;
        }
        Ok(is_complete)
    }

    /// Copies the needed blocks of packs to new ones, and returns the packs that can now be
    /// deleted.
    async fn copy_needed<'p>(&self, packs: &'p [Doomed]) -> Result<Vec<&'p Doomed>> {
        let copied = writer::write(self.context.archive, self.catalog, async |writer| {
            let mut copied = Vec::new();
            for doomed in packs {
                if writer.copy_from(doomed.n, NEEDED).await? {
                    copied.push(doomed);
                } else {
                    let file = CAR.file(&doomed.pack.name);
                    self.context
                        .progress
                        .warn(&format!("{file} is damaged; see \"archive verify\""));
                }
            }
            Ok(copied)
        });
        Ok(copied.await?.0)
    }

    /// Announces the deletion of packs, and then deletes them. If this process stalls after its
    /// check, a run that takes over sees the announcement, and does not rely on them. While there
    /// is no space for the announcement, the packs are deleted one by one, each right after a
    /// check.
    async fn delete(&self, mut packs: &[&Doomed], pruned: &mut Pruned) -> Result<()> {
        let Context {
            archive, progress, ..
        } = self.context;
        let list = pack::new_name();
        while !packs.is_empty() {
            let names: Vec<&str> = packs
                .iter()
                .map(|doomed| doomed.pack.name.as_str())
                .collect();
            let is_announced = match archive.put(DELETION_LIST, &list, names.join("\n")).await {
                Ok(()) => true,
                Err(Error::Storage(_)) => false,
                Err(error) => return Err(error),
            };

            self.check().await?;
            let (now, later) = packs.split_at(if is_announced { packs.len() } else { 1 });
            let delete = async |doomed: &&Doomed| {
                delete_pack(archive, &doomed.pack)
                    .await
                    .map(|()| progress.advance(1, 0))
            };
            stream::iter(now)
                .map(Ok)
                .try_for_each_concurrent(MAX_DELETING, &delete)
                .await?;
            for doomed in now {
                pruned.count(doomed);
            }

            if is_announced {
                archive.delete(DELETION_LIST, &list).await?;
            }
            packs = later;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_rule_keeps_a_run_and_the_newest_always_stays() {
        let ids: Vec<String> = [1, 5, 8, 9]
            .iter()
            .map(|day| format!("2020010{day}-120000.000-0000"))
            .collect();
        for (keep_last, days, n_kept) in [
            (0, None, 1),
            (2, None, 2),
            (9, None, 4),
            (0, Some(4), 3),
            (3, Some(1), 3),
        ] {
            let keep_within = days.map(|days: u64| Duration::from_secs(days * 86400));
            let options = PruneOptions {
                keep_last,
                keep_within,
                ..PruneOptions::default()
            };
            assert_eq!(
                n_removed(&ages(&ids.iter().collect::<Vec<_>>(), &options), &options),
                4 - n_kept,
                "{keep_last} {days:?}"
            );
        }
    }
}
