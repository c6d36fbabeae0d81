//! Times and durations as Go prints, parses and adds them.
//!
//! As in Go, the local time zone is read once per process. Each thread caches the interval around
//! its last lookup in which the UTC offset is constant, so formatting many timestamps rarely needs
//! a time zone lookup.

use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt::{self, Write as _};
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use super::duration::{Duration, DurationError};
use super::quote::quote_bytes;

/// Seconds from 0001-01-01T00:00:00Z to 1970-01-01T00:00:00Z.
const ZERO_SECS: i64 = -62_135_596_800;

/// The times that RFC 3339 can express, whose years are 0 to 9999, in seconds since the Unix epoch.
const JSON_SECS: RangeInclusive<i64> = -62_167_219_200..=253_402_300_799;

/// An instant together with the UTC offset in which it is formatted, like Go's `time.Time` in JSON.
/// The default is Go's zero time, 0001-01-01T00:00:00Z. Comparisons ignore the offset.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    secs: i64,
    nanos: u32,
    offset_secs: i32,
}

impl Time {
    /// Go's zero time, 0001-01-01T00:00:00Z, which means "not set".
    pub const ZERO: Self = Self {
        secs: ZERO_SECS,
        nanos: 0,
        offset_secs: 0,
    };

    /// Returns the current time, with the offset of the local time zone.
    pub fn now() -> Self {
        #[cfg(feature = "testing")]
        if let Some(simulated) = crate::testing::clock::now() {
            return simulated;
        }

        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self::from_unix(since.as_secs() as i64, since.subsec_nanos()).local()
    }

    /// Creates a UTC time from seconds and nanoseconds since the Unix epoch. `nanos` must be below
    /// 1,000,000,000.
    pub const fn from_unix(secs: i64, nanos: u32) -> Self {
        Self {
            secs,
            nanos,
            offset_secs: 0,
        }
    }

    /// Creates a UTC time from nanoseconds since the Unix epoch.
    pub const fn from_unix_nanos(nanos: i64) -> Self {
        Self::from_unix(
            nanos.div_euclid(1_000_000_000),
            nanos.rem_euclid(1_000_000_000) as u32,
        )
    }

    /// Returns the seconds since the Unix epoch, rounded down.
    pub const fn unix(self) -> i64 {
        self.secs
    }

    /// Returns the nanoseconds since the Unix epoch, saturating on overflow.
    pub fn unix_nanos(self) -> i64 {
        self.secs
            .saturating_mul(1_000_000_000)
            .saturating_add(i64::from(self.nanos))
    }

    /// Returns the fractional part of the second, in nanoseconds.
    pub const fn subsec_nanos(self) -> u32 {
        self.nanos
    }

    /// Returns whether this is [`Time::ZERO`].
    pub const fn is_zero(self) -> bool {
        self.secs == ZERO_SECS && self.nanos == 0
    }

    /// Returns the same instant with another offset, in seconds east of UTC.
    pub const fn with_offset(self, offset_secs: i32) -> Self {
        Self {
            offset_secs,
            ..self
        }
    }

    /// Returns the offset in which the time is formatted, in seconds east of UTC.
    pub const fn offset_secs(self) -> i32 {
        self.offset_secs
    }

    /// Returns the time rounded down to a whole second.
    pub const fn truncate_to_secs(self) -> Self {
        Self { nanos: 0, ..self }
    }

