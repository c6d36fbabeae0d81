//! Changes log levels and follows the log while the process runs.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cluster_types::go::quote::quote;
use cluster_types::go::time::Time;
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};
use tracing_subscriber::registry::Registry;
use tracing_subscriber::reload;

use super::{EventFields, Format, Levels, LineFormatter, facility, iso8601, parse_level};

/// Number of log lines that a follower may fall behind before it loses the oldest.
const MAX_QUEUED: usize = 1024;

static CONTROL: OnceLock<Control> = OnceLock::new();

/// Access to the log of the running process.
pub struct Control {
    levels: reload::Handle<Levels, Registry>,
    lines: broadcast::Sender<Arc<Line>>,
}

/// A failure to read or change the log's levels.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("unrecognized level: {}", quote(.0))]
    UnknownLevel(String),
    #[error(transparent)]
    Reload(#[from] reload::Error),
}

/// One log event in the JSON format.
struct Line {
    facility: String,
    level: Level,
    json: Bytes,
}

impl Control {
    /// Returns the control of the process's log, or `None` if [`init`](super::init) has not been
    /// called.
    pub fn get() -> Option<&'static Self> {
        CONTROL.get()
    }

    pub(super) fn install(levels: reload::Handle<Levels, Registry>) {
        CONTROL.get_or_init(|| Self {
            levels,
            lines: broadcast::channel(MAX_QUEUED).0,
        });
    }

    /// Returns the name of a facility's level. A facility without a level of its own has the
    /// default level.
    pub fn level(&self, facility: &str) -> Result<String, ControlError> {
        let of_facility = |levels: &Levels| {
            levels
                .facilities
                .get(facility)
                .copied()
                .unwrap_or(levels.default)
        };
        let level = self.levels.with_current(of_facility)?;

        match level.into_level() {
            Some(level) => Ok(level.as_str().to_ascii_lowercase()),
            None => Ok("fatal".to_owned()),
        }
    }

    /// Sets the level of some facilities.
    pub fn set_level(&self, facilities: &[&str], level: &str) -> Result<(), ControlError> {
        let level = known_level(level)?;
        let changed = facilities
            .iter()
            .map(|facility| ((*facility).to_owned(), level));
        self.levels
            .modify(|levels| levels.facilities.extend(changed))
            .map_err(ControlError::Reload)
    }

    /// Yields the lines that `facilities` log from now on at `level` or above, as JSON. If the
    /// reader is too slow, a warning takes the place of the lines that it missed.
    pub fn follow(
        &self,
        facilities: &'static [&'static str],
        level: &str,
    ) -> Result<BoxStream<'static, Bytes>, ControlError> {
        let threshold = known_level(level)?;
        let lines = stream::unfold(self.lines.subscribe(), move |mut lines| async move {
            loop {
                let json = match lines.recv().await {
                    Ok(line)
                        if line.level <= threshold
                            && facilities.contains(&line.facility.as_str()) =>
                    {
                        line.json.clone()
                    }
                    Ok(_) => continue,
                    Err(RecvError::Lagged(n_lines)) => gap_warning(n_lines),
                    Err(RecvError::Closed) => return None,
                };
                return Some((json, lines));
            }
        });
        Ok(lines.boxed())
    }
}

/// Sends an event to the followers of the log, if there are any.
pub(super) fn publish(labels: &[(String, String)], metadata: &Metadata<'_>, parts: &EventFields) {
    let Some(control) = Control::get() else {
        return;
    };
    if control.lines.receiver_count() == 0 {
        return;
    }

    let formatter = LineFormatter {
        format: Format::Json,
        labels: labels.to_vec(),
    };
    let mut json = String::new();
    if formatter
        .line(&mut json, Time::now(), metadata, parts)
        .is_err()
    {
        return;
    }

    let line = Line {
        facility: facility(metadata.target()).to_owned(),
        level: super::level_of(metadata),
        json: json.into(),
    };
    // An error only means that the last follower has just left.
    let _ = control.lines.send(Arc::new(line));
}

fn known_level(text: &str) -> Result<LevelFilter, ControlError> {
    parse_level(text).ok_or_else(|| ControlError::UnknownLevel(text.to_owned()))
}

fn gap_warning(n_lines: u64) -> Bytes {
    let now = iso8601(Time::now());
    let message = format!("the reader is too slow and missed up to {n_lines} lines");
    format!("{{\"level\":\"warn\",\"ts\":\"{now}\",\"logger\":\"log\",\"msg\":\"{message}\"}}\n")
        .into()
}
