//! Looks for denied content before a response starts, so that the client gets status 410 instead of
//! a 304 or a body that breaks off. The request's `Source` refuses every denied block anyway.

use ipld::read::car::Export;
use ipld::read::path::{Namespace, Path, Resolved};
use ipld::read::unixfs::{self, EntryKind};
use ipld::read::{self, Filter as _};

use super::format::Format;
use super::{ContentRequest, blocks_of};
use crate::content::source::Source;
use crate::error::Error;

/// Maximum number of CIDs that are checked before a response starts.
const MAX_CIDS: usize = 4096;
/// Maximum number of bytes that are read to find these CIDs.
const MAX_READ_BYTES: usize = 1 << 20;
const INDEX: &str = "index.html";

/// Fails if the content at a resolved `path` is denied, or one of the first blocks of the response.
pub(super) async fn check(
    source: &Source,
    path: &Path,
    resolved: &Resolved,
    request: &ContentRequest<'_>,
) -> Result<(), Error> {
    let Some(filter) = source.filter() else {
        return Ok(());
    };

    let source = source.unrecorded();
    source.enter_resolved(path, resolved).await?;

    // The response for a directory is its index page, if it has one.
    let mut target = resolved.cid;
    let may_be_directory = matches!(request.format, None | Some(Format::Json | Format::Cbor))
        && target.codec() == ipld::DAG_PB
        && resolved.remainder.is_empty();
    if may_be_directory && unixfs::stat(&source, target).await?.kind == EntryKind::Directory {
        target = match source.resolve(&below(target, &[INDEX])).await {
            Ok(index) => index.cid,
            Err(Error::NoPath(_)) => return Ok(()),
            Err(cause) => return Err(cause),
        };
        filter.check_below(INDEX.as_bytes())?;
    }

    let mut walk = Export::new(source.local().reader(), blocks_of(target, request));
    match walk.check_ahead(MAX_CIDS, MAX_READ_BYTES).await {
        Err(cause @ read::Error::Denied) => Err(cause.into()),
        // The response reports any other fault when it gets there.
        _ => Ok(()),
    }
}

/// Fails if the target of a `_redirects` rule is denied, either below the website's CID or below
/// its name.
pub(super) fn enter_target(
    source: &Source,
    target: &Path,
    request: &ContentRequest<'_>,
) -> Result<(), Error> {
    let Some(filter) = source.filter() else {
        return Ok(());
    };

    if let (Path::Mutable { name, .. }, Path::Immutable { segments, .. }) = (&request.path, target)
    {
        filter.enter(&Path::Mutable {
            name: name.clone(),
            segments: segments.clone(),
        })?;
    }
    Ok(filter.enter(target)?)
}

fn below(root: crate::Cid, segments: &[&str]) -> Path {
    let segments = segments
        .iter()
        .map(|segment| (*segment).to_owned())
        .collect();
    Path::Immutable {
        namespace: Namespace::Ipfs,
        root,
        inlined: None,
        segments,
    }
}
