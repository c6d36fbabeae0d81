//! Runs the `archive` commands of ctl: their arguments, output and exit codes. The crate `archive`
//! does the work.

use std::collections::HashSet;
use std::time::Duration;

use archive::{
    Archive, Context, CreateOptions, Env, Error, Progress as _, PruneOptions, RestoreOptions,
};
use args::exit;
use args::table::{Run, Values};
use cluster_client::RestClient;
use cluster_types::text::counted;
use futures::future::LocalBoxFuture;
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use super::reporter::Reporter;
use crate::answer::{Cell, Rows};
use crate::output::{Failure, Output};
use crate::{DialerOf, connect};

/// Exit codes, as in restic.
const INCOMPLETE: u8 = 3;
const NO_ARCHIVE: u8 = 10;
const LOCKED: u8 = 11;
const INTERRUPTED: u8 = 130;

const MAX_PARALLEL: usize = 64;

/// What an error message says has failed.
const READING_ARGUMENTS: &str = "reading the arguments";
const USING_ARCHIVE: &str = "using the archive";

/// Runs one of the `archive` commands as the only work of the process, which then handles signals.
/// It connects to a peer only if the command needs one.
pub async fn run_archive(
    run: &Run,
    dialer: DialerOf<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    if !matches!(run.globals.string("encoding"), "text" | "json") {
        return Err(Failure::new(READING_ARGUMENTS, "unsupported encoding"));
    }

    let client = match run.path[..] {
        [_, "create" | "restore"] => Some(connect(&run.globals, dialer).await?),
        _ => None,
    };

    let stop = CancellationToken::new();
    tokio::select! {
        result = execute(client.as_ref(), run, stop.clone(), output) => result,
        // A listing holds no lock, so a signal may end it at once.
        failure = handle_signals(stop.clone()), if run.path != ["archive", "ls"] => Err(failure),
    }
}

/// Runs one of the `archive` commands until it ends or `stop` is cancelled.
///
/// The future is boxed, or every caller would compile the archive again.
pub(crate) fn execute<'a>(
    client: Option<&'a RestClient>,
    run: &'a Run,
    stop: CancellationToken,
    output: &'a mut Output<'_>,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(dispatch(client, run, stop, output))
}

async fn dispatch(
    client: Option<&RestClient>,
    run: &Run,
    stop: CancellationToken,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let name = run.path.last().copied().unwrap_or_default();
    let args: Option<Vec<&str>> = run.args.iter().map(|arg| arg.to_str()).collect();
    let args =
        args.ok_or_else(|| Failure::new(READING_ARGUMENTS, "the arguments must be valid UTF-8"))?;

    let (location, pins) = match args.split_first() {
        Some((location, pins))
            if !location.is_empty() && (pins.is_empty() || name == "restore") =>
        {
            (location, pins)
        }
        _ => {
            let cause = format!("archive {name} takes one directory or s3://BUCKET/PREFIX");
            return Err(Failure::new(READING_ARGUMENTS, cause));
        }
    };

    let reporter = Reporter::new(output.is_json() && !output.is_shell());
    let env = |name: &str| std::env::var(name).ok();
    let mut command = Command {
        run,
        location,
        env: &env,
        reporter: &reporter,
        stop,
        output,
    };

    match (name, client) {
        ("create", Some(client)) => command.create(client).await,
        ("restore", Some(client)) => command.restore(client, pins).await,
        ("verify", _) => command.verify().await,
        ("prune", _) => command.prune().await,
        ("ls", _) => command.ls().await,
        _ => Err(Failure::new(
            USING_ARCHIVE,
            format!("archive {name} needs a peer"),
        )),
    }
}

