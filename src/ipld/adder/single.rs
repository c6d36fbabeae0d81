//! The unsharded sink. It streams all blocks to one set of peers and creates one pin per root.

use std::sync::Arc;

use cluster_types::go::time::Time;
use cluster_types::{Block, Cid, PeerId, Pin, PinType};
use futures::stream::{self, StreamExt};
use tracing::info;

use super::placement::{Allocated, SinkArgs};
use super::transfer::Transfer;
use super::{Error, Host};

/// Maximum number of pins that one import submits concurrently. The consensus layer commits waiting
/// pins in one batch.
const MAX_PINNING: usize = 512;

/// A sink that sends all blocks to the same peers.
pub(super) struct Single {
    pub(super) args: SinkArgs,
    /// The allocated peers and the block transfer to them. Both are set up when the first block
    /// arrives.
    started: Option<(Vec<PeerId>, Transfer)>,
    /// CIDs of the last two blocks. A block that repeats one of them is skipped. Go:
    /// `adder/single/dag_service.go`.
    recent: [Option<Cid>; 2],
    /// Whether any block was sent. None is if the whole upload is inlined.
    has_sent: bool,
}

impl Single {
    pub(super) fn new(args: SinkArgs) -> Self {
        Self {
            args,
            started: None,
            recent: [None; 2],
            has_sent: false,
        }
    }

    pub(super) fn allocations(&self) -> Vec<PeerId> {
        self.started
            .as_ref()
            .map(|(allocations, _)| allocations.clone())
            .unwrap_or_default()
    }

    pub(super) async fn put(&mut self, block: Block) -> Result<(), Error> {
        if self.recent.contains(&Some(block.cid)) {
            return Ok(());
        }
        self.recent = [self.recent[1], Some(block.cid)];

        let args = &self.args;
        let (_, transfer) = match &mut self.started {
            Some(started) => started,
            none => {
                let Allocated {
                    allocations,
                    destinations,
                } = Allocated::new(&*args.host, &args.options, args.is_local).await?;
                none.insert((allocations, args.transfer(destinations)))
            }
        };

        if args.omits(&block) {
            return Ok(());
        }
        self.has_sent = true;
        transfer.put(block).await
    }

    /// Waits for the transfer to finish, then pins the roots on the allocated peers.
    pub(super) async fn finish(self, roots: &[Cid]) -> Result<(), Error> {
        let SinkArgs {
            host,
            options,
            no_pin,
            may_lack,
            ..
        } = self.args;
        host.check_roots(roots)?;

        let (mut allocations, mut transfer) = self.started.unzip();
        let mut pre_pinned = PrePinnedRoots {
            host: host.clone(),
            roots: Vec::new(),
        };
        if let Some(transfer) = &mut transfer {
            transfer.end().await?;
            if let Some(hold) = transfer.hold()
                && self.has_sent
                && !roots.is_empty()
            {
                pre_pinned.roots = hold.keep(roots, may_lack).await?;
            }
        }

        if options.replication_factor_min < 0 {
            allocations = None;
        }
        if !no_pin {
            let pins = stream::iter(roots.to_vec()).map(|root| {
                host.pin(Pin {
                    options: options.clone(),
                    cid: root,
                    pin_type: PinType::Data,
                    allocations: Some(allocations.clone().unwrap_or_default()),
                    max_depth: -1,
                    reference: None,
                    timestamp: Time::now(),
                })
            });
            let mut pinned = pins.buffered(MAX_PINNING);
            while let Some(result) = pinned.next().await {
                result?;
            }
        }

        pre_pinned.roots.clear();
        for root in roots {
            info!(target: "adder", routine = true, "{root} successfully added to cluster");
        }
        Ok(())
    }
}

/// Roots that are already pinned in the local IPFS daemon but not yet in the cluster. Dropping this
/// guard unpins the remaining roots from the daemon.
struct PrePinnedRoots {
    host: Arc<dyn Host>,
    roots: Vec<Cid>,
}

impl Drop for PrePinnedRoots {
    fn drop(&mut self) {
        if !self.roots.is_empty() {
            self.host.let_go(std::mem::take(&mut self.roots));
        }
    }
}
