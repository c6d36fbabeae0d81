//! Handlers of `/folders/NAME/PATH`, at which scripts read and write files with plain HTTP.
//!
//! The preconditions of a write go into the same request as the change, so that the folder's
//! coordinator decides on both at once.

mod body;
mod preconditions;
mod target;

use std::sync::Arc;

use cluster_api::{Error, TreeApi};
use cluster_http::respond;
use cluster_types::go::query::Query;
use cluster_types::{
    ChangedTree, FileKind, FolderMoment, TreeChange, TreeItem, TreeQuery, TreeRequest,
    parse_content_path,
};
use http::StatusCode;
use serde::Serialize;

use self::body::RawFile;
use self::target::{Target, may_be_directory};
use super::content::{self, set_etag};
use super::error::{Failure, document};
use super::path_query::{self, moment_in};
use super::tokens::switch;
use super::{Answer, Call, changes};

/// The response to a `PUT`.
#[derive(Serialize)]
struct Stored {
    path: String,
    /// The CID of a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    cid: Option<String>,
    #[serde(flatten)]
    changed: ChangedTree,
}

/// Handles `GET` and `HEAD /folders/{path}`: sends a file, or lists a directory.
pub(super) async fn get(call: Call) -> Answer {
    Ok(content::confined(read(call).await))
}

async fn read(call: Call) -> Answer {
    let target = Target::of(call.request.uri())?;
    let moment = moment_in(&path_query::with_only(&call.request, &["at"])?)?;
    let tree = call.tree()?;
    if target.is_top() {
        return list(&*tree, "", moment).await;
    }

    let item = tree.resolve(&target.path, moment).await;
    let TreeItem { entry, source, .. } = item.map_err(content::failure)?;
    target.check_kind(entry.kind)?;

    let is_cached = preconditions::is_cached(call.request.headers(), &target, entry.cid)?;
    let mut response = if is_cached {
        respond::empty(StatusCode::NOT_MODIFIED)
    } else if may_be_directory(entry.kind) {
        list(&*tree, &target.path, moment).await?
    } else {
        let source = parse_content_path(&source).map_err(Error::internal)?;
        return content::file(call, source, entry.name_bytes()).await;
    };
    set_etag(&mut response, entry.cid);
    Ok(response)
}

async fn list(tree: &dyn TreeApi, path: &str, moment: Option<FolderMoment>) -> Answer {
    let mut query = TreeQuery::default();
    query.at = moment;

    let items = tree.list(path, query).await.map_err(content::failure)?;
    Ok(respond::stream(items, document).await)
}

/// Handles `PUT /folders/{path}`: stores the body as a file, or creates a directory.
pub(super) async fn put(call: Call) -> Answer {
    let target = Target::of(call.request.uri())?;
    path_query::with_only(&call.request, &[])?;
    target.refuse_top()?;
    let mut steps = preconditions::requirements(call.request.headers(), &target)?;

    let tree = call.tree()?;
    let file = RawFile::new(target.name(), call.request)?;
    let upload = if target.has_slash {
        if file.has_content().await? {
            return Err(Failure::bad_request(format!(
                "{target} stands for a directory; add the name of the file to the URL"
            )));
        }
        steps.push(TreeChange::Mkdir {
            path: target.path.clone(),
            may_exist: true,
        });
        None
    } else {
        // A file that is put into its parent cannot end up inside a directory of its own name.
        steps.push(TreeChange::Put {
            from: String::new(),
            to: target.parent_of_file()?,
        });
        Some(changes::upload_of(&Query::default(), Box::new(file))?)
    };

    let is_new = match steps.first() {
        Some(TreeChange::Require { cids, .. }) => cids.is_empty(),
        _ => kind_at(&*tree, &target).await?.is_none(),
    };
    let first_cid = upload.as_ref().map(|upload| Arc::clone(&upload.first_cid));
    let changed = tree.change(TreeRequest::new(steps), upload).await?;

    let cid = first_cid.and_then(|cid| cid.get().copied());
    let stored = Stored {
        path: target.path,
        cid: cid.map(|cid| cid.to_string()),
        changed,
    };
    let status = if is_new {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };

    let mut response = respond::json(status, &stored);
    if let Some(cid) = cid {
        set_etag(&mut response, cid);
    }
    Ok(response)
}

/// Handles `DELETE /folders/{path}`: moves a file, a directory or a folder to the trash.
pub(super) async fn delete(call: Call) -> Answer {
    let target = Target::of(call.request.uri())?;
    let query = path_query::with_only(&call.request, &["recursive"])?;
    let recursive = switch(&query, "recursive")?;
    target.refuse_top()?;
    let mut steps = preconditions::requirements(call.request.headers(), &target)?;

    let tree = call.tree()?;
    let kind = kind_at(&*tree, &target).await?;
    if let Some(kind) = kind {
        target.check_kind(kind)?;
    }
    if !recursive && (target.is_folder() || kind == Some(FileKind::Directory)) {
        return Err(Failure::bad_request(format!(
            "a directory or a folder is removed with all that it has, so {target} needs \
             recursive=true"
        )));
    }

    steps.push(TreeChange::Remove {
        path: target.path,
        recursive,
        all_versions: false,
    });
    let changed = tree.change(TreeRequest::new(steps), None).await?;
    Ok(respond::json(StatusCode::OK, &changed))
}

/// Returns what is at a path, as far as this peer knows.
async fn kind_at(tree: &dyn TreeApi, target: &Target) -> Result<Option<FileKind>, Failure> {
    match tree.resolve(&target.path, None).await {
        Ok(item) => Ok(Some(item.entry.kind)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
