//! Maps the verified claims of a token to a caller: its name, role and tenant.
//!
//! Values are never normalized, because two values that differ only in case or punctuation may belong to different
//! organizations. Only the subject identifies a user: other names can change, and providers do not keep them unique.

use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::{NAME_CHARS_MAX, TenantId};
use anthill_contracts::knowledge::signal::EvidenceClass;
use anthill_contracts::ports::identity::{Caller, CallerRole};
use serde_json::Value;

use super::rejection::{TokenRejection, TokenRejectionKind};
use crate::config::OidcConfig;
use crate::display;

/// Maximum length of a token's `sub` claim that is shown verbatim. Others become a hash, which is longer and cannot collide.
const SUBJECT_CHARS_MAX: usize = 64;

/// Maximum number of characters of a claim's value in a name or an error.
const SHOWN_CHARS_MAX: usize = 80;

/// Maximum number of a claim's values that an error lists.
const SHOWN_VALUES_MAX: usize = 5;

/// The claims in which providers put a readable name, in order of preference.
const NAME_CLAIMS: [&str; 5] = [
    "email",
    "preferred_username",
    "upn",
    "username",
    "cognito:username",
];

/// The claims that state whether `email` is verified.
pub(super) const VERIFICATION_FLAGS: [&str; 2] = ["email_verified", "xms_edov"];

/// Rejects a token that was issued for another application. Without `aud`, checks `client_id`, which Amazon Cognito uses.
pub(super) fn check_audience(claims: &Value, config: &OidcConfig) -> Result<(), TokenRejection> {
    let mut present = ["aud", "client_id"]
        .into_iter()
        .filter(|name| !claims[name].is_null());
    let name = present.next().ok_or(TokenRejectionKind::Malformed)?;
    let audience = Value::from(config.audience.as_str());
    if claims[name] == audience || claims[name].as_array().is_some_and(|all| all.contains(&audience)) {
        return Ok(());
    }
    Err(TokenRejectionKind::Audience.with_detail(describe(claims, name)))
}

/// Whether a token lacks a role or tenant claim that the `userinfo` endpoint may supply. A claim that the provider omitted
/// because it has too many values is not counted as missing, since Entra's `userinfo` returns no groups either.
pub(super) fn needs_userinfo(claims: &Value, config: &OidcConfig) -> bool {
    let mut needed = [&config.role_claim].into_iter().chain(&config.tenant_claim);
    needed.any(|name| find_claim(claims, name).is_none_or(Value::is_null) && !has_overage(claims, name))
}

/// Returns the caller that these claims describe.
pub(super) fn caller_from_claims(
    claims: &Value,
    provider: &str,
    config: &OidcConfig,
) -> Result<Caller, TokenRejection> {
    let subject = claims["sub"].as_str().ok_or(TokenRejectionKind::Malformed)?;
    if is_unverified(claims, &config.role_claim) {
        let claim = describe(claims, &config.role_claim);
        return Err(TokenRejectionKind::Role
            .with_detail(format!("{claim}; the provider has not verified this address")));
    }
    let groups = claim_values(claims, &config.role_claim);
    let domain = verified_domain(claims, &config.role_claim);
    let is_member = |key: &str| {
        if is_domain(key) {
            domain.is_some_and(|domain| domain.eq_ignore_ascii_case(key))
        } else {
            groups.contains(key)
        }
    };
    let granted = config.roles.iter().filter(|(key, _)| is_member(key));
    let role = granted.map(|(_, role)| *role).max().ok_or_else(|| {
        let hint = if domain.is_none() && config.roles.keys().any(|key| is_domain(key)) {
            "; a domain in `roles` matches only an `email` that has `email_verified` or `xms_edov` set to true"
        } else {
            ""
        };
        TokenRejectionKind::Role.with_detail(describe(claims, &config.role_claim) + hint)
    })?;
    let display = display_name(claims, subject, config).map(|name| format!(" ({name})"));
    Ok(Caller {
        name: format!(
            "{provider}:{}{}",
            display_subject(subject),
            display.unwrap_or_default()
        ),
        role,
        tenant: resolve_tenant(claims, config, role)
            .map_err(|detail| TokenRejectionKind::Tenant.with_detail(detail))?,
        is_owner: false,
        is_approver: role >= CallerRole::Viewer && config.approvers.iter().any(|key| is_member(key)),
        evidence: EvidenceClass::SelfReport,
    })
}

