//! Checks the Rabin chunker against a simple, slow implementation. The slow implementation is in
//! turn checked against a test vector of the Go chunker library, which uses another polynomial.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::AddParams;
use cluster_types::api::EntryKind;
use test_recipes::{ChaCha, GoRand, entry};

use super::{FakeHost, MemoryUpload, add, params};

const WINDOW: usize = 16;
/// Degree of both Kubo's polynomial and the test vector's polynomial.
const DEGREE: u32 = 53;

struct SlowRabin {
    polynomial: u64,
    min: usize,
    average: usize,
    max: usize,
}

impl SlowRabin {
    fn reduce(&self, mut value: u64) -> u64 {
        while value >> DEGREE != 0 {
            value ^= self.polynomial << (63 - value.leading_zeros() - DEGREE);
        }
        value
    }

    /// Returns the lengths of the chunks that `data` is split into.
    fn chunks(&self, mut data: &[u8]) -> Vec<usize> {
        let append = |hash: u64, byte: u8| self.reduce(hash << 8 | u64::from(byte));
        let leaving: Vec<u64> = (0..=255)
            .map(|byte| (1..WINDOW).fold(append(0, byte), |hash, _| append(hash, 0)))
            .collect();
        let mask = (1u64 << self.average.ilog2()) - 1;
        let mut lengths = Vec::new();
        while !data.is_empty() {
            let mut window = std::collections::VecDeque::from([0; WINDOW]);
            let mut hash = 0;
            let mut slide = |byte: u8| {
                window.push_back(byte);
                let oldest = window.pop_front().unwrap_or_default();
                hash = append(hash ^ leaving[usize::from(oldest)], byte);
                hash
            };
            slide(1);
            let mut length = data.len();
            for (at, byte) in data.iter().enumerate().skip(self.min - WINDOW) {
                let hash = slide(*byte);
                if at + 1 >= self.min && (hash & mask == 0 || at + 1 >= self.max) {
                    length = at + 1;
                    break;
                }
            }
            lengths.push(length);
            data = &data[length..];
        }
        lengths
    }
}

/// Checks the slow Rabin implementation against the Go chunker library's known output. Covers test
/// vector C20.
#[test]
fn slow_rabin_matches_the_go_library_vector() {
    let slow = SlowRabin {
        polynomial: 0x3d_a335_8b4d_c173,
        min: 524_288,
        average: 1_048_576,
        max: 8_388_608,
    };
    let mut random = GoRand::new(23);
    let data: Vec<u8> = (0..8 << 20)
        .flat_map(|_| ((random.int63() >> 31) as u32).to_le_bytes())
        .collect();
    let expected = [
        1_579_758, 1_089_328, 614_316, 1_183_251, 2_079_238, 1_282_082, 1_656_779, 1_053_264,
        1_028_060, 896_166, 1_633_016, 1_051_769, 5_719_810, 2_490_321, 544_210, 892_726,
        1_147_747, 1_964_963, 798_928, 2_585_098, 975_521, 1_288_081,
    ];
    assert_eq!(slow.chunks(&data), expected);
}

#[tokio::test]
async fn importer_chunks_match_slow_rabin() {
    let data = ChaCha::new("rabin").take(300_000);
    for (min, average, max) in [
        (16, 17, 18),
        (16, 100, 1000),
        (17, 64, 65),
        (1000, 3000, 9000),
        (50_000, 60_000, 70_000),
        (16, 4096, 2_000_000),
    ] {
        let slow = SlowRabin {
            polynomial: 0x3d_f305_dfb2_a805,
            min,
            average,
            max,
        };
        // All windows of zeros have the same fingerprint, so their chunks have the minimum or the
        // maximum length.
        for data in [
            &data[..],
            &data[..max.min(200_000) + 1],
            &vec![0; 5 * max.min(20_000) + 3],
        ] {
            let params = AddParams {
                chunker: format!("rabin-{min}-{average}-{max}"),
                raw_leaves: true,
                ..params()
            };
            let host = Arc::new(FakeHost::new());
            let upload =
                MemoryUpload::new([(entry(b"f", EntryKind::File), Bytes::copy_from_slice(data))]);
            let (events, error) = add(params, upload, &host).await;
            assert_eq!(error, None);
            let found = super::vectors::leaf_lengths(&host.recorded(), events[0].cid.unwrap());
            let expected: Vec<_> = slow
                .chunks(data)
                .into_iter()
                .map(|length| length as u64)
                .collect();
            assert_eq!(
                found,
                expected,
                "rabin-{min}-{average}-{max} of {} bytes",
                data.len()
            );
        }
    }
}
