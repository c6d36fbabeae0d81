//! The `pin` commands, which read and modify the pinset.

use std::time::Duration as StdDuration;

use args::table::Values;
use cluster_client::{RestClient, Wait, parse_path};
use cluster_types::go::time::Time;
use cluster_types::values::parse_duration;
use cluster_types::{Pin, PinEdit, PinMode, PinOptions, PinTypes, TrackerStatus, parse_cid};
use tokio::time::Instant;

use super::{private, query};
use crate::lookup::names::refuse_shared;
use crate::lookup::peer_names;
use crate::output::{Failure, Output};
use crate::request::{Request, cid, factors, metadata};

/// Delay before the first status request after a write, and the polling interval of `--wait`. Go:
/// `main.go:42`.
pub(crate) const POLL_INTERVAL: StdDuration = StdDuration::from_secs(1);

/// Runs the `pin add` command.
pub(crate) async fn add(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flags = request.flags;
    let (min, max) = factors(flags);
    let user_allocations = peer_names::ids(flags.string("allocations"))?;

    let options = PinOptions {
        replication_factor_min: min,
        replication_factor_max: max,
        name: flags.string("name").into(),
        mode: PinMode::parse(flags.string("mode")),
        user_allocations,
        expire_at: expire_at(flags.string("expire-in"))?,
        metadata: Some(metadata(flags.list("metadata"))?),
        ..PinOptions::default()
    };

    // An unset variable of a script gives an empty argument, which names nothing.
    let mut paths = vec![path(&request.arg(0))?];
    for arg in request.args.iter().skip(1).filter(|arg| !arg.is_empty()) {
        let text = arg.to_string_lossy();
        let refused = |cause| Failure::new("", format!("{text:?}: {cause}; nothing was pinned"));
        paths.push(parse_path(&text).map_err(refused)?);
    }
    add_paths(request, &paths, &options, output).await
}

/// Pins all paths before it waits for any. A path that fails does not hold back the others.
async fn add_paths(
    request: &Request<'_>,
    paths: &[String],
    options: &PinOptions,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut pins = Vec::new();
    let mut result = Ok(());
    for path in paths {
        match request.client.pin_path(path, options).await {
            Ok(pin) => pins.push(pin),
            Err(error) => {
                if paths.len() > 1 {
                    output.note(&format!("Pinning {path} failed: {}", error.message));
                }
                result = result.and(Err(error.into()));
            }
        }
    }

    let written_at = Instant::now();
    for pin in &pins {
        let allocated = pin.allocations.as_deref().unwrap_or_default();
        peer_names::warn_unallocated(options.user_allocations.as_deref(), allocated, output);
        warn_overruled(pin, options.expire_at, options.factors(), output);
        finish_write(request, output, pin, TrackerStatus::PINNED, written_at).await?;
    }

    let has_waited = written_at.elapsed() >= POLL_INTERVAL;
    if let Some(pin) = pins.last().filter(|_| has_waited && output.is_for_person())
        && private::is_out_of_reach(&request.client, pin.cid).await
    {
        output.note(private::ADVICE);
    }
    result
}

/// Runs the `pin update` command.
pub(crate) async fn update(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let from =
        parse_cid(&request.arg(0)).map_err(|error| Failure::new("parsing from Cid", error))?;
    let options = PinOptions {
        name: request.flags.string("name").into(),
        expire_at: expire_at(request.flags.string("expire-in"))?,
        pin_update: Some(from),
        ..PinOptions::default()
    };

    let path = path(&request.arg(1))?;
    let pin = request.client.pin_path(&path, &options).await?;
    warn_overruled(&pin, options.expire_at, options.factors(), output);
    finish_write(request, output, &pin, TrackerStatus::PINNED, Instant::now()).await
}

/// Runs the `pin ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    match request.arg(0).as_str() {
        "" => {
            list(request, output).await?;
            query::warn_of_file_names(request.flags, output);
            Ok(())
        }
        text => {
            let cid = cid(text)?;
            query::warn_ignored(request.flags, output);
            if request.flags.bool("long") {
                output.show(&request.client.file(cid).await?)
            } else {
                let pin = request.client.allocation(cid).await?;
                request.show(pin, output).await
            }
        }
    }
}

async fn list(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let filter = request.flags.string("filter");
    let pin_types = PinTypes::parse(filter).unwrap_or_default();
    if let Some(query) = super::file_info::from_flags(request.flags, pin_types)? {
        return super::file_info::list(request, &query, output).await;
    }

    match query::from_flags(request.flags, pin_types)? {
        Some(query) if query.limit.is_some() => {
            let page = request.client.find_pins(&query).await?;
            request.page(page, output).await
        }
        Some(query) => {
            let pins = request.client.every_pin(&query);
            request.stream(pins, output).await
        }
        None => {
            let pins = request.client.allocations(&types(filter));
            request.stream(pins, output).await
        }
    }
}

