//! A policy file: its TOML form, its validation, and its compiled rules.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::id::is_name;
use anthill_contracts::job::budget::Millis;
use anthill_contracts::job::bundle::Bundle;
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::job::tool_names;
use anthill_contracts::ports::policy::PolicyRuling;
use anthill_text::toml_file;
use serde::Deserialize;
use serde_json::json;
use toml::Spanned;

use crate::case::PolicyCase;
use crate::condition::CelCondition;

/// The prefix of the names of a bundle's rules.
const BUNDLE_RULE_PREFIX: &str = "bundle:";

const MESSAGE_CHARS_MAX: usize = 500;
const QUORUM_MAX: u32 = 16;
const APPROVERS_MAX: usize = 64;
const EXPIRES_MAX: Millis = Millis(365 * 24 * 60 * 60 * 1000);
const NAME_REMEDY: &str = "use lowercase letters, digits, `-` and `_`";

/// The author of a policy file. A bundle's file can only tighten the policy, and has lower size limits
/// because tenants can push bundles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Author {
    Operator,
    Bundle,
}

/// An error in a policy file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyFileError {
    /// 1-based.
    pub line: usize,
    /// The problem and its remedy.
    pub message: String,
}

/// A valid policy file. The default has no rules.
#[derive(Debug, Default)]
pub struct PolicyFile {
    pub(crate) default: Option<PolicyDecision>,
    pub(crate) rules: Arc<[CompiledRule]>,
    tests: Vec<PolicyCase>,
    digest: Option<Digest>,
    /// The tools that the bundle defines, if this is a bundle's policy.
    pub(crate) bundle_tools: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) struct CompiledRule {
    pub(crate) name: String,
    tools: Option<BTreeSet<String>>,
    pub(crate) when: Option<CelCondition>,
    pub(crate) decision: PolicyDecision,
    pub(crate) message: String,
    pub(crate) quorum: u32,
    pub(crate) approvers: Option<BTreeSet<String>>,
    pub(crate) expires: Millis,
    /// Hash of all fields. Stored approvals depend on how it is computed.
    pub(crate) digest: Digest,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawPolicyFile {
    default: Option<Spanned<PolicyDecision>>,
    #[serde(default)]
    rules: Vec<Spanned<RawRule>>,
    #[serde(default)]
    tests: Vec<Spanned<PolicyCase>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRule {
    name: String,
    tools: Option<BTreeSet<String>>,
    when: Option<Spanned<String>>,
    decision: PolicyDecision,
    #[serde(default)]
    message: String,
    quorum: Option<u32>,
    approvers: Option<BTreeSet<String>>,
    expires: Option<Millis>,
}

/// The state of validating one file.
struct PolicyValidator {
    author: Author,
    /// The offset of each line break.
    breaks: Vec<usize>,
    names: BTreeSet<String>,
    patterns_left: usize,
    flaws: Vec<PolicyFileError>,
}

impl Author {
    pub const fn bytes_max(self) -> usize {
        match self {
            Self::Operator => 1024 * 1024,
            Self::Bundle => 64 * 1024,
        }
    }

    const fn rules_max(self) -> usize {
        match self {
            Self::Operator => 2000,
            Self::Bundle => 200,
        }
    }

    const fn patterns_max(self) -> usize {
        match self {
            Self::Operator => 256,
            Self::Bundle => 16,
        }
    }
}

impl PolicyFileError {
    /// Describes the first error of a file in one line, and counts the others.
    pub fn summary(file: impl fmt::Display, errors: &[Self]) -> String {
        match errors {
            [] => file.to_string(),
            [only] => format!("{file}:{only}"),
            [first, others @ ..] => format!("{file}:{first} (and {} more)", others.len()),
        }
    }
}

impl fmt::Display for PolicyFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.message)
    }
}

impl PolicyFile {
    /// The name of the policy file in a bundle.
    pub const BUNDLE_FILE_NAME: &str = "policy.toml";

