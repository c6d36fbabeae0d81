//! The arguments of the commands that the proxy does not parse as a whole. They come from the query
//! and then from the body.

use cluster_api::rpc::call::{MAX_BODY_ARG_BYTES, body_args};
use cluster_http::admission;
use cluster_http::conn::{Request, RequestBody};
use cluster_http::long_query;
use cluster_http::multipart::is_multipart;
use cluster_http::respond::Response;
use cluster_types::byte_text::query_escape;
use cluster_types::go::query::Query;

use super::{error, path};

/// Parses all arguments as content paths, or returns an error response. No arguments count as one
/// empty argument.
pub(super) async fn paths(query: &Query, request: Request) -> Result<Vec<String>, Response> {
    let mut args: Vec<String> = query.get_all("arg").map(str::to_string).collect();
    let (head, body) = request.into_parts();
    args.extend(body_args(&head.headers, body).await.map_err(unreadable)?);
    if args.is_empty() {
        args.push(String::new());
    }

    let paths: Result<Vec<_>, _> = args.iter().map(|arg| path::parse(arg)).collect();
    paths.map_err(|cause| error::internal(&format!("Error parsing IPFS Path: {cause}")))
}

/// Returns a query that has all arguments of a request, and the request, which can still be
/// forwarded.
pub(super) async fn whole_query(request: Request) -> Result<(String, Request), Response> {
    let mut query = long_query::of(&request).into_owned();
    if !is_multipart(request.headers()) {
        return Ok((query, request));
    }

    let (head, body) = request.into_parts();
    let body = admission::read_whole(body, MAX_BODY_ARG_BYTES).await;
    let body = body.map_err(unreadable)?;

    let lines = body_args(&head.headers, RequestBody::from(body.clone())).await;
    for line in lines.map_err(unreadable)? {
        query.push_str("&arg=");
        query.push_str(&query_escape(&line));
    }
    Ok((query, Request::from_parts(head, RequestBody::from(body))))
}

fn unreadable(cause: impl std::fmt::Display) -> Response {
    error::internal(&format!("error reading request: {cause}"))
}
