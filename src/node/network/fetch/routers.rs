//! Delegated routing: asks HTTP servers for the providers of a block.
//!
//! The protocol is <https://specs.ipfs.tech/routing/http-routing-v1/>. Anyone can publish a
//! provider record, so a response is untrusted even if the router is trusted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_types::{Cid, Multiaddr, PeerId, parse_multiaddr, parse_peer_id};
use futures::stream::{self, BoxStream, StreamExt as _};
use net::Contact;
use reqwest::{Response, StatusCode, Url};
use serde::Deserialize;
use serde_json::value::RawValue;
use tracing::{info, warn};

use super::http::{HttpClient, HttpError, has_private_ip};

/// The transfer protocols that the node speaks. `unknown` selects records without a protocol, such
/// as those of a DHT.
const FILTER: &str = "filter-protocols=transport-bitswap,transport-ipfs-gateway-http,unknown";

/// Maximum number of providers that are taken from one response.
const MAX_PROVIDERS: usize = 100;

/// Maximum size of one response.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Maximum number of addresses that are taken from one provider record.
const MAX_ADDRS: usize = 64;

/// A provider that a search has found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub(crate) contact: Contact,
    /// Whether a router in the operator's own network named the provider. Only then is it contacted
    /// without TLS.
    pub(super) is_from_local_router: bool,
}

/// The reason why a router's response cannot be used.
#[derive(Debug, thiserror::Error)]
enum RouterError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("it responded with {0}")]
    Status(StatusCode),
    #[error("its response exceeds {MAX_RESPONSE_BYTES} bytes")]
    TooLarge,
    #[error("its response is not valid JSON")]
    InvalidJson,
}

/// One delegated router.
pub(super) struct Router {
    /// The URL without its API path or a trailing slash. It may contain credentials.
    base: String,
    /// The URL's scheme, host and port, which are safe to show.
    pub(super) name: String,
    is_local: bool,
    /// Whether the last request failed. A failure is logged only once until the router recovers.
    is_failing: AtomicBool,
}

impl Router {
    pub(super) fn new(url: &Url) -> Self {
        let base = url.as_str().trim_end_matches('/');
        let base = base.strip_suffix("/providers").unwrap_or(base);
        Self {
            base: base.strip_suffix("/routing/v1").unwrap_or(base).to_owned(),
            name: url.origin().ascii_serialization(),
            is_local: url.scheme() == "http" || has_private_ip(url),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Yields the providers of a block as the router sends them. A failure ends the stream, and is
    /// logged.
    pub(super) fn find(
        self: Arc<Self>,
        http: Arc<HttpClient>,
        cid: Cid,
    ) -> BoxStream<'static, Found> {
        let is_from_local_router = self.is_local;
        let batches = async move {
            let response = self
                .request(&http, &cid)
                .await
                .unwrap_or_else(|cause| self.failed(&cause));

            // The response is `None` once it has ended or failed.
            let state = (self, response, Records::default());
            stream::unfold(state, async |(this, response, mut records)| {
                let read = this.read_chunk(response?, &mut records).await;
                let (contacts, response) =
                    read.unwrap_or_else(|cause| (Vec::new(), this.failed(&cause)));
                Some((stream::iter(contacts), (this, response, records)))
            })
        };

        let contacts = stream::once(batches).flatten().flatten();
        contacts
            .take(MAX_PROVIDERS)
            .map(move |contact| Found {
                contact,
                is_from_local_router,
            })
            .boxed()
    }

    /// Reads the next chunk of a response, and returns the providers that it completes. Also
    /// returns the response, unless it has ended.
    async fn read_chunk(
        &self,
        mut response: Response,
        records: &mut Records,
    ) -> Result<(Vec<Contact>, Option<Response>), RouterError> {
        match response.chunk().await.map_err(HttpError::from)? {
            Some(chunk) => Ok((records.push(&chunk)?, Some(response))),
            None => {
                let contacts = records.finish()?;
                self.succeeded();
                Ok((contacts, None))
            }
        }
    }

    /// Returns the router's response, or `None` if the router knows no provider.
    async fn request(&self, http: &HttpClient, cid: &Cid) -> Result<Option<Response>, RouterError> {
        let url = format!("{}/routing/v1/providers/{cid}?{FILTER}", self.base);
        let response = http
            .get(&url, "application/x-ndjson, application/json")
            .await?;
        match response.status() {
            StatusCode::OK => Ok(Some(response)),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(RouterError::Status(status)),
        }
    }

    fn failed(&self, cause: &RouterError) -> Option<Response> {
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            let name = &self.name;
            warn!(
                target: "node",
                "cannot ask the delegated router {name} for providers: {cause}. Check the \
                 network, or change ipfs_connector.embedded.delegated_routers"
            );
        }
        None
    }

    /// Whether the last request failed.
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    fn succeeded(&self) {
        if self.is_failing.swap(false, Ordering::Relaxed) {
            info!(target: "node", "the delegated router {} responds again", self.name);
        }
    }
}

/// An incremental reader of a response, which is either one record per line or one object that
/// lists all records.
#[derive(Default)]
struct Records {
    /// The bytes that are not yet a complete JSON value.
    pending: Vec<u8>,
    n_bytes: usize,
}

/// A provider record, or the object that lists all of them.
#[derive(Deserialize)]
struct Document<'a> {
    #[serde(rename = "Providers", borrow)]
    providers: Option<Vec<&'a RawValue>>,
    #[serde(rename = "ID")]
    id: Option<String>,
    #[serde(rename = "Addrs")]
    addrs: Option<Vec<String>>,
}

