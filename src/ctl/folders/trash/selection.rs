//! Finds the items of the trash that some arguments mean, in one pass over its list.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};

use cluster_client::Items;
use cluster_types::byte_text::from_bytes;
use cluster_types::{TrashItem, TrashKind, spellings};
use futures::TryStreamExt as _;

use crate::folders::path::names;
use crate::output::Failure;

/// How an argument fits an item, the best first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    /// It is the ID, the path, or the name or the CID of a pin.
    Whole,
    /// It is the last name in the path.
    Name,
}

/// Returns the form in which paths are compared.
pub(super) fn key(path: &str) -> String {
    let names: Vec<&str> = names(path).collect();
    spellings::composed(&names.join("/")).into_owned()
}

fn key_of_argument(argument: &OsStr) -> String {
    key(&from_bytes(argument.as_encoded_bytes()))
}

/// Returns the latest item for each argument, without repetitions. The `items` come latest first.
pub(super) async fn latest(
    mut items: Items<TrashItem>,
    arguments: &[OsString],
) -> Result<Vec<TrashItem>, Failure> {
    let keys: Vec<String> = arguments.iter().map(|it| key_of_argument(it)).collect();
    let mut open: HashSet<&str> = keys.iter().map(String::as_str).collect();
    open.remove("");

    let mut best: HashMap<&str, TrashItem> = HashMap::new();
    while !open.is_empty()
        && let Some(item) = items.try_next().await?
    {
        for (text, fit) in texts_of(&item) {
            let Some(&wanted) = open.get(text.as_str()) else {
                continue;
            };

            if fit == Fit::Whole {
                open.remove(wanted);
                best.insert(wanted, item.clone());
            } else {
                best.entry(wanted).or_insert_with(|| item.clone());
            }
        }
    }

    let mut seen = HashSet::new();
    let mut chosen = Vec::new();
    for (argument, key) in arguments.iter().zip(&keys) {
        let item = best.get(key.as_str()).ok_or_else(|| absent(argument))?;
        if seen.insert(&item.id) {
            chosen.push(item.clone());
        }
    }
    Ok(chosen)
}

/// Returns the texts by which a user can ask for one item.
fn texts_of(item: &TrashItem) -> Vec<(String, Fit)> {
    let path = key(&item.path);
    let mut texts = vec![(item.id.clone(), Fit::Whole)];

    if item.kind == TrashKind::Pin {
        texts.push((item.cid.to_string(), Fit::Whole));
    } else if let Some((_, name)) = path.rsplit_once('/') {
        texts.push((name.to_owned(), Fit::Name));
    }
    texts.push((path, Fit::Whole));
    texts
}

/// Returns the items that have one of the arguments as their ID, or were at or below it. An
/// argument that means nothing else may name pins. Without arguments, it returns all items.
pub(super) async fn all(
    mut items: Items<TrashItem>,
    arguments: &[OsString],
) -> Result<Vec<TrashItem>, Failure> {
    if arguments.is_empty() {
        return Ok(items.try_collect().await?);
    }

    let keys: Vec<String> = arguments.iter().map(|it| key_of_argument(it)).collect();
    let mut wanted: HashSet<&str> = keys.iter().map(String::as_str).collect();
    wanted.remove("");

    let mut chosen = Vec::new();
    let mut used: HashSet<&str> = HashSet::new();
    let mut pins: Vec<(Vec<&str>, TrashItem)> = Vec::new();
    while let Some(item) = items.try_next().await? {
        let path = key(&item.path);
        let mut fitting = Vec::from_iter(wanted.get(item.id.as_str()).copied());

        if item.kind != TrashKind::Pin {
            let parents = path.match_indices('/').map(|(end, _)| &path[..end]);
            let places = parents.chain([path.as_str()]);
            fitting.extend(places.filter_map(|place| wanted.get(place).copied()));
        } else if fitting.is_empty() {
            let texts = [path, item.cid.to_string()];
            let named = texts.iter().filter_map(|it| wanted.get(it.as_str()));
            let named: Vec<&str> = named.copied().collect();
            if !named.is_empty() {
                pins.push((named, item));
            }
            continue;
        }

        if !fitting.is_empty() {
            used.extend(fitting);
            chosen.push(item);
        }
    }

    pins.retain(|(named, _)| named.iter().any(|name| !used.contains(name)));
    for (named, item) in pins {
        used.extend(named);
        chosen.push(item);
    }

    for (argument, key) in arguments.iter().zip(&keys) {
        if !used.contains(key.as_str()) {
            return Err(absent(argument));
        }
    }
    Ok(chosen)
}

fn absent(argument: &OsStr) -> Failure {
    let cause = format!("{argument:?} is not in the trash; \"trash ls\" lists what is");
    Failure::new("", cause)
}

#[cfg(test)]
mod tests {
    use cluster_types::go::time::Time;
    use cluster_types::parse_cid;
    use futures::{StreamExt as _, stream};

    use super::*;

    fn trash() -> Items<TrashItem> {
        let items = [
            ("1", TrashKind::File, "other/papers"),
            ("2", TrashKind::File, "papers/Mu\u{308}nchen.txt"),
            ("3", TrashKind::File, "papers/Mu\u{308}nchen.txt"),
            ("4", TrashKind::Folder, "papers"),
            ("5", TrashKind::Pin, "papers"),
            ("6", TrashKind::File, "papers-old/a"),
            ("7", TrashKind::Pin, "report.pdf"),
            ("8", TrashKind::Pin, ""),
        ];
        let item = |(id, kind, path): (&str, TrashKind, &str)| {
            let cid = parse_cid("bafkqaaa").unwrap();
            TrashItem::new(id.to_owned(), kind, path.to_owned(), cid, Time::ZERO)
        };
        stream::iter(items.map(item)).map(Ok).boxed()
    }

    fn words(line: &str) -> Vec<OsString> {
        line.split_whitespace().map(OsString::from).collect()
    }

    fn ids(items: Result<Vec<TrashItem>, Failure>) -> Option<String> {
        Some(items.ok()?.into_iter().map(|item| item.id).collect())
    }

    #[tokio::test]
    async fn path_or_name_restores_the_latest_item() {
        for (line, expected) in [
            ("papers/M\u{fc}nchen.txt", Some("2")),
            ("3 M\u{fc}nchen.txt 2", Some("32")),
            ("papers/", Some("4")),
            ("report.pdf absent", None),
            ("/", None),
        ] {
            let found = ids(latest(trash(), &words(line)).await);
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }

    #[tokio::test]
    async fn path_deletes_only_what_was_at_or_below_it() {
        for (line, expected) in [
            ("", Some("12345678")),
            ("papers", Some("234")),
            ("5 report.pdf", Some("57")),
            ("papers a", None),
            ("/", None),
        ] {
            let found = ids(all(trash(), &words(line)).await);
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }
}
