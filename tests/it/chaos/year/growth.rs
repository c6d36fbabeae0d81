//! Measures each month what must not grow while the live content stays the same.

mod chart;
pub(super) mod database;
mod newcomer;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::findings::Finding;
use super::judge::ARCHIVE;
use super::world::World;
use crate::chaos::judge::read_pinset;
use crate::chaos::resources::number_after;

/// Four weeks, so that each measurement follows a garbage collection.
const DAYS_PER_MONTH: u32 = 28;

/// The first measurement is early enough for the short run.
const FIRST_DAY: u32 = 21;

/// At first the content grows, and machines are added. After a restart, the caches fill again.
const DAYS_OF_WARMING_UP: u32 = 60;

/// The number of later measurements that a verdict needs.
const MIN_MEASUREMENTS: usize = 5;

/// A quantity may rise by this share, plus its noise, without counting as growth.
const TOLERANCE: f64 = 0.2;

/// What the manual says that each past change costs, on disk and in the download of a new member.
const DISK_BYTES_PER_CHANGE: u64 = 400;
const DOWNLOAD_BYTES_PER_CHANGE: u64 = 40;

/// The event log's limit, with the unused space in its pages.
const MAX_EVENT_LOG_KIB: u64 = 2 * (32 << 10);

/// The sizes on disk are those of the first machine, as are the memory and the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quantity {
    /// The writes that the cluster must keep. If this grows, the test is at fault.
    LiveWrites,
    /// The pins of the cluster, which include versions and the roots of MFS.
    Pins,
    /// The past changes whose hash or id the database keeps. This is meant to grow.
    ChangeIds,
    DatabaseKib,
    /// The part of the database that holds events. It is meant to grow until its limit.
    EventLogKib,
    /// The directory of the embedded node, or Kubo's repository.
    BlockStoreKib,
    /// The other files of the peer.
    OtherFilesKib,
    ArchiveKib,
    MemoryKib,
    OpenFiles,
    Threads,
    StartMilliseconds,
    /// What a new member receives from the other peers, without content, until it has the pinset.
    NewMemberKib,
}

impl Quantity {
    fn noise(self) -> f64 {
        match self {
            Self::ChangeIds | Self::EventLogKib => f64::INFINITY,
            Self::LiveWrites | Self::Pins | Self::OpenFiles | Self::Threads => 15.0,
            Self::OtherFilesKib | Self::NewMemberKib => 64.0,
            Self::DatabaseKib | Self::ArchiveKib => 512.0,
            Self::BlockStoreKib | Self::StartMilliseconds => 2048.0,
            Self::MemoryKib => 8192.0,
        }
    }
}

/// A quantity on each day of a measurement.
type Series = Vec<(u32, u64)>;

#[derive(Default)]
pub(super) struct Growth {
    series: BTreeMap<Quantity, Series>,
    n_months: u32,
    start_time: Duration,
}

impl Growth {
    pub(super) fn note_start_time(&mut self, time: Duration) {
        self.start_time = time;
    }

    /// Measures on the first weekend of each month that has no fault.
    pub(super) async fn measure_if_due(&mut self, world: &World) -> Result<(), String> {
        let month = (world.day() + DAYS_PER_MONTH - FIRST_DAY) / DAYS_PER_MONTH;
        if month <= self.n_months || !world.is_weekend() || world.fault().is_some() {
            return Ok(());
        }
        self.n_months = month;

        let mut values = measure_first_machine(world).await?;
        let start_time = self.start_time.as_millis().try_into().unwrap();
        values.push((Quantity::StartMilliseconds, start_time));
        values.push((Quantity::NewMemberKib, newcomer::kib_to_join(world).await?));

        for (quantity, value) in values {
            let series = self.series.entry(quantity).or_default();
            series.push((world.day(), value));
        }
        Ok(())
    }

    /// Prints the table, draws the chart, and reports what grows.
    pub(super) fn conclude(&self, world: &World) {
        let Some(days) = self.series.values().next() else {
            return;
        };
        let days: String = days.iter().map(|(day, _)| format!(" {day} |")).collect();
        eprintln!("\n| on day |{days} in 30 days |");
        eprintln!("|{}", " --- |".repeat(days.matches('|').count() + 2));

        let mut violations = Vec::new();
        for (quantity, series) in &self.series {
            let values: String = series.iter().map(|(_, n)| format!(" {n} |")).collect();
            let restarts = world.starts_of_first.borrow().clone();
            let starts = match quantity {
                Quantity::MemoryKib => restarts.as_slice(),
                _ => &[0],
            };
            let Some(trend) = Trend::of(series, starts) else {
                eprintln!("| {quantity:?} |{values} unknown |");
                continue;
            };

            eprintln!("| {quantity:?} |{values} {:+.1} |", 30.0 * trend.per_day);

            let unexplained = Trend::of(&self.without_past_changes(*quantity), starts);
            if let Some(trend) = unexplained.filter(|trend| trend.is_growth(*quantity)) {
                let detail = format!("{:+.1} in 30 days", 30.0 * trend.per_day);
                violations.push(Finding::Growth(*quantity).because(detail));
            }
        }
        for (day, kib) in &self.series[&Quantity::EventLogKib] {
            if *kib > MAX_EVENT_LOG_KIB {
                let detail = format!("{kib} KiB on day {day}");
                violations.push(Finding::Growth(Quantity::EventLogKib).because(detail));
            }
        }
        for violation in violations {
            world.report(violation);
        }

        if let Some(path) = std::env::var_os("YEAR_CHART") {
            fs::write(path, chart::draw(&self.series)).unwrap();
        }
    }

