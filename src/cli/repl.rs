//! `ipfs-cluster-repl`: runs the interactive shell of the `cluster_repl` crate.

use std::process::ExitCode;

/// Runs `ipfs-cluster-repl` with the arguments of the process.
pub fn main() -> ExitCode {
    super::set_build_commit();
    let env = |name: &str| std::env::var(name).ok();
    super::ctl::start_log(&env, false, true);
    ExitCode::from(cluster_repl::main(
        std::env::args_os().skip(1).collect(),
        &env,
        super::ctl::dialer,
    ))
}
