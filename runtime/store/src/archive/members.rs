//! Archive format detection and iteration over members.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use anthill_contracts::ports::store::StoreError;
use flate2::bufread::GzDecoder;
use tar::EntryType;
use zip::unstable::read::ZipIterable;
use zip::{CompressionMethod, ZipReadOptions};

use super::sparse::SparseAttributes;
use super::{MemberKind, TAR_BLOCK_BYTES, invalid, invalid_name, tree};

/// Maximum size of the metadata between two files of a tar archive, such as long names, in bytes. The `tar` crate holds
/// this metadata in memory.
pub(super) const ATTRIBUTES_BYTES_MAX: u64 = 64 * 1024;

/// Maximum total padding after the tar archives in a gzip stream, in bytes. `tar` pads to a whole record, 10 KiB by
/// default.
pub(super) const PADDING_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Magic numbers of unsupported formats, so that an error can name the format.
const UNSUPPORTED_MAGICS: [(&[u8], &str); 7] = [
    (b"BZh", "bzip2"),
    (b"\xfd7zXZ\0", "xz"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\x04\x22\x4d\x18", "lz4"),
    (b"\x1f\x9d", "compress"),
    (b"7z\xbc\xaf\x27\x1c", "7z"),
    (b"Rar!\x1a\x07", "RAR"),
];

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

const EXPECTED_FORMAT_MESSAGE: &str = "expected a tar, tar.gz or zip archive";

pub(super) struct ArchiveMember<'a> {
    pub(super) name: Vec<u8>,
    pub(super) kind: MemberKind,
    pub(super) content: &'a mut dyn Read,
}

/// A callback that receives each member with its index in the archive.
type MemberVisitor<'a> = dyn FnMut(usize, ArchiveMember<'_>) -> Result<(), StoreError> + 'a;

/// Calls `visit` for each member. `bytes_max`, the size limit for all files, also limits gzip decompression.
pub(super) fn for_each(
    source: &mut (impl Read + Seek),
    bytes_max: u64,
    visit: &mut MemberVisitor<'_>,
) -> Result<(), StoreError> {
    source.rewind().map_err(invalid)?;
    let head = read_block(source)?;
    if head.is_empty() {
        return Ok(());
    }
    if starts_tar(&head) {
        return for_each_in_tar(head, &mut BufReader::new(source), u64::MAX, visit);
    }
    if head.starts_with(b"PK") {
        return for_each_in_zip(source, visit);
    }
    if !head.starts_with(GZIP_MAGIC) {
        let known = UNSUPPORTED_MAGICS
            .iter()
            .find(|(start, _)| head.starts_with(start));
        return Err(invalid(match known {
            Some((_, format)) => format!("{format} compression is not supported; {EXPECTED_FORMAT_MESSAGE}"),
            None => format!("unknown format; {EXPECTED_FORMAT_MESSAGE}"),
        }));
    }
    source.rewind().map_err(invalid)?;
    // Headers and padding also take time to decompress, so allow as many bytes for them as for the files.
    let mut unpacked = Gunzip(Some(GzDecoder::new(BufReader::new(source)))).take(2 * bytes_max);
    let head = read_block(&mut unpacked)?;
    if !starts_tar(&head) {
        let detail =
            format!("it is compressed with gzip but contains no tar archive; {EXPECTED_FORMAT_MESSAGE}");
        return Err(invalid(detail));
    }
    let walked = for_each_in_tar(head, &mut BufReader::new(&mut unpacked), PADDING_BYTES_MAX, visit);
    if unpacked.limit() == 0 {
        return Err(invalid(format!(
            "it totals more than {bytes_max} bytes when unpacked"
        )));
    }
    walked
}

/// Reads one block, or less at the end of the input.
fn read_block(source: &mut dyn Read) -> Result<Vec<u8>, StoreError> {
    let mut block = Vec::new();
    source
        .take(TAR_BLOCK_BYTES)
        .read_to_end(&mut block)
        .map_err(invalid)?;
    Ok(block)
}

