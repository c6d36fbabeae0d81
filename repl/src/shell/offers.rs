//! Dynamic completion of flag values, pins and peers. The scripts from
//! [`complete`](args::complete) run the program to get these candidates when the user presses
//! Tab.
//!
//! Pins and peers are fetched from the peer that the command line selects. If that peer does not
//! respond in time, none are offered.

use std::ffi::OsString;
use std::time::Duration;

use args::exit::{self, Failure};
use args::table::{App, Flag, Kind};
use cluster_client::RestClient;
use ctl::{DialerOf, connect};

use crate::shell::cache::{CacheSnapshot, MAX_PINS};
use crate::shell::completion::{self, Context, typed};
use crate::shell::directory::Directory;
use crate::shell::listing::{self, Listed};
use crate::shell::parse::unquote;

/// Timeout for connecting to the peer, and again for querying it. It is short because the user is
/// waiting.
const TIMEOUT: Duration = Duration::from_millis(700);

/// Requests the candidates for a partial argument from the peer that the global flags select.
type Lister<'a> = &'a dyn Fn(Vec<OsString>, Listed, &str) -> Vec<(String, String)>;

/// Prints the completions for `line`, which starts with the program name. Each output line has a
/// candidate, optionally followed by a tab and a description. Exit code 1 tells the script to
/// complete file names instead.
pub fn print(
    app: &App,
    line: &str,
    env: &dyn Fn(&str) -> Option<String>,
    dialer: DialerOf<'_>,
) -> Result<(), Failure> {
    let snapshot = |globals| {
        ask(app, globals, env, dialer, async |client| {
            CacheSnapshot::within(&client, TIMEOUT).await
        })
    };
    let listed = |globals, kind, word: &str| {
        ask(app, globals, env, dialer, async |client| {
            listing::candidates(&client, kind, word, &Directory::default()).await
        })
    };

    let Some(words) = offers(app, line, &snapshot, &listed) else {
        return Err(Failure {
            line: String::new(),
            code: 1,
        });
    };

    let lines = words.into_iter().map(|(word, description)| {
        if description.is_empty() {
            format!("{word}\n")
        } else {
            format!("{word}\t{description}\n")
        }
    });
    exit::print(&lines.collect::<String>());
    Ok(())
}

/// Returns candidates with their descriptions, or `None` if file names should be completed. The
/// callbacks fetch pins, peers and other candidates from the peer that the global flags select.
fn offers(
    app: &App,
    line: &str,
    snapshot: &dyn Fn(Vec<OsString>) -> CacheSnapshot,
    listed: Lister<'_>,
) -> Option<Vec<(String, String)>> {
    let typed = typed(line);

    // The global flags come first. The word at the cursor may be the value of one.
    let mut words = typed.words.get(1..).unwrap_or_default();
    let mut globals = Vec::new();
    while let [word, rest @ ..] = words
        && word.starts_with('-')
    {
        globals.push(unquote(word).into());
        words = rest;
        let valued = flag(app, word).filter(|flag| flag.kind != Kind::Bool && !word.contains('='));
        match (valued, words) {
            (None, _) => {}
            (Some(_), [value, rest @ ..]) => {
                globals.push(unquote(value).into());
                words = rest;
            }
            (Some(flag), []) => return Some(global_flag_values(flag, typed.last)),
        }
    }

    if words.is_empty()
        && let Some((name, value)) = typed.last.split_once('=')
    {
        let values = flag(app, name).map(|flag| global_flag_values(flag, value));
        return Some(values.unwrap_or_default());
    }

    let command: String = words.iter().map(|word| format!("{word} ")).collect();
    let line = format!("{command}{}", typed.last);
    let complete_with = |snapshot: &CacheSnapshot| {
        let context = Context {
            app,
            snapshot,
            hosts: &[],
            max_candidates: MAX_PINS,
        };
        completion::complete(&line, &context)
    };

    let mut found = complete_with(&CacheSnapshot::default());
    if found.uses_cache {
        found = complete_with(&snapshot(globals.clone()));
    }
    if let Some(kind) = found.listed {
        found.candidates.extend(listed(globals, kind, typed.last));
    }

    if found.files {
        return None;
    }

    // When completing a word such as `--filter=a,b`, the user's shell replaces everything after the
    // equals sign.
    let value_start = match typed.last.find('=') {
        Some(at) if typed.last.starts_with('-') => at + 1,
        _ => 0,
    };
    let before = line
        .get(command.len() + value_start..found.start)
        .unwrap_or_default();

    let words = found.candidates.into_iter().map(|(shown, word)| {
        let description = shown
            .split_once("  ")
            .map_or("", |(_, description)| description);
        (
            format!("{before}{}", word.trim_end()),
            description.to_owned(),
        )
    });
    Some(words.collect())
}

