//! The structure of a PDF file: its objects, pages and streams.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write as _;
use std::io::Read as _;

use anthill_contracts::job::document::SkipReason;
use flate2::read::DeflateDecoder;
use memchr::memmem;
use pdf_extract::xref::XrefEntry;
use pdf_extract::{Dictionary, Document, LoadOptions, Object, ObjectId, Stream};

use super::token;
use crate::kind::contains;
use crate::limits::{self, Result, damaged};

/// Marks an object stream that unpacks past its limit. The loader's filter has no other way to report it.
const OVERSIZED: &[u8] = b"OversizedObjectStream";

#[derive(Clone, Copy)]
pub(super) struct PdfPage<'a> {
    pub(super) dictionary: &'a Dictionary,
    pub(super) resources: Option<&'a Dictionary>,
}

/// Loads a file, and decrypts it if its user password is empty.
pub(super) fn load(bytes: &[u8]) -> Result<Document> {
    let parse =
        |bytes: &[u8]| Document::load_mem_with_options(bytes, LoadOptions::with_filter(filter_object)).ok();
    let mut loaded = parse(bytes);
    if !loaded
        .as_ref()
        .is_some_and(|document| document.was_encrypted() || is_complete(document))
    {
        if loaded
            .as_ref()
            .map_or_else(|| contains(bytes, b"/Encrypt"), |it| it.trailer.has(b"Encrypt"))
        {
            return Err(SkipReason::Encrypted);
        }
        let repaired = with_rebuilt_xref(bytes).and_then(|bytes| parse(&bytes));
        loaded = repaired
            .into_iter()
            .chain(loaded)
            .max_by_key(|document| document.objects.len());
    }
    let document = loaded.ok_or(SkipReason::Damaged)?;
    if document
        .objects
        .values()
        .any(|object| object.as_name().is_ok_and(|name| name == OVERSIZED))
    {
        return Err(SkipReason::UnpacksTooLarge);
    }
    Ok(document)
}

/// Returns the pages in order, with `None` for a missing one, so that later pages keep their numbers.
pub(super) fn pages(document: &Document) -> Vec<Option<PdfPage<'_>>> {
    let root = document.catalog().and_then(|catalog| catalog.get(b"Pages"));
    let mut stack = vec![(root.unwrap_or(&Object::Null), None)];
    let mut visited = HashSet::new();
    let mut pages = Vec::new();
    while let Some((node, inherited)) = stack.pop() {
        let Ok((id, Object::Dictionary(dictionary))) = document.dereference(node) else {
            pages.push(None);
            continue;
        };
        let resources = child(document, dictionary, b"Resources").or(inherited);
        match get(document, dictionary, b"Kids") {
            Some(Object::Array(kids)) if visited.insert((id, kids.as_ptr())) => {
                stack.extend(kids.iter().rev().map(|kid| (kid, resources)));
            }
            Some(_) => {}
            None => pages.push(Some(PdfPage {
                dictionary,
                resources,
            })),
        }
    }
    pages
}

pub(super) fn get<'a>(document: &'a Document, dictionary: &'a Dictionary, key: &[u8]) -> Option<&'a Object> {
    dictionary.get_deref(key, document).ok()
}

pub(super) fn child<'a>(
    document: &'a Document,
    dictionary: &'a Dictionary,
    key: &[u8],
) -> Option<&'a Dictionary> {
    get(document, dictionary, key)?.as_dict().ok()
}

/// Returns the items of an array, or a single value as the only item. An item that is missing is `Null`.
pub(super) fn items<'a>(document: &'a Document, dictionary: &'a Dictionary, key: &[u8]) -> Vec<&'a Object> {
    let resolved = |item| {
        document
            .dereference(item)
            .map_or(&Object::Null, |(_, object)| object)
    };
    match get(document, dictionary, key) {
        Some(Object::Array(items)) => items.iter().map(resolved).collect(),
        _ => dictionary.get(key).map(resolved).into_iter().collect(),
    }
}

pub(super) fn number(object: &Object) -> Option<f64> {
    object.as_float().ok().map(f64::from)
}

pub(super) fn numbers(document: &Document, dictionary: &Dictionary, key: &[u8]) -> Vec<f64> {
    let items = items(document, dictionary, key).into_iter();
    items.map(|item| number(item).unwrap_or(0.0)).collect()
}

