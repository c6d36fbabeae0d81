//! The context protocol, with which two Rust peers find out what a snapshot must contain. The
//! entries of the snapshot travel over [`super::set_pb`]. Schema:
//! `docs/protocols/crdt_context.proto`.

mod schema;
#[cfg(test)]
mod tests;

use cluster_types::Cid;
use prost::Message as _;
use wire::Error;
use wire::pb::malformed;

use self::schema::{FrameKind, RequestKind, ScopeKind};
use super::decode_cid;
use super::set_pb::{self, SnapshotHeader};
use crate::core::context_digest::{ContextDigest, Floor};
use crate::core::deferred::{HistoryPage, HistoryRequest};
use crate::core::heights::ListedNode;
use crate::core::negotiation::{Offer, Proposal, Scope, Terms};

/// The libp2p protocol id.
pub(crate) const PROTOCOL: &str = "/ipfs-cluster-rs/context/1.0.0";

/// Maximum size of a request.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;

/// Maximum number of key prefixes in one request.
pub(crate) const MAX_PREFIXES: usize = 2048;

/// Maximum number of floors in one request.
const MAX_FLOORS: usize = 64;

/// A request of the context protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Request {
    /// Asks what a snapshot would bring to a peer that is waiting for these nodes.
    Offer(Vec<Cid>),
    /// Asks for the header of a snapshot, and for the nodes that the receiver may lack.
    Context(Proposal),
    /// Asks for deferred hashes.
    History(HistoryRequest),
    /// Asks for one [`Frame::Branches`] for each of these key prefixes.
    Branches(Vec<String>),
}

/// One message of a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Frame {
    Offer(Offer),
    ProposeLower,
    /// One of the peers lacks the hashes that a join needs.
    Impossible,
    Terms(Terms, SnapshotHeader),
    Nodes(Vec<ListedNode>),
    /// Tombstones for DAG nodes that the sender has not merged, as database keys (set key and add
    /// id).
    Deletes(Vec<Vec<u8>>),
    History(HistoryPage),
    Branches(Vec<Branch>),
    Refused(String),
    End,
}

/// The keys that have the same character after a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Branch {
    /// `None` if the prefix cannot be divided, for example because it is itself a key. The branch
    /// then has all keys with that prefix.
    pub(crate) next: Option<char>,
    pub(crate) keys: KeysDigest,
}

/// The number of some keys, and the sum of their digests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeysDigest {
    pub(crate) n_keys: u64,
    pub(crate) sum: u128,
}

