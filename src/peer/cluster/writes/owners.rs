//! Pins and unpins that respect an existing pin: its options are kept, and so is the pin while it has another
//! [`Owner`].

use std::collections::HashMap;
use std::sync::Arc;

use cluster_compat::api::{Error, ErrorKind, Result};
use cluster_compat::config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Owner, Pin, PinEdit, PinMode, PinType, Token};
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::info;
use tracker::Tracker;

use super::callers::{add_only_token, check_unchanged};
use super::edit::PinEditor;
use super::writer::{PinWriter, Source};
use crate::cluster::handles::Handles;
use crate::cluster::ipfs::daemons::Daemons;
use crate::cluster::pins::allocate::PinAllocator;
use crate::cluster::pins::reader::PinReader;
use crate::cluster::refuse_follower;

/// Writes pins on behalf of their owners. On one peer, the writes of a CID take turns.
pub(crate) struct PinOwners {
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    tracker: Tracker,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    writer: Arc<PinWriter>,
    editor: Arc<PinEditor>,
    daemons: Arc<Daemons>,
    /// One semaphore for each CID that is being written. The lock is never held across an await.
    turns: Mutex<HashMap<Cid, Arc<Semaphore>>>,
}

/// The right to write one CID. Dropping it lets the next request continue.
struct Turn<'a> {
    owners: &'a PinOwners,
    cid: Cid,
    permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.permit = None;
        let mut turns = self.owners.turns.lock();
        if turns.get(&self.cid).is_some_and(|semaphore| Arc::strong_count(semaphore) == 1) {
            turns.remove(&self.cid);
        }
    }
}

