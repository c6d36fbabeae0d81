//! A client TLS handshake that reports whether a non-TLS server speaks plain HTTP.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::client::{Client, error_text, is_not_tls};
use crate::stream::{Given, Stream};
use crate::writes_through;

/// The first bytes of every plain HTTP response.
const HTTP: &[u8] = b"HTTP/";

/// A failed TLS handshake of a client. The messages are those of Go's `net/http` and `crypto/tls`.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The port serves plain HTTP.
    #[error("http: server gave HTTP response to HTTPS client")]
    PlainPort,
    /// The server speaks neither TLS nor HTTP.
    #[error("tls: first record does not look like a TLS handshake")]
    NotTls,
    #[error("net/http: TLS handshake timeout")]
    TimedOut,
    /// The connection broke, or one side refused the other.
    #[error("{}", error_text(.0))]
    Failed(io::Error),
}

/// Performs a TLS handshake with the server `host`.
pub(crate) async fn dial(
    tls: &Client,
    host: &str,
    stream: Stream,
) -> Result<Stream, HandshakeError> {
    let is_http = Arc::new(AtomicBool::new(false));
    let sniffer = HttpSniffer {
        stream,
        has_read: false,
        is_http: Arc::clone(&is_http),
    };
    let stream = Stream::Given(Given(Box::new(sniffer)));

    match tls.connect(host, stream).await {
        Ok(stream) => Ok(Stream::Tls(Box::new(stream))),
        Err(error) if !is_not_tls(&error) => Err(HandshakeError::Failed(error)),
        // rustls does not say what it has received in place of a TLS record.
        Err(_) if is_http.load(Ordering::Relaxed) => Err(HandshakeError::PlainPort),
        Err(_) => Err(HandshakeError::NotTls),
    }
}

/// A stream wrapper that records whether the first bytes it reads look like an HTTP response.
struct HttpSniffer {
    stream: Stream,
    has_read: bool,
    is_http: Arc<AtomicBool>,
}

impl AsyncRead for HttpSniffer {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;

        let piece = &buf.filled()[before..];
        if !self.has_read && !piece.is_empty() {
            self.has_read = true;
            let n = piece.len().min(HTTP.len());
            self.is_http
                .store(piece[..n] == HTTP[..n], Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

writes_through!(HttpSniffer, stream);

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;

    use super::*;

    /// Returns the client's handshake error when the server replies to the ClientHello with the
    /// given bytes.
    async fn refusal(response: &'static [u8]) -> String {
        let (here, mut there) = UnixStream::pair().unwrap();
        let server = async {
            let mut hello = [0; 1024];
            assert!(there.read(&mut hello).await.unwrap() > 0);
            there.write_all(response).await.unwrap();
            there.shutdown().await.unwrap();
        };
        let tls = Client::unchecking().unwrap();
        let (handshake, ()) = tokio::join!(dial(&tls, "localhost", Stream::Unix(here)), server);
        handshake.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn handshake_error_distinguishes_http_from_other_protocols() {
        let http = "http: server gave HTTP response to HTTPS client";
        let other = "tls: first record does not look like a TLS handshake";
        assert_eq!(refusal(b"HTTP/1.0 400 Bad Request\r\n\r\n").await, http);
        assert_eq!(refusal(b"\x13/multistream/1.0.0\n").await, other);
        assert_eq!(refusal(b"220 mail.example.org ready\r\n").await, other);
        assert_eq!(refusal(b"").await, "EOF");
    }
}
