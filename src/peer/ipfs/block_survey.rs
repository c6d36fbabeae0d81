//! Asks the members' daemons about single blocks. Nothing is downloaded.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::timeout;

use super::daemons::Daemons;

/// How long another member's daemon may take to say whether it has a block.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a daemon may take to send a block.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of reading a block from one daemon.
pub(crate) enum Reading {
    Intact(Bytes),
    Absent,
    /// The daemon may store the block, but it is corrupt or is withheld.
    Unreadable,
}

/// The response of `block/stat`.
#[derive(Deserialize)]
struct BlockStat {
    #[serde(rename = "Size", default)]
    size: u64,
}

/// The daemons of some members, for the duration of one decision.
pub(crate) struct BlockSurvey {
    daemons: Arc<Daemons>,
    peers: Vec<PeerId>,
    /// The peers that have not responded in time, and are not asked again. The lock is never held
    /// across an await.
    silent: Mutex<HashSet<PeerId>>,
    /// Whether a question has failed at once, as it does beside a stopped peer or daemon.
    has_failure: AtomicBool,
}

impl BlockSurvey {
    pub(crate) fn new(daemons: &Arc<Daemons>, peers: Vec<PeerId>) -> Self {
        Self {
            daemons: Arc::clone(daemons),
            peers,
            silent: Mutex::default(),
            has_failure: AtomicBool::new(false),
        }
    }

    pub(super) const fn daemons(&self) -> &Arc<Daemons> {
        &self.daemons
    }

    pub(crate) fn have_all_responded(&self) -> bool {
        self.silent.lock().is_empty() && !self.has_failure.load(Ordering::Relaxed)
    }

    fn on_failure(&self, peer: &PeerId) {
        if !self.daemons.is_go_peer(peer) {
            self.has_failure.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the peers whose daemons say that they have a block.
    pub(super) async fn holders_of(&self, cid: &Cid) -> Vec<PeerId> {
        let mut peers = self.peers.clone();
        peers.retain(|peer| !self.silent.lock().contains(peer));

        let lookups = peers.into_iter().map(async |peer| {
            match timeout(LOOKUP_TIMEOUT, self.daemons.size_of_block(peer, cid)).await {
                Ok(Ok(size)) => return size.map(|_| peer),
                Ok(Err(_)) => self.on_failure(&peer),
                Err(_elapsed) => {
                    self.silent.lock().insert(peer);
                }
            }
            None
        });
        join_all(lookups).await.into_iter().flatten().collect()
    }

    /// Returns an intact copy of a block, and the peer whose daemon has it.
    pub(crate) async fn read(&self, cid: &Cid) -> Option<(PeerId, Bytes)> {
        for peer in self.holders_of(cid).await {
            match self.daemons.read_intact(peer, cid).await {
                Ok(Reading::Intact(block)) => return Some((peer, block)),
                Ok(Reading::Absent | Reading::Unreadable) => {}
                Err(_) => self.on_failure(&peer),
            }
        }
        None
    }
}

impl Daemons {
    /// Returns the size of a block, or `None` if the daemon lacks it. One that a denylist hides
    /// counts as stored and empty.
    pub(super) async fn size_of_block(&self, peer: PeerId, cid: &Cid) -> Result<Option<u64>> {
        let command = format!("block/stat?arg={cid}&offline=true");
        match self.output_in_time(peer, &command).await? {
            Ok(json) => {
                let stat: BlockStat = serde_json::from_slice(&json).map_err(Error::internal)?;
                Ok(Some(stat.size))
            }
            Err(message) if kubo::means_denial(&message) => Ok(Some(0)),
            Err(message) if kubo::means_absence(&message) => Ok(None),
            Err(message) => Err(Error::internal(message)),
        }
    }

    /// Reads a block, and compares it with its CID if this peer knows the hash function.
    pub(crate) async fn read_intact(&self, peer: PeerId, cid: &Cid) -> Result<Reading> {
        let command = format!("block/get?arg={cid}&offline=true");
        match self.output_in_time(peer, &command).await? {
            Ok(block) if matches!(ipld::hash::verify(cid, &block), Err(Some(_))) => {
                Ok(Reading::Unreadable)
            }
            Ok(block) => Ok(Reading::Intact(block)),
            Err(message) if kubo::means_overload(&message) => Err(Error::internal(message)),
            Err(message) if kubo::means_denial(&message) => Ok(Reading::Unreadable),
            Err(message) if kubo::means_absence(&message) => Ok(Reading::Absent),
            Err(_) => Ok(Reading::Unreadable),
        }
    }

    /// Returns false if a daemon says that it has neither a recursive nor a direct pin of a CID.
    pub(crate) async fn may_have_pin(&self, peer: PeerId, cid: &Cid) -> bool {
        for kind in ["recursive", "direct"] {
            let command = format!("pin/ls?arg={cid}&type={kind}");
            if !matches!(self.output_in_time(peer, &command).await, Ok(Err(_))) {
                return true;
            }
        }
        false
    }

    /// Lets a daemon convert a block to DAG-JSON.
    pub(super) async fn decode_as_json(&self, peer: PeerId, cid: &Cid) -> Option<Bytes> {
        let command = format!("dag/get?arg={cid}&offline=true");
        self.output_in_time(peer, &command).await.ok()?.ok()
    }

    async fn output_in_time(&self, peer: PeerId, command: &str) -> Result<Result<Bytes, String>> {
        let output = timeout(READ_TIMEOUT, Box::pin(self.short_output(peer, command))).await;
        output.map_err(|_elapsed| {
            Error::internal(format!(
                "the IPFS daemon of {peer} has not responded to {command} within {READ_TIMEOUT:?}"
            ))
        })?
    }
}
