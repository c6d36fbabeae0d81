//! Random numbers for the Raft code. A simulation can seed them to make a run reproducible.

#[cfg(test)]
use std::cell::RefCell;

#[cfg(test)]
thread_local! {
    /// The seeded generator of the simulation that runs on this thread, if there is one.
    static SEEDED: RefCell<Option<rand::rngs::StdRng>> = const { RefCell::new(None) };
}

/// Makes all later random numbers on this thread a function of `seed`.
#[cfg(test)]
pub(super) fn seed(seed: u64) {
    SEEDED.with_borrow_mut(|rng| *rng = Some(rand::SeedableRng::seed_from_u64(seed)));
}

/// Returns `N` random bytes.
pub(super) fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    #[cfg(test)]
    if SEEDED
        .with_borrow_mut(|rng| {
            rng.as_mut()
                .map(|rng| rand::Rng::fill_bytes(rng, &mut bytes))
        })
        .is_some()
    {
        return bytes;
    }
    rand::Rng::fill_bytes(&mut rand::rng(), &mut bytes);
    bytes
}

/// Returns a random number that is at least 0 and less than 1.
pub(super) fn fraction() -> f32 {
    f32::from(u16::from_be_bytes(bytes())) / 65_536.0
}
