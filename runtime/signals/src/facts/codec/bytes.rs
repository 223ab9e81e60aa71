//! The primitives of the binary format: integers, IDs and strings.
//!
//! Integers are LEB128 varints. Signed ones are zigzag-encoded first, so that small values of either sign stay short. A
//! tenant takes 16 bytes, or 4 in versions before [`super::WIDE_TENANT_VERSION`]. A reader never allocates before it has checked that
//! the input is long enough. A general serializer is not used, because its field or type names would be larger than the
//! numbers.

use anthill_contracts::knowledge::signal::FactOrigin;

use super::{FactDecodeError, WIDE_TENANT_VERSION};

/// A cursor over encoded bytes.
#[derive(Debug, Clone, Copy)]
pub struct ByteReader<'a> {
    rest: &'a [u8],
    /// Whether tenant IDs take 4 bytes.
    has_short_tenants: bool,
}

impl<'a> ByteReader<'a> {
    /// Creates a reader for the current format version.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            has_short_tenants: false,
        }
    }

    /// Creates a reader for bytes that were written in format `version`.
    pub const fn with_version(bytes: &'a [u8], version: u8) -> Self {
        Self {
            rest: bytes,
            has_short_tenants: version < WIDE_TENANT_VERSION,
        }
    }

    /// Creates a reader for `bytes` with the same format version as this one.
    #[must_use]
    pub const fn sub_reader(&self, bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            has_short_tenants: self.has_short_tenants,
        }
    }

    /// Returns the number of unread bytes.
    pub const fn remaining(&self) -> usize {
        self.rest.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next `count` bytes.
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], FactDecodeError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(count)
            .ok_or(FactDecodeError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    /// Reads the next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], FactDecodeError> {
        let (taken, rest) = self
            .rest
            .split_first_chunk::<N>()
            .ok_or(FactDecodeError::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    pub fn byte(&mut self) -> Result<u8, FactDecodeError> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    /// Reads a varint of at most ten bytes.
    pub fn varint(&mut self) -> Result<u64, FactDecodeError> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                return Err(FactDecodeError::Malformed);
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(FactDecodeError::Malformed)
    }

    /// Reads a varint that must fit in `T`.
    pub fn varint_as<T: TryFrom<u64>>(&mut self) -> Result<T, FactDecodeError> {
        T::try_from(self.varint()?).map_err(|_| FactDecodeError::Malformed)
    }

    /// Reads a zigzag-encoded varint.
    pub fn signed_varint(&mut self) -> Result<i64, FactDecodeError> {
        let folded = self.varint()?;
        Ok((folded >> 1).cast_signed() ^ -((folded & 1).cast_signed()))
    }

    /// Reads the length of a list whose items take at least `size` bytes each. Fails if it exceeds `most` or the
    /// remaining input.
    pub fn count(&mut self, size: usize, most: usize) -> Result<usize, FactDecodeError> {
        let count: usize = self.varint_as()?;
        if count > most {
            return Err(FactDecodeError::TooLarge);
        }
        if count.saturating_mul(size.max(1)) > self.remaining() {
            return Err(FactDecodeError::Truncated);
        }
        Ok(count)
    }

    /// Reads a numeric tenant ID. A legacy 32-bit ID is only zero-extended; see [`crate::facts::legacy_tenants`].
    pub fn tenant(&mut self) -> Result<u128, FactDecodeError> {
        if self.has_short_tenants {
            return Ok(u32::from_be_bytes(self.array()?).into());
        }
        Ok(u128::from_be_bytes(self.array()?))
    }

    pub fn origin(&mut self) -> Result<FactOrigin, FactDecodeError> {
        Ok(FactOrigin {
            tenant: self.tenant()?,
            node: u64::from_be_bytes(self.array()?),
        })
    }

    /// Returns the encoded size of an origin.
    pub const fn origin_len(&self) -> usize {
        if self.has_short_tenants { 4 + 8 } else { 16 + 8 }
    }

    /// Reads a length-prefixed string of at most `most` bytes.
    pub fn text(&mut self, most: usize) -> Result<String, FactDecodeError> {
        let count = self.count(1, most)?;
        let bytes = self.take(count)?;
        std::str::from_utf8(bytes)
            .map(str::to_owned)
            .map_err(|_| FactDecodeError::Malformed)
    }
}

/// Writes a LEB128 varint.
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// Writes a zigzag-encoded varint.
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_varint(out, (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned());
}

/// Writes a count or length.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    put_varint(out, count as u64);
}

/// Writes an origin in big-endian order, so that encoded origins sort numerically.
pub fn put_origin(out: &mut Vec<u8>, origin: FactOrigin) {
    out.extend_from_slice(&origin.tenant.to_be_bytes());
    out.extend_from_slice(&origin.node.to_be_bytes());
}

/// Writes a length-prefixed string.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    put_count(out, text.len());
    out.extend_from_slice(text.as_bytes());
}
