//! Address filters: the ranges that the embedded node does not dial on the word of strangers.
//!
//! The filter applies after DNS resolution, so a name cannot lead into a filtered range. Addresses
//! that come from the operator are exempt by their host and port, and not by their peer ID, which
//! anybody can name.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use cluster_types::Multiaddr;
use cluster_types::api::failure::dial::ADDRESS_FILTERS;

use super::addrs;

/// Returns the addresses that may be dialled despite the filter. It runs on the swarm's event loop.
pub type Exemptions = Box<dyn Fn() -> Vec<Multiaddr> + Send + Sync>;

/// A set of IP ranges that must not be dialled. The default allows everything. Clones share the
/// exemptions.
#[derive(Clone, Default)]
pub struct AddressFilter {
    ranges: Arc<[Multiaddr]>,
    exemptions: Arc<OnceLock<Exemptions>>,
}

/// The error of a dial that the filter has refused.
#[derive(Debug, thiserror::Error)]
#[error("{ip} is in the range {range} of ipfs_connector.network.{ADDRESS_FILTERS}")]
pub struct Filtered {
    ip: IpAddr,
    range: Multiaddr,
}

impl AddressFilter {
    /// Creates a filter from ranges such as `/ip4/10.0.0.0/ipcidr/8`.
    pub fn new(ranges: Vec<Multiaddr>) -> Self {
        Self {
            ranges: ranges.into(),
            exemptions: Arc::default(),
        }
    }

    /// Sets the function that lists the exempt addresses. Only the first call has an effect.
    pub fn exempt(&self, exemptions: Exemptions) {
        let _ = self.exemptions.set(exemptions);
    }

    /// Whether the filter has no range, and so allows everything.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Fails if an IP address is in a filtered range. An IPv4 address in IPv6 notation counts as
    /// IPv4.
    pub fn check(&self, ip: IpAddr) -> Result<(), Filtered> {
        let ip = ip.to_canonical();
        let addr = Multiaddr::from(ip);
        match self
            .ranges
            .iter()
            .find(|range| addrs::is_masked(&addr, range))
        {
            Some(range) => Err(Filtered {
                ip,
                range: range.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Whether the result of resolving `addr` must be checked, because `addr` is neither harmless
    /// nor exempt.
    pub(super) fn applies_to(&self, addr: &Multiaddr) -> bool {
        let is_suspect = !self.is_empty()
            && (addrs::is_dns(addr) || addrs::ips(addr).any(|ip| self.check(ip).is_err()));
        if !is_suspect {
            return false;
        }

        // An exemption names one host, so it cannot cover an address with several.
        let n_names = addr
            .protocol_stack()
            .filter(|name| name.starts_with("dns"))
            .count();
        let n_hosts = addrs::ips(addr).count() + n_names;
        n_hosts > 1 || !self.is_exempt(addr)
    }

    /// Whether an exempt address has the same host and port as `addr`.
    fn is_exempt(&self, addr: &Multiaddr) -> bool {
        let is_same_socket = |exempt: &Multiaddr| exempt.iter().take(2).eq(addr.iter().take(2));
        self.exemptions
            .get()
            .is_some_and(|list| list().iter().any(is_same_socket))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exempt_host_and_port_escape_a_range() {
        let addr = |text: &str| text.parse::<Multiaddr>().unwrap();
        let filter = AddressFilter::new(vec![addr("/ip4/10.0.0.0/ipcidr/8")]);
        filter.exempt(Box::new(move || {
            vec![
                addr("/ip4/10.0.0.7/tcp/4001/ws"),
                addr("/dns4/a.test/tcp/1"),
            ]
        }));
        for (text, is_checked) in [
            ("/ip4/10.0.0.7/tcp/4001", false),
            ("/ip4/10.0.0.7/tcp/22", true),
            ("/ip4/10.0.0.7/udp/4001/quic-v1", true),
            ("/ip6/::ffff:10.0.0.8/tcp/4001", true),
            ("/ip4/11.0.0.1/tcp/4001", false),
            ("/dns4/a.test/tcp/1", false),
            ("/dns4/b.test/tcp/1", true),
            ("/ip4/11.0.0.1/tcp/1/ip4/10.0.0.8/tcp/22", true),
            ("/ip4/10.0.0.7/tcp/4001/ip4/10.0.0.8/tcp/22", true),
        ] {
            assert_eq!(filter.applies_to(&addr(text)), is_checked, "{text}");
        }
        assert!(!AddressFilter::default().applies_to(&addr("/dns4/b.test/tcp/1")));
    }
}
