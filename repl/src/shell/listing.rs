//! The completion candidates that are not cached, but requested from the peer when the user presses
//! Tab.

use std::ffi::OsStr;
use std::time::Duration;

use cluster_client::RestClient;
use cluster_types::spellings::composed;
use cluster_types::text::is_control;
use cluster_types::{FileKind, FilePin, PinQuery, TrashKind};
use ctl::answer::{Answer, Sink, Wants};
use ctl::escape::quote;
use ctl::lookup::{labels, names};
use ctl::output::Output;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use crate::shell::completion::MAX_SHOWN;
use crate::shell::directory::Directory;
use crate::shell::parse::unquote;

/// How long the peer may take. It is short because the user is waiting.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What the peer is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listed {
    /// Folders, pins, and the paths in both.
    Content,
    /// Folders and sites.
    Published,
    /// Removed pins and folders.
    Removed,
    /// The paths of all items in the trash.
    Trash,
    /// The tokens that are not revoked.
    Token,
}

/// Returns the candidates for a partial word, each as display text and inserted text. Whatever the
/// peer refuses or does not send in time is not offered.
pub(crate) async fn candidates(
    client: &RestClient,
    kind: Listed,
    word: &str,
    directory: &Directory,
) -> Vec<(String, String)> {
    let typed = unquote(word);

    // The peer is asked for paths from the top, and the user gets them as they were typed.
    let name_at = typed.rfind('/').map_or(0, |at| at + 1);
    let (typed_parent, start) = typed.split_at(name_at);
    let is_joined = !directory.as_str().is_empty() || typed.starts_with('/');
    let parent = if matches!(kind, Listed::Content | Listed::Trash) && is_joined {
        directory.join(if name_at == 0 { "./" } else { typed_parent })
    } else {
        typed_parent.to_owned()
    };
    let wanted = format!("{parent}{start}");

    let mut found = Vec::new();
    let _ = tokio::time::timeout(
        TIMEOUT,
        Box::pin(collect(client, kind, &wanted, &mut found)),
    )
    .await;

    let is_offered = |name: &String| {
        let rest = name.strip_prefix(&parent);
        rest.is_some_and(|rest| begins(rest, start)) && !name.contains(is_control)
    };
    found.retain(is_offered);
    for name in &mut found {
        name.replace_range(..parent.len(), typed_parent);
    }
    // A command would take such a name for an option.
    found.retain(|name| !name.starts_with('-'));
    found.sort_unstable();
    found.dedup();
    found.truncate(MAX_SHOWN);

    let candidate = |name: String| {
        // A path may follow the name of content.
        let word = format!(
            "{}{}",
            quote(&name),
            if kind == Listed::Content { "" } else { " " }
        );
        (name, word)
    };
    found.into_iter().map(candidate).collect()
}

/// Returns whether a name begins with a text, in any Unicode form.
fn begins(name: &str, start: &str) -> bool {
    composed(name).starts_with(&*composed(start))
}

/// Adds candidates to `found` as they arrive, so that a timeout keeps the earlier ones.
async fn collect(client: &RestClient, kind: Listed, typed: &str, found: &mut Vec<String>) {
    if kind == Listed::Token {
        let tokens = client.tokens().await.unwrap_or_default();
        let valid = tokens
            .into_iter()
            .filter(|token| token.revoked_at.is_none());
        found.extend(valid.map(|token| token.name));
        return;
    }

    if matches!(kind, Listed::Removed | Listed::Trash) {
        removed_items(client, kind, typed, found).await;
    } else if !typed.contains('/') {
        let published = client.published_names().await.unwrap_or_default();
        found.extend(published.into_iter().map(|published| published.name));
    }

    let pins = match kind {
        Listed::Removed => client
            .removed_files(None)
            .map_ok(labels::of_removed)
            .boxed(),
        Listed::Content => {
            entries(client, typed, found).await;
            let query = PinQuery {
                text: typed.to_owned(),
                ..PinQuery::default()
            };
            labels::pins(client, &query)
        }
        _ => return,
    };

    let words = |FilePin { pin, file }: FilePin| {
        let mut names = labels::every_name(&pin, Some(&file));
        if names.is_empty() || !typed.is_empty() {
            names.push(pin.cid.to_string());
        }
        names.retain(|name| name.starts_with(typed));
        stream::iter(names)
    };

    let mut names = pins
        .filter_map(|pin| future::ready(pin.ok()))
        .filter(|found| future::ready(!labels::is_only_for_folders(&found.pin)))
        .flat_map(words)
        .take(MAX_SHOWN);
    while let Some(name) = names.next().await {
        found.push(name);
    }
}

/// Adds the paths in the trash that begin with `typed`. For `pin restore`, only those of folders.
async fn removed_items(client: &RestClient, kind: Listed, typed: &str, found: &mut Vec<String>) {
    let mut items = client.trash_list("");
    while let Some(Ok(item)) = items.next().await
        && found.len() < MAX_SHOWN
    {
        let is_wanted = kind == Listed::Trash || item.kind == TrashKind::Folder;
        if is_wanted && !item.path.is_empty() && begins(&item.path, typed) {
            found.push(item.path);
        }
    }
}

/// Adds the entries of the stored directory in which `typed` ends.
async fn entries(client: &RestClient, typed: &str, found: &mut Vec<String>) {
    let Some((directory, start)) = typed.rsplit_once('/') else {
        return;
    };

    let resolved =
        names::content_path(client, OsStr::new(directory), &mut Output::to(&mut Silence)).await;
    let Ok((path, _)) = resolved else { return };
    let Ok(mut entries) = client.content_list(&path).await else {
        return;
    };

    while let Some(Ok(entry)) = entries.next().await
        && found.len() < MAX_SHOWN
    {
        if begins(&entry.name, start) {
            let slash = if entry.kind == FileKind::Directory {
                "/"
            } else {
                ""
            };
            found.push(format!("{directory}/{}{slash}", entry.name));
        }
    }
}

/// Discards the candidates of an ambiguous name, which would break the line that is being edited.
struct Silence;

impl Sink for Silence {
    fn wants(&self) -> Wants {
        Wants {
            text: false,
            json: false,
            cards: false,
        }
    }

    fn take(&mut self, _: Answer) -> bool {
        true
    }

    fn idle(&mut self) -> bool {
        true
    }

    fn wants_progress(&self) -> bool {
        false
    }

    fn show_progress(&mut self, _: &indicatif::ProgressBar) {}

    fn note(&mut self, _: &str) {}
}
