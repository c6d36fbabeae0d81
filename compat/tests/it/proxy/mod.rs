//! Tests of the IPFS proxy with a fake cluster and a fake daemon. The module `replay` covers
//! the recordings.

mod access;
mod connections;
mod forwarding;
mod harness;
mod intercepted;
mod options;
