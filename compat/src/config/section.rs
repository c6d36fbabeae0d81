//! The machinery the sections share: a table of keys per component, read from JSON and from variables.
//!
//! A component has two forms. Its *table* ([`Table`]) holds the values of the file and the environment, as plain
//! texts and numbers, in the order of the file. Its *section* (`Cluster`, `Crdt`, …) holds what that means.
//! Loading goes table → section over the defaults; the environment goes section → table → section again, so a
//! variable is checked by the same code as the file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use super::declare::Keys;
use super::json::{Json, Kind, Writer};
use super::unknown::Shape;
use super::value::{Value, mismatch};
use crate::go::time::Duration;
use crate::types::{Multiaddr, parse_multiaddr};

/// The environment variables a configuration is loaded with.
#[derive(Debug, Clone, Default)]
pub struct Env(BTreeMap<String, String>);

impl Env {
    /// The variables of this process; bytes that are no UTF-8 are replaced.
    pub fn process() -> Self {
        std::env::vars_os()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
            .collect()
    }

    /// The variable's value; an empty value is a value.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

impl FromIterator<(String, String)> for Env {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(variables: T) -> Self {
        Self(variables.into_iter().collect())
    }
}

/// A component of the configuration, and whether the file holds it.
///
/// APIs, informers, consensus and datastores count only where present; the others apply anyway.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Section<T> {
    /// Whether the file holds this section (as an object; `null` counts as absent).
    pub present: bool,
    /// Its values: those of the file over the defaults, then those of the environment.
    pub value: T,
}

impl<T> std::ops::Deref for Section<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> std::ops::DerefMut for Section<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

/// How a component is read, checked and written. Errors are the reference's texts.
pub(super) trait Component: Keys {
    /// The name in the file.
    fn key(&self) -> &'static str;

    /// The prefix of its variables, without the final `_`.
    fn env_prefix(&self) -> String {
        format!("CLUSTER_{}", self.key().to_ascii_uppercase())
    }

    /// Whether the values can be worked with.
    fn validate(&self) -> Result<(), String>;

    /// The table the file is read into: the values of missing keys.
    fn blank_table(&self) -> Self::Table {
        Self::Table::default()
    }

    /// The error for a section whose JSON has values of the wrong kind.
    fn mismatch(&self, text: String) -> String {
        text
    }
}

/// The calls of [`Component`] the whole configuration makes, without its types.
pub(super) trait Part {
    fn key(&self) -> &'static str;
    fn is_present(&self) -> bool;
    fn set_present(&mut self, present: bool);
    fn load(&mut self, json: &Json<'_>, folder: &Path) -> Result<(), String>;
    fn apply_env(&mut self, env: &Env, folder: &Path) -> Result<(), String>;
    fn validate(&self) -> Result<(), String>;
    fn write(&self, out: &mut Writer, display: bool);
    fn shape(&self) -> Shape;

    /// Its keys at their present values, as the manual lists them.
    #[cfg(test)]
    fn listed(&self) -> Vec<super::manual::Listed>;
}

impl<T: Component> Part for Section<T> {
    fn key(&self) -> &'static str {
        self.value.key()
    }

    fn is_present(&self) -> bool {
        self.present
    }

    fn set_present(&mut self, present: bool) {
        self.present = present;
    }

    fn load(&mut self, json: &Json<'_>, folder: &Path) -> Result<(), String> {
        load(&mut self.value, json, folder)
    }

    fn apply_env(&mut self, env: &Env, folder: &Path) -> Result<(), String> {
        apply_env(&mut self.value, env, folder)
    }

    fn validate(&self) -> Result<(), String> {
        self.value.validate()
    }

    fn write(&self, out: &mut Writer, display: bool) {
        write_table(&mut self.value.to_table(false), out, display);
    }

    fn shape(&self) -> Shape {
        shape_of(&mut self.value.to_table(false))
    }

    #[cfg(test)]
    fn listed(&self) -> Vec<super::manual::Listed> {
        super::manual::list(&self.value)
    }
}

/// Reads the JSON of a component over its defaults and checks the outcome.
pub(super) fn load<C: Component>(component: &mut C, json: &Json<'_>, folder: &Path) -> Result<(), String> {
    let mut table = component.blank_table();
    read_table(&mut table, json, "").map_err(|text| component.mismatch(text))?;
    put(component, table, folder)
}

/// Puts the variables of a component over its values and checks the outcome.
pub(super) fn apply_env<C: Component>(component: &mut C, env: &Env, folder: &Path) -> Result<(), String> {
    let mut table = component.to_table(false);
    read_env_table(&mut table, &component.env_prefix(), env)?;
    put(component, table, folder)
}

fn put<C: Component>(component: &mut C, table: C::Table, folder: &Path) -> Result<(), String> {
    component.take(table, component.key(), folder)?;
    component.validate()
}

/// One key of a table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Key {
    /// The name in the file.
    pub(super) name: &'static str,
    /// The reference's internal name: in capitals it ends the variable's name, and errors show it.
    pub(super) go: &'static str,
    /// Left out of the file when empty, zero or false.
    pub(super) omit_empty: bool,
    /// Never shown in logs.
    pub(super) hidden: bool,
    /// Left out of the file at its default.
    pub(super) unless_default: bool,
}

impl Key {
    pub(super) const fn new(name: &'static str, go: &'static str) -> Self {
        Self { name, go, omit_empty: false, hidden: false, unless_default: false }
    }

    pub(super) const fn omit_empty(self) -> Self {
        Self { omit_empty: true, ..self }
    }

    pub(super) const fn hidden(self) -> Self {
        Self { hidden: true, ..self }
    }

