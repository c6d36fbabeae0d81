//! Splits the streamed output of a command into lines.

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;

use crate::{Error, Items};

/// Maximum length of one line of a daemon's output.
const MAX_LINE_BYTES: usize = 1 << 20;

/// Yields the lines of `body` with their line feeds. The last line may lack one.
pub fn lines(body: Items<Bytes>) -> Items<Bytes> {
    let lines = stream::try_unfold(
        (body.fuse(), BytesMut::new()),
        |(mut body, mut buffer)| async move {
            let mut n_searched = 0;
            loop {
                if let Some(at) = buffer[n_searched..].iter().position(|byte| *byte == b'\n') {
                    let line = buffer.split_to(n_searched + at + 1).freeze();
                    return Ok(Some((line, (body, buffer))));
                }

                n_searched = buffer.len();
                if n_searched > MAX_LINE_BYTES {
                    let text =
                        format!("the IPFS daemon sent a line of more than {MAX_LINE_BYTES} bytes");
                    return Err(Error::internal(text));
                }

                match body.try_next().await? {
                    Some(chunk) => buffer.extend_from_slice(&chunk),
                    None if buffer.is_empty() => return Ok(None),
                    None => return Ok(Some((buffer.split().freeze(), (body, buffer)))),
                }
            }
        },
    );
    lines.boxed()
}

/// Parses one line of a daemon's output as JSON.
pub fn parse_line<T: DeserializeOwned>(line: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(line).map_err(|cause| {
        Error::internal(format!(
            "cannot read the output of the IPFS daemon: {cause}"
        ))
    })
}

/// Parses each line of `body` as JSON.
pub fn documents<T: DeserializeOwned + Send + 'static>(body: Items<Bytes>) -> Items<T> {
    lines(body).map(|line| parse_line(&line?)).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn split(text: &[u8], chunk_bytes: usize) -> Result<Vec<Bytes>, Error> {
        let chunks: Vec<Bytes> = text
            .chunks(chunk_bytes)
            .map(Bytes::copy_from_slice)
            .collect();
        lines(stream::iter(chunks).map(Ok).boxed())
            .try_collect()
            .await
    }

    #[tokio::test]
    async fn lines_do_not_depend_on_chunk_boundaries() {
        for chunk_bytes in 1..12 {
            assert_eq!(
                split(b"ab\n\ncde\nf", chunk_bytes).await.unwrap(),
                ["ab\n", "\n", "cde\n", "f"]
            );
        }
    }

    #[tokio::test]
    async fn endless_line_is_an_error() {
        assert!(split(&vec![b'x'; 2 * MAX_LINE_BYTES], 4096).await.is_err());
    }
}
