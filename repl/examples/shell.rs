//! The shell without support for HTTP over libp2p, which lets it build in seconds.
//!
//! Run it with `cargo run -p cluster_repl --example shell -- --host ADDRESS`.

use std::process::ExitCode;

use cluster_client::Dialer;

fn main() -> ExitCode {
    let env = |name: &str| std::env::var(name).ok();
    let dialer = |_| {
        Dialer::new(|address| {
            Box::pin(async move { Err(format!("{address} is not dialled here")) })
        })
    };
    ExitCode::from(cluster_repl::main(
        std::env::args_os().skip(1).collect(),
        &env,
        dialer,
    ))
}
