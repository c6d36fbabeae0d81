//! Compares what the archived cluster had beside its pins with what the cluster of a restore has.

use std::collections::BTreeMap;

use cluster_types::ClusterSettings;

use crate::{Error, Progress, Result};

/// Fails if the content was private, and the cluster is not known to be. `old` and `new` are `None`
/// if they are unknown.
pub(crate) fn check_privacy(
    old: Option<bool>,
    new: Option<bool>,
    progress: &dyn Progress,
) -> Result<()> {
    let state = match (old, new) {
        (Some(true), Some(false)) => "is public, so anyone who knows a CID could fetch it",
        (Some(true), None) => {
            "may be public, because Kubo and older peers do not tell whether they have a swarm key"
        }
        (None, Some(false) | None) => {
            let verb = if new.is_some() { "is" } else { "may be" };
            progress.warn(&format!(
                "this cluster {verb} public, and the run does not say whether its content was \
                 private"
            ));
            return Ok(());
        }
        _ => return Ok(()),
    };

    Err(Error::Invalid(format!(
        "the content comes from a private cluster, but this one {state}; form the cluster with \
         \"up --private\", or use --allow-public"
    )))
}

/// Marks a run as private if the `earlier` one was. It can have content from that run, which its
/// own cluster has never stored or published.
pub(crate) fn inherit_privacy(
    own: &mut Option<ClusterSettings>,
    earlier: Option<&ClusterSettings>,
) {
    if earlier.and_then(|settings| settings.private) != Some(true) {
        return;
    }

    let is_unknown = own.is_none();
    let own = own.get_or_insert_default();
    own.partial |= is_unknown;
    own.private = Some(true);
}

/// Returns the names that only the old cluster had, by their kind.
pub(crate) fn lacking(
    old: Option<ClusterSettings>,
    new: Option<ClusterSettings>,
    progress: &dyn Progress,
) -> BTreeMap<&'static str, Vec<String>> {
    if old.as_ref().is_none_or(|old| old.partial) {
        progress.warn(
            "the run does not list all tokens, host names, access rules and IPNS keys of \
            its cluster; check them yourself",
        );
    }

    let mut old = old.unwrap_or_default();
    let mut new = new.unwrap_or_default();
    let lists = old.lists().into_iter().zip(new.lists());
    let lacking = lists
        .map(|((kind, old), (_, new))| (kind, old.difference(new).cloned().collect::<Vec<_>>()));
    lacking.filter(|(_, names)| !names.is_empty()).collect()
}
