//! The DAG-CBOR codec. The encoder writes definite lengths, string keys, links as tag 42 and 64-bit floats. The decoder
//! is as lenient as Kubo's: strings need not be UTF-8, lengths may be indefinite, and other tags are ignored.

use cluster_compat::types::Cid;

use super::sink::{MapBuilder, Sink};
use super::{MAX_DEPTH, Value, sorted};

/// The CBOR tag that marks an IPLD link.
pub(crate) const LINK_TAG: u64 = 42;
/// Maximum nesting depth that [`check`] accepts.
const MAX_CHECKED_DEPTH: usize = 128;
const EOF: &str = "unexpected EOF";
const INDEFINITE: &str = "indefinite lengths are not allowed in DAG-CBOR";

/// Decodes a CBOR block. Tag 42 is decoded as a link if `links` is set, and is an error otherwise.
pub fn decode(bytes: &[u8], links: bool) -> Result<Value, String> {
    read(bytes, links, Sink::Values(0))
}

/// Decodes a CBOR block into a sink, which collects either its values or only its links.
pub(super) fn read(mut bytes: &[u8], links: bool, mut sink: Sink<'_>) -> Result<Value, String> {
    let value = item(&mut bytes, links, &mut sink, 0)?;
    expect_end(bytes).map(|()| value)
}

fn expect_end(rest: &[u8]) -> Result<(), String> {
    if rest.is_empty() { Ok(()) } else { Err("unexpected content after end of cbor object".into()) }
}

/// Validates a DAG-CBOR block without copying it. This check is stricter than [`decode`].
pub fn check(mut block: &[u8]) -> Result<(), String> {
    skip(&mut block, 0)?;
    expect_end(block)
}

/// Visits each key of a CBOR map with its encoded value. Duplicate keys and trailing bytes are allowed.
pub(crate) fn each_entry(
    mut bytes: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), String>,
) -> Result<(), String> {
    let (full, bytes) = (bytes, &mut bytes);
    let (5, short, n_entries) = head(bytes)? else {
        skip(&mut &*full, 0)?;
        return Err("it is no map".into());
    };
    if short == 31 {
        return Err(INDEFINITE.into());
    }
    for _ in 0..n_entries {
        let (3, _, len) = head(bytes)? else { return Err("keys of maps are texts".into()) };
        let key = take(bytes, len)?;
        let value = *bytes;
        skip(bytes, 0)?;
        visit(key, &value[..value.len() - bytes.len()])?;
    }
    Ok(())
}

/// Validates and skips one CBOR item of any type.
fn skip(bytes: &mut &[u8], depth: usize) -> Result<(), String> {
    if depth == MAX_CHECKED_DEPTH {
        return Err(format!("CBOR is nested more than {MAX_CHECKED_DEPTH} levels deep"));
    }
    match head(bytes)? {
        (_, 31, _) => Err(INDEFINITE.into()),
        (2, _, len) => take(bytes, len).map(drop),
        (3, _, len) => match std::str::from_utf8(take(bytes, len)?) {
            Ok(_) => Ok(()),
            Err(_) => Err("a text in CBOR is not UTF-8".into()),
        },
        (4, _, len) => (0..len).try_for_each(|_| skip(bytes, depth + 1)),
        (5, _, len) => (0..len).try_for_each(|_| {
            skip(bytes, depth + 1)?;
            skip(bytes, depth + 1)
        }),
        (6, _, LINK_TAG) => {
            Cid::try_from(link_bytes(bytes)?).map(drop).map_err(|cause| format!("invalid cid: {cause}"))
        }
        (6, _, tag) => Err(format!("unhandled cbor tag {tag}")),
        // Integers, booleans, null and floats have no bytes after their head.
        _ => Ok(()),
    }
}

fn take<'a>(bytes: &mut &'a [u8], len: u64) -> Result<&'a [u8], String> {
    let len = usize::try_from(len).map_err(|_| EOF)?;
    let (prefix, rest) = bytes.split_at_checked(len).ok_or(EOF)?;
    *bytes = rest;
    Ok(prefix)
}

/// The CBOR break code, which ends an item of indefinite length.
const BREAK: u8 = 0xff;

/// Reads the head of a CBOR item: its major type, additional information and argument. Additional information 31 means
/// an indefinite length, and its argument is returned as `u64::MAX`.
fn head(bytes: &mut &[u8]) -> Result<(u8, u8, u64), String> {
    let first = take(bytes, 1)?[0];
    let (major, short) = (first >> 5, first & 31);
    let argument = match short {
        0..=23 => u64::from(short),
        24..=27 => {
            take(bytes, 1 << (short - 24))?.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
        }
        31 if matches!(major, 2..=5) => u64::MAX,
        _ => return Err(format!("Invalid majorByte: {first:#x}")),
    };
    Ok((major, short, argument))
}

