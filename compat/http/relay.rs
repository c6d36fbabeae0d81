//! Adapts streamed responses to reverse proxies, which may be half-duplex and may drop HTTP
//! trailers.
//!
//! - nginx and Caddy stop forwarding a request body when the response begins. Behind a proxy, the
//!   response is therefore buffered until the handler has read the request.
//! - nginx drops the trailer that reports a late error. A client that sends `Prefer: stream-end`
//!   gets the outcome as the last line of the body too. For other clients the response is aborted,
//!   so that it does not look complete.
//!
//! Responses to direct clients that state no preference are unchanged.

use futures::{StreamExt as _, stream};
use http::StatusCode;
use http::header::{CONNECTION, CONTENT_TYPE, HeaderMap, HeaderValue, TRAILER, USER_AGENT};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::admission::Spool;
use super::respond::{Body, BodyError, Lines, MAX_COLLECTED_BYTES, Response, X_STREAM_ERROR};

/// The preference (RFC 7240) for a [`StreamEnd`] line.
pub const STREAM_END: &str = "stream-end";

/// The preference for a response that begins only after the request has been read.
pub const HALF_DUPLEX: &str = "half-duplex";

/// The response header that promises a [`StreamEnd`] line.
pub const PREFERENCE_APPLIED: &str = "preference-applied";

/// The request header with which a reverse proxy declares that it drops trailers.
const X_DROPS_TRAILERS: &str = "x-drops-trailers";

/// Request headers that reveal a reverse proxy. `X-Forwarded-For` is left out, because the peer's
/// own IPFS proxy, which is full-duplex, sends it to the embedded node.
const PROXY_HEADERS: [&str; 5] = [
    "forwarded",
    "via",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// Maximum size of the output that is buffered for [`HALF_DUPLEX`] if no proxy is evident, enough
/// for about 30,000 files.
const MAX_PREFERRED_BYTES: usize = 8 << 20;

/// The last line of a stream of JSON documents.
#[derive(Serialize, Deserialize)]
pub struct StreamEnd {
    /// The errors of the stream. Empty if it succeeded.
    #[serde(rename = "stream_end")]
    pub errors: Vec<String>,
}

impl StreamEnd {
    /// The first bytes of the line, with which no other document begins.
    pub const PREFIX: &[u8] = b"{\"stream_end\":";

    pub fn from_trailers(trailers: &HeaderMap) -> Self {
        let values = trailers
            .get_all(X_STREAM_ERROR)
            .into_iter()
            .filter(|value| !value.is_empty());
        Self {
            errors: values
                .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
                .collect(),
        }
    }
}

/// What the path to a client needs. It is a request extension if it differs from the default, a
/// direct connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Relay {
    /// How much output is buffered while the request is being read. Beyond it, the response begins
    /// anyway.
    max_held_bytes: usize,
    wants_end_line: bool,
    /// Whether the client would never learn of an error in a trailer.
    pub hides_errors: bool,
}

impl Relay {
    /// Examines request headers, which must still be in the order in which they were received.
    pub(super) fn detect(headers: &HeaderMap) -> Self {
        let drops_trailers = headers.contains_key(X_DROPS_TRAILERS) || is_from_nginx(headers);
        let is_proxied =
            drops_trailers || PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
        let max_held_bytes = if is_proxied {
            MAX_COLLECTED_BYTES
        } else if prefers(headers, HALF_DUPLEX) {
            MAX_PREFERRED_BYTES
        } else {
            0
        };

        let wants_end_line = prefers(headers, STREAM_END);
        Self {
            max_held_bytes,
            wants_end_line,
            hides_errors: drops_trailers && !wants_end_line,
        }
    }

    /// Adapts a streamed response. `request_read` is cancelled when the handler is done with the
    /// request body.
    pub(super) async fn adapt(self, response: &mut Response, request_read: &CancellationToken) {
        if response.status() != StatusCode::OK || response.body().size_hint().exact().is_some() {
            return;
        }

        if self.max_held_bytes > 0 && !request_read.is_cancelled() {
            let body = std::mem::take(response.body_mut());
            *response.body_mut() = hold(body, self.max_held_bytes, request_read).await;
        }

        let headers = response.headers();
        let is_json = headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind == "application/json");
        if self.wants_end_line && is_json && headers.contains_key(TRAILER) {
            response
                .headers_mut()
                .insert(PREFERENCE_APPLIED, HeaderValue::from_static(STREAM_END));
            *response.body_mut() = with_end_line(std::mem::take(response.body_mut()));
        } else if self.hides_errors {
            *response.body_mut() = aborting_on_error(std::mem::take(response.body_mut()));
        }
    }
}

/// Returns whether the `Prefer` headers list `preference`.
pub fn prefers(headers: &HeaderMap, preference: &str) -> bool {
    let values = headers
        .get_all("prefer")
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    values
        .flat_map(|value| value.split(','))
        .any(|one| one.trim().eq_ignore_ascii_case(preference))
}

/// Recognises nginx in its default configuration, which adds no header that names it. It writes its
/// own `Connection: close` before the client's headers, whereas Go, Python and curl write
/// `User-Agent` first.
fn is_from_nginx(headers: &HeaderMap) -> bool {
    let closes = headers
        .get(CONNECTION)
        .is_some_and(|value| value == "close");
    let mut from_connection_on = headers.keys().skip_while(|name| **name != CONNECTION);
    closes && from_connection_on.any(|name| *name == USER_AGENT)
}

