//! `ipfs-cluster-ctl`: sends HTTP requests to a peer and prints the responses.
//!
//! ```text
//! arguments ─ app (table) ─ connect ─ run_command ─ RestClient ─ Output ─ exit code
//! ```
//!
//! The command table, the commands and their output are in `::ctl`, because the
//! shell runs them too. This module sets up the process: arguments, logging, runtime and exit code.

mod libp2p;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::ExitCode;

use ::ctl::output::{Failure, Output, advice};
use ::ctl::{app, blame_host_variable, connect, is_from_go, run_archive, run_command};
use args::arity;
use base::observe::log;
use cluster_repl::offers;

pub(in crate::cli) use self::libp2p::dialer;
use crate::cli::table::Parsed;
use crate::cli::{complete, exit};

const NOTHING_CHECKED: &str =
    "Nothing was checked. To check the cluster, run \"ipfs-cluster-ctl health summary\".\n";

/// Runs `ipfs-cluster-ctl` with the arguments of the process.
pub fn main() -> ExitCode {
    super::set_build_commit();
    let env = |name: &str| std::env::var(name).ok();
    let run = match parse(std::env::args_os().skip(1).collect(), &env) {
        Parsed::Done(done) => return exit::done(&done),
        Parsed::Run(run) => run,
    };

    if let Some(line) = complete::line(&run) {
        return exit::finish(offers::print(&app(), &line, &env, &dialer));
    }
    if let Some(answer) = complete::answer(&app(), &run, true) {
        let answer = arity::check(&app(), &run, false).and(answer);
        return exit::finish(answer.map(|text| exit::print(&text)));
    }

    let is_shell = run.path == ["shell"];
    start_log(&env, run.globals.bool("debug"), is_shell);
    if is_shell {
        return ExitCode::from(cluster_repl::shell(
            &run.globals,
            &run.flags,
            run.args,
            &env,
            dialer,
        ));
    }

    let mut stdout = std::io::stdout().lock();
    let mut output = Output::new(run.globals.string("encoding") == "json", &mut stdout);
    output.adapt_to(&run);
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return ExitCode::from(output.finish(Err(Failure::new("starting", error)))),
    };

    let result = runtime.block_on(async {
        if run.path.first() == Some(&"archive") {
            return run_archive(&run, &dialer, &mut output).await;
        }
        let client = connect(&run.globals, &dialer).await?;
        run_command(client, &run, &mut output).await
    });

    let advice = result
        .as_ref()
        .err()
        .and_then(|failure| advice(&run, failure));
    let code = output.finish(result);
    if let Some(advice) = advice {
        exit::print_error(&format!("{advice}\n"));
    }
    if code != 0 {
        runtime.block_on(blame_host_variable(&run.globals, &dialer));
    }

    // A DNS lookup or a read may still be blocking a thread. The program exits without waiting for
    // it.
    runtime.shutdown_background();
    ExitCode::from(code)
}

/// Parses the command line. A bare `health` shows the summary on a terminal. Scripts get Go's help
/// page and exit code, so they also get a warning.
fn parse(args: Vec<OsString>, env: &dyn Fn(&str) -> Option<String>) -> Parsed {
    let app = app();
    let mut done = match app.parse(args.clone(), env) {
        Parsed::Done(done) => done,
        run @ Parsed::Run(_) => return run,
    };

    if done.code != 0 {
        let path = app.named_command(&args);
        if !path.is_empty() && !is_from_go(&path) {
            done.move_error_to_stderr();
        }
        return Parsed::Done(done);
    }

    if let Parsed::Run(run) = app.parse([args, vec!["summary".into()]].concat(), env) {
        if std::io::stdout().is_terminal() {
            return Parsed::Run(run);
        }
        done.stderr.push_str(NOTHING_CHECKED);
    }
    Parsed::Done(done)
}

/// Sets up logging. The interactive shell draws on the terminal, so it logs only if the user asks
/// for a log.
pub(in crate::cli) fn start_log(env: &dyn Fn(&str) -> Option<String>, debug: bool, is_shell: bool) {
    let is_asked_for = ["GOLOG_LOG_LEVEL", "IPFS_LOGGING"]
        .into_iter()
        .filter_map(env)
        .any(|text| !text.is_empty());
    if is_shell && !debug && !is_asked_for {
        return;
    }

    // The command can still run if logging cannot be set up.
    let _ = log::init(&log::LogArgs {
        program: log::Program::Client,
        levels: "",
        debug,
        env,
    });
    tracing::debug!(target: "cluster-ctl", "debug level enabled");
}
