//! `anthill policy`: checks policy files, runs their tests, and explains the decision on a call.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anthill_bundle::roles::Roles;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::TenantId;
use anthill_contracts::job::call::PolicyDecision;
use anthill_contracts::ports::policy::PolicyRuling;
use anthill_contracts::ports::tool::EffectClass;
use anthill_host::policy::{self, Author, CaseUsage, Explanation, PolicyCase, PolicyFile, RuleResult};
use anthill_text::long_integer::quote_long_integers;
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use crate::commands::GlobalOptions;
use crate::console::{CommandFailure, Console};
use crate::{bundles, display, tables};

/// The subcommands of `anthill policy`.
#[derive(Debug, Clone, Subcommand)]
pub enum PolicyCommand {
    /// Check policy files, and list every error with its line
    Check(PolicyFiles),
    /// Run the tests in policy files
    ///
    /// The operator's tests run against the operator's rules. A bundle's tests run against both files.
    Test(PolicyFiles),
    /// Show how each rule treats a call, and the decision
    Explain(Box<ExplainArguments>),
}

/// The policy files that a command reads.
#[derive(Debug, Clone, Args)]
pub struct PolicyFiles {
    /// The operator's rules [default: --policy, or `policy.file` of the configuration]
    file: Option<PathBuf>,
    /// Add this bundle's policy.toml, and use its name and the effect classes of its tools
    #[arg(long, value_name = "DIR")]
    bundle: Option<PathBuf>,
}

/// The arguments of `anthill policy explain`.
#[derive(Debug, Clone, Args)]
#[expect(clippy::doc_markdown, reason = "these comments are help text")]
pub struct ExplainArguments {
    #[command(flatten)]
    files: PolicyFiles,
    /// The tool's name
    #[arg(long)]
    tool: String,
    /// The call's arguments, as a JSON object
    #[arg(long, value_name = "JSON", default_value = "{}", value_parser = parse_object)]
    args: Map<String, Value>,
    /// pure, read, idempotent_write, probeable_write or irreversible [default: from --bundle, else idempotent_write]
    #[arg(long, value_name = "CLASS", value_parser = parse_effect_class)]
    effect: Option<EffectClass>,
    /// The job's tenant
    #[arg(long, default_value = TenantId::DEFAULT)]
    tenant: TenantId,
    /// The calling role
    #[arg(long)]
    role: Option<String>,
    /// The job's usage so far, such as `usd=1.5,writes=3`
    #[arg(long, value_name = "NAME=NUMBER,...", value_parser = parse_spent)]
    spent: Option<CaseUsage>,
    /// The task has read untrusted text
    #[arg(long)]
    untrusted: bool,
    /// The job is a draft
    #[arg(long)]
    draft: bool,
    /// The call compensates another one
    #[arg(long)]
    undo: bool,
}

/// A policy file with its path. If no file was given, `path` is `None` and there are no rules.
#[derive(Default)]
struct LoadedPolicyFile {
    path: Option<String>,
    file: PolicyFile,
}

/// The operator's and the bundle's policy files.
#[derive(Default)]
struct LoadedPolicies {
    operator: LoadedPolicyFile,
    bundle: LoadedPolicyFile,
    roles: Option<Arc<Roles>>,
    errors: Vec<PolicyDiagnostic>,
}

/// An error or a warning about a file.
#[derive(serde::Serialize)]
struct PolicyDiagnostic {
    file: String,
    line: Option<usize>,
    message: String,
}

pub(crate) fn run(
    common: &GlobalOptions,
    command: &PolicyCommand,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    if common.asks_server {
        return Err(usage_error("`policy` reads local files; run it without `--server`").into());
    }
    let configured = common.load_settings(None)?.config.policy.file;
    let load = |files: &PolicyFiles| {
        let file = files.file.as_deref().or(configured.as_deref());
        LoadedPolicies::load(file, files.bundle.as_deref())
    };
    match command {
        PolicyCommand::Check(files) => check(&load(files)?, console)?,
        PolicyCommand::Test(files) => test(&load(files)?, console)?,
        PolicyCommand::Explain(arguments) => explain(&load(&arguments.files)?, arguments, console)?,
    }
    Ok(0)
}

