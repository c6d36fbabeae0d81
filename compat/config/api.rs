//! The `api.restapi` and `api.pinsvcapi` sections, which have the same keys and different default
//! ports.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_types::go::time::Duration;
use cluster_types::text::read_file;
use cluster_types::{Multiaddr, PeerId, parse_peer_id};
use libp2p_identity::Keypair;

use super::Error;
use super::declare::TableMapping;
use super::hosts::check_allowed_hosts;
use super::identity::{decode_base64, decode_key};
use super::section::{
    self, Component, Env, addr_texts, default_addr, parse_addrs, require, require_valid,
    set_duration, table,
};
use super::value::{DefaultTrue, Map, StringOrList};
use crate::pem;

const MIN_MAX_HEADER_BYTES: i64 = 4096;

/// Configuration of the REST API or the pinning service API.
#[derive(Debug, Clone)]
pub struct HttpApi {
    /// The section's name, `restapi` or `pinsvcapi`. It also appears in error messages and log
    /// facilities.
    pub key: &'static str,
    /// TCP or Unix socket addresses to listen on. Never empty.
    pub http_listen_multiaddress: Vec<Multiaddr>,
    /// PEM certificate chain for HTTPS, relative to the configuration directory. Must be set
    /// together with `ssl_key_file`.
    pub ssl_cert_file: String,
    /// PEM private key for HTTPS, relative to the configuration directory.
    pub ssl_key_file: String,
    /// Timeout for reading a whole request. Default 0, which means no timeout.
    pub read_timeout: Duration,
    /// Timeout for reading request headers. Default 5 s. Zero selects `read_timeout`.
    pub read_header_timeout: Duration,
    /// Timeout for writing a response. Default 0, which means no timeout.
    pub write_timeout: Duration,
    /// Timeout for an idle keep-alive connection. Default 2 min. Zero selects `read_timeout`.
    pub idle_timeout: Duration,
    /// Maximum size of request headers in bytes. The default and minimum is 4096.
    pub max_header_bytes: i64,
    /// Listen addresses of the API's own libp2p host. Must be set together with `id` and
    /// `private_key`.
    pub libp2p_listen_multiaddress: Vec<Multiaddr>,
    /// The peer id of the API's own libp2p host.
    pub id: Option<PeerId>,
    /// The key of the API's own libp2p host.
    pub private_key: Option<Keypair>,
    /// Passwords by user name, for basic authentication. `None` disables basic authentication.
    pub basic_auth_credentials: Option<BTreeMap<String, String>>,
    /// Access log file, relative to the configuration directory. If empty, requests are logged to
    /// the process's log.
    pub http_log_file: String,
    /// Headers added to every response.
    pub headers: BTreeMap<String, Vec<String>>,
    /// Origins that CORS allows. Default `*`, but empty if the section omits the key.
    pub cors_allowed_origins: Vec<String>,
    /// Methods that CORS allows. Default `GET`, but empty if the section omits the key.
    pub cors_allowed_methods: Vec<String>,
    /// Request headers that CORS allows. Default empty.
    pub cors_allowed_headers: Vec<String>,
    /// Response headers that CORS exposes to scripts. Default `Content-Type`, `X-Stream-Output`,
    /// `X-Chunked-Output` and `X-Content-Length`, but empty if the section omits the key.
    pub cors_exposed_headers: Vec<String>,
    /// Whether CORS allows requests with credentials. Default true, but false if the section omits
    /// the key.
    pub cors_allow_credentials: bool,
    /// How long browsers may cache a CORS preflight response. Default 0.
    pub cors_max_age: Duration,
    /// Whether the REST API serves the web UI under `/ui/`. Default true.
    pub ui: bool,
    /// Whether anonymous callers are refused even without `basic_auth_credentials`. Default false.
    pub require_token: bool,
    /// Host names that requests may use, besides IP addresses and `localhost`. Default empty, which
    /// allows every name, except for browsers on an API without credentials.
    pub allowed_hosts: Vec<String>,
}

impl HttpApi {
    /// Returns the default configuration of the REST API.
    pub fn rest() -> Self {
        Self::new("restapi", "/ip4/127.0.0.1/tcp/9094")
    }

