//! Takes over the datastore of a Go peer in CRDT mode. `docs/design/takeover.md` has the design,
//! and `raft::Startup` handles Raft mode.
//!
//! The datastore is never modified. Every function performs blocking I/O, and those that write
//! expect the caller to hold the lock of the configuration directory.

mod plan;
mod record;
pub(super) mod start;

use std::path::PathBuf;
use std::time::SystemTime;

use cluster_compat::config::{Config, Consensus};
use cluster_compat::types::{Cid, Pin};
use crdt::takeover::{self, Comparison};
use gostore::Fingerprint;
use gostore::crdt::{History, Source};
use state::consensus;
use store::pages::Scope;
use store::{Db, Mem, Table, backups, sync_state};
use tracing::{info, warn};

use self::plan::{Facts, Plan, plan};
use self::record::Record;
use super::data;
use super::offline::{self, OldState};

/// Why the data of a Go peer cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}. {advice}", advice = advice(.0))]
    Read(#[from] gostore::Error),
    #[error("the history was compacted by ipfs-cluster-rs")]
    Compacted,
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    TwoStates(#[from] raft::offline::TwoStates),
    #[error("{0}")]
    Other(String),
}

/// Tells the operator what to do about files that cannot be read.
pub(crate) fn advice(cause: &gostore::Error) -> &'static str {
    match cause.fault {
        gostore::Fault::Locked => "Stop that peer first",
        gostore::Fault::Sort(_) => "Free some disk space, and try again",
        _ => {
            "No pins were taken from the Go peer's files, and they are unchanged. Restore them \
             from a backup, or export the pins with the Go program and run `state import`. If \
             other peers have the pinset, start once with --start-empty"
        }
    }
}

impl From<takeover::Error> for Error {
    fn from(cause: takeover::Error) -> Self {
        match cause {
            takeover::Error::Read(cause) => Self::Read(cause),
            takeover::Error::Compacted => Self::Compacted,
            other => Self::Other(other.to_string()),
        }
    }
}

impl From<consensus::Error> for Error {
    fn from(cause: consensus::Error) -> Self {
        Self::Other(cause.to_string())
    }
}

/// Fills a new database from a datastore, and returns the Go peer's heads.
type Fill = fn(&dyn store::Kv, &Source, &dyn Fn(f64)) -> Result<Vec<Cid>, takeover::Error>;

/// A Go datastore in a peer's directory.
pub(crate) struct GoDatastore<'a> {
    config: &'a Config,
    source: Source,
    fingerprint: Fingerprint,
    record: Option<Record>,
}

impl<'a> GoDatastore<'a> {
    /// Finds the datastore of the configured engine. If that has no files, finds the only datastore
    /// of another engine.
    pub(crate) fn find(config: &'a Config) -> Result<Option<Self>, Error> {
        if config.consensus() == Some(Consensus::Raft) {
            return Ok(None);
        }

        let mut found = config.datastore.reference_folders(&config.folder);
        found.retain(|(_, path)| gostore::has_files(path));

        let configured = found
            .iter()
            .find(|(engine, _)| Some(*engine) == config.datastore.present());
        let path = match (configured, &found[..]) {
            (Some((_, path)), _) | (None, [(_, path)]) => path.clone(),
            (None, [(_, one), (_, other), ..]) if !offline::has_database(config) => {
                return Err(Error::Other(format!(
                    "{} and {} both hold the pins of a Go peer, and the datastore section of \
                     service.json names neither. Move all but one of them away",
                    one.display(),
                    other.display()
                )));
            }
            (None, _) => return Ok(None),
        };

        let fingerprint = Fingerprint::of(&path)?;
        let record = Record::read(&config.folder)?;
        let source = Source {
            path,
            namespace: config.crdt.datastore_namespace.clone(),
            scratch: scratch(config),
        };
        Ok(Some(Self {
            config,
            source,
            fingerprint,
            record,
        }))
    }

