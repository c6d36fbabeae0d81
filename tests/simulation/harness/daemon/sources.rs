//! A publisher outside the cluster, whose name the daemons resolve.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;

use super::{Content, Ipfs, Response, World, body, error};

/// The publisher's state. Every `/ipns/` path stands for its name.
#[derive(Default)]
pub(super) struct Source {
    target: Option<Arc<str>>,
    /// The DAGs whose roots state a size of a few bytes.
    understated: BTreeSet<Arc<str>>,
}

impl World {
    pub(super) fn resolve_name(&self) -> Response {
        match &self.source.target {
            Some(dag) => body(200, json!({ "Path": format!("/ipfs/{dag}") }).to_string()),
            None => error("could not resolve name"),
        }
    }

    /// Returns the size that the root of a DAG states.
    pub(super) fn stated_size_of(&self, dag: &str) -> u64 {
        if self.source.understated.contains(dag) {
            48
        } else {
            self.size_of(dag)
        }
    }
}

impl Ipfs {
    /// Points the source at content, or makes it vanish.
    pub(crate) fn point_source(&self, content: Option<&Content>) {
        self.0.lock().source.target = content.map(|content| Arc::clone(&content.text));
    }

    pub(crate) fn understate_size(&self, content: &Content) {
        let dag = Arc::clone(&content.text);
        self.0.lock().source.understated.insert(dag);
    }
}
