//! Reads, writes and ends the claims of removed folders.

use base::task::spawn_blocking;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Party, Pin, PublishedName, Title};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peer::Caller;
use peer::writes::{Change, Request};
use state::consensus::operation;

use super::Trash;
use super::folder::{Relation, Stages, TrashedFolder};

/// Number of pins that are written at a time.
pub(super) const MAX_CONCURRENT_WRITES: usize = 16;

impl Trash {
    /// Returns all folders with wrapped claims, the latest removal first.
    pub(super) async fn wrapped_folders(&self) -> Result<Vec<TrashedFolder>> {
        self.folders_with(Party::removed_folder_key_prefix()).await
    }

    /// Reads one removed folder again.
    pub(super) async fn wrapped_folder(
        &self,
        id: &str,
        stamp: u64,
    ) -> Result<Option<TrashedFolder>> {
        let prefix = format!("{}{stamp}/", Party::removed_folder_key_prefix());
        let mut folders = self.folders_with(prefix).await?.into_iter();
        Ok(folders.find(|it| it.stamp == Some(stamp) && it.id() == id))
    }

    /// Returns the folders with wrapped claims that are no part of a live folder.
    pub(super) async fn removed_folders(&self) -> Result<Vec<TrashedFolder>> {
        let mut folders = self.wrapped_folders().await?;
        if !folders.is_empty() {
            let live = self.publisher.directory.named().await?;
            folders.retain(|folder| !is_part_of_any(folder, &live));
        }
        Ok(folders)
    }

    async fn folders_with(&self, key_prefix: String) -> Result<Vec<TrashedFolder>> {
        let pins = self.pins_with(key_prefix).await?;
        Ok(TrashedFolder::all_in(&pins, Time::now()))
    }

    /// Returns the pins with a metadata key that has a prefix.
    pub(super) async fn pins_with(&self, key_prefix: String) -> Result<Vec<Pin>> {
        let pinset = self.consensus.pinset();
        let prefix = key_prefix.clone();
        let indexed = spawn_blocking(move || pinset.with_key_prefix(&prefix)).await;

        match indexed.map_err(Error::internal)?.map_err(Error::internal)? {
            Some(pins) => Ok(pins),
            None => self.scan_for(&key_prefix).await,
        }
    }

    /// Reads the whole pinset, because its index is still being built.
    async fn scan_for(&self, key_prefix: &str) -> Result<Vec<Pin>> {
        let mut found = Vec::new();
        let mut pages = self.consensus.pinset().pages();
        while let Some(mut pins) = pages.try_next().await.map_err(Error::internal)? {
            pins.retain(|pin| (pin.options.owners()).any(|(key, _)| key.starts_with(key_prefix)));
            found.append(&mut pins);
        }
        Ok(found)
    }

    /// Makes a removed folder live again under an ID, and brings back its links. Its content has
    /// stayed pinned, so its versions keep their states.
    pub(super) async fn bring_back(
        &self,
        folder: &TrashedFolder,
        stamp: u64,
        id: &str,
        title: Option<&Title>,
        caller: &Caller,
    ) -> Result<()> {
        let stages = Stages::of(&folder.published, folder.pins_under(id, title));
        for pins in stages.in_order_of_writing() {
            self.add_claims(pins, caller).await?;
        }

        let links = (self.shares).on_folder_restored(folder.id(), stamp, id, &caller.notice);
        Box::pin(links).await?;
        self.end_wrapped(folder, stamp, caller).await
    }

    /// Adds the claims on some pins to the pinset.
    pub(super) async fn add_claims(&self, pins: Vec<Pin>, caller: &Caller) -> Result<()> {
        let writes = stream::iter(pins)
            .map(|pin| self.change(pin.cid, Change::Restore(Box::new(pin)), caller));
        let writes = writes.buffer_unordered(MAX_CONCURRENT_WRITES);
        writes.try_collect().await
    }

    /// Ends the wrapped claims of a folder. No peer logs their end.
    pub(super) async fn end_wrapped(
        &self,
        folder: &TrashedFolder,
        stamp: u64,
        caller: &Caller,
    ) -> Result<()> {
        for pins in Stages::of(&folder.published, folder.pins.clone()).in_order_of_ending() {
            let writes = stream::iter(pins).map(|pin| {
                let claims = pin.claims().into_iter();
                let parties = claims.map(|claim| claim.party.in_removed_folder(stamp));
                self.change(pin.cid, Change::EndClaims(parties.collect()), caller)
            });
            let writes = writes.buffer_unordered(MAX_CONCURRENT_WRITES);
            writes.try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Ends claims of a live folder, so that they do not enter the log of removed pins.
    pub(super) async fn give_up(
        &self,
        cid: Cid,
        parties: Vec<Party>,
        caller: &Caller,
    ) -> Result<()> {
        self.change(cid, Change::GiveUp(parties.clone()), caller)
            .await?;
        self.change(cid, Change::EndClaims(parties), caller).await
    }

    async fn change(&self, cid: Cid, change: Change, caller: &Caller) -> Result<()> {
        let request = caller.sign(Request::new(cid, Party::users(), change));
        operation(self.publisher.change(request)).await
    }
}

/// Returns whether a removed folder belongs to one of the `live` ones, to which it will return.
pub(super) fn is_part_of_any(folder: &TrashedFolder, live: &[PublishedName]) -> bool {
    let mut live = live.iter();
    live.any(|live| folder.relation_to(live) != Relation::Unrelated)
}
