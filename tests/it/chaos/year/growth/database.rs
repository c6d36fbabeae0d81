//! Measures the parts of a peer's database that grow with every change, by design.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use store::{Db, Table};

use crate::chaos::machine::Machine;

const MAP_SIZE_BYTES: u64 = 1 << 30;

/// What the database keeps of past changes.
pub(super) struct Records {
    /// The size of the event log, which drops its oldest events at 32 MiB.
    pub(super) event_log_kib: u64,
    /// The number of changes of which only the hash or the id remains.
    pub(super) n_change_ids: u64,
}

/// Returns the limits at which a peer compacts its history. With the defaults, a few dozen small
/// files need years to reach them. With these, they need about two months.
pub(in crate::chaos::year) fn compaction_settings() -> Vec<(&'static str, String)> {
    vec![
        ("CLUSTER_CRDT_COMPACTION_MINHISTORYBYTES", "2097152".into()),
        ("CLUSTER_RAFT_SNAPSHOTTHRESHOLD", "512".into()),
        ("CLUSTER_RAFT_TRAILINGLOGS", "1024".into()),
    ]
}

/// Reads a copy of the databases, because only the peer may open its own.
pub(super) fn records_of(machine: &Machine) -> Records {
    let mut records = Records {
        event_log_kib: 0,
        n_change_ids: 0,
    };

    for name in ["peer/lmdb", "peer/raft"] {
        let directory = machine.disk.outside_path(name);
        if !directory.join("data.mdb").exists() {
            continue;
        }

        let copy = tempfile::tempdir().unwrap();
        machine.peer.signal(Signal::STOP);
        copy_database(&directory, copy.path());
        machine.peer.signal(Signal::CONT);

        let db = Db::open(copy.path(), MAP_SIZE_BYTES).unwrap();
        records.event_log_kib += db.bytes_of(Table::Events).unwrap() / 1024;
        records.n_change_ids += db.len(Table::Merged).unwrap();
        records.n_change_ids += db.len(Table::RaftRecent).unwrap();
    }
    records
}

fn copy_database(from: &Path, to: &Path) {
    for name in ["data.mdb", "wal"] {
        if from.join(name).exists() {
            fs::copy(from.join(name), to.join(name)).unwrap();
        }
    }
}
