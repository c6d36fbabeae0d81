//! The cluster's side of its off-site archives: which runs it has made or restored, and what an
//! archive cannot hold.
//!
//! `ipfs-cluster-ctl archive` does the work. The record of runs ends together with the pinset, so a
//! cluster that has lost its pins is not taken for the one that made a run, even if its peers have
//! the same identities.

mod record;
mod requests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::spawn_blocking;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{ClusterSettings, PeerId, parse_cid};
use futures::{StreamExt as _, stream};
use members::PinsetSync;
use net::rpc::{self, Encoding, Failure, Method};
use parking_lot::Mutex;
use placement::Placement;
use serde::{Deserialize, Serialize};
use state::consensus::Consensus;
use store::{Storage, archive_runs, kv};
use tokio::time::{Instant, timeout};
use tracing::debug;
use tracker::Tracker;
use wire::encoding::decode_json;

use self::record::Record;
use super::handles::Handles;
use super::ipfs::keys::Keys;

/// How long the IPFS daemon may take to list its keys.
const KEYS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long this peer waits for the pins that another member's runs stem from.
const MERGE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a member may take to respond. It includes [`KEYS_TIMEOUT`] and [`MERGE_TIMEOUT`].
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of members that are asked concurrently.
const MAX_CONCURRENT: usize = 32;
/// How often the health summary looks for runs that this peer has missed, and how long it waits for
/// them.
const REFRESH_EVERY: Duration = Duration::from_secs(60);
const REFRESH_TIMEOUT: Duration = Duration::from_millis(400);

/// The argument and the reply of `Cluster.Archive`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Message {
    record: Record,
    /// The heads of the sender's pinset in CRDT mode. They are read after the record, so they cover
    /// its runs.
    heads: Vec<String>,
    /// When the sender's state was created or last cleaned.
    state_created_at: Option<Time>,
    /// In an argument, its presence asks for the server's settings.
    settings: Option<ClusterSettings>,
}

impl rpc::Request for Message {
    type Reply = Self;
    const METHOD: Method = Method::new("Cluster", "Archive").returning_list();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        // Unlike other calls, this one reports a bad argument as its own failure.
        read: |data| decode_json(data).map(Some).map_err(Failure::method),
        ..Encoding::<Self>::JSON
    };
}

/// Stores the record of runs, and exchanges it with the trusted members.
pub struct Archives {
    peer: PeerId,
    is_follower: bool,
    db: Arc<dyn Storage>,
    consensus: Arc<dyn Consensus>,
    rpc: rpc::Client,
    ipfs: kubo::Client,
    placement: Placement,
    sync: Arc<PinsetSync>,
    tracker: Tracker,
    /// The settings in this peer's configuration. Set once during startup.
    pub configured: OnceLock<ClusterSettings>,
    /// The lock is never held across an await.
    refreshed_at: Mutex<Option<Instant>>,
}

