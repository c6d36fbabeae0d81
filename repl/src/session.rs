//! A shell session: holds the connections, settings and variables, and dispatches each statement to a command.
//!
//! ```text
//!   line ─ parse ─ statements ─ commands::resolve ─┬─ ctl's commands ─┐
//!                                                  └─ the shell's own ┴─ Pipe ─ Screen
//! ```
//!
//! [`Session::run_until`] can cancel a line at any `await` and leaves the session usable.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_compat::client::RestClient;
use cluster_compat::go::time::Time;
use futures::future::BoxFuture;
use tokio::task::JoinSet;

use crate::cli::ctl::output::Failure;
use crate::cli::table::{App, Run};
use crate::commands::{self, Action};
use crate::errors::Group;
use crate::live::Live;
use crate::parse::{self, Statement, Word};
use crate::pipe::{Format, Pipe, PipeArgs};
use crate::screen::Screen;
use crate::view::{View, brief};
use crate::{guard, help, named, own, watch};

/// Maximum nesting depth of the `source` command.
const MAX_SCRIPT_DEPTH: usize = 16;

/// A function that creates an API client for an address.
pub type Connector = Arc<dyn Fn(Address) -> BoxFuture<'static, Result<RestClient, String>> + Send + Sync>;

/// The address of a peer's REST API, parsed from the argument of `connect`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// The address as a multiaddress.
    pub multiaddress: String,
    /// Whether to use HTTPS. `None` leaves the choice to the program's flags.
    pub https: Option<bool>,
    /// The `user:password` credentials from the URL, if any.
    pub credentials: Option<String>,
}

/// A connection to a peer's REST API.
pub(crate) struct Host {
    pub(crate) name: String,
    /// The address for display, without credentials.
    pub(crate) address: String,
    pub(crate) client: RestClient,
    pub(crate) live: Live,
    /// Whether the peer responded to the last request.
    pub(crate) is_reached: bool,
}

/// How confirmation questions are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asks {
    /// The user replies on the terminal.
    Terminal,
    /// Every question gets this fixed reply, where `true` means yes.
    Unattended(bool),
}

/// The reason why a shell command ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The command failed with this message for the user (exit code 1).
    Message(String),
    /// The command has a syntax error or names something that does not exist (exit code 2).
    Usage(String),
    /// The consumer of the output accepts no more, as with `| head` or a broken pipe.
    Gone,
    /// The user asked to exit the shell.
    Exit,
}

impl From<cluster_compat::client::Error> for Fault {
    fn from(error: cluster_compat::client::Error) -> Self {
        Self::Message(help::of_call(&error))
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Gone => Self::Gone,
            Failure::Call(error) => error.into(),
            Failure::Line(failure) => {
                let line = failure.line.strip_prefix("error ").unwrap_or(&failure.line);
                Self::Message(help::of_message(line.strip_prefix(": ").unwrap_or(line)))
            }
        }
    }
}

/// The result of a shell command.
pub(crate) type Done = Result<(), Fault>;

/// Arguments for [`Session::new`].
pub struct SessionArgs {
    /// The client for the first peer.
    pub client: RestClient,
    /// The address of the first peer, for display.
    pub address: String,
    /// Creates clients for the `connect` command.
    pub connector: Connector,
    /// The device to which output is printed.
    pub screen: Screen,
    /// The fixed reply to all confirmation questions, or `None` to ask on the terminal.
    pub asks: Option<bool>,
    /// Returns the current time. Tests can substitute a fixed clock.
    pub clock: fn() -> Time,
}

/// A shell session with connections to one or more peers.
pub struct Session {
    pub(crate) app: App,
    pub(crate) hosts: Vec<Host>,
    pub(crate) current: usize,
    pub(crate) connector: Connector,
    pub(crate) screen: Screen,
    pub(crate) asks: Asks,
    pub(crate) clock: fn() -> Time,
    pub(crate) format: Format,
    pub(crate) has_timing: bool,
    pub(crate) is_absolute: bool,
    pub(crate) keeps_going: bool,
    pub(crate) variables: BTreeMap<String, String>,
    /// The error groups from the last `errors` command, which `errors retry N` refers to.
    pub(crate) groups: Vec<Group>,
    /// The lines that the `history` command prints.
    pub(crate) typed: Vec<String>,
    /// Background tasks, which are aborted when the session is dropped.
    pub(crate) background: JoinSet<()>,
    script_depth: usize,
    /// The connection that was selected before the running top-level statement. It is restored on cancellation.
    chosen: usize,
}

