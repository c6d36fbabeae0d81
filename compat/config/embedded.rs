//! The `ipfs_connector.embedded` section: an IPFS node that runs inside the peer's process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster_types::Multiaddr;
use reqwest::Url;

use super::Error;
use super::datastore::resolve_data_path;
use super::declare::{
    AddrList, Addrs, Codec, IfPresent, KeyLocation, NonEmpty, Plain, TableMapping as _, section,
};
use super::gateways::{self, PublicGateway, PublicGateways};
use super::hosts::is_local;
use super::provide::ProvideStrategy;
use super::section::{Component, default_addr, require, require_valid};

/// Default bootstrap nodes of the public IPFS network. The IPNI team runs the first four
/// (ipni/terraform-deployments, `dns.tf` of ipni.io). The others are Kubo's
/// `config.DefaultBootstrapAddresses`, with the same four under older names.
const BOOTSTRAP: [&str; 10] = [
    "/dnsaddr/bootstrap.ipni.io/p2p/QmNnooDu7bfjPFoTZYxMNLWUQJyrVwtbZg5gBMjTezGAJN",
    "/dnsaddr/bootstrap.ipni.io/p2p/QmQCU2EcMqAqQPR2i9bChDtGNJchTbq5TbXJJ16u19uLTa",
    "/dnsaddr/bootstrap.ipni.io/p2p/QmbLHAnMoJPWSCR5Zhtx6BHJX9KiKNN6tpvbUcqanj75Nb",
    "/dnsaddr/bootstrap.ipni.io/p2p/QmcZf59bWwK5XFi76CZX8cbJ4BhTzzA3gU1ZjYZcYW3dwt",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmNnooDu7bfjPFoTZYxMNLWUQJyrVwtbZg5gBMjTezGAJN",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmQCU2EcMqAqQPR2i9bChDtGNJchTbq5TbXJJ16u19uLTa",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmbLHAnMoJPWSCR5Zhtx6BHJX9KiKNN6tpvbUcqanj75Nb",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmcZf59bWwK5XFi76CZX8cbJ4BhTzzA3gU1ZjYZcYW3dwt",
    "/dnsaddr/va1.bootstrap.libp2p.io/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8",
    "/ip4/104.131.131.82/tcp/4001/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ",
];

/// Default listen addresses for connections from other IPFS nodes.
const SWARM: [&str; 4] = [
    "/ip4/0.0.0.0/tcp/4001",
    "/ip4/0.0.0.0/udp/4001/quic-v1",
    "/ip6/::/tcp/4001",
    "/ip6/::/udp/4001/quic-v1",
];

/// Default address of the HTTP gateway. It avoids port 8080, because Kubo does not start if that
/// port is in use.
const GATEWAY: &str = "/ip4/127.0.0.1/tcp/9098";

/// The entry of `delegated_routers` that stands for [`PUBLIC_ROUTER`] on the public IPFS network,
/// and for no router elsewhere.
const AUTO: &str = "auto";

/// The IPNI indexer that Kubo asks by default.
const PUBLIC_ROUTER: &str = "https://cid.contact";

