//! The balanced and trickle layouts of a file's DAG. Both consume leaves and emit inner nodes
//! incrementally.
//!
//! The layouts are state machines rather than recursive functions, so the importer can await
//! between leaves. They produce the same DAGs as Kubo's recursive builders, which `fixtures/add`
//! and the tests below check.

use cluster_types::Cid;

use crate::builder::{LeafKind, Node, file_node};
use crate::cids::CidBuilder;

/// Number of subtrees of each depth in a trickle node. Go: `boxo/ipld/unixfs/importer/trickle`.
const DEPTH_REPEAT: usize = 4;

/// The CID, cumulative size and file size of a child node.
type Child = (Cid, u64, u64);

/// The partly built DAG of one file.
pub(super) enum Layout {
    /// A tree with all leaves at the same depth.
    Balanced(Balanced),
    /// A tree whose nodes have leaves followed by subtrees of increasing depth.
    Trickle(Trickle),
}

/// The result of finishing a file's DAG. The root is the last node that was emitted, or the only
/// leaf of a balanced file.
pub(super) struct Finished {
    /// Number of times that the Go builder asks for another chunk after the last one. If the file
    /// ended on a chunk boundary, each of these reads produces a progress event.
    pub(super) reads_at_end: usize,
}

impl Layout {
    /// Returns the leaf format that this layout uses when raw leaves are off.
    pub(super) fn leaf_kind(&self) -> LeafKind {
        match self {
            Self::Balanced(_) => LeafKind::File,
            Self::Trickle(_) => LeafKind::Data,
        }
    }

    /// Adds the file's next leaf. Inner nodes that are full are finished and appended to `out`, to
    /// be written before the leaf.
    pub(super) fn push(&mut self, leaf: &Node, out: &mut Vec<Node>) {
        match self {
            Self::Balanced(layout) => layout.push(leaf, out),
            Self::Trickle(layout) => layout.push(leaf, out),
        }
    }

    /// Finishes all remaining inner nodes of the file's DAG. Returns `None` for an empty file in
    /// the balanced layout, whose root is an empty leaf.
    pub(super) fn finish(self, out: &mut Vec<Node>) -> Option<Finished> {
        match self {
            Self::Balanced(layout) => layout.finish(out),
            Self::Trickle(layout) => Some(layout.finish(out)),
        }
    }
}

/// Builds a balanced DAG. It holds one open node per level, starting with the parents of the
/// leaves.
pub(super) struct Balanced {
    cids: CidBuilder,
    max_links: usize,
    levels: Vec<Vec<Child>>,
}

impl Balanced {
    /// Creates an empty layout with at most `max_links` children per node, which must be at
    /// least 2.
    pub(super) fn new(cids: CidBuilder, max_links: usize) -> Self {
        Self {
            cids,
            max_links,
            levels: Vec::new(),
        }
    }

    fn push(&mut self, leaf: &Node, out: &mut Vec<Node>) {
        let mut level = 0;
        // A full node is finished only when another leaf arrives, because it may turn out to be the
        // root if the file ends.
        while let Some(full) = self
            .levels
            .get_mut(level)
            .filter(|open| open.len() == self.max_links)
        {
            let node = file_node(self.cids, &std::mem::take(full));
            level += 1;
            self.add(level, child(&node));
            out.push(node);
        }

        self.add(0, child(leaf));
    }

    fn add(&mut self, level: usize, child: Child) {
        debug_assert!(
            self.levels
                .get(level)
                .is_none_or(|open| open.len() < self.max_links),
            "a full node must be closed before it gets another child"
        );
        match self.levels.get_mut(level) {
            Some(open) => open.push(child),
            None => self.levels.push(vec![child]),
        }
    }

