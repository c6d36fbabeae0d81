//! Starts a peer's embedded IPFS node. The other components depend on it, so it starts first and
//! stops last.

use cluster_compat::config::Config;
use cluster_types::{Cid, Pin};
use node::{Node, NodeArgs, NodeOptions, StoreStatus};
use tracing::{info, warn};
use wire::health::{FaultKind, StoreFault, StoreReport};

use super::{Error, RunArgs};

/// Starts the embedded node if it is enabled, and points the IPFS connector and the proxy at its
/// socket.
pub(super) async fn start(args: &mut RunArgs, gate: net::Gate) -> Result<Option<Node>, Error> {
    let RunArgs {
        config,
        folder,
        embedded,
        follows,
        ..
    } = args;
    if !config.embedded.present && !*embedded {
        return Ok(None);
    }

    if *follows {
        // The node moves its swarm and its gateway by itself.
        let addrs = &mut config.embedded.value.api_listen_multiaddress;
        super::ports::take_free("the RPC API of the embedded IPFS node", addrs);
    }

    let node_args = NodeArgs {
        config: config.embedded.value.clone(),
        folder: folder.clone(),
        keypair: None,
        is_alone: false,
    };
    let mut options = NodeOptions::from(&*config);
    options.has_collection_check = true;
    options.gate = gate;
    let node = Node::start(node_args, options).await;
    let node = node.map_err(Error::step("starting the embedded IPFS node"))?;

    if node.has_swarm_key() {
        super::privacy::record(config);
    }

    warn_of_other_daemons(config);
    config.ipfshttp.node_multiaddress = node.socket().clone();
    config.ipfsproxy.node_multiaddress = node.socket().clone();
    info!(target: "service", routine = true, "Embedded IPFS node: {}", node.peer());
    Ok(Some(node))
}

/// Returns the part of the block store's state that the health summary shows.
pub(super) fn store_report(status: StoreStatus) -> StoreReport {
    let StoreStatus {
        n_corrupt_blocks,
        n_damaged_pins,
        n_repaired_pins,
        faults,
        fault_kinds,
        ..
    } = status;

    let faults = faults.into_iter().zip(fault_kinds).map(|(text, kind)| {
        let kind = match kind {
            blockstore::FaultKind::Offline => FaultKind::Offline,
            blockstore::FaultKind::WriteFailed => FaultKind::WriteFailed,
            blockstore::FaultKind::DiskFull => FaultKind::DiskFull,
            blockstore::FaultKind::Other => FaultKind::Other,
        };
        StoreFault { kind, text }
    });

    StoreReport {
        n_corrupt_blocks,
        n_damaged_pins,
        n_repaired_pins,
        faults: faults.collect(),
    }
}

/// Returns the function that tells which parts of the denylists are not in force.
pub(super) fn denylist_fault(
    config: &Config,
    node: Option<&Node>,
) -> Option<Box<dyn Fn() -> String + Send + Sync>> {
    const IGNORED: &str = "ipfs_connector.network.denylists has no effect, because only the \
        embedded IPFS node applies it; give the lists to the IPFS daemon, and remove the key";

    match node {
        Some(node) => Some(Box::new(node.denylist_fault())),
        None if config.network.denylists.is_empty() => None,
        None => {
            warn!(target: "service", "{IGNORED}");
            Some(Box::new(|| IGNORED.to_owned()))
        }
    }
}

/// Warns about non-default IPFS daemon addresses in the configuration, which are ignored in favour
/// of the embedded node.
fn warn_of_other_daemons(config: &Config) {
    let unused = cluster_compat::config::IpfsHttp::default().node_multiaddress;
    for (section, addr) in [
        (
            "ipfs_connector.ipfshttp",
            &config.ipfshttp.node_multiaddress,
        ),
        ("api.ipfsproxy", &config.ipfsproxy.node_multiaddress),
    ] {
        if *addr != unused {
            warn!(
                target: "service",
                "{section}.node_multiaddress ({addr}) is not used: the embedded IPFS node is the \
                 daemon"
            );
        }
    }
}

/// Returns the list of the removed pins that the embedded node keeps while it has room.
pub(super) fn trash(cluster: &requests::Cluster) -> blockstore::gc::TrashList {
    let list = cluster.trash();
    let to_removal = |dag: peer::TrashedDag| blockstore::gc::Removal {
        root: dag.root,
        stamp: u64::try_from(dag.removed_at.unix_nanos() / 1000).unwrap_or(0),
        is_of_guest: dag.guest.is_some(),
    };
    Box::new(move |is_stored| Ok(list(is_stored)?.into_iter().map(to_removal).collect()))
}

/// Returns the embedded node's view of the pinset and the members.
pub(super) fn cluster_view(cluster: &requests::Cluster) -> node::ClusterView {
    let daemons = cluster.daemons_by_member();
    let member = |(peer, daemon, is_trusted)| node::Member::new(peer, daemon, is_trusted);
    let lookup = cluster.pin_lookup();
    let served_pin = move |cid: &Cid| Ok(lookup(cid)?.and_then(without_removed_folders));
    node::ClusterView::new(cluster.peer(), served_pin, move || {
        daemons().into_iter().map(member).collect()
    })
}

/// Returns a pin as it would be with an empty trash. What only a removed folder keeps is not the
/// cluster's content, so a cluster-only gateway does not serve it.
fn without_removed_folders(pin: Pin) -> Option<Pin> {
    let mut claims = pin.claims();
    let removed = claims.extract_if(.., |claim| claim.party.as_removed_folder().is_some());
    if removed.count() == 0 {
        return Some(pin);
    }

    claims.retain(|claim| !claim.is_given_up());
    (!claims.is_empty()).then(|| pin.with_only(claims))
}

#[cfg(test)]
mod tests {
    use cluster_types::{Claim, FolderHold, Party, PinMode, PinOptions};

    use super::*;

    #[test]
    fn gateway_serves_nothing_for_a_removed_folder() {
        let party = FolderHold::Version(1).party("papers").in_removed_folder(2);
        let removed = Claim::new(party, PinOptions::default());
        let mut direct = Claim::new(Party::users(), PinOptions::default());
        direct.options.mode = PinMode::Direct;

        let served_depth = |claims| {
            let mut pin = Pin::new(Cid::default());
            pin.set_claims(claims);
            without_removed_folders(pin).map(|pin| pin.max_depth)
        };
        assert_eq!(served_depth(vec![removed.clone()]), None);
        assert_eq!(served_depth(vec![removed, direct]), Some(0));
    }
}
