//! Writes, changes and removes the parts of a sharded pin together with its root.
//!
//! The parts are written before the root and removed after it, so an interrupted request never
//! leaves a root without its parts. A part stays while another pin or a running upload needs it.

use std::collections::HashSet;

use cluster_api::Result;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, Party, Pin, PinEdit, PinOptions, PinType, is_mark, larger_factors,
};
use custody::Intent;
use futures::TryStreamExt as _;
use ipld::adder::leaf_pin;
use tracing::{info, warn};

use super::sharded::{DERIVED_SHARD_SUFFIX, is_leaf_pin, unknown_shards};
use crate::writes::{Change, PinWriter, Request, covers};

/// The replication factors that the claims of a root need of its shards.
#[derive(Clone, PartialEq, Eq)]
struct Replication {
    lead: (i64, i64),
    /// Those of the claims that the lead claim does not cover, one for each
    /// [`Party::sharded_root`].
    further: Vec<(i64, i64)>,
}

impl Replication {
    /// Reads the replication of a root, or of a shard.
    fn of(pin: &Pin) -> Self {
        let claims = pin.claims();
        let mut all = claims.iter().map(Claim::factors).filter(|all| all.1 != 0);
        let mut replication = Self {
            lead: all.next().unwrap_or(pin.options.factors()),
            further: Vec::new(),
        };
        replication.extend(all);
        replication
    }

    fn extend(&mut self, all: impl IntoIterator<Item = (i64, i64)>) {
        for factors in all.into_iter().filter(|all| !covers(self.lead, *all)) {
            let is_alike = |other: &&mut (i64, i64)| (other.1 < 0) == (factors.1 < 0);
            match self.further.iter_mut().find(is_alike) {
                Some(other) => *other = larger_factors(*other, factors),
                None => self.further.push(factors),
            }
        }
        self.further.sort_unstable();
    }

    /// Returns the replication of a shard that another sharded pin uses too. It can only grow.
    fn raising(&self, shard: &Pin, root: &Pin) -> Self {
        let mut raised = Self::of(shard);
        if lead_of(root).is_some_and(|lead| lead.party.is_restricted()) {
            raised.extend([self.lead]);
        } else {
            raised.lead = larger_factors(raised.lead, self.lead);
        }
        raised.extend(self.further.clone());
        raised
    }

    /// Like [`Self::raising`], but returns `None` if the shard asks for enough replicas.
    fn raising_if_weak(&self, shard: &Pin, root: &Pin) -> Option<Self> {
        let present = Self::of(shard);
        let is_covered = |wanted| present.all().any(|factors| covers(factors, wanted));
        if shard.pin_type != PinType::Shard || self.all().all(is_covered) {
            return None;
        }
        Some(self.raising(shard, root)).filter(|raised| *raised != present)
    }

    fn all(&self) -> impl Iterator<Item = (i64, i64)> {
        self.further.iter().copied().chain([self.lead])
    }

    /// Returns the party that stands on a shard for the claim of `party` on its root.
    fn party_for(&self, party: &Party, root: &Pin) -> Option<Party> {
        let claims = root.claims();
        let own = claims.iter().find(|claim| claim.party == *party);
        let factors = own.or(claims.first())?.factors();
        if factors == self.lead {
            return Some(Party::users());
        }
        (!covers(self.lead, factors)).then(|| Party::sharded_root(factors))
    }
}

fn lead_of(root: &Pin) -> Option<Claim> {
    root.claims().into_iter().next()
}

/// Prepares the parts of a sharded pin for the change of its root from `before` to `now`. The
/// request can be repeated after a partial failure.
pub(crate) async fn prepare(
    writer: &PinWriter,
    before: &Pin,
    now: &Pin,
    request: &Request,
) -> Result<()> {
    let change = &request.change;
    let mut edit = match change {
        _ if now.pin_type != PinType::Meta => return Ok(()),
        Change::Claim(pin, _) if pin.reference == now.reference && !is_shared(now) => {
            // An upload has written its parts itself, but the root may inherit other factors.
            if pin.options.factors() != now.options.factors() {
                raise(writer, now).await?;
            }
            return Ok(());
        }
        Change::Edit(edit) => edit.clone(),
        _ => edit_for_claims(before, now),
    };

    // These writes win over a concurrent unpin of the root, so its parts must win too.
    if matches!(change, Change::Claim(..) | Change::Join) || edit.expire_at.is_some() {
        keep(writer, now, writer.shards.parts_of(now).await?).await?;
    }
    if edit.is_empty() {
        return Ok(());
    }

    edit.metadata.retain(|key, _| !is_mark(key));
    let asker = matches!(change, Change::Claim(..) | Change::Edit(_)).then_some(&request.party);
    edit_parts(writer, before, now, &edit, asker).await
}

