//! `archive prune`: removes old runs, and the blocks that only they need.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use crate::catalog::{ALL_NEEDED, Catalog, LOST, NEEDED, Pack};
use crate::load::{Purpose, load};
use crate::lock::{Access, Context, Lock};
use crate::manifest::{self, COPIES, Manifest};
use crate::storage::{Archive, CAR, DAMAGE_MARK, DELETION_LIST};
use crate::walk::{Walk, is_recursive};
use crate::writer::{self, delete_pack};
use crate::{Error, Result, pack};

/// A pack is rewritten if at least one in this many of its bytes is no longer needed.
const REWRITE_RATIO: u64 = 10;

/// Number of packs that are deleted concurrently.
const MAX_DELETING: usize = 8;

/// The options of [`prune`]. A run is kept if either rule keeps it, and the newest always is.
#[derive(Debug, Clone, Copy, Default)]
pub struct PruneOptions {
    /// The number of newest runs to keep.
    pub keep_last: usize,
    /// Keeps the runs that are at most this much older than the newest, so that none ages while no new ones are made.
    pub keep_within: Option<Duration>,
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
pub async fn prune(context: &Context<'_>, options: PruneOptions) -> Result<Pruned> {
    manifest::ids(context.archive).await?;
    let access = if options.is_dry_run { Access::Read } else { Access::Delete };
    context.locked(access, async |lock| run(context, lock, options).await).await
}

/// Splits IDs, oldest first, into those to keep and those to remove.
fn choose(ids: Vec<String>, options: PruneOptions) -> (Vec<String>, Vec<String>) {
    let millis = |id: &String| manifest::time_of(id).map_or(0, |time| time.as_millisecond());
    // A run that a wrong clock has dated in the future must not make all others old.
    let newest = ids.last().map_or(0, millis).min(jiff::Timestamp::now().as_millisecond());
    let is_old = |id: &&String| {
        let age = u128::try_from(newest - millis(id)).unwrap_or(0);
        options.keep_within.is_none_or(|span| age > span.as_millis())
    };
    let n_removed =
        ids.iter().take_while(is_old).count().min(ids.len().saturating_sub(options.keep_last.max(1)));
    (ids[n_removed..].to_vec(), ids[..n_removed].to_vec())
}

async fn run(context: &Context<'_>, lock: &Lock<'_>, options: PruneOptions) -> Result<Pruned> {
    let Context { archive, progress, .. } = *context;
    let (kept_runs, removed_runs) = choose(manifest::ids(archive).await?, options);
    let earlier_lists = archive.list(DELETION_LIST, pack::is_name).await?;
    let catalog = load(context, Purpose::Read).await?;
    let mut needed_bytes = vec![0; catalog.packs().len()];
    progress.begin("Checking runs", kept_runs.len() as u64);
    for id in &kept_runs {
        mark(archive, &catalog, id, &mut needed_bytes).await?;
        progress.advance(1, 0);
    }

    let mut pruned = Pruned { kept_runs, removed_runs, ..Pruned::default() };
    let (mut doomed, mut stays_doomed) = (Vec::new(), false);
    for (n, (pack, needed)) in catalog.packs().into_iter().zip(needed_bytes).enumerate() {
        let n_bytes = pack.n_bytes.unwrap_or_default();
        if pack.is_missed {
            progress.warn(&format!(
                "{} lacks blocks that a run needs; see \"archive verify\"",
                CAR.file(&pack.name)
            ));
            stays_doomed |= pack.is_doomed;
            continue;
        }
        let unused = n_bytes.saturating_sub(needed + pack::header().len() as u64);
        if needed == 0 || pack.is_retiring() || unused * REWRITE_RATIO >= n_bytes {
            doomed.push((n, pack, needed));
        }
    }
    if !options.is_dry_run {
        lock.check().await?;
        for id in &pruned.removed_runs {
            for kind in COPIES.into_iter().chain([DAMAGE_MARK]) {
                archive.delete(kind, id).await?;
            }
        }
        let n_packs = doomed.len();
        doomed = copy_needed(context, &catalog, doomed).await?;
        stays_doomed |= doomed.len() < n_packs;
        delete(context, lock, &doomed).await?;
        for list in earlier_lists.keys().filter(|_| !stays_doomed) {
            archive.delete(DELETION_LIST, list).await?;
        }
        lock.check().await?;
        archive.delete_unfinished()?;
    }
    for (_, pack, needed) in &doomed {
        let Some(n_bytes) = pack.n_bytes else { continue };
        *(if *needed == 0 { &mut pruned.deleted_files } else { &mut pruned.rewritten_files }) += 1;
        pruned.freed_bytes += n_bytes.saturating_sub(*needed);
    }
    Ok(pruned)
}

/// Flags the blocks that a run needs, and adds their sizes to those of their packs.
async fn mark(archive: &Archive, catalog: &Catalog, id: &str, needed_bytes: &mut [u64]) -> Result<()> {
    for pin in Manifest::read(archive, id).await?.pins() {
        let (pin, notes) = pin?;
        let flags = if is_recursive(&pin) { NEEDED | ALL_NEEDED } else { NEEDED };
        // A pin that was never complete must not hide a gap from a pin that shares its blocks and should be.
        let (mut walk, mut has_gap) = (Walk::new(catalog, pin.cid, is_recursive(&pin), ALL_NEEDED), false);
        while let Some((cid, entry)) = walk.next().await? {
            let Some(entry) = entry else {
                if notes.archive_error.is_empty() {
                    return Err(Error::Invalid(format!(
                        "nothing was removed, because the archive lacks block {cid} of pin {} in run {id}, and what \
                         that block links to is unknown; run \"archive create\" to fetch it again, or keep fewer runs",
                        pin.cid
                    )));
                }
                has_gap = true;
                continue;
            };
            if entry.has(LOST) {
                catalog.on_missed(&entry);
            } else if !entry.has(NEEDED) {
                needed_bytes[entry.pack] += u64::from(entry.len);
            }
            catalog.set_flags(&cid, &entry, if has_gap { NEEDED } else { flags })?;
        }
    }
    Ok(())
}

/// A pack with its number and the size of its needed blocks.
type Doomed = (usize, Pack, u64);

/// Copies the needed blocks of packs to new ones, and returns the packs that can now be deleted.
async fn copy_needed(context: &Context<'_>, catalog: &Catalog, packs: Vec<Doomed>) -> Result<Vec<Doomed>> {
    context.progress.begin("Rewriting CAR files", packs.len() as u64);
    let copied = writer::write(context.archive, catalog, async |writer| {
        let mut copied = Vec::new();
        for (n, pack, needed) in packs {
            if needed == 0 || writer.copy_from(n, NEEDED).await? {
                copied.push((n, pack, needed));
            } else {
                context
                    .progress
                    .warn(&format!("{} is damaged; see \"archive verify\"", CAR.file(&pack.name)));
            }
            context.progress.advance(1, needed);
        }
        Ok(copied)
    });
    Ok(copied.await?.0)
}

/// Announces the deletion of packs, and then deletes them. If this process stalls after the check of its lock, a run
/// that takes over sees the announcement, and does not rely on them.
async fn delete(context: &Context<'_>, lock: &Lock<'_>, packs: &[Doomed]) -> Result<()> {
    if packs.is_empty() {
        return Ok(());
    }
    let (archive, list) = (context.archive, pack::new_name());
    let names: Vec<&str> = packs.iter().map(|(_, pack, _)| pack.name.as_str()).collect();
    archive.put(DELETION_LIST, &list, names.join("\n")).await?;
    lock.check().await?;
    context.progress.begin("Deleting CAR files", packs.len() as u64);
    let deleting =
        stream::iter(packs).map(Ok).try_for_each_concurrent(MAX_DELETING, |(_, pack, _)| async move {
            delete_pack(archive, pack).await.map(|()| context.progress.advance(1, 0))
        });
    deleting.await?;
    archive.delete(DELETION_LIST, &list).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_rule_keeps_a_run_and_the_newest_always_stays() {
        let ids: Vec<String> =
            [1, 5, 8, 9].iter().map(|day| format!("2020010{day}-120000.000-0000")).collect();
        for (keep_last, days, n_kept) in
            [(0, None, 1), (2, None, 2), (9, None, 4), (0, Some(4), 3), (3, Some(1), 3)]
        {
            let keep_within = days.map(|days: u64| Duration::from_secs(days * 86400));
            let (kept, removed) =
                choose(ids.clone(), PruneOptions { keep_last, keep_within, is_dry_run: false });
            assert_eq!((&removed[..], &kept[..]), ids.split_at(4 - n_kept), "{keep_last} {days:?}");
        }
    }
}
