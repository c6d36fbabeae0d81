//! The headers `If-Match` and `If-None-Match`, whose entity tags are CIDs. See RFC 9110, section 13.

use cluster_api::{Code, Error};
use cluster_types::{Cid, TreeChange, parse_cid};
use http::header::{IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName};

use super::target::Target;
use crate::error::Failure;

/// The tag that matches whatever exists, in a header and in [`TreeChange::Require`].
const ANY: &str = "*";

/// Evaluates the preconditions of a read. Returns whether the client has the content already.
pub(super) fn is_cached(headers: &HeaderMap, target: &Target, cid: Cid) -> Result<bool, Failure> {
    let is_current = |tag: &str| tag == ANY || cid_in(tag) == Some(cid);
    if headers.contains_key(IF_MATCH) && !tags(headers, IF_MATCH).any(is_current) {
        return Err(Error::new(Code::Changed, format!("{target} is now {cid}")).into());
    }

    let mut known = tags(headers, IF_NONE_MATCH);
    Ok(known.any(|tag| is_current(tag.strip_prefix("W/").unwrap_or(tag))))
}

/// Returns the changes that enforce the preconditions of a write.
pub(super) fn requirements(
    headers: &HeaderMap,
    target: &Target,
) -> Result<Vec<TreeChange>, Failure> {
    let require = |cids| TreeChange::Require {
        path: target.path.clone(),
        cids,
    };

    let mut changes = Vec::new();
    if headers.contains_key(IF_MATCH) {
        changes.push(require(expected_cids(headers)?));
    }
    if headers.contains_key(IF_NONE_MATCH) {
        if !tags(headers, IF_NONE_MATCH).eq([ANY]) {
            let message = "in a write, If-None-Match can only be *; use If-Match to name a CID";
            return Err(Failure::bad_request(message));
        }
        changes.push(require(Vec::new()));
    }
    Ok(changes)
}

/// Returns what `If-Match` allows. That is never an empty list, which would ask for a new path.
fn expected_cids(headers: &HeaderMap) -> Result<Vec<String>, Failure> {
    let mut cids = Vec::new();
    for tag in tags(headers, IF_MATCH) {
        if tag == ANY {
            cids.push(ANY.to_owned());
        } else if let Some(cid) = cid_in(tag) {
            cids.push(cid.to_string());
        }
    }

    if cids.is_empty() {
        let message = "If-Match cannot match; give the ETag, which is a CID in double quotes";
        return Err(Error::new(Code::Changed, message).into());
    }
    Ok(cids)
}

fn tags(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter();
    let lines = lines.map(|line| line.to_str().unwrap_or_default());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Returns the CID of a strong tag.
fn cid_in(tag: &str) -> Option<Cid> {
    let text = tag.strip_prefix('"')?.strip_suffix('"')?;
    parse_cid(text).ok()
}
