//! Classifies the connected peers by how closely they are related to this node.

use std::collections::HashSet;

use cluster_types::PeerId;

use crate::Network;
use crate::addrs::{self, Reach};

/// How a connected peer is related to this node. The closest relation is the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Relation {
    /// The node of a trusted member, or any peer of a swarm that is not public.
    Member,
    /// It is connected at a private address.
    Local,
    /// The operator or the cluster peer has asked for the connection.
    Chosen,
    /// It has dialled this node, as the client of a pinning service does.
    Visitor,
    #[default]
    None,
}

impl Network {
    /// Returns whether a peer is the node of a trusted member, as Bitswap has last seen them. In a
    /// private network, every peer is.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        let bitswap = &self.shared.bitswap;
        !bitswap.is_public || bitswap.members.read().contains(peer)
    }

    /// Lists the members again, which is too slow to do for each block.
    pub(super) fn refresh_members(&self) {
        if let Some(list) = self.shared.members.get() {
            let members: HashSet<PeerId> = list().into_iter().collect();
            *self.shared.bitswap.members.write() = members;
        }
    }

    pub(super) fn relation_of(&self, peer: &PeerId) -> Relation {
        if self.is_member(peer) {
            return Relation::Member;
        }

        let ends = self.shared.contacts.remote_ends(peer);
        let mut direct = ends.iter().filter(|end| addrs::is_direct(&end.reached));
        if direct.any(|end| addrs::reach_of_connection(&end.reached) != Reach::World) {
            Relation::Local
        } else if self.shared.protected.lock().contains(peer) {
            Relation::Chosen
        } else if ends.iter().any(|end| !end.is_outbound) {
            Relation::Visitor
        } else {
            Relation::None
        }
    }
}