    /// Adds a duration, which may be negative. The offset is kept, and the result saturates on
    /// overflow.
    #[allow(
        clippy::should_implement_trait,
        reason = "an operator would hide that it saturates"
    )]
    pub fn add(self, span: Duration) -> Self {
        let total =
            i128::from(self.secs) * 1_000_000_000 + i128::from(self.nanos) + i128::from(span.0);
        let secs = total.div_euclid(1_000_000_000);
        let secs = i64::try_from(secs).unwrap_or(if secs < 0 { i64::MIN } else { i64::MAX });

        Self {
            secs,
            nanos: total.rem_euclid(1_000_000_000) as u32,
            offset_secs: self.offset_secs,
        }
    }

    /// Returns the same instant with the offset of the local time zone.
    pub fn local(self) -> Self {
        self.with_offset(local_offset(self.secs))
    }

    /// Parses an RFC 3339 time. Like Go's `time.Parse`, it accepts a one-digit hour and a comma
    /// before the fraction.
    pub fn parse_rfc3339(text: &str) -> Result<Self, TimeError> {
        Parser { rest: text }.parse().map_err(|fault| TimeError {
            input: text.to_owned(),
            fault,
        })
    }

    /// Returns whether JSON can express this instant.
    pub fn fits_json(self) -> bool {
        JSON_SECS.contains(&self.secs)
    }

    /// Returns the nearest time that JSON can express, so that one bad time cannot make a whole
    /// list unreadable.
    fn for_json(self) -> Self {
        let local = self.secs.saturating_add(i64::from(self.offset_secs));
        if JSON_SECS.contains(&local) {
            return self;
        }

        let secs = self.secs.clamp(*JSON_SECS.start(), *JSON_SECS.end());
        Self::from_unix(secs, self.nanos)
    }

    /// Appends the time in RFC 3339 format to `out`.
    pub(crate) fn write_to(self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.for_json().text().as_str().as_bytes());
    }

    /// Formats the time as RFC 3339 with nanoseconds, without allocating.
    fn text(self) -> TimeText {
        // Adding the offset saturates, so that extreme times do not overflow.
        let local = self.secs.saturating_add(i64::from(self.offset_secs));
        let days = local.div_euclid(86_400);
        let second = local.rem_euclid(86_400) as u32;

        let mut out = TimeText {
            bytes: [0; 64],
            len: 0,
        };
        out.date(days);
        out.push(b'T');
        out.time_of_day(second);
        out.fraction(self.nanos);
        out.offset(self.offset_secs);
        out
    }
}

/// Formats the time as RFC 3339 with nanoseconds, omitting trailing zeros of the fraction.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text().as_str())
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.for_json().text().as_str())
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<str>::deserialize(deserializer)?;

        // The lists and backups of earlier releases can have a year of more than four digits.
        let n_digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let has_valid_rest = || Self::parse_rfc3339(&format!("2000{}", &text[n_digits..])).is_ok();
        if n_digits > 4 && has_valid_rest() {
            return Ok(Self::from_unix(*JSON_SECS.end(), 0));
        }

        Self::parse_rfc3339(&text).map_err(serde::de::Error::custom)
    }
}

/// A fixed-size buffer for a formatted time. It fits the largest year with nanoseconds and an
/// offset.
struct TimeText {
    bytes: [u8; 64],
    len: usize,
}

impl TimeText {
    fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.len]).unwrap_or_default()
    }

    fn push(&mut self, byte: u8) {
        if let Some(slot) = self.bytes.get_mut(self.len) {
            *slot = byte;
            self.len += 1;
        }
    }

    fn extend(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.push(*byte);
        }
    }

    fn digits(&mut self, mut value: u32, width: usize) {
        let end = (self.len + width).min(self.bytes.len());
        for slot in self.bytes[self.len..end].iter_mut().rev() {
            *slot = b'0' + (value % 10) as u8;
            value /= 10;
        }
        self.len = end;
    }

    /// Appends the date that is `days` after 1970-01-01.
    fn date(&mut self, days: i64) {
        let (year, month, day) = civil_from_days(days);
        if (0..10_000).contains(&year) {
            self.digits(year as u32, 4);
        } else {
            // Writing to the fixed buffer cannot fail, because the longest year has 16 characters.
            let _ = write!(self, "{year:04}");
        }

        self.push(b'-');
        self.digits(month, 2);
        self.push(b'-');
        self.digits(day, 2);
    }

    fn time_of_day(&mut self, second: u32) {
        self.digits(second / 3600, 2);
        self.push(b':');
        self.digits(second / 60 % 60, 2);
        self.push(b':');
        self.digits(second % 60, 2);
    }

    /// Appends a point and the nanoseconds without trailing zeros, or nothing if they are zero.
    fn fraction(&mut self, nanos: u32) {
        if nanos == 0 {
            return;
        }

        let mut fraction = nanos;
        let mut width = 9;
        while fraction.is_multiple_of(10) {
            fraction /= 10;
            width -= 1;
        }

        self.push(b'.');
        self.digits(fraction, width);
    }

    fn offset(&mut self, offset_secs: i32) {
        if offset_secs == 0 {
            self.push(b'Z');
            return;
        }

        // Go truncates the offset to whole minutes, so one below a minute is written as `+00:00`.
        let minutes = offset_secs / 60;
        self.push(if minutes < 0 { b'-' } else { b'+' });
        self.digits(minutes.unsigned_abs() / 60, 2);
        self.push(b':');
        self.digits(minutes.unsigned_abs() % 60, 2);
    }
}

