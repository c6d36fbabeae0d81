//! Serves the requests with which a peer finds and keeps single blocks of a DAG.
//!
//! The peer cannot decode a simulated root, so it asks for it as DAG-JSON. Only then do the leaves
//! get CIDs. The CIDs of temporary pins are random, so their requests are not part of the trace.

use std::sync::Arc;

use cluster_compat::types::{Block, Cid, parse_cid};
use serde_json::json;

use super::api::{Api, BLOCK_BYTES, NOT_FOUND, Response, body, error};
use super::{Blocks, Daemon, World};

/// A block, given by its DAG and its number.
pub(super) type BlockName = (Arc<str>, u32);

fn leaf_bytes((dag, n): &BlockName) -> String {
    format!("block {n} of {dag}")
}

fn raw(cid: &Cid) -> Cid {
    Cid::new_v1(ipld::RAW, *cid.hash())
}

impl Api {
    /// Responds to a command about a single block or a temporary pin. Returns `None` for any other.
    pub(super) fn run_on_single_block(&self, command: &str) -> Option<Response> {
        let (name, query) = command.split_once('?')?;
        let argument = query
            .split('&')
            .find_map(|part| part.strip_prefix("arg="))?;
        let world = &mut *self.ipfs.0.lock();

        if let Some(blocks) = world.temp_pins.get(argument).cloned() {
            return Some(world.daemons[self.at].run_on_temp_pin(name, argument, blocks));
        }
        if !world.daemons[self.at].works() {
            return None;
        }
        if name == "dag/get" {
            return Some(world.list_leaves(self.at, argument));
        }

        let leaf = world.leaves.get(argument)?;
        let repo = &world.daemons[self.at].repo;
        let block = Blocks::only(leaf.1);
        Some(match name {
            _ if !repo.present(&leaf.0).contains(block) => error(NOT_FOUND),
            "block/stat" => body(200, json!({ "Size": BLOCK_BYTES }).to_string()),
            _ if repo.corrupt(&leaf.0).contains(block) => body(200, String::new()),
            _ => body(200, leaf_bytes(leaf)),
        })
    }

    /// Stores the only DAG node of a temporary pin. Returns `None` for any other upload.
    pub(super) fn put_temp_pin(&self, blocks: &[Block]) -> Option<Response> {
        let world = &mut *self.ipfs.0.lock();
        let daemon = &world.daemons[self.at];
        let [node] = blocks else { return None };
        if node.cid.codec() != ipld::DAG_CBOR {
            return None;
        }

        let name_of = |link: &Cid| {
            let mut dags = daemon.repo.blocks.keys().chain(daemon.repo.corrupt.keys());
            let root = dags.find(|dag| raw(&parse_cid(dag).unwrap()) == *link);
            let root = root.map(|dag| (Arc::clone(dag), 0));
            root.or_else(|| world.leaves.get(&link.to_string()).cloned())
        };
        let links = ipld::adder::shard_links(&node.data).unwrap();
        let names = links.iter().filter_map(name_of).collect();

        let is_stored = daemon.works() && daemon.refusal.is_none();
        world.temp_pins.insert(node.cid.to_string(), names);
        is_stored.then(|| body(200, json!({ "Key": node.cid.to_string() }).to_string()))
    }
}

impl World {
    fn list_leaves(&mut self, at: usize, dag: &str) -> Response {
        if !self.daemons[at].repo.stored(dag).contains(Blocks::ROOT) {
            return error(NOT_FOUND);
        }

        let mut links = Vec::new();
        for n in 1..self.shape(dag).n_blocks {
            links.push(json!({ "/": self.name_leaf((Arc::from(dag), n)) }));
        }
        body(200, json!(links).to_string())
    }

    /// Returns the CID of a leaf, by which the daemons know it from now on.
    pub(super) fn name_leaf(&mut self, leaf: BlockName) -> String {
        let cid = raw(&wire::crdt_pb::node_cid(leaf_bytes(&leaf).as_bytes())).to_string();
        self.leaves.insert(cid.clone(), leaf);
        cid
    }
}

impl Daemon {
    fn run_on_temp_pin(&mut self, command: &str, root: &str, blocks: Vec<BlockName>) -> Response {
        if !self.works() {
            return Err(std::io::Error::other("unexpected EOF"));
        }

        match command {
            "pin/add" => {
                self.repo.temp_pins.insert(root.to_owned(), blocks);
                body(200, json!({ "Pins": [root] }).to_string())
            }
            "pin/rm" => {
                self.repo.temp_pins.remove(root);
                body(200, "{}".into())
            }
            "block/stat" => error(NOT_FOUND),
            _ => error(&format!("path '{root}' is not pinned")),
        }
    }
}
