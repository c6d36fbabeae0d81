//! A throwaway node that looks at another node as a stranger would, for `doctor --cid`.
//!
//! It asks each DHT server itself instead of running a provider search. A search would also ask the
//! examined node, which names itself for every block that it stores, whether or not it has
//! announced the block.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Cid, Multiaddr, PeerId};
use futures::future::join_all;
use libp2p::identity::Keypair;
use net::{AddressFilter, Contact, Network, OpenArgs, Scope, SwarmOptions};
use tokio::time::{sleep, timeout};

use super::super::fetch::{DownloadError, download_once, is_http};
use super::super::peering::contacts;
use super::addresses::may_be_public;
use super::assess::Observation;
use crate::names::ipns;

/// Timeout for joining the DHT, for one request to a server, and for fetching the block.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of addresses that are dialled.
const MAX_ADDRS: usize = 32;

/// Maximum number of entries to the DHT that are dialled.
const MAX_ENTRIES: usize = 64;

/// What the DHT servers are asked to name for a key.
#[derive(Clone, Copy)]
enum Question {
    Providers,
    ClosestPeers,
}

/// What the DHT servers say about one node.
#[derive(Debug, Default)]
pub struct Sighting {
    /// Number of servers that have responded.
    pub n_asked: usize,
    /// Number of servers that have named the node.
    pub n_naming: usize,
    /// The public addresses that they have given for it.
    pub addrs: Vec<Multiaddr>,
}

impl Sighting {
    /// Adds those of the addresses that are public and new.
    fn add_addrs(&mut self, addrs: Vec<Multiaddr>) {
        for addr in addrs {
            let has_room = self.addrs.len() < MAX_ADDRS;
            if has_room && !self.addrs.contains(&addr) && may_be_public(&addr) {
                self.addrs.push(addr);
            }
        }
    }
}

