//! Entry point of `ipfs-cluster-repl`.

use std::process::ExitCode;

fn main() -> ExitCode {
    ipfs_cluster::cli::repl::main()
}
