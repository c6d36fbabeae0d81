//! Logging in the format of go-log: facilities with levels, printed as tab-separated text or JSON.
//!
//! A facility is the target of a `tracing` event. Libraries use module paths as targets. Their
//! events are assigned to the facility of the equivalent Go library, or else to a facility named
//! after their crate.
//!
//! Messages quote input from users and other peers, so each event is one line and its control
//! characters are escaped. An event with the field `multiline = true` keeps its line feeds; its
//! message must not contain untrusted text.

mod control;
mod quiet;

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt::{self, Write as _};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;

use cluster_types::go::time::{Time, civil_from_days};
use cluster_types::text::{is_control, multiline, one_line};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, MakeWriter};
use tracing_subscriber::layer::{Context, Filter, Layer as _, SubscriberExt as _};
use tracing_subscriber::registry::{LookupSpan, Registry};
use tracing_subscriber::reload;

pub use self::control::{Control, ControlError};
pub use self::quiet::set_quiet;
use self::quiet::{ROUTINE, level_of};
use super::Error;

/// The cluster's own log facilities, at level `info` by default. Go: `logging.go:11`.
pub const FACILITIES: [&str; 23] = [
    "cluster",
    "restapi",
    "restapilog",
    "pinsvcapi",
    "pinsvcapilog",
    "ipfsproxy",
    "ipfsproxylog",
    "ipfshttp",
    "monitor",
    "dsstate",
    "raft",
    "crdt",
    "pintracker",
    "diskinfo",
    "tags",
    "apitypes",
    "config",
    "shardingdags",
    "singledags",
    "adder",
    "optracker",
    "pstoremgr",
    "allocator",
];

/// Log facilities of libraries, with their default levels. Go: `logging.go:40`.
const LIBRARY_FACILITIES: [(&str, LevelFilter); 7] = [
    ("p2p-gorpc", LevelFilter::ERROR),
    ("swarm2", LevelFilter::ERROR),
    ("libp2p-raft", LevelFilter::OFF),
    ("raftlib", LevelFilter::ERROR),
    ("badger", LevelFilter::INFO),
    ("badger3", LevelFilter::INFO),
    ("pebble", LevelFilter::WARN),
];

/// The kind of program that is running, which determines the default log levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// `ipfs-cluster-service`, and `run` of `ipfs-cluster-follow`: the cluster's facilities at
    /// `info`.
    Service,
    /// `ipfs-cluster-ctl` and the other commands of `ipfs-cluster-follow`, which log only errors by
    /// default.
    Client,
}

/// Arguments of [`init`].
pub struct LogArgs<'a> {
    /// The kind of program that is running, which determines the default log levels.
    pub program: Program,
    /// `--loglevel` or `IPFS_CLUSTER_LOG_LEVEL`: `level` and `facility:level`, comma separated; may
    /// be empty.
    pub levels: &'a str,
    /// `--debug`: sets all facilities, including those of libraries, to level `debug`.
    pub debug: bool,
    /// Looks up the `GOLOG_*` environment variables.
    pub env: &'a dyn Fn(&str) -> Option<String>,
}

/// Sets up logging for the process. Returns notices that the caller must print to stdout, as the Go
/// implementation does.
pub fn init(args: &LogArgs<'_>) -> Result<Vec<String>, Error> {
    let set = |name: &str, alias: &str| {
        (args.env)(name)
            .filter(|v| !v.is_empty())
            .or_else(|| (args.env)(alias))
            .filter(|v| !v.is_empty())
    };

    let mut warnings = Vec::new();
    let mut levels = Levels::from_env(
        &set("GOLOG_LOG_LEVEL", "IPFS_LOGGING").unwrap_or_default(),
        &mut warnings,
    );
    let notes = levels.apply(args.program, args.levels, args.debug)?;
    let output = Output::from_env(args.env, &mut warnings)?;
    let format_name = set("GOLOG_LOG_FMT", "IPFS_LOGGING_FMT");
    let format = Format::choose(format_name.as_deref(), &output, &mut warnings);
    let label_list = (args.env)("GOLOG_LOG_LABELS").unwrap_or_default();
    let labels = labels(&label_list, &mut warnings);

    for warning in warnings {
        // Logging is not set up yet, so write to stderr directly.
        let _ = writeln!(io::stderr(), "{warning}");
    }

    let (levels, handle) = reload::Layer::<Levels, Registry>::new(levels);
    let layer = tracing_subscriber::fmt::layer()
        .fmt_fields(DefaultFields::new())
        .event_format(LineFormatter { format, labels })
        .with_writer(output)
        .with_filter(levels);
    tracing::subscriber::set_global_default(Registry::default().with(layer))
        .map_err(|_| Error::AlreadySet)?;
    Control::install(handle);
    Ok(notes)
}

