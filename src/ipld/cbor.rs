//! The DAG-CBOR codec. The encoder writes definite lengths, string keys, links as tag 42 and 64-bit
//! floats. The decoder is as lenient as Kubo's: strings need not be UTF-8, lengths may be
//! indefinite, and only byte strings heed their tag.

use super::sink::{MapBuilder, Sink};
use super::{Error, MAX_DEPTH, Value, sorted};

/// The CBOR tag that marks an IPLD link.
pub(crate) const LINK_TAG: u64 = 42;

/// The major types of CBOR.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
pub(crate) const BYTES: u8 = 2;
pub(crate) const TEXT: u8 = 3;
const LIST: u8 = 4;
pub(crate) const MAP: u8 = 5;
pub(crate) const TAG: u8 = 6;

/// What the decoder accepts.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether tag 42 marks a link. Plain CBOR has no links.
    pub(super) has_links: bool,
    /// Whether to refuse what only Kubo cannot read: integers below -2^63, several tags on one
    /// item, other tags on a byte string, and bytes after the CID of a link.
    pub(super) is_strict: bool,
}

/// Decodes a CBOR block. A byte string with tag 42 is decoded as a link if `links` is set, and is
/// an error otherwise.
pub fn decode(bytes: &[u8], links: bool) -> Result<Value, Error> {
    let rules = Rules {
        has_links: links,
        is_strict: true,
    };
    read(bytes, rules, Sink::Values(0))
}

/// Decodes a CBOR block into a sink, which collects either its values or only its links.
pub(super) fn read(bytes: &[u8], rules: Rules, sink: Sink<'_>) -> Result<Value, Error> {
    let mut reader = Reader { bytes, rules, sink };
    let value = reader.item(0)?;
    expect_end(reader.bytes)?;
    Ok(value)
}

fn expect_end(rest: &[u8]) -> Result<(), Error> {
    if rest.is_empty() {
        Ok(())
    } else {
        Err(Error::Invalid(
            "unexpected content after end of cbor object",
        ))
    }
}

/// Validates a DAG-CBOR block without building its values.
pub fn check(block: &[u8]) -> Result<(), Error> {
    let rules = Rules {
        has_links: true,
        is_strict: true,
    };
    read(block, rules, Sink::Links(&mut |_| Ok(()))).map(drop)
}

/// Visits each key of a CBOR map with its encoded value. Duplicate keys and trailing bytes are
/// allowed.
pub(crate) fn each_entry(
    bytes: &[u8],
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut ignore = |_| Ok(());
    let rules = Rules {
        has_links: true,
        is_strict: true,
    };
    let mut reader = Reader {
        bytes,
        rules,
        sink: Sink::Links(&mut ignore),
    };

    let (MAP, _, n_entries) = head(&mut reader.bytes)? else {
        // A fault of the CBOR itself is reported first.
        reader.bytes = bytes;
        reader.item(0)?;
        return Err(Error::Invalid("it is no map"));
    };

    let mut at = 0;
    while has_next(&mut reader.bytes, at, n_entries)? {
        let key = reader.key()?;
        let value = reader.bytes;
        reader.item(0)?;
        visit(&key, &value[..value.len() - reader.bytes.len()])?;
        at += 1;
    }
    Ok(())
}

fn take<'a>(bytes: &mut &'a [u8], len: u64) -> Result<&'a [u8], Error> {
    let len = usize::try_from(len).map_err(|_| Error::Eof)?;
    let (prefix, rest) = bytes.split_at_checked(len).ok_or(Error::Eof)?;
    *bytes = rest;
    Ok(prefix)
}

/// The CBOR break code, which ends an item of indefinite length.
const BREAK: u8 = 0xff;

/// The head of a CBOR item: its major type, additional information and argument. Additional
/// information 31 means an indefinite length, and its argument is `u64::MAX`.
type Head = (u8, u8, u64);

fn head(bytes: &mut &[u8]) -> Result<Head, Error> {
    let first = take(bytes, 1)?[0];
    let major = first >> 5;
    let short = first & 31;

    let argument = match short {
        0..=23 => u64::from(short),
        24..=27 => take(bytes, 1 << (short - 24))?
            .iter()
            .fold(0, |value, byte| value << 8 | u64::from(*byte)),
        31 if matches!(major, BYTES..=MAP) => u64::MAX,
        _ => return Err(Error::InvalidByte("Invalid majorByte", first)),
    };

    // No input has that many items, and the length must not be mistaken for an indefinite one.
    if matches!(major, BYTES..=MAP) && short != 31 && argument == u64::MAX {
        return Err(Error::Eof);
    }
    Ok((major, short, argument))
}