/// Looks up the global flag that `word` names.
fn flag<'a>(app: &'a App, word: &str) -> Option<&'a Flag> {
    let name = word
        .trim_start_matches('-')
        .split('=')
        .next()
        .unwrap_or_default();
    app.flags.iter().find(|flag| flag.names.contains(&name))
}

/// Returns the possible values of a global flag that start with `typed`.
fn global_flag_values(flag: &Flag, typed: &str) -> Vec<(String, String)> {
    let values: &[&str] = if flag.name() == "encoding" {
        &["text", "json"]
    } else {
        &[]
    };
    let fitting = values.iter().filter(|value| value.starts_with(typed));
    fitting
        .map(|value| ((*value).to_owned(), String::new()))
        .collect()
}

/// Runs `query` against the selected peer. The result is empty if that peer cannot be reached.
fn ask<T: Default>(
    app: &App,
    globals: Vec<OsString>,
    env: &dyn Fn(&str) -> Option<String>,
    dialer: DialerOf<'_>,
    query: impl AsyncFnOnce(RestClient) -> T,
) -> T {
    let Ok((globals, _)) = app.globals(globals, env) else {
        return T::default();
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    else {
        return T::default();
    };

    let answer = runtime.block_on(async {
        match tokio::time::timeout(TIMEOUT, connect(&globals, dialer)).await {
            Ok(Ok(client)) => query(client).await,
            _ => T::default(),
        }
    });

    // Return the completion data without waiting for API requests that are still in flight.
    runtime.shutdown_background();
    answer
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use super::*;

    const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";
    const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    /// Returns the completions for a line. If completing queried a peer, also returns the global
    /// flags used for that query.
    fn offered(line: &str) -> (String, Option<Vec<OsString>>) {
        let requested = RefCell::new(None);
        let snapshot = |globals| {
            *requested.borrow_mut() = Some(globals);
            let names = Arc::new([(PEER.parse().unwrap(), "alpha".to_owned())].into());
            CacheSnapshot {
                names,
                pins: Arc::new(vec![(CID.to_owned(), "a b".to_owned())]),
                has_fetched_names: true,
            }
        };
        let words = offers(&ctl::app(), line, &snapshot, &|_, _, _| Vec::new());
        let text = words.map(|words| {
            words
                .into_iter()
                .map(|(word, description)| format!("{word}|{description}"))
                .collect::<Vec<_>>()
                .join(" ")
        });
        (text.unwrap_or("FILES".to_owned()), requested.into_inner())
    }

    #[test]
    fn values_pins_and_peers_are_completed_by_context() {
        for (line, expected) in [
            ("ctl --enc j", "json|"),
            ("ctl --encoding=", "text| json|"),
            ("ctl --host /ip4/", ""),
            ("ctl status --filter error,pin_e", "error,pin_error|"),
            ("ctl status --filter=error,pin_e", "error,pin_error|"),
            ("ctl pin ls --filter m", "meta-pin|"),
            ("ctl pin add --name x", ""),
            ("ctl add ", "FILES"),
            ("ctl health graph --file ", "FILES"),
        ] {
            assert_eq!(offered(line), (expected.to_owned(), None), "{line}");
        }
        for (line, expected) in [
            ("ctl pin rm Qm", format!("{CID}|a b")),
            ("ctl recover ", format!("{CID}|a b")),
            ("ctl pin rm Qx", String::new()),
            ("ctl peers rm ", format!("{PEER}|alpha")),
            ("ctl pin add --allocations x,12D", format!("x,{PEER}|alpha")),
        ] {
            assert_eq!(offered(line), (expected, Some(vec![])), "{line}");
        }
    }

    #[test]
    fn completion_queries_the_peer_selected_by_global_flags() {
        let (_, requested) =
            offered("ctl -l '/ip4/10.0.0.1/tcp/1' --https --basic-auth=a:b status ");
        let expected = ["-l", "/ip4/10.0.0.1/tcp/1", "--https", "--basic-auth=a:b"];
        assert_eq!(requested, Some(expected.map(OsString::from).to_vec()));
    }
}
