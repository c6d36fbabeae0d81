//! The command `ipfs restore-mfs`.

use crate::cli::ctl::output::{Failure, Output};
use crate::cli::ctl::request::Request;
use crate::cli::declare::command;
use crate::cli::table::Command;

/// Declares the command.
pub(crate) fn restore_command() -> Command {
    command(
        "restore-mfs",
        "<peer|CID>",
        "copy the replicated MFS of a peer into the contacted peer's daemon",
        "
A peer whose IPFS proxy is in kubo mode pins the root of its daemon's MFS in the cluster.
Use this command on its replacement. Give the name of the old peer, or the id of its daemon.
To choose one of several replicated MFS roots, give the CID of that root instead.

Nothing is overwritten: the command fails if a top-level entry exists with other content.
",
        vec![],
    )
}

/// Runs the command.
pub(crate) async fn restore(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if request.args.len() != 1 {
        return Err(Failure::new(
            "",
            "ipfs restore-mfs takes the name of one peer, or the CID of one replicated MFS root",
        ));
    }

    output.show(&request.client.restore_mfs(&request.arg(0)).await?)
}
