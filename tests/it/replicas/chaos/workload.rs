//! A client of the chaos test: it adds, pins, edits and unpins through all three APIs.

use std::cell::Cell;
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use reqwest::RequestBuilder;
use serde_json::json;
use test_support::with_file;

use super::machines::{Endpoint, documents, succeeded};
use super::oracle::{Fate, Ledger};

/// The `add` option for 1 KiB chunks, so that even a small file has several blocks.
const CHUNKER: &str = "chunker=size-1024";

pub(super) struct Workload<'a> {
    endpoints: &'a [Endpoint],
    ledger: &'a Ledger,
    chance: Chance,
    /// The CIDs that this client has pinned and not yet tried to unpin. No other client modifies
    /// these pins.
    pins: Vec<String>,
}

impl<'a> Workload<'a> {
    pub(super) fn new(endpoints: &'a [Endpoint], ledger: &'a Ledger, chance: Chance) -> Self {
        Self {
            endpoints,
            ledger,
            chance,
            pins: Vec::new(),
        }
    }

    pub(super) async fn run(mut self, is_over: &Cell<bool>) {
        while !is_over.get() {
            let via = self.any_endpoint();
            let (how, created) = match self.chance.below(10) {
                0..=1 => ("add", self.add(via).await),
                2..=3 => ("pin", self.pin_local_content(via).await),
                4 => ("put", self.put(via).await),
                _ if self.pins.is_empty() => continue,
                5..=7 => ("", self.change(via).await.and(None)),
                _ => ("", self.unpin(via).await.and(None)),
            };
            if let Some(cid) = created {
                self.ledger
                    .record(&cid, Fate::Pinned, format!("{how} through {}", via.id));
                self.pins.push(cid);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    fn any_endpoint(&mut self) -> &'a Endpoint {
        &self.endpoints[self.chance.below(self.endpoints.len())]
    }

    fn content(&mut self) -> Vec<u8> {
        (0..3000)
            .map(|_| b'a' + u8::try_from(self.chance.below(26)).unwrap())
            .collect()
    }

    fn factors(&mut self) -> String {
        let (min, max) = [(1, 1), (1, 1), (1, 2), (2, 2), (2, 3), (-1, -1)][self.chance.below(6)];
        format!("replication-min={min}&replication-max={max}")
    }

    /// Uploads a file. On success, returns the field at JSON pointer `pointer` in the response's
    /// last JSON document.
    async fn upload(request: RequestBuilder, content: &[u8], pointer: &str) -> Option<String> {
        let body = succeeded(with_file(request, content)).await?;
        Some(
            documents(&body)
                .last()?
                .pointer(pointer)?
                .as_str()?
                .to_owned(),
        )
    }

    async fn add(&mut self, via: &Endpoint) -> Option<String> {
        let content = self.content();
        let factors = self.factors();
        match self.chance.below(3) {
            0 => Self::upload(via.proxy(&format!("add?{CHUNKER}")), &content, "/Hash").await,
            n => {
                Self::upload(
                    via.rest(
                        "POST",
                        &format!("/add?{CHUNKER}&{factors}&local={}", n == 1),
                    ),
                    &content,
                    "/cid",
                )
                .await
            }
        }
    }

    async fn put(&mut self, via: &Endpoint) -> Option<String> {
        let content = self.content();
        if self.chance.one_in(2) {
            Self::upload(via.proxy("block/put?pin=true"), &content, "/Key").await
        } else {
            Self::upload(
                via.proxy("dag/put?pin=true"),
                &[b"\"", &content[..], b"\""].concat(),
                "/Cid/~1",
            )
            .await
        }
    }

    /// Adds a file directly to one IPFS daemon, then pins it through the cluster. Garbage
    /// collection on that daemon is blocked meanwhile, because the cluster only has to protect the
    /// file once it has acknowledged the pin.
    async fn pin_local_content(&mut self, via: &Endpoint) -> Option<String> {
        let content = self.content();
        let factors = self.factors();
        let _no_gc = via.gc_lock.lock().await;
        let n_faults = via.n_faults.get();
        let cid = Self::upload(
            via.daemon(&format!("add?{CHUNKER}&pin=false")),
            &content,
            "/Hash",
        )
        .await?;
        let request = match self.chance.below(3) {
            0 => via.proxy(&format!("pin/add?arg={cid}")),
            1 => via.rest("POST", &format!("/pins/{cid}?{factors}")),
            _ => via
                .pinsvc("POST", "/pins")
                .body(json!({ "cid": cid }).to_string()),
        };
        succeeded(request).await?;
        // Exclude the CID from the checks for lost content if the peer or its daemon had a fault
        // during the upload, because the peer may have been unable to protect the blocks from
        // garbage collection.
        (via.n_faults.get() == n_faults).then_some(cid)
    }

    async fn change(&mut self, via: &Endpoint) -> Option<String> {
        let cid = self.pins[self.chance.below(self.pins.len())].clone();
        let factors = self.factors();
        let [from, to] = [(); 2].map(|()| &self.any_endpoint().id);
        let (method, target) = match self.chance.below(6) {
            0 => ("PATCH", format!("/pins/{cid}?name=renamed")),
            1 => ("POST", format!("/pins/{cid}/move?from={from}&to={to}")),
            2 => ("POST", format!("/pins/{cid}?{factors}")),
            _ => ("PATCH", format!("/pins/{cid}?{factors}")),
        };
        let is_repin = method == "POST" && !target.contains("/move");
        self.ledger.note(
            &cid,
            is_repin,
            format!(
                "{method} {} through {}",
                target.replace(&cid, "CID"),
                via.id
            ),
        );
        succeeded(via.rest(method, &target)).await
    }

    async fn unpin(&mut self, via: &Endpoint) -> Option<String> {
        let cid = self.pins.swap_remove(self.chance.below(self.pins.len()));
        let request = match self.chance.below(3) {
            0 => via.proxy(&format!("pin/rm?arg={cid}")),
            1 => via.rest("DELETE", &format!("/pins/{cid}")),
            _ => via.pinsvc("DELETE", &format!("/pins/{cid}")),
        };
        self.ledger
            .record(&cid, Fate::Unknown, format!("unpin through {}", via.id));
        let response = succeeded(request).await?;
        self.ledger
            .record(&cid, Fate::Unpinned, "the unpin was acknowledged".into());
        Some(response)
    }
}
