//! Maps each test vector and checklist item of the add path to the test that covers it, and checks
//! that none is missing.
//!
//! IDs that start with A to F are golden vectors. IDs that start with T are items of a behaviour
//! checklist.

use std::collections::BTreeMap;
use std::path::Path;

/// Each line lists IDs and what covers them: `vectors` for `fixtures/add/vectors.jsonl`, or a file
/// and a test name.
const ROWS: &str = "
A01 A02 A03 A04 A05 A06 A07 A08 A09 A10 A11 A12 A13 A14 A15 A16 A17 A18 A19 A20 A21 A22: vectors
B01 B02 B03 B04 B05 B06 B07 B08 B09 B10 B11 B12 B13 B14 B15 B16 B17 B18: vectors
B19 B20: src/ipld/adder/tests/small_hamts.rs hamt_of_2000_files_has_its_known_cid
B21: src/ipld/adder/tests/small_hamts.rs hamt_of_200_empty_directories_has_its_known_cid
B22 B23 B24 B25 B26: vectors
B27: src/ipld/adder/tests/small_hamts.rs hamt_of_the_2025_profile_has_its_known_cid
B28 B29: vectors
C01 C02 C03 C04 C05 C06 C07 C08 C09 C10 C11 C12 C13 C14 C15 C16 C17 C18: vectors
C19: src/ipld/adder/tests/vectors.rs file_with_wide_nodes_has_its_known_cid
C20: src/ipld/adder/tests/rabin.rs slow_rabin_matches_the_go_library_vector
D01 D02 D03: vectors
D04: src/ipld/adder/tests/cars.rs tree_reimported_as_car_keeps_its_root_and_blocks
D05: src/ipld/adder/tests/shards.rs every_block_of_a_tree_is_in_one_shard
D06: src/ipld/adder/tests/shards.rs large_file_fills_its_shards
D10: src/ipld/adder/tests/kubo.rs go_test_cases_produce_the_same_events_as_kubo
D07: src/ipld/adder/tests/vectors.rs ten_thousand_files_fit_one_directory
D08 D09: src/ipld/adder/tests/vectors.rs go_test_blocks_have_their_known_cids
E01 E02 F23 F24: src/ipld/adder/shard_dag.rs small_indexes_are_one_node
F25 F26: src/ipld/adder/shard_dag.rs large_indexes_have_leaves_under_a_root
E03: src/ipld/adder/tests/cars.rs car_with_one_raw_block_is_imported
F01 F02 F03 F04 F05 F06 F07 F08 F09 F10 F11 F12 F13 F14 F15 F16 F17 F18 F19 F20 F21 F22: vectors
T01 T04 T05 T06: src/ipld/adder/tests/vectors.rs small_inputs_and_directories_have_their_known_cids
T02 T20: tests/it/uploads/add.rs known_inputs_yield_known_cids_through_both_apis
T03: src/ipld/adder/tests/kubo.rs go_test_cases_produce_the_same_events_as_kubo
T07 T08 T09 T11: tests/it/uploads/add.rs add_fails_if_its_only_destination_fails
T10: tests/it/uploads/add.rs add_survives_one_failed_destination_which_pins_later
T12: compat/types/model/add.rs first_invalid_parameter_gets_go_message
T13: src/ipld/adder/chunker.rs invalid_chunkers_fail_with_go_error_messages
T14 T43: compat/types/model/add.rs parameter_defaults_match_go
T15: src/ipld/cids.rs unknown_version_is_reported_before_unknown_hash
T16: src/ipld/cids.rs cid_v0_is_upgraded_for_hashes_other_than_sha256
T17 T18: src/ipld/adder/tests/behaviour.rs files_are_reported_in_order_and_directories_last
T19: src/ipld/adder/tests/behaviour.rs progress_events_match_go
T21 T24 T25: tests/it/uploads/add_pins.rs file_attributes_do_not_change_the_cid
T22: compat/http/multipart/tests.rs names_are_unescaped_and_cleaned
T23: src/ipld/adder/paths.rs directories_may_be_explicit_or_implied
T27: src/ipld/adder/tests/cars.rs car_imports_match_go
T28: tests/it/uploads/add_pins.rs car_uploaded_in_two_parts_is_pinned_by_the_second
T29 T30: src/ipld/adder/tests/behaviour.rs local_sends_blocks_to_this_peer_and_makes_it_an_allocation
T31: tests/it/uploads/add_pins.rs upload_is_rejected_if_allocation_fails
T32: tests/it/uploads/add_pins.rs follower_rejects_uploads
T33 T34 T35 T36: tests/it/uploads/add_pins.rs upload_options_are_applied_to_the_pin
T38: tests/it/uploads/add.rs block_put_uses_codec_and_hash_of_the_first_block
T40: src/ipld/adder/tests/shards.rs events_and_pins_of_a_sharded_file_are_as_recorded
T42: src/ipld/adder/shard_dag.rs small_indexes_are_one_node
T45: tests/it/uploads/add_faults.rs client_disconnect_leaks_no_pins_or_descriptors
T46: src/ipld/adder/tests/behaviour.rs upload_without_parts_is_a_bad_request
";

/// IDs of the checklist items that only benchmarks and scenarios against the Go implementation
/// cover.
const COVERED_EXTERNALLY: [&str; 5] = ["T26", "T37", "T39", "T41", "T44"];

/// Number of test vectors or checklist items whose ID starts with each letter.
const N_ROWS: [(char, usize); 7] = [
    ('A', 22),
    ('B', 29),
    ('C', 20),
    ('D', 10),
    ('E', 3),
    ('F', 26),
    ('T', 46),
];

#[test]
fn every_vector_and_checklist_item_has_a_test() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let vectors = std::fs::read_to_string(package.join("fixtures/add/vectors.jsonl")).unwrap();
    let mut checked = BTreeMap::new();
    for line in ROWS.trim().lines() {
        let (rows, place) = line.split_once(": ").unwrap();
        for row in rows.split(' ') {
            assert_eq!(checked.insert(row, place), None, "{row} is listed twice");
            match place.split_once(' ') {
                None => {
                    let id = |end: char| format!("{{\"id\": \"{row}{end}");
                    let is_there = vectors.contains(&id('"')) || vectors.contains(&id(' '));
                    assert!(
                        place == "vectors" && is_there,
                        "{row} is missing from vectors.jsonl"
                    );
                }
                Some((file, test)) => {
                    let source = std::fs::read_to_string(package.join(file)).unwrap();
                    assert!(
                        source.contains(&format!("fn {test}(")),
                        "{row}: {file} has no test {test}"
                    );
                }
            }
        }
    }
    let expected = N_ROWS
        .iter()
        .flat_map(|(table, n)| (1..=*n).map(move |row| format!("{table}{row:02}")));
    let expected: Vec<String> = expected.collect();
    assert_eq!(expected.len(), 110 + 46);
    let missing: Vec<_> = expected
        .iter()
        .filter(|row| !checked.contains_key(row.as_str()))
        .collect();
    assert_eq!(
        missing,
        COVERED_EXTERNALLY.iter().collect::<Vec<_>>(),
        "IDs without a test"
    );
    assert_eq!(
        checked.len() + missing.len(),
        expected.len(),
        "unknown IDs are listed"
    );
}
