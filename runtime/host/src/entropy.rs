//! Random numbers from the operating system.

/// Returns 128 random bits.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the edge at which chance is drawn"
)]
pub fn random() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system gives random bytes");
    u128::from_le_bytes(bytes)
}
