//! The blob cache retains the newest blobs and evicts the oldest.

use super::*;

fn body(number: u32, bytes: usize) -> Blob {
    let mut content = vec![0; bytes];
    content[..4].copy_from_slice(&number.to_le_bytes());
    Blob::new(content)
}

#[test]
fn oldest_blobs_are_evicted() {
    let recent = BlobCache::default();
    let numbers = 0..u32::try_from(2 * BYTES_MAX / ENTRY_BYTES_MAX).expect("a few");
    for number in numbers.clone() {
        recent.insert(vec![body(number, ENTRY_BYTES_MAX), body(number, ENTRY_BYTES_MAX)]);
    }
    let found = numbers.clone().filter(|number| {
        let wanted = body(*number, ENTRY_BYTES_MAX);
        recent.get(wanted.digest()).is_some_and(|found| found == wanted)
    });
    assert!(found.eq(numbers.end / 2..numbers.end));
    recent.clear();
    assert!(
        recent
            .get(body(numbers.end - 1, ENTRY_BYTES_MAX).digest())
            .is_none()
    );
}

#[test]
fn oversized_blob_is_not_cached() {
    let recent = BlobCache::default();
    recent.insert(vec![body(1, 100), body(2, ENTRY_BYTES_MAX + 1)]);
    let is_kept = |blob: Blob| recent.get(blob.digest()).is_some();
    assert_eq!(
        [is_kept(body(1, 100)), is_kept(body(2, ENTRY_BYTES_MAX + 1))],
        [true, false]
    );
}
