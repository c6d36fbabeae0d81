//! Messages with a varint length prefix, as libp2p's small protocols send them.

use std::io;

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use prost::Message;

/// Longest length prefix. Four bytes suffice for 256 MiB.
const MAX_PREFIX_BYTES: usize = 4;

pub(super) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Message,
) -> io::Result<()> {
    let bytes = message.encode_length_delimited_to_vec();
    stream.write_all(&bytes).await?;
    stream.flush().await
}

/// Writes one message that is encoded already.
pub(super) async fn write_bytes(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(MAX_PREFIX_BYTES + message.len());
    prost::encode_length_delimiter(message.len(), &mut bytes).map_err(io::Error::other)?;
    bytes.extend_from_slice(message);

    stream.write_all(&bytes).await?;
    stream.flush().await
}

pub(super) async fn read<M: Message + Default>(
    stream: &mut (impl AsyncRead + Unpin),
    max_bytes: usize,
) -> io::Result<M> {
    let bytes = read_bytes(stream, max_bytes).await?;
    M::decode(bytes.as_slice()).map_err(io::Error::other)
}

/// Reads one message. Memory grows with the bytes that arrive, not with the announced length.
pub(super) async fn read_bytes(
    stream: &mut (impl AsyncRead + Unpin),
    max_bytes: usize,
) -> io::Result<Vec<u8>> {
    let mut prefix = Vec::new();
    while prefix.len() < MAX_PREFIX_BYTES && prefix.last().is_none_or(|byte| *byte >= 0x80) {
        let mut byte = [0];
        stream.read_exact(&mut byte).await?;
        prefix.extend(byte);
    }

    let length = prost::decode_length_delimiter(prefix.as_slice()).map_err(io::Error::other)?;
    if length > max_bytes {
        let reason = format!("a message has {length} bytes, and the limit is {max_bytes}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }

    let mut message = Vec::new();
    stream.take(length as u64).read_to_end(&mut message).await?;
    if message.len() < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_complete_message_within_the_limit_is_read() {
        let check = async |mut bytes: &[u8]| read_bytes(&mut bytes, 2).await.ok();

        assert_eq!(check(&[2, 7, 8, 9]).await, Some(vec![7, 8]));
        assert_eq!(check(&[0]).await, Some(vec![]));
        assert_eq!(check(&[2, 7]).await, None);
        assert_eq!(check(&[3, 7, 8, 9]).await, None);
        assert_eq!(check(&[0xff; 12]).await, None);
    }
}