impl Session {
    /// Creates a session with one connection. No request is sent yet.
    pub fn new(args: SessionArgs) -> Self {
        let host = Host {
            name: crate::connect::FIRST.to_owned(),
            address: args.address,
            client: args.client,
            live: Live::new(),
            is_reached: true,
        };
        Self {
            app: commands::app(),
            hosts: vec![host],
            current: 0,
            connector: args.connector,
            screen: args.screen,
            asks: args.asks.map_or(Asks::Terminal, Asks::Unattended),
            clock: args.clock,
            format: Format::default(),
            has_timing: false,
            is_absolute: false,
            keeps_going: false,
            variables: BTreeMap::new(),
            groups: Vec::new(),
            typed: Vec::new(),
            background: JoinSet::new(),
            script_depth: 0,
            chosen: 0,
        }
    }

    /// Returns the selected connection.
    pub(crate) fn host(&self) -> &Host {
        &self.hosts[self.current]
    }

    /// Returns the prompt, which shows the selected connection and whether its peer is offline.
    pub(crate) fn prompt(&self) -> String {
        let host = self.host();
        match (host.is_reached, self.hosts.len()) {
            (false, 1) => "cluster(offline)> ".to_owned(),
            (true, 1) => "cluster> ".to_owned(),
            (false, _) => format!("cluster[{}](offline)> ", host.name),
            (true, _) => format!("cluster[{}]> ", host.name),
        }
    }

    /// Like [`Session::run`], but cancels the running command and returns `None` if `stop` completes first. The effects
    /// of the commands that already finished are kept.
    pub(crate) async fn run_until(
        &mut self,
        text: &str,
        stop: impl Future<Output = ()>,
    ) -> Option<Option<u8>> {
        // `watch`, `each` and `source` change this state temporarily, and cannot restore it if they are cancelled.
        let before = (self.screen.clone(), self.asks, self.script_depth);
        let arguments = self.arguments();
        let outcome = tokio::select! {
            biased;
            () = stop => None,
            code = self.run(text) => Some(code),
        };
        if outcome.is_none() {
            (self.screen, self.asks, self.script_depth) = before;
            self.current = self.chosen;
            self.restore_arguments(arguments);
        }
        outcome
    }

    /// Runs a line or a script and returns the exit code: 0 on success, 1 if a command failed, and 2 for a usage error.
    /// Returns `None` if the user asked to exit the shell.
    pub async fn run(&mut self, text: &str) -> Option<u8> {
        // Parse the whole text first, so that a script with a syntax error runs no command.
        let spans: Vec<Range<usize>> = match parse::statements(text, &|_| Some(String::new())) {
            Ok(statements) => statements.into_iter().map(|statement| statement.span).collect(),
            Err(error) => {
                self.complain(&error.to_string());
                return Some(2);
            }
        };
        let mut code = 0;
        for span in spans {
            if self.script_depth == 0 {
                self.chosen = self.current;
            }
            let begun = Instant::now();
            let done = self.read_and_run(&text[span]).await;
            if self.has_timing {
                self.screen.print(&format!("{}\n", took(begun.elapsed())));
            }
            let (text, found) = match done {
                Ok(()) => continue,
                Err(Fault::Exit) => return None,
                Err(Fault::Gone) => return Some(code),
                Err(Fault::Usage(text)) => (text, 2),
                Err(Fault::Message(text)) => (text, 1),
            };
            self.complain(&text);
            code = found;
            if !self.keeps_going {
                break;
            }
        }
        Some(code)
    }

    /// Expands the current variable values in one statement and runs it.
    async fn read_and_run(&mut self, text: &str) -> Done {
        let variables = &self.variables;
        let statements = parse::statements(text, &|name| variables.get(name).cloned())
            .map_err(|error| Fault::Usage(error.to_string()))?;
        for statement in &statements {
            self.statement(statement).await?;
        }
        Ok(())
    }

