//! Confines one request of the cluster-only gateway to the cluster's content.
//!
//! A request reads only the root of its path and blocks below that root. If the root is part of a
//! recursive pin, no further check is needed. Until that is established, and below a direct pin,
//! each block is checked.

use std::sync::OnceLock;

use bytes::Bytes;
use cluster_types::Cid;
use ipld::inline_block;

use super::{Content, Ownership};
use crate::content::source::compute;
use crate::error::Error;

/// The content that one request may read.
pub(crate) struct Scope {
    content: Content,
    is_offline: bool,
    /// The CID of the pin that contains the whole DAG of the request.
    pin: OnceLock<Cid>,
}

impl Scope {
    /// Creates the scope of a request. If `is_offline` is set, other members are not asked about
    /// blocks.
    pub(crate) const fn new(content: Content, is_offline: bool) -> Self {
        Self {
            content,
            is_offline,
            pin: OnceLock::new(),
        }
    }

    /// Looks up the root of the request's path, and opens the scope to its DAG if that is pinned.
    pub(crate) async fn enter(&self, root: Cid) -> Result<Ownership, Error> {
        let owner = self.content.owner(root, self.is_offline).await?;
        if let Ownership::Dag(pin) = &owner {
            let _ = self.pin.set(pin.cid);
        }
        Ok(owner)
    }

    /// Returns whether a CID is `bafkqaaa`, the empty block with which clients probe a gateway.
    pub(crate) fn is_probe(cid: &Cid) -> bool {
        cid.codec() == ipld::RAW && inline_block(cid).is_some_and(|block| block.is_empty())
    }

    /// Fails unless the request may read a block.
    pub(crate) async fn check(&self, cid: Cid) -> Result<(), Error> {
        if self.pin.get().is_some() || Self::is_probe(&cid) {
            return Ok(());
        }

        match self.content.owner(cid, self.is_offline).await? {
            Ownership::Dag(_) | Ownership::Block(_) => Ok(()),
            Ownership::Foreign | Ownership::Unknown => Err(Error::OutOfScope(cid)),
        }
    }

    /// Remembers the links of a block that the request has read, because a trustless client asks
    /// for them next. This also finds the blocks of pins that only Kubo daemons hold.
    pub(crate) async fn confirm_links(&self, cid: Cid, block: &Bytes) -> Result<(), Error> {
        let Some(&pin) = self.pin.get() else {
            return Ok(());
        };
        if cid.codec() == ipld::RAW {
            return Ok(());
        }

        let content = self.content.clone();
        let block = block.clone();
        compute(block.len(), move || {
            content.confirm(pin, &ipld::readable_links(&cid, &block));
            Ok(())
        })
        .await
    }
}
