//! Divides the used space among files, older versions, guests and the trash.
//!
//! Pins state their sizes, but not which blocks they share. Versions share most of theirs, so they
//! get only what the repositories hold beyond the files, the guests and the trash. The journal of a
//! folder counts with its versions, and a removed folder as trash.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use cluster_api::{Error, Result};
use cluster_types::internal::RepoUsage;
use cluster_types::{
    CLAIM_PREFIX, Cid, Claim, ClusterUsage, ContentState, FolderHold, GuestUsage, Party, PartyKind,
    Pin, PinType, SpaceUsage,
};
use futures::TryStreamExt as _;
use peer::Peer;

use crate::FileLayer;
use crate::undo::Undo;

/// Returns what takes the space of the cluster.
pub(super) async fn of_cluster(layer: &FileLayer) -> Result<SpaceUsage> {
    let peer = &layer.peer;
    let repos = peer.health.repo_usages().await;
    let mut census = Census::new(layer, &repos).await?;

    let mut pages = peer.consensus.pinset().pages();
    while let Some(page) = pages.try_next().await.map_err(Error::internal)? {
        for pin in page {
            census.add(pin)?;
        }
    }

    let mut n_trash_bytes = sum(repos.iter().map(|repo| repo.trash_bytes));
    if !peer.ipfs.measures_trash() {
        n_trash_bytes = n_trash_bytes.max(census.estimate_trash(&layer.undo).await?);
    }

    let mut usage = SpaceUsage::default();
    usage.cluster = Some(census.divide(&repos, n_trash_bytes));
    for (party, mut guest) in census.guests {
        party.id().clone_into(&mut guest.name);
        guest.quota_bytes = peer.quotas.limit_of(&party);
        guest.used_bytes = peer
            .quotas
            .usage_of(&party)
            .await?
            .unwrap_or(guest.used_bytes);
        guest.stored_bytes.get_or_insert(0);
        usage.guests.push(guest);
    }
    Ok(usage)
}

/// Returns what one guest uses, without what she shares with others.
pub async fn of_guest(layer: &FileLayer, party: &Party) -> Result<GuestUsage> {
    let peer = &layer.peer;
    let mut guest = GuestUsage::default();
    party.id().clone_into(&mut guest.name);
    guest.quota_bytes = peer.quotas.limit_of(party);
    if let Some(n_bytes) = peer.quotas.usage_of(party).await? {
        guest.used_bytes = n_bytes;
        return Ok(guest);
    }

    // Only a guest with a quota has an account, so the claims of any other are added up.
    let mut pins = peer.reader.with_key(format!("{CLAIM_PREFIX}{party}"), None);
    while let Some(pin) = pins.try_next().await? {
        let mut claims = pin.claims().into_iter();
        if let Some(own) = claims.find(|claim| claim.party == *party && !claim.is_given_up()) {
            add(
                &mut guest.used_bytes,
                peer.quotas.n_bytes_of(&pin.cid, &own),
            );
        }
    }
    Ok(guest)
}

/// The sizes that the pins state, with all their replicas.
struct Census<'a> {
    peer: &'a Peer,
    n_peers: u64,
    /// The current versions of the published names and the folders.
    current: HashSet<Cid>,
    n_file_bytes: u64,
    n_version_bytes: u64,
    /// The removed folders, by the stamps of their removals.
    removed_folders: BTreeMap<u64, RemovedFolder>,
    /// The size of the pins that only guests need, each counted once.
    n_guest_bytes: u64,
    guests: BTreeMap<Party, GuestUsage>,
}

/// The sizes that the pins of a removed folder state. Its versions share most of their blocks, so
/// it takes about as much as the largest one and its history.
#[derive(Default)]
struct RemovedFolder {
    n_largest_bytes: u64,
    n_history_bytes: u64,
    n_version_bytes: u64,
}

impl RemovedFolder {
    /// Counts a pin, on which `party` had a claim before the removal.
    fn add(&mut self, party: &Party, n_bytes: u64) {
        match FolderHold::of(party) {
            Some((_, FolderHold::History(_) | FolderHold::Journal(_))) => {
                add(&mut self.n_history_bytes, n_bytes);
            }
            _ => {
                self.n_largest_bytes = self.n_largest_bytes.max(n_bytes);
                add(&mut self.n_version_bytes, n_bytes);
            }
        }
    }
}

impl<'a> Census<'a> {
    async fn new(layer: &'a FileLayer, repos: &[RepoUsage]) -> Result<Self> {
        let peer = &layer.peer;
        let names = layer.names.directory.list().await?;
        let current = names.into_iter().filter_map(|name| name.current);
        let tokens = peer.tokens.get().into_iter();
        let active = tokens.flat_map(|tokens| tokens.active_guests());

        Ok(Self {
            peer,
            n_peers: repos.len() as u64,
            current: current.map(|version| version.cid).collect(),
            n_file_bytes: 0,
            n_version_bytes: 0,
            removed_folders: BTreeMap::new(),
            n_guest_bytes: 0,
            guests: active
                .map(|name| (Party::token(&name), GuestUsage::default()))
                .collect(),
        })
    }

    fn add(&mut self, mut pin: Pin) -> Result<()> {
        // Parts count with their root.
        if matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) {
            return Ok(());
        }

