//! Every format and kind of member yields the files that were packed, within the limits.

use std::io::{Cursor, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, EntryType, Header};
use zip::write::SimpleFileOptions;

use super::tree::{ENTRIES_MAX, NAMES_BYTES_MAX, PATH_BYTES_MAX};
use super::*;

const LIMITS: ArchiveLimits = ArchiveLimits {
    bytes_max: 100_000,
    file_bytes_max: 40_000,
};

const FILE: EntryType = EntryType::Regular;
const HARD: EntryType = EntryType::Link;
const SOFT: EntryType = EntryType::Symlink;

/// Packs members, each with its content or its link target.
fn tar(members: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for (kind, name, text) in members.iter().copied() {
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_size(0);
        let packed = if [HARD, SOFT].contains(&kind) {
            builder.append_link(&mut header, name, text)
        } else {
            header.set_size(text.len() as u64);
            builder.append_data(&mut header, name, text.as_bytes())
        };
        packed.expect("it is packed");
    }
    builder.into_inner().expect("it is complete")
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("it is compressed");
    encoder.finish().expect("it is complete")
}

fn zip(members: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (kind, name, text) in members.iter().copied() {
        let options = SimpleFileOptions::default();
        if kind == SOFT {
            writer.add_symlink(name, text, options).expect("a link");
        } else {
            writer.start_file(name, options).expect("a file");
            writer.write_all(text.as_bytes()).expect("it is written");
        }
    }
    writer.finish().expect("it is complete").into_inner()
}

/// Returns the visible files as `NAME=CONTENT`.
fn unpack(bytes: &[u8]) -> Result<Vec<String>, StoreError> {
    let mut archive = ArchiveReader::new(Cursor::new(bytes), LIMITS);
    let mut entries = archive.list()?;
    entries.retain(|entry| !entry.is_hidden());
    let mut files = Vec::new();
    archive.extract(&entries, |names, content| {
        let text = io::read_to_string(content).map_err(invalid)?;
        files.extend(names.iter().map(|name| format!("{}={text}", name.display())));
        Ok(())
    })?;
    files.sort();
    Ok(files)
}

#[track_caller]
fn check(bytes: &[u8], expected: &[&str]) {
    assert_eq!(unpack(bytes).expect("it is valid"), expected);
}

#[track_caller]
fn check_rejected(bytes: &[u8], why: &str) {
    let error = unpack(bytes).expect_err(why).to_string();
    assert!(error.contains(why), "{error}");
}

#[test]
fn all_formats_yield_the_same_files() {
    let members = [
        (FILE, "BZh/ü.md", "one"),
        (FILE, "BZh/.DS_Store", "x"),
        (FILE, "__MACOSX/BZh/._ü.md", "x"),
        (SOFT, "link.md", "BZh/ü.md"),
        (FILE, "empty", ""),
    ];
    let plain = tar(&members);
    for bytes in [
        gzip(&plain),
        [gzip(&plain[..700]), gzip(b""), gzip(&plain[700..])].concat(),
        [gzip(&plain), vec![0; 3000]].concat(),
        [gzip(&tar(&members[..2])), gzip(&tar(&members[2..]))].concat(),
        zip(&members),
        plain,
    ] {
        check(&bytes, &["BZh/ü.md=one", "empty=", "link.md=one"]);
    }
    check(&zip(&[(FILE, ".\\a\\b.md", "two")]), &["a/b.md=two"]);
}

#[test]
fn unsupported_formats_are_rejected_by_name() {
    check_rejected(b"BZh91AY&SY", "bzip2 compression is not supported");
    check_rejected(b"\xfd7zXZ\0\0", "xz compression");
    check_rejected(
        &zstd::encode_all(&b"x"[..], 1).expect("it is compressed"),
        "zstd compression",
    );
    check_rejected(&[b'a'; 600], "expected a tar, tar.gz or zip archive");
    check_rejected(&gzip(b"# Notes"), "contains no tar archive");
    // Offsets in the directory of a zip archive: flags, method, and the low byte of the unpacked size.
    for (offset, value, why) in [
        (8, 1, "is encrypted"),
        (10, 12, "uses bzip2"),
        (24, 2, "`a` is damaged"),
    ] {
        let mut bytes = zip(&[(FILE, "a", "text")]);
        let directory = bytes.windows(4).position(|start| start == b"PK\x01\x02");
        bytes[directory.expect("a directory") + offset] = value;
        check_rejected(&bytes, why);
    }
}

