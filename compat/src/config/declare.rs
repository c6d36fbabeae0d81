//! Sections declared key by key: each key stands once, with its type, its default, the reference's name of it, and its
//! form in the file.
//!
//! ```text
//! section! {
//!     /// What it is.
//!     Name, NameTable = "package.goType" {
//!         /// What the key means, with unit and limits.
//!         pub key: Duration = Duration::from_secs(5) => "GoName" Kept omit_empty;
//!     }
//! }
//! ```
//!
//! The flags are those of [`Key`](super::section::Key); `- old = "Old";` is a key that is read and has no effect.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::authorizations::Authorizations;
use super::section::{Table, addr_texts, parse_addr, parse_addrs, set_duration};
use super::value::{Map, Nested, Size, Texts, Value};
use crate::go::time::Duration;
use crate::types::Multiaddr;

/// A section, or a part of one, and its table.
pub(super) trait Keys {
    /// The values of the file and the environment.
    type Table: Table + Default + Clone + fmt::Debug + PartialEq;

    /// The present values. Defaults that the file leaves out are empty, unless `is_whole`.
    fn to_table(&self, is_whole: bool) -> Self::Table;

    /// Puts the values of a table over those here. `path` is the name of this part in errors, `folder` the configuration
    /// folder.
    fn take(&mut self, table: Self::Table, path: &str, folder: &Path) -> Result<(), String>;
}

/// Where a value stands.
#[derive(Debug, Clone, Copy)]
pub(super) struct At<'a> {
    pub(super) path: &'a str,
    pub(super) key: &'static str,
    pub(super) folder: &'a Path,
}

/// The name of the key in errors: `cluster.pubsub.d_factor`.
impl fmt::Display for At<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.path, self.key)
    }
}

/// How a value of a section stands in the file.
pub(super) trait Form<T> {
    /// What the file has.
    type Stored: Value + Default + Clone + fmt::Debug + PartialEq;

    fn store(&self, value: &T, is_whole: bool) -> Self::Stored;

    fn take(&self, stored: Self::Stored, value: &mut T, at: At<'_>) -> Result<(), String>;
}

/// What the file has counts; a missing key is empty, zero or false.
pub(super) struct Plain;

/// What the file has counts, unless it is empty, zero or false: then nothing changes.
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

/// How a duration is taken from its text in the file.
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

/// As [`Kept`], where the reference's error has another name for the key.
pub(super) struct KeptAs(pub(super) &'static str);

impl Span for KeptAs {
    fn set(&self, text: &str, value: &mut Duration, _at: At<'_>) -> Result<(), String> {
        set_duration(&self.0, text, value)
    }
}

/// What does not parse is zero, which validation refuses: the reference drops the error.
pub(super) struct OrZero;

impl Span for OrZero {
    fn set(&self, text: &str, value: &mut Duration, _at: At<'_>) -> Result<(), String> {
        *value = Duration::parse(text).unwrap_or_default();
        Ok(())
    }
}

/// Bytes, in the file with or without a unit.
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

/// A number of which zero stands for another.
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

/// One address or several; errors begin with this text. Without one in the file there is none.
pub(super) struct Addrs(pub(super) &'static str);

/// As [`Addrs`]; without one in the file nothing changes.
pub(super) struct KeptAddrs(pub(super) &'static str);

/// As [`Addrs`], always written as a list.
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

/// Options that are written back as they came; they are always there.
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

/// Keys in an object of their own, which the file may leave out as a whole.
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

/// Declares a section; see the page of this file.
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
