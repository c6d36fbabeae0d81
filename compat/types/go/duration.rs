//! Durations as Go parses and prints them.

use std::fmt;

use super::quote::quote_bytes;

/// A signed duration in nanoseconds, like Go's `time.Duration`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Duration(
    /// The duration in nanoseconds.
    pub i64,
);

/// Text that is no duration. The messages are those of Go's `time.ParseDuration`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DurationError {
    #[error("time: invalid duration {}", quote_bytes(.0))]
    Invalid(String),
    #[error("time: missing unit in duration {}", quote_bytes(.0))]
    MissingUnit(String),
    #[error("time: unknown unit {} in duration {}", quote_bytes(.unit), quote_bytes(.text))]
    UnknownUnit { unit: String, text: String },
}

/// The units that Go accepts, with their length in nanoseconds. Both the micro sign and the Greek
/// mu are accepted.
const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// The largest magnitude that the parser accepts, which is that of `i64::MIN`.
const MAX_MAGNITUDE: u64 = 1 << 63;

impl Duration {
    /// The zero duration.
    pub const ZERO: Self = Self(0);

    /// Creates a duration from whole seconds.
    pub const fn from_secs(secs: i64) -> Self {
        Self(secs * 1_000_000_000)
    }

    /// Creates a duration from whole milliseconds.
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis * 1_000_000)
    }

    /// Creates a duration from whole minutes.
    pub const fn from_mins(mins: i64) -> Self {
        Self::from_secs(mins * 60)
    }

    /// Creates a duration from whole hours.
    pub const fn from_hours(hours: i64) -> Self {
        Self::from_mins(hours * 60)
    }

    /// Converts to a [`std::time::Duration`]. A negative duration becomes zero.
    pub fn to_std(self) -> std::time::Duration {
        std::time::Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }

    /// Parses a duration such as `1h30m`, `1.5s`, `-2ms` or `0`, like Go's `time.ParseDuration`.
    pub fn parse(text: &str) -> Result<Self, DurationError> {
        Self::parse_with_units(text, &[])
    }

    /// Like [`Self::parse`], with further units and their lengths in nanoseconds.
    pub(crate) fn parse_with_units(
        text: &str,
        further: &[(&str, u64)],
    ) -> Result<Self, DurationError> {
        let invalid = || DurationError::Invalid(text.to_owned());

        let (negative, mut rest) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };
        if rest == "0" {
            return Ok(Self(0));
        }
        if rest.is_empty() {
            return Err(invalid());
        }

        let mut total: u64 = 0;
        while !rest.is_empty() {
            let (number, after_number) = leading_decimal(rest).ok_or_else(invalid)?;

            let unit_len = after_number
                .find(|c: char| c == '.' || c.is_ascii_digit())
                .unwrap_or(after_number.len());
            let (unit, after_unit) = after_number.split_at(unit_len);
            let unit_nanos = unit_nanos(unit, further, text)?;

            total = number
                .times(unit_nanos)
                .and_then(|part| total.checked_add(part))
                .filter(|sum| *sum <= MAX_MAGNITUDE)
                .ok_or_else(invalid)?;
            rest = after_unit;
        }

        // `MAX_MAGNITUDE` fits only as a negative number.
        if negative {
            return Ok(Self(0i64.wrapping_sub_unsigned(total)));
        }
        i64::try_from(total).map(Self).map_err(|_| invalid())
    }
}

impl fmt::Display for Duration {
    /// Formats the duration in Go's canonical form: `1h0m0s`, `1m30s`, `1.5s`, `500ms`, `0s`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.unsigned_abs();
        if nanos == 0 {
            return out.write_str("0s");
        }
        if self.0 < 0 {
            out.write_str("-")?;
        }

        let small = match nanos {
            0..1_000 => Some((1, "ns")),
            1_000..1_000_000 => Some((1_000, "\u{b5}s")),
            1_000_000..1_000_000_000 => Some((1_000_000, "ms")),
            _ => None,
        };
        if let Some((unit, name)) = small {
            return write_decimal(out, nanos, unit, name);
        }

        let mins = nanos / 60_000_000_000;
        if mins >= 60 {
            write!(out, "{}h", mins / 60)?;
        }
        if mins > 0 {
            write!(out, "{}m", mins % 60)?;
        }
        write_decimal(out, nanos % 60_000_000_000, 1_000_000_000, "s")
    }
}

/// Writes `nanos / unit` as a decimal without trailing zeros, followed by the unit's name.
fn write_decimal(out: &mut fmt::Formatter<'_>, nanos: u64, unit: u64, name: &str) -> fmt::Result {
    write!(out, "{}", nanos / unit)?;
    if !nanos.is_multiple_of(unit) {
        let width = unit.ilog10() as usize;
        let decimals = format!("{:0width$}", nanos % unit);
        write!(out, ".{}", decimals.trim_end_matches('0'))?;
    }
    out.write_str(name)
}

