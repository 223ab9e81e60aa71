//! Tests of containers, and builders for the tests of each format.

use std::io::Write;

use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::*;
use crate::limits::{ANY_RATIO_BYTES_MAX, ENTRIES_MAX};
use crate::text::tests::read;

mod presentations;
mod word;
pub(crate) mod workbooks;

fn zipped(parts: &[(&str, &str)]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    for (name, content) in parts {
        writer.start_file(*name, options).expect("an entry");
        writer.write_all(content.as_bytes()).expect("its content");
    }
    writer.finish().expect("an archive").into_inner()
}

/// Returns relationships of the given types and targets. Their ids are `r0`, `r1` and so on.
fn relationships(targets: &[(&str, &str)]) -> String {
    let base = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let each = targets.iter().enumerate().map(|(index, (kind, target))| {
        format!(r#"<Relationship Id="r{index}" Type="{base}/{kind}" Target="{target}"/>"#)
    });
    format!(
        "<Relationships>{}</Relationships>",
        each.collect::<Vec<_>>().concat()
    )
}

/// Returns a package whose first part is the main one.
fn package(parts: &[(&str, &str)]) -> Vec<u8> {
    let root = relationships(&[
        ("officeDocument", parts[0].0),
        ("extended-properties", "/docProps/app.xml"),
    ]);
    zipped(
        &[
            parts,
            &[("[Content_Types].xml", "<Types/>"), ("_rels/.rels", &root)],
        ]
        .concat(),
    )
}

fn compound(name: &str, content: &[u8]) -> Vec<u8> {
    let mut file = cfb::CompoundFile::create(Cursor::new(Vec::new())).expect("a container");
    file.create_stream(name)
        .expect("a stream")
        .write_all(content)
        .expect("its content");
    file.flush().expect("it is written");
    file.into_inner().into_inner()
}

/// Returns a Word file whose main part is declared to have this size.
fn with_declared_size(size: usize) -> Vec<u8> {
    let mut bytes = package(&[(
        "document.xml",
        "<document><body><p><t>Text</t></p></body></document>",
    )]);
    let directory = memchr::memmem::find(&bytes, b"PK\x01\x02").expect("a directory");
    for at in [22, directory + 24] {
        bytes[at..at + 4].copy_from_slice(&size.to_le_bytes()[..4]);
    }
    bytes
}

#[test]
fn unreadable_containers_are_named() {
    let whole = package(&[("document.xml", "<document><body/></document>")]);
    let deep = format!("<document>{}", "<p>".repeat(10_000));
    let cases = [
        (
            "a.xlsx",
            compound("EncryptedPackage", b"x"),
            SkipReason::Encrypted,
        ),
        ("a", compound("WordDocument", b"x"), SkipReason::OldFormat),
        ("a.msg", compound("Mail", b"x"), SkipReason::OldFormat),
        ("a.doc", br"{\rtf1 x}".to_vec(), SkipReason::OldFormat),
        (
            "a.pptx",
            compound("PowerPoint Document", b"x"),
            SkipReason::OldFormat,
        ),
        ("a.docx", whole[..whole.len() / 2].to_vec(), SkipReason::Damaged),
        ("a.docx", package(&[("document.xml", &deep)]), SkipReason::Damaged),
        ("a.docx", zipped(&[("other", "")]), SkipReason::Damaged),
        ("a.docx", whole, SkipReason::Empty),
        (
            "a.docx",
            package(&[("d.xml", "<document/>"), ("media/1.png", "")]),
            SkipReason::Scanned,
        ),
    ];
    for (index, (path, bytes, reason)) in cases.into_iter().enumerate() {
        assert_eq!(read(path, &bytes), Err(reason), "case {index}");
    }
}

#[test]
fn declared_and_true_sizes_are_limited() {
    let too_large = Err(SkipReason::UnpacksTooLarge);
    assert_eq!(
        read("a.docx", &with_declared_size(ANY_RATIO_BYTES_MAX + 1)),
        too_large
    );
    assert_eq!(read("a.docx", &with_declared_size(10)), too_large);
    let small = package(&[("document.xml", "<document/>")]);
    assert_eq!(
        read_package("a.docx", &small, &mut ByteBudget::new(20)).err(),
        too_large.clone().err()
    );
    let names: Vec<String> = (0..=ENTRIES_MAX).map(|index| index.to_string()).collect();
    let parts: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
    assert_eq!(read("a.docx", &zipped(&parts)), too_large);
}
