//! Stores the quotas of guests in the records of their tokens.
//!
//! A quota belongs to a name, like the guest's pins. So any record with that name may hold it, and
//! a new token inherits it.

use std::collections::{BTreeSet, HashMap};

use cluster_api::{Error, Result};
use cluster_types::go::quote::quote;
use cluster_types::go::size;
use cluster_types::go::time::Time;
use cluster_types::{CreatedToken, NO_QUOTA, Party, Scope, TokenRequest};
use tracing::info;
use wire::tokens::{Quota, Record};

use super::set::{OWN, TokenSet};
use super::{Tokens, issue, log_created, unknown_token};

/// Returns the latest setting of each name that has one.
pub(super) fn by_name(set: &TokenSet) -> HashMap<String, Quota> {
    let mut quotas = HashMap::<String, Quota>::new();
    for record in set.records() {
        if let Some(quota) = record.quota {
            let latest = quotas.entry(record.token.name.clone()).or_insert(quota);
            *latest = quota.max(*latest);
        }
    }
    quotas
}

impl Tokens {
    /// Returns the quota of a guest, if she has one.
    pub(crate) fn quota_of(&self, guest: &Party) -> Option<u64> {
        self.registry.snapshot().quotas.get(guest.id())?.bytes
    }

    /// Returns the guests who have a quota or have had one.
    pub(crate) fn guests_with_quota(&self) -> Vec<Party> {
        let snapshot = self.registry.snapshot();
        let names = snapshot.quotas.keys();
        names.map(|name| Party::token(name)).collect()
    }

    /// Returns the names of the active tokens with the scope `own`.
    pub fn active_guests(&self) -> BTreeSet<String> {
        let snapshot = self.registry.snapshot();
        let now = Time::now();
        let records = snapshot.set.records();
        records
            .filter(|record| record.publish == [OWN] && record.token.is_active(now))
            .map(|record| record.token.name.clone())
            .collect()
    }

    /// Creates a token with the scope `own`. Its record has the quota, so no peer accepts the token
    /// before it knows the limit.
    pub async fn create_with_quota(
        &self,
        request: TokenRequest,
        quota_bytes: Option<u64>,
        creator: &str,
    ) -> Result<CreatedToken> {
        let request = TokenRequest {
            scope: Scope::Add,
            ..request
        };
        let publish = [OWN.to_owned()];
        let (mut record, secret) = issue(&request, &publish, creator);
        let set = &self.registry.snapshot().set;
        record.quota = Some(next_setting(set, &request.name, quota_bytes));

        let created = self.store((record, secret)).await?;
        log_created(&created.details, &publish);
        log_quota(&request.name, quota_bytes);
        Ok(created)
    }

    /// Sets or lifts the quota of a name. Returns a warning if some peers have not stored that.
    pub async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<String> {
        let wanted = name.to_owned();
        let changed = self.change(move |set| {
            let mut record = holder_of_quota(set, &wanted)?.clone();
            record.quota = Some(next_setting(set, &wanted, quota_bytes));
            Ok(vec![record])
        });

        let (_, warning) = changed.await?;
        log_quota(name, quota_bytes);
        Ok(warning)
    }
}

/// Returns the record that gets a name's quota. It is the one that has it already, so that the
/// records of expired tokens do not accumulate.
fn holder_of_quota<'a>(set: &'a TokenSet, name: &str) -> Result<&'a Record> {
    let named = || set.records().filter(|record| record.token.name == name);
    let newest = named()
        .max_by_key(|record| (record.token.revoked_at.is_none(), record.token.created_at))
        .ok_or_else(|| unknown_token(name))?;
    if newest.publish != [OWN] {
        return Err(Error::bad_request(format!(
            "only a token with the scope own can have a quota, and {} has another",
            quote(name)
        )));
    }

    let holders = named().filter(|record| record.quota.is_some());
    Ok(holders.max_by_key(|record| record.quota).unwrap_or(newest))
}

fn next_setting(set: &TokenSet, name: &str, bytes: Option<u64>) -> Quota {
    let now_millis = u64::try_from(Time::now().unix_nanos() / 1_000_000).unwrap_or(0);
    let replaced = by_name(set).get(name).map_or(0, |quota| quota.revision);
    Quota {
        revision: now_millis.max(replaced.saturating_add(1)),
        bytes,
    }
}

fn log_quota(name: &str, quota_bytes: Option<u64>) {
    let quota = quota_bytes.map_or_else(|| NO_QUOTA.to_owned(), size::bytes);
    info!(target: "cluster", "set the quota of {name} to {quota}");
}
