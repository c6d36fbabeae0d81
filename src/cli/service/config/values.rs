//! Converts between the values of the command line and those of the file.

use cluster_compat::config::{Setting, SettingKind};
use cluster_compat::go::size::parse_bytes;
use cluster_compat::go::time::Duration;
use serde_json::{Map, Value};

use super::HIDDEN;
use super::keys::Target;

/// Returns the JSON for a value that the user has typed. `target` must hold the key's default.
pub(super) fn parse(target: &Target<'_>, text: &str, is_json: bool) -> Result<Value, String> {
    let setting = target.setting;
    let kind = match (target.entry, setting.kind) {
        _ if is_json => SettingKind::Json,
        (Some(_), _) => SettingKind::Text,
        (None, SettingKind::List | SettingKind::Map) if text.starts_with(['[', '{']) => {
            SettingKind::Json
        }
        (None, kind) => kind,
    };

    let refusal = |expected: &str| {
        let given = if setting.is_secret { HIDDEN } else { text };
        format!("{} takes {expected}, not {given:?}", setting.key())
    };
    let value = match kind {
        SettingKind::Text => Ok(Value::from(text)),
        SettingKind::Bool => text.parse().map(Value::Bool).or(Err("true or false")),
        SettingKind::Number => parse_number(setting, text).ok_or("a number"),
        SettingKind::List => Ok(items(text).collect()),
        SettingKind::Map => parse_map(text).ok_or("NAME:VALUE pairs, or a NAME after the key"),
        _ => serde_json::from_str(text).or(Err("JSON here")),
    };
    let value = value.map_err(refusal)?;

    // Like the Go implementation, the peer replaces some unreadable durations with their default.
    if setting.name != "peername" && is_duration(&setting.value) && !is_duration(&value) {
        return Err(refusal("a duration such as 30s or 1h30m"));
    }
    Ok(value)
}

/// Formats a value as Kubo does: a string without quotes, and anything else as JSON.
pub(super) fn display(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => format!("{other:#}"),
    }
}

/// Formats a value on one line, as the user would type it.
pub(super) fn display_inline(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) if items.first().is_some_and(Value::is_string) => {
            items.iter().map(display).collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

/// Returns a value without the credentials in its URLs.
pub(super) fn without_passwords(value: &Value) -> Value {
    match value {
        Value::String(text) => hide_password(text).map_or_else(|| value.clone(), Value::from),
        Value::Array(items) => items.iter().map(without_passwords).collect(),
        Value::Object(entries) => entries
            .iter()
            .map(|(name, entry)| (name.clone(), without_passwords(entry)))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// Returns `None` unless the text is a URL with credentials. A user without a password is a token.
fn hide_password(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let authority = rest.split('/').next()?;
    let (credentials, _) = authority.rsplit_once('@')?;

    let user = credentials.find(':').map_or("", |at| &credentials[..=at]);
    let location = &rest[credentials.len()..];
    Some(format!("{scheme}://{user}{HIDDEN}{location}"))
}

/// Returns whether a value is missing, zero, false or without content.
pub(super) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
    }
}

fn parse_number(setting: &Setting, text: &str) -> Option<Value> {
    match text.parse() {
        Ok(number) => Some(Value::Number(number)),
        Err(_) if setting.name.contains("bytes") => parse_bytes(text).map(Value::from),
        Err(_) => None,
    }
}

fn parse_map(text: &str) -> Option<Value> {
    let mut entries = Map::new();
    for pair in items(text) {
        let (name, value) = pair.split_once(':')?;
        entries.insert(name.to_owned(), value.into());
    }
    Some(map_value(entries))
}

/// Returns `null` for an empty map, because `basic_auth_credentials` must not be `{}`.
pub(super) fn map_value(entries: Map<String, Value>) -> Value {
    if entries.is_empty() {
        Value::Null
    } else {
        entries.into()
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn is_duration(value: &Value) -> bool {
    // A bare `0` is also the default of sizes.
    value
        .as_str()
        .is_some_and(|text| text != "0" && Duration::parse(text).is_ok())
}
