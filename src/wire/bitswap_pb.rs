//! Bitswap messages: wantlists, blocks and block presences. Go: boxo
//! `bitswap/message/pb/message.proto`.
//!
//! Decoding is zero-copy: [`Message`] validates the bytes once and parses its parts again on each
//! iteration. Encoding produces the same bytes as the Go implementation, including the length
//! prefix.

use super::Error;
use super::pb::{
    Fields, Value, bytes_field_len, malformed, put_bytes, put_bytes_head, put_number_if_any,
    put_varint, varint_len,
};

/// Maximum size of a bitswap message that Go peers accept.
pub const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Maximum size of a block: the message size limit minus an empty wantlist, the field headers and a
/// four-byte CID prefix. Go peers have no other limit on blocks. A longer prefix lowers the limit;
/// see [`max_block_bytes`](cluster_types::max_block_bytes).
pub const MAX_BLOCK_BYTES: usize = MAX_MESSAGE_BYTES - 18;

/// Maximum length of a wanted CID that Go peers respond to.
pub const MAX_CID_BYTES: usize = 168;

/// Minimum length of a CID: one byte each for version, codec, hash code and digest length.
const MIN_CID_BYTES: usize = 4;

/// The type of a wantlist entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Want {
    /// WANT_BLOCK, which requests the block itself.
    #[default]
    Block,
    /// WANT_HAVE, which asks whether the peer has the block.
    Have,
}

/// An entry of a wantlist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The bytes of the wanted CID, which may not be a valid CID.
    pub cid: &'a [u8],
    /// The sender's priority for the want. Higher values are more urgent.
    pub priority: i32,
    /// Whether the entry cancels an earlier want.
    pub is_cancelled: bool,
    /// Whether the block or only its presence is requested.
    pub want: Want,
    /// Whether a peer without the block should answer DONT_HAVE.
    pub wants_dont_have: bool,
}

/// A validated bitswap message that borrows the received bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    bytes: &'a [u8],
    /// Whether the wantlist replaces the sender's previous wantlist.
    pub is_full: bool,
    /// Total size of the blocks that the sender has queued for later messages.
    pub pending_bytes: i32,
}

/// One item of a bitswap message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part<'a> {
    /// A wantlist entry.
    Entry(Entry<'a>),
    /// A bitswap 1.0 block, which has no CID prefix and is identified by its CIDv0.
    OldBlock(&'a [u8]),
    /// A block with the prefix of its CID.
    Block {
        /// The CID without its digest: version, codec, hash code and digest length.
        prefix: &'a [u8],
        /// The bytes of the block.
        data: &'a [u8],
    },
    /// A HAVE or DONT_HAVE response.
    Presence {
        /// The bytes of the block's CID.
        cid: &'a [u8],
        /// True for HAVE, false for DONT_HAVE.
        has: bool,
    },
}

impl<'a> Message<'a> {
    /// Validates a message. `bytes` must not include the length prefix.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Error> {
        let mut message = Self {
            bytes,
            is_full: false,
            pending_bytes: 0,
        };

        let mut fields = Fields::new(bytes);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(wantlist)) => message.read_wantlist(wantlist)?,
                (3, Value::Bytes(block)) => drop(decode_block(block)?),
                (4, Value::Bytes(presence)) => drop(decode_presence(presence)?),
                (5, Value::Varint(pending)) => message.pending_bytes = pending as i32,
                _ => {}
            }
        }

        Ok(message)
    }

    /// Validates the entries of a wantlist, and notes whether it is a full one.
    fn read_wantlist(&mut self, wantlist: &[u8]) -> Result<(), Error> {
        let mut fields = Fields::new(wantlist);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(entry)) => drop(decode_entry(entry)?),
                (2, Value::Varint(full)) => self.is_full = full != 0,
                _ => {}
            }
        }
        Ok(())
    }

    /// Iterates over the parts of the message in wire order.
    pub fn parts(&self) -> impl Iterator<Item = Part<'a>> + use<'a> {
        let mut fields = Fields::new(self.bytes);
        let mut wantlist = Fields::new(&[]);

        // `decode` has validated the bytes, so parsing cannot fail here.
        std::iter::from_fn(move || {
            loop {
                while let Ok(Some(line)) = wantlist.next() {
                    if let (1, Value::Bytes(entry)) = line {
                        return decode_entry(entry).ok();
                    }
                }

                match fields.next().ok()?? {
                    (1, Value::Bytes(lines)) => wantlist = Fields::new(lines),
                    (2, Value::Bytes(block)) => return Some(Part::OldBlock(block)),
                    (3, Value::Bytes(block)) => return decode_block(block).ok(),
                    (4, Value::Bytes(presence)) => return decode_presence(presence).ok(),
                    _ => {}
                }
            }
        })
    }
}

