//! IPNS records, in which a key signs the path that its name resolves to. See
//! <https://specs.ipfs.tech/ipns/ipns-record/>.
//!
//! A record is valid if its V2 signature was made by the name's key, its unsigned fields match the
//! signed data, and it has not expired. Records are untrusted input: their size is bounded, and no
//! field is used before verification, except to show it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId};
use ipld::names::IDENTITY;
use ipld::{LIBP2P_KEY, Value};
use libp2p::identity::{Keypair, PublicKey};
use prost::Message as _;

use crate::error::Error;

/// Maximum size of an IPNS record. See "Record Size Limit" in the specification.
pub(crate) const MAX_BYTES: usize = 10 << 10;
/// TTL of a record that states none. Go: boxo `namesys`, `DefaultResolverCacheTTL`.
const DEFAULT_TTL: Duration = Duration::from_secs(60);
/// The path that an empty value stands for. Go: boxo `ipns`, `NoopValue`.
const EMPTY_PATH: &str = "/ipfs/bafkqaaa";
/// Prefix that is prepended to a record's data before signing.
const SIGNATURE_PREFIX: &[u8] = b"ipns-signature:";
/// Prefix of the DHT keys of IPNS records.
const DHT_KEY_PREFIX: &[u8] = b"/ipns/";

/// Protobuf wire format of an IPNS record.
#[derive(Clone, PartialEq, prost::Message)]
struct Entry {
    #[prost(bytes = "vec", optional, tag = "1")]
    value: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "2")]
    signature_v1: Option<Vec<u8>>,
    #[prost(int32, optional, tag = "3")]
    validity_type: Option<i32>,
    #[prost(bytes = "vec", optional, tag = "4")]
    validity: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "5")]
    sequence: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    ttl: Option<u64>,
    #[prost(bytes = "vec", optional, tag = "7")]
    public_key: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "8")]
    signature_v2: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "9")]
    data: Option<Vec<u8>>,
}

/// The decoded content of an IPNS record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// The content path that the name resolves to. A valid record may hold any other text, and then
    /// does not resolve.
    pub(crate) value: String,
    pub(crate) sequence: u64,
    /// Expiry time of the record, in the RFC 3339 text that was signed.
    pub(crate) expires_at: String,
    /// How long a resolver may cache the record.
    pub(crate) ttl: Duration,
}

impl Record {
    /// Returns the time from `now` until the record expires.
    pub(crate) fn remaining_lifetime(&self, now: SystemTime) -> Duration {
        let end = Time::parse_rfc3339(&self.expires_at).map_or(0, Time::unix_nanos);
        let end = Duration::from_nanos(u64::try_from(end).unwrap_or(0));
        end.saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Returns the record's TTL, capped by its remaining lifetime. Go: boxo `namesys`,
    /// `calculateBestTTL`.
    pub(crate) fn cache_ttl(&self, now: SystemTime) -> Duration {
        self.ttl.min(self.remaining_lifetime(now))
    }
}

/// A verified IPNS record together with its signed bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SignedRecord {
    pub(crate) record: Record,
    pub(crate) bytes: Vec<u8>,
}

impl SignedRecord {
    /// Decodes an IPNS record and verifies that it is valid for `name` at `now`.
    pub(crate) fn read(name: &PeerId, bytes: Vec<u8>, now: SystemTime) -> Result<Self, Flaw> {
        Ok(Self {
            record: verify(name, &bytes, now)?,
            bytes,
        })
    }

    /// Returns whether this record supersedes `other`, comparing the sequence number, the expiry
    /// time and then the bytes. Go: boxo `ipns`, `selectRecord`.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let rank = |record: &Record| {
            (
                record.sequence,
                Time::parse_rfc3339(&record.expires_at).ok(),
            )
        };
        (rank(&self.record), &self.bytes) > (rank(&other.record), &other.bytes)
    }
}