/// Whether a container of `n` items has an item at index `at`. For an indefinite length, consumes
/// the break code.
fn has_next(bytes: &mut &[u8], at: u64, n: u64) -> Result<bool, Error> {
    if n != u64::MAX {
        return Ok(at < n);
    }
    match bytes.first() {
        None => Err(Error::Eof),
        Some(&BREAK) => take(bytes, 1).map(|_| false),
        Some(_) => Ok(true),
    }
}

/// Reads a byte string or text string, joining its chunks if its length is indefinite.
fn string(bytes: &mut &[u8], major: u8, len: u64) -> Result<Vec<u8>, Error> {
    if len != u64::MAX {
        return Ok(take(bytes, len)?.to_vec());
    }

    let mut full = Vec::new();
    while has_next(bytes, 0, len)? {
        match head(bytes)? {
            (found, short, len) if found == major && short != 31 => {
                full.extend_from_slice(take(bytes, len)?);
            }
            _ => {
                return Err(Error::Invalid(
                    "a string in pieces has pieces of another kind",
                ));
            }
        }
    }
    Ok(full)
}

struct Reader<'a, 's> {
    bytes: &'a [u8],
    rules: Rules,
    sink: Sink<'s>,
}

impl Reader<'_, '_> {
    /// Reads one item. Only this function, `list` and `map` recurse, and their stack frames must
    /// stay small.
    fn item(&mut self, depth: usize) -> Result<Value, Error> {
        match self.tagged_head()? {
            (_, (LIST | MAP, ..)) if depth == MAX_DEPTH => Err(Error::TooDeep("CBOR")),
            (_, (LIST, _, len)) => self.list(len, depth + 1),
            (_, (MAP, _, len)) => self.map(len, depth + 1),
            (tag, head) => self.scalar(tag, head),
        }
    }

    /// Reads the tag of an item, if it has one, and its head.
    fn tagged_head(&mut self) -> Result<(Option<u64>, Head), Error> {
        let mut tag = None;
        loop {
            match head(&mut self.bytes)? {
                (TAG, ..) if tag.is_some() && self.rules.is_strict => {
                    return Err(Error::Invalid(
                        "unsupported multiple tags on a single data item",
                    ));
                }
                (TAG, _, number) => tag = Some(number),
                head => return Ok((tag, head)),
            }
        }
    }

    fn list(&mut self, len: u64, depth: usize) -> Result<Value, Error> {
        // The declared length is untrusted, so no memory is reserved for it.
        let mut items = Vec::new();
        // A sink for links discards the items, so they are counted separately.
        let mut n_items = 0;
        while has_next(&mut self.bytes, n_items, len)? {
            self.item(depth)
                .and_then(|item| self.sink.push(&mut items, item))?;
            n_items += 1;
        }

        items.shrink_to_fit();
        Ok(Value::List(items))
    }

    fn map(&mut self, len: u64, depth: usize) -> Result<Value, Error> {
        let mut map = MapBuilder::default();
        while has_next(&mut self.bytes, map.n_entries() as u64, len)? {
            let key = self.key()?;
            self.item(depth)
                .and_then(|value| self.sink.insert(&mut map, key, value))?;
        }
        map.finish().map(Value::Map)
    }

    fn key(&mut self) -> Result<Vec<u8>, Error> {
        let (_, (TEXT, _, len)) = self.tagged_head()? else {
            return Err(Error::Invalid("keys of maps are texts"));
        };
        string(&mut self.bytes, TEXT, len)
    }

    fn scalar(&mut self, tag: Option<u64>, (major, short, argument): Head) -> Result<Value, Error> {
        let Rules {
            has_links,
            is_strict,
        } = self.rules;

        Ok(match (major, tag) {
            (UNSIGNED, _) => Value::Int(i128::from(argument)),
            // The message is refmt's, with its spelling.
            (NEGATIVE, _) if is_strict && i64::try_from(argument).is_err() => {
                return Err(Error::Invalid(
                    "cbor: negative integer out of rage of int64 type",
                ));
            }
            (NEGATIVE, _) => Value::Int(-1 - i128::from(argument)),
            (BYTES, Some(LINK_TAG)) if has_links => self.link(argument)?,
            (BYTES, Some(tag)) if is_strict || tag == LINK_TAG => {
                return Err(Error::CborTag(tag));
            }
            (BYTES, _) => Value::Bytes(string(&mut self.bytes, major, argument)?),
            (TEXT, _) => Value::Text(string(&mut self.bytes, major, argument)?),
            // What remains is the major type of simple values and floats.
            _ => match short {
                20 => Value::Bool(false),
                21 => Value::Bool(true),
                22 | 23 => Value::Null,
                25 => Value::Float(half(argument as u16)),
                26 => Value::Float(f64::from(f32::from_bits(argument as u32))),
                27 => Value::Float(f64::from_bits(argument)),
                other => return Err(Error::CborSimpleValue(other)),
            },
        })
    }

