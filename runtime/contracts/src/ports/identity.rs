//! Caller identity: roles, credentials and API keys.
//!
//! A request's tenant is determined only by its caller's identity. Roles are ordered, and each request
//! requires a minimum role. A table of individual permissions is not used, because nobody reviews it and its
//! mistakes are silent. Approving calls is the only separate permission, because the right to submit jobs
//! must not imply it.

use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fault::UserError;
use crate::id::TenantId;
use crate::knowledge::signal::EvidenceClass;
use crate::ports::clock::Timestamp;

/// A caller's role; each role includes the permissions of the previous ones.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Role")]
pub enum CallerRole {
    // Roles are serialized by name, so a new variant may be inserted before older ones.
    /// Reads only the daemon's metrics.
    Metrics,
    /// Reads jobs, artifacts and knowledge.
    #[default]
    Viewer,
    /// Submits, pauses, resumes and cancels jobs; adds signals and rates work.
    Developer,
    /// Revokes and imports knowledge, and places holds.
    Operator,
    /// Creates and revokes API keys.
    Admin,
}

impl CallerRole {
    /// All roles, least privileged first.
    pub const ALL: [Self; 5] = [
        Self::Metrics,
        Self::Viewer,
        Self::Developer,
        Self::Operator,
        Self::Admin,
    ];

    /// Whether a caller with this role may have access to all tenants. The other roles are always limited to one
    /// tenant.
    pub const fn may_be_for_all_tenants(self) -> bool {
        matches!(self, Self::Metrics | Self::Admin)
    }

    /// Returns the name used in tables and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Viewer => "viewer",
            Self::Developer => "developer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// The identity on whose behalf a request is made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The name for display and for the audit log, such as `key k3Jx90aQ`, `user 1000` or
    /// `corp:8412 (alice@example.com)`. Compare names by [`caller_id`].
    pub name: String,
    pub role: CallerRole,
    /// The tenant whose jobs and knowledge the caller can access; `None` for all tenants.
    pub tenant: Option<TenantId>,
    /// Whether the caller is the user whose process holds the data directory. This user may name any path in a request,
    /// because the user can read that path anyway.
    pub is_owner: bool,
    /// Whether it was granted the permission `approver`; see [`Self::may_approve`].
    pub is_approver: bool,
    /// The evidence class of the outcomes that the caller reports. It is not needed in commands forwarded
    /// between nodes.
    #[serde(skip)]
    pub evidence: EvidenceClass,
}

impl Caller {
    /// Returns the caller for the user who runs this process.
    pub fn owner() -> Self {
        Self {
            name: "owner".to_owned(),
            role: CallerRole::Admin,
            tenant: None,
            is_owner: true,
            is_approver: true,
            evidence: EvidenceClass::SelfReport,
        }
    }

    /// Whether the caller may approve or deny calls. Approvers and admins may.
    pub fn may_approve(&self) -> bool {
        self.is_approver || self.role == CallerRole::Admin
    }

    /// Restricts the caller to `tenant`. Returns `None` if it belongs to a different tenant.
    pub fn of_tenant(self, tenant: TenantId) -> Option<Self> {
        self.sees(&tenant).then_some(Self {
            tenant: Some(tenant),
            ..self
        })
    }

    /// Whether the caller can access this tenant's data.
    pub fn sees(&self, tenant: &TenantId) -> bool {
        self.tenant.as_ref().is_none_or(|own| own == tenant)
    }

    /// Returns the tenant that the caller acts for if a request names none.
    pub fn acting_tenant(&self) -> TenantId {
        self.tenant.clone().unwrap_or_default()
    }
}

/// Returns the part of a caller's name that identifies the caller. The display name in parentheses may change, and is not
/// unique.
pub fn caller_id(name: &str) -> &str {
    name.split_once(" (").map_or(name, |(id, _)| id)
}

/// A credential that identifies a caller.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// The text of an API key, or a token of an identity provider.
    Key(String),
    /// The tokens of a console session. An HTTP request cannot supply this variant, so both tokens are known
    /// to come from the same OAuth grant.
    SignIn {
        /// The token that identifies the caller.
        token: String,
        /// The access token with which the provider's `userinfo` is read.
        access: String,
    },
    /// The user ID of the process at the other end of a local socket.
    User(u32),
}

/// Authenticates callers.
pub trait Identities: Send + Sync {
    /// Returns the caller that a credential belongs to.
    ///
    /// Fails with [`codes::CALLER_UNKNOWN`](crate::codes::CALLER_UNKNOWN) if the credential is invalid; the error must
    /// not reveal whether it is unknown, revoked or expired. Fails with
    /// [`codes::SERVER_BUSY`](crate::codes::SERVER_BUSY) if the credential cannot be checked at the moment.
    fn identify(&self, credential: Credential) -> BoxFuture<'_, Result<Caller, UserError>>;
}

/// A request to create an API key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyRequest {
    /// Display name of the key's user or purpose; 1 to 63 characters.
    pub name: String,
    /// The key's role.
    #[serde(default)]
    pub role: CallerRole,
    /// The tenant whose jobs and knowledge the key can access. If omitted, an admin or metrics key inherits its creator's
    /// access, and any other key gets the tenant that its creator acts for. Only admin and metrics keys can cover all
    /// tenants.
    #[serde(default)]
    pub tenant: Option<TenantId>,
    /// Expiry time, in milliseconds since the Unix epoch; if omitted, the key is valid until revoked.
    #[serde(default)]
    pub expires_at: Option<Timestamp>,
    /// Whether the key may approve and deny tool calls, and resolve effects in doubt. Admin keys always may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub approver: bool,
    /// The class of evidence of the outcomes that the key reports. If omitted, they are self-reports, which are not counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<EvidenceClass>,
}

/// An API key's metadata. The secret is never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRow {
    /// Key id; part of the key, but not secret.
    pub id: String,
    /// Display name of the key's user or purpose.
    pub name: String,
    /// The key's role.
    pub role: CallerRole,
    /// The tenant whose jobs and knowledge the key can access; null for all tenants.
    pub tenant: Option<TenantId>,
    /// Creation time.
    pub created_at: Timestamp,
    /// Expiry time, if any.
    pub expires_at: Option<Timestamp>,
    /// Time of last use, to the minute; null if never used.
    pub used_at: Option<Timestamp>,
    /// Whether the key was granted the permission `approver`.
    #[serde(default)]
    pub approver: bool,
    /// The class of evidence of the outcomes that the key reports.
    #[serde(default)]
    pub evidence: EvidenceClass,
}

/// A newly created API key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewKey {
    /// The API key. It is shown only once.
    pub key: String,
    /// The key's metadata.
    pub row: KeyRow,
}

/// Creates, lists and revokes the API keys of the caller's tenant, or of all tenants.
pub trait KeyControl: Send + Sync {
    /// Creates a key, and returns once it is durable. The key must not get a higher role than its creator, or a tenant
    /// that its creator cannot access.
    fn create(&self, request: KeyRequest) -> BoxFuture<'_, Result<NewKey, UserError>>;

    /// Lists all valid keys, newest first.
    fn list(&self) -> BoxFuture<'_, Result<Vec<KeyRow>, UserError>>;

    /// Revokes a key, and returns once no new request with it is accepted. Its open streams end soon after. Another
    /// tenant's key fails with [`codes::KEY_NOT_FOUND`](crate::codes::KEY_NOT_FOUND), like a nonexistent one.
    fn revoke(&self, id: String) -> BoxFuture<'_, Result<(), UserError>>;
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::CallerRole as Role;
