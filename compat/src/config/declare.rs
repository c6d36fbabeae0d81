//! The `section!` macro, which declares each configuration key once: its type, default, Go field name and [`Form`] (the
//! codec between the typed value and the file).
//!
//! ```text
//! section! {
//!     /// Description of the section.
//!     Name, NameTable = "package.goType" {
//!         /// Meaning of the key, with its unit and limits.
//!         pub key: Duration = Duration::from_secs(5) => "GoName" Kept omit_empty;
//!     }
//! }
//! ```
//!
//! The trailing flags are methods of [`Key`](super::section::Key). A line such as `- old = "Old";` declares an obsolete
//! key that is accepted but has no effect.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::authorizations::Authorizations;
use super::section::{Table, addr_texts, parse_addr, parse_addrs, set_duration};
use super::value::{Map, Nested, Size, Texts, Value};
use crate::go::time::Duration;
use crate::types::Multiaddr;

/// Conversion between a typed section (or a nested part of one) and its table of raw values.
pub(super) trait Keys {
    /// The section's raw values, as the file and the environment hold them.
    type Table: Table + Default + Clone + fmt::Debug + PartialEq;

    /// Returns the current values as a table. Values that the file omits at their default are empty, unless `is_whole`.
    fn to_table(&self, is_whole: bool) -> Self::Table;

    /// Applies the values of `table` to this section. `path` names the section in errors, and `folder` is the
    /// configuration directory.
    fn take(&mut self, table: Self::Table, path: &str, folder: &Path) -> Result<(), String>;
}

/// The location of a configuration key, for error messages and for resolving relative paths.
#[derive(Debug, Clone, Copy)]
pub(super) struct At<'a> {
    pub(super) path: &'a str,
    pub(super) key: &'static str,
    pub(super) folder: &'a Path,
}

/// Formats the key's full name, such as `cluster.pubsub.d_factor`.
impl fmt::Display for At<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.path, self.key)
    }
}

/// A codec between a typed configuration value and its representation in the file.
pub(super) trait Form<T> {
    /// The value's representation in the file.
    type Stored: Value + Default + Clone + fmt::Debug + PartialEq;

    fn store(&self, value: &T, is_whole: bool) -> Self::Stored;

    fn take(&self, stored: Self::Stored, value: &mut T, at: At<'_>) -> Result<(), String>;
}

/// A codec that always uses the file's value, so a missing key gives an empty, zero or false value.
pub(super) struct Plain;

/// A codec that uses the file's value unless it is empty, zero or false, in which case the current value stays.
pub(super) struct Kept;

macro_rules! stored_as_they_are {
    ($($type:ty),*) => {
        $(
            impl Form<$type> for Plain {
                type Stored = $type;

                fn store(&self, value: &$type, _is_whole: bool) -> $type {
                    value.clone()
                }

                fn take(&self, stored: $type, value: &mut $type, _at: At<'_>) -> Result<(), String> {
                    *value = stored;
                    Ok(())
                }
            }

            impl Form<$type> for Kept {
                type Stored = $type;

                fn store(&self, value: &$type, _is_whole: bool) -> $type {
                    value.clone()
                }

                fn take(&self, stored: $type, value: &mut $type, _at: At<'_>) -> Result<(), String> {
                    if !Value::is_empty(&stored) {
                        *value = stored;
                    }
                    Ok(())
                }
            }
        )*
    };
}

stored_as_they_are!(String, i64, u64, f64, bool, Vec<String>, Authorizations);

impl Form<BTreeMap<String, String>> for Plain {
    type Stored = Map<String>;

    fn store(&self, value: &BTreeMap<String, String>, _is_whole: bool) -> Map<String> {
        Some(value.clone())
    }

    fn take(
        &self,
        stored: Map<String>,
        value: &mut BTreeMap<String, String>,
        _at: At<'_>,
    ) -> Result<(), String> {
        *value = stored.unwrap_or_default();
        Ok(())
    }
}

impl Form<PathBuf> for Kept {
    type Stored = String;

    fn store(&self, value: &PathBuf, _is_whole: bool) -> String {
        value.to_string_lossy().into_owned()
    }

