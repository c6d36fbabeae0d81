//! Makes an earlier version current again, by claiming it with a new stamp. A version of a folder
//! that is no longer pinned is rebuilt first.

use cluster_api::{Error, Existing, Result};
use cluster_types::{
    Claim, FolderHold, LINEAGE_KEY, MAX_KEEP, NameVersion, Pin, PinOptions, PublishedName,
    VersionClaim,
};
use folders::{Folder, Host as _, time_of};
use peer::Caller;
use peer::writes::Request;
use state::consensus::operation;

use super::publisher::{Publisher, author_of, unknown_name};
use crate::View;

impl View {
    pub(super) async fn roll_back(&self, name: &str, wanted: Option<&str>) -> Result<NameVersion> {
        let publisher = &self.layer.names;
        let found = operation(publisher.read(name)).await?;
        let found = found.ok_or_else(|| unknown_name(name))?;

        if let Some(number) = wanted.and_then(|wanted| thinned_number(&found, wanted))
            && let Some(version) = Box::pin(self.claim_rebuilt(&found, number)).await?
        {
            return Ok(version);
        }

        let version = match wanted {
            Some(wanted) => found.version(wanted)?,
            None => found.previous().ok_or_else(|| {
                Error::bad_request(format!(
                    "{name} keeps no version before the current one; `names ls {name}` lists the \
                     versions"
                ))
            })?,
        };
        operation(publisher.claim_again(&found, version, &self.caller)).await
    }

    /// Rebuilds a version from the journal, and claims it. Returns `None` if it is not kept.
    async fn claim_rebuilt(
        &self,
        found: &PublishedName,
        number: u64,
    ) -> Result<Option<NameVersion>> {
        let host = &self.layer.host;
        let id = found.id();
        let rebuilt = match host.job(id).rebuild(number).await.map_err(Error::from) {
            Err(cause) if cause.is_not_found() => return Ok(None),
            rebuilt => rebuilt?,
        };

        let folder = Folder::of(id, &host.pins(id).await?);
        let latest = folder.latest().filter(|_| folder.exists());
        let latest = latest.ok_or_else(|| unknown_name(&found.name))?;
        let stamps = folder.versions.iter().map(|version| version.stamp);

        let mut claim = VersionClaim::default();
        id.clone_into(&mut claim.name);
        claim.number = number;
        claim.id = rebuilt.stamp;
        claim.stamp = host.stamp_after(stamps.fold(rebuilt.stamp, u64::max));
        claim.keep = MAX_KEEP;

        let mut lineage = folder.replacement(claim.stamp, None);
        lineage.number = number;
        lineage.author = author_of(&self.caller);
        let mut options = PinOptions {
            name: format!("{}@{number}", found.name),
            metadata: Some([(LINEAGE_KEY.to_owned(), lineage.to_text())].into()),
            ..PinOptions::default()
        };
        options.set_factors(latest.placement.factors);

        let mut claims = Vec::new();
        let hold = FolderHold::Version(claim.stamp).party(id);
        for party in [claim.party(&rebuilt.cid), hold] {
            let mut stored = Claim::new(party, options.clone());
            stored.peers.clone_from(&latest.placement.peers);
            claims.push(stored);
        }

        let mut pin = Pin::new(rebuilt.cid);
        pin.timestamp = time_of(claim.stamp);
        pin.allocations = Some(latest.placement.peers.clone());
        pin.set_claims(claims);
        host.store(pin, rebuilt.blocks).await?;

        let mut version = NameVersion::new(claim, rebuilt.cid, latest.placement.factors);
        version.name.clone_from(&found.name);
        Ok(Some(version))
    }
}

impl Publisher {
    /// Claims a pinned version again with a new stamp.
    pub(super) async fn claim_again(
        &self,
        found: &PublishedName,
        version: &NameVersion,
        caller: &Caller,
    ) -> Result<NameVersion> {
        let (mut claim, options) = self.stored_claim(version)?;
        claim.stamp = self.stamp_after(Some(found));
        claim.keep = found.keep;
        claim.is_active = false;

        let pin = Pin::with_options(
            version.cid,
            PinOptions {
                name: format!("{}@{}", found.name, claim.number),
                pin_update: None,
                ..options
            },
        );
        let request = Request::claim(claim.party(&pin.cid), pin, Existing::Replace);
        let request = caller.sign(request);
        let lineage = self.lineage_for(found, claim.stamp, None, caller).await?;

        let (_, mut version) = self.write_whole(claim, request, lineage).await?;
        version.name.clone_from(&found.name);
        Ok(version)
    }

    /// Reads the claim of a version from its pin, with the options that it was published with.
    fn stored_claim(&self, version: &NameVersion) -> Result<(VersionClaim, PinOptions)> {
        let pin = self.writer.reader.get_local(&version.cid)?;
        for stored in pin.as_ref().map(Pin::claims).unwrap_or_default() {
            if let Some(claim) = VersionClaim::of(&stored.party, &version.cid)
                && version.claims.iter().any(|own| own.is_same_version(&claim))
            {
                return Ok((claim, stored.options));
            }
        }

        Err(Error::bad_request(format!(
            "version {} has just been released",
            version.version
        )))
    }
}

/// Returns the number that a client has given, if it is of a folder and no pinned version has it.
fn thinned_number(found: &PublishedName, wanted: &str) -> Option<u64> {
    let number = wanted.parse().ok()?;
    let mut versions = found.versions.iter();
    let is_pinned = versions.any(|version| version.version == number || version.id == wanted);
    (found.latest.is_some() && !is_pinned).then_some(number)
}
