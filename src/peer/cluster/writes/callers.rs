//! Requests made with a scoped API token: restricts `add` tokens to creating pins, and records which token caused each
//! event in the event log.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_compat::api::{Error, Result};
use cluster_compat::types::{Cid, EventKind, Pin, PinType, Scope, Token};
use parking_lot::Mutex;

/// How long the API token behind a pinset write is remembered, so that the write's entry in the event log can name the
/// token. CRDT batching can delay that entry.
const MAX_EVENT_DELAY: Duration = Duration::from_secs(600);
/// Maximum number of pinset writes whose token is remembered until their event is logged. At the limit, all are
/// forgotten.
const MAX_PENDING: usize = 100_000;

/// Succeeds if `existing` already has the options that `wanted` asks for, so that an `add` token can repeat an upload
/// without a write. Options that the request omits are not compared.
pub(crate) fn check_unchanged(token: &Token, existing: &Pin, wanted: &Pin) -> Result<()> {
    let (has, wants) = (&existing.options, &wanted.options);
    // Name and metadata are not compared for the parts of a sharded pin. Several pins can share a shard, which keeps
    // the name and metadata of the pin that created it.
    let is_part = matches!(wanted.pin_type, PinType::Shard | PinType::ClusterDag);
    let keeps_factor = |has: i64, wants: i64| wants == 0 || wants == has;
    let has_entry =
        |(key, value)| has.metadata.as_ref().and_then(|metadata| metadata.get(key)) == Some(value);
    let checks = [
        ("type", existing.pin_type == wanted.pin_type),
        ("shards", wanted.pin_type != PinType::Meta || existing.reference == wanted.reference),
        ("mode", existing.max_depth < 0 || existing.max_depth == wanted.max_depth),
        ("name", is_part || wants.name.is_empty() || wants.name == has.name),
        ("metadata", is_part || wants.metadata.iter().flatten().all(has_entry)),
        (
            "replication factors",
            keeps_factor(has.replication_factor_min, wants.replication_factor_min)
                && keeps_factor(has.replication_factor_max, wants.replication_factor_max),
        ),
        ("expiry", has.expire_at.unix() == wants.expire_at.unix()),
    ];
    match checks.iter().find(|(_, is_unchanged)| !is_unchanged) {
        None => Ok(()),
        Some((option, _)) => Err(Error::forbidden(format!(
            "{} is pinned already, and the token {:?} may not change its {option}; that needs the scope write",
            existing.cid, token.name
        ))),
    }
}

/// Fails if `wanted` claims to be the MFS root of a peer. With an `add` token, a client could otherwise choose the files
/// that a restore of MFS copies.
pub(crate) fn check_no_mfs_root(token: &Token, wanted: &Pin) -> Result<()> {
    match wanted.options.mfs_owners().next() {
        None => Ok(()),
        Some((key, _)) => {
            Err(Error::forbidden(format!("the token {:?} may not set the metadata key {key:?}", token.name)))
        }
    }
}

/// Returns the caller's token if it may create pins but not change them.
pub(crate) fn add_only_token(caller: Option<&Token>) -> Option<&Token> {
    caller.filter(|token| token.scope < Scope::Write)
}

/// Remembers which token made each local write until the write's event is recorded.
#[derive(Default)]
pub(crate) struct Authors {
    /// The token name and time of each pending write. The lock is never held across an await.
    pending: Mutex<HashMap<(Cid, EventKind), (String, Instant)>>,
}

impl Authors {
    /// Runs `write` and remembers its token for the event that the write will cause.
    pub(crate) async fn attribute<T, E>(
        &self,
        key: (Cid, EventKind),
        token: Option<&Token>,
        write: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let Some(token) = token else {
            self.take(key);
            return write.await;
        };
        {
            let mut pending = self.pending.lock();
            if pending.len() >= MAX_PENDING {
                pending.clear();
            }
            pending.insert(key, (token.name.clone(), Instant::now()));
        }
        write.await.inspect_err(|_| _ = self.take(key))
    }

    /// Removes and returns the name of the token that caused an event. The name is empty if no token is known.
    pub(crate) fn take(&self, key: (Cid, EventKind)) -> String {
        let mut pending = self.pending.lock();
        let found = if pending.is_empty() { None } else { pending.remove(&key) };
        found.filter(|(_, at)| at.elapsed() < MAX_EVENT_DELAY).map(|(name, _)| name).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use cluster_compat::go::query::Query;
    use cluster_compat::go::time::Time;
    use cluster_compat::types::PinOptions;

    use super::*;

    fn check(existing: &str, wanted: &str) -> Result<()> {
        let pin =
            |query| Pin::with_options(Cid::default(), PinOptions::from_query(&Query::parse(query)).unwrap());
        let (id, name) = (String::new(), "ci".to_owned());
        let token =
            Token { id, name, scope: Scope::Add, created_at: Time::ZERO, expires_at: None, revoked_at: None };
        check_unchanged(&token, &pin(existing), &pin(wanted))
    }

    #[test]
    fn add_token_may_repeat_an_existing_pin() {
        for wanted in ["", "name=a", "meta-k=v", "replication=2", "mode=direct"] {
            assert_eq!(check("name=a&meta-k=v&meta-l=w&replication=2", wanted), Ok(()), "{wanted}");
        }
    }

    #[test]
    fn refusal_names_the_option_that_would_change() {
        for (existing, wanted, option) in [
            ("name=a", "name=b", "name"),
            ("meta-k=v", "meta-k=w", "metadata"),
            ("replication=2", "replication=1", "replication factors"),
            ("mode=direct", "", "mode"),
            ("", "expire-in=1h", "expiry"),
            ("expire-in=1h", "", "expiry"),
        ] {
            let refusal = check(existing, wanted).unwrap_err();
            assert_eq!(refusal.status(), 403);
            assert!(refusal.message.contains(&format!("its {option};")), "{refusal}");
        }
    }
}
