//! Lossless text for paths whose names may not be UTF-8, in the manner of Python's
//! `surrogateescape` (PEP 383).
//!
//! A UnixFS name is any sequence of bytes, but paths are split, joined and printed as text.
//! [`from_bytes`] therefore turns each invalid byte `b` into the private-use character U+10FF00 +
//! `b`, and [`to_bytes`] turns it back. If one of those characters occurs in the input, its four
//! bytes are escaped too, so different names never get the same text.
//!
//! Convert a path with [`from_bytes`] when a request is parsed. Convert it with [`to_bytes`] before
//! a name is looked up, stored or percent-encoded, and with [`printable`] before it is shown.

use crate::go::query::{escape_raw, lossy};

/// The escape of a byte is this code point plus the byte, which is at least 0x80.
const FIRST_ESCAPE: u32 = 0x10_ff00;

/// Returns the byte that a character stands for, if it is an escape.
pub(crate) fn escaped_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(FIRST_ESCAPE)?)
        .ok()
        .filter(|byte| !byte.is_ascii())
}

/// Converts bytes to text without loss.
pub fn from_bytes(bytes: &[u8]) -> String {
    let escape = |byte: &u8| char::from_u32(FIRST_ESCAPE + u32::from(*byte));

    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if escaped_byte(character).is_some() {
                let mut buffer = [0; 4];
                let encoded = character.encode_utf8(&mut buffer);
                text.extend(encoded.as_bytes().iter().filter_map(escape));
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().iter().filter_map(escape));
    }
    text
}

/// Returns the bytes that a text stands for.
pub fn to_bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match escaped_byte(character) {
            None => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            Some(byte) => bytes.push(byte),
        }
    }
    bytes
}

/// Percent-encodes the bytes that a text stands for, as a value in a query string.
pub fn query_escape(text: &str) -> String {
    escape_raw(&to_bytes(text))
}

/// Returns a text as people should see it, with U+FFFD for each invalid byte.
pub fn printable(text: &str) -> String {
    lossy(&to_bytes(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sequences_of_invalid_bytes_and_escapes_round_trip() {
        let pieces: [&[u8]; 8] = [
            b"",
            b"a/",
            b"\xe9",
            b"\xc3",
            b"\xa9",
            b"\xf4\x8f",
            b"\xbf",
            "\u{10ffe9}".as_bytes(),
        ];
        for number in 0..pieces.len().pow(4) {
            let bytes = [0, 3, 6, 9]
                .map(|shift| pieces[(number >> shift) & 7])
                .concat();
            let text = from_bytes(&bytes);
            assert_eq!(to_bytes(&text), bytes);
            assert_eq!(printable(&text), lossy(&bytes));
        }
        assert_eq!(from_bytes("caf\u{e9} 100%".as_bytes()), "caf\u{e9} 100%");
    }
}
