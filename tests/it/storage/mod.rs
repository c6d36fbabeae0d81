//! Stored data: restarts, damage, backups, archives and the files of earlier releases.

pub(crate) mod archive;
mod archive_faults;
mod archive_job;
pub(crate) mod backup;
mod compaction;
pub(crate) mod recovery;
#[cfg(all(target_pointer_width = "64", target_endian = "little"))]
mod released_data;
mod restart;
