//! Pin options and their encoding as query parameters.

use std::collections::BTreeMap;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::addr::{AddrsJson, multiaddr_peer, multiaddr_text};
use super::cid::CidJson;
use super::edit::{PARAMETERS, REMOVE_META};
use super::peer::PeersJson;
use super::{
    Cid, CidError, Multiaddr, MultiaddrError, PeerId, PinDepth, TooLong, check_id_length,
    parse_cid, parse_multiaddr, parse_peer_id,
};
use crate::go::query::Query;
use crate::go::quote::quote;
use crate::go::time::{Duration, DurationError, Time, TimeError};

/// Prefix of the query parameters that set a metadata entry.
const META_PREFIX: &str = "meta-";

/// Go's error message for an attempt to store a pin whose name or metadata is not valid UTF-8.
pub const NOT_UTF8: &str = "string field contains invalid UTF-8";

/// An invalid query parameter of a pin, an add or an edit. For a pin and an add, the messages are
/// those of Go's `api` package, which words the same fault in three ways.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    #[error("parameter {0} invalid")]
    Invalid(&'static str),
    #[error("{0} parameter is invalid")]
    UnknownChoice(&'static str),
    #[error("parameter shard_size is invalid")]
    ShardSize,
    #[error("error decoding user-allocations: {0}")]
    Allocations(TooLong),
    #[error("expire-at cannot be parsed: {0}")]
    ExpireAt(TimeError),
    #[error("expire-in cannot be parsed: {0}")]
    ExpireIn(DurationError),
    #[error("expire-in duration too short")]
    ExpiresTooSoon,
    #[error("error decoding update option parameter: {0}")]
    Update(CidError),
    #[error("error decoding multiaddress: {0}")]
    Origin(MultiaddrError),
    #[error("multiaddress does not contain peer ID: protocol not found in multiaddr")]
    OriginWithoutPeer,
    #[error("parameter {0} has no value")]
    NoValue(&'static str),
    #[error(
        "an edit cannot change {}: it takes {}, meta-… and {REMOVE_META}",
        quote(.0),
        PARAMETERS.join(", ")
    )]
    NotEditable(String),
}

/// How much of a DAG is pinned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum PinMode {
    /// Pin the entire DAG.
    #[default]
    Recursive,
    /// Pin only the root block.
    Direct,
}

impl PinMode {
    /// Returns `recursive` or `direct`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Recursive => "recursive",
            Self::Direct => "direct",
        }
    }

    /// Parses a mode. As in Go, anything other than `direct` is recursive.
    pub fn parse(text: &str) -> Self {
        if text == "direct" {
            Self::Direct
        } else {
            Self::Recursive
        }
    }

    /// Returns the [`PinDepth`] of a new pin with this mode.
    pub const fn to_depth(self) -> PinDepth {
        match self {
            Self::Recursive => -1,
            Self::Direct => 0,
        }
    }

    /// Returns the mode of a stored pin. Only depth 0 is direct.
    pub const fn from_depth(depth: PinDepth) -> Self {
        if depth == 0 {
            Self::Direct
        } else {
            Self::Recursive
        }
    }
}

/// The options that a user can set on a pin. `PinOptions::default()` is a recursive pin with
/// default replication.
#[derive(Debug, Clone, Default)]
pub struct PinOptions {
    /// Minimum number of replicas. -1 means every peer, and 0 means the peer's configured default.
    pub replication_factor_min: i64,
    /// Maximum number of replicas. -1 means every peer, and 0 means the peer's configured default.
    pub replication_factor_max: i64,
    /// Free-form name of the pin. It need not be unique.
    pub name: String,
    /// Whether the pin is recursive or direct.
    pub mode: PinMode,
    /// Shard size in bytes, for a sharded add.
    pub shard_size: u64,
    /// Peers to prefer when the pin is allocated. The list is not stored with the pin. `None` is
    /// JSON `null`.
    pub user_allocations: Option<Vec<PeerId>>,
    /// Time at which the pin is removed automatically. The zero time means never.
    pub expire_at: Time,
    /// Free-form key-value metadata. `None` is JSON `null`.
    pub metadata: Option<BTreeMap<String, String>>,
    /// An existing pin that this pin is an update of, and whose options it copies.
    pub pin_update: Option<Cid>,
    /// Addresses of peers that provide the content. `None` is JSON `null`.
    pub origins: Option<Vec<Multiaddr>>,
}

