//! Parses and applies a website's `_redirects` file, whose rules handle paths that do not exist.
//! See <https://specs.ipfs.tech/http-gateways/web-redirects-file/>. Error messages match
//! `go-ipfs-redirects-file`.

use cluster_types::byte_text;
use cluster_types::go::query::escape_path;

use super::path::MAX_PATH_BYTES;

/// Maximum size of a `_redirects` file.
pub const MAX_BYTES: usize = 65_536;
/// Maximum length of a rule's expanded target, enough for the longest percent-encoded path and a
/// URL prefix.
const MAX_TARGET_BYTES: usize = 4 * MAX_PATH_BYTES;
const STATUSES: [u16; 9] = [200, 301, 302, 303, 307, 308, 404, 410, 451];
const SCHEMES: [&str; 4] = ["http", "https", "ipfs", "ipns"];

/// Why a `_redirects` file or one of its rules is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("redirects file size cannot exceed {MAX_BYTES} bytes")]
    TooLarge,
    #[error("missing 'to' path: {0:?}")]
    TooFewFields(String),
    #[error("must match format 'from to [status]': {0:?}")]
    TooManyFields(String),
    /// The name of a field, the rule that it breaks, and its text.
    #[error("parsing {0}: {1}: {2:?}")]
    Field(&'static str, &'static str, String),
    #[error("the target of a rule exceeds the limit of {MAX_TARGET_BYTES} bytes")]
    TargetTooLong,
}

/// One rule (line) of a `_redirects` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    from: String,
    to: String,
    pub status: u16,
}

/// Parses a `_redirects` file.
pub fn parse(bytes: &[u8]) -> Result<Vec<Rule>, Error> {
    if bytes.len() > MAX_BYTES {
        return Err(Error::TooLarge);
    }

    let text = String::from_utf8_lossy(bytes);
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(rule).collect()
}

fn rule(line: &str) -> Result<Rule, Error> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (from, to, status) = match fields[..] {
        [from, to] => (from, to, None),
        [from, to, status] => (from, to, Some(status)),
        [] | [_] => return Err(Error::TooFewFields(line.into())),
        _ => return Err(Error::TooManyFields(line.into())),
    };

    check_source(from).map_err(|why| Error::Field("'from'", why, from.into()))?;
    check_target(to).map_err(|why| Error::Field("'to'", why, to.into()))?;
    let status = match status {
        None => 301,
        Some(text) => parse_status(text).map_err(|why| Error::Field("status", why, text.into()))?,
    };

    Ok(Rule {
        from: from.to_owned(),
        to: to.to_owned(),
        status,
    })
}

fn check_source(from: &str) -> Result<(), &'static str> {
    if !from.starts_with('/') {
        return Err("path must begin with '/'");
    }

    let has_inner_asterisk = from.find('*').is_some_and(|at| at + 1 < from.len());
    if !has_inner_asterisk {
        Ok(())
    } else if from.ends_with('*') {
        Err("path can have at most one asterisk")
    } else {
        Err("path must end with asterisk")
    }
}

fn check_target(to: &str) -> Result<(), &'static str> {
    let has_known_scheme = to.split_once(':').is_some_and(|(scheme, _)| {
        SCHEMES
            .iter()
            .any(|known| known.eq_ignore_ascii_case(scheme))
    });
    if to.starts_with('/') || has_known_scheme {
        Ok(())
    } else {
        Err("invalid URL scheme")
    }
}

fn parse_status(text: &str) -> Result<u16, &'static str> {
    if text.ends_with('!') {
        return Err("forced redirects (or \"shadowing\") are not supported");
    }

    match text.parse() {
        Ok(status) if STATUSES.contains(&status) => Ok(status),
        _ => Err("status code is not supported"),
    }
}

