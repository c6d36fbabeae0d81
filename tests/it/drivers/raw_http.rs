//! A raw HTTP/1.1 client for a peer's Unix sockets. It can send malformed requests and reads
//! response trailers.

use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// Timeout for one request and its response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Everything that the server sent before closing the connection.
#[derive(Debug, Default)]
pub(crate) struct RawResponse {
    /// The status code, or 0 if there was no response.
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
    /// Value of the `X-Stream-Error` trailer of a chunked response.
    pub(crate) trailer_error: Option<String>,
    /// False if a chunked body ended without its terminating chunk.
    pub(crate) is_complete: bool,
}

impl RawResponse {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        let Some(end) = find(bytes, b"\r\n\r\n") else {
            return Self {
                head: String::from_utf8_lossy(bytes).into_owned(),
                ..Self::default()
            };
        };
        let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
        let status = head
            .get(9..12)
            .and_then(|digits| digits.parse().ok())
            .unwrap_or_default();
        let mut rest = &bytes[end + 4..];
        if !head
            .to_ascii_lowercase()
            .contains("transfer-encoding: chunked")
        {
            let body = String::from_utf8_lossy(rest).into_owned();
            return Self {
                status,
                head,
                body,
                trailer_error: None,
                is_complete: true,
            };
        }
        let mut body = Vec::new();
        let mut response = Self {
            status,
            head,
            ..Self::default()
        };
        while let Some(line) = find(rest, b"\r\n") {
            let size = std::str::from_utf8(&rest[..line]).ok();
            let Some(size) = size.and_then(|size| usize::from_str_radix(size, 16).ok()) else {
                break;
            };
            rest = &rest[line + 2..];
            if size == 0 {
                let trailers = String::from_utf8_lossy(rest);
                let trailer_error = trailers
                    .lines()
                    .find_map(|line| line.strip_prefix("X-Stream-Error: "));
                response.trailer_error = trailer_error.map(str::to_owned);
                response.is_complete = true;
                break;
            }
            body.extend_from_slice(&rest[..size.min(rest.len())]);
            rest = rest.get(size + 2..).unwrap_or_default();
        }
        response.body = String::from_utf8_lossy(&body).into_owned();
        response
    }

    /// Returns the error from the body of a failed response or from the trailer, or `None` on
    /// success.
    pub(crate) fn failure(&self) -> Option<&str> {
        match (self.status, &self.trailer_error) {
            (400.., _) => Some(&self.body),
            (_, trailer_error) => trailer_error.as_deref(),
        }
    }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes
        .windows(wanted.len())
        .position(|window| window == wanted)
}

/// A request body and its framing.
pub(crate) enum Body {
    /// Bytes sent with a `Content-Length` header.
    Fixed(Vec<u8>),
    /// Bytes sent in chunks of the given size.
    Chunks(Vec<u8>, usize),
    /// A chunked body generated while it is sent: `start`, then `piece(n)` for each `n` below
    /// `times`, then `end`.
    Repeated {
        start: Vec<u8>,
        piece: fn(usize) -> Vec<u8>,
        times: usize,
        end: Vec<u8>,
    },
    /// Bytes sent verbatim, with `lines` as the framing headers.
    Framed { lines: &'static str, bytes: Vec<u8> },
}

/// Sends a `POST` request while concurrently reading the response, until the connection closes.
pub(crate) async fn exchange(
    socket: &Path,
    target: &str,
    content_type: &str,
    body: &Body,
) -> RawResponse {
    let stream = UnixStream::connect(socket).await.unwrap();
    let (mut read, mut write) = stream.into_split();
    let lines = match body {
        Body::Fixed(bytes) => format!("Content-Length: {}\r\n", bytes.len()),
        Body::Chunks(..) | Body::Repeated { .. } => "Transfer-Encoding: chunked\r\n".into(),
        Body::Framed { lines, .. } => (*lines).into(),
    };
    let content_type = if content_type.is_empty() {
        String::new()
    } else {
        format!("Content-Type: {content_type}\r\n")
    };
    let head = format!(
        "POST {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{content_type}{lines}\r\n"
    );
    let send = async {
        write.write_all(head.as_bytes()).await?;
        match body {
            Body::Fixed(bytes) | Body::Framed { bytes, .. } => write.write_all(bytes).await?,
            Body::Chunks(bytes, size) => {
                for piece in bytes.chunks(*size) {
                    write.write_all(&chunk(piece)).await?;
                }
                write.write_all(b"0\r\n\r\n").await?;
            }
            Body::Repeated {
                start,
                piece,
                times,
                end,
            } => {
                write.write_all(&chunk(start)).await?;
                for n in 0..*times {
                    write.write_all(&chunk(&piece(n))).await?;
                }
                write.write_all(&chunk(end)).await?;
                write.write_all(b"0\r\n\r\n").await?;
            }
        }
        if let Body::Framed { .. } = body {
            // Close the write side, so that the server does not wait for the rest of a truncated
            // body.
            write.shutdown().await?;
        }
        std::io::Result::Ok(())
    };
    let receive = async {
        let mut bytes = Vec::new();
        let _ = read.read_to_end(&mut bytes).await;
        bytes
    };
    // Sending and receiving run concurrently, because a server may respond before it has read the
    // whole request.
    let both = async {
        let (_, bytes) = tokio::join!(send, receive);
        bytes
    };
    let bytes = tokio::time::timeout(TIMEOUT, both)
        .await
        .unwrap_or_else(|_| panic!("{target} timed out"));
    RawResponse::parse(&bytes)
}

fn chunk(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_empty() {
        return Vec::new();
    }
    [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}
