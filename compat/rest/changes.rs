//! Reads the requests of `POST /names/{name}/changes` and `POST /tree/changes`: a list of changes,
//! or files and what to do with them.

use cluster_api::rpc::add::{REST_OPTIONS, rest_options};
use cluster_api::{FolderUpload, Upload, resolve_allocations};
use cluster_http::conn::Request;
use cluster_http::multipart::Multipart;
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::{AddParams, MAX_KEEP, NOT_UTF8, PinOptions, excerpt};
use serde::de::DeserializeOwned;

use super::error::Failure;
use super::tokens::switch;
use super::{Call, json_list, path_query};

const WANTED: &str = "a JSON array of changes, or files with the parameter to";

/// What both routes take. `C` is the type of a change.
pub(super) struct Batch<C> {
    pub(super) changes: Vec<C>,
    pub(super) upload: Option<FolderUpload>,
    pub(super) expect: Option<String>,
    pub(super) keep: Option<u32>,
    pub(super) options: PinOptions,
}

/// Reads a request, but not its files. `put_all` returns the change that the parameter `to` stands
/// for.
pub(super) async fn read<C: DeserializeOwned>(
    call: Call,
    put_all: fn(String) -> C,
) -> Result<Batch<C>, Failure> {
    let paths = path_query::of(&call.request)?;
    let query = call.query;
    if !PinOptions::can_be_stored(&query) {
        return Err(Failure::bad_request(NOT_UTF8));
    }

    let expect = query
        .contains("expect")
        .then(|| query.get("expect").to_owned());
    let keep = keep_in(&query)?;
    let mut options = PinOptions::from_query(&query).map_err(Failure::bad_request)?;
    resolve_allocations(&*call.api, &query, &mut options).await?;

    let (changes, upload) = if has_files(&query) {
        let changes = if query.contains("changes") {
            changes_in(&query)?
        } else {
            vec![put_all(paths.get("to").to_owned())]
        };
        (changes, Some(form_of(&query, call.request)?))
    } else {
        let body = call.request.into_body();
        (json_list::read(body, WANTED).await?, None)
    };

    Ok(Batch {
        changes,
        upload,
        expect,
        keep,
        options,
    })
}

/// Refuses the parameters that neither [`read`] nor the route reads. `own` are those of the route.
pub(super) fn refuse_unknown(query: &Query, own: &[&str]) -> Result<(), Failure> {
    let mut known = [own, &["expect", "keep", "replication"]].concat();
    let written = if has_files(query) {
        known.extend(["to", "changes", "escaped-names"]);
        known.extend(REST_OPTIONS);
        AddParams::default().to_query()
    } else {
        PinOptions::default().to_query()
    };
    known.extend(written.iter().map(|(key, _)| key));

    match query.iter().find(|(key, _)| !known.contains(key)) {
        None => Ok(()),
        Some((key, _)) => Err(Failure::bad_request(format!(
            "unknown parameter {}; /openapi.json lists those of this request",
            quote(&excerpt(key))
        ))),
    }
}

/// Combines files with the import parameters in a query.
pub(super) fn upload_of(query: &Query, files: Box<dyn Upload>) -> Result<FolderUpload, Failure> {
    let mut params = AddParams::from_query(query).map_err(Failure::bad_request)?;
    let options = rest_options(query, &mut params)?;
    Ok(FolderUpload::new(params, options, files))
}

fn has_files(query: &Query) -> bool {
    query.contains("to") || query.contains("changes")
}

fn changes_in<C: DeserializeOwned>(query: &Query) -> Result<Vec<C>, Failure> {
    if query.contains("to") {
        return Err(Failure::bad_request("give either to or changes, not both"));
    }
    if query.is_altered(|key| key == "changes") {
        return Err(Failure::bad_request("the parameter changes is not UTF-8"));
    }

    json_list::parse(query.get("changes").as_bytes(), WANTED)
}

fn form_of(query: &Query, request: Request) -> Result<FolderUpload, Failure> {
    let (head, body) = request.into_parts();
    let (mut files, _) = Multipart::new(&head.headers, body).map_err(|cause| {
        Failure::bad_request(format!("the parameters to and changes need files: {cause}"))
    })?;

    if !has_escaped_names(query)? {
        files = files.with_literal_names();
    }
    upload_of(query, Box::new(files))
}

/// Returns whether the names in a form are escaped as for `POST /add`.
fn has_escaped_names(query: &Query) -> Result<bool, Failure> {
    if query.contains("escaped-names") {
        return switch(query, "escaped-names");
    }

    // The client of 0.4.0 escapes names without saying so. It always sends `shard-size`, for which
    // nobody else has a use, because a folder has no shards.
    Ok(query.contains("changes") && query.contains("shard-size"))
}

fn keep_in(query: &Query) -> Result<Option<u32>, Failure> {
    if !query.contains("keep") {
        return Ok(None);
    }

    let text = query.get("keep");
    let keep = text.parse().map_err(|_| {
        let shown = quote(&excerpt(text));
        Failure::bad_request(format!("keep must be from 0 to {MAX_KEEP}, not {shown}"))
    })?;
    Ok(Some(keep))
}
