//! Removes secrets from the target of a request before it is logged or passed on.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::LazyLock;

use cluster_types::TOKEN_PREFIX;
use cluster_types::go::query::unescape;
use http::Uri;

use super::conn::RawTarget;

/// The query parameter in which the `ipfs` command sends the secret of its `--api-auth` option with
/// every request.
const API_AUTH: &str = "api-auth";

const REDACTED: &str = "REDACTED";

/// The parameters whose values are logged.
const HARMLESS_PARAMETERS: &str = "\
    after all allow-shortfall before blocks c chunker cid cid-base cid-codec cid-ver cid-version \
    cids compression-level count cursor dht-record-count dht-timeout dhtrc dhtt differ dry-run \
    empty-dirs enc encoding everyone everywhere existing expire-at expire-in f file_name filename \
    files filter format from good hash heal-timeout hidden i inline inline-limit input-codec interval \
    ipns-base k keep kind l last-replicas layout length lifetime limit local log-level match \
    max-bytes max-depth max-directory-links max-file-links max-hamt-fanout max_size meta mhlen \
    mhtype min_size mode mtime mtime-nsecs n name no-pin nocopy num-providers o offset only-hash \
    origins output output-codec p peer peerid-base percent pin pin-name pin-update preserve-mode \
    preserve-mtime progress proto publish raw-leaves recursive remove-meta replication \
    replication-max replication-min requestid s scope sequence service shard shard-size since \
    size sort spare-guests status stdin-name store-codec stream-channels t text timeout to \
    to-files trickle ttl type user-allocations verify version wrap-with-directory";

/// The commands of Kubo whose arguments are logged. A final slash stands for all subcommands.
const HARMLESS_COMMANDS: &str = "\
    add bitswap/ block/ bootstrap bootstrap/ cat cid/ dag/ dht/findpeer dht/findprovs \
    dht/provide dht/query files/ get id key/gen key/import key/rename key/rm log/ ls name/ \
    object/ pin/add pin/ls pin/remote/add pin/rm pin/update ping refs resolve routing/findpeer \
    routing/findprovs routing/get routing/provide swarm/";

/// Returns a request target that is fit for a log. The value of a parameter is replaced by
/// `REDACTED` unless it is known to be harmless. So are scoped tokens and passwords.
pub fn redact(target: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(target);
    for step in [without_password, without_unknown_values, without_tokens] {
        if let Some(redacted) = step(&text) {
            text = Cow::Owned(redacted);
        }
    }
    text
}

/// Replaces the credentials in an absolute URL. Returns `None` if it has none.
fn without_password(target: &str) -> Option<String> {
    let (scheme, rest) = target
        .split_once("://")
        .filter(|_| !target.starts_with('/'))?;
    let authority = rest.split(['/', '?']).next()?;
    let at = authority.rfind('@')?;
    Some(format!("{scheme}://{REDACTED}{}", &rest[at..]))
}

/// Replaces the values that are not known to be harmless. Returns `None` if there are none.
fn without_unknown_values(target: &str) -> Option<String> {
    let (path, query) = target.split_once('?')?;
    let is_shown = |pair: &str| is_harmless(path, pair);
    if query.split('&').all(is_shown) {
        return None;
    }

    let mut pairs = Vec::new();
    for pair in query.split('&') {
        pairs.push(match pair.split_once('=') {
            _ if is_shown(pair) => pair.to_owned(),
            _ if is_api_auth(pair) => format!("{API_AUTH}={REDACTED}"),
            Some((name, _)) => format!("{name}={REDACTED}"),
            None => REDACTED.to_owned(),
        });
    }
    Some(format!("{path}?{}", pairs.join("&")))
}

fn is_harmless(path: &str, pair: &str) -> bool {
    match pair.split_once('=') {
        _ if pair.is_empty() => true,
        Some((_, "" | "true" | "false")) => true,
        Some(("arg", _)) => path
            .strip_prefix("/api/v0/")
            .is_some_and(has_harmless_arguments),
        Some((name, _)) => name.starts_with("meta-") || is_harmless_parameter(name),
        None => is_harmless_parameter(pair),
    }
}

fn is_harmless_parameter(name: &str) -> bool {
    static KNOWN: LazyLock<HashSet<&str>> =
        LazyLock::new(|| HARMLESS_PARAMETERS.split(' ').collect());
    KNOWN.contains(name)
}

