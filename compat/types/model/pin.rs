//! [`Pin`], an entry of the pinset, and its types.

use std::fmt;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cid::CidJson;
use super::misc::or_default;
use super::options::serialize_fields;
use super::peer::PeersJson;
use super::{Cid, Multiaddr, PeerId, PinMode, PinOptions, as_text};
use crate::go::time::Time;

/// The role of a pin. Every type except `Data` and `Bad` belongs to a sharded add.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum PinType {
    /// An invalid or unknown type.
    Bad,
    /// An ordinary pin.
    #[default]
    Data,
    /// The root CID of sharded content. IPFS daemons do not pin it; they pin its shards.
    Meta,
    /// The cluster DAG, which links all shards of one sharded add.
    ClusterDag,
    /// One shard of a sharded add.
    Shard,
}

impl PinType {
    /// Returns the name used in JSON and in filters.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bad => "bad-type",
            Self::Data => "pin",
            Self::Meta => "meta-pin",
            Self::ClusterDag => "clusterdag-pin",
            Self::Shard => "shard-pin",
        }
    }

    /// Returns this type's bit in [`PinTypes`].
    pub const fn bit(self) -> u64 {
        match self {
            Self::Bad => 1,
            Self::Data => 2,
            Self::Meta => 4,
            Self::ClusterDag => 8,
            Self::Shard => 16,
        }
    }

    /// Parses a type name. Unknown names yield [`PinType::Bad`].
    pub fn parse(text: &str) -> Self {
        match text {
            "pin" => Self::Data,
            "meta-pin" => Self::Meta,
            "clusterdag-pin" => Self::ClusterDag,
            "shard-pin" => Self::Shard,
            _ => Self::Bad,
        }
    }
}

impl fmt::Display for PinType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A set of pin types, used as a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinTypes(
    /// The bit set, with Go's values: 1 bad, 2 data, 4 meta, 8 cluster DAG, 16 shard.
    pub u64,
);

impl PinTypes {
    /// The filter that matches every pin type.
    pub const ALL: Self = Self(30);

    /// Returns whether the filter includes `pin_type`.
    pub const fn matches(self, pin_type: PinType) -> bool {
        self.0 == Self::ALL.0 || self.0 & pin_type.bit() != 0
    }

    /// Parses a comma-separated list of type names without trimming. `all` and the empty name
    /// select all types. Returns `None` if every name is unknown.
    pub fn parse(text: &str) -> Option<Self> {
        let bits = text.split(',').fold(0, |bits, token| {
            bits | match token {
                "" | "all" => Self::ALL.0,
                token => PinType::parse(token).bit(),
            }
        });
        (bits != PinType::Bad.bit()).then_some(Self(bits))
    }
}

impl Default for PinTypes {
    fn default() -> Self {
        Self::ALL
    }
}

/// Formats the comma-separated list that [`PinTypes::parse`] accepts.
impl fmt::Display for PinTypes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::ALL {
            return f.pad("all");
        }

        let types = [
            PinType::Data,
            PinType::Meta,
            PinType::ClusterDag,
            PinType::Shard,
        ];
        let names: Vec<_> = types
            .into_iter()
            .filter(|t| self.0 & t.bit() != 0)
            .map(PinType::as_str)
            .collect();
        f.pad(&names.join(","))
    }
}

/// The depth to which a DAG is pinned: -1 for recursive pins, 0 for direct pins, and 1 or 2 for
/// shards.
pub type PinDepth = i64;

/// An entry of the pinset: a CID, its options, and the peers that must store it.
#[derive(Debug, Clone)]
pub struct Pin {
    /// The options chosen by the user.
    pub options: PinOptions,
    /// The root CID of the pinned content.
    pub cid: Cid,
    /// Whether this is an ordinary pin or part of a sharded add.
    pub pin_type: PinType,
    /// The peers that must store the content. Empty if the replication factors are -1 (all peers).
    /// `None` is JSON `null`.
    pub allocations: Option<Vec<PeerId>>,
    /// The depth to which the DAG is pinned.
    pub max_depth: PinDepth,
    /// Links the pins of a sharded add: a meta pin and its cluster DAG pin refer to each other, and
    /// a shard refers to the previous shard.
    pub reference: Option<Cid>,
    /// Time at which the pin was submitted.
    pub timestamp: Time,
}

