//! Handlers of the tree of files (`/tree`).

use cluster_http::respond;
use cluster_types::{TreeChange, TreeQuery, TreeRequest};
use http::StatusCode;

use super::error::{Failure, document, unlogged_document};
use super::path_query::{self, moment_in};
use super::tokens::switch;
use super::{Answer, Call, changes};

/// Handles `GET /tree`: lists or searches what is below a path.
pub(super) async fn list(call: Call) -> Answer {
    let known = ["path", "at", "recursive", "pattern", "dates"];
    let query = path_query::with_only(&call.request, &known)?;

    let mut wanted = TreeQuery::default();
    wanted.at = moment_in(&query)?;
    wanted.is_recursive = switch(&query, "recursive")?;
    wanted.pattern = query.get("pattern").to_owned();
    wanted.has_dates = switch(&query, "dates")?;

    let items = call.tree()?.list(query.get("path"), wanted).await?;
    Ok(respond::stream(items, document).await)
}

/// Handles `GET /tree/item`: describes what is at a path.
pub(super) async fn item(call: Call) -> Answer {
    let query = path_query::with_only(&call.request, &["path", "at"])?;
    let moment = moment_in(&query)?;

    match call.tree()?.resolve(query.get("path"), moment).await {
        // Clients ask this about every name of a pin, so the answer is not logged as an error.
        Err(error) if error.is_not_found() => {
            Ok(Failure::from(error).respond_with(unlogged_document))
        }
        item => Ok(respond::json(StatusCode::OK, &item?)),
    }
}

/// Handles `POST /tree/changes`: applies a list of changes, or puts uploaded files.
pub(super) async fn change(call: Call) -> Answer {
    changes::refuse_unknown(&call.query, &["force"])?;
    let force = switch(&call.query, "force")?;

    let tree = call.tree()?;
    let batch = changes::read(call, |to| TreeChange::Put {
        from: String::new(),
        to,
    })
    .await?;

    let mut wanted = TreeRequest::new(batch.changes);
    wanted.expect = batch.expect;
    wanted.keep = batch.keep;
    wanted.options = batch.options;
    wanted.force = force;

    let changed = tree.change(wanted, batch.upload).await?;
    Ok(respond::json(StatusCode::OK, &changed))
}

/// Handles `GET /tree/versions`: lists the versions of the file at a path.
pub(super) async fn versions(call: Call) -> Answer {
    let query = path_query::with_only(&call.request, &["path"])?;

    let versions = call.tree()?.versions(query.get("path")).await?;
    Ok(respond::json(StatusCode::OK, &versions))
}

/// Handles `DELETE /tree/versions`: deletes all versions of a folder but the latest.
pub(super) async fn drop_older_versions(call: Call) -> Answer {
    let query = path_query::with_only(&call.request, &["folder"])?;
    let folder = query.get("folder");
    if folder.is_empty() {
        let message = "parameter folder is missing; give the name of a folder";
        return Err(Failure::bad_request(message));
    }

    let deletion = call.tree()?.drop_older_versions(folder).await?;
    Ok(respond::json(StatusCode::OK, &deletion))
}
