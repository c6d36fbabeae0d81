//! Applies the proxy rules of all other requests to those of the S3 client.
//!
//! That client builds its own HTTP clients, from many `AWS_*` settings. They would send even a
//! request for this machine to the proxy, and bypass a proxy whose address is invalid.

use std::collections::HashMap;

use async_trait::async_trait;
use cluster_outbound::{ProxyRules, parse_proxy};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};

/// Makes clients that choose between the proxy and a direct connection for each request.
#[derive(Debug)]
pub(crate) struct Connector(pub(crate) ProxyRules);

struct Clients {
    rules: ProxyRules,
    /// A client for the URL of each valid proxy of the rules.
    proxied: HashMap<String, HttpClient>,
    direct: HttpClient,
}

impl std::fmt::Debug for Clients {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The URLs may contain passwords.
        formatter.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = ReqwestConnector::default();
        if let Some(own_proxy) = options.get_config_value(&ClientConfigKey::ProxyUrl) {
            parse_proxy("AWS_PROXY_URL", &own_proxy).map_err(|cause| {
                object_store::Error::Generic {
                    store: "S3",
                    source: cause.into(),
                }
            })?;
            return connector.connect(options);
        }
        if self.0.proxies().next().is_none() {
            return connector.connect(options);
        }

        let mut proxied = HashMap::new();
        for url in self.0.proxies().flatten() {
            let client = connector.connect(&options.clone().with_proxy_url(url))?;
            proxied.insert(url.to_owned(), client);
        }

        // Only another proxy turns off that of the environment. This one applies to no host.
        let direct = options
            .clone()
            .with_proxy_url("http://unused.invalid")
            .with_proxy_excludes("*,0.0.0.0/0,::/0");
        Ok(HttpClient::new(Clients {
            rules: self.0.clone(),
            proxied,
            direct: connector.connect(&direct)?,
        }))
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let client = match self.rules.proxy_for(request.uri()) {
            None => &self.direct,
            Some(Ok(url)) => &self.proxied[url],
            Some(Err(cause)) => return Err(HttpError::new(HttpErrorKind::InvalidRequest, cause)),
        };
        client.execute(request).await
    }
}
