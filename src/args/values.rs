//! Flag values, parsed by the rules of Go's `flag` package. Durations and sizes take further units.

use std::collections::BTreeMap;

use cluster_types::go::number::{NumberError, parse_integer};
use cluster_types::go::time::Duration;
use cluster_types::values::{parse_duration, parse_size};

use super::declare::{Flag, Kind};

/// Parsed flag values, which can be looked up by a flag's name or any of its aliases.
#[derive(Debug, Clone, Default)]
pub struct Values {
    /// Maps each flag name and alias to the canonical name.
    names: BTreeMap<&'static str, &'static str>,
    values: BTreeMap<&'static str, FlagValue>,
    /// The canonical names of the flags that were given on the command line.
    arguments: Vec<&'static str>,
    /// For each argument of a removal, the name that the shell has replaced with its CID, if any.
    pub given_names: Vec<Option<String>>,
    /// Whether the user has typed a shortcut such as `rm`, which need not behave like Go's command.
    pub is_shortcut: bool,
}

#[derive(Debug, Clone)]
struct FlagValue {
    value: Value,
    is_set: bool,
}

#[derive(Debug, Clone)]
enum Value {
    Bool(bool),
    String(String),
    Int(i64),
    /// The value, and how the user wrote it.
    Duration(Duration, String),
    List(Vec<String>),
}

impl Values {
    /// Returns the default values of `flags`.
    pub fn defaults(flags: &[Flag]) -> Self {
        let mut values = Self::default();
        for flag in flags {
            let value = match &flag.kind {
                Kind::Bool => Value::Bool(false),
                Kind::String(default) => Value::String(default.clone()),
                Kind::Int(default) | Kind::Size(default) | Kind::Seconds(default) => {
                    Value::Int(*default)
                }
                Kind::Duration(default) => Value::Duration(*default, String::new()),
                Kind::List => Value::List(Vec::new()),
            };

            values.values.insert(
                flag.name(),
                FlagValue {
                    value,
                    is_set: false,
                },
            );
            for name in &flag.names {
                values.names.insert(name, flag.name());
            }
        }
        values
    }

    /// Registers the name of a flag that has no default value.
    pub fn declare(&mut self, name: &'static str) {
        self.names.insert(name, name);
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.names
            .get(name)
            .and_then(|name| self.values.get(name))
            .map(|entry| &entry.value)
    }

    /// Returns whether the flag was set on the command line or by its environment variable.
    pub fn is_set(&self, name: &str) -> bool {
        self.names
            .get(name)
            .and_then(|name| self.values.get(name))
            .is_some_and(|entry| entry.is_set)
    }

    /// Returns whether the flag was given on the command line, and not only by its environment
    /// variable.
    pub fn is_argument(&self, name: &str) -> bool {
        self.names
            .get(name)
            .is_some_and(|name| self.arguments.contains(name))
    }

    /// Records that `flag` was given on the command line.
    pub(crate) fn mark_as_argument(&mut self, flag: &Flag) {
        self.arguments.push(flag.name());
    }

    /// Returns the value of a boolean flag, or `false` if there is no such flag.
    pub fn bool(&self, name: &str) -> bool {
        matches!(self.get(name), Some(Value::Bool(true)))
    }

    /// Returns the value of a string flag, or an empty string if there is no such flag.
    pub fn string(&self, name: &str) -> &str {
        match self.get(name) {
            Some(Value::String(text)) => text,
            _ => "",
        }
    }

    /// Returns the value of an integer flag, or 0 if there is no such flag.
    pub fn int(&self, name: &str) -> i64 {
        match self.get(name) {
            Some(Value::Int(number)) => *number,
            _ => 0,
        }
    }

    /// Returns the value of a size flag in bytes, or 0 if there is no such flag.
    pub fn size(&self, name: &str) -> u64 {
        u64::try_from(self.int(name)).unwrap_or(0)
    }

