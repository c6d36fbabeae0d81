//! Peer records of `/routing/v1`: their filters (IPIP-484), and their encoding as JSON or NDJSON.

use std::collections::{BTreeMap, HashSet};
use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use cluster_http::respond::{self, Body, BodyError, Response};
use cluster_types::go::query::Query;
use cluster_types::{Multiaddr, PeerId};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use hyper::body::Frame;
use libp2p::multiaddr::Protocol;
use net::Contact;
use serde_json::{Value, json};

use super::{CACHE_BRIEFLY, accepts};

/// Maximum number of records in a response.
pub(super) const MAX_RECORDS: usize = 100;

/// Maximum number of addresses in a record.
const MAX_ADDRS: usize = 64;

/// How long a JSON response waits for further results of a search after the first one.
const MORE_RESULTS_WAIT: Duration = Duration::from_secs(2);

/// The cache policy of a response with records. It is short, because members go offline and
/// allocations change.
const CACHE_RECORDS: HeaderValue =
    HeaderValue::from_static("public, max-age=30, stale-if-error=3600");

const NDJSON: &str = "application/x-ndjson";
const BITSWAP: &str = "transport-bitswap";
const GATEWAY: &str = "transport-ipfs-gateway-http";
/// The filter value that admits records without addresses, or without protocols.
const UNKNOWN: &str = "unknown";

/// A record of the `peer` schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    peer: PeerId,
    addrs: Vec<Multiaddr>,
    protocols: Vec<&'static str>,
}

/// The records for a response.
pub(super) enum Listing {
    Known(Vec<Record>),
    Search(BoxStream<'static, Record>),
}

impl Record {
    /// Describes a member's node, which always speaks Bitswap.
    pub(super) fn of_member(contact: Contact) -> Self {
        let mut record = Self::of_stranger(contact);
        if record.protocols.is_empty() {
            record.protocols.push(BITSWAP);
        }
        record
    }

    /// Describes a node from a DHT, which does not say what the node speaks. Only an HTTP address
    /// implies protocols.
    pub(super) fn of_stranger(Contact { peer, mut addrs }: Contact) -> Self {
        let mut seen = HashSet::new();
        addrs.retain_mut(|addr| {
            if addr.iter().last() == Some(Protocol::P2p(peer)) {
                addr.pop();
            }
            !addr.is_empty() && seen.insert(addr.clone())
        });

        // A node appends the few addresses that browsers can use, so they must survive the limit.
        addrs.sort_by_key(|addr| {
            !["http", "https", "ws", "wss"]
                .iter()
                .any(|name| has_protocol(addr, name))
        });
        addrs.truncate(MAX_ADDRS);

        let has_http = addrs
            .iter()
            .any(|addr| has_protocol(addr, "http") || has_protocol(addr, "https"));
        Self {
            peer,
            addrs,
            protocols: if has_http {
                vec![BITSWAP, GATEWAY]
            } else {
                Vec::new()
            },
        }
    }

    fn to_json(&self) -> Value {
        let addrs: Vec<String> = self.addrs.iter().map(ToString::to_string).collect();
        json!({
            "Schema": "peer",
            "ID": self.peer.to_base58(),
            "Addrs": addrs,
            "Protocols": self.protocols,
        })
    }
}

fn has_protocol(addr: &Multiaddr, name: &str) -> bool {
    // The `multiaddr` crate uses older names for some protocols.
    addr.iter().any(|part| match part {
        Protocol::Ws(_) => name == "ws",
        Protocol::Wss(_) => name == "wss",
        _ => part.tag() == name,
    })
}

/// The values of `filter-addrs` and `filter-protocols`, in lower case.
struct Filter {
    required_addrs: Vec<String>,
    excluded_addrs: Vec<String>,
    protocols: Vec<String>,
}

impl Filter {
    fn parse(query: &str) -> Self {
        let query = Query::parse(query);
        let list = |key| -> Vec<String> {
            let names = query
                .get_all(key)
                .flat_map(|value| value.split(','))
                .map(str::trim);
            names
                .filter(|name| !name.is_empty())
                .map(str::to_ascii_lowercase)
                .collect()
        };

        let mut required_addrs = Vec::new();
        let mut excluded_addrs = Vec::new();
        for name in list("filter-addrs") {
            match name.strip_prefix('!') {
                Some(name) => excluded_addrs.push(name.to_owned()),
                None => required_addrs.push(name),
            }
        }

        Self {
            required_addrs,
            excluded_addrs,
            protocols: list("filter-protocols"),
        }
    }

