//! A REST client for a peer in the same process, connected through an in-memory pipe instead of a
//! socket.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use cluster_api::ClusterApi;
use cluster_config::HttpApi;
use cluster_http::conn::PeerAddr;
use cluster_http::writes_through;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::transport::{Dialer, Endpoint};
use super::{Error, RestClient};

/// Buffer size of the in-memory pipe, per direction.
const PIPE_BYTES: usize = 64 * 1024;

/// Maximum size of the request line and headers. It is large enough for a URL that lists all CIDs
/// given on a long command line.
const MAX_HEADER_BYTES: i64 = 8 * 1024 * 1024;

/// The client's end of an in-memory connection. Dropping it aborts the server task.
struct InProcessStream {
    client_end: DuplexStream,
    _serving: JoinSet<()>,
}

impl AsyncRead for InProcessStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().client_end).poll_read(cx, buf)
    }
}

writes_through!(InProcessStream, client_end);

impl RestClient {
    /// Creates a client for a peer in this process. Each request uses its own in-memory connection
    /// and server task, and exchanges the same bytes as over a socket. No credentials are needed,
    /// because no other process can connect.
    pub fn over(api: Arc<dyn ClusterApi>) -> Result<Self, Error> {
        let config = HttpApi {
            max_header_bytes: MAX_HEADER_BYTES,
            ..HttpApi::rest()
        };
        let server = cluster_rest::server(
            &config,
            Path::new("/"),
            api,
            None,
            cluster_rest::OtherServers::default(),
        )
        .map_err(Error::unanswered)?;

        let dialer = Dialer::new(move |_| {
            let server = server.clone();
            Box::pin(async move {
                let (client_end, server_end) = tokio::io::duplex(PIPE_BYTES);
                let mut serving = JoinSet::new();
                serving.spawn(async move {
                    server
                        .serve_stream(server_end, PeerAddr::Unix, CancellationToken::new())
                        .await;
                });
                Ok(Box::new(InProcessStream {
                    client_end,
                    _serving: serving,
                }) as _)
            })
        });

        let endpoints = vec![Endpoint::in_process(dialer)];
        Ok(Self {
            endpoints,
            authorization: None,
            timeout: None,
            rehearsal: None,
            is_console: false,
            has_untrusted_writes: Arc::default(),
            has_unconfirmed_writes: Arc::default(),
            omissions: Arc::default(),
        })
    }
}
