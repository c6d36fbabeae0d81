//! The `connect` command, which adds a connection to another peer.

use std::time::Duration;

use args::table::Values;
use cluster_client::without_credentials;
use cluster_types::parse_multiaddr;
use ctl::render::view::excerpt;
use percent_encoding::percent_decode_str;

use crate::shell::error::CommandError;
use crate::shell::host::{Address, Connector, Host};
use crate::shell::pipe::Pipe;

/// Maximum number of peers that one session can be connected to.
const MAX_HOSTS: usize = 100;

/// REST API port to use if an address has none.
const DEFAULT_PORT: u16 = 9094;

const HTTP_PORT: u16 = 80;

const UNAUTHORIZED: &str = "the peer requires valid credentials; give connect --token-file FILE, \
    or an address such as https://USER:PASSWORD@HOST:PORT";

/// Runs the `connect` command and returns the index of the new connection in `hosts`.
pub(crate) async fn run(
    hosts: &mut Vec<Host>,
    connector: &Connector,
    flags: &Values,
    args: &[&str],
    pipe: &mut Pipe,
) -> Result<usize, CommandError> {
    let (text, name) = match args {
        [text] => (*text, None),
        [text, "as", name] => (*text, Some((*name).to_owned())),
        _ => {
            return Err(CommandError::Usage(
                "usage: connect ADDRESS [as NAME]".into(),
            ));
        }
    };
    if let Some(name) = &name
        && (matches!(name.as_str(), "" | "all") || *name != to_host_name(name))
    {
        let name = excerpt(name, 40);
        return Err(CommandError::Usage(format!(
            "\"{name}\" is not a valid connection name; use letters, digits and - _ . but not \
             \"all\""
        )));
    }

    let mut address = address(text).map_err(CommandError::Usage)?;
    if flags.is_set("token-file") {
        address.token_file = Some(flags.string("token-file").to_owned());
    }
    if hosts.len() >= MAX_HOSTS {
        return Err(CommandError::Message(format!(
            "{MAX_HOSTS} peers are connected, which is the limit; reuse a name with as NAME"
        )));
    }

    let client = connector(address.clone())
        .await
        .map_err(CommandError::Message)?;
    let id = match client.id().await {
        Err(error) if error.code == 401 => return Err(CommandError::Message(UNAUTHORIZED.into())),
        id => id?,
    };

    rename_first_host(hosts).await;
    let is_free = |name: &str| hosts.iter().all(|host| host.name != name);
    let name = name.unwrap_or_else(|| match to_host_name(&id.peername).as_str() {
        "" | "all" => format!("peer{}", hosts.len()),
        name if is_free(name) => name.to_owned(),
        name => format!("{name}-{}", hosts.len() + 1),
    });

    let host = Host::new(name.clone(), address.multiaddress, client);
    // If a connection with the same name exists, the new connection replaces it.
    let index = match hosts.iter().position(|other| other.name == name) {
        Some(index) => {
            hosts[index] = host;
            index
        }
        None => {
            hosts.push(host);
            hosts.len() - 1
        }
    };

    pipe.print_line(&format!(
        "{name} is peer {}",
        id.id.map(|id| id.to_string()).unwrap_or_default()
    ));
    Ok(index)
}

/// Name of the session's first connection until a second one is added.
pub(crate) const FIRST_HOST_NAME: &str = "main";

/// Timeout for fetching the name of the peer to which the session initially connected.
const NAME_TIMEOUT: Duration = Duration::from_secs(1);

/// Gives the session's first connection the name of its peer, because the prompt shows connection
/// names once there are two connections.
async fn rename_first_host(hosts: &mut [Host]) {
    let [first] = hosts else { return };
    if let Ok(Ok(id)) = tokio::time::timeout(NAME_TIMEOUT, first.client.id()).await {
        let name = to_host_name(&id.peername);
        if !name.is_empty() && name != "all" && first.name == FIRST_HOST_NAME {
            first.name = name;
        }
    }
}

/// Maximum length of a connection name, in characters.
const MAX_NAME_CHARS: usize = 40;

/// Converts a peer name to a connection name that is safe to use in the prompt and after `@`.
fn to_host_name(peername: &str) -> String {
    let plain = |c: char| {
        if c.is_alphanumeric() || "-_.".contains(c) {
            c
        } else {
            '-'
        }
    };
    peername
        .trim()
        .chars()
        .take(MAX_NAME_CHARS)
        .map(plain)
        .collect()
}

