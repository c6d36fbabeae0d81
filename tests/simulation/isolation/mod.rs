//! Runs the [isolation property](property) for every kind of party against every other.
//!
//! `ISOLATION_HISTORIES=2000` runs more seeds.

mod property;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{
    ClusterApi, Files as _, NameApi, Operations as _, PinRequest, Publication, Requester, Result,
};
use cluster_compat::go::time;
use cluster_compat::testing::chance::histories;
use cluster_compat::testing::samples::peer;
use cluster_compat::types::{
    Cid, Party, PartyKind, PeerId, Pin, PinAtRisk, PinEdit, PinMode, PinOptions, RemovedPin,
};
use futures::TryStreamExt as _;

use self::property::{Actor, FRAIL_PEER, History, Kind, N_PEERS, Role, World};
use crate::harness::{Content, Sim, mins, secs, simulate};

const KINDS: [Kind; 6] = [
    Kind::Users,
    Kind::Guest,
    Kind::Secret,
    Kind::Name,
    Kind::Mfs,
    Kind::UpperCluster,
];

const N_STEPS: usize = 12;

struct Simulated {
    sim: Sim,
    /// The peer whose MFS the other party is.
    other_mfs: usize,
    /// The number of the next content that replaces an MFS root.
    next_root: Cell<usize>,
}

/// Returns the name of an actor's token or secret.
const fn name_of(actor: Actor) -> &'static str {
    match actor.role {
        Role::Control | Role::Shared => "subject",
        Role::Other => "other",
    }
}

const fn published_name(actor: Actor) -> &'static str {
    match actor.role {
        Role::Control => "control",
        Role::Shared => "shared",
        Role::Other => "other",
    }
}

fn party_of(actor: Actor) -> Party {
    match actor.kind {
        Kind::Guest => Party::from(format!("token/{}", name_of(actor))),
        Kind::Secret => Party::secret(name_of(actor)),
        Kind::UpperCluster if actor.role == Role::Other => Party::upper_cluster(peer(2)),
        Kind::UpperCluster => Party::upper_cluster(peer(1)),
        Kind::Users | Kind::Name | Kind::Mfs => Party::users(),
    }
}

fn requester(actor: Actor) -> Requester {
    if actor.kind == Kind::UpperCluster {
        Requester::UpperCluster
    } else {
        Requester::User
    }
}

impl Simulated {
    fn api(&self, via: usize, actor: Actor) -> Arc<dyn ClusterApi> {
        let peer = self.sim.peer(via);
        if actor.kind == Kind::Guest {
            peer.limited_to_own_pins(party_of(actor))
        } else {
            peer.acting_for(party_of(actor)).unwrap()
        }
    }

    const fn mfs_peer(&self, actor: Actor) -> usize {
        match actor.role {
            Role::Control => 0,
            Role::Shared => 1,
            Role::Other => self.other_mfs,
        }
    }
}

impl World for Simulated {
    const TIMEOUT: Duration = mins(10);
    const FIRST_PAUSE: Duration = secs(3);

    fn peer_id(&self, at: usize) -> PeerId {
        self.sim.ids[at]
    }

    fn operator(&self, via: usize) -> Arc<dyn ClusterApi> {
        Arc::new(self.sim.peer(via).clone())
    }

    async fn edit(&self, cid: Cid, edit: &PinEdit) -> Result<Pin> {
        self.sim.peer(0).edit(cid, edit.clone()).await
    }

    async fn restore(&self, cid: Cid) -> Result<Pin> {
        Ok(self.sim.peer(0).view().restore_pin(cid, false).await?.pin)
    }

    async fn removed_pins(&self) -> Vec<RemovedPin> {
        let removed = self.sim.peer(0).view().removed_pins(None, false);
        removed.try_collect().await.unwrap()
    }

    async fn at_risk_without(&self, at: usize) -> Result<Vec<PinAtRisk>> {
        let at_risk = self.sim.peer(0).safe_to_stop(self.peer_id(at).to_string());
        at_risk.try_collect().await
    }

