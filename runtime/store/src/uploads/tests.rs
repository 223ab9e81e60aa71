//! Uploaded archives are unpacked into directories, and malicious ones leave nothing behind.

use std::io::Cursor;
use std::time::SystemTime;

use anthill_contracts::ports::clock::Timestamp;
use tar::{Builder, EntryType, Header};
use tempfile::TempDir;

use super::*;

/// A way to write an entry down that no packer would.
type Raw<'a> = (EntryType, &'a str, &'a [u8]);

struct Bed {
    folder: TempDir,
    uploads: UploadFolder,
}

fn bed() -> Bed {
    let folder = tempfile::tempdir().expect("a folder");
    let uploads = UploadFolder::open(folder.path()).expect("it opens");
    Bed { folder, uploads }
}

impl Bed {
    fn take(&self, archive: &[u8]) -> Result<Upload, StoreError> {
        self.take_from(Cursor::new(archive))
    }

    fn take_from(&self, mut archive: impl Read + Seek) -> Result<Upload, StoreError> {
        self.uploads.store_archive(&tenant("web"), &mut archive, None)
    }

    #[track_caller]
    fn refuse(&self, archive: &[u8], why: &str) {
        self.refuse_from(Cursor::new(archive), why);
    }

    #[track_caller]
    fn refuse_from(&self, archive: impl Read + Seek, why: &str) {
        let refused = self.take_from(archive);
        let Err(StoreError::Invalid { detail }) = refused else {
            panic!("{refused:?}")
        };
        assert!(detail.contains(why), "{detail}");
        assert_eq!(self.left(), [""; 0], "{detail}");
    }

    fn place(&self, upload: &Upload) -> PathBuf {
        let key = anthill_conformance::files::key_of(&tenant("web"), upload);
        self.uploads.upload_path(&key.tenant, key.digest)
    }

    /// Every file below the data directory.
    fn left(&self) -> Vec<String> {
        let mut folders = vec![self.folder.path().to_owned()];
        let mut files = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).expect("it is read") {
                let path = entry.expect("an entry").path();
                if fs::symlink_metadata(&path).expect("it is there").is_dir() {
                    folders.push(path);
                } else {
                    files.push(path.display().to_string());
                }
            }
        }
        files
    }
}

fn tenant(name: &str) -> TenantId {
    name.parse().expect("a tenant")
}

fn header((kind, path, bytes): (EntryType, &str, u64)) -> Header {
    let mut header = Header::new_gnu();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(0o4777);
    header.set_size(bytes);
    if matches!(kind, EntryType::Symlink | EntryType::Link) {
        header.set_link_name("../../journal.db").expect("it is short");
    }
    header.set_cksum();
    header
}

fn archive(entries: &[Raw<'_>]) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    for (kind, path, content) in entries {
        let header = header((*kind, path, content.len() as u64));
        builder.append(&header, *content).expect("it is written");
    }
    builder.into_inner().expect("it is whole")
}

const FILE: EntryType = EntryType::Regular;
const FOLDER: EntryType = EntryType::Directory;

#[test]
fn visible_documents_are_unpacked() {
    let bed = bed();
    let upload = bed
        .take(&archive(&[
            (FOLDER, "./", b""),
            (FOLDER, "./notes/", b""),
            (FILE, "./notes/ants.md", b"Ants lay trails."),
            (FILE, "./deep/down/bees.md", b"Bees dance."),
            (FILE, "./notes/.git/config", b"secret"),
        ]))
        .expect("it is taken in");
    assert_eq!((upload.files, upload.bytes), (2, 27));
    let place = bed.place(&upload);
    let text = |path: &str| fs::read_to_string(place.join(path)).expect("a document");
    assert_eq!(text("notes/ants.md"), "Ants lay trails.");
    assert_eq!(text("deep/down/bees.md"), "Bees dance.");
    assert_eq!(bed.left().len(), 2, "what is hidden is left out");
}

#[cfg(unix)]
#[test]
fn archive_file_modes_are_ignored() {
    use std::os::unix::fs::PermissionsExt as _;

    let bed = bed();
    bed.take(&archive(&[(FILE, "notes/run.sh", b"exit 0")]))
        .expect("it is taken in");
    let file = bed.left().pop().expect("a file");
    let mode = |path: &Path| fs::metadata(path).expect("it is there").permissions().mode() & 0o7777;
    assert_eq!(mode(Path::new(&file)), 0o600);
    assert_eq!(mode(Path::new(&file).parent().expect("a folder")), 0o700);
}

