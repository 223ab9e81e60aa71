//! The text of an API key: `anthill_KIND_ID_SECRET_CHECKSUM`.
//!
//! Each part has its reader. The kind tells a person what was found in a log or a repository. The id names the key in
//! lists and is no secret. The checksum tells a typing error from a key that does not hold, and costs no look-up. All of
//! it is letters and digits, so that a double click marks the whole key.
//!
//! Of the text only a hash is kept. A slow one, as for passwords, was rejected: 160 random bits are guessed by no machine.

/// The first part, by which scanners of repositories know these keys.
const PREFIX: &str = "anthill";

/// The kind of a key that may do everything.
const ADMIN: &str = "admin";

/// The kind of every other key.
const USER: &str = "user";

/// Letters of an id: some 2^47 ids, so that two keys do not meet.
const ID_LETTERS: usize = 8;

/// Letters of a secret, which hold 160 bits.
const SECRET_LETTERS: usize = 27;

/// Letters of a checksum, which hold its 32 bits.
const CHECKSUM_LETTERS: usize = 6;

/// Letters that one random number of 128 bits fills.
const DRAWN_LETTERS: usize = 21;

/// Base 62, in the order of ASCII.
const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// What the hash of a key is for, so that no hash made elsewhere is taken for one.
const HASHED_FOR: &str = "anthill 2026 api key";

/// A text that has not the form of a key, or of which a letter is wrong. It says nothing of the text, which may be most of
/// a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid API key: expected `anthill_KIND_ID_SECRET_CHECKSUM`, as shown when the key was created")]
pub struct KeyTextError;

/// What a key is found and checked by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyParts {
    /// Its name among the keys; no secret.
    pub id: String,
    /// Whether its text says that it is an admin's.
    pub is_admin: bool,
    /// The hash of the whole text. It compares in constant time.
    pub hash: blake3::Hash,
}

impl KeyParts {
    fn of(kind: &str, id: &str, text: &str) -> Self {
        Self {
            id: id.to_owned(),
            is_admin: kind == ADMIN,
            hash: blake3::derive_key(HASHED_FOR, text.as_bytes()).into(),
        }
    }
}

/// The text of a key, to make and to read.
pub struct KeyText;

impl KeyText {
    /// A new key of these random numbers: its text, which is told once, and what is kept of it.
    pub fn make(is_admin: bool, random: [u128; 2]) -> (String, KeyParts) {
        let [first, second] = random;
        let drawn =
            letters(first, DRAWN_LETTERS) + &letters(second, ID_LETTERS + SECRET_LETTERS - DRAWN_LETTERS);
        let (id, secret) = drawn.split_at(ID_LETTERS);
        let kind = if is_admin { ADMIN } else { USER };
        let body = format!("{PREFIX}_{kind}_{id}_{secret}");
        let text = format!("{body}_{}", checksum(&body));
        let parts = KeyParts::of(kind, id, &text);
        (text, parts)
    }

    /// The parts of a text that is a key, whether it holds or not.
    pub fn read(text: &str) -> Result<KeyParts, KeyTextError> {
        let (body, sum) = text.rsplit_once('_').ok_or(KeyTextError)?;
        if sum != checksum(body) {
            return Err(KeyTextError);
        }
        let parts: Vec<&str> = body.splitn(5, '_').collect();
        match parts[..] {
            [PREFIX, kind @ (ADMIN | USER), id, secret]
                if is_word(id, ID_LETTERS) && is_word(secret, SECRET_LETTERS) =>
            {
                Ok(KeyParts::of(kind, id, text))
            }
            _ => Err(KeyTextError),
        }
    }
}

/// The lowest digits of a number in base 62.
fn letters(mut number: u128, count: usize) -> String {
    let mut letters = String::with_capacity(count);
    for _ in 0..count {
        let digit = usize::try_from(number % 62).expect("a remainder of 62 is small");
        letters.push(char::from(ALPHABET[digit]));
        number /= 62;
    }
    letters
}

fn checksum(body: &str) -> String {
    letters(crc32fast::hash(body.as_bytes()).into(), CHECKSUM_LETTERS)
}

fn is_word(text: &str, letters: usize) -> bool {
    text.len() == letters && text.bytes().all(|letter| ALPHABET.contains(&letter))
}

#[cfg(test)]
mod tests;