impl std::ops::AddAssign for KeysDigest {
    fn add_assign(&mut self, other: Self) {
        self.n_keys += other.n_keys;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

/// Returns whether `message` is rejected or survives a round trip, both as a request and as a
/// frame. The fuzzer calls this.
pub fn is_decoded_consistently(message: &[u8]) -> bool {
    let request = Request::decode(message).ok();
    let frame = Frame::decode(message).ok();

    request.is_none_or(|request| Request::decode(&request.encode()) == Ok(request))
        && frame.is_none_or(|frame| Frame::decode(&frame.encode()) == Ok(frame))
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let kind = match self {
            Self::Offer(wanted) => RequestKind::Offer(encode_cids(wanted)),
            Self::Context(proposal) => RequestKind::Context(schema::Proposal {
                tops: proposal.tops.as_deref().map(encode_cids),
                wanted: Some(encode_cids(&proposal.wanted)),
                floors: proposal.floors.iter().map(encode_floor).collect(),
                has_lower_floors: proposal.has_lower_floors,
                n_nodes: proposal.n_nodes,
                has_deferred: proposal.has_deferred,
            }),
            Self::History(request) => RequestKind::History(schema::HistoryRequest {
                floors: request.floors.iter().map(encode_floor).collect(),
                below: request.below,
                position: request.position.clone(),
            }),
            Self::Branches(prefixes) => RequestKind::Branches(schema::Prefixes {
                prefixes: prefixes.clone(),
            }),
        };
        schema::Request { kind: Some(kind) }.encode_to_vec()
    }

    pub(crate) fn decode(message: &[u8]) -> Result<Self, Error> {
        let request = schema::Request::decode(message).map_err(|e| malformed(e.to_string()))?;

        Ok(match request.kind.ok_or_else(|| unknown("request"))? {
            RequestKind::Offer(wanted) => Self::Offer(decode_cids(&wanted)?),
            RequestKind::Context(proposal) => Self::Context(Proposal {
                tops: proposal.tops.as_ref().map(decode_cids).transpose()?,
                wanted: decode_cids(&proposal.wanted.unwrap_or_default())?,
                floors: decode_floors(&proposal.floors)?,
                has_lower_floors: proposal.has_lower_floors,
                n_nodes: proposal.n_nodes,
                has_deferred: proposal.has_deferred,
            }),
            RequestKind::History(history) => Self::History(HistoryRequest {
                floors: decode_floors(&history.floors)?,
                below: history.below,
                position: history.position,
            }),
            RequestKind::Branches(schema::Prefixes { prefixes }) => {
                Self::Branches(check_prefixes(prefixes)?)
            }
        })
    }
}

impl Frame {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let kind = match self {
            Self::Offer(offer) => FrameKind::Offer(schema::Offer {
                has_wanted: offer.has_wanted,
                lacks_block: offer.lacks_block,
                n_nodes: offer.n_nodes,
                n_keys: offer.n_keys,
            }),
            Self::ProposeLower => FrameKind::ProposeLower(true),
            Self::Impossible => FrameKind::Impossible(true),
            Self::Terms(terms, header) => FrameKind::Terms(encode_terms(*terms, header)),
            Self::Nodes(nodes) => FrameKind::Nodes(encode_nodes(nodes)),
            Self::Deletes(pairs) => FrameKind::Deletes(schema::List {
                items: pairs.clone(),
            }),
            Self::History(page) => FrameKind::History(schema::HistoryPage {
                nodes: Some(encode_nodes(&page.nodes)),
                next: page.next.clone(),
            }),
            Self::Branches(branches) => FrameKind::Branches(schema::Branches {
                branches: branches.iter().map(encode_branch).collect(),
            }),
            Self::Refused(reason) => FrameKind::Refused(reason.clone()),
            Self::End => FrameKind::End(true),
        };
        schema::Frame { kind: Some(kind) }.encode_to_vec()
    }

    pub(crate) fn decode(message: &[u8]) -> Result<Self, Error> {
        let frame = schema::Frame::decode(message).map_err(|e| malformed(e.to_string()))?;

        Ok(match frame.kind.ok_or_else(|| unknown("frame"))? {
            FrameKind::Offer(offer) => Self::Offer(Offer {
                has_wanted: offer.has_wanted,
                lacks_block: offer.lacks_block,
                n_nodes: offer.n_nodes,
                n_keys: offer.n_keys,
            }),
            FrameKind::ProposeLower(_) => Self::ProposeLower,
            FrameKind::Impossible(_) => Self::Impossible,
            FrameKind::Terms(terms) => {
                let header = SnapshotHeader::decode(&terms.header)?;
                Self::Terms(decode_terms(&terms)?, header)
            }
            FrameKind::Nodes(nodes) => Self::Nodes(decode_nodes(nodes)?),
            FrameKind::Deletes(pairs) => Self::Deletes(pairs.items),
            FrameKind::History(page) => Self::History(HistoryPage {
                nodes: decode_nodes(page.nodes.unwrap_or_default())?,
                next: page.next,
            }),
            FrameKind::Branches(schema::Branches { branches }) => Self::Branches(
                branches
                    .iter()
                    .map(decode_branch)
                    .collect::<Result<_, _>>()?,
            ),
            FrameKind::Refused(reason) => Self::Refused(reason),
            FrameKind::End(_) => Self::End,
        })
    }
}

fn unknown(what: &str) -> Error {
    malformed(format!("a {what} of an unknown kind"))
}

