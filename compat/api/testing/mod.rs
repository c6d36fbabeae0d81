//! A fake cluster in memory, for tests of the servers and their clients.

pub mod cluster;
pub mod events;
