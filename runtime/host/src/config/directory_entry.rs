//! The entries of `[serve.folders]` and `[serve.bundles]`: a directory, and the tenants that may use it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use anthill_contracts::id::TenantId;
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// A directory that callers use by name: a path, or a table with `path` and `tenants`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(with = "RawServedDirectory")]
#[schemars(rename = "Listed")]
pub struct ServedDirectory {
    /// The directory.
    pub path: PathBuf,
    /// The tenants that may use it; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The absolute path without symbolic links, resolved when the configuration was read.
    #[serde(skip)]
    pub resolved: PathBuf,
}

/// A directory that callers use by name.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[schemars(rename = "Written")]
enum RawServedDirectory {
    /// A path; all tenants may use it.
    Path(PathBuf),
    /// A path and its tenants.
    Table(ServedDirectoryTable),
}

/// A directory, and the tenants that may use it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ListedTable")]
struct ServedDirectoryTable {
    /// The directory, relative to the configuration file. Since 0.1.
    path: PathBuf,
    /// The tenants that may use it. All by default. Since 0.1.
    #[serde(default)]
    tenants: Option<BTreeSet<TenantId>>,
}

impl ServedDirectory {
    /// Whether `tenant` may use the directory.
    pub fn is_for(&self, tenant: &TenantId) -> bool {
        self.tenants
            .as_ref()
            .is_none_or(|tenants| tenants.contains(tenant))
    }

    /// Whether this directory contains `inner` and thereby exposes it to a tenant that `inner` does not allow.
    pub(super) fn exposes(&self, inner: &Self) -> bool {
        let is_wider = match &self.tenants {
            Some(tenants) => !tenants.iter().all(|tenant| inner.is_for(tenant)),
            None => inner.tenants.is_some(),
        };
        is_wider && inner.resolved != self.resolved && inner.resolved.starts_with(&self.resolved)
    }

    /// Resolves a relative path against the directory of the configuration file. Performs blocking I/O.
    pub(super) fn resolve_path(&mut self, folder: &Path) {
        self.path = folder.join(&self.path);
        let resolved = self
            .path
            .canonicalize()
            .or_else(|_| std::path::absolute(&self.path));
        self.resolved = resolved.unwrap_or_else(|_| self.path.clone());
    }
}

impl From<PathBuf> for ServedDirectory {
    fn from(path: PathBuf) -> Self {
        Self {
            resolved: path.clone(),
            path,
            tenants: None,
        }
    }
}

// Not derived, because an untagged enum's error would not name the invalid key of a table.
impl<'de> Deserialize<'de> for ServedDirectory {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match deserializer.deserialize_any(ServedDirectoryVisitor)? {
            RawServedDirectory::Path(path) => path.into(),
            RawServedDirectory::Table(ServedDirectoryTable { path, tenants }) => Self {
                tenants,
                ..path.into()
            },
        })
    }
}

struct ServedDirectoryVisitor;

impl<'de> Visitor<'de> for ServedDirectoryVisitor {
    type Value = RawServedDirectory;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a path, or a table such as `{ path = \"docs\", tenants = [\"web\"] }`")
    }

    fn visit_str<E: de::Error>(self, path: &str) -> Result<RawServedDirectory, E> {
        Ok(RawServedDirectory::Path(path.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<RawServedDirectory, A::Error> {
        ServedDirectoryTable::deserialize(MapAccessDeserializer::new(table)).map(RawServedDirectory::Table)
    }
}