impl Archives {
    pub(super) fn new(handles: &Handles, db: Arc<dyn Storage>) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            is_follower: handles.config.follower_mode,
            db,
            consensus: Arc::clone(&handles.consensus),
            rpc: handles.rpc.clone(),
            ipfs: handles.ipfs.clone(),
            placement: handles.placement.clone(),
            sync: Arc::clone(&handles.sync),
            tracker: handles.tracker.clone(),
            configured: OnceLock::new(),
            refreshed_at: Mutex::default(),
        });

        handles
            .calls
            .serve(&this, |this, message: Message| async move {
                Ok(this.serve(message).await?)
            });
        this
    }

    /// Serves `Cluster.Archive`. A follower does not reveal the settings of its owner.
    async fn serve(&self, message: Message) -> Result<Message> {
        self.receive(&message).await?;

        let settings = match message.settings {
            Some(_) if !self.is_follower => Some(self.own_settings().await),
            _ => None,
        };
        self.message(settings).await
    }

    /// Returns a message with the stored record.
    async fn message(&self, settings: Option<ClusterSettings>) -> Result<Message> {
        let record = self.merge(Record::default()).await?;
        let heads = self
            .consensus
            .dag_heads()
            .iter()
            .flatten()
            .map(ToString::to_string)
            .collect();

        Ok(Message {
            record,
            heads,
            state_created_at: self.state_created_at().await?,
            settings,
        })
    }

    /// Merges a trusted member's record. Its runs are taken only once this peer has that member's
    /// pins, or else a peer that lags behind and then survives alone would continue their lines
    /// without them.
    async fn receive(&self, Message { record, heads, .. }: &Message) -> Result<()> {
        let known = self
            .merge(Record {
                archived_at: record.archived_at,
                ..Record::default()
            })
            .await?;
        if record.runs.is_subset(&known.runs) {
            return Ok(());
        }

        let heads: Result<Vec<_>> = heads
            .iter()
            .map(|head| parse_cid(head).map_err(Error::internal))
            .collect();
        let heads = heads?;
        let merged = timeout(MERGE_TIMEOUT, self.consensus.merge_heads(None, &heads)).await;
        if merged.is_ok() {
            self.merge(record.clone()).await?;
        }
        Ok(())
    }

    /// Merges a record into the stored one, and returns the result.
    async fn merge(&self, other: Record) -> Result<Record> {
        let db = Arc::clone(&self.db);
        spawn_blocking(move || other.merge_into(&*db))
            .await
            .map_err(Error::internal)?
            .map_err(Error::internal)
    }

    /// Exchanges records with the other members. If `settings` are given, theirs are added.
    /// Returns when the oldest of their states was created.
    async fn exchange(&self, mut settings: Option<&mut ClusterSettings>) -> Result<Option<Time>> {
        let argument = self
            .message(settings.is_some().then(Default::default))
            .await?;
        let mut others = self.placement.membership().members();
        others.retain(|peer| *peer != self.peer && !self.is_follower);

        let mut replies = stream::iter(others)
            .map(|peer| self.exchange_with(peer, &argument))
            .buffer_unordered(MAX_CONCURRENT);
        let mut oldest = None;
        while let Some(reply) = replies.next().await {
            let reply = reply?;
            oldest = oldest.into_iter().chain(reply.state_created_at).min();
            let Some(all) = settings.as_deref_mut() else {
                continue;
            };

            all.partial |= reply.settings.as_ref().is_none_or(|other| other.partial);
            let mut other = reply.settings.unwrap_or_default();
            for ((_, list), (_, more)) in all.lists().into_iter().zip(other.lists()) {
                list.append(more);
            }
        }
        Ok(oldest)
    }

    /// Calls one member and merges its record. The reply is empty if the member is offline or the
    /// call fails.
    async fn exchange_with(&self, peer: PeerId, argument: &Message) -> Result<Message> {
        if self.placement.membership().is_missing(&peer) {
            return Ok(Message::default());
        }

        let reply = self.rpc.send(peer, argument, Some(CALL_TIMEOUT)).await;
        let message = reply.unwrap_or_else(|cause| {
            debug!(target: "cluster", "asking {peer} about archives: {cause}");
            Message::default()
        });

        self.receive(&message).await?;
        Ok(message)
    }

    /// Returns the record, after a short exchange if there has been none for a while.
    async fn recent(&self) -> Result<Record> {
        let is_due = {
            let mut refreshed_at = self.refreshed_at.lock();
            let is_due = refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH_EVERY);
            if is_due {
                *refreshed_at = Some(Instant::now());
            }
            is_due
        };

        if is_due {
            timeout(REFRESH_TIMEOUT, self.exchange(None))
                .await
                .unwrap_or(Ok(None))?;
        }
        self.merge(Record::default()).await
    }

    /// Returns the configured settings with the daemon's keys. Every daemon has a key `self`, so
    /// that is left out.
    async fn own_settings(&self) -> ClusterSettings {
        let mut settings = self.configured.get().cloned().unwrap_or_default();
        match timeout(KEYS_TIMEOUT, self.ipfs.call::<Keys>("key/list?l=true")).await {
            Ok(Ok(Keys { keys })) => {
                let keys = keys.into_iter().filter(|key| key.name != "self");
                settings
                    .ipns_keys
                    .extend(keys.map(|key| format!("{} ({})", key.name, key.id)));
            }
            Ok(Err(_)) | Err(_) => settings.partial = true,
        }
        settings
    }

    async fn state_created_at(&self) -> Result<Option<Time>> {
        let db = Arc::clone(&self.db);
        let read = spawn_blocking(move || kv::read(&*db, archive_runs::state_created_at)).await;
        let stored = read.map_err(Error::internal)?.map_err(Error::internal)?;

        // A new peer can be archived some seconds before its tracker stores the time.
        let pending = self.sync.is_synced().then(|| self.tracker.history_start());
        Ok(stored.or(pending))
    }
}
