//! A stopped peer's pinset, for the `state` commands: no network, no daemon, no events.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use cluster_compat::config::{self, Consensus, peerstore};
use cluster_compat::types::{PeerId, multiaddr_peer};
use crdt::offline::Info;
use crdt::{SetReads, offline};
use state::consensus::Overrides;
use state::{Pinset, consensus};
use store::backups::DataDirectory;
use store::pages::Scope;
use store::{Db, Kv, Mem, Staged, Table, backups, orphan_candidates};

use super::data;

/// How many damaged CRDT databases are kept.
const DAMAGED_BACKUPS: usize = 6;

/// The pinset of a stopped peer. The caller holds the lock of its folder.
pub struct Offline {
    db: Arc<dyn Kv>,
    pinset: Pinset,
}

impl Offline {
    /// Opens the database a configuration names; a peer that never ran has an empty one.
    pub fn open(config: &config::Config) -> Result<Self, store::Error> {
        let db = data::open(config)?;
        let pinset = match config.consensus() {
            Some(Consensus::Raft) => Pinset::new(Arc::new(db.clone())),
            _ => Pinset::new(Arc::new(SetReads(db.clone()))),
        };
        Ok(Self { db: Arc::new(db), pinset })
    }

    /// The same, after a check of all pages that hold pins. No peer may be running.
    pub fn open_checked(config: &config::Config) -> Result<Self, store::Error> {
        data::check(config, Scope::Pins)?;
        Self::open(config)
    }

    /// As [`Offline::open_checked`], for a command that only reads: it creates no database.
    pub(crate) fn open_to_read(config: &config::Config) -> Result<Self, store::Error> {
        let path = data::path(config);
        if store::exists(&path) || backups::is_go_state(&path) {
            return Self::open_checked(config);
        }
        Ok(Self { db: Arc::new(Mem::new()), pinset: Pinset::new(Arc::new(Mem::new())) })
    }

    /// The pinset.
    pub fn pinset(&self) -> Pinset {
        self.pinset.clone()
    }

    /// Writes all pins as JSON lines; returns how many.
    pub fn export(&self, out: impl Write) -> Result<u64, state::Error> {
        offline::replay(&*self.db).map_err(|cause| store::Error::Database(cause.to_string()))?;
        state::export(&self.pinset(), out)
    }

    /// The DAG in short.
    pub fn info(&self) -> Result<Info, consensus::Error> {
        offline::info(&*self.db)
    }

    /// Notes that the DAG has to be walked at the next start, or that it need not be.
    pub fn mark_dirty(&self, is_dirty: bool) -> Result<(), consensus::Error> {
        offline::mark_dirty(&*self.db, is_dirty)
    }

    /// Draws the DAG for Graphviz.
    pub fn dot(&self, out: impl Write) -> Result<(), consensus::Error> {
        offline::dot(&*self.db, out)
    }
}

/// Replaces the pinset of a stopped peer by JSON lines. The new one is built beside the old one and takes its place when
/// it is whole: however this ends, there is one or the other. Returns how many lines there were.
pub fn import(
    config: &config::Config,
    peer: PeerId,
    reader: impl Read,
    overrides: &Overrides,
) -> Result<u64, consensus::Error> {
    let pins = state::import(reader);
    if config.consensus() != Some(Consensus::Raft) {
        return rebuild(config, |next, scratch| offline::import(next, pins, overrides, scratch));
    }
    // where the old state names no members, those that the peer knows are
    let known = peerstore::read(&config.peerstore_path()).unwrap_or_default();
    let members: Vec<PeerId> = known.iter().filter_map(multiaddr_peer).chain([peer]).collect();
    raft::offline::import(&raft_folder(config), &members, pins, overrides)
}