section! {
    /// Configuration of the embedded IPFS node.
    Embedded, EmbeddedTable = "embedded.jsonConfig" {
        /// The IPFS node's data directory, relative to the configuration directory. Default `ipfs`.
        pub folder: PathBuf = PathBuf::from("ipfs") => "Folder" NonEmpty;
        /// Maximum total size of stored blocks, in bytes. Default 10 GB.
        pub storage_max_bytes: u64 = 10_000_000_000 => "StorageMaxBytes" NonEmpty;
        /// Listen addresses for connections from other IPFS nodes. Default port 4001, over TCP and
        /// QUIC, on IPv4 and IPv6.
        pub swarm_listen_multiaddress: Vec<Multiaddr> = SWARM.map(default_addr).to_vec()
            => "SwarmListenMultiaddress" Addrs("error parsing embedded.swarm_listen_multiaddress");
        /// Addresses that other IPFS nodes are told to dial, instead of the detected ones. Default
        /// empty.
        pub announce_multiaddress: Vec<Multiaddr> = Vec::new()
            => "AnnounceMultiaddress" AddrList("error parsing embedded.announce_multiaddress") unless_default;
        /// IPFS nodes to connect to at startup. May be empty. Default: Kubo's bootstrap nodes.
        pub bootstrap: Vec<Multiaddr> = BOOTSTRAP.map(default_addr).to_vec()
            => "Bootstrap" AddrList("error parsing embedded.bootstrap");
        /// Listen addresses of the node's RPC API, in addition to its Unix socket. Default empty.
        pub api_listen_multiaddress: Vec<Multiaddr> = Vec::new()
            => "APIListenMultiaddress" Addrs("error parsing embedded.api_listen_multiaddress");
        /// Token that RPC clients must present over TCP. Required if the RPC API is reachable from
        /// other machines.
        pub api_token: String = String::new() => "APIToken" Plain omit_empty hidden;
        /// Listen addresses of the HTTP gateway. Default `/ip4/127.0.0.1/tcp/9098`.
        pub gateway_listen_multiaddress: Vec<Multiaddr> = vec![default_addr(GATEWAY)]
            => "GatewayListenMultiaddress" Addrs("error parsing embedded.gateway_listen_multiaddress");
        /// Whether to discover IPFS nodes in the local network by mDNS. Default true.
        pub mdns: bool = true => "MDNS" Plain;
        /// URLs of the `/routing/v1` servers that are asked for providers, in addition to the DHTs.
        /// Default `auto`.
        pub delegated_routers: Vec<String> = vec![AUTO.to_owned()] => "DelegatedRouters" IfPresent unless_default;
        /// Whether to fetch blocks from providers that are HTTP gateways. Default true.
        pub http_retrieval: bool = true => "HTTPRetrieval" IfPresent unless_default;
        /// Which content the node announces to the DHTs. Default `all`.
        pub provide_strategy: ProvideStrategy = ProvideStrategy::default()
            => "ProvideStrategy" Strategy unless_default;
        /// Whether the gateway serves only local content and fetches nothing from the network.
        /// Default false.
        pub no_fetch: bool = false => "NoFetch" Plain omit_empty;
        /// Whether the gateway skips DNSLink lookups for the `Host` of a request. Default false.
        pub no_dnslink: bool = false => "NoDNSLink" Plain omit_empty;
        /// Gateway settings per host name, in addition to the built-in entry for `localhost`.
        /// Default empty.
        pub public_gateways: PublicGateways = PublicGateways::new() => "PublicGateways" Plain omit_empty;
        /// Static DNSLink records: content paths by domain name, used instead of DNS. Default
        /// empty.
        pub dnslinks: BTreeMap<String, String> = BTreeMap::new() => "DNSLinks" Plain unless_default;
    }
}

impl Embedded {
    /// Returns the IPFS node's data directory. `config_dir` is the configuration directory.
    pub fn path(&self, config_dir: &Path) -> PathBuf {
        resolve_data_path(config_dir, &self.folder)
    }

    /// Returns the URLs of the delegated routers. `auto` gives the public router only if the
    /// bootstrap list names one of the default bootstrap nodes, at any address. Other nodes may
    /// form a network of their own even if their addresses are public, and a node that was kept off
    /// the public network must not reveal the CIDs that it looks for.
    pub fn router_urls(&self) -> Result<Vec<Url>, Error> {
        let is_public = self.is_on_public_network();
        self.delegated_routers
            .iter()
            .filter(|text| is_public || *text != AUTO)
            .map(|text| parse_router_url(text))
            .collect()
    }

    pub(super) fn is_on_public_network(&self) -> bool {
        self.bootstrap.iter().any(is_default_bootstrap_node)
    }

