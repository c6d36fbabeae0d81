//! Operations on the CRDT database of a stopped peer: import, cleanup and inspection.

use std::collections::HashSet;
use std::io::Write;
use std::path::Path;

use cluster_types::sort::Sorted;
use cluster_types::{Cid, Pin};
pub use state::consensus::Overrides;
use state::consensus::import::{MAX_WRITE_BYTES, message};
use state::consensus::{Error, import};
use state::index;
use store::{Kv, KvWrite, Reads, Table, blocks, kv, members, move_requests, sync_state};
use wire::crdt_pb;

use super::core::{self, Event, State};

/// Replaces the whole pinset and starts a new DAG. Returns the number of pins read.
///
/// All pins are read and sorted before anything is written, so an invalid pin leaves the old pinset
/// intact. If a CID occurs several times, its last pin wins. The import uses several transactions
/// to bound memory. To make it atomic, pass a database that is not in use yet
/// ([`store::Db::rebuild`]).
pub fn import<E: std::fmt::Display>(
    kv: &(impl Kv + ?Sized),
    pins: impl IntoIterator<Item = Result<Pin, E>>,
    overrides: &Overrides,
    scratch: &Path,
) -> Result<u64, Error> {
    let (mut sorted, n_pins) = import::sort_pins(pins, overrides, scratch)?;

    let mut state = kv::write(kv, |transaction| {
        core::clean(transaction)?;
        index::clear(transaction)?;
        sync_state::set(transaction, true)?;
        State::load(transaction.as_read()).map_err(message)
    })?;

    let mut is_done = false;
    while !is_done {
        is_done = kv::write(kv, |transaction| {
            write_next_pins(&mut state, &mut sorted, transaction)
        })?;
    }
    Ok(n_pins)
}

/// Writes as many pins as fit into one transaction. Returns whether all pins have been written.
fn write_next_pins(
    state: &mut State,
    sorted: &mut Sorted,
    transaction: &mut dyn KvWrite,
) -> Result<bool, Error> {
    let mut n_bytes = 0;
    while n_bytes < MAX_WRITE_BYTES {
        let Some((key, value)) = sorted.next().map_err(message)? else {
            handle(state, Event::Commit, transaction)?;
            return Ok(true);
        };
        n_bytes += key.len() + value.len();

        let key = std::str::from_utf8(key).map_err(message)?;
        if value.len() > super::core::MAX_BATCHED_VALUE_BYTES {
            handle(state, Event::Commit, transaction)?;
        }
        let event = Event::Queue {
            key,
            value: Some(value),
            is_journalled: false,
        };
        handle(state, event, transaction)?;
    }
    Ok(false)
}

fn handle(state: &mut State, event: Event<'_>, transaction: &mut dyn KvWrite) -> Result<(), Error> {
    let effects = state
        .handle(event, transaction.as_read())
        .map_err(message)?;
    Ok(effects.apply(transaction)?)
}

/// Commits the batch of writes that a crash left uncommitted in the database, so that an export has
/// every acknowledged write.
pub fn replay(kv: &dyn Kv) -> Result<(), Error> {
    if kv::read(kv, |view| view.len(Table::Journal))? > 0 {
        let mut state = kv::read(kv, State::load).map_err(message)?;
        super::worker::replay(kv, &mut state)?;
    }
    Ok(())
}

/// Deletes the pinset, its history and its index. Also deletes the stored member list, requests to
/// move pins, tokens, and the record of archive runs.
pub fn clean(kv: &(impl Kv + ?Sized)) -> Result<(), Error> {
    Ok(kv::write(kv, |transaction| {
        members::clean(transaction)?;
        move_requests::clean(transaction)?;
        store::tokens::clean(transaction)?;
        store::archive_runs::clean(transaction)?;
        sync_state::set(transaction, false)?;
        index::clear(transaction)?;
        core::clean(transaction)
    })?)
}

