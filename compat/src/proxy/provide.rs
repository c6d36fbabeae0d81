//! The commands that announce content, and the options `fast-provide-root`, `fast-provide-dag` and
//! `fast-provide-wait` of the commands that pin.
//!
//! Every daemon announces its pins as its own configuration says. These options add an immediate
//! announcement by this peer's daemon. As in Kubo, its failure does not fail the command.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::access::Caller;
use cluster_http::conn::{PeerAddr, Request};
use cluster_http::respond::Response;
use cluster_types::go::query::Query;
use cluster_types::{Cid, parse_cid};
use tracing::warn;

use super::authorization::AccessRequest;
use super::dispatch::Context;
use super::options::is_on;
use super::probe::{CallError, OwnCalls};
use super::{Shared, args};

/// The paths of the commands that announce the CIDs in their arguments.
pub(super) const PATHS: [&str; 2] = ["/api/v0/routing/provide", "/api/v0/provide/once"];

/// Maximum time for fetching a root from another daemon of the cluster.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time for announcing one root.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The announcements that a request asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Provide {
    root: bool,
    dag: bool,
    waits: bool,
}

impl Provide {
    pub(super) fn of(query: &Query) -> Self {
        let waits = is_on(query, &["fast-provide-wait"]);
        // Waiting implies Kubo's default, which is to announce the root.
        let root =
            is_on(query, &["fast-provide-root"]) || (waits && !query.contains("fast-provide-root"));
        Self {
            root,
            dag: is_on(query, &["fast-provide-dag"]),
            waits,
        }
    }

    /// Returns whether the request asks for any announcement.
    pub(super) fn is_wanted(self) -> bool {
        self.root || self.dag
    }

    /// Makes this peer's daemon announce `roots`, and waits for that if the request says so.
    pub(super) async fn announce(self, context: &Context, roots: &[Cid]) {
        if !self.is_wanted() {
            return;
        }

        let daemon = context.shared.own_calls.clone();
        let roots = roots.to_vec();
        let work = async move {
            for root in roots {
                if let Err(cause) = self.announce_root(&daemon, root).await {
                    warn!(target: "ipfsproxy", "{root} was not announced immediately: {cause}");
                }
            }
        };

        if self.waits {
            work.await;
        } else {
            let stop = context.shared.stop.clone();
            context
                .shared
                .tasks
                .spawn(stop.run_until_cancelled_owned(work));
        }
    }

    async fn announce_root(self, daemon: &OwnCalls, root: Cid) -> Result<(), CallError> {
        fetch_root(daemon, root, TIMEOUT).await?;

        let provide = format!("routing/provide?arg={root}&recursive={}", self.dag);
        daemon.call(&provide, TIMEOUT).await?;
        Ok(())
    }
}

/// Makes the daemon fetch a root from the cluster, because it announces only what it has.
async fn fetch_root(daemon: &OwnCalls, root: Cid, timeout: Duration) -> Result<(), CallError> {
    let fetch = format!("block/stat?arg={root}");
    daemon.call(&fetch, timeout).await.map(drop)
}

/// Forwards a command of [`PATHS`] once the daemon has the roots of the pins that it names. They
/// may be allocated to other peers.
pub(super) async fn forward(
    shared: Arc<Shared>,
    command: &'static str,
    request: Request,
    peer: PeerAddr,
) -> Response {
    let api = Caller::api_for(&request, &shared.api);
    let access = AccessRequest::new(command, &request);
    if let Err(refusal) = shared.verdicts.check(access).await {
        return *refusal;
    }
    let (query, request) = match args::whole_query(request).await {
        Ok(parts) => parts,
        Err(refusal) => return refusal,
    };

    let query = Query::parse(&query);
    let roots: Vec<Cid> = query.get_all("arg").flat_map(parse_cid).collect();
    for root in roots {
        if api.allocation(root).await.is_ok()
            && let Err(cause) = fetch_root(&shared.own_calls, root, FETCH_TIMEOUT).await
        {
            // The daemon now refuses the command in its own words.
            warn!(target: "ipfsproxy", "{root} cannot be announced: {cause}");
            break;
        }
    }
    shared.forward.send(request, &peer).await
}
