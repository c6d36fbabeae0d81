//! The database row that holds the current value of a key.

use store::{KvRead, Table};

use super::Effects;

/// A row of [`Table::Values`]: the priority (8 bytes, big endian), the length of a multihash (1
/// byte), the multihash of a DAG node that wrote the key, and the value. That DAG node's write
/// needs no separate row in [`Table::Adds`], so most keys occupy only one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row<'a> {
    /// Height of the DAG node that wrote the current value.
    pub priority: u64,
    /// Multihash of one DAG node that added the key. May be empty.
    pub add: &'a [u8],
    /// The current value of the key in the CRDT set.
    pub value: &'a [u8],
}

impl<'a> Row<'a> {
    /// Decodes a row of [`Table::Values`].
    pub fn parse(row: &'a [u8]) -> Result<Self, store::Error> {
        let parts = row.split_first_chunk::<8>().and_then(|(priority, rest)| {
            let (length, rest) = rest.split_first()?;
            let (add, value) = rest.split_at_checked(usize::from(*length))?;
            Some(Self {
                priority: u64::from_be_bytes(*priority),
                add,
                value,
            })
        });
        parts.ok_or_else(|| store::Error::Damaged {
            table: Table::Values.name(),
            message: "the row of a value is cut short".into(),
        })
    }

    /// Returns the sort key (DAG height, then value) that decides between values of the same key.
    /// The greatest wins.
    pub(super) fn rank(&self) -> (u64, &'a [u8]) {
        (self.priority, self.value)
    }

    /// Reads the row of `key`, if the key has a value.
    pub(super) fn read(key: &str, view: &'a dyn KvRead) -> Result<Option<Self>, store::Error> {
        view.get(Table::Values, key.as_bytes())?
            .map(Self::parse)
            .transpose()
    }

    pub(super) fn write(&self, key: &str, effects: &mut Effects) {
        let mut row = Vec::with_capacity(9 + self.add.len() + self.value.len());
        row.extend_from_slice(&self.priority.to_be_bytes());
        // The length fits into one byte, because callers store longer multihashes in `Table::Adds`
        // instead of this row.
        row.push(u8::try_from(self.add.len()).unwrap_or(0));
        row.extend_from_slice(self.add);
        row.extend_from_slice(self.value);

        effects.put(Table::Values, key.as_bytes().to_vec(), row);
    }
}
