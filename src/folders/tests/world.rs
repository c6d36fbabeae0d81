//! The sides of a cluster. Each has its own pinset and disk, which are combined when a split heals.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::api::{Error, Result};
use cluster_types::{
    Block, Claim, FolderHold, LINEAGE_KEY, MAX_KEEP, Party, PeerId, Pin, PinOptions, PublishedName,
    VersionClaim, VersionState,
};
use ipld::edit::SizeCache;
use ipld::read::{self, BlockSource};
use parking_lot::Mutex;

use super::*;
use crate::folder::time_of;
use crate::{Applied, Contact, Folder, Host, Job, Need, Placement, Progress, Request};

const PEERS: [&str; 4] = ["a", "b", "c", "d"];
pub(super) const NAME: &str = "papers";
pub(super) const MINUTE: u64 = 60_000_000;

#[derive(Default)]
pub(super) struct Disk(Mutex<HashMap<Cid, Bytes>>);

#[async_trait]
impl BlockSource for Disk {
    async fn block(&self, cid: Cid) -> Result<Bytes, read::Error> {
        self.0
            .lock()
            .get(&cid)
            .cloned()
            .ok_or(read::Error::NotFound(cid))
    }
}

/// The claims of a pinset. A released one leaves `None`, which wins when a split heals.
type Claims = BTreeMap<(Cid, Party), Option<Claim>>;

/// Peers that can reach each other.
pub(super) struct Side {
    /// The names of the peers. The first one writes.
    pub(super) peers: Mutex<Vec<&'static str>>,
    claims: Mutex<Claims>,
    disk: Arc<Disk>,
    time: Arc<AtomicU64>,
    pub(super) has_majority: AtomicBool,
    /// When some peers were last cut off from this side.
    parted_at: AtomicU64,
    /// The number of writes after which the peer crashes.
    pub(super) n_writes_left: AtomicU64,
}

impl Side {
    pub(super) fn new() -> Self {
        Self {
            peers: Mutex::new(PEERS.to_vec()),
            claims: Mutex::default(),
            disk: Arc::default(),
            time: Arc::new(AtomicU64::new(1_800_000_000_000_000)),
            has_majority: AtomicBool::new(true),
            parted_at: AtomicU64::new(0),
            n_writes_left: AtomicU64::new(u64::MAX),
        }
    }

    /// Cuts off the last `n_peers` peers.
    pub(super) fn split(&self, n_peers: usize) -> Self {
        let mut peers = self.peers.lock();
        self.parted_at.store(self.now(), Ordering::Relaxed);
        let n_staying = peers.len() - n_peers;
        Self {
            peers: Mutex::new(peers.split_off(n_staying)),
            claims: Mutex::new(self.claims.lock().clone()),
            disk: Arc::new(Disk(Mutex::new(self.disk.0.lock().clone()))),
            time: Arc::clone(&self.time),
            parted_at: AtomicU64::new(self.now()),
            ..Self::new()
        }
    }

    /// Takes the writes and the blocks of another side.
    pub(super) fn learn_from(&self, other: &Self) {
        let mut claims = self.claims.lock();
        for (key, claim) in other.claims.lock().clone() {
            let is_released = claim.is_none();
            let own = claims.entry(key).or_insert(claim);
            own.take_if(|_| is_released);
        }
        self.disk.0.lock().extend(other.disk.0.lock().clone());

        let parted_at = other.parted_at.load(Ordering::Relaxed);
        self.parted_at.fetch_max(parted_at, Ordering::Relaxed);
    }

    pub(super) fn wait(&self, micros: u64) {
        self.time.fetch_add(micros, Ordering::Relaxed);
    }

