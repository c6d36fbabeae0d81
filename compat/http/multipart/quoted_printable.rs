//! A quoted-printable decoder for multipart parts, as lenient as Go's `mime/quotedprintable`.

use cluster_types::api::{Error, Result};

/// Maximum length of an encoded line (Go: the size of its read buffer). The standard allows only 76
/// bytes.
const MAX_LINE: usize = 4096;

/// An incremental quoted-printable decoder. It buffers at most one line.
#[derive(Default)]
pub(super) struct Decoder {
    line: Vec<u8>,
}

impl Decoder {
    /// Consumes a piece of input and returns the decoded bytes of the lines that it completes.
    pub(super) fn feed(&mut self, piece: &[u8]) -> Result<Vec<u8>> {
        let mut plain = Vec::with_capacity(piece.len());
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            if self.line.len() + part.len() > MAX_LINE {
                return Err(Error::internal("bufio: buffer full"));
            }

            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") {
                decode(&self.line, false, &mut plain)?;
                self.line.clear();
            }
        }
        Ok(plain)
    }

    /// Decodes the last, unterminated line.
    pub(super) fn finish(&mut self) -> Result<Vec<u8>> {
        let mut plain = Vec::new();
        decode(&std::mem::take(&mut self.line), true, &mut plain)?;
        Ok(plain)
    }
}

fn decode(line: &[u8], is_last: bool, plain: &mut Vec<u8>) -> Result<()> {
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
    let length = line
        .iter()
        .rposition(|byte| !is_blank(byte))
        .map_or(0, |at| at + 1);
    let (text, end) = line.split_at(length);

    let Some(text) = text.strip_suffix(b"=") else {
        decode_text(text, plain)?;
        if end.ends_with(b"\r\n") {
            plain.extend_from_slice(b"\r\n");
        } else if end.ends_with(b"\n") {
            plain.push(b'\n');
        }
        return Ok(());
    };

    // A trailing `=` is a soft line break. It is also accepted at the very end of the body.
    decode_text(text, plain)?;
    let ends_body = is_last && !text.is_empty() && end.trim_ascii_start().is_empty();
    if end.contains(&b'\n') || ends_body {
        return Ok(());
    }

    Err(Error::internal(format!(
        "quotedprintable: invalid bytes after =: {:?}",
        String::from_utf8_lossy(end)
    )))
}

fn decode_text(text: &[u8], plain: &mut Vec<u8>) -> Result<()> {
    let mut rest = text;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'=' => match after {
                [high, low, after @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                    let digit = |byte: u8| char::from(byte).to_digit(16).unwrap_or_default() as u8;
                    plain.push(digit(*high) << 4 | digit(*low));
                    rest = after;
                }
                [] | [b'\r', ..] => return Err(Error::internal("unexpected EOF")),
                // An `=` that starts no valid escape is kept literally.
                _ => plain.push(b'='),
            },
            b'\t' | b'\r' | b' '..=b'~' | 0x80.. => plain.push(*byte),
            byte => {
                let text = format!("quotedprintable: invalid unescaped byte 0x{byte:02x} in body");
                return Err(Error::internal(text));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(text: &[u8], n: usize) -> Result<Vec<u8>> {
        let mut decoder = Decoder::default();
        let mut plain = Vec::new();
        for piece in text.chunks(n) {
            plain.extend(decoder.feed(piece)?);
        }
        plain.extend(decoder.finish()?);
        Ok(plain)
    }

    #[test]
    fn decoding_matches_go_for_any_split() {
        for (text, expected) in [
            (
                &b"h=C3=a9llo  \r\nw=\r\norld=\n!\n"[..],
                Ok("h\u{e9}llo\r\nworld!\n"),
            ),
            (b"a=ZZ b=3D", Ok("a=ZZ b=")),
            (b"soft end=", Ok("soft end")),
            (b"", Ok("")),
            (
                b"a\x01",
                Err("quotedprintable: invalid unescaped byte 0x01 in body"),
            ),
            (b"a==\r\n", Err("unexpected EOF")),
        ] {
            for n in [1, 3, 100] {
                let actual = decoded(text, n).map_err(|e| e.message);
                let expected = expected
                    .map(|text| text.as_bytes().to_vec())
                    .map_err(str::to_string);
                assert_eq!(actual, expected, "{text:?} in pieces of {n}");
            }
        }
        assert_eq!(
            decoded(&[b'a'; 5000], 100).unwrap_err().message,
            "bufio: buffer full"
        );
    }
}