/// Returns the changes that the flags of `pin edit` ask for, apart from `--file-name`.
fn requested_edit(flags: &Values) -> Result<PinEdit, Failure> {
    let factor = |name: &str| {
        let name = if flags.is_set("replication") {
            "replication"
        } else {
            name
        };
        flags.is_set(name).then(|| flags.int(name))
    };
    let expire_at = match flags.string("expire-in") {
        "" => None,
        "never" => Some(Time::ZERO),
        span => Some(expire_at(span)?),
    };

    let set = metadata(flags.list("metadata"))?
        .into_iter()
        .map(|(key, value)| (key, Some(value)));
    let removed = flags
        .list("remove-metadata")
        .iter()
        .map(|key| (key.clone(), None));

    Ok(PinEdit {
        name: flags
            .is_set("name")
            .then(|| flags.string("name").to_owned()),
        replication_factor_min: factor("replication-min"),
        replication_factor_max: factor("replication-max"),
        expire_at,
        metadata: removed.chain(set).collect(),
        origins: None,
    })
}

/// Runs the `pin edit` command. There is a `given_name` if it sets an expiry by the pin's name.
pub(crate) async fn edit(
    request: &Request<'_>,
    given_name: Option<String>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let flags = request.flags;
    let cid = cid(&request.arg(0))?;
    let edit = requested_edit(flags)?;

    if flags.is_set("file-name") {
        if !edit.is_empty() {
            return Err(Failure::new(
                "",
                "--file-name cannot be combined with other changes; run two commands",
            ));
        }
        let names = [flags.string("file-name")];
        return output.show(&request.client.set_file_names(cid, &names).await?);
    }

    if edit.is_empty() {
        return Err(Failure::new(
            "",
            "no change was requested; \"pin edit --help\" lists the options",
        ));
    }

    if given_name.is_some() {
        refuse_shared(&request.client, cid).await?;
    }

    let pin = request.client.edit(cid, &edit).await?;
    let (expire_at, factors) = edit.requested();
    warn_overruled(&pin, expire_at, factors, output);
    request.show(pin, output).await
}

/// Says which of the requested options have no effect, and whose claim is the reason.
pub(crate) fn warn_overruled(
    pin: &Pin,
    expire_at: Time,
    factors: (i64, i64),
    output: &mut Output<'_>,
) {
    for overruled in pin.overruled(expire_at, factors) {
        output.note(&format!("{}.", overruled.message));
    }
}

/// Normalizes a pin type filter for the API, dropping unknown type names.
fn types(filter: &str) -> String {
    PinTypes::parse(filter)
        .map(|types| types.to_string())
        .unwrap_or_default()
}

/// Converts a CID or path argument to the path that the API expects.
pub(super) fn path(argument: &str) -> Result<String, Failure> {
    parse_path(argument).map_err(|error| Failure::new("", error))
}

/// Reports the result of a pin or unpin: prints the pin or its status. With `--wait`, first waits
/// until the pin has the status `target`.
pub(super) async fn finish_write(
    request: &Request<'_>,
    output: &mut Output<'_>,
    pin: &Pin,
    target: TrackerStatus,
    written_at: Instant,
) -> Result<(), Failure> {
    let flags = request.flags;
    let mut status = None;
    if flags.bool("wait") {
        let limit = if flags.is_set("wait-limit") {
            flags.int("wait-limit")
        } else if target == TrackerStatus::PINNED {
            own_minimum(&request.client, pin).await
        } else {
            0
        };
        let timeout = flags.duration("wait-timeout").to_std();
        let wait = Wait {
            cid: pin.cid,
            target,
            limit,
            every: POLL_INTERVAL,
            timeout,
        };

        status = Some(super::wait::wait(request, output, wait).await?);
    }

    if flags.bool("no-status") {
        return output.show(pin);
    }

    let status = match status {
        Some(status) => status,
        None => {
            tokio::time::sleep_until(written_at + POLL_INTERVAL).await;
            match request.client.status(pin.cid, false).await {
                // A token with the scope `own` no longer sees a pin that it has removed.
                Err(error) if error.code == 404 && target == TrackerStatus::UNPINNED => {
                    return output.show(pin);
                }
                status => status?,
            }
        }
    };
    request.show(status, output).await
}

/// Returns the minimum of the caller's claim, so that it does not wait for the replicas of others.
pub(crate) async fn own_minimum(client: &RestClient, pin: &Pin) -> i64 {
    let claims = pin.claims();
    if claims.len() > 1
        && let Ok(party) = client.party().await
        && let Some(own) = claims.iter().find(|claim| claim.party == party)
    {
        return own.options.replication_factor_min;
    }
    pin.options.replication_factor_min
}

/// Converts an `--expire-in` duration to an expiry time. An empty string gives the zero time, which
/// means never.
pub(crate) fn expire_at(expire_in: &str) -> Result<Time, Failure> {
    if expire_in.is_empty() {
        return Ok(Time::ZERO);
    }
    let span =
        parse_duration(expire_in).map_err(|error| Failure::new("parsing expire-in", error))?;
    Ok(Time::now().add(span))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_types_are_left_out_of_a_filter() {
        for (filter, expected) in [
            ("all", "all"),
            ("", "all"),
            ("nosuch", ""),
            ("nosuch,meta-pin", "meta-pin"),
            ("shard-pin,clusterdag-pin", "clusterdag-pin,shard-pin"),
            ("all,meta-pin", "all"),
        ] {
            assert_eq!(types(filter), expected, "{filter}");
        }
    }

    #[test]
    fn metadata_is_split_at_the_first_equals_sign() {
        let map = metadata(&["k=v=w,x=y".into(), "a=".into()]).unwrap();
        assert_eq!(map["k"], "v=w,x=y");
        assert_eq!(map["a"], "");
        assert!(metadata(&["nokey".into()]).is_err());
    }
}
