//! Copies a replicated root into this peer's MFS.

use std::cmp::Reverse;

use cluster_api::{Error, MfsWrite, Result};
use cluster_types::{Claim, PartyKind, Pin, PinQuery};

use super::{MfsReplicator, RIVAL_KEY, directories};
use crate::placement::has_mfs_gaps;

impl MfsReplicator {
    /// Copies the entries of a replicated root into the local MFS, and returns the pin of that
    /// root. `peer` is the CID of the root, or names a peer or a daemon whose newest root is meant.
    pub(crate) async fn restore(&self, peer: &str) -> Result<Pin> {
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

        pins.sort_by_key(|pin| Reverse(pin.timestamp));
        // A root without unavailable entries is pinned after the whole one, which may have
        // become complete since.
        if let Some(whole) = pins.iter().position(|pin| !has_mfs_gaps(pin)) {
            pins[..=whole].rotate_right(1);
        }
        if let Some(newest) = pins.first() {
            refuse_ambiguous(newest, &pins, peer)?;
        }

        let Some(pin) = self.newest_with_replica(&pins).await else {
            return Err(match pins.first() {
                Some(pin) => Error::internal(format!(
                    "no online peer has all of {}, the MFS root of {peer:?}",
                    pin.cid
                )),
                None => Error::bad_request(format!(
                    "the pinset has no MFS root of another daemon for the peer {peer:?}; MFS \
                     roots are the pins whose names start with mfs/"
                )),
            });
        };

        self.connect_daemons.notify_one();
        self.on_write(MfsWrite::Starting).await;
        let copied = directories::copy(&self.ipfs, pin.cid).await;
        self.on_write(MfsWrite::Finished).await;
        copied.map(|()| pin.clone())
    }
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
