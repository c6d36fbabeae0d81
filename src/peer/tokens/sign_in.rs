//! Sign-in links, with which a new device gets the access of an existing token.
//!
//! A link has a token of its own, which opens nothing. Redeeming the link revokes that token, and
//! creates a further one with the name of the existing token. Claims and quotas belong to the name,
//! so all devices share them, and revoking the name ends them all.

use cluster_api::{Error, Result};
use cluster_types::go::time::{Duration, Time};
use cluster_types::{CreatedToken, Scope, TokenRequest, token_id_of};
use tracing::info;
use wire::tokens::Record;

use super::set::{self, TokenSet};
use super::{Tokens, check_limit, issue, unknown_token};

const LIFETIME: Duration = Duration::from_hours(24);

impl Tokens {
    /// Creates the token of a sign-in link for the oldest active token with this name.
    pub async fn create_sign_in(&self, name: &str, creator: &str) -> Result<CreatedToken> {
        let token_id = oldest_named(&self.registry.snapshot().set, name)?;
        let request = TokenRequest {
            name: format!("sign-in-{}", hex::encode(rand::random::<[u8; 4]>())),
            scope: Scope::Read,
            expire_in: Some(LIFETIME),
        };

        let link = set::into_sign_in(issue(&request, &[], creator), &token_id);
        let created = self.store(link).await?;
        info!(target: "cluster", "created a sign-in link for the token {name}");
        Ok(created)
    }

    /// Ends a sign-in link, and returns the token for its device.
    pub async fn sign_in(&self, secret: &str) -> Result<CreatedToken> {
        let token_id = set::signs_in_as(secret).ok_or_else(ended)?.to_owned();
        self.find_active(secret).await.map_err(|_| ended())?;
        let link_id = token_id_of(secret).ok_or_else(ended)?.to_owned();

        let snapshot = self.registry.snapshot();
        let (device, secret) = for_device(snapshot.set.record(&token_id).ok_or_else(ended)?);
        let details = device.token.clone();

        // Changes are serialised, so only one of several requests finds the link active.
        let changed = self.change(move |set| {
            let now = Time::now();
            let active = |id: &str| set.record(id).filter(|record| record.token.is_active(now));
            active(&token_id).ok_or_else(ended)?;
            check_limit(set)?;

            let mut link = active(&link_id).ok_or_else(ended)?.clone();
            link.token.revoked_at = Some(now.truncate_to_secs());
            Ok(vec![link, device])
        });
        let (_, warning) = changed.await?;

        info!(target: "cluster", "a device has signed in with the token {}", details.name);
        Ok(CreatedToken {
            token: secret,
            details,
            warning,
        })
    }
}

/// Returns the ID of the oldest active token with a name, if its limits are known.
fn oldest_named(set: &TokenSet, name: &str) -> Result<String> {
    let now = Time::now();
    let named = set.records().filter(|record| {
        let is_link = !record.share.is_empty() || record.publish == [set::SIGN_IN];
        record.token.name == name && record.token.is_active(now) && !is_link
    });
    let oldest = named.min_by_key(|record| record.token.created_at);
    let oldest = oldest.ok_or_else(|| unknown_token(name))?;

    // A release that drops the creator of a record drops its limits too.
    if oldest.created_by.is_empty() {
        return Err(Error::bad_request(format!(
            "the token {name} comes from an earlier release; revoke it, and create it again"
        )));
    }
    Ok(oldest.token.id.clone())
}

/// Creates a token with the name, the access and the expiry of another.
fn for_device(original: &Record) -> (Record, String) {
    let request = TokenRequest {
        name: original.token.name.clone(),
        scope: original.token.scope,
        expire_in: None,
    };
    let creator = format!("token:{}", request.name);

    let (mut record, secret) = issue(&request, &original.publish, &creator);
    record.token.expires_at = original.token.expires_at;
    (record, secret)
}

fn ended() -> Error {
    Error::absent("this sign-in link has been used or has expired; ask for a new one")
}
