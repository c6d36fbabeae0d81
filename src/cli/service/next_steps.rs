//! The advice for a newcomer with which the output of `up` ends.

use std::path::PathBuf;

use super::{Context, NAME};
use crate::cli::paths;

/// The address that ctl contacts without `--host`.
const DEFAULT_API: &str = "http://127.0.0.1:9094";

/// Returns the next steps for a peer that is ready. The commands name the peer's directory and
/// address if they would not find them by themselves.
pub(super) fn text(context: &Context, web_ui: Option<&str>) -> String {
    let default_folder = match context.env.get("IPFS_CLUSTER_PATH") {
        Some(folder) => PathBuf::from(folder),
        None => paths::home(".ipfs-cluster"),
    };
    let service = if context.folder == default_folder {
        NAME.to_owned()
    } else {
        format!("{NAME} --config {:?}", context.folder)
    };
    let ctl = match web_ui.and_then(|url| url.strip_suffix("/ui/")) {
        None | Some(DEFAULT_API) => "ipfs-cluster-ctl".to_owned(),
        Some(api) => format!("ipfs-cluster-ctl --host {api}"),
    };

    let mut steps = vec![
        ("Store a file:", format!("{ctl} add FILE")),
        ("Check the cluster:", format!("{ctl} health summary")),
        ("Add a machine:", format!("{service} invite")),
    ];
    if let Some(url) = web_ui {
        steps.push(("Open the web UI:", url.to_owned()));
    }

    let mut text =
        "The peer is ready. Leave it running, and continue in another terminal:\n".to_owned();
    for (goal, command) in steps {
        text.push_str(&format!("  {goal:<19} {command}\n"));
    }
    text
}