fn decode_entry(message: &[u8]) -> Result<Part<'_>, Error> {
    let mut entry = Entry {
        cid: &[],
        priority: 0,
        is_cancelled: false,
        want: Want::Block,
        wants_dont_have: false,
    };

    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(cid)) => entry.cid = cid,
            (2, Value::Varint(priority)) => entry.priority = priority as i32,
            (3, Value::Varint(cancelled)) => entry.is_cancelled = cancelled != 0,
            (4, Value::Varint(want)) => {
                entry.want = if want == 0 { Want::Block } else { Want::Have };
            }
            (5, Value::Varint(wants)) => entry.wants_dont_have = wants != 0,
            _ => {}
        }
    }

    check_cid(entry.cid)?;
    Ok(Part::Entry(entry))
}

fn decode_block(message: &[u8]) -> Result<Part<'_>, Error> {
    let mut prefix: &[u8] = &[];
    let mut data: &[u8] = &[];

    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => prefix = bytes,
            (2, Value::Bytes(bytes)) => data = bytes,
            _ => {}
        }
    }

    if prefix.is_empty() {
        return Err(malformed(
            "bitswap: a block without the prefix of its CID".into(),
        ));
    }
    Ok(Part::Block { prefix, data })
}

fn decode_presence(message: &[u8]) -> Result<Part<'_>, Error> {
    let mut cid: &[u8] = &[];
    let mut has: bool = true;

    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => cid = bytes,
            (2, Value::Varint(kind)) => has = kind == 0,
            _ => {}
        }
    }

    check_cid(cid)?;
    Ok(Part::Presence { cid, has })
}

fn check_cid(cid: &[u8]) -> Result<(), Error> {
    if cid.len() < MIN_CID_BYTES {
        return Err(malformed(format!(
            "bitswap: {} bytes are no CID",
            cid.len()
        )));
    }
    Ok(())
}

/// Returns the encoded size of a number field, which is omitted if it is zero.
fn number_field_len(number: u64) -> usize {
    if number == 0 {
        0
    } else {
        1 + varint_len(number)
    }
}

/// Builds a bitswap message. Parts can be added in any order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Builder {
    wantlist: Vec<u8>,
    is_full: bool,
    old_blocks: Vec<u8>,
    blocks: Vec<u8>,
    presences: Vec<u8>,
    pending_bytes: i32,
}

impl Builder {
    /// Adds an entry to the wantlist.
    pub fn entry(&mut self, entry: &Entry<'_>) {
        let priority = i64::from(entry.priority) as u64;
        let mut length = bytes_field_len(entry.cid.len());
        length += number_field_len(priority);
        length += 2 * usize::from(entry.is_cancelled);
        length += 2 * usize::from(entry.want == Want::Have);
        length += 2 * usize::from(entry.wants_dont_have);

        let out = &mut self.wantlist;
        put_bytes_head(out, 1, length);
        put_bytes(out, 1, entry.cid);
        put_number_if_any(out, 2, priority);
        put_number_if_any(out, 3, u64::from(entry.is_cancelled));
        put_number_if_any(out, 4, u64::from(entry.want == Want::Have));
        put_number_if_any(out, 5, u64::from(entry.wants_dont_have));
    }

    /// Marks the wantlist as a full one, which replaces the previous wantlist.
    pub const fn full(&mut self) {
        self.is_full = true;
    }

    /// Adds a block and its CID prefix to the message.
    pub fn block(&mut self, prefix: &[u8], data: &[u8]) {
        put_bytes_head(
            &mut self.blocks,
            3,
            bytes_field_len(prefix.len()) + bytes_field_len(data.len()),
        );
        put_bytes(&mut self.blocks, 1, prefix);
        put_bytes(&mut self.blocks, 2, data);
    }

    /// Adds a block in the bitswap 1.0 format, without a CID prefix.
    pub fn old_block(&mut self, data: &[u8]) {
        put_bytes(&mut self.old_blocks, 2, data);
    }

