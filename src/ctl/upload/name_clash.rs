//! Finds the files of an upload that would replace each other, because they get the same name in
//! one directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use cluster_types::go::system::error_text;

use super::files::{Files, clean};

/// The path that something gets in the upload, and its local path or URL.
pub(super) type NamedOrigin = (Vec<u8>, OsString);

/// Returns the entries that are sent of a local directory, which is uploaded as `name`.
pub(super) fn entries_of(
    files: &Files,
    directory: &Path,
    name: &[u8],
) -> Result<Vec<NamedOrigin>, String> {
    let children = files
        .included_children(directory, name)
        .map_err(|error| format!("open {}: {}", directory.display(), error_text(&error)))?;
    let entries = children
        .into_iter()
        .map(|(path, name)| (name, clean(&path).into_os_string()));
    Ok(entries.collect())
}

/// Fails if two of the `entries` have the same name. The peer merges directories, so their own
/// entries decide.
pub(super) fn check(files: &Files, entries: Vec<NamedOrigin>) -> Result<(), String> {
    let mut by_name: BTreeMap<Vec<u8>, Vec<NamedOrigin>> = BTreeMap::new();
    for (path, origin) in entries {
        // The entries of `.`, `..` and `/` are stored at the top.
        let name = ["./", "../", "//"]
            .iter()
            .find_map(|top| path.strip_prefix(top.as_bytes()));
        let origins = by_name.entry(name.unwrap_or(&path).to_vec()).or_default();
        if origins.iter().all(|(_, known)| *known != origin) {
            origins.push((path, origin));
        }
    }

    let is_directory = |(_, origin): &NamedOrigin| {
        std::fs::symlink_metadata(origin).is_ok_and(|found| found.is_dir())
    };
    for (name, origins) in by_name {
        let [(_, first), (_, second), ..] = origins.as_slice() else {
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
        for (path, origin) in &origins {
            merged.extend(entries_of(files, Path::new(origin), path)?);
        }
        check(files, merged)?;
    }
    Ok(())
}