/// The reason why a [`Visitor`] has not reached a node or the DHT, or has not got a block.
#[derive(Debug, thiserror::Error)]
pub enum VisitorError {
    /// The visitor's swarm has failed to start, to dial, to search or to fetch.
    #[error(transparent)]
    Network(#[from] net::Error),
    /// The visitor has not joined the DHT in time.
    #[error("no DHT server responded in {} s", TIMEOUT.as_secs())]
    JoinTimeout,
    /// All queries to the closest DHT servers have failed.
    #[error("no DHT server responded to a query")]
    NoServerResponded,
    /// The address of an HTTP provider is not an HTTPS address.
    #[error("clients use only HTTPS addresses")]
    NotHttps,
    /// An HTTP provider has not sent the block.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// An HTTP provider has not responded in time.
    #[error("no response in {} s", TIMEOUT.as_secs())]
    DownloadTimeout,
    /// Bitswap has not delivered the block in time.
    #[error("no valid block arrived in {} s", TIMEOUT.as_secs())]
    BitswapTimeout,
    /// The block came from another peer than the examined one.
    #[error("{0} sent the block first")]
    OtherSender(PeerId),
}

/// A node with a new identity, no blocks and no listening port. It stops when it is dropped.
pub struct Visitor {
    network: Network,
    filter: AddressFilter,
    tasks: Tasks,
}

struct NoBlocks;

impl net::Blocks for NoBlocks {
    fn block(&self, _cid: &Cid) -> Option<Vec<u8>> {
        None
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl Visitor {
    async fn start(bootstrap: Vec<Multiaddr>, filter: AddressFilter) -> Result<Self, VisitorError> {
        let tasks = Tasks::new();
        let args = OpenArgs {
            keypair: Keypair::generate_ed25519(),
            secret: None,
            judge: ipns::is_better,
            listen: Vec::new(),
            bootstrap,
            mdns: false,
            blocks: Arc::new(NoBlocks),
            digest: ipld::hash::digest,
            options: SwarmOptions {
                filter: filter.clone(),
                ..SwarmOptions::default()
            },
            tasks: tasks.clone(),
        };

        let network = Network::start_open(args).await?;
        Ok(Self {
            network,
            filter,
            tasks,
        })
    }

    /// Starts a visitor that stays out of the DHT. It dials no address in the `filtered` ranges.
    pub async fn alone(filtered: Vec<Multiaddr>) -> Result<Self, VisitorError> {
        Self::start(Vec::new(), AddressFilter::new(filtered)).await
    }

    /// Joins the public DHT through `entries`. The node `examined` does not count as a server.
    /// Apart from the entries, no address in the `filtered` ranges is dialled.
    pub async fn join(
        entries: &[Multiaddr],
        examined: PeerId,
        filtered: Vec<Multiaddr>,
    ) -> Result<Self, VisitorError> {
        let filter = AddressFilter::new(filtered);
        let exempt = entries.to_vec();
        filter.exempt(Box::new(move || exempt.clone()));
        let visitor = Self::start(entries.to_vec(), filter).await?;

        let network = &visitor.network;
        let servers = contacts(entries);
        let dials = async {
            let first_servers = servers.iter().take(MAX_ENTRIES);
            join_all(first_servers.map(|server| network.dial_at(server))).await;
            std::future::pending::<()>().await;
        };
        let joined = async {
            while Observation::of(&network.connections(), &[examined].into(), entries, false)
                .servers
                .is_empty()
            {
                sleep(Duration::from_millis(100)).await;
            }
        };

        let outcome = timeout(TIMEOUT, async {
            tokio::select! { () = dials => {}, () = joined => {} }
        })
        .await;
        outcome.map_err(|_| VisitorError::JoinTimeout)?;
        Ok(visitor)
    }

    /// Asks the servers closest to a CID whether `peer` provides it.
    pub async fn find_record(&self, cid: &Cid, peer: PeerId) -> Result<Sighting, VisitorError> {
        self.survey(Question::Providers, cid.hash().to_bytes(), peer)
            .await
    }

    /// Asks the servers closest to a peer ID for that peer's addresses.
    pub async fn find_peer(&self, peer: PeerId) -> Result<Sighting, VisitorError> {
        self.survey(Question::ClosestPeers, peer.to_bytes(), peer)
            .await
    }

    async fn survey(
        &self,
        question: Question,
        key: Vec<u8>,
        peer: PeerId,
    ) -> Result<Sighting, VisitorError> {
        let servers = self.network.closest_servers(Scope::Wan, &key).await?;
        let ask = async |server| match question {
            Question::Providers => self.network.providers_at(Scope::Wan, server, &key).await,
            Question::ClosestPeers => self.network.closest_at(Scope::Wan, server, &key).await,
        };
        let others = servers.iter().filter(|server| server.peer != peer);
        let responses = join_all(others.map(|server| timeout(TIMEOUT, ask(server)))).await;

        let mut sighting = Sighting::default();
        for named in responses.into_iter().flatten().flatten() {
            sighting.n_asked += 1;
            if let Some(found) = named.into_iter().find(|named| named.peer == peer) {
                sighting.n_naming += 1;
                sighting.add_addrs(found.addrs);
            }
        }

        if sighting.n_asked == 0 {
            Err(VisitorError::NoServerResponded)
        } else {
            Ok(sighting)
        }
    }

    /// Fetches a block from `peer` through exactly one address, over HTTPS or Bitswap, and returns
    /// its size in bytes. Returns `None` if the address has a transport that this node lacks.
    pub async fn fetch_at(
        &self,
        cid: Cid,
        peer: PeerId,
        addr: &Multiaddr,
    ) -> Option<Result<usize, VisitorError>> {
        if is_http(addr) {
            return Some(self.download(cid, addr).await);
        }
        if !net::is_dialable(addr) {
            return None;
        }

        match self.dial(peer, addr).await {
            Ok(visitor) => Some(visitor.fetch(cid, peer).await),
            Err(cause) => Some(Err(cause)),
        }
    }

    /// Fetches a block from an HTTP provider, and returns its size in bytes.
    async fn download(&self, cid: Cid, addr: &Multiaddr) -> Result<usize, VisitorError> {
        match timeout(TIMEOUT, download_once(addr, cid, &self.filter)).await {
            Ok(Some(block)) => Ok(block?.len()),
            Ok(None) => Err(VisitorError::NotHttps),
            Err(_elapsed) => Err(VisitorError::DownloadTimeout),
        }
    }

    /// Connects to `peer` at exactly one address, as a new visitor that knows no other.
    pub async fn dial(&self, peer: PeerId, addr: &Multiaddr) -> Result<Self, VisitorError> {
        let visitor = Self::start(Vec::new(), self.filter.clone()).await?;
        let contact = Contact {
            peer,
            addrs: vec![addr.clone()],
        };
        visitor.network.dial_at(&contact).await?;
        Ok(visitor)
    }

    /// Fetches a block from `peer` over Bitswap, verifies it against its CID, and returns its size
    /// in bytes.
    pub async fn fetch(&self, cid: Cid, peer: PeerId) -> Result<usize, VisitorError> {
        let fetched = timeout(TIMEOUT, self.network.fetch_block_from(cid, &[peer], None)).await;
        let fetched = fetched.map_err(|_| VisitorError::BitswapTimeout)??;

        match fetched.from {
            Some(other) if other != peer => Err(VisitorError::OtherSender(other)),
            _ => Ok(fetched.block.len()),
        }
    }
}
