//! Repairs an incomplete DAG.
//!
//! If a DAG node cannot be fetched, it is recorded as missing and the DAG is marked dirty. A repair
//! retries the missing DAG nodes, and the dirty flag is cleared when none are left. If an operator
//! has set the flag, it is unknown which nodes are missing. The repair then traverses the whole DAG
//! from the heads, and fetches every node that is not merged.

use std::collections::{HashSet, VecDeque};

use cluster_types::Cid;
use store::{KvRead, blocks};
use wire::crdt_pb;

use super::damage::DagDamage;
use super::{Effects, Error, State, causal_context, checkpoint};

/// Maximum number of DAG nodes checked in one repair step. Other events are handled between steps.
const NODES_PER_STEP: usize = 256;

/// Progress of a traversal of the whole DAG.
#[derive(Debug)]
pub(super) struct Repair {
    /// DAG nodes to check, each with the head from which it was reached and the height of that
    /// head.
    queue: VecDeque<(Cid, Cid, u64)>,
    seen: HashSet<Cid>,
}

impl State {
    /// Retries failed block fetches. Unless history compaction is on, also starts fetching the
    /// blocks that a snapshot transfer skipped. Starts a full traversal if the DAG was marked
    /// dirty.
    pub(super) fn on_repair(&mut self) {
        self.walk.resume_all();
        self.may_lack_head_blocks = true;
        if !self.is_compacted {
            self.start_backfill();
        }

        if self.walk.damage == DagDamage::Marked && self.repair.is_none() {
            let queue = self
                .heads
                .heights()
                .map(|(head, height)| (head, head, height))
                .collect();
            self.repair = Some(Repair {
                queue,
                seen: HashSet::new(),
            });
        }
    }

    /// Checks the next nodes of the full DAG traversal.
    pub(super) fn repair_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(mut repair) = self.repair.take() else {
            return Ok(());
        };

        for _ in 0..NODES_PER_STEP {
            let Some((cid, head, height)) = repair.queue.pop_front() else {
                let damage = if self.walk.n_unfinished() == 0 {
                    DagDamage::None
                } else {
                    DagDamage::Unfinished
                };
                self.walk.set_damage(damage, effects);
                return Ok(());
            };

            match blocks::get(view, &blocks::key(&cid))? {
                Some(block) if block.is_processed => {
                    let node = crdt_pb::decode_node(block.data);
                    let node = node.map_err(|e| Error::Damaged(format!("node {cid}: {e}")))?;
                    for parent in checkpoint::parents(&node) {
                        if repair.seen.insert(parent) {
                            repair.queue.push_back((parent, head, height));
                        }
                    }
                }
                // The DAG node is merged but has no block, because it came in a snapshot or was
                // compacted. Its ancestors need no check.
                _ if causal_context::is_merged(&blocks::key(&cid), view)? => {}
                _ if cid == head => return Err(Error::MissingBlock(cid.to_string())),
                _ => self.walk_below(cid, head, height, effects),
            }
        }

        self.repair = Some(repair);
        Ok(())
    }
}