    /// Returns a quantity without the event log, and without the stated cost of past changes.
    fn without_past_changes(&self, quantity: Quantity) -> Series {
        let mut series = self.series[&quantity].clone();
        for (i, (_, value)) in series.iter_mut().enumerate() {
            let (_, n_changes) = self.series[&Quantity::ChangeIds][i];
            let (_, event_log_kib) = self.series[&Quantity::EventLogKib][i];

            let explained_kib = match quantity {
                Quantity::DatabaseKib => event_log_kib + n_changes * DISK_BYTES_PER_CHANGE / 1024,
                Quantity::NewMemberKib => n_changes * DOWNLOAD_BYTES_PER_CHANGE / 1024,
                _ => 0,
            };
            *value = value.saturating_sub(explained_kib);
        }
        series
    }
}

/// The course of a quantity after the warming up.
struct Trend {
    /// The median of the slopes between all pairs of measurements, which ignores outliers.
    per_day: f64,
    /// What that slope adds between the first measurement and the last.
    rise: f64,
    /// The lowest value.
    level: f64,
}

impl Trend {
    fn is_growth(&self, quantity: Quantity) -> bool {
        self.rise > TOLERANCE * self.level + quantity.noise()
    }

    /// `starts` are the days on which a warming up has begun.
    fn of(series: &Series, starts: &[u32]) -> Option<Self> {
        let is_cold = |day: &u32| {
            let mut starts = starts.iter();
            starts.any(|start| (*start..=start + DAYS_OF_WARMING_UP).contains(day))
        };
        let later = series.iter().filter(|(day, _)| !is_cold(day));
        let points: Vec<_> = later.map(|(day, n)| (f64::from(*day), *n as f64)).collect();
        if points.len() < MIN_MEASUREMENTS {
            return None;
        }

        let mut slopes = Vec::new();
        for (i, (day, value)) in points.iter().enumerate() {
            for (later_day, later_value) in &points[i + 1..] {
                slopes.push((later_value - value) / (later_day - day));
            }
        }
        slopes.sort_by(f64::total_cmp);

        let per_day = slopes[slopes.len() / 2];
        Some(Self {
            per_day,
            rise: per_day * (points[points.len() - 1].0 - points[0].0),
            level: points.iter().map(|(_, n)| *n).reduce(f64::min)?,
        })
    }
}

async fn measure_first_machine(world: &World) -> Result<Vec<(Quantity, u64)>, String> {
    let first = world.first();
    let kib = |name| disk_usage(&first.disk.outside_path(name)) / 1024;
    let database = kib("peer/lmdb") + kib("peer/raft");
    let embedded_node = kib("peer/ipfs");
    let archive = disk_usage(&world.work_dir().join(ARCHIVE)) / 1024;

    let process = PathBuf::from(format!("/proc/{}", first.peer.pid().unwrap()));
    let status = fs::read_to_string(process.join("status")).unwrap();
    let in_status = |label| number_after(label, &status).unwrap() as u64;
    let n_files = fs::read_dir(process.join("fd")).unwrap().count();
    let n_pins = read_pinset(&first).await?.len();
    let records = database::records_of(&first);

    Ok(vec![
        (Quantity::LiveWrites, world.ledger.kept().len() as u64),
        (Quantity::Pins, n_pins as u64),
        (Quantity::ChangeIds, records.n_change_ids),
        (Quantity::DatabaseKib, database),
        (Quantity::EventLogKib, records.event_log_kib),
        (Quantity::BlockStoreKib, embedded_node + kib("kubo")),
        (
            Quantity::OtherFilesKib,
            kib("peer").saturating_sub(database + embedded_node),
        ),
        (Quantity::ArchiveKib, archive),
        (Quantity::MemoryKib, in_status("RssAnon:")),
        (Quantity::OpenFiles, n_files as u64),
        (Quantity::Threads, in_status("Threads:")),
    ])
}

/// Returns the bytes that a file or a directory takes on its disk, or 0 if it does not exist.
fn disk_usage(path: &Path) -> u64 {
    let Ok(metadata) = path.symlink_metadata() else {
        return 0;
    };

    let mut n_bytes = metadata.blocks() * 512;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            n_bytes += disk_usage(&entry.path());
        }
    }
    n_bytes
}

#[test]
fn steady_rise_is_growth_but_warming_up_and_outliers_are_not() {
    let grows = |values: &[u64]| {
        let days = (1..).map(|month| 30 * month);
        let trend = Trend::of(&days.zip(values.iter().copied()).collect(), &[0]);
        trend.map(|trend| trend.is_growth(Quantity::OpenFiles))
    };

    assert_eq!(grows(&[40, 40, 40, 50, 60, 70, 80]), Some(true));
    assert_eq!(grows(&[5, 20, 80, 80, 81, 79, 80]), Some(false));
    assert_eq!(grows(&[40, 40, 40, 41, 40, 39, 400]), Some(false));
    assert_eq!(grows(&[40, 80, 120, 160]), None);
}
