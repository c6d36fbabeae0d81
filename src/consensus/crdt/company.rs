//! Whether all members are peers of ours, and what follows for the history.
//!
//! Originals, and peers of ours from before sets could be taken as a whole, need the nodes of the DAG. While there is one,
//! nothing is removed; where nodes are gone already, one peer of ours makes a root that carries the whole set. A member that is
//! away, and was not seen to be one of ours, counts as an original until it is forgotten (`DELETE /peers/{peer}`).

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::PeerId;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{error, info};

use super::commands::{Cmd, History};
use super::core;
use crate::net::Network;
use crate::store::{self, Db, Table, kv, members};
use crate::task::Tasks;
use crate::wire::set_pb::PROTOCOL;

/// How often the members are looked at, and old nodes removed.
const EVERY: Duration = Duration::from_secs(30);

/// How long there must have been none but peers of ours before the history ends.
const LONG: Duration = Duration::from_secs(300);

/// A history ends that takes more than so many times the room of the pins, and more than so many bytes: until then an original
/// that joins finds every node.
const HISTORY_PARTS: u64 = 4;
const MIN_HISTORY_BYTES: u64 = 64 << 20;

/// Nodes stay for so many rounds, for those who are behind.
const ROUNDS_KEPT: usize = 2;

/// Before the id of a member that was seen to be a peer of ours, in [`Table::Meta`].
const OURS: &[u8] = b"crdt/ours/";

/// Free room of the database, as a part of what it holds on disk, that is given back.
const FREE_PART: u64 = 4;

/// Less is not worth it.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// What is known of the members.
pub(super) struct Company {
    pub(super) me: PeerId,
    pub(super) network: Network,
    pub(super) db: Db,
    /// The peers with a live ping.
    pub(super) members: Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>,
    pub(super) commands: mpsc::Sender<Cmd>,
}

/// What was seen last.
#[derive(Default)]
struct Seen {
    /// Since when there are none but peers of ours.
    ours_since: Option<Instant>,
    /// Connected peers that did not announce our protocol.
    silent: Vec<PeerId>,
    /// The peers last logged as holding up compaction.
    logged: Option<PeerId>,
}

impl Company {
    /// Looks at the members until the tasks stop.
    pub(super) fn spawn(self, tasks: &Tasks) {
        let stop = tasks.token();
        tasks.spawn("crdt history", async move {
            let mut seen = Seen::default();
            loop {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(EVERY) => {}
                }
                if let Err(cause) = self.look(&mut seen).await {
                    error!(target: "crdt", "error looking after the history: {cause}");
                }
            }
        });
    }

    async fn look(&self, seen: &mut Seen) -> Result<(), store::Error> {
        let live: Vec<PeerId> = (self.members)().into_iter().filter(|peer| *peer != self.me).collect();
        let (ours, others): (Vec<_>, Vec<_>) =
            live.iter().copied().partition(|peer| self.network.speaks(peer, PROTOCOL));
        // a peer announces its protocols a moment after it has connected
        let connected = self.network.connected_peers();
        let silent: Vec<_> = others.iter().copied().filter(|peer| connected.contains(peer)).collect();
        let originals = silent.iter().copied().filter(|peer| seen.silent.contains(peer)).collect::<Vec<_>>();
        seen.silent = silent;
        let away = note(&self.db, &self.me, &ours, &live)?;
        let (is_lean, needs_root) = kv::read(&self.db, |view| {
            Ok::<_, store::Error>((core::is_lean(view)?, core::needs_root(view)?))
        })?;
        if let Some(original) = others.first().or(away.first()) {
            seen.ours_since = None;
            let is_original = originals.contains(original) || away.contains(original);
            if is_original && seen.logged.replace(*original) != Some(*original) {
                info!(
                    target: "crdt",
                    "{original} is, or may be, an original peer: the history of the pinset is kept while it is a member"
                );
            }
            if is_lean {
                self.send(History::Keep).await;
            }
            // one of us is enough
            if needs_root && !originals.is_empty() && ours.iter().all(|peer| self.me < *peer) {
                info!(target: "crdt", "writing the whole pinset anew for {}, since its history has ended", originals[0]);
                self.send(History::Root).await;
            }
            return Ok(());
        }
        seen.logged = None;
        let since = *seen.ours_since.get_or_insert_with(Instant::now);
        if !is_lean {
            if since.elapsed() < LONG || !self.is_history_long()? {
                return Ok(());
            }
            info!(target: "crdt", "all members are peers of this program: the history of the pinset ends from now on");
            self.send(History::End).await;
        } else {
            self.send(History::Remove { n_kept: ROUNDS_KEPT }).await;
            self.give_back().await;
        }
        Ok(())
    }

    fn is_history_long(&self) -> Result<bool, store::Error> {
        let tables = [Table::Blocks, Table::Adds, Table::Tombs].into_iter();
        let n_bytes: u64 = tables.map(|table| self.db.bytes_of(table)).sum::<Result<_, _>>()?;
        Ok(n_bytes > MIN_HISTORY_BYTES && n_bytes > HISTORY_PARTS * self.db.bytes_of(Table::Values)?)
    }

    async fn send(&self, history: History) {
        // a worker that has ended needs no history
        let _ = self.commands.send(Cmd::History(history)).await;
    }

    /// Room that removed nodes have left goes back to the file system, where it is much.
    async fn give_back(&self) {
        let db = self.db.clone();
        let given = tokio::task::spawn_blocking(move || {
            let free = db.free_bytes()?;
            let is_much = free >= MIN_FREE_BYTES && free >= db.size_bytes()? / FREE_PART;
            if is_much { db.give_back() } else { Ok(0) }
        });
        if let Ok(Err(cause)) = given.await {
            error!(target: "crdt", "error giving back room on disk: {cause}");
        }
    }
}

