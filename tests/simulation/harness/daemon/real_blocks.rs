//! Daemons that store real blocks, for peers that read and build DAGs, as folders do.
//!
//! They have no faults, and copy at once. The commands that concern no blocks go to the modelled
//! daemon of the same machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use cluster_compat::rpc::NOT_PINNED;
use cluster_compat::types::{Block, Cid, parse_cid};
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use kubo::InProcessDaemon;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::api::{Command, NOT_FOUND, Response, body, error};

/// The end of a DAG-PB node that is a plain UnixFS directory.
const DIRECTORY_DATA: [u8; 4] = [0x0a, 0x02, 0x08, 0x01];

/// The commands whose last argument is the root of a DAG.
const DAG_COMMANDS: [&str; 9] = [
    "block/get",
    "block/stat",
    "dag/export",
    "dag/stat",
    "files/stat",
    "pin/add",
    "pin/rm",
    "pin/update",
    "refs",
];

#[derive(Clone, Default)]
struct Store {
    /// The blocks by their raw CIDs, because a daemon knows only their hashes.
    blocks: BTreeMap<Cid, Bytes>,
    /// The pins, and whether each is recursive.
    pins: BTreeMap<Cid, bool>,
}

fn raw(cid: &Cid) -> Cid {
    Cid::new_v1(ipld::RAW, *cid.hash())
}

impl Store {
    fn get(&self, cid: &Cid) -> Option<Bytes> {
        if cid.hash().code() == ipld::names::IDENTITY {
            return Some(Bytes::copy_from_slice(cid.hash().digest()));
        }
        self.blocks.get(&raw(cid)).cloned()
    }

    /// Returns the raw CIDs of all blocks that the pins protect.
    fn pinned_blocks(&self) -> BTreeSet<Cid> {
        let recursive = self.pins.iter().filter(|(_, is_recursive)| **is_recursive);
        let mut todo: Vec<Cid> = recursive.map(|(root, _)| *root).collect();

        let mut seen = BTreeSet::new();
        while let Some(cid) = todo.pop() {
            if seen.insert(cid) {
                let block = self.get(&cid).expect("a pinned block must be stored");
                todo.extend(ipld::readable_links(&cid, &block));
            }
        }
        seen.iter().chain(self.pins.keys()).map(raw).collect()
    }

    fn collect_garbage(&mut self) -> Response {
        let pinned = self.pinned_blocks();
        let removed = self.blocks.extract_if(.., |cid, _| !pinned.contains(cid));
        lines(removed.map(|(cid, _)| json!({ "Key": { "/": cid.to_string() } })))
    }

    fn list_pins(&self, command: &Command<'_>) -> Response {
        let mut pins = self.pins.clone();
        pins.retain(|_, is_recursive| {
            let other_type = if *is_recursive { "direct" } else { "recursive" };
            !command.has(&format!("type={other_type}"))
        });

        let mut cids: Vec<Cid> = command.args.iter().map(|arg| cid_in(arg)).collect();
        if let Some(absent) = cids.iter().find(|cid| !pins.contains_key(cid)) {
            return error(&format!("path '{absent}' is not pinned"));
        }
        if cids.is_empty() {
            cids.extend(pins.keys());
        }

        lines(cids.iter().map(|cid| {
            let kind = if pins[cid] { "recursive" } else { "direct" };
            json!({ "Cid": cid.to_string(), "Type": kind })
        }))
    }
}

/// The daemons of all machines. Clones refer to the same daemons.
#[derive(Clone)]
pub(crate) struct RealBlocks(Arc<Mutex<Vec<Store>>>);

impl RealBlocks {
    pub(in crate::harness) fn new(n_daemons: usize) -> Self {
        Self(Arc::new(Mutex::new(vec![Store::default(); n_daemons])))
    }

    pub(in crate::harness) fn api(
        &self,
        at: usize,
        modelled: Arc<dyn InProcessDaemon>,
    ) -> Arc<dyn InProcessDaemon> {
        Arc::new(Api {
            daemons: self.clone(),
            at,
            modelled,
        })
    }

    /// Returns whether some block of some daemon has these bytes in it.
    pub(crate) fn contains(&self, bytes: &[u8]) -> bool {
        let stores = self.0.lock();
        let mut blocks = stores.iter().flat_map(|store| store.blocks.values());
        blocks.any(|block| block.windows(bytes.len()).any(|part| part == bytes))
    }

    /// Gives the first daemon the blocks of a DAG in another cluster, without pinning them.
    pub(crate) fn import(&self, source: &Self, root: Cid) {
        let dag = source.dag(0, root, false).expect("a pin must be stored");

        let blocks = dag.into_iter().map(|(cid, block)| (raw(&cid), block));
        self.0.lock()[0].blocks.extend(blocks);
    }

    /// Reads a block. Unless the read is offline, the daemon fetches it from another one.
    fn block(&self, at: usize, cid: &Cid, is_offline: bool) -> Option<Bytes> {
        let mut stores = self.0.lock();
        let own = stores[at].get(cid);
        if own.is_some() || is_offline {
            return own;
        }

        let fetched = stores.iter().find_map(|store| store.get(cid))?;
        stores[at].blocks.insert(raw(cid), fetched.clone());
        Some(fetched)
    }

