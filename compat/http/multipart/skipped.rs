//! Refuses two common mistakes of clients, after which Go's reader skips content without an error.

use super::{Entry, EntryKind, Error, Result};

/// Fails if a part that counts as a directory has content.
pub(super) fn refuse_content(directory: &Entry, content: &[u8]) -> Result<()> {
    if content.trim_ascii().is_empty() {
        return Ok(());
    }

    Err(Error::bad_request(format!(
        "the part {:?} has content, but its type multipart/form-data means a directory; send it \
         as application/octet-stream",
        String::from_utf8_lossy(&directory.path)
    )))
}

/// The path of the previous part, if that was a file whose name ends with a slash. ZIP files and S3
/// mark folders in that way.
#[derive(Default)]
pub(super) struct FolderMarker(Option<Vec<u8>>);

impl FolderMarker {
    /// Fails if `entry` is below the marker, which would hide it.
    pub(super) fn check(&mut self, entry: &Entry, names_folder: bool) -> Result<()> {
        if let Some(folder) = self.0.take()
            && entry.path.starts_with(&folder)
        {
            return Err(Error::bad_request(format!(
                "the part {:?} is a file, but others are below it; leave it out, or send it as \
                 application/x-directory",
                String::from_utf8_lossy(&folder)
            )));
        }

        if names_folder && entry.kind == EntryKind::File {
            self.0 = Some([&entry.path[..], b"/"].concat());
        }
        Ok(())
    }
}
