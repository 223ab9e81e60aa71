//! The policy port: rules, enforced outside the model, that allow, deny or require approval for each tool call.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use crate::digest::Digest;
use crate::id::TenantId;
use crate::job::budget::{Amount, Millis};
use crate::job::bundle::Bundle;
use crate::job::call::PolicyDecision;
use crate::ports::clock::Timestamp;
use crate::ports::tool::EffectClass;

/// The facts that rules can test.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct CallFacts<'a> {
    /// The job's tenant.
    pub tenant: &'a TenantId,
    /// The name of the job's bundle.
    pub bundle: &'a str,
    /// The calling role; `tool:NAME` for a `tool` node or a compensation.
    pub role: &'a str,
    /// The tool's name.
    pub tool: &'a str,
    /// The tool's effect class.
    pub effect: EffectClass,
    /// The arguments. For a tool that writes, they satisfy its contract.
    pub args: &'a Value,
    /// The job's cost so far.
    pub spent: Amount,
    /// Number of the job's other writes that took effect, may have taken effect, or were drafted.
    pub writes: u64,
    /// Whether the task has read text that came from neither the submitter nor the bundle's author.
    pub is_untrusted: bool,
    /// Whether the job is a draft.
    pub is_draft: bool,
    /// Whether the call compensates another one.
    pub is_undo: bool,
    /// Whether the call is a step that a program runs itself. Such a step is allowed by default, because the
    /// program declares whether it needs approval.
    pub is_routine: bool,
}

impl CallFacts<'_> {
    /// Returns the ruling for a call that neither a rule nor a policy's default covers.
    pub fn default_ruling(&self) -> PolicyRuling {
        if self.is_routine {
            return PolicyRuling::without_rule(PolicyDecision::Allow, "");
        }
        PolicyRuling::default_for(self.effect)
    }
}

/// A policy decision with its reasons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyRuling {
    pub decision: PolicyDecision,
    /// Names of the deciding rules, separated by commas; `None` if a default applied.
    pub rule: Option<String>,
    /// Hash of the deciding rules. Changing any of these rules invalidates the approvals given under them.
    pub digest: Digest,
    /// Explanation for the agent or the approver; may be empty.
    pub message: String,
    /// For `ask`: number of different approvers required.
    pub quorum: u32,
    /// For `ask`: the callers who may answer; if empty, every approver of the tenant may.
    pub approvers: Vec<String>,
    /// For `ask`: time until the request expires.
    pub expires: Millis,
}

impl PolicyRuling {
    /// Default time until a request for approval expires: seven days.
    pub const EXPIRES: Millis = Millis(7 * 24 * 60 * 60 * 1000);

    /// Creates a decision that is not based on a rule.
    pub fn without_rule(decision: PolicyDecision, message: impl Into<String>) -> Self {
        Self {
            decision,
            rule: None,
            digest: Digest::of(&[]),
            message: message.into(),
            quorum: 1,
            approvers: Vec::new(),
            expires: Self::EXPIRES,
        }
    }

    /// Returns the default for an effect class: irreversible calls need approval, and all others are allowed.
    pub fn default_for(effect: EffectClass) -> Self {
        match effect {
            EffectClass::Irreversible => Self::without_rule(PolicyDecision::Ask, "the call cannot be undone"),
            _ => Self::without_rule(PolicyDecision::Allow, ""),
        }
    }
}

/// The rules for the jobs of one bundle: the operator's current rules, tightened by the bundle's own rules.
pub trait Rules: fmt::Debug + Send + Sync {
    /// Decides whether a call may run. It must do no I/O, and must deny the call if a rule fails to evaluate.
    fn decide(&self, facts: &CallFacts<'_>) -> PolicyRuling;

    /// Whether any rule could apply to a call of this tool. If not, read-only calls of the tool skip the
    /// policy.
    fn may_apply(&self, tool: &str) -> bool;

    /// Whether a rule denies the call, given only some of its facts. Rules that need a missing fact are
    /// ignored.
    fn forbids(&self, _facts: &CallFacts<'_>) -> bool {
        false
    }

    /// Whether the operator has put a tenant, or the whole process, in draft mode.
    fn is_draft(&self, tenant: &TenantId) -> bool;

    /// Returns the time at which the data was last restored from a backup.
    fn restored_at(&self) -> Option<Timestamp> {
        None
    }

    /// Whether the operator allows this role or tool of the bundle unrestricted network access in draft mode.
    fn is_safe_in_draft(&self, name: &str) -> bool;
}

/// The operator's policy, which may change at any time.
pub trait Policy: Send + Sync {
    /// Returns the rules for a bundle, or an error message if the bundle's own rules are invalid.
    fn rules(&self, bundle: &Bundle) -> Result<Arc<dyn Rules>, String>;

    /// Whether the submitter of a job may approve its calls.
    fn allows_self_approval(&self) -> bool;
}

/// A policy without rules. It rejects bundles that define their own, because it cannot evaluate them.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoRules;

impl Rules for NoRules {
    fn decide(&self, facts: &CallFacts<'_>) -> PolicyRuling {
        facts.default_ruling()
    }

    fn may_apply(&self, _: &str) -> bool {
        false
    }

    fn is_draft(&self, _: &TenantId) -> bool {
        false
    }

    fn is_safe_in_draft(&self, _: &str) -> bool {
        false
    }
}

impl Policy for NoRules {
    fn rules(&self, bundle: &Bundle) -> Result<Arc<dyn Rules>, String> {
        match bundle.policy {
            Some(_) => Err("this node cannot evaluate rules".to_owned()),
            None => Ok(Arc::new(Self)),
        }
    }

    fn allows_self_approval(&self) -> bool {
        false
    }
}
