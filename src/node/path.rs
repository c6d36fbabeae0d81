//! What paths lead to. Texts of errors are boxo's.

pub(super) mod text;

use std::time::Duration;

use cluster_compat::go::quote::quote;
use cluster_compat::types::Cid;
use ipld::{LongCid, Value};

pub(super) use self::text::{MAX_PATH_BYTES, Namespace, Path, check_limits, parse};
use super::Error;
use super::directory::{self, Child};
use super::source::Source;

/// What a path leads to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Resolved {
    pub(super) namespace: Namespace,
    /// The last block.
    pub(super) cid: Cid,
    /// Its CID as it is written, where `cid` stands for a longer one.
    pub(super) long_cid: Option<LongCid>,
    /// The way within it.
    pub(super) remainder: Vec<String>,
    /// The root, and what each step leads to: `cid` is the last of them.
    pub(super) roots: Vec<Cid>,
    /// How long this is so, where a name was followed.
    pub(super) fresh: Option<Duration>,
}

impl Resolved {
    /// The CID of the last block.
    pub(super) fn cid_text(&self) -> String {
        match &self.long_cid {
            None => self.cid.to_string(),
            Some(long) => multibase::encode(multibase::Base::Base32Lower, long),
        }
    }

    /// As a path again.
    pub(super) fn to_path(&self) -> String {
        let mut text = format!("/{}/{}", self.namespace.word(), self.cid_text());
        for segment in &self.remainder {
            text.push('/');
            text.push_str(segment);
        }
        text
    }
}

/// Follows the name at the beginning of a path; with how long that is so.
pub(super) async fn follow(source: &Source, path: Path) -> Result<(Path, Option<Duration>), Error> {
    let Path::Mutable { name, segments } = path else { return Ok((path, None)) };
    let found = source.follow(&name).await?;
    let mut text = found.path;
    for segment in &segments {
        text.push('/');
        text.push_str(segment);
    }
    Ok((parse(&text)?, Some(found.fresh)))
}

/// Follows a path.
pub(super) async fn resolve(source: &Source, path: &Path) -> Result<Resolved, Error> {
    let followed;
    let (path, fresh) = match path {
        Path::Immutable { .. } => (path, None),
        Path::Mutable { .. } => {
            let (path, fresh) = follow(source, path.clone()).await?;
            followed = path;
            (&followed, fresh)
        }
    };
    let Path::Immutable { namespace, root, inlined, segments } = path else {
        return Err(Error::message("could not resolve name"));
    };
    let (namespace, root) = (*namespace, *root);
    let mut long_cid = None;
    if let Some((block, long)) = inlined.as_deref().cloned() {
        source.know(block);
        long_cid = Some(long);
    }
    let mut cid = root;
    let mut roots = vec![root];
    let mut at = 0;
    while at < segments.len() {
        let found = match (namespace, cid.codec()) {
            (Namespace::Ipfs, ipld::DAG_PB) => {
                let name = &segments[at];
                match directory::child(source, cid, name).await? {
                    Child::Found(link) => Found::Link(link.cid, link.long_cid, 1),
                    Child::Missing => return Err(no_link(name, cid)),
                    Child::InFile => return Err(wrong_kind("data.Bytes", "bytes")),
                }
            }
            _ => {
                let rest = segments[at..].to_vec();
                source.decode(cid, move |block| within(cid, &block, &rest)).await?
            }
        };
        match found {
            Found::Link(next, long, n_segments) => {
                at += n_segments;
                (cid, long_cid) = (next, long);
                roots.push(next);
            }
            Found::Value => {
                let remainder = segments[at..].to_vec();
                return Ok(Resolved { namespace, cid, long_cid, remainder, roots, fresh });
            }
        }
    }
    Ok(Resolved { namespace, cid, long_cid, remainder: Vec::new(), roots, fresh })
}

enum Found {
    /// With the CID as it is written, where ours stands for a longer one, and the number of segments that lead to it.
    Link(Cid, Option<LongCid>, usize),
    /// Something in the block.
    Value,
}

fn no_link(name: &str, cid: Cid) -> Error {
    Error::NoPath(format!("no link named {} under {cid}", quote(name)))
}

/// Why there is no way on. (Go: `go-ipld-prime`, its messages)
fn no_step(place: &Value, segment: &str, cid: Cid) -> Error {
    let kind = place.kind();
    match place {
        Value::List(_) if segment.parse::<i64>().is_err() => Error::NoPath(format!(
            "invalid segment for lookup on a list: {0}: strconv.ParseInt: parsing {0}: invalid syntax",
            quote(segment)
        )),
        Value::Map(_) | Value::List(_) => no_link(segment, cid),
        _ => wrong_kind(kind, kind),
    }
}

fn wrong_kind(node: &str, kind: &str) -> Error {
    Error::NoPath(format!(
        "func called on wrong kind: \"LookupBySegment\" called on a {node} node (kind: {kind}), but only makes sense on map \
         or list"
    ))
}

/// Follows segments through the data model of one block until a link or the end.
fn within(cid: Cid, block: &[u8], segments: &[String]) -> Result<Found, Error> {
    let value = ipld::value(&cid, block).map_err(Error::message)?;
    let mut place = &value;
    for (at, segment) in segments.iter().enumerate() {
        place = place.step(segment).ok_or_else(|| no_step(place, segment, cid))?;
        match place {
            Value::Link(next) => return Ok(Found::Link(**next, None, at + 1)),
            Value::LongLink(next, long) => return Ok(Found::Link(**next, Some(long.clone()), at + 1)),
            _ => {}
        }
    }
    Ok(Found::Value)
}

/// The value that the remainder of a path leads to.
pub(super) fn value_at<'a>(value: &'a Value, remainder: &[String]) -> Result<&'a Value, Error> {
    let mut place = value;
    for segment in remainder {
        place = place
            .step(segment)
            .ok_or_else(|| Error::message(format!("no such path segment {}", quote(segment))))?;
    }
    Ok(place)
}
