//! Decoding of user-edited text files, which may be UTF-16, and escaping of untrusted text for
//! terminals.
//!
//! A byte-order mark selects the encoding and is removed. A file without one is passed through
//! unchanged, whether it is UTF-8 or binary.

use std::borrow::Cow;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

use crate::go::system::go_error;

/// Maximum size of a configuration read from a file or URL. A complete configuration has about
/// 10 kB.
pub const MAX_FILE_BYTES: u64 = 16 << 20;

/// A reader that converts UTF-16 to UTF-8 and removes a byte-order mark. Unpaired surrogates become
/// U+FFFD.
#[derive(Debug)]
pub struct Utf8Reader<R>(DecodeReaderBytes<R, Vec<u8>>);

impl<R: Read> Utf8Reader<R> {
    /// Creates a reader that converts the text of `reader` to UTF-8.
    pub fn new(reader: R) -> Self {
        let decoder = DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(reader);
        Self(decoder)
    }
}

impl<R: Read> Read for Utf8Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.read(out)
    }
}

/// Converts a whole file as [`Utf8Reader`] does.
#[expect(
    clippy::expect_used,
    reason = "the decoder fails only if its input does"
)]
pub fn to_utf8(bytes: Vec<u8>) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes.len());
    Utf8Reader::new(io::Cursor::new(bytes))
        .read_to_end(&mut text)
        .expect("reading from memory cannot fail");
    text
}

/// Fails if converted text starts like UTF-16 without a byte-order mark. That is often valid UTF-8,
/// so a parser would report something other than the cause.
pub fn check_start(text: &[u8]) -> Result<(), &'static str> {
    match text {
        [0, 1..=0x7f, ..] | [1..=0x7f, 0, ..] => {
            Err("the text looks like UTF-16 without a byte-order mark; save the file as UTF-8")
        }
        _ => Ok(()),
    }
}

/// Returns the number of the first line that is not UTF-8, counted from 1.
pub fn first_invalid_line(text: &[u8]) -> Option<usize> {
    let before = &text[..str::from_utf8(text).err()?.valid_up_to()];
    Some(1 + memchr::memchr_iter(b'\n', before).count())
}

/// Decodes the content of a text file. Invalid UTF-8 becomes U+FFFD, as in Go's JSON decoder, and a
/// warning with `file` and the first affected line is logged.
pub fn decode(bytes: Vec<u8>, file: &str) -> String {
    let text = to_utf8(bytes);
    if let Err(cause) = check_start(&text) {
        tracing::warn!(target: "config", "{file}, line 1: {cause}");
    } else if let Some(line) = first_invalid_line(&text) {
        tracing::warn!(
            target: "config",
            "{file}, line {line}: a character that is not UTF-8 is lost; save the file as UTF-8"
        );
    }

    String::from_utf8_lossy_owned(text)
}

/// A failure of [`read_file`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    #[error("{}", go_error("open", .0, .1))]
    Open(PathBuf, io::Error),
    #[error("{}", go_error("read", .0, .1))]
    Read(PathBuf, io::Error),
    #[error("read {}: more than {MAX_FILE_BYTES} bytes", .0.display())]
    TooLarge(PathBuf),
    #[error("{}, line 1: {advice}", .path.display())]
    Encoding { path: PathBuf, advice: &'static str },
}

/// Reads a user-edited file of at most [`MAX_FILE_BYTES`] and converts it with [`to_utf8`].
pub fn read_file(path: &Path) -> Result<Vec<u8>, ReadError> {
    let file = std::fs::File::open(path).map_err(|cause| ReadError::Open(path.into(), cause))?;

    // The extra byte tells a file that is too large from one that just fits.
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|cause| ReadError::Read(path.into(), cause))?;

    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(ReadError::TooLarge(path.into()));
    }

    let text = to_utf8(bytes);
    check_start(&text).map_err(|advice| ReadError::Encoding {
        path: path.into(),
        advice,
    })?;
    Ok(text)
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
        let long = "\u{1f4cc}x".repeat(20_000);
        for bytes in in_all_encodings(&format!("x{long}")) {
            assert_eq!(&streamed(&bytes[..])[1..], long);
        }
    }

    #[test]
    fn utf16_without_a_mark_is_refused_with_its_cause() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("service.json");

        for bytes in [b"{\0}\0", b"\0{\0}"] {
            assert_eq!(to_utf8(bytes.to_vec()), bytes);

            std::fs::write(&path, bytes).unwrap();
            let error = read_file(&path).unwrap_err().to_string();
            assert!(error.contains("service.json, line 1: "), "{error}");
            assert!(error.ends_with("save the file as UTF-8"), "{error}");
        }
    }

    #[test]
    fn invalid_text_is_kept_or_replaced() {
        assert_eq!(to_utf8(vec![b'/', 0xff, 0, 1]), [b'/', 0xff, 0, 1]);
        assert_eq!(to_utf8(vec![0, 0, 1]), [0, 0, 1]);
        assert_eq!(decode(b"B\xfcro".to_vec(), "x"), "B\u{fffd}ro");
        assert_eq!(first_invalid_line(b"a\n\nB\xfcro\n\xff"), Some(3));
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
