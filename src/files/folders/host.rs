//! Gives folders the pinset, the daemons and the members of the cluster.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use cluster_api::{Error, Result};
use cluster_types::{Block, Cid, Party, PeerId, Pin, PinOptions};
use custody::Intent;
use folders::{Cache, Contact, Host, Job, Need};
use ipld::edit::{Editor, SizeCache};
use ipld::read::BlockSource;
use macros::outline_futures;
use members::{PinsetSync, PinsetUse};
use peer::Peer;
use peer::ipfs::daemons::Daemons;
use peer::ipfs::holders::{Fetchable, Holders};
use peer::membership::members::MemberClient;
use peer::pins::allocate::PinAllocator;
use peer::uploads::add::Uploads;
use peer::writes::{Change, PinWriter, Request, Source};
use placement::Placement;
use state::consensus::operation;

use crate::names::publisher::Publisher;

/// Number of bytes of its ID by which a peer is known in version vectors.
const WRITER_BYTES: usize = 4;

/// How long a member may still have received changes after its last ping, allowing for clocks.
const SILENCE_MARGIN: Duration = Duration::from_secs(60);

pub(crate) struct ClusterHost {
    pub(super) peer: PeerId,
    is_raft: bool,
    pub(super) placement: Placement,
    pub(super) sync: Arc<PinsetSync>,
    pub(super) tasks: Tasks,
    pub(super) members: Arc<MemberClient>,
    daemons: Arc<Daemons>,
    pub(super) allocator: Arc<PinAllocator>,
    pub(super) writer: Arc<PinWriter>,
    pub(super) publisher: Arc<Publisher>,
    uploads: Arc<Uploads>,
    cache: Cache,
}

impl ClusterHost {
    pub(crate) fn new(peer: &Peer, publisher: &Arc<Publisher>) -> Self {
        Self {
            peer: peer.id,
            is_raft: peer.consensus.kind() == "raft",
            placement: peer.placement.clone(),
            sync: Arc::clone(&peer.sync),
            tasks: peer.tasks.clone(),
            members: Arc::clone(&peer.members),
            daemons: Arc::clone(&peer.daemons),
            allocator: Arc::clone(&peer.allocator),
            writer: Arc::clone(&peer.writer),
            publisher: Arc::clone(publisher),
            uploads: Arc::clone(&peer.uploads),
            cache: Cache::default(),
        }
    }

    /// Begins work on the folder with an ID.
    pub(crate) fn job<'a>(&'a self, id: &'a str) -> Job<'a> {
        Job::new(self, id, self.cache.clone())
    }

    /// Returns an editor of the blocks of all reachable daemons.
    pub(crate) fn editor(&self) -> Editor {
        Editor::new(self.blocks(), SizeCache::default())
    }

    pub(crate) async fn is_directory(&self, cid: Cid) -> folders::Result<bool> {
        Ok(self.editor().is_directory(cid).await?)
    }

    /// Returns those peers of a folder that get its new blocks now. The others fetch them later, so
    /// that a reboot does not move a whole folder.
    pub(super) async fn destinations(
        &self,
        factors: (i64, i64),
        peers: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        if factors.0 < 0 {
            let mut options = PinOptions::default();
            options.set_factors(factors);
            return self.allocator.allocate_blocks(&options, &[]).await;
        }

        let membership = self.placement.membership();
        let mut online = peers.to_vec();
        online.retain(|peer| *peer == self.peer || membership.is_online(peer));
        if online.is_empty() {
            let names: Vec<String> = peers.iter().map(|it| membership.label_of(it)).collect();
            return Err(Error::internal(format!(
                "the peers that store the folder are offline: {}",
                names.join(", ")
            )));
        }
        Ok(online)
    }

    /// Returns the number of replicas that an acknowledged write of a pin has.
    fn n_acknowledged(&self, pin: &Pin) -> usize {
        let membership = self.placement.membership();
        let mut peers = self.allocator.possible_holders(pin);
        peers.retain(|peer| !membership.is_missing(peer));
        peers.len().clamp(1, 2)
    }
}

#[async_trait]
#[outline_futures]
impl Host for ClusterHost {
    fn writer(&self) -> String {
        let id = self.peer.to_bytes();
        hex::encode(&id[id.len().saturating_sub(WRITER_BYTES)..])
    }

    fn blocks(&self) -> Arc<dyn BlockSource> {
        let peers = self.daemons.peers();
        // The daemon of a Go peer cannot be asked, so the local one must fetch its blocks.
        let fetchable = if peers.iter().any(|peer| self.members.is_go_peer(peer)) {
            Fetchable::Any
        } else {
            Fetchable::Nothing
        };

        let daemons = Arc::new(Arc::clone(&self.daemons));
        Arc::new(Holders::new(daemons, peers, fetchable, self.tasks.clone()))
    }

