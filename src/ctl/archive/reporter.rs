//! Shows the progress and the problems of an `archive` command.

use std::cell::Cell;
use std::time::Duration;

use args::exit;
use cluster_types::Pin;
use cluster_types::go::size;
use cluster_types::text::one_line;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};

const REDRAW_EVERY: Duration = Duration::from_millis(250);

/// Draws a progress bar if standard error is a terminal, and prints problems above it.
pub(super) struct Reporter {
    /// Whether problems are JSON lines on standard output, instead of text on standard error.
    is_json: bool,
    bar: ProgressBar,
    n_bytes: Cell<u64>,
}

impl Reporter {
    pub(super) fn new(is_json: bool) -> Self {
        let style = ProgressStyle::with_template(
            "[{elapsed_precise}] {prefix} {wide_bar} {pos}/{len} {msg}",
        );
        let bar = if is_json {
            ProgressBar::hidden()
        } else {
            ProgressBar::new(0)
        };
        let bar = bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        Self {
            is_json,
            bar,
            n_bytes: Cell::default(),
        }
    }

    /// Removes the progress bar.
    pub(super) fn clear(&self) {
        if !self.bar.is_finished() {
            self.bar.finish_and_clear();
        }
    }

    /// Returns a function that prints a warning.
    pub(super) fn warner(&self) -> impl Fn(&str) + use<> {
        let bar = self.bar.clone();
        move |message| {
            bar.suspend(|| exit::print_error(&format!("Warning: {}\n", one_line(message))));
        }
    }

    fn report(&self, json: &Value, text: &str) {
        self.bar.suspend(|| {
            if self.is_json {
                exit::print(&format!("{json}\n"));
            } else {
                exit::print_error(&format!("{}\n", one_line(text)));
            }
        });
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.clear();
    }
}

impl archive::Progress for Reporter {
    fn begin(&self, phase: &'static str, n_items: u64) {
        self.n_bytes.set(0);
        self.bar.set_prefix(phase);
        self.bar.set_message("");
        self.bar.set_length(n_items);
        self.bar.set_position(0);

        if !self.bar.is_hidden() {
            self.bar.enable_steady_tick(REDRAW_EVERY);
        }
    }

    fn advance(&self, n_items: u64, n_bytes: u64) {
        self.bar.inc(n_items);
        if n_bytes > 0 && !self.bar.is_hidden() {
            self.n_bytes.set(self.n_bytes.get() + n_bytes);
            self.bar.set_message(size::bytes(self.n_bytes.get()));
        }
    }

    fn warn(&self, message: &str) {
        self.warner()(message);
    }

    fn on_damaged_file(&self, file: &str, message: &str) {
        self.report(
            &json!({ "file": file, "error": message }),
            &format!("Damaged: {file} {message}"),
        );
    }

    fn on_failed_pin(&self, pin: &Pin, name: &str, message: &str) {
        let cid = pin.cid.to_string();
        self.report(
            &json!({ "cid": cid, "name": name, "error": message }),
            &format!("Failed: {cid} | {name} | {message}"),
        );
    }
}
