//! A fake IPFS daemon on a real socket.

pub mod kubo;
