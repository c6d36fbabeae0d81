//! The checks of this machine: configuration, ports, disks, IPFS daemon and clock.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, SystemTime};

use cluster_compat::config::{Config, IpfsHttp};
use cluster_compat::go::size;
use cluster_compat::http::listen::is_local;
use cluster_compat::types::{IpfsRepoStat, Multiaddr, PeerId};
use libp2p::multiaddr::Protocol;
use rustix::fs::Access;

use super::probe::probe;
use super::{Finding, dialable};
use crate::cli::service::invite::fixed_listeners;
use crate::daemon::judgement::judge;
use crate::daemon::{check_ports, database_path};

/// Free space below which a disk counts as full.
const MIN_FREE_BYTES: u64 = 100_000_000;

/// Free space below which a disk counts as nearly full.
const LOW_FREE_BYTES: u64 = 1_000_000_000;

/// Timeout for the IPFS daemon's responses.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);

/// 1 January 2025 in Unix time. An earlier time means that the clock was never set.
const EARLIEST_TIME: Duration = Duration::from_secs(1_735_689_600);

/// How far in the future a file's modification time may be.
const MAX_FILE_SKEW: Duration = Duration::from_mins(5);

/// Judges the configuration, which was loaded from `path`.
pub(super) fn configuration(config: &Config, path: &Path) -> Vec<Finding> {
    let cluster = &config.cluster;
    let file = path.display();
    let judgement = judge(config, config.embedded.present);

    let mut findings = Vec::new();
    for fault in &judgement.faults {
        let text = format!("the peer cannot start: {}", fault.cause);
        let fix = format!("Correct {file}, or the file that it names.");
        findings.push(Finding::failure("configuration", text, fix));
    }
    if findings.is_empty() {
        findings.push(Finding::ok("configuration", format!("{file} is valid")));
    }

    let mut warn =
        |text: &str, fix: &str| findings.push(Finding::warning("configuration", text, fix));
    for opening in judgement.openings.iter().filter(|found| found.is_notable()) {
        warn(&opening.to_string(), &opening.remedy());
    }

    let is_readable = |file: std::fs::Metadata| file.permissions().mode() & 0o004 != 0;
    if cluster.secret.is_some() && std::fs::metadata(path).is_ok_and(is_readable) {
        warn(
            "every user may read the file with the cluster secret",
            &format!("chmod 600 {file}"),
        );
    }

    if cluster.disable_repinning && cluster.replication_factor_min > 0 {
        warn(
            "repair is off, so the replicas of a lost peer are not replaced",
            "Set cluster.disable_repinning to false on every peer.",
        );
    }

    let proxy = &config.ipfsproxy;
    let connector = &config.ipfshttp.node_multiaddress;
    if proxy.present && !config.embedded.present && proxy.lacks_address_of(connector) {
        warn(
            &format!(
                "the IPFS proxy forwards commands such as cat to {}, but the peer's IPFS daemon is \
                 at {connector}",
                proxy.node_multiaddress
            ),
            &format!(
                "Set api.ipfsproxy.node_multiaddress, or CLUSTER_IPFSPROXY_NODEMULTIADDRESS, to \
                 {connector}."
            ),
        );
    }
    findings
}

/// Checks that a stopped peer's ports are free, or that a running peer accepts connections from
/// other peers.
pub(super) async fn ports(config: &Config, peer: PeerId, is_running: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    if is_running {
        for addr in fixed_listeners(&config.cluster) {
            findings.push(listener(config, peer, addr).await);
        }
    } else {
        findings.push(free_ports(config));
    }

    if fixed_listeners(&config.cluster).all(is_local) {
        findings.push(Finding::warning(
            "ports",
            "the peer has no fixed port that other machines can reach",
            "Set cluster.listen_multiaddress to /ip4/0.0.0.0/tcp/9096.",
        ));
    }
    findings
}

/// Checks that the running peer accepts connections on `addr`.
async fn listener(config: &Config, peer: PeerId, addr: &Multiaddr) -> Finding {
    match probe(peer, &dialable(addr), config.cluster.secret).await {
        Ok(()) => Finding::ok("ports", format!("the peer accepts connections on {addr}")),
        Err(obstacle) => Finding::failure(
            "ports",
            format!("{addr}: {obstacle}"),
            "Restart the peer if its configuration has changed. Give doctor the same CLUSTER_* \
             environment variables as the peer.",
        ),
    }
}

fn free_ports(config: &Config) -> Finding {
    let Err(conflict) = check_ports(config) else {
        return Finding::ok("ports", "the peer's ports are free");
    };

    Finding::failure("ports", conflict.headline().to_string(), conflict.advice)
}

/// Checks the directories of the database and of the embedded node.
pub(super) fn disks(config: &Config) -> Vec<Finding> {
    let mut directories = vec![database_path(config)];
    if config.embedded.present {
        directories.push(config.embedded.path(&config.folder));
        for entry in &config.blockstore.directories {
            // A directory with a limit of zero is being emptied, so it needs no free space.
            if entry.max_bytes > 0 {
                directories.push(config.folder.join(&entry.path));
            }
        }
    }

    directories.iter().map(|path| disk(path)).collect()
}