    pub(crate) fn path(&self) -> std::path::Display<'_> {
        self.source.path.display()
    }

    /// If the files have not changed since they were recorded, returns whether their history was
    /// taken over.
    pub(crate) fn recorded_outcome(&self) -> Option<bool> {
        let record = self
            .record
            .as_ref()
            .filter(|record| record.has_fingerprint(&self.fingerprint));
        record.map(|record| record.is_taken_over)
    }

    /// Returns the pins that the Go peer would list.
    pub(crate) fn pins(
        &self,
    ) -> Result<impl Iterator<Item = Result<Pin, gostore::Error>> + use<>, Error> {
        let set = History::open(&self.source)?.read(|_| Ok::<_, Error>(()), drop)?;
        Ok(set.pins())
    }

    /// Records that the operator has chosen another pinset than the datastore's.
    pub(crate) fn ignore(&self) -> Result<(), Error> {
        match &self.record {
            Some(record) if record.has_fingerprint(&self.fingerprint) => {
                let mut record = record.clone();
                record.is_taken_over = false;
                record.write(&self.config.folder)
            }
            _ => self.record(self.heads(&drop).ok().as_deref(), false),
        }
    }

    /// Brings the database up to date with the datastore. `knows_peers` says whether the pinset
    /// could come from another peer. `progress` is called often, with the fraction of the current
    /// pass that is done.
    pub(crate) fn take_over(&self, knows_peers: bool, progress: &dyn Fn(f64)) -> Result<(), Error> {
        if !offline::has_database(self.config) {
            self.create_database(knows_peers, progress)
        } else if self.recorded_outcome().is_none() {
            self.update_database(knows_peers, progress)
        } else {
            Ok(())
        }
    }

    /// If the history has not changed since it was recorded, returns whether it was taken over.
    fn earlier_outcome(&self, progress: &dyn Fn(f64)) -> Result<Option<bool>, Error> {
        let Some(record) = &self.record else {
            return Ok(None);
        };

        // A Go peer that has run without a new write changes the files, but not the heads.
        let is_unchanged = record.has_fingerprint(&self.fingerprint)
            || record.has_heads(&self.heads(progress)?) == Some(true);
        Ok(is_unchanged.then_some(record.is_taken_over))
    }

    fn create_database(&self, knows_peers: bool, progress: &dyn Fn(f64)) -> Result<(), Error> {
        let path = self.path();
        let database = data::path(self.config);
        match self.earlier_outcome(progress)? {
            Some(false) if knows_peers => Ok(()),
            Some(false) => Err(Error::Other(format!(
                "{} has no database, and the pins of the Go peer in {path} were replaced earlier \
                 by `state import`, `state cleanup` or --start-empty. Restore a backup with \
                 `state import`, or pass --start-empty. To use the Go peer's pins after all, \
                 delete {}",
                database.display(),
                Record::path(&self.config.folder).display()
            ))),
            Some(true) => {
                warn!(
                    target: "service",
                    "the database in {} is gone, so {path} is taken over again. It lacks the \
                     changes since the Go peer stopped; other peers or a backup may have them",
                    database.display()
                );
                self.replace_database(knows_peers, true, progress)
            }
            None => self.replace_database(knows_peers, false, progress),
        }
    }

    fn update_database(&self, knows_peers: bool, progress: &dyn Fn(f64)) -> Result<(), Error> {
        let path = self.path();
        // Opening the database can write to it.
        let database_modified_at =
            store::modified_at(&data::path(self.config)).unwrap_or_else(|_| SystemTime::now());
        let db = data::open_checked(self.config, Scope::Start)?;

        let comparison = match takeover::compare(&db, &self.source, progress) {
            // Earlier releases started without looking at the datastore.
            Err(takeover::Error::Read(cause)) if self.may_ignore(&cause) => {
                warn!(target: "service", "the pins of the Go peer are ignored, because {cause}");
                return self.record(None, false);
            }
            compared => compared?,
        };

        let Comparison {
            heads,
            has_news,
            is_related,
            ..
        } = &comparison;
        let has_recorded_heads = self
            .record
            .as_ref()
            .and_then(|record| record.has_heads(heads));
        let facts = Facts {
            comparison: &comparison,
            has_recorded_heads,
            knows_peers,
            datastore_modified_at: self.fingerprint.modified_at,
            database_modified_at,
        };

        match plan(&facts) {
            Plan::Keep => self.record(Some(heads), !has_news),
            Plan::Refuse => Err(Error::Other(format!(
                "the Go program has emptied {path} since this peer last ran, so its database may \
                 bring back removed pins and old expiries. To get the pinset from the other \
                 peers, move {} away. To keep the database, which is safe if no peer has run \
                 `state import` since, delete {}",
                data::path(self.config).display(),
                Record::path(&self.config.folder).display()
            ))),
            Plan::Ignore => {
                warn!(
                    target: "service",
                    "{path} has changes of a Go peer that this peer lacks. They are older than \
                     its database, and are ignored. {}",
                    self.how_to_prefer_it()
                );
                self.record(Some(heads), *is_related)
            }
            Plan::Merge => {
                info!(target: "service", "merging the changes that a Go peer has made in {path}");
                let heads = takeover::merge(&db, &self.source, progress)?;
                info!(
                    target: "service",
                    n_pins = db.len(Table::Values)?,
                    "merged the changes of the Go peer"
                );
                self.record(Some(&heads), true)
            }
            Plan::Replace => {
                warn!(
                    target: "service",
                    "a Go peer has run since this peer did, and the history in {path} has \
                     nothing in common with this peer's. The Go peer's pinset replaces the {} \
                     pins of this peer, which are kept as a backup",
                    db.len(Table::Values)?
                );
                drop(db);
                self.replace_database(knows_peers, false, progress)
            }
        }
    }

    /// Returns whether a peer with a database may start although the datastore cannot be read. It
    /// may if the datastore has never been read, and a retry would not help.
    fn may_ignore(&self, cause: &gostore::Error) -> bool {
        let was_read = self
            .record
            .as_ref()
            .is_some_and(|record| record.has_heads(&[]).is_some());
        let is_temporary = matches!(
            cause.fault,
            gostore::Fault::Locked | gostore::Fault::Sort(_)
        );
        !was_read && !is_temporary
    }

    /// Tells the operator how to use a datastore that is being ignored.
    pub(crate) fn how_to_prefer_it(&self) -> String {
        format!(
            "To use the Go peer's pins instead, stop the peer, and move {} and {} away",
            data::path(self.config).display(),
            Record::path(&self.config.folder).display()
        )
    }

    /// Builds a new database from the datastore, and installs it atomically. If it replaces a lost
    /// one, it records that loss, because the datastore lacks all later changes.
    fn replace_database(
        &self,
        knows_peers: bool,
        replaces_lost: bool,
        progress: &dyn Fn(f64),
    ) -> Result<(), Error> {
        let path = self.path();
        info!(target: "service", "taking over the pins of the Go peer in {path}");

        let build = |fill: Fill, is_stale: bool| {
            offline::rebuild(self.config, OldState::Keep, |db: &Db, scratch| {
                let source = Source {
                    scratch: scratch.to_owned(),
                    ..self.source.clone()
                };
                let heads = fill(db, &source, progress)?;
                if is_stale {
                    store::kv::write(db, |t| sync_state::set(t, false))?;
                }
                if replaces_lost {
                    store::kv::write(db, sync_state::record_loss)?;
                }
                Ok::<_, Error>((heads, db.len(Table::Values)?))
            })
        };

        let (heads, n_pins) = match build(takeover::copy, replaces_lost) {
            Err(Error::Compacted) => {
                let problem = format!(
                    "{path} has a history that ipfs-cluster-rs has compacted, so only a Rust \
                     peer that took part in that can complete the pinset"
                );
                if !knows_peers {
                    return Err(Error::Other(format!(
                        "{problem}, and this peer knows no other. Move {} away if it exists, run \
                         `state export -f pins.json`, and then `state import pins.json`",
                        data::path(self.config).display()
                    )));
                }

                warn!(
                    target: "service",
                    "{problem}. If there is none, stop all peers. On one, move {} away and run \
                     `state export -f pins.json` and `state import pins.json`. On the others, \
                     run `state cleanup`",
                    data::path(self.config).display()
                );
                build(takeover::merge, true)?
            }
            built => built?,
        };

        info!(
            target: "service",
            n_pins,
            "took over the pins of the Go peer; its files are unchanged"
        );
        self.record(Some(&heads), true)
    }

    fn heads(&self, progress: &dyn Fn(f64)) -> Result<Vec<Cid>, Error> {
        Ok(takeover::compare(&Mem::new(), &self.source, progress)?.heads)
    }

    fn record(&self, heads: Option<&[Cid]>, is_taken_over: bool) -> Result<(), Error> {
        Record::new(&self.fingerprint, heads, is_taken_over).write(&self.config.folder)
    }
}

