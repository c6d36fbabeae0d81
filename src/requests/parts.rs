//! What a program gives to a peer that it has started. Some parts need the running peer themselves.

use std::sync::{Arc, OnceLock};

use cluster_api::PublicHosts;
use cluster_http::admission::Admission;
use cluster_types::{ClusterSettings, Multiaddr};
use files::AddressFinder;
use ipld::read::{BlockSource, NewFilter};
use members::TrustMonitor;
use peer::health::reports::{FaultReporter, StoreReporter};
use peer::storage_probe::NodeProbe;
use peer::tokens::Tokens;

use crate::Cluster;

/// The optional parts of a peer.
#[derive(Default)]
pub struct Parts {
    /// The scoped tokens that the APIs accept.
    pub tokens: Option<Tokens>,
    /// The source of the warning that this peer is untrusted.
    pub trust_monitor: Option<Arc<TrustMonitor>>,
    /// The admission control of the HTTP APIs.
    pub admission: Option<Admission>,
    /// The settings of this peer's configuration that an archive names.
    pub settings: Option<ClusterSettings>,
    /// Finds the addresses of shares.
    pub share_addresses: Option<AddressFinder>,
    /// Tells which parts of the denylists are not in force.
    pub denylist_fault: Option<FaultReporter>,
    /// The addresses of the embedded node's gateway.
    pub gateways: Option<Vec<Multiaddr>>,
    /// The host names under which the embedded node serves content.
    pub public_hosts: Option<PublicHosts>,
    /// The stored blocks and the denylists of the embedded node.
    pub embedded_content: Option<(Box<dyn BlockSource>, Option<NewFilter>)>,
    /// Describes the embedded node's block store.
    pub store_report: Option<StoreReporter>,
    /// Checks whether the embedded node's disks can store blocks.
    pub store_probe: Option<NodeProbe>,
    /// Tells why the embedded node is cut off from the IPFS network.
    pub network_fault: Option<FaultReporter>,
}

impl Parts {
    /// Gives the parts to a peer. A part that it has already stays.
    pub fn attach_to(self, cluster: &Cluster) {
        let peer = &cluster.peer;
        fill(&peer.tokens, self.tokens);
        fill(&peer.trust, self.trust_monitor);
        cluster.layer.shares.on_change(None);
        fill(&peer.admission, self.admission.map(Arc::new));
        fill(&peer.archives.configured, self.settings);
        fill(&cluster.layer.share_addresses, self.share_addresses);
        fill(&peer.gateways, self.gateways);
        fill(&peer.file_info.public_hosts, self.public_hosts);
        fill(&peer.storage_probe.node, self.store_probe);

        let reports = &peer.health.reports;
        fill(&reports.store, self.store_report);
        fill(&reports.network_fault, self.network_fault);
        fill(&reports.denylist_fault, self.denylist_fault);
        if let Some((blocks, denylist)) = self.embedded_content {
            peer.content.set_embedded_node(blocks, denylist);
        }
    }
}

fn fill<T>(slot: &OnceLock<T>, part: Option<T>) {
    if let Some(part) = part {
        slot.get_or_init(|| part);
    }
}
