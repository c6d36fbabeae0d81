//! Multibase decoding with go-multibase's error messages, and allocation-free encoding.

use std::ops::Deref;

use super::{DecodeError, check_id_length};

/// Capacity of [`Text`]. It fits 96 bytes in base32 plus a multibase prefix, which covers any CID
/// or peer ID.
const TEXT_LEN: usize = 192;

/// Divisor that yields five base58 digits per step. 58^5 is the largest power of 58 below 2^32.
const BASE58_STEP: u64 = 58 * 58 * 58 * 58 * 58;

const BASE58_BTC: &[u8; 58] = b"123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
const BASE58_FLICKR: &[u8; 58] = b"123456789abcdefghijkmnopqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ";
const BASE32_STD: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
const BASE32_HEX: &[u8; 32] = b"0123456789abcdefghijklmnopqrstuv";
const BASE64_STD: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const BASE64_URL: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A short ASCII string stored on the stack, such as a formatted CID. Dereferences to `str`.
pub struct Text {
    bytes: [u8; TEXT_LEN],
    len: usize,
}

impl Text {
    pub(crate) const fn new() -> Self {
        Self {
            bytes: [0; TEXT_LEN],
            len: 0,
        }
    }

    fn push(&mut self, byte: u8) {
        if let Some(slot) = self.bytes.get_mut(self.len) {
            *slot = byte;
            self.len += 1;
        }
    }

    /// Appends `prefix`, then `bytes` in lower-case base32 without padding.
    pub(crate) fn push_base32(&mut self, prefix: u8, bytes: &[u8]) {
        self.push(prefix);

        let (groups, rest) = bytes.as_chunks::<5>();
        let n_group_digits = groups.len() * 8;
        if let Some(slots) = self.bytes.get_mut(self.len..self.len + n_group_digits) {
            for (slot, [a, b, c, d, e]) in slots.as_chunks_mut::<8>().0.iter_mut().zip(groups) {
                let bits = u64::from_be_bytes([0, 0, 0, *a, *b, *c, *d, *e]);
                for (i, digit) in slot.iter_mut().enumerate() {
                    *digit = BASE32_STD[(bits >> (35 - 5 * i) & 31) as usize];
                }
            }
            self.len += n_group_digits;
        }

        if rest.is_empty() {
            return;
        }

        let mut padded = [0; 8];
        padded[3..3 + rest.len()].copy_from_slice(rest);
        let bits = u64::from_be_bytes(padded);
        let n_digits = (rest.len() * 8).div_ceil(5);
        for i in 0..n_digits {
            self.push(BASE32_STD[(bits >> (35 - 5 * i) & 31) as usize]);
        }
    }

    /// Appends at most 96 bytes in base58 (Bitcoin alphabet).
    pub(crate) fn push_base58(&mut self, bytes: &[u8]) {
        let n_zeros = bytes.iter().take_while(|byte| **byte == 0).count();
        for _ in 0..n_zeros {
            self.push(b'1');
        }

        // The number is held in 32-bit words, most significant first.
        let rest = &bytes[n_zeros..];
        let mut limbs = [0u32; 24];
        let n_limbs = rest.len().div_ceil(4).min(limbs.len());
        for (limb, chunk) in limbs[..n_limbs].iter_mut().rev().zip(rest.rchunks(4)) {
            *limb = chunk
                .iter()
                .fold(0, |limb, byte| limb << 8 | u32::from(*byte));
        }

        // Repeated division yields the least significant digit first.
        let mut digits = [0u8; 144];
        let mut n_digits = 0;
        let mut limbs = &mut limbs[..n_limbs];
        while !limbs.is_empty() {
            let mut remainder = 0u64;
            for limb in limbs.iter_mut() {
                let value = remainder << 32 | u64::from(*limb);
                *limb = (value / BASE58_STEP) as u32;
                remainder = value % BASE58_STEP;
            }

            let n_done = limbs.iter().take_while(|limb| **limb == 0).count();
            limbs = &mut limbs[n_done..];
            for slot in digits.iter_mut().skip(n_digits).take(5) {
                *slot = (remainder % 58) as u8;
                remainder /= 58;
            }
            n_digits = (n_digits + 5).min(digits.len());
        }

        let n_leading = digits[..n_digits]
            .iter()
            .rev()
            .take_while(|digit| **digit == 0)
            .count();
        for digit in digits[..n_digits - n_leading].iter().rev() {
            self.push(BASE58_BTC[usize::from(*digit)]);
        }
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.len]).unwrap_or_default()
    }
}