/// DHT validator: returns whether `value` is a valid IPNS record for `key` and supersedes the
/// stored record. Go also stores public keys under `/pk/`, but current records contain their key.
pub(crate) fn is_better(key: &[u8], value: &[u8], stored: Option<&[u8]>) -> bool {
    let name = key
        .strip_prefix(DHT_KEY_PREFIX)
        .and_then(|name| PeerId::from_bytes(name).ok());
    let read = |bytes: &[u8]| SignedRecord::read(&name?, bytes.to_vec(), SystemTime::now()).ok();

    let Some(new) = read(value) else {
        return false;
    };
    stored
        .and_then(read)
        .is_none_or(|stored| new.supersedes(&stored))
}

/// Encodes and signs an IPNS record.
pub(crate) fn sign(record: &Record, key: &Keypair) -> Result<Vec<u8>, Error> {
    let ttl = i64::try_from(record.ttl.as_nanos())
        .unwrap_or(i64::MAX)
        .cast_unsigned();

    let data = ipld::encode_cbor(&Value::Map(vec![
        (
            b"Value".to_vec(),
            Value::Bytes(record.value.clone().into_bytes()),
        ),
        (
            b"Validity".to_vec(),
            Value::Bytes(record.expires_at.clone().into_bytes()),
        ),
        (b"ValidityType".to_vec(), Value::Int(0)),
        (
            b"Sequence".to_vec(),
            Value::Int(i128::from(record.sequence.cast_signed())),
        ),
        (b"TTL".to_vec(), Value::Int(i128::from(ttl))),
    ]));

    // Like Kubo, the node also writes a V1 signature for clients from before 2021. It covers the
    // name of the validity type, not its number.
    let v1_data = [
        record.value.as_bytes(),
        record.expires_at.as_bytes(),
        b"EOL",
    ]
    .concat();

    let public = key.public();
    let is_inline = public.to_peer_id().as_ref().code() == IDENTITY;
    let entry = Entry {
        value: Some(record.value.clone().into_bytes()),
        signature_v1: Some(key.sign(&v1_data).map_err(Error::message)?),
        validity_type: Some(0),
        validity: Some(record.expires_at.clone().into_bytes()),
        sequence: Some(record.sequence),
        ttl: Some(ttl),
        public_key: (!is_inline).then(|| public.encode_protobuf()),
        signature_v2: Some(
            key.sign(&[SIGNATURE_PREFIX, &data].concat())
                .map_err(Error::message)?,
        ),
        data: Some(data),
    };

    let bytes = entry.encode_to_vec();
    check_size(&bytes).map_err(Error::message)?;
    Ok(bytes)
}

fn check_size(bytes: &[u8]) -> Result<(), Flaw> {
    match bytes.len() {
        ..=MAX_BYTES => Ok(()),
        n_bytes => Err(Flaw::TooLarge(n_bytes)),
    }
}

/// Verifies that an encoded IPNS record is valid for `name` at `now`, and returns its content.
pub(crate) fn verify(name: &PeerId, bytes: &[u8], now: SystemTime) -> Result<Record, Flaw> {
    Unverified::decode(bytes)?.verify(name, now)
}

/// A decoded record whose signature has not been checked.
pub(crate) struct Unverified {
    entry: Entry,
    data: Value,
}

impl Unverified {
    /// Go: boxo `ipns`, `UnmarshalRecord`.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Flaw> {
        check_size(bytes)?;
        let entry = Entry::decode(bytes).map_err(|cause| Flaw::Malformed(cause.to_string()))?;
        if entry.data().is_empty() {
            return Err(Flaw::NoData);
        }

