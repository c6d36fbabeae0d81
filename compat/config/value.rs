//! The raw value types of configuration keys, and how each is read from JSON, read from the
//! environment and written.

use std::collections::BTreeMap;

use cluster_types::go::json::to_string;
use cluster_types::go::number::parse_integer;
use cluster_types::go::quote::quote;
use cluster_types::go::size::{exact_bytes, parse_bytes};

use super::Error;
use super::json::{self, Json, Kind, Writer};
use super::section::{Env, Key, Table, read_env_table, read_table, shape_of, write_table};
use super::settings::SettingKind;
use super::unknown::Shape;

/// The raw value of a configuration key.
pub(super) trait Value {
    /// Reads the value from JSON. `table` and `path` name the Go struct and field in errors. As in
    /// Go, `null` leaves scalars unchanged and clears most collections.
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error>;

    /// Reads the environment variable `name`, or for a nested table the variables with that prefix.
    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error>;

    /// Writes the value as JSON. With `display`, secrets are hidden and no key is omitted.
    fn write(&mut self, out: &mut Writer, display: bool);

    /// Returns whether the value counts as empty, in which case a key with the `omit_empty` flag is
    /// left out of the file.
    fn is_empty(&self) -> bool;

    /// Returns the keys that are valid inside this value.
    fn shape(&self) -> Shape {
        Shape::Any
    }

    /// Returns the type of the value.
    fn kind(&self) -> SettingKind {
        SettingKind::Json
    }

    /// Returns the nested keys and their values.
    fn inner(&mut self) -> Vec<(Key, &mut dyn Value)> {
        Vec::new()
    }
}

/// Returns Go's error for a JSON value of the wrong type. `path` has the form `Struct.key.key`.
pub(super) fn mismatch(kind: &Kind<'_>, path: &str, go_type: &'static str) -> Error {
    Error::Mismatch(kind.go_type_name().to_owned(), path.to_owned(), go_type)
}

/// Returns Go's error for a JSON number that its Go type cannot hold.
fn unfit_number(text: &str, path: &str, go_type: &'static str) -> Error {
    Error::Mismatch(format!("number {text}"), path.to_owned(), go_type)
}

/// Returns Go's error for an environment variable that cannot be parsed.
pub(super) fn env_error(
    name: &str,
    key: &Key,
    value: &str,
    go_type: &'static str,
    details: &str,
) -> Error {
    Error::Variable {
        name: name.to_owned(),
        field: key.go,
        value: value.to_owned(),
        go_type,
        details: details.to_owned(),
    }
}

/// Returns Go's error for an environment variable that is not a float or a list of floats.
pub(super) fn float_error(name: &str, key: &Key, value: &str, go_type: &'static str) -> Error {
    let details = format!(
        "strconv.ParseFloat: parsing {}: invalid syntax",
        quote(value)
    );
    env_error(name, key, value, go_type, &details)
}

/// Reads an environment variable that holds JSON. A blank one counts as `null`.
pub(super) fn read_env_json(value: &mut dyn Value, name: &str, env: &Env) -> Result<(), Error> {
    let Some(text) = env.get(name) else {
        return Ok(());
    };

    let text = if text.trim().is_empty() { "null" } else { text };
    let json = json::parse(text)
        .map_err(|error| Error::within(&format!("{name} is not JSON"), error.reason))?;
    value.read(&json, "", name)
}

impl Value for String {
    fn kind(&self) -> SettingKind {
        SettingKind::Text
    }

    fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::String(text) => self.clone_from(text),
            Kind::Null => {}
            other => return Err(mismatch(other, path, "string")),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        if let Some(value) = env.get(name) {
            value.clone_into(self);
        }
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        out.string(self);
    }

    fn is_empty(&self) -> bool {
        String::is_empty(self)
    }
}

/// A boolean that defaults to true and is omitted from the file when true.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DefaultTrue(pub(super) bool);

impl Default for DefaultTrue {
    fn default() -> Self {
        Self(true)
    }
}

impl Value for DefaultTrue {
    fn kind(&self) -> SettingKind {
        SettingKind::Bool
    }

    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        self.0.read(json, table, path)
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        self.0.read_env(name, key, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        self.0.write(out, display);
    }

    fn is_empty(&self) -> bool {
        self.0
    }
}

impl Value for bool {
    fn kind(&self) -> SettingKind {
        SettingKind::Bool
    }

    fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
        match json.kind {
            Kind::Bool(value) => *self = value,
            Kind::Null => {}
            ref other => return Err(mismatch(other, path, "bool")),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        let Some(value) = env.get(name) else {
            return Ok(());
        };

        *self = match value {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => true,
            "0" | "f" | "F" | "false" | "FALSE" | "False" => false,
            _ => {
                let details = format!(
                    "strconv.ParseBool: parsing {}: invalid syntax",
                    quote(value)
                );
                return Err(env_error(name, key, value, "bool", &details));
            }
        };
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        out.plain(if *self { "true" } else { "false" });
    }

