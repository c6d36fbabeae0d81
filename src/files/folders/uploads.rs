//! Checks the names of an upload as they arrive, so that whatever is stored can be moved, removed and
//! downloaded.

use std::collections::HashMap;
use std::collections::hash_map::Entry as Slot;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{Entry, EntryKind, Error, Result, Upload};
use cluster_types::spellings::composed;
use cluster_types::{FileMetadata, FolderChange, byte_text, excerpt};
use folders::{FolderPath, Names, Step, check_name, text_of};
use parking_lot::Mutex;

use super::host::ClusterHost;
use super::opening::Opened;

/// Wraps the files that some steps put. Once they are read, the doubts must be settled.
pub(super) fn checked(files: Box<dyn Upload>, steps: &[Step]) -> Result<(Box<dyn Upload>, Doubts)> {
    let checker = Checker::new(steps)?;
    let doubts = checker.doubts.clone();
    Ok((Box::new(Checked { files, checker }), doubts))
}

/// The targets at which a source fits only if it takes their name, and does not go into them. Each
/// has its refusal. The lock is never held across an await.
#[derive(Clone, Default)]
pub(super) struct Doubts(Arc<Mutex<HashMap<Names, Error>>>);

impl Doubts {
    /// Fails if one of the targets is a directory.
    pub(super) async fn settle(self, host: &ClusterHost, opened: &Opened) -> Result<()> {
        let doubts = std::mem::take(&mut *self.0.lock());
        let Some(latest) = opened.stored.latest().filter(|_| !doubts.is_empty()) else {
            return Ok(());
        };

        let job = host.job(&opened.folder.id);
        for (target, refusal) in doubts {
            if let Some((_, cid)) = job.resolve(latest.cid, &FolderPath::of(target)).await?
                && host.is_directory(cid).await?
            {
                return Err(refusal);
            }
        }
        Ok(())
    }
}

struct Checked {
    files: Box<dyn Upload>,
    checker: Checker,
}

#[async_trait]
impl Upload for Checked {
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        let entry = self.files.next_entry().await?;
        if let Some(entry) = &entry {
            self.checker.check(&entry.path, &entry.kind)?;
        }
        Ok(entry)
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        self.files.read().await
    }

    fn metadata(&self) -> FileMetadata {
        self.files.metadata()
    }

    fn size_hint(&self) -> Option<u64> {
        self.files.size_hint()
    }
}

/// Where a step puts a part of the upload.
struct Put {
    /// Whether it takes the entries of that part.
    takes_entries: bool,
    to: FolderPath,
}

/// How a path has appeared in the upload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    File,
    Directory,
    /// Only in the paths of what is below it.
    Parent,
}

struct Checker {
    /// The puts, by their paths in the upload.
    puts: HashMap<Names, Vec<Put>>,
    /// For the hash of each path in NFC, that of its spelling. The importer, whose memory is limited,
    /// keeps much more for each.
    seen: HashMap<u64, (u64, Role)>,
    hasher: RandomState,
    n_top_entries: usize,
    /// The refusal for a put of all entries, if the upload turns out to have several.
    if_several: Option<Error>,
    doubts: Doubts,
}

impl Checker {
    fn new(steps: &[Step]) -> Result<Self> {
        let mut puts: HashMap<Names, Vec<Put>> = HashMap::new();
        for step in steps {
            if let Step::Change(FolderChange::Put { from, to }) = step {
                let from = FolderPath::parse(from)?;
                puts.entry(from.names).or_default().push(Put {
                    takes_entries: from.has_dot,
                    to: FolderPath::parse(to)?,
                });
            }
        }

        Ok(Self {
            puts,
            seen: HashMap::new(),
            hasher: RandomState::new(),
            n_top_entries: 0,
            if_several: None,
            doubts: Doubts::default(),
        })
    }

    fn check(&mut self, path: &[u8], kind: &EntryKind) -> Result<()> {
        let names = path.split(|byte| *byte == b'/');
        let names = names.filter(|name| !matches!(*name, b"" | b"."));
        let names: Names = names.map(Vec::from).collect();
        names.iter().try_for_each(|name| check_name(name))?;

        // This refuses a path of any length before the work that grows with its square.
        FolderPath::parse(&text_of(&names))?;

        let role = match kind {
            EntryKind::Directory => Role::Directory,
            EntryKind::File | EntryKind::Symlink(_) => Role::File,
        };
        self.check_unique(&names, role)?;

        for n_source in 0..=names.len() {
            self.check_room(&names, n_source)?;
        }
        match &self.if_several {
            Some(refusal) if self.n_top_entries > 1 => Err(refusal.clone()),
            _ => Ok(()),
        }
    }

