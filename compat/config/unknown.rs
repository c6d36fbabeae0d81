//! Warnings about unknown configuration keys. The Go implementation ignores them, which hides
//! typos. This module logs each one and suggests the key that was probably meant. It also logs
//! repeated keys, whose last value hides an edit, and refuses a repetition that empties a key that
//! restricts access.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::json::{Json, Kind};
use super::section::require;
use super::{Config, Error};

/// Maximum number of unknown keys that are logged individually. An unrelated JSON file could have
/// thousands.
const MAX_LOGGED: usize = 20;

/// Keys that cause no warning, nor do their children: those that Go versions since 0.2 wrote, or
/// that 1.1.6 accepts but ignores.
const OBSOLETE_KEYS: [&str; 26] = [
    "sharder",
    "cluster.id",
    "cluster.private_key",
    "cluster.peers",
    "cluster.bootstrap",
    "cluster.ipfs_sync_interval",
    "cluster.replication_factor",
    "consensus.raft.shutdown_on_remove",
    "consensus.raft.start_as_leader",
    "api.restapi.listen_multiaddress",
    "api.ipfsproxy.proxy_listen_multiaddress",
    "api.ipfsproxy.proxy_read_timeout",
    "api.ipfsproxy.proxy_read_header_timeout",
    "api.ipfsproxy.proxy_write_timeout",
    "api.ipfsproxy.proxy_idle_timeout",
    "ipfs_connector.ipfshttp.proxy_listen_multiaddress",
    "ipfs_connector.ipfshttp.proxy_read_timeout",
    "ipfs_connector.ipfshttp.proxy_read_header_timeout",
    "ipfs_connector.ipfshttp.proxy_write_timeout",
    "ipfs_connector.ipfshttp.proxy_idle_timeout",
    "ipfs_connector.ipfshttp.pin_method",
    "pin_tracker.maptracker",
    "monitor.monbasic",
    "monitor.pubsubmon.failure_threshold",
    "informer.numpin",
    "datastore.pebble.pebble_options.max_concurrent_compactions",
];

/// Keys that restrict access, and that restrict nothing if they are empty. An empty `trusted_peers`
/// trusts nobody.
const ACCESS_KEYS: [&str; 16] = [
    "address_filters",
    "allowed_hosts",
    "api_token",
    "authorizations",
    "basic_auth_credentials",
    "cluster_only_gateway",
    "cors_allowed_origins",
    "denylists",
    "gateway_allowed_hosts",
    "gateway_allowed_origins",
    "group_only",
    "private",
    "require_token",
    "secret",
    "ssl_cert_file",
    "ssl_key_file",
];

