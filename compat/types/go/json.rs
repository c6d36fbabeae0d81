//! JSON serialisation that matches Go's `encoding/json` byte for byte.
//!
//! The output has Go's HTML escapes (`\u003c`, `\u003e`, `\u0026`, `\u2028`, `\u2029`) and Go's
//! float format. It has no final line feed, which the HTTP APIs add themselves.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{Formatter, PrettyFormatter, Serializer};

/// Serialises a value as compact JSON bytes.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write_into(&mut out, value);
    out
}

/// Serialises a value as a compact JSON string.
pub fn to_string<T: Serialize + ?Sized>(value: &T) -> String {
    String::from_utf8(to_vec(value)).unwrap_or_default()
}

/// Appends a value as compact JSON to `out`, so that a long listing can reuse one buffer.
pub fn write_into<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    expect_written(value.serialize(&mut Serializer::with_formatter(out, Compact)));
}

/// Appends `text` as a JSON string to `out`, with a fast path for text that needs no escaping.
pub fn write_str(out: &mut Vec<u8>, text: &str) {
    let is_plain =
        |byte: u8| byte >= b' ' && !matches!(byte, b'"' | b'\\' | b'<' | b'>' | b'&' | 0xe2);
    // `fold` has no early exit, unlike `all`, so the compiler can vectorise the loop.
    if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
        out.reserve(text.len() + 2);
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    } else {
        write_into(out, text);
    }
}

/// Serialises a value as indented JSON, like Go's `json.MarshalIndent` with an empty prefix.
pub fn to_vec_indent<T: Serialize + ?Sized>(value: &T, indent: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(1024);
    let formatter = Indented(PrettyFormatter::with_indent(indent.as_bytes()));
    expect_written(value.serialize(&mut Serializer::with_formatter(&mut out, formatter)));
    out
}

#[allow(
    clippy::expect_used,
    reason = "writing to memory only fails for map keys that are not strings"
)]
fn expect_written(result: serde_json::Result<()>) {
    result.expect("a value whose map keys are strings can be written to memory");
}

/// Returns whether `bytes` may contain a character that Go escapes for HTML. False positives are
/// possible. Eight bytes are tested at a time, because nearly all strings contain none.
fn may_need_escapes(bytes: &[u8]) -> bool {
    let (words, rest) = bytes.as_chunks::<8>();
    let last = match bytes.last_chunk::<8>() {
        // The tail is checked by reading the input's last eight bytes. Some of them may be checked
        // twice, which is harmless.
        Some(last) => u64::from_le_bytes(*last),
        None => rest
            .iter()
            .fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };

    words
        .iter()
        .any(|word| has_special(u64::from_le_bytes(*word)))
        || has_special(last)
}

/// Returns whether any byte of `word` is `<`, `>`, `&`, `$` (a harmless false positive) or the lead
/// byte of U+2028.
const fn has_special(word: u64) -> bool {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const HIGH: u64 = 0x8080_8080_8080_8080;
    const fn has(word: u64, byte: u8) -> u64 {
        let differs = word ^ (ONES * byte as u64);
        differs.wrapping_sub(ONES) & !differs & HIGH
    }

    // `<` and `>` differ only in bit 1, so setting that bit lets one comparison find both.
    let merged = word | (ONES * 2);
    has(merged, b'>') | has(merged, b'&') | has(word, 0xe2) != 0
}

/// Writes a piece of a string, escaping what Go escapes for HTML and JavaScript.
fn write_fragment<W: ?Sized + Write>(writer: &mut W, fragment: &str) -> io::Result<()> {
    let bytes = fragment.as_bytes();
    if !may_need_escapes(bytes) {
        return writer.write_all(bytes);
    }

    let mut start = 0;
    let mut i = 0;
    while i < bytes.len() {
        let (escape, width): (&[u8], usize) = match bytes[i] {
            b'<' => (b"\\u003c", 1),
            b'>' => (b"\\u003e", 1),
            b'&' => (b"\\u0026", 1),
            0xe2 if bytes[i..].starts_with("\u{2028}".as_bytes()) => (b"\\u2028", 3),
            0xe2 if bytes[i..].starts_with("\u{2029}".as_bytes()) => (b"\\u2029", 3),
            _ => {
                i += 1;
                continue;
            }
        };

        writer.write_all(&bytes[start..i])?;
        writer.write_all(escape)?;
        i += width;
        start = i;
    }
    writer.write_all(&bytes[start..])
}

/// Writes a float as Go does: with the shortest digits, and with an exponent only below 1e-6 or
/// from 1e21.
fn write_float<W: ?Sized + Write>(writer: &mut W, value: f64) -> io::Result<()> {
    let size = value.abs();
    if value == 0.0 || (1e-6..1e21).contains(&size) {
        return write!(writer, "{value}");
    }

    let text = format!("{value:e}");
    if text.contains("e-") {
        writer.write_all(text.as_bytes())
    } else {
        writer.write_all(text.replace('e', "e+").as_bytes())
    }
}

struct Compact;

impl Formatter for Compact {
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        write_fragment(writer, fragment)
    }

    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        write_float(writer, value)
    }
}

struct Indented<'a>(PrettyFormatter<'a>);

impl Formatter for Indented<'_> {
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        write_fragment(writer, fragment)
    }

    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        write_float(writer, value)
    }

    fn begin_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_array(writer)
    }

    fn end_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_array(writer)
    }

    fn begin_array_value<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        self.0.begin_array_value(writer, first)
    }

    fn end_array_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_array_value(writer)
    }

    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_object(writer)
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_object(writer)
    }

    fn begin_object_key<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        self.0.begin_object_key(writer, first)
    }

    fn begin_object_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_object_value(writer)
    }

    fn end_object_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_object_value(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_go_escapes_them() {
        let cases = [
            ("<a>&\"\\/", r#""\u003ca\u003e\u0026\"\\/""#),
            (
                "\u{8}\u{c}\n\r\t\u{1}\u{1f}\u{7f}",
                "\"\\b\\f\\n\\r\\t\\u0001\\u001f\u{7f}\"",
            ),
            ("12345678<", r#""12345678\u003c""#),
            ("1234567>9", r#""1234567\u003e9""#),
            ("$1234567&", r#""$1234567\u0026""#),
            ("é\u{2028}\u{2029}\u{2027}", "\"é\\u2028\\u2029\u{2027}\""),
            ("", "\"\""),
        ];
        for (input, expected) in cases {
            assert_eq!(to_string(input), expected);
        }
    }

    #[test]
    fn floats_are_printed_as_go_prints_them() {
        let cases = [
            (0.0, "0"),
            (1.0, "1"),
            (0.5, "0.5"),
            (1e-6, "0.000001"),
            (1e-7, "1e-7"),
            (1.5e-9, "1.5e-9"),
            (1e20, "100000000000000000000"),
            (1e21, "1e+21"),
            (1.25e22, "1.25e+22"),
            (-3.25, "-3.25"),
        ];
        for (input, expected) in cases {
            assert_eq!(to_string(&input), expected);
        }
    }

    #[test]
    fn indented_documents_keep_empty_lists_on_one_line() {
        let value = serde_json::json!({"a": [], "b": {"c": "<"}, "d": [1]});
        let expected = "{\n    \"a\": [],\n    \"b\": {\n        \"c\": \"\\u003c\"\n    },\n    \"d\": [\n        1\n    ]\n}";
        assert_eq!(
            String::from_utf8(to_vec_indent(&value, "    ")).unwrap_or_default(),
            expected
        );
    }
}
