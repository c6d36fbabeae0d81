//! Framing of bitswap messages: each message is prefixed with its length as a varint.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use futures::io::BufReader;
use futures::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use wire::bitswap_pb::MAX_MESSAGE_BYTES;

use super::Stream;
use crate::streams::Activity;
use crate::{Admission, Permit, Quota};

/// Quotas for the bytes of messages that have been read but not yet processed.
const TRUSTED_BYTES: Quota = Quota::each(4 * MAX_MESSAGE_BYTES);
const UNTRUSTED_BYTES: Quota = Quota {
    per_peer: MAX_MESSAGE_BYTES,
    total: 4 * MAX_MESSAGE_BYTES,
};

/// Messages up to this size do not count against the memory quotas. Followers share their quota
/// with all other untrusted peers, which could otherwise delay a follower's small wantlists.
const SMALL_MESSAGE_BYTES: usize = 4096;

/// Timeout for reading a message after its first byte. There is no limit on the idle time between
/// messages. Go has none here either, but gives up writing after two minutes. The third minute is
/// for the bytes that are under way by then.
const READ_TIMEOUT: Duration = Duration::from_secs(180);

/// Timeout for writing a message. Go peers allow two minutes for large messages.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// Size of the read buffer. A message that fits into the buffer needs only one read.
const BUFFER_BYTES: usize = 4096;

/// Limits the memory that the unprocessed messages of one peer may use.
#[derive(Clone)]
pub(super) struct Allowance {
    pub(super) admission: Arc<Admission>,
    pub(super) peer: PeerId,
    pub(super) is_trusted: bool,
}

/// The bytes that one message takes from its sender's [`Allowance`]. They are released once the
/// message is processed.
pub(super) struct Budget {
    _permit: Option<Permit>,
}

/// Creates the byte quotas that all bitswap readers of a swarm share.
pub(super) fn admission() -> Arc<Admission> {
    Arc::new(Admission::new(TRUSTED_BYTES, UNTRUSTED_BYTES))
}

impl Allowance {
    /// Creates the allowance of a single trusted peer, for tests.
    #[cfg(test)]
    pub(super) fn new() -> Self {
        Self {
            admission: admission(),
            peer: PeerId::random(),
            is_trusted: true,
        }
    }

    async fn take(&self, n_bytes: usize) -> io::Result<Budget> {
        if n_bytes <= SMALL_MESSAGE_BYTES {
            return Ok(Budget { _permit: None });
        }

        let permit = self
            .admission
            .admit(self.peer, self.is_trusted, n_bytes)
            .await;
        Ok(Budget {
            _permit: Some(permit.ok_or(io::ErrorKind::QuotaExceeded)?),
        })
    }
}

/// Reads length-prefixed messages from a stream.
pub(super) struct Reader<R> {
    stream: BufReader<R>,
    allowance: Allowance,
    timeout: Duration,
    activity: Arc<Activity>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(stream: R, allowance: Allowance, activity: Arc<Activity>) -> Self {
        let stream = BufReader::with_capacity(BUFFER_BYTES, stream);
        Self {
            stream,
            allowance,
            timeout: READ_TIMEOUT,
            activity,
        }
    }

    /// Returns the next message, or `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> io::Result<Option<(Vec<u8>, Budget)>> {
        let Some(first) = self.byte().await? else {
            return Ok(None);
        };

        let _transfer = self.activity.begin();
        let read = tokio::time::timeout(self.timeout, self.rest(first)).await;
        read.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
            .map(Some)
    }

    async fn rest(&mut self, first: u8) -> io::Result<(Vec<u8>, Budget)> {
        let n_bytes = self.length(first).await?;
        let budget = self.allowance.take(n_bytes).await?;
        let mut message = vec![0; n_bytes];
        self.stream.read_exact(&mut message).await?;
        Ok((message, budget))
    }

    async fn length(&mut self, first: u8) -> io::Result<usize> {
        let mut length = 0;
        let mut byte = first;
        let mut shift = 0;

        loop {
            length |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }

            shift += 7;
            // A varint of more than four bytes always exceeds the message size limit.
            if shift > 21 {
                length = usize::MAX;
                break;
            }
            byte = self.byte().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        }

        if length > MAX_MESSAGE_BYTES {
            let reason = format!("a message of more than {MAX_MESSAGE_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(length)
    }

    async fn byte(&mut self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        Ok((self.stream.read(&mut byte).await? == 1).then_some(byte[0]))
    }
}

/// Writes a message that already has its length prefix.
pub(super) async fn write(stream: &mut Stream, message: &[u8]) -> io::Result<()> {
    let written = async {
        stream.write_all(message).await?;
        stream.flush().await
    };
    tokio::time::timeout(WRITE_TIMEOUT, written)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, TryStreamExt as _};

    use super::*;

    async fn read(bytes: &[u8]) -> io::Result<Vec<Vec<u8>>> {
        let mut reader = Reader::new(bytes, Allowance::new(), Arc::default());
        let mut messages = Vec::new();
        while let Some((message, _)) = reader.next().await? {
            messages.push(message);
        }
        Ok(messages)
    }

    #[tokio::test]
    async fn messages_are_split_by_length_prefix() {
        let long = [&[0x80, 0x02][..], &[7; 256]].concat();
        let stream = [&[2, 10, 0, 0][..], &long, &[1, 9]].concat();
        assert_eq!(
            read(&stream).await.unwrap(),
            [vec![10, 0], vec![], vec![7; 256], vec![9]]
        );
        assert_eq!(
            read(&[3, 1, 2]).await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
        assert_eq!(
            read(&[0x80]).await.unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
        for too_long in [
            &[0x81, 0x80, 0x80, 0x02][..],
            &[0xff; 12],
            &[0x80, 0x80, 0x80, 0x80, 1],
        ] {
            assert_eq!(
                read(too_long).await.unwrap_err().kind(),
                io::ErrorKind::InvalidData
            );
        }
    }

    #[tokio::test]
    async fn stalled_message_times_out_and_releases_quota() {
        let allowance = Allowance::new();
        let head = [0x80, 0x80, 0x80, 0x02];
        let stalled = |n_head| {
            let never = futures::stream::pending::<io::Result<Vec<u8>>>();
            let stream = head[..n_head].chain(never.into_async_read());
            let mut reader = Reader::new(stream, allowance.clone(), Arc::default());
            reader.timeout = Duration::from_millis(50);
            async move { reader.next().await.map(|_| ()) }
        };
        for n_head in [1, 4] {
            for end in futures::future::join_all((0..8).map(|_| stalled(n_head))).await {
                assert_eq!(end.unwrap_err().kind(), io::ErrorKind::TimedOut);
            }
        }
        assert!(
            allowance
                .take(TRUSTED_BYTES.per_peer)
                .now_or_never()
                .is_some()
        );
    }
}
