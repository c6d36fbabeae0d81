//! Reads the recursive and direct pins of a Kubo daemon through its RPC API.

use std::collections::BTreeMap;

use cluster_compat::types::{PinMode, parse_cid};
use reqwest::Method;
use serde::Deserialize;

use super::listing::{Entry, Listing, origins};
use super::progress::Progress;
use super::remote::Remote;

const API: &str = "/api/v0";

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
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Key {
    r#type: String,
    name: Option<String>,
}

/// Converts the multiaddress of an RPC API to a URL.
pub(super) fn url(address: &str) -> Result<String, String> {
    let parts: Vec<&str> = address.trim_matches('/').split('/').collect();
    let unsupported =
        || format!("{address} is not the address of an RPC API, such as /ip4/127.0.0.1/tcp/5001");
    let [family, host, "tcp", port, rest @ ..] = &parts[..] else { return Err(unsupported()) };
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

/// Adds the daemon's pins to `listing`, with the daemon as their origin.
pub(super) async fn read(
    remote: &Remote,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), String> {
    let identity: Identity = remote.json(Method::POST, remote.url(API, "/id"), progress).await?;
    let origins = origins(identity.addresses.iter().flatten().map(String::as_str));
    for kind in ["recursive", "direct"] {
        let mut url = remote.url(API, "/pin/ls");
        url.set_query(Some(&format!("type={kind}&names=true")));
        for (text, key) in remote.json::<Pins>(Method::POST, url, progress).await?.keys.unwrap_or_default() {
            let (name, mode) = (key.name.unwrap_or_default(), PinMode::parse(&key.r#type));
            match parse_cid(&text) {
                Ok(cid) => {
                    listing.add(Entry { cid, name, mode, origins: origins.clone(), ..Entry::default() })?
                }
                Err(cause) => listing.reject(&text, cause),
            }
        }
    }
    Ok(())
}