/// Returns the caller's tenant, or `None` for all tenants.
fn resolve_tenant(claims: &Value, config: &OidcConfig, role: CallerRole) -> Result<Option<TenantId>, String> {
    let Some(claim) = &config.tenant_claim else {
        return Ok(Some(config.tenant.clone().unwrap_or_default()));
    };
    let rejected = |why: &str| format!("{}; {why}", describe(claims, claim));
    if is_unverified(claims, claim) {
        return Err(rejected("the provider has not verified this address"));
    }
    let mut values = claim_values(claims, claim);
    let has_all = config.all_tenants.as_ref().is_some_and(|all| values.remove(all));
    let tenants: BTreeSet<TenantId> = if config.tenants.is_empty() {
        if values.len() + usize::from(has_all) > 1 {
            return Err(rejected(
                "expected one value, or a `tenants` table that selects among them",
            ));
        }
        let parsed: Result<_, _> = values.iter().map(|value| value.parse()).collect();
        parsed.map_err(|_| {
            rejected(&format!(
                "a tenant's name has 1 to {NAME_CHARS_MAX} of `a-z`, `0-9`, `-` and `_`, so map this value to one in the \
                 provider's `tenants` table"
            ))
        })?
    } else {
        values
            .iter()
            .flat_map(|value| mapped_tenants(value, config))
            .cloned()
            .collect()
    };
    // As with API keys, only the roles admin and metrics may cover all tenants. Every other role is limited to one.
    if has_all && role.may_be_for_all_tenants() {
        return Ok(None);
    }
    let names: Vec<&str> = tenants.iter().map(TenantId::as_str).collect();
    match names.len() {
        1 => Ok(tenants.first().cloned()),
        0 if has_all => Err(rejected("only the roles admin and metrics can cover all tenants")),
        0 if values.is_empty() => Err(rejected("have the provider add it, or set a fixed `tenant`")),
        0 => Err(rejected("no value is listed in the provider's `tenants` table")),
        _ => Err(format!(
            "`{claim}` maps to several tenants ({}); a user must belong to exactly one",
            names.join(", ")
        )),
    }
}

/// Returns the tenants for a tenant claim's value. Uses the entry for that exact value, and falls back to its email domain.
fn mapped_tenants<'a>(value: &str, config: &'a OidcConfig) -> Vec<&'a TenantId> {
    if let Some(tenant) = config.tenants.get(value) {
        return vec![tenant];
    }
    let domain = value.rfind('@').map(|at| &value[at..]);
    let entries = config.tenants.iter();
    let of_domain = entries.filter(|(key, _)| domain.is_some_and(|domain| key.eq_ignore_ascii_case(domain)));
    of_domain.map(|(_, tenant)| tenant).collect()
}

/// Returns the user's display name, which is shown after the token's `sub` claim. Returns `None` if it would add nothing.
fn display_name(claims: &Value, subject: &str, config: &OidcConfig) -> Option<String> {
    let text = |claim: &str| {
        let text = find_claim(claims, claim)?.as_str()?.trim();
        (!text.is_empty() && !is_unverified(claims, claim)).then_some(text)
    };
    let is_opaque = !subject.contains('@') && subject.contains(|letter: char| letter.is_ascii_digit());
    let name = match &config.name_claim {
        Some(claim) => text(claim),
        None if is_opaque => NAME_CLAIMS.into_iter().find_map(text),
        None => None,
    };
    // Remove parentheses, with which a name could fake the end of one entry and the start of another.
    name.filter(|name| *name != subject)
        .map(|name| printable(&name.replace(['(', ')'], "")))
}

