//! What operators ask for: draining peers, and moving one pin.

use cluster_compat::api::{Error, Result};
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Drain, PeerId, PinMove, PinType, parse_peer_id};

use super::super::{Cluster, failed};
use super::drain::Taken;
use super::lock;
use super::reports::MAX_DRAINS;
use super::single::request_of;
use crate::store::orders::{self, Move};
use crate::store::{self, kv};
use crate::wire::moves::DrainOrder;

impl Cluster {
    /// Drains a peer. It looks after its pins itself; where it cannot, this peer does.
    pub(in super::super) async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        self.refuse_follower()?;
        self.read_pings().await;
        let peer = self.member_named(peer).await?;
        let to = match to {
            Some(to) => Some(self.member_named(to).await?),
            None => None,
        };
        self.check_drain(peer, to)?;
        let count = self.count_pins(&peer).await.map_err(failed)?;
        let is_own = peer == self.inner.peer;
        let mut reason = String::new();
        self.inner.moves.forget_end(peer).await.map_err(failed)?;
        let order = DrainOrder { peer, to, is_end: false, since: 0 };
        let taken = match is_own {
            true => Taken::Foreign,
            false => self.send_order(peer, &order).await,
        };
        let moved_by = match taken {
            Taken::Done => peer,
            Taken::Refused(why) => return Err(failed(why)),
            Taken::Foreign | Taken::Silent => {
                self.keep_drain(&order).await?;
                if !is_own && self.inner.repair.works(&peer) {
                    reason = "it does not know what drained is: original members may give it new pins, which then move too"
                        .into();
                }
                self.inner.peer
            }
        };
        let drain = Drain {
            id: peer,
            peername: self.known_name(&peer),
            to,
            moved_by,
            since: Time::now(),
            left: Some(count.n_pins),
            stuck: 0,
            everywhere: count.n_everywhere,
            reason,
        };
        if moved_by != self.inner.peer {
            // its own metric takes a moment
            lock(&self.inner.moves.reports).add(drain.clone());
        }
        Ok(drain)
    }

    /// Another member wants this one to look after a drained peer, or no more.
    pub(in super::super) async fn on_drain_order(&self, order: DrainOrder) -> Result<()> {
        self.refuse_follower()?;
        if order.is_end {
            // earlier builds send no time
            let at = if order.since == 0 { i64::MAX } else { order.since };
            let has_ended = self.end_drain_here(order.peer, at).await?;
            return if has_ended { Ok(()) } else { Err(failed(format!("{} is not drained", order.peer))) };
        }
        self.keep_drain(&order).await
    }

    async fn keep_drain(&self, order: &DrainOrder) -> Result<()> {
        let (moves, DrainOrder { peer, to, .. }) = (&self.inner.moves, *order);
        let known = lock(&moves.kept).get(&peer).map(|kept| kept.order.clone());
        if known.as_ref().is_some_and(|order| order.to == to) {
            return Ok(());
        }
        if known.is_none() && lock(&moves.kept).len() >= MAX_DRAINS {
            return Err(failed(format!("this peer looks after {MAX_DRAINS} drained peers already")));
        }
        let since = match known {
            Some(known) => known.since,
            None if order.since == 0 => Time::now().unix_nanos(),
            None => order.since,
        };
        moves.begin_drain(orders::Drain { peer, to, since }).await.map_err(failed)?;
        self.on_drains_changed(&peer).await;
        Ok(())
    }

    /// Lets the others know at once.
    pub(super) async fn on_drains_changed(&self, peer: &PeerId) {
        self.report_drains();
        if *peer == self.inner.peer && self.is_ready() {
            self.inform_all().await;
        }
    }

    /// What contradicts a drain is refused before anything begins.
    fn check_drain(&self, peer: PeerId, to: Option<PeerId>) -> Result<()> {
        let moves = &self.inner.moves;
        if let Some(to) = to {
            let why = if to == peer {
                "it is the one that is replaced"
            } else if moves.is_drained(&to) {
                "it is drained itself"
            } else if !self.inner.repair.works(&to) {
                "it is away, or its IPFS daemon does not answer"
            } else {
                ""
            };
            if !why.is_empty() {
                return Err(Error::bad_request(format!("{to} cannot take the pins of {peer}: {why}")));
            }
        }
        if let Some(other) = self.drains().iter().find(|drain| drain.to == Some(peer)) {
            let text = format!("{peer} takes the pins of {}, which has to be undrained first", other.id);
            return Err(Error::bad_request(text));
        }
        let is_left =
            |other: &PeerId| *other != peer && self.inner.repair.works(other) && !moves.is_drained(other);
        if !self.inner.repair.members().iter().any(is_left) {
            return Err(Error::bad_request(format!("no member is left that could take the pins of {peer}")));
        }
        Ok(())
    }

    /// Lets a copy of a pin change its peer.
    pub(in super::super) async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        self.refuse_follower()?;
        self.read_pings().await;
        let to = self.member_named(to).await?;
        let pin = self.found(&cid).await?;
        let refused = |why: String| Err(Error::bad_request(format!("{cid} cannot move: {why}")));
        let peers = pin.allocations.clone().unwrap_or_default();
        if pin.pin_type == PinType::Meta {
            return refused("it is sharded, and each of its shards is a pin of its own".into());
        }
        if pin.is_pin_everywhere() || peers.is_empty() {
            return refused("it is on every peer (replication factor -1)".into());
        }
        let from = match (from, &peers[..]) {
            (Some(from), _) => self.member_named(from).await?,
            (None, [only]) => *only,
            (None, _) => {
                let names: Vec<String> = peers.iter().map(|peer| self.display_name(peer)).collect();
                return refused(format!("it is on {}: say whose copy moves (from)", names.join(", ")));
            }
        };
        let known = kv::read(&self.inner.moves.db, |view| orders::move_of(view, &cid));
        let known = known.map_err(|cause: store::Error| failed(cause))?;
        let (n_peers, max) = match &known {
            Some(order) => (order.n_peers, order.max),
            None => {
                let n_peers = u32::try_from(peers.len()).unwrap_or(u32::MAX);
                (n_peers, Some(pin.options.replication_factor_max))
            }
        };
        let is_way_back = known.as_ref().is_some_and(|order| (order.from, order.to) == (to, from));
        if !peers.contains(&from) && !is_way_back {
            return refused(format!("it is not on {}", self.display_name(&from)));
        }
        if let Some(order) = known.filter(|order| !is_way_back && (order.from, order.to) != (from, to)) {
            return refused(format!(
                "it moves from {} to {}",
                self.display_name(&order.from),
                self.display_name(&order.to)
            ));
        }
        if peers.contains(&to) && !is_way_back {
            return refused(format!("it is on {} already", self.display_name(&to)));
        }
        let order = Move { cid, from, to, n_peers, max };
        if let Some(why) = self.refuse_taker(&pin, &request_of(&order)) {
            return refused(why.to_string());
        }
        self.inner.moves.begin_moves(vec![order]).await.map_err(failed)?;
        Ok(PinMove { cid, name: pin.options.name, from, to, bytes: None })
    }

    /// A peer by its id, or the one member of a name.
    pub(in super::super) async fn member_named(&self, text: &str) -> Result<PeerId> {
        if let Ok(peer) = parse_peer_id(text) {
            return Ok(peer);
        }
        let mut members = self.inner.consensus.peers().await.map_err(failed)?;
        let known = self.inner.repair.members();
        members.extend(known.into_iter().filter(|peer| !members.contains(peer)).collect::<Vec<_>>());
        members.retain(|peer| self.known_name(peer) == text);
        match members[..] {
            [peer] => Ok(peer),
            [] => Err(Error::bad_request(format!("no member has the name or id {text}"))),
            _ => {
                let ids: Vec<String> = members.iter().map(PeerId::to_string).collect();
                let text =
                    format!("{} members have the name {text}, give an id: {}", ids.len(), ids.join(", "));
                Err(Error::bad_request(text))
            }
        }
    }

    /// The name of a peer, as far as it is known.
    pub(in super::super) fn known_name(&self, peer: &PeerId) -> String {
        if *peer == self.inner.peer {
            return self.inner.config.peername.clone();
        }
        let name = self.last_ping(peer).peer_name;
        if name.is_empty() { self.inner.repair.name_of(peer).unwrap_or_default() } else { name }
    }

    /// A peer as messages call it.
    fn display_name(&self, peer: &PeerId) -> String {
        let name = self.known_name(peer);
        if name.is_empty() { peer.to_string() } else { name }
    }
}