/// Buffers `body` until the request has been read, the body has ended, or `max_bytes` are buffered.
async fn hold(mut body: Body, max_bytes: usize, request_read: &CancellationToken) -> Body {
    let mut held = Spool::default();
    let rest = loop {
        if held.n_bytes() >= max_bytes {
            break BodyStream::new(body).left_stream();
        }

        let data = match request_read.run_until_cancelled(body.frame()).await {
            None => break BodyStream::new(body).left_stream(),
            Some(Some(Ok(frame))) if frame.is_data() => frame.into_data().unwrap_or_default(),
            Some(last) => break stream::iter(last).right_stream(),
        };
        if let Err(cause) = held.push(data).await {
            warn!(target: "restapi", "aborting a response: {cause}");
            return Body::frames(stream::iter([Err(cause.into())]));
        }
    };

    let held = held.into_stream().map(|data| Ok(Frame::data(data?)));
    Body::frames(held.chain(rest))
}

/// Appends a [`StreamEnd`] line to `body`, before its trailers.
fn with_end_line(body: Body) -> Body {
    /// The part of the response that is sent next.
    enum Next {
        Body(Body),
        Trailers(Option<HeaderMap>),
    }

    Body::frames(stream::unfold(Next::Body(body), |next| async move {
        let trailers = match next {
            Next::Trailers(trailers) => {
                return Some((Ok(Frame::trailers(trailers?)), Next::Trailers(None)));
            }
            Next::Body(mut body) => match body.frame().await {
                Some(Ok(frame)) => match frame.into_trailers() {
                    Ok(trailers) => Some(trailers),
                    Err(data) => return Some((Ok(data), Next::Body(body))),
                },
                Some(Err(cause)) => return Some((Err(cause), Next::Trailers(None))),
                None => None,
            },
        };

        // The data has ended, with or without trailers.
        let end = StreamEnd::from_trailers(trailers.as_ref().unwrap_or(&HeaderMap::new()));
        let line = Frame::data(Lines::default().line(&end));
        Some((Ok(line), Next::Trailers(trailers)))
    }))
}

/// Replaces an error trailer with a failure of the body, which closes the connection before the
/// last chunk.
fn aborting_on_error(body: Body) -> Body {
    Body::frames(BodyStream::new(body).then(|frame| async move {
        let frame = frame?;
        let errors = match frame.trailers_ref() {
            Some(trailers) => StreamEnd::from_trailers(trailers).errors.join("; "),
            None => String::new(),
        };
        if errors.is_empty() {
            return Ok(frame);
        }

        warn!(
            target: "restapi",
            "aborting a response, because the reverse proxy would drop its error: {errors}"
        );
        // hyper discards its write buffer on a failure. This lets it send the earlier output first.
        tokio::task::yield_now().await;
        Err::<_, BodyError>(errors.into())
    }))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cluster_types::api;
    use futures::FutureExt as _;

    use super::*;
    use crate::respond;

    fn detect(headers: &[(&str, &str)]) -> Relay {
        let pairs = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        Relay::detect(&pairs.collect::<HeaderMap>())
    }

    async fn list(relay: Relay, error: Option<&str>) -> Result<Bytes, BodyError> {
        let items = [Ok(1)]
            .into_iter()
            .chain(error.map(|text| Err(api::Error::internal(text))));
        let items: api::Items<u32> = stream::iter(items.collect::<Vec<_>>()).boxed();
        let mut response = respond::stream(items, |_, _| Bytes::new()).await;
        relay.adapt(&mut response, &CancellationToken::new()).await;
        Ok(response.into_body().collect().await?.to_bytes())
    }

    #[test]
    fn proxies_are_told_from_direct_clients() {
        let close = ("connection", "close");
        let agent = ("user-agent", "any");
        assert_eq!(
            detect(&[agent, close, ("x-forwarded-for", "127.0.0.1")]),
            Relay::default()
        );
        assert!(detect(&[close, agent]).hides_errors);
        let caddy = detect(&[agent, ("x-forwarded-proto", "https")]);
        assert!(caddy.max_held_bytes > 0 && !caddy.hides_errors);
    }

    #[tokio::test]
    async fn late_error_reaches_a_client_without_trailers() {
        let asking = detect(&[("x-drops-trailers", "1"), ("prefer", "reasons, stream-end")]);
        assert_eq!(
            list(asking, None).await.unwrap(),
            "1\n{\"stream_end\":[]}\n"
        );
        assert_eq!(
            list(asking, Some("lost")).await.unwrap(),
            "1\n{\"stream_end\":[\"lost\"]}\n"
        );
        let other = detect(&[("x-drops-trailers", "1")]);
        assert_eq!(list(other, None).await.unwrap(), "1\n");
        assert!(list(other, Some("lost")).await.is_err());
    }

    #[tokio::test]
    async fn response_is_held_until_the_request_is_read_or_the_buffer_is_full() {
        let body = || {
            Body::frames(stream::iter([Ok(Frame::data("early".into()))]).chain(stream::pending()))
        };
        let request_read = CancellationToken::new();
        assert!(hold(body(), 1, &request_read).now_or_never().is_some());
        let mut held = std::pin::pin!(hold(body(), 1000, &request_read));
        assert!(held.as_mut().now_or_never().is_none());
        request_read.cancel();
        assert_eq!(
            held.await
                .frame()
                .await
                .unwrap()
                .unwrap()
                .into_data()
                .unwrap(),
            "early"
        );
    }
}
