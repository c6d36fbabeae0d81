//! The `ipfs_connector.network` section: what the embedded node dials, announces and serves to the
//! public. The section does not select an IPFS connector. With an external daemon, only `private`
//! has an effect.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster_types::{Multiaddr, parse_multiaddr};
use multiaddr::Protocol;
use reqwest::Url;

use super::declare::{AddrList, IfPresent, Plain, section};
use super::hosts::check_hosts;
use super::names::is_domain;
use super::section::{Component, default_addr, require};
use super::{Embedded, Error};

/// The entry of `address_filters` that stands for [`SERVER_FILTERS`].
const SERVER: &str = "server";

/// The suffix that Kubo resolves through a service by default, and the URL of that service.
const ETH_SUFFIX: &str = "eth";
const ETH_RESOLVER: &str = "https://dns.eth.limo/dns-query";

/// The special-purpose ranges of the IANA registries that are not routed on the internet.
const SERVER_FILTERS: [&str; 21] = [
    "/ip4/0.0.0.0/ipcidr/8",
    "/ip4/10.0.0.0/ipcidr/8",
    "/ip4/100.64.0.0/ipcidr/10",
    "/ip4/127.0.0.0/ipcidr/8",
    "/ip4/169.254.0.0/ipcidr/16",
    "/ip4/172.16.0.0/ipcidr/12",
    "/ip4/192.0.0.0/ipcidr/24",
    "/ip4/192.0.2.0/ipcidr/24",
    "/ip4/192.168.0.0/ipcidr/16",
    "/ip4/198.18.0.0/ipcidr/15",
    "/ip4/198.51.100.0/ipcidr/24",
    "/ip4/203.0.113.0/ipcidr/24",
    "/ip4/224.0.0.0/ipcidr/4",
    "/ip4/240.0.0.0/ipcidr/4",
    "/ip6/::/ipcidr/127",
    "/ip6/64:ff9b:1::/ipcidr/48",
    "/ip6/100::/ipcidr/64",
    "/ip6/2001:2::/ipcidr/48",
    "/ip6/2001:db8::/ipcidr/32",
    "/ip6/fc00::/ipcidr/7",
    "/ip6/fe80::/ipcidr/10",
];

section! {
    /// Configuration of the embedded IPFS node's role in the IPFS network.
    #[non_exhaustive]
    NodeNetwork, NodeNetworkTable = "network.jsonConfig" {
        /// Whether the cluster's IPFS network is private. The embedded node then needs a
        /// `swarm.key`, and public members get no content. Default false.
        pub private: bool = false => "Private" IfPresent unless_default;
        /// Ranges such as `/ip4/10.0.0.0/ipcidr/8` that the node does not dial, or the preset
        /// `server`. Default empty.
        pub address_filters: Vec<String> = Vec::new() => "AddressFilters" IfPresent unless_default;
        /// Addresses that the node announces in addition to the others. Default empty.
        pub append_announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "AppendAnnounceMultiaddress" AddrList("error parsing network.append_announce_multiaddress") unless_default;
        /// Addresses and ranges that the node does not announce. Default empty.
        pub no_announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "NoAnnounceMultiaddress" AddrList("error parsing network.no_announce_multiaddress") unless_default;
        /// Whether the node asks the router to forward its ports, by UPnP. Default true.
        pub port_mapping: bool = true => "PortMapping" IfPresent unless_default;
        /// The certificate chain for secure WebSocket listeners, in PEM format. Default empty.
        pub ssl_cert_file: String = String::new() => "SSLCertFile" Plain omit_empty;
        /// The private key of that certificate, in PEM format. Default empty.
        pub ssl_key_file: String = String::new() => "SSLKeyFile" Plain omit_empty;
        /// Whether the gateway serves only the cluster's content, and fetches only from members.
        /// Default false.
        pub cluster_only_gateway: bool = false => "ClusterOnlyGateway" IfPresent unless_default;
        /// Whether the gateway's listeners also serve `/routing/v1`. Default false.
        pub routing_api: bool = false => "RoutingAPI" IfPresent unless_default;
        /// Denylist files in the compact format of IPIP-383, or directories of such files. Default
        /// empty.
        pub denylists: Vec<String> = Vec::new() => "Denylists" IfPresent unless_default;
        /// Origins of the web pages that may read the gateway's responses, or `none`. Default
        /// empty, which allows all on a public node, and none on a private one.
        pub gateway_allowed_origins: Vec<String> = Vec::new() => "GatewayAllowedOrigins" IfPresent unless_default;
        /// Host names that requests to the gateway may use, besides IP addresses, `localhost` and
        /// the hosts of `public_gateways`, `dnslinks` and `names.hosts`. Default empty, which
        /// allows every name, except for browsers on a private node.
        pub gateway_allowed_hosts: Vec<String> = Vec::new() => "GatewayAllowedHosts" IfPresent unless_default;
        /// Domain suffixes, each with the URL of the DNS-over-HTTPS service for its DNSLink
        /// records, or `system`. The suffix `.` covers all domains. Default empty, which leaves
        /// `eth` to a public service.
        pub dns_resolvers: BTreeMap<String, String> = BTreeMap::new() => "DNSResolvers" Plain unless_default with_urls;
    }
}

