//! Reads `service.json` in order to write it back.

use std::io;
use std::path::Path;

use cluster_types::text;

/// Returns the text of a file that the caller will change and save. Performs blocking I/O.
///
/// Loading replaces bytes that are not UTF-8, as Go does. Saving such a text would destroy them,
/// also in a password or a path, so this function fails instead.
pub(crate) fn read_to_rewrite(path: &Path) -> io::Result<String> {
    let bytes = text::read_file(path).map_err(io::Error::other)?;
    if let Some(line) = text::first_invalid_line(&bytes) {
        let path = path.display();
        let refusal = format!("{path}: line {line} is not UTF-8; save the file as UTF-8");
        return Err(io::Error::new(io::ErrorKind::InvalidData, refusal));
    }
    Ok(String::from_utf8_lossy_owned(bytes))
}
