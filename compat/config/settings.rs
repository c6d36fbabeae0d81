//! A configuration as a flat list of keys, for programs that show or change single values.

use super::Config;
use super::file::SECTIONS;
use super::json::Writer;
use super::section::{Component, Key, Table as _};
use super::value::Value;

/// One key of `service.json` with its value.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Setting {
    /// The path of the key's section, such as `consensus.crdt`.
    pub section: String,
    /// The key's path within its section, such as `batching.max_batch_size`.
    pub name: String,
    /// The environment variable that overrides the key.
    pub variable: String,
    /// The type of the value.
    pub kind: SettingKind,
    /// Whether the value is a secret.
    pub is_secret: bool,
    /// The value as the file would hold it. A secret is not hidden.
    pub value: serde_json::Value,
}

/// The type of a [`Setting`]'s value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingKind {
    /// A string, which may stand for a duration, a size or an address.
    Text,
    /// `true` or `false`.
    Bool,
    /// An integer or a fraction.
    Number,
    /// A list of strings.
    List,
    /// An object whose keys the user chooses, with a string for each.
    Map,
    /// Any other structure.
    Json,
}

impl Setting {
    /// Returns the key's full path, such as `cluster.peername`.
    pub fn key(&self) -> String {
        format!("{}.{}", self.section, self.name)
    }
}

impl Config {
    /// Returns every key with its value, including those of absent sections.
    pub fn settings(&self) -> Vec<Setting> {
        let mut settings = list(&self.cluster, "cluster");
        let mut config = self.clone();
        for (at, component) in config.components_mut() {
            let section = format!("{}.{}", SECTIONS[at], component.key());
            settings.extend(component.settings(&section));
        }
        settings
    }
}

/// Returns the keys of the component at the path `section`, in file order.
pub(super) fn list<C: Component>(component: &C, section: &str) -> Vec<Setting> {
    let mut table = component.to_table(true);
    list_table(table.keys(), section, "", &component.env_prefix())
}

#[allow(clippy::expect_used, reason = "the JSON is written right here")]
fn list_table(
    table: Vec<(Key, &mut dyn Value)>,
    section: &str,
    name_prefix: &str,
    env_prefix: &str,
) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (key, value) in table {
        let name = format!("{name_prefix}{}", key.name);
        let variable = format!("{env_prefix}_{}", key.go.to_ascii_uppercase());

        let inner = value.inner();
        if !inner.is_empty() {
            settings.extend(list_table(inner, section, &format!("{name}."), &variable));
            continue;
        }

        let mut out = Writer::new("");
        value.write(&mut out, false);
        settings.push(Setting {
            section: section.to_owned(),
            name,
            variable,
            kind: value.kind(),
            is_secret: key.hidden,
            value: serde_json::from_str(&out.finish()).expect("the writer produces valid JSON"),
        });
    }
    settings
}
