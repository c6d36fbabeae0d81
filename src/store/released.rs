//! Deprecated names that earlier releases made public.

use std::borrow::Cow;

use crate::{Db, Error, rows};

/// Returns the form in which a key is stored.
#[deprecated(note = "the store shortens long keys by itself")]
pub fn physical(key: &[u8]) -> Cow<'_, [u8]> {
    rows::stored_key(key)
}

impl Db {
    /// The former name of [`Db::punch_holes`].
    #[deprecated(note = "use `punch_holes`")]
    pub fn give_back(&self) -> Result<u64, Error> {
        self.punch_holes()
    }
}
