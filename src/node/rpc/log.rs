//! The `log/*` endpoints. Go: Kubo `core/commands/log.go`.
//!
//! They reach only the node's facilities, so a client of the node can neither read nor silence the
//! cluster peer's log.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::observe::log::Control;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::rpc::Failure;
use futures::StreamExt as _;
use serde_json::json;
use tracing::info;

use crate::Core;

/// The log facilities of the node and its swarm.
const SUBSYSTEMS: &[&str] = &[
    "autonat",
    "bitswap",
    "dht",
    "gateway",
    "identify",
    "mdns",
    "namesys",
    "nat",
    "node",
    "p2p-holepunch",
    "provider",
    "pstoremgr",
    "relay",
    "swarm2",
];

/// Kubo's name for the default level. It is stored like a facility's level, which leaves the
/// process's default alone.
const DEFAULT: &str = "(default)";

fn control() -> Result<&'static Control, Failure> {
    Control::get()
        .ok_or_else(|| Failure::new("the program that runs this node has not set up logging"))
}

/// Handles the `log/ls` endpoint.
pub(super) async fn ls(_core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&json!({"Strings": SUBSYSTEMS})))
}

/// Handles `log/level`, which shows levels, or sets them if it has a second argument.
pub(super) async fn level(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let control = control()?;
    let level_of = |name: &str| {
        control
            .level(name)
            .map_err(|cause| Failure::new(cause.to_string()))
    };
    let subsystem_arg = call.args.first().map_or("", String::as_str);
    let level_arg = call.args.get(1).map_or("", String::as_str);

    let (subsystem, names) = match subsystem_arg {
        "" if level_arg.is_empty() => {
            return Ok(Reply::one(&json!({"Levels": {"": level_of(DEFAULT)?}})));
        }
        "*" | "all" => ("*", [SUBSYSTEMS, &[DEFAULT]].concat()),
        name if SUBSYSTEMS.contains(&name) => (name, vec![name]),
        _ if level_arg.is_empty() => return Err(Failure::new("error: No such logger")),
        name => {
            let known = SUBSYSTEMS.join(", ");
            return Err(Failure::new(format!(
                "error: No such logger {name:?}; use one of {known}"
            )));
        }
    };

    let level = match level_arg {
        "" => {
            let mut levels = BTreeMap::new();
            for name in names {
                levels.insert(name, level_of(name)?);
            }
            return Ok(Reply::one(&json!({"Levels": levels})));
        }
        "default" => level_of(DEFAULT)?,
        level => level.to_owned(),
    };

    control
        .set_level(&names, &level)
        .map_err(|cause| Failure::new(cause.to_string()))?;
    let message = format!("Changed log level of '{subsystem}' to '{level}'");
    info!(target: "node", "{message}");
    Ok(Reply::one(&json!({"Message": format!("{message}\n")})))
}

/// Handles `log/tail`, which streams log lines until the client disconnects.
pub(super) async fn tail(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let level = match call.text("log-level") {
        "" => "debug",
        level => level,
    };
    let lines = control()?.follow(SUBSYSTEMS, level);
    let lines =
        lines.map_err(|cause| Failure::new(format!("setting log level {level}: {cause}")))?;
    Ok(Reply::Bytes("text/plain", None, lines.map(Ok).boxed()))
}
