//! Serves stored content to clients of the REST API. A `Reader` assembles it from the blocks that
//! [`Holders`] finds.

use std::sync::{Arc, OnceLock};

use base::task::Tasks;
use bytes::Bytes;
use cluster_api::{DaemonResponse, Error, Items, Result};
use cluster_types::{Cid, ContentEntry, ContentFormat, ContentPath, PeerId, Pin, PinType, Scope};
use ipld::read::{BlockSource, NewBlockSource, NewFilter};

use super::daemons::{Daemons, returns_content, run_on};
use super::holders::{Fetchable, Holders};
use super::reader::{Reader, zip_of};
use crate::Caller;
use crate::handles::Handles;
use crate::memory::{Memory, Share};
use crate::pins::reader::PinReader;
use crate::transfers::holding;

/// Memory reserved for one request: the blocks that are read ahead, and the buffers towards the
/// client.
const READ_BYTES: u64 = 8 << 20;

/// The content of the cluster's daemons.
pub struct Content {
    /// The denylists of the embedded IPFS node.
    denylist: OnceLock<NewFilter>,
    /// The client with which that node serves the reads of the proxy's clients.
    relay: OnceLock<kubo::Client>,
    is_follower: bool,
    pins: Arc<PinReader>,
    daemons: Arc<Daemons>,
    memory: Memory,
    tasks: Tasks,
}

