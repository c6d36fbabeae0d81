//! The private keys of IPNS names, and the file formats in which Kubo exports them.
//!
//! Keys are stored in `keystore` in the node's directory. As in Kubo, each key is a file named
//! `key_` plus the key's name in base32. The node reads a key whenever it needs it, so another
//! process may add keys while the node runs.

use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use base::protobuf::{Fields, Value as Field, put_bytes, put_number};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_compat::file::sync_parent;
use libp2p::identity::{KeyType, Keypair, secp256k1};
use multibase::Base;

use super::{SELF, ipns};
use crate::error::Error;

/// Maximum size of an imported key file.
pub const MAX_KEY_BYTES: usize = 16 << 10;
/// Maximum length of a key's name in bytes, which keeps the encoded file name within file system
/// limits.
pub(super) const MAX_KEY_NAME: usize = 120;

const PEM_BEGIN: &str = "-----BEGIN PRIVATE KEY-----";
const PEM_END: &str = "-----END PRIVATE KEY-----";
/// DER tags, and the contents of the PKCS #8 algorithm identifiers of RFC 8410, RFC 8017 and
/// RFC 5480.
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
const ED25519_ALGORITHM: &[u8] = b"\x06\x03\x2b\x65\x70";
const SECP256K1_ALGORITHM: &[u8] =
    b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x0a";
const RSA_ALGORITHM: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";

/// The format of an exported key. Neither format is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyFormat {
    /// libp2p's `PrivateKey` message, which the keystore uses too.
    Protobuf,
    /// PKCS #8 in PEM, for Ed25519, secp256k1 and RSA keys.
    Pem,
}

impl KeyFormat {
    /// Returns Kubo's name for the format.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Protobuf => "libp2p-protobuf-cleartext",
            Self::Pem => "pem-pkcs8-cleartext",
        }
    }

    /// Returns the format with the given name.
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Protobuf, Self::Pem]
            .into_iter()
            .find(|format| format.name() == name)
    }
}

/// A valid private key.
pub struct PrivateKey {
    pub(in super::super) keypair: Keypair,
    /// The key in [`KeyFormat::Protobuf`]. It is kept because `Keypair` cannot encode RSA keys.
    protobuf: Vec<u8>,
}

impl PrivateKey {
    pub(in super::super) fn of(keypair: Keypair) -> Result<Self, Error> {
        let protobuf = keypair
            .to_protobuf_encoding()
            .map_err(|cause| Error::message(cause.to_string()))?;
        Ok(Self { keypair, protobuf })
    }

    /// Decodes a key file.
    pub fn decode(bytes: &[u8], format: KeyFormat) -> Result<Self, Error> {
        let invalid = |cause: &dyn std::fmt::Display| {
            Error::message(format!(
                "unable to unmarshall format={}: {cause}",
                format.name()
            ))
        };
        let protobuf = match format {
            KeyFormat::Protobuf if bytes.trim_ascii_start().starts_with(b"-----BEGIN ") => {
                return Err(Error::message(format!(
                    "unexpected PEM block for format={}: try again with format={}",
                    format.name(),
                    KeyFormat::Pem.name()
                )));
            }
            KeyFormat::Protobuf => bytes.to_vec(),
            KeyFormat::Pem => pem_to_protobuf(bytes).ok_or_else(|| {
                invalid(
                    &"expected an unencrypted Ed25519, secp256k1 or RSA key in a PRIVATE KEY block",
                )
            })?,
        };
        let keypair =
            Keypair::from_protobuf_encoding(&protobuf).map_err(|cause| invalid(&cause))?;
        Ok(Self { keypair, protobuf })
    }

    /// Encodes the key as Kubo's `key export` does.
    pub fn encode(&self, format: KeyFormat) -> Result<Vec<u8>, Error> {
        if format == KeyFormat::Protobuf {
            return Ok(self.protobuf.clone());
        }
        let mut fields = Fields::new(&self.protobuf);
        let mut data = &[][..];
        while let Ok(Some(field)) = fields.next() {
            if let (2, Field::Bytes(bytes)) = field {
                data = bytes;
            }
        }
        let (algorithm, key) = match (self.keypair.key_type(), data.first_chunk::<32>()) {
            (KeyType::Ed25519, Some(seed)) => (ED25519_ALGORITHM, der(OCTET_STRING, seed)),
            // This is the `ECPrivateKey` of RFC 5915, without the optional public key.
            (KeyType::Secp256k1, Some(secret)) => (
                SECP256K1_ALGORITHM,
                der(
                    SEQUENCE,
                    &[der(INTEGER, &[1]), der(OCTET_STRING, secret)].concat(),
                ),
            ),
            (KeyType::RSA, _) => (RSA_ALGORITHM, data.to_vec()),
            (other, _) => {
                let supported = KeyFormat::Protobuf.name();
                return Err(Error::message(format!(
                    "a key of type {other} needs format={supported}"
                )));
            }
        };
        let info = [
            der(INTEGER, &[0]),
            der(SEQUENCE, algorithm),
            der(OCTET_STRING, &key),
        ]
        .concat();
        // 48 bytes give the 64 characters of a PEM line.
        let lines: Vec<String> = der(SEQUENCE, &info)
            .chunks(48)
            .map(|line| STANDARD.encode(line))
            .collect();
        Ok(format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", lines.join("\n")).into_bytes())
    }

    /// Returns the peer ID of the key.
    pub fn peer(&self) -> libp2p::PeerId {
        self.keypair.public().to_peer_id()
    }

    /// Returns the IPNS name of the key in base 36.
    pub fn ipns_name(&self) -> String {
        multibase::encode(
            Base::Base36Lower,
            ipns::name_cid(&self.keypair.public().to_peer_id()).to_bytes(),
        )
    }
}

/// Encodes a DER value.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let len: Vec<u8> = content
        .len()
        .to_be_bytes()
        .into_iter()
        .skip_while(|byte| *byte == 0)
        .collect();
    match content.len() {
        short @ 0..=0x7f => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | len.len() as u8], &len[..], content].concat(),
    }
}

