//! The JSON form of fields that hold CIDs, peer IDs or addresses: `#[serde(with = "as_text")]`.

use std::borrow::Cow;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::addr::{AddrsJson, deserialize_addrs};
use super::cid::CidJson;
use super::peer::{PeerJson, PeersJson};
use super::{Cid, Multiaddr, PeerId, parse_cid, parse_peer_id};

/// The type of a field that Go writes as a string or as a list of strings.
pub trait AsText: Sized {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

pub fn serialize<T: AsText, S: Serializer>(field: &T, serializer: S) -> Result<S::Ok, S::Error> {
    T::write(field, serializer)
}

pub fn deserialize<'de, T: AsText, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::read(deserializer)
}

/// Wrapper for deserialising a peer ID inside a list or map.
#[derive(Deserialize)]
pub(super) struct PeerText(#[serde(with = "super::as_text")] pub(super) PeerId);

/// `None` is `null`.
impl AsText for Option<Cid> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        CidJson(self.as_ref()).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Option::<Cow<str>>::deserialize(deserializer)? {
            Some(text) => parse_cid(&text).map(Some).map_err(D::Error::custom),
            None => Ok(None),
        }
    }
}

impl AsText for Cid {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        CidJson(Some(self)).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::<Self>::read(deserializer)?.ok_or_else(|| D::Error::missing_field("cid"))
    }
}

/// `null` is read as the empty list, and is skipped inside a list.
impl AsText for Vec<Cid> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter().map(|cid| CidJson(Some(cid))))
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Example(#[serde(with = "super::as_text")] Option<Cid>);

        let examples = Option::<Vec<Example>>::deserialize(deserializer)?;
        Ok(examples
            .into_iter()
            .flatten()
            .filter_map(|example| example.0)
            .collect())
    }
}

/// `None` is written as `""`, and is also read from `null`.
impl AsText for Option<PeerId> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PeerJson(self.as_ref()).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Option::<Cow<str>>::deserialize(deserializer)? {
            Some(text) if !text.is_empty() => {
                parse_peer_id(&text).map(Some).map_err(D::Error::custom)
            }
            _ => Ok(None),
        }
    }
}

impl AsText for PeerId {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PeerJson(Some(self)).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Option::<Self>::read(deserializer)?.ok_or_else(|| D::Error::custom("peer ID is missing"))
    }
}

/// `None` is `null`.
impl AsText for Option<Vec<PeerId>> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PeersJson(self.as_deref()).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let peers = Option::<Vec<PeerText>>::deserialize(deserializer)?;
        Ok(peers.map(|peers| peers.into_iter().map(|peer| peer.0).collect()))
    }
}

/// `null` is read as the empty list.
impl AsText for Vec<PeerId> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PeersJson(Some(self)).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::<Self>::read(deserializer)?.unwrap_or_default())
    }
}

/// `None` is `null`.
impl AsText for Option<Vec<Multiaddr>> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        AddrsJson(self.as_deref()).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_addrs(deserializer)
    }
}

/// `null` is read as the empty list.
impl AsText for Vec<Multiaddr> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        AddrsJson(Some(self)).serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(deserialize_addrs(deserializer)?.unwrap_or_default())
    }
}