    /// Returns the default configuration of the pinning service API.
    pub fn pinsvc() -> Self {
        Self::new("pinsvcapi", "/ip4/127.0.0.1/tcp/9097")
    }

    fn new(key: &'static str, listen: &str) -> Self {
        let texts = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
        Self {
            key,
            http_listen_multiaddress: vec![default_addr(listen)],
            ssl_cert_file: String::new(),
            ssl_key_file: String::new(),
            read_timeout: Duration::ZERO,
            read_header_timeout: Duration::from_secs(5),
            write_timeout: Duration::ZERO,
            idle_timeout: Duration::from_mins(2),
            max_header_bytes: MIN_MAX_HEADER_BYTES,
            libp2p_listen_multiaddress: Vec::new(),
            id: None,
            private_key: None,
            basic_auth_credentials: None,
            http_log_file: String::new(),
            headers: BTreeMap::new(),
            cors_allowed_origins: texts(&["*"]),
            cors_allowed_methods: texts(&["GET"]),
            cors_allowed_headers: Vec::new(),
            cors_exposed_headers: texts(&[
                "Content-Type",
                "X-Stream-Output",
                "X-Chunked-Output",
                "X-Content-Length",
            ]),
            cors_allow_credentials: true,
            cors_max_age: Duration::ZERO,
            ui: true,
            require_token: false,
            allowed_hosts: Vec::new(),
        }
    }

    /// Applies the environment variables in `env` and validates the result. `config_dir` is the
    /// configuration directory.
    pub fn with_env(mut self, env: &Env, config_dir: &Path) -> Result<Self, Error> {
        section::apply_env(&mut self, env, config_dir)?;
        Ok(self)
    }

    /// Returns the path of the access log, if one is configured. `config_dir` is the configuration
    /// directory.
    pub fn http_log_path(&self, config_dir: &Path) -> Option<PathBuf> {
        (!self.http_log_file.is_empty()).then(|| config_dir.join(&self.http_log_file))
    }

    /// Returns the paths of the certificate and the private key, if HTTPS is configured.
    pub fn tls_paths(&self, config_dir: &Path) -> Option<(PathBuf, PathBuf)> {
        tls_paths(config_dir, &self.ssl_cert_file, &self.ssl_key_file)
    }

    fn check_libp2p(&self) -> Result<(), Error> {
        let has_addrs = !self.libp2p_listen_multiaddress.is_empty();
        let is_configured = self.id.is_some() || self.private_key.is_some() || has_addrs;
        if !is_configured {
            return Ok(());
        }

        let (Some(id), Some(key), true) = (&self.id, &self.private_key, has_addrs) else {
            return Err(Error::IncompleteLibp2p);
        };

        let name = format!("{}.ID", self.key);
        require(
            key.public().to_peer_id() == *id,
            &name,
            "does not match private_key",
        )
    }

    /// Applies the timeouts and `cors_max_age` from `table`.
    fn apply_durations(&mut self, table: &HttpApiTable) -> Result<(), Error> {
        let key = self.key;
        let set = |name: &str, text: &str, slot: &mut Duration| {
            set_duration(&format_args!("{key}.{name}"), text, slot)
        };

        set("read_timeout", &table.read_timeout, &mut self.read_timeout)?;
        set(
            "read_header_timeout",
            &table.read_header_timeout,
            &mut self.read_header_timeout,
        )?;
        set(
            "write_timeout",
            &table.write_timeout,
            &mut self.write_timeout,
        )?;
        set("idle_timeout", &table.idle_timeout, &mut self.idle_timeout)?;

        let cors_max_age = if table.cors_max_age.is_empty() {
            "0s"
        } else {
            &table.cors_max_age
        };
        set("cors_max_age", cors_max_age, &mut self.cors_max_age)
    }

