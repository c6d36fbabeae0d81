//! Holds back the output of an upload until its roots are pinned. Many clients cannot read HTTP
//! trailers, and would take the CID of a root as proof of success.

use std::collections::VecDeque;

use bytes::Bytes;

/// Maximum size of the held lines that are not about roots, which is enough for about 300,000
/// files. Beyond it, the oldest of them are sent early.
pub const MAX_HELD_BYTES: usize = 32 << 20;

/// The output lines that wait for the end of the upload.
#[derive(Default)]
pub struct HeldLines {
    /// Each line, and whether it reports a root.
    lines: VecDeque<(Bytes, bool)>,
    n_bytes: usize,
    /// The lines of roots that were skipped when later lines were sent early.
    roots: Vec<Bytes>,
}

impl HeldLines {
    /// Returns whether no line waits.
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.roots.is_empty()
    }

    /// Adds a line behind the others.
    pub fn push(&mut self, line: Bytes, is_root: bool) {
        self.n_bytes += line.len();
        self.lines.push_back((line, is_root));
    }

    /// Removes the oldest line that is not about a root, if more than `limit` bytes are held.
    pub fn pop_excess(&mut self, limit: usize) -> Option<Bytes> {
        while self.n_bytes > limit {
            let (line, is_root) = self.lines.pop_front()?;
            self.n_bytes -= line.len();
            if is_root {
                self.roots.push(line);
            } else {
                return Some(line);
            }
        }
        None
    }

    /// Returns all lines that still wait, in their order.
    pub fn into_lines(self) -> impl Iterator<Item = Bytes> {
        self.roots
            .into_iter()
            .chain(self.lines.into_iter().map(|(line, _)| line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_never_sent_early() {
        let mut held = HeldLines::default();
        for (line, is_root) in [
            ("a/1", false),
            ("a", true),
            ("b/1", false),
            ("b/2", false),
            ("b", true),
        ] {
            held.push(line.into(), is_root);
        }
        let early: Vec<Bytes> = std::iter::from_fn(|| held.pop_excess(4)).collect();
        assert_eq!(early, ["a/1", "b/1"]);
        assert_eq!(held.into_lines().collect::<Vec<Bytes>>(), ["a", "b/2", "b"]);
    }
}
