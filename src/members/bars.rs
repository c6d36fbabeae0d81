//! Keeps removed peers out of the cluster until the operator admits them.
//!
//! ```text
//!   peers rm, peers admit ─► list ─┬─► file              read before anything listens
//!          other members ◄─► │     ├─► the cluster's gate  refuses the peer
//!             (`exchange`) ──┘     └─► the node's gate     refuses its IPFS daemon
//! ```
//!
//! Every peer keeps to the list. Only one with `cluster.bar_removed_peers` adds to it. The list is
//! not in the database, so it outlasts the loss of that.

mod exchange;
mod list;
mod refusals;

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use cluster_api::{Error, Result};
use cluster_types::file::AtomicFile;
use cluster_types::go::time::Time;
use cluster_types::{Multiaddr, PeerId, excerpt, parse_peer_id};
use net::{Gate, Network, SharedNetwork};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::consensus::Consensus;
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::{error, info};
use wire::bars::{Bar, BarState, MemberDaemon, Message};

use self::list::{BarList, MAX_ADDRS};

/// Name of the file in the peer's directory.
const FILE: &str = "barred-peers.json";

/// Capacity of the queue of notices, which fills if many refused peers dial at once.
const MAX_NOTICES: usize = 8;

/// The notices of refused connections, each with its sender.
type Notices = mpsc::Receiver<(PeerId, Vec<u8>)>;

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    bars: Vec<Bar>,
    daemons: Vec<MemberDaemon>,
}

/// Arguments of [`Bars::open`].
pub struct BarsArgs<'a> {
    pub peer: PeerId,
    /// The peer's directory.
    pub directory: &'a Path,
    /// Tells this cluster from others with the same secret.
    pub cluster: String,
    /// Whether a removal through this peer bars the removed one.
    pub bars_removed_peers: bool,
}

/// The barred peers. No lock is held across an await.
#[derive(Debug)]
pub struct Bars {
    peer: PeerId,
    path: PathBuf,
    cluster: String,
    bars_removed_peers: bool,
    list: Mutex<BarList>,
    /// Counts the changes of the bars.
    generation: watch::Sender<u64>,
    /// Serialises writes, so that the last one stores the latest list.
    writing: Semaphore,
    peer_gate: Gate,
    node_gate: Gate,
    /// Says whom this peer trusts. Until it is set, nobody is trusted.
    consensus: OnceLock<Weak<dyn Consensus>>,
    /// The notices of refused connections, until [`Self::watch_refusals`] takes them.
    notices: Mutex<Option<Notices>>,
}

/// What this peer knows about a member that it removes.
pub(crate) struct Removed {
    pub(crate) peer: PeerId,
    pub(crate) name: String,
    pub(crate) daemon: Option<PeerId>,
    pub(crate) addrs: Vec<Multiaddr>,
}

impl Bars {
    /// Reads the list. A damaged file is an error, because the peer would let everybody in. Performs
    /// blocking I/O.
    pub fn open(args: BarsArgs<'_>) -> io::Result<Arc<Self>> {
        let path = args.directory.join(FILE);
        let saved = read(&path).map_err(|cause| {
            io::Error::other(format!(
                "{}: {cause}; replace it with the file of another member",
                path.display()
            ))
        })?;

        let mut list = BarList::new(args.peer);
        for member in saved.daemons {
            list.note_daemon(member);
        }
        for bar in saved.bars {
            list.insert(bar);
        }

        let (sender, notices) = mpsc::channel(MAX_NOTICES);
        let bars = Self {
            peer: args.peer,
            path,
            cluster: args.cluster,
            bars_removed_peers: args.bars_removed_peers,
            list: Mutex::new(list),
            generation: watch::Sender::new(0),
            writing: Semaphore::new(1),
            peer_gate: Gate::with_notices(sender),
            node_gate: Gate::default(),
            consensus: OnceLock::new(),
            notices: Mutex::new(Some(notices)),
        };
        bars.set_gates(&bars.list.lock());
        Ok(Arc::new(bars))
    }

    /// Returns the gate of the cluster's swarm.
    pub fn peer_gate(&self) -> Gate {
        self.peer_gate.clone()
    }

    /// Returns the gate of the embedded node's swarm.
    pub fn node_gate(&self) -> Gate {
        self.node_gate.clone()
    }

    pub(crate) const fn bars_removed_peers(&self) -> bool {
        self.bars_removed_peers
    }

    pub(crate) fn is_barred(&self, peer: &PeerId) -> bool {
        self.peer_gate.refuses(peer)
    }

    /// Bars a peer, and tells the connected members.
    pub(crate) async fn bar(&self, removed: Removed, network: &SharedNetwork) -> Result<()> {
        let peer = removed.peer;
        let bar = Bar {
            peer,
            round: 0,
            state: BarState::Barred,
            removed_at: Time::now().unix_nanos(),
            name: removed.name,
            daemons: BTreeSet::from_iter(removed.daemon),
            addrs: net::most_useful(removed.addrs, MAX_ADDRS)
                .into_iter()
                .collect(),
        };
        if !self.change(|list| list.bar(bar)) {
            return Err(Error::internal(format!(
                "cannot bar {peer}, because {FILE} is full"
            )));
        }

        self.publish(network).await
    }