#[test]
fn the_same_documents_have_the_same_name() {
    let bed = bed();
    let one: Raw<'_> = (FILE, "a", b"1");
    let other: Raw<'_> = (FILE, "b/c", b"2");
    let first = bed.take(&archive(&[one, other])).expect("it is taken in");
    let again = bed.take(&archive(&[(FOLDER, "b", b""), other, one]));
    assert_eq!(again, Ok(first.clone()));
    assert_eq!(bed.left().len(), 2);
    let different = bed.take(&archive(&[(FILE, "a", b"2"), (FILE, "b/c", b"1")]));
    assert_ne!(different.expect("it is taken in").path, first.path);
    // A restart finds them, and removes what was not whole.
    let unfinished = bed.uploads.next_temp_path().expect("a path");
    fs::write(unfinished, "half").expect("it is written");
    UploadFolder::open(bed.folder.path()).expect("it opens");
    assert!(bed.place(&first).is_dir());
    assert_eq!(bed.left().len(), 4);
}

#[test]
fn reading_a_document_marks_its_upload_as_used() {
    let bed = bed();
    let upload = bed.take(&archive(&[(FILE, "a", b"1")])).expect("it is taken in");
    let place = bed.place(&upload).canonicalize().expect("a folder");
    let aged = File::open(&place).and_then(|folder| folder.set_modified(SystemTime::UNIX_EPOCH));
    aged.expect("its owner may");
    UploadFolder::mark_used(
        bed.folder.path(),
        [place.join("a").as_path(), Path::new("/elsewhere")],
    );
    let used = fs::metadata(&place).and_then(|about| about.modified());
    assert!(used.is_ok_and(|used| used > SystemTime::UNIX_EPOCH));
}

#[test]
fn a_hostile_archive_leaves_nothing_behind() {
    let bed = bed();
    let good: Raw<'_> = (FILE, "good.md", b"good");
    let check = |bad: Raw<'_>, why: &str| bed.refuse(&archive(&[good, bad]), why);
    for path in ["../out.md", "a/../../out.md", "/etc/out.md", ".."] {
        check((FILE, path, b"out"), "points outside its directory");
        check((FOLDER, path, b""), "points outside its directory");
    }
    check((EntryType::Symlink, "link", b""), "is a symbolic link");
    check((EntryType::Link, "link", b""), "is a hard link");
    for kind in [EntryType::Char, EntryType::Block, EntryType::Fifo] {
        check((kind, "link", b""), "is neither a file nor a directory");
    }
    check(good, "appears twice");
    check((FILE, "./good.md", b"other"), "appears twice");
    check((FILE, "good.md/below", b"file"), "appears twice");
    check((FOLDER, "good.md", b""), "appears twice");
    check((FILE, "", b"nameless"), "appears twice");
    bed.refuse(
        &archive(&[(FOLDER, "a", b""), (FILE, ".b", b"b")]),
        "it contains no file",
    );
    bed.refuse(b"<html>", "");
    bed.refuse(&[7; 4096], "");
}

#[test]
fn archive_truncated_anywhere_is_rejected() {
    let bed = bed();
    let whole = archive(&[(FILE, "a", &[1; 600]), (FILE, "b", b"2")]);
    for length in (0..=whole.len() - 512).step_by(64) {
        bed.refuse(&whole[..length], "");
    }
    bed.take(&whole).expect("the whole is taken in");
}

/// A reader of archives makes of 512 bytes a file of any length, and holds names of any length in memory.
#[test]
fn archive_bombs_are_rejected_early() {
    let bed = bed();
    let mut sparse = header((EntryType::GNUSparse, "sparse", 0));
    let parts = sparse.as_gnu_mut().expect("it is of this kind");
    parts.set_real_size(1 << 50);
    parts.sparse[0].set_offset(1 << 50);
    parts.sparse[0].set_length(0);
    sparse.set_cksum();
    bed.refuse(sparse.as_bytes().as_slice(), "total more than 1073741824 bytes");

    for kind in [EntryType::GNULongName, EntryType::XHeader] {
        let mut endless = zeros(&[(kind, "long", FILE_BYTES_MAX)]);
        bed.refuse_from(&mut endless, "more than 65536 bytes");
        let read = endless.stream_position().expect("a position");
        assert!(read < 2 * 65536, "{read} bytes were read");
    }
}

#[test]
fn path_length_is_limited() {
    let bed = bed();
    let named = |length: usize| {
        let folders = format!("{}/", "n".repeat(99)).repeat(10);
        archive_of(&(folders + &"m".repeat(length - 1000)))
    };
    bed.refuse(&named(1025), "is longer than 1024 bytes");
    // No disk takes this one.
    bed.refuse(&archive_of(&"n".repeat(300)), "is not a valid file name");
    bed.take(&named(1024)).expect("it is taken in");
}

