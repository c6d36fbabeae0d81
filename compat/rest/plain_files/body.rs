//! Presents the body of a `PUT` as an upload of one file.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{Entry, EntryKind, Error, Result, Upload};
use cluster_http::conn::{Request, RequestBody, body_error};
use cluster_http::multipart::announced_size;
use http::header::{CONTENT_ENCODING, CONTENT_RANGE};
use http_body_util::BodyExt as _;

pub(super) struct RawFile {
    /// The name, until the entry has been read.
    name: Option<Vec<u8>>,
    body: RequestBody,
    n_announced_bytes: Option<u64>,
}

impl RawFile {
    /// Fails if the headers say that the body is not the file itself.
    pub(super) fn new(name: Vec<u8>, request: Request) -> Result<Self> {
        let (head, body) = request.into_parts();
        if head.headers.contains_key(CONTENT_RANGE) {
            let message = "a file cannot be stored in parts; send all of it without Content-Range";
            return Err(Error::bad_request(message));
        }
        let encoding = head.headers.get(CONTENT_ENCODING);
        if encoding.is_some_and(|encoding| encoding != "identity") {
            let message = "the body is stored as it is; send the file without Content-Encoding";
            return Err(Error::bad_request(message));
        }

        Ok(Self {
            name: Some(name),
            body,
            n_announced_bytes: announced_size(&head.headers),
        })
    }

    /// Reads the start of the body, because one without `Content-Length` can be empty too.
    pub(super) async fn has_content(mut self) -> Result<bool> {
        Ok(self.read().await?.is_some())
    }
}

#[async_trait]
impl Upload for RawFile {
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        Ok(self.name.take().map(|path| Entry {
            path,
            kind: EntryKind::File,
            abspath: None,
        }))
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        while let Some(frame) = self.body.frame().await {
            let frame = frame.map_err(|cause| {
                let cause = body_error(&cause);
                Error::bad_request(format!(
                    "the file is incomplete, and was not stored: {cause}"
                ))
            })?;

            if let Some(data) = frame.into_data().ok().filter(|data| !data.is_empty()) {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    fn size_hint(&self) -> Option<u64> {
        self.n_announced_bytes
    }
}
