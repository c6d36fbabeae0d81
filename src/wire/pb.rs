//! Protobuf helpers that report errors as this crate's [`Error`].

pub use base::protobuf::{
    Fields, Value, bytes_field_len, put_bytes, put_bytes_head, put_bytes_if_any, put_number_if_any,
    put_sint32_if_any, put_varint, sint32, varint_len,
};

use super::Error;

impl From<base::protobuf::Error> for Error {
    fn from(error: base::protobuf::Error) -> Self {
        malformed(error.to_string())
    }
}

pub fn malformed(message: String) -> Error {
    Error::Protobuf(message)
}

/// Decodes a string field, which proto3 requires to be valid UTF-8.
pub fn text<'a>(bytes: &'a [u8], field: &str) -> Result<&'a str, Error> {
    std::str::from_utf8(bytes).map_err(|_| malformed(format!("{field} is not UTF-8")))
}
