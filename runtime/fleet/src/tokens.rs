//! Join tokens of the form `anthill_join_ID_SECRET_AUTHORITY`, each valid for one node and for a short time.
//!
//! The last part is the fingerprint of the authority's certificate, so a joining node can authenticate the server
//! before revealing the secret. Only a hash of the secret is stored, in one file per token. The node that uses the
//! token is recorded in that file before it gets its certificate, so the same node can retry if the response is lost.
//! The file is not removed on use, because a broken connection would then cost the operator a new token.

use std::collections::BTreeSet;
use std::fs;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::authority::{fingerprint, random_bytes};
use crate::fleet_dir::FleetDir;

const PREFIX: &str = "anthill_join_";

/// The subdirectory that holds the token files.
const TOKENS_DIR: &str = "tokens";

/// How long a token's file is kept after expiry, so that a node that joins too late is told that the token has expired.
const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;

/// A parsed join token. It does not implement `Debug`, so that its secret cannot be logged.
pub(crate) struct ParsedJoinToken {
    /// Not secret.
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) authority_fingerprint: String,
}

impl ParsedJoinToken {
    /// Parses a token, or returns `None` if it is malformed.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().strip_prefix(PREFIX)?.split('_');
        let mut part = |digits: usize| {
            parts
                .next()
                .filter(|part| is_hex(part, digits))
                .map(str::to_owned)
        };
        let token = Self {
            id: part(16)?,
            secret: part(32)?,
            authority_fingerprint: part(32)?,
        };
        parts.next().is_none().then_some(token)
    }
}

/// The tenants and groups that a join token lets a node serve.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JoinRights {
    /// The tenants that the node may serve. If empty, a known node keeps its tenants and a new node may serve all.
    pub tenants: BTreeSet<TenantId>,
    /// The knowledge-sharing groups of those tenants. The node receives the facts that are shared with these groups.
    pub groups: BTreeSet<u32>,
}

/// The ID and public key of the node that uses a token.
pub(crate) type TokenHolder = (u64, [u8; 32]);

/// The stored form of a join token.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredJoinToken {
    hash: [u8; 32],
    ends: Timestamp,
    /// The node that may rejoin with a different key.
    pub(crate) node: Option<u64>,
    /// The node that has used the token.
    #[serde(default)]
    holder: Option<TokenHolder>,
    /// The tenants that the node may serve. Empty if the token does not specify any.
    #[serde(default)]
    pub(crate) tenants: BTreeSet<TenantId>,
    /// The knowledge-sharing groups of those tenants.
    #[serde(default)]
    pub(crate) groups: BTreeSet<u32>,
}

/// The fleet's join tokens, stored on the authority node.
pub(crate) struct JoinTokenStore<'a>(pub(crate) &'a FleetDir);

impl JoinTokenStore<'_> {
    /// Creates a token that is valid until `ends`, and returns its text. `node` may use it to rejoin with a different
    /// key.
    pub(crate) fn create(
        &self,
        authority: &[u8],
        now: Timestamp,
        ends: Timestamp,
        node: Option<u64>,
        rights: JoinRights,
    ) -> Result<String, UserError> {
        self.0.create(TOKENS_DIR)?;
        self.remove_expired(now);
        let id = format!("{:016x}", u64::from_be_bytes(random_bytes()));
        let secret = format!("{:032x}", u128::from_be_bytes(random_bytes()));
        let kept = StoredJoinToken {
            hash: hash(&secret),
            ends,
            node,
            holder: None,
            tenants: rights.tenants,
            groups: rights.groups,
        };
        self.0.write_record(&token_file(&id), &kept)?;
        Ok(format!("{PREFIX}{id}_{secret}_{}", fingerprint(authority)))
    }

    /// Looks up a token, and checks that it is valid for `holder`.
    pub(crate) fn validate(
        &self,
        id: &str,
        secret: &str,
        holder: TokenHolder,
        now: Timestamp,
    ) -> Result<StoredJoinToken, UserError> {
        // The id becomes a file name, so validate it first.
        let kept: Option<StoredJoinToken> = if is_hex(id, 16) {
            self.0.read_record(&token_file(id))?
        } else {
            None
        };
        // Hashes compare in constant time.
        let kept = kept.filter(|kept| blake3::Hash::from(kept.hash) == hash(secret));
        let kept = kept.ok_or_else(|| join_error("unknown join token"))?;
        if kept.holder.is_some_and(|known| known != holder) {
            return Err(join_error("the token has already been used"));
        }
        if kept.ends <= now {
            let message = format!(
                "the token expired at {}, and this node's time is {now}",
                kept.ends
            );
            return Err(join_error(message));
        }
        Ok(kept)
    }

    /// Durably binds a token to `holder`, so that no other node can use it.
    pub(crate) fn consume(
        &self,
        id: &str,
        mut token: StoredJoinToken,
        holder: TokenHolder,
    ) -> Result<(), UserError> {
        token.holder = Some(holder);
        self.0.write_record(&token_file(id), &token)
    }

    /// Removes the files of long-expired tokens. Errors are ignored, because a leftover file is small and its token is
    /// invalid anyway.
    fn remove_expired(&self, now: Timestamp) {
        for entry in fs::read_dir(self.0.path(TOKENS_DIR))
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = format!("{TOKENS_DIR}/{}", entry.file_name().display());
            let kept: Option<StoredJoinToken> = self.0.read_record(&name).ok().flatten();
            if kept.is_some_and(|kept| kept.ends.0.saturating_add(RETENTION_MS) < now.0) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

pub(crate) fn join_error(reason: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::JOIN_REFUSED, reason)
}

fn token_file(id: &str) -> String {
    format!("{TOKENS_DIR}/{id}")
}

fn hash(secret: &str) -> [u8; 32] {
    *blake3::hash(secret.as_bytes()).as_bytes()
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits
        && text
            .bytes()
            .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}