/// Returns whether one of the hosts of `--host` is the address that `connect` has got.
pub(crate) fn is_same_host(host: &str, address: &Address) -> bool {
    // In `--host`, a URL without a port has the port of its scheme.
    let Ok(host) = parse_address(host, HTTP_PORT) else {
        return false;
    };

    let asks_for_tls = address.https == Some(true) && host.https != Some(true);
    host.multiaddress == address.multiaddress && !asks_for_tls
}

/// Parses a multiaddress or a URL.
pub(crate) fn address(text: &str) -> Result<Address, String> {
    parse_address(text, DEFAULT_PORT)
}

/// Like [`address`]. An address without TLS and without a port gets `plain_port`.
fn parse_address(text: &str, plain_port: u16) -> Result<Address, String> {
    let shown = || excerpt(&without_credentials(text), 200);
    if text.starts_with('/') {
        let multiaddress = parse_multiaddr(text)
            .map_err(|error| format!("{} is not a valid address: {error}", shown()))?
            .to_string();
        return Ok(Address {
            multiaddress,
            ..Address::default()
        });
    }

    let with_scheme = if text.contains("://") {
        text.to_owned()
    } else {
        format!("http://{text}")
    };
    let url: reqwest::Url = with_scheme
        .parse()
        .map_err(|error| format!("{} is not a valid address: {error}", shown()))?;

    let https = match url.scheme() {
        "http" => false,
        "https" => true,
        other => {
            return Err(format!(
                "{} has the scheme {other}; use http or https",
                shown()
            ));
        }
    };

    // The parser does not report a port that is the scheme's default, even if it was written.
    let is_port_80 = text.trim_end_matches('/').ends_with(":80");
    let default_port = if https {
        443
    } else if is_port_80 {
        HTTP_PORT
    } else {
        plain_port
    };
    let port = url.port().unwrap_or(default_port);

    let host = url
        .host_str()
        .ok_or_else(|| format!("{} names no host", shown()))?;
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let kind = match bare.parse::<std::net::IpAddr>() {
        Ok(std::net::IpAddr::V4(_)) => "ip4",
        Ok(std::net::IpAddr::V6(_)) => "ip6",
        Err(_) => "dns",
    };

    let multiaddress = match url.path().trim_end_matches('/') {
        "" => format!("/{kind}/{bare}/tcp/{port}"),
        // A path prefix belongs to a reverse proxy, which listens on the scheme's default port.
        prefix => format!("{}{prefix}", url.origin().ascii_serialization()),
    };
    Ok(Address {
        multiaddress,
        https: Some(https),
        credentials: credentials(&url),
        token_file: None,
    })
}

/// Returns the `user:password` of a URL, if it has a user name.
fn credentials(url: &reqwest::Url) -> Option<String> {
    if url.username().is_empty() {
        return None;
    }

    let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
    let password = url.password().unwrap_or_default();
    Some(format!("{}:{}", decoded(url.username()), decoded(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_cannot_inject_escapes_into_the_prompt() {
        assert_eq!(to_host_name("my peer\x1b[31m"), "my-peer--31m");
        assert_eq!(to_host_name("peer-0.a_b"), "peer-0.a_b");
    }

    #[test]
    fn urls_and_multiaddresses_parse_to_multiaddresses() {
        for (text, multiaddress, https) in [
            ("/ip4/10.0.0.1/tcp/9094", "/ip4/10.0.0.1/tcp/9094", None),
            (
                "http://10.0.0.1:1234",
                "/ip4/10.0.0.1/tcp/1234",
                Some(false),
            ),
            (
                "https://peer.example.org",
                "/dns/peer.example.org/tcp/443",
                Some(true),
            ),
            (
                "peer.example.org",
                "/dns/peer.example.org/tcp/9094",
                Some(false),
            ),
            ("http://[::1]:9094/", "/ip6/::1/tcp/9094", Some(false)),
            ("http://proxy:80", "/dns/proxy/tcp/80", Some(false)),
            (
                "https://me:pw@proxy/cluster/",
                "https://proxy/cluster",
                Some(true),
            ),
        ] {
            let found = address(text).unwrap();
            assert_eq!(
                (found.multiaddress.as_str(), found.https),
                (multiaddress, https),
                "{text}"
            );
        }
        let found = address("https://me:p%40ss@peer:1").unwrap();
        assert_eq!(found.credentials.as_deref(), Some("me:p@ss"));
        for (text, expected) in [
            (
                "ftp://u:secret@x",
                "ftp://x has the scheme ftp; use http or https",
            ),
            (
                "me:secret@x:y",
                "x:y is not a valid address: invalid port number",
            ),
            ("/ip4/x", "/ip4/x is not a valid address: "),
            ("http://", "http:// is not a valid address: empty host"),
        ] {
            let error = address(text).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
