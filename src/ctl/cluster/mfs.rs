//! The command `ipfs restore-mfs`.

use args::declare::command;
use args::table::{Argument, Command};
use cluster_types::api::phrases::MFS_GAPS_KEY;
use cluster_types::text::one_line;

use crate::output::{Failure, Output};
use crate::request::Request;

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
    .taking(&[Argument::Peer])
}

/// Runs the command.
pub(crate) async fn restore(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if request.args.len() != 1 {
        return Err(Failure::new(
            "",
            "ipfs restore-mfs takes the name of one peer, or the CID of one replicated MFS root",
        ));
    }

    let root = request.client.restore_mfs(&request.arg(0)).await?;
    output.show(&root)?;

    let metadata = root.options.metadata.as_ref();
    match metadata.and_then(|metadata| metadata.get(MFS_GAPS_KEY)) {
        Some(gaps) => Err(Failure::new(
            "restoring the MFS",
            format!(
                "the other files are restored, but no daemon had all of {}",
                one_line(gaps)
            ),
        )),
        None => Ok(()),
    }
}
