//! The reasons for which a token is rejected.

use std::fmt;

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

    /// Returns the message for the caller.
    const fn reason(self) -> &'static str {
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

    /// Returns the rejection with this detail.
    pub(super) const fn because(self, detail: String) -> Rejection {
        Rejection {
            refusal: self,
            detail: Some(detail),
        }
    }
}

/// A rejected token's reason, with the offending value where there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rejection {
    /// The kind of problem.
    pub(super) refusal: Refusal,
    /// The problem with a signed claim, and its remedy.
    pub(super) detail: Option<String>,
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Self {
            refusal,
            detail: None,
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.refusal.reason())?;
        self.detail
            .as_ref()
            .map_or(Ok(()), |detail| write!(f, ": {detail}"))
    }
}