impl LoadedPolicies {
    fn load(file: Option<&Path>, bundle: Option<&Path>) -> Result<Self, UserError> {
        let mut sources = Self::default();
        if let Some(path) = file {
            sources.operator = sources.parse(path, &policy::read(path)?, Author::Operator);
        }
        if let Some(dir) = bundle {
            let roles = bundles::open(dir)?;
            if let Some(text) = &roles.bundle().policy {
                sources.bundle = sources.parse(&dir.join(PolicyFile::BUNDLE_FILE_NAME), text, Author::Bundle);
            }
            sources.roles = Some(roles);
        }
        Ok(sources)
    }

    fn parse(&mut self, path: &Path, text: &str, author: Author) -> LoadedPolicyFile {
        let path = path.display().to_string();
        let file = PolicyFile::parse(text, author).unwrap_or_else(|errors| {
            self.errors
                .extend(errors.into_iter().map(|error| PolicyDiagnostic {
                    file: path.clone(),
                    line: Some(error.line),
                    message: error.message,
                }));
            PolicyFile::default()
        });
        LoadedPolicyFile {
            path: Some(path),
            file,
        }
    }

    fn require_file(&self) -> Result<(), UserError> {
        if self.operator.path.is_none() && self.bundle.path.is_none() {
            return Err(usage_error(
                "no policy file; name one, or pass `--bundle DIR` for a bundle with a policy.toml",
            ));
        }
        Ok(())
    }

    fn require_valid(&self) -> Result<(), UserError> {
        match self.errors.first() {
            Some(first) => Err(UserError::new(&codes::POLICY_INVALID, first)),
            None => Ok(()),
        }
    }

    /// Fills in a test case's bundle name and effect class from the bundle, if they are missing.
    fn fill_case_defaults(&self, mut case: PolicyCase) -> PolicyCase {
        if let Some(roles) = &self.roles {
            case.bundle.get_or_insert_with(|| roles.bundle().name.clone());
            case.effect = case.effect.or(roles.tool(&case.tool).map(|tool| tool.effect));
        }
        case
    }

    /// Returns `file` adapted to the loaded bundle, so that a rule which names one of the bundle's tools is never read
    /// as using an alias. Returns `None` if there is no bundle.
    fn as_bundle_policy(&self, file: &PolicyFile) -> Option<PolicyFile> {
        Some(file.for_bundle(self.roles.as_ref()?.bundle()))
    }

    /// Returns warnings about ambiguous patterns, and about rules for tools that the bundle does not have.
    fn warnings(&self) -> Vec<PolicyDiagnostic> {
        let mut warnings = Vec::new();
        for source in [&self.operator, &self.bundle] {
            warnings.extend(source.file.dialect_warnings().map(|message| PolicyDiagnostic {
                file: source.path.clone().unwrap_or_default(),
                line: None,
                message,
            }));
            if let Some((roles, path)) = self.roles.as_ref().zip(source.path.as_ref()) {
                warnings.extend(
                    policy::unknown_tool_warnings(&source.file, roles)
                        .into_iter()
                        .map(|warning| PolicyDiagnostic {
                            file: path.clone(),
                            line: None,
                            message: format!("{}; {}", warning.message, warning.remedy),
                        }),
                );
            }
        }
        warnings
    }
}

impl std::fmt::Display for PolicyDiagnostic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let message = display::sanitize_line(&self.message);
        match self.line {
            Some(line) => write!(f, "{}:{line}: {message}", self.file),
            None => write!(f, "{}: {message}", self.file),
        }
    }
}

