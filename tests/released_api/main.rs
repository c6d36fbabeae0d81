//! Names every public Rust path of the releases 5df4f1c and c789ec4, so that removing one fails to
//! compile.
//!
//! The lists were taken from the rustdoc output of those commits. They check names, not signatures.
//! Never remove an entry: keep the old name in the package's `released.rs` instead.
//!
//! Five error variants of 5df4f1c are missing: `daemon::Error::Unserved`, and `CidVersion`,
//! `UnknownHash`, `UnregisteredHash` and `HamtTooDeep` of `adder::Error`. c789ec4 removed them, and
//! adding them again would break exhaustive matches that were written against c789ec4.
#![allow(
    deprecated,
    unused_imports,
    dead_code,
    reason = "the paths are named, not used"
)]

/// Names the items of a module.
macro_rules! items {
    ($module:path => $($name:ident),+) => { const _: () = { use $module::{$($name as _),+}; }; };
}

/// Names the variants of an enum.
macro_rules! variants {
    ($enum:path => $($name:ident),+) => { items!($enum => $($name),+); };
}

/// Names the fields of a struct.
macro_rules! fields {
    ($type:ty => $($name:tt),+) => { const _: fn(&$type) = |value| { $(let _ = &value.$name;)+ }; };
}

/// Names the methods and associated constants of a type.
macro_rules! methods {
    ($type:ty => $($name:ident),+) => { const _: fn() = || { $(let _ = <$type>::$name;)+ }; };
}

/// Names the methods of a trait.
macro_rules! trait_methods {
    ($trait:path => $($name:ident),+) => { const _: () = { fn name<T: $trait>() { $(let _ = <T as $trait>::$name;)+ } }; };
}

mod compat;
mod generic;
mod repl;
mod root;
mod wrappers;
