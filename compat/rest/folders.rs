//! Handlers that change a folder and read its history (below `/names/{name}`).

use cluster_http::respond;
use cluster_types::{FolderChange, FolderRequest};
use http::StatusCode;

use super::path_query::{self, moment_in};
use super::tokens::switch;
use super::{Answer, Call, changes};

/// Handles `POST /names/{name}/changes`: applies a list of changes, or puts uploaded files.
pub(super) async fn change(call: Call) -> Answer {
    let names = call.names()?;
    let name = call.name();
    let batch = changes::read(call, |to| FolderChange::Put {
        from: String::new(),
        to,
    })
    .await?;

    let mut wanted = FolderRequest::new(batch.changes);
    wanted.expect = batch.expect;
    wanted.keep = batch.keep;
    wanted.options = batch.options;

    let changed = names.change_folder(&name, wanted, batch.upload).await?;
    Ok(respond::json(StatusCode::OK, &changed))
}

/// Handles `GET /names/{name}/history`: lists the contents that a path has had.
pub(super) async fn versions(call: Call) -> Answer {
    let query = path_query::with_only(&call.request, &["path", "at"])?;
    let moment = moment_in(&query)?;

    let names = call.names()?;
    let name = call.name();
    let found = names
        .path_versions(&name, query.get("path"), moment)
        .await?;
    Ok(respond::json(StatusCode::OK, &found))
}

/// Handles `GET /names/{name}/removed`: lists the removed paths that can be brought back.
pub(super) async fn removed(call: Call) -> Answer {
    let name = call.name();
    let found = call.names()?.removed_paths(&name).await?;
    Ok(respond::json(StatusCode::OK, &found))
}

/// Handles `DELETE /names/{name}/history`: removes a path from all versions.
pub(super) async fn purge(call: Call) -> Answer {
    let query = path_query::with_only(&call.request, &["path", "recursive"])?;
    let is_recursive = switch(&query, "recursive")?;

    let names = call.names()?;
    let name = call.name();
    let changed = names
        .purge_path(&name, query.get("path"), is_recursive)
        .await?;
    Ok(respond::json(StatusCode::OK, &changed))
}
