//! Argument parsing for the follower. Each cluster acts as a subprogram:
//! `ipfs-cluster-follow NAME …`.
//!
//! Unlike in `ipfs-cluster-service` and `ipfs-cluster-ctl`, flags must precede positional arguments
//! at every level, and an unknown command runs `info`. Go: urfave/cli v2.

use std::ffi::OsString;
use std::path::Path;

use args::empty;

use super::pages::{self, Page};
use crate::cli::service::VERSION;
use crate::cli::table::{
    App, Command, Done, Flag, Stop, Values, apply_env, no_topic, parse_flags, printed, refused,
    usage_error,
};
use crate::cli::{complete, man};

pub(super) const NAME: &str = "ipfs-cluster-follow";

/// IPFS gateway that resolves a configuration source that is not a URL. Go: `DefaultGateway`.
pub(super) const DEFAULT_GATEWAY: &str = "127.0.0.1:8080";

/// Shell command that prints the names of the configured clusters, for completion scripts.
const LIST_CLUSTERS_COMMAND: &str =
    "ipfs-cluster-follow 2>/dev/null | sed -n 's/^ipfs-cluster-follow \"\\(.*\\)\"$/\\1/p'";

/// A parsed command line that requests an action, as opposed to help or version output.
#[derive(Debug)]
pub(in crate::cli) struct Request {
    /// Value of `--config`: the parent directory of all followed clusters.
    pub(super) folder: String,
    pub(super) action: Action,
}

/// The action that a command line requests.
#[derive(Debug)]
pub(in crate::cli) enum Action {
    /// List the configured clusters.
    Clusters,
    /// Run a command for one cluster.
    Cluster {
        /// Name of the cluster, which is also the name of its directory.
        name: String,
        /// The command: `info`, `init`, `run` or `list`.
        command: &'static str,
        flags: Values,
        /// Positional arguments of the command.
        args: Vec<OsString>,
    },
}

/// Parses a command line. `args` excludes the program name, and `home` is the default of
/// `--config`.
pub(in crate::cli) fn parse(
    home: &Path,
    args: Vec<OsString>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Request, Done> {
    let program = program(home);
    let mut globals = Values::defaults(&program.flags);
    let stopped = |stop| stopped(stop, &Page::Program(&program));
    apply_env(&program.flags, &mut globals, env).map_err(stopped)?;

    let mut accepted = program.flags.clone();
    accepted.push(Flag::bool("version, v", ""));
    globals.declare("version");
    let mut rest = parse_flags(&accepted, &mut globals, args, false).map_err(stopped)?;

    if globals.bool("man") {
        return Err(manual_page());
    }
    if globals.is_set("completion") {
        return Err(completion_script(&program, globals.string("completion")));
    }

    if globals.bool("version") {
        return Err(printed(format!("{NAME} version {VERSION}\n")));
    }

    let folder = globals.string("config").to_owned();
    if rest.is_empty() {
        return Ok(Request {
            folder,
            action: Action::Clusters,
        });
    }

    let name = rest.remove(0).to_string_lossy().into_owned();
    if name.is_empty() {
        return Err(refused(&empty::refusal("the name of the cluster")));
    }
    if is_help(&name) {
        return Err(match rest.first() {
            Some(topic) => no_topic(&topic.to_string_lossy()),
            None => printed(pages::page(&Page::Program(&program))),
        });
    }

    Ok(Request {
        folder,
        action: parse_cluster(name, rest, env)?,
    })
}

fn manual_page() -> Done {
    let program = program(Path::new("~/.ipfs-cluster-follow"));
    printed(man::page_of_named(&program, &cluster("<clusterName>")))
}

fn completion_script(program: &App, shell: &str) -> Done {
    let levels =
        complete::levels_of_named(program, &cluster("<clusterName>"), LIST_CLUSTERS_COMMAND);
    match complete::script(NAME, &levels, shell) {
        Ok(script) => printed(script),
        Err(failure) => Done {
            stderr: format!("{}\n", failure.line),
            code: failure.code,
            ..Done::default()
        },
    }
}

/// Parses the arguments that follow the cluster name.
fn parse_cluster(
    name: String,
    args: Vec<OsString>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Action, Done> {
    let app = cluster(&name);
    let words = parse_flags(&[], &mut Values::default(), args, false)
        .map_err(|stop| stopped(stop, &Page::Cluster(&app)))?;
    let mut rest = words.iter().cloned();
    let word = rest
        .next()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();

    if is_help(&word) {
        return Err(cluster_help(&app, rest.next()));
    }

    let Some(command) = find_command(&app, &word) else {
        return Ok(Action::Cluster {
            name,
            command: "info",
            flags: Values::default(),
            args: words,
        });
    };

    let page = Page::Command(&app, command);
    let mut flags = Values::defaults(&command.flags);
    apply_env(&command.flags, &mut flags, env).map_err(|stop| stopped(stop, &page))?;
    let args = parse_flags(&command.flags, &mut flags, rest.collect(), false)
        .map_err(|stop| stopped(stop, &page))?;
    if args
        .first()
        .is_some_and(|word| is_help(&word.to_string_lossy()))
    {
        return Err(printed(pages::page(&page)));
    }

    Ok(Action::Cluster {
        name,
        command: command.name,
        flags,
        args,
    })
}

/// Returns the help page of the command `topic`, or that of the cluster if there is no topic.
fn cluster_help(app: &App, topic: Option<OsString>) -> Done {
    let Some(topic) = topic else {
        return printed(pages::page(&Page::Cluster(app)));
    };

    let topic = topic.to_string_lossy();
    match find_command(app, &topic) {
        Some(command) => printed(pages::page(&Page::Command(app, command))),
        None => no_topic(&topic),
    }
}

fn find_command<'a>(app: &'a App, name: &str) -> Option<&'a Command> {
    app.commands.iter().find(|command| command.name == name)
}