impl fmt::Write for TimeText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.extend(text.as_bytes());
        Ok(())
    }
}

/// Converts days since 1970-01-01 to a year, month and day.
pub fn civil_from_days(days: i64) -> (i64, u32, u32) {
    // The calculation uses 400-year eras whose years start on 1 March, so that a leap day is the
    // last day of its year.
    let days = days + 719_468;
    let era = days.div_euclid(146_097);
    let day_of_era = days.rem_euclid(146_097) as u32;
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);

    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 {
        shifted_month + 3
    } else {
        shifted_month - 9
    };

    let year = i64::from(year_of_era) + era * 400 + i64::from(month <= 2);
    (year, month, day)
}

/// The inverse of [`civil_from_days`].
fn days_from_civil(year: i64, month: u32, day: u32) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let shifted_month = if month > 2 { month - 3 } else { month + 9 };
    let day_of_year = i64::from((153 * shifted_month + 2) / 5 + day - 1);
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    era * 146_097 + day_of_era - 719_468
}

fn days_in(month: u32, year: i64) -> u32 {
    match month {
        4 | 6 | 9 | 11 => 30,
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        _ => 31,
    }
}

/// An interval of Unix seconds during which a time zone's UTC offset is constant.
#[derive(Clone, Copy)]
struct ZoneSpan {
    from: i64,
    until: i64,
    offset_secs: i32,
}

/// Returns the UTC offset of the local time zone at a Unix time.
fn local_offset(secs: i64) -> i32 {
    static ZONE: OnceLock<TimeZone> = OnceLock::new();
    thread_local! {
        static LAST: Cell<ZoneSpan> = const {
            Cell::new(ZoneSpan { from: 0, until: 0, offset_secs: 0 })
        };
    }

    let last = LAST.get();
    if (last.from..last.until).contains(&secs) {
        return last.offset_secs;
    }

    let span = zone_span(ZONE.get_or_init(TimeZone::system), secs);
    LAST.set(span);
    span.offset_secs
}

/// Returns a zone's UTC offset at a Unix time, with the interval in which that offset applies.
fn zone_span(zone: &TimeZone, secs: i64) -> ZoneSpan {
    let Ok(instant) = Timestamp::new(secs, 0) else {
        // Times outside the range of jiff, such as years after 9999, are formatted in UTC.
        return ZoneSpan {
            from: secs,
            until: secs,
            offset_secs: 0,
        };
    };
    let offset_secs = zone.to_offset(instant).seconds();

    // The search for the previous offset change excludes its starting time, so it starts one second
    // later to include a change exactly at `secs`.
    let next = Timestamp::new(secs.saturating_add(1), 0).unwrap_or(instant);
    let from = zone
        .preceding(next)
        .next()
        .map_or(Timestamp::MIN, |change| change.timestamp());
    let until = zone
        .following(instant)
        .next()
        .map_or(Timestamp::MAX, |change| change.timestamp());

    ZoneSpan {
        from: from.as_second(),
        until: until.as_second(),
        offset_secs,
    }
}

