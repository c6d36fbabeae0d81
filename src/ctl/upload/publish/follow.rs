//! Shows how a published name follows its source.

use cluster_types::go::time::Time;
use cluster_types::values::format_duration;
use cluster_types::{FollowStatus, PublishedName};

use crate::escape::quote;
use crate::output::Output;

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

/// Describes the sources and the IPNS names below a table, which has no room for them.
pub(super) fn note_beside_table(names: &[PublishedName], output: &mut Output<'_>) {
    let is_table = output.view().is_some() || (output.is_shell() && !output.is_data());
    if !is_table {
        return;
    }

    for PublishedName {
        name,
        follows,
        ipns,
        ..
    } in names
    {
        if let Some(status) = follows {
            output.note(&format!(
                "{name} follows {}: {}",
                status.source,
                state(status)
            ));
        }

        match ipns.as_ref().filter(|_| output.is_for_person()) {
            Some(ipns) if !ipns.error.is_empty() => {
                output.note(&format!(
                    "{name} is not published with IPNS: {}",
                    ipns.error
                ));
            }
            Some(ipns) if ipns.cid.is_some() => {
                output.note(&format!("{name} is /ipns/{}", ipns.name));
            }
            _ => {}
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
