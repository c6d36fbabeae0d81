//! Reads shell scripts from files and standard input.

use std::fs::File;
use std::io::Read as _;

pub(crate) use cluster_types::go::system::error_text as cause;

use crate::render::view::excerpt;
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

    let text = String::from_utf8(cluster_types::text::to_utf8(bytes)).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        format!("{name} is not a text file: the byte at {at} is not UTF-8")
    })?;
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
