//! References to secrets. Bundle and job files specify the source of a secret, never its value.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Source of a secret's value: `env:NAME` or `file:/PATH`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub enum SecretRef {
    /// An environment variable of the runtime.
    Variable(String),
    /// The contents of a file, without the trailing newline.
    File(PathBuf),
}

impl fmt::Display for SecretRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(name) => write!(f, "env:{name}"),
            Self::File(path) => write!(f, "file:{}", path.display()),
        }
    }
}

impl FromStr for SecretRef {
    type Err = String;

    /// Parses a reference. The error never includes the input, which may be the secret itself.
    fn from_str(text: &str) -> Result<Self, String> {
        let refused =
            || "invalid secret: expected `env:NAME` or `file:/PATH`, never the value itself".to_owned();
        match text.split_once(':') {
            Some(("env", name)) if !name.is_empty() && !name.contains(['=', '\0']) => {
                Ok(Self::Variable(name.to_owned()))
            }
            Some(("file", path)) if path.starts_with('/') => Ok(Self::File(path.into())),
            _ => Err(refused()),
        }
    }
}

impl TryFrom<String> for SecretRef {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<SecretRef> for String {
    fn from(secret: SecretRef) -> Self {
        secret.to_string()
    }
}

/// Resolves secret references at the time of a call.
pub trait Vault: Send + Sync {
    /// Returns the secret's value, or an error message that must not contain any part of it. Blocks on disk I/O.
    fn value(&self, of: &SecretRef) -> Result<String, String>;
}

#[cfg(test)]
mod tests;
