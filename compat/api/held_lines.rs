//! Holds back the output of an upload until its roots are pinned. Many clients cannot read HTTP
//! trailers, and would take the CID of a root as proof of success.

use std::collections::VecDeque;

use bytes::Bytes;
use cluster_http::admission::Spool;
use futures::{StreamExt as _, TryStreamExt as _};

use crate::{Error, Items, Result};

/// Maximum size of the held lines that are not about roots, which is enough for about 300,000
/// files. Beyond it, the oldest of them are sent early.
pub const MAX_HELD_BYTES: usize = 32 << 20;

/// The output lines that wait for the end of the upload.
#[derive(Default)]
pub struct HeldLines {
    lines: Spool,
    /// Whether each of `lines` reports a root.
    are_roots: VecDeque<bool>,
    /// The lines of roots that were skipped when later lines were sent early.
    roots: Spool,
}

impl HeldLines {
    /// Returns whether no line waits.
    pub fn is_empty(&self) -> bool {
        self.are_roots.is_empty() && self.roots.n_bytes() == 0
    }

    /// Adds a line behind the others.
    pub async fn push(&mut self, line: Bytes, is_root: bool) -> Result<()> {
        self.are_roots.push_back(is_root);
        self.lines.push(line).await.map_err(spool_error)
    }

    /// Removes the oldest line that is not about a root, if more than `limit` bytes are held.
    pub async fn pop_excess(&mut self, limit: usize) -> Result<Option<Bytes>> {
        while self.lines.n_bytes() > limit
            && let Some(line) = self.lines.pop().await.map_err(spool_error)?
        {
            if self.are_roots.pop_front() != Some(true) {
                return Ok(Some(line));
            }
            self.roots.push(line).await.map_err(spool_error)?;
        }
        Ok(None)
    }

    /// Streams all lines that still wait, in their order.
    pub fn into_lines(self) -> Items<Bytes> {
        let lines = self.roots.into_stream().chain(self.lines.into_stream());
        lines.map_err(spool_error).boxed()
    }
}

/// Converts the failure of a [`Spool`].
pub fn spool_error(cause: std::io::Error) -> Error {
    Error::internal(cause.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn root_is_never_sent_early() {
        let mut held = HeldLines::default();
        for (line, is_root) in [
            ("a/1", false),
            ("a", true),
            ("b/1", false),
            ("b/2", false),
            ("b", true),
        ] {
            held.push(line.into(), is_root).await.unwrap();
        }

        let mut early = Vec::new();
        while let Some(line) = held.pop_excess(4).await.unwrap() {
            early.push(line);
        }
        assert_eq!(early, ["a/1", "b/1"]);

        let late: Vec<Bytes> = held.into_lines().try_collect().await.unwrap();
        assert_eq!(late, ["a", "b/2", "b"]);
    }
}
