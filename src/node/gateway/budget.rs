//! The memory budget of the gateway's responses, on top of [`cluster_http::admission`].
//!
//! - A response reserves its memory before it reads content, but after the root of the content has
//!   been found. Requests for absent content therefore hold none.
//! - Short responses have a pool of their own, so that pages never queue behind long downloads.
//! - The reservation is the most that the response may need. [`Reservation`] then
//!   corrects it.
//! - A share lasts until the last byte of its response has left the process. A request that waits
//!   for one closes the connections of clients that have stopped reading, and no others.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::admission::client_of;
use cluster_config::Limits;
use cluster_http::admission::{self, Admission, Pool};
use cluster_http::conn::{Handler, PeerAddr, Request};
use http::StatusCode;
use ipld::read::DOCUMENT_PERMITS;
use ipld::read::unixfs::{PREFETCH, Prefetch};
use tokio::sync::Semaphore;

use super::reservation::{CONNECTION_BYTES, HELD_BLOCKS, Kind, Pace, Reservation};
use super::response::{GatewayError, text_response};

/// Short responses get the budget divided by this number.
const SHORT_DIVISOR: u64 = 4;

/// A response up to this size needs no share, because the socket's buffer takes it at once.
const FREE_BYTES: u64 = 32 << 10;
/// The largest short response, which is also the largest block.
const SHORT_BYTES: u64 = 2 << 20;
/// The share of an archive until the size of its blocks is known.
const ARCHIVE_BYTES: u64 = HELD_BLOCKS << 20;
/// The files that are read ahead may take the pool of long responses divided by this number.
const READ_AHEAD_DIVISOR: u64 = 4;
/// One large document may be decoded at a time for this much of the budget.
const BYTES_PER_DECODER: u64 = 512 << 20;

/// How long a new client may acknowledge nothing. At 8 kB/s, it takes about 16 s to read enough of
/// an ordinary receive buffer.
const FIRST_PAUSE: Duration = Duration::from_secs(20);

/// How long a request waits for memory. It is below the timeout of the request, whose message
/// blames the content.
const WAIT_TIMEOUT: Duration = Duration::from_secs(25);

/// The memory that the responses of all gateway listeners share.
pub(crate) struct Budget {
    short: Pool,
    long: Pool,
    /// Limits the downloads of files that read ahead.
    read_ahead: Arc<Semaphore>,
    /// Limits the large blocks that are decoded. A path through one is resolved before its
    /// response reserves memory.
    pub(super) decoders: Arc<Semaphore>,
}

/// What a response needs memory for.
pub(super) enum Need<'a> {
    /// Up to this many bytes at once.
    Bytes(u64),
    /// A CAR or tar file.
    Archive,
    /// A range of a file. The budget sets how many of its blocks are read at a time.
    File {
        size: u64,
        range: &'a Range<u64>,
        prefetch: &'a Prefetch,
    },
}

impl Budget {
    /// Creates the budget of a peer with the given `memory_limit`, which is 0 if there is none.
    pub(crate) fn new(memory_limit: u64) -> Self {
        let n_bytes = base::machine::public_budget_bytes(memory_limit);
        let resource = "the gateway's memory";
        let n_short = n_bytes / SHORT_DIVISOR;
        let n_long = n_bytes - n_short;
        let n_ahead = (n_long / READ_AHEAD_DIVISOR / ARCHIVE_BYTES).clamp(2, u16::MAX.into());
        let n_decoders = (n_bytes / BYTES_PER_DECODER).clamp(1, u16::MAX.into());

        Self {
            short: Pool::new(resource, n_short),
            long: Pool::new(resource, n_long),
            read_ahead: Arc::new(Semaphore::new(n_ahead as usize)),
            decoders: Arc::new(Semaphore::new(
                n_decoders as usize * DOCUMENT_PERMITS as usize,
            )),
        }
    }

