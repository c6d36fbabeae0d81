//! Which peers are drained or in maintenance: last-writer-wins registers that every Rust peer
//! stores.
//!
//! Writes are ordered by Lamport timestamps, so no two clocks are compared. `exchange` replicates
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest as _};
use cluster_types::PeerId;
use parking_lot::Mutex;
use store::{Kv, KvRead, kv, move_requests};
use tokio::sync::{Semaphore, watch};
use tracing::error;
use wire::directives as messages;
use wire::directives::{Directive, DirectiveKind};

/// Maximum number of stored directives (records that a peer is drained or in maintenance). Above
/// it, the oldest revoked ones are dropped first.
const MAX_DIRECTIVES: usize = 4096;

type Registers = BTreeMap<(PeerId, DirectiveKind), Directive>;

/// This peer's copy of the directives: the replicated records of which peers are drained or in
/// maintenance.
pub(super) struct Directives {
    db: Arc<dyn Kv>,
    /// In-memory copy of the stored drain and maintenance records. The lock is never held across an
    /// await.
    registers: Mutex<Registers>,
    /// Serialises changes, so that the disk and the memory agree.
    writing: Semaphore,
    changes: watch::Sender<()>,
}

impl Directives {
    /// Loads the drain and maintenance records from the database, including drains in the older
    /// format. Performs blocking I/O.
    pub(super) fn load(db: Arc<dyn Kv>, peer: PeerId) -> Self {
        let stored = kv::read(&*db, |view| read(view, peer)).unwrap_or_else(|cause| {
            error!(target: "cluster", "reading which peers are drained or in maintenance: {cause}");
            Vec::new()
        });
        let registers = Mutex::new(merged(Registers::new(), stored));

        Self {
            db,
            registers,
            writing: Semaphore::new(1),
            changes: watch::Sender::new(()),
        }
    }

    /// Returns a receiver that is notified whenever a drain or maintenance record changes.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns a peer's drain or maintenance record, depending on `kind`, unless it has been
    /// revoked.
    pub(super) fn get(&self, peer: &PeerId, kind: DirectiveKind) -> Option<Directive> {
        self.registers
            .lock()
            .get(&(*peer, kind))
            .filter(|directive| directive.is_active)
            .cloned()
    }

    /// Returns all drain records or all maintenance records that have not been revoked, sorted by
    /// peer.
    pub(super) fn active(&self, kind: DirectiveKind) -> Vec<Directive> {
        let registers = self.registers.lock();
        registers
            .values()
            .filter(|directive| directive.is_active && directive.kind == kind)
            .cloned()
            .collect()
    }

    /// Returns all drain and maintenance records, including revoked ones.
    pub(super) fn all(&self) -> Vec<Directive> {
        self.registers.lock().values().cloned().collect()
    }

    /// Returns a Lamport timestamp that is later than that of every known drain or maintenance
    /// record.
    pub(super) fn next_version(&self) -> u64 {
        self.registers
            .lock()
            .values()
            .map(|directive| directive.version)
            .max()
            .unwrap_or(0)
            .saturating_add(1)
    }

    /// Returns a hash of all drain and maintenance records. Peers compare these hashes to detect
    /// that their records differ.
    pub(super) fn digest(&self) -> String {
        let mut hash = Blake2b::<U8>::new();
        for directive in self.registers.lock().values() {
            hash.update(messages::encode(directive));
        }
        hex::encode(hash.finalize())
    }

    /// Stores each given drain or maintenance record that is newer than the known one.
    pub(super) async fn merge(&self, directives: Vec<Directive>) -> Result<(), store::Error> {
        let _writing = self.writing.acquire().await;
        let before = self.registers.lock().clone();
        let after = merged(before.clone(), directives);
        if after == before {
            return Ok(());
        }

        let key = |directive: &Directive| {
            [vec![directive.kind as u8], directive.peer.to_bytes()].concat()
        };
        let rows: Vec<_> = after
            .values()
            .map(|directive| (key(directive), messages::encode(directive)))
            .collect();
        kv::write_async(&self.db, move |t| {
            move_requests::replace_directives(t, &rows)
        })
        .await?;

        *self.registers.lock() = after;
        self.changes.send_replace(());
        Ok(())
    }
}

