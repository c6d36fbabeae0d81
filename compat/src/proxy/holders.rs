//! Finds the daemons of the cluster that have some content, and runs read-only commands on them.

use std::time::Duration;

use bytes::Bytes;
use cluster_api::rpc::lines::documents;
use cluster_api::{ClusterApi, DaemonResponse, Error, Items, Result};
use cluster_types::byte_text::query_escape;
use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, Pin, parse_cid};
use futures::{TryStreamExt as _, future};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};

/// How long a daemon may take to say whether it has a block or a pin.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the daemons that have a root block are given to show which of them has the whole DAG.
const COMPLETENESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The age up to which a pin that no daemon has yet is waited for.
const NEW_PIN_TIMEOUT: Duration = Duration::from_secs(5);
const NEW_PIN_POLL_EVERY: Duration = Duration::from_millis(50);

/// The daemons that a request may use. An earlier one is preferred.
pub(super) struct Daemons<'a> {
    api: &'a dyn ClusterApi,
    pub(super) peers: Vec<PeerId>,
}

impl<'a> Daemons<'a> {
    /// Returns the daemons of all trusted peers that are online, starting with this peer's.
    pub(super) fn all(api: &'a dyn ClusterApi) -> Self {
        Self {
            api,
            peers: api.daemon_peers(),
        }
    }

    /// Returns the daemons of the other trusted peers that are online.
    pub(super) fn others(api: &'a dyn ClusterApi) -> Self {
        Self {
            api,
            peers: api.daemon_peers().into_iter().skip(1).collect(),
        }
    }

    /// Returns the output of a command on one daemon. The command's failure becomes an error.
    pub(super) async fn output(&self, peer: PeerId, command: &str) -> Result<Items<Bytes>> {
        match self.api.query_daemon(peer, command).await? {
            DaemonResponse::Output { body, .. } => Ok(body),
            DaemonResponse::Failure(message) => Err(Error::internal(message)),
        }
    }

