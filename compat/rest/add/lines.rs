//! The lines of a streamed response to an upload.
//!
//! The error of an upload is in the HTTP trailer, which many clients never see. So they get a root
//! only once it is pinned, and the last line of a failed upload has no CID.

use bytes::Bytes;
use cluster_api::held_lines::{HeldLines, MAX_HELD_BYTES};
use cluster_api::{Error, Items};
use cluster_http::respond::{Lines, X_STREAM_ERROR, header_safe};
use cluster_types::{AddedOutput, ImportEvent};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::HeaderMap;
use http_body::Frame;
use serde::Serialize;

/// The JSON of one result.
#[derive(Serialize)]
pub(super) struct Entry<'a> {
    #[serde(flatten)]
    output: &'a AddedOutput,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl<'a> Entry<'a> {
    pub(super) fn of(event: &'a ImportEvent) -> Self {
        Self {
            output: &event.output,
            warning: event.warning,
            error: None,
        }
    }
}

/// A part of the response. Unlike other streams, it has no trailer after a success.
pub(super) enum Line {
    Entry(Bytes),
    Failure { error: Error, is_in_body: bool },
}

impl Line {
    pub(super) fn into_frames(self) -> Vec<Frame<Bytes>> {
        let (error, is_in_body) = match self {
            Self::Entry(line) => return vec![Frame::data(line)],
            Self::Failure { error, is_in_body } => (error, is_in_body),
        };

        let mut frames = Vec::new();
        if is_in_body {
            let entry = Entry {
                output: &AddedOutput::default(),
                warning: None,
                error: Some(&error.message),
            };
            frames.push(Frame::data(Lines::default().line(&entry)));
        }

        let trailers = HeaderMap::from_iter([(X_STREAM_ERROR, header_safe(&error.message))]);
        frames.push(Frame::trailers(trailers));
        frames
    }
}

/// Returns the lines for the events of an upload. A client that `reads_errors` gets each at once.
pub(super) fn of_events(
    events: Items<ImportEvent>,
    reads_errors: bool,
) -> BoxStream<'static, Line> {
    let upload = Upload {
        events,
        reads_errors,
        has_cids: false,
        encoder: Lines::default(),
        held: HeldLines::default(),
    };

    let parts = stream::unfold(Some(upload), |upload| async move {
        let only = |line| stream::iter([line]).left_stream();
        let mut upload = upload?;
        let line = match upload.next_early_line().await {
            Ok(Some(line)) => return Some((only(Line::Entry(line)), Some(upload))),
            Ok(None) => return Some((held_lines(upload.held).right_stream(), None)),
            Err(error) => {
                let is_in_body = upload.has_cids && !upload.reads_errors;
                Line::Failure { error, is_in_body }
            }
        };
        Some((only(line), None))
    });
    parts.flatten().fuse().boxed()
}

fn held_lines(held: HeldLines) -> BoxStream<'static, Line> {
    let lines = held.into_lines().map(|line| match line {
        Ok(line) => Line::Entry(line),
        Err(error) => Line::Failure {
            error,
            is_in_body: true,
        },
    });
    lines.boxed()
}

/// A running upload.
struct Upload {
    events: Items<ImportEvent>,
    reads_errors: bool,
    /// Whether any event had a CID. An earlier failure looks as in the Go implementation.
    has_cids: bool,
    encoder: Lines,
    /// The first root, and the results after it, so that their order stays.
    held: HeldLines,
}

impl Upload {
    /// Runs the import until there is a line that need not wait for its end.
    async fn next_early_line(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(line) = self.held.pop_excess(MAX_HELD_BYTES).await? {
                return Ok(Some(line));
            }
            let Some(event) = self.events.try_next().await? else {
                return Ok(None);
            };

            let line = self.encoder.line(&Entry::of(&event));
            let is_progress = event.output.cid.is_none();
            self.has_cids |= !is_progress;

            let precedes_roots = !event.is_root && self.held.is_empty();
            if self.reads_errors || is_progress || precedes_roots {
                return Ok(Some(line));
            }
            self.held.push(line, event.is_root).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;

    const NAMES: [&str; 4] = ["a/1", "a", "b/1", "b"];

    /// Returns the name or the error of each line in the body.
    async fn body(error: Option<Error>, reads_errors: bool) -> Vec<String> {
        let events = NAMES.map(|name| {
            let output = AddedOutput {
                name: name.to_owned(),
                cid: parse_cid("bafkqaaa").ok(),
                ..AddedOutput::default()
            };
            Ok(ImportEvent::of_add(output, false))
        });
        let events = stream::iter(events.into_iter().chain(error.map(Err)));
        let lines: Vec<Line> = of_events(events.boxed(), reads_errors).collect().await;

        let mut texts = Vec::new();
        for frame in lines.into_iter().flat_map(Line::into_frames) {
            if let Some(line) = frame.data_ref() {
                let entry: serde_json::Value = serde_json::from_slice(line).unwrap();
                let text = entry.get("error").unwrap_or(&entry["name"]);
                texts.push(text.as_str().unwrap().to_owned());
            }
        }
        texts
    }

    #[tokio::test]
    async fn failed_upload_ends_with_its_error_instead_of_its_roots() {
        let full = || Some(Error::internal("full"));
        assert_eq!(body(None, false).await, NAMES);
        assert_eq!(body(full(), false).await, ["a/1", "full"]);
        assert_eq!(body(full(), true).await, NAMES);
    }
}
