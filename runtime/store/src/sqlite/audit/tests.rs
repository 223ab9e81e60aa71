//! The size limit on the set of verified blobs.

use super::*;

#[test]
fn a_body_above_the_bound_makes_room_for_itself() {
    let digest = |number: usize| {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
        Digest::from_bytes(bytes)
    };
    let mut sound: HashSet<Digest> = (1..KNOWN_SOUND_MAX).map(digest).collect();
    remember(&mut sound, digest(KNOWN_SOUND_MAX));
    assert_eq!(sound.len(), KNOWN_SOUND_MAX);
    let above = digest(KNOWN_SOUND_MAX + 1);
    remember(&mut sound, above);
    assert_eq!((sound.len(), sound.contains(&above)), (1, true));
}
