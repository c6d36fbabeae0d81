//! Implements `NameApi` for [`View`].

use async_trait::async_trait;
use cluster_api::{Error, Existing, FolderUpload, LocalBlocks, NameApi, Publication, Result};
use cluster_types::{
    ChangedFolder, Cid, FolderMoment, FolderRequest, Format, NameVersion, PathVersion,
    PublishedName, RemovedPath,
};
use futures::{TryStreamExt as _, future};
use macros::outline_futures;
use peer::uploads::add::Client;
use peer::writes::Request;

use super::draft::{Draft, refuse};
use super::naming::check_folder_name;
use super::publisher::unknown_name;
use crate::View;

impl View {
    /// Adds what only this peer knows about a name.
    fn annotate(&self, mut name: PublishedName) -> PublishedName {
        self.layer.followed.annotate(&mut name);
        self.layer.ipns.annotate(name)
    }

    /// Refuses a caller that may not change a name. The claims of a version are not the caller's
    /// own, so the write path cannot do that. `None` stands for a change that loses versions, which
    /// no token for publishing may make.
    pub(crate) fn check_publisher(&self, name: Option<&str>) -> Result<()> {
        let is_listed = self
            .caller
            .publishable
            .iter()
            .any(|allowed| Some(allowed.as_str()) == name);
        if self.caller.party.is_restricted() && !is_listed {
            Err(Error::forbidden(format!(
                "{} may not make this change to a name",
                self.caller.party
            )))
        } else {
            Ok(())
        }
    }

    /// Refuses content that a token for publishing names by its CID, unless that is a version of
    /// one of its names. Otherwise it could put any private file on its site.
    pub(crate) async fn check_publishers_source(&self, cid: &Cid) -> Result<()> {
        if self.caller.publishable.is_empty() {
            return Ok(());
        }

        // A claim has an ID, which may be the text of a name that another folder has.
        for name in &self.caller.publishable {
            let found = self.layer.names.directory.find(name).await?;
            let mut versions = found.iter().flat_map(|found| &found.versions);
            if versions.any(|version| version.cid == *cid) {
                return Ok(());
            }
        }
        self.refuse_unless_public(&cid.to_string()).await
    }

    /// Refuses the removal of a name that this peer would publish again.
    pub(crate) fn refuse_followed(&self, name: &str) -> Result<()> {
        let Some(source) = self.layer.followed.source_of(name) else {
            return Ok(());
        };
        Err(Error::bad_request(format!(
            "this peer follows {source}, and would publish {name} again; first run on it: \
             ipfs-cluster-service config set ipfs_connector.names.follow.{name} \"\""
        )))
    }

    /// Refuses a source that may lead to content that a token for publishing has not sent itself.
    async fn refuse_unless_public(&self, source: &str) -> Result<()> {
        let privacy = self.peer.placement.privacy();
        if privacy.is_content_private().await == Some(false) {
            return Ok(());
        }

        Err(Error::forbidden(format!(
            "this token cannot publish {source}, because the cluster may be private; upload the \
             files, or use a token with the scope write"
        )))
    }
}

#[async_trait]
#[outline_futures]
impl NameApi for View {
    async fn list(&self) -> Result<Vec<PublishedName>> {
        let mut names = self.layer.names.directory.named().await?;
        self.layer.followed.complete(&mut names);
        Ok(names.into_iter().map(|name| self.annotate(name)).collect())
    }

    async fn get(&self, name: &str) -> Result<PublishedName> {
        check_folder_name(name)?;
        let found = match self.layer.names.directory.find(name).await? {
            Some(found) => found,
            None if self.layer.followed.source_of(name).is_some() => {
                PublishedName::without_versions(name)
            }
            None => return Err(unknown_name(name)),
        };
        Ok(self.annotate(found))
    }

    async fn publish(
        &self,
        name: &str,
        keep: Option<u32>,
        content: Publication,
    ) -> Result<NameVersion> {
        self.check_publisher(Some(name))?;

        let publisher = &self.layer.names;
        let draft = match content {
            Publication::Cid(mut pin) => {
                Box::pin(self.check_publishers_source(&pin.cid)).await?;

                let draft = Draft::begin(publisher, name, keep, &pin.options, &self.caller).await?;
                // Content that is pinned already stays on its peers.
                if self.peer.reader.get_local(&pin.cid)?.is_none() {
                    draft.prefer_holders(&mut pin.options);
                }
                let request = Request::claim(self.caller.party.clone(), *pin, Existing::Replace);
                let pin = draft.claim(self.caller.sign(request)).await?;
                self.wait_for_record(pin.cid).await?;
                draft
            }
            Publication::Upload(mut params, options, upload) => {
                refuse(&[
                    ("shard", params.shard),
                    ("no-pin", params.no_pin),
                    ("only-hash", options.only_hash),
                ])?;

                // The blocks of a CAR file can link to any CID.
                if params.format == Format::Car && !self.caller.publishable.is_empty() {
                    Box::pin(self.refuse_unless_public("a CAR file")).await?;
                }

                let draft =
                    Draft::begin(publisher, name, keep, &params.options, &self.caller).await?;
                draft.prefer_holders(&mut params.options);
                let client = self
                    .caller
                    .client(Existing::Replace, LocalBlocks::IfAllocated);
                let client = Client {
                    draft: Some(draft.clone()),
                    ..client
                };
                let events = self.peer.uploads.add(*params, options, client, upload);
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

        let version = Box::pin(self.roll_back(name, version)).await?;
        self.wait_for_record(version.cid).await?;
        Ok(version)
    }

    async fn remove(&self, name: &str, version: Option<&str>) -> Result<Vec<NameVersion>> {
        self.check_publisher(None)?;
        let Some(wanted) = version else {
            return Ok(Box::pin(self.remove_folder(name)).await?.versions);
        };

        // MFS may link to the content, so its recent writes are replicated first.
        Box::pin(self.layer.mfs.before_unpin()).await;
        let publisher = &self.layer.names;
        let found = publisher.read(name).await?;
        let found = found.ok_or_else(|| unknown_name(name))?;
        let mut removed = publisher
            .remove_version(&found, wanted, &self.caller)
            .await?;

        let versions = std::slice::from_ref(&removed);
        Box::pin(self.layer.shares.on_removed(found.id(), versions)).await?;
        self.wait_for_record(removed.cid).await?;

        removed.name = found.name;
        Ok(vec![removed])
    }

    async fn change_folder(
        &self,
        name: &str,
        request: FolderRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedFolder> {
        self.check_publisher(Some(name))?;
        Box::pin(self.apply_changes(name, request, upload)).await
    }

    async fn path_versions(
        &self,
        name: &str,
        path: &str,
        moment: Option<FolderMoment>,
    ) -> Result<Vec<PathVersion>> {
        Box::pin(self.read_history(name, path, moment)).await
    }

    async fn removed_paths(&self, name: &str) -> Result<Vec<RemovedPath>> {
        Box::pin(self.read_removals(name)).await
    }

    async fn purge_path(
        &self,
        name: &str,
        path: &str,
        is_recursive: bool,
    ) -> Result<ChangedFolder> {
        self.check_publisher(None)?;
        Box::pin(self.purge(name, path, is_recursive)).await
    }
}
