//! Whom a token stands for, or why it is refused. Without I/O and without a clock.
//!
//! Everything that counts is signed by a key of the issuer and made for this daemon. `jsonwebtoken` reads the time of the
//! system, so the time is checked here.

use anthill_contracts::digest::Digest;
use anthill_contracts::id::TenantId;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::identity::{Caller, Role};
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;

use super::key_set::PublicKey;
use super::signature;
use crate::config::OidcConfig;

/// What the header of a token may say that it is; most say nothing. A token that tells of a logout, for one, is no access.
const TYPES: [&str; 3] = ["JWT", "at+jwt", "application/at+jwt"];

/// How far the clocks of a provider and of this machine may differ, in seconds.
const LEEWAY: f64 = 30.0;

/// Longest subject that is told as it is. What stands for others is longer, so it is no subject itself.
const SUBJECT_CHARS_MAX: usize = 64;

/// Why a token is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Its form, or that of a claim.
    Form,
    /// How it is signed.
    Algorithm,
    /// Who has made it.
    Issuer,
    /// By which key it is signed.
    Key,
    /// The keys of its issuer are not known.
    Away,
    /// For whom it was made.
    Audience,
    /// When it holds.
    Time,
    /// The tenant that it names.
    Tenant,
    /// The roles that it names.
    Role,
}

impl Refusal {
    /// The word of metrics.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Form => "form",
            Self::Algorithm => "algorithm",
            Self::Issuer => "issuer",
            Self::Key => "key",
            Self::Away => "away",
            Self::Audience => "audience",
            Self::Time => "time",
            Self::Tenant => "tenant",
            Self::Role => "role",
        }
    }

    /// What its caller is told.
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Form => "expected a signed JWT with `iss`, `aud`, `sub` and `exp`",
            Self::Algorithm => "expected a public-key signature algorithm, such as RS256",
            Self::Issuer => "its issuer is not listed in `serve.oidc`",
            Self::Key => "it is not signed by a key of its issuer",
            Self::Away => "its issuer's keys are currently unavailable",
            Self::Audience => "it was issued for a different audience",
            Self::Time => "it has expired or is not valid yet",
            Self::Tenant => "its claims contain no valid tenant for the caller",
            Self::Role => "its claims contain no role listed in `serve.oidc`",
        }
    }
}

/// Who has made a token, as it says itself. Nothing of it is checked yet.
pub(super) fn issuer_of(token: &str) -> Result<String, Refusal> {
    #[derive(Deserialize)]
    struct Issued {
        iss: String,
    }
    let claims = insecure_decode_claims::<Issued>(token);
    claims.map(|claims| claims.iss).map_err(|_| Refusal::Form)
}

/// The caller for whom a token stands, by the keys of its issuer and by what the configuration says of that one.
pub(super) fn holder(
    token: &str,
    keys: &[PublicKey],
    (provider, config): (&str, &OidcConfig),
    now: Timestamp,
) -> Result<Caller, Refusal> {
    let claims = signed_claims(token, keys, config)?;
    check_time(&claims, now)?;
    let subject = claims.get("sub").and_then(Value::as_str).ok_or(Refusal::Form)?;
    let role = role_of(&claims, config)?;
    Ok(Caller {
        name: format!("{provider}:{}", shown(subject)),
        role,
        tenant: tenant_of(&claims, config, role)?,
        is_owner: false,
        is_approver: role >= Role::Viewer && is_approver(&claims, config),
    })
}

/// The claims of a token that one of these keys has signed for the audience of the configuration.
fn signed_claims(token: &str, keys: &[PublicKey], config: &OidcConfig) -> Result<Value, Refusal> {
    signature::install();
    let header = decode_header(token).map_err(|_| Refusal::Form)?;
    if !signature::is_accepted(header.alg) {
        return Err(Refusal::Algorithm);
    }
    let kind = header.typ.as_deref();
    let is_access = kind.is_none_or(|kind| TYPES.iter().any(|known| known.eq_ignore_ascii_case(kind)));
    if !is_access {
        return Err(Refusal::Form);
    }
    let mut expected = Validation::new(header.alg);
    expected.set_issuer(&[&config.issuer]);
    expected.set_audience(&[&config.audience]);
    expected.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
    expected.validate_exp = false;
    for key in keys.iter().filter(|key| key.fits(header.kid.as_deref())) {
        match decode::<Value>(token, &key.key, &expected) {
            Ok(token) => return Ok(token.claims),
            Err(error) => match error.kind() {
                // Another key may have signed it.
                ErrorKind::InvalidSignature => {}
                ErrorKind::InvalidAudience => return Err(Refusal::Audience),
                ErrorKind::InvalidIssuer => return Err(Refusal::Issuer),
                _ => return Err(Refusal::Form),
            },
        }
    }
    Err(Refusal::Key)
}

/// Refuses a token that does not hold now.
fn check_time(claims: &Value, now: Timestamp) -> Result<(), Refusal> {
    let now = now.0 as f64 / 1000.0;
    let ends = claims.get("exp").and_then(Value::as_f64);
    let begins = claims
        .get("nbf")
        .map(|time| time.as_f64().unwrap_or(f64::INFINITY));
    let is_over = ends.is_none_or(|end| end + LEEWAY <= now);
    if is_over || begins.is_some_and(|begin| begin - LEEWAY > now) {
        return Err(Refusal::Time);
    }
    Ok(())
}

/// The highest role of those that the claims name.
fn role_of(claims: &Value, config: &OidcConfig) -> Result<Role, Refusal> {
    let named = texts(claims, &config.role_claim);
    let roles = named.filter_map(|name| config.roles.get(name).copied());
    roles.max().ok_or(Refusal::Role)
}

/// Whether the claims name a role or group that has the permission `approver`.
fn is_approver(claims: &Value, config: &OidcConfig) -> bool {
    texts(claims, &config.role_claim).any(|name| config.approvers.contains(name))
}

/// The one tenant that the claims name, or `None` where they stand for all.
fn tenant_of(claims: &Value, config: &OidcConfig, role: Role) -> Result<Option<TenantId>, Refusal> {
    let mut named = texts(claims, &config.tenant_claim);
    let (Some(name), None) = (named.next(), named.next()) else {
        return Err(Refusal::Tenant);
    };
    if config.all_tenants.as_deref() == Some(name) {
        // As with keys: every other role is one within a tenant.
        return if role.may_be_for_all_tenants() {
            Ok(None)
        } else {
            Err(Refusal::Tenant)
        };
    }
    name.parse().map(Some).map_err(|_| Refusal::Tenant)
}

/// The texts of a claim, which is one or a list of them.
fn texts<'a>(claims: &'a Value, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let claim = if name.starts_with('/') {
        claims.pointer(name)
    } else {
        claims.get(name)
    };
    let values = match claim {
        Some(Value::Array(values)) => values.as_slice(),
        Some(value) => std::slice::from_ref(value),
        None => &[],
    };
    values.iter().filter_map(Value::as_str)
}

/// A subject as it stands in lists, logs and journals: itself where it is short and plain, else its hash.
fn shown(subject: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"@._-+=:|/".contains(&byte);
    if (1..=SUBJECT_CHARS_MAX).contains(&subject.len()) && subject.bytes().all(is_plain) {
        return subject.to_owned();
    }
    Digest::of(subject.as_bytes()).to_string()
}

#[cfg(test)]
mod tests;
