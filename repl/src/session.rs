//! One conversation: peers that are connected, settings, variables; a line in, its answers out.
//!
//! ```text
//!   line ─ parse ─ statements ─ commands::resolve ─┬─ ctl's commands ─┐
//!                                                  └─ the shell's own ┴─ Pipe ─ Screen
//! ```
//!
//! [`Session::run_until`] stops a line wherever it is; the session lives on.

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

/// Deepest nesting of scripts that run scripts.
const MAX_SCRIPT_DEPTH: usize = 16;

/// Makes a client for an address.
pub type Connector = Arc<dyn Fn(Address) -> BoxFuture<'static, Result<RestClient, String>> + Send + Sync>;

/// Where a peer is, as typed after `connect`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// Its multiaddress.
    pub multiaddress: String,
    /// HTTP over TLS, where the address has `https`.
    pub https: Option<bool>,
    /// `user:password`, where the address has them.
    pub credentials: Option<String>,
}

/// A connected peer.
pub(crate) struct Host {
    pub(crate) name: String,
    /// Its address as text, without credentials.
    pub(crate) address: String,
    pub(crate) client: RestClient,
    pub(crate) live: Live,
    /// Whether the last call got an answer.
    pub(crate) is_reached: bool,
}

/// Asks a person, or does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asks {
    /// On the terminal.
    Terminal,
    /// There is no user to answer: `true` is yes to all.
    Unattended(bool),
}

/// Why a command ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// What a person should read.
    Message(String),
    /// The line cannot be read, or names nothing that there is.
    Usage(String),
    /// The reader of the answers is gone.
    Gone,
    /// The shell shall end.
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

/// The result of a command.
pub(crate) type Done = Result<(), Fault>;

/// What a session is made from.
pub struct SessionArgs {
    /// The first peer.
    pub client: RestClient,
    /// Its address, for people.
    pub address: String,
    /// For `connect`.
    pub connector: Connector,
    /// Where answers are printed.
    pub screen: Screen,
    /// Whether a person is there to be asked; if not, whether the answer is yes.
    pub asks: Option<bool>,
    /// What the time is; a test has its own.
    pub clock: fn() -> Time,
}

/// A conversation with one cluster or several.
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
    /// The groups of the last `errors`, for `errors retry`.
    pub(crate) groups: Vec<Group>,
    /// Lines that were typed, for `history`.
    pub(crate) typed: Vec<String>,
    /// What goes on while lines are read; it ends with the session.
    pub(crate) background: JoinSet<()>,
    script_depth: usize,
    /// What `current` was between the last two commands of the line.
    chosen: usize,
}

impl Session {
    /// A session with one peer, which is not queried yet.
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

    /// The peer that is queried.
    pub(crate) fn host(&self) -> &Host {
        &self.hosts[self.current]
    }

    /// What stands before the line.
    pub(crate) fn prompt(&self) -> String {
        let host = self.host();
        match (host.is_reached, self.hosts.len()) {
            (false, 1) => "cluster(offline)> ".to_owned(),
            (true, 1) => "cluster> ".to_owned(),
            (false, _) => format!("cluster[{}](offline)> ", host.name),
            (true, _) => format!("cluster[{}]> ", host.name),
        }
    }

    /// Like [`Session::run`], or `None` where `stop` comes first: then the session is as the last command that ended left it.
    pub(crate) async fn run_until(
        &mut self,
        text: &str,
        stop: impl Future<Output = ()>,
    ) -> Option<Option<u8>> {
        // commands change these for the commands that they run, and a stopped one does not come to change them back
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

    /// Runs a script or a line; the exit code: 0, 1 where a command failed, 2 where something cannot be read. `None`
    /// is the end of the shell.
    pub async fn run(&mut self, text: &str) -> Option<u8> {
        // read as a whole first: a script that cannot be read runs nothing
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

    /// Runs one statement, with the variables as they are now.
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
                // one that is away does not keep the others from answering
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

    /// The place of a connected peer.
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

    /// Runs a command, its output through the stages of the statement.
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
        // what stands behind `each` is for the command that it runs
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
        // what was found before a failure is shown
        let finished = pipe.finish();
        self.screen.rest();
        match done {
            // the reader has enough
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

    /// `| each COMMAND`; `statement` has what stands behind it.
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

    /// How values look now.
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

    /// `source`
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

    /// `$1` to `$9`
    pub fn set_arguments(&mut self, arguments: &[String]) {
        for (n, argument) in arguments.iter().take(9).enumerate() {
            self.variables.insert((n + 1).to_string(), argument.clone());
        }
    }

    /// `$1` to `$9` as they are.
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

    /// Prints an error where errors are shown.
    pub(crate) fn complain(&self, text: &str) {
        self.screen.complain(text);
    }
}

/// `took 12 ms`
fn took(span: Duration) -> String {
    match span.as_millis() {
        ms @ 0..10_000 => format!("took {ms} ms"),
        ms => format!("took {:.1} s", ms as f64 / 1000.0),
    }
}

#[cfg(test)]
mod tests;