impl PinOwners {
    pub(crate) fn new(
        handles: &Handles,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        writer: &Arc<PinWriter>,
        editor: &Arc<PinEditor>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            tracker: handles.tracker.clone(),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            writer: Arc::clone(writer),
            editor: Arc::clone(editor),
            daemons: Arc::clone(daemons),
            turns: Mutex::default(),
        })
    }

    async fn take_turn(&self, cid: Cid) -> Turn<'_> {
        let mut turn = Turn { owners: self, cid, permit: None };
        let semaphore =
            Arc::clone(self.turns.lock().entry(cid).or_insert_with(|| Arc::new(Semaphore::new(1))));
        // Acquiring fails only if the semaphore is closed, which never happens.
        turn.permit = semaphore.acquire_owned().await.ok();
        turn
    }

    /// Returns the existing pin of a CID, after checking that the caller may pin it again with the options of `wanted`.
    pub(crate) async fn check(&self, wanted: &Pin, caller: Option<&Token>) -> Result<Option<Pin>> {
        refuse_follower(&self.config)?;
        let existing = self.reader.get_fresh(&wanted.cid).await?;
        if let (Some(existing), Some(token)) = (&existing, add_only_token(caller)) {
            let mut wanted = wanted.clone();
            wanted.options.inherit(&existing.options);
            check_unchanged(token, existing, &wanted)?;
        }
        Ok(existing)
    }

    /// Writes a pin for `owner`. An existing pin keeps the options that `wanted` does not set.
    pub(crate) async fn pin(
        &self,
        mut wanted: Pin,
        owner: &Owner,
        source: Source,
        caller: Option<&Token>,
    ) -> Result<Pin> {
        let _turn = self.take_turn(wanted.cid).await;
        let mut existing = self.check(&wanted, caller).await?;
        let was_users = existing.as_ref().is_some_and(Pin::belongs_to_user);
        let marks = existing.as_ref().and_then(|existing| marks(existing, owner));
        if let Some(marks) = &marks {
            // An edit cannot overwrite the marks of other peers. It only extends the pin's life, so every token may do it.
            existing = match self.editor.edit(wanted.cid, marks).await {
                Err(cause) if cause.kind == ErrorKind::NotFound => None,
                edited => Some(edited?),
            };
        }
        let Some(existing) = existing else {
            if *owner != Owner::User {
                let (key, value) = owner.entry();
                wanted.options.metadata.get_or_insert_default().insert(key, value);
            }
            return self.writer.submit(wanted, source, caller).await;
        };
        if let Some(from) = wanted.options.pin_update.take() {
            let mut from = self.reader.get_existing(&from).await?.options;
            from.clear_owners();
            if *owner == Owner::User && (!was_users || existing.max_depth == 0) {
                wanted.options.inherit(&from);
            }
        }
        if *owner != Owner::User && (was_users || matches!(owner, Owner::Mfs { .. })) {
            wanted.options.name.clear();
        }
        let is_renamed = !wanted.options.name.is_empty() && wanted.options.name != existing.options.name;
        if existing.pin_type == PinType::Meta && wanted.max_depth != 0 && source != Source::Upload {
            // The content is pinned in shards, so only its name can change.
            let name = is_renamed.then_some(wanted.options.name);
            return self.editor.edit(existing.cid, &PinEdit { name, ..PinEdit::default() }).await;
        }
        // A recursive pin serves an owner that needs only the root. Only a user's own pin refuses to become direct.
        if existing.max_depth != 0 && (*owner != Owner::User || !was_users) {
            (wanted.options.mode, wanted.max_depth) = (PinMode::Recursive, existing.max_depth);
        }
        // An upper cluster repeats a request for its own pin to have it retried, so that pin is written again.
        let is_retry = !was_users && marks.is_none();
        if *owner != Owner::User && !is_retry && !is_renamed && wanted.max_depth == existing.max_depth {
            Box::pin(self.tracker.resync(existing.cid)).await;
            return Ok(existing);
        }
        self.writer.submit(self.inherit(wanted, &existing).await, source, caller).await
    }

    /// Fills in the options and allocations that `pin` does not set from the `existing` pin.
    async fn inherit(&self, mut pin: Pin, existing: &Pin) -> Pin {
        let options = &pin.options;
        let is_placed = options.replication_factor_min != 0
            || options.replication_factor_max != 0
            || options.user_allocations.as_ref().is_some_and(|peers| !peers.is_empty());
        pin.options.inherit(&existing.options);
        pin.allocations = match is_placed {
            true => pin
                .allocations
                .filter(|peers| i64::try_from(peers.len()) == Ok(pin.options.replication_factor_max)),
            // The request does not concern replication, so it must succeed while too few peers are online.
            false => match self.allocator.reallocate(&pin.cid, Some(existing), &pin.options).await {
                Ok(peers) => Some(peers),
                Err(_) => existing.allocations.clone(),
            },
        };
        pin
    }

    /// Removes an expired pin that the caller has just read. The expiry is the users' option, so a pin that also has
    /// other owners stays for them.
    pub(crate) async fn expire(&self, pin: Pin) -> Result<()> {
        let (user, _) = Owner::User.entry();
        if !pin.belongs_to_user() || pin.options.owners().all(|(key, _)| key == user) {
            return self.writer.remove(pin, None).await.map(drop);
        }
        let edit =
            PinEdit { expire_at: Some(Time::ZERO), metadata: [(user, None)].into(), ..PinEdit::default() };
        self.editor.edit(pin.cid, &edit).await.map(drop)
    }

    /// Records that `owner` no longer needs a pin, and removes the pin if no other owner is left. A user's request also
    /// applies to upper clusters, but never to an MFS root.
    pub(crate) async fn release(&self, cid: Cid, owner: &Owner, caller: Option<&Token>) -> Result<()> {
        refuse_follower(&self.config)?;
        let turn = self.take_turn(cid).await;
        let mut pin = self.reader.get_fresh(&cid).await?.ok_or_else(Error::not_found)?;
        let (key, _) = owner.entry();
        let (mut leaving, staying): (Vec<_>, Vec<_>) = pin.options.owners().partition(|entry| match owner {
            Owner::User => !pin.options.mfs_owners().any(|root| root == *entry),
            _ => entry.0 == key,
        });
        match owner {
            Owner::User if pin.is_only_mfs_root() => return Err(Error::not_found()),
            Owner::User => {}
            _ if leaving.is_empty() => return Ok(()),
            _ => {}
        }
        if !staying.is_empty() {
            let is_left_to_user = staying.iter().all(|(key, _)| *key == Owner::User.entry().0);
            let mut edit = PinEdit::default();
            if is_left_to_user {
                leaving.extend(&staying);
            } else if *owner == Owner::User {
                (edit.name, edit.expire_at) = (Some(mfs_pin_name(staying[0].1)), Some(Time::ZERO));
            }
            edit.metadata = leaving.iter().map(|(key, _)| ((*key).to_owned(), None)).collect();
            pin = self.editor.edit(cid, &edit).await?;
            // The other owners may have released the pin at the same time, through other peers.
            if is_left_to_user || pin.options.owners().next().is_some() {
                return Ok(());
            }
        }
        info!(target: "cluster", "unpinning {cid}");
        let pin = self.writer.remove(pin, caller).await?;
        drop(turn);
        if !matches!(owner, Owner::UpperCluster(_)) {
            self.reader.get_fresh(&cid).await?;
            self.daemons.wait_until_unpinned(cid, pin.max_depth == 0).await;
        }
        Ok(())
    }

    /// Removes a pin from the local daemon unless the pinset has it, or is about to get it through this peer.
    pub(crate) async fn discard_daemon_pin(&self, cid: Cid) {
        self.consensus.wait_for_pending_writes().await;
        let _turn = self.take_turn(cid).await;
        // Flush a batched write of the CID. If there is no quorum, the local pinset is the best available evidence.
        let _ = self.consensus.refresh_pin(&cid).await;
        self.tracker.unprotect(&cid).await;
    }
}