/// The log level of each facility.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Levels {
    default: LevelFilter,
    facilities: HashMap<String, LevelFilter>,
}

impl Levels {
    /// Parses the value of `GOLOG_LOG_LEVEL`, which has the form `level,name=level,…`.
    fn from_env(text: &str, warnings: &mut Vec<String>) -> Self {
        let mut levels = Self {
            default: LevelFilter::ERROR,
            facilities: HashMap::new(),
        };
        if text.is_empty() {
            return levels;
        }

        for item in text.split(',') {
            let (name, level) = match item.split_once('=') {
                Some((name, level)) => (Some(name), level),
                None => (None, item),
            };
            let Some(level) = parse_level(level) else {
                warnings.push(format!(
                    "error setting log level {item:?}: unrecognized level: {level:?}"
                ));
                continue;
            };

            if let Some(name) = name {
                levels.facilities.insert(name.to_owned(), level);
            } else {
                levels.default = level;
            }
        }
        levels
    }

    /// Applies the program's default levels and `--loglevel` on top of the levels from the
    /// environment.
    fn apply(&mut self, program: Program, text: &str, debug: bool) -> Result<Vec<String>, Error> {
        if debug {
            self.default = LevelFilter::DEBUG;
            self.facilities.clear();
            return Ok(Vec::new());
        }

        if program == Program::Client {
            // A level that the environment sets for the API client takes precedence.
            let level = self.default.max(LevelFilter::INFO);
            self.facilities
                .entry("apiclient".to_owned())
                .or_insert(level);
            return Ok(Vec::new());
        }

        let mut notes = Vec::new();
        let mut chosen: HashMap<&str, &str> = HashMap::new();
        for item in text.split(',').filter(|item| !item.is_empty()) {
            let mut parts = item.split(':');
            let (facility, level) = match (parts.next(), parts.next(), parts.next()) {
                (Some(level), None, _) => ("all", level),
                (Some(facility), Some(level), None) => (facility, level),
                _ => return Err(Error::LevelFormat),
            };
            if chosen.insert(facility, level).is_some() {
                notes.push(format!("overwriting existing {facility} log level"));
            }
        }

        let all = chosen.remove("all").unwrap_or("info");
        for (facility, threshold) in LIBRARY_FACILITIES {
            self.facilities.insert(facility.to_owned(), threshold);
        }
        for facility in FACILITIES.into_iter().chain(["service", "node"]) {
            self.set(facility, all);
        }
        for (facility, level) in chosen {
            self.set(facility, level);
        }
        Ok(notes)
    }

    /// Sets a facility's level. An unknown level selects the default, as in the Go implementation.
    fn set(&mut self, facility: &str, level: &str) {
        match parse_level(level) {
            Some(level) => self.facilities.insert(facility.to_owned(), level),
            None => self.facilities.remove(facility),
        };
    }

    fn is_shown(&self, metadata: &Metadata<'_>) -> bool {
        let level = self
            .facilities
            .get(facility(metadata.target()))
            .unwrap_or(&self.default);
        level_of(metadata) <= *level
    }
}