/// Decodes a stream. The library would inflate without a limit, and would hide errors.
pub(super) fn unpack(stream: &Stream) -> Result<Vec<u8>> {
    let bytes_max = limits::unpacked_max(stream.content.len());
    let mut bytes = stream.content.clone();
    for filter in stream.filters().unwrap_or_default() {
        bytes = match filter {
            b"Crypt" => bytes,
            _ if bytes.is_empty() => bytes,
            b"FlateDecode" | b"Fl" => {
                let mut inflated = Vec::new();
                // Skip the zlib header and inflate the raw data, which ignores the checksum that some writers
                // get wrong.
                let decoder = DeflateDecoder::new(bytes.get(2..).unwrap_or_default());
                decoder
                    .take(bytes_max as u64 + 1)
                    .read_to_end(&mut inflated)
                    .map_err(damaged)?;
                inflated
            }
            b"ASCIIHexDecode" | b"AHx" => token::decode_hex(&bytes),
            other => {
                let filter = Dictionary::from_iter([("Filter", Object::Name(other.to_vec()))]);
                Stream::new(filter, bytes)
                    .decompressed_content()
                    .map_err(damaged)?
            }
        };
        if bytes.len() > bytes_max {
            return Err(SkipReason::UnpacksTooLarge);
        }
    }
    Ok(bytes)
}

/// Runs on each object while loading: drops image data, and unpacks object streams within the limit.
#[expect(clippy::unnecessary_wraps, reason = "the loader defines the signature")]
fn filter_object(id: ObjectId, object: &mut Object) -> Option<(ObjectId, Object)> {
    let Object::Stream(stream) = object else {
        // The loader uses the returned object only for members of object streams, which are never streams.
        return Some((id, object.clone()));
    };
    if stream
        .dict
        .get(b"Subtype")
        .and_then(Object::as_name)
        .is_ok_and(|name| name == b"Image")
    {
        stream.content = Vec::new();
    } else if stream.dict.has_type(b"ObjStm") {
        match unpack(stream) {
            Ok(bytes) if !stream.dict.has(b"DecodeParms") => stream.set_plain_content(bytes),
            Err(SkipReason::UnpacksTooLarge) => *object = Object::Name(OVERSIZED.to_vec()),
            _ => {}
        }
    }
    Some((id, Object::Null))
}

fn is_complete(document: &Document) -> bool {
    let is_loaded = |(&id, entry): (&u32, &XrefEntry)| match entry {
        XrefEntry::Normal { generation, .. } => document.has_object((id, *generation)),
        _ => true,
    };
    document.catalog().is_ok() && document.reference_table.entries.iter().all(is_loaded)
}

/// Appends a cross-reference table of the objects that are actually in the file, as viewers do. A truncated file is not
/// repaired.
fn with_rebuilt_xref(bytes: &[u8]) -> Option<Vec<u8>> {
    let bytes = &bytes[memmem::find(bytes, b"%PDF-")?..];
    memmem::rfind(bytes, b"%%EOF")?;
    let mut offsets = BTreeMap::new();
    for end in memmem::find_iter(bytes, b" obj") {
        let before = bytes[..end].iter().rev();
        let start = end
            - before
                .take_while(|byte| byte.is_ascii_digit() || **byte == b' ')
                .count();
        if let Some((id, generation)) = object_id(&bytes[start..end]) {
            offsets.insert(
                id,
                (
                    start + bytes[start..].len() - bytes[start..].trim_ascii_start().len(),
                    generation,
                ),
            );
        }
    }
    let root = &bytes[memmem::rfind(bytes, b"/Root")? + "/Root".len()..];
    let (root, root_generation) = object_id(&root[..root.len().min(24)])?;
    let mut index = "\nxref\n0 1\n0000000000 65535 f \n".to_owned();
    for (id, (offset, generation)) in &offsets {
        writeln!(index, "{id} 1\n{offset:010} {generation:05} n ").ok()?;
    }
    let size = u64::from(*offsets.last_key_value()?.0) + 1;
    let start = bytes.len() + 1;
    writeln!(
        index,
        "trailer\n<</Size {size}/Root {root} {root_generation} R>>\nstartxref\n{start}\n%%EOF"
    )
    .ok()?;
    Some([bytes, index.as_bytes()].concat())
}

fn object_id(bytes: &[u8]) -> Option<ObjectId> {
    let text = String::from_utf8_lossy(bytes);
    let mut words = text.split_whitespace();
    Some((words.next()?.parse().ok()?, words.next()?.parse().ok()?))
}
