//! Seeded, reproducible random numbers for simulation tests.

/// A xorshift64* random number generator. Unlike library generators, its output for a given seed
/// never changes.
#[derive(Debug, Clone)]
pub struct Chance(u64);

impl Chance {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// Returns a random number in `0..n`.
    #[allow(
        clippy::cast_possible_truncation,
        reason = "truncation keeps the value random"
    )]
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

    /// Returns one of `items`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }
}

/// Runs a simulation once for each seed in `0..n`, in parallel on all cores. A failure prints how
/// to replay its seed.
///
/// Three environment variables, prefixed with `name`, control the run: `NAME_HISTORIES` overrides
/// `n`, `NAME_FROM` sets the first seed, and `NAME_SEED` selects a single seed.
pub fn histories(name: &str, n: u64, run: impl Fn(u64) + Sync) {
    let number = |what: &str| {
        let variable = format!("{name}_{what}");
        let text = std::env::var(&variable).ok()?;
        Some(
            text.parse::<u64>()
                .unwrap_or_else(|_| panic!("{variable} is not a number: {text:?}")),
        )
    };
    let run = |seed| {
        let _hint = ReplayHint { name, seed };
        run(seed);
    };
    if let Some(seed) = number("SEED") {
        return run(seed);
    }
    let first = number("FROM").unwrap_or(0);
    let seeds = first..first.saturating_add(number("HISTORIES").unwrap_or(n));
    let n_threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for offset in 0..n_threads {
            let seeds = seeds.clone();
            let run = &run;
            scope.spawn(move || seeds.skip(offset).step_by(n_threads).for_each(run));
        }
    });
}

/// Prints the environment variable that replays a seed, if it is dropped by a panic.
struct ReplayHint<'a> {
    name: &'a str,
    seed: u64,
}

impl Drop for ReplayHint<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "to replay this history, run the test with {}_SEED={}",
                self.name, self.seed
            );
        }
    }
}
