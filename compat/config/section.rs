//! Code shared by all configuration sections, for reading keys from JSON and from environment
//! variables.
//!
//! A component has two representations. Its *table* ([`Table`]) holds raw strings and numbers, in
//! file order. Its *section* (`Cluster`, `Crdt`, …) holds the typed values. Loading a file applies
//! a table to the section's defaults. Applying the environment converts the section to a table,
//! overrides its values and converts it back, so environment variables are validated by the same
//! code as the file.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use cluster_types::go::time::Duration;
use cluster_types::{Multiaddr, parse_multiaddr};

use super::Error;
use super::declare::TableMapping;
use super::json::{Json, Kind, Writer};
use super::settings::{self, Setting};
use super::unknown::Shape;
use super::value::{Value, mismatch};

/// A set of environment variables that override configuration keys.
#[derive(Debug, Clone, Default)]
pub struct Env(BTreeMap<String, String>);

impl Env {
    /// Returns the environment variables of this process. Invalid UTF-8 is replaced by U+FFFD.
    pub fn process() -> Self {
        std::env::vars_os()
            .map(|(name, value)| {
                (
                    name.to_string_lossy().into_owned(),
                    value.to_string_lossy().into_owned(),
                )
            })
            .collect()
    }

    /// Returns the value of a variable, or `None` if it is unset. A variable that is set but empty
    /// gives `Some("")`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

impl FromIterator<(String, String)> for Env {
    fn from_iter<T: IntoIterator<Item = (String, String)>>(variables: T) -> Self {
        Self(variables.into_iter().collect())
    }
}

/// The settings of one component, and whether the configuration file contains them.
///
/// APIs, informers, consensus and datastores are enabled only if present. Other components use
/// their settings either way.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Section<T> {
    /// Whether the file contains this section. A `null` value counts as absent.
    pub present: bool,
    /// The settings: the defaults, overridden by the file and then by the environment.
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

/// A named, validated configuration section. Errors are the Go implementation's messages.
pub(super) trait Component: TableMapping {
    /// Returns the component's name in the file.
    fn key(&self) -> &'static str;

    /// Returns the prefix of the component's environment variables, without the final `_`.
    fn env_prefix(&self) -> String {
        format!("CLUSTER_{}", self.key().to_ascii_uppercase())
    }

    /// Checks that the component's values are valid.
    fn validate(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Returns the table that the file is parsed into. It supplies the values of missing keys.
    fn blank_table(&self) -> Self::Table {
        Self::Table::default()
    }

    /// Maps the error for a JSON value of the wrong type to the component's own message.
    fn mismatch(&self, error: Error) -> Error {
        error
    }
}

/// An object-safe interface to a [`Section`] of any [`Component`], so that `Config` can iterate
/// over its sections.
pub(super) trait DynComponent {
    fn key(&self) -> &'static str;
    fn is_present(&self) -> bool;
    fn set_present(&mut self, present: bool);
    fn load(&mut self, json: &Json<'_>, config_dir: &Path) -> Result<(), Error>;
    fn apply_env(&mut self, env: &Env, config_dir: &Path) -> Result<(), Error>;
    fn validate(&self) -> Result<(), Error>;
    fn write(&self, out: &mut Writer, display: bool);
    fn shape(&self) -> Shape;

    /// Returns the component's keys with their current values. `section` is its path in the file.
    fn settings(&self, section: &str) -> Vec<Setting>;
}

impl<T: Component> DynComponent for Section<T> {
    fn key(&self) -> &'static str {
        self.value.key()
    }

    fn is_present(&self) -> bool {
        self.present
    }

    fn set_present(&mut self, present: bool) {
        self.present = present;
    }

    fn load(&mut self, json: &Json<'_>, config_dir: &Path) -> Result<(), Error> {
        load(&mut self.value, json, config_dir)
    }

    fn apply_env(&mut self, env: &Env, config_dir: &Path) -> Result<(), Error> {
        apply_env(&mut self.value, env, config_dir)
    }

    fn validate(&self) -> Result<(), Error> {
        self.value.validate()
    }

    fn write(&self, out: &mut Writer, display: bool) {
        write_table(&mut self.value.to_table(false), out, display);
    }

