//! Fuzz test: a join request that was changed in transit is rejected, and causes no panic.

use super::*;

#[test]
fn a_tampered_request_is_rejected() {
    let key = crate::authority::new_key();
    let claim = JoinClaim {
        token: ("0123456789abcdef".to_owned(), "0".repeat(32)),
        node: 2,
        name: "new".to_owned(),
        key: public_key(&key),
        at: NOW,
    };
    let nonce = [7; 32];
    let sent = encode(&JoinRequest::new(&key, &claim, &nonce));
    let read = |bytes: &[u8], nonce: &Nonce| {
        let request = rmp_serde::from_slice::<JoinRequest>(bytes).ok()?;
        request.verify(nonce).ok()
    };
    assert!(read(&sent, &nonce).is_some_and(|taken| taken == claim));
    assert!(read(&sent, &[8; 32]).is_none());
    bolero::check!().for_each(move |bytes: &[u8]| {
        read(bytes, &nonce);
        let mut changed = sent.clone();
        for pair in bytes.as_chunks::<2>().0 {
            let at = usize::from(pair[0]) % changed.len();
            changed[at] = pair[1];
        }
        assert!(read(&changed, &nonce).is_none_or(|taken| taken == claim));
    });
}
