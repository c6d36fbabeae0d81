//! The `blockstore` commands, which maintain the block store of a stopped embedded IPFS node.

use cluster_compat::go::size;
use cluster_types::text::counted;

use super::{Context, help, release_lock};
use crate::cli::exit::{Failure, failed, print};
use crate::cli::table::Command;
use crate::daemon::allow_open_files;

const OPERATION: &str = "rebuilding the index";

pub(super) fn commands() -> Command {
    Command {
        name: "blockstore",
        usage: "Maintains the block store of a stopped embedded IPFS node",
        commands: vec![Command {
            name: "rebuild-index",
            usage: "rebuild the index of the blocks from the pack files",
            args_usage: " ",
            description: help::REBUILD_INDEX,
            ..Command::default()
        }],
        ..Command::default()
    }
}

pub(super) async fn rebuild_index(context: &Context) -> Result<(), Failure> {
    let lock = context.lock()?;
    let result = rebuild(context).await;
    release_lock(lock, result)
}

async fn rebuild(context: &Context) -> Result<(), Failure> {
    let config = super::node::config(context).await?;
    let folder = context.folder.clone();
    let directory = config.embedded.path(&folder);
    if !directory.is_dir() {
        let cause = format!(
            "there is no embedded IPFS node in {}; name the peer's configuration directory with \
             --config",
            directory.display()
        );
        return Err(Failure::new(OPERATION, cause));
    }

    allow_open_files();
    let job = move || node::rebuild_index(&config.embedded, &config.blockstore, &folder);
    let rebuilt = tokio::task::spawn_blocking(job)
        .await
        .map_err(failed(OPERATION))?;
    let (n_blocks, n_bytes) = rebuilt.map_err(failed(OPERATION))?;

    let blocks = counted(n_blocks, "block", "blocks");
    print(&format!(
        "Rebuilt the index: {blocks}, {}.\n",
        size::bytes(n_bytes)
    ));
    Ok(())
}
