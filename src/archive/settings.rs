//! Compares what the archived cluster had beside its pins with what the cluster of a restore has.

use std::collections::BTreeMap;

use cluster_types::ClusterSettings;

use crate::{Error, Progress, Result};

/// Fails unless the content is known to be public, or the cluster is known to be private. `old` and
/// `new` say whether each cluster is private, and are `None` if that is unknown.
pub(crate) fn check_privacy(old: Option<bool>, new: Option<bool>) -> Result<()> {
    let content = match old {
        Some(false) => return Ok(()),
        Some(true) => "comes from a private cluster",
        None => "may come from a private cluster",
    };
    let cluster = match new {
        Some(true) => return Ok(()),
        Some(false) => "is public, so anyone who knows a CID could fetch it",
        None => "may be public, because Kubo does not tell whether it has a swarm key",
    };

    Err(Error::Invalid(format!(
        "the content {content}, but this one {cluster}; restore it into a private cluster, or use \
         --allow-public"
    )))
}

/// Marks a run as private if the `earlier` one was. It can have content from that run, which its
/// own cluster has never stored or published.
pub(crate) fn inherit_privacy(
    mut own: ClusterSettings,
    earlier: Option<ClusterSettings>,
) -> ClusterSettings {
    if earlier.and_then(|settings| settings.private) == Some(true) {
        own.private = Some(true);
    }
    own
}

/// Returns the names that only the old cluster had, by their kind.
pub(crate) fn lacking(
    old: Option<ClusterSettings>,
    mut new: ClusterSettings,
    progress: &dyn Progress,
) -> BTreeMap<&'static str, Vec<String>> {
    if old.as_ref().is_none_or(|old| old.partial) {
        progress.warn(
            "the run does not list all tokens, host names, access rules and IPNS keys of \
            its cluster; check them yourself",
        );
    }

    let mut old = old.unwrap_or_default();
    let lists = old.lists().into_iter().zip(new.lists());
    let lacking = lists
        .map(|((kind, old), (_, new))| (kind, old.difference(new).cloned().collect::<Vec<_>>()));
    lacking.filter(|(_, names)| !names.is_empty()).collect()
}
