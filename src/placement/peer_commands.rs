//! The operator's commands about peers: drain, maintenance and removal.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Drain, Maintenance, PeerId};
use net::rpc::{self, Encoding, Method, NOTHING, Registry};
use tracing::{info, warn};
use wire::directives::{Directive, DirectiveKind};
use wire::moves::DrainOrder;

use super::context::{COMMAND_TIMEOUT, Context};
use super::drains::{Drains, Progress};
use super::exchange::{self, ExchangeRecords};
use super::scanner::Scanner;

/// How long the removal of a member waits for its pins to move.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts or ends a drain on a member that does not replicate drain records.
struct OrderDrain(DrainOrder);

impl rpc::Request for OrderDrain {
    type Reply = ();
    const METHOD: Method = Method::new("Cluster", "Drain");
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| wire::moves::encode_order(&request.0),
        read: |data| Ok(Some(Self(wire::moves::decode_order(data)?))),
        write_reply: |()| NOTHING.to_vec(),
        read_reply: |_, _, _| Ok(()),
    };
}

/// Turns drain and maintenance commands into replicated records (directives), and sends those to
/// the other members.
#[derive(Clone)]
pub struct PeerCommands {
    pub(super) context: Arc<Context>,
    pub(super) drains: Arc<Drains>,
    pub(super) scanner: Arc<Scanner>,
}

impl PeerCommands {
    pub(super) fn serve(&self, calls: &Registry) {
        calls.serve(self, |this, OrderDrain(order)| async move {
            Ok(this.on_drain_order(order).await?)
        });
        calls.serve(
            &self.context,
            |context, ExchangeRecords(theirs)| async move {
                let own = exchange::serve(&context, theirs).await;
                own.map_err(rpc::Failure::method)
            },
        );
    }

    /// Returns whether a peer is drained.
    pub fn is_drained(&self, peer: &PeerId) -> bool {
        if self
            .context
            .directives
            .get(peer, DirectiveKind::Drain)
            .is_some()
        {
            return true;
        }

        let foreign = self.context.reports.foreign_drains();
        foreign.iter().any(|drain| drain.id == *peer)
    }

    /// Like [`members::Membership::member_named`], but a peer id must belong to a known peer.
    pub async fn known_member(&self, text: &str) -> Result<PeerId> {
        self.context.membership.refresh().await;
        let peer = self.context.membership.member_named(text).await?;
        let is_unmet = self.context.membership.is_unmet(&peer);
        if is_unmet || self.context.fresh_view().peers.contains_key(&peer) {
            Ok(peer)
        } else {
            Err(Error::bad_request(format!(
                "no member has the name or id {text}"
            )))
        }
    }

    /// Drains a peer. The drained peer coordinates the drain itself if it can; otherwise this peer
    /// does.
    pub async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        let movers = exchange::with_all(&self.context).await;
        let peer = self.context.membership.member_named(peer).await?;
        let successor = match to {
            Some(to) => Some(self.context.membership.member_named(to).await?),
            None => None,
        };
        self.check_drain(peer, successor)?;

        let Progress {
            left, everywhere, ..
        } = self
            .drains
            .first_count(peer)
            .await
            .map_err(Error::internal)?;
        let mut directive = Directive {
            successor,
            ..self.directive(peer, DirectiveKind::Drain, true)
        };
        if movers.contains(&peer) {
            directive.mover = peer;
        }
        if let Some(existing) = self.context.directives.get(&peer, DirectiveKind::Drain) {
            directive.since = existing.since;
        }
        self.issue(directive.clone()).await?;

