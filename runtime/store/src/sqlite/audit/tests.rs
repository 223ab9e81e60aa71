//! The size limit on the set of verified blobs.

use super::*;

#[test]
fn full_set_is_cleared_on_insert() {
    let digest = |number: usize| {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
        Digest::from_bytes(bytes)
    };
    let mut sound: HashSet<Digest> = (1..VERIFIED_BLOBS_MAX).map(digest).collect();
    mark_verified(&mut sound, digest(VERIFIED_BLOBS_MAX));
    assert_eq!(sound.len(), VERIFIED_BLOBS_MAX);
    let above = digest(VERIFIED_BLOBS_MAX + 1);
    mark_verified(&mut sound, above);
    assert_eq!((sound.len(), sound.contains(&above)), (1, true));
}
