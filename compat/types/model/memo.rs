//! A per-thread cache of formatted values.
//!
//! A listing repeats the same few peer IDs and addresses in each of up to millions of rows. The
//! cache is direct-mapped: it has a fixed number of slots, and a new value evicts the previous
//! occupant of its slot.

use std::cell::RefCell;
use std::thread::LocalKey;

/// Number of cache slots, which is more than the number of peers in a large cluster.
const N_SLOTS: usize = 64;

/// One thread's cache of the formatted text of values of type `K`.
pub(super) type Memo<K> = RefCell<[Option<(K, Box<str>)>; N_SLOTS]>;

/// Returns an empty cache.
pub(super) const fn memo<K>() -> Memo<K> {
    RefCell::new([const { None }; N_SLOTS])
}

/// Calls `read` with the cached text of `key`, computing it with `text` on a miss. `bytes` is
/// hashed to pick the slot.
pub(super) fn with_text<K: PartialEq + Clone, R>(
    memo: &'static LocalKey<Memo<K>>,
    bytes: &[u8],
    key: &K,
    text: impl FnOnce() -> String,
    read: impl FnOnce(&str) -> R,
) -> R {
    memo.with_borrow_mut(|slots| {
        let slot = &mut slots[slot_index(bytes)];
        match slot {
            Some((cached, text)) if cached == key => read(text),
            slot => {
                let text = text().into_boxed_str();
                let (_, text) = slot.insert((key.clone(), text));
                read(text)
            }
        }
    })
}

/// Picks a cache slot by hashing eight-byte words with FNV-1a.
fn slot_index(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words
        .iter()
        .map(|word| u64::from_le_bytes(*word))
        .chain(rest.iter().map(|byte| u64::from(*byte)));
    let hash = words.fold(0xcbf2_9ce4_8422_2325, |hash: u64, word| {
        (hash ^ word).wrapping_mul(0x0100_0000_01b3)
    });

    // The high bits of the hash are the best mixed.
    (hash >> 48) as usize % N_SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static TEXTS: Memo<u64> = const { memo() };
    }

    #[test]
    fn slot_collisions_never_return_wrong_text() {
        for round in 0..3 {
            for value in 0..500u64 {
                let bytes = value.to_le_bytes();
                with_text(
                    &TEXTS,
                    &bytes,
                    &value,
                    || value.to_string(),
                    |text| {
                        assert_eq!(text, value.to_string(), "{round}");
                    },
                );
            }
        }
    }

    #[test]
    fn cached_value_is_not_formatted_again() {
        let mut n_printed = 0;
        for _ in 0..10 {
            with_text(
                &TEXTS,
                b"1234567890",
                &7,
                || {
                    n_printed += 1;
                    "7".into()
                },
                |text| assert_eq!(text, "7"),
            );
        }
        assert_eq!(n_printed, 1);
    }
}
