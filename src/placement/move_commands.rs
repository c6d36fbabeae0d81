//! The operator's commands about replicas: `pin move`, `rebalance`, and the progress and
//! cancellation of both.

use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_types::{Cid, MoveProgress, PeerId, Pin, PinMove, PinType};
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::{self, Encoding, Method, Registry};
use store::move_requests::Move;
use wire::moves::MovesRequest;

use super::context::{COMMAND_TIMEOUT, Context};
use super::controller::{Controller, Lane};
use super::plan::{Health, Replication, Situation, Step};
use super::rebalance::Rebalance;
use super::space::Demand;

/// Maximum number of unfinished moves that each member lists in a progress response.
const MAX_LISTED_MOVES: usize = 100;

/// Lists or cancels the moves of a member.
struct ListMoves(MovesRequest);

impl rpc::Request for ListMoves {
    type Reply = MoveProgress;
    const METHOD: Method = Method::new("Cluster", "Moves").with_pins();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| wire::moves::encode_request(&request.0),
        read: |data| Ok(Some(Self(wire::moves::decode_request(data)?))),
        write_reply: |progress| wire::moves::encode_progress(&progress),
        read_reply: |_, data, from| wire::moves::decode_progress(data, from),
    };
}

/// Validates the `pin move` and `rebalance` commands, and stores the resulting replica moves for
/// the placement controller to carry out.
#[derive(Clone)]
pub struct MoveCommands {
    pub(super) context: Arc<Context>,
    pub(super) controller: Arc<Controller>,
}

impl MoveCommands {
    pub(super) fn serve(&self, calls: &Registry) {
        calls.serve(self, |this, ListMoves(request)| async move {
            Ok(this.own_moves(request).await?)
        });
    }

    /// Moves one replica of a pin to another peer.
    pub async fn move_pin(&self, pin: Pin, to: &str, from: Option<&str>) -> Result<PinMove> {
        self.context.membership.refresh().await;
        let cid = pin.cid;
        let to = self.context.membership.member_named(to).await?;
        let peers = match Replication::of(&pin) {
            Some(replication) => replication.peers,
            None if pin.pin_type == PinType::Meta => {
                return Err(refusal(
                    &cid,
                    "it is sharded, and each of its shards is a pin of its own",
                ));
            }
            None => return Err(refusal(&cid, "it is on every peer (replication factor -1)")),
        };
        let from = match (from, peers) {
            (Some(from), _) => self.context.membership.member_named(from).await?,
            (None, [only]) => *only,
            (None, _) => {
                let names: Vec<String> = peers.iter().map(|peer| self.label(peer)).collect();
                let reason = format!(
                    "it is on {}: choose the replica to move with from",
                    names.join(", ")
                );
                return Err(refusal(&cid, &reason));
            }
        };

        let move_request = self.move_request(&pin, peers, from, to)?;
        self.check_target(&pin, &move_request)?;

        let moves = &self.context.moves;
        moves.begin();
        moves
            .add(vec![move_request])
            .await
            .map_err(Error::internal)?;
        self.context.report_due.notify_one();
        self.controller.try_submit(cid, Lane::User);

        Ok(PinMove {
            cid,
            name: pin.options.name,
            from,
            to,
            bytes: None,
        })
    }

    /// Builds the request for a move, unless it contradicts the allocations `peers` or an
    /// unfinished move.
    fn move_request(&self, pin: &Pin, peers: &[PeerId], from: PeerId, to: PeerId) -> Result<Move> {
        let cid = pin.cid;
        let reason = match self.context.moves.of(&cid).map_err(Error::internal)? {
            // A request to move the replica back replaces the unfinished move.
            Some(existing) if (existing.from, existing.to) == (to, from) => {
                return Ok(Move {
                    from,
                    to,
                    ..existing
                });
            }
            _ if !peers.contains(&from) => format!("it is not on {}", self.label(&from)),
            Some(existing) if (existing.from, existing.to) != (from, to) => {
                format!(
                    "it moves from {} to {}",
                    self.label(&existing.from),
                    self.label(&existing.to)
                )
            }
            _ if peers.contains(&to) => format!("it is on {} already", self.label(&to)),
            _ => {
                return Ok(Move {
                    cid,
                    from,
                    to,
                    n_peers: u32::try_from(peers.len()).unwrap_or(u32::MAX),
                    max: Some(pin.options.replication_factor_max),
                });
            }
        };

        Err(refusal(&cid, &reason))
    }

