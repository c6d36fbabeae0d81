//! The `node` command: runs the embedded IPFS node without a cluster peer.

use cluster_compat::config::{Config, Consensus, Engine};
use node::{Node, NodeArgs, NodeOptions};

use super::{Context, release_lock};
use crate::cli::exit::{Failure, failed, print};
use crate::daemon;

pub(super) async fn run(context: &Context) -> Result<(), Failure> {
    let lock = context.lock()?;
    let result = run_node(context).await;
    release_lock(lock, result)
}

async fn run_node(context: &Context) -> Result<(), Failure> {
    let config = config(context).await?;
    let options = NodeOptions::from(&config);
    let args = NodeArgs {
        config: config.embedded.value,
        folder: context.folder.clone(),
        keypair: None,
        is_alone: true,
    };

    let ended = daemon::run_node(args, options, announce).await;
    ended.map_err(|cause| Failure {
        line: cause.to_string(),
        code: 1,
    })
}

/// Loads `service.json` if it exists. Otherwise returns the defaults with environment variables
/// applied.
pub(super) async fn config(context: &Context) -> Result<Config, Failure> {
    let failed = failed("loading configurations");
    if context.service_json().exists() {
        return Config::load(&context.service_json(), &context.env)
            .await
            .map_err(failed);
    }

    let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, &context.folder);
    config.embedded.present = true;
    config.blockstore.present = true;
    config.network.present = true;
    config.apply_env(&context.env, true).map_err(failed)?;
    Ok(config)
}

/// Prints the node's addresses, one per line.
fn announce(node: &Node) {
    print(&format!("IPFS node {}\n", node.peer()));
    for addr in node.addrs() {
        print(&format!("Swarm: {addr}/p2p/{}\n", node.peer()));
    }
    print(&format!("RPC: {}\n", node.socket()));
    for addr in node.apis() {
        print(&format!("RPC: {addr}\n"));
    }
    for addr in node.gateways() {
        print(&format!("Gateway: {addr}\n"));
    }
    print("Daemon is ready\n");
}
