//! `[serve.oidc]`: the identity providers whose tokens are accepted, and the mapping of their claims.
//!
//! A token identifies the caller, and this table determines the caller's permissions: a claim that is not listed here
//! grants nothing. There is no rule language, because a wrong rule would silently grant access.

use std::collections::{BTreeMap, BTreeSet};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use anthill_contracts::ports::identity::CallerRole;
use anthill_contracts::secret::SecretRef;
use anthill_endpoint::http::secure_url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Google's issuer URL. Google rejects the `offline_access` scope and uses its own parameters to request a refresh
/// token.
const GOOGLE_ISSUER: &str = "https://accounts.google.com";

/// The parameters of the authorization request that the console sets itself. `authorization_params` may not contain them.
const MANAGED_PARAMETERS: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// An identity provider, and how its token claims map to tenants and roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcConfig {
    /// Issuer URL, exactly as it appears in the `iss` claim. Since 0.1.
    pub issuer: String,
    /// Required value of the `aud` claim, or of `client_id` in a token without `aud`. Since 0.1.
    pub audience: String,
    /// The tenant of all users of this provider, instead of `tenant_claim`. Since 0.1.
    #[serde(default)]
    pub tenant: Option<TenantId>,
    /// Claim that contains the tenant: a claim name, or a path such as `/team/name`. Since 0.1.
    #[serde(default)]
    pub tenant_claim: Option<String>,
    /// Tenant for each value of `tenant_claim`; other values are ignored. A key such as `@example.com` matches the
    /// addresses of that domain. If empty, the claim's value is the tenant's name. Since 0.1.
    #[serde(default)]
    pub tenants: BTreeMap<String, TenantId>,
    /// Claim that contains the user's display name. If unset, and the token's subject is not human-readable, the first
    /// present claim of `email`, `preferred_username`, `upn`, `username` and `cognito:username` is used. Since 0.1.
    #[serde(default)]
    pub name_claim: Option<String>,
    /// Claim that contains a role or group, or a list of them: a claim name or a path. Since 0.1.
    pub role_claim: String,
    /// Role granted to each of these roles or groups. If several match, the highest applies. A key such as `@example.com`
    /// matches the verified addresses of that domain. Since 0.1.
    pub roles: BTreeMap<String, CallerRole>,
    /// Roles or groups that grant the `approver` permission. `roles` must also make the caller at least a viewer. Since 0.1.
    #[serde(default)]
    pub approvers: BTreeSet<String>,
    /// Value of `tenant_claim` that gives an admin access to all tenants. None by default. Since 0.1.
    #[serde(default)]
    pub all_tenants: Option<String>,
    /// The client with which people sign in to the console. Its redirect URI is `serve.url` followed by
    /// `/console/callback`. Without it the console does not offer this provider. Since 0.1.
    #[serde(default)]
    pub client_id: Option<String>,
    /// The client's secret, as `env:NAME` or `file:/PATH`. A public client has none. Since 0.1.
    #[serde(default)]
    pub client_secret: Option<SecretRef>,
    /// Scopes that the console requests besides `openid`, `profile` and `email`, such as `groups`. Since 0.1.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Further parameters of the console's authorization request, such as `domain_hint`. Since 0.1.
    #[serde(default)]
    pub authorization_params: BTreeMap<String, String>,
}

/// Rejects providers whose tokens could not be trusted or distinguished from another provider's.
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
        if let Err(why) = secure_url(&provider.issuer) {
            return refused(&why);
        }
        if !issuers.insert(&provider.issuer) {
            return refused("another provider has the same issuer");
        }
        if provider.audience.is_empty() || provider.all_tenants.as_deref() == Some("") {
            return refused("`audience` and `all_tenants` cannot be empty");
        }
        let is_set = |managed: &&str| provider.authorization_params.contains_key(*managed);
        if let Some(managed) = MANAGED_PARAMETERS.into_iter().find(is_set) {
            return refused(&format!(
                "`authorization_params` cannot set `{managed}`: remove it"
            ));
        }
        if let Some(why) = provider.tenant_conflict() {
            return refused(why);
        }
    }
    Ok(())
}

impl OidcConfig {
    /// Returns the scopes that the console requests besides the standard ones.
    pub fn sign_in_scopes(&self) -> Vec<String> {
        let is_accepted = |scope: &&String| self.issuer != GOOGLE_ISSUER || *scope != "offline_access";
        self.scopes.iter().filter(is_accepted).cloned().collect()
    }

    /// Returns the additional parameters of the console's authorization request.
    pub fn sign_in_parameters(&self) -> BTreeMap<String, String> {
        let mut parameters = self.authorization_params.clone();
        if self.issuer == GOOGLE_ISSUER {
            for (name, value) in [("access_type", "offline"), ("prompt", "consent")] {
                parameters
                    .entry(name.to_owned())
                    .or_insert_with(|| value.to_owned());
            }
        }
        parameters
    }

    /// Returns an error message if the settings do not determine a user's tenant unambiguously.
    fn tenant_conflict(&self) -> Option<&'static str> {
        let all_tenants = self.all_tenants.as_ref();
        if self.tenant.is_some() == self.tenant_claim.is_some() {
            Some("set either `tenant`, for all of its users, or `tenant_claim`")
        } else if self.tenant.is_some() && (all_tenants.is_some() || !self.tenants.is_empty()) {
            Some("`tenants` and `all_tenants` require `tenant_claim` instead of `tenant`")
        } else if all_tenants.is_some_and(|value| self.tenants.contains_key(value)) {
            Some("the value of `all_tenants` cannot also be a key of `tenants`")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests;
