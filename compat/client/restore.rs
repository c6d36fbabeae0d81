//! The [`RestClient`] methods for archives.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{self as api, Entry, EntryKind, Upload};
use cluster_types::go::json;
use cluster_types::go::query::path_escape;
use cluster_types::{ArchiveState, Pin};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;

use super::request::{Payload, no_document};
use super::{RestClient, Result};

impl RestClient {
    /// Returns what the cluster knows about its archives (`GET /archive`).
    pub async fn archive_state(&self) -> Result<ArchiveState> {
        self.document(Method::GET, "/archive").await
    }

    /// Records a run of an archive, and whether it was good (`PUT /archive/runs/{run}`).
    pub async fn record_archive_run(&self, id: &str, is_good: bool) -> Result<()> {
        let target = format!("/archive/runs/{}?good={is_good}", path_escape(id));
        self.optional::<serde::de::IgnoredAny>(Method::PUT, &target, Payload::None)
            .await
            .map(drop)
    }

    /// Adds the claims of an archived pin that the pinset lacks (`POST /restore`). `car` is a CAR
    /// file with its content, children first, or is empty. Returns the pin of the pinset.
    pub async fn restore_archived(&self, pin: &Pin, car: api::Items<Bytes>) -> Result<Pin> {
        self.post_archived("/restore", pin, car).await
    }

    /// Tells the cluster that the content of a restored pin was stored once, but is incomplete
    /// (`POST /restore?lost=true`).
    pub async fn restore_as_lost(&self, pin: &Pin) -> Result<Pin> {
        self.post_archived("/restore?lost=true", pin, stream::empty().boxed())
            .await
    }

    async fn post_archived(&self, target: &str, pin: &Pin, car: api::Items<Bytes>) -> Result<Pin> {
        let pin_json = Bytes::from(json::to_string(pin));
        let mut files: Vec<(&'static str, api::Items<Bytes>)> =
            vec![("pin.json", stream::iter([Ok(pin_json)]).boxed())];
        let (first, rest) = car.into_future().await;
        if let Some(first) = first {
            files.push(("content.car", stream::iter([first]).chain(rest).boxed()));
        }
        let files = Files {
            rest: files.into_iter(),
            current: stream::empty().boxed(),
        };

        let written = self
            .optional(Method::POST, target, Payload::Files(Box::new(files)))
            .await?;
        written.ok_or_else(no_document)
    }
}

/// An upload of files whose content comes from streams.
struct Files {
    rest: std::vec::IntoIter<(&'static str, api::Items<Bytes>)>,
    current: api::Items<Bytes>,
}

#[async_trait]
impl Upload for Files {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        let Some((name, content)) = self.rest.next() else {
            return Ok(None);
        };

        self.current = content;
        Ok(Some(Entry {
            path: name.into(),
            kind: EntryKind::File,
            abspath: None,
        }))
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        self.current.try_next().await
    }
}