/// Returns whether `block` is a tar header or the end of an empty archive. The oldest tar format can be recognized only
/// by its checksum.
fn starts_tar(block: &[u8]) -> bool {
    if block.len() as u64 != TAR_BLOCK_BYTES {
        return false;
    }
    let header = tar::Header::from_byte_slice(block);
    let mut summed = header.clone();
    summed.set_cksum();
    is_zero(block) || block[257..].starts_with(b"ustar") || header.cksum().ok() == summed.cksum().ok()
}

fn is_zero(block: &[u8]) -> bool {
    block == [0; 512]
}

/// Visits one tar archive, or several that were concatenated. `head` is the first block.
fn for_each_in_tar(
    mut head: Vec<u8>,
    rest: &mut dyn Read,
    padding_max: u64,
    visit: &mut MemberVisitor<'_>,
) -> Result<(), StoreError> {
    let mut number = 0;
    let mut padding_left = padding_max;
    let too_padded = || {
        invalid(format!(
            "more than {padding_max} bytes follow the end of its tar archive"
        ))
    };
    while starts_tar(&head) {
        let allowed = Cell::new(ATTRIBUTES_BYTES_MAX);
        let mut archive = tar::Archive::new(ReadAheadLimiter {
            inner: head.as_slice().chain(&mut *rest),
            allowed: &allowed,
        });
        for entry in archive.entries().map_err(invalid)? {
            let entry = entry.map_err(invalid)?;
            let stored = match entry.header().entry_type() {
                EntryType::GNUSparse => entry.header().entry_size().map_err(invalid)?.min(entry.size()),
                _ => entry.size(),
            };
            allowed.set(stored.saturating_add(ATTRIBUTES_BYTES_MAX));
            visit_tar_entry(entry, number, visit)?;
            number += 1;
        }
        // An archive ends with two blocks of zeros, and the `tar` crate stops after the first.
        head = read_block(rest)?;
        if head.is_empty() {
            return Err(invalid("it is truncated"));
        }
        while is_zero(&head) {
            padding_left = padding_left.checked_sub(TAR_BLOCK_BYTES).ok_or_else(too_padded)?;
            head = read_block(rest)?;
        }
    }
    // Read to the end, where the checksum of a gzip stream is verified.
    let mut trailing = rest.take(padding_left.saturating_add(1));
    let bytes = io::copy(&mut trailing, &mut io::sink()).map_err(invalid)?;
    if bytes > padding_left {
        return Err(too_padded());
    }
    Ok(())
}

fn visit_tar_entry(
    mut entry: tar::Entry<'_, impl Read>,
    number: usize,
    visit: &mut MemberVisitor<'_>,
) -> Result<(), StoreError> {
    let mut name = entry.path_bytes().into_owned();
    let target = entry.link_name_bytes().unwrap_or_default().into_owned();
    let kind = match entry.header().entry_type() {
        EntryType::Directory => MemberKind::Directory,
        EntryType::Regular if name.ends_with(b"/") => MemberKind::Directory,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            if let Some(sparse) = SparseAttributes::from_entry(&mut entry).map_err(invalid)? {
                name = sparse.name.clone().unwrap_or(name);
                let kind = MemberKind::File { bytes: sparse.bytes };
                let content = &mut sparse.expand(entry);
                return visit(number, ArchiveMember { name, kind, content });
            }
            MemberKind::File { bytes: entry.size() }
        }
        EntryType::Link => MemberKind::HardLink(target),
        EntryType::Symlink => MemberKind::SymbolicLink(target),
        // Attributes of the whole archive, such as the commit that `git archive` packed.
        EntryType::XGlobalHeader if entry.size() <= ATTRIBUTES_BYTES_MAX => return Ok(()),
        _ => MemberKind::Special,
    };
    let content = &mut entry;
    visit(number, ArchiveMember { name, kind, content })
}

