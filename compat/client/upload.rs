//! Encodes an upload as a multipart form, in the format of Go's `files.MultiFileReader`.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cluster_api::{self as api, EntryKind, Upload};
use cluster_types::FileMetadata;
use cluster_types::go::query::{escape, escape_raw};
use futures::stream::{self, BoxStream, StreamExt};
use http_body::Frame;
use parking_lot::Mutex;

/// The error that aborted an upload. The request body sets it, and the request reports it as the
/// cause of its own failure. The lock is never held across an await.
#[derive(Debug, Clone, Default)]
pub(super) struct UploadError(Arc<Mutex<Option<String>>>);

impl UploadError {
    fn set(&self, error: &api::Error) {
        *self.0.lock() = Some(error.message.clone());
    }

    /// Returns the upload's error message, if the upload failed.
    pub(super) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// Returns a random multipart boundary. With 240 bits, a collision with file content is negligible.
pub(super) fn boundary() -> String {
    hex::encode(rand::random::<[u8; 30]>())
}

struct MultipartEncoder {
    upload: Box<dyn Upload>,
    boundary: String,
    failure: UploadError,
    /// Whether the current entry is a file that may have unread content.
    in_file: bool,
    is_first: bool,
    is_done: bool,
}

/// Returns the frames of the request body. The upload is read only as fast as the connection
/// accepts data.
pub(super) fn frames(
    upload: Box<dyn Upload>,
    boundary: String,
    failure: UploadError,
) -> BoxStream<'static, api::Result<Frame<Bytes>>> {
    let state = MultipartEncoder {
        upload,
        boundary,
        failure,
        in_file: false,
        is_first: true,
        is_done: false,
    };

    stream::unfold(state, |mut state| async move {
        if state.is_done {
            return None;
        }

        let chunk = state.next().await;
        if let Err(error) = &chunk {
            state.failure.set(error);
            state.is_done = true;
        }
        Some((chunk.map(Frame::data), state))
    })
    .boxed()
}

impl MultipartEncoder {
    async fn next(&mut self) -> api::Result<Bytes> {
        if self.in_file {
            if let Some(chunk) = self.upload.read().await? {
                return Ok(chunk);
            }
            self.in_file = false;
        }

        let mut out = BytesMut::new();
        let delimiter = if std::mem::take(&mut self.is_first) {
            "--"
        } else {
            "\r\n--"
        };
        out.extend_from_slice(delimiter.as_bytes());
        out.extend_from_slice(self.boundary.as_bytes());

        let Some(entry) = self.upload.next_entry().await? else {
            self.is_done = true;
            out.extend_from_slice(b"--\r\n");
            return Ok(out.freeze());
        };

        let (kind, content) = match &entry.kind {
            EntryKind::File => ("application/octet-stream", &b""[..]),
            EntryKind::Directory => ("application/x-directory", &b""[..]),
            EntryKind::Symlink(target) => ("application/symlink", &target[..]),
        };
        self.in_file = entry.kind == EntryKind::File;

        out.extend_from_slice(b"\r\n");
        if let Some(path) = &entry.abspath {
            out.extend_from_slice(format!("Abspath-Encoded: {}\r\n", escape(path)).as_bytes());
        }
        let name = escape_raw(&entry.path);
        let field = form_name(self.upload.metadata());
        let head = format!(
            "Content-Disposition: form-data; name=\"{field}\"; filename=\"{name}\"\r\n\
             Content-Type: {kind}\r\n\r\n"
        );
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(content);
        Ok(out.freeze())
    }
}

/// Returns the form name of a part, which carries the entry's mode and time as in Kubo's API.
fn form_name(metadata: FileMetadata) -> String {
    let mode = metadata.mode;
    match metadata.mtime {
        Some((seconds, nanos)) => {
            format!("file?mode=0{mode:o}&mtime={seconds}&mtime-nsecs={nanos}")
        }
        // A missing `mtime` would mean the Unix epoch, but an empty one means none.
        None if mode != 0 => format!("file?mode=0{mode:o}&mtime="),
        None => "file".to_owned(),
    }
}
