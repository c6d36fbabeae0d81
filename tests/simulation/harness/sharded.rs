//! Sharded files, written pin by pin as a Go peer writes them.

use cluster_compat::api::{ClusterApi, Result};
use cluster_compat::types::{Cid, Pin, PinOptions, PinType};

use super::{Content, Sim, replicas};

/// A codec that peers do not know. Simulated DAGs share no blocks, so the check of a replica must
/// not follow the links in the bytes of a shard.
const PRIVATE_CODEC: u64 = 0x30_0000;

/// A root, its two shards and their cluster DAG.
#[derive(Debug, Clone)]
pub(crate) struct Sharded {
    pub(crate) root: Content,
    pub(crate) shards: Vec<Content>,
    pub(crate) index: Content,
}

impl Sim {
    /// Defines the shards of a DAG, without giving them to any daemon. Unless `is_whole` is set,
    /// they lack its root block.
    pub(crate) fn shard(&self, root: &Content, is_whole: bool) -> Sharded {
        let block = |n: u8| wire::crdt_pb::node_cid(&[&root.cid.to_bytes()[..], &[n]].concat());
        let last = if is_whole { root.cid } else { block(1) };
        let shards = vec![self.index_node(&[block(0)]), self.index_node(&[last])];
        let index = self.index_node(&[shards[0].cid, shards[1].cid]);
        Sharded {
            root: root.clone(),
            shards,
            index,
        }
    }

    fn index_node(&self, links: &[Cid]) -> Content {
        let mut node = vec![0xa0 + links.len() as u8];
        for (n, link) in links.iter().enumerate() {
            let link = link.to_bytes();
            node.extend([
                0x61,
                b'0' + n as u8,
                0xd8,
                42,
                0x58,
                link.len() as u8 + 1,
                0,
            ]);
            node.extend(link);
        }
        let content = Content::of(Cid::new_v1(
            PRIVATE_CODEC,
            *wire::crdt_pb::node_cid(&node).hash(),
        ));
        self.ipfs.define_root_block(&content, node);
        content
    }
}

impl Sharded {
    /// Returns the pins of the parts, followed by that of the root.
    pub(crate) fn pins(&self, options: &PinOptions) -> Vec<Pin> {
        let pin = |content: &Content, pin_type, max_depth, reference, options: PinOptions| Pin {
            pin_type,
            max_depth,
            reference,
            ..Pin::with_options(content.cid, options)
        };
        let shards = self
            .shards
            .iter()
            .map(|shard| pin(shard, PinType::Shard, 1, None, options.clone()));
        let index = pin(
            &self.index,
            PinType::ClusterDag,
            0,
            Some(self.root.cid),
            replicas(-1, -1),
        );
        shards
            .chain([
                index,
                pin(
                    &self.root,
                    PinType::Meta,
                    0,
                    Some(self.index.cid),
                    options.clone(),
                ),
            ])
            .collect()
    }

    /// Writes the parts as the users, and the root through `api`.
    pub(crate) async fn pin(
        &self,
        sim: &Sim,
        via: usize,
        api: &dyn ClusterApi,
        options: &PinOptions,
    ) -> Result<()> {
        sim.ipfs.put(via, &self.index);
        for pin in self.pins(options) {
            if pin.pin_type == PinType::Meta {
                api.pin(pin)
            } else {
                sim.peer(via).pin(pin)
            }
            .await?;
        }
        Ok(())
    }
}
