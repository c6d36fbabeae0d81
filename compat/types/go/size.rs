//! Human-readable byte sizes, formatted and parsed like the Go library go-humanize.

/// Formats a size with decimal (SI) units: `82 B`, `1.5 kB`, `83 MB`.
pub fn bytes(size: u64) -> String {
    humanise(size, 1000.0, &["B", "kB", "MB", "GB", "TB", "PB", "EB"])
}

/// Formats a size with binary (IEC) units: `82 B`, `1.5 KiB`, `79 MiB`.
pub fn ibytes(size: u64) -> String {
    humanise(
        size,
        1024.0,
        &["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"],
    )
}

/// Parses a size such as `512MB`, `1.5 GiB` or `536870912`. Unlike in go-humanize, whole numbers
/// are never rounded.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let factor = unit_factor(&unit.trim().to_ascii_lowercase())?;

    if let Ok(integer) = number.parse::<u64>() {
        return integer.checked_mul(factor);
    }

    let size = number.parse::<f64>().ok()? * factor as f64;
    (size < u64::MAX as f64).then_some(size as u64)
}

/// Returns the number of bytes in a unit, which is given in lower case.
fn unit_factor(unit: &str) -> Option<u64> {
    Some(match unit {
        "" | "b" => 1,
        "k" | "kb" => 1000,
        "m" | "mb" => 1000_u64.pow(2),
        "g" | "gb" => 1000_u64.pow(3),
        "t" | "tb" => 1000_u64.pow(4),
        "p" | "pb" => 1000_u64.pow(5),
        "e" | "eb" => 1000_u64.pow(6),
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        "ti" | "tib" => 1 << 40,
        "pi" | "pib" => 1 << 50,
        "ei" | "eib" => 1 << 60,
        _ => return None,
    })
}

/// Formats a size without rounding, in the largest unit up to GiB that divides it. [`parse_bytes`]
/// is the inverse.
pub fn exact_bytes(size: u64) -> String {
    const UNITS: [(u64, &str); 6] = [
        (1 << 30, "GiB"),
        (1_000_000_000, "GB"),
        (1 << 20, "MiB"),
        (1_000_000, "MB"),
        (1 << 10, "KiB"),
        (1000, "kB"),
    ];

    let unit = UNITS
        .iter()
        .find(|(unit, _)| size > 0 && size.is_multiple_of(*unit));
    match unit {
        Some((unit, name)) => format!("{}{name}", size / unit),
        None => size.to_string(),
    }
}

fn humanise(size: u64, base: f64, units: &[&str; 7]) -> String {
    if size < 10 {
        return format!("{size} B");
    }

    let exponent = ((size as f64).ln() / base.ln()).floor();
    let value = (size as f64 / base.powf(exponent) * 10.0 + 0.5).floor() / 10.0;
    let unit = units[(exponent as usize).min(6)];

    if value < 10.0 {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_their_units_and_written_exactly() {
        for (text, size) in [
            ("0", 0),
            ("512MB", 512_000_000),
            ("512 mib", 512 << 20),
            ("1.5GiB", 3 << 29),
            ("2g", 2_000_000_000),
            ("1Ki", 1024),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_bytes(text), Some(size), "{text}");
            assert_eq!(parse_bytes(&exact_bytes(size)), Some(size), "{text}");
        }
        for text in [
            "",
            "MB",
            "-1",
            "1.2.3MB",
            "12 parsecs",
            "18446744073709551616",
            "99999999EB",
            "1e3",
        ] {
            assert_eq!(parse_bytes(text), None, "{text}");
        }
        assert_eq!(
            [512_000_000, 512 << 20, 1001].map(exact_bytes),
            ["512MB", "512MiB", "1001"]
        );
    }

    #[test]
    fn sizes_are_printed_as_go_humanize_prints_them() {
        let cases = [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1500, "1.5 kB"),
            (12_345, "12 kB"),
            (82_854_982, "83 MB"),
            (9_999_979_781, "10 GB"),
            (u64::MAX, "18 EB"),
        ];
        for (input, expected) in cases {
            assert_eq!(bytes(input), expected);
        }
        assert_eq!(ibytes(82_854_982), "79 MiB");
    }
}
