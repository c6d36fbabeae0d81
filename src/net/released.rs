//! Deprecated methods that earlier releases made public.

use crate::{Network, Stats};

impl Network {
    /// The former name of [`Network::stats`].
    #[deprecated(note = "use `stats`")]
    pub fn figures(&self) -> Stats {
        self.stats()
    }
}
