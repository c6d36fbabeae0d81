//! The interactive read-eval-print loop, including the handling of Ctrl-C.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use ctl::escape::clean;
use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::banner;
use crate::session::Session;
use crate::shell::editor::{CompletionState, Input, Line};
use crate::shell::parse;

/// How long the first prompt waits for the startup banner. If the banner takes longer, it is
/// printed above the prompt.
const BANNER_TIMEOUT: Duration = Duration::from_millis(20);

/// Timeout for the check, before each prompt, whether an offline peer is reachable again.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);

/// A second Ctrl-C within this interval exits the shell.
const DOUBLE_INTERRUPT_WINDOW: Duration = Duration::from_secs(1);

/// Maximum number of pasted commands that run without confirmation.
const MAX_PASTED: usize = 20;

/// Runs the shell until the user exits. Blocks the calling thread; requests and background tasks
/// run on `runtime`.
pub(crate) fn run(
    runtime: &Handle,
    mut session: Session,
    history: Option<PathBuf>,
) -> Result<(), String> {
    let mut line = Line::new(history, session.screen.colour)?;
    // Once this handler is installed, Ctrl-C no longer kills the process, not even between two
    // commands.
    let interrupts = {
        let _context = runtime.enter();
        signal(SignalKind::interrupt())
    };
    let mut interrupts = interrupts.map_err(|error| format!("listening for Ctrl-C: {error}"))?;

    session.uses_pager = true;
    print_banner(runtime, &mut session, &mut line);

    let mut last_interrupt = LastInterrupt::default();
    loop {
        runtime.block_on(refresh_host(&mut session));
        let completion_state = CompletionState {
            cache: Some(session.host().cache.clone()),
            hosts: session.hosts.iter().map(|host| host.name.clone()).collect(),
            directory: session.host().directory.clone(),
            peer: Some((session.host().client.clone(), runtime.clone())),
        };

        let text = match line.read(&session.prompt(), completion_state) {
            Input::Line(text) => text,
            Input::Interrupted => {
                if last_interrupt.is_repeated() {
                    return Ok(());
                }
                session
                    .screen
                    .print("Press Ctrl-C again or Ctrl-D to exit.\n");
                continue;
            }
            Input::End => {
                session.screen.print("\n");
                return Ok(());
            }
        };
        if !is_paste_confirmed(&session, &text) {
            continue;
        }

        session.history = line.history();
        session.screen.disable_echo();
        let outcome = runtime.block_on(async {
            // Discard earlier Ctrl-C presses, so that they do not cancel the command that is about
            // to run.
            while interrupts.recv().now_or_never().is_some() {}
            session
                .run_until(&text, async || interrupts.recv().map(drop).await)
                .await
        });
        session.screen.clear_progress();
        session.screen.restore_echo();

        match outcome {
            Some(None) => return Ok(()),
            Some(Some(_)) => {}
            None => {
                if last_interrupt.is_repeated() {
                    return Ok(());
                }
                session.screen.print("stopped\n");
            }
        }
    }
}

/// The time of the last Ctrl-C.
#[derive(Default)]
struct LastInterrupt(Option<Instant>);

impl LastInterrupt {
    /// Records a Ctrl-C, and returns whether it follows the last one closely enough to exit.
    fn is_repeated(&mut self) -> bool {
        let previous = self.0.replace(Instant::now());
        previous.is_some_and(|at| at.elapsed() < DOUBLE_INTERRUPT_WINDOW)
    }
}

/// Asks whether to run `text` if it is a paste of many commands. Other input needs no confirmation.
fn is_paste_confirmed(session: &Session, text: &str) -> bool {
    let n_commands =
        parse::statements(text, &|_| Some(String::new())).map_or(0, |found| found.len());
    if !text.contains('\n') || n_commands <= MAX_PASTED {
        return true;
    }

    let question = format!("Run the {n_commands} commands that were pasted");
    session.confirmer().confirm(&question).is_ok()
}

/// Prints the banner. If the peer responds slowly, the banner is printed above the prompt when it
/// arrives.
fn print_banner(runtime: &Handle, session: &mut Session, line: &mut Line) {
    let _context = runtime.enter();
    let client = session.host().client.clone();
    let (tx, mut rx) = mpsc::channel(1);
    let task = async move {
        // Ignore a send error, which only means that nobody is waiting for the banner any more.
        let _ = tx.send(banner::lines(&client).await).await;
    };
    session.background.spawn(task);
    session.host().cache.refresh(&session.host().client);

    match runtime.block_on(async { tokio::time::timeout(BANNER_TIMEOUT, rx.recv()).await }) {
        Ok(Some(Ok(text))) => drop(session.screen.print(&text)),
        Ok(Some(Err(text))) => {
            session.print_error(&text);
            session.hosts[0].is_reachable = false;
        }
        _ => {
            let Some(mut print) = line.printer() else {
                return;
            };
            session.background.spawn(async move {
                match rx.recv().await {
                    Some(Ok(text)) => print(text),
                    Some(Err(text)) => print(format!("{}\n", clean(&text))),
                    None => {}
                }
            });
        }
    }

    session.screen.print("Type help to list the commands.\n");
}

/// Checks whether an offline peer is reachable again. If the peer is reachable, refreshes the
/// cached peer names and pins.
async fn refresh_host(session: &mut Session) {
    let host = &mut session.hosts[session.current];
    if !host.is_reachable {
        let answer = tokio::time::timeout(PROBE_TIMEOUT, host.client.version()).await;
        host.is_reachable = matches!(answer, Ok(Ok(_)));
        if host.is_reachable {
            host.cache.invalidate();
        }
    }

    if host.is_reachable {
        host.cache.refresh(&host.client);
    }
}
