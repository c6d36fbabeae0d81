//! The access log, in the Common Log Format.
//!
//! A request's line is written when the last byte of its response has been passed to the
//! connection. An aborted response is not logged.
//!
//! In the process's log, successful polls of the REST API have the level `debug`, so that they do
//! not drown other lines. An access log file gets every line, so a client cannot keep its requests
//! out of it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use cluster_types::file::open_private;
use http::Method;
use parking_lot::Mutex;
use tracing::{debug, info};

use super::conn::{Handler, PeerAddr, RawTarget, Request};
use super::redact::redact;

/// The request header with which the web UI and the shell identify themselves.
pub const CONSOLE_HEADER: &str = "x-cluster-console";

/// The routes that monitoring systems poll.
const PROBES: [&str; 3] = ["/health", "/health/ready", "/health/summary"];

/// An access log that writes to a file or to a facility of the process's log.
#[derive(Debug, Clone)]
pub struct AccessLog(Arc<Sink>);

#[derive(Debug)]
enum Sink {
    /// A file opened for appending. The lock is held for one write and never across an await.
    File(Mutex<File>),
    Facility(Facility),
}

/// A response extension with the caller's name, for the user field of the access log.
#[derive(Debug, Clone)]
pub struct LoggedUser(pub String);

/// The log facility that receives access log lines. The names are those of the Go implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Facility {
    /// `restapilog`, for the REST API.
    RestApi,
    /// `pinsvcapilog`, for the pinning service.
    PinSvc,
    /// `ipfsproxylog`, for the IPFS proxy.
    Proxy,
}

impl AccessLog {
    /// Opens an access log that appends to `file` (created with mode 0600), or that writes to
    /// `facility` if `file` is `None`.
    pub fn open(file: Option<&Path>, facility: Facility) -> io::Result<Self> {
        let sink = match file {
            None => Sink::Facility(facility),
            Some(path) => {
                let file = open_private(File::options().append(true), path)?;
                Sink::File(Mutex::new(file))
            }
        };
        Ok(Self(Arc::new(sink)))
    }

    /// Wraps `handler` to log every request.
    pub fn layer(self, handler: Handler) -> Handler {
        Arc::new(move |request, peer| {
            let log = self.clone();
            let (mut line, user_field) = start_of_line(&peer, &request);
            let is_poll = is_poll(&request);
            let pending = handler(request, peer);

            Box::pin(async move {
                let response = pending.await;
                let status = response.status().as_u16();
                if let Some(LoggedUser(name)) = response.extensions().get() {
                    let name = name.replace(|c: char| !c.is_ascii_graphic() || c == '"', "_");
                    line.replace_range(user_field, &name);
                }

                response.map(|body| {
                    body.on_finish(move |bytes| {
                        let _ = writeln!(line, " {status} {bytes}");
                        log.0.write(&line, is_poll && status < 400);
                    })
                })
            })
        })
    }
}

impl Sink {
    fn write(&self, line: &str, is_routine: bool) {
        match self {
            Self::File(file) => {
                let mut file = file.lock();
                if let Err(e) = file.write_all(line.as_bytes()) {
                    tracing::error!("http: cannot write the access log: {e}");
                }
            }
            // The access log line is already escaped, so it is logged verbatim. It keeps its line
            // feed, as in the Go implementation.
            Self::Facility(Facility::RestApi) if is_routine => {
                debug!(target: "restapilog", multiline = true, "{line}");
            }
            Self::Facility(Facility::RestApi) => {
                info!(target: "restapilog", routine = true, multiline = true, "{line}");
            }
            Self::Facility(Facility::PinSvc) => {
                info!(target: "pinsvcapilog", routine = true, multiline = true, "{line}");
            }
            Self::Facility(Facility::Proxy) => {
                info!(target: "ipfsproxylog", routine = true, multiline = true, "{line}");
            }
        }
    }
}

/// Returns whether a request is a health probe, or a read by the web UI or the shell.
fn is_poll(request: &Request) -> bool {
    let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
    is_read
        && (request.headers().contains_key(CONSOLE_HEADER)
            || PROBES.contains(&request.uri().path()))
}

/// Formats the access log fields that are known before the response. Also returns the byte range of
/// the user field.
fn start_of_line(host: &PeerAddr, request: &Request) -> (String, Range<usize>) {
    let user = request
        .uri()
        .authority()
        .and_then(|authority| authority.as_str().rsplit_once('@'))
        .map_or("-", |(user, _)| user.split(':').next().unwrap_or_default());

    // The capacity includes space for the status and size that are appended later.
    let mut line = String::with_capacity(160 + request.uri().path().len());
    let _ = write!(line, "{host} - {user}");
    let user_field = line.len() - user.len()..line.len();

    line.push_str(" [");
    with_timestamp(|at| line.push_str(at));
    let _ = write!(line, "] \"{} ", request.method());
    push_target(&mut line, request);
    let _ = write!(line, " {:?}\"", request.version());
    (line, user_field)
}

