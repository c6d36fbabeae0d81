//! The steps that users and operators take. Any command may be refused, for example for lack of
//! peers.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{PinEdit, PinOptions};

use super::oracle::Origin;
use super::{History, note};
use crate::harness::{Content, Removal, Shape, Sharded, mins, on, replicas};

impl History {
    fn new_content(&mut self) -> Content {
        let content = Content::new(self.n_contents);
        self.n_contents += 1;

        let shape = self.swarm.any_shape(&mut self.chance);
        self.sim.ipfs.define(&content, shape);
        content
    }

    fn any_options(&mut self) -> PinOptions {
        let high_min = 1 + i64::from(self.swarm.has_high_minimums);
        match self.chance.below(8) {
            0..=1 => replicas(-1, -1),
            2 => replicas(1, 1),
            3 => replicas(1, 2),
            4 => on(&[self.any_member()]),
            5 => replicas(high_min, 3),
            _ => replicas(high_min, 2),
        }
    }

    /// Returns acknowledged content whose pin the peer `via` knows.
    fn any_pin(&mut self, via: usize) -> Option<Content> {
        let pinset = self.sim.disk(via).pinset();
        let mut pins = self.oracle.pins();
        pins.retain(|content| pinset.contains(&content.cid).unwrap());

        match self.damaged.clone() {
            Some(damaged) if pins.contains(&damaged) && self.chance.one_in(2) => Some(damaged),
            _ => self.any_of(&pins),
        }
    }

    /// Pins new content. The daemon of `via` gets its blocks first if `is_given` is set.
    async fn pin_new(&mut self, via: usize, options: PinOptions, is_given: bool) -> Content {
        let content = self.new_content();
        let daemon = self.sim.daemon_of(via);
        let origin = if is_given && self.sim.ipfs.is_up(daemon) {
            // The blocks of an upload pass through the peer, which so notices a returned daemon.
            let _ = self.sim.peer(via).id().await;
            self.sim.ipfs.put(daemon, &content);
            Origin::Given
        } else {
            Origin::Absent
        };

        let min = options.replication_factor_min;
        let max = options.replication_factor_max;
        let is_acknowledged = self.sim.pin(via, &content, options).await.is_ok();
        if is_acknowledged {
            self.oracle
                .on_acknowledged(&self.sim, &content, origin, min);
        }

        note(format!(
            "{} is pinned through n{via} with {min}..{max} on {:?}: {origin:?}, {:?}, \
             acknowledged: {is_acknowledged}",
            content.cid,
            self.sim.allocations(via, &content),
            self.sim.ipfs.shape(&content),
        ));
        content
    }

    pub(super) async fn pin(&mut self, n_pins: usize) {
        let via = self.any_rust_peer().await;
        for _ in 0..n_pins {
            let options = self.any_options();
            let is_given = n_pins > 10 || !self.chance.one_in(12);
            self.pin_new(via, options, is_given).await;
        }
    }

    /// Pins content that only the contacted daemon has, and allocates it to one peer. That is what
    /// `add --local` leaves. The importer cannot run, because the daemons receive no request
    /// bodies.
    pub(super) async fn upload(&mut self) {
        let via = self.any_rust_peer().await;
        let members = self.oracle.members().to_vec();
        let options = on(&[self.any_of(&members).unwrap()]);
        self.pin_new(via, options, true).await;
    }

    /// Pins a sharded file whose shards the contacted daemon has.
    pub(super) async fn pin_sharded(&mut self) {
        let via = self.any_rust_peer().await;
        let daemon = self.sim.daemon_of(via);
        if !self.sim.ipfs.is_up(daemon) {
            return;
        }

        let root = self.new_content();
        let file = self.sim.shard(&root, true);
        let single_block = Shape {
            n_blocks: 1,
            ..Shape::default()
        };
        self.sim.ipfs.define(&file.index, single_block);
        self.sim.ipfs.put(daemon, &file.index);
        let _ = self.sim.peer(via).id().await;
        for shard in &file.shards {
            self.sim.ipfs.define(shard, self.sim.ipfs.shape(&root));
            self.sim.ipfs.put(daemon, shard);
        }

        let options = self.any_options();
        let pinned = file.pin(&self.sim, via, self.sim.peer(via), &options).await;
        let shards = file.shards.iter().map(|shard| shard.cid.to_string());
        note(format!(
            "{} is pinned through n{via} as the shards {:?}: {pinned:?}",
            root.cid,
            shards.collect::<Vec<_>>()
        ));

        for shard in file.shards.iter().filter(|_| pinned.is_ok()) {
            let min = options.replication_factor_min;
            self.oracle
                .on_acknowledged(&self.sim, shard, Origin::Given, min);
        }
        self.sharded.push(file);
    }

