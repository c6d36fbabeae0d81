//! Detects a database that has no space left for new rows.

use super::space::RESERVED_BYTES;
use super::{Db, Error};

/// A database with less space than this counts as full, because a commit copies pages before it
/// frees any.
const MIN_SPACE_BYTES: u64 = 2 << 20;

impl Db {
    /// Returns whether the memory map is used up, or the disk has only the space left that is
    /// reserved for deletes. Performs blocking I/O.
    pub fn is_full(&self) -> Result<bool, Error> {
        Ok(self.available_bytes()? < MIN_SPACE_BYTES)
    }

    /// Returns the space for new rows, without the reserve for deletes.
    pub(super) fn available_bytes(&self) -> Result<u64, Error> {
        let in_map = self
            .inner
            .map_size_bytes
            .saturating_sub(self.table_bytes()?);

        // Some file systems do not report their size. On those, only the memory map is checked.
        let disk = rustix::fs::statvfs(self.folder())
            .ok()
            .filter(|disk| disk.f_blocks > 0);
        let available = disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let on_disk = available
            .saturating_add(self.free_bytes()?)
            .saturating_sub(RESERVED_BYTES);

        Ok(in_map.min(on_disk))
    }
}

impl crate::Storage for Db {
    fn is_full(&self) -> Result<bool, Error> {
        Self::is_full(self)
    }

    fn probe(&self) -> std::io::Result<()> {
        crate::probe::write_and_read(self.folder())
    }

    fn scratch_directory(&self) -> &std::path::Path {
        self.folder()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Table, kv};

    #[test]
    fn database_is_full_when_its_map_is_used_up() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open_direct(dir.path(), 16 << 20).unwrap();
        assert!(!db.is_full().unwrap());
        let value = vec![7; 256 << 10];
        let put = |n: u32| kv::write(&db, |t| t.put(Table::Blocks, &n.to_be_bytes(), &value));
        let refusal = (0..100).find_map(|n| put(n).err());
        assert!(matches!(refusal, Some(Error::Full { .. })), "{refusal:?}");
        assert!(db.is_full().unwrap());
    }
}
