//! Validates the paths in an archive, so that extracting it cannot write outside of the
//! archive's root.
//!
//! Entry names are untrusted, and the archive may be extracted on any operating system. A backslash
//! therefore counts as a separator, and two names count as equal if a common file system treats
//! them as equal.

use std::collections::HashSet;

use icu_normalizer::DecomposingNormalizerBorrowed;
use sha2::{Digest as _, Sha256};

use super::Refusal;
use crate::read::walk::Fingerprint;

/// Maximum number of symbolic links in one archive, because each is kept in memory until the
/// archive ends.
pub(super) const MAX_SYMLINKS: usize = 1_000_000;
/// Error message for a path that escapes the archive's root. Go: boxo `files/tarwriter.go`.
const OUTSIDE: &str = "relative UnixFS paths outside the root are not allowed, use CAR instead";

/// Checks that an entry's name stays below the archive's root, given that its directory is `depth`
/// levels deep.
pub(super) fn check_name(name: &[u8], mut depth: usize) -> Result<(), &'static str> {
    // Extractors end a name at a NUL byte, so they would read `..\0` as `..`.
    if name.contains(&0) {
        return Err("names with a NUL byte are not allowed, use CAR instead");
    }

    // Windows ignores spaces at the end of a path component, so `..` followed by spaces also means
    // the parent.
    let is_parent = |component: &[u8]| component.trim_ascii_end() == b"..";
    for step in name.split(|byte| *byte == b'/') {
        match step {
            b"" | b"." => {}
            b".." => depth = depth.checked_sub(1).ok_or(OUTSIDE)?,
            step if step.split(|byte| *byte == b'\\').any(is_parent) => return Err(OUTSIDE),
            _ => depth += 1,
        }
    }

    if depth == 0 { Err(OUTSIDE) } else { Ok(()) }
}

/// Returns the number of directory levels between the archive's root and a path.
pub(super) fn depth(path: &[u8]) -> usize {
    memchr::memchr_iter(b'/', path).count()
}

/// Joins an entry's name to its directory, resolving `.` and `..`. The first component of
/// `directory` is the root.
pub(super) fn join(directory: &[u8], name: &[u8]) -> Result<Vec<u8>, &'static str> {
    check_name(name, depth(directory))?;

    let mut path = directory.to_vec();
    for step in name.split(|byte| *byte == b'/') {
        match step {
            b"" | b"." => {}
            b".." => path.truncate(memchr::memrchr(b'/', &path).ok_or(OUTSIDE)?),
            step => {
                path.push(b'/');
                path.extend_from_slice(step);
            }
        }
    }
    Ok(path)
}

/// The symbolic links written to an archive so far. No later entry may have a path through one of
/// these links.
#[derive(Default)]
pub(super) struct Symlinks {
    paths: HashSet<Fingerprint>,
}

impl Symlinks {
    /// Rejects a path that passes through an earlier symbolic link of the archive. If `target` is
    /// given, records the entry as a symbolic link.
    pub(super) fn admit(&mut self, path: &[u8], target: Option<&[u8]>) -> Result<(), Refusal> {
        if self.paths.is_empty() && target.is_none() {
            return Ok(());
        }

        let components = path.split(|byte| matches!(byte, b'/' | b'\\'));
        let mut components = components
            .filter(|component| !matches!(*component, b"" | b"."))
            .peekable();
        let mut parent = Sha256::new();

        while let Some(component) = components.next() {
            let exact = Fingerprint::from_hasher(
                parent.clone().chain_update(b"\0").chain_update(component),
            );
            parent = parent.chain_update(b"/").chain_update(fold(component));
            let folded = Fingerprint::from_hasher(parent.clone());

            // A symbolic link may repeat the path of an earlier link, because creating a link never
            // follows the existing one.
            if let Some(target) = target
                && components.peek().is_none()
            {
                // A symbolic link like `Readme -> README` is harmless: on a case-insensitive file
                // system it points to itself. Its name is therefore recorded case-sensitively, so
                // that the archive may contain `README` later.
                let points_to_itself = target.eq_ignore_ascii_case(component);
                return self.record(if points_to_itself { exact } else { folded });
            }

            if self.paths.contains(&exact) || self.paths.contains(&folded) {
                return Err(Refusal::ThroughSymlink);
            }
        }
        Ok(())
    }