    /// Returns the sharded file of which some content is a part.
    fn file_with(&self, part: &Content) -> Option<Sharded> {
        let mut files = self.sharded.iter();
        let has_part = |file: &&Sharded| file.shards.contains(part) || file.index == *part;
        files.find(has_part).cloned()
    }

    /// Unpins content, or the whole sharded file of which it is a part.
    pub(super) async fn unpin_content(&mut self, via: usize, content: &Content) {
        let (root, parts) = match self.file_with(content) {
            Some(file) => (file.root, file.shards),
            None => (content.clone(), vec![content.clone()]),
        };
        for part in &parts {
            self.oracle.on_unpinned(part);
        }

        let unpinned = self.sim.peer(via).unpin(root.cid).await.map(drop);
        note(format!(
            "{} is unpinned through n{via}: {unpinned:?}",
            root.cid
        ));
    }

    /// Pins content directly in a daemon, after the cluster has acknowledged its pin.
    pub(super) async fn pin_behind_peer(&mut self) {
        let via = self.any_rust_peer().await;
        let content = match self.any_pin(via) {
            Some(content) if self.chance.one_in(3) => content,
            _ => {
                let options = self.any_options();
                self.pin_new(via, options, false).await
            }
        };

        let at = self.any_rust_peer().await;
        let daemon = self.sim.daemon_of(at);
        if self.sim.ipfs.is_up(daemon) {
            note(format!("the daemon of n{at} pins {}", content.cid));
            self.sim.ipfs.pin(daemon, &content);
            self.oracle.on_supplied(&content);
        }
    }

    pub(super) async fn write_mfs(&mut self) {
        let via = self.any_rust_peer().await;
        let daemon = self.sim.daemon_of(via);
        if !self.sim.ipfs.is_up(daemon) {
            return;
        }

        let root = self.new_content();
        note(format!("{} becomes the MFS root of n{via}", root.cid));
        self.sim.write_mfs(via, &root).await;
        self.oracle.on_mfs_write(&self.sim, &root, via);
    }

    /// Occupies the only pin worker of one peer or of all, with a slow download from outside.
    pub(super) async fn fill_queue(&mut self) {
        let via = self.any_rust_peer().await;
        let content = self.new_content();
        let shape = Shape {
            n_blocks: 12,
            copy_time: mins(10) * self.swarm.pace.timer_factor(),
            is_public: true,
            ..Shape::default()
        };
        self.sim.ipfs.define(&content, shape);

        let at = self.any_member();
        let (options, whose) = if self.chance.one_in(2) {
            (on(&[at]), format!("n{at}"))
        } else {
            (replicas(-1, -1), "every peer".to_owned())
        };
        note(format!("{} fills the queue of {whose}", content.cid));
        let _ = self.sim.pin(via, &content, options).await;
        self.slow_downloads.push(content);
    }

    pub(super) async fn unpin(&mut self) {
        let via = self.any_rust_peer().await;
        let Some(content) = self.any_pin(via) else {
            return;
        };

        self.unpin_content(via, &content).await;
    }

