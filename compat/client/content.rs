//! The [`RestClient`] methods that list and download stored content.

use bytes::Bytes;
use cluster_types::go::query::escape_raw;
use cluster_types::{Cid, ContentEntry, ContentFormat, ContentPath};
use futures::{StreamExt as _, stream};
use http::Method;

use super::request::Payload;
use super::{Items, RestClient, Result};

impl RestClient {
    /// Describes the file or directory at `path` (`GET /content/{path}?format=stat`).
    pub async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry> {
        self.document(Method::GET, &format!("/content/{path}?format=stat"))
            .await
    }

    /// Lists a directory in the order of its DAG (`GET /content/{path}?format=ls`).
    pub async fn content_list(&self, path: &ContentPath) -> Result<Items<ContentEntry>> {
        let target = format!("/content/{path}?format=ls");
        let mut entries = self.stream::<ContentEntry>(Method::GET, target, Payload::None);

        // The first item tells whether the request has failed.
        let Some(first) = entries.next().await else {
            return Ok(stream::empty().boxed());
        };
        Ok(stream::iter([Ok(first?)]).chain(entries).boxed())
    }

    /// Downloads content (`GET /content/{path}`). A transfer that breaks ends with an error.
    pub async fn content_read(
        &self,
        path: &ContentPath,
        format: ContentFormat,
    ) -> Result<Items<Bytes>> {
        let (query, payload) = match format {
            ContentFormat::File {
                length: Some(0), ..
            } => return Ok(stream::empty().boxed()),
            ContentFormat::File {
                offset: 0,
                length: None,
            } => (String::new(), Payload::None),
            ContentFormat::File { offset, length } => {
                let last = length.map(|length| offset.saturating_add(length - 1).to_string());
                let range = format!("bytes={offset}-{}", last.unwrap_or_default());
                (String::new(), Payload::Range(range))
            }
            ContentFormat::Tar { name } => (
                format!("?format=tar&filename={}", escape_raw(&name)),
                Payload::None,
            ),
            ContentFormat::Car => ("?format=car".to_owned(), Payload::None),
            ContentFormat::Blocks(cids) => {
                let cids: Vec<String> = cids.iter().map(Cid::to_string).collect();
                (
                    format!("?format=car&blocks={}", cids.join(",")),
                    Payload::None,
                )
            }
            ContentFormat::Raw => ("?format=raw".to_owned(), Payload::None),
        };

        self.download(&format!("/content/{path}{query}"), payload)
            .await
    }

    /// Downloads the blocks of a UnixFS tree as a CAR file, depth-first and with repetitions
    /// (`GET /content/{path}?format=tree`). It starts at the block that the link numbers `from`
    /// lead to.
    pub async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<Bytes>> {
        let from: Vec<String> = from.iter().map(u32::to_string).collect();
        let target = format!("/content/{path}?format=tree&from={}", from.join("."));
        self.download(&target, Payload::None).await
    }
}
