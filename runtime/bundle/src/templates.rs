//! Prompt templates and their rendering engine.
//!
//! A role defines its own templates, and the fragments that every role may include are compiled in. An undefined
//! variable is an error when the bundle is read, rather than just before a model call.

use std::collections::BTreeSet;
use std::io;
use std::sync::LazyLock;

use anthill_contracts::job::bundle::RoleSpec;
use anthill_contracts::job::prompts::PromptVersion;
use minijinja::syntax::SyntaxConfig;
use minijinja::{AutoEscape, Environment, Error, ErrorKind, Template, UndefinedBehavior, Value, context};

/// The built-in templates of one version of the prompts.
pub(crate) struct BuiltInTemplates {
    /// The names and texts of the fragments that every template may include.
    pub(crate) parts: [(&'static str, &'static str); 6],
    /// The user message for a row of a table. It is not in `parts`, because those are hashed into every role's digest.
    row: &'static str,
    /// The system prompt and the first message of a planner.
    pub(crate) planner: [&'static str; 2],
}

macro_rules! built_in {
    ($directory:literal) => {
        BuiltInTemplates {
            parts: built_in!($directory: "rules", "rejected", "signals", "failures", "lessons", "user"),
            row: include_str!(concat!($directory, "row.j2")),
            planner: [
                include_str!(concat!($directory, "planner.system.j2")),
                include_str!(concat!($directory, "planner.user.j2")),
            ],
        }
    };
    ($directory:literal: $($name:literal),+) => {
        [$(($name, include_str!(concat!($directory, $name, ".j2")))),+]
    };
}

impl BuiltInTemplates {
    pub(crate) const fn for_version(version: PromptVersion) -> &'static Self {
        match version {
            PromptVersion::V1 => &built_in!("../prompts/v1/"),
            _ => &built_in!("../prompts/"),
        }
    }
}

/// The name of the template for a row.
pub(crate) const ROW: &str = "#row";

/// The variables available in every system prompt.
const SYSTEM_VARIABLES: &[&str] = &["can_post", "lessons", "params"];

/// The variables available in every first user message, in addition to the composer's.
const USER_VARIABLES: &[&str] = &[
    "about",
    "body",
    "fence",
    "goal",
    "instructions",
    "left_out",
    "lessons",
    "params",
    "schema",
    "signals",
    "signals_fence",
];

/// The variables available in every scope template.
const SCOPE_VARIABLES: &[&str] = &["document_kind", "documents", "model_family", "role", "tools"];

/// Identifies one of a role's templates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TemplateSlot {
    /// The system prompt.
    System,
    /// The first user message.
    User,
    /// The scope, which names the kind of task.
    Scope,
}

impl TemplateSlot {
    pub(crate) const ALL: [Self; 3] = [Self::System, Self::User, Self::Scope];

    /// Returns the name under which this template of `role` is registered.
    pub(crate) fn template_name(self, role: &str) -> String {
        let slot = match self {
            Self::System => "system",
            Self::User => "user",
            Self::Scope => "scope",
        };
        format!("{role}.{slot}")
    }

    /// Returns the role's source for this template, if it has one.
    pub(crate) fn text(self, role: &RoleSpec) -> Option<&str> {
        match self {
            Self::System => (!role.verbatim).then_some(role.system.as_str()),
            Self::User => role.user.as_deref(),
            Self::Scope => role.scope.as_deref(),
        }
    }

    pub(crate) fn scope_variables() -> impl Iterator<Item = &'static str> {
        SCOPE_VARIABLES.iter().copied()
    }

    fn variables(self) -> &'static [&'static str] {
        match self {
            Self::System => SYSTEM_VARIABLES,
            Self::User => USER_VARIABLES,
            Self::Scope => SCOPE_VARIABLES,
        }
    }
}

/// Maximum number of instructions that a template may execute, and of bytes that it may output, so that a
/// loop cannot stall the loading of a bundle. An instruction on a large string or list counts as several.
const FUEL: u64 = 10_000_000;
const RENDERED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// An output buffer that fails beyond [`RENDERED_BYTES_MAX`].
struct LimitedBuffer(Vec<u8>);

impl io::Write for LimitedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > RENDERED_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Renders a template within the limits on instructions and output.
pub(crate) fn render(template: &Template<'_, '_>, words: impl Into<Value>) -> Result<String, Error> {
    let mut filled = LimitedBuffer(Vec::new());
    template.render_captured_to(words, &mut filled)?;
    Ok(String::from_utf8_lossy(&filled.0).into_owned())
}

/// An error in a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TemplateError {
    /// The 1-based line within the template.
    pub(crate) line: usize,
    pub(crate) message: String,
}

/// Returns an engine with the current version's fragments.
pub(crate) fn environment() -> Environment<'static> {
    static PARSED: LazyLock<Environment<'static>> = LazyLock::new(|| environment_for(PromptVersion::CURRENT));
    PARSED.clone()
}

