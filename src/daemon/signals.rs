//! Handling of SIGINT, SIGTERM and SIGHUP, which all count as requests to stop.
//!
//! The first signal starts a graceful shutdown, the second prints a warning, and the third exits
//! the process immediately.

use std::io::Write as _;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// The warning printed at the second signal. Go: `cmdutils/cmdutils.go`, `handleSignals`.
const BANNER: &str = "\n\n\n!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!\n\
     Shutdown is taking too long! Press Ctrl-c again to manually kill cluster.\n\
     Note that this may corrupt the local cluster state.\n\
     !!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!!\n\n\n";

/// Installed handlers for SIGINT, SIGTERM and SIGHUP.
pub struct Signals {
    /// The SIGINT handler; `None` if an interactive shell handles Ctrl-C.
    interrupt: Option<Signal>,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    /// Installs handlers for SIGINT, SIGTERM and SIGHUP, replacing their default action of
    /// terminating the process.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: Some(signal(SignalKind::interrupt())?),
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Like [`Signals::listen`], but leaves SIGINT to the interactive shell in the foreground.
    pub fn listen_beside_a_shell() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: None,
            ..Self::listen()?
        })
    }

    /// Waits for the next signal.
    pub async fn first(&mut self) {
        let interrupt = async {
            match &mut self.interrupt {
                Some(interrupt) => drop(interrupt.recv().await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = interrupt => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }

    /// Handles signals during shutdown: prints a warning at the next one and exits at the one
    /// after. Never returns.
    pub async fn escalate(mut self) {
        self.first().await;
        // Write errors are ignored, so that the process can be killed even if standard error is
        // closed.
        let _ = std::io::stderr().write_all(BANNER.as_bytes());

        self.first().await;
        let _ = std::io::stderr().write_all(b"exiting cluster NOW");
        std::process::exit(1);
    }
}
