//! Join tokens: `anthill_join_ID_SECRET_AUTHORITY`, each good for one node and for a short time.
//!
//! The last part is the fingerprint of the authority's certificate, so a node that joins knows whom it can trust before it
//! tells the secret. Of the secret only a hash is kept, in a file of its own for each token. There the node is noted that has
//! used it, before it gets its certificate: where that is lost on the way, the same node may ask again. Rejected: to remove the
//! file, with which a connection that breaks costs the operator a new token.

use std::collections::BTreeSet;
use std::fs;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use serde::{Deserialize, Serialize};

use crate::authority::{fingerprint, random};
use crate::folder::Folder;

/// How every token begins.
const PREFIX: &str = "anthill_join_";

/// The folder of their files.
const FOLDER: &str = "tokens";

/// How long a token's file stays behind its end, so that a node that comes late is told why it is refused.
const KEPT_MS: u64 = 24 * 60 * 60 * 1000;

/// A token as it is typed. It has no `Debug`, so no log can hold its secret.
pub(crate) struct Token {
    /// Its name, which is no secret.
    pub(crate) id: String,
    /// What a node shows for it.
    pub(crate) secret: String,
    /// The fingerprint of the fleet's authority.
    pub(crate) authority: String,
}

impl Token {
    /// The token of this text; nothing where it has another form.
    pub(crate) fn read(text: &str) -> Option<Self> {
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
            authority: part(32)?,
        };
        parts.next().is_none().then_some(token)
    }
}

/// For whom a node may work that joins.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rights {
    /// The tenants; none for all, or for those that it has already.
    pub tenants: BTreeSet<TenantId>,
    /// The groups of these tenants: the node gets what is shared with them.
    pub groups: BTreeSet<u32>,
}

/// The number and the key of a node that has a token.
pub(crate) type Holder = (u64, [u8; 32]);

/// What is kept of a token.
#[derive(Serialize, Deserialize)]
pub(crate) struct Kept {
    hash: [u8; 32],
    ends: Timestamp,
    /// The node that may come back with another key.
    pub(crate) node: Option<u64>,
    /// The node that has used it.
    #[serde(default)]
    holder: Option<Holder>,
    /// The tenants for which the node may work; none where the token says nothing of it.
    #[serde(default)]
    pub(crate) tenants: BTreeSet<TenantId>,
    /// The groups of these tenants.
    #[serde(default)]
    pub(crate) groups: BTreeSet<u32>,
}

/// The tokens of a fleet, on the node that keeps its authority.
pub(crate) struct Tokens<'a>(pub(crate) &'a Folder);

impl Tokens<'_> {
    /// Makes one that holds until `ends`, and answers its text. `node` may come back with another key.
    pub(crate) fn create(
        &self,
        authority: &[u8],
        now: Timestamp,
        ends: Timestamp,
        node: Option<u64>,
        rights: Rights,
    ) -> Result<String, UserError> {
        self.0.create(FOLDER)?;
        self.forget(now);
        let id = format!("{:016x}", u64::from_be_bytes(random()));
        let secret = format!("{:032x}", u128::from_be_bytes(random()));
        let kept = Kept {
            hash: hash(&secret),
            ends,
            node,
            holder: None,
            tenants: rights.tenants,
            groups: rights.groups,
        };
        self.0.write_record(&file(&id), &kept)?;
        Ok(format!("{PREFIX}{id}_{secret}_{}", fingerprint(authority)))
    }

    /// The token that a node shows, if it holds for that node.
    pub(crate) fn find(
        &self,
        id: &str,
        secret: &str,
        holder: Holder,
        now: Timestamp,
    ) -> Result<Kept, UserError> {
        // It becomes the name of a file.
        let kept: Option<Kept> = if is_hex(id, 16) {
            self.0.read_record(&file(id))?
        } else {
            None
        };
        // Hashes compare in constant time.
        let kept = kept.filter(|kept| blake3::Hash::from(kept.hash) == hash(secret));
        let kept = kept.ok_or_else(|| refused("unknown join token"))?;
        if kept.holder.is_some_and(|known| known != holder) {
            return Err(refused("the token has already been used"));
        }
        if kept.ends <= now {
            let message = format!(
                "the token expired at {}, and this node's time is {now}",
                kept.ends
            );
            return Err(refused(message));
        }
        Ok(kept)
    }

    /// Has a token hold for this node alone, durably.
    pub(crate) fn use_up(&self, id: &str, mut token: Kept, holder: Holder) -> Result<(), UserError> {
        token.holder = Some(holder);
        self.0.write_record(&file(id), &token)
    }

    /// Removes files of old tokens. One that cannot be removed takes a little room, and holds no longer all the same.
    fn forget(&self, now: Timestamp) {
        for entry in fs::read_dir(self.0.path(FOLDER)).into_iter().flatten().flatten() {
            let name = format!("{FOLDER}/{}", entry.file_name().display());
            let kept: Option<Kept> = self.0.read_record(&name).ok().flatten();
            if kept.is_some_and(|kept| kept.ends.0.saturating_add(KEPT_MS) < now.0) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

/// A node is not taken in, for this reason.
pub(crate) fn refused(reason: impl std::fmt::Display) -> UserError {
    UserError::new(&codes::JOIN_REFUSED, reason)
}

fn file(id: &str) -> String {
    format!("{FOLDER}/{id}")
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
