//! Tells where a published site can be opened.

use cluster_client::{self as client, RestClient};

/// Returns a line with the addresses of a name on the contacted peer, or with how to give it one.
pub(super) async fn describe(client: &RestClient, name: &str) -> client::Result<String> {
    let Some(hosts) = client.site_hosts(name).await? else {
        return Ok(format!(
            "This peer runs an earlier release, which does not tell the address of {name}."
        ));
    };

    let mut addresses = Vec::new();
    for host in hosts {
        addresses.push(url_of(client, host).await);
    }
    if let Some(ipns) = client.published_name(name).await?.ipns
        && !ipns.name.is_empty()
    {
        addresses.push(format!("ipns://{}", ipns.name));
    }

    if addresses.is_empty() {
        return Ok(format!(
            "{name} has no address on this peer. To serve it as www.example.org, run there: \
             ipfs-cluster-service config set ipfs_connector.names.hosts.www.example.org {name} \
             ipfs_connector.names.listen_multiaddress /ip4/127.0.0.1/tcp/9099"
        ));
    }
    Ok(format!("Address: {}", addresses.join(" and ")))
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
