//! The `doctor` command: checks a running or stopped peer, and prints a fix for each problem.
//!
//! `local` checks this machine, `browsers` what web pages can read, `denylists` whether those
//! apply, `database` the peer's files, `go_data` those of a Go peer, `members` the other peers,
//! `daemons` their IPFS daemons, `dht` the embedded node's connection to the public DHT, and
//! `probe` one address. Only `database` takes the directory's lock. With `--cid`, `public` runs
//! instead of these checks.

mod browsers;
mod daemons;
mod database;
mod denylists;
mod dht;
mod durability;
mod filestore;
mod go_data;
mod local;
mod members;
mod probe;
mod public;

use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;

use cluster_compat::text::multiline;
use cluster_compat::types::{Cid, Multiaddr, parse_cid};

use super::invite::{wildcard, with_ip};
use super::run::check_sections;
use super::{Context, NAME};
use crate::cli::exit::{Failure, print};
use crate::cli::table::Run;
use crate::daemon::lock::Lock;

const OPERATION: &str = "checking the peer";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Ok,
    /// The peer works, but something needs attention or could not be checked.
    Warning,
    /// Something does not work. The command exits with code 1.
    Failure,
}

/// The result of one check.
#[derive(Debug)]
struct Finding {
    level: Level,
    subject: &'static str,
    text: String,
    /// What to do about the problem. Empty if there is none.
    fix: String,
}

impl Finding {
    fn ok(subject: &'static str, text: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            subject,
            text: text.into(),
            fix: String::new(),
        }
    }

    fn warning(subject: &'static str, text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            level: Level::Warning,
            subject,
            text: text.into(),
            fix: fix.into(),
        }
    }

    fn failure(subject: &'static str, text: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            level: Level::Failure,
            subject,
            text: text.into(),
            fix: fix.into(),
        }
    }

    fn render(&self) -> String {
        let label = match self.level {
            Level::Ok => "ok",
            Level::Warning => "WARN",
            Level::Failure => "FAIL",
        };
        let mut text = format!("{}: {}", self.subject, self.text);
        if !self.fix.is_empty() {
            text = format!("{text}\nFix: {}", self.fix);
        }

        // The text may quote other peers and daemons, so control characters are escaped.
        format!(
            "{label:<5} {}\n",
            multiline(&text).replace('\n', "\n      ")
        )
    }
}

/// Prints findings as they are made, and counts the failures.
#[derive(Default)]
struct Report {
    n_failures: usize,
}

impl Report {
    fn add(&mut self, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            self.n_failures += usize::from(finding.level == Level::Failure);
            print(&finding.render());
        }
    }
}

pub(super) async fn run(context: &Context, run: &Run) -> Result<(), Failure> {
    let cid = cid_flag(run)?;

    let mut report = Report::default();
    examine(context, cid, &mut report).await;

    match report.n_failures {
        0 => Ok(()),
        n => Err(Failure::new(OPERATION, format!("{n} of the checks failed"))),
    }
}

fn cid_flag(run: &Run) -> Result<Option<Cid>, Failure> {
    if !run.flags.is_set("cid") {
        return Ok(None);
    }

    let text = run.flags.string("cid");
    match parse_cid(text) {
        Ok(cid) => Ok(Some(cid)),
        Err(cause) => Err(Failure::new(OPERATION, format!("--cid {text:?}: {cause}"))),
    }
}

async fn examine(context: &Context, cid: Option<Cid>, report: &mut Report) {
    let path = context.service_json();
    let loaded = context
        .load()
        .await
        .and_then(|loaded| check_sections(&loaded.0).map(|()| loaded));
    let (config, identity) = match loaded {
        Ok(loaded) => loaded,
        Err(failure) => {
            let fix = configuration_fix(&path);
            report.add([Finding::failure("configuration", failure.line, fix)]);
            return;
        }
    };

    if let Some(cid) = cid {
        return public::check(&config, cid, report).await;
    }

    report.add(local::configuration(&config, &path));
    report.add(denylists::check(&config, &context.env).await);
    report.add(browsers::check(&config));

    let is_running = match Lock::is_held(&context.folder) {
        Ok(is_running) => is_running,
        Err(cause) => {
            report.add([Finding::failure(
                "peer",
                cause.to_string(),
                "Run doctor as the user that runs the peer.",
            )]);
            return;
        }
    };
    let state = if is_running { "running" } else { "stopped" };
    report.add([Finding::ok("peer", format!("{} is {state}", identity.id))]);

    report.add(local::ports(&config, identity.id, is_running).await);
    report.add(local::disks(&config));
    report.add(database::check(&config, is_running));
    report.add(go_data::check(&config, is_running));
    report.add(local::daemon(&config, is_running).await);
    report.add([local::privacy(&config, is_running)]);
    if is_running {
        report.add(dht::check(&config).await);
    }
    report.add([local::clock(&path)]);

    members::check(&config, identity.id, is_running, report).await;
}

/// Returns the advice for a configuration at `path` that cannot be loaded.
fn configuration_fix(path: &Path) -> String {
    if path.exists() {
        format!(
            "Correct {}, identity.json or the CLUSTER_* environment variables.",
            path.display()
        )
    } else {
        format!(
            "Run `{NAME} up`. If the peer exists, run doctor as its user and with its --config."
        )
    }
}

/// Returns the address at which this machine reaches one of its own listeners.
fn dialable(listener: &Multiaddr) -> Multiaddr {
    match wildcard(listener) {
        Some(any) if any.is_ipv4() => with_ip(listener, Ipv4Addr::LOCALHOST.into()),
        Some(_) => with_ip(listener, Ipv6Addr::LOCALHOST.into()),
        None => listener.clone(),
    }
}
