//! Reads a backup file for an import: forwards its pin lines, and fails if the backup is incomplete
//! or corrupt.

use std::io::{self, BufRead as _, BufReader, Cursor, Read};

use cluster_types::backup::{MAGIC, Verifier};

/// Maximum length of a line in a backup file.
const MAX_LINE_BYTES: u64 = 64 << 20;

/// A reader that yields the pin lines of a backup. Input that is not a backup passes through
/// unchanged.
pub(super) struct BackupReader<R> {
    reader: BufReader<R>,
    input: Input,
    /// Bytes that are ready to be returned to the caller.
    ready: Cursor<Vec<u8>>,
}

enum Input {
    Unknown,
    Export,
    Backup(Box<Verifier>),
    Ended,
}

impl<R: Read> BackupReader<R> {
    pub(super) fn new(reader: R) -> Self {
        Self {
            reader: BufReader::new(reader),
            input: Input::Unknown,
            ready: Cursor::default(),
        }
    }

    /// Reads the rest of the backup's current line into the output buffer and verifies it. The
    /// backup's header and trailer are replaced by empty lines, so that line numbers in error
    /// messages stay correct.
    fn read_line(&mut self) -> io::Result<()> {
        let Input::Backup(verifier) = &mut self.input else {
            return Ok(());
        };

        let line = self.ready.get_mut();
        let n_read = self
            .reader
            .by_ref()
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', line)?;

        if let Some(text) = line.strip_suffix(b"\n") {
            if !verifier.check(text).map_err(io::Error::other)? {
                *line = b"\n".to_vec();
            }
            return Ok(());
        }
        if n_read as u64 == MAX_LINE_BYTES {
            return Err(io::Error::other(format!(
                "a line of the backup has more than {MAX_LINE_BYTES} bytes"
            )));
        }

        let summary = verifier.finish().map_err(io::Error::other)?;
        if !line.is_empty() {
            verifier.check(line).map_err(io::Error::other)?;
        }
        if !summary.warning.is_empty() {
            tracing::warn!(
            target: "service",
            "the backup was saved with a warning: {}",
            summary.warning
            );
        }

        self.input = Input::Ended;
        Ok(())
    }

    /// Reads the first bytes into the output buffer, and learns from them what the input is.
    fn detect_input(&mut self) -> io::Result<()> {
        let mut start = self.reader.by_ref().take(MAGIC.len() as u64);
        start.read_to_end(self.ready.get_mut())?;

        let is_backup = self.ready.get_ref() == MAGIC;
        self.input = if is_backup {
            Input::Backup(Box::default())
        } else {
            Input::Export
        };
        Ok(())
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.ready.position() == self.ready.get_ref().len() as u64 {
            self.ready.set_position(0);
            self.ready.get_mut().clear();

            match self.input {
                Input::Unknown => self.detect_input()?,
                Input::Export => return self.reader.read(out),
                Input::Backup(_) | Input::Ended => {}
            }
            self.read_line()?;
        }

        self.ready.read(out)
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::backup::Encoder;
    use cluster_types::go::time::Time;
    use cluster_types::{PeerId, Pin, PinOptions};
    use wire::crdt_pb::node_cid;

    use super::super::{Error, import};

    fn backup(n_pins: u8) -> String {
        let (mut encoder, header) =
            Encoder::begin(PeerId::random(), Time::now(), String::new()).unwrap();
        let mut lines = vec![header];
        for n in 0..n_pins {
            let options = PinOptions {
                name: format!("pin {n} <ä>\n"),
                ..PinOptions::default()
            };
            lines.push(
                encoder
                    .pin(&Pin::with_options(node_cid(&[n]), options))
                    .unwrap(),
            );
        }
        lines.push(encoder.finish().unwrap());
        lines
            .iter()
            .map(|line| format!("{}\n", str::from_utf8(line.as_bytes()).unwrap()))
            .collect()
    }

    fn read(bytes: &[u8]) -> Result<Vec<String>, Error> {
        import(bytes).map(|pin| Ok(pin?.options.name)).collect()
    }

    #[test]
    fn truncated_or_modified_backup_is_rejected() {
        assert!(read(backup(0).as_bytes()).unwrap().is_empty());
        let intact = backup(2).into_bytes();
        assert_eq!(read(&intact).unwrap(), ["pin 0 <ä>\n", "pin 1 <ä>\n"]);
        for at in 0..intact.len() {
            assert!(at == 0 || read(&intact[..at]).is_err(), "cut at {at}");
            let mut changed = intact.clone();
            changed[at] ^= 1;
            assert!(read(&changed).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn the_error_says_what_is_wrong_with_a_backup() {
        let intact = backup(2);
        let lines: Vec<&str> = intact.split_inclusive('\n').collect();
        for (text, expected) in [
            (lines[..3].concat(), "incomplete: it ends after 2 pins"),
            (
                [lines[0], lines[1], lines[3]].concat(),
                "it has 1 pins instead of 2",
            ),
            (
                intact.replace("pin 0", "pin 9"),
                "does not match its checksum",
            ),
            (intact.repeat(2), "more text follows"),
            (format!("{intact}x"), "more text follows"),
            (intact.replacen(":1,", ":2,", 1), "has format 2"),
            (lines[1..].concat(), "cid"),
        ] {
            let refused = read(text.as_bytes()).unwrap_err().to_string();
            assert!(refused.to_lowercase().contains(expected), "{refused}");
        }
    }
}
