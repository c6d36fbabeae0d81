//! Chance, which a simulation can seed.

#[cfg(test)]
use std::cell::RefCell;

#[cfg(test)]
thread_local! {
    /// The generator of the simulation that runs on this thread.
    static SEEDED: RefCell<Option<rand::rngs::StdRng>> = const { RefCell::new(None) };
}

/// From here on this thread has the chances of a seed.
#[cfg(test)]
pub(super) fn seed(seed: u64) {
    SEEDED.with_borrow_mut(|rng| *rng = Some(rand::SeedableRng::seed_from_u64(seed)));
}

/// Some bytes.
pub(super) fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    #[cfg(test)]
    if SEEDED.with_borrow_mut(|rng| rng.as_mut().map(|rng| rand::Rng::fill_bytes(rng, &mut bytes))).is_some()
    {
        return bytes;
    }
    rand::Rng::fill_bytes(&mut rand::rng(), &mut bytes);
    bytes
}

/// Some number from 0 to below 1.
pub(super) fn fraction() -> f32 {
    f32::from(u16::from_be_bytes(bytes())) / 65_536.0
}
