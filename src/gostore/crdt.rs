//! The CRDT in a Go peer's datastore. go-ds-crdt keeps these keys below its namespace, with CIDs
//! and hashes in base32:
//!
//! | key | value |
//! | --- | --- |
//! | `/b/NODE` | none; the DAG node has been merged |
//! | `/b/blocks/NODE` | the block of a DAG node |
//! | `/crdt_version`, `/d` | the schema version; the dirty flag |
//! | `/h/NODE` | the height of a head |
//! | `/s/k/CID/p`, `/s/k/CID/v` | the priority of the pin's value plus one; the value |
//! | `/s/s/CID/NODE`, `/s/t/CID/NODE` | none; an add, and the tombstone of an add |

use std::path::{Path, PathBuf};

use cluster_types::sort::{Sorted, Sorter};
use cluster_types::{Cid, Pin};
use wire::{crdt_pb, key, pin_pb};

use crate::Store;
use crate::bytes::Reader;
use crate::error::{Decoded, Error, InFile as _, damaged, unsupported};

/// The schema version from which the value of a key follows from its live adds alone. ipfs-cluster
/// 1.1.2 introduced it.
const CURRENT_SCHEMA: u64 = 1;

/// A Go peer's CRDT datastore.
#[derive(Debug, Clone)]
pub struct Source {
    /// The directory of the datastore.
    pub path: PathBuf,
    /// The setting `consensus.crdt.datastore_namespace`.
    pub namespace: String,
    /// A directory for temporary files.
    pub scratch: PathBuf,
}

/// A fact about a DAG node.
#[derive(Debug, Clone, Copy)]
pub enum Dag<'a> {
    /// The Go peer has merged the node. Releases up to 0.14.0 did not record that.
    Merged(Cid),
    /// The block of a node, whose hash has been verified.
    Block(Cid, &'a [u8]),
    /// A head and its height.
    Head(Cid, u64),
}

/// A key of the set with its history. The ids of adds are text, as they are in tombstones.
#[derive(Debug, Default)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The priority and the value that the Go peer stored. `None` if no add of the key is live.
    pub value: Option<(u64, Vec<u8>)>,
    /// The ids of all adds, sorted.
    pub adds: Vec<String>,
    /// The ids of the removed adds, sorted.
    pub tombstones: Vec<String>,
}

/// Reads a datastore: first its DAG, and then its set. All methods perform blocking I/O.
pub struct History {
    store: Store,
    path: PathBuf,
    /// The namespace with a slash at the end.
    prefix: Vec<u8>,
    /// The rows of the set. Their keys are the set key, a zero byte, the kind of row and the id of
    /// the add.
    set: Sorter,
    schema: u64,
    has_own_keys: bool,
    /// A key that seems to belong to a CRDT in another namespace.
    foreign_key: Option<String>,
}

impl History {
    /// Opens the datastore.
    pub fn open(source: &Source) -> Result<Self, Error> {
        let parts = source.namespace.split('/').filter(|part| !part.is_empty());
        let prefix = parts.fold(b"/".to_vec(), |prefix, part| {
            [&prefix, part.as_bytes(), b"/"].concat()
        });

        let store = Store::open(&source.path, &source.scratch)?;
        let set = Sorter::new(&source.scratch);
        let path = source.path.clone();
        Ok(Self {
            store,
            path,
            prefix,
            set,
            schema: 0,
            has_own_keys: false,
            foreign_key: None,
        })
    }

