//! The `api.ipfsproxy` section.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster_types::Multiaddr;
use cluster_types::go::time::Duration;

use super::Error;
use super::authorizations::Authorizations;
use super::declare::{NonEmpty, NonEmptyAddrs, NonEmptyNamed, Plain, ZeroIs, section};
use super::hosts::check_allowed_hosts;
use super::section::{Component, default_addr, require};

const MIN_MAX_HEADER_BYTES: i64 = 4096;

section! {
    /// Configuration of the IPFS proxy.
    Proxy, ProxyTable = "ipfsproxy.jsonConfig" {
        /// TCP or Unix socket addresses to listen on. Never empty.
        pub listen_multiaddress: Vec<Multiaddr> = vec![default_addr("/ip4/127.0.0.1/tcp/9095")]
            => "ListenMultiaddress" NonEmptyAddrs("error parsing proxy listen_multiaddress");
        /// Address of the IPFS daemon's RPC API. Default `/ip4/127.0.0.1/tcp/5001`.
        pub node_multiaddress: Multiaddr = default_addr("/ip4/127.0.0.1/tcp/5001")
            => "NodeMultiaddress" NonEmptyAddrs("error parsing ipfs node_multiaddress");
        /// Whether the proxy connects to the IPFS daemon over HTTPS. Default false.
        pub node_https: bool = false => "NodeHTTPS" NonEmpty omit_empty;
        /// Access log file, relative to the configuration directory. If empty, requests are logged
        /// to the process's log.
        pub log_file: String = String::new() => "LogFile" NonEmpty;
        /// Timeout for reading a whole request. Default 0, which means no timeout.
        pub read_timeout: Duration = Duration::ZERO => "ReadTimeout" NonEmpty;
        /// Timeout for reading request headers. Default 5 s. Zero selects `read_timeout`.
        pub read_header_timeout: Duration = Duration::from_secs(5) => "ReadHeaderTimeout" NonEmpty;
        /// Timeout for writing a response. Default 0, which means no timeout.
        pub write_timeout: Duration = Duration::ZERO => "WriteTimeout" NonEmpty;
        /// Timeout for an idle keep-alive connection. Default 1 min. Zero selects `read_timeout`.
        pub idle_timeout: Duration = Duration::from_mins(1) => "IdleTimeout" NonEmpty;
        /// Maximum size of request headers in bytes. The default and minimum is 4096.
        pub max_header_bytes: i64 = MIN_MAX_HEADER_BYTES => "MaxHeaderBytes" ZeroIs(MIN_MAX_HEADER_BYTES);
        /// Additional response headers to copy from the IPFS daemon into responses to intercepted
        /// requests.
        pub extract_headers_extra: Vec<String> = Vec::new() => "ExtractHeadersExtra" NonEmpty omit_empty;
        /// Path on the IPFS daemon that is requested to learn its response headers. Default
        /// `/api/v0/version`.
        pub extract_headers_path: String = "/api/v0/version".to_owned()
            => "ExtractHeadersPath" NonEmpty unless_default;
        /// How long the IPFS daemon's response headers are cached. Default 5 min. Zero disables the
        /// cache.
        pub extract_headers_ttl: Duration = Duration::from_mins(5)
            => "ExtractHeadersTTL" NonEmptyNamed("ipfsproxy.extract_header_ttl") unless_default;
        /// PEM certificate chain for HTTPS, relative to the configuration directory. Must be set
        /// together with `ssl_key_file`.
        pub ssl_cert_file: String = String::new() => "SSLCertFile" Plain omit_empty;
        /// PEM private key for HTTPS, relative to the configuration directory.
        pub ssl_key_file: String = String::new() => "SSLKeyFile" Plain omit_empty;
        /// Users and passwords that may call every command. Default none.
        pub basic_auth_credentials: BTreeMap<String, String> = BTreeMap::new()
            => "BasicAuthCredentials" Plain omit_empty hidden;
        /// Secrets and the paths that each may call, as in Kubo's `API.Authorizations`. Default
        /// none.
        pub authorizations: Authorizations = Authorizations::default() => "Authorizations" Plain omit_empty hidden;
        /// Whether anonymous callers are refused even without other credentials. Default false.
        pub require_token: bool = false => "RequireToken" Plain omit_empty;
        /// Origins of the web pages that may call the proxy. Default empty, which leaves the
        /// decision to the IPFS daemon.
        pub cors_allowed_origins: Vec<String> = Vec::new() => "CORSAllowedOrigins" Plain omit_empty;
        /// Host names that requests may use, besides IP addresses and `localhost`. Default empty,
        /// which allows every name, except for browsers on a proxy without credentials.
        pub allowed_hosts: Vec<String> = Vec::new() => "AllowedHosts" Plain omit_empty;
        /// `kubo` makes the proxy answer like one Kubo daemon. Default empty, which answers like
        /// the Go implementation.
        pub mode: String = String::new() => "Mode" Plain omit_empty;
    }
}

impl Proxy {
    /// Returns whether the daemon's address is still the default, although the IPFS connector uses
    /// `connector`.
    pub fn lacks_address_of(&self, connector: &Multiaddr) -> bool {
        let default = Self::default().node_multiaddress;
        self.node_multiaddress == default && *connector != default
    }

    /// Returns whether `mode` is `kubo`.
    pub fn is_kubo_mode(&self) -> bool {
        self.mode == "kubo"
    }

    /// Returns the paths of the certificate and the private key, if HTTPS is configured.
    pub fn tls_paths(&self, config_dir: &Path) -> Option<(PathBuf, PathBuf)> {
        super::api::tls_paths(config_dir, &self.ssl_cert_file, &self.ssl_key_file)
    }

    /// Returns the path of the access log, if one is configured. `config_dir` is the configuration
    /// directory.
    pub fn log_path(&self, config_dir: &Path) -> Option<PathBuf> {
        (!self.log_file.is_empty()).then(|| config_dir.join(&self.log_file))
    }
}

impl Component for Proxy {
    fn key(&self) -> &'static str {
        "ipfsproxy"
    }

    /// Validates the keys in the reverse of Go's order and stops at the first error. This gives the
    /// same message as the Go implementation, which reports the last of several errors.
    fn validate(&self) -> Result<(), Error> {
        check_allowed_hosts(self.key(), &self.allowed_hosts)?;
        self.authorizations.check()?;

        let mode = &self.mode;
        let rule = format!("is {mode:?}, but it must be \"kubo\" or be left out");
        require(
            mode.is_empty() || self.is_kubo_mode(),
            "ipfsproxy.mode",
            &rule,
        )?;

        super::api::check_tls_pair("ipfsproxy", &self.ssl_cert_file, &self.ssl_key_file)?;

        let enough = self.max_header_bytes >= MIN_MAX_HEADER_BYTES;
        let rule = format!("must be greater or equal to {MIN_MAX_HEADER_BYTES}");
        require(enough, "ipfsproxy.max_header_size", &rule)?;

        let check = |name: &str, span: Duration, rule| {
            require(span >= Duration::ZERO, &format!("ipfsproxy.{name}"), rule)
        };
        check(
            "extract_headers_ttl",
            self.extract_headers_ttl,
            "is invalid",
        )?;
        check("idle_timeout", self.idle_timeout, "invalid")?;
        check("write_timeout", self.write_timeout, "is invalid")?;
        check(
            "read_header_timeout",
            self.read_header_timeout,
            "is invalid",
        )?;
        check("read_timeout", self.read_timeout, "is invalid")
    }
}
