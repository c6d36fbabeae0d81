//! The arguments that name a place in a folder.

use std::ffi::OsStr;

use cluster_client::RestClient;
use cluster_types::check_published_name;

use crate::lookup::names;
use crate::output::Failure;

/// A folder and a path in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) folder: String,
    /// The path below the folder's top, as it was typed.
    pub(crate) path: String,
    /// Whether a slash follows the folder's name.
    has_slash: bool,
}

impl Place {
    /// Parses `FOLDER` or `FOLDER/PATH`.
    pub(crate) fn parse(argument: &OsStr) -> Result<Self, Failure> {
        let invalid = |cause: String| Failure::new("reading the arguments", cause);
        let text = argument
            .to_str()
            .ok_or_else(|| invalid(format!("{argument:?} is not UTF-8")))?;

        let text = text.strip_prefix('/').unwrap_or(text);
        let (folder, path) = text.split_once('/').unwrap_or((text, ""));
        if folder.is_empty() {
            return Err(invalid(format!(
                "{argument:?} names no folder; give a path such as papers/2027/"
            )));
        }
        check_published_name(folder).map_err(|cause| {
            invalid(format!(
                "{argument:?} does not begin with the name of a folder: {cause}. Names inside a \
                 folder can be any text"
            ))
        })?;

        Ok(Self {
            folder: folder.to_owned(),
            path: path.to_owned(),
            has_slash: text.contains('/'),
        })
    }

    /// Returns whether this is the folder itself.
    pub(crate) fn is_top(&self) -> bool {
        self.path.split('/').all(|name| matches!(name, "" | "."))
    }

    /// Returns the path as the target of `n_sources`. Several can only go into a directory.
    pub(crate) fn as_target(&self, n_sources: usize) -> String {
        if n_sources > 1 && !self.is_top() && !self.path.ends_with('/') {
            format!("{}/", self.path)
        } else {
            self.path.clone()
        }
    }

    /// Returns whether this target is a bare name that no folder has yet. Fails if it looks like a
    /// file, which means that the target was forgotten.
    pub(crate) async fn is_new_name(&self, client: &RestClient) -> Result<bool, Failure> {
        let folder = &self.folder;
        if self.has_slash || names::published(client, folder).await?.is_some() {
            return Ok(false);
        }

        if folder.contains('.') || std::path::Path::new(folder).is_file() {
            return Err(Failure::new(
                "",
                format!(
                    "the last argument is the target, and there is no folder {folder:?}; to \
                     create it, write {folder}/"
                ),
            ));
        }
        Ok(true)
    }
}
