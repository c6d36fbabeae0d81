//! The private keys of IPNS names, and the file formats in which Kubo exports them.
//!
//! Keys are stored in `keystore` in the node's directory. As in Kubo, each key is a file named
//! `key_` plus the key's name in base32. The node reads a key whenever it needs it, so another
//! process may add keys while the node runs.

use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize};
use base::protobuf::{Fields, Value as Field, put_bytes, put_number};
use cluster_types::file::sync_parent;
use libp2p::identity::{KeyType, Keypair, secp256k1};
use multibase::Base;
use pem::{EncodeConfig, LineEnding, Pem};
use pkcs8::der::asn1::{AnyRef, OctetStringRef};
use pkcs8::der::{self, Encode as _, Tag};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, PrivateKeyInfoRef};

use super::{SELF, ipns};
use crate::error::Error;

/// Maximum size of an imported key file.
pub const MAX_KEY_BYTES: usize = 16 << 10;
/// Maximum length of a key's name in bytes, which keeps the encoded file name within file system
/// limits.
pub(super) const MAX_KEY_NAME: usize = 120;

const PEM_LABEL: &str = "PRIVATE KEY";

/// The object identifiers of RFC 8410, RFC 5480, SEC 2 and RFC 8017.
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
const ELLIPTIC_CURVE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
static SECP256K1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.10");
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");

/// The version of the `ECPrivateKey` of RFC 5915.
const EC_KEY_VERSION: u8 = 1;

/// The DER tags that an import reads.
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;

/// The format of an exported key. Neither format is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    /// Returns the private key of a key pair.
    pub fn of(keypair: Keypair) -> Result<Self, Error> {
        let protobuf = keypair.to_protobuf_encoding().map_err(Error::message)?;
        Ok(Self { keypair, protobuf })
    }

    /// Generates an RSA key. This can take seconds.
    pub(in super::super) fn generate_rsa(n_bits: i64) -> Result<Self, Error> {
        let size = match n_bits {
            2048 => KeySize::Rsa2048,
            3072 => KeySize::Rsa3072,
            4096 => KeySize::Rsa4096,
            _ => {
                return Err(Error::message(format!(
                    "invalid key size {n_bits}: rsa keys have 2048, 3072 or 4096 bits"
                )));
            }
        };

        let pkcs8 = RsaKeyPair::generate(size).and_then(|key| key.as_der());
        let protobuf = pkcs8.ok().and_then(|der| pkcs8_to_protobuf(der.as_ref()));
        let protobuf = protobuf.ok_or_else(|| Error::message("cannot generate an RSA key"))?;
        Self::decode(&protobuf, KeyFormat::Protobuf)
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

        let data = self.key_data();
        let info = match (self.keypair.key_type(), data.first_chunk::<32>()) {
            (KeyType::Ed25519, Some(seed)) => ed25519_to_pkcs8(seed),
            (KeyType::Secp256k1, Some(secret)) => secp256k1_to_pkcs8(secret),
            (KeyType::RSA, _) => to_pkcs8(rsa_algorithm(), data),
            (other, _) => {
                let supported = KeyFormat::Protobuf.name();
                return Err(Error::message(format!(
                    "a key of type {other} needs format={supported}"
                )));
            }
        };
        let info = info.map_err(Error::message)?;

        Ok(to_pem(info).into_bytes())
    }

    /// Returns the field `Data` of libp2p's `PrivateKey` message.
    fn key_data(&self) -> &[u8] {
        let mut fields = Fields::new(&self.protobuf);
        let mut data = &[][..];
        while let Ok(Some(field)) = fields.next() {
            if let (2, Field::Bytes(bytes)) = field {
                data = bytes;
            }
        }
        data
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

const fn ed25519_algorithm() -> AlgorithmIdentifierRef<'static> {
    AlgorithmIdentifierRef {
        oid: ED25519,
        parameters: None,
    }
}

fn secp256k1_algorithm() -> AlgorithmIdentifierRef<'static> {
    AlgorithmIdentifierRef {
        oid: ELLIPTIC_CURVE,
        parameters: Some((&SECP256K1).into()),
    }
}