/// Whether a container of `n` items has an item at index `at`. For an indefinite length, consumes the break code.
fn has_next(bytes: &mut &[u8], at: u64, n: u64) -> Result<bool, String> {
    if n != u64::MAX {
        return Ok(at < n);
    }
    match bytes.first() {
        None => Err(EOF.into()),
        Some(&BREAK) => take(bytes, 1).map(|_| false),
        Some(_) => Ok(true),
    }
}

/// Reads a byte string or text string, joining its chunks if its length is indefinite.
fn string(bytes: &mut &[u8], major: u8, len: u64) -> Result<Vec<u8>, String> {
    if len != u64::MAX {
        return Ok(take(bytes, len)?.to_vec());
    }
    let mut full = Vec::new();
    while has_next(bytes, 0, len)? {
        match head(bytes)? {
            (found, short, len) if found == major && short != 31 => full.extend_from_slice(take(bytes, len)?),
            _ => return Err("a string in pieces has pieces of another kind".into()),
        }
    }
    Ok(full)
}

fn item(bytes: &mut &[u8], links: bool, sink: &mut Sink<'_>, depth: usize) -> Result<Value, String> {
    if depth == MAX_DEPTH {
        return Err(format!("CBOR is nested more than {MAX_DEPTH} levels deep"));
    }
    let (major, short, argument) = head(bytes)?;
    Ok(match major {
        0 => Value::Int(i128::from(argument)),
        1 => Value::Int(-1 - i128::from(argument)),
        2 => Value::Bytes(string(bytes, major, argument)?),
        3 => Value::Text(string(bytes, major, argument)?),
        4 => {
            let (mut items, mut n_items) = (Vec::new(), 0);
            while has_next(bytes, n_items, argument)? {
                let next = item(bytes, links, sink, depth + 1)?;
                sink.push(&mut items, next)?;
                n_items += 1;
            }
            items.shrink_to_fit();
            Value::List(items)
        }
        5 => {
            let mut map = MapBuilder::default();
            while has_next(bytes, map.n_entries() as u64, argument)? {
                let (3, _, len) = head(bytes)? else { return Err("keys of maps are texts".into()) };
                let key = string(bytes, 3, len)?;
                let value = item(bytes, links, sink, depth + 1)?;
                sink.insert(&mut map, key, value)?;
            }
            Value::Map(map.finish().map_err(|key| format!("duplicate map key {key:?}"))?)
        }
        6 if argument == LINK_TAG && links => link(bytes, sink)?,
        6 if argument == LINK_TAG => return Err(format!("unhandled cbor tag {argument}")),
        6 => item(bytes, links, sink, depth + 1)?,
        _ => match short {
            20 => Value::Bool(false),
            21 => Value::Bool(true),
            22 | 23 => Value::Null,
            25 => Value::Float(half(argument as u16)),
            26 => Value::Float(f64::from(f32::from_bits(argument as u32))),
            27 => Value::Float(f64::from_bits(argument)),
            other => return Err(format!("unknown simple value {other} in CBOR")),
        },
    })
}

fn link(bytes: &mut &[u8], sink: &mut Sink<'_>) -> Result<Value, String> {
    super::inline::read(link_bytes(bytes)?).and_then(|(cid, long)| sink.link(cid, long))
}

/// Reads the CID bytes that follow a link tag.
fn link_bytes<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], String> {
    let (2, _, len) = head(bytes)? else { return Err("a link in DAG-CBOR is a byte string".into()) };
    match take(bytes, len)? {
        [0, cid @ ..] => Ok(cid),
        _ => Err("invalid multibase on IPLD link".into()),
    }
}

/// Decodes an IEEE 754 half-precision float.
fn half(bits: u16) -> f64 {
    let sign = if bits & 0x8000 == 0 { 1.0 } else { -1.0 };
    let exponent = i32::from(bits >> 10 & 0x1f);
    let mantissa = f64::from(bits & 0x3ff);
    sign * match exponent {
        0 => mantissa * 2f64.powi(-24),
        31 if mantissa == 0.0 => f64::INFINITY,
        31 => f64::NAN,
        _ => (mantissa + 1024.0) * 2f64.powi(exponent - 25),
    }
}

/// Encodes a value as canonical DAG-CBOR.
pub fn encode(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    put(&mut out, value);
    out
}