fn has_harmless_arguments(command: &str) -> bool {
    let is_known =
        |known: &str| command == known || (known.ends_with('/') && command.starts_with(known));
    // The server resolves dot segments, which can lead to any other command.
    !command.contains(['.', '%']) && HARMLESS_COMMANDS.split(' ').any(is_known)
}

/// Replaces each scoped token. Returns `None` if there is none.
fn without_tokens(text: &str) -> Option<String> {
    let (start, rest) = text.split_once(TOKEN_PREFIX)?;
    let ends_token = |c: char| !c.is_ascii_hexdigit() && c != '_';

    let mut redacted = start.to_owned();
    for part in rest.split(TOKEN_PREFIX) {
        let (secret, after) = part.split_at(part.find(ends_token).unwrap_or(part.len()));
        redacted.push_str(TOKEN_PREFIX);
        if !secret.is_empty() {
            redacted.push_str(REDACTED);
        }
        redacted.push_str(after);
    }
    Some(redacted)
}

/// Removes `api-auth` from the query of a request. The `Authorization` header has the same secret,
/// and daemons and other peers may log the query.
pub fn remove_api_auth<B>(request: &mut http::Request<B>) {
    let uri = request.uri();
    let Some(query) = uri.query() else {
        return;
    };
    if !query.split('&').any(is_api_auth) {
        return;
    }

    let kept: Vec<&str> = query.split('&').filter(|pair| !is_api_auth(pair)).collect();
    let separator = if kept.is_empty() { "" } else { "?" };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}{separator}{}", uri.path(), kept.join("&"))
        .parse()
        .ok();

    // Removing parameters cannot make a target invalid. If it did, the default target would not
    // match a route.
    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    request.extensions_mut().remove::<RawTarget>();
}

/// Returns whether a `name=value` pair of a query has the name `api-auth`.
fn is_api_auth(pair: &str) -> bool {
    let name = pair.split('=').next().unwrap_or_default();
    name == API_AUTH || (name.contains('%') && unescape(name).is_some_and(|name| name == API_AUTH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_values_of_api_auth_are_removed() {
        assert_eq!(
            redact("/api/v0/id?api-auth=basic%3Ame%3Apw&n=1"),
            "/api/v0/id?api-auth=REDACTED&n=1"
        );
        assert_eq!(
            redact("/add?api-auth=ipfsc_0a_1b&name=ipfsc_2c_3d"),
            "/add?api-auth=REDACTED&name=ipfsc_REDACTED"
        );
        assert_eq!(redact("/tokens/ipfsc_0a_1b/"), "/tokens/ipfsc_REDACTED/");
        assert!(matches!(redact("/pins?name=ipfs"), Cow::Borrowed(_)));
        assert_eq!(redact("/id?api%2Dauth=pw&n=1"), "/id?api-auth=REDACTED&n=1");
    }

    #[test]
    fn only_values_that_are_known_to_be_harmless_are_shown() {
        for (sent, logged) in [
            (
                "/api/v0/cat?arg=a&offline=true",
                "/api/v0/cat?arg=a&offline=true",
            ),
            (
                "/api/v0/config?arg=a&json=true",
                "/api/v0/config?arg=REDACTED&json=true",
            ),
            (
                "/api/v0/pin/remote/service/add?arg=a",
                "/api/v0/pin/remote/service/add?arg=REDACTED",
            ),
            (
                "/api/v0/dag/../config?arg=a",
                "/api/v0/dag/../config?arg=REDACTED",
            ),
            (
                "/pins?name=a&access_token=b&secret",
                "/pins?name=a&access_token=REDACTED&REDACTED",
            ),
            (
                "http://me:pw@peer/id?name=a@b",
                "http://REDACTED@peer/id?name=a@b",
            ),
        ] {
            assert_eq!(redact(sent), logged);
        }
    }

    #[test]
    fn only_api_auth_is_removed_from_a_request() {
        for (sent, expected) in [
            (
                "/cat?api-auth=a&arg=%2Fx+y&api%2dauth=b&&z",
                "/cat?arg=%2Fx+y&&z",
            ),
            ("http://peer/id?api-auth=a", "http://peer/id"),
            (
                "/id?arg=api-auth=a&my-api-auth=b",
                "/id?arg=api-auth=a&my-api-auth=b",
            ),
        ] {
            let mut request = http::Request::post(sent).body(()).unwrap();
            remove_api_auth(&mut request);
            assert_eq!(request.uri().to_string(), expected);
        }
    }
}
