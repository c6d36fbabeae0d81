//! Remembers the replicas of other peers in which a read has found a fault.
//!
//! Their peers keep reporting them as pinned. So a finding outlasts restarts, and ends only when
//! the replica is verified, or when its pin or its peer is gone.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use cluster_types::{Cid, PeerId};
use parking_lot::Mutex;
use store::meta::REMOTE_FAULT_PREFIX;
use store::{Kv, Table, kv};
use tokio::sync::Notify;
use tracing::error;

use super::Fault;

/// Maximum number of findings. At the limit, no peer's word is taken for a replica.
const MAX_FINDINGS: usize = 100_000;

/// The first byte of a stored finding.
const DAMAGED: u8 = 0;
const NOT_SERVED: u8 = 1;

type Faults = BTreeMap<(PeerId, Cid), Fault>;

/// The faults that this peer has found, by peer and pin.
pub(crate) struct Findings {
    db: Arc<dyn Kv>,
    /// The lock is never held across an await.
    faults: Mutex<Faults>,
    added: Notify,
}

impl Findings {
    /// Performs blocking I/O.
    pub(super) fn load(db: Arc<dyn Kv>) -> Self {
        let faults = read(&*db).unwrap_or_else(|cause| {
            error!(target: "cluster", "reading the faults of other peers' replicas: {cause}");
            Faults::new()
        });

        Self {
            db,
            faults: Mutex::new(faults),
            added: Notify::new(),
        }
    }

    /// Describes the damage of a replica, if it is known to be corrupt.
    pub(crate) fn damage_of(&self, peer: PeerId, cid: Cid) -> Option<String> {
        match self.faults.lock().get(&(peer, cid)) {
            Some(damage @ Fault::Damaged(_)) => Some(damage.to_string()),
            _ => None,
        }
    }

    /// Returns the pins whose replicas on a peer are known to be corrupt.
    pub(crate) fn damaged_on(&self, peer: PeerId) -> Vec<Cid> {
        self.faults
            .lock()
            .iter()
            .filter(|((holder, _), fault)| *holder == peer && matches!(fault, Fault::Damaged(_)))
            .map(|((_, cid), _)| *cid)
            .collect()
    }

    /// Returns whether the last read of a replica has missed a block.
    pub(crate) fn has_missed_block(&self, peer: PeerId, cid: Cid) -> bool {
        let faults = self.faults.lock();
        matches!(faults.get(&(peer, cid)), Some(Fault::NotServed(_)))
    }

    /// Waits until there are findings, and returns their replicas.
    pub(super) async fn wait_for_replicas(&self) -> Vec<(PeerId, Cid)> {
        loop {
            let replicas: Vec<_> = self.faults.lock().keys().copied().collect();
            if !replicas.is_empty() {
                return replicas;
            }
            self.added.notified().await;
        }
    }

    /// Records the result of a read, and returns it. A replica that could not be read keeps its
    /// earlier fault, which is returned instead.
    pub(super) async fn on_read(
        &self,
        peer: PeerId,
        cid: Cid,
        result: Result<(), Fault>,
    ) -> Result<(), Fault> {
        match &result {
            Ok(()) => self.forget(peer, cid).await,
            Err(Fault::Interrupted(_)) => {}
            Err(Fault::Unreadable(cause)) => self.require_no_fault(peer, cid, cause)?,
            Err(Fault::Damaged(text)) => self.add(peer, cid, DAMAGED, text).await,
            Err(Fault::NotServed(block)) => self.add(peer, cid, NOT_SERVED, block).await,
        }
        result
    }

    fn require_no_fault(&self, peer: PeerId, cid: Cid, cause: &str) -> Result<(), Fault> {
        let faults = self.faults.lock();
        match faults.get(&(peer, cid)) {
            Some(fault) => Err(fault.clone()),
            None if faults.len() >= MAX_FINDINGS => Err(Fault::interrupted(cause)),
            None => Ok(()),
        }
    }

