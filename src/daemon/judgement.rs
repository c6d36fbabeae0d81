//! Judges a configuration as a whole: who can reach what, and whether a peer can start with it.
//! `config set`, `doctor` and the start all ask [`judge`].

use std::path::PathBuf;

use cluster_compat::config::Config;
use cluster_compat::http::tls;

use super::exposure::{Opening, openings};
use super::{Error, ports};

pub(super) const NODE_STEP: &str = "starting the embedded IPFS node";
const REST: &str = "creating REST API component";
const PINSVC: &str = "creating Pinning Service API component";
const PROXY: &str = "creating IPFS Proxy component";

/// What follows from a configuration and the files that it names.
#[derive(Default)]
pub(crate) struct Judgement {
    pub(crate) openings: Vec<Opening>,
    pub(crate) faults: Vec<Fault>,
}

/// A reason why the peer cannot start.
#[derive(PartialEq, Eq)]
pub(crate) struct Fault {
    /// The step of the start that would fail.
    pub(super) step: &'static str,
    pub(crate) cause: String,
}

impl From<Fault> for Error {
    fn from(Fault { step, cause }: Fault) -> Self {
        Self::Step { step, cause }
    }
}

/// Judges a configuration. `has_node` says whether the peer runs the embedded IPFS node. Ports that
/// other programs use are not its concern. Performs blocking I/O.
pub(crate) fn judge(config: &Config, has_node: bool) -> Judgement {
    let mut faults = ports::faults(config, has_node);
    faults.extend(certificate_faults(config));
    faults.extend(log_faults(config));

    if has_node && let Err(cause) = node::check_settings(config) {
        faults.push(Fault {
            step: NODE_STEP,
            cause: cause.to_string(),
        });
    }

    Judgement {
        openings: openings(config),
        faults,
    }
}

/// Checks the certificates that are not loaded together with the configuration.
fn certificate_faults(config: &Config) -> Vec<Fault> {
    let proxy = config.ipfsproxy.tls_paths(&config.folder);
    let remote = config.remote.tls_paths(&config.folder);
    let has_remote = !config.remote.listen_multiaddress.is_empty();

    let mut faults = Vec::new();
    for (step, paths) in [
        (PROXY, proxy.filter(|_| config.ipfsproxy.present)),
        (REST, remote.filter(|_| has_remote)),
    ] {
        if let Some((certificate, key)) = paths
            && let Err(cause) = tls::Server::load(&certificate, &key)
        {
            let cause = cause.to_string();
            faults.push(Fault { step, cause });
        }
    }
    faults
}

/// Checks that the directory of each access log exists.
fn log_faults(config: &Config) -> Vec<Fault> {
    let mut logs: Vec<(&str, Option<PathBuf>)> = Vec::new();
    for (step, api) in [(REST, &config.restapi), (PINSVC, &config.pinsvcapi)] {
        if api.present {
            logs.push((step, api.http_log_path(&config.folder)));
        }
    }
    if config.ipfsproxy.present {
        logs.push((PROXY, config.ipfsproxy.log_path(&config.folder)));
    }

    let fault = |(step, path): (&'static str, Option<PathBuf>)| {
        let path = path?;
        let cause = path.parent()?.metadata().err()?;
        let cause = format!("cannot open the access log {}: {cause}", path.display());
        Some(Fault { step, cause })
    };
    logs.into_iter().filter_map(fault).collect()
}
