//! Adds the listed pins to the pinset, without weakening or renaming the pins that it has.

use std::time::Duration;

use cluster_client::{self as client, RestClient};
use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{PartyKind, Pin, PinEdit, PinMode, PinOptions};
use futures::{StreamExt as _, stream};

use super::Report;
use super::arrival::{Pending, has_arrived};
use super::content::{Content, SOURCE_FAILED};
use super::listing::Entry;
use super::progress::Progress;
use crate::output::Failure;

/// Number of pins that are submitted at a time.
pub(super) const MAX_CONCURRENT: usize = 8;

/// Origins are left out of a longer query, because by default a peer accepts only 4 KiB of request
/// headers.
const MAX_QUERY_BYTES: usize = 3000;

/// The status of a request whose headers are too long.
const TOO_LONG: u16 = 431;

/// The pauses before the retries of a request to a peer that is busy or unreachable.
const BACKOFF: Policy =
    Policy::new(Duration::from_millis(250), Duration::from_secs(4)).with_factor(4.0);
const MAX_RETRIES: u32 = 3;

/// Submits every entry, counts it in `report`, and returns the pins that are in the pinset. Fails
/// if the peer cannot be used at all.
pub(super) async fn all<'a>(
    client: &RestClient,
    entries: &'a [Entry],
    defaults: &PinOptions,
    content: Option<&Content>,
    report: &mut Report,
    progress: &mut Progress<'_, '_>,
) -> Result<Vec<Pending<'a>>, Failure> {
    progress.start("Submitted", entries.len());
    let submit = |entry| async move {
        let result = retry(|| one(client, entry, defaults, content)).await;
        let lost_metadata = match &result {
            Ok((pin, _)) => add_long_metadata(client, &new_pin(entry, defaults), pin).await,
            Err(_) => Vec::new(),
        };
        (entry, result, lost_metadata)
    };
    let mut results = stream::iter(entries)
        .map(submit)
        .buffered(MAX_CONCURRENT)
        .enumerate();

    let mut pending = Vec::new();
    while let Some((n, (entry, result, lost_metadata))) = results.next().await {
        for reason in lost_metadata {
            report.not_arrived.push(entry.missing(reason));
        }

        match result {
            Ok((pin, existed)) => {
                report.on_submitted(existed);
                if !pin.options.expire_at.is_zero() {
                    progress.note(&format!(
                        "Warning: the existing pin {} expires at {}; \"pin edit --expire-in \
                         never\" keeps it",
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
            Err(error) if error.code == SOURCE_FAILED => {
                report.not_arrived.push(entry.missing(error.message));
            }
            Err(error) => report.on_refused(entry, &error),
        }
        progress.set(n + 1);
    }
    Ok(pending)
}

/// Repeats a request while the peer is busy or unreachable.
pub(super) async fn retry<T, F: Future<Output = client::Result<T>>>(
    request: impl Fn() -> F,
) -> client::Result<T> {
    for n_earlier in 0..MAX_RETRIES {
        match request().await {
            Err(error) if matches!(error.code, 0 | 429 | 502..=504) => {
                tokio::time::sleep(BACKOFF.delay(n_earlier)).await;
            }
            result => return result,
        }
    }
    request().await
}

/// Makes sure that the pinset has the entry. Returns the pin, and whether it existed before.
async fn one(
    client: &RestClient,
    entry: &Entry,
    defaults: &PinOptions,
    content: Option<&Content>,
) -> client::Result<(Pin, bool)> {
    let existing = match client.allocation(entry.cid).await {
        Ok(pin) => pin,
        Err(error) if error.code == 404 => {
            return Ok((create(client, entry, defaults, content).await?, false));
        }
        Err(error) => return Err(error),
    };

    let (pin, is_changed) = match repin(entry, defaults, &existing) {
        Some(options) => (client.pin(entry.cid, &options).await?, true),
        None => (existing, false),
    };

    if let Some(content) = content
        && (is_changed || !has_arrived(client, entry, &pin).await)
    {
        // The blocks go to the peers that wait for them, and the pin stays as it is.
        let mut options = PinOptions {
            user_allocations: pin.allocations.clone(),
            ..PinOptions::default()
        };
        options.set_factors(pin.options.factors());
        content.upload(client, entry, options, false).await?;
    }
    Ok((pin, true))
}

/// Adds a new pin, after its content if ctl supplies that.
async fn create(
    client: &RestClient,
    entry: &Entry,
    defaults: &PinOptions,
    content: Option<&Content>,
) -> client::Result<Pin> {
    let mut options = new_pin(entry, defaults);
    let short = |options: &PinOptions| {
        if is_long(options) {
            shorten(PinOptions {
                metadata: None,
                ..options.clone()
            })
        } else {
            options.clone()
        }
    };

    if let Some(content) = content {
        // An upload can make only a recursive pin.
        let pins = entry.mode == PinMode::Recursive;
        let allocations = content.upload(client, entry, short(&options), pins).await?;
        if !pins && !allocations.is_empty() {
            options.user_allocations = Some(allocations);
        }
    }

    match client.pin(entry.cid, &options).await {
        Err(error) if error.code == TOO_LONG => client.pin(entry.cid, &short(&options)).await,
        result => result,
    }
}

/// Sends the metadata that did not fit into the request for a pin, one key at a time. Returns what
/// is still lacking.
async fn add_long_metadata(client: &RestClient, wanted: &PinOptions, pin: &Pin) -> Vec<String> {
    let mut lacking = Vec::new();
    let Some(metadata) = wanted.metadata.as_ref().filter(|_| is_long(wanted)) else {
        return lacking;
    };

    for (key, value) in metadata {
        let has_key = pin
            .options
            .metadata
            .as_ref()
            .is_some_and(|has| has.contains_key(key));
        if value.is_empty() || has_key {
            continue;
        }

        let edit = PinEdit {
            metadata: [(key.clone(), Some(value.clone()))].into(),
            ..PinEdit::default()
        };
        if let Err(error) = retry(|| client.edit(pin.cid, &edit)).await {
            let cause = match error.code {
                TOO_LONG => "raise api.restapi.max_header_bytes of the peer",
                _ => error.message.trim(),
            };
            lacking.push(format!(
                "it is pinned without its metadata {key:?} of {} bytes: {cause}",
                value.len()
            ));
        }
    }
    lacking
}

fn new_pin(entry: &Entry, defaults: &PinOptions) -> PinOptions {
    let mut options = PinOptions {
        name: entry.name.clone(),
        mode: entry.mode,
        metadata: Some(entry.metadata.clone()),
        origins: Some(entry.origins.clone()),
        ..defaults.clone()
    };
    // The claims of a source cluster mean nothing here.
    options.clear_owners();
    options
}

fn is_long(options: &PinOptions) -> bool {
    options.to_query().encode().len() > MAX_QUERY_BYTES
}

/// Drops the last origins until the options fit into a request.
fn shorten(mut options: PinOptions) -> PinOptions {
    while is_long(&options) && options.origins.as_mut().and_then(Vec::pop).is_some() {}
    options
}

/// Returns the options with which an existing pin must be pinned again, or `None` if it serves the
/// import as it is.
fn repin(entry: &Entry, defaults: &PinOptions, existing: &Pin) -> Option<PinOptions> {
    // A pin that only others need, such as a token or an MFS, would end with their claims.
    let lead = existing.claims().into_iter().next();
    let Some(own) = lead.filter(|lead| lead.party.kind() == PartyKind::Users) else {
        return Some(shorten(new_pin(entry, defaults)));
    };

    // A claim that has expired only awaits its removal.
    let has_expired = own.is_expired_at(Time::now());
    let becomes_recursive = own.is_direct() && entry.mode == PinMode::Recursive;
    if !has_expired && !becomes_recursive {
        return None;
    }

    let mut renewed = PinOptions {
        user_allocations: Some(own.peers),
        pin_update: None,
        ..own.options
    };
    if becomes_recursive {
        renewed.mode = PinMode::Recursive;
    }
    if has_expired {
        renewed.expire_at = Time::ZERO;
    }
    if renewed.origins.as_ref().is_none_or(Vec::is_empty) {
        renewed.origins = shorten(new_pin(entry, defaults)).origins;
    }
    Some(renewed)
}
