//! The part of a change that the contacted peer does: it stores the content, has the coordinator
//! make a version, and waits for a second machine.

use cluster_api::{Error, Existing, FolderUpload, LocalBlocks, Result};
use cluster_types::{
    ChangedFolder, Cid, FileQuery, FolderChange, FolderRequest, Format, MAX_KEEP, NameMatch,
    PartyKind, PeerId, Pin, PinMode, PinOptions, PinQuery, check_published_name,
};
use folders::{Folder, FolderPath, Host as _, Placement, Request, check_changes};
use peer::acknowledgement::{Brought, Content, Write};
use peer::refuse_follower;
use peer::uploads::add::Staged;
use state::consensus::operation;

use super::coordinator::Outcome;
use super::copies::Copies;
use crate::View;

/// Number of pins that are examined for each way in which they can have a name.
const MAX_NAMESAKES: usize = 100;

impl View {
    pub(crate) async fn apply_changes(
        &self,
        name: &str,
        wanted: FolderRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedFolder> {
        let folders = &self.layer.folders;
        refuse_follower(&self.peer.config)?;
        check_request(name, &wanted, upload.as_ref())?;
        for cid in linked_cids(&wanted) {
            Box::pin(self.check_publishers_source(&cid)).await?;
        }

        let folder = self.folder_to_change(name, &wanted.changes).await?;
        let earlier = folder.latest().map(|latest| &latest.placement);
        let placement = self.place(earlier, &wanted.options).await?;

        // All content is stored before the coordinator is asked, so a slow upload does not hold up
        // the other changes of the folder.
        let mut copies = Copies::store(&folders.host, linked_cids(&wanted), &placement).await?;
        let mut staged = match upload {
            Some(upload) => Some(self.stage_upload(upload, &placement).await?),
            None => None,
        };

        let request = Request {
            id: rand::random(),
            changes: wanted.changes.clone(),
            upload: staged.as_ref().map(|staged| staged.root.to_string()),
            expect: wanted.expect.clone(),
            keep: wanted.keep,
            is_moved: has_placement(&wanted.options) || earlier.is_some_and(|it| *it != placement),
            placement,
        };
        let outcome = Box::pin(folders.coordinators.apply(name, request)).await?;
        let cid = outcome.version.cid;
        if let Some(staged) = &mut staged {
            staged.submitted();
        }

        // The client must read its own write here. An earlier version can have the same CID.
        let stamp = outcome.version.stamp;
        let local = self.peer.reader.get_local(&cid)?;
        let has_version = local.is_some_and(|pin| {
            pin.version_claims()
                .any(|claim| claim.name == name && claim.stamp == stamp)
        });
        if !has_version || outcome.parent.is_none() {
            operation(self.layer.names.catch_up_for(name)).await?;
        }
        copies.successor = Some(cid);
        if let Some(staged) = &staged {
            self.peer.ipfs.on_absorbed(&staged.root, cid);
        }

        self.acknowledge(&outcome, &wanted, staged.as_ref()).await?;
        self.end_shares(outcome, &wanted.changes).await
    }

    /// Reads a folder. If it does not exist, checks that these changes may create it.
    async fn folder_to_change(&self, name: &str, changes: &[FolderChange]) -> Result<Folder> {
        // The local pinset is enough to show that a folder exists. Only its absence is worth
        // catching up with the other members.
        if let Ok(pins) = self.layer.names.directory.folder_pins(name).await {
            let folder = Folder::of(name, &pins);
            if folder.exists() {
                return Ok(folder);
            }
        }

        let folder = Folder::of(name, &self.layer.folders.host.pins(name).await?);
        if folder.exists() {
            return Ok(folder);
        }

        self.refuse_namesake(name).await?;
        let needs_source = matches!(
            changes.first(),
            Some(
                FolderChange::Move { .. } | FolderChange::Copy { .. } | FolderChange::Remove { .. }
            )
        );
        if needs_source {
            return Err(Error::absent(format!("there is no folder {name:?}")));
        }

        self.layer.names.check_room_for_name()?;
        Ok(folder)
    }

    /// Fails if a new folder would hide a pin with its name.
    async fn refuse_namesake(&self, name: &str) -> Result<()> {
        let by_name = |name: String, matching| {
            FileQuery::from(PinQuery {
                name,
                matching,
                limit: Some(MAX_NAMESAKES),
                ..PinQuery::default()
            })
        };
        let mut by_file = by_name(String::new(), NameMatch::Exact);
        name.clone_into(&mut by_file.file_name);

        let reader = &self.peer.reader;
        let mut namesakes = reader
            .find_files(by_name(name.to_owned(), NameMatch::Exact))
            .await?
            .items;
        namesakes.extend(reader.find_files(by_file).await?.items);
        if let Some(Pin { cid, .. }) = namesakes.iter().find(|pin| has_owner(pin)) {
            // A token for publishing cannot list pins, so it does not learn the CID.
            if self.caller.party.is_restricted() {
                return Err(Error::bad_request(format!("a pin has the name {name}")));
            }
            return Err(Error::bad_request(format!(
                "{name} is a pin, which cannot be changed. To make a folder of it without copying \
                 anything, run: publish {name} --cid {cid}"
            )));
        }

        let below = reader
            .find_files(by_name(format!("{name}/"), NameMatch::Prefix))
            .await?;
        if below.items.iter().any(has_owner) {
            return Err(Error::bad_request(format!(
                "a folder {name} would hide the pins whose names begin with \"{name}/\"; choose \
                 another name"
            )));
        }
        Ok(())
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

        let allocator = &self.layer.folders.host.allocator;
        let chosen = allocator.allocate_blocks(&options, &[]).await?;
        let none_sent = Default::default();
        let peers = allocator.replace_unreachable(chosen, &options, Vec::new(), &none_sent);
        Ok(Placement {
            factors,
            peers: Box::pin(peers).await,
        })
    }

    async fn stage_upload(&self, upload: FolderUpload, placement: &Placement) -> Result<Staged> {
        let host = &self.layer.folders.host;
        let destinations = host
            .destinations(placement.factors, &placement.peers)
            .await?;

        let client = self
            .caller
            .client(Existing::Replace, LocalBlocks::IfAllocated);
        Box::pin(self.peer.uploads.stage_files(upload, client, destinations)).await
    }

    async fn acknowledge(
        &self,
        outcome: &Outcome,
        wanted: &FolderRequest,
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
        if !linked_cids(wanted).is_empty() {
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

    async fn end_shares(
        &self,
        outcome: Outcome,
        changes: &[FolderChange],
    ) -> Result<ChangedFolder> {
        let mut removed = Vec::new();
        for change in changes {
            if let FolderChange::Remove { path, .. } = change {
                removed.push(FolderPath::parse(path)?.names);
            }
        }

        let mut changed = ChangedFolder::from(outcome.version);
        if !removed.is_empty() {
            let parent = outcome.parent.map(|parent| parent.id).unwrap_or_default();
            Box::pin(
                self.layer
                    .shares
                    .on_paths_removed(&removed, &parent, &mut changed),
            )
            .await?;
        }
        Ok(changed)
    }
}

/// Refuses a request before any content is sent.
fn check_request(name: &str, wanted: &FolderRequest, upload: Option<&FolderUpload>) -> Result<()> {
    check_published_name(name).map_err(Error::bad_request)?;
    check_changes(&wanted.changes, upload.is_some())?;
    if let Some(keep) = wanted.keep.filter(|keep| *keep > MAX_KEEP) {
        return Err(Error::bad_request(format!(
            "keep must be from 0 to {MAX_KEEP}, not {keep}"
        )));
    }

    let options = &wanted.options;
    let has_metadata = options.metadata.as_ref().is_some_and(|it| !it.is_empty());
    let mut refused = vec![
        ("an expiry", !options.expire_at.is_zero()),
        ("a pin name", !options.name.is_empty()),
        ("metadata", has_metadata),
        ("the direct mode", options.mode == PinMode::Direct),
        ("pin-update", options.pin_update.is_some()),
    ];
    if let Some(upload) = upload {
        refused.extend([
            ("shard", upload.params.shard),
            ("local", upload.params.local),
            ("no-pin", upload.params.no_pin),
            ("wrap-with-directory", upload.params.wrap_with_directory),
            ("a CAR file", upload.params.format == Format::Car),
            ("only-hash", upload.options.only_hash),
        ]);
    }

    match refused.iter().find(|(_, is_set)| *is_set) {
        Some((what, _)) => Err(Error::bad_request(format!(
            "a folder cannot be changed with {what}"
        ))),
        None => Ok(()),
    }
}

fn has_placement(options: &PinOptions) -> bool {
    options.factors() != (0, 0) || options.user_allocations.iter().flatten().next().is_some()
}

/// Returns whether a pin's name belongs to the operator or to a program of theirs.
fn has_owner(pin: &Pin) -> bool {
    pin.claims().iter().any(|claim| {
        !claim.is_guest && !claim.party.is_internal() && claim.party.kind() != PartyKind::Name
    })
}

/// Returns the CIDs whose content a request copies, each once.
fn linked_cids(wanted: &FolderRequest) -> Vec<Cid> {
    let mut cids = Vec::new();
    for change in &wanted.changes {
        if let FolderChange::Link { cid, .. } = change {
            cids.push(*cid);
        }
    }

    cids.sort();
    cids.dedup();
    cids
}
