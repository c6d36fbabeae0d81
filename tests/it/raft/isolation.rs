//! Runs the isolation property of the simulation against Raft processes with Kubo, for the users
//! and for tokens with the scope `own`. `RAFT_ISOLATION_HISTORIES` runs more seeds.

#[path = "../../simulation/isolation/property.rs"]
mod property;

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{ClusterApi, Result};
use cluster_compat::client::{Options, RestClient};
use cluster_compat::types::{
    Cid, Party, PeerId, Pin, PinAtRisk, PinEdit, PinMode, PinOptions, RemovedPin, parse_cid,
    parse_multiaddr, parse_peer_id,
};
use futures::TryStreamExt as _;
use test_support::kubo::{self, Kubo};
use test_support::{Members, Peer, SECRET, eventually, setting};

use self::property::{Actor, FRAIL_PEER, History, Kind, N_PEERS, Role, World};
use crate::apis::publish::run;
use crate::proxy::cluster::command;

const PAIRS: [[Kind; 2]; 3] = [
    [Kind::Users, Kind::Guest],
    [Kind::Guest, Kind::Users],
    [Kind::Guest, Kind::Guest],
];

const N_STEPS: usize = 8;

struct Processes {
    members: Members,
    daemons: Vec<Kubo>,
    clients: Vec<RestClient>,
    /// The tokens of the subject and of the other party.
    tokens: [String; 2],
}

impl Processes {
    async fn start(program: &std::path::Path) -> Self {
        let start = |_| Kubo::start(program, "127.0.0.1", |_| {});
        let daemons = futures::future::join_all((0..N_PEERS).map(start)).await;
        let init = |n: usize, unused: &_| {
            Peer::init_raft(unused, SECRET, |config| {
                let address = daemons[n].rpc.addr();
                config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = address.clone().into();
                config["api"]["ipfsproxy"]["node_multiaddress"] = address.into();
                config["cluster"]["disable_repinning"] = true.into();
            })
        };
        let mut members = Members::init(N_PEERS, init).await;
        members.exchange_addresses();
        members.start_and_wait_for_metrics(&[0, 1, 2]).await;

        let mut clients = Vec::new();
        for peer in &members.peers {
            let socket = format!("/unix{}", peer.path("rest").display());
            let options = Options {
                hosts: vec![parse_multiaddr(&socket).unwrap()],
                ..Options::default()
            };
            clients.push(RestClient::new(options).await.unwrap());
        }

        let create = |name| {
            run(
                &members.peers[0],
                &format!("token create --name {name} --scope own"),
            )
        };
        let tokens = ["subject", "other"].map(create);
        Self {
            members,
            daemons,
            clients,
            tokens,
        }
    }

    /// Gives a DAG of several blocks to every daemon.
    async fn store(&self, text: &str) -> Cid {
        let mut root = String::new();
        for daemon in &self.daemons {
            let args = [("pin", "false"), ("chunker", "size-4")];
            let added = daemon.rpc.send("add", &args, vec![text.into()]).await;
            added[0]["Hash"].as_str().unwrap().clone_into(&mut root);
        }
        parse_cid(&root).unwrap()
    }

    fn api(&self, via: usize, actor: Actor) -> Arc<dyn ClusterApi> {
        if actor.kind == Kind::Users {
            return self.operator(via);
        }

        let token = &self.tokens[usize::from(actor.role == Role::Other)];
        Arc::new(self.clients[via].clone().with_token(token).unwrap())
    }
}

impl World for Processes {
    const TIMEOUT: Duration = Duration::from_secs(90);
    const FIRST_PAUSE: Duration = Duration::from_millis(100);

    fn peer_id(&self, at: usize) -> PeerId {
        parse_peer_id(&self.members.ids[at]).unwrap()
    }

    fn operator(&self, via: usize) -> Arc<dyn ClusterApi> {
        Arc::new(self.clients[via].clone())
    }

    async fn edit(&self, cid: Cid, edit: &PinEdit) -> Result<Pin> {
        Ok(self.clients[0].edit(cid, edit).await?)
    }

    async fn restore(&self, cid: Cid) -> Result<Pin> {
        Ok(self.clients[0].restore_pin(cid, false).await?.pin)
    }

    async fn removed_pins(&self) -> Vec<RemovedPin> {
        let removed = self.clients[0].removed_pins(None);
        removed.try_collect().await.unwrap()
    }

    async fn at_risk_without(&self, at: usize) -> Result<Vec<PinAtRisk>> {
        let at_risk = self.clients[0].safe_to_stop(&self.members.ids[at]);
        Ok(at_risk.try_collect().await?)
    }

    fn is_party_of(&self, actor: Actor, party: &Party) -> bool {
        match (actor.kind, actor.role) {
            (Kind::Users, _) => *party == Party::users(),
            (_, Role::Other) => party.id() == "other",
            _ => party.id() == "subject",
        }
    }

    async fn claim(&self, via: usize, actor: Actor, options: PinOptions, _: bool) -> Result<()> {
        let pin = Pin::with_options(actor.cid, options);
        self.api(via, actor).pin(pin).await.map(drop)
    }

    async fn release(&self, via: usize, actor: Actor) -> Result<()> {
        if actor.kind != Kind::Users {
            return self.api(via, actor).unpin(actor.cid).await.map(drop);
        }

        let line = format!("pin/rm?arg={}", actor.cid);
        let reply = command(&self.members.peers[via], "proxy", &line, None).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        Ok(())
    }

    async fn set_online(&mut self, is_online: bool) {
        if is_online {
            self.members.peers[FRAIL_PEER].start().await;
            for at in 0..FRAIL_PEER {
                self.members.wait_for_metrics(at, &[FRAIL_PEER]).await;
            }
        } else {
            self.members.peers[FRAIL_PEER].stop().await;
        }

        let has_noticed = async || {
            for client in &self.clients[..FRAIL_PEER] {
                let missing = client.missing_peers().await.unwrap();
                let has_leader = client.raft_health().await.is_ok_and(|raft| {
                    raft.leader
                        .is_some_and(|leader| is_online || leader != self.peer_id(FRAIL_PEER))
                });
                if missing.is_empty() != is_online || !has_leader {
                    return false;
                }
            }
            true
        };
        eventually("the other peers have noticed", has_noticed)
            .await
            .unwrap();
    }

    async fn daemon_pin(&self, at: usize, cid: Cid) -> Option<PinMode> {
        let pins = self.daemons[at].rpc.call("pin/ls", &[]).await;
        let kind = pins["Keys"][cid.to_string()]["Type"].as_str()?;
        (kind != "indirect").then(|| PinMode::parse(kind))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_party_changes_the_pin_of_another() {
    let Some(program) = kubo::program() else {
        return;
    };
    let mut world = Processes::start(&program).await;

    for seed in 0..setting("RAFT_ISOLATION_HISTORIES").unwrap_or(2) {
        let kinds = PAIRS[seed as usize % PAIRS.len()];
        let control = world.store(&format!("control {seed}")).await;
        let shared = world.store(&format!("shared {seed}")).await;

        History::new(&mut world, seed, kinds, [control, shared])
            .run(N_STEPS)
            .await;
    }
}
