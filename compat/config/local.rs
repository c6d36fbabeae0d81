//! The `api.local` section: which users of this machine need no credentials.

use super::Error;
use super::declare::{Plain, section};
use super::section::{Component, require};

section! {
    /// Access to the APIs from this machine.
    #[non_exhaustive]
    LocalApi, LocalApiTable = "local.jsonConfig" {
        /// Whether the loopback addresses of the APIs serve requests without credentials only from
        /// the peer's user, the members of its group and root. Default false.
        pub group_only: bool = false => "GroupOnly" Plain;
    }
}

impl Component for LocalApi {
    fn key(&self) -> &'static str {
        "local"
    }

    fn validate(&self) -> Result<(), Error> {
        require(
            !self.group_only || cfg!(target_os = "linux"),
            "local.group_only",
            "works only on Linux; set it to false, and require a token instead",
        )
    }
}
