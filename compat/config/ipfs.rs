//! The `ipfs_connector.ipfshttp` section.

use std::fmt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_types::Multiaddr;
use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{Addrs, Codec, KeyLocation, NonEmpty, Plain, section};
use super::section::{self, Component, Env, default_addr, require, require_valid};

section! {
    /// Configuration of the client for the IPFS daemon's RPC API.
    IpfsHttp, IpfsHttpTable = "ipfshttp.jsonConfig" {
        /// Address of the IPFS daemon's RPC API. Default `/ip4/127.0.0.1/tcp/5001`. Required if the
        /// section is present.
        pub node_multiaddress: Multiaddr = default_addr("/ip4/127.0.0.1/tcp/5001")
            => "NodeMultiaddress" Addrs("error parsing ipfs_node_multiaddress");
        /// Delay before the peer connects its IPFS daemon to those of the other peers. Default
        /// 30 s.
        pub connect_swarms_delay: Duration = Duration::from_secs(30) => "ConnectSwarmsDelay" NonEmpty;
        /// Timeout for requests to the IPFS daemon that have no timeout of their own. Default
        /// 5 min.
        pub ipfs_request_timeout: Duration = Duration::from_mins(5) => "IPFSRequestTimeout" NonEmpty;
        /// How long a pin may make no progress before it fails. Default 2 min.
        pub pin_timeout: Duration = Duration::from_mins(2) => "PinTimeout" NonEmpty;
        /// Timeout for an unpin request. Default 3 h.
        pub unpin_timeout: Duration = Duration::from_hours(3) => "UnpinTimeout" NonEmpty;
        /// Timeout for the IPFS daemon's garbage collection. Default 24 h.
        pub repogc_timeout: Duration = Duration::from_hours(24) => "RepoGCTimeout" NonEmpty;
        /// Number of pins and added blocks after which the peer publishes its metrics ahead of
        /// schedule. Default 0, which disables this.
        pub informer_trigger_interval: i64 = 0 => "InformerTriggerInterval" Plain;
        /// Whether the client refuses to unpin content on the IPFS daemon. Default false.
        pub unpin_disable: bool = false => "UnpinDisable" Plain omit_empty;
        /// Secret for an IPFS daemon that uses `API.Authorizations`, in the format of its
        /// `AuthSecret`. Default none.
        pub api_auth: ApiAuth = ApiAuth::default() => "APIAuth" Secret omit_empty hidden;
        /// File that holds the `api_auth` secret, to keep it out of `service.json`. Read when the
        /// client starts. Default none.
        pub api_auth_file: PathBuf = PathBuf::new() => "APIAuthFile" RelativePath omit_empty;
    }
}

/// A secret in the format of Kubo's `API.Authorizations`: `bearer:TOKEN`, `basic:USER:PASSWORD`,
/// `basic:BASE64` or a bare token. `Debug` output hides it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ApiAuth(pub(super) String);

impl ApiAuth {
    /// Wraps a secret as written in the configuration. An empty string means no secret.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the `Authorization` header value that Kubo's own client would send, or `None` if the
    /// secret is empty. (Go: Kubo `config/api.go`)
    pub fn header(&self) -> Option<String> {
        let text = self.0.trim();
        if text.is_empty() {
            return None;
        }

        let value = match text.split_once(':') {
            None => format!("Bearer {text}"),
            Some(("bearer", token)) => format!("Bearer {token}"),
            Some(("basic", user)) if user.contains(':') => {
                format!("Basic {}", STANDARD.encode(user))
            }
            Some(("basic", encoded)) => format!("Basic {encoded}"),
            Some(_) => text.to_owned(),
        };
        Some(value)
    }
}

impl fmt::Debug for ApiAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "hidden" })
    }
}

/// The codec of `api_auth`, which keeps the secret exactly as written.
pub(super) struct Secret;

impl Codec<ApiAuth> for Secret {
    type Stored = String;

    fn store(&self, value: &ApiAuth, _include_defaults: bool) -> String {
        value.0.clone()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut ApiAuth,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = ApiAuth(stored);
        Ok(())
    }
}

/// A codec for a file path that resolves it against the configuration directory.
pub(super) struct RelativePath;

impl Codec<PathBuf> for RelativePath {
    type Stored = String;

    fn store(&self, value: &PathBuf, _include_defaults: bool) -> String {
        value.to_string_lossy().into_owned()
    }

    fn apply(&self, stored: String, value: &mut PathBuf, at: KeyLocation<'_>) -> Result<(), Error> {
        *value = if stored.is_empty() {
            PathBuf::new()
        } else {
            at.config_dir.join(stored)
        };
        Ok(())
    }
}

impl IpfsHttp {
    /// Returns the defaults with the environment variables in `env` applied, for use without a
    /// configuration file.
    pub fn from_env(env: &Env) -> Result<Self, Error> {
        let mut connector = Self::default();
        section::apply_env(&mut connector, env, Path::new(""))?;
        Ok(connector)
    }
}

impl Component for IpfsHttp {
    fn key(&self) -> &'static str {
        "ipfshttp"
    }

    /// Validates the keys in the reverse of Go's order and stops at the first error. This gives the
    /// same message as the Go implementation, which reports the last of several errors.
    fn validate(&self) -> Result<(), Error> {
        if self.informer_trigger_interval < 0 {
            return Err(Error::NegativeTriggerInterval);
        }

        for (key, span) in [
            ("ipfshttp.repogc_timeout", self.repogc_timeout),
            ("ipfshttp.unpin_timeout", self.unpin_timeout),
            ("ipfshttp.pin_timeout", self.pin_timeout),
            ("ipfshttp.ipfs_request_timeout", self.ipfs_request_timeout),
        ] {
            require(span >= Duration::ZERO, key, "invalid")?;
        }

        let delay = self.connect_swarms_delay;
        require_valid(delay >= Duration::ZERO, "ipfshttp.connect_swarms_delay")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_auth_header_matches_kubo_and_is_hidden_in_debug() {
        for (text, expected) in [
            ("", None),
            ("token\n", Some("Bearer token")),
            ("bearer:to:ken", Some("Bearer to:ken")),
            ("basic:user:pass", Some("Basic dXNlcjpwYXNz")),
            ("basic:dXNlcjpwYXNz", Some("Basic dXNlcjpwYXNz")),
        ] {
            assert_eq!(ApiAuth::new(text).header().as_deref(), expected, "{text}");
        }
        let config = IpfsHttp {
            api_auth: ApiAuth::new("bearer:token"),
            ..IpfsHttp::default()
        };
        assert!(!format!("{config:?}").contains("token"));
    }
}
