//! The embedded IPFS node.

mod admin;
mod basics;
pub(crate) mod cluster;
mod collection;
mod content;
mod denylist;
pub(crate) mod dialing;
mod disk;
mod formats;
mod gateway;
mod helia;
mod interop;
mod lan;
mod limits;
mod mfs;
pub(crate) mod open_swarm;
mod options;
mod public;
mod public_gateway;
mod records;
mod resolvers;
mod retrieval;
mod store;
mod uris;
mod websites;
