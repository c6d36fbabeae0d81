//! Recognises JSON, which may be cut off at any byte.
//!
//! Like Kubo, the scanner accepts trailing commas, and strings in any encoding that extends ASCII.

use super::{SAMPLE_BYTES, text};

/// Values of the top-level member `type` that identify GeoJSON.
const GEOJSON_TYPES: &[&[u8]] = &[
    b"Feature",
    b"FeatureCollection",
    b"GeometryCollection",
    b"LineString",
    b"MultiLineString",
    b"MultiPoint",
    b"MultiPolygon",
    b"Point",
    b"Polygon",
];

/// Returns the type of a JSON object or array, or of a file with one JSON value per line.
pub(super) fn media_type(sample: &[u8]) -> Option<&'static str> {
    let is_container = |bytes: &[u8]| matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..]);
    if is_container(sample)
        && let Some(document) = scan(sample)
        && (document.is_complete || sample.len() >= SAMPLE_BYTES)
    {
        return Some(document.kind);
    }

    let lines = || text::lines(sample);
    let is_ndjson = lines().count() > 1
        && lines().any(is_container)
        && lines().all(|line| scan(line).is_some());
    is_ndjson.then_some("application/x-ndjson")
}

/// A JSON value, or the start of one.
struct Document {
    kind: &'static str,
    is_complete: bool,
}

/// The token that the grammar allows next.
#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Value,
    Key,
    Colon,
    Comma,
}

/// Checks the syntax of a JSON value. Returns `None` if no further bytes could make it valid.
fn scan(bytes: &[u8]) -> Option<Document> {
    // For each open object its current key, and `None` for each open array.
    let mut path: Vec<Option<&[u8]>> = Vec::new();
    let mut rest = bytes.trim_ascii_start();
    let mut expected = Expected::Value;
    let mut kind = "application/json";

    while let [first, after @ ..] = rest {
        (expected, rest) = match (expected, first, path.last()) {
            (Expected::Value, b'{', _) => {
                path.push(Some(b""));
                (Expected::Key, after)
            }
            (Expected::Value, b'[', _) => {
                path.push(None);
                (Expected::Value, after)
            }
            (Expected::Key | Expected::Comma, b'}', Some(Some(_)))
            | (Expected::Value | Expected::Comma, b']', Some(None)) => {
                path.pop();
                (Expected::Comma, after)
            }
            (Expected::Comma, b',', Some(Some(_))) => (Expected::Key, after),
            (Expected::Comma, b',', Some(None)) | (Expected::Colon, b':', _) => {
                (Expected::Value, after)
            }
            (Expected::Key | Expected::Value, b'"', _) => {
                let Some((string, after)) = split_string(after) else {
                    return Some(Document {
                        kind,
                        is_complete: false,
                    });
                };

                match path.as_mut_slice() {
                    [.., key] if expected == Expected::Key => *key = Some(string),
                    [Some(b"type")] if GEOJSON_TYPES.contains(&string) => {
                        kind = "application/geo+json";
                    }
                    [Some(b"asset"), Some(b"version")] if matches!(string, b"1.0" | b"2.0") => {
                        kind = "model/gltf+json";
                    }
                    _ => {}
                }

                if expected == Expected::Key {
                    (Expected::Colon, after)
                } else {
                    (Expected::Comma, after)
                }
            }
            (Expected::Value, ..) => (Expected::Comma, skip_literal(rest)?),
            _ => return None,
        };
        rest = rest.trim_ascii_start();
    }

    Some(Document {
        kind,
        is_complete: path.is_empty(),
    })
}

/// Splits the bytes after an opening quote at the closing quote.
fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    loop {
        match bytes.get(at)? {
            b'"' => return Some((&bytes[..at], &bytes[at + 1..])),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Skips a number or a keyword, which may be cut off by the end of the input.
fn skip_literal(bytes: &[u8]) -> Option<&[u8]> {
    let n_bytes = bytes
        .iter()
        .take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte))
        .count();
    let (literal, rest) = bytes.split_at(n_bytes);
    let literal = str::from_utf8(literal).ok()?;

    let is_at_end = rest.is_empty();
    let is_keyword = ["true", "false", "null"]
        .iter()
        .any(|word| *word == literal || (is_at_end && word.starts_with(literal)));

    let number = if is_at_end {
        literal.trim_end_matches(['e', 'E', '+', '-'])
    } else {
        literal
    };
    let has_digit = number.contains(|char: char| char.is_ascii_digit());
    let is_number = (is_at_end && literal == "-") || (has_digit && number.parse::<f64>().is_ok());

    (is_number || is_keyword).then_some(rest)
}
