//! Deletes for good: items of the trash, files with all their versions, and older versions.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::{CLAIM_PREFIX, Cid, Deletion, Party, PeerId, PublishedName};
use folders::{Host as _, Need, Plan, Progress, Target};
use peer::refuse_follower;
use state::consensus::operation;
use state::removed::Log;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::debug;

use super::folder::{TrashedFolder, has_version, pins_of};
use super::id::Wanted;
use super::list::path_in;
use super::not_in_trash;
use super::origins::Place;
use super::remains::{SAMPLE_ENTRIES, Walk};
use crate::View;
use crate::names::publisher::unknown_name;
use crate::undo::Forgotten;

/// The pauses while replacements wait for their replicas, and the longest wait.
const BACKOFF: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(5));
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(1800);

/// Maximum number of stays in folders through which one deletion follows its files.
const MAX_PLANS: usize = 10_000;

/// A collection blocks all pins in Kubo, so that of a guest waits this many times the last one.
const IDLE_FACTOR: u32 = 4;

/// How long the journal of a new folder may be in the pinset before its first version.
const FIRST_VERSION_DELAY: Duration = Duration::from_secs(2);

/// A job of a folder that is repeated until it is done.
#[derive(Clone, Copy)]
enum Task<'a> {
    Purge(&'a Plan),
    DropOlderThan(u64),
}

/// One request that deletes something.
struct Deleter<'a> {
    view: &'a View,
    result: Deletion,
    /// The pins that may have left the pinset.
    released: BTreeSet<Cid>,
    /// The folders whose versions in the log of removed pins may have deleted content.
    purged: Vec<PublishedName>,
    /// What the members must forget in the caller's log.
    forgotten: Vec<Forgotten>,
    sample: Walk,
}

impl View {
    /// Deletes items of the trash.
    pub(crate) async fn delete_items(&self, ids: Vec<String>) -> Result<Deletion> {
        self.prepare_for(&ids).await?;
        self.detached(|this| {
            Box::pin(async move {
                let mut deleter = Deleter::new(&this);
                deleter.delete_items(&ids).await?;
                deleter.finish().await
            })
        })
        .await
    }

    /// Deletes files that have left the folder with an ID, there and in the folders from which they
    /// had come. With `takes_removed`, that includes what was removed from their directories.
    pub(crate) async fn purge_files(
        &self,
        id: &str,
        targets: Vec<Target>,
        takes_removed: bool,
    ) -> Result<Deletion> {
        self.check_publisher(None)?;
        refuse_follower(&self.peer.config)?;
        let mut folders = self.layer.names.directory.named().await?.into_iter();
        let folder = folders.find(|folder| folder.id() == id);
        let folder = folder.ok_or_else(|| unknown_name(id))?;

        self.detached(move |this| {
            Box::pin(async move {
                let mut deleter = Deleter::new(&this);
                deleter.purge(folder, targets, takes_removed).await?;
                deleter.finish().await
            })
        })
        .await
    }

    /// Deletes all versions of a folder or site but the latest.
    pub(crate) async fn drop_older(&self, name: &str) -> Result<Deletion> {
        self.check_publisher(None)?;
        refuse_follower(&self.peer.config)?;
        operation(self.layer.names.catch_up()).await?;
        let folder = self.layer.names.directory.find(name).await?;
        let folder = folder.ok_or_else(|| unknown_name(name))?;

        self.detached(|this| {
            Box::pin(async move {
                let mut deleter = Deleter::new(&this);
                deleter.drop_older(folder).await?;
                deleter.finish().await
            })
        })
        .await
    }

    /// Prepares a collection that empties the trash. It ends the removed folders, and the journals
    /// that a removal by release 0.4.0 has left. A `local` one takes nothing from other members.
    pub async fn end_removed_folders(&self, local: bool) -> Result<()> {
        let has_others = self.peer.placement.membership().listed().len() > 1;
        if self.peer.config.follower_mode || local && has_others {
            return Ok(());
        }
        self.check_publisher(None)?;

        self.detached(|this| Box::pin(async move { Deleter::new(&this).end_all_folders().await }))
            .await
    }
}

impl<'a> Deleter<'a> {
    fn new(view: &'a View) -> Self {
        Self {
            view,
            result: Deletion::default(),
            released: BTreeSet::new(),
            purged: Vec::new(),
            forgotten: Vec::new(),
            sample: Walk::new(view, SAMPLE_ENTRIES),
        }
    }

