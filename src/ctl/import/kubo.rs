//! Reads the recursive and direct pins and the MFS of a Kubo daemon through its RPC API.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use cluster_types::{Multiaddr, PinMode, parse_cid};
use reqwest::Method;
use serde::Deserialize;

use super::listing::{Entry, Listing, origins};
use super::progress::Progress;
use super::remote::{Remote, SourceError};
use crate::render::view::excerpt;

const API: &str = "/api/v0";

/// The beginning of the names of a cluster's replicated MFS roots.
const REPLICATED_MFS: &str = "mfs/";

/// The block of an empty UnixFS directory.
const EMPTY_DIRECTORY: &[u8] = &[0x0a, 2, 8, 1];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Identity {
    #[serde(rename = "ID")]
    _id: String,
    addresses: Option<Vec<String>>,
}

/// The response of `pin/ls`. It is not streamed, so a list that ends early is invalid JSON.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pins {
    keys: Option<BTreeMap<String, Key>>,
    /// An empty list has no fields at all, so these tell it from an error or another format.
    #[serde(flatten)]
    others: BTreeMap<String, serde_json::Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Key {
    r#type: String,
    name: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stat {
    hash: String,
}

/// Converts the multiaddress of an RPC API to a URL.
pub(super) fn url(address: &str) -> Result<String, String> {
    let parts: Vec<&str> = address.trim_matches('/').split('/').collect();
    let unsupported =
        || format!("{address} is not the address of an RPC API, such as /ip4/127.0.0.1/tcp/5001");
    let [family, host, "tcp", port, rest @ ..] = &parts[..] else {
        return Err(unsupported());
    };
    let scheme = match rest {
        [] | ["http"] => "http",
        ["https"] | ["tls", "http"] => "https",
        _ => return Err(unsupported()),
    };

    Ok(if *family == "ip6" {
        format!("{scheme}://[{host}]:{port}")
    } else {
        format!("{scheme}://{host}:{port}")
    })
}

/// Adds the daemon's pins and, if `wants_mfs`, its MFS to `listing`, with the daemon as their
/// origin.
pub(super) async fn read(
    remote: &Remote,
    wants_mfs: bool,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), SourceError> {
    let identity = remote
        .json::<Identity>(Method::POST, remote.url(API, "/id"), progress)
        .await;
    let origins = match identity {
        Ok(identity) => origins_at(remote.host(), identity.addresses.unwrap_or_default()),
        Err(error) if error.status == 0 => return Err(error.into()),
        Err(error) => {
            progress.note(&format!(
                "Warning: {}; the cluster must find the content by itself",
                error.message
            ));
            Vec::new()
        }
    };

    for kind in ["recursive", "direct"] {
        let mut url = remote.url(API, "/pin/ls");
        url.set_query(Some(&format!("type={kind}&names=true")));
        let Pins { keys, others } = remote.json::<Pins>(Method::POST, url, progress).await?;
        if keys.is_none() && !others.is_empty() {
            let fields = excerpt(&format!("{:?}", others.keys()), 120);
            return Err(SourceError::NoPinList { fields });
        }

        for (text, key) in keys.unwrap_or_default() {
            let name = key.name.unwrap_or_default();
            let mode = PinMode::parse(&key.r#type);
            match parse_cid(&text) {
                Ok(cid) => listing.add(Entry {
                    cid,
                    name,
                    mode,
                    origins: origins.clone(),
                    ..Entry::default()
                })?,
                Err(cause) => listing.reject(&text, cause.to_string()),
            }
        }
    }

    if wants_mfs {
        read_mfs(remote, origins.clone(), listing, progress).await?;
        read_replicated_mfs(remote, &origins, listing, progress).await?;
    }
    Ok(())
}

/// Adds the MFS roots of all peers, if the daemon is the proxy of a cluster. In `kubo` mode, a proxy
/// lists them only with `cluster-status`. Kubo ignores that option.
async fn read_replicated_mfs(
    remote: &Remote,
    origins: &[Multiaddr],
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), SourceError> {
    let mut url = remote.url(API, "/pin/ls");
    url.set_query(Some(&format!(
        "type=recursive&name={REPLICATED_MFS}&cluster-status=true"
    )));
    let pins = match remote.json::<Pins>(Method::POST, url, progress).await {
        // No cluster refuses these options.
        Err(error) if error.is_refusal() => return Ok(()),
        pins => pins?,
    };

    for (text, key) in pins.keys.unwrap_or_default() {
        let Some(name) = key.name.filter(|name| name.starts_with(REPLICATED_MFS)) else {
            continue;
        };

        match parse_cid(&text) {
            Ok(cid) if listing.is_listed(&cid) => {}
            Ok(cid) => listing.add(Entry {
                cid,
                name,
                origins: origins.to_vec(),
                ..Entry::default()
            })?,
            Err(cause) => listing.reject(&text, cause.to_string()),
        }
    }
    Ok(())
}

/// Adds the root of the daemon's MFS to `listing`, unless it is empty or the daemon has none.
async fn read_mfs(
    remote: &Remote,
    origins: Vec<Multiaddr>,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), SourceError> {
    let mut url = remote.url(API, "/files/stat");
    url.set_query(Some("arg=/"));
    let root = match remote.json::<Stat>(Method::POST, url, progress).await {
        Err(error) if matches!(error.status, 404 | 501) => {
            progress.note(&format!("The source has no MFS: {}", error.message));
            return Ok(());
        }
        Err(error) => Err(error.message),
        Ok(stat) => parse_cid(&stat.hash).map_err(|cause| cause.to_string()),
    };

    match root {
        Ok(cid) if ipld::hash::verify(&cid, EMPTY_DIRECTORY).is_ok() => {}
        Ok(cid) => {
            let name = format!("MFS of {}", remote.host());
            progress.note(&format!("The MFS is imported as the directory {cid}"));
            listing.add(Entry {
                cid,
                name,
                origins,
                ..Entry::default()
            })?;
        }
        Err(cause) => listing.reject(
            "the MFS",
            format!("{cause}; allow files/stat, or pass --no-mfs"),
        ),
    }
    Ok(())
}

/// Chooses the origins among a daemon's addresses. The host at which the user reaches the daemon
/// comes first, and the other hosts take turns.
pub(super) fn origins_at(host: &str, mut addresses: Vec<String>) -> Vec<Multiaddr> {
    let host_of = |address: &str| address.split('/').nth(2).unwrap_or_default().to_owned();
    // Plain TCP has the fewest parts, and every node can dial it.
    addresses.sort_by_key(|address| address.matches('/').count());

    // Behind a published port or a host name, the daemon does not know this address.
    if addresses.iter().all(|address| host_of(address) != host)
        && let Some(rest) = addresses
            .iter()
            .find_map(|address| Some(address.split_once("/tcp/")?.1))
    {
        let family = host
            .parse::<IpAddr>()
            .map_or("dns", |ip| if ip.is_ipv4() { "ip4" } else { "ip6" });
        addresses.push(format!("/{family}/{host}/tcp/{rest}"));
    }

    let mut n_of_host = HashMap::new();
    let mut ranked = Vec::new();
    for address in &addresses {
        let rank = n_of_host.entry(host_of(address)).or_insert(0_usize);
        *rank += 1;
        ranked.push(((*rank, host_of(address) != host), address.as_str()));
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    origins(ranked.into_iter().map(|(_, address)| address))
}
