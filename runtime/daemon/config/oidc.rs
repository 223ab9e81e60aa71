//! `[serve.oidc]`: identity providers whose tokens are accepted, and what their claims stand for.
//!
//! A token says who calls, and this table what that caller may do: a claim that is not named here gives no right. Rules
//! in a language of their own were rejected, because a wrong one would let callers in silently.

use std::collections::{BTreeMap, BTreeSet};

use anthill_api::check_issuer;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::is_name;
use anthill_contracts::ports::identity::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An identity provider, and how its token claims map to tenants and roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcConfig {
    /// Issuer URL, exactly as it appears in the `iss` claim. Since 0.1.
    pub issuer: String,
    /// Required value of the `aud` claim. Since 0.1.
    pub audience: String,
    /// Claim that contains the tenant: a claim name, or a path such as `/team/name`. Since 0.1.
    pub tenant_claim: String,
    /// Claim that contains a role or group, or a list of them: a claim name or a path. Since 0.1.
    pub role_claim: String,
    /// Role granted to each of these roles or groups. If several match, the highest applies. Since 0.1.
    pub roles: BTreeMap<String, Role>,
    /// Roles or groups that grant the permission `approver` to callers whom `roles` makes a viewer or more. Since 0.1.
    #[serde(default)]
    pub approvers: BTreeSet<String>,
    /// Value of `tenant_claim` that gives an admin access to all tenants. None by default. Since 0.1.
    #[serde(default)]
    pub all_tenants: Option<String>,
}

/// Refuses providers whose tokens could not be trusted or told apart.
pub(super) fn check(providers: &BTreeMap<String, OidcConfig>) -> Result<(), UserError> {
    let mut issuers = BTreeSet::new();
    for (name, provider) in providers {
        let refused = |why: &str| {
            let message = format!("invalid `serve.oidc.{name}`: {why}");
            Err(UserError::new(&codes::SPEC_VALUE, message))
        };
        if !is_name(name) {
            return refused("expected a name of lowercase letters, digits, `-` and `_`");
        }
        if let Err(why) = check_issuer(&provider.issuer) {
            return refused(&why);
        }
        if !issuers.insert(&provider.issuer) {
            return refused("another provider has the same issuer");
        }
        if provider.audience.is_empty() || provider.all_tenants.as_deref() == Some("") {
            return refused("`audience` and `all_tenants` cannot be empty");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
