//! What the node knows about its cluster: the members, and which blocks belong to the pinset. The
//! cluster-only gateway and `/routing/v1` are built on it.
//!
//! ```text
//!   scope ─▶ content ─┬─▶ the pinset                 pins
//!                     ├─▶ `parents`                  blocks below the pins of this node
//!                     ├─▶ recently confirmed blocks  links of served blocks, and responses of members
//!                     └─▶ `protocol` ─▶ `server`     the same three at the other members
//! ```
//!
//! Invariants:
//! - A block belongs to the cluster only through a pin that is in this member's pinset at the time
//!   of the request.
//! - Only trusted members are asked, and only members get a response.
//! - A node without a cluster peer has no members, and its own pins take the place of the pinset.

mod content;
mod parents;
pub(super) mod protocol;
mod scope;
mod server;

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use blockstore::{PinKind, Repo};
use cluster_types::{Cid, PeerId, Pin, api};
use net::Contact;

pub(super) use self::content::{Content, Ownership};
pub(super) use self::scope::Scope;
pub(super) use self::server::start;
use crate::error::Error;
use crate::network::swarm::{Members, Swarm};

/// Another member of the cluster that is online.
#[derive(Debug, Clone)]
pub struct Member {
    peer: PeerId,
    pub(super) node: Contact,
    pub(super) is_trusted: bool,
}

impl Member {
    /// Describes the member whose cluster peer has the ID `peer`, and whose IPFS node is `node`.
    pub const fn new(peer: PeerId, node: Contact, is_trusted: bool) -> Self {
        Self {
            peer,
            node,
            is_trusted,
        }
    }
}

type PinLookup = Box<dyn Fn(&Cid) -> api::Result<Option<Pin>> + Send + Sync>;

/// The cluster as the node's own cluster peer sees it.
pub struct ClusterView {
    peer: PeerId,
    pin: PinLookup,
    members: Arc<dyn Fn() -> Vec<Member> + Send + Sync>,
}

impl ClusterView {
    /// Creates the view of the cluster peer with the ID `peer`. `pin` looks a CID up in the pinset,
    /// and `members` lists the other online members without blocking.
    pub fn new(
        peer: PeerId,
        pin: impl Fn(&Cid) -> api::Result<Option<Pin>> + Send + Sync + 'static,
        members: impl Fn() -> Vec<Member> + Send + Sync + 'static,
    ) -> Self {
        Self {
            peer,
            pin: Box::new(pin),
            members: Arc::new(members),
        }
    }

    /// Returns a function that lists the IDs of the IPFS nodes of all members.
    pub(super) fn all_nodes(&self) -> net::Members {
        let members = Arc::clone(&self.members);
        Arc::new(move || members().iter().map(|member| member.node.peer).collect())
    }

    /// Returns a function that lists the IPFS nodes of the trusted members.
    pub(super) fn trusted_nodes(&self) -> Members {
        let members = Arc::clone(&self.members);
        Box::new(move || {
            members()
                .into_iter()
                .filter(|member| member.is_trusted)
                .map(|member| member.node)
                .collect()
        })
    }
}

/// Handle to the node's cluster. Clones share their state.
#[derive(Clone)]
pub(super) struct Cluster {
    swarm: Swarm,
    view: Arc<OnceLock<ClusterView>>,
    is_alone: bool,
}

impl Cluster {
    pub(super) fn new(swarm: Swarm, is_alone: bool) -> Self {
        Self {
            swarm,
            view: Arc::default(),
            is_alone,
        }
    }

    /// Sets the cluster peer's view. Only the first call has an effect.
    pub(super) fn set_view(&self, view: ClusterView) {
        let _ = self.view.set(view);
    }

    /// Returns whether pins can be looked up. They cannot until the cluster peer has started.
    fn is_ready(&self) -> bool {
        self.is_alone || self.view.get().is_some()
    }

    /// Returns the pin of exactly this CID. Performs blocking I/O.
    fn pin(&self, repo: &Repo, cid: &Cid) -> Result<Option<Pin>, Error> {
        match self.view.get() {
            Some(view) => (view.pin)(cid).map_err(Error::message),
            None if self.is_alone => Ok(repo.pins().get(cid)?.map(|local| match local.kind {
                PinKind::Recursive => Pin::new(*cid),
                PinKind::Direct => Pin {
                    max_depth: 0,
                    ..Pin::new(*cid)
                },
            })),
            None => Err(Error::message("the cluster peer has not started yet")),
        }
    }

    /// Returns the other online members, the trusted ones first. Each IPFS node appears once, so an
    /// untrusted member cannot speak for the node of a trusted one.
    pub(super) fn members(&self) -> Vec<Member> {
        let mut members = self
            .view
            .get()
            .map(|view| (view.members)())
            .unwrap_or_default();
        members.sort_by_key(|member| !member.is_trusted);

        let mut seen = HashSet::from([self.swarm.local_peer()]);
        members.retain(|member| seen.insert(member.node.peer));
        members
    }

    /// Returns the IPFS nodes of the online members to which a pin is allocated. This node is
    /// first, and connected nodes precede the others. A pin without allocations, such as the root
    /// of sharded content, yields all members.
    pub(super) fn providers(&self, pin: &Pin) -> Vec<Contact> {
        let allocations = pin.allocations.as_deref().unwrap_or_default();
        let holds = |peer: &PeerId| allocations.is_empty() || allocations.contains(peer);
        let mut members = self.members();
        members.retain(|member| holds(&member.peer));
        members.sort_by_cached_key(|member| {
            (
                !member.is_trusted,
                !self.swarm.is_connected(&member.node.peer),
            )
        });

        let is_local = self.view.get().is_none_or(|view| holds(&view.peer));
        let mut nodes = Vec::new();
        if is_local {
            nodes.push(Contact {
                peer: self.swarm.local_peer(),
                addrs: Vec::new(),
            });
        }
        nodes.extend(members.into_iter().map(|member| member.node));

        self.with_announced_addrs(nodes)
    }

    /// Adds the addresses that this node announces, or that a connected node has reported about
    /// itself. A member's ping lacks some of them.
    pub(super) fn with_announced_addrs(&self, mut nodes: Vec<Contact>) -> Vec<Contact> {
        let connections = self.swarm.connections();
        for node in &mut nodes {
            if node.peer == self.swarm.local_peer() {
                node.addrs = self.swarm.addrs();
            }

            let identity = connections
                .iter()
                .filter(|connection| connection.peer == node.peer)
                .filter_map(|connection| connection.identity.as_ref())
                .next_back();
            if let Some(identity) = identity {
                node.addrs.extend(identity.addrs.iter().cloned());
            }
        }

        nodes
    }
}
