//! Finds the files of an upload that would replace each other, because they get the same name in
//! one directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cluster_types::go::system::error_text;

use super::files::{clean, list};

/// The name that something gets in the upload, and its path or URL.
pub(super) type NamedOrigin = (Vec<u8>, OsString);

/// Returns the entries of a local directory.
pub(super) fn entries_of(directory: &Path, hidden: bool) -> Result<Vec<NamedOrigin>, String> {
    let names = list(directory, hidden)
        .map_err(|error| format!("open {}: {}", directory.display(), error_text(&error)))?;
    let entry = |name: OsString| {
        (
            name.as_bytes().to_vec(),
            clean(&directory.join(name)).into_os_string(),
        )
    };
    Ok(names.into_iter().map(entry).collect())
}

/// Fails if two of the `entries` have the same name. The peer merges directories, so their own
/// entries decide.
pub(super) fn check(entries: Vec<NamedOrigin>, hidden: bool) -> Result<(), String> {
    let mut by_name: BTreeMap<Vec<u8>, Vec<OsString>> = BTreeMap::new();
    for (name, origin) in entries {
        let origins = by_name.entry(name).or_default();
        if !origins.contains(&origin) {
            origins.push(origin);
        }
    }

    let is_directory =
        |origin: &OsString| std::fs::symlink_metadata(origin).is_ok_and(|found| found.is_dir());
    for (name, origins) in by_name {
        let [first, second, ..] = origins.as_slice() else {
            continue;
        };
        if !origins.iter().all(is_directory) {
            return Err(format!(
                "{first:?} and {second:?} would both be stored as {:?}; upload them separately, \
                 or upload a directory that contains both",
                String::from_utf8_lossy(&name)
            ));
        }

        let mut merged = Vec::new();
        for origin in &origins {
            merged.extend(entries_of(Path::new(origin), hidden)?);
        }
        check(merged, hidden)?;
    }
    Ok(())
}
