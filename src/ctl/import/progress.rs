//! The progress of an import on standard error: a bar on a terminal, and otherwise a line now and
//! then.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::output::Output;

/// Time between two lines of progress in a log.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Shows how far the current phase is. The bar is removed when this is dropped.
pub(super) struct Progress<'a, 'b> {
    output: &'a mut Output<'b>,
    bar: Option<ProgressBar>,
    phase: &'static str,
    total: usize,
    printed_at: Instant,
}

impl<'a, 'b> Progress<'a, 'b> {
    pub(super) fn new(output: &'a mut Output<'b>) -> Self {
        Self {
            output,
            bar: None,
            phase: "",
            total: 0,
            printed_at: Instant::now(),
        }
    }

    /// Begins a phase of `total` steps.
    pub(super) fn start(&mut self, phase: &'static str, total: usize) {
        self.phase = phase;
        self.total = total;

        if self.bar.is_none() && self.output.wants_progress() {
            let style =
                ProgressStyle::with_template("{bar:30} {msg} {pos} of {len} pins, {elapsed}");
            let bar = ProgressBar::new(0)
                .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
            bar.enable_steady_tick(Duration::from_millis(200));
            self.output.show_progress(&bar);
            self.bar = Some(bar);
        }

        if let Some(bar) = &self.bar {
            bar.set_message(phase);
            bar.set_position(0);
            bar.set_length(total as u64);
        }
    }

    /// Shows that `n_done` steps are done.
    pub(super) fn set(&mut self, n_done: usize) {
        if let Some(bar) = &self.bar {
            bar.set_position(n_done as u64);
        } else if self.printed_at.elapsed() >= LINE_INTERVAL {
            self.printed_at = Instant::now();
            self.output
                .inform(&format!("{} {n_done} of {} pins", self.phase, self.total));
        }
    }

    /// Prints a remark above the bar.
    pub(super) fn note(&mut self, text: &str) {
        self.output.note(text);
    }
}

impl Drop for Progress<'_, '_> {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
