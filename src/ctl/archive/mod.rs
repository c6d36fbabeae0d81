//! The `archive` commands. This file declares them.

pub(super) mod interrupt;
mod reporter;
pub(super) mod run;

use args::declare::{command, group};
use args::table::{Argument, Command, Flag};
use cluster_types::go::time::Duration;

/// Declares the `archive` command group.
pub(super) fn command_group() -> Command {
    let parallel = || {
        Flag::int(
            "parallel",
            "`NUMBER` of concurrent requests to the peer, at most 64",
            8,
        )
    };
    let retry_lock = || {
        Flag::duration(
            "retry-lock",
            "wait this long if another command locks the archive",
            Duration::ZERO,
        )
    };

    let commands = vec![
        command(
            "create",
            "<archive>",
            "Add a run with all pins and their content",
            "
Copies the pins and the blocks that the archive lacks into it. The archive is a
directory or s3://BUCKET/PREFIX, with settings from the AWS variables and files.
An interrupted run continues when you repeat the command.

The archive is not encrypted. It lacks the peers' identities and configuration,
the cluster secret, IPNS keys and API tokens.

A cluster continues a line of runs if it made the last run or has restored all of it,
and otherwise begins a new line. Pins whose content has never arrived are only counted.

Exit codes: 0 (success), 1 (failure), 3 (the run lacks pins that could not be read, or
no majority of the peers has confirmed the pinset), 10 (there is no archive, with
--require-existing), 11 (the archive is locked), 130 (interrupted).
",
            vec![
                Flag::bool(
                    "allow-empty",
                    "add a run even if the pinset has become empty",
                ),
                Flag::bool(
                    "require-existing",
                    "fail if the archive has no finished run",
                ),
                Flag::duration(
                    "prune-if-full",
                    "if the storage is full, prune runs older than this and try again",
                    Duration::ZERO,
                ),
                parallel(),
                retry_lock(),
            ],
        )
        .taking(&[Argument::Local, Argument::Text]),
        command(
            "ls",
            "<archive>",
            "List the runs, or the pins of one run",
            "
Lists the finished runs, oldest first. It needs no cluster, and does not check the
content; \"archive verify\" does.

Exit codes: 0 (success), 1 (failure), 3 (a run is unreadable), 10 (there is no archive).
",
            vec![Flag::string(
                "run",
                "list the pins of this `RUN`: an ID, its start, or latest",
                "",
            )],
        )
        .taking(&[Argument::Local, Argument::Text]),
        command(
            "verify",
            "<archive>",
            "Check the hashes and the completeness of all runs",
            "
Reads the whole archive, and names damaged files and pins. It needs no cluster.
The next \"archive create\" replaces what the cluster still has.

Exit codes: 0 (intact), 1 (failure), 3 (damage was found), 10 (there is no archive),
11 (the archive is locked), 130 (interrupted).
",
            vec![retry_lock()],
        )
        .taking(&[Argument::Local, Argument::Text]),
        command(
            "restore",
            "<archive> [CID|NAME]...",
            "Restore all pins of a run, or the given ones",
            "
Sends pins and their content to the running cluster, and needs the scope admin.
It never removes or shortens a pin, and can be repeated. A name is that of a pin,
of a file, or a published name. Expired pins are restored only if you name them,
and then have no expiry time.

If the archive has several lines of runs, it lists them, and you choose with --run.
At the end it lists the tokens, host names, access rules and IPNS keys that this
cluster lacks.

Exit codes: 0 (success), 1 (failure), 3 (some pins are incomplete or were refused, or
the run is unconfirmed), 10 (there is no archive), 11 (the archive is locked),
130 (interrupted).
",
            vec![
                Flag::string(
                    "run",
                    "restore from this `RUN`: an ID, its start, or latest",
                    "latest",
                ),
                Flag::bool(
                    "allow-public",
                    "restore content that may be private even if this cluster may be public",
                ),
                parallel(),
                retry_lock(),
            ],
        )
        .taking(&[Argument::Local, Argument::Text]),
        command(
            "prune",
            "<archive>",
            "Remove old runs and the blocks that only they need",
            "
In each line of runs, keeps those that one of the --keep flags keeps, and always the
last run and the last confirmed one. It needs no cluster and no free space, and does
not start while another command uses the archive.

Exit codes: 0 (success), 1 (failure), 10 (there is no archive), 11 (the archive is
locked), 130 (interrupted).
",
            vec![
                Flag::int("keep-last", "keep this `NUMBER` of newest runs", 0),
                Flag::duration(
                    "keep-within",
                    "keep runs at most this much older than the newest",
                    Duration::ZERO,
                ),
                Flag::string(
                    "drop-line",
                    "remove all runs of this `LINE`, as \"archive ls\" names it",
                    "",
                ),
                Flag::bool("dry-run", "only show what would be removed"),
                retry_lock(),
            ],
        )
        .taking(&[Argument::Local, Argument::Text]),
    ];

    group(
        "archive",
        "Keep pins and their content in a directory or an S3 bucket",
        commands,
    )
}