    async fn statement(&mut self, statement: &Statement) -> Done {
        let Some(first) = statement.words.first() else {
            let line = statement.program.as_deref().unwrap_or_default();
            let mut program =
                self.screen.start(line, false).map_err(|error| Fault::Message(format!("{line}: {error}")))?;
            return match program.wait() {
                Ok(0) => Ok(()),
                Ok(code) => Err(Fault::Message(format!("the program ended with exit code {code}"))),
                Err(error) => Err(Fault::Message(format!("waiting for the program: {error}"))),
            };
        };
        let text = first.to_string();
        let Some(name) = text.strip_prefix('@') else {
            return self.command(statement, &statement.words).await;
        };
        if statement.words.len() < 2 {
            return Err(Fault::Usage(format!("{text} is followed by a command, as in {text} peers")));
        }
        let action: Vec<usize> = match name {
            "all" => (0..self.hosts.len()).collect(),
            name => vec![self.host_named(name)?],
        };
        if name == "all" {
            guard::all(self, &statement.words[1..])?;
        }
        let before = self.current;
        let mut result = Ok(());
        for at in action {
            self.current = at;
            if name == "all" {
                let heading = format!("── {} ──\n", self.host().name);
                if self.format == Format::Table {
                    self.screen.print(&heading);
                }
            }
            match self.command(statement, &statement.words[1..]).await {
                // A failure on one peer must not prevent the command from running on the others.
                Err(Fault::Message(text)) if name == "all" => {
                    self.complain(&text);
                    result =
                        Err(Fault::Message(format!("not all of {} peers could do it", self.hosts.len())));
                }
                Ok(()) => {}
                other => {
                    self.current = before;
                    return other;
                }
            }
        }
        self.current = before;
        result
    }

    /// Returns the index of the connection with the given name.
    pub(crate) fn host_named(&self, name: &str) -> Result<usize, Fault> {
        self.hosts.iter().position(|host| host.name == name).ok_or_else(|| {
            let known: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
            Fault::Usage(format!(
                "no peer is connected as {}; there are {}",
                brief(name, 40),
                known.join(", ")
            ))
        })
    }

    /// Runs the command in `words` and sends its output through the statement's pipeline.
    pub(crate) async fn command(&mut self, statement: &Statement, words: &[Word]) -> Done {
        let action = commands::resolve(&self.app, words).map_err(Fault::Usage)?;
        let mut stages = Vec::new();
        match &action {
            Action::Run(run) if run.path == ["watch"] => {
                let statement = Statement { words: words.to_vec(), ..statement.clone() };
                return watch::run(self, run, &statement).await;
            }
            Action::Run(run) if run.path == ["pins"] => {
                stages = crate::pins::stages(&words[1..]).map_err(Fault::Usage)?;
            }
            _ => {}
        }
        stages.extend(statement.stages.iter().cloned());
        // The stages after `each` apply to the output of the command that `each` runs.
        let each_at = stages.iter().position(|stage| stage[0].to_string() == "each");
        let behind = each_at.map(|at| stages.split_off(at + 1));
        let needs_names = matches!(&action, Action::Run(run) if !own::is_of_the_session(run));
        let view = self.view(needs_names).await;
        let mut pipe = Pipe::new(PipeArgs {
            stages: &stages,
            program: statement.program.as_deref().filter(|_| each_at.is_none()),
            redirect: statement.redirect.as_ref().filter(|_| each_at.is_none()),
            format: self.format,
            view,
            screen: &self.screen,
            clock: self.clock,
        })?;
        let done = match action {
            Action::Help(path) => help::page(&self.app, &path).map(|text| _ = pipe.print_line(&text)),
            Action::Run(run) => self.action(&run, words, &mut pipe).await,
        };
        // Flush the pipeline even if the command failed, so that partial results are printed.
        let finished = pipe.finish();
        self.screen.rest();
        match done {
            // A closed output is not an error; `| head` closes it deliberately.
            Ok(()) | Err(Fault::Gone) => {}
            Err(fault) => return Err(fault),
        }
        let (last_cid, collected) = finished.map_err(Fault::Message)?;
        if let Some(cid) = last_cid {
            self.variables.insert("_".to_owned(), cid);
        }
        match (stages.last(), behind) {
            (Some(each), Some(stages)) => {
                self.each(&each[1..], collected, Statement { stages, ..statement.clone() }).await
            }
            _ => Ok(()),
        }
    }

