//! String quoting that matches Go's `%q` verb and the error messages of its `time` package.

use std::fmt::Write;

/// Returns `text` in double quotes with Go's escapes, like `strconv.Quote`.
pub fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        push_escaped(&mut out, c, '"');
    }
    out.push('"');
    out
}

/// Like [`quote`], for a path or name in the form of [`byte_text`](crate::byte_text). Invalid bytes
/// become `\xNN`.
pub fn quote_name(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match crate::byte_text::escaped_byte(c) {
            // Writing to a `String` cannot fail.
            Some(byte) => drop(write!(out, "\\x{byte:02x}")),
            None => push_escaped(&mut out, c, '"'),
        }
    }
    out.push('"');
    out
}

/// Quotes `text` as Go's `time` package does, with control bytes and non-ASCII bytes written as
/// `\xNN`.
pub(crate) fn quote_bytes(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..=0x7f => out.push(char::from(byte)),
            // Writing to a `String` cannot fail.
            _ => drop(write!(out, "\\x{byte:02x}")),
        }
    }
    out.push('"');
    out
}

/// Returns a character in single quotes with Go's escapes, like `strconv.QuoteRune`: `'0'`, `'\''`.
pub fn quote_char(c: char) -> String {
    let mut out = String::from("'");
    push_escaped(&mut out, c, '\'');
    out.push('\'');
    out
}

fn push_escaped(out: &mut String, c: char, mark: char) {
    match c {
        '\\' => out.push_str("\\\\"),
        '\u{7}' => out.push_str("\\a"),
        '\u{8}' => out.push_str("\\b"),
        '\u{c}' => out.push_str("\\f"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\u{b}' => out.push_str("\\v"),
        _ if c == mark => {
            out.push('\\');
            out.push(c);
        }
        _ if is_printable(c) => out.push(c),
        _ => {
            let code = u32::from(c);
            // Writing to a `String` cannot fail.
            let _ = match code {
                ..0x80 => write!(out, "\\x{code:02x}"),
                0x80..0x1_0000 => write!(out, "\\u{code:04x}"),
                _ => write!(out, "\\U{code:08x}"),
            };
        }
    }
}

/// Approximates Go's `strconv.IsPrint`: false for control characters, format characters and any
/// whitespace but a space.
fn is_printable(c: char) -> bool {
    !(c.is_control()
        || (c.is_whitespace() && c != ' ')
        || matches!(c, '\u{ad}' | '\u{600}'..='\u{605}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e000}'..='\u{f8ff}' | '\u{e0000}'..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_quoted_as_go_quotes_it() {
        let cases = [
            ("a\"b\\c'", r#""a\"b\\c'""#),
            ("\0\u{1f}\u{7f}\n\t", r#""\x00\x1f\x7f\n\t""#),
            ("é🚀\u{a0}\u{2028}\u{feff}", r#""é🚀\u00a0\u2028\ufeff""#),
        ];
        for (input, expected) in cases {
            assert_eq!(quote(input), expected);
        }
        assert_eq!(quote_char('\''), r"'\''");
        assert_eq!(quote_char('0'), "'0'");
    }
}
