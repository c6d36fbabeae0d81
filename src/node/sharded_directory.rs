//! Fetches the nodes of sharded directories; their format is in [`crate::ipld::hamt`].

use cluster_compat::types::Cid;
use futures::future::BoxFuture;

use super::Error;
use super::source::Source;
use crate::ipld::hamt::{Listed, Lookup, listed};
use crate::ipld::pb::{Node, PbLink};
use crate::ipld::unixfs::UnixFs;

/// Deepest tree that is followed; 64 bits of hash at 3 bits a level would be 21.
const MAX_DEPTH: usize = 64;

/// The entry of a name.
pub(super) async fn find(
    source: &Source,
    node: &Node,
    unixfs: &UnixFs,
    name: &str,
) -> Result<Option<Cid>, Error> {
    let mut lookup = Lookup::new(name.as_bytes());
    let mut found = lookup.step(&node.links, unixfs.fanout);
    loop {
        match found.map_err(Error::message)? {
            None => return Ok(None),
            Some(Listed::Entry(link)) => return Ok(Some(link.cid)),
            Some(Listed::Node(cid)) => {
                let (next, fanout) = shard(source, cid).await?;
                found = lookup.step(&next.links, fanout);
            }
        }
    }
}

/// A node below the root, and its fanout.
async fn shard(source: &Source, cid: Cid) -> Result<(Node, u64), Error> {
    let node = Node::decode(&source.block(cid).await?).map_err(Error::message)?;
    let unixfs = UnixFs::decode(node.data.as_deref().unwrap_or_default()).map_err(Error::message)?;
    Ok((node, unixfs.fanout))
}

/// The entries of a sharded directory, until `out` has `n_entries` of them; names without their prefix.
pub(super) fn entries<'a>(
    source: &'a Source,
    node: Node,
    fanout: u64,
    depth: usize,
    n_entries: usize,
    out: &'a mut Vec<PbLink>,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        if depth == MAX_DEPTH {
            return Err(Error::message("sharded directory too deep"));
        }
        for link in node.links {
            if out.len() >= n_entries {
                break;
            }
            let cid = match listed(link, fanout).map_err(Error::message)? {
                Listed::Entry(link) => {
                    out.push(link);
                    continue;
                }
                Listed::Node(cid) => cid,
            };
            let (next, fanout) = shard(source, cid).await?;
            entries(source, next, fanout, depth + 1, n_entries, out).await?;
        }
        Ok(())
    })
}
