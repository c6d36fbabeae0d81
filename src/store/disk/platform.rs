//! What the machine's word size means for a database.
//!
//! LMDB stores page numbers with the size of a pointer, so its file moves only between machines of
//! one word size. And the whole file must fit into the address space.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{DATA_FILE, Error};
use crate::pages::MAGIC;

/// The largest memory map. A 32-bit process has 3 GiB of addresses at most, and a rebuild of the
/// database needs two maps.
const MAX_MAP_SIZE_BYTES: u64 = if usize::BITS == 32 { 1 << 30 } else { u64::MAX };

/// The offset of LMDB's magic number for each word size.
const MAGIC_OFFSETS: [(u32, u64); 2] = [(32, 12), (64, 16)];

const HOW_TO_MOVE: &str = "It is unchanged. To move its pins, run \"ipfs-cluster-service state \
    export -f pins.json\" on a machine that can open it. Then move this directory away, and run \
    \"ipfs-cluster-service state import pins.json\"";

/// Returns the size of the map that this machine uses in place of the requested one.
pub(super) const fn limit_map(requested_bytes: u64) -> u64 {
    if requested_bytes < MAX_MAP_SIZE_BYTES {
        requested_bytes
    } else {
        MAX_MAP_SIZE_BYTES
    }
}

/// Refuses a database that this machine cannot map, before anything writes to its directory.
pub(super) fn check(dir: &Path) -> Result<(), Error> {
    check_for(dir, usize::BITS, MAX_MAP_SIZE_BYTES)
}

fn check_for(dir: &Path, own_bits: u32, max_bytes: u64) -> Result<(), Error> {
    // LMDB reports a file that cannot be read.
    let Ok(file) = File::open(dir.join(DATA_FILE)) else {
        return Ok(());
    };
    let refusal = |reason: String| Error::Open {
        folder: dir.to_owned(),
        message: format!("{reason}. {HOW_TO_MOVE}"),
    };

    if let Some(bits) = word_bits(&file).filter(|bits| *bits != own_bits) {
        return Err(refusal(format!(
            "a {bits}-bit program has written it, and this is a {own_bits}-bit program"
        )));
    }

    let n_bytes = file.metadata().map_or(0, |metadata| metadata.len());
    if n_bytes > max_bytes {
        return Err(refusal(format!(
            "it has {n_bytes} bytes, and a {own_bits}-bit program can open at most {max_bytes}"
        )));
    }
    Ok(())
}

/// Returns the word size of the machine that has written a data file, unless its header is damaged.
fn word_bits(file: &File) -> Option<u32> {
    let has_magic = |offset: u64| {
        let mut bytes = [0; 4];
        file.read_exact_at(&mut bytes, offset).is_ok() && bytes == MAGIC.to_le_bytes()
    };
    let found = MAGIC_OFFSETS.iter().find(|(_, offset)| has_magic(*offset));
    found.map(|(bits, _)| *bits)
}

/// Returns what helps against a full map.
pub(crate) fn advice_for_full_map(map_size_bytes: u64) -> &'static str {
    if map_size_bytes < MAX_MAP_SIZE_BYTES {
        "raise datastore.lmdb.map_size_bytes"
    } else {
        "a larger one needs a 64-bit system"
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::Db;
    use crate::pages::{self, Scope};

    const OTHER_BITS: u32 = if usize::BITS == 32 { 64 } else { 32 };

    fn files_in(dir: &Path) -> Vec<Vec<u8>> {
        let entries = fs::read_dir(dir).unwrap();
        let read = |entry: fs::DirEntry| fs::read(entry.path()).unwrap();
        entries.map(Result::unwrap).map(read).collect()
    }

    #[test]
    fn database_of_the_other_word_size_is_refused_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let mut page = vec![0; 8192];
        let magic_at = 8 + OTHER_BITS as usize / 8;
        page[magic_at..][..4].copy_from_slice(&MAGIC.to_le_bytes());
        fs::write(dir.path().join(DATA_FILE), &page).unwrap();

        pages::check(dir.path(), Scope::Start).unwrap();
        let refusal = Db::open(dir.path(), 1 << 24).err().unwrap();

        let text = refusal.to_string();
        assert!(
            text.contains(&format!("a {OTHER_BITS}-bit program has written it")),
            "{text}"
        );
        assert!(text.contains("state export"), "{text}");
        assert!(!refusal.is_damage());
        assert_eq!(files_in(dir.path()), [page]);
    }

    #[test]
    fn database_beyond_the_address_space_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(Db::open(dir.path(), 1 << 40).unwrap());

        check(dir.path()).unwrap();
        let refusal = check_for(dir.path(), usize::BITS, 4096).unwrap_err();
        assert!(refusal.to_string().contains("can open at most 4096"));
        assert!(!refusal.is_damage());
    }
}