/// The characters that can start a CID or peer ID: a multibase prefix, or `Q` or `1` for a bare
/// multihash.
const ID_STARTS: &[u8] = b"\x0009fFbBcCvVtTkKzZmMuUQ1";

/// Decodes multibase text.
pub(crate) fn decode(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    // The length limit applies only to text that could be a CID or peer ID. Text with another ASCII
    // prefix is rejected without decoding, so it gets Go's error message at any length.
    if text
        .first()
        .is_some_and(|first| !first.is_ascii() || ID_STARTS.contains(first))
    {
        check_id_length(text)?;
    }

    let prefix = text
        .utf8_chunks()
        .next()
        .and_then(|chunk| chunk.valid().chars().next());
    let Some(prefix) = prefix else {
        return Err(DecodeError::UnknownBase);
    };

    let rest = &text[prefix.len_utf8()..];
    match prefix {
        '\0' => Ok(rest.to_vec()),
        '0' => decode_binary(rest),
        'f' | 'F' => decode_hex(rest),
        'b' | 'B' => decode_base32(rest, BASE32_STD, false),
        'c' | 'C' => decode_base32(rest, BASE32_STD, true),
        'v' | 'V' => decode_base32(rest, BASE32_HEX, false),
        't' | 'T' => decode_base32(rest, BASE32_HEX, true),
        'k' | 'K' => decode_base36(rest),
        'z' => decode_base58_with(rest, BASE58_BTC),
        'Z' => decode_base58_with(rest, BASE58_FLICKR),
        'm' => decode_base64(rest, BASE64_STD, false),
        'u' => decode_base64(rest, BASE64_URL, false),
        'M' => decode_base64(rest, BASE64_STD, true),
        'U' => decode_base64(rest, BASE64_URL, true),
        '🚀' => decode_emoji(rest),
        _ => Err(DecodeError::UnknownBase),
    }
}

/// Decodes base58 (Bitcoin alphabet) with the error messages of mr-tron/base58. The caller must
/// limit the length.
pub(crate) fn decode_base58(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    decode_base58_with(text, BASE58_BTC)
}

fn decode_base58_with(text: &[u8], alphabet: &[u8; 58]) -> Result<Vec<u8>, DecodeError> {
    if text.is_empty() {
        return Err(DecodeError::Base58Empty);
    }

    let digit = |byte: u8| match alphabet.iter().position(|c| *c == byte) {
        Some(digit) => Ok(digit as u32),
        None if byte > 127 => Err(DecodeError::Base58NotAscii),
        None => Err(DecodeError::Base58Digit(char::from(byte))),
    };

    let n_zeros = text.iter().take_while(|byte| **byte == alphabet[0]).count();
    from_digits(&text[n_zeros..], n_zeros, 58, digit)
}

fn decode_base36(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    if text.is_empty() {
        return Err(DecodeError::Base36Empty);
    }

    // Go iterates over runes, so its error shows the entire invalid character instead of one byte.
    if let Some(bad) = String::from_utf8_lossy(text)
        .chars()
        .find(|c| !c.is_ascii_alphanumeric())
    {
        return Err(DecodeError::Base36Digit(bad));
    }

    let digit = |byte: u8| {
        let c = char::from(byte);
        c.to_digit(36).ok_or(DecodeError::Base36Digit(c))
    };
    let n_zeros = text.iter().take_while(|byte| **byte == b'0').count();
    from_digits(&text[n_zeros..], n_zeros, 36, digit)
}

/// Converts digits in `base` to big-endian bytes, preceded by `n_zeros` zero bytes.
fn from_digits(
    text: &[u8],
    n_zeros: usize,
    base: u32,
    digit: impl Fn(u8) -> Result<u32, DecodeError>,
) -> Result<Vec<u8>, DecodeError> {
    // The number is held in 32-bit words, least significant first.
    let mut limbs: Vec<u32> = Vec::with_capacity(text.len() / 4 + 1);

    // Digits are processed five at a time, because five digits of base 58 or less fit into 32 bits.
    for digits in text.chunks(5) {
        let mut carry = 0u64;
        let mut factor = 1u64;
        for &byte in digits {
            carry = carry * u64::from(base) + u64::from(digit(byte)?);
            factor *= u64::from(base);
        }

        for limb in &mut limbs {
            let value = u64::from(*limb) * factor + carry;
            *limb = value as u32;
            carry = value >> 32;
        }
        if carry > 0 {
            limbs.push(carry as u32);
        }
    }

    let mut out = vec![0; n_zeros];
    out.extend(
        limbs
            .iter()
            .rev()
            .flat_map(|limb| limb.to_be_bytes())
            .skip_while(|byte| *byte == 0),
    );
    Ok(out)
}

