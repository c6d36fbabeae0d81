//! How a running command reports its progress and its problems.

use cluster_types::Pin;

/// Receives the reports of a command.
pub trait Progress {
    /// Starts a phase of `n_items` steps, such as "Archiving pins".
    fn begin(&self, phase: &'static str, n_items: u64);
    /// Reports finished steps and transferred bytes.
    fn advance(&self, n_items: u64, n_bytes: u64);
    /// Reports something that the user should know, but that is no failure.
    fn warn(&self, message: &str);
    /// Reports a damaged or missing file of the archive.
    fn on_damaged_file(&self, file: &str, message: &str);
    /// Reports a pin that is not archived or restored completely. `name` is its name or else its
    /// file name.
    fn on_failed_pin(&self, pin: &Pin, name: &str, message: &str);
}