    pub(super) const fn unless_default(self) -> Self {
        Self { unless_default: true, omit_empty: true, ..self }
    }
}

/// The values of a component's JSON object, key by key.
pub(super) trait Table {
    /// The reference's name of the type, with its package, as errors show it.
    const GO_TYPE: &'static str;

    /// The keys in the order of the file, with their values.
    fn keys(&mut self) -> Vec<(Key, &mut dyn Value)>;
}

/// Declares a [`Table`]: `Name = "go.type" { key: Type = "InternalName" flags… => default, … }`; flags and
/// default are optional.
macro_rules! table {
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    ($(#[$meta:meta])* $name:ident = $go_type:literal {
        $($field:ident: $type:ty = $go:literal $($flag:ident)* $(=> $default:expr)?),* $(,)?
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq)]
        pub(super) struct $name {
            $(pub(super) $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::config::section::table!(@default $($default)?),)* }
            }
        }

        impl $crate::config::section::Table for $name {
            const GO_TYPE: &'static str = $go_type;

            fn keys(
                &mut self,
            ) -> Vec<($crate::config::section::Key, &mut dyn $crate::config::value::Value)> {
                use $crate::config::section::Key;
                use $crate::config::value::Value;
                vec![$((Key::new(stringify!($field), $go)$(.$flag())*, &mut self.$field as &mut dyn Value)),*]
            }
        }
    };
}
pub(super) use table;

/// Reads an object into a table. Keys match in any case, the exact spelling first; the last one counts.
pub(super) fn read_table<T: Table>(table: &mut T, json: &Json<'_>, path: &str) -> Result<(), String> {
    let entries = match &json.kind {
        Kind::Object(entries) => entries,
        Kind::Null => return Ok(()),
        other => {
            return Err(if path.is_empty() {
                format!("json: cannot unmarshal {} into Go value of type {}", other.word(), T::GO_TYPE)
            } else {
                mismatch(other, path, T::GO_TYPE)
            });
        }
    };
    let (_, table_name) = T::GO_TYPE.rsplit_once('.').unwrap_or(("", T::GO_TYPE));
    let mut keys = table.keys();
    for (name, value) in entries {
        let exact = keys.iter().position(|(key, _)| key.name == name);
        let found = exact.or_else(|| keys.iter().position(|(key, _)| key.name.eq_ignore_ascii_case(name)));
        let Some((key, slot)) = found.and_then(|at| keys.get_mut(at)) else { continue };
        let prefix = path.split_once('.').map_or("", |(_, keys)| keys);
        let dot = if prefix.is_empty() { "" } else { "." };
        slot.read(value, table_name, &format!("{table_name}.{prefix}{dot}{}", key.name))?;
    }
    Ok(())
}

/// Reads the variables of a table: `prefix` + `_` + the internal name of each key.
pub(super) fn read_env_table<T: Table>(table: &mut T, prefix: &str, env: &Env) -> Result<(), String> {
    for (key, value) in table.keys() {
        let name = format!("{prefix}_{}", key.go.to_ascii_uppercase());
        value.read_env(&name, &key, env)?;
    }
    Ok(())
}

/// The keys of a table, and what is inside them.
pub(super) fn shape_of<T: Table>(table: &mut T) -> Shape {
    Shape::Keys(table.keys().into_iter().map(|(key, value)| (key.name, value.shape())).collect())
}

/// Writes a table as an object.
pub(super) fn write_table<T: Table>(table: &mut T, out: &mut Writer, display: bool) {
    out.open('{');
    for (key, value) in table.keys() {
        if key.omit_empty && !display && value.is_empty() {
            continue;
        }
        out.key(key.name);
        if key.hidden && display {
            out.string("XXX_hidden_XXX");
        } else {
            value.write(out, display);
        }
    }
    out.close('}');
}

/// `text` where there is one, else nothing changes.
pub(super) fn set_text(text: String, slot: &mut String) {
    if !text.is_empty() {
        *slot = text;
    }
}

/// `value` unless it is zero.
pub(super) fn set_number<T: Default + PartialEq>(value: T, slot: &mut T) {
    if value != T::default() {
        *slot = value;
    }
}

/// Parses `text` into `slot` unless it is empty; errors name the key.
pub(super) fn set_duration(key: &dyn Display, text: &str, slot: &mut Duration) -> Result<(), String> {
    if text.is_empty() {
        return Ok(());
    }
    *slot = Duration::parse(text).map_err(|reason| format!("error parsing {key}: {reason}"))?;
    Ok(())
}

/// Parses addresses; errors begin with `doing`.
pub(super) fn parse_addrs(doing: &str, texts: &[String]) -> Result<Vec<Multiaddr>, String> {
    texts.iter().map(|text| parse_addr(doing, text)).collect()
}

/// Parses an address; errors begin with `doing`.
pub(super) fn parse_addr(doing: &str, text: &str) -> Result<Multiaddr, String> {
    parse_multiaddr(text).map_err(|reason| format!("{doing}: {reason}"))
}

/// The texts of addresses.
pub(super) fn addr_texts(addrs: &[Multiaddr]) -> Vec<String> {
    addrs.iter().map(Multiaddr::to_string).collect()
}

/// An address of the defaults. A test reads every one of them, so the empty address never shows.
pub(super) fn default_addr(text: &str) -> Multiaddr {
    text.parse().unwrap_or_else(|_| Multiaddr::empty())
}

/// Refuses with `text` unless `valid`.
pub(super) fn require(valid: bool, text: &str) -> Result<(), String> {
    if valid { Ok(()) } else { Err(text.to_owned()) }
}
