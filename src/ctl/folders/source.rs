//! The arguments that name something to read in the tree.
//!
//! The same argument may be the name of a pin. A folder wins, so the peer is asked about the tree
//! first, and a result of `None` means that the argument is in no folder.

use std::ffi::OsStr;

use args::exit;
use cluster_client::{self as client, Items, RestClient};
use cluster_types::go::time::Time;
use cluster_types::{ContentPath, FolderMoment, TreeItem, TreeQuery};
use futures::{StreamExt as _, stream};
use percent_encoding::percent_decode_str;

use super::path::{from_top, is_address, names};
use super::report::INCOMPLETE;
use crate::lookup::names::{Lookup, published};
use crate::lookup::ownership;
use crate::output::Failure;
use crate::request::cid;

/// A path from the top, and the moment at which it is read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// The path, without the `@N` of its folder.
    pub(crate) path: String,
    pub(crate) at: Option<FolderMoment>,
    /// The first name as it was typed, if it has the form `NAME@N`.
    version_name: Option<String>,
}

impl Source {
    /// Parses `FOLDER[@N][/PATH]`, which is read `at` a moment. Returns `None` for a CID or an IPFS
    /// path.
    pub(crate) fn parse(
        argument: &OsStr,
        at: Option<FolderMoment>,
    ) -> Result<Option<Self>, Failure> {
        let path = from_top(argument);
        let (first, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        let numbered = split_version(first);
        let is_outside = is_address(argument);

        if at.is_some() && (is_outside || numbered.is_some()) {
            let cause = format!("{argument:?} never changes; give a path in a folder");
            return Err(Failure::new("reading --at", cause));
        }
        if is_outside {
            return Ok(None);
        }

        Ok(Some(match numbered {
            Some((folder, number)) => Self {
                path: format!("{folder}{rest}"),
                at: Some(FolderMoment::Version(number)),
                version_name: Some(first.to_owned()),
            },
            None => Self {
                path,
                at,
                version_name: None,
            },
        }))
    }

    /// Returns the number of names in the path.
    pub(super) fn depth(&self) -> usize {
        names(&self.path).count()
    }

    /// Returns the name of the folder, unless this is the top.
    fn folder(&self) -> Option<&str> {
        names(&self.path).next()
    }

    /// Describes what is at the path.
    pub(crate) async fn resolve(&self, client: &RestClient) -> Result<Option<TreeItem>, Failure> {
        if self.depth() == 0 {
            return Ok(None);
        }

        match client.tree_item(&self.path, self.at).await {
            Ok(item) => Ok(Some(item)),
            Err(error) => self.unless_outside(client, error).await.map(|()| None),
        }
    }

    /// Lists or searches what is below the path, with one request.
    pub(super) async fn list(
        &self,
        client: &RestClient,
        mut query: TreeQuery,
    ) -> Result<Option<Items<TreeItem>>, Failure> {
        query.at = self.at;
        match started(client.tree_list(&self.path, &query)).await {
            Ok(items) => Ok(Some(items)),
            Err(error) => self.unless_outside(client, error).await.map(|()| None),
        }
    }

    /// Fails with the error of a request, unless that only means that the path is in no folder.
    async fn unless_outside(
        &self,
        client: &RestClient,
        error: client::Error,
    ) -> Result<(), Failure> {
        let needs_folder = self.at.is_some() && self.version_name.is_none();
        let Some(folder) = self.folder().filter(|_| !needs_folder) else {
            return Err(error.into());
        };
        if lacks_tree(&error) {
            return Ok(());
        }
        if !is_absent(&error) {
            return Err(error.into());
        }

        let is_bare_name = self.depth() == 1 && self.version_name.is_none();
        if is_bare_name || !is_folder(client, folder).await? {
            return Ok(());
        }

        // Anybody may give a pin such a name.
        if let Some(name) = &self.version_name {
            let pins =
                ownership::pins_named(client, name, Lookup::Content, &mut Vec::new()).await?;
            if !pins.is_empty() {
                return Ok(());
            }
        }
        Err(error.into())
    }
}

/// Splits `NAME@N`.
fn split_version(name: &str) -> Option<(&str, u64)> {
    let (folder, digits) = name.rsplit_once('@')?;
    if folder.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some((folder, digits.parse().ok()?))
}

/// Waits for the first item of a list, which tells whether its request has failed.
async fn started<T: Send + 'static>(mut items: Items<T>) -> client::Result<Items<T>> {
    match items.next().await {
        Some(first) => Ok(stream::iter([Ok(first?)]).chain(items).boxed()),
        None => Ok(stream::empty().boxed()),
    }
}

/// Lists or searches the top. Returns `None` if the peer or the token has no tree.
pub(super) async fn list_top(
    client: &RestClient,
    query: &TreeQuery,
) -> client::Result<Option<Items<TreeItem>>> {
    match started(client.tree_list("", query)).await {
        Err(error) if lacks_tree(&error) || error.code == 404 => Ok(None),
        items => items.map(Some),
    }
}

/// Returns whether an error comes from a peer without the tree, or is for a token that may not
/// read it.
pub(super) fn lacks_tree(error: &client::Error) -> bool {
    error.is_missing_route() || matches!(error.code, 401 | 403)
}

/// Returns whether an error says that a path does not exist, or cannot.
pub(super) fn is_absent(error: &client::Error) -> bool {
    matches!(error.code, 400 | 404)
}

/// Returns whether a folder or a site has a name.
pub(super) async fn is_folder(client: &RestClient, name: &str) -> Result<bool, Failure> {
    match client.tree_item(name, None).await {
        Ok(_) => Ok(true),
        // A token that is limited to some names can still ask about those.
        Err(error) if lacks_tree(&error) => Ok(published(client, name).await?.is_some()),
        Err(error) if is_absent(&error) => Ok(false),
        Err(error) => Err(Failure::during("finding the folder", error)),
    }
}

/// Returns where the content of an item can be read.
pub(crate) fn content_path(item: &TreeItem) -> Result<ContentPath, Failure> {
    let mut parts = item.source.split('/');
    let root = cid(parts.next().unwrap_or_default())?;
    let segments = parts.map(|name| percent_decode_str(name).collect());
    Ok(ContentPath {
        root,
        segments: segments.collect(),
    })
}

/// Fails if a directory that has been read is not exactly that of its moment.
pub(crate) fn require_exact(includes_until: Option<Time>) -> Result<(), Failure> {
    let Some(until) = includes_until else {
        return Ok(());
    };

    let cause = format!(
        "the history of that time is incomplete; the result has every file of that moment, and \
         may have those that were added until {}",
        until.truncate_to_secs()
    );
    let failure = exit::Failure::new("reading the earlier version", cause);
    Err(Failure::Line(failure.with_code(INCOMPLETE)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(argument: &str) -> Option<(String, Option<FolderMoment>)> {
        let source = Source::parse(OsStr::new(argument), None).unwrap()?;
        Some((source.path, source.at))
    }

    #[test]
    fn only_a_number_after_the_folder_is_a_version() {
        let third = Some(FolderMoment::Version(3));
        assert_eq!(parse("me@home@3/a"), Some(("me@home/a".to_owned(), third)));

        for path in ["me@home/a@3", "papers@+3", "@3"] {
            assert_eq!(parse(path), Some((path.to_owned(), None)));
        }
        assert_eq!(parse("bafkqaaa/a"), None);
    }

    #[test]
    fn what_never_changes_has_no_moment() {
        for argument in ["papers@3", "bafkqaaa"] {
            let at = Some(FolderMoment::Version(1));
            assert!(Source::parse(OsStr::new(argument), at).is_err());
        }
    }
}
