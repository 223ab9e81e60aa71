//! Reads a bundle's roles, from anthill's role files and from the agent files of coding assistants.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anthill_contracts::id::is_name;
use anthill_contracts::job::bundle::{
    CLAIM_TOOL, CheckSpec, DEPTH_MAX, EVERY_TOOL, RoleInput, RoleRunner, RoleSpec, TEXT, fields_contract_name,
};
use anthill_contracts::job::spec::ReviewSpec;
use anthill_contracts::job::supervision::Supervision;
use anthill_contracts::job::wait::DELEGATE;
use anthill_contracts::ports::model::{ModelSettings, ToolChoice};

use super::{BundleReader, line_of, names, orchestrators};
use crate::checks::QUOTES;
use crate::front_matter::{self, AnthillKeys, FrontMatter, RoleFile};
use crate::parse_file::hint;
use crate::roles::{OPINION, is_worker_role};
use crate::templates::{self, TemplateSlot};

/// The minimum `compact_tokens`. Summarizing fewer tokens saves nothing.
const COMPACT_TOKENS_MIN: u32 = 500;

/// Maximum number of restarts of a subtask.
const RESTARTS_MAX: u32 = 8;

/// Returns the reason why a role cannot run in a child job, or `None` if it can.
fn child_job_blocker(role: &RoleSpec) -> Option<&'static str> {
    if role.run != RoleRunner::Model {
        Some("is not run by a model")
    } else if role.proposes {
        Some("has `proposes`")
    } else if role.input == RoleInput::Outputs {
        Some("has `input: outputs`")
    } else {
        role.tools
            .iter()
            .any(|tool| tool == CLAIM_TOOL)
            .then_some("has the tool `claim`")
    }
}

