//! Reads the long JSON arrays of requests: changes, and IDs in the trash.
//!
//! The number and the size of the elements are checked before any is decoded, because a decoded
//! element can be many times as large as its text.

use std::fmt;

use cluster_http::admission;
use cluster_http::conn::RequestBody;
use cluster_types::MAX_FOLDER_CHANGES;
use serde::Deserializer as _;
use serde::de::{self, DeserializeOwned, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::error::Failure;

/// Maximum number of elements.
const MAX_ELEMENTS: usize = MAX_FOLDER_CHANGES;

/// Maximum size of a list. A full one can have about 300 bytes of paths in each element.
const MAX_BODY_BYTES: usize = 32 << 20;

/// Maximum size of an element. It fits two of the longest paths with every byte escaped.
const MAX_ELEMENT_BYTES: usize = 256 << 10;

/// The parser's messages quote the input, so only this much of one is shown.
const MAX_CAUSE_CHARS: usize = 300;

/// Reads the list in a body. `wanted` tells a client that sent something else what to send.
pub(super) async fn read<T: DeserializeOwned>(
    body: RequestBody,
    wanted: &str,
) -> Result<Vec<T>, Failure> {
    let text = admission::read_whole(body, MAX_BODY_BYTES).await;
    let text = text.map_err(|cause| {
        Failure::bad_request(format!(
            "send {wanted}; the array may have {MAX_BODY_BYTES} bytes: {cause}"
        ))
    })?;
    parse(&text, wanted)
}

pub(super) fn parse<T: DeserializeOwned>(text: &[u8], wanted: &str) -> Result<Vec<T>, Failure> {
    decode(text).map_err(|cause| {
        let cause: String = cause.to_string().chars().take(MAX_CAUSE_CHARS).collect();
        Failure::bad_request(format!("send {wanted}: {cause}"))
    })
}

fn decode<T: DeserializeOwned>(text: &[u8]) -> serde_json::Result<Vec<T>> {
    serde_json::Deserializer::from_slice(text).deserialize_seq(Limits)?;
    serde_json::from_slice(text)
}

/// Checks the limits of an array, and keeps nothing of it.
struct Limits;

impl<'de> Visitor<'de> for Limits {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        for _ in 0..=MAX_ELEMENTS {
            let Some(element) = elements.next_element::<&RawValue>()? else {
                return Ok(());
            };
            if element.get().len() > MAX_ELEMENT_BYTES {
                return Err(de::Error::custom(format_args!(
                    "an element has more than {MAX_ELEMENT_BYTES} bytes"
                )));
            }
        }

        Err(de::Error::custom(format_args!(
            "the array has more than {MAX_ELEMENTS} elements"
        )))
    }
}