fn disk(directory: &Path) -> Finding {
    // A directory that the peer has not created yet will be on the file system of its closest
    // existing ancestor.
    let existing = directory
        .ancestors()
        .find(|path| path.exists())
        .unwrap_or(Path::new("."));

    let stat =
        rustix::fs::access(existing, Access::WRITE_OK).and_then(|()| rustix::fs::statvfs(existing));
    match stat {
        Ok(stat) => free_space(directory, stat.f_bavail.saturating_mul(stat.f_frsize)),
        Err(cause) => Finding::failure(
            "disk",
            format!("cannot write to {}: {cause}", existing.display()),
            "Make the directory writable for the peer's user, and run doctor as that user.",
        ),
    }
}

fn free_space(directory: &Path, n_bytes: u64) -> Finding {
    let text = format!("{} free for {}", size::bytes(n_bytes), directory.display());
    let fix = "Free some space, for example with `ipfs-cluster-ctl ipfs gc`, or enlarge the disk.";
    match n_bytes {
        0..MIN_FREE_BYTES => Finding::failure("disk", text, fix),
        MIN_FREE_BYTES..LOW_FREE_BYTES => Finding::warning("disk", text, fix),
        _ => Finding::ok("disk", text),
    }
}

/// Returns the RPC socket of a running peer's embedded node, or `None` if the peer uses another
/// daemon.
pub(super) fn node_socket(config: &Config) -> Option<Multiaddr> {
    let socket = node::socket_address(&config.folder)?;
    let path = socket.iter().find_map(|part| match part {
        Protocol::Unix(path) => Some(Path::new("/").join(&*path)),
        _ => None,
    })?;

    // `daemon --embedded` runs the node without a section in the configuration. An earlier run may
    // have left a socket.
    let is_stale = || {
        UnixStream::connect(&path).is_err_and(|cause| cause.kind() == ErrorKind::ConnectionRefused)
    };
    (config.embedded.present || (path.exists() && !is_stale())).then_some(socket)
}

/// Returns the settings with which a running peer's IPFS daemon is reached.
pub(super) fn daemon_settings(config: &Config) -> IpfsHttp {
    let mut settings = config.ipfshttp.value.clone();
    if let Some(socket) = node_socket(config) {
        settings.node_multiaddress = socket;
    }
    settings
}

/// Reports whether the IPFS node is private or public.
pub(super) fn privacy(config: &Config, is_running: bool) -> Finding {
    let is_embedded = config.embedded.present || (is_running && node_socket(config).is_some());
    if !is_embedded {
        return Finding::ok(
            "network",
            "the IPFS daemon is public unless its own repository has a swarm.key",
        );
    }

    let text = match node::swarm_key::of_peer(config) {
        Ok(Some(_)) => "the IPFS node is private, because it has a swarm.key",
        Ok(None) => {
            "the IPFS node is public, because it has no swarm.key: anyone can fetch its content"
        }
        Err(cause) => {
            return Finding::failure(
                "network",
                cause.to_string(),
                "Copy swarm.key from a member.",
            );
        }
    };

    let note = if is_running {
        " (a change of that file takes effect at the next start)"
    } else {
        ""
    };
    Finding::ok("network", format!("{text}{note}"))
}

/// Checks that the IPFS daemon responds and is below its storage limit.
pub(super) async fn daemon(config: &Config, is_running: bool) -> Vec<Finding> {
    if config.embedded.present && !is_running {
        return vec![Finding::ok(
            "daemon",
            "the embedded IPFS node starts with the peer",
        )];
    }
    if is_running && node_socket(config).is_some() {
        return embedded_node(config).await;
    }

    let name = format!("the IPFS daemon at {}", config.ipfshttp.node_multiaddress);
    match repository(&config.ipfshttp).await {
        Ok(stat) => {
            let mut findings = storage(&name, &raise("Kubo's Datastore.StorageMax"), &stat);
            findings.extend(super::durability::check(config).await);
            findings.extend(super::filestore::check(&config.ipfshttp).await);
            findings
        }
        Err(cause) => vec![Finding::failure(
            "daemon",
            format!("{name} does not respond: {cause}"),
            "Start Kubo, or correct node_multiaddress and api_auth in ipfs_connector.ipfshttp. A \
             peer that you start with `daemon --embedded` needs no Kubo.",
        )],
    }
}

/// Checks that a running peer's embedded node responds and is below its storage limit.
async fn embedded_node(config: &Config) -> Vec<Finding> {
    let stat = match repository(&daemon_settings(config)).await {
        Ok(stat) => stat,
        Err(cause) => {
            let text = format!("the embedded IPFS node does not respond: {cause}");
            let fix = "Read the peer's log, and restart the peer.";
            return vec![Finding::failure("daemon", text, fix)];
        }
    };

    let setting = if config.blockstore.directories.is_empty() {
        "embedded.storage_max_bytes"
    } else {
        "embedded.storage_max_bytes or a max_bytes in blockstore.directories"
    };
    let fix = embedded_fix(config, setting, &stat);
    storage("the embedded IPFS node", &fix, &stat)
}

