//! A minimal reader and writer for the protobuf wire format.
//!
//! It serves the formats that must match Go's exactly, which `prost` cannot promise: dag-pb writes
//! its fields out of numerical order and rejects other orders, and the errors have Go's words. It
//! also decodes by borrowing from the block. Other messages use `prost`, unless their file says why
//! not.

/// Maximum nesting depth of protobuf groups that the reader skips.
const MAX_GROUP_DEPTH: usize = 32;

/// A protobuf decoding error. The messages match those of the Go decoders.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The message ends inside a field.
    #[error("unexpected EOF")]
    Cut,
    #[error("varint overflow")]
    Overflow,
    #[error("invalid field number {0}")]
    Number(u64),
    #[error("invalid wireType {0}")]
    WireType(u8),
    #[error("groups nested deeper than {MAX_GROUP_DEPTH}")]
    Nested,
}

/// The undecoded value of a protobuf field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    /// A fixed-width protobuf number: four or eight bytes, little-endian.
    Fixed(&'a [u8]),
    /// A group, whose content is skipped because no supported message uses groups.
    Group,
}

/// Reads the fields of a protobuf message in order. The caller is responsible for ignoring unknown
/// fields.
pub struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    pub fn new(message: &'a [u8]) -> Self {
        Self { rest: message }
    }

    /// Returns the unread part of the message.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The next field's number and value, or `None` at the end of the message.
    #[allow(
        clippy::should_implement_trait,
        reason = "`Result<Option<_>>` lets callers use `?` in a loop"
    )]
    #[inline]
    pub fn next(&mut self) -> Result<Option<(u32, Value<'a>)>, Error> {
        let Some((number, wire_type)) = self.tag()? else {
            return Ok(None);
        };
        Ok(Some((number, self.value(number, wire_type)?)))
    }

    /// Reads the next field's number and wire type. Call [`value`](Self::value) next.
    #[inline]
    pub fn tag(&mut self) -> Result<Option<(u32, u8)>, Error> {
        if self.rest.is_empty() {
            return Ok(None);
        }

        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3)
            .ok()
            .filter(|n| (1..1 << 29).contains(n));
        let number = number.ok_or(Error::Number(tag >> 3))?;
        Ok(Some((number, (tag & 7) as u8)))
    }

    /// Reads the field value that follows a tag.
    #[inline]
    pub fn value(&mut self, number: u32, wire_type: u8) -> Result<Value<'a>, Error> {
        self.value_within(number, wire_type, 0)
    }

    #[inline]
    fn value_within(
        &mut self,
        number: u32,
        wire_type: u8,
        depth: usize,
    ) -> Result<Value<'a>, Error> {
        match wire_type {
            0 => Ok(Value::Varint(self.varint()?)),
            1 => Ok(Value::Fixed(self.take(8)?)),
            2 => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                Ok(Value::Bytes(self.take(length)?))
            }
            3 => self.skip_group(number, depth + 1),
            5 => Ok(Value::Fixed(self.take(4)?)),
            other => Err(Error::WireType(other)),
        }
    }

    #[cold]
    fn skip_group(&mut self, group: u32, depth: usize) -> Result<Value<'a>, Error> {
        if depth > MAX_GROUP_DEPTH {
            return Err(Error::Nested);
        }

        loop {
            match self.tag()?.ok_or(Error::Cut)? {
                (number, 4) if number == group => return Ok(Value::Group),
                (number, wire_type) => self.value_within(number, wire_type, depth)?,
            };
        }
    }

    /// Reads a varint without a tag, as found in packed fields.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, Error> {
        if let [first, rest @ ..] = self.rest
            && *first < 0x80
        {
            self.rest = rest;
            return Ok(u64::from(*first));
        }

        let mut number = 0u64;
        for (i, byte) in self.rest.iter().enumerate().take(10) {
            if i == 9 && *byte > 1 {
                break;
            }
            number |= u64::from(byte & 0x7f) << (7 * i);
            if *byte < 0x80 {
                self.rest = &self.rest[i + 1..];
                return Ok(number);
            }
        }

        Err(if self.rest.len() < 10 {
            Error::Cut
        } else {
            Error::Overflow
        })
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        let (head, rest) = self.rest.split_at_checked(length).ok_or(Error::Cut)?;
        self.rest = rest;
        Ok(head)
    }
}

