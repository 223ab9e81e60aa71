//! The `when` condition of a rule: a CEL expression that is checked when its file is loaded, and evaluated under a cost
//! limit.

mod facts;
mod functions;
mod rewrite;
mod shortcut;

use std::panic::{AssertUnwindSafe, catch_unwind};

use cel::common::types::CelBool;
use cel::common::value::CowVal;
use cel::context::VariableResolver;
use cel::parser::PrattParser;
use cel::{Context, ExecutionError, IdedExpr, Value};

pub(crate) use facts::Variables;
pub(crate) use functions::Fuel;
use functions::Pattern;
use rewrite::{DEPTH_MAX, PATTERN_PREFIX, Rewriter};

/// Maximum length of an expression.
const BYTES_MAX: usize = 4096;

/// Maximum length of an evaluation error, which may quote arguments of any size.
const ERROR_CHARS_MAX: usize = 200;

/// A compiled expression.
#[derive(Debug)]
pub(crate) struct CelCondition {
    expression: IdedExpr,
    patterns: Vec<Pattern>,
}

/// The names that one evaluation can resolve.
struct NameResolver<'a> {
    variables: &'a Variables<'a>,
    patterns: &'a [Pattern],
}

impl CelCondition {
    /// Compiles an expression, or returns the problem and its remedy. Each regular expression decrements
    /// `patterns_left`.
    pub(crate) fn compile(source: &str, patterns_left: &mut usize) -> Result<Self, String> {
        if source.len() > BYTES_MAX {
            return Err(format!("`when` is longer than {BYTES_MAX} bytes; split the rule"));
        }
        let parser = || PrattParser::new().max_recursion_depth(DEPTH_MAX);
        let parsed = catch_unwind(|| parser().parse(source))
            .map_err(|_| "the CEL parser failed on `when`; simplify the expression")?;
        let mut expression = parsed.map_err(|errors| match errors.errors.first() {
            Some(error) if error.pos.0 > 0 => format!(
                "invalid CEL at {}:{} of `when`: {}; fix the expression",
                error.pos.0, error.pos.1, error.msg
            ),
            _ => rewrite::too_deep_message(),
        })?;
        let patterns = Rewriter::rewrite(&mut expression, patterns_left)?;
        Ok(Self { expression, patterns })
    }

    /// Returns whether the condition holds, or the reason why it cannot be evaluated.
    pub(crate) fn evaluate(&self, variables: &Variables<'_>, fuel: &mut Fuel) -> Result<bool, String> {
        let evaluate = AssertUnwindSafe(|| {
            shortcut::try_evaluate(&self.expression, variables).map_or_else(|| self.interpret(variables), Ok)
        });
        fuel.burn(|| {
            catch_unwind(evaluate).unwrap_or_else(|_| Err("the CEL interpreter panicked".to_owned()))
        })
    }

    pub(crate) fn unicode_pattern(&self) -> Option<&str> {
        self.patterns.iter().find_map(Pattern::source_if_unicode_class)
    }

    fn interpret(&self, variables: &Variables<'_>) -> Result<bool, String> {
        let names = NameResolver {
            variables,
            patterns: &self.patterns,
        };
        let mut context = Context::with_env(functions::environment());
        context.set_variable_resolver(&names);
        let value = Value::resolve_val(&self.expression, &context).map_err(|error| describe_error(&error))?;
        let holds = value.downcast_ref::<CelBool>().map(|holds| *holds.inner());
        holds.ok_or_else(|| format!("expected a bool, found {}", value.get_type().name()))
    }
}

impl VariableResolver for NameResolver<'_> {
    fn resolve<'b>(&'b self, name: &str) -> Option<CowVal<'b, 'b>> {
        match name.strip_prefix(PATTERN_PREFIX) {
            Some(index) => Some(CowVal::Borrowed(self.patterns.get(index.parse::<usize>().ok()?)?)),
            None => self.variables.get(name).map(CowVal::Borrowed),
        }
    }
}

fn describe_error(error: &ExecutionError) -> String {
    let text = match error {
        ExecutionError::InternalError(message) => message.clone(),
        ExecutionError::NoSuchKey(key) => format!("no such key `{key}`"),
        ExecutionError::UnsupportedBinaryOperator(..) => {
            format!("arithmetic needs operands of one type, so convert them with `double(x)`: {error}")
        }
        other => other.to_string(),
    };
    text.chars().take(ERROR_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests;
