//! Restores a pin from an archive: stores its content like an upload, and adds the claims that the
//! pinset lacks.

use std::sync::Arc;

use cluster_api::{Error, Result, Upload};
use cluster_types::go::time::Time;
use cluster_types::{
    AddParams, Cid, Claim, Format, ImportOptions, Party, PeerId, Pin, PinOptions, PinType,
};
use futures::{TryStreamExt as _, future};
use ipld::adder;

use super::{Client, UploadHost, Uploads};
use crate::writes::{Change, Request};

impl Uploads {
    /// Restores an archived pin, with a CAR file of its content if there is one. Returns the pin of
    /// the pinset.
    pub async fn restore(
        self: &Arc<Self>,
        mut pin: Pin,
        client: Client,
        car: Option<Box<dyn Upload>>,
    ) -> Result<Pin> {
        check(&pin, car.is_some())?;
        revive(&mut pin, Time::now());

        let existing = self.writer.reader.get_fresh(&pin.cid).await?;
        let cid = pin.cid;
        let mut options = placement_of(existing.as_ref().unwrap_or(&pin));
        let mut host = self.host(client);
        host.restored = Some(pin.clone());

        let Some(car) = car else {
            if existing.is_none() && pin.pin_type != PinType::Meta && !pin.is_pin_everywhere() {
                pin.allocations = Some(self.allocator.allocate_blocks(&options, &[]).await?);
            }
            let written = host.write_pin(pin, super::ClaimFacts::default()).await?;
            let acknowledger = &self.writer.acknowledger;
            acknowledger
                .wait_for_record(cid, &host.client.notice)
                .await?;
            return Ok(written);
        };

        if options.replication_factor_min > 0 {
            options.user_allocations = Some(self.reachable_peers(&options).await?);
        }
        let params = AddParams {
            options,
            format: Format::Car,
            ..AddParams::default()
        };
        self.import(params, ImportOptions::default(), host, car)
            .try_for_each(|_| future::ok(()))
            .await?;

        let written = self.writer.reader.get_submitted(&cid).await?;
        let written = written
            .ok_or_else(|| Error::internal(format!("{cid} was removed while it was restored")))?;

        // The client cannot read a Go peer's copy back, because any daemon may serve the blocks.
        if existing.is_some()
            && let Some(damage) = self.placement.find_kept_damage(&written).await
        {
            return Err(Error::internal(damage));
        }
        Ok(written)
    }

    /// Chooses peers of which at least one can be reached. The allocator alone would insist on a
    /// dead peer until its metrics have expired.
    async fn reachable_peers(&self, options: &PinOptions) -> Result<Vec<PeerId>> {
        let mut unreachable = Vec::new();
        loop {
            let peers = self
                .allocator
                .allocate_blocks(options, &unreachable)
                .await?;
            if peers.is_empty() || self.members.reaches_any(&peers).await {
                return Ok(peers);
            }
            unreachable.extend(peers);
        }
    }
}

impl UploadHost {
    /// Writes an archived pin, with the allocations of the `uploaded` root.
    pub(super) async fn write_restored(
        &self,
        restored: &Pin,
        uploaded: Pin,
    ) -> Result<Pin, adder::Error> {
        let cid = uploaded.cid;
        if cid != restored.cid {
            let text = format!(
                "the CAR file has the root {cid} instead of {}",
                restored.cid
            );
            return Err(Error::bad_request(text).into());
        }

        let change = Change::Restore(Box::new(Pin {
            allocations: uploaded.allocations,
            ..restored.clone()
        }));
        let request = Request {
            needs_new_peers: self.needs_new_peers(&cid).await?,
            ..self.request(cid, change)
        };
        Ok(self.uploads.writer.apply(request).await?)
    }

