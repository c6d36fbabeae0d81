//! The intercepted `add` command, which adds files to the cluster instead of the IPFS daemon.
//!
//! `only-hash` and empty uploads are rejected before anything is added. As in Kubo, progress events carry full paths,
//! and an unnamed entry is reported under its CID.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONNECTION, EXPECT, HeaderMap, HeaderName, HeaderValue, TRAILER};
use http_body::Frame;
use parking_lot::Mutex;
use serde::Serialize;
use tracing::warn;

use super::{Shared, error, options};
use crate::api::{self, ClusterApi, Entry, EntryKind, ErrorKind, Items, Result, Upload};
use crate::go::json;
use crate::go::query::Query;
use crate::http::conn::Request;
use crate::http::multipart::{Multipart, Started};
use crate::http::respond::{self, Body, BodyError, Lines, MAX_COLLECTED_BYTES, Response, X_STREAM_ERROR};
use crate::types::{AddParams, AddedOutput, Layout, PinOptions};

const ONLY_HASH: &str = "only-hash is not supported when adding to cluster";
const X_CHUNKED_OUTPUT: HeaderName = HeaderName::from_static("x-chunked-output");
/// Handles Kubo's `add` command by adding the uploaded files to the cluster.
pub(super) async fn add(shared: &Shared, api: &dyn ClusterApi, query: &Query, request: Request) -> Response {
    let expects = request.headers().contains_key(EXPECT);
    let (head, body) = request.into_parts();
    let (upload, started) = match Multipart::new(&head.headers, body) {
        Ok(upload) => upload,
        Err(message) => return error::internal(&format!("error reading request: {message}")),
    };
    let flags = |names: &[&str]| options::switch(query, names);
    let flags = flags(&["only-hash", "n"])
        .and_then(|hashes| Ok((hashes, flags(&["trickle", "t"])?, flags(&["pin"])?)));
    let (only_hash, trickle, pin) = match flags {
        Ok(flags) => flags,
        Err(message) => return error::with_status(StatusCode::BAD_REQUEST, &message),
    };
    if only_hash == Some(true) {
        return error::internal(ONLY_HASH);
    }
    let mut params = match AddParams::from_query(&normalize_options(query)) {
        Ok(params) => params,
        Err(message) => return error::internal(&format!("error parsing options:{message}")),
    };
    if trickle == Some(true) {
        params.layout = Layout::Trickle;
    }
    params.no_pin |= pin == Some(false);
    if params.options.name.is_empty() {
        params.options.name = query.get("pin-name").to_string();
    }
    warn!(target: "ipfsproxy", "Proxy/add does not support all IPFS params. Current options: {params:?}");

    let streams = params.stream_channels;
    let files = PendingFiles::default();
    let converter = EventConverter { files: files.clone(), wraps: params.wrap_with_directory };
    let upload: Box<dyn Upload> =
        if params.progress { Box::new(RecordingUpload { upload, files }) } else { Box::new(upload) };
    let can_be_pinned = PinOptions::can_be_stored(query) && !query.is_altered(|key| key == "pin-name");
    let events = match can_be_pinned {
        true => api.add(params, upload),
        false => api::add_unpinnable(api, params, upload),
    };
    // Stopping the server aborts running uploads.
    let events = api::without_reasons(events).take_until(shared.stop.clone().cancelled_owned()).boxed();
    if streams {
        streamed(events, converter, started, expects).await
    } else {
        collected(events, converter).await
    }
}

/// Rewrites Kubo's short option names and boolean spellings in the query to the forms that the cluster's `add` accepts.
/// As in Go, the short option `w` is ignored.
fn normalize_options(query: &Query) -> Query {
    const SWITCHES: [&[&str]; 7] = [
        &["recursive", "r"],
        &["hidden", "H"],
        &["wrap-with-directory"],
        &["progress", "p"],
        &["raw-leaves"],
        &["stream-channels"],
        &["nocopy"],
    ];
    let mut query = query.clone();
    for names in SWITCHES {
        options::normalize_bool(&mut query, names);
    }
    if !query.contains("chunker") && query.contains("s") {
        let chunker = query.get("s").to_owned();
        query.set("chunker", chunker);
    }
    query
}