    /// Returns the effective gateway settings per host name. `localhost` is a subdomain gateway
    /// unless configured otherwise.
    pub fn known_gateways(&self) -> BTreeMap<String, PublicGateway> {
        gateways::known(&self.public_gateways)
    }
}

/// Parses one entry of `delegated_routers`.
fn parse_router_url(text: &str) -> Result<Url, Error> {
    let is_usable = |url: &Url| {
        matches!(url.scheme(), "http" | "https") && url.query().or(url.fragment()).is_none()
    };

    match Url::parse(if text == AUTO { PUBLIC_ROUTER } else { text }) {
        Ok(url) if is_usable(&url) => Ok(url),
        _ => Err(Error::entry(
            "embedded.delegated_routers",
            text,
            "is neither \"auto\" nor an HTTP or HTTPS URL without a query",
        )),
    }
}

/// Whether an address has the peer ID of a default bootstrap node, or is the name that stands for
/// all of them.
fn is_default_bootstrap_node(addr: &Multiaddr) -> bool {
    let text = addr.to_string();
    if matches!(
        &*text,
        "/dnsaddr/bootstrap.libp2p.io" | "/dnsaddr/bootstrap.ipni.io"
    ) {
        return true;
    }

    BOOTSTRAP
        .iter()
        .filter_map(|known| known.rsplit('/').next())
        .any(|id| text.ends_with(id))
}

/// The codec of `provide_strategy`: words joined by `+`.
pub(super) struct Strategy;

impl Codec<ProvideStrategy> for Strategy {
    type Stored = String;

    fn store(&self, value: &ProvideStrategy, _include_defaults: bool) -> String {
        value.to_string()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut ProvideStrategy,
        at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = stored
            .parse::<ProvideStrategy>()
            .map_err(|cause| Error::within(&at.to_string(), cause))?;
        Ok(())
    }
}

