//! Parses and formats content paths such as `/ipfs/CID/a/b`.

use cluster_types::go::path::{ContentPath, from_uri};
use cluster_types::{Block, Cid, byte_text, parse_cid};

use crate::LongCid;
use crate::read::Error;

/// Maximum length of a content path, which is twice Linux's `PATH_MAX`.
pub const MAX_PATH_BYTES: usize = 8192;
/// Maximum number of segments in a path. Each segment costs a block read and an entry in
/// `X-Ipfs-Roots`.
const MAX_SEGMENTS: usize = 1024;

/// The first component of an immutable path, which determines how its segments are interpreted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Namespace {
    /// Segments are the names of UnixFS directory entries.
    Ipfs,
    /// Segments are keys and indexes in the IPLD data model.
    Ipld,
}

impl Namespace {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Ipfs => "ipfs",
            Self::Ipld => "ipld",
        }
    }
}

/// A parsed content path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Path {
    Immutable {
        namespace: Namespace,
        root: Cid,
        /// Set if the root is an identity CID that is too long for the [`Cid`] type. Holds the
        /// inlined block and the original CID bytes.
        inlined: Option<Box<(Block, LongCid)>>,
        segments: Vec<String>,
    },
    /// An `/ipns/` path, whose name must be resolved before its segments.
    Mutable { name: String, segments: Vec<String> },
}

impl std::fmt::Display for Path {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let segments = match self {
            Self::Immutable {
                namespace,
                root,
                segments,
                ..
            } => {
                write!(f, "/{}/{root}", namespace.as_str())?;
                segments
            }
            Self::Mutable { name, segments } => {
                write!(f, "/ipns/{name}")?;
                segments
            }
        };

        for segment in segments {
            write!(f, "/{segment}")?;
        }
        Ok(())
    }
}

/// Rejects a path that is too long or has too many segments.
pub fn check_limits(text: &str) -> Result<(), Error> {
    let n_bytes = byte_text::to_bytes(text).len();
    if n_bytes > MAX_PATH_BYTES {
        return Err(Error::BadPath(format!(
            "of {n_bytes} bytes: the limit is {MAX_PATH_BYTES} bytes"
        )));
    }

    let n_segments = text
        .split('/')
        .filter(|segment| !segment.is_empty())
        .count();
    if n_segments > MAX_SEGMENTS {
        return Err(Error::BadPath(format!(
            "of {n_segments} segments: the limit is {MAX_SEGMENTS} segments"
        )));
    }
    Ok(())
}

/// Parses a content path, in which `/ipfs/` is optional. Errors quote the original text. Go: Kubo
/// `cmdutils.PathOrCidPath`.
pub fn parse(text: &str) -> Result<Path, Error> {
    check_limits(text)?;
    strict(text).or_else(|cause| strict(&format!("/ipfs/{text}")).map_err(|_| cause))
}

/// Parses an RPC argument, which may also be an `ipfs://` or `ipns://` URI. DNSLink and IPNS
/// records may not hold URIs.
pub fn parse_arg(text: &str) -> Result<Path, Error> {
    parse(&from_uri(text))
}

/// Parses a path that begins with its namespace, such as `/ipfs/`. A root that is too long for a
/// `Cid` is kept in `inlined`.
fn strict(text: &str) -> Result<Path, Error> {
    let path = ContentPath::parse(text, |root| match parse_cid(root) {
        Ok(root) => Ok((root, None)),
        Err(cause) => crate::parse_long_cid(root)
            .map(|inlined| (inlined.0.cid, Some(Box::new(inlined))))
            .ok_or(cause),
    });
    let ContentPath { segments, root, .. } =
        path.map_err(|cause| Error::BadPath(cause.to_string()))?;

    let rest = segments[2..]
        .iter()
        .map(|segment| (*segment).to_owned())
        .collect();
    let Some((root, inlined)) = root else {
        return Ok(Path::Mutable {
            name: segments[1].to_owned(),
            segments: rest,
        });
    };

    let namespace = if segments[0] == "ipld" {
        Namespace::Ipld
    } else {
        Namespace::Ipfs
    };
    Ok(Path::Immutable {
        namespace,
        root,
        inlined,
        segments: rest,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_parsing_and_errors_match_boxo() {
        let cid = "QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP";
        let root = parse_cid(cid).unwrap();
        let path = |segments: &[&str]| Path::Immutable {
            namespace: Namespace::Ipfs,
            root,
            inlined: None,
            segments: segments.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(parse(cid).unwrap(), path(&[]));
        assert_eq!(
            parse(&format!("/ipfs/{cid}/a//b/")).unwrap(),
            path(&["a", "b"])
        );
        assert_eq!(parse(&format!("{cid}/a/../c")).unwrap(), path(&["c"]));
        for (text, expected) in [
            (
                "foo",
                "invalid path \"foo\": path does not have enough components",
            ),
            (
                "",
                "invalid path \"\": path does not have enough components",
            ),
            (
                "/nope/x",
                "invalid path \"/nope/x\": unknown namespace: \"nope\"",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
        assert!(matches!(
            parse("/ipns/foo/x").unwrap(),
            Path::Mutable { .. }
        ));
    }
}
