//! Says what the result of a reporting command leaves out.
//!
//! A command of the Go implementation keeps its output and its exit code, so it only warns. A list
//! of pins of our own fails if the peer does not know the pinset.

use args::exit;
use cluster_types::api::failure::PinFailure;
use cluster_types::text::one_line;
use cluster_types::{Omissions, PinInfoShort, PinsetState, TrackerStatus};

use super::output::{Failure, Output};

/// The exit code of an incomplete list, which is that of an error response.
const INCOMPLETE: u8 = 2;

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
        }
        ["pin", "ls" | "removed" | "restore"]
        | ["trash", _]
        | ["token", "ls" | "revoke"]
        | ["moves" | "orphans", "ls"]
        | ["why" | "rebalance" | "find"] => {}
        _ => return Ok(()),
    }

    if let Some(warning) = pinset_warning(omissions) {
        output.note(&warning);
    }
    Ok(())
}

/// Fails if a list has come from a peer that has not received the pinset.
pub fn require_pinset(omissions: &Omissions) -> Result<(), Failure> {
    match explain(omissions.pinset) {
        Some(cause) if omissions.pinset == PinsetState::Unknown => {
            let failure = exit::Failure::new("listing pins", cause);
            Err(Failure::Line(failure.with_code(INCOMPLETE)))
        }
        _ => Ok(()),
    }
}

/// Returns the warning for a result from a pinset that is unknown or outdated.
pub fn pinset_warning(omissions: &Omissions) -> Option<String> {
    explain(omissions.pinset).map(|cause| format!("Warning: {cause}"))
}

fn explain(pinset: PinsetState) -> Option<String> {
    let doubt = pinset.doubt()?;
    Some(format!(
        "this peer {doubt}, so the result may be incomplete. Ask another peer, or run \"health \
         summary\" for advice."
    ))
}

pub(super) fn warn_of_offline_members(omissions: &Omissions, output: &mut Output<'_>) {
    if omissions.n_offline > 0 {
        output.note_silent_member();
        output.note(&format!(
            "Warning: the result leaves out the members that are offline or not connected yet: {}",
            one_line(&omissions.offline_names())
        ));
    }
}

/// Returns whether a status says only that a member or its IPFS daemon did not respond.
pub fn is_silent(row: &PinInfoShort) -> bool {
    let failure = PinFailure::of(row.status, &row.error);
    row.status == TrackerStatus::CLUSTER_ERROR
        || row.status == TrackerStatus::UNDEFINED
        || matches!(
            failure,
            Some(PinFailure::DaemonUnreachable | PinFailure::DaemonSlow)
        )
}