impl Records {
    /// Adds a part of the response, and returns the records that are complete.
    fn push(&mut self, chunk: &[u8]) -> Result<Vec<Contact>, RouterError> {
        self.n_bytes += chunk.len();
        if self.n_bytes > MAX_RESPONSE_BYTES {
            return Err(RouterError::TooLarge);
        }

        self.pending.extend_from_slice(chunk);
        let mut contacts = Vec::new();
        let mut values =
            serde_json::Deserializer::from_slice(&self.pending).into_iter::<&RawValue>();
        // An incomplete or invalid value stays pending, and `finish` reports it.
        while let Some(Ok(value)) = values.next() {
            let Some(document) = parse(value) else {
                continue;
            };
            match &document.providers {
                Some(records) => {
                    contacts.extend(records.iter().filter_map(|record| parse(record)?.contact()));
                }
                None => contacts.extend(document.contact()),
            }
        }

        let n_read = values.byte_offset();
        self.pending.drain(..n_read);
        Ok(contacts)
    }

    fn finish(&self) -> Result<Vec<Contact>, RouterError> {
        if self.pending.trim_ascii().is_empty() {
            Ok(Vec::new())
        } else {
            Err(RouterError::InvalidJson)
        }
    }
}

/// Parses a record. The specification requires clients to skip records of unknown schemas.
fn parse(value: &RawValue) -> Option<Document<'_>> {
    serde_json::from_str(value.get()).ok()
}

impl Document<'_> {
    /// Returns the provider with those of its addresses whose protocols are known.
    fn contact(&self) -> Option<Contact> {
        let peer: PeerId = parse_peer_id(self.id.as_ref()?).ok()?;
        let mut addrs: Vec<Multiaddr> = self
            .addrs
            .iter()
            .flatten()
            .filter_map(|addr| parse_multiaddr(addr).ok())
            .collect();

        if addrs.len() > MAX_ADDRS {
            addrs = net::most_useful(addrs, MAX_ADDRS);
        }
        Some(Contact { peer, addrs })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::{Value, json};

    use super::*;

    fn read(response: &[u8], chunk_bytes: usize) -> Result<Vec<Contact>, RouterError> {
        let mut records = Records::default();
        let mut contacts = Vec::new();
        for chunk in response.chunks(chunk_bytes) {
            contacts.extend(records.push(chunk)?);
        }
        records.finish().map(|_| contacts)
    }

    /// Returns two usable providers, and their records in all three layouts, mixed with unusable
    /// records.
    fn responses() -> (Vec<Contact>, [String; 3]) {
        let addr = "/dns4/example.org/tcp/443/https";
        let first = PeerId::random();
        let second = PeerId::random();
        let records = [
            json!({"Schema": "peer", "ID": first.to_string(), "Addrs": ["/carrier-pigeon", addr]}),
            json!({"Schema": "future", "ID": 7}),
            json!({"Schema": "peer", "ID": "nobody"}),
            json!({"Schema": "bitswap", "ID": second.to_string(), "Addrs": null}),
        ];
        let lines = records
            .iter()
            .map(Value::to_string)
            .collect::<Vec<String>>()
            .join("\n");
        let listed = json!({"Providers": records});
        let contacts = vec![
            Contact {
                peer: first,
                addrs: vec![addr.parse().unwrap()],
            },
            Contact {
                peer: second,
                addrs: Vec::new(),
            },
        ];
        (
            contacts,
            [lines + "\n", listed.to_string(), format!("{listed:#}\n")],
        )
    }

    #[test]
    fn records_are_read_however_the_response_is_split() {
        let (contacts, responses) = responses();
        for response in responses {
            for chunk_bytes in 1..=response.len() {
                assert_eq!(
                    read(response.as_bytes(), chunk_bytes).unwrap(),
                    contacts,
                    "{response}"
                );
            }
        }
        assert_eq!(read(br#"{"Providers": null}"#, 99).unwrap(), []);
        assert!(
            read(b"<html>", 99)
                .unwrap_err()
                .to_string()
                .contains("not valid JSON")
        );
        assert!(
            read(&vec![b' '; MAX_RESPONSE_BYTES + 1], 4096)
                .unwrap_err()
                .to_string()
                .contains("exceeds")
        );
    }

    #[test]
    fn damaged_responses_give_the_same_result_whole_and_in_parts() {
        let (_, responses) = responses();
        for seed in 0..2000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut response = responses[rng.random_range(0..3)].clone().into_bytes();
            for _ in 0..rng.random_range(1..4) {
                let at = rng.random_range(0..response.len());
                response[at] = rng.random();
            }
            let in_parts = read(&response, rng.random_range(1..40));
            if let (Ok(whole), Ok(in_parts)) = (read(&response, response.len()), in_parts) {
                assert_eq!(whole, in_parts, "seed {seed}");
            }
        }
    }

    #[test]
    fn router_urls_may_include_the_api_path() {
        for path in ["", "/", "/routing/v1", "/routing/v1/providers/"] {
            let router = Router::new(
                &format!("https://user:secret@example.org{path}")
                    .parse()
                    .unwrap(),
            );
            assert_eq!(router.base, "https://user:secret@example.org");
            assert_eq!(
                (router.name.as_str(), router.is_local),
                ("https://example.org", false)
            );
        }
    }
}
