//! The check of the files that a Go peer has left in the directory. It reads them in full, and
//! changes nothing.

use cluster_compat::config::{Config, Consensus};
use gostore::Fault;

use super::Finding;
use crate::daemon::takeover::{self, Error, GoDatastore};
use crate::daemon::{database_path, offline};

const SUBJECT: &str = "Go data";

/// Reports what the peer will do with the files of a Go peer, or has done. Performs blocking I/O.
pub(super) fn check(config: &Config, is_running: bool) -> Option<Finding> {
    let checked = match config.consensus() {
        Some(Consensus::Raft) => raft_log(config, is_running),
        _ => any_datastore(config),
    };
    checked.unwrap_or_else(|cause| Some(unreadable(cause)))
}

/// Returns the finding about files that could not be read.
fn unreadable(cause: Error) -> Finding {
    match cause {
        Error::Read(cause) if matches!(cause.fault, Fault::Locked) => Finding::warning(
            SUBJECT,
            format!("{cause}, so its pins were not checked"),
            "To check them before you swap the program, stop the peer and run doctor again.",
        ),
        Error::Read(cause) => Finding::failure(
            SUBJECT,
            cause.to_string(),
            format!("{}.", takeover::advice(&cause)),
        ),
        other => Finding::failure(SUBJECT, other.to_string(), ""),
    }
}

fn any_datastore(config: &Config) -> Result<Option<Finding>, Error> {
    let Some(found) = GoDatastore::find(config)? else {
        return Ok(None);
    };

    let path = found.path();
    let has_database = offline::has_database(config);
    let text = match found.recorded_outcome() {
        Some(true) if has_database => {
            format!("{path} has been taken over, and is needed only for a rollback")
        }
        Some(false) => {
            format!("{path} is ignored, because this peer got its pinset in another way")
        }
        _ => {
            let n_pins = count(found.pins()?)?;
            let action = if has_database {
                "compares with its own"
            } else {
                "takes over"
            };
            format!("{path} has {n_pins} pins, which the peer {action} when it starts")
        }
    };

    Ok(Some(Finding::ok(SUBJECT, text)))
}

fn raft_log(config: &Config, is_running: bool) -> Result<Option<Finding>, Error> {
    let path = database_path(config);
    if !store::backups::is_go_state(&path) {
        return Ok(None);
    }

    let (position, pins) = gostore::raft::read(&path, &takeover::scratch(config))?;
    let text = format!(
        "{} has {} pins, and its log ends at term {} and index {}. The cluster restarts once {} \
         of its {} members run ipfs-cluster-rs",
        path.display(),
        count(pins)?,
        position.term,
        position.index,
        position.members.len() / 2 + 1,
        position.members.len()
    );

    Ok(Some(if is_running {
        Finding::warning(
            SUBJECT,
            text,
            "Swap the program of the members that this peer's log names.",
        )
    } else {
        Finding::ok(SUBJECT, text)
    }))
}

fn count<T>(
    mut pins: impl Iterator<Item = Result<T, gostore::Error>>,
) -> Result<u64, gostore::Error> {
    pins.try_fold(0, |n_pins, pin| pin.map(|_| n_pins + 1))
}
