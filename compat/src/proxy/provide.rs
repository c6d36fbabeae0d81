//! The options `fast-provide-root`, `fast-provide-dag` and `fast-provide-wait` of the commands that
//! pin.
//!
//! Every daemon announces its pins as its own configuration says. These options add an immediate
//! announcement by this peer's daemon. As in Kubo, its failure does not fail the command.

use std::time::Duration;

use cluster_types::Cid;
use cluster_types::go::query::Query;
use tracing::warn;

use super::dispatch::Context;
use super::options::is_on;
use super::probe::{CallError, OwnCalls};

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
        // A daemon announces only what it has, so it first fetches the root from the cluster.
        let fetch = format!("block/stat?arg={root}");
        daemon.call(&fetch, TIMEOUT).await?;

        let provide = format!("routing/provide?arg={root}&recursive={}", self.dag);
        daemon.call(&provide, TIMEOUT).await?;
        Ok(())
    }
}