    fn is_empty(&self) -> bool {
        !*self
    }
}

/// Implements `Value` for an integer type, given the Go type and `strconv` function that errors
/// name.
macro_rules! integer {
    ($type:ty, $go:literal, $signed:literal, $parser:literal) => {
        impl Value for $type {
            fn kind(&self) -> SettingKind {
                SettingKind::Number
            }

            fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
                match &json.kind {
                    Kind::Number(text) => {
                        *self = text.parse().map_err(|_| unfit_number(text, path, $go))?;
                    }
                    Kind::Null => {}
                    other => return Err(mismatch(other, path, $go)),
                }
                Ok(())
            }

            fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
                let Some(value) = env.get(name) else {
                    return Ok(());
                };
                *self = parse_integer(value, $signed).map_err(|reason| {
                    let details =
                        format!("strconv.{}: parsing {}: {reason}", $parser, quote(value));
                    env_error(name, key, value, $go, &details)
                })?;
                Ok(())
            }

            fn write(&mut self, out: &mut Writer, _display: bool) {
                out.plain(&self.to_string());
            }

            fn is_empty(&self) -> bool {
                *self == 0
            }
        }
    };
}

integer!(i64, "int", true, "ParseInt");
integer!(u64, "uint64", false, "ParseUint");
integer!(u32, "uint32", false, "ParseUint");

/// A size in bytes, written as a number or as a string with a unit, such as `512MB`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Size(pub(super) u64);

/// The hint in the error message for an invalid size.
const SIZES: &str = "a size is a number of bytes, or one with a unit: 512MB, 2GiB";

impl Value for Size {
    fn kind(&self) -> SettingKind {
        SettingKind::Text
    }

    fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
        let text = match &json.kind {
            Kind::Number(text) => *text,
            Kind::String(text) if text.is_empty() => "0",
            Kind::String(text) => text,
            Kind::Null => return Ok(()),
            other => return Err(mismatch(other, path, "string")),
        };

        self.0 = parse_bytes(text)
            .ok_or_else(|| Error::within(&format!("{path}: {}", quote(text)), SIZES))?;
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        let Some(value) = env.get(name) else {
            return Ok(());
        };
        self.0 = parse_bytes(value).ok_or_else(|| env_error(name, key, value, "size", SIZES))?;
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        out.string(&exact_bytes(self.0));
    }

    fn is_empty(&self) -> bool {
        self.0 == 0
    }
}

impl Value for f64 {
    fn kind(&self) -> SettingKind {
        SettingKind::Number
    }

    fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::Number(text) => {
                *self = parse_finite(text).ok_or_else(|| unfit_number(text, path, "float64"))?;
            }
            Kind::Null => {}
            other => return Err(mismatch(other, path, "float64")),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        let Some(value) = env.get(name) else {
            return Ok(());
        };

        *self = parse_finite(value).ok_or_else(|| float_error(name, key, value, "float64"))?;
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        out.plain(&to_string(self));
    }

    fn is_empty(&self) -> bool {
        *self == 0.0
    }
}

/// Parses a float. Infinity and NaN are rejected, because they could not be written back as JSON.
fn parse_finite(text: &str) -> Option<f64> {
    text.parse::<f64>().ok().filter(|number| number.is_finite())
}

/// Splits an environment variable at commas without trimming the items. A blank value has no items.
fn env_items(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').filter(move |_| !value.trim().is_empty())
}

fn write_texts(texts: &[String], out: &mut Writer) {
    out.open('[');
    for text in texts {
        out.item();
        out.string(text);
    }
    out.close(']');
}

fn read_texts(items: &[Json<'_>], table: &str, path: &str) -> Result<Vec<String>, Error> {
    let mut texts = vec![String::new(); items.len()];
    for (text, item) in texts.iter_mut().zip(items) {
        text.read(item, table, path)?;
    }
    Ok(texts)
}

impl Value for Vec<String> {
    fn kind(&self) -> SettingKind {
        SettingKind::List
    }

    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::Array(items) => *self = read_texts(items, table, path)?,
            Kind::Null => self.clear(),
            other => return Err(mismatch(other, path, "[]string")),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        if let Some(value) = env.get(name) {
            *self = env_items(value).map(str::to_owned).collect();
        }
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        write_texts(self, out);
    }

    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }
}

/// A string or a list of strings; `""` is the empty list, and a single one is written without
/// brackets.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct StringOrList(pub(super) Vec<String>);

