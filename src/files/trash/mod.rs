//! The one trash: removed files, directories, folders and pins, and their deletion for good.
//!
//! | What was removed | What keeps it | Module |
//! | --- | --- | --- |
//! | A file or a directory | The journal of its folder | the crate `folders` |
//! | A folder or a site | Its own claims, whose parties are *wrapped* | `folder`, `claims` |
//! | A folder that release 0.4.0 has removed | The log of removed pins | `logged` |
//! | A pin | That log, or the one of its guest | `pins` |
//!
//! Invariants:
//! - A claim of a folder ends only after its counterpart has been written, so an interrupted removal
//!   or restore loses nothing.
//! - Each removal has a stamp of its own, so no other request ends the claims that it relies on.
//! - An ID stands for a removal, and never reaches anything that is live.

mod claims;
mod delete;
mod folder;
mod host;
mod id;
mod list;
mod logged;
mod origins;
mod pins;
mod remains;
mod removal;
mod removed_pins;
mod restore;
mod revival;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{Error, Items, Result, TrashApi};
use cluster_types::go::quote::quote;
use cluster_types::{Deletion, RestoredItem, TrashItem, excerpt};
use futures::future::BoxFuture;
use macros::outline_futures;
use peer::pins::reader::PinReader;
use peer::{Peer, refuse_follower};
use state::consensus::{Consensus, operation};
use state::removed::Log;
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::time::Instant;

pub(crate) use self::id::file_id;
use crate::View;
use crate::folders::ClusterHost;
use crate::names::publisher::Publisher;
use crate::shares::Shares;

/// Maximum number of IDs in one request.
const MAX_IDS: usize = 100_000;

/// Maximum number of requests that run on whether or not their clients wait.
const MAX_DETACHED: usize = 64;

/// Keeps the removed folders.
pub(crate) struct Trash {
    consensus: Arc<dyn Consensus>,
    reader: Arc<PinReader>,
    publisher: Arc<Publisher>,
    shares: Arc<Shares>,
    host: Arc<ClusterHost>,
    detached: Arc<Semaphore>,
    /// Held from choosing the name of a restored folder until the folder has it.
    naming: Mutex<()>,
    /// When a guest may cause the next collection. Held during one.
    guests_turn: Mutex<Instant>,
}

impl Trash {
    pub(crate) fn start(
        peer: &Peer,
        publisher: &Arc<Publisher>,
        shares: &Arc<Shares>,
        host: &Arc<ClusterHost>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            consensus: Arc::clone(&peer.consensus),
            reader: Arc::clone(&peer.reader),
            publisher: Arc::clone(publisher),
            shares: Arc::clone(shares),
            host: Arc::clone(host),
            detached: Arc::new(Semaphore::new(MAX_DETACHED)),
            naming: Mutex::new(()),
            guests_turn: Mutex::new(Instant::now()),
        });

        if !peer.config.follower_mode {
            let job = revival::Revival::new(peer, &this).run();
            peer.tasks.spawn_until_stopped("removed folders", job);
        }
        this
    }
}

impl View {
    /// Returns the log of the removals that the caller can undo.
    fn removal_log(&self) -> Log {
        if self.caller.is_guest {
            Log::Guest(self.caller.party.clone())
        } else {
            Log::Cluster
        }
    }

    /// Checks a request that changes the trash, and catches up with the other members.
    async fn prepare_for(&self, ids: &[String]) -> Result<()> {
        if self.caller.party.is_restricted() && !self.caller.is_guest {
            return Err(Error::forbidden(format!(
                "{} may not change the trash",
                self.caller.party
            )));
        }
        if ids.len() > MAX_IDS {
            return Err(Error::bad_request(format!(
                "a request may have {MAX_IDS} IDs, not {}",
                ids.len()
            )));
        }

        refuse_follower(&self.peer.config)?;
        operation(self.layer.names.catch_up()).await
    }

    /// Does some work to its end, even if the client disconnects.
    async fn detached<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> BoxFuture<'static, Result<T>>,
    ) -> Result<T> {
        let work = work(self.clone());
        let slots = Arc::clone(&self.layer.trash.detached);
        let slot = slots.acquire_owned().await.map_err(Error::internal)?;

        let (respond_to, response) = oneshot::channel();
        let task = async move {
            let _ = respond_to.send(work.await);
            drop(slot);
        };
        self.peer.tasks.spawn_until_stopped("trash", task);

        let stopped = |_| Error::internal("the cluster peer has stopped; repeat the request");
        response.await.map_err(stopped)?
    }
}

#[async_trait]
#[outline_futures]
impl TrashApi for View {
    async fn list(&self, path: &str) -> Result<Items<TrashItem>> {
        if self.caller.share.is_some() || !self.caller.publishable.is_empty() {
            return Err(Error::forbidden("this token may not list the trash"));
        }
        self.list_trash(path)
    }

    async fn restore(&self, ids: Vec<String>) -> Result<Vec<RestoredItem>> {
        self.prepare_for(&ids).await?;
        self.detached(|this| Box::pin(async move { this.restore_items(ids).await }))
            .await
    }

    async fn delete(&self, ids: Vec<String>) -> Result<Deletion> {
        self.delete_items(ids).await
    }
}

fn not_in_trash(id: &str) -> Error {
    Error::absent(format!(
        "{} is not in the trash; `trash ls` lists what is",
        quote(&excerpt(id))
    ))
}
