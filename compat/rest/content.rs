//! The handler of `/content/{path}`, which lists and streams stored content.
//!
//! - Anyone who can add content chooses its bytes, so no response may run in a browser as a page or
//!   script of this origin.
//! - A download that fails after its headers is aborted, because browsers and reverse proxies drop
//!   trailers.

use bytes::Bytes;
use cluster_api::{self as api, Code, Files, Items};
use cluster_http::conn::Request;
use cluster_http::mux;
use cluster_http::range::{self, ByteRange};
use cluster_http::relay::{STREAM_END, prefers};
use cluster_http::respond::{self, Body, Lines, Response};
use cluster_types::go::quote::quote;
use cluster_types::{
    Cid, ContentEntry, ContentFormat, ContentPath, MAX_BLOCKS_PER_REQUEST, parse_cid,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Method, StatusCode};
use http_body::Frame;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use tracing::warn;

use super::download::Selection;
use super::error::{Failure, document};
use super::{Answer, Call};

/// The type of every file. A browser renders nothing of this type, and with `nosniff` it runs no
/// script of it.
pub(super) const BINARY: &str = "application/octet-stream";
const CAR: &str = "application/vnd.ipld.car; version=1";

/// Handles `GET` and `HEAD /content/{path}`.
pub(super) async fn content(call: Call) -> Answer {
    Ok(confined(answer(call).await))
}

/// Adds the headers that keep a browser from running or caching a response.
pub(super) fn confined(answer: Answer) -> Response {
    let mut response = answer.unwrap_or_else(Failure::into_response);

    for (name, value) in [
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // A cached response would outlast the revocation of a token.
        (CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }

    response
}

async fn answer(call: Call) -> Answer {
    let path = path(&mux::decoded_path(call.request.uri()))?;
    let format = call.query.get("format");
    for (parameter, needed) in [
        ("blocks", "car"),
        ("limit", "ls"),
        ("offset", "ls"),
        ("from", "tree"),
    ] {
        if call.query.contains(parameter) && format != needed {
            return Err(Failure::bad_request(format!(
                "parameter {parameter} needs format={needed}"
            )));
        }
    }

    let name = match call.query.get("filename") {
        "" => path.name(),
        name => name.as_bytes().to_vec(),
    };
    let (format, media_type, extension) = match format {
        "" => return file(call, path, name).await,
        "ls" => return list(call, path).await,
        "stat" => {
            let entry = call
                .api
                .files()?
                .content_stat(&path)
                .await
                .map_err(failure)?;
            return Ok(respond::json(StatusCode::OK, &entry));
        }
        "tree" => return tree(call, path, name).await,
        "zip" => {
            let entries = match call.request.extensions().get::<Selection>() {
                Some(selection) => selection.0.clone(),
                None => vec![(name.clone(), path)],
            };
            return zip(&*call.api.files()?, &entries, &name).await;
        }
        "tar" => (
            ContentFormat::Tar { name: name.clone() },
            "application/x-tar",
            ".tar",
        ),
        "car" if call.query.contains("blocks") => (blocks(call.query.get("blocks"))?, CAR, ".car"),
        "car" => (ContentFormat::Car, CAR, ".car"),
        "raw" => (ContentFormat::Raw, BINARY, ".bin"),
        other => {
            let message = format!(
                "the format must be stat, ls, tar, zip, car, tree or raw, not {}",
                quote(other)
            );
            return Err(Failure::bad_request(message));
        }
    };

    let pieces = call
        .api
        .files()?
        .content_read(&path, format)
        .await
        .map_err(failure)?;
    let response = Response::new(body(pieces).await?);

    let extension = if name.ends_with(extension.as_bytes()) {
        ""
    } else {
        extension
    };
    let file_name = [&name[..], extension.as_bytes()].concat();
    Ok(attachment(response, media_type, &file_name))
}

/// Responds with a ZIP file that is saved as `name`, with that extension.
pub(super) async fn zip(
    files: &dyn Files,
    entries: &[(Vec<u8>, ContentPath)],
    name: &[u8],
) -> Answer {
    let pieces = files.content_zip(entries).await.map_err(failure)?;
    let response = Response::new(body(pieces).await?);

    let stem = name.strip_suffix(b".zip").unwrap_or(name);
    let file_name = [stem, b".zip"].concat();
    Ok(attachment(response, "application/zip", &file_name))
}

/// Responds to `format=tree` with a CAR file that starts at the position in the parameter `from`.
async fn tree(call: Call, path: ContentPath, name: Vec<u8>) -> Answer {
    let from = position(call.query.get("from"))?;

    let pieces = call
        .api
        .files()?
        .content_tree(&path, &from)
        .await
        .map_err(failure)?;
    let response = Response::new(body(pieces).await?);
    Ok(attachment(response, CAR, &[&name[..], b".car"].concat()))
}

/// Parses a decoded request path. The router's parameter cannot be used, because names need not be
/// UTF-8.
fn path(decoded: &[u8]) -> Result<ContentPath, Failure> {
    let mut parts = decoded.splitn(4, |byte| *byte == b'/').skip(2);
    let root = cid(&mux::lossy(parts.next().unwrap_or_default()))?;
    Ok(ContentPath::below(root, parts.next().unwrap_or_default()))
}

fn cid(text: &str) -> Result<Cid, Failure> {
    parse_cid(text)
        .map_err(|cause| Failure::bad_request(format!("{} is not a CID: {cause}", quote(text))))
}

fn blocks(list: &str) -> Result<ContentFormat, Failure> {
    let cids = list.split(',').map(cid).collect::<Result<Vec<_>, _>>()?;
    if cids.len() > MAX_BLOCKS_PER_REQUEST {
        let message = format!(
            "blocks has {} CIDs, and the limit is {MAX_BLOCKS_PER_REQUEST}",
            cids.len()
        );
        return Err(Failure::bad_request(message));
    }

    Ok(ContentFormat::Blocks(cids))
}

fn position(text: &str) -> Result<Vec<u32>, Failure> {
    text.split_terminator('.')
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map_err(|_| {
            Failure::bad_request(format!(
                "from must be link numbers with dots between them, not {}",
                quote(text)
            ))
        })
}

/// Responds with a file, or a range of it, that a browser saves as `name`.
pub(super) async fn file(call: Call, path: ContentPath, name: Vec<u8>) -> Answer {
    let entry = call
        .api
        .files()?
        .content_stat(&path)
        .await
        .map_err(failure)?;
    let response = file_range(&*call.api.files()?, &call.request, &path, &entry).await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    Ok(attachment(response, BINARY, &name))
}

/// Responds with the part of a file that a request asks for. The caller adds the media type.
pub(super) fn file_range<'a>(
    files: &'a dyn Files,
    request: &Request,
    path: &'a ContentPath,
    entry: &'a ContentEntry,
) -> impl Future<Output = Answer> + use<'a> {
    let etag = etag_of(entry.cid);
    let part = ByteRange::of(request.headers(), &etag, entry.size);
    let is_head = request.method() == Method::HEAD;

    async move {
        entry.require_file()?;
        let Some(part) = part else {
            let status = StatusCode::RANGE_NOT_SATISFIABLE;
            let refusal = |message: &str| respond::document(status, document(status, message));
            return Ok(range::not_satisfiable(entry.size, refusal));
        };

        let body = if is_head {
            Body::frames(stream::empty())
        } else {
            let format = ContentFormat::File {
                offset: part.range.start,
                length: Some(part.range.end - part.range.start),
            };
            body(files.content_read(path, format).await.map_err(failure)?).await?
        };

        let mut response = part.into_response(body);
        set_etag(&mut response, entry.cid);
        Ok(response)
    }
}

