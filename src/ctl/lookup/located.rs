//! Finds the content that an argument names, in a folder or else in a pin.

use std::ffi::OsStr;

use cluster_client::RestClient;
use cluster_types::go::time::Time;
use cluster_types::{ContentPath, FolderMoment};

use super::names;
use crate::folders::source::{self, Source};
use crate::output::{Failure, Output};

/// The content of an argument.
pub(crate) struct Located {
    pub(crate) path: ContentPath,
    /// What the user has called the content: the last part of the argument.
    pub(crate) name: Vec<u8>,
    /// The folder whose latest version has the content.
    pub(crate) folder: Option<String>,
    /// See [`cluster_types::TreeItem::includes_until`].
    pub(crate) includes_until: Option<Time>,
}

/// Resolves an argument. With a moment, it must be in a folder. `command` is that of
/// [`names::pinned_path`].
pub(crate) async fn locate(
    client: &RestClient,
    argument: &OsStr,
    at: Option<FolderMoment>,
    command: impl FnOnce(&str, &[u8]) -> String,
    output: &mut Output<'_>,
) -> Result<Located, Failure> {
    if let Some(source) = Source::parse(argument, at)?
        && let Some(item) = source.resolve(client).await?
    {
        let folder = item.path.split('/').next().filter(|_| source.at.is_none());
        return Ok(Located {
            path: source::content_path(&item)?,
            name: names::last_name(argument.as_encoded_bytes()),
            folder: folder.map(str::to_owned),
            includes_until: item.includes_until,
        });
    }

    let (path, name) = names::pinned_path(client, argument, command, output).await?;
    Ok(Located {
        path,
        name,
        folder: None,
        includes_until: None,
    })
}
