//! Decompression of gzip responses, which a web server or a reverse proxy in front of Kubo may
//! send.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use flate2::write::MultiGzDecoder;

/// Number of compressed bytes that are decoded in one step. This bounds memory, since gzip can
/// expand data about a thousandfold.
const STEP_BYTES: usize = 4 * 1024;

/// A truncated or invalid gzip stream. The messages have the form of Go's.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("unexpected EOF")]
    Truncated,
    #[error("gzip: {0}")]
    Invalid(io::Error),
}

impl From<io::Error> for Error {
    fn from(cause: io::Error) -> Self {
        match cause.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated,
            _ => Self::Invalid(cause),
        }
    }
}

/// A streaming gzip decoder that returns at most a few megabytes at a time.
#[derive(Debug)]
pub struct Inflate {
    decoder: MultiGzDecoder<Vec<u8>>,
    compressed: Bytes,
}

impl Default for Inflate {
    fn default() -> Self {
        Self {
            decoder: MultiGzDecoder::new(Vec::new()),
            compressed: Bytes::new(),
        }
    }
}

impl Inflate {
    /// Supplies the next compressed chunk. The previous chunk must have been consumed.
    pub fn feed(&mut self, chunk: Bytes) {
        self.compressed = chunk;
    }

    /// Returns the next decompressed bytes, or an empty buffer if more input is needed.
    pub fn decode(&mut self) -> Result<Bytes, Error> {
        while self.compressed.has_remaining() {
            let step = self
                .compressed
                .split_to(STEP_BYTES.min(self.compressed.len()));
            self.decoder.write_all(&step)?;
            if !self.decoder.get_ref().is_empty() {
                break;
            }
        }

        Ok(std::mem::take(self.decoder.get_mut()).into())
    }

    /// Returns the remaining output at the end of the body. Fails if the gzip stream is truncated.
    pub fn finish(&mut self) -> Result<Bytes, Error> {
        self.decoder.try_finish()?;
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn compressed(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    fn decompress(chunks: &[&[u8]]) -> Result<(Vec<u8>, usize), Error> {
        let mut inflate = Inflate::default();
        let mut output = Vec::new();
        let mut longest = 0;
        for chunk in chunks {
            inflate.feed(Bytes::copy_from_slice(chunk));
            loop {
                let out = inflate.decode()?;
                if out.is_empty() {
                    break;
                }
                longest = longest.max(out.len());
                output.extend_from_slice(&out);
            }
        }
        output.extend_from_slice(&inflate.finish()?);
        Ok((output, longest))
    }

    #[test]
    fn gzip_is_decoded_across_chunk_boundaries() {
        let text = b"{\"Message\":\"x\"}".repeat(1000);
        let compressed = compressed(&text);
        for cut in [1, 5, 11, compressed.len() / 2, compressed.len() - 1] {
            assert_eq!(
                decompress(&[&compressed[..cut], &compressed[cut..]])
                    .unwrap()
                    .0,
                text,
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn gzip_bomb_is_decoded_in_bounded_chunks() {
        let compressed = compressed(&vec![0; 64 << 20]);
        let (output, longest) = decompress(&[&compressed]).unwrap();
        assert_eq!(output.len(), 64 << 20);
        assert!(longest <= 8 << 20, "{longest}");
    }

    #[test]
    fn truncated_or_invalid_gzip_is_an_error() {
        let compressed = compressed(b"text");
        for n_missing in [1, 4, 10] {
            assert!(
                decompress(&[&compressed[..compressed.len() - n_missing]]).is_err(),
                "{n_missing}"
            );
        }
        assert!(
            decompress(&[b"plain text, not packed"])
                .unwrap_err()
                .to_string()
                .starts_with("gzip: ")
        );
    }
}
