//! The flag `--at`. The peer cannot know the user's time zone, so ctl sends a time with its offset.

use args::table::{Flag, Values};
use cluster_types::FolderMoment;
use cluster_types::go::time::Time;
use cluster_types::values::parse_duration;
use jiff::civil;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;

use crate::output::Failure;

/// The length of `2027-01-31 `.
const HOUR_POSITION: usize = 11;

/// The length of `2027-01-31 10:00`.
const SECONDS_POSITION: usize = 16;

/// Declares the flag `--at`.
pub(crate) fn flag() -> Flag {
    Flag::string(
        "at",
        "read a folder as it was: a version such as 12, an age such as 2d, or a local date or time",
        "",
    )
}

/// Returns the moment of `--at`, if that is given.
pub(crate) fn of(flags: &Values) -> Result<Option<FolderMoment>, Failure> {
    if !flags.is_set("at") {
        return Ok(None);
    }

    let text = flags.string("at");
    let Some(moment) = parse(text.trim(), Time::now(), &TimeZone::system()) else {
        let cause = format!(
            "{text:?} is not a version such as 12, an age such as 2d, a date such as 2027-01-31, \
             or a time such as \"2027-01-31 10:00\""
        );
        return Err(Failure::new("reading --at", cause));
    };
    Ok(Some(moment))
}

fn parse(text: &str, now: Time, local: &TimeZone) -> Option<FolderMoment> {
    if let Ok(number) = text.parse() {
        return Some(FolderMoment::Version(number));
    }

    let time = parse_time(text, local).or_else(|| parse_age(text, now))?;
    Some(FolderMoment::Time(time))
}

/// Parses a date or a time, which is `local` unless it names a zone. A date stands for the end of
/// its day, and a minute for its last second.
fn parse_time(text: &str, local: &TimeZone) -> Option<Time> {
    let (text, default_zone) = match text.strip_suffix(" UTC") {
        Some(text) => (text, TimeZone::UTC),
        None => (text, local.clone()),
    };

    let mut text = text.to_owned();
    let has_short_hour = text.is_ascii() && text.find(':') == Some(HOUR_POSITION + 1);
    if has_short_hour {
        text.insert(HOUR_POSITION, '0');
    }

    let pieces = Pieces::parse(&text).ok()?;
    let has_seconds = text.as_bytes().get(SECONDS_POSITION) == Some(&b':');
    let time = match pieces.time() {
        None => civil::time(23, 59, 59, 0),
        Some(time) if has_seconds || time.second() > 0 => time,
        Some(time) => civil::time(time.hour(), time.minute(), 59, 0),
    };
    let zone = match pieces.to_numeric_offset() {
        Some(offset) => TimeZone::fixed(offset),
        None => pieces.to_time_zone().ok()?.unwrap_or(default_zone),
    };

    let wall_clock = pieces.date().to_datetime(time);
    let zoned = wall_clock.to_zoned_datetime(zone).ok()?;
    let instant = Time::from_unix(zoned.timestamp().as_second(), 0);
    Some(instant.with_offset(zoned.offset().seconds()))
}

/// Parses an age such as `2d`, or as a table shows it: `2 d ago` or `now`.
fn parse_age(text: &str, now: Time) -> Option<Time> {
    if text == "now" {
        return Some(now);
    }

    let text = text.strip_suffix(" ago").unwrap_or(text).replace(' ', "");
    let age = parse_duration(&text).ok().filter(|age| age.0 >= 0)?;
    let nanos = now.unix_nanos().saturating_sub(age.0);
    Some(Time::from_unix_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(text: &str) -> Option<String> {
        let now = Time::parse_rfc3339("2027-07-10T12:00:00Z").unwrap();
        let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        parse(text, now, &berlin).map(|moment| moment.to_string())
    }

    #[test]
    fn time_is_local_unless_it_names_a_zone() {
        for (text, expected) in [
            ("12", "12"),
            ("2027-01-31", "2027-01-31T23:59:59+01:00"),
            ("2027-07-01 10:00", "2027-07-01T10:00:59+02:00"),
            ("2027-07-01 9:00:00", "2027-07-01T09:00:00+02:00"),
            ("2027-07-01T10:00:05Z", "2027-07-01T10:00:05Z"),
            ("2027-07-01 10:00:05 UTC", "2027-07-01T10:00:05Z"),
            ("2027-07-01T10:00-05:00", "2027-07-01T10:00:59-05:00"),
            ("2d", "2027-07-08T12:00:00Z"),
            ("3 m ago", "2027-07-10T11:57:00Z"),
        ] {
            assert_eq!(sent(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for text in ["soon", "-2d", "2027-02-30", "2027-01-31 25:00", "ääääää:"] {
            assert_eq!(sent(text), None, "{text}");
        }
    }
}
