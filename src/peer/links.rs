//! Creates and verifies the links that share one file or directory.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{ClusterApi, Error, ErrorKind, LinkApi, Result, Session};
use cluster_types::go::quote::quote;
use cluster_types::{
    ContentPath, CreatedLink, FileKind, LINK_PREFIX, LinkRequest, Pin, Scope, TokenRequest,
    check_token_name, excerpt, expires, link_segment,
};
use http::Uri;
use macros::outline_futures;

use crate::tokens::MAX_SHARE_BYTES;
use crate::{Cluster, refuse_follower};

/// Maximum number of characters of a file name in the name of a token.
const MAX_NAME_CHARS: usize = 40;

/// The URLs at which the configuration lets others open a peer's links.
#[derive(Debug, Clone, Default)]
pub struct LinkAddresses {
    /// The public domain of the gateway.
    pub public: Option<String>,
    /// Whether `up --domain` could give the peer a public domain.
    pub may_have_domain: bool,
    /// An address of the REST API that other machines can reach.
    pub remote: Option<String>,
}

/// Finds the present [`LinkAddresses`].
pub(crate) type AddressFinder = Box<dyn Fn() -> LinkAddresses + Send + Sync>;

/// Who can reach the host of a URL.
#[derive(PartialEq, Eq)]
enum Reach {
    Machine,
    LocalNetwork,
    Internet,
}

impl Cluster {
    /// Returns a function that gives the peer's API. It does not keep the peer alive.
    pub fn weak_api(&self) -> impl Fn() -> Option<Arc<dyn ClusterApi>> + Send + Sync + use<> {
        let inner = Arc::downgrade(&self.inner);
        move || Some(Arc::new(Self::of(inner.upgrade()?)))
    }

    /// Chooses the URL with which a link starts. The one that the client uses is known to work from
    /// another machine, so it is better than that of a network interface.
    fn link_address(&self, request: &LinkRequest) -> Result<(String, Reach)> {
        if !request.address.is_empty() {
            return parse_address(&request.address);
        }

        let own = self.inner.link_addresses.get().map(|find| find());
        let own = own.unwrap_or_default();
        let candidates = [own.public, Some(request.reached_at.clone()), own.remote];
        candidates
            .iter()
            .flatten()
            .filter_map(|text| parse_address(text).ok())
            .find(|(_, reach)| *reach != Reach::Machine)
            .ok_or_else(|| no_address(own.may_have_domain))
    }

    /// Returns the name at the end of a link, from which a browser takes the type of a file.
    async fn link_name(&self, request: &LinkRequest, is_file: bool) -> Result<Vec<u8>> {
        let path = &request.path;
        let given = request.file_name.as_str();
        if !path.segments.is_empty() && given.is_empty() {
            return Ok(path.name());
        }

        let lacks_type = is_file && !given.contains('.') && path.segments.is_empty();
        let mut names = vec![given.to_owned()];
        if given.is_empty() || lacks_type {
            let stored = cluster_api::FileInfoApi::file(&*self.inner.files, path.root).await?;
            names = vec![stored.file.name, given.to_owned(), stored.pin.options.name];
        }

        let usable = names
            .iter()
            .filter_map(|name| name.rsplit('/').next())
            .find(|name| !matches!(*name, "" | "." | ".."));
        Ok(usable.unwrap_or("shared").as_bytes().to_vec())
    }

    /// Returns the pin that has a path, and whether the path is a file. Fails unless it is a pinned
    /// file or directory.
    async fn check_shareable(&self, path: &ContentPath) -> Result<(Pin, bool)> {
        if path.to_string().len() > MAX_SHARE_BYTES {
            return Err(Error::bad_request(format!(
                "the path of a link has at most {MAX_SHARE_BYTES} bytes; share a directory above it"
            )));
        }

        let pin = match self.submitted_allocation(path.root).await {
            Err(cause) if cause.kind == ErrorKind::NotFound => {
                return Err(Error::bad_request(format!(
                    "{} is not pinned; share a pin, or PIN/PATH for something in it",
                    path.root
                )));
            }
            pinned => pinned?,
        };

        match self.content_stat(path).await?.kind {
            FileKind::File => Ok((pin, true)),
            FileKind::Directory => Ok((pin, false)),
            _ => Err(Error::bad_request(format!(
                "{path} is neither a file nor a directory"
            ))),
        }
    }
}