        let data = ipld::decode_cbor(entry.data(), true)
            .map_err(|cause| Flaw::Malformed(cause.to_string()))?;
        Ok(Self { entry, data })
    }

    /// Returns whether the record also has the fields for clients from before 2021.
    pub(crate) fn has_v1(&self) -> bool {
        !self.entry.signature_v1().is_empty() || !self.entry.value().is_empty()
    }

    pub(crate) fn value(&self) -> Option<String> {
        self.bytes("Value").map(value_text)
    }

    /// Returns a number of the signed data. Go writes unsigned numbers as signed ones.
    pub(crate) fn number(&self, field: &str) -> Option<i64> {
        match self.data.step(field) {
            Some(Value::Int(number)) => i64::try_from(*number).ok(),
            _ => None,
        }
    }

    fn bytes(&self, field: &str) -> Option<&[u8]> {
        match self.data.step(field) {
            Some(Value::Bytes(bytes)) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the expiry time, and the text in which it was signed.
    pub(crate) fn expiry(&self) -> Result<(Time, String), Flaw> {
        if self.number("ValidityType") != Some(0) {
            return Err(Flaw::UnknownValidity);
        }

        let text = String::from_utf8_lossy(self.bytes("Validity").unwrap_or_default());
        match Time::parse_rfc3339(&text) {
            Ok(time) => Ok((time, text.into_owned())),
            Err(cause) => Err(Flaw::BadExpiry(text.into_owned(), cause.to_string())),
        }
    }

    /// Go: boxo `ipns`, `ValidateWithName`.
    pub(crate) fn verify(&self, name: &PeerId, now: SystemTime) -> Result<Record, Flaw> {
        let entry = &self.entry;
        let key = public_key(name, entry.public_key())?;
        let signed = [SIGNATURE_PREFIX, entry.data()].concat();
        if !key.verify(&signed, entry.signature_v2()) {
            return Err(Flaw::WrongSignature);
        }

        // The V1 fields are not covered by the V2 signature.
        let sequence = self.number("Sequence");
        let ttl = self.number("TTL");
        let is_consistent = self.bytes("Value") == Some(entry.value())
            && self.bytes("Validity") == Some(entry.validity())
            && self.number("ValidityType") == Some(entry.validity_type().into())
            && sequence == Some(entry.sequence().cast_signed())
            && ttl == Some(entry.ttl().cast_signed());
        if self.has_v1() && !is_consistent {
            return Err(Flaw::Inconsistent);
        }

        let (end, expires_at) = self.expiry()?;
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_secs = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if end <= Time::from_unix(now_secs, now.subsec_nanos()) {
            return Err(Flaw::Expired(expires_at));
        }

        Ok(Record {
            value: self.value().unwrap_or_default(),
            sequence: sequence.unwrap_or(0).cast_unsigned(),
            expires_at,
            ttl: ttl.map_or(DEFAULT_TTL, |nanos| {
                Duration::from_nanos(nanos.max(0).cast_unsigned())
            }),
        })
    }
}

/// Why a record is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Flaw {
    #[error("the record has {0} bytes, at most {MAX_BYTES} are allowed")]
    TooLarge(usize),
    #[error("record is malformed: {0}")]
    Malformed(String),
    #[error("the record has no signed data")]
    NoData,
    #[error("the record does not have its public key")]
    NoKey,
    #[error("{0}")]
    BadKey(libp2p::identity::DecodingError),
    #[error("the record's public key is not that of its name")]
    WrongKey,
    #[error("the record's signature is not that of its name")]
    WrongSignature,
    #[error("the record's unsigned fields differ from its signed data")]
    Inconsistent,
    #[error("the record's validity is of an unknown type")]
    UnknownValidity,
    #[error("the record's end {0:?}: {1}")]
    BadExpiry(String, String),
    #[error("the record ended at {0}")]
    Expired(String),
}

