//! Reconstructs a directory tree from the flat sequence of parts in an upload.
//!
//! Each part has a path from the root. A directory is either declared by its own part or implied by
//! the paths below it, and it ends when a part outside it arrives. The rules are those of the
//! multipart reader that Kubo uses. Go: boxo `files/multipartfile.go`.

pub(super) use cluster_types::go::query::lossy as text;

use super::{Error, MAX_DEPTH};

/// The stack of open directories, outermost first.
#[derive(Debug, Default)]
pub(super) struct Walk {
    open: Vec<Frame>,
    /// Path of the innermost open directory. The paths of the other open directories are prefixes
    /// of it.
    path: Vec<Vec<u8>>,
    /// Name of the most recent top-level entry.
    last_at_root: Option<Vec<u8>>,
}

/// One open directory.
#[derive(Debug)]
struct Frame {
    /// The directory's name in its parent. It is empty if the part's path was the root path.
    name: Vec<u8>,
    /// Number of components in the directory's path. A directory without a name does not count as a
    /// component.
    depth: usize,
    /// Name of the directory's most recent entry.
    last: Option<Vec<u8>>,
}

/// The next action for a part of a multipart upload. After [`Step::Leave`] and [`Step::Enter`], the
/// caller requests another step for the same part.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The innermost open directory is complete.
    Leave,
    /// A directory that has no part of its own, but appears in this part's path, was opened. Its
    /// name is the last of [`Walk::names`].
    Enter,
    /// The part is an entry with this name in the innermost open directory.
    Entry(Vec<u8>),
    /// The part has no place, because one of the parent directories in its path is a file.
    BelowFile,
}

impl Walk {
    /// Names of the open directories, outermost first.
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.open.iter().map(|frame| &frame.name[..])
    }

    /// Name of the innermost directory.
    pub(super) fn name(&self) -> &[u8] {
        self.open.last().map_or(b"", |frame| &frame.name)
    }

    /// How many directories are open.
    pub(super) fn depth(&self) -> usize {
        self.open.len()
    }

    /// Decides what to do next for the uploaded part at `path`: open or close a directory, add the
    /// entry, or refuse it. `path` must have been normalized by [`clean`].
    pub(super) fn step(&mut self, path: &[Vec<u8>]) -> Step {
        let (depth, last) = match self.open.last_mut() {
            Some(frame) => {
                if !is_below(path, &self.path) {
                    return Step::Leave;
                }
                (frame.depth, &mut frame.last)
            }
            None => (0, &mut self.last_at_root),
        };

        let rest = &path[depth..];
        let [name, below @ ..] = rest else {
            // A part whose path is `/` is an entry without a name.
            *last = Some(Vec::new());
            return Step::Entry(Vec::new());
        };

        // Paths below the previous entry arrive here only if that entry is not a directory.
        let repeats_last = last
            .as_ref()
            .is_some_and(|last| !last.is_empty() && last == name);
        if !below.is_empty() && repeats_last {
            return Step::BelowFile;
        }

        *last = Some(name.clone());
        if below.is_empty() {
            return Step::Entry(name.clone());
        }

        self.path.push(name.clone());
        self.open.push(Frame {
            name: name.clone(),
            depth: depth + 1,
            last: None,
        });
        Step::Enter
    }

    /// Opens the directory `name`, so that the following parts of the upload can be placed in it.
    pub(super) fn enter(&mut self, name: Vec<u8>, path: &[Vec<u8>]) {
        self.path.extend_from_slice(&path[self.path.len()..]);
        self.open.push(Frame {
            name,
            depth: path.len(),
            last: None,
        });
    }

    /// Closes the innermost directory. Called after [`Step::Leave`] and at the end of the upload.
    pub(super) fn leave(&mut self) {
        self.open.pop();
        self.path
            .truncate(self.open.last().map_or(0, |frame| frame.depth));
    }
}

/// Whether `path` is below `directory`. Every path, including the root path, counts as below the
/// root.
fn is_below(path: &[Vec<u8>], directory: &[Vec<u8>]) -> bool {
    directory.is_empty() || (path.len() > directory.len() && path.starts_with(directory))
}

/// Splits a path into components and resolves `.` and `..` without leaving the root, like Go's
/// `path.Clean("/" + path)`.
pub(super) fn clean(path: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let mut components: Vec<Vec<u8>> = Vec::new();
    for component in path.split(|&byte| byte == b'/') {
        match component {
            b"" | b"." => {}
            b".." => {
                components.pop();
            }
            name => {
                if components.len() == MAX_DEPTH {
                    let start = join(components.iter().take(4).map(Vec::as_slice));
                    return Err(Error::TooDeep(text(&start)));
                }
                components.push(name.to_vec());
            }
        }
    }
    Ok(components)
}

/// Joins the non-empty names with `/`.
pub(super) fn join<'a>(names: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut path = Vec::new();
    for name in names.filter(|name| !name.is_empty()) {
        if !path.is_empty() {
            path.push(b'/');
        }
        path.extend_from_slice(name);
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Walks the given parts and compares the steps with `expected`. Directory paths end in `/`.
    #[track_caller]
    fn check(parts: &[&str], expected: &str) {
        let mut walk = Walk::default();
        let mut seen = Vec::new();
        for part in parts {
            let path = clean(part.as_bytes()).unwrap();
            loop {
                match walk.step(&path) {
                    Step::Leave => {
                        walk.leave();
                        seen.push("^".to_string());
                    }
                    Step::Enter => seen.push(format!("+{}", text(&join(walk.names())))),
                    Step::BelowFile => {
                        seen.push(format!("-{part}"));
                        break;
                    }
                    Step::Entry(name) => {
                        let mut names: Vec<_> = walk.names().map(<[u8]>::to_vec).collect();
                        names.push(name.clone());
                        seen.push(text(&join(names.iter().map(Vec::as_slice))));
                        if part.ends_with('/') {
                            walk.enter(name, &path);
                        }
                        break;
                    }
                }
            }
        }
        assert_eq!(seen.join(" "), expected);
    }

    #[test]
    fn directories_may_be_explicit_or_implied() {
        check(&["d/", "d/a", "d/e/f"], "d d/a +d/e d/e/f");
        check(&["d/e/f", "d/a", "x"], "+d +d/e d/e/f ^ d/a ^ x");
    }

    #[test]
    fn directory_declared_after_its_content_is_a_separate_entry() {
        check(&["d/a", "d/"], "+d d/a ^ d");
    }

    #[test]
    fn parts_below_a_file_have_no_place_while_it_is_the_last_entry() {
        check(&["p", "p/q", "r"], "p -p/q r");
        check(&["d/p", "d/p/q"], "+d d/p -d/p/q");
    }

    #[test]
    fn directories_can_be_entered_again() {
        check(
            &["d/", "d/a/1", "d/b", "d/a/2"],
            "d +d/a d/a/1 ^ d/b +d/a d/a/2",
        );
    }

    #[test]
    fn paths_cannot_escape_the_root() {
        check(
            &["../x", "/y/./z", "a//b/../c", ".."],
            "x +y y/z ^ +a a/c ^ ",
        );
    }

    #[test]
    fn unnamed_directory_contains_all_later_parts() {
        check(&["/", "a", "b/c"], " a +b b/c");
    }

    #[test]
    fn bytes_that_are_not_utf8_are_replaced_one_by_one() {
        assert_eq!(text(b"a\xff\xe2\x82z"), "a\u{fffd}\u{fffd}\u{fffd}z");
    }
}
