//! Runs ctl commands inside the shell, adding support for multiple CIDs, `--dry-run` and progress
//! during `--wait`.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use args::table::Run;
use cluster_client::RestClient;
use cluster_types::{TrackerStatus, parse_cid};
use ctl::output::{Failure, Output};
use ctl::run_command;

use crate::shell::catalog;
use crate::shell::error::CommandResult;
use crate::shell::host::Host;
use crate::shell::pipe::Pipe;
use crate::shell::screen::Screen;

/// Maximum number of CIDs in one request, because servers accept only 4 KiB of URL.
const MAX_CIDS: usize = 40;

/// Interval between status requests during `--wait`.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs a ctl command. Commands that accept one CID in ctl are run once for each CID given.
pub(crate) async fn run(
    host: &mut Host,
    screen: &Screen,
    run: &Run,
    pipe: &mut Pipe,
) -> CommandResult {
    let is_dry_run = catalog::supports_dry_run(&run.path) && run.flags.bool(catalog::DRY_RUN);
    let (client, dry_run) = if is_dry_run {
        let (client, dry_run) = host.client.rehearsing();
        (client, Some(dry_run))
    } else {
        (host.client.clone(), None)
    };
    let writes = catalog::writes(&run.path) || catalog::is_write(run);
    if writes {
        host.cache.invalidate();
    }

    screen.start_spinner();
    let mut shared_flags = run.flags.clone();
    let mut given_names = std::mem::take(&mut shared_flags.given_names).into_iter();
    for args in batches(run, is_dry_run) {
        let mut flags = shared_flags.clone();
        flags.given_names = given_names.by_ref().take(args.len()).collect();
        let batch = Run {
            path: run.path.clone(),
            globals: Default::default(),
            flags,
            args: args.to_vec(),
            kinds: run.kinds,
        };

        let mut output = Output::to(pipe);
        // The future covers every command, and is too large for the stack of nested scripts.
        let work = Box::pin(run_command(client.clone(), &batch, &mut output));
        let shows_progress = batch.flags.bool("wait") && !is_dry_run;
        let result = match batch.args.first() {
            Some(cid) if shows_progress => {
                let cid = cid.to_string_lossy();
                tokio::select! {
                    biased;
                    result = work => result,
                    never = show_wait_progress(&client, screen, &cid) => match never {},
                }
            }
            _ => work.await,
        };

        if let Some(dry_run) = &dry_run {
            let requests = dry_run.take();
            if !requests.is_empty() {
                pipe.print_line(&requests.join("\n"));
                continue;
            }
        }

        host.is_reachable = !matches!(&result, Err(Failure::Call(error)) if error.code == 0);
        result?;
    }

    if pipe.n_printed == 0 && !writes {
        pipe.note("nothing");
    }
    Ok(())
}

/// Splits the arguments of a command into those of each run. There is at least one batch.
fn batches(run: &Run, is_dry_run: bool) -> Vec<&[OsString]> {
    if run.args.is_empty() {
        return vec![&run.args[..]];
    }

    let size = match run.path[..] {
        _ if catalog::repeats(&run.path) => 1,
        // In a dry run, a command ends at its first request.
        ["orphans", "rm"] | ["moves", "cancel"] | ["pin", "restore" | "forget"] if is_dry_run => 1,
        // The CIDs are sent in the URL, so they are split into batches. The last batch must not be
        // a single CID, because its status would be displayed in the detailed layout instead of as
        // table rows.
        ["status"] if run.args.len() % MAX_CIDS == 1 => MAX_CIDS - 1,
        ["status"] => MAX_CIDS,
        _ => usize::MAX,
    };
    run.args.chunks(size).collect()
}

/// Keeps the spinner updated with the number of peers that have pinned the CID.
async fn show_wait_progress(client: &RestClient, screen: &Screen, cid: &str) -> Infallible {
    let Ok(cid) = parse_cid(cid) else {
        match std::future::pending::<Infallible>().await {}
    };
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(status) = client.status(cid, false).await else {
            continue;
        };

        let wanted = status
            .peer_map
            .values()
            .filter(|short| short.status != TrackerStatus::REMOTE)
            .count();
        let pinned = status
            .peer_map
            .values()
            .filter(|short| short.status == TrackerStatus::PINNED)
            .count();
        screen.set_status(&format!("pinned on {pinned} of {wanted} peers"));
    }
}