/// Text that is no RFC 3339 time. The messages are those of Go's `time.Parse`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("parsing time {}{fault}", quote_bytes(.input))]
pub struct TimeError {
    input: String,
    fault: Fault,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error(
        " as \"2006-01-02T15:04:05Z07:00\": cannot parse {} as \"{layout}\"",
        quote_bytes(.rest)
    )]
    Mismatch { rest: String, layout: &'static str },
    #[error(": {0} out of range")]
    OutOfRange(&'static str),
    #[error(": extra text: {}", quote_bytes(.0))]
    ExtraText(String),
}

/// A time parser that follows Go's layout `2006-01-02T15:04:05Z07:00` step by step, to produce the
/// same errors.
struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn parse(mut self) -> Result<Time, Fault> {
        let year = self.year()?;
        self.literal("-")?;
        let month = self.number("01", true)?;
        check_range("month", month, 1..=12)?;
        self.literal("-")?;
        let day = self.number("02", true)?;

        self.literal("T")?;
        let hour = self.number("15", false)?;
        check_range("hour", hour, 0..=23)?;
        self.literal(":")?;
        let minute = self.number("04", true)?;
        check_range("minute", minute, 0..=59)?;
        self.literal(":")?;
        let second = self.number("05", true)?;
        check_range("second", second, 0..=59)?;
        let nanos = self.fraction();
        let offset_secs = self.zone()?;

        if !self.rest.is_empty() {
            return Err(Fault::ExtraText(self.rest.to_owned()));
        }
        // Go checks the day last, so every other fault is reported before it.
        check_range("day", day, 1..=days_in(month, year))?;

        let secs = days_from_civil(year, month, day) * 86_400
            + i64::from(hour * 3600 + minute * 60 + second);
        Ok(Time {
            secs: secs - i64::from(offset_secs),
            nanos,
            offset_secs,
        })
    }

    fn digit(&self, at: usize) -> Option<u32> {
        self.rest
            .as_bytes()
            .get(at)
            .filter(|b| b.is_ascii_digit())
            .map(|b| u32::from(b - b'0'))
    }

    fn year(&mut self) -> Result<i64, Fault> {
        let bytes = self.rest.as_bytes();
        match bytes.get(..4) {
            Some(digits) if digits.iter().all(u8::is_ascii_digit) => {
                self.rest = &self.rest[4..];
                Ok(digits
                    .iter()
                    .fold(0, |year, b| year * 10 + i64::from(b - b'0')))
            }
            _ => Err(mismatch(self.rest, "2006")),
        }
    }

    fn literal(&mut self, literal: &'static str) -> Result<(), Fault> {
        match self.rest.strip_prefix(literal) {
            Some(rest) => {
                self.rest = rest;
                Ok(())
            }
            None => Err(mismatch(self.rest, literal)),
        }
    }

    /// Parses a two-digit number. Unless `fixed` is true, one digit is accepted too.
    fn number(&mut self, layout: &'static str, fixed: bool) -> Result<u32, Fault> {
        match (self.digit(0), self.digit(1)) {
            (Some(tens), Some(ones)) => {
                self.rest = &self.rest[2..];
                Ok(tens * 10 + ones)
            }
            (Some(ones), None) if !fixed => {
                self.rest = &self.rest[1..];
                Ok(ones)
            }
            _ => Err(mismatch(self.rest, layout)),
        }
    }

    /// Parses an optional fraction after a point or comma, as nanoseconds. Digits after the ninth
    /// are ignored.
    fn fraction(&mut self) -> u32 {
        if !self.rest.starts_with(['.', ',']) || self.digit(1).is_none() {
            return 0;
        }

        let digits = self.rest.as_bytes()[1..]
            .iter()
            .take_while(|b| b.is_ascii_digit())
            .count();
        let nanos = (0..9).fold(0, |nanos, i| {
            nanos * 10 + self.digit(1 + i).filter(|_| i < digits).unwrap_or(0)
        });
        self.rest = &self.rest[1 + digits..];
        nanos
    }

    fn zone(&mut self) -> Result<i32, Fault> {
        const LAYOUT: &str = "Z07:00";
        if let Some(rest) = self.rest.strip_prefix('Z') {
            self.rest = rest;
            return Ok(0);
        }

        let zone_text = self.rest;
        let pair = |at: usize| Some(self.digit(at)? * 10 + self.digit(at + 1)?);
        let bytes = zone_text.as_bytes();
        let (Some(hours), Some(b':'), Some(minutes)) = (pair(1), bytes.get(3), pair(4)) else {
            return Err(mismatch(zone_text, LAYOUT));
        };
        self.rest = &zone_text[6..];

        check_range("time zone offset hour", hours, 0..=24)?;
        check_range("time zone offset minute", minutes, 0..=60)?;

        let offset = ((hours * 60 + minutes) * 60) as i32;
        match bytes[0] {
            b'+' => Ok(offset),
            b'-' => Ok(-offset),
            _ => Err(mismatch(zone_text, LAYOUT)),
        }
    }
}

fn mismatch(rest: &str, layout: &'static str) -> Fault {
    let rest = rest.to_owned();
    Fault::Mismatch { rest, layout }
}

fn check_range(what: &'static str, value: u32, range: RangeInclusive<u32>) -> Result<(), Fault> {
    if range.contains(&value) {
        return Ok(());
    }
    Err(Fault::OutOfRange(what))
}

impl Default for Time {
    fn default() -> Self {
        Self::ZERO
    }
}

