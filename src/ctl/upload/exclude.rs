//! The patterns of `--exclude`.
//!
//! Their syntax is that of `.gitignore`. As in restic and rsync, a pattern with a slash in the
//! middle matches at any depth, and a local path is a pattern too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use super::files::clean;

const MATCHING: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

const IS_LIST: &str = "it looks like a list; give --exclude once for each pattern, or put a \
    backslash before a comma, brace, bar or space that is part of the name";

const HAS_STRAY_SPACE: &str = "it has a control character, or a space at one end; remove that, or \
    put a backslash before it";

/// The patterns in the order of the command line.
#[derive(Default)]
pub(super) struct Excludes(Vec<Rule>);

struct Rule {
    text: String,
    is_negated: bool,
    needs_directory: bool,
    /// Matches the path in the upload, which starts with the name of the added directory.
    uploaded: Pattern,
    /// Matches from the top of an upload of several arguments, such as `site/*`.
    wrapped: Option<Pattern>,
    /// Matches the whole path on this machine.
    local: Pattern,
    /// Matches that path without symbolic links, if the pattern starts with a directory.
    resolved: Option<Pattern>,
}

impl Excludes {
    /// Performs blocking I/O.
    pub(super) fn parse(patterns: &[String], is_one_directory: bool) -> Result<Self, String> {
        let mut rules = Vec::new();
        for text in patterns {
            rules.push(Rule::parse(text, is_one_directory).map_err(|cause| {
                format!(
                    "--exclude {text:?} is not a pattern such as '*.tmp' or '**/cache': {cause}"
                )
            })?);
        }
        Ok(Self(rules))
    }

    /// Returns the pattern that excludes the entry at `path`, which is uploaded as `name`. The last
    /// match decides. Performs blocking I/O.
    pub(super) fn find(&self, path: &Path, name: &[u8]) -> Option<&str> {
        let rule = self.0.iter().rfind(|rule| rule.matches(path, name))?;
        (!rule.is_negated).then_some(&rule.text)
    }

    /// Returns all patterns that match an entry. Performs blocking I/O.
    pub(super) fn matching(&self, path: &Path, name: &[u8]) -> impl Iterator<Item = &str> {
        let rules = self.0.iter().filter(move |rule| rule.matches(path, name));
        rules.map(|rule| rule.text.as_str())
    }
}

impl Rule {
    fn parse(text: &str, is_one_directory: bool) -> Result<Self, &'static str> {
        let glob = to_glob(text.strip_prefix('!').unwrap_or(text).trim_end_matches('/'))?;
        if glob.is_empty() {
            return Err("it names no file");
        }
        if glob.starts_with("~/") {
            return Err("the shell has not expanded ~; write $HOME instead");
        }

        let relative = glob.strip_prefix("./");
        let anchored = relative.or_else(|| glob.strip_prefix('/'));
        let wrapped = anchored.filter(|_| !is_one_directory).map(Pattern::new);
        let uploaded = match anchored {
            Some(anchored) => format!("*/{anchored}"),
            None => format!("**/{glob}"),
        };

        Ok(Self {
            text: text.to_owned(),
            is_negated: text.starts_with('!'),
            needs_directory: text.ends_with('/'),
            uploaded: Pattern::new(&uploaded).map_err(|error| error.msg)?,
            wrapped: wrapped.transpose().map_err(|error| error.msg)?,
            resolved: resolve_links(&glob),
            local: Pattern::new(relative.unwrap_or(&glob)).map_err(|error| error.msg)?,
        })
    }

    fn matches(&self, path: &Path, name: &[u8]) -> bool {
        let name = String::from_utf8_lossy(name);
        let mut patterns = self.wrapped.iter().chain([&self.uploaded]);
        let matches_name = patterns.any(|pattern| pattern.matches_with(&name, MATCHING));
        if !matches_name && !self.matches_local(path) && !self.matches_resolved(path) {
            return false;
        }

        !self.needs_directory || path.symlink_metadata().is_ok_and(|found| found.is_dir())
    }

    fn matches_local(&self, path: &Path) -> bool {
        let matches = |path: &Path| self.local.matches_with(&path.to_string_lossy(), MATCHING);
        if self.local.as_str().starts_with('/') {
            return std::path::absolute(path).is_ok_and(|path| matches(&clean(&path)));
        }

        // `**/tmp/**` must not exclude a whole upload that happens to be below `/tmp`.
        path.is_relative() && matches(path)
    }

    fn matches_resolved(&self, path: &Path) -> bool {
        let (Some(pattern), Some(name)) = (&self.resolved, path.file_name()) else {
            return false;
        };

        let directory = path.with_file_name(".").canonicalize();
        directory
            .is_ok_and(|real| pattern.matches_with(&real.join(name).to_string_lossy(), MATCHING))
    }
}