#[async_trait]
#[outline_futures]
impl LinkApi for Cluster {
    async fn create(&self, request: LinkRequest, creator: &str) -> Result<CreatedLink> {
        refuse_follower(&self.inner.config)?;
        let (address, reach) = self.link_address(&request)?;
        let (pin, is_file) = self.check_shareable(&request.path).await?;
        let file_name = self.link_name(&request, is_file).await?;

        let name = match request.token_name.as_str() {
            "" => token_name(&file_name),
            given => given.to_owned(),
        };
        check_token_name(&name).map_err(Error::bad_request)?;
        let wanted = TokenRequest {
            name,
            scope: Scope::Read,
            expire_in: Some(request.expire_in),
        };
        let tokens = self.token_registry()?;
        let created = tokens.create_link(wanted, &request.path, creator).await?;

        let secret = created.token;
        let segment = link_segment(&file_name);
        let end = if is_file { "" } else { "/" };
        let link = format!("{address}{LINK_PREFIX}{secret}/{segment}{end}");

        let mut warnings = Vec::new();
        if reach != Reach::Internet && request.address.is_empty() {
            warnings.push("the link works only in your own network".to_owned());
        }
        let pin_ends_at = pin.options.expire_at;
        if expires(&pin) && Some(pin_ends_at) < created.details.expires_at {
            let at = pin_ends_at.truncate_to_secs();
            warnings.push(format!("it ends earlier, when its pin expires at {at}"));
        }
        Ok(CreatedLink::new(
            link,
            secret,
            created.details,
            warnings.join(", and "),
        ))
    }

    async fn open(&self, secret: &str) -> Result<(Session, ContentPath)> {
        let (token, path) = self.token_registry()?.verify_link(secret).await?;
        self.submitted_allocation(path.root).await?;

        let api = Arc::new(Self {
            caller: Some(Arc::new(token.clone())),
            party: cluster_types::Party::of_token(&token),
            ..Self::of(Arc::clone(&self.inner))
        });
        Ok((Session { token, api }, path))
    }
}

/// Explains how a peer gets an address that others can reach.
fn no_address(may_have_domain: bool) -> Error {
    let for_internet = if may_have_domain {
        " For the internet, start it with \"up --domain NAME\"."
    } else {
        ""
    };
    Error::bad_request(format!(
        "other machines cannot reach this peer, so a link would not work. For your own network, \
         run \"ipfs-cluster-service config set api.remote.listen_multiaddress \
         /ip4/0.0.0.0/tcp/9093\" and restart the peer.{for_internet} If a reverse proxy serves \
         this API, give its URL with --address"
    ))
}

/// Returns a name for the token of a link, by which its creator can recognise it.
fn token_name(file_name: &[u8]) -> String {
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
    let plain: String = String::from_utf8_lossy(file_name)
        .chars()
        .map(|c| if c == ' ' { '-' } else { c })
        .filter(is_plain)
        .take(MAX_NAME_CHARS)
        .collect();
    format!("link-{plain}-{}", hex::encode(rand::random::<[u8; 3]>()))
}

/// Checks the URL with which a link starts, and returns it without a final slash.
fn parse_address(text: &str) -> Result<(String, Reach)> {
    let invalid = || {
        Error::bad_request(format!(
            "the address {} is not a URL such as https://files.example.org",
            quote(&excerpt(text))
        ))
    };

    let uri: Uri = text.parse().map_err(|_| invalid())?;
    let is_web = matches!(uri.scheme_str(), Some("http" | "https"));
    let host = uri
        .host()
        .filter(|_| is_web && !text.contains(['@', '?', '#']));
    let reach = reach_of(host.ok_or_else(invalid)?);
    Ok((text.trim_end_matches('/').to_owned(), reach))
}

fn reach_of(host: &str) -> Reach {
    if let Ok(ip) = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
        return match ip.to_canonical() {
            ip if ip.is_loopback() || ip.is_unspecified() => Reach::Machine,
            ip if net::is_public(&ip.into()) => Reach::Internet,
            _ => Reach::LocalNetwork,
        };
    }

    let host = host.to_ascii_lowercase();
    match host.rsplit_once('.') {
        None if host == "localhost" => Reach::Machine,
        Some((_, "localhost")) => Reach::Machine,
        None | Some((_, "local" | "lan" | "internal" | "arpa")) => Reach::LocalNetwork,
        Some(_) => Reach::Internet,
    }
}
