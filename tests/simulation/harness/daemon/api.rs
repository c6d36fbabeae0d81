//! The RPC API of a simulated daemon.

use std::fmt;
use std::hash::Hash as _;
use std::time::Duration;

use bytes::Bytes;
use cluster_compat::go::time::Time;
use cluster_compat::rpc::NOT_PINNED;
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use kubo::{InProcessBody, InProcessDaemon};
use serde_json::json;

use super::walk::{Walk, car_of};
use super::{Blocks, Daemon, DiskFault, Ipfs, Repo, World};
use crate::harness::disk::IO_ERROR;

pub(super) const BLOCK_BYTES: u64 = 500;

/// The commands that still work without a disk, because they are served from memory.
const IN_MEMORY: [&str; 9] = [
    "id",
    "bitswap/stat",
    "stats/bw",
    "ping",
    "swarm/peers",
    "swarm/connect",
    "swarm/disconnect",
    "repo/stat",
    "pin/ls",
];

const HANG_POLL_EVERY: Duration = Duration::from_secs(5);

pub(super) const NOT_FOUND: &str = "block was not found locally (offline)";

pub(in crate::harness) type Response = std::io::Result<(u16, InProcessBody)>;

pub(in crate::harness) fn body(status: u16, text: String) -> Response {
    Ok((status, stream::iter([Ok(Bytes::from(text))]).boxed()))
}

pub(in crate::harness) fn error(message: &str) -> Response {
    body(
        500,
        json!({ "Message": message, "Code": 0, "Type": "error" }).to_string(),
    )
}

/// The RPC API of one daemon.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) ipfs: Ipfs,
    pub(super) at: usize,
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "daemon {}", self.at)
    }
}

/// A parsed request.
pub(super) struct Command<'a> {
    pub(super) name: &'a str,
    query: &'a str,
    pub(super) args: Vec<&'a str>,
    /// The first argument, as the text of a CID.
    dag: &'a str,
}

impl<'a> Command<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let (name, query) = text.split_once('?').unwrap_or((text, ""));
        let args: Vec<&str> = query
            .split('&')
            .filter_map(|part| part.strip_prefix("arg="))
            .collect();
        let dag = args
            .first()
            .map_or("", |arg| arg.trim_start_matches("/ipfs/"));

        Self {
            name,
            query,
            args,
            dag,
        }
    }

    pub(super) fn has(&self, option: &str) -> bool {
        self.query.split('&').any(|part| part == option)
    }

    pub(super) fn is_offline(&self) -> bool {
        self.has("offline=true")
    }
}

impl InProcessDaemon for Api {
    fn run(&self, text: &str) -> BoxFuture<'static, Response> {
        let command = Command::parse(text);
        let mut world = self.ipfs.0.lock();
        (self.at, text, Time::now().unix_nanos()).hash(&mut world.trace);
        tracing::debug!(target: "daemon", "n{}: {text}", self.at);

        let daemon = &world.daemons[self.at];
        if daemon.run.is_cancelled() {
            let refused = std::io::Error::other("connect: connection refused");
            return future::err(refused).boxed();
        }

        let is_frozen = matches!(daemon.disk_fault, Some(DiskFault::Freezes));
        let needs_disk = is_frozen || !IN_MEMORY.contains(&command.name);
        match daemon.disk_fault.filter(|_| needs_disk) {
            Some(DiskFault::Errors) => return future::ready(error(IO_ERROR)).boxed(),
            Some(DiskFault::Hangs | DiskFault::Freezes) => return self.clone().hang().boxed(),
            None => {}
        }

        if command.name == "swarm/connect" {
            return world.connect(self.at, command.dag);
        }
        if command.name == "dag/stat" && command.has("progress=true") {
            let lines = Walk::new(self, &world, command.dag).measure();
            return future::ok((200, lines)).boxed();
        }
        if command.name == "dag/stat" && !daemon.is_lying {
            return Walk::new(self, &world, command.dag).stat().boxed();
        }
        if command.name == "dag/export" && !daemon.is_lying {
            return Walk::new(self, &world, command.dag).export().boxed();
        }
        future::ready(self.respond(&mut world, &command)).boxed()
    }
}