impl PartialEq for Time {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Time {}

impl PartialOrd for Time {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Time {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.secs, self.nanos).cmp(&(other.secs, other.nanos))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_printed_as_go_does() {
        let cases = [
            (
                "2026-11-21T03:16:29.630103056Z",
                "2026-11-21T03:16:29.630103056Z",
            ),
            (
                "2026-11-21T03:16:29.630100000Z",
                "2026-11-21T03:16:29.6301Z",
            ),
            ("2999-01-02T3:04:05Z", "2999-01-02T03:04:05Z"),
            ("2999-01-02T03:04:05,5+02:30", "2999-01-02T03:04:05.5+02:30"),
            (
                "2999-01-02T03:04:05.1234567891234-00:30",
                "2999-01-02T03:04:05.123456789-00:30",
            ),
            ("2999-01-02T03:04:05+00:00", "2999-01-02T03:04:05Z"),
            ("2024-02-29T23:59:59-11:00", "2024-02-29T23:59:59-11:00"),
            ("0000-01-01T00:00:00Z", "0000-01-01T00:00:00Z"),
            ("9999-12-31T23:59:59Z", "9999-12-31T23:59:59Z"),
        ];
        for (input, expected) in cases {
            assert_eq!(
                Time::parse_rfc3339(input).map(|t| t.to_string()),
                Ok(expected.to_string()),
                "{input}"
            );
        }
        assert_eq!(Time::ZERO.to_string(), "0001-01-01T00:00:00Z");
        assert!(Time::parse_rfc3339("0001-01-01T00:00:00Z").is_ok_and(Time::is_zero));
        assert_eq!(Time::from_unix(0, 0).to_string(), "1970-01-01T00:00:00Z");
        assert_eq!(
            Time::parse_rfc3339("2001-09-09T03:46:40+02:00").map(Time::unix),
            Ok(1_000_000_000)
        );
    }

    #[test]
    fn bad_times_are_refused_with_gos_message() {
        let layout = r#" as "2006-01-02T15:04:05Z07:00": cannot parse "#;
        let cannot = |text: &str, rest: &str, element: &str| {
            (
                text.to_string(),
                format!("parsing time {text:?}{layout}{rest:?} as {element:?}"),
            )
        };
        let cases = [
            cannot("x", "x", "2006"),
            cannot("", "", "2006"),
            cannot("2999-01-02", "", "T"),
            cannot("2999-01-02t03:04:05z", "t03:04:05z", "T"),
            cannot("2999-1-02T03:04:05Z", "1-02T03:04:05Z", "01"),
            cannot("2999-01-02T03:04", "", ":"),
            cannot("2999-01-02T03:04:05", "", "Z07:00"),
            cannot("2999-01-02T03:04:05z", "z", "Z07:00"),
            cannot("2999-01-02T03:04:05*01:00", "*01:00", "Z07:00"),
            (
                "2999-13-01T00:00:00Z".into(),
                r#"parsing time "2999-13-01T00:00:00Z": month out of range"#.into(),
            ),
            (
                "2999-02-30T00:00:00Z".into(),
                r#"parsing time "2999-02-30T00:00:00Z": day out of range"#.into(),
            ),
            (
                "2999-02-03T24:00:00Z".into(),
                r#"parsing time "2999-02-03T24:00:00Z": hour out of range"#.into(),
            ),
            (
                "2999-02-03T00:00:00Zé".into(),
                r#"parsing time "2999-02-03T00:00:00Z\xc3\xa9": extra text: "\xc3\xa9""#.into(),
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(
                Time::parse_rfc3339(&input).unwrap_err().to_string(),
                expected
            );
        }
    }

    #[test]
    fn no_instant_makes_printing_panic() {
        for secs in [i64::MIN, i64::MIN / 2, -1, 0, i64::MAX / 2, i64::MAX] {
            for offset in [i32::MIN, -86_399, 0, 1, i32::MAX] {
                assert!(
                    !Time::from_unix(secs, 999_999_999)
                        .with_offset(offset)
                        .to_string()
                        .is_empty()
                );
            }
            assert!(!Time::from_unix(secs, 0).local().to_string().is_empty());
        }
    }

    #[test]
    fn the_offset_changes_at_the_transitions_of_the_zone() -> Result<(), jiff::Error> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3")?;
        // The zone switches to summer time at 2026-03-29T01:00:00Z.
        let change = 1_774_746_000;
        let winter = zone_span(&zone, change - 1);
        let summer = zone_span(&zone, change);
        assert_eq!((winter.offset_secs, winter.until), (3600, change));
        assert_eq!((summer.offset_secs, summer.from), (7200, change));
        assert!(summer.until > change + 86_400 * 200 && summer.until < change + 86_400 * 230);
        let utc = zone_span(&TimeZone::UTC, 0);
        assert!(utc.from < -60_000_000_000 && utc.until > 200_000_000_000);
        Ok(())
    }
}