    /// Returns the first JSON document of a command's output on one daemon.
    pub(super) async fn document<T: DeserializeOwned + Send + 'static>(
        &self,
        peer: PeerId,
        command: &str,
    ) -> Result<T> {
        let first = documents(self.output(peer, command).await?)
            .try_next()
            .await?;
        first
            .ok_or_else(|| Error::internal(format!("the IPFS daemon gave no output for {command}")))
    }

    async fn succeeds(&self, peer: PeerId, command: &str, limit: Duration) -> bool {
        let run = async {
            self.output(peer, command)
                .await?
                .try_for_each(|_| future::ok(()))
                .await
        };
        matches!(timeout(limit, run).await, Ok(Ok(())))
    }

    async fn all_that_succeed(
        &self,
        peers: &[PeerId],
        command: &str,
        limit: Duration,
    ) -> Vec<PeerId> {
        let attempts = peers
            .iter()
            .map(|peer| self.succeeds(*peer, command, limit));
        let results = future::join_all(attempts).await;

        peers
            .iter()
            .zip(results)
            .filter(|(_, has_succeeded)| *has_succeeded)
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Returns the first daemon that responds.
    pub(super) async fn any(&self) -> Option<PeerId> {
        self.first_that_succeeds(self.peers.clone(), "version")
            .await
    }

    async fn first_that_succeeds(&self, peers: Vec<PeerId>, command: &str) -> Option<PeerId> {
        for peer in peers {
            if self.succeeds(peer, command, LOOKUP_TIMEOUT).await {
                return Some(peer);
            }
        }
        None
    }

    /// Returns a daemon that has pinned `pin`. The allocated peers are asked first.
    pub(super) async fn one_with_pin(&self, pin: &Pin) -> Option<PeerId> {
        let mut peers = self.peers.clone();
        peers.sort_by_key(|peer| pin.is_remote(peer));
        self.first_that_succeeds(peers, &pin_lookup(pin)).await
    }

    /// Like [`Self::one_with_pin`], but gives the daemons time to catch up with a pin that has just
    /// been made.
    pub(super) async fn wait_for_one_with_pin(&self, pin: &Pin) -> Option<PeerId> {
        let age = Time::now()
            .unix_nanos()
            .saturating_sub(pin.timestamp.unix_nanos());
        let age = Duration::from_nanos(u64::try_from(age).unwrap_or(0));
        let until = Instant::now() + NEW_PIN_TIMEOUT.saturating_sub(age);

        loop {
            match self.one_with_pin(pin).await {
                None if Instant::now() < until => sleep(NEW_PIN_POLL_EVERY).await,
                found => return found,
            }
        }
    }

    /// Returns all daemons that have pinned `pin`.
    pub(super) async fn all_with_pin(&self, pin: &Pin) -> Vec<PeerId> {
        self.all_that_succeed(&self.peers, &pin_lookup(pin), LOOKUP_TIMEOUT)
            .await
    }

    /// Returns the daemon that is best suited to read a content path. It is `None` if no daemon has
    /// the root block.
    pub(super) async fn holder_of(&self, path: &str) -> Option<PeerId> {
        // An IPNS name has no root block, and any daemon can resolve it.
        let Some(root) = root_of(path) else {
            return self.any().await;
        };

        if let Ok(pin) = self.api.allocation(root).await
            && pin.max_depth != 0
            && let Some(peer) = self.one_with_pin(&pin).await
        {
            return Some(peer);
        }

        let has_root = format!("block/stat?arg={root}&offline=true");
        let peers = self
            .all_that_succeed(&self.peers, &has_root, LOOKUP_TIMEOUT)
            .await;

        let has_dag = format!("dag/stat?arg={root}&progress=false&offline=true");
        let complete = match peers.len() {
            0 | 1 => Vec::new(),
            _ => {
                self.all_that_succeed(&peers, &has_dag, COMPLETENESS_TIMEOUT)
                    .await
            }
        };
        complete.first().or(peers.first()).copied()
    }

    /// Resolves a content path, preferably on a daemon that has its root. Returns `None` if no
    /// daemon responds.
    async fn resolve(&self, path: &str, is_offline: bool) -> Option<Result<Cid>> {
        // Without `cid-base`, the daemon would convert the result to the CID version of the path's
        // root. With it, Kubo 0.40 converts to version 1 unless it is told not to.
        let options =
            format!("offline={is_offline}&cid-base=base58btc&upgrade-cidv0-in-output=false");
        let command = format!("resolve?arg={}&{options}", query_escape(path));

        let holder = if is_offline {
            self.holder_of(path).await
        } else {
            None
        };
        let peer = match holder {
            Some(peer) => peer,
            None => self.any().await?,
        };

        let resolved = self.document::<Resolved>(peer, &command).await;
        Some(resolved.and_then(|Resolved { path }| {
            root_of(&path).ok_or_else(|| {
                Error::internal(format!("the IPFS daemon resolved a path to {path:?}"))
            })
        }))
    }
}

/// The output of `resolve`.
#[derive(Deserialize)]
struct Resolved {
    #[serde(rename = "Path")]
    path: String,
}

fn pin_lookup(pin: &Pin) -> String {
    let kind = if pin.max_depth == 0 {
        "direct"
    } else {
        "recursive"
    };
    format!("pin/ls?arg={}&type={kind}", pin.cid)
}

/// Returns the CID with which a content path starts. The prefix `/ipfs/` is optional.
fn root_of(path: &str) -> Option<Cid> {
    let rest = path
        .strip_prefix("/ipfs/")
        .or_else(|| path.strip_prefix("/ipld/"))
        .unwrap_or(path);
    parse_cid(rest.trim_start_matches('/').split('/').next()?).ok()
}

/// Resolves a content path as the REST API does, or with another daemon while this peer's is down.
pub(super) async fn resolve(api: &dyn ClusterApi, path: &str) -> Result<Cid> {
    match api.resolve(path).await {
        Err(cause) if cause.daemon_message().is_none() => Daemons::others(api)
            .resolve(path, false)
            .await
            .unwrap_or(Err(cause)),
        resolved => resolved,
    }
}

/// Resolves a content path as Kubo's pin commands do. With `is_offline`, no daemon downloads blocks
/// for it.
pub(super) async fn resolve_like_kubo(
    api: &dyn ClusterApi,
    path: &str,
    is_offline: bool,
) -> Result<Cid> {
    let is_bare_root = path.trim_matches('/').matches('/').count() <= 1;
    if is_bare_root && let Some(root) = root_of(path) {
        return Ok(root);
    }

    api.on_read();
    let resolved = Daemons::all(api).resolve(path, is_offline).await;
    resolved.unwrap_or_else(|| {
        Err(Error::internal(format!(
            "cannot resolve {path}: no IPFS daemon of the cluster responds"
        )))
    })
}
