//! The `ipfs_connector.ipfshttp` section.

use std::fmt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::Error;
use super::declare::{Addrs, At, Form, Kept, Plain, section};
use super::section::{self, Component, Env, default_addr, require};
use crate::go::time::Duration;
use crate::types::Multiaddr;

section! {
    /// The client of the daemon's RPC.
    IpfsHttp, IpfsHttpTable = "ipfshttp.jsonConfig" {
        /// The daemon's RPC. Default `/ip4/127.0.0.1/tcp/5001`, required in the file.
        pub node_multiaddress: Multiaddr = default_addr("/ip4/127.0.0.1/tcp/5001")
            => "NodeMultiaddress" Addrs("error parsing ipfs_node_multiaddress");
        /// Pause before daemons are connected with each other. Default 30 s.
        pub connect_swarms_delay: Duration = Duration::from_secs(30) => "ConnectSwarmsDelay" Kept;
        /// Longest request. Default 5 min.
        pub ipfs_request_timeout: Duration = Duration::from_mins(5) => "IPFSRequestTimeout" Kept;
        /// Longest pause in the progress of a pin. Default 2 min.
        pub pin_timeout: Duration = Duration::from_mins(2) => "PinTimeout" Kept;
        /// Longest unpin. Default 3 h.
        pub unpin_timeout: Duration = Duration::from_hours(3) => "UnpinTimeout" Kept;
        /// Longest garbage collection. Default 24 h.
        pub repogc_timeout: Duration = Duration::from_hours(24) => "RepoGCTimeout" Kept;
        /// Send the metrics after this many pins and blocks; 0: not. Default 0.
        pub informer_trigger_interval: i64 = 0 => "InformerTriggerInterval" Plain;
        /// Refuse to unpin. Default false.
        pub unpin_disable: bool = false => "UnpinDisable" Plain omit_empty;
        /// The secret for a daemon with `API.Authorizations`, written as there. Default none.
        pub api_auth: ApiAuth = ApiAuth::default() => "APIAuth" Secret omit_empty hidden;
        /// A file with the same, so that this one can be shown; read when the client starts. Default none.
        pub api_auth_file: PathBuf = PathBuf::new() => "APIAuthFile" BelowFolder omit_empty;
    }
}

/// The secret of one of the daemon's `API.Authorizations`: `bearer:TOKEN`, `basic:USER:PASSWORD`, `basic:BASE64`, or a
/// token alone. It is never printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ApiAuth(pub(super) String);

impl ApiAuth {
    /// A secret as it stands in a file or a variable; empty is none.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The `Authorization` of requests, as Kubo's own client sends it. (Go: Kubo `config/api.go`)
    pub fn header(&self) -> Option<String> {
        let text = self.0.trim();
        let value = match text.split_once(':') {
            _ if text.is_empty() => return None,
            None => format!("Bearer {text}"),
            Some(("bearer", token)) => format!("Bearer {token}"),
            Some(("basic", user)) if user.contains(':') => format!("Basic {}", STANDARD.encode(user)),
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

/// A secret as it was written.
pub(super) struct Secret;

impl Form<ApiAuth> for Secret {
    type Stored = String;

    fn store(&self, value: &ApiAuth, _is_whole: bool) -> String {
        value.0.clone()
    }

    fn take(&self, stored: String, value: &mut ApiAuth, _at: At<'_>) -> Result<(), String> {
        *value = ApiAuth(stored);
        Ok(())
    }
}

/// A file, relative to the configuration folder.
pub(super) struct BelowFolder;

impl Form<PathBuf> for BelowFolder {
    type Stored = String;

    fn store(&self, value: &PathBuf, _is_whole: bool) -> String {
        value.to_string_lossy().into_owned()
    }

    fn take(&self, stored: String, value: &mut PathBuf, at: At<'_>) -> Result<(), String> {
        *value = if stored.is_empty() { PathBuf::new() } else { at.folder.join(stored) };
        Ok(())
    }
}

impl IpfsHttp {
    /// The defaults with the variables over them: for who has no file.
    pub fn from_env(env: &Env) -> Result<Self, Error> {
        let mut connector = Self::default();
        section::apply_env(&mut connector, env, Path::new("")).map_err(Error::Value)?;
        Ok(connector)
    }
}

impl Component for IpfsHttp {
    fn key(&self) -> &'static str {
        "ipfshttp"
    }

    /// With several errors the last one is reported, as in the reference.
    fn validate(&self) -> Result<(), String> {
        require(self.informer_trigger_interval >= 0, "ipfshttp.informer_trigger_interval")?;
        require(self.repogc_timeout >= Duration::ZERO, "ipfshttp.repogc_timeout invalid")?;
        require(self.unpin_timeout >= Duration::ZERO, "ipfshttp.unpin_timeout invalid")?;
        require(self.pin_timeout >= Duration::ZERO, "ipfshttp.pin_timeout invalid")?;
        require(self.ipfs_request_timeout >= Duration::ZERO, "ipfshttp.ipfs_request_timeout invalid")?;
        require(self.connect_swarms_delay >= Duration::ZERO, "ipfshttp.connect_swarms_delay is invalid")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_sent_as_kubos_client_sends_it_and_not_shown() {
        for (text, expected) in [
            ("", None),
            ("token\n", Some("Bearer token")),
            ("bearer:to:ken", Some("Bearer to:ken")),
            ("basic:user:pass", Some("Basic dXNlcjpwYXNz")),
            ("basic:dXNlcjpwYXNz", Some("Basic dXNlcjpwYXNz")),
        ] {
            assert_eq!(ApiAuth::new(text).header().as_deref(), expected, "{text}");
        }
        let config = IpfsHttp { api_auth: ApiAuth::new("bearer:token"), ..IpfsHttp::default() };
        assert!(!format!("{config:?}").contains("token"));
    }
}
