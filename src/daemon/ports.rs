//! Detects port conflicts before startup. All conflicts are reported in one error, which suggests
//! free ports.
//!
//! A follower takes free ports instead, because its ports come from a template that its user cannot
//! edit.

use std::io::ErrorKind::{AddrInUse, AddrNotAvailable};
use std::net::{IpAddr, UdpSocket};

use cluster_compat::config::Config;
use cluster_compat::http::Error as HttpError;
use cluster_compat::http::dial::{Endpoint, endpoint};
use cluster_compat::types::Multiaddr;
use libp2p::multiaddr::Protocol;
use net::ports::{check_free, moved};
use tracing::info;

use super::Error;
use super::judgement::{Fault, NODE_STEP};

/// Configuration key of the libp2p listen addresses. Their port conflicts get a different error
/// message than those of HTTP listeners.
const SWARM: &str = "cluster.listen_multiaddress";

/// A setting with listen addresses: the startup step named in its error message, and its
/// configuration key, environment variable and value.
#[derive(Clone, Copy)]
struct ListenSetting<'a> {
    step: &'static str,
    key: &'static str,
    variable: &'static str,
    addrs: &'a [Multiaddr],
}

/// A port that another program uses.
pub(crate) struct Conflict {
    step: &'static str,
    cause: String,
    /// How to use free ports instead.
    pub(crate) advice: String,
}

impl Conflict {
    /// Returns the error without the advice.
    pub(crate) fn headline(&self) -> Error {
        Error::step(self.step)(&self.cause)
    }
}

impl From<Conflict> for Error {
    fn from(conflict: Conflict) -> Self {
        Self::step(conflict.step)(format!("{}\n{}", conflict.cause, conflict.advice))
    }
}

/// Replaces the ports in `addrs` that are in use by free ones, and logs each change. Call this
/// right before binding, so that followers which start at the same time see each other's ports.
pub(super) fn take_free(what: &str, addrs: &mut Vec<Multiaddr>) {
    let Some(free) = moved(addrs) else { return };
    for (old, new) in addrs.iter().zip(&free).filter(|(old, new)| old != new) {
        info!(target: "service", "another program listens on {old}: {what} takes {new}");
    }
    *addrs = free;
}

/// Fails if another program is listening on one of the peer's ports.
pub(crate) fn check(config: &Config) -> Result<(), Conflict> {
    check_settings(config, listen_settings(config))
}

/// Like [`check`], but leaves out the swarm's ports, which a follower replaces with [`take_free`].
pub(super) fn check_follower(config: &Config) -> Result<(), Conflict> {
    let mut settings = listen_settings(config);
    settings.retain(|setting| setting.key != SWARM);
    check_settings(config, settings)
}

/// Returns the listen addresses that cannot work, whatever other programs do.
pub(super) fn faults(config: &Config, has_node: bool) -> Vec<Fault> {
    let mut settings = listen_settings(config);
    if has_node {
        settings.extend(node_settings(config));
    }

    let mut faults = Vec::new();
    for (at, setting) in settings.iter().enumerate() {
        for addr in setting.addrs {
            let cause =
                overlap(setting.key, addr, &settings[..at]).or_else(|| setting.refusal(addr));
            let step = setting.step;
            faults.extend(cause.map(|cause| Fault { step, cause }));
        }
    }

    if has_node {
        faults.extend(node_overlaps(config, &settings));
    }
    faults
}

/// The node's gateway and swarm leave a port only if it is in use before the peer starts.
fn node_overlaps(config: &Config, settings: &[ListenSetting<'_>]) -> Vec<Fault> {
    let node = &config.embedded;
    let gateway = ListenSetting {
        step: NODE_STEP,
        key: "ipfs_connector.embedded.gateway_listen_multiaddress",
        variable: "CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS",
        addrs: &node.gateway_listen_multiaddress,
    };
    let swarm = ListenSetting {
        step: NODE_STEP,
        key: "ipfs_connector.embedded.swarm_listen_multiaddress",
        variable: "CLUSTER_EMBEDDED_SWARMLISTENMULTIADDRESS",
        addrs: &node.swarm_listen_multiaddress,
    };

    let mut others = settings.to_vec();
    others.retain(|setting| setting.key.starts_with("api."));
    let mut faults = Vec::new();
    for setting in [gateway, swarm] {
        for addr in setting.addrs {
            let step = setting.step;
            let cause = overlap(setting.key, addr, &others);
            faults.extend(cause.map(|cause| Fault { step, cause }));
        }
        others.push(setting);
    }
    faults
}

impl ListenSetting<'_> {
    /// Returns why an HTTP server cannot listen on `addr`. The swarm skips such an address.
    fn refusal(&self, addr: &Multiaddr) -> Option<String> {
        if self.key == SWARM {
            return None;
        }

        let ip = match endpoint(addr) {
            Ok(Endpoint::Ip(ip, _)) => ip,
            Ok(_) => return None,
            Err(cause) => return Some(cause.to_string()),
        };
        let source = UdpSocket::bind((ip, 0)).err()?;
        let is_foreign = source.kind() == AddrNotAvailable;
        let address = addr.clone();
        is_foreign.then(|| HttpError::Bind { address, source }.to_string())
    }
}

