//! Tells the host the kind, size and file name of each root of an import.

use std::sync::Arc;

use cluster_types::{Cid, FileInfo, FileKind};

use super::{Host, paths};

/// Describes the roots of one import.
pub(super) struct Describer {
    /// The host, unless the import only computes CIDs.
    host: Option<Arc<dyn Host>>,
    /// The number of top-level entries in a wrapping directory.
    n_wrapped: usize,
    /// The name of the last of these entries.
    last_wrapped: Vec<u8>,
}

impl Describer {
    pub(super) const fn new(host: Option<Arc<dyn Host>>) -> Self {
        Self {
            host,
            n_wrapped: 0,
            last_wrapped: Vec::new(),
        }
    }

    /// Notes a finished entry below a root. A directory that wraps one entry is named after it.
    pub(super) fn on_entry(&mut self, path: &[u8]) {
        if !path.contains(&b'/') {
            self.n_wrapped += 1;
            self.last_wrapped = path.to_vec();
        }
    }

    /// Describes a finished root. The path of a wrapping directory is empty.
    pub(super) fn on_root(&self, path: &[u8], cid: Cid, kind: FileKind, size: u64, dag_size: u64) {
        let Some(host) = &self.host else { return };

        let wraps_one_entry = path.is_empty() && self.n_wrapped == 1;
        let name = if wraps_one_entry {
            &self.last_wrapped
        } else {
            path
        };
        let file = FileInfo {
            name: paths::text(name),
            other_names: Vec::new(),
            kind: Some(kind),
            size: Some(size),
            dag_size: Some(dag_size),
        };
        host.describe(cid, file);
    }
}
