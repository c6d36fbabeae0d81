//! `ipfs_connector.embedded.public_gateways` and `dnslinks`: per-host settings of the embedded
//! node's HTTP gateway.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_types::parse_cid;

use super::Error;
use super::json::{self, Json, Kind, Writer};
use super::section::{Env, Key};
use super::value::{Value, mismatch};

/// The URL path prefixes under which a gateway host serves content by default.
const PATHS: [&str; 2] = ["/ipfs", "/ipns"];

/// Gateway settings for one host name. (Kubo: `Gateway.PublicGateways`)
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicGateway {
    /// Path prefixes that are served as content paths. Default `/ipfs` and `/ipns`.
    pub paths: Vec<String>,
    /// Whether content paths redirect to a subdomain, `CID.ipfs.HOST`, so each site has its own
    /// origin. Default false.
    pub use_subdomains: bool,
    /// Whether DNSLink is disabled for this host, so that only `paths` are served. Default false.
    pub no_dnslink: bool,
    /// Whether DNSLink names are inlined into one label, as in `en-example-org.ipns.HOST`, even
    /// without TLS. Default false.
    pub inline_dnslink: bool,
    /// Whether files and directories are served. If false, only verifiable blocks, CARs and IPNS
    /// records are. Default true.
    pub deserialized_responses: bool,
}

impl Default for PublicGateway {
    fn default() -> Self {
        Self {
            paths: PATHS.map(str::to_owned).to_vec(),
            use_subdomains: false,
            no_dnslink: false,
            inline_dnslink: false,
            deserialized_responses: true,
        }
    }
}

impl PublicGateway {
    /// Returns the field for the key `name`, which may be in snake case or in Kubo's camel case.
    fn key(&mut self, name: &str) -> Option<&mut dyn Value> {
        Some(match name.replace('_', "").to_ascii_lowercase().as_str() {
            "paths" => &mut self.paths,
            "usesubdomains" => &mut self.use_subdomains,
            "nodnslink" => &mut self.no_dnslink,
            "inlinednslink" => &mut self.inline_dnslink,
            "deserializedresponses" => &mut self.deserialized_responses,
            _ => return None,
        })
    }

    fn write(&self, out: &mut Writer) {
        out.open('{');
        out.key("paths");
        self.paths.clone().write(out, false);

        let switches = [
            ("use_subdomains", self.use_subdomains),
            ("no_dnslink", self.no_dnslink),
            ("inline_dnslink", self.inline_dnslink),
            ("deserialized_responses", self.deserialized_responses),
        ];
        for (name, is_on) in switches {
            out.key(name);
            out.plain(if is_on { "true" } else { "false" });
        }
        out.close('}');
    }
}

/// Gateway settings by host name. A value of `None` removes a built-in entry.
pub type PublicGateways = BTreeMap<String, Option<PublicGateway>>;

/// `public_gateways` is a JSON object, both in the file and in an environment variable.
impl Value for PublicGateways {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        let hosts = match &json.kind {
            Kind::Object(hosts) => hosts,
            Kind::Null => {
                self.clear();
                return Ok(());
            }
            other => return Err(mismatch(other, path, "map[string]*PublicGateway")),
        };

        for (host, value) in hosts {
            let path = format!("{path}.{host}");
            let keys = match &value.kind {
                Kind::Object(keys) => keys,
                Kind::Null => {
                    self.insert(host.clone(), None);
                    continue;
                }
                other => return Err(mismatch(other, &path, "PublicGateway")),
            };

            let mut gateway = PublicGateway::default();
            for (name, value) in keys {
                let known = gateway.key(name);
                let slot = known
                    .ok_or_else(|| Error::within(&path, format!("there is no key {name:?}")))?;
                slot.read(value, table, &format!("{path}.{name}"))?;
            }
            self.insert(host.clone(), Some(gateway));
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        let Some(text) = env.get(name) else {
            return Ok(());
        };

        let mut read = Self::default();
        if !text.trim().is_empty() {
            let json = json::parse(text)
                .map_err(|error| Error::within(&format!("{name} is no JSON"), error.reason))?;
            read.read(&json, "", name)?;
        }
        *self = read;
        Ok(())
    }

    fn write(&mut self, out: &mut Writer, _display: bool) {
        out.open('{');
        for (host, gateway) in self {
            out.key(host);
            match gateway {
                Some(gateway) => gateway.write(out),
                None => out.plain("null"),
            }
        }
        out.close('}');
    }

    fn is_empty(&self) -> bool {
        BTreeMap::is_empty(self)
    }
}

/// Merges the configured gateways with the built-in entry for `localhost`.
pub(super) fn known(configured: &PublicGateways) -> BTreeMap<String, PublicGateway> {
    let local = PublicGateway {
        use_subdomains: true,
        ..PublicGateway::default()
    };
    let mut known = BTreeMap::from([("localhost".to_owned(), local)]);

    for (host, gateway) in configured {
        let host = host.to_ascii_lowercase();
        match gateway {
            Some(gateway) => known.insert(host, gateway.clone()),
            None => known.remove(&host),
        };
    }
    known
}

/// Validates the host names and path prefixes of `public_gateways`.
pub(super) fn check(gateways: &PublicGateways) -> Result<(), Error> {
    for (host, gateway) in gateways {
        let wrong = |why: &str| Err(Error::entry("embedded.public_gateways", host, why));
        if host.is_empty() || host.contains(['/', ' ', '@']) {
            return wrong("is no name of a host");
        }

        let Some(gateway) = gateway else { continue };
        let name = host
            .rsplit_once(':')
            .map_or(host.as_str(), |(name, _)| name);
        let is_address = name.parse::<IpAddr>().is_ok() || host.parse::<IpAddr>().is_ok();
        if gateway.use_subdomains && is_address {
            return wrong("is an address: use_subdomains needs a name");
        }

        if let Some(path) = gateway.paths.iter().find(|path| !path.starts_with('/')) {
            return wrong(&format!(
                "has the path {path:?}, which does not begin with a slash"
            ));
        }
    }
    Ok(())
}

/// Validates that every entry of `dnslinks` points to an `/ipfs/` or `/ipns/` path.
pub(super) fn check_links(links: &BTreeMap<String, String>) -> Result<(), Error> {
    for (domain, path) in links {
        let wrong = |why: &str| {
            let rule = format!("leads to {path:?}, {why}");
            Err(Error::entry("embedded.dnslinks", domain, &rule))
        };

        let mut segments = path.split('/');
        match (segments.next(), segments.next(), segments.next()) {
            (Some(""), Some("ipfs"), Some(root)) => {
                if let Err(cause) = parse_cid(root) {
                    return wrong(&format!("which begins with no CID: {cause}"));
                }
            }
            (Some(""), Some("ipns"), Some(name)) if !name.is_empty() => {}
            _ => return wrong("which is no path of content: /ipfs/CID or /ipns/NAME"),
        }
    }
    Ok(())
}
