//! Compares two versions of a DAG, so that a traversal of the newer can skip what they share.

use std::collections::{HashMap, HashSet};

use cluster_types::Cid;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Error, Source, compute};
use crate::pb::PbLink;

/// Maximum number of changed nodes that are compared with their earlier versions.
const MAX_COMPARED: usize = 1024;
const MAX_CONCURRENT: usize = 16;

/// The comparison ends once it has found this many blocks.
const MAX_FOUND: usize = 100_000;

/// Returns the links that `earlier` lacks, each with the block that was at its place.
pub fn changed_links<'a>(
    links: &'a [PbLink],
    earlier: &[PbLink],
) -> Vec<(&'a PbLink, Option<Cid>)> {
    let unchanged: HashSet<Cid> = earlier.iter().map(|link| link.cid).collect();
    let by_name: HashMap<&[u8], &PbLink> = earlier
        .iter()
        .map(|link| (link.name.as_slice(), link))
        .collect();

    let mut changed = Vec::new();
    for (position, link) in links.iter().enumerate() {
        if unchanged.contains(&link.cid) {
            continue;
        }

        // The parts of a file have no names.
        let replaced = if link.name.is_empty() {
            earlier.get(position)
        } else {
            by_name.get(link.name.as_slice()).copied()
        };
        changed.push((link, replaced.map(|link| link.cid)));
    }
    changed
}

/// Returns blocks of the DAG at `earlier` that the DAG at `root` is likely to link to. It reads only
/// nodes that differ between them.
pub async fn reusable_blocks(source: &Source, earlier: Cid, root: Cid) -> Result<Vec<Cid>, Error> {
    let mut found = vec![earlier];
    let mut level = vec![(earlier, root)];
    let mut n_compared = 1;

    while !level.is_empty() {
        let mut compared = stream::iter(std::mem::take(&mut level))
            .map(|(earlier, newer)| compare(source, earlier, newer))
            .buffer_unordered(MAX_CONCURRENT);

        while let Some(comparison) = compared.try_next().await? {
            found.extend(comparison.earlier_links);
            if found.len() >= MAX_FOUND {
                return Ok(found);
            }

            let mut replaced = comparison.replaced;
            replaced.truncate(MAX_COMPARED - n_compared);
            n_compared += replaced.len();
            level.extend(replaced);
        }
    }
    Ok(found)
}

/// What two versions of one node link to.
#[derive(Default)]
struct Comparison {
    earlier_links: Vec<Cid>,
    /// The earlier and the newer version of each child that has changed.
    replaced: Vec<(Cid, Cid)>,
}

async fn compare(source: &Source, earlier: Cid, newer: Cid) -> Result<Comparison, Error> {
    let earlier = links_of(source, earlier).await?;
    if earlier.is_empty() {
        return Ok(Comparison::default());
    }

    let links = links_of(source, newer).await?;
    let replaced = changed_links(&links, &earlier)
        .into_iter()
        .filter(|(link, _)| link.long_cid.is_none())
        .filter_map(|(link, replaced)| Some((replaced?, link.cid)))
        .collect();
    Ok(Comparison {
        earlier_links: earlier.iter().map(|link| link.cid).collect(),
        replaced,
    })
}

async fn links_of(source: &Source, cid: Cid) -> Result<Vec<PbLink>, Error> {
    if cid.codec() == crate::RAW {
        return Ok(Vec::new());
    }

    let block = source.block(cid).await?;
    compute(block.len(), move || {
        let mut links = Vec::new();
        // The traversal reports a block that cannot be decoded.
        let _ = crate::each_link(&cid, &block, &mut |link| {
            links.push(link);
            Ok(())
        });
        Ok(links)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{block, node, source};

    #[tokio::test]
    async fn only_the_changed_nodes_of_two_versions_are_read() {
        let kept_file = block(b"kept").cid;
        let old_file = block(b"old").cid;
        let kept_directory = node(&[block(b"elsewhere").cid]).cid;
        let old_directory = node(&[kept_file, old_file]);
        let new_directory = node(&[kept_file, block(b"new").cid]);
        let earlier = node(&[kept_directory, old_directory.cid]);
        let root = node(&[kept_directory, new_directory.cid]);
        let expected = [
            earlier.cid,
            kept_directory,
            old_directory.cid,
            kept_file,
            old_file,
        ];

        let (from, to) = (earlier.cid, root.cid);
        let changed = source(&[earlier, root, old_directory, new_directory]);
        assert_eq!(reusable_blocks(&changed, from, to).await.unwrap(), expected);
    }
}
