//! `[policy]`: the operator's rules file, self-approval and draft mode.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{TenantId, is_name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Rules for tool calls, approvals and draft mode.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyConfig {
    /// The rules file, relative to the configuration. Without one, irreversible calls need approval and all others are allowed.
    /// Since 0.1.
    pub file: Option<PathBuf>,
    /// Whether the submitter of a job on a daemon may approve its calls. Since 0.1.
    pub self_approval: bool,
    /// Whether every job is a draft, whose writes are recorded and not executed. Since 0.1.
    pub draft: bool,
    /// Tenants whose jobs are drafts. Since 0.1.
    pub draft_tenants: BTreeSet<TenantId>,
    /// Roles and tools that may use an open network in a draft, as `BUNDLE/NAME`. Since 0.1.
    pub draft_safe: BTreeSet<String>,
}

impl PolicyConfig {
    /// Rejects values that would silently have no effect.
    pub(super) fn check(&self) -> Result<(), UserError> {
        // Reject standard input: a reload would find it empty, and drop every rule.
        if [Some(Path::new("")), Some(Path::new("-"))].contains(&self.file.as_deref()) {
            let message = "invalid `policy.file`: expected the path of a file, not standard input";
            return Err(UserError::new(&codes::SPEC_VALUE, message));
        }
        let is_valid = |entry: &&String| {
            entry
                .split_once('/')
                .is_some_and(|(bundle, name)| is_name(bundle) && is_name(name))
        };
        match self.draft_safe.iter().find(|entry| !is_valid(entry)) {
            Some(entry) => Err(UserError::new(
                &codes::SPEC_VALUE,
                format!(
                    "invalid `policy.draft_safe` entry `{entry}`: expected `BUNDLE/ROLE` or `BUNDLE/TOOL`"
                ),
            )),
            None => Ok(()),
        }
    }
}