/// Fails if the shell has probably expanded a pattern. All its matches but the first have then
/// become arguments, inside the directory that is added. Performs blocking I/O.
pub(super) fn refuse_expansion(patterns: &[String], arguments: &[&Path]) -> Result<(), String> {
    let Some(pattern) = patterns.iter().find(|text| Path::new(text).exists()) else {
        return Ok(());
    };

    let absolute = arguments.iter().flat_map(std::path::absolute);
    let paths: BTreeSet<PathBuf> = absolute.map(|path| clean(&path)).collect();
    for path in &paths {
        if path.ancestors().skip(1).any(|above| paths.contains(above)) {
            return Err(format!(
                "the argument {path:?} is inside another, so the shell has probably expanded \
                 --exclude to {pattern:?} and more; put the pattern in quotes"
            ));
        }
    }
    Ok(())
}

/// Resolves the directories before the first wildcard, because a pattern and an argument may reach
/// the same file through different links.
fn resolve_links(glob: &str) -> Option<Pattern> {
    let literal = glob.split(['*', '?', '[']).next()?;
    let (directory, rest) = glob.split_at(literal.rfind('/')?);

    let real = std::fs::canonicalize(directory).ok()?;
    Pattern::new(&(Pattern::escape(&real.to_string_lossy()) + rest)).ok()
}

/// Rewrites backslash escapes and `[^…]`, which the `glob` crate spells differently. Refuses
/// lists and stray white space, which would match nothing and so let the files through.
fn to_glob(pattern: &str) -> Result<String, &'static str> {
    let mut glob = String::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => {
                let escaped = chars.next().ok_or("it ends with a backslash")?;
                glob.push_str(&Pattern::escape(&escaped.to_string()));
            }
            '[' if chars.next_if_eq(&'^').is_some() => glob.push_str("[!"),
            '[' if chars.peek() == Some(&':') => {
                return Err("write a class as a range, like [0-9]");
            }
            ',' | '{' | '|' => return Err(IS_LIST),
            ' ' if chars.peek() == Some(&'*') => return Err(IS_LIST),
            ' ' if glob.is_empty() || chars.peek().is_none() => return Err(HAS_STRAY_SPACE),
            _ if c.is_control() => return Err(HAS_STRAY_SPACE),
            _ => glob.push(c),
        }
    }
    Ok(glob)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excludes(patterns: &str, root: &str, entry: &str) -> bool {
        let patterns: Vec<String> = patterns.split(' ').map(Into::into).collect();
        let name = format!("site/{entry}");
        let excludes = Excludes::parse(&patterns, true).unwrap();
        excludes
            .find(&Path::new(root).join(entry), name.as_bytes())
            .is_some()
    }

    #[test]
    fn patterns_of_git_and_restic_match() {
        for (patterns, excluded, kept) in [
            ("*.tmp", "a/.b.tmp", "a.tmpl"),
            ("cache", "a/cache", "mycache"),
            ("/build", "build", "a/build"),
            ("./build", "build", "a/build"),
            ("a/*.o", "x/a/b.o", "a/x/b.o"),
            ("a/**/b", "a/b", "b"),
            ("**/tmp/**", "tmp/a/b", "tmp"),
            ("site/raw", "raw", "a/raw"),
            ("/tmp/site/raw", "raw", "a/raw"),
            ("*.log !keep.log", "a.log", "keep.log"),
            ("[^a]?", "bc", "ac"),
            (r"\!\*", "!*", "!a"),
            (r"\{a\,b}", "{a,b}", "a"),
        ] {
            assert!(excludes(patterns, "/tmp/site", excluded), "{patterns}");
            assert!(!excludes(patterns, "/tmp/site", kept), "{patterns}");
        }
        assert!(excludes("./www/site/raw", "www/site", "raw"));
    }

    #[test]
    fn local_path_matches_through_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let [real, link] = ["v1", "current"].map(|name| format!("{}/{name}", dir.path().display()));
        std::fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();

        assert!(excludes(&format!("{link}/secret"), &real, "secret"));
        assert!(excludes(&format!("{real}/*.pem"), &link, "key.pem"));
        assert!(!excludes(&format!("{link}/secret"), &real, "index.html"));
    }

    #[test]
    fn pattern_that_the_shell_has_expanded_is_refused() {
        let first = tempfile::NamedTempFile::new().unwrap();
        let directory = first.path().parent().unwrap();
        let patterns = [first.path().display().to_string()];

        assert!(refuse_expansion(&patterns, &[directory]).is_ok());
        assert!(refuse_expansion(&patterns, &[&directory.join("b.key"), directory]).is_err());
    }

    #[test]
    fn malformed_patterns_are_refused() {
        for pattern in [
            "",
            "!",
            "/",
            "[a",
            "a\\",
            "a**",
            "[[:digit:]]",
            "*.{pem,key}",
            "*.pem,*.key",
            "*.pem *.key",
            "a|b",
            "~/site/secret",
            "*.pem\r",
            "a\nb",
            "*.pem ",
            " a",
        ] {
            assert!(
                Excludes::parse(&[pattern.into()], true).is_err(),
                "{pattern}"
            );
        }
    }

    #[test]
    fn anchored_pattern_starts_above_several_arguments() {
        for name in ["secret", "sub/secret"] {
            let excludes = Excludes::parse(&[format!("/{name}")], false).unwrap();
            let path = Path::new("site").join(name);
            assert!(excludes.find(&path, name.as_bytes()).is_some(), "{name}");
        }
    }
}
