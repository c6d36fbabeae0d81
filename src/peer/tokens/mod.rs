//! Scoped API tokens: creation, revocation, verification, and replication among Rust peers.
//!
//! Tokens are not part of the pinset, so Go peers never see them and both consensus modes share
//! this code. They need no quorum either: a token can be revoked on any trusted peer, even during a
//! partition.
//!
//! - Only the hash of a secret is stored or sent.
//! - A peer accepts records only from the peers whose writes to the pinset it accepts.
//! - A change is durable on this peer before it is acknowledged.

mod quotas;
mod registry;
mod revocations;
mod set;
pub mod share;
mod shares;
mod sign_in;
mod sync;

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api::{Code, Error, Result};
use cluster_types::go::quote::quote;
use cluster_types::go::time::Time;
use cluster_types::{
    CreatedToken, ListedToken, Party, Revocation, Token, TokenRequest, token_id_of,
};
use net::{InboundStreams, PeerEvent, SharedNetwork};
use state::consensus::Consensus;
use store::Kv;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::info;
use wire::tokens::Record;

pub use self::registry::OpenError;
use self::registry::Registry;
use self::revocations::Revocations;
pub(crate) use self::set::MAX_SHARE_BYTES;
use self::set::{MAX_TOKENS, TokenSet};
pub use self::set::{is_own_only, publishable_names};
pub use self::shares::NewShare;
use self::sync::Syncer;

/// How long a command waits for the other peers to store its change. Replication continues after
/// the timeout.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(3);

/// After startup, token verification waits at most this long for the peer to fetch the revocations
/// that it missed while offline.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest wait before an expiry time is compared with the wall clock again, which may have jumped.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Dependencies of [`Tokens`].
pub struct TokensArgs<'a> {
    pub kv: Arc<dyn Kv>,
    /// The configuration directory, in which revocations outlive the database.
    pub directory: &'a Path,
    pub network: SharedNetwork,
    /// Tells when peers connect, so that an exchange need not wait for its turn.
    pub peer_events: broadcast::Receiver<PeerEvent>,
    pub consensus: Arc<dyn Consensus>,
    pub membership: Arc<members::Membership>,
    /// A name that all peers of the cluster share. Tokens are not exchanged with peers that send a
    /// different cluster name.
    pub cluster: String,
    /// Whether this peer knows other peers, which may have revoked a token while this one was
    /// offline.
    pub knows_peers: bool,
    /// The streams that other peers open for the token protocol.
    pub streams: InboundStreams,
    pub tasks: &'a Tasks,
}

/// A handle to the API tokens of a peer. Clones share the same state.
#[derive(Clone)]
pub struct Tokens {
    registry: Registry,
    syncer: Arc<Syncer>,
    catch_up_until: Instant,
    knows_peers: bool,
}

impl Tokens {
    /// Reads the stored tokens and starts to exchange them with other peers.
    pub fn start(args: TokensArgs<'_>) -> Result<Self, OpenError> {
        let TokensArgs {
            kv,
            directory,
            network,
            peer_events,
            consensus,
            membership,
            cluster,
            knows_peers,
            streams,
            tasks,
        } = args;
        let registry = Registry::open(kv, Revocations::load(directory)?)?;
        let is_current =
            watch::Sender::new(!knows_peers || registry.snapshot().set.records().len() == 0);

        let syncer = Syncer {
            registry: registry.clone(),
            network,
            consensus,
            membership,
            cluster,
            is_current,
            schedule: Default::default(),
        };
        let syncer = Arc::new(syncer);
        syncer.start(streams, &peer_events, tasks);

        Ok(Self {
            registry,
            syncer,
            knows_peers,
            catch_up_until: Instant::now() + CATCH_UP_TIMEOUT,
        })
    }

    /// Creates a token. `creator` is empty if it is unknown.
    pub async fn create(&self, request: TokenRequest, creator: &str) -> Result<CreatedToken> {
        self.create_limited(request, &[], creator).await
    }

    /// Creates a token with the scope `own`.
    pub async fn create_own(&self, request: TokenRequest, creator: &str) -> Result<CreatedToken> {
        let request = TokenRequest {
            scope: cluster_types::Scope::Add,
            ..request
        };
        self.create_limited(request, &[set::OWN.to_owned()], creator)
            .await
    }

    /// Creates a token that can do nothing but publish the names in `publish`, unless there are
    /// none.
    pub async fn create_limited(
        &self,
        request: TokenRequest,
        publish: &[String],
        creator: &str,
    ) -> Result<CreatedToken> {
        let created = self.store(issue(&request, publish, creator)).await?;
        log_created(&created.details, publish);
        Ok(created)
    }

