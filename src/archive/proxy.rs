//! Applies the proxy rules of all other requests to those of the S3 client.
//!
//! That client builds its own HTTP clients, from many `AWS_*` settings. They would send even a
//! request for this machine to the proxy.

use async_trait::async_trait;
use cluster_outbound::ProxyRules;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};

/// Makes clients that choose between the proxy and a direct connection for each request.
#[derive(Debug)]
pub(crate) struct Connector(pub(crate) ProxyRules);

#[derive(Debug)]
struct Clients {
    rules: ProxyRules,
    proxied: HttpClient,
    direct: HttpClient,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = ReqwestConnector::default();
        let own_proxy = options.get_config_value(&ClientConfigKey::ProxyUrl);
        if own_proxy.is_some() || !self.0.has_proxy() {
            return connector.connect(options);
        }

        // Only another proxy turns off that of the environment. This one applies to no host.
        let direct = options
            .clone()
            .with_proxy_url("http://unused.invalid")
            .with_proxy_excludes("*,0.0.0.0/0,::/0");
        Ok(HttpClient::new(Clients {
            rules: self.0.clone(),
            proxied: connector.connect(options)?,
            direct: connector.connect(&direct)?,
        }))
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match self.rules.proxy_for(request.uri()) {
            Some(_) => self.proxied.execute(request).await,
            None => self.direct.execute(request).await,
        }
    }
}
