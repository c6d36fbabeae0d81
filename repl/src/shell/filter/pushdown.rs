//! Predicate pushdown: converts a filter to queries on the peer's index, so that the shell need not
//! read every pin.

use cluster_types::PinQuery;
use cluster_types::go::time::Time;
use ctl::render::view::Names;

use super::{Comparison, Field, Filter, Node, Op, Value};

impl Filter {
    /// Returns an index query whose result includes every match of the filter, or `None` if all
    /// pins must be read.
    pub(crate) fn query(&self, now: Time) -> Option<PinQuery> {
        let mut query = PinQuery::default();
        for node in self.tests() {
            let Node::Comparison(Comparison { field, op, value }) = node else {
                continue;
            };
            match (field, op, value) {
                // Only the text search covers both the name of a pin and its file names.
                (Field::Name, Op::Is, Value::Text(name)) if query.text.is_empty() => {
                    query.text.clone_from(name);
                }
                (Field::Name, Op::Matches, Value::Pattern(part)) if query.text.is_empty() => {
                    query.text = literal(part.as_str()).unwrap_or_default().to_owned();
                }
                (Field::Meta(key), Op::Is, Value::Text(value)) if !value.is_empty() => {
                    query.metadata.insert(key.clone(), value.clone());
                }
                (Field::Created, Op::Greater | Op::AtLeast, Value::Nanos(at)) => {
                    query.after = Time::from_unix_nanos(*at).truncate_to_secs();
                }
                (Field::Created, Op::Less | Op::AtMost, Value::Nanos(at)) => {
                    query.before = next_second(*at);
                }
                (Field::Age, Op::Greater | Op::AtLeast, Value::Nanos(age)) => {
                    query.before = next_second(now.unix_nanos().saturating_sub(*age));
                }
                (Field::Age, Op::Less | Op::AtMost, Value::Nanos(age)) => {
                    query.after = Time::from_unix_nanos(now.unix_nanos().saturating_sub(*age))
                        .truncate_to_secs();
                }
                _ => {}
            }
        }

        (query != PinQuery::default()).then_some(query)
    }

    /// Like [`Filter::query`], but also converts `peer=X` to two queries: pins allocated to that
    /// peer, and pins allocated everywhere. An empty list means that all pins must be read.
    pub(crate) fn queries(&self, now: Time, names: &Names) -> Vec<PinQuery> {
        if let Some(query) = self.query(now) {
            return vec![query];
        }

        let peer = self.tests().iter().find_map(|node| match node {
            Node::Comparison(Comparison {
                field: Field::Peer,
                op: Op::Is,
                value: Value::Text(text),
            }) => cluster_types::values::find_peer(text, names).ok(),
            _ => None,
        });
        let Some(peer) = peer else {
            return Vec::new();
        };

        let own = PinQuery {
            peer: Some(peer),
            ..PinQuery::default()
        };
        vec![
            own,
            PinQuery {
                is_everywhere: true,
                ..PinQuery::default()
            },
        ]
    }

    /// Returns the conditions that are joined by `and` at the top level. Every matching pin
    /// satisfies all of them.
    fn tests(&self) -> &[Node] {
        match &self.node {
            Node::All(nodes) => nodes,
            node => std::slice::from_ref(node),
        }
    }
}

/// If a regular expression is a literal with optional anchors, returns the literal.
fn literal(expression: &str) -> Option<&str> {
    let text = expression.strip_prefix("(?i)").unwrap_or(expression);
    let text = text.strip_suffix('$').unwrap_or(text);
    let text = text.strip_prefix('^').unwrap_or(text);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, ' ' | '-' | '_' | '/' | ':');
    (!text.is_empty() && text.chars().all(is_plain)).then_some(text)
}

/// Returns the first whole second after a Unix time in nanoseconds.
fn next_second(nanos: i64) -> Time {
    Time::from_unix_nanos(nanos.saturating_add(1_000_000_000)).truncate_to_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_patterns_use_the_index() {
        assert_eq!(literal("^backup-"), Some("backup-"));
        assert_eq!(literal("(?i)^backup$"), Some("backup"));
        assert_eq!(literal("2026$"), Some("2026"));
        for expression in ["^$", "^a|b", "^ab?", r"a\$"] {
            assert_eq!(literal(expression), None, "{expression}");
        }
    }
}
