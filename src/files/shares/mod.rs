//! Links that share one file or directory. A link is a token, so its state is replicated with the
//! tokens. `docs/design/writes.md` explains when it ends.

mod address;
mod api;
mod holds;
mod lifetime;

pub use self::address::AddressFinder;
pub use self::address::ShareAddresses;
pub(crate) use self::lifetime::Shares;
