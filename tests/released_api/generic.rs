//! Calls the methods that `signatures.rs` cannot check, because their bounds or their trait's
//! signature name an item without a released path. These functions are compiled but never run.
#![allow(dead_code, reason = "nothing here runs")]

use cluster_compat::types::{Cid, Pin};
use cluster_repl::cli::ctl::output::{Failure, Output};
use ipfs_cluster::cluster::Cluster;
use ipfs_cluster::consensus::{self, Consensus};
use ipfs_cluster::net::Stream;
use ipfs_cluster::rpc::Server;

use crate::{any, require_send};

async fn output(output: &mut Output<'_>, pin: &Pin) -> Result<(), Failure> {
    output.show(pin)?;
    output.list(Some(std::slice::from_ref(pin)))?;
    output.stream::<Pin>(futures::stream::empty()).await
}

fn cluster() {
    let cluster: Cluster = Cluster::start_with::<Stream>(any(), any(), any());
    cluster.set_store_report(any);
}

async fn rpc_server(server: Server) {
    require_send(server.run_on::<Stream>(any(), any())).await;
}

fn pin_version(consensus: &dyn Consensus, cid: &Cid) -> Result<(), consensus::Error> {
    consensus.pin_version(cid).map(drop)
}