fn check(sources: &LoadedPolicies, console: &mut Console) -> Result<(), CommandFailure> {
    sources.require_file()?;
    let warnings = sources.warnings();
    let is_valid = |path: &&String| sources.errors.iter().all(|error| error.file != **path);
    let valid = [&sources.operator, &sources.bundle].into_iter();
    let valid = valid.filter_map(|source| Some((source.path.as_ref().filter(is_valid)?, &source.file)));
    if console.is_json() {
        let files = valid.map(
            |(path, file)| json!({ "file": path, "rules": file.rule_count(), "tests": file.tests().len() }),
        );
        let files: Vec<Value> = files.collect();
        console.document(&json!({ "valid": files, "errors": sources.errors, "warnings": warnings }))?;
    } else {
        for (path, file) in valid {
            let rules = display::count_with_noun(file.rule_count() as u64, "rule");
            let tests = display::count_with_noun(file.tests().len() as u64, "test");
            console.line(format!("{path}: {rules}, {tests}"))?;
        }
        for warning in &warnings {
            console.line(format!("warning: {warning}"))?;
        }
        for error in &sources.errors {
            console.line(error)?;
        }
    }
    if sources.errors.is_empty() {
        return Ok(());
    }
    let errors = display::count_with_noun(sources.errors.len() as u64, "error");
    Err(UserError::new(&codes::POLICY_INVALID, format!("the policy has {errors}")).into())
}

fn test(sources: &LoadedPolicies, console: &mut Console) -> Result<(), CommandFailure> {
    sources.require_file()?;
    sources.require_valid()?;
    let no_rules = PolicyFile::default();
    let mut results = Vec::new();
    let mut failed = 0;
    for (source, of_bundle) in [
        (&sources.operator, &no_rules),
        (&sources.bundle, &sources.bundle.file),
    ] {
        let path = source.path.as_deref().unwrap_or_default();
        for case in source.file.tests() {
            let case = sources.fill_case_defaults(case.clone());
            let ruling = policy::explain(
                &sources.operator.file,
                sources.as_bundle_policy(of_bundle).as_ref().unwrap_or(of_bundle),
                &case.facts(),
            )
            .ruling;
            let has_passed = case.is_expected_ruling(&ruling);
            failed += usize::from(!has_passed);
            results.push(json!({
                "file": path, "line": case.line, "name": case.name, "tool": case.tool, "passed": has_passed,
                "expected": { "decision": case.expect, "rule": case.rule }, "actual": ruling_json(&ruling),
            }));
            if !console.is_json() {
                console.line(display::sanitize_line(&test_line(path, &case, &ruling)))?;
            }
        }
    }
    let total = display::count_with_noun(results.len() as u64, "test");
    let passed = results.len() - failed;
    if console.is_json() {
        console.document(&json!({ "passed": passed, "failed": failed, "tests": results }))?;
    } else {
        console.line(format!("{passed} of {total} passed"))?;
    }
    if failed > 0 {
        return Err(UserError::new(&codes::POLICY_TEST_FAILED, format!("{failed} of {total} failed")).into());
    }
    Ok(())
}

fn test_line(path: &str, case: &PolicyCase, ruling: &PolicyRuling) -> String {
    let label = format!(
        "{path}:{} {}",
        case.line,
        case.name.as_ref().unwrap_or(&case.tool)
    );
    if case.is_expected_ruling(ruling) {
        return format!("ok      {label}");
    }
    let expected = case.expect.map_or("", PolicyDecision::as_str);
    let rule = case.rule.as_ref().map_or_default(|rule| format!(" by {rule}"));
    format!(
        "FAILED  {label}: expected {expected}{rule}, got {}",
        describe_ruling(ruling)
    )
}

