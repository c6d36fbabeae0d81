//! Framing of messages on a stream: a 4-byte big-endian length followed by that many bytes.

use std::io;

use bytes::Bytes;
use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Reads one frame. Returns `None` if the stream ends cleanly before the frame starts.
pub(super) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    max_bytes: usize,
) -> io::Result<Option<Bytes>> {
    let mut prefix = [0; 4];
    let mut n_read = 0;
    while n_read < prefix.len() {
        match stream.read(&mut prefix[n_read..]).await? {
            0 if n_read == 0 => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => n_read += n,
        }
    }

    let length = usize::try_from(u32::from_be_bytes(prefix)).unwrap_or(usize::MAX);
    if length > max_bytes {
        return Err(io::Error::other(format!(
            "a message of {length} bytes; {max_bytes} is the most"
        )));
    }

    // The buffer grows as bytes arrive, so a false length prefix cannot force a large allocation.
    let mut message = Vec::with_capacity(length.min(64 << 10));
    (&mut *stream)
        .take(length as u64)
        .read_to_end(&mut message)
        .await?;
    if message.len() < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(message.into()))
}

/// Writes one frame. The caller must flush the stream.
pub(super) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> io::Result<()> {
    let length = u32::try_from(message.len());
    let length =
        length.map_err(|_| io::Error::other(format!("a message of {} bytes", message.len())))?;

    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(message).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_round_trip_and_truncated_or_oversized_frames_fail() {
        let mut sent = Vec::new();
        for message in [&b"one"[..], b"", b"three"] {
            write(&mut sent, message).await.unwrap();
        }
        let mut stream = &sent[..];
        assert_eq!(read(&mut stream, 5).await.unwrap().unwrap(), "one");
        assert_eq!(read(&mut stream, 5).await.unwrap().unwrap(), "");
        assert!(
            read(&mut stream, 4).await.is_err(),
            "the frame exceeds the limit"
        );
        assert!(
            read(&mut &sent[..5], 9).await.is_err(),
            "the body is truncated"
        );
        assert!(
            read(&mut &sent[..2], 9).await.is_err(),
            "the length prefix is truncated"
        );
        assert!(read(&mut &b""[..], 9).await.unwrap().is_none());
        assert!(
            read(&mut &[0x7f, 0xff, 0xff, 0xff, 1][..], usize::MAX)
                .await
                .is_err()
        );
    }
}