/// Splits DER into the content of its first value, which must have the given tag, and the bytes
/// after that value.
fn split_der(tag: u8, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes.strip_prefix(&[tag])? {
        [len @ 0..=0x7f, rest @ ..] | [0x81, len, rest @ ..] => {
            rest.split_at_checked(usize::from(*len))
        }
        [0x82, high, low, rest @ ..] => {
            rest.split_at_checked(usize::from(u16::from_be_bytes([*high, *low])))
        }
        _ => None,
    }
}

fn pem_to_protobuf(pem: &[u8]) -> Option<Vec<u8>> {
    let (text, _) = str::from_utf8(pem)
        .ok()?
        .split_once(PEM_BEGIN)?
        .1
        .split_once(PEM_END)?;
    let bytes = STANDARD
        .decode(text.split_whitespace().collect::<String>())
        .ok()?;
    let (_version, rest) = split_der(INTEGER, split_der(SEQUENCE, &bytes)?.0)?;
    let (algorithm, rest) = split_der(SEQUENCE, rest)?;
    let (key, _) = split_der(OCTET_STRING, rest)?;
    match algorithm {
        ED25519_ALGORITHM => {
            let seed = split_der(OCTET_STRING, key)?.0.to_vec();
            Keypair::ed25519_from_bytes(seed)
                .ok()?
                .to_protobuf_encoding()
                .ok()
        }
        SECP256K1_ALGORITHM => {
            let ([1], rest) = split_der(INTEGER, split_der(SEQUENCE, key)?.0)? else {
                return None;
            };
            let (secret, _) = split_der(OCTET_STRING, rest)?;
            // Some encoders drop the leading zeros of the secret.
            let padded = [&vec![0; 32_usize.checked_sub(secret.len())?], secret].concat();
            let secret = secp256k1::SecretKey::try_from_bytes(padded).ok()?;
            Keypair::from(secp256k1::Keypair::from(secret))
                .to_protobuf_encoding()
                .ok()
        }
        RSA_ALGORITHM => {
            let mut protobuf = Vec::new();
            put_number(&mut protobuf, 1, 0);
            put_bytes(&mut protobuf, 2, key);
            Some(protobuf)
        }
        _ => None,
    }
}

/// The named keys of a node, which exclude its own key `self`. All methods perform blocking I/O.
#[derive(Debug, Clone)]
pub struct Keystore {
    dir: PathBuf,
}

fn file_name(name: &str) -> String {
    format!("key_{}", Base::Base32Lower.encode(name))
}

fn failed(path: &Path, cause: impl std::fmt::Display) -> Error {
    Error::message(format!("{}: {cause}", path.display()))
}

impl Keystore {
    /// Returns the keystore of the node whose data is in the given directory.
    pub fn new(node_dir: &Path) -> Self {
        Self {
            dir: node_dir.join("keystore"),
        }
    }

