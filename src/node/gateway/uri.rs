//! The response headers that name the requested content path (IPIP-548): `Ipfs-Uri` as an `ipfs://`
//! or `ipns://` URI, and the deprecated `X-Ipfs-Path` as it is.

use cluster_types::{Cid, byte_text};
use http::header::{HeaderName, HeaderValue};
use ipld::read::path::Path;
use multibase::Base;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use reqwest::Url;

use crate::names::{self, ipns};

pub(super) const IPFS_URI: HeaderName = HeaderName::from_static("ipfs-uri");
pub(super) const X_IPFS_PATH: HeaderName = HeaderName::from_static("x-ipfs-path");
/// A longer value is left out, because reverse proxies reject responses with very long headers.
const MAX_BYTES: usize = 8192;

/// Characters that are percent-encoded in a segment of the URI.
const ESCAPES: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Returns `X-Ipfs-Path` for a decoded path. The header has no escapes, so it is left out if a client
/// might not read the same path from it.
pub(super) fn path_header(path: &str) -> Option<HeaderValue> {
    // HTTP drops whitespace at the end of a value.
    if !path.is_ascii() || path.ends_with([' ', '\t']) || path.len() > MAX_BYTES {
        return None;
    }
    HeaderValue::from_str(path).ok()
}

/// Returns `Ipfs-Uri` for a path, or `None` if the path's root has no canonical form.
pub(super) fn header(path: &Path, has_slash: bool) -> Option<HeaderValue> {
    let (mut uri, segments) = match path {
        Path::Immutable {
            root,
            inlined,
            segments,
            ..
        } => {
            let root = match inlined.as_deref() {
                Some((_, long)) => multibase::encode(Base::Base32Lower, long),
                None => Cid::new_v1(root.codec(), *root.hash()).to_string(),
            };
            (format!("ipfs://{root}"), segments)
        }
        Path::Mutable { name, segments } => (format!("ipns://{}", canonical_name(name)?), segments),
    };

    for segment in segments {
        uri.push('/');
        uri.extend(percent_encode(&byte_text::to_bytes(segment), ESCAPES));
    }
    if has_slash {
        uri.push('/');
    }

    HeaderValue::try_from(uri)
        .ok()
        .filter(|value| value.len() <= MAX_BYTES)
}

/// Returns a key in base 36, or a domain of at least two labels in lower-case ASCII.
fn canonical_name(name: &str) -> Option<String> {
    if let Some(key) = names::parse_ipns_name(name) {
        return Some(multibase::encode(
            Base::Base36Lower,
            ipns::name_cid(&key).to_bytes(),
        ));
    }

    let is_domain_char = |char: char| char.is_alphanumeric() || matches!(char, '-' | '.');
    if !name.chars().all(is_domain_char) {
        return None;
    }

    let host = name.strip_suffix('.').unwrap_or(name);
    let url = Url::parse(&format!("http://{host}")).ok()?;
    let domain = url.domain()?;
    (domain.contains('.') && !domain.split('.').any(str::is_empty)).then(|| domain.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roots_are_canonical_and_segments_are_escaped() {
        let v0 = "/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
        let v1 = "ipfs://bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";
        for (text, expected) in [
            (v0.to_owned(), Some(v1.to_owned())),
            (
                format!("{v0}//a b/\u{105}&%41~/"),
                Some(format!("{v1}/a%20b/%C4%85%26%2541~/")),
            ),
            (
                "/ipns/Example.ORG./".to_owned(),
                Some("ipns://example.org/".to_owned()),
            ),
            (
                "/ipns/b\u{fc}cher.example".to_owned(),
                Some("ipns://xn--bcher-kva.example".to_owned()),
            ),
            ("/ipns/localhost".to_owned(), None),
            ("/ipns/a..example".to_owned(), None),
            ("/ipns/user@example.org".to_owned(), None),
            (format!("{v0}/{}", "&".repeat(3000)), None),
        ] {
            let value = header(
                &ipld::read::path::parse(&text).unwrap(),
                text.ends_with('/'),
            );
            assert_eq!(
                value.as_ref().map(|value| value.to_str().unwrap()),
                expected.as_deref(),
                "{text}"
            );
        }
    }
}