impl Pin {
    /// Creates an ordinary recursive pin with default options and the current time.
    pub fn new(cid: Cid) -> Self {
        Self::with_options(cid, PinOptions::default())
    }

    /// Creates an ordinary pin with the current time. The depth is derived from `options.mode`.
    pub fn with_options(cid: Cid, options: PinOptions) -> Self {
        Self {
            cid,
            pin_type: PinType::Data,
            allocations: Some(Vec::new()),
            max_depth: options.mode.to_depth(),
            reference: None,
            timestamp: Time::now(),
            options,
        }
    }

    /// Returns whether every peer must store the pin.
    pub fn is_pin_everywhere(&self) -> bool {
        self.options.replication_factor_min == -1 && self.options.replication_factor_max == -1
    }

    /// Returns whether the pin is not allocated to `peer`.
    pub fn is_remote(&self, peer: &PeerId) -> bool {
        !self.is_pin_everywhere()
            && !self
                .allocations
                .iter()
                .flatten()
                .any(|allocated| allocated == peer)
    }

    /// Returns whether the pin has an expiry time that is before `now`.
    pub fn is_expired_at(&self, now: Time) -> bool {
        super::query::expires(self) && self.options.expire_at < now
    }

    /// Returns whether this is an ordinary pin that has expired, and so needs no replicas. The
    /// parts of a sharded pin live as long as its root, regardless of their own expiry.
    pub fn awaits_removal_at(&self, now: Time) -> bool {
        self.pin_type == PinType::Data && self.is_expired_at(now)
    }

    /// Compares pins as Go does, ignoring timestamps. Go: `Pin.Equals` in `api/types.go`.
    pub fn equals(&self, other: &Self) -> bool {
        let sorted = |pin: &Self| {
            let mut peers: Vec<_> = pin.allocations.iter().flatten().copied().collect();
            peers.sort_unstable();
            peers
        };

        self.cid == other.cid
            && self.pin_type == other.pin_type
            && self.max_depth == other.max_depth
            && self.reference == other.reference
            && sorted(self) == sorted(other)
            && self.options.equals(&other.options)
    }
}

impl Serialize for PinType {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for PinType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::parse(&std::borrow::Cow::<str>::deserialize(
            deserializer,
        )?))
    }
}

impl Serialize for Pin {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_struct("Pin", 16)?;
        serialize_fields(&self.options, &mut out)?;
        out.serialize_field("cid", &CidJson(Some(&self.cid)))?;
        out.serialize_field("type", &self.pin_type)?;
        out.serialize_field("allocations", &PeersJson(self.allocations.as_deref()))?;
        out.serialize_field("max_depth", &self.max_depth)?;
        out.serialize_field("reference", &CidJson(self.reference.as_ref()))?;
        out.serialize_field("timestamp", &self.timestamp)?;
        out.end()
    }
}

/// The JSON form of a pin. Missing and `null` fields get their zero value. The type, mode and depth
/// are deserialised as `T`, `M` and `D`.
#[derive(Deserialize)]
#[serde(bound = "T: Deserialize<'de>, M: Deserialize<'de>, D: Deserialize<'de> + Default")]
pub(super) struct PinJson<T, M, D> {
    #[serde(default, deserialize_with = "or_default")]
    replication_factor_min: i64,
    #[serde(default, deserialize_with = "or_default")]
    replication_factor_max: i64,
    #[serde(default, deserialize_with = "or_default")]
    name: String,
    #[serde(default)]
    pub(super) mode: Option<M>,
    #[serde(default, deserialize_with = "or_default")]
    shard_size: u64,
    #[serde(default, with = "as_text")]
    user_allocations: Option<Vec<PeerId>>,
    #[serde(default, deserialize_with = "or_default")]
    expire_at: Time,
    #[serde(default)]
    metadata: Option<std::collections::BTreeMap<String, String>>,
    #[serde(default, with = "as_text")]
    pin_update: Option<Cid>,
    #[serde(default, with = "as_text")]
    origins: Option<Vec<Multiaddr>>,
    #[serde(default, with = "as_text")]
    pub(super) cid: Option<Cid>,
    #[serde(default, rename = "type")]
    pub(super) pin_type: Option<T>,
    #[serde(default, with = "as_text")]
    allocations: Option<Vec<PeerId>>,
    #[serde(default, deserialize_with = "or_default")]
    pub(super) max_depth: D,
    #[serde(default, with = "as_text")]
    reference: Option<Cid>,
    #[serde(default, deserialize_with = "or_default")]
    timestamp: Time,
}