    /// Parses, validates and compiles a file, or returns its errors in line order.
    pub fn parse(text: &str, author: Author) -> Result<Self, Vec<PolicyFileError>> {
        if text.len() > author.bytes_max() {
            let message = format!("the file is larger than {} bytes; shorten it", author.bytes_max());
            return Err(vec![PolicyFileError { line: 1, message }]);
        }
        let mut reader = PolicyValidator {
            author,
            breaks: text.match_indices('\n').map(|(offset, _)| offset).collect(),
            names: BTreeSet::new(),
            patterns_left: author.patterns_max(),
            flaws: Vec::new(),
        };
        match toml_file::parse(text) {
            Ok(form) => {
                let file = reader.compile_file(form, Digest::of(text.as_bytes()));
                if reader.flaws.is_empty() {
                    return Ok(file);
                }
            }
            Err(error) => reader.reject(error.span().map_or(0, |span| span.start), error.message()),
        }
        reader.flaws.sort_by_key(|flaw| flaw.line);
        Err(reader.flaws)
    }

    pub fn rule_count(&self) -> usize {
        self.rules.len()
    }

    /// Returns these rules as the policy of `bundle`. If any rule then names a tool that the bundle defines,
    /// the name matches only that tool, and is not treated as an alias of another tool.
    #[must_use]
    pub fn for_bundle(&self, bundle: &Bundle) -> Self {
        Self {
            rules: Arc::clone(&self.rules),
            tests: Vec::new(),
            bundle_tools: bundle.tools.keys().cloned().collect(),
            ..*self
        }
    }

    /// Returns the entries of `[[tests]]`.
    pub fn tests(&self) -> &[PolicyCase] {
        &self.tests
    }

    /// Returns the names in the rules' `tools` filters.
    pub fn tools(&self) -> BTreeSet<&str> {
        let filters = self.rules.iter().filter_map(|rule| rule.tools.as_ref());
        filters.flatten().map(String::as_str).collect()
    }

    /// Returns a warning for each rule that another CEL engine would read differently.
    pub fn dialect_warnings(&self) -> impl Iterator<Item = String> {
        self.rules.iter().filter_map(|rule| Some(format!("rule `{}`: the classes in `{}` match all of Unicode, and only ASCII in other CEL engines; start the pattern with `(?u)` to confirm that, or write ranges such as `[0-9]`", rule.name, rule.when.as_ref()?.unicode_pattern()?)))
    }

    /// Returns the hash of the text, if the value was parsed from one.
    pub fn digest(&self) -> Option<Digest> {
        self.digest
    }
}

impl CompiledRule {
    /// Whether the rule's `tools` filter covers `tool`. `own` lists the bundle's tools, whose names are never
    /// treated as aliases.
    pub(crate) fn covers(&self, tool: &str, own: &BTreeSet<String>) -> bool {
        self.tools.as_ref().is_none_or(|tools| {
            tools
                .iter()
                .any(|name| name == tool || (!own.contains(name) && tool_names::matches_tool(name, tool)))
        })
    }
}

impl PolicyValidator {
    fn line(&self, offset: usize) -> usize {
        1 + self.breaks.partition_point(|at| *at < offset)
    }

    fn reject(&mut self, offset: usize, message: impl Into<String>) {
        let line = self.line(offset);
        let message = message.into();
        self.flaws.push(PolicyFileError { line, message });
    }

    fn compile_file(&mut self, mut form: RawPolicyFile, digest: Digest) -> PolicyFile {
        if let Some(default) = &form.default
            && (self.author, *default.get_ref()) == (Author::Bundle, PolicyDecision::Allow)
        {
            let message = "a bundle cannot set `default = \"allow\"`; remove it, or use `ask` or `deny`";
            self.reject(default.span().start, message);
        }
        let rules_max = self.author.rules_max();
        if let Some(surplus) = form.rules.get(rules_max) {
            let message = format!("the file has more than {rules_max} rules; combine some with `||`");
            self.reject(surplus.span().start, message);
            form.rules.truncate(rules_max);
        }
        PolicyFile {
            default: form.default.map(Spanned::into_inner),
            rules: form
                .rules
                .into_iter()
                .map(|rule| self.compile_rule(rule))
                .collect(),
            tests: form.tests.into_iter().map(|test| self.check_test(test)).collect(),
            digest: Some(digest),
            bundle_tools: BTreeSet::new(),
        }
    }

