//! Pebble's columnar blocks, which tables have from version 5 on. Pebble 2.1.5, `sstable/colblk`.

use crate::bytes::{Reader, ends_early, le};
use crate::error::{Decoded, damaged, require};

// The data types of columns.
const BITMAP: u8 = 1;
const NUMBERS: u8 = 2;
const SLICES: u8 = 3;
const PREFIXED_SLICES: u8 = 4;

/// The bit in the encoding byte of a number column that announces a base, which is added to each
/// number.
const HAS_BASE: u8 = 0x80;

/// A block whose header has been decoded.
pub(crate) struct Columns<'a> {
    block: &'a [u8],
    /// The type and the offset of each column, in five bytes.
    headers: &'a [u8],
    pub(crate) n_rows: u64,
}

impl<'a> Columns<'a> {
    /// Decodes the header, which follows `n_custom_bytes` that depend on the kind of block.
    pub(crate) fn decode(block: &'a [u8], n_custom_bytes: u64, n_columns: u64) -> Decoded<Self> {
        let mut reader = Reader::at(block, n_custom_bytes)?;
        let version = reader.byte()?;
        let n_found = reader.le(2)?;
        let n_rows = reader.le(4)?;

        require(
            version == 1 && n_found == n_columns,
            "a block has unexpected columns",
        )?;
        // Columns of equal numbers take no space, but every row has a key or an offset that does.
        require(n_rows <= block.len() as u64, "a block has too many rows")?;

        Ok(Self {
            block,
            headers: reader.take(5 * n_columns)?,
            n_rows,
        })
    }

    fn column(&self, index: u64, data_type: u8) -> Decoded<Reader<'a>> {
        let mut header = Reader::at(self.headers, 5 * index)?;
        require(
            header.byte()? == data_type,
            "a column has an unexpected type",
        )?;
        Reader::at(self.block, header.le(4)?)
    }

    /// Skips the padding that aligns the next value within the block.
    fn align(&self, reader: &mut Reader<'a>, width: u64) -> Decoded<()> {
        let offset = (self.block.len() - reader.rest.len()) as u64;
        reader
            .take(offset.next_multiple_of(width.max(1)) - offset)
            .map(drop)
    }

    fn read_numbers(&self, reader: &mut Reader<'a>, n_numbers: u64) -> Decoded<Numbers<'a>> {
        let encoding = reader.byte()?;
        let base = if encoding & HAS_BASE == 0 {
            0
        } else {
            reader.le(8)?
        };

        let width = encoding & !HAS_BASE;
        require(
            matches!(width, 0 | 1 | 2 | 4 | 8),
            "a column has an unknown encoding",
        )?;

        self.align(reader, width.into())?;
        Ok(Numbers {
            base,
            width: width.into(),
            data: reader.take(n_numbers * u64::from(width))?,
        })
    }

    fn read_slices(&self, mut reader: Reader<'a>, n_slices: u64) -> Decoded<Slices<'a>> {
        Ok(Slices {
            offsets: self.read_numbers(&mut reader, n_slices + 1)?,
            data: reader.rest,
        })
    }

    pub(crate) fn numbers(&self, index: u64) -> Decoded<Numbers<'a>> {
        self.read_numbers(&mut self.column(index, NUMBERS)?, self.n_rows)
    }

    pub(crate) fn slices(&self, index: u64) -> Decoded<Slices<'a>> {
        self.read_slices(self.column(index, SLICES)?, self.n_rows)
    }

    pub(crate) fn prefixed_slices(&self, index: u64) -> Decoded<PrefixedSlices<'a>> {
        let mut reader = self.column(index, PREFIXED_SLICES)?;
        let bundle_rows = 1_u32
            .checked_shl(reader.byte()?.into())
            .ok_or_else(|| damaged("a bundle is too large"))?;
        let bundle_rows = u64::from(bundle_rows);

        let slices = self.read_slices(reader, self.n_rows + self.n_rows.div_ceil(bundle_rows))?;
        Ok(PrefixedSlices {
            slices,
            bundle_rows,
        })
    }

    /// Returns whether any row has its bit set in a bitmap column.
    pub(crate) fn has_any_bit(&self, index: u64) -> Decoded<bool> {
        let mut reader = self.column(index, BITMAP)?;
        let is_all_zero = reader.byte()? == 1;
        if is_all_zero {
            return Ok(false);
        }

        self.align(&mut reader, 8)?;
        Ok(reader
            .take(self.n_rows.div_ceil(8))?
            .iter()
            .any(|bits| *bits != 0))
    }
}

pub(crate) struct Numbers<'a> {
    base: u64,
    width: u64,
    data: &'a [u8],
}

impl Numbers<'_> {
    pub(crate) fn get(&self, row: u64) -> Decoded<u64> {
        let bytes = slice(self.data, row * self.width, (row + 1) * self.width)?;
        Ok(self.base.wrapping_add(le(bytes)))
    }
}

pub(crate) struct Slices<'a> {
    offsets: Numbers<'a>,
    data: &'a [u8],
}

impl<'a> Slices<'a> {
    pub(crate) fn get(&self, row: u64) -> Decoded<&'a [u8]> {
        slice(
            self.data,
            self.offsets.get(row)?,
            self.offsets.get(row + 1)?,
        )
    }
}

/// Keys that are stored as a prefix of the whole block, a prefix of each bundle of rows, and the
/// rest of each row.
pub(crate) struct PrefixedSlices<'a> {
    slices: Slices<'a>,
    bundle_rows: u64,
}

impl PrefixedSlices<'_> {
    /// Turns `key` from the key of the previous row into that of `row`.
    pub(crate) fn advance(&self, row: u64, key: &mut Vec<u8>) -> Decoded<()> {
        let bundle = row / self.bundle_rows * (self.bundle_rows + 1);
        let position = row % self.bundle_rows;
        let rest = self.slices.get(bundle + 1 + position)?;
        // Within a bundle, an empty rest repeats the previous key.
        if position == 0 || !rest.is_empty() {
            key.clear();
            key.extend_from_slice(slice(self.slices.data, 0, self.slices.offsets.get(0)?)?);
            key.extend_from_slice(self.slices.get(bundle)?);
            key.extend_from_slice(rest);
        }
        Ok(())
    }
}

fn slice(data: &[u8], start: u64, end: u64) -> Decoded<&[u8]> {
    let range = usize::try_from(start).ok().zip(usize::try_from(end).ok());
    range
        .and_then(|(start, end)| data.get(start..end))
        .ok_or_else(ends_early)
}
