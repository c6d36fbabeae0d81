//! Seeded, reproducible random numbers for simulation tests.

/// A xorshift64* random number generator. Unlike library generators, its output for a given seed never changes.
#[derive(Debug, Clone)]
pub struct Chance(u64);

impl Chance {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// Returns a random number in `0..n`.
    #[allow(clippy::cast_possible_truncation, reason = "truncation keeps the value random")]
    pub fn below(&mut self, n: usize) -> usize {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % n
    }

    /// Returns true with probability `1/n`.
    pub fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

/// Runs a simulation once for each seed in `0..n`, in parallel on all cores.
///
/// Two environment variables, prefixed with `name`, control the run: `NAME_HISTORIES` overrides `n`, and `NAME_SEED`
/// selects a single seed.
pub fn histories(name: &str, n: u64, run: impl Fn(u64) + Sync) {
    let number = |what: &str| {
        let variable = format!("{name}_{what}");
        let text = std::env::var(&variable).ok()?;
        Some(text.parse().unwrap_or_else(|_| panic!("{variable} is no number: {text:?}")))
    };
    if let Some(seed) = number("SEED") {
        return run(seed);
    }
    let n = number("HISTORIES").unwrap_or(n);
    let n_threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for first in 0..n_threads {
            let run = &run;
            scope.spawn(move || (first as u64..n).step_by(n_threads).for_each(run));
        }
    });
}
