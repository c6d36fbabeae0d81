//! The `pin/ls` command, for given CIDs or for all pins of a type.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use base::observe::metrics;
use cluster_types::{Cid, TrackerStatus, parse_cid};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tracing::{error, warn};

use super::json::{self, Documents, Text};
use super::reply::Reply;
use super::request::Limit;
use super::upload::Outgoing;
use super::{Cause, Client, Error, Inner, IpfsPinStatus};

/// Suffix of the daemon's error message for a CID that is not pinned.
const NOT_PINNED: &str = "not pinned";

/// The end of a `pin/ls` query that asks a lower cluster for its verdict on each pin.
pub(super) const WITH_STATUSES: &str = "&cluster-status=true";

/// Kubo lists about this many pins in the time that it needs to answer a query for one CID.
const LISTED_PER_QUERY: usize = 16;

/// Maximum number of listed pins that are kept in memory in place of queries, at about 100 bytes
/// each.
const MAX_BUFFERED_PINS: usize = 65_536;

/// Maximum number of concurrent queries for single CIDs.
const MAX_CONCURRENT_QUERIES: usize = 16;

/// Fewer CIDs than this are not worth a combined query that may fail.
const MIN_BATCH: usize = 8;

json::object! {
    /// One line of a `pin/ls` response: a pin, or a final error.
    LsLine {
        cid: Text<'a> = "Cid",
        kind: Text<'a> = "Type",
        message: Text<'a> = "Message",
        status: Text<'a> = "Status",
        error: Text<'a> = "Error",
    }
}

/// What the daemon says about one CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinState {
    /// The daemon's pin status.
    pub status: IpfsPinStatus,
    /// Whether a lower Go cluster lists the pin, but its content has not been read there.
    pub is_unobserved: bool,
    /// Why the pin of a lower cluster has failed. Otherwise empty.
    pub message: String,
}

impl LsLine<'_> {
    fn into_state(self, is_unobserved: bool) -> PinState {
        PinState {
            status: self.pin_status(),
            is_unobserved,
            message: self.error.0.into_owned(),
        }
    }

    fn pin_status(&self) -> IpfsPinStatus {
        match &*self.status.0 {
            "" => IpfsPinStatus::parse(&self.kind.0),
            status => IpfsPinStatus::Below(TrackerStatus::parse_filter(status)),
        }
    }
}

impl Client {
    /// Returns the daemon's pin status of `cid`, querying only the pin type that matches `depth`.
    pub async fn pin_ls_cid(&self, cid: &Cid, depth: i64) -> Result<IpfsPinStatus, Error> {
        Ok(self.look_up_pin(cid, depth).await?.status)
    }

    /// Returns whether the daemon needs no request to have a pin of this depth. A lower Go cluster
    /// has one pin for each CID, whose options a request for a direct pin would only reset.
    pub(super) async fn covers(&self, cid: &Cid, depth: i64) -> Result<bool, Error> {
        let status = self.pin_ls_cid(cid, depth).await?;
        Ok(status.is_pinned(depth) || self.is_go_cluster() && status == IpfsPinStatus::Recursive)
    }

    /// Like [`Client::pin_ls_cid`], but if the daemon is the IPFS proxy of another cluster, also
    /// returns that cluster's error message for the pin.
    pub async fn pin_state(&self, cid: &Cid, depth: i64) -> Result<(IpfsPinStatus, String), Error> {
        let state = self.look_up_pin(cid, depth).await?;
        Ok((state.status, state.message))
    }

    /// Like [`Client::pin_ls_cid`], but returns all that the daemon says about the pin.
    pub async fn look_up_pin(&self, cid: &Cid, depth: i64) -> Result<PinState, Error> {
        self.query_pin(cid, depth, "").await
    }

    /// Like [`Client::look_up_pin`], with further options for the query.
    pub(super) async fn query_pin(
        &self,
        cid: &Cid,
        depth: i64,
        options: &str,
    ) -> Result<PinState, Error> {
        let kind = match depth {
            0 => "direct",
            // A shard has the depth 1 or 2.
            -1 | 1 | 2 => "recursive",
            _ => {
                warn!(target: "apitypes", "bad pin depth: {depth}");
                "recursive"
            }
        };

        let path = format!("pin/ls?stream=true&arg={cid}&type={kind}{options}");
        let reply = self.inner.list(&path, self.request_limit()).await;
        let mut reply = match reply {
            Err(Error::Daemon { message, .. }) if message.ends_with(NOT_PINNED) => {
                return Ok(PinState {
                    status: IpfsPinStatus::Unpinned,
                    is_unobserved: false,
                    message: String::new(),
                });
            }
            reply => reply?,
        };

        let mut documents = Documents::default();
        let mut found = None;
        while let Some(chunk) = reply.chunk().await? {
            let mut failure = None;
            let read = documents.feed(&chunk, |lines| {
                let Some(line) = lines.next::<LsLine<'_>>()? else {
                    return Ok(());
                };
                if !line.message.0.is_empty() {
                    failure = Some(line.message.0.into_owned());
                    return Ok(());
                }

                if !line.cid.0.is_empty() {
                    parse_cid(&line.cid.0).map_err(Error::reply)?;
                }
                found = Some(line.into_state(self.is_unobserved(cid)));
                Ok(())
            });

            if let Err(cause) = read {
                error!(target: "ipfshttp", "error parsing pin/ls?arg=cid response");
                return Err(cause);
            }
            if let Some(message) = failure {
                return Err(reply.failure(message));
            }
            if let Some(state) = found {
                // The rest of the response is read because its trailer may report a late failure.
                reply.finish().await?;
                return Ok(state);
            }
        }