    fn link(&mut self, len: u64) -> Result<Value, Error> {
        let bytes = string(&mut self.bytes, BYTES, len)?;
        // The 0 is the multibase prefix of binary data.
        let [0, bytes @ ..] = &bytes[..] else {
            return Err(Error::Invalid("invalid multibase on IPLD link"));
        };

        let (cid, long) = super::inline::read(bytes)?;
        if self.rules.is_strict
            && long.as_ref().map_or(cid.encoded_len(), |long| long.len()) < bytes.len()
        {
            return Err(Error::Invalid(
                "invalid cid: trailing bytes in data buffer passed to cid Cast",
            ));
        }
        self.sink.link(cid, long)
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
    put(&mut out, value, true);
    out
}

/// Encodes a value as plain CBOR, which has no links and keeps the order of map entries.
pub(super) fn encode_plain(value: &Value) -> Result<Vec<u8>, Error> {
    value.each_link(&mut |_| Err(Error::Invalid("cannot Marshal ipld links to CBOR")))?;
    let mut out = Vec::new();
    put(&mut out, value, false);
    Ok(out)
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
    put_head(out, TAG, LINK_TAG);
    put_head(out, BYTES, cid.len() as u64 + 1);
    out.push(0);
    out.extend_from_slice(cid);
}

fn put(out: &mut Vec<u8>, value: &Value, sorts: bool) {
    match value {
        Value::Null => out.push(0xf6),
        Value::Bool(is) => out.push(if *is { 0xf5 } else { 0xf4 }),
        Value::Int(number) if *number >= 0 => {
            put_head(out, UNSIGNED, u64::try_from(*number).unwrap_or(u64::MAX));
        }
        Value::Int(number) => put_head(
            out,
            NEGATIVE,
            u64::try_from(-1 - *number).unwrap_or(u64::MAX),
        ),
        Value::Float(number) => {
            out.push(0xfb);
            out.extend(number.to_bits().to_be_bytes());
        }
        Value::Text(text) => {
            put_head(out, TEXT, text.len() as u64);
            out.extend_from_slice(text);
        }
        Value::Bytes(bytes) => {
            put_head(out, BYTES, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
        Value::List(items) => {
            put_head(out, LIST, items.len() as u64);
            for item in items {
                put(out, item, sorts);
            }
        }
        Value::Map(entries) => {
            let entries = if sorts {
                sorted(entries, true)
            } else {
                entries.iter().collect()
            };

            put_head(out, MAP, entries.len() as u64);
            for (key, value) in entries {
                put_head(out, TEXT, key.len() as u64);
                out.extend_from_slice(key);
                put(out, value, sorts);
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
        assert_eq!(
            encode_json(&value, true),
            br#"{"\ufffd":"\ufffd(","\ufffd":1}"#
        );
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
        assert_eq!(
            json(&[0xbf, 0x7f, 0x61, b'a', 0x61, b'b', 0xff, 0x01, 0xff]),
            r#"{"ab":1}"#
        );
    }

    #[test]
    fn invalid_blocks_fail_with_specific_errors() {
        let error = |block: &[u8]| decode(block, true).unwrap_err().to_string();
        assert_eq!(error(&[]), "unexpected EOF");
        assert_eq!(
            error(&[0x01, 0x02]),
            "unexpected content after end of cbor object"
        );
        assert_eq!(
            error(&[0xa2, 0x61, b'a', 0x01, 0x61, b'a', 0x02]),
            "cannot repeat map key \"a\""
        );
        assert_eq!(error(&[0x9f, 0x01]), "unexpected EOF");
        assert_eq!(error(&[0x1f]), "Invalid majorByte: 0x1f");
        assert_eq!(
            decode(&[0xd8, 0x2a, 0x41, 0x00], false)
                .unwrap_err()
                .to_string(),
            "unhandled cbor tag 42"
        );
        assert_eq!(
            error(&[0x7b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]),
            "unexpected EOF"
        );
        assert_eq!(
            error(&vec![0x81; 1 << 20]),
            "CBOR is nested more than 1024 levels deep"
        );
        assert_eq!(
            error(&[0xd8, 0x2a, 0x41, 0x01]),
            "invalid multibase on IPLD link"
        );
        assert_eq!(check(&[0x9a, 255, 255, 255, 255]).unwrap_err(), Error::Eof);
    }
}