#[test]
fn a_truncated_or_altered_archive_is_rejected() {
    let members = [(FILE, "a", "some text"), (FILE, "b", "more text")];
    for whole in [gzip(&tar(&members)), zip(&members)] {
        for length in 1..whole.len() {
            assert!(unpack(&whole[..length]).is_err(), "{length} of {}", whole.len());
        }
    }
    let mut altered = gzip(&tar(&members));
    let checksum = altered.len() - 8;
    altered[checksum] ^= 1;
    check_rejected(&altered, "damaged gzip data");
}

#[test]
fn links_inside_the_archive_yield_their_content() {
    let hard = [
        (FILE, ".old/a", "1"),
        (HARD, "b", "./.old/a"),
        (HARD, "b", "b"),
        (HARD, "c", "b"),
    ];
    check(&tar(&hard), &["b=1", "c=1"]);
    let mounted = [
        (SOFT, "map/a.md", "..data/a.md"),
        (SOFT, "map/sub", "..data/sub"),
        (SOFT, "map/..data", "..2031_07_04"),
        (FILE, "map/..2031_07_04/a.md", "1"),
        (FILE, "map/..2031_07_04/sub/b.md", "2"),
        (SOFT, "map/..2031_07_04/sub/up.md", "../a.md"),
        (FILE, "map/..2031_07_04/sub/.env", "x"),
    ];
    check(
        &tar(&mounted),
        &["map/a.md=1", "map/sub/b.md=2", "map/sub/up.md=1"],
    );
}

#[test]
fn unsafe_links_are_rejected_with_a_reason() {
    for (kind, target, why) in [
        (SOFT, "/d/a", "`d/link` is a symbolic link to something outside"),
        (SOFT, "../../d/a", "outside the archive"),
        (SOFT, "missing", "outside the archive"),
        (SOFT, ".env", "to a hidden file"),
        (SOFT, "link", "forms a loop"),
        (SOFT, "..", "forms a loop"),
        (HARD, "../d/a", "`d/link` is a hard link"),
        (HARD, "d", "is a hard link"),
    ] {
        check_rejected(
            &tar(&[
                (FILE, "d/a", "1"),
                (FILE, "d/.env", "2"),
                (kind, "d/link", target),
            ]),
            why,
        );
    }
    check_rejected(
        &tar(&[(SOFT, "a/x", "../b"), (SOFT, "b/y", "../a")]),
        "forms a loop",
    );
    check_rejected(
        &tar(&[(SOFT, "a", "/tmp"), (FILE, "a/b", "1")]),
        "`a` appears twice",
    );
    check_rejected(&zip(&[(FILE, "..\\a", "1")]), "points outside its directory");
}

/// Packs a pax member with these `GNU.sparse` attributes.
fn sparse(attributes: &[(&str, &str)], name: &str, stored: &str) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    let keys: Vec<String> = attributes
        .iter()
        .map(|(key, _)| format!("GNU.sparse.{key}"))
        .collect();
    let pairs = keys.iter().zip(attributes);
    let packed =
        builder.append_pax_extensions(pairs.map(|(key, (_, value))| (key.as_str(), value.as_bytes())));
    packed.expect("it is packed");
    [builder.get_ref().clone(), tar(&[(FILE, name, stored)])].concat()
}