    /// Returns the path of a key's file.
    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(file_name(name))
    }

    /// Loads a key by its name.
    pub fn get(&self, name: &str) -> Result<Option<PrivateKey>, Error> {
        let path = self.path(name);
        match std::fs::read(&path) {
            Ok(bytes) => PrivateKey::decode(&bytes, KeyFormat::Protobuf)
                .map(Some)
                .map_err(|cause| failed(&path, cause)),
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(failed(&path, cause)),
        }
    }

    /// Loads all keys, sorted by name.
    pub fn list(&self) -> Result<Vec<(String, PrivateKey)>, Error> {
        let mut keys = Vec::new();
        let files = match std::fs::read_dir(&self.dir) {
            Ok(files) => files,
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(keys),
            Err(cause) => return Err(failed(&self.dir, cause)),
        };
        for file in files {
            let file = file.map_err(|cause| failed(&self.dir, cause))?.file_name();
            let name = file
                .to_str()
                .and_then(|name| Base::Base32Lower.decode(name.strip_prefix("key_")?).ok());
            // Files whose names are not encoded key names are ignored.
            let Some(Ok(name)) = name.map(String::from_utf8) else {
                continue;
            };
            keys.extend(self.get(&name)?.map(|key| (name, key)));
        }
        keys.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(keys)
    }

    /// Stores a key durably under a name that is not in use.
    pub fn insert(&self, name: &str, key: &PrivateKey) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::message("key name must be at least one character"));
        }
        if name.len() > MAX_KEY_NAME {
            return Err(Error::message(format!(
                "the name of a key has at most {MAX_KEY_NAME} bytes: {name}"
            )));
        }
        let _lock = self.lock().map_err(|cause| failed(&self.dir, cause))?;
        if name == SELF || self.get(name)?.is_some() {
            return Err(Error::message(format!(
                "key with name '{name}' already exists"
            )));
        }
        self.write(name, &key.protobuf)
            .map_err(|cause| failed(&self.dir, cause))
    }

    /// Renames a key durably. Returns whether it replaced an existing key.
    pub(super) fn rename(&self, from: &str, to: &str, may_replace: bool) -> Result<bool, Error> {
        let _lock = self.lock().map_err(|cause| failed(&self.dir, cause))?;
        let replaces = self.get(to)?.is_some();
        if replaces && !may_replace {
            return Err(Error::message(
                "key by that name already exists, refusing to overwrite",
            ));
        }
        let path = self.path(to);
        std::fs::rename(self.path(from), &path)
            .and_then(|()| sync_parent(&path))
            .map_err(|cause| failed(&path, cause))?;
        Ok(replaces)
    }

    /// Removes a key durably.
    pub(super) fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        std::fs::remove_file(&path)
            .and_then(|()| sync_parent(&path))
            .map_err(|cause| failed(&path, cause))
    }

    /// Creates the directory if it is missing, and excludes other threads and processes from taking
    /// a name until the returned file is closed.
    fn lock(&self) -> io::Result<std::fs::File> {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.dir)?;
        sync_parent(&self.dir)?;
        let directory = std::fs::File::open(&self.dir)?;
        // Some network file systems cannot lock a directory.
        if let Err(cause) = directory.lock() {
            tracing::warn!(
                "cannot lock {}; add one key at a time: {cause}",
                self.dir.display()
            );
        }
        Ok(directory)
    }

    /// Writes a key's file atomically and durably. The caller holds the lock.
    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let part = self.dir.join(format!(".{}", file_name(name)));
        let mut out = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&part)?;
        out.write_all(bytes)?;
        out.sync_all()?;
        std::fs::rename(part, self.path(name))?;
        std::fs::File::open(&self.dir)?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_inserts_store_the_key_whose_insert_succeeded() {
        let dir = tempfile::tempdir().unwrap();
        let keystore = Keystore::new(dir.path());
        let start = std::sync::Barrier::new(8);
        let insert = || {
            let key = PrivateKey::of(Keypair::generate_ed25519()).unwrap();
            start.wait();
            keystore.insert("site", &key).ok().map(|()| key.ipns_name())
        };
        let mut accepted: Vec<String> = Vec::new();
        std::thread::scope(|scope| {
            let threads: [_; 8] = std::array::from_fn(|_| scope.spawn(insert));
            accepted.extend(
                threads
                    .into_iter()
                    .filter_map(|thread| thread.join().unwrap()),
            );
        });
        assert_eq!(
            accepted,
            [keystore.get("site").unwrap().unwrap().ipns_name()]
        );
    }

    #[test]
    fn secp256k1_key_survives_pem() {
        let key = PrivateKey::of(Keypair::generate_secp256k1()).unwrap();
        let pem = key.encode(KeyFormat::Pem).unwrap();
        assert_eq!(
            PrivateKey::decode(&pem, KeyFormat::Pem).unwrap().protobuf,
            key.protobuf
        );
    }

    #[test]
    fn damaged_pem_keys_cause_no_panic() {
        let key = PrivateKey::of(Keypair::generate_ed25519()).unwrap();
        let pem = String::from_utf8(key.encode(KeyFormat::Pem).unwrap()).unwrap();
        assert_eq!(
            PrivateKey::decode(pem.as_bytes(), KeyFormat::Pem)
                .unwrap()
                .protobuf,
            key.protobuf
        );
        let valid = STANDARD.decode(pem.lines().nth(1).unwrap()).unwrap();
        let decode = |der: &[u8]| {
            let pem = format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", STANDARD.encode(der));
            PrivateKey::decode(pem.as_bytes(), KeyFormat::Pem).is_ok()
        };
        for at in 0..valid.len() {
            assert!(!decode(&valid[..at]));
            for byte in [0, 0x7f, 0x80, 0x81, 0x82, 0xff] {
                decode(&[&valid[..at], &[byte], &valid[at + 1..]].concat());
            }
        }
    }
}
