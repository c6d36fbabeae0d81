//! The DAG-JOSE codec, which stores signed (JWS) and encrypted (JWE) messages as DAG-CBOR with
//! base64url fields as bytes. Validation follows `go-dag-jose`, which Kubo uses. See
//! <https://ipld.io/specs/codecs/dag-jose/>.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_types::Cid;

use super::error::shown;
use super::{Value, cbor};

/// The type of a field in a JOSE message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    /// An optional field that is bytes in the block and unpadded base64url in the decoded value.
    Base64Url,
    /// A base64url field that must be present.
    Required,
    /// A field of any type, which is passed through unchanged.
    Any,
    /// A list of maps with the given fields.
    List(&'static [(&'static str, Field)]),
}

const RECIPIENT: &[(&str, Field)] = &[("header", Field::Any), ("encrypted_key", Field::Base64Url)];
const JWE: &[(&str, Field)] = &[
    ("aad", Field::Base64Url),
    ("ciphertext", Field::Required),
    ("iv", Field::Base64Url),
    ("protected", Field::Base64Url),
    ("recipients", Field::List(RECIPIENT)),
    ("tag", Field::Base64Url),
    ("unprotected", Field::Any),
];
const SIGNATURE: &[(&str, Field)] = &[
    ("header", Field::Any),
    ("protected", Field::Base64Url),
    ("signature", Field::Required),
];
const JWS: &[(&str, Field)] = &[
    ("payload", Field::Required),
    ("signatures", Field::List(SIGNATURE)),
];

