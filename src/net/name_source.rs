//! Decides where the names of a multiaddress are looked up.

use std::net::Ipv4Addr;

use cluster_types::Multiaddr;
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};
use hickory_resolver::Hosts;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::system_conf::read_system_conf;
use libp2p::multiaddr::Protocol;
use tracing::debug;

/// The C library and Go ask no name server about a name that the hosts file lists. Our resolver
/// would try the search domains first, and wait for a record of the other IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum NameSource {
    HostsFile,
    NameServers,
}

impl NameSource {
    /// Returns the hosts file if it lists every name in `addr`.
    pub(super) fn of(addr: &Multiaddr, hosts: &Hosts) -> Self {
        let needs_server = |part| match part {
            Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
                !is_listed(&name, hosts)
            }
            Protocol::Dnsaddr(_) => true,
            _ => false,
        };

        if addr.iter().any(needs_server) {
            Self::NameServers
        } else {
            Self::HostsFile
        }
    }

    /// Returns the configuration of a resolver that uses this source.
    pub(super) fn resolver_config(self) -> (ResolverConfig, ResolverOpts) {
        match self {
            Self::HostsFile => without_search_domains(Vec::new()),
            Self::NameServers => read_system_conf().unwrap_or_else(|cause| {
                // The C library and Go then ask a server on this machine.
                debug!(target: "swarm2", "no name server is configured: {cause}");
                let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
                without_search_domains(vec![local])
            }),
        }
    }
}

/// Returns the system's hosts file. A machine need not have one.
pub(super) fn read_hosts() -> Hosts {
    Hosts::from_system().unwrap_or_else(|cause| {
        debug!(target: "swarm2", "the hosts file cannot be read: {cause}");
        Hosts::default()
    })
}

fn is_listed(name: &str, hosts: &Hosts) -> bool {
    let Ok(name) = Name::from_utf8(name) else {
        return false;
    };

    [RecordType::A, RecordType::AAAA]
        .into_iter()
        .map(|kind| Query::query(name.clone(), kind))
        .any(|query| hosts.lookup_static_host(&query).is_some())
}

fn without_search_domains(servers: Vec<NameServerConfig>) -> (ResolverConfig, ResolverOpts) {
    let config = ResolverConfig::from_parts(None, Vec::new(), servers);
    (config, ResolverOpts::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_whose_names_are_all_listed_needs_no_name_server() {
        let mut hosts = Hosts::default();
        let file = "10.0.0.1 nas nas.example.org\nfd00::2 pi\n";
        hosts.read_hosts_conf(file.as_bytes()).unwrap();

        for (addr, source) in [
            ("/dns/nas/tcp/9096", NameSource::HostsFile),
            ("/dns4/NAS.example.org./tcp/9096", NameSource::HostsFile),
            ("/dns/pi/tcp/9096", NameSource::HostsFile),
            ("/dns/other/tcp/9096", NameSource::NameServers),
            (
                "/dns/nas/tcp/1/p2p-circuit/dns/other",
                NameSource::NameServers,
            ),
            ("/dnsaddr/nas.example.org", NameSource::NameServers),
        ] {
            let found = NameSource::of(&addr.parse().unwrap(), &hosts);
            assert_eq!(found, source, "{addr}");
        }
    }
}
