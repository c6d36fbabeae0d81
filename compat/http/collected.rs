//! The response to an upload with `stream-channels=false`: one JSON array, which is sent at the end.

use bytes::Bytes;
use cluster_types::api::Error;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use http_body::Frame;

use crate::admission::Spool;
use crate::respond::{self, Body, BodyError, MAX_COLLECTED_BYTES, Response};

/// The array is spooled in pieces of about this size.
const PIECE_BYTES: usize = 32 << 10;

/// A JSON array that is being collected.
pub struct CollectedArray {
    pieces: Spool,
    last_piece: Vec<u8>,
    max_bytes: usize,
}

impl Default for CollectedArray {
    fn default() -> Self {
        Self {
            pieces: Spool::default(),
            last_piece: Vec::new(),
            max_bytes: MAX_COLLECTED_BYTES,
        }
    }
}

impl CollectedArray {
    fn n_bytes(&self) -> usize {
        self.pieces.n_bytes() + self.last_piece.len()
    }

    /// Appends an element, which is given as JSON.
    pub async fn push(&mut self, element: &[u8]) -> Result<(), Error> {
        let separator = if self.n_bytes() == 0 { b'[' } else { b',' };
        self.last_piece.push(separator);
        self.last_piece.extend_from_slice(element);
        if self.n_bytes() > self.max_bytes {
            return Err(Error::bad_request(format!(
                "the answer has more than {} bytes: ask for stream-channels=true",
                self.max_bytes
            )));
        }

        if self.last_piece.len() >= PIECE_BYTES {
            let piece = Bytes::copy_from_slice(&self.last_piece);
            self.last_piece.clear();
            let pushed = self.pieces.push(piece).await;
            pushed.map_err(|cause| Error::internal(cause.to_string()))?;
        }
        Ok(())
    }

    /// Returns the response. As in Go, an array without elements is `null`.
    pub fn into_response(mut self) -> Response {
        if self.n_bytes() == 0 {
            return respond::document(StatusCode::OK, "null\n");
        }

        self.last_piece.extend_from_slice(b"]\n");
        if self.pieces.n_bytes() == 0 {
            return respond::document(StatusCode::OK, self.last_piece);
        }

        let last_piece = stream::iter([Ok(Bytes::from(self.last_piece))]);
        let pieces = self.pieces.into_stream().chain(last_piece);
        let frames = pieces.map_ok(Frame::data).map_err(BodyError::from);
        respond::with_json_body(StatusCode::OK, Body::frames(frames))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn array_of_any_length_is_json() {
        for n_elements in [1, 2, 50_000] {
            let mut array = CollectedArray::default();
            for n in 0..n_elements {
                array.push(n.to_string().as_bytes()).await.unwrap();
            }

            let body = array.into_response().into_body().collect().await.unwrap();
            let parsed: Vec<u32> = serde_json::from_slice(&body.to_bytes()).unwrap();
            assert!(parsed.into_iter().eq(0..n_elements));
        }
    }

    #[tokio::test]
    async fn array_is_bounded() {
        let mut array = CollectedArray {
            max_bytes: 8,
            ..CollectedArray::default()
        };
        array.push(b"123").await.unwrap();
        array.push(b"456").await.unwrap();
        array.push(b"7").await.unwrap_err();
    }
}
