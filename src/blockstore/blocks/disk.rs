//! A directory of pack files with its own storage limit, usually one per disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::index::LEGACY_PACK;
use crate::files;

/// The subdirectory that holds the pack files.
const PACKS: &str = "packs";
/// The start of the name of an empty file that says which node a directory belongs to.
const OWNER_PREFIX: &str = "owner-";

pub(super) struct Disk {
    pub(super) dir: PathBuf,
    pub(super) max_bytes: u64,
    /// The reason why the directory cannot be used at present.
    fault: Mutex<Option<String>>,
}

/// Returns the directory of the LMDB file of an earlier release while it is being converted.
pub(crate) fn legacy_dir(dir: &Path) -> PathBuf {
    dir.join("legacy")
}

/// Returns whether a directory has pack files.
pub(crate) fn has_packs(dir: &Path) -> bool {
    let mut files = fs::read_dir(dir.join(PACKS)).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "pack"))
}

/// Creates the subdirectory for packs. A directory without it is offline, so that an empty mount point gets no blocks.
pub(crate) fn initialize(dir: &Path) -> io::Result<()> {
    files::create_dir(&dir.join(PACKS))
}

/// Marks a directory as belonging to a node. Fails if it belongs to another, whose blocks this node would collect.
pub(crate) fn claim(dir: &Path, owner: &str) -> Result<(), String> {
    let Ok(names) = fs::read_dir(dir.join(PACKS)) else { return Ok(()) };
    let names = names.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
    match names
        .filter_map(|name| name.strip_prefix(OWNER_PREFIX).map(str::to_owned))
        .find(|other| other != owner)
    {
        Some(other) => Err(format!(
            "{} holds the blocks of the IPFS node {other}: use another directory, or delete {PACKS}/{OWNER_PREFIX}{other} \
             in it if that node no longer exists",
            dir.display()
        )),
        // The mark cannot be written on a full or failed disk, which must not keep the node from starting.
        None => {
            let _ = files::create(&dir.join(PACKS).join(format!("{OWNER_PREFIX}{owner}")));
            Ok(())
        }
    }
}

impl Disk {
    pub(super) fn new(dir: PathBuf, max_bytes: u64) -> Self {
        Self { dir, max_bytes, fault: Mutex::default() }
    }

    pub(super) fn pack_path(&self, id: u64) -> PathBuf {
        match id {
            LEGACY_PACK => legacy_dir(&self.dir).join("data.mdb"),
            _ => self.dir.join(PACKS).join(format!("{id:016x}.pack")),
        }
    }

    /// Lists the IDs and lengths of the packs. A directory that is missing or cannot be read is offline and has none.
    pub(super) fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let list = || {
            let mut packs =
                Vec::from_iter(self.pack_path(LEGACY_PACK).metadata().map(|file| (LEGACY_PACK, file.len())));
            for file in fs::read_dir(self.dir.join(PACKS))? {
                let file = file?;
                let name = file.file_name();
                let id =
                    name.to_str().and_then(|name| u64::from_str_radix(name.strip_suffix(".pack")?, 16).ok());
                match (id.filter(|id| (LEGACY_PACK + 1..1 << 62).contains(id)), fs::metadata(file.path())) {
                    (Some(id), Ok(file)) => packs.push((id, file.len())),
                    (Some(_), Err(cause)) if !files::is_damage(&cause) => return Err(cause),
                    _ => {}
                }
            }
            Ok(packs)
        };
        let is_offline = |cause: &io::Error| {
            files::is_damage(cause)
                || matches!(cause.kind(), ErrorKind::NotADirectory | ErrorKind::PermissionDenied)
        };
        match list() {
            Err(cause) if is_offline(&cause) => {
                let (dir, packs) = (self.dir.display(), self.dir.join(PACKS));
                self.set_fault(Some(format!(
                    "The block directory {dir} is offline: {cause}. Mount its disk again, or create {} on a new disk.",
                    packs.display()
                )));
                Ok(Vec::new())
            }
            listed => listed.inspect(|_| self.set_fault(None)),
        }
    }

    pub(super) fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    /// Takes the directory out of use until it is listed again, or puts it back.
    pub(super) fn set_fault(&self, fault: Option<String>) {
        let before = std::mem::replace(&mut *self.fault.lock(), fault.clone());
        if let Some(fault) = fault.filter(|fault| before.as_ref() != Some(fault)) {
            tracing::error!(target: "node", "{fault}");
        }
    }

    /// Returns the free space of the file system, or zero if the directory is out of use.
    pub(super) fn free_bytes(&self) -> u64 {
        if self.fault.lock().is_some() { 0 } else { files::free_bytes(&self.dir) }
    }
}

/// Opens a pack in order to cut it short or to punch holes into it.
pub(super) fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}