/// The keys that are valid inside a configuration value.
#[derive(Debug, Clone)]
pub(super) enum Shape {
    /// The value is not checked: it is a scalar, or a map with user-defined keys.
    Any,
    /// An object with these keys, matched case-insensitively.
    Keys(Vec<(&'static str, Shape)>),
    /// A top-level section with these components, matched case-sensitively.
    Components(Vec<(&'static str, Shape)>),
}

impl Shape {
    /// Returns the key of this object that `name` stands for, and the shape of its value.
    fn lookup(&self, name: &str) -> Option<&(&'static str, Shape)> {
        match self {
            Self::Any => None,
            Self::Keys(keys) => keys.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)),
            Self::Components(keys) => keys.iter().find(|(key, _)| *key == name),
        }
    }
}

/// Fails if a key that restricts access has a value, and a repetition of the key or of its section
/// removes it.
pub(super) fn check_access_keys(json: &Json<'_>, shape: &Shape, file: &str) -> Result<(), Error> {
    let mut emptied = BTreeMap::new();
    collect_emptied(json, shape, "", &mut emptied);

    let rule = "restricts access, but a repetition of it or of its section removes its value; keep \
                only one";
    for (path, is_emptied) in emptied {
        require(!is_emptied, &path, rule).map_err(|cause| Error::within(file, cause))?;
    }
    Ok(())
}

/// Records, for the path of each access key that has a value somewhere in `json`, whether its last
/// value is empty.
fn collect_emptied(
    json: &Json<'_>,
    shape: &Shape,
    prefix: &str,
    emptied: &mut BTreeMap<String, bool>,
) {
    let Kind::Object(entries) = &json.kind else {
        return;
    };

    for (name, value) in entries {
        let Some((key, inner)) = shape.lookup(name) else {
            continue;
        };

        let path = format!("{prefix}{key}");
        if ACCESS_KEYS.contains(key) {
            let is_empty = is_empty_value(value);
            if !is_empty || emptied.contains_key(&path) {
                emptied.insert(path, is_empty);
            }
            continue;
        }

        // A repeated component replaces the earlier one. A repeated section is merged with it,
        // unless it is null.
        let prefix = format!("{path}.");
        if matches!(inner, Shape::Keys(_)) || matches!(value.kind, Kind::Null) {
            for (earlier, is_emptied) in emptied.iter_mut() {
                if earlier.starts_with(&prefix) {
                    *is_emptied = true;
                }
            }
        }
        collect_emptied(value, inner, &prefix, emptied);
    }
}

fn is_empty_value(json: &Json<'_>) -> bool {
    match &json.kind {
        Kind::Null | Kind::Bool(false) => true,
        Kind::Bool(true) | Kind::Number(_) => false,
        Kind::String(text) => text.is_empty(),
        Kind::Array(items) => items.is_empty(),
        Kind::Object(entries) => entries.is_empty(),
    }
}

/// Logs a warning for each unknown or repeated key of a configuration file.
pub(super) fn warn(json: &Json<'_>, shape: &Shape, file: &str) {
    let found = find(json, shape);
    for line in found.iter().take(MAX_LOGGED) {
        tracing::warn!(target: "config", "{file}: {line}");
    }

    if found.len() > MAX_LOGGED {
        tracing::warn!(
            target: "config",
            "{file}: {} more keys are not known or are repeated",
            found.len() - MAX_LOGGED
        );
    }
}

/// Returns a warning message for each key of `json` that is repeated or is not in `shape`.
fn find(json: &Json<'_>, shape: &Shape) -> Vec<String> {
    let mut known = Vec::new();
    list(shape, "", &mut known);

    let mut lines = Vec::new();
    collect_unknown(json, shape, "", &known, &mut lines);
    lines
}

/// Collects the dotted paths of all keys in `shape`.
fn list(shape: &Shape, prefix: &str, paths: &mut Vec<String>) {
    if let Shape::Keys(keys) | Shape::Components(keys) = shape {
        for (name, inner) in keys {
            let path = format!("{prefix}{name}");
            list(inner, &format!("{path}."), paths);
            paths.push(path);
        }
    }
}

/// Appends a warning to `lines` for each unknown or repeated key in `json`, whose path is `prefix`.
fn collect_unknown(
    json: &Json<'_>,
    shape: &Shape,
    prefix: &str,
    known: &[String],
    lines: &mut Vec<String>,
) {
    if matches!(shape, Shape::Any) {
        return;
    }
    let entries = match &json.kind {
        Kind::Object(entries) => entries,
        Kind::Array(items) => {
            for item in items {
                collect_unknown(item, shape, prefix, known, lines);
            }
            return;
        }
        _ => return,
    };

    let mut seen = BTreeSet::new();
    for (name, value) in entries {
        let Some((key, inner)) = shape.lookup(name) else {
            lines.extend(unknown_key_warning(name, prefix, known));
            continue;
        };

        if !seen.insert(*key) {
            lines.push(format!(
                "{prefix}{name} is repeated, which can undo its earlier value; keep only one"
            ));
        }
        collect_unknown(value, inner, &format!("{prefix}{key}."), known, lines);
    }
}

/// Returns the warning for the unknown key `name` in the object at `prefix`, unless the key is a
/// comment or obsolete.
fn unknown_key_warning(name: &str, prefix: &str, known: &[String]) -> Option<String> {
    let path = format!("{prefix}{name}");
    // Keys that do not start with a letter or digit are treated as comments: "_comment", "//",
    // "$schema".
    let is_comment = !name.starts_with(char::is_alphanumeric);
    let is_obsolete = OBSOLETE_KEYS
        .iter()
        .any(|former| former.eq_ignore_ascii_case(&path));
    if is_comment || is_obsolete {
        return None;
    }

    Some(match suggestion(name, prefix, known) {
        Some(suggestion) => {
            format!("{path} is not known and has no effect; did you mean {suggestion}?")
        }
        None => format!("{path} is not known and has no effect"),
    })
}

/// Returns the key or section that was probably meant by a path such as `clutser.peer-name`.
pub fn suggest_key(path: &str) -> Option<String> {
    let mut known = Vec::new();
    list(&Config::absent(Path::new("")).shape(), "", &mut known);

    let mut prefix = String::new();
    for name in path.split('.') {
        prefix = format!("{}.", suggestion(name, &prefix, &known)?);
    }
    prefix.pop();
    Some(prefix)
}

/// Suggests a valid key for the unknown key `name` in the object at `prefix`. The candidates are,
/// in order: a sibling with similar spelling, a sibling that starts with `name`, and a key of the
/// same name elsewhere.
fn suggestion<'a>(name: &str, prefix: &str, known: &'a [String]) -> Option<&'a String> {
    let name = name.to_ascii_lowercase().replace('-', "_");
    let siblings: Vec<(&str, &'a String)> = known
        .iter()
        .filter_map(|path| Some((path.strip_prefix(prefix)?, path)))
        .filter(|(key, _)| !key.contains('.'))
        .collect();

    let nearest = siblings
        .iter()
        .map(|&(key, path)| (strsim::damerau_levenshtein(&name, key), path))
        .min_by_key(|(distance, _)| *distance);
    if let Some((distance, path)) = nearest
        && distance <= 1 + name.len() / 4
    {
        return Some(path);
    }

    if name.len() > 3
        && let Some(&(_, path)) = siblings.iter().find(|(key, _)| key.starts_with(&name))
    {
        return Some(path);
    }

    known
        .iter()
        .find(|path| path.rsplit('.').next() == Some(name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::super::{Env, json};
    use super::*;

    fn found(text: &str) -> Vec<String> {
        find(
            &json::parse(text).unwrap(),
            &Config::absent(Path::new("/x")).shape(),
        )
    }

    #[test]
    fn misspelt_key_gets_a_suggestion() {
        for (text, expected) in [
            (
                r#"{"clutser":{}}"#,
                "clutser is not known and has no effect; did you mean cluster?",
            ),
            (
                r#"{"Cluster":{"peer-name":1}}"#,
                "cluster.peer-name … cluster.peername?",
            ),
            (
                r#"{"cluster":{"PubSub":{"dfactor":1}}}"#,
                "cluster.pubsub.dfactor … cluster.pubsub.d_factor?",
            ),
            (r#"{"api":{"rest_api":{}}}"#, "api.rest_api … api.restapi?"),
            (r#"{"api":{"RestAPI":{}}}"#, "api.RestAPI … api.restapi?"),
            (
                r#"{"datastore":{"pebble":{"pebble_options":{"levels":[{},{"blocksize":1}]}}}}"#,
                "datastore.pebble.pebble_options.levels.blocksize … datastore.pebble.pebble_options.levels.block_size?",
            ),
            (
                r#"{"cluster":{"concurrent_pins":5}}"#,
                "cluster.concurrent_pins … pin_tracker.stateless.concurrent_pins?",
            ),
            (
                r#"{"cluster":{"resource_manager":{"memory":1}}}"#,
                "cluster.resource_manager.memory … \
                cluster.resource_manager.memory_limit_bytes?",
            ),
            (
                r#"{"api":{"grpc":{"x":1}}}"#,
                "api.grpc is not known and has no effect",
            ),
        ] {
            let expected = expected.replace("…", "is not known and has no effect; did you mean");
            assert_eq!(found(text), [expected], "{text}");
        }
    }

    #[test]
    fn repeated_key_causes_a_warning() {
        let text = r#"{"//":1,"//":2,"api":{"restapi":{"basic_auth_credentials":{"a":"b"},"basic_auth_credentials":null}}}"#;
        let expected = "api.restapi.basic_auth_credentials is repeated, which can undo its earlier value; keep only one";
        assert_eq!(found(text), [expected]);
    }

    #[test]
    fn emptied_access_key_stops_loading() {
        for (path, first, last) in [
            ("api.restapi.basic_auth_credentials", r#"{"a":"b"}"#, "null"),
            ("api.pinsvcapi.require_token", "true", "false"),
            ("api.ipfsproxy.basic_auth_credentials", r#"{"a":"b"}"#, "{}"),
            ("ipfs_connector.embedded.api_token", r#""token""#, r#""""#),
            ("ipfs_connector.network.denylists", r#"["list"]"#, "[]"),
        ] {
            let (sections, key) = path.rsplit_once('.').unwrap();
            let (section, component) = sections.split_once('.').unwrap();
            let file = |first: &str, last: &str| {
                let upper = key.to_ascii_uppercase();
                format!(r#"{{"{section}":{{"{component}":{{"{key}":{first},"{upper}":{last}}}}}}}"#)
            };
            let loaded = Config::parse_named(
                &file(first, last),
                Some("f"),
                Path::new("/x"),
                &Env::default(),
            );
            let error = loaded.unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("f: {path} restricts access")),
                "{error}"
            );

            let shape = Config::absent(Path::new("/x")).shape();
            for text in [file(last, first), file(first, first), file(last, last)] {
                assert!(
                    check_access_keys(&json::parse(&text).unwrap(), &shape, "f").is_ok(),
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn repeated_section_must_not_drop_an_access_key() {
        let shape = Config::absent(Path::new("/x")).shape();
        let guarded = r#"{"restapi":{"basic_auth_credentials":{"a":"b"}}}"#;
        let is_accepted = |second: &str| {
            let text = format!(r#"{{"api":{guarded},"api":{second}}}"#);
            check_access_keys(&json::parse(&text).unwrap(), &shape, "f").is_ok()
        };
        let seconds = [guarded, r#"{"pinsvcapi":{}}"#, r#"{"restapi":{}}"#, "null"];
        assert_eq!(seconds.map(is_accepted), [true, true, false, false]);
    }

    #[test]
    fn every_access_key_exists() {
        let mut known = Vec::new();
        list(&Config::absent(Path::new("/x")).shape(), "", &mut known);
        for key in ACCESS_KEYS {
            assert!(
                known.iter().any(|path| path.ends_with(&format!(".{key}"))),
                "{key}"
            );
        }
    }

    #[test]
    fn obsolete_keys_and_comment_keys_cause_no_warning() {
        for path in OBSOLETE_KEYS {
            let json = path.rsplit('.').fold("{\"x\":1}".to_owned(), |inner, key| {
                format!("{{\"{key}\":{inner}}}")
            });
            assert_eq!(found(&json), [""; 0], "{json}");
        }
        let own = r#"{"_comment":"mine","//":1,"$schema":"x","api":{"restapi":{"headers":{"X-Y":["z"]}}},
                      "informer":{"tags":{"tags":{"grup":"a"}}}}"#;
        assert_eq!(found(own), [""; 0]);
    }
}
