//! A hypothetical call: an entry of `[[tests]]`, or the subject of `anthill policy explain`.

use anthill_contracts::id::TenantId;
use anthill_contracts::job::budget::{Amount, Usd};
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::ports::policy::{CallFacts, PolicyRuling};
use anthill_contracts::ports::tool::EffectClass;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The facts of a call, and the expected decision if it is a test.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyCase {
    /// The line of the test in its file.
    #[serde(skip)]
    pub line: usize,
    pub name: Option<String>,
    pub tenant: TenantId,
    pub bundle: Option<String>,
    pub role: String,
    pub tool: String,
    /// The tool's effect class; [`Self::DEFAULT_EFFECT`] if unknown.
    pub effect: Option<EffectClass>,
    pub args: Value,
    pub spent: CaseUsage,
    /// Whether the task has read untrusted text.
    pub untrusted: bool,
    pub draft: bool,
    /// Whether the call compensates another one.
    pub undo: bool,
    pub expect: Option<PolicyDecision>,
    /// A rule that is expected to be among the deciding rules.
    pub rule: Option<String>,
}

/// The fields of the variable `spent`.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CaseUsage {
    usd: Option<Usd>,
    tokens_in: u64,
    tokens_out: u64,
    tool_calls: u64,
    steps: u64,
    writes: u64,
}

impl Default for PolicyCase {
    fn default() -> Self {
        Self {
            line: 0,
            name: None,
            tenant: TenantId::default(),
            bundle: None,
            role: String::new(),
            tool: String::new(),
            effect: None,
            args: Value::Object(Map::new()),
            spent: CaseUsage::default(),
            untrusted: false,
            draft: false,
            undo: false,
            expect: None,
            rule: None,
        }
    }
}

impl PolicyCase {
    /// The effect class of a case that specifies none. It is a kind of write that needs no approval by default,
    /// so a test that expects `ask` passes only if the policy file requires the approval.
    pub const DEFAULT_EFFECT: EffectClass = EffectClass::IdempotentWrite;

    /// Returns the facts that rules see.
    pub fn facts(&self) -> CallFacts<'_> {
        CallFacts {
            tenant: &self.tenant,
            bundle: self.bundle.as_deref().unwrap_or_default(),
            role: &self.role,
            tool: &self.tool,
            effect: self.effect.unwrap_or(Self::DEFAULT_EFFECT),
            args: &self.args,
            spent: Amount {
                usd_micro: self.spent.usd.map_or(0, |usd| usd.0),
                tokens_in: self.spent.tokens_in,
                tokens_out: self.spent.tokens_out,
                tool_calls: self.spent.tool_calls,
                steps: self.spent.steps,
                ..Amount::ZERO
            },
            writes: self.spent.writes,
            is_untrusted: self.untrusted,
            is_draft: self.draft,
            is_undo: self.undo,
            is_routine: false,
        }
    }

    /// Whether a ruling is the expected one.
    pub fn is_expected_ruling(&self, ruling: &PolicyRuling) -> bool {
        let mut deciding = ruling.rule.iter().flat_map(|names| names.split(','));
        let has_rule = |expected: &String| deciding.any(|name| name == expected);
        self.expect == Some(ruling.decision) && self.rule.as_ref().is_none_or(has_rule)
    }
}
