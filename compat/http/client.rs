//! An HTTP/1.1 client with a connection pool, over TCP or a Unix socket. Bodies and trailers are
//! streamed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::Uri;
use http::uri::{Authority, Scheme};
use http_body_util::{BodyExt, Empty};
use tokio::io::AsyncWriteExt as _;
use tokio_util::task::TaskTracker;

use super::attentive::Attentive;
pub use super::client_error::Error;
use super::dial::{self, Endpoint};
use super::long_query::MoreArgs;
use super::paced::Paced;
use super::pool::{self, SendError};
pub use super::pool::{AnyBody, ClientBody, Link, Outgoing, Pool, Reply};

/// Returns an empty request body.
pub fn no_body() -> ClientBody {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// An HTTP client for one server. Clones share the connection pool.
#[derive(Debug)]
pub struct Client<B: Outgoing = AnyBody>(Arc<Server<B>>);

#[derive(Debug)]
struct Server<B: Outgoing> {
    endpoint: Endpoint,
    host: String,
    /// `host` parsed as a URI authority, or `None` if it is not a valid one.
    authority: Option<Authority>,
    pool: Arc<Pool<B>>,
}

impl<B: Outgoing> Clone for Client<B> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl Client {
    /// Creates a client for `endpoint`. No connection is opened until the first request.
    pub fn new(endpoint: Endpoint) -> Self {
        Self::with_bodies(endpoint)
    }

    /// Sends a request and returns the response with a streaming body. Dropping the future or the
    /// body cancels the request.
    pub async fn send(
        &self,
        mut request: http::Request<ClientBody>,
    ) -> Result<http::Response<Reply>, Error> {
        match request.extensions_mut().remove::<MoreArgs>() {
            Some(more) => Box::pin(self.send_long(to_origin(request), more)).await,
            None => self.send_as_is(to_origin(request)).await,
        }
    }

    /// Sends a request whose target hyper cannot write. The request line is written first, followed
    /// by the name of a header, whose value becomes the line that hyper writes.
    async fn send_long(
        &self,
        mut request: http::Request<AnyBody>,
        MoreArgs(more): MoreArgs,
    ) -> Result<http::Response<Reply>, Error> {
        let start = std::mem::take(request.uri_mut());
        let start = format!("{} {start}", request.method());
        let line = [start.as_bytes(), &more, b" HTTP/1.1\r\nX-Padding: "].concat();

        let mut stream = dial::connect(&self.0.endpoint).await?;
        stream.write_all(&line).await.map_err(|_| Error::Ended)?;
        Link::over(stream).await?.send(request).await
    }

    /// Sends a protocol upgrade request on a dedicated connection, which is driven by a task
    /// spawned on `tasks`. The response can be passed to [`hyper::upgrade::on`].
    pub async fn send_upgradable(
        &self,
        request: http::Request<ClientBody>,
        tasks: &TaskTracker,
    ) -> Result<http::Response<Reply>, Error> {
        let stream = Attentive::new(Paced::new(dial::connect(&self.0.endpoint).await?));
        let has_received = stream.has_received();
        let (mut sender, connection) = pool::handshake(stream).await?;
        tasks.spawn(async move {
            // A connection error also reaches the caller that waits for the response, so it is
            // ignored here.
            let _ = connection.with_upgrades().await;
        });

        let response = sender.send_request(to_origin(request)).await;
        let response =
            response.map_err(|cause| Error::lost(cause, has_received.load(Ordering::Relaxed)))?;
        Ok(response.map(Reply::driven))
    }
}

impl<B: Outgoing> Client<B> {
    /// Creates a client for `endpoint` whose request bodies have type `B`.
    pub fn with_bodies(endpoint: Endpoint) -> Self {
        let host = endpoint.authority();
        let authority = host.parse().ok();
        Self(Arc::new(Server {
            endpoint,
            host,
            authority,
            pool: Arc::default(),
        }))
    }

    /// Returns the default value of the `Host` header, such as `127.0.0.1:5001`.
    pub fn host(&self) -> &str {
        &self.0.host
    }

    /// Builds the absolute URI of `path_and_query` on this server.
    pub fn uri(&self, path_and_query: &str) -> Result<Uri, http::Error> {
        let Some(authority) = &self.0.authority else {
            return Uri::builder()
                .authority(self.host())
                .path_and_query(path_and_query)
                .build();
        };

        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(Scheme::HTTP);
        parts.authority = Some(authority.clone());
        parts.path_and_query = Some(path_and_query.parse()?);
        Ok(Uri::from_parts(parts)?)
    }

    /// Sends a request without changing its target or headers. The response body is streamed.
    /// Dropping the future or the body cancels the request.
    pub async fn send_as_is(
        &self,
        mut request: http::Request<B>,
    ) -> Result<http::Response<Reply<B>>, Error> {
        while let Some(link) = self.0.pool.take().await {
            match link.try_send(request).await {
                Ok(response) => return Ok(response),
                Err(SendError::NotSent(unsent, _)) => request = *unsent,
                Err(SendError::Lost(cause)) => return Err(cause),
            }
        }

        self.connect().await?.send(request).await
    }

    /// Opens a new connection instead of reusing an idle one. Use it for a request whose body is
    /// still being produced.
    pub async fn connect(&self) -> Result<Link<B>, Error> {
        let stream = dial::connect(&self.0.endpoint).await?;
        Link::of_pool(stream, Arc::downgrade(&self.0.pool)).await
    }
}

/// Converts the request target to origin form (path and query) and adds a `Host` header if it is
/// missing.
fn to_origin(mut request: http::Request<ClientBody>) -> http::Request<AnyBody> {
    if !request.headers().contains_key(http::header::HOST)
        && let Some(authority) = request.uri().authority()
        && let Ok(host) = http::HeaderValue::from_str(authority.as_str())
    {
        request.headers_mut().insert(http::header::HOST, host);
    }

    let mut parts = http::uri::Parts::default();
    parts.path_and_query = request.uri().path_and_query().cloned();
    if let Ok(origin) = Uri::from_parts(parts) {
        *request.uri_mut() = origin;
    }

    request.map(AnyBody)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::StatusCode;
    use tokio::task::JoinSet;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::conn::{self, ConnOptions, Request, boxed};
    use crate::listen::{Listener, endpoint};
    use crate::{respond, tls};

    #[tokio::test]
    async fn client_works_over_unix_socket_and_tcp() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("rpc");
        let unix = multiaddr::Protocol::Unix(path.to_str().unwrap().trim_start_matches('/').into());
        for address in [
            multiaddr::Multiaddr::from(unix),
            "/ip4/127.0.0.1/tcp/0".parse().unwrap(),
        ] {
            let listener = Listener::bind(&address).await.unwrap();
            let client = Client::new(endpoint(&listener.local_addr()).unwrap());
            let handler: conn::Handler = Arc::new(|request: Request, _| {
                boxed(
                    async move { respond::document(StatusCode::OK, request.uri().path().to_string()) },
                )
            });
            let stop = CancellationToken::new();
            let mut tasks = JoinSet::new();
            tasks.spawn(conn::serve(
                listener,
                handler,
                ConnOptions::default(),
                stop.clone(),
            ));
            let uri = client.uri("/a/b").unwrap();
            let request = http::Request::builder().uri(uri).body(no_body()).unwrap();
            let response = client.send(request).await.unwrap();
            assert_eq!(
                response.into_body().collect().await.unwrap().to_bytes(),
                "/a/b"
            );
            stop.cancel();
            tasks.join_all().await;
        }
    }

    #[tokio::test]
    async fn dial_error_message_matches_go() {
        let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
            .await
            .unwrap();
        let endpoint = endpoint(&listener.local_addr()).unwrap();
        drop(listener);
        let client = Client::new(endpoint);
        let request = http::Request::builder()
            .uri(client.uri("/").unwrap())
            .body(no_body())
            .unwrap();
        let error = client.send(request).await.unwrap_err().to_string();
        assert_eq!(
            error,
            format!("dial tcp {}: connect: connection refused", client.host())
        );
    }

    #[tokio::test]
    async fn tls_request_needs_trusted_certificate() {
        let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/tls");
        let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
            .await
            .unwrap();
        let address = listener.local_addr();
        let server = tls::Server::load(&dir.join("rsa.crt"), &dir.join("rsa.key")).unwrap();
        let handler: conn::Handler =
            Arc::new(|_: Request, _| boxed(async { respond::empty(StatusCode::ACCEPTED) }));
        let mut serving = JoinSet::new();
        serving.spawn(conn::serve_with_tls(
            listener,
            Some(server),
            handler,
            ConnOptions::default(),
            CancellationToken::new(),
        ));
        let ask = async |tls: tls::Client| {
            let client = Client::new(endpoint(&address).unwrap().over(tls));
            let request = http::Request::get(client.uri("/").unwrap())
                .body(no_body())
                .unwrap();
            client.send(request).await
        };
        let pem = std::fs::read(dir.join("rsa.crt")).unwrap();
        assert_eq!(
            ask(tls::Client::trusting_pem(&pem)).await.unwrap().status(),
            StatusCode::ACCEPTED
        );
        let refusal = ask(tls::Client::trusting_pem(
            &std::fs::read(dir.join("other.crt")).unwrap(),
        ))
        .await;
        let refusal = refusal.map(|_| ()).unwrap_err().to_string();
        assert!(
            refusal.contains("x509: certificate signed by unknown authority"),
            "{refusal}"
        );
    }
}