    fn record(&mut self, symlink: Fingerprint) -> Result<(), Refusal> {
        if self.paths.len() == MAX_SYMLINKS {
            return Err(Refusal::TooManySymlinks);
        }

        self.paths.insert(symlink);
        Ok(())
    }
}

/// Returns whether a character is an invisible format character, which macOS ignores in names.
fn is_invisible(char: char) -> bool {
    matches!(
    char,
    '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{206a}'..='\u{206f}' | '\u{feff}'
    )
}

/// Normalizes a name by removing the differences that macOS or Windows ignore: case, Unicode
/// normalization, invisible format characters, and trailing dots and spaces.
fn fold(name: &[u8]) -> Vec<u8> {
    let mut folded = Vec::with_capacity(name.len());
    for chunk in name.utf8_chunks() {
        if chunk.valid().is_ascii() {
            folded.extend(chunk.valid().as_bytes().to_ascii_lowercase());
        } else {
            let visible = chunk.valid().chars().filter(|char| !is_invisible(*char));
            let decomposed = DecomposingNormalizerBorrowed::new_nfd().normalize_iter(visible);
            let upper = decomposed
                .flat_map(char::to_lowercase)
                .flat_map(char::to_uppercase);
            let lower: String = upper.flat_map(char::to_lowercase).collect();
            folded.extend(lower.into_bytes());
        }
        folded.extend_from_slice(chunk.invalid());
    }

    if let Some(last) = folded.iter().rposition(|byte| !matches!(byte, b'.' | b' ')) {
        folded.truncate(last + 1);
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_outside_the_root_are_rejected() {
        let join = |directory: &str, name: &str| {
            join(directory.as_bytes(), name.as_bytes()).map(|path| String::from_utf8(path).unwrap())
        };
        assert_eq!(join("root/a", "b").unwrap(), "root/a/b");
        assert_eq!(join("root/a/b", "../c").unwrap(), "root/a/c");
        assert_eq!(join("root/a", "..b").unwrap(), "root/a/..b");
        assert_eq!(join("root", r"a\x2db.slice").unwrap(), r"root/a\x2db.slice");
        for name in [
            "../x",
            "..",
            ".",
            "",
            "/",
            "a/../../x",
            "../root/x",
            r"..\x",
            r"a\..\..\x",
            ".. /x",
        ] {
            assert_eq!(join("root", name), Err(OUTSIDE), "{name}");
        }
        assert!(join("root", "..\0x").unwrap_err().contains("NUL"));
    }

    #[test]
    fn paths_through_symbolic_links_are_rejected() {
        let mut links = Symlinks::default();
        for (path, target) in [
            ("r/d/caf\u{e9}", "/etc"),
            ("r/link", ".."),
            ("r/LINK", "x"),
            ("r/Doc", "doc"),
        ] {
            links
                .admit(path.as_bytes(), Some(target.as_bytes()))
                .unwrap();
        }
        for path in [
            "r/link",
            "r/link/x",
            "r/Link/x",
            r"r/link\x",
            "r/link. /x",
            "r/li\u{200c}nk/x",
            "r/D/CAFE\u{301}/x",
            "r/Doc/x",
        ] {
            let admitted = links.admit(path.as_bytes(), None);
            assert_eq!(admitted, Err(Refusal::ThroughSymlink), "{path}");
        }
        assert!(links.admit(b"r/link/other", Some(b"x")).is_err());
        for path in ["r/linked", "r/d/link", "r/d/cafe", "r/doc/x"] {
            links.admit(path.as_bytes(), None).unwrap();
        }
    }
}