impl Api {
    /// Waits until the disk works again or the daemon stops. Either breaks the connection.
    async fn hang(self) -> Response {
        let run = self.ipfs.with(self.at, |daemon| daemon.run.clone());
        while !run.is_cancelled() && self.ipfs.disk_fault(self.at).is_some() {
            tokio::time::sleep(HANG_POLL_EVERY).await;
        }
        Err(std::io::Error::other("unexpected EOF"))
    }

    /// Runs a command whose response begins at once.
    fn respond(&self, world: &mut World, command: &Command<'_>) -> Response {
        if command.name == "block/stat" {
            self.fetch_leaked_want(world, command);
        }

        let dag = command.dag;
        let daemon = &mut world.daemons[self.at];
        let has_root = daemon.repo.present(dag).contains(Blocks::ROOT);

        match command.name {
            "id" => body(
                200,
                format!(r#"{{"ID":"{}","Addresses":[]}}"#, daemon.repo.id),
            ),
            "swarm/peers" => world.list_peers(self.at),
            "ping" => world.ping(self.at, dag),
            "swarm/disconnect" => world.disconnect(self.at, dag),
            "bitswap/stat" => world.bitswap_stat(self.at),
            "stats/bw" => world.bandwidth(self.at, command.query),
            "repo/stat" => self.repo_stat(world),
            "repo/gc" => {
                daemon.collect_garbage();
                body(200, String::new())
            }
            "repo/verify" => verify_repository(daemon, command.has("drop=true")),
            "block/put" if command.args.len() == 2 => {
                let block = Blocks::only(command.args[1].parse().unwrap());
                if !daemon.repo.present(dag).contains(block) {
                    if let Some(refusal) = daemon.refusal {
                        return error(refusal);
                    }
                    daemon.store(&dag.into(), block);
                }
                body(200, String::new())
            }
            // The block of a storage probe is not kept, because the request's body is not passed.
            "block/put" => daemon
                .refusal
                .map_or_else(|| body(200, String::new()), error),
            "dag/export" => car_of(dag, Blocks::NONE, Blocks::NONE),
            "pin/ls" => list_pins(&daemon.repo, &command.args, command.has("type=recursive")),
            "pin/verify" => list_pins(&daemon.repo, &[], true),
            "pin/rm" => match daemon.repo.pins.remove(dag) {
                Some(_) => {
                    daemon.usage_mut(dag).unpinned_at = Some(tokio::time::Instant::now());
                    body(200, "{}".into())
                }
                None => error(NOT_PINNED),
            },
            "pin/add" | "dag/stat" | "block/stat" if daemon.is_lying => {
                if command.name == "pin/add" {
                    let is_recursive = command.has("recursive=true");
                    daemon.repo.pins.insert(dag.into(), is_recursive);
                }
                body(200, json!({ "Pins": [dag] }).to_string())
            }
            "pin/add" => match daemon.refusal {
                Some(refusal) => error(refusal),
                None if command.is_offline() && !has_root => error(NOT_FOUND),
                None => {
                    daemon.downloads.push(dag.into());
                    let walk = Walk::new(self, world, dag);
                    Ok((200, walk.pin(command.has("recursive=true"))))
                }
            },
            "block/get" if daemon.repo.corrupt(dag).contains(Blocks::ROOT) => {
                // Only for a direct pin is this the check of a replica.
                if daemon.repo.pins.get(dag) == Some(&false) {
                    daemon.usage_mut(dag).failed_read_at = Some(tokio::time::Instant::now());
                }
                body(200, String::new())
            }
            "block/get" => match world.root_blocks.get(dag) {
                Some(block) if self.finds_root(world, command) => {
                    Ok((200, stream::iter([Ok(block.clone())]).boxed()))
                }
                _ => error(NOT_FOUND),
            },
            "refs" if self.finds_root(world, command) || self.awaits_root(world, command) => {
                if !command.is_offline() {
                    world.daemons[self.at].online_reads.push(dag.into());
                }
                let walk = Walk::new(self, world, dag);
                Ok((200, walk.refs(command.is_offline())))
            }
            "name/resolve" => world.resolve_name(),
            "routing/get" => world.find_record(),
            "resolve" => {
                let path = format!("/ipfs/{}", dag.trim_start_matches("%2Fipfs%2F"));
                body(200, json!({ "Path": path }).to_string())
            }
            "files/stat" if dag == "/" => {
                let root = world.daemons[self.at].repo.mfs.as_deref();
                let n_links = u8::from(root.is_some());
                let hash = root.unwrap_or("");
                let stat = json!({ "Hash": hash, "Blocks": n_links, "Type": "directory" });
                body(200, stat.to_string())
            }
            "block/stat" | "files/stat" if has_root => {
                let size = world.stated_size_of(dag);
                let stat = json!({ "Size": BLOCK_BYTES, "CumulativeSize": size, "Type": "file" });
                body(200, stat.to_string())
            }
            "block/stat" | "files/stat" | "refs" => error(NOT_FOUND),
            name => error(&format!("the simulated daemon has no command {name}")),
        }
    }

    /// Fetches the block of a command, if the daemon has leaked a want for it.
    fn fetch_leaked_want(&self, world: &mut World, command: &Command<'_>) {
        let leaked = &world.daemons[self.at].leaked_wants;
        let Some(index) = leaked.iter().position(|root| **root == *command.dag) else {
            return;
        };

        if self.finds_root(world, command) {
            let daemon = &mut world.daemons[self.at];
            let root = daemon.leaked_wants.remove(index);
            daemon.store(&root, Blocks::ROOT);
        }
    }

    /// Returns whether the daemon has the root block of a command's DAG, or may fetch it.
    fn finds_root(&self, world: &World, command: &Command<'_>) -> bool {
        let blocks = if command.is_offline() {
            world.daemons[self.at].repo.present(command.dag)
        } else {
            world.obtainable(self.at, command.dag)
                | world.daemons[self.at].repo.present(command.dag)
        };
        blocks.contains(Blocks::ROOT)
    }

    /// Returns whether a command may fetch its root block, and a connected daemon withholds it.
    fn awaits_root(&self, world: &World, command: &Command<'_>) -> bool {
        !command.is_offline() && world.withheld(self.at, command.dag).contains(Blocks::ROOT)
    }

    fn repo_stat(&self, world: &World) -> Response {
        let daemon = &world.daemons[self.at];
        let dags = daemon.repo.blocks.keys();
        let size: u64 = dags.map(|dag| world.size_of(dag)).sum();

        let max = daemon.storage_max;
        body(200, format!(r#"{{"RepoSize":{size},"StorageMax":{max}}}"#))
    }
}

impl World {
    pub(super) fn size_of(&self, dag: &str) -> u64 {
        u64::from(self.shape(dag).n_blocks) * BLOCK_BYTES
    }
}

/// Names each DAG that has corrupt blocks, and removes those blocks if `drops` is set.
fn verify_repository(daemon: &mut Daemon, drops: bool) -> Response {
    let repo = &mut daemon.repo;
    repo.corrupt.retain(|_, blocks| !blocks.is_empty());
    let mut dags: Vec<_> = repo.corrupt.keys().cloned().collect();
    dags.sort();
    if drops {
        repo.corrupt.clear();
        // The peer has now been told of these blocks, although not of their pins.
        for dag in &dags {
            daemon.usage_mut(dag).failed_read_at = Some(tokio::time::Instant::now());
        }
    }

    let cause = "block in storage has different hash than requested";
    let outcome = if drops { ", removed" } else { "" };
    let line = |dag| json!({ "Msg": format!("block {dag} was corrupt ({cause}){outcome}") });
    body(200, dags.iter().map(|dag| line(dag).to_string()).collect())
}

fn list_pins(repo: &Repo, dags: &[&str], is_recursive: bool) -> Response {
    let kind = if is_recursive { "recursive" } else { "direct" };
    let line = |dag: &str| format!("{{\"Cid\":\"{dag}\",\"Type\":\"{kind}\"}}\n");
    match dags
        .iter()
        .find(|dag| repo.pins.get(**dag) != Some(&is_recursive))
    {
        Some(dag) => error(&format!("path '{dag}' is not pinned")),
        None if dags.is_empty() => body(
            200,
            repo.pins
                .iter()
                .filter(|(_, kind)| **kind == is_recursive)
                .map(|(dag, _)| line(dag))
                .collect(),
        ),
        None => body(200, dags.iter().map(|dag| line(dag)).collect()),
    }
}
