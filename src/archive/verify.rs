//! `archive verify`: hashes every block, and checks that every run has all blocks of its pins.

use serde::Serialize;

use crate::load::{Purpose, load};
use crate::lock::{Access, Context};
use crate::manifest::{self, COPIES, Manifest};
use crate::storage::{Archive, CAR, DAMAGE_MARK, Found, INDEX};
use crate::walk::find_gap;
use crate::{Error, Result};

/// The result of [`verify`].
#[derive(Debug, Default, Serialize)]
pub struct Verified {
    /// The number of runs.
    pub runs: u64,
    /// The number of CAR files.
    pub car_files: u64,
    /// The size of the CAR files.
    pub bytes: u64,
    /// The number of files that are damaged or missing.
    pub damaged_files: u64,
    /// The number of pins that have lost blocks, counted in each run that has them.
    pub damaged_pins: u64,
}

/// Reads the whole archive. Damaged files get a mark, so that the next run does not rely on them.
pub async fn verify(context: &Context<'_>) -> Result<Verified> {
    manifest::ids(context.archive).await?;
    context
        .locked(Access::Read, async |_| run(context).await)
        .await
}

async fn run(context: &Context<'_>) -> Result<Verified> {
    let Context {
        archive, progress, ..
    } = *context;

    // A run that ends later may need packs that the catalog lacks.
    let ids = manifest::ids(archive).await?;
    let catalog = load(context, Purpose::Verify).await?;
    let mut verified = Verified {
        runs: ids.len() as u64,
        ..Verified::default()
    };
    let mut marks = Vec::new();

    progress.begin("Checking runs", verified.runs);
    for id in ids {
        let mut intact = None;
        for kind in COPIES {
            match Manifest::read_copy(archive, kind, &id).await? {
                Ok(manifest) => intact = Some(manifest),
                Err(fault) => {
                    progress.on_damaged_file(&kind.file(&id), &fault);
                    verified.damaged_files += 1;
                    marks.push(id.clone());
                }
            }
        }

        let mut n_never_archived = 0;
        for pin in intact.iter().flat_map(Manifest::pins) {
            let (pin, notes) = pin?;
            if !notes.archive_error.is_empty() {
                n_never_archived += u64::from(!notes.never_stored);
            } else if let Some(gap) = find_gap(&catalog, &pin).await? {
                progress.on_failed_pin(&pin, notes.label(&pin), &format!("in run {id}, {gap}"));
                verified.damaged_pins += 1;
            }
        }
        if n_never_archived > 0 {
            progress.warn(&format!(
                "run {id} could not read {n_never_archived} of its pins when it was made"
            ));
        }

        progress.advance(1, 0);
    }

    let mut intact_pack = None;
    for pack in catalog.packs() {
        if pack.damage.is_none() && pack.n_bytes.is_some() {
            intact_pack = Some(pack.name.clone()).zip(pack.n_bytes);
        }

        let mut report = |file: String, fault: &str| {
            progress.on_damaged_file(&file, fault);
            verified.damaged_files += 1;
        };

        // An index without a CAR file is no damage unless a run needs its blocks: an interrupted
        // command leaves one.
        if pack.n_bytes.is_none() && pack.is_missed {
            report(CAR.file(&pack.name), "is missing");
            marks.push(pack.name.clone());
        }
        if pack.n_bytes.is_some() && !pack.has_index {
            report(
                INDEX.file(&pack.name),
                "is missing, cannot be read or has changed",
            );
        }
        if let Some(damage) = &pack.damage {
            report(CAR.file(&pack.name), damage);
            marks.push(pack.name);
        }

        verified.car_files += u64::from(pack.n_bytes.is_some());
        verified.bytes += pack.n_bytes.unwrap_or_default();
    }

    for name in marks {
        mark_as_damaged(context, &name).await;
    }
    if let Some((name, n_bytes)) = intact_pack {
        check_ranged_read(archive, &name, n_bytes).await?;
    }
    Ok(verified)
}

/// Fails if the storage serves whole files but no parts of them, which a restore reads.
async fn check_ranged_read(archive: &Archive, pack: &str, n_bytes: u64) -> Result<()> {
    let middle = n_bytes / 2;
    let fault = match archive.get_range(CAR, pack, middle..middle + 1).await? {
        Found::Present(part) if part.len() == 1 => return Ok(()),
        Found::Present(part) => format!("arrives with {} bytes instead of 1", part.len()),
        Found::Missing => "is not found".to_owned(),
        Found::Unreadable(fault) => fault,
    };

    Err(Error::Storage(format!(
        "a restore would fail, because it needs ranged reads, and a range of {} {fault}; copy the \
         archive to a directory or to another server",
        CAR.file(pack)
    )))
}

/// Returns whether an earlier command has marked a file as damaged, and no run has replaced it
/// since.
pub async fn has_known_damage(archive: &Archive) -> Result<bool> {
    Ok(!archive.list(DAMAGE_MARK, |_| true).await?.is_empty())
}

/// Makes later commands hash a pack or a manifest before they rely on it.
pub(crate) async fn mark_as_damaged(context: &Context<'_>, name: &str) {
    if let Err(cause) = context.archive.put(DAMAGE_MARK, name, Vec::new()).await {
        context
            .progress
            .warn(&format!("the next run may not notice this damage: {cause}"));
    }
}