/// Returns an engine with the fragments of a version.
pub(crate) fn environment_for(version: PromptVersion) -> Environment<'static> {
    let built_in = BuiltInTemplates::for_version(version);
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_fuel(Some(FUEL));
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_syntax(syntax_config());
    for (name, text) in built_in.parts.into_iter().chain([(ROW, built_in.row)]) {
        environment
            .add_template(name, text)
            .expect("the parts are compiled in, and every one is filled by a test");
    }
    environment
}

/// Returns the errors in one of a role's templates. `more` lists additional variables that it may use.
pub(crate) fn validate(slot: TemplateSlot, text: &str, more: &BTreeSet<&str>) -> Vec<TemplateError> {
    let mut environment = environment();
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    let template = match environment.template_from_str(text) {
        Ok(template) => template,
        Err(error) => {
            return vec![TemplateError {
                line: error.line().unwrap_or(1),
                message: error.detail().unwrap_or("syntax error").to_owned(),
            }];
        }
    };
    if let Some(flaw) = render_error(&template) {
        return vec![flaw];
    }
    let known: BTreeSet<&str> = slot
        .variables()
        .iter()
        .copied()
        .chain(more.iter().copied())
        .collect();
    let mut named: Vec<String> = template.undeclared_variables(false).into_iter().collect();
    named.sort();
    named
        .into_iter()
        .filter(|name| !known.contains(name.as_str()))
        .map(|name| TemplateError {
            line: line_of(text, &name),
            message: unknown_variable_message(&name, &known),
        })
        .collect()
}

/// Returns an error if a system prompt includes a fragment whose variables are not available in system
/// prompts.
pub(crate) fn misplaced_fragment_error(text: &str) -> Option<TemplateError> {
    text.lines().enumerate().find_map(|(index, line)| {
        let line = line.replace('\'', "\"");
        let mut names = ["signals", "failures", "rejected", "user"].into_iter();
        let name = names.find(|name| line.contains("{%") && line.contains(&format!("include \"{name}\"")))?;
        Some(TemplateError {
            line: index + 1,
            message: format!("the fragment `{name}` fails in a system prompt, which lacks its variables"),
        })
    })
}

/// Whether a first-message template uses `signals`, directly or through an included fragment.
pub(crate) fn shows_signals(text: &str) -> bool {
    const SIGNALS: &str = "signals";
    let names = |text: &str| {
        let environment = environment();
        let template = environment.template_from_str(text);
        template.is_ok_and(|template| template.undeclared_variables(false).contains(SIGNALS))
    };
    let is_included = |name: &str| {
        ['"', '\'']
            .iter()
            .any(|quote| text.contains(&format!("{quote}{name}{quote}")))
    };
    let parts = BuiltInTemplates::for_version(PromptVersion::CURRENT).parts.iter();
    let mut parts = parts.filter(|(name, _)| is_included(name));
    names(text) || parts.any(|(_, part)| names(part))
}

/// Finds errors that appear only on rendering: an unknown filter, test, function or fragment, or an endless loop.
fn render_error(template: &Template<'_, '_>) -> Option<TemplateError> {
    let error = render(template, context! {}).err()?;
    let message = match error.kind() {
        ErrorKind::UnknownFilter
        | ErrorKind::UnknownTest
        | ErrorKind::UnknownFunction
        | ErrorKind::TemplateNotFound => error
            .detail()
            .unwrap_or("unknown filter, test, function or template")
            .to_owned(),
        ErrorKind::OutOfFuel => format!("rendering exceeds the limit of {FUEL} instructions"),
        ErrorKind::WriteFailure => format!("the rendered text exceeds {RENDERED_BYTES_MAX} bytes"),
        _ => return None,
    };
    Some(TemplateError {
        line: error.line().unwrap_or(1),
        message,
    })
}

fn unknown_variable_message(name: &str, known: &BTreeSet<&str>) -> String {
    let known: Vec<&str> = known.iter().copied().collect();
    match crate::parse_file::nearest(name, known.iter().copied()) {
        Some(nearest) => format!("unknown variable `{name}`; did you mean `{nearest}`?"),
        None => format!("unknown variable `{name}`; known: {}", known.join(", ")),
    }
}

/// Returns the first line that contains `word`.
fn line_of(text: &str, word: &str) -> usize {
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
    let has_word = |line: &str| line.split(|letter| !is_part(letter)).any(|part| part == word);
    text.lines().position(has_word).map_or(1, |line| line + 1)
}

/// Returns a syntax in which a block tag on its own line produces no blank line.
fn syntax_config() -> SyntaxConfig {
    let mut builder = SyntaxConfig::builder();
    builder.trim_blocks(true).lstrip_blocks(true);
    builder.build().expect("the standard delimiters are valid")
}

#[cfg(test)]
mod tests;
