//! The part of a change that the contacted peer does: it stores the content, has the coordinator
//! make a version, and waits for a second machine.

use cluster_api::{Error, Existing, FolderUpload, LocalBlocks, Result};
use cluster_types::{
    ChangedFolder, Cid, FolderRequest, Format, MAX_KEEP, PeerId, PinMode, PinOptions,
};
use folders::{Event, Placement, Request, Step, check_steps};
use peer::acknowledgement::{Brought, Content, Write};
use peer::refuse_follower;
use peer::uploads::add::Staged;
use state::consensus::operation;

use super::coordinator::Outcome;
use super::copies::{Copies, Sources};
use super::opening::{Opened, no_folder};
use super::uploads;
use crate::View;
use crate::names::FolderId;
use crate::names::publisher::author_of;

/// What a request asks for, besides its steps. See [`FolderRequest`].
#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) expect: Option<String>,
    pub(crate) keep: Option<u32>,
    pub(crate) options: PinOptions,
    /// Content of the cluster that is stored first, because the steps bring it back.
    pub(crate) also_stored: Vec<Cid>,
}

impl Settings {
    /// Returns whether these settings ask for anything that a folder keeps, or must refuse.
    pub(crate) fn has_options(&self) -> bool {
        let options = &self.options;
        self.keep.is_some() || has_placement(options) || check_options(options).is_err()
    }
}

/// The result of some steps.
pub(crate) struct Changed {
    pub(crate) folder: ChangedFolder,
    /// What the steps have moved, removed and restored, in order.
    pub(crate) events: Vec<Event>,
    /// Whether what they have removed can be restored. A folder that keeps a number of versions has
    /// no trash.
    pub(crate) has_trash: bool,
}

