//! The rule: a request that the baseline carries out succeeds and stores no less.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::report::Record;
use super::state::{Holders, State};

static DAYS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^<day (\d+)").unwrap());

/// Returns how the tested side has broken the rule in one step.
pub(super) fn breaches(record: &Record<'_>) -> Vec<String> {
    let (baseline_response, tested_response) = record.responses;
    let (baseline, tested) = record.states;
    let mut breaches = Vec::new();

    if has_succeeded(baseline_response) && !has_succeeded(tested_response) {
        breaches.push(format!("rule.fails: {tested_response}"));
    }

    let nobody = Holders::new();
    for (cid, expected) in &baseline.daemons {
        let found = tested.daemons.get(cid).unwrap_or(&nobody);
        if found.len() < expected.len() {
            breaches.push(format!(
                "rule.replicas: {cid} has {expected:?} => {found:?}"
            ));
        } else if n_recursive(found) < n_recursive(expected) {
            breaches.push(format!("rule.depth: {cid} has {expected:?} => {found:?}"));
        }
    }

    for cid in baseline.pinset.keys() {
        let (expected, found) = (lifetime(baseline, cid), lifetime(tested, cid));
        if found < expected {
            breaches.push(format!(
                "rule.lifetime: {cid} has {expected:?} => {found:?}"
            ));
        }
    }
    breaches
}

pub(super) fn has_succeeded(response: &Value) -> bool {
    let is_success = |status| status == 0 || (200..300).contains(&status);
    let trailer = response["trailers"]["x-stream-error"][0].as_str();
    response["status"].as_u64().is_some_and(is_success) && trailer.is_none_or(str::is_empty)
}

fn n_recursive(holders: &Holders) -> usize {
    holders
        .values()
        .filter(|mode| **mode == "recursive")
        .count()
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lifetime {
    NotPinned,
    Days(u64),
    Unlimited,
}

fn lifetime(state: &State, cid: &str) -> Lifetime {
    let Some(pin) = state.pinset.get(cid) else {
        return Lifetime::NotPinned;
    };

    match DAYS.captures(pin["expire_at"].as_str().unwrap_or_default()) {
        Some(days) => Lifetime::Days(days[1].parse().unwrap()),
        None => Lifetime::Unlimited,
    }
}
