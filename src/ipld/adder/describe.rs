//! Tells the host the kind, size and file name of each root of an import.

use std::sync::Arc;

use cluster_compat::types::{Cid, FileInfo, FileKind};

use super::{Host, paths};

/// Describes the roots of one import.
pub(super) struct Describer {
    /// The host, unless the import only computes CIDs.
    host: Option<Arc<dyn Host>>,
    /// The number of top-level entries in a wrapping directory, and the name of the last one.
    wrapped: (usize, Vec<u8>),
}

impl Describer {
    pub(super) const fn new(host: Option<Arc<dyn Host>>) -> Self {
        Self {
            host,
            wrapped: (0, Vec::new()),
        }
    }

    /// Notes a finished entry below a root. A directory that wraps one entry is named after it.
    pub(super) fn on_entry(&mut self, path: &[u8]) {
        if !path.contains(&b'/') {
            self.wrapped = (self.wrapped.0 + 1, path.to_vec());
        }
    }

    /// Describes a finished root. The path of a wrapping directory is empty.
    pub(super) fn on_root(&self, path: &[u8], cid: Cid, kind: FileKind, size: u64, dag_size: u64) {
        let Some(host) = &self.host else { return };
        let name = paths::text(if path.is_empty() && self.wrapped.0 == 1 {
            &self.wrapped.1
        } else {
            path
        });
        let kind = Some(kind);
        let size = Some(size);
        let dag_size = Some(dag_size);
        host.describe(
            cid,
            FileInfo {
                name,
                other_names: Vec::new(),
                kind,
                size,
                dag_size,
            },
        );
    }
}
