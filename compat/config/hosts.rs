//! Checks of the host names and listen addresses that several sections contain.

use std::net::IpAddr;

use cluster_types::go::quote::quote;
use http::uri::Authority;
use multiaddr::{Multiaddr, Protocol};

use super::Error;
use super::section::require;

/// Validates `allowed_hosts`: returns an error for an entry that no `Host` header can match.
pub fn check_allowed_hosts(section: &str, hosts: &[String]) -> Result<(), Error> {
    check_hosts(&format!("{section}.allowed_hosts"), hosts)
}

/// Like [`check_allowed_hosts`], for the list at the path `key`.
pub(super) fn check_hosts(key: &str, hosts: &[String]) -> Result<(), Error> {
    let is_valid = |host: &str| {
        let name = host.strip_prefix("*.").unwrap_or(host);
        name.parse::<IpAddr>().is_ok()
            || (name.parse::<Authority>().is_ok() && !name.contains(['*', '@']))
    };

    let rule = "is not a host name; write it as cluster.example.org or *.example.org";
    for host in hosts {
        require(is_valid(host), &quote(host), rule).map_err(|cause| Error::within(key, cause))?;
    }
    Ok(())
}

/// Returns whether an address is reachable only from this machine: loopback, `localhost` or a Unix
/// socket.
pub fn is_local(addr: &Multiaddr) -> bool {
    match addr.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.is_loopback(),
        Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => {
            name == "localhost"
        }
        Some(Protocol::Unix(_)) => true,
        _ => false,
    }
}
