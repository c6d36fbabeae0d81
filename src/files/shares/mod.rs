//! A share gives one file or directory to whoever has its link. It is a token, so its state is
//! replicated with the tokens. `docs/design/writes.md` explains when it ends.

mod address;
mod api;
mod course;
mod holds;
mod lifetime;

pub use self::address::{AddressFinder, ShareAddresses};
pub(crate) use self::lifetime::Shares;
