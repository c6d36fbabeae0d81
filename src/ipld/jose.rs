//! The DAG-JOSE codec, which stores signed (JWS) and encrypted (JWE) messages as DAG-CBOR with
//! base64url fields as bytes. Validation follows `go-dag-jose`, which Kubo uses. See
//! <https://ipld.io/specs/codecs/dag-jose/>.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster_types::Cid;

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

const INVALID: &str = "invalid JOSE object";

/// Decodes a DAG-JOSE block. A signed message gets an additional `link` field with the CID in its
/// payload.
pub(crate) fn decode(block: &[u8]) -> Result<Value, String> {
    let value = cbor::decode(block, true)?;
    if value.step("ciphertext").is_some() {
        return convert(&value, JWE, &to_text);
    }

    let Value::Map(mut entries) = convert(&value, JWS, &to_text)? else {
        return Err(INVALID.into());
    };

    let payload = entries
        .iter()
        .find(|(key, _)| key == b"payload")
        .ok_or(INVALID)?;
    let link = payload_link(&payload.1)?;
    entries.insert(0, (b"link".to_vec(), Value::link(link, None)));
    Ok(Value::Map(entries))
}

/// Encodes a JOSE message that is given in general or flattened serialization.
pub(crate) fn encode(value: &Value) -> Result<Vec<u8>, String> {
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
        return Err(INVALID.into());
    };

    let fields = if general.step("ciphertext").is_some() {
        JWE
    } else {
        JWS
    };
    Ok(cbor::encode(&convert(&general, fields, &to_bytes)?))
}

/// Fails if a signed message has a `link` field that differs from the CID in its payload.
fn check_link(message: &Value, link: Cid) -> Result<(), String> {
    match message.step("link") {
        Some(Value::Link(shown)) if **shown != link => Err("cid mismatch".into()),
        Some(Value::Link(_)) | None => Ok(()),
        Some(other) => Err(format!(
            "the field \"link\" is a {}, not a link",
            other.kind()
        )),
    }
}

/// Decodes the base64url payload of a signed message as a CID.
fn payload_link(payload: &Value) -> Result<Cid, String> {
    let bytes = match to_bytes(payload)? {
        Value::Bytes(bytes) => bytes,
        other => return Err(format!("payload is a {}, not a text", other.kind())),
    };
    Cid::try_from(bytes.as_slice()).map_err(|cause| format!("payload is not a valid CID: {cause}"))
}

fn to_text(value: &Value) -> Result<Value, String> {
    match value {
        Value::Bytes(bytes) => Ok(Value::Text(URL_SAFE_NO_PAD.encode(bytes).into_bytes())),
        other => Err(format!(
            "{INVALID}: bytes are expected, not a {}",
            other.kind()
        )),
    }
}

fn to_bytes(value: &Value) -> Result<Value, String> {
    match value {
        Value::Text(text) => URL_SAFE_NO_PAD
            .decode(text)
            .map(Value::Bytes)
            .map_err(|cause| format!("{INVALID}: {:?}: {cause}", String::from_utf8_lossy(text))),
        other => Err(format!(
            "{INVALID}: a text is expected, not a {}",
            other.kind()
        )),
    }
}

/// Applies `transcode` to the base64url fields of a message. Unknown fields and missing required
/// fields are errors.
fn convert(
    value: &Value,
    fields: &[(&str, Field)],
    transcode: &dyn Fn(&Value) -> Result<Value, String>,
) -> Result<Value, String> {
    let Value::Map(entries) = value else {
        return Err(INVALID.into());
    };

    let is_missing = |name: &str| !entries.iter().any(|(key, _)| name.as_bytes() == key);
    let missing = fields
        .iter()
        .find(|(name, field)| *field == Field::Required && is_missing(name));
    if let Some((name, _)) = missing {
        return Err(format!("{INVALID}: missing required fields: {name}"));
    }

    let mut converted = Vec::with_capacity(entries.len().min(fields.len()));
    for (key, value) in entries {
        let Some((_, field)) = fields.iter().find(|(name, _)| name.as_bytes() == key) else {
            let key = String::from_utf8_lossy(key);
            return Err(format!("{INVALID}: no field {key:?}"));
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
    fields: &[(&str, Field)],
    transcode: &dyn Fn(&Value) -> Result<Value, String>,
) -> Result<Value, String> {
    let Value::List(items) = list else {
        return Err(format!(
            "{INVALID}: a list is expected, not a {}",
            list.kind()
        ));
    };

    let converted = items.iter().map(|item| convert(item, fields, transcode));
    converted.collect::<Result<_, _>>().map(Value::List)
}

/// Converts a flattened message to general serialization by moving its single recipient or
/// signature into `list`.
fn unflatten(value: &Value, flattened: &[&str], list: &str, kind: &str) -> Result<Value, String> {
    let Value::Map(entries) = value else {
        return Err(INVALID.into());
    };

    let is_flat = |key: &[u8]| flattened.iter().any(|name| name.as_bytes() == key);
    let has_list = value.step(list).is_some();
    let mut one = Vec::new();
    let mut rest = Vec::new();

    for (key, value) in entries {
        match key.as_slice() {
            b"link" if kind == "JWS" => {}
            key if is_flat(key) && has_list => return Err(format!("invalid {kind} serialization")),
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

    fn read(json: &str) -> Result<Vec<u8>, String> {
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
