//! Entry points of the shell, for `ipfs-cluster-repl`, `ipfs-cluster-ctl shell` and the shell
//! embedded in the daemon.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::Arc;

use args::exit::{self, Failure};
use args::table::Values;
use args::{complete, empty, man};
use cluster_client::{Dialer, RestClient, without_credentials};
use cluster_types::go::time::Time;
use ctl::{blame_host_variable, connect, host_list};
use futures::FutureExt as _;
use tokio::runtime::{Handle, Runtime};

use crate::interactive;
use crate::session::{Session, SessionArgs};
use crate::shell::commands::connect::is_same_host;
use crate::shell::error::CommandError;
use crate::shell::host::{Address, Connector};
use crate::shell::pipe::Format;
use crate::shell::screen::Screen;
use crate::shell::{catalog, editor, offers, script};

/// Number of runtime worker threads for background tasks.
const N_WORKERS: usize = 2;

/// A function that looks up an environment variable.
pub type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Creates the dialer for libp2p API addresses from the optional cluster secret.
pub type DialerOf = fn(Option<[u8; 32]>) -> Dialer;

/// The mode in which the shell runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Way {
    /// Read commands from the terminal.
    Interactive,
    /// Run the given script text and exit.
    Script(String),
}

/// Runs `ipfs-cluster-repl` with the given arguments and returns its exit code.
pub fn main(args: Vec<OsString>, env: Env<'_>, dialer: DialerOf) -> u8 {
    let app = catalog::app();
    let (values, rest) = match app.globals(args, env) {
        Ok(read) => read,
        Err(mut done) => {
            done.move_error_to_stderr();
            exit::print(&done.stdout);
            exit::print_error(&done.stderr);
            // The shell reports all usage errors with exit code 2.
            return if done.code == 0 { exit_code(Ok(())) } else { 2 };
        }
    };

    let texts: Vec<String> = rest
        .iter()
        .map(|text| text.to_string_lossy().into_owned())
        .collect();
    match texts.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["completion", shell] => {
            let script = complete::script(&app.name, &complete::levels_with_values(&app), shell);
            return exit_code(script.map(|text| exit::print(&text)));
        }
        ["completion", "values", line] => {
            return offers::print(&app, line, env, &dialer)
                .map_or_else(|failure| failure.code, |()| 0);
        }
        ["man"] => {
            exit::print(&man::page(&app));
            return exit_code(Ok(()));
        }
        _ => {}
    }

    shell(&values, &values, rest, env, dialer)
}

fn exit_code(result: Result<(), Failure>) -> u8 {
    match result.and_then(|()| exit::check_output()) {
        Ok(()) => 0,
        Err(failure) => {
            exit::print_error(&format!("{}\n", failure.line));
            2
        }
    }
}

/// Runs the shell and returns its exit code. `globals` holds the connection flags, and `flags`
/// holds the script flags such as `-c` and `--file`.
pub fn shell(
    globals: &Values,
    flags: &Values,
    args: Vec<OsString>,
    env: Env<'_>,
    dialer: DialerOf,
) -> u8 {
    let mode = match mode(flags, &args) {
        Ok(mode) => mode,
        Err(line) => return exit_code(Err(Failure { line, code: 2 })),
    };

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(N_WORKERS)
        .enable_all()
        .build();
    let runtime: Runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return exit_code(Err(Failure::new("starting", error))),
    };
    let client = match runtime.block_on(client(globals, dialer)) {
        Ok(client) => client,
        Err(line) => {
            let code = exit_code(Err(Failure { line, code: 2 }));
            runtime.block_on(blame_host_variable(globals, &dialer));
            return code;
        }
    };

    let args: Vec<String> = args
        .iter()
        .map(|text| text.to_string_lossy().into_owned())
        .collect();
    let hosts: Vec<_> = globals
        .string("host")
        .split(',')
        .map(without_credentials)
        .collect();

    let may_ask = mode == Way::Interactive && !flags.bool("yes");
    let mut session = Session::new(SessionArgs {
        client,
        address: hosts.join(","),
        connector: connector(globals, dialer),
        screen: Screen::stdout(env),
        asks: if may_ask {
            None
        } else {
            Some(flags.bool("yes"))
        },
        clock: Time::now,
    });
    if globals.string("encoding") == "json" {
        session.format = Format::Json;
    }

    let code = run(
        runtime.handle(),
        session,
        mode,
        flags.bool("keep-going"),
        &args,
        editor::history_file(env),
    );
    if code != 0 {
        runtime.block_on(blame_host_variable(globals, &dialer));
    }

    // Exit without waiting for API requests that are still in flight.
    runtime.shutdown_background();
    code
}

