//! Methods that earlier releases made public. The programs no longer use them.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::PublicHosts;
use cluster_http::admission::Admission;
use cluster_types::{ClusterSettings, Multiaddr};
use futures::future::BoxFuture;
use ipld::read::{BlockSource, NewFilter};
use members::TrustMonitor;
use wire::health::StoreReport;

use crate::tokens::Tokens;
use crate::{Cluster, LinkAddresses, Parts};

impl Cluster {
    /// Like [`Self::collection_gate`], for a node that cannot spare DAGs. It therefore fails while
    /// there is an incomplete pin to spare.
    #[deprecated(note = "use `collection_gate`")]
    pub fn collection_check(
        &self,
    ) -> impl Fn(Duration) -> BoxFuture<'static, Result<(), String>> + Send + Sync + use<> {
        let gate = self.collection_gate();
        move |timeout| {
            let passed = gate(timeout);
            Box::pin(async move {
                match passed.await?.first() {
                    None => Ok(()),
                    Some(cid) => Err(format!("an incomplete pin needs the block {cid}")),
                }
            })
        }
    }
}

/// Only the first call of each setter has an effect.
impl Cluster {
    /// Sets the scoped tokens that the APIs accept.
    pub fn set_tokens(&self, tokens: Tokens) {
        self.attach(|parts| parts.tokens = Some(tokens));
    }

    /// Sets the source of the warning that this peer is untrusted.
    pub fn set_trust_monitor(&self, monitor: Arc<TrustMonitor>) {
        self.attach(|parts| parts.trust_monitor = Some(monitor));
    }

    /// Sets the admission control of the HTTP APIs.
    pub fn set_admission(&self, admission: Admission) {
        self.attach(|parts| parts.admission = Some(admission));
    }

    /// Sets the settings that an archive names.
    pub fn set_settings(&self, settings: ClusterSettings) {
        self.attach(|parts| parts.settings = Some(settings));
    }

    /// Sets the function that finds the addresses of links.
    pub fn set_link_addresses(&self, find: impl Fn() -> LinkAddresses + Send + Sync + 'static) {
        self.attach(|parts| parts.link_addresses = Some(Box::new(find)));
    }

    /// Sets the function that tells which parts of the denylists are not in force.
    pub fn set_denylist_fault(&self, fault: impl Fn() -> String + Send + Sync + 'static) {
        self.attach(|parts| parts.denylist_fault = Some(Box::new(fault)));
    }

    /// Sets the gateway addresses of the embedded node.
    pub fn set_gateways(&self, gateways: &[Multiaddr]) {
        self.attach(|parts| parts.gateways = Some(gateways.to_vec()));
    }

    /// Sets the host names under which the embedded node serves content.
    pub fn set_public_hosts(&self, hosts: PublicHosts) {
        self.attach(|parts| parts.public_hosts = Some(hosts));
    }

    /// Sets the stored blocks and the denylists of the embedded node.
    pub fn set_embedded_content(&self, blocks: Box<dyn BlockSource>, denylist: Option<NewFilter>) {
        self.attach(|parts| parts.embedded_content = Some((blocks, denylist)));
    }

    /// Sets the function that describes the embedded node's block store. It must not block.
    pub fn set_store_report(&self, report: impl Fn() -> StoreReport + Send + Sync + 'static) {
        self.attach(|parts| parts.store_report = Some(Box::new(report)));
    }

    /// Sets the function that checks whether the embedded node's disks can store blocks.
    pub fn set_store_probe(&self, probe: impl Fn() -> Result<(), String> + Send + Sync + 'static) {
        self.attach(|parts| parts.store_probe = Some(Arc::new(probe)));
    }

    /// Sets the function that tells why the embedded node is cut off. It must not block.
    pub fn set_network_fault(&self, fault: impl Fn() -> String + Send + Sync + 'static) {
        self.attach(|parts| parts.network_fault = Some(Box::new(fault)));
    }

    fn attach(&self, set: impl FnOnce(&mut Parts)) {
        let mut parts = Parts::default();
        set(&mut parts);
        parts.attach_to(self);
    }
}
