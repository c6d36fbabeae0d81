//! Keeps the uploads of a private cluster from a daemon that the peer has not examined.

use std::time::Duration;

use cluster_api::{ClusterApi, Error, Result};
use cluster_types::PeerId;
use serde_json::Value;

use super::probe::OwnCalls;

const ID_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if an upload must not reach a daemon. `other_address` calls the daemon that gets it, if
/// the peer uses another address for its own.
pub(super) async fn check_upload(
    api: &dyn ClusterApi,
    other_address: Option<&OwnCalls>,
) -> Result<()> {
    let examined = api.check_privacy().await?;
    let (Some(examined), Some(daemon)) = (examined, other_address) else {
        return Ok(());
    };

    let finding = match daemon.call("id", ID_TIMEOUT).await {
        Ok(response) if has_id(&response, examined) => return Ok(()),
        Ok(_) => "it is another daemon than the peer's".to_owned(),
        Err(cause) => cause.to_string(),
    };
    Err(Error::forbidden(format!(
        "the cluster is private, and the IPFS daemon at api.ipfsproxy.node_multiaddress might \
         publish the content ({finding}); set that address to \
         ipfs_connector.ipfshttp.node_multiaddress"
    )))
}

fn has_id(response: &[u8], id: PeerId) -> bool {
    serde_json::from_slice::<Value>(response).is_ok_and(|daemon| daemon["ID"] == id.to_string())
}
