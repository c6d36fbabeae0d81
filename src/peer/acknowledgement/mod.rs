//! Holds back the response to a write until a second machine has it.
//!
//! ```text
//!   committed ─► a second member has the record ─► two daemons have the content ─► response
//!                (record)                          (content)
//! ```
//!
//! Each request of a client that changes a pin ends here, after it has released its locks. Jobs do
//! not wait.
//!
//! Invariants:
//! - The wait lasts while a second machine is online and has not failed at this write. If it ends
//!   without a confirmation, it sets the request's [`Notice`], and the write succeeds.
//! - Only the request's own timeout makes the wait fail. The write then still takes effect.
//! - A peer that is the only trusted member neither waits nor sets the notice.

mod content;
mod new_blocks;
mod push;
mod record;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_types::rpc::Failure;
use cluster_types::{Cid, PeerId, Pin, PinType};
use placement::Placement;
use state::consensus::Consensus;
use tokio::time::timeout_at;

use self::content::ContentWatch;
use self::record::RecordSender;
use crate::file_info::Exchange;
use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::membership::members::MemberClient;
use crate::pins::allocate::PinAllocator;

/// How long a member that sends pings may take to learn of a write, or to respond at all. Then it has
/// failed, like a daemon that gets no block for the default `pin_timeout`.
const LAG_TIMEOUT: Duration = Duration::from_mins(2);

/// A committed write of one pin.
pub struct Write<'a> {
    pub cid: Cid,
    /// Whether the request has also stored the pin's file names.
    pub has_file_names: bool,
    /// The content that the request has brought or fetched.
    pub content: Option<Content<'a>>,
}

/// The content of a pin, and the peers whose daemons are known to keep it.
pub struct Content<'a> {
    pub pin: &'a Pin,
    pub holders: Vec<PeerId>,
    /// The peers that have taken all blocks of the request, with or without a receipt.
    pub receivers: Vec<PeerId>,
    /// The root of an earlier version, whose blocks the request has not brought.
    pub earlier: Option<Cid>,
    pub brought: Brought,
}

/// What a request can have brought of its DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Brought {
    /// Any block, even the content of another pin.
    AnyBlock,
    /// Only new blocks. It merely links to the content of other pins.
    NewBlocks,
}

impl<'a> Content<'a> {
    /// Describes a pin whose earlier version is the one that it updates.
    pub const fn new(pin: &'a Pin, holders: Vec<PeerId>, brought: Brought) -> Self {
        Self {
            pin,
            holders,
            receivers: Vec::new(),
            earlier: pin.options.pin_update,
            brought,
        }
    }
}

impl Write<'_> {
    /// Describes a write that has changed only the record of a pin.
    pub const fn of_record(cid: Cid) -> Self {
        Self {
            cid,
            has_file_names: false,
            content: None,
        }
    }
}

/// Decides when a write may be acknowledged.
pub struct Acknowledger {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    waits_for_second_machine: AtomicBool,
    records: RecordSender,
    content: ContentWatch,
}

impl Acknowledger {
    pub(crate) fn start(
        handles: &Handles,
        members: &Arc<MemberClient>,
        allocator: &Arc<PinAllocator>,
        daemons: &Arc<Daemons>,
        file_names: &Arc<Exchange>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            waits_for_second_machine: AtomicBool::new(false),
            records: RecordSender::start(handles, members, file_names),
            content: ContentWatch::new(handles, members, allocator, daemons),
        })
    }

    /// Turns on the wait for a second machine.
    pub fn require_second_machine(&self) {
        self.waits_for_second_machine.store(true, Ordering::Relaxed);
    }

    /// Returns whether the wait for a second machine is turned on.
    pub fn requires_second_machine(&self) -> bool {
        self.waits_for_second_machine.load(Ordering::Relaxed)
    }

    /// Waits until a second machine has the record of a pin or of its removal.
    pub async fn wait_for_record(&self, cid: Cid, notice: &Notice) -> Result<()> {
        self.wait(Write::of_record(cid), notice).await
    }

    /// Waits until two machines have a pin and its content. `is_here` says whether this peer's daemon
    /// is known to keep that content.
    pub async fn wait_for_content(
        &self,
        pin: &Pin,
        is_here: bool,
        brought: Brought,
        notice: &Notice,
    ) -> Result<()> {
        let holders = Vec::from_iter(is_here.then_some(self.peer));
        let write = Write {
            content: Some(Content::new(pin, holders, brought)),
            ..Write::of_record(pin.cid)
        };
        self.wait(write, notice).await
    }

    /// Waits until a second machine has a write. Sets `notice` if none confirms it, and fails if the
    /// timeout of the request comes first.
    pub async fn wait(&self, write: Write<'_>, notice: &Notice) -> Result<()> {
        if !self.requires_second_machine() {
            return Ok(());
        }

        let confirmed = Box::pin(self.confirm(write));
        let is_safe = match notice.wait_until() {
            Some(deadline) => timeout_at(deadline, confirmed)
                .await
                .map_err(|_elapsed| Error::internal(Failure::deadline().to_string()))?,
            None => confirmed.await,
        };
        if !is_safe {
            notice.set();
        }
        Ok(())
    }

    /// Waits for a second machine, if there is one. Returns whether the write needs no warning.
    pub async fn confirm(&self, write: Write<'_>) -> bool {
        !self.has_other_member().await || self.is_confirmed(write).await
    }

    /// Reports a write that this peer cannot have confirmed.
    pub fn report_unconfirmed(&self, notice: &Notice) {
        if self.requires_second_machine() {
            notice.set();
        }
    }

    /// Waits for the first replica of an upload whose blocks no peer is known to protect, and
    /// returns its holders. Go peers do not protect blocks from garbage collection.
    pub async fn wait_for_first_replica(&self, pin: &Pin) -> Result<Vec<PeerId>> {
        if let Some(holder) = Box::pin(self.content.first_holder(pin)).await {
            return Ok(vec![holder]);
        }

        Err(Error::internal(format!(
            "{} is in the pinset, but no peer has confirmed a replica, and the peers that \
             received its blocks may not have kept them; add the content again",
            pin.cid
        )))
    }

    /// Returns whether the cluster has a second machine, however long that has been silent.
    pub async fn has_other_member(&self) -> bool {
        let membership = self.placement.membership();
        let is_other = |peer: &PeerId| *peer != self.peer && self.consensus.is_trusted(peer);
        if membership.listed().iter().any(is_other) {
            return true;
        }

        // The second member may have just joined.
        membership.refresh().await;
        membership.listed().iter().any(is_other) || membership.is_isolated()
    }

    async fn is_confirmed(&self, write: Write<'_>) -> bool {
        if !self.records.send(write.cid, write.has_file_names).await {
            return false;
        }
        let Some(mut content) = write.content else {
            return true;
        };

        // The root of a sharded pin has no blocks of its own.
        let pin = content.pin;
        if pin.pin_type == PinType::Meta || pin.options.replication_factor_max == 1 {
            return true;
        }

        // Only this peer keeps blocks that are allocated elsewhere until they have arrived there.
        let is_kept = |peer: &PeerId| *peer == self.peer || !pin.is_remote(peer);
        content.holders.retain(is_kept);
        Box::pin(self.content.is_on_two_machines(content)).await
    }
}