impl Content {
    pub(crate) fn new(
        handles: &Handles,
        pins: &Arc<PinReader>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            denylist: OnceLock::new(),
            relay: OnceLock::new(),
            is_follower: handles.config.follower_mode,
            pins: Arc::clone(pins),
            daemons: Arc::clone(daemons),
            memory: handles.memory.clone(),
            tasks: handles.tasks.clone(),
        })
    }

    pub fn set_embedded_node(&self, blocks: Box<dyn BlockSource>, denylist: Option<NewFilter>) {
        let _ = self.daemons.embedded_blocks.set(blocks);
        if let Some(denylist) = denylist {
            let _ = self.denylist.set(denylist);
        }
    }

    pub fn relay_through(&self, node: kubo::Client) -> NewBlockSource {
        let _ = self.relay.set(node);

        let daemons = Arc::downgrade(&self.daemons);
        let tasks = self.tasks.clone();
        Box::new(move || {
            let daemons = daemons.upgrade()?;
            let peers = daemons.peers();
            let holders = Holders::new(Arc::new(daemons), peers, Fetchable::Nothing, tasks.clone());
            Some(Arc::new(holders))
        })
    }

    /// Runs a command on the daemon of `peer` for a client. That daemon does not know this peer's
    /// denylists. So while they have rules, the embedded node serves content in its place.
    pub async fn query_for_client(&self, peer: PeerId, command: &str) -> Result<DaemonResponse> {
        let has_rules = || {
            self.denylist
                .get()
                .is_some_and(|filter| filter().has_rules())
        };
        let Some(node) = self
            .relay
            .get()
            .filter(|_| returns_content(command) && has_rules())
        else {
            return self.daemons.query(peer, command).await;
        };

        let memory = self.memory.take(READ_BYTES).await;
        Ok(match run_on(node, command).await? {
            DaemonResponse::Output { headers, body } => DaemonResponse::Output {
                headers,
                body: holding(memory, body),
            },
            failure @ DaemonResponse::Failure(_) => failure,
        })
    }

    pub async fn stat(&self, caller: &Caller, path: &ContentPath) -> Result<ContentEntry> {
        let _memory = self.admit(caller).await?;
        self.reader(caller, path, false)?.stat().await
    }

    /// Returns the CID at a path, or `None` if there is no such path. Denylists do not apply.
    pub async fn find(&self, path: &ContentPath) -> Result<Option<Cid>> {
        let mut reader = self.reader(&Caller::users(), path, false)?;
        reader.filter = None;
        reader.find().await
    }

    pub async fn list(
        &self,
        caller: &Caller,
        path: &ContentPath,
        offset: u64,
    ) -> Result<Items<ContentEntry>> {
        let memory = self.admit(caller).await?;
        let reader = self.reader(caller, path, false)?;
        Ok(holding(memory, reader.list(offset).await?))
    }

    /// Prepares to list the directory at a path, and those below it.
    pub async fn browse(self: &Arc<Self>, caller: &Caller, path: &ContentPath) -> Result<Browser> {
        if caller.share.is_some() {
            return Err(Error::forbidden("a link lists one directory at a time"));
        }

        Ok(Browser {
            _memory: self.admit(caller).await?,
            blocks: self.reader(caller, path, false)?.blocks,
            content: Arc::clone(self),
        })
    }

    pub async fn read(
        &self,
        caller: &Caller,
        path: &ContentPath,
        mut format: ContentFormat,
    ) -> Result<Items<Bytes>> {
        let memory = self.admit(caller).await?;
        let pin = self.pins.get_local(&path.root)?;

        let is_root = path.segments.is_empty();
        if format == ContentFormat::Car && is_root && pin.as_ref().is_some_and(is_direct) {
            format = ContentFormat::Blocks(vec![path.root]);
        }
        let mut reader = self.reader(caller, path, matches!(format, ContentFormat::Blocks(_)))?;

        // Denied content stays pinned, so the operators must be able to archive it. An archive
        // names no paths.
        let is_admin = caller
            .token
            .as_ref()
            .is_none_or(|token| token.scope == Scope::Admin);
        let is_archive_format = matches!(
            format,
            ContentFormat::Car | ContentFormat::Blocks(_) | ContentFormat::Raw
        );
        if is_admin && is_root && is_archive_format {
            reader.filter = None;
        }

        Ok(holding(memory, reader.read(format).await?))
    }

    pub async fn tree(
        &self,
        caller: &Caller,
        path: &ContentPath,
        from: &[u32],
    ) -> Result<Items<Bytes>> {
        let memory = self.admit(caller).await?;
        let reader = self.reader(caller, path, false)?;
        Ok(holding(memory, reader.tree(from).await?))
    }

    pub async fn zip(
        &self,
        caller: &Caller,
        entries: &[(Vec<u8>, ContentPath)],
    ) -> Result<Items<Bytes>> {
        let memory = self.admit(caller).await?;

        let mut readers = Vec::new();
        for (name, path) in entries {
            readers.push((name.clone(), self.reader(caller, path, false)?));
        }
        Ok(holding(memory, zip_of(readers)))
    }

    /// Checks that the caller may read content, and waits for the memory of its request.
    async fn admit(&self, caller: &Caller) -> Result<Share> {
        if self.is_follower && caller.token.is_some() {
            return Err(Error::forbidden(
                "the daemon of a follower has content of its owner, which a token may not read",
            ));
        }

        // Visitors have a pool of their own. Here they would all wait behind one slow address.
        if caller.share.is_some() {
            return Ok(Share::default());
        }
        Ok(self.memory.take(READ_BYTES).await)
    }

    /// `names_blocks` says that the client names blocks, which need not belong to the pin.
    fn reader(&self, caller: &Caller, path: &ContentPath, names_blocks: bool) -> Result<Reader> {
        let shared_as = caller.share.as_ref().map(|_| path.clone());
        let path = match &caller.share {
            Some(share) if names_blocks || !share.covers(path) => {
                return Err(Error::forbidden("a link can read only what it shares"));
            }
            Some(share) if self.pins.get_local(&path.root)?.is_none() => share.stored_path(path),
            _ => path.clone(),
        };

        let pin = self.pins.get_local(&path.root)?;
        let mut peers = self.daemons.peers();
        let fetchable = match &pin {
            None => Fetchable::Nothing,
            Some(pin) if names_blocks || is_direct(pin) => Fetchable::Block(pin.cid),
            Some(pin) => Fetchable::Dag(pin.cid),
        };

        if let Some(pin) = &pin {
            peers.sort_by_key(|peer| pin.is_remote(peer));
        }

        let holders = Holders::new(
            Arc::new(Arc::clone(&self.daemons)),
            peers,
            fetchable,
            self.tasks.clone(),
        );
        let filter = self.denylist.get().map(|new_filter| new_filter());
        Ok(Reader {
            blocks: Arc::new(holders),
            path,
            filter,
            shared_as,
        })
    }
}

/// Lists the directories of one tree, with the memory and the holders of a single request.
pub struct Browser {
    content: Arc<Content>,
    blocks: Arc<dyn BlockSource>,
    _memory: Share,
}

impl Browser {
    /// Lists the directory `cid`, which is at `path`.
    pub async fn list(&self, path: &ContentPath, cid: Cid) -> Result<Items<ContentEntry>> {
        let filter = self.content.denylist.get().map(|new_filter| new_filter());

        // Following the path reads all directories above, and only a denylist needs that.
        let has_rules = filter.as_ref().is_some_and(|filter| filter.has_rules());
        let path = if has_rules { path.clone() } else { cid.into() };

        let reader = Reader {
            blocks: Arc::clone(&self.blocks),
            path,
            filter,
            shared_as: None,
        };
        reader.list(0).await
    }
}

/// Returns whether a pin keeps only its root block. The shards of a meta pin keep its whole DAG.
fn is_direct(pin: &Pin) -> bool {
    pin.max_depth == 0 && pin.pin_type != PinType::Meta
}