    /// Reads each block of a DAG once, the root first.
    fn dag(&self, at: usize, root: Cid, is_offline: bool) -> Option<Vec<(Cid, Bytes)>> {
        let mut blocks = Vec::new();
        let mut seen = BTreeSet::new();

        let mut todo = vec![root];
        while let Some(cid) = todo.pop() {
            if seen.insert(cid) {
                let block = self.block(at, &cid, is_offline)?;
                todo.extend(ipld::readable_links(&cid, &block).into_iter().rev());
                blocks.push((cid, block));
            }
        }
        Some(blocks)
    }
}

/// The RPC API of one daemon.
struct Api {
    daemons: RealBlocks,
    at: usize,
    modelled: Arc<dyn InProcessDaemon>,
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "daemon {}", self.at)
    }
}

impl InProcessDaemon for Api {
    fn run(&self, text: &str) -> BoxFuture<'static, Response> {
        let command = Command::parse(text);
        let response = match command.name {
            // The peer then takes the ways that need no request body.
            "dag/import" | "cat" => body(404, "404 page not found".to_owned()),
            "repo/gc" => self.with_store(Store::collect_garbage),
            "pin/ls" => self.with_store(|store| store.list_pins(&command)),
            name if !DAG_COMMANDS.contains(&name) => return self.modelled.run(text),
            _ => self
                .run_on_dag(&command)
                .unwrap_or_else(|| error(NOT_FOUND)),
        };

        tracing::debug!(target: "daemon", "n{}: {text}", self.at);
        future::ready(response).boxed()
    }

    fn upload(&self, command: &str, blocks: &[Block]) -> BoxFuture<'static, Response> {
        if !command.starts_with("block/put") {
            return self.run(command);
        }

        let stored = blocks.iter().map(|it| (raw(&it.cid), it.data.clone()));
        self.with_store(|store| store.blocks.extend(stored));
        let keys = blocks.iter().map(|it| json!({ "Key": it.cid.to_string() }));
        future::ready(lines(keys)).boxed()
    }
}

impl Api {
    fn with_store<R>(&self, job: impl FnOnce(&mut Store) -> R) -> R {
        job(&mut self.daemons.0.lock()[self.at])
    }

    /// Returns `None` if a block cannot be found.
    fn run_on_dag(&self, command: &Command<'_>) -> Option<Response> {
        let root = cid_in(command.args.last()?);
        let block = || self.daemons.block(self.at, &root, command.is_offline());
        let dag = || self.daemons.dag(self.at, root, command.is_offline());

        Some(match command.name {
            "block/get" => bytes(block()?),
            "block/stat" => lines([json!({ "Key": root.to_string(), "Size": block()?.len() })]),
            "dag/export" => bytes(car_of(root, &dag()?)),
            "dag/stat" => {
                let dag = dag()?;
                lines([json!({ "UniqueBlocks": dag.len(), "TotalSize": size_of(&dag) })])
            }
            "files/stat" => {
                let is_directory = block()?.ends_with(&DIRECTORY_DATA);
                let kind = if is_directory { "directory" } else { "file" };
                let size = size_of(&dag()?);
                lines([json!({ "Size": size, "CumulativeSize": size, "Type": kind })])
            }
            "refs" => {
                let line = |(cid, _): &(Cid, Bytes)| json!({ "Ref": cid.to_string(), "Err": "" });
                lines(dag()?.iter().skip(1).map(line))
            }
            "pin/rm" => match self.with_store(|store| store.pins.remove(&root)) {
                Some(_) => lines([json!({ "Pins": [root.to_string()] })]),
                None => error(NOT_PINNED),
            },
            _ => {
                let is_recursive = !command.has("recursive=false");
                let n_blocks = if is_recursive {
                    dag()?.len()
                } else {
                    block().map(|_| 1)?
                };

                self.with_store(|store| *store.pins.entry(root).or_default() |= is_recursive);
                lines([json!({ "Progress": n_blocks, "Pins": [root.to_string()] })])
            }
        })
    }
}

fn cid_in(argument: &str) -> Cid {
    let text = argument.trim_start_matches("/ipfs/");
    parse_cid(text).unwrap_or_else(|cause| panic!("the daemon was sent {argument}: {cause}"))
}

fn size_of(dag: &[(Cid, Bytes)]) -> usize {
    dag.iter().map(|(_, block)| block.len()).sum()
}

fn car_of(root: Cid, dag: &[(Cid, Bytes)]) -> Bytes {
    let mut car = Vec::new();
    ipld::car::put_section(&mut car, &ipld::car::header(&[root]), &[]);
    for (cid, block) in dag {
        ipld::car::put_section(&mut car, &cid.to_bytes(), block);
    }
    car.into()
}

fn bytes(output: Bytes) -> Response {
    Ok((200, stream::iter([Ok(output)]).boxed()))
}

fn lines(documents: impl IntoIterator<Item = Value>) -> Response {
    let documents = documents.into_iter();
    body(200, documents.map(|line| format!("{line}\n")).collect())
}
