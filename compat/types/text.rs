//! Decoding of user-edited text files, which may be UTF-16, and escaping of untrusted text for
//! terminals.
//!
//! A byte-order mark selects the encoding and is removed. Without one, a file is UTF-16 if exactly
//! one of its first two bytes is zero. Anything else is passed through unchanged, whether it is
//! UTF-8 or binary.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::Path;

use crate::go::system::go_error;

/// Maximum size of a configuration read from a file or URL. A complete configuration has about
/// 10 kB.
pub const MAX_FILE_BYTES: u64 = 16 << 20;

/// Number of leading bytes needed to detect the encoding.
const MARK_BYTES: usize = 3;

/// Number of UTF-16 bytes read at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// Converts UTF-16 to UTF-8 and removes a byte-order mark. Unpaired surrogates become U+FFFD.
pub fn to_utf8(mut bytes: Vec<u8>) -> Vec<u8> {
    let (encoding, mark) = detect(&bytes);
    let Some(mut utf16) = encoding else {
        bytes.drain(..mark);
        return bytes;
    };

    let mut text = Vec::with_capacity(bytes.len());
    utf16.push(&bytes[mark..], &mut text);
    utf16.finish(&mut text);
    text
}

/// Returns whether a character can control a terminal, end a line or change the writing direction:
/// C0 and C1 controls, Unicode line separators and bidirectional controls. Joiners are excluded,
/// because emoji and Persian need them.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes every [control character](is_control), so that untrusted text stays on its line.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escaped(text, is_control)
}

