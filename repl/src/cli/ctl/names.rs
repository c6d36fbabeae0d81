//! Resolves pin names and abbreviated CIDs in the arguments of a command to full CIDs.

use std::ffi::OsString;

use cluster_compat::client::{self, RestClient};
use cluster_compat::types::{Cid, PinQuery, cid_begins, parse_cid};
use futures::StreamExt as _;

use super::output::{Failure, Output};
use crate::cli::table::Run;

/// Maximum number of CIDs listed in the error for an ambiguous argument.
const MAX_LISTED: usize = 5;

/// Returns the arguments of a command, with pin names and abbreviated CIDs replaced by full CIDs. `pin rm` and `pin
/// update` accept abbreviated CIDs but not names.
///
/// An argument that matches no pin gets a note. It is left unchanged, so that the command rejects it as the Go
/// implementation does.
pub(super) async fn resolve_pins(
    client: &RestClient,
    run: &Run,
    output: &mut Output<'_>,
) -> Result<Vec<OsString>, Failure> {
    let mut args = run.args.clone();
    let takes_names = match run.path[..] {
        ["why" | "status" | "recover" | "sync"] | ["pin", "ls" | "edit" | "move"] | ["moves", "cancel"] => {
            true
        }
        ["pin", "rm" | "update"] => false,
        _ => return Ok(args),
    };
    for arg in &mut args {
        let text = arg.to_string_lossy().into_owned();
        if text.is_empty() || parse_cid(&text).is_ok() || !(takes_names || text.contains('…')) {
            continue;
        }
        match matching_pins(client, &text).await.as_deref() {
            Ok([]) if text.contains('…') => output.note(&format!("no pinned CID matches {text:?}")),
            Ok([]) => output.note(&format!("no pin has the name {text:?}")),
            Ok([cid]) => *arg = cid.to_string().into(),
            Ok(several) => return Err(Failure::new("finding the pin", ambiguous(&text, several))),
            Err(error) => output.note(&format!("cannot look up a pin named {text:?}: {error}")),
        }
    }
    Ok(args)
}

/// Returns the CIDs of the pins that have the name `text`, or whose CID it abbreviates with `…`. The search stops when
/// there are more matches than an error lists.
async fn matching_pins(client: &RestClient, text: &str) -> client::Result<Vec<Cid>> {
    let is_short = text.contains('…');
    let query = match is_short {
        true => PinQuery { text: text.to_owned(), ..PinQuery::default() },
        false => PinQuery { name: text.to_owned(), ..PinQuery::default() },
    };
    let mut pins = client.every_pin(&query);
    let mut found = Vec::new();
    while let Some(pin) = pins.next().await {
        let pin = pin?;
        let is_match = if is_short { cid_begins(&pin.cid, text) } else { pin.options.name == text };
        if is_match {
            found.push(pin.cid);
        }
        if found.len() > MAX_LISTED {
            break;
        }
    }
    Ok(found)
}

/// Formats the error for an argument that matches several pins.
fn ambiguous(text: &str, found: &[Cid]) -> String {
    let cids: Vec<String> = found.iter().take(MAX_LISTED).map(Cid::to_string).collect();
    let more = if found.len() > MAX_LISTED { " and more" } else { "" };
    format!("{text:?} matches several pins; give one of their CIDs: {}{more}", cids.join(", "))
}
