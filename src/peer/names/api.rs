//! Implements `NameApi` for [`Cluster`].

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{Error, LocalBlocks, NameApi, Publication, Result};
use cluster_types::go::time::Duration;
use cluster_types::{
    CreatedToken, NameVersion, PublishedName, Scope, TokenRequest, check_publishable_names,
    check_published_name, check_token_name,
};
use futures::{TryStreamExt as _, future};
use macros::outline_futures;
use state::consensus::operation;

use super::draft::{Draft, refuse};
use super::publisher::unknown_name;
use crate::uploads::add::Client;
use crate::writes::{Options, Request};
use crate::{Cluster, refuse_follower};

impl Cluster {
    /// Refuses a caller that may not change a name. The claims of a version are not the caller's
    /// own, so the write path cannot do that.
    fn check_publisher(&self, name: Option<&str>) -> Result<()> {
        let is_listed = self
            .publishable
            .iter()
            .any(|allowed| Some(allowed.as_str()) == name);
        if self.party.is_restricted() && !is_listed {
            Err(Error::forbidden(format!(
                "{} may not make this change to a name",
                self.party
            )))
        } else {
            Ok(())
        }
    }
}

#[async_trait]
#[outline_futures]
impl NameApi for Cluster {
    async fn list(&self) -> Result<Vec<PublishedName>> {
        let names = self.inner.names.directory.list().await?;
        Ok(names
            .into_iter()
            .map(|name| self.inner.ipns.annotate(name))
            .collect())
    }

    async fn get(&self, name: &str) -> Result<PublishedName> {
        check_published_name(name).map_err(Error::bad_request)?;
        let found = self
            .inner
            .names
            .directory
            .get(name)
            .await?
            .ok_or_else(|| unknown_name(name))?;
        Ok(self.inner.ipns.annotate(found))
    }

    async fn publish(
        &self,
        name: &str,
        keep: Option<u32>,
        content: Publication,
    ) -> Result<NameVersion> {
        self.check_publisher(Some(name))?;

        let publisher = &self.inner.names;
        let draft = match content {
            Publication::Cid(pin) => {
                let draft = Draft::begin(publisher, name, keep, &pin.options).await?;
                let request = Request::claim(self.party.clone(), *pin, Options::Replace);
                let pin = draft
                    .write(Request {
                        author: self.author(),
                        ..request
                    })
                    .await?;
                self.inner
                    .writer
                    .acknowledger
                    .wait_for_record(pin.cid)
                    .await;
                draft
            }
            Publication::Upload(params, options, upload) => {
                refuse(&[
                    ("shard", params.shard),
                    ("no-pin", params.no_pin),
                    ("only-hash", options.only_hash),
                ])?;

                let draft = Draft::begin(publisher, name, keep, &params.options).await?;
                let client = self.client(Options::Replace, LocalBlocks::IfAllocated);
                let client = Client {
                    draft: Some(Arc::clone(&draft)),
                    ..client
                };
                let events = self.inner.uploads.add(*params, options, client, upload);
                events.try_for_each(|_| future::ok(())).await?;
                draft
            }
            _ => {
                return Err(Error::bad_request(
                    "this peer cannot publish that kind of content",
                ));
            }
        };

        draft
            .written
            .get()
            .cloned()
            .ok_or_else(|| Error::bad_request("the upload has no content to publish"))
    }

    async fn rollback(&self, name: &str, version: Option<&str>) -> Result<NameVersion> {
        self.check_publisher(Some(name))?;
        let version = operation(self.inner.names.rollback(name, version, self.author())).await?;

        self.inner
            .writer
            .acknowledger
            .wait_for_record(version.cid)
            .await;
        Ok(version)
    }

    async fn remove(&self, name: &str, version: Option<&str>) -> Result<Vec<NameVersion>> {
        self.check_publisher(None)?;
        // MFS may link to the content, so its recent writes are replicated first.
        Box::pin(self.inner.mfs.before_unpin()).await;
        let removed = self
            .inner
            .names
            .remove(name, version, &self.author())
            .await?;

        let acknowledger = &self.inner.writer.acknowledger;
        let waits = removed
            .iter()
            .map(|version| acknowledger.wait_for_record(version.cid));
        future::join_all(waits).await;
        Ok(removed)
    }

    async fn create_publish_token(
        &self,
        token_name: &str,
        names: &[String],
        expire_in: Option<Duration>,
        creator: &str,
    ) -> Result<CreatedToken> {
        refuse_follower(&self.inner.config)?;
        check_token_name(token_name)
            .and(check_publishable_names(names))
            .map_err(Error::bad_request)?;

        let request = TokenRequest {
            name: token_name.to_owned(),
            scope: Scope::Read,
            expire_in,
        };
        self.token_registry()?
            .create_limited(request, names, creator)
            .await
    }
}
