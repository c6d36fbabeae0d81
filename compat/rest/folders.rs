//! Handlers that change a folder and read its history (below `/names/{name}`).

use cluster_api::rpc::add::rest_options;
use cluster_api::{FolderUpload, resolve_allocations};
use cluster_http::conn::Request;
use cluster_http::multipart::Multipart;
use cluster_http::{admission, respond};
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::go::time::Time;
use cluster_types::{
    AddParams, FolderChange, FolderMoment, FolderRequest, MAX_KEEP, NOT_UTF8, PinOptions, excerpt,
};
use http::StatusCode;

use super::error::Failure;
use super::tokens::{refuse_unknown, switch};
use super::{Answer, Call};

/// Maximum size of a list of changes.
const MAX_BODY_BYTES: usize = 1 << 20;

/// Handles `POST /names/{name}/changes`: applies a list of changes, or puts uploaded files.
pub(super) async fn change(call: Call) -> Answer {
    let Call {
        api,
        params,
        query,
        request,
        ..
    } = call;
    if !PinOptions::can_be_stored(&query) {
        return Err(Failure::bad_request(NOT_UTF8));
    }

    let (changes, upload) = if query.contains("to") || query.contains("changes") {
        (changes_in(&query)?, Some(upload_of(&query, request)?))
    } else {
        (read_changes(request).await?, None)
    };

    let mut wanted = FolderRequest::new(changes);
    wanted.expect = query
        .contains("expect")
        .then(|| query.get("expect").to_owned());
    wanted.keep = keep_in(&query)?;
    wanted.options = PinOptions::from_query(&query).map_err(Failure::bad_request)?;
    resolve_allocations(&*api, &query, &mut wanted.options).await?;

    let name = params.get("name");
    let names = api.files()?.names()?;
    let changed = names.change_folder(name, wanted, upload).await?;
    Ok(respond::json(StatusCode::OK, &changed))
}

/// Handles `GET /names/{name}/history`: lists the contents that a path has had.
pub(super) async fn versions(call: Call) -> Answer {
    let query = &call.query;
    refuse_unknown(query, &["path", "at"])?;
    let moment = query
        .contains("at")
        .then(|| FolderMoment::parse(query.get("at"), Time::now()));
    let moment = moment.transpose().map_err(Failure::bad_request)?;

    let names = call.names()?;
    let name = call.params.get("name");
    let found = names.path_versions(name, query.get("path"), moment).await?;
    Ok(respond::json(StatusCode::OK, &found))
}

/// Handles `GET /names/{name}/removed`: lists the removed paths that can be brought back.
pub(super) async fn removed(call: Call) -> Answer {
    let names = call.names()?;
    let found = names.removed_paths(call.params.get("name")).await?;
    Ok(respond::json(StatusCode::OK, &found))
}

/// Handles `DELETE /names/{name}/history`: removes a path from all versions.
pub(super) async fn purge(call: Call) -> Answer {
    let query = &call.query;
    refuse_unknown(query, &["path", "recursive"])?;
    let is_recursive = switch(query, "recursive")?;

    let names = call.names()?;
    let name = call.params.get("name");
    let changed = names
        .purge_path(name, query.get("path"), is_recursive)
        .await?;
    Ok(respond::json(StatusCode::OK, &changed))
}

/// Returns the changes of a request whose body has files.
fn changes_in(query: &Query) -> Result<Vec<FolderChange>, Failure> {
    if !query.contains("to") {
        return parse_changes(query.get("changes").as_bytes());
    }
    if query.contains("changes") {
        return Err(Failure::bad_request("give either to or changes, not both"));
    }

    Ok(vec![FolderChange::Put {
        from: String::new(),
        to: query.get("to").to_owned(),
    }])
}

async fn read_changes(request: Request) -> Result<Vec<FolderChange>, Failure> {
    let body = admission::read_whole(request.into_body(), MAX_BODY_BYTES).await;
    let body = body.map_err(|cause| {
        Failure::bad_request(format!(
            "a list of changes may have {MAX_BODY_BYTES} bytes, and files need the parameter to: \
             {cause}"
        ))
    })?;
    parse_changes(&body)
}

fn parse_changes(text: &[u8]) -> Result<Vec<FolderChange>, Failure> {
    serde_json::from_slice(text).map_err(|cause| {
        Failure::bad_request(format!(
            "send a JSON array of changes, or files with the parameter to: {}",
            cause.to_string().chars().take(300).collect::<String>()
        ))
    })
}

fn upload_of(query: &Query, request: Request) -> Result<FolderUpload, Failure> {
    let (head, body) = request.into_parts();
    let (files, _) = Multipart::new(&head.headers, body).map_err(|cause| {
        Failure::bad_request(format!("the parameters to and changes need files: {cause}"))
    })?;

    let mut params = AddParams::from_query(query).map_err(Failure::bad_request)?;
    let options = rest_options(query, &mut params)?;
    Ok(FolderUpload::new(params, options, Box::new(files)))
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
