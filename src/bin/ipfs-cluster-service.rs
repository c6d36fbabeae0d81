//! Entry point of `ipfs-cluster-service`. When invoked through a link named after another program,
//! it runs that program.

mod heap;

use std::process::ExitCode;

fn main() -> ExitCode {
    ipfs_cluster::cli::main()
}