impl Flaw {
    /// Returns the words of Kubo's `name inspect` and `name put`. Go: boxo `ipns`, `errors.go`.
    pub(crate) fn as_in_kubo(&self) -> String {
        let text = match self {
            Self::TooLarge(_) => "record exceeds allowed size limit",
            Self::NoData => "record is malformed\nrecord is missing the dag-cbor data field",
            Self::NoKey => "public key is not embedded in peer ID",
            Self::WrongKey => "record public key does not match the expected public key",
            Self::WrongSignature => "signature verification failed",
            Self::UnknownValidity => "record contains an unrecognized validity type",
            Self::Expired(_) => "record is expired",
            Self::Malformed(_) | Self::BadKey(_) | Self::Inconsistent | Self::BadExpiry(..) => {
                return self.to_string();
            }
        };
        text.to_owned()
    }
}

/// Converts a record's value to text. Besides a path, it may be empty or a binary CID. Go: boxo
/// `ipns`, `Record.Value`.
fn value_text(value: &[u8]) -> String {
    match Cid::try_from(value) {
        Ok(cid) if cid.encoded_len() == value.len() => format!("/ipfs/{cid}"),
        _ if value.is_empty() => EMPTY_PATH.into(),
        _ => String::from_utf8_lossy(value).into_owned(),
    }
}

/// Returns the key of a name: the one in the record if there is one, or else the one that the name
/// contains.
fn public_key(name: &PeerId, embedded: &[u8]) -> Result<PublicKey, Flaw> {
    let bytes = match (name.as_ref().code(), embedded) {
        (IDENTITY, []) => name.as_ref().digest(),
        (_, []) => return Err(Flaw::NoKey),
        (_, embedded) => embedded,
    };

    let key = PublicKey::try_decode_protobuf(bytes).map_err(Flaw::BadKey)?;
    if key.to_peer_id() == *name {
        Ok(key)
    } else {
        Err(Flaw::WrongKey)
    }
}

/// Stores a record that another node has published, even an expired one, unless the repository has
/// a later one. Performs blocking I/O.
pub fn adopt_record(repo: &blockstore::Repo, name: &PeerId, bytes: &[u8]) -> Result<(), Error> {
    let record = verify(name, bytes, SystemTime::UNIX_EPOCH).map_err(Error::message)?;

    let row = name.to_bytes();
    let stored = repo.name_record(&row)?;
    let stored = stored.and_then(|stored| verify(name, &stored, SystemTime::UNIX_EPOCH).ok());
    if stored.is_some_and(|stored| stored.sequence >= record.sequence) {
        return Ok(());
    }

    let lifetime = super::LIFETIME.max(record.remaining_lifetime(SystemTime::now()));
    Ok(repo.set_name_record(&row, bytes.to_vec(), lifetime)?)
}

/// Returns the DHT key of a name's IPNS record.
pub(crate) fn routing_key(name: &PeerId) -> Vec<u8> {
    [DHT_KEY_PREFIX, name.to_bytes().as_slice()].concat()
}