/// One line of Kubo's `add` output, with the fields in Kubo's order.
#[derive(Serialize)]
struct Event {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash", skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(rename = "Bytes", skip_serializing_if = "is_zero")]
    bytes: u64,
    #[serde(rename = "Size", skip_serializing_if = "Option::is_none")]
    size: Option<String>,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

/// Paths of the files that have been read but not yet reported as added, in upload order. The length is bounded by how
/// far the importer runs ahead of its output. The lock is never held across an await.
type PendingFiles = Arc<Mutex<VecDeque<String>>>;

/// Converts the cluster's add output to Kubo's events.
struct EventConverter {
    files: PendingFiles,
    /// Whether `wrap-with-directory` is set. If so, the unnamed root keeps its empty name instead of showing its CID.
    wraps: bool,
}

impl EventConverter {
    fn event(&self, output: AddedOutput) -> Event {
        let hash = output.cid.map(|cid| cid.to_string());
        if hash.is_some() {
            self.mark_done(&output.name);
        }
        let name = match &hash {
            Some(hash) if output.name.is_empty() && !self.wraps => hash.clone(),
            Some(_) => output.name,
            None => self.progress_name(output.name),
        };
        Event { name, hash, bytes: output.bytes, size: (output.size != 0).then(|| output.size.to_string()) }
    }

    /// Restores the first path segment, which the importer omits from progress events but Kubo's clients expect.
    fn progress_name(&self, name: String) -> String {
        if self.wraps {
            return name;
        }
        let files = self.files.lock();
        let below = |path: &str| path.split_once('/').map_or("", |(_, below)| below).to_string();
        files.iter().find(|path| below(path) == name).cloned().unwrap_or(name)
    }

    /// Removes a finished file, and all files uploaded before it, from the list of files not yet reported as added.
    fn mark_done(&self, name: &str) {
        let mut files = self.files.lock();
        if let Some(at) = files.iter().position(|path| path == name) {
            files.drain(..=at);
        }
    }
}

/// An upload wrapper that records the path of each file read.
struct RecordingUpload<U> {
    upload: U,
    files: PendingFiles,
}

#[async_trait]
impl<U: Upload> Upload for RecordingUpload<U> {
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        let entry = self.upload.next_entry().await?;
        if let Some(entry) = &entry
            && entry.kind == EntryKind::File
        {
            let path = String::from_utf8_lossy(&entry.path).into_owned();
            self.files.lock().push_back(path);
        }
        Ok(entry)
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        self.upload.read().await
    }
}

fn no_cache(headers: &mut HeaderMap) {
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
}

/// Responds with one line per event. An error after the headers have been sent goes into the trailer.
async fn streamed(
    mut events: Items<AddedOutput>,
    converter: EventConverter,
    started: Started,
    expects: bool,
) -> Response {
    let mut first = None;
    // Wait for the upload to start, so that an empty upload can still get an error status. A client that expects "100
    // Continue" gets its response immediately.
    if !expects {
        tokio::select! {
            biased;
            event = events.next() => first = Some(event),
            _ = started => {}
        }
    }
    if let Some(Some(Err(e))) = &first
        && e.kind == ErrorKind::BadRequest
    {
        return error::with_status(StatusCode::BAD_REQUEST, &e.message);
    }
    let first = match first {
        Some(None) => return stream_response(stream::empty()),
        Some(Some(first)) => Some(first),
        None => None,
    };
    let mut lines = Lines::default();
    let frames = stream::iter(first).chain(events).scan(false, move |failed, event| {
        let frame = match event {
            _ if *failed => None,
            Ok(output) => Some(Frame::data(lines.line(&converter.event(output)))),
            Err(e) => {
                *failed = true;
                let mut trailers = HeaderMap::new();
                trailers.insert(X_STREAM_ERROR, respond::header_safe(&e.message));
                Some(Frame::trailers(trailers))
            }
        };
        futures::future::ready(frame.map(Ok))
    });
    stream_response(frames)
}