impl PinOptions {
    /// Parses query parameters. `expire-in` is relative to the current time. Parameters are checked
    /// in Go's order, so the first error has the same message as in Go (`PinOptions.FromQuery` in
    /// `api/types.go`).
    pub fn from_query(query: &Query) -> Result<Self, OptionsError> {
        let mut options = Self {
            name: query.get("name").to_string(),
            mode: PinMode::parse(query.get("mode")),
            ..Self::default()
        };

        let both = query.get("replication");
        let factor = |name: &'static str| {
            let text = if both.is_empty() {
                query.get(name)
            } else {
                both
            };
            parse_int(name, text)
        };
        options.replication_factor_min = factor("replication-min")?.unwrap_or(0);
        options.replication_factor_max = factor("replication-max")?.unwrap_or(0);

        options.shard_size = match query.get("shard-size") {
            "" => 0,
            text => parse_uint(text).ok_or(OptionsError::ShardSize)?,
        };

        let allocations = query.get("user-allocations");
        if !allocations.is_empty() {
            options.user_allocations = Some(parse_allocations(allocations)?);
        }

        options.expire_at = expiry(query)?;
        options.metadata = Some(metadata(query));

        let update = query.get("pin-update");
        if !update.is_empty() {
            let cid = parse_cid(update).map_err(OptionsError::Update)?;
            options.pin_update = Some(cid);
        }

        let origins = query.get("origins");
        if !origins.is_empty() {
            let origins = origins.split(',').map(parse_origin);
            options.origins = Some(origins.collect::<Result<_, _>>()?);
        }
        Ok(options)
    }

    /// Returns whether the name and metadata in `query` are valid UTF-8. If not, callers reject the
    /// pin with [`NOT_UTF8`].
    pub fn can_be_stored(query: &Query) -> bool {
        !query.is_altered(|key| key == "name" || key.starts_with(META_PREFIX))
    }

    /// Validates the replication factors after defaults have been applied. Go:
    /// `isReplicationFactorValid` in `cluster_config.go`.
    pub const fn check_factors(&self) -> Result<(), &'static str> {
        let min = self.replication_factor_min;
        let max = self.replication_factor_max;
        Err(if min == 0 || max == 0 {
            "cluster.replication_factor_min and max must be set"
        } else if min > max {
            "cluster.replication_factor_min is larger than max"
        } else if min < -1 {
            "cluster.replication_factor_min is wrong"
        } else if max < -1 {
            "cluster.replication_factor_max is wrong"
        } else if (min == -1) != (max == -1) {
            "cluster.replication_factor_min and max must be -1 when one of them is"
        } else {
            return Ok(());
        })
    }

    /// Fails if the expiry time is in the past.
    pub fn check_expiry(&self) -> Result<(), &'static str> {
        if !self.expire_at.is_zero() && self.expire_at < Time::now() {
            Err("pin.ExpireAt set before current time")
        } else {
            Ok(())
        }
    }

    /// Encodes the options as a query, in the same way as Go clients.
    pub fn to_query(&self) -> Query {
        let mut query = Query::default();
        query.set("replication-min", self.replication_factor_min.to_string());
        query.set("replication-max", self.replication_factor_max.to_string());
        query.set("name", &self.name);
        query.set("mode", self.mode.as_str());
        query.set("shard-size", self.shard_size.to_string());
        query.set(
            "user-allocations",
            join(self.user_allocations.iter().flatten()),
        );

        if !self.expire_at.is_zero() {
            query.set("expire-at", self.expire_at.to_string());
        }
        for (key, value) in self.metadata.iter().flatten() {
            if !key.is_empty() {
                query.set(format!("{META_PREFIX}{key}"), value);
            }
        }

        if let Some(cid) = &self.pin_update {
            query.set("pin-update", cid.to_string());
        }
        if let Some(origins) = self.origins.as_ref().filter(|origins| !origins.is_empty()) {
            query.set("origins", join(origins.iter().map(multiaddr_text)));
        }
        query
    }

    /// Compares options as Go does: `pin_update` is ignored, the order of lists does not matter,
    /// and only metadata keys present in `self` are compared.
    pub fn equals(&self, other: &Self) -> bool {
        let sorted_allocations = |options: &Self| {
            let mut peers = options.user_allocations.clone().unwrap_or_default();
            peers.sort_unstable();
            peers
        };
        let origins = self.origins.as_deref().unwrap_or_default();
        let other_origins = other.origins.as_deref().unwrap_or_default();

        self.name == other.name
            && self.mode == other.mode
            && self.factors() == other.factors()
            && self.shard_size == other.shard_size
            && sorted_allocations(self) == sorted_allocations(other)
            && self.expire_at == other.expire_at
            && self.is_metadata_in(other)
            && origins.len() == other_origins.len()
            && origins.iter().all(|origin| other_origins.contains(origin))
    }

    /// Returns whether `other` has every metadata entry of these options. As in Go, the empty key
    /// is ignored, and a missing entry equals an empty value.
    fn is_metadata_in(&self, other: &Self) -> bool {
        self.metadata.iter().flatten().all(|(key, value)| {
            let other_value = other.metadata.as_ref().and_then(|all| all.get(key));
            key.is_empty() || other_value.map_or("", String::as_str) == value.as_str()
        })
    }
}

