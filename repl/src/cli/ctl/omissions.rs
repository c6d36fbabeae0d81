//! Says what the result of a reporting command leaves out.
//!
//! A command of the Go implementation keeps its output and its exit code, so it only warns. A list
//! of our own fails if the peer does not know the pinset.

use cluster_types::Omissions;
use cluster_types::text::one_line;

use super::output::{Failure, Output};
use crate::cli::exit;

/// The exit code of an incomplete list, which is that of an error response.
const INCOMPLETE: u8 = 2;

const LACKS_PINSET: &str = "this peer has not received the pinset yet, so the result may lack \
    pins. Ask another peer, or run \"health summary\" to see whom this one waits for.";

/// Reports the omissions in the responses that a command has received.
pub(super) fn report(
    command: &[&str],
    has_arguments: bool,
    omissions: &Omissions,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        ["ls"] if !has_arguments => require_pinset(omissions)?,
        ["names", "ls"] | ["health", "capacity"] => require_pinset(omissions)?,
        ["status" | "recover" | "sync"] | ["ipfs", "gc"] => {
            warn_of_offline_members(omissions, output);
            warn_of_unknown_pinset(omissions, output);
        }
        ["pin", "ls" | "removed"] | ["why"] => warn_of_unknown_pinset(omissions, output),
        _ => {}
    }
    Ok(())
}

/// Fails if a list has come from a peer that does not know the pinset.
pub(crate) fn require_pinset(omissions: &Omissions) -> Result<(), Failure> {
    if !omissions.lacks_pinset {
        return Ok(());
    }

    let failure = exit::Failure::new("listing pins", LACKS_PINSET);
    Err(Failure::Line(failure.with_code(INCOMPLETE)))
}

pub(super) fn warn_of_offline_members(omissions: &Omissions, output: &mut Output<'_>) {
    if omissions.n_offline > 0 {
        output.note(&format!(
            "Warning: the result leaves out the members that are offline or not connected yet: {}",
            one_line(&omissions.offline_names())
        ));
    }
}

fn warn_of_unknown_pinset(omissions: &Omissions, output: &mut Output<'_>) {
    if omissions.lacks_pinset {
        output.note(&format!("Warning: {LACKS_PINSET}"));
    }
}