/// Escapes every [control character](is_control) except line feeds and tabs.
pub fn multiline(text: &str) -> Cow<'_, str> {
    escaped(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// Formats a number with the singular or the plural of a phrase, such as `1 pin has` or
/// `2 pins have`.
pub fn counted<N: std::fmt::Display + PartialEq + From<u8>>(
    n: N,
    singular: &str,
    plural: &str,
) -> String {
    let phrase = if n == N::from(1) { singular } else { plural };
    format!("{n} {phrase}")
}

/// Joins `named` with commas, and says how many of `n_items` are left out.
pub fn enumerate_first(named: &[String], n_items: usize) -> String {
    let text = named.join(", ");
    match n_items.saturating_sub(named.len()) {
        0 => text,
        n_more => format!("{text} and {n_more} more"),
    }
}

/// Escapes the characters selected by `is_harmful` in Rust syntax, such as `\u{1b}` or `\n`.
pub fn escaped(text: &str, is_harmful: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_harmful) {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_harmful(c) {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

/// Decodes the content of a text file. Invalid UTF-8 becomes U+FFFD, as in Go's JSON decoder, and a
/// warning with `file` and the first affected line is logged.
pub fn decode(bytes: Vec<u8>, file: &str) -> String {
    String::from_utf8(to_utf8(bytes)).unwrap_or_else(|cause| {
        let before = &cause.as_bytes()[..cause.utf8_error().valid_up_to()];
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        tracing::warn!(
            target: "config",
            "{file}, line {line}: a character that is not UTF-8 is lost; save the file as UTF-8"
        );
        String::from_utf8_lossy(cause.as_bytes()).into_owned()
    })
}

/// Detects the encoding from the first bytes. Returns a decoder if it is UTF-16, and the length of
/// the byte-order mark.
fn detect(start: &[u8]) -> (Option<Utf16>, usize) {
    match start {
        [0xef, 0xbb, 0xbf, ..] => (None, 3),
        [0xff, 0xfe, ..] => (Some(Utf16::new(u16::from_le_bytes)), 2),
        [0xfe, 0xff, ..] => (Some(Utf16::new(u16::from_be_bytes)), 2),
        [first, 0, ..] if *first != 0 => (Some(Utf16::new(u16::from_le_bytes)), 0),
        [0, second, ..] if *second != 0 => (Some(Utf16::new(u16::from_be_bytes)), 0),
        _ => (None, 0),
    }
}

/// Incremental converter from UTF-16 to UTF-8.
#[derive(Debug)]
struct Utf16 {
    unit: fn([u8; 2]) -> u16,
    /// The first byte of an incomplete code unit.
    byte: Option<u8>,
    /// A high surrogate whose low surrogate has not arrived yet.
    high: Option<u16>,
}

impl Utf16 {
    fn new(unit: fn([u8; 2]) -> u16) -> Self {
        Self {
            unit,
            byte: None,
            high: None,
        }
    }

    fn push(&mut self, bytes: &[u8], text: &mut Vec<u8>) {
        for byte in bytes {
            let Some(first) = self.byte.take() else {
                self.byte = Some(*byte);
                continue;
            };

            let unit = (self.unit)([first, *byte]);
            if let Some(high) = self.high.take() {
                if let Some(Ok(character)) = char::decode_utf16([high, unit]).next() {
                    write(character, text);
                    continue;
                }
                write(char::REPLACEMENT_CHARACTER, text);
            }

            match char::from_u32(unit.into()) {
                Some(character) => write(character, text),
                None if (0xd800..0xdc00).contains(&unit) => self.high = Some(unit),
                None => write(char::REPLACEMENT_CHARACTER, text),
            }
        }
    }

    fn finish(&mut self, text: &mut Vec<u8>) {
        if self.byte.take().is_some() || self.high.take().is_some() {
            write(char::REPLACEMENT_CHARACTER, text);
        }
    }
}

fn write(character: char, text: &mut Vec<u8>) {
    text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
}

/// A reader that applies [`to_utf8`] incrementally, for input of any size.
#[derive(Debug)]
pub struct Utf8Reader<R> {
    reader: R,
    encoding: Option<Utf16>,
    has_begun: bool,
    /// Converted text. The bytes from `at` onwards have not been returned yet.
    ready: Vec<u8>,
    at: usize,
}

impl<R: Read> Utf8Reader<R> {
    /// Creates a reader that converts the text of `reader` to UTF-8.
    pub fn new(reader: R) -> Self {
        Self {
            reader,
            encoding: None,
            has_begun: false,
            ready: Vec::new(),
            at: 0,
        }
    }

    /// Reads the first bytes and detects the encoding.
    fn begin(&mut self) -> io::Result<()> {
        let mut start = Vec::with_capacity(MARK_BYTES);
        self.reader
            .by_ref()
            .take(MARK_BYTES as u64)
            .read_to_end(&mut start)?;
        self.has_begun = true;

        let (encoding, mark) = detect(&start);
        self.encoding = encoding;
        match &mut self.encoding {
            Some(utf16) => utf16.push(&start[mark..], &mut self.ready),
            None => self.ready.extend_from_slice(&start[mark..]),
        }
        Ok(())
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if !self.has_begun {
            self.begin()?;
        }

        while self.at == self.ready.len() {
            let Some(utf16) = &mut self.encoding else {
                return self.reader.read(out);
            };

            self.ready.clear();
            self.at = 0;

            let mut chunk = Vec::new();
            let mut limited = self.reader.by_ref().take(CHUNK_BYTES as u64);
            if limited.read_to_end(&mut chunk)? == 0 {
                utf16.finish(&mut self.ready);
                if self.ready.is_empty() {
                    return Ok(0);
                }
            }
            utf16.push(&chunk, &mut self.ready);
        }

        let n = out.len().min(self.ready.len() - self.at);
        out[..n].copy_from_slice(&self.ready[self.at..self.at + n]);
        self.at += n;
        Ok(n)
    }
}

/// Reads a user-edited file of at most [`MAX_FILE_BYTES`] and converts it with [`to_utf8`].
pub fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let file = std::fs::File::open(path).map_err(|reason| go_error("open", path, &reason))?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|reason| go_error("read", path, &reason))?;

    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!(
            "read {}: more than {MAX_FILE_BYTES} bytes",
            path.display()
        ));
    }
    Ok(to_utf8(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `text` in every supported encoding.
    fn in_all_encodings(text: &str) -> Vec<Vec<u8>> {
        let units = |to_bytes: fn(u16) -> [u8; 2]| {
            text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>()
        };
        let little = units(u16::to_le_bytes);
        let big = units(u16::to_be_bytes);
        vec![
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &little[..]].concat(),
            [b"\xfe\xff", &big[..]].concat(),
            little,
            big,
        ]
    }

    /// A reader that returns one byte per call.
    struct ByteByByte<'a>(&'a [u8]);

    impl Read for ByteByByte<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let n = out.len().min(1);
            self.0.read(&mut out[..n])
        }
    }

    fn streamed(reader: impl Read) -> String {
        let mut text = String::new();
        Utf8Reader::new(reader).read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn all_encodings_decode_to_same_text() {
        for text in ["{\"näme\": \"\u{1f4cc} 固\"}\r\n", "a", ""] {
            for bytes in in_all_encodings(text) {
                assert_eq!(streamed(&bytes[..]), text, "{bytes:?}");
                assert_eq!(streamed(ByteByByte(&bytes)), text, "{bytes:?}");
                assert_eq!(decode(bytes, "x"), text);
            }
        }
        let long = "\u{1f4cc}x".repeat(CHUNK_BYTES);
        for bytes in in_all_encodings(&format!("x{long}")) {
            assert_eq!(&streamed(&bytes[..])[1..], long);
        }
    }

    #[test]
    fn invalid_text_is_kept_or_replaced() {
        assert_eq!(to_utf8(vec![b'/', 0xff, 0, 1]), [b'/', 0xff, 0, 1]);
        assert_eq!(to_utf8(vec![0, 0, 1]), [0, 0, 1]);
        assert_eq!(decode(b"B\xfcro".to_vec(), "x"), "B\u{fffd}ro");
        // The input has unpaired surrogates at the start, in the middle and at the end.
        let units = [
            0xfeff,
            0xd83d,
            u16::from(b'a'),
            0xdccc,
            0xd83d,
            0xd83d,
            0xdccc,
            0xd83d,
        ];
        let bytes: Vec<u8> = units.into_iter().flat_map(u16::to_le_bytes).collect();
        assert_eq!(
            decode(bytes, "x"),
            "\u{fffd}a\u{fffd}\u{fffd}\u{1f4cc}\u{fffd}"
        );
    }

    #[test]
    fn control_characters_are_escaped_but_joiners_are_not() {
        let text = "a\x1b[2J\u{9b}\u{85}\r\n\t\u{202e}\u{2067}\u{2028}";
        assert_eq!(
            one_line(text),
            r"a\u{1b}[2J\u{9b}\u{85}\r\n\t\u{202e}\u{2067}\u{2028}"
        );
        assert_eq!(multiline(text), one_line(text).replace(r"\n\t", "\n\t"));
        let writing = "👩\u{200d}👧 می\u{200c}خواهم C:\\new";
        assert_eq!(one_line(writing), writing);
    }
}