        error!(target: "ipfshttp", "error parsing pin/ls?arg=cid response");
        documents.finish()?;
        Err(Error::Reply("EOF".into()))
    }

    /// Returns whether the daemon pins all of `cids` with the type that matches `depth`. Uses a
    /// single request.
    pub async fn holds_all(&self, cids: &[Cid], depth: i64) -> Result<bool, Error> {
        if cids.is_empty() {
            return Ok(true);
        }

        let kind = if depth == 0 { "direct" } else { "recursive" };
        let args: String = cids.iter().map(|cid| format!("&arg={cid}")).collect();
        let path = format!("pin/ls?stream=true&type={kind}{args}");
        // Kubo stops at the first unpinned CID. It reports the error in the HTTP status, or in the
        // HTTP trailer if it has already sent some output.
        match self.count_lines(&path).await {
            Err(Error::Daemon { message, .. }) if message.ends_with(NOT_PINNED) => Ok(false),
            n_held => Ok(n_held? == cids.len()),
        }
    }

    /// Returns those of `cids` for which the daemon reports no pin. `n_pins` estimates how many
    /// pins the daemon has. If that is small compared with `cids`, one listing replaces the queries
    /// for single CIDs.
    pub async fn unpinned_among(&self, mut cids: Vec<Cid>, n_pins: usize) -> Vec<Cid> {
        let max_listed = (cids.len() * LISTED_PER_QUERY).min(MAX_BUFFERED_PINS);
        if cids.len() > MAX_CONCURRENT_QUERIES
            && n_pins < max_listed
            && let Some(pinned) = self.all_pins(&["recursive", "direct"], max_listed).await
        {
            cids.retain(|cid| !pinned.contains(cid));
            return cids;
        }

        let queries = stream::iter(cids)
            .map(|cid| async move { (self.has_pin(&cid).await != Ok(true)).then_some(cid) });
        queries
            .buffered(MAX_CONCURRENT_QUERIES)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    /// Like [`Client::has_pin`] for a few dozen CIDs, with fewer requests. An answer is `None` if
    /// that CID needs a query of its own.
    pub async fn has_pins(&self, cids: &[Cid]) -> Vec<Option<bool>> {
        let unknown = vec![None; cids.len()];
        if cids.len() < MIN_BATCH || self.is_cluster() {
            return unknown;
        }

        // The response may be the first that shows what the daemon is.
        match self.holds_all(cids, -1).await {
            Ok(true) if !self.is_cluster() => return vec![Some(true); cids.len()],
            Ok(false) if !self.is_cluster() => {}
            _ => return unknown,
        }

        // Kubo stops at the first CID that it lacks. Most daemons have few direct pins, so a list
        // of those saves half of the queries.
        let max_listed = cids.len() * LISTED_PER_QUERY;
        let Some(direct) = self.all_pins(&["direct"], max_listed).await else {
            return unknown;
        };
        let mut answers = Vec::new();
        for cid in cids {
            let Ok(status) = self.pin_ls_cid(cid, -1).await else {
                return unknown;
            };
            answers.push(Some(
                status != IpfsPinStatus::Unpinned || direct.contains(cid),
            ));
        }
        answers
    }

    /// Lists the daemon's pins of some types. Returns `None` if that fails or there are more than
    /// `max`.
    async fn all_pins(&self, types: &'static [&'static str], max: usize) -> Option<HashSet<Cid>> {
        let mut listing = self.pin_ls(types);
        let mut pinned = HashSet::new();

        for _ in 0..=max {
            let Some(listed) = listing.next().await else {
                return Some(pinned);
            };
            pinned.insert(listed.ok()?.0);
        }
        None
    }

    async fn count_lines(&self, path: &str) -> Result<usize, Error> {
        let mut reply = self.inner.list(path, self.request_limit()).await?;
        let mut documents = Documents::default();
        let mut n_held = 0;
        let mut failure = None;

        while let Some(chunk) = reply.chunk().await? {
            documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<LsLine<'_>>()? {
                    match &*line.message.0 {
                        "" => n_held += 1,
                        message => failure = Some(message.to_owned()),
                    }
                }
                Ok(())
            })?;
        }

        failure.map_or(Ok(n_held), |message| Err(reply.failure(message)))
    }

    /// Streams all of the daemon's pins of the given types, one type after another. The request
    /// timeout applies to the whole listing. The stream ends after the first error.
    pub fn pin_ls(
        &self,
        types: &'static [&'static str],
    ) -> BoxStream<'static, Result<(Cid, IpfsPinStatus), Error>> {
        // The state is boxed because it is large and `unfold` moves it for every item.
        let listing = Box::new(Listing {
            client: Arc::clone(&self.inner),
            types,
            kind: "",
            limit: self.request_limit(),
            reply: None,
            documents: Documents::default(),
            ready: VecDeque::new(),
            is_finished: false,
            n_listed: 0,
            has_all_types: types != ["recursive"] && types != ["direct"],
        });

        stream::unfold(listing, |mut listing| async move {
            let item = listing.next().await?;
            if item.is_err() {
                listing.is_finished = true;
                listing.reply = None;
            }
            Some((item, listing))
        })
        .boxed()
    }
}

