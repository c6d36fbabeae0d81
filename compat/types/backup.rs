//! The backup format: a header line, one line per pin (as in `state export`), and a trailer line.
//!
//! ```text
//! {"ipfs_cluster_backup":1,"peer":"12D3Koo…","created_at":"2026-01-01T00:00:00Z","warning":""}
//! {"replication_factor_min":-1,…}
//! {"end_of_backup":true,"pins":1,"sha256":"…"}
//! ```
//!
//! The line of a pin with file names has the further key `file_names`, which Go's import skips.
//!
//! The checksum covers every byte before the trailer. Every line, including the trailer, ends with
//! a line feed.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use crate::go::time::Time;
use crate::model::{Document, MAX_FILE_NAMES, PeerId, Pin};

/// The first bytes of every backup.
pub const MAGIC: &[u8] = b"{\"ipfs_cluster_backup\":";

/// The first bytes of the trailer line.
const TRAILER: &[u8] = b"{\"end_of_backup\":";

/// Version of the backup format.
const VERSION: u64 = 1;

/// Upper bound of the size of a backup without pins.
const MAX_EMPTY_BYTES: u64 = 64 << 10;

/// One line of a backup, verbatim and without the line feed.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Line(Box<RawValue>);

impl Line {
    /// Returns the bytes of the line.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.get().as_bytes()
    }
}

impl Document for Line {
    fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

#[derive(Serialize, Deserialize)]
struct Header {
    ipfs_cluster_backup: u64,
    #[serde(default)]
    peer: String,
    #[serde(default)]
    created_at: String,
    #[serde(default)]
    warning: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    note: String,
}

#[derive(Serialize, Deserialize)]
struct Trailer {
    end_of_backup: bool,
    pins: u64,
    sha256: String,
}

/// The key that a backup adds to the JSON of a pin.
#[derive(Deserialize)]
struct FileNames {
    #[serde(default)]
    file_names: Vec<String>,
}

/// Returns the file names in the JSON of a pin, the oldest first.
pub fn file_names_in(json: &[u8]) -> serde_json::Result<Vec<String>> {
    let mut names = serde_json::from_slice::<FileNames>(json)?.file_names;
    names.truncate(MAX_FILE_NAMES);
    Ok(names)
}

/// Running pin count and checksum of a backup.
#[derive(Default)]
struct Totals {
    n_pins: u64,
    hasher: Sha256,
}

impl Totals {
    fn add(&mut self, line: &[u8]) {
        self.hasher.update(line);
        self.hasher.update(b"\n");
    }

    fn trailer(&self) -> Trailer {
        Trailer {
            end_of_backup: true,
            pins: self.n_pins,
            sha256: hex::encode(self.hasher.clone().finalize()),
        }
    }
}

/// Produces the lines of a backup.
pub struct Encoder(Totals);

impl Encoder {
    /// Returns an encoder and the header line. `warning` explains why the backup may lack pins, or
    /// is empty.
    pub fn begin(
        peer: PeerId,
        created_at: Time,
        warning: String,
    ) -> serde_json::Result<(Self, Line)> {
        Self::begin_with_note(peer, created_at, warning, String::new())
    }

    /// Like [`Self::begin`], with a [`Summary::note`].
    pub fn begin_with_note(
        peer: PeerId,
        created_at: Time,
        warning: String,
        note: String,
    ) -> serde_json::Result<(Self, Line)> {
        let header = Header {
            ipfs_cluster_backup: VERSION,
            peer: peer.to_string(),
            created_at: created_at.truncate_to_secs().to_string(),
            warning,
            note,
        };
        let header = Line(serde_json::value::to_raw_value(&header)?);

        let mut totals = Totals::default();
        totals.add(header.as_bytes());
        Ok((Self(totals), header))
    }

    /// Returns an encoder for a backup whose first line the caller has written, for example with
    /// further keys.
    pub fn after_header(header: &[u8]) -> Self {
        let mut totals = Totals::default();
        totals.add(header);
        Self(totals)
    }

    /// Adds the line of a pin, which the caller has written, to the checksum.
    pub fn count_pin(&mut self, line: &[u8]) {
        self.0.add(line);
        self.0.n_pins += 1;
    }

    /// Returns the line for `pin` and adds it to the checksum.
    pub fn pin(&mut self, pin: &Pin) -> serde_json::Result<Line> {
        self.pin_with_file_names(pin, &[])
    }

    /// Like [`Self::pin`], with the file names of the pin, the oldest first.
    pub fn pin_with_file_names(&mut self, pin: &Pin, names: &[&str]) -> serde_json::Result<Line> {
        let mut json = Vec::new();
        pin.write_json(&mut json);
        if !names.is_empty() {
            json.pop();
            json.extend_from_slice(b",\"file_names\":");
            serde_json::to_writer(&mut json, names)?;
            json.push(b'}');
        }

        self.count_pin(&json);
        serde_json::from_slice(&json)
    }

