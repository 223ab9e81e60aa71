//! `[cluster]`: a node's name and lease. The URL of the database is a secret, so it comes from a flag or the environment.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::database::DatabaseUrl;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::Millis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The allowed lease durations, in milliseconds.
const LEASES_MS: std::ops::RangeInclusive<u64> = 2_000..=600_000;

/// Maximum length of a node name.
const NAME_BYTES_MAX: usize = 100;

/// Settings of a node in a cluster. They apply when the daemon is started with `--store`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The node's name in lists and logs. Defaults to the host name with a suffix derived from the data directory. Since 0.1.
    pub name: Option<String>,
    /// Time after which other nodes take over the jobs of a silent node, from 2 s to 10 min. Since 0.1.
    pub lease: Millis,
    /// The database, if the daemon is a node of a cluster.
    #[serde(skip)]
    pub store: Option<DatabaseUrl>,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            name: None,
            lease: Millis(15_000),
            store: None,
        }
    }
}

impl ClusterConfig {
    /// The variable that holds the URL of the database. `ANTHILL_STORE_FILE` may name a file that holds it.
    pub const STORE_VARIABLE: &'static str = "ANTHILL_STORE";

    /// Parses the database URL from `flag`, or else from the environment. Missing parts are filled in from the `libpq`
    /// variables.
    pub fn store_of(flag: Option<&str>) -> Result<Option<DatabaseUrl>, UserError> {
        let environment = super::environment();
        let variables: BTreeMap<String, String> = environment
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.to_str()?.to_owned())))
            .collect();
        let given = variables.get(Self::STORE_VARIABLE).map(String::as_str);
        if let Some(text) = flag.or(given.filter(|text| !text.trim().is_empty())) {
            return Ok(Some(DatabaseUrl::parse_with(text, variables.clone())?));
        }
        let Some(file) = environment
            .get("ANTHILL_STORE_FILE")
            .filter(|file| !file.is_empty())
        else {
            return Ok(None);
        };
        let text = super::key_from_environment(Self::STORE_VARIABLE).ok_or_else(|| {
            let message = "cannot read the store URL: the file that ANTHILL_STORE_FILE names is missing, unreadable or empty";
            UserError::new(&codes::DATABASE_UNUSABLE, message)
        })?;
        Ok(Some(
            DatabaseUrl::parse_with(&text, variables)?.stored_in(Path::new(file)),
        ))
    }

    /// Returns the configured node name, or derives one from the host name and `data_dir`.
    pub fn node_name(&self, data_dir: &Path) -> String {
        self.name.clone().unwrap_or_else(|| {
            let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_| "node".to_owned());
            let dir = std::path::absolute(data_dir).unwrap_or_default();
            let hash = anthill_contracts::digest::Digest::of(dir.as_os_str().as_bytes());
            let [first, second, ..] = *hash.as_bytes();
            format!("{}-{first:02x}{second:02x}", host.trim())
        })
    }

    pub(super) fn check(&self) -> Result<(), UserError> {
        let is_name = |name: &str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
            (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain)
        };
        let message = if !LEASES_MS.contains(&self.lease.0) {
            "invalid `cluster.lease`: expected a duration from \"2s\" to \"10m\"".to_owned()
        } else if !self.name.as_deref().is_none_or(is_name) {
            format!("invalid `cluster.name`: expected 1 to {NAME_BYTES_MAX} letters, digits, `.`, `-` or `_`")
        } else {
            return Ok(());
        };
        Err(UserError::new(&codes::SPEC_VALUE, message))
    }
}
