//! `config set`: checks a change as a whole, saves it, and says what to do next.

use std::fmt::Display;

use cluster_compat::config::{Config, Consensus, Engine, Env, Setting, display_source};
use libp2p::multiaddr::Protocol;
use serde_json::Value;

use super::access;
use super::edit::Draft;
use super::keys::{Target, is_turned_off, lookup};
use super::{Context, HIDDEN, NAME, file, override_note, require_peer, values};
use crate::cli::exit::{Failure, failed, print, print_error};
use crate::cli::service::is_forced;
use crate::cli::service::run::check_sections;
use crate::cli::table::Run;
use crate::daemon::exposure::needs_credentials;
use crate::daemon::lock::Lock;
use crate::daemon::service_json::read_to_rewrite;

const USAGE: &str = "give a value after each key, as in `config set cluster.peername nas`";

/// What a successful command tells the user.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// A line for each key, with its new value.
    pub(super) saved: Vec<String>,
    pub(super) notes: Vec<String>,
}

/// One pair of the command line.
struct Assignment<'a> {
    key: &'a str,
    target: Target<'a>,
    value: Value,
}

pub(in crate::cli::service) fn set(context: &Context, run: &Run) -> Result<(), Failure> {
    let report = change(context, run).map_err(failed("changing the configuration"))?;
    print(&format!("{}\n", report.saved.join("\n")));
    print_error(&format!("{}\n", report.notes.join("\n")));
    Ok(())
}

/// Saves all pairs of the command line, or none. Performs blocking I/O.
pub(super) fn change(context: &Context, run: &Run) -> Result<Report, String> {
    let folder = &context.folder;
    let defaults = Config::defaults(Consensus::Crdt, Engine::Pebble, folder).settings();
    let assignments = parse(run, &defaults)?;

    require_peer(context)?;
    let path = context.service_json();
    let unwritable = |cause| format!("cannot replace {}: {cause}", path.display());
    let _lock = file::lock(folder).map_err(unwritable)?;
    let old = Draft {
        text: read_to_rewrite(&path).map_err(|cause| cause.to_string())?,
        folder,
    };

    let new = apply(&old, &assignments, &defaults, is_forced(run))?;
    // The file must be valid alone too, because the peer may start without these variables.
    let (saved, _) = validate(&old, &new, &Env::default(), is_forced(run))?;
    let (effective, warnings) = validate(&old, &new, &context.env, is_forced(run))
        .map_err(|cause| format!("with the CLUSTER_* environment variables, {cause}"))?;

    let mut report = Report::default();
    let settings = saved.settings();
    for assignment in &assignments {
        report.saved.push(read_back(assignment, &settings)?);
        report
            .notes
            .extend(override_note(assignment.target.setting, &context.env));
        report
            .notes
            .extend(advice(assignment.target.setting, &effective));
    }
    report.notes.dedup();
    report.notes.extend(warnings);

    let is_running = Lock::is_held(folder).map_err(|cause| cause.to_string())?;
    let has_changed = new.text != old.text;
    if has_changed {
        file::replace(&path, &new.text).map_err(unwritable)?;
    }

    let is_followed = |assignment: &Assignment<'_>| {
        let setting = assignment.target.setting;
        setting.section == "ipfs_connector.names" && setting.name.starts_with("follow")
    };
    let applies_at_once = assignments.iter().all(is_followed);
    let restart = match (has_changed, is_running) {
        (true, true) if applies_at_once => {
            "The peer applies this within seconds. `ipfs-cluster-ctl names ls` shows the result."
        }
        (true, true) => "Restart the peer to apply the change.",
        (true, false) => "The change applies when the peer starts.",
        (false, true) if !applies_at_once => {
            "This was already saved. Restart the peer only if it started before that."
        }
        (false, _) => "This was already saved.",
    };
    report.notes.push(restart.to_owned());
    Ok(report)
}

fn parse<'a>(run: &'a Run, defaults: &'a [Setting]) -> Result<Vec<Assignment<'a>>, String> {
    let (pairs @ [_, ..], []) = run.args.as_chunks::<2>() else {
        return Err(USAGE.to_owned());
    };

    let mut assignments: Vec<Assignment<'_>> = Vec::new();
    for [key, text] in pairs {
        let (Some(key), Some(text)) = (key.to_str(), text.to_str()) else {
            return Err(format!("{key:?} or its value is not UTF-8"));
        };
        if key == "source" {
            return Err(format!(
                "a source replaces all other keys; set it with `{NAME} init URL`"
            ));
        }
        if assignments.iter().any(|earlier| earlier.key == key) {
            return Err(format!("{key} is given twice; write a list as a,b"));
        }

        let target = Target::find(defaults, key)?;
        let value = values::parse(&target, text, run.flags.bool("json"))?;
        assignments.push(Assignment { key, target, value });
    }
    Ok(assignments)
}