    /// Reads the whole datastore, passes the facts about the DAG to `visit`, and returns the set.
    /// `progress` is called often, with the fraction that has been read.
    pub fn read<E: From<Error>>(
        mut self,
        mut visit: impl FnMut(Dag<'_>) -> Result<(), E>,
        mut progress: impl FnMut(f64),
    ) -> Result<Set, E> {
        let mut set_key = Vec::new();
        while let Some((key, value)) = self.store.next()? {
            let Some(name) = key.strip_prefix(&self.prefix[..]) else {
                if key.ends_with(b"/v") && memchr::memmem::find(key, b"/s/k/").is_some() {
                    self.foreign_key = Some(String::from_utf8_lossy(key).into_owned());
                }
                continue;
            };

            match decode(name, value).in_file(&self.path)? {
                Record::Dag(fact) => visit(fact)?,
                Record::Schema(version) => self.schema = version,
                Record::Set { key, kind, id } => {
                    set_key.clear();
                    set_key.extend_from_slice(key);
                    set_key.extend_from_slice(&[0, kind]);
                    set_key.extend_from_slice(id);
                    self.set.push(&set_key, value).in_file(&self.path)?;
                    self.has_own_keys = true;
                }
                Record::Other => {}
            }
            progress(self.store.progress());
        }

        if !self.has_own_keys
            && let Some(key) = &self.foreign_key
        {
            let text = format!(
                "another namespace than consensus.crdt.datastore_namespace (it has the key {key:?})"
            );
            Err(unsupported(text)).in_file(&self.path)?;
        }

        let sorted = self.set.finish().in_file(&self.path)?;
        Ok(Set {
            sorted,
            path: self.path,
            has_stale_values: self.schema < CURRENT_SCHEMA,
            next: None,
        })
    }
}

// The kinds of rows of the set. They are the letters of go-ds-crdt's keys.
const PRIORITY: u8 = b'p';
const ADD: u8 = b's';
const TOMBSTONE: u8 = b't';
const VALUE: u8 = b'v';

pub(crate) enum Record<'a> {
    Dag(Dag<'a>),
    Schema(u64),
    Set {
        key: &'a [u8],
        kind: u8,
        id: &'a [u8],
    },
    Other,
}

/// Decodes a row whose key is `name` after the namespace.
pub(crate) fn decode<'a>(name: &'a [u8], value: &'a [u8]) -> Decoded<Record<'a>> {
    let text = || String::from_utf8_lossy(name);
    let node = |id: &[u8]| {
        let cid = key::decode_key(id).and_then(|hash| crdt_pb::cid_of_multihash(&hash));
        cid.ok_or_else(|| damaged(format!("the key {:?} does not name a DAG node", text())))
    };

    let (parent, last) = name.split_at(memchr::memrchr(b'/', name).unwrap_or(0));
    Ok(match (parent, last) {
        (b"b", _) => Record::Dag(Dag::Merged(node(last)?)),
        (b"b/blocks", _) => match node(last)? {
            cid if cid == crdt_pb::node_cid(value) => Record::Dag(Dag::Block(cid, value)),
            cid => return Err(damaged(format!("the block {cid} does not match its hash"))),
        },
        (b"h", _) => Record::Dag(Dag::Head(node(last)?, Reader::new(value).varint()?)),
        (b"", b"crdt_version") => match Reader::new(value).varint()?.saturating_sub(1) {
            version @ 0..=CURRENT_SCHEMA => Record::Schema(version),
            version => {
                return Err(unsupported(format!(
                    "version {version} of the CRDT's schema"
                )));
            }
        },
        ([b's', b'/', b'k', key @ ..], [b'/', kind @ (PRIORITY | VALUE)]) => Record::Set {
            key,
            kind: *kind,
            id: b"",
        },
        ([b's', b'/', kind @ (ADD | TOMBSTONE), key @ ..], id) => Record::Set {
            key,
            kind: *kind,
            id,
        },
        _ if name.starts_with(b"s/") => return Err(unsupported(format!("the key {:?}", text()))),
        _ => Record::Other,
    })
}

/// The keys of the set in order, including the removed ones.
pub struct Set {
    sorted: Sorted,
    path: PathBuf,
    /// Whether the value of a key can come from an add that has since been removed, as it could
    /// before 1.1.2.
    pub has_stale_values: bool,
    /// The entry whose first row has been read, and its priority.
    next: Option<(Entry, u64)>,
}

impl Set {
    /// Returns the pins that the Go peer would list.
    pub fn pins(self) -> impl Iterator<Item = Result<Pin, Error>> {
        let path = self.path.clone();
        self.filter_map(move |entry| pin_of(entry, &path).transpose())
    }

    fn read_entry(&mut self) -> Decoded<Option<Entry>> {
        let text = |bytes: &[u8]| {
            String::from_utf8(bytes.to_vec()).map_err(|_| damaged("a key is not text"))
        };

        let mut complete = None;
        while complete.is_none() {
            let Some((row, value)) = self.sorted.next()? else {
                complete = self.next.take();
                break;
            };

            let (key, rest) = row.split_at(memchr::memchr(0, row).unwrap_or(0));
            complete = self.next.take_if(|(entry, _)| entry.key.as_bytes() != key);
            let (entry, priority) = match &mut self.next {
                Some(next) => next,
                None => self.next.insert((
                    Entry {
                        key: text(key)?,
                        ..Entry::default()
                    },
                    0,
                )),
            };

            match rest {
                [0, PRIORITY] => *priority = Reader::new(value).varint()?.wrapping_sub(1),
                [0, ADD, id @ ..] => entry.adds.push(text(id)?),
                [0, TOMBSTONE, id @ ..] => entry.tombstones.push(text(id)?),
                // The value is the last row of its key. Before 1.1.2 it stayed when the key was
                // removed.
                [0, VALUE] => {
                    let is_removed = |id: &String| entry.tombstones.binary_search(id).is_ok();
                    if !entry.adds.iter().all(is_removed) {
                        entry.value = Some((*priority, value.to_vec()));
                    }
                }
                _ => return Err(unsupported("a key with a zero byte")),
            }
        }
        Ok(complete.map(|(entry, _)| entry))
    }
}

impl Iterator for Set {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_entry().in_file(&self.path).transpose()
    }
}

/// Like a Go peer's listing, this skips a key that is not a CID. Any trusted peer can write one.
fn pin_of(entry: Result<Entry, Error>, path: &Path) -> Result<Option<Pin>, Error> {
    let Entry { key, value, .. } = entry?;
    let pin = key::to_cid(key.as_bytes())
        .zip(value)
        .map(|(cid, (_, value))| pin_pb::decode_as(cid, &value));
    pin.transpose().in_file(path)
}