    fn take(&self, stored: String, value: &mut PathBuf, _at: At<'_>) -> Result<(), String> {
        if !stored.is_empty() {
            *value = stored.into();
        }
        Ok(())
    }
}

/// A codec for durations, which the file holds as strings.
pub(super) trait Span {
    fn set(&self, text: &str, value: &mut Duration, at: At<'_>) -> Result<(), String>;
}

impl<S: Span> Form<Duration> for S {
    type Stored = String;

    fn store(&self, value: &Duration, _is_whole: bool) -> String {
        value.to_string()
    }

    fn take(&self, stored: String, value: &mut Duration, at: At<'_>) -> Result<(), String> {
        self.set(&stored, value, at)
    }
}

impl Span for Kept {
    fn set(&self, text: &str, value: &mut Duration, at: At<'_>) -> Result<(), String> {
        set_duration(&at, text, value)
    }
}

impl Span for Plain {
    fn set(&self, text: &str, value: &mut Duration, at: At<'_>) -> Result<(), String> {
        *value = Duration::ZERO;
        set_duration(&at, text, value)
    }
}

/// Like [`Kept`] for durations, but errors use the given key name, to match the Go implementation.
pub(super) struct KeptAs(pub(super) &'static str);

impl Span for KeptAs {
    fn set(&self, text: &str, value: &mut Duration, _at: At<'_>) -> Result<(), String> {
        set_duration(&self.0, text, value)
    }
}

/// A duration codec that, like the Go implementation, turns invalid text into zero, which validation then rejects.
pub(super) struct OrZero;

impl Span for OrZero {
    fn set(&self, text: &str, value: &mut Duration, _at: At<'_>) -> Result<(), String> {
        *value = Duration::parse(text).unwrap_or_default();
        Ok(())
    }
}

/// A codec for sizes in bytes, which the file holds with or without a unit.
pub(super) struct Bytes;

impl Form<u64> for Bytes {
    type Stored = Size;

    fn store(&self, value: &u64, _is_whole: bool) -> Size {
        Size(*value)
    }

    fn take(&self, stored: Size, value: &mut u64, _at: At<'_>) -> Result<(), String> {
        *value = stored.0;
        Ok(())
    }
}

/// A codec for an integer that replaces zero by the given value.
pub(super) struct ZeroIs(pub(super) i64);

impl Form<i64> for ZeroIs {
    type Stored = i64;

    fn store(&self, value: &i64, _is_whole: bool) -> i64 {
        *value
    }

    fn take(&self, stored: i64, value: &mut i64, _at: At<'_>) -> Result<(), String> {
        *value = if stored == 0 { self.0 } else { stored };
        Ok(())
    }
}

/// A codec for one multiaddress or a list of them. A missing key gives an empty list. The field is the error prefix.
pub(super) struct Addrs(pub(super) &'static str);

/// Like [`Addrs`], but a missing or empty key keeps the current value.
pub(super) struct KeptAddrs(pub(super) &'static str);

/// Like [`Addrs`], but even a single address is written as a list.
pub(super) struct AddrList(pub(super) &'static str);

impl Form<Vec<Multiaddr>> for Addrs {
    type Stored = Texts;

    fn store(&self, value: &Vec<Multiaddr>, _is_whole: bool) -> Texts {
        Texts(addr_texts(value))
    }

    fn take(&self, stored: Texts, value: &mut Vec<Multiaddr>, _at: At<'_>) -> Result<(), String> {
        *value = parse_addrs(self.0, &stored.0)?;
        Ok(())
    }
}

impl Form<Vec<Multiaddr>> for KeptAddrs {
    type Stored = Texts;

    fn store(&self, value: &Vec<Multiaddr>, _is_whole: bool) -> Texts {
        Texts(addr_texts(value))
    }

    fn take(&self, stored: Texts, value: &mut Vec<Multiaddr>, at: At<'_>) -> Result<(), String> {
        if stored.0.is_empty() { Ok(()) } else { Addrs(self.0).take(stored, value, at) }
    }
}

impl Form<Vec<Multiaddr>> for AddrList {
    type Stored = Vec<String>;

    fn store(&self, value: &Vec<Multiaddr>, _is_whole: bool) -> Vec<String> {
        addr_texts(value)
    }

    fn take(&self, stored: Vec<String>, value: &mut Vec<Multiaddr>, at: At<'_>) -> Result<(), String> {
        Addrs(self.0).take(Texts(stored), value, at)
    }
}

impl Form<Multiaddr> for Addrs {
    type Stored = String;

    fn store(&self, value: &Multiaddr, _is_whole: bool) -> String {
        value.to_string()
    }

    fn take(&self, stored: String, value: &mut Multiaddr, _at: At<'_>) -> Result<(), String> {
        *value = parse_addr(self.0, &stored)?;
        Ok(())
    }
}

impl Form<Multiaddr> for KeptAddrs {
    type Stored = String;

    fn store(&self, value: &Multiaddr, _is_whole: bool) -> String {
        value.to_string()
    }

    fn take(&self, stored: String, value: &mut Multiaddr, at: At<'_>) -> Result<(), String> {
        if stored.is_empty() { Ok(()) } else { Addrs(self.0).take(stored, value, at) }
    }
}

/// A codec for a nested table of raw options, which is always written back.
pub(super) struct Options;

impl<T: Table + Default + Clone + fmt::Debug + PartialEq> Form<T> for Options {
    type Stored = Nested<T>;

    fn store(&self, value: &T, _is_whole: bool) -> Nested<T> {
        Nested(value.clone())
    }

    fn take(&self, stored: Nested<T>, value: &mut T, _at: At<'_>) -> Result<(), String> {
        *value = stored.0;
        Ok(())
    }
}

/// A codec for a nested section, which keeps its current values if the file omits the whole object.
pub(super) struct Inner;

impl<T: Keys> Form<T> for Inner {
    type Stored = Option<Nested<T::Table>>;

    fn store(&self, value: &T, is_whole: bool) -> Self::Stored {
        Some(Nested(value.to_table(is_whole)))
    }

    fn take(&self, stored: Self::Stored, value: &mut T, at: At<'_>) -> Result<(), String> {
        match stored {
            Some(Nested(table)) => value.take(table, &at.to_string(), at.folder),
            None => Ok(()),
        }
    }
}

/// Declares a configuration section and its table. The module documentation shows the syntax.
macro_rules! section {
    ($(#[$meta:meta])* $name:ident, $table:ident = $go_type:literal {
        $(
            $(- $old:ident = $old_go:literal $($old_flag:ident)*;)*
            $(#[$doc:meta])*
            $vis:vis $key:ident: $type:ty = $default:expr => $go:literal $form:ident $(($argument:expr))? $($flag:ident)*;
        )*
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $($(#[$doc])* $vis $key: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)* }
            }
        }

        $crate::config::section::table! {
            $table = $go_type {
                $(
                    $($old: String = $old_go $($old_flag)*,)*
                    $key: <$form as $crate::config::declare::Form<$type>>::Stored = $go $($flag)*,
                )*
            }
        }

        impl $crate::config::declare::Keys for $name {
            type Table = $table;

            #[allow(clippy::needless_update, reason = "some sections have keys without effect")]
            fn to_table(&self, is_whole: bool) -> $table {
                use $crate::config::declare::Form;
                use $crate::config::section::Key;
                $table {
                    $($key: {
                        const KEY: Key = Key::new("", "")$(.$flag())*;
                        let default = || -> $type { $default };
                        if KEY.unless_default && !is_whole && self.$key == default() {
                            Default::default()
                        } else {
                            Form::<$type>::store(&$form$(($argument))?, &self.$key, is_whole)
                        }
                    },)*
                    ..$table::default()
                }
            }

            fn take(&mut self, table: $table, path: &str, folder: &std::path::Path) -> Result<(), String> {
                use $crate::config::declare::{At, Form};
                $(
                    let at = At { path, key: stringify!($key), folder };
                    Form::<$type>::take(&$form$(($argument))?, table.$key, &mut self.$key, at)?;
                )*
                Ok(())
            }
        }
    };
}
pub(super) use section;
