//! The format of an API key: `anthill_KIND_ID_SECRET_CHECKSUM`.
//!
//! The kind identifies a key that is found in a log or repository. The id names the key in lists and is not secret. The
//! checksum distinguishes a typo from an invalid key without a lookup. All parts are alphanumeric, so that a double
//! click selects the whole key.
//!
//! Only a hash of the key is stored. A slow password hash is unnecessary, because 160 random bits cannot be guessed.

/// The prefix by which secret scanners recognize these keys.
const PREFIX: &str = "anthill";

/// The kind of a key with all permissions.
const ADMIN: &str = "admin";

/// The kind of every other key.
const USER: &str = "user";

/// Length of an id. About 2^47 possible ids make collisions unlikely.
const ID_CHARS: usize = 8;

/// Length of a secret, which encodes 160 bits.
const SECRET_CHARS: usize = 27;

/// Length of a checksum, which encodes 32 bits.
const CHECKSUM_CHARS: usize = 6;

/// The number of characters generated from one random 128-bit number.
const CHARS_PER_U128: usize = 21;

/// Base 62, in ASCII order.
const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The context string for domain separation of key hashes.
const HASH_CONTEXT: &str = "anthill 2026 api key";

/// The error for a malformed key or a wrong checksum. It omits the input, which may be most of a valid key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid API key: expected `anthill_KIND_ID_SECRET_CHECKSUM`, as shown when the key was created")]
pub struct KeyTextError;

/// The data by which a key is looked up and verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyParts {
    /// The key's public identifier.
    pub id: String,
    /// Whether the key's kind is `admin`.
    pub is_admin: bool,
    /// The hash of the whole key. Comparison is constant-time.
    pub hash: blake3::Hash,
}

impl KeyParts {
    fn new(kind: &str, id: &str, text: &str) -> Self {
        Self {
            id: id.to_owned(),
            is_admin: kind == ADMIN,
            hash: blake3::derive_key(HASH_CONTEXT, text.as_bytes()).into(),
        }
    }
}

/// Generates and parses API keys.
pub struct KeyCodec;

impl KeyCodec {
    /// Generates a key from `random`. Returns its text, which is shown only once, and the parts to store.
    pub fn generate(is_admin: bool, random: [u128; 2]) -> (String, KeyParts) {
        let [first, second] = random;
        let drawn = base62(first, CHARS_PER_U128) + &base62(second, ID_CHARS + SECRET_CHARS - CHARS_PER_U128);
        let (id, secret) = drawn.split_at(ID_CHARS);
        let kind = if is_admin { ADMIN } else { USER };
        let body = format!("{PREFIX}_{kind}_{id}_{secret}");
        let text = format!("{body}_{}", checksum(&body));
        let parts = KeyParts::new(kind, id, &text);
        (text, parts)
    }

    /// Parses a key and verifies its checksum. Does not check that the key exists or is still valid.
    pub fn parse(text: &str) -> Result<KeyParts, KeyTextError> {
        let (body, sum) = text.rsplit_once('_').ok_or(KeyTextError)?;
        if sum != checksum(body) {
            return Err(KeyTextError);
        }
        let parts: Vec<&str> = body.splitn(5, '_').collect();
        match parts[..] {
            [PREFIX, kind @ (ADMIN | USER), id, secret]
                if is_base62(id, ID_CHARS) && is_base62(secret, SECRET_CHARS) =>
            {
                Ok(KeyParts::new(kind, id, text))
            }
            _ => Err(KeyTextError),
        }
    }
}

/// Returns the `count` least significant base-62 digits of `number`.
fn base62(mut number: u128, count: usize) -> String {
    let mut letters = String::with_capacity(count);
    for _ in 0..count {
        let digit = usize::try_from(number % 62).expect("a remainder of 62 is small");
        letters.push(char::from(ALPHABET[digit]));
        number /= 62;
    }
    letters
}

fn checksum(body: &str) -> String {
    base62(crc32fast::hash(body.as_bytes()).into(), CHECKSUM_CHARS)
}

fn is_base62(text: &str, letters: usize) -> bool {
    text.len() == letters && text.bytes().all(|letter| ALPHABET.contains(&letter))
}

#[cfg(test)]
mod tests;
