//! Replaces damaged files at the end of a run, which has already fetched the lost blocks that the
//! cluster still has.
//!
//! This needs only a shared lock, because every block stays in the archive, and manifests do not
//! name packs.

use crate::catalog::{Catalog, Pack};
use crate::load::{Car, read_car, read_index};
use crate::lock::{Context, Lock};
use crate::manifest::{self, COPIES, Manifest};
use crate::storage::{Archive, CAR, DAMAGE_MARK, INDEX};
use crate::writer::{self, delete_pack};
use crate::{Error, Result};

/// Replaces what it can. The run does not depend on it, and the credentials may not allow deleting.
pub(crate) async fn heal(context: &Context<'_>, lock: &Lock<'_>, catalog: &Catalog) -> Result<()> {
    let Context {
        archive, progress, ..
    } = *context;
    let tolerate = |healed: Result<()>| match healed {
        Err(Error::Storage(cause)) => {
            progress.warn(&format!("a damaged file stays in the archive: {cause}"));
            Ok(())
        }
        healed => healed,
    };

    for (n, pack) in catalog.packs().iter().enumerate() {
        let Some(damage) = &pack.damage else {
            tolerate(heal_index_and_mark(context, catalog, pack).await)?;
            continue;
        };

        // Without an index, nobody knows which blocks the file has lost. A failed copy ends the
        // run, because the catalog already names the new pack.
        let is_copied = pack.has_index && copy_pack(archive, catalog, n).await?;
        let file = CAR.file(&pack.name);
        if is_copied {
            lock.check().await?;
            progress.warn(&format!("replaced {file}, which {damage}"));
            tolerate(delete_pack(archive, pack).await)?;
        } else {
            progress.warn(&format!(
                "{file} {damage}; it stays, because this run has not replaced all of its blocks"
            ));
        }
    }

    let marks = archive.list(DAMAGE_MARK, manifest::is_id).await?;
    for (id, [size, size_of_copy]) in manifest::list(archive).await? {
        if size != size_of_copy || marks.contains_key(&id) {
            tolerate(heal_manifest(context, &id).await)?;
        }
    }
    Ok(())
}

/// Copies the blocks of pack `n` to new packs. Returns `false` if one has no readable copy.
async fn copy_pack(archive: &Archive, catalog: &Catalog, n: usize) -> Result<bool> {
    let (is_copied, _) = writer::write(archive, catalog, async |writer| {
        writer.copy_from(n, 0).await
    })
    .await?;
    Ok(is_copied)
}

/// Completes a pack whose CAR file is intact or missing.
async fn heal_index_and_mark(context: &Context<'_>, catalog: &Catalog, pack: &Pack) -> Result<()> {
    let Context {
        archive, progress, ..
    } = *context;

    if pack.n_bytes.is_some()
        && !pack.has_index
        && let Car {
            index,
            damage: None,
            ..
        } = read_car(archive, pack, None).await?
    {
        archive
            .put(INDEX, &pack.name, index.encode(&pack.name))
            .await?;
        progress.warn(&format!("rebuilt {}", INDEX.file(&pack.name)));
    }

    if pack.is_marked
        && (pack.n_bytes.is_some() || has_all_blocks_of(archive, catalog, &pack.name).await?)
    {
        archive.delete(DAMAGE_MARK, &pack.name).await?;
    }
    Ok(())
}

/// Copies an intact copy of a manifest over the other, if there is one.
async fn heal_manifest(context: &Context<'_>, id: &str) -> Result<()> {
    let archive = context.archive;
    for (from, to) in COPIES.into_iter().zip(COPIES.into_iter().rev()) {
        if let Ok(manifest) = Manifest::read_copy(archive, from, id).await? {
            archive.upload(to, id, &manifest.text).await?;
            context.progress.warn(&format!(
                "both copies of the manifest of run {id} are intact again"
            ));
            return archive.delete(DAMAGE_MARK, id).await;
        }
    }
    Ok(())
}

/// Returns whether other packs have all the blocks of one whose CAR file is missing.
async fn has_all_blocks_of(archive: &Archive, catalog: &Catalog, name: &str) -> Result<bool> {
    let Some(index) = read_index(archive, name).await? else {
        return Ok(true);
    };

    for record in index.records {
        if catalog.readable(&record.cid)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}
