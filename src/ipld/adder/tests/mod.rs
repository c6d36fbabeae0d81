//! End-to-end tests of the importer, and their shared helpers.

mod behaviour;
mod blocks;
mod car_versions;
mod cars;
mod kubo;
mod omissions;
mod options;
mod rabin;
mod random_uploads;
mod rows;
mod shards;
mod small_hamts;
mod vectors;

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::api::{self, Entry, EntryKind, Upload};
use cluster_types::{AddParams, AddedOutput, Cid, PinOptions};
use futures::StreamExt;
use test_recipes::entry;

use super::fake_host::FakeHost;
use super::{Error, import};

/// Returns the add parameters of a request without a query string.
fn params() -> AddParams {
    AddParams {
        options: PinOptions::default(),
        ..AddParams::default()
    }
}

/// An entry of a test upload.
#[derive(Debug, Clone)]
enum Item {
    File(&'static str, Bytes),
    Dir(&'static str),
}

fn file(path: &'static str, content: impl Into<Bytes>) -> Item {
    Item::File(path, content.into())
}

/// An in-memory upload that returns file content in pieces of varying length.
struct MemoryUpload {
    entries: VecDeque<(Entry, Bytes)>,
    current: Bytes,
    n_reads: usize,
    /// An error to return after the last entry, instead of ending normally.
    end: Option<api::Error>,
}

impl MemoryUpload {
    fn new(entries: impl IntoIterator<Item = (Entry, Bytes)>) -> Self {
        Self {
            entries: entries.into_iter().collect(),
            current: Bytes::new(),
            n_reads: 0,
            end: None,
        }
    }

    fn of(items: &[Item]) -> Self {
        Self::new(items.iter().map(|item| match item {
            Item::File(path, content) => (entry(path.as_bytes(), EntryKind::File), content.clone()),
            Item::Dir(path) => (entry(path.as_bytes(), EntryKind::Directory), Bytes::new()),
        }))
    }
}

#[async_trait]
impl Upload for MemoryUpload {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        match self.entries.pop_front() {
            Some((entry, content)) => {
                self.current = content;
                Ok(Some(entry))
            }
            None => self.end.take().map_or(Ok(None), Err),
        }
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        if self.current.is_empty() {
            return Ok(None);
        }
        self.n_reads += 1;
        let n = [1, 4096, 65536, 300_000, 17][self.n_reads % 5].min(self.current.len());
        Ok(Some(self.current.split_to(n)))
    }
}

/// Runs an import and returns its events and its final error, if any.
async fn add(
    params: AddParams,
    upload: MemoryUpload,
    host: &Arc<FakeHost>,
) -> (Vec<AddedOutput>, Option<Error>) {
    let mut events = Vec::new();
    let mut stream = import(params, Default::default(), Box::new(upload), host.clone())
        .map(|event| event.map(|event| event.output));
    while let Some(item) = stream.next().await {
        match item {
            Ok(event) => events.push(event),
            Err(error) => return (events, Some(error)),
        }
    }
    (events, None)
}

/// Formats each event as a line with its name, CID and size. Progress events are formatted as
/// `name … bytes`.
fn lines(events: &[AddedOutput]) -> String {
    events
        .iter()
        .map(|event| match event.cid {
            Some(cid) => format!("{:?} {cid} {}\n", event.name, event.size),
            None => format!("{:?} … {}\n", event.name, event.bytes),
        })
        .collect()
}

/// Returns the pinned CIDs in the order in which they were pinned.
fn pinned(host: &FakeHost) -> Vec<Cid> {
    host.recorded().pins.iter().map(|pin| pin.cid).collect()
}