/// Gives the shards of a restored root its factors, and the claims that neither an archive nor the
/// log of removed pins has kept.
pub(crate) async fn complete_restored(writer: &PinWriter, root: &Pin) -> Result<()> {
    if !Replication::of(root).further.is_empty() {
        return edit_parts(writer, root, root, &edit_of_factors(), None).await;
    }

    // A root may be restored before its content. It has no replica until then.
    if let Err(cause) = writer.shards.layout_of(root).await {
        warn!(target: "cluster", "{}", unknown_shards(root, &cause).message);
        return Ok(());
    }
    raise(writer, root).await
}

/// Counts the shards that ask for fewer replicas than their root.
pub(crate) async fn count_weak(writer: &PinWriter, root: &Pin) -> Result<usize> {
    let wanted = Replication::of(root);
    let mut n_weak = 0;
    for cid in writer.shards.shards_of(root).await?.iter() {
        if let Some(shard) = writer.reader.get_local(cid)?
            && wanted.raising_if_weak(&shard, root).is_some()
        {
            n_weak += 1;
        }
    }
    Ok(n_weak)
}

/// Makes each shard ask for at least as many replicas as its root.
pub(crate) async fn raise(writer: &PinWriter, root: &Pin) -> Result<()> {
    let wanted = Replication::of(root);
    let shards = writer.shards.shards_of(root).await?;
    for cid in shards.iter() {
        let shard = writer.reader.get_submitted(cid).await?;
        let Some(raised) = shard.and_then(|shard| wanted.raising_if_weak(&shard, root)) else {
            continue;
        };

        let change = Change::EditPart {
            edit: PinEdit {
                replication_factor_min: Some(raised.lead.0),
                replication_factor_max: Some(raised.lead.1),
                ..PinEdit::default()
            },
            further: raised.further,
            required: None,
        };
        writer
            .apply(Request::new(*cid, Party::users(), change))
            .await?;
    }
    Ok(())
}

fn is_shared(root: &Pin) -> bool {
    root.options.owners().nth(1).is_some()
}

fn edit_of_factors() -> PinEdit {
    PinEdit {
        replication_factor_min: Some(0),
        ..PinEdit::default()
    }
}

/// Returns what the parts must change because their root has other claims.
fn edit_for_claims(before: &Pin, now: &Pin) -> PinEdit {
    let is_same = Replication::of(now) == Replication::of(before);
    let mut edit = if is_same && now.reference == before.reference {
        PinEdit::default()
    } else {
        edit_of_factors()
    };

    // The parts must not keep the name, the metadata and the expiry of another party.
    if let (Some(old), Some(new)) = (lead_of(before), lead_of(now))
        && old.party != new.party
        && new.party.is_client()
    {
        let keys = old.options.metadata.into_iter().flatten();
        edit.metadata = keys.map(|(key, _)| (key, None)).collect();
        edit.name = Some(new.options.name);
        edit.expire_at = (!old.options.expire_at.is_zero()).then_some(Time::ZERO);
    }
    edit
}

