//! Connects the list of members to the [bars](crate::Bars). A peer without bars refuses nobody.

use cluster_api::{Error, Result};
use cluster_types::PeerId;
use wire::bars::MemberDaemon;

use super::Membership;
use crate::bars::Removed;

impl Membership {
    /// Returns whether a removal through this peer bars the removed one.
    pub fn bars_removed_peers(&self) -> bool {
        let bars = self.bars.as_ref();
        bars.is_some_and(|bars| bars.bars_removed_peers())
    }

    pub(super) fn is_barred(&self, peer: &PeerId) -> bool {
        self.bars.as_ref().is_some_and(|bars| bars.is_barred(peer))
    }

    /// Bars a member that is being removed, unless it is this peer, which is only leaving. Must
    /// precede [`Self::forget`], which drops what is known about the member.
    pub async fn bar(&self, peer: PeerId) -> Result<()> {
        let Some(bars) = &self.bars else {
            return Ok(());
        };
        if peer == self.peer || !bars.bars_removed_peers() {
            return Ok(());
        }

        let removed = Removed {
            peer,
            name: self.name_of(&peer),
            daemon: self.last_ping(&peer).and_then(|ping| ping.daemon_id()),
            addrs: self.network.addrs_of(&[peer]),
        };
        Box::pin(bars.bar(removed, &self.network)).await
    }

    /// Lets the barred peer with this name or ID connect again.
    pub async fn admit(&self, peer: &str) -> Result<()> {
        match &self.bars {
            Some(bars) => Box::pin(bars.admit(peer, &self.network)).await,
            None => Err(Error::bad_request("this peer bars nobody")),
        }
    }

    /// Passes the daemons in the latest pings of the trusted members to the bars.
    pub(super) async fn note_daemons(&self) {
        let Some(bars) = &self.bars else {
            return;
        };

        let mut members = Vec::new();
        for peer in self.listed().into_iter().filter(|peer| *peer != self.peer) {
            if let Some(daemon) = self.last_ping(&peer).and_then(|ping| ping.daemon_id()) {
                members.push(MemberDaemon { peer, daemon });
            }
        }
        bars.note_daemons(members).await;
    }
}