/// The pins of a Go peer, read from its files.
pub(crate) type GoPins = Box<dyn Iterator<Item = Result<Pin, gostore::Error>>>;

/// Returns the pins of a Go peer in either mode, if this peer has none of its own yet. Creates no
/// database.
pub(crate) fn pending_pins(config: &Config) -> Result<Option<GoPins>, Error> {
    let path = data::path(config);
    if config.consensus() == Some(Consensus::Raft) && backups::is_go_state(&path) {
        offline::raft_folder(config).require_only_go_state()?;
        let (_, pins) = gostore::raft::read(&path, &scratch(config))?;
        return Ok(Some(Box::new(pins)));
    }

    match GoDatastore::find(config)? {
        Some(found) if !offline::has_database(config) => Ok(Some(Box::new(found.pins()?))),
        _ => Ok(None),
    }
}

/// Returns whether the [`pending_pins`] are older than a database that this peer once had.
pub(crate) fn are_pending_pins_stale(config: &Config) -> Result<bool, Error> {
    match GoDatastore::find(config)? {
        Some(found) => Ok(found.earlier_outcome(&drop)?.is_some()),
        None => Ok(false),
    }
}

/// Returns the directory for temporary files. The system's own may be in memory, so it is the
/// second choice.
pub(crate) fn scratch(config: &Config) -> PathBuf {
    match rustix::fs::access(&config.folder, rustix::fs::Access::WRITE_OK) {
        Ok(()) => config.folder.clone(),
        Err(_) => std::env::temp_dir(),
    }
}
