//! Keeps a change from opening the peer to everyone, or from stopping it, by surprise.

use cluster_compat::config::Config;

use super::NAME;
use crate::daemon::exposure::{Opening, is_proxy_guarded, needs_credentials};
use crate::daemon::judgement::{Judgement, judge};

/// Judges the configuration `after` a change, and returns warnings. Unless the change `is_forced`,
/// it fails for a fault or an opening that is new. `before` is `None` if the earlier configuration
/// was invalid. Performs blocking I/O.
pub(super) fn check(
    before: Option<&Config>,
    after: &Config,
    is_forced: bool,
) -> Result<Vec<String>, String> {
    let old = before.map(judge_with_existing_lists).unwrap_or_default();
    let mut new = judge_with_existing_lists(after);
    if before.is_none() {
        new.openings.retain(Opening::is_notable);
    }

    if !is_forced {
        check_faults(&old, &new)?;
        before.map_or(Ok(()), |before| check_credentials(before, after))?;
        check_openings(&old, &new)?;
    }

    let mut warnings = Vec::new();
    for fault in &new.faults {
        let cause = &fault.cause;
        warnings.push(format!("Warning: the peer will not start: {cause}"));
    }
    for list in &after.network.denylists {
        if after.embedded.present && is_missing(after, list) {
            let path = after.folder.join(list);
            warnings.push(format!(
                "Warning: the peer will not start until you create the denylist {}.",
                path.display()
            ));
        }
    }
    for opening in &new.openings {
        if opening.is_notable() && !old.openings.contains(opening) {
            warnings.push(format!("Warning: {opening}."));
        }
    }
    Ok(warnings)
}

/// Leaves out the denylists that do not exist, because a script may create them in its next step.
fn judge_with_existing_lists(config: &Config) -> Judgement {
    let mut judged = config.clone();
    let lists = &mut judged.network.denylists;
    lists.retain(|list| !is_missing(config, list));

    judge(&judged, config.embedded.present)
}

fn is_missing(config: &Config, path: &str) -> bool {
    matches!(config.folder.join(path).try_exists(), Ok(false))
}

fn check_faults(old: &Judgement, new: &Judgement) -> Result<(), String> {
    match new.faults.iter().find(|fault| !old.faults.contains(fault)) {
        Some(fault) => Err(format!(
            "the peer would not start: {}\nNothing was saved. If you will correct that before the \
             next start, add --force.",
            fault.cause
        )),
        None => Ok(()),
    }
}

fn check_openings(old: &Judgement, new: &Judgement) -> Result<(), String> {
    let is_new = |opening: &&Opening| !old.openings.iter().any(|old| old.includes(opening));
    match new.openings.iter().find(is_new) {
        Some(opening) => Err(refusal(&format!("{opening}. {}", opening.remedy()))),
        None => Ok(()),
    }
}

/// Fails if an API loses its last credential. A reverse proxy may bring strangers to any address.
fn check_credentials(before: &Config, after: &Config) -> Result<(), String> {
    let guarded = |config: &Config| {
        [
            ("restapi", needs_credentials(&config.restapi)),
            ("pinsvcapi", needs_credentials(&config.pinsvcapi)),
            ("ipfsproxy", is_proxy_guarded(config)),
        ]
    };

    for ((api, was_guarded), (_, is_guarded)) in guarded(before).into_iter().zip(guarded(after)) {
        if was_guarded && !is_guarded {
            return Err(refusal(&format!(
                "api.{api} would need no credentials, so everyone who reaches it, also through a \
                 reverse proxy, could change the cluster. To replace a credential, set a \
                 password:\n  {NAME} config set api.{api}.basic_auth_credentials.admin PASSWORD"
            )));
        }
    }
    Ok(())
}

fn refusal(cause: &str) -> String {
    format!("{cause}\nIf you do want access without credentials, add --force.")
}