    fn finish(mut self, out: &mut Vec<Node>) -> Option<Finished> {
        let mut reads_at_end = 1;
        let mut level = 0;

        loop {
            let is_top = level + 1 == self.levels.len();
            let children = std::mem::take(self.levels.get_mut(level)?);
            if is_top && children.len() == 1 {
                // A top level with one child means a single-leaf file, whose leaf is the root.
                // Larger files have at least two.
                return Some(Finished { reads_at_end });
            }

            reads_at_end += usize::from(children.len() < self.max_links);
            let node = file_node(self.cids, &children);
            let closed = child(&node);
            out.push(node);
            if is_top {
                return Some(Finished { reads_at_end });
            }

            level += 1;
            self.add(level, closed);
        }
    }
}

/// Builds a trickle DAG. It holds the open nodes from the root down to the node that receives
/// leaves.
pub(super) struct Trickle {
    cids: CidBuilder,
    max_links: usize,
    open: Vec<Subtree>,
}

/// An open node of a trickle DAG.
struct Subtree {
    children: Vec<Child>,
    n_leaves: usize,
    /// Exclusive limit on the depth of this node's subtrees. It is `None` for the root, which has
    /// no limit.
    max_depth: Option<usize>,
    /// Depth of the next subtree, starting at 1.
    depth: usize,
    /// Number of finished subtrees of the current depth.
    repeats: usize,
}

impl Subtree {
    fn new(max_depth: Option<usize>) -> Self {
        Self {
            children: Vec::new(),
            n_leaves: 0,
            max_depth,
            depth: 1,
            repeats: 0,
        }
    }

    /// Whether this trickle node's depth limit allows another subtree.
    fn can_add_subtree(&self) -> bool {
        self.max_depth.is_none_or(|max| self.depth < max)
    }

    /// Appends a finished subtree to this trickle node's children.
    fn add(&mut self, child: Child) {
        self.children.push(child);
        self.repeats += 1;
        if self.repeats == DEPTH_REPEAT {
            self.repeats = 0;
            self.depth += 1;
        }
    }
}

impl Trickle {
    /// Creates an empty layout with at most `max_links` leaves per node, which must be at least 2.
    pub(super) fn new(cids: CidBuilder, max_links: usize) -> Self {
        Self {
            cids,
            max_links,
            open: vec![Subtree::new(None)],
        }
    }

    fn push(&mut self, leaf: &Node, out: &mut Vec<Node>) {
        while let Some(subtree) = self.open.last_mut() {
            if subtree.n_leaves < self.max_links {
                subtree.n_leaves += 1;
                subtree.children.push(child(leaf));
                return;
            }

            if subtree.can_add_subtree() {
                let depth = subtree.depth;
                self.open.push(Subtree::new(Some(depth)));
            } else {
                self.close(out);
            }
        }
    }

    /// Closes the innermost open node. The root has no depth limit, so only `finish` closes the
    /// root.
    fn close(&mut self, out: &mut Vec<Node>) -> Option<Child> {
        let subtree = self.open.pop()?;
        let node = file_node(self.cids, &subtree.children);
        let closed = child(&node);
        out.push(node);

        if let Some(parent) = self.open.last_mut() {
            parent.add(closed);
        }
        Some(closed)
    }

    fn finish(mut self, out: &mut Vec<Node>) -> Finished {
        let innermost = self.open.last();
        let mut reads_at_end = innermost.map_or(0, |node| {
            usize::from(node.n_leaves < self.max_links) + usize::from(node.can_add_subtree())
        });

        while self.close(out).is_some() {
            if let Some(parent) = self.open.last() {
                // Count the reads that Go attempts at the end of the file: after finishing a child,
                // one for another subtree of the same depth and one for the next depth.
                reads_at_end += usize::from(parent.repeats > 0);
                let next = parent.depth + usize::from(parent.repeats > 0);
                reads_at_end += usize::from(parent.max_depth.is_none_or(|max| next < max));
            }
        }
        Finished { reads_at_end }
    }
}

/// Returns a node's CID, cumulative size and file size, which its parent needs to link to it.
fn child(node: &Node) -> Child {
    (node.block.cid, node.tsize, node.file_size)
}

