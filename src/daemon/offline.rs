//! Access to a stopped peer's pinset for the `state` commands, without a network or an IPFS daemon.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use cluster_compat::config::{self, Consensus, peerstore};
use cluster_compat::types::{PeerId, multiaddr_peer};
use crdt::offline::Info;
use crdt::{SetReads, offline};
use raft::offline::UnappliedPins;
use state::consensus::Overrides;
use state::consensus::import::message;
use state::{Pinset, consensus};
use store::backups::DataDirectory;
use store::pages::Scope;
use store::{Db, Kv, Mem, Staged, Table, backups, orphan_candidates};

use super::takeover::GoDatastore;
use super::{carry_over, data, database_marker};

/// Maximum number of replaced CRDT databases that are kept as backups. It equals Raft's default.
const CRDT_BACKUPS: usize = 6;

/// What becomes of an intact CRDT database that is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldState {
    /// It is kept as a backup, unless it has no pins.
    Keep,
    Delete,
}

/// The database of a stopped peer. The caller must hold the lock of the configuration directory.
pub struct Offline {
    db: Arc<dyn Kv>,
    pinset: Pinset,
    config: config::Config,
}

impl Offline {
    /// Opens the configured database, and creates an empty one if the peer has never run.
    pub fn open(config: &config::Config) -> Result<Self, store::Error> {
        Ok(Self::of(data::open(config)?, config))
    }

    fn of(db: Db, config: &config::Config) -> Self {
        let pinset = match config.consensus() {
            Some(Consensus::Raft) => Pinset::new(Arc::new(db.clone())),
            _ => Pinset::new(Arc::new(SetReads(db.clone()))),
        };
        Self {
            db: Arc::new(db),
            pinset,
            config: config.clone(),
        }
    }

    /// Like [`Offline::open`], but first checks all pages that hold pins for corruption. The peer
    /// must not be running.
    pub fn open_checked(config: &config::Config) -> Result<Self, store::Error> {
        Ok(Self::of(data::open_checked(config, Scope::Pins)?, config))
    }

    /// Like [`Offline::open_checked`], but never creates a database. For read-only commands.
    pub(crate) fn open_to_read(config: &config::Config) -> Result<Self, store::Error> {
        let path = data::path(config);
        if store::exists(&path) || backups::is_go_state(&path) {
            return Self::open_checked(config);
        }

        Ok(Self {
            db: Arc::new(Mem::new()),
            pinset: Pinset::new(Arc::new(Mem::new())),
            config: config.clone(),
        })
    }

    /// Returns a handle for reading the pinset.
    pub fn pinset(&self) -> Pinset {
        self.pinset.clone()
    }

    /// Writes all pins as JSON lines, and returns their number.
    pub fn export(&self, out: impl Write) -> Result<u64, state::Error> {
        offline::replay(&*self.db).map_err(|cause| store::Error::Database(cause.to_string()))?;
        state::export(&self.pinset(), out)
    }

    /// Like [`Offline::export`], but includes the pins that are only in the Raft log.
    pub(crate) fn export_with(
        &self,
        unapplied: &UnappliedPins,
        out: impl Write,
    ) -> Result<u64, state::Error> {
        if unapplied.is_empty() {
            return self.export(out);
        }

        let mut snapshot = self.pinset.snapshot(&data::path(&self.config), || false)?;
        let applied = std::iter::from_fn(|| snapshot.next_pin().transpose());
        state::export_pins(unapplied.after(applied), out)
    }

    /// Returns whether the database replaces a lost one, whose pins nobody has brought back.
    pub(crate) fn has_loss(&self) -> Result<bool, store::Error> {
        store::kv::read(&*self.db, store::sync_state::has_loss)
    }

    /// Returns whether an export would have no pins.
    pub(crate) fn is_empty(&self) -> Result<bool, state::Error> {
        is_empty(&*self.db, &self.pinset)
    }

    /// Returns whether the peer knows the pinset, as opposed to having a new or cleaned CRDT state.
    pub(crate) fn is_synced(&self) -> Result<bool, store::Error> {
        store::kv::read(&*self.db, store::sync_state::is_synced)
    }

