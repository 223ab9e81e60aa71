//! A zip container of parts and the relationships between them.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::{Cursor, Read, Write as _};

use anthill_contracts::job::document::SkipReason;
use zip::write::SimpleFileOptions;
use zip::{DateTime, ZipArchive, ZipWriter};

use super::xml;
use crate::limits::{self, ByteBudget, ENTRIES_MAX, Result, damaged};

pub(super) struct Package<'a> {
    pub(super) bytes: &'a [u8],
    archive: ZipArchive<Cursor<&'a [u8]>>,
    /// Entry indexes by normalized name.
    entries: HashMap<String, usize>,
}

/// The relationships of one part, in their order.
pub(super) struct Relationships(Vec<Relationship>);

struct Relationship {
    id: String,
    /// The last segment of the type's URI.
    kind: String,
    target: String,
}

impl<'a> Package<'a> {
    /// Opens a container whose declared sizes are within the limits. Reading an entry then enforces its declared size.
    pub(super) fn open(bytes: &'a [u8], budget: &mut ByteBudget) -> Result<Self> {
        let archive = ZipArchive::new(Cursor::new(bytes)).map_err(damaged)?;
        if archive.len() > ENTRIES_MAX {
            return Err(SkipReason::UnpacksTooLarge);
        }
        let mut entries = HashMap::new();
        for index in 0..archive.len() {
            let entry = archive.by_index_data(index).map_err(damaged)?;
            let [size, packed] = [entry.size(), entry.compressed_size()]
                .map(|size| usize::try_from(size).unwrap_or(usize::MAX));
            if entry.encrypted() {
                return Err(SkipReason::Encrypted);
            }
            if size > limits::unpacked_max(packed.min(bytes.len())) {
                return Err(SkipReason::UnpacksTooLarge);
            }
            budget.spend(size)?;
            entries.insert(normalize_name(&String::from_utf8_lossy(entry.name_raw())), index);
        }
        Ok(Self {
            bytes,
            archive,
            entries,
        })
    }

    /// Returns the container in a form that calamine accepts. It rejects an entry whose two headers differ, if only in
    /// their times, although spreadsheets open such files.
    pub(super) fn consistent_bytes(&mut self) -> Cow<'a, [u8]> {
        if self.archive.validate_header_consistency().is_ok() {
            return self.bytes.into();
        }
        self.copy_with(&HashMap::new())
            .map_or(Cow::Borrowed(self.bytes), Cow::Owned)
    }

    /// Returns a copy of the container in which some parts are replaced. The others keep their bytes.
    pub(super) fn copy_with(&mut self, parts: &HashMap<String, String>) -> Result<Vec<u8>> {
        let options = SimpleFileOptions::default().last_modified_time(DateTime::default());
        let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
        // Entries that overlap would multiply the size.
        let mut budget = ByteBudget::new(self.bytes.len());
        for index in 0..self.archive.len() {
            let entry = self.archive.by_index_raw(index).map_err(damaged)?;
            budget.spend(usize::try_from(entry.compressed_size()).map_err(damaged)?)?;
            let name = String::from_utf8_lossy(entry.name_raw()).into_owned();
            if let Some(part) = parts.get(&normalize_name(&name)) {
                writer.start_file(name, options).map_err(damaged)?;
                writer.write_all(part.as_bytes()).map_err(damaged)?;
            } else {
                writer.raw_copy_file(entry).map_err(damaged)?;
            }
        }
        Ok(writer.finish().map_err(damaged)?.into_inner())
    }

    pub(super) fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.entries.keys().cloned().collect();
        names.sort();
        names
    }

    /// Returns the skip reason for a document without text.
    pub(super) fn no_text_reason(&self) -> SkipReason {
        let has_images = self.entries.keys().any(|name| name.contains("media/"));
        if has_images {
            SkipReason::Scanned
        } else {
            SkipReason::Empty
        }
    }

    pub(super) fn read(&mut self, name: &str) -> Result<Option<Vec<u8>>> {
        let Some(&index) = self.entries.get(name) else {
            return Ok(None);
        };
        let entry = self.archive.by_index(index).map_err(damaged)?;
        let size = usize::try_from(entry.size()).map_err(damaged)?;
        let mut bytes = Vec::with_capacity(size);
        // The zip library has its own error for an entry that is larger than declared.
        match entry.take(size as u64 + 1).read_to_end(&mut bytes) {
            Ok(length) if length <= size => Ok(Some(bytes)),
            Err(error) if !error.to_string().contains("larger than") => Err(SkipReason::Damaged),
            _ => Err(SkipReason::UnpacksTooLarge),
        }
    }

    /// Returns an XML part, which is UTF-8 or UTF-16.
    pub(super) fn read_xml(&mut self, name: &str) -> Result<String> {
        let bytes = self.read(name)?.ok_or(SkipReason::Damaged)?;
        Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
    }

    /// Reads the first existing related part of type `kind`, or returns an empty XML element if there is
    /// none.
    pub(super) fn read_related(&mut self, relationships: &Relationships, kind: &str) -> Result<String> {
        match relationships
            .of_type(kind)
            .find(|name| self.entries.contains_key(*name))
        {
            Some(name) => self.read_xml(name),
            None => Ok("<none/>".to_owned()),
        }
    }

    /// Returns the relationships of a part, or of the package if `part` is empty.
    pub(super) fn relationships(&mut self, part: &str) -> Result<Relationships> {
        let (folder, file) = part.rsplit_once('/').unwrap_or(("", part));
        let name = normalize_name(&format!("{folder}/_rels/{file}.rels"));
        let mut all = Vec::new();
        if self.entries.contains_key(&name) {
            for element in xml::parse(&self.read_xml(&name)?)?.children {
                let [id, uri, target] =
                    ["Id", "Type", "Target"].map(|name| element.attribute(name).unwrap_or_default());
                let base = if target.starts_with('/') { "" } else { folder };
                all.push(Relationship {
                    id,
                    kind: uri.rsplit('/').next().unwrap_or("").to_owned(),
                    target: normalize_name(&format!("{base}/{target}")),
                });
            }
        }
        Ok(Relationships(all))
    }
}

impl Relationships {
    pub(super) fn of_type(&self, kind: &str) -> impl Iterator<Item = &str> {
        let matching = self
            .0
            .iter()
            .filter(move |relationship| relationship.kind == kind);
        matching.map(|relationship| relationship.target.as_str())
    }

    pub(super) fn by_id(&self) -> HashMap<&str, &str> {
        let pairs = self.0.iter().map(|it| (it.id.as_str(), it.target.as_str()));
        pairs.collect()
    }
}

/// Normalizes a part name. Names are case-insensitive, and targets may be relative.
fn normalize_name(name: &str) -> String {
    let mut segments = Vec::new();
    for segment in name.split(['/', '\\']) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    segments.join("/").replace("%20", " ").to_lowercase()
}