const fn rsa_algorithm() -> AlgorithmIdentifierRef<'static> {
    AlgorithmIdentifierRef {
        oid: RSA,
        parameters: Some(AnyRef::NULL),
    }
}

fn ed25519_to_pkcs8(seed: &[u8]) -> der::Result<Vec<u8>> {
    let key = OctetStringRef::new(seed)?.to_der()?;
    to_pkcs8(ed25519_algorithm(), &key)
}

fn secp256k1_to_pkcs8(secret: &[u8]) -> der::Result<Vec<u8>> {
    // This is the `ECPrivateKey` of RFC 5915, without the optional public key.
    let mut fields = EC_KEY_VERSION.to_der()?;
    fields.extend(OctetStringRef::new(secret)?.to_der()?);
    let key = AnyRef::new(Tag::Sequence, &fields)?.to_der()?;

    to_pkcs8(secp256k1_algorithm(), &key)
}

fn to_pkcs8(algorithm: AlgorithmIdentifierRef<'_>, key: &[u8]) -> der::Result<Vec<u8>> {
    PrivateKeyInfoRef::new(algorithm, OctetStringRef::new(key)?).to_der()
}

fn to_pem(pkcs8: Vec<u8>) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(PEM_LABEL, pkcs8), config)
}

/// Returns the content of the first `PRIVATE KEY` block of a file.
fn from_pem(file: &[u8]) -> Option<Vec<u8>> {
    let text = str::from_utf8(file).ok()?;
    let start = text.find(&format!("-----BEGIN {PEM_LABEL}-----"))?;

    // The parser would take everything before a blank line for headers, which a key does not have.
    let block = text[start..].replace('\n', "\t");
    pem::parse(block).ok().map(Pem::into_contents)
}

/// Splits DER into the content of its first value, which must have the given tag, and the bytes
/// after that value.
///
/// An import accepts more than the parser of `pkcs8`: lengths that are not in their shortest form,
/// any version, and any bytes after the key.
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

fn pem_to_protobuf(file: &[u8]) -> Option<Vec<u8>> {
    pkcs8_to_protobuf(&from_pem(file)?)
}

fn pkcs8_to_protobuf(bytes: &[u8]) -> Option<Vec<u8>> {
    let (info, _) = split_der(SEQUENCE, bytes)?;
    let (_version, rest) = split_der(INTEGER, info)?;
    let (algorithm, rest) = split_der(SEQUENCE, rest)?;
    let (key, _) = split_der(OCTET_STRING, rest)?;

    let algorithm = AnyRef::new(Tag::Sequence, algorithm).ok()?;
    let algorithm: AlgorithmIdentifierRef<'_> = algorithm.decode_as().ok()?;
    if algorithm == ed25519_algorithm() {
        parse_ed25519(key)?.to_protobuf_encoding().ok()
    } else if algorithm == secp256k1_algorithm() {
        parse_secp256k1(key)?.to_protobuf_encoding().ok()
    } else if algorithm == rsa_algorithm() {
        let mut protobuf = Vec::new();
        put_number(&mut protobuf, 1, 0);
        put_bytes(&mut protobuf, 2, key);
        Some(protobuf)
    } else {
        None
    }
}

fn parse_ed25519(key: &[u8]) -> Option<Keypair> {
    let (seed, _) = split_der(OCTET_STRING, key)?;
    Keypair::ed25519_from_bytes(seed.to_vec()).ok()
}

