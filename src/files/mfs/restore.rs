//! Copies a replicated root into this peer's MFS.

use std::cmp::Reverse;
use std::collections::HashSet;

use cluster_api::{Error, MfsWrite, Result};
use cluster_types::api::phrases::MFS_GAPS_KEY;
use cluster_types::{Cid, Claim, PartyKind, Pin, PinQuery};
use placement::has_mfs_gaps;

use super::directories::Pruner;
use super::order::ordinal_of;
use super::{MfsReplicator, RIVAL_KEY, describe_gaps, directories};

impl MfsReplicator {
    /// Copies the entries of a replicated root into the local MFS, and returns the pin of that
    /// root. `peer` is the CID of the root, or names a peer or a daemon whose newest root is meant.
    pub async fn restore(&self, peer: &str) -> Result<Pin> {
        let (own, _) = self.parties().await?;
        let current = self.history()?.unwrap_or_default().pinned();
        let is_wanted = |pin: &Pin, claim: &Claim| {
            let is_named =
                claim.peername == peer || claim.party.id().split('/').next() == Some(peer);
            let is_current = claim.party == own && current.contains(&pin.cid);
            claim.party.kind() == PartyKind::Mfs
                && (is_named && !is_current || pin.cid.to_string() == peer)
        };

        let mut query = PinQuery::default();
        let mut pins = Vec::new();
        loop {
            let mut page = self.writer.reader.find_pins(query.clone()).await?;
            page.items
                .retain(|pin| pin.claims().iter().any(|claim| is_wanted(pin, claim)));
            pins.append(&mut page.items);
            let Some(cursor) = page.next else { break };
            query.cursor = cursor;
        }

        let n_current = sort_by_preference(&mut pins);
        let Some(newest) = pins.first() else {
            return Err(Error::bad_request(format!(
                "the pinset has no MFS root of another daemon for the peer {peer:?}; MFS roots \
                 are the pins whose names start with mfs/"
            )));
        };
        refuse_ambiguous(newest, &pins, peer)?;

        let (latest, older) = pins.split_at(n_current);
        self.connect_daemons.notify_one();
        let (pin, root) = match self.newest_with_replica(latest).await {
            Some(pin) => (pin.clone(), pin.cid),
            None if newest.cid.to_string() == peer => {
                let part = Box::pin(self.available_part(newest)).await?;
                part.ok_or_else(|| Error::internal(incomplete(newest, peer)))?
            }
            None => {
                let available = self.newest_with_replica(older).await;
                return Err(unavailable(newest, available, peer));
            }
        };

        self.on_write(MfsWrite::Starting).await;
        let is_own = pin.claims().iter().any(|claim| claim.party == own);
        let is_rival = is_own && !current.contains(&pin.cid);
        let copied = if is_rival {
            Box::pin(self.merge(root)).await
        } else {
            directories::copy(&self.ipfs, root).await
        };
        self.on_write(MfsWrite::Finished).await;
        copied?;

        // The files that were left out may return with their peers.
        if is_rival && root == pin.cid {
            let restored = latest.iter().map(ordinal_of).max();
            self.settle(restored.unwrap_or_default()).await?;
        }
        Ok(pin)
    }

    /// Builds a root of those entries that the online daemons have. Returns it after a copy of the
    /// pin that names the others. A flush is confirmed although content that it links to is not.
    async fn available_part(&self, pin: &Pin) -> Result<Option<(Pin, Cid)>> {
        let mut pruner = Pruner {
            ipfs: &self.ipfs,
            daemons: &self.daemons,
            is_foreign: true,
            complete: HashSet::new(),
            gaps: Vec::new(),
        };
        let root = pruner.prune(pin.cid, None, String::new()).await?;

        let mut pin = pin.clone();
        if !pruner.gaps.is_empty() {
            let metadata = pin.options.metadata.get_or_insert_default();
            metadata.insert(MFS_GAPS_KEY.to_owned(), describe_gaps(&pruner.gaps));
        }
        Ok(root.map(|root| (pin, root)))
    }
}

/// Sorts the roots of a peer, and returns how many at the front have its latest writes. Those are
/// the newest whole root, and then the roots without its unavailable entries.
fn sort_by_preference(roots: &mut [Pin]) -> usize {
    // The ordinals of earlier releases have whole seconds. Within one, a root with gaps is pinned
    // after the whole one, and an update after its source.
    let updated: Vec<_> = roots
        .iter()
        .filter_map(|root| root.options.pin_update)
        .collect();
    roots.sort_by_cached_key(|root| {
        let is_updated = updated.contains(&root.cid);
        (Reverse(ordinal_of(root)), is_updated, !has_mfs_gaps(root))
    });

    let whole = roots.iter().position(|root| !has_mfs_gaps(root));
    let Some(whole) = whole else {
        return roots.len().min(1);
    };
    roots[..=whole].rotate_right(1);
    whole + 1
}

fn incomplete(root: &Pin, peer: &str) -> String {
    format!(
        "no online peer has all of {}, the MFS root of {peer:?}",
        root.cid
    )
}

/// A part or an `older` root is only offered, because it would be in the way of the whole.
fn unavailable(newest: &Pin, older: Option<&Pin>, peer: &str) -> Error {
    let mut message = incomplete(newest, peer);
    message += "; start the peers that have it, or give its CID to restore the files that are left";
    if let Some(older) = older {
        message += &format!(
            ", or give the CID {} to restore the version of {}, which lacks the later changes",
            older.cid, older.timestamp
        );
    }
    Error::internal(message)
}

/// Fails if the `newest` root of a peer may be a rollback from another of its `roots`.
fn refuse_ambiguous(newest: &Pin, roots: &[Pin], peer: &str) -> Result<()> {
    let metadata = newest.options.metadata.as_ref();
    let rival = metadata.and_then(|metadata| metadata.get(RIVAL_KEY));
    let Some(rival) = roots
        .iter()
        .find(|root| Some(&root.cid.to_string()) == rival)
    else {
        return Ok(());
    };

    Err(Error::bad_request(format!(
        "the MFS of {peer:?} has the root {}, but may have lost files of its earlier root {}; \
         compare them with `ls`, and give one of these CIDs",
        newest.cid, rival.cid
    )))
}

#[cfg(test)]
mod tests {
    use cluster_types::go::time::Time;

    use super::*;

    #[test]
    fn only_roots_with_the_latest_writes_are_restored_by_name() {
        for older_at in [1, 2] {
            let root = |n: u8, seconds| Pin {
                timestamp: Time::from_unix(seconds, 0),
                ..Pin::new(wire::crdt_pb::node_cid(&[n]))
            };
            let older = root(0, older_at);
            let mut whole = root(1, 2);
            whole.options.pin_update = Some(older.cid);
            let mut pruned = root(2, 2);
            pruned.options.metadata = Some([(MFS_GAPS_KEY.to_owned(), "/a".to_owned())].into());
            let expected = [whole.cid, pruned.cid, older.cid];

            let mut roots = [older, whole, pruned];
            assert_eq!(sort_by_preference(&mut roots), 2);
            assert_eq!(roots.map(|root| root.cid), expected);
        }
    }
}
