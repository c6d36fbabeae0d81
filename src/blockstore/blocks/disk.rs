//! A directory of pack files with its own storage limit, usually one per disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::index::LEGACY_PACK;
use crate::{Fault, files};

/// The subdirectory that holds the pack files.
const PACKS: &str = "packs";
/// A disk is dead if none of this many packs can be read.
const MAX_PROBED_PACKS: usize = 4;
/// The start of the name of an empty file that says which node a directory belongs to.
const OWNER_PREFIX: &str = "owner-";

pub(super) struct Disk {
    pub(super) dir: PathBuf,
    pub(super) max_bytes: u64,
    /// The node that a further directory must belong to. `None` for the node's own directory.
    owner: Option<String>,
    faults: Mutex<Faults>,
}

/// What is wrong with a directory.
#[derive(Default)]
struct Faults {
    /// The last listing has failed.
    offline: Option<Fault>,
    /// A write has failed, and none has succeeded since.
    write: Option<Fault>,
    /// The last listing has left out a pack. The directory stays in use.
    pack: Option<Fault>,
}

/// Returns the directory of the LMDB file of an earlier release while it is being converted.
pub(crate) fn legacy_dir(dir: &Path) -> PathBuf {
    dir.join("legacy")
}

/// Returns whether a directory has pack files.
pub(crate) fn has_packs(dir: &Path) -> bool {
    let mut files = fs::read_dir(dir.join(PACKS))
        .into_iter()
        .flatten()
        .flatten();
    files.any(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "pack")
    })
}

/// Creates the subdirectory for packs. A directory without it is offline, so that an empty mount
/// point gets no blocks.
pub(crate) fn initialize(dir: &Path) -> io::Result<()> {
    files::create_dir(&dir.join(PACKS))
}

/// A block directory that belongs to another node.
#[derive(Debug, thiserror::Error)]
#[error(
    "{dir} holds the blocks of the IPFS node {owner}: use another directory, or delete \
     {PACKS}/{OWNER_PREFIX}{owner} in it if that node no longer exists"
)]
pub(crate) struct ForeignDirectory {
    dir: PathBuf,
    owner: String,
}

impl From<ForeignDirectory> for crate::Error {
    fn from(cause: ForeignDirectory) -> Self {
        Self::Start(cause.to_string())
    }
}

/// Marks a directory as belonging to a node. Fails if it belongs to another, whose blocks this node
/// would collect.
pub(crate) fn claim(dir: &Path, owner: &str) -> Result<(), ForeignDirectory> {
    let Ok(names) = fs::read_dir(dir.join(PACKS)) else {
        return Ok(());
    };

    let names = names
        .flatten()
        .map(|file| file.file_name().to_string_lossy().into_owned());
    let owners: Vec<String> = names
        .filter_map(|name| name.strip_prefix(OWNER_PREFIX).map(str::to_owned))
        .collect();

    if let Some(other) = owners.iter().find(|other| other.as_str() != owner) {
        return Err(ForeignDirectory {
            dir: dir.to_owned(),
            owner: other.clone(),
        });
    }

    // The mark cannot be written on a full or failed disk, which must not keep the node from
    // starting.
    if owners.is_empty() {
        let _ = files::create(&dir.join(PACKS).join(format!("{OWNER_PREFIX}{owner}")));
    }
    Ok(())
}

impl Disk {
    pub(super) fn new(dir: PathBuf, max_bytes: u64, owner: Option<String>) -> Self {
        Self {
            dir,
            max_bytes,
            owner,
            faults: Mutex::default(),
        }
    }

    /// Fails if the directory belongs to another node. Another disk can be mounted in its place at
    /// any time.
    pub(super) fn check_owner(&self) -> Result<(), ForeignDirectory> {
        self.owner
            .as_deref()
            .map_or(Ok(()), |owner| claim(&self.dir, owner))
    }

    pub(super) fn pack_path(&self, id: u64) -> PathBuf {
        match id {
            LEGACY_PACK => legacy_dir(&self.dir).join("data.mdb"),
            _ => self.dir.join(PACKS).join(format!("{id:016x}.pack")),
        }
    }

    /// Lists the IDs and lengths of the packs. A directory that is missing, cannot be read or
    /// belongs to another node is offline and has none.
    pub(super) fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let dir = self.dir.display();
        let packs_dir = self.dir.join(PACKS);
        let mut bad_pack = None;
        let listed = self
            .read_packs(&packs_dir, &mut bad_pack)
            .and_then(|packs| self.check_reads(&packs).map(|()| packs));

        let (packs, offline) = match listed {
            // The check follows the listing, so it also covers a disk that was mounted just before
            // it.
            Ok(packs) => match self.check_owner() {
                Ok(()) => (packs, None),
                Err(cause) => (
                    Vec::new(),
                    Some(Fault::other(format!("The block directory {cause}."))),
                ),
            },
            Err(cause) if files::is_shortage(&cause) => return Err(cause),
            Err(cause) => {
                let text = format!(
                    "The block directory {dir} is offline: {cause}. Mount its disk again, or \
                     create {} on a new disk.",
                    packs_dir.display()
                );
                (Vec::new(), Some(Fault::offline(text)))
            }
        };

