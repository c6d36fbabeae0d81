//! The memory budget of the gateway's responses, on top of [`cluster_http::admission`].
//!
//! - A response reserves its memory before it reads content, but after the root of the content has
//!   been found. Requests for absent content therefore hold none.
//! - Short responses have a pool of their own, so that pages never queue behind long downloads.
//! - Only a few downloads of files read far ahead, so that many slow ones fit.
//! - A share lasts until the last byte of its response has left the process. A request that waits
//!   for one closes the connections of stalled readers.

use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use cluster_config::Limits;
use cluster_http::admission::{Admission, Pool, Share};
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::respond::{Body, Response};
use futures::stream;
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use hyper::body::Body as _;
use ipld::read::unixfs::PREFETCH;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::response::{GatewayError, text_response};

/// The budget if `memory_limit` is not set.
const DEFAULT_BYTES: u64 = 256 << 20;
/// Otherwise the budget is `memory_limit` divided by this number.
const LIMIT_DIVISOR: u64 = 2;
/// Short responses get the budget divided by this number.
const SHORT_DIVISOR: u64 = 4;

/// A response up to this size needs no share, because the socket's buffer takes it at once.
const FREE_BYTES: u64 = 32 << 10;
/// The largest short response, which is also the largest block.
pub(super) const SHORT_BYTES: u64 = 2 << 20;
/// Number of blocks that a long response holds: those that are read ahead, and those that are being
/// sent.
const HELD_BLOCKS: u64 = 10;
/// The share of a long response until the size of its blocks is known.
pub(super) const LONG_BYTES: u64 = HELD_BLOCKS << 20;
/// The files that are read far ahead may take the pool of long responses divided by this number.
const FAR_AHEAD_DIVISOR: u64 = 4;
/// Number of blocks that any further download of a file reads at a time, and that it holds.
const NARROW_PREFETCH: usize = 2;
const NARROW_HELD_BLOCKS: u64 = 3;
/// The smallest block size that is assumed. It is the default chunk size of files.
const MIN_BLOCK_BYTES: u64 = 256 << 10;

/// How long a request waits for memory. It is below the timeout of the request, whose message
/// blames the content.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The memory that the responses of all gateway listeners share.
pub(crate) struct Budget {
    short: Pool,
    long: Pool,
    /// Limits the downloads of files that read far ahead.
    far_ahead: Arc<Semaphore>,
}

/// The memory of one response.
pub(super) struct Reservation {
    share: Share,
    /// The number of blocks that the share is for, if it is an estimate that follows the size of
    /// the blocks that are sent.
    n_blocks: Option<u64>,
    _far_ahead: Option<OwnedSemaphorePermit>,
}

/// Bytes of a response, which keep its share until the connection has sent or dropped them.
struct Piece {
    data: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Budget {
    /// Creates the budget of a peer with the given `memory_limit`, which is 0 if there is none.
    pub(crate) fn new(memory_limit: u64) -> Self {
        let n_bytes = if memory_limit == 0 {
            DEFAULT_BYTES
        } else {
            memory_limit / LIMIT_DIVISOR
        };

        let resource = "the gateway's memory";
        let n_short = n_bytes / SHORT_DIVISOR;
        let n_far_ahead =
            ((n_bytes - n_short) / FAR_AHEAD_DIVISOR / LONG_BYTES).clamp(1, u32::MAX.into());

        Self {
            short: Pool::new(resource, n_short),
            long: Pool::new(resource, n_bytes - n_short),
            far_ahead: Arc::new(Semaphore::new(n_far_ahead as usize)),
        }
    }

    /// Waits for the memory of a response that reads up to `n_bytes`. Returns `None` if it needs
    /// none.
    pub(super) async fn reserve(&self, n_bytes: u64) -> Result<Option<Reservation>, GatewayError> {
        self.take(n_bytes, HELD_BLOCKS, None).await
    }

    /// Like [`Self::reserve`] for a file. Also returns how many of its blocks may be read at a
    /// time.
    pub(super) async fn reserve_file(
        &self,
        n_bytes: u64,
    ) -> Result<(Option<Reservation>, usize), GatewayError> {
        if n_bytes <= SHORT_BYTES {
            return Ok((self.reserve(n_bytes).await?, PREFETCH));
        }

        let permit = Arc::clone(&self.far_ahead).try_acquire_owned().ok();
        let (n_blocks, prefetch) = match permit {
            Some(_) => (HELD_BLOCKS, PREFETCH),
            None => (NARROW_HELD_BLOCKS, NARROW_PREFETCH),
        };
        Ok((self.take(n_bytes, n_blocks, permit).await?, prefetch))
    }

    async fn take(
        &self,
        n_bytes: u64,
        n_blocks: u64,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Option<Reservation>, GatewayError> {
        if n_bytes <= FREE_BYTES {
            return Ok(None);
        }

        let is_long = n_bytes > SHORT_BYTES;
        let pool = if is_long { &self.long } else { &self.short };
        match tokio::time::timeout(WAIT_TIMEOUT, pool.take(n_bytes.min(n_blocks << 20))).await {
            Ok(share) => Ok(Some(Reservation {
                share,
                n_blocks: is_long.then_some(n_blocks),
                _far_ahead: permit,
            })),
            Err(_) => {
                let message = "the gateway has too many downloads; try again later";
                Err(GatewayError::new(StatusCode::SERVICE_UNAVAILABLE, message))
            }
        }
    }
}

impl Reservation {
    /// Makes a response keep this reservation until it has been sent.
    pub(super) fn attach(self, response: Response) -> Response {
        let (mut head, mut body) = response.into_parts();
        if let Some(length) = body.size_hint().exact() {
            head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
        }

        // The first pieces of an archive may be headers, so they say little about the rest. A file
        // has a length, and only its first piece can be less than a block.
        let sample_bytes = if head.headers.contains_key(CONTENT_LENGTH) {
            1
        } else {
            SHORT_BYTES
        };

        let reservation = Arc::new(self);
        let mut n_sent = 0;
        let mut largest = MIN_BLOCK_BYTES;
        let mut charged = 0;
        let frames = stream::poll_fn(move |cx| {
            let frame = std::task::ready!(Pin::new(&mut body).poll_frame(cx));
            let keep = |data: Bytes| {
                largest = largest.max(data.len() as u64);
                if let Some(n_blocks) = reservation.n_blocks
                    && n_sent >= sample_bytes
                    && largest != charged
                {
                    charged = largest;
                    reservation.share.resize(n_blocks * largest);
                }

                n_sent += data.len() as u64;
                Bytes::from_owner(Piece {
                    data,
                    _reservation: Arc::clone(&reservation),
                })
            };
            Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(keep))))
        });