    async fn delete_items(&mut self, ids: &[String]) -> Result<()> {
        let view = self.view;
        let wanted = Wanted::new(ids);
        let mut found = HashSet::new();

        for folder in view.folders_for(&wanted).await? {
            match view.find_removals(&folder, &wanted).await {
                Ok(removals) => {
                    let (ids, targets): (Vec<String>, Vec<Target>) =
                        (removals.into_iter().map(|(id, it)| (id, it.target()))).unzip();
                    found.extend(ids);
                    self.delete_files(folder, targets).await;
                }
                Err(cause) => {
                    found.extend(wanted.files_of(folder.id()));
                    self.result.errors.push(cause.message);
                }
            }
        }

        if wanted.has_folders() && !view.caller.is_guest {
            let inventory = view.inventory().await?;
            for (folder, logged) in inventory.removed() {
                if wanted.has(&folder.trash_id) && !inventory.is_returning(&folder) {
                    found.insert(folder.trash_id.clone());
                    self.delete_folder(&folder, logged).await;
                }
            }
        }

        for pin in view.find_pins(&wanted).await? {
            let cid = pin.item.cid;
            let name = Some(pin.item.path).filter(|name| !name.is_empty());
            let name = name.unwrap_or_else(|| cid.to_string());
            self.sample.add(name, cid).await;

            found.insert(pin.item.id);
            self.released.insert(cid);
            self.forgotten.push(Forgotten::of(&pin.record.pin));
            self.result.n_deleted += 1;
        }

        for id in ids {
            if found.insert(id.clone()) {
                self.result.errors.push(not_in_trash(id).message);
            }
        }
        Ok(())
    }

    async fn delete_files(&mut self, folder: PublishedName, targets: Vec<Target>) {
        if targets.is_empty() {
            return;
        }

        let name = folder.name.clone();
        if let Err(cause) = self.purge(folder, targets, false).await {
            let error = format!("the files of {name} were not deleted completely: {cause}");
            self.result.errors.push(error);
        }
    }

    async fn delete_folder(&mut self, folder: &TrashedFolder, logged: Vec<Forgotten>) {
        let name = folder.name();
        self.sample.add(name.to_owned(), folder.last.cid).await;

        let deleted = async {
            self.purge_origins(folder).await?;
            self.end_folder(folder, logged).await
        };
        match deleted.await {
            Ok(()) => self.result.n_deleted += 1,
            Err(cause) => {
                let error = format!("the folder {name} was not deleted completely: {cause}");
                self.result.errors.push(error);
            }
        }
    }

    /// Deletes the files of a removed folder from the folders that they had been moved out of.
    async fn purge_origins(&mut self, folder: &TrashedFolder) -> Result<()> {
        let view = self.view;
        let Some(place) = Place::removed(view, folder.clone()) else {
            return Ok(());
        };

        let origins = place.job(view).origins().await?;
        self.end_copies(&place).await?;
        self.purge_from(view.find_origins(origins).await?, false)
            .await
    }

    /// Ends the claims by which finished requests have stored content for a folder. They end by
    /// themselves a little later, but only after days if their peer has crashed.
    async fn end_copies(&mut self, place: &Place) -> Result<()> {
        let view = self.view;
        let prefix = format!("{CLAIM_PREFIX}upload/");
        let mut pins = view.layer.trash.pins_with(prefix).await?;
        let requests = place.job(view).applied_requests().await?;
        let finished: HashSet<Party> = requests.into_iter().map(Party::upload).collect();
        pins.retain(|pin| {
            pin.claims()
                .iter()
                .any(|claim| finished.contains(&claim.party))
        });
        let Some(latest) = place.published.latest.as_ref().filter(|_| !pins.is_empty()) else {
            return Ok(());
        };

        // Until the latest version has replicas, they may be all that keeps some of its content.
        let mut backoff = BACKOFF.start();
        let deadline = Instant::now() + REPLICAS_TIMEOUT;
        while view.peer.reader.get_local(&latest.cid)?.is_some()
            && !view
                .layer
                .host
                .has_replicas(latest.cid, Need::Acknowledged)
                .await
        {
            if Instant::now() >= deadline {
                return Ok(());
            }
            sleep(backoff.next_delay()).await;
        }

        for pin in pins {
            let parties = pin.claims().into_iter().map(|claim| claim.party);
            let parties = parties.filter(|party| finished.contains(party)).collect();
            view.layer
                .trash
                .give_up(pin.cid, parties, &view.caller)
                .await?;
            self.released.insert(pin.cid);
        }
        Ok(())
    }

