//! Decides which DHT servers get no provider records, because they are members and find content
//! through the pinset.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_types::PeerId;
use net::{Network, Scope};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::super::swarm::{Members, list_members};
use super::sweep::{REPLICATION, Records};

/// The start of an embedded node's agent version. A member's Kubo does not know the pinset, and so
/// needs records.
const AGENT: &str = "ipfs-cluster-rs/";

/// Time within which a node of the local network turns out to be a member. The nodes meet before
/// their peers do.
const JOIN_TIME: Duration = Duration::from_secs(20);
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Number of records that are sent without waiting for [`JOIN_TIME`].
const FEW_RECORDS: usize = 64;

/// Maximum number of nodes whose first appearance is remembered. Further nodes get their records at
/// once.
const MAX_NEWCOMERS: usize = 1024;

/// Recognises the members among the servers of one DHT.
pub(super) struct MemberServers {
    members: Arc<OnceLock<Members>>,
    /// When each embedded node that is not known as a member was first due to get many records.
    newcomers: Mutex<HashMap<PeerId, Instant>>,
}

impl MemberServers {
    pub(super) fn new(members: Arc<OnceLock<Members>>) -> Self {
        Self {
            members,
            newcomers: Mutex::default(),
        }
    }

    /// Whether `server` is a member's embedded node that can do without these records.
    ///
    /// Strangers still find the content if the cluster has fewer than [`REPLICATION`] members:
    /// either one of a key's closest servers is not a member and stores the record, or a lookup
    /// asks every member, and each names itself for the blocks that it has. A larger cluster
    /// therefore gets the records.
    pub(super) async fn needs_no_records(
        &self,
        network: &Network,
        scope: Scope,
        server: PeerId,
        mut records: Records<'_>,
    ) -> bool {
        let may_wait = scope == Scope::Lan && records.nth(FEW_RECORDS).is_some();
        loop {
            let identity = network.identity_of(&server);
            if identity.is_some_and(|identity| !identity.agent.starts_with(AGENT)) {
                return false;
            }

            let members = list_members(&self.members);
            if members.iter().any(|member| member.peer == server) {
                return members.len() + 1 < REPLICATION && network.identity_of(&server).is_some();
            }

            if !may_wait || !self.is_newcomer(server) {
                return false;
            }
            sleep(CHECK_EVERY).await;
        }
    }

    fn is_newcomer(&self, server: PeerId) -> bool {
        let mut newcomers = self.newcomers.lock();
        if newcomers.len() < MAX_NEWCOMERS {
            newcomers.entry(server).or_insert_with(Instant::now);
        }
        newcomers
            .get(&server)
            .is_some_and(|met_at| met_at.elapsed() < JOIN_TIME)
    }
}
