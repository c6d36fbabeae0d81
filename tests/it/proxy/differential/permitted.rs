//! All permitted differences between Kubo's responses and the proxy's, each with its reason. One
//! difference in state is permitted too: see `Reference::restore_names`.

use serde_json::Value;

use super::exchange::{Command, Output};

/// All modification times that the commands set are before this Unix time.
const LATEST_GIVEN_TIME: u64 = 1_500_000_000;

/// Removes from a response what may differ.
pub(super) fn normalize(command: &Command, mut output: Output) -> Output {
    if output.status != 200 {
        // The error for a path below a file, which describes the internals of Kubo's resolver.
        if String::from_utf8_lossy(&output.body).contains("func called on wrong kind") {
            output.body = b"the path leads below a file".into();
        }

        // The words for a missing key, which in Kubo depend on the codec and on the command.
        let missing = r#"(key not found:|no link named) (\\"[^"]+")( under [[:alnum:]]+)?"#;
        let missing = regex::bytes::Regex::new(missing).unwrap();
        if command.path == "pin/add" {
            output.body = missing.replace(&output.body, &b"no $2"[..]).into_owned();
        }
        return output;
    }
    let has = |name| command.option(name).is_some();
    let body = &mut output.body;
    match command.path {
        // The blocks that garbage collection removes. A cluster has several replicas of a block,
        // and cached copies. The reads that follow check what is left.
        "repo/gc" => drop_lines(body, |line| {
            line.get("Key").is_some() && line.get("Error").is_none()
        }),
        // Progress lines. Their number and position depend on timing and on buffer sizes.
        "add" if has("progress") => drop_lines(body, |line| {
            line.get("Name").is_some() && line.get("Hash").is_none()
        }),
        "pin/add" if has("progress") => {
            drop_lines(body, |line| line.is_object() && line["Pins"].is_null());
        }
        // The pin after "indirect through", if several pins contain the block. Kubo names the first
        // that it finds.
        "pin/ls" if command.has_several_ancestors => {
            let ancestor = regex::bytes::Regex::new("indirect through [[:alnum:]]+").unwrap();
            *body = ancestor
                .replace_all(body, &b"indirect through a pin"[..])
                .into_owned();
        }
        // The time of an archive entry that has none of its own, for which Kubo uses the current
        // time, and the order of the entries, because Kubo reads sharded directories concurrently.
        "get" => *body = list_archive(body),
        _ => {}
    }
    // The order of lines that Kubo takes from a hash map, from its datastore or from a concurrent
    // traversal.
    let is_unordered = match command.path {
        "pin/ls" => !(has("arg") && has("stream")),
        "ls" => has("stream"),
        "dag/import" | "pin/verify" => true,
        _ => false,
    };
    if is_unordered {
        let mut sorted = Vec::from_iter(lines(body));
        sorted.sort_unstable();
        *body = sorted.concat();
    }
    output
}

fn lines(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    body.split_inclusive(|byte| *byte == b'\n')
}

fn drop_lines(body: &mut Vec<u8>, is_dropped: impl Fn(&Value) -> bool) {
    let is_kept =
        |line: &&[u8]| !serde_json::from_slice::<Value>(line).is_ok_and(|line| is_dropped(&line));
    *body = Vec::from_iter(lines(body).filter(is_kept)).concat();
}

/// Rewrites a tar archive as its sorted entries, followed by the bytes after the last entry.
fn list_archive(mut archive: &[u8]) -> Vec<u8> {
    let text = |field: &[u8]| {
        String::from_utf8_lossy(field)
            .trim_matches(['\0', ' '])
            .to_owned()
    };
    let mut entries = Vec::new();
    let mut extended_name = None;
    while let Some((header, rest)) = archive.split_at_checked(512) {
        let Ok(size) = usize::from_str_radix(&text(&header[124..136]), 8) else {
            break;
        };
        let Some((content, rest)) = rest.split_at_checked(size.next_multiple_of(512)) else {
            break;
        };
        archive = rest;

        // An extended header holds the fraction of a second of the next entry's time, and maybe its
        // name.
        if header[156] == b'x' {
            let records = text(&content[..size]);
            extended_name = records
                .lines()
                .find_map(|line| Some(line.split_once(" path=")?.1.to_owned()));
            continue;
        }

        let time = u64::from_str_radix(&text(&header[136..148]), 8)
            .ok()
            .filter(|time| *time < LATEST_GIVEN_TIME);
        let [name, mode, kind_and_link, prefix] =
            [0..100, 100..108, 156..257, 345..500].map(|field| text(&header[field]));
        let name = extended_name
            .take()
            .unwrap_or_else(|| format!("{prefix}/{name}"));
        let name = name.trim_start_matches('/');
        let line = format!("{name} {mode} {kind_and_link} {time:?} {size}\n");
        entries.push([line.as_bytes(), &content[..size], b"\n"].concat());
    }
    entries.sort_unstable();
    entries.push(archive.to_vec());
    entries.concat()
}