    pub(super) fn job(&self) -> Job<'_> {
        Job::new(self, NAME, SizeCache::default())
    }

    pub(super) fn editor(&self) -> Editor {
        self.job().editor
    }

    pub(super) fn all_pins(&self) -> Vec<Pin> {
        let mut by_cid: BTreeMap<Cid, Vec<Claim>> = BTreeMap::new();
        for ((cid, _), claim) in self.claims.lock().iter() {
            if let Some(claim) = claim {
                by_cid.entry(*cid).or_default().push(claim.clone());
            }
        }

        let pin_of = |(cid, claims)| {
            let mut pin = Pin::new(cid);
            pin.set_claims(claims);
            pin
        };
        by_cid.into_iter().map(pin_of).collect()
    }

    pub(super) fn folder(&self) -> Folder {
        Folder::of(NAME, &self.all_pins())
    }

    pub(super) fn name(&self) -> Option<PublishedName> {
        PublishedName::from_pins(&self.all_pins()).pop()
    }

    pub(super) async fn change(&self, changes: Vec<FolderChange>) -> crate::Result<Applied> {
        let request = self.request(changes);
        self.job().apply(&[request]).await.remove(0)
    }

    pub(super) fn request(&self, changes: Vec<FolderChange>) -> Request {
        Request {
            id: self.stamp_after(0),
            changes,
            upload: None,
            expect: None,
            keep: None,
            placement: Placement {
                factors: (-1, -1),
                peers: Vec::new(),
            },
            is_moved: false,
        }
    }

    /// Returns the files of the version that readers see.
    pub(super) async fn files(&self) -> Files {
        let name = self.name().unwrap();
        files_of(&self.editor(), name.latest.or(name.current).unwrap().cid).await
    }

    /// Publishes a whole tree. A peer of release 0.3.0 says how many versions it keeps, and writes
    /// neither a record nor a hold.
    pub(super) async fn publish(&self, files: &Files, keep_of_old_peer: Option<u32>) {
        let editor = self.editor();
        let cid = tree_of(&editor, files).await.cid;
        self.put_blocks(editor.new_blocks([cid]));

        let folder = self.folder();
        let numbers = folder.versions.iter().filter_map(|it| it.claim.as_ref());
        let mut claim = VersionClaim::default();
        claim.name = NAME.to_owned();
        claim.number = numbers.map(|it| it.number).max().unwrap_or(0) + 1;
        claim.stamp = self.stamp_after(folder.last_stamp());
        claim.id = claim.stamp;
        claim.keep = keep_of_old_peer.unwrap_or(MAX_KEEP);

        let mut options = PinOptions::default();
        let mut parties = vec![claim.party(&cid)];
        if keep_of_old_peer.is_none() {
            let lineage = folder.replacement(claim.stamp, None).to_text();
            options.metadata = Some([(LINEAGE_KEY.to_owned(), lineage)].into());
            parties.push(FolderHold::Version(claim.stamp).party(NAME));
        }
        for party in parties {
            self.add(cid, Claim::new(party, options.clone()));
        }
        self.activate();
    }

    /// Activates the latest version, as every release does.
    pub(super) fn activate(&self) {
        let versions = self.name().map(|name| name.versions).unwrap_or_default();
        let Some(version) = versions.iter().max_by_key(|it| it.stamp) else {
            return;
        };
        let Some(mut claim) = version.awaited().cloned() else {
            return;
        };

        let key = (version.cid, claim.party(&version.cid));
        let mut stored = self.claims.lock().insert(key, None).flatten().unwrap();
        claim.is_active = true;
        stored.party = claim.party(&version.cid);
        self.add(version.cid, stored);
    }

    /// Releases the versions beyond `KEEP`, as release 0.3.0 does.
    pub(super) fn release_as_old_peer(&self) {
        let versions = self.name().map(|name| name.versions).unwrap_or_default();
        for version in versions
            .iter()
            .filter(|it| it.state == VersionState::Releasing)
        {
            for claim in &version.claims {
                let key = (version.cid, claim.party(&version.cid));
                self.claims.lock().insert(key, None);
            }
        }
    }

    /// Merges and thins until nothing is left to do.
    pub(super) async fn settle(&self) {
        assert_eq!(self.job().converge().await.unwrap(), Progress::Done);
        self.activate();
        for _ in 0..10 {
            self.wait(MINUTE / 4);
            if self.job().thin().await.unwrap() == Progress::Done {
                return;
            }
        }
        panic!("thinning does not end");
    }

    /// Ends the expired claims, and deletes the blocks that no pin has.
    pub(super) fn collect(&self) {
        let now = time_of(self.now());
        for claim in self.claims.lock().values_mut() {
            claim.take_if(|claim| claim.is_expired_at(now));
        }

        let mut disk = self.disk.0.lock();
        let mut pending: Vec<Cid> = self.all_pins().iter().map(|pin| pin.cid).collect();
        let mut reached = HashSet::new();
        while let Some(cid) = pending.pop() {
            if cid.codec() != ipld::RAW && reached.insert(cid) {
                let links = ipld::pb::Node::decode(&disk[&cid]).unwrap().links;
                pending.extend(links.iter().map(|link| link.cid));
            }
        }
        disk.retain(|cid, _| reached.contains(cid));
    }

    pub(super) fn lose_block(&self, cid: Cid) -> Block {
        Block {
            cid,
            data: self.disk.0.lock().remove(&cid).unwrap(),
            is_spare: false,
        }
    }

    pub(super) fn put_blocks(&self, blocks: Vec<Block>) {
        let blocks = blocks.into_iter().map(|block| (block.cid, block.data));
        self.disk.0.lock().extend(blocks);
    }

    fn add(&self, cid: Cid, claim: Claim) {
        self.claims
            .lock()
            .insert((cid, claim.party.clone()), Some(claim));
    }

    fn survive_write(&self) -> Result<()> {
        let left = &self.n_writes_left;
        let counted = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
        counted.map(drop).map_err(|_| Error::internal("crashed"))
    }
}

#[async_trait]
impl Host for Side {
    fn writer(&self) -> String {
        self.peers.lock()[0].to_owned()
    }

    fn blocks(&self) -> Arc<dyn BlockSource> {
        Arc::clone(&self.disk) as Arc<dyn BlockSource>
    }

    fn now(&self) -> u64 {
        self.time.load(Ordering::Relaxed)
    }

    fn stamp_after(&self, floor: u64) -> u64 {
        self.wait(1);
        self.now().max(floor + 1)
    }

    async fn agreed_time(&self) -> Option<u64> {
        self.has_majority
            .load(Ordering::Relaxed)
            .then(|| self.now())
    }

    async fn contact(&self) -> Contact {
        if self.peers.lock().len() == PEERS.len() {
            Contact::Complete
        } else {
            Contact::LostAt(self.parted_at.load(Ordering::Relaxed))
        }
    }

    async fn pins(&self, _: &str) -> Result<Vec<Pin>> {
        Ok(self.all_pins())
    }

    async fn has_replicas(&self, cid: Cid, _: Need) -> bool {
        self.disk.0.lock().contains_key(&cid)
    }

    fn may_return(&self, _: Cid) -> bool {
        false
    }

    async fn store(&self, pin: Pin, blocks: Vec<Block>) -> Result<Vec<PeerId>> {
        self.put_blocks(blocks);
        self.survive_write()?;
        for claim in pin.claims() {
            self.add(pin.cid, claim);
        }
        Ok(Vec::new())
    }

    async fn cache(&self, _: Cid, blocks: Vec<Block>) -> Result<()> {
        self.put_blocks(blocks);
        Ok(())
    }

    async fn release(&self, cid: Cid, parties: Vec<Party>) -> Result<()> {
        self.survive_write()?;
        for party in parties {
            self.claims.lock().insert((cid, party), None);
        }
        Ok(())
    }
}
