//! Help pages of the follower, in the layout of urfave/cli v2: descriptions are indented and
//! `--help` is always listed.

use crate::cli::help::{aligned, commands, options};
use crate::cli::table::{App, Command, Flag};

/// Selects a help page.
pub(super) enum Page<'a> {
    /// The top-level help page.
    Program(&'a App),
    /// The help page of a cluster.
    Cluster(&'a App),
    /// The help page of one command of a cluster.
    Command(&'a App, &'a Command),
}

/// Renders a help page that the user asked for.
pub(super) fn page(page: &Page<'_>) -> String {
    match page {
        Page::Program(app) => program(app),
        Page::Cluster(app) => cluster(app, "OPTIONS"),
        Page::Command(app, command) => leaf(app, command, false),
    }
}

/// Renders the help page that follows a usage error. A few headings differ from the normal page.
pub(super) fn after_usage_error(page: &Page<'_>) -> String {
    match page {
        Page::Program(app) => program(app),
        Page::Cluster(app) => cluster(app, "GLOBAL OPTIONS"),
        Page::Command(app, command) => leaf(app, command, true),
    }
}

fn program(app: &App) -> String {
    let own = [
        Flag::bool("help, h", "show help"),
        Flag::bool("version, v", "print the version"),
    ];
    format!(
        "NAME:\n   {} - {}\n\nUSAGE:\n   {} [global options] <clusterName> [subcommand]...\n\n\
         VERSION:\n   {}\n\n{}COMMANDS:\n{}\nGLOBAL OPTIONS:\n\
         {}",
        app.name,
        app.usage,
        app.name,
        app.version,
        description_section(app.description),
        aligned(&commands(&[], true)),
        aligned(&options(app.flags.iter().chain(&own)))
    )
}

fn cluster(app: &App, title: &str) -> String {
    format!(
        "NAME:\n   {} - {}\n\nUSAGE:\n   {} [subcommand]\n\nCOMMANDS:\n{}\n{title}:\n{}",
        app.name,
        app.usage,
        app.name,
        aligned(&commands(&app.commands, true)),
        aligned(&options([Flag::bool("help, h", "show help")].iter()))
    )
}

fn leaf(app: &App, command: &Command, with_help: bool) -> String {
    let name = format!("{} {}", app.name, command.name);
    let usage = format!("{name} [command options] {}", command.args_usage);
    let help = if with_help {
        format!("COMMANDS:\n{}\n", aligned(&commands(&[], true)))
    } else {
        String::new()
    };
    let own = [Flag::bool("help, h", "show help")];

    format!(
        "NAME:\n   {name} - {}\n\nUSAGE:\n   {}\n\n{}{help}OPTIONS:\n{}",
        command.usage,
        usage.trim_end(),
        description_section(command.description),
        aligned(&options(command.flags.iter().chain(&own)))
    )
}

/// Renders the `DESCRIPTION` section, with every line indented.
fn description_section(text: &str) -> String {
    let mut page = String::from("DESCRIPTION:\n");
    for line in text.trim_matches('\n').lines() {
        page.push_str(format!("   {line}").trim_end());
        page.push('\n');
    }
    page.push('\n');
    page
}

pub(super) const PROGRAM: &str = "
Runs peers that follow clusters operated by others. A follower stores replicas of
a cluster's pins but cannot change the pinset. It accepts changes only from the
cluster's trusted peers, and can neither inspect nor control other peers.

You can follow any number of clusters. Each has a name that you choose, and a
directory of that name in ~/.ipfs-cluster-follow with its configuration, identity
and data. The cluster's operators publish the configuration at a URL, from which
it is fetched at every start.

EXAMPLES:

List the followed clusters:

$ ipfs-cluster-follow

Start following a cluster:

$ ipfs-cluster-follow <clusterName> run --init <template_URL>

The same in two steps:

$ ipfs-cluster-follow <clusterName> init <template_URL>
$ ipfs-cluster-follow <clusterName> run

Show information about the follower, and its pins:

$ ipfs-cluster-follow <clusterName> info
$ ipfs-cluster-follow <clusterName> list

More about a command:

$ ipfs-cluster-follow <clusterName> <command> --help
";

pub(super) const INFO: &str = "
Shows this follower's directory and configuration URL, and whether the peer and
its IPFS daemon are running.
";

pub(super) const INIT: &str = "
Creates an identity for this follower, and a configuration that refers to the
given URL. A value without http:// or https:// is a DNSLink or IPNS name, or a
path that begins with /ipfs/ or /ipns/. It is resolved through the gateway of the
local IPFS daemon, or through the one given by --gateway or IPFS_GATEWAY.

If the cluster's directory exists, nothing is changed. Remove it to start again.
";

pub(super) const RUN: &str = "
Runs this follower until it is stopped. It must be initialized, beforehand or with
--init. It needs a running IPFS daemon, unless --embedded is given. Its REST API
listens on api-socket in its directory:

$ ipfs-cluster-ctl --host /unix/<directory>/api-socket
";

pub(super) const LIST: &str = "
Lists the pins of this follower. If the peer is running, their status is shown too.
Otherwise they are read from its database.
";