/// Returns the name of the pins that replicate the MFS of a peer's daemon.
pub(crate) fn mfs_pin_name(peername: &str) -> String {
    format!("mfs/{peername}")
}

/// Returns the edit that records `owner` on an existing pin, or `None` if nothing has to be recorded.
fn marks(existing: &Pin, owner: &Owner) -> Option<PinEdit> {
    let (key, value) = owner.entry();
    let has_owners = existing.options.owners().next().is_some();
    let needs_no_mark = match owner {
        _ if has_owners => existing.options.owners().any(|entry| entry == (&*key, &*value)),
        Owner::User => true,
        // An upper cluster leaves no mark on a permanent pin of this cluster's users, and so can never remove it.
        Owner::UpperCluster(_) => existing.options.expire_at.is_zero(),
        _ => false,
    };
    if needs_no_mark || existing.pin_type != PinType::Data {
        return None;
    }
    let entries = std::iter::once((key, value)).chain((!has_owners).then(|| Owner::User.entry()));
    let name = existing.is_only_mfs_root() && !matches!(owner, Owner::Mfs { .. });
    Some(PinEdit {
        name: name.then(String::new),
        metadata: entries.map(|(key, value)| (key, Some(value))).collect(),
        ..PinEdit::default()
    })
}

#[cfg(test)]
mod tests {
    use cluster_compat::testing::samples::peer;

    use super::*;

    /// Returns a pin after its owners have asked for it in the given order.
    fn pinned_by(owners: &[&Owner], expire_at: Time) -> Pin {
        let mut pin = Pin::new(Cid::default());
        pin.options.expire_at = expire_at;
        pin.options.metadata = (*owners[0] != Owner::User).then(|| [owners[0].entry()].into());
        for owner in &owners[1..] {
            marks(&pin, owner).inspect(|edit| edit.apply(&mut pin.options));
        }
        pin
    }

    #[test]
    fn every_owner_is_recorded_except_an_upper_cluster_on_a_permanent_pin_of_the_users() {
        let (user, upper) = (&Owner::User, &Owner::UpperCluster(peer(1)));
        let mfs = &Owner::Mfs { daemon: peer(1), incarnation: 7, peername: "a".into() };
        for (owners, expire_at, n_marks) in [
            (&[user, upper][..], Time::ZERO, 0),
            (&[user, upper], Time::now(), 2),
            (&[upper, user, upper], Time::ZERO, 2),
            (&[user, mfs], Time::ZERO, 2),
            (&[mfs, user, upper], Time::ZERO, 3),
        ] {
            let pin = pinned_by(owners, expire_at);
            assert_eq!((pin.belongs_to_user(), pin.options.owners().count()), (true, n_marks), "{owners:?}");
        }
        assert!(pinned_by(&[mfs, mfs], Time::ZERO).is_only_mfs_root());
    }
}
