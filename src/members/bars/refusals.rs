//! Logs refused connections with the command that ends them, and dials the peers that may be
//! waiting for that command.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::go::time::Time;
use cluster_types::text::one_line;
use cluster_types::{LONG_GONE_AFTER, PeerId};
use futures::{StreamExt as _, stream};
use net::Network;
use tokio::time::timeout;
use tracing::{info, warn};
use wire::bars::{Bar, BarState, Message};

use super::list::Refusal;
use super::{Bars, Notices, dial};

/// Interval at which barred and admitted peers are dialled.
const DIAL_EVERY: Duration = Duration::from_secs(30);

const MAX_CONCURRENT_DIALS: usize = 16;

/// Maximum number of different refusals that are logged between two changes of the bars.
const MAX_LOGGED: usize = 256;

impl Bars {
    /// Starts the tasks. They need no consensus, which may never start on a barred peer.
    pub fn watch_refusals(self: &Arc<Self>, network: &Network, tasks: &Tasks) {
        if let Some(notices) = self.notices.lock().take() {
            let reading = Arc::clone(self).read_notices(network.clone(), notices);
            tasks.spawn_until_stopped("refused connections", reading);
        }

        let dialling = Arc::clone(self).keep_dialling(network.clone());
        tasks.spawn_until_stopped("removed peers", dialling);
    }

    /// Two sides that have removed each other have no other reason to dial.
    async fn keep_dialling(self: Arc<Self>, network: Network) {
        let mut changes = self.generation.subscribe();
        loop {
            let mut bars = self.list.lock().bars();
            bars.retain(|bar| bar.peer != self.peer && is_worth_dialling(bar));
            stream::iter(bars)
                .for_each_concurrent(MAX_CONCURRENT_DIALS, |bar| dial(&network, bar))
                .await;

            let _ = timeout(DIAL_EVERY, changes.changed()).await;
        }
    }

    async fn read_notices(self: Arc<Self>, network: Network, mut notices: Notices) {
        let mut changes = self.generation.subscribe();
        let mut logged = BTreeSet::new();

        while let Some((sender, notice)) = notices.recv().await {
            let theirs = match Message::decode(&notice) {
                Ok(theirs) if theirs.cluster == self.cluster => theirs,
                _ => continue,
            };

            let refusal = self.list.lock().explain_refusal(&sender, &theirs);
            let line = match refusal {
                Some(Refusal::OfThisPeer) => describe_own_bar(sender, &[self.peer]),
                Some(Refusal::OfThisSide) => {
                    describe_own_bar(sender, &self.barred_side(&network, &theirs))
                }
                Some(Refusal::OfSender) => self.describe_bar_of(sender),
                Some(Refusal::Outdated) => {
                    self.end_outdated_bar(&network, sender).await;
                    continue;
                }
                None => continue,
            };

            if changes.has_changed().unwrap_or(false) {
                changes.mark_unchanged();
                logged.clear();
            }
            if logged.len() < MAX_LOGGED && logged.insert(line.clone()) {
                warn!(target: "cluster", "{line}");
            }
        }
    }

    /// Returns this peer, and those of its neighbours that the other side has barred too.
    fn barred_side(&self, network: &Network, theirs: &Message) -> Vec<PeerId> {
        let connected = network.connected_peers();
        let mut side = vec![self.peer];
        for bar in &theirs.bars {
            if bar.state == BarState::Barred && connected.contains(&bar.peer) {
                side.push(bar.peer);
            }
        }
        side
    }

    fn describe_bar_of(&self, peer: PeerId) -> String {
        let name = self.list.lock().get(&peer).map(|bar| bar.name.clone());
        let name = name.filter(|name| !name.is_empty());
        format!(
            "{} is running, but it is refused because it was removed; to let it in again, run \
             `ipfs-cluster-ctl peers admit {peer}` here",
            one_line(&name.unwrap_or_else(|| peer.to_string()))
        )
    }

    /// Stops refusing a member whose side has admitted this peer, and connects to it.
    async fn end_outdated_bar(&self, network: &Network, sender: PeerId) {
        if !self.trusts(&sender) {
            return;
        }

        let bar = self.list.lock().get(&sender).cloned();
        self.change(|list| list.advance(&sender, BarState::Ended));
        self.save_or_log().await;
        info!(target: "cluster", "{sender} has admitted this peer, and is no longer refused");

        if let Some(bar) = bar {
            dial(network, bar).await;
        }
    }
}

fn is_worth_dialling(bar: &Bar) -> bool {
    match bar.state {
        BarState::Barred => {
            let age_nanos = Time::now().unix_nanos().saturating_sub(bar.removed_at);
            Duration::from_nanos(age_nanos.unsigned_abs()) < LONG_GONE_AFTER
        }
        BarState::Admitted => true,
        BarState::Ended => false,
    }
}

fn describe_own_bar(member: PeerId, barred: &[PeerId]) -> String {
    let ids: Vec<String> = barred.iter().map(ToString::to_string).collect();
    format!(
        "this peer was removed from the cluster, so the members refuse it; it keeps its data. To \
         let it in again, run `ipfs-cluster-ctl peers admit {}` on the member {member}",
        ids.join(" ")
    )
}