    /// Refuses a move whose target cannot take the replica at present.
    fn check_target(&self, pin: &Pin, move_request: &Move) -> Result<()> {
        let situation = Situation {
            pin,
            view: &self.context.fresh_view(),
            health: &|_| Health::Fetching,
            failed_targets: &[],
            is_retained: false,
            lost: &[],
            demand: &Demand::default(),
            repairs: false,
        };

        match situation.plan_move(move_request) {
            Step::Blocked(obstacle) => Err(refusal(&pin.cid, &obstacle.to_string())),
            _ => Ok(()),
        }
    }

    fn label(&self, peer: &PeerId) -> String {
        self.context.membership.label_of(peer)
    }

    /// Streams the moves that spread replicas over failure domains and even out disk usage. Unless
    /// `is_dry_run` is set, each move starts when it is listed.
    pub fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let context = Arc::clone(&self.context);
        let started = async move {
            context.membership.refresh().await;
            context.reports.read(&*context.consensus);

            let n_moves = context
                .moves
                .counts()
                .left
                .saturating_add(context.reports.n_moves());
            if n_moves > 0 && !is_dry_run {
                return Err(Error::internal(format!(
                    "{n_moves} pins are still moving; wait until they have moved"
                )));
            }

            Ok(Rebalance::run(context, is_dry_run, max_bytes))
        };

        stream::once(started).try_flatten().boxed()
    }

    /// Lists or cancels the moves of all members that are online. Members that have had no moves
    /// are left out.
    pub async fn all_moves(&self, request: MovesRequest) -> Result<Vec<MoveProgress>> {
        let peers = self.context.membership.live_members();
        let responses = join_all(peers.into_iter().map(|peer| self.moves_of(peer, request))).await;

        let mut members = Vec::new();
        for response in responses {
            let Some(member) = response? else { continue };
            if [member.left, member.done, member.failed, member.cancelled] != [0; 4] {
                members.push(member);
            }
        }
        Ok(members)
    }

    /// Lists or cancels the moves of one member. Returns `None` if it does not respond and has
    /// reported no moves.
    async fn moves_of(&self, peer: PeerId, request: MovesRequest) -> Result<Option<MoveProgress>> {
        let context = &self.context;
        if peer == context.peer {
            return self.own_moves(request).await.map(Some);
        }

        let request = ListMoves(request);
        let cause = match context
            .rpc
            .send(peer, &request, Some(COMMAND_TIMEOUT))
            .await
        {
            Ok(progress) => return Ok(Some(progress)),
            Err(rpc::Error::Reply(cause)) => return Err(Error::internal(cause)),
            Err(cause) => cause,
        };

        let moving = context.reports.senders(|report| report.moves > 0);
        if moving.contains(&peer) {
            return Err(Error::internal(format!(
                "{peer} is moving pins and does not respond: {cause}"
            )));
        }
        // Go peers do not support replica moves.
        Ok(None)
    }

    /// Lists or cancels this peer's moves. For a cancellation, `cancelled` counts only the moves
    /// that this request cancelled.
    async fn own_moves(&self, request: MovesRequest) -> Result<MoveProgress> {
        let Context {
            moves,
            consensus,
            peer,
            ..
        } = &*self.context;

        let mut n_cancelled = None;
        if request.cancels {
            n_cancelled = Some(moves.cancel(request.cid).await.map_err(Error::internal)?);
            self.context.report_due.notify_one();
        }

        let listed = moves
            .page(None, MAX_LISTED_MOVES)
            .map_err(Error::internal)?
            .into_iter()
            .map(|Move { cid, from, to, .. }| {
                let pin = consensus.pinset().get(&cid).ok().flatten();
                let name = pin.map(|pin| pin.options.name).unwrap_or_default();
                PinMove {
                    cid,
                    name,
                    from,
                    to,
                    bytes: None,
                }
            });

        let counts = moves.counts();
        Ok(MoveProgress {
            peer: *peer,
            peername: self.context.membership.name_of(peer),
            left: counts.left,
            done: counts.done,
            failed: counts.failed,
            cancelled: n_cancelled.unwrap_or(counts.cancelled),
            reason: counts.reason,
            moves: listed.collect(),
        })
    }
}

fn refusal(cid: &Cid, reason: &str) -> Error {
    Error::bad_request(format!("{cid} cannot move: {reason}"))
}
