//! Releases the temporary pins in this peer's IPFS daemon when they are no longer needed.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{PeerId, Pin, PinType};
use custody::Intent;
use kubo::DueTempPin;
use members::{PinsetSync, PinsetUse};
use placement::Placement;
use tracker::Tracker;

use crate::handles::Handles;
use crate::membership::members::MemberClient;
use crate::pins::reader::PinReader;
use crate::writes::pending::PendingWrites;

/// Minimum time between two checks. Each finished pin makes its temporary pin due, and a check is a
/// request to the daemon.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// Releases temporary pins that are no longer needed.
pub(crate) struct TempPinReleaser {
    peer: PeerId,
    ipfs: kubo::Client,
    tracker: Tracker,
    sync: Arc<PinsetSync>,
    placement: Placement,
    members: Arc<MemberClient>,
    tasks: Tasks,
    reader: Arc<PinReader>,
    pending: Arc<PendingWrites>,
}

impl TempPinReleaser {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            sync: Arc::clone(&handles.sync),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            tasks: handles.tasks.clone(),
            reader: Arc::clone(reader),
            pending: Arc::clone(&handles.pending),
        })
    }

    /// Starts the task that releases temporary pins: those of abandoned uploads, those whose
    /// content the IPFS daemon has pinned, and at startup those left behind by a crash.
    pub(crate) fn spawn_releases(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("keepers", async move {
            this.release_due().await;
        });
    }

    async fn release_due(&self) {
        loop {
            let mut overdue = BTreeMap::<Option<PeerId>, Vec<DueTempPin>>::new();
            for temp_pin in self.ipfs.take_due_temp_pins(false) {
                if self.is_needed(&temp_pin).await {
                    continue;
                }
                if self.ipfs.awaits_other_peer(&temp_pin.root) {
                    let sender = self.ipfs.sender_of(&temp_pin.root);
                    overdue.entry(sender).or_default().push(temp_pin);
                } else {
                    self.ipfs.release_temp_pin(&temp_pin.root).await;
                }
            }
            for (sender, temp_pins) in overdue {
                self.release_abandoned(sender, temp_pins).await;
            }

            tokio::time::sleep(MIN_PAUSE).await;
            self.ipfs.temp_pin_due().await;
        }
    }

    /// Releases the blocks of another peer's uploads whose pins have not arrived in time. The client
    /// may have got its acknowledgement from a peer that is cut off, so waiting alone proves nothing.
    async fn release_abandoned(&self, sender: Option<PeerId>, overdue: Vec<DueTempPin>) {
        if !self.has_pins_of(sender).await {
            return;
        }

        for temp_pin in overdue {
            if !self.is_needed(&temp_pin).await {
                self.ipfs.release_temp_pin(&temp_pin.root).await;
            }
        }
    }

    /// Returns whether this peer has all pins that a sender has made. An unknown sender may be any
    /// member.
    async fn has_pins_of(&self, sender: Option<PeerId>) -> bool {
        let membership = self.placement.membership();
        let senders = match sender {
            // A Go peer cannot be asked, and would log each question.
            Some(sender) if self.members.is_go_peer(&sender) => {
                return !membership.is_missing(&sender);
            }
            Some(sender) => vec![sender],
            None => membership.possible_writers(),
        };
        self.sync.require_changes_of(&senders).await.is_ok()
    }

    /// Whether a temporary pin is still needed, because one of the pins that it protects is not
    /// safely stored yet.
    async fn is_needed(&self, temp_pin: &DueTempPin) -> bool {
        let is_received = self.ipfs.sender_of(&temp_pin.root).is_some();
        let mut has_absent_pins = false;
        for cid in &temp_pin.pins {
            match self.reader.get_local(cid) {
                _ if self.pending.is_expected(cid) => return true,
                Ok(Some(pin)) if is_received && self.is_second_copy(&pin).await => return true,
                Ok(Some(pin)) if !self.needs_protection(&pin).await => {}
                Ok(None) if !self.ipfs.is_temp_pin(cid) => has_absent_pins = true,
                _ => return true,
            }
        }

        // A peer that does not know the pinset cannot tell an abandoned upload from a pin that it
        // has yet to hear of.
        has_absent_pins && (temp_pin.is_submitted || self.sync.check(PinsetUse::Vouch).is_err())
    }

    /// Returns whether this peer stands in for the second of a pin's peers, which a minimum of one
    /// would not wait for.
    async fn is_second_copy(&self, pin: &Pin) -> bool {
        let n_allocated = pin.allocations.as_ref().map_or(0, Vec::len);
        if !pin.is_remote(&self.peer) || n_allocated < 2 || pin.min_replicas() != Some(1) {
            return false;
        }

        let pins = std::slice::from_ref(pin);
        let verified = &mut HashSet::new();
        let has_two = self
            .placement
            .replicas_suffice(pins, Intent::Observe, Some(2), verified);
        !has_two.await
    }

    async fn needs_protection(&self, pin: &Pin) -> bool {
        if pin.pin_type == PinType::Meta {
            return false;
        }

        let is_safe = if pin.is_remote(&self.peer) {
            // The temporary pin may protect the only replica, so it stays until the allocated peers
            // confirm that they have the content.
            self.tracker.retention_of(pin).await.is_none()
        } else {
            let depth = if pin.max_depth == 0 { 0 } else { -1 };
            let status = self.ipfs.pin_ls_cid(&pin.cid, depth).await;
            status.is_ok_and(|status| status.is_pinned(depth))
        };

        if is_safe {
            self.ipfs.on_replicated(&pin.cid);
        }
        !is_safe
    }
}