/// Sets or clears the dirty flag, which makes the peer check the whole DAG at its next start.
pub fn mark_dirty(kv: &(impl Kv + ?Sized), is_dirty: bool) -> Result<(), Error> {
    kv::write(kv, |transaction| {
        let mut state = State::load(transaction.as_read()).map_err(message)?;
        handle(&mut state, Event::MarkDirty(is_dirty), transaction)
    })
}

/// The heads, height and dirty flag of the CRDT's DAG.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Info {
    /// The heads, sorted by the bytes of their CIDs.
    pub heads: Vec<Cid>,
    /// Height of the highest head.
    pub max_height: u64,
    /// Whether the DAG is known or suspected to be incomplete.
    pub is_dirty: bool,
}

/// Reads a summary of the DAG.
pub fn info(kv: &(impl Reads + ?Sized)) -> Result<Info, Error> {
    kv::read(kv, |view| {
        let state = State::load(view).map_err(message)?;
        let heads = state.heads().list();
        let max_height = state.heads().max_height();
        Ok(Info {
            heads,
            max_height,
            is_dirty: core::is_dirty(view)?,
        })
    })
}

/// Writes the DAG in Graphviz format, depth first from each head, as the Go implementation does.
pub fn dot(kv: &(impl Reads + ?Sized), mut out: impl Write) -> Result<(), Error> {
    let heads = info(kv)?.heads;
    let mut text = String::from("digraph CRDTDAG {\nsubgraph heads {\n");
    for head in &heads {
        text += &format!("{head}\n");
    }
    text += "}\n";

    let mut seen = HashSet::new();
    let mut next: Vec<_> = heads.into_iter().rev().collect();
    while let Some(cid) = next.pop() {
        if !seen.insert(cid) {
            continue;
        }
        let Some(block) = blocks::load(kv, &cid)? else {
            continue;
        };
        let Ok(node) = crdt_pb::decode_node(&block) else {
            continue;
        };

        draw(&mut text, &cid, &node);
        next.extend(node.links.into_iter().rev());
        out.write_all(text.as_bytes()).map_err(message)?;
        text.clear();
    }

    text += "}\n";
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(message)
}