/// Visits a zip archive without loading its directory, which may be as large as the archive.
fn for_each_in_zip(source: &mut (impl Read + Seek), visit: &mut MemberVisitor<'_>) -> Result<(), StoreError> {
    let mut left = source.seek(SeekFrom::End(0)).map_err(invalid)?;
    let mut archive = ZipIterable::try_new(source, zip::read::Config::default()).map_err(invalid)?;
    let files = archive.files().map_err(invalid)?;
    let mut number = 0;
    while let Some(entry) = files.next() {
        let entry = entry.map_err(invalid)?;
        // Many programs write UTF-8 without setting its flag, and some on Windows write backslashes.
        let name = match str::from_utf8(entry.name_raw()) {
            Ok(name) => name.replace('\\', "/"),
            Err(_) => entry.name().map_err(invalid)?.replace('\\', "/"),
        };
        let name = name.into_bytes();
        let method = entry.compression();
        if entry.encrypted() {
            return Err(invalid_name(
                tree::path(&name),
                "is encrypted; pack it without a password",
            ));
        }
        if ![CompressionMethod::STORE, CompressionMethod::DEFLATE].contains(&method) {
            let why = format!(
                "uses {} compression; expected deflate or none",
                method_name(method)
            );
            return Err(invalid_name(tree::path(&name), &why));
        }
        let rest = left.checked_sub(entry.compressed_size());
        left = rest.ok_or_else(|| invalid("its entries overlap"))?;
        let bytes = entry.size();
        let is_link = entry.is_symlink();
        let content = entry.with_reader(files.reader_mut(), ZipReadOptions::new());
        let content = &mut content.map_err(invalid)?;
        let kind = if is_link {
            let mut target = Vec::new();
            let read = content
                .take(tree::PATH_BYTES_MAX as u64 + 1)
                .read_to_end(&mut target);
            read.map_err(invalid)?;
            MemberKind::SymbolicLink(target)
        } else if name.ends_with(b"/") {
            MemberKind::Directory
        } else {
            MemberKind::File { bytes }
        };
        visit(number, ArchiveMember { name, kind, content })?;
        number += 1;
    }
    Ok(())
}

fn method_name(method: CompressionMethod) -> &'static str {
    let names = [
        (CompressionMethod::BZIP2, "bzip2"),
        (CompressionMethod::DEFLATE64, "deflate64"),
        (CompressionMethod::LZMA, "LZMA"),
        (CompressionMethod::XZ, "xz"),
        (CompressionMethod::ZSTD, "zstd"),
    ];
    let known = names.into_iter().find(|(known, _)| *known == method);
    known.map_or("an unknown", |(_, name)| name)
}

/// A decoder for consecutive gzip members. Unlike `MultiGzDecoder`, it accepts the zeros that BSD tar appends in a
/// pipe.
struct Gunzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gunzip<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(into);
            let read = read.map_err(|error| io::Error::other(format!("damaged gzip data: {error}")))?;
            if read > 0 || into.is_empty() {
                return Ok(read);
            }
            let has_more = member.get_mut().fill_buf()?.first() == GZIP_MAGIC.first();
            let ended = self.0.take().filter(|_| has_more);
            self.0 = ended.map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// A reader that limits how far the `tar` crate reads ahead, since the crate would buffer a name of any length.
struct ReadAheadLimiter<'a, R> {
    inner: R,
    allowed: &'a Cell<u64>,
}

impl<R: Read> Read for ReadAheadLimiter<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let allowed = self.allowed.get();
        if allowed == 0 && !into.is_empty() {
            return Err(io::Error::other(format!(
                "a name or an attribute has more than {ATTRIBUTES_BYTES_MAX} bytes"
            )));
        }
        let most = usize::try_from(allowed).unwrap_or(usize::MAX).min(into.len());
        let read = self.inner.read(&mut into[..most])?;
        if read == 0 && most > 0 {
            return Err(io::Error::other("it is truncated"));
        }
        self.allowed.set(allowed - read as u64);
        Ok(read)
    }
}
