//! Property test that compares queries for sizes, kinds and file names with a full scan.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::{
    Cid, FileInfo, FileKind, FileQuery, FileSort, Pin, PinQuery, PinSort, sorted_text,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use store::{Error, Mem, Table, kv};
use wire::files::FileRecord;
use wire::{crdt_pb, key, pin_pb};

use super::{Phase, set_phase};
use crate::{Pinset, files};

fn pick<T: Clone>(random: &mut StdRng, values: &[T]) -> T {
    values[random.random_range(0..values.len())].clone()
}

fn random_name(random: &mut StdRng) -> String {
    pick(
        random,
        &[
            "",
            "Tax.pdf",
            "tax.pdf",
            "old tax",
            "BÄR\0x",
            "zoo",
            &"Ⱥ".repeat(127),
        ],
    )
    .to_owned()
}

/// Stores pins and records, some without the other, and returns the pins with what is known about
/// them.
fn fill(store: &Mem, random: &mut StdRng) -> BTreeMap<Cid, (Pin, FileInfo)> {
    let fill = |t: &mut dyn store::KvWrite| {
        set_phase(t, Phase::Ready)?;
        let mut pins = BTreeMap::new();
        for n in 0..300_u64 {
            let mut pin = Pin::new(crdt_pb::node_cid(&n.to_be_bytes()));
            pin.options.name = random_name(random);
            for _ in 0..random.random_range(0..4) {
                let size = pick(random, &[None, Some(0), Some(n), Some(256), Some(u64::MAX)]);
                files::update(t, &pin.cid, |record| {
                    record.merge(&FileRecord::new(
                        size.map(|_| pick(random, &FileKind::ALL)),
                        size,
                        size,
                    ));
                    if random.random_bool(0.3) {
                        record.clear_names(1);
                    }
                    record.add_name(&random_name(random), 1);
                })?;
            }
            if n % 5 != 0 {
                let key = key::of_cid(&pin.cid);
                let value = pin_pb::encode(&pin);
                t.put(Table::Values, key.as_bytes(), &value)?;
                crate::changed(t, key.as_bytes(), None, Some(&value))?;
                let file = files::get(t.as_read(), &pin.cid)?.into_info();
                pins.insert(pin.cid, (pin, file));
            }
        }
        Ok::<_, Error>(pins)
    };
    kv::write(store, fill).unwrap()
}

fn random_query(random: &mut StdRng) -> FileQuery {
    let sort = pick(
        random,
        &[
            None,
            None,
            Some(FileSort::Size),
            Some(FileSort::Kind),
            Some(FileSort::FileName),
        ],
    );
    let pin_sort = pick(
        random,
        &[None, None, Some(PinSort::Cid), Some(PinSort::Created)],
    );
    let pins = PinQuery {
        text: pick(random, &["", "", "TAX", "bär", "ⱥⱥ", "none"]).to_owned(),
        sort: pin_sort,
        is_descending: (sort.is_some() || pin_sort.is_some()) && random.random_bool(0.5),
        limit: Some(pick(random, &[1, 7, 1000])),
        ..PinQuery::default()
    };
    FileQuery {
        pins,
        file_name: if random.random_bool(0.3) {
            random_name(random)
        } else {
            String::new()
        },
        kind: pick(random, &[None, None, Some(FileKind::Directory)]),
        min_size: pick(random, &[None, None, Some(0), Some(256)]),
        max_size: pick(random, &[None, None, Some(256), Some(u64::MAX)]),
        sort,
    }
}

/// Returns the value by which a query sorts, or `None` if the query leaves the content out.
fn sorted_value(query: &FileQuery, file: &FileInfo) -> Option<Vec<u8>> {
    match query.sort {
        None => Some(Vec::new()),
        Some(FileSort::Size) => file.size.map(|size| size.to_be_bytes().to_vec()),
        Some(FileSort::Kind) => file.kind.map(|kind| kind.as_str().into()),
        Some(FileSort::FileName) => (!file.name.is_empty()).then(|| sorted_text(&file.name)),
    }
}

#[test]
fn file_queries_match_a_full_scan() {
    for seed in 0..3 {
        let mut random = StdRng::seed_from_u64(seed);
        let store = Arc::new(Mem::new());
        let pins = fill(&store, &mut random);
        let pinset = Pinset::new(store);
        for _ in 0..150 {
            let mut query = random_query(&mut random);
            let mut found = Vec::new();
            loop {
                let page = pinset.find_files(query.clone()).unwrap().unwrap();
                found.extend(page.items.iter().map(|pin| pin.cid));
                let Some(next) = page.next else { break };
                query.pins.cursor = next;
            }
            let mut values: Vec<_> = found
                .iter()
                .map(|cid| sorted_value(&query, &pins[cid].1))
                .collect();
            if query.pins.is_descending {
                values.reverse();
            }
            assert!(values.is_sorted(), "seed {seed}: {query:?}");
            let matching = pins.values().filter(|(pin, file)| query.matches(pin, file));
            let listed = matching.filter(|(_, file)| sorted_value(&query, file).is_some());
            found.sort();
            assert_eq!(
                found,
                listed.map(|(pin, _)| pin.cid).collect::<Vec<_>>(),
                "seed {seed}: {query:?}"
            );
        }
    }
}

#[test]
fn rare_file_name_takes_one_scan_in_the_order_of_pins() {
    let store = Mem::new();
    fill(&store, &mut StdRng::seed_from_u64(0));

    for sort in [None, Some(PinSort::Cid), Some(PinSort::Created)] {
        let mut query = FileQuery::from(PinQuery {
            sort,
            ..PinQuery::default()
        });
        query.file_name = "absent".to_owned();

        let page = kv::read(&store, |view| {
            super::find(
                view,
                &super::Criteria {
                    view,
                    query: &query,
                },
            )
        });
        assert_eq!(page.unwrap().unwrap().next, None, "{sort:?}");
    }
}

#[test]
fn records_without_pins_are_removed_with_all_their_rows() {
    let store = Mem::new();
    fill(&store, &mut StdRng::seed_from_u64(0));
    let trim = |t: &mut dyn store::KvWrite| {
        t.clear(Table::Values)?;
        let n_old = files::unneeded(t.as_read(), None, 1000, 1)?.0.len();
        assert!(n_old < files::unneeded(t.as_read(), None, 1000, i64::MAX)?.0.len());
        let mut after = None;
        loop {
            let (cids, next) = files::unneeded(t.as_read(), after, 16, i64::MAX)?;
            cids.iter()
                .try_for_each(|cid| files::remove_unneeded(t, cid))?;
            if next.is_none() {
                return t.len(Table::Meta);
            }
            after = next;
        }
    };
    assert_eq!(kv::write(&store, trim).unwrap(), 0);
}
