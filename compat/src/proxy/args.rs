//! Arguments of `pin/add` and `pin/rm`. They come from the query and then from the lines of an
//! uploaded file, which is how Kubo's CLI sends its standard input.

use cluster_api::{EntryKind, Upload};
use cluster_http::conn::Request;
use cluster_http::multipart::{Multipart, is_multipart};
use cluster_http::respond::Response;
use cluster_types::go::query::Query;

use super::{error, path};

/// Maximum size of an uploaded argument file, enough for about 250,000 CIDs.
const MAX_FILE_BYTES: usize = 16 << 20;

/// Parses all arguments as content paths, or returns an error response. No arguments count as one
/// empty argument.
pub(super) async fn paths(query: &Query, request: Request) -> Result<Vec<String>, Response> {
    let mut args: Vec<String> = query.get_all("arg").map(str::to_string).collect();
    let lines = lines(request)
        .await
        .map_err(|message| error::internal(&format!("error reading request: {message}")))?;
    args.extend(lines);
    if args.is_empty() {
        args.push(String::new());
    }

    let paths: Result<Vec<String>, String> = args.iter().map(|arg| path::parse(arg)).collect();
    paths.map_err(|message| error::internal(&format!("Error parsing IPFS Path: {message}")))
}

/// Returns the lines of the first file in a multipart body. Other kinds of body yield no lines.
async fn lines(request: Request) -> Result<Vec<String>, String> {
    let (head, body) = request.into_parts();
    if !is_multipart(&head.headers) {
        return Ok(Vec::new());
    }

    let (mut form, _) = Multipart::new(&head.headers, body)?;
    match form.next_entry().await.map_err(|e| e.message)? {
        None => return Ok(Vec::new()),
        Some(entry) if entry.kind == EntryKind::File => {}
        Some(entry) => {
            return Err(format!(
                "{} is no file",
                String::from_utf8_lossy(&entry.path)
            ));
        }
    }

    let mut text = Vec::new();
    while let Some(chunk) = form.read().await.map_err(|e| e.message)? {
        if text.len() + chunk.len() > MAX_FILE_BYTES {
            return Err(format!("more than {MAX_FILE_BYTES} bytes of arguments"));
        }
        text.extend_from_slice(&chunk);
    }

    Ok(String::from_utf8_lossy(&text)
        .lines()
        .map(str::to_string)
        .collect())
}
