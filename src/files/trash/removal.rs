//! Moves a folder or a site to the trash.

use cluster_api::{Code, Error, Result};
use cluster_types::{NameVersion, Party, Pin, PublishedName};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peer::{Caller, refuse_follower};
use state::consensus::operation;

use super::Trash;
use super::claims::MAX_CONCURRENT_WRITES;
use super::folder::{Relation, Stages, has_version, pins_of, wrapped};
use super::id::folder_id;
use crate::View;
use crate::names::publisher::unknown_name;

/// Number of times that a removal looks for the claims that upkeep has written meanwhile.
const MAX_ROUNDS: usize = 8;

/// The result of a removal.
pub(crate) struct RemovedFolder {
    pub(crate) trash_id: String,
    pub(crate) versions: Vec<NameVersion>,
    /// The names of the shares that have ended.
    pub(crate) ended_links: Vec<String>,
}

/// A removal that is under way.
struct Removal<'a> {
    trash: &'a Trash,
    /// The folder as it was at the start. A version that is made later is not removed.
    folder: &'a PublishedName,
    stamp: u64,
    caller: &'a Caller,
}

impl View {
    /// Moves the folder or site with a name to the trash.
    pub(crate) async fn remove_folder(&self, name: &str) -> Result<RemovedFolder> {
        self.check_publisher(None)?;
        self.refuse_followed(name)?;
        refuse_follower(&self.peer.config)?;

        let name = name.to_owned();
        self.detached(|this| Box::pin(async move { this.move_to_trash(&name).await }))
            .await
    }

    async fn move_to_trash(&self, name: &str) -> Result<RemovedFolder> {
        // MFS may link to the content, so its recent writes are replicated first.
        Box::pin(self.layer.mfs.before_unpin()).await;

        let publisher = &self.layer.names;
        operation(publisher.catch_up()).await?;
        let found = publisher.directory.find(name).await?;
        let folder = found.ok_or_else(|| unknown_name(name))?;

        let last_stamp = folder.versions.iter().map(|it| it.stamp).max();
        let removal = Removal {
            trash: &self.layer.trash,
            folder: &folder,
            stamp: publisher.stamp_above(last_stamp.unwrap_or(0)),
            caller: &self.caller,
        };
        let ended_links = removal.run().await?;
        let trash_id = folder_id(folder.id(), removal.stamp);

        // The current version is among the last writes, and a member has those only with the rest.
        if let Some(last) = folder.current.as_ref().or(folder.versions.first()) {
            self.wait_for_record(last.cid).await?;
        }
        Ok(RemovedFolder {
            trash_id,
            versions: folder.versions,
            ended_links,
        })
    }
}

impl Removal<'_> {
    /// Returns the names of the links that have ended.
    async fn run(&self) -> Result<Vec<String>> {
        let id = self.folder.id();
        let mut pins = self.live_pins().await?;
        if self.changed_folder(&pins).is_some() {
            return Err(self.has_changed());
        }

        self.wrap(&pins).await?;
        self.take_over_earlier().await?;
        let ended_links = Box::pin(self.trash.shares.on_folder_removed(id, self.stamp)).await?;

        for _ in 0..MAX_ROUNDS {
            self.end_originals(pins).await?;

            pins = self.live_pins().await?;
            if let Some(live) = self.changed_folder(&pins) {
                self.give_way_to(&live).await?;
                return Ok(ended_links);
            }
            if pins.is_empty() {
                return Ok(ended_links);
            }
            self.wrap(&pins).await?;
        }
        Err(self.has_changed())
    }

    async fn live_pins(&self) -> Result<Vec<Pin>> {
        let id = self.folder.id();
        let directory = &self.trash.publisher.directory;
        Ok(pins_of(id, &directory.folder_pins(id).await?))
    }

    /// Returns the folder of some pins, if it has a version that was made since the start.
    fn changed_folder(&self, pins: &[Pin]) -> Option<PublishedName> {
        let is_new = |version: &NameVersion| !has_version(&self.folder.versions, version);
        let live = PublishedName::from_pins(pins).pop();
        live.filter(|live| live.versions.iter().any(is_new))
    }

    async fn wrap(&self, pins: &[Pin]) -> Result<()> {
        let pins = wrapped(pins, self.stamp);
        self.trash.add_claims(pins, self.caller).await
    }

    /// Makes what an interrupted removal or restore has left in the trash a part of this removal.
    async fn take_over_earlier(&self) -> Result<()> {
        let id = self.folder.id();
        for earlier in self.trash.wrapped_folders().await? {
            // Of two concurrent removals, only the later may take the claims of the other.
            let Some(stamp) = earlier.stamp.filter(|stamp| *stamp < self.stamp) else {
                continue;
            };
            if earlier.relation_to(self.folder) == Relation::Unrelated {
                continue;
            }

            self.wrap(&earlier.pins).await?;
            let shares = &self.trash.shares;
            Box::pin(shares.on_folder_restored(id, stamp, id, &self.caller.notice)).await?;
            self.trash.end_wrapped(&earlier, stamp, self.caller).await?;
        }
        Ok(())
    }

    async fn end_originals(&self, pins: Vec<Pin>) -> Result<()> {
        for pins in Stages::of(self.folder, pins).in_order_of_ending() {
            let writes = stream::iter(pins).map(|pin| self.end_original(pin));
            let writes = writes.buffer_unordered(MAX_CONCURRENT_WRITES);
            writes.try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn end_original(&self, pin: Pin) -> Result<()> {
        if !self.is_wrapped(&pin)? {
            return Err(self.has_changed());
        }

        // An activation replaces the party of a version at any moment.
        let mut parties: Vec<Party> = pin.claims().into_iter().map(|it| it.party).collect();
        for mut version in pin.version_claims() {
            version.is_active = true;
            parties.push(version.party(&pin.cid));
        }
        self.trash.give_up(pin.cid, parties, self.caller).await
    }

    /// Returns whether the wrapped claims of a pin are still there. Another request may have taken
    /// this removal for an interrupted one.
    fn is_wrapped(&self, pin: &Pin) -> Result<bool> {
        let stored = self.trash.reader.get_local(&pin.cid)?;
        let present = stored.as_ref().map(Pin::claims).unwrap_or_default();

        let needed = wrapped(std::slice::from_ref(pin), self.stamp);
        let mut needed = needed.iter().flat_map(Pin::claims);
        Ok(needed.all(|claim| present.iter().any(|it| it.party == claim.party)))
    }

    /// Undoes the removal and fails, if a concurrent change builds on the removed folder.
    async fn give_way_to(&self, live: &PublishedName) -> Result<()> {
        let id = self.folder.id();
        match self.trash.wrapped_folder(id, self.stamp).await? {
            Some(removed) if removed.relation_to(live) != Relation::Unrelated => {
                let restore = (self.trash).bring_back(&removed, self.stamp, id, None, self.caller);
                restore.await?;
                Err(self.has_changed())
            }
            _ => Ok(()),
        }
    }

    fn has_changed(&self) -> Error {
        let message = format!(
            "{} was changed during its removal; repeat the command to remove it all the same",
            self.folder.name
        );
        Error::new(Code::Changed, message)
    }
}