fn is_help(word: &str) -> bool {
    matches!(word, "help" | "h")
}

fn stopped(stop: Stop, page: &Page<'_>) -> Done {
    match stop {
        Stop::Help => printed(pages::page(page)),
        Stop::Empty(reason) => refused(&reason),
        Stop::Value { reason, advice } => {
            usage_error(format!("Incorrect Usage: {reason}\n{advice}.\n"))
        }
        Stop::Usage(reason) | Stop::TwoForms(reason) => {
            let help = pages::after_usage_error(page);
            usage_error(format!("Incorrect Usage: {reason}\n\n{help}"))
        }
    }
}

/// Returns the top-level command table, which applies before a cluster is named.
pub(in crate::cli) fn program(home: &Path) -> App {
    App {
        name: NAME.to_owned(),
        usage: "IPFS Cluster Follower".to_owned(),
        version: VERSION.to_owned(),
        description: pages::PROGRAM,
        flags: vec![
            Flag::string(
                "config, c",
                "path to the followers configuration and data `FOLDER`",
                home.to_string_lossy(),
            )
            .env("IPFS_CLUSTER_PATH"),
            // These options are flags and not subcommands, because any first argument could be the
            // name of a cluster.
            Flag::string(
                "completion",
                "print a completion script for bash, zsh or fish",
                "",
            ),
            Flag::bool("man", "print the manual page"),
        ],
        ..App::default()
    }
}