    /// Applies the addresses and the identity of the API's own libp2p host from `table`.
    fn apply_libp2p(&mut self, table: &HttpApiTable) -> Result<(), Error> {
        let key = self.key;
        if !table.libp2p_listen_multiaddress.0.is_empty() {
            let context = format!("error parsing {key}.libp2p_listen_multiaddress");
            self.libp2p_listen_multiaddress =
                parse_addrs(&context, &table.libp2p_listen_multiaddress.0)?;
        }

        if !table.private_key.is_empty() {
            let bytes = decode_base64(&table.private_key).map_err(|reason| {
                Error::within(&format!("error decoding {key}.private_key"), reason)
            })?;
            let pair = decode_key(&bytes).map_err(|reason| {
                Error::within(&format!("error parsing {key}.private_key ID"), reason)
            })?;
            self.private_key = Some(pair);
        }

        if !table.id.is_empty() {
            let id = parse_peer_id(&table.id)
                .map_err(|reason| Error::within(&format!("error parsing {key}.ID"), reason))?;
            self.id = Some(id);
        }
        Ok(())
    }
}

/// Returns the paths of a certificate and its private key below `config_dir`, if either name is
/// set.
pub(super) fn tls_paths(
    config_dir: &Path,
    certificate: &str,
    key: &str,
) -> Option<(PathBuf, PathBuf)> {
    if certificate.is_empty() && key.is_empty() {
        return None;
    }
    Some((join(config_dir, certificate), join(config_dir, key)))
}

/// Joins paths as Go does: an empty `name` gives `config_dir` without a trailing slash.
fn join(config_dir: &Path, name: &str) -> PathBuf {
    if name.is_empty() {
        config_dir.to_owned()
    } else {
        config_dir.join(name)
    }
}

/// Checks that a certificate and its private key can be loaded.
fn check_keys(certificate: &Path, key: &Path) -> Result<(), Error> {
    let read = |path| read_file(path).map_err(|cause| Error::within(pem::LOAD_ERROR, cause));
    pem::key_pair(&read(certificate)?, &read(key)?)
        .map_err(|cause| Error::within(pem::LOAD_ERROR, cause))?;
    Ok(())
}

/// Fails if `section` names only one of a certificate and its private key.
pub(super) fn check_tls_pair(
    section: &'static str,
    certificate: &str,
    key: &str,
) -> Result<(), Error> {
    if certificate.is_empty() != key.is_empty() {
        return Err(Error::IncompleteTls(section));
    }
    Ok(())
}

table! {
    HttpApiTable = "common.jsonConfig" {
        http_listen_multiaddress: StringOrList = "HTTPListenMultiaddress",
        ssl_cert_file: String = "SSLCertFile" omit_empty,
        ssl_key_file: String = "SSLKeyFile" omit_empty,
        read_timeout: String = "ReadTimeout",
        read_header_timeout: String = "ReadHeaderTimeout",
        write_timeout: String = "WriteTimeout",
        idle_timeout: String = "IdleTimeout",
        max_header_bytes: i64 = "MaxHeaderBytes",
        libp2p_listen_multiaddress: StringOrList = "Libp2pListenMultiaddress" omit_empty,
        id: String = "ID" omit_empty,
        private_key: String = "PrivateKey" omit_empty hidden,
        basic_auth_credentials: Map<String> = "BasicAuthCredentials" hidden,
        http_log_file: String = "HTTPLogFile",
        headers: Map<Vec<String>> = "Headers",
        cors_allowed_origins: Vec<String> = "CORSAllowedOrigins",
        cors_allowed_methods: Vec<String> = "CORSAllowedMethods",
        cors_allowed_headers: Vec<String> = "CORSAllowedHeaders",
        cors_exposed_headers: Vec<String> = "CORSExposedHeaders",
        cors_allow_credentials: bool = "CORSAllowCredentials",
        cors_max_age: String = "CORSMaxAge",
        ui: DefaultTrue = "UI" omit_empty,
        require_token: bool = "RequireToken" omit_empty,
        allowed_hosts: Vec<String> = "AllowedHosts" omit_empty,
    }
}

impl TableMapping for HttpApi {
    type Table = HttpApiTable;

