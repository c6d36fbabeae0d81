//! Finds the keys on which another peer's set differs from the local set. Range digests are
//! compared first, and then the entries of the ranges that differ.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use cluster_types::PeerId;
use net::Network;
use store::{Db, kv};

use crate::core::{self, snapshot_export};
use crate::protocol::set_pb::{Frame, Request};
use crate::snapshot::digests::{Digests, differing_ranges, digest_of_entry};
use crate::snapshot::response::{Response, fetch_digests};
use crate::snapshot::rows::MAX_RANGES;
use crate::transfer_error::{BadResponse, TransferError};

/// Maximum number of differing keys to report. With more differences, it is just as cheap for the
/// caller to list all pins of both peers.
const MAX_KEYS: usize = 100_000;

/// Maximum number of adds of one key that are compared.
const MAX_ADDS: usize = 100_000;

/// A key and the digest of its adds.
type Row = (String, u128);

/// Returns the keys whose live adds differ between this peer and `peer`, or `None` if there are too
/// many.
pub(crate) async fn keys(
    network: &Network,
    db: &Db,
    digests: &Arc<Digests>,
    peer: PeerId,
) -> Result<Option<Vec<String>>, TransferError> {
    let remote = fetch_digests(network, peer).await?;
    let own_db = db.clone();
    let own_digests = Arc::clone(digests);
    let local = tokio::task::spawn_blocking(move || own_digests.list(&own_db)).await??;

    let mut found = Vec::new();
    for ranges in differing_ranges(&local, &remote).chunks(MAX_RANGES) {
        let request = Request::Rows {
            ranges: ranges.to_vec(),
            after: String::new(),
        };
        let mut response = Response::of(network, peer, &request).await?;

        for range in ranges {
            let mut after = String::new();
            loop {
                let rows = next_rows(&mut response).await;
                let Some(rows) = rows.map_err(|cause| cause.with_peer(peer))? else {
                    return Ok(None);
                };

                let last = rows.last().map(|(key, _)| key.clone());
                let local = local_rows(db.clone(), range.clone(), after, last.clone()).await?;
                found.extend(differing_keys(&local, &rows));
                if found.len() > MAX_KEYS {
                    return Ok(None);
                }

                let Some(last) = last else { break };
                after = last;
            }
        }
    }

    Ok(Some(found))
}

/// Reads the next keys of a response and computes their digests. Returns `None` if a key has too
/// many adds.
async fn next_rows(response: &mut Response) -> Result<Option<Vec<Row>>, TransferError> {
    let mut nodes = Vec::new();
    while nodes.len() <= MAX_ADDS {
        let (Frame::Rows(rows), is_partial) = response.next().await? else {
            return Err(BadResponse::MissingRows.into());
        };
        if is_partial && rows.is_empty() {
            return Err(BadResponse::EmptyPart.into());
        }

        let mut found = Vec::new();
        for entry in rows {
            nodes.extend(entry.adds.into_iter().map(|add| add.node));
            if !is_partial {
                let all_nodes = std::mem::take(&mut nodes);
                let digest = digest_of_entry(&entry.key, all_nodes.iter().map(Vec::as_slice));
                found.push((entry.key, digest));
            }
        }

        if !is_partial {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Returns the local keys of `range` with their digests, from `after` (exclusive) to `last`
/// (inclusive) or the end of the range.
async fn local_rows(
    db: Db,
    range: String,
    after: String,
    last: Option<String>,
) -> Result<Vec<Row>, TransferError> {
    let read = tokio::task::spawn_blocking(move || {
        let mut found = Vec::new();
        kv::read(&db, |view| {
            snapshot_export::each(view, &range, &after, &mut |entry| {
                if last.as_ref().is_some_and(|last| entry.key > *last) || found.len() > MAX_KEYS {
                    return ControlFlow::Break(());
                }

                let digest = digest_of_entry(&entry.key, entry.nodes());
                found.push((entry.key, digest));
                ControlFlow::Continue(())
            })
        })?;
        Ok::<_, core::Error>(found)
    });

    Ok(read.await??)
}

/// Returns the keys that are in only one of two lists, or that have different digests in them.
fn differing_keys(local: &[Row], remote: &[Row]) -> Vec<String> {
    let mut digests: BTreeMap<&str, [Option<u128>; 2]> = BTreeMap::new();
    for (side, entries) in [local, remote].into_iter().enumerate() {
        for (key, digest) in entries {
            digests.entry(key).or_default()[side] = Some(*digest);
        }
    }

    digests
        .into_iter()
        .filter(|(_, [one, other])| one != other)
        .map(|(key, _)| key.to_owned())
        .collect()
}
