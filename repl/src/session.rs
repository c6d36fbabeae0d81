//! A shell session: holds the connections, settings and variables, and dispatches each statement to
//! a command.
//!
//! ```text
//!   line ─ parse ─ statements ─ catalog::resolve ─┬─ ctl command ───┐
//!                                                 └─ shell command ─┴─ Pipe ─ Screen
//! ```
//!
//! [`Session::run_until`] can cancel a line at any `await` and leaves the session usable.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use args::complete;
use args::table::{App, Run};
use cluster_client::RestClient;
use cluster_types::go::time::Time;
use cluster_types::text::one_line;
use ctl::folders::search;
use ctl::render::view::{View, excerpt};
use ctl::until_interrupted;
use tokio::task::JoinSet;

use crate::shell::catalog::{self, Action};
use crate::shell::commands::errors::ErrorGroup;
use crate::shell::commands::watch::{Watch, WatchArgs};
use crate::shell::commands::{
    self, connect, diff, errors, folders, peers, pins, settings, top, why,
};
use crate::shell::destination::Delivery;
use crate::shell::error::{CommandError, CommandResult};
use crate::shell::guard::{self, ConfirmPolicy, Confirmer};
use crate::shell::host::{Connector, Host};
use crate::shell::parse::{self, Statement, Word};
use crate::shell::pipe::{Format, Pipe, PipeArgs};
use crate::shell::screen::{Screen, contents};
use crate::shell::{directory, help, local_paths, removal, resolve};

/// Maximum nesting depth of the `source` command.
const MAX_SCRIPT_DEPTH: usize = 16;

/// Arguments for [`Session::new`].
pub struct SessionArgs {
    /// The API client for the peer to which the session initially connects.
    pub client: RestClient,
    /// The address of the peer to which the session initially connects, for display.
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
    app: App,
    pub(crate) hosts: Vec<Host>,
    pub(crate) current: usize,
    connector: Connector,
    pub(crate) screen: Screen,
    confirm_policy: ConfirmPolicy,
    clock: fn() -> Time,
    pub(crate) format: Format,
    show_timing: bool,
    absolute_times: bool,
    /// Whether long output pauses after each screenful.
    pub(crate) uses_pager: bool,
    pub(crate) keep_going: bool,
    variables: BTreeMap<String, String>,
    /// The error groups from the last `errors` command, which `errors retry N` refers to.
    groups: Vec<ErrorGroup>,
    /// The lines that the `history` command prints.
    pub(crate) history: Vec<String>,
    /// Background tasks, which are aborted when the session is dropped.
    pub(crate) background: JoinSet<()>,
    script_depth: usize,
    /// The connection that was selected before the current top-level statement started. It is
    /// selected again if the statement is cancelled.
    checkpoint_host: usize,
}

impl Session {
    /// Creates a session with one connection. No request is sent yet.
    pub fn new(args: SessionArgs) -> Self {
        let host = Host::new(
            connect::FIRST_HOST_NAME.to_owned(),
            args.address,
            args.client,
        );
        Self {
            app: catalog::app(),
            hosts: vec![host],
            current: 0,
            connector: args.connector,
            screen: args.screen,
            confirm_policy: args
                .asks
                .map_or(ConfirmPolicy::Terminal, ConfirmPolicy::Automatic),
            clock: args.clock,
            format: Format::default(),
            show_timing: false,
            absolute_times: false,
            uses_pager: false,
            keep_going: false,
            variables: BTreeMap::new(),
            groups: Vec::new(),
            history: Vec::new(),
            background: JoinSet::new(),
            script_depth: 0,
            checkpoint_host: 0,
        }
    }

    /// Returns the selected connection.
    pub(crate) fn host(&self) -> &Host {
        &self.hosts[self.current]
    }

