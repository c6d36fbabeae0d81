//! Gives the node Kubo's peer ID, swarm key, IPNS keys and IPNS records. No key that the node had
//! is destroyed.

use std::path::{Path, PathBuf};

use ::blockstore::Repo;
use ::node::keystore::Keystore;
use ::node::swarm_key;
use cluster_compat::config::{Config, Identity, read_text};

use super::repository::Repository;
use super::{Error, Leftovers, in_file};

fn identity_path(config: &Config) -> PathBuf {
    config.embedded.path(&config.folder).join(::node::IDENTITY)
}

/// Returns the node's identity, if it has one that is not Kubo's.
fn other_identity(kubo: &Repository, path: &Path) -> Result<Option<Identity>, Error> {
    if !path.exists() {
        return Ok(None);
    }

    let own = Identity::parse(&read_text(path)?).map_err(in_file(path))?;
    Ok((own.id != kubo.identity.id).then_some(own))
}

/// Fails if the node cannot become Kubo's successor.
pub(super) fn check(kubo: &Repository, config: &Config) -> Result<(), Error> {
    let node_dir = config.embedded.path(&config.folder);
    let is_same_directory = node_dir
        .canonicalize()
        .is_ok_and(|own| kubo.dir.canonicalize().is_ok_and(|other| own == other));
    if is_same_directory {
        return Err(Error::SameDirectory(kubo.dir.clone()));
    }

    let own_key = swarm_key::find(&config.embedded, &config.folder)?;
    if own_key
        .zip(kubo.swarm_key)
        .is_some_and(|(own, other)| own != other)
    {
        return Err(Error::OtherSwarmKey);
    }

    match other_identity(kubo, &identity_path(config))? {
        Some(own) if !config.blockstore.directories.is_empty() => {
            Err(Error::OwnedDirectories(own.id))
        }
        _ => Ok(()),
    }
}

/// Returns the number of keys that were taken over, without `self`.
pub(super) fn install(
    kubo: &Repository,
    config: &Config,
    repo: &Repo,
    left: &mut Leftovers,
) -> Result<usize, Error> {
    if let Some(key) = &kubo.swarm_key {
        swarm_key::save(&config.folder, key)?;
        swarm_key::require(&config.folder)?;
    }

    let path = identity_path(config);
    if let Some(own) = other_identity(kubo, &path)? {
        let kept = path.with_file_name(format!("identity-{}.json", own.id));
        own.save(&kept).map_err(in_file(&kept))?;
        left.remarks.push(format!(
            "the node's earlier peer ID, whose key is now in {}",
            kept.display()
        ));
    }
    kubo.identity.save(&path).map_err(in_file(&path))?;

    let keystore = Keystore::new(repo.dir());
    let mut n_keys = 0;
    for (name, key) in &kubo.keys {
        let stored = keystore.get(name).and_then(|own| match own {
            Some(own) if own.peer() == key.peer() => Ok(()),
            _ => keystore.insert(name, key),
        });
        match stored {
            Ok(()) => n_keys += 1,
            Err(cause) => left.lose(format!(
                "the IPNS key {name:?}: {cause}; rename it with `ipfs key rename`"
            )),
        }
    }

    for (name, record) in &kubo.data.records {
        if let Err(cause) = ::node::adopt_record(repo, name, record) {
            left.lose(format!(
                "the IPNS record of {name} and its sequence number: {cause}"
            ));
        }
    }
    Ok(n_keys)
}