/// Returns the text with the new values. `old` may have invalid values, so that they can be fixed.
fn apply<'a>(
    old: &Draft<'a>,
    assignments: &[Assignment<'_>],
    defaults: &[Setting],
    is_forced: bool,
) -> Result<Draft<'a>, String> {
    let file = old.json()?;
    let current = old.load(&Env::default()).map(|config| config.settings());
    let mut new = Draft {
        text: old.text.clone(),
        folder: old.folder,
    };

    for Assignment { target, .. } in assignments {
        check_applies(&file, target.setting, is_forced)?;
        new.add_parents(target.setting, current.as_deref().unwrap_or(defaults))?;
    }
    for Assignment { target, value, .. } in assignments {
        new.set(target, value)?;
    }
    Ok(new)
}

/// Fails if the peer would not read the setting from `file`, or would run a further component.
fn check_applies(file: &Value, setting: &Setting, is_forced: bool) -> Result<(), String> {
    let key = setting.key();
    if let Some(Value::String(source)) = lookup(file, "source")
        && !source.is_empty()
    {
        return Err(format!(
            "the configuration comes from {}; change {key} there, or set {} for this peer",
            display_source(source),
            setting.variable
        ));
    }

    let section = &setting.section;
    if !is_forced && is_turned_off(file, section) {
        return Err(format!(
            "this peer does not use {section}, and setting {key} would turn it on; add --force if \
             you want that"
        ));
    }
    Ok(())
}

/// Returns the new configuration if a peer can safely start with it, and the warnings about it.
fn validate(
    old: &Draft<'_>,
    new: &Draft<'_>,
    env: &Env,
    is_forced: bool,
) -> Result<(Config, Vec<String>), String> {
    let invalid = |cause: &dyn Display| {
        format!(
            "{cause}\nNothing was saved. Correct the value, or set related keys in one command, \
             as in `config set cluster.replication_factor_min 2 cluster.replication_factor_max 2`."
        )
    };
    let config = new.load(env).map_err(|cause| invalid(&cause))?;
    check_sections(&config).map_err(|failure| invalid(&failure.line))?;

    let warnings = access::check(old.load(env).ok().as_ref(), &config, is_forced)?;
    Ok((config, warnings))
}

/// Describes the value that the peer reads from the new file. Fails if the peer would take an empty
/// value for a missing one, and use the default. Only `null` asks for that.
fn read_back(assignment: &Assignment<'_>, settings: &[Setting]) -> Result<String, String> {
    let Assignment { key, value, .. } = assignment;
    let target = Target::find(settings, key)?;
    let Some(actual) = target.value() else {
        return Ok(format!("{key} was removed"));
    };

    let shown = if target.setting.is_secret {
        HIDDEN.to_owned()
    } else {
        values::display_inline(&values::without_passwords(actual))
    };
    if !value.is_null() && values::is_empty(value) && !values::is_empty(actual) {
        return Err(format!(
            "{key} cannot be {value}; the peer would use {shown} instead"
        ));
    }
    Ok(format!("{key} = {shown}"))
}

/// Returns what else the user must do or know after changing `setting`.
fn advice(setting: &Setting, config: &Config) -> Option<String> {
    let text = match (setting.section.as_str(), setting.name.as_str()) {
        ("api.remote", _) => return remote_advice(config),
        ("observations.metrics", "enable_stats") if config.metrics.enable_stats => {
            "The metrics are at /metrics on port 8888 of this machine, unless \
             observations.metrics.prometheus_endpoint says otherwise."
        }
        ("api.restapi", "require_token" | "basic_auth_credentials")
            if needs_credentials(&config.restapi) =>
        {
            "Clients on this machine will need credentials too. Without a password, create an \
             admin token first: ipfs-cluster-ctl token create --name admin --scope admin"
        }
        ("api.restapi", "ssl_cert_file") if !config.restapi.ssl_cert_file.is_empty() => {
            "Commands on this machine will need --host https://NAME:PORT too. To encrypt only \
             remote access, set api.remote.ssl_cert_file and api.remote.ssl_key_file instead."
        }
        ("cluster", "replication_factor_min" | "replication_factor_max") => {
            "Run this command on every peer. It applies to new pins; `ipfs-cluster-ctl pin edit \
             --replication N` changes an existing one."
        }
        ("ipfs_connector.names", "hosts") if !config.embedded.present => {
            "Only the embedded IPFS node serves these hosts. With Kubo, set \
             ipfs_connector.names.ipns_keys and use DNSLink."
        }
        _ => return None,
    };
    Some(text.to_owned())
}

fn remote_advice(config: &Config) -> Option<String> {
    let addr = config.remote.listen_multiaddress.first()?;
    let Protocol::Tcp(port) = addr.iter().nth(1)? else {
        return None;
    };

    let own_paths = config.remote.tls_paths(&config.folder);
    let (scheme, encryption) = match own_paths.or(config.restapi.tls_paths(&config.folder)) {
        Some(_) => ("https", "TLS"),
        None => ("http", "unencrypted HTTP"),
    };
    Some(format!(
        "Port {port} uses {encryption}, and needs a token from `ipfs-cluster-ctl token create`:\n  \
         ipfs-cluster-ctl --host {scheme}://MACHINE:{port} --token TOKEN health summary"
    ))
}
