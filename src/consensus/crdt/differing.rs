//! On which keys another peer's set differs from the one here: digests of ranges show where to look, and the rows of those
//! ranges are compared.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use cluster_compat::types::PeerId;

use super::core::{self, share};
use super::digests::{Digests, differing, digest_of_entry};
use super::taker::{Answer, MAX_RANGES, digests_of};
use crate::net::Network;
use crate::store::{Db, kv};
use crate::wire::set_pb::{Entry, Frame, Request};

/// Keys that are found at most. With more of them a list of all pins costs no more.
const MAX_KEYS: usize = 100_000;

/// The keys whose living adds differ; `None` where those are too many.
pub(super) async fn keys(
    network: &Network,
    db: &Db,
    digests: &Arc<Digests>,
    peer: PeerId,
) -> Result<Option<Vec<String>>, String> {
    let theirs = digests_of(network, peer).await?;
    let (own_db, own_digests) = (db.clone(), Arc::clone(digests));
    let ours = tokio::task::spawn_blocking(move || own_digests.list(&own_db)).await;
    let ours = ours.map_err(|cause| cause.to_string())?.map_err(|cause| cause.to_string())?;
    let mut found = Vec::new();
    for ranges in differing(&ours, &theirs).chunks(MAX_RANGES) {
        let request = Request::Rows { ranges: ranges.to_vec(), after: String::new() };
        let mut answer = Answer::of(network, peer, &request).await?;
        for range in ranges {
            let mut after = String::new();
            loop {
                let Frame::Rows(rows) = answer.next().await? else {
                    return Err(format!("{peer} sent no rows of a range"));
                };
                let last = rows.last().map(|last| last.key.clone());
                let ours = until(db.clone(), range.clone(), after, last.clone()).await?;
                found.extend(between(&ours, &rows));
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

/// The keys of a range here after one, up to another one or to its end.
async fn until(db: Db, range: String, after: String, last: Option<String>) -> Result<Vec<Entry>, String> {
    let read = tokio::task::spawn_blocking(move || {
        let mut found = Vec::new();
        kv::read(&db, |view| {
            share::each(view, &range, &after, &mut |entry| {
                if last.as_ref().is_some_and(|last| entry.key > *last) || found.len() > MAX_KEYS {
                    return ControlFlow::Break(());
                }
                found.push(entry);
                ControlFlow::Continue(())
            })
        })?;
        Ok::<_, core::Error>(found)
    });
    read.await.map_err(|cause| cause.to_string())?.map_err(|cause| cause.to_string())
}

/// The keys that one of two lists lacks, or has with other adds.
fn between(ours: &[Entry], theirs: &[Entry]) -> Vec<String> {
    let mut digests: BTreeMap<&str, [Option<u128>; 2]> = BTreeMap::new();
    for (side, entries) in [ours, theirs].into_iter().enumerate() {
        for entry in entries {
            digests.entry(&entry.key).or_default()[side] = Some(digest_of_entry(entry));
        }
    }
    digests.into_iter().filter(|(_, [one, other])| one != other).map(|(key, _)| key.to_owned()).collect()
}
