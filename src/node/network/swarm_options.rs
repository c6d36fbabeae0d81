//! Turns the `ipfs_connector.network` section into the options of the swarm.

use std::path::Path;

use base::task::Tasks;
use cluster_config::{Embedded, NodeNetwork};
use cluster_types::Multiaddr;
use libp2p::multiaddr::Protocol;
use net::{AddressFilter, Certificate, SwarmOptions};

use crate::error::Error;

/// Returns the swarm's options. Fails if the certificate cannot be loaded, or if no listener would
/// use it.
pub(crate) async fn load(
    config: &Embedded,
    network: &NodeNetwork,
    dir: &Path,
    tasks: &Tasks,
) -> Result<SwarmOptions, Error> {
    let ranges = network.filtered_ranges().map_err(Error::start)?;
    let mut options = SwarmOptions {
        announce: config.announce_multiaddress.clone(),
        append_announce: network.append_announce_multiaddress.clone(),
        no_announce: network.no_announce_multiaddress.clone(),
        skips_port_mapping: !network.port_mapping,
        filter: AddressFilter::new(ranges),
        ..SwarmOptions::default()
    };
    for addr in &mut options.append_announce {
        // Operators copy addresses from `ipfs id`, which ends them with the peer ID.
        if matches!(addr.iter().last(), Some(Protocol::P2p(_))) {
            addr.pop();
        }
    }

    if let Some((chain, key)) = network.tls_paths(dir) {
        check_secure_listener(config)?;
        let certificate = Certificate::watch(chain, key, tasks).await;
        options.certificate = Some(
            certificate.map_err(|cause| Error::Start(format!("network.ssl_cert_file: {cause}")))?,
        );
    }

    Ok(options)
}

/// Fails if no listener would use a certificate.
pub(crate) fn check_secure_listener(config: &Embedded) -> Result<(), Error> {
    let is_secure = |addr: &Multiaddr| {
        addr.iter()
            .any(|part| matches!(part, Protocol::Tls | Protocol::Wss(_)))
    };
    if config.swarm_listen_multiaddress.iter().any(is_secure) {
        return Ok(());
    }

    Err(Error::Start(
        "network.ssl_cert_file is set, but nothing uses it: add an address such as \
         /ip4/0.0.0.0/tcp/4002/tls/ws to embedded.swarm_listen_multiaddress"
            .to_owned(),
    ))
}
