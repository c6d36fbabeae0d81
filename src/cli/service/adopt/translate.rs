//! Translates Kubo's settings into changes of `service.json`, and names what it cannot translate.
//!
//! A value that the peer's operator has changed is kept. No line quotes a secret.

use cluster_compat::config::{
    Config, Consensus, Embedded, Engine, Env, Error, Import, NodeNetwork, with_value,
};
use cluster_compat::go::time::Duration;
use cluster_compat::types::{Multiaddr, parse_multiaddr};
use libp2p::multiaddr::Protocol;
use serde_json::{Value, json};

use super::kubo_config::{Handling, KuboConfig, field};

#[cfg(test)]
mod tests;

/// The place of a key in `service.json`.
pub(super) type KeyPath = [&'static str; 3];

pub(super) const fn embedded(key: &'static str) -> KeyPath {
    ["ipfs_connector", "embedded", key]
}

pub(super) const fn network(key: &'static str) -> KeyPath {
    ["ipfs_connector", "network", key]
}

/// The result of the translation.
#[derive(Debug, Default)]
pub(super) struct Translation {
    pub(super) changes: Vec<(KeyPath, Value)>,
    /// The addresses of `Peering.Peers`, which the node keeps in its own directory.
    pub(super) peering: Vec<Multiaddr>,
    /// The names of Kubo's settings that are taken over.
    pub(super) taken: Vec<String>,
    /// The settings that are dropped and restrict nothing, each with the effect.
    pub(super) remarks: Vec<String>,
    /// The same for the settings that restrict something.
    pub(super) lost_restrictions: Vec<String>,
}

/// The peer that adopts Kubo's repository.
pub(super) struct Adopter<'a> {
    pub(super) config: &'a Config,
    pub(super) is_private: bool,
    /// Whether `adopt` creates the peer, whose APIs therefore did not exist before.
    pub(super) is_new: bool,
}

/// Whether a setting limits what others can do or learn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Restriction,
    Preference,
}

struct Translator<'a> {
    kubo: &'a KuboConfig,
    peer: Adopter<'a>,
    /// The peer's configuration and the default one, in JSON.
    own: Value,
    defaults: Value,
    result: Translation,
}

pub(super) fn translate(kubo: &KuboConfig, peer: Adopter<'_>) -> Translation {
    let defaults = Config::defaults(Consensus::Crdt, Engine::Pebble, &peer.config.folder);
    let mut translator = Translator {
        kubo,
        own: to_value(peer.config.clone()),
        defaults: to_value(defaults),
        peer,
        result: Translation::default(),
    };

    translator.listeners();
    translator.announced_addresses();
    translator.bootstrap();
    translator.peering();
    translator.connections();
    translator.routing();
    translator.resolvers();
    translator.providing();
    translator.gateway();
    translator.api();
    translator.import();

    for (name, handling) in kubo.dropped() {
        match handling {
            Handling::Named(effect) => translator.drop(Kind::Preference, &name, effect),
            Handling::Restriction(effect) => translator.drop(Kind::Restriction, &name, effect),
            Handling::Translated | Handling::Harmless => {}
        }
    }
    translator.result
}

fn to_value(mut config: Config) -> Value {
    config.embedded.present = true;
    config.network.present = true;
    config.import.present = true;
    serde_json::from_str(&config.to_json()).unwrap_or_default()
}

/// Returns whether a range such as `/ip4/10.0.0.0/ipcidr/8` has no address of the internet.
fn is_internal(range: &str) -> bool {
    let Ok(range) = parse_multiaddr(range) else {
        return false;
    };

    let mut server = NodeNetwork::default();
    server.address_filters = vec!["server".to_owned()];
    if server
        .filtered_ranges()
        .is_ok_and(|ranges| ranges.contains(&range))
    {
        return true;
    }

    match range.iter().collect::<Vec<_>>()[..] {
        [Protocol::Ip4(_), Protocol::Ipcidr(8..)] => !net::is_public(&range),
        // The internet is 2000::/3.
        [Protocol::Ip6(ip), Protocol::Ipcidr(3..)] => ip.segments()[0] >> 13 != 1,
        _ => false,
    }
}

