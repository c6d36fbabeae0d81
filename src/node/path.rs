//! What paths lead to. Texts of errors are boxo's.

pub(super) mod text;

use std::time::Duration;

use bytes::Bytes;
use cluster_compat::go::quote::quote;
use cluster_compat::types::Cid;

pub(super) use self::text::{Namespace, Path, parse};
use super::source::Source;
use super::{Error, sharded_directory};
use crate::ipld::pb::Node;
use crate::ipld::unixfs::{Kind, UnixFs};
use crate::ipld::{self, LongCid, Value};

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
        let block = source.block(cid).await?;
        let found = match (namespace, cid.codec()) {
            (Namespace::Ipfs, ipld::DAG_PB) => {
                let (next, long) = link(source, cid, block, &segments[at]).await?;
                at += 1;
                Found::Link(next, long)
            }
            _ => within(cid, &block, segments, &mut at)?,
        };
        match found {
            Found::Link(next, long) => {
                (cid, long_cid) = (next, long);
                roots.push(next);
            }
            Found::Value(start) => {
                let remainder = segments[start..].to_vec();
                return Ok(Resolved { namespace, cid, long_cid, remainder, roots, fresh });
            }
        }
    }
    Ok(Resolved { namespace, cid, long_cid, remainder: Vec::new(), roots, fresh })
}

enum Found {
    /// With the CID as it is written, where ours stands for a longer one.
    Link(Cid, Option<LongCid>),
    /// Something in the block; where the way within it begins.
    Value(usize),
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
fn within(cid: Cid, block: &[u8], segments: &[String], at: &mut usize) -> Result<Found, Error> {
    let value = ipld::value(&cid, block).map_err(Error::message)?;
    let start = *at;
    let mut place = &value;
    while let Some(segment) = segments.get(*at) {
        place = place.step(segment).ok_or_else(|| no_step(place, segment, cid))?;
        *at += 1;
        match place {
            Value::Link(next) => return Ok(Found::Link(*next, None)),
            Value::LongLink(next, long) => return Ok(Found::Link(*next, Some(long.clone()))),
            _ => {}
        }
    }
    Ok(Found::Value(start))
}

/// The entry of a directory, or the link of another dag-pb node, that has a name.
async fn link(source: &Source, cid: Cid, block: Bytes, name: &str) -> Result<(Cid, Option<LongCid>), Error> {
    let node = Node::decode(&block).map_err(Error::message)?;
    let unixfs = node.data.as_deref().and_then(|data| UnixFs::decode(data).ok());
    let found = match unixfs {
        Some(unixfs) if unixfs.kind == Kind::Hamt => {
            sharded_directory::find(source, &node, &unixfs, name).await?.map(|found| (found, None))
        }
        Some(unixfs) if matches!(unixfs.kind, Kind::File | Kind::Raw) => {
            return Err(wrong_kind("data.Bytes", "bytes"));
        }
        _ => node.link(name).map(|link| (link.cid, link.long_cid.clone())),
    };
    found.ok_or_else(|| no_link(name, cid))
}

/// The value that the remainder of a path leads to.
pub(super) fn value_at(value: &Value, remainder: &[String]) -> Result<Value, Error> {
    let mut place = value;
    for segment in remainder {
        place = place
            .step(segment)
            .ok_or_else(|| Error::message(format!("no such path segment {}", quote(segment))))?;
    }
    Ok(place.clone())
}
