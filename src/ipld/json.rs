//! The DAG-JSON codec. A link is `{"/": "cid"}` and bytes are `{"/": {"bytes": "base64"}}`. The
//! encoder sorts keys and writes no whitespace. Plain JSON has neither links nor bytes, keeps the
//! order of keys, and is indented as in Kubo.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use cluster_types::go::query::lossy;
use cluster_types::parse_cid;
use multibase::Base;

use super::sink::{MapBuilder, Sink};
use super::{Error, MAX_DEPTH, Value, inline, sorted};

/// Base64 without padding. As in Go, the unused bits of the last character may have any value.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
/// Maximum total size of the indentation in a plain JSON document, which grows with the square of
/// the nesting depth.
pub(super) const MAX_INDENT_BYTES: usize = 64 << 20;

/// Decodes a JSON document. If `links` is set, a map that has exactly the form of a link or of
/// bytes is decoded as that. As in Kubo, a list or map may end with a comma.
pub fn decode(text: &[u8], links: bool) -> Result<Value, Error> {
    read(text, links, Sink::Values(0))
}

/// Decodes a JSON document into a sink, which collects either its values or only its links.
pub(super) fn read(text: &[u8], links: bool, sink: Sink<'_>) -> Result<Value, Error> {
    let mut reader = Reader {
        bytes: text,
        at: 0,
        links,
        sink,
    };
    let value = reader.value(0)?;

    let rest = &text[reader.at..];
    if !rest.iter().all(|byte| b" \t\r\n\0".contains(byte)) {
        return Err(Error::Invalid(
            "unexpected content after end of json object",
        ));
    }
    Ok(value)
}

struct Reader<'a, 's> {
    bytes: &'a [u8],
    at: usize,
    links: bool,
    sink: Sink<'s>,
}

impl Reader<'_, '_> {
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn skip_whitespace(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    fn take(&mut self) -> Result<u8, Error> {
        let byte = self.peek().ok_or(Error::Eof)?;
        self.at += 1;
        Ok(byte)
    }

    /// Reads one value. Only this function, `list` and `map` recurse, and their stack frames must
    /// stay small.
    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        self.skip_whitespace();
        match self.peek() {
            Some(b'{') if depth < MAX_DEPTH => self.map(depth + 1),
            Some(b'[') if depth < MAX_DEPTH => self.list(depth + 1),
            _ => self.scalar(),
        }
    }

    fn scalar(&mut self) -> Result<Value, Error> {
        match self.peek() {
            None => Err(Error::Eof),
            Some(b'{' | b'[') => Err(Error::TooDeep("JSON")),
            Some(b'"') => self.text().map(Value::Text),
            Some(b'n') => self.literal("null", Value::Null),
            Some(b't') => self.literal("true", Value::Bool(true)),
            Some(b'f') => self.literal("false", Value::Bool(false)),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(other) => Err(Error::InvalidByte(
                "invalid char while expecting start of value",
                other,
            )),
        }
    }

    fn literal(&mut self, literal: &'static str, value: Value) -> Result<Value, Error> {
        if self.bytes[self.at..].starts_with(literal.as_bytes()) {
            self.at += literal.len();
            return Ok(value);
        }

        let at = u32::try_from(self.at).unwrap_or(u32::MAX);
        Err(Error::Literal(literal, at))
    }