impl<S: Subscriber> Filter<S> for Levels {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.is_shown(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.is_shown(metadata) {
            Interest::always()
        } else {
            Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.facilities
            .values()
            .copied()
            .chain([self.default])
            .max()
    }
}

/// Parses a go-log level name, ignoring case. An empty name means `info`. Levels above `error` turn
/// logging off, because no event uses them.
fn parse_level(text: &str) -> Option<LevelFilter> {
    Some(match text.to_ascii_lowercase().as_str() {
        "debug" => LevelFilter::DEBUG,
        "info" | "" => LevelFilter::INFO,
        "warn" | "warning" => LevelFilter::WARN,
        "error" => LevelFilter::ERROR,
        "dpanic" | "panic" | "fatal" => LevelFilter::OFF,
        _ => return None,
    })
}

/// Maps a `tracing` target to its log facility.
fn facility(target: &str) -> &str {
    match target.split("::").next().unwrap_or(target) {
        "ipfs_cluster" | "cluster_compat" | "cluster_types" | "cluster_config" | "cluster_http"
        | "cluster_api" | "cluster_rest" | "cluster_client" => "cluster",
        "libp2p_swarm" => "swarm2",
        "libp2p_gossipsub" => "pubsub",
        "libp2p_kad" => "dht",
        "openraft" => "libp2p-raft",
        krate => krate,
    }
}

/// Parses the value of `GOLOG_LOG_LABELS`, which has the form `k=v,k2=v2`.
fn labels(text: &str, warnings: &mut Vec<String>) -> Vec<(String, String)> {
    let mut labels = Vec::new();
    if text.is_empty() {
        return labels;
    }

    for label in text.split(',') {
        match label.split_once('=') {
            Some((key, value)) if !value.contains('=') => {
                labels.push((key.to_owned(), value.to_owned()));
            }
            _ => warnings.push(format!("invalid label k=v: {label}")),
        }
    }
    labels
}

/// The destinations of log lines.
#[derive(Debug, Clone)]
struct Output {
    is_stdout: bool,
    is_stderr: bool,
    file: Option<Arc<File>>,
}

impl Output {
    /// Reads `GOLOG_FILE` and `GOLOG_OUTPUT`. A log file replaces stderr unless both are requested.
    fn from_env(
        env: &dyn Fn(&str) -> Option<String>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let path = env("GOLOG_FILE").filter(|path| !path.is_empty());
        let wanted = env("GOLOG_OUTPUT").unwrap_or_default();
        let wants = |name: &str| wanted.split('+').any(|part| part == name);

        if wants("file") && path.is_none() {
            warnings.push("please specify a GOLOG_FILE value to write to".to_owned());
        }
        if let Some(url) = env("GOLOG_URL").filter(|url| !url.is_empty()) {
            warnings.push(format!(
                "GOLOG_URL is not supported: no logs are sent to {url}"
            ));
        }

        let is_stdout = wants("stdout");
        let is_stderr = wants("stderr") || (!is_stdout && path.is_none());
        let file = match path {
            None => None,
            Some(path) => match File::options().append(true).create(true).open(&path) {
                Ok(file) => Some(Arc::new(file)),
                Err(source) => return Err(Error::File { path, source }),
            },
        };
        Ok(Self {
            is_stdout,
            is_stderr,
            file,
        })
    }

    fn is_terminal(&self) -> bool {
        (self.is_stdout && io::stdout().is_terminal())
            || (self.is_stderr && io::stderr().is_terminal())
            || self.file.as_ref().is_some_and(|file| file.is_terminal())
    }
}

impl<'a> MakeWriter<'a> for Output {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> Self::Writer {
        self
    }
}

impl Write for &Output {
    /// Writes one complete log line. Errors are ignored, because a closed stderr must not stop the
    /// peer.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_stderr {
            let _ = io::stderr().write_all(line);
        }
        if self.is_stdout {
            let _ = io::stdout().write_all(line);
        }
        if let Some(file) = &self.file {
            let _ = (&**file).write_all(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Plain,
    Colour,
    Json,
}

impl Format {
    /// Returns the format with this name. The default has colours if the output is a terminal.
    fn choose(name: Option<&str>, output: &Output, warnings: &mut Vec<String>) -> Self {
        match name {
            Some("color") => return Self::Colour,
            Some("nocolor") => return Self::Plain,
            Some("json") => return Self::Json,
            Some(other) => warnings.push(format!("ignoring unrecognized log format '{other}'")),
            None => {}
        }

        if output.is_terminal() {
            Self::Colour
        } else {
            Self::Plain
        }
    }
}

/// Formats `tracing` events as log lines.
struct LineFormatter {
    format: Format,
    labels: Vec<(String, String)>,
}

impl<S> FormatEvent<S, DefaultFields> for LineFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, DefaultFields>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let metadata = event.metadata();
        let mut parts = EventFields::default();
        event.record(&mut parts);
        control::publish(&self.labels, metadata, &parts);

        let mut line = String::with_capacity(160 + parts.message.len() + parts.fields.len());
        self.line(&mut line, Time::now(), metadata, &parts)?;
        out.write_str(&line)
    }
}

impl LineFormatter {
    fn line(
        &self,
        out: &mut String,
        now: Time,
        metadata: &Metadata<'_>,
        parts: &EventFields,
    ) -> fmt::Result {
        let facility = facility(metadata.target());
        let caller = caller(
            metadata.file().unwrap_or("unknown"),
            metadata.line().unwrap_or(0),
        );

        if self.format == Format::Json {
            let level = level_name(level_of(metadata)).to_ascii_lowercase();
            write!(
                out,
                "{{\"level\":\"{level}\",\"ts\":\"{}\",\"logger\":",
                iso8601(now)
            )?;
            json_text(out, facility)?;
            out.push_str(",\"caller\":");
            json_text(out, &caller)?;
            out.push_str(",\"msg\":");
            json_text(out, &parts.message)?;
            return self.end_json_line(out, parts);
        }

        let level = level_name(level_of(metadata));
        let now = iso8601(now);
        match self.format {
            Format::Colour => write!(
                out,
                "{now}\t\x1b[{}m{level}\x1b[0m",
                colour(level_of(metadata))
            )?,
            _ => write!(out, "{now}\t{level}")?,
        }

        let message = if parts.is_multiline {
            multiline(&parts.message)
        } else {
            one_line(&parts.message)
        };
        write!(out, "\t{facility}\t{caller}\t{message}")?;
        self.end_text_line(out, parts)
    }