    fn to_table(&self, _include_defaults: bool) -> HttpApiTable {
        let private_key = self
            .private_key
            .as_ref()
            .and_then(|key| key.to_protobuf_encoding().ok());

        HttpApiTable {
            http_listen_multiaddress: StringOrList(addr_texts(&self.http_listen_multiaddress)),
            ssl_cert_file: self.ssl_cert_file.clone(),
            ssl_key_file: self.ssl_key_file.clone(),
            read_timeout: self.read_timeout.to_string(),
            read_header_timeout: self.read_header_timeout.to_string(),
            write_timeout: self.write_timeout.to_string(),
            idle_timeout: self.idle_timeout.to_string(),
            max_header_bytes: self.max_header_bytes,
            libp2p_listen_multiaddress: StringOrList(addr_texts(&self.libp2p_listen_multiaddress)),
            id: self.id.map(|id| id.to_base58()).unwrap_or_default(),
            private_key: private_key
                .map(|bytes| STANDARD.encode(bytes))
                .unwrap_or_default(),
            basic_auth_credentials: self.basic_auth_credentials.clone(),
            http_log_file: self.http_log_file.clone(),
            headers: Some(self.headers.clone()),
            cors_allowed_origins: self.cors_allowed_origins.clone(),
            cors_allowed_methods: self.cors_allowed_methods.clone(),
            cors_allowed_headers: self.cors_allowed_headers.clone(),
            cors_exposed_headers: self.cors_exposed_headers.clone(),
            cors_allow_credentials: self.cors_allow_credentials,
            cors_max_age: self.cors_max_age.to_string(),
            ui: DefaultTrue(self.ui),
            require_token: self.require_token,
            allowed_hosts: self.allowed_hosts.clone(),
        }
    }

    fn apply(&mut self, table: HttpApiTable, _path: &str, config_dir: &Path) -> Result<(), Error> {
        let key = self.key;
        if !table.http_listen_multiaddress.0.is_empty() {
            let context = format!("error parsing {key}.http_listen_multiaddress");
            self.http_listen_multiaddress =
                parse_addrs(&context, &table.http_listen_multiaddress.0)?;
        }

        if !table.ssl_cert_file.is_empty() || !table.ssl_key_file.is_empty() {
            self.ssl_cert_file.clone_from(&table.ssl_cert_file);
            self.ssl_key_file.clone_from(&table.ssl_key_file);
        }
        if let Some((certificate, private_key)) = self.tls_paths(config_dir) {
            check_keys(&certificate, &private_key)?;
        }

        self.apply_durations(&table)?;
        self.apply_libp2p(&table)?;

        self.max_header_bytes = match table.max_header_bytes {
            0 => MIN_MAX_HEADER_BYTES,
            n_bytes => n_bytes,
        };
        self.cors_allowed_origins = table.cors_allowed_origins;
        self.cors_allowed_methods = table.cors_allowed_methods;
        self.cors_allowed_headers = table.cors_allowed_headers;
        self.cors_exposed_headers = table.cors_exposed_headers;
        self.cors_allow_credentials = table.cors_allow_credentials;
        self.basic_auth_credentials = table.basic_auth_credentials;
        self.http_log_file = table.http_log_file;
        self.headers = table.headers.unwrap_or_default();
        self.ui = table.ui.0;
        self.require_token = table.require_token;
        self.allowed_hosts = table.allowed_hosts;
        Ok(())
    }
}

impl Component for HttpApi {
    fn key(&self) -> &'static str {
        self.key
    }

    fn validate(&self) -> Result<(), Error> {
        let key = |name: &str| format!("{}.{name}", self.key);
        for (name, span, rule) in [
            ("read_timeout", self.read_timeout, "is invalid"),
            (
                "read_header_timeout",
                self.read_header_timeout,
                "is invalid",
            ),
            ("write_timeout", self.write_timeout, "is invalid"),
            ("idle_timeout", self.idle_timeout, "invalid"),
        ] {
            require(span >= Duration::ZERO, &key(name), rule)?;
        }

        let is_enough = self.max_header_bytes >= MIN_MAX_HEADER_BYTES;
        let rule = format!("must be not less then {MIN_MAX_HEADER_BYTES}");
        require(is_enough, &key("max_header_bytes"), &rule)?;

        let users = self.basic_auth_credentials.as_ref();
        let rule = "should be null or have at least one entry";
        require(
            !users.is_some_and(BTreeMap::is_empty),
            &key("basic_auth_creds"),
            rule,
        )?;

        require_valid(self.cors_max_age >= Duration::ZERO, &key("cors_max_age"))?;
        check_allowed_hosts(self.key, &self.allowed_hosts)?;
        self.check_libp2p()
    }
}
