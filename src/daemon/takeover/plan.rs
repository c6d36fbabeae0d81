//! Decides what to do with a Go datastore whose files have changed, or have not been seen, beside
//! an existing database.

use std::time::SystemTime;

use crdt::takeover::Comparison;

/// What is known about the two histories.
pub(super) struct Facts<'a> {
    pub(super) comparison: &'a Comparison,
    /// Whether the Go peer has the heads that were recorded. `None` if none were, as after an
    /// earlier release.
    pub(super) has_recorded_heads: Option<bool>,
    pub(super) knows_peers: bool,
    pub(super) datastore_modified_at: SystemTime,
    pub(super) database_modified_at: SystemTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// The datastore has nothing new.
    Keep,
    /// The datastore has other changes than the database, but nothing shows that they are newer.
    Ignore,
    /// A Go peer has continued the history that the database has.
    Merge,
    /// A Go peer has since run with another history, as it does after its `state import`. Merging
    /// would bring back the pins that it removed, because its tombstones do not name the database's
    /// adds.
    Replace,
    /// The Go program has emptied the datastore. Only the operator knows whether the other peers
    /// still have the database's history, or one that was imported since.
    Refuse,
}

pub(super) fn plan(facts: &Facts<'_>) -> Plan {
    let Facts {
        comparison,
        has_recorded_heads,
        knows_peers,
        datastore_modified_at,
        database_modified_at,
    } = *facts;

    let was_emptied = comparison.heads.is_empty() && has_recorded_heads == Some(false);
    if was_emptied && knows_peers {
        return Plan::Refuse;
    }
    if !comparison.has_news || has_recorded_heads == Some(true) {
        return Plan::Keep;
    }

    let since_epoch = database_modified_at
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let has_later_pin = comparison
        .last_pinned_at
        .is_some_and(|at| at > since_epoch.as_secs().cast_signed());
    let has_run_since = has_recorded_heads == Some(false) || has_later_pin;

    // Copying a directory also changes the times of its files. They suffice for a merge, which
    // respects all unpins.
    let has_newer_files = datastore_modified_at > database_modified_at;
    if comparison.is_related && (has_run_since || has_newer_files) {
        Plan::Merge
    } else if has_run_since {
        Plan::Replace
    } else {
        Plan::Ignore
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The database was last written at 100.
    fn check(
        is_related: bool,
        has_recorded_heads: Option<bool>,
        modified_at: u64,
        pinned_at: i64,
    ) -> Plan {
        let at = |seconds: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let comparison = Comparison {
            heads: Vec::new(),
            has_news: true,
            is_related,
            last_pinned_at: Some(pinned_at),
        };
        let datastore_modified_at = at(modified_at);
        let database_modified_at = at(100);
        plan(&Facts {
            comparison: &comparison,
            has_recorded_heads,
            knows_peers: false,
            datastore_modified_at,
            database_modified_at,
        })
    }

    #[test]
    fn recorded_heads_decide_whatever_the_clocks_say() {
        assert_eq!(
            [true, false].map(|is_related| check(is_related, Some(true), 200, 200)),
            [Plan::Keep; 2]
        );
        assert_eq!(check(true, Some(false), 0, 0), Plan::Merge);
        assert_eq!(check(false, Some(false), 0, 0), Plan::Replace);
    }

    #[test]
    fn member_does_not_resume_its_database_after_a_cleanup_by_go() {
        let when_empty = |has_recorded_heads, knows_peers| {
            plan(&Facts {
                comparison: &Comparison::default(),
                has_recorded_heads,
                knows_peers,
                datastore_modified_at: SystemTime::UNIX_EPOCH,
                database_modified_at: SystemTime::UNIX_EPOCH,
            })
        };

        assert_eq!(when_empty(Some(false), true), Plan::Refuse);
        assert_eq!(when_empty(Some(false), false), Plan::Keep);
        assert_eq!(when_empty(Some(true), true), Plan::Keep);
        assert_eq!(when_empty(None, true), Plan::Keep);
    }

    #[test]
    fn without_a_record_only_a_later_pin_replaces_the_database() {
        assert_eq!(
            check(false, None, 200, 100),
            Plan::Ignore,
            "the directory was copied"
        );
        assert_eq!(check(false, None, 200, 101), Plan::Replace);
        assert_eq!(check(true, None, 50, 50), Plan::Ignore);
        assert_eq!(
            check(true, None, 200, 50),
            Plan::Merge,
            "the Go peer only unpinned"
        );
    }
}
