//! Changes and removes the parts of a sharded pin together with its root. A part stays while another sharded pin or a
//! running upload needs it.

use cluster_compat::api::{ErrorKind, Result};
use cluster_compat::types::{Cid, Party, Pin, PinEdit, PinType, larger_factors};
use tracing::{info, warn};

use crate::cluster::internal_error;
use crate::cluster::membership::members::REQUEST_TIMEOUT;
use crate::cluster::writes::{Change, PinWriter, Request};

/// Applies the change of a meta pin from `before` to `now` to its parts. `None` means that it is being removed. The
/// request can be repeated after a partial failure.
pub(crate) async fn follow(
    writer: &PinWriter,
    before: &Pin,
    now: Option<&Pin>,
    change: &Change,
) -> Result<()> {
    let Some(now) = now else {
        return remove_unused(writer, writer.shards.sharded_parts(before).await?, Some(before.cid)).await;
    };
    let mut edit = match change {
        Change::Edit(edit) => edit.clone(),
        // An upload has written its parts itself.
        Change::Claim(pin, _) if pin.reference.is_some() && pin.reference == now.reference => return Ok(()),
        _ if now.options.factors() == before.options.factors() => return Ok(()),
        _ => PinEdit { replication_factor_min: Some(0), ..PinEdit::default() },
    };
    edit.metadata.retain(|key, _| !key.starts_with(cluster_compat::types::CLAIM_PREFIX));
    let parts = tokio::time::timeout(REQUEST_TIMEOUT, writer.shards.sharded_parts(before)).await;
    let parts =
        parts.map_err(|_| internal_error(format!("the cluster DAG of {} cannot be read", before.cid)))??;
    let shared = writer.shards.used_parts(Some(before.cid)).await?;
    let changes_factors = edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some();
    for part in read_parts(writer, parts).await? {
        let suffix = part.options.name.strip_prefix(&before.options.name);
        let name = edit.name.as_ref().zip(suffix).map(|(name, suffix)| format!("{name}{suffix}"));
        let (mut factors, mut of_part) = (now.options.factors(), PinEdit { name, ..edit.clone() });
        if shared.contains(&part.cid) {
            // Another sharded pin uses this shard too, so the edit may only raise its replication factors.
            (factors, of_part) = (larger_factors(factors, part.options.factors()), PinEdit::default());
        }
        // The cluster DAG keeps its replication factors, because it is pinned on every peer.
        let factors = (changes_factors && part.pin_type == PinType::Shard).then_some(factors);
        (of_part.replication_factor_min, of_part.replication_factor_max) = factors.unzip();
        Box::pin(writer.apply(Request::new(part.cid, Party::users(), Change::EditPart(of_part)))).await?;
    }
    Ok(())
}

/// Removes those of `parts` that nobody needs. The sharded pin `except` does not count.
pub(crate) async fn remove_unused(writer: &PinWriter, parts: Vec<Cid>, except: Option<Cid>) -> Result<()> {
    // An upload writes its meta pin before it releases its parts. So a part that has no such claim now is either found
    // below, or is claimed later and then differs from what was read.
    let parts = read_parts(writer, parts).await?;
    let used = writer.shards.used_parts(except).await?;
    for part in parts {
        if used.contains(&part.cid) {
            info!(target: "cluster", "{} stays: it is a shard of another pin too", part.cid);
            continue;
        }
        let request = Request::new(part.cid, Party::users(), Change::RemovePart(Box::new(part)));
        if let Err(cause) = Box::pin(writer.apply(request)).await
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
            Some(pin) if matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) => parts.push(pin),
            // A cluster DAG may link to an ordinary pin.
            Some(_) => warn!(target: "cluster", "{cid} in a cluster DAG is not a shard and stays pinned"),
            None => {}
        }
    }
    Ok(parts)
}