    /// Its links have ended with its removal, and only its restore would bring them back.
    async fn end_folder(&mut self, folder: &TrashedFolder, logged: Vec<Forgotten>) -> Result<()> {
        let view = self.view;
        let id = folder.id();
        self.released.extend(folder.pins.iter().map(|pin| pin.cid));

        if let Some(stamp) = folder.stamp {
            let trash = &view.layer.trash;
            trash.end_wrapped(folder, stamp, &view.caller).await?;
        } else {
            self.end_orphans(vec![id.to_owned()]).await?;
        }
        self.forgotten.extend(logged);
        Ok(())
    }

    /// Ends the holds of those of some IDs that no live folder has.
    async fn end_orphans(&mut self, ids: Vec<String>) -> Result<()> {
        let view = self.view;
        let directory = &view.layer.names.directory;
        let mut orphaned = Vec::new();
        for id in ids {
            let pins = pins_of(&id, &directory.folder_pins(&id).await?);
            if !pins.is_empty() && !pins.iter().any(|pin| pin.has_versions()) {
                orphaned.push((id, pins));
            }
        }
        if orphaned.is_empty() {
            return Ok(());
        }

        sleep(FIRST_VERSION_DELAY).await;
        operation(view.layer.names.catch_up()).await?;
        for (id, pins) in orphaned {
            if directory.get(&id).await?.is_some() {
                continue;
            }

            for pin in pins {
                let parties = pin.claims().into_iter().map(|it| it.party).collect();
                let trash = &view.layer.trash;
                trash.give_up(pin.cid, parties, &view.caller).await?;
                self.released.insert(pin.cid);
            }
        }
        Ok(())
    }

    async fn end_all_folders(mut self) -> Result<()> {
        let view = self.view;
        operation(view.layer.names.catch_up()).await?;

        // The log keeps the folders of release 0.4.0, like all pins whose content has been collected.
        let inventory = view.inventory().await?;
        for (folder, logged) in inventory.removed() {
            if folder.stamp.is_some() && !inventory.is_returning(&folder) {
                self.end_folder(&folder, logged).await?;
            }
        }

        let mut held = view.layer.names.directory.held_names().await?;
        for folder in &inventory.live {
            held.remove(folder.id());
        }
        self.end_orphans(held.into_iter().collect()).await?;

        let undo = &view.layer.undo;
        undo.forget_claims(&Log::Cluster, &self.forgotten).await?;
        let released: Vec<Cid> = self.released.into_iter().collect();
        for (peer, cause) in view.peer.repos.wait_for_unpins(&released).await? {
            debug!(target: "cluster", %peer, "removed folders may outlast the collection: {cause}");
        }
        Ok(())
    }

    async fn purge(
        &mut self,
        folder: PublishedName,
        targets: Vec<Target>,
        takes_removed: bool,
    ) -> Result<()> {
        let n_targets = targets.len() as u64;
        self.purge_from(vec![(Place::live(folder), targets)], takes_removed)
            .await?;
        self.result.n_deleted += n_targets;
        Ok(())
    }

    async fn purge_from(
        &mut self,
        places: Vec<(Place, Vec<Target>)>,
        takes_removed: bool,
    ) -> Result<()> {
        let view = self.view;
        let mut pending = VecDeque::from(places);
        let mut plans = Vec::new();
        while let Some((place, targets)) = pending.pop_front() {
            if plans.len() == MAX_PLANS {
                return Err(Error::bad_request(format!(
                    "the files have moved between folders more than {MAX_PLANS} times; delete fewer \
                     at once"
                )));
            }

            let mut plan = place.job(view).plan(targets, takes_removed).await?;
            pending.extend(view.find_origins(std::mem::take(&mut plan.origins)).await?);
            plans.push((place, plan));
        }

        for (place, plan) in &plans {
            let ended = Box::pin(view.layer.shares.on_purged(place.id(), plan)).await?;
            self.result.ended_links.extend(ended);

            let places = plan.places().take(SAMPLE_ENTRIES);
            let places = places.map(|(names, cid)| (path_in(&place.name, names), cid));
            for (path, cid) in places.collect::<Vec<_>>() {
                self.sample.add(path, cid).await;
            }
        }

        // The origins come first, because only the later folders tell where they are.
        while let Some((place, plan)) = plans.pop() {
            self.end_copies(&place).await?;
            self.complete(&place, Task::Purge(&plan)).await?;
            self.purged.push(place.published);
        }
        Ok(())
    }