fn etag_of(cid: Cid) -> String {
    format!("\"{cid}\"")
}

pub(super) fn set_etag(response: &mut Response, cid: Cid) {
    if let Ok(etag) = HeaderValue::try_from(etag_of(cid)) {
        response.headers_mut().insert(ETAG, etag);
    }
}

async fn list(call: Call, path: ContentPath) -> Answer {
    let limit = parse_limit(call.query.get("limit"))?;
    let offset = parse_offset(call.query.get("offset"))?;

    let entries = call
        .api
        .files()?
        .content_list(&path, offset)
        .await
        .map_err(failure)?
        .take(limit);
    if prefers(call.request.headers(), STREAM_END) {
        return Ok(respond::stream(entries.boxed(), document).await);
    }

    let mut lines = Lines::default();
    let pieces = entries.map_ok(move |entry| lines.line(&entry)).boxed();
    let mut response = Response::new(body(pieces).await?);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Parses the maximum number of entries in a listing. Empty text means no limit.
fn parse_limit(text: &str) -> Result<usize, Failure> {
    if text.is_empty() {
        return Ok(usize::MAX);
    }

    match text.parse::<usize>() {
        Ok(limit) if limit > 0 => Ok(limit),
        _ => Err(Failure::bad_request(format!(
            "the limit must be a positive number, not {}",
            quote(text)
        ))),
    }
}

/// Parses the number of entries that a listing skips.
fn parse_offset(text: &str) -> Result<u64, Failure> {
    if text.is_empty() {
        return Ok(0);
    }

    text.parse().map_err(|_| {
        Failure::bad_request(format!("the offset must be a number, not {}", quote(text)))
    })
}

/// Waits for the first piece, so that an early failure still gets a status. A later one aborts the
/// response.
pub(super) async fn body(mut pieces: Items<Bytes>) -> Result<Body, Failure> {
    let Some(first) = pieces.try_next().await.map_err(failure)? else {
        return Ok(Body::empty());
    };

    let frames = stream::iter([Ok(first)])
        .chain(pieces)
        .map_ok(Frame::data)
        .map_err(|cause| {
            warn!(target: "restapi", "aborting a download: {cause}");
            cause.into()
        });
    Ok(Body::frames(frames))
}

/// Makes a browser save the response under `name` instead of showing it.
pub(super) fn attachment(
    mut response: Response,
    media_type: &'static str,
    name: &[u8],
) -> Response {
    let name = mux::lossy(name);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_. ".contains(c);
    let plain: String = name
        .chars()
        .map(|c| if is_plain(c) { c } else { '_' })
        .collect();

    let mut value = format!("attachment; filename=\"{plain}\"");
    if plain != name {
        value += &format!(
            "; filename*=UTF-8''{}",
            percent_encode(name.as_bytes(), NON_ALPHANUMERIC)
        );
    }
    let value = HeaderValue::try_from(value).unwrap_or(HeaderValue::from_static("attachment"));

    response.headers_mut().insert(CONTENT_DISPOSITION, value);
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(super) fn failure(error: api::Error) -> Failure {
    if error.code == Code::Denied {
        Failure::gone(error)
    } else {
        error.into()
    }
}
