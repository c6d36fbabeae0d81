//! What a peer keeps beyond pins: published names, folders, shares, the trash and MFS.
//!
//! All of it is stored as claims in the pinset, or in the records of tokens, and is written through
//! the components of [`peer`]. That crate knows this one only as its [`Hooks`].
//!
//! | Module | Subject |
//! | --- | --- |
//! | `view` | The entrance: `Files` as one caller sees it. |
//! | `tree` | The operations on files by their paths, which start with the name of a folder. |
//! | `names` | Published names: their IDs, versions, switches, rollbacks, sources and IPNS records. |
//! | `folders` | Runs the rules of the crate `folders` on this peer. |
//! | `shares` | Links that share one file or directory, each through a token. |
//! | `trash` | The one trash of files, folders and pins, and deletion for good. |
//! | `undo` | The logs of removed pins, and restoring from them. |
//! | `usage` | The report of what takes the space. |
//! | `mfs` | The replicated root of the daemon's MFS. |

mod folders;
mod mfs;
mod names;
mod shares;
mod trash;
mod tree;
mod undo;
pub mod usage;
mod view;

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use cluster_api::Result;
use cluster_config as config;
use cluster_types::Pin;
use net::rpc::RpcStream;
use peer::{FileFaults, Hooks, Peer, PeerArgs, TrashedDag};
use state::consensus::PinsetEvent;

use self::folders::{ClusterHost, Folders};
use self::mfs::MfsReplicator;
pub use self::names::PublishedNames;
use self::names::directory::NameDirectory;
use self::names::followed::FollowedNames;
use self::names::ipns::IpnsPublisher;
use self::names::publisher::Publisher;
use self::shares::Shares;
pub use self::shares::{AddressFinder, ShareAddresses};
use self::trash::Trash;
pub use self::undo::IsStored;
use self::undo::Undo;
pub use self::view::View;

/// The components of the file layer, and the peer that they write through.
pub struct FileLayer {
    pub peer: Arc<Peer>,
    pub names: Arc<Publisher>,
    pub shares: Arc<Shares>,
    pub undo: Arc<Undo>,
    pub mfs: Arc<MfsReplicator>,
    /// Set once during startup.
    pub share_addresses: OnceLock<AddressFinder>,
    host: Arc<ClusterHost>,
    folders: Folders,
    trash: Arc<Trash>,
    ipns: Arc<IpnsPublisher>,
    followed: Arc<FollowedNames>,
}

impl FileLayer {
    /// Starts a peer with its file layer. It serves calls at once, and becomes ready in the
    /// background.
    pub fn start<S: Into<Box<dyn RpcStream>> + Send + 'static>(args: PeerArgs<S>) -> Arc<Self> {
        let limits = args.undo.clone();
        Peer::start(args, |peer| Self::new(peer, limits))
    }

    fn new(peer: Arc<Peer>, limits: config::Undo) -> Self {
        let directory = NameDirectory::start(&peer);
        let followed = Arc::default();
        let names = Publisher::start(&peer, &directory, &followed);
        let host = Arc::new(ClusterHost::new(&peer, &names));
        let shares = Shares::start(&peer, &directory, &host);

        Self {
            mfs: MfsReplicator::new(&peer),
            undo: Undo::start(&peer, limits, &shares),
            folders: Folders::start(&peer, &host),
            trash: Trash::start(&peer, &names, &shares, &host),
            ipns: IpnsPublisher::new(&peer.ipfs, &peer.tasks),
            share_addresses: OnceLock::new(),
            followed,
            host,
            names,
            shares,
            peer,
        }
    }

    /// Binds the names of the configured hosts and keys, and keeps the IPNS records of those keys
    /// pointing at the current versions.
    pub fn bind_names(&self, config: &config::Names) {
        self.names.bindings.configure(config);
        if !config.ipns_keys.is_empty() {
            self.ipns.start(config, &self.published_names().subscribe());
        }
    }
}

#[async_trait]
impl Hooks for FileLayer {
    fn on_pinset_event(&self, event: &PinsetEvent) {
        let names = &self.names.directory;
        match event {
            PinsetEvent::Pinned(pin) => {
                self.mfs.on_pinned(Some(pin));
                names.on_change(pin.cid, Some(pin));
                self.shares.on_change(Some(&pin.cid));
                self::folders::on_pinned(&self.peer.ipfs, pin);
            }
            PinsetEvent::ManyPinned { is_over: true } => {
                self.mfs.on_pinned(None);
                names.on_bulk_load();
                self.shares.on_change(None);
            }
            PinsetEvent::Unpinned(cid) => {
                names.on_change(*cid, None);
                self.shares.on_change(Some(cid));
            }
            PinsetEvent::ManyPinned { is_over: false }
            | PinsetEvent::Reallocated { .. }
            | PinsetEvent::Unsettled(_) => {}
        }
    }

    async fn on_rewritten(&self, before: &Pin, after: Option<&Pin>) -> Result<()> {
        self.shares.end_with_pin(before, after).await
    }

    async fn trash(&self) -> Result<Vec<TrashedDag>> {
        self.undo.removals().await
    }

    fn on_collected(&self) {
        self.undo.on_collected();
    }

    fn faults(&self) -> FileFaults {
        FileFaults {
            mfs_gaps: self.mfs.gaps(),
            mfs_unpinned: self.mfs.fault(),
            lost_mfs_root: self.mfs.lost_root(),
            ipns: self.ipns.fault(),
            following: self.followed.fault(),
        }
    }
}
