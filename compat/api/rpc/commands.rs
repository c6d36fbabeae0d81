//! The signatures of the commands that both the IPFS proxy and the embedded node implement.

use super::signature::{
    Kind, Opt, Signature, arg, arg_or_body, bool, default_true, file, int, int64, optional_arg,
    text, uint,
};

/// A new root is always queued for announcement at once.
const PROVIDE_ROOT: Opt = bool(&["fast-provide-root"]).satisfied();
const PROVIDE_DAG: Opt = bool(&["fast-provide-dag"]);
const PROVIDE_WAIT: Opt = bool(&["fast-provide-wait"]);

/// The signature of `add`.
pub const ADD: Signature = Signature {
    path: "add",
    args: &[file("path")],
    options: &[
        bool(&["recursive", "r"]).client_side(),
        bool(&["quiet", "q"]).client_side(),
        bool(&["quieter", "Q"]).client_side(),
        bool(&["silent"]),
        bool(&["progress", "p"]),
        bool(&["trickle", "t"]),
        bool(&["only-hash", "n"]),
        bool(&["wrap-with-directory", "w"]),
        text(&["chunker", "s"], ""),
        bool(&["raw-leaves"]),
        bool(&["nocopy"]),
        bool(&["fscache"]),
        int(&["cid-version"], ""),
        text(&["hash"], ""),
        bool(&["inline"]),
        int(&["inline-limit"], "32"),
        default_true(&["pin"]),
        text(&["pin-name"], ""),
        text(&["to-files"], ""),
        bool(&["preserve-mode"]),
        bool(&["preserve-mtime"]),
        uint(&["mode"]),
        int64(&["mtime"]),
        uint(&["mtime-nsecs"]),
        int(&["max-file-links"], ""),
        int(&["max-directory-links"], ""),
        int(&["max-hamt-fanout"], ""),
        bool(&["hidden", "H"]).client_side(),
        bool(&["dereference-args"]).client_side(),
        bool(&["dereference-symlinks"]).client_side(),
        default_true(&["empty-dirs", "E"]),
        text(&["stdin-name"], "").client_side(),
        Opt::new(&["ignore"], Kind::Texts, "").client_side(),
        text(&["ignore-rules-path"], "").client_side(),
        PROVIDE_ROOT,
        PROVIDE_DAG,
        PROVIDE_WAIT,
    ],
};

/// The signature of `block/put`.
pub const BLOCK_PUT: Signature = Signature {
    path: "block/put",
    args: &[file("data")],
    options: &[
        text(&["cid-codec"], "raw"),
        text(&["mhtype"], ""),
        int(&["mhlen"], "-1"),
        bool(&["pin"]),
        bool(&["allow-big-block"]),
        text(&["format", "f"], ""),
    ],
};

/// The signature of `dag/import`.
pub const DAG_IMPORT: Signature = Signature {
    path: "dag/import",
    args: &[file("path")],
    options: &[
        bool(&["pin-roots"]),
        bool(&["local-only"]),
        bool(&["silent"]).client_side(),
        bool(&["stats"]),
        bool(&["allow-big-block"]),
        PROVIDE_ROOT,
        PROVIDE_DAG,
        PROVIDE_WAIT,
    ],
};

/// The signature of `dag/put`.
pub const DAG_PUT: Signature = Signature {
    path: "dag/put",
    args: &[file("object data")],
    options: &[
        text(&["store-codec"], "dag-cbor"),
        text(&["input-codec"], "dag-json"),
        bool(&["pin"]),
        text(&["hash"], ""),
        bool(&["allow-big-block"]),
    ],
};

/// The signature of `pin/add`.
pub const PIN_ADD: Signature = Signature {
    path: "pin/add",
    args: &[arg_or_body("ipfs-path")],
    options: &[
        default_true(&["recursive", "r"]),
        text(&["name", "n"], ""),
        bool(&["progress"]),
        PROVIDE_ROOT,
        PROVIDE_DAG,
        PROVIDE_WAIT,
    ],
};

/// The signature of `pin/ls`.
pub const PIN_LS: Signature = Signature {
    path: "pin/ls",
    args: &[optional_arg("ipfs-path")],
    options: &[
        text(&["type", "t"], "all"),
        bool(&["quiet", "q"]).client_side(),
        text(&["name", "n"], ""),
        bool(&["stream", "s"]),
        bool(&["names"]),
    ],
};

/// The signature of `pin/rm`.
pub const PIN_RM: Signature = Signature {
    path: "pin/rm",
    args: &[arg_or_body("ipfs-path")],
    options: &[default_true(&["recursive", "r"])],
};

/// The signature of `pin/update`.
pub const PIN_UPDATE: Signature = Signature {
    path: "pin/update",
    args: &[arg("from-path"), arg("to-path")],
    options: &[
        default_true(&["unpin"]),
        PROVIDE_ROOT,
        PROVIDE_DAG,
        PROVIDE_WAIT,
    ],
};

/// The signature of `pin/verify`.
pub const PIN_VERIFY: Signature = Signature {
    path: "pin/verify",
    args: &[],
    options: &[bool(&["verbose"]), bool(&["quiet", "q"])],
};

/// The signature of `repo/gc`.
pub const REPO_GC: Signature = Signature {
    path: "repo/gc",
    args: &[],
    options: &[
        bool(&["stream-errors"]),
        bool(&["quiet", "q"]).client_side(),
        bool(&["silent"]),
    ],
};

/// The signature of `repo/stat`.
pub const REPO_STAT: Signature = Signature {
    path: "repo/stat",
    args: &[],
    options: &[
        bool(&["size-only", "s"]),
        bool(&["human", "H"]).client_side(),
    ],
};
