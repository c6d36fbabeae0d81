//! Decides whether a command may replace an existing file.
//!
//! `backup` replaces a file only if that file is in its own format, or with `--force`. A repeated
//! backup therefore needs no flag, but `backup thesis.pdf` cannot destroy the thesis.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use cluster_types::backup::MAGIC;
use cluster_types::go::system::error_text;
use serde_json::{Deserializer, Value};

/// Number of bytes from which a format is recognised. The first pin of an export must fit.
const MAX_START_BYTES: u64 = 1 << 20;

/// Paths of the process's own descriptors. If they lead to a file, the user's shell has opened it.
const DESCRIPTORS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc/self/fd"];

/// The format of a file that a command writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// The output of `backup` or `state export`. `state import` reads both.
    Pinset,
    /// The output of `health graph`.
    PeerGraph,
    /// The output of `state crdt dot`.
    CrdtGraph,
}

impl Format {
    fn description(self) -> &'static str {
        match self {
            Self::Pinset => "a list of pins",
            Self::PeerGraph => "a graph of the peers",
            Self::CrdtGraph => "a graph of the CRDT",
        }
    }

    fn matches(self, start: &[u8]) -> bool {
        match self {
            Self::Pinset => start.starts_with(MAGIC) || starts_with_pin(start),
            Self::PeerGraph => start.starts_with(b"digraph cluster {\n/* The nodes of the"),
            Self::CrdtGraph => start.starts_with(b"digraph CRDTDAG {"),
        }
    }
}

/// Fails if writing `format` to `path` would destroy a file of another kind, unless `is_forced`.
/// Performs blocking I/O.
pub fn check(path: &Path, format: Format, is_forced: bool) -> Result<(), String> {
    // If the path is unusable, the command's attempt to write reports why.
    let has_content = path
        .metadata()
        .is_ok_and(|file| file.is_file() && file.len() > 0);
    let is_descriptor = DESCRIPTORS.iter().any(|prefix| path.starts_with(prefix));
    if is_forced || is_descriptor || !has_content {
        return Ok(());
    }

    let reason = match read_start(path) {
        Ok(start) if format.matches(&start) => return Ok(()),
        Ok(_) => format!("is not {}", format.description()),
        Err(cause) => format!("cannot be read ({})", error_text(&cause)),
    };
    Err(format!(
        "{} exists and {reason}, so it was not replaced; choose another file, or use --force to \
         overwrite it",
        path.display()
    ))
}

fn read_start(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(path)?
        .take(MAX_START_BYTES)
        .read_to_end(&mut start)?;
    Ok(start)
}

fn starts_with_pin(start: &[u8]) -> bool {
    let Some(Ok(Value::Object(keys))) = Deserializer::from_slice(start).into_iter().next() else {
        return false;
    };
    keys.contains_key("cid") && keys.contains_key("replication_factor_min")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_replaced_only_by_its_own_format_or_by_force() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");

        for (content, own) in [
            ("%PDF-1.7", None),
            (r#"{"id":"a","private_key":"b"}"#, None),
            (r#"{"cid":"a","title":"b"}"#, None),
            ("digraph cluster {\na -> b }", None),
            (r#"{"ipfs_cluster_backup":1}"#, Some(Format::Pinset)),
            (
                r#"{"replication_factor_min":1,"cid":"a"} {"repl"#,
                Some(Format::Pinset),
            ),
            (
                "digraph cluster {\n/* The nodes of the connectivity graph */",
                Some(Format::PeerGraph),
            ),
            ("digraph CRDTDAG {\n}", Some(Format::CrdtGraph)),
        ] {
            std::fs::write(&path, content).unwrap();
            for format in [Format::Pinset, Format::PeerGraph, Format::CrdtGraph] {
                let is_allowed = check(&path, format, false).is_ok();
                assert_eq!(is_allowed, own == Some(format), "{content}");
                assert_eq!(check(&path, format, true), Ok(()));
            }
        }
    }

    #[test]
    fn new_files_empty_files_and_devices_are_writable() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        let missing = empty.path().with_extension("missing");

        for path in [
            empty.path(),
            &missing,
            Path::new("/dev/zero"),
            Path::new("/dev/stdout"),
        ] {
            assert_eq!(check(path, Format::Pinset, false), Ok(()));
        }
    }
}