#[test]
fn sparse_files_are_expanded() {
    let expected = ["s=\0\0ab\0\0\0c\0\0"];
    let listed = [
        ("size", "10"),
        ("offset", "2"),
        ("numbytes", "2"),
        ("offset", "7"),
        ("numbytes", "1"),
    ];
    check(&sparse(&listed, "s", "abc"), &expected);
    let mapped = |size, map| {
        sparse(
            &[("name", "s"), ("size", size), ("map", map)],
            "Sparse.1/s",
            "abc",
        )
    };
    check(&mapped("10", "2,2,7,1,10,0"), &expected);
    let stored = format!("{:\0<512}abc", "2\n2\n2\n7\n1\n");
    let prefixed = |name| {
        sparse(
            &[("major", "1"), ("name", name), ("realsize", "10")],
            "Sparse.1/s",
            &stored,
        )
    };
    check(&prefixed("s"), &expected);
    check_rejected(&prefixed("../s"), "points outside its directory");
    for map in ["7,1,2,2", "2,9", "2", "2,18446744073709551615"] {
        check_rejected(&mapped("10", map), "map of a sparse file is invalid");
    }
    check_rejected(&mapped("10", "2,4"), "is truncated");
    check_rejected(&mapped("1000000000000", "2,3"), "total more than 100000 bytes");

    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::GNUSparse);
    header.set_size(2);
    let gnu = header.as_gnu_mut().expect("a GNU header");
    gnu.set_real_size(5);
    gnu.sparse[0].set_offset(3);
    gnu.sparse[0].set_length(2);
    let mut builder = Builder::new(Vec::new());
    builder
        .append_data(&mut header, "s", &b"ab"[..])
        .expect("it is packed");
    check(&builder.into_inner().expect("it is complete"), &["s=\0\0\0ab"]);
}

#[test]
fn limits_count_unpacked_bytes() {
    let most = "x".repeat(40_000);
    let more = "x".repeat(40_001);
    let three = [(FILE, "a", &*most), (FILE, "b", &most), (FILE, ".c", &most)];
    for bytes in [gzip(&tar(&three)), zip(&three)] {
        check_rejected(&bytes, "total more than 100000 bytes");
    }
    check_rejected(&zip(&[(FILE, "a", &more)]), "`a` has more than 40000 bytes");
    check_rejected(
        &tar(&[(FILE, ".a", &more), (HARD, "b", ".a")]),
        "`b` has more than 40000 bytes",
    );
    let linked = [(FILE, "a", &*most), (HARD, "b", "a"), (SOFT, "c", "a")];
    check_rejected(&tar(&linked), "total more than 100000 bytes");
    let padded = [tar(&[(FILE, "a", "1")]), vec![0; 200_000]].concat();
    check_rejected(&gzip(&padded), "totals more than 100000 bytes");
}

#[test]
fn names_are_limited_in_number_and_total_length() {
    let capacity = |width: usize| {
        let mut tree = MemberTree::default();
        let mut add =
            |number: &usize| tree.insert(format!("{number:0width$}").into(), MemberKind::Directory, 0);
        (0..=ENTRIES_MAX).take_while(|number| add(number).is_ok()).count()
    };
    assert_eq!(capacity(6), ENTRIES_MAX);
    assert_eq!(capacity(PATH_BYTES_MAX), NAMES_BYTES_MAX / PATH_BYTES_MAX);
}

#[test]
fn links_to_directories_cannot_multiply_without_limit() {
    let mut names = vec![(FILE, "0/a".to_owned(), String::new())];
    for (level, link) in (1..8).flat_map(|level| (0..10).map(move |link| (level, link))) {
        names.push((SOFT, format!("{level}/{link}"), format!("../{}", level - 1)));
    }
    let members: Vec<_> = names
        .iter()
        .map(|(kind, name, text)| (*kind, &**name, &**text))
        .collect();
    check_rejected(&tar(&members), "more than 100000 files");
}

#[test]
fn gzip_padding_after_the_archive_is_limited() {
    let limits = ArchiveLimits {
        bytes_max: 1 << 30,
        ..LIMITS
    };
    for filler in [0, b'x'] {
        let mebibyte = gzip(&vec![filler; 1 << 20]);
        let list = |count: u64| {
            let padding = mebibyte.repeat(usize::try_from(count).expect("it is small"));
            let bytes = [gzip(&tar(&[(FILE, "a", "1")])), padding].concat();
            ArchiveReader::new(Cursor::new(bytes), limits).list()
        };
        assert_eq!(list(1).expect("a large record").len(), 1);
        let error = list((members::PADDING_BYTES_MAX >> 20) + 1).expect_err("it is too long");
        assert!(error.to_string().contains("follow the end"), "{error}");
    }
}
