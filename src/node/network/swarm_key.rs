//! Loads the pre-shared key of a private IPFS network from `swarm.key` in the node's directory or
//! the configuration directory. The format is Kubo's. Go: go-libp2p `core/pnet/codec.go`.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_config::{Config, Embedded, write_private};
use cluster_types::text;
use libp2p::pnet::PreSharedKey;
use multihash_codetable::{Code, MultihashDigest as _};
use tracing::{info, warn};

use crate::error::Error;

const FILE: &str = "swarm.key";
/// A file whose presence makes a missing key an error.
const MARKER: &str = "swarm.key.required";
const HEADER: &str = "/key/swarm/psk/1.0.0/";
/// Maximum size of a `swarm.key` file.
const MAX_BYTES: usize = 4096;

/// Why a file holds no key. Messages match go-libp2p's if it has the same error.
#[derive(Debug, PartialEq, thiserror::Error)]
enum Malformed {
    #[error("a key has at most {MAX_BYTES} bytes, this one {0}")]
    TooLarge(usize),
    #[error("{0}")]
    Text(&'static str),
    #[error("expected file header {HEADER}, got: {0}")]
    Header(String),
    #[error("unknown encoding: {0}")]
    Encoding(String),
    #[error(transparent)]
    Hex(#[from] hex::FromHexError),
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error("the key has {0} bytes instead of 32")]
    Length(usize),
}

/// Returns the key in the directories of a node, whatever its peer's configuration requires.
/// Performs blocking I/O.
pub fn find(config: &Embedded, config_dir: &Path) -> Result<Option<[u8; 32]>, Error> {
    read(&[&config.path(config_dir), config_dir], false)
}

/// Returns the key that a peer's embedded node would use. Fails if the node is private and lacks
/// it. Performs blocking I/O.
pub fn of_peer(config: &Config) -> Result<Option<[u8; 32]>, Error> {
    let is_required = config.network.private && config.embedded.present;
    read(
        &[&config.embedded.path(&config.folder), &config.folder],
        is_required,
    )
}

/// Derives a key from a cluster secret. The key does not reveal the secret, so it can be given to
/// other IPFS nodes.
pub fn derive(secret: &[u8; 32]) -> [u8; 32] {
    let hash = Code::Sha2_256
        .digest(&[b"ipfs-cluster swarm key\n".as_slice(), secret.as_slice()].concat());
    let mut key = [0; 32];
    key.copy_from_slice(hash.digest());
    key
}

/// Writes `swarm.key` into a directory, readable only by its owner. Performs blocking I/O.
pub fn save(dir: &Path, key: &[u8; 32]) -> Result<(), cluster_config::Error> {
    write_private(
        &dir.join(FILE),
        &format!("{HEADER}\n/base16/\n{}\n", hex::encode(key)),
    )
}

/// Marks a directory, so that its node refuses to start without a key. Performs blocking I/O.
pub fn require(dir: &Path) -> Result<(), cluster_config::Error> {
    write_private(
        &dir.join(MARKER),
        "While this file exists, the IPFS node does not start without a swarm.key.\n",
    )
}

/// Marks the directory of a private node, which can outlive the configuration. Performs blocking
/// I/O.
pub(crate) fn mark_repository(node_dir: &Path) {
    if node_dir.join(MARKER).exists() {
        return;
    }

    // A node with a full disk must still start, so that it can collect garbage.
    if let Err(cause) = require(node_dir) {
        warn!(target: "node", "cannot mark the repository as private: {cause}");
    }
}

/// Like [`read`], and logs the key's fingerprint.
pub(crate) fn load(dirs: &[&Path], is_required: bool) -> Result<Option<[u8; 32]>, Error> {
    let key = read(dirs, is_required)?;
    if let Some(key) = key {
        info!(target: "node", routine = true, "Swarm is limited to private network of peers with the swarm key");
        info!(target: "node", routine = true, "Swarm key fingerprint: {}", PreSharedKey::new(key).fingerprint());
    }
    Ok(key)
}

/// Reads `swarm.key` from the first directory that has it. `None` means that the node joins the
/// public network.
pub(crate) fn read(dirs: &[&Path], is_required: bool) -> Result<Option<[u8; 32]>, Error> {
    for path in dirs.iter().map(|dir| dir.join(FILE)) {
        let failed = |cause: &dyn std::fmt::Display| {
            Error::Start(format!(
                "failed to configure private network: {}: {cause}",
                path.display()
            ))
        };

        let bytes = match std::fs::read(&path) {
            Ok(bytes) => text::to_utf8(bytes),
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => continue,
            Err(cause) => return Err(failed(&cause)),
        };
        return parse(&bytes).map(Some).map_err(|cause| failed(&cause));
    }

    let markers = dirs.iter().map(|dir| dir.join(MARKER));
    let mut steps: Vec<String> = markers
        .filter(|marker| marker.exists())
        .map(|marker| format!("delete {}", marker.display()))
        .collect();
    if is_required {
        steps.push("set ipfs_connector.network.private to false".to_owned());
    }
    if steps.is_empty() {
        return Ok(None);
    }

    let path = dirs.last().map(|dir| dir.join(FILE)).unwrap_or_default();
    Err(Error::Start(format!(
        "the IPFS node is private, but its {FILE} is missing. Copy it from a member or a backup to \
         {}, or {} to publish the node's content on the public IPFS network",
        path.display(),
        steps.join(" and ")
    )))
}

/// Splits off the first line, and returns it without its terminator, together with the remaining
/// bytes.
fn split_line(bytes: &[u8], terminator: u8) -> Result<(&[u8], &[u8]), Malformed> {
    let end = bytes
        .iter()
        .position(|byte| *byte == terminator)
        .ok_or(Malformed::Text("EOF"))?;
    Ok((bytes[..end].trim_ascii_end(), &bytes[end + 1..]))
}

/// Returns a line for an error message, unless it is long enough to contain the key.
fn quoted(line: &[u8]) -> &str {
    let text = str::from_utf8(line).ok().filter(|text| text.len() < 32);
    text.unwrap_or("a line that may contain the key")
}

fn parse(bytes: &[u8]) -> Result<[u8; 32], Malformed> {
    if bytes.len() > MAX_BYTES {
        return Err(Malformed::TooLarge(bytes.len()));
    }

    text::check_start(bytes).map_err(Malformed::Text)?;

    // The header decides how lines end, because a binary key may contain both CR and LF.
    let before_lf = bytes
        .split(|byte| *byte == b'\n')
        .next()
        .unwrap_or_default();
    let terminator = if before_lf.trim_ascii_end().contains(&b'\r') {
        b'\r'
    } else {
        b'\n'
    };

    let (header, rest) = split_line(bytes, terminator)?;
    if header != HEADER.as_bytes() {
        return Err(Malformed::Header(quoted(header).into()));
    }

    let (encoding, rest) = split_line(rest, terminator)?;
    let key = match encoding {
        b"/bin/" => rest.to_vec(),
        b"/base16/" => {
            let digits = rest.get(..64).unwrap_or(rest.trim_ascii_end());
            hex::decode(digits)?
        }
        b"/base64/" => {
            let digits: Vec<u8> = rest
                .iter()
                .copied()
                .filter(|byte| !b"\r\n".contains(byte))
                .collect();
            STANDARD.decode(digits)?
        }
        other => return Err(Malformed::Encoding(quoted(other).into())),
    };

    key.first_chunk::<32>()
        .copied()
        .ok_or(Malformed::Length(key.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_repository_needs_a_key_with_a_new_configuration() {
        let [node, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());

        mark_repository(node.path());

        assert!(read(&[node.path(), new.path()], false).is_err());
    }

    #[test]
    fn key_is_parsed_in_each_encoding_and_errors_name_the_cause() {
        let key: [u8; 32] = std::array::from_fn(|n| n as u8 + 60);
        let written = |encoding: &str, body: &[u8]| {
            parse(
                &[
                    format!("/key/swarm/psk/1.0.0/\r\n/{encoding}/\n").as_bytes(),
                    body,
                ]
                .concat(),
            )
        };
        assert_eq!(written("bin", &key), Ok(key));
        assert_eq!(written("base16", hex::encode(key).as_bytes()), Ok(key));
        assert_eq!(
            written("base16", format!("{}\n", hex::encode_upper(key)).as_bytes()),
            Ok(key)
        );
        assert_eq!(
            written("base64", format!("{}\n", STANDARD.encode(key)).as_bytes()),
            Ok(key)
        );
        for (refused, expected) in [
            (written("bin", &key[..31]), "31 bytes instead of 32"),
            (written("base16", b"abcd\n"), "2 bytes instead of 32"),
            (written("base17", b""), "unknown encoding: /base17/"),
            (
                parse(b"hello\n"),
                "expected file header /key/swarm/psk/1.0.0/, got: hello",
            ),
            (
                parse(format!("{}\n", hex::encode(key)).as_bytes()),
                "got: a line that may",
            ),
            (parse(b""), "EOF"),
        ] {
            let refused = refused.unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn key_may_have_any_line_ends() {
        let key = [b'\n'; 32];
        for end in ["\n", "\r\n", "\r"] {
            for (encoding, body) in [
                ("bin", key.to_vec()),
                ("base16", format!("{}{end}", hex::encode(key)).into_bytes()),
                (
                    "base64",
                    format!("{}{end}", STANDARD.encode(key)).into_bytes(),
                ),
            ] {
                let bytes = [format!("{HEADER}{end}/{encoding}/{end}").into_bytes(), body].concat();
                assert_eq!(parse(&bytes), Ok(key), "{encoding} {end:?}");
            }
        }
    }

    /// Peers of different versions must derive the same key.
    #[test]
    fn derived_key_is_stable_and_can_be_saved() {
        let dir = tempfile::tempdir().unwrap();
        let key = derive(&[7; 32]);
        assert_eq!(
            hex::encode(key),
            "6de44cb48fa3cb28a22fc262fbda5c5b6e7f10bb5cf0766fc0742f4b5dba5fcf"
        );
        save(dir.path(), &key).unwrap();
        assert_eq!(find(&Embedded::default(), dir.path()).unwrap(), Some(key));
    }

    #[test]
    fn missing_key_is_an_error_only_if_it_is_required() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(load(&[dir.path()], false).unwrap(), None);
        assert!(load(&[dir.path()], true).is_err());
        require(dir.path()).unwrap();
        assert!(
            load(&[dir.path()], false)
                .unwrap_err()
                .to_string()
                .contains("swarm.key is missing")
        );
        save(dir.path(), &[7; 32]).unwrap();
        assert_eq!(load(&[dir.path()], false).unwrap(), Some([7; 32]));
    }

    #[test]
    fn key_with_bom_crlf_or_utf16_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("\u{feff}{HEADER}\r\n/base16/\r\n{}\r\n", "0f".repeat(32));
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), wide] {
            std::fs::write(dir.path().join(FILE), bytes).unwrap();
            assert_eq!(load(&[dir.path()], false).unwrap(), Some([0x0f; 32]));
        }
    }
}