    /// Edits the replication factors of some pins, or pins them again with other options. A third
    /// of the changes ask for only one of the allocated peers.
    pub(super) async fn change_factors(&mut self) {
        let via = self.any_rust_peer().await;
        for _ in 0..=self.chance.below(3) {
            let Some(content) = self.any_pin(via) else {
                return;
            };
            let holders = self.sim.allocations(via, &content);
            let options = match self.any_machine(&holders) {
                Some(holder) if self.chance.one_in(3) => on(&[holder]),
                _ => self.any_options(),
            };
            let min = options.replication_factor_min;
            let max = options.replication_factor_max;
            self.oracle.on_changed(&content, Some(min));

            let file = self.file_with(&content);
            for shard in file.iter().flat_map(|file| &file.shards) {
                self.oracle.on_changed(shard, Some(min));
            }

            let changed = if file.is_some() || self.chance.one_in(2) {
                let cid = file.map_or(content.cid, |file| file.root.cid);
                let edit = PinEdit {
                    replication_factor_min: Some(min),
                    replication_factor_max: Some(max),
                    ..PinEdit::default()
                };
                self.sim.peer(via).edit(cid, edit).await
            } else {
                self.sim.pin(via, &content, options).await
            };
            note(format!(
                "{} is changed through n{via} to {min}..{max} on {:?}: {:?}",
                content.cid,
                self.sim.allocations(via, &content),
                changed.map(drop).map_err(|cause| cause.message),
            ));
        }
    }

    pub(super) async fn move_pin(&mut self) {
        let via = self.any_rust_peer().await;
        let Some(content) = self.any_pin(via) else {
            return;
        };
        let allocations = self.sim.allocations(via, &content);
        let from = self.any_of(&allocations).map(|from| format!("n{from}"));
        let to = format!("n{}", self.any_member());

        note(format!(
            "{} is moved from {from:?} to {to} through n{via}",
            content.cid
        ));
        self.oracle.on_changed(&content, None);
        let peer = self.sim.peer(via);
        let _ = peer.move_pin(content.cid, &to, from.as_deref()).await;
    }

    pub(super) async fn cancel_moves(&mut self) {
        let via = self.any_rust_peer().await;
        note(format!("all moves are cancelled through n{via}"));
        let _ = self.sim.peer(via).cancel_moves(None).await;
    }

    /// Drains a peer, or now and then ends its drain.
    pub(super) async fn drain(&mut self) {
        let via = self.any_rust_peer().await;
        let of = self.any_member();
        if self.sim.drain_of(via, of).await.is_none() {
            note(format!("n{of} is drained through n{via}"));
            self.oracle.on_drain(of);
            let _ = self.sim.drain(via, of).await;
        } else if self.chance.one_in(2) {
            self.undrain(via, of).await;
        }
    }

    pub(super) async fn undrain(&mut self, via: usize, of: usize) {
        note(format!("n{of} is undrained through n{via}"));
        let peer = self.sim.ids[of].to_string();
        let _ = self.sim.peer(via).undrain(&peer).await;
    }

    pub(super) async fn remove_any_peer(&mut self) {
        let via = self.any_rust_peer().await;
        let mut others = self.oracle.members().to_vec();
        others.retain(|at| *at != via);

        // Without an explicit membership, only an offline peer can be removed.
        if !self.swarm.lists_members && others.iter().any(|at| !self.sim.is_running(*at)) {
            others.retain(|at| !self.sim.is_running(*at));
        }
        if let Some(of) = self.any_machine(&others) {
            self.remove_peer(via, of).await;
        }
    }

    /// Runs `peers rm`, and scraps the machine if that succeeds.
    pub(super) async fn remove_peer(&mut self, via: usize, of: usize) {
        let removal = self.oracle.check_removal(&self.sim, via, of).await;
        note(format!("n{of} is removed through n{via}: {removal:?}"));
        if removal == Removal::Refused {
            return;
        }

        self.sim.kill_peer(of).await;
        let daemons = self.oracle.daemons_only_of(&self.sim, &[of]);
        self.oracle.on_removed(&self.sim, of);
        for daemon in daemons {
            self.sim.ipfs.stop(daemon);
            self.wipe_daemon(daemon, true);
        }
    }

    pub(super) async fn collect_garbage(&mut self) {
        let via = self.any_rust_peer().await;
        let is_local = self.chance.one_in(3);
        note(format!("repo gc through n{via} (local: {is_local})"));

        self.oracle.check_safety(&self.sim);
        let _ = self.sim.peer(via).repo_gc(is_local).await;
        self.oracle.check_safety(&self.sim);
    }
}
