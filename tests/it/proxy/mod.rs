//! The IPFS proxy, compared with Kubo and used by an upper cluster.

pub(crate) mod cluster;
mod differential;
mod nested_clusters;
mod rpc_options;