    /// Returns the value of a duration flag, or zero if there is no such flag.
    pub fn duration(&self, name: &str) -> Duration {
        match self.get(name) {
            Some(Value::Duration(span, _)) => *span,
            _ => Duration::ZERO,
        }
    }

    /// Returns a duration flag as the user wrote it, or an empty string if it is not set.
    pub fn duration_text(&self, name: &str) -> &str {
        match self.get(name) {
            Some(Value::Duration(_, text)) => text,
            _ => "",
        }
    }

    /// Returns the values of a repeatable flag in command-line order.
    pub fn list(&self, name: &str) -> &[String] {
        match self.get(name) {
            Some(Value::List(texts)) => texts,
            _ => &[],
        }
    }

    /// Overrides the value of a string flag.
    pub fn put(&mut self, name: &'static str, text: String) {
        self.store(name, Value::String(text));
    }

    /// Forgets the value of a flag, and that it was given.
    pub fn unset(&mut self, name: &str) {
        self.values.remove(name);
        self.arguments.retain(|given| *given != name);
    }

    /// Overrides the value of a boolean flag.
    pub fn put_bool(&mut self, name: &'static str, value: bool) {
        self.store(name, Value::Bool(value));
    }

    fn store(&mut self, name: &'static str, value: Value) {
        let is_set = true;
        self.values.insert(name, FlagValue { value, is_set });
    }

    /// Parses `text` and stores it as the value of `flag`. `typed` is the flag's name as the user
    /// wrote it, for error messages.
    pub fn set(&mut self, flag: &Flag, typed: &str, text: &str) -> Result<(), String> {
        let invalid = |reason: &str| format!("invalid value {text:?} for flag -{typed}: {reason}");
        let value = match flag.kind {
            Kind::Bool => Value::Bool(parse_bool(text).ok_or_else(|| {
                format!("invalid boolean value {text:?} for -{typed}: parse error")
            })?),
            Kind::String(_) => Value::String(text.to_owned()),
            Kind::Int(_) | Kind::Size(_) | Kind::Seconds(_) => {
                Value::Int(integer(&flag.kind, text).map_err(|reason| match reason {
                    NumberError::Syntax => invalid("parse error"),
                    NumberError::Range => invalid("value out of range"),
                })?)
            }
            Kind::Duration(_) => {
                let span = parse_duration(text).map_err(|_| invalid("parse error"))?;
                Value::Duration(span, text.to_owned())
            }
            Kind::List => {
                let mut texts = self.list(flag.name()).to_vec();
                texts.push(text.to_owned());
                Value::List(texts)
            }
        };

        self.store(flag.name(), value);
        Ok(())
    }
}

/// Parses the value of an integer flag. Go's syntax comes first, so `0x1b` is 27 and `010` is 8.
fn integer(kind: &Kind, text: &str) -> Result<i64, NumberError> {
    match (kind, parse_integer(text, true)) {
        (Kind::Size(_), Ok(..0)) => Err(NumberError::Range),
        (Kind::Size(_), Err(NumberError::Syntax)) if text.ends_with(char::is_alphabetic) => {
            let bytes = parse_size(text).map_err(|_| NumberError::Syntax)?;
            // Zero often means "no limit", so a fraction of a byte must not become zero.
            let is_fraction = bytes == 0 && text.contains(|c: char| ('1'..='9').contains(&c));
            if is_fraction {
                return Err(NumberError::Range);
            }
            i64::try_from(bytes).map_err(|_| NumberError::Range)
        }
        (Kind::Seconds(_), Err(NumberError::Syntax)) => {
            let nanos = parse_duration(text).map_err(|_| NumberError::Syntax)?.0;
            if nanos < 0 {
                Err(NumberError::Range)
            } else {
                Ok(nanos.saturating_add(999_999_999) / 1_000_000_000)
            }
        }
        (_, other) => other,
    }
}

fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
