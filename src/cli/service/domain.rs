//! `up --domain`: opens the embedded node to the public under a host name or an IP address, behind
//! a reverse proxy on the same machine.
//!
//! The gateway and the secure WebSocket share that name and port 443. The proxy tells them apart by
//! `Upgrade`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use cluster_compat::config::{
    Config, Env, display_source, is_domain, with_connector_value, write_private,
};
use cluster_compat::types::Multiaddr;
use libp2p::multiaddr::Protocol;
use serde_json::{Value, json};

use crate::daemon::service_json::read_to_rewrite;

/// The global option that keeps the secrets of shares out of Caddy's log of failed requests.
const HIDE_SHARES: &str = "\tlog default {\n\
    \t\tformat filter {\n\
    \t\t\twrap json\n\
    \t\t\tfields {\n\
    \t\t\t\trequest>uri regexp ^/share/[^/]+ /share/SECRET\n\
    \t\t\t}\n\
    \t\t}\n\
    \t}\n";

/// The port of a new WebSocket listener, unless it is in use.
const WEBSOCKET_PORT: u16 = 4002;
/// The directory of the denylists, in the configuration directory.
const DENYLISTS: &str = "denylists";

/// The value of `--domain`.
pub(super) enum Domain {
    /// A host name, in lower case.
    Name(String),
    Ip(IpAddr),
}

impl Domain {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if is_domain(text) {
            return Ok(Self::Name(text.to_ascii_lowercase()));
        }

