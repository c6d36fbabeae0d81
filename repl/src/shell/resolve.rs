//! Resolves pin names, peer names and abbreviated IDs (as printed in tables) to full CIDs and peer IDs.

use std::ffi::OsString;

use cluster_compat::types::{Cid, PeerId, Pin, PinQuery, cid_begins, parse_cid, parse_peer_id};
use futures::StreamExt as _;

use crate::cli::table::Run;
use crate::render::view::{Names, excerpt};
use crate::shell::error::CommandError;
use crate::shell::host::Host;
use crate::shell::parse::Word;

/// Maximum number of CIDs listed in the error for an ambiguous argument.
const MAX_LISTED: usize = 5;

/// Replaces names and abbreviations in a command's arguments with full CIDs and peer IDs. `pin rm` and `pin update`
/// accept abbreviated CIDs but not pin names.
pub(crate) async fn resolve_arguments(host: &mut Host, run: &Run) -> Result<Run, CommandError> {
    match run.path[..] {
        ["peers", "rm" | "drain" | "undrain" | "replace"] => return resolve_peers(host, run).await,
        ["add"] | ["pin", "add"] if !run.flags.string("allocations").is_empty() => {
            return resolve_peers(host, run).await;
        }
        ["events"] if !run.flags.string("peer").is_empty() => return resolve_peers(host, run).await,
        _ => {}
    }
    let moved = if run.path == ["pin", "move"] { Some(resolve_peers(host, run).await?) } else { None };
    let run = moved.as_ref().unwrap_or(run);
    let takes_names = match run.path[..] {
        ["why" | "status" | "recover" | "repin"] | ["pin", "ls" | "edit" | "move"] | ["moves", "cancel"] => {
            true
        }
        ["pin", "rm" | "update"] => false,
        _ => return Ok(clone(run, run.args.clone())),
    };
    let mut args = Vec::with_capacity(run.args.len());
    for arg in &run.args {
        let text = arg.to_string_lossy();
        let is_short = text.contains('…');
        if parse_cid(&text).is_ok() || !(takes_names || is_short) {
            args.push(arg.clone());
            continue;
        }
        args.push(resolve_pin(host, &text, is_short).await?.to_string().into());
    }
    Ok(clone(run, args))
}

/// Returns whether a command is likely to print or compare the name of an offline peer. Looking up those names needs
/// the health summary, which other commands should not wait for.
pub(crate) fn needs_member_names(run: &Run, words: &[Word]) -> bool {
    match run.path[..] {
        ["why" | "repin"] => true,
        ["pins"] => words.iter().map(Word::to_string).any(|word| word.contains("peer")),
        _ => false,
    }
}

/// Replaces peer names and abbreviated IDs in a command's arguments or flags with full peer IDs.
async fn resolve_peers(host: &Host, run: &Run) -> Result<Run, CommandError> {
    host.cache.add_member_names(&host.client).await;
    let names = host.cache.names(&host.client).await;
    let id = |text: &str| peer(text, &names).map(|id| id.to_string());
    let mut resolved = clone(run, run.args.clone());
    if run.path[0] == "peers" {
        let ids = run.args.iter().map(|arg| id(&arg.to_string_lossy()).map(OsString::from));
        resolved.args = ids.collect::<Result<_, _>>()?;
    } else if run.path == ["pin", "move"] {
        for flag in ["to", "from"].into_iter().filter(|flag| !run.flags.string(flag).is_empty()) {
            resolved.flags.put(flag, id(run.flags.string(flag))?);
        }
    } else {
        let flag = if run.path == ["events"] { "peer" } else { "allocations" };
        let texts = run.flags.string(flag).split(',').filter(|text| !text.is_empty());
        let ids: Vec<String> = texts.map(id).collect::<Result<_, _>>()?;
        resolved.flags.put(flag, ids.join(","));
    }
    Ok(resolved)
}

