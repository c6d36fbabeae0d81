//! `daemon --shell`: runs a peer with the interactive shell in the foreground. The shell calls the
//! peer in-process.

use std::path::Path;
use std::sync::Arc;

use cluster_compat::api::ClusterApi;
use cluster_compat::go::time::Time;
use cluster_repl::{Address, Screen, Session, SessionArgs, Way};
use futures::FutureExt as _;
use rustix::termios::{OptionalActions, tcgetattr, tcsetattr};

use crate::cli::exit;
use crate::daemon::signals::Signals;
use crate::daemon::{Ended, Error, RunArgs, run_beside};

/// Returns the path of the log file that is used while the shell occupies the terminal.
pub(super) fn log_file(folder: &Path) -> String {
    // With `--init` the directory may not exist yet, and the log file cannot be created without it.
    let _ = std::fs::create_dir_all(folder);
    folder.join("daemon.log").to_string_lossy().into_owned()
}

/// Runs the peer until the user exits the shell or a signal arrives.
pub(super) async fn run(args: RunArgs) -> Result<Ended, Error> {
    let signals = Signals::listen_beside_a_shell().map_err(Error::step("listening for signals"))?;

    // A signal may stop the peer while the line editor has the terminal in raw mode, so the
    // settings are restored below.
    let before = tcgetattr(std::io::stdin()).ok();
    let ended = run_beside(args, signals, run_shell).await;
    if let Some(before) = before {
        let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, &before);
    }
    ended
}

/// Runs the shell against `api` on its own thread, because reading a line blocks.
async fn run_shell(api: Arc<dyn ClusterApi>) {
    let runtime = tokio::runtime::Handle::current();
    let (tx, rx) = tokio::sync::oneshot::channel();

    std::thread::spawn(move || {
        let env = |name: &str| std::env::var(name).ok();
        match cluster_compat::client::RestClient::over(api) {
            Ok(client) => {
                let session = Session::new(SessionArgs {
                    client,
                    address: "this process".to_owned(),
                    connector: Arc::new(|address| connect(address).boxed()),
                    screen: Screen::stdout(&env),
                    asks: None,
                    clock: Time::now,
                });
                let history = cluster_repl::history_file(&env);
                cluster_repl::run(&runtime, session, Way::Interactive, false, &[], history);
            }
            Err(error) => exit::print_error(&format!("{error}\n")),
        }

        // The send error is ignored. It only means that the peer stopped before the shell did.
        let _ = tx.send(());
    });

    let _ = rx.await;
}

/// Creates a client for another peer, with the default flags of `ipfs-cluster-ctl`.
async fn connect(address: Address) -> Result<cluster_compat::client::RestClient, String> {
    cluster_repl::client_of(address, crate::cli::ctl::dialer).await
}
