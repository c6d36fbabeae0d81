//! Fails to compile if the public Rust API is no longer that of the last release.
//!
//! `signatures.rs` is generated from the release. It uses every public item of `cluster_compat`,
//! `cluster_repl` and `ipfs_cluster` with its signature, in functions that are never called. If it
//! does not compile, restore the item in its package's `released.rs`. Each release passed the
//! check of the one before it, so the file also has the paths of all earlier releases.
//!
//! The exceptions are five error variants of 5df4f1c: `daemon::Error::Unserved`, and `CidVersion`,
//! `UnknownHash`, `UnregisteredHash` and `HamtTooDeep` of `adder::Error`. c789ec4 removed them, and
//! adding them again would break exhaustive matches that were written against c789ec4.
#![allow(deprecated, reason = "deprecated items are released too")]

use std::marker::PhantomData;

/// Checks that two types are the same.
macro_rules! same {
    ($left:ty, $right:ty) => {
        let _: std::marker::PhantomData<$left> = std::marker::PhantomData::<$right>;
    };
}

/// Checks the type of a constant or a static. A raw pointer rules out deref coercion.
macro_rules! constant {
    ($constant:path: $type:ty) => {
        let found = &$constant;
        let _: *const $type = found;
    };
}

/// Checks the types of some fields of a struct or a variant.
macro_rules! some_fields {
    ($type:ty, $path:path { $($name:tt: $field:ty),* }) => {
        $(if let $path { $name: found, .. } = &any::<$type>() {
            let _: *const $field = found;
        })*
    };
}

/// Checks the types of the fields of a struct or a variant, and that it has no others.
macro_rules! all_fields {
    ($type:ty, $path:path { $($name:tt: $field:ty),* }) => {
        if let $path { $($name: _),* } = any::<$type>() {}
        some_fields!($type, $path { $($name: $field),* });
    };
}

/// Checks that a pattern covers all variants of an enum.
macro_rules! variants {
    ($type:ty: $pattern:pat) => {
        let ($pattern) = any::<$type>();
    };
}

/// Checks that a type implements traits. Generic parameters and their conditions come first, as in
/// `implements!([T] where [T: Send] Vec<T>: Send)`.
macro_rules! implements {
    ([$($generics:tt)*] where [$($conditions:tt)*] $type:ty: $($traits:tt)+) => {{
        fn check<'value, $($generics)*>(value: &'value $type) -> &'value (impl ?Sized + $($traits)+)
        where
            $($conditions)*
        {
            value
        }
    }};
    ([$($generics:tt)*] $type:ty: $($traits:tt)+) => {
        implements!([$($generics)*] where [] $type: $($traits)+)
    };
    ($type:ty: $($traits:tt)+) => {
        implements!([] where [] $type: $($traits)+)
    };
}

mod generic;
#[rustfmt::skip]
#[allow(warnings, clippy::all, reason = "generated code, which is compiled but never run")]
mod signatures;
mod wrappers;

/// Implements each trait with only its required methods. Since `T` is unknown, it has no supertrait
/// that the implementation does not ask for.
#[allow(dead_code, reason = "it is never constructed")]
struct Minimal<T>(PhantomData<T>);

/// Implements each trait with all its methods.
#[allow(dead_code, reason = "it is never constructed")]
struct Complete<T>(PhantomData<T>);

/// Stands for a value of any type.
const fn any<T>() -> T {
    panic!("the checks are compiled but never run")
}

/// Checks that a future is `Send`.
const fn require_send<T: Send>(future: T) -> T {
    future
}
