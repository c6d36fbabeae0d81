//! What the members' daemons are doing for the cluster.

use cluster_compat::api::{Items, Result};
use cluster_compat::types::{Activity, PeerId};
use futures::{StreamExt as _, stream};
use net::rpc;
use net::rpc::Call;

use super::Cluster;
use super::members::{ANSWER_LIMIT, MAX_ASKED, NOTHING};

/// What is shown for original peers.
pub(super) const ORIGINAL: &str = "it runs the original program, which does not tell";

impl Cluster {
    /// One answer for each member, or for the one that `of` names, by name or id.
    pub(super) fn activity(&self, of: String) -> Items<Activity> {
        let cluster = self.clone();
        let answers = async move {
            let members = match cluster.asked_for(&of).await {
                Ok(members) => members,
                Err(cause) => return stream::iter([Err(cause)]).boxed(),
            };
            let request = move |peer| {
                let cluster = cluster.clone();
                async move { Ok(cluster.activity_of(peer).await) }
            };
            stream::iter(members).map(request).buffered(MAX_ASKED).boxed()
        };
        stream::once(answers).flatten().boxed()
    }

    async fn asked_for(&self, name: &str) -> Result<Vec<PeerId>> {
        if name.is_empty() {
            self.shown_members().await
        } else {
            Ok(vec![self.inner.placement.membership().member_named(name).await?])
        }
    }

    async fn activity_of(&self, peer: PeerId) -> Activity {
        if peer == self.inner.peer {
            return self.inner.tracker.activity().await;
        }
        let name = self.inner.placement.membership().name_of(&peer);
        let read = |reply: bytes::Bytes| wire::activity::decode(&reply, peer, name.clone());
        match self.ask(peer, Call::Activity, NOTHING, Some(ANSWER_LIMIT)).await {
            Ok(reply) => read(reply).unwrap_or_else(|cause| Activity::silent(peer, name, cause.to_string())),
            Err(rpc::Error::Server(_)) => Activity::silent(peer, name, ORIGINAL.into()),
            Err(cause) => Activity::silent(peer, name, cause.to_string()),
        }
    }
}