    fn number(&mut self) -> Result<Value, Error> {
        let start = self.at;
        while matches!(
            self.peek(),
            Some(b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9')
        ) {
            self.at += 1;
        }

        let text = std::str::from_utf8(&self.bytes[start..self.at]).map_err(Error::library)?;
        let bad = || Error::Number(text.into());

        if text.contains(['.', 'e', 'E']) {
            return match text.parse::<f64>().map_err(|_| bad())? {
                number if number.is_finite() => Ok(Value::Float(number)),
                _ => Err(Error::FloatRange(text.into())),
            };
        }

        let number: i128 = text.parse().map_err(|_| bad())?;
        if i64::try_from(number).is_err() {
            return Err(Error::IntRange(text.into()));
        }
        Ok(Value::Int(number))
    }

    /// Reads a JSON string. As in Go, invalid UTF-8 and unpaired surrogates become U+FFFD.
    fn text(&mut self) -> Result<Vec<u8>, Error> {
        self.at += 1;
        let mut text = Vec::new();
        loop {
            if self.bytes[self.at..].starts_with(b"\\u") {
                text.extend_from_slice(self.utf16_escapes()?.as_bytes());
            }

            let byte = match self.take()? {
                b'"' => return Ok(lossy(&text).into_bytes()),
                b'\\' => unescape(self.take()?)?,
                byte @ ..0x20 => {
                    let rule = "invalid unprintable byte in string literal";
                    return Err(Error::InvalidByte(rule, byte));
                }
                byte => byte,
            };
            text.push(byte);
        }
    }

    /// Reads consecutive `\uXXXX` escapes together, because two of them may form a surrogate pair.
    fn utf16_escapes(&mut self) -> Result<String, Error> {
        let mut units = Vec::new();
        while self.bytes[self.at..].starts_with(b"\\u") {
            let digits = *self.bytes[self.at + 2..].first_chunk().ok_or(Error::Eof)?;
            let mut unit = [0; 2];
            hex::decode_to_slice(digits, &mut unit).map_err(|_| Error::Escape(digits))?;

            units.push(u16::from_be_bytes(unit));
            self.at += 6;
        }
        Ok(String::from_utf16_lossy(&units))
    }

    /// Reads the opening bracket or the comma before an item. Returns false if `end` closes the
    /// container.
    fn has_next(&mut self, is_first: bool, end: u8) -> Result<bool, Error> {
        self.skip_whitespace();
        match self.take()? {
            byte if is_first || byte == b',' => self.skip_whitespace(),
            byte if byte == end => return Ok(false),
            other => return Err(Error::Separator(end.into(), other.into())),
        }

        let is_closed = self.peek() == Some(end);
        self.at += usize::from(is_closed);
        Ok(!is_closed)
    }

    fn list(&mut self, depth: usize) -> Result<Value, Error> {
        let mut items = Vec::new();
        let mut is_first = true;
        while self.has_next(std::mem::take(&mut is_first), b']')? {
            self.value(depth)
                .and_then(|item| self.sink.push(&mut items, item))?;
        }

        items.shrink_to_fit();
        Ok(Value::List(items))
    }

    fn map(&mut self, depth: usize) -> Result<Value, Error> {
        let mut map = MapBuilder::default();
        while self.has_next(map.n_entries() == 0, b'}')? {
            let key = self.key()?;
            self.value(depth)
                .and_then(|value| self.sink.insert(&mut map, key, value))?;
        }
        self.finish_map(map)
    }

    /// Reads a map key and the colon after it.
    fn key(&mut self) -> Result<Vec<u8>, Error> {
        let key = match self.peek().ok_or(Error::Eof)? {
            b'"' => self.text()?,
            other => return Err(Error::Expected("map key", other.into())),
        };

        self.skip_whitespace();
        match self.take()? {
            b':' => Ok(key),
            other => Err(Error::Expected("colon", other.into())),
        }
    }

    /// Finishes a map, converting it to a link or bytes if it has the form of one.
    fn finish_map(&mut self, map: MapBuilder) -> Result<Value, Error> {
        let entries = map.finish()?;
        if !self.links {
            return Ok(Value::Map(entries));
        }

        let special = only_entry(&entries, b"/");
        if let Some(Value::Text(cid)) = special {
            return self.link(cid);
        }
        if let Some(Value::Map(inner)) = special
            && let Some(Value::Text(text)) = only_entry(inner, b"bytes")
        {
            return decode_base64(text).map(Value::Bytes);
        }
        Ok(Value::Map(entries))
    }

    /// Parses the CID of a link, and passes it to the sink.
    fn link(&mut self, cid: &[u8]) -> Result<Value, Error> {
        let text = String::from_utf8_lossy(cid);
        cluster_types::check_id_length(&*text).map_err(Error::invalid_cid)?;

        match parse_cid(&text) {
            Ok(cid) => self.sink.link(cid, None),
            Err(cause) => {
                let (block, long) = inline::parse(&text).ok_or_else(|| Error::library(cause))?;
                self.sink.link(block.cid, Some(long))
            }
        }
    }
}

/// Returns the byte that a backslash and `letter` stand for.
fn unescape(letter: u8) -> Result<u8, Error> {
    match letter {
        b'"' | b'\\' | b'/' => Ok(letter),
        b'b' => Ok(0x08),
        b'f' => Ok(0x0c),
        b'n' => Ok(b'\n'),
        b'r' => Ok(b'\r'),
        b't' => Ok(b'\t'),
        other => Err(Error::InvalidByte(
            "invalid byte in string escape sequence",
            other,
        )),
    }
}

/// Decodes base64, ignoring line breaks and padding.
fn decode_base64(text: &[u8]) -> Result<Vec<u8>, Error> {
    let mut text: Vec<u8> = text
        .iter()
        .copied()
        .filter(|byte| !b"\r\n".contains(byte))
        .collect();
    while text.last() == Some(&b'=') {
        text.pop();
    }

    BASE64.decode(text).map_err(Error::library)
}

/// Returns the value of `key` if a map has no other key.
fn only_entry<'a>(entries: &'a [(Vec<u8>, Value)], key: &[u8]) -> Option<&'a Value> {
    match entries {
        [(only, value)] if only == key => Some(value),
        _ => None,
    }
}

