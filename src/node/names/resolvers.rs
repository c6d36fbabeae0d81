//! Asks for the TXT records of a domain: at the DNS-over-HTTPS service of its suffix (RFC 8484), or
//! else at the system's resolver.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use hickory_resolver::TokioResolver;
use hickory_resolver::proto::op::{Message, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, Record, RecordType};
use http::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Url, redirect};

use crate::network::fetch::http::HttpError;

const DNS_MESSAGE: &str = "application/dns-message";

/// Maximum size of a DNS message.
const MAX_MESSAGE_BYTES: usize = 65_535;

/// Why a resolver gave no usable response.
#[derive(Debug, thiserror::Error)]
#[error("the resolver {origin} failed: {cause}")]
pub(super) struct ServiceError {
    origin: String,
    cause: Cause,
}

/// An error of the DNS library, of HTTP or of the service. Nobody tells them apart.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The resolvers by domain suffix.
#[derive(Default)]
pub(crate) struct Resolvers {
    /// `None` stands for the system's resolver, and the empty suffix for all domains.
    urls: BTreeMap<String, Option<Url>>,
    /// Built on first use, because loading the system's root certificates is slow.
    client: OnceLock<Result<Client, HttpError>>,
}

impl Resolvers {
    pub(crate) fn new(urls: BTreeMap<String, Option<Url>>) -> Self {
        Self {
            urls,
            client: OnceLock::new(),
        }
    }

    /// Returns the URLs of the services by fully qualified suffix, as in Kubo's `DNS.Resolvers`.
    pub(crate) fn services(&self) -> BTreeMap<String, String> {
        let services = self
            .urls
            .iter()
            .filter_map(|(suffix, url)| Some((format!("{suffix}."), url.as_ref()?.to_string())));
        services.collect()
    }

    /// Returns the service of a domain's longest configured suffix, if it has one.
    pub(super) fn service_for(&self, domain: &str) -> Option<&Url> {
        let mut suffix = domain.trim_end_matches('.');
        loop {
            match self.urls.get(suffix) {
                Some(url) => return url.as_ref(),
                None if suffix.is_empty() => return None,
                None => suffix = suffix.split_once('.').map_or("", |(_, rest)| rest),
            }
        }
    }

    /// Returns the answers to a query for the TXT records of a fully qualified name.
    pub(super) async fn txt(&self, name: &str) -> Result<Vec<Record>, ServiceError> {
        let Some(url) = self.service_for(name) else {
            return ask_system(name).await.map_err(|cause| ServiceError {
                origin: "of the system".to_owned(),
                cause,
            });
        };

        let answers = self.ask_service(url, name).await;
        answers.map_err(|cause| ServiceError {
            origin: url.origin().ascii_serialization(),
            cause,
        })
    }

    async fn ask_service(&self, url: &Url, name: &str) -> Result<Vec<Record>, Cause> {
        let Ok(name) = Name::from_utf8(name) else {
            return Ok(Vec::new());
        };
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(name, RecordType::TXT));
        let query = query.to_vec()?;

        let response = self.post(url, query).await?;
        let message = Message::from_vec(&response)?;
        match message.metadata.response_code {
            ResponseCode::NoError | ResponseCode::NXDomain => Ok(message.answers),
            code => Err(code.to_string().into()),
        }
    }

    async fn post(&self, url: &Url, query: Vec<u8>) -> Result<Vec<u8>, Cause> {
        let client = self.client.get_or_init(|| {
            // Only the operator chooses who learns the names.
            let builder = cluster_outbound::client_builder().redirect(redirect::Policy::none());
            builder.build().map_err(HttpError::from)
        });
        let request = client
            .as_ref()
            .map_err(HttpError::clone)?
            .post(url.clone())
            .header(CONTENT_TYPE, DNS_MESSAGE)
            .header(ACCEPT, DNS_MESSAGE)
            .body(query);

        let mut response = request.send().await.map_err(HttpError::from)?;
        if !response.status().is_success() {
            return Err(format!("status {}", response.status()).into());
        }

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(HttpError::from)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_MESSAGE_BYTES {
                return Err("the response is too long".into());
            }
        }
        Ok(body)
    }
}

/// Only NXDOMAIN or an empty answer means that the name has no records.
async fn ask_system(name: &str) -> Result<Vec<Record>, Cause> {
    let Ok(name) = Name::from_utf8(name) else {
        return Ok(Vec::new());
    };
    let builder = TokioResolver::builder_tokio()?;
    let resolver = builder.build()?;

    match resolver.txt_lookup(name).await {
        Ok(response) => Ok(response.answers().to_vec()),
        Err(cause) if cause.is_no_records_found() => Ok(Vec::new()),
        Err(cause) => Err(cause.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_whole_suffix_chooses_the_service() {
        let url = |text: &str| Some(Url::parse(text).unwrap());
        let resolvers = Resolvers::new(BTreeMap::from([
            ("eth".to_owned(), url("https://eth.test")),
            ("own.eth".to_owned(), None),
            (String::new(), url("https://any.test")),
        ]));

        for (domain, host) in [
            ("_dnslink.site.eth.", Some("eth.test")),
            ("site.own.eth", None),
            ("site.teeth", Some("any.test")),
            ("eth.example.org", Some("any.test")),
        ] {
            let service = resolvers.service_for(domain);
            assert_eq!(service.and_then(Url::host_str), host, "{domain}");
        }
    }
}
