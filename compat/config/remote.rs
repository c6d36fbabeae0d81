//! The `api.remote` section: addresses at which the REST API always needs credentials.

use cluster_types::Multiaddr;

use super::declare::{AddrList, section};
use super::section::Component;

section! {
    /// Access to the REST API from other machines.
    #[non_exhaustive]
    RemoteApi, RemoteApiTable = "remote.jsonConfig" {
        /// Further addresses of the REST API. They refuse anonymous callers, even if the addresses
        /// of `api.restapi` do not. Default empty.
        pub listen_multiaddress: Vec<Multiaddr> = Vec::new()
            => "ListenMultiaddress" AddrList("error parsing remote.listen_multiaddress") unless_default;
    }
}

impl Component for RemoteApi {
    fn key(&self) -> &'static str {
        "remote"
    }

    fn validate(&self) -> Result<(), String> {
        Ok(())
    }
}