impl Inner {
    /// Sends a `pin/ls` request. If the response shows that the daemon is the IPFS proxy of another
    /// cluster, the request is repeated with `cluster-status=true`, and later requests include that
    /// parameter from the start.
    async fn list(&self, path: &str, limit: Limit) -> Result<Reply, Error> {
        let is_cluster = || self.daemon.kind().is_cluster;
        if !is_cluster() {
            let reply = self.daemon.post(path, None, Outgoing::Empty, limit).await?;
            if !is_cluster() {
                return Ok(reply);
            }
        }

        let path = format!("{path}{WITH_STATUSES}");
        self.daemon.post(&path, None, Outgoing::Empty, limit).await
    }
}

/// A `pin/ls` listing in progress. It buffers one chunk of the response at a time.
struct Listing {
    client: Arc<Inner>,
    /// The pin types that have not been requested yet.
    types: &'static [&'static str],
    /// The pin type that is being listed.
    kind: &'static str,
    limit: Limit,
    reply: Option<Reply>,
    documents: Documents,
    /// Parsed lines of the last chunk that have not been yielded yet.
    ready: VecDeque<Result<(Cid, IpfsPinStatus), Error>>,
    is_finished: bool,
    /// Number of pins listed so far.
    n_listed: i64,
    /// Whether direct pins are listed too, so that the listing counts all of the daemon's pins.
    has_all_types: bool,
}

impl Listing {
    async fn next(&mut self) -> Option<Result<(Cid, IpfsPinStatus), Error>> {
        loop {
            if self.is_finished {
                return None;
            }
            if let Some(item) = self.ready.pop_front() {
                return Some(item);
            }
            if let Err(failure) = self.advance().await {
                return Some(Err(failure));
            }
        }
    }

    /// Reads the next chunk, requests the next pin type, or marks the listing as finished.
    async fn advance(&mut self) -> Result<(), Error> {
        let Some(reply) = self.reply.as_mut() else {
            return self.request_next_type().await;
        };

        let chunk = reply.chunk().await.map_err(|failure| match failure {
            Error::Limit(Cause::DeadlineExceeded) => {
                let text = format!("aborting pin/ls operation: {}", Cause::DeadlineExceeded);
                error!(target: "ipfshttp", "{text}");
                Error::Reply(text)
            }
            Error::Reply(_) => undecodable(&failure),
            failure => failure,
        })?;
        let Some(chunk) = chunk else {
            self.documents
                .finish()
                .map_err(|cause| undecodable(&cause))?;
            self.reply = None;
            return Ok(());
        };

        // A Go proxy lists every pin, whichever type was requested.
        let is_cluster = self.client.daemon.kind().is_cluster;
        let kind = self.kind;
        let is_requested = |line: &LsLine<'_>| !is_cluster || line.kind.0 == kind;
        let ready = &mut self.ready;
        let n_listed = &mut self.n_listed;
        let read = self.documents.feed(&chunk, |lines| {
            while let Some(line) = lines.next::<LsLine<'_>>()? {
                if !line.message.0.is_empty() {
                    ready.push_back(Err(reply.failure(line.message.0.into_owned())));
                    return Ok(());
                }
                let cid = parse_cid(&line.cid.0).map_err(Error::reply)?;
                if is_requested(&line) {
                    *n_listed += 1;
                    ready.push_back(Ok((cid, line.pin_status())));
                }
            }
            Ok(())
        });

        if let Err(cause) = read {
            // The error is queued last, so that the valid lines before it are delivered first.
            self.ready.push_back(Err(undecodable(&cause)));
        }
        Ok(())
    }

    /// Requests the pins of the next type, or marks the listing as finished if none is left.
    async fn request_next_type(&mut self) -> Result<(), Error> {
        let Some((kind, rest)) = self.types.split_first() else {
            self.is_finished = true;
            if self.has_all_types {
                metrics::IPFS_PINS.set(self.n_listed);
            }
            return Ok(());
        };

        self.types = rest;
        self.kind = kind;
        let path = format!("pin/ls?stream=true&type={kind}");
        self.reply = Some(self.client.list(&path, self.limit).await?);
        Ok(())
    }
}

fn undecodable(cause: &Error) -> Error {
    Error::Reply(format!("error decoding ipfs pin: {cause}"))
}