        // A peer that has just died still counts as online, but its connection is closed.
        let is_running =
            self.context.membership.is_online(&peer) && self.context.rpc.is_connected(&peer);
        let reason = if directive.mover != peer && is_running {
            "it cannot drain itself: Go peers may give it new pins, which then move too".to_owned()
        } else {
            String::new()
        };
        Ok(self.drains.with_retained(Drain {
            left,
            stuck: 0,
            everywhere,
            reason,
            ..self.drains.describe(&directive)
        }))
    }

    /// Refuses a drain that cannot succeed.
    fn check_drain(&self, peer: PeerId, successor: Option<PeerId>) -> Result<()> {
        let view = self.context.fresh_view();
        if let Some(to) = successor {
            let reason = match view.peer(&to) {
                _ if to == peer => Some("it is the one that is replaced"),
                target if target.is_leaving => Some("it is drained itself"),
                target if target.in_maintenance => Some("it is in maintenance"),
                target if !target.is_online() => {
                    Some("it is offline, or its IPFS daemon does not respond")
                }
                _ => None,
            };
            if let Some(reason) = reason {
                return Err(Error::bad_request(format!(
                    "{to} cannot take the pins of {peer}: {reason}"
                )));
            }
        }

        let drains = self.drains.list();
        if let Some(other) = drains.iter().find(|drain| drain.to == Some(peer)) {
            let text = format!(
                "{peer} takes the pins of {}, which has to be undrained first",
                other.id
            );
            return Err(Error::bad_request(text));
        }

        let has_candidate = view
            .peers
            .iter()
            .any(|(id, other)| *id != peer && other.is_online() && !other.is_leaving);
        if !has_candidate {
            return Err(Error::bad_request(format!(
                "no member is left that could take the pins of {peer}"
            )));
        }

        Ok(())
    }

    /// Ends a drain. Members that are offline learn of this when they come back.
    pub async fn undrain(&self, peer: &str) -> Result<()> {
        exchange::with_all(&self.context).await;
        let peer = self.context.membership.member_named(peer).await?;

        // Ending a drain that is unknown here is an error only if all members are online, because
        // an offline member may know of a drain that the others have missed.
        let context = &self.context;
        let is_offline = |peer: &PeerId| {
            let is_unreachable = *peer != context.peer && !context.rpc.is_connected(peer);
            is_unreachable || context.membership.is_missing(peer)
        };
        let is_any_offline = context.membership.members().iter().any(is_offline);
        if !self.is_drained(&peer) && !is_any_offline {
            return Err(Error::absent(format!("{peer} is not drained")));
        }

        for drain in self.context.reports.foreign_drains() {
            if drain.id == peer {
                self.end_foreign_drain(peer, drain.moved_by).await?;
            }
        }

        self.issue(self.directive(peer, DirectiveKind::Drain, false))
            .await
    }

    /// Tells `mover`, which does not replicate drain records, to end its drain of `peer`.
    async fn end_foreign_drain(&self, peer: PeerId, mover: PeerId) -> Result<()> {
        let order = OrderDrain(DrainOrder {
            peer,
            to: None,
            is_end: true,
            since: 0,
        });

        let rpc = &self.context.rpc;
        match rpc.send(mover, &order, Some(COMMAND_TIMEOUT)).await {
            Ok(()) => Ok(()),
            Err(cause) => Err(Error::internal(format!(
                "{mover} does not end the drain of {peer}: {cause}"
            ))),
        }
    }

    /// Returns all drains with their progress.
    pub fn drains(&self) -> Vec<Drain> {
        self.drains.list()
    }

    /// Handles a drain command from a member that runs an older build, which does not replicate
    /// drain records.
    async fn on_drain_order(&self, order: DrainOrder) -> Result<()> {
        if self.context.config.follower_mode {
            return Err(Error::follower());
        }
        if order.is_end && !self.is_drained(&order.peer) {
            return Err(Error::internal(format!("{} is not drained", order.peer)));
        }

        let directive = self.directive(order.peer, DirectiveKind::Drain, !order.is_end);
        self.context
            .directives
            .merge(vec![Directive {
                successor: order.to,
                ..directive
            }])
            .await
            .map_err(Error::internal)
    }

    /// Begins or ends the maintenance of a peer.
    pub async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        exchange::with_all(&self.context).await;
        let peer = self.known_member(peer).await?;

        let existing = self
            .context
            .directives
            .get(&peer, DirectiveKind::Maintenance);
        let mut directive = self.directive(peer, DirectiveKind::Maintenance, is_on);
        if is_on && let Some(existing) = existing {
            directive.since = existing.since;
        }
        self.issue(directive.clone()).await?;

        let verb = if is_on { "begins" } else { "ends" };
        info!(target: "cluster", "the maintenance of {peer} {verb}");
        Ok(self.describe_maintenance(&directive))
    }

    /// Returns the peers that are in maintenance.
    pub fn maintenance(&self) -> Vec<Maintenance> {
        let directives = self.context.directives.active(DirectiveKind::Maintenance);
        directives
            .iter()
            .map(|directive| self.describe_maintenance(directive))
            .collect()
    }

    fn describe_maintenance(&self, directive: &Directive) -> Maintenance {
        Maintenance {
            id: directive.peer,
            peername: self.context.membership.name_of(&directive.peer),
            on: directive.is_active,
            since: Time::from_unix_nanos(directive.since),
        }
    }

    /// Moves the pins of a member that is about to be removed, for `EVACUATION_TIMEOUT` at most.
    pub async fn evacuate(&self, peer: PeerId) {
        let _leaving = Leaving::begin(self, peer);
        match tokio::time::timeout(EVACUATION_TIMEOUT, self.drains.move_all(peer)).await {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => warn!(target: "cluster", "moving the pins of {peer}: {cause}"),
            Err(_) => {
                warn!(
                    target: "cluster",
                    "not all pins have moved out of {peer} within {EVACUATION_TIMEOUT:?}"
                );
            }
        }
    }

    /// Forgets a member that has left the cluster permanently, and ends its drain and maintenance.
    pub async fn forget(&self, peer: PeerId) {
        self.context.membership.forget(&peer).await;
        exchange::note_members(&self.context).await;

        for kind in [DirectiveKind::Drain, DirectiveKind::Maintenance] {
            if self.context.directives.get(&peer, kind).is_some()
                && let Err(cause) = self.issue(self.directive(peer, kind, false)).await
            {
                warn!(
                    target: "cluster",
                    "forgetting that {peer} was drained or in maintenance: {}",
                    cause.message
                );
            }
        }

        self.scanner.request_scan();
    }

    /// Builds a drain or maintenance record, authored by this peer, that is newer than all known
    /// records.
    fn directive(&self, peer: PeerId, kind: DirectiveKind, is_active: bool) -> Directive {
        let own = self.context.peer;
        let version = self.context.directives.next_version();
        Directive {
            peer,
            kind,
            version,
            is_active,
            successor: None,
            author: own,
            mover: own,
            since: Time::now().unix_nanos(),
        }
    }

    /// Stores a drain or maintenance record and sends it to the members that are online.
    async fn issue(&self, directive: Directive) -> Result<()> {
        self.context
            .directives
            .merge(vec![directive])
            .await
            .map_err(Error::internal)?;
        exchange::with_all(&self.context).await;
        Ok(())
    }
}

/// A guard that marks a member as leaving until the guard is dropped.
struct Leaving<'a> {
    commands: &'a PeerCommands,
    peer: PeerId,
}

impl<'a> Leaving<'a> {
    fn begin(commands: &'a PeerCommands, peer: PeerId) -> Self {
        let context = &commands.context;
        context.leaving.lock().insert(peer);
        context.fresh_view();
        context.report_due.notify_one();
        Self { commands, peer }
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.commands.context.leaving.lock().remove(&self.peer);
        // If the removal is refused, the pins that have left the peer may need it again.
        self.commands.scanner.request_scan();
    }
}