/// Fails if DAG-JSON, or plain JSON if `links` is not set, cannot represent a value.
pub(super) fn check_encodable(value: &Value, links: bool) -> Result<(), Error> {
    let mut n_indent_bytes = 0;
    value.walk(0, &mut |value, depth| {
        n_indent_bytes += depth;
        match value {
            Value::Float(number) if number.is_nan() => {
                Err(Error::Invalid("unsupported value: NaN"))
            }
            Value::Float(f64::INFINITY) => Err(Error::Invalid("unsupported value: +Inf")),
            Value::Float(f64::NEG_INFINITY) => Err(Error::Invalid("unsupported value: -Inf")),
            _ if links => Ok(()),
            Value::Bytes(_) => Err(Error::Invalid("cannot marshal IPLD bytes to this codec")),
            Value::Link(_) | Value::LongLink(..) => {
                Err(Error::Invalid("cannot marshal IPLD links to this codec"))
            }
            _ if n_indent_bytes > MAX_INDENT_BYTES => Err(Error::TooIndented),
            _ => Ok(()),
        }
    })
}

/// Encodes a value as DAG-JSON if `links` is set, and otherwise as plain JSON.
pub fn encode(value: &Value, links: bool) -> Vec<u8> {
    let mut out = Vec::new();
    let indent = if links { None } else { Some(0) };
    put(&mut out, value, indent);

    if !links && matches!(value, Value::List(_) | Value::Map(_)) {
        out.push(b'\n');
    }
    out
}

/// Writes a float as Go does: without a decimal point if it is integral, and with an exponent only
/// if it is below 1e-6 or at least 1e21. Go: refmt `emitFloat`.
fn put_float(out: &mut Vec<u8>, number: f64) {
    let text = match number.abs() {
        size if !size.is_finite() => "null".to_owned(),
        size if size >= 1e21 => format!("{number:e}").replace('e', "e+"),
        size if size < 1e-6 && size > 0.0 => format!("{number:e}"),
        _ => number.to_string(),
    };
    out.extend_from_slice(text.as_bytes());
}

/// Writes a string with the same escapes as Go's DAG-JSON encoder. Go: refmt `emitString`.
fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => out.extend([b'\\', character as u8]),
                '\n' => out.extend_from_slice(b"\\n"),
                '\r' => out.extend_from_slice(b"\\r"),
                '\t' => out.extend_from_slice(b"\\t"),
                '\0'..'\x20' | '\u{2028}' | '\u{2029}' => {
                    out.extend_from_slice(format!("\\u{:04x}", u32::from(character)).as_bytes());
                }
                other => out.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }

        for _ in chunk.invalid() {
            out.extend_from_slice(b"\\ufffd");
        }
    }
    out.push(b'"');
}

