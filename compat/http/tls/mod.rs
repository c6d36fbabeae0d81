//! TLS for the HTTP server and client.
//!
//! ```text
//!  key files ── pem ─── Server ── accept: first bytes ──► handshake ── conn
//!                                         └─ plain HTTP: status 400    other protocols: closed
//! ```
//!
//! - ALPN is not used. Like the Go implementation, the server only speaks HTTP/1.1.
//! - Every server handshake has a timeout, and counts towards the listener's connection limit.
//! - The cryptographic provider is passed explicitly and never installed as the process-wide
//!   default.

mod client;
mod dial;
mod p521;

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

pub use client::{Client, error_text};
pub use cluster_config::pem::key_pair;
use cluster_config::pem::{self, LOAD_ERROR};
use cluster_types::text::{ReadError, read_file};
pub use dial::HandshakeError;
pub(crate) use dial::dial;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::SingleCertAndKey;
use rustls::{ServerConfig, SupportedCipherSuite};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::debug;

use super::options::ConnOptions;
use crate::writes_through;

/// A failure to set up a TLS server or client.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file of the certificate or the private key cannot be read.
    #[error("{LOAD_ERROR}: {0}")]
    File(ReadError),
    /// The certificate or the private key is invalid.
    #[error("{LOAD_ERROR}: {0}")]
    Keys(pem::Error),
    /// rustls rejected the configuration, or the system's root certificates cannot be loaded.
    #[error("tls: {0}")]
    Library(#[from] rustls::Error),
}

/// Timeout for a TLS handshake if no read or write timeout is configured.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the server waits for a refused client to receive the error and close the connection.
const LINGER: Duration = Duration::from_millis(500);
/// The response to a client that sends plain HTTP to a TLS port. (Go: `net/http`)
const PLAIN_HTTP: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// Prefixes that identify a plain HTTP request: those of Go's `tlsRecordHeaderLooksLikeHTTP`, plus
/// DELETE and PATCH.
const REQUESTS: [&[u8; HEADER]; 7] = [
    b"GET /", b"HEAD ", b"POST ", b"PUT /", b"OPTIO", b"DELET", b"PATCH",
];
/// Length of a TLS record header.
const HEADER: usize = 5;
/// Length of the start of a ClientHello: message type, length and protocol version.
const HELLO: usize = 6;
/// The content type of a TLS record with an alert.
const ALERT_RECORD: u8 = 21;
/// The content type of a TLS record with a handshake message.
const HANDSHAKE_RECORD: u8 = 22;
/// The message type of a ClientHello.
const CLIENT_HELLO: u8 = 1;
/// The length and body of the `protocol_version` alert that clients older than TLS 1.2 get. (Go:
/// `crypto/tls`)
const PROTOCOL_VERSION_ALERT: [u8; 4] = [0, 2, 2, 70];

/// The enabled cipher suites. For TLS 1.2 the Go implementation lists four RSA suites, of which
/// three are omitted here because they lack forward secrecy or use a broken cipher mode. It lists
/// no ECDSA suite, so one is added.
const SUITES: [SupportedCipherSuite; 5] = [
    aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
    aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
    aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    aws_lc_rs::cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    aws_lc_rs::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
];

/// A TLS server configuration with its certificate and private key.
#[derive(Clone)]
pub struct Server(Arc<ServerConfig>);

impl Server {
    /// Loads a certificate chain and its private key from PEM files. Performs blocking I/O.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let read = |path| read_file(path).map_err(Error::File);
        let pair = key_pair(&read(certificate)?, &read(key)?).map_err(Error::Keys)?;

        let provider = CryptoProvider {
            cipher_suites: SUITES.to_vec(),
            kx_groups: vec![
                aws_lc_rs::kx_group::X25519,
                aws_lc_rs::kx_group::SECP256R1,
                aws_lc_rs::kx_group::SECP384R1,
                &p521::SECP521R1,
            ],
            ..aws_lc_rs::default_provider()
        };

