//! Blocks sent to other peers during an add. Go: `api/types.go`, `NodeWithMeta`.

use bytes::Bytes;
use cluster_types::Block;

use super::Error;
use super::msgpack::{Reader, Writer};

const KEYS: [&str; 3] = ["d", "c", "s"];

/// Encodes a block. The cumulative size field (`s`) is omitted, because no receiver reads it.
pub fn encode(block: &Block) -> Vec<u8> {
    let mut out = Writer::new();
    let mut record = out.record();
    record.bytes("d", &block.data);
    record.cid("c", Some(&block.cid));
    record.end();
    out.into_bytes()
}

/// Decodes a block. The block's data shares the buffer of `message`.
pub fn decode(message: &Bytes) -> Result<Block, Error> {
    let mut data = Bytes::new();
    let mut cid = None;

    Reader::new(message).record(&KEYS, |r, index| {
        match index {
            0 => {
                data = match r.raw()? {
                    None => Bytes::new(),
                    Some(std::borrow::Cow::Borrowed(slice)) => message.slice_ref(slice),
                    Some(std::borrow::Cow::Owned(bytes)) => bytes.into(),
                }
            }
            1 => cid = r.cid()?,
            _ => drop(r.uint()?),
        }
        Ok(())
    })?;

    Ok(Block {
        cid: cid.ok_or(Error::BlockWithoutCid)?,
        data,
        is_spare: false,
    })
}
