//! The kinds of difference that may occur. They are listed in `kinds.yaml`.

use std::collections::BTreeSet;

use regex::Regex;

use super::Baseline;

const KINDS_PATH: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/it/go/differential/kinds.yaml"
);

/// A documented difference.
struct Kind {
    /// Words from the row of the document that lists it.
    row: String,
    situation: Regex,
    difference: Regex,
    /// The breaches of the rule that one of its exceptions covers.
    exception: Option<Regex>,
}

impl Kind {
    fn explains(&self, situation: &str, line: &str) -> bool {
        let pattern = if line.starts_with("rule.") {
            self.exception.as_ref()
        } else {
            Some(&self.difference)
        };
        pattern.is_some_and(|pattern| pattern.is_match(line)) && self.situation.is_match(situation)
    }
}

pub(super) struct Classifier {
    kinds: Vec<Kind>,
}

impl Classifier {
    pub(super) fn new(baseline: Baseline) -> Self {
        let text = std::fs::read_to_string(KINDS_PATH).unwrap();
        let lists: serde_json::Value = serde_norway::from_str(&text).unwrap();
        let list = lists[format!("{baseline:?}")].as_array().unwrap();

        let pattern =
            |entry: &serde_json::Value| entry.as_str().map(|text| Regex::new(text).unwrap());
        let kinds = list.iter().map(|entry| Kind {
            row: entry["row"].as_str().unwrap().to_owned(),
            situation: pattern(&entry["situation"]).unwrap(),
            difference: pattern(&entry["difference"]).unwrap(),
            exception: pattern(&entry["exception"]),
        });
        Self {
            kinds: kinds.collect(),
        }
    }

    /// Returns the kinds of a step's differences, and the differences that have none.
    pub(super) fn classify<'a>(
        &self,
        situation: &str,
        lines: &'a [String],
    ) -> (BTreeSet<String>, Vec<&'a str>) {
        let mut kinds = BTreeSet::new();
        let mut unexplained = Vec::new();
        for line in lines {
            if let Some(kind) = self
                .kinds
                .iter()
                .find(|kind| kind.explains(situation, line))
            {
                kinds.insert(kind.row.clone());
            } else {
                unexplained.push(line.as_str());
            }
        }
        (kinds, unexplained)
    }
}

#[test]
fn every_kind_is_documented() {
    let documents = [
        (
            Baseline::Go,
            include_str!("../../../../compat/DEVIATIONS.md"),
        ),
        (Baseline::Release, include_str!("../../../../CHANGELOG.md")),
    ];
    for (baseline, document) in documents {
        for kind in Classifier::new(baseline).kinds {
            assert!(document.contains(&kind.row), "{baseline:?}: {}", kind.row);
        }
    }
}
