//! The `section!` macro, which declares each configuration key once: its type, default, Go field
//! name and [`Codec`] (the conversion between the typed value and its form in the file).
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
//! The trailing flags are methods of [`Key`](super::section::Key). A line such as `- old = "Old";`
//! declares an obsolete key that is accepted but has no effect.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use cluster_types::Multiaddr;
use cluster_types::go::time::Duration;

use super::Error;
use super::authorizations::Authorizations;
use super::blockstore::BlockDirectory;
use super::gateways::PublicGateways;
use super::limits::TokenLimits;
use super::section::{Table, addr_texts, parse_addr, parse_addrs, set_duration};
use super::value::{Map, Nested, Optional, Size, StringOrList, Value};

/// Conversion between a typed section (or a nested part of one) and its table of raw values.
pub(super) trait TableMapping {
    /// The section's raw values, as the file and the environment hold them.
    type Table: Table + Default + Clone + fmt::Debug + PartialEq;

    /// Converts the section to its table of raw values. Keys that the file omits when they have
    /// their default value are left empty, unless `include_defaults` is set.
    fn to_table(&self, include_defaults: bool) -> Self::Table;

    /// Applies the values of `table` to this section. `path` names the section in errors, and
    /// `config_dir` is the configuration directory.
    fn apply(&mut self, table: Self::Table, path: &str, config_dir: &Path) -> Result<(), Error>;
}

/// The location of a configuration key, for error messages and for resolving relative paths.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyLocation<'a> {
    pub(super) path: &'a str,
    pub(super) key: &'static str,
    pub(super) config_dir: &'a Path,
}

/// Formats the key's full name, such as `cluster.pubsub.d_factor`.
impl fmt::Display for KeyLocation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.path, self.key)
    }
}

/// A codec between a typed configuration value and its representation in the file.
pub(super) trait Codec<T> {
    /// The value's representation in the file.
    type Stored: Value + Default + Clone + fmt::Debug + PartialEq;

    fn store(&self, value: &T, include_defaults: bool) -> Self::Stored;

    fn apply(&self, stored: Self::Stored, value: &mut T, at: KeyLocation<'_>) -> Result<(), Error>;
}

/// A codec that always uses the file's value, so a missing key gives an empty, zero or false value.
pub(super) struct Plain;

/// A codec that uses the file's value unless it is empty, zero or false, in which case the current
/// value stays.
pub(super) struct NonEmpty;

/// A codec that uses the file's value if the key is present, even if that value is empty or false.
pub(super) struct IfPresent;

impl<T: Value + Default + Clone + fmt::Debug + PartialEq> Codec<T> for IfPresent {
    type Stored = Optional<T>;

    fn store(&self, value: &T, _include_defaults: bool) -> Optional<T> {
        Optional(Some(value.clone()))
    }

    fn apply(&self, stored: Optional<T>, value: &mut T, _at: KeyLocation<'_>) -> Result<(), Error> {
        if let Some(stored) = stored.0 {
            *value = stored;
        }
        Ok(())
    }
}

/// A codec for a key that may be left without a value.
pub(super) struct IfSet;

impl<T: Value + Default + Clone + fmt::Debug + PartialEq> Codec<Option<T>> for IfSet {
    type Stored = Optional<T>;

    fn store(&self, value: &Option<T>, _include_defaults: bool) -> Optional<T> {
        Optional(value.clone())
    }

    fn apply(
        &self,
        stored: Optional<T>,
        value: &mut Option<T>,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = stored.0;
        Ok(())
    }
}

macro_rules! identity_codecs {
    ($($type:ty),*) => {
        $(
            impl Codec<$type> for Plain {
                type Stored = $type;

                fn store(&self, value: &$type, _include_defaults: bool) -> $type {
                    value.clone()
                }

                fn apply(&self, stored: $type, value: &mut $type, _at: KeyLocation<'_>) -> Result<(), Error> {
                    *value = stored;
                    Ok(())
                }
            }

            impl Codec<$type> for NonEmpty {
                type Stored = $type;

                fn store(&self, value: &$type, _include_defaults: bool) -> $type {
                    value.clone()
                }

                fn apply(&self, stored: $type, value: &mut $type, _at: KeyLocation<'_>) -> Result<(), Error> {
                    if !Value::is_empty(&stored) {
                        *value = stored;
                    }
                    Ok(())
                }
            }
        )*
    };
}

identity_codecs!(
    String,
    i64,
    u64,
    f64,
    bool,
    Vec<String>,
    Authorizations,
    TokenLimits,
    PublicGateways,
    Vec<BlockDirectory>
);

impl Codec<BTreeMap<String, String>> for Plain {
    type Stored = Map<String>;

