//! Loads the operator's policy and validates the rules of bundles. Other crates access the rule engine through this
//! module.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs;
use std::path::Path;

use anthill_bundle::folder;
use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::tool_names;
use anthill_contracts::ports::operations::PeriodLimits;
pub use anthill_rules::{
    Author, CaseUsage, Explanation, LivePolicy, PolicyCase, PolicyFile, PolicyFileError, PolicySettings,
    RuleResult, explain,
};
use serde::{Deserialize, Serialize};

use crate::config::{Config, PolicyConfig};
use crate::read_file;

mod shared;

pub use shared::SharedPolicy;

/// The name of the empty marker file that [`write_markers`] maintains in the data directory.
const MARKER: &str = "has-policy";

/// A `[policy]` section with the text of its rules file. A cluster stores it as JSON. Unknown fields are rejected, because
/// ignoring one could drop a restriction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicySource {
    rules: Option<String>,
    self_approval: bool,
    draft: bool,
    draft_tenants: BTreeSet<TenantId>,
    draft_safe: BTreeSet<String>,
}

impl PolicySource {
    /// Reads and compiles the policy of a configuration.
    pub fn load(config: &PolicyConfig) -> Result<(Self, PolicySettings), UserError> {
        let source = Self {
            rules: config.file.as_deref().map(read).transpose()?,
            self_approval: config.self_approval,
            draft: config.draft,
            draft_tenants: config.draft_tenants.clone(),
            draft_safe: config.draft_safe.clone(),
        };
        let path = config.file.clone().unwrap_or_default();
        Ok((source.clone(), source.compile(path.display())?))
    }

    /// Compiles the rules. `origin` identifies them in error messages.
    fn compile(self, origin: impl Display) -> Result<PolicySettings, UserError> {
        let file = self
            .rules
            .map(|rules| PolicyFile::parse(&rules, Author::Operator));
        let file = file
            .transpose()
            .map_err(|errors| invalid(PolicyFileError::summary(origin, &errors)))?;
        Ok(PolicySettings {
            file: file.unwrap_or_default(),
            self_approval: self.self_approval,
            draft: self.draft,
            draft_tenants: self.draft_tenants,
            draft_safe: self.draft_safe,
        })
    }

    /// Returns the configuration keys in which two policies differ.
    fn differing_keys(&self, other: &Self) -> Vec<String> {
        let keys = [
            ("draft", self.draft != other.draft),
            ("draft_safe", self.draft_safe != other.draft_safe),
            ("draft_tenants", self.draft_tenants != other.draft_tenants),
            ("file", self.rules != other.rules),
            ("self_approval", self.self_approval != other.self_approval),
        ];
        let keys = keys.into_iter().filter(|(_, differs)| *differs);
        keys.map(|(key, _)| format!("policy.{key}")).collect()
    }
}

/// Loads the policy settings, including the rules file.
pub fn load(config: &PolicyConfig) -> Result<PolicySettings, UserError> {
    Ok(PolicySource::load(config)?.1)
}

/// Reads the text of the operator's rules file.
pub fn read(path: &Path) -> Result<String, UserError> {
    let text = read_file::text(path, Author::Operator.bytes_max() as u64);
    text.map_err(|error| invalid(format!("{}: {error}", path.display())))
}

/// Fails if a bundle's rules are invalid.
pub fn check_bundle(bundle: &Bundle) -> Result<(), UserError> {
    let Some(text) = &bundle.policy else {
        return Ok(());
    };
    PolicyFile::parse(text, Author::Bundle)
        .map(drop)
        .map_err(|errors| {
            let summary = PolicyFileError::summary(PolicyFile::BUNDLE_FILE_NAME, &errors);
            invalid(format!("the bundle `{}`: {summary}", bundle.name))
        })
}

/// Returns the tool names in a policy that match no tool of the bundle. Rules for these names never apply to
/// the bundle.
pub fn unknown_tool_names<'a>(file: &'a PolicyFile, roles: &Roles) -> Vec<&'a str> {
    let own = roles.bundle().tools.keys().map(String::as_str);
    let known: Vec<&str> = own.chain(tool_names::DEFAULTS).collect();
    let is_known = |name: &&str| {
        roles.tool(name).is_some() || known.iter().any(|tool| tool_names::matches_tool(name, tool))
    };
    file.tools().into_iter().filter(|name| !is_known(name)).collect()
}

/// Returns a warning for each of the `unknown_tool_names`.
pub fn unknown_tool_warnings(file: &PolicyFile, roles: &Roles) -> Vec<folder::BundleDiagnostic> {
    let unknown = unknown_tool_names(file, roles).into_iter();
    let warnings = unknown.map(|tool| folder::BundleDiagnostic {
        file: folder::POLICY.to_owned(),
        line: 0,
        message: format!("the bundle has no tool `{tool}`"),
        remedy: "fix the name in `tools`".to_owned(),
    });
    warnings.collect()
}

/// Writes marker files that record whether the daemon restricts calls or tenants. While the daemon is stopped, the markers
/// prevent another process from resuming the daemon's jobs without those restrictions.
pub fn write_markers(config: &Config) -> Result<(), UserError> {
    for (name, _, is_set) in restrictions(config) {
        let marker = config.data.dir.join(name);
        let written = if is_set {
            fs::write(&marker, "")
        } else if marker.exists() {
            fs::remove_file(&marker)
        } else {
            Ok(())
        };
        written.map_err(|error| {
            UserError::new(
                &codes::DATA_NOT_WRITABLE,
                format!("{}: {error}", marker.display()),
            )
        })?;
    }
    Ok(())
}

/// Describes a restriction that the last daemon on the data directory had but `config` lacks.
pub fn missing_restriction(config: &Config) -> Option<&'static str> {
    let mut controls = restrictions(config).into_iter();
    controls
        .find_map(|(name, words, is_set)| (!is_set && config.data.dir.join(name).exists()).then_some(words))
}

/// Returns the marker file and description of each restriction, and whether `config` has it.
fn restrictions(config: &Config) -> [(&'static str, &'static str, bool); 2] {
    [
        (MARKER, "a policy", restricts(&config.policy)),
        ("has-limits", "budgets or lists of models", limits_tenants(config)),
    ]
}

/// Whether `config` limits the tenants' spending or models.
pub(crate) fn limits_tenants(config: &Config) -> bool {
    let mut tenants = config.serve.tenants.values();
    config.serve.budget != PeriodLimits::default()
        || tenants.any(|tenant| tenant.budget != PeriodLimits::default() || !tenant.models.is_empty())
}

fn restricts(policy: &PolicyConfig) -> bool {
    policy.file.is_some() || policy.draft || !policy.draft_tenants.is_empty()
}

fn invalid(message: String) -> UserError {
    UserError::new(&codes::POLICY_INVALID, message)
}
