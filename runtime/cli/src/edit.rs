//! An approver's changes to the arguments of a call.

use std::str::FromStr;
use std::sync::Arc;

use anthill_bundle::parse_file::hint;
use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::job::call::ApprovalVerdict;
use anthill_contracts::ports::mcp::ANSWER_PREFIX;
use anthill_contracts::text_file::strip_bom;
use anthill_text::long_integer::quote_long_integers;
use serde_json::Value;

use crate::view::escape;

/// A new value for one argument, written `NAME=VALUE`.
#[derive(Debug, Clone)]
pub struct Assignment {
    name: String,
    value: String,
}

impl FromStr for Assignment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text
            .split_once('=')
            .ok_or("expected NAME=VALUE, such as `amount=50`")?;
        Ok(Self {
            name: name.trim().to_owned(),
            value: value.to_owned(),
        })
    }
}

impl Assignment {
    /// Sets an existing argument. An unknown name is an error, because a typo would otherwise cause the call to be
    /// approved with the original value.
    pub(crate) fn apply(&self, arguments: &mut Value) -> Result<(), UserError> {
        let Self { name, value } = self;
        let new = match (
            arguments.get(name),
            serde_json::from_str(&quote_long_integers(value)),
        ) {
            (None, Ok(answer @ Value::Object(_))) if name.starts_with(ANSWER_PREFIX) => answer,
            (None, _) if name.starts_with(ANSWER_PREFIX) => {
                return Err(usage_error(format!(
                    "invalid answer `{name}`: expected a JSON object"
                )));
            }
            (None, _) => {
                let names = arguments.as_object().into_iter().flat_map(|fields| fields.keys());
                let names: Vec<&str> = names.map(String::as_str).collect();
                let hint = escape::line(&hint(name, &names));
                return Err(usage_error(format!("the call has no argument `{name}`{hint}")));
            }
            (Some(Value::String(_)), _) | (Some(Value::Null), Err(_)) => Value::from(value.as_str()),
            (Some(_), Ok(parsed)) => parsed,
            (Some(_), Err(error)) => {
                return Err(usage_error(format!(
                    "invalid JSON for the argument `{name}`: {error}"
                )));
            }
        };
        arguments[name] = new;
        Ok(())
    }
}

/// Parses a complete set of arguments from JSON, or from the file named after `@`.
pub(crate) fn parse_arguments(text: &str) -> Result<Value, UserError> {
    let json = match text.strip_prefix('@') {
        Some(path) => std::fs::read_to_string(path)
            .map_err(|error| usage_error(format!("cannot read the arguments from `{path}`: {error}")))?,
        None => text.to_owned(),
    };
    let fields = serde_json::from_str(&quote_long_integers(strip_bom(&json)));
    let fields =
        fields.map_err(|error| usage_error(format!("invalid `--args`: expected a JSON object: {error}")))?;
    Ok(Value::Object(fields))
}

/// Returns the verdict that approves these arguments. It counts as an edit only if they differ from
/// `original`, because an edit voids other people's approvals.
pub(crate) fn approval_verdict(arguments: &Value, original: &Value) -> ApprovalVerdict {
    if arguments == original {
        ApprovalVerdict::Approve
    } else {
        ApprovalVerdict::Edit(Arc::new(arguments.clone()))
    }
}

fn usage_error(message: String) -> UserError {
    UserError::new(&codes::USAGE, message)
}

#[cfg(test)]
mod tests;
