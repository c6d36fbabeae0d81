//! Lists and searches the top, or what is below a path.

use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_types::spellings::composed;
use cluster_types::{TreeItem, TreeQuery, excerpt};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use glob::Pattern;

use super::path::TreePath;
use super::reading::{Located, not_replicated};
use super::walk::{Dater, Walk};
use crate::View;

/// Number of folders that are described at a time.
const MAX_CONCURRENT: usize = 16;

const MAX_PATTERN_BYTES: usize = 1024;

/// Tests names against a part of a name, or a pattern for all of it.
#[derive(Clone)]
pub(super) struct Matcher {
    text: String,
    pattern: Option<Pattern>,
}

impl Matcher {
    fn new(text: &str) -> Result<Self> {
        if text.len() > MAX_PATTERN_BYTES {
            return Err(Error::bad_request(format!(
                "the pattern {:?} has more than {MAX_PATTERN_BYTES} bytes",
                excerpt(text)
            )));
        }

        // A text such as `[draft` is no pattern, but can be a part of a name.
        let text = comparable(text);
        let pattern = Pattern::new(&text).ok();
        Ok(Self { text, pattern })
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        if self.text.is_empty() {
            return true;
        }

        let name = comparable(name);
        name.contains(&self.text) || self.pattern.as_ref().is_some_and(|it| it.matches(&name))
    }
}

fn comparable(name: &str) -> String {
    composed(name).to_lowercase()
}

impl View {
    pub(super) async fn list_top(&self, query: &TreeQuery) -> Result<Items<TreeItem>> {
        let matcher = Matcher::new(&query.pattern)?;
        if query.at.is_some() {
            return Err(Error::bad_request(
                "the top has no versions; give a folder to read an earlier moment",
            ));
        }
        if query.is_recursive || !self.has_tree() {
            self.check_lister()?;
        }

        let mut folders = self.layer.names.directory.named().await?;
        folders.retain(|it| self.may_see(&it.name));
        folders.retain(|it| query.is_recursive || matcher.matches(&it.name));
        let located = stream::iter(folders)
            .map(|folder| async move { self.locate_folder(&folder).await })
            .buffered(MAX_CONCURRENT);
        let located: Vec<Located> = located.try_collect().await?;

        if !query.is_recursive {
            return Ok(stream::iter(located).map(|it| Ok(it.item)).boxed());
        }
        let walk = self.walk(matcher, query);
        Ok(walk.through_folders(located).into_items())
    }

    pub(super) async fn list_below(
        &self,
        path: &TreePath,
        query: &TreeQuery,
    ) -> Result<Items<TreeItem>> {
        let matcher = Matcher::new(&query.pattern)?;
        self.check_lister()?;

        let mut located = self.locate(path, query.at).await?;
        if located.is_pending {
            return Err(not_replicated(&path.folder));
        }

        let mut walk = self.walk(matcher.clone(), query);
        if located.may_be_directory() {
            walk.begin(located).await?;
            return Ok(walk.into_items());
        }

        if query.has_dates {
            walk.date(&mut located).await;
        }
        let item = Some(located.item).filter(|it| matcher.matches(&it.entry.name));
        Ok(stream::iter(item).map(Ok).boxed())
    }

    fn walk(&self, matcher: Matcher, query: &TreeQuery) -> Walk {
        // The history dates only what the latest version has.
        let host = query.at.is_none().then(|| Arc::clone(&self.layer.host));
        let dater = query.has_dates.then(|| Dater::new(host));
        Walk::new(self.clone(), matcher, query.is_recursive, dater)
    }

    /// Refuses a caller that may not learn the names in a directory.
    fn check_lister(&self) -> Result<()> {
        if self.has_tree() && self.caller.publishable.is_empty() {
            return Ok(());
        }
        Err(Error::forbidden("this token may not list files"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_matches_a_part_and_a_pattern_the_whole_name() {
        let rows = [
            ("", "a", true),
            ("TAX", "my tax.txt", true),
            ("r\u{e9}sum", "Re\u{301}sume\u{301}.pdf", true),
            ("*.txt", "a.TXT", true),
            ("*.txt", "a.txt.bak", false),
            ("[draft", "a [draft].txt", true),
            ("[1]", "a[1].txt", true),
            ("tax", "text", false),
        ];

        for (text, name, expected) in rows {
            let matcher = Matcher::new(text).unwrap();
            assert_eq!(matcher.matches(name), expected, "{text} in {name}");
        }
    }
}
