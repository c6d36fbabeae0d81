//! Resolves content paths to blocks. Error messages match boxo's.
//!
//! Names are bytes, so all paths and segments in this module have the form of [`byte_text`].

mod text;

use std::time::Duration;

use cluster_types::go::quote::quote_name;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::{Cid, byte_text};

pub use self::text::{MAX_PATH_BYTES, Namespace, Path, check_limits, parse, parse_arg};
use super::directory::{self, Child};
use super::{Error, Missing, Source};
use crate::{LongCid, Value, WrongKind, inline};

/// Result of resolving a content path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    pub namespace: Namespace,
    /// CID of the last block on the path.
    pub cid: Cid,
    /// The original bytes of the path's last CID, if that is an identity CID too long for the
    /// [`Cid`] type. In that case, the `cid` field holds a substitute CID.
    pub long_cid: Option<LongCid>,
    /// Path segments that remain to be resolved inside the last block.
    pub remainder: Vec<String>,
    /// The root CID and the CID of each link that was followed. The last element is `cid`.
    pub roots: Vec<Cid>,
    /// How long the result may be cached, if the path started with an IPNS name or a domain.
    pub max_age: Option<Duration>,
}

impl Resolved {
    /// Returns the CID of the last block as text.
    pub fn cid_text(&self) -> String {
        match &self.long_cid {
            None => self.cid.to_string(),
            Some(long) => multibase::encode(multibase::Base::Base32Lower, long),
        }
    }

    /// Formats the result as an immutable content path, for display.
    pub fn to_path(&self, encoder: Encoder) -> String {
        let cid = encoder.link(&self.cid, self.long_cid.as_deref());
        let mut text = format!("/{}/{cid}", self.namespace.as_str());
        for segment in &self.remainder {
            text.push('/');
            text.push_str(segment);
        }
        byte_text::printable(&text)
    }
}

/// Resolves an immutable content path to its last block.
pub async fn resolve(source: &Source, path: &Path) -> Result<Resolved, Error> {
    let Path::Immutable {
        namespace,
        root,
        inlined,
        segments,
    } = path
    else {
        return Err(Error::message("could not resolve name"));
    };
    source.record_progress();

    let mut long_cid = None;
    if let Some((block, long)) = inlined.as_deref().cloned() {
        source.add_inlined(block);
        long_cid = Some(long);
    }

    let mut cid = *root;
    let mut roots = vec![cid];
    let mut remainder = &segments[..];
    while !remainder.is_empty() {
        let Step::Link(next, long, n_segments) = step(source, *namespace, cid, remainder).await?
        else {
            break;
        };
        if let Some(block) = long.as_deref().and_then(inline::block_of_long) {
            source.add_inlined(block);
        }

        remainder = &remainder[n_segments..];
        cid = next;
        long_cid = long;
        roots.push(next);
    }

    Ok(Resolved {
        namespace: *namespace,
        cid,
        long_cid,
        remainder: remainder.to_vec(),
        roots,
        max_age: None,
    })
}

/// Resolves as many of `segments` as lie within the block `cid`. There must be at least one.
async fn step(
    source: &Source,
    namespace: Namespace,
    cid: Cid,
    segments: &[String],
) -> Result<Step, Error> {
    if namespace == Namespace::Ipfs && cid.codec() == crate::DAG_PB {
        let name = &segments[0];
        return match directory::child(source, cid, name).await? {
            Child::Found(link) => Ok(Step::Link(link.cid, link.long_cid, 1)),
            Child::Missing => Err(no_link(name, cid)),
            Child::InFile => Err(wrong_kind("data.Bytes", "bytes")),
        };
    }

    let segments = segments.to_vec();
    source
        .decode(cid, move |block| resolve_in_block(cid, &block, &segments))
        .await
}

enum Step {
    /// A link: its CID, its original bytes if it is too long for [`Cid`], and the number of path
    /// segments consumed.
    Link(Cid, Option<LongCid>, usize),
    /// The path ends at a value inside the block.
    Value,
}

fn no_link(name: &str, cid: Cid) -> Error {
    Error::NoPath(Missing::Link {
        name: name.to_owned(),
        cid: Box::new(cid),
    })
}

/// Builds the error for a path segment that cannot be resolved in a value. Messages match
/// `go-ipld-prime`.
fn segment_error(current: &Value, segment: &str, cid: Cid) -> Error {
    let kind = current.kind();
    match current {
        Value::List(_) if segment.parse::<i64>().is_err() => {
            Error::NoPath(Missing::ListIndex(segment.to_owned()))
        }
        Value::Map(_) | Value::List(_) => no_link(segment, cid),
        _ => wrong_kind(kind, kind),
    }
}

fn wrong_kind(node: &'static str, kind: &'static str) -> Error {
    Error::NoPath(Missing::Scalar(WrongKind {
        method: "LookupBySegment",
        node,
        kind,
        wanted: "map or list",
    }))
}

/// Follows path segments through the IPLD value of one block, until it reaches a link or the end of
/// the path.
fn resolve_in_block(cid: Cid, block: &[u8], segments: &[String]) -> Result<Step, Error> {
    let value = crate::value(&cid, block)?;

    let mut current = &value;
    for (at, segment) in segments.iter().enumerate() {
        current = current
            .step_bytes(&byte_text::to_bytes(segment))
            .ok_or_else(|| segment_error(current, segment, cid))?;
        match current {
            Value::Link(next) => return Ok(Step::Link(**next, None, at + 1)),
            Value::LongLink(next, long) => {
                return Ok(Step::Link(**next, Some(long.clone()), at + 1));
            }
            _ => {}
        }
    }
    Ok(Step::Value)
}

/// Returns the nested IPLD value that the remaining path segments select.
pub fn value_at<'a>(value: &'a Value, remainder: &[String]) -> Result<&'a Value, Error> {
    let mut current = value;
    for segment in remainder {
        current = current
            .step_bytes(&byte_text::to_bytes(segment))
            .ok_or_else(|| {
                Error::message(format!("no such path segment {}", quote_name(segment)))
            })?;
    }
    Ok(current)
}