    async fn action(&mut self, run: &Run, words: &[Word], pipe: &mut Pipe) -> Done {
        let run = &named::whole(self, run).await?;
        if own::is_own(run) {
            return own::run(self, run, words, pipe).await;
        }
        guard::check_arguments(run)?;
        guard::ask(self, run)?;
        self.ctl(run, pipe).await
    }

    /// Runs the command of an `| each` stage on the collected CIDs. `statement` holds the rest of the pipeline.
    async fn each(&mut self, command: &[Word], cids: Vec<String>, statement: Statement) -> Done {
        let Some(first) = command.first() else {
            return Err(Fault::Usage("each: what is needed is | each COMMAND, as in | each pin rm".into()));
        };
        let mut words = command.to_vec();
        match commands::resolve(&self.app, &words).map_err(Fault::Usage)? {
            Action::Run(run) if own::is_of_the_session(&run) => {
                return Err(Fault::Usage(format!("each: {first} takes no CID")));
            }
            Action::Run(run) => guard::each(self, &run, cids.len())?,
            Action::Help(_) => return Err(Fault::Usage(format!("each: {first} is no whole command"))),
        }
        if cids.is_empty() {
            return Ok(());
        }
        words.extend(
            cids.iter()
                .map(|cid| Word { chars: cid.chars().map(|c| (c, true)).collect(), empties: Vec::new() }),
        );
        let asks = std::mem::replace(&mut self.asks, Asks::Unattended(true));
        let statement = Statement { words: words.clone(), ..statement };
        let done = Box::pin(self.command(&statement, &words)).await;
        self.asks = asks;
        done
    }

    /// Returns the current display settings. With `needs_names`, waits briefly for the peer names.
    pub(crate) async fn view(&self, needs_names: bool) -> View {
        let host = self.host();
        let names = if needs_names { host.live.names(&host.client).await } else { host.live.known().names };
        View {
            width: self.screen.columns(),
            colour: self.screen.colour,
            absolute: self.is_absolute,
            names,
            now: (self.clock)(),
        }
    }

    /// Runs the `source` command.
    pub(crate) async fn source(&mut self, path: &str, arguments: &[String]) -> Done {
        if self.script_depth >= MAX_SCRIPT_DEPTH {
            return Err(Fault::Message(format!(
                "{path}: scripts are nested more than {MAX_SCRIPT_DEPTH} deep"
            )));
        }
        let text = crate::script::read(path).map_err(Fault::Message)?;
        let before = self.arguments();
        self.set_arguments(arguments);
        self.script_depth += 1;
        let code = Box::pin(self.run(&text)).await;
        self.script_depth -= 1;
        self.restore_arguments(before);
        match code {
            None => Err(Fault::Exit),
            Some(0) => Ok(()),
            Some(2) => Err(Fault::Usage(format!("{} was not run to its end", brief(path, 200)))),
            Some(_) => Err(Fault::Message(format!("{} was not run to its end", brief(path, 200)))),
        }
    }

    /// Sets the script arguments `$1` to `$9`.
    pub fn set_arguments(&mut self, arguments: &[String]) {
        for (n, argument) in arguments.iter().take(9).enumerate() {
            self.variables.insert((n + 1).to_string(), argument.clone());
        }
    }

    /// Returns the script arguments `$1` to `$9` that are set, as names and values.
    fn arguments(&self) -> Vec<(String, String)> {
        (1..=9)
            .filter_map(|n: u8| self.variables.get_key_value(&n.to_string()))
            .map(|(n, text)| (n.clone(), text.clone()))
            .collect()
    }

    fn restore_arguments(&mut self, arguments: Vec<(String, String)>) {
        for n in 1..=9 {
            self.variables.remove(&n.to_string());
        }
        self.variables.extend(arguments);
    }

    /// Prints an error message to the session's screen.
    pub(crate) fn complain(&self, text: &str) {
        self.screen.complain(text);
    }
}

/// Formats the duration of a command, for example `took 12 ms`.
fn took(span: Duration) -> String {
    match span.as_millis() {
        ms @ 0..10_000 => format!("took {ms} ms"),
        ms => format!("took {:.1} s", ms as f64 / 1000.0),
    }
}

#[cfg(test)]
mod tests;
