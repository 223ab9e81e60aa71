//! Sessions and one-time links. They are in the control store, so they work on every node of a cluster.
//!
//! A row holds the person's credential, which the API checks on every request. The credential is encrypted with a key
//! derived from the token, and the row is named by a different hash of the token. The store alone therefore reveals
//! neither the token nor the credential.

use anthill_contracts::codes;
use anthill_contracts::digest::Digest;
use anthill_contracts::fault::UserError;
use anthill_contracts::ports::control::{ControlRow, ControlSpace};
use anthill_contracts::ports::identity::Credential;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use crate::site::Console;

const SPACE: ControlSpace = ControlSpace::Sessions;

/// Maximum number of expired rows that are removed whenever a token is created.
const SWEEP_ROWS: usize = 8;

/// The purpose of a token. A link token is not accepted as a session token, or vice versa.
#[derive(Clone, Copy)]
pub(crate) enum AuthTokenKind {
    Session,
    Link,
}

impl AuthTokenKind {
    pub(crate) const fn lifetime_seconds(self) -> u64 {
        match self {
            Self::Session => 12 * 3600,
            Self::Link => 300,
        }
    }
}

/// The credential that a token represents.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Grant {
    Key(String),
    User(u32),
    /// A token from an identity provider, and the data needed to renew it.
    Token {
        token: String,
        provider: String,
        refresh: Option<String>,
        /// The access token that was issued together with `token`.
        #[serde(default)]
        access: Option<String>,
    },
}

impl Grant {
    pub(crate) fn credential(&self) -> Credential {
        match self {
            Self::Token {
                token,
                access: Some(access),
                ..
            } => Credential::SignIn {
                token: token.clone(),
                access: access.clone(),
            },
            Self::Key(text) | Self::Token { token: text, .. } => Credential::Key(text.clone()),
            Self::User(user) => Credential::User(*user),
        }
    }
}

/// A decrypted grant and its token. `name` and `version` identify the row in the control store that holds it.
pub(crate) struct StoredGrant {
    pub(crate) grant: Grant,
    token: String,
    name: String,
    version: u64,
}

#[expect(clippy::disallowed_methods, reason = "secrets must not come from a seed")]
fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system provides random numbers");
    bytes
}

/// Returns 256 random bits as text.
pub(crate) fn random_secret() -> String {
    URL_SAFE_NO_PAD.encode(random_bytes::<32>())
}

/// Returns a value that only the holder of a secret can compute.
pub(crate) fn derive_from_secret(purpose: &str, secret: &str) -> String {
    URL_SAFE_NO_PAD.encode(Digest::of_parts([purpose.as_bytes(), secret.as_bytes()]).as_bytes())
}

/// Compares two secrets. They are hashed first, so that timing does not reveal a common prefix.
pub(crate) fn secrets_equal(one: &str, other: &str) -> bool {
    Digest::of(one.as_bytes()) == Digest::of(other.as_bytes())
}

/// Returns a token's expiry time and row name. The name starts with the expiry time, so that expired rows are listed
/// first.
fn expiry_and_row_name(kind: AuthTokenKind, token: &str) -> Option<(u64, String)> {
    let expiry = u64::from_str_radix(token.split_once('.')?.0, 16).ok()?;
    Some((
        expiry,
        format!(
            "{expiry:016x}{}",
            derive_from_secret(&format!("name {}", kind as u8), token)
        ),
    ))
}

fn encryption_key(token: &str) -> LessSafeKey {
    let key = Digest::of_parts([b"key", token.as_bytes()]);
    LessSafeKey::new(
        UnboundKey::new(&CHACHA20_POLY1305, key.as_bytes()).expect("a digest has the length of a key"),
    )
}

impl Console {
    /// Stores a grant, and returns its token.
    pub(crate) async fn create_token(&self, kind: AuthTokenKind, grant: Grant) -> Result<String, UserError> {
        let now = self.clock.now().0;
        for row in self.control.list(SPACE, String::new(), SWEEP_ROWS).await? {
            if row.name < format!("{now:016x}") {
                self.control.remove(SPACE, row.name, row.version).await?;
            }
        }
        let token = format!("{:x}.{}", now + kind.lifetime_seconds() * 1000, random_secret());
        let name = expiry_and_row_name(kind, &token).unwrap_or_default().1;
        self.update_grant(&StoredGrant {
            grant,
            token: token.clone(),
            name,
            version: 0,
        })
        .await?;
        Ok(token)
    }

    /// Writes a grant, unless its row has changed since it was read.
    pub(crate) async fn update_grant(&self, stored: &StoredGrant) -> Result<(), UserError> {
        let nonce = random_bytes();
        let mut sealed = serde_json::to_vec(&stored.grant).unwrap_or_default();
        let sealing = encryption_key(&stored.token).seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut sealed,
        );
        sealing.map_err(|_| UserError::new(&codes::DEFECT, "cannot encrypt a session"))?;
        let row = ControlRow {
            name: stored.name.clone(),
            version: stored.version,
            value: [&nonce[..], &sealed].concat(),
        };
        self.control.swap(SPACE, row).await?;
        Ok(())
    }

    /// Returns the grant of a token that has not expired.
    pub(crate) async fn find_grant(
        &self,
        kind: AuthTokenKind,
        token: &str,
    ) -> Result<Option<StoredGrant>, UserError> {
        let Some((_, name)) =
            expiry_and_row_name(kind, token).filter(|(expiry, _)| *expiry > self.clock.now().0)
        else {
            return Ok(None);
        };
        Ok(self.control.get(SPACE, name).await?.and_then(|mut row| {
            let (nonce, sealed) = row.value.split_first_chunk_mut::<NONCE_LEN>()?;
            let plain = encryption_key(token)
                .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), sealed)
                .ok()?;
            Some(StoredGrant {
                grant: serde_json::from_slice(plain).ok()?,
                token: token.to_owned(),
                name: row.name,
                version: row.version,
            })
        }))
    }

    /// Removes a token and returns its grant. If several callers race, only one gets it.
    pub(crate) async fn take_grant(
        &self,
        kind: AuthTokenKind,
        token: &str,
    ) -> Result<Option<Grant>, UserError> {
        while let Some(stored) = self.find_grant(kind, token).await? {
            if self.control.remove(SPACE, stored.name, stored.version).await? {
                return Ok(Some(stored.grant));
            }
        }
        Ok(None)
    }
}