    fn shape(&self) -> Shape {
        shape_of(&mut self.value.to_table(false))
    }

    fn settings(&self, section: &str) -> Vec<Setting> {
        settings::list(&self.value, section)
    }
}

/// Applies a component's JSON to its defaults and validates the result.
pub(super) fn load<C: Component>(
    component: &mut C,
    json: &Json<'_>,
    config_dir: &Path,
) -> Result<(), Error> {
    let mut table = component.blank_table();
    read_table(&mut table, json, "").map_err(|error| component.mismatch(error))?;
    apply_table(component, table, config_dir)
}

/// Applies a component's environment variables to its values and validates the result.
pub(super) fn apply_env<C: Component>(
    component: &mut C,
    env: &Env,
    config_dir: &Path,
) -> Result<(), Error> {
    let mut table = component.to_table(false);
    read_env_table(&mut table, &component.env_prefix(), env)?;
    apply_table(component, table, config_dir)
}

fn apply_table<C: Component>(
    component: &mut C,
    table: C::Table,
    config_dir: &Path,
) -> Result<(), Error> {
    component.apply(table, component.key(), config_dir)?;
    component.validate()
}

/// Metadata of one configuration key: its names, and whether it is hidden in logs or omitted from
/// the file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Key {
    /// The key's name in the file.
    pub(super) name: &'static str,
    /// The Go field name. It appears in errors and, in upper case, is the suffix of the environment
    /// variable.
    pub(super) go: &'static str,
    /// Whether the key is omitted from the file if its value is empty, zero or false.
    pub(super) omit_empty: bool,
    /// Whether the value is a secret that must be hidden in logs.
    pub(super) hidden: bool,
    /// Whether the key is omitted from the file if it has its default value.
    pub(super) unless_default: bool,
    /// Whether the values of this map are URLs, whose colons an environment variable must accept.
    pub(super) has_urls: bool,
}

impl Key {
    pub(super) const fn new(name: &'static str, go: &'static str) -> Self {
        Self {
            name,
            go,
            omit_empty: false,
            hidden: false,
            unless_default: false,
            has_urls: false,
        }
    }

    pub(super) const fn omit_empty(self) -> Self {
        Self {
            omit_empty: true,
            ..self
        }
    }

    pub(super) const fn hidden(self) -> Self {
        Self {
            hidden: true,
            ..self
        }
    }

    pub(super) const fn with_urls(self) -> Self {
        Self {
            has_urls: true,
            ..self
        }
    }

    pub(super) const fn unless_default(self) -> Self {
        Self {
            unless_default: true,
            omit_empty: true,
            ..self
        }
    }
}

/// The raw values of a component's JSON object.
pub(super) trait Table {
    /// The Go type name, including its package, as it appears in errors.
    const GO_TYPE: &'static str;

    /// Returns the keys and their values, in file order.
    fn keys(&mut self) -> Vec<(Key, &mut dyn Value)>;
}

/// Declares a [`Table`]: `Name = "go.type" { key: Type = "InternalName" flags… => default, … }`;
/// flags and default are optional.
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
                Self { $($field: $crate::section::table!(@default $($default)?),)* }
            }
        }

        impl $crate::section::Table for $name {
            const GO_TYPE: &'static str = $go_type;

            fn keys(
                &mut self,
            ) -> Vec<($crate::section::Key, &mut dyn $crate::value::Value)> {
                use $crate::section::Key;
                use $crate::value::Value;
                vec![$((Key::new(stringify!($field), $go)$(.$flag())*, &mut self.$field as &mut dyn Value)),*]
            }
        }
    };
}
pub(super) use table;