    /// Returns whether the pinset has a pin that is without a replica, and none of whose peers has
    /// received the content. If it kept those peers, the content would be garbage.
    async fn needs_new_peers(&self, cid: &Cid) -> Result<bool> {
        let writer = &self.uploads.writer;
        let Some(existing) = writer.reader.get_local(cid)? else {
            return Ok(false);
        };

        let stored_by = self.stored_by.lock().clone();
        let is_misplaced =
            !stored_by.is_empty() && stored_by.iter().all(|peer| existing.is_remote(peer));
        Ok(is_misplaced && !writer.replicas.is_stored(&existing).await)
    }
}

fn check(pin: &Pin, has_content: bool) -> Result<()> {
    match pin.pin_type {
        PinType::Bad => return Err(Error::bad_request("the pin has no valid type")),
        PinType::Meta | PinType::ClusterDag if pin.reference.is_none() => {
            return Err(Error::bad_request("the pin has no reference"));
        }
        PinType::Meta if has_content => {
            return Err(Error::bad_request(
                "the root of a sharded pin has no content of its own; restore its shards",
            ));
        }
        _ => {}
    }

    pin.options.check_factors().map_err(Error::bad_request)?;
    wire::crdt_pb::check_value_size(wire::pin_pb::encode(pin).len()).map_err(Error::bad_request)
}

/// Returns the options with which the peers for a pin are chosen. It stays with those of its peers
/// that are members. A cluster with fewer peers than its minimum takes it too, and repair adds
/// replicas when more have joined.
fn placement_of(pin: &Pin) -> PinOptions {
    let mut options = PinOptions {
        user_allocations: pin.allocations.clone(),
        ..PinOptions::default()
    };
    let (min, max) = pin.options.factors();
    options.set_factors((min.min(1), max));
    options
}

/// Changes the claims that would remove the pin right after its restore, or would end claims that
/// it has by then. The temporary claims of uploads and replaced pins are left out, and a pin that
/// has no other becomes an ordinary one. Expired claims are left out too, unless all have expired,
/// in which case they lose their expiry.
fn revive(pin: &mut Pin, now: Time) {
    let mut claims = pin.claims();
    let is_transient = |claim: &Claim| claim.party.is_transient();
    if !claims
        .iter()
        .any(|claim| is_transient(claim) || claim.is_expired_at(now))
    {
        return;
    }

    if claims.iter().all(is_transient) {
        claims = claims
            .into_iter()
            .take(1)
            .map(|claim| Claim::new(Party::users(), claim.options))
            .collect();
    }
    claims.retain(|claim| !is_transient(claim));

    if claims.iter().all(|claim| claim.is_expired_at(now)) {
        for claim in &mut claims {
            claim.options.expire_at = Time::ZERO;
        }
    }
    claims.retain(|claim| !claim.is_expired_at(now));
    pin.set_claims(claims);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_pin_has_no_claim_that_would_end_at_once() {
        let users = Party::users();
        let secret = Party::secret("ci");
        let successor = Party::successor(Cid::default());
        let revived = |claims: &[(&Party, i64)]| {
            let claim = |(party, expires): &(&Party, i64)| {
                let expire_at = if *expires == 0 {
                    Time::ZERO
                } else {
                    Time::from_unix(*expires, 0)
                };
                Claim::new(
                    Party::clone(party),
                    PinOptions {
                        expire_at,
                        ..PinOptions::default()
                    },
                )
            };
            let mut pin = Pin::new(Cid::default());
            pin.set_claims(claims.iter().map(claim).collect());
            revive(&mut pin, Time::from_unix(100, 0));
            pin.claims()
                .into_iter()
                .map(|claim| (claim.party, claim.options.expire_at.unix().max(0)))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            revived(&[(&users, 200), (&secret, 0)]),
            [(users.clone(), 200), (secret.clone(), 0)]
        );
        assert_eq!(
            revived(&[(&users, 50), (&secret, 200)]),
            [(secret.clone(), 200)]
        );
        assert_eq!(revived(&[(&users, 50)]), [(users.clone(), 0)]);
        assert_eq!(
            revived(&[(&secret, 0), (&successor, 0)]),
            [(secret.clone(), 0)]
        );
        assert_eq!(revived(&[(&successor, 200)]), [(users.clone(), 200)]);
    }
}