    async fn add(&self, peer: PeerId, cid: Cid, kind: u8, text: &str) {
        {
            let mut faults = self.faults.lock();
            if faults.len() >= MAX_FINDINGS {
                return;
            }
            faults.insert((peer, cid), to_fault(kind, text.to_owned()));
        }
        self.added.notify_one();

        // After a failure, the next read of the replica repeats the write.
        let key = key_of(peer, cid);
        let value = [&[kind][..], text.as_bytes()].concat();
        let written = kv::write_async(&self.db, move |t| t.put(Table::Meta, &key, &value));
        if let Err(cause) = written.await {
            error!(target: "cluster", %cid, %peer, "storing the fault of a replica: {cause}");
        }
    }

    pub(super) async fn forget(&self, peer: PeerId, cid: Cid) {
        if self.faults.lock().remove(&(peer, cid)).is_none() {
            return;
        }

        let key = key_of(peer, cid);
        let deleted = kv::write_async(&self.db, move |t| t.delete(Table::Meta, &key));
        if let Err(cause) = deleted.await {
            error!(target: "cluster", %cid, %peer, "forgetting the fault of a replica: {cause}");
        }
    }
}

const fn to_fault(kind: u8, text: String) -> Fault {
    match kind {
        NOT_SERVED => Fault::NotServed(text),
        _ => Fault::Damaged(text),
    }
}

fn key_of(peer: PeerId, cid: Cid) -> Vec<u8> {
    [REMOTE_FAULT_PREFIX, &cid.to_bytes(), &peer.to_bytes()].concat()
}

fn read(db: &dyn Kv) -> Result<Faults, store::Error> {
    kv::read(db, |view| {
        let mut faults = Faults::new();
        view.scan(Table::Meta, REMOTE_FAULT_PREFIX, None, &mut |key, value| {
            faults.extend(decode(key, value));
            ControlFlow::Continue(())
        })?;
        Ok(faults)
    })
}

fn decode(key: &[u8], value: &[u8]) -> Option<((PeerId, Cid), Fault)> {
    let mut rest = key.strip_prefix(REMOTE_FAULT_PREFIX)?;
    let cid = Cid::read_bytes(&mut rest).ok()?;
    let peer = PeerId::from_bytes(rest).ok()?;

    let (kind, text) = value.split_first()?;
    let text = String::from_utf8_lossy(text).into_owned();
    Some(((peer, cid), to_fault(*kind, text)))
}

#[cfg(test)]
mod tests {
    use cluster_types::testing::chance::Chance;
    use store::Mem;
    use wire::crdt_pb::node_cid;

    use super::*;

    #[tokio::test]
    async fn word_is_taken_only_if_the_last_conclusive_read_has_found_no_fault() {
        let unreadable = Err(Fault::Unreadable("private".into()));
        let results = [
            (Ok(()), true),
            (Err(Fault::Damaged("wrong hash".into())), true),
            (Err(Fault::NotServed("block".into())), true),
            (Err(Fault::interrupted("reset")), false),
            (unreadable.clone(), false),
        ];
        let peers = [PeerId::random(), PeerId::random()];

        let mut chance = Chance::new(0);
        let db: Arc<dyn Kv> = Arc::new(Mem::new());
        let mut findings = Findings::load(Arc::clone(&db));
        let mut expected = BTreeMap::new();

        for _ in 0..500 {
            let peer = peers[chance.below(2)];
            let cid = node_cid(&chance.below(3).to_be_bytes());
            let (result, is_conclusive) = results[chance.below(results.len())].clone();
            let _ = findings.on_read(peer, cid, result.clone()).await;
            if is_conclusive {
                expected.insert((peer, cid), result.and(unreadable.clone()));
            }

            if chance.one_in(4) {
                findings = Findings::load(Arc::clone(&db));
            }
            for ((peer, cid), verdict) in &expected {
                let found = findings.on_read(*peer, *cid, unreadable.clone()).await;
                assert_eq!(found, *verdict);
            }
        }
    }
}
