//! Adds the listed pins to the pinset, without weakening or renaming the pins that it has.

use std::time::Duration;

use cluster_compat::client::{self, RestClient};
use cluster_compat::go::time::Time;
use cluster_compat::types::{PartyKind, Pin, PinMode, PinOptions, PinType};
use futures::{StreamExt as _, stream};

use super::Report;
use super::arrival::Pending;
use super::listing::Entry;
use super::progress::Progress;
use crate::cli::ctl::output::Failure;

/// Number of pins that are submitted at a time.
const MAX_CONCURRENT: usize = 8;

/// Origins are left out of a longer query, because by default a peer accepts only 4 KiB of request headers.
const MAX_QUERY_BYTES: usize = 3000;

/// The pauses before the retries of a request to a peer that is busy or unreachable.
const BACKOFF: [Duration; 3] = [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(4)];

/// Submits every entry, counts it in `report`, and returns the pins that are in the pinset. Fails if the peer cannot be
/// used at all.
pub(super) async fn all<'a>(
    client: &RestClient,
    entries: &'a [Entry],
    defaults: &PinOptions,
    report: &mut Report,
    progress: &mut Progress<'_, '_>,
) -> Result<Vec<Pending<'a>>, Failure> {
    progress.start("Submitted", entries.len());
    let submit = |entry| async move { (entry, retry(|| one(client, entry, defaults)).await) };
    let mut results = stream::iter(entries).map(submit).buffered(MAX_CONCURRENT).enumerate();
    let mut pending = Vec::new();
    while let Some((n, (entry, result))) = results.next().await {
        match result {
            Ok((pin, existed)) => {
                *(if existed { &mut report.existing } else { &mut report.added }) += 1;
                if !pin.options.expire_at.is_zero() {
                    progress.note(&format!(
                        "Warning: the existing pin {} expires at {}; \"pin edit --expire-in never\" keeps it",
                        pin.cid, pin.options.expire_at
                    ));
                }
                pending.push(Pending::new(entry, pin, existed));
            }
            Err(error) if matches!(error.code, 0 | 401) => {
                progress.note(&format!(
                    "Stopped after {n} of {} pins; repeat the command to continue",
                    entries.len()
                ));
                return Err(error.into());
            }
            Err(error) => {
                report.not_arrived.push(entry.missing(format!("refused: {}", error.message.trim())))
            }
        }
        progress.set(n + 1);
    }
    Ok(pending)
}

/// Repeats a request while the peer is busy or unreachable.
pub(super) async fn retry<T, F: Future<Output = client::Result<T>>>(
    request: impl Fn() -> F,
) -> client::Result<T> {
    for pause in BACKOFF {
        match request().await {
            Err(error) if matches!(error.code, 0 | 429 | 502..=504) => tokio::time::sleep(pause).await,
            result => return result,
        }
    }
    request().await
}

/// Makes sure that the pinset has the entry. Returns the pin, and whether it existed before.
async fn one(client: &RestClient, entry: &Entry, defaults: &PinOptions) -> client::Result<(Pin, bool)> {
    let existing = match client.allocation(entry.cid).await {
        Ok(pin) => pin,
        Err(error) if error.code == 404 => {
            return Ok((client.pin(entry.cid, &new_pin(entry, defaults)).await?, false));
        }
        Err(error) => return Err(error),
    };
    match repin(entry, defaults, &existing) {
        Some(options) => Ok((client.pin(entry.cid, &options).await?, true)),
        None => Ok((existing, true)),
    }
}

fn new_pin(entry: &Entry, defaults: &PinOptions) -> PinOptions {
    let (name, metadata) = (entry.name.clone(), Some(entry.metadata.clone()));
    let origins = Some(entry.origins.clone());
    let mut options = PinOptions { name, mode: entry.mode, metadata, origins, ..defaults.clone() };
    // The claims of a source cluster mean nothing here.
    options.clear_owners();
    while options.to_query().encode().len() > MAX_QUERY_BYTES
        && options.origins.as_mut().and_then(Vec::pop).is_some()
    {}
    options
}

/// Returns the options with which an existing pin must be pinned again, or `None` if it serves the import as it is.
fn repin(entry: &Entry, defaults: &PinOptions, existing: &Pin) -> Option<PinOptions> {
    let is_shallow = existing.pin_type == PinType::Data && existing.options.mode == PinMode::Direct;
    let mode = if is_shallow { entry.mode } else { PinMode::Recursive };
    let lead = existing.claims().into_iter().next()?;
    if lead.party.kind() == PartyKind::Users {
        let origins = lead.options.origins.clone().filter(|origins| !origins.is_empty());
        let origins = origins.or_else(|| new_pin(entry, defaults).origins);
        let user_allocations = existing.allocations.clone();
        // A pin that has expired only awaits its removal.
        let has_expired = existing.is_expired_at(Time::now());
        let expire_at = if has_expired { Time::ZERO } else { lead.options.expire_at };
        let renewed =
            PinOptions { mode, origins, user_allocations, expire_at, pin_update: None, ..lead.options };
        return (has_expired || is_shallow && mode == PinMode::Recursive).then_some(renewed);
    }
    // Only others need the pin, such as a token or an MFS. It would end with their claims, so the import adds its own,
    // whose name and metadata the pin may show from then on.
    let mut entry = Entry { mode, ..entry.clone() };
    if !lead.party.is_internal() {
        entry.metadata.extend(lead.options.metadata.into_iter().flatten());
        if !lead.options.name.is_empty() {
            entry.name = lead.options.name;
        }
    }
    Some(new_pin(&entry, defaults))
}