/// Lets the command release its lock at the first signal, and returns at the second.
async fn handle_signals(stop: CancellationToken) -> Failure {
    let (mut interrupts, mut terminations) = match (
        signal(SignalKind::interrupt()),
        signal(SignalKind::terminate()),
    ) {
        (Ok(interrupts), Ok(terminations)) => (interrupts, terminations),
        (Err(cause), _) | (_, Err(cause)) => return Failure::new("handling signals", cause),
    };

    for _ in 0..2 {
        tokio::select! {
            _ = interrupts.recv() => stop.cancel(),
            _ = terminations.recv() => stop.cancel(),
        }
    }
    failure(Error::Interrupted)
}

fn failure(error: Error) -> Failure {
    let code = match error {
        Error::NoArchive(_) | Error::Unfinished(_) => NO_ARCHIVE,
        Error::Locked(_) => LOCKED,
        Error::Interrupted => INTERRUPTED,
        Error::LockLost
        | Error::Storage(_)
        | Error::Outage(_)
        | Error::Cluster(_)
        | Error::Invalid(_)
        | Error::Scratch(_) => 1,
    };

    let line = exit::Failure::new(USING_ARCHIVE, &error).with_code(code);
    match error.failed_call() {
        Some(call) => Failure::CallAsLine(line, call.kind.clone()),
        None => Failure::Line(line),
    }
}

/// Ends a command that has finished, with the exit code [`INCOMPLETE`] unless it has succeeded.
fn finish(has_succeeded: bool, advice: &str) -> Result<(), Failure> {
    if has_succeeded {
        Ok(())
    } else {
        Err(Failure::Line(
            exit::Failure::new(USING_ARCHIVE, advice).with_code(INCOMPLETE),
        ))
    }
}

fn parallel(flags: &Values) -> Result<usize, Failure> {
    let given = flags.int("parallel");
    let parallel = usize::try_from(given)
        .ok()
        .filter(|n| (1..=MAX_PARALLEL).contains(n));
    parallel.ok_or_else(|| {
        Failure::new(
            READING_ARGUMENTS,
            format!("--parallel must be from 1 to {MAX_PARALLEL}, not {given}"),
        )
    })
}

fn duration(flags: &Values, name: &str) -> Result<Duration, Failure> {
    let given = flags.duration(name);
    let nanos = u64::try_from(given.0);
    nanos.map(Duration::from_nanos).map_err(|_| {
        Failure::new(
            READING_ARGUMENTS,
            format!("--{name} must not be negative: {given}"),
        )
    })
}

/// Returns how to rewrite an age such as `6m`, which restic reads as months. `1h30m` and `6m0s`
/// can only be minutes.
fn ambiguous_age(flags: &Values, name: &str) -> Option<String> {
    const MAX_LIKELY_MONTHS: u32 = 24;

    let text = flags.duration_text(name);
    let (before, after) = text.split_once('m')?;
    let is_many = before.parse().is_ok_and(|n: u32| n > MAX_LIKELY_MONTHS);
    let is_clear = is_many || before.contains('h') || after.contains('s');

    (!is_clear).then(|| {
        format!(
            "the m in --{name} {text} means minutes, not months; write 30d for each month, or \
             {text}0s for minutes"
        )
    })
}

struct Command<'a, 'b> {
    run: &'a Run,
    location: &'a str,
    env: Env<'a>,
    reporter: &'a Reporter,
    stop: CancellationToken,
    output: &'a mut Output<'b>,
}

