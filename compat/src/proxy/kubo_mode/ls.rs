//! `pin/ls` in `kubo` mode.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cluster_api::ClusterApi;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::{Reply, enclosed};
use cluster_types::go::json;
use cluster_types::rpc::Failure;
use cluster_types::{Cid, Party, Pin, PinTypes};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use serde::Serialize;

use super::super::dispatch::Context;
use super::indirect::{indirect_pins, pinned_through};
use super::kept::is_kept;
use super::{Format, found, is_recursive, is_visible, pin_name, resolve};

/// Maximum number of pins that are sorted by CID if the client does not ask for a stream. Further
/// ones follow unsorted.
const MAX_SORTED_PINS: usize = 100_000;

/// One pin, with the fields in the order of Kubo's streamed output.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    cid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "Type")]
    kind: String,
}

/// A value of the map that Kubo returns if the client does not ask for a stream.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Value<'a> {
    #[serde(rename = "Type")]
    kind: &'a str,
    name: &'a str,
}

type Rows = BoxStream<'static, Result<Row, Failure>>;

/// The options that select pins and their fields.
#[derive(Clone)]
struct Listing {
    api: Arc<dyn ClusterApi>,
    /// The party whose pins a question about given CIDs finds.
    party: Option<Party>,
    format: Format,
    kind: String,
    name: String,
    shows_names: bool,
}

impl Listing {
    fn wants(&self, kind: &str) -> bool {
        self.kind == "all" || self.kind == kind
    }

    /// Returns the row of a pin if it has the requested type.
    fn row(&self, pin: Pin) -> Option<Row> {
        let kind = if is_recursive(&pin) {
            "recursive"
        } else {
            "direct"
        };
        if !self.wants(kind) {
            return None;
        }

        let name = if self.shows_names {
            pin.options.name
        } else {
            String::new()
        };
        Some(Row {
            cid: self.format.encoder.text(&pin.cid),
            name,
            kind: kind.to_owned(),
        })
    }

    fn indirect_row(&self, cid: &Cid, kind: String) -> Row {
        Row {
            cid: self.format.encoder.text(cid),
            name: String::new(),
            kind,
        }
    }

    fn all(self) -> Rows {
        // Indirect pins have no names, so a name never matches them.
        let indirect = (self.wants("indirect") && self.name.is_empty())
            .then(|| indirect_pins(Arc::clone(&self.api)));
        let listing = self.clone();
        let indirect = stream::iter(indirect)
            .flatten()
            .map_ok(move |cid| listing.indirect_row(&cid, "indirect".into()));

        let pins = self
            .api
            .allocations(PinTypes::ALL)
            .try_filter_map(move |pin| {
                let is_wanted = is_visible(&pin) && pin.options.name.contains(&self.name);
                future::ok(if is_wanted { self.row(pin) } else { None })
            });
        pins.chain(indirect).map_err(Failure::from).boxed()
    }

    /// Looks up the arguments. The first that is not pinned ends the rows with an error.
    async fn some(self, args: &[String], is_offline: bool) -> Result<Rows, Failure> {
        let mut cids = Vec::with_capacity(args.len());
        for arg in args {
            cids.push(resolve(&*self.api, arg, is_offline).await?);
        }

        let party = self.party.as_ref();
        let mut rows = Vec::with_capacity(args.len());
        for (arg, cid) in args.iter().zip(cids) {
            let mut pin = found(self.api.allocation(cid).await)?;
            if let Some(listed) = &pin
                && !is_kept(&*self.api, listed, party).await?
            {
                pin = None;
            }

            let may_be_indirect = self.wants("indirect") && !pin.as_ref().is_some_and(is_recursive);
            let mut row = pin.and_then(|pin| self.row(pin));
            if row.is_none()
                && may_be_indirect
                && let Some(root) = pinned_through(&self.api, cid, party).await?
            {
                let kind = format!("indirect through {}", self.format.encoder.text(&root));
                row = Some(self.indirect_row(&cid, kind));
            }

            let Some(row) = row else {
                rows.push(Err(Failure::new(format!("path '{arg}' is not pinned"))));
                break;
            };
            rows.push(Ok(row));
        }
        Ok(stream::iter(rows).boxed())
    }
}

/// Handles `pin/ls`.
pub(super) async fn ls(context: Context, call: &Call, format: Format) -> Result<Reply, Failure> {
    let name = pin_name(call)?;
    let kind = call.text("type").to_owned();
    if !matches!(&*kind, "all" | "recursive" | "direct" | "indirect") {
        return Err(Failure::new(format!(
            "invalid type '{kind}', must be one of {{direct, indirect, recursive, all}}"
        )));
    }

    let shows_names = call.flag("names") || !name.is_empty();
    let listing = Listing {
        api: context.api,
        party: context.asking_party,
        format,
        kind,
        name,
        shows_names,
    };
    let rows = if call.args.is_empty() {
        listing.all()
    } else {
        listing.some(&call.args, call.is_offline()).await?
    };

    let is_quiet = call.flag("quiet");
    let line = move |row: Row| {
        format.encode(&row, |Row { cid, name, kind }| match name.as_str() {
            _ if is_quiet => format!("{cid}\n"),
            "" => format!("{cid} {kind}\n"),
            name => format!("{cid} {kind} {name}\n"),
        })
    };
    if call.flag("stream") {
        return Ok(Reply::Many(rows.map_ok(line).boxed()));
    }

    let (n_sorted, rows) = sorted(rows).await?;
    if format.is_text {
        return Reply::document(rows.map_ok(line).boxed()).await;
    }
    if n_sorted == 0 {
        return Ok(Reply::One(Bytes::from_static(b"{}\n")));
    }

    let members = rows.map_ok(|Row { cid, name, kind }| {
        let value = Value {
            kind: &kind,
            name: &name,
        };
        [json::to_vec(&cid), json::to_vec(&value)].join(&b':')
    });
    Reply::document(enclosed("{\"Keys\":{", members, "}}\n")).await
}

/// Sorts the first [`MAX_SORTED_PINS`] rows by CID and removes their duplicates. Also returns their
/// number.
async fn sorted(rows: Rows) -> Result<(usize, Rows), Failure> {
    let mut rows = rows.fuse();
    let mut by_cid = BTreeMap::new();
    while by_cid.len() < MAX_SORTED_PINS
        && let Some(row) = rows.try_next().await?
    {
        by_cid.insert(row.cid.clone(), row);
    }

    let n_sorted = by_cid.len();
    let rows = stream::iter(by_cid.into_values().map(Ok)).chain(rows);
    Ok((n_sorted, rows.boxed()))
}
