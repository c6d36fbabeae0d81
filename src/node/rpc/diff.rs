//! The `object/diff` endpoint, which compares two DAGs by the names of their links. Go: boxo
//! `ipld/merkledag/dagutils`, `Diff`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::{Reply, enclosed};
use cluster_types::Cid;
use cluster_types::go::{json, query};
use cluster_types::rpc::Failure;
use futures::stream;
use ipld::pb::{Node, PbLink};
use serde::Serialize;

use super::pin::root_of;
use super::reads::{Returns, guarded};
use crate::Core;
use crate::content::source::Source;
use crate::error::Error;

/// Maximum memory for the differences that are known but not yet reported.
const MAX_PENDING_BYTES: usize = 16 << 20;

/// The types of a change.
const ADDED: u8 = 0;
const REMOVED: u8 = 1;
const MODIFIED: u8 = 2;

/// What each DAG has at one path.
struct Difference {
    path: String,
    before: Option<Cid>,
    after: Option<Cid>,
}

impl Difference {
    fn n_bytes(&self) -> usize {
        size_of::<Self>() + self.path.len()
    }

    fn below(&self, name: &[u8], before: Option<Cid>, after: Option<Cid>) -> Self {
        let name = query::lossy(name);
        let separator = if self.path.is_empty() || name.is_empty() {
            ""
        } else {
            "/"
        };
        Self {
            path: format!("{}{separator}{name}", self.path),
            before,
            after,
        }
    }

    fn to_json(&self) -> Vec<u8> {
        let link = |cid: Cid| Link {
            cid: cid.to_string(),
        };
        json::to_vec(&Change {
            kind: match (self.before, self.after) {
                (None, _) => ADDED,
                (_, None) => REMOVED,
                _ => MODIFIED,
            },
            path: &self.path,
            before: self.before.map(link),
            after: self.after.map(link),
        })
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Change<'a> {
    #[serde(rename = "Type")]
    kind: u8,
    path: &'a str,
    before: Option<Link>,
    after: Option<Link>,
}

#[derive(Serialize)]
struct Link {
    #[serde(rename = "/")]
    cid: String,
}

/// A depth-first traversal of the parts in which two DAGs differ.
struct Comparison {
    source: Source,
    /// The next difference is last.
    pending: Vec<Difference>,
    n_pending_bytes: usize,
}

impl Comparison {
    fn push(&mut self, difference: Difference) -> Result<(), Error> {
        self.n_pending_bytes += difference.n_bytes();
        if self.n_pending_bytes > MAX_PENDING_BYTES {
            return Err(Error::message(
                "the DAGs differ in too many places at once; compare their subdirectories",
            ));
        }

        self.pending.push(difference);
        Ok(())
    }

    /// Returns the next difference that cannot be narrowed down to links.
    async fn next(&mut self) -> Result<Option<Difference>, Error> {
        while let Some(difference) = self.pending.pop() {
            self.n_pending_bytes -= difference.n_bytes();
            let (Some(before), Some(after)) = (difference.before, difference.after) else {
                return Ok(Some(difference));
            };
            if before == after {
                continue;
            }

            match (self.links(before).await?, self.links(after).await?) {
                (Some(old), Some(new)) if !old.is_empty() || !new.is_empty() => {
                    self.descend(&difference, &old, &new)?;
                }
                _ => return Ok(Some(difference)),
            }
        }
        Ok(None)
    }

    /// Returns the links of a block, or `None` if it is not dag-pb.
    async fn links(&self, cid: Cid) -> Result<Option<Vec<PbLink>>, Error> {
        let block = self.source.block(cid).await?;
        if cid.codec() != ipld::DAG_PB {
            return Ok(None);
        }
        Ok(Some(Node::decode(&block)?.links))
    }

    /// Queues the changed links, then the removed ones, and then the added ones.
    fn descend(
        &mut self,
        parent: &Difference,
        old: &[PbLink],
        new: &[PbLink],
    ) -> Result<(), Error> {
        let old_names: HashSet<&[u8]> = old.iter().map(|link| &link.name[..]).collect();
        // Of several links with one name, the first counts.
        let new_cids: HashMap<&[u8], Cid> = new
            .iter()
            .rev()
            .map(|link| (&link.name[..], link.cid))
            .collect();

        for link in new.iter().rev() {
            if !old_names.contains(&link.name[..]) {
                self.push(parent.below(&link.name, None, Some(link.cid)))?;
            }
        }
        for link in old.iter().rev() {
            if !new_cids.contains_key(&link.name[..]) {
                self.push(parent.below(&link.name, Some(link.cid), None))?;
            }
        }
        for link in old.iter().rev() {
            if let Some(&after) = new_cids.get(&link.name[..])
                && after != link.cid
            {
                self.push(parent.below(&link.name, Some(link.cid), Some(after)))?;
            }
        }
        Ok(())
    }
}

/// Handles the `object/diff` endpoint.
pub(super) async fn diff(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let source = guarded(&core, &call, Returns::Files, source);
    let roots = Difference {
        path: String::new(),
        before: Some(root_of(&source, &call.args[0]).await?),
        after: Some(root_of(&source, &call.args[1]).await?),
    };

    let mut comparison = Comparison {
        source,
        pending: Vec::new(),
        n_pending_bytes: 0,
    };
    comparison.push(roots)?;

    let changes = stream::try_unfold(comparison, |mut comparison| async move {
        let next = comparison.next().await?;
        Ok(next.map(|difference| (difference.to_json(), comparison)))
    });
    Reply::document(enclosed("{\"Changes\":[", changes, "]}\n")).await
}
