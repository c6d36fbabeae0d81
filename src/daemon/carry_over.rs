//! Keeps the file names, the tokens and the removed pins of a peer when its database is replaced.
//! The pinset has none of them, and a peer that runs alone could not get them back.
//!
//! All functions perform blocking I/O.

use cluster_compat::config::Config;
use state::removed::Log;
use store::pages::Scope;
use store::{Db, Error, KvRead, Salvage, backups, kv, tokens};
use tracing::warn;
use wire::tokens::Record;

use super::data;

/// Returns whether the closed database has file names, tokens or removed pins that can be read.
pub(super) fn is_needed(config: &Config) -> Result<bool, Error> {
    let Some(old) = open(config)? else {
        return Ok(false);
    };

    let has_any = |view: &dyn KvRead| -> Result<bool, Error> {
        let has_removed = !Log::Cluster.page(view, None, 1)?.is_empty();
        Ok(has_removed || state::files::has_names(view)? || !tokens::all(view)?.is_empty())
    };
    unless_damaged(kv::read(&Salvage::new(old), has_any))
}

/// Like [`copy`], from the closed database, which may be missing or damaged.
pub(super) fn copy_from_closed(config: &Config, next: &Db) -> Result<(), Error> {
    match open(config)? {
        Some(old) => copy(config, &old, next),
        None => Ok(()),
    }
}

/// Copies the intact file names, tokens and removed pins of `old` into the database that replaces it.
pub(super) fn copy(config: &Config, old: &Db, next: &Db) -> Result<(), Error> {
    kv::read(&Salvage::new(old.clone()), |view| {
        unless_damaged(copy_tokens(config, view, next))?;
        for log in unless_damaged(Log::all(view))? {
            unless_damaged(log.copy(view, next))?;
        }
        unless_damaged(state::files::copy_all(view, next))
    })
}

fn copy_tokens(config: &Config, old: &dyn KvRead, next: &Db) -> Result<(), Error> {
    let rows = tokens::all(old)?;
    if rows.is_empty() {
        return Ok(());
    }

    let cluster = unless_damaged(tokens::cluster(old))?;
    let cluster = cluster.unwrap_or_else(|| cluster_of(config));
    kv::write(next, |transaction| {
        for row in &rows {
            match serde_json::from_slice::<Record>(row) {
                Ok(record) => tokens::put(transaction, &record.token.id, row)?,
                Err(cause) => warn!(target: "service", "a damaged token is left out: {cause}"),
            }
        }
        tokens::set_carried_over(transaction, &cluster)
    })
}

/// Deletes the tokens of a replaced database if the peer starts in another cluster, whose members
/// would all accept them. Call this at each start, before the tokens are read.
pub(super) fn check_cluster(config: &Config, db: &Db) -> Result<(), Error> {
    let cluster = cluster_of(config);
    let is_same = kv::read(db, tokens::cluster)?.is_some_and(|last| last == cluster);
    let are_carried_over = kv::read(db, tokens::are_carried_over)?;

    if are_carried_over && !is_same {
        warn!(
            target: "service",
            "the state was replaced, and the cluster's secret or name has changed, so the earlier \
             tokens are deleted"
        );
        return kv::write(db, |transaction| {
            tokens::clean(transaction)?;
            tokens::set_cluster(transaction, &cluster)
        });
    }

    // A full disk must not keep the peer from starting. The next start tries again.
    if (are_carried_over || !is_same)
        && let Err(cause) = kv::write(db, |transaction| tokens::set_cluster(transaction, &cluster))
    {
        warn!(target: "service", "cannot record the cluster of the tokens: {cause}");
    }
    Ok(())
}

/// Returns a hash of the cluster's secret and name.
fn cluster_of(config: &Config) -> Vec<u8> {
    let secret = config.cluster.secret.unwrap_or_default();
    let identity = [&secret[..], config.crdt.cluster_name.as_bytes()].concat();
    wire::crdt_pb::node_cid(&identity).to_bytes()
}

/// Opens the database if an export could. Damage in its other tables does not matter.
fn open(config: &Config) -> Result<Option<Db>, Error> {
    let path = data::path(config);
    if !store::exists(&path) || backups::is_go_state(&path) {
        return Ok(None);
    }
    unless_damaged(data::open_checked(config, Scope::Pins).map(Some))
}

/// Damage is a reason to replace a database, so it must not prevent that.
fn unless_damaged<T: Default>(read: Result<T, Error>) -> Result<T, Error> {
    match read {
        Err(cause) if cause.is_damage() => {
            warn!(target: "service", "old file names, tokens or removed pins may be lost: {cause}");
            Ok(T::default())
        }
        read => read,
    }
}