/// Parses a comma-separated list of peer IDs. Invalid ones are skipped, unless they are too long.
fn parse_allocations(text: &str) -> Result<Vec<PeerId>, OptionsError> {
    for peer in text.split(',') {
        check_id_length(peer).map_err(OptionsError::Allocations)?;
    }

    let peers = text.split(',').filter_map(|peer| parse_peer_id(peer).ok());
    Ok(peers.collect())
}

fn join<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(",")
}

/// Parses an integer like Go's `strconv.Atoi`. Empty text yields `None`.
pub(super) fn parse_int(name: &'static str, text: &str) -> Result<Option<i64>, OptionsError> {
    if text.is_empty() {
        return Ok(None);
    }
    // Rust's integer parser accepts the same syntax as Go's.
    text.parse()
        .map(Some)
        .map_err(|_| OptionsError::Invalid(name))
}

/// Parses a number like Go's `strconv.ParseUint`, which accepts no sign.
fn parse_uint(text: &str) -> Option<u64> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

pub(super) fn expiry(query: &Query) -> Result<Time, OptionsError> {
    let at = query.get("expire-at");
    if !at.is_empty() {
        return Time::parse_rfc3339(at).map_err(OptionsError::ExpireAt);
    }

    let span = query.get("expire-in");
    if span.is_empty() {
        return Ok(Time::ZERO);
    }

    let span = Duration::parse(span).map_err(OptionsError::ExpireIn)?;
    if span < Duration::from_secs(1) {
        return Err(OptionsError::ExpiresTooSoon);
    }
    Ok(Time::now().add(span))
}

fn metadata(query: &Query) -> BTreeMap<String, String> {
    let mut metadata = BTreeMap::new();
    for (key, value) in query.iter() {
        if let Some(key) = key.strip_prefix(META_PREFIX).filter(|key| !key.is_empty()) {
            metadata
                .entry(key.to_string())
                .or_insert_with(|| value.to_string());
        }
    }
    metadata
}

pub(super) fn parse_origin(text: &str) -> Result<Multiaddr, OptionsError> {
    let addr = parse_multiaddr(text).map_err(OptionsError::Origin)?;
    match multiaddr_peer(&addr) {
        Some(_) => Ok(addr),
        None => Err(OptionsError::OriginWithoutPeer),
    }
}

impl Serialize for PinMode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for PinMode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::parse(&std::borrow::Cow::<str>::deserialize(
            deserializer,
        )?))
    }
}

/// Serialises the fields of the options, which are inlined at the start of a pin's JSON.
pub(super) fn serialize_fields<S: SerializeStruct>(
    options: &PinOptions,
    out: &mut S,
) -> Result<(), S::Error> {
    out.serialize_field("replication_factor_min", &options.replication_factor_min)?;
    out.serialize_field("replication_factor_max", &options.replication_factor_max)?;
    out.serialize_field("name", &options.name)?;
    out.serialize_field("mode", &options.mode)?;
    out.serialize_field("shard_size", &options.shard_size)?;
    out.serialize_field(
        "user_allocations",
        &PeersJson(options.user_allocations.as_deref()),
    )?;
    out.serialize_field("expire_at", &options.expire_at)?;
    out.serialize_field("metadata", &options.metadata)?;
    out.serialize_field("pin_update", &CidJson(options.pin_update.as_ref()))?;
    out.serialize_field("origins", &AddrsJson(options.origins.as_deref()))
}

#[cfg(test)]
mod tests;
