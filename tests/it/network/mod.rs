//! Peers that talk to each other: the swarm, membership, trust and several machines.

mod daemon_links;
mod first_sync;
mod member_faults;
mod members;
mod multi_host;
mod rpc_fairness;
mod silent_members;
pub(crate) mod swarm;
mod untrusted;
