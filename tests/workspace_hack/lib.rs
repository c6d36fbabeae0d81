//! An empty crate that depends on every third-party crate of the workspace.
//!
//! Cargo chooses the features of a dependency from the packages that one command builds. Every
//! package has this crate as a development dependency, so `cargo test -p NAME` chooses the same
//! features as `cargo test --workspace` and rebuilds no dependency. Release builds do not include
//! it.
