//! Parsing of pins in an import file, which may have been written by hand.

use std::fmt;

use serde::de::{self, DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::pin::PinJson;
use super::{Pin, PinMode, PinType};
use crate::go::quote::quote;

/// A pin read from an import file.
///
/// As in Go, keys are case-insensitive. Unlike in Go, an unknown `type` or `mode` is an error; Go
/// would store an invalid type or the wrong mode. If `max_depth` is missing, it is derived from
/// `mode`. If both are missing, a pin of content is recursive.
#[derive(Debug)]
pub struct ImportedPin(pub Pin);

impl<'de> Deserialize<'de> for ImportedPin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = PinJson::<Word<PinType>, Word<PinMode>, Option<i64>>::deserialize(AnyCase(
            deserializer,
        ))?;

        let cid = json.cid;
        let refused = |key: &str, word: &str, known: &str| {
            let pin = cid.map_or("a pin without CID".to_owned(), |cid| format!("pin {cid}"));
            de::Error::custom(format!(
                "{pin}: {key} {} is not known; it can be {known}",
                quote(word)
            ))
        };

        let pin_type = match &json.pin_type {
            Some(Word::Unknown(word)) => {
                return Err(refused(
                    "type",
                    word,
                    "pin, meta-pin, clusterdag-pin or shard-pin",
                ));
            }
            Some(Word::Known(pin_type)) => *pin_type,
            None => PinType::Bad,
        };
        let mode = match &json.mode {
            Some(Word::Unknown(word)) => return Err(refused("mode", word, "recursive or direct")),
            Some(Word::Known(mode)) => Some(*mode),
            None => None,
        };

        let default_mode = match pin_type {
            PinType::Data | PinType::Shard => PinMode::Recursive,
            _ => PinMode::Direct,
        };
        let max_depth = json
            .max_depth
            .unwrap_or_else(|| mode.unwrap_or(default_mode).to_depth());
        json.into_pin(pin_type, mode.unwrap_or_default(), max_depth)
            .map(Self)
    }
}

/// A JSON string that either names a `T` or is unknown.
enum Word<T> {
    Known(T),
    Unknown(String),
}

impl<'de, T: Named> Deserialize<'de> for Word<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = String::deserialize(deserializer)?;
        Ok(T::named(&word.trim().to_ascii_lowercase()).map_or(Self::Unknown(word), Self::Known))
    }
}

/// An enum whose variants have names in JSON.
trait Named: Sized {
    fn named(word: &str) -> Option<Self>;
}

impl Named for PinType {
    /// Accepts `bad-type` too, because exports contain it for pins that were imported without a
    /// type.
    fn named(word: &str) -> Option<Self> {
        match Self::parse(word) {
            Self::Bad => (word.is_empty() || word == Self::Bad.as_str()).then_some(Self::Bad),
            known => Some(known),
        }
    }
}

impl Named for PinMode {
    fn named(word: &str) -> Option<Self> {
        [Self::Recursive, Self::Direct]
            .into_iter()
            .find(|mode| mode.as_str() == word || word.is_empty())
    }
}

/// A deserializer adapter that lowercases the keys of a struct.
struct AnyCase<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for AnyCase<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(Object(visitor))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

struct Object<V>(V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Object<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a pin")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Entries(map))
    }
}

struct Entries<A>(A);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Entries<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        self.0.next_key_seed(Key(seed))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}

struct Key<K>(K);

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for Key<K> {
    type Value = K::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<K::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de, K: DeserializeSeed<'de>> Visitor<'de> for Key<K> {
    type Value = K::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: de::Error>(self, key: &str) -> Result<K::Value, E> {
        if key.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return self
                .0
                .deserialize(key.to_ascii_lowercase().into_deserializer());
        }
        self.0.deserialize(key.into_deserializer())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq";

    fn read(keys: &str) -> serde_json::Result<Pin> {
        let pin = serde_json::from_str::<ImportedPin>(&format!("{{\"cid\":\"{CID}\"{keys}}}"));
        pin.map(|pin| pin.0)
    }

    #[test]
    fn unknown_types_and_modes_are_rejected() {
        for (keys, expected) in [
            (
                r#","type":"recursive""#,
                "type \"recursive\" is not known; it can be pin, meta-pin",
            ),
            (
                r#","type":"pin","mode":"indirect""#,
                "mode \"indirect\" is not known; it can be recursive or",
            ),
        ] {
            let reason = read(keys).unwrap_err().to_string();
            assert!(
                reason.starts_with(&format!("pin {CID}: {expected}")),
                "{reason}"
            );
        }
    }

    #[test]
    fn keys_types_and_modes_are_read_in_any_letter_case() {
        for (keys, pin_type, max_depth) in [
            ("", PinType::Bad, 0),
            (r#","type":null,"mode":null,"more":[1]"#, PinType::Bad, 0),
            (r#","type":"bad-type","max_depth":-1"#, PinType::Bad, -1),
            (
                r#","Type":"Meta-Pin","Max_Depth":2,"mode":"recursive""#,
                PinType::Meta,
                2,
            ),
            (r#","type":"pin","MODE":"Recursive""#, PinType::Data, -1),
            (r#","type":"pin""#, PinType::Data, -1),
            (r#","type":"pin","max_depth":0"#, PinType::Data, 0),
            (r#","type":"pin","mode":"direct""#, PinType::Data, 0),
        ] {
            let pin = read(keys).unwrap();
            assert_eq!(
                (pin.pin_type, pin.max_depth),
                (pin_type, max_depth),
                "{keys}"
            );
        }
        assert_eq!(read(r#","Name":"ä""#).unwrap().options.name, "ä");
    }
}
