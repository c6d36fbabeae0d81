//! The one place in which a server collects a body, so that each is charged to `memory_limit`.
//!
//! A long body is read only once there is memory for it. The request keeps that memory until its
//! response is complete, because its handler holds what it has decoded.

use bytes::Bytes;
use cluster_types::api::{self, Upload};
use futures::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, Limited, StreamBody};

use super::client::Client;
use super::gate::{TRANSFER_BYTES, hold};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A body up to this size costs no more than its connection, so it never waits.
const FREE_BYTES: usize = 16 << 10;

/// A body that is decoded takes up to this multiple of its length, if it has many short strings.
const DECODED_SIZE_FACTOR: u64 = 16;

/// Reads a body of up to `limit` bytes.
#[expect(
    clippy::disallowed_methods,
    reason = "this function reserves the memory"
)]
pub async fn read_whole<B>(body: B, limit: usize) -> Result<Bytes, BoxError>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let n_announced = body.size_hint().exact().unwrap_or(0).min(limit as u64) as usize;
    let mut body = std::pin::pin!(Limited::new(body, limit));
    let mut whole = Vec::new();

    loop {
        reserve_for(n_announced.max(whole.len())).await;

        let Some(frame) = body.frame().await else {
            return Ok(whole.into());
        };
        if let Some(data) = frame?.data_ref() {
            whole.extend_from_slice(data);
        }
    }
}

/// Reads the current file of an upload. Returns `None` if it has more than `limit` bytes.
pub async fn read_part(upload: &mut dyn Upload, limit: usize) -> api::Result<Option<Bytes>> {
    let mut whole = Vec::new();
    while let Some(piece) = upload.read().await? {
        let n_bytes = whole.len() + piece.len();
        if n_bytes > limit {
            return Ok(None);
        }

        reserve_for(n_bytes).await;
        whole.extend_from_slice(&piece);
    }
    Ok(Some(whole.into()))
}

/// Passes on a body that may stay open for long while it is short. Once it is long, it waits for
/// the memory of a transfer. Any task may read the result.
pub fn charged_when_long<B>(body: B) -> impl http_body::Body<Data = Bytes, Error = B::Error> + Send
where
    B: http_body::Body<Data = Bytes, Error: Send> + Send,
{
    let mut uncharged = Client::current();
    let mut n_bytes = 0_usize;

    StreamBody::new(BodyStream::new(body).then(move |frame| {
        let data = frame.as_ref().ok().and_then(Frame::data_ref);
        n_bytes = n_bytes.saturating_add(data.map_or(0, Bytes::len));
        let due = uncharged.take_if(|_| n_bytes > FREE_BYTES);

        async move {
            if let Some(client) = due {
                client.scope(hold(TRANSFER_BYTES)).await;
            }
            frame
        }
    }))
}

/// Waits until the current request may hold and decode this much of its body.
pub(crate) async fn reserve_for(n_bytes: usize) {
    if n_bytes <= FREE_BYTES {
        return;
    }

    if let Some(memory) = Client::current().and_then(|client| client.body_memory()) {
        // Few requests get here, so the others need no room for this future.
        let reserved = Box::pin(memory.reserve(n_bytes as u64 * DECODED_SIZE_FACTOR));
        let _kept_by_the_request = reserved.await;
    }
}