        let is_public =
            |ip: IpAddr| net::is_public(&ip.into()) && !ip.is_unspecified() && !ip.is_multicast();
        let parsed = text.trim_matches(['[', ']']).parse::<IpAddr>();
        match parsed.map(|ip| ip.to_canonical()) {
            Ok(ip) if is_public(ip) => Ok(Self::Ip(ip)),
            Ok(_) => Err(format!(
                "--domain {text} is not a public address, so it gets no certificate; give the \
                 address under which the internet reaches this machine"
            )),
            Err(_) => Err(format!(
                "--domain {text:?} is not a host name or an IP address; write it as \
                 ipfs.example.org, without a scheme or a port"
            )),
        }
    }

    /// Returns the host as it is written in a URL.
    fn host(&self) -> String {
        match self {
            Self::Name(name) => name.clone(),
            Self::Ip(IpAddr::V4(ip)) => ip.to_string(),
            Self::Ip(IpAddr::V6(ip)) => format!("[{ip}]"),
        }
    }

    /// Changes `config` and its file at `path`, and returns the text for the user, which includes
    /// the Caddyfile. If the domain is the latest one, the operator's later changes are kept.
    /// Performs blocking I/O.
    pub(super) fn apply(
        &self,
        config: &mut Config,
        path: &Path,
        env: &Env,
    ) -> Result<String, String> {
        let name = &self.host();
        let mut sites = config.names.hosts.keys();
        if sites.any(|host| host.eq_ignore_ascii_case(name)) {
            return Err(format!(
                "--domain {name} is a site in ipfs_connector.names.hosts; choose another name"
            ));
        }
        let gateway = local_socket(
            &config.embedded.gateway_listen_multiaddress,
            &[],
            "gateway_listen_multiaddress",
        )?;

        let addrs = self.addresses();
        let announced = &config.network.append_announce_multiaddress;
        let is_web = |addr: &&Multiaddr| addr.iter().last() == Some(Protocol::Https);
        let [web, socket] = &addrs;
        let is_new = announced.iter().rfind(is_web) != Some(web) || !announced.contains(socket);
        if is_new {
            self.save(config, path)?;
            // The environment wins over the file, as it will at the next start.
            config
                .apply_env(env, true)
                .map_err(|cause| cause.to_string())?;
        }

        add_websocket(&mut config.embedded.swarm_listen_multiaddress);
        add_missing(&mut config.network.append_announce_multiaddress, addrs);
        let websocket = local_socket(
            &config.embedded.swarm_listen_multiaddress,
            &["ws"],
            "swarm_listen_multiaddress",
        )?;

        let changed = if is_new {
            format!("Saved the settings for {name} in {}.\n", path.display())
        } else {
            String::new()
        };
        Ok(changed + &self.instructions(gateway, websocket))
    }

    fn instructions(&self, gateway: SocketAddr, websocket: SocketAddr) -> String {
        let host = self.host();
        let routes = format!(
            "\t@websocket header_regexp Upgrade (?i)^websocket$\n\
             \treverse_proxy @websocket {websocket}\n\
             \treverse_proxy {gateway}\n"
        );

        let Self::Ip(ip) = self else {
            return format!(
                "To serve the public, point {host} at this machine, open ports 80, 443 and 4001, \
                 and put this into /etc/caddy/Caddyfile:\n\n\
                 {{\n{HIDE_SHARES}}}\n\n\
                 {host} {{\n{routes}}}\n\n"
            );
        };

        // A browser names no server if it dials an address, which behind NAT is not the machine's
        // own. Let's Encrypt certifies addresses only in its short-lived profile.
        format!(
            "To serve the public, open ports 80, 443 and 4001, install Caddy 2.11 or later, and \
             put this into /etc/caddy/Caddyfile:\n\n\
             {{\n\
             \tdefault_sni {ip}\n\
             {HIDE_SHARES}\
             }}\n\n\
             {host} {{\n\
             \ttls {{\n\
             \t\tissuer acme {{\n\
             \t\t\tprofile shortlived\n\
             \t\t}}\n\
             \t}}\n\
             {routes}}}\n\n"
        )
    }

    fn addresses(&self) -> [Multiaddr; 2] {
        let host = match self {
            Self::Name(name) => Multiaddr::from(Protocol::Dns4(name.into())),
            Self::Ip(ip) => Multiaddr::from(*ip),
        };

        let port = host.with(Protocol::Tcp(443));
        [
            port.clone().with(Protocol::Https),
            port.with(Protocol::Tls).with(Protocol::Ws("/".into())),
        ]
    }

    fn save(&self, config: &mut Config, path: &Path) -> Result<(), String> {
        add_websocket(&mut config.embedded.swarm_listen_multiaddress);

        config.network.present = true;
        let network = &mut config.network.value;
        network.cluster_only_gateway = true;
        network.routing_api = true;
        network.gateway_allowed_origins = vec!["*".to_owned()];
        add_missing(&mut network.denylists, [DENYLISTS.to_owned()]);
        add_missing(&mut network.address_filters, ["server".to_owned()]);

        // The URLs of shares use the last domain of the list.
        let addrs = self.addresses();
        let announced = &mut network.append_announce_multiaddress;
        announced.retain(|addr| !addrs.contains(addr));
        announced.extend(addrs);

        if let Self::Name(name) = self
            && !network.gateway_allowed_hosts.is_empty()
        {
            add_missing(&mut network.gateway_allowed_hosts, [name.clone()]);
        }

        let texts = |addrs: &[Multiaddr]| addrs.iter().map(ToString::to_string).collect::<Value>();
        let values = [
            (
                "embedded",
                "swarm_listen_multiaddress",
                texts(&config.embedded.swarm_listen_multiaddress),
            ),
            (
                "network",
                "append_announce_multiaddress",
                texts(&network.append_announce_multiaddress),
            ),
            ("network", "cluster_only_gateway", json!(true)),
            ("network", "routing_api", json!(true)),
            (
                "network",
                "gateway_allowed_origins",
                json!(network.gateway_allowed_origins),
            ),
            (
                "network",
                "gateway_allowed_hosts",
                json!(network.gateway_allowed_hosts),
            ),
            ("network", "denylists", json!(network.denylists)),
            ("network", "address_filters", json!(network.address_filters)),
        ];

        let mut text = read_to_rewrite(path).map_err(|cause| cause.to_string())?;
        for (component, key, value) in &values {
            let Some(changed) = with_connector_value(&text, component, key, &value.to_string())
            else {
                let source = display_source(config.source.as_deref().unwrap_or("another file"));
                return Err(format!(
                    "--domain cannot change the configuration, because it comes from {source}; \
                     change it there"
                ));
            };
            text = changed;
        }

        // The directory comes first, because the node does not start if a denylist is missing.
        let lists = config.folder.join(DENYLISTS);
        std::fs::create_dir_all(&lists)
            .map_err(|cause| format!("cannot create {}: {cause}", lists.display()))?;
        write_private(path, &text).map_err(|cause| cause.to_string())
    }
}

