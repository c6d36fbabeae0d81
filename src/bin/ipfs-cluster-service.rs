//! `ipfs-cluster-service`, and each of the other programs when a link of its name calls it.

mod heap;

use std::process::ExitCode;

fn main() -> ExitCode {
    ipfs_cluster::cli::main()
}