fn parse_secp256k1(key: &[u8]) -> Option<Keypair> {
    let (fields, _) = split_der(SEQUENCE, key)?;
    let ([EC_KEY_VERSION], rest) = split_der(INTEGER, fields)? else {
        return None;
    };
    let (secret, _) = split_der(OCTET_STRING, rest)?;

    // Some encoders drop the leading zeros of the secret.
    let n_zeros = 32_usize.checked_sub(secret.len())?;
    let padded = [&vec![0; n_zeros], secret].concat();
    let secret = secp256k1::SecretKey::try_from_bytes(padded).ok()?;
    Some(secp256k1::Keypair::from(secret).into())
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
        for name in self.names()? {
            if let Some(key) = self.get(&name)? {
                keys.push((name, key));
            }
        }
        Ok(keys)
    }

    /// Returns the sorted names of all keys, whether or not they can be loaded.
    pub fn names(&self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let files = match std::fs::read_dir(&self.dir) {
            Ok(files) => files,
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(names),
            Err(cause) => return Err(failed(&self.dir, cause)),
        };

        for file in files {
            let file = file.map_err(|cause| failed(&self.dir, cause))?.file_name();
            let name = file
                .to_str()
                .and_then(|name| Base::Base32Lower.decode(name.strip_prefix("key_")?).ok());
            // Files whose names are not encoded key names are ignored.
            if let Some(Ok(name)) = name.map(String::from_utf8) {
                names.push(name);
            }
        }

        names.sort();
        Ok(names)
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

    /// The example of RFC 8410, section 10.3.
    const ED25519_PEM: &str = "-----BEGIN PRIVATE KEY-----\n\
        MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC\n\
        -----END PRIVATE KEY-----\n";
    const SECP256K1_PEM: &str = "-----BEGIN PRIVATE KEY-----\n\
        MD4CAQAwEAYHKoZIzj0CAQYFK4EEAAoEJzAlAgEBBCABAgMEBQYHCAkKCwwNDg8Q\n\
        ERITFBUWFxgZGhscHR4fIA==\n\
        -----END PRIVATE KEY-----\n";
    const RSA_PEM: &str = include_str!("../../../fixtures/tls/rsa.key");

    fn import_and_export(file: &str) -> Result<String, Error> {
        let key = PrivateKey::decode(file.as_bytes(), KeyFormat::Pem)?;
        Ok(String::from_utf8(key.encode(KeyFormat::Pem)?).unwrap())
    }

    #[test]
    fn exported_pem_has_the_standard_bytes() {
        for file in [ED25519_PEM, SECP256K1_PEM, RSA_PEM] {
            assert_eq!(import_and_export(file).unwrap(), file);
        }
    }

    #[test]
    fn import_accepts_loose_pem_and_der() {
        let der = from_pem(ED25519_PEM.as_bytes()).unwrap();
        let files = [
            ED25519_PEM.replace('\n', "\r\n"),
            ED25519_PEM.replace('\n', "\n\n"),
            ED25519_PEM.replace('\n', ""),
            format!("A remark\n-----BEGIN OTHER-----\n?\n{ED25519_PEM}{SECP256K1_PEM}"),
            // Lengths in a long form.
            to_pem([&[SEQUENCE, 0x81], &der[1..]].concat()),
            to_pem([&[SEQUENCE, 0x82, 0], &der[1..]].concat()),
            // Version 2 without a public key.
            to_pem([&der[..4], &[1], &der[5..]].concat()),
            // Bytes after the key, inside and outside of the sequence.
            to_pem([&[SEQUENCE, der[1] + 1], &der[2..], &[0, 0]].concat()),
        ];

        for file in files {
            assert_eq!(import_and_export(&file).unwrap(), ED25519_PEM, "{file}");
        }
    }

    #[test]
    fn import_refuses_other_blocks_and_algorithms() {
        for file in [
            ED25519_PEM.replace("PRIVATE", "ENCRYPTED PRIVATE"),
            ED25519_PEM.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n\n", 1),
            include_str!("../../../fixtures/tls/p521.key").to_owned(),
        ] {
            assert_eq!(
                import_and_export(&file).unwrap_err().to_string(),
                "unable to unmarshall format=pem-pkcs8-cleartext: expected an unencrypted \
                 Ed25519, secp256k1 or RSA key in a PRIVATE KEY block"
            );
        }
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
        let valid = from_pem(pem.as_bytes()).unwrap();
        let decode = |der: &[u8]| {
            let pem = to_pem(der.to_vec());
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