        Response::from_parts(head, Body::frames(frames))
    }
}

/// Wraps a handler so that the pools know the client of each request.
pub(super) fn layer(handler: Handler) -> Handler {
    let handler = cluster_api::admission::layer(
        handler,
        Some(Arc::new(Admission::new(None, Limits::default()))),
        text_response,
    );
    Arc::new(move |request: Request, peer: PeerAddr| {
        let client = client_of(&request, peer);
        handler(request, client)
    })
}

/// Returns the address by which memory is shared. A reverse proxy on this machine appends its
/// client to `X-Forwarded-For`. An IPv6 client has a whole /64 network.
fn client_of(request: &Request, peer: PeerAddr) -> PeerAddr {
    let PeerAddr::Ip(direct) = peer else {
        return peer;
    };

    let proxied = if direct.to_canonical().is_loopback() {
        forwarded_client(request)
    } else {
        None
    };
    let client = match proxied.unwrap_or(direct).to_canonical() {
        IpAddr::V6(ip) if !ip.is_loopback() => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip => ip,
    };
    PeerAddr::Ip(client)
}

/// Returns the last address in `X-Forwarded-For`.
fn forwarded_client(request: &Request) -> Option<IpAddr> {
    let lines = request.headers().get_all("x-forwarded-for");
    let last_line = lines.into_iter().next_back()?.to_str().ok()?;
    last_line.rsplit(',').next()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unsent_bytes_keep_their_share_and_do_not_delay_short_responses() {
        let budget = Budget::new(32 << 20);
        let reservation = budget.reserve(u64::MAX).await.unwrap().unwrap();
        let mut response = reservation.attach(Response::new(Body::whole(vec![7; 100])));
        assert_eq!(response.headers()[CONTENT_LENGTH], "100");
        let unsent = response.body_mut().frame().await.unwrap().unwrap();
        drop(response);
        assert_eq!(
            budget.reserve(u64::MAX).await.err().unwrap().status,
            StatusCode::SERVICE_UNAVAILABLE
        );
        assert!(budget.reserve(SHORT_BYTES).await.unwrap().is_some());
        drop(unsent);
        assert!(budget.reserve(u64::MAX).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn file_of_small_blocks_makes_room_with_its_second_block() {
        let budget = Budget::new(64 << 20);
        let reservation = budget.reserve(u64::MAX).await.unwrap().unwrap();
        let blocks =
            [(); 2].map(|()| Ok(hyper::body::Frame::data(Bytes::from(vec![7; 256 << 10]))));
        let mut response = Response::new(Body::frames(stream::iter(blocks)));
        response
            .headers_mut()
            .insert(CONTENT_LENGTH, u64::MAX.into());
        let mut response = reservation.attach(response);
        for has_room in [false, true] {
            response.body_mut().frame().await.unwrap().unwrap();
            assert_eq!(budget.reserve(u64::MAX).await.is_ok(), has_room);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn few_files_are_read_far_ahead_so_that_many_fit() {
        let budget = Budget::new(0);
        let mut downloads = Vec::new();
        while let Ok(download) = budget.reserve_file(u64::MAX).await {
            downloads.push(download);
        }
        let n_far_ahead = downloads
            .iter()
            .filter(|(_, prefetch)| *prefetch == PREFETCH)
            .count();
        // One client gets three quarters of the pool.
        assert_eq!((n_far_ahead, downloads.len()), (4, 38));
    }

    #[test]
    fn only_a_local_proxy_names_the_client() {
        let request = http::Request::get("/").header("x-forwarded-for", "11.0.0.1, 2001:db8::5");
        let request: Request = request.body(Bytes::new().into()).unwrap();
        let of = |peer: &str| client_of(&request, PeerAddr::Ip(peer.parse().unwrap())).to_string();
        assert_eq!(
            [of("127.0.0.1"), of("11.0.0.2")],
            ["2001:db8::", "11.0.0.2"]
        );
    }
}