/// Describes the conflict if one of the `others` needs the port of `addr` too.
fn overlap(key: &str, addr: &Multiaddr, others: &[ListenSetting<'_>]) -> Option<String> {
    let (ip, port) = fixed_socket(addr)?;
    let overlaps = |(other_ip, other_port): (IpAddr, u16)| {
        let has_wildcard = ip.is_unspecified() || other_ip.is_unspecified();
        let is_same_family = ip.is_ipv4() == other_ip.is_ipv4();
        port == other_port && (ip == other_ip || has_wildcard && is_same_family)
    };

    let other = others
        .iter()
        .find(|other| other.addrs.iter().filter_map(fixed_socket).any(overlaps))?;
    Some(format!(
        "{} and {key} both listen on port {port}; give one of them another port",
        other.key
    ))
}

fn fixed_socket(addr: &Multiaddr) -> Option<(IpAddr, u16)> {
    match endpoint(addr) {
        Ok(Endpoint::Ip(ip, port @ 1..)) => Some((ip, port)),
        _ => None,
    }
}

/// Returns the listeners of the embedded node that do not move to a free port by themselves.
fn node_settings(config: &Config) -> [ListenSetting<'_>; 2] {
    [
        ListenSetting {
            step: NODE_STEP,
            key: "ipfs_connector.embedded.api_listen_multiaddress",
            variable: "CLUSTER_EMBEDDED_APILISTENMULTIADDRESS",
            addrs: &config.embedded.api_listen_multiaddress,
        },
        ListenSetting {
            step: NODE_STEP,
            key: "ipfs_connector.names.listen_multiaddress",
            variable: "CLUSTER_NAMES_LISTENMULTIADDRESS",
            addrs: &config.names.listen_multiaddress,
        },
    ]
}

fn check_settings(
    config: &Config,
    listen_settings: Vec<ListenSetting<'_>>,
) -> Result<(), Conflict> {
    // Only TCP addresses are checked, because the libp2p host has no other transport.
    let is_in_use = |addr: &&Multiaddr| is_tcp(addr) && check_free(addr).is_err();
    let first = listen_settings
        .iter()
        .find_map(|setting| Some((setting, setting.addrs.iter().find(is_in_use)?)));
    let Some((setting, addr)) = first else {
        return Ok(());
    };

    let cause = match check_free(addr) {
        Err(cause) if setting.key == SWARM => cause.to_string(),
        _ => HttpError::Bind {
            address: addr.clone(),
            source: AddrInUse.into(),
        }
        .to_string(),
    };

    let (keys, variables) = suggest_free_ports(&listen_settings);
    if keys.is_empty() {
        // No conflict remains, because the other program released the port after the first check.
        return Ok(());
    }

    let file = config.folder.join("service.json");
    let advice = format!(
        "Another program listens there. To use free ports once, put this before the command:\n    {}\n\
         To change them permanently, set {} in {}",
        variables.join(" "),
        keys.join(", "),
        file.display()
    );
    Err(Conflict {
        step: setting.step,
        cause,
        advice,
    })
}

/// Returns the keys of the settings that need other ports, and for each a `VARIABLE=addresses` with
/// free ones.
fn suggest_free_ports(listen_settings: &[ListenSetting<'_>]) -> (Vec<&'static str>, Vec<String>) {
    // Replacement ports are chosen for all addresses together, so that the error never suggests
    // another listener's port.
    let all: Vec<Multiaddr> = listen_settings
        .iter()
        .flat_map(|setting| setting.addrs)
        .filter(|addr| is_tcp(addr))
        .cloned()
        .collect();
    let mut free = moved(&all).unwrap_or(all).into_iter();

    let mut keys = Vec::new();
    let mut variables = Vec::new();
    for setting in listen_settings {
        let old: Vec<&Multiaddr> = setting.addrs.iter().filter(|addr| is_tcp(addr)).collect();
        let new: Vec<Multiaddr> = free.by_ref().take(old.len()).collect();
        if !new.iter().eq(old) {
            let new: Vec<String> = new.iter().map(Multiaddr::to_string).collect();
            variables.push(format!("{}={}", setting.variable, new.join(",")));
            keys.push(setting.key);
        }
    }
    (keys, variables)
}

fn is_tcp(addr: &Multiaddr) -> bool {
    addr.iter().any(|part| matches!(part, Protocol::Tcp(_)))
}

fn listen_settings(config: &Config) -> Vec<ListenSetting<'_>> {
    let rest = &config.restapi;
    let pinsvc = &config.pinsvcapi;
    let mut listen_settings = vec![ListenSetting {
        step: "creating libp2p host",
        key: SWARM,
        variable: "CLUSTER_LISTENMULTIADDRESS",
        addrs: &config.cluster.listen_multiaddress,
    }];

    if rest.present {
        listen_settings.push(ListenSetting {
            step: "creating REST API component",
            key: "api.restapi.http_listen_multiaddress",
            variable: "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS",
            addrs: &rest.http_listen_multiaddress,
        });
    }
    listen_settings.push(ListenSetting {
        step: "creating REST API component",
        key: "api.remote.listen_multiaddress",
        variable: "CLUSTER_REMOTE_LISTENMULTIADDRESS",
        addrs: &config.remote.listen_multiaddress,
    });
    if pinsvc.present {
        listen_settings.push(ListenSetting {
            step: "creating Pinning Service API component",
            key: "api.pinsvcapi.http_listen_multiaddress",
            variable: "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS",
            addrs: &pinsvc.http_listen_multiaddress,
        });
    }
    if config.ipfsproxy.present {
        listen_settings.push(ListenSetting {
            step: "creating IPFS Proxy component",
            key: "api.ipfsproxy.listen_multiaddress",
            variable: "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS",
            addrs: &config.ipfsproxy.listen_multiaddress,
        });
    }
    if config.metrics.enable_stats {
        listen_settings.push(ListenSetting {
            step: "setting up Metrics",
            key: "observations.metrics.prometheus_endpoint",
            variable: "CLUSTER_METRICS_PROMETHEUSENDPOINT",
            addrs: std::slice::from_ref(&config.metrics.prometheus_endpoint),
        });
    }
    listen_settings
}
