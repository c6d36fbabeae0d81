//! Compares the output that a page shows with the output of a command.
//!
//! Blank lines and the amount of space between words are ignored, because column widths depend on
//! variable values.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

/// Matches any text within a line, or any lines if it stands alone.
pub(crate) const ELLIPSIS: &str = "...";

/// Values that differ between runs and that a reader copies into later commands: peer IDs,
/// invitations, access tokens, secrets and request IDs.
const COPIED: [&str; 6] = [
    r"ipfsc_\w*…?",
    r"12D3Koo\w*(?:…\w*)?",
    r"join1_[\w-]*…?",
    r"eyJ[\w-]*(?:\.[\w-]+)*…?",
    r"\b[0-9a-f]{64}\b",
    r"\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b",
];

/// Other values that differ between runs: dates, times, durations, free space, log locations and
/// the home directory.
const VARIABLE: [&str; 7] = [
    r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d)?(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?)?",
    r"\b\d\d:\d\d:\d\d(?:\.\d+)?",
    r"\b\d+ (?:second|minute|hour|day)s?\b",
    r"\b(?:\d+(?:\.\d+)? ?(?:ms|µs|min|s|m|h))+\b",
    r"\b\d+(?:\.\d+)? ?[GT]i?B\b",
    r"\b[\w/]+\.(?:rs|go):\d+",
    r"/home/\w+",
];

static PATTERNS: LazyLock<Vec<&str>> =
    LazyLock::new(|| COPIED.into_iter().chain(VARIABLE).collect());

/// Has one group for each of [`PATTERNS`].
static ANY_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&format!("({})", PATTERNS.join(")|("))).unwrap());

/// The machines of a page have no internet, which the health summary notes once a page has run for
/// long enough.
static NO_INTERNET: LazyLock<Regex> = LazyLock::new(|| {
    let note = r"> info: The IPFS node of \S+ is cut off from the IPFS network\..*\n *Next: .*";
    Regex::new(note).unwrap()
});

/// The values of this run, by the text that stands for them on the page.
#[derive(Default)]
pub(crate) struct Values(BTreeMap<String, String>);

impl Values {
    pub(crate) fn insert(&mut self, shown: &str, actual: &str) {
        self.0.insert(shown.to_owned(), actual.to_owned());
    }

    /// Replaces the whole words of a command that stand for values.
    pub(crate) fn substitute(&self, command: &str) -> String {
        let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
        // In reverse order, a text comes before its prefixes.
        self.0
            .iter()
            .rev()
            .fold(command.to_owned(), |command, (shown, actual)| {
                let mut result = command.clone();
                for (start, _) in command.rmatch_indices(shown) {
                    let end = start + shown.len();
                    if !command[..start].ends_with(is_word) && !command[end..].starts_with(is_word)
                    {
                        result.replace_range(start..end, actual);
                    }
                }
                result
            })
    }
}

/// A line of shown output.
struct Line {
    regex: Regex,
    /// The shown text of each group in `regex`.
    copied: Vec<String>,
}

impl Line {
    fn new(shown: &str) -> Self {
        let shown = normalize(shown);
        let literal = |text: &str| {
            text.split(ELLIPSIS)
                .map(regex::escape)
                .collect::<Vec<_>>()
                .join(".*")
        };
        let mut pattern = String::new();
        let mut copied = Vec::new();
        let mut end = 0;
        for groups in ANY_PATTERN.captures_iter(&shown) {
            let kind = groups
                .iter()
                .skip(1)
                .position(|group| group.is_some())
                .unwrap();
            let value = groups.get(0).unwrap();
            pattern += &literal(&shown[end..value.start()]);
            end = value.end();
            if kind < COPIED.len() {
                let ellipsis = if shown[end..].starts_with(ELLIPSIS) {
                    ELLIPSIS
                } else {
                    ""
                };
                copied.push(format!("{}{ellipsis}", value.as_str()));
                pattern += &format!("({})", PATTERNS[kind]);
            } else {
                pattern += &format!("(?:{})", PATTERNS[kind]);
            }
        }
        pattern += &literal(&shown[end..]);
        Self {
            regex: Regex::new(&format!("^{pattern}$")).unwrap(),
            copied,
        }
    }
}

fn normalize(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The output that a page shows for one command.
pub(crate) struct Expected {
    /// `None` stands for any number of lines.
    lines: Vec<Option<Line>>,
    unordered: bool,
}

impl Expected {
    pub(crate) fn new<'a>(shown: impl IntoIterator<Item = &'a str>, unordered: bool) -> Self {
        let lines = shown
            .into_iter()
            .map(|line| (line.trim() != ELLIPSIS).then(|| Line::new(line)));
        Self {
            lines: lines.collect(),
            unordered,
        }
    }

    /// Returns whether every output matches.
    pub(crate) fn is_anything(&self) -> bool {
        self.lines.iter().all(Option::is_none)
    }

    /// Returns whether `output` matches. If so, records the values that later commands may use.
    pub(crate) fn matches(&self, output: &str, values: &mut Values) -> bool {
        let output = NO_INTERNET.replace_all(output, "");
        let actual: Vec<String> = output
            .lines()
            .map(normalize)
            .filter(|line| !line.is_empty())
            .collect();
        let lines: Vec<&Line> = self.lines.iter().flatten().collect();
        let positions = if self.is_anything() {
            Some(Vec::new())
        } else if !self.unordered {
            in_order(&self.lines, &actual)
        } else if lines.len() < self.lines.len() || lines.len() == actual.len() {
            in_any_order(&lines, &actual)
        } else {
            None
        };
        let Some(positions) = positions else {
            return false;
        };
        for (line, position) in lines.iter().zip(positions) {
            let groups = line.regex.captures(&actual[position]).unwrap();
            for (shown, value) in line.copied.iter().zip(groups.iter().skip(1).flatten()) {
                // An abbreviation that the program printed must not replace the full value.
                if !value.as_str().contains('…') {
                    values.insert(shown, value.as_str());
                }
            }
        }
        true
    }
}

