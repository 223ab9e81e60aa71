//! The operating system's randomness.

/// Sixteen random bytes.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the edge at which chance is drawn"
)]
pub fn random() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system gives random bytes");
    u128::from_le_bytes(bytes)
}