impl NodeNetwork {
    /// Returns the ranges of `address_filters` with the preset expanded.
    pub fn filtered_ranges(&self) -> Result<Vec<Multiaddr>, Error> {
        let mut ranges = Vec::new();
        for text in &self.address_filters {
            match parse_multiaddr(text) {
                Ok(range) if is_range(&range) => ranges.push(range),
                _ if text == SERVER => ranges.extend(SERVER_FILTERS.map(default_addr)),
                _ => {
                    let rule = "is neither \"server\" nor a range such as /ip4/10.0.0.0/ipcidr/8";
                    return Err(Error::entry("network.address_filters", text, rule));
                }
            }
        }
        Ok(ranges)
    }

    /// Returns the resolver of each suffix, which is `None` for the system's. The suffixes are in
    /// lower case, without dots at their ends. As with the public router, the default for `eth`
    /// applies only on the public IPFS network.
    #[doc(hidden)]
    pub fn resolver_urls(
        &self,
        embedded: &Embedded,
    ) -> Result<BTreeMap<String, Option<Url>>, Error> {
        let mut urls = BTreeMap::new();
        for (suffix, text) in &self.dns_resolvers {
            let bare = suffix.trim_matches('.').to_ascii_lowercase();
            if suffix != "." && !is_domain(&format!("name.{bare}")) {
                let rule = "is not a suffix such as eth";
                return Err(Error::entry("network.dns_resolvers", suffix, rule));
            }
            urls.insert(bare, parse_resolver(text)?);
        }

        if embedded.is_on_public_network() && !urls.contains_key(ETH_SUFFIX) {
            urls.insert(ETH_SUFFIX.to_owned(), parse_resolver(ETH_RESOLVER)?);
        }
        Ok(urls)
    }

    /// Returns the paths of the certificate and the private key, if they are configured.
    pub fn tls_paths(&self, config_dir: &Path) -> Option<(PathBuf, PathBuf)> {
        super::api::tls_paths(config_dir, &self.ssl_cert_file, &self.ssl_key_file)
    }
}

fn parse_resolver(text: &str) -> Result<Option<Url>, Error> {
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(Some(url)),
        _ if text == "system" => Ok(None),
        _ => Err(Error::entry(
            "network.dns_resolvers",
            text,
            "is neither \"system\" nor an HTTP or HTTPS URL",
        )),
    }
}

fn is_range(addr: &Multiaddr) -> bool {
    matches!(
        addr.iter().collect::<Vec<_>>()[..],
        [Protocol::Ip4(_), Protocol::Ipcidr(0..=32)]
            | [Protocol::Ip6(_), Protocol::Ipcidr(0..=128)]
    )
}