    /// Appends the labels and the fields to a JSON object, and closes it.
    fn end_json_line(&self, out: &mut String, parts: &EventFields) -> fmt::Result {
        for (key, value) in &self.labels {
            out.push(',');
            json_text(out, key)?;
            out.push(':');
            json_text(out, value)?;
        }
        for (key, value) in &parts.fields {
            out.push(',');
            json_text(out, key)?;
            write!(out, ":{value}")?;
        }

        out.push_str("}\n");
        Ok(())
    }

    /// Appends the labels and the fields as a last column, if there are any, and ends the line.
    fn end_text_line(&self, out: &mut String, parts: &EventFields) -> fmt::Result {
        let mut separator = "\t{";
        for (key, value) in &self.labels {
            out.push_str(separator);
            json_text(out, key)?;
            out.push_str(": ");
            json_text(out, value)?;
            separator = ", ";
        }
        for (key, value) in &parts.fields {
            out.push_str(separator);
            json_text(out, key)?;
            write!(out, ": {value}")?;
            separator = ", ";
        }

        out.push_str(if separator == ", " { "}\n" } else { "\n" });
        Ok(())
    }
}

/// The message of a log event, and its fields as JSON values.
#[derive(Default)]
struct EventFields {
    message: String,
    is_multiline: bool,
    fields: Vec<(&'static str, String)>,
}

impl EventFields {
    fn quoted(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message.push_str(value);
        } else {
            let mut text = String::with_capacity(value.len() + 2);
            // Writing to a `String` cannot fail.
            let _ = json_text(&mut text, value);
            self.fields.push((field.name(), text));
        }
    }
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.quoted(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.quoted(field, value);
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.quoted(field, &value.to_string());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.push((field.name(), value.to_string()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), value.to_string()));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        if value.is_finite() {
            self.fields.push((field.name(), value.to_string()));
        } else {
            self.quoted(field, &value.to_string());
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        if field.name() == "multiline" {
            self.is_multiline = value;
        } else if field.name() != ROUTINE {
            self.fields.push((field.name(), value.to_string()));
        }
    }
}

const fn level_name(level: Level) -> &'static str {
    match level {
        Level::ERROR => "ERROR",
        Level::WARN => "WARN",
        Level::INFO => "INFO",
        _ => "DEBUG",
    }
}

/// Returns the ANSI colour that Go's zap logger uses for a level: red, yellow, blue or magenta.
const fn colour(level: Level) -> u8 {
    match level {
        Level::ERROR => 31,
        Level::WARN => 33,
        Level::INFO => 34,
        _ => 35,
    }
}

/// Formats a source location as `directory/file:line`, keeping only the last directory.
fn caller(file: &str, line: u32) -> String {
    let start = file.rmatch_indices('/').nth(1).map_or(0, |(at, _)| at + 1);
    format!("{}:{line}", &file[start..])
}

/// Formats local time with milliseconds, such as `2026-05-11T10:20:30.123Z` or
/// `2026-05-11T12:20:30.123+0200`.
fn iso8601(time: Time) -> String {
    let offset = i64::from(time.offset_secs());
    let local = time.unix().saturating_add(offset);
    let (year, month, day) = civil_from_days(local.div_euclid(86_400));
    let second = local.rem_euclid(86_400);

    let zone = if offset == 0 {
        Cow::Borrowed("Z")
    } else {
        let sign = if offset < 0 { '-' } else { '+' };
        let minutes = offset.abs() / 60;
        Cow::Owned(format!("{sign}{:02}{:02}", minutes / 60, minutes % 60))
    };

    format!(
        "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{:03}{zone}",
        second / 3600,
        second / 60 % 60,
        second % 60,
        time.subsec_nanos() / 1_000_000
    )
}

/// Appends `text` as a quoted and escaped JSON string.
fn json_text(out: &mut String, text: &str) -> fmt::Result {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if is_control(c) => write!(out, "\\u{:04x}", u32::from(c))?,
            c => out.push(c),
        }
    }
    out.push('"');
    Ok(())
}

#[cfg(test)]
mod tests;
