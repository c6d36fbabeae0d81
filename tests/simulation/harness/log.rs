//! The log of the simulated peers. `SIM_LOG` prints it, and a scenario can search its warnings.

use std::cell::RefCell;
use std::io;
use std::sync::Once;

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, fmt};

use super::clocks;

thread_local! {
    /// The warnings and errors of the simulation on this thread.
    static WARNINGS: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Begins the log of a simulation on this thread.
pub(super) fn start() {
    // One subscriber serves all threads, because tracing decides for the whole process whether a
    // message is wanted.
    static SUBSCRIBER: Once = Once::new();
    SUBSCRIBER.call_once(install_subscriber);

    WARNINGS.take();
}

/// Returns whether a peer of this simulation has logged a warning or an error with the text.
pub(crate) fn has_warned(text: &str) -> bool {
    WARNINGS.with_borrow(|warnings| warnings.contains(text))
}

fn install_subscriber() {
    let clock: fn(&mut Writer<'_>) -> std::fmt::Result =
        |out| write!(out, "{}", clocks::true_time());
    let printer = std::env::var("SIM_LOG").ok().map(|filter| {
        let layer = fmt::layer().with_ansi(false).with_timer(clock);
        layer.with_test_writer().with_filter(EnvFilter::new(filter))
    });

    let recorder = fmt::layer().with_ansi(false).without_time();
    let recorder = recorder
        .with_writer(|| Recorder)
        .with_filter(LevelFilter::WARN);

    let registry = tracing_subscriber::registry();
    registry.with(printer).with(recorder).init();
}

struct Recorder;

impl io::Write for Recorder {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        WARNINGS.with_borrow_mut(|warnings| warnings.push_str(&String::from_utf8_lossy(line)));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