/// Why a value is not a JOSE message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{INVALID}")]
    NoMessage,
    #[error("{INVALID}: {0} expected, not a {1}")]
    Kind(&'static str, &'static str),
    #[error("{INVALID}: {0:?}: {1}")]
    Base64(Box<str>, base64::DecodeError),
    #[error("{INVALID}: missing required fields: {0}")]
    MissingField(&'static str),
    #[error("{INVALID}: no field {0:?}")]
    UnknownField(Box<str>),
    #[error("invalid {0} serialization")]
    Serialization(&'static str),
    #[error("payload is not a valid CID: {0}")]
    Payload(String),
    #[error("cid mismatch")]
    OtherLink,
    #[error("the field \"link\" is a {0}, not a link")]
    NoLink(&'static str),
}

impl From<Error> for super::Error {
    fn from(cause: Error) -> Self {
        Self::Jose(Box::new(cause))
    }
}

const INVALID: &str = "invalid JOSE object";

/// Converts the DAG-CBOR value of a block to its message. A signed message gets an additional
/// `link` field with the CID in its payload.
pub(crate) fn decode(value: &Value) -> Result<Value, Error> {
    if value.step("ciphertext").is_some() {
        return convert(value, JWE, &to_text);
    }

    let Value::Map(mut entries) = convert(value, JWS, &to_text)? else {
        return Err(Error::NoMessage);
    };

    let payload = entries
        .iter()
        .find(|(key, _)| key == b"payload")
        .ok_or(Error::NoMessage)?;
    let link = payload_link(&payload.1)?;
    entries.insert(0, (b"link".to_vec(), Value::link(link, None)));
    Ok(Value::Map(entries))
}

/// Encodes a JOSE message that is given in general or flattened serialization.
pub(crate) fn encode(value: &Value) -> Result<Vec<u8>, Error> {
    let general = if value.step("ciphertext").is_some() {
        unflatten(value, &["encrypted_key", "header"], "recipients", "JWE")?
    } else if let Some(payload) = value.step("payload") {
        check_link(value, payload_link(payload)?)?;
        unflatten(
            value,
            &["header", "protected", "signature"],
            "signatures",
            "JWS",
        )?
    } else {
        return Err(Error::NoMessage);
    };

    let fields = if general.step("ciphertext").is_some() {
        JWE
    } else {
        JWS
    };
    Ok(cbor::encode(&convert(&general, fields, &to_bytes)?))
}

/// Fails if a signed message has a `link` field that differs from the CID in its payload.
fn check_link(message: &Value, link: Cid) -> Result<(), Error> {
    match message.step("link") {
        Some(Value::Link(shown)) if **shown != link => Err(Error::OtherLink),
        Some(Value::Link(_)) | None => Ok(()),
        Some(other) => Err(Error::NoLink(other.kind())),
    }
}

/// Decodes the base64url payload of a signed message as a CID.
fn payload_link(payload: &Value) -> Result<Cid, Error> {
    let bytes = decode_base64(payload)?;
    Cid::try_from(bytes.as_slice()).map_err(|cause| Error::Payload(cause.to_string()))
}

fn to_text(value: &Value) -> Result<Value, Error> {
    match value {
        Value::Bytes(bytes) => Ok(Value::Text(URL_SAFE_NO_PAD.encode(bytes).into_bytes())),
        other => Err(Error::Kind("bytes are", other.kind())),
    }
}

fn to_bytes(value: &Value) -> Result<Value, Error> {
    decode_base64(value).map(Value::Bytes)
}

fn decode_base64(value: &Value) -> Result<Vec<u8>, Error> {
    let Value::Text(text) = value else {
        return Err(Error::Kind("a text is", value.kind()));
    };
    let bytes = URL_SAFE_NO_PAD.decode(text);
    bytes.map_err(|cause| Error::Base64(shown(text), cause))
}

/// Applies `transcode` to the base64url fields of a message. Unknown fields and missing required
/// fields are errors.
fn convert(
    value: &Value,
    fields: &[(&'static str, Field)],
    transcode: &dyn Fn(&Value) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let Value::Map(entries) = value else {
        return Err(Error::NoMessage);
    };

    let is_missing = |name: &str| !entries.iter().any(|(key, _)| name.as_bytes() == key);
    let missing = fields
        .iter()
        .find(|(name, field)| *field == Field::Required && is_missing(name));
    if let Some((name, _)) = missing {
        return Err(Error::MissingField(name));
    }

    let mut converted = Vec::with_capacity(entries.len().min(fields.len()));
    for (key, value) in entries {
        let Some((_, field)) = fields.iter().find(|(name, _)| name.as_bytes() == key) else {
            return Err(Error::UnknownField(shown(key)));
        };

        let value = match field {
            Field::Base64Url | Field::Required => transcode(value)?,
            Field::Any => value.clone(),
            Field::List(inner) => convert_list(value, inner, transcode)?,
        };
        converted.push((key.clone(), value));
    }
    Ok(Value::Map(converted))
}

/// Applies [`convert`] to each item of a list.
fn convert_list(
    list: &Value,
    fields: &[(&'static str, Field)],
    transcode: &dyn Fn(&Value) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let Value::List(items) = list else {
        return Err(Error::Kind("a list is", list.kind()));
    };

    let converted = items.iter().map(|item| convert(item, fields, transcode));
    converted.collect::<Result<_, _>>().map(Value::List)
}

/// Converts a flattened message to general serialization by moving its single recipient or
/// signature into `list`.
fn unflatten(
    value: &Value,
    flattened: &[&str],
    list: &str,
    kind: &'static str,
) -> Result<Value, Error> {
    let Value::Map(entries) = value else {
        return Err(Error::NoMessage);
    };

    let is_flat = |key: &[u8]| flattened.iter().any(|name| name.as_bytes() == key);
    let has_list = value.step(list).is_some();
    let mut one = Vec::new();
    let mut rest = Vec::new();

    for (key, value) in entries {
        match key.as_slice() {
            b"link" if kind == "JWS" => {}
            key if is_flat(key) && has_list => return Err(Error::Serialization(kind)),
            key if is_flat(key) => one.push((key.to_vec(), value.clone())),
            key => rest.push((key.to_vec(), value.clone())),
        }
    }

    if !has_list && (!one.is_empty() || kind == "JWS") {
        rest.push((list.as_bytes().to_vec(), Value::List(vec![Value::Map(one)])));
    }
    Ok(Value::Map(rest))
}

#[cfg(test)]
mod tests {
    use super::super::{decode_json, encode_json};
    use super::*;

    fn decode(block: &[u8]) -> Result<Value, Error> {
        super::decode(&cbor::decode(block, true).unwrap())
    }

    fn read(json: &str) -> Result<Vec<u8>, Error> {
        encode(&decode_json(json.as_bytes(), true).unwrap())
    }

    fn json(block: &[u8]) -> String {
        String::from_utf8(encode_json(&decode(block).unwrap(), true)).unwrap()
    }

    #[test]
    fn flattened_and_general_jws_encode_alike_and_decode_with_a_link() {
        let payload = "AXESIA6-N2LRzk6hu8wIeI8lqKYBVXvG4-rL0uuwvP8AwPkD";
        let flat = read(&format!(
            r#"{{"payload":"{payload}","protected":"AQI","signature":"AwQ"}}"#
        ))
        .unwrap();
        let list = format!(
            r#""payload":"{payload}","signatures":[{{"protected":"AQI","signature":"AwQ"}}]"#
        );
        assert_eq!(read(&format!("{{{list}}}")).unwrap(), flat);
        let cid = Cid::try_from(URL_SAFE_NO_PAD.decode(payload).unwrap().as_slice()).unwrap();
        let shown = format!(r#"{{"link":{{"/":"{cid}"}},{list}}}"#);
        assert_eq!(json(&flat), shown);
        assert_eq!(read(&shown).unwrap(), flat);
    }

    #[test]
    fn flattened_and_general_jwe_encode_alike() {
        let flat =
            read(r#"{"ciphertext":"AQI","encrypted_key":"AwQ","iv":"BQY","unprotected":{"a":1}}"#)
                .unwrap();
        let shown = r#"{"ciphertext":"AQI","iv":"BQY","recipients":[{"encrypted_key":"AwQ"}],"unprotected":{"a":1}}"#;
        assert_eq!(json(&flat), shown);
        assert_eq!(read(shown).unwrap(), flat);
    }

    #[test]
    fn invalid_jose_messages_are_rejected() {
        for bad in [
            "{}",
            "[]",
            r#"{"payload":"AQI","signatures":[]}"#,
            r#"{"payload":1}"#,
            r#"{"ciphertext":"AQI","other":1}"#,
            r#"{"ciphertext":"AQI","header":{},"recipients":[]}"#,
            r#"{"ciphertext":"not base64!"}"#,
            r#"{"payload":"AXESIA6-N2LRzk6hu8wIeI8lqKYBVXvG4-rL0uuwvP8AwPkD"}"#,
        ] {
            read(bad).unwrap_err();
        }
        decode(&[0xa0]).unwrap_err();
        decode(&[0x01]).unwrap_err();
    }
}