/// Returns the encoded length of a varint in bytes.
pub const fn varint_len(number: u64) -> usize {
    (64 - (number | 1).leading_zeros() as usize).div_ceil(7)
}

pub fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Returns the encoded length of a `bytes` field, including its one-byte tag (field numbers 1 to
/// 15).
pub const fn bytes_field_len(length: usize) -> usize {
    1 + varint_len(length as u64) + length
}

/// Writes the tag and length of a `bytes` field (field numbers 1 to 15). The caller appends the
/// content.
pub fn put_bytes_head(out: &mut Vec<u8>, field: u8, length: usize) {
    out.push(field << 3 | 2);
    put_varint(out, length as u64);
}

pub fn put_bytes(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    put_bytes_head(out, field, bytes.len());
    out.extend_from_slice(bytes);
}

/// Writes a `bytes` field unless it is empty.
pub fn put_bytes_if_any(out: &mut Vec<u8>, field: u8, bytes: &[u8]) {
    if !bytes.is_empty() {
        put_bytes(out, field, bytes);
    }
}

/// Writes a varint field (field numbers 1 to 15).
pub fn put_number(out: &mut Vec<u8>, field: u8, number: u64) {
    out.push(field << 3);
    put_varint(out, number);
}

/// Writes a varint field unless it is zero.
pub fn put_number_if_any(out: &mut Vec<u8>, field: u8, number: u64) {
    if number != 0 {
        put_number(out, field, number);
    }
}

/// Writes a zigzag-encoded `sint32` field unless it is zero. Wider values are truncated, as in the
/// Go implementation.
pub fn put_sint32_if_any(out: &mut Vec<u8>, field: u8, number: i64) {
    let number = number as i32;
    put_number_if_any(out, field, u64::from((number << 1 ^ number >> 31) as u32));
}

/// Decodes a zigzag-encoded `sint32` value.
pub fn sint32(number: u64) -> i64 {
    let number = number as u32;
    i64::from((number >> 1) as i32 ^ -((number & 1) as i32))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(message: &[u8]) -> Result<Vec<(u32, Value<'_>)>, Error> {
        let mut reader = Fields::new(message);
        let mut found = Vec::new();
        while let Some(field) = reader.next()? {
            found.push(field);
        }
        Ok(found)
    }

    #[test]
    fn every_wire_type_is_read_or_skipped() {
        let message = hex::decode("08960112026869190102030405060708253132333433080134").unwrap();
        assert_eq!(
            fields(&message[..21]).unwrap(),
            [
                (1, Value::Varint(150)),
                (2, Value::Bytes(b"hi")),
                (3, Value::Fixed(&[1, 2, 3, 4, 5, 6, 7, 8])),
                (4, Value::Fixed(b"1234"))
            ]
        );
        assert_eq!(fields(&message).unwrap().len(), 5);
    }

    #[test]
    fn bad_messages_are_errors() {
        for bad in [
            "00",
            "0a05aa",
            "08",
            "08ffffffffffffffffff02",
            "0f",
            "13",
            "0affffffffffffffffff01",
        ] {
            assert!(fields(&hex::decode(bad).unwrap()).is_err(), "{bad}");
        }
        assert!(fields(&[0x0b; 1000]).is_err());
    }

    #[test]
    fn integers_round_trip() {
        for number in [0i64, 1, -1, 2, i64::from(i32::MAX), i64::from(i32::MIN)] {
            let mut out = Vec::new();
            put_sint32_if_any(&mut out, 1, number);
            let read = fields(&out).unwrap();
            let back = read.first().map_or(0, |(_, value)| match value {
                Value::Varint(n) => sint32(*n),
                _ => panic!("not a number"),
            });
            assert_eq!(back, number);
        }
        for number in [0u64, 127, 128, 16383, 16384, u64::MAX] {
            let mut out = Vec::new();
            put_varint(&mut out, number);
            assert_eq!(out.len(), varint_len(number));
        }
    }
}
