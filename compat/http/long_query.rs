//! Queries that are too long for [`http::Uri`], as when `xargs` gives Kubo's command line thousands
//! of arguments.
//!
//! The URI of such a request keeps all other parameters and the first values of `arg`. The further
//! values travel in the extension [`MoreArgs`], which the client of this crate sends on.

use std::borrow::Cow;

use bytes::Bytes;
use http::Request;

/// Maximum length of a target that is given to [`http::Uri`], which takes 65,534 bytes. The rest is
/// left for an authority and for rewritten parameters.
const MAX_TARGET_BYTES: usize = 48 << 10;

/// Number of arguments that stay in the URI in any case. An access check may tell a read from a
/// write by the second one.
const MIN_KEPT_ARGS: usize = 2;

/// The end of a query: pairs of the form `&arg=VALUE`, in ASCII.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoreArgs(pub(crate) Bytes);

/// Returns the whole query of a request.
pub fn of<B>(request: &Request<B>) -> Cow<'_, str> {
    let start = request.uri().query().unwrap_or_default();
    match request.extensions().get::<MoreArgs>() {
        None => Cow::Borrowed(start),
        Some(MoreArgs(end)) => format!("{start}{}", String::from_utf8_lossy(end)).into(),
    }
}

/// Splits an escaped target that is too long. Returns `None` if it can stay as it is, or has no
/// arguments to spare.
pub(crate) fn split(target: &[u8]) -> Option<(Vec<u8>, MoreArgs)> {
    if target.len() <= MAX_TARGET_BYTES {
        return None;
    }

    let (path, query) = target.split_at(target.iter().position(|byte| *byte == b'?')? + 1);
    let mut kept = Vec::new();
    let mut more = Vec::new();
    let mut n_args = 0;
    for pair in query.split(|byte| *byte == b'&') {
        // An escaped key counts as an argument too, so nothing is moved past one.
        let key = pair.split(|byte| *byte == b'=').next().unwrap_or_default();
        if key.contains(&b'%') {
            return None;
        }

        n_args += usize::from(key == b"arg");
        if key == b"arg" && n_args > MIN_KEPT_ARGS {
            more.push(b'&');
            more.extend_from_slice(pair);
        } else {
            kept.push(pair);
        }
    }

    let start = [path, &kept.join(&b'&')].concat();
    (!more.is_empty()).then(|| (start, MoreArgs(more.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_query_keeps_its_options_in_the_uri_and_its_arguments_in_order() {
        let args: String = (0..20_000).map(|n| format!("arg={n}&")).collect();
        let (start, more) = split(format!("/pin/add?{args}name=n").as_bytes()).unwrap();
        assert_eq!(start, b"/pin/add?arg=0&arg=1&name=n");

        let request = Request::post(start).extension(more).body(()).unwrap();
        let expected = args.replacen("arg=2&", "name=n&arg=2&", 1);
        assert_eq!(of(&request), expected.trim_end_matches('&'));
    }

    #[test]
    fn other_targets_stay_whole() {
        let long = "x".repeat(MAX_TARGET_BYTES);
        for target in [
            "/cat?arg=1&arg=2&arg=3".to_owned(),
            format!("/{long}"),
            format!("/config?arg={long}&arg=value"),
            format!("/cat?arg=1&arg=2&arg={long}&%61rg=4"),
        ] {
            assert_eq!(split(target.as_bytes()), None);
        }
    }
}
