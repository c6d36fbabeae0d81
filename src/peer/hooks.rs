//! All that a peer knows of the layer that is built on it.

use std::sync::{Arc, Weak};

use async_trait::async_trait;
use cluster_api::{Error, Result};
use cluster_types::{Cid, Pin};
use state::consensus::PinsetEvent;

use crate::TrashedDag;

/// What a peer tells its file layer, and asks of it.
#[async_trait]
pub trait Hooks: Send + Sync {
    /// Reports a change of the pinset, whoever has made it. The events come in order from one task,
    /// so this must not block.
    fn on_pinset_event(&self, event: &PinsetEvent);

    /// Reports that a request has changed or removed a pin through this peer. The request waits for
    /// this under the lock of its CID, and fails with it.
    async fn on_rewritten(&self, before: &Pin, after: Option<&Pin>) -> Result<()>;

    /// Lists the removed pins that can be restored.
    async fn trash(&self) -> Result<Vec<TrashedDag>>;

    /// Reports that the daemon has collected garbage.
    fn on_collected(&self);

    /// Returns what the health summary must say about files.
    fn faults(&self) -> FileFaults;
}

/// The details of the file layer's faults. An empty text means that there is no such fault.
#[derive(Default)]
pub struct FileFaults {
    /// What the replicated MFS lacks.
    pub mfs_gaps: String,
    /// Why the root of MFS cannot be pinned.
    pub mfs_unpinned: String,
    /// The replicated root of files that the daemon's MFS has lost.
    pub lost_mfs_root: Option<Cid>,
    /// Why an IPNS record cannot be published.
    pub ipns: String,
    /// Why a name cannot follow its source.
    pub following: String,
}

/// A reference to the hooks. It is weak, because the file layer owns the peer.
#[derive(Clone)]
pub(crate) struct WeakHooks(pub(crate) Weak<dyn Hooks>);

impl WeakHooks {
    /// Fails before the peer has started and after it has stopped. No write and no collection may
    /// go on without the hooks, because a share would outlive its content, or the trash would go.
    pub(crate) fn get(&self) -> Result<Arc<dyn Hooks>> {
        let hooks = self.0.upgrade();
        hooks.ok_or_else(|| Error::internal("the cluster peer has stopped"))
    }
}
