//! Creates recordings from a running Go or Rust peer.

use std::io;

use cluster_types::go::time::Time;
use serde_json::Value;

pub use super::ports::Ports;
use super::ports::{expand_ports, mask_ports};
use super::replay::{Apis, exchange};
use super::{Api, Recording, Step};

/// Sends each step of `requests` and stores its response. Steps are numbered, timestamps are
/// masked, and port numbers become placeholders. `command` is the command line that is noted as the
/// recording's provenance.
pub async fn record(
    mut requests: Recording,
    apis: &Apis,
    ports: &Ports,
    command: &str,
) -> io::Result<Recording> {
    for (no, step) in requests.steps.iter_mut().enumerate() {
        let Some(addr) = apis.get(&step.to) else {
            let text = format!("step {no} goes to {:?}, which has no address", step.to);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        };
        step.no = no;
        let response = exchange(*addr, &expand_ports(step, ports)).await;
        let response = response
            .map_err(|error| io::Error::new(error.kind(), format!("step {no}: {error}")))?;
        step.answer = mask_ports(response, ports, true);
    }
    let today = Time::now().to_string();
    let today = today.split('T').next().unwrap_or_default();
    requests.recorded = format!("{}, {today}, by `{command}`", version(apis).await);
    Ok(requests)
}

/// Queries the versions of the cluster peer and of the IPFS daemon behind its proxy.
async fn version(apis: &Apis) -> String {
    let probes = [
        (Api::Rest, "GET", "/version", "version", "ipfs-cluster"),
        (
            Api::Proxy,
            "POST",
            "/api/v0/version",
            "Version",
            "Kubo behind a proxy",
        ),
    ];
    let mut versions = Vec::new();
    for (api, method, target, key, program) in probes {
        let Some(addr) = apis.get(&api) else { continue };
        let Ok(response) = exchange(*addr, &Step::request(method, target)).await else {
            continue;
        };
        let document: Value = serde_json::from_str(response.body.text()).unwrap_or_default();
        if let Some(version) = document[key].as_str() {
            versions.push(format!("{program} {version}"));
        }
    }
    if versions.is_empty() {
        "a server that tells no version".into()
    } else {
        versions.join(", ")
    }
}
