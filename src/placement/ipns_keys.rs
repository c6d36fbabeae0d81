//! Finds the published IPNS keys that only one member has. Keys are not replicated, and a name is
//! lost with its key, so such a key counts as a last replica.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{PeerId, PinAtRisk, parse_peer_id};
use futures::future::join_all;
use members::Membership;
use net::rpc::{Encoding, Method, Registry, Request};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use wire::encoding::to_json;

use super::context::Context;
use super::exchange;
use super::inquiry::Explanation;
use super::queries::daemon_failure;

/// Timeout for a member to list its keys.
const LISTING_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a member's list, which has about 100 bytes for each key.
const MAX_LISTING_BYTES: usize = 4 << 20;

/// The pause between two checks of this peer's keys is at least this many times as long as a check,
/// because each unpublished key costs a request.
const PAUSE_FACTOR: u32 = 50;

/// The pause after the daemon has refused to list its keys.
const REFUSAL_PAUSE: Duration = Duration::from_mins(10);

/// The path of the empty directory. `ipfs init` publishes it under the key `self`, which the user
/// may never use.
const INITIAL_PATH: &[u8] = b"/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

/// Asks a peer for the keys of its daemon.
#[derive(Default)]
struct ListKeys;

impl Request for ListKeys {
    type Reply = Vec<IpnsKey>;
    const METHOD: Method = Method::command("ipns/keys").with_output_limit(MAX_LISTING_BYTES);
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        // The fields are sent in alphabetical order.
        write_reply: |keys| to_json(&serde_json::json!(keys)),
        ..Encoding::<Self>::BARE_COMMAND
    };
}

pub(super) fn serve(calls: &Registry, context: &Arc<Context>) {
    calls.serve(context, |context, ListKeys| async move {
        own(&context).await.map_err(daemon_failure)
    });
}

/// A key in the keystore of a daemon, in the form of `key/list`. The key's secret is never read.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IpnsKey {
    name: String,
    id: String,
    /// Whether the daemon has had a record of the key's IPNS name.
    #[serde(default)]
    is_published: bool,
}

impl IpnsKey {
    fn ipns_name(&self) -> Option<PeerId> {
        parse_peer_id(&self.id).ok()
    }
}

/// The output of `key/list`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    keys: Vec<IpnsKey>,
}

/// A published key that no remaining member is known to have.
pub(super) struct LastKey {
    ipns_name: PeerId,
    /// The key's name in the keystore, or its IPNS name if the peer is silent.
    label: String,
}

impl LastKey {
    pub(super) fn to_row(&self) -> PinAtRisk {
        PinAtRisk::of_ipns_key(self.ipns_name, &self.label)
    }

    pub(super) fn explain(&self, members: &Membership, peer: &PeerId) -> Explanation {
        let name = members.label_of(peer);
        Explanation::stuck(format!(
            "only {name} has the published IPNS key {:?} (copy it to another member with \"key \
             export\" and \"key import\", or give it up with \"peers rm\")",
            self.label
        ))
    }
}

/// Lists the keys of this peer's daemon, and tells the members which of them are published.
async fn own(context: &Context) -> Result<Vec<IpnsKey>, kubo::Error> {
    let Listing { mut keys } = context.ipfs.call("key/list?l=true").await?;

    // A key stays published if its record has expired while the daemon was stopped.
    let known = context.statements.ipns_names(&context.peer);
    let mut published = BTreeSet::new();
    for key in &mut keys {
        let Some(ipns_name) = key.ipns_name() else {
            continue;
        };

        key.is_published = known.contains(&ipns_name) || has_record(context, key).await?;
        if key.is_published {
            published.insert(ipns_name);
        }
    }

    if context.statements.set_ipns_names(published).await {
        Box::pin(exchange::with_all(context)).await;
    }
    Ok(keys)
}

/// Returns whether the daemon has a record that a user has published with a key.
async fn has_record(context: &Context, key: &IpnsKey) -> Result<bool, kubo::Error> {
    match context.ipfs.ipns_record(&key.id, true).await {
        Ok(record) if key.name == "self" => {
            // Every version of the record has its path as plain text.
            let mut parts = record.windows(INITIAL_PATH.len());
            Ok(!parts.any(|part| part == INITIAL_PATH))
        }
        Ok(_) => Ok(true),
        Err(kubo::Error::Daemon { .. }) => Ok(false),
        Err(cause) => Err(cause),
    }
}

/// Keeps the members informed of this peer's published keys, for the time when it is silent. Never
/// returns.
pub(super) async fn announce(context: &Context) {
    let ping_every = context.config.monitor_ping_interval.to_std();
    loop {
        sleep(ping_every).await;
        if context.config.follower_mode || context.membership.listed().len() < 2 {
            continue;
        }

        let started = Instant::now();
        match own(context).await {
            Ok(_) => sleep((started.elapsed() * PAUSE_FACTOR).saturating_sub(ping_every)).await,
            Err(kubo::Error::Daemon { .. } | kubo::Error::Refused { .. }) => {
                sleep(REFUSAL_PAUSE).await;
            }
            Err(cause) => debug!(target: "cluster", "listing the IPNS keys: {cause}"),
        }
    }
}

/// Returns the published keys of `peer` that no working member outside `leaving` has.
pub(super) async fn last_keys(context: &Context, peer: PeerId, leaving: &[PeerId]) -> Vec<LastKey> {
    // A lower cluster keeps its keys on machines of its own.
    let view = context.view();
    if view.has_lower_cluster(&peer) || !context.consensus.is_trusted(&peer) {
        return Vec::new();
    }

    let mut keys = published_by(context, peer).await;
    if keys.is_empty() {
        return keys;
    }

    let mut staying = context.membership.members();
    staying.retain(|other| !leaving.contains(other) && !view.peer(other).is_departing());
    let listings = join_all(staying.into_iter().map(|other| ask(context, other))).await;

    let copies = listings.iter().flatten().flatten();
    let copies: BTreeSet<PeerId> = copies.filter_map(IpnsKey::ipns_name).collect();
    keys.retain(|key| !copies.contains(&key.ipns_name));
    keys
}

/// Returns the published keys of a member, from its statement if it does not respond.
async fn published_by(context: &Context, peer: PeerId) -> Vec<LastKey> {
    let mut published = Vec::new();
    let Some(keys) = ask(context, peer).await else {
        for ipns_name in context.statements.ipns_names(&peer) {
            let label = ipns_name.to_string();
            published.push(LastKey { ipns_name, label });
        }
        return published;
    };

    for key in keys.into_iter().filter(|key| key.is_published) {
        if let Some(ipns_name) = key.ipns_name() {
            let label = key.name;
            published.push(LastKey { ipns_name, label });
        }
    }
    published
}

/// Returns the keys of a member, or `None` if it or its daemon does not tell.
async fn ask(context: &Context, peer: PeerId) -> Option<Vec<IpnsKey>> {
    if peer == context.peer {
        return timeout(LISTING_TIMEOUT, own(context)).await.ok()?.ok();
    }
    if !context.membership.is_online(&peer) {
        return None;
    }

    let query = context.query(peer, ListKeys);
    timeout(LISTING_TIMEOUT, query).await.ok()?.ok()
}
