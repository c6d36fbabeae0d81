//! Decides whether a condition is true whatever the members that did not respond would have said.
//!
//! A list shows the statuses as they were reported, so that `status=error` and `copies<2` find the
//! pins of a silent member. A removal takes only those of the listed pins that are certain.

use std::ops::Not;

use cluster_types::{GlobalPinInfo, PinInfoShort, TrackerStatus};
use ctl::omissions::is_silent;

use super::{Comparison, Field, Filter, NameOf, Node, Subject, Value, n_replicas};

/// A value of Kleene's logic. In this order, `and` is the minimum and `or` is the maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    False,
    Unknown,
    True,
}

impl From<bool> for Truth {
    fn from(is_true: bool) -> Self {
        if is_true { Self::True } else { Self::False }
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

impl Node {
    /// Combines the values that `of` gives to the comparisons.
    pub(super) fn truth(&self, of: &dyn Fn(&Comparison) -> Truth) -> Truth {
        let truth = |node: &Self| node.truth(of);
        match self {
            Self::All(nodes) => nodes.iter().map(truth).min().unwrap_or(Truth::True),
            Self::Any(nodes) => nodes.iter().map(truth).max().unwrap_or(Truth::False),
            Self::Not(node) => !truth(node),
            Self::Comparison(comparison) => of(comparison),
        }
    }
}

/// What the members have said about one pin.
pub(crate) struct Responses<'a> {
    rows: Vec<&'a PinInfoShort>,
    /// Number of members that should have the pin, and did not respond.
    n_silent: usize,
}

impl<'a> Responses<'a> {
    /// Reads a status that has all its rows. `n_offline` members were not asked at all.
    pub(crate) fn of(info: &'a GlobalPinInfo, n_offline: usize) -> Self {
        let rows: Vec<_> = info
            .peer_map
            .values()
            .filter(|row| !is_silent(row))
            .collect();

        let n_silent = match info.allocations.as_deref() {
            // A pin without allocations is pinned on every peer.
            None | Some([]) => n_offline + info.peer_map.values().count() - rows.len(),
            Some(peers) => peers
                .iter()
                .filter(|peer| info.peer_map.get(&peer.to_string()).is_none_or(is_silent))
                .count(),
        };
        Self { rows, n_silent }
    }

    pub(crate) fn has_silent_member(&self) -> bool {
        self.n_silent > 0
    }

    /// Evaluates a comparison that one peer's status or error can satisfy.
    fn any_row(&self, comparison: &Comparison) -> Truth {
        // A sharded file is never reported as pinned, although it may be stored in full.
        let asks_for_pinned = matches!(comparison.value, Value::Status(TrackerStatus::PINNED));
        let is_sharded = |row: &&PinInfoShort| row.status == TrackerStatus::SHARDED;

        if self.rows.iter().any(|row| comparison.row(row)) {
            Truth::True
        } else if self.has_silent_member() || asks_for_pinned && self.rows.iter().any(is_sharded) {
            Truth::Unknown
        } else {
            Truth::False
        }
    }

    /// Evaluates a comparison of `copies`. Each silent member may have one more.
    fn copies(&self, comparison: &Comparison) -> Truth {
        let n_confirmed = n_replicas(self.rows.iter().copied());
        let is_true = comparison.number(n_confirmed);

        let mut possible = (n_confirmed + 1..).take(self.n_silent);
        if possible.all(|n_copies| comparison.number(n_copies) == is_true) {
            is_true.into()
        } else {
            Truth::Unknown
        }
    }
}

impl Filter {
    /// Returns whether the responses alone make the condition true.
    pub(crate) fn is_certain(&self, subject: &Subject<'_>, responses: &Responses<'_>) -> bool {
        let truth = self.node.truth(&|comparison| match comparison.field {
            Field::Status | Field::Error => responses.any_row(comparison),
            Field::Copies => responses.copies(comparison),
            _ => comparison.evaluate(subject, NameOf::Pin),
        });
        truth == Truth::True
    }
}