        if offline.is_none() && files::is_read_only(&packs_dir) {
            self.record_failed_write(&rustix::io::Errno::ROFS.into());
        }

        let mut faults = self.faults.lock();
        set_fault(&mut faults.offline, offline);
        set_fault(&mut faults.pack, bad_pack);
        Ok(packs)
    }

    /// Fails if a disk that refuses writes cannot be read either. Its directory can still be listed
    /// then, from memory. A disk that is only read-only keeps serving its blocks.
    fn check_reads(&self, packs: &[(u64, u64)]) -> io::Result<()> {
        if self.faults.lock().write.is_none() {
            return Ok(());
        }

        let mut outcome = Ok(());
        for (id, _) in packs.iter().take(MAX_PROBED_PACKS) {
            outcome = store::probe::read(&self.pack_path(*id));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Lists the IDs and lengths of the packs. It leaves out those that cannot be read, and
    /// describes the last of them in `bad_pack`.
    fn read_packs(
        &self,
        packs_dir: &Path,
        bad_pack: &mut Option<Fault>,
    ) -> io::Result<Vec<(u64, u64)>> {
        let mut packs = Vec::new();
        if let Ok(file) = self.pack_path(LEGACY_PACK).metadata() {
            packs.push((LEGACY_PACK, file.len()));
        }

        for file in fs::read_dir(packs_dir)? {
            let path = file?.path();
            let Some(id) = pack_id(&path) else {
                continue;
            };

            match fs::metadata(&path) {
                Ok(file) if file.is_file() => packs.push((id, file.len())),
                Ok(_) => *bad_pack = Some(unreadable_pack(&path, &"it is not a regular file")),
                Err(cause) if files::is_shortage(&cause) => return Err(cause),
                Err(cause) if cause.kind() == ErrorKind::NotFound => {}
                Err(cause) => *bad_pack = Some(unreadable_pack(&path, &cause)),
            }
        }
        Ok(packs)
    }

    /// Returns the most serious fault.
    pub(super) fn fault(&self) -> Option<Fault> {
        self.outage().or_else(|| self.faults.lock().pack.clone())
    }

    /// Returns the fault that has taken the directory out of use, if any.
    pub(super) fn outage(&self) -> Option<Fault> {
        let Faults { offline, write, .. } = &*self.faults.lock();
        offline.as_ref().or(write.as_ref()).cloned()
    }

    /// Takes the directory out of use until [`Self::retry_writes`] succeeds.
    pub(super) fn record_failed_write(&self, cause: &io::Error) {
        set_fault(&mut self.faults.lock().write, Some(self.write_fault(cause)));
    }

    fn write_fault(&self, cause: &io::Error) -> Fault {
        let dir = self.dir.display();
        let text = format!("Writing to the block directory {dir} failed: {cause}. Check its disk.");
        Fault::of_failed_write(cause, text)
    }

    /// Puts the directory back into use after a failed write, if it passes a probe.
    pub(super) fn retry_writes(&self) {
        if self.faults.lock().write.is_some() && files::probe(&self.dir.join(PACKS)).is_ok() {
            self.faults.lock().write = None;
            tracing::info!(
                target: "node",
                "the block directory {} accepts writes again",
                self.dir.display()
            );
        }
    }

    /// Checks that the disk stores what it is given, and takes the directory out of use if not. A
    /// full disk passes.
    pub(super) fn probe(&self) -> Result<(), Fault> {
        if let Some(offline) = self.faults.lock().offline.clone() {
            return Err(offline);
        }

        match files::probe(&self.dir.join(PACKS)) {
            Err(cause) if !files::is_shortage(&cause) => {
                self.record_failed_write(&cause);
                Err(self.write_fault(&cause))
            }
            _ => Ok(()),
        }
    }

    /// Returns the free space of the file system, or zero if the directory is out of use.
    pub(super) fn free_bytes(&self) -> u64 {
        if self.outage().is_none() {
            files::free_bytes(&self.dir)
        } else {
            0
        }
    }
}

/// Returns the ID of a pack file, or `None` if the file has another name.
fn pack_id(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?.strip_suffix(".pack")?;
    let id = u64::from_str_radix(name, 16).ok()?;
    (LEGACY_PACK + 1..1 << 62).contains(&id).then_some(id)
}

/// Replaces a fault, and logs it if it is new.
fn set_fault(current: &mut Option<Fault>, fault: Option<Fault>) {
    if let Some(new) = &fault
        && current.as_ref() != Some(new)
    {
        tracing::error!(target: "node", "{}", new.text);
    }
    *current = fault;
}

/// Describes a pack of which nothing can be read.
pub(super) fn unreadable_pack(path: &Path, cause: &dyn std::fmt::Display) -> Fault {
    Fault::other(format!(
        "The pack file {} cannot be read: {cause}. Check its file system, or remove the file.",
        path.display()
    ))
}

/// Opens a pack in order to cut it short or to punch holes into it.
pub(super) fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}
