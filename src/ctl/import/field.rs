//! Reads the name and the value of a JSON field or a CSV column, however a provider spells them.

use std::collections::HashSet;
use std::fmt;
use std::sync::OnceLock;

use cluster_types::go::time::Time;

use crate::render::view::excerpt;

/// A number from here on is a Unix time, and not a count. It is a day in 2001.
pub(super) const MIN_UNIX_TIME: u64 = 1_000_000_000;

/// The words that are also found in a name without separators, such as `DATEUNPINNED`.
const STEMS: [&str; 9] = [
    "unpinned", "deleted", "removed", "previous", "batch", "total", "next", "more", "status",
];

static YES: Terms = Terms::new("true t yes y 1 x wahr vrai verdadero ja oui");
static NO: Terms = Terms::new("false f no n 0 falsch faux falso nein non");
static NOTHING: Terms = Terms::new("null nil none undefined never na n/a nan nat");

/// A set of words in lower case.
pub(super) struct Terms {
    text: &'static str,
    set: OnceLock<HashSet<&'static str>>,
}

impl Terms {
    /// `text` has the words, separated by spaces.
    pub(super) const fn new(text: &'static str) -> Self {
        Self {
            text,
            set: OnceLock::new(),
        }
    }

    pub(super) fn contains(&self, word: &str) -> bool {
        let split = || self.text.split_whitespace().collect();
        self.set.get_or_init(split).contains(word)
    }
}

/// The words of a name in lower case. `totalFiles`, `total_files` and `Total files` have the same.
pub(super) struct Words(Vec<String>);

impl Words {
    pub(super) fn of(name: &str) -> Self {
        let mut spaced = String::with_capacity(name.len());
        let mut follows_lower_case = false;
        for c in name.chars() {
            if follows_lower_case && c.is_uppercase() {
                spaced.push(' ');
            }
            spaced.push(c.to_ascii_lowercase());
            follows_lower_case = c.is_lowercase();
        }

        if spaced.chars().all(char::is_alphabetic)
            && let Some(stem) = STEMS.iter().find(|stem| spaced.contains(**stem))
        {
            spaced = spaced.replace(stem, &format!(" {stem} "));
        }

        let words = spaced.split(|c: char| !c.is_alphanumeric());
        Self(
            words
                .filter(|word| !word.is_empty())
                .map(str::to_owned)
                .collect(),
        )
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }

    pub(super) fn has(&self, word: &str) -> bool {
        self.iter().any(|own| own == word)
    }

    pub(super) fn has_any(&self, terms: &Terms) -> bool {
        self.iter().any(|word| terms.contains(word))
    }

    pub(super) fn without(&self, terms: &Terms) -> Vec<&str> {
        self.iter().filter(|word| !terms.contains(word)).collect()
    }
}

/// A field with a single value.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Field {
    /// The heading of a column, or the keys that lead to a JSON value, joined by dots.
    pub(super) path: String,
    /// The value. JSON's `null` is empty.
    pub(super) text: String,
}

impl Field {
    pub(super) fn new(path: &str, text: &str) -> Self {
        let is_padding = |c: char| c.is_whitespace() || c == '"';
        Self {
            path: path.trim_matches(is_padding).to_owned(),
            text: text.trim_matches(is_padding).to_owned(),
        }
    }

    /// Returns the last key of the path.
    pub(super) fn key(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }

    pub(super) fn flag(&self) -> Option<bool> {
        let text = self.text.to_lowercase();
        if YES.contains(&text) {
            return Some(true);
        }
        NO.contains(&text).then_some(false)
    }

    /// Returns a whole number, which may be written as `2,500`, `2500.0` or `2500+`. Of a range
    /// such as `1-50/2500`, it returns the total.
    pub(super) fn number(&self) -> Option<u64> {
        let text = match self.text.split_once('/') {
            Some((range, total)) if range.ends_with(char::is_numeric) => total,
            _ => self.text.trim_end_matches('+'),
        };
        let text = text.strip_suffix(".0").unwrap_or(text);
        text.replace(',', "").parse().ok()
    }

    /// Returns whether the value is more than a way to write "no" or "nothing". Programs in Go
    /// write a missing date as the year 1, and others as 1970.
    pub(super) fn is_set(&self) -> bool {
        let text = self.text.to_lowercase();
        let word = text.trim_matches(|c: char| !c.is_alphanumeric());
        let is_zero = !word.contains(|c: char| c.is_alphanumeric() && c != '0');
        let is_zero_date = self.year().is_some_and(|year| year <= 1970);
        !(is_zero || is_zero_date || text == "-1" || NO.contains(word) || NOTHING.contains(word))
    }

    /// Returns the year of a date in any order, such as `2024-03-01` or `1 March 2024`.
    pub(super) fn year(&self) -> Option<u32> {
        let mut parts = self
            .text
            .split(['-', '/', '.', ',', ' ', 'T'])
            .filter(|part| !part.is_empty());
        let date = [parts.next()?, parts.next()?, parts.next()?];

        let is_day = |part: &&str| part.len() <= 2 && part.parse::<u8>().is_ok();
        if !date.iter().any(is_day) {
            return None;
        }
        date.iter()
            .filter(|part| part.len() == 4)
            .find_map(|part| part.parse().ok())
    }

    /// Returns the Unix time of an ISO date, or of a number of seconds or of a smaller unit.
    pub(super) fn unix_time(&self) -> Option<i64> {
        if let Some(mut time) = self.number().filter(|n| *n >= MIN_UNIX_TIME) {
            while time >= 1000 * MIN_UNIX_TIME {
                time /= 1000;
            }
            return i64::try_from(time).ok();
        }

        let midnight = format!("{}T00:00:00Z", self.text.get(..10)?);
        let time = Time::parse_rfc3339(&self.text).or_else(|_| Time::parse_rfc3339(&midnight));
        Some(time.ok()?.unix())
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is {:?}",
            excerpt(&self.path, 80),
            excerpt(&self.text, 120)
        )
    }
}

/// Appends a key to a path.
pub(super) fn join(path: &str, key: &str) -> String {
    if path.is_empty() {
        key.to_owned()
    } else {
        format!("{path}.{key}")
    }
}
