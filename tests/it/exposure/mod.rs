//! Tests that private content stays private, and that denied content stays denied.

mod denylists;
mod files;
mod logs;
mod privacy;

use serde_json::Value;
use test_support::{Members, Peer, SECRET, tolerate_stalls};

use crate::proxy::cluster::use_embedded_node;

/// Prepares members with embedded nodes and the proxy in `kubo` mode.
async fn init_members(n: usize, change: impl Fn(usize, &mut Value)) -> Members {
    let members = Members::init(n, |at, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            use_embedded_node(config);
            tolerate_stalls(config);
            config["cluster"]["peername"] = format!("peer{at}").into();
            config["api"]["ipfsproxy"]["mode"] = "kubo".into();
            change(at, config);
        })
    })
    .await;

    members.exchange_addresses();
    members
}
