//! The words of other tools, such as restic, MinIO's client and Kubo, and what to type instead.
//!
//! A hint puts commands in double quotes. A test parses those of ctl and the shell.

/// The commands after which a hint applies, the words that get it, and its text. The first field is
/// blank for the top level, and `*` for any command.
pub type Hint = (&'static str, &'static str, &'static str);

/// The commands that only `ipfs-cluster-service` has.
pub(super) const OF_SERVICE: &str = "up invite doctor daemon config state adopt key demo";

/// Each row has names with one meaning. A hint gives the first that exists in the group.
pub(super) const COMMAND_SYNONYMS: &[&str] = &[
    "ls list show info status snapshots history versions",
    "rm revoke remove delete del unpin",
    "create add new generate issue backup",
    "restore rollback undo undelete revert",
    "verify check",
    "prune forget",
    "edit set",
    "mkdir mb",
    "mv move rename",
    "cp copy",
    "drain decommission",
    "summary check status",
    "peers peer nodes node members machines swarm",
    "token tokens user users keys auth",
    "names name site sites",
    "events log logs",
];

/// Like [`COMMAND_SYNONYMS`], for the flags of a command.
pub(super) const FLAG_SYNONYMS: &[&str] = &[
    "replication replicas copies replication-factor",
    "expire-in expire expires expires-in expiry ttl lifetime",
    "metadata tag tags label meta",
    "exclude ignore exclude-file exclude-from",
    "output target to out",
    "storage quota size max-storage",
    "host api url endpoint server",
    "scope role policy permissions read-only readonly",
    "run snapshot",
    "force overwrite",
];

/// Commands that ctl and the shell lack.
pub const CTL_COMMANDS: &[Hint] = &[
    (
        "",
        "remove delete del unpin forget",
        "To remove something, run \"rm NAME\". \"trash restore NAME\" undoes that.",
    ),
    (
        "",
        "undo undelete",
        "\"trash ls\" lists what was removed, and \"trash restore NAME\" brings it back. For a \
         site, run \"names rollback NAME\".",
    ),
    (
        "",
        "restore",
        "\"get NAME\" downloads stored files, \"trash restore NAME\" undoes a removal, and \
         \"archive restore ARCHIVE\" refills a cluster.",
    ),
    (
        ", pin",
        "find search grep locate",
        "To search the names of what is stored, run \"find TEXT\" or \"find --inside TEXT\".",
    ),
    (
        ", health, ipfs, peers",
        "du df usage space disk stats repo",
        "\"du\" shows the used and the free space, and \"du PATH\" the sizes in a folder.",
    ),
    (
        "",
        "upload store save push mirror",
        "To store a file or a directory, run \"put -r PATH FOLDER/\". \"get NAME\" downloads it.",
    ),
    (
        "",
        "download fetch pull dump",
        "To download something, run \"get NAME\". \"cat NAME\" prints a file.",
    ),
    (
        "pin",
        "mv rename tag",
        "To rename a pin, run \"pin edit --name NEW NAME\".",
    ),
    (
        ", pin",
        "stat info show",
        "\"why NAME\" describes one pin, and \"health summary\" the cluster.",
    ),
    (
        "pin",
        "status verify",
        "\"status NAME\" shows which peers have a pin, and \"audit\" lists missing replicas.",
    ),
    (
        "",
        "tree files pins",
        "\"ls\" lists what is stored, and \"ls -r NAME\" the files in a directory.",
    ),
    (
        "",
        "check verify fsck admin ping",
        "\"health summary\" checks the cluster, \"audit\" counts the replicas, and \"archive \
         verify ARCHIVE\" reads an archive.",
    ),
    (
        "",
        "prune",
        "\"ipfs gc\" frees the space of removed pins. \"archive prune --keep-last 7 ARCHIVE\" \
         thins out an archive.",
    ),
    (
        "",
        "heal repair",
        "\"health summary\" says what needs repair, and \"recover\" retries failed pins.",
    ),
    (
        "",
        "deploy",
        "To serve a directory as a site, run \"publish NAME DIRECTORY\".",
    ),
    (
        ", names",
        "follow subscribe track",
        "To get each new version of a site, run \"ipfs-cluster-service config set \
         ipfs_connector.names.follow.NAME /ipns/SOURCE\".",
    ),
    (
        "names",
        "publish add create set",
        "To create or update a name, run \"publish NAME DIRECTORY\".",
    ),
    (
        "",
        "init start",
        "To create and start a peer, run \"ipfs-cluster-service up\".",
    ),
    (
        "",
        "alias login",
        "Set CLUSTER_HOST=http://HOST:9093 and CLUSTER_TOKEN in the environment, and test them \
         with \"ls\".",
    ),
    (
        ", peers",
        "add join invite",
        "To add a machine, run \"ipfs-cluster-service invite\" on a member, and its output on \
         the new machine.",
    ),
    (
        "",
        "top watch",
        "For a live view, run \"shell top\". \"events\" prints changes as they happen.",
    ),
    (
        "",
        "diff",
        "To compare two versions, list each with \"ls -r CID\". \"ls\" shows their CIDs.",
    ),
    (
        ", pin",
        "copies replicas replication replicate",
        "\"pin edit --replication 2 NAME\" changes one pin. For new pins, run \
         \"ipfs-cluster-service config set cluster.replication_factor_min 2 \
         cluster.replication_factor_max 2\".",
    ),
    (
        "",
        "metrics prometheus monitor",
        "\"health summary\" checks the cluster. For Prometheus, run \"ipfs-cluster-service config \
         set observations.metrics.enable_stats true\".",
    ),
    (
        "archive",
        "init",
        "An archive needs no preparation: \"archive create DIRECTORY\" creates it at its first \
         run.",
    ),
];

/// Commands that `ipfs-cluster-service` lacks.
pub(super) const SERVICE_COMMANDS: &[Hint] = &[
    (
        "",
        "start run serve server",
        "To create and start a peer, run \"ipfs-cluster-service up\".",
    ),
    (
        "",
        "join",
        "Run \"ipfs-cluster-service up --join INVITATION\". \"ipfs-cluster-service invite\" \
         prints one on a member.",
    ),
    (
        "",
        "stop down shutdown restart reload",
        "Stop the peer with Ctrl-C, SIGTERM or systemctl. \"ipfs-cluster-service up\" starts it \
         again.",
    ),
    (
        "",
        "status info check",
        "\"ipfs-cluster-service doctor\" checks this peer, and \"ipfs-cluster-ctl health \
         summary\" the cluster.",
    ),
];

/// Flags that the commands of ctl and the shell lack.
pub const CTL_FLAGS: &[Hint] = &[
    (
        "ls",
        "l long a all la al lh lah R lR",
        "\"ls\" always shows sizes and CIDs, and \"ls -r NAME\" includes subdirectories. \"pin \
         ls --long\" can sort and search.",
    ),
    (
        "ls",
        "versions sort name text",
        "\"pin ls --long --text NAME --sort created\" lists every version of a name.",
    ),
    (
        "pin ls",
        "type t q quiet",
        "\"pin ls\" lists all pins, each with its CID first. For scripts, use \"pin ls \
         --json\".",
    ),
    (
        "get",
        "r recursive",
        "\"get NAME\" downloads a whole directory without a flag.",
    ),
    (
        "publish",
        "r recursive name",
        "Run \"publish NAME DIRECTORY\". It includes subdirectories without a flag.",
    ),
    (
        "pin rm",
        "r recursive f rf force",
        "\"pin rm NAME\" removes a whole pin without a flag.",
    ),
    (
        "add",
        "a preserve",
        "Use \"add --preserve-mode --preserve-mtime PATH\".",
    ),
    (
        "add",
        "pin",
        "\"add PATH\" pins by default, and \"add --no-pin PATH\" does not.",
    ),
    (
        "archive prune, archive create",
        "keep keep-hourly keep-daily keep-weekly keep-monthly keep-yearly",
        "Use \"archive prune --keep-within 7d ARCHIVE\" or \"archive prune --keep-last 7 \
         ARCHIVE\".",
    ),
    (
        "pin update",
        "r replication rmin rmax metadata",
        "To change the options of a pin, run \"pin edit --replication 2 NAME\".",
    ),
    (
        "archive verify",
        "read-data",
        "\"archive verify ARCHIVE\" reads the content without a flag.",
    ),
    (
        "archive restore",
        "target",
        "\"archive restore ARCHIVE\" restores into the cluster. Then \"get NAME TARGET\" \
         downloads files.",
    ),
    (
        "archive, archive create, archive ls, archive verify, archive restore, archive prune",
        "r repo",
        "Give the archive as an argument, as in \"archive ls ARCHIVE\".",
    ),
];

/// Flags for which the shell has another hint than ctl.
pub const SHELL_FLAGS: &[Hint] = &[
    (
        "*",
        "json enc encoding",
        "Append | json to the command, or run \"format json\".",
    ),
    ("*", "host", "To use another peer, run \"connect ADDRESS\"."),
];

/// Flags that the commands of `ipfs-cluster-service` lack.
pub(super) const SERVICE_FLAGS: &[Hint] = &[
    (
        "up",
        "replication replicas copies",
        "Use \"ipfs-cluster-service up --replication-min 2 --replication-max 2\".",
    ),
    (
        "up, daemon",
        "d detach daemon background",
        "\"ipfs-cluster-service up\" stays in the foreground. Run it under systemd, or append \
         &.",
    ),
    (
        "up, init",
        "name peername",
        "Set CLUSTER_PEERNAME, or later run \"ipfs-cluster-service config set cluster.peername \
         NAME\".",
    ),
    (
        "init, daemon",
        "private join storage",
        "That is a flag of \"ipfs-cluster-service up\", which creates and starts a peer.",
    ),
];
