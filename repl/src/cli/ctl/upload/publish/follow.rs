//! Shows how a published name follows its source.

use cluster_types::go::time::Time;
use cluster_types::values::format_duration;
use cluster_types::{FollowStatus, PublishedName};

use crate::cli::ctl::output::Output;
use crate::escape::quote;

/// Returns the line that follows a name in a list.
pub(super) fn line(status: &FollowStatus, now: Time) -> String {
    let checked = match status.checked_at {
        Some(at) => {
            let seconds = u64::try_from(now.unix() - at.unix()).unwrap_or(0);
            format!("{} ago", format_duration(seconds))
        }
        None => "not yet".to_owned(),
    };

    let source = &status.source;
    format!(
        "  > Follows: {source} | Checked: {checked} | {}",
        state(status)
    )
}

fn state(status: &FollowStatus) -> String {
    let state = status.state.as_str();
    match status.detail.as_str() {
        "" => state.to_owned(),
        detail => format!("{state}: {detail}"),
    }
}

/// Describes the followed names below the shell's table, whose columns scripts rely on.
pub(super) fn note_beside_table(names: &[PublishedName], output: &mut Output<'_>) {
    if !output.is_shell() || output.is_data() {
        return;
    }

    for PublishedName { name, follows, .. } in names {
        if let Some(status) = follows {
            let text = format!("{name} follows {}: {}", status.source, state(status));
            output.note(&cluster_types::text::one_line(&text));
        }
    }
}

/// Says how to get the later versions of a source that was published once.
pub(super) fn advice(name: &str, source: &str) -> String {
    format!(
        "To get later versions too, run on a member: ipfs-cluster-service config set \
         ipfs_connector.names.follow.{name} {}",
        quote(source)
    )
}