    async fn drop_older(&mut self, folder: PublishedName) -> Result<()> {
        let Some(last) = folder.latest.as_ref().or(folder.current.as_ref()) else {
            return Ok(());
        };
        let task = Task::DropOlderThan(last.stamp);
        let place = Place::live(folder);
        match self.complete(&place, task).await {
            // The versions that have gone so far make room for the shorter journal.
            Err(cause) if cause.code.is_no_space() => {
                self.delete_blocks().await?;
                self.complete(&place, task).await?;
            }
            result => result?,
        }

        let left = self.view.layer.names.directory.get(place.id()).await?;
        let left = left.map(|folder| folder.versions).unwrap_or_default();
        let earlier = place.published.versions.iter();
        let dropped = earlier.filter(|version| !has_version(&left, version));
        self.result.n_deleted = dropped.count() as u64;
        self.purged.push(place.published);
        Ok(())
    }

    async fn complete(&mut self, place: &Place, task: Task<'_>) -> Result<()> {
        let deadline = Instant::now() + REPLICAS_TIMEOUT;
        let mut backoff = BACKOFF.start();
        loop {
            self.released.extend(place.cids(self.view).await?);
            let job = place.job(self.view);
            let progress = match task {
                Task::Purge(plan) => Box::pin(job.purge(plan)).await?,
                Task::DropOlderThan(stamp) => Box::pin(job.drop_older(stamp)).await?,
            };
            if progress == Progress::Done {
                return Ok(());
            }

            if Instant::now() >= deadline {
                return Err(Error::internal(format!(
                    "some history of {} stays, because what replaces it lacks replicas; repeat the \
                     command when `health summary` shows no problem",
                    place.name
                )));
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Has the members forget what was deleted, and delete its blocks.
    async fn finish(mut self) -> Result<Deletion> {
        let view = self.view;
        if self.released.is_empty() {
            return Ok(self.result);
        }

        if !self.purged.is_empty() {
            let inventory = view.inventory().await?;
            let logged = inventory.logged();
            let claims = self.purged.iter().flat_map(|it| logged.claims_of(it));
            self.forgotten.extend(claims);
        }
        self.released
            .extend(self.forgotten.iter().map(|forgotten| forgotten.cid));

        let log = view.removal_log();
        let mut unreached = view.layer.undo.forget_claims(&log, &self.forgotten).await?;
        unreached.extend(self.delete_blocks().await?);

        // A guest learns nothing about the members, or about who else has her content.
        if view.caller.is_guest {
            if !unreached.is_empty() {
                let reason = "some peers: they could not be reached, or could not delete it";
                self.result.unreached.push(reason.to_owned());
            }
            return Ok(self.result);
        }

        let membership = view.peer.placement.membership();
        for (peer, reason) in &unreached {
            let line = format!("{}: {reason}", membership.label_of(peer));
            self.result.unreached.push(line);
        }
        self.result.still_needed_by = view.keepers_of(self.sample, unreached.is_empty()).await?;
        Ok(self.result)
    }

    async fn delete_blocks(&self) -> Result<BTreeMap<PeerId, String>> {
        let view = self.view;
        let released: Vec<Cid> = self.released.iter().copied().collect();
        let deletion = Box::pin(view.peer.repos.delete_blocks(&released));
        view.layer.mfs.flush().await;
        if !view.caller.is_guest {
            return deletion.await;
        }

        let mut next_at = view.layer.trash.guests_turn.lock().await;
        sleep_until(*next_at).await;
        let started_at = Instant::now();
        let unreached = deletion.await;
        *next_at = Instant::now() + started_at.elapsed() * IDLE_FACTOR;
        unreached
    }
}