/// Why the IPFS daemon has not answered a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum DaemonError {
    #[error(transparent)]
    Failed(#[from] kubo::Error),
    #[error("timeout after {} s", .0.as_secs())]
    Timeout(Duration),
}

async fn repository(settings: &IpfsHttp) -> Result<IpfsRepoStat, DaemonError> {
    let client = kubo::Client::new(settings)?;
    let stat = tokio::time::timeout(DAEMON_TIMEOUT, client.repo_stat()).await;
    Ok(stat.map_err(|_| DaemonError::Timeout(DAEMON_TIMEOUT))??)
}

/// Returns the advice for a repository that is limited by `setting`.
fn raise(setting: &str) -> String {
    format!("Raise {setting}, or unpin content and run `ipfs-cluster-ctl ipfs gc`.")
}

/// Returns the advice for a full embedded node. It reports less than its configured limit if its
/// disk is smaller, if it cannot write, or once it counts as full.
fn embedded_fix(config: &Config, setting: &str, stat: &IpfsRepoStat) -> String {
    let further = config
        .blockstore
        .directories
        .iter()
        .map(|entry| entry.max_bytes);
    let configured = further.fold(config.embedded.storage_max_bytes, u64::saturating_add);
    if stat.storage_max >= configured / 10 * 9 {
        return raise(setting);
    }

    format!(
        "The configured limit of {} is not reached. Free space on the disk or enlarge it, and \
         look for a write fault with `ipfs-cluster-ctl health summary`.",
        size::bytes(configured)
    )
}

/// Reports that a daemon responds, and how full it is. `fix` is the advice if it lacks space.
fn storage(daemon: &str, fix: &str, stat: &IpfsRepoStat) -> Vec<Finding> {
    let used = stat.repo_size;
    let limit = stat.storage_max;
    let text = format!(
        "{daemon} stores {} of at most {}",
        size::bytes(used),
        size::bytes(limit)
    );

    let usage = if used >= limit {
        Finding::failure("disk", text, fix)
    } else if used >= limit / 10 * 9 {
        Finding::warning("disk", text, fix)
    } else {
        Finding::ok("disk", text)
    };
    vec![Finding::ok("daemon", format!("{daemon} responds")), usage]
}

/// Checks that the clock is set, and is not behind the time at which the configuration at `path`
/// was written.
pub(super) fn clock(path: &Path) -> Finding {
    let now = SystemTime::now();
    let fix = "Set the clock, for example with `timedatectl set-ntp true`.";
    let modified = std::fs::metadata(path).and_then(|file| file.modified());

    if now < SystemTime::UNIX_EPOCH + EARLIEST_TIME {
        Finding::failure("clock", "the clock shows a year before 2025", fix)
    } else if modified.is_ok_and(|modified| modified > now + MAX_FILE_SKEW) {
        Finding::warning(
            "clock",
            format!("{} was modified in the future", path.display()),
            fix,
        )
    } else {
        Finding::ok("clock", "the clock is set")
    }
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn little_space_is_a_warning_and_none_a_failure() {
        let expected = [Level::Ok, Level::Warning, Level::Failure];
        let free = [LOW_FREE_BYTES, MIN_FREE_BYTES, 0];
        assert_eq!(
            free.map(|n_bytes| free_space(Path::new("/x"), n_bytes).level),
            expected
        );
        let level = |repo_size: u64| {
            storage(
                "a",
                "b",
                &IpfsRepoStat {
                    repo_size,
                    storage_max: 100,
                },
            )[1]
            .level
        };
        assert_eq!([89, 90, 100].map(level), expected);
    }

    #[test]
    fn higher_limit_is_advised_only_if_the_limit_is_the_cause() {
        use cluster_compat::config::{Consensus, Engine};

        let config = Config::defaults(Consensus::Crdt, Engine::Pebble, Path::new("/x"));
        let advises_raising = |size: u64| {
            let stat = IpfsRepoStat {
                repo_size: size,
                storage_max: size,
            };
            embedded_fix(&config, "limit", &stat).starts_with("Raise limit")
        };
        let limit = config.embedded.storage_max_bytes;
        assert_eq!(
            [0, limit / 2, limit].map(advises_raising),
            [false, false, true]
        );
    }

    #[test]
    fn further_block_directories_are_checked() {
        use cluster_compat::config::{BlockDirectory, Consensus, Engine};

        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::defaults(Consensus::Crdt, Engine::Pebble, dir.path());
        config.blockstore.directories = [("a", 1), ("b", 0)]
            .map(|(path, max_bytes)| BlockDirectory {
                path: path.into(),
                max_bytes,
            })
            .into();
        assert_eq!(disks(&config).len(), 1);
        config.embedded.present = true;
        assert_eq!(disks(&config).len(), 3);
    }

    #[test]
    fn configuration_from_the_future_casts_doubt_on_the_clock() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(clock(file.path()).level, Level::Ok);
        file.as_file()
            .set_modified(SystemTime::now() + 10 * MAX_FILE_SKEW)
            .unwrap();
        assert_eq!(clock(file.path()).level, Level::Warning);
    }
}
