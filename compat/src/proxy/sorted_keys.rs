//! Sorts the keys of a `pin/ls` response that are too many for memory, with an external merge sort.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// Size of one piece of the merged output.
const PIECE_BYTES: usize = 64 << 10;

/// Sorted runs of the members of a JSON object, in a temporary file. All methods perform blocking
/// I/O.
pub(super) struct Runs {
    file: Arc<File>,
    runs: Vec<Range<u64>>,
}

impl Runs {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            file: Arc::new(tempfile::tempfile()?),
            runs: Vec::new(),
        })
    }

    /// Adds members such as `"CID":{…}`. They must have no line breaks.
    pub(super) fn push(&mut self, mut members: Vec<Vec<u8>>) -> io::Result<()> {
        members.sort_unstable();
        let text = members.join(&b'\n');
        (&*self.file).write_all(&text)?;

        let start = self.runs.last().map_or(0, |run| run.end);
        self.runs.push(start..start + text.len() as u64);
        Ok(())
    }

    pub(super) fn merge(self) -> io::Result<Merge> {
        let mut merge = Merge::default();
        for (at, rest) in self.runs.into_iter().enumerate() {
            let file = Arc::clone(&self.file);
            merge.runs.push(BufReader::new(Run { file, rest }));
            merge.advance(at)?;
        }
        Ok(merge)
    }
}

/// The unread part of one run.
struct Run {
    file: Arc<File>,
    rest: Range<u64>,
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n_left = usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX);
        let n_wanted = buffer.len().min(n_left);
        let n_read = self
            .file
            .read_at(&mut buffer[..n_wanted], self.rest.start)?;
        self.rest.start += n_read as u64;
        Ok(n_read)
    }
}

/// Yields the members of all runs in order, each key once. All methods perform blocking I/O.
#[derive(Default)]
pub(super) struct Merge {
    runs: Vec<BufReader<Run>>,
    /// The next member of each run, with the number of that run.
    heads: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
    previous: Vec<u8>,
}

impl Merge {
    /// Returns the next members, separated by commas. The piece is empty at the end.
    pub(super) fn next_piece(&mut self) -> io::Result<Vec<u8>> {
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES
            && let Some(Reverse((member, at))) = self.heads.pop()
        {
            self.advance(at)?;
            if key_of(&member) == key_of(&self.previous) {
                continue;
            }

            if !self.previous.is_empty() {
                piece.push(b',');
            }
            piece.extend_from_slice(&member);
            self.previous = member;
        }
        Ok(piece)
    }

    fn advance(&mut self, at: usize) -> io::Result<()> {
        let mut member = Vec::new();
        if self.runs[at].read_until(b'\n', &mut member)? > 0 {
            member.pop_if(|byte| *byte == b'\n');
            self.heads.push(Reverse((member, at)));
        }
        Ok(())
    }
}

/// No encoding of a CID has a colon.
fn key_of(member: &[u8]) -> Option<&[u8]> {
    member.split(|byte| *byte == b':').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_merged_in_order_and_without_repeated_keys() {
        let member = |n: usize| format!(r#""{n:05}":{{"Type":"recursive"}}"#);
        let mut runs = Runs::new().unwrap();
        for step in [3, 2, 20_000] {
            let numbers = (0..10_000).step_by(step).rev();
            runs.push(numbers.map(|n| member(n).into_bytes()).collect())
                .unwrap();
        }
        runs.push(Vec::new()).unwrap();

        let mut merge = runs.merge().unwrap();
        let pieces = std::iter::repeat_with(|| merge.next_piece().unwrap());
        let text: Vec<u8> = pieces
            .take_while(|piece| !piece.is_empty())
            .flatten()
            .collect();

        let numbers = (0..10_000).filter(|n| n % 2 == 0 || n % 3 == 0);
        let expected: Vec<String> = numbers.map(member).collect();
        assert_eq!(String::from_utf8(text).unwrap(), expected.join(","));
    }
}