/// Remembers which members are peers of ours; returns which members are away and may be originals.
fn note(db: &Db, me: &PeerId, ours: &[PeerId], live: &[PeerId]) -> Result<Vec<PeerId>, store::Error> {
    let row = |peer: &PeerId| [OURS, &peer.to_bytes()].concat();
    let (known, members) = kv::read(db, |view| {
        let mut known = Vec::new();
        view.scan(Table::Meta, OURS, None, &mut |key, _| {
            known.extend(key.strip_prefix(OURS).and_then(|id| PeerId::from_bytes(id).ok()));
            std::ops::ControlFlow::Continue(())
        })?;
        let members = members::all(view)?.into_iter().map(|member| member.peer);
        Ok::<_, store::Error>((known, members.collect::<Vec<_>>()))
    })?;
    let gone: Vec<PeerId> =
        known.iter().copied().filter(|peer| !live.contains(peer) && !members.contains(peer)).collect();
    let new: Vec<PeerId> = ours.iter().copied().filter(|peer| !known.contains(peer)).collect();
    if !gone.is_empty() || !new.is_empty() {
        kv::write(db, |t| {
            gone.iter().try_for_each(|peer| t.delete(Table::Meta, &row(peer)).map(drop))?;
            new.iter().try_for_each(|peer| t.put(Table::Meta, &row(peer), b""))
        })?;
    }
    let is_away = |peer: &PeerId| peer != me && !live.contains(peer) && !known.contains(peer);
    Ok(members.into_iter().filter(is_away).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_away_may_be_an_original_until_it_is_known_or_forgotten() {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path(), 1 << 24).unwrap();
        let [me, ours, unknown] = std::array::from_fn(|_| PeerId::random());
        let remember = |peer| {
            let member = members::Member { peer, name: String::new(), seen_at: 1 };
            kv::write(&db, |t| members::put(t, &member)).unwrap();
        };
        [me, ours, unknown].into_iter().for_each(remember);
        let note = |ours: &[PeerId], live: &[PeerId]| note(&db, &me, ours, live).unwrap();
        assert_eq!(note(&[ours], &[ours, unknown]), []);
        assert_eq!(note(&[], &[]), [unknown]);
        kv::write(&db, |t| members::remove(t, &unknown)).unwrap();
        assert_eq!(note(&[], &[]), []);
        // one that was forgotten may come back as an original
        kv::write(&db, |t| members::remove(t, &ours)).unwrap();
        assert_eq!(note(&[], &[]), []);
        remember(ours);
        assert_eq!(note(&[], &[]), [ours]);
    }
}
