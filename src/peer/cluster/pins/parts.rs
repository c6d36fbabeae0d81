//! Writes, changes and removes the parts of a sharded pin together with its root.
//!
//! The parts are written before the root and removed after it, so an interrupted request never
//! leaves a root without its parts. A part stays while another sharded pin or a running upload
//! needs it.

use cluster_api::{ErrorKind, Result};
use cluster_types::{Cid, Party, Pin, PinEdit, PinOptions, PinType, is_mark, larger_factors};
use tracing::{info, warn};

use crate::cluster::writes::{Change, PinWriter, Request};

/// Prepares the parts of a sharded pin for the change of its root from `before` to `now`. The
/// request can be repeated after a partial failure.
pub(crate) async fn prepare(
    writer: &PinWriter,
    before: &Pin,
    now: &Pin,
    change: &Change,
) -> Result<()> {
    let mut edit = match change {
        // The pin is no longer sharded, or an upload has written its parts itself.
        _ if now.pin_type != PinType::Meta => return Ok(()),
        Change::Claim(pin, _) if pin.reference == now.reference && !is_shared(now) => {
            return Ok(());
        }
        Change::Edit(edit) => edit.clone(),
        _ if replication_of(now) == replication_of(before) => PinEdit::default(),
        _ => PinEdit {
            replication_factor_min: Some(0),
            ..PinEdit::default()
        },
    };

    // These writes win over a concurrent unpin of the root, so its parts must win too.
    if matches!(change, Change::Claim(..) | Change::Join) || edit.expire_at.is_some() {
        keep(writer, now, writer.shards.parts_of(now).await?).await?;
    }
    if edit.is_empty() {
        return Ok(());
    }

    edit.metadata.retain(|key, _| !is_mark(key));
    edit_parts(writer, before, now, &edit).await
}

fn is_shared(root: &Pin) -> bool {
    root.options.owners().nth(1).is_some()
}

fn replication_of(root: &Pin) -> ((i64, i64), Option<usize>) {
    (root.options.factors(), root.min_replicas())
}

/// Applies the edit of a root to each of its parts. If the edit has any replication factor, the
/// shards get those of `now`.
async fn edit_parts(writer: &PinWriter, before: &Pin, now: &Pin, edit: &PinEdit) -> Result<()> {
    let parts = writer.shards.parts_of(before).await?;
    let shared = writer.shards.used_parts(Some(before.cid)).await?;
    let changes_factors =
        edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some();

    for part in read_parts(writer, parts).await? {
        let suffix = part.options.name.strip_prefix(&before.options.name);
        let name = edit
            .name
            .as_ref()
            .zip(suffix)
            .map(|(name, suffix)| format!("{name}{suffix}"));

        let (mut factors, mut minimum) = replication_of(now);
        let mut of_part = PinEdit {
            name,
            ..edit.clone()
        };
        if shared.contains(&part.cid) {
            // Another sharded pin uses this shard too, so the edit may only raise its replication
            // factors.
            factors = larger_factors(factors, part.options.factors());
            minimum = minimum.max(part.min_replicas());
            of_part = PinEdit::default();
        }

        // The cluster DAG keeps its replication factors, because it is pinned on every peer.
        let factors = (changes_factors && part.pin_type == PinType::Shard).then_some(factors);
        of_part.replication_factor_min = factors.map(|(min, _)| min);
        of_part.replication_factor_max = factors.map(|(_, max)| max);

        let change = Change::EditPart {
            edit: of_part,
            minimum: minimum.filter(|_| factors == Some((-1, -1))),
        };
        let request = Request::new(part.cid, Party::users(), change);
        writer.apply(request).await?;
    }
    Ok(())
}

/// Writes some parts of a sharded pin again. Those that the pinset lacks follow from the root.
pub(crate) async fn keep(writer: &PinWriter, root: &Pin, parts: Vec<Cid>) -> Result<()> {
    // The cluster DAG comes first, because it tells whose parts they are if the root is never
    // written.
    for cid in parts.into_iter().rev() {
        let change = Change::KeepPart(Box::new(part_of(root, cid)));
        writer
            .apply(Request::new(cid, Party::users(), change))
            .await?;
    }
    Ok(())
}

/// Returns the pin of a part as it follows from its root.
fn part_of(root: &Pin, cid: Cid) -> Pin {
    let is_index = root.reference == Some(cid);
    let name = format!(
        "{}-{}",
        root.options.name,
        if is_index { "clusterDAG" } else { "shard" }
    );
    let mut options = PinOptions {
        name,
        ..PinOptions::default()
    };
    options.set_factors(if is_index {
        (-1, -1)
    } else {
        root.options.factors()
    });

    let part = Pin {
        timestamp: root.timestamp,
        ..Pin::with_options(cid, options)
    };
    if is_index {
        Pin {
            pin_type: PinType::ClusterDag,
            max_depth: 0,
            reference: Some(root.cid),
            ..part
        }
    } else {
        Pin {
            pin_type: PinType::Shard,
            max_depth: 1,
            ..part
        }
    }
}

/// Removes the parts of a root that has just been removed or replaced. What fails is left to the
/// [`ShardKeeper`](crate::cluster::jobs::shard_keeper::ShardKeeper).
pub(crate) async fn release(writer: &PinWriter, root: &Pin) {
    let released = async {
        // With CRDT batching, this commits the change of the root.
        writer.reader.get_submitted(&root.cid).await?;
        remove_unused(writer, writer.shards.parts_of(root).await?).await
    };
    if let Err(cause) = released.await {
        warn!(
            target: "cluster",
            "the shards of {} stay pinned for now: {}",
            root.cid,
            cause.message
        );
    }
}

/// Removes those of `parts` that nobody needs.
pub(crate) async fn remove_unused(writer: &PinWriter, parts: Vec<Cid>) -> Result<()> {
    // An upload writes its meta pin before it releases its parts. So a part that has no such claim
    // now is either found below, or is claimed later and then differs from what was read.
    let parts = read_parts(writer, parts).await?;
    let used = writer.shards.used_parts(None).await?;

    for part in parts {
        if used.contains(&part.cid) {
            info!(target: "cluster", "{} stays: it is a shard of another pin too", part.cid);
            continue;
        }

        let request = Request::new(part.cid, Party::users(), Change::RemovePart(Box::new(part)));
        if let Err(cause) = writer.apply(request).await
            && cause.kind != ErrorKind::NotFound
        {
            return Err(cause);
        }
    }
    Ok(())
}

async fn read_parts(writer: &PinWriter, cids: Vec<Cid>) -> Result<Vec<Pin>> {
    let mut parts = Vec::new();
    for cid in cids {
        match writer.reader.get_submitted(&cid).await? {
            Some(pin) if matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) => {
                parts.push(pin);
            }
            // A cluster DAG may link to an ordinary pin.
            Some(_) => {
                warn!(target: "cluster", "{cid} in a cluster DAG is not a shard and stays pinned");
            }
            None => {}
        }
    }
    Ok(parts)
}
