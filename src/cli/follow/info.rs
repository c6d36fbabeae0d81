//! The follower's read-only commands: the list of clusters, `info` and `list`.

use std::path::Path;

use cluster_compat::config::{
    Config, Consensus, Engine, Error, IpfsHttp, display_source, go_error,
};
use cluster_compat::text::one_line;
use cluster_compat::types::{Cid, PinInfoShort};
use futures::StreamExt as _;

use super::app::NAME;
use super::{Follower, failure};
use crate::cli::exit::{Failure, print};
use crate::daemon::offline::Offline;
use crate::daemon::takeover;

/// Number of pins that are read from disk at a time.
const PAGE_PINS: usize = 1024;

/// Prints the clusters that are configured under `parent`, sorted by name.
pub(super) fn clusters(parent: &Path) -> Result<(), Failure> {
    let read = |cause: &std::io::Error| Failure {
        line: go_error("open", parent, cause),
        code: 1,
    };

    let mut names = Vec::new();
    match std::fs::read_dir(parent) {
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => {}
        Err(cause) => return Err(read(&cause)),
        Ok(entries) => {
            for entry in entries {
                let entry = entry.map_err(|cause| read(&cause))?;
                let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
                if is_directory && entry.path().join("service.json").exists() {
                    names.push(entry.file_name().to_string_lossy().into_owned());
                }
            }
        }
    }

    names.sort_unstable();
    print(&listing(&names));
    Ok(())
}

fn listing(names: &[String]) -> String {
    if names.is_empty() {
        return format!(
            "\nNo clusters configured yet!\n \nIf this is the first time you are running \
             {NAME},\nbe sure to check out the usage documentation. Here are some\n\
             examples to get you going:\n\n$ {NAME} --help                     - general \
             description and usage help\n$ {NAME} <clusterName> --help       - Help and \
             subcommands for the <clusterName>'s follower peer\n\
             $ {NAME} <clusterName> info --help  - Help for the \"info\" subcommand (same for \
             others).\n"
        );
    }

    let lines: String = names
        .iter()
        .map(|name| format!("{NAME} \"{}\"\n", one_line(name)))
        .collect();
    format!(
        "Configurations found for {} follower peers. For info and help, try running:\n\n{lines}\n\
         Tip: \"{NAME} --help\" for help and examples.\n",
        names.len()
    )
}

/// Runs `info`: prints the configuration directory and source, and whether the peer and its IPFS
/// daemon are online.
pub(super) async fn info(follower: &Follower) -> Result<(), Failure> {
    follower.check_initialized()?;

    let (source, daemon) = match follower.load().await {
        Ok((config, _)) => {
            let source = format!(
                "Available ({})",
                display_source(config.source.as_deref().unwrap_or_default())
            );
            (source, daemon_of(follower, &config))
        }
        Err(Error::Fetch(url)) => {
            let operation = "applying environment variables to ipfshttp config";
            let daemon =
                IpfsHttp::from_env(&follower.env).map_err(|cause| failure(cause, operation))?;
            (
                format!(
                    "failed retrieving configuration source ({})",
                    display_source(&url)
                ),
                daemon,
            )
        }
        Err(cause) => return Err(follower.load_failure(&cause)),
    };

    print(&format!(
        "Information about follower peer for Cluster \"{}\":\n\nConfig folder: {}\nConfig source \
         URL: {}\n",
        follower.name,
        follower.folder.display(),
        one_line(&source)
    ));

    let is_online = follower.client().await?.version().await.is_ok();
    print(&format!("Cluster Peer online: {is_online}\n"));

    let is_online = match kubo::Client::new(&daemon) {
        Ok(client) => client.id().await.is_ok(),
        Err(_) => false,
    };
    print(&format!("IPFS peer online: {is_online}\n"));
    Ok(())
}

/// Returns the connection settings of the peer's IPFS daemon, which may be the embedded node.
fn daemon_of(follower: &Follower, config: &Config) -> IpfsHttp {
    let mut daemon = config.ipfshttp.value.clone();
    if config.embedded.present
        && let Some(socket) = node::socket_address(&follower.folder)
    {
        daemon.node_multiaddress = socket;
    }
    daemon
}