fn stream_response(
    frames: impl futures::Stream<Item = std::result::Result<Frame<Bytes>, BodyError>> + Send + 'static,
) -> Response {
    let mut response = Response::new(Body::frames(frames));
    no_cache(response.headers_mut());
    response.headers_mut().insert(X_CHUNKED_OUTPUT, HeaderValue::from_static("1"));
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// Responds with all events in one JSON array, or with an error in the REST API's format.
async fn collected(mut events: Items<AddedOutput>, converter: EventConverter) -> Response {
    let mut list = Vec::new();
    let mut failure = None;
    while let Some(event) = events.next().await {
        match event {
            Ok(output) => {
                list.push(if list.is_empty() { b'[' } else { b',' });
                json::write_into(&mut list, &converter.event(output));
                if list.len() > MAX_COLLECTED_BYTES {
                    let message = respond::too_large_to_collect(MAX_COLLECTED_BYTES);
                    failure = Some((ErrorKind::BadRequest, message));
                    break;
                }
            }
            Err(e) => {
                failure = Some((e.kind, e.message));
                break;
            }
        }
    }
    let mut response = match failure {
        Some((kind, message)) => {
            let status = match kind {
                ErrorKind::BadRequest => StatusCode::BAD_REQUEST,
                ErrorKind::Unauthorized => StatusCode::FORBIDDEN,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            respond::json(status, &ErrorBody { code: status.as_u16(), message: &message })
        }
        None if list.is_empty() => respond::document(StatusCode::OK, "null\n"),
        None => {
            list.extend_from_slice(b"]\n");
            respond::document(StatusCode::OK, list)
        }
    };
    no_cache(response.headers_mut());
    response
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: u16,
    message: &'a str,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::parse_cid;

    fn converter(files: &[&str], wraps: bool) -> EventConverter {
        EventConverter { files: Arc::new(Mutex::new(files.iter().map(ToString::to_string).collect())), wraps }
    }

    fn json(converter: &EventConverter, output: AddedOutput) -> String {
        String::from_utf8(json::to_vec(&converter.event(output))).unwrap()
    }

    const CID: &str = "QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP";

    #[test]
    fn progress_has_full_path_when_upload_runs_ahead() {
        let converter = converter(&["dir/sub/a", "other/sub/a", "a.txt", ""], false);
        let progress = |name: &str| {
            json(&converter, AddedOutput { name: name.into(), bytes: 5, ..AddedOutput::default() })
        };
        let done = |name: &str| {
            let cid = Some(parse_cid(CID).unwrap());
            json(&converter, AddedOutput { name: name.into(), cid, ..AddedOutput::default() })
        };
        for _ in 0..2 {
            assert_eq!(progress("sub/a"), r#"{"Name":"dir/sub/a","Bytes":5}"#);
        }
        done("dir/sub/a");
        assert_eq!(progress("sub/a"), r#"{"Name":"other/sub/a","Bytes":5}"#);
        done("other/sub/a");
        assert_eq!(progress(""), r#"{"Name":"a.txt","Bytes":5}"#);
        done("a.txt");
        assert_eq!(progress(""), r#"{"Name":"","Bytes":5}"#, "a file without a name");
        assert_eq!(progress("elsewhere"), r#"{"Name":"elsewhere","Bytes":5}"#);
    }

    #[test]
    fn progress_paths_are_unchanged_when_wrapping() {
        let converter = converter(&["d/a", "a"], true);
        for name in ["a", "d/a"] {
            let output = AddedOutput { name: name.into(), bytes: 5, ..AddedOutput::default() };
            assert_eq!(json(&converter, output), format!(r#"{{"Name":"{name}","Bytes":5}}"#));
        }
    }

    #[test]
    fn unnamed_entry_is_reported_under_its_cid() {
        let output =
            || AddedOutput { cid: Some(parse_cid(CID).unwrap()), size: 14, ..AddedOutput::default() };
        assert_eq!(
            json(&converter(&[], false), output()),
            format!(r#"{{"Name":"{CID}","Hash":"{CID}","Size":"14"}}"#)
        );
        assert_eq!(
            json(&converter(&[], true), output()),
            format!(r#"{{"Name":"","Hash":"{CID}","Size":"14"}}"#)
        );
    }
}