impl View {
    /// Applies changes whose paths start at the top of one folder.
    pub(crate) async fn apply_changes(
        &self,
        name: &str,
        wanted: FolderRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedFolder> {
        let steps: Vec<Step> = wanted.changes.into_iter().map(Step::Change).collect();
        let settings = Settings {
            expect: wanted.expect,
            keep: wanted.keep,
            options: wanted.options,
            ..Settings::default()
        };
        refuse_follower(&self.peer.config)?;
        check_request(&steps, &settings, upload.is_some())?;
        check_upload(upload.as_ref())?;

        let opened = self.open_folder(name).await?;
        if !opened.folder.exists {
            self.refuse_namesake(name).await?;
        }
        let changed = Box::pin(self.apply_to(&opened, steps, &settings, upload)).await?;
        Ok(changed.folder)
    }

    /// Makes one version of a folder, and updates the links to what it has moved or removed.
    pub(crate) async fn apply_steps(
        &self,
        folder: &FolderId,
        steps: Vec<Step>,
        settings: &Settings,
        upload: Option<FolderUpload>,
    ) -> Result<Changed> {
        refuse_follower(&self.peer.config)?;
        check_request(&steps, settings, upload.is_some())?;
        check_upload(upload.as_ref())?;

        let opened = self.open_by_id(folder.clone()).await?;
        Box::pin(self.apply_to(&opened, steps, settings, upload)).await
    }

    /// Like [`Self::apply_steps`], for a request that has passed [`check_request`] and
    /// [`check_upload`].
    pub(crate) async fn apply_to(
        &self,
        opened: &Opened,
        steps: Vec<Step>,
        settings: &Settings,
        upload: Option<FolderUpload>,
    ) -> Result<Changed> {
        let Opened { folder, stored } = opened;
        let sources = Sources::of(&steps, &settings.also_stored);
        self.check_steps_of(folder, &steps).await?;

        let earlier = stored.latest().filter(|_| folder.exists);
        let earlier = earlier.map(|latest| &latest.placement);
        let placement = self.place(earlier, &settings.options).await?;

        // All content is stored before the coordinator is asked, so a slow upload does not hold up
        // the other changes of the folder.
        let has_copies = !sources.is_empty();
        let id = rand::random();
        let mut copies = Box::pin(Copies::store(&self.layer.host, id, sources, &placement)).await?;
        let mut staged = match upload {
            Some(upload) => Some(
                self.stage_upload(opened, &steps, upload, &placement)
                    .await?,
            ),
            None => None,
        };

        let is_moved =
            has_placement(&settings.options) || earlier.is_some_and(|it| *it != placement);
        let request = Request {
            id,
            changes: steps,
            upload: staged.as_ref().map(|staged| staged.root.to_string()),
            expect: settings.expect.clone(),
            keep: settings.keep,
            placement,
            is_moved,
            name: (folder.name != folder.id).then(|| folder.name.clone()),
            author: author_of(&self.caller),
        };
        let coordinators = &self.layer.folders.coordinators;
        let outcome = Box::pin(coordinators.apply(&folder.id, request)).await?;
        let cid = outcome.version.cid;
        if let Some(staged) = &mut staged {
            staged.submitted();
        }

        self.wait_for_version(&folder.id, &outcome).await?;
        copies.successor = Some(cid);
        if let Some(staged) = &staged {
            self.peer.ipfs.on_absorbed(&staged.root, cid);
        }
        self.acknowledge(&outcome, has_copies, staged.as_ref())
            .await?;

        let mut changed = Changed {
            folder: ChangedFolder::from(outcome.version),
            events: outcome.events,
            has_trash: settings.keep.or_else(|| stored.keep()).unwrap_or(0) == 0,
        };
        changed.folder.version.name.clone_from(&folder.name);
        self.update_links(&folder.id, &mut changed).await?;
        Ok(changed)
    }

    /// Refuses steps that the caller may not take, or that need a folder which does not exist.
    async fn check_steps_of(&self, folder: &FolderId, steps: &[Step]) -> Result<()> {
        self.check_publisher(Some(&folder.name))?;
        for cid in steps.iter().filter_map(Step::linked) {
            Box::pin(self.check_publishers_source(&cid)).await?;
        }

        let first = steps.iter().find(|it| !matches!(it, Step::Require { .. }));
        if !folder.exists && !first.is_some_and(Step::may_create) {
            return Err(no_folder(&folder.name));
        }
        Ok(())
    }

    /// Lets the client read its own write here.
    async fn wait_for_version(&self, id: &str, outcome: &Outcome) -> Result<()> {
        // An earlier version can have the same CID.
        let stamp = outcome.version.stamp;
        let local = self.peer.reader.get_local(&outcome.version.cid)?;
        let has_version = local.is_some_and(|pin| {
            pin.version_claims()
                .any(|claim| claim.name == id && claim.stamp == stamp)
        });

        if !has_version || outcome.parent.is_none() {
            operation(self.layer.names.catch_up()).await?;
        }
        Ok(())
    }

    async fn update_links(&self, id: &str, changed: &mut Changed) -> Result<()> {
        let Changed { folder, events, .. } = changed;
        if events.is_empty() {
            return Ok(());
        }

        let stamp = folder.version.stamp;
        let shares = &self.layer.shares;
        Box::pin(shares.on_events(id, stamp, events, folder, &self.caller.notice)).await
    }

    /// Returns where the next version goes. It stays with the `earlier` one, unless the request says
    /// otherwise or a peer is being drained.
    async fn place(&self, earlier: Option<&Placement>, wanted: &PinOptions) -> Result<Placement> {
        let is_drained = |peer: &PeerId| self.peer.placement.peers().is_drained(peer);
        match earlier.filter(|_| !has_placement(wanted)) {
            Some(earlier) if earlier.peers.iter().any(is_drained) => {
                // If no other peer has room, the change still succeeds where the folder is.
                let moved = self.allocate(Some(earlier), wanted).await;
                Ok(moved.unwrap_or_else(|_| earlier.clone()))
            }
            Some(earlier) => Ok(earlier.clone()),
            None => self.allocate(earlier, wanted).await,
        }
    }

    async fn allocate(
        &self,
        earlier: Option<&Placement>,
        wanted: &PinOptions,
    ) -> Result<Placement> {
        let config = &self.peer.config;
        let defaults = (config.replication_factor_min, config.replication_factor_max);
        let (min, max) = earlier.map_or(defaults, |earlier| earlier.factors);
        let or = |given: i64, default: i64| if given == 0 { default } else { given };
        let factors = (
            or(wanted.replication_factor_min, min),
            or(wanted.replication_factor_max, max),
        );

        let mut options = PinOptions::default();
        options.set_factors(factors);
        options.check_factors().map_err(Error::bad_request)?;
        if options.replication_factor_min < 0 {
            let peers = Vec::new();
            return Ok(Placement { factors, peers });
        }

        let mut preferred = wanted.user_allocations.clone().unwrap_or_default();
        if preferred.is_empty() {
            preferred.extend(earlier.iter().flat_map(|earlier| &earlier.peers));
            preferred.retain(|peer| !self.peer.placement.peers().is_drained(peer));
        }
        options.user_allocations = Some(preferred);

        let allocator = &self.layer.host.allocator;
        let chosen = allocator.allocate_blocks(&options, &[]).await?;
        let none_sent = Default::default();
        let peers = allocator.replace_unreachable(chosen, &options, Vec::new(), &none_sent);
        Ok(Placement {
            factors,
            peers: Box::pin(peers).await,
        })
    }

    async fn stage_upload(
        &self,
        opened: &Opened,
        steps: &[Step],
        mut upload: FolderUpload,
        placement: &Placement,
    ) -> Result<Staged> {
        let host = &self.layer.host;
        let destinations = host
            .destinations(placement.factors, &placement.peers)
            .await?;

        let (files, doubts) = uploads::checked(upload.files, steps)?;
        upload.files = files;
        let client = self
            .caller
            .client(Existing::Replace, LocalBlocks::IfAllocated);
        let staged = Box::pin(self.peer.uploads.stage_files(upload, client, destinations)).await?;

        Box::pin(doubts.settle(host, opened)).await?;
        Ok(staged)
    }

    async fn acknowledge(
        &self,
        outcome: &Outcome,
        has_copies: bool,
        staged: Option<&Staged>,
    ) -> Result<()> {
        let cid = outcome.version.cid;
        let acknowledger = &self.peer.writer.acknowledger;
        let Some(pin) = self.peer.reader.get_local(&cid)? else {
            // Either later versions have replaced it, or this peer has just been cut off.
            acknowledger.report_unconfirmed(&self.caller.notice);
            return Ok(());
        };

        let mut holders: Vec<PeerId> = outcome
            .holders
            .iter()
            .filter_map(|id| id.parse().ok())
            .collect();
        // A holder needs both the new directories and the upload. Linked content was not sent, so
        // no peer is known to have it.
        holders.retain(|peer| staged.is_none_or(|staged| staged.holders.contains(peer)));
        let mut receivers = staged.map_or_else(Vec::new, |staged| staged.receivers.clone());
        if has_copies {
            holders.clear();
            receivers.clear();
        }
        if staged.is_some_and(|staged| staged.holders.is_empty()) {
            holders = acknowledger.wait_for_first_replica(&pin).await?;
        }

        let content = Content {
            earlier: outcome.parent.as_ref().map(|parent| parent.cid),
            receivers,
            ..Content::new(&pin, holders, Brought::AnyBlock)
        };
        let write = Write {
            content: Some(content),
            ..Write::of_record(cid)
        };
        acknowledger.wait(write, &self.caller.notice).await
    }
}

/// Refuses a request before any content is sent.
pub(crate) fn check_request(steps: &[Step], settings: &Settings, has_upload: bool) -> Result<()> {
    check_steps(steps, has_upload)?;
    if let Some(keep) = settings.keep.filter(|keep| *keep > MAX_KEEP) {
        return Err(Error::bad_request(format!(
            "keep must be from 0 to {MAX_KEEP}, not {keep}"
        )));
    }
    check_options(&settings.options)
}

/// Refuses the options that only a pin can have.
fn check_options(options: &PinOptions) -> Result<()> {
    let has_metadata = options.metadata.as_ref().is_some_and(|it| !it.is_empty());
    refuse(&[
        ("an expiry", !options.expire_at.is_zero()),
        ("a pin name", !options.name.is_empty()),
        ("metadata", has_metadata),
        ("the direct mode", options.mode == PinMode::Direct),
        ("pin-update", options.pin_update.is_some()),
    ])
}

/// Refuses the parameters that only an add can have.
pub(crate) fn check_upload(upload: Option<&FolderUpload>) -> Result<()> {
    let Some(upload) = upload else {
        return Ok(());
    };

    refuse(&[
        ("shard", upload.params.shard),
        ("local", upload.params.local),
        ("no-pin", upload.params.no_pin),
        ("wrap-with-directory", upload.params.wrap_with_directory),
        ("a CAR file", upload.params.format == Format::Car),
        ("only-hash", upload.options.only_hash),
    ])
}

fn refuse(options: &[(&str, bool)]) -> Result<()> {
    match options.iter().find(|(_, is_set)| *is_set) {
        Some((what, _)) => Err(Error::bad_request(format!(
            "a folder cannot be changed with {what}"
        ))),
        None => Ok(()),
    }
}

fn has_placement(options: &PinOptions) -> bool {
    options.factors() != (0, 0) || options.user_allocations.iter().flatten().next().is_some()
}
