//! Sparse files in pax archives, which the `tar` crate does not expand. BSD tar writes them by default.
//!
//! Versions 0.0 and 0.1 list the stored ranges in the attributes; version 1.0 lists them in front of the data.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read};
use std::ops::Range;

use super::TAR_BLOCK_BYTES;

/// Maximum number of stored ranges in one file.
const RANGES_MAX: u64 = 256 * 1024;

/// Maximum length of a line in the sparse map, in bytes: a `u64` of up to 20 digits and a newline.
const LINE_BYTES_MAX: u64 = 21;

/// The attributes of a sparse file.
pub(super) struct SparseAttributes {
    /// The real name, if the header contains a placeholder.
    pub(super) name: Option<Vec<u8>>,
    /// The size including holes.
    pub(super) bytes: u64,
    /// Alternating offsets and lengths, or `None` if they precede the data.
    map: Option<Vec<u64>>,
}

/// A reader for a sparse file that fills its holes with zeros.
pub(super) struct SparseReader<R> {
    stored: BufReader<R>,
    sparse: SparseAttributes,
    /// The remaining stored ranges, known after the first read.
    ranges: Option<VecDeque<Range<u64>>>,
    position: u64,
}

impl SparseAttributes {
    /// Parses the sparse attributes of `entry`. Returns `None` for an ordinary file.
    pub(super) fn from_entry(entry: &mut tar::Entry<'_, impl Read>) -> io::Result<Option<Self>> {
        let mut name = None;
        let mut bytes = None;
        let mut map = Vec::new();
        let mut is_map_in_data = false;
        // Binary values of other attributes may not parse.
        for attribute in entry.pax_extensions()?.into_iter().flatten().flatten() {
            let value = attribute.value_bytes();
            match attribute.key_bytes().strip_prefix(b"GNU.sparse.") {
                Some(b"name") => name = Some(value.to_vec()),
                Some(b"size" | b"realsize") => bytes = Some(parse_number(value)?),
                Some(b"major") => is_map_in_data = parse_number(value)? > 0,
                Some(b"map" | b"offset" | b"numbytes") => {
                    for part in value.split(|byte| *byte == b',') {
                        map.push(parse_number(part)?);
                    }
                }
                _ => {}
            }
        }
        let map = (!is_map_in_data).then_some(map);
        Ok(bytes.map(|bytes| Self { name, bytes, map }))
    }

    /// Returns a reader that expands the file's stored bytes.
    pub(super) fn expand<R: Read>(self, stored: R) -> SparseReader<R> {
        SparseReader {
            stored: BufReader::new(stored),
            sparse: self,
            ranges: None,
            position: 0,
        }
    }
}

impl<R: Read> SparseReader<R> {
    fn read_ranges(&mut self) -> io::Result<VecDeque<Range<u64>>> {
        let map = match self.sparse.map.take() {
            Some(map) => map,
            None => self.read_map()?,
        };
        let (pairs, []) = map.as_chunks::<2>() else {
            return Err(invalid_map());
        };
        let mut ranges = VecDeque::new();
        let mut end = 0;
        for [offset, length] in pairs.iter().copied() {
            let next = offset.checked_add(length);
            let next = next.filter(|next| offset >= end && *next <= self.sparse.bytes);
            end = next.ok_or_else(invalid_map)?;
            ranges.push_back(offset..end);
        }
        Ok(ranges)
    }

    /// Reads the number of ranges and then their offsets and lengths, one number per line, padded to a whole block.
    fn read_map(&mut self) -> io::Result<Vec<u64>> {
        let mut used = 0;
        let mut next = || {
            let mut line = Vec::new();
            let mut limited = (&mut self.stored).take(LINE_BYTES_MAX);
            used += limited.read_until(b'\n', &mut line)? as u64;
            parse_number(line.strip_suffix(b"\n").ok_or_else(invalid_map)?)
        };
        let count = next()?;
        if count > RANGES_MAX {
            return Err(invalid_map());
        }
        let map = (0..2 * count).map(|_| next()).collect::<io::Result<_>>()?;
        let padding = used.next_multiple_of(TAR_BLOCK_BYTES) - used;
        io::copy(&mut (&mut self.stored).take(padding), &mut io::sink())?;
        Ok(map)
    }
}

impl<R: Read> Read for SparseReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let ranges = match self.ranges.take() {
            Some(ranges) => ranges,
            None => self.read_ranges()?,
        };
        let ranges = self.ranges.insert(ranges);
        while ranges.front().is_some_and(|range| range.end <= self.position) {
            ranges.pop_front();
        }
        let end = self.sparse.bytes;
        let next = ranges.front().cloned().unwrap_or(end..end);
        let read = if self.position < next.start {
            io::repeat(0).take(next.start - self.position).read(into)?
        } else {
            (&mut self.stored).take(next.end - self.position).read(into)?
        };
        self.position += read as u64;
        Ok(read)
    }
}

fn parse_number(text: &[u8]) -> io::Result<u64> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(invalid_map)
}

fn invalid_map() -> io::Error {
    io::Error::other("the map of a sparse file is invalid")
}
