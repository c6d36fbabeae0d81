//! The HTTP APIs of a peer: access control, transports, events and published names.

mod access;
mod api_transports;
pub(crate) mod content;
mod edits;
mod events;
mod file_info;
mod folders;
mod following;
mod garbage;
mod long_lists;
mod operators;
mod own_tokens;
pub(crate) mod publish;
mod published_sites;
mod quotas;
mod readiness;
mod reverse_proxy;
mod smoke;
mod status_diff;
mod trash;
mod tree;