    /// Adds a HAVE or DONT_HAVE response.
    pub fn presence(&mut self, cid: &[u8], has: bool) {
        let out = &mut self.presences;
        put_bytes_head(out, 4, bytes_field_len(cid.len()) + 2 * usize::from(!has));
        put_bytes(out, 1, cid);
        put_number_if_any(out, 2, u64::from(!has));
    }

    /// Sets how many bytes of blocks will follow in other messages.
    pub const fn pending_bytes(&mut self, n_bytes: i32) {
        self.pending_bytes = n_bytes;
    }

    /// Whether the message has no parts and is not marked as a full wantlist.
    pub const fn is_empty(&self) -> bool {
        self.wantlist.is_empty()
            && !self.is_full
            && self.old_blocks.is_empty()
            && self.blocks.is_empty()
            && self.presences.is_empty()
    }

    /// Encodes the message with its varint length prefix.
    pub fn build(self) -> Vec<u8> {
        let pending = i64::from(self.pending_bytes) as u64;
        let wantlist = self.wantlist.len() + 2 * usize::from(self.is_full);
        let length = bytes_field_len(wantlist)
            + self.old_blocks.len()
            + self.blocks.len()
            + self.presences.len()
            + number_field_len(pending);

        let mut out = Vec::with_capacity(varint_len(length as u64) + length);
        put_varint(&mut out, length as u64);
        // The Go implementation writes the wantlist field even if it is empty.
        put_bytes_head(&mut out, 1, wantlist);
        out.extend_from_slice(&self.wantlist);
        put_number_if_any(&mut out, 2, u64::from(self.is_full));
        out.extend_from_slice(&self.old_blocks);
        out.extend_from_slice(&self.blocks);
        out.extend_from_slice(&self.presences);
        put_number_if_any(&mut out, 5, pending);
        out
    }
}

