//! Deprecated names of methods that earlier releases made public.

use crate::{Db, Error};

impl Db {
    /// The former name of [`Db::punch_holes`].
    #[deprecated(note = "use `punch_holes`")]
    pub fn give_back(&self) -> Result<u64, Error> {
        self.punch_holes()
    }
}
