//! Connects the tracker tests to a [`FakeKubo`], with helpers that take typed CIDs.

use std::collections::BTreeSet;
use std::ops::DerefMut;

use cluster_http::testing::kubo::{FakeKubo, Faults};
use cluster_types::Cid;
use kubo::{Client, Options};

pub(super) struct Daemon {
    pub(super) kubo: FakeKubo,
}

impl Daemon {
    pub(super) async fn start() -> Self {
        let kubo = FakeKubo::start().await.unwrap();
        kubo.faults().damaged = Some(BTreeSet::new());
        Self { kubo }
    }

    pub(super) fn client(&self, unpin_disable: bool) -> Client {
        let timeout = std::time::Duration::from_secs(60);
        Client::with_options(Options {
            node_multiaddress: self.kubo.multiaddr().to_owned(),
            ipfs_request_timeout: timeout,
            pin_timeout: timeout,
            unpin_timeout: timeout,
            repogc_timeout: timeout,
            informer_trigger_interval: 0,
            unpin_disable,
            api_auth: Default::default(),
        })
        .unwrap()
    }

    pub(super) fn lock(&self) -> impl DerefMut<Target = Faults> + '_ {
        self.kubo.faults()
    }

    pub(super) fn hold(&self, cids: impl IntoIterator<Item = Cid>, pin_type: &'static str) {
        cids.into_iter()
            .for_each(|cid| self.kubo.set_pinned(&cid.to_string(), pin_type));
    }

    pub(super) fn holds(&self, cid: &Cid) -> bool {
        self.kubo.is_pinned(&cid.to_string())
    }

    /// Counts the requests whose command and query start with `prefix`.
    pub(super) fn n_requests(&self, prefix: &str) -> usize {
        self.kubo.n_requests(&format!("/api/v0/{prefix}"))
    }

    pub(super) fn release(&self) {
        self.lock().release();
    }
}