/// Runs `list`: prints the pins of the running peer, or reads them from disk if the peer does not
/// respond.
pub(super) async fn list(follower: &Follower) -> Result<(), Failure> {
    follower.check_initialized()?;
    let client = follower.client().await?;

    let mut items = client.status_all("", true);
    let mut has_printed = false;

    while let Some(item) = items.next().await {
        match item {
            Ok(info) => {
                has_printed = true;
                // The status request is local, so the map of statuses by peer contains only this
                // peer.
                let view = info.peer_map.iter().next().map(|(_, view)| view);
                print(&line(info.cid.as_ref(), &info.name, view));
            }
            // If the running peer fails after some pins were printed, reading the pinset from disk
            // would list those pins twice.
            Err(cause) if has_printed => {
                return Err(failure(cause, "error obtaining the pinset"));
            }
            Err(_) => return list_offline(follower),
        }
    }
    Ok(())
}

fn line(cid: Option<&Cid>, name: &str, view: Option<&PinInfoShort>) -> String {
    let (status, error) = match view {
        Some(view) => (view.status.to_string(), view.error.as_str()),
        None => (String::new(), ""),
    };
    row(&status, cid, name, error)
}

fn row(status: &str, cid: Option<&Cid>, name: &str, error: &str) -> String {
    let cid = cid.map(ToString::to_string).unwrap_or_default();
    let error = if error.is_empty() {
        String::new()
    } else {
        format!(" ({error})")
    };
    format!(
        "{status:<20} {cid} {}{}\n",
        one_line(name),
        one_line(&error)
    )
}

/// Prints the pinset from the stopped peer's database. The remote configuration is not fetched,
/// because it may be served by an IPFS daemon that is not running either.
fn list_offline(follower: &Follower) -> Result<(), Failure> {
    let operation = "error obtaining the pinset";
    let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, &follower.folder);
    config
        .apply_env(&follower.env, false)
        .map_err(|cause| failure(cause, operation))?;

    if !store::exists(&config.datastore.lmdb.path(&config.folder)) {
        let pending = takeover::pending_pins(&config).map_err(|cause| failure(cause, operation))?;
        for pin in pending.into_iter().flatten() {
            let pin = pin.map_err(|cause| failure(cause, operation))?;
            print(&row("offline", Some(&pin.cid), &pin.options.name, ""));
        }
        return Ok(());
    }

    let peer = Offline::open(&config).map_err(|cause| failure(cause, operation))?;
    let pinset = peer.pinset();

    let mut after = None;
    loop {
        let (pins, cursor) = pinset
            .page(after, PAGE_PINS)
            .map_err(|cause| failure(cause, operation))?;
        let rows: String = pins
            .iter()
            .map(|pin| row("offline", Some(&pin.cid), &pin.options.name, ""))
            .collect();
        print(&rows);

        if cursor.is_none() {
            return Ok(());
        }
        after = cursor;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_padded_and_show_errors_after_the_name() {
        let cid = "QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6"
            .parse()
            .unwrap();
        assert_eq!(
            row("pin_error", Some(&cid), "site", "context deadline exceeded"),
            "pin_error            QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6 site (context deadline exceeded)\n"
        );
        assert_eq!(
            row("pinned", Some(&cid), "", ""),
            "pinned               QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6 \n"
        );
    }

    #[test]
    fn clusters_are_listed_by_name() {
        assert!(listing(&[]).starts_with("\nNo clusters configured yet!\n \nIf this is"));
        let text = listing(&["a".into(), "b c".into()]);
        assert!(text.starts_with("Configurations found for 2 follower peers."));
        assert!(
            text.contains("\n\nipfs-cluster-follow \"a\"\nipfs-cluster-follow \"b c\"\n\nTip: ")
        );
    }

    #[test]
    fn names_and_errors_stay_on_their_row() {
        let text = row("pin_error", None, "a\npinned\x1b[2J", "b\u{9b}\u{202e}");
        assert_eq!(
            text,
            "pin_error             a\\npinned\\u{1b}[2J (b\\u{9b}\\u{202e})\n"
        );
    }
}
