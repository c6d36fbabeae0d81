//! Keeps a new peer from publishing an MFS that its Kubo does not announce.

use std::time::Duration;

use cluster_compat::config::{Config, Env, ProvideStrategy};
use serde_json::Value;

use crate::cli::exit::print_error;

/// Setting this environment variable is the operator's choice for or against MFS replication.
const MODE_VARIABLE: &str = "CLUSTER_IPFSPROXY_MODE";

const TIMEOUT: Duration = Duration::from_secs(5);

const EFFECT: &str = "the cluster pins Kubo's MFS for replication, so it is announced like any pin";

/// Fails if Kubo has files in its MFS, and announces only its pins. Warns if that is unknown,
/// because a peer may start before its daemon.
pub(super) async fn check(config: &Config, env: &Env) -> Result<(), String> {
    if config.embedded.present || config.network.private || env.get(MODE_VARIABLE).is_some() {
        return Ok(());
    }

    match tokio::time::timeout(TIMEOUT, has_unannounced_files(config)).await {
        Ok(Ok(false)) => Ok(()),
        Ok(Ok(true)) => Err(format!(
            "nothing was set up. Kubo's Provide.Strategy keeps its MFS unannounced, but {EFFECT}. \
             To accept that, repeat the command with {MODE_VARIABLE}=kubo in the environment. To \
             leave the MFS out of the cluster, use {MODE_VARIABLE}=\"\""
        )),
        Ok(Err(_)) | Err(_) => {
            print_error(&format!(
                "Warning: cannot check Kubo's Provide.Strategy. Whatever it is, {EFFECT}.\n"
            ));
            Ok(())
        }
    }
}

async fn has_unannounced_files(config: &Config) -> Result<bool, kubo::Error> {
    let ipfs = kubo::Client::new(&config.ipfshttp.value)?;
    let settings: Value = ipfs.call("config/show").await?;
    if !announces_only_pins(&settings) {
        return Ok(false);
    }

    let root: Value = ipfs.call("files/stat?arg=/").await?;
    Ok(root["Blocks"] != 0)
}

fn announces_only_pins(settings: &Value) -> bool {
    // Older versions of Kubo have the second section.
    let strategy = ["Provide", "Reprovider"]
        .into_iter()
        .find_map(|section| settings[section]["Strategy"].as_str())
        .and_then(|text| text.parse::<ProvideStrategy>().ok());
    strategy.is_some_and(|strategy| !strategy.has_all && !strategy.has_files)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn strategies_without_mfs_are_recognised() {
        for (settings, expected) in [
            (json!({"Provide": {"Strategy": "roots"}}), true),
            (json!({"Reprovider": {"Strategy": "pinned"}}), true),
            (json!({"Provide": {"Strategy": "pinned+mfs"}}), false),
            (json!({"Provide": {}}), false),
        ] {
            assert_eq!(announces_only_pins(&settings), expected, "{settings}");
        }
    }
}