impl<'a> Command<'a, '_> {
    fn open(&self, creates: bool) -> Result<Archive, Failure> {
        if creates && let Some(note) = archive::new_directory_note(self.location) {
            self.reporter.warn(&note);
        }

        Ok(Archive::open(self.location, creates, self.env)
            .map_err(failure)?
            .warn_with(self.reporter.warner()))
    }

    fn context<'c>(&self, archive: &'c Archive) -> Result<Context<'c>, Failure>
    where
        'a: 'c,
    {
        let lock_timeout = duration(&self.run.flags, "retry-lock")?;
        Ok(Context {
            archive,
            progress: self.reporter,
            lock_timeout,
            stop: self.stop.clone(),
        })
    }

    /// Prints one line, which is either the JSON of `value` or `text`.
    fn print(&mut self, value: &impl Serialize, text: &str) -> Result<(), Failure> {
        self.reporter.clear();
        self.output.record(value, text)
    }

    async fn create(&mut self, client: &RestClient) -> Result<(), Failure> {
        let flags = &self.run.flags;
        let requires_existing = flags.bool("require-existing");
        let mut options = CreateOptions {
            parallel: parallel(flags)?,
            allows_empty: flags.bool("allow-empty"),
            requires_existing,
            prune_if_full: Some(duration(flags, "prune-if-full")?).filter(|span| !span.is_zero()),
        };

        let archive = self.open(!requires_existing)?;
        if let Some(age) = options.prune_if_full
            && let Some(advice) = ambiguous_age(flags, "prune-if-full")
        {
            let by_age = PruneOptions {
                keep_within: Some(age),
                ..PruneOptions::default()
            };
            // A new archive cannot be pruned yet.
            let means_months = self.may_mean_months(&archive, &by_age).await;
            if matches!(means_months, Ok(false)) {
                self.reporter.warn(&advice);
            } else {
                self.reporter
                    .warn(&format!("no run will be pruned, because {advice}"));
                options.prune_if_full = None;
            }
        }

        let run = archive::create(&self.context(&archive)?, client, options)
            .await
            .map_err(failure)?;

        let text = format!("Saved run {}", describe(&run, self.output));
        self.print(&RunRow::of(&run), &text)?;
        finish(
            !run.unconfirmed,
            "the run is unconfirmed and may lack pins; repeat it when most peers are online",
        )?;
        finish(
            run.failed_pins == 0,
            "the run lacks the content of some pins; \"why CID\" shows their state",
        )
    }

    async fn ls(&mut self) -> Result<(), Failure> {
        let archive = self.open(false)?;
        let run = self.run.flags.string("run");
        if archive::has_known_damage(&archive).await.map_err(failure)? {
            self.reporter.warn(
                "the archive has damaged files; \"archive verify\" names the pins that they affect",
            );
        }

        if run.is_empty() {
            self.list_runs(&archive).await
        } else {
            self.list_pins(&archive, run).await
        }
    }

    async fn list_pins(&mut self, archive: &Archive, run: &str) -> Result<(), Failure> {
        let mut printed = Ok(());
        let listing = archive::each_pin(archive, run, |pin, name, error| {
            let state = if error.is_empty() { "complete" } else { error };
            let row = serde_json::json!({ "pin": pin, "name": name, "error": error });
            let text = format!("{} | {name} | {} | {state}", pin.cid, pin.pin_type);
            let cells = vec![Cell::text(name), Cell::error(error), Cell::Cid(pin.cid)];
            let rows = Rows::one(&["name", "problem", "cid"], cells);
            printed = self.output.record_rows(&row, &text, rows);
            printed.is_ok()
        });

        listing.await.map_err(failure)?;
        printed
    }

    async fn list_runs(&mut self, archive: &Archive) -> Result<(), Failure> {
        let runs = archive::ls(archive).await.map_err(failure)?;
        let lines: HashSet<&str> = runs
            .iter()
            .map(|run| archive::line_of(run.as_ref().map_or_else(|id| id, |run| &run.id)))
            .collect();

        for run in &runs {
            match run {
                Ok(run) => {
                    let row = RunRow::of(run);
                    let line = if lines.len() > 1 {
                        format!(" | line {}", row.line)
                    } else {
                        String::new()
                    };
                    let text = format!("{}{line}", describe(run, self.output));
                    self.output.record_rows(&row, &text, table(run))?;
                }
                Err(id) => self
                    .reporter
                    .on_damaged_file(&format!("the manifest of run {id}"), "cannot be read"),
            }
        }

        finish(
            runs.iter().all(Result::is_ok),
            "the archive is damaged; run \"archive verify\"",
        )
    }

    async fn verify(&mut self) -> Result<(), Failure> {
        let archive = self.open(false)?;
        let found = archive::verify(&self.context(&archive)?)
            .await
            .map_err(failure)?;

        let is_intact = found.damaged_files + found.damaged_pins == 0;
        let damage = if is_intact {
            "no damage".to_owned()
        } else {
            format!(
                "damage in {} and {}",
                counted(found.damaged_files, "file", "files"),
                counted(found.damaged_pins, "pin", "pins")
            )
        };

        let runs = counted(found.runs, "run", "runs");
        let files = counted(found.car_files, "CAR file", "CAR files");
        let size = self.output.size(found.bytes);
        self.print(
            &found,
            &format!("Checked {runs} and {files} ({size}): {damage}"),
        )?;

        finish(
            is_intact,
            "the archive is damaged; \"archive create\" replaces what the cluster still has",
        )
    }

    async fn restore(&mut self, client: &RestClient, pins: &[&str]) -> Result<(), Failure> {
        let options = RestoreOptions {
            run: self.run.flags.string("run").to_owned(),
            pins: pins.iter().map(|pin| (*pin).to_owned()).collect(),
            parallel: parallel(&self.run.flags)?,
            allows_public: self.run.flags.bool("allow-public"),
        };

        let archive = self.open(false)?;
        let done = archive::restore(&self.context(&archive)?, client, &options)
            .await
            .map_err(failure)?;

        if done.under_replicated_pins > 0 {
            let pins = counted(done.under_replicated_pins, "pin", "pins");
            self.reporter.warn(&format!(
                "the cluster has too few peers for the minimum of replicas of {pins}; add peers"
            ));
        }

        let mut text = format!(
            "Restored {} from run {}",
            counted(done.restored_pins, "pin", "pins"),
            done.run
        );
        for (n, state) in [
            (done.present_pins, "already present"),
            (done.expired_pins, "expired"),
            (done.never_stored_pins, "never stored"),
            (done.failed_pins, "failed"),
        ] {
            if n > 0 {
                text.push_str(&format!(", {n} {state}"));
            }
        }

        self.print(&done, &text)?;

        if !self.output.is_json() {
            for (kind, names) in &done.lacking {
                let names = names.join(", ");
                let text = format!("This cluster lacks {kind} that the archived one had: {names}");
                self.print(&(), &text)?;
            }
        }

        finish(
            done.failed_pins == 0,
            "some pins were not restored completely",
        )?;
        finish(
            !done.unconfirmed,
            "the run is unconfirmed and may lack pins; also restore an earlier one from \
             \"archive ls\"",
        )
    }

    /// Returns whether an age in minutes does not fit the archive, because most of the runs that it
    /// would remove are many hours old.
    async fn may_mean_months(
        &self,
        archive: &Archive,
        options: &PruneOptions,
    ) -> Result<bool, Failure> {
        const OLD: Duration = Duration::from_hours(12);

        let only_old = PruneOptions {
            keep_within: Some(OLD),
            ..options.clone()
        };
        let n_removed = self.count_removed(archive, options).await?;
        let n_old = self.count_removed(archive, &only_old).await?;
        Ok(n_old * 2 > n_removed)
    }

    /// Returns how many runs a prune would remove, apart from those of a dropped line.
    async fn count_removed(
        &self,
        archive: &Archive,
        options: &PruneOptions,
    ) -> Result<usize, Failure> {
        let dry_run = PruneOptions {
            is_dry_run: true,
            ..options.clone()
        };
        let context = self.context(archive)?;
        let planned = Box::pin(archive::prune(&context, &dry_run))
            .await
            .map_err(failure)?;

        let dropped = options.dropped_line.as_deref();
        let ids = planned.removed_runs.iter();
        Ok(ids
            .filter(|id| Some(archive::line_of(id)) != dropped)
            .count())
    }

    async fn prune(&mut self) -> Result<(), Failure> {
        let flags = &self.run.flags;
        let keep_last = usize::try_from(flags.int("keep-last")).map_err(|_| {
            Failure::new(
                READING_ARGUMENTS,
                format!(
                    "--keep-last must not be negative: {}",
                    flags.int("keep-last")
                ),
            )
        })?;
        let keep_within = Some(duration(flags, "keep-within")?).filter(|span| !span.is_zero());
        let dropped_line =
            Some(flags.string("drop-line").to_owned()).filter(|line| !line.is_empty());

        if keep_last == 0 && keep_within.is_none() && dropped_line.is_none() {
            return Err(Failure::new(
                READING_ARGUMENTS,
                "say which runs to keep, for example --keep-last 7 or --keep-within 30d",
            ));
        }

        let options = PruneOptions {
            keep_last,
            keep_within,
            peer_now: None,
            dropped_line,
            is_dry_run: flags.bool("dry-run"),
        };

        let archive = self.open(false)?;
        if keep_within.is_some()
            && let Some(advice) = ambiguous_age(flags, "keep-within")
        {
            if !options.is_dry_run && self.may_mean_months(&archive, &options).await? {
                let cause = format!("nothing was removed, because {advice}");
                return Err(Failure::new(READING_ARGUMENTS, cause));
            }
            self.reporter.warn(&advice);
        }

        let pruned = archive::prune(&self.context(&archive)?, &options)
            .await
            .map_err(failure)?;

        let (remove, free, keep) = if options.is_dry_run {
            ("Would remove", "free", "keep")
        } else {
            ("Removed", "freed", "kept")
        };
        if !self.output.is_json() {
            for id in &pruned.removed_runs {
                self.print(&(), &format!("{remove} run {id}"))?;
            }
        }

        let removed = counted(pruned.removed_runs.len() as u64, "run", "runs");
        let freed = self.output.size(pruned.freed_bytes);
        let kept = counted(pruned.kept_runs.len() as u64, "run", "runs");
        self.print(
            &pruned,
            &format!("{remove} {removed}, {free} {freed} and {keep} {kept}"),
        )
    }
}

