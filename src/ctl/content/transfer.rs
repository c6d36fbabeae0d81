//! Streams one stored file, and continues with a range request when the transfer breaks.

use std::time::Duration;

use bytes::Bytes;
use cluster_client::{self as client, Items, RestClient};
use cluster_types::backoff::Policy;
use cluster_types::{ContentFormat, ContentPath};
use futures::TryStreamExt as _;
use tokio::time::{sleep, timeout};

/// How often a request is repeated without progress.
const MAX_RETRIES: u32 = 4;
/// The pauses before those retries.
const BACKOFF: Policy = Policy::new(Duration::from_millis(250), Duration::from_secs(2));
/// How long a response may pause before its connection counts as broken. A peer gives up on a block
/// sooner.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Counts the failures of a request since it last made progress.
#[derive(Default)]
pub(super) struct Retries {
    n_failed: u32,
}

impl Retries {
    /// Waits until the request should be repeated, or returns `error` if it should not.
    pub(super) async fn wait(&mut self, error: client::Error) -> client::Result<()> {
        let is_transient = matches!(error.code, 0 | 429 | 502..=504);
        if !is_transient || self.n_failed >= MAX_RETRIES {
            return Err(error);
        }

        sleep(BACKOFF.delay(self.n_failed)).await;
        self.n_failed += 1;
        Ok(())
    }
}

/// The download of a file.
pub(super) struct Transfer<'a> {
    client: &'a RestClient,
    path: ContentPath,
    /// The position of the next byte.
    offset: u64,
    response: Option<Items<Bytes>>,
}

impl<'a> Transfer<'a> {
    pub(super) fn new(client: &'a RestClient, path: ContentPath) -> Self {
        Self {
            client,
            path,
            offset: 0,
            response: None,
        }
    }

    /// Returns the next bytes, or `None` once all have arrived.
    pub(super) async fn next(&mut self) -> client::Result<Option<Bytes>> {
        let mut retries = Retries::default();
        loop {
            match self.read().await {
                Ok(piece) => {
                    self.offset += piece.as_ref().map_or(0, |piece| piece.len() as u64);
                    return Ok(piece);
                }
                Err(error) => {
                    self.response = None;
                    retries.wait(error).await?;
                }
            }
        }
    }

    async fn read(&mut self) -> client::Result<Option<Bytes>> {
        let response = match &mut self.response {
            Some(response) => response,
            none => {
                let format = ContentFormat::File {
                    offset: self.offset,
                    length: None,
                };
                none.insert(self.client.content_read(&self.path, format).await?)
            }
        };
        next_piece(response).await
    }
}

/// Returns the next bytes of a response. Every failure, and a long silence, counts as a broken
/// connection.
pub(super) async fn next_piece(response: &mut Items<Bytes>) -> client::Result<Option<Bytes>> {
    let broken = |cause: String| client::Error::unanswered(format!("the transfer broke: {cause}"));
    let piece = timeout(IDLE_TIMEOUT, response.try_next()).await;
    piece
        .map_err(|_| broken(format!("no data for {IDLE_TIMEOUT:?}")))?
        .map_err(|cause| broken(cause.message))
}
