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