    /// Returns the last line of the backup, which holds the pin count and the checksum.
    pub fn finish(self) -> serde_json::Result<Line> {
        serde_json::value::to_raw_value(&self.0.trailer()).map(Line)
    }
}

/// The reason why a backup failed verification.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The backup is truncated: its final checksum line is missing. Holds the number of pins read.
    #[error("the backup is incomplete: it ends after {0} pins, without its last line")]
    Incomplete(u64),
    /// The backup is malformed, or does not match the pin count or checksum in its trailer.
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    /// The backup has a format version that this release cannot read.
    #[error(
        "the backup has format {0}, and this program reads format {VERSION}; use a newer release"
    )]
    Version(u64),
}

/// Information about a verified backup.
#[derive(Debug)]
#[non_exhaustive]
pub struct Summary {
    /// Number of pins in the backup.
    pub n_pins: u64,
    /// Explains why the backup may lack pins. Empty if there is no such warning.
    pub warning: String,
    /// Names the peers whose latest changes may be missing, although a majority has confirmed
    /// the backup. Empty if there are none.
    pub note: String,
}

/// Verifies a backup line by line.
#[derive(Default)]
pub struct Verifier {
    totals: Totals,
    header: Option<Header>,
    has_ended: bool,
}

impl Verifier {
    /// Checks the next line, given without its line feed. Returns `true` if the line holds a pin.
    pub fn check(&mut self, line: &[u8]) -> Result<bool, Error> {
        if self.has_ended {
            return Err(Error::Damaged("more text follows its last line".into()));
        }

        if self.header.is_none() {
            let header: Header = parse(line, "first")?;
            if header.ipfs_cluster_backup != VERSION {
                return Err(Error::Version(header.ipfs_cluster_backup));
            }
            self.header = Some(header);
            self.totals.add(line);
            return Ok(false);
        }

        if !line.starts_with(TRAILER) {
            self.totals.add(line);
            self.totals.n_pins += 1;
            return Ok(true);
        }

        let written: Trailer = parse(line, "last")?;
        let found = self.totals.trailer();
        if written.pins != found.pins {
            return Err(Error::Damaged(format!(
                "it has {} pins instead of {}",
                found.pins, written.pins
            )));
        }
        if written.sha256 != found.sha256 {
            return Err(Error::Damaged(
                "its content does not match its checksum".into(),
            ));
        }

        self.has_ended = true;
        Ok(false)
    }

    /// Checks that the backup is complete. Call this after the last line.
    pub fn finish(&self) -> Result<Summary, Error> {
        let n_pins = self.totals.n_pins;
        let header = match &self.header {
            Some(header) if self.has_ended => header,
            _ => return Err(Error::Incomplete(n_pins)),
        };

        Ok(Summary {
            n_pins,
            warning: header.warning.clone(),
            note: header.note.clone(),
        })
    }
}

/// Returns whether pins could be lost if an empty pinset replaced the file at `path`. That is so
/// for every regular file that is neither empty nor a complete backup without pins. Performs
/// blocking I/O.
pub fn may_hold_pins(path: &Path) -> bool {
    let n_bytes = match path.metadata() {
        Ok(file) if file.is_file() => file.len(),
        _ => return false,
    };
    if n_bytes > MAX_EMPTY_BYTES {
        return true;
    }

    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_EMPTY_BYTES).read_to_end(&mut bytes));
    if read.is_err() {
        return n_bytes > 0;
    }

    let text = bytes.trim_ascii();
    !text.is_empty() && !is_backup_without_pins(text)
}

fn is_backup_without_pins(text: &[u8]) -> bool {
    let mut verifier = Verifier::default();
    let has_no_pins = text
        .split(|byte| *byte == b'\n')
        .all(|line| matches!(verifier.check(line), Ok(false)));
    has_no_pins && verifier.finish().is_ok()
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8], which: &str) -> Result<T, Error> {
    serde_json::from_slice(line)
        .map_err(|cause| Error::Damaged(format!("its {which} line cannot be read: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup_of(pins: &[Pin]) -> Vec<u8> {
        let (mut encoder, header) =
            Encoder::begin(PeerId::random(), Time::now(), String::new()).unwrap();
        let mut lines = vec![header];
        lines.extend(pins.iter().map(|pin| encoder.pin(pin).unwrap()));
        lines.push(encoder.finish().unwrap());
        lines
            .iter()
            .flat_map(|line| [line.as_bytes(), b"\n"].concat())
            .collect()
    }

    #[test]
    fn only_empty_files_and_complete_empty_backups_hold_no_pins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pins.backup");
        assert!(!may_hold_pins(&path) && !may_hold_pins(directory.path()));
        let pin = Pin::new(
            "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq"
                .parse()
                .unwrap(),
        );
        let empty = backup_of(&[]);
        let header = empty.split(|byte| *byte == b'\n').next().unwrap().to_vec();
        for (content, expected) in [
            (Vec::new(), false),
            (empty, false),
            (header, true),
            (backup_of(&[pin]), true),
            (b"{\"cid\":\"x\"}\n".to_vec(), true),
            (vec![b'x'; 1 << 17], true),
        ] {
            std::fs::write(&path, &content).unwrap();
            assert_eq!(may_hold_pins(&path), expected, "{} bytes", content.len());
        }
    }
}
