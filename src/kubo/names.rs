//! The commands for IPNS names and their records.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_types::Cid;
use cluster_types::go::query::escape;
use serde::Deserialize;

use super::upload::{Outgoing, form_content_type, form_end};
use super::{Client, Error};

/// The response of `name/resolve`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Resolved {
    path: String,
}

/// The response of `routing/get`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Routed {
    extra: String,
}

impl Client {
    /// Resolves an `/ipns/` path without the daemon's cache.
    pub async fn resolve_afresh(&self, path: &str) -> Result<Cid, Error> {
        let command = format!("name/resolve?arg={}&nocache=true", escape(path));
        let resolved: Resolved = self.call(&command).await?;
        self.resolve(&resolved.path).await
    }

    /// Returns the path in the DNSLink record of a domain, without the daemon's cache.
    pub async fn dnslink(&self, domain: &str) -> Result<String, Error> {
        let domain = escape(domain);
        let command = format!("name/resolve?arg=/ipns/{domain}&nocache=true&recursive=false");
        let resolved: Resolved = self.call(&command).await?;
        Ok(resolved.path)
    }

    /// Returns the signed record of an IPNS name.
    pub async fn ipns_record(&self, name: &str, is_offline: bool) -> Result<Vec<u8>, Error> {
        let name = escape(name);
        let command = format!("routing/get?arg=/ipns/{name}&offline={is_offline}");
        let routed: Routed = self.call(&command).await?;

        let record = STANDARD.decode(routed.extra);
        record.map_err(|cause| Error::Reply(format!("the record is malformed: {cause}")))
    }

    /// Sends the signed record of an IPNS name to the DHT.
    pub async fn put_ipns_record(&self, name: &str, record: &[u8]) -> Result<(), Error> {
        let boundary = format!("{:032x}", rand::random::<u128>());
        let header = format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; \
             filename=\"record\"\r\nContent-Type: application/octet-stream\r\n\r\n"
        );
        let form = [header.as_bytes(), record, form_end(&boundary).as_bytes()].concat();

        let command = format!("routing/put?arg=/ipns/{}&allow-offline=true", escape(name));
        let content_type = Some(form_content_type(&boundary)?);
        let body = Outgoing::Buffer(form.into());
        let daemon = &self.inner.daemon;
        let request = daemon.post(&command, content_type, body, self.request_limit());
        request.await?.finish().await
    }
}