/// Returns the position in `actual` of each shown line. After a mismatch, the last ellipsis takes
/// one more line.
fn in_order(shown: &[Option<Line>], actual: &[String]) -> Option<Vec<usize>> {
    let mut next = 0;
    let mut position = 0;
    let mut positions = Vec::new();
    let mut last_ellipsis = None;
    while next < shown.len() || position < actual.len() {
        match shown.get(next) {
            Some(None) => last_ellipsis = Some((next, position + 1, positions.len())),
            Some(Some(line))
                if actual
                    .get(position)
                    .is_some_and(|text| line.regex.is_match(text)) =>
            {
                positions.push(position);
                position += 1;
            }
            _ => {
                let (ellipsis, resume, n_matched) =
                    last_ellipsis.filter(|(_, resume, _)| *resume <= actual.len())?;
                positions.truncate(n_matched);
                next = ellipsis;
                position = resume;
                continue;
            }
        }
        next += 1;
    }
    Some(positions)
}

/// Returns a different position in `actual` for each shown line, as a bipartite matching.
fn in_any_order(shown: &[&Line], actual: &[String]) -> Option<Vec<usize>> {
    fn assign(
        line: usize,
        fits: &[Vec<usize>],
        owners: &mut [Option<usize>],
        tried: &mut [bool],
    ) -> bool {
        fits[line].iter().any(|&position| {
            let is_free = !std::mem::replace(&mut tried[position], true)
                && owners[position].is_none_or(|owner| assign(owner, fits, owners, tried));
            if is_free {
                owners[position] = Some(line);
            }
            is_free
        })
    }
    let fitting = |line: &&Line| {
        (0..actual.len())
            .filter(|at| line.regex.is_match(&actual[*at]))
            .collect()
    };
    let fits: Vec<Vec<usize>> = shown.iter().map(fitting).collect();
    let mut owners = vec![None; actual.len()];
    for line in 0..shown.len() {
        assign(line, &fits, &mut owners, &mut vec![false; actual.len()]).then_some(())?;
    }
    (0..shown.len())
        .map(|line| owners.iter().position(|owner| *owner == Some(line)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(shown: &str, output: &str, unordered: bool) -> bool {
        Expected::new(shown.lines(), unordered).matches(output, &mut Values::default())
    }

    #[test]
    fn variable_values_and_ellipses_match() {
        for (shown, output) in [
            ("a   b", "\n a b \n\n"),
            ("12D3KooWAbc | node1", "12D3KooWXyz9 | node1"),
            (
                "at 2026-01-02T03:04:05Z in 1.5s",
                "at 2027-11-12T13:14:15.123+01:00 in 20ms",
            ),
            ("10 GB, 24 seconds ago", "9.9 GB, 1 second ago"),
            ("/home/ann/.ipfs-cluster", "/home/node1/.ipfs-cluster"),
            ("a ... d", "a b c d"),
            ("...\nb\nc\n...", "b\nx\nb\nc"),
            ("a\n...\nz", "a\nz\ny\nz"),
        ] {
            assert!(
                matches(shown, output, false),
                "{shown:?} must match {output:?}"
            );
        }
    }

    #[test]
    fn wrong_output_does_not_match() {
        for (shown, output) in [
            ("PINNED", "UNPINNED"),
            ("PINNED", "PINNED twice"),
            ("PINNED", ""),
            ("a", "a\nb"),
            ("a\nb", "a"),
            ("a\nb", "b\na"),
            ("a.c (d)", "abc d"),
            ("3 peers", "2 peers"),
            ("12 B", "13 B"),
            (
                "added QmZLRFWaz9Kypt2ACNMDzA5",
                "added QmZLRFWaz9Kypt2ACNMDzA6",
            ),
            ("12D3KooWAbc | node1", "error | node1"),
            ("12D3KooWAbc | node1", "12D3KooWAbc | node2"),
            ("a ... d", "a b\nc d"),
            ("...\nb\nc\n...", "b\nx\nc"),
            ("a\n...\nz", "a\nz\ny"),
        ] {
            assert!(
                !matches(shown, output, false),
                "{shown:?} must not match {output:?}"
            );
        }
    }

    #[test]
    fn unordered_lines_each_need_a_line_of_their_own() {
        assert!(matches("a...\nab", "ab\nac", true));
        assert!(matches("b\n...\na", "a\nb\nc", true));
        assert!(!matches("b\na", "a\nb\nc", true));
        assert!(!matches("a\na", "a\nb", true));
    }

    #[test]
    fn shown_values_are_replaced_in_later_commands() {
        let mut values = Values::default();
        let expected = Expected::new(["12D3KooWAbc up --join join1_eyJw..."], false);
        assert!(expected.matches("12D3KooWXyz up --join join1_eyJwZW-_9", &mut values));
        values.insert("TOKEN", "t");
        assert_eq!(
            values.substitute("/p2p/12D3KooWAbc 12D3KooWAbcd join1_eyJw... MY_TOKEN=TOKEN $TOKEN"),
            "/p2p/12D3KooWXyz 12D3KooWAbcd join1_eyJwZW-_9 MY_TOKEN=t $TOKEN"
        );
    }
}