/// Merges drain and maintenance records; the last writer wins. If two records have the same
/// version, a revocation wins.
fn merged(mut registers: Registers, directives: Vec<Directive>) -> Registers {
    let order = |d: &Directive| {
        (
            d.version,
            !d.is_active,
            d.author,
            d.mover,
            d.successor,
            d.since,
        )
    };

    for directive in directives {
        let key = (directive.peer, directive.kind);
        if registers
            .get(&key)
            .is_none_or(|existing| order(existing) < order(&directive))
        {
            registers.insert(key, directive);
        }
    }

    if registers.len() > MAX_DIRECTIVES {
        let mut by_age: Vec<_> = registers
            .iter()
            .map(|(key, d)| (d.is_active, d.version, *key))
            .collect();
        by_age.sort_unstable();
        for (.., key) in &by_age[..by_age.len() - MAX_DIRECTIVES] {
            registers.remove(key);
        }
    }
    registers
}

fn read(view: &dyn KvRead, own: PeerId) -> Result<Vec<Directive>, store::Error> {
    let converted = |peer, is_active, successor, since| Directive {
        peer,
        kind: DirectiveKind::Drain,
        version: 1,
        is_active,
        successor,
        author: own,
        mover: own,
        since,
    };

    let mut directives = Vec::new();
    for row in move_requests::directives(view)? {
        let damaged = |cause| store::Error::Damaged {
            table: store::Table::Meta.name(),
            message: format!("a directive: {cause}"),
        };
        directives.push(messages::decode(&row).map_err(damaged)?);
    }

    for drain in move_requests::drains(view)? {
        directives.push(converted(drain.peer, true, drain.to, drain.since));
    }
    for end in move_requests::drain_ends(view)? {
        directives.push(converted(end.peer, false, None, end.at));
    }

    Ok(directives)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(peer: PeerId, version: u64, is_active: bool, since: i64) -> Directive {
        Directive {
            peer,
            kind: DirectiveKind::Drain,
            version,
            is_active,
            successor: None,
            author: peer,
            mover: peer,
            since,
        }
    }

    #[test]
    fn later_directive_wins_regardless_of_merge_order_and_wall_clock() {
        let peer = PeerId::random();
        let drained = drain(peer, 1, true, i64::MAX);
        let undrained = drain(peer, 2, false, 0);
        for directives in [
            vec![drained.clone(), undrained.clone()],
            vec![undrained.clone(), drained],
        ] {
            assert_eq!(
                merged(Registers::new(), directives).into_values().next(),
                Some(undrained.clone())
            );
        }
    }

    #[tokio::test]
    async fn drains_in_the_older_format_are_converted_and_can_be_revoked() {
        let db: Arc<dyn Kv> = Arc::new(store::Mem::new());
        let [own, drained, successor, undrained] = std::array::from_fn(|_| PeerId::random());
        let drain_key = [store::meta::DRAIN_PREFIX, &drained.to_bytes()].concat();
        let drain_row = [&7_i64.to_be_bytes()[..], &successor.to_bytes()].concat();
        let id = undrained.to_bytes();
        let end_key = [store::meta::DRAIN_END_PREFIX, &id].concat();
        let id_length = [u8::try_from(id.len()).unwrap()];
        let end_row = [&8_i64.to_be_bytes()[..], &id_length, &id].concat();
        kv::write(&*db, |t| {
            t.put(store::Table::Meta, &drain_key, &drain_row)?;
            t.put(store::Table::Meta, &end_key, &end_row)
        })
        .unwrap();

        let directives = Directives::load(db.clone(), own);
        let found = directives.get(&drained, DirectiveKind::Drain).unwrap();
        assert_eq!(
            (found.successor, found.mover, found.since),
            (Some(successor), own, 7)
        );

        // A peer that was offline when the drain was ended still has the old drain record, and
        // sends it.
        directives
            .merge(vec![drain(undrained, 1, true, 5)])
            .await
            .unwrap();
        directives
            .merge(vec![drain(drained, directives.next_version(), false, 0)])
            .await
            .unwrap();
        let reopened = Directives::load(db, own);
        assert_eq!(reopened.active(DirectiveKind::Drain), []);
        assert_eq!(reopened.digest(), directives.digest());
    }
}