/// Appends the request target as the client sent it, but escaped and without secrets.
fn push_target(line: &mut String, request: &Request) {
    let start = line.len();
    let uri = request.uri();
    let is_origin = uri.scheme().is_none() && uri.authority().is_none();
    match (
        request.extensions().get::<RawTarget>(),
        uri.path_and_query(),
    ) {
        (Some(RawTarget(raw)), _) => escape(line, raw),
        (None, Some(target)) if is_origin => escape(line, target.as_str().as_bytes()),
        (None, _) => escape(line, uri.to_string().as_bytes()),
    }

    if let Cow::Owned(redacted) = redact(&line[start..]) {
        line.replace_range(start.., &redacted);
    }
}

thread_local! {
    /// The Unix second of the last log line and its formatted timestamp, cached to format it only
    /// once per second.
    static TIMESTAMP: RefCell<(u64, String)> = const { RefCell::new((0, String::new())) };
}

/// Calls `read` with the current time in the access log's format.
fn with_timestamp(read: impl FnOnce(&str)) {
    let second = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_secs());
    TIMESTAMP.with_borrow_mut(|(known, text)| {
        if *known != second {
            *known = second;
            *text = jiff::ZonedDateTime::now()
                .strftime("%d/%b/%Y:%H:%M:%S %z")
                .to_string();
        }
        read(text);
    });
}

/// Appends `text` with quotes, backslashes and unprintable bytes escaped, as Go's access log does.
fn escape(line: &mut String, text: &[u8]) {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\';
    if let Ok(text) = std::str::from_utf8(text)
        && text.bytes().all(is_plain)
    {
        return line.push_str(text);
    }

    for chunk in text.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' => {
                    line.push('\\');
                    line.push(c);
                }
                '\n' => line.push_str("\\n"),
                '\r' => line.push_str("\\r"),
                '\t' => line.push_str("\\t"),
                c if (c as u32) < 0x20 || c as u32 == 0x7f => {
                    let _ = write!(line, "\\x{:02x}", c as u32);
                }
                c if cluster_types::text::is_control(c) => {
                    let _ = write!(line, "\\u{:04x}", c as u32);
                }
                c => line.push(c),
            }
        }

        for byte in chunk.invalid() {
            let _ = write!(line, "\\x{byte:02x}");
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::StatusCode;

    use super::*;
    use crate::conn::{PeerAddr, RequestBody, boxed};
    use crate::respond::{self, Body};

    async fn logged(request: http::Request<()>, body: fn() -> Body, reads: bool) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("access.log");
        let log = AccessLog::open(Some(&path), Facility::Proxy).unwrap();
        let handler = log.layer(Arc::new(move |_, _| {
            boxed(async move { respond::empty(StatusCode::OK).map(|_| body()) })
        }));
        let request = request.map(|()| RequestBody::from(Bytes::new()));
        let response = handler(request, PeerAddr::Ip([127, 0, 0, 1].into())).await;
        if reads {
            let _ = http_body_util::BodyExt::collect(response.into_body()).await;
        } else {
            drop(response);
        }
        std::fs::read_to_string(&path).unwrap()
    }

    fn request(uri: &str) -> http::Request<()> {
        http::Request::builder().uri(uri).body(()).unwrap()
    }

    #[tokio::test]
    async fn completed_response_is_logged() {
        let line = logged(request("/version?name=%22"), || Body::whole("12345"), false).await;
        let start = line.split_once('[').unwrap().0;
        let end = line.split_once("] ").unwrap().1;
        assert_eq!(
            (start, end),
            (
                "127.0.0.1 - - ",
                "\"GET /version?name=%22 HTTP/1.1\" 200 5\n"
            )
        );
        let line = logged(request("http://me:pw@host/x"), Body::empty, false).await;
        assert!(
            line.starts_with("127.0.0.1 - me [") && line.ends_with(" 200 0\n"),
            "{line}"
        );
    }

    #[tokio::test]
    async fn access_log_file_includes_polls() {
        let line = logged(request("/health"), Body::empty, false).await;
        assert!(line.contains("\"GET /health HTTP/1.1\" 200"), "{line}");
    }

    #[tokio::test]
    async fn aborted_response_is_not_logged() {
        let cut = || Body::frames(futures::stream::once(async { Err("cut".into()) }));
        assert_eq!(logged(request("/"), cut, true).await, "");
        assert_eq!(
            logged(
                request("/"),
                || Body::frames(futures::stream::pending()),
                false
            )
            .await,
            ""
        );
    }

    #[tokio::test]
    async fn the_target_is_logged_as_sent() {
        let mut request = request("/a%22b");
        request
            .extensions_mut()
            .insert(RawTarget(Bytes::from_static(b"/a\"\\b\xff\x01")));
        let line = logged(request, Body::empty, false).await;
        assert!(
            line.contains("\"GET /a\\\"\\\\b\\xff\\x01 HTTP/1.1\""),
            "{line}"
        );
    }
}
