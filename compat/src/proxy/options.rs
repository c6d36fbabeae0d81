//! Parses query options the way Kubo does: short names are accepted, booleans are case-insensitive,
//! and a boolean without a value is true. The Go implementation accepts only lower case, so it
//! unpins despite `unpin=False`.

use cluster_api::rpc::call::ParseError;
use cluster_types::go::query::{Query, parse_switch};
use cluster_types::go::time::Duration;
use cluster_types::rpc::Failure;
use tokio::time::Instant;

/// Returns the first non-empty value among an option's names, or `""`.
pub(super) fn text<'a>(query: &'a Query, names: &[&str]) -> &'a str {
    names
        .iter()
        .map(|name| query.get(name))
        .find(|value| !value.is_empty())
        .unwrap_or_default()
}

/// Parses a boolean option that affects what is stored. Invalid or repeated values are rejected
/// with Kubo's message.
pub(super) fn switch(query: &Query, names: &[&'static str]) -> Result<Option<bool>, ParseError> {
    let mut found: Option<(&str, &str)> = None;
    for (key, value) in query.iter().filter(|(key, _)| names.contains(key)) {
        match found {
            None => found = Some((key, value)),
            Some((first, _)) if first == key => {
                let all = query.get_all(key).map(str::to_owned).collect();
                return Err(ParseError::Repeated(names[0], all));
            }
            Some((first, _)) => return Err(ParseError::Duplicate(first.into(), key.into())),
        }
    }

    let Some((key, value)) = found else {
        return Ok(None);
    };
    let unreadable = || ParseError::WrongType {
        key: key.to_owned(),
        value: value.to_owned(),
        kind: "bool",
    };
    parse_switch(value).map(Some).ok_or_else(unreadable)
}

/// Parses a boolean option that affects only the output. As in the Go implementation, an invalid
/// value is false.
pub(super) fn is_on(query: &Query, names: &[&str]) -> bool {
    names
        .iter()
        .any(|name| query.contains(name) && parse_switch(query.get(name)) == Some(true))
}

/// Parses a boolean option that the Go implementation compares with the string `true`. Unlike in
/// [`is_on`], the value `1` counts as false, which Go's clients rely on. The option is also false
/// if any of its names is set to false.
pub(super) fn is_on_strict(query: &Query, names: &[&str]) -> bool {
    let given = || {
        names
            .iter()
            .filter(|name| query.contains(name))
            .map(|name| query.get(name))
    };
    given().any(|value| value != "1" && parse_switch(value) == Some(true))
        && !given().any(|value| parse_switch(value) == Some(false))
}

/// Returns the deadline that the option `timeout` sets, if it is given.
pub(super) fn deadline(query: &Query) -> Result<Option<Instant>, Failure> {
    match query.get("timeout") {
        "" => Ok(None),
        text => {
            let limit = Duration::parse(text)
                .map_err(|cause| Failure::new(format!("invalid timeout: {cause}")))?;
            Ok(Instant::now().checked_add(limit.to_std()))
        }
    }
}

/// Rewrites a boolean option to its long name and to `true` or `false`. An invalid value is kept,
/// so that it is rejected later.
pub(super) fn normalize_bool(query: &mut Query, names: &[&str]) {
    let Some(given) = names.iter().find(|name| query.contains(name)) else {
        return;
    };

    if let Some(is_on) = parse_switch(query.get(given)) {
        query.set(names[0], is_on.to_string());
    } else if *given != names[0] {
        let value = query.get(given).to_owned();
        query.set(names[0], value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boolean_options_are_parsed_as_in_kubo() {
        let unpin = |raw: &str| switch(&Query::parse(raw), &["unpin", "u"]);
        for raw in [
            "unpin=false",
            "unpin=False",
            "unpin=FALSE",
            "unpin=fAlSe",
            "unpin=f",
            "unpin=0",
            "u=F",
        ] {
            assert_eq!(unpin(raw), Ok(Some(false)), "{raw}");
        }
        for raw in ["unpin", "unpin=", "unpin=True", "unpin=T", "unpin=1", "u"] {
            assert_eq!(unpin(raw), Ok(Some(true)), "{raw}");
        }
        assert_eq!(unpin("x=1"), Ok(None));
        assert_eq!(
            unpin("unpin=no").unwrap_err().to_string(),
            "could not convert value \"no\" to type \"bool\" (for option \"-unpin\")"
        );
        assert_eq!(
            unpin("unpin=true&unpin=false").unwrap_err().to_string(),
            "expected key unpin to have only a single value, received [true false]"
        );
        assert_eq!(
            unpin("unpin=true&u=false").unwrap_err().to_string(),
            "duplicate command options were provided (\"unpin\" and \"u\")"
        );
    }

    #[test]
    fn ambiguous_output_option_is_false() {
        let names = &["stream", "s"];
        for (raw, expected) in [
            ("stream=True", true),
            ("s", true),
            ("stream=1", false),
            ("stream=True&s=false", false),
            ("s=x", false),
        ] {
            assert_eq!(is_on_strict(&Query::parse(raw), names), expected, "{raw}");
        }
        assert!(
            is_on(&Query::parse("stream=1"), names) && !is_on(&Query::parse("stream=x&s=0"), names)
        );
    }
}
