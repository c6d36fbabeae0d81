//! The scoped API tokens that a peer knows, stored in [`Table::Meta`].

use std::ops::ControlFlow;

use super::{Error, KvRead, KvWrite, Table, meta};

/// Returns the JSON records of all API tokens.
pub fn all(view: &dyn KvRead) -> Result<Vec<Vec<u8>>, Error> {
    let mut rows = Vec::new();
    view.scan(Table::Meta, meta::TOKEN_PREFIX, None, &mut |_, row| {
        rows.push(row.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}

/// Inserts or overwrites the record of an API token.
pub fn put(transaction: &mut dyn KvWrite, id: &str, record: &[u8]) -> Result<(), Error> {
    transaction.put(
        Table::Meta,
        &[meta::TOKEN_PREFIX, id.as_bytes()].concat(),
        record,
    )
}

/// Deletes the record of an API token.
pub fn remove(transaction: &mut dyn KvWrite, id: &str) -> Result<(), Error> {
    transaction
        .delete(Table::Meta, &[meta::TOKEN_PREFIX, id.as_bytes()].concat())
        .map(drop)
}

/// Deletes all token records. The peer may join another cluster next, which must not inherit them.
pub fn clean(transaction: &mut dyn KvWrite) -> Result<(), Error> {
    let mut keys = Vec::new();
    transaction.scan(Table::Meta, meta::TOKEN_PREFIX, None, &mut |key, _| {
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    })?;

    for key in &keys {
        transaction.delete(Table::Meta, key)?;
    }
    Ok(())
}

/// Returns the cluster that the tokens belong to. Earlier releases have not recorded it.
pub fn cluster(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view
        .get(Table::Meta, meta::TOKENS_CLUSTER)?
        .map(<[u8]>::to_vec))
}

/// Returns whether the tokens come from a replaced database, and the peer has not started since.
pub fn are_carried_over(view: &dyn KvRead) -> Result<bool, Error> {
    view.has(Table::Meta, meta::TOKENS_CARRIED_OVER)
}

/// Records that the tokens come from a replaced database of a cluster.
pub fn set_carried_over(transaction: &mut dyn KvWrite, cluster: &[u8]) -> Result<(), Error> {
    transaction.put(Table::Meta, meta::TOKENS_CLUSTER, cluster)?;
    transaction.put(Table::Meta, meta::TOKENS_CARRIED_OVER, b"")
}

/// Records that the peer runs with the tokens in a cluster.
pub fn set_cluster(transaction: &mut dyn KvWrite, cluster: &[u8]) -> Result<(), Error> {
    transaction.delete(Table::Meta, meta::TOKENS_CARRIED_OVER)?;
    transaction.put(Table::Meta, meta::TOKENS_CLUSTER, cluster)
}