    /// Returns whether the peer knows of other members, and has no pinset from them. Performs
    /// blocking I/O.
    pub(crate) fn awaits_pinset(&self) -> Result<bool, store::Error> {
        let config = &self.config;
        let has_no_history = store::kv::read(&*self.db, |view| match config.consensus() {
            Some(Consensus::Raft) => raft::offline::is_unused(view),
            _ => store::sync_state::is_unused_or_waiting(view),
        })?;

        let members = raft::recorded_members(&config.folder).unwrap_or_default();
        Ok(has_no_history && (knows_peers(config) || members.len() > 1))
    }

    /// Returns the heads, the height and the dirty flag of the CRDT DAG.
    pub fn info(&self) -> Result<Info, consensus::Error> {
        offline::info(&*self.db)
    }

    /// Sets or clears the dirty flag, which makes the peer walk the CRDT DAG at its next start.
    pub fn mark_dirty(&self, is_dirty: bool) -> Result<(), consensus::Error> {
        offline::mark_dirty(&*self.db, is_dirty)
    }

    /// Writes the CRDT DAG in Graphviz DOT format.
    pub fn dot(&self, out: impl Write) -> Result<(), consensus::Error> {
        offline::dot(&*self.db, out)
    }
}

/// Returns whether the pinset in `db` has no pins, counting the writes that a crash left
/// uncommitted.
fn is_empty(db: &dyn Kv, pinset: &Pinset) -> Result<bool, state::Error> {
    offline::replay(db).map_err(|cause| store::Error::Database(cause.to_string()))?;
    let (pins, next) = pinset.page(None, 1)?;
    Ok(pins.is_empty() && next.is_none())
}

/// Replaces the pinset of a stopped peer with pins read as JSON, and returns the number of pins
/// read. The replacement is atomic: the new pinset is built separately and installed only when it
/// is complete. What `carry_over` keeps stays, and the old state is kept as a backup.
pub fn import(
    config: &config::Config,
    peer: PeerId,
    reader: impl Read,
    overrides: &Overrides,
) -> Result<u64, consensus::Error> {
    if config.consensus() != Some(Consensus::Raft) {
        return import_crdt(config, reader, overrides);
    }

    let directory = raft_folder(config);
    let members = if directory.members()?.is_some() {
        Vec::new()
    } else {
        initial_members(config, peer)
    };
    let pins_for = |next: &Db| {
        carry_over::copy_from_closed(config, next)?;
        Ok(state::import(reader).storing_file_names(next.clone()))
    };
    raft::offline::import(&directory, &members, pins_for, overrides)
}

/// Returns the members of an imported Raft cluster if the old state lists none: `peer` and the
/// peers in the peerstore file. That file can list peers of other clusters, so a former member
/// takes only those that it knows otherwise.
fn initial_members(config: &config::Config, peer: PeerId) -> Vec<PeerId> {
    let addrs = peerstore::read(&config.peerstore_path()).unwrap_or_default();
    let mut members: BTreeSet<PeerId> = addrs.iter().filter_map(multiaddr_peer).collect();
    members.remove(&peer);

    if raft::recorded_members(&config.folder).is_some() {
        let named = named_peers(config);
        for stranger in members.extract_if(.., |saved| !named.contains(saved)) {
            tracing::warn!(
                target: "service",
                "{stranger} is in {}, but was not a member and does not become one. To add it, \
                 start it with --bootstrap",
                config.peerstore_path().display()
            );
        }
    }

    members.into_iter().chain([peer]).collect()
}

/// Returns the peers that the configuration or the Raft member file names. Performs blocking I/O.
pub(crate) fn named_peers(config: &config::Config) -> BTreeSet<PeerId> {
    let mut peers: BTreeSet<PeerId> = config
        .cluster
        .peer_addresses
        .iter()
        .filter_map(multiaddr_peer)
        .collect();
    peers.extend(
        config
            .crdt
            .trusted_peers
            .iter()
            .chain(&config.raft.init_peerset),
    );
    peers.extend(raft::recorded_members(&config.folder).unwrap_or_default());
    peers
}

