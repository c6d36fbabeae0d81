//! The `api.remote` section: addresses at which the REST API always needs credentials.

use std::path::{Path, PathBuf};

use cluster_types::Multiaddr;

use super::Error;
use super::declare::{AddrList, Plain, section};
use super::section::Component;

section! {
    /// Access to the REST API from other machines.
    #[non_exhaustive]
    RemoteApi, RemoteApiTable = "remote.jsonConfig" {
        /// Further addresses of the REST API. They refuse anonymous callers, even if the addresses
        /// of `api.restapi` do not. Default empty.
        pub listen_multiaddress: Vec<Multiaddr> = Vec::new()
            => "ListenMultiaddress" AddrList("error parsing remote.listen_multiaddress") unless_default;
        /// The certificate of these addresses, relative to the configuration directory. Default
        /// empty, which means that of `api.restapi`.
        pub ssl_cert_file: String = String::new() => "SSLCertFile" Plain omit_empty;
        /// The private key of that certificate.
        pub ssl_key_file: String = String::new() => "SSLKeyFile" Plain omit_empty;
    }
}

impl RemoteApi {
    /// Returns the paths of the certificate and the private key, if this section has its own.
    pub fn tls_paths(&self, config_dir: &Path) -> Option<(PathBuf, PathBuf)> {
        super::api::tls_paths(config_dir, &self.ssl_cert_file, &self.ssl_key_file)
    }
}

impl Component for RemoteApi {
    fn key(&self) -> &'static str {
        "remote"
    }

    fn validate(&self) -> Result<(), Error> {
        super::api::check_tls_pair("remote", &self.ssl_cert_file, &self.ssl_key_file)
    }
}
