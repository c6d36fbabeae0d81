//! Entry point of `ipfs-cluster-follow`.

mod heap;

use std::process::ExitCode;

fn main() -> ExitCode {
    ipfs_cluster::cli::follow::main()
}
