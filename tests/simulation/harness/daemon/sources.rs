//! A publisher outside the cluster, whose name the daemons resolve.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::{Content, Ipfs, Response, World, body, error};

const KEY: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";

/// The publisher's state. Every `/ipns/` path stands for its name.
#[derive(Default)]
pub(super) struct Source {
    target: Option<Arc<str>>,
    /// If set, the domain points to [`KEY`], whose record has this sequence number.
    sequence: Option<u64>,
    /// The DAGs whose roots state a size of a few bytes.
    understated: BTreeSet<Arc<str>>,
}

impl World {
    pub(super) fn resolve_name(&self) -> Response {
        match &self.source.target {
            Some(_) if self.source.sequence.is_some() => {
                body(200, json!({ "Path": format!("/ipns/{KEY}") }).to_string())
            }
            Some(dag) => body(200, json!({ "Path": format!("/ipfs/{dag}") }).to_string()),
            None => error("could not resolve name"),
        }
    }

    pub(super) fn find_record(&self) -> Response {
        let (Some(dag), Some(sequence)) = (&self.source.target, self.source.sequence) else {
            return error("routing: not found");
        };

        let mut record = Vec::new();
        base::protobuf::put_bytes(&mut record, 1, format!("/ipfs/{dag}").as_bytes());
        base::protobuf::put_number(&mut record, 5, sequence);
        body(200, json!({ "Extra": STANDARD.encode(record) }).to_string())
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

    /// Makes the source an IPNS key, of whose records the daemons find one with this number.
    pub(crate) fn number_record(&self, sequence: u64) {
        self.0.lock().source.sequence = Some(sequence);
    }

    pub(crate) fn understate_size(&self, content: &Content) {
        let dag = Arc::clone(&content.text);
        self.0.lock().source.understated.insert(dag);
    }
}