/// Removes the pinset of a stopped peer, and gives its disk space back. Under raft it becomes a backup.
pub fn clean(config: &config::Config) -> Result<(), consensus::Error> {
    match config.consensus() {
        Some(Consensus::Raft) => raft::offline::clean(&raft_folder(config)),
        _ => rebuild(config, |_, _| Ok(())),
    }
}

/// Builds a new database for a peer in CRDT mode. What the old one knows of pins that this peer's daemon has only for a time
/// goes along, and which pins it had. A damaged database is kept as a backup instead.
fn rebuild<R>(
    config: &config::Config,
    job: impl FnOnce(&Db, &Path) -> Result<R, consensus::Error>,
) -> Result<R, consensus::Error> {
    if let Some(found) = data::go_data(config, &config.folder) {
        tracing::warn!(
            target: "service",
            "{} still holds a Go peer's pinset. If you return to the Go program, run its `state cleanup` first, or the \
             pins that were removed since come back on all peers",
            found.display()
        );
    }
    let path = data::path(config);
    let old = store::exists(&path).then(|| data::check(config, Scope::All).and_then(|()| data::open(config)));
    let db = match old {
        Some(Ok(db)) => db,
        Some(Err(cause)) if !cause.is_damage() => return Err(cause.into()),
        Some(Err(_)) | None => {
            let failed = |cause| consensus::Error::Message(format!("{}: {cause}", path.display()));
            let directory = DataDirectory::crdt(&path).map_err(failed)?;
            let (staged, answer) = Staged::build(&path, config.datastore.lmdb.map_size_bytes, job)?;
            if let Some(Err(damage)) = old {
                tracing::warn!(target: "service", "setting a damaged state aside: {damage}");
                directory.back_up(DAMAGED_BACKUPS).map_err(failed)?;
            }
            directory.install(staged)?;
            return Ok(answer);
        }
    };
    let rows = kubo::keeper_rows(&db)?;
    db.rebuild(|old, next, scratch| {
        let answer = job(next, scratch)?;
        orphan_candidates::carry_over(old, &SetReads(old.clone()), next)?;
        store::kv::write(next, |transaction| {
            rows.iter().try_for_each(|(key, value)| transaction.put(Table::Meta, key, value))
        })?;
        Ok(answer)
    })
}

/// Where a member's state is, and what becomes of old ones.
pub(super) fn raft_folder(config: &config::Config) -> raft::offline::RaftDirectory {
    raft::offline::RaftDirectory {
        path: config.raft.data_path(&config.folder),
        map_size_bytes: config.datastore.lmdb.map_size_bytes,
        n_backups: usize::try_from(config.raft.backups_rotate).unwrap_or(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_clean_and_import_change_nothing() {
        for consensus in [Consensus::Crdt, Consensus::Raft] {
            round_trip(consensus);
        }
    }

    fn round_trip(consensus: Consensus) {
        let folder = tempfile::tempdir().unwrap();
        let env = config::Env::default();
        let config = config::Config::init(consensus, config::Engine::Lmdb, folder.path(), &env);
        let mut config = config.unwrap();
        config.datastore.lmdb.value.map_size_bytes = 1 << 28;
        let peer = PeerId::random();
        let import = |lines: &[u8]| import(&config, peer, lines, &Overrides::default());
        let export = || {
            let mut out = Vec::new();
            Offline::open(&config).unwrap().export(&mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        let lines = "{\"cid\":\"bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy\",\"name\":\"a\",\
                     \"allocations\":[],\"replication_factor_min\":-1,\"replication_factor_max\":-1}\n";
        assert_eq!(import(lines.as_bytes()).unwrap(), 1);
        let before = export();
        clean(&config).unwrap();
        assert_eq!(export(), "");
        import(before.as_bytes()).unwrap();
        assert_eq!(export(), before);
        assert!(import(&b"{}"[..]).is_err());
        assert_eq!(
            Offline::open(&config).unwrap().pinset().page(None, 9).unwrap().0.len(),
            1,
            "a failed import leaves the old pinset"
        );
    }
}
