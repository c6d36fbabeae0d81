//! The `add` endpoint, which imports uploaded files into the node's repository.

use std::fmt::Display;
use std::sync::Arc;

use cluster_api::rpc::add::{AddRequest, ImportDefaults, Output};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::AddParams;
use cluster_types::rpc::Failure;
use futures::{StreamExt as _, future, stream};
use ipld::{adder, names};
use parking_lot::Mutex;
use serde_json::Value;

use super::host::NodeHost;
use super::mfs;
use super::options::Announcement;
use crate::Core;
use crate::content::mfs::CidFormat;
use crate::error::Error;

/// The `ipfs_connector.import` section, in the forms in which the commands need it.
pub(crate) struct ImportSettings {
    /// Kubo's `Import` section.
    pub(super) section: Value,
    defaults: ImportDefaults,
}

impl ImportSettings {
    pub(crate) fn new(config: &cluster_config::Import) -> Result<Self, Error> {
        let section = config.to_kubo_section().map_err(Error::start)?;
        let invalid = |cause: &dyn Display| Error::Start(format!("ipfs_connector.import: {cause}"));
        let defaults = ImportDefaults::parse(&section).map_err(|cause| invalid(&cause))?;

        let settings = Self { section, defaults };
        let hash = settings.hash_name().to_lowercase();
        if !names::hash_code(&hash).is_some_and(names::is_allowed) {
            return Err(invalid(&format!(
                "the hash function {hash:?} is not supported"
            )));
        }
        if let Some(chunker) = &config.chunker {
            ipld::adder::check_chunker(chunker).map_err(|cause| invalid(&cause))?;
        }
        Ok(settings)
    }

    /// Returns the name of the default hash function.
    pub(super) fn hash_name(&self) -> &str {
        self.section["HashFunction"].as_str().unwrap_or("sha2-256")
    }

    /// Returns the format of new files and directories in the MFS, if the settings choose one.
    pub(super) fn cid_format(&self) -> Option<CidFormat> {
        let version = self.section["CidVersion"].as_i64();
        if version.is_none() && self.section["HashFunction"].is_null() {
            return None;
        }

        let hash = self.hash_name().to_lowercase();
        let version = if hash == "sha2-256" {
            version.unwrap_or(0)
        } else {
            1
        };
        Some(CidFormat { version, hash })
    }
}

/// Handles the `add` endpoint.
pub(super) async fn add(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let AddRequest {
        params,
        import,
        pin_name,
        to_files,
        output,
    } = AddRequest::parse(&call, &core.import.defaults, AddParams::default())?;
    let announcement = Announcement::of(&call)?;
    let waits = announcement.waits && !import.only_hash;
    let host = NodeHost::new(Arc::clone(&core), pin_name.unwrap_or_default());
    let target = to_files.map(|path| (core.source(call.is_offline()), path));

    // The names and CIDs of the roots, for `to-files` and `fast-provide-wait`. The lock is never
    // held across an await.
    let roots = Arc::new(Mutex::new(Vec::new()));
    let added = (target.is_some() || waits).then(|| Arc::clone(&roots));
    let events = adder::import(params, import, Box::new(call.files()?), Arc::new(host));
    let events = events.filter_map(move |event| {
        future::ready(match event {
            Ok(event) => {
                if let Some(added) = &added {
                    added.lock().extend(Output::root(&event));
                }
                output.event(event).map(Ok)
            }
            Err(cause) => Some(Err(output.failure(&cause.into()))),
        })
    });

    let end = stream::once(async move {
        let roots = std::mem::take(&mut *roots.lock());
        if let Some((source, path)) = target {
            let linked = mfs::put_added(&core, source, &path, roots.clone()).await;
            linked.map_err(|cause| Failure::new(format!("to-files: {cause}")))?;
        }
        if waits {
            for (_, root) in roots {
                announcement.announce(&core, root).await?;
            }
        }
        Ok::<_, Failure>(())
    });

    // An error of these last steps is reported after the events of the added files.
    let end = end.filter_map(|done| future::ready(done.err().map(Err)));
    Ok(Reply::many(events.chain(end)))
}
