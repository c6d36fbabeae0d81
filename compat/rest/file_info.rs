//! Handlers for the sizes, kinds and file names of pins (`/files`), and for the capacity of the
//! cluster.

use std::sync::Arc;

use cluster_api::Error;
use cluster_http::respond;
use cluster_types::go::quote::quote;
use cluster_types::{
    Cid, FilePin, FileQuery, MAX_FILE_NAME_BYTES, MAX_FILE_NAMES, PinTypes, excerpt, parse_cid,
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;

use super::error::Failure;
use super::pins::cid;
use super::query::{PAGE_PINS, page_response};
use super::{Answer, Call};

/// Maximum number of CIDs in the parameter `cids`.
const MAX_CIDS: usize = 100;

/// Handles `GET /files`: lists pins with their sizes, kinds and file names.
pub(super) async fn list(call: Call) -> Answer {
    let types = PinTypes::parse(call.query.get("filter"))
        .ok_or_else(|| Failure::bad_request("invalid filter value"))?;
    let mut query = FileQuery::from_query(&call.query).map_err(Failure::bad_request)?;
    query.pins.types = types;

    if !call.query.get("cids").is_empty() {
        return of_cids(&call, &query).await;
    }

    let api = call.api.files()?;
    if query.pins.limit.is_some() {
        let page = api.find_files(query).await?;
        return Ok(page_response(stream::iter(page.items).map(Ok).boxed(), page.next).await);
    }

    if let Some(pages) = api.every_page(&query) {
        return list_of(pages).await;
    }

    query.pins.limit = Some(PAGE_PINS);
    let pages = stream::try_unfold(Some(query), move |query| {
        let api = Arc::clone(&api);
        async move {
            let Some(mut query) = query else {
                return Ok(None);
            };

            let page = api.find_files(query.clone()).await?;
            let next = page.next.map(|cursor| {
                query.pins.cursor = cursor;
                query
            });
            Ok::<_, Error>(Some((page.items, next)))
        }
    });
    list_of(pages).await
}

async fn of_cids(call: &Call, query: &FileQuery) -> Answer {
    let texts: Vec<&str> = call.query.get("cids").split(',').collect();
    if texts.len() > MAX_CIDS || *query != FileQuery::default() {
        return Err(Failure::bad_request(format!(
            "cids takes at most {MAX_CIDS} CIDs and no other parameter"
        )));
    }

    let parse = |text: &str| {
        let refused =
            |cause| Failure::bad_request(format!("invalid CID {}: {cause}", quote(&excerpt(text))));
        parse_cid(text).map_err(refused)
    };
    let cids: Vec<Cid> = texts.into_iter().map(parse).collect::<Result<_, _>>()?;

    let api = call.api.files()?;
    let n_at_a_time = call.api.admit_pins(&cids).await;
    let batches = stream::iter(cids).chunks(n_at_a_time).then(move |cids| {
        let api = Arc::clone(&api);
        async move { api.files_of(cids).await }
    });
    list_of(batches).await
}

async fn list_of(
    pages: impl Stream<Item = Result<Vec<FilePin>, Error>> + Send + 'static,
) -> Answer {
    let mut pages = pages.fuse().boxed();
    // A list fails with 500, but a cluster that knows no files must respond as a Go peer does.
    let first = match pages.next().await {
        Some(Err(error)) if error.is_not_found() => return Err(error.into()),
        first => stream::iter(first),
    };

    let items = first.chain(pages).map_ok(|page| stream::iter(page).map(Ok));
    Ok(page_response(items.try_flatten().boxed(), None).await)
}

/// Handles `GET /files/{hash}`: returns one pin with its size, kind and file name.
pub(super) async fn one(call: Call) -> Answer {
    let cid = cid(&call)?;
    let file = call.api.files()?.file(cid).await?;
    Ok(respond::json(StatusCode::OK, &file))
}

/// Handles `PUT /files/{hash}`: replaces the file names of a pin.
pub(super) async fn rename(call: Call) -> Answer {
    let cid = cid(&call)?;

    let names = call.query.get_all("name").collect::<Vec<_>>();
    if names.is_empty() {
        return Err(Failure::bad_request(
            "the parameter name is missing; an empty one removes the file name",
        ));
    }
    if names.len() > MAX_FILE_NAMES {
        return Err(Failure::bad_request(format!(
            "a pin has at most {MAX_FILE_NAMES} file names, not {}",
            names.len()
        )));
    }

    let is_altered = call.query.is_altered(|key| key == "name");
    if let Some(name) = names
        .iter()
        .find(|name| name.len() > MAX_FILE_NAME_BYTES || is_altered)
    {
        return Err(Failure::bad_request(format!(
            "invalid file name {}: it must be UTF-8 of at most {MAX_FILE_NAME_BYTES} bytes",
            quote(&excerpt(name))
        )));
    }

    let renamed = call.api.operations()?.set_file_names(cid, &names).await?;
    Ok(respond::json(StatusCode::OK, &renamed))
}

/// Handles `GET /health/capacity`: returns the raw and the usable capacity.
pub(super) async fn capacity(call: Call) -> Answer {
    let replicas = match call.query.get("replication") {
        "" => None,
        text => Some(text.parse().ok().filter(|n| *n > 0).ok_or_else(|| {
            Failure::bad_request(format!(
                "invalid replication {}: it must be a positive number",
                quote(text)
            ))
        })?),
    };

    let capacity = call.api.operations()?.capacity(replicas).await?;
    Ok(respond::json(StatusCode::OK, &capacity))
}
