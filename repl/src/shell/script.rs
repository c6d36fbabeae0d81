//! Reads shell scripts from files and standard input.

use std::fs::File;
use std::io::Read as _;

pub(crate) use cluster_types::go::system::error_text as cause;
use cluster_types::text::{check_start, first_invalid_line, to_utf8};
use ctl::render::view::excerpt;

use crate::shell::parse::MAX_LINE_BYTES;

/// Reads a whole script file, so that it can be checked for syntax errors before any command runs.
pub(crate) fn read(path: &str) -> Result<String, String> {
    let shown = excerpt(path, 200);
    let file = File::open(path).map_err(|error| format!("{shown}: {}", cause(&error)))?;
    text(file, &shown)
}

/// Reads a script and checks its size and encoding. `name` identifies the source in error messages.
pub(crate) fn text(from: impl std::io::Read, name: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    let limit = MAX_LINE_BYTES as u64;
    from.take(limit + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| format!("{name}: {}", cause(&error)))?;
    if bytes.len() as u64 > limit {
        return Err(format!(
            "{name} is too large; a script can have at most {limit} bytes"
        ));
    }

    let bytes = to_utf8(bytes);
    check_start(&bytes).map_err(|cause| format!("{name}, line 1: {cause}"))?;
    if let Some(line) = first_invalid_line(&bytes) {
        return Err(format!(
            "{name} is not a text file: line {line} is not UTF-8; save the file as UTF-8"
        ));
    }

    let text = String::from_utf8_lossy(&bytes);
    match text.find('\0') {
        Some(at) => Err(format!("{name} is not a text file: the byte at {at} is 0")),
        None => Ok(normalize_line_ends(&text)),
    }
}

/// Converts CR LF and CR line ends to LF.
pub(crate) fn normalize_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_may_have_a_bom_or_be_utf16() {
        let wide: Vec<u8> = "\u{feff}id\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [&b"\xef\xbb\xbfid\r\n"[..], &wide] {
            assert_eq!(text(bytes, "x").unwrap(), "id\n");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for (bytes, line) in [(&b"i\0d\0"[..], "line 1"), (b"id\nfind B\xfcro", "line 2")] {
            let error = text(bytes, "x").unwrap_err();
            assert!(error.contains(line), "{error}");
            assert!(error.ends_with("save the file as UTF-8"), "{error}");
        }
    }

    #[test]
    fn scripts_may_have_any_line_ends() {
        let lines = ["# a comment", "peers \\", "  | count", ""];
        for end in ["\r\n", "\r"] {
            assert_eq!(
                text(lines.join(end).as_bytes(), "x").unwrap(),
                lines.join("\n")
            );
        }
    }
}
