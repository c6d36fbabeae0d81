//! The settings that RPC clients may change: the bootstrap list, and the peers to stay connected to
//! from the start.
//!
//! The node never writes `service.json`, so it stores these changes in its own directory. If the
//! bootstrap list in `service.json` changes afterwards, that list applies again: the later edit
//! wins.

use std::path::{Path, PathBuf};

use cluster_config::{Embedded, read_text, write_private};
use cluster_types::Multiaddr;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::info;

use super::fetch::Searcher;
use super::peering::{MAX_PEERS, contacts};
use super::swarm::Swarm;
use crate::error::Error;

/// File name of the lists in the node's directory.
const FILE: &str = "peers.json";

/// Maximum number of addresses to which an edit may extend a list.
const MAX_ADDRS: usize = 1024;

/// The lists that are in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lists {
    /// The bootstrap list of `service.json`, from which `bootstrap` was derived.
    configured_bootstrap: Vec<Multiaddr>,
    pub(crate) bootstrap: Vec<Multiaddr>,
    /// Kubo's `Peering.Peers`, as addresses that end in `/p2p/ID`.
    pub(crate) peering: Vec<Multiaddr>,
}

/// The lists and their file.
pub(crate) struct PeerLists {
    path: PathBuf,
    /// An edit holds the lock until the file is written, so that the file has the result of the
    /// last edit.
    lists: Mutex<Lists>,
}

impl PeerLists {
    /// Loads the lists from the node's directory. Performs blocking I/O.
    pub(crate) fn open(dir: &Path, configured: &[Multiaddr]) -> Result<Self, Error> {
        let path = dir.join(FILE);
        let unedited = |peering| Lists {
            configured_bootstrap: configured.to_vec(),
            bootstrap: configured.to_vec(),
            peering,
        };
        if !path.exists() {
            return Ok(Self {
                path,
                lists: Mutex::new(unedited(Vec::new())),
            });
        }

        let name = path.display().to_string();
        let text = read_text(&path).map_err(Error::start)?;
        let mut lists: Lists = serde_json::from_str(&text).map_err(|cause| {
            Error::Start(format!(
                "cannot read {name}: {cause}; correct or delete the file"
            ))
        })?;

        if lists.configured_bootstrap != configured {
            info!(
                target: "node",
                "the configured bootstrap list has changed and replaces the one in {name}"
            );
            lists = unedited(lists.peering);
            save(&path, &lists).map_err(Error::start)?;
        } else if lists.bootstrap != configured {
            info!(
                target: "node",
                "the bootstrap list was changed through the RPC API and is read from {name}"
            );
        }

        Ok(Self {
            path,
            lists: Mutex::new(lists),
        })
    }

    pub(crate) fn get(&self) -> Lists {
        self.lists.lock().clone()
    }

    /// Changes the lists, stores them, and passes the new bootstrap list on. Performs blocking I/O.
    pub(crate) fn edit<R>(
        &self,
        swarm: &Swarm,
        searcher: &Searcher,
        change: impl FnOnce(&mut Lists) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let mut current = self.lists.lock();
        let mut edited = current.clone();
        let result = change(&mut edited)?;

        for (what, count, limit) in [
            (
                "bootstrap addresses",
                edited.bootstrap.len(),
                MAX_ADDRS.max(current.bootstrap.len()),
            ),
            ("peering addresses", edited.peering.len(), MAX_ADDRS),
            ("peering peers", contacts(&edited.peering).len(), MAX_PEERS),
        ] {
            if count > limit {
                return Err(Error::message(format!(
                    "there would be {count} {what}, the limit is {limit}"
                )));
            }
        }

        if edited != *current {
            save(&self.path, &edited)?;
            swarm.replace_bootstrap(&current.bootstrap, &edited.bootstrap);
            *current = edited;
            searcher
                .select_routers(&current.bootstrap)
                .map_err(Error::message)?;
        }

        Ok(result)
    }
}

/// Adds the peers of Kubo's `Peering.Peers` to the lists of a stopped node. Performs blocking I/O.
pub fn adopt_peering(
    config: &Embedded,
    config_dir: &Path,
    addrs: &[Multiaddr],
) -> Result<(), Error> {
    let opened = PeerLists::open(&config.path(config_dir), &config.bootstrap)?;

    let mut lists = opened.get();
    for addr in addrs {
        if !lists.peering.contains(addr) {
            lists.peering.push(addr.clone());
        }
    }

    if lists.peering.len() > MAX_ADDRS || contacts(&lists.peering).len() > MAX_PEERS {
        return Err(Error::message(format!(
            "the node keeps at most {MAX_PEERS} peers with {MAX_ADDRS} addresses"
        )));
    }
    save(&opened.path, &lists)
}

fn save(path: &Path, lists: &Lists) -> Result<(), Error> {
    let text = serde_json::to_string_pretty(lists).map_err(Error::message)?;
    write_private(path, &format!("{text}\n")).map_err(Error::message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(port: u16) -> Vec<Multiaddr> {
        vec![format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()]
    }

    #[test]
    fn later_change_of_the_configuration_replaces_the_edited_bootstrap_list() {
        let dir = tempfile::tempdir().unwrap();
        let open = |port| PeerLists::open(dir.path(), &addrs(port)).unwrap().get();
        assert_eq!(open(1).bootstrap, addrs(1));
        let edited = Lists {
            configured_bootstrap: addrs(1),
            bootstrap: addrs(2),
            peering: addrs(3),
        };
        save(&dir.path().join(FILE), &edited).unwrap();
        assert_eq!(open(1), edited);
        assert_eq!((open(4).bootstrap, open(4).peering), (addrs(4), addrs(3)));
        assert_eq!(
            open(1).bootstrap,
            addrs(1),
            "the replaced edit does not come back"
        );
    }

    #[test]
    fn damaged_file_is_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        let error = PeerLists::open(dir.path(), &[]).err().unwrap().to_string();
        assert!(error.contains(FILE), "{error}");
    }
}
