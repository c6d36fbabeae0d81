//! Builds the [`Catalog`] from the files of an archive.

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::catalog::{Catalog, Pack};
use crate::lock::Context;
use crate::pack::{self, Index, MAX_FILE_BYTES};
use crate::storage::{Archive, CAR, DAMAGE_MARK, DELETION_LIST, Found, INDEX};
use crate::{Error, Result};

/// Number of indexes that are read concurrently.
const MAX_READING: usize = 16;

/// Number of CAR files that are in memory to be hashed.
const MAX_HASHING: usize = 4;

/// What a catalog is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It leaves out the packs that a prune may still delete.
    Add,
    /// If a block has several copies, the chosen one has been hashed.
    Read,
    /// Every block has been hashed.
    Verify,
}

/// Reads all indexes. An index is trusted only if its CAR file has the right size and no damage
/// mark.
pub(crate) async fn load(context: &Context<'_>, purpose: Purpose) -> Result<Catalog> {
    let mut suspects = BTreeSet::new();
    loop {
        let catalog = load_once(context, purpose, &suspects).await?;

        let n_before = suspects.len();
        for pack in catalog.packs() {
            if pack.has_duplicates {
                suspects.insert(pack.name);
            }
        }

        // A run deletes a damaged pack once other packs have its blocks, so it must be sure of
        // those.
        let heals =
            purpose == Purpose::Add && catalog.packs().iter().any(|pack| pack.damage.is_some());
        let hashes_duplicates = purpose == Purpose::Read || heals;
        if !hashes_duplicates || suspects.len() == n_before {
            return Ok(catalog);
        }
    }
}

async fn load_once(
    context: &Context<'_>,
    purpose: Purpose,
    suspects: &BTreeSet<String>,
) -> Result<Catalog> {
    let Context {
        archive, progress, ..
    } = *context;

    // An index is written before its CAR file, so each CAR file that is listed first has its index
    // listed too.
    let cars = archive.list(CAR, pack::is_name).await?;
    let indexes = archive.list(INDEX, pack::is_name).await?;
    let marks = archive.list(DAMAGE_MARK, pack::is_name).await?;
    let doomed = doomed_packs(archive).await?;
    let mut names: BTreeSet<&String> = cars.keys().chain(indexes.keys()).collect();
    names.retain(|name| purpose != Purpose::Add || !doomed.contains(*name));

    let phase = if purpose == Purpose::Verify {
        "Reading CAR files"
    } else {
        "Reading indexes"
    };
    progress.begin(phase, names.len() as u64);

    let catalog = Catalog::new();
    let hashing = tokio::sync::Semaphore::new(MAX_HASHING);
    let read = async |name: &String| {
        let mut index = read_index(archive, name).await?;
        let mut pack = Pack {
            name: name.clone(),
            n_bytes: cars.get(name).map(|car| car.n_bytes),
            has_index: index.is_some(),
            is_marked: marks.contains_key(name),
            is_doomed: doomed.contains(name),
            ..Pack::default()
        };

        let is_trusted = purpose != Purpose::Verify
            && !pack.is_marked
            && !suspects.contains(name)
            && index.as_ref().map(|index| u64::from(index.n_bytes)) == pack.n_bytes;
        if !is_trusted && pack.n_bytes.is_some() {
            let _permit = hashing.acquire().await;
            let car = read_car(archive, &pack, index).await?;
            index = Some(car.index);
            pack.damage = car.damage;
            pack.is_unreadable = car.is_unreadable;
            progress.advance(0, pack.n_bytes.unwrap_or_default());
        }
        Ok::<_, Error>((pack, index))
    };

    // The order is fixed, so that every command chooses the same copy of a block.
    let mut packs = stream::iter(names).map(&read).buffered(MAX_READING);
    while let Some((pack, index)) = packs.try_next().await? {
        let is_missing = pack.n_bytes.is_none();
        let n = catalog.add_pack(pack);
        for mut record in index.into_iter().flat_map(|index| index.records) {
            record.is_lost |= is_missing;
            catalog.insert(n, &record)?;
        }
        progress.advance(1, 0);
    }
    drop(packs);
    Ok(catalog)
}

/// Returns `None` if the index is missing, unreadable or damaged.
pub(crate) async fn read_index(archive: &Archive, name: &str) -> Result<Option<Index>> {
    let file = archive.get(INDEX, name, MAX_FILE_BYTES).await?.present();
    Ok(file.and_then(|file| Index::decode(name, &file)))
}

/// A CAR file whose blocks have been hashed.
pub(crate) struct Car {
    pub(crate) bytes: bytes::Bytes,
    pub(crate) index: Index,
    /// What is wrong with the file.
    pub(crate) damage: Option<String>,
    pub(crate) is_unreadable: bool,
}

/// Reads as much of a CAR file as the storage can, and hashes its blocks.
pub(crate) async fn read_car(archive: &Archive, pack: &Pack, index: Option<Index>) -> Result<Car> {
    let (bytes, fault) = match archive.get(CAR, &pack.name, MAX_FILE_BYTES).await? {
        Found::Unreadable(fault) => {
            let n_bytes = pack.n_bytes.unwrap_or_default().min(MAX_FILE_BYTES);
            let salvaged = archive.salvage(CAR, &pack.name, 0..n_bytes).await?;
            (salvaged, Some(fault))
        }
        found => (found.present().unwrap_or_default(), None),
    };

    let hashed = tokio::task::spawn_blocking(move || {
        let (index, damage) = match index {
            Some(mut index) => {
                let damage = index.compare(&bytes);
                (index, damage)
            }
            None => Index::rebuild(&bytes),
        };

        let fault = fault.filter(|_| damage.is_some());
        Car {
            bytes,
            index,
            is_unreadable: fault.is_some(),
            damage: fault.or(damage),
        }
    });
    hashed.await.map_err(|_| Error::Interrupted)
}

/// Returns the packs that a prune has announced to delete.
pub(crate) async fn doomed_packs(archive: &Archive) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for list in archive.list(DELETION_LIST, pack::is_name).await?.keys() {
        let text = archive
            .get(DELETION_LIST, list, MAX_FILE_BYTES)
            .await?
            .present()
            .unwrap_or_default();
        names.extend(String::from_utf8_lossy(&text).lines().map(str::to_owned));
    }
    Ok(names)
}
