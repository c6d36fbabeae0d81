//! The `status`, `recover` and `sync` commands, which show the state of pins on each peer and retry
//! failed pins.

use cluster_client::status_filter;
use cluster_types::{PinTypes, TrackerStatus};
use futures::StreamExt;

use super::{empty_list, query};
use crate::cluster::summary;
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

/// Runs the `status` command.
pub(crate) async fn status(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let cids = request.cids()?;
    if !cids.is_empty() {
        query::warn_ignored(request.flags, output);
    }

    match cids[..] {
        [] => list(request, output).await,
        [cid] => {
            let status = request.client.status(cid, request.local()).await?;
            request.show(status, output).await
        }
        _ => {
            let statuses = request.client.status_cids(&cids, request.local());
            request.stream(statuses, output).await
        }
    }
}

/// Lists the status of all pins that match the flags, and then says what the list may hide.
async fn list(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let text = request.flags.string("filter");
    let filter = TrackerStatus::parse_filter(text);
    if filter == TrackerStatus::UNDEFINED && !text.is_empty() {
        return Err(Failure::new("parsing filter flag", "invalid filter name"));
    }

    for word in text
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
    {
        if TrackerStatus::parse_filter(word) == TrackerStatus::UNDEFINED {
            output.note(&format!(
                "Warning: {word:?} is not a status, so the filter ignores it."
            ));
        }
    }

    let client = &request.client;
    let filter = status_filter(filter);
    let is_local = request.local();
    match query::from_flags(request.flags, PinTypes::ALL)? {
        Some(query) if query.limit.is_some() => {
            let page = client.find_statuses(&query, &filter, is_local).await?;
            request.page(page, output).await?;
        }
        Some(query) => {
            let statuses = client.every_status(&query, &filter, is_local);
            let listed = request.stream(statuses, output).await;
            empty_list::check(listed, request, output).await?;
        }
        None => {
            let statuses = client.status_all(&filter, is_local);
            let listed = request.stream(statuses, output).await;
            empty_list::check(listed, request, output).await?;
        }
    }

    query::warn_of_file_names(request.flags, output);
    if !text.is_empty() && !is_local {
        summary::hint_at_unavailable_pins(request, output).await;
    }
    empty_list::explain(request, output).await
}

/// Runs the `recover` command.
pub(crate) async fn recover(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    match request.arg(0).as_str() {
        "" => {
            let statuses = request.client.recover_all(request.local());
            let listed = request.stream(statuses, output).await;
            empty_list::check(listed, request, output).await?;
            empty_list::explain(request, output).await
        }
        text => {
            let status = request.client.recover(cid(text)?, request.local()).await?;
            request.show(status, output).await
        }
    }
}

/// Runs the legacy `sync` command, which recovers failed pins and then shows the status.
pub(crate) async fn sync(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if !request.args.is_empty() {
        return recover(request, output).await;
    }

    let mut queued = request.client.recover_all(request.local());
    while let Some(item) = queued.next().await {
        let queued = item.map(drop).map_err(Failure::Call);
        empty_list::check(queued, request, output).await?;
    }

    let statuses = request.client.status_all("", request.local());
    let listed = request.stream(statuses, output).await;
    empty_list::check(listed, request, output).await?;
    empty_list::explain(request, output).await
}