impl<T, M, D> PinJson<T, M, D> {
    pub(super) fn into_pin<E: serde::de::Error>(
        self,
        pin_type: PinType,
        mode: PinMode,
        max_depth: PinDepth,
    ) -> Result<Pin, E> {
        Ok(Pin {
            options: PinOptions {
                replication_factor_min: self.replication_factor_min,
                replication_factor_max: self.replication_factor_max,
                name: self.name,
                mode,
                shard_size: self.shard_size,
                user_allocations: self.user_allocations,
                expire_at: self.expire_at,
                metadata: self.metadata,
                pin_update: self.pin_update,
                origins: self.origins,
            },
            cid: self.cid.ok_or_else(|| E::missing_field("cid"))?,
            pin_type,
            allocations: self.allocations,
            max_depth,
            reference: self.reference,
            timestamp: self.timestamp,
        })
    }
}

impl<'de> Deserialize<'de> for Pin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = PinJson::<PinType, PinMode, PinDepth>::deserialize(deserializer)?;
        let pin_type = json.pin_type.unwrap_or(PinType::Bad);
        let mode = json.mode.unwrap_or_default();
        let max_depth = json.max_depth;
        json.into_pin(pin_type, mode, max_depth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";

    fn round_trip(text: &str) {
        match serde_json::from_str::<Pin>(text) {
            Ok(pin) => assert_eq!(json::to_string(&pin), text),
            Err(error) => panic!("{text}: {error}"),
        }
    }

    #[test]
    fn go_json_round_trips() {
        round_trip(
            r#"{"replication_factor_min":-1,"replication_factor_max":-1,"name":"","mode":"recursive","shard_size":0,"user_allocations":null,"expire_at":"0001-01-01T00:00:00Z","metadata":{},"pin_update":null,"origins":null,"cid":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq","type":"pin","allocations":[],"max_depth":-1,"reference":null,"timestamp":"2026-11-21T03:16:29.630103056Z"}"#,
        );
        round_trip(&format!(
            r#"{{"replication_factor_min":3,"replication_factor_max":3,"name":"\u003ca\u003e\u0026","mode":"direct","shard_size":5,"user_allocations":["{PEER}"],"expire_at":"2026-11-21T13:37:39.606649968+01:00","metadata":{{"a":"b"}},"pin_update":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq","origins":["/ip4/1.2.3.4/tcp/1/p2p/{PEER}"],"cid":"bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m","type":"shard-pin","allocations":null,"max_depth":1,"reference":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq","timestamp":"2026-11-21T03:37:39Z"}}"#
        ));
    }

    #[test]
    fn type_filter_parsing_matches_go() {
        let cases = [
            ("", Some(30)),
            ("all", Some(30)),
            ("pin", Some(2)),
            ("pin,foo", Some(3)),
            ("pin,", Some(30)),
            (" pin", None),
            ("foo,bar", None),
            ("meta-pin,shard-pin", Some(20)),
        ];
        for (input, expected) in cases {
            assert_eq!(
                PinTypes::parse(input).map(|types| types.0),
                expected,
                "{input}"
            );
        }
        assert!(PinTypes(3).matches(PinType::Data) && !PinTypes(3).matches(PinType::Meta));
        assert_eq!(PinTypes(20).to_string(), "meta-pin,shard-pin");
    }

    #[test]
    fn pin_without_cid_is_rejected() {
        assert!(serde_json::from_str::<Pin>("{}").is_err());
        assert!(serde_json::from_str::<Pin>(r#"{"cid":null}"#).is_err());
        assert!(serde_json::from_str::<Pin>(r#"{"cid":"x"}"#).is_err());
    }

    #[test]
    fn remote_means_allocated_elsewhere() {
        let peer = PEER.parse().ok();
        let cid = super::super::parse_cid("QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq");
        if let (Some(peer), Ok(cid)) = (peer, cid) {
            let mut pin = Pin::new(cid);
            assert!(pin.is_remote(&peer));
            pin.allocations = Some(vec![peer]);
            assert!(!pin.is_remote(&peer));
            pin.allocations = None;
            pin.options.replication_factor_min = -1;
            pin.options.replication_factor_max = -1;
            assert!(!pin.is_remote(&peer));
        }
    }
}
