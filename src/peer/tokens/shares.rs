//! Stores the tokens of shares, and changes their states.

use std::sync::Arc;

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, CreatedToken, Token, TokenRequest};
use tokio::sync::watch;
use tracing::info;
use wire::tokens::{Record, SharePlace, ShareState};

use super::registry::Snapshot;
use super::set::{self, MAX_SHARE_BYTES, MAX_TOKENS, TokenSet};
use super::{Tokens, issue, unauthorized};
use crate::tokens::share::Share;

/// The most that the state of a share adds to its record.
const MAX_STATE_BYTES: usize = 350;

/// The token of a share that is not stored yet.
pub struct NewShare {
    record: Record,
    secret: String,
}

impl NewShare {
    /// Creates a token that can do nothing but read `share`.
    pub fn issue(request: &TokenRequest, share: String, creator: &str) -> Self {
        let (record, secret) = set::into_share(issue(request, &[], creator), share);
        Self { record, secret }
    }

    pub const fn token(&self) -> &Token {
        &self.record.token
    }
}

/// A subscription to the changes of the tokens.
pub struct TokenChanges(watch::Receiver<Arc<Snapshot>>);

impl TokenChanges {
    /// Waits until the tokens have changed since the last call.
    pub async fn changed(&mut self) {
        // The sender lasts as long as the peer.
        let _ = self.0.changed().await;
    }
}

impl Tokens {
    pub async fn create_share(
        &self,
        NewShare { mut record, secret }: NewShare,
        state: ShareState,
        place: Option<SharePlace>,
    ) -> Result<CreatedToken> {
        let share = record.share.clone();
        record.link = Some(state);
        record.place = place;
        let created = self.store((record, secret)).await?;

        info!(target: "cluster", "created the link {} to {share}", created.details.name);
        Ok(created)
    }

    /// Like [`Self::verify`], for nothing but a share.
    pub async fn verify_share(&self, secret: &str) -> Result<Share> {
        if !set::is_share(secret) {
            return Err(unauthorized("this is not the secret of a link"));
        }

        let token = self.find_active(secret).await?;
        self.share(&token.id)
            .ok_or_else(|| unauthorized("this peer does not know what the link shares"))
    }

    pub fn share(&self, id: &str) -> Option<Share> {
        Share::of(self.registry.snapshot().set.record(id)?)
    }

    /// Returns the shares that are neither revoked nor expired.
    pub fn active_shares(&self) -> Vec<Share> {
        let now = Time::now();
        let snapshot = self.registry.snapshot();
        let records = snapshot.set.records();
        records
            .filter(|record| record.token.is_active(now))
            .filter_map(Share::of)
            .collect()
    }

    /// Returns whether a share depends on the pin of a CID.
    pub fn has_shares_to(&self, cid: &Cid) -> bool {
        self.registry.snapshot().shared.contains(cid)
    }

    /// Returns whether any token is a share.
    pub fn has_shares(&self) -> bool {
        let snapshot = self.registry.snapshot();
        snapshot
            .set
            .records()
            .any(|record| !record.share.is_empty())
    }

    pub fn subscribe(&self) -> TokenChanges {
        TokenChanges(self.registry.subscribe())
    }

    /// Stores shares that were changed. One whose record has changed since it was read is skipped.
    pub async fn update_shares(&self, shares: Vec<Share>) -> Result<()> {
        if shares.is_empty() {
            return Ok(());
        }

        let changed = self.change(move |set| {
            let mut records = Vec::new();
            for share in shares {
                if let Some(mut record) = set.record(&share.token.id).cloned()
                    && share.store_in(&mut record)
                {
                    records.push(record);
                }
            }
            Ok(records)
        });
        changed.await.map(drop)
    }
}

/// Fails if the records would no longer fit into one message with a further share.
pub(super) fn check_room_for(new: &Record, set: &TokenSet) -> Result<()> {
    if new.share.is_empty() {
        return Ok(());
    }

    let shares = set.records().filter(|record| !record.share.is_empty());
    let n_bytes: usize = shares.chain([new]).map(n_share_bytes).sum();
    if n_bytes > MAX_TOKENS * MAX_SHARE_BYTES {
        return Err(Error::bad_request(
            "the cluster has too many links with long paths; a link counts until a week after it \
             has expired",
        ));
    }
    Ok(())
}

/// Returns the most that a share adds to the record of its token.
fn n_share_bytes(record: &Record) -> usize {
    let moved = record.place.as_ref().and_then(|place| place.moved.as_ref());
    let n_moved_bytes = moved.map_or(0, |moved| moved.path.len() + MAX_STATE_BYTES);
    record.share.len() + MAX_STATE_BYTES + n_moved_bytes
}