/// Reads a JSON object into a table. Keys are case-insensitive, but an exact match is preferred.
/// The last duplicate wins.
pub(super) fn read_table<T: Table>(
    table: &mut T,
    json: &Json<'_>,
    path: &str,
) -> Result<(), Error> {
    let entries = match &json.kind {
        Kind::Object(entries) => entries,
        Kind::Null => return Ok(()),
        other if path.is_empty() => {
            return Err(Error::NotAnObject(other.go_type_name(), T::GO_TYPE));
        }
        other => return Err(mismatch(other, path, T::GO_TYPE)),
    };

    // Go names a field by the innermost struct, followed by all keys that lead to the field.
    let (_, table_name) = T::GO_TYPE.rsplit_once('.').unwrap_or(("", T::GO_TYPE));
    let prefix = path.split_once('.').map_or("", |(_, keys)| keys);
    let dot = if prefix.is_empty() { "" } else { "." };

    let mut keys = table.keys();
    for (name, value) in entries {
        let exact = keys.iter().position(|(key, _)| key.name == name);
        let found = exact.or_else(|| {
            keys.iter()
                .position(|(key, _)| key.name.eq_ignore_ascii_case(name))
        });
        let Some((key, slot)) = found.and_then(|at| keys.get_mut(at)) else {
            continue;
        };

        let field_path = format!("{table_name}.{prefix}{dot}{}", key.name);
        slot.read(value, table_name, &field_path)?;
    }
    Ok(())
}

/// Reads environment variables into a table. Each is named `prefix`, `_` and the key's Go field
/// name in upper case.
pub(super) fn read_env_table<T: Table>(
    table: &mut T,
    prefix: &str,
    env: &Env,
) -> Result<(), Error> {
    for (key, value) in table.keys() {
        let name = format!("{prefix}_{}", key.go.to_ascii_uppercase());
        value.read_env(&name, &key, env)?;
    }
    Ok(())
}

/// Returns the tree of a table's keys, including nested ones.
pub(super) fn shape_of<T: Table>(table: &mut T) -> Shape {
    Shape::Keys(
        table
            .keys()
            .into_iter()
            .map(|(key, value)| (key.name, value.shape()))
            .collect(),
    )
}

/// Writes a table as a JSON object. With `display`, secrets are hidden and no key is omitted.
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

/// Stores `text` in `slot` unless it is empty.
pub(super) fn set_text(text: String, slot: &mut String) {
    if !text.is_empty() {
        *slot = text;
    }
}

/// Stores `value` in `slot` unless it is zero.
pub(super) fn set_number<T: Default + PartialEq>(value: T, slot: &mut T) {
    if value != T::default() {
        *slot = value;
    }
}

/// Parses `text` into `slot` unless it is empty; errors name the key.
pub(super) fn set_duration(
    key: &dyn Display,
    text: &str,
    slot: &mut Duration,
) -> Result<(), Error> {
    if text.is_empty() {
        return Ok(());
    }
    *slot = Duration::parse(text)
        .map_err(|reason| Error::within(&format!("error parsing {key}"), reason))?;
    Ok(())
}

/// Parses a list of multiaddresses. Errors start with `context`.
pub(super) fn parse_addrs(context: &str, texts: &[String]) -> Result<Vec<Multiaddr>, Error> {
    texts.iter().map(|text| parse_addr(context, text)).collect()
}

/// Parses a multiaddress. Errors start with `context`.
pub(super) fn parse_addr(context: &str, text: &str) -> Result<Multiaddr, Error> {
    parse_multiaddr(text).map_err(|reason| Error::within(context, reason))
}

/// Formats multiaddresses as strings.
pub(super) fn addr_texts(addrs: &[Multiaddr]) -> Vec<String> {
    addrs.iter().map(Multiaddr::to_string).collect()
}

/// Parses a built-in default address. Tests cover every default, so the fallback to an empty
/// address is never used.
pub(super) fn default_addr(text: &str) -> Multiaddr {
    text.parse().unwrap_or_else(|_| Multiaddr::empty())
}

/// Fails unless `holds`. The message is `key` followed by `rule`.
pub(super) fn require(holds: bool, key: &str, rule: &str) -> Result<(), Error> {
    if holds {
        Ok(())
    } else {
        Err(Error::invalid(key, rule))
    }
}

/// Like [`require`], with Go's most common rule.
pub(super) fn require_valid(holds: bool, key: &str) -> Result<(), Error> {
    require(holds, key, "is invalid")
}

/// Fails for a negative duration, which the message shows.
pub(super) fn require_not_negative(key: &'static str, value: Duration) -> Result<(), Error> {
    if value < Duration::ZERO {
        return Err(Error::InvalidValue(key, value.to_string(), "is negative"));
    }
    Ok(())
}
