//! Exits of unknown actors.

use super::*;

#[test]
fn stray_exit_buffer_is_bounded() {
    let mut strays = HashMap::new();
    let most = STRAY_EXITS_MAX as u64;
    for pid in 0..=most {
        buffer_stray_exit(&mut strays, ActorId::Local(pid), Exit::Normal);
    }
    assert_eq!(strays.len(), STRAY_EXITS_MAX);
    assert!(!strays.contains_key(&ActorId::Local(most)));
}
