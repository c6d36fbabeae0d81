//! The interactive read-eval-print loop, including the handling of Ctrl-C.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::editor::{Line, Read, Surroundings};
use crate::escape::clean;
use crate::session::Session;
use crate::{banner, guard, parse};

/// How long the first prompt waits for the banner. A later banner is printed above the prompt.
const BANNER_WAIT: Duration = Duration::from_millis(20);

/// Timeout for the check, before each prompt, whether an offline peer is reachable again.
const PROBE_WAIT: Duration = Duration::from_millis(150);

/// A second Ctrl-C within this interval exits the shell.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// Maximum number of pasted commands that run without confirmation.
const MAX_PASTED: usize = 20;

/// Runs the shell until the user exits. Blocks the calling thread; requests and background tasks run on `runtime`.
pub(crate) fn interact(
    runtime: &Handle,
    mut session: Session,
    history: Option<PathBuf>,
) -> Result<(), String> {
    let mut line = Line::new(history, session.screen.colour)?;
    // Once this handler is installed, Ctrl-C no longer kills the process, not even between two commands.
    let interrupts = {
        let _context = runtime.enter();
        signal(SignalKind::interrupt())
    };
    let mut interrupts = interrupts.map_err(|error| format!("listening for Ctrl-C: {error}"))?;
    greet(runtime, &mut session, &mut line);
    let mut interrupted_at: Option<Instant> = None;
    loop {
        runtime.block_on(look_back(&mut session));
        let around = Surroundings {
            live: Some(session.host().live.clone()),
            hosts: session.hosts.iter().map(|host| host.name.clone()).collect(),
        };
        let text = match line.read(&session.prompt(), around) {
            Read::Line(text) => text,
            Read::Interrupted => {
                if interrupted_at.is_some_and(|at| at.elapsed() < LEAVE_WITHIN) {
                    return Ok(());
                }
                interrupted_at = Some(Instant::now());
                session.screen.print("Ctrl-C again, or Ctrl-D, leaves\n");
                continue;
            }
            Read::End => {
                session.screen.print("\n");
                return Ok(());
            }
        };
        let n_commands = parse::statements(&text, &|_| Some(String::new())).map_or(0, |found| found.len());
        if text.contains('\n') && n_commands > MAX_PASTED {
            let question = format!("Run the {n_commands} commands that were pasted");
            if guard::confirm(&mut session, &question).is_err() {
                continue;
            }
        }
        session.typed = line.remembered();
        session.screen.hush();
        let outcome = runtime.block_on(async {
            // Discard interrupts that arrived before this line started.
            while interrupts.recv().now_or_never().is_some() {}
            session.run_until(&text, interrupts.recv().map(drop)).await
        });
        session.screen.rest();
        session.screen.echo();
        match outcome {
            Some(None) => return Ok(()),
            Some(Some(_)) => {}
            None => {
                if interrupted_at.is_some_and(|at| at.elapsed() < LEAVE_WITHIN) {
                    return Ok(());
                }
                interrupted_at = Some(Instant::now());
                session.screen.print("stopped\n");
            }
        }
    }
}

/// Prints the banner. If the peer responds slowly, the banner is printed above the prompt when it arrives.
fn greet(runtime: &Handle, session: &mut Session, line: &mut Line) {
    let _context = runtime.enter();
    let client = session.host().client.clone();
    let (tx, mut rx) = mpsc::channel(1);
    let task = async move {
        // Sending fails if the receiver has stopped waiting, which is harmless.
        let _ = tx.send(banner::lines(&client).await).await;
    };
    session.background.spawn(task);
    session.host().live.renew(&session.host().client);
    match runtime.block_on(async { tokio::time::timeout(BANNER_WAIT, rx.recv()).await }) {
        Ok(Some(Ok(text))) => drop(session.screen.print(&text)),
        Ok(Some(Err(text))) => {
            session.complain(&text);
            session.hosts[0].is_reached = false;
        }
        _ => {
            let Some(mut print) = line.printer() else { return };
            session.background.spawn(async move {
                match rx.recv().await {
                    Some(Ok(text)) => print(text),
                    Some(Err(text)) => print(format!("{}\n", clean(&text))),
                    None => {}
                }
            });
        }
    }
    session.screen.print("help shows the commands\n");
}

/// Checks whether an offline peer is reachable again, and refreshes the cache of a reachable peer.
async fn look_back(session: &mut Session) {
    let current = session.current;
    let host = &mut session.hosts[current];
    if !host.is_reached {
        let answer = tokio::time::timeout(PROBE_WAIT, host.client.version()).await;
        host.is_reached = matches!(answer, Ok(Ok(_)));
        if host.is_reached {
            host.live.outdate();
        }
    }
    if host.is_reached {
        host.live.renew(&host.client);
    }
}
