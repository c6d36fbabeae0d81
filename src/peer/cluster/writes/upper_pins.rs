//! The pins and unpins of upper clusters, which are applied by the coordinator of their CID.
//!
//! When an upper cluster moves a pin, one of its peers pins the CID while another unpins it, each through its own peer
//! of this cluster. If those two peers wrote the pin independently, one write could overwrite the other's owner, and
//! the unpin would then remove a pin that is still needed.

use std::sync::Arc;

use cluster_compat::api::{Error, PIN_NOT_FOUND, Result};
use cluster_compat::config;
use cluster_compat::types::{Cid, Owner, PeerId, Pin, Token};
use net::rpc::{self, Call};
use state::consensus::{Consensus, operation};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;
use tracker::Tracker;
use wire::edit::{Edited, UpperRequest};

use super::callers::add_only_token;
use super::edit::{PinEditor, VERSION_POLL_EVERY, VERSION_TIMEOUT};
use super::owners::PinOwners;
use super::writer::{PinWriter, Source};
use crate::cluster::handles::Handles;
use crate::cluster::membership::members::{MemberClient, REQUEST_TIMEOUT};
use crate::cluster::pins::reader::PinReader;
use crate::cluster::{internal_error, refuse_follower};

/// Sends the requests of upper clusters to their coordinators, and applies those that this peer coordinates. In its
/// methods, `through` is the peer whose IPFS proxy the upper cluster uses.
pub(crate) struct UpperPins {
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    tracker: Tracker,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
    reader: Arc<PinReader>,
    writer: Arc<PinWriter>,
    editor: Arc<PinEditor>,
    owners: Arc<PinOwners>,
}

impl UpperPins {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        writer: &Arc<PinWriter>,
        editor: &Arc<PinEditor>,
        owners: &Arc<PinOwners>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            tracker: handles.tracker.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
            reader: Arc::clone(reader),
            writer: Arc::clone(writer),
            editor: Arc::clone(editor),
            owners: Arc::clone(owners),
        })
    }

    /// Records that an upper cluster needs a pin.
    pub(crate) async fn pin(
        &self,
        pin: Pin,
        through: PeerId,
        source: Source,
        caller: Option<&Token>,
    ) -> Result<Pin> {
        refuse_follower(&self.config)?;
        let (cid, owner) = (pin.cid, Owner::UpperCluster(through));
        // Only this peer can enforce the limits of a token that may only add pins.
        if add_only_token(caller).is_some() || self.editor.other_coordinators(&cid).is_empty() {
            return self.owners.pin(pin, &owner, source, caller).await;
        }
        // The content may be only in this peer's daemon.
        self.writer.protect(&pin, source).await?;
        let written = match self.forward(pin.clone(), through, false).await {
            Ok(Some((written, version))) => {
                self.editor.wait_for_version(&cid, version).await;
                self.reader.get_fresh(&cid).await.map(|_| written)
            }
            Ok(None) => self.owners.pin(pin, &owner, source, caller).await,
            Err(cause) => Err(cause),
        };
        if written.is_ok() {
            Box::pin(self.tracker.resync(cid)).await;
            self.connect_daemons.notify_one();
        } else {
            Box::pin(self.tracker.unprotect(&cid)).await;
        }
        written
    }

    /// Records that an upper cluster no longer needs a pin.
    pub(crate) async fn release(&self, cid: Cid, through: PeerId, caller: Option<&Token>) -> Result<()> {
        refuse_follower(&self.config)?;
        let owner = Owner::UpperCluster(through);
        if self.forward(Pin::new(cid), through, true).await?.is_none() {
            return self.owners.release(cid, &owner, caller).await;
        }
        // The upper cluster's next request should see the change. It has been written, so a timeout is not an error.
        let (key, _) = owner.entry();
        let is_marked = |pin: Pin| pin.options.owners().any(|entry| entry.0 == key);
        let arrival = async {
            while self.reader.get_local(&cid).is_ok_and(|pin| pin.is_some_and(is_marked)) {
                sleep(VERSION_POLL_EVERY).await;
            }
        };
        let _ = timeout(VERSION_TIMEOUT, arrival).await;
        Ok(())
    }

    /// Sends a request to its coordinator. Returns `None` if this peer has to apply it.
    async fn forward(&self, pin: Pin, through: PeerId, is_release: bool) -> Result<Option<Edited>> {
        let cid = pin.cid;
        // A batched write of the pin has no version until it is committed.
        self.reader.get_fresh(&cid).await?;
        let version = self.consensus.version_of(&cid).unwrap_or(0);
        let request = wire::edit::encode_upper(&UpperRequest { pin, through, is_release, version });
        for coordinator in self.editor.other_coordinators(&cid) {
            let response = async {
                let reply = self
                    .members
                    .request(coordinator, Call::PinForUpper, &request, Some(REQUEST_TIMEOUT))
                    .await?;
                Ok::<_, rpc::Error>(wire::edit::decode_response(&reply)?)
            };
            match response.await {
                Ok(Some(written)) => return Ok(Some(written)),
                Ok(None) => {
                    debug!(target: "cluster", "{coordinator} declines to coordinate the pin of {cid}")
                }
                Err(rpc::Error::Method(cause)) if cause == PIN_NOT_FOUND => return Err(Error::not_found()),
                Err(rpc::Error::Method(cause)) => return Err(internal_error(cause)),
                // Both kinds of request are idempotent, so it does not matter whether the failed peer has applied it.
                Err(cause) => {
                    debug!(target: "cluster", "{coordinator} does not coordinate the pin of {cid}: {cause}")
                }
            }
        }
        Ok(None)
    }

    /// Applies a request that another member has forwarded. Returns `None` if this peer is a follower.
    pub(crate) async fn coordinate(&self, request: UpperRequest) -> Result<Option<Edited>> {
        let UpperRequest { pin, through, is_release, version } = request;
        if self.config.follower_mode {
            return Ok(None);
        }
        let (cid, owner) = (pin.cid, Owner::UpperCluster(through));
        // If this peer has just removed the pin, the sender's version never arrives, so a timeout is not an error.
        self.editor.wait_for_version(&cid, version).await;
        let written = operation(async {
            let pin = match is_release {
                true => self.owners.release(cid, &owner, None).await.map(|()| pin)?,
                false => self.owners.pin(pin, &owner, Source::Network, None).await?,
            };
            self.reader.get_fresh(&cid).await.map(|_| pin)
        });
        Ok(Some((written.await?, self.consensus.version_of(&cid).unwrap_or(0))))
    }
}