impl BundleReader<'_> {
    pub(super) fn read_roles(&mut self) {
        let files = self.files.iter();
        let mut files: Vec<_> = files.filter(|(path, _)| self.layout.is_role_file(path)).collect();
        // If two files define the same name, the less deeply nested one keeps it.
        files.sort_by_key(|(path, _)| path.matches('/').count());
        let mut skipped = Vec::new();
        for (path, bytes) in files {
            path.clone_into(&mut self.file);
            let errors = self.parsed.flaws.len();
            let roles = self.parsed.role_files.len();
            let was_partial = self.parsed.is_partial;
            self.read_role(bytes);
            // A collection of other people's agents stays usable if one of its files is malformed.
            let is_foreign =
                !self.layout.uses_roles_folder() && !String::from_utf8_lossy(bytes).contains("anthill");
            if is_foreign && self.parsed.role_files.len() == roles {
                skipped.extend(self.parsed.flaws.drain(errors..));
                self.parsed.is_partial = was_partial;
            }
        }
        if self.parsed.role_files.is_empty() {
            self.parsed.is_partial |= !skipped.is_empty();
            return self.parsed.flaws.append(&mut skipped);
        }
        for mut error in skipped {
            let name = error
                .file
                .rsplit('/')
                .next()
                .and_then(|file| file.split('.').next());
            self.ignored_roles
                .entry(name.unwrap_or_default().to_owned())
                .or_insert_with(|| error.clone());
            error.message.insert_str(0, "this file is ignored: ");
            self.parsed.warnings.push(error);
        }
    }

    fn read_role(&mut self, bytes: &[u8]) {
        let Some(text) = self.decode_text(bytes) else {
            return;
        };
        // A prompt must not depend on the line endings of a checkout.
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        match front_matter::read(&text) {
            Ok(file) if !self.defines_role(&file) => {}
            Ok(file) => match self.role_name(&file) {
                Some(name) => self.add_role(name, file),
                None => self.parsed.is_partial = true,
            },
            Err(misread) => self.report_parse_error(&misread),
        }
    }

    /// Reports a file's warnings, records what kind of agent it describes, and returns its tools.
    fn register_agent(&mut self, name: &str, file: &RoleFile<'_>) -> Vec<String> {
        let subagents = orchestrators::subagent_rules(file);
        for note in file.warnings(subagents.is_some()) {
            self.warn(note.line, note.message, note.remedy);
        }
        let tools = self.granted_tools(file);
        let own = file.front.anthill.as_ref();
        if file.is_agent_file() {
            self.agent_files.insert(name.to_owned());
        }
        if file.keys.get("mode").is_some_and(|mode| mode == "primary") {
            self.primary_agents.insert(name.to_owned());
        }
        if own.is_some_and(AnthillKeys::runs_coding_agent) {
            self.parsed.bundle.set_coding_agent(name);
        }
        let may_delegate = tools.iter().any(|tool| tool == DELEGATE) && !self.is_bundle_tool(DELEGATE);
        if let Some(rules) =
            subagents.filter(|_| may_delegate && own.is_none_or(|own| own.delegates.is_empty()))
        {
            self.orchestrators.insert(name.to_owned(), rules);
        }
        tools
    }

    /// Whether a Markdown file is a role, and not documentation that is stored beside roles.
    fn defines_role(&mut self, file: &RoleFile<'_>) -> bool {
        if file.describes_agent() || names::has_agent_ending(&self.file) {
            return true;
        }
        let stem = names::stem(&self.file);
        if self.layout.uses_roles_folder() {
            return stem != "README";
        }
        let is_documentation = stem.is_ascii() && stem == stem.to_ascii_uppercase();
        if !is_documentation {
            self.warn(
                0,
                "this file is ignored: it does not start with the front matter of an agent",
                "if it is an agent, start it with `---`, a `description:` line and `---`",
            );
        }
        false
    }

    /// Returns the name of a file's role, or reports why it has none.
    fn role_name(&mut self, file: &RoleFile<'_>) -> Option<String> {
        let line = file.line_of("name");
        let stem = names::stem(&self.file);
        let declared = file.front.name.as_deref();
        let written = declared.unwrap_or(stem).to_owned();
        let name = names::role_name(declared, stem);
        if name != written && !file.is_agent_file() {
            let message =
                format!("invalid name `{written}`: expected 1 to 63 characters of a-z, 0-9, - and _");
            self.error(line, message, format!("write `name: {name}`"));
            return None;
        }
        let Some(other) = self.parsed.role_files.get(&name) else {
            return Some(name);
        };
        if self.layout.uses_roles_folder() && is_name(&written) {
            let message = format!("another file already defines the role `{name}`");
            self.error(line, message, "choose another name");
            return None;
        }
        let is_free = |name: &String| !self.parsed.role_files.contains_key(name);
        let free = names::fallback_names(&name, &self.file).find(is_free)?;
        let message = format!("`{other}` already defines the role `{name}`, so this one is named `{free}`");
        self.warn(line, message, "give each agent its own `name`");
        Some(free)
    }

    fn add_role(&mut self, name: String, file: RoleFile<'_>) {
        let at = |key: &str| line_of(file.head, key) + 1;
        let tools = self.register_agent(&name, &file);
        let FrontMatter {
            description, anthill, ..
        } = file.front;
        let verbatim = anthill.is_none();
        let mut own = anthill.unwrap_or_default();
        self.resolve_python_checks(&mut own.checks, at("checks"));
        self.check_natives(&own, &at);
        if let Some(rounds) = own.rounds.filter(|rounds| *rounds > ReviewSpec::ROUNDS_MAX) {
            let most = ReviewSpec::ROUNDS_MAX;
            self.error(
                at("rounds"),
                format!("invalid `rounds: {rounds}`: expected 0 to {most}"),
                "choose a smaller number",
            );
        }
        if let Some((message, remedy)) = own.models_error() {
            self.error(at("models"), message, remedy);
        }
        let mut role = RoleSpec {
            description: description.unwrap_or_default(),
            run: own.run.map_or_default(|run| run.runner),
            models: own.models,
            settings: ModelSettings {
                reasoning_effort: own.reasoning_effort,
                temperature: own.temperature,
                tool_choice: own.tool_choice,
                passed: None,
            },
            system: file.body.trim_start().to_owned(),
            verbatim,
            user: own.user,
            tools,
            input: own.input,
            takes: own.takes,
            output: own.output.unwrap_or_else(|| TEXT.to_owned()),
            answer: own.answer,
            compose: own.compose,
            checks: own.checks.into_iter().map(|check| check.0).collect(),
            rounds: own.rounds,
            verified: own.verified,
            scope: own.scope,
            strategies: own.strategies,
            proposes: own.proposes,
            card: own.card,
            delegates: own.delegates,
            depth_max: own.depth_max,
            compact_tokens: own.compact_tokens,
            spread: own.spread,
            restarts: own.restarts,
            required: own.required,
            columns: Vec::new(),
        };
        self.apply_fields(&name, &mut role, &own.fields, file.head);
        self.check_tool_choice(&role, at("tool_choice"));
        self.check_context_settings(&role, &at);
        self.apply_supervision(&name, &role, own.supervise, at("supervise"));
        self.check_role_contracts(&role, &at);
        self.warn_quotes_on_text(&role, at("checks"));
        self.check_strategies(&role, at("strategies"));
        self.key_lines
            .insert(name.clone(), ["checks", "takes", "delegates"].map(at));
        let blank = file.body.len() - file.body.trim_start().len();
        let blank_lines = file.body[..blank].matches('\n').count();
        self.check_templates(&role, &at, file.lines_before + blank_lines);
        self.parsed.role_files.insert(name.clone(), self.file.clone());
        self.parsed.bundle.roles.insert(name, Arc::new(role));
    }

    /// Checks the settings for subtasks and compaction.
    fn check_context_settings(&mut self, role: &RoleSpec, at: &dyn Fn(&str) -> usize) {
        if role
            .depth_max
            .is_some_and(|depth| !(1..=DEPTH_MAX).contains(&depth))
        {
            self.error(
                at("depth_max"),
                format!("invalid `depth_max`: expected 1 to {DEPTH_MAX}"),
                "choose another number",
            );
        }
        if role.restarts.is_some_and(|restarts| restarts > RESTARTS_MAX) {
            self.error(
                at("restarts"),
                format!("invalid `restarts`: expected 0 to {RESTARTS_MAX}"),
                "choose a smaller number",
            );
        }
        if !role.delegates.is_empty() && !role.tools.iter().any(|tool| tool == DELEGATE) {
            self.error(
                at("delegates"),
                "`delegates` has no effect without the tool `delegate`",
                "remove `delegates`, or what withholds or replaces that tool",
            );
        }
        if role
            .compact_tokens
            .is_some_and(|tokens| tokens < COMPACT_TOKENS_MIN || role.run != RoleRunner::Model)
        {
            let message = format!(
                "invalid `compact_tokens`: expected at least {COMPACT_TOKENS_MIN}, in a role that a model runs"
            );
            self.error(at("compact_tokens"), message, "raise or remove it");
        }
    }

    fn apply_supervision(
        &mut self,
        name: &str,
        role: &RoleSpec,
        supervision: Option<Supervision>,
        line: usize,
    ) {
        let Some(supervision) = supervision else { return };
        if !role.tools.iter().any(|tool| tool == DELEGATE) {
            let message = "`supervise` has no effect in a role that does not delegate";
            self.error(line, message, "move it to the role that has `delegates`");
        }
        if supervision.within.duration() < Duration::from_secs(1) {
            let message = "invalid `within` in `supervise`: expected at least a second";
            self.error(line, message, "write a period with its unit, such as `60s`");
        }
        self.parsed.bundle.supervise(name, supervision);
    }

    fn warn_quotes_on_text(&mut self, role: &RoleSpec, line: usize) {
        if role.output == TEXT && role.checks.contains(&CheckSpec::Native(QUOTES.to_owned())) {
            self.warn(
                line,
                "the `quotes` check rejects any output that is not JSON",
                "add `output: json` or `fields`",
            );
        }
    }

    fn check_tool_choice(&mut self, role: &RoleSpec, line: usize) {
        let lists = |name: &str| role.tools.iter().any(|tool| tool == name);
        let message = match &role.settings.tool_choice {
            Some(ToolChoice::Required) if role.tools.is_empty() => {
                "`tool_choice` is `required`, but the role has no tools".to_owned()
            }
            Some(ToolChoice::Named(name)) if !lists(name) && !lists(EVERY_TOOL) => {
                format!("`tool_choice` names `{name}`, which is not among the role's tools")
            }
            _ => return,
        };
        self.error(
            line,
            message,
            "use `auto`, `none`, `required` or a tool listed in `tools`",
        );
    }

    fn check_templates(&mut self, role: &RoleSpec, at: &dyn Fn(&str) -> usize, lines_before: usize) {
        let composers = &self.runtime.natives.composers;
        let more = role
            .compose
            .as_ref()
            .and_then(|name| composers.get(name.as_str()));
        let more: BTreeSet<&str> = more.into_iter().copied().flatten().copied().collect();
        for slot in TemplateSlot::ALL {
            let Some(text) = slot.text(role) else { continue };
            let before = match slot {
                TemplateSlot::System => lines_before,
                // A multi-line block starts on the line below its key.
                TemplateSlot::User => at("user") - usize::from(!text.contains('\n')),
                TemplateSlot::Scope => at("scope") - 1,
            };
            if self.runtime.skips_checks {
                continue;
            }
            let remedy = if role.output.ends_with(&fields_contract_name("")) {
                "write a column as `{{ COLUMN }}`, without a filter or test"
            } else {
                "fix the template"
            };
            for error in templates::validate(slot, text, &more) {
                self.error(before + error.line, error.message, remedy);
            }
            if slot == TemplateSlot::System
                && let Some(error) = templates::misplaced_fragment_error(text)
            {
                self.warn(
                    before + error.line,
                    error.message,
                    "remove it, or include it in the `user` template",
                );
            }
        }
    }

    /// Checks the references between roles: `takes`, `delegates`, `spread` and `opinion` checks.
    pub(super) fn check_references(&mut self) {
        let bundle = &self.parsed.bundle;
        let mut errors = Vec::new();
        for (name, role) in &bundle.roles {
            let file = self.parsed.role_files.get(name).cloned().unwrap_or_default();
            let [checks, takes, delegates] = self.key_lines.get(name).copied().unwrap_or_default();
            let is_made = |output: &&String| bundle.roles.values().any(|role| role.output == **output);
            if let Some(output) = role.takes.iter().find(|output| !is_made(output)) {
                let message = format!("the role takes `{output}`, which no role produces");
                let remedy = "use the `output` of another role".to_owned();
                errors.push((file.clone(), takes, message, remedy));
            }
            for delegate in bundle.delegates_of(name) {
                let (what, remedy) = match bundle.role(delegate) {
                    // A role that could not be read is reported in its own file.
                    None if self.parsed.is_partial => continue,
                    None if let Some(error) = self.ignored_roles.get(delegate) => {
                        errors.push((
                            error.file.clone(),
                            error.line,
                            error.message.clone(),
                            error.remedy.clone(),
                        ));
                        continue;
                    }
                    None => {
                        let known: Vec<&str> = self.parsed.role_files.keys().map(String::as_str).collect();
                        (
                            format!("does not exist{}", hint(delegate, &known)),
                            format!("use one of `{}`", known.join("`, `")),
                        )
                    }
                    Some(other) if !is_worker_role(other) || other.compose.is_some() => (
                        "cannot work on a subtask".to_owned(),
                        "list a role that is no critic and has no `compose`".to_owned(),
                    ),
                    Some(_) => continue,
                };
                let message = format!("the role delegates to `{delegate}`, which {what}");
                errors.push((file.clone(), delegates, message, remedy));
            }
            for member in bundle.with_delegates(role.spread.then_some(name.as_str())) {
                if let Some(why) = bundle.role(member).and_then(|role| child_job_blocker(role)) {
                    let message = format!("the role cannot run as a child job, because `{member}` {why}");
                    errors.push((
                        file.clone(),
                        1,
                        message,
                        "remove `spread`, or set it on the roles below instead".to_owned(),
                    ));
                }
            }
            let Some(critic) = role.critic() else { continue };
            let (what, remedy) = match bundle.roles.get(critic) {
                None => (
                    "does not exist",
                    format!("add `roles/{critic}.md`, or use another role"),
                ),
                Some(role) if role.output != OPINION => {
                    let remedy = format!("set `output: {OPINION}` under `anthill` in `roles/{critic}.md`");
                    ("does not output an opinion", remedy)
                }
                Some(_) => continue,
            };
            let message = format!("the `opinion` check refers to the role `{critic}`, which {what}");
            errors.push((file, checks, message, remedy));
        }
        for (file, line, message, remedy) in errors {
            self.file = file;
            self.error(line, message, remedy);
        }
    }
}

#[cfg(test)]
mod tests;