fn draw(text: &mut String, cid: &Cid, node: &crdt_pb::Node<'_>) {
    let name = cid.to_string();
    let end = &name[name.len().saturating_sub(4)..];
    let height = node.delta.priority;
    let n_adds = node.delta.elements.len();
    let n_deletes = node.delta.tombstones.len();

    *text += &format!("{name} [label=\"{height} | {end}: +{n_adds} -{n_deletes}\"]\n{name} -> {{");
    for link in &node.links {
        *text += &format!("{link} ");
    }

    *text += &format!("}}\nsubgraph sg_{name} {{\n");
    for link in &node.links {
        *text += &format!("{link}\n");
    }
    *text += "}\n";
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster_types::PeerId;
    use consensus_suite::{cid, pin};
    use state::{Error as StateError, Pinset};
    use store::Mem;

    use super::*;
    use crate::SetReads;

    fn pins(n_pins: u64) -> impl Iterator<Item = Result<Pin, StateError>> {
        (0..n_pins).map(|n| Ok(pin(n, &format!("pin {n}"))))
    }

    fn listed(store: &Arc<Mem>) -> usize {
        Pinset::new(Arc::new(SetReads(StoreOf(Arc::clone(store)))))
            .page(None, 1_000_000)
            .unwrap()
            .0
            .len()
    }

    struct StoreOf(Arc<Mem>);

    impl Reads for StoreOf {
        fn with_snapshot(
            &self,
            job: &mut dyn FnMut(&dyn store::KvRead),
        ) -> Result<(), store::Error> {
            self.0.with_snapshot(job)
        }
    }

    #[test]
    fn import_replaces_the_pinset_in_nodes_of_a_megabyte() {
        let store = Arc::new(Mem::new());
        assert_eq!(
            import(
                &*store,
                pins(20_000),
                &Overrides::default(),
                &std::env::temp_dir()
            )
            .unwrap(),
            20_000
        );
        assert_eq!(listed(&store), 20_000);
        let info = info(&*store).unwrap();
        assert_eq!((info.heads.len(), info.is_dirty), (1, false));
        assert!((2..=4).contains(&info.max_height), "{}", info.max_height);
        assert_eq!(
            import(
                &*store,
                pins(3),
                &Overrides::default(),
                &std::env::temp_dir()
            )
            .unwrap(),
            3
        );
        assert_eq!(listed(&store), 3);
    }

    #[test]
    fn import_that_fails_leaves_the_old_pinset() {
        let store = Arc::new(Mem::new());
        import(
            &*store,
            pins(5),
            &Overrides::default(),
            &std::env::temp_dir(),
        )
        .unwrap();
        let before = info(&*store).unwrap();
        let broken = pins(2).chain([Err(StateError::Import {
            number: 3,
            cause: "no pin".into(),
        })]);
        let refused = import(
            &*store,
            broken,
            &Overrides::default(),
            &std::env::temp_dir(),
        )
        .unwrap_err();
        assert_eq!(refused.to_string(), "no pin");
        assert_eq!((listed(&store), info(&*store).unwrap()), (5, before));
    }

    #[test]
    fn import_applies_positive_overrides() {
        let store = Arc::new(Mem::new());
        let peer = PeerId::random();
        let overrides = Overrides {
            replication_factor_min: 2,
            replication_factor_max: 0,
            allocations: vec![peer],
        };
        import(&*store, pins(1), &overrides, &std::env::temp_dir()).unwrap();
        let pin = Pinset::new(Arc::new(SetReads(StoreOf(store))))
            .get(&cid(0))
            .unwrap()
            .unwrap();
        assert_eq!(pin.options.replication_factor_min, 2);
        assert_eq!(pin.allocations, Some(vec![peer]));
    }

    #[test]
    fn cleaning_and_marking_show_in_the_info() {
        let store = Mem::new();
        import(
            &store,
            pins(1),
            &Overrides::default(),
            &std::env::temp_dir(),
        )
        .unwrap();
        mark_dirty(&store, true).unwrap();
        assert!(info(&store).unwrap().is_dirty);
        mark_dirty(&store, false).unwrap();
        assert!(!info(&store).unwrap().is_dirty);
        clean(&store).unwrap();
        assert_eq!(
            info(&store).unwrap(),
            Info {
                heads: vec![],
                max_height: 0,
                is_dirty: false
            }
        );
        let is_there = kv::read(&store, |view| {
            Ok::<_, Error>(view.has(Table::Blocks, b"x")?)
        })
        .unwrap();
        assert!(!is_there);
    }

    #[test]
    fn dot_output_matches_go() {
        let store = Mem::new();
        kv::write(&store, |transaction| {
            let mut state = State::load(transaction.as_read()).map_err(message)?;
            handle(
                &mut state,
                Event::Put {
                    key: "/K",
                    value: b"v",
                },
                transaction,
            )?;
            handle(&mut state, Event::Delete { key: "/K" }, transaction)
        })
        .unwrap();
        let head = info(&store).unwrap().heads[0];
        let block = blocks::load(&store, &head).unwrap().unwrap();
        let first = crdt_pb::decode_node(&block).unwrap().links[0];
        let end = |cid: &Cid| cid.to_string()[cid.to_string().len() - 4..].to_owned();
        let mut out = Vec::new();
        dot(&store, &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            format!(
                "digraph CRDTDAG {{\nsubgraph heads {{\n{head}\n}}\n{head} [label=\"2 | {}: +0 -1\"]\n\
                 {head} -> {{{first} }}\nsubgraph sg_{head} {{\n{first}\n}}\n{first} [label=\"1 | {}: +1 -0\"]\n\
                 {first} -> {{}}\nsubgraph sg_{first} {{\n}}\n}}\n",
                end(&head),
                end(&first)
            )
        );
    }
}