/// Converts an IPNS name to a CID with the `libp2p-key` codec.
pub(crate) fn name_cid(name: &PeerId) -> Cid {
    Cid::new_v1(LIBP2P_KEY, *name.as_ref())
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::*;

    fn record() -> Record {
        Record {
            value: "/ipfs/bafkqaaa".into(),
            sequence: 7,
            expires_at: "2100-01-02T03:04:05.000000006Z".into(),
            ttl: Duration::from_secs(300),
        }
    }

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000)
    }

    #[test]
    fn record_verifies_only_for_its_own_name() {
        let key = Keypair::generate_ed25519();
        let other = Keypair::generate_ed25519();
        let name = key.public().to_peer_id();
        let bytes = sign(&record(), &key).unwrap();
        assert_eq!(verify(&name, &bytes, now()).unwrap(), record());
        verify(&other.public().to_peer_id(), &bytes, now()).unwrap_err();
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            // The V1 signature is not verified, so a record that is corrupted there is still
            // accepted.
            if let Ok(read) = verify(&name, &bad, now()) {
                assert_eq!(read, record(), "byte {at}");
            }
        }
    }

    #[test]
    fn expired_record_is_rejected() {
        let key = Keypair::generate_ed25519();
        let old = Record {
            expires_at: "2020-01-02T03:04:05Z".into(),
            ..record()
        };
        let refused = verify(
            &key.public().to_peer_id(),
            &sign(&old, &key).unwrap(),
            now(),
        )
        .unwrap_err();
        assert_eq!(
            refused.to_string(),
            "the record ended at 2020-01-02T03:04:05Z"
        );
    }

    #[test]
    fn dht_validator_accepts_only_newer_records() {
        let key = Keypair::generate_ed25519();
        let dht_key = routing_key(&key.public().to_peer_id());
        let written = |sequence, year: u32| {
            let expires_at = format!("{year}-01-02T03:04:05Z");
            sign(
                &Record {
                    sequence,
                    expires_at,
                    ..record()
                },
                &key,
            )
            .unwrap()
        };
        let stored = written(7, 2100);
        assert!(is_better(&dht_key, &stored, None));
        for (sequence, year, expected) in [
            (8, 2090, true),
            (7, 2101, true),
            (7, 2100, false),
            (6, 2200, false),
        ] {
            assert_eq!(
                is_better(&dht_key, &written(sequence, year), Some(&stored)),
                expected,
                "{sequence} {year}"
            );
        }
        assert!(
            !is_better(&dht_key, &written(9, 2020), Some(&stored)),
            "an expired record is rejected"
        );
        assert!(
            !is_better(&routing_key(&PeerId::random()), &stored, None),
            "a record of another name is rejected"
        );
        assert!(!is_better(b"/pk/x", &stored, None));
    }

    /// Returns the names and records in `fixtures/kubo/ipns-records.txt`.
    fn kubo_records() -> Vec<(PeerId, Vec<u8>)> {
        let parse = |line: &str| {
            let (name, record) = line.split_once(' ').unwrap();
            let name = PeerId::from_multihash(*name.parse::<Cid>().unwrap().hash()).unwrap();
            (
                name,
                base64::engine::general_purpose::STANDARD
                    .decode(record)
                    .unwrap(),
            )
        };
        include_str!("../../../fixtures/kubo/ipns-records.txt")
            .lines()
            .map(parse)
            .collect()
    }

    /// Returns the key that signed the first of [`kubo_records`].
    fn fixed_key() -> Keypair {
        Keypair::ed25519_from_bytes([7; 32]).unwrap()
    }

    #[test]
    fn kubo_records_of_all_key_types_are_accepted() {
        for (name, bytes) in kubo_records() {
            assert_eq!(
                verify(&name, &bytes, now()).unwrap().value,
                "/ipfs/bafkqaaa",
                "{name}"
            );
        }
    }

    #[test]
    fn signed_record_is_identical_to_kubos() {
        let (name, bytes) = kubo_records().remove(0);
        assert_eq!(
            sign(&verify(&name, &bytes, now()).unwrap(), &fixed_key()).unwrap(),
            bytes
        );
    }

    #[test]
    fn oversized_record_is_not_signed() {
        let long = Record {
            value: format!("/ipfs/bafkqaaa/{}", "a".repeat(MAX_BYTES / 2)),
            ..record()
        };
        assert!(
            sign(&long, &fixed_key())
                .unwrap_err()
                .to_string()
                .contains("at most 10240")
        );
    }

    /// Returns a record whose protobuf fields were changed after signing.
    fn with_fields(change: impl FnOnce(&mut Entry)) -> Vec<u8> {
        let mut entry = Entry::decode(&sign(&record(), &fixed_key()).unwrap()[..]).unwrap();
        change(&mut entry);
        entry.encode_to_vec()
    }

    /// Returns a record without a V1 part, in whose signed data one field is replaced, added or
    /// removed.
    fn with_data(field: &str, value: Option<Value>) -> Vec<u8> {
        with_fields(|entry| {
            let Ok(Value::Map(mut fields)) = ipld::decode_cbor(entry.data(), true) else {
                panic!("not a map")
            };
            fields.retain(|(key, _)| key != field.as_bytes());
            fields.extend(value.map(|value| (field.as_bytes().to_vec(), value)));
            let data = ipld::encode_cbor(&Value::Map(fields));
            let signature = fixed_key()
                .sign(&[SIGNATURE_PREFIX, &data].concat())
                .unwrap();
            *entry = Entry {
                signature_v2: Some(signature),
                data: Some(data),
                ..Entry::default()
            };
        })
    }

    /// Returns unusual records, and whether Kubo 0.42 accepts each.
    fn unusual_records() -> Vec<(&'static str, Vec<u8>, bool)> {
        let own = fixed_key().public();
        let other = Keypair::generate_ed25519().public();
        let padding = |n_bytes| Some(Value::Bytes(vec![0; n_bytes]));
        let n_free = MAX_BYTES + 1000 - with_data("_pad", padding(1000)).len();
        let v2_only = |entry: &mut Entry| {
            (entry.value, entry.signature_v1, entry.ttl) = (None, None, Some(1));
        };
        vec![
            (
                "wrong V1 signature",
                with_fields(|entry| entry.signature_v1 = Some(vec![1; 64])),
                true,
            ),
            (
                "no V2 signature",
                with_fields(|entry| entry.signature_v2 = None),
                false,
            ),
            ("no data", with_fields(|entry| entry.data = None), false),
            (
                "V1 without value",
                with_fields(|entry| entry.value = None),
                false,
            ),
            (
                "V1 without sequence",
                with_fields(|entry| entry.sequence = None),
                false,
            ),
            (
                "V1 with another type",
                with_fields(|entry| entry.validity_type = Some(1)),
                false,
            ),
            ("V2 with a stray TTL", with_fields(v2_only), true),
            (
                "own key",
                with_fields(|entry| entry.public_key = Some(own.encode_protobuf())),
                true,
            ),
            (
                "other key",
                with_fields(|entry| entry.public_key = Some(other.encode_protobuf())),
                false,
            ),
            ("no TTL", with_data("TTL", None), true),
            ("negative TTL", with_data("TTL", Some(Value::Int(-1))), true),
            ("no sequence", with_data("Sequence", None), true),
            (
                "negative sequence",
                with_data("Sequence", Some(Value::Int(-1))),
                true,
            ),
            (
                "value is no path",
                with_data("Value", Some(Value::Bytes(vec![0xff]))),
                true,
            ),
            ("no validity", with_data("Validity", None), false),
            (
                "unknown validity type",
                with_data("ValidityType", Some(Value::Int(1))),
                false,
            ),
            ("largest", with_data("_pad", padding(n_free)), true),
            ("too large", with_data("_pad", padding(n_free + 1)), false),
        ]
    }

    #[test]
    fn unusual_records_are_judged_as_in_kubo() {
        let name = fixed_key().public().to_peer_id();
        for (case, bytes, is_valid) in unusual_records() {
            assert_eq!(verify(&name, &bytes, now()).is_ok(), is_valid, "{case}");
        }
        let cid: Cid = "bafkqabtimvwgy3yk".parse().unwrap();
        for (value, path) in [
            (Vec::new(), EMPTY_PATH.to_owned()),
            (cid.to_bytes(), format!("/ipfs/{cid}")),
        ] {
            let bytes = with_data("Value", Some(Value::Bytes(value)));
            assert_eq!(verify(&name, &bytes, now()).unwrap().value, path);
        }
    }

    #[test]
    fn secp256k1_record_round_trips() {
        let key = Keypair::generate_secp256k1();
        let bytes = sign(&record(), &key).unwrap();
        assert_eq!(
            verify(&key.public().to_peer_id(), &bytes, now()).unwrap(),
            record()
        );
    }
}