    /// Returns the record with only the wanted addresses, or `None` if the client does not want it.
    fn apply(&self, mut record: Record) -> Option<Record> {
        let speaks = |name: &String| {
            if record.protocols.is_empty() {
                name == UNKNOWN
            } else {
                record.protocols.contains(&name.as_str())
            }
        };
        if !self.protocols.is_empty() && !self.protocols.iter().any(speaks) {
            return None;
        }

        let is_unfiltered = self.required_addrs.is_empty() && self.excluded_addrs.is_empty();
        let is_wanted_without_addrs =
            record.addrs.is_empty() && self.required_addrs.iter().any(|name| name == UNKNOWN);
        if is_unfiltered || is_wanted_without_addrs {
            return Some(record);
        }

        record.addrs.retain(|addr| {
            let has_any = |names: &[String]| names.iter().any(|name| has_protocol(addr, name));
            !has_any(&self.excluded_addrs)
                && (self.required_addrs.is_empty() || has_any(&self.required_addrs))
        });
        (!record.addrs.is_empty()).then_some(record)
    }
}

/// Builds the response in the format that the client accepts. In JSON, the records are a list under
/// the key `field`.
pub(super) async fn respond(field: &'static str, listing: Listing, head: &Parts) -> Response {
    let filter = Filter::parse(head.uri.query().unwrap_or_default());
    let records = match listing {
        Listing::Known(records) => stream::iter(records).boxed(),
        Listing::Search(records) => records,
    };
    let mut records = records
        .filter_map(move |record| ready(filter.apply(record).map(|record| record.to_json())))
        .boxed();

    // The headers wait for the first record, because the cache policy depends on whether there is
    // one.
    let first = records.next().await;
    let (cache_policy, n_more) = match first {
        Some(_) => (CACHE_RECORDS, MAX_RECORDS - 1),
        None => (CACHE_BRIEFLY, 0),
    };
    let records = stream::iter(first).chain(records.take(n_more));

    let mut response = if accepts(&head.headers, NDJSON) {
        let lines = records
            .map(|record| Ok::<_, BodyError>(Frame::data(Bytes::from(format!("{record}\n")))));
        let mut response = Response::new(Body::frames(lines));
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(NDJSON));
        response
    } else {
        let records: Vec<Value> = records
            .take_until(tokio::time::sleep(MORE_RESULTS_WAIT))
            .collect()
            .await;
        respond::json(StatusCode::OK, &BTreeMap::from([(field, records)]))
    };
    response.headers_mut().insert(CACHE_CONTROL, cache_policy);
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    const TCP: &str = "/ip4/192.0.2.1/tcp/4001";
    const WS: &str = "/dns4/a.example/tcp/443/tls/ws";
    const HTTPS: &str = "/dns4/a.example/tcp/443/https";

    fn contact(addrs: &[&str]) -> Contact {
        Contact {
            peer: PeerId::random(),
            addrs: addrs.iter().map(|addr| addr.parse().unwrap()).collect(),
        }
    }

    fn filtered(query: &str, record: &Record) -> Option<String> {
        let record = Filter::parse(query).apply(record.clone())?;
        Some(
            record
                .addrs
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" "),
        )
    }

    #[test]
    fn filters_select_addresses_and_protocols() {
        let member = Record::of_member(contact(&[TCP, WS, HTTPS, TCP]));
        for (query, expected) in [
            ("", Some(format!("{WS} {HTTPS} {TCP}"))),
            ("filter-addrs=https,WS", Some(format!("{WS} {HTTPS}"))),
            ("filter-addrs=tcp%2C!dns4", Some(TCP.into())),
            ("filter-addrs=!ip4,!tls", Some(HTTPS.into())),
            ("filter-addrs=quic-v1,unknown", None),
            (
                "filter-addrs=ip4&filter-protocols=Transport-IPFS-Gateway-HTTP",
                Some(TCP.into()),
            ),
            ("filter-protocols=unknown", None),
        ] {
            assert_eq!(filtered(query, &member), expected, "{query}");
        }
        assert_eq!(Record::of_member(contact(&[TCP, WS])).protocols, [BITSWAP]);
        let stranger = Record::of_stranger(contact(&[]));
        assert!(filtered("filter-addrs=unknown&filter-protocols=unknown", &stranger).is_some());
        assert!(filtered("filter-addrs=tcp", &stranger).is_none());
        assert!(filtered("filter-protocols=transport-bitswap", &stranger).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn responses_are_bounded_in_size_and_time() {
        let body = async |accept: &str, records: BoxStream<'static, Record>| {
            let (head, ()) = http::Request::builder()
                .header("accept", accept)
                .body(())
                .unwrap()
                .into_parts();
            let response = respond("Providers", Listing::Search(records), &head).await;
            String::from_utf8(
                response
                    .into_body()
                    .collect()
                    .await
                    .unwrap()
                    .to_bytes()
                    .to_vec(),
            )
            .unwrap()
        };
        let endless = || stream::repeat_with(|| Record::of_stranger(contact(&[TCP])));
        assert_eq!(
            body(NDJSON, endless().boxed()).await.lines().count(),
            MAX_RECORDS
        );
        let slow = body(
            "application/x-ndjson;q=0, */*",
            endless().take(3).chain(stream::pending()).boxed(),
        )
        .await;
        assert_eq!(
            serde_json::from_str::<Value>(&slow).unwrap()["Providers"]
                .as_array()
                .unwrap()
                .len(),
            3
        );
        assert_eq!(
            body("*/*", stream::empty().boxed()).await,
            "{\"Providers\":[]}\n"
        );
        assert_eq!(body(NDJSON, stream::empty().boxed()).await, "");
    }
}
