//! Replaces damaged files at the end of a run, which has already fetched the lost blocks that the cluster still has.
//!
//! This needs only a shared lock, because every block stays in the archive, and manifests do not name packs.

use crate::Result;
use crate::catalog::Catalog;
use crate::load::{read_car, read_index};
use crate::lock::{Context, Lock};
use crate::manifest::{self, COPIES, Manifest};
use crate::storage::{Archive, CAR, DAMAGE_MARK, INDEX};
use crate::writer::{self, delete_pack};

pub(crate) async fn heal(context: &Context<'_>, lock: &Lock<'_>, catalog: &Catalog) -> Result<()> {
    let Context { archive, progress, .. } = *context;
    for (n, pack) in catalog.packs().iter().enumerate() {
        if pack.n_bytes.is_none() {
            if pack.is_marked && has_all_blocks_of(archive, catalog, &pack.name).await? {
                archive.delete(DAMAGE_MARK, &pack.name).await?;
            }
            continue;
        }
        if let Some(damage) = &pack.damage {
            let file = CAR.file(&pack.name);
            // Without an index, nobody knows which blocks the file has lost.
            if pack.has_index
                && writer::write(archive, catalog, async |writer| writer.copy_from(n, 0).await).await?.0
            {
                lock.check().await?;
                delete_pack(archive, pack).await?;
                progress.warn(&format!("replaced {file}, which {damage}"));
            } else {
                progress.warn(&format!("{file} {damage}; this run has not replaced all of them"));
            }
            continue;
        }
        if !pack.has_index
            && let (_, index, None) = read_car(archive, &pack.name, None).await?
        {
            archive.put(INDEX, &pack.name, index.encode(&pack.name)).await?;
            progress.warn(&format!("rebuilt {}", INDEX.file(&pack.name)));
        }
        if pack.is_marked {
            archive.delete(DAMAGE_MARK, &pack.name).await?;
        }
    }
    let marks = archive.list(DAMAGE_MARK, manifest::is_id).await?;
    for (id, [size, size_of_copy]) in manifest::list(archive).await? {
        if (size != size_of_copy || marks.contains_key(&id)) && heal_manifest(archive, &id).await? {
            progress.warn(&format!("both copies of the manifest of run {id} are intact again"));
        }
    }
    Ok(())
}

/// Copies an intact copy of a manifest over the other. Returns whether there is one.
async fn heal_manifest(archive: &Archive, id: &str) -> Result<bool> {
    for (from, to) in COPIES.into_iter().zip(COPIES.into_iter().rev()) {
        if let Ok(manifest) = Manifest::read_copy(archive, from, id).await? {
            archive.upload(to, id, &manifest.text).await?;
            return archive.delete(DAMAGE_MARK, id).await.map(|()| true);
        }
    }
    Ok(false)
}

/// Returns whether other packs have all the blocks of one whose CAR file is missing.
async fn has_all_blocks_of(archive: &Archive, catalog: &Catalog, name: &str) -> Result<bool> {
    for record in read_index(archive, name).await?.into_iter().flat_map(|index| index.records) {
        if catalog.readable(&record.cid)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}
