//! The blob cache retains the newest blobs and evicts the oldest.

use super::*;

fn body(number: u32, bytes: usize) -> Blob {
    let mut content = vec![0; bytes];
    content[..4].copy_from_slice(&number.to_le_bytes());
    Blob::new(content)
}

#[test]
fn the_oldest_bodies_make_room() {
    let recent = Recent::default();
    let numbers = 0..u32::try_from(2 * BYTES_MAX / BODY_BYTES_MAX).expect("a few");
    for number in numbers.clone() {
        recent.keep(vec![body(number, BODY_BYTES_MAX), body(number, BODY_BYTES_MAX)]);
    }
    let found = numbers.clone().filter(|number| {
        let wanted = body(*number, BODY_BYTES_MAX);
        recent.find(wanted.digest()).is_some_and(|found| found == wanted)
    });
    assert!(found.eq(numbers.end / 2..numbers.end));
    recent.clear();
    assert!(
        recent
            .find(body(numbers.end - 1, BODY_BYTES_MAX).digest())
            .is_none()
    );
}

#[test]
fn a_long_body_pushes_nothing_out() {
    let recent = Recent::default();
    recent.keep(vec![body(1, 100), body(2, BODY_BYTES_MAX + 1)]);
    let is_kept = |blob: Blob| recent.find(blob.digest()).is_some();
    assert_eq!(
        [is_kept(body(1, 100)), is_kept(body(2, BODY_BYTES_MAX + 1))],
        [true, false]
    );
}
