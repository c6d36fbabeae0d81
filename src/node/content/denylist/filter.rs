//! Applies the denylist to the names, paths and blocks that one request reads.

use std::sync::Arc;

use cluster_types::{Cid, byte_text};
use ipld::read::Error;
use ipld::read::path::Path;
use parking_lot::Mutex;

use super::Denylist;
use super::format::Root;
use super::rules::Verdict;

/// The path of a traversal's latest entry with a final slash, and the entries on that path, each
/// with the length of its own part.
type Ancestors = (Vec<u8>, Vec<(Root, usize)>);

/// The denylist as one request sees it. A reload also applies to a response that is being sent.
pub(crate) struct Filter {
    denylist: Arc<Denylist>,
    /// The paths that lead to the requested content: one for each name that was resolved, and those
    /// below CIDs. The lock is never held across an await.
    aliases: Mutex<Vec<(Root, Vec<u8>)>>,
    /// Denied roots that the request may read, because a rule allows its path below them. The lock
    /// is never held across an await.
    excepted: Mutex<Vec<Root>>,
    /// The lock is never held across an await.
    ancestors: Mutex<Ancestors>,
}

impl Filter {
    pub(super) fn new(denylist: Arc<Denylist>) -> Self {
        Self {
            denylist,
            aliases: Mutex::default(),
            excepted: Mutex::default(),
            ancestors: Mutex::default(),
        }
    }

    fn check(&self, root: &Root, path: &[u8]) -> Result<Verdict, Error> {
        match self.denylist.verdict(root, path) {
            Verdict::Denied => Err(Error::Denied),
            verdict => Ok(verdict),
        }
    }
}

impl ipld::read::Filter for Filter {
    fn has_rules(&self) -> bool {
        self.denylist.has_rules()
    }

    fn check_block(&self, cid: &Cid) -> Result<(), Error> {
        let root = Root::Block(*cid.hash());
        if self.excepted.lock().contains(&root) {
            return Ok(());
        }
        self.check(&root, b"").map(drop)
    }

    fn enter(&self, path: &Path) -> Result<(), Error> {
        let (root, path) = match path {
            Path::Immutable { root, segments, .. } => (Root::Block(*root.hash()), join(segments)),
            Path::Mutable { name, segments } => (Root::of_name(name), join(segments)),
        };

        if self.check(&root, &path)? == Verdict::Excepted {
            self.excepted.lock().push(root.clone());
        }

        let alias = (root, path);
        let mut aliases = self.aliases.lock();
        if !aliases.contains(&alias) {
            aliases.push(alias);
        }
        Ok(())
    }

    fn check_below(&self, relative: &[u8]) -> Result<(), Error> {
        for (root, path) in self.aliases.lock().iter() {
            let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
            self.check(root, &[path.as_slice(), separator, relative].concat())?;
        }
        Ok(())
    }

    fn check_entry(&self, relative: &[u8], cid: &Cid) -> Result<(), Error> {
        self.check_below(relative)?;

        let (latest, ancestors) = &mut *self.ancestors.lock();
        ancestors.retain(|(_, len)| relative.starts_with(&latest[..*len]));
        *latest = [relative, b"/"].concat();

        for (root, len) in ancestors.iter() {
            self.check(root, &relative[*len..])?;
        }

        ancestors.push((Root::Block(*cid.hash()), latest.len()));
        Ok(())
    }
}

fn join(segments: &[String]) -> Vec<u8> {
    byte_text::to_bytes(&segments.join("/"))
}