/// Runs a session interactively or on a script, and returns the exit code. Blocks the calling
/// thread.
pub fn run(
    runtime: &Handle,
    mut session: Session,
    mode: Way,
    keep_going: bool,
    args: &[String],
    history: Option<PathBuf>,
) -> u8 {
    session.keep_going = keep_going;

    match mode {
        Way::Interactive => {
            let result = interactive::run(runtime, session, history);
            exit_code(result.map_err(|line| Failure { line, code: 1 }))
        }
        Way::Script(text) => {
            session.set_arguments(args);
            runtime.block_on(session.run(&text)).unwrap_or(0)
        }
    }
}

/// Chooses between interactive and script mode from the flags, the arguments and standard input.
fn mode(flags: &Values, args: &[OsString]) -> Result<Way, String> {
    if flags.is_set("c") && flags.is_set("file") {
        return Err("-c and -f cannot both be given".into());
    }

    if flags.is_set("c") || flags.is_set("file") {
        empty::check("the script", args)?;
    }

    let text = if flags.is_set("c") {
        script::normalize_line_ends(flags.string("c"))
    } else if flags.is_set("file") {
        script::read(flags.string("file"))?
    } else if !args.is_empty() {
        // Treat the program's arguments as one shell command to run, as `ipfs-cluster-ctl` does.
        let quoted = |arg: &OsString| format!("'{}'", arg.to_string_lossy().replace('\'', "'\\''"));
        args.iter().map(quoted).collect::<Vec<_>>().join(" ")
    } else if std::io::stdin().is_terminal() {
        return Ok(Way::Interactive);
    } else {
        script::text(std::io::stdin(), "standard input")?
    };
    Ok(Way::Script(text))
}

/// Creates an API client for an address, using the default values of ctl's flags.
pub async fn client_of(address: Address, dialer: DialerOf) -> Result<RestClient, String> {
    connector(&Values::defaults(&ctl::app().flags), dialer)(address).await
}

/// Creates an API client from the global flags. Errors are messages for the user.
async fn client(globals: &Values, dialer: DialerOf) -> Result<RestClient, String> {
    connect(globals, &dialer)
        .await
        .map_err(|failure| match CommandError::from(failure) {
            CommandError::Message(text)
            | CommandError::Finding(text)
            | CommandError::Usage(text) => {
                let doing = format!("{}: ", ctl::CONNECTING);
                text.trim_start_matches(&doing).to_owned()
            }
            CommandError::OutputClosed | CommandError::Exit => String::new(),
        })
}

/// Returns a function that creates API clients for the addresses of `connect`.
fn connector(globals: &Values, dialer: DialerOf) -> Connector {
    let globals = Arc::new(globals.clone());
    Arc::new(move |address: Address| {
        let globals = flags_for(&globals, address);
        async move { client(&globals, dialer).await }.boxed()
    })
}

/// Adapts the program's global flags to an address. Their credentials belong to the hosts for which
/// they were given, so any other address gets only its own.
fn flags_for(globals: &Values, address: Address) -> Values {
    let mut flags = globals.clone();
    let has_own_credentials = address.credentials.is_some() || address.token_file.is_some();

    let mut hosts = host_list(globals).split(',');
    if !has_own_credentials && let Some(host) = hosts.find(|host| is_same_host(host, &address)) {
        // The host is reached as before, so that the credentials do not lose their TLS.
        flags.put("host", host.to_owned());
        return flags;
    }

    flags.put("host", address.multiaddress);
    if let Some(https) = address.https {
        flags.put_bool("https", https);
        flags.put_bool("force-http", !https);
    }

    flags.unset("token");
    flags.unset("token-file");
    flags.put("basic-auth", address.credentials.unwrap_or_default());
    if let Some(path) = address.token_file {
        flags.put("token-file", path);
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::commands::connect::address;

    #[test]
    fn credentials_stay_with_their_hosts() {
        for (hosts, target, reused) in [
            ("", "127.0.0.1", Some("/ip4/127.0.0.1/tcp/9094")),
            ("", "127.0.0.1:9093", None),
            ("a:9093,b:9093", "http://b:9093", Some("b:9093")),
            ("a:9093", "b:9093", None),
            ("https://a", "/dns/a/tcp/443", Some("https://a")),
            ("https://a", "http://a", None),
            ("http://a", "http://a", None),
            ("http://a:1", "https://a:1", None),
            ("https://a/one", "https://a/other", None),
        ] {
            let env = |name: &str| match name {
                "CLUSTER_HOST" => Some(hosts.to_owned()),
                _ => Some("secret".to_owned()),
            };
            let (globals, _) = catalog::app().globals(Vec::new(), &env).unwrap();

            let flags = flags_for(&globals, address(target).unwrap());
            for name in ["token", "token-file", "basic-auth"] {
                let is_kept = flags.string(name) == "secret";
                assert_eq!(is_kept, reused.is_some(), "{hosts} to {target}: {name}");
            }
            assert!(reused.is_none_or(|host| host == flags.string("host")));
        }
    }
}
