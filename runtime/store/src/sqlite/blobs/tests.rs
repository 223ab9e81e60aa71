//! Storage of large blobs in files, and detection of corrupted blobs.

use super::*;
use crate::sqlite::options::StoreOptions;
use crate::sqlite::schema;

struct Bed {
    _folder: tempfile::TempDir,
    conn: Connection,
    blobs: BlobFolder,
}

fn bed() -> Bed {
    let folder = tempfile::tempdir().expect("a folder");
    let conn = schema::open_journal(folder.path(), &StoreOptions::default()).expect("a journal");
    let blobs = BlobFolder::new(folder.path());
    Bed {
        _folder: folder,
        conn,
        blobs,
    }
}

impl Bed {
    fn put(&self, bytes: Vec<u8>) -> Blob {
        let blob = Blob::new(bytes);
        let prepared = self.blobs.prepare(&blob).expect("it is prepared");
        insert(&self.conn, &prepared).expect("it is written");
        blob
    }

    fn read(&self, blob: &Blob) -> Result<Blob, StoreError> {
        read(&self.conn, &self.blobs, blob.digest())
    }

    fn form(&self, blob: &Blob) -> (i64, bool) {
        let sql = "SELECT form, body IS NULL FROM blobs WHERE digest = ?1";
        let digest = blob.digest();
        self.conn
            .query_row(sql, [digest.as_bytes()], |row| Ok((row.get(0)?, row.get(1)?)))
            .expect("a row")
    }
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut out = vec![0; bytes];
    blake3::Hasher::new().finalize_xof().fill(&mut out);
    out
}

#[test]
fn blob_is_stored_in_its_smallest_form() {
    let bed = bed();
    let check = |bytes: Vec<u8>, expected: (i64, bool)| {
        let blob = bed.put(bytes);
        assert_eq!(bed.form(&blob), expected, "{} bytes", blob.bytes().len());
        assert_eq!(bed.read(&blob), Ok(blob));
    };
    check(b"short".to_vec(), (0, false));
    check(vec![b'a'; 1_000], (1, false));
    check(noise(1_000), (0, false));
    check(noise(INLINE_BYTES_MAX), (0, false));
    check(noise(INLINE_BYTES_MAX + 1), (2, true));
    check(vec![b'a'; INLINE_BYTES_MAX + 1], (3, true));
}

#[test]
fn large_blob_is_written_only_once() {
    let bed = bed();
    let blob = bed.put(noise(300_000));
    let path = bed.blobs.path(blob.digest(), BlobFormat::FilePlain);
    let before = fs::metadata(&path)
        .expect("it has a file")
        .modified()
        .expect("a time");
    bed.put(noise(300_000));
    assert_eq!(
        fs::metadata(&path)
            .expect("it has a file")
            .modified()
            .expect("a time"),
        before
    );
    let unfinished = fs::read_dir(bed.blobs.root.join(UNFINISHED_DIR))
        .expect("it is read")
        .count();
    assert_eq!(unfinished, 0, "nothing half written stays");
}

#[test]
fn sweep_removes_unfinished_files() {
    let bed = bed();
    let folder = bed.blobs.root.join(UNFINISHED_DIR);
    fs::create_dir_all(&folder).expect("a folder");
    fs::write(folder.join("0"), "half").expect("a file");
    bed.blobs.remove_unfinished().expect("it is swept");
    assert!(!folder.exists());
    bed.blobs.remove_unfinished().expect("nothing to sweep is fine");
}

#[test]
fn orphan_file_is_removed_unless_an_append_needs_it() {
    let bed = bed();
    let blob = Blob::new(noise(300_000));
    let path = bed.blobs.path(blob.digest(), BlobFormat::FilePlain);
    let prepared = bed.blobs.prepare(&blob).expect("it is prepared");
    let remove = |has_row| {
        bed.blobs
            .remove_orphans(|_| Ok(has_row))
            .expect("files are looked through");
    };
    remove(false);
    assert!(path.exists(), "its append is on its way");
    drop(prepared);
    remove(true);
    assert!(path.exists(), "it has a row");
    remove(false);
    assert!(!path.exists());
}

#[test]
fn flipped_bit_in_a_blob_is_detected() {
    for bytes in [noise(100), vec![b'a'; 5_000]] {
        let bed = bed();
        let blob = bed.put(bytes);
        let stored: Vec<u8> = bed
            .conn
            .query_row("SELECT body FROM blobs", [], |row| row.get(0))
            .expect("the row");
        for position in 0..stored.len() {
            let mut flipped = stored.clone();
            flipped[position] ^= 4;
            bed.conn
                .execute("UPDATE blobs SET body = ?1", [flipped])
                .expect("it is changed");
            // A flip that leaves the content as it was (an unused bit of the compressor's header) does no harm.
            match bed.read(&blob) {
                Ok(read) => assert_eq!(read, blob),
                Err(error) => assert!(matches!(error, StoreError::Corrupt { .. }), "{error:?}"),
            }
        }
    }
}

#[test]
fn damaged_or_missing_file_is_detected() {
    let bed = bed();
    let blob = bed.put(noise(300_000));
    let path = bed.blobs.path(blob.digest(), BlobFormat::FilePlain);
    let mut bytes = fs::read(&path).expect("the file");
    bytes[1_234] ^= 1;
    fs::write(&path, &bytes).expect("it is changed");
    assert!(matches!(bed.read(&blob), Err(StoreError::Corrupt { .. })));
    fs::remove_file(&path).expect("it is removed");
    assert!(
        matches!(bed.read(&blob), Err(StoreError::Corrupt { .. })),
        "its row says that it was there"
    );
}

#[test]
fn blob_exceeding_its_declared_size_is_rejected() {
    let bed = bed();
    let blob = bed.put(vec![b'a'; 5_000]);
    let bomb = zstd::bulk::compress(&vec![0; 50_000_000], 3).expect("it compresses");
    bed.conn
        .execute("UPDATE blobs SET body = ?1", [bomb])
        .expect("it is changed");
    assert!(matches!(bed.read(&blob), Err(StoreError::Corrupt { .. })));
    bed.conn
        .execute("UPDATE blobs SET bytes = 1 << 40", [])
        .expect("it is changed");
    assert!(
        matches!(bed.read(&blob), Err(StoreError::Corrupt { .. })),
        "before anything is allocated"
    );
}

#[test]
fn oversized_blob_is_neither_stored_nor_read() {
    assert_eq!(check_length(BLOB_BYTES_MAX), Ok(()));
    assert!(matches!(
        check_length(BLOB_BYTES_MAX + 1),
        Err(StoreError::Invalid { .. })
    ));
    let bed = bed();
    let blob = bed.put(b"short".to_vec());
    for (bytes, is_beyond) in [(BLOB_BYTES_MAX, false), (BLOB_BYTES_MAX + 1, true)] {
        bed.conn
            .execute("UPDATE blobs SET bytes = ?1", [bytes])
            .expect("it is changed");
        let refused = bed.read(&blob).expect_err("it is not that long").to_string();
        assert_eq!(refused.contains("exceeds the limit"), is_beyond, "{refused}");
    }
}
