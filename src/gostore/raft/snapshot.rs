//! The snapshots of hashicorp/raft. Each is a directory with `meta.json` and `state.bin`.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc::{CRC_64_XZ, Crc, Table};
use serde::Deserialize;
use wire::msgpack::{Reader, Scanner};

use super::{Position, parse_members};
use crate::bytes::MAX_BLOCK_BYTES;
use crate::directory::{Directory, Input};
use crate::error::{Decoded, Error, InFile as _, damaged, require, unsupported};

/// Amount that is read from `state.bin` at a time.
const READ_BYTES: u64 = 1 << 20;

static CRC64: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_XZ);

/// hashicorp/raft 1.7.3, `file_snapshot.go`, `fileSnapshotMeta`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Meta {
    version: u64,
    index: u64,
    term: u64,
    configuration: Configuration,
    size: u64,
    #[serde(rename = "CRC")]
    crc: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Server>,
}

#[derive(Deserialize)]
struct Server {
    #[serde(rename = "ID")]
    id: String,
}

pub(super) struct Snapshot {
    pub(super) position: Position,
    state_path: PathBuf,
    n_bytes: u64,
    checksum: String,
}

impl Snapshot {
    /// Finds the newest complete snapshot. Their names are `TERM-INDEX-MILLISECONDS`.
    pub(super) fn newest(directory: &Path) -> Result<Option<Self>, Error> {
        if !directory.exists() {
            return Ok(None);
        }

        let numbers = |name: &str| {
            name.split('-')
                .map(|part| part.parse().ok())
                .collect::<Option<Vec<u64>>>()
        };
        let names = Directory::list(directory)?.names;
        let newest = names
            .iter()
            .filter_map(|name| Some((numbers(name)?, name)))
            .max();
        let Some((numbers, name)) = newest else {
            return Ok(None);
        };

        let meta_path = directory.join(name).join("meta.json");
        Self::decode(&meta_path, &numbers)
            .map(Some)
            .in_file(&meta_path)
    }

    fn decode(meta_path: &Path, name: &[u64]) -> Decoded<Self> {
        let meta: Meta =
            serde_json::from_slice(&fs::read(meta_path)?).map_err(|e| damaged(e.to_string()))?;
        if meta.version != 1 {
            return Err(unsupported(format!("the snapshot format {}", meta.version)));
        }
        require(
            name.starts_with(&[meta.term, meta.index]),
            "its term or index differs from its name",
        )?;

        let servers = meta.configuration.servers;
        let members = parse_members(servers.into_iter().map(|server| server.id).collect())?;
        Ok(Self {
            position: Position {
                term: meta.term,
                index: meta.index,
                members,
            },
            state_path: meta_path.with_file_name("state.bin"),
            n_bytes: meta.size,
            checksum: meta.crc,
        })
    }

    /// Visits the keys and values of the pins. The checksum is verified after the last one.
    pub(super) fn scan(&self, visit: impl FnMut(&[u8], &[u8]) -> Decoded<()>) -> Result<(), Error> {
        self.scan_file(visit).in_file(&self.state_path)
    }

    fn scan_file(&self, mut visit: impl FnMut(&[u8], &[u8]) -> Decoded<()>) -> Decoded<()> {
        let input = Input::open(&self.state_path)?;
        require(
            input.len == self.n_bytes,
            "its size differs from the one in meta.json",
        )?;

        let mut digest = CRC64.digest();
        let mut buffer = Vec::new();
        for offset in (0..input.len).step_by(READ_BYTES as usize) {
            let data = input.read_up_to(offset, READ_BYTES)?;
            digest.update(&data);
            buffer.extend(data);

            let mut rest = &buffer[..];
            while let Some(n_bytes) = Scanner::new().scan(rest)? {
                let mut pair = [Vec::new(), Vec::new()];
                Reader::new(rest).record(&["k", "v"], |reader, field| {
                    reader.bytes().map(|b| pair[field] = b)
                })?;
                // The key lacks the slash of a datastore key.
                visit(&[b"/", &pair[0][..]].concat(), &pair[1])?;
                rest = &rest[n_bytes..];
            }

            require(rest.len() < MAX_BLOCK_BYTES, "a pin is too large")?;
            buffer.drain(..buffer.len() - rest.len());
        }

        let is_intact =
            buffer.is_empty() && STANDARD.encode(digest.finalize().to_be_bytes()) == self.checksum;
        require(is_intact, "its checksum differs from the one in meta.json")
    }
}