fn add_missing<T: PartialEq>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>) {
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

/// Adds a WebSocket listener on the loopback interface, unless the proxy can use an existing one.
fn add_websocket(listeners: &mut Vec<Multiaddr>) {
    if listeners
        .iter()
        .all(|addr| socket_of(addr, &["ws"]).is_none())
    {
        let port = Multiaddr::from(Ipv4Addr::LOCALHOST).with(Protocol::Tcp(WEBSOCKET_PORT));
        let wanted = vec![port.with(Protocol::Ws("/".into()))];
        listeners.extend(net::ports::moved(&wanted).unwrap_or(wanted));
    }
}

/// Returns where a proxy reaches a listener that has a fixed TCP port, followed by exactly the
/// protocols `suffix`.
fn socket_of(addr: &Multiaddr, suffix: &[&str]) -> Option<SocketAddr> {
    let mut parts = addr.iter();
    let ip: IpAddr = match parts.next()? {
        Protocol::Ip4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        Protocol::Ip6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        Protocol::Ip4(ip) => ip.into(),
        Protocol::Ip6(ip) => ip.into(),
        _ => return None,
    };
    let Protocol::Tcp(port @ 1..) = parts.next()? else {
        return None;
    };

    let has_suffix = parts.map(|part| part.tag()).eq(suffix.iter().copied());
    has_suffix.then(|| SocketAddr::new(ip, port))
}

/// Returns the first suitable listener. Fails if its port is in use, because the node would move to
/// another port, and the proxy would expose the other program.
fn local_socket(listeners: &[Multiaddr], suffix: &[&str], key: &str) -> Result<SocketAddr, String> {
    let found = listeners
        .iter()
        .find_map(|addr| Some((addr, socket_of(addr, suffix)?)));

    let (addr, socket) = found.ok_or_else(|| {
        format!("--domain needs a fixed TCP port in ipfs_connector.embedded.{key}")
    })?;
    match net::ports::check_free(addr) {
        Ok(()) => Ok(socket),
        Err(cause) => Err(format!(
            "--domain needs {addr}: {cause}; choose a free port in ipfs_connector.embedded.{key}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use cluster_compat::config::{Consensus, Engine};

    use super::*;

    #[test]
    fn settings_are_saved_once_and_the_caddyfile_names_no_api() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("service.json");
        let env = Env::default();
        let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, dir.path());
        super::super::init::embed(&mut config);
        let gateway = test_support::free_port();
        config.embedded.gateway_listen_multiaddress =
            vec![format!("/ip4/0.0.0.0/tcp/{gateway}").parse().unwrap()];
        std::fs::write(&path, config.to_json()).unwrap();
        let domain = Domain::parse("IPFS.example.org").unwrap();
        let printed = domain.apply(&mut config, &path, &env).unwrap();
        assert!(
            printed.contains("\nipfs.example.org {\n")
                && printed.contains(&format!("proxy 127.0.0.1:{gateway}\n")),
            "{printed}"
        );
        assert_eq!(printed.matches("reverse_proxy").count(), 2);

        let text = std::fs::read_to_string(&path).unwrap();
        let mut saved = Config::parse(&text, dir.path(), &env).unwrap();
        assert!(saved.network.cluster_only_gateway && dir.path().join(DENYLISTS).is_dir());
        assert_eq!(saved.network.value, config.network.value);
        assert_eq!(
            saved.embedded.swarm_listen_multiaddress,
            config.embedded.swarm_listen_multiaddress
        );
        saved.network.address_filters.clear();
        domain.apply(&mut saved, &path, &env).unwrap();
        assert!(
            saved.network.address_filters.is_empty()
                && std::fs::read_to_string(&path).unwrap() == text
        );
        assert!(Domain::parse("a.example {").is_err());

        for name in ["new.example.org", "ipfs.example.org"] {
            let domain = Domain::parse(name).unwrap();
            domain.apply(&mut saved, &path, &env).unwrap();
            let announced = &saved.network.append_announce_multiaddress;
            assert!(announced.ends_with(&domain.addresses()), "{announced:?}");
        }
    }

    #[test]
    fn only_a_public_address_stands_in_for_a_name() {
        let socket = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        for (text, site, announced) in [
            ("11.0.0.7", "11.0.0.7", "/ip4/11.0.0.7/tcp/443/https"),
            ("2a00::7", "[2a00::7]", "/ip6/2a00::7/tcp/443/https"),
        ] {
            let domain = Domain::parse(text).unwrap();
            assert_eq!(domain.addresses()[0].to_string(), announced);

            let printed = domain.instructions(socket, socket);
            assert!(printed.contains(&format!("\n{site} {{\n")), "{printed}");
            assert!(printed.contains("profile shortlived"), "{printed}");
        }

        for text in [
            "192.168.1.2",
            "127.0.0.1",
            "0.0.0.0",
            "fd00::1",
            "::ffff:10.0.0.1",
        ] {
            let refusal = Domain::parse(text).err().unwrap();
            assert!(refusal.contains("not a public address"), "{refusal}");
        }
    }
}