/// Writes the head of a CBOR item: its major type and the shortest encoding of its argument.
pub(crate) fn put_head(out: &mut Vec<u8>, major: u8, argument: u64) {
    let major = major << 5;
    match argument {
        0..=23 => out.push(major | argument as u8),
        24..=0xff => out.extend([major | 24, argument as u8]),
        0x100..=0xffff => {
            out.push(major | 25);
            out.extend((argument as u16).to_be_bytes());
        }
        0x1_0000..=0xffff_ffff => {
            out.push(major | 26);
            out.extend((argument as u32).to_be_bytes());
        }
        _ => {
            out.push(major | 27);
            out.extend(argument.to_be_bytes());
        }
    }
}

fn put_link(out: &mut Vec<u8>, cid: &[u8]) {
    put_head(out, 6, LINK_TAG);
    put_head(out, 2, cid.len() as u64 + 1);
    out.push(0);
    out.extend_from_slice(cid);
}

fn put(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => out.push(0xf6),
        Value::Bool(is) => out.push(if *is { 0xf5 } else { 0xf4 }),
        Value::Int(number) if *number >= 0 => put_head(out, 0, u64::try_from(*number).unwrap_or(u64::MAX)),
        Value::Int(number) => put_head(out, 1, u64::try_from(-1 - *number).unwrap_or(u64::MAX)),
        Value::Float(number) => {
            out.push(0xfb);
            out.extend(number.to_bits().to_be_bytes());
        }
        Value::Text(text) => {
            put_head(out, 3, text.len() as u64);
            out.extend_from_slice(text);
        }
        Value::Bytes(bytes) => {
            put_head(out, 2, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
        Value::List(items) => {
            put_head(out, 4, items.len() as u64);
            items.iter().for_each(|item| put(out, item));
        }
        Value::Map(entries) => {
            let entries = sorted(entries, true);
            put_head(out, 5, entries.len() as u64);
            for (key, value) in entries {
                put_head(out, 3, key.len() as u64);
                out.extend_from_slice(key);
                put(out, value);
            }
        }
        Value::Link(cid) => put_link(out, &cid.to_bytes()),
        Value::LongLink(_, bytes) => put_link(out, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::super::encode_json;
    use super::*;

    #[test]
    fn invalid_utf8_is_preserved_and_printed_as_in_kubo() {
        // Both keys and one value of this map are invalid UTF-8.
        let block = [0xa2, 0x61, 0xff, 0x01, 0x61, 0x80, 0x62, 0xc3, 0x28];
        let value = decode(&block, true).unwrap();
        assert_eq!(encode_json(&value, true), br#"{"\ufffd":"\ufffd(","\ufffd":1}"#);
        assert_eq!(decode(&encode(&value), true).unwrap().kind(), "map");
    }

    #[test]
    fn other_tags_and_indefinite_lengths_are_read_as_kubo_reads_them() {
        let json = |block: &[u8]| {
            for links in [true, false] {
                decode(block, links).unwrap();
            }
            String::from_utf8(encode_json(&decode(block, true).unwrap(), true)).unwrap()
        };
        assert_eq!(json(&[0x82, 0xc1, 0x00, 0xd9, 0xd9, 0xf7, 0x01]), "[0,1]");
        assert_eq!(json(&[0x9f, 0x01, 0x9f, 0xff, 0xff]), "[1,[]]");
        assert_eq!(json(&[0xbf, 0x7f, 0x61, b'a', 0x61, b'b', 0xff, 0x01, 0xff]), r#"{"ab":1}"#);
    }

    #[test]
    fn invalid_blocks_fail_with_specific_errors() {
        let error = |block: &[u8]| decode(block, true).unwrap_err();
        assert_eq!(error(&[]), EOF);
        assert_eq!(error(&[0x01, 0x02]), "unexpected content after end of cbor object");
        assert_eq!(error(&[0xa2, 0x61, b'a', 0x01, 0x61, b'a', 0x02]), "duplicate map key \"a\"");
        assert_eq!(error(&[0x9f, 0x01]), EOF);
        assert_eq!(error(&[0x1f]), "Invalid majorByte: 0x1f");
        assert_eq!(decode(&[0xd8, 0x2a, 0x41, 0x00], false).unwrap_err(), "unhandled cbor tag 42");
        assert_eq!(error(&[0x7b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]), EOF);
        assert_eq!(error(&vec![0x81; 1 << 20]), "CBOR is nested more than 256 levels deep");
        assert_eq!(error(&[0xd8, 0x2a, 0x41, 0x01]), "invalid multibase on IPLD link");
        assert_eq!(check(&[0x81; 4096]).unwrap_err(), "CBOR is nested more than 128 levels deep");
        assert_eq!(check(&[0x9a, 255, 255, 255, 255]).unwrap_err(), EOF);
    }
}