    fn store(&self, value: &BTreeMap<String, String>, _include_defaults: bool) -> Map<String> {
        Some(value.clone())
    }

    fn apply(
        &self,
        stored: Map<String>,
        value: &mut BTreeMap<String, String>,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = stored.unwrap_or_default();
        Ok(())
    }
}

impl Codec<PathBuf> for NonEmpty {
    type Stored = String;

    fn store(&self, value: &PathBuf, _include_defaults: bool) -> String {
        value.to_string_lossy().into_owned()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut PathBuf,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        if !stored.is_empty() {
            *value = stored.into();
        }
        Ok(())
    }
}

/// A codec for durations, which the file holds as strings.
pub(super) trait DurationCodec {
    fn text(&self, value: Duration) -> String {
        value.to_string()
    }

    fn set(&self, text: &str, value: &mut Duration, at: KeyLocation<'_>) -> Result<(), Error>;
}

impl<S: DurationCodec> Codec<Duration> for S {
    type Stored = String;

    fn store(&self, value: &Duration, _include_defaults: bool) -> String {
        self.text(*value)
    }

    fn apply(
        &self,
        stored: String,
        value: &mut Duration,
        at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        self.set(&stored, value, at)
    }
}

impl DurationCodec for NonEmpty {
    fn set(&self, text: &str, value: &mut Duration, at: KeyLocation<'_>) -> Result<(), Error> {
        set_duration(&at, text, value)
    }
}

/// Like [`NonEmpty`], with the units `d` and `w` of the command line. Go knows no key that has it.
pub(super) struct WithDays;

impl DurationCodec for WithDays {
    fn set(&self, text: &str, value: &mut Duration, at: KeyLocation<'_>) -> Result<(), Error> {
        match cluster_types::parse_span(text) {
            Some(span) => *value = span,
            None => set_duration(&at, text, value)?,
        }
        Ok(())
    }
}

impl DurationCodec for Plain {
    fn set(&self, text: &str, value: &mut Duration, at: KeyLocation<'_>) -> Result<(), Error> {
        *value = Duration::ZERO;
        set_duration(&at, text, value)
    }
}

/// A codec for durations that keeps the current value if the text is empty. Its errors use the
/// given key name, to match the Go implementation.
pub(super) struct NonEmptyNamed(pub(super) &'static str);

impl DurationCodec for NonEmptyNamed {
    fn set(&self, text: &str, value: &mut Duration, _at: KeyLocation<'_>) -> Result<(), Error> {
        set_duration(&self.0, text, value)
    }
}

/// A duration codec that, like the Go implementation, turns invalid text into zero, which
/// validation then rejects.
pub(super) struct OrZero;

impl DurationCodec for OrZero {
    fn set(&self, text: &str, value: &mut Duration, _at: KeyLocation<'_>) -> Result<(), Error> {
        *value = Duration::parse(text).unwrap_or_default();
        Ok(())
    }
}

/// A codec for sizes in bytes, which the file holds with or without a unit.
pub(super) struct Bytes;

impl Codec<u64> for Bytes {
    type Stored = Size;

    fn store(&self, value: &u64, _include_defaults: bool) -> Size {
        Size(*value)
    }

    fn apply(&self, stored: Size, value: &mut u64, _at: KeyLocation<'_>) -> Result<(), Error> {
        *value = stored.0;
        Ok(())
    }
}

/// Like [`Bytes`], but zero or a missing key keeps the current value.
pub(super) struct NonZeroBytes;

impl Codec<u64> for NonZeroBytes {
    type Stored = Size;

    fn store(&self, value: &u64, _include_defaults: bool) -> Size {
        Size(*value)
    }

    fn apply(&self, stored: Size, value: &mut u64, _at: KeyLocation<'_>) -> Result<(), Error> {
        if stored.0 != 0 {
            *value = stored.0;
        }
        Ok(())
    }
}

/// A codec for an integer key: if the file has zero, the wrapped number is used instead.
pub(super) struct ZeroIs(pub(super) i64);

impl Codec<i64> for ZeroIs {
    type Stored = i64;

    fn store(&self, value: &i64, _include_defaults: bool) -> i64 {
        *value
    }

    fn apply(&self, stored: i64, value: &mut i64, _at: KeyLocation<'_>) -> Result<(), Error> {
        *value = if stored == 0 { self.0 } else { stored };
        Ok(())
    }
}

/// A codec for one multiaddress or a list of them. A missing key gives an empty list. The wrapped
/// string is the prefix of error messages.
pub(super) struct Addrs(pub(super) &'static str);

/// A codec for multiaddresses like [`Addrs`], except that a missing or empty key keeps the current
/// value.
pub(super) struct NonEmptyAddrs(pub(super) &'static str);

/// A codec for multiaddresses like [`Addrs`], except that even a single address is written as a
/// list.
pub(super) struct AddrList(pub(super) &'static str);

impl Codec<Vec<Multiaddr>> for Addrs {
    type Stored = StringOrList;

    fn store(&self, value: &Vec<Multiaddr>, _include_defaults: bool) -> StringOrList {
        StringOrList(addr_texts(value))
    }

    fn apply(
        &self,
        stored: StringOrList,
        value: &mut Vec<Multiaddr>,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = parse_addrs(self.0, &stored.0)?;
        Ok(())
    }
}

impl Codec<Vec<Multiaddr>> for NonEmptyAddrs {
    type Stored = StringOrList;

    fn store(&self, value: &Vec<Multiaddr>, _include_defaults: bool) -> StringOrList {
        StringOrList(addr_texts(value))
    }

    fn apply(
        &self,
        stored: StringOrList,
        value: &mut Vec<Multiaddr>,
        at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        if stored.0.is_empty() {
            Ok(())
        } else {
            Addrs(self.0).apply(stored, value, at)
        }
    }
}

impl Codec<Vec<Multiaddr>> for AddrList {
    type Stored = Vec<String>;

    fn store(&self, value: &Vec<Multiaddr>, _include_defaults: bool) -> Vec<String> {
        addr_texts(value)
    }

    fn apply(
        &self,
        stored: Vec<String>,
        value: &mut Vec<Multiaddr>,
        at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        Addrs(self.0).apply(StringOrList(stored), value, at)
    }
}

impl Codec<Multiaddr> for Addrs {
    type Stored = String;

    fn store(&self, value: &Multiaddr, _include_defaults: bool) -> String {
        value.to_string()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut Multiaddr,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = parse_addr(self.0, &stored)?;
        Ok(())
    }
}

impl Codec<Multiaddr> for NonEmptyAddrs {
    type Stored = String;

    fn store(&self, value: &Multiaddr, _include_defaults: bool) -> String {
        value.to_string()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut Multiaddr,
        at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        if stored.is_empty() {
            Ok(())
        } else {
            Addrs(self.0).apply(stored, value, at)
        }
    }
}

/// A codec for a nested object of options, which it reads and writes without converting the values.
pub(super) struct Options;

impl<T: Table + Default + Clone + fmt::Debug + PartialEq> Codec<T> for Options {
    type Stored = Nested<T>;

    fn store(&self, value: &T, _include_defaults: bool) -> Nested<T> {
        Nested(value.clone())
    }

    fn apply(&self, stored: Nested<T>, value: &mut T, _at: KeyLocation<'_>) -> Result<(), Error> {
        *value = stored.0;
        Ok(())
    }
}

/// A codec for a nested section, which keeps its current values if the file omits the whole object.
pub(super) struct Subsection;

impl<T: TableMapping> Codec<T> for Subsection {
    type Stored = Option<Nested<T::Table>>;

    fn store(&self, value: &T, include_defaults: bool) -> Self::Stored {
        Some(Nested(value.to_table(include_defaults)))
    }

    fn apply(&self, stored: Self::Stored, value: &mut T, at: KeyLocation<'_>) -> Result<(), Error> {
        match stored {
            Some(Nested(table)) => value.apply(table, &at.to_string(), at.config_dir),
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

        $crate::section::table! {
            $table = $go_type {
                $(
                    $($old: String = $old_go $($old_flag)*,)*
                    $key: <$form as $crate::declare::Codec<$type>>::Stored = $go $($flag)*,
                )*
            }
        }

        impl $crate::declare::TableMapping for $name {
            type Table = $table;

            #[allow(clippy::needless_update, reason = "some sections have keys without effect")]
            fn to_table(&self, include_defaults: bool) -> $table {
                use $crate::declare::Codec;
                use $crate::section::Key;
                $table {
                    $($key: {
                        const KEY: Key = Key::new("", "")$(.$flag())*;
                        let default = || -> $type { $default };
                        if KEY.unless_default && !include_defaults && self.$key == default() {
                            Default::default()
                        } else {
                            Codec::<$type>::store(&$form$(($argument))?, &self.$key, include_defaults)
                        }
                    },)*
                    ..$table::default()
                }
            }

            fn apply(&mut self, table: $table, path: &str, config_dir: &std::path::Path) -> Result<(), $crate::Error> {
                use $crate::declare::{KeyLocation, Codec};
                $(
                    let at = KeyLocation { path, key: stringify!($key), config_dir };
                    Codec::<$type>::apply(&$form$(($argument))?, table.$key, &mut self.$key, at)?;
                )*
                Ok(())
            }
        }
    };
}
pub(super) use section;
