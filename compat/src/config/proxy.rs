//! The `api.ipfsproxy` section.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::authorizations::Authorizations;
use super::declare::{Kept, KeptAddrs, KeptAs, Plain, ZeroIs, section};
use super::section::{Component, default_addr, require};
use crate::access::check_allowed_hosts;
use crate::go::time::Duration;
use crate::types::Multiaddr;

const MIN_MAX_HEADER_BYTES: i64 = 4096;

section! {
    /// The IPFS proxy.
    Proxy, ProxyTable = "ipfsproxy.jsonConfig" {
        /// Where it listens (TCP or Unix); never empty.
        pub listen_multiaddress: Vec<Multiaddr> = vec![default_addr("/ip4/127.0.0.1/tcp/9095")]
            => "ListenMultiaddress" KeptAddrs("error parsing proxy listen_multiaddress");
        /// The daemon's RPC.
        pub node_multiaddress: Multiaddr = default_addr("/ip4/127.0.0.1/tcp/5001")
            => "NodeMultiaddress" KeptAddrs("error parsing ipfs node_multiaddress");
        /// Speak HTTPS to the daemon. Default false.
        pub node_https: bool = false => "NodeHTTPS" Kept omit_empty;
        /// Access log. Empty: the log facility. Relative to the configuration folder.
        pub log_file: String = String::new() => "LogFile" Kept;
        /// Zero: none. Default 0.
        pub read_timeout: Duration = Duration::ZERO => "ReadTimeout" Kept;
        /// Zero: none. Default 5 s.
        pub read_header_timeout: Duration = Duration::from_secs(5) => "ReadHeaderTimeout" Kept;
        /// Zero: none. Default 0.
        pub write_timeout: Duration = Duration::ZERO => "WriteTimeout" Kept;
        /// Zero: none. Default 1 min.
        pub idle_timeout: Duration = Duration::from_mins(1) => "IdleTimeout" Kept;
        /// At least 4096, the default.
        pub max_header_bytes: i64 = MIN_MAX_HEADER_BYTES => "MaxHeaderBytes" ZeroIs(MIN_MAX_HEADER_BYTES);
        /// More headers of the daemon to repeat on intercepted paths.
        pub extract_headers_extra: Vec<String> = Vec::new() => "ExtractHeadersExtra" Kept omit_empty;
        /// The daemon's path that is queried for headers. Default `/api/v0/version`.
        pub extract_headers_path: String = "/api/v0/version".to_owned()
            => "ExtractHeadersPath" Kept unless_default;
        /// How long extracted headers are remembered. Default 5 min; zero: requested each time.
        pub extract_headers_ttl: Duration = Duration::from_mins(5)
            => "ExtractHeadersTTL" KeptAs("ipfsproxy.extract_header_ttl") unless_default;
        /// Certificate chain for HTTPS; both files or none. Relative to the configuration directory.
        pub ssl_cert_file: String = String::new() => "SSLCertFile" Plain omit_empty;
        /// Private key for HTTPS.
        pub ssl_key_file: String = String::new() => "SSLKeyFile" Plain omit_empty;
        /// Users and passwords that may call every command. Default none.
        pub basic_auth_credentials: BTreeMap<String, String> = BTreeMap::new()
            => "BasicAuthCredentials" Plain omit_empty hidden;
        /// Secrets and the paths that each may call, as in Kubo's `API.Authorizations`. Default none.
        pub authorizations: Authorizations = Authorizations::default() => "Authorizations" Plain omit_empty hidden;
        /// Whether anonymous callers are refused even without other credentials. Default false.
        pub require_token: bool = false => "RequireToken" Plain omit_empty;
        /// Origins of the web pages that may call. Default none, which leaves the decision to the daemon.
        pub cors_allowed_origins: Vec<String> = Vec::new() => "CORSAllowedOrigins" Plain omit_empty;
        /// Host names that requests may use, beside IP addresses and `localhost`. Default none, which allows every name.
        pub allowed_hosts: Vec<String> = Vec::new() => "AllowedHosts" Plain omit_empty;
    }
}

impl Proxy {
    /// Certificate and key files, if HTTPS is configured.
    pub fn tls_paths(&self, folder: &Path) -> Option<(PathBuf, PathBuf)> {
        super::api::tls_paths(folder, &self.ssl_cert_file, &self.ssl_key_file)
    }

    /// The file of the access log, if there is one.
    pub fn log_path(&self, folder: &Path) -> Option<PathBuf> {
        (!self.log_file.is_empty()).then(|| folder.join(&self.log_file))
    }
}

impl Component for Proxy {
    fn key(&self) -> &'static str {
        "ipfsproxy"
    }

    /// With several errors the last one is reported, as in the reference.
    fn validate(&self) -> Result<(), String> {
        check_allowed_hosts(self.key(), &self.allowed_hosts)?;
        self.authorizations.check()?;
        let has_both = self.ssl_cert_file.is_empty() == self.ssl_key_file.is_empty();
        require(has_both, "ipfsproxy.ssl_cert_file and ipfsproxy.ssl_key_file must be set together")?;
        let enough = self.max_header_bytes >= MIN_MAX_HEADER_BYTES;
        let limit = format!("ipfsproxy.max_header_size must be greater or equal to {MIN_MAX_HEADER_BYTES}");
        require(enough, &limit)?;
        require(self.extract_headers_ttl >= Duration::ZERO, "ipfsproxy.extract_headers_ttl is invalid")?;
        require(self.idle_timeout >= Duration::ZERO, "ipfsproxy.idle_timeout invalid")?;
        require(self.write_timeout >= Duration::ZERO, "ipfsproxy.write_timeout is invalid")?;
        require(self.read_header_timeout >= Duration::ZERO, "ipfsproxy.read_header_timeout is invalid")?;
        require(self.read_timeout >= Duration::ZERO, "ipfsproxy.read_timeout is invalid")
    }
}
