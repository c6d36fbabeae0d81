//! A client stream that reads a long response in large batches, like interrupt coalescing in a
//! network driver.
//!
//! Kubo writes file content 4 KiB at a time, and every write wakes the reader. These wakeups cost
//! more than copying the data. So if a long and fast response has drained the socket, the socket
//! leaves the runtime's poller for a millisecond, and the kernel collects the next batch. Short or
//! slow responses are never delayed.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;

use super::stream::Stream;

/// A response counts as long after this many bytes.
pub(super) const BULK_BYTES: usize = 1 << 20;

/// Minimum number of bytes between two pauses, so that a slow response is rarely paused.
const MIN_BATCH_BYTES: usize = 64 << 10;

const PAUSE: Duration = Duration::from_millis(1);

/// A stream that pauses between the batches of a long response. Only TCP connections are paused.
#[derive(Debug)]
pub(super) struct Paced {
    state: State,
    /// Number of bytes that must be read before the next pause.
    n_until_pause: usize,
}

#[derive(Debug)]
enum State {
    Active(Stream),
    Paused(std::net::TcpStream, Pin<Box<Sleep>>),
    /// The socket was closed because it could not leave or rejoin the poller.
    Closed,
}

impl Paced {
    pub(super) fn new(stream: Stream) -> Self {
        Self {
            state: State::Active(stream),
            n_until_pause: BULK_BYTES,
        }
    }

    /// Ends a pause, if there is one, and returns the stream.
    fn resume(&mut self) -> io::Result<Pin<&mut Stream>> {
        if matches!(self.state, State::Paused(..))
            && let State::Paused(socket, _) = std::mem::replace(&mut self.state, State::Closed)
        {
            self.state = State::Active(Stream::Tcp(TcpStream::from_std(socket)?));
        }

        match &mut self.state {
            State::Active(stream) => Ok(Pin::new(stream)),
            State::Paused(..) | State::Closed => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    fn pause(&mut self) -> io::Result<()> {
        self.n_until_pause = MIN_BATCH_BYTES;
        self.state = match std::mem::replace(&mut self.state, State::Closed) {
            State::Active(Stream::Tcp(socket)) => {
                State::Paused(socket.into_std()?, Box::pin(tokio::time::sleep(PAUSE)))
            }
            other => other,
        };
        Ok(())
    }

    /// Returns the stream for a write. Only a response that follows the last write is paced.
    fn for_writing(&mut self) -> io::Result<Pin<&mut Stream>> {
        self.n_until_pause = BULK_BYTES;
        self.resume()
    }
}

impl AsyncRead for Paced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            if let State::Paused(_, pause) = &mut self.state {
                ready!(pause.as_mut().poll(cx));
            }

            let n_before = buf.filled().len();
            let read = self.resume()?.poll_read(cx, buf);
            self.n_until_pause = self
                .n_until_pause
                .saturating_sub(buf.filled().len() - n_before);

            // A task that has used up its budget must yield, although the socket may have more
            // data.
            let is_pause_due = read.is_pending() && self.n_until_pause == 0;
            if !is_pause_due || !tokio::task::coop::has_budget_remaining() {
                return read;
            }

            self.pause()?;
        }
    }
}

impl AsyncWrite for Paced {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.for_writing()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.for_writing()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        !matches!(&self.state, State::Active(stream) if !stream.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Active(stream) => Pin::new(stream).poll_flush(cx),
            // A TCP socket has nothing to flush.
            State::Paused(..) | State::Closed => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.for_writing()?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Transfers `n_bytes` from the server, and returns whether the client pauses once it has
    /// drained its socket.
    async fn pauses_after(n_bytes: usize, client: &mut Paced, server: &mut TcpStream) -> bool {
        let sent: Vec<u8> = (0..n_bytes).map(|i| (i % 251) as u8).collect();
        let mut received = vec![0; n_bytes];
        tokio::try_join!(server.write_all(&sent), client.read_exact(&mut received)).unwrap();
        assert!(received == sent);
        tokio::task::yield_now().await;
        assert!(client.read(&mut [0]).now_or_never().is_none());
        matches!(client.state, State::Paused(..))
    }

    #[tokio::test]
    async fn only_a_long_response_is_paused_and_the_connection_stays_usable() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let mut client = Paced::new(Stream::Tcp(socket));
        let mut server = listener.accept().await.unwrap().0;
        for (n_bytes, is_paused) in [
            (BULK_BYTES - 1, false),
            (BULK_BYTES, true),
            (BULK_BYTES - 1, false),
        ] {
            client.write_u8(7).await.unwrap();
            assert_eq!(server.read_u8().await.unwrap(), 7);
            assert_eq!(
                pauses_after(n_bytes, &mut client, &mut server).await,
                is_paused,
                "{n_bytes}"
            );
        }
        pauses_after(8 * BULK_BYTES, &mut client, &mut server).await;
        drop(server);
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    }
}
