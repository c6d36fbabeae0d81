//! `pin/verify` in `kubo` mode. It checks every replica of each recursive pin, and a sharded pin
//! through its shards.

use std::sync::Arc;

use cluster_api::ClusterApi;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::rpc::Failure;
use cluster_types::{Cid, PeerId, Pin, PinType, parse_cid};
use futures::{StreamExt as _, TryStreamExt as _, future};
use serde::Serialize;

use super::super::dispatch::Context;
use super::super::holders::Daemons;
use super::Format;
use super::indirect::{is_walkable, paged_pins, refs};

/// The result for one pin.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Verdict {
    cid: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ok: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bad_nodes: Vec<BadNode>,
}

/// The first block that one replica lacks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct BadNode {
    cid: String,
    err: String,
}

/// Handles `pin/verify`.
pub(super) fn verify(context: Context, call: &Call, format: Format) -> Result<Reply, Failure> {
    let is_verbose = call.flag("verbose");
    let is_quiet = call.flag("quiet");
    if is_verbose && is_quiet {
        return Err(Failure::new(
            "the --verbose and --quiet options can not be used at the same time",
        ));
    }

    let pins = paged_pins(Arc::clone(&context.api));
    let pins =
        pins.try_filter(|pin| future::ready(pin.pin_type == PinType::Shard || is_walkable(pin)));
    let verdicts = pins.and_then(move |pin| {
        let api = Arc::clone(&context.api);
        async move {
            let bad_nodes = check(&*api, &pin, format).await;
            let cid = format.encoder.text(&pin.cid);
            let ok = bad_nodes.is_empty();
            Ok(Verdict {
                cid,
                ok,
                bad_nodes: if is_quiet { Vec::new() } else { bad_nodes },
            })
        }
    });

    let shown = verdicts.try_filter(move |verdict| future::ready(is_verbose || !verdict.ok));
    let lines = shown.map_ok(move |verdict| {
        format.encode(&verdict, |Verdict { cid, ok, bad_nodes }| {
            if *ok {
                return format!("{cid} ok\n");
            }
            if is_quiet {
                return format!("{cid}\n");
            }

            let details: String = bad_nodes
                .iter()
                .map(|node| format!("  {}: {}\n", node.cid, node.err))
                .collect();
            format!("{cid} broken\n{details}")
        })
    });
    Ok(Reply::Many(lines.map_err(Failure::from).boxed()))
}

/// Walks the DAG of a pin on each daemon that has pinned it, without fetching blocks.
async fn check(api: &dyn ClusterApi, pin: &Pin, format: Format) -> Vec<BadNode> {
    let daemons = Daemons::all(api);
    let mut holders = daemons.all_with_pin(pin).await;
    if holders.is_empty() {
        holders.extend(daemons.wait_for_one_with_pin(pin).await);
    }
    if holders.is_empty() {
        let err = "no replica can be checked: no trusted ipfs-cluster-rs peer that is online has \
            pinned it"
            .to_owned();
        return vec![BadNode {
            cid: format.encoder.text(&pin.cid),
            err,
        }];
    }

    let walks = holders
        .into_iter()
        .map(|peer| first_bad_node(&daemons, peer, pin.cid, format));
    let bad_nodes = future::join_all(walks).await;
    bad_nodes.into_iter().flatten().collect()
}

/// Walks the DAG below `root` on one daemon. Returns `None` if the daemon has every block.
async fn first_bad_node(
    daemons: &Daemons<'_>,
    peer: PeerId,
    root: Cid,
    format: Format,
) -> Option<BadNode> {
    let walked = match refs(daemons, peer, root).await {
        Ok(blocks) => blocks.try_for_each(|_| future::ok(())).await,
        Err(cause) => Err(cause),
    };
    let Err(cause) = walked else {
        return None;
    };

    // The daemon's message names the missing block last.
    let message = cause.message;
    let missing = message
        .rsplit(' ')
        .find_map(|word| parse_cid(word).ok())
        .unwrap_or(root);
    Some(BadNode {
        cid: format.encoder.text(&missing),
        err: format!("{message} (on peer {peer})"),
    })
}
