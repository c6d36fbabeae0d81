//! Serves the requests of clients: the traits of `cluster_api` on top of [`peer`] and [`files`].
//!
//! A [`Cluster`] is a running peer as one caller sees it. It has no state of its own. It checks a
//! request, passes it to a component, and waits until it may be acknowledged.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `pins`, `operations`, `access` | `ClusterApi`, `Operations` and `Access`. The crate [`files`] implements `Files`. |
//! | `guest` | The view of a token with the scope `own`: only its own claims. |
//! | `parts`, `for_node` | What the program gives to a started peer, and what the embedded node asks of it. |

mod access;
mod for_node;
mod guest;
mod operations;
mod parts;
mod pins;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_api::ClusterApi;
use cluster_api::acknowledgement::Notice;
use cluster_types::{Multiaddr, PeerId};
use files::{FileLayer, View};
use net::rpc::RpcStream;
use peer::{Caller, End, Peer, PeerArgs, Stage};

pub use self::parts::Parts;

/// A handle to a running peer, on behalf of one caller. Clones refer to the same peer.
#[derive(Clone)]
pub struct Cluster {
    peer: Arc<Peer>,
    layer: Arc<FileLayer>,
    caller: Caller,
    /// Whether the notice of `caller` belongs to one request. Otherwise all clones share it.
    has_own_notice: bool,
}

impl Cluster {
    /// Starts a peer. It serves calls immediately and becomes ready in the background.
    pub fn start<S: Into<Box<dyn RpcStream>> + Send + 'static>(args: PeerArgs<S>) -> Self {
        Self::of(FileLayer::start(args))
    }

    /// Returns a handle that acts for the cluster's users.
    fn of(layer: Arc<FileLayer>) -> Self {
        Self {
            peer: Arc::clone(&layer.peer),
            layer,
            caller: Caller::users(),
            has_own_notice: false,
        }
    }

    fn report_to(&mut self, notice: Notice) {
        self.caller.notice = notice;
        self.has_own_notice = true;
    }

    /// Returns the operations on files, on behalf of the same caller.
    pub fn view(&self) -> View {
        View {
            peer: Arc::clone(&self.peer),
            layer: Arc::clone(&self.layer),
            caller: self.caller.clone(),
        }
    }

    /// Returns the components of the file layer.
    pub fn file_layer(&self) -> &FileLayer {
        &self.layer
    }

    /// Returns a function that gives the peer's API. It does not keep the peer alive.
    pub fn weak_api(&self) -> impl Fn() -> Option<Arc<dyn ClusterApi>> + Send + Sync + use<> {
        let layer = Arc::downgrade(&self.layer);
        move || Some(Arc::new(Self::of(layer.upgrade()?)))
    }

    /// Returns the id of this peer.
    pub fn peer(&self) -> PeerId {
        self.peer.id
    }

    /// Joins a cluster through each of the addresses in turn, in the background. Failures are
    /// logged. They are retried only while this peer is not a member of any cluster.
    pub fn join_in_background(&self, addrs: Vec<Multiaddr>) {
        self.peer.joiner.join_in_background(addrs);
    }

    /// Returns the list of members.
    pub fn membership(&self) -> &Arc<members::Membership> {
        self.peer.placement.membership()
    }

    /// Ends all event streams, so that the HTTP servers do not wait for them during shutdown.
    pub fn end_feeds(&self) {
        self.peer.feed.close();
    }

    /// Waits until the peer is ready. This never resolves if the IPFS daemon never responds.
    pub async fn ready(&self) {
        let mut stage = self.peer.lifecycle.stage();
        // The wait cannot fail, because `self` keeps the sender alive.
        let _ = stage.wait_for(|stage| *stage == Stage::Ready).await;
    }

    /// Whether the peer has become ready.
    pub fn is_ready(&self) -> bool {
        self.stage() == Stage::Ready
    }

    /// Returns the peer's startup stage.
    pub fn stage(&self) -> Stage {
        *self.peer.lifecycle.stage().borrow()
    }

    /// Waits until the peer must shut itself down, and returns the reason.
    pub async fn ended(&self) -> End {
        let mut end = self.peer.lifecycle.end();
        // The wait cannot fail, because `self` keeps the sender alive.
        let ended = end.wait_for(Option::is_some).await;
        ended.ok().and_then(|end| *end).unwrap_or(End::Removed)
    }

    /// Returns the reason why the peer must shut itself down, if there is one.
    pub fn end(&self) -> Option<End> {
        *self.peer.lifecycle.end().borrow()
    }

    /// Makes the health summary warn while pins of a list that `adopt` has written are not in the
    /// pinset.
    pub fn watch_adopted_pins(&self, list: std::path::PathBuf) {
        self.peer.health.watch_adopted_pins(list);
    }

    /// Makes each write of a client wait until a second machine has it.
    pub fn wait_for_second_machine(&self) {
        self.peer.writer.acknowledger.require_second_machine();
    }

    /// Switches to the proxy's `kubo` mode, in which the root of the daemon's MFS is kept pinned in
    /// the cluster.
    pub fn replicate_mfs(&self) {
        self.peer
            .writer
            .protector
            .is_kubo_mode
            .store(true, Ordering::Relaxed);
        let cluster = self.clone();
        self.layer.mfs.start(async move { cluster.ready().await });
    }
}
