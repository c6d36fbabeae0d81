//! Names that differ only in their Unicode normalisation. macOS stores `ü` as two characters, and a
//! keyboard types one.

use std::borrow::Cow;

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};

/// Returns a name in NFC, in which names are compared.
pub fn composed(name: &str) -> Cow<'_, str> {
    ComposingNormalizerBorrowed::new_nfc().normalize(name)
}

/// Returns a name as it is, and then its other normal forms. An index compares bytes, so it is
/// asked for each.
pub fn all_of(name: &str) -> Vec<String> {
    let decomposed = DecomposingNormalizerBorrowed::new_nfd().normalize(name);

    let mut spellings = vec![name.to_owned()];
    for other in [composed(name), decomposed] {
        if spellings.iter().all(|known| *known != other) {
            spellings.push(other.into_owned());
        }
    }
    spellings
}
