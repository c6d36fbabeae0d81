//! Finds out what each daemon stores, without asking a peer or using the product's decoders.
//!
//! A block counts as intact on a machine once it has been read there, offline, and has matched its
//! hash. It is read again after a fault of that machine's disk, and at the end of the run.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

use cid::Cid;
use futures::future::try_join_all;
use futures::{StreamExt as _, stream};
use multihash_codetable::{Code, MultihashDigest as _};
use prost::Message;

use super::machine::Machine;
use super::requests::{documents, fetch};

const RAW: u64 = 0x55;
const DAG_PB: u64 = 0x70;

const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// How many DAGs are read at a time, and how many blocks of each.
const MAX_CONCURRENT: usize = 12;

#[derive(Message)]
struct PbNode {
    #[prost(message, repeated, tag = "2")]
    links: Vec<PbLink>,
}

#[derive(Message)]
struct PbLink {
    #[prost(bytes = "vec", tag = "1")]
    hash: Vec<u8>,
    #[prost(string, tag = "2")]
    name: String,
}

/// What one daemon lists. A block is named by the raw CID of its hash, as in `refs/local`.
pub(super) struct Inventory {
    pub(super) machine: Rc<Machine>,
    pub(super) blocks: HashSet<String>,
    pub(super) pins: HashSet<String>,
}

impl Inventory {
    /// Fails if any daemon does not respond, because its silence says nothing about its disk.
    pub(super) async fn of_all(machines: Vec<Rc<Machine>>) -> Result<Vec<Self>, String> {
        try_join_all(machines.into_iter().map(Self::of)).await
    }

    pub(super) async fn of(machine: Rc<Machine>) -> Result<Self, String> {
        Ok(Self {
            pins: list(&machine, "pin/ls?type=recursive&stream=true", "Cid").await?,
            blocks: list(&machine, "refs/local", "Ref").await?,
            machine,
        })
    }

    pub(super) fn lists_all(&self, blocks: &[String]) -> bool {
        blocks.iter().all(|block| self.blocks.contains(block))
    }
}

/// Reads and checks blocks, and remembers the results.
#[derive(Default)]
pub(super) struct Reader {
    /// The blocks of each DAG, with its root first.
    dags: RefCell<HashMap<String, Rc<[String]>>>,
    /// The intact blocks of each machine, by its name.
    intact: RefCell<HashMap<String, HashSet<String>>>,
}

impl Reader {
    pub(super) fn distrust(&self, machine: &Machine) {
        self.intact.borrow_mut().remove(&machine.name);
    }

    /// Returns the blocks of a DAG that has been traversed before.
    pub(super) fn known_blocks(&self, root: &str) -> Option<Rc<[String]>> {
        self.dags.borrow().get(root).cloned()
    }

    /// Returns the roots with a block that is intact on none of the daemons.
    pub(super) async fn incomplete(
        &self,
        roots: Vec<String>,
        daemons: &[Inventory],
    ) -> Vec<String> {
        let checks = stream::iter(roots).map(async |root| {
            if self.is_whole(&root, daemons).await {
                return None;
            }
            Some(root)
        });
        let found: Vec<_> = checks.buffer_unordered(MAX_CONCURRENT).collect().await;
        found.into_iter().flatten().collect()
    }

    /// Returns the names in a directory that is not sharded, or `None` if its DAG is incomplete.
    pub(super) async fn names_in_whole_dag(
        &self,
        root: &str,
        daemons: &[Inventory],
    ) -> Option<Vec<String>> {
        if !self.is_whole(root, daemons).await {
            return None;
        }

        let block = self.known_blocks(root)?[0].clone();
        let node = PbNode::decode(self.read(&block, daemons).await?).unwrap();
        Some(node.links.into_iter().map(|link| link.name).collect())
    }

    async fn is_whole(&self, root: &str, daemons: &[Inventory]) -> bool {
        let Some(blocks) = self.traverse(root, daemons).await else {
            return false;
        };

        let checks = stream::iter(blocks.iter()).map(async |block| {
            let is_known = daemons.iter().any(|daemon| self.is_intact(block, daemon));
            is_known || self.read(block, daemons).await.is_some()
        });
        let checks = checks.buffer_unordered(MAX_CONCURRENT);
        checks.all(std::future::ready).await
    }

    /// Of the content in a run, only dag-pb has links.
    async fn traverse(&self, root: &str, daemons: &[Inventory]) -> Option<Rc<[String]>> {
        if let Some(blocks) = self.known_blocks(root) {
            return Some(blocks);
        }

        let mut blocks = Vec::new();
        let mut pending: Vec<Cid> = vec![root.parse().unwrap()];
        while let Some(cid) = pending.pop() {
            let block = Cid::new_v1(RAW, *cid.hash()).to_string();
            if cid.codec() == DAG_PB {
                let node = PbNode::decode(self.read(&block, daemons).await?).unwrap();
                for link in node.links {
                    pending.push(link.hash.try_into().unwrap());
                }
            }
            blocks.push(block);
        }

        self.dags
            .borrow_mut()
            .insert(root.to_owned(), blocks.into());
        self.known_blocks(root)
    }

    fn is_intact(&self, block: &str, daemon: &Inventory) -> bool {
        let by_machine = self.intact.borrow();
        let intact = by_machine.get(&daemon.machine.name);
        daemon.blocks.contains(block) && intact.is_some_and(|intact| intact.contains(block))
    }

    async fn read(&self, block: &str, daemons: &[Inventory]) -> Option<bytes::Bytes> {
        let command = format!("block/get?arg={block}&offline=true");
        for daemon in daemons.iter().filter(|it| it.blocks.contains(block)) {
            let Ok(data) = fetch(daemon.machine.daemon(&command)).await else {
                continue;
            };

            if Cid::new_v1(RAW, Code::Sha2_256.digest(&data)).to_string() == block {
                let mut by_machine = self.intact.borrow_mut();
                let intact = by_machine.entry(daemon.machine.name.clone()).or_default();
                intact.insert(block.to_owned());
                return Some(data);
            }
        }
        None
    }
}

async fn list(machine: &Machine, command: &str, key: &str) -> Result<HashSet<String>, String> {
    let rows = documents(machine.daemon(command).timeout(LIST_TIMEOUT)).await?;
    let values = rows.iter().filter_map(|row| row[key].as_str());
    Ok(values.map(str::to_owned).collect())
}
