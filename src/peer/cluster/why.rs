//! Everything the members know about one CID, and this peer in a few figures.

use std::sync::atomic::{AtomicI64, Ordering};

use cluster_compat::api::Result;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Fetching, PeerId, Pin, PinType, Summary, TrackerStatus, Why, WhyPeer};
use futures::{StreamExt as _, stream};
use net::rpc;
use net::rpc::Call;
use wire::msgpack::Writer;
use wire::why::Known;

use super::allocate::PING;
use super::members::{ANSWER_LIMIT, MAX_ASKED};
use super::{Cluster, failed};

/// When something is due: Unix nanoseconds, 0 is not known.
#[derive(Default)]
pub(super) struct Due(AtomicI64);

impl Due {
    pub(super) fn set(&self, at: Time) {
        self.0.store(at.unix_nanos(), Ordering::Relaxed);
    }

    fn get(&self) -> Option<Time> {
        Some(self.0.load(Ordering::Relaxed)).filter(|at| *at != 0).map(Time::from_unix_nanos)
    }
}

impl Cluster {
    /// What this peer alone knows of a CID.
    pub(super) async fn known_here(&self, cid: &Cid) -> Known {
        let row = self.inner.tracker.status(cid).await;
        let status = row.short.status;
        let held = match status {
            TrackerStatus::PINNED => Some(true),
            TrackerStatus::UNEXPECTEDLY_UNPINNED => Some(false),
            // a copy beyond the allocations is worth showing
            TrackerStatus::REMOTE | TrackerStatus::UNPINNED => {
                let held = self.inner.ipfs.pin_ls_cid(cid, -1).await;
                held.ok().map(|held| held.to_tracker_status() == TrackerStatus::PINNED)
            }
            _ => None,
        };
        let next_try = match status {
            TrackerStatus::UNEXPECTEDLY_UNPINNED => self.inner.recover_at.get(),
            TrackerStatus::PIN_ERROR | TrackerStatus::UNPIN_ERROR => {
                self.inner.tracker.failure_of(cid).and_then(|failure| failure.next_at)
            }
            _ => None,
        };
        let blocks = self.inner.tracker.n_blocks(cid);
        Known { row, next_try, held, blocks, choice: self.inner.choices.of(cid, self.inner.peer) }
    }

    /// What a member knows; of original peers the status alone.
    async fn known_there(&self, peer: PeerId, cid: &Cid) -> Result<Known, String> {
        let argument = Writer::one(|out| out.cid(cid));
        match self.ask(peer, Call::Why, &argument, Some(ANSWER_LIMIT)).await {
            Ok(reply) => wire::why::decode(&reply, peer).map_err(|cause| cause.to_string()),
            Err(rpc::Error::Server(_)) => {
                let reply = self.ask(peer, Call::Status, &argument, Some(ANSWER_LIMIT)).await;
                let row = wire::status::decode(&reply.map_err(|cause| cause.to_string())?, peer);
                let row = row.map_err(|cause| cause.to_string())?;
                let held = (row.short.status == TrackerStatus::PINNED).then_some(true);
                Ok(Known { row, next_try: None, held, blocks: None, choice: None })
            }
            Err(cause) => Err(cause.to_string()),
        }
    }

    /// What each of the peers knows.
    async fn known_by(&self, peers: Vec<PeerId>, cid: &Cid) -> Vec<(PeerId, Result<Known, String>)> {
        let answers = stream::iter(peers).map(|peer| async move {
            let known = match peer == self.inner.peer {
                true => Ok(self.known_here(cid).await),
                false => self.known_there(peer, cid).await,
            };
            (peer, known)
        });
        answers.buffered(MAX_ASKED).collect().await
    }

    /// How far the members are that fetch a CID; one that cannot be queried is left out.
    pub(super) async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        let answers = self.known_by(self.shown_members().await?, &cid).await;
        let fetching = |(peer, known): (PeerId, Result<Known, String>)| {
            Some(Fetching { peer, blocks: known.ok()?.blocks? })
        };
        Ok(answers.into_iter().filter_map(fetching).collect())
    }

    /// Asks every member, and every other peer the pin is for.
    pub(super) async fn why(&self, cid: Cid) -> Result<Why> {
        let pin = self.stored(&cid)?;
        let members = self.shown_members().await?;
        let mut queried = members.clone();
        let allocated = pin.iter().filter_map(|pin| pin.allocations.as_ref()).flatten();
        queried.extend(allocated.copied().filter(|peer| !members.contains(peer)));
        let mut answers = self.known_by(queried, &cid).await;
        let choices = answers.iter_mut().filter_map(|(_, known)| known.as_mut().ok()?.choice.take());
        let choice = choices.max_by_key(|choice| choice.at.unix_nanos());
        let peers = answers
            .into_iter()
            .map(|(peer, known)| self.line(peer, known, pin.as_ref(), members.contains(&peer)));
        let peers = peers.collect();
        let metrics = self.inner.allocate_by.iter().flat_map(|name| self.inner.monitor.latest_valid(name));
        Ok(Why { cid, pin, peers, choice, metrics: metrics.collect() })
    }

    fn line(&self, peer: PeerId, known: Result<Known, String>, pin: Option<&Pin>, member: bool) -> WhyPeer {
        let (short, held, next_try) = match known {
            Ok(known) => (known.row.short, known.held, known.next_try),
            Err(cause) => (self.last_known(&peer, TrackerStatus::CLUSTER_ERROR, cause), None, None),
        };
        let last_seen = self.inner.monitor.latest_of(PING, &peer).map(|ping| ping.received_at);
        WhyPeer {
            peer,
            peername: short.peername,
            allocated: pin.is_some_and(|pin| pin.pin_type != PinType::Meta && !pin.is_remote(&peer)),
            member,
            status: short.status,
            timestamp: short.timestamp,
            error: short.error,
            attempt_count: short.attempt_count,
            held,
            next_try,
            retained: short.retained,
            last_seen: last_seen.filter(|at| *at > 0).map(Time::from_unix_nanos),
        }
    }

    /// This peer and its cluster in a few figures.
    pub(super) async fn summary(&self) -> Result<Summary> {
        let counts = self.inner.tracker.counts();
        Ok(Summary {
            consensus: self.inner.consensus.kind().to_owned(),
            members: self.shown_members().await?.len() as u64,
            pins: self.inner.consensus.pinset().len().map_err(failed)?,
            queued: counts.queued,
            pinning: counts.pinning,
            errors: counts.errors,
            next_recover: self.inner.recover_at.get(),
        })
    }
}
