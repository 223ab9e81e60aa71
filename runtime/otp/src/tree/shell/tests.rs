//! Exits of unknown actors.

use super::*;

#[test]
fn as_many_strays_are_kept_as_the_bound_allows() {
    let mut strays = HashMap::new();
    let most = STRAYS_MAX as u64;
    for pid in 0..=most {
        keep_stray(&mut strays, ActorId::Local(pid), Exit::Normal);
    }
    assert_eq!(strays.len(), STRAYS_MAX);
    assert!(!strays.contains_key(&ActorId::Local(most)));
}