fn value_at(config: &Value, path: KeyPath) -> &Value {
    path.into_iter().fold(config, |section, key| &section[key])
}

impl Translator<'_> {
    fn drop(&mut self, kind: Kind, name: &str, effect: &str) {
        let lines = match kind {
            Kind::Restriction => &mut self.result.lost_restrictions,
            Kind::Preference => &mut self.result.remarks,
        };
        lines.push(format!("{name}: {effect}"));
    }

    /// Gives the peer the value of Kubo's setting `name`, unless it has another one of its own.
    fn set(&mut self, kind: Kind, name: &str, path: KeyPath, value: Value) {
        let is_default = value_at(&self.own, path) == value_at(&self.defaults, path);
        self.replace(kind, name, path, value, is_default);
    }

    fn replace(&mut self, kind: Kind, name: &str, path: KeyPath, value: Value, is_free: bool) {
        let key = path[1..].join(".");
        let changed = match self.with_change(path, &value) {
            Ok(changed) => changed,
            Err(cause) => return self.drop(kind, name, &format!("{key} cannot take it: {cause}")),
        };
        if !is_free && value_at(&changed, path) != value_at(&self.own, path) {
            return self.drop(kind, name, &format!("the peer keeps its own {key}"));
        }

        self.result.changes.push((path, value));
        if !self.result.taken.iter().any(|taken| taken == name) {
            self.result.taken.push(name.to_owned());
        }
    }

    /// Returns the peer's configuration after a change, or why that would be invalid.
    fn with_change(&self, path: KeyPath, value: &Value) -> Result<Value, Error> {
        let text = with_value(&self.own.to_string(), &path, &value.to_string()).unwrap_or_default();
        let config = Config::parse(&text, &self.peer.config.folder, &Env::default());
        config.map(to_value)
    }

    /// Returns the usable addresses of one of Kubo's lists, and adds a remark about the others.
    fn usable_addrs(&mut self, name: &str, is_usable: impl Fn(&str) -> bool) -> Vec<String> {
        let (kept, dropped): (Vec<&str>, Vec<&str>) = self
            .kubo
            .strings(name)
            .into_iter()
            .filter(|addr| *addr != "auto")
            .partition(|addr| parse_multiaddr(addr).is_ok() && is_usable(addr));

        if !dropped.is_empty() {
            let remark = format!("of {name}: {}", dropped.join(" "));
            self.result.remarks.push(remark);
        }
        kept.into_iter().map(str::to_owned).collect()
    }

    /// Returns a function that tells whether both Kubo and the node have an address's transport.
    fn transport_check(&self) -> impl Fn(&str) -> bool + use<> {
        let is_on =
            |name: &str| *self.kubo.get(&format!("Swarm.Transports.Network.{name}")) != false;
        let has_tcp = is_on("TCP");
        // Private networks have no QUIC.
        let has_quic = is_on("QUIC") && !self.peer.is_private;

        move |addr| match addr.split('/').skip(3).collect::<Vec<_>>()[..] {
            ["tcp", _] => has_tcp,
            ["udp", _, "quic-v1"] => has_quic,
            _ => false,
        }
    }

    fn listeners(&mut self) {
        let name = "Addresses.Swarm";
        let listeners = self.usable_addrs(name, self.transport_check());
        let is_open =
            |addr: &String| addr.starts_with("/ip4/0.0.0.0/") || addr.starts_with("/ip6/::/");

        // `up` leaves only a part of the default addresses to a private node.
        let defaults = Embedded::default().swarm_listen_multiaddress;
        let own = &self.peer.config.embedded.swarm_listen_multiaddress;
        let is_free = !own.is_empty() && own.iter().all(|addr| defaults.contains(addr));

        let is_wider =
            own.iter().any(|addr| is_open(&addr.to_string())) && !listeners.iter().any(is_open);
        let kind = if is_wider || listeners.is_empty() {
            Kind::Restriction
        } else {
            Kind::Preference
        };
        self.replace(
            kind,
            name,
            embedded("swarm_listen_multiaddress"),
            json!(listeners),
            is_free,
        );
    }

    fn announced_addresses(&mut self) {
        for (name, path) in [
            ("Addresses.Announce", embedded("announce_multiaddress")),
            (
                "Addresses.AppendAnnounce",
                network("append_announce_multiaddress"),
            ),
        ] {
            let addrs = self.usable_addrs(name, self.transport_check());
            if !addrs.is_empty() {
                self.set(Kind::Preference, name, path, json!(addrs));
            }
        }

        let name = "Addresses.Announce";
        let is_taken = self.result.taken.iter().any(|taken| taken == name);
        let has_own = !self.peer.config.embedded.announce_multiaddress.is_empty();
        if !self.kubo.strings(name).is_empty() && !is_taken && !has_own {
            self.drop(
                Kind::Restriction,
                name,
                "the node announces the addresses of its machine",
            );
        }

        let name = "Addresses.NoAnnounce";
        let hidden = self.kubo.strings(name);
        if !hidden.is_empty() {
            self.set(
                Kind::Restriction,
                name,
                network("no_announce_multiaddress"),
                json!(hidden),
            );
        }
    }

    fn bootstrap(&mut self) {
        let defaults = Embedded::default().bootstrap;
        let names_peer = |addr: &str| addr.contains("/p2p/") || addr.contains("/ipfs/");
        let mut nodes = self.usable_addrs("Bootstrap", names_peer);

        let is_mainnet = !self.peer.is_private && self.kubo.strings("AutoConf.URL").is_empty();
        if is_mainnet && self.kubo.strings("Bootstrap").contains(&"auto") {
            nodes.extend(defaults.iter().map(ToString::to_string));
        }

        let own = &self.peer.config.embedded.bootstrap;
        let is_free = *own == defaults || (self.peer.is_private && own.is_empty());
        self.replace(
            Kind::Preference,
            "Bootstrap",
            embedded("bootstrap"),
            json!(nodes),
            is_free,
        );
    }

    fn peering(&mut self) {
        let name = "Peering.Peers";
        for peer in self.kubo.get(name).as_array().into_iter().flatten() {
            let id = field(peer, "ID").as_str().unwrap_or_default();
            let addrs = field(peer, "Addrs").as_array().into_iter().flatten();
            let mut addrs: Vec<&str> = addrs.filter_map(Value::as_str).collect();
            if addrs.is_empty() {
                addrs.push("");
            }

            for addr in addrs {
                let text = format!("{addr}/p2p/{id}");
                match parse_multiaddr(&text) {
                    Ok(addr) => self.result.peering.push(addr),
                    Err(_) => self.result.remarks.push(format!("of {name}: {text}")),
                }
            }
        }

        if !self.result.peering.is_empty() {
            self.result.taken.push(name.to_owned());
        }
    }

    fn connections(&mut self) {
        let name = "Discovery.MDNS.Enabled";
        if *self.kubo.get(name) == false {
            self.set(Kind::Restriction, name, embedded("mdns"), json!(false));
        }

        let name = "Swarm.DisableNatPortMap";
        if *self.kubo.get(name) == true {
            self.set(
                Kind::Restriction,
                name,
                network("port_mapping"),
                json!(false),
            );
        }

        let name = "Swarm.AddrFilters";
        let ranges = self.kubo.strings(name);
        if !ranges.is_empty() {
            // Kubo's profile `server` is meant to keep a node from scanning its own network.
            let kind = if ranges.iter().all(|range| is_internal(range)) {
                Kind::Preference
            } else {
                Kind::Restriction
            };

            // Filters only add up.
            let mut all = self.peer.config.network.address_filters.clone();
            all.retain(|own| !ranges.contains(&own.as_str()));
            all.extend(ranges.into_iter().map(str::to_owned));

            self.replace(
                Kind::Restriction,
                name,
                network("address_filters"),
                json!(all),
                true,
            );
            let effect = "the node does not dial these ranges, but accepts connections from them";
            self.drop(kind, name, effect);
        }
    }

    fn routing(&mut self) {
        let name = "Routing.Type";
        let routing = self.kubo.get(name).as_str().filter(|kind| !kind.is_empty());
        match routing.unwrap_or("auto") {
            "auto" | "dht" => {}
            "autoclient" | "dhtclient" | "dhtserver" => {
                self.drop(
                    Kind::Preference,
                    name,
                    "the node is a DHT server while it is reachable",
                );
            }
            _ => {
                let effect = "the node uses the DHT, and announces its content there";
                self.drop(Kind::Restriction, name, effect);
            }
        }

        let routers = "Routing.DelegatedRouters";
        let path = embedded("delegated_routers");
        if !matches!(routing, None | Some("auto" | "autoclient" | "delegated")) {
            self.set(Kind::Restriction, routers, path, json!([]));
        } else if !self.kubo.get(routers).is_null() && self.kubo.strings(routers) != ["auto"] {
            let urls = self.kubo.strings(routers).into_iter();
            let bases: Vec<_> = urls
                .filter_map(|url| url.split("/routing/v1").next())
                .collect();
            self.set(Kind::Restriction, routers, path, json!(bases));
        }

        let path = embedded("http_retrieval");
        if *self.kubo.get("HTTPRetrieval.Enabled") == false {
            self.set(
                Kind::Restriction,
                "HTTPRetrieval.Enabled",
                path,
                json!(false),
            );
        }
        for name in ["HTTPRetrieval.Allowlist", "HTTPRetrieval.Denylist"] {
            if !self.kubo.strings(name).is_empty() {
                self.result.changes.push((path, json!(false)));
                self.drop(
                    Kind::Preference,
                    name,
                    "the node fetches from no HTTP provider at all",
                );
            }
        }
    }

    fn resolvers(&mut self) {
        let name = "DNS.Resolvers";
        let mut resolvers = serde_json::Map::new();
        for (suffix, url) in self.kubo.get(name).as_object().into_iter().flatten() {
            let url = match url.as_str().unwrap_or_default() {
                // The node's default is the same.
                "auto" => continue,
                "" => "system",
                url => url,
            };
            resolvers.insert(suffix.clone(), json!(url));
        }

        if !resolvers.is_empty() {
            let path = network("dns_resolvers");
            self.set(Kind::Preference, name, path, resolvers.into());
        }
    }

    fn providing(&mut self) {
        let strategies = [
            "Provide.Strategy",
            "Reprovider.Strategy",
            "Provider.Strategy",
        ];
        let chosen = strategies
            .into_iter()
            .find_map(|name| Some((name, *self.kubo.strings(name).first()?)));
        if let Some((name, strategy)) = chosen.filter(|(_, strategy)| *strategy != "all") {
            self.set(
                Kind::Restriction,
                name,
                embedded("provide_strategy"),
                json!(strategy),
            );
        }

        for name in ["Provide.DHT.Interval", "Reprovider.Interval"] {
            let Some(interval) = self.kubo.get(name).as_str() else {
                continue;
            };
            let kind = match Duration::parse(interval) {
                Ok(Duration::ZERO) => Kind::Restriction,
                _ => Kind::Preference,
            };
            self.drop(kind, name, "the node announces its content every 22 hours");
        }
    }

    fn gateway(&mut self) {
        let name = "Addresses.Gateway";
        match self.kubo.strings(name)[..] {
            [] => self.set(
                Kind::Restriction,
                name,
                embedded("gateway_listen_multiaddress"),
                json!([]),
            ),
            ["/ip4/127.0.0.1/tcp/8080"] => {}
            ref addrs => {
                let is_unix = addrs.iter().all(|addr| addr.starts_with("/unix/"));
                let kind = if is_unix {
                    Kind::Restriction
                } else {
                    Kind::Preference
                };
                let effect = "the gateway listens on embedded.gateway_listen_multiaddress, which is \
                    127.0.0.1:9098 by default";
                self.drop(kind, name, effect);
            }
        }

        for (kind, name, path) in [
            (Kind::Restriction, "Gateway.NoFetch", embedded("no_fetch")),
            (
                Kind::Restriction,
                "Gateway.NoDNSLink",
                embedded("no_dnslink"),
            ),
            (
                Kind::Preference,
                "Gateway.ExposeRoutingAPI",
                network("routing_api"),
            ),
        ] {
            if *self.kubo.get(name) == true {
                self.set(kind, name, path, json!(true));
            }
        }

        self.public_gateways();
        self.gateway_headers();
    }

    fn public_gateways(&mut self) {
        let name = "Gateway.PublicGateways";
        let mut hosts = self.kubo.get(name).as_object().cloned().unwrap_or_default();
        if hosts.is_empty() {
            return;
        }

        // A host of Kubo serves no path by default, and inherits whether it serves files.
        let serves_files = *self.kubo.get("Gateway.DeserializedResponses") != false;
        for host in hosts.values_mut().filter(|host| host.is_object()) {
            let flag = |key: &str, default: bool| field(host, key).as_bool().unwrap_or(default);
            *host = json!({
                "paths": field(host, "Paths").as_array().cloned().unwrap_or_default(),
                "use_subdomains": flag("UseSubdomains", false),
                "no_dnslink": flag("NoDNSLink", false),
                "inline_dnslink": flag("InlineDNSLink", false),
                "deserialized_responses": flag("DeserializedResponses", serves_files),
            });
        }
        self.set(
            Kind::Restriction,
            name,
            embedded("public_gateways"),
            json!(hosts),
        );
    }

    fn gateway_headers(&mut self) {
        let headers = self
            .kubo
            .get("Gateway.HTTPHeaders")
            .as_object()
            .into_iter()
            .flatten();
        for header in headers.map(|(header, _)| header) {
            let name = format!("Gateway.HTTPHeaders.{header}");
            if header.to_ascii_lowercase().starts_with("access-control-") {
                self.drop(
                    Kind::Preference,
                    &name,
                    "web pages need network.gateway_allowed_origins",
                );
            } else {
                self.drop(
                    Kind::Restriction,
                    &name,
                    "the gateway does not send this header",
                );
            }
        }
    }

    fn api(&mut self) {
        let users = if self.peer.config.local.group_only {
            "every user in the peer's group"
        } else {
            "every user of this machine"
        };

        let name = "Addresses.API";
        let addrs = self.kubo.strings(name);
        if self.peer.is_new && addrs.iter().all(|addr| addr.starts_with("/unix/")) {
            let effect = format!("{users} can use the new peer's APIs, and remove pins");
            self.drop(Kind::Restriction, name, &effect);
        } else if addrs != ["/ip4/127.0.0.1/tcp/5001"] {
            self.drop(
                Kind::Preference,
                name,
                "Kubo's clients use the peer's proxy, on port 9095 by default",
            );
        }

        let name = "API.Authorizations";
        let secrets = self.kubo.get(name);
        if secrets.as_object().is_none_or(serde_json::Map::is_empty) {
            return;
        }

        let proxy = &self.peer.config.ipfsproxy;
        if proxy.require_token || !proxy.basic_auth_credentials.is_empty() {
            return self.drop(
                Kind::Preference,
                name,
                "the proxy keeps its own credentials",
            );
        }
        self.set(
            Kind::Restriction,
            name,
            ["api", "ipfsproxy", "authorizations"],
            secrets.clone(),
        );
        if self.peer.is_new {
            let effect = format!(
                "the secrets protect only the proxy, so {users} can remove pins through the new \
                 peer's REST API and pinning service"
            );
            self.drop(Kind::Restriction, name, &effect);
        }
    }

    fn import(&mut self) {
        let n_taken = self.result.taken.len();
        for (key, kubo_key, _) in Import::default().settings() {
            let mut value = self.kubo.get(&format!("Import.{kubo_key}")).clone();
            if key == "hamt_size_threshold" {
                if value.is_null() {
                    value = self
                        .kubo
                        .get("Internal.UnixFSShardingSizeThreshold")
                        .clone();
                }
                if value.is_number() {
                    value = json!(value.to_string());
                }
            }

            if !value.is_null() {
                self.set(
                    Kind::Preference,
                    "Import",
                    ["ipfs_connector", "import", key],
                    value,
                );
            }
        }

        if self.result.taken.len() > n_taken {
            let remark = "of Import: `ipfs add` through the proxy gives the same CIDs in kubo mode, \
                but ctl and the web UI keep their defaults, and the MFS its chunker";
            self.result.remarks.push(remark.to_owned());
        }
    }
}