/// Returns the command table of one cluster.
pub(in crate::cli) fn cluster(name: &str) -> App {
    let gateway = || {
        Flag::string("gateway", "gateway URL", DEFAULT_GATEWAY)
            .accepting_empty()
            .env("IPFS_GATEWAY")
    };
    App {
        name: format!("{NAME} {name}"),
        usage: format!("Follower peer management for \"{name}\""),
        version: VERSION.to_owned(),
        commands: vec![
            Command {
                name: "info",
                usage: "displays information for this peer",
                description: pages::INFO,
                ..Command::default()
            },
            Command {
                name: "init",
                usage: "initializes the follower peer",
                args_usage: "<template_URL>",
                description: pages::INIT,
                flags: vec![gateway()],
                ..Command::default()
            },
            Command {
                name: "run",
                usage: "runs the follower peer",
                description: pages::RUN,
                flags: vec![
                    Flag::string(
                        "init",
                        "initialize cluster peer with the given URL before running",
                        "",
                    )
                    .accepting_empty(),
                    Flag::bool(
                        "embedded",
                        "run an embedded IPFS node instead of using Kubo",
                    ),
                    Flag::bool(
                        "start-empty",
                        "start with an empty pinset although the directory has the data of a Go \
                         peer",
                    ),
                    gateway(),
                ],
                ..Command::default()
            },
            Command {
                name: "list",
                usage: "list items in the peers' pinset",
                description: pages::LIST,
                ..Command::default()
            },
        ],
        ..App::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Request, Done> {
        let env = |name: &str| (name == "IPFS_GATEWAY").then(|| "http://gw".to_owned());
        parse(
            Path::new("/home"),
            line.split_whitespace().map(OsString::from).collect(),
            &env,
        )
    }

    fn command(line: &str) -> (String, &'static str, Values, Vec<OsString>) {
        match parsed(line).unwrap().action {
            Action::Cluster {
                name,
                command,
                flags,
                args,
            } => (name, command, flags, args),
            Action::Clusters => panic!("{line}: no cluster"),
        }
    }

    fn done(line: &str) -> Done {
        parsed(line).unwrap_err()
    }

    #[test]
    fn flags_are_parsed_only_before_positional_arguments() {
        let request = parsed("-c /x").unwrap();
        assert!(request.folder == "/x" && matches!(request.action, Action::Clusters));
        let (name, command, flags, args) =
            command("--config=/x one init --gateway g url --gateway other");
        assert_eq!(
            (name.as_str(), command, flags.string("gateway")),
            ("one", "init", "g")
        );
        assert_eq!(args, ["url", "--gateway", "other"]);
    }

    #[test]
    fn unknown_command_runs_info_and_environment_sets_flags() {
        for line in ["one", "one info", "one whatever"] {
            assert_eq!(command(line).1, "info", "{line}");
        }
        let (_, _, flags, _) = command("one run --init u");
        assert_eq!(
            (flags.string("gateway"), flags.string("init")),
            ("http://gw", "u")
        );
    }

    #[test]
    fn help_is_given_at_every_level() {
        for (line, first) in [
            ("--help", "ipfs-cluster-follow - IPFS Cluster Follower"),
            ("help", "ipfs-cluster-follow - IPFS Cluster Follower"),
            (
                "one -h",
                "ipfs-cluster-follow one - Follower peer management for \"one\"",
            ),
            (
                "one h",
                "ipfs-cluster-follow one - Follower peer management for \"one\"",
            ),
            (
                "one help run",
                "ipfs-cluster-follow one run - runs the follower peer",
            ),
            (
                "one run -h",
                "ipfs-cluster-follow one run - runs the follower peer",
            ),
            (
                "one init help",
                "ipfs-cluster-follow one init - initializes the follower peer",
            ),
        ] {
            let done = done(line);
            assert!(
                done.code == 0 && done.stdout.starts_with(&format!("NAME:\n   {first}\n")),
                "{line}"
            );
        }
        for line in ["help one", "one help one"] {
            assert_eq!(
                (done(line).code, done(line).stderr.as_str()),
                (3, "No help topic for 'one'\n")
            );
        }
        assert_eq!(done("-v").stdout, "ipfs-cluster-follow version 1.1.6\n");
    }

    #[test]
    fn usage_errors_show_the_help_page_of_their_level() {
        for (line, start) in [
            (
                "--frob",
                "Incorrect Usage: flag provided but not defined: -frob\n\nNAME:\n   ipfs-cluster-follow - ",
            ),
            (
                "one -v",
                "Incorrect Usage: flag provided but not defined: -v\n\nNAME:\n   ipfs-cluster-follow one - ",
            ),
            (
                "one run --init",
                "Incorrect Usage: flag needs an argument: -init\n\nNAME:\n   ipfs-cluster-follow one run",
            ),
        ] {
            let done = done(line);
            assert!(
                done.code == 1 && done.stdout.starts_with(start),
                "{line}: {}",
                done.stdout
            );
        }
        assert!(
            done("one --frob")
                .stdout
                .contains("\nGLOBAL OPTIONS:\n   --help, -h  show help\n")
        );
        assert!(
            done("one run --frob")
                .stdout
                .contains("\nCOMMANDS:\n   help, h  Shows a list")
        );
    }
}
