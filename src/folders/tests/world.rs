//! The sides of a cluster. Each has its own pinset and disk, which are combined when a split heals.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::api::{Error, Result};
use cluster_types::{
    Block, Claim, FolderHold, LINEAGE_KEY, Lineage, MAX_KEEP, Party, PeerId, Pin, PinOptions,
    PublishedName, VersionClaim, VersionState,
};
use ipld::read::{self, BlockSource};
use parking_lot::Mutex;

use super::*;
use crate::folder::{options_of, time_of};
use crate::journal::DAY;
use crate::{
    Applied, Cache, Contact, Folder, Host, Job, Need, Placement, Progress, Request, Step, Target,
};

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
    cache: Cache,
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
            cache: Cache::default(),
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
        Job::new(self, NAME, self.cache.clone())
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
            changes: changes.into_iter().map(Step::Change).collect(),
            upload: None,
            expect: None,
            keep: None,
            placement: Placement {
                factors: (-1, -1),
                peers: Vec::new(),
            },
            is_moved: false,
            name: None,
            author: String::new(),
        }
    }

    pub(super) async fn step(&self, step: Step) -> crate::Result<Applied> {
        let mut request = self.request(Vec::new());
        request.changes.push(step);
        self.job().apply(&[request]).await.remove(0)
    }

    /// Deletes something for good.
    pub(super) async fn purge(&self, target: Target, takes_removed: bool) -> crate::Result<()> {
        let plan = self.job().plan(vec![target], takes_removed).await?;
        for _ in 0..10 {
            if self.job().purge(&plan).await? == Progress::Done {
                return Ok(());
            }
        }
        panic!("the deletion does not end");
    }

    /// Returns the files that any pin keeps.
    pub(super) fn kept_files(&self) -> HashSet<Cid> {
        let mut kept = self.reached();
        kept.retain(|cid| ipld::inline_block(cid).is_some());
        kept
    }

    /// Returns to a version, which need not be pinned.
    pub(super) async fn roll_back(&self, number: u64) {
        let rebuilt = self.job().rebuild(number).await.unwrap();
        self.put_blocks(rebuilt.blocks);

        let folder = self.folder();
        let mut claim = VersionClaim::default();
        claim.name = NAME.to_owned();
        claim.number = number;
        claim.id = rebuilt.stamp;
        claim.stamp = self.stamp_after(folder.last_stamp());
        claim.keep = MAX_KEEP;
        claim.is_active = true;

        let mut lineage = folder.replacement(claim.stamp, None);
        lineage.number = number;
        let hold = FolderHold::Version(claim.stamp).party(NAME);
        for party in [claim.party(&rebuilt.cid), hold] {
            self.add(rebuilt.cid, Claim::new(party, options_of(NAME, &lineage)));
        }
    }

    /// Does what release 0.4.0 has done to thin a version. `dropped` is what the next one lacks.
    pub(super) async fn pack(&self, number: u64, dropped: &Files) {
        let folder = self.folder();
        let at = folder.versions.iter().position(|it| it.number == number);
        let (version, next) = (
            &folder.versions[at.unwrap()],
            &folder.versions[at.unwrap() + 1],
        );

        let editor = self.editor();
        let name = format!("{number}_{}_{}", version.stamp, next.stamp);
        let part = Entries::from([(name.into(), tree_of(&editor, dropped).await)]);
        let pack = editor.directory(part, None).unwrap().cid;
        self.put_blocks(editor.new_blocks([pack]));

        let party = FolderHold::History(next.stamp / DAY).party(NAME);
        self.add(pack, Claim::new(party, PinOptions::default()));
        self.job().release(version).await.unwrap();
    }

    /// Makes changes while the claims on a CID are missing, as after a concurrent write of its pin.
    pub(super) async fn change_without(&self, cid: Cid, changes: Vec<FolderChange>) {
        let is_hidden = |key: &(Cid, Party), _: &mut _| key.0 == cid;
        let hidden: Claims = self.claims.lock().extract_if(.., is_hidden).collect();
        self.change(changes).await.unwrap();
        self.claims.lock().extend(hidden);
    }

    /// Leaves only the records that release 0.4.0 writes.
    pub(super) fn forget_journal(&self) {
        let mut claims = self.claims.lock();
        claims.retain(|(_, party), _| {
            !matches!(FolderHold::of(party), Some((_, FolderHold::Journal(_))))
        });
        for claim in claims.values_mut().flatten() {
            let mut lineage = Lineage::of(claim).unwrap();
            lineage.parents.clear();
            lineage.born = None;
            lineage.has_events = false;
            claim.options = options_of(NAME, &lineage);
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

        let reached = self.reached();
        self.disk.0.lock().retain(|cid, _| reached.contains(cid));
    }

    fn reached(&self) -> HashSet<Cid> {
        let mut pending: Vec<Cid> = self.all_pins().iter().map(|pin| pin.cid).collect();
        let disk = self.disk.0.lock();
        let mut reached = HashSet::new();
        while let Some(cid) = pending.pop() {
            if reached.insert(cid) && cid.codec() != ipld::RAW {
                let links = ipld::pb::Node::decode(&disk[&cid]).unwrap().links;
                pending.extend(links.iter().map(|link| link.cid));
            }
        }
        reached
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

    fn awaits_earlier_release(&self) -> bool {
        false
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
