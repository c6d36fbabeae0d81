//! The version and commit of ipfs-cluster-rs.
//!
//! The programs set the commit at run time. If it were compiled into this crate, on which all
//! others depend, every commit would recompile the whole workspace.

use std::sync::OnceLock;

const RELEASE: &str = concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION"));

static BUILD: OnceLock<String> = OnceLock::new();

/// Returns `ipfs-cluster-rs/VERSION (COMMIT)`, or `ipfs-cluster-rs/VERSION` if the commit is
/// unknown.
pub fn build() -> &'static str {
    BUILD.get().map_or(RELEASE, String::as_str)
}

/// Sets the commit that [`build`] reports. An empty string means that it is unknown. Once set, it
/// does not change.
pub fn set_build_commit(commit: &str) {
    if !commit.is_empty() {
        BUILD.get_or_init(|| format!("{RELEASE} ({commit})"));
    }
}