/// Whether the provider marks a claim as unverified. This includes a claim whose value equals an unverified `email` claim.
/// Entra reports email verification in `xms_edov`.
fn is_unverified(claims: &Value, claim: &str) -> bool {
    let is_denied = |name: &str| flag(claims, name) == Some(false);
    let is_address = find_claim(claims, claim).is_some_and(|value| *value == claims["email"])
        && claim.trim_start_matches('/') != "sub";
    is_denied(&format!("{claim}_verified")) || (is_address && VERIFICATION_FLAGS.into_iter().any(is_denied))
}

/// Whether a key of `roles` or `approvers` is an email domain, such as `@example.com`.
fn is_domain(key: &str) -> bool {
    key.starts_with('@') && key.contains('.')
}

/// Returns `@DOMAIN` if a claim is the user's email address and the provider marks it as verified.
fn verified_domain<'a>(claims: &'a Value, claim: &str) -> Option<&'a str> {
    let address = find_claim(claims, claim)
        .filter(|value| **value == claims["email"])?
        .as_str()?;
    let is_verified = VERIFICATION_FLAGS
        .iter()
        .any(|name| flag(claims, name) == Some(true));
    address
        .rfind('@')
        .filter(|_| is_verified)
        .map(|at| &address[at..])
}

/// Reads a boolean claim, which providers also write as a string or a number.
fn flag(claims: &Value, name: &str) -> Option<bool> {
    match find_claim(claims, name)?
        .to_string()
        .trim_matches('"')
        .to_ascii_lowercase()
        .as_str()
    {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// Whether the provider left a claim out because it has too many values, as Entra does above 200 groups.
fn has_overage(claims: &Value, name: &str) -> bool {
    let name = name.trim_start_matches('/');
    !claims["_claim_names"][name].is_null() || (name == "groups" && flag(claims, "hasgroups") == Some(true))
}

fn find_claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name.starts_with('/') {
        claims.pointer(name)
    } else {
        claims.get(name)
    }
}

/// Returns the values of a claim: a string or number, a list of them, or the keys of an object that are not set to `false`.
fn claim_values(claims: &Value, name: &str) -> BTreeSet<String> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    match find_claim(claims, name) {
        Some(Value::Array(items)) => items.iter().filter_map(scalar).collect(),
        Some(Value::Object(entries)) => {
            let granted = entries.iter().filter(|(_, value)| **value != false);
            granted.map(|(key, _)| key.clone()).collect()
        }
        value => value.and_then(scalar).into_iter().collect(),
    }
}

/// Describes a claim for an error message.
fn describe(claims: &Value, name: &str) -> String {
    let values = claim_values(claims, name);
    if values.is_empty() && has_overage(claims, name) {
        return format!(
            "the provider left `{name}` out because the user has too many (groups overage); have it send only the groups that are \
             assigned to the application, or use app roles"
        );
    }
    if values.is_empty() {
        return format!("`{name}` is missing or empty");
    }
    let quoted = values.iter().map(|value| format!("`{}`", printable(value)));
    let quoted: Vec<String> = quoted.take(SHOWN_VALUES_MAX).collect();
    let more = if values.len() > quoted.len() {
        " and more"
    } else {
        ""
    };
    format!("`{name}` is {}{more}", quoted.join(", "))
}

fn printable(text: &str) -> String {
    display::shorten(&display::sanitize_line(text), SHOWN_CHARS_MAX)
}

/// Formats a token's `sub` claim for lists, logs and journals. It is hashed if it is long or has unusual characters.
fn display_subject(subject: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"@._-+=:|/".contains(&byte);
    if (1..=SUBJECT_CHARS_MAX).contains(&subject.len()) && subject.bytes().all(is_plain) {
        return subject.to_owned();
    }
    Digest::of(subject.as_bytes()).to_string()
}

#[cfg(test)]
mod tests;