        let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        config.ignore_client_order = true;
        Ok(Self(Arc::new(config)))
    }

    /// Performs the server side of a TLS handshake. Returns `None` if it fails or exceeds the
    /// timeouts in `options`.
    pub async fn accept<S>(&self, stream: S, options: &ConnOptions) -> Option<TlsStream<Rewound<S>>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        match tokio::time::timeout(limit(options), self.handshake(stream)).await {
            Ok(Ok(stream)) => Some(stream),
            Ok(Err(e)) => {
                debug!("http: TLS handshake error: {e}");
                None
            }
            Err(_) => {
                debug!("http: TLS handshake error: i/o timeout");
                None
            }
        }
    }

    async fn handshake<S>(&self, mut stream: S) -> io::Result<TlsStream<Rewound<S>>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut start = [0; HEADER + HELLO];
        let (header, hello) = start.split_at_mut(HEADER);
        stream.read_exact(header).await?;

        let refused = |what| Err(io::Error::new(io::ErrorKind::InvalidData, what));
        if !is_record(header) {
            if REQUESTS.iter().any(|request| *header == request[..]) {
                send_and_close(stream, PLAIN_HTTP).await;
                return refused("client sent an HTTP request to an HTTPS server");
            }
            if header[0] == 0x80 {
                // An SSL 2 client gets its alert in a TLS 1.0 record, because it sent no record
                // version to echo.
                let alert = version_alert(3, 1);
                send_and_close(stream, &alert).await;
                return refused("unsupported SSLv2 handshake received");
            }
            send_and_close(stream, b"").await;
            return refused("first record does not look like a TLS handshake");
        }

        let mut length = HEADER;
        let record_len = usize::from(u16::from_be_bytes([header[3], header[4]]));
        if header[0] == HANDSHAKE_RECORD && record_len >= HELLO {
            stream.read_exact(hello).await?;
            length += HELLO;

            let is_before_tls_1_2 = hello[4..] < [3, 3][..];
            if hello[0] == CLIENT_HELLO && is_before_tls_1_2 {
                let alert = version_alert(header[1], header[2]);
                send_and_close(stream, &alert).await;
                return refused("client offered only unsupported versions");
            }
        }

        let rewound = Rewound {
            start,
            length,
            n_replayed: 0,
            stream,
        };
        TlsAcceptor::from(Arc::clone(&self.0)).accept(rewound).await
    }
}

/// Returns the TLS handshake timeout: as in Go, the shortest of the configured read and write
/// timeouts.
fn limit(options: &ConnOptions) -> Duration {
    let limits = [
        options.read_header_timeout,
        options.read_timeout,
        options.write_timeout,
    ];
    limits
        .into_iter()
        .filter(|limit| !limit.is_zero())
        .min()
        .unwrap_or(HANDSHAKE_TIMEOUT)
}

/// Returns whether a header can start a TLS connection: a handshake or alert record with a major
/// version below 16.
fn is_record(header: &[u8]) -> bool {
    matches!(header[0], ALERT_RECORD | HANDSHAKE_RECORD) && header[1] < 16
}

/// Builds a `protocol_version` alert in a record of the given version.
fn version_alert(major: u8, minor: u8) -> Vec<u8> {
    let mut record = vec![ALERT_RECORD, major, minor];
    record.extend_from_slice(&PROTOCOL_VERSION_ALERT);
    record
}

/// Sends `message`, then discards input until the client closes or `LINGER` expires. Closing with
/// unread input would reset the connection and could lose the message.
async fn send_and_close<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, message: &[u8]) {
    let ending = async {
        stream.write_all(message).await?;
        stream.shutdown().await?;
        let mut sink = [0; 4096];
        while stream.read(&mut sink).await? > 0 {}
        io::Result::Ok(())
    };
    let _ = tokio::time::timeout(LINGER, ending).await;
}

/// A stream that replays the bytes that were read for protocol detection, then continues with the
/// inner stream.
#[derive(Debug)]
pub struct Rewound<S> {
    start: [u8; HEADER + HELLO],
    /// Number of valid bytes in `start`.
    length: usize,
    n_replayed: usize,
    stream: S,
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewound<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let rest = &this.start[this.n_replayed..this.length];
        if !rest.is_empty() {
            let n = rest.len().min(buf.remaining());
            buf.put_slice(&rest[..n]);
            this.n_replayed += n;
            return Poll::Ready(Ok(()));
        }

        Pin::new(&mut this.stream).poll_read(cx, buf)
    }
}

writes_through!(Rewound<S>, stream);

#[cfg(test)]
mod tests;