fn explain(
    sources: &LoadedPolicies,
    arguments: &ExplainArguments,
    console: &mut Console,
) -> Result<(), CommandFailure> {
    sources.require_valid()?;
    let case = sources.fill_case_defaults(PolicyCase {
        tenant: arguments.tenant.clone(),
        role: arguments.role.clone().unwrap_or_default(),
        tool: arguments.tool.clone(),
        effect: arguments.effect,
        args: Value::Object(arguments.args.clone()),
        spent: arguments.spent.unwrap_or_default(),
        untrusted: arguments.untrusted,
        draft: arguments.draft,
        undo: arguments.undo,
        ..PolicyCase::default()
    });
    if sources.roles.is_some() && case.effect.is_none() {
        let tool = &case.tool;
        return Err(usage_error(&format!(
            "the bundle has no tool `{tool}`; fix the name, or pass `--effect`"
        ))
        .into());
    }
    let facts = case.facts();
    let of_bundle = sources.as_bundle_policy(&sources.bundle.file);
    let Explanation { rules, ruling } = policy::explain(
        &sources.operator.file,
        of_bundle.as_ref().unwrap_or(&sources.bundle.file),
        &facts,
    );
    if console.is_json() {
        let mut document = ruling_json(&ruling);
        document["effect"] = json!(facts.effect);
        document["rules"] = json!(rules);
        return console.document(&document);
    }
    if !rules.is_empty() {
        let mut table = tables::table(["RULE", "DECISION", "RESULT"]);
        for outcome in &rules {
            let result = match &outcome.result {
                RuleResult::OtherTool => "other tool".to_owned(),
                RuleResult::NoMatch => "no match".to_owned(),
                RuleResult::Match => "match".to_owned(),
                RuleResult::Failed(error) => format!("error: {}", display::sanitize_line(error)),
            };
            table.add_row([outcome.rule, outcome.decision.as_str(), &result]);
        }
        console.line(format!("{}\n", tables::render(&table)))?;
    }
    console.line(format!(
        "{} ({}): {}",
        facts.tool,
        facts.effect.as_str(),
        describe_ruling(&ruling)
    ))?;
    if ruling.decision == PolicyDecision::Ask {
        let approvals = display::count_with_noun(ruling.quorum.into(), "approval");
        let approvers = match ruling.approvers.as_slice() {
            [] => "any approver".to_owned(),
            named => named.join(", "),
        };
        console.line(format!(
            "needs {approvals} within {}, from {approvers}",
            ruling.expires
        ))?;
    }
    Ok(())
}

/// Describes a ruling in one line.
fn describe_ruling(ruling: &PolicyRuling) -> String {
    let decision = ruling.decision.as_str();
    let rule = ruling.rule.as_deref().unwrap_or("default");
    match ruling.message.as_str() {
        "" => format!("{decision} by {rule}"),
        message => format!("{decision} by {rule}: {message}"),
    }
}

fn ruling_json(ruling: &PolicyRuling) -> Value {
    let mut document = json!({ "decision": ruling.decision, "rule": ruling.rule, "message": ruling.message });
    if ruling.decision == PolicyDecision::Ask {
        document["quorum"] = json!(ruling.quorum);
        document["approvers"] = json!(ruling.approvers);
        document["expires"] = json!(ruling.expires);
    }
    document
}

fn usage_error(message: &str) -> UserError {
    UserError::new(&codes::USAGE, message)
}

fn parse_object(text: &str) -> Result<Map<String, Value>, String> {
    serde_json::from_str(&quote_long_integers(text))
        .map_err(|error| format!("expected a JSON object: {error}"))
}

fn parse_effect_class(text: &str) -> Result<EffectClass, serde_json::Error> {
    serde_json::from_value(json!(text))
}

fn parse_spent(text: &str) -> Result<CaseUsage, String> {
    let fields = text.split(',').map(|pair| {
        let (name, number) = pair.split_once('=')?;
        Some((name.trim().to_owned(), Value::Number(number.trim().parse().ok()?)))
    });
    let fields: Option<Map<String, Value>> = fields.collect();
    let fields = fields.ok_or("expected pairs such as `usd=1.5,writes=3`")?;
    serde_json::from_value(Value::Object(fields)).map_err(|error| error.to_string())
}
