//! Takes over Kubo's pins and its MFS, and checks that their blocks are complete.

use std::collections::BTreeMap;

use ::blockstore::local_walk::{Found, LocalWalk};
use ::blockstore::{Error, Pin, PinKind, Repo};
use cluster_compat::config::{Config, write_private};
use cluster_compat::types::{self, Cid, PeerId, PinMode, PinOptions};
use parking_lot::Mutex;
use serde_json::json;

use super::super::Context;
use super::repository::Repository;
use super::{Leftovers, fail, on_threads};
use crate::cli::exit::Failure;
use crate::daemon::{ADOPTED_PINS, offline};

/// Number of threads that write pins, whose writes then share one sync.
const N_WRITERS: usize = 64;

pub(super) fn is_empty_directory(cid: &Cid) -> bool {
    ipld::hash::verify(cid, ::node::EMPTY_DIRECTORY).is_ok()
}

/// Stores the pins and the MFS root in the node. One that lacks blocks is stored too, so that the
/// node fetches them.
pub(super) fn install(
    kubo: &Repository,
    repo: &Repo,
    left: &mut Leftovers,
) -> Result<(), super::Error> {
    let pins = Mutex::new(kubo.data.pins.iter());
    on_threads(N_WRITERS, || {
        let mut shared = std::iter::from_fn(|| pins.lock().next());
        Ok(shared.try_for_each(|(cid, pin)| add_pin(repo, *cid, pin))?)
    })?;

    let mfs = kubo.data.mfs_root.filter(|root| !is_empty_directory(root));
    if let Some(root) = mfs {
        set_mfs(repo, root, left)?;
    }

    let lacking = incomplete(kubo, mfs, repo)?;
    if !lacking.is_empty() {
        // The store keeps this request, so the node reports and repairs the pins when it starts.
        repo.blocks().health.request_pin_check();
    }

    for (root, block) in lacking {
        let what = match kubo.data.pins.get(&root) {
            Some(pin) => format!("the pin {:?}", pin.name),
            None => "the MFS".to_owned(),
        };
        left.lose(format!(
            "a part of {what} ({root}), which lacks at least the block {block}"
        ));
    }
    Ok(())
}

/// A pin that the node has already keeps its name, and is not weakened.
fn add_pin(repo: &Repo, cid: Cid, pin: &Pin) -> Result<(), Error> {
    match repo.pins().get(&cid)? {
        None => repo.pins().set(cid, pin.clone()),
        Some(own) if own.kind == PinKind::Direct && pin.kind == PinKind::Recursive => {
            repo.pins().set(
                cid,
                Pin {
                    kind: pin.kind,
                    ..own
                },
            )
        }
        Some(_) => Ok(()),
    }
}

fn set_mfs(repo: &Repo, root: Cid, left: &mut Leftovers) -> Result<(), Error> {
    if repo
        .mfs_root()?
        .is_none_or(|own| own == root || is_empty_directory(&own))
    {
        return repo.set_mfs_root(root);
    }

    left.remarks.push(format!(
        "the place of Kubo's MFS, because the node has files of its own; it is pinned, and `ipfs \
         files cp /ipfs/{root} /kubo` shows it"
    ));
    add_pin(
        repo,
        root,
        &Pin {
            kind: PinKind::Recursive,
            name: "MFS of Kubo".to_owned(),
        },
    )
}

/// Returns roots that lack blocks, each with one of those. A DAG that several roots share counts
/// for one of them.
fn incomplete(
    kubo: &Repository,
    mfs: Option<Cid>,
    repo: &Repo,
) -> Result<BTreeMap<Cid, Cid>, Error> {
    let mut lacking = BTreeMap::new();
    let visit = |block: &Cid, root: &Cid, found: Found| {
        if found != Found::Present {
            lacking.insert(*root, *block);
        }
    };

    let mut walk = LocalWalk::new(repo, true, visit);
    let pins = kubo.data.pins.iter().map(|(cid, pin)| (*cid, pin.kind));
    let (recursive, direct): (Vec<_>, Vec<_>) =
        pins.partition(|(_, kind)| *kind == PinKind::Recursive);
    for root in recursive.into_iter().map(|(cid, _)| cid).chain(mfs) {
        walk.add(root, root)?;
    }
    walk.finish()?;
    drop(walk);

    for (cid, _) in direct {
        if repo.size(&cid)?.is_none() {
            lacking.insert(cid, cid);
        }
    }
    Ok(lacking)
}

/// Makes Kubo's pins the pinset of a new peer. A cluster that exists has chosen its pinset, so it
/// only gets a list. Returns what the user must know about that.
pub(super) async fn offer_to_cluster(
    context: &Context,
    kubo: &Repository,
    is_new: bool,
) -> Result<String, Failure> {
    let (config, identity) = context.load().await?;
    let pins = kubo
        .data
        .pins
        .iter()
        .filter(|(cid, _)| !is_empty_directory(cid));
    if pins.clone().next().is_none() {
        return Ok(String::new());
    }

    if !is_new || offline::has_database(&config) {
        let list: String = pins.map(|(cid, pin)| list_line(cid, pin)).collect();
        let path = context.folder.join(ADOPTED_PINS);
        write_private(&path, &list).map_err(fail)?;
        return Ok(format!(
            "The node keeps Kubo's pins. To add those that the cluster lacks to its pinset, run \
             `ipfs-cluster-ctl pin import {}`.\n",
            path.display()
        ));
    }

    let pins = pins.map(|(cid, pin)| Ok(cluster_pin(*cid, pin, &config, identity.id)));
    let mut export = Vec::new();
    ::state::export_pins(pins, &mut export).map_err(fail)?;
    offline::import(&config, identity.id, &export[..], &Default::default()).map_err(fail)?;
    Ok("Kubo's pins are the pinset of the new cluster.\n".to_owned())
}

/// Formats a pin as a line of the input of `pin import`.
fn list_line(cid: &Cid, pin: &Pin) -> String {
    let row = json!({"cid": cid.to_string(), "type": mode(pin).as_str(), "name": pin.name});
    format!("{row}\n")
}

/// Converts a pin of Kubo to a pin of the cluster whose only member is `peer`.
fn cluster_pin(cid: Cid, pin: &Pin, config: &Config, peer: PeerId) -> types::Pin {
    let min = config.cluster.replication_factor_min;
    let max = config.cluster.replication_factor_max;
    let mut options = PinOptions {
        name: pin.name.clone(),
        mode: mode(pin),
        ..PinOptions::default()
    };
    options.set_factors((min, max));

    let allocations = if min > 0 { vec![peer] } else { Vec::new() };
    types::Pin {
        allocations: Some(allocations),
        ..types::Pin::with_options(cid, options)
    }
}

fn mode(pin: &Pin) -> PinMode {
    if pin.kind == PinKind::Direct {
        PinMode::Direct
    } else {
        PinMode::Recursive
    }
}