/// The JSON of a run.
#[derive(Serialize)]
struct RunRow<'a> {
    #[serde(flatten)]
    run: &'a archive::Run,
    line: &'a str,
}

impl<'a> RunRow<'a> {
    fn of(run: &'a archive::Run) -> Self {
        Self {
            run,
            line: archive::line_of(&run.id),
        }
    }
}

/// Counts the pins whose content a run lacks.
fn gaps(run: &archive::Run) -> Vec<String> {
    let counts = [
        (run.failed_pins, "failed"),
        (run.never_stored_pins, "never stored"),
    ];
    counts
        .iter()
        .filter(|(n, _)| *n > 0)
        .map(|(n, state)| format!("{n} {state}"))
        .collect()
}

fn table(run: &archive::Run) -> Rows {
    let mut problems = gaps(run);
    if run.unconfirmed {
        problems.push("unconfirmed".to_owned());
    }

    let cells = vec![
        Cell::text(&run.id),
        run.started_at().map_or(Cell::Empty, Cell::Time),
        Cell::number(run.pins),
        Cell::Bytes(run.added_bytes),
        Cell::text(problems.join(", ")),
    ];
    Rows::one(&["run", "started", "pins", "new data", "problem"], cells)
}

fn describe(run: &archive::Run, output: &Output<'_>) -> String {
    let notes = gaps(run);
    let notes = if notes.is_empty() {
        String::new()
    } else {
        format!(" ({})", notes.join(", "))
    };
    let unconfirmed = if run.unconfirmed {
        " | unconfirmed"
    } else {
        ""
    };

    format!(
        "{} | {}{notes} | {} added{unconfirmed}",
        run.id,
        counted(run.pins, "pin", "pins"),
        output.size(run.added_bytes)
    )
}