/// Returns whether the configuration or the peerstore file names another peer. Performs blocking
/// I/O.
pub(crate) fn knows_peers(config: &config::Config) -> bool {
    !config.cluster.peer_addresses.is_empty()
        || peerstore::read(&config.peerstore_path()).is_ok_and(|addrs| !addrs.is_empty())
}

/// Returns the pins that are only in the Raft log of a database that is not open. A damaged log
/// must not keep anybody from saving the pinset.
pub(crate) fn unapplied_pins(config: &config::Config) -> UnappliedPins {
    let directory = raft_folder(config);
    let is_raft = config.consensus() == Some(Consensus::Raft);
    if !is_raft || !has_database(config) || backups::is_go_state(&directory.path) {
        return UnappliedPins::default();
    }

    UnappliedPins::read(&directory).unwrap_or_else(|cause| {
        tracing::warn!(
            target: "service",
            "the Raft log cannot be read, so the last writes may be left out: {cause}"
        );
        UnappliedPins::default()
    })
}

/// Returns whether the peer has a database. Without one it has never run.
pub(crate) fn has_database(config: &config::Config) -> bool {
    store::exists(&data::path(config))
}

/// Checks and opens the database as a start would. The caller holds the lock of the configuration
/// directory.
pub(crate) fn check_start(config: &config::Config) -> Result<(), store::Error> {
    data::open_checked(config, Scope::Start).map(drop)
}

/// Replaces the pinset of a stopped CRDT peer with pins read as JSON. See [`import`].
pub(crate) fn import_crdt(
    config: &config::Config,
    reader: impl Read,
    overrides: &Overrides,
) -> Result<u64, consensus::Error> {
    replace(config, OldState::Keep, |next, scratch| {
        let pins = state::import(reader).storing_file_names(next.clone());
        offline::import(next, pins, overrides, scratch)
    })
}

/// Deletes the pinset of a stopped peer and frees its disk space. What `carry_over` keeps stays.
/// In Raft mode the old state is kept as a backup.
pub fn clean(config: &config::Config) -> Result<(), consensus::Error> {
    match config.consensus() {
        Some(Consensus::Raft) if carry_over::is_needed(config)? => {
            let keep = |next: &Db| Ok(carry_over::copy_from_closed(config, next)?);
            raft::offline::clean_keeping(&raft_folder(config), keep)?;
            database_marker::remove(&config.folder);
            Ok(())
        }
        Some(Consensus::Raft) => remove_raft_state(config),
        _ => replace(config, OldState::Delete, |next, _| {
            Ok(store::sync_state::init(next)?)
        }),
    }
}

/// Moves the whole database of a Raft peer to a backup.
pub(super) fn remove_raft_state(config: &config::Config) -> Result<(), consensus::Error> {
    raft::offline::clean(&raft_folder(config))?;
    database_marker::remove(&config.folder);
    Ok(())
}

/// Like [`rebuild`], for a pinset that the operator has chosen. It also supersedes the pins of a Go
/// peer.
fn replace<R>(
    config: &config::Config,
    old_state: OldState,
    job: impl FnOnce(&Db, &Path) -> Result<R, consensus::Error>,
) -> Result<R, consensus::Error> {
    let output = rebuild(config, old_state, job)?;

    if let Some(found) = GoDatastore::find(config).map_err(message)? {
        tracing::warn!(
            target: "service",
            "{} still holds a Go peer's pinset. If you return to the Go program, run its `state \
             cleanup` first, or the pins that were removed since come back on all peers",
            found.path()
        );
        found.ignore().map_err(message)?;
    }
    Ok(output)
}

