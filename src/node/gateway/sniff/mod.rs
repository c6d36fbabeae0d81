//! Detects the media type of a file from its first bytes. Go: `gabriel-vasile/mimetype`, which
//! Kubo's gateway uses.
//!
//! The type decides whether a browser runs a file's scripts, so the rules are no more generous than
//! Kubo's. The Rust crates for this job name many types differently, and take ordinary text for
//! other formats. This module depends only on the standard library, because `fuzz/decoders`
//! includes it.

mod binary;
mod json;
#[cfg(test)]
mod tests;
mod text;

/// Number of leading bytes of a file that are inspected.
pub(super) const SAMPLE_BYTES: usize = 3072;

/// Returns the `Content-Type` of a file. `sample` is its first [`SAMPLE_BYTES`] bytes, or all of a
/// shorter file.
pub(super) fn media_type(sample: &[u8]) -> String {
    match binary::media_type(sample) {
        Some(kind) => kind.to_owned(),
        None if text::is_text(sample) => text::media_type(sample),
        None => "application/octet-stream".to_owned(),
    }
}

/// Returns at most `n_bytes` leading bytes.
fn head(bytes: &[u8], n_bytes: usize) -> &[u8] {
    &bytes[..bytes.len().min(n_bytes)]
}

/// Returns the bytes from `offset` on, which are empty if the offset is past the end.
fn tail(bytes: &[u8], offset: usize) -> &[u8] {
    bytes.get(offset..).unwrap_or_default()
}

/// Returns the offset of the first occurrence of `needle`.
fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    (0..bytes.len()).find(|at| bytes[*at..].starts_with(needle))
}