    fn is_party_of(&self, actor: Actor, party: &Party) -> bool {
        let first_part = party.id().split('/').next().unwrap_or_default();
        match actor.kind {
            Kind::Name => party.kind() == PartyKind::Name && first_part == published_name(actor),
            Kind::Mfs => {
                let daemon = self.sim.ipfs.image(self.mfs_peer(actor)).id;
                party.kind() == PartyKind::Mfs && first_part == daemon.to_string()
            }
            _ => *party == party_of(actor),
        }
    }

    async fn claim(
        &self,
        via: usize,
        actor: Actor,
        options: PinOptions,
        merges: bool,
    ) -> Result<()> {
        let content = Content::of(actor.cid);
        self.sim.ipfs.put(via, &content);
        let pin = Pin::with_options(actor.cid, options);

        let api = self.api(via, actor);
        match actor.kind {
            Kind::Mfs => {
                self.sim.write_mfs(self.mfs_peer(actor), &content).await;
                Ok(())
            }
            Kind::Name => {
                let version = Publication::Cid(Box::new(pin));
                let names = self.sim.peer(via).view();
                let published = names.publish(published_name(actor), None, version);
                published.await.map(drop)
            }
            Kind::Guest => api.pin(pin).await.map(drop),
            Kind::Users | Kind::Secret if !merges => api.pin(pin).await.map(drop),
            _ => api
                .merge_pin(PinRequest::new(pin, requester(actor)))
                .await
                .map(drop),
        }
    }

    async fn release(&self, via: usize, actor: Actor) -> Result<()> {
        match actor.kind {
            Kind::Mfs => {
                let root = Content::new(self.next_root.replace(self.next_root.get() + 1));
                self.sim.write_mfs(self.mfs_peer(actor), &root).await;
                Ok(())
            }
            Kind::Name => {
                let names = self.sim.peer(via).view();
                names.remove(published_name(actor), None).await?;

                // The trash holds a removed name until it is emptied.
                names.end_removed_folders(false).await
            }
            _ => {
                self.api(via, actor)
                    .release_pin(actor.cid, requester(actor))
                    .await
            }
        }
    }

    async fn set_online(&mut self, is_online: bool) {
        if is_online {
            self.sim.start_all(&[FRAIL_PEER]).await;
        } else {
            self.sim.crash(FRAIL_PEER).await;
            self.sim.until_missing(&[0, 1], FRAIL_PEER).await;
        }
    }

    async fn daemon_pin(&self, at: usize, cid: Cid) -> Option<PinMode> {
        if self.sim.ipfs.is_recursive(at, &Content::of(cid))? {
            Some(PinMode::Recursive)
        } else {
            Some(PinMode::Direct)
        }
    }
}

/// Returns each pair of kinds. All users are one party, so they are no pair.
fn pairs() -> Vec<[Kind; 2]> {
    let all = KINDS
        .into_iter()
        .flat_map(|subject| KINDS.map(|other| [subject, other]));
    all.filter(|pair| *pair != [Kind::Users; 2]).collect()
}

#[test]
fn no_party_changes_the_pin_of_another() {
    let pairs = pairs();
    histories("ISOLATION", pairs.len() as u64, |seed| {
        let kinds = pairs[seed as usize % pairs.len()];
        let default_factor = [-1, 1, 2][seed as usize % 3];

        simulate(seed, async {
            let sim = Sim::started_with(N_PEERS, |_, config| {
                config.cluster.disable_repinning = true;
                config.cluster.replication_factor_min = default_factor;
                config.cluster.replication_factor_max = default_factor;
                config.cluster.state_sync_interval = time::Duration::from_secs(20);
                if kinds.contains(&Kind::Mfs) {
                    config.ipfsproxy.value.mode = "kubo".into();
                }
            })
            .await;

            for n in [0, 1] {
                sim.ipfs
                    .define_root_block(&Content::new(n), Content::root_block(n));
            }

            let mut world = Simulated {
                sim,
                other_mfs: if kinds[0] == Kind::Mfs { FRAIL_PEER } else { 0 },
                next_root: Cell::new(2),
            };
            let cids = [0, 1].map(|n| Content::new(n).cid);
            History::new(&mut world, seed, kinds, cids)
                .run(N_STEPS)
                .await;
        });
    });
}