impl Rule {
    /// Returns the rule's target if `path` matches. The target is a URL for a 3xx status, and a
    /// website path otherwise.
    pub fn apply(&self, path: &str) -> Option<Result<String, Error>> {
        let mut captured: Vec<(&str, &str)> = Vec::new();
        let mut rest = Some(path.trim_end_matches('/'));
        let mut segments = self.from.trim_end_matches('/').split('/').peekable();

        while let Some(segment) = segments.next() {
            // A path with fewer segments than the rule does not match.
            let unmatched = rest.take()?;
            if segment == "*" && segments.peek().is_none() {
                captured.push(("splat", unmatched));
                break;
            }

            let (head, tail) = match unmatched.split_once('/') {
                Some((head, tail)) => (head, Some(tail)),
                None => (unmatched, None),
            };
            match segment.strip_prefix(':') {
                Some(name) => captured.push((name, head)),
                None if segment == head => {}
                None => return None,
            }
            rest = tail;
        }

        if rest.is_some() {
            return None;
        }

        if !captured.iter().any(|(name, _)| *name == "splat") {
            captured.push(("splat", ""));
        }
        Some(self.expand_target(&captured))
    }

    /// Substitutes the captured segments into the target in one pass, so that captured text is
    /// never expanded again.
    fn expand_target(&self, captured: &[(&str, &str)]) -> Result<String, Error> {
        let is_url = (300..400).contains(&self.status);
        // A path has no query or fragment. They are removed first, because captured text may
        // contain `?` or `#`.
        let to = if is_url {
            self.to.as_str()
        } else {
            self.to.split(['?', '#']).next().unwrap_or_default()
        };

        let mut out = String::new();
        let mut rest = to;
        while out.len() <= MAX_TARGET_BYTES
            && let Some(at) = rest.find(':')
        {
            out.push_str(&rest[..at]);
            rest = &rest[at + 1..];

            let named = captured
                .iter()
                .filter(|(name, _)| !name.is_empty() && rest.starts_with(name));
            let Some((name, text)) = named.max_by_key(|(name, _)| name.len()) else {
                out.push(':');
                continue;
            };

            if is_url {
                out.push_str(&escape_path(&byte_text::to_bytes(text)));
            } else {
                out.push_str(text);
            }
            rest = &rest[name.len()..];
        }

        if out.len() + rest.len() > MAX_TARGET_BYTES {
            return Err(Error::TargetTooLong);
        }
        Ok(out + rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_matching_rule_is_applied() {
        let file =
            b"# comment\r\n/home /index.html\r\n/posts/:year/:title  /articles/:title-:year 302\n\
            /old/* https://example.com/:splat 308\n/app/* /app.html 200\n/* /404.html 404\n";
        let rules = parse(file).unwrap();
        let find = |path: &str| {
            rules
                .iter()
                .find_map(|rule| rule.apply(path).map(|to| (to.unwrap(), rule.status)))
                .unwrap()
        };
        for (path, to, status) in [
            ("/home", "/index.html", 301),
            ("/home/", "/index.html", 301),
            ("/posts/2022/hello", "/articles/hello-2022", 302),
            ("/posts/:title/x", "/articles/x-:title", 302),
            ("/posts/2022", "/404.html", 404),
            ("/old/a b/c", "https://example.com/a%20b/c", 308),
            ("/app/x/y", "/app.html", 200),
            ("/anything/else", "/404.html", 404),
        ] {
            assert_eq!(find(path), (to.to_owned(), status), "{path}");
        }
        assert_eq!(rules[0].apply("/home/x"), None);
    }

    #[test]
    fn rewrite_drops_its_own_query_and_keeps_captured_text() {
        let rules = parse(b"/u/:id /users/:id/public.json?v=1#top 200").unwrap();
        assert_eq!(
            rules[0].apply("/u/a?b#c"),
            Some(Ok("/users/a?b#c/public.json".to_owned()))
        );
    }

    #[test]
    fn invalid_rules_are_rejected_with_a_reason() {
        for (line, expected) in [
            ("/a", "missing 'to' path"),
            ("/a /b 301 x", "must match format"),
            ("a /b", "path must begin with '/'"),
            ("/a*b /b", "path must end with asterisk"),
            ("/*/* /b", "at most one asterisk"),
            ("/a ftp://b", "invalid URL scheme"),
            ("/a javascript:b", "invalid URL scheme"),
            ("/a /b 301!", "forced redirects"),
            ("/a /b 418", "status code is not supported: \"418\""),
        ] {
            let refused = parse(line.as_bytes()).unwrap_err().to_string();
            assert!(refused.contains(expected), "{line}: {refused}");
        }
        assert_eq!(parse(&[b'#'; MAX_BYTES + 1]), Err(Error::TooLarge));
        assert!(parse(&[b'#'; MAX_BYTES]).unwrap().is_empty());
    }
}