    fn now(&self) -> u64 {
        self.publisher.majority_micros()
    }

    fn stamp_after(&self, floor: u64) -> u64 {
        self.publisher.stamp_above(floor)
    }

    async fn agreed_time(&self) -> Option<u64> {
        let agreed = self.sync.require(PinsetUse::Expire).await;
        agreed.ok().map(|()| self.now())
    }

    async fn contact(&self) -> Contact {
        // One log has no concurrent versions.
        if self.is_raft {
            return Contact::Complete;
        }

        let membership = self.placement.membership();
        let mut others = membership.possible_writers();
        others.retain(|peer| *peer != self.peer);
        let offline = others.extract_if(.., |peer| membership.is_missing(peer));
        let silence = offline
            .map(|peer| membership.offline_for(&peer).unwrap_or_default())
            .min();

        if self.sync.require_changes_of(&others).await.is_err() {
            return Contact::LostAt(u64::MAX);
        }
        match silence {
            Some(silence) => {
                let micros = silence.saturating_sub(SILENCE_MARGIN).as_micros();
                Contact::LostAt(
                    self.now()
                        .saturating_sub(micros.try_into().unwrap_or(u64::MAX)),
                )
            }
            None => Contact::Complete,
        }
    }

    fn awaits_earlier_release(&self) -> bool {
        let membership = self.placement.membership();
        let is_out_of_reach =
            |peer: &PeerId| membership.is_missing(peer) || !self.members.is_connected(peer);
        let may_lack_journals = |peer: &PeerId| match membership.last_ping(peer) {
            Some(ping) => ping.has_folders() && !ping.has_journals(),
            None => !self.members.is_go_peer(peer),
        };

        let writers = membership.possible_writers();
        let mut others = writers.iter().filter(|peer| **peer != self.peer);
        others.any(|peer| is_out_of_reach(peer) && may_lack_journals(peer))
    }

    async fn pins(&self, id: &str) -> Result<Vec<Pin>> {
        operation(self.publisher.catch_up_for(id)).await?;
        self.publisher.directory.folder_pins(id).await
    }

    async fn has_replicas(&self, cid: Cid, need: Need) -> bool {
        let Ok(Some(pin)) = self.writer.reader.get_local(&cid) else {
            return false;
        };

        let n_replicas = (need == Need::Acknowledged).then(|| self.n_acknowledged(&pin));
        self.writer
            .replicas
            .suffice(&pin, Intent::Advance, n_replicas)
            .await
    }

    fn may_return(&self, cid: Cid) -> bool {
        let membership = self.placement.membership();
        let peers = match self.writer.reader.get_local(&cid) {
            Ok(Some(pin)) if !pin.is_pin_everywhere() => pin.allocations.unwrap_or_default(),
            _ => membership.listed(),
        };

        let is_at_hand = |peer: &PeerId| *peer == self.peer || self.members.is_connected(peer);
        peers
            .iter()
            .any(|peer| !is_at_hand(peer) || !membership.can_work(peer))
    }

    async fn store(&self, mut pin: Pin, blocks: Vec<Block>) -> Result<Vec<PeerId>> {
        let cid = pin.cid;
        let peers = pin.allocations.as_deref().unwrap_or_default();
        let destinations = self.destinations(pin.options.factors(), peers).await?;
        let mut staged = self
            .uploads
            .stage_blocks(cid, blocks, &destinations)
            .await?;

        // A Go peer that lags would wait without a timeout for an update of a version that is gone.
        if self.placement.may_be_on_go_peer(&pin) {
            pin.options.pin_update = None;
        }

        let claim = pin.version_claims().next();
        let request = Request {
            source: Source::Upload,
            ..Request::new(cid, Party::users(), Change::Restore(Box::new(pin)))
        };
        let written = match claim {
            Some(claim) => operation(self.publisher.write(claim, request))
                .await
                .map(drop),
            None => operation(self.publisher.change(request)).await,
        };

        // A write that has failed may still take effect, so its blocks stay protected either way.
        staged.submitted();
        written.map(|()| staged.holders)
    }

    async fn cache(&self, root: Cid, blocks: Vec<Block>) -> Result<()> {
        let here = [self.peer];
        let staged = self.uploads.stage_blocks(root, blocks, &here).await;
        staged.map(drop)
    }

    async fn release(&self, cid: Cid, parties: Vec<Party>) -> Result<()> {
        // Claims that are given up first do not land in the trash.
        for change in [Change::GiveUp(parties.clone()), Change::EndClaims(parties)] {
            let request = Request::new(cid, Party::users(), change);
            operation(self.publisher.change(request)).await?;
        }
        Ok(())
    }
}