/// Resolves a full peer ID, an abbreviated ID or a peer name to exactly one peer.
pub(crate) fn peer(text: &str, names: &Names) -> Result<PeerId, CommandError> {
    if let Ok(peer) = parse_peer_id(text) {
        return Ok(peer);
    }
    let is_match = |id: &PeerId, name: &str| match text.split_once('…') {
        Some((start, end)) => {
            let id = id.to_string();
            id.starts_with(start) && id.ends_with(end)
        }
        None => name == text,
    };
    let matches: Vec<PeerId> =
        names.iter().filter(|(id, name)| is_match(id, name)).map(|(id, _)| *id).collect();
    let shown = excerpt(text, 60);
    match matches[..] {
        [peer] => Ok(peer),
        [] => {
            let mut known: Vec<&str> = names.values().map(String::as_str).collect();
            known.sort_unstable();
            let known = if known.is_empty() {
                "run peers to list them".to_owned()
            } else {
                format!("choose from {}", known.join(", "))
            };
            Err(CommandError::Usage(format!("there is no peer {shown}; {known}")))
        }
        _ => {
            let ids: Vec<String> = matches.iter().map(PeerId::to_string).collect();
            Err(CommandError::Usage(format!(
                "{} peers are called {shown}; use one of these IDs: {}",
                ids.len(),
                ids.join(", ")
            )))
        }
    }
}

fn clone(run: &Run, args: Vec<OsString>) -> Run {
    Run { path: run.path.clone(), globals: Default::default(), flags: run.flags.clone(), args }
}

/// Resolves an abbreviated CID or a pin name to exactly one pin.
async fn resolve_pin(host: &mut Host, text: &str, is_short: bool) -> Result<Cid, CommandError> {
    let client = host.client.clone();
    let is_match = |pin: &Pin| if is_short { cid_begins(&pin.cid, text) } else { pin.options.name == text };
    let mut found: Vec<Cid> = Vec::new();
    let mut pins = client.every_pin(&match is_short {
        true => PinQuery { text: text.to_owned(), ..PinQuery::default() },
        false => PinQuery { name: text.to_owned(), ..PinQuery::default() },
    });
    while let Some(pin) = pins.next().await {
        let pin = host.track(pin)?;
        if is_match(&pin) {
            found.push(pin.cid);
        }
        if found.len() > MAX_LISTED {
            break;
        }
    }
    let shown = excerpt(text, 60);
    match found[..] {
        [cid] => Ok(cid),
        [] if is_short => Err(CommandError::Usage(format!("no pinned CID matches {shown}"))),
        [] => Err(CommandError::Usage(format!(
            "\"{shown}\" is neither a CID nor the name of a pin; use find to search for part of a name"
        ))),
        _ => {
            let cids: Vec<String> = found.iter().take(MAX_LISTED).map(Cid::to_string).collect();
            let more = if found.len() > MAX_LISTED { " and more" } else { "" };
            Err(CommandError::Usage(format!(
                "\"{shown}\" matches several pins; use one of these CIDs: {}{more}",
                cids.join(", ")
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::view::truncate_middle;

    #[test]
    fn abbreviated_cid_matches_by_prefix_and_suffix() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        assert!(cid_begins(&cid, &truncate_middle(&cid.to_string(), 13)) && cid_begins(&cid, "QmZUL"));
        assert!(!cid_begins(&cid, "QmZULk…x") && !cid_begins(&cid, "mZUL"));
    }

    #[test]
    fn peers_resolve_by_name_or_id() {
        let ids = [
            "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
            "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M",
            "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM",
        ];
        let called = ["alpha", "twin", "twin"];
        let names: std::collections::HashMap<PeerId, String> =
            ids.iter().zip(called).map(|(id, name)| (id.parse().unwrap(), name.to_owned())).collect();
        let names = Names::from(names);
        let found = |text: &str| peer(text, &names).map(|id| id.to_string());
        for text in ["alpha", ids[0], &truncate_middle(ids[0], 13)] {
            assert_eq!(found(text).as_deref(), Ok(ids[0]), "{text}");
        }
        let Err(CommandError::Usage(several)) = found("twin") else {
            panic!("an ambiguous name was accepted")
        };
        assert!(several.starts_with("2 peers are called twin; use one of these IDs: 12D3"), "{several}");
        assert_eq!(
            found("alp"),
            Err(CommandError::Usage("there is no peer alp; choose from alpha, twin, twin".into()))
        );
    }
}