fn decode_binary(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut padded = vec![b'0'; (8 - text.len() % 8) % 8];
    padded.extend_from_slice(text);

    padded
        .chunks(8)
        .map(|bits| {
            bits.iter().try_fold(0u8, |byte, bit| match bit {
                b'0' | b'1' => Ok(byte << 1 | (bit - b'0')),
                _ => Err(DecodeError::Base2(String::from_utf8_lossy(bits).into())),
            })
        })
        .collect()
}

fn decode_hex(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut out = Vec::with_capacity(text.len() / 2);
    for pair in text.chunks(2) {
        // As in Go, an invalid last digit is reported before the odd length.
        let high = hex_digit(pair[0])?;
        match pair.get(1) {
            Some(low) => out.push(high << 4 | hex_digit(*low)?),
            None => return Err(DecodeError::HexLength),
        }
    }
    Ok(out)
}

fn hex_digit(byte: u8) -> Result<u8, DecodeError> {
    match char::from(byte).to_digit(16) {
        Some(digit) => Ok(digit as u8),
        None => Err(DecodeError::HexDigit(byte)),
    }
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

fn decode_base32(text: &[u8], alphabet: &[u8; 32], padded: bool) -> Result<Vec<u8>, DecodeError> {
    let corrupt = |at: usize| Err(DecodeError::Corrupt { base: 32, at });
    let text: Vec<u8> = text
        .iter()
        .copied()
        .filter(|byte| !is_line_end(byte))
        .collect();

    let mut out = Vec::with_capacity(text.len() * 5 / 8 + 1);
    for (group, chunk) in text.chunks(8).enumerate() {
        let start = group * 8;
        let may_have_padding = padded && start + 8 >= text.len();

        let mut bits = 0u64;
        let mut n_digits = 0;
        for (i, byte) in chunk.iter().enumerate() {
            if may_have_padding && *byte == b'=' && i >= 2 {
                if let Some(at) = base32_padding_error(chunk, i) {
                    return corrupt(start + at);
                }
                break;
            }

            let lower = byte.to_ascii_lowercase();
            let Some(digit) = alphabet.iter().position(|c| *c == lower) else {
                return corrupt(start + i);
            };
            bits = bits << 5 | digit as u64;
            n_digits = i + 1;
        }
        if padded && chunk.len() < 8 {
            return corrupt(start);
        }

        // As in Go, a final group of 1, 3 or 6 digits yields no bytes.
        let n_bytes = match n_digits {
            8 => 5,
            7 => 4,
            5 => 3,
            4 => 2,
            2 => 1,
            _ => 0,
        };
        let bits = bits << (64 - 5 * n_digits.max(1));
        out.extend_from_slice(&bits.to_be_bytes()[..n_bytes]);
    }
    Ok(out)
}

/// Checks the padding that follows `n_digits` digits in the last group of base32 text. If it is
/// invalid, returns the position in the group that Go reports.
fn base32_padding_error(group: &[u8], n_digits: usize) -> Option<usize> {
    if group.len() < 8 {
        return Some(group.len());
    }
    if let Some(bad) = group[n_digits + 1..].iter().position(|byte| *byte != b'=') {
        return Some(n_digits + bad);
    }
    matches!(n_digits, 3 | 6).then_some(n_digits)
}

fn decode_base64(text: &[u8], alphabet: &[u8; 64], padded: bool) -> Result<Vec<u8>, DecodeError> {
    let corrupt = |at: usize| Err(DecodeError::Corrupt { base: 64, at });
    let mut out = Vec::with_capacity(text.len() * 3 / 4 + 3);
    let mut bits = 0u32;
    let mut n_digits = 0;

    for (at, byte) in text.iter().enumerate() {
        if let Some(digit) = alphabet.iter().position(|c| c == byte) {
            bits = bits << 6 | digit as u32;
            n_digits += 1;
            if n_digits == 4 {
                push_base64_group(&mut out, bits, n_digits);
                bits = 0;
                n_digits = 0;
            }
            continue;
        }
        if is_line_end(byte) {
            continue;
        }

        let is_padding = padded && *byte == b'=' && n_digits >= 2;
        if !is_padding {
            return corrupt(at);
        }
        if let Some(bad) = base64_padding_error(text, at + 1, n_digits) {
            return corrupt(bad);
        }
        push_base64_group(&mut out, bits, n_digits);
        return Ok(out);
    }

    // The text has ended without padding.
    if n_digits == 0 {
        return Ok(out);
    }
    if n_digits == 1 || padded {
        return corrupt(text.len() - n_digits);
    }
    push_base64_group(&mut out, bits, n_digits);
    Ok(out)
}

/// Appends the bytes of a group of two to four base64 digits, which are the low bits of `bits`.
fn push_base64_group(out: &mut Vec<u8>, bits: u32, n_digits: usize) {
    let bits = bits << (6 * (4 - n_digits) + 8);
    out.extend_from_slice(&bits.to_be_bytes()[..n_digits - 1]);
}

/// Checks the text from `start`, which follows a group of `n_digits` digits and the first `=`. If
/// it is invalid, returns the position that Go reports.
fn base64_padding_error(text: &[u8], start: usize, n_digits: usize) -> Option<usize> {
    let skip_line_ends = |mut at: usize| {
        while text.get(at).is_some_and(is_line_end) {
            at += 1;
        }
        at
    };

    let mut at = skip_line_ends(start);
    if n_digits == 2 {
        match text.get(at) {
            None => return Some(text.len()),
            Some(b'=') => at = skip_line_ends(at + 1),
            Some(_) => return Some(at - 1),
        }
    }

    (at < text.len()).then_some(at)
}

fn decode_emoji(text: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let text = crate::go::query::lossy(text);
    let mut out = Vec::with_capacity(text.len() / 4);
    for (at, c) in text.char_indices() {
        match multibase::decode(format!("🚀{c}")) {
            Ok((_, bytes)) => out.extend(bytes),
            Err(_) => return Err(DecodeError::Emoji { at, found: c }),
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_base_agrees_with_the_multibase_crate() -> Result<(), multibase::Error> {
        use multibase::Base;
        let inputs: Vec<Vec<u8>> = (0..60)
            .map(|n| {
                (0..n)
                    .map(|i| (i * 37 + n * 11) as u8)
                    .skip(n % 3)
                    .collect()
            })
            .collect();
        let bases = [
            Base::Base2,
            Base::Base16Lower,
            Base::Base16Upper,
            Base::Base32Lower,
            Base::Base32Upper,
            Base::Base32PadLower,
            Base::Base32PadUpper,
            Base::Base32HexLower,
            Base::Base32HexPadLower,
            Base::Base36Lower,
            Base::Base36Upper,
            Base::Base58Btc,
            Base::Base58Flickr,
            Base::Base64,
            Base::Base64Pad,
            Base::Base64Url,
            Base::Base64UrlPad,
            Base::Base256Emoji,
        ];
        for base in bases {
            for input in inputs.iter().filter(|input| !input.is_empty()) {
                let text = multibase::encode(base, input);
                assert_eq!(decode(text.as_bytes()), Ok(input.clone()), "{text}");
            }
        }
        for input in inputs
            .iter()
            .chain([&vec![0, 0, 0], &vec![0, 0, 1], &vec![255; 90]])
        {
            let mut text = Text::new();
            text.push_base58(input);
            assert_eq!(*text, *Base::Base58Btc.encode(input));
            let mut text = Text::new();
            text.push_base32(b'b', input);
            assert_eq!(*text, *multibase::encode(Base::Base32Lower, input));
        }
        Ok(())
    }

    #[test]
    fn invalid_character_errors_match_go() {
        let cases = [
            ("abc", "selected encoding not supported"),
            ("h123", "selected encoding not supported"),
            ("é", "selected encoding not supported"),
            ("fxo", "encoding/hex: invalid byte: U+0078 'x'"),
            ("f0", "encoding/hex: odd length hex string"),
            ("f0\n", "encoding/hex: invalid byte: U+000A"),
            ("bab1", "illegal base32 data at input byte 2"),
            ("caa", "illegal base32 data at input byte 0"),
            ("zz0", "invalid base58 digit ('0')"),
            ("zé", "high-bit set on invalid digit"),
            ("ma*", "illegal base64 data at input byte 1"),
            ("ma", "illegal base64 data at input byte 0"),
            ("Maa", "illegal base64 data at input byte 0"),
            ("k*", "invalid base36 character ('*')"),
            (
                "🚀a",
                "illegal base256emoji data at input byte 0, char: 'a'",
            ),
            (
                "012",
                "error while conversion: strconv.ParseInt: parsing \"00000012\": invalid syntax",
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(
                decode(input.as_bytes()).unwrap_err().to_string(),
                expected,
                "{input}"
            );
        }
    }
}