    /// Returns a helper that confirms risky commands, by asking the user or with the session's
    /// fixed reply.
    pub(crate) fn confirmer(&self) -> Confirmer<'_> {
        Confirmer {
            policy: self.confirm_policy,
            screen: &self.screen,
        }
    }

    /// Returns the prompt, which shows the selected connection, whether its peer is offline, and
    /// its current directory.
    pub(crate) fn prompt(&self) -> String {
        let host = self.host();
        let state = if host.is_reachable { "" } else { "(offline)" };
        let directory = match host.directory.as_str() {
            "" => String::new(),
            path => format!(" {}", excerpt(path, 60)),
        };
        if self.hosts.len() == 1 {
            format!("cluster{state}{directory}> ")
        } else {
            format!("cluster[{}]{state}{directory}> ", host.name)
        }
    }

    /// Like [`Session::run`], but cancels the running command and returns `None` if `stop`
    /// completes first. The effects of the commands that already finished are kept.
    pub(crate) async fn run_until(
        &mut self,
        text: &str,
        stop: impl AsyncFnMut(),
    ) -> Option<Option<u8>> {
        // Save the session state that `watch`, `each` and `source` change temporarily, because they
        // cannot restore it if they are cancelled.
        let before = (self.screen.clone(), self.confirm_policy, self.script_depth);
        let arguments = self.arguments();

        let outcome = until_interrupted(Box::pin(self.run(text)), stop).await;
        if outcome.is_none() {
            (self.screen, self.confirm_policy, self.script_depth) = before;
            self.current = self.checkpoint_host;
            self.restore_arguments(arguments);
        }
        outcome
    }

    /// Runs a line or a script and returns the exit code: 0 on success, 1 if a command failed, and
    /// 2 for a usage error. Returns `None` if the user asked to exit the shell.
    pub async fn run(&mut self, text: &str) -> Option<u8> {
        // Parse the whole text first, so that a script with a syntax error runs no command.
        let spans: Vec<Range<usize>> = match parse::statements(text, &|_| Some(String::new())) {
            Ok(statements) => statements
                .into_iter()
                .map(|statement| statement.span)
                .collect(),
            Err(error) => {
                self.print_error(&error.to_string());
                return Some(2);
            }
        };

        let mut code = 0;
        for span in spans {
            if self.script_depth == 0 {
                self.checkpoint_host = self.current;
            }

            let started_at = Instant::now();
            let done = self.expand_and_run(&text[span]).await;
            if self.show_timing {
                self.screen
                    .print(&format!("{}\n", took(started_at.elapsed())));
            }

            let (text, found) = match done {
                Ok(()) => continue,
                Err(CommandError::Exit) => return None,
                Err(CommandError::OutputClosed) => return Some(code),
                Err(CommandError::Usage(text)) => (text, 2),
                Err(CommandError::Message(text) | CommandError::Finding(text)) => (text, 1),
            };
            self.print_error(&text);
            code = found;
            if !self.keep_going {
                break;
            }
        }
        Some(code)
    }

    /// Expands the current variable values in one statement and runs it.
    async fn expand_and_run(&mut self, text: &str) -> CommandResult {
        let variables = &self.variables;
        let statements = parse::statements(text, &|name| variables.get(name).cloned())
            .map_err(|error| CommandError::Usage(error.to_string()))?;
        for statement in &statements {
            self.statement(statement).await?;
        }
        Ok(())
    }

    /// Runs a statement: a local program, a command for the selected connection, or
    /// `@NAME COMMAND`.
    async fn statement(&mut self, statement: &Statement) -> CommandResult {
        let Some((first, command)) = statement.words.split_first() else {
            return self.run_program(statement.program.as_deref().unwrap_or_default());
        };
        let text = first.to_string();
        let Some(name) = text.strip_prefix('@') else {
            return self.command(statement, &statement.words).await;
        };
        if command.is_empty() {
            return Err(CommandError::Usage(format!(
                "{text} needs a command, as in {text} peers"
            )));
        }

        let is_all = name == "all";
        let targets = if is_all {
            self.confirmer()
                .confirm_all(&self.app, command, self.hosts.len())?;
            0..self.hosts.len()
        } else {
            let at = self.host_index(name)?;
            at..at + 1
        };

        let selected = self.current;
        let mut result = Ok(());
        for at in targets {
            self.current = at;
            if is_all && self.format == Format::Table {
                self.screen.print(&format!("── {} ──\n", self.host().name));
            }

            match self.command(statement, command).await {
                Ok(()) => {}
                // A failure on one peer must not prevent the command from running on the others.
                Err(CommandError::Message(text) | CommandError::Finding(text)) if is_all => {
                    self.print_error(&text);
                    result = Err(CommandError::Message(format!(
                        "the command failed on at least one of the {} peers",
                        self.hosts.len()
                    )));
                }
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }

        self.current = selected;
        result
    }

    /// Runs a command line of the system's shell, and waits for it to end.
    fn run_program(&self, line: &str) -> CommandResult {
        let mut program = self
            .screen
            .start(line, false)
            .map_err(|error| CommandError::Message(format!("{line}: {error}")))?;

        match program.wait() {
            Ok(0) => Ok(()),
            Ok(code) => Err(CommandError::Message(format!(
                "the program ended with exit code {code}"
            ))),
            Err(error) => Err(CommandError::Message(format!(
                "waiting for the program: {error}"
            ))),
        }
    }

    /// Returns the index of the connection with the given name.
    fn host_index(&self, name: &str) -> Result<usize, CommandError> {
        self.hosts
            .iter()
            .position(|host| host.name == name)
            .ok_or_else(|| {
                let known: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
                CommandError::Usage(format!(
                    "no peer is connected as {}; choose from {}",
                    excerpt(name, 40),
                    known.join(", ")
                ))
            })
    }

    /// Runs the command in `words` and sends its output through the statement's pipeline.
    async fn command(&mut self, statement: &Statement, words: &[Word]) -> CommandResult {
        let action = catalog::resolve(&self.app, words).map_err(CommandError::Usage)?;
        let run = match &action {
            Action::Run(run) => Some(&**run),
            Action::Help(_) => None,
        };
        if let Some(run) = run
            && run.path == ["watch"]
        {
            let statement = Statement {
                words: words.to_vec(),
                ..statement.clone()
            };
            return self.watch(run, &statement).await;
        }

        if let Some(run) = run {
            guard::check_stages(run, &statement.stages)?;
        }

        let mut stages = Vec::new();
        if run.is_some_and(|run| run.path == ["pins"]) {
            stages = pins::stages(&words[1..]).map_err(CommandError::Usage)?;
        }
        stages.extend(statement.stages.iter().cloned());

        // The stages after `each` apply to the output of the command that `each` runs.
        let each_at = stages
            .iter()
            .position(|stage| stage[0].to_string() == "each");
        let stages_after_each = each_at.map(|at| stages.split_off(at + 1));

        let asks_peer = run.is_some_and(|run| !catalog::is_session_command(run));
        if run.is_some_and(|run| resolve::needs_member_names(run, words)) {
            let host = &self.hosts[self.current];
            host.cache.add_member_names(&host.client).await;
        }
        let view = self.view(asks_peer).await;

        let is_last_command = each_at.is_none();
        let mut pipe = Pipe::new(PipeArgs {
            stages: &stages,
            program: if is_last_command {
                statement.program.as_deref()
            } else {
                None
            },
            redirect: if is_last_command {
                statement.redirect.as_ref()
            } else {
                None
            },
            delivery: self.delivery(&action),
            format: self.format,
            view,
            screen: &self.screen,
            clock: self.clock,
        })?;
        pipe.is_write = run.is_some_and(catalog::is_write);
        let feeds_removal = statement.stages.iter().any(|stage| self.is_removal(stage));
        pipe.feeds_removal = feeds_removal;

        // After a failure or Ctrl-C, the user would take an older `$_` for this command's CID.
        let uses_last_cid = |cid: &String| words.iter().any(|word| word.to_string() == *cid);
        let earlier_cid = if asks_peer && !self.variables.get("_").is_some_and(uses_last_cid) {
            self.variables.remove("_")
        } else {
            None
        };

        let done = match &action {
            Action::Help(path) => {
                let width = if pipe.has_stages() {
                    None
                } else {
                    pipe.view().width
                };
                help::page(&self.app, path, width).map(|text| _ = pipe.print_line(&text))
            }
            Action::Run(run) => self.dispatch(run, words, &mut pipe).await,
        };
        let has_silent_member = pipe.has_silent_member;
        let (last_cid, collected) = self.finish_pipe(pipe, done)?;
        if let Some(cid) = last_cid.or(earlier_cid) {
            self.variables.insert("_".to_owned(), cid);
        }

        if feeds_removal && let Some(run) = run {
            if has_silent_member {
                removal::check_independent_of_statuses(run, &stages)?;
            }
            removal::check_lists_pins(run, &self.host().directory)?;
            let client = &self.host().client;
            Box::pin(removal::check_selection(client, run, &stages, &collected)).await?;
        }
        if let (Some(each), Some(later)) = (stages.last(), stages_after_each) {
            let rest = Statement {
                stages: later,
                ..statement.clone()
            };
            return self.each(&each[1..], collected, rest).await;
        }
        Ok(())
    }

    /// Returns whether a stage is an `each` whose command removes something.
    fn is_removal(&self, stage: &[Word]) -> bool {
        let [name, command @ ..] = stage else {
            return false;
        };
        if name.to_string() != "each" || command.is_empty() {
            return false;
        }

        let action = catalog::resolve(&self.app, command);
        matches!(action, Ok(Action::Run(run)) if catalog::removes(&run))
    }

    /// Ends the output of a command whose result is `done`. Returns the last CID that was printed,
    /// and the CIDs that were collected for `each`.
    fn finish_pipe(
        &self,
        pipe: Pipe,
        done: CommandResult,
    ) -> Result<(Option<String>, Vec<String>), CommandError> {
        let finding = match done {
            // A closed output is not an error; `| head` closes it deliberately.
            Ok(()) | Err(CommandError::OutputClosed) => None,
            Err(finding @ CommandError::Finding(_)) => Some(finding),
            Err(error) => {
                pipe.abort();
                self.screen.clear_progress();
                return Err(error);
            }
        };

        let finished = pipe.finish();
        self.screen.clear_progress();
        let cids = finished.map_err(CommandError::Message)?;
        match finding {
            Some(finding) => Err(finding),
            None => Ok(cids),
        }
    }

    /// Chooses how the output of a command is delivered. The pager never holds up a write or a
    /// script.
    fn delivery(&self, action: &Action) -> Delivery {
        match action {
            Action::Run(run) if run.path == ["events"] => Delivery::Live,
            Action::Run(run) if catalog::is_write(run) => Delivery::Plain,
            _ if self.uses_pager && self.script_depth == 0 && self.screen.is_full_terminal() => {
                Delivery::Paged
            }
            _ => Delivery::Plain,
        }
    }

    /// Resolves the arguments of a command and calls its implementation with the state that it
    /// needs.
    async fn dispatch(&mut self, run: &Run, words: &[Word], pipe: &mut Pipe) -> CommandResult {
        let host = &mut self.hosts[self.current];
        let confirmer = Confirmer {
            policy: self.confirm_policy,
            screen: &self.screen,
        };

        let mut run = local_paths::expand(run, words)?;
        if let Err(refusal) = catalog::check_arity(&self.app, &run) {
            // A script must not run the lines after `exit 1`.
            if run.path == ["exit"] {
                self.keep_going = false;
            }
            return Err(CommandError::Usage(refusal));
        }

        let is_rm = catalog::is_rm(words);
        host.directory.apply(&mut run, is_rm);
        if is_rm && !run.args.is_empty() {
            run.args = folders::remove(host, confirmer, &run, pipe).await?;
            if run.args.is_empty() {
                return Ok(());
            }
        }

        let run = &resolve::resolve_arguments(host, &run, pipe).await?;
        let args: Vec<_> = run.args.iter().map(|arg| arg.to_string_lossy()).collect();
        let args: Vec<&str> = args.iter().map(|arg| &**arg).collect();

        host.forget_omissions();
        match run.path[..] {
            ["why"] => {
                why::run(host, &args, pipe).await?;
                host.warn_of_pinset(pipe);
                Ok(())
            }
            ["pins"] => {
                pins::pins(host, (self.clock)(), &words[1..], pipe).await?;
                host.report_omissions(pipe)
            }
            ["cd"] => Box::pin(directory::change(host, &args, pipe)).await,
            ["pwd"] => {
                pipe.print_line(&format!("/{}", one_line(host.directory.as_str())));
                Ok(())
            }
            ["find"] if !search::is_requested(&run.flags) => {
                Box::pin(pins::find(host, &args, pipe)).await?;
                host.report_omissions(pipe)
            }
            ["trash", "empty"] if catalog::is_write(run) => {
                Box::pin(folders::empty_trash(host, confirmer, run, pipe)).await
            }
            ["errors"] => {
                errors::run(host, &mut self.groups, confirmer, run, &args, pipe).await?;
                if let Some(omission) = host.describe_offline_members() {
                    pipe.warn(&format!("Warning: {omission}"));
                }
                host.report_omissions(pipe)
            }
            ["diff"] => diff::run(host, &args, pipe).await,
            ["repin"] => pins::repin(host, &self.screen, run, &args, pipe).await,
            ["peers", "ls"] if matches!(pipe.format(), Format::Table | Format::Csv) => {
                peers::run(host, pipe).await
            }
            ["completion" | "man"] => {
                let text = complete::answer(&self.app, run, true).transpose();
                let text = text.map_err(|failure| CommandError::Usage(failure.line))?;
                pipe.print_line(&text.unwrap_or_default());
                Ok(())
            }
            ["top"] => top::run(host.client.clone(), &self.screen).await,
            ["connect"] => {
                let hosts = &mut self.hosts;
                self.current =
                    connect::run(hosts, &self.connector, &run.flags, &args, pipe).await?;
                Ok(())
            }
            [name] if catalog::is_session_command(run) => {
                self.session_command(name, &args, pipe).await
            }
            _ => {
                guard::check_arguments(run)?;
                confirmer
                    .confirm_command(&host.client, run, &host.cache.snapshot().names)
                    .await?;
                commands::ctl::run(host, &self.screen, run, pipe).await
            }
        }
    }

    /// Runs a command that shows or changes the state of the session.
    async fn session_command(
        &mut self,
        name: &str,
        args: &[&str],
        pipe: &mut Pipe,
    ) -> CommandResult {
        match (name, args) {
            ("exit", _) => return Err(CommandError::Exit),
            ("clear", _) => self.screen.clear(),
            ("use", [name]) => self.current = self.host_index(name)?,
            ("hosts", _) => settings::hosts(&self.hosts, self.current, pipe),
            ("format", []) => _ = pipe.print_line(self.format.name()),
            ("format", [name]) => self.format = settings::parse_format(name)?,
            ("timing", _) => settings::switch(name, args, &mut self.show_timing, pipe)?,
            ("absolute", _) => settings::switch(name, args, &mut self.absolute_times, pipe)?,
            ("pager", _) => settings::switch(name, args, &mut self.uses_pager, pipe)?,
            ("set", []) => {
                for (name, value) in &self.variables {
                    pipe.print_line(&format!("{name}={value}"));
                }
            }
            ("set", [name, value]) => settings::set_variable(&mut self.variables, name, value)?,
            ("source", [path, arguments @ ..]) => {
                let arguments: Vec<String> =
                    arguments.iter().map(|text| (*text).to_owned()).collect();
                return self.source(path, &arguments).await;
            }
            ("history", _) => {
                let text = args.join(" ");
                for line in self.history.iter().filter(|line| line.contains(&text)) {
                    pipe.print_line(line);
                }
            }
            _ => {
                let usage = self
                    .app
                    .commands
                    .iter()
                    .find(|command| command.name == name);
                let usage = usage.map_or("", |command| command.args_usage);
                return Err(CommandError::Usage(format!("usage: {name} {usage}")));
            }
        }
        Ok(())
    }

    /// Runs a statement that starts with `watch`, capturing the output of each run of the watched
    /// command.
    async fn watch(&mut self, run: &Run, statement: &Statement) -> CommandResult {
        let view = self.view(false).await;
        let args = WatchArgs {
            client: &self.host().client,
            screen: &self.screen,
            view,
            clock: self.clock,
        };
        let mut watch = Watch::start(run, statement, args)?;

        let outcome = loop {
            let (capture, memory) = self.screen.captured();
            let screen = std::mem::replace(&mut self.screen, capture);
            let result = Box::pin(self.command(&watch.statement, &watch.statement.words)).await;
            self.screen = screen;
            if let ControlFlow::Break(outcome) = watch.step(contents(&memory), result).await {
                break outcome;
            }
        };
        watch.finish(outcome)
    }

    /// Runs the command of an `| each` stage on the collected CIDs. `statement` holds the rest of
    /// the pipeline.
    async fn each(
        &mut self,
        command: &[Word],
        cids: Vec<String>,
        statement: Statement,
    ) -> CommandResult {
        let Some(first) = command.first() else {
            return Err(CommandError::Usage(
                "usage: | each COMMAND, as in | each pin rm".into(),
            ));
        };

        let mut words = command.to_vec();
        match catalog::resolve(&self.app, &words).map_err(CommandError::Usage)? {
            Action::Run(run) if catalog::is_session_command(&run) => {
                return Err(CommandError::Usage(format!(
                    "each: {first} does not accept a CID"
                )));
            }
            Action::Run(run) => {
                guard::check_stages(&run, &statement.stages)?;
                self.confirmer()
                    .confirm_each(&self.host().client, &run, &cids)
                    .await?;
            }
            Action::Help(_) => {
                return Err(CommandError::Usage(format!(
                    "each: {first} needs a subcommand"
                )));
            }
        }

        if cids.is_empty() {
            return Ok(());
        }

        words.extend(cids.iter().map(|cid| Word {
            chars: cid.chars().map(|c| (c, true)).collect(),
            empty_quotes: Vec::new(),
        }));

        let policy = std::mem::replace(&mut self.confirm_policy, ConfirmPolicy::Automatic(true));
        let statement = Statement {
            words: words.clone(),
            ..statement
        };
        let done = Box::pin(self.command(&statement, &words)).await;
        self.confirm_policy = policy;
        done
    }

    /// Returns the current display settings. With `needs_names`, waits briefly for the peer names.
    async fn view(&self, needs_names: bool) -> View {
        let host = self.host();
        let names = if needs_names {
            host.cache.names(&host.client).await
        } else {
            host.cache.snapshot().names
        };
        View {
            width: self.screen.columns(),
            colour: self.screen.colour,
            absolute: self.absolute_times,
            has_variables: true,
            names,
            now: (self.clock)(),
        }
    }

    /// Runs the `source` command.
    async fn source(&mut self, path: &str, arguments: &[String]) -> CommandResult {
        if self.script_depth >= MAX_SCRIPT_DEPTH {
            return Err(CommandError::Message(format!(
                "{path}: scripts are nested more than {MAX_SCRIPT_DEPTH} deep"
            )));
        }

        let text = crate::shell::script::read(path).map_err(CommandError::Message)?;

        let before = self.arguments();
        self.set_arguments(arguments);
        self.script_depth += 1;
        let code = Box::pin(self.run(&text)).await;
        self.script_depth -= 1;
        self.restore_arguments(before);

        let failed = || {
            format!(
                "{} did not complete because of an error",
                excerpt(path, 200)
            )
        };
        match code {
            None => Err(CommandError::Exit),
            Some(0) => Ok(()),
            Some(2) => Err(CommandError::Usage(failed())),
            Some(_) => Err(CommandError::Message(failed())),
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
    pub(crate) fn print_error(&self, text: &str) {
        self.screen.print_error(text);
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
