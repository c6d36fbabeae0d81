//! `ipfs_connector.embedded.provide_strategy`: which content the node announces to the DHTs.

use std::fmt;
use std::str::FromStr;

/// Which content the embedded node announces to the DHTs. It is parsed from the syntax of Kubo's
/// `Provide.Strategy`: words joined by `+`. (Go: kubo `config/provide.go`)
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProvideStrategy {
    /// Whether every stored block is announced (`all`).
    pub has_all: bool,
    /// Whether all blocks of pinned content are announced (`pinned`).
    pub has_pinned: bool,
    /// Whether the root blocks of pins are announced (`roots`).
    pub has_roots: bool,
    /// Whether the blocks of the mutable file system are announced (`mfs`).
    pub has_files: bool,
    /// Whether only the roots of files and directories are announced, not their chunks
    /// (`entities`).
    pub is_by_entity: bool,
    /// Whether `unique` was given. It has no effect, because blocks are always deduplicated.
    pub is_unique: bool,
}

impl ProvideStrategy {
    const NOTHING: Self = Self {
        has_all: false,
        has_pinned: false,
        has_roots: false,
        has_files: false,
        is_by_entity: false,
        is_unique: false,
    };
}

/// The default strategy is `all`, as in Kubo.
impl Default for ProvideStrategy {
    fn default() -> Self {
        Self {
            has_all: true,
            ..Self::NOTHING
        }
    }
}

/// Why a text is no [`ProvideStrategy`]. The last field of each variant is the whole text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StrategyError {
    /// The text has this word, which is neither a selector nor a modifier.
    #[error("unknown provide strategy token: {0:?} in {1:?}")]
    UnknownWord(String, String),
    /// The text has `all` and another word.
    #[error("\"all\" strategy cannot be combined with other strategies: {0:?}")]
    AllCombined(String),
    /// The text has a modifier, but no selector to which it applies.
    #[error("+unique/+entities must combine with pinned and/or mfs alone: {0:?}")]
    StrayModifier(String),
}

impl FromStr for ProvideStrategy {
    type Err = StrategyError;

    fn from_str(text: &str) -> Result<Self, StrategyError> {
        let mut strategy = Self::NOTHING;
        for word in text.split('+') {
            match word {
                "all" | "flat" => strategy.has_all = true,
                "pinned" => strategy.has_pinned = true,
                "roots" => strategy.has_roots = true,
                "mfs" => strategy.has_files = true,
                "unique" => strategy.is_unique = true,
                "entities" => strategy.is_by_entity = true,
                // An empty string selects the default strategy, as in Kubo.
                "" if text.is_empty() => strategy.has_all = true,
                other => return Err(StrategyError::UnknownWord(other.into(), text.into())),
            }
        }

        let has_selector = strategy.has_pinned || strategy.has_roots || strategy.has_files;
        let has_modifier = strategy.is_by_entity || strategy.is_unique;
        if strategy.has_all && (has_selector || has_modifier) {
            return Err(StrategyError::AllCombined(text.into()));
        }

        let allows_modifier = (strategy.has_pinned || strategy.has_files) && !strategy.has_roots;
        if has_modifier && !allows_modifier {
            return Err(StrategyError::StrayModifier(text.into()));
        }

        Ok(strategy)
    }
}

impl fmt::Display for ProvideStrategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [
            (self.has_all, "all"),
            (self.has_pinned, "pinned"),
            (self.has_roots, "roots"),
            (self.has_files, "mfs"),
            (self.is_unique, "unique"),
            (self.is_by_entity, "entities"),
        ];

        let words: Vec<&str> = words
            .into_iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, word)| word)
            .collect();
        f.write_str(&words.join("+"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provide_strategy_parses_like_kubo() {
        for text in [
            "all",
            "pinned",
            "roots",
            "mfs",
            "pinned+mfs",
            "pinned+mfs+unique+entities",
        ] {
            assert_eq!(text.parse::<ProvideStrategy>().unwrap().to_string(), text);
        }
        assert!("".parse::<ProvideStrategy>().unwrap().has_all);
        for (text, named) in [
            ("some", "\"some\""),
            ("all+mfs", "all"),
            ("pinned+", "\"\""),
            ("unique", "unique"),
        ] {
            let refused = text.parse::<ProvideStrategy>().unwrap_err().to_string();
            assert!(refused.contains(named), "{refused}");
        }
    }
}
