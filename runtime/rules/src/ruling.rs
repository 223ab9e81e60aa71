//! Evaluates the rules of the operator and of a bundle, and combines the matching ones into a ruling.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use anthill_contracts::digest::Digest;
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::ports::policy::{CallFacts, PolicyRuling};
use serde::Serialize;

use crate::condition::{Fuel, Variables};
use crate::file::{CompiledRule, PolicyFile};

/// Maximum length of the combined messages, which are journaled with each call.
const MESSAGE_CHARS_MAX: usize = 2000;

/// The result of one rule for a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "result", content = "error")]
pub enum RuleResult {
    /// The rule's `tools` do not include the tool.
    OtherTool,
    NoMatch,
    /// The condition is true, or the rule has none.
    Match,
    /// The condition cannot be evaluated, which denies the call.
    Failed(String),
}

/// A rule with its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RuleOutcome<'a> {
    pub rule: &'a str,
    /// The rule's decision for calls that it matches.
    pub decision: PolicyDecision,
    #[serde(flatten)]
    pub result: RuleResult,
}

/// A ruling with the result of every rule.
#[derive(Debug, Clone)]
pub struct Explanation<'a> {
    /// The operator's rules, then the bundle's.
    pub rules: Vec<RuleOutcome<'a>>,
    pub ruling: PolicyRuling,
}

/// The strictest decision so far, with the rules and the default that led to it.
struct StrictestDecision<'a> {
    decision: PolicyDecision,
    rules: Vec<&'a CompiledRule>,
    /// The first rule that failed, with its error.
    failure: Option<(&'a CompiledRule, String)>,
    /// The message of a file's `default`, if that contributed this decision.
    default: Option<String>,
}

/// Decides a call and records the result of each rule.
pub fn explain<'a>(
    operator: &'a PolicyFile,
    bundle: &'a PolicyFile,
    facts: &CallFacts<'_>,
) -> Explanation<'a> {
    let mut rules = Vec::new();
    let ruling = decide(operator, bundle, facts, |rule, result| {
        rules.push(RuleOutcome {
            rule: &rule.name,
            decision: rule.decision,
            result: result.clone(),
        });
    });
    Explanation { rules, ruling }
}

/// Decides a call. Each policy file contributes the decisions of its matching rules, or its default if no rule
/// matches. The strictest decision wins.
pub(crate) fn decide<'a>(
    operator: &'a PolicyFile,
    bundle: &'a PolicyFile,
    facts: &CallFacts<'_>,
    mut observe: impl FnMut(&'a CompiledRule, &RuleResult),
) -> PolicyRuling {
    let variables = OnceCell::new();
    let mut tally = StrictestDecision {
        decision: PolicyDecision::Allow,
        rules: Vec::new(),
        failure: None,
        default: None,
    };
    let built_in = facts.default_ruling();
    for (file, owner, fallback) in [(operator, "policy", Some(built_in)), (bundle, "bundle", None)] {
        let mut fuel = Fuel::full();
        let mut has_match = false;
        for rule in file.rules.iter() {
            let result = match &rule.when {
                _ if !rule.covers(facts.tool, &bundle.bundle_tools) => RuleResult::OtherTool,
                None => RuleResult::Match,
                Some(when) => {
                    match when.evaluate(variables.get_or_init(|| Variables::from_facts(facts)), &mut fuel) {
                        Ok(true) => RuleResult::Match,
                        Ok(false) => RuleResult::NoMatch,
                        Err(error) => RuleResult::Failed(error),
                    }
                }
            };
            observe(rule, &result);
            has_match |= result == RuleResult::Match;
            tally.add_rule(rule, result);
        }
        match (file.default.filter(|_| facts.effect.writes()), fallback) {
            _ if has_match => {}
            (Some(PolicyDecision::Allow), _) | (None, None) => {}
            (Some(decision), _) => {
                let word = decision.as_str();
                tally.add_default(
                    decision,
                    format!("no rule matches, and the {owner}'s default is `{word}`"),
                );
            }
            (None, Some(built_in)) => tally.add_default(built_in.decision, built_in.message),
        }
    }
    tally.into_ruling()
}

impl<'a> StrictestDecision<'a> {
    /// Adopts `decision` if it is stricter than the current one. Returns whether the current decision now equals `decision`.
    fn raise(&mut self, decision: PolicyDecision) -> bool {
        if decision > self.decision {
            self.decision = decision;
            self.rules.clear();
            self.default = None;
        }
        decision == self.decision
    }

    fn add_rule(&mut self, rule: &'a CompiledRule, result: RuleResult) {
        match result {
            RuleResult::Match if self.raise(rule.decision) => self.rules.push(rule),
            RuleResult::Failed(error) if self.raise(PolicyDecision::Deny) => {
                self.failure.get_or_insert((rule, error));
            }
            _ => {}
        }
    }

    fn add_default(&mut self, decision: PolicyDecision, message: String) {
        if self.raise(decision) {
            self.default.get_or_insert(message);
        }
    }

    fn into_ruling(mut self) -> PolicyRuling {
        let failure = self.failure.as_ref();
        let error = failure.map(|(rule, error)| format!("rule `{}` cannot be evaluated: {error}", rule.name));
        let messages = self.rules.iter().map(|rule| &rule.message);
        let messages = error.iter().chain(messages).filter(|message| !message.is_empty());
        let mut message = messages.map(String::as_str).collect::<Vec<_>>().join("; ");
        if let Some((end, _)) = message.char_indices().nth(MESSAGE_CHARS_MAX) {
            message.truncate(end);
        }
        self.rules.extend(failure.map(|(rule, _)| *rule));
        if self.rules.is_empty() {
            return PolicyRuling::without_rule(self.decision, self.default.unwrap_or_default());
        }
        // Sort by name, so that reordering a file does not invalidate approvals.
        self.rules.sort_unstable_by_key(|rule| &rule.name);
        let names: Vec<&str> = self.rules.iter().map(|rule| rule.name.as_str()).collect();
        let mut ruling = PolicyRuling {
            rule: Some(names.join(",")),
            digest: Digest::of_parts(self.rules.iter().map(|rule| rule.digest.as_bytes().as_slice())),
            ..PolicyRuling::without_rule(self.decision, message)
        };
        if self.decision == PolicyDecision::Ask {
            self.set_approval_terms(&mut ruling);
        }
        ruling
    }

    /// Sets the strictest approval terms (quorum, approvers, expiry) of all `ask` rules and defaults, or
    /// denies the call if no approvers could meet them.
    fn set_approval_terms(&self, ruling: &mut PolicyRuling) {
        let expiries = self.rules.iter().map(|rule| rule.expires);
        let of_default = self.default.as_ref().map(|_| PolicyRuling::EXPIRES);
        let shortest = expiries.chain(of_default).min_by_key(|expires| expires.0);
        ruling.expires = shortest.unwrap_or(PolicyRuling::EXPIRES);
        ruling.quorum = self.rules.iter().map(|rule| rule.quorum).max().unwrap_or(1);
        let lists = self.rules.iter().filter_map(|rule| rule.approvers.clone());
        let Some(common): Option<BTreeSet<String>> = lists.reduce(|common, list| &common & &list) else {
            return;
        };
        if common.len() >= ruling.quorum as usize {
            ruling.approvers = common.into_iter().collect();
            return;
        }
        ruling.decision = PolicyDecision::Deny;
        ruling.message = format!(
            "the call cannot be approved: its rules need a quorum of {}, but their `approvers` have {} in common",
            ruling.quorum,
            common.len()
        );
    }
}