    async fn store(&self, (record, secret): (Record, String)) -> Result<CreatedToken> {
        let details = record.token.clone();

        let (_, warning) = self
            .change(move |set| {
                check_room_for(&record.token.name, set)?;
                shares::check_room_for(&record, set)?;
                Ok(vec![record])
            })
            .await?;

        Ok(CreatedToken {
            token: secret,
            details,
            warning,
        })
    }

    /// Returns all tokens except those of sign-in links, oldest first.
    pub fn list(&self) -> Vec<ListedToken> {
        let snapshot = self.registry.snapshot();
        let listed = |record: &Record| {
            let mut listed = ListedToken::new(record.token.clone(), record.created_by.clone());
            listed.share.clone_from(&record.share);
            listed.own = record.publish == [set::OWN];
            if listed.own {
                let quota = snapshot.quotas.get(&record.token.name);
                listed.quota_bytes = quota.and_then(|quota| quota.bytes);
            } else {
                listed.publish.clone_from(&record.publish);
            }
            listed
        };

        let records = snapshot.set.records();
        let records = records.filter(|record| record.publish != [set::SIGN_IN]);
        let mut tokens: Vec<ListedToken> = records.map(listed).collect();
        tokens.sort_by_cached_key(|token| (token.details.created_at, token.details.name.clone()));
        tokens
    }

    /// Returns those of `parties` whose newest token has the scope `own`.
    pub(crate) fn guests_among(&self, parties: &[Party]) -> Vec<Party> {
        let snapshot = self.registry.snapshot();
        let names: HashSet<&str> = parties.iter().map(Party::id).collect();
        let mut records: Vec<&Record> = snapshot.set.records().collect();
        records.retain(|record| names.contains(record.token.name.as_str()));
        records.sort_by_key(|record| (record.token.revoked_at.is_none(), record.token.created_at));

        let newest: HashMap<&str, &Record> = records
            .into_iter()
            .map(|record| (record.token.name.as_str(), record))
            .collect();
        let guests = newest
            .into_values()
            .filter(|record| record.publish == [set::OWN]);
        guests
            .map(|record| Party::of_token(&record.token))
            .collect()
    }

    /// Revokes the token with this id or secret, or else every token with this name.
    pub async fn revoke(&self, given: &str) -> Result<Revocation> {
        let name_or_id = token_id_of(given).unwrap_or(given);
        let wanted = name_or_id.to_owned();
        let is_id = self.registry.snapshot().set.get(name_or_id).is_some();
        let is_wanted = move |token: &Token| {
            if is_id {
                token.id == wanted
            } else {
                token.name == wanted
            }
        };

        let matching: Vec<Token> = self
            .registry
            .snapshot()
            .set
            .records()
            .filter(|record| is_wanted(&record.token))
            .map(|record| record.token.clone())
            .collect();
        if matching.is_empty() {
            return Err(unknown_token(name_or_id));
        }

        let now = Time::now().truncate_to_secs();
        let changed = self.change(move |set| {
            let mut records = Vec::new();
            for record in set.records() {
                if is_wanted(&record.token) && record.token.revoked_at.is_none() {
                    let mut record = record.clone();
                    record.token.revoked_at = Some(now);
                    records.push(record);
                }
            }
            Ok(records)
        });
        let (records, warning) = changed.await?;

        let mut revoked: Vec<Token> = records.into_iter().map(|record| record.token).collect();
        for token in &revoked {
            info!(target: "cluster", "revoked the token {}", token.name);
        }

        // A repeated revocation succeeds, so that a client can retry it.
        if revoked.is_empty() {
            revoked = matching;
        }
        let mut warnings = vec![
            warning,
            warn_of_created(&self.registry.snapshot().set, &revoked),
        ];
        warnings.retain(|warning| !warning.is_empty());
        Ok(Revocation {
            revoked,
            warning: warnings.join("; "),
        })
    }

    /// Returns the token that has this secret. Fails if the token is unknown, revoked or expired,
    /// or is that of a share.
    pub async fn verify(&self, secret: &str) -> Result<Token> {
        if set::is_share(secret) || set::signs_in_as(secret).is_some() {
            return Err(unauthorized("the secret of a link works only in that link"));
        }
        self.find_active(secret).await
    }

    async fn find_active(&self, secret: &str) -> Result<Token> {
        if !*self.syncer.is_current.borrow() {
            let mut is_current = self.syncer.is_current.subscribe();
            let _ = timeout_at(
                self.catch_up_until,
                is_current.wait_for(|is_current| *is_current),
            )
            .await;
        }

        active(self.registry.snapshot().set.find(secret), Time::now())
    }