fn put_link(out: &mut Vec<u8>, cid: &str) {
    out.extend_from_slice(b"{\"/\":\"");
    out.extend_from_slice(cid.as_bytes());
    out.extend_from_slice(b"\"}");
}

/// Starts a line with `indent` tabs, if the document is indented.
fn put_line(out: &mut Vec<u8>, indent: Option<usize>) {
    if let Some(indent) = indent {
        out.push(b'\n');
        out.resize(out.len() + indent, b'\t');
    }
}

/// Writes a value. `indent` is its nesting depth in plain JSON, and `None` in DAG-JSON.
fn put(out: &mut Vec<u8>, value: &Value, indent: Option<usize>) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Bool(is) => out.extend_from_slice(if *is { b"true" } else { b"false" }),
        Value::Int(number) => out.extend_from_slice(number.to_string().as_bytes()),
        Value::Float(number) => put_float(out, *number),
        Value::Text(text) => put_text(out, text),
        Value::Bytes(bytes) => {
            out.extend_from_slice(b"{\"/\":{\"bytes\":\"");
            out.extend_from_slice(BASE64.encode(bytes).as_bytes());
            out.extend_from_slice(b"\"}}");
        }
        Value::List(items) => put_list(out, items, indent),
        Value::Map(entries) => put_map(out, entries, indent),
        Value::Link(cid) => put_link(out, &cid.to_string()),
        Value::LongLink(_, bytes) => put_link(out, &multibase::encode(Base::Base32Lower, bytes)),
    }
}

fn put_list(out: &mut Vec<u8>, items: &[Value], indent: Option<usize>) {
    let inner = indent.map(|indent| indent + 1);

    out.push(b'[');
    for (at, item) in items.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        put_line(out, inner);
        put(out, item, inner);
    }

    if !items.is_empty() {
        put_line(out, indent);
    }
    out.push(b']');
}

/// Writes a map. DAG-JSON sorts its keys, and plain JSON keeps their order.
fn put_map(out: &mut Vec<u8>, entries: &[(Vec<u8>, Value)], indent: Option<usize>) {
    let inner = indent.map(|indent| indent + 1);
    let is_dag_json = indent.is_none();
    let ordered = if is_dag_json {
        sorted(entries, false)
    } else {
        entries.iter().collect()
    };

    out.push(b'{');
    for (at, (key, value)) in ordered.into_iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        put_line(out, inner);
        put_text(out, key);
        out.extend_from_slice(if is_dag_json { b":" } else { b": " });
        put(out, value, inner);
    }

    if !entries.is_empty() {
        put_line(out, indent);
    }
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_in_go() {
        let text = Value::Text("\"\\\n\r\t\u{8}\u{c}\u{7f}/<\u{2028}\u{e9}".into());
        let written = String::from_utf8(encode(&text, true)).unwrap();
        assert_eq!(
            written,
            r#""\"\\\n\r\t\u0008\u000c"#.to_owned() + "\u{7f}/<\\u2028\u{e9}\""
        );
        assert_eq!(decode(written.as_bytes(), true).unwrap(), text);
    }

    #[test]
    fn slash_key_marks_links_and_bytes() {
        let value = decode(
            br#"{"a":{"/":{"bytes":"AQI="}},"b":[{"/":"bafkqaaa"}]}"#,
            true,
        )
        .unwrap();
        assert_eq!(
            encode(&value, true),
            br#"{"a":{"/":{"bytes":"AQI"}},"b":[{"/":"bafkqaaa"}]}"#
        );
        for bad in [
            r#"{"/":"x"}"#,
            r#"[,]"#,
            r#"{"a":1,"a":2}"#,
            r#"["#,
            r#"{"a"1}"#,
        ] {
            decode(bad.as_bytes(), true).unwrap_err();
        }
    }
}
