//! The text of files that people write. Editors and Windows save them in more encodings than UTF-8.
//!
//! A byte-order mark shows the encoding and is no part of the text. Without one, a text whose first character has a
//! zero byte beside it is UTF-16. Everything else is taken as it is: UTF-8, or the bytes of a binary file.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::Path;

use crate::go::system::go_error;

/// Largest configuration that is read, from a file or a URL; a full one has ten thousand bytes.
pub(crate) const MAX_FILE_BYTES: u64 = 16 << 20;

/// Bytes that name the encoding.
const MARK_BYTES: usize = 3;

/// How much UTF-16 is read at once.
const CHUNK_BYTES: usize = 64 << 10;

/// The bytes of a text as UTF-8, without a byte-order mark. Halves of UTF-16 characters become U+FFFD.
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

/// Whether a character can control a terminal, end a line or change the writing direction: C0 and C1 controls, Unicode's
/// line separators and its bidirectional controls. Joiners are not among them, because emoji and Persian need them.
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

/// A text for a terminal, with the harmful characters written as `\u{1b}` or `\n`.
pub fn escaped(text: &str, is_harmful: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_harmful) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.chars().fold(String::with_capacity(text.len() + 8), |mut out, c| {
        if is_harmful(c) {
            out.extend(c.escape_default())
        } else {
            out.push(c)
        }
        out
    }))
}

/// The text of a file. Bytes that are no UTF-8 become U+FFFD, as they do in Go's JSON, and the log names `file` and the
/// line of the first.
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

/// The encoding of a text by its first bytes, if it is UTF-16, and the length of its mark.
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

/// Turns UTF-16 into UTF-8, piece by piece.
#[derive(Debug)]
struct Utf16 {
    unit: fn([u8; 2]) -> u16,
    /// The first byte of a unit whose second one has not come.
    byte: Option<u8>,
    /// The first half of a character whose second one has not come.
    high: Option<u16>,
}

impl Utf16 {
    fn new(unit: fn([u8; 2]) -> u16) -> Self {
        Self { unit, byte: None, high: None }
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

/// Reads a text as [`to_utf8`] does, however long it is.
#[derive(Debug)]
pub struct Utf8Reader<R> {
    reader: R,
    encoding: Option<Utf16>,
    has_begun: bool,
    /// Text that has been read and not been given, from `at`.
    ready: Vec<u8>,
    at: usize,
}

impl<R: Read> Utf8Reader<R> {
    /// Reads what `reader` gives.
    pub fn new(reader: R) -> Self {
        Self { reader, encoding: None, has_begun: false, ready: Vec::new(), at: 0 }
    }

    /// Reads the first bytes, which name the encoding.
    fn begin(&mut self) -> io::Result<()> {
        let mut start = Vec::with_capacity(MARK_BYTES);
        self.reader.by_ref().take(MARK_BYTES as u64).read_to_end(&mut start)?;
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
            let Some(utf16) = &mut self.encoding else { return self.reader.read(out) };
            self.ready.clear();
            self.at = 0;
            let mut chunk = Vec::new();
            if self.reader.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? == 0 {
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

/// Reads a file of bounded size that a person may have written: UTF-16 becomes UTF-8, a byte-order mark goes.
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let file = std::fs::File::open(path).map_err(|reason| go_error("open", path, &reason))?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|reason| go_error("read", path, &reason))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!("read {}: more than {MAX_FILE_BYTES} bytes", path.display()));
    }
    Ok(to_utf8(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A text as each kind of editor saves it.
    fn saved(text: &str) -> Vec<Vec<u8>> {
        let units =
            |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>();
        let (little, big) = (units(u16::to_le_bytes), units(u16::to_be_bytes));
        vec![
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [b"\xff\xfe", &little[..]].concat(),
            [b"\xfe\xff", &big[..]].concat(),
            little,
            big,
        ]
    }

    /// Gives one byte at a time.
    struct Slow<'a>(&'a [u8]);

    impl Read for Slow<'_> {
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
    fn every_encoding_is_the_same_text() {
        for text in ["{\"näme\": \"\u{1f4cc} 固\"}\r\n", "a", ""] {
            for bytes in saved(text) {
                assert_eq!(streamed(&bytes[..]), text, "{bytes:?}");
                assert_eq!(streamed(Slow(&bytes)), text, "{bytes:?}");
                assert_eq!(decode(bytes, "x"), text);
            }
        }
        let long = "\u{1f4cc}x".repeat(CHUNK_BYTES);
        for bytes in saved(&format!("x{long}")) {
            assert_eq!(&streamed(&bytes[..])[1..], long);
        }
    }

    #[test]
    fn what_is_no_text_stays_or_is_replaced() {
        assert_eq!(to_utf8(vec![b'/', 0xff, 0, 1]), [b'/', 0xff, 0, 1]);
        assert_eq!(to_utf8(vec![0, 0, 1]), [0, 0, 1]);
        assert_eq!(decode(b"B\xfcro".to_vec(), "x"), "B\u{fffd}ro");
        // a half without its other one, before, between and behind
        let halves = [0xfeff, 0xd83d, u16::from(b'a'), 0xdccc, 0xd83d, 0xd83d, 0xdccc, 0xd83d];
        let bytes: Vec<u8> = halves.into_iter().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(bytes, "x"), "\u{fffd}a\u{fffd}\u{fffd}\u{1f4cc}\u{fffd}");
    }

    #[test]
    fn control_characters_are_escaped_and_writing_is_not() {
        let text = "a\x1b[2J\u{9b}\u{85}\r\n\t\u{202e}\u{2067}\u{2028}";
        assert_eq!(one_line(text), r"a\u{1b}[2J\u{9b}\u{85}\r\n\t\u{202e}\u{2067}\u{2028}");
        assert_eq!(multiline(text), one_line(text).replace(r"\n\t", "\n\t"));
        let writing = "👩\u{200d}👧 می\u{200c}خواهم C:\\new";
        assert_eq!(one_line(writing), writing);
    }
}
