//! The `object/patch/*` endpoints, which add and remove a link of a dag-pb node. Kubo has deprecated
//! them in favour of MFS, but client libraries still call them.

use std::sync::Arc;

use blockstore::gc::{EMPTY_DIRECTORY, empty_directory};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::rpc::Failure;
use cluster_types::{Block, Cid, byte_text};
use ipld::pb::{Node, PbLink};
use ipld::unixfs::{Kind, UnixFs};
use serde::Serialize;

use super::block::check_size;
use super::pin::root_of;
use crate::content::source::Source;
use crate::error::Error;
use crate::{Core, blocking};

/// Maximum number of names in the path of a link, which bounds the DAG nodes in memory.
const MAX_NAMES: usize = 256;

const NO_LINK: &str = "no link by that name";

#[derive(Serialize)]
struct Patched {
    #[serde(rename = "Hash")]
    hash: String,
}

/// What a command does to the link at its path.
#[derive(Clone, Copy)]
enum Edit {
    /// Sets the link to a CID with this cumulative size.
    Add(Cid, u64),
    Remove,
}

/// Handles `object/patch/add-link`.
pub(super) async fn add_link(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let child = root_of(&source, &call.args[2]).await?;
    let block = source.block(child).await?;

    let size = if child.codec() == ipld::DAG_PB {
        cumulative_size(&Node::decode(&block).map_err(Error::from)?, block.len())
    } else {
        block.len() as u64
    };
    patch(core, call, Edit::Add(child, size)).await
}

/// Handles `object/patch/rm-link`.
pub(super) async fn rm_link(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    patch(core, call, Edit::Remove).await
}

async fn patch(core: Arc<Core>, call: Call, mut edit: Edit) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let encoder = call.encoder()?;
    let _lease = core.repo.leases().acquire(None);

    let root = root_of(&source, &call.args[0]).await?;
    let node = read(&source, root).await?;
    if !call.flag("allow-non-unixfs") {
        check_directory(&node, edit)?;
    }

    let names: Vec<Vec<u8>> = call.args[1].split('/').map(byte_text::to_bytes).collect();
    if names.len() > MAX_NAMES {
        return Err(Failure::new(format!(
            "a path has at most {MAX_NAMES} names"
        )));
    }
    let nodes = descend(&source, (root, node), &names, call.flag("create")).await?;

    let mut blocks = Vec::new();
    let mut patched = root;
    for ((cid, mut node), name) in nodes.into_iter().zip(names).rev() {
        apply(&mut node, name, edit)?;
        let block = encode(&node, &cid)?;
        check_size(call.flag("allow-big-block"), block.data.len())?;

        patched = block.cid;
        edit = Edit::Add(patched, cumulative_size(&node, block.data.len()));
        blocks.push(block);
    }

    let repo = core.repo.clone();
    blocking(move || Ok(repo.put(&blocks)?)).await?;
    core.stored(&[patched]);
    Ok(Reply::one(&Patched {
        hash: encoder.text(&patched),
    }))
}

async fn read(source: &Source, cid: Cid) -> Result<Node, Error> {
    let block = source.block(cid).await?;
    if cid.codec() != ipld::DAG_PB {
        return Err(Error::message("expected protobuf dag node"));
    }
    Node::decode(&block).map_err(Error::message)
}

/// Returns the DAG node that holds each of `names`, starting with `root`.
async fn descend(
    source: &Source,
    root: (Cid, Node),
    names: &[Vec<u8>],
    creates: bool,
) -> Result<Vec<(Cid, Node)>, Error> {
    let mut nodes = Vec::new();
    let mut current = root;

    for name in &names[..names.len() - 1] {
        let link = current.1.links.iter().find(|link| link.name == *name);
        let next = match link.map(|link| link.cid) {
            Some(cid) => (cid, read(source, cid).await?),
            None if creates => {
                let node = Node::decode(EMPTY_DIRECTORY)?;
                (empty_directory(), node)
            }
            None => return Err(Error::message(NO_LINK)),
        };
        nodes.push(std::mem::replace(&mut current, next));
    }

    nodes.push(current);
    Ok(nodes)
}

fn apply(node: &mut Node, name: Vec<u8>, edit: Edit) -> Result<(), Error> {
    let n_links = node.links.len();
    node.links.retain(|link| link.name != name);

    match edit {
        Edit::Remove if node.links.len() == n_links => return Err(Error::message(NO_LINK)),
        Edit::Remove => {}
        Edit::Add(..) if name.is_empty() => {
            return Err(Error::message("cannot create link with no name"));
        }
        Edit::Add(cid, size) => node.links.push(PbLink::named(name, cid, size)),
    }
    node.links.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(())
}

/// Encodes a DAG node with the CID version and the hash function of its `old` CID.
fn encode(node: &Node, old: &Cid) -> Result<Block, Error> {
    let data = node.encode();
    let code = old.hash().code();

    let unsupported = || Error::message(format!("the hash function of {old} cannot be used"));
    let hash = ipld::hash::digest(code, old.hash().size(), &data).ok_or_else(unsupported)?;
    let cid = Cid::new(old.version(), ipld::DAG_PB, hash).map_err(|_| unsupported())?;
    if !ipld::names::is_allowed(code) || !ipld::cids::identifies_block(&cid, &data) {
        return Err(unsupported());
    }

    Ok(Block {
        cid,
        data: data.into(),
        is_spare: false,
    })
}

fn cumulative_size(node: &Node, n_bytes: usize) -> u64 {
    let sizes = node.links.iter().map(|link| link.tsize);
    sizes.fold(n_bytes as u64, u64::saturating_add)
}

/// Refuses a DAG node that would be invalid with other links. The messages are Kubo's.
fn check_directory(node: &Node, edit: Edit) -> Result<(), Failure> {
    let (change, hamt_change, noun, command) = match edit {
        Edit::Add(..) => (
            "add named links to",
            "add links to",
            "addition",
            "'ipfs files' commands",
        ),
        Edit::Remove => (
            "remove links from",
            "remove links from",
            "removal",
            "'ipfs files rm'",
        ),
    };

    let unixfs = UnixFs::decode(node.data.as_deref().unwrap_or_default());
    Err(Failure::new(match unixfs.map(|unixfs| unixfs.kind) {
        Ok(Kind::Directory) => return Ok(()),
        Ok(Kind::Hamt) => format!(
            "cannot {hamt_change} a HAMTShard at the dag-pb level (would corrupt the HAMT \
             bitfield); use {command} instead, or pass --allow-non-unixfs to override"
        ),
        Ok(kind) => format!(
            "cannot {change} a UnixFS {kind:?} node, only Directory nodes support link {noun} at \
             the dag-pb level (see https://specs.ipfs.tech/unixfs/)"
        ),
        Err(_) => format!(
            "cannot {change} a non-UnixFS dag-pb node; pass --allow-non-unixfs to skip validation"
        ),
    }))
}
