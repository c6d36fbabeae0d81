//! Remembers the sizes and limits of the members' repositories, so that many pins share a request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{IpfsRepoStat, PeerId};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use super::context::Context;

/// How long a response, or the lack of one, is reused.
const LIFETIME: Duration = Duration::from_secs(5);

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(3);

type Response = Arc<OnceCell<Option<IpfsRepoStat>>>;

/// The latest request to each member, and when it began. The lock is never held across an await.
#[derive(Default)]
pub(super) struct RepoStats(Mutex<BTreeMap<PeerId, (Instant, Response)>>);

impl RepoStats {
    /// Returns the recent statistics of a member's repository, or `None` if it has sent none.
    pub(super) async fn recent(&self, context: &Context, peer: PeerId) -> Option<IpfsRepoStat> {
        let response = {
            let mut requests = self.0.lock();
            requests.retain(|_, (began_at, _)| began_at.elapsed() < LIFETIME);
            let new = || (Instant::now(), Response::default());
            Arc::clone(&requests.entry(peer).or_insert_with(new).1)
        };

        let request = || async {
            let stat = timeout(TIMEOUT, Box::pin(context.repo_stat(peer))).await;
            stat.ok()?.ok()
        };
        *response.get_or_init(request).await
    }
}
