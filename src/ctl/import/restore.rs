//! Adds saved pins to the pinset with their options and claims, for `pin import --restore`.
//!
//! The peer adds only the claims that a pin lacks. Nobody can tell whether a claim that both have
//! was changed later in the file or in the cluster, so each difference is reported.

use std::collections::HashMap;

use archive::Versions;
use cluster_client::{self as client, RestClient};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, Pin, PinType};
use futures::{StreamExt as _, stream};

use super::Report;
use super::arrival::Pending;
use super::listing::Entry;
use super::progress::Progress;
use super::saved::SavedPins;
use super::submit::{MAX_CONCURRENT, retry};
use crate::lookup::labels;
use crate::output::Failure;

/// The order of the pins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Content,
    /// The roots of sharded pins, which need their parts.
    Sharded,
    /// Older versions of published names, which must not overtake the current ones.
    OldVersions,
}

impl Phase {
    /// Returns when a pin is sent first, and when last. One that is current for one name and old
    /// for another is sent twice.
    fn of(pin: &Pin, versions: &Versions) -> [Self; 2] {
        let usual = match pin.pin_type {
            PinType::Meta => Self::Sharded,
            _ => Self::Content,
        };

        match (versions.has_current(pin), versions.has_old(pin)) {
            (_, false) => [usual; 2],
            (true, true) => [usual, Self::OldVersions],
            (false, true) => [Self::OldVersions; 2],
        }
    }
}

/// Restores the pin of every entry, counts it in `report`, and returns the pins that are in the
/// pinset. Fails if the peer cannot be used at all.
pub(super) async fn all<'a>(
    client: &RestClient,
    entries: &'a [Entry],
    saved: &SavedPins,
    report: &mut Report,
    progress: &mut Progress<'_, '_>,
) -> Result<Vec<Pending<'a>>, Failure> {
    let pins = || {
        entries
            .iter()
            .filter_map(|entry| Some((entry, saved.pins.get(&entry.cid)?)))
    };
    let versions = &read_versions(client, pins().map(|(_, pin)| pin)).await?;

    progress.start("Submitted", entries.len());
    let mut pending = Vec::new();
    for phase in [Phase::Content, Phase::Sharded, Phase::OldVersions] {
        let due = pins().filter(|(_, pin)| Phase::of(pin, versions).contains(&phase));
        let restore = |(entry, pin)| async move {
            (
                entry,
                pin,
                one(client, pin, &saved.file_names, versions).await,
            )
        };
        let mut results = stream::iter(due).map(restore).buffered(MAX_CONCURRENT);

        while let Some((entry, pin, result)) = results.next().await {
            let [_, last_phase] = Phase::of(pin, versions);
            match result {
                Err(error) if matches!(error.code, 0 | 401 | 403..=405) => return Err(error.into()),
                _ if phase != last_phase => {}
                Err(error) => report.on_refused(entry, &error),
                Ok((written, existed)) => {
                    report.on_submitted(existed);

                    let mut expected = pin.clone();
                    for warning in versions.relocate(&mut expected) {
                        progress.note(&format!("Warning: {warning}"));
                    }
                    report_differences(entry, &expected, &written, report, progress);
                    pending.push(Pending::new(entry, written, existed));
                }
            }
            progress.set(pending.len());
        }
    }
    Ok(pending)
}

async fn read_versions<'a>(
    client: &RestClient,
    pins: impl Iterator<Item = &'a Pin>,
) -> client::Result<Versions> {
    let published: Vec<Pin> = pins.filter(|pin| pin.has_versions()).cloned().collect();
    retry(|| Versions::read(client, &published)).await
}

/// Restores one pin. Returns the pin of the pinset, and whether it existed before.
async fn one(
    client: &RestClient,
    saved: &Pin,
    file_names: &HashMap<Cid, Vec<String>>,
    versions: &Versions,
) -> client::Result<(Pin, bool)> {
    let existed = match retry(|| client.allocation(saved.cid)).await {
        Ok(_) => true,
        Err(error) if error.code == 404 => false,
        Err(error) => return Err(error),
    };

    let mut pin = saved.clone();
    versions.hold_back(&mut pin);
    versions.relocate(&mut pin);
    let written = retry(|| client.restore_archived(&pin, stream::empty().boxed())).await?;
    versions.on_written(&written);

    if let Some(names) = file_names.get(&saved.cid) {
        retry(|| name_file(client, saved.cid, names)).await?;
    }
    Ok((written, existed))
}

/// Gives a pin its saved file names, unless it has some.
async fn name_file(client: &RestClient, cid: Cid, names: &[String]) -> client::Result<()> {
    let found = labels::pins_of(client, &[cid]).await?;
    if found.iter().all(|found| found.file.name.is_empty()) {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        client.set_file_names(cid, &names).await?;
    }
    Ok(())
}

/// Fails an entry that the pinset keeps less well than the file asks, and warns of other changes.
fn report_differences(
    entry: &Entry,
    saved: &Pin,
    written: &Pin,
    report: &mut Report,
    progress: &mut Progress<'_, '_>,
) {
    if saved.is_internal() {
        return;
    }

    let claims = written.claims();
    let mut shortfalls = Vec::new();
    for wanted in saved.claims() {
        if wanted.party.is_internal() || wanted.is_expired_at(Time::now()) {
            continue;
        }

        let cid = saved.cid;
        let party = wanted.describe();
        let Some(kept) = claims
            .iter()
            .find(|kept| kept.party.is_equivalent(&wanted.party))
        else {
            progress.note(&format!("Warning: {cid} is pinned, but not for {party}"));
            continue;
        };

        let found = shortfalls_of(kept, &wanted).into_iter();
        shortfalls.extend(found.map(|shortfall| format!("for {party} {shortfall}")));
        if has_other_labels(kept, &wanted) {
            progress.note(&format!(
                "Warning: {cid} keeps its name and metadata for {party}, which differ from the file's"
            ));
        }
    }

    if !shortfalls.is_empty() {
        let reason = format!(
            "the existing pin stays as it is: {}; \"pin edit\" changes that",
            shortfalls.join(", and ")
        );
        report.not_arrived.push(entry.missing(reason));
    }
}

/// Says how a claim of the pinset protects its content less than a saved one.
fn shortfalls_of(kept: &Claim, wanted: &Claim) -> Vec<String> {
    let mut shortfalls = Vec::new();

    let expiry = |claim: &Claim| Some(claim.options.expire_at).filter(|at| at.unix() > 0);
    match (expiry(kept), expiry(wanted)) {
        (Some(at), None) => shortfalls.push(format!("it expires at {at} instead of never")),
        (Some(at), Some(later)) if at.unix() < later.unix() => {
            shortfalls.push(format!("it expires at {at} instead of {later}"));
        }
        _ => {}
    }

    // A factor of -1 asks for every peer.
    let replicas = |factor: i64| u64::try_from(factor).unwrap_or(u64::MAX);
    let (min, max) = kept.factors();
    let (wanted_min, wanted_max) = wanted.factors();
    if replicas(min) < replicas(wanted_min) || replicas(max) < replicas(wanted_max) {
        shortfalls.push(format!(
            "its replication factors are {min} and {max} instead of {wanted_min} and {wanted_max}"
        ));
    }
    shortfalls
}

fn has_other_labels(kept: &Claim, wanted: &Claim) -> bool {
    let [kept, wanted] = [&kept.options, &wanted.options];
    let metadata = kept.metadata.iter().flatten();
    kept.name != wanted.name || metadata.ne(wanted.metadata.iter().flatten())
}
