//! Runs every fuzz target in `fuzz/decoders` on reproducible random mutations of its sample inputs.
//! No decoder may panic or allocate more than a fixed multiple of its input size.
//!
//! See `fuzz/README.md` for `FUZZ_SECONDS`, `FUZZ_TARGET`, `FUZZ_SEED`, `FUZZ_INPUT` and
//! `FUZZ_SEEDS`.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests")]

use std::alloc::System;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use cluster_compat::testing::chance::Chance;
use fuzz_decoders::{TARGETS, Target};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Default number of mutated inputs on which each fuzz target is run.
const N_INPUTS: u64 = 1000;

/// Maximum length of a mutated input.
const MAX_INPUT_BYTES: usize = 16 << 10;

/// Number of bytes that a decoder may allocate regardless of its input size, for error messages and
/// initial capacities.
const BASE_BYTES: usize = 4 << 10;

/// Generates fuzz inputs by mutating sample inputs. The same random seed always gives the same
/// mutations.
struct Mutator(Chance);

impl Mutator {
    fn byte(&mut self) -> u8 {
        self.0.below(256) as u8
    }

    /// Returns a random offset in `data`, which may be its end.
    fn offset(&mut self, data: &[u8]) -> usize {
        self.0.below(data.len() + 1)
    }

    /// Picks one of the fuzz target's sample inputs and applies one to four random mutations to it.
    fn mutate(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        let mut data = seeds[self.0.below(seeds.len())].clone();
        for _ in 0..1 + self.0.below(4) {
            let at = self.offset(&data);
            match self.0.below(10) {
                0 | 1 if at < data.len() => data[at] ^= 1 << self.0.below(8),
                2 if at < data.len() => {
                    data[at] = [0, 1, 0x7f, 0x80, 0xff, 0xdd, 0xc1][self.0.below(7)];
                }
                3 => data.truncate(at),
                4 => drop(data.splice(at..at, std::iter::repeat_n(self.byte(), self.0.below(64)))),
                5 => {
                    // Insert a varint or msgpack length or number with an extreme value.
                    let huge: &[u8] = [
                        &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01][..],
                        &[0xff, 0xff, 0xff, 0xff, 0x0f],
                        &[0xdd, 0xff, 0xff, 0xff, 0xff],
                        &[0xdf, 0x7f, 0xff, 0xff, 0xff],
                        &[0xc6, 0xff, 0xff, 0xff, 0xff],
                        &[0xcf, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
                        &[0xd3, 0x80, 0, 0, 0, 0, 0, 0, 0],
                    ][self.0.below(7)];
                    drop(data.splice(at..at, huge.iter().copied()));
                }
                6 => {
                    let end = (at + self.0.below(40)).min(data.len());
                    drop(data.drain(at..end));
                }
                7 => {
                    // Repeat a slice many times, which produces lists with many items.
                    let end = (at + 1 + self.0.below(60)).min(data.len());
                    let piece = data[at..end].repeat(1 + self.0.below(100));
                    drop(data.splice(at..at, piece));
                }
                8 => {
                    let other = &seeds[self.0.below(seeds.len())];
                    let from = self.offset(other);
                    data.truncate(at);
                    data.extend_from_slice(&other[from..]);
                }
                _ => data.extend(
                    (0..self.0.below(32))
                        .map(|_| self.byte())
                        .collect::<Vec<_>>(),
                ),
            }
        }
        data.truncate(MAX_INPUT_BYTES);
        data
    }
}

fn run(target: &Target, input: &[u8]) -> usize {
    let region = Region::new(ALLOCATOR);
    let ended = catch_unwind(AssertUnwindSafe(|| (target.run)(input)));
    let n_allocated = region.change().bytes_allocated;
    assert!(
        ended.is_ok(),
        "FUZZ_TARGET={} FUZZ_INPUT={}",
        target.name,
        hex::encode(input)
    );
    n_allocated
}

/// Runs a fuzz target on one input and asserts that it stays within its memory allocation limit.
/// Returns the bytes allocated per input byte.
fn check(target: &Target, input: &[u8]) -> usize {
    let n_allocated = run(target, input);
    let allowed = input
        .len()
        .saturating_mul(target.max_growth)
        .saturating_add(BASE_BYTES);
    assert!(
        n_allocated <= allowed,
        "FUZZ_TARGET={} allocated {n_allocated} bytes for an input of {}, FUZZ_INPUT={}",
        target.name,
        input.len(),
        hex::encode(input)
    );
    n_allocated.saturating_sub(BASE_BYTES) / input.len().max(1)
}

fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn fuzz(target: &Target, seed: u64, seconds: Option<u64>) {
    let seeds = (target.seeds)();
    assert!(!seeds.is_empty(), "{} has no seed inputs", target.name);
    if let Some(dir) = setting("FUZZ_SEEDS") {
        let dir = std::path::Path::new(&dir).join(target.name);
        std::fs::create_dir_all(&dir).unwrap();
        for (i, seed) in seeds.iter().enumerate() {
            std::fs::write(dir.join(i.to_string()), seed).unwrap();
        }
    }
    let started = Instant::now();
    let mut n_inputs = 0;
    let mut peak = 0;
    let mut mutator = Mutator(Chance::new(seed));
    // Run the decoder on its sample inputs before measuring, so that one-time initialisation, such
    // as loading the time zone, does not count towards its memory allocation limit.
    for good in &seeds {
        run(target, good);
    }
    for good in &seeds {
        peak = peak.max(check(target, good));
    }
    let should_continue = |n_inputs| match seconds {
        Some(seconds) => started.elapsed() < Duration::from_secs(seconds),
        None => n_inputs < N_INPUTS,
    };
    while should_continue(n_inputs) {
        let input = mutator.mutate(&seeds);
        peak = peak.max(check(target, &input));
        n_inputs += 1;
    }
    eprintln!(
        "{}: {n_inputs} inputs in {:.1?}, at most {peak} bytes allocated for each byte",
        target.name,
        started.elapsed()
    );
}

/// All fuzz targets run in one test, because memory allocations are measured for the whole process
/// and would include those of concurrent tests.
#[test]
fn decoders_neither_panic_nor_overallocate() {
    let seed = setting("FUZZ_SEED").map_or(1, |seed| seed.parse().expect("FUZZ_SEED is a number"));
    let seconds =
        setting("FUZZ_SECONDS").map(|seconds| seconds.parse().expect("FUZZ_SECONDS is a number"));
    let wanted = setting("FUZZ_TARGET");
    let input =
        setting("FUZZ_INPUT").map(|input| hex::decode(input).expect("FUZZ_INPUT is hexadecimal"));
    let mut n_targets = 0;
    for target in TARGETS
        .iter()
        .filter(|target| wanted.as_deref().is_none_or(|name| name == target.name))
    {
        match &input {
            Some(input) => drop(check(target, input)),
            None => fuzz(target, seed, seconds),
        }
        n_targets += 1;
    }
    assert!(n_targets > 0, "no target is called {wanted:?}");
}
