//! The reasons for rejecting a token.

use std::fmt;

/// The category of a token's rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenRejectionKind {
    /// The token or one of its claims is malformed.
    Malformed,
    /// The signature algorithm is not accepted.
    Algorithm,
    /// The issuer is not configured.
    Issuer,
    /// None of the issuer's keys signed the token.
    Key,
    /// The issuer's keys are unavailable.
    KeysUnavailable,
    /// The token was issued for another audience.
    Audience,
    /// The token has expired or is not valid yet.
    Time,
    /// The claims map to no single valid tenant.
    Tenant,
    /// The claims map to no role.
    Role,
}

impl TokenRejectionKind {
    /// Returns the metric label.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "form",
            Self::Algorithm => "algorithm",
            Self::Issuer => "issuer",
            Self::Key => "key",
            Self::KeysUnavailable => "away",
            Self::Audience => "audience",
            Self::Time => "time",
            Self::Tenant => "tenant",
            Self::Role => "role",
        }
    }

    /// Returns the message for the caller.
    const fn reason(self) -> &'static str {
        match self {
            Self::Malformed => "expected a signed JWT with `iss`, `aud`, `sub` and `exp`",
            Self::Algorithm => "expected a public-key signature algorithm, such as RS256",
            Self::Issuer => "its issuer is not listed in `serve.oidc`",
            Self::Key => "it is not signed by a key of its issuer",
            Self::KeysUnavailable => "its issuer's keys are currently unavailable",
            Self::Audience => "it was issued for a different audience",
            Self::Time => "it has expired or is not valid yet",
            Self::Tenant => "its claims contain no valid tenant for the caller",
            Self::Role => "its claims contain no role listed in `serve.oidc`",
        }
    }

    pub(super) const fn with_detail(self, detail: String) -> TokenRejection {
        TokenRejection {
            kind: self,
            detail: Some(detail),
        }
    }
}

/// The reason why a token was rejected, with the offending value if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TokenRejection {
    pub(super) kind: TokenRejectionKind,
    /// The problem with a signed claim, and its remedy.
    pub(super) detail: Option<String>,
}

impl From<TokenRejectionKind> for TokenRejection {
    fn from(rejection: TokenRejectionKind) -> Self {
        Self {
            kind: rejection,
            detail: None,
        }
    }
}

impl fmt::Display for TokenRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.reason())?;
        self.detail
            .as_ref()
            .map_or(Ok(()), |detail| write!(f, ": {detail}"))
    }
}
