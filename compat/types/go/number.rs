//! Integer parsing that matches Go's `strconv.ParseInt` with base 0.

/// A failure to parse an integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NumberError {
    /// The text is not an integer.
    #[error("invalid syntax")]
    Syntax,
    /// The integer is outside the range of the target type.
    #[error("value out of range")]
    Range,
}

/// Parses an integer with an optional base prefix (`0x`, `0o`, `0b` or `0`) and optional
/// underscores between digits. A sign is accepted only if `is_signed` is true.
pub fn parse_integer<T: TryFrom<i128>>(text: &str, is_signed: bool) -> Result<T, NumberError> {
    let (is_negative, digits) = match text.as_bytes().first() {
        Some(b'-') if is_signed => (true, &text[1..]),
        Some(b'+') if is_signed => (false, &text[1..]),
        _ => (false, text),
    };

    let lower = digits.to_ascii_lowercase();
    let (base, body) = match lower.as_bytes() {
        [b'0', b'x', ..] => (16, &lower[2..]),
        [b'0', b'b', ..] => (2, &lower[2..]),
        [b'0', b'o', ..] => (8, &lower[2..]),
        [b'0', _, ..] => (8, &lower[1..]),
        _ => (10, &lower[..]),
    };

    // An underscore is only valid between two digits, or between the base prefix and a digit.
    let is_misplaced =
        body.ends_with('_') || body.contains("__") || (base == 10 && body.starts_with('_'));
    let body = body.replace('_', "");
    if is_misplaced || body.is_empty() || !body.chars().all(|c| c.is_digit(base)) {
        return Err(NumberError::Syntax);
    }

    let magnitude = i128::from_str_radix(&body, base).map_err(|_| NumberError::Range)?;
    T::try_from(if is_negative { -magnitude } else { magnitude }).map_err(|_| NumberError::Range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_read_as_go_reads_them() {
        for (text, expected) in [
            ("12", Ok(12)),
            ("-0x1F", Ok(-31)),
            ("+0b101", Ok(5)),
            ("0o17", Ok(15)),
            ("017", Ok(15)),
            ("0", Ok(0)),
            ("1_000", Ok(1000)),
            ("0x_ff", Ok(255)),
            ("1__0", Err(NumberError::Syntax)),
            ("_1", Err(NumberError::Syntax)),
            ("1_", Err(NumberError::Syntax)),
            ("", Err(NumberError::Syntax)),
            ("-", Err(NumberError::Syntax)),
            ("0x", Err(NumberError::Syntax)),
            ("08", Err(NumberError::Syntax)),
            ("1.5", Err(NumberError::Syntax)),
            ("9223372036854775808", Err(NumberError::Range)),
            ("-9223372036854775808", Ok(i64::MIN)),
            (
                "99999999999999999999999999999999999999999999",
                Err(NumberError::Range),
            ),
        ] {
            assert_eq!(parse_integer::<i64>(text, true), expected, "{text}");
        }
        assert_eq!(parse_integer::<u64>("-1", false), Err(NumberError::Syntax));
        assert_eq!(parse_integer::<u64>("+1", false), Err(NumberError::Syntax));
        assert_eq!(parse_integer::<u8>("256", false), Err(NumberError::Range));
    }
}
