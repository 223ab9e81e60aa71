//! Reading and writing of the few shapes that the format is made of: whole numbers, ids and texts.
//!
//! A number takes seven bits per byte, the low ones first; signed numbers are folded first, so that small ones of
//! either sign stay short. A tenant takes 16 bytes, or the 4 that programs before [`super::WIDE`] wrote. A reader never allocates before it has seen that the bytes are there. Rejected: a general
//! serialiser, whose names of fields or of types would weigh more than the numbers.

use anthill_contracts::knowledge::signal::Origin;

use super::{Flaw, WIDE};

/// What is left of some bytes.
#[derive(Debug, Clone, Copy)]
pub struct ByteReader<'a> {
    rest: &'a [u8],
    /// Whether tenants take 4 bytes.
    is_short: bool,
}

impl<'a> ByteReader<'a> {
    /// Reads from the start of these bytes.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_short: false,
        }
    }

    /// Reads from the start of these bytes, which a program of this version wrote.
    pub const fn of_version(bytes: &'a [u8], version: u8) -> Self {
        Self {
            rest: bytes,
            is_short: version < WIDE,
        }
    }

    /// Reads from the start of bytes that were taken out of these.
    #[must_use]
    pub const fn within(&self, bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_short: self.is_short,
        }
    }

    /// How many bytes are left.
    pub const fn left(&self) -> usize {
        self.rest.len()
    }

    /// Whether none is left.
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next `count` bytes.
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Flaw> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or(Flaw::Cut)?;
        self.rest = rest;
        Ok(taken)
    }

    /// The next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Flaw> {
        let (taken, rest) = self.rest.split_first_chunk::<N>().ok_or(Flaw::Cut)?;
        self.rest = rest;
        Ok(*taken)
    }

    /// The next byte.
    pub fn byte(&mut self) -> Result<u8, Flaw> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    /// A number of at most ten bytes.
    pub fn number(&mut self) -> Result<u64, Flaw> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(Flaw::Damaged);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(Flaw::Damaged)
    }

    /// A number that has to fit a smaller type.
    pub fn small<T: TryFrom<u64>>(&mut self) -> Result<T, Flaw> {
        T::try_from(self.number()?).map_err(|_| Flaw::Damaged)
    }

    /// A number that may be negative.
    pub fn signed(&mut self) -> Result<i64, Flaw> {
        let folded = self.number()?;
        Ok((folded >> 1).cast_signed() ^ -((folded & 1).cast_signed()))
    }

    /// A count of things of at least `size` bytes each: never more than can follow.
    pub fn count(&mut self, size: usize, most: usize) -> Result<usize, Flaw> {
        let count: usize = self.small()?;
        if count > most {
            return Err(Flaw::TooLarge);
        }
        if count.saturating_mul(size.max(1)) > self.left() {
            return Err(Flaw::Cut);
        }
        Ok(count)
    }

    /// The number of a tenant. A short one is taken for what it is; see [`crate::facts::short`].
    pub fn tenant(&mut self) -> Result<u128, Flaw> {
        if self.is_short {
            return Ok(u32::from_be_bytes(self.array()?).into());
        }
        Ok(u128::from_be_bytes(self.array()?))
    }

    /// An origin.
    pub fn origin(&mut self) -> Result<Origin, Flaw> {
        Ok(Origin {
            tenant: self.tenant()?,
            node: u64::from_be_bytes(self.array()?),
        })
    }

    /// Bytes that an origin takes.
    pub const fn origin_bytes(&self) -> usize {
        if self.is_short { 4 + 8 } else { 16 + 8 }
    }

    /// A text of at most `most` bytes.
    pub fn text(&mut self, most: usize) -> Result<String, Flaw> {
        let count = self.count(1, most)?;
        let bytes = self.take(count)?;
        std::str::from_utf8(bytes)
            .map(str::to_owned)
            .map_err(|_| Flaw::Damaged)
    }
}

/// Writes a number in seven bits a byte, the lowest first.
pub fn put_number(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// Writes a number that may be negative, in zigzag form.
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_number(out, (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned());
}

/// Writes a count or length.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    put_number(out, count as u64);
}

/// Writes an origin, in the order of their numbers.
pub fn put_origin(out: &mut Vec<u8>, origin: Origin) {
    out.extend_from_slice(&origin.tenant.to_be_bytes());
    out.extend_from_slice(&origin.node.to_be_bytes());
}

/// Writes a text behind its length.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    put_count(out, text.len());
    out.extend_from_slice(text.as_bytes());
}