    fn compile_rule(&mut self, form: Spanned<RawRule>) -> CompiledRule {
        let offset = form.span().start;
        let form = form.into_inner();
        if let Err(problem) = self.check_rule(&form).and_then(|()| check_approval_terms(&form)) {
            self.reject(offset, format!("rule `{}`: {problem}", form.name));
        }
        let when = form.when.as_ref().and_then(|source| {
            let compiled = CelCondition::compile(source.get_ref(), &mut self.patterns_left);
            let reject =
                |problem| self.reject(source.span().start, format!("rule `{}`: {problem}", form.name));
            compiled.map_err(reject).ok()
        });
        let name = match self.author {
            Author::Operator => form.name,
            Author::Bundle => format!("{BUNDLE_RULE_PREFIX}{}", form.name),
        };
        let quorum = form.quorum.unwrap_or(1);
        let expires = form.expires.unwrap_or(PolicyRuling::EXPIRES);
        let source = form.when.map(Spanned::into_inner);
        let tools = form.tools;
        let decision = form.decision;
        let message = form.message;
        let approvers = form.approvers;
        let fields = json!([
            name, tools, source, decision, message, quorum, approvers, expires.0
        ]);
        CompiledRule {
            name,
            tools,
            when,
            decision,
            message,
            quorum,
            approvers,
            expires,
            digest: Digest::of(fields.to_string().as_bytes()),
        }
    }

    fn check_rule(&mut self, form: &RawRule) -> Result<(), String> {
        if !is_name(&form.name) {
            return Err(format!("invalid name; {NAME_REMEDY}"));
        }
        if !self.names.insert(form.name.clone()) {
            return Err("an earlier rule has the same name; rename one".to_owned());
        }
        if (self.author, form.decision) == (Author::Bundle, PolicyDecision::Allow) {
            return Err("a bundle can only tighten the policy; use `ask` or `deny`".to_owned());
        }
        if form.tools.as_ref().is_some_and(BTreeSet::is_empty) {
            return Err("`tools` is empty; name a tool, or omit the key to cover all tools".to_owned());
        }
        if let Some(tool) = form
            .tools
            .iter()
            .flatten()
            .find(|tool| !tool_names::is_well_formed(tool))
        {
            return Err(format!(
                "invalid tool name `{tool}`; write it as in a role, or omit `tools` to cover all"
            ));
        }
        if form.message.chars().count() > MESSAGE_CHARS_MAX {
            return Err(format!(
                "`message` is longer than {MESSAGE_CHARS_MAX} characters; shorten it"
            ));
        }
        Ok(())
    }

    fn check_test(&mut self, test: Spanned<PolicyCase>) -> PolicyCase {
        let offset = test.span().start;
        let mut test = test.into_inner();
        if test.tool.is_empty() || test.expect.is_none() {
            self.reject(offset, "the test is incomplete; set `tool` and `expect`");
        }
        if !test.args.is_object() {
            self.reject(
                offset,
                "the test's `args` is not a table; write `args = { NAME = VALUE }`",
            );
        }
        if let Some(rule) = &mut test.rule
            && self.author == Author::Bundle
            && self.names.contains(rule)
        {
            rule.insert_str(0, BUNDLE_RULE_PREFIX);
        }
        test.line = self.line(offset);
        test
    }
}

/// Checks the keys that only an `ask` rule has.
fn check_approval_terms(form: &RawRule) -> Result<(), String> {
    let has_terms = form.quorum.is_some() || form.approvers.is_some() || form.expires.is_some();
    if has_terms && form.decision != PolicyDecision::Ask {
        return Err("`quorum`, `approvers` and `expires` apply only to `ask`; remove them".to_owned());
    }
    let quorum = form.quorum.unwrap_or(1);
    if !(1..=QUORUM_MAX).contains(&quorum) {
        return Err(format!("invalid quorum {quorum}; use 1 to {QUORUM_MAX}"));
    }
    if let Some(approvers) = &form.approvers {
        let is_caller = |name: &String| name == "owner" || name.starts_with("key ") || name.contains(':');
        if approvers.len() < quorum as usize {
            return Err(format!(
                "a quorum of {quorum} needs more approvers than the {} named; add some, or omit `approvers`",
                approvers.len()
            ));
        }
        if approvers.len() > APPROVERS_MAX || !approvers.iter().all(is_caller) {
            return Err(format!(
                "invalid `approvers`; list at most {APPROVERS_MAX} callers, each as `key ID`, `ISSUER:SUBJECT` or `owner`"
            ));
        }
    }
    match form.expires {
        Some(expires) if expires.0 == 0 || expires.0 > EXPIRES_MAX.0 => {
            Err("invalid `expires`; use a duration above 0 and up to `365d`".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