impl Value for StringOrList {
    fn kind(&self) -> SettingKind {
        SettingKind::List
    }

    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::Array(items) => self.0 = read_texts(items, table, path)?,
            Kind::String(text) if !text.is_empty() => self.0 = vec![text.clone()],
            Kind::String(_) | Kind::Null => self.0.clear(),
            other => return Err(mismatch(other, path, "string")),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        self.0.read_env(name, key, env)
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        match self.0.as_slice() {
            [one] => out.string(one),
            texts => write_texts(texts, out),
        }
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A JSON object with user-defined keys. `None` is written as `null`.
pub(super) type Map<T> = Option<BTreeMap<String, T>>;

/// The value type of a `Map`: a string or a list of strings.
pub(super) trait MapItem: Value + Default {
    /// The Go type of the map, as it appears in errors.
    const GO_MAP: &'static str;

    /// The type of a setting that holds the map.
    const MAP_KIND: SettingKind;

    /// Parses the value part of a `key:value` pair in an environment variable.
    fn from_env(text: &str) -> Self;
}

impl MapItem for String {
    const GO_MAP: &'static str = "map[string]string";
    const MAP_KIND: SettingKind = SettingKind::Map;

    fn from_env(text: &str) -> Self {
        text.to_owned()
    }
}

impl MapItem for Vec<String> {
    const GO_MAP: &'static str = "map[string][]string";
    const MAP_KIND: SettingKind = SettingKind::Json;

    fn from_env(text: &str) -> Self {
        env_items(text).map(str::to_owned).collect()
    }
}

impl<T: MapItem> Value for Map<T> {
    fn kind(&self) -> SettingKind {
        T::MAP_KIND
    }

    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match &json.kind {
            Kind::Object(entries) => {
                let map = self.get_or_insert_default();
                for (key, value) in entries {
                    let mut item = T::default();
                    item.read(value, table, path)?;
                    map.insert(key.clone(), item);
                }
            }
            Kind::Null => *self = None,
            other => return Err(mismatch(other, path, T::GO_MAP)),
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        let Some(value) = env.get(name) else {
            return Ok(());
        };

        let mut map = BTreeMap::new();
        for pair in env_items(value) {
            match pair.split_once(':') {
                Some((name, item)) if key.has_urls || !item.contains(':') => {
                    map.insert(name.to_owned(), T::from_env(item));
                }
                // The usual message repeats the value, which here holds a password.
                _ if key.hidden && value.contains(':') => {
                    let details =
                        "invalid map item: write USER:PASSWORD without further colons or commas";
                    return Err(env_error(name, key, "XXX_hidden_XXX", T::GO_MAP, details));
                }
                _ => {
                    let details = format!("invalid map item: {}", quote(pair));
                    return Err(env_error(name, key, value, T::GO_MAP, &details));
                }
            }
        }

        *self = Some(map);
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        let Some(map) = self else {
            return out.plain("null");
        };

        out.open('{');
        for (key, item) in map {
            out.key(key);
            item.write(out, display);
        }
        out.close('}');
    }

    fn is_empty(&self) -> bool {
        self.as_ref().is_none_or(BTreeMap::is_empty)
    }
}

/// Reads and writes a nested table as a JSON object.
impl<T: Table + Default> Value for Nested<T> {
    fn read(&mut self, json: &Json<'_>, _table: &str, path: &str) -> Result<(), Error> {
        read_table(&mut self.0, json, path)
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        read_env_table(&mut self.0, name, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        write_table(&mut self.0, out, display);
    }

    fn is_empty(&self) -> bool {
        false
    }

    fn shape(&self) -> Shape {
        shape_of(&mut T::default())
    }

    fn inner(&mut self) -> Vec<(Key, &mut dyn Value)> {
        self.0.keys()
    }
}

/// A JSON object nested in a configuration section. It is always written to the file.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Nested<T>(pub(super) T);

/// A value that can be absent, so that a missing key differs from `false` or an empty list.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Optional<T>(pub(super) Option<T>);

impl<T: Value + Default> Value for Optional<T> {
    fn kind(&self) -> SettingKind {
        T::default().kind()
    }

    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match json.kind {
            Kind::Null => Ok(()),
            _ => self.0.get_or_insert_default().read(json, table, path),
        }
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        if env.get(name).is_none() {
            return Ok(());
        }
        self.0.get_or_insert_default().read_env(name, key, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        match &mut self.0 {
            Some(value) => value.write(out, display),
            None => out.plain("null"),
        }
    }

    fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

/// Reads and writes a nested JSON object that the configuration file may omit.
impl<T: Table + Default> Value for Option<Nested<T>> {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        match json.kind {
            Kind::Null => *self = None,
            _ => self.get_or_insert_default().read(json, table, path)?,
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, key: &Key, env: &Env) -> Result<(), Error> {
        self.get_or_insert_default().read_env(name, key, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        match self {
            Some(nested) => nested.write(out, display),
            None => out.plain("null"),
        }
    }

    fn is_empty(&self) -> bool {
        self.is_none()
    }

    fn shape(&self) -> Shape {
        shape_of(&mut T::default())
    }

    fn inner(&mut self) -> Vec<(Key, &mut dyn Value)> {
        self.get_or_insert_default().0.keys()
    }
}