    /// Admits the barred peer with this name or ID, and tells the connected members.
    pub(crate) async fn admit(&self, text: &str, network: &SharedNetwork) -> Result<()> {
        let peer = self.find(text)?;
        self.change(|list| list.advance(&peer, BarState::Admitted));
        info!(target: "cluster", "{peer} is admitted again");

        self.publish(network).await
    }

    /// Resolves the ID or the name of another peer that has been barred.
    fn find(&self, text: &str) -> Result<PeerId> {
        let id = parse_peer_id(text).ok();
        if id == Some(self.peer) {
            return Err(Error::bad_request(format!(
                "{text} cannot admit itself; run the command on a member that refuses it"
            )));
        }

        let mut bars = self.list.lock().bars();
        bars.retain(|bar| bar.peer != self.peer && (Some(bar.peer) == id || bar.name == text));
        if bars.iter().any(|bar| bar.state == BarState::Barred) {
            bars.retain(|bar| bar.state == BarState::Barred);
        }

        match &bars[..] {
            [bar] => Ok(bar.peer),
            [] => Err(Error::bad_request(format!(
                "no barred peer has the name or id {}",
                excerpt(text)
            ))),
            _ => {
                let ids: Vec<String> = bars.iter().map(|bar| bar.peer.to_string()).collect();
                Err(Error::bad_request(format!(
                    "{} barred peers have the name {text}, give an id: {}",
                    ids.len(),
                    ids.join(", ")
                )))
            }
        }
    }

    /// Remembers the daemons of the members, so that one can be refused after its member's removal.
    pub(crate) async fn note_daemons(&self, members: Vec<MemberDaemon>) {
        let needs_saving = {
            let mut list = self.list.lock();
            let mut has_changed = false;
            for member in members {
                has_changed |= list.note_daemon(member);
            }

            if has_changed {
                self.set_gates(&list);
            }
            has_changed && (self.bars_removed_peers || !list.is_empty())
        };

        if needs_saving {
            self.save_or_log().await;
        }
    }

    /// Changes the list in memory, and applies it to the gates.
    fn change<R>(&self, change: impl FnOnce(&mut BarList) -> R) -> R {
        let mut list = self.list.lock();
        let before = list.bars();
        let result = change(&mut list);

        if list.bars() != before {
            self.set_gates(&list);
            self.generation.send_modify(|generation| *generation += 1);
        }
        result
    }

    fn set_gates(&self, list: &BarList) {
        // A refused peer has no use for the addresses and daemons of the others.
        let mut notice = self.message(list, BTreeSet::new());
        for bar in &mut notice.bars {
            bar.name.clear();
            bar.daemons.clear();
            bar.addrs.clear();
        }
        self.peer_gate.set_notice(notice.encode());
        self.peer_gate.set_refused(list.refused_peers());

        self.node_gate.set_refused(list.refused_daemons());
        self.node_gate.evict();
    }

    fn message(&self, list: &BarList, connected: BTreeSet<PeerId>) -> Message {
        Message {
            cluster: self.cluster.clone(),
            bars: list.bars(),
            connected,
        }
    }

    /// Saves the list and sends it to the connected members. They get it even if this peer cannot
    /// save it.
    async fn publish(&self, network: &SharedNetwork) -> Result<()> {
        let saved = self.save().await;
        self.exchange_with(network, self.partners(network)).await;
        saved.map_err(|cause| Error::internal(format!("saving {}: {cause}", self.path.display())))
    }

    async fn save(&self) -> io::Result<()> {
        let _writing = self.writing.acquire().await;
        let saved = {
            let list = self.list.lock();
            Saved {
                bars: list.bars(),
                daemons: list.daemons(),
            }
        };

        let path = self.path.clone();
        let written = base::task::spawn_blocking(move || write(&path, &saved)).await;
        written.map_err(io::Error::other)?
    }

    /// If the write fails, the other members still remember the bars.
    async fn save_or_log(&self) {
        if let Err(cause) = self.save().await {
            error!(target: "cluster", "saving {}: {cause}", self.path.display());
        }
    }

    fn trusts(&self, peer: &PeerId) -> bool {
        let consensus = self.consensus.get().and_then(Weak::upgrade);
        consensus.is_some_and(|consensus| consensus.is_trusted(peer))
    }
}

/// Dials a peer at the addresses of its bar, which the peerstore has forgotten. A failure is
/// ordinary.
async fn dial(network: &Network, bar: Bar) {
    let contact = net::Contact {
        peer: bar.peer,
        addrs: bar.addrs.into_iter().collect(),
    };
    let _ = network.dial_without_search(contact).await;
}

/// Performs blocking I/O.
fn read(path: &Path) -> io::Result<Saved> {
    match std::fs::read(path) {
        Ok(json) => Ok(serde_json::from_slice(&json)?),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(Saved::default()),
        Err(cause) => Err(cause),
    }
}

/// Performs blocking I/O.
fn write(path: &Path, saved: &Saved) -> io::Result<()> {
    let mut file = AtomicFile::create(path)?;
    writeln!(file, "{}", serde_json::to_string_pretty(saved)?)?;
    file.commit()
}