    /// Refuses a path that the upload has had, and one with a name that it has spelled otherwise.
    fn check_unique(&mut self, names: &[Vec<u8>], own_role: Role) -> Result<()> {
        let mut key = 0;
        for (depth, name) in (1..).zip(names) {
            let role = if depth == names.len() {
                own_role
            } else {
                Role::Parent
            };
            let text = byte_text::from_bytes(name);
            let spelling = self.hasher.hash_one(name);
            key = self.hasher.hash_one((key, composed(&text)));

            let mut slot = match self.seen.entry(key) {
                Slot::Occupied(slot) => slot,
                Slot::Vacant(slot) => {
                    slot.insert((spelling, role));
                    self.n_top_entries += usize::from(depth == 1);
                    continue;
                }
            };

            let (earlier_spelling, earlier_role) = slot.get_mut();
            match (*earlier_role, role) {
                _ if *earlier_spelling != spelling => {
                    return Err(repeated(&names[..depth], "in two Unicode forms"));
                }
                (Role::Directory | Role::Parent, Role::Parent) => {}
                (Role::Parent, Role::Directory) => *earlier_role = Role::Directory,
                _ => return Err(repeated(&names[..depth], "twice")),
            }
        }
        Ok(())
    }

    /// Checks the paths that an entry gets from the puts of its first `n_source` names.
    fn check_room(&mut self, names: &[Vec<u8>], n_source: usize) -> Result<()> {
        for Put { takes_entries, to } in self.puts.get(&names[..n_source]).into_iter().flatten() {
            let check_below_target = |n_dropped: usize| {
                let kept = names.get(n_dropped..).unwrap_or_default();
                FolderPath::of([&to.names[..], kept].concat()).check_new()
            };
            if *takes_entries {
                check_below_target(n_source)?;
                continue;
            }

            // The source keeps its name only if it goes into the target.
            let n_above = n_source.saturating_sub(1);
            let Err(refusal) = check_below_target(n_above) else {
                continue;
            };
            if to.has_slash || to.has_dot || to.names.is_empty() {
                return Err(refusal.into());
            }
            check_below_target(n_above + 1)?;

            let refusal = Error::from(refusal);
            if n_source == 0 {
                self.if_several = Some(refusal.clone());
            }
            self.doubts.0.lock().insert(to.names.clone(), refusal);
        }
        Ok(())
    }
}

fn repeated(names: &[Vec<u8>], how: &str) -> Error {
    let path = byte_text::printable(&text_of(names));
    let shown = excerpt(&path);
    Error::bad_request(format!(
        "the upload has {shown:?} {how}; give each file a name of its own"
    ))
}

#[cfg(test)]
mod tests {
    use cluster_types::MAX_PATH_DEPTH;

    use super::*;

    /// Returns the number of doubts, or the refusal. The path of a directory ends with a slash.
    fn check(from: &str, to: &str, paths: &[&[u8]]) -> std::result::Result<usize, String> {
        let put = Step::Change(FolderChange::Put {
            from: from.to_owned(),
            to: to.to_owned(),
        });
        let mut checker = Checker::new(&[put]).unwrap();

        for path in paths {
            let kind = if path.ends_with(b"/") {
                EntryKind::Directory
            } else {
                EntryKind::File
            };
            checker.check(path, &kind).map_err(|it| it.message)?;
        }
        let n_doubts = checker.doubts.0.lock().len();
        Ok(n_doubts)
    }

    #[test]
    fn name_may_appear_once_in_a_directory() {
        let composed = "d/\u{fc}/a".as_bytes();
        let decomposed = "d/u\u{308}/b".as_bytes();
        let refusal = |paths: &[&[u8]]| check("", "", paths).unwrap_err();

        assert!(refusal(&[composed, b"e", decomposed]).contains("two Unicode forms"));
        assert!(refusal(&[b"d/a", b"d/./a"]).contains("\"d/a\" twice"));
        assert!(refusal(&[b"d", b"d/a"]).contains("\"d\" twice"));
        assert_eq!(check("", "", &[b"d/a", b"d/", b"e/a", b"d/b"]), Ok(0));
    }

    #[test]
    fn names_in_latin_1_are_accepted_and_differ() {
        assert_eq!(check("", "", &[b"caf\xe9", b"caf\xe8"]), Ok(0));
    }

    #[test]
    fn long_name_and_parent_directory_are_refused() {
        assert_eq!(check("", "", &[&[b'x'; 255]]), Ok(0));
        assert!(check("", "", &[&[b'x'; 256]]).is_err());
        assert!(check("", "", &[b"d/../a"]).is_err());
    }

    #[test]
    fn depth_of_the_target_counts() {
        let deepest = ["t"; MAX_PATH_DEPTH - 1].join("/");
        let inside = format!("{deepest}/");

        assert_eq!(check("", &inside, &[b"a"]), Ok(0));
        assert_eq!(check("d/.", &inside, &[b"d/a"]), Ok(0));
        assert!(check("", &inside, &[b"d/a"]).is_err());
        assert!(check("d", &deepest, &[b"d/e/a"]).is_err());

        // These fit if `d` takes the name of the target, which needs a single entry.
        assert_eq!(check("", &deepest, &[b"d/a"]), Ok(1));
        assert!(check("", &deepest, &[b"d/a", b"b"]).is_err());
    }
}
