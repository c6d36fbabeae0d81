//! Checks whether Kubo's blocks survive a power cut.

use std::time::Duration;

use cluster_compat::config::IpfsHttp;
use serde_json::Value;
use tokio::time::timeout;

use super::Finding;

/// Timeout for the daemon to show its settings.
const TIMEOUT: Duration = Duration::from_secs(15);

const FIX: &str = "Set \"sync\": true for the flatfs mount in Datastore.Spec of Kubo's config, and \
    restart Kubo. Writes become slower. Or keep a second replica on another power supply.";

/// Reports whether the daemon syncs a block before it acknowledges it.
pub(super) async fn check(settings: &IpfsHttp) -> Finding {
    match datastore_spec(settings).await {
        Ok(spec) if has_unsynced_mount(&spec) => Finding::warning(
            "daemon",
            "Kubo does not sync its blocks (\"sync\": false in Datastore.Spec)\n\
             A power cut can empty the blocks of the last half minute, although their pins were \
             confirmed. The next scrub finds that, and needs another replica to repair it.",
            FIX,
        ),
        Ok(_) => Finding::ok(
            "daemon",
            "Datastore.Spec of the IPFS daemon has no unsynced mount",
        ),
        Err(cause) => Finding::warning(
            "daemon",
            format!("cannot tell whether the IPFS daemon syncs its blocks: {cause}"),
            FIX,
        ),
    }
}

async fn datastore_spec(settings: &IpfsHttp) -> Result<Value, String> {
    let client = kubo::Client::new(settings).map_err(|cause| cause.to_string())?;
    let response = timeout(TIMEOUT, client.call::<Value>("config?arg=Datastore.Spec")).await;
    let response = response.map_err(|_| format!("timeout after {} s", TIMEOUT.as_secs()))?;
    response.map_err(|cause| cause.to_string())
}

/// Returns whether a datastore, or one that it wraps, has been told not to sync.
fn has_unsynced_mount(spec: &Value) -> bool {
    match spec {
        Value::Array(mounts) => mounts.iter().any(has_unsynced_mount),
        Value::Object(fields) => fields.iter().any(|(key, value)| {
            // The keys are those of flatfs and of Badger.
            let is_switch = key == "sync" || key == "syncWrites";
            is_switch && *value == Value::Bool(false) || has_unsynced_mount(value)
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn setting_is_found_below_any_wrapper() {
        for sync in [false, true] {
            let flatfs = json!({ "type": "flatfs", "sync": sync });
            let measured = json!({ "type": "measure", "child": flatfs });
            for mount in [&flatfs, &measured] {
                let response = json!({ "Value": { "mounts": [mount, { "type": "levelds" }] } });
                assert_eq!(has_unsynced_mount(&response), !sync);
            }
        }
    }
}
