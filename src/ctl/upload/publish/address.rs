//! Tells where a published site can be opened.

use cluster_client::{self as client, RestClient};

/// Returns the addresses under which the contacted peer serves a name as a site.
pub(super) async fn of(client: &RestClient, name: &str) -> client::Result<Vec<String>> {
    let hosts = client.site_hosts(name).await?;

    let mut addresses = Vec::new();
    for host in hosts {
        addresses.push(url_of(client, host).await);
    }
    if let Some(ipns) = client.published_name(name).await?.ipns
        && !ipns.name.is_empty()
    {
        addresses.push(format!("ipns://{}", ipns.name));
    }

    Ok(addresses)
}

/// Returns the URL of a site's host. A name below `localhost` has no certificate, so it
/// is opened on the gateway's own port. If that is unknown, only the host is returned.
async fn url_of(client: &RestClient, host: String) -> String {
    if host.contains(':') {
        return format!("http://{host}/");
    }
    if !host.ends_with(".localhost") {
        return format!("https://{host}/ (through your reverse proxy)");
    }

    let gateways = client
        .about()
        .await
        .map(|about| about.gateways)
        .unwrap_or_default();
    match gateways
        .iter()
        .find_map(|address| address.split_once("/tcp/"))
    {
        Some((_, port)) => format!("http://{host}:{port}/"),
        None => host,
    }
}