    /// Waits for the memory of a response. Returns `None` if it needs none.
    pub(super) async fn reserve(
        &self,
        need: Need<'_>,
    ) -> Result<Option<Reservation>, GatewayError> {
        let (pool, n_bytes, kind) = match need {
            Need::Bytes(n_bytes) if n_bytes <= SHORT_BYTES => (&self.short, n_bytes, Kind::Whole),
            Need::Bytes(n_bytes) => (&self.long, n_bytes, Kind::Whole),
            Need::Archive => (&self.long, ARCHIVE_BYTES, Kind::Archive),
            Need::File { size, prefetch, .. } if size <= SHORT_BYTES => {
                prefetch.set(PREFETCH);
                (&self.short, size, Kind::Whole)
            }
            Need::File {
                range, prefetch, ..
            } => {
                let permits = Arc::clone(&self.read_ahead);
                let pace = Pace::new(prefetch.clone(), range.clone(), permits);
                (&self.long, SHORT_BYTES, Kind::File(pace))
            }
        };
        if n_bytes <= FREE_BYTES {
            return Ok(None);
        }

        admission::allow_pauses(FIRST_PAUSE);
        let share = pool.take(n_bytes.saturating_add(CONNECTION_BYTES));
        let Ok(share) = tokio::time::timeout(WAIT_TIMEOUT, share).await else {
            let message = "the gateway has too many downloads; try again later";
            return Err(GatewayError::new(StatusCode::SERVICE_UNAVAILABLE, message));
        };
        Ok(Some(Reservation { share, kind }))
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cluster_http::respond::{Body, Response};
    use futures::{FutureExt as _, stream};
    use http_body_util::BodyExt as _;
    use hyper::body::Frame;

    use super::*;

    static BLOCK: [u8; 1 << 20] = [0; 1 << 20];

    /// Begins the download of an endless file, or returns `None` if it is refused.
    async fn download(budget: &Budget, prefetch: &Prefetch) -> Option<Body> {
        let need = Need::File {
            size: u64::MAX,
            range: &(0..u64::MAX),
            prefetch,
        };
        let reservation = budget.reserve(need).await.ok()??;

        let blocks = stream::repeat_with(|| Ok(Frame::data(Bytes::from_static(&BLOCK))));
        Some(
            reservation
                .attach(Response::new(Body::frames(blocks)))
                .into_body(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn page_is_charged_for_its_length_until_its_bytes_are_sent() {
        let budget = Budget::new(32 << 20);
        let reservation = budget.reserve(Need::Bytes(3 << 20)).await.unwrap().unwrap();
        let mut response = reservation.attach(Response::new(Body::whole(vec![7; 8 << 20])));
        let unsent = response.body_mut().frame().await.unwrap().unwrap();
        drop(response);

        let refusal = budget.reserve(Need::Bytes(3 << 20)).await.err().unwrap();
        assert_eq!(refusal.status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(budget.reserve(Need::Bytes(SHORT_BYTES)).await.is_ok());

        drop(unsent);
        assert!(budget.reserve(Need::Archive).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_readers_hold_one_block_each() {
        let budget = Budget::new(512 << 20);

        let mut readers = Vec::new();
        while let Some(mut body) = download(&budget, &Prefetch::new(1)).await {
            let unsent = body.frame().await;
            assert!(body.frame().now_or_never().is_none());
            readers.push((body, unsent));
        }

        // One client gets three quarters of the 192 MiB for long responses.
        assert!((130..144).contains(&readers.len()), "{}", readers.len());
    }

    #[tokio::test(start_paused = true)]
    async fn read_ahead_follows_the_pace_of_the_client() {
        let budget = Budget::new(512 << 20);
        let prefetch = Prefetch::new(1);
        let mut body = download(&budget, &prefetch).await.unwrap();

        for (millis, expected) in [(1, PREFETCH), (2000, 1), (1, PREFETCH)] {
            for _ in 0..=HELD_BLOCKS {
                drop(body.frame().await);
                tokio::time::sleep(Duration::from_millis(millis)).await;
            }
            assert_eq!(prefetch.get(), expected, "{millis} ms for each block");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn short_range_stays_charged_for_the_largest_block() {
        let budget = Budget::new(8 << 20);
        let prefetch = Prefetch::new(1);
        let need = Need::File {
            size: u64::MAX,
            range: &(10..30),
            prefetch: &prefetch,
        };
        let reservation = budget.reserve(need).await.unwrap().unwrap();
        let pieces = [(); 2].map(|()| Ok(Frame::data(Bytes::from_static(&BLOCK[..10]))));
        let mut body = reservation
            .attach(Response::new(Body::frames(stream::iter(pieces))))
            .into_body();

        drop(body.frame().await);
        let _unsent = body.frame().await;

        assert!(budget.long.take(1 << 20).now_or_never().is_none());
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