#[cfg(test)]
mod tests {
    use super::super::buffer::Buffer;
    use super::*;
    use crate::builder::{LEAF_HEAD, leaf};

    /// Kubo's default number of children of a file node.
    const MAX_LINKS: usize = 174;

    fn cids() -> CidBuilder {
        CidBuilder::new(0, "sha2-256").unwrap()
    }

    /// Builds a balanced DAG with the recursive algorithm, as an oracle for the incremental
    /// builder.
    fn balanced_by_recursion(width: usize, leaves: &[Child]) -> Child {
        fn fill(width: usize, node: &mut Vec<Child>, depth: usize, leaves: &mut &[Child]) {
            while node.len() < width && !leaves.is_empty() {
                if depth == 1 {
                    node.push(leaves[0]);
                    *leaves = &leaves[1..];
                } else {
                    let mut sub = Vec::new();
                    fill(width, &mut sub, depth - 1, leaves);
                    node.push(child(&file_node(cids(), &sub)));
                }
            }
        }
        let mut root = leaves[0];
        let mut rest = &leaves[1..];
        let mut depth = 1;
        while !rest.is_empty() {
            let mut node = vec![root];
            fill(width, &mut node, depth, &mut rest);
            root = child(&file_node(cids(), &node));
            depth += 1;
        }
        root
    }

    fn trickle_by_recursion(width: usize, mut leaves: &[Child]) -> Child {
        fn fill(width: usize, max_depth: Option<usize>, leaves: &mut &[Child]) -> Child {
            let n = leaves.len().min(width);
            let mut children = leaves[..n].to_vec();
            *leaves = &leaves[n..];
            let mut depth = 1;
            while max_depth.is_none_or(|max| depth < max) && !leaves.is_empty() {
                for _ in 0..DEPTH_REPEAT {
                    if !leaves.is_empty() {
                        children.push(fill(width, Some(depth), leaves));
                    }
                }
                depth += 1;
            }
            child(&file_node(cids(), &children))
        }
        fill(width, None, &mut leaves)
    }

    fn build(mut layout: Layout, leaves: &[Node]) -> Cid {
        let mut out = Vec::new();
        for leaf in leaves {
            layout.push(leaf, &mut out);
        }
        layout.finish(&mut out).unwrap();
        out.last().unwrap_or(&leaves[0]).block.cid
    }

    #[test]
    fn both_layouts_match_their_recursive_definition() {
        let mut buffer = Buffer::default();
        buffer.resize(LEAF_HEAD, 0);
        buffer.extend_from_slice(b"x");
        let leaf = leaf(LeafKind::File, cids(), buffer);
        // With only 4 links per node, a few leaves are enough to test trees of several levels.
        let narrow = (1..=70).chain([255, 256, 257, 261]).map(|n| (4, n));
        let default = [1, 2, 173, 174, 175, 348, 349, 696, 697, 871, 5000].map(|n| (MAX_LINKS, n));
        for (width, n) in narrow.chain(default) {
            let leaves = vec![leaf.clone(); n];
            let children = vec![child(&leaf); n];
            let root = build(Layout::Balanced(Balanced::new(cids(), width)), &leaves);
            assert_eq!(
                root,
                balanced_by_recursion(width, &children).0,
                "balanced, {n} leaves, width {width}"
            );
            let root = build(Layout::Trickle(Trickle::new(cids(), width)), &leaves);
            assert_eq!(
                root,
                trickle_by_recursion(width, &children).0,
                "trickle, {n} leaves, width {width}"
            );
        }
    }

    #[test]
    fn only_trickle_layout_emits_a_node_for_an_empty_file() {
        let mut out = Vec::new();
        assert!(
            Layout::Balanced(Balanced::new(cids(), MAX_LINKS))
                .finish(&mut out)
                .is_none()
        );
        Layout::Trickle(Trickle::new(cids(), MAX_LINKS))
            .finish(&mut out)
            .unwrap();
        assert_eq!(
            out[0].block.cid.to_string(),
            "QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH"
        );
    }
}