        self.peer.writer.mark_guests(&mut pin);
        let mut claims = pin.claims();
        claims.retain(|claim| !claim.is_given_up());
        let is_current = self.current.contains(&pin.cid);
        let is_file = is_current || claims.iter().any(keeps_file);

        let mut n_guest_bytes = None;
        for claim in claims.iter().filter(|claim| claim.is_guest) {
            let n_bytes = self.peer.quotas.n_bytes_of(&pin.cid, claim);
            let n_stored_bytes = n_bytes.saturating_mul(self.n_replicas(&pin));
            let guest = self.guests.entry(claim.party.clone()).or_default();
            add(&mut guest.used_bytes, n_bytes);
            if !is_file {
                add(guest.stored_bytes.get_or_insert(0), n_stored_bytes);
                n_guest_bytes = n_guest_bytes.max(Some(n_stored_bytes));
            }
        }

        if let Some(n_bytes) = n_guest_bytes {
            add(&mut self.n_guest_bytes, n_bytes);
            return Ok(());
        }

        let n_bytes = self.n_stated_bytes(&pin)?;
        if is_file {
            add(&mut self.n_file_bytes, n_bytes);
        } else if let Some((party, stamp)) = removed_folder_of(&claims) {
            let folder = self.removed_folders.entry(stamp).or_default();
            folder.add(&party, n_bytes);
        } else {
            add(&mut self.n_version_bytes, n_bytes);
        }
        Ok(())
    }

    /// Returns the number of a pin's replicas on the peers that have reported their sizes.
    fn n_replicas(&self, pin: &Pin) -> u64 {
        let n_wanted = match pin.allocations.as_deref() {
            None | Some([]) => u64::try_from(pin.options.replication_factor_max).ok(),
            Some(peers) => Some(peers.len() as u64),
        };
        n_wanted.map_or(self.n_peers, |n| n.min(self.n_peers))
    }

    fn n_stated_bytes(&self, pin: &Pin) -> Result<u64> {
        if pin.pin_type == PinType::Data && pin.max_depth == 0 {
            return Ok(0);
        }

        let stated = self.peer.consensus.pinset().stated_size(&pin.cid);
        let n_bytes = stated.map_err(Error::internal)?.unwrap_or(0);
        Ok(n_bytes.saturating_mul(self.n_replicas(pin)))
    }

    /// Adds up the removals whose content is still there, for a daemon that does not measure them.
    async fn estimate_trash(&self, undo: &Arc<Undo>) -> Result<u64> {
        let mut n_bytes = 0;
        for log in undo.logs().await? {
            let mut records = undo.list(log, None);
            while let Some(record) = records.try_next().await? {
                if self.peer.reader.get_local(&record.pin.cid)?.is_some() {
                    continue;
                }

                // Such a daemon collects everything at once, so the older removals are gone too.
                let content = undo.look_for_root(&record.pin).await;
                if content != ContentState::Present && self.n_stated_bytes(&record.pin)? > 0 {
                    break;
                }
                add(&mut n_bytes, self.n_stated_bytes(&record.pin)?);
            }
        }
        Ok(n_bytes)
    }

    fn divide(&self, repos: &[RepoUsage], n_trash_bytes: u64) -> ClusterUsage {
        let n_used_bytes = sum(repos.iter().map(|repo| repo.stat.repo_size));
        let n_limit_bytes = sum(repos.iter().map(|repo| repo.stat.storage_max));
        let n_measured_bytes = sum(repos.iter().map(|repo| repo.trash_bytes));

        let mut n_left_bytes = n_used_bytes;
        let mut take = |n_wanted_bytes: u64| {
            let n_bytes = n_wanted_bytes.min(n_left_bytes);
            n_left_bytes -= n_bytes;
            n_bytes
        };

        // The more exact figures come first.
        let mut usage = ClusterUsage::default();
        usage.trash_bytes = take(n_measured_bytes);
        take(self.n_guest_bytes);
        usage.files_bytes = take(self.n_file_bytes);
        usage.trash_bytes += take(n_trash_bytes.saturating_sub(n_measured_bytes));
        for folder in self.removed_folders.values() {
            usage.trash_bytes += take(folder.n_largest_bytes);
            usage.trash_bytes += take(folder.n_history_bytes);
        }
        usage.versions_bytes = take(self.n_version_bytes);
        for folder in self.removed_folders.values() {
            usage.trash_bytes += take(folder.n_version_bytes - folder.n_largest_bytes);
        }
        usage.other_bytes = take(u64::MAX);
        usage.free_bytes = n_limit_bytes.saturating_sub(n_used_bytes);
        usage
    }
}

/// Returns whether a claim is for content that somebody other than a guest uses now.
fn keeps_file(claim: &Claim) -> bool {
    let is_history = matches!(claim.party.kind(), PartyKind::Name | PartyKind::Successor);
    !claim.is_guest && !is_history
}

/// Returns a former party and the stamp of the removal, if only removed folders keep a pin.
fn removed_folder_of(claims: &[Claim]) -> Option<(Party, u64)> {
    let mut removed = None;
    for claim in claims {
        removed = Some(claim.party.as_removed_folder()?);
    }
    removed
}

fn add(total: &mut u64, n_bytes: u64) {
    *total = total.saturating_add(n_bytes);
}

fn sum(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add)
}