/// Replaces the database of a CRDT peer with a new one that `job` fills. It gets what `carry_over`
/// keeps, and the records of temporary pins. Old pins that the new pinset lacks are recorded as
/// possible leftovers on the IPFS daemon (orphans). A corrupt database is moved to a backup, and
/// only `carry_over` reads it.
pub(super) fn rebuild<R, E: From<store::Error> + From<consensus::Error>>(
    config: &config::Config,
    old_state: OldState,
    job: impl FnOnce(&Db, &Path) -> Result<R, E>,
) -> Result<R, E> {
    let path = data::path(config);
    let failed = |cause| consensus::Error::Message(format!("{}: {cause}", path.display()));
    let directory = DataDirectory::crdt(&path).map_err(failed)?;

    let old = if store::exists(&path) {
        Some(data::open_checked(config, Scope::All))
    } else {
        None
    };
    let db = match old {
        Some(Ok(db)) => db,
        Some(Err(cause)) if !cause.is_damage() => return Err(cause.into()),
        Some(Err(_)) | None => {
            let map_size_bytes = config.datastore.lmdb.map_size_bytes;
            let (staged, output) = Staged::build(&path, map_size_bytes, |next, scratch| {
                carry_over::copy_from_closed(config, next)?;
                job(next, scratch)
            })?;
            if let Some(Err(damage)) = old {
                tracing::warn!(target: "service", "setting a damaged state aside: {damage}");
                directory.back_up(CRDT_BACKUPS).map_err(failed)?;
            }
            directory.install(staged)?;
            return Ok(output);
        }
    };

    let rows = kubo::temp_pin_rows(&db)?;
    // An empty state must not push a useful backup out of the rotation.
    let needs_backup = old_state == OldState::Keep
        && !is_empty(&db, &Pinset::new(Arc::new(SetReads(db.clone())))).unwrap_or(false);

    let (staged, output) = db.stage_replacement(|old, next, scratch| {
        carry_over::copy(config, old, next)?;
        let output = job(next, scratch)?;
        orphan_candidates::carry_over(old, &SetReads(old.clone()), next)?;
        store::kv::write(next, |transaction| {
            rows.iter()
                .try_for_each(|(key, value)| transaction.put(Table::Meta, key, value))
        })?;
        Ok::<_, E>(output)
    })?;

    if needs_backup {
        directory.back_up(CRDT_BACKUPS).map_err(failed)?;
    }
    directory.install(staged)?;
    Ok(output)
}

/// Returns the location and the backup settings of the Raft data directory.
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
    fn export_clean_and_import_restore_the_pinset() {
        for consensus in [Consensus::Crdt, Consensus::Raft] {
            round_trip(consensus);
        }
    }

    fn init(consensus: Consensus) -> (tempfile::TempDir, config::Config) {
        let folder = tempfile::tempdir().unwrap();
        let env = config::Env::default();
        let mut config =
            config::Config::init(consensus, config::Engine::Lmdb, folder.path(), &env).unwrap();
        config.datastore.lmdb.value.map_size_bytes = 1 << 28;
        (folder, config)
    }

    #[test]
    fn raft_import_leaves_out_saved_peers_that_were_never_members() {
        let (folder, mut config) = init(Consensus::Raft);
        let [own, member, configured, neighbour] = [(); 4].map(|()| PeerId::random());
        config.raft.value.init_peerset = vec![configured];
        let lines =
            [member, configured, neighbour].map(|peer| format!("/ip4/10.0.0.1/tcp/1/p2p/{peer}"));
        peerstore::write(&config.peerstore_path(), &lines).unwrap();
        assert_eq!(
            initial_members(&config, own).len(),
            4,
            "a new peer has only the peerstore file"
        );
        let record = format!(r#"{{"cluster":"00","generation":1,"members":["{own}","{member}"]}}"#);
        std::fs::write(folder.path().join("raft-member.json"), record).unwrap();
        import(&config, own, std::io::empty(), &Overrides::default()).unwrap();
        let stored = raft_folder(&config).members().unwrap().unwrap();
        assert_eq!(
            BTreeSet::from_iter(stored.nodes().map(|(member, _)| member.0)),
            BTreeSet::from([own, member, configured])
        );
    }

    fn round_trip(consensus: Consensus) {
        let (_folder, config) = init(consensus);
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
        assert!(
            !config.folder.join("lmdb.old.0").exists(),
            "a state without pins is not kept"
        );
        assert!(import(&b"{}"[..]).is_err());
        assert_eq!(
            Offline::open(&config)
                .unwrap()
                .pinset()
                .page(None, 9)
                .unwrap()
                .0
                .len(),
            1,
            "a failed import leaves the old pinset"
        );
    }
}