/// Accepts prefixes that are sorted and do not overlap, so that a request reads no key twice.
fn check_prefixes(prefixes: Vec<String>) -> Result<Vec<String>, Error> {
    let are_disjoint = prefixes.is_sorted_by(|a, b| a < b && !b.starts_with(a.as_str()));
    if prefixes.len() > MAX_PREFIXES || !are_disjoint {
        return Err(malformed(format!(
            "{} key prefixes that are too many, unsorted or overlapping",
            prefixes.len()
        )));
    }
    Ok(prefixes)
}

fn encode_cids(cids: &[Cid]) -> schema::List {
    let items = cids.iter().map(Cid::to_bytes).collect();
    schema::List { items }
}

fn decode_cids(list: &schema::List) -> Result<Vec<Cid>, Error> {
    list.items.iter().map(|cid| decode_cid(cid)).collect()
}

fn encode_floor(floor: &Floor) -> schema::Floor {
    schema::Floor {
        height: floor.height,
        below: floor.below.to_bytes(),
    }
}

fn decode_floor(floor: &schema::Floor) -> Result<Floor, Error> {
    let height = floor.height;
    match ContextDigest::split_off(&floor.below) {
        Some((below, [])) => Ok(Floor { height, below }),
        _ => Err(malformed(format!("invalid digest of the floor {height}"))),
    }
}

fn decode_floors(floors: &[schema::Floor]) -> Result<Vec<Floor>, Error> {
    if floors.len() > MAX_FLOORS || !floors.is_sorted_by(|a, b| a.height > b.height) {
        return Err(malformed(format!(
            "{} floors that are too many or do not descend",
            floors.len()
        )));
    }
    floors.iter().map(decode_floor).collect()
}

fn encode_terms(terms: Terms, header: &SnapshotHeader) -> schema::Terms {
    let scope = match &terms.scope {
        Scope::All => None,
        Scope::AboveCommon(floor) => Some(ScopeKind::AboveCommon(encode_floor(floor))),
        Scope::AboveDeferred(floor) => Some(ScopeKind::AboveDeferred(encode_floor(floor))),
    };
    schema::Terms {
        header: header.encode(),
        unknown_below: terms.unknown_below,
        scope,
    }
}

fn decode_terms(terms: &schema::Terms) -> Result<Terms, Error> {
    let scope = match &terms.scope {
        None => Scope::All,
        Some(ScopeKind::AboveCommon(floor)) => Scope::AboveCommon(decode_floor(floor)?),
        Some(ScopeKind::AboveDeferred(floor)) => Scope::AboveDeferred(decode_floor(floor)?),
    };
    Ok(Terms {
        scope,
        unknown_below: terms.unknown_below,
    })
}

fn encode_nodes(nodes: &[ListedNode]) -> schema::Nodes {
    let encode = |node: &ListedNode| schema::Node {
        hash: node.hash.clone(),
        height: node.height,
    };
    let nodes = nodes.iter().map(encode).collect();
    schema::Nodes { nodes }
}

fn decode_nodes(nodes: schema::Nodes) -> Result<Vec<ListedNode>, Error> {
    let decode = |schema::Node { hash, height }| {
        set_pb::check_node(&hash)?;
        Ok(ListedNode { hash, height })
    };
    nodes.nodes.into_iter().map(decode).collect()
}

fn encode_branch(branch: &Branch) -> schema::Branch {
    schema::Branch {
        next: branch.next.map(u32::from),
        n_keys: branch.keys.n_keys,
        sum: branch.keys.sum.to_be_bytes().to_vec(),
    }
}

fn decode_branch(branch: &schema::Branch) -> Result<Branch, Error> {
    let next = branch.next.map(char::try_from).transpose();
    let sum = branch.sum.as_slice().try_into().map(u128::from_be_bytes);
    let (Ok(next), Ok(sum)) = (next, sum) else {
        return Err(malformed(format!("invalid branch {branch:?}")));
    };

    let n_keys = branch.n_keys;
    let keys = KeysDigest { n_keys, sum };
    Ok(Branch { next, keys })
}