impl Component for Embedded {
    fn key(&self) -> &'static str {
        "embedded"
    }

    /// Starts from the defaults, so that a missing key keeps its default and an explicit empty list
    /// stays empty.
    fn blank_table(&self) -> EmbeddedTable {
        self.to_table(false)
    }

    fn validate(&self) -> Result<(), Error> {
        require(
            !self.folder.as_os_str().is_empty(),
            "embedded.folder",
            "not set",
        )?;
        require_valid(self.storage_max_bytes > 0, "embedded.storage_max_bytes")?;

        self.router_urls()?;
        gateways::check(&self.public_gateways)?;
        gateways::check_links(&self.dnslinks)?;

        let open = self
            .api_listen_multiaddress
            .iter()
            .find(|addr| !is_local(addr));
        match open {
            Some(addr) if self.api_token.is_empty() => Err(Error::InvalidValue(
                "embedded.api_listen_multiaddress",
                addr.to_string(),
                "can be reached by others: it needs embedded.api_token",
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::section::addr_texts;
    use super::super::{Config, Consensus, Engine, Env};
    use super::*;

    fn parse(section: &str, env: &[(&str, &str)]) -> Result<Embedded, Error> {
        let config_dir = Path::new("/x");
        let text = Config::defaults(Consensus::Crdt, Engine::Lmdb, config_dir).to_json();
        let text = text.replacen(
            "\"ipfshttp\": {",
            &format!("\"embedded\": {section}, \"ipfshttp\": {{"),
            1,
        );
        let env: Env = env
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect();
        let config = Config::parse(&text, config_dir, &env)?;
        assert!(config.embedded.present);
        Ok(config.embedded.value)
    }

    #[test]
    fn missing_keys_get_defaults_and_empty_lists_stay_empty() {
        assert_eq!(parse("{}", &[]).unwrap(), Embedded::default());
        assert_eq!(Embedded::default().bootstrap.len(), BOOTSTRAP.len());
        assert!(
            !Embedded::default()
                .bootstrap
                .iter()
                .any(Multiaddr::is_empty)
        );
        let own = parse(r#"{"bootstrap": [], "mdns": false, "folder": "here"}"#, &[]).unwrap();
        assert!(own.bootstrap.is_empty() && !own.mdns);
        assert_eq!(own.path(Path::new("/x")), Path::new("/x/here"));
        assert_eq!(own.swarm_listen_multiaddress.len(), 4);
    }

    #[test]
    fn env_overrides_embedded_section() {
        let own = parse(
            "{}",
            &[
                ("CLUSTER_EMBEDDED_STORAGEMAXBYTES", "5"),
                (
                    "CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS",
                    "/ip4/127.0.0.1/tcp/0",
                ),
                ("CLUSTER_EMBEDDED_BOOTSTRAP", ""),
                ("CLUSTER_EMBEDDED_MDNS", "false"),
            ],
        );
        let own = own.unwrap();
        assert_eq!(
            (own.storage_max_bytes, own.mdns, own.bootstrap.len()),
            (5, false, 0)
        );
        assert_eq!(
            addr_texts(&own.swarm_listen_multiaddress),
            ["/ip4/127.0.0.1/tcp/0"]
        );
    }

    #[test]
    fn the_public_router_is_used_only_on_the_public_network() {
        let routers = |section: &str, env: &[(&str, &str)]| -> Vec<String> {
            parse(section, env)
                .unwrap()
                .router_urls()
                .unwrap()
                .into_iter()
                .map(String::from)
                .collect()
        };
        assert_eq!(routers("{}", &[]), ["https://cid.contact/"]);
        assert!(routers(r#"{"bootstrap": []}"#, &[]).is_empty());
        let quic = "/ip4/104.131.131.82/udp/4001/quic-v1/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ";
        let other =
            "/ip4/11.1.0.1/tcp/4001/p2p/12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";
        for (addr, n_routers) in [(quic, 1), ("/dnsaddr/bootstrap.libp2p.io", 1), (other, 0)] {
            assert_eq!(
                routers("{}", &[("CLUSTER_EMBEDDED_BOOTSTRAP", addr)]).len(),
                n_routers,
                "{addr}"
            );
        }
        assert!(routers(r#"{"delegated_routers": []}"#, &[]).is_empty());
        assert!(routers("{}", &[("CLUSTER_EMBEDDED_DELEGATEDROUTERS", "")]).is_empty());
        let own = r#"{"bootstrap": [], "delegated_routers": ["auto", "http://10.0.0.1:8190"]}"#;
        assert_eq!(routers(own, &[]), ["http://10.0.0.1:8190/"]);
        let refused = parse(r#"{"delegated_routers": ["cid.contact"]}"#, &[])
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(r#"embedded.delegated_routers: "cid.contact" is neither"#),
            "{refused}"
        );
        assert!(
            !parse(r#"{"http_retrieval": false}"#, &[])
                .unwrap()
                .http_retrieval
        );
    }

    #[test]
    fn remotely_reachable_rpc_requires_token() {
        let refused = parse(
            r#"{"api_listen_multiaddress": "/ip4/0.0.0.0/tcp/5001"}"#,
            &[],
        )
        .unwrap_err()
        .to_string();
        assert!(refused.contains("it needs embedded.api_token"), "{refused}");
        let open = r#"{"api_listen_multiaddress": "/ip4/0.0.0.0/tcp/5001", "api_token": "x"}"#;
        assert_eq!(parse(open, &[]).unwrap().api_token, "x");
        assert!(
            parse(
                r#"{"api_listen_multiaddress": "/ip4/127.0.0.1/tcp/5001"}"#,
                &[]
            )
            .is_ok()
        );
        assert!(
            parse(r#"{"provide_strategy": "roots"}"#, &[])
                .unwrap()
                .provide_strategy
                .has_roots
        );
        let refused = parse(r#"{"provide_strategy": "some"}"#, &[])
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("embedded.provide_strategy: unknown"),
            "{refused}"
        );
        let refused = parse(r#"{"api_listen_multiaddress": "nope"}"#, &[])
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("embedded.api_listen_multiaddress"),
            "{refused}"
        );
    }

    #[test]
    fn gateway_settings_accept_snake_case_and_kubo_keys() {
        assert!(Embedded::default().known_gateways()["localhost"].use_subdomains);
        let section = r#"{"no_fetch": true, "dnslinks": {"docs.example.org": "/ipfs/bafkqaaa/x"}, "public_gateways": {
            "example.com": {"use_subdomains": true, "paths": ["/ipfs"]},
            "Example.net": {"UseSubdomains": false, "NoDNSLink": true, "DeserializedResponses": false},
            "localhost": null}}"#;
        let own = parse(section, &[]).unwrap();
        assert_eq!(
            (own.no_fetch, own.dnslinks["docs.example.org"].as_str()),
            (true, "/ipfs/bafkqaaa/x")
        );
        let known = own.known_gateways();
        assert_eq!(
            known.keys().collect::<Vec<_>>(),
            ["example.com", "example.net"]
        );
        assert_eq!(
            (
                known["example.com"].use_subdomains,
                known["example.com"].paths.len()
            ),
            (true, 1)
        );
        assert!(known["example.net"].no_dnslink && !known["example.net"].deserialized_responses);
        let variables = [
            (
                "CLUSTER_EMBEDDED_PUBLICGATEWAYS",
                r#"{"a.example": {"use_subdomains": true}}"#,
            ),
            (
                "CLUSTER_EMBEDDED_DNSLINKS",
                "one.example:/ipfs/bafkqaaa,two.example:/ipns/one.example",
            ),
            ("CLUSTER_EMBEDDED_NOFETCH", "false"),
        ];
        let own = parse(section, &variables).unwrap();
        assert_eq!(
            own.known_gateways().keys().collect::<Vec<_>>(),
            ["a.example", "localhost"]
        );
        assert_eq!((own.dnslinks.len(), own.no_fetch), (2, false));
        for (section, expected) in [
            (
                r#"{"public_gateways": {"a": {"subdomains": true}}}"#,
                "there is no key \"subdomains\"",
            ),
            (
                r#"{"public_gateways": {"a": {"use_subdomains": "yes"}}}"#,
                "a.use_subdomains of type bool",
            ),
            (
                r#"{"public_gateways": {"127.0.0.1": {"use_subdomains": true}}}"#,
                "use_subdomains needs a name",
            ),
            (
                r#"{"public_gateways": {"http://a": {}}}"#,
                "is no name of a host",
            ),
            (
                r#"{"public_gateways": {"a": {"paths": ["ipfs"]}}}"#,
                "\"ipfs\", which does not begin with a slash",
            ),
            (
                r#"{"dnslinks": {"a.example": "/ipfs/x"}}"#,
                "which begins with no CID",
            ),
            (
                r#"{"dnslinks": {"a.example": "bafkqaaa"}}"#,
                "which is no path of content",
            ),
        ] {
            let refused = parse(section, &[]).unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn embedded_section_is_written_only_if_present() {
        let mut config = Config::defaults(Consensus::Crdt, Engine::Lmdb, Path::new("/x"));
        assert!(!config.to_json().contains("\"embedded\""));
        config.embedded.present = true;
        config.ipfshttp.present = false;
        config.embedded.no_fetch = true;
        config.embedded.http_retrieval = false;
        config.embedded.delegated_routers.clear();
        let gateway = PublicGateway {
            use_subdomains: true,
            ..PublicGateway::default()
        };
        config.embedded.public_gateways = [
            ("a.example".into(), Some(gateway)),
            ("localhost".into(), None),
        ]
        .into();
        config.embedded.dnslinks = [("b.example".into(), "/ipfs/bafkqaaa".into())].into();
        let text = config.to_json();
        assert!(
            text.contains("\"storage_max_bytes\": 10000000000"),
            "{text}"
        );
        let again = Config::parse(&text, Path::new("/x"), &Env::default()).unwrap();
        assert_eq!(again.embedded, config.embedded);
    }
}