impl Component for NodeNetwork {
    fn key(&self) -> &'static str {
        "network"
    }

    fn mismatch(&self, error: Error) -> Error {
        Error::within("ipfs_connector.network", error)
    }

    fn validate(&self) -> Result<(), Error> {
        self.filtered_ranges()?;
        self.resolver_urls(&Embedded::default())?;
        check_hosts("network.gateway_allowed_hosts", &self.gateway_allowed_hosts)?;
        require(
            !self.denylists.iter().any(String::is_empty),
            "network.denylists",
            "has an empty path",
        )?;

        super::api::check_tls_pair("network", &self.ssl_cert_file, &self.ssl_key_file)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Config, Consensus, Engine, Env};
    use super::*;

    fn parse(section: &str) -> Result<Config, Error> {
        let config = Config::defaults(Consensus::Crdt, Engine::Pebble, Path::new("/x")).to_json();
        let config = config.replace(
            "\"ipfshttp\":",
            &format!("\"network\": {section}, \"ipfshttp\":"),
        );
        Config::parse(&config, Path::new("/x"), &Env::default())
    }

    #[test]
    fn preset_is_expanded_and_values_survive_saving() {
        let section =
            r#"{"address_filters": ["server", "/ip4/11.0.0.0/ipcidr/8"], "routing_api": true}"#;
        let config = parse(section).unwrap();
        assert!(!config.embedded.present);
        let ranges = config.network.filtered_ranges().unwrap();
        assert_eq!(ranges.len(), SERVER_FILTERS.len() + 1);
        assert!(ranges.iter().all(is_range));
        let again = Config::parse(&config.to_json(), Path::new("/x"), &Env::default()).unwrap();
        assert_eq!(again.network, config.network);
    }

    #[test]
    fn default_resolver_applies_only_on_the_public_network() {
        let resolvers = |section: &str, embedded: &Embedded| -> Vec<String> {
            let urls = parse(section).unwrap().network.resolver_urls(embedded);
            let shown = |(suffix, url): (String, Option<Url>)| {
                format!("{suffix}={}", url.map(String::from).unwrap_or_default())
            };
            urls.unwrap().into_iter().map(shown).collect()
        };
        let public = Embedded::default();
        let isolated = Embedded {
            bootstrap: Vec::new(),
            ..Embedded::default()
        };

        assert_eq!(resolvers("{}", &public), [format!("eth={ETH_RESOLVER}")]);
        assert!(resolvers("{}", &isolated).is_empty());

        let own = r#"{"dns_resolvers": {"ETH.": "system", ".": "https://a.test/q"}}"#;
        assert_eq!(resolvers(own, &public), ["=https://a.test/q", "eth="]);
    }

    #[test]
    fn variable_takes_the_url_of_a_resolver() {
        let mut config = parse("{}").unwrap();
        let variable = ("CLUSTER_NETWORK_DNSRESOLVERS", "eth:https://a.test:8443/q");
        let env = Env::from_iter([(variable.0.to_owned(), variable.1.to_owned())]);

        config.apply_env(&env, false).unwrap();
        assert_eq!(config.network.dns_resolvers["eth"], "https://a.test:8443/q");
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (section, expected) in [
            (r#"{"dns_resolvers": {"eth": "1.1.1.1"}}"#, "\"1.1.1.1\" is"),
            (r#"{"dns_resolvers": {"*.eth": "system"}}"#, "\"*.eth\" is"),
            (
                r#"{"address_filters": ["10.0.0.0"]}"#,
                "\"10.0.0.0\" is neither",
            ),
            (
                r#"{"address_filters": ["/ip4/10.0.0.0/ipcidr/33"]}"#,
                "ipcidr/33\" is neither",
            ),
            (r#"{"ssl_key_file": "key.pem"}"#, "must be set together"),
            (r#"{"denylists": [""]}"#, "an empty path"),
            (
                r#"{"routing_api": "yes"}"#,
                "ipfs_connector.network: json: cannot unmarshal string",
            ),
            (
                r#"{"gateway_allowed_hosts": ["http://a"]}"#,
                "network.gateway_allowed_hosts: \"http://a\" is not",
            ),
        ] {
            let message = parse(section).unwrap_err().to_string();
            assert!(message.contains(expected), "{section}: {message}");
        }
    }
}
