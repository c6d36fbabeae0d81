//! Handlers of the trash (`/trash`).

use cluster_http::conn::Request;
use cluster_http::respond;
use http::StatusCode;

use super::error::{Failure, document};
use super::{Answer, Call, json_list, path_query};

/// Handles `GET /trash`: lists what was removed at or below a path.
pub(super) async fn list(call: Call) -> Answer {
    let query = path_query::with_only(&call.request, &["path"])?;

    let items = call.trash()?.list(query.get("path")).await?;
    Ok(respond::stream(items, document).await)
}

/// Handles `POST /trash/restore`: restores the items with the IDs in the body.
pub(super) async fn restore(call: Call) -> Answer {
    let trash = call.trash()?;
    let ids = read_ids(call.request).await?;

    let restored = trash.restore(ids).await?;
    Ok(respond::json(StatusCode::OK, &restored))
}

/// Handles `POST /trash/delete`: deletes the items with the IDs in the body for good.
pub(super) async fn delete(call: Call) -> Answer {
    let trash = call.trash()?;
    let ids = read_ids(call.request).await?;

    let deletion = trash.delete(ids).await?;
    Ok(respond::json(StatusCode::OK, &deletion))
}

async fn read_ids(request: Request) -> Result<Vec<String>, Failure> {
    path_query::with_only(&request, &[])?;
    json_list::read(request.into_body(), "a JSON array of IDs from GET /trash").await
}
