//! Serves stored content to clients of the REST API. A [`DagReader`] assembles it from the blocks that [`Holders`] finds.

use std::sync::{Arc, OnceLock};

use base::memory::{Memory, Share};
use base::task::Tasks;
use bytes::Bytes;
use cluster_compat::api::{Error, Items, Result};
use cluster_compat::types::{ContentEntry, ContentFormat, ContentPath, Pin, PinType, Scope, Token};
use ipld::reader::{DagReader, ReadRequest};

use super::daemons::Daemons;
use super::holders::{Fetchable, Holders};
use crate::cluster::handles::Handles;
use crate::cluster::pins::reader::PinReader;
use crate::cluster::transfers::holding;

/// Memory reserved for one request: the blocks that are read ahead, and the buffers towards the client.
const READ_BYTES: u64 = 8 << 20;

/// The content of the cluster's daemons.
pub(crate) struct Content {
    pub(crate) dag_reader: OnceLock<Box<dyn DagReader>>,
    is_follower: bool,
    pins: Arc<PinReader>,
    daemons: Arc<Daemons>,
    memory: Memory,
    tasks: Tasks,
}

impl Content {
    pub(crate) fn new(handles: &Handles, pins: &Arc<PinReader>, daemons: &Arc<Daemons>) -> Self {
        Self {
            dag_reader: OnceLock::new(),
            is_follower: handles.config.follower_mode,
            pins: Arc::clone(pins),
            daemons: Arc::clone(daemons),
            memory: handles.memory.clone(),
            tasks: handles.tasks.clone(),
        }
    }

    pub(crate) async fn stat(&self, caller: Option<&Token>, path: &ContentPath) -> Result<ContentEntry> {
        let (reader, _memory) = self.admit(caller).await?;
        reader.stat(self.request(path, self.pins.get_local(&path.root)?, false)).await
    }

    pub(crate) async fn list(
        &self,
        caller: Option<&Token>,
        path: &ContentPath,
    ) -> Result<Items<ContentEntry>> {
        let (reader, memory) = self.admit(caller).await?;
        Ok(holding(memory, reader.list(self.request(path, self.pins.get_local(&path.root)?, false)).await?))
    }

    pub(crate) async fn read(
        &self,
        caller: Option<&Token>,
        path: &ContentPath,
        mut format: ContentFormat,
    ) -> Result<Items<Bytes>> {
        let (reader, memory) = self.admit(caller).await?;
        let pin = self.pins.get_local(&path.root)?;
        if format == ContentFormat::Car && path.segments.is_empty() && pin.as_ref().is_some_and(is_direct) {
            format = ContentFormat::Blocks(vec![path.root]);
        }
        let mut request = self.request(path, pin, matches!(format, ContentFormat::Blocks(_)));
        // Denied content stays pinned, so the operators must be able to archive it.
        request.ignores_denylist = caller.is_none_or(|token| token.scope == Scope::Admin)
            && matches!(format, ContentFormat::Car | ContentFormat::Blocks(_) | ContentFormat::Raw);
        Ok(holding(memory, reader.read(request, format).await?))
    }

    /// Checks that the caller may read content, and waits for the memory of its request.
    async fn admit(&self, caller: Option<&Token>) -> Result<(&dyn DagReader, Share)> {
        if self.is_follower && caller.is_some() {
            return Err(Error::forbidden(
                "the daemon of a follower has content of its owner, which a token may not read",
            ));
        }
        let reader =
            self.dag_reader.get().ok_or_else(|| Error::internal("content is not offered by this peer"))?;
        Ok((&**reader, self.memory.take(READ_BYTES).await))
    }

    /// `names_blocks` says that the client names blocks, which need not belong to the pin.
    fn request(&self, path: &ContentPath, pin: Option<Pin>, names_blocks: bool) -> ReadRequest {
        let mut peers = self.daemons.peers();
        let fetchable = match &pin {
            None => Fetchable::Nothing,
            Some(pin) if names_blocks || is_direct(pin) => Fetchable::Block(pin.cid),
            Some(_) => Fetchable::Dag,
        };
        if let Some(pin) = &pin {
            peers.sort_by_key(|peer| pin.is_remote(peer));
        }
        let holders = Holders::new(Arc::new(Arc::clone(&self.daemons)), peers, fetchable, self.tasks.clone());
        ReadRequest { blocks: Arc::new(holders), path: path.clone(), ignores_denylist: false }
    }
}

/// Returns whether a pin keeps only its root block. The shards of a meta pin keep its whole DAG.
fn is_direct(pin: &Pin) -> bool {
    pin.max_depth == 0 && pin.pin_type != PinType::Meta
}