/// Returns the length of `unit` in nanoseconds. Errors quote `text`, the whole duration.
fn unit_nanos(unit: &str, further: &[(&str, u64)], text: &str) -> Result<u64, DurationError> {
    if unit.is_empty() {
        return Err(DurationError::MissingUnit(text.to_owned()));
    }

    match UNITS.iter().chain(further).find(|(name, _)| *name == unit) {
        Some((_, nanos)) => Ok(*nanos),
        None => Err(DurationError::UnknownUnit {
            unit: unit.to_owned(),
            text: text.to_owned(),
        }),
    }
}

/// The number `integer + numerator / denominator`.
struct Decimal {
    integer: u64,
    numerator: u64,
    denominator: f64,
}

impl Decimal {
    /// Multiplies by the length of a unit, with Go's rounding. Returns `None` on overflow.
    fn times(&self, unit_nanos: u64) -> Option<u64> {
        let whole = self
            .integer
            .checked_mul(unit_nanos)
            .filter(|nanos| *nanos <= MAX_MAGNITUDE)?;
        let fraction = self.numerator as f64 * (unit_nanos as f64 / self.denominator);
        Some(whole + fraction as u64)
    }
}

/// Parses a leading number such as `1`, `1.`, `.5` or `1.5`, and returns it with the remaining
/// text. Returns `None` if there is no digit, and on overflow.
fn leading_decimal(text: &str) -> Option<(Decimal, &str)> {
    let (integer_digits, rest) = split_digits(text);
    let (fraction_digits, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
    if integer_digits.is_empty() && fraction_digits.is_empty() {
        return None;
    }

    let (numerator, denominator) = leading_fraction(fraction_digits);
    let number = Decimal {
        integer: parse_magnitude(integer_digits)?,
        numerator,
        denominator,
    };
    Some((number, rest))
}

/// Splits `text` after its leading digits.
fn split_digits(text: &str) -> (&str, &str) {
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    text.split_at(end)
}

/// Returns the value of `digits`, which may be empty, or `None` on overflow.
fn parse_magnitude(digits: &str) -> Option<u64> {
    let mut value: u64 = 0;
    for digit in digits.bytes() {
        value = value
            .checked_mul(10)?
            .checked_add(u64::from(digit - b'0'))?;
        if value > MAX_MAGNITUDE {
            return None;
        }
    }
    Some(value)
}

/// Parses fractional digits as a numerator and a power of ten. As in Go, digits that would overflow
/// are ignored.
fn leading_fraction(digits: &str) -> (u64, f64) {
    let mut value: u64 = 0;
    let mut scale = 1.0;
    for digit in digits.bytes() {
        if value > (i64::MAX as u64) / 10 {
            break;
        }
        let next = value * 10 + u64::from(digit - b'0');
        if next > MAX_MAGNITUDE {
            break;
        }

        value = next;
        scale *= 10.0;
    }
    (value, scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_print_as_go_prints_them() {
        for (nanos, expected) in [
            (0, "0s"),
            (1, "1ns"),
            (1_100, "1.1µs"),
            (2_200_000, "2.2ms"),
            (500_000_000, "500ms"),
            (1_500_000_000, "1.5s"),
            (3_300_000_000, "3.3s"),
            (90_000_000_000, "1m30s"),
            (300_000_000_000, "5m0s"),
            (245_001_000_000, "4m5.001s"),
            (18_367_001_000_000, "5h6m7.001s"),
            (86_400_000_000_000, "24h0m0s"),
            (480_000_000_001, "8m0.000000001s"),
            (-1_000_000_000, "-1s"),
            (i64::MAX, "2562047h47m16.854775807s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ] {
            assert_eq!(Duration(nanos).to_string(), expected);
        }
    }

    #[test]
    fn durations_parse_as_go_parses_them() {
        for (text, nanos) in [
            ("0", 0),
            ("+0", 0),
            ("5s", 5_000_000_000),
            ("-5s", -5_000_000_000),
            ("1h2m3s4ms5us6ns", 3_723_004_005_006),
            ("1.5h", 5_400_000_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("0h2m0s", 120_000_000_000),
            ("1µs", 1_000),
            ("1μs", 1_000),
            ("39h9m14.425s", 140_954_425_000_000),
            ("0.3333333333333333333h", 1_200_000_000_000),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
            ("0.100000000000000000000h", 360_000_000_000),
        ] {
            assert_eq!(Duration::parse(text), Ok(Duration(nanos)), "{text}");
        }
    }

    #[test]
    fn bad_durations_are_refused_with_gos_message() {
        for (text, error) in [
            ("", r#"time: invalid duration """#),
            ("x", r#"time: invalid duration "x""#),
            ("-", r#"time: invalid duration "-""#),
            ("5", r#"time: missing unit in duration "5""#),
            ("1d", r#"time: unknown unit "d" in duration "1d""#),
            ("3000000h", r#"time: invalid duration "3000000h""#),
            (
                "9223372036854775808ns",
                r#"time: invalid duration "9223372036854775808ns""#,
            ),
            (
                "1é",
                r#"time: unknown unit "\xc3\xa9" in duration "1\xc3\xa9""#,
            ),
            ("1s 2s", r#"time: unknown unit "s " in duration "1s 2s""#),
            (".s", r#"time: invalid duration ".s""#),
        ] {
            assert_eq!(Duration::parse(text).unwrap_err().to_string(), error);
        }
    }
}
