//! Resolves pin names, peer names and abbreviated IDs (as printed in tables) to full CIDs and peer
//! IDs.

use args::table::Run;
use cluster_types::Cid;
use ctl::lookup::names::{Lookup, NameError, find_pin, given_name};
use ctl::lookup::peer_names::PeerResolver;
use ctl::output::{Failure, Output};
use ctl::render::view::excerpt;

use crate::shell::error::CommandError;
use crate::shell::host::Host;
use crate::shell::parse::Word;
use crate::shell::pipe::Pipe;

/// Replaces names and abbreviations in a command's arguments with full CIDs and peer IDs.
pub(crate) async fn resolve_arguments(
    host: &mut Host,
    run: &Run,
    pipe: &mut Pipe,
) -> Result<Run, CommandError> {
    let run = &PeerResolver::new(&host.client).resolve(run, true).await?;

    let mut args = Vec::with_capacity(run.args.len());
    for (n, arg) in run.args.iter().enumerate() {
        let text = arg.to_string_lossy();
        match Lookup::of(run, n, &text) {
            Some(lookup) => {
                let cid = resolve_pin(host, &text, lookup, pipe).await?;
                args.push(cid.to_string().into());
            }
            None => args.push(arg.clone()),
        }
    }

    let mut flags = run.flags.clone();
    flags.given_names = (0..args.len()).map(|n| given_name(run, n)).collect();
    Ok(Run {
        path: run.path.clone(),
        globals: Default::default(),
        flags,
        args,
        kinds: run.kinds,
    })
}

/// Returns whether a command is likely to print or compare the name of an offline peer. Looking up
/// those names needs the health summary, which other commands should not wait for.
pub(crate) fn needs_member_names(run: &Run, words: &[Word]) -> bool {
    match run.path[..] {
        ["why" | "repin"] | ["peers", "rm"] => true,
        ["pins"] => words
            .iter()
            .map(Word::to_string)
            .any(|word| word.contains("peer")),
        _ => false,
    }
}

/// Resolves an abbreviated CID or a name to exactly one pin.
async fn resolve_pin(
    host: &mut Host,
    text: &str,
    lookup: Lookup,
    pipe: &mut Pipe,
) -> Result<Cid, CommandError> {
    let found = Box::pin(find_pin(&host.client, text, lookup, &mut Output::to(pipe))).await;
    host.is_reachable =
        !matches!(&found, Err(NameError::Other(Failure::Call(error))) if error.code == 0);

    let shown = excerpt(text, 60);
    match found {
        Ok(Some(cid)) => Ok(cid),
        Ok(None) if text.contains('…') => Err(CommandError::Usage(format!(
            "no pinned CID matches {shown}"
        ))),
        Ok(None) => Err(CommandError::Usage(format!(
            "\"{shown}\" is neither a CID nor the name of a pin; use find to search for part of \
             a name"
        ))),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::{cid_begins, parse_cid};
    use ctl::render::view::truncate_middle;

    #[test]
    fn abbreviated_cid_matches_by_prefix_and_suffix() {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        assert!(
            cid_begins(&cid, &truncate_middle(&cid.to_string(), 13)) && cid_begins(&cid, "QmZUL")
        );
        assert!(!cid_begins(&cid, "QmZULk…x") && !cid_begins(&cid, "mZUL"));
    }
}