    /// Waits until the token with this id is revoked, has expired or is a share that has ended, and
    /// returns the message for its client.
    pub async fn ended(self, id: String) -> String {
        let mut changes = self.registry.subscribe();
        loop {
            let now = Time::now();
            let snapshot = Arc::clone(&changes.borrow_and_update());
            let share = snapshot.set.record(&id).and_then(share::Share::of);
            if share.is_some_and(|share| share.ending().is_some()) {
                return "the link has ended".to_owned();
            }

            let expires_at = match active(snapshot.set.get(&id), now) {
                Ok(token) => token.expires_at,
                Err(ended) => return ended.message,
            };

            // An expiry beyond the range of `unix_nanos` is only checked at the interval.
            let left = match expires_at {
                Some(at) if at.unix() - now.unix() <= 60 => {
                    Duration::from_nanos((at.unix_nanos() - now.unix_nanos()).unsigned_abs())
                }
                _ => Duration::MAX,
            };
            drop(snapshot);
            let _ = timeout(left.min(EXPIRY_CHECK_INTERVAL), changes.changed()).await;
        }
    }

    /// Changes the token set and sends it to the other peers. Returns the changed records, and a
    /// warning if some peers have not stored them.
    async fn change(
        &self,
        choose: impl FnOnce(&TokenSet) -> Result<Vec<Record>> + Send + 'static,
    ) -> Result<(Vec<Record>, String)> {
        let changed = self.registry.update(choose).await?;

        let warning = match self.syncer.publish(PUBLISH_TIMEOUT).await {
            (0, 0) if !self.knows_peers && self.syncer.network.peerstore_lines().is_empty() => {
                return Ok((changed, String::new()));
            }
            (0, _) => "no other peer has stored this change".to_owned(),
            (_, 0) => return Ok((changed, String::new())),
            (n_stored, n_failed) => {
                format!(
                    "{n_failed} of {} other peers have not stored this change",
                    n_stored + n_failed
                )
            }
        };
        Ok((
            changed,
            format!("{warning}; a Rust peer gets it when it is connected, if it trusts this peer"),
        ))
    }
}

fn issue(request: &TokenRequest, publish: &[String], creator: &str) -> (Record, String) {
    let random = std::array::from_fn(|_| rand::random());
    set::issue(request, publish, creator, random, Time::now())
}

fn unauthorized(message: &str) -> Error {
    Error::new(Code::Unauthorized, message)
}

/// Fails if an active token has this name, or if no further token may be created.
fn check_room_for(name: &str, set: &TokenSet) -> Result<()> {
    let is_taken = set
        .records()
        .any(|other| other.token.name == name && other.token.is_active(Time::now()));
    if is_taken {
        return Err(Error::bad_request(format!(
            "a token named {name} exists already; revoke it or choose another name"
        )));
    }
    check_limit(set)
}

fn check_limit(set: &TokenSet) -> Result<()> {
    if set.records().len() >= MAX_TOKENS {
        return Err(Error::bad_request(format!(
            "the cluster has {MAX_TOKENS} tokens, which is the limit"
        )));
    }
    Ok(())
}

fn log_created(token: &Token, publish: &[String]) {
    let Token { name, scope, .. } = token;
    match publish {
        [] => info!(target: "cluster", "created the token {name} with the scope {scope}"),
        [own] if own == set::OWN => {
            info!(target: "cluster", "created the token {name} with the scope own");
        }
        names => {
            info!(target: "cluster", "created the token {name} to publish {}", names.join(", "));
        }
    }
}

fn unknown_token(name_or_id: &str) -> Error {
    let shown: String = name_or_id.chars().take(24).collect();
    Error::absent(format!(
        "no token has the name or id {}; `token ls` lists them",
        quote(&shown)
    ))
}

/// Names the active tokens that were created with a revoked one, because whoever stole it may hold
/// them too.
fn warn_of_created(set: &TokenSet, revoked: &[Token]) -> String {
    let creators: Vec<String> = revoked
        .iter()
        .map(|token| format!("token:{}", token.name))
        .collect();
    let now = Time::now();
    let created = set
        .records()
        .filter(|record| creators.contains(&record.created_by) && record.token.is_active(now));
    let mut names: Vec<String> = created.map(|record| quote(&record.token.name)).collect();
    if names.is_empty() {
        return String::new();
    }

    names.sort();
    format!(
        "these tokens were created with the revoked one, and stay active until you revoke them: {}",
        names.join(", ")
    )
}

/// Returns the token if it exists and is active.
fn active(token: Option<&Token>, now: Time) -> Result<Token> {
    match token {
        Some(token) if token.is_active(now) => Ok(token.clone()),
        Some(token) => {
            let message = format!("the token {} is {}", quote(&token.name), token.state(now));
            Err(Error::new(Code::TokenEnded, message))
        }
        None => Err(unauthorized("invalid token")),
    }
}