/// A file of any name, as packers write it.
fn archive_of(name: &str) -> Vec<u8> {
    let mut builder = Builder::new(Vec::new());
    let mut header = header((FILE, "", 1));
    builder
        .append_data(&mut header, name, &b"x"[..])
        .expect("it is written");
    builder.into_inner().expect("it is whole")
}

/// Returns an archive whose members consist of zeros. It takes no space on disk.
fn zeros(members: &[(EntryType, &str, u64)]) -> File {
    let mut file = tempfile::tempfile().expect("a file");
    let mut end = 0;
    for member in members {
        file.seek(io::SeekFrom::Start(end)).expect("a position");
        file.write_all(header(*member).as_bytes()).expect("it is written");
        end += 512 + member.2.next_multiple_of(512);
    }
    file.set_len(end + 1024).expect("it grows");
    file
}

#[test]
fn file_size_and_total_size_are_limited() {
    let bed = bed();
    let large = zeros(&[(FILE, "a", FILE_BYTES_MAX + 1)]);
    bed.refuse_from(large, "`a` has more than 67108864 bytes");
    let many = zeros(&[(FILE, "b", 1), (FILE, ".a", ARCHIVE_BYTES_MAX)]);
    bed.refuse_from(many, "total more than 1073741824 bytes");
    // Hidden files take no room on the disk.
    let hidden = (FILE, ".a", ARCHIVE_BYTES_MAX - FILE_BYTES_MAX);
    let upload = bed.take_from(zeros(&[hidden, (FILE, "b", FILE_BYTES_MAX)]));
    assert_eq!(upload.expect("both are at their bounds").bytes, FILE_BYTES_MAX);
}

#[test]
fn tenant_storage_quota_is_enforced() {
    let bed = bed();
    let take = |name: &str, text: &[u8], bytes_max: u64| {
        let bytes = archive(&[(FILE, "a", text)]);
        let taken = bed
            .uploads
            .store_archive(&tenant(name), &mut Cursor::new(bytes), Some(bytes_max));
        taken.map(|upload| upload.bytes)
    };
    assert_eq!(take("web", b"ten bytes.", 10), Ok(10));
    assert_eq!(take("web", b"ten bytes.", 10), Ok(10), "it is there already");
    let full = Err(StoreError::TenantFull { bytes_max: 16 });
    assert_eq!(take("web", b"seven..", 16), full);
    assert_eq!(bed.left().len(), 1, "what was refused leaves nothing behind");
    assert_eq!(take("web", b"seven..", 17), Ok(7));
    assert_eq!(take("shop", b"seven..", 16), Ok(7));
}

#[test]
fn concurrent_uploads_are_limited_overall_and_per_tenant() {
    let bed = bed();
    let room = |number: usize| {
        bed.uploads
            .try_acquire_permits(&tenant(&format!("tenant-{number}")))
    };
    let mut rooms: Vec<_> = (0..UPLOADS_PER_TENANT_MAX).map(|_| room(0)).collect();
    assert!(rooms.iter().all(Option::is_some));
    assert!(room(0).is_none(), "the rest is for others");
    rooms.extend((UPLOADS_PER_TENANT_MAX..UPLOADS_MAX).map(room));
    assert!(rooms.iter().all(Option::is_some));
    assert!(room(UPLOADS_MAX).is_none());
    rooms.remove(0);
    assert!(room(0).is_some());
    let mut draft = bed.uploads.temp_file().expect("a file");
    draft.write_all(b"archive").expect("it is written");
    assert_eq!(bed.left(), [""; 0], "it has no name");
}

#[tokio::test]
async fn a_directory_conforms_as_a_file_store() {
    let Bed { folder, uploads } = bed();
    let files = LocalFileStore::new(Arc::new(uploads));
    let subject = anthill_conformance::files::Subject {
        stores: [Arc::new(files.clone()), Arc::new(files.clone())],
        age: Box::new(move |key| {
            let aged = File::open(files.path(key)).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH));
            aged.expect("its owner may");
        }),
    };
    anthill_conformance::files::run(&subject).await;
    let draft = folder.path().join("bundles/fetching/interrupted.part");
    fs::write(&draft, "half").expect("it is written");
    for (before, exists) in [(1, true), (u64::MAX, false)] {
        assert_eq!(subject.stores[0].trim(Timestamp(before)).await, Ok(()));
        assert_eq!(draft.exists(), exists);
    }
}