impl From<&Message<'_>> for Builder {
    /// Creates a builder with all parts of `message`.
    fn from(message: &Message<'_>) -> Self {
        let mut builder = Self::default();
        if message.is_full {
            builder.full();
        }
        builder.pending_bytes(message.pending_bytes);

        for part in message.parts() {
            match part {
                Part::Entry(entry) => builder.entry(&entry),
                Part::OldBlock(data) => builder.old_block(data),
                Part::Block { prefix, data } => builder.block(prefix, data),
                Part::Presence { cid, has } => builder.presence(cid, has),
            }
        }
        builder
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use serde_json::Value as Json;

    use super::*;

    fn recorded() -> Vec<(Vec<u8>, Json)> {
        let text = include_str!("../../fixtures/wire/bitswap.json");
        let mut recording: Json = serde_json::from_str(text).unwrap();
        let messages = recording["messages"].as_array_mut().unwrap();
        messages
            .iter_mut()
            .map(|message| {
                (
                    hex::decode(message["frame"].as_str().unwrap()).unwrap(),
                    message["decoded"].take(),
                )
            })
            .collect()
    }

    fn rebuilt(message: &Message<'_>) -> Vec<u8> {
        Builder::from(message).build()
    }

    fn framed(message: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        put_varint(&mut frame, message.len() as u64);
        frame.extend_from_slice(message);
        frame
    }

    #[test]
    fn recorded_messages_are_read_and_written_byte_for_byte() {
        let cid = |bytes: &[u8]| cluster_types::Cid::try_from(bytes).unwrap().to_string();
        let recorded = recorded();
        assert_eq!(recorded.len(), 24);
        for (frame, decoded) in recorded {
            let message = Message::decode(&frame).unwrap();
            assert_eq!(rebuilt(&message), framed(&frame));
            let mut entries = Vec::new();
            let mut blocks = Vec::new();
            for part in message.parts() {
                match part {
                    Part::Entry(entry) => entries.push(serde_json::json!({
                        "cancel": entry.is_cancelled,
                        "cid": cid(entry.cid),
                        "priority": entry.priority,
                        "send_dont_have": entry.wants_dont_have,
                        "want_type": format!("{:?}", entry.want),
                    })),
                    Part::Block { prefix, data } => blocks.push(serde_json::json!({
                        "prefix": hex::encode(prefix), "data": hex::encode(data),
                    })),
                    other => panic!("not recorded: {other:?}"),
                }
            }
            let mut read =
                serde_json::json!({ "wantlist": { "entries": entries, "full": message.is_full } });
            if !blocks.is_empty() {
                read["payload"] = blocks.into();
            }
            assert_eq!(read, decoded);
        }
    }

    #[test]
    fn every_field_survives_a_round_trip() {
        let cid = hex::decode("01701220")
            .unwrap()
            .into_iter()
            .chain([7; 32])
            .collect::<Vec<_>>();
        let mut builder = Builder::default();
        assert!(builder.is_empty());
        let entry = Entry {
            cid: &cid,
            priority: -1,
            is_cancelled: true,
            want: Want::Have,
            wants_dont_have: true,
        };
        builder.entry(&entry);
        builder.full();
        builder.old_block(b"old");
        builder.block(&cid[..4], b"new");
        builder.block(&cid[..4], b"");
        builder.presence(&cid, true);
        builder.presence(&cid, false);
        builder.pending_bytes(-7);
        let frame = builder.clone().build();
        let message = Message::decode(&frame[2..]).unwrap();
        assert!(message.is_full);
        assert_eq!(message.pending_bytes, -7);
        assert_eq!(
            message.parts().collect::<Vec<_>>(),
            [
                Part::Entry(entry),
                Part::OldBlock(b"old"),
                Part::Block {
                    prefix: &cid[..4],
                    data: b"new"
                },
                Part::Block {
                    prefix: &cid[..4],
                    data: b""
                },
                Part::Presence {
                    cid: &cid,
                    has: true
                },
                Part::Presence {
                    cid: &cid,
                    has: false
                },
            ]
        );
        assert_eq!(rebuilt(&message), frame);
        // An empty message still has a wantlist field when encoded.
        assert_eq!(Builder::default().build(), [2, 10, 0]);
        assert_eq!(Message::decode(&[]).unwrap().parts().count(), 0);
    }

    #[test]
    fn messages_without_valid_cid_are_rejected() {
        for (message, word) in [
            ("0a020a00", "0 bytes are no CID"),
            ("0a070a050a03017012", "3 bytes are no CID"),
            ("1a03120161", "without the prefix"),
            ("22021001", "0 bytes are no CID"),
            ("0a05", "unexpected EOF"),
            ("0a030a0a01", "unexpected EOF"),
        ] {
            let error = Message::decode(&hex::decode(message).unwrap())
                .unwrap_err()
                .to_string();
            assert!(error.contains(word), "{message}: {error}");
        }
    }

    #[test]
    fn mutated_messages_are_rejected_or_round_trip() {
        let mut random = StdRng::seed_from_u64(0x6b17);
        let mut seeds: Vec<Vec<u8>> = recorded().into_iter().map(|(frame, _)| frame).collect();
        let mut all = Builder::default();
        all.full();
        all.old_block(&[1; 40]);
        all.block(&[1, 0x70, 0x12, 0x20], &[2; 40]);
        all.presence(&[1, 0x55, 0, 1, 9], false);
        all.pending_bytes(300);
        seeds.push(all.build()[2..].to_vec());
        let mut n_read = 0;
        let mut n_refused = 0;
        for _ in 0..60_000 {
            let mut bytes = seeds[random.random_range(0..seeds.len())].clone();
            for _ in 0..random.random_range(1..6) {
                let at = random.random_range(0..bytes.len());
                match random.random_range(0..5) {
                    0 => bytes[at] = random.random(),
                    1 => bytes[at] ^= 1 << random.random_range(0..8),
                    2 => bytes.truncate(at.max(1)),
                    3 => bytes.insert(at, random.random()),
                    _ => {
                        let piece = bytes[at..].to_vec();
                        bytes.extend_from_slice(&piece);
                    }
                }
            }
            match Message::decode(&bytes) {
                Err(_) => n_refused += 1,
                Ok(message) => {
                    n_read += 1;
                    // Re-encoding a decoded message must preserve its parts, and must be
                    // idempotent.
                    let again = rebuilt(&message);
                    let start = again.iter().position(|byte| *byte < 0x80).unwrap() + 1;
                    let second = Message::decode(&again[start..]).unwrap();
                    assert_eq!(
                        (second.is_full, second.pending_bytes),
                        (message.is_full, message.pending_bytes)
                    );
                    assert_eq!(second.parts().count(), message.parts().count());
                    assert_eq!(rebuilt(&second), again);
                }
            }
        }
        assert!(
            n_read > 5_000 && n_refused > 5_000,
            "{n_read} read, {n_refused} refused"
        );
    }
}
