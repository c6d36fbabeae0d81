//! Tests that `docs/reference/configuration.md` lists every effective key with its default and
//! environment variable.
//!
//! The page has a heading with each component's path, followed by a table of its keys. The default
//! and the variable come from the code, and the last column is maintained in the page. `BLESS=1`
//! regenerates the tables and keeps the last column.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Config, section};

const TABLE_HEADER: &str = "| key | default | variable | meaning |";

/// Components that the page describes in a sentence, because their keys repeat those of the REST
/// API or have no effect.
const WITHOUT_TABLE: [&str; 5] = [
    "api.pinsvcapi",
    "datastore.pebble",
    "datastore.badger3",
    "datastore.badger",
    "datastore.leveldb",
];

/// Maximum length of a default that the manual shows. The list of bootstrap nodes exceeds it.
const MAX_DEFAULT: usize = 200;

/// One row of a table in the configuration manual.
#[derive(Debug, Clone, PartialEq)]
struct ManualRow {
    /// The key's path within its component, such as `batching.max_batch_size`.
    name: String,
    /// The default as written in the file, without quotes. Empty if there is none.
    default: String,
    variable: String,
}

/// Formats a value on one line: lists of strings without brackets, and strings without quotes.
fn shown(json: serde_json::Value) -> String {
    match json {
        serde_json::Value::Null => String::new(),
        serde_json::Value::String(text) => text,
        serde_json::Value::Array(items) if items.iter().all(serde_json::Value::is_string) => items
            .iter()
            .filter_map(|item| item.as_str())
            .collect::<Vec<_>>()
            .join(", "),
        serde_json::Value::Object(entries) if entries.is_empty() => String::new(),
        other => other.to_string(),
    }
}

/// Returns the documented defaults of the keys whose effective value is computed at run time.
fn computed_defaults(config: &Config) -> BTreeMap<&'static str, String> {
    let config_dir = Path::new("");
    BTreeMap::from([
        ("cluster.peername", "the machine's name".to_owned()),
        (
            "cluster.peerstore_file",
            config
                .cluster
                .peerstore_path(config_dir)
                .display()
                .to_string(),
        ),
        (
            "consensus.raft.data_folder",
            config.raft.data_path(config_dir).display().to_string(),
        ),
    ])
}

/// Returns the keys of every component, indexed by the component's path in the file.
fn components() -> BTreeMap<String, Vec<ManualRow>> {
    let config = Config::absent(Path::new(""));
    let computed_defaults = computed_defaults(&config);
    let mut found: BTreeMap<String, Vec<ManualRow>> = BTreeMap::new();
    for setting in config.settings() {
        found.entry(setting.section).or_default().push(ManualRow {
            name: setting.name,
            default: shown(setting.value),
            variable: setting.variable,
        });
    }

    let mut n_computed = 0;
    for (component, keys) in &mut found {
        for key in keys {
            if let Some(default) =
                computed_defaults.get(format!("{component}.{}", key.name).as_str())
            {
                key.default.clone_from(default);
                n_computed += 1;
            }
        }
    }
    assert_eq!(
        n_computed,
        computed_defaults.len(),
        "a default is given for an unknown key"
    );
    found
}

/// Regenerates the key tables in `page`, the text of the configuration reference. Returns the new
/// text and a list of the headings and key descriptions that are missing from it.
fn rewritten(page: &str) -> (String, Vec<String>) {
    let mut components = components();
    components.retain(|name, _| !WITHOUT_TABLE.contains(&name.as_str()));
    let mut lines = Vec::new();
    let mut missing = Vec::new();
    let mut component = None;
    let mut rest = page.lines().peekable();
    while let Some(line) = rest.next() {
        lines.push(line.to_owned());
        if line.starts_with('#') {
            component = line.split('`').nth(1);
        }
        if line != TABLE_HEADER {
            continue;
        }
        let name = component
            .take()
            .expect("a heading that names the component must precede each table");
        let keys = components
            .remove(name)
            .unwrap_or_else(|| panic!("{name} is no component"));
        let mut meanings = BTreeMap::new();
        while let Some(row) = rest.next_if(|row| row.starts_with('|')) {
            let cells: Vec<&str> = row
                .trim_matches('|')
                .splitn(4, " | ")
                .map(str::trim)
                .collect();
            meanings.insert(
                cells[0].trim_matches('`'),
                cells.get(3).copied().unwrap_or_default(),
            );
        }
        lines.push("| --- | --- | --- | --- |".to_owned());
        for ManualRow {
            name: key,
            default,
            variable,
        } in keys
        {
            let default = match default.as_str() {
                "" => "none".to_owned(),
                long if long.len() > MAX_DEFAULT => "as `init` writes them".to_owned(),
                text if text.contains(' ') && !text.contains(", ") => text.to_owned(),
                text => format!("`{}`", text.replace(", ", "`, `")),
            };
            let meaning = meanings.get(key.as_str()).copied().unwrap_or_default();
            if meaning.is_empty() {
                missing.push(format!("{name}.{key} has no meaning"));
            }
            lines.push(format!(
                "| `{key}` | {default} | `{variable}` | {meaning} |"
            ));
        }
    }
    missing.extend(
        components
            .keys()
            .map(|name| format!("{name} has no heading with a table")),
    );
    (lines.join("\n") + "\n", missing)
}

#[test]
fn manual_lists_every_key_with_default_and_env_variable() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (expected, missing) = rewritten(&page);
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    } else if let Some((old, new)) = page
        .lines()
        .zip(expected.lines())
        .find(|(old, new)| old != new)
    {
        panic!(
            "docs/reference/configuration.md has\n{old}\nand the code\n{new}\nBLESS=1 writes the \
             tables anew"
        );
    }
    assert!(
        missing.is_empty(),
        "docs/reference/configuration.md:\n{}",
        missing.join("\n")
    );
}

#[test]
fn setting_env_to_documented_default_changes_nothing() {
    let mut config = Config::absent(Path::new(""));
    let expected = config.to_display_json();
    let computed_defaults = computed_defaults(&config);
    let mut n_keys = 0;
    for (component, keys) in components() {
        for ManualRow {
            name,
            default,
            variable,
        } in keys
        {
            let path = format!("{component}.{name}");
            // Defaults that are JSON objects or arrays are skipped, because environment variables
            // use another syntax.
            if default.is_empty()
                || default.starts_with(['{', '['])
                || computed_defaults.contains_key(path.as_str())
            {
                continue;
            }
            n_keys += 1;
            let env: section::Env = [(variable.clone(), default.replace(", ", ","))]
                .into_iter()
                .collect();
            config
                .apply_env(&env, false)
                .unwrap_or_else(|error| panic!("{path}: {error}"));
            assert!(
                config.to_display_json() == expected,
                "{path}: {variable}={default}"
            );
        }
    }
    assert!(n_keys > 100, "{n_keys}");
}
