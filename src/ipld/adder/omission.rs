//! The rule that an upload fails, and names the part, if any of its content is not imported.
//!
//! The Go implementation and Kubo skip such content and report success. Here, each part that is not
//! imported as a file, a symlink or a CAR file passes [`check`].

use cluster_types::api::{self, Entry, EntryKind, Upload};

use super::{Error, paths};

/// Why the importer has no place for the body of a part.
#[derive(Debug, Clone, Copy)]
pub(super) enum Reason {
    IsDirectory,
    IsBelowFile,
    FollowsCar,
}

impl Reason {
    const fn explanation(self) -> &'static str {
        match self {
            Self::IsDirectory => {
                "it has content, but its type means a directory; send each file as a part of the \
                 type application/octet-stream"
            }
            Self::IsBelowFile => {
                "its path is below a file; leave that file out, or send it as \
                 application/x-directory"
            }
            Self::FollowsCar => "format=car takes one file; send each CAR file in its own request",
        }
    }
}

/// Fails unless nothing is lost without the body of `entry`, the current part of `upload`.
pub(super) async fn check(
    upload: &mut dyn Upload,
    entry: &Entry,
    reason: Reason,
) -> Result<(), Error> {
    // Below a file, even an empty part would be missing from the tree.
    let is_lost = matches!(reason, Reason::IsBelowFile) || has_content(upload, entry).await?;
    if !is_lost {
        return Ok(());
    }

    let path = paths::text(&entry.path);
    let explanation = reason.explanation();
    let message = format!("the part {path:?} cannot be imported: {explanation}");
    Err(api::Error::bad_request(message).into())
}

/// Reads a part up to its first content. Blank lines are no content, and neither is a form's text
/// field, such as its submit button. An unnamed CAR file is not text, because its version is a
/// control character.
async fn has_content(upload: &mut dyn Upload, entry: &Entry) -> Result<bool, Error> {
    let may_be_field = match entry.kind {
        EntryKind::Symlink(_) => return Ok(true),
        EntryKind::Directory => false,
        EntryKind::File => entry.path.is_empty(),
    };

    while let Some(piece) = upload.read().await? {
        let mut bytes = piece.iter().filter(|byte| !byte.is_ascii_whitespace());
        if bytes.any(|byte| !may_be_field || byte.is_ascii_control()) {
            return Ok(true);
        }
    }
    Ok(false)
}