/// Applies the edit of a root to each of its parts. If the edit has any replication factor, the
/// shards get those of `now`, and the claim of the `asker` must get its minimum.
async fn edit_parts(
    writer: &PinWriter,
    before: &Pin,
    now: &Pin,
    edit: &PinEdit,
    asker: Option<&Party>,
) -> Result<()> {
    let mut parts = writer.shards.parts_of(now).await?;
    parts.retain(|part| !is_leaf_pin(part));
    let shared = needed_among(writer, &parts, Some(before.cid)).await?;
    let changes_factors =
        edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some();
    let wanted = Replication::of(now);
    let required = asker.and_then(|party| wanted.party_for(party, now));

    for part in read_parts(writer, parts).await? {
        let suffix = part.options.name.strip_prefix(&before.options.name);
        let name = edit
            .name
            .as_ref()
            .zip(suffix)
            .map(|(name, suffix)| format!("{name}{suffix}"));

        let mut replication = wanted.clone();
        let mut of_part = PinEdit {
            name,
            ..edit.clone()
        };
        if shared.contains(&part.cid) {
            replication = wanted.raising(&part, now);
            of_part = PinEdit::default();
        }

        // The cluster DAG keeps its replication factors, because it is pinned on every peer.
        let is_changed = changes_factors && part.pin_type == PinType::Shard;
        let replication = is_changed.then_some(replication);
        of_part.replication_factor_min = replication.as_ref().map(|all| all.lead.0);
        of_part.replication_factor_max = replication.as_ref().map(|all| all.lead.1);

        let change = Change::EditPart {
            edit: of_part,
            further: replication.map(|all| all.further).unwrap_or_default(),
            required: required.clone(),
        };
        let request = Request::new(part.cid, Party::users(), change);
        writer.apply(request).await?;
    }
    Ok(())
}

/// Writes some parts of a sharded pin again. Those that the pinset lacks follow from the root.
pub async fn keep(writer: &PinWriter, root: &Pin, parts: Vec<Cid>) -> Result<()> {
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
    if is_leaf_pin(&cid) {
        return leaf_pin(&cid);
    }

    let is_index = root.reference == Some(cid);
    let suffix = if is_index {
        "-clusterDAG"
    } else {
        DERIVED_SHARD_SUFFIX
    };
    let name = format!("{}{suffix}", root.options.name);
    let mut options = PinOptions {
        name,
        ..PinOptions::default()
    };
    options.set_factors(if is_index {
        (-1, -1)
    } else {
        Replication::of(root).lead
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
/// [`ShardKeeper`](crate::jobs::shard_keeper::ShardKeeper).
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
    let cids: Vec<Cid> = parts.iter().map(|part| part.cid).collect();
    let needed = needed_among(writer, &cids, None).await?;
    if !needed.is_empty() {
        info!(target: "cluster", "{} parts stay, because another pin needs them", needed.len());
    }

    for part in parts {
        if needed.contains(&part.cid) {
            continue;
        }

        let request = Request::new(part.cid, Party::users(), Change::RemovePart(Box::new(part)));
        if let Err(cause) = writer.apply(request).await
            && !cause.is_not_found()
        {
            return Err(cause);
        }
    }
    Ok(())
}

/// Returns those of `parts` that a root other than `except` needs. A sharded pin needs what it
/// lists. Any pin needs its [`sources`] until the release rule lets it supersede them.
async fn needed_among(
    writer: &PinWriter,
    parts: &[Cid],
    except: Option<Cid>,
) -> Result<HashSet<Cid>> {
    let listed = writer.shards.listed_parts(except).await?;
    let (mut needed, unlisted): (HashSet<Cid>, HashSet<Cid>) =
        parts.iter().partition(|part| listed.contains(*part));

    let mut indexes = writer.shards.indexes();
    while let Some(index) = indexes.try_next().await? {
        let Some(root) = index.reference.filter(|root| Some(*root) != except) else {
            continue;
        };
        let Some(root) = writer.reader.get_local(&root)? else {
            continue;
        };

        let mut sources = sources(writer, &root, index.cid).await;
        if let Ok(sources) = &mut sources {
            sources.retain(|part| unlisted.contains(part));
            if sources.is_empty() {
                continue;
            }
        }
        if !writer
            .replicas
            .suffice(&root, Intent::Supersede, None)
            .await
        {
            needed.extend(sources.map_err(|cause| unknown_shards(&root, &cause))?);
        }
    }
    Ok(needed)
}

/// Returns the pins below the cluster DAG `index` that are no parts of its `root`, but may have the
/// only copy of the content.
async fn sources(writer: &PinWriter, root: &Pin, index: Cid) -> Result<Vec<Cid>> {
    match root.pin_type {
        // A whole pin has replaced the sharded one.
        PinType::Data => Ok(writer.shards.layout(index).await?.parts()),
        // An earlier release may have pinned the leaves in place of the shards.
        PinType::Meta if root.reference == Some(index) => {
            Ok(writer.shards.layout(index).await?.leaves)
        }
        // An upload has brought the content in other shards.
        _ => Ok(Vec::new()),
    }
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
